//! Repair: what is copied, from where and to where, when a slot counts as complete, and that repair ends.

use crate::base::lsn::{Lsn, format};
use crate::engine::format::file_name::FileName;
use crate::engine::quorum::vote::Join;
use crate::engine::repair::scheduler::IDLE_FRAMES;
use crate::engine::writer::lifecycle::close::Closing;
use crate::sim::counterexamples::writer::is_ready_for_the_clean_mark;
use crate::sim::scenario::{Appended, Call, CallFate, Op, Opening, PG, Passed, ScriptedWriter, Testbed, ensure, slot};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

/// Appends x, and a record behind it, because repair leaves the group that holds VDL to the writer.
fn append_x(w: &ScriptedWriter) -> Passed<Appended> {
    let x = w.append(&[(1, 1)])?;
    w.append(&[(9, 9)])?;
    Ok(x)
}

/// x is on A to F, acknowledged.
fn x_on_all() -> Passed<(Testbed, ScriptedWriter, Appended)> {
    let testbed = Testbed::new();
    let w = testbed.create()?;
    let x = append_x(&w)?;
    w.land_on("ABCDEF")?;
    ensure(w.acknowledged(x), "script: x is not acknowledged")?;
    Ok((testbed, w, x))
}

/// Repairs until the writer reports that everything is complete. Then x must verify on the slots in `set`.
fn repair_and_check(testbed: &Testbed, w: &ScriptedWriter, set: &str, x: Appended) -> Passed {
    ensure(w.repair()?, "R1: the writer reports that x has no good copy")?;
    for name in set.chars().map(String::from) {
        ensure(
            testbed.verifies(&name, x.begin, 1),
            &format!("R1: {name} counts as complete, and x does not verify there"),
        )?;
    }
    Ok(())
}

/// F gets a blank disk, and rejoins.
fn replace_f(testbed: &Testbed, w: &ScriptedWriter) -> Passed {
    testbed.blank("F");
    w.make_unavailable("F")?;
    w.tick(200)?;
    ensure(w.is_live("F"), "script: F did not rejoin")
}

/// Returns a function that tells whether workers have written into the segments of these slots since.
fn writes_into_segments(w: &ScriptedWriter, set: &'static str) -> impl Fn() -> bool {
    let repaired = Arc::new(AtomicBool::new(false));
    let seen = repaired.clone();
    w.hook(move |c| {
        let writes = c.op == Op::Write && matches!(c.name, Some(FileName::Segment(_)));
        seen.fetch_or(writes && set.chars().any(|s| slot(&s.to_string()) == c.slot), Ordering::Relaxed);
        CallFate::Proceed
    });
    move || repaired.load(Ordering::Relaxed)
}

/// Calls `act` once, just before the writer repairs the slot `name`.
fn before_repair_of(w: &ScriptedWriter, name: &'static str, act: impl FnOnce() + Send + 'static) {
    let mut act = Some(act);
    w.hook(move |c| {
        let writes = c.op == Op::Write && matches!(c.name, Some(FileName::Segment(_))) && c.slot == slot(name);
        if let Some(act) = act.take_if(|_| writes) {
            act();
        }
        CallFate::Proceed
    });
}

/// A's copy of x is damaged, and a scrub runs.
pub fn repair_copies_from_no_bad_copy() -> Passed {
    let (testbed, w, x) = x_on_all()?;
    testbed.corrupt_log("A", x.begin + 1000);
    w.scrub();
    repair_and_check(&testbed, &w, "ABCDEF", x)
}

/// A's copy of x is damaged. F is replaced, and A is read for it, because A has no listed gap.
pub fn repair_verifies_every_record_that_it_copies() -> Passed {
    let (testbed, w, x) = x_on_all()?;
    testbed.corrupt_log("A", x.begin + 1000);
    replace_f(&testbed, &w)?;
    repair_and_check(&testbed, &w, "F", x)
}

/// A has y where x belongs. F is replaced, and A is read for it.
pub fn a_group_at_a_wrong_address_is_not_copied() -> Passed {
    let (testbed, w, x) = x_on_all()?;
    let y = append_x(&w)?;
    w.land_on("ABCDEF")?;
    testbed.misdirect_log("A", y.begin, x.begin, y.end.ceil(4096) - y.begin);
    replace_f(&testbed, &w)?;
    repair_and_check(&testbed, &w, "AF", x)
}

