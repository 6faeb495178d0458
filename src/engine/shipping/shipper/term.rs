//! How a shipper gets a term: whether its volume may go on with the bucket's log, and when it gives way to another
//! process.

use super::{DELETER, RETRY, SECOND, Shipper};
use crate::base::backoff::Backoff;
use crate::base::clock;
use crate::base::lsn::Lsn;
use crate::engine::format::superblock::Geometry;
use crate::engine::remote::log::{self, RemoteLog};
use crate::engine::remote::objects::{CLAIMS, Claim, KEEP, LINES, Line, PieceName, Purpose, STANDS_IN};
use crate::engine::remote::owner::{self, Claimed, Owner};
use crate::engine::remote::piece::{PieceHeader, Position};
use crate::engine::remote::prune;
use crate::engine::shipping::cutter::Cutter;
use crate::engine::shipping::origin::Order;
use crate::engine::shipping::{Outcome, judge, wall_seconds};
use crate::engine::snapshots::unshipped::next_stretch;
use crate::error::RemoteError;
use std::sync::Arc;
use std::time::{Duration, Instant};

/// The horizon moves once in this many seconds, or four times within the time to keep if that is shorter.
const PRUNE_EVERY: u64 = 24 * 3600;
/// The longest wait for a backup that is run once, before this one takes the term back.
const PASSING_MAX: Duration = Duration::from_secs(2);

/// A shipper's knowledge of other processes that want the backup.
#[derive(Default)]
pub(super) struct Rivals {
    /// The terms above this one are those of others. None before this process has claimed one.
    own_up_to: Option<u64>,
    /// The last claim that was waited for, and since when. An error of the bucket does not begin the wait again.
    awaited: Option<(u64, Instant)>,
    /// Another process has written a line, so this one ends.
    pub has_lost: bool,
    /// A note could not be written, and that was reported.
    pub cannot_tell: bool,
}

impl Rivals {
    pub fn outbid(&mut self, term: u64) {
        self.own_up_to = Some(term - 1);
    }
}

/// The bucket's log, and the last piece of it that the volume goes on from.
type Footing = (Option<RemoteLog>, Option<Arc<PieceHeader>>);

/// The line of a new backup.
pub fn first_line(geometry: Geometry) -> Line {
    let (spans, branches, keep, forks) = Default::default();
    Line {
        term: 0,
        geometry,
        promoted: 0,
        horizon: Lsn::NONE,
        pruned: 0,
        begun: wall_seconds(),
        spans,
        branches,
        keep,
        forks,
        lease: None,
        must_be_closed: false,
    }
}

/// The part of the time since an upload that counts towards `keep`. A pause of more than a day may be a wrong clock,
/// which must not delete all states.
fn counted_pause(uploaded: u64, now: u64, keep: u64) -> u64 {
    let pause = now.saturating_sub(uploaded);
    if pause <= PRUNE_EVERY { pause } else { pause.min(keep.div_ceil(2)) }
}

