//! The decisions of an opener: where the log ends, and where the next epoch begins.

use crate::base::lsn::{Lsn, format};
use crate::engine::format::file_name::FileName;
use crate::error::OpenError;
use crate::sim::scenario::{Appended, CallFate, Op, Opening, Passed, ScriptedWriter, Testbed, ensure};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

/// x is on A. An opener that reaches B to E ends the epoch before x. A later one that reaches A must not bring x back.
pub fn groups_behind_an_epochs_end_do_not_come_back() -> Passed {
    let testbed = Testbed::new();
    let w = testbed.create()?;
    w.append(&[(1, 1)])?;
    w.land_on("A")?;
    w.kill();
    testbed.open("BCDE")?.kill();
    testbed.open("ABCD").map(drop)
}

/// The first group of an MTR is on all slots, and the second on none.
pub fn the_log_ends_behind_a_whole_mtr() -> Passed {
    let testbed = Testbed::new();
    let w = testbed.create()?;
    w.append(&[(1, 1); 300])?;
    w.land_without_completion("ABCDEF");
    w.take_completions()?;
    ensure(w.in_flight("A").is_some(), "script: the MTR has no second group")?;
    w.kill();
    testbed.drop_writes(&w, "ABCDEF");
    testbed.open("ABCDEF").map(drop)
}

/// x is on A to D, acknowledged. y, whose record proves that x was durable, is on A. x is damaged on A, and a reader
/// reaches A, E and F: it must report a loss.
pub fn a_lost_record_is_not_the_end_of_the_log() -> Passed {
    let testbed = Testbed::new();
    let w = testbed.create()?;
    let x = w.append(&[(1, 1)])?;
    w.land_on("ABCD")?;
    w.append(&[(2, 2)])?;
    w.land_on("A")?;
    w.kill();
    testbed.corrupt_log("A", x.begin + 1000);
    match testbed.try_read_only("AEF")? {
        Err(OpenError::Lost { lsn, .. }) if lsn >= x.begin && lsn < x.end => Ok(()),
        other => Err(format!("script: expected a lost record: {other:?}")),
    }
}

/// x is torn on A and B, and on no other slot.
pub fn a_torn_write_at_the_end_refuses_no_open() -> Passed {
    let testbed = Testbed::new();
    let w = testbed.create()?;
    w.append(&[(1, 1)])?;
    w.kill();
    testbed.land_torn(&w, "A", 0..512);
    testbed.land_torn(&w, "B", 0..512);
    testbed.open("ABCD").map(drop)
}

/// x is on A. An opener that reaches A to D decides that x is in the log, and dies before it copies x. The next opener
/// reaches B to E.
pub fn the_end_of_the_log_is_copied_before_the_decision() -> Passed {
    let testbed = Testbed::new();
    let w = testbed.create()?;
    w.append(&[(1, 1)])?;
    w.land_on("A")?;
    w.kill();
    testbed.open_and_die("ABCD", |call| {
        if call.is(Op::Write, FileName::Tail(2)) { CallFate::DieBefore } else { CallFate::Proceed }
    })?;
    testbed.open("BCDE").map(drop)
}

/// x is on A. An opener dies before or during each of its calls in turn, and later openers and readers reach other
/// slots. A dead opener's files are adopted or overruled, never undone.
pub fn an_opener_may_die_at_any_of_its_calls() -> Passed {
    for death in [CallFate::DieBefore, CallFate::DieDuring] {
        for at in 0.. {
            let testbed = Testbed::new();
            let w = testbed.create()?;
            w.append(&[(1, 1)])?;
            w.land_on("A")?;
            w.kill();
            let made = Arc::new(AtomicU64::new(0));
            let count = made.clone();
            let hook = move |_| if count.fetch_add(1, Ordering::Relaxed) == at { death } else { CallFate::Proceed };
            let opening = testbed.open_with("ABCD", hook)?;
            if !matches!(opening, Opening::Died) {
                ensure(made.load(Ordering::Relaxed) <= at, "script: the opener was not killed")?;
                break;
            }
            let broken = |e: String| format!("{e} (the opener died at call {at}, {death:?})");
            testbed.read_only("BEF").map_err(broken)?;
            testbed.open("BCDE").map_err(broken)?.kill();
            testbed.land_all_late_writes();
            testbed.open("ACEF").map_err(broken)?.kill();
            testbed.read_only("BDF").map_err(broken)?;
        }
    }
    Ok(())
}