/// y is on A only, and the next opener, which does not reach A, ends the epoch before y. A rejoins, and a scrub runs
/// before the unused addresses are punched.
pub fn a_group_behind_an_epochs_end_is_not_copied() -> Passed {
    let (testbed, old, _) = x_on_all()?;
    let y = old.append(&[(2, 2)])?;
    old.land_without_completion("A");
    old.kill();
    testbed.drop_writes(&old, "BCDEF");
    let w = testbed.open("BCDEF")?;
    w.tick(200)?;
    ensure(w.is_live("A") && testbed.verifies("A", y.begin, 1), "script: A did not rejoin with y")?;
    w.scrub();
    for _ in 0..20 {
        w.tick(10)?;
    }
    ensure(w.shared.replicator().health_facts().repair.scrubs == 1, "script: the scrub has not ended")?;
    ensure(!testbed.verifies("B", y.begin, 1), "R2: a group behind its epoch's end was copied")
}

/// x verifies on all six slots, and a scrub runs.
pub fn repair_writes_over_no_group_that_verifies() -> Passed {
    let (testbed, w, x) = x_on_all()?;
    let repaired = writes_into_segments(&w, "ABCDEF");
    w.scrub();
    repair_and_check(&testbed, &w, "ABCDEF", x)?;
    ensure(!repaired(), "W1: repair writes over a group that verifies")
}

/// F has other bytes at x, with the same address and epoch, and they verify as well. A scrub leaves both copies, and
/// reports one difference.
pub fn valid_copies_that_differ_stay_as_they_are() -> Passed {
    let (other, w) = {
        let testbed = Testbed::new();
        let w = testbed.create()?;
        w.append(&[(1, 2)])?;
        w.append(&[(9, 9)])?;
        w.land_on("ABCDEF")?;
        (testbed, w)
    };
    w.kill();
    let (testbed, w, x) = x_on_all()?;
    testbed.replace_files("F", other.copy_files("F"));
    let logs = || ["A", "F"].map(|name| testbed.log(name, x.begin, x.end - x.begin));
    let before = logs();
    ensure(before[0] != before[1] && testbed.verifies("F", x.begin, 1), "script: F has no differing copy of x")?;
    w.scrub();
    w.repair()?;
    ensure(logs() == before, "R2: one of two differing copies was replaced")?;
    let reported = w.shared.replicator().health_facts().repair.differences;
    ensure(reported == 1, "R2: the difference is not reported")
}

/// A successor has opened the volume. A's copy of x is damaged, and the old writer scrubs.
pub fn an_overtaken_writer_repairs_nothing() -> Passed {
    let (testbed, old_writer, x) = x_on_all()?;
    testbed.open("ABCDEF")?;
    testbed.corrupt_log("A", x.begin + 1000);
    let repaired = writes_into_segments(&old_writer, "ABCDEF");
    old_writer.scrub();
    for _ in 0..20 {
        old_writer.tick(100)?;
    }
    ensure(!repaired(), "S6: an overtaken writer repairs")?;
    ensure(old_writer.shared.tickets.is_over(), "script: the old writer does not know of its successor")
}

/// F's write of x hangs, the others have it, and a scrub runs. Data that the writer has yet to write is not a gap.
pub fn repair_writes_nothing_above_a_slots_cursor() -> Passed {
    let testbed = Testbed::new();
    let w = testbed.create()?;
    let x = append_x(&w)?;
    w.hang("F");
    w.land_on("ABCDE")?;
    ensure(w.acknowledged(x), "script: x is not acknowledged")?;
    let repaired = writes_into_segments(&w, "F");
    w.scrub();
    ensure(w.repair()?, "script: repair is not complete")?;
    ensure(!repaired(), "W1: repair writes where a log write is outstanding")?;
    w.unhang("F");
    w.land_on("F")?;
    repair_and_check(&testbed, &w, "F", x)
}

/// x is damaged on E and F. While E is repaired, F gets a blank disk. With a segment and without a superblock it would
/// no longer be taken for blank.
pub fn repair_writes_nothing_into_a_blank_directory() -> Passed {
    let (testbed, w, x) = x_on_all()?;
    ["E", "F"].iter().for_each(|name| testbed.corrupt_log(name, x.begin + 1000));
    let (inner, mut blank) = (testbed.clone(), false);
    w.hook(move |c| {
        if c.op != Op::Write || !matches!(c.name, Some(FileName::Segment(_))) {
            return CallFate::Proceed;
        }
        if c.slot == slot("E") && !blank {
            inner.blank("F");
            blank = true;
        } else if c.slot == slot("F") && blank && !inner.has("F", FileName::Epoch(1)) {
            inner.note_failure(Err("L2: repair writes into a blank directory".into()));
        }
        CallFate::Proceed
    });
    w.scrub();
    w.tick(10)?;
    w.repair()?;
    testbed.take_failure()?;
    w.make_unavailable("F")?;
    w.repair()?;
    ensure(w.is_live("F"), "L2: F did not rejoin")?;
    repair_and_check(&testbed, &w, "EF", x)
}

