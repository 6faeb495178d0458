//! The thread of a site. It reads the volume's role from the disks, follows the bucket, watches the lease, and takes over.

use super::site::{SharedSite, SiteHealth, SiteRole};
use super::standby::Standby;
use crate::bucket::Bucket;
use crate::config::options::{Options, TIER_MAX};
use crate::engine::disk::short_timeout::with_short_timeout;
use crate::engine::member::Membership;
use crate::engine::remote::calls::Calls;
use crate::engine::remote::lease::{Renewal, Renewing};
use crate::engine::remote::log;
use crate::engine::shipping::error::BackupError;
use crate::engine::shipping::forks::place::FamilyPlace;
use crate::engine::shipping::vacancy::{LeaseWatch, USUAL_LEASE, Vacancy};
use crate::engine::shipping::{Outcome, commit_mode};
use crate::engine::slot::locks;
use crate::engine::slot::placement::Azs;
use crate::error::{OpenError, RemoteError};
use crate::volume::Volume;
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};
use uuid::Uuid;

/// The time between two checks of the volume's role, and the pause after an error.
const CHECK_EVERY: Duration = Duration::from_millis(500);
const RETRY: Duration = Duration::from_secs(2);
/// The time that another process of this machine gets: to promote a standby that it has left, to open the promoted
/// volume, or to close a replaced one.
const GRACE: Duration = Duration::from_secs(5);

pub(super) struct SiteKeeper {
    shared: Arc<SharedSite>,
    bucket: Bucket,
    options: Options,
    /// The role, and the time since which it has it.
    role: (SiteRole, Instant),
    standby: Option<Standby>,
    watch: Option<LeaseWatch>,
    /// It does not begin to follow before this time.
    follows_from: Instant,
    /// The time at which a primary without a writer next asks whether it was replaced.
    asks_at: Instant,
    /// Why it could not take over. Until there is a primary again, all other tiers come first.
    failure: Option<String>,
    /// From a promotion until an heir has opened the volume.
    renewing: Option<Renewing>,
}

impl SiteKeeper {
    pub fn new(shared: Arc<SharedSite>, bucket: Bucket, options: Options) -> SiteKeeper {
        let now = Instant::now();
        let (standby, watch, failure, renewing) = Default::default();
        let role = (SiteRole::Standby, now);
        SiteKeeper { shared, bucket, options, role, standby, watch, follows_from: now, asks_at: now, failure, renewing }
    }

    pub fn run(mut self, mut pause: Duration) {
        loop {
            let mut state = self.shared.state.lock();
            self.shared.changed.wait_while_for(&mut state, |state| !state.is_stopped, pause);
            if state.is_stopped {
                return;
            }
            drop(state);
            pause = self.turn();
        }
    }

    /// Returns the time until the next turn.
    pub fn turn(&mut self) -> Duration {
        let error = self.step().err().filter(|e| !self.will_pass(e)).map(|e| e.to_string());
        let usual = self.watch.as_ref().map_or(CHECK_EVERY, |watch| watch.pause(self.tier()));
        let pause = if error.is_some() { RETRY } else { usual };
        let primary = self.watch.as_ref().and_then(LeaseWatch::primary);
        let has_primary = self.watch.as_ref().is_none_or(LeaseWatch::is_held_by_other);
        self.failure.take_if(|_| has_primary);
        if let Some((standby, watch)) = self.standby.as_ref().zip(self.watch.as_ref()) {
            let vacant = watch.why_vacant().map(|why| format!("{why}, and no site has taken over"));
            standby.signal.report_no_primary(self.failure.clone().or(vacant));
        }
        let mut state = self.shared.state.lock();
        state.health =
            SiteHealth { role: self.role.0, standby: None, primary, trouble: error.or(self.failure.clone()) };
        state.standby = self.standby.as_ref().map(|standby| standby.signal.clone());
        self.shared.changed.notify_all();
        pause
    }

    /// Whether another process has the volume only for a moment, or follows the bucket in place of this one.
    fn will_pass(&self, error: &BackupError) -> bool {
        let is_busy = matches!(
            error,
            BackupError::Open(OpenError::Locked { .. }) | BackupError::Remote(RemoteError::Switching { .. })
        );
        is_busy && (self.role.0 == SiteRole::Standby || self.role.1.elapsed() < GRACE)
    }

    fn members(&self) -> Vec<Arc<Membership>> {
        self.shared.members.lock().iter().filter_map(Weak::upgrade).collect()
    }

    fn tier(&self) -> Option<u8> {
        let tier = self.shared.state.lock().tier?;
        if self.members().iter().any(|member| member.options.tier.is_some() && member.stuck().is_some()) {
            // The heir would not open the volume.
            None
        } else if self.failure.is_some() {
            Some(TIER_MAX + 2)
        } else {
            // The process that follows comes first.
            Some(tier + u8::from(self.standby.is_none()))
        }
    }

