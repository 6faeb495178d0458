//! Zeroing space ahead of the log, which is a second, different write to a block.

use crate::base::lsn::{Lsn, format};
use crate::engine::format::file_name::FileName;
use crate::engine::quorum::epochs::reach;
use crate::engine::writer::lifecycle::close::Closing;
use crate::error::CloseError;
use crate::sim::scenario::{Appended, Passed, ScriptedWriter, Testbed, ensure, slot};
use std::time::Duration;

/// A writer that is to zero space on F, and the address from which on. F's worker is paused before it does.
fn zeroing(testbed: &Testbed) -> Passed<(ScriptedWriter, Lsn)> {
    let w = testbed.create()?;
    w.allocate_ahead(1 << 20)?;
    // A log that grows slowly.
    w.tick(1000)?;
    w.pause_workers("F");
    for _ in 0..8 {
        w.append(&[(1, 1), (2, 1)])?;
        w.land_on("ABCDEF")?;
        w.run_jobs()?;
        if let Some((from, _)) = w.next_zeroing("F") {
            return Ok((w, from));
        }
        w.tick(10)?;
    }
    Err("script: no zeroing is due on F".into())
}

/// Appends groups of one page each, until one lies at or behind `from`.
fn append_beyond(w: &ScriptedWriter, from: Lsn, lands: &str) -> Passed<Appended> {
    for n in 0..64 {
        let made = w.append(&[(3, n)])?;
        w.land_on(lands)?;
        if made.begin >= from {
            return Ok(made);
        }
    }
    Err("script: the log does not reach the zeroed space".into())
}

/// F is being zeroed where x is appended. x is on C to F when the zeros land on F. Then C and D are unreachable, and x
/// is damaged on E.
pub fn no_block_is_written_while_it_is_zeroed() -> Passed {
    let testbed = Testbed::zeroing();
    let (w, from) = zeroing(&testbed)?;
    w.hang("AB");
    let x = append_beyond(&w, from, "CDEF")?;
    w.pause_workers("");
    w.run_jobs()?;
    w.land_on("CDEF")?;
    ensure(w.acknowledged(x), "script: x is not acknowledged")?;
    w.kill();
    testbed.drop_writes(&w, "AB");
    testbed.corrupt_log("E", x.begin + 1000);
    testbed.open("ABEF").map(drop)
}

/// F becomes unavailable while it is being zeroed, and the volume is closed. The next epoch would begin where the zeros
/// land.
pub fn the_clean_mark_waits_for_zeroing() -> Passed {
    let testbed = Testbed::zeroing();
    let (w, _) = zeroing(&testbed)?;
    w.append(&[(1, 2)])?;
    w.fail_writes("F")?;
    let mut closing = Closing::begin(&w.shared, Duration::from_secs(1));
    for n in 0.. {
        w.land_on("ABCDEF")?;
        w.tick(if n < 20 { 0 } else { 1000 })?;
        match closing.step(&w.shared) {
            None if n < 40 => (),
            Some(Err(CloseError::NotClean(why))) if why.contains("writes in progress") => break,
            Some(Err(e)) => return Err(format!("script: the close failed for another reason: {e}")),
            Some(Ok(())) => return Err("W2: the clean mark is written while F is being zeroed".into()),
            None => return Err("script: the close does not end".into()),
        }
    }
    w.kill();
    testbed.open("ABCDEF").map(drop)
}

/// VCL stands still, and the log has come as far as it may.
pub fn nothing_is_zeroed_beyond_the_write_limit() -> Passed {
    let testbed = Testbed::new();
    let w = testbed.create()?;
    let mut engine = w.shared.replicator();
    let reach = reach(engine.quorum().vcl());
    engine.quorum_mut().allocated(slot("F"), reach + format::LAL);
    let below = Lsn(reach.0 - 8192);
    ensure(
        engine.quorum().next_zeroing(slot("F"), below, reach).is_some(),
        "script: nothing is zeroed below the next epoch",
    )?;
    ensure(
        engine.quorum().next_zeroing(slot("F"), below, reach + 4096).is_none(),
        "W1: zeroing goes where the next epoch may begin",
    )
}

/// F is being zeroed when its writer is stopped. x is on A to D, acknowledged. A successor repairs x on F; then the old
/// writer goes on.
pub fn nothing_is_zeroed_on_a_slot_that_a_successor_claimed() -> Passed {
    let testbed = Testbed::zeroing();
    let (w, from) = zeroing(&testbed)?;
    let x = append_beyond(&w, from, "ABCDE")?;
    ensure(w.acknowledged(x), "script: x is not acknowledged")?;
    let n = testbed.open("ABCDEF")?;
    n.scrub();
    for _ in 0..50 {
        n.run_background(100)?;
        n.land_on("ABCDEF")?;
    }
    ensure(testbed.verifies("F", x.begin, n.number - 1), "script: F was not repaired")?;
    w.pause_workers("");
    w.run_jobs()?;
    ensure(testbed.verifies("F", x.begin, n.number - 1), "R1: x is lost on F")
}