/// x is on A to D, acknowledged. The disks of E and F were full, and both have rejoined.
fn x_missed_by_e_and_f() -> Passed<(Testbed, ScriptedWriter, Appended)> {
    let testbed = Testbed::new();
    let w = testbed.create()?;
    let x = append_x(&w)?;
    w.fail_writes_as_full("EF")?;
    w.land_on("ABCD")?;
    w.tick(200)?;
    w.land_on("EF")?;
    let missed = ["E", "F"].iter().all(|name| w.is_live(name) && !testbed.verifies(name, x.begin, 1));
    ensure(w.acknowledged(x) && missed, "script: E or F has x, or did not rejoin")?;
    Ok((testbed, w, x))
}

/// E and F lack x. After a checkpoint the redo point lies behind x, and the writer is killed. Only the superblocks
/// still know of the gap.
pub fn a_gap_survives_a_crash() -> Passed {
    let (testbed, w, x) = x_missed_by_e_and_f()?;
    // A newer version of the page, so that no reader notices that x is missing, and a redo point in another frame.
    (0..2).try_for_each(|_| w.append(&[(1, 2); 200]).map(drop))?;
    w.land_on("ABCDEF")?;
    w.checkpoint("ABCDEF")?;
    ensure(w.shared.replicator().copies().manifest().1 > x.begin, "script: the redo point lies before x")?;
    w.kill();
    repair_and_check(&testbed, &testbed.open("ABCDEF")?, "EF", x)
}

/// x is on A to E, and in flight to F, which is slow but live. After a checkpoint the redo point lies behind x, and the
/// writer is killed.
pub fn the_gap_of_a_slow_slot_survives_a_crash() -> Passed {
    let testbed = Testbed::new();
    let w = testbed.create()?;
    let x = append_x(&w)?;
    (0..2).try_for_each(|_| w.append(&[(1, 2); 200]).map(drop))?;
    w.land_on("ABCDE")?;
    w.checkpoint("ABCDE")?;
    ensure(
        w.shared.replicator().copies().manifest().1 > x.begin && w.is_live("F"),
        "script: the redo point lies before x, or F is unavailable",
    )?;
    w.kill();
    testbed.drop_writes(&w, "F");
    repair_and_check(&testbed, &testbed.open("ABCDEF")?, "F", x)
}

/// The disks of E and F are full while x is written, and both rejoin.
pub fn writes_that_an_unavailable_slot_missed_are_a_gap() -> Passed {
    let (testbed, w, x) = x_missed_by_e_and_f()?;
    repair_and_check(&testbed, &w, "EF", x)
}

/// E and F have rejoined twice, without y and without x, which lie too far apart to be repaired together.
fn x_and_y_missed_by_e_and_f() -> Passed<(Testbed, ScriptedWriter, [Appended; 2])> {
    let (testbed, w, y) = x_missed_by_e_and_f()?;
    while w.shared.appender.appended() < y.end + (IDLE_FRAMES + 1) * format::FRAME {
        w.append(&[(1, 2); 200])?;
        w.land_on("ABCDEF")?;
    }
    let x = append_x(&w)?;
    w.fail_writes_as_full("EF")?;
    w.land_on("ABCD")?;
    w.tick(2000)?;
    w.land_on("EF")?;
    let missed = [x, y].iter().all(|made| !on_e_and_f(&testbed, *made));
    ensure(w.is_live("E") && w.is_live("F") && missed, "script: E or F has x or y, or did not rejoin")?;
    Ok((testbed, w, [x, y]))
}

fn on_e_and_f(testbed: &Testbed, made: Appended) -> bool {
    ["E", "F"].iter().all(|name| testbed.verifies(name, made.begin, 1))
}

/// The volume is closed: E and F get x and y before the clean mark is written.
pub fn a_close_waits_for_slots_that_lack_something() -> Passed {
    let (testbed, w, missed) = x_and_y_missed_by_e_and_f()?;
    w.allow_repair(true);
    w.close("ABCDEF")?;
    let whole = missed.iter().all(|made| on_e_and_f(&testbed, *made));
    ensure(whole, "L1: the volume is closed clean, and E or F lacks something")
}

/// The disks of E and F take nothing for the first second of a close. A close that may wait for half a second ends
/// without them, and the next writer repairs them. A close that may wait for longer leaves them whole.
pub fn a_close_waits_for_slots_no_longer_than_it_may() -> Passed {
    for (whole_max, waits) in [(500, false), (10_000, true)] {
        let (testbed, w, missed) = x_and_y_missed_by_e_and_f()?;
        w.allow_repair(true);
        w.pause_workers("EF");
        let mut closing = Closing::begin(&w.shared, Duration::from_secs(60));
        closing.set_whole_max(Duration::from_millis(whole_max));
        let (mut took, mut ended) = (0, None);
        while ended.is_none() && took < 3000 {
            w.land_on("ABCDEF")?;
            w.tick(50)?;
            took += 50;
            if took == 1000 {
                w.pause_workers("");
            }
            ended = closing.step(&w.shared);
        }
        let ran = format!("it may wait for {whole_max} ms, and ended after {took} ms: {ended:?}");
        ensure(matches!(ended, Some(Ok(()))), &format!("L1: the close does not end in time, or is not clean: {ran}"))?;
        let whole = missed.iter().all(|made| on_e_and_f(&testbed, *made));
        ensure(whole == waits, &format!("L1: E and F are whole: {whole}; {ran}"))?;
        w.kill();
        let next = testbed.open("ABCDEF")?;
        let knows = next.has_gaps("E") || next.has_gaps("F");
        ensure(waits || knows, "R1: the next writer does not know that E or F lacks something")?;
        missed.iter().try_for_each(|made| repair_and_check(&testbed, &next, "EF", *made))?;
    }
    Ok(())
}

