//! Decides whether a volume may continue a bucket's log, and from which log object (I75 and I80). Both the shipper and
//! the protocol's tests (the explorer) call this module.

use crate::base::bugs::seeded_bug;
use crate::base::lsn::Lsn;
use crate::engine::format::superblock::Geometry;
use crate::engine::quorum::epochs::EpochHistory;
use crate::engine::remote::calls::Calls;
use crate::engine::remote::log::{self, RemoteLog};
use crate::engine::remote::log_object::{LogObjectHeader, Position};
use crate::engine::remote::objects::{LINEAGES, Lineage, STANDS_IN};
use crate::engine::remote::ownership::{self, Claimed};
use crate::engine::shipping::origin::Origin;
use crate::engine::shipping::{BackupResult, comparison};
use crate::engine::snapshots::unshipped::next_range;
use crate::error::RemoteError;
use std::sync::Arc;

/// The bucket's log, and the log object after which the volume continues it.
pub type ResumePoint = (Option<RemoteLog>, Option<Arc<LogObjectHeader>>);

/// The local log that is to be shipped.
pub trait LocalLog {
    fn geometry(&self) -> Geometry;
    fn history(&self) -> EpochHistory;
    fn durable(&self) -> BackupResult<Lsn>;
    /// Whether the last group of a log object has the same bytes as the group at that address in this volume. The two
    /// differ if the machine was cloned. `None` if the volume has freed the group.
    fn has_last_group(&self, log: &RemoteLog, object: &LogObjectHeader) -> BackupResult<Option<bool>>;
}

impl LocalLog for &dyn Origin {
    fn geometry(&self) -> Geometry {
        self.reader().geometry()
    }

    fn history(&self) -> EpochHistory {
        self.reader().history()
    }

    fn durable(&self) -> BackupResult<Lsn> {
        Origin::durable(*self)
    }

    fn has_last_group(&self, log: &RemoteLog, object: &LogObjectHeader) -> BackupResult<Option<bool>> {
        let (reader, Some(last)) = (self.reader(), object.groups.last()) else { return Ok(Some(true)) };
        match reader.own_groups(last.at, last.at + 1) {
            Ok(own) => Ok(Some(log.bytes_at(last.at, last.len.into())? == Some(own))),
            Err(_) if reader.newest_freed().holds(last.at) => Ok(None),
            Err(_) => {
                let is_outside = reader.history().at(last.at).is_none() || last.at >= Origin::durable(*self)?;
                Ok(Some(is_outside || reader.is_restoring()))
            }
        }
    }
}

/// A volume that wants to claim the next term in a bucket.
pub struct Claimant<'a> {
    pub calls: &'a Calls,
    pub own: &'a dyn LocalLog,
    /// The last term that the volume has owned, or 0, and the newest state that it has shipped.
    pub term: u64,
    pub shipped: Lsn,
    pub adopt: bool,
    /// The volume may continue another volume's log if it has all of it.
    pub succeeds: bool,
    pub anew: bool,
    /// The address up to which log must be shipped before readers switch to the volume's new lineage (I80).
    pub goal: Lsn,
}

