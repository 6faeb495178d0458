//! Another program puts a copy of the volume over its files, and leaves the files that the copy lacks.

use crate::engine::format::file_name::FileName;
use crate::engine::writer::tickets::EndReason;
use crate::sim::scenario::{Call, CallFate, CopiedSlots, Op, Opening, Passed, ScriptedWriter, Testbed, ensure};
use crate::sim::world::Files;

const ALL: &str = "ABCDEF";
const NAMES: [&str; 6] = ["A", "B", "C", "D", "E", "F"];

fn commit(w: &ScriptedWriter, lands: &str, page: u64) -> Passed {
    let x = w.append(&[(page, 7)])?;
    w.land_on(lands)?;
    ensure(w.acknowledged(x), "script: a commit is not acknowledged")
}

/// Opens the volume, and commits one MTR on all slots. Then closes it, or kills the writer.
fn life(testbed: &Testbed, page: u64, closes: bool) -> Passed {
    let w = testbed.open(ALL)?;
    commit(&w, ALL, page)?;
    if closes {
        return w.close(ALL);
    }
    w.kill();
    Ok(())
}

/// A closed volume with one commit, and a copy of it.
fn copied() -> Passed<(Testbed, CopiedSlots)> {
    let testbed = Testbed::new();
    testbed.draw_above(0x5000);
    let w = testbed.create()?;
    commit(&w, ALL, 1)?;
    w.close(ALL)?;
    let copy = testbed.back_up();
    Ok((testbed, copy))
}

/// Puts the copy's files over those of all slots. Commits since then must stay away.
fn unpack(testbed: &Testbed, copy: &CopiedSlots) {
    let before = images(testbed);
    testbed.put_back(ALL, copy);
    merge(testbed, before, images(testbed));
}

fn images(testbed: &Testbed) -> Vec<Files> {
    NAMES.map(|name| testbed.copy_files(name)).into()
}

/// Gives the first slots the files `over`, and those of `under` that have other names.
fn merge(testbed: &Testbed, under: Vec<Files>, over: Vec<Files>) {
    for ((name, under), over) in NAMES.into_iter().zip(under).zip(over) {
        testbed.replace_files(name, under.into_iter().chain(over).collect());
    }
}

/// Up to three writers follow the copy, and each is closed or killed. Those after a kill write to later segments.
pub fn an_overwritten_volume_opens_as_the_copy() -> Passed {
    for lives in [&[true][..], &[false], &[true, true, true], &[false, true], &[true, false, true], &[false; 3]] {
        let (testbed, copy) = copied()?;
        (2..).zip(lives).try_for_each(|(page, closes)| life(&testbed, page, *closes))?;
        unpack(&testbed, &copy);
        testbed.read_only(ALL).map_err(|e| format!("{e} ({lives:?})"))?;
        life(&testbed, 5, true)?;
        testbed.read_only("DEF")?;
    }
    Ok(())
}

/// The copy is of a killed writer, so later epochs begin in later segments, and the copy replaces none of their log.
pub fn a_copy_wins_over_log_in_other_segments() -> Passed {
    for lives in [&[true][..], &[false], &[false, true, true]] {
        let (testbed, _) = copied()?;
        life(&testbed, 2, false)?;
        let copy = testbed.back_up();
        (3..).zip(lives).try_for_each(|(page, closes)| life(&testbed, page, *closes))?;
        unpack(&testbed, &copy);
        testbed.read_only(ALL).map_err(|e| format!("{e} ({lives:?})"))?;
        ensure(testbed.try_read_only("ABCDE")?.is_err(), "script: the open is not refused without F")?;
        life(&testbed, 6, true)?;
        testbed.read_only("DEF")?;
    }
    Ok(())
}

/// Such a copy is put over all slots but F, so y stays. It also stays if newer files are put over the copy.
pub fn one_newer_slot_undoes_a_copy_in_another_segment() -> Passed {
    let (testbed, _) = copied()?;
    life(&testbed, 2, false)?;
    let old = images(&testbed);
    life(&testbed, 3, true)?;
    let new = images(&testbed);
    merge(&testbed, new.clone(), old[..5].to_vec());
    testbed.read_only(ALL)?;
    merge(&testbed, old, new);
    testbed.open(ALL).map(drop)
}