/// x is on A to D, acknowledged, and the writer is killed. The next one cannot know which writes have landed, so it
/// checks all slots.
pub fn the_last_epoch_is_checked_after_a_kill() -> Passed {
    let testbed = Testbed::new();
    let w = testbed.create()?;
    let x = append_x(&w)?;
    w.land_on("ABCD")?;
    ensure(w.acknowledged(x), "script: x is not acknowledged")?;
    w.kill();
    testbed.drop_writes(&w, "EF");
    repair_and_check(&testbed, &testbed.open("ABCDEF")?, "EF", x)
}

/// An image of F from before x is put in F's place. Its superblock says that it lacks nothing.
pub fn an_old_image_is_repaired() -> Passed {
    let testbed = Testbed::new();
    let w = testbed.create()?;
    let image = testbed.copy_files("F");
    let x = append_x(&w)?;
    w.land_on("ABCDEF")?;
    testbed.replace_files("F", image);
    w.make_unavailable("F")?;
    repair_and_check(&testbed, &w, "F", x)
}

/// The volume is closed clean, and loses F's segment. The next writer fills it without a scrub.
pub fn a_segment_that_vanished_is_a_gap() -> Passed {
    let (testbed, w, x) = x_on_all()?;
    w.close("ABCDEF")?;
    let mut files = testbed.copy_files("F");
    files.retain(|name, _| !matches!(name, FileName::Segment(_)));
    testbed.replace_files("F", files);
    let w = testbed.open("ABCDEF")?;
    w.allow_repair(true);
    repair_and_check(&testbed, &w, "F", x)
}

/// x is on A to E, and in flight to F when its writer is killed. The next writer repairs x on F; then a power cut ruins
/// the late write's sectors. A repaired stretch counts only when nothing of an earlier process can land on it.
pub fn a_group_that_a_late_write_ruined_is_repaired_again() -> Passed {
    let testbed = Testbed::new();
    let old = testbed.create()?;
    let x = append_x(&old)?;
    old.land_on("ABCDE")?;
    old.kill();
    let w = testbed.open("ABCDEF")?;
    w.allow_repair(true);
    // Only the engine's timer runs, and not the background thread, which would wait for the late write.
    for _ in 0..30 {
        w.tick(100)?;
    }
    testbed.power_cut();
    ensure(!testbed.verifies("F", x.begin, 1), "script: the late write ruined nothing")?;
    repair_and_check(&testbed, &testbed.open("ABCDEF")?, "F", x)
}

/// x is on A to E, and in flight to F when its writer is killed. F joins the next writer later. That one waits until x
/// has landed, and checks it; then the power is cut.
pub fn a_late_write_is_flushed_before_it_counts() -> Passed {
    let (testbed, x, w) = x_landed_late_on_f()?;
    repair_and_check(&testbed, &w, "F", x)?;
    testbed.power_cut();
    repair_and_check(&testbed, &testbed.open("ABCDEF")?, "F", x)
}

/// x has landed late on F, in the cache of its disk only, and F has rejoined.
fn x_landed_late_on_f() -> Passed<(Testbed, Appended, ScriptedWriter)> {
    // The data that F still lacks lies in the next segment, so its repair does not flush the segment with x.
    let (testbed, x) = x_in_flight_to_f(Lsn(PG - (16 << 10)), 0)?;
    let w = testbed.open("ABCDE")?;
    w.tick(200)?;
    ensure(w.is_live("F") && !testbed.has("F", FileName::Tail(2)), "script: F did not rejoin, or has a tail file")?;
    (0..20).try_for_each(|_| w.run_background(100))?;
    ensure(testbed.verifies("F", x.begin, 1), "script: the late write of x has not landed")?;
    Ok((testbed, x, w))
}

