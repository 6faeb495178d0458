//! The copies of the log's end that an opener makes in tail files, and merging them into the segments.

use crate::base::lsn::{Lsn, format};
use crate::engine::format::file_name::FileName;
use crate::engine::quorum::vote::Join;
use crate::sim::scenario::{Call, CallFate, Op, Opening, Passed, ScriptedWriter, Testbed, ensure, slot};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

/// x is on A and in flight to B, and the writer is killed.
fn x_on_a_and_in_flight_to_b() -> Passed<(Testbed, ScriptedWriter)> {
    let testbed = Testbed::new();
    let w = testbed.create()?;
    w.append(&[(1, 1)])?;
    w.land_on("A")?;
    w.kill();
    testbed.drop_writes(&w, "CDEF");
    Ok((testbed, w))
}

/// An opener reaches A to D and copies x to B, C and D. A power cut ruins the old write that is still in flight to B.
/// If x had been copied into B's segment, B's copy would be gone.
pub fn an_opener_copies_into_tail_files_only() -> Passed {
    let (testbed, _) = x_on_a_and_in_flight_to_b()?;
    testbed.open("ABCD")?;
    testbed.power_cut();
    testbed.read_only("BEF").map(drop)
}

/// The first group holds x and the beginning of y, the second the end of y. The first is on A and E, the second on A.
/// An opener that reaches B to E ends the log behind x, and dies after it copied the first group to B. The next opener
/// reaches A, B, C and E and finds y whole. Both count the same copy on B, so it must also have the part behind x.
pub fn groups_are_copied_whole_as_they_were_sealed() -> Passed {
    let testbed = Testbed::new();
    let w = testbed.create()?;
    w.allocate_ahead(4 << 20)?;
    w.append_open(&[(1, 1)])?;
    let mut y = vec![(3, 3)];
    y.extend([(2, 2); 300]);
    w.append(&y)?;
    w.land_on("A")?;
    w.land_without_completion("E");
    w.kill();
    testbed.drop_writes(&w, "BCDEF");
    let copied = |c: Call| match c.is(Op::Write, FileName::Tail(2)) && c.slot == slot("C") {
        true => CallFate::DieBefore,
        false => CallFate::Proceed,
    };
    testbed.open_and_die("BCDE", copied)?;
    ensure(testbed.has("B", FileName::Tail(2)), "script: B has no tail file")?;
    testbed.open("ABCE")?.kill();
    testbed.read_only("BDF").map(drop)
}

/// An opener copies x into tail files and merges the one on B, while the old writer's write of x is still in flight to
/// B's segment. A power cut ruins what was not waited for.
pub fn a_merge_waits_for_writes_in_flight() -> Passed {
    let (testbed, _) = x_on_a_and_in_flight_to_b()?;
    let w = testbed.open("ABCD")?;
    ensure(testbed.has("B", FileName::Tail(2)), "script: B has no tail file")?;
    w.run_background(1)?;
    w.run_background(400)?;
    ensure(!testbed.has("B", FileName::Tail(2)), "script: B's tail file was not merged")?;
    testbed.power_cut();
    testbed.read_only("BEF").map(drop)
}

/// The same, but right after the kill: the old writer's write of x has not yet reached B's segment, so that waiting for
/// I/O in flight to the file does not end it.
pub fn a_merge_waits_for_writes_that_no_file_knows_yet() -> Passed {
    let (testbed, _) = x_on_a_and_in_flight_to_b()?;
    let w = testbed.open("ABCD")?;
    w.run_background(100)?;
    testbed.power_cut();
    testbed.read_only("BEF").map(drop)
}

/// The old writer lives, and has not yet sent x to B. Waiting for writes in flight does not help against it: it may
/// send x after the successor has merged B's tail file, and a power cut ruins that write.
pub fn a_merge_waits_until_earlier_writers_are_gone() -> Passed {
    let testbed = Testbed::new();
    let old_writer = testbed.create()?;
    old_writer.append(&[(1, 1)])?;
    old_writer.land_on("A")?;
    old_writer.append(&[(2, 2)])?;
    old_writer.land_on("A")?;
    old_writer.land_without_completion("B");
    let w = testbed.open("ABCD")?;
    w.run_background(1)?;
    w.run_background(400)?;
    old_writer.take_completions()?;
    ensure(old_writer.in_flight("B").is_some(), "script: the old writer sends nothing to B")?;
    testbed.power_cut();
    testbed.read_only("BEF").map(drop)
}

