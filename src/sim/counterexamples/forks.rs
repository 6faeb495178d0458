//! Older copies of slots are put back, work goes on, and the other slots return: two histories of one volume.

use crate::base::cold::Cold;
use crate::engine::format::file_name::FileName;
use crate::error::OpenError;
use crate::sim::counterexamples::cold;
use crate::sim::scenario::{CopiedSlots, Opening, Passed, ScriptedWriter, Testbed, ensure};
use std::collections::BTreeSet;

/// Opens over `visible`, commits one MTR on these slots, and closes the volume, or kills the writer.
fn commit(testbed: &Testbed, visible: &str, page: u64, closes: bool) -> Passed {
    let w = testbed.open(visible)?;
    // The other slots are away, and their claims with them.
    w.limit_fence_checks(visible);
    commit_by(&w, visible, page)?;
    if closes {
        return w.close(visible);
    }
    w.kill();
    Ok(())
}

fn commit_by(w: &ScriptedWriter, visible: &str, page: u64) -> Passed {
    let x = w.append(&[(page, 7)])?;
    w.land_on(visible)?;
    // The workers may have to answer the fence check.
    w.run_jobs()?;
    ensure(w.acknowledged(x), "script: a commit is not acknowledged")
}

/// x is on all slots, and backed up. Two more writers commit on all slots. Then A to D hold the backup again while E and
/// F are away, and y is acknowledged on A to D.
fn restored(closes: bool) -> Passed<(Testbed, CopiedSlots)> {
    let testbed = Testbed::new();
    testbed.draw_above(0x5000);
    let w = testbed.create()?;
    commit_by(&w, "ABCDEF", 1)?;
    w.close("ABCDEF")?;
    let backup = testbed.back_up();
    commit(&testbed, "ABCDEF", 2, closes)?;
    commit(&testbed, "ABCDEF", 3, closes)?;
    testbed.put_back("ABCD", &backup);
    commit(&testbed, "ABCD", 4, closes)?;
    Ok((testbed, backup))
}

/// The files of slots that must stay as they are.
fn names(testbed: &Testbed, set: &str) -> Vec<BTreeSet<FileName>> {
    set.split("").filter(|s| !s.is_empty()).map(|s| testbed.copy_files(s).keys().copied().collect()).collect()
}

/// E and F return, and their epochs have the higher numbers. All openers must see y.
pub fn an_old_disk_does_not_undo_a_restore() -> Passed {
    for closes in [true, false] {
        for visible in ["ABCDEF", "ABCDE", "BCDAF"] {
            let (testbed, _) = restored(closes)?;
            testbed.read_only(visible)?;
            let before = names(&testbed, "EF");
            let w = testbed.open(visible)?;
            ensure(!w.is_live("E") && !w.is_live("F"), "S1: a slot that went on apart takes writes")?;
            commit_by(&w, "ABCD", 5)?;
            w.close("ABCD")?;
            ensure(names(&testbed, "EF") == before, "S1: a slot that went on apart was written to")?;
            testbed.open("ABCDEF")?;
        }
    }
    Ok(())
}

/// E returns while D is away. Three slots are too few to write, and E may hold the only copy of its commits: the open is
/// refused, and E stays as it was.
pub fn a_slot_that_went_on_apart_keeps_its_commits() -> Passed {
    let (testbed, _) = restored(true)?;
    let before = names(&testbed, "ABCE");
    match testbed.open_with("ABCE", |_| crate::sim::scenario::CallFate::Proceed)? {
        Opening::Refused(OpenError::Quorum { slots, .. }) => {
            ensure(slots.to_string().contains("slot 4: it has diverged"), "script: E is not named")?;
        }
        Opening::Refused(e) => return Err(format!("script: expected too few slots: {e}")),
        _ => return Err("S1: a volume with three of its slots is open for writing".into()),
    }
    ensure(names(&testbed, "ABCE") == before, "S1: a refused open has changed something")?;
    testbed.read_only("ABCE")?;
    testbed.open("ABCDEF").map(drop)
}

/// E and F return beside a running writer, which opened without them. Their claims are higher than its own, and must not
/// stop it.
pub fn a_slot_that_went_on_apart_does_not_rejoin() -> Passed {
    let (testbed, _) = restored(true)?;
    let before = names(&testbed, "EF");
    // The writer opens as often as those of E and F did, and draws a lower number.
    testbed.draw_above(0x100);
    let w = testbed.open("ABCD")?;
    w.check_fence_by_workers();
    for page in 5..8 {
        w.tick(400)?;
        commit_by(&w, "ABCD", page)?;
    }
    ensure(!w.is_live("E") && !w.is_live("F"), "S1: a slot that went on apart has rejoined")?;
    ensure(names(&testbed, "EF") == before, "S1: a slot that went on apart was written to")
}