impl Claimant<'_> {
    /// Reads the newest lineage, and finds where this volume continues its log. Fails if the volume may not continue
    /// it.
    pub fn resume_point(&self) -> BackupResult<ResumePoint> {
        let bucket = self.calls.name();
        let lineage = match log::newest_lineage(self.calls) {
            Err(e) if self.anew && e.is_damage() => {
                self.check_last_claim()?;
                None
            }
            lineage => lineage?,
        };
        let Some(lineage) = lineage else {
            return if self.term == 0 || self.anew {
                Ok((None, None))
            } else {
                Err(RemoteError::Vanished { bucket, shipped: self.shipped }.into())
            };
        };
        let own = self.own.geometry();
        let is_mine = lineage.geometry.volume == own.volume;
        if lineage.geometry.log != own.log {
            return Err(RemoteError::OtherVolume { bucket, volume: lineage.geometry.volume }.into());
        }
        let is_replaced = match self.term {
            _ if is_mine => false,
            // The volume knows of no term that it has owned, because its backup note is gone or belongs to another
            // bucket.
            0 => ownership::has_replaced(self.calls, &lineage, own.volume)?,
            term => lineage.promoted > term,
        };
        if is_replaced && !self.adopt {
            return Err(RemoteError::Fenced { bucket, shipped: self.shipped }.into());
        }
        let log = if self.anew && (is_mine || self.adopt) {
            let (log, damage) = RemoteLog::rescue(self.calls, lineage)?;
            // If the bucket's log is damaged, ship the whole volume again, and keep the states before the damage as a
            // branch.
            if damage.is_some() {
                return Ok((Some(log), None));
            }
            log
        } else {
            RemoteLog::of(self.calls, lineage)?
        };
        if let Some(term) = log.stand_in()
            && !self.adopt
        {
            self.check_stand_in(term, is_mine)?;
        }
        let Some(head) = log.head.clone() else { return Ok((Some(log), None)) };
        let durable = self.own.durable()?;
        let history = self.own.history();
        let shipped = head.position.state;
        let holds = |object: &LogObjectHeader| comparison::holds((&history, durable), object);
        let is_twin = holds(&head) && self.own.has_last_group(&log, &head)? == Some(false);
        seeded_bug!(TwinUnnoticed: is_twin = false);
        let continues_own_log = holds(&head) && !is_twin && (is_mine || self.succeeds);
        if !continues_own_log && !self.adopt {
            // The last group also differs if its object is truncated. Reading the object gives the right error then.
            if is_twin {
                log.object_at(head.name.from, head.name.from)?;
            }
            if is_mine && !is_twin && durable < shipped {
                return Err(RemoteError::Behind { bucket, shipped, own: durable }.into());
            }
            if !is_mine && !holds(&head) && self.is_replaced_in_older_copy(&log.lineage)? {
                let shared = ownership::last_common(&log, holds)?.map_or(Lsn::NONE, |last| last.position.complete);
                return Err(RemoteError::Fenced { bucket, shipped: shared }.into());
            }
            return Err(RemoteError::Diverged { bucket, shipped }.into());
        }
        // Ship the whole volume again if that was requested, or after a machine was cloned: both machines have the
        // same epochs, so nothing shows where their logs diverged.
        let last = if self.anew || is_twin {
            None
        } else {
            match ownership::last_common(&log, holds)? {
                Some(last) if last != head && self.own.has_last_group(&log, &last)? != Some(true) => None,
                last => last,
            }
        };
        assert!(self.adopt || self.anew || last == log.head, "I75: a volume would cut a log that it has not adopted");
        Ok((Some(log), last))
    }

    /// Whether the standby that owns `lineage` has replaced this volume, and did so in an older copy of the bucket.
    /// That copy lacks this volume's last term, so both volumes may have used the same term numbers. Comparing term
    /// numbers then proves nothing.
    fn is_replaced_in_older_copy(&self, lineage: &Lineage) -> BackupResult<bool> {
        let own = self.own.geometry().volume;
        let claimant = |term| ownership::read_claim(self.calls, term).map(|claim| claim.map(|claim| claim.volume));
        Ok(lineage.promoted > 0
            && claimant(self.term)? != Some(own)
            && claimant(lineage.promoted)? == Some(lineage.geometry.volume)
            && ownership::has_replaced(self.calls, lineage, own)?)
    }

    /// The newest lineage needs more log to become restorable, and readers use an earlier lineage until then. Fails
    /// unless this volume may ship that log, and so replace the earlier lineage.
    fn check_stand_in(&self, term: u64, is_mine: bool) -> BackupResult<()> {
        if is_mine && !self.goal.is_none() {
            return Ok(());
        }
        let bucket = self.calls.name();
        let old =
            match log::lineage_with_term(self.calls, term).and_then(|lineage| RemoteLog::rescue(self.calls, lineage)) {
                Err(e) if e.is_damage() && is_mine => return Ok(()),
                old => old?.0,
            };
        let shipped = old.head.as_ref().map_or(Lsn::NONE, |head| head.position.state);
        let own = self.own.durable()?;
        let holds = old.head.as_ref().is_none_or(|head| comparison::holds((&self.own.history(), own), head));
        // If the previous lineage belongs to another volume, the user told this volume to take over the backup, so the
        // two logs need not match.
        if is_mine && (holds || old.lineage.geometry.volume != self.own.geometry().volume) {
            Ok(())
        } else if is_mine && own < shipped {
            Err(RemoteError::Behind { bucket, shipped, own }.into())
        } else {
            Err(RemoteError::Diverged { bucket, shipped }.into())
        }
    }

    /// Fails if the newest lineage, which cannot be read, belongs to another volume according to the claim of its term.
    fn check_last_claim(&self) -> BackupResult<()> {
        let term = log::highest(self.calls, LINEAGES)?.max(log::shipped_term(self.calls)?);
        let owner =
            ownership::read_claim(self.calls, term)?.map(|claim| claim.volume).filter(|volume| !volume.is_nil());
        if let Some(volume) = owner
            && volume != self.own.geometry().volume
            && !self.adopt
        {
            return Err(RemoteError::OtherVolume { bucket: self.calls.name(), volume }.into());
        }
        Ok(())
    }

    /// Stops all earlier owners (I73), and returns the `resume_point` in the log that they have left.
    pub fn close_earlier_terms(&self, claimed: &mut Claimed) -> BackupResult<ResumePoint> {
        loop {
            let (log, last) = self.resume_point()?;
            if self.anew {
                claimed.close_what_is_left(log.as_ref())?;
            } else if !claimed.close_earlier_terms(log.as_ref())? {
                continue;
            }
            return Ok((log, last));
        }
    }

    /// The address up to which log must be shipped before readers switch to a new lineage (I80). That lineage continues
    /// the log from `position`.
    pub fn next_goal(&self, log: Option<&RemoteLog>, position: &Position) -> BackupResult<Lsn> {
        let continues = log.is_some_and(|log| log.end() == position.end);
        let has_caught_up = !position.complete.is_none() && log.is_some_and(|log| log.stand_in().is_none());
        if continues && has_caught_up {
            Ok(Lsn::NONE)
        } else if continues && self.goal > position.end {
            Ok(self.goal)
        } else {
            self.own.durable()
        }
    }

    /// Builds the lineage of the claimed term. `now` is the time in seconds since the backup began. See
    /// [`Claimed::lineage`].
    pub fn lineage(
        &self,
        claimed: &Claimed,
        log: Option<&RemoteLog>,
        last: Option<&LogObjectHeader>,
        first: Lineage,
        now: u64,
    ) -> BackupResult<Lineage> {
        let mut lineage = claimed.lineage(log, last, first);
        if let Some(log) = log {
            self.date_branches(&mut lineage, log, now)?;
        }
        Ok(lineage)
    }

    /// Records when each branch of a new lineage was cut off. The branch's retention period starts at that time. If the
    /// new lineage cuts off part of the current log, readers keep using the current log (the *stand-in*) until the new
    /// lineage has enough log to be restorable.
    fn date_branches(&self, lineage: &mut Lineage, log: &RemoteLog, now: u64) -> BackupResult<()> {
        let has_more = next_range(&self.own.history(), lineage.first().from, self.goal).is_some();
        let has_state = log.head.as_ref().is_some_and(|head| !head.position.complete.is_none());
        let stand_in = log.stand_in().or((has_more && has_state).then_some(log.lineage.term));
        seeded_bug!(CutWithoutStandIn: stand_in = None);
        let mut replaced = None;
        if let Some((term, shared)) = log.lineage.stand_in()
            && log.stand_in().is_none()
        {
            match log.search(shared, |object| object.position.complete > shared) {
                // The log that shows when the newer lineage replaced this branch is damaged. So count the branch's
                // retention period from now.
                Err(e) if e.is_damage() => (),
                first => replaced = first?.map(|first| (term, first.position.age)),
            }
        }
        for (term, cut_at) in &mut lineage.branches {
            let age = match replaced {
                Some((old, age)) if old == *term => age,
                _ => *cut_at,
            };
            *cut_at = if stand_in == Some(*term) { STANDS_IN } else { age.min(now) };
        }
        Ok(())
    }
}