/// F's segment is copied while it has zeros far ahead of the log. The log grows over them, in this epoch and the next,
/// and the copy is put back.
pub fn zeros_in_an_older_segment_are_a_gap() -> Passed {
    let testbed = Testbed::new();
    let mut w = testbed.create()?;
    let mut older = testbed.copy_files("F");
    older.retain(|name, _| matches!(name, FileName::Segment(_)));
    let x = append_beyond(&w, Lsn::NONE, "ABCDEF")?;
    let epoch = w.number;
    let mut end = x.begin;
    for frames in [1, 4] {
        while end < Lsn(frames * format::FRAME) {
            end = w.append(&std::array::from_fn::<_, 32, _>(|page| (page as u64 + 1, (end.0 >> 12) as u8)))?.begin;
            w.run_jobs()?;
            w.land_on("ABCDEF")?;
        }
        w.close("ABCDEF")?;
        if frames == 1 {
            w = testbed.open("ABCDEF")?;
        }
    }
    let mut files = testbed.copy_files("F");
    files.extend(older);
    testbed.replace_files("F", files);
    let zeros = x.begin.ceil(4096);
    testbed.land_unflushed("F", zeros, &vec![0; (Lsn(5 * format::FRAME) - zeros) as usize]);
    let group = x.begin.floor(4096);
    ensure(testbed.verifies("E", group, epoch) && !testbed.verifies("F", group, epoch), "script: F has x")?;
    testbed.open("ABCDEF")?.repair()?;
    ensure(testbed.verifies("F", group, epoch), "R1: F keeps zeros in the place of x")
}

/// F is slow to give back the space ahead of the log when the volume is closed. The next epoch would begin there.
pub fn the_clean_mark_waits_for_space_that_is_given_back() -> Passed {
    let testbed = Testbed::new();
    let w = testbed.create()?;
    w.allocate_ahead(8 << 20)?;
    w.append(&[(1, 1)])?;
    w.land_on("ABCDEF")?;
    w.pause_workers("F");
    let mut closing = Closing::begin(&w.shared, Duration::from_secs(1));
    for _ in 0..40 {
        w.land_on("ABCDEF")?;
        w.tick(100)?;
        match closing.step(&w.shared) {
            None => (),
            Some(Err(CloseError::NotClean(why))) if why.contains("releasing") => return Ok(()),
            Some(ended) => return Err(format!("W2: the clean mark is written while F gives back space: {ended:?}")),
        }
    }
    Err("script: the close does not end".into())
}

/// F rejoins while E gives back the space ahead of the log, and is sent what it lacks. The next epoch would begin where
/// that lands.
pub fn the_clean_mark_waits_for_a_slot_that_has_rejoined() -> Passed {
    let testbed = Testbed::new();
    let w = testbed.create()?;
    w.allocate_ahead(8 << 20)?;
    w.append(&[(1, 1)])?;
    w.fail_writes("F")?;
    w.land_on("ABCDE")?;
    w.hang("F");
    w.pause_workers("EF");
    let mut closing = Closing::begin(&w.shared, Duration::from_secs(60));
    let (mut rejoined, mut waited) = (false, false);
    for n in 0..80 {
        w.land_on("ABCDE")?;
        w.tick(100)?;
        if n == 20 {
            w.pause_workers("E");
        }
        if w.is_live("F") && !rejoined {
            rejoined = true;
            w.pause_workers("");
        }
        let outstanding = w.in_flight("F").is_some();
        waited |= outstanding;
        match closing.step(&w.shared) {
            None => (),
            Some(Ok(())) if outstanding => return Err("W2: the clean mark is written beside a write to F".into()),
            Some(Ok(())) => break,
            Some(Err(e)) if waited => return ensure(rejoined, &format!("script: {e}")),
            Some(Err(e)) => return Err(format!("script: the close fails early: {e}")),
        }
    }
    ensure(rejoined && waited, "script: F was sent nothing")
}

#[test]
fn short_and_long_groups_go_into_zeroed_space_and_a_pause_zeroes_nothing() {
    let testbed = Testbed::zeroing();
    let w = testbed.create().unwrap();
    w.allocate_ahead(4 << 20).unwrap();
    let slots = crate::base::lsn::Slot::ALL;
    for n in 0..60 {
        let pages: Vec<_> = (1..if n < 30 { 2 } else { 17 }).map(|page| (page, n)).collect();
        let begin = w.append(&pages).unwrap().begin;
        w.land_on("ABCDEF").unwrap();
        w.tick(1).unwrap();
        let end = w.shared.log_buffer.tail();
        assert!(n < 3 || slots.iter().all(|slot| w.shared.replicator().quorum().is_zeroed(*slot, begin, end)), "{n}");
    }
    let zeroed = || slots.map(|slot| w.shared.replicator().quorum().zeroed_to(slot));
    let before = zeroed();
    w.tick(100).unwrap();
    assert_eq!(zeroed(), before);
}

#[test]
fn space_that_is_only_of_use_is_not_taken_from_a_disk_that_is_nearly_full() {
    for (free, takes) in [(63 << 20, false), (64 << 20, true)] {
        let testbed = Testbed::new();
        let w = testbed.create().unwrap();
        w.report_free(free);
        let space = || w.shared.replicator().quorum().space();
        let before = space();
        w.shared.replicator().space().offer(before + format::FRAME, Duration::ZERO);
        w.tick(20).unwrap();
        assert_eq!(space() > before, takes);
    }
}
