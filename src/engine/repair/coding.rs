//! Chooses the next stripe to convert between copies and fragments. A *pass* moves up the cold log: it surveys the
//! slots' files, queues the stripes that have the wrong form, and later retries the stripes that it had to skip.

use crate::base::backoff::Backoff;
use crate::base::bugs::seeded_bug;
use crate::base::lsn::{Lsn, SLOTS, Slot, SlotSet};
use crate::engine::checkpoint::freed::{FreedRanges, bytes_in};
use crate::engine::format::stripe::STRIPE;
use crate::engine::format::superblock::{ColdSetting, Geometry};
use crate::engine::quorum::epochs::EpochEntry;
use crate::engine::repair::scheduler::part_at;
use crate::health::Gap;
use std::collections::VecDeque;
use std::time::Duration;

/// The maximum number of stripes that are checked at once for whether they are stored as full copies or as fragments.
const SURVEY_MAX: u64 = 1024;
/// The delay before skipped stripes are retried. It doubles until a stripe is converted successfully.
const BACKOFF: Backoff = Backoff::new(Duration::from_millis(100), Duration::from_secs(60));
/// Log is erasure coded once it has been cold for one to two times this duration. Much of it is obsolete by then.
const CODING_AGE: Duration = Duration::from_secs(60);
/// Cold log normally waits for `CODING_AGE` before it is erasure coded. At most this many bytes may be waiting, or a
/// sixteenth of the entire log if that is more. The excess is erasure coded at once.
const YOUNG_MAX: u64 = 256 << 20;

/// The parts of a stripe that a slot has, in its segment and in its fragment file. The data may be damaged or incomplete.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct StripePlace {
    pub has_copy: bool,
    pub fragment_bytes: u64,
}

/// The advice in messages about a stripe that cannot be converted because of damage or a gap.
const REPAIR_ADVICE: &str = "`quorate repair` fixes it, or reports why it cannot";

/// Why a stripe cannot be converted between full copies and fragments now.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum CodingError {
    #[error("slot {0} is unavailable, and all six are needed; `quorate info --check` shows what to do")]
    Away(Slot),
    #[error("slot {0} is missing part of the log; {REPAIR_ADVICE}")]
    Incomplete(Slot),
    #[error("the disk of slot {0} is full; free 20 MiB there")]
    Full(Slot),
    #[error("slot {0} has failed: {1}")]
    Failed(Slot, String),
    #[error("the log at LSN {0} is damaged; {REPAIR_ADVICE}")]
    Damaged(Lsn),
    #[error("an open view is reading freed log at LSN {0}; close it")]
    Held(Lsn),
    #[error("repair is paused; resume it")]
    Paused,
}

/// The state of the volume from which the next step of erasure coding is chosen.
pub struct CodingFacts<'a> {
    pub now: Duration,
    pub setting: ColdSetting,
    pub geometry: Geometry,
    pub epoch: u64,
    pub kept: &'a [EpochEntry],
    pub freed: &'a FreedRanges,
    /// The freed ranges that no view reads.
    pub punchable: &'a FreedRanges,
    /// Stripes below this address are due for conversion between full copies and fragments. The address is at or below
    /// the redo point.
    pub due: Lsn,
    /// The slots that are available for converting stripes.
    pub usable: SlotSet,
    /// Whether a slot may lack any log in a range.
    pub lacks: &'a dyn Fn(Slot, Gap) -> bool,
    /// True while repair is filling gaps. Erasure coding then waits at a stripe that has a gap, instead of skipping it.
    pub is_repair_running: bool,
    /// True if no earlier writer is alive, and no write of an earlier writer can still reach a disk (K6).
    pub is_quiet: bool,
    /// Erasure coding should yield to running commits, because it is not urgent.
    pub yields_to_commits: bool,
}

