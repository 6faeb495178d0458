//! The thread of a site. It performs the actions that [`RoleState`] chooses.

use super::reports::ReportedStandby;
use super::role::{RoleAction, RoleEvent, RoleState, Standing};
use super::site::{SharedSite, SiteHealth, SiteRole};
use super::standby::Standby;
use crate::base::clock;
use crate::bucket::Bucket;
use crate::config::options::Options;
use crate::engine::disk::short_timeout::with_short_timeout;
use crate::engine::format::superblock::Superblock;
use crate::engine::member::Membership;
use crate::engine::remote::calls::Calls;
use crate::engine::remote::lease::{Renewal, Renewing};
use crate::engine::remote::log;
use crate::engine::remote::site_table::Sites;
use crate::engine::shipping::error::BackupError;
use crate::engine::shipping::forks::place::VolumeDirs;
use crate::engine::shipping::site_reporter::SiteReporter;
use crate::engine::shipping::site_watch::SiteFindings;
use crate::engine::shipping::vacancy::{self, DEFAULT_LEASE, LeaseWatch, PrimaryState, Vacancy};
use crate::engine::shipping::{BackupResult, commit_mode};
use crate::engine::slot::lock_files;
use crate::engine::slot::placement::Azs;
use crate::error::{OpenError, RemoteError};
use crate::health::event::Event;
use crate::volume::Volume;
use std::sync::{Arc, Weak};
use std::time::Duration;

/// The time between two checks of the volume's role, and the pause after an error.
const CHECK_EVERY: Duration = Duration::from_millis(500);
const RETRY_DELAY: Duration = Duration::from_secs(2);

pub(super) struct SiteKeeper {
    shared: Arc<SharedSite>,
    bucket: Bucket,
    calls: Calls,
    options: Options,
    state: RoleState,
    standby: Option<Standby>,
    watch: Option<LeaseWatch>,
    /// The thread that updates the site's record in the table of sites. It runs for as long as the volume is a standby.
    reporter: Option<SiteReporter>,
    /// Keeps renewing the lease after a promotion, until a failover candidate has opened the volume.
    renewing: Option<Renewing>,
}

impl SiteKeeper {
    pub fn new(shared: Arc<SharedSite>, bucket: Bucket, options: Options) -> SiteKeeper {
        let calls = Calls(bucket.hedged(DEFAULT_LEASE));
        let state = RoleState::new(clock::now());
        SiteKeeper { shared, bucket, calls, options, state, standby: None, watch: None, reporter: None, renewing: None }
    }

    pub fn run(mut self, mut pause: Duration) {
        loop {
            let mut state = self.shared.state.lock();
            self.shared.changed.wait_while_for(&mut state, |state| !state.is_stopped, pause);
            if state.is_stopped {
                break;
            }
            drop(state);
            pause = self.turn();
        }
        if let Some(reporter) = self.reporter.take() {
            reporter.stop();
        }
    }

    /// Performs the site's actions that are due, and updates its status. Returns the time until the next call is due.
    pub fn turn(&mut self) -> Duration {
        let error = self.act().err().filter(|e| !self.is_transient(e)).map(|e| e.to_string());
        if let Some(change) = self.state.change.take() {
            self.options.deliver(Event::RoleChanged { change });
        }
        let now = clock::now();
        let usual = self.watch.as_ref().map_or(CHECK_EVERY, |watch| watch.pause(now, self.state.tier(self.standing())));
        let failure = self.state.failure.clone();
        let pause = if error.is_some() || failure.is_some() { RETRY_DELAY } else { usual };
        let primary = self.watch.as_ref().and_then(|watch| watch.primary(now));
        let known = self.watch.as_ref().map_or(PrimaryState::Present, |watch| watch.primary_state(now));
        let stuck = self.why_stuck();
        let mut reports = self.shared.context.reports.lock();
        reports.is_primary_unknown = known == PrimaryState::Unknown;
        reports.no_primary = match known {
            PrimaryState::Present => failure.clone(),
            PrimaryState::Absent(why) => failure.clone().or(Some(format!("{why}, and no site has taken over"))),
            PrimaryState::Unknown => None,
        };
        reports.lease = if primary.is_some() { self.watch.as_ref().and_then(LeaseWatch::lease) } else { None };
        reports.stuck = stuck;
        drop(reports);
        let mut state = self.shared.state.lock();
        state.health = SiteHealth { role: self.state.role, standby: None, primary, trouble: error.or(failure) };
        state.standby = self.standby.as_ref().map(|standby| standby.shared.clone());
        self.shared.changed.notify_all();
        pause
    }

    /// Whether an error is harmless. That is the case if another process holds the volume only briefly, or if another
    /// process follows the bucket in place of this process.
    fn is_transient(&self, error: &BackupError) -> bool {
        let is_busy = matches!(
            error,
            BackupError::Open(OpenError::Locked { .. }) | BackupError::Remote(RemoteError::Switching { .. })
        );
        is_busy && (self.state.role == SiteRole::Standby || self.state.is_new(clock::now()))
    }

    fn members(&self) -> Vec<Arc<Membership>> {
        self.shared.context.members.lock().iter().filter_map(Weak::upgrade).collect()
    }

    /// Why a failover candidate in this process is stuck and would not open the volume, for example without the current
    /// key.
    fn why_stuck(&self) -> Option<String> {
        let members = self.members();
        let mut candidates = members.iter().filter(|member| member.options.tier.is_some());
        candidates.find_map(|member| member.stuck()).map(|stuck| stuck.to_string())
    }

