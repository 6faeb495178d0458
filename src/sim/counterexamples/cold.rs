//! Slots swap their copies of a stripe for fragments, and back. After each change of a file any three slots must give the
//! stripe, whatever a power cut would do.

use crate::base::cold::Cold;
use crate::base::lsn::{Lsn, format};
use crate::engine::format::file_name::FileName;
use crate::engine::format::stripe::STRIPE;
use crate::sim::counterexamples::reclaiming::{dead_frames, reclaim};
use crate::sim::fragments::StripeBlocks;
use crate::sim::scenario::{Call, CallFate, Op, Passed, ScriptedWriter, Testbed, ensure, slot};

const ALL: &str = "ABCDEF";
const FRAGMENTS: FileName = FileName::Cold(0);
/// The log begins here, so that a few MTRs reach the second stripe.
pub const NEAR_THE_END: Lsn = Lsn(STRIPE - 8 * 4096);

/// A testbed, and the log that its first stripe has.
#[derive(Clone)]
struct FirstStripe {
    testbed: Testbed,
    blocks: StripeBlocks,
}

impl FirstStripe {
    /// x lies in the first stripe, on all slots but those in `lacking`. The second writer's checkpoint lies above it.
    fn settled(lacking: &str) -> Passed<(FirstStripe, ScriptedWriter)> {
        let testbed = Testbed::new();
        let w = testbed.create()?;
        let x = w.append(&[(1, 1), (2, 2), (3, 3)])?;
        w.fail_writes(lacking)?;
        w.checkpoint(ALL)?;
        w.kill();
        let w = testbed.open(ALL)?;
        w.append(&[(4, 4)])?;
        w.checkpoint(ALL)?;
        w.run_background(400)?;
        if lacking.is_empty() {
            w.repair()?;
            w.tick(1100)?;
        }
        let blocks = testbed.blocks("A", Lsn(4096), x.end);
        Ok((FirstStripe { testbed, blocks }, w))
    }

    fn coded() -> Passed<(FirstStripe, ScriptedWriter)> {
        let (stripe, w) = FirstStripe::settled("")?;
        stripe.change(&w, Cold::ThreePlusThree)?;
        stripe.is_coded()?;
        Ok((stripe, w))
    }

    /// The writer dies before the first call that `is_last` names. Returns the next one.
    fn after_a_kill(is_last: fn(Call) -> bool, cuts_power: bool) -> Passed<(FirstStripe, ScriptedWriter)> {
        let (stripe, w) = FirstStripe::settled("")?;
        w.hook(move |call| if is_last(call) { CallFate::DieBefore } else { CallFate::Proceed });
        work(&w, Cold::ThreePlusThree)?;
        ensure(!stripe.testbed.is_alive(w.process), "script: the writer has not died")?;
        if cuts_power {
            stripe.testbed.power_cut();
        }
        let w = stripe.testbed.open(ALL)?;
        Ok((stripe, w))
    }

    fn check(&self) -> Passed {
        self.testbed.any_three_give(&self.blocks)
    }

    /// Works towards a form, and checks the stripe after each write and each punch.
    fn change(&self, w: &ScriptedWriter, wanted: Cold) -> Passed {
        let stripe = self.clone();
        let mut has_changed = false;
        w.hook(move |call| {
            if has_changed {
                stripe.testbed.note_failure(stripe.check());
            }
            has_changed = matches!(call.op, Op::Write | Op::Punch) && call.name.and_then(FileName::pg) == Some(0);
            CallFate::Proceed
        });
        let worked = work(w, wanted);
        w.hook(|_| CallFate::Proceed);
        self.testbed.take_failure().and(worked).and_then(|()| self.check())
    }

    fn has_copy(&self, name: &str) -> bool {
        self.testbed.verifies(name, Lsn(4096), 1)
    }

    /// No slot has a copy, and readers do without.
    fn is_coded(&self) -> Passed {
        ensure(!["A", "B", "C", "D", "E", "F"].iter().any(|name| self.has_copy(name)), "L1: the stripe is not coded")?;
        ["ABC", "BDF"].iter().try_for_each(|visible| self.testbed.read_only(visible).map(drop))
    }
}

