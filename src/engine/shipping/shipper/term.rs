//! How a shipper takes a term, and when it yields to another process.

use super::rivals::{Contender, RivalStep, Terms};
use super::stage::ShipperStage;
use super::{RETRY_DELAY_MIN, SECOND, Shipper};
use crate::base::backoff::Backoff;
use crate::base::clock;
use crate::base::lsn::Lsn;
use crate::engine::format::superblock::Geometry;
use crate::engine::remote::home::Home;
use crate::engine::remote::lease::{RENEWALS, Renewal};
use crate::engine::remote::log::{self, RemoteLog};
use crate::engine::remote::log_object::{LOG_MAX, LogObjectHeader, Position};
use crate::engine::remote::objects::{CLAIMS, ClaimPurpose, KEEP, LINEAGES, Lineage, LogObjectName};
use crate::engine::remote::ownership::{self, BucketOwner, Claimed};
use crate::engine::remote::prune;
use crate::engine::shipping::claimant::{Claimant, ResumePoint};
use crate::engine::shipping::cutter::{Cutter, HeaderFields};
use crate::engine::shipping::error::BackupError;
use crate::engine::shipping::gate::ShipperRights;
use crate::engine::shipping::origin::ShipperOrder;
use crate::engine::shipping::{BackupResult, departure, wall_seconds};
use crate::error::RemoteError;
use std::time::Duration;

/// Expired states are pruned once in this many seconds, or four times per retention period if that is more often.
const PRUNE_EVERY: u64 = 24 * 3600;
/// If a one-time backup has taken over the bucket, this shipper waits at most this long before it takes the bucket
/// back.
const SINGLE_RUN_WAIT_MAX: Duration = Duration::from_secs(2);

/// The lineage of a new backup.
pub fn first_lineage(geometry: Geometry, home: Home) -> Lineage {
    Lineage {
        term: 0,
        geometry,
        promoted: 0,
        horizon: Lsn::NONE,
        pruned: 0,
        begun: wall_seconds(),
        spans: Vec::new(),
        branches: Vec::new(),
        keep: None,
        forks: Vec::new(),
        lease: None,
        home,
        check_period: Duration::ZERO,
        untold: Vec::new(),
        format: crate::base::lsn::format::VERSION,
    }
}

/// How many of the seconds since the last upload count toward the retention period `keep`. An interval of over a day is
/// not counted in full. It may come from a wrong clock, and a wrong clock must not make all past states expire.
fn counted_pause(uploaded: u64, now: u64, keep: u64) -> u64 {
    let pause = now.saturating_sub(uploaded);
    if pause <= PRUNE_EVERY { pause } else { pause.min(keep.div_ceil(2)) }
}

