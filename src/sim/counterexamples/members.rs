//! Members: which states they may show, what they hold, and what an heir may take from them.

use crate::base::lsn::{Lsn, PageId};
use crate::engine::cleaner::holds::Hold;
use crate::engine::follower::Follower;
use crate::error::{FollowError, OpenError};
use crate::sim::counterexamples::reclaiming::{dead_frames, has_first_frame, old_page_in_a_dead_frame, reclaim};
use crate::sim::counterexamples::votes::{decides_only_on, x_on_a};
use crate::sim::scenario::{CallFate, Passed, STALL_MAX, ScriptedWriter, Testbed, ensure, slot};
use std::time::Duration;

const ALL: &str = "ABCDEF";

fn followed(by_board: bool) -> Passed<(Testbed, ScriptedWriter, Follower)> {
    let testbed = Testbed::new();
    let w = testbed.create()?;
    let member = testbed.join_as_member(ALL, by_board.then_some(&w))?;
    Ok((testbed, w, member))
}

/// A successor has decided without x. Then x lands on all slots, and the old writer makes its fence check.
pub fn the_board_moves_only_after_a_clear_fence_check() -> Passed {
    let (testbed, w, member) = followed(true)?;
    w.append(&[(1, 1)])?;
    testbed.open_with(ALL, |_| CallFate::Proceed)?;
    w.land_on(ALL)?;
    testbed.follow(&member, None)
}

/// The member reads x from A, and the next opener does not reach A. The second time the member gets a board while x is
/// in flight.
pub fn a_group_in_the_files_counts_only_with_a_proof() -> Passed {
    for gets_board in [false, true] {
        let (testbed, w, member) = followed(false)?;
        w.append(&[(1, 1)])?;
        w.land_on("A")?;
        testbed.follow(&member, gets_board.then_some(&w))?;
        w.kill();
        testbed.drop_writes(&w, "BCDEF");
        (0..6).try_for_each(|_| testbed.follow(&member, None))?;
        testbed.follow(&member, Some(&testbed.open("CDEF")?))?;
    }
    Ok(())
}

/// x lies in two groups, and the member can read only the first.
pub fn a_member_shows_whole_mtrs() -> Passed {
    let (testbed, w, member) = followed(true)?;
    w.allocate_ahead(4 << 20)?;
    let x = w.append(&[(1, 1); 300])?;
    w.land_on(ALL)?;
    ["A", "B", "C", "D", "E", "F"].iter().for_each(|name| testbed.corrupt_log(name, Lsn(x.end.0 - 100)));
    ensure(testbed.follow(&member, None).is_err(), "script: the second group can be read")?;
    ensure(member.view(Duration::ZERO).read(PageId(1)).is_err(), "S3: a member shows a part of an MTR")
}

/// A decision without x is on B alone when the member joins. The next opener passes over it.
pub fn a_member_follows_only_decisions_that_stand() -> Passed {
    let (testbed, _) = x_on_a()?;
    testbed.open_and_die("BCDE", decides_only_on("B", 2))?;
    let member = testbed.join_as_member("BEF", None)?;
    testbed.follow(&member, Some(&testbed.open("ACDF")?))
}

/// x lies between a checkpoint's redo point and its manifest. Later the volume goes back to before y.
pub fn a_member_takes_up_checkpoints_and_rewinds() -> Passed {
    let (testbed, w, member) = followed(true)?;
    w.shared.checkpointer.begin();
    w.append(&[(1, 1)])?;
    for _ in 0..20 {
        w.shared.checkpointer.drive();
        w.land_on(ALL)?;
        w.run_jobs()?;
        testbed.follow(&member, None)?;
    }
    w.snapshot("x")?;
    w.append(&[(1, 2)])?;
    w.land_on(ALL)?;
    w.rewind(&"x".into())?;
    testbed.follow(&member, None)
}

/// The member keeps a view while its first frame is cleaned. Then it falls silent.
pub fn nothing_that_a_member_holds_is_punched() -> Passed {
    let (testbed, w) = old_page_in_a_dead_frame()?;
    let member = testbed.join_as_member(ALL, Some(&w))?;
    let view = member.view(Duration::ZERO);
    let report = || {
        testbed.note_failure(testbed.follow(&member, None));
        w.shared.members.set_hold(1, Hold { redo: member.hold().0, reported_at: w.shared.clock.now() });
        false
    };
    report();
    dead_frames(&w, 1)?;
    reclaim(&w, ALL, report)?;
    member.reads.pages.forget(Lsn::NONE);
    ensure(view.read(PageId(1)).is_ok(), "G2: a frame was punched under a member's view")?;
    testbed.take_failure()?;
    reclaim(&w, ALL, || !has_first_frame(&testbed, "A"))?;
    ensure(!has_first_frame(&testbed, "A"), "G1: a silent member holds space for ever")
}