/// Lets the writer repair, and work towards a form, for two seconds or until it dies.
pub fn work(w: &ScriptedWriter, wanted: Cold) -> Passed {
    w.shared.replicator().coding().set(wanted);
    w.shared.replicator().coding().code_soon(Lsn::MAX);
    w.run_jobs()?;
    w.allow_repair(true);
    for _ in (0..20).take_while(|_| w.testbed.is_alive(w.process)) {
        w.run_background(100)?;
        w.land_on(ALL)?;
    }
    w.allow_repair(false);
    Ok(())
}

/// A and B have swapped. If C wrote its fragment over its copy, a power cut would leave it with neither.
pub fn a_fragment_is_not_written_over_its_copy() -> Passed {
    let (stripe, w) = FirstStripe::coded()?;
    stripe.change(&w, Cold::Off)?;
    ensure(stripe.has_copy("A") && !stripe.testbed.has("A", FRAGMENTS), "L1: the stripe has not gone back")
}

/// x is on A to D, and the disks are so full that coding goes before repair. If A swapped, A, E and F would not give x.
pub fn no_slot_swaps_while_another_has_a_gap() -> Passed {
    let (stripe, w) = FirstStripe::settled("EF")?;
    ensure(w.has_gaps("E"), "script: E has no gap")?;
    w.report_free(200 << 20);
    stripe.change(&w, Cold::ThreePlusThree)?;
    stripe.is_coded()
}

/// x is on A to D, and F is away. E is repaired, and so is A after its segment has vanished. If both got fragments, A, E and
/// F would not give x.
pub fn repair_makes_no_first_fragment() -> Passed {
    let (stripe, w) = FirstStripe::settled("EF")?;
    w.kill();
    stripe.testbed.remove("A", FileName::Segment(0));
    stripe.testbed.fail_all_calls("F");
    work(&stripe.testbed.open(ALL)?, Cold::ThreePlusThree)?;
    stripe.check()
}

fn flushes_on_c(call: Call) -> bool {
    call.is(Op::Flush, FRAGMENTS) && call.slot == slot("C")
}

/// A and B have swapped, and a power cut ruins C's fragment. Nothing but that fragment tells whether C may punch.
pub fn a_slot_punches_only_beside_a_fragment_that_verifies() -> Passed {
    let (stripe, w) = FirstStripe::after_a_kill(flushes_on_c, true)?;
    stripe.change(&w, Cold::ThreePlusThree)?;
    stripe.is_coded()
}

/// A killed writer's fragment on C verifies from the device's cache. The next writer must flush it before it punches.
pub fn a_fragment_that_is_found_in_place_is_flushed() -> Passed {
    let (stripe, w) = FirstStripe::after_a_kill(flushes_on_c, false)?;
    stripe.change(&w, Cold::ThreePlusThree)?;
    stripe.is_coded()
}

/// A to D swap under one writer. If the next one made other bytes of the same log, its fragments would not fit theirs.
pub fn all_processes_make_the_same_fragments() -> Passed {
    let (stripe, w) = FirstStripe::after_a_kill(|call| call.is(Op::Write, FRAGMENTS) && call.slot == slot("E"), false)?;
    stripe.change(&w, Cold::ThreePlusThree)?;
    stripe.is_coded()
}

/// A loses its file of fragments. That the other slots have theirs does not make its hole harmless.
pub fn a_hole_without_a_fragment_is_a_gap() -> Passed {
    let (stripe, w) = FirstStripe::coded()?;
    w.close(ALL)?;
    stripe.testbed.remove("A", FRAGMENTS);
    let w = stripe.testbed.open(ALL)?;
    ensure(w.has_gaps("A"), "R1: a slot without its fragments counts as whole")?;
    ensure(w.repair()?, "R1: the fragment is not made again")?;
    stripe.check()
}