/// x is on A to E, and in flight to F. Its writer goes on in the next segment, and is killed there. The next one
/// repairs F; then the power is cut.
pub fn repair_waits_for_late_writes_in_every_segment() -> Passed {
    let (testbed, x) = x_in_flight_to_f(Lsn(PG - (1 << 20)), 4)?;
    let w = testbed.open("ABCDEF")?;
    ensure(
        x.begin < Lsn(PG) && w.shared.replicator().copies().history().entries()[0].end > Lsn(PG),
        "script: the log lies in one segment",
    )?;
    repair_and_check(&testbed, &w, "F", x)?;
    testbed.power_cut();
    repair_and_check(&testbed, &testbed.open("ABCDEF")?, "F", x)
}

/// x is on A to E, and in flight to F when its writer is killed. The next one does not reach F, and closes clean before
/// it has waited for late writes. The one after it repairs F; then the power is cut.
pub fn repair_waits_for_late_writes_after_a_clean_end() -> Passed {
    let (testbed, x) = x_in_flight_to_f(Lsn(4096), 4)?;
    let w = testbed.open("ABCDE")?;
    w.close("ABCDE")?;
    let w = testbed.open("ABCDEF")?;
    repair_and_check(&testbed, &w, "F", x)?;
    testbed.power_cut();
    repair_and_check(&testbed, &testbed.open("ABCDEF")?, "F", x)
}

/// The write of x to F fails, F rejoins, and the volume is closed. Then the failed write lands in F's cache after all,
/// and is read there for a reader that met a bad copy. Nobody has flushed it when the power is cut.
pub fn a_copy_read_for_a_reader_closes_no_gap() -> Passed {
    let (testbed, x, w) = x_failed_on_f()?;
    testbed.land_unflushed("F", x.begin, &testbed.log("A", x.begin, x.end.ceil(4096) - x.begin));
    (0..20).try_for_each(|_| w.run_background(100))?;
    ensure(testbed.verifies("F", x.begin, 1) && w.has_gaps("F"), "script: x has not landed, or F has no gap")?;
    w.shared.replicator().repair().report_bad_copy(x.begin);
    (0..20).try_for_each(|_| w.run_background(100))?;
    repair_and_check(&testbed, &w, "F", x)?;
    testbed.power_cut();
    repair_and_check(&testbed, &testbed.open("ABCDEF")?, "F", x)
}

/// The write of x to F fails, F rejoins, and the volume is closed. The failed write lands in F's cache after the next
/// writer has read F for repair. Repair finds x in place, and must flush it before it counts.
pub fn a_group_that_repair_finds_in_place_is_flushed() -> Passed {
    let (testbed, x, w) = x_failed_on_f()?;
    w.pause_workers("F");
    w.allow_repair(true);
    (0..10).try_for_each(|_| w.run_background(100))?;
    let lands = testbed.clone();
    w.hook(move |c: Call| {
        if c.op == Op::Drain && c.slot == slot("F") {
            lands.land_unflushed("F", x.begin, &lands.log("A", x.begin, x.end.ceil(4096) - x.begin));
        }
        CallFate::Proceed
    });
    w.pause_workers("");
    repair_and_check(&testbed, &w, "F", x)?;
    testbed.power_cut();
    repair_and_check(&testbed, &testbed.open("ABCDEF")?, "F", x)
}

/// x is on A to E. The write to F failed, F has rejoined, the volume was closed, and the next writer is open.
fn x_failed_on_f() -> Passed<(Testbed, Appended, ScriptedWriter)> {
    let testbed = Testbed::new();
    let old = testbed.create()?;
    let x = append_x(&old)?;
    old.fail_writes("F")?;
    old.land_on("ABCDE")?;
    old.tick(200)?;
    ensure(old.is_live("F") && !testbed.verifies("F", x.begin, 1), "script: F did not rejoin, or has x")?;
    old.close("ABCDEF")?;
    let w = testbed.open("ABCDEF")?;
    Ok((testbed, x, w))
}

/// x is on A to E, acknowledged, and in flight to F. The log begins at `begin`. The writer appends `more` times half a
/// MiB behind x, and is killed.
fn x_in_flight_to_f(begin: Lsn, more: usize) -> Passed<(Testbed, Appended)> {
    let testbed = Testbed::new();
    let old = testbed.create_at(begin)?;
    let x = append_x(&old)?;
    old.land_on("ABCDE")?;
    ensure(old.acknowledged(x), "script: x is not acknowledged")?;
    for _ in 0..more {
        old.append(&[(2, 2); 200])?;
        old.land_on("ABCDE")?;
    }
    old.kill();
    Ok((testbed, x))
}

