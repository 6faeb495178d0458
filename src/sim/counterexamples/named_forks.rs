//! Named forks: the order of their pins and their directories, and what their parent keeps for them.

use crate::config::options::Options;
use crate::config::placement::{FORKS, Placement};
use crate::engine::checkpoint::fork_pin::ForkPin;
use crate::engine::slot::forks::files::ForkFiles;
use crate::engine::slot::forks::procedures::{ForkChange, ForkParent};
use crate::engine::writer::lifecycle::open::OpenVolume;
use crate::sim::forks::family::{ChangeOutcome, Crash, FamilyChange, FamilyLayout, SimFamily, broken};
use crate::sim::forks::power::{DurableCall, PowerCutPoint};
use crate::sim::forks::random_runs::{cut_in_turn, with_fork};
use crate::sim::scenario::{Passed, ensure};
use crate::{Keys, PageId, Secret, Volume};
use uuid::Uuid;

/// Kills a change of the fork `a` after some calls of one kind.
fn kill(family: &mut SimFamily, change: FamilyChange, kind: DurableCall, after: usize) -> Passed {
    let crash = Crash { cut: PowerCutPoint { kind: Some(kind), after }, is_power_cut: false };
    ensure(family.change(change, "a", Some(crash))? == ChangeOutcome::Crashed, "script: the change has ended")
}

/// A family after a power cut in the checkpoint of a change. Readers do not see the change, and the next writer keeps it.
fn with_pin_in_doubt(change: FamilyChange) -> Passed<SimFamily> {
    let interrupted = |after| {
        let layout = FamilyLayout::default();
        let mut family =
            if change == FamilyChange::Create { SimFamily::new(1, layout)? } else { with_fork(1, layout)? };
        let crash = Crash { cut: PowerCutPoint { kind: Some(DurableCall::Slot), after }, is_power_cut: true };
        ensure(
            family.change(change, "a", Some(crash))? == ChangeOutcome::Crashed,
            "script: the pin was never in doubt",
        )?;
        Ok::<_, String>(family)
    };
    let mut after = 0;
    loop {
        let mut family = interrupted(after)?;
        let seen_by_reader = family.pinned("a")?;
        family.open_parent()?;
        if family.pinned("a")? != seen_by_reader {
            return interrupted(after);
        }
        after += 1;
    }
}

/// The power fails when the creation has returned.
pub fn a_forks_directories_are_durable_before_its_pin() -> Passed {
    for seed in 0..3 {
        let mut family = SimFamily::new(seed, FamilyLayout::default())?;
        family.change(FamilyChange::Create, "a", None)?;
        family.crash(true);
        family.open("a")?;
    }
    Ok(())
}

/// A removal is killed when it begins its checkpoint.
pub fn a_forks_pin_goes_before_its_files() -> Passed {
    let mut family = with_fork(1, FamilyLayout::default())?;
    kill(&mut family, FamilyChange::Remove, DurableCall::Slot, 0)?;
    family.check_all()
}

/// A creation is interrupted. A removal finds no pin and deletes the directories, and the next writer recovers the pin.
pub fn leftovers_are_deleted_only_after_a_checkpoint() -> Passed {
    let mut family = with_pin_in_doubt(FamilyChange::Create)?;
    family.change(FamilyChange::Remove, "a", None)?;
    family.check_all()
}

/// A removal is interrupted. The fork is written, and then the next writer of the parent recovers the removal.
pub fn a_fork_is_not_written_while_its_removal_is_in_doubt() -> Passed {
    let mut family = with_pin_in_doubt(FamilyChange::Remove)?;
    family.open("a")?;
    family.write_fork(None)?;
    family.check_all()
}

/// After a kill the parent's log goes on in another extent. It overwrites its pages there, and frees all that it can.
pub fn a_parent_frees_nothing_that_a_fork_reads() -> Passed {
    let mut family = with_fork(1, FamilyLayout::default())?;
    family.change(FamilyChange::Create, "b", None)?;
    family.crash(false);
    family.write_parent(None)?;
    family.clean_parent(None)?;
    family.check_all()?;
    let before = family.parent.world().lock().counts.punched;
    family.remove_all()?;
    family.clean_parent(None)?;
    ensure(family.parent.world().lock().counts.punched > before, "script: the forks have kept nothing")
}

