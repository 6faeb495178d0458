//! The public handle of a site.

use super::creation::is_blank;
use super::keeper::SiteKeeper;
use super::reports::{SiteContext, SiteReports};
use super::standby::{SharedStandby, StandbyHealth};
use crate::base::clock;
use crate::base::locks::{Condvar, Mutex};
use crate::base::time::NEVER;
use crate::bucket::Bucket;
use crate::config::options::{Options, TIER_MAX};
use crate::config::placement::Placement;
use crate::engine::shipping::error::BackupError;
use crate::engine::slot::lock_files;
use crate::engine::slot::new_place;
use crate::engine::slot::placement::Azs;
use crate::error::{OpenError, RemoteError};
use crate::health::condition::{Condition, ConditionKind, in_order};
use crate::health::members::MemberHealth;
use crate::health::panics;
use crate::volume::Volume;
use crate::volume::member::Member;
use std::sync::Arc;
use std::thread::JoinHandle;
use std::time::Duration;

/// The pause between attempts while the slots are being turned into a standby.
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// One machine's instance of a volume, kept in the role that the bucket assigns to it. See
/// [the manual](crate::manual::synchronous).
///
/// A standby follows the bucket. It is promoted when the primary's lease has expired, or after a
/// [switchover](crate::backup::switch_over), and a [failover candidate](Options::heir) then opens it. A primary that was
/// replaced becomes a standby, unless that would discard commits which it has acknowledged.
///
/// [`Volume::join`] starts a site automatically if its options have a synchronous backup. Dropping a site stops it.
#[derive(Debug)]
pub struct Site {
    shared: Arc<SharedSite>,
    thread: Option<JoinHandle<()>>,
    process: u32,
}

/// The role of a [`Site`].
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
#[non_exhaustive]
pub enum SiteRole {
    /// The volume can be opened for writing.
    Primary,
    /// The site follows the bucket, or is being promoted.
    #[default]
    Standby,
    /// The site was the primary, and is not a standby yet.
    Replaced,
}

/// The status of a [`Site`].
#[derive(Clone, Debug, Default)]
#[non_exhaustive]
pub struct SiteHealth {
    /// The site's current role.
    pub role: SiteRole,
    /// The standby's status, while this process follows the bucket.
    pub standby: Option<StandbyHealth>,
    /// At a standby: the [`Options::address`] of the primary, while the primary holds its lease.
    pub primary: Option<String>,
    /// Why the site cannot change to its next role, or cannot watch the primary's lease.
    pub trouble: Option<String>,
}

impl SiteHealth {
    /// Adds the site's errors and conditions to the health of a member, at a site that is not the primary.
    pub(crate) fn added_to(self, mut health: MemberHealth) -> MemberHealth {
        let standby = self.standby.unwrap_or_default();
        let error = self.trouble.or(standby.trouble);
        let kind =
            if self.role == SiteRole::Replaced { ConditionKind::VolumeFenced } else { ConditionKind::StandbyFailing };
        let others = standby.conditions.into_iter().filter(|condition| condition.kind() != Some(kind));
        let own = error.iter().map(|why| Condition::new(kind, why));
        health.conditions = in_order(health.conditions.into_iter().chain(others).chain(own));
        // At a site that is not the primary, it is normal that a member finds no writer. So keep the member's own error
        // only if the member is stuck.
        if health.stuck.is_none() || health.trouble.is_none() {
            health.trouble = error;
        }
        health
    }
}

#[derive(Debug)]
pub(super) struct SharedSite {
    pub at: Placement,
    pub context: Arc<SiteContext>,
    pub state: Mutex<SharedSiteState>,
    pub changed: Condvar,
}

#[derive(Debug, Default)]
pub(super) struct SharedSiteState {
    pub health: SiteHealth,
    pub standby: Option<Arc<SharedStandby>>,
    pub is_stopped: bool,
}

impl SharedSiteState {
    fn health(&self) -> SiteHealth {
        SiteHealth { standby: self.standby.as_deref().map(SharedStandby::health), ..self.health.clone() }
    }
}

impl Site {
    /// Starts a site. Empty directories become a standby, which can be read when this returns. The site takes over only
    /// once it has a [tier](Site::set_tier).
    ///
    /// # Errors
    /// The errors of [`Volume::follow`] for empty directories. Later errors are in its [`health`](Site::health).
    pub fn start(at: impl Into<Placement>, bucket: Bucket, options: &Options) -> Result<Site, BackupError> {
        let at = at.into();
        let shared =
            Arc::new(SharedSite { at, context: Arc::default(), state: Mutex::default(), changed: Condvar::new() });
        // Until this function returns, tell the other sites that this site is still starting. The caller cannot give
        // the site a tier any earlier.
        *shared.context.reports.lock() = SiteReports { is_site: true, is_rehearsing: true, ..SiteReports::default() };
        let options = Options { tier: None, destroys: false, ..options.clone() };
        let mut keeper = SiteKeeper::new(shared.clone(), bucket, options.clone());
        let begun = clock::now();
        while is_blank(&shared.at)? {
            match new_place::in_new_directory(&shared.at, || keeper.create_standby()) {
                // Another process on this machine has started at the same time and may back off too, so retry after a
                // random pause.
                Err(BackupError::Open(OpenError::Outbid { .. } | OpenError::Locked { .. }))
                    if clock::since(begun) < options.stall_max =>
                {
                    clock::sleep(POLL_INTERVAL * (getrandom::u32().unwrap_or(0) % 100) / 100);
                    continue;
                }
                // Another process has set up the directories first.
                Err(BackupError::Open(OpenError::Locked { .. })) => (),
                Err(BackupError::Open(_)) if !is_blank(&shared.at)? => (),
                followed => followed?,
            }
            break;
        }
        let pause = keeper.turn();
        shared.context.reports.lock().is_rehearsing = false;
        let thread = panics::spawn("quorate-site", None, move || keeper.run(pause));
        let thread = thread.map_err(OpenError::no_thread)?;
        Ok(Site { shared, thread: Some(thread), process: std::process::id() })
    }

