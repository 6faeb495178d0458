//! The time in which a site is not the primary. It follows the bucket, and its writer port is closed. A closed port sends every
//! driver and load balancer on to the next host, whatever its protocol and its rules for TLS.

use super::cluster_owner::ServeOwner;
use super::secrets::SecretReceiver;
use super::services::Services;
use super::{ServeProcess, plan, site_role};
use crate::cli_error::CliError;
use crate::cluster::candidate::{Readiness, StandbyCheck};
use crate::cluster::config::{ClusterConfig, ClusterOwner};
use crate::cluster::control::{ControlSocket, NO_EPOCH};
use crate::cluster::driver::{DriverMessage, reporting};
use crate::cluster::login::setup::DONE;
use crate::cluster::report::{ClusterStatus, ServingRole, SiteStatus, StatusSource};
use crate::cluster::server::marker_files;
use crate::cluster::server::recorded::programs_at_standby;
use crate::cluster::standby_readers::StandbyReaders;
use crate::cluster::{requests, systemd};
use crate::commands::settings::{self, Setting, Settings, SettingsWatch, inherited};
use crate::context::warn;
use crate::input::engine::Engine;
use parking_lot::Mutex;
use quorate::backup::{Site, SiteRole};
use quorate::{ConditionKind, Member, NotHere, ReadTxn};
use std::sync::Arc;
use std::time::{Duration, Instant};

/// The time between two checks of the role.
const TURN: Duration = Duration::from_millis(100);
/// The time between two checks of the primary's settings and files, and between two tries after a failure.
const PERIOD: Duration = Duration::from_secs(1);
/// The time between two checks that the server's programs are there.
const PROGRAMS_PERIOD: Duration = Duration::from_secs(10);
/// A process that was the primary closes its ports within this time.
const CLOSING_MAX: Duration = Duration::from_secs(5);
/// The keys of an encrypted volume arrive within this time. Until then the site counts as starting.
const SECRETS_MAX: Duration = Duration::from_secs(20);

pub enum StandbyEnd {
    Primary(Member),
    /// The site goes on with this configuration, which was made from these settings.
    Outdated(Arc<ClusterConfig>, Settings),
    Stopped,
}

pub struct StandbySite<'a> {
    process: &'a ServeProcess,
    status: ClusterStatus,
    shown: Arc<Mutex<ClusterStatus>>,
    /// The primary's settings and this site's, as they were when the former were last taken over.
    adopted: Option<(Option<String>, Settings)>,
    is_stopped: bool,
    newer_config: Option<(ClusterConfig, Settings)>,
    _running: (Services, SettingsWatch, Option<ControlSocket>),
}