/// x is on all slots, and the writer is killed, so the next one checks everything. x is damaged on E. While E is
/// repaired, F gets a blank disk and rejoins. Reads of F's old disk must not count.
pub fn a_replaced_slot_does_not_count_by_its_old_data() -> Passed {
    let testbed = Testbed::new();
    let old = testbed.create()?;
    let x = append_x(&old)?;
    old.land_on("ABCDEF")?;
    old.kill();
    let w = testbed.open("ABCDEF")?;
    w.allow_repair(false);
    (0..20).try_for_each(|_| w.run_background(100))?;
    testbed.corrupt_log("E", x.begin + 1000);
    let (inner, writer) = (testbed.clone(), w.clone());
    before_repair_of(&w, "E", move || inner.note_failure(replace_f(&inner, &writer)));
    w.allow_repair(true);
    (0..20).try_for_each(|_| w.tick(10))?;
    testbed.take_failure()?;
    ensure(testbed.verifies("E", x.begin, 1), "script: E was not repaired")?;
    repair_and_check(&testbed, &w, "EF", x)
}

/// x is on F only when F's disk is replaced. While the blank disk is read back, x arrives on A to E and VDL passes it.
pub fn acknowledged_writes_that_a_slot_lost_are_a_gap() -> Passed {
    let testbed = Testbed::new();
    let w = testbed.create()?;
    let x = append_x(&w)?;
    w.land_on("F")?;
    ensure(!w.acknowledged(x), "script: x is acknowledged with one copy")?;
    testbed.blank("F");
    w.make_unavailable("F")?;
    let (inner, writer) = (testbed.clone(), w.clone());
    let mut act = Some(move || {
        inner.note_failure(writer.append(&[(2, 2)]).map(drop));
        inner.note_failure(writer.land_on("ABCDE"));
    });
    w.hook(move |c| {
        if let Some(act) = act.take_if(|_| c.slot == slot("F") && c.op == Op::Write) {
            act();
        }
        CallFate::Proceed
    });
    w.tick(200)?;
    testbed.take_failure()?;
    ensure(w.acknowledged(x) && w.is_live("F"), "script: x is not acknowledged, or F did not rejoin")?;
    repair_and_check(&testbed, &w, "F", x)
}

/// x is damaged on E. While the scrub repairs E it has already read F, where x is damaged now, and another scrub is
/// requested.
pub fn a_new_scrub_starts_from_the_beginning() -> Passed {
    let (testbed, w, x) = x_on_all()?;
    testbed.corrupt_log("E", x.begin + 1000);
    let (inner, writer) = (testbed.clone(), w.clone());
    before_repair_of(&w, "E", move || {
        inner.corrupt_log("F", x.begin + 1000);
        writer.scrub();
    });
    w.scrub();
    w.tick(10)?;
    repair_and_check(&testbed, &w, "EF", x)
}

/// x is damaged on F. F does not answer while the scrub reads the frames before x, so it is not asked for x either.
pub fn a_scrub_returns_to_a_busy_slot() -> Passed {
    let testbed = Testbed::new();
    let w = testbed.create()?;
    for _ in 0..11 {
        w.append(&[(2, 2); 200])?;
        w.land_on("ABCDEF")?;
    }
    let x = append_x(&w)?;
    w.land_on("ABCDEF")?;
    ensure(x.begin > Lsn(IDLE_FRAMES * format::FRAME), "script: the scrub reads the whole log in one part")?;
    testbed.corrupt_log("F", x.begin + 1000);
    w.pause_workers("F");
    w.scrub();
    (0..3).try_for_each(|_| w.tick(11_000))?;
    ensure(w.is_live("F"), "script: F became unavailable")?;
    w.pause_workers("");
    repair_and_check(&testbed, &w, "F", x)
}

/// x is damaged on F, whose disk is full while the scrub reads x. Then F rejoins.
pub fn a_scrub_returns_to_an_unavailable_slot() -> Passed {
    let (testbed, w, x) = x_on_all()?;
    // The writes that F misses lie in another frame, because that frame is read when F rejoins.
    (0..2).try_for_each(|_| w.append(&[(2, 2); 200]).map(drop))?;
    w.land_on("ABCDEF")?;
    testbed.corrupt_log("F", x.begin + 1000);
    w.append(&[(9, 9)])?;
    w.land_on("ABCDE")?;
    w.fail_writes_as_full("F")?;
    w.scrub();
    (0..3).try_for_each(|_| w.tick(1))?;
    let passed = w.shared.replicator().health_facts().repair.scrubs == 1;
    ensure(!w.is_live("F") && passed, "script: F has rejoined, or the scrub has not passed x")?;
    repair_and_check(&testbed, &w, "F", x)
}

/// E and F lack x, and a reader has met that. No slot answers when they are read for x; later all do.
pub fn a_slot_that_does_not_answer_may_have_a_good_copy() -> Passed {
    let (testbed, w, x) = x_missed_by_e_and_f()?;
    w.pause_workers("ABCDEF");
    w.shared.replicator().repair().report_bad_copy(x.begin);
    w.allow_repair(true);
    w.tick(10)?;
    w.tick(11_000)?;
    w.pause_workers("");
    repair_and_check(&testbed, &w, "EF", x)
}