/// A release that knows only format 1 has written the volume. An opener dies before or during each of its calls in turn,
/// and later ones go on. The testbed checks at the end of each open that the older release would refuse the volume.
pub fn an_older_release_refuses_a_newer_log() -> Passed {
    for death in [CallFate::DieBefore, CallFate::DieDuring] {
        for at in 0.. {
            let testbed = Testbed::new();
            let w = testbed.create()?;
            w.append(&[(1, 1)])?;
            w.land_on("ABCDEF")?;
            w.kill();
            testbed.become_format_1()?;
            ensure(testbed.speak_format_1().len() == 6, "script: a slot has no superblock of format 1")?;
            let made = Arc::new(AtomicU64::new(0));
            let count = made.clone();
            let hook = move |_| if count.fetch_add(1, Ordering::Relaxed) == at { death } else { CallFate::Proceed };
            if !matches!(testbed.open_with("ABCDE", hook)?, Opening::Died) {
                ensure(made.load(Ordering::Relaxed) <= at, "script: the opener was not killed")?;
                break;
            }
            let broken = |e: String| format!("{e} (the opener died at call {at}, {death:?})");
            testbed.read_only("BEF").map_err(broken)?;
            let w = testbed.open("BCDE").map_err(broken)?;
            w.append(&[(2, 2)])?;
            w.land_on("BCDE")?;
            w.kill();
            // A and F come back with what the older release, and the dead opener, have left there.
            testbed.open("ACDF").map_err(broken)?.kill();
        }
    }
    Ok(())
}

/// x is on A. While an opener works, A fails for good at each of its calls in turn; the next opener cannot reach A. The
/// opener copies the groups as it read them for its decision, so it does not need A again.
pub fn a_slot_may_fail_at_any_of_an_openers_calls() -> Passed {
    for at in 0.. {
        let testbed = Testbed::new();
        let w = testbed.create()?;
        w.append(&[(1, 1)])?;
        w.land_on("A")?;
        w.kill();
        let made = Arc::new(AtomicU64::new(0));
        let (inner, count) = (testbed.clone(), made.clone());
        let hook = move |_| {
            if count.fetch_add(1, Ordering::Relaxed) == at {
                inner.fail_all_calls("A");
            }
            CallFate::Proceed
        };
        let broken = |e: String| format!("{e} (A fails at call {at})");
        match testbed.open_with("ABCDE", hook).map_err(broken)? {
            Opening::Open(w) => w.kill(),
            Opening::Refused(e) => return Err(broken(format!("A1: an open over B, C, D, E is refused: {e}"))),
            Opening::Died => return Err("script: the opener died".into()),
        }
        if made.load(Ordering::Relaxed) <= at {
            break;
        }
        testbed.read_only("BEF").map_err(broken)?;
        testbed.open("BCDE").map_err(broken)?;
    }
    Ok(())
}

/// An epoch's only write, y, is in flight to A, and its writer is killed. The next opener finds that epoch empty. Its z
/// is on A to D, acknowledged; then y lands on A, and must not hit z.
pub fn an_empty_epoch_has_addresses_of_its_own() -> Passed {
    let testbed = Testbed::new();
    testbed.create()?.kill();
    let w = testbed.open("ABCDEF")?;
    w.append(&[(1, 1)])?;
    w.kill();
    testbed.drop_writes(&w, "BCDEF");
    acknowledged_below_a_late_write(&testbed, "ABCDEF", &w)
}

/// The next writer opens over the slots in `visible`. Its z is acknowledged with A to D; then the writes that `old` has
/// in flight to A land, and a reader reaches A, E and F.
fn acknowledged_below_a_late_write(testbed: &Testbed, visible: &str, old: &ScriptedWriter) -> Passed {
    let w = testbed.open(visible)?;
    w.tick(200)?;
    ensure(w.is_live("A"), "script: A did not rejoin")?;
    let z = w.append(&[(3, 3)])?;
    w.land_on("ABCD")?;
    ensure(w.acknowledged(z), "script: z is not acknowledged")?;
    w.kill();
    testbed.land_late_writes(old, "A");
    testbed.read_only("AEF").map(drop)
}

/// The old writer may write up to 64 MiB exactly, and its write of the last block below is in flight to A. It lands
/// after the next epoch has records.
pub fn an_epoch_begins_beyond_all_writes_in_flight() -> Passed {
    let testbed = Testbed::new();
    let w = testbed.create_with(Lsn(format::EXTENT - format::LAL))?;
    (0..5).try_for_each(|_| w.append(&[(1, 1); 450]).map(drop))?;
    run_ahead(&w, format::EXTENT)?;
    w.kill();
    testbed.drop_writes(&w, "BCDEF");
    acknowledged_below_a_late_write(&testbed, "BCDE", &w)
}

/// Lets writes to A land until the one that ends at `until` is next. That one stays in flight.
fn run_ahead(w: &ScriptedWriter, until: u64) -> Passed {
    for _ in 0..20 {
        match w.in_flight("A") {
            Some((_, end)) if end % format::EXTENT == until % format::EXTENT => return Ok(()),
            Some(_) => w.land_without_completion("A"),
            None => break,
        }
        w.take_completions()?;
    }
    Err(format!("script: no write to A ends at {until}"))
}