impl<'a> StandbySite<'a> {
    pub fn new(process: &'a ServeProcess) -> Result<StandbySite<'a>, CliError> {
        let owner = &process.owner;
        let status = waiting(process);
        let shown = Arc::new(Mutex::new(status.clone()));
        let read = shown.clone();
        let source: StatusSource = Arc::new(move || read.lock().clone());
        let services = Services::start(owner, None, source.clone())?;
        let logins = process.logins.clone();
        let config = process.config.clone();
        let answer =
            move |request: &_, _: &dyn Fn() -> bool| requests::answer_at_standby(&source, &config, &logins, request);
        let control = ControlSocket::open(&process.volume, NO_EPOCH, answer);
        let control = control.inspect_err(|e| warn(format!("commands cannot reach this process: {e}"))).ok();
        Ok(StandbySite {
            process,
            status,
            shown,
            adopted: None,
            is_stopped: false,
            newer_config: None,
            _running: (services, owner.watch()?, control),
        })
    }

    /// Joins the volume once a process of this site can write it.
    pub fn wait_until_primary(mut self, mut site: Option<Site>) -> StandbyEnd {
        while !self.is_stopped {
            if let Some((config, settings)) = self.newer_config.take() {
                return StandbyEnd::Outdated(Arc::new(config), settings);
            }
            match self.attempt(&mut site) {
                Ok(None) => (),
                Ok(Some(member)) => return StandbyEnd::Primary(member),
                Err(e) => {
                    // The site goes on following, so that the check and the other sites keep showing the cause.
                    if let Some(site) = &site {
                        site.set_tier(None);
                        site.report(&[(ConditionKind::FailOverBlocked, Some(&e.message))]);
                    }
                    self.status = waiting(self.process);
                    self.status.problem = Some(e.message);
                    let end = Instant::now() + PERIOD;
                    while Instant::now() < end && self.next_message().is_some() {}
                }
            }
        }
        StandbyEnd::Stopped
    }

    fn attempt(&mut self, kept: &mut Option<Site>) -> Result<Option<Member>, CliError> {
        let owner = &self.process.owner;
        let health = settings::health(&owner.ctx, &owner.path)?;
        let Some(why) = site_role::why_not_primary(&health) else {
            *kept = None;
            return self.wait_for_writer();
        };
        let url =
            self.process.from.clone().or_else(|| site_role::bucket_of(&health)).ok_or_else(|| CliError::new(&why))?;
        let site = match kept {
            Some(site) => site,
            None => kept.insert(site_role::start(&owner.ctx, &owner.path, &url)?),
        };
        site.set_rehearsing(true);
        let rescue = site_role::rescue_advice(&health, owner.kind, &owner.path).unwrap_or_default();
        while site.health().role == SiteRole::Replaced {
            self.status.problem = site.health().trouble.map(|problem| problem + &rescue);
            if self.next_message().is_none() {
                return Ok(None);
            }
        }
        if site.health().role == SiteRole::Primary {
            *kept = None;
            return Err(CliError::new(why));
        }
        self.status.problem = None;
        let followed = self.follow(site, &url);
        self.process.ports.close();
        self.status = waiting(self.process);
        followed?;
        *kept = None;
        Ok(None)
    }

    /// The writer of a synchronous volume needs the bucket to open it. None if the bucket has shown another primary.
    fn wait_for_writer(&mut self) -> Result<Option<Member>, CliError> {
        let owner = &self.process.owner;
        let member = self.process.join()?;
        let mut checked = Instant::now();
        while !matches!(member.writer(), Ok(_) | Err(NotHere::Elsewhere { .. })) {
            let problem = member.health().trouble;
            let is_replaced = problem.is_some()
                && (problem != self.status.problem || is_due(&mut checked, PERIOD))
                && site_role::why_not_primary(&settings::health(&owner.ctx, &owner.path)?).is_some();
            // A site that was replaced while it was down becomes a standby, so this is not reported.
            self.status.problem = problem.filter(|_| !is_replaced);
            if is_replaced || self.next_message().is_none() {
                member.leave().unwrap_or_else(warn);
                return Ok(None);
            }
        }
        Ok(Some(member))
    }

    /// Returns when the volume is no longer a standby, the configuration is outdated, or the process is stopped.
    fn follow(&mut self, site: &Site, url: &str) -> Result<(), CliError> {
        let owner = &self.process.owner;
        let member = site.join(&owner.ctx.options)?;
        let mut readers = None;
        let mut secrets = SecretWatch::new(self.process);
        secrets.check(&member);
        // The endpoint has not read its certificate yet.
        secrets.has_new_authority = false;
        let mut problem = self.review(&member, url, &mut readers).err();
        let mut unfit = self.check_programs(&member).err();
        let ServeProcess { config, ports, volume, .. } = self.process;
        let start_check = StandbyCheck::start(config.clone(), member.clone(), volume.clone())?;
        let mut port_error = ports.hold_closed(volume).err().map(|error| (error, Instant::now()));
        let mut socket_problem = None;
        let mut unapplied = None;
        let mut reviewed = Instant::now();
        let mut checked = Instant::now();
        self.status.site.role = ServingRole::Standby;
        self.publish();
        owner.on_following(url);
        while let Some(message) = self.next_message() {
            let health = site.health();
            if health.role != SiteRole::Standby {
                // The member may lack the last commits.
                let state = ReadTxn::of(owner.ctx.open_reader(&owner.path)?.view())?;
                return self.adopt(&state, url);
            } else if let Some(stuck) = member.health().stuck {
                return Err(CliError::new(stuck));
            }
            if is_due(&mut reviewed, PERIOD) {
                problem = self.review(&member, url, &mut readers).err();
                secrets.check(&member);
                // `review` reports a state that cannot be read.
                site.set_verdict(start_check.verdict(&member).unwrap_or_default());
                let since = port_error.map_or_else(Instant::now, |(_, since)| since);
                port_error = ports.hold_closed(volume).err().map(|error| (error, since));
                // The site remains ready with its former configuration if the new one cannot work here.
                unapplied =
                    self.process.newer_config().map(|newer| self.newer_config = newer).err().map(|e| {
                        format!("this site keeps its former OS user, variables and certificate: {}", e.message)
                    });
                if self.newer_config.is_some() {
                    return Ok(());
                }
            }
            if is_due(&mut checked, PROGRAMS_PERIOD) {
                unfit = self.check_programs(&member).err();
            }
            let readiness = start_check.readiness();
            let port_is_taken = port_error.as_ref().filter(|(_, since)| since.elapsed() >= CLOSING_MAX);
            let blocked = match (&unfit, port_is_taken, &readiness) {
                (Some(e), ..) => Some(e.message.clone()),
                (_, Some((why, _)), _) | (.., Readiness::Failed(why)) => Some(why.clone()),
                _ => None,
            };
            site.set_rehearsing(
                matches!(readiness, Readiness::Unknown) || port_error.is_some() || secrets.is_waiting(),
            );
            site.set_tier(plan::tier(&owner.settings.lock().chosen).filter(|_| unfit.is_none()));
            let standby = health.standby.unwrap_or_default();
            let lag = standby.level.map(|level| level.elapsed().unwrap_or_default());
            let primary = health.primary.map(|address| address.trim_end_matches(super::MARK).into());
            let difference = unapplied.as_ref().or(secrets.difference()).cloned();
            let own = problem.as_ref().map(|e| &e.message).or(blocked.as_ref()).or(difference.as_ref()).cloned();
            self.status.site = SiteStatus { role: ServingRole::Standby, primary, lag, last_commit: standby.committed };
            self.status.problem = health.trouble.or(standby.trouble).or(own);
            if let DriverMessage::SocketProblem(why) = &message {
                socket_problem.clone_from(why);
            }
            if let Some(readers) = &mut readers {
                if std::mem::take(&mut secrets.has_new_authority) {
                    readers.step(DriverMessage::Reload, &mut self.status);
                }
                readers.step(message, &mut self.status);
            }
            let of_readers = problem.as_ref().map(|e| &e.message).or(self.status.replica_problem.as_ref());
            site.report(&[
                (ConditionKind::FailOverBlocked, blocked.as_ref()),
                (ConditionKind::SecretsDiffer, difference.as_ref()),
                (ConditionKind::ReplicaFailing, of_readers.or(socket_problem.as_ref())),
            ]);
        }
        Ok(())
    }

    /// Takes over what has changed at the primary, and opens or closes the reader endpoint.
    fn review(&mut self, member: &Member, url: &str, readers: &mut Option<StandbyReaders>) -> Result<(), CliError> {
        let ServeProcess { owner, config, ports, volume, inbox, .. } = self.process;
        let state = ReadTxn::of(member.view_settled())?;
        let adopted = self.adopt(&state, url);
        let policy = owner.policy();
        let access = config.endpoints().filter(|_| config.kind.engine == Engine::Postgres && policy.readers.max > 0);
        // A replica needs the primary's logins.
        let is_set_up = marker_files::in_state(&state, &format!("postgres/{DONE}"))?.is_some();
        match (access.filter(|_| is_set_up), &mut *readers) {
            (Some(_), Some(readers)) => readers.review(&state)?,
            (Some(access), None) => {
                // Messages of earlier replicas would be taken for those of the new ones.
                self.is_stopped |= super::is_stopped(inbox);
                ports.open_for_readers(volume)?;
                let started = StandbyReaders::start(config, access, member, policy, &owner.driver);
                *readers = Some(started.inspect_err(|_| ports.close_for_readers())?);
                self.status.reader = reporting::first_status(config, &policy).reader;
            }
            (None, _) => {
                *readers = None;
                ports.close_for_readers();
                self.status = waiting(self.process);
            }
        }
        adopted
    }

    /// A change here counts only while the volume is a standby, so that nothing undoes one that is made just after a promotion.
    fn adopt(&mut self, state: &ReadTxn, url: &str) -> Result<(), CliError> {
        let ServeOwner { ctx, path, settings: known, .. } = &self.process.owner;
        let text = crate::server_files::shared_settings(state)?;
        let own = known.lock().stored.clone();
        let is_due = match &self.adopted {
            Some((old, _)) if *old != text => true,
            Some((_, old)) => *old != own && site_role::followed(&settings::health(ctx, path)?).is_some(),
            None => true,
        };
        if is_due {
            inherited::adopt(ctx, path, state, url)?;
            self.adopted = Some((text, own));
        }
        settings::renew(ctx, path)
    }

    /// A site that could not start the server must leave the promotion to others.
    fn check_programs(&self, member: &Member) -> Result<(), CliError> {
        let owner = &self.process.owner;
        let found = programs_at_standby(owner.kind, &ReadTxn::of(member.view_settled())?, &owner.plan_start());
        found.map(drop).map_err(|e| CliError::new(format!("this site will not promote itself: {e}")))
    }

    fn publish(&self) {
        let before = std::mem::replace(&mut *self.shown.lock(), self.status.clone());
        let ClusterStatus { problem, site, .. } = &self.status;
        if before.problem != *problem || before.site.role != site.role {
            let why = problem.as_ref().map(|why| format!(": {}", why.replace('\n', " "))).unwrap_or_default();
            systemd::notify(&format!("STATUS={}{why}", site.role.name()));
            systemd::notify("READY=1");
            problem.iter().for_each(warn);
        }
    }

    /// Publishes the status, and waits for one turn at most. None once the process is to stop.
    fn next_message(&mut self) -> Option<DriverMessage> {
        self.publish();
        let message = self.process.inbox.recv_timeout(TURN).unwrap_or(DriverMessage::Poll);
        self.is_stopped |= matches!(message, DriverMessage::Stop);
        (!self.is_stopped).then_some(message)
    }
}

/// Whether this site has the primary's keys for TLS and tokens.
struct SecretWatch<'a> {
    process: &'a ServeProcess,
    receiver: SecretReceiver,
    has_new_authority: bool,
    difference: Option<String>,
    /// Until this time the keys may be on their way.
    expected_until: Option<Instant>,
}