/// Two machines go on from one state, and the files of one are put over those of the other. Either may have drawn the
/// higher number, and either writer may have been killed.
pub fn a_copy_that_has_diverged_opens_too() -> Passed {
    for (draw, closes, other_closes) in (0..8).map(|i| ([0x1000, 0x9000][i & 1], i & 2 == 0, i & 4 == 0)) {
        let (testbed, common) = copied()?;
        life(&testbed, 2, other_closes)?;
        let others = images(&testbed);
        testbed.put_back(ALL, &common);
        testbed.draw_above(draw);
        life(&testbed, 3, closes)?;
        merge(&testbed, others, images(&testbed));
        testbed.read_only(ALL).map_err(|e| format!("{e} ({draw:#x}, {closes}, {other_closes})"))?;
        life(&testbed, 4, true)?;
        testbed.read_only("ABC")?;
    }
    Ok(())
}

/// y is acknowledged on A to D. E and F are slow: they get the superblock that proves y, but no log. Then A to D are
/// rolled back. No slot has y, but the open must report the loss rather than show the older state.
pub fn slots_that_were_rolled_back_are_no_copy() -> Passed {
    let (testbed, _) = copied()?;
    let w = testbed.open(ALL)?;
    let old = images(&testbed);
    commit(&w, "ABCD", 2)?;
    w.checkpoint("ABCD")?;
    w.kill();
    testbed.drop_writes(&w, "EF");
    NAMES.into_iter().zip(old).take(4).for_each(|(name, image)| testbed.replace_files(name, image));
    ensure(testbed.try_read_only(ALL)?.is_err(), "script: the open is not refused")
}

/// The copy is put over all slots but F, which still has y. Without F the open is refused, and with it y is there.
pub fn one_slot_with_the_log_undoes_a_copy() -> Passed {
    let (testbed, _) = copied()?;
    let old = images(&testbed)[..5].to_vec();
    life(&testbed, 2, true)?;
    merge(&testbed, images(&testbed), old);
    ensure(testbed.try_read_only("ABCDE")?.is_err(), "script: the open is not refused")?;
    testbed.open(ALL).map(drop)
}

/// The first opener after the copying dies at each of its calls in turn. The next one uses all six slots, and leaves no
/// file of the overwritten epochs in them.
pub fn an_opener_may_die_while_it_sets_files_aside() -> Passed {
    for at in 0.. {
        let (testbed, copy) = copied()?;
        life(&testbed, 2, false)?;
        life(&testbed, 3, true)?;
        unpack(&testbed, &copy);
        let later = testbed.copy_files("A").into_keys().filter(|name| matches!(name, FileName::Epoch(_))).max();
        let mut changes = 0;
        let dies = move |call: Call| {
            changes += usize::from(!matches!(call.op, Op::Read | Op::List));
            if changes > at { CallFate::DieBefore } else { CallFate::Proceed }
        };
        let (w, has_died) = match testbed.open_with(ALL, dies)? {
            Opening::Open(w) => (w, false),
            _ => (testbed.open(ALL).map_err(|e| format!("{e} (the opener died at change {at})"))?, true),
        };
        ensure(NAMES.iter().all(|name| w.is_live(name)), "A1: a slot is left out")?;
        let is_left = |name: &&str| later.is_some_and(|later| testbed.has(name, later));
        ensure(!NAMES.iter().any(is_left), "L1: a superblock of an overwritten epoch is left")?;
        if !has_died {
            break;
        }
    }
    Ok(())
}

/// The copy is put over the files of a running writer, which has acknowledged y. All slots leave and try to rejoin. A
/// later commit would build on y, and be lost with it.
pub fn a_writer_stops_when_no_slot_has_its_log() -> Passed {
    let (testbed, _) = copied()?;
    let old = images(&testbed);
    let w = testbed.open(ALL)?;
    // The writer still has the last group in memory, and would write it again.
    (2..4).try_for_each(|page| commit(&w, ALL, page))?;
    NAMES.iter().try_for_each(|name| w.make_unavailable(name))?;
    merge(&testbed, images(&testbed), old);
    (0..5).try_for_each(|_| w.tick(200))?;
    if matches!(w.shared.tickets.ended(), Some(EndReason::Stalled(_))) {
        return Ok(());
    }
    commit(&w, ALL, 4)?;
    Err("S1: a commit is acknowledged above log that no slot has".into())
}