/// E and F lack x. E is repaired, and F does not answer.
pub fn a_slot_that_does_not_answer_does_not_count_as_repaired() -> Passed {
    let (testbed, w, x) = x_missed_by_e_and_f()?;
    let inner = w.clone();
    before_repair_of(&w, "E", move || inner.pause_workers("F"));
    w.allow_repair(true);
    w.tick(10)?;
    ensure(testbed.verifies("E", x.begin, 1), "script: E was not repaired")?;
    w.tick(11_000)?;
    ensure(!testbed.verifies("F", x.begin, 1), "script: F was repaired")?;
    ensure(w.has_gaps("F"), "R1: F counts as complete, and x does not verify there")?;
    w.pause_workers("");
    repair_and_check(&testbed, &w, "EF", x)
}

/// x has landed late on F, and the flush before the check fails. The page cache still shows x, and a power cut takes
/// it.
pub fn repair_reads_past_the_page_cache_after_a_failed_flush() -> Passed {
    let (testbed, x, w) = x_landed_late_on_f()?;
    let (hook, failed) = fails_a_flush("F");
    w.hook(hook);
    repair_and_check(&testbed, &w, "F", x)?;
    ensure(failed.load(Ordering::Relaxed), "script: no flush has failed")?;
    testbed.power_cut();
    ensure(testbed.verifies("F", x.begin, 1), "R1: F counted as complete, and the power cut took x")
}

/// x has landed late on F and is not flushed. The next opener's flush fails on F; then the power is cut.
pub fn an_opener_reads_past_the_page_cache_after_a_failed_flush() -> Passed {
    let (testbed, x) = x_in_flight_to_f(Lsn(4096), 4)?;
    testbed.land_all_late_writes();
    let (hook, failed) = fails_a_flush("F");
    let Opening::Open(w) = testbed.open_with("ABCDEF", hook)? else {
        return Err("A1: an open is refused although only one slot failed".into());
    };
    ensure(failed.load(Ordering::Relaxed), "script: no flush has failed")?;
    repair_and_check(&testbed, &w, "F", x)?;
    testbed.power_cut();
    repair_and_check(&testbed, &testbed.open("ABCDEF")?, "F", x)
}

/// A hook that lets one flush of the slot's segment fail, and a flag that says whether it did.
fn fails_a_flush(name: &'static str) -> (impl FnMut(Call) -> CallFate + Send, Arc<AtomicBool>) {
    let failed = Arc::new(AtomicBool::new(false));
    let fails = failed.clone();
    let hook = move |c: Call| {
        let flushes = c.op == Op::Flush && matches!(c.name, Some(FileName::Segment(_))) && c.slot == slot(name);
        if flushes && !fails.swap(true, Ordering::Relaxed) { CallFate::FailFlush } else { CallFate::Proceed }
    };
    (hook, failed)
}

/// The log has nothing to compare yet. One of the two places of F's superblock is damaged.
pub fn a_scrub_ends_only_after_it_checked_superblocks() -> Passed {
    let testbed = Testbed::new();
    let w = testbed.create()?;
    w.land_on("ABCDEF")?;
    let good = || (0..2).all(|place| testbed.superblock_copy_verifies("F", 1, place));
    ensure(good(), "script: there is no superblock")?;
    testbed.corrupt("F", FileName::Epoch(1), 100);
    ensure(!good(), "script: the superblock verifies")?;
    w.pause_workers("F");
    w.scrub();
    w.tick(2000)?;
    w.tick(2000)?;
    ensure(
        w.shared.replicator().repair().outcome() != Some(true),
        "R1: the scrub ended with one copy of F's superblock left",
    )?;
    w.pause_workers("");
    ensure(w.repair()? && good(), "R1: only one copy of F's superblock is left")
}

/// F is replaced and not yet repaired. Without a join point its silence would deny x.
pub fn a_slot_keeps_its_join_point_while_it_has_a_gap() -> Passed {
    let (testbed, w, x) = x_on_all()?;
    replace_f(&testbed, &w)?;
    for _ in 0..20 {
        w.tick(100)?;
    }
    ensure(!testbed.verifies("F", x.begin, 1), "script: F was repaired")?;
    ensure(testbed.join("F") != Some(Join::Full), "R1: F has no join point although it lacks x")?;
    repair_and_check(&testbed, &w, "F", x)?;
    ensure(testbed.join("F") == Some(Join::Full), "L1: F is repaired and keeps its join point")
}

/// x is damaged on A to E, and F is replaced. The group is reported, and left alone until another slot is back.
pub fn repair_gives_up_on_a_group_without_a_good_copy() -> Passed {
    let (testbed, w, x) = x_on_all()?;
    ["A", "B", "C", "D", "E"].iter().for_each(|name| testbed.corrupt_log(name, x.begin + 1000));
    replace_f(&testbed, &w)?;
    ensure(!w.repair()?, "R1: the writer reports no damage although x has no good copy")?;
    let left = w.shared.replicator().health_facts().repair.unmendable;
    ensure(left == 1, "R1: the group without a good copy is not reported")
}

