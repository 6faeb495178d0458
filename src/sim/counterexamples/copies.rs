//! How many copies an acknowledgement needs, and how an unavailable slot rejoins.

use crate::sim::scenario::{Passed, Testbed, ensure, slots};

/// x is on A, B and C, and the writer is killed. A reader that reaches D, E and F must not miss an acknowledged x.
pub fn a_commit_needs_four_copies() -> Passed {
    let testbed = Testbed::new();
    let w = testbed.create()?;
    w.append(&[(1, 1)])?;
    w.land_on("ABC")?;
    w.kill();
    testbed.read_only("DEF").map(drop)
}

/// x is on A, B and C; the write to D fails. D rejoins at the end of the log, above x, so that VCL could pass x with
/// only three copies. The writer is killed, and a reader reaches D, E and F.
pub fn a_slot_rejoins_at_vdl() -> Passed {
    let testbed = Testbed::new();
    let w = testbed.create()?;
    w.append(&[(1, 1)])?;
    w.fail_writes("D")?;
    w.land_on("ABC")?;
    w.tick(200)?;
    ensure(w.is_live("D"), "script: D did not rejoin")?;
    w.kill();
    testbed.read_only("DEF").map(drop)
}

/// A's write of x hangs. A becomes unavailable, rejoins, and gets x again. The writer is killed, an opener counts A's
/// copy, and a power cut ruins the sectors of the hung write.
pub fn no_slot_rejoins_while_a_write_to_it_is_outstanding() -> Passed {
    let testbed = Testbed::new();
    let w = testbed.create()?;
    w.append(&[(1, 1)])?;
    w.hang("A");
    w.make_unavailable("A")?;
    w.tick(200)?;
    w.land_on("A")?;
    w.kill();
    testbed.drop_writes(&w, "BCDEF");
    testbed.open("ABCD")?;
    testbed.power_cut();
    testbed.read_only("AEF").map(drop)
}

/// x is durable on A. A becomes unavailable and rejoins at VDL, below x. If x were written again there, a power cut
/// could ruin a copy that an opener has counted.
pub fn a_rejoin_writes_over_no_group_that_verifies() -> Passed {
    let testbed = Testbed::new();
    let w = testbed.create()?;
    w.append(&[(1, 1)])?;
    w.land_on("A")?;
    w.make_unavailable("A")?;
    w.tick(200)?;
    ensure(w.is_live("A"), "script: A did not rejoin")?;
    w.kill();
    testbed.drop_writes(&w, "BCDEF");
    testbed.open("ABCD")?;
    testbed.power_cut();
    testbed.read_only("AEF").map(drop)
}

/// A checkpoint ends while F still waits for x, because it is slow or its copy is deferred.
pub fn a_slot_that_was_behind_lists_no_gap_once_it_is_written() -> Passed {
    let testbed = Testbed::new();
    let w = testbed.create()?;
    w.append(&[(1, 1)])?;
    w.checkpoint("ABCDE")?;
    ensure(w.is_live("F") && testbed.lists_gaps("F"), "script: F is not behind")?;
    w.land_on("ABCDEF")?;
    w.tick(1100)?;
    ensure(!testbed.lists_gaps("F"), "other processes take F for incomplete")
}

/// F still waits for x, and then A's copy of x is damaged.
pub fn a_read_tells_damage_from_a_slot_that_is_behind() -> Passed {
    let testbed = Testbed::new();
    let w = testbed.create()?;
    let x = w.append(&[(1, 1)])?;
    w.land_on("ABCDE")?;
    let reader = &w.shared.reads.pages.reader;
    let reports_damage = |asked_last: &str| {
        reader.source.set_read_last(slots(asked_last));
        w.drop_cache();
        w.check_newest().map(|()| !reader.source.take_bad_copies().is_empty())
    };
    ensure(!reports_damage("ABCDE")?, "F counts as damaged")?;
    testbed.corrupt_log("A", x.begin + 1000);
    ensure(reports_damage("BCDEF")?, "the damage of A is not reported")
}