impl CodingFacts<'_> {
    /// Why a range cannot be converted between full copies and fragments, if a slot is unavailable or has a gap in it
    /// (K4).
    fn obstacle(&self, range: Gap) -> Option<CodingError> {
        let away = SlotSet::ALL.minus(self.usable).iter().next().map(CodingError::Away);
        seeded_bug!(SwapBesideGap: return away);
        away.or_else(|| Slot::ALL.into_iter().find(|slot| (self.lacks)(*slot, range)).map(CodingError::Incomplete))
    }

    /// Whether converting a stripe back to copies must wait for a view. The conversion omits freed groups, which the
    /// view may still read.
    fn is_held(&self, at: Lsn) -> bool {
        let mut frames = (0..STRIPE).step_by(crate::base::lsn::format::FRAME as usize).map(|offset| at + offset);
        self.setting.is_reverting() && frames.any(|frame| self.freed.holds(frame) && !self.punchable.holds(frame))
    }
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub enum PassStep {
    Survey {
        from: Lsn,
        stripes: usize,
    },
    Swap(Lsn),
    /// All six slots hold only full copies and no fragments, so the volume can now switch to another erasure code
    /// (K13).
    Reverted,
    /// Converting stripes must wait for repair to fill a gap, or for earlier writers to end.
    Wait,
    Stuck(CodingError),
    /// All stripes that are due for conversion are stored as the cold log setting demands.
    Done,
}

#[derive(Debug)]
pub struct CodingPass {
    /// The slots that were available, and the cold log setting that applied, when the current pass of erasure coding
    /// over the log began.
    begun_with: (SlotSet, ColdSetting),
    /// The address up to which the current pass of erasure coding has checked whether stripes are stored as full copies
    /// or as fragments.
    at: Lsn,
    queue: VecDeque<Lsn>,
    skipped: Option<SkippedStripes>,
    backoff: Backoff,
    /// After a slot's failure, no stripe is checked or converted before this time.
    paused_until: Duration,
    /// The end of the highest stripe that was seen with a fragment.
    pub coded_below: Lsn,
}

#[derive(Debug)]
struct SkippedStripes {
    first: Lsn,
    count: u64,
    why: CodingError,
    retry_at: Duration,
}

fn stripe(at: Lsn) -> Gap {
    Gap { from: at, to: at + STRIPE }
}

impl Default for CodingPass {
    fn default() -> CodingPass {
        CodingPass {
            begun_with: Default::default(),
            at: Lsn::default(),
            queue: VecDeque::new(),
            skipped: None,
            backoff: BACKOFF,
            paused_until: Duration::ZERO,
            coded_below: Lsn::default(),
        }
    }
}

impl CodingPass {
    pub fn begin_again(&mut self) {
        *self = CodingPass { coded_below: self.coded_below, ..CodingPass::default() };
    }

    /// The next step of erasure coding in its pass over the cold log. The answer stays the same until the caller
    /// reports that work as finished, or `facts` changes.
    pub fn next(&mut self, facts: &CodingFacts<'_>) -> PassStep {
        if self.begun_with != (facts.usable, facts.setting) {
            self.begin_again();
            self.begun_with = (facts.usable, facts.setting);
        }
        if let Some(skipped) = &self.skipped
            && facts.now < self.paused_until
        {
            return PassStep::Stuck(skipped.why.clone());
        }
        while let Some(&at) = self.queue.front() {
            match facts.obstacle(stripe(at)) {
                _ if bytes_in(facts.kept, at, at + STRIPE) == 0 => drop(self.queue.pop_front()),
                Some(CodingError::Incomplete(_)) if facts.is_repair_running => return PassStep::Wait,
                Some(why) => self.skip(at, why, facts.now),
                None if facts.is_held(at) => self.skip(at, CodingError::Held(at), facts.now),
                None if !facts.is_quiet => return PassStep::Wait,
                None => return PassStep::Swap(at),
            }
        }
        if let Some(skipped) = self.skipped.take_if(|skipped| skipped.is_due(facts)) {
            self.at = self.at.min(skipped.first);
        }
        if self.at < facts.due
            && facts.usable != SlotSet::NONE
            && let Some(part) = part_at(facts.kept, self.at, facts.due, 1)
        {
            let from = part.from.floor(STRIPE);
            let to = facts.due.min((from + 1).ceil(facts.geometry.pg_size));
            return PassStep::Survey { from, stripes: ((to - from) / STRIPE).min(SURVEY_MAX) as usize };
        }
        if let Some(skipped) = &self.skipped {
            return PassStep::Stuck(skipped.why.clone());
        }
        if !facts.setting.is_reverting() {
            return PassStep::Done;
        }
        seeded_bug!(BitClearedEarly: return PassStep::Reverted);
        match facts.obstacle(Gap { from: Lsn::NONE, to: facts.due }) {
            Some(CodingError::Incomplete(_)) if facts.is_repair_running => PassStep::Wait,
            Some(why) => PassStep::Stuck(why),
            None if facts.is_quiet => PassStep::Reverted,
            None => PassStep::Wait,
        }
    }