    /// Starts the site of a member whose options ask for synchronous commit. `None` without that option, or if neither
    /// the directories nor the bucket have a volume yet.
    pub(crate) fn of_member(at: &Placement, options: &Options) -> Result<Option<Site>, OpenError> {
        let Some((bucket, lease)) = options.synchronous_bucket() else { return Ok(None) };
        let poll = (lease / 24).min(options.poll.0);
        let options =
            if options.poll == Options::default().poll { options.clone().poll(poll, poll) } else { options.clone() };
        match Site::start(at.clone(), bucket.clone(), &options) {
            Ok(site) => Ok(Some(site)),
            Err(BackupError::Remote(RemoteError::NoBackup { .. })) => Ok(None),
            Err(BackupError::Remote(e)) => Err(e.into()),
            Err(BackupError::Key(e)) => Err(e.into()),
            Err(BackupError::Open(e)) => Err(e),
            Err(other) => Err(OpenError::failed("the site could not be started", other)),
        }
    }

    /// Sets the site's priority among the standbys, from 0 to 15. Each tier waits one second longer. A higher number
    /// means 15. A site without a tier never takes over.
    pub fn set_tier(&self, tier: Option<u8>) {
        self.shared.context.reports.lock().tier = tier.map(|tier| tier.min(TIER_MAX));
    }

    /// A layer above the engine can add its own conditions to the standby's health. This replaces those added
    /// conditions. Entries without a cause are left out.
    #[doc(hidden)]
    pub fn report(&self, causes: &[(ConditionKind, Option<&String>)]) {
        let holding = causes.iter().filter_map(|&(kind, cause)| Some(Condition::new(kind, cause?)));
        self.shared.context.reports.lock().reported = holding.collect();
    }

    /// While `is_rehearsing` is set, the site reports itself as still starting, and so as not ready to take over.
    #[doc(hidden)]
    pub fn set_rehearsing(&self, is_rehearsing: bool) {
        self.shared.context.reports.lock().is_rehearsing = is_rehearsing;
    }

    /// Sets the [`verdict`](crate::backup::SiteRecord::verdict) in the site's record.
    #[doc(hidden)]
    pub fn set_verdict(&self, verdict: Option<String>) {
        self.shared.context.reports.lock().verdict = verdict;
    }

    /// The site's current status.
    pub fn health(&self) -> SiteHealth {
        // Do not take the lock in a forked child process, where it may be held forever.
        if self.process == std::process::id() { self.shared.state.lock().health() } else { SiteHealth::default() }
    }

    /// Waits at most `timeout` for the site's health to satisfy `holds`. Returns whether it does.
    pub fn wait(&self, timeout: Duration, holds: impl Fn(&SiteHealth) -> bool) -> bool {
        let mut state = self.shared.state.lock();
        self.shared.changed.wait_while_for(&mut state, |state| !holds(&state.health()), timeout.min(NEVER));
        holds(&state.health())
    }

    /// Joins the volume as a member. Unlike a member in another process, it sees each state as soon as that arrives.
    ///
    /// # Errors
    /// The errors of [`Volume::join`].
    pub fn join(&self, options: &Options) -> Result<Member, OpenError> {
        let begun = clock::now();
        let member = loop {
            match Volume::join_here(self.shared.at.clone(), options) {
                // Retry, because the slots cannot be read while the volume is being turned into a standby.
                Err(e) if self.is_changing(&e, options) && clock::since(begun) < options.stall_max => {
                    clock::sleep(POLL_INTERVAL)
                }
                joined => break joined?,
            }
        };
        let mut members = self.shared.context.members.lock();
        members.retain(|member| member.strong_count() > 0);
        members.push(member.downgrade());
        Ok(member)
    }

    fn is_changing(&self, error: &OpenError, options: &Options) -> bool {
        let azs = Azs::open(&self.shared.at, options.allow_volatile, options.allow_remote);
        matches!(
            error,
            OpenError::UnfinishedClone(_)
                | OpenError::NoVolume(_)
                | OpenError::Quorum { .. }
                | OpenError::Failed { .. }
        ) && azs.is_ok_and(|azs| lock_files::holder(&azs).0.is_some())
    }
}

impl Drop for Site {
    fn drop(&mut self) {
        let Some(thread) = self.thread.take() else { return };
        if self.process != std::process::id() {
            return std::mem::forget(thread);
        }
        self.shared.state.lock().is_stopped = true;
        self.shared.changed.notify_all();
        // Do not wait for the site's thread from one of this crate's own threads, where a waker or an event handler may
        // drop the site: that could deadlock. If the site's thread has panicked, a condition already records that.
        if !std::thread::current().name().is_some_and(|name| name.starts_with("quorate-")) {
            drop(thread.join());
        }
    }
}
