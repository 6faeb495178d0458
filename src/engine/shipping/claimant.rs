//! Compares a volume with a bucket for the gate, and finds the log object after which the volume continues the bucket's
//! log (I75 and I80). Both the shipper and the protocol's tests (the explorer) call this module.

use crate::base::bugs::seeded_bug;
use crate::base::lsn::Lsn;
use crate::engine::format::superblock::Geometry;
use crate::engine::quorum::epochs::EpochHistory;
use crate::engine::remote::calls::Calls;
use crate::engine::remote::home::Home;
use crate::engine::remote::log::{self, RemoteLog};
use crate::engine::remote::log_object::{LogObjectHeader, Position};
use crate::engine::remote::objects::{LINEAGES, Lineage, STANDS_IN};
use crate::engine::remote::ownership::{self, Claimed};
use crate::engine::shipping::gate::{self, Applicant, FoundBackup, Overlap, Role, ShipperRights};
use crate::engine::shipping::home::Kinship;
use crate::engine::shipping::origin::Origin;
use crate::engine::shipping::{BackupResult, comparison};
use crate::engine::snapshots::unshipped::next_range;
use std::sync::Arc;

/// The bucket's log, and the log object after which the volume continues it.
pub type ResumePoint = (Option<RemoteLog>, Option<Arc<LogObjectHeader>>);

/// The local log that is to be shipped.
pub trait LocalLog {
    fn geometry(&self) -> Geometry;
    fn history(&self) -> EpochHistory;
    fn durable(&self) -> BackupResult<Lsn>;
    /// Whether the last group of a log object has the same bytes as the group at that address in this volume. The two
    /// differ if the machine was cloned. `None` if the volume has freed the group. Fails if the object is damaged.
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
            Ok(own) if log.bytes_at(last.at, last.len.into())?.as_ref() == Some(&own) => Ok(Some(true)),
            Ok(_) => {
                log.verify(object, last.at, &log.object_at(last.at, last.at)?.group(last), |_| ())?;
                Ok(Some(false))
            }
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
    pub home: &'a Home,
    pub rights: ShipperRights,
    /// The address up to which log must be shipped before readers switch to the volume's new lineage (I80).
    pub goal: Lsn,
}