    /// Queues the stripes from `from` on that must be converted between full copies and fragments. `places` says what
    /// each slot stores of those stripes. Returns the gaps that this reveals (K9).
    pub fn surveyed(
        &mut self,
        from: Lsn,
        places: &[Vec<StripePlace>; SLOTS],
        facts: &CodingFacts<'_>,
    ) -> Vec<(Slot, Gap)> {
        let mut gaps = Vec::new();
        for i in 0..places.iter().map(Vec::len).max().unwrap_or(0) {
            let at = from + i as u64 * STRIPE;
            self.at = at + STRIPE;
            if bytes_in(facts.kept, at, self.at) == 0 {
                continue;
            }
            let found = || Slot::ALL.into_iter().filter_map(|slot| Some((slot, *places[slot.index()].get(i)?)));
            let longest = found().map(|(_, place)| place.fragment_bytes).max().unwrap_or(0);
            let is_short = |place: &StripePlace| place.fragment_bytes < longest.max(1);
            let without =
                found().filter(|(slot, place)| !place.has_copy && is_short(place) && !(facts.lacks)(*slot, stripe(at)));
            gaps.extend(without.map(|(slot, _)| (slot, stripe(at))));
            if longest > 0 {
                self.coded_below = self.coded_below.max(self.at);
            }
            let has_work = match longest {
                _ if facts.setting.is_reverting() => longest > 0,
                0 => !facts.freed.touches(at, self.at),
                _ => found().any(|(_, place)| place.has_copy),
            };
            if has_work {
                self.queue.push_back(at);
            }
        }
        gaps
    }

    /// Records that the stripe at `at` has been converted between full copies and fragments.
    pub fn swapped(&mut self, at: Lsn) {
        self.queue.pop_front_if(|first| *first == at);
        self.coded_below = self.coded_below.max(at + STRIPE);
        if self.skipped.is_none() {
            self.backoff.reset();
        }
    }

    /// Postpones the erasure coding work at `at`: either converting that stripe between full copies and fragments, or
    /// checking how the stripes from there on are stored.
    pub fn skip(&mut self, at: Lsn, why: CodingError, now: Duration) {
        self.queue.pop_front_if(|first| *first == at);
        // After a slot's failure, no stripe is converted for a while, because the next one would fail as well.
        let is_of_slot = matches!(why, CodingError::Full(_) | CodingError::Failed(..));
        if self.skipped.is_none() || is_of_slot {
            self.backoff.advance();
        }
        let retry_at = now + self.backoff.last();
        if is_of_slot {
            self.paused_until = retry_at;
        }
        let skipped = self.skipped.get_or_insert(SkippedStripes { first: at, count: 0, why, retry_at });
        skipped.first = skipped.first.min(at);
        skipped.count += 1;
    }

    /// Makes the current pass of erasure coding check again how a stripe is stored, because repair has changed that
    /// stripe.
    pub fn resurvey(&mut self, at: Lsn) {
        if at < self.at && !self.queue.contains(&at) {
            self.at = at;
            self.queue.retain(|queued| *queued < at);
        }
    }

    /// Called when freed log was punched. Retries the stripes that could not be converted because of a full disk or an
    /// open view.
    pub fn has_space_again(&mut self) {
        if let Some(skipped) = &self.skipped
            && matches!(skipped.why, CodingError::Full(_) | CodingError::Held(_))
        {
            self.end_pause();
        }
    }

    /// Retries skipped stripes at once, because the cause of their failure may be gone.
    pub fn end_pause(&mut self) {
        self.paused_until = Duration::ZERO;
        self.backoff.reset();
        if let Some(skipped) = &mut self.skipped {
            skipped.retry_at = Duration::ZERO;
        }
    }