impl SecretWatch<'_> {
    fn new(process: &ServeProcess) -> SecretWatch<'_> {
        let has_certificate = process.configured.get(Setting::TlsCert).is_some();
        let receiver = SecretReceiver::new(process.owner.secrets.clone(), has_certificate);
        SecretWatch { process, receiver, has_new_authority: false, difference: None, expected_until: None }
    }

    fn check(&mut self, member: &Member) {
        let view = member.view_settled();
        self.process.owner.secrets.follow(&view);
        let is_encrypted = self.process.owner.secrets.are_encrypted();
        let shared = || is_encrypted.then(|| self.process.owner.read_sites()?.ok()?.secrets(&view)).flatten();
        let state = ReadTxn::of(view.clone()).map_err(CliError::from);
        let difference = match state.and_then(|state| self.receiver.receive(&state, shared)) {
            Ok(status) => {
                self.has_new_authority |= status.has_new_authority;
                status.difference
            }
            Err(e) => Some(format!("cannot check the keys for TLS and tokens: {}", e.message)),
        };
        if self.difference.is_none() {
            self.expected_until = is_encrypted.then(|| Instant::now() + SECRETS_MAX);
        }
        self.difference = difference;
    }

    fn is_waiting(&self) -> bool {
        self.difference.is_some() && self.expected_until.is_some_and(|until| Instant::now() < until)
    }

    fn difference(&self) -> Option<&String> {
        self.difference.as_ref().filter(|_| !self.is_waiting())
    }
}

fn waiting(process: &ServeProcess) -> ClusterStatus {
    let site = SiteStatus { role: ServingRole::Waiting, ..SiteStatus::default() };
    ClusterStatus { site, reader: None, ..reporting::first_status(&process.config, &process.owner.policy()) }
}

/// Whether `period` has passed since `last`, which is then set to now.
fn is_due(last: &mut Instant, period: Duration) -> bool {
    let is_due = last.elapsed() >= period;
    if is_due {
        *last = Instant::now();
    }
    is_due
}