/// The parent is rewound to a state from before the fork.
pub fn a_rewind_keeps_the_pins_of_forks() -> Passed {
    let mut family = SimFamily::new(1, FamilyLayout::default())?;
    family.toggle_snapshot()?;
    family.write_parent(None)?;
    family.change(FamilyChange::Create, "a", None)?;
    family.rewind_parent(None)?;
    family.check_all()
}

/// The parent cleans while a scratch fork is open, and again after its close.
pub fn a_scratch_fork_keeps_its_pin_while_it_is_open() -> Passed {
    let mut family = SimFamily::new(1, FamilyLayout::default())?;
    let pins = |family: &SimFamily| family.writer.as_ref().map(|open| open.writer.timeline.retention().forks().count());
    let scratch = family.open_parent()?.scratch_fork(None, &Options::default()).map_err(broken("script"))?;
    family.clean_parent(None)?;
    ensure(pins(&family) == Some(1), "N1: an open scratch fork has lost its pin")?;
    scratch.close().map_err(broken("script"))?;
    family.clean_parent(None)?;
    ensure(pins(&family) == Some(0), "N3: a closed scratch fork keeps its pin")
}

/// The power fails at some writes of the parent during a reset.
pub fn a_reset_takes_effect_in_one_checkpoint() -> Passed {
    cut_in_turn(FamilyChange::Reset, Some(DurableCall::Slot), 5, SimFamily::check_all).map(drop)
}

/// A reset is interrupted. The fork's next writer finds the old pin, and the parent's next writer recovers the new one.
pub fn an_interrupted_reset_is_decided_by_a_checkpoint() -> Passed {
    let mut family = with_pin_in_doubt(FamilyChange::Reset)?;
    family.open("a")?;
    family.check_all()
}

/// The same, but a removal comes in place of the fork's writer.
pub fn a_removal_decides_an_interrupted_reset_first() -> Passed {
    let mut family = with_pin_in_doubt(FamilyChange::Reset)?;
    family.change(FamilyChange::Remove, "a", None)?;
    family.check_all()
}

/// A reset is killed between the two renames of the last AZ, which is away when the new fork is opened. It comes back, and the
/// fork's writer makes its directory there again.
pub fn a_reset_keeps_a_directory_that_was_rebuilt() -> Passed {
    let mut family = with_fork(1, FamilyLayout::default())?;
    kill(&mut family, FamilyChange::Reset, DurableCall::Rename, 5)?;
    family.unmount(2, false);
    family.open("a")?;
    let fork = family.open_fork.take().ok_or("script: there is no fork")?.fork;
    family.mount();
    let own = family.tree().paths("a")[2].clone();
    family.make_dir(&own);
    fork.make_stand_ins(&family.files, 2, &own).map_err(broken("script"))?;
    family.files.make_file(&own.join("slot-4"), "commits").map_err(broken("script"))?;
    family.open("a")?;
    ensure(family.files.kind(&own.join("slot-4/commits")).is_ok(), "N1: a copy of acknowledged commits was deleted")?;
    family.remove_all()
}

/// A fork is reset while a mount point lacks its disk. That disk comes back with the first fork.
pub fn a_disk_that_returns_with_an_earlier_fork_gets_the_new_one() -> Passed {
    let mut family = with_fork(1, FamilyLayout::default())?;
    family.unmount(2, true);
    family.change(FamilyChange::Reset, "a", None)?;
    family.open("a")?;
    family.write_fork(None)?;
    family.mount();
    family.repair()?;
    family.remove_all()
}

/// An AZ has missed the creation of a fork by an earlier release, and still has the mark of the fork before. A scrub runs, first
/// while another AZ is away.
pub fn an_old_mark_deletes_no_fork() -> Passed {
    let mut family = with_fork(1, FamilyLayout::default())?;
    family.files.remove_tree(&family.tree().paths("a")[0]).map_err(broken("script"))?;
    family.files.make_file(&family.azs[0].join(FORKS), ".removed-a").map_err(broken("script"))?;
    family.unmount(1, false);
    family.finish_removals()?;
    family.mount();
    family.finish_removals()?;
    family.check_all()
}