/// The old writer is about to write C's fragment when a successor comes. If that one swapped, the old write could still
/// be torn.
pub fn nothing_swaps_beside_an_earlier_writer() -> Passed {
    let (stripe, old) = FirstStripe::settled("")?;
    let testbed = stripe.testbed.clone();
    old.hook(move |call| {
        if !call.is(Op::Write, FRAGMENTS) || call.slot != slot("C") {
            return CallFate::Proceed;
        }
        let next = testbed.open(ALL).inspect(|next| next.report_free(200 << 20));
        testbed.note_failure(next.and_then(|next| work(&next, Cold::ThreePlusThree)));
        CallFate::DieDuring
    });
    work(&old, Cold::ThreePlusThree)?;
    ensure(!stripe.testbed.is_alive(old.process), "script: the writer has not died")?;
    stripe.testbed.take_failure()?;
    stripe.testbed.power_cut();
    stripe.check()
}

/// A successor has opened on C to F, and its superblocks know of no fragments. Only then the old writer is asked for them.
/// A and B have no claim that would stop their swaps.
pub fn an_overtaken_writer_swaps_nothing() -> Passed {
    let (stripe, old) = FirstStripe::settled("")?;
    old.hold_fence_checks();
    stripe.testbed.open("CDEF")?.kill();
    work(&old, Cold::ThreePlusThree)?;
    old.answer_fence_checks();
    work(&old, Cold::ThreePlusThree)?;
    ensure(stripe.has_copy("A") && stripe.has_copy("B"), "S6: an overtaken writer has punched a copy")
}

/// A reader finds no copies. Before it asks for fragments, all slots go back.
pub fn a_read_asks_for_copies_again() -> Passed {
    let (stripe, w) = FirstStripe::coded()?;
    let testbed = stripe.testbed.clone();
    let mut writer = Some(w);
    let hook = move |call: Call| {
        if let Some(w) = writer.take_if(|_| call.is(Op::Read, FRAGMENTS)) {
            testbed.note_failure(work(&w, Cold::Off));
        }
        CallFate::Proceed
    };
    stripe.testbed.read_only_with(ALL, hook)?.map_err(|e| format!("S1: {e}"))?;
    ensure(stripe.has_copy("F"), "script: the slots have not gone back")
}

/// The first frames of a coded stripe are freed. Its last frame is live, and lies in the same fragments.
pub fn fragments_stay_until_their_whole_stripe_is_freed() -> Passed {
    let testbed = Testbed::reclaiming();
    let w = testbed.create_at(Lsn(STRIPE - format::FRAME - 4 * 4096))?;
    let pages: Vec<(u64, u8)> = (10..40).map(|page| (page, 7)).collect();
    for first in (0..9).map(|n| n * 30) {
        w.append(&pages.iter().map(|(page, byte)| (first + page, *byte)).collect::<Vec<_>>())?;
        w.land_on(ALL)?;
    }
    w.checkpoint(ALL)?;
    work(&w, Cold::TwoPlusFour)?;
    ensure(testbed.has("A", FRAGMENTS), "script: the stripe is not coded")?;
    dead_frames(&w, 2)?;
    reclaim(&w, ALL, || false)?;
    let freed = w.shared.replicator().punching().punchable().clone();
    let is_part = freed.touches(Lsn::NONE, Lsn(STRIPE)) && !freed.holds(Lsn(STRIPE - 1));
    ensure(is_part, &format!("script: no part of the stripe is freed: {freed:?}"))?;
    testbed.read_only("ABC").map(drop)
}

/// F goes away before its turn to go back. The bit must stay, because F has nothing but its fragment.
pub fn the_bit_stays_until_all_slots_have_gone_back() -> Passed {
    let (stripe, w) = FirstStripe::coded()?;
    let testbed = stripe.testbed.clone();
    w.hook(move |call| {
        if call.is(Op::Punch, FRAGMENTS) && call.slot == slot("E") {
            testbed.fail_all_calls("F");
        }
        CallFate::Proceed
    });
    work(&w, Cold::Off)?;
    ensure(stripe.has_copy("E") && !stripe.has_copy("F"), "script: F has not stayed behind")?;
    let is_on = || w.shared.replicator().copies().cold().is_on();
    ensure(is_on(), "R1: the superblocks hide the fragments of a slot")?;
    stripe.testbed.fail_all_calls("");
    w.tick(20_000)?;
    stripe.change(&w, Cold::Off)?;
    ensure(!is_on() && stripe.has_copy("F"), "L1: the stripe has not gone back")
}