/// x is on all slots, and the volume is closed. F's disk is replaced when the clean mark is to be written there; F is
/// formatted, and the close succeeds. The next writer must know that F lacks the log.
pub fn a_slot_replaced_during_a_close_has_a_gap() -> Passed {
    let (testbed, w, x) = x_on_all()?;
    let mut closing = Closing::begin(&w.shared, Duration::from_secs(1));
    for _ in 0..20 {
        w.land_on("ABCDEF")?;
        w.run_jobs()?;
        ensure(closing.step(&w.shared).is_none(), "script: the close ended early")?;
        if is_ready_for_the_clean_mark(&w) {
            break;
        }
    }
    w.pause_workers("F");
    for _ in 0..10 {
        ensure(closing.step(&w.shared).is_none(), "script: the close does not wait for the clean mark")?;
    }
    w.run_jobs()?;
    testbed.blank("F");
    w.pause_workers("");
    w.run_jobs()?;
    w.tick(200)?;
    ensure(w.is_live("F") && testbed.has("F", FileName::Epoch(1)), "script: F did not rejoin")?;
    let ended = (0..10).find_map(|_| closing.step(&w.shared));
    ensure(matches!(ended, Some(Ok(()))), "script: the close is not clean")?;
    let last = w.shared.replicator().quorum().vdl_group();
    w.kill();
    testbed.drop_writes(&w, "ABCDEF");
    let next = testbed.open("ABCDEF")?;
    next.run_background(12_000)?;
    repair_and_check(&testbed, &next, "F", x)?;
    ensure(testbed.verifies("F", last, 1), "R1: F counts as complete, and the last group does not verify there")
}

/// A block of x cannot be read on F. Zeros may be its right contents, so they must not stand for it.
pub fn an_unreadable_block_does_not_count_as_zeros() -> Passed {
    let (testbed, w, x) = x_on_all()?;
    let (name, offset) = FileName::segment_of(x.begin, PG);
    testbed.make_unreadable("F", x.begin);
    let dir = testbed.dir(w.process, slot("F"));
    let read = crate::engine::slot::read_around::read_around(&dir, name, 0, format::FRAME as usize)
        .map_err(|e| format!("script: {e}"))?;
    let block = &read[offset as usize..][..format::BLOCK_MIN as usize];
    ensure(block.iter().any(|b| *b != 0), "R1: an unreadable block counts as zeros")?;
    w.scrub();
    repair_and_check(&testbed, &w, "F", x)
}

/// x is on A to D. An opener writes it into tail files on E and F, and dies. A power cut leaves only the tail file and
/// the claims on F.
pub fn a_tail_file_proves_that_a_slot_belongs_to_the_volume() -> Passed {
    let testbed = Testbed::new();
    let w = testbed.create()?;
    let x = append_x(&w)?;
    w.land_on("ABCD")?;
    w.kill();
    testbed.drop_writes(&w, "EF");
    testbed.open_and_die("ABCDEF", |c| match (c.op, c.name) {
        (Op::Write, Some(FileName::Epoch(_))) => CallFate::DieBefore,
        _ => CallFate::Proceed,
    })?;
    let mut left = testbed.copy_files("F");
    left.retain(|name, _| matches!(name, FileName::Tail(_) | FileName::Claim(_)));
    ensure(left.contains_key(&FileName::Tail(2)), "script: the opener left no tail file")?;
    testbed.replace_files("F", left);
    let next = testbed.open("ABCDEF")?;
    next.run_background(12_000)?;
    repair_and_check(&testbed, &next, "ABCDE", x)?;
    ensure(next.is_live("F"), "L2: F did not rejoin")?;
    repair_and_check(&testbed, &next, "F", x)
}

/// The superblock of an earlier epoch cannot be removed from F at first. Otherwise each epoch would leave more of them.
pub fn old_superblocks_are_removed_by_a_later_attempt() -> Passed {
    let (testbed, w, _) = x_on_all()?;
    w.kill();
    let next = testbed.open("ABCDEF")?;
    let mut fails = true;
    next.hook(move |c| match c.op {
        Op::Remove if c.slot == slot("F") && std::mem::take(&mut fails) => CallFate::FailFlush,
        _ => CallFate::Proceed,
    });
    next.shared.replicator().superblocks().remove_old_epochs(2);
    next.run_jobs()?;
    ensure(testbed.has("F", FileName::Epoch(1)), "script: the superblock was removed at the first attempt")?;
    next.tick(1000)?;
    next.repair()?;
    next.checkpoint("ABCDEF")?;
    next.tick(1000)?;
    ensure(!testbed.has("F", FileName::Epoch(1)), "L2: F keeps an old superblock")
}
