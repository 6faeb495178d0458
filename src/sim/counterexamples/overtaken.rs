//! Writers and openers that were overtaken by another one and do not know it.

use crate::base::lsn::{Lsn, format};
use crate::engine::disk::SlotDir;
use crate::engine::format::file_name::FileName;
use crate::error::OpenError;
use crate::sim::counterexamples::votes::{decides_only_on, x_on_a};
use crate::sim::scenario::{Call, CallFate, Op, Opening, Passed, Testbed, ensure, slot};
use crate::volume::commit::PageCommit;
use crate::volume::mtr::Mtr;
use std::time::Duration;

/// A successor has opened the volume, and the old writer completes x on A to D.
pub fn an_overtaken_writer_acknowledges_nothing() -> Passed {
    let testbed = Testbed::new();
    let old_writer = testbed.create()?;
    testbed.open("ABCDEF")?;
    old_writer.append(&[(1, 1)])?;
    old_writer.land_on("ABCD")
}

/// Whether the ticket of a commit is acknowledged now.
fn is_acknowledged(commit: &PageCommit) -> bool {
    commit.wait_for(Duration::ZERO).is_ok_and(|is_done| is_done)
}

/// A successor has opened the volume, and the old writer commits an MTR without changes.
pub fn an_overtaken_writer_acknowledges_no_empty_commit() -> Passed {
    let testbed = Testbed::new();
    let old_writer = testbed.create()?;
    let commit = || Mtr::new(old_writer.shared.clone()).commit().map_err(|e| format!("script: {e}"));
    ensure(is_acknowledged(&commit()?), "script: the writer does not acknowledge an empty commit")?;
    testbed.open("ABCDEF")?;
    ensure(!is_acknowledged(&commit()?), "S6: an overtaken writer acknowledges an empty commit")
}

/// A fence check reads the claims. A successor opens the volume, the old writer commits an MTR without changes, and
/// then the check reports that it was clear.
pub fn an_empty_commit_waits_for_a_later_fence_check() -> Passed {
    let testbed = Testbed::new();
    let old_writer = testbed.create()?;
    old_writer.hold_fence_checks();
    old_writer.shared.replication.check_fence();
    testbed.open("ABCDEF")?;
    let commit = Mtr::new(old_writer.shared.clone()).commit().map_err(|e| format!("script: {e}"))?;
    ensure(old_writer.answer_fence_checks() == 1, "script: no fence check was under way")?;
    old_writer.take_completions()?;
    ensure(!is_acknowledged(&commit), "S6: an empty commit is acknowledged by an earlier fence check")
}

/// An opener reads C to F without x. The old writer completes x on A to D, checks the fence, and acknowledges x. Then
/// the opener decides without x, unless its claim came before the reading.
pub fn an_opener_claims_before_it_reads() -> Passed {
    // Once just before the claim, when x is in the log, and once after the reading, when x must not be acknowledged.
    for at in [(Op::Create, FileName::Claim(2)), (Op::Write, FileName::Epoch(2))] {
        let testbed = Testbed::new();
        let old_writer = testbed.create()?;
        old_writer.append(&[(1, 1)])?;
        let (inner, mut met) = (testbed.clone(), false);
        let opening = testbed.open_with("CDEF", move |call| {
            if call.is(at.0, at.1) && !std::mem::replace(&mut met, true) {
                inner.note_failure(old_writer.land_on("ABCD"));
            }
            CallFate::Proceed
        })?;
        ensure(matches!(opening, Opening::Open(_)), "script: the opener did not succeed")?;
    }
    Ok(())
}

/// If the old writer checked the fence only before acknowledgements, its VCL would move on, and with it the limit up to
/// which it may write: into the addresses of its successor, over z.
pub fn vcl_and_vdl_wait_for_the_fence_check() -> Passed {
    let testbed = Testbed::new();
    let old_writer = testbed.create_with(Lsn(format::EXTENT - format::LAL))?;
    let w = testbed.open("ABCDEF")?;
    let z = w.append(&[(3, 3)])?;
    w.land_on("ABCD")?;
    ensure(w.acknowledged(z) && z.begin == Lsn(format::EXTENT), "script: z is not at the start of the extent")?;
    old_writer.hold_fence_checks();
    (0..5).try_for_each(|_| old_writer.append(&[(1, 1); 450]).map(drop))?;
    old_writer.land_on("ABCD")?;
    w.kill();
    testbed.read_only("AEF").map(drop)
}

/// x is on A. An opener that reaches B to E pauses between reading and decision. Another one opens over A, D, E and F,
/// and finds x. Then the first one decides that x is absent.
pub fn an_opener_checks_the_fence_after_its_decision() -> Passed {
    let (testbed, _) = x_on_a()?;
    let (inner, mut paused) = (testbed.clone(), false);
    let opening = testbed.open_with("BCDE", move |call| {
        if call.is(Op::Write, FileName::Epoch(2)) && !std::mem::replace(&mut paused, true) {
            inner.note_failure(inner.open("ADEF").map(drop));
        }
        CallFate::Proceed
    })?;
    outbid(opening)
}