/// x is on A to D, and no record says that it was acknowledged. Two copies are bad, and the heir does not wait for the
/// other two.
pub fn an_heir_is_the_witness_of_the_last_commit() -> Passed {
    let (testbed, w, member) = followed(true)?;
    let x = w.append(&[(1, 1)])?;
    w.land_on("ABCD")?;
    w.kill();
    testbed.drop_writes(&w, "EF");
    ["C", "D"].iter().for_each(|name| testbed.corrupt_log(name, x.begin + 100));
    let hasty = testbed.promote(&member, "CDEF")?;
    ensure(matches!(hasty, Err(OpenError::Lost { .. })), "S1: an heir opens without a copy of the last commit")?;
    testbed.promote(&member, ALL)?.map(drop).map_err(|e| format!("A1: {e}"))
}

/// The old writer lives. It commits x after the heir has read the log, and before the heir decides.
pub fn an_heir_claims_before_it_reads() -> Passed {
    let (testbed, w, member) = followed(true)?;
    let commit = || {
        let x = w.append(&[(1, 1)])?;
        w.land_on(ALL)?;
        ensure(!w.acknowledged(x), "S1: a commit is acknowledged that the heir has not read")
    };
    let promoted = testbed.promote_with(&member, ALL, || testbed.note_failure(commit()));
    testbed.take_failure()?;
    promoted?.map(drop).map_err(|e| format!("A1: {e}"))
}

/// All copies of x are lost, and a writer without a witness goes on before it.
pub fn a_member_never_goes_back() -> Passed {
    let (testbed, w, member) = followed(true)?;
    let before = testbed.back_up();
    w.append(&[(1, 1)])?;
    w.land_on(ALL)?;
    testbed.follow(&member, None)?;
    w.kill();
    testbed.put_back(ALL, &before);
    let attached = crate::sim::members::attach(&member, &testbed.open(ALL)?.shared);
    ensure(
        matches!(attached, Err(FollowError::Diverged { .. })),
        "S2: a member follows a log without what it has shown",
    )
}

/// The board's copy of x is damaged.
pub fn a_member_verifies_the_board() -> Passed {
    let (testbed, w, member) = followed(true)?;
    let x = w.append(&[(1, 1)])?;
    w.land_on(ALL)?;
    let mut damaged = testbed.log("A", x.begin, x.end.ceil(4096) - x.begin);
    damaged[200] ^= 1;
    member.reads.pages.board.load().iter().for_each(|board| board.append(x.begin, &damaged));
    testbed.follow(&member, None)?;
    ensure(member.seen() == x.end, "S1: a member passes over x")
}

#[test]
fn a_full_volume_ends_the_holds_of_members() -> Passed {
    let (testbed, w) = old_page_in_a_dead_frame()?;
    let _member = testbed.join_as_member(ALL, Some(&w))?;
    w.shared.members.set_hold(1, Hold { redo: Lsn::NONE, reported_at: crate::base::time::NEVER });
    reclaim(&w, ALL, || false)?;
    ensure(has_first_frame(&testbed, "A"), "G2: a frame that is held was punched")?;
    w.shared.cleaner.request_free_space();
    reclaim(&w, ALL, || !has_first_frame(&testbed, "A"))?;
    ensure(!has_first_frame(&testbed, "A"), "G1: a member holds space on a full volume")
}

#[test]
fn a_drill_ends_early_only_if_a_commit_waits_for_half_of_stall_max() -> Passed {
    let testbed = Testbed::new();
    let w = testbed.create()?;
    w.shared.replicator().set_stall_max(Duration::from_secs(32));
    let now = w.shared.clock.now();
    w.shared.replicator().drill(&[slot("C"), slot("D")], now, STALL_MAX).map_err(|e| e.to_string())?;
    let x = w.append(&[(1, 1)])?;
    w.land_on("ABE")?;
    let pass = |seconds| (0..seconds).try_for_each(|_| w.tick(1000));
    pass(10)?;
    ensure(!w.is_live("C") && !w.is_live("D"), "a commit in flight ends a drill")?;
    pass(10)?;
    w.land_on("CD")?;
    ensure(w.acknowledged(x), "a drill keeps slots that a commit needs")
}
