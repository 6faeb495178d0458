//! Settled outcomes: a read-only open may call an outcome settled only if no later opener can change it.

use crate::engine::format::file_name::FileName;
use crate::sim::counterexamples::votes::{decides_only_on, x_on_a};
use crate::sim::scenario::{Call, CallFate, Op, Passed, Testbed, ensure, slot};

/// x is on A. An opener that reaches B to E decides that x is absent, writes this to B only, and dies. A reader reaches
/// B, E and F. The next opener reaches A, C, D and F, and finds x.
pub fn a_decision_on_too_few_slots_is_not_settled() -> Passed {
    let (testbed, _) = x_on_a()?;
    testbed.open_and_die("BCDE", decides_only_on("B", 2))?;
    testbed.read_only("BEF")?;
    testbed.open("ACDF").map(drop)
}

/// An opener has claimed, and has read C to F without x. Then x arrives on A to D, and a reader finds these four
/// copies. The opener decides without x.
pub fn nothing_is_settled_under_a_higher_claim() -> Passed {
    let testbed = Testbed::new();
    let w = testbed.create()?;
    w.append(&[(1, 1)])?;
    let (inner, mut paused) = (testbed.clone(), false);
    testbed.open_with("CDEF", move |call| {
        if call.is(Op::Write, FileName::Epoch(2)) && !std::mem::replace(&mut paused, true) {
            w.land_without_completion("ABCD");
            inner.note_failure(inner.read_only("ABCD").map(drop));
        }
        CallFate::Proceed
    })?;
    Ok(())
}

/// x and y are on A and B. On C and D only y arrived. A reader finds four copies of y; the next opener reaches C to F,
/// finds no x, and ends the log before it.
pub fn nothing_is_settled_behind_a_gap() -> Passed {
    let testbed = Testbed::new();
    let w = testbed.create()?;
    let x = w.append_open(&[(1, 1)])?;
    w.shared.log_buffer.close_group();
    let y = w.append(&[(2, 2)])?;
    w.land_on("AB")?;
    w.kill();
    for name in ["C", "D"] {
        testbed.land_torn(&w, name, y.begin - x.begin..u64::MAX);
        ensure(testbed.verifies(name, y.begin, 1), "script: y did not land alone")?;
    }
    testbed.drop_writes(&w, "EF");
    testbed.read_only("ABCD")?;
    testbed.open("CDEF").map(drop)
}

/// The writer is killed, and its writes of x land in the caches of A to D. A reader counts four copies; then a power
/// cut takes what was not flushed.
pub fn a_reader_flushes_copies_before_it_counts_them() -> Passed {
    let testbed = Testbed::new();
    let w = testbed.create()?;
    let x = w.append(&[(1, 1)])?;
    w.kill();
    testbed.land_late_writes(&w, "ABCD");
    testbed.drop_writes(&w, "EF");
    let settled = testbed.read_only("ABCD")?;
    ensure(settled == x.end, "script: four flushed copies are not settled")?;
    testbed.power_cut();
    testbed.open("ABCDEF").map(drop)
}

/// As for a reader: an opener counts four copies that nobody has flushed, so it copies nothing.
pub fn an_opener_flushes_copies_before_it_counts_them() -> Passed {
    let testbed = Testbed::new();
    let w = testbed.create()?;
    w.append(&[(1, 1)])?;
    w.kill();
    testbed.land_late_writes(&w, "ABCD");
    testbed.drop_writes(&w, "EF");
    testbed.open("ABCD")?;
    testbed.power_cut();
    testbed.open("ABCDEF").map(drop)
}

/// x is on A. An opener copies it to B and C, and dies while it writes D's tail file, which lands in D's cache. The
/// next opener counts four copies, and a power cut takes the one on D.
pub fn an_opener_flushes_tail_files_before_it_counts_them() -> Passed {
    let testbed = Testbed::new();
    let w = testbed.create()?;
    w.append(&[(1, 1)])?;
    w.land_on("A")?;
    w.kill();
    testbed.drop_writes(&w, "BCDEF");
    let on_d = |call: Call| call.is(Op::Write, FileName::Tail(2)) && call.slot == slot("D");
    testbed.open_and_die("ABCD", move |call| if on_d(call) { CallFate::DieDuring } else { CallFate::Proceed })?;
    testbed.land_all_late_writes();
    ensure(testbed.has("D", FileName::Tail(2)), "script: D did not get its copy")?;
    testbed.open("ABCD")?;
    testbed.power_cut();
    testbed.read_only("DEF").map(drop)
}

/// x is shorter than a block, and y follows it. The first block of y cannot be read, which must not keep x from being
/// read.
pub fn a_record_is_read_beside_a_bad_sector() -> Passed {
    let testbed = Testbed::new();
    let w = testbed.create()?;
    let x = w.append_zeros(1)?;
    let y = w.append(&[(2, 2)])?;
    ensure(y.begin == x.begin + 4096, "script: x takes more than a block")?;
    w.land_on("A")?;
    w.kill();
    testbed.make_unreadable("A", y.begin);
    testbed.read_only("ABC").map(drop)
}