    fn set_role(&mut self, role: SiteRole) {
        if self.role.0 != role {
            self.role = (role, Instant::now());
        }
    }

    fn step(&mut self) -> Outcome<()> {
        if self.standby.take_if(|standby| standby.health().stopped).is_some() {
            self.follows_from = Instant::now() + GRACE;
        }
        let has_writer = self.role.0 == SiteRole::Primary && self.members().iter().any(|it| it.knows_living_writer());
        self.renewing.take_if(|_| has_writer || self.role.0 != SiteRole::Primary || self.role.1.elapsed() >= GRACE);
        if !has_writer && (self.standby.is_none() || self.watch.is_none()) {
            self.find_role()?;
        }
        let tier = self.tier();
        let Some(vacancy) = self.watch.as_mut().map(|watch| watch.poll(tier)).transpose()?.flatten() else {
            return Ok(());
        };
        let Some(standby) = self.standby.take() else { return self.take_standby() };
        match self.take_over(standby, vacancy) {
            // Another site was faster, or the primary is back.
            Ok(()) | Err(BackupError::Remote(RemoteError::Outbid { .. })) => self.find_role(),
            Err(e) => {
                self.failure = Some(format!("this site could not take over: {e}"));
                self.find_role().and(Err(e))
            }
        }
    }

    /// Reads the role from the disks, and begins to follow if that is due.
    fn find_role(&mut self) -> Outcome<()> {
        let at = &self.shared.at;
        let azs = with_short_timeout(|| Azs::open(at, self.options.allow_volatile, self.options.allow_remote))?;
        let own = FamilyPlace::root(&azs).superblock().ok_or_else(|| OpenError::NoVolume(at.paths()[0].clone()))?;
        let volume = own.geometry.volume;
        let calls = Calls(self.bucket.hedged(USUAL_LEASE));
        let is_held = locks::holder(&azs).0.is_some();
        if own.is_standby() {
            self.set_role(SiteRole::Standby);
            self.watch.get_or_insert_with(|| LeaseWatch::new(calls, volume));
            if self.standby.is_none() && is_held {
                self.follows_from = Instant::now() + GRACE;
            }
            return if self.standby.is_none() && Instant::now() >= self.follows_from { self.follow() } else { Ok(()) };
        }
        self.watch = None;
        let Some(fence) = &azs.backup.fence else {
            self.set_role(SiteRole::Primary);
            // The backup of a running writer notices that by itself.
            return if is_held || Instant::now() < self.asks_at {
                Ok(())
            } else {
                self.ask_if_replaced(&azs, volume, &calls)
            };
        };
        self.set_role(SiteRole::Replaced);
        if fence.is_switching() && log::newest_line(&calls)?.is_none_or(|line| line.geometry.volume == volume) {
            return Err(fence.fenced().into());
        }
        self.follow()
    }

    fn ask_if_replaced(&mut self, azs: &Azs, volume: Uuid, calls: &Calls) -> Outcome<()> {
        let line = log::newest_line(calls)?;
        self.asks_at = Instant::now() + USUAL_LEASE;
        match line.map_or(Ok(()), |line| commit_mode::fence_if_replaced(azs, volume, calls, &line, &self.options)) {
            Err(OpenError::Backup(RemoteError::Fenced { .. })) => self.find_role(),
            checked => Ok(checked?),
        }
    }

    pub fn follow(&mut self) -> Outcome<()> {
        let SharedSite { at, members, .. } = &*self.shared;
        self.standby = Some(Standby::start(at.clone(), self.bucket.clone(), &self.options, members.clone())?);
        self.set_role(SiteRole::Standby);
        Ok(())
    }

    /// Takes the standby from another process of this machine, which has no tier.
    fn take_standby(&mut self) -> Outcome<()> {
        if let Some(other) = Volume::open_read_only(self.shared.at.clone(), &self.options)?.running_writer() {
            other.stop_following()?;
        }
        self.follow()
    }

    fn take_over(&mut self, standby: Standby, vacancy: Vacancy) -> Outcome<()> {
        let volume = standby.take_over(None, None, Some(vacancy))?;
        self.asks_at = Instant::now() + USUAL_LEASE;
        if self.members().iter().any(|member| member.adopt(&volume.handle)) {
            return Ok(());
        }
        let lease = volume.handle.writer.backup.mode().lease();
        let renewal =
            Renewal { volume: volume.id(), term: vacancy.claim + 1, lease, address: self.options.address.clone() };
        self.renewing = Renewing::start(&Calls(self.bucket.clone()), renewal);
        Ok(volume.close()?)
    }
}