/// The file system ignores case. A reset of `a` is killed before its first rename, and then `A` is opened, created, reset and
/// removed.
pub fn a_name_in_another_case_changes_no_fork() -> Passed {
    let mut family = with_fork(1, FamilyLayout { ignores_case: true, ..FamilyLayout::default() })?;
    kill(&mut family, FamilyChange::Reset, DurableCall::Rename, 0)?;
    for change in [FamilyChange::Settle, FamilyChange::Create, FamilyChange::Reset, FamilyChange::Remove] {
        family.change(change, "A", None)?;
        family.check_all()?;
    }
    Ok(())
}

/// Somebody renames the directories of the fork `a` to `b`, and back after a removal of `b`.
pub fn directories_are_deleted_only_if_no_pin_names_them() -> Passed {
    let mut family = with_fork(1, FamilyLayout::default())?;
    let rename = |family: &SimFamily, from, to| {
        let [from, to] = [from, to].map(|name| family.tree().paths(name));
        let mut both = from.iter().zip(to.iter());
        both.try_for_each(|(from, to)| family.files.rename(from, to)).map_err(broken("N1: the fork is gone"))
    };
    rename(&family, "a", "b")?;
    let removed = ForkChange { parent: &family, tree: family.tree(), name: "b" }.remove();
    rename(&family, "b", "a")?;
    ensure(removed.is_err(), "N2: a removal that has deleted nothing succeeds")?;
    family.check_all()
}

/// A reset gives the new fork its history window before it has any record.
pub fn a_checkpoint_may_be_the_first_record_of_a_fork() -> Passed {
    let mut family = with_fork(1, FamilyLayout::default())?;
    family.open("a")?;
    family.set_window_of_fork()?;
    family.open_fork = None;
    family.change(FamilyChange::Reset, "a", None)?;
    family.open("a")?;
    family.write_fork(None)?;
    family.set_window_of_fork()?;
    family.check_all()
}

fn key(byte: u8) -> Keys {
    Keys::secret(Secret::new(&[byte; 32]))
}

/// The parent is encrypted after a fork was built and before it has its pin, so the change does not find the fork.
pub fn a_fork_gets_no_pin_after_a_key_change() -> Passed {
    let mut family = SimFamily::new(1, FamilyLayout::default())?;
    let parent = family.open_parent()?;
    let data_key = family.writer.as_ref().map(|open| open.writer.key_store().newest_number());
    parent.rekey(key(1)).map_err(broken("script"))?;
    let held = parent.hold_fork(&ForkPin { id: Uuid::from_u128(1), name: Some("a".into()) }, None, data_key);
    let pins = family.pins().map_err(broken("script"))?;
    ensure(held.is_err() && pins.is_empty(), "N1: an encrypted volume has a new fork that is not encrypted")
}

/// A key change ends after the parent, and the former key is thrown away. Keys are found by paths, so this uses real files.
pub fn the_parents_new_key_opens_a_fork_that_a_key_change_has_not_reached() -> Passed {
    let play = || -> Result<u8, Box<dyn std::error::Error>> {
        let dir = tempfile::tempdir_in(env!("CARGO_MANIFEST_DIR"))?;
        let at = Placement::from(dir.path());
        let with = |byte| Options::default().page_size(4096).keys(key(byte));
        let parent = Volume::create(at.clone(), &with(1))?;
        parent.create_fork("a", None)?;
        parent.close()?;
        let fork = Volume::open(at.fork("a")?, &with(1))?;
        let mut mtr = fork.begin();
        mtr.patch(PageId::ROOT, 0, &[7]);
        mtr.commit()?.wait()?;
        fork.close()?;
        OpenVolume::open(&at, &with(1), false)?.writer.keys.rekey(&key(2))?;
        Ok(Volume::open(at.fork("a")?, &with(2))?.read(PageId::ROOT)?[0])
    };
    ensure(play().map_err(broken("N1"))? == 7, "N1: the fork has lost its commit")
}