    /// The time at which skipped stripes are retried. None if they wait for an unavailable slot, whose return starts a
    /// new pass over the cold log.
    pub fn retry_at(&self, now: Duration) -> Option<Duration> {
        let skipped = self.skipped.as_ref().filter(|skipped| !matches!(skipped.why, CodingError::Away(_)))?;
        Some(if now < self.paused_until { self.paused_until } else { skipped.retry_at })
    }

    /// Whether all stripes below `to` are stored as the setting demands: as full copies, or as fragments.
    pub fn is_past(&self, to: Lsn) -> bool {
        let left = self.queue.front().copied().into_iter().chain(self.skipped.as_ref().map(|skipped| skipped.first));
        left.fold(self.at, Lsn::min) >= to
    }

    /// The bytes of log below `to` that may still need converting between full copies and fragments.
    pub fn bytes_left(&self, kept: &[EpochEntry], to: Lsn) -> u64 {
        let queued = self.queue.iter().filter(|at| **at < to).count() as u64;
        let skipped = self.skipped.as_ref().filter(|skipped| skipped.first < to);
        let stripes = queued + skipped.map_or(0, |skipped| skipped.count);
        (stripes * STRIPE + bytes_in(kept, self.at, to)).min(bytes_in(kept, Lsn::NONE, to))
    }
}

impl SkippedStripes {
    fn is_due(&self, facts: &CodingFacts<'_>) -> bool {
        match self.why {
            CodingError::Away(_) => facts.usable == SlotSet::ALL,
            CodingError::Incomplete(_) if facts.obstacle(stripe(self.first)).is_none() => true,
            _ => facts.now >= self.retry_at,
        }
    }
}

/// Tracks which part of the cold log was written long enough ago to be erasure coded.
#[derive(Debug)]
pub struct LogAge {
    old_below: Lsn,
    /// An address, and the time at which the log below it will be old enough to be erasure coded.
    aging: Option<(Lsn, Duration)>,
    settled: Lsn,
}

impl LogAge {
    /// Starts tracking how long ago the cold log was written. Earlier processes wrote the log below `settled`, and it
    /// counts as old enough to be erasure coded.
    pub fn new(settled: Lsn) -> LogAge {
        LogAge { old_below: settled, aging: None, settled }
    }

    /// Lets the log below `to` be erasure coded as soon as it is cold, without the usual delay.
    pub fn hurry(&mut self, to: Lsn) {
        self.old_below = self.old_below.max(to);
    }

    /// The address below which stripes are old enough to be erasure coded.
    pub fn due(&mut self, settled: Lsn, kept: &[EpochEntry], now: Duration) -> Lsn {
        if std::mem::replace(&mut self.settled, settled) != settled {
            let young_max = YOUNG_MAX.max(bytes_in(kept, Lsn::NONE, settled) / 16);
            self.hurry(self.old_below + bytes_in(kept, self.old_below, settled).saturating_sub(young_max));
        }
        if let Some((to, _)) = self.aging.take_if(|(_, at)| now >= *at) {
            self.hurry(to);
        }
        if self.aging.is_none() && self.old_below < settled.floor(STRIPE) {
            self.aging = Some((settled, now + CODING_AGE));
        }
        self.old_below.min(settled).floor(STRIPE)
    }