/// A and B have y. E and F have what came before the restore, and C and D hold the backup again: two slots speak for
/// each history.
pub fn nobody_chooses_between_equal_histories() -> Passed {
    let (testbed, backup) = restored(true)?;
    testbed.put_back("CD", &backup);
    let before = names(&testbed, "ABCDEF");
    for visible in ["ABCDEF", "ABCEF"] {
        match testbed.open_with(visible, |_| crate::sim::scenario::CallFate::Proceed)? {
            Opening::Refused(OpenError::Diverged(branches)) => ensure(branches.0.len() == 2, "script: two histories")?,
            Opening::Refused(e) => return Err(format!("script: expected two histories: {e}")),
            _ => return Err("S1: an open has chosen one of two histories".into()),
        }
    }
    ensure(names(&testbed, "ABCDEF") == before, "S1: a refused open has changed something")
}

/// A to D hold the `backup` again, and a commit is acknowledged on them. E and F went on apart then.
fn goes_on_without_e_and_f(testbed: &Testbed, backup: &CopiedSlots) -> Passed {
    testbed.put_back("ABCD", backup);
    commit(testbed, "ABCD", 4, true)?;
    let before = names(testbed, "EF");
    let w = testbed.open("ABCDEF")?;
    ensure(!w.is_live("E") && !w.is_live("F"), "S1: a slot that went on apart takes writes")?;
    ensure(names(testbed, "EF") == before, "S1: a slot that went on apart was written to")
}

/// A copy is made while the first writer runs. It then commits x and a later MTR on all slots. A to D hold the copy
/// again, and y is acknowledged there. E's newest epoch is in the volume's history, and goes further than that allows.
pub fn two_histories_may_part_within_an_epoch() -> Passed {
    let testbed = Testbed::new();
    testbed.draw_above(0x5000);
    let w = testbed.create()?;
    commit_by(&w, "ABCDEF", 1)?;
    let backup = testbed.back_up();
    commit_by(&w, "ABCDEF", 2)?;
    commit_by(&w, "ABCDEF", 3)?;
    w.kill();
    goes_on_without_e_and_f(&testbed, &backup)
}

/// The same, and the first writer has coded the stripe in which the histories part. E has no group there that would tell.
pub fn two_histories_may_part_within_a_coded_stripe() -> Passed {
    let testbed = Testbed::new();
    testbed.draw_above(0x5000);
    let w = testbed.create_at(cold::NEAR_THE_END)?;
    commit_by(&w, "ABCDEF", 1)?;
    let backup = testbed.back_up();
    (2..8).try_for_each(|page| commit_by(&w, "ABCDEF", page))?;
    w.checkpoint("ABCDEF")?;
    cold::work(&w, Cold::TwoPlusFour)?;
    ensure(!testbed.verifies("E", cold::NEAR_THE_END, 1), "script: the stripe is not coded")?;
    w.kill();
    goes_on_without_e_and_f(&testbed, &backup)
}

/// E and F are away when the second writer opens, and rejoin in the middle of its epoch. It acknowledges x on all slots,
/// and is killed before anything is repaired. Of its epoch E and F have only the end. A to D then hold what was there
/// before, and y is acknowledged on them.
pub fn a_slot_that_rejoined_late_keeps_its_commits() -> Passed {
    let testbed = Testbed::new();
    testbed.draw_above(0x5000);
    let w = testbed.create()?;
    commit_by(&w, "ABCDEF", 1)?;
    w.close("ABCDEF")?;
    let backup = testbed.back_up();
    let w = testbed.open("ABCD")?;
    w.check_fence_by_workers();
    commit_by(&w, "ABCD", 2)?;
    w.tick(400)?;
    w.run_jobs()?;
    ensure(w.is_live("E") && w.is_live("F"), "script: E and F do not rejoin")?;
    commit_by(&w, "ABCDEF", 3)?;
    w.kill();
    goes_on_without_e_and_f(&testbed, &backup)
}

/// A successor is open on B to E, and has committed. B loses the successor's files. The old writer looks at all slots:
/// those of the successor have what its own history lacks, and count all the same.
pub fn a_successors_slots_are_not_passed_over() -> Passed {
    let testbed = Testbed::new();
    let old = testbed.create()?;
    old.check_fence_by_workers();
    let x = old.append(&[(1, 1)])?;
    let next = testbed.open("BCDE")?;
    commit_by(&next, "BCDE", 2)?;
    let mut files = testbed.copy_files("B");
    files.retain(|name, _| !matches!(name, FileName::Claim(2) | FileName::Epoch(2)));
    testbed.replace_files("B", files);
    old.land_on("ABCD")?;
    old.run_jobs()?;
    old.tick(500)?;
    ensure(!old.acknowledged(x), "S6: an overtaken writer acknowledges x")
}
