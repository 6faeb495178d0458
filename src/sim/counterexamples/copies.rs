//! How many copies an acknowledgement needs, and how an unavailable slot rejoins.

use crate::sim::scenario::{Passed, Testbed, ensure};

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