    /// The time at which more log becomes old enough to be coded.
    pub fn next_at(&self) -> Option<Duration> {
        self.aging.map(|(_, at)| at)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::cold::Cold;
    use crate::base::lsn::format::{FRAME, PG_DEFAULT};
    use crate::engine::checkpoint::freed::LogRange;

    const COPY: StripePlace = StripePlace { has_copy: true, fragment_bytes: 0 };
    const FRAGMENT: StripePlace = StripePlace { has_copy: false, fragment_bytes: 8192 };
    const KEPT: [EpochEntry; 1] = [EpochEntry { epoch: 1, begin: Lsn(4096), end: Lsn::MAX }];
    type FactsChange = fn(&mut CodingFacts<'_>);

    /// The step after a survey of one stripe, and the slots that were found to lack it.
    fn after_survey(
        first: StripePlace,
        others: StripePlace,
        is_freed: bool,
        changes: &[FactsChange],
    ) -> (PassStep, usize) {
        let id = uuid::Uuid::nil();
        let frame = is_freed.then_some(LogRange { from: Lsn(FRAME), to: Lsn(2 * FRAME) });
        let mut facts = CodingFacts {
            now: Duration::ZERO,
            setting: ColdSetting::default().with(Cold::TwoPlusFour),
            geometry: Geometry {
                volume: id,
                log: id,
                page_size: 4096,
                block_size: 4096,
                pg_size: PG_DEFAULT,
                is_fork: false,
            },
            epoch: 1,
            kept: &KEPT,
            freed: &FreedRanges::from_ranges(frame.into_iter().collect()).unwrap(),
            punchable: &FreedRanges::default(),
            due: Lsn(STRIPE),
            usable: SlotSet::ALL,
            lacks: &|_, _| false,
            is_repair_running: false,
            is_quiet: true,
            yields_to_commits: false,
        };
        changes.iter().for_each(|change| change(&mut facts));
        let mut pass = CodingPass::default();
        assert_eq!(pass.next(&facts), PassStep::Survey { from: Lsn::NONE, stripes: 1 });
        let gaps = pass.surveyed(Lsn::NONE, &Slot::ALL.map(|s| vec![if s.0 == 0 { first } else { others }]), &facts);
        (pass.next(&facts), gaps.len())
    }

    #[test]
    fn a_stripe_swaps_only_while_all_six_slots_have_it() {
        use PassStep::{Done, Reverted, Stuck, Swap, Wait};
        let away: FactsChange = |f| f.usable = SlotSet::ALL.without(Slot(5));
        let gap: FactsChange = |f| f.lacks = &|slot, _| slot == Slot(4);
        let off: FactsChange = |f| f.setting = f.setting.with(Cold::Off);
        let table: &[(StripePlace, StripePlace, bool, &[FactsChange], PassStep)] = &[
            (COPY, COPY, false, &[], Swap(Lsn::NONE)),
            (COPY, FRAGMENT, true, &[], Swap(Lsn::NONE)),
            (FRAGMENT, FRAGMENT, false, &[], Done),
            (COPY, COPY, true, &[], Done),
            (COPY, COPY, false, &[away], Stuck(CodingError::Away(Slot(5)))),
            (COPY, COPY, false, &[gap], Stuck(CodingError::Incomplete(Slot(4)))),
            (COPY, COPY, false, &[gap, |f| f.is_repair_running = true], Wait),
            (COPY, COPY, false, &[|f| f.is_quiet = false], Wait),
            (FRAGMENT, COPY, false, &[off], Swap(Lsn::NONE)),
            (FRAGMENT, COPY, true, &[off], Stuck(CodingError::Held(Lsn::NONE))),
            (COPY, COPY, false, &[off], Reverted),
            (COPY, COPY, false, &[off, away], Stuck(CodingError::Away(Slot(5)))),
            (COPY, COPY, false, &[off, gap], Stuck(CodingError::Incomplete(Slot(4)))),
        ];
        for (row, (first, others, is_freed, changes, want)) in table.iter().enumerate() {
            assert_eq!(after_survey(*first, *others, *is_freed, changes), (want.clone(), 0), "row {row}");
        }
    }

    #[test]
    fn a_slot_with_neither_form_has_a_gap() {
        for first in [StripePlace::default(), StripePlace { fragment_bytes: 4096, ..FRAGMENT }] {
            assert_eq!(after_survey(first, FRAGMENT, false, &[]).1, 1);
        }
    }

    #[test]
    fn young_log_waits_unless_there_is_much_of_it() {
        let mut age = LogAge::new(Lsn(STRIPE));
        assert_eq!(age.due(Lsn(3 * STRIPE), &KEPT, Duration::ZERO), Lsn(STRIPE));
        assert_eq!(age.due(Lsn(3 * STRIPE), &KEPT, CODING_AGE), Lsn(3 * STRIPE));
        assert_eq!(age.next_at(), None);
        assert_eq!(age.due(Lsn(5 * STRIPE + YOUNG_MAX), &KEPT, CODING_AGE), Lsn(5 * STRIPE));
    }
}