    fn standing(&self) -> Standing {
        let is_stuck = self.why_stuck().is_some();
        let reports = self.shared.context.reports.lock();
        Standing {
            tier: reports.tier,
            is_stuck,
            is_blocked: reports.why_blocked().is_some(),
            is_duplicate: reports.findings.is_duplicate,
            is_paused: reports.findings.is_paused,
            others_need_promotion: reports.findings.awaits_promotion,
        }
    }

    fn act(&mut self) -> BackupResult<()> {
        let has_writer = self.members().iter().any(|member| member.knows_living_writer());
        if has_writer || self.state.role != SiteRole::Primary || !self.state.is_new(clock::now()) {
            self.renewing = None;
        }
        let is_displaced = self.standby.take_if(|standby| standby.health().stopped).is_some();
        let mut event = if is_displaced { RoleEvent::Displaced } else { RoleEvent::Turn { has_writer } };
        loop {
            event = match self.state.step(clock::now(), self.standing(), event) {
                RoleAction::ReadRole => self.read_role()?,
                RoleAction::Follow => {
                    self.check_switch()?;
                    self.follow()?
                }
                RoleAction::Displace => {
                    self.stop_other_follower()?;
                    self.follow()?
                }
                RoleAction::AskIfReplaced => self.ask_if_replaced()?,
                RoleAction::WatchLease(tier) => self.watch_lease(tier)?,
                // If the table cannot be read, failover does not count as paused.
                RoleAction::ReadPause => {
                    RoleEvent::PauseRead(Sites::list(&self.calls).is_ok_and(|table| table.is_paused))
                }
                RoleAction::TakeOver(vacancy) => match self.take_over(vacancy) {
                    Ok(()) => RoleEvent::Promoted,
                    Err(BackupError::Remote(RemoteError::Outbid { .. })) => RoleEvent::NotPromoted { error: None },
                    Err(e) => RoleEvent::NotPromoted { error: Some(e.to_string()) },
                },
                RoleAction::EndTurn => return Ok(()),
            };
        }
    }

    fn read_disks(&self) -> BackupResult<(Azs, Superblock)> {
        let at = &self.shared.at;
        let azs = with_short_timeout(|| Azs::open(at, self.options.allow_volatile, self.options.allow_remote))?;
        let own = VolumeDirs::root(&azs).superblock().ok_or_else(|| OpenError::NoVolume(at.paths()[0].clone()))?;
        Ok((azs, own))
    }

    fn read_role(&mut self) -> BackupResult<RoleEvent> {
        let (azs, own) = self.read_disks()?;
        let role = match azs.backup.fence {
            _ if own.is_standby() => SiteRole::Standby,
            Some(_) => SiteRole::Replaced,
            None => SiteRole::Primary,
        };
        if role != SiteRole::Standby {
            self.watch = None;
            self.reporter = None;
            self.shared.context.reports.lock().findings = SiteFindings::default();
        }
        Ok(RoleEvent::Read { role, is_held: lock_files::holder(&azs).0.is_some() })
    }

    /// Fails while a switchover has yet to ship the last commits.
    fn check_switch(&self) -> BackupResult<()> {
        let (azs, own) = self.read_disks()?;
        if let Some(fence) = azs.backup.fence.filter(|fence| fence.is_switching() && !own.is_standby())
            && log::newest_lineage(&self.calls)?.is_none_or(|lineage| lineage.geometry.volume == own.geometry.volume)
        {
            return Err(fence.fenced().into());
        }
        Ok(())
    }

    fn ask_if_replaced(&self) -> BackupResult<RoleEvent> {
        let (azs, own) = self.read_disks()?;
        let Some(lineage) = log::newest_lineage(&self.calls)? else {
            return Ok(RoleEvent::Asked { is_replaced: false });
        };
        match commit_mode::fence_if_replaced(&azs, own.geometry, &self.calls, &lineage, &self.options) {
            Ok(()) => Ok(RoleEvent::Asked { is_replaced: false }),
            Err(OpenError::Backup(RemoteError::Fenced { .. })) => Ok(RoleEvent::Asked { is_replaced: true }),
            Err(e) => Err(e.into()),
        }
    }

    fn watch_lease(&mut self, tier: Option<u8>) -> BackupResult<RoleEvent> {
        if self.reporter.is_none() {
            self.reporter = Some(SiteReporter::start(self.calls.clone(), ReportedStandby::of(&self.shared.context))?);
        }

        let watch = match self.watch.take() {
            Some(watch) => watch,
            None => LeaseWatch::new(clock::now(), self.read_disks()?.1.geometry.volume),
        };
        let watch = self.watch.insert(watch);
        let vacancy = vacancy::poll(watch, &self.calls, tier)?;
        let has_primary = watch.is_held_by_other(clock::now());
        Ok(RoleEvent::Watched { vacancy, has_primary, takeover: watch.takeover() })
    }

    /// Makes blank directories a standby.
    pub fn create_standby(&mut self) -> BackupResult<()> {
        let event = self.follow()?;
        self.state.step(clock::now(), self.standing(), event);
        Ok(())
    }

    fn follow(&mut self) -> BackupResult<RoleEvent> {
        let SharedSite { at, context, .. } = &*self.shared;
        self.standby = Some(Standby::start(at.clone(), self.bucket.clone(), &self.options, context.clone())?);
        Ok(RoleEvent::Following)
    }

    fn stop_other_follower(&self) -> BackupResult<()> {
        if let Some(other) = Volume::open_read_only(self.shared.at.clone(), &self.options)?.running_writer() {
            other.stop_following()?;
        }
        Ok(())
    }

    fn take_over(&mut self, vacancy: Vacancy) -> BackupResult<()> {
        let Some(standby) = self.standby.take() else { unreachable!("only a site that follows takes over") };
        let volume = standby.take_over(None, None, Some(vacancy))?;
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