impl Claimant<'_> {
    /// Reads the newest lineage, and finds where this volume continues its log. Fails if the volume may not continue
    /// it.
    pub fn resume_point(&self) -> BackupResult<ResumePoint> {
        let ShipperRights { adopt, anew, .. } = self.rights;
        let lineage = match log::newest_lineage(self.calls) {
            Err(e) if anew && e.is_damage() => {
                return self.admit(self.last_claimant()?.as_ref()).map(|()| (None, None));
            }
            lineage => lineage?,
        };
        let Some(lineage) = lineage else { return self.admit(None).map(|()| (None, None)) };
        let mut found = FoundBackup::of(&lineage);
        self.admit(Some(&found))?;
        let is_mine = lineage.geometry.volume == self.own.geometry().volume;
        let mut vacated = None;
        if is_mine {
            let kinship = self.home.kinship(&lineage.home);
            found.original = (kinship == Kinship::Copy).then(|| lineage.home.name());
            // A synchronous volume has watched the lease before it was opened.
            found.may_be_twin =
                matches!(kinship, Kinship::ItselfOrTwin | Kinship::MovedOrCopy) && lineage.lease.is_none();
            // A fork is shipped only after its root was admitted, and the owner is asked only after the search.
            let is_settled = adopt || self.rights.is_owner_silent || lineage.geometry.is_fork;
            vacated = (kinship == Kinship::MovedOrCopy && !is_settled).then(|| lineage.home.clone());
            seeded_bug!(CopyUnnoticed: found.original = None);
        } else {
            found.replaced_at = self.replaced_at(&lineage)?;
        }
        self.admit(Some(&found))?;
        let admit = |overlap| {
            // The search is slow, so it is left out for a volume that is refused in any case.
            let renamed = vacated.as_ref().filter(|home| matches!(overlap, Overlap::Whole { .. }) && !home.is_gone());
            let original = renamed.map(Home::name).or(found.original.clone());
            self.admit(Some(&FoundBackup { overlap, original, ..found.clone() }))
        };
        let log = if anew && (is_mine || adopt) {
            let (log, damage) = RemoteLog::rescue(self.calls, lineage)?;
            // If the bucket's log is damaged, ship the whole volume again, and keep the states before the damage as a
            // branch. The volume must still have those states.
            if damage.is_some() {
                admit(self.overlap(&log)?)?;
                return Ok((Some(log), None));
            }
            log
        } else {
            RemoteLog::of(self.calls, lineage)?
        };
        if let Some(term) = log.stand_in() {
            admit(self.overlap_with_stand_in(term, is_mine)?)?;
        }
        let Some(head) = log.head.clone() else { return Ok((Some(log), None)) };
        let overlap = self.overlap(&log)?;
        let is_twin = matches!(overlap, Overlap::Whole { .. }) && self.own.has_last_group(&log, &head)? == Some(false);
        seeded_bug!(TwinUnnoticed: is_twin = false);
        admit(if is_twin { Overlap::Diverged { shipped: head.position.state } } else { overlap })?;
        // Ship the whole volume again if that was requested, or after a machine was cloned: both machines have the
        // same epochs, so nothing shows where their logs diverged.
        let last = if anew || is_twin {
            None
        } else {
            match self.last_common(&log)? {
                Some(last) if last != head && self.own.has_last_group(&log, &last)? != Some(true) => None,
                last => last,
            }
        };
        assert!(adopt || anew || last == log.head, "I75: a volume would cut a log that it has not adopted");
        Ok((Some(log), last))
    }

    fn admit(&self, found: Option<&FoundBackup>) -> BackupResult<()> {
        let role = Role::Shipper(self.rights);
        let own = Applicant { geometry: self.own.geometry(), term: self.term, reached: self.shipped, role };
        Ok(gate::admit(self.calls.name(), &own, found)?)
    }

    fn overlap(&self, log: &RemoteLog) -> BackupResult<Overlap> {
        let shipped = log.head.as_ref().map_or(Lsn::NONE, |head| head.position.state);
        let own = self.own.durable()?;
        Ok(if log.head.as_ref().is_none_or(|head| comparison::holds((&self.own.history(), own), head)) {
            Overlap::Whole { shipped }
        } else if own < shipped {
            Overlap::Behind { shipped, own }
        } else {
            Overlap::Diverged { shipped }
        })
    }

    fn last_common(&self, log: &RemoteLog) -> BackupResult<Option<Arc<LogObjectHeader>>> {
        let durable = self.own.durable()?;
        let history = self.own.history();
        Ok(ownership::last_common(log, |object| comparison::holds((&history, durable), object))?)
    }

    /// If the owner of `lineage` is a standby that has replaced this volume, returns the newest state that they share.
    fn replaced_at(&self, lineage: &Lineage) -> BackupResult<Option<Lsn>> {
        let own = self.own.geometry().volume;
        let claimant = |term| ownership::read_claim(self.calls, term).map(|claim| claim.map(|claim| claim.volume));
        let has_replaced = || ownership::has_replaced(self.calls, lineage, own);
        // Without a term, the volume's backup note is gone, or belongs to another bucket.
        if lineage.promoted == 0 || self.term == 0 && !has_replaced()? {
            return Ok(None);
        }
        let is_replaced = self.term == 0 || gate::is_replaced(lineage, own, self.term);
        if self.term != 0 && claimant(self.term)? == Some(own) {
            return Ok(is_replaced.then_some(self.shipped));
        }
        // If the bucket lacks this volume's last term, it is an older copy. A standby that had not seen that term may
        // have been promoted under a lower number. If this volume has all of its log, that promotion is long past.
        let log = RemoteLog::of(self.calls, lineage.clone())?;
        let is_replaced = is_replaced
            || !matches!(self.overlap(&log)?, Overlap::Whole { .. })
                && claimant(lineage.promoted)? == Some(lineage.geometry.volume)
                && has_replaced()?;
        if !is_replaced {
            return Ok(None);
        }
        Ok(Some(self.last_common(&log)?.map_or(Lsn::NONE, |last| last.position.complete)))
    }

    /// The newest lineage needs more log to become restorable, and readers use the lineage of `term` until then.
    /// Shipping that log replaces the earlier lineage, so this compares the volume with it.
    fn overlap_with_stand_in(&self, term: u64, is_mine: bool) -> BackupResult<Overlap> {
        if is_mine && !self.goal.is_none() {
            return Ok(Overlap::Unknown);
        }
        let old =
            match log::lineage_with_term(self.calls, term).and_then(|lineage| RemoteLog::rescue(self.calls, lineage)) {
                Err(e) if e.is_damage() && is_mine => return Ok(Overlap::Unknown),
                Err(e) if e.is_damage() && self.rights.adopt => return Ok(Overlap::Diverged { shipped: Lsn::NONE }),
                old => old?.0,
            };
        if !is_mine {
            Ok(Overlap::Diverged { shipped: old.head.map_or(Lsn::NONE, |head| head.position.state) })
        } else if old.lineage.geometry.volume != self.own.geometry().volume {
            // The user has told this volume to take over another one's backup, so the two logs need not match.
            Ok(Overlap::Unknown)
        } else {
            self.overlap(&old)
        }
    }

    /// The owner of a bucket whose newest lineage cannot be read, according to the claim of that term.
    fn last_claimant(&self) -> BackupResult<Option<FoundBackup>> {
        let term = log::highest(self.calls, LINEAGES)?.max(log::shipped_term(self.calls)?);
        let own = self.own.geometry();
        let claim =
            ownership::read_claim(self.calls, term)?.filter(|it| !it.volume.is_nil() && it.volume != own.volume);
        // Only the user can tell whether that volume is another instance of this one.
        let found = |volume| {
            let owner = Geometry { volume, log: if self.rights.adopt { own.log } else { volume }, ..own };
            FoundBackup {
                owner,
                term,
                replaced_at: None,
                original: None,
                may_be_twin: false,
                overlap: Overlap::Diverged { shipped: Lsn::NONE },
            }
        };
        Ok(claim.map(|claim| found(claim.volume)))
    }

    /// Stops all earlier owners (I73), and returns the `resume_point` in the log that they have left.
    pub fn close_earlier_terms(&self, claimed: &mut Claimed) -> BackupResult<ResumePoint> {
        loop {
            let (log, last) = self.resume_point()?;
            if self.rights.anew {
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