impl Shipper<'_> {
    /// Reads the bucket, and finds where this volume continues its log. A term is taken only if the lineage must change
    /// at once.
    pub(super) fn attach(&mut self) -> BackupResult<Position> {
        if self.origin.reader().key_store.list().is_none() && !self.backup.allows_plain() {
            return Err(RemoteError::Plain { bucket: self.calls.name() }.into());
        }
        let (geometry, files) = (self.origin.reader().geometry(), &self.origin.azs().backup);
        let is_first = !self.was_attached && !geometry.is_fork;
        let is_new_here = is_first && files.note.as_ref().is_none_or(|it| it.bucket != self.note.bucket);
        if is_new_here && files.fence.is_none() {
            files.ended.iter().for_each(|ended| self.note.replace(ended));
            if let Some(former) = self.departure().replaced_in(&self.note.untold) {
                return Err(self.replaced_in(former));
            }
        }
        let (log, last) = self.resume_point_after_asking()?;
        if log.as_ref().is_some_and(|log| log.head.is_some()) && last.is_none() {
            self.check_new_upload()?;
        }
        self.note.proved = log::last_restore_test(&self.calls, wall_seconds())?;
        let begun = log.as_ref().map_or_else(wall_seconds, |log| log.lineage.begun);
        self.maintenance.next_test = begun.max(self.note.proved).saturating_add(self.backup.drill.as_secs());
        let is_own = log.as_ref().is_some_and(|log| log.lineage.geometry.volume == self.origin.reader().volume());
        // An upload becomes part of the bucket's log only after a fence check. The previous shipper may have ended
        // before that check for its last uploads. If another process has claimed the next term by now, those uploads
        // count only once a new lineage includes them.
        let unconfirmed = log.as_ref().filter(|log| log.end() > self.note.position);
        let is_outbid = match unconfirmed {
            Some(log) => !log::is_newest(&self.calls, log.lineage.term)?,
            None => false,
        };
        // The previous shipper may have uploaded its log to an older copy of the bucket. The bucket's log then has a
        // hole.
        let may_have_hole = is_own && last.is_some();
        if let Some(log) = unconfirmed
            && may_have_hole
            && self.note.position > log.lineage.horizon
        {
            log.header_below(self.note.position)?;
        }
        if is_new_here && log.is_some() {
            departure::come_back(&self.calls.0)?;
        }
        let position = self.resume_from(log.as_ref(), last.as_deref())?;
        // Take a term at once, even if there is no new log, to take over another volume's backup, to leave the terms of
        // an older copy behind, and to store new settings or a new home.
        let is_changed = |RemoteLog { lineage, .. }: &RemoteLog| {
            self.retention_secs(lineage) != lineage.keep.unwrap_or(KEEP)
                || self.next_lease(lineage) != lineage.lease
                || lineage.lease.is_none() && self.next_check_period(lineage) != lineage.check_period
                || self.home != lineage.home
                || self.note.term > lineage.term
        };
        let must_take = log.as_ref().is_some_and(|log| !is_own || log.end() != position.end || is_changed(log));
        if let Some(log) = &log {
            self.inherit_former_buckets(&log.lineage.untold);
            self.forks.listed.clone_from(&log.lineage.forks);
            self.forks.keep = self.retention_secs(&log.lineage);
        }
        // Taking a new term would delay the commits that wait for the bucket, so reuse the term of the standby's
        // promotion. Take a new one only if the promotion cut off log that the bucket still keeps. That log's retention
        // period starts only when a new lineage is written.
        if let Some(promoted) = self.backup.promoted.take()
            && !must_take
            && !is_outbid
            && self.lease().is_some()
            && let Some(RemoteLog { lineage, .. }) = &log
            && lineage.term == promoted
            && lineage.branches.is_empty()
            && lineage.first().from == position.end
        {
            self.rivals.own_up_to = Some(lineage.term);
            self.stage = ShipperStage::shipping(BucketOwner::new(self.calls.clone(), lineage.clone()), position);
            self.acknowledge(0);
        }
        if let Some(log) = log
            && is_own
        {
            self.note.term = self.note.term.max(log.lineage.term);
        }
        self.note.error = self.maintenance.error();
        if (must_take || is_outbid)
            && let Err(e) = self.take_term()
        {
            self.stage.fall_back(None);
            return Err(e);
        }
        self.send_note();
        self.was_attached = true;
        if is_first {
            self.announce_departure();
            self.hear_former_buckets(is_new_here)?;
        }
        self.origin.expect_verdict(None);
        Ok(self.stage.position().unwrap_or(position))
    }

    /// Fails if an upload of the whole volume would be refused, before its term ends the bucket's present log.
    /// Unencrypted pages are the oldest ones, so they are in its first log object.
    fn check_new_upload(&self) -> BackupResult<()> {
        if self.allows_plain() {
            return Ok(());
        }
        let (reader, start) = (self.origin.reader(), Position::default());
        let fields = HeaderFields { term: 0, uploaded: 0, age: 0, audit: Default::default() };
        let first =
            Cutter::new(reader, &start, Lsn::NONE).cut(reader, &start, self.origin.durable()?, LOG_MAX, &fields)?;
        match first {
            Some(object) if object.has_plain_pages => Err(RemoteError::Plain { bucket: self.calls.name() }.into()),
            _ => Ok(()),
        }
    }

    fn resume_from(&mut self, log: Option<&RemoteLog>, last: Option<&LogObjectHeader>) -> BackupResult<Position> {
        if let Some(log) = log
            && let Some(head) = &log.head
        {
            let head = head.position;
            // Both this process and the bucket record the time since the backup began. Prefer this process's value,
            // because jumps of the wall clock do not affect it.
            if head.age > self.age() || self.stage.position().is_none() {
                self.age = (
                    head.age + counted_pause(head.uploaded, wall_seconds(), self.retention_secs(&log.lineage)),
                    clock::now(),
                );
            }
        }
        // A lineage records a lower bound for the time since the backup began. Use that bound even if the lineage has
        // no log objects.
        if let Some(log) = log.filter(|log| log.lineage.pruned > self.age()) {
            self.age = (log.lineage.pruned, clock::now());
        }
        let position = last.map_or_else(Position::default, |last| last.position);
        let goal = self.claimant().next_goal(log, &position)?;
        self.cutter = Cutter::new(self.origin.reader(), &position, goal);
        self.stage = ShipperStage::Attached(position);
        Ok(position)
    }

    pub(super) fn claimant(&self) -> Claimant<'_> {
        Claimant {
            calls: &self.calls,
            own: &self.origin,
            term: self.note.term,
            shipped: self.note.shipped,
            home: &self.home,
            rights: ShipperRights {
                adopt: self.backup.adopt,
                anew: self.backup.anew,
                is_owner_silent: self.is_owner_silent,
            },
            goal: self.cutter.goal,
        }
    }

    pub(super) fn resume_point(&self) -> BackupResult<ResumePoint> {
        self.claimant().resume_point()
    }

    /// The retention period for past states, in seconds.
    pub(super) fn retention_secs(&self, lineage: &Lineage) -> u64 {
        self.backup.keep.map(|keep| keep.as_secs()).or(lineage.keep).unwrap_or(KEEP)
    }

    pub(super) fn is_time_to_prune(&self, lineage: &Lineage) -> bool {
        let keep = self.retention_secs(lineage);
        let is_shorter = keep < lineage.keep.unwrap_or(KEEP);
        self.age() > keep && (is_shorter || self.age() >= lineage.pruned + (keep / 4).clamp(1, PRUNE_EVERY))
    }

    /// States that were shipped before this time have expired. The time is in seconds since the backup began. Shipping
    /// times are recorded in whole seconds, so states are kept for one extra second.
    pub(super) fn cutoff(&self, lineage: &Lineage) -> u64 {
        self.age().saturating_sub(self.retention_secs(lineage) + 1)
    }

    /// Claims the next term, and writes its lineage.
    pub(super) fn take_term(&mut self) -> BackupResult<()> {
        let confirmed = self.stage.position();
        let result = self.claim_and_own();
        if result.is_err() {
            self.stage.fall_back(confirmed);
        }
        result
    }

    fn claim_and_own(&mut self) -> BackupResult<()> {
        let highest = self.wait_for_rivals()?;
        let last_term = ownership::skip_known_terms(&self.calls, highest, self.known_term(highest)?)?;
        let reader = self.origin.reader();
        let calls = self.calls.clone();
        self.stage.drop_term();
        self.rivals.own_up_to = Some(last_term + 1);
        let purpose = if self.backup.is_brief { ClaimPurpose::ShipOnce } else { ClaimPurpose::Ship };
        // Some reads are waiting for proof that no other process has taken over the bucket. A successful claim is such
        // a proof, so it lets those reads continue.
        let check = self.begin_check();
        let mut claimed = Claimed::after(&calls, last_term, reader.volume(), reader.history().last().epoch, purpose)?;
        // With synchronous commit, skip the test of the object store. It would delay the commits that are waiting for
        // this term, and the store was already tested when synchronous commit was switched on.
        if self.lease().is_none() {
            claimed.test_store()?;
        }
        let (log, last) = self.claimant().close_earlier_terms(&mut claimed)?;
        let position = self.resume_from(log.as_ref(), last.as_deref())?;
        let first = first_lineage(reader.geometry(), self.home.clone());
        let mut lineage = self.claimant().lineage(&claimed, log.as_ref(), last.as_deref(), first, self.age())?;
        let mut needed = None;
        lineage.lease = self.next_lease(&lineage);
        lineage.check_period = self.next_check_period(&lineage);
        lineage.untold.clone_from(&self.note.untold);
        let is_due = self.is_time_to_prune(&lineage);
        lineage.keep = self.backup.keep.map(|keep| keep.as_secs()).or(lineage.keep);
        if is_due && let Some(log) = &log {
            lineage.pruned = self.age();
            let cutoff = self.cutoff(&lineage);
            match prune::move_horizon(log, &mut lineage, cutoff) {
                // Report damage to old log objects as a failed deletion, but continue, because such damage must not
                // keep new commits out of the bucket.
                Err(e) if e.is_damage() => self.maintenance.start(None, move || Err(e.into())),
                moved => needed = moved?,
            }
        }
        self.fill_list(&mut lineage, log.is_none())?;
        if self.backup.anew {
            ownership::replace_lost_claims(&calls, last_term)?;
        }
        let owner = claimed.own(lineage)?;
        let lineage = owner.lineage.clone();
        self.stage = ShipperStage::shipping(owner, position);
        self.acknowledge(check);
        if let Some(term) = self.stage.term()
            && log.is_some()
        {
            let refusal = term.owner.remove_old_lineages().err();
            self.deleted(refusal);
        }
        self.listed_untold = Some(lineage.untold.clone());
        self.note.term = lineage.term;
        self.note.is_paused = false;
        self.backup.anew = false;
        self.backup.adopt = false;
        self.is_owner_silent = false;
        // The backup note may report a range of log that was never shipped. Clear that report if the states in the
        // range have expired, or if the new lineage does not cover the range.
        if lineage.horizon >= self.note.gap_below || position.floor < self.note.gap_below {
            self.note.gap_below = Lsn::NONE;
        }
        self.send_note();
        self.take_list(lineage.forks.clone());
        if let Some(needed) = needed {
            let spared = LogObjectName { term: lineage.term, from: Lsn::NONE };
            self.maintenance.start(None, move || Ok(prune::delete(&calls, &lineage, &needed, spared).map(drop)?));
        }
        Ok(())
    }

    /// The highest term that the bucket is known to have had. A renewal may be all that is left of an emptied bucket.
    fn known_term(&self, highest: u64) -> BackupResult<u64> {
        let may_be_emptied = highest == 0 && !self.origin.reader().geometry().is_fork;
        let number = if may_be_emptied { log::highest(&self.calls, RENEWALS)? } else { 0 };
        let renewal = if number > 0 { Renewal::read(&self.calls, number)?.flatten() } else { None };
        Ok(self.note.term.max(renewal.map_or(0, |renewal| renewal.term)))
    }

    /// Waits while another process has claimed a term but not written its lineage. Returns the highest term.
    fn wait_for_rivals(&mut self) -> BackupResult<u64> {
        let mut backoff = Backoff::new(RETRY_DELAY_MIN, 2 * SECOND);
        loop {
            let written = log::highest(&self.calls, LINEAGES)?;
            let highest = log::highest(&self.calls, CLAIMS)?.max(written);
            // Do not wait for other processes. Synchronous commits are waiting for this shipper, and no other process
            // has claimed a term since this volume last claimed one. The bucket's log is checked after the claim.
            if self.lease().is_some() && highest == self.note.term && written == highest {
                return Ok(highest);
            }
            let terms = Terms { claimed: highest, with_lineage: written };
            let claim =
                if self.rivals.must_read_claim(terms) { ownership::read_claim(&self.calls, highest)? } else { None };
            // An owner that answers late still keeps its backup.
            self.is_owner_silent &= self.rivals.own_up_to.is_none_or(|asked| asked >= highest);
            let checked = self.resume_point().map(drop);
            match self.rivals.step(clock::now(), &self.contender(), terms, claim, checked.as_ref().err()) {
                RivalStep::Claim => return Ok(highest),
                RivalStep::Fail => {
                    checked?;
                    return Ok(highest);
                }
                RivalStep::GiveUp { by } => {
                    self.stage.give_up();
                    // A writer must learn whether the other backup ships its log, or that of another instance.
                    return match checked {
                        Err(
                            e @ BackupError::Remote(
                                RemoteError::Diverged { .. }
                                | RemoteError::OtherVolume { .. }
                                | RemoteError::Copied { .. }
                                | RemoteError::InUse { .. },
                            ),
                        ) if !self.origin.is_awaited() => Err(e),
                        _ => Err(RemoteError::Outbid { bucket: self.calls.name(), term: highest, by }.into()),
                    };
                }
                RivalStep::Wait { by, .. } if self.origin.order() == ShipperOrder::Quit => {
                    return Err(RemoteError::Outbid { bucket: self.calls.name(), term: highest, by }.into());
                }
                RivalStep::Wait { left, is_promotion, .. } => {
                    if is_promotion && !std::mem::replace(&mut self.note.is_paused, true) {
                        self.send_note();
                    }
                    clock::sleep(backoff.advance().min(left));
                }
            }
        }
    }

    fn contender(&self) -> Contender {
        let reader = self.origin.reader();
        let stall_max = self.origin.options().stall_max;
        let synchronous_wait = self.lease().map(|lease| lease.min(stall_max / 2));
        Contender {
            volume: reader.volume(),
            // A writer that needs its own term for synchronous commit does not yield to another backup process of the
            // same epoch.
            first_rival_epoch: reader.history().last().epoch + u64::from(self.must_own().is_some()),
            runs_once: self.backup.is_brief,
            promotion_wait: synchronous_wait.unwrap_or(self.backup.promotion_wait(stall_max)),
            single_run_wait: synchronous_wait.unwrap_or(SINGLE_RUN_WAIT_MAX.min(self.backup.rpo / 2)),
            other_wait: synchronous_wait.unwrap_or(self.backup.claim_wait),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_clock_that_is_far_ahead_ages_a_backup_by_half_of_keep_at_most() {
        const DAY: u64 = 24 * 3600;
        for (now, keep, pause) in [(0, KEEP, 0), (160, 10, 60), (3650 * DAY, 90 * DAY, 45 * DAY), (9 * DAY, 10, 5)] {
            assert_eq!(counted_pause(100, now, keep), pause);
        }
    }
}