/// During a long MTR VCL moves and VDL does not. A's copy is 8 MiB ahead of VCL, because the writer's limit follows
/// VCL.
pub fn the_next_epochs_begin_is_measured_from_vcl() -> Passed {
    let testbed = Testbed::new();
    let w = testbed.create_with(Lsn(55 << 20))?;
    let y: Appended = w.append(&[(1, 1); 1900])?;
    w.append(&[(2, 2); 800])?;
    for _ in 0..2 {
        w.land_without_completion("ABCD");
        w.take_completions()?;
    }
    ensure(!w.acknowledged(y), "script: the long MTR ended")?;
    run_ahead(&w, format::EXTENT + (1 << 20))?;
    ensure(w.in_flight("A").is_some_and(|(at, _)| at == 0), "script: A's write is not beyond the extent")?;
    w.kill();
    testbed.drop_writes(&w, "BCDEF");
    acknowledged_below_a_late_write(&testbed, "BCDE", &w)
}

/// 600 writers open and close at once, so that none does any background work. Each adds an epoch, and a superblock has
/// room for a limited number.
pub fn many_short_epochs_leave_a_short_history() -> Passed {
    let testbed = Testbed::new();
    let w = testbed.create()?;
    w.append(&[(1, 1)])?;
    w.land_on("ABCDEF")?;
    w.close("ABCDEF")?;
    let mut peak = 0;
    for _ in 0..600 {
        let w = testbed.open("ABCDEF")?;
        peak = peak.max(w.shared.replicator().copies().history().entries().len());
        w.close("ABCDEF")?;
    }
    ensure(peak < 300, &format!("L1: the history has {peak} epochs, and all but the first are empty"))
}

/// x is acknowledged, and damaged on the only two slots in reach that have it. An open is refused, and takes its claims
/// back: otherwise each attempt would take space, until nobody can open a volume on full disks.
pub fn a_refused_open_takes_its_claims_back() -> Passed {
    let testbed = Testbed::new();
    let w = testbed.create()?;
    let x = w.append(&[(1, 1)])?;
    w.land_on("ABCD")?;
    w.append(&[(2, 2)])?;
    w.land_on("AB")?;
    w.kill();
    ["A", "B"].into_iter().for_each(|slot| testbed.corrupt_log(slot, x.begin + 1000));
    for _ in 0..3 {
        match testbed.open_with("ABEF", |_| CallFate::Proceed)? {
            Opening::Refused(OpenError::Lost { .. }) => (),
            Opening::Refused(e) => return Err(format!("script: expected a lost record: {e}")),
            _ => return Err("script: the volume was opened".into()),
        }
        let claimed = ["A", "B", "E", "F"].into_iter().find(|slot| testbed.has(slot, FileName::Claim(2)));
        ensure(claimed.is_none(), "G3: a refused open leaves its claim")?;
    }
    testbed.open("ABCDEF").map(drop)
}

/// The slots lie on two disks. x is acknowledged on any four, the power fails, and one disk never comes back. The other
/// shows x and takes no commit alone. With an empty disk beside it, the power fails at each of the opener's calls in turn.
pub fn one_of_two_disks_keeps_every_commit() -> Passed {
    for (kept, lost) in [("ABE", "CDF"), ("CDF", "ABE")] {
        for copy in ["A", "B", "C", "D", "E", "F"].into_iter().filter(|copy| kept.contains(copy)) {
            for at in 0.. {
                let testbed = Testbed::new();
                let w = testbed.create()?;
                let x = w.append(&[(1, 1)])?;
                w.land_on(&format!("{lost}{copy}"))?;
                ensure(w.acknowledged(x), "script: x is not acknowledged")?;
                w.kill();
                testbed.power_cut();
                testbed.read_only(kept)?;
                let alone = testbed.open_with(kept, |_| CallFate::Proceed)?;
                ensure(matches!(alone, Opening::Refused(_)), "S6: one disk has gone on alone")?;
                testbed.blank(lost);
                let made = AtomicU64::new(0);
                let dies = move |_| {
                    if made.fetch_add(1, Ordering::Relaxed) == at { CallFate::DieDuring } else { CallFate::Proceed }
                };
                if !matches!(testbed.open_with("ABCDEF", dies)?, Opening::Died) {
                    break;
                }
                testbed.power_cut();
                let broken = |e: String| format!("{e} (x was on {copy}, and the opener died at call {at})");
                testbed.open("ABCDEF").map_err(broken)?.kill();
            }
        }
    }
    Ok(())
}