impl Shipper<'_> {
    /// Reads the bucket, and claims nothing.
    pub(super) fn attach(&mut self) -> Outcome<Position> {
        if self.origin.reader().key_store.list().is_none() && !self.backup.allows_plain() {
            return Err(RemoteError::Plain { bucket: self.calls.name() }.into());
        }
        let (log, last) = self.footing()?;
        self.note.proved = log::last_drill(&self.calls, wall_seconds())?;
        let begun = log.as_ref().map_or_else(wall_seconds, |log| log.line.begun);
        self.next_drill = begun.max(self.note.proved).saturating_add(self.backup.drill.as_secs());
        let is_own = log.as_ref().is_some_and(|log| log.line.geometry.volume == self.origin.reader().volume());
        // The last process may have ended before its fence check. If that finds a claim now, only a new line makes its
        // pieces count.
        let uncounted = log.as_ref().filter(|log| log.end() > self.note.position);
        let is_outbid = uncounted.map_or(Ok(false), |log| log::is_newest(&self.calls, log.line.term).map(|is| !is))?;
        // It may also have added to an older copy of the bucket, and so behind a hole.
        let may_have_hole = is_own && last.is_some();
        if let Some(log) = uncounted.filter(|log| may_have_hole && self.note.position > log.line.horizon) {
            log.header_below(self.note.position)?;
        }
        let position = self.stand_on(log.as_ref(), last.as_deref())?;
        // An adoption, another time to keep and another mode are stored at once, also without new log.
        let is_changed = |RemoteLog { line, .. }: &RemoteLog| {
            self.keep(line) != line.keep.unwrap_or(KEEP) || self.next_lease(line) != line.lease
        };
        let must_take = log.as_ref().is_some_and(|log| !is_own || log.end() != position.end || is_changed(log));
        if let Some(log) = &log {
            self.forks.listed.clone_from(&log.line.forks);
            self.forks.keep = self.keep(&log.line);
        }
        // Commits wait, so the term of a promotion goes on. But only a new line can date branches.
        let promoted = self.backup.promoted.take().filter(|_| !must_take && !is_outbid && self.lease().is_some());
        let line =
            log.as_ref().map(|log| &log.line).filter(|line| Some(line.term) == promoted && line.branches.is_empty());
        if let Some(line) = line.filter(|line| line.first().from == position.end) {
            self.term.own_up_to = Some(line.term);
            self.owner = Some(Owner::new(self.calls.clone(), line.clone()));
            self.acknowledge(0);
        }
        self.note.term = log.filter(|_| is_own).map_or(self.note.term, |log| log.line.term);
        self.note.trouble = self.chore_trouble();
        if must_take || is_outbid {
            self.take_term().inspect_err(|_| self.position = None)?;
        }
        self.was_attached = true;
        self.tell();
        Ok(self.position.unwrap_or(position))
    }

    fn stand_on(&mut self, log: Option<&RemoteLog>, last: Option<&PieceHeader>) -> Outcome<Position> {
        if let Some((log, head)) = log.and_then(|log| Some((log, log.head.as_ref()?.position))) {
            // This process's own count knows no jumps of the clock.
            if head.age > self.age() || self.position.is_none() {
                self.age =
                    (head.age + counted_pause(head.uploaded, wall_seconds(), self.keep(&log.line)), clock::now());
            }
        }
        // A line without a piece knows its age as well.
        if let Some(log) = log.filter(|log| log.line.pruned > self.age()) {
            self.age = (log.line.pruned, clock::now());
        }
        let position = last.map_or_else(Position::default, |last| last.position);
        let goes_on = log.is_some_and(|log| log.end() == position.end);
        let counts = !position.whole.is_none() && log.is_some_and(|log| log.stand_in().is_none());
        let goal = match (goes_on, counts) {
            (true, true) => Lsn::NONE,
            (true, false) if self.cutter.goal > position.end => self.cutter.goal,
            _ => self.origin.durable()?,
        };
        self.cutter = Cutter::new(self.origin.reader(), &position, goal);
        Ok(*self.position.insert(position))
    }

    /// Reads the newest line, and judges whether this volume may go on with it.
    pub(super) fn footing(&self) -> Outcome<Footing> {
        let (bucket, reader) = (self.calls.name(), self.origin.reader());
        let line = match log::newest_line(&self.calls) {
            Err(e) if self.backup.anew && e.is_damage() => self.check_last_claim().map(|()| None)?,
            line => line?,
        };
        let Some(line) = line else {
            return if self.note.term == 0 || self.backup.anew { Ok((None, None)) } else { Err(self.vanished()) };
        };
        let (own, is_mine) = (reader.geometry(), line.geometry.volume == reader.volume());
        if line.geometry.log != own.log {
            return Err(RemoteError::OtherVolume { bucket, volume: line.geometry.volume }.into());
        }
        let is_replaced = match self.note.term {
            _ if is_mine => false,
            // The volume's note is gone, or is that of another bucket.
            0 => owner::has_replaced(&self.calls, &line, reader.volume())?,
            term => line.promoted > term,
        };
        if is_replaced && !self.backup.adopt {
            return Err(RemoteError::Fenced { bucket, shipped: self.note.shipped }.into());
        }
        let log = match self.backup.anew && (is_mine || self.backup.adopt) {
            // The states before the damage stay, as a branch.
            true => match RemoteLog::rescue(&self.calls, line)? {
                (log, Some(_)) => return Ok((Some(log), None)),
                (log, None) => log,
            },
            false => RemoteLog::of(&self.calls, line)?,
        };
        if let Some(term) = log.stand_in().filter(|_| !self.backup.adopt) {
            self.check_stand_in(term, is_mine)?;
        }
        let Some(head) = log.head.clone() else { return Ok((Some(log), None)) };
        let (durable, history, shipped) = (self.origin.durable()?, reader.history(), head.position.state);
        let holds = |piece: &PieceHeader| judge::holds((&history, durable), piece);
        let is_twin = holds(&head) && self.has_last_group(&log, &head)? == Some(false);
        let last = match (holds(&head) && !is_twin && is_mine, self.backup.adopt) {
            (false, false) if is_mine && !is_twin && durable < shipped => {
                return Err(RemoteError::Behind { bucket, shipped, own: durable }.into());
            }
            (false, false) if !is_mine && !holds(&head) && self.is_replaced_in_older_copy(&log.line)? => {
                let shared = owner::last_common(&log, holds)?.map_or(Lsn::NONE, |last| last.position.whole);
                return Err(RemoteError::Fenced { bucket, shipped: shared }.into());
            }
            (false, false) => return Err(RemoteError::Diverged { bucket, shipped }.into()),
            // Twins have one history, so nothing tells where they parted.
            _ if self.backup.anew || is_twin => None,
            _ => match owner::last_common(&log, holds)? {
                Some(last) if last != head && self.has_last_group(&log, &last)? != Some(true) => None,
                last => last,
            },
        };
        Ok((Some(log), last))
    }

    /// Whether the line's owner was promoted over this volume in a bucket that has lost this volume's last term. Terms
    /// are then given out twice, so their order tells nothing.
    fn is_replaced_in_older_copy(&self, line: &Line) -> Outcome<bool> {
        let own = self.origin.reader().volume();
        let claimant = |term| owner::read_claim(&self.calls, term).map(|claim| claim.map(|claim| claim.volume));
        Ok(line.promoted > 0
            && claimant(self.note.term)? != Some(own)
            && claimant(line.promoted)? == Some(line.geometry.volume)
            && owner::has_replaced(&self.calls, line, own)?)
    }

    /// Fails unless this volume may finish a line that has not caught up, and so replace its stand-in.
    fn check_stand_in(&self, term: u64, is_mine: bool) -> Outcome<()> {
        if is_mine && !self.cutter.goal.is_none() {
            return Ok(());
        }
        let (bucket, reader) = (self.calls.name(), self.origin.reader());
        let old = match log::line_with_term(&self.calls, term).and_then(|line| RemoteLog::rescue(&self.calls, line)) {
            Err(e) if e.is_damage() && is_mine => return Ok(()),
            old => old?.0,
        };
        let shipped = old.head.as_ref().map_or(Lsn::NONE, |head| head.position.state);
        let own = self.origin.durable()?;
        let holds = old.head.as_ref().is_none_or(|head| judge::holds((&reader.history(), own), head));
        match is_mine {
            // A copy with another identity was told to adopt the backup when it wrote the line.
            true if holds || old.line.geometry.volume != reader.volume() => Ok(()),
            true if own < shipped => Err(RemoteError::Behind { bucket, shipped, own }.into()),
            _ => Err(RemoteError::Diverged { bucket, shipped }.into()),
        }
    }

    /// Fails if the line that cannot be read was another volume's.
    fn check_last_claim(&self) -> Outcome<()> {
        let term = log::highest(&self.calls, LINES)?.max(log::shipped_term(&self.calls)?);
        let owner = owner::read_claim(&self.calls, term)?.map(|claim| claim.volume).filter(|volume| !volume.is_nil());
        match owner.filter(|owner| *owner != self.origin.reader().volume() && !self.backup.adopt) {
            Some(volume) => Err(RemoteError::OtherVolume { bucket: self.calls.name(), volume }.into()),
            None => Ok(()),
        }
    }

    /// Whether the piece's last group is this volume's byte for byte. It is not in a machine that was forked. None
    /// if the volume has freed the group.
    fn has_last_group(&self, log: &RemoteLog, piece: &PieceHeader) -> Outcome<Option<bool>> {
        let (reader, Some(last)) = (self.origin.reader(), piece.groups.last()) else { return Ok(Some(true)) };
        match reader.own_groups(last.at, last.at + 1) {
            Ok(own) => Ok(Some(log.bytes_at(last.at, last.len.into())? == Some(own))),
            Err(_) if reader.newest_freed().holds(last.at) => Ok(None),
            Err(_) => {
                let is_outside = reader.history().at(last.at).is_none() || last.at >= self.origin.durable()?;
                Ok(Some(is_outside || reader.is_restoring()))
            }
        }
    }

    /// The seconds for which states are kept.
    pub(super) fn keep(&self, line: &Line) -> u64 {
        self.backup.keep.map(|keep| keep.as_secs()).or(line.keep).unwrap_or(KEEP)
    }

    pub(super) fn is_time_to_prune(&self, line: &Line) -> bool {
        let keep = self.keep(line);
        let is_shorter = keep < line.keep.unwrap_or(KEEP);
        self.age() > keep && (is_shorter || self.age() >= line.pruned + (keep / 4).clamp(1, PRUNE_EVERY))
    }

    /// The age up to which states are given up. Ages are whole seconds, so one more is kept.
    pub(super) fn cutoff(&self, line: &Line) -> u64 {
        self.age().saturating_sub(self.keep(line) + 1)
    }

    /// Gives the branches of a new line their ages. A log that the line cuts stands in for it until it has caught up.
    fn date_branches(&self, line: &mut Line, log: &RemoteLog) -> Outcome<()> {
        let has_more = next_stretch(&self.origin.reader().history(), line.first().from, self.cutter.goal).is_some();
        let has_state = log.head.as_ref().is_some_and(|head| !head.position.whole.is_none());
        let stand_in = log.stand_in().or((has_more && has_state).then_some(log.line.term));
        let mut replaced = None;
        if let Some((term, shared)) = log.line.stand_in().filter(|_| log.stand_in().is_none()) {
            match log.search(shared, |piece| piece.position.whole > shared) {
                // The branch is kept from now on.
                Err(e) if e.is_damage() => (),
                first => replaced = first?.map(|first| (term, first.position.age)),
            }
        }
        for (term, cut_at) in &mut line.branches {
            let age = replaced.filter(|(old, _)| old == term).map_or(*cut_at, |(_, age)| age);
            *cut_at = if stand_in == Some(*term) { STANDS_IN } else { age.min(self.age()) };
        }
        Ok(())
    }

    /// Claims the next term, and writes its line.
    pub(super) fn take_term(&mut self) -> Outcome<()> {
        // The new term may begin behind pieces that count only with its line.
        let counted = self.position;
        let lower = |now: Option<Position>| [now?, counted?].into_iter().min_by_key(|position| position.end);
        self.claim_and_own().inspect_err(|_| self.position = lower(self.position))
    }

    fn claim_and_own(&mut self) -> Outcome<()> {
        let last_term = self.give_way()?;
        let (reader, calls) = (self.origin.reader(), self.calls.clone());
        self.drop_term();
        self.term.own_up_to = Some(last_term + 1);
        let purpose = if self.backup.is_brief { Purpose::ShipOnce } else { Purpose::Ship };
        // Winning the claim proves that there was no successor before it.
        let check = self.begin_check();
        let mut claimed = Claimed::after(&calls, last_term, reader.volume(), reader.history().last().epoch, purpose)?;
        // Commits wait for this term, and the store was tested when the mode was switched on.
        if self.lease().is_none() {
            claimed.test_store()?;
        }
        let (mut log, mut last) = self.footing()?;
        if self.backup.anew {
            claimed.close_what_is_left(log.as_ref())?;
        } else {
            while !claimed.close_earlier_terms(log.as_ref())? {
                (log, last) = self.footing()?;
            }
        }
        let position = self.stand_on(log.as_ref(), last.as_deref())?;
        let (mut line, mut needed) = (claimed.line(log.as_ref(), last.as_deref(), first_line(reader.geometry())), None);
        log.iter().try_for_each(|log| self.date_branches(&mut line, log))?;
        line.lease = self.next_lease(&line);
        let is_due = self.is_time_to_prune(&line);
        line.keep = self.backup.keep.map(|keep| keep.as_secs()).or(line.keep);
        if let Some(log) = log.as_ref().filter(|_| is_due) {
            line.pruned = self.age();
            let cutoff = self.cutoff(&line);
            match prune::move_horizon(log, &mut line, cutoff) {
                // Damage to old objects must not keep new commits out of the bucket.
                Err(e) if e.is_damage() => {
                    self.beside(DELETER, move || (None, Err(e.into())));
                }
                moved => needed = moved?,
            }
        }
        self.fill_list(&mut line, log.is_none())?;
        if self.backup.anew {
            owner::replace_lost_claims(&calls, last_term)?;
        }
        let line = self.owner.insert(claimed.own(line)?).line.clone();
        self.acknowledge(check);
        if let Some(owner) = self.owner.as_ref().filter(|_| log.is_some()) {
            let refusal = owner.remove_old_lines().err();
            self.deleted(refusal);
        }
        (self.note.term, self.note.is_paused, self.backup.anew, self.backup.adopt) = (line.term, false, false, false);
        // The gap has expired, or the new line does not include it.
        if line.horizon >= self.note.gap_below || position.floor < self.note.gap_below {
            self.note.gap_below = Lsn::NONE;
        }
        self.tell();
        self.take_list(line.forks.clone());
        if let Some(needed) = needed {
            let spared = PieceName { term: line.term, from: Lsn::NONE };
            self.beside(DELETER, move || {
                (None, prune::delete(&calls, &line, &needed, spared).map(drop).map_err(Into::into))
            });
        }
        Ok(())
    }

    /// Waits while another process has claimed a term and not written its line. Returns the highest term.
    fn give_way(&mut self) -> Outcome<u64> {
        let mut backoff = Backoff::new(RETRY.0, 2 * SECOND);
        loop {
            let written = log::highest(&self.calls, LINES)?;
            let highest = log::highest(&self.calls, CLAIMS)?.max(written);
            // Commits wait, and nobody has claimed since this volume. The log is judged after the claim.
            if self.lease().is_some() && highest == self.note.term && written == highest {
                return Ok(highest);
            }
            let is_rivals = |term| self.term.own_up_to.is_some_and(|own| term > own);
            let is_pending = highest > written && self.term.own_up_to != Some(highest);
            let claim = if is_rivals(written) || is_pending { owner::read_claim(&self.calls, highest)? } else { None };
            // A cache may still hide a claim that the list has shown.
            let claim = claim.or_else(|| is_pending.then(|| Claim { purpose: Purpose::Promote, ..Claim::unknown() }));
            // A writer that was overtaken may still have claimed the backup.
            let (volume, epoch) = (self.origin.reader().volume(), self.origin.reader().history().last().epoch);
            // Nor does one that needs a term give way to another backup of its volume.
            let first_rival = epoch + u64::from(self.must_own().is_some());
            let is_stale = |claim: &Claim| claim.volume == volume && claim.epoch < first_rival && !claim.promotes();
            let claim = claim.filter(|claim| !is_stale(claim));
            // A backup that goes on must outlast one that is run once beside it.
            let is_passing =
                |claim: &Claim| claim.purpose == Purpose::ShipOnce && claim.volume == volume && !self.backup.is_brief;
            let judged = self.footing();
            if let Some(claim) = claim.as_ref().filter(|claim| is_rivals(written) && !is_passing(claim))
                && !matches!(
                    &judged,
                    Err(super::BackupError::Remote(RemoteError::Fenced { .. } | RemoteError::Unavailable { .. }))
                )
                && !claim.promotes()
            {
                self.term.has_lost = true;
                return Err(
                    RemoteError::Outbid { bucket: self.calls.name(), term: highest, by: claim.by.clone() }.into()
                );
            } else if !is_pending || !claim.as_ref().is_some_and(|claim| claim.promotes()) {
                judged?;
            } else if let Err(e @ super::BackupError::Remote(RemoteError::Fenced { .. })) = judged {
                return Err(e);
            }
            let Some(claim) = claim.filter(|claim| is_pending && claim.promotes() || is_rivals(highest)) else {
                return Ok(highest);
            };
            let known = self.term.awaited.filter(|(term, _)| *term == highest);
            let (_, since) = *self.term.awaited.insert(known.unwrap_or((highest, clock::now())));
            let most = if let Some(lease) = self.lease() {
                lease.min(self.origin.options().stall_max / 2)
            } else if claim.promotes() {
                self.backup.promotion_wait(self.origin.options().stall_max)
            } else if is_passing(&claim) {
                PASSING_MAX.min(self.backup.rpo / 2)
            } else {
                self.backup.claim_wait
            };
            if clock::since(since) >= most || !is_pending && !is_passing(&claim) {
                return Ok(highest);
            } else if self.origin.order() == Order::Quit {
                return Err(RemoteError::Outbid { bucket: self.calls.name(), term: highest, by: claim.by }.into());
            }
            if claim.promotes() && !std::mem::replace(&mut self.note.is_paused, true) {
                self.tell();
            }
            clock::sleep(backoff.advance().min(most.saturating_sub(clock::since(since))));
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
