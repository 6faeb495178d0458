//! Claims, decisions, and which slots have a vote.

use crate::engine::format::file_name::FileName;
use crate::engine::format::superblock;
use crate::error::{OpenError, SlotFault};
use crate::sim::scenario::{Call, CallFate, Op, Opening, Passed, ScriptedWriter, Testbed, ensure, slot};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

/// A hook that lets an opener write decision `number` to the slot `name` only, and then kills it.
pub fn decides_only_on(name: &'static str, number: u64) -> impl FnMut(Call) -> CallFate + Send + 'static {
    move |call| match call.is(Op::Write, FileName::Epoch(number)) && call.slot != slot(name) {
        true => CallFate::DieBefore,
        false => CallFate::Proceed,
    }
}

/// x is on A only, and the writer is dead.
pub fn x_on_a() -> Passed<(Testbed, ScriptedWriter)> {
    let testbed = Testbed::new();
    let w = testbed.create()?;
    w.append(&[(1, 1)])?;
    w.land_on("A")?;
    w.kill();
    testbed.drop_writes(&w, "BCDEF");
    Ok((testbed, w))
}

/// x is on A to D, acknowledged, and the writer is dead.
fn x_on_abcd() -> Passed<Testbed> {
    let testbed = Testbed::new();
    let w = testbed.create()?;
    let x = w.append(&[(1, 1)])?;
    w.land_on("ABCD")?;
    ensure(w.acknowledged(x), "script: x is not acknowledged")?;
    w.kill();
    testbed.drop_writes(&w, "EF");
    Ok(testbed)
}

/// x is on A. An opener that reaches B to E decides that x is absent, writes this to B only, and dies. Another one
/// reaches A, D, E and F, and decides that x is there. Without claims both decisions would have the same number, and a
/// reader of A, B and C could follow either.
pub fn an_opener_decides_only_under_a_claimed_number() -> Passed {
    let (testbed, _) = x_on_a()?;
    testbed.open_and_die("BCDE", decides_only_on("B", 2))?;
    let w = testbed.open("ADEF")?;
    w.append(&[(3, 3)])?;
    w.land_on("ADEF")?;
    w.kill();
    testbed.read_only("ABC").map(drop)
}

/// Decision 2 and an acknowledged z of its epoch are on A to D. A reader reaches A, E and F, so only A has the
/// decision.
pub fn the_highest_decision_counts_even_on_one_slot() -> Passed {
    second_epoch()?.read_only("AEF").map(drop)
}

/// Decision 2 and z, a commit of its epoch, are on A to D, and the writer is dead.
fn second_epoch() -> Passed<Testbed> {
    let testbed = Testbed::new();
    testbed.create()?.kill();
    let w = testbed.open("ABCD")?;
    let z = w.append(&[(3, 3)])?;
    w.land_on("ABCD")?;
    ensure(w.acknowledged(z), "script: z is not acknowledged")?;
    w.kill();
    Ok(testbed)
}

/// Decision 2 is damaged on A in both places. A reader of A, E and F finds two old superblocks and a group of an epoch
/// that none of them knows.
pub fn a_group_of_an_unknown_epoch_refuses_the_open() -> Passed {
    let testbed = second_epoch()?;
    testbed.corrupt("A", FileName::Epoch(2), 100);
    testbed.corrupt("A", FileName::Epoch(2), superblock::PLACE as u64 + 100);
    match testbed.try_read_only("AEF")? {
        Err(OpenError::UnknownEpoch { epoch: 2, .. }) => Ok(()),
        other => Err(format!("script: expected an unknown epoch: {other:?}")),
    }
}

/// The first epoch ended clean. The second one has an acknowledged z, and its decision is lost on all slots. Also
/// behind a clean end a reader must look for groups of a higher epoch.
pub fn a_group_of_an_unknown_epoch_behind_a_clean_end_refuses_the_open() -> Passed {
    let testbed = Testbed::new();
    testbed.create()?.close("ABCDEF")?;
    let w = testbed.open("ABCDEF")?;
    let z = w.append(&[(3, 3)])?;
    w.land_on("ABCDEF")?;
    ensure(w.acknowledged(z), "script: z is not acknowledged")?;
    w.kill();
    for name in ["A", "B", "C", "D", "E", "F"] {
        testbed.corrupt(name, FileName::Epoch(2), 100);
        testbed.corrupt(name, FileName::Epoch(2), superblock::PLACE as u64 + 100);
    }
    match testbed.try_read_only("ABCDEF")? {
        Err(OpenError::UnknownEpoch { epoch: 2, .. }) => Ok(()),
        other => Err(format!("script: expected an unknown epoch: {other:?}")),
    }
}

/// x is on A. An opener that reaches B to E decides that x is absent. One sector of this decision goes bad on B and on
/// C, and the next opener reaches A, B, C and F.
pub fn a_superblock_survives_one_bad_sector() -> Passed {
    let (testbed, _) = x_on_a()?;
    testbed.open("BCDE")?.kill();
    testbed.corrupt("B", FileName::Epoch(2), 100);
    testbed.corrupt("C", FileName::Epoch(2), 100);
    testbed.open("ABCF").map(drop)
}

/// x is on A to D, acknowledged. A and B are replaced by blank disks, and a reader reaches A, B, E and F.
pub fn blank_slots_have_no_vote() -> Passed {
    let testbed = x_on_abcd()?;
    testbed.blank("AB");
    refused(&testbed, "ABEF")
}

/// As with blank slots, but an opener has formatted A and B before it died.
pub fn formatted_slots_have_no_vote_before_a_decision() -> Passed {
    let testbed = x_on_abcd()?;
    testbed.blank("AB");
    let dies_at_c =
        |c: Call| if c.op == Op::Create && c.slot == slot("C") { CallFate::DieBefore } else { CallFate::Proceed };
    testbed.open_and_die("ABCEF", dies_at_c)?;
    ensure(testbed.has("B", FileName::Epoch(1)), "script: B was not formatted")?;
    refused(&testbed, "ABEF")?;
    match testbed.open_with("ABEF", |_| CallFate::Proceed)? {
        Opening::Refused(OpenError::Quorum { .. }) => (),
        _ => return Err("S1: two slots with a vote were enough to open".into()),
    }
    // A third slot with a vote is enough.
    testbed.open("ABCEF").map(drop)
}

/// A reader of the slots in `visible` is refused, because too few have a vote.
fn refused(testbed: &Testbed, visible: &str) -> Passed {
    match testbed.try_read_only(visible)? {
        Err(OpenError::Quorum { .. }) => Ok(()),
        other => Err(format!("script: expected too few votes: {other:?}")),
    }
}

/// Decisions 2 and 3 reach B only. A is replaced, and the opener of epoch 4 formats it; decision 4 reaches A only, with
/// a join point at the begin of epoch 3. The next opener does not see decision 4, and A's join point must not refuse
/// the one after it.
pub fn a_join_point_counts_only_with_its_decision() -> Passed {
    let testbed = Testbed::new();
    testbed.create()?.kill();
    testbed.open_and_die("BCDE", decides_only_on("B", 2))?;
    testbed.open_and_die("BCDE", decides_only_on("B", 3))?;
    testbed.blank("A");
    testbed.open_and_die("ABCD", decides_only_on("A", 4))?;
    ensure(testbed.has("A", FileName::Epoch(4)), "script: A did not join")?;
    testbed.open("CDEF")?.kill();
    testbed.open("ACDE").map(drop)
}

/// An opener has claimed epoch 2 on A to D, has read, and pauses. A is replaced, and a second opener formats it and
/// dies before its own claim. The old writer checks the fence by A, E and F, and completes x; then the first opener
/// decides. Without the claim on A the old writer would acknowledge x.
pub fn a_formatted_slot_gets_the_highest_claim() -> Passed {
    let dies = |c: Call| if c.is(Op::Create, FileName::Claim(3)) { CallFate::DieBefore } else { CallFate::Proceed };
    ensure(formatted_by_another(dies)?, "script: the second opener did not die")
}

/// As before, but the second opener dies before or during each of its calls in turn. With a superblock and without the
/// claim, A would count in the old writer's fence check.
pub fn a_formatted_slot_gets_its_claim_before_its_superblock() -> Passed {
    for death in [CallFate::DieBefore, CallFate::DieDuring] {
        for at in 0.. {
            let mut calls = 0;
            let dies = move |_| {
                calls += 1;
                if calls > at { death } else { CallFate::Proceed }
            };
            let died = formatted_by_another(dies);
            if !died.map_err(|e| format!("{e} (the second opener died at call {at}, {death:?})"))? {
                break;
            }
        }
    }
    Ok(())
}

/// Plays both of the above; `hook` kills the second opener. Returns whether it died.
fn formatted_by_another(hook: impl FnMut(Call) -> CallFate + Send + 'static) -> Passed<bool> {
    let testbed = Testbed::new();
    let w = testbed.create()?;
    w.append(&[(1, 1)])?;
    let died = Arc::new(AtomicBool::new(false));
    let (inner, mut hook, second) = (testbed.clone(), Some(hook), died.clone());
    testbed.open_with("ABCD", move |call| {
        if call.is(Op::Write, FileName::Epoch(2))
            && let Some(hook) = hook.take()
        {
            inner.blank("A");
            match inner.open_with("ABEF", hook) {
                Ok(opening) => second.store(matches!(opening, Opening::Died), Ordering::Relaxed),
                Err(e) => inner.note_failure(Err(e)),
            }
            w.limit_fence_checks("AEF");
            inner.note_failure(w.land_on("BCEF"));
        }
        CallFate::Proceed
    })?;
    Ok(died.load(Ordering::Relaxed))
}

/// x is on A to D, acknowledged. A and B are replaced, and D is unavailable: C's copy is enough.
pub fn two_slots_may_be_replaced_at_once() -> Passed {
    let testbed = x_on_abcd()?;
    testbed.blank("AB");
    let w = testbed.open("ABCEF")?;
    let z = w.append(&[(3, 3)])?;
    w.land_on("ABEF")?;
    ensure(w.acknowledged(z), "script: z is not acknowledged")?;
    w.kill();
    testbed.open("ABDEF").map(drop)
}

/// Two openers die after they have claimed epochs 2 and 3 on A only. Then A and B are swapped. The next opener's number
/// must be higher than every claim that its fence check reads, also those on misplaced slots.
pub fn claims_in_swapped_slots_refuse_no_open() -> Passed {
    let testbed = Testbed::new();
    testbed.create()?.kill();
    for number in [2, 3] {
        let dies_at_b =
            |c: Call| if c.op == Op::Create && c.slot == slot("B") { CallFate::DieBefore } else { CallFate::Proceed };
        testbed.open_and_die("ABCD", dies_at_b)?;
        ensure(testbed.has("A", FileName::Claim(number)), "script: A was not claimed")?;
    }
    let (a, b) = (testbed.copy_files("A"), testbed.copy_files("B"));
    testbed.replace_files("A", b);
    testbed.replace_files("B", a);
    testbed.open("ABCDEF").map(drop)
}

/// A slot of another volume, which has had more epochs, is in F's place.
pub fn claims_of_another_volume_do_not_count() -> Passed {
    let other = Testbed::of_volume(0x52);
    other.create()?.kill();
    (0..8).try_for_each(|_| other.open("ABCDEF").map(|w| w.kill()))?;
    let testbed = Testbed::new();
    let w = testbed.create()?;
    w.append(&[(1, 1)])?;
    w.land_on("ABCD")?;
    w.kill();
    testbed.replace_files("F", other.copy_files("F"));
    testbed.open("ABCDEF").map(drop)
}

/// F's disk fails every read. Only the blocks of its superblock's file that were never written can be read, because the
/// file system knows that they are zeros. The error must blame the disk, and not the files.
pub fn a_disk_that_fails_its_reads_is_reported_as_such() -> Passed {
    let testbed = x_on_abcd()?;
    let mut files = testbed.copy_files("F");
    let file = files.entry(FileName::Epoch(1)).or_default();
    [0, superblock::PLACE as u64].into_iter().for_each(|at| file.spoil_at(at));
    testbed.replace_files("F", files);
    let Err(OpenError::Quorum { slots, .. }) = testbed.try_read_only("ABF")? else {
        return Err("script: the open is not refused".into());
    };
    let is_failing = slots.0.iter().any(|(s, fault)| *s == slot("F") && matches!(fault, SlotFault::Io(_)));
    ensure(is_failing, "the disk's error is not reported")
}