/// x is copied to B's tail file, and then the old writer's own write of x lands in B's segment.
pub fn a_merge_writes_over_no_group_that_verifies() -> Passed {
    let (testbed, old) = x_on_a_and_in_flight_to_b()?;
    let w = testbed.open("ABCD")?;
    testbed.land_late_writes(&old, "B");
    let again = Arc::new(AtomicBool::new(false));
    let seen = again.clone();
    w.hook(move |c| {
        let writes = c.op == Op::Write && matches!(c.name, Some(FileName::Segment(_))) && c.slot == slot("B");
        seen.fetch_or(writes, Ordering::Relaxed);
        CallFate::Proceed
    });
    w.run_background(400)?;
    ensure(!testbed.has("B", FileName::Tail(2)), "script: B's tail file was not merged")?;
    ensure(!again.load(Ordering::Relaxed), "W1: the merge writes over a group that verifies")?;
    testbed.power_cut();
    testbed.read_only("BEF").map(drop)
}

/// B's tail file cannot be removed after its merge, and F's disk is replaced. B becomes unavailable, and F is repaired
/// all the same.
pub fn a_slot_that_cannot_merge_does_not_delay_the_others() -> Passed {
    let testbed = Testbed::new();
    let old = testbed.create()?;
    let x = old.append(&[(1, 1)])?;
    old.land_on("A")?;
    old.kill();
    testbed.drop_writes(&old, "BCDEF");
    let w = testbed.open("ABCDEF")?;
    w.hook(|c| {
        let merged = c.op == Op::Remove && c.name == Some(FileName::Tail(2));
        if merged && c.slot == slot("B") { CallFate::FailFlush } else { CallFate::Proceed }
    });
    w.land_on("ABCDEF")?;
    testbed.blank("F");
    w.make_unavailable("F")?;
    w.allow_repair(true);
    for _ in 0..40 {
        w.tick(100)?;
        w.run_background(100)?;
        w.land_on("ACDEF")?;
    }
    ensure(testbed.has("B", FileName::Tail(2)), "script: B has merged")?;
    ensure(!w.is_live("B"), "L1: B cannot merge and is still live")?;
    ensure(testbed.verifies("F", x.begin, 1), "L1: F is not repaired, because B cannot merge")?;
    ensure(testbed.join("F") == Some(Join::Full), "L1: F keeps its join point, because B cannot merge")
}

/// F's worker has still to merge when another opener copies the log's end to F, and dies before it decides. A writer
/// merges tail files of its own epoch and earlier ones only.
pub fn a_successors_tail_file_is_not_merged() -> Passed {
    let testbed = Testbed::new();
    let old = testbed.create()?;
    old.append(&[(1, 1)])?;
    old.land_on("ABCDEF")?;
    old.kill();
    let w = testbed.open("ABCDEF")?;
    w.append(&[(2, 2)])?;
    w.append(&[(9, 9)])?;
    w.land_on("ABCDE")?;
    w.pause_workers("F");
    (0..5).try_for_each(|_| w.run_background(100))?;
    testbed.open_and_die("ABCDEF", |c| {
        if c.op == Op::Write && c.name == Some(FileName::Epoch(3)) { CallFate::DieBefore } else { CallFate::Proceed }
    })?;
    ensure(testbed.has("F", FileName::Tail(3)), "script: the opener copied nothing to F")?;
    w.pause_workers("");
    w.run_jobs()?;
    ensure(testbed.has("F", FileName::Tail(3)), "W1: a writer merges its successor's tail file")
}

/// x is on A, and y, which follows it, on F, where x is damaged. An opener that reaches A to D copies x to B and C, and
/// gives up because D fails. The next one also finds y, and copies it to B and C. If it took the same number its tail
/// files would replace those with x.
pub fn a_claim_stays_where_its_tail_file_does() -> Passed {
    let testbed = Testbed::new();
    let w = testbed.create()?;
    let x = w.append(&[(1, 1)])?;
    w.land_on("AF")?;
    w.append(&[(2, 2)])?;
    w.land_on("F")?;
    w.kill();
    testbed.drop_writes(&w, "ABCDE");
    testbed.corrupt_log("F", x.begin + 1000);
    let inner = testbed.clone();
    let refused = testbed.open_with("ABCD", move |call| {
        if call.slot == slot("D") && call.name == Some(FileName::Tail(2)) {
            inner.fail_all_calls("D");
        }
        CallFate::Proceed
    })?;
    ensure(matches!(refused, Opening::Refused(_)), "script: the volume was opened without D")?;
    testbed.fail_all_calls("");
    testbed.open("ABCF")?.kill();
    testbed.read_only("BCE").map(drop)
}

/// A writer has zeroed space ahead of its log and is killed, and the next one soon after its open. The one after that
/// gives the space of both back.
pub fn short_lives_leave_no_unused_space() -> Passed {
    let testbed = Testbed::new();
    testbed.create()?.kill();
    let ahead = Lsn(2 * format::FRAME);
    testbed.land_unflushed("A", ahead, &[1; 4096]);
    testbed.open("ABCDEF")?.kill();
    let w = testbed.open("ABCDEF")?;
    w.run_background(400)?;
    let left = testbed.log("A", ahead, 4096).iter().any(|byte| *byte != 0);
    ensure(!left, "G4: the space ahead of an older log stays")
}