/// The opener was refused because another one has overtaken it.
fn outbid(opening: Opening) -> Passed {
    match opening {
        Opening::Refused(OpenError::Outbid { .. }) => Ok(()),
        Opening::Refused(e) => Err(format!("script: the opener was refused for another reason: {e}")),
        _ => Err("script: an overtaken opener succeeded".into()),
    }
}

/// x is on A. An opener that reaches A, D, E and F is about to claim epoch 2 when another one claims it on B to E,
/// decides on B only that x is absent, and dies.
pub fn a_number_is_claimed_by_one_opener_only() -> Passed {
    let (testbed, _) = x_on_a()?;
    let (inner, mut met) = (testbed.clone(), false);
    let opening = testbed.open_with("ADEF", move |call| {
        if call.is(Op::Create, FileName::Claim(2)) && !std::mem::replace(&mut met, true) {
            inner.note_failure(inner.open_and_die("BCDE", decides_only_on("B", 2)));
        }
        CallFate::Proceed
    })?;
    let w = match opening {
        Opening::Open(both) => both,
        refused => {
            outbid(refused)?;
            testbed.open("ADEF")?
        }
    };
    w.append(&[(3, 3)])?;
    w.land_on("ADEF")?;
    w.kill();
    testbed.read_only("ABC").map(drop)
}

/// An opener dies with its decision in flight to B. Its successor has an acknowledged z when the late superblock lands.
/// It harms nothing because each epoch has a file of its own, so there is no seeded bug for this rule.
pub fn a_late_superblock_replaces_no_newer_one() -> Passed {
    let (testbed, _) = x_on_a()?;
    let in_flight = |c: Call| match c.is(Op::Write, FileName::Epoch(2)) && c.slot == slot("B") {
        true => CallFate::DieDuring,
        false => CallFate::Proceed,
    };
    testbed.open_and_die("ABCD", in_flight)?;
    let w = testbed.open("ABCDEF")?;
    let z = w.append(&[(3, 3)])?;
    w.land_on("ABCD")?;
    ensure(w.acknowledged(z), "script: z is not acknowledged")?;
    testbed.land_all_late_writes();
    ensure(testbed.has("B", FileName::Epoch(2)), "script: the superblock did not land")?;
    w.kill();
    testbed.read_only("BEF")?;
    testbed.open("BCEF").map(drop)
}

/// An opener has claimed epoch 2 on A to D, has read, and pauses. A is replaced. If the old writer formatted A and let
/// it rejoin, the claim on A would be lost, and its next fence check would be clear.
pub fn a_slot_rejoins_only_after_a_fence_check() -> Passed {
    let testbed = Testbed::new();
    let old_writer = testbed.create()?;
    old_writer.append(&[(1, 1)])?;
    old_writer.fail_writes("A")?;
    let (inner, mut paused) = (testbed.clone(), false);
    let opening = testbed.open_with("ABCD", move |call| {
        if call.is(Op::Write, FileName::Epoch(2)) && !std::mem::replace(&mut paused, true) {
            inner.blank("A");
            old_writer.limit_fence_checks("AEF");
            inner.note_failure(old_writer.tick(200));
            inner.note_failure(old_writer.land_on("BCEF"));
        }
        CallFate::Proceed
    })?;
    match opening {
        Opening::Died => Err("script: the opener died".into()),
        _ => Ok(()),
    }
}

/// The slots' workers read the claims. D has read its claims for the first fence check, and answers during the second
/// one. Meanwhile D, E and F are claimed.
pub fn an_answer_to_an_earlier_fence_check_does_not_count() -> Passed {
    let testbed = Testbed::new();
    let w = testbed.create()?;
    w.append(&[(1, 1)])?;
    w.land_on("ABCDEF")?;
    w.check_fence_by_workers();
    w.pause_workers("DEF");
    let first = w.append(&[(1, 2)])?;
    w.land_on("ABCDEF")?;
    w.run_jobs()?;
    ensure(w.shared.tickets.vdl() >= first.end, "script: three answers are not enough")?;
    let old = w.read_claims_on("D")?;
    for name in ["D", "E", "F"] {
        testbed.dir(0, slot(name)).create_new(FileName::Claim(2)).map_err(|e| format!("script: {e}"))?;
    }
    w.pause_workers("CDEF");
    let second = w.append(&[(1, 3)])?;
    w.land_on("ABCDEF")?;
    w.tick(500)?;
    ensure(w.shared.tickets.vdl() < second.end, "script: two answers are enough")?;
    w.complete_job(old);
    ensure(w.shared.tickets.vdl() < second.end, "S1: a commit is acknowledged by an answer to an earlier fence check")?;
    w.pause_workers("CEF");
    w.run_jobs()?;
    ensure(
        w.shared.tickets.vdl() < second.end && w.shared.tickets.is_over(),
        "script: the writer did not find the claim",
    )
}

/// Without inotify the slots' workers answer each fence check. Commits follow each other without a pause all the same.
pub fn fence_checks_by_workers_need_no_pause() -> Passed {
    let testbed = Testbed::new();
    let w = testbed.create()?;
    w.check_fence_by_workers();
    for i in 1..5 {
        let made = w.append(&[(1, i)])?;
        w.land_on("ABCDEF")?;
        w.run_jobs()?;
        ensure(w.acknowledged(made), "a commit waits although the slots have answered")?;
    }
    Ok(())
}
