//! The beginning and the end of `serve`. All that can be wrong with the command line is found before the process joins the
//! volume, so a standby that has started can take over.

pub mod access;
mod cluster_owner;
mod not_primary;
pub mod plan;
mod reset;
mod secrets;
mod served;
mod services;
mod site_list;
mod site_role;
mod sockets;
mod status;
pub mod unserved;

use super::ServeArguments;
use super::endpoint_arguments::EndpointArguments;
use crate::cli_error::CliError;
use crate::cluster::config::{ClusterConfig, ServerChoice};
use crate::cluster::control::MARK;
use crate::cluster::driver::{ChangeStage, ClusterDriver, DriverEnd, DriverMessage, PendingChange};
use crate::cluster::error::ClusterError;
use crate::cluster::login::password::Password;
use crate::cluster::login::server_logins::Logins;
use crate::cluster::server::private;
use crate::cluster::server::programs::Programs;
use crate::cluster::{candidate, role, spawn, systemd};
use crate::commands::settings::{self, Setting, Settings};
use crate::context::{Context, note, warn};
use crate::input::misnamed;
use crate::signals::stop_signals;
use access::ServerAccess;
use cluster_owner::{KnownSettings, ServeOwner};
use crossbeam_channel::{Receiver, Sender};
use not_primary::{StandbyEnd, StandbySite};
use quorate::backup::Site;
use quorate::side_files::Secrets;
use quorate::{ConditionKind, Event, Member, MemberInfo, Volume};
use served::ServeProgress;
use signal_hook::consts::{SIGCHLD, SIGHUP, SIGINT};
use sockets::{EndpointPlace, ProcessSockets};
use std::net::TcpListener;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

pub fn run(ctx: Context, arguments: &ServeArguments) -> Result<(), CliError> {
    let passed = systemd::passed_listeners()?;
    // A new site has no settings yet. The start reports any other failure.
    let before = served::read(&ctx, &arguments.volume).unwrap_or_default();
    let progress = Arc::<ServeProgress>::default();
    let result = start(ctx.clone(), arguments, passed, &progress);
    progress.finish(&ctx, &arguments.volume, before, result.as_ref().err());
    result
}

fn start(
    mut ctx: Context,
    arguments: &ServeArguments,
    passed: Vec<TcpListener>,
    progress: &Arc<ServeProgress>,
) -> Result<(), CliError> {
    let (messages, inbox) = crossbeam_channel::unbounded();
    forward_signals(messages.clone(), progress.clone())?;

    let path = &arguments.volume;
    let mut flags = Settings::default();
    plan::enter_flags(arguments, &mut flags)?;
    let is_stopped = || progress.is_stopped.load(Ordering::SeqCst);
    let site = site_role::create(&ctx, arguments, &is_stopped)?;
    if is_stopped() {
        return Ok(());
    }
    let is_standby = site.is_some() || settings::health(&ctx, path).is_ok_and(|it| site_role::followed(&it).is_some());
    let stored = settings::read(&ctx, path)?;
    let mut chosen = stored.clone();
    plan::enter_flags(arguments, &mut chosen)?;
    let kind = plan::engine(&chosen, &ctx.open_reader(path)?.view())?.kind();
    let inherited =
        if chosen.get(Setting::User).is_none() { settings::inherited_user(&ctx, path, kind)? } else { None };
    let enter = |settings: &mut Settings| {
        inherited.iter().try_for_each(|user| settings.set(Setting::User, user))?;
        if is_standby {
            Setting::ALL.iter().filter(|it| flags.get(**it).is_some()).for_each(|it| settings.set_override(*it, true));
        }
        plan::enter_flags(arguments, settings)
    };
    enter(&mut chosen)?;
    let has_new_settings = chosen != stored;
    plan::enter_server_flags(arguments, &mut chosen)?;
    ctx.options = ctx.options.cache_bytes(plan::cache(&chosen));
    let mut process = configure(&ctx, arguments, (&stored, &chosen), passed, &messages, inbox, progress.clone())?;
    let _socket_watch = process.ports.watch(messages.clone())?;
    // Wrong flags, such as a port that is taken, are not stored.
    let member = process.join_at_once()?;
    if has_new_settings && let Err(e) = settings::change(&ctx, path, enter) {
        warn(format!("the options apply to this process only: {}", e.message));
    }
    let result = process.take_roles(member, site);
    progress.has_started.store(!process.owner.settings.lock().is_new, Ordering::SeqCst);
    result
}

/// Drops the messages to the driver that has ended. Returns whether the process was told to stop meanwhile.
fn is_stopped(inbox: &Receiver<DriverMessage>) -> bool {
    inbox.try_iter().any(|message| matches!(message, DriverMessage::Stop))
}

/// The parts that outlast a change of the site's role, and the reset of a fork.
struct ServeProcess {
    config: Arc<ClusterConfig>,
    owner: ServeOwner,
    logins: Logins,
    /// The volume's identity.
    volume: String,
    ports: Arc<ProcessSockets>,
    progress: Arc<ServeProgress>,
    inbox: Receiver<DriverMessage>,
    from: Option<String>,
    /// The settings from which `config` was made.
    configured: Settings,
    endpoints: EndpointArguments,
    silent_after: Duration,
}

impl ServeProcess {
    fn take_roles(&mut self, mut member: Option<Member>, mut site: Option<Site>) -> Result<(), CliError> {
        loop {
            match member.take().map_or_else(|| self.stand_by(site.take()), |it| Ok(StandbyEnd::Primary(it)))? {
                StandbyEnd::Primary(member) => {
                    if !self.run_as_primary(member)? || is_stopped(&self.inbox) {
                        return Ok(());
                    }
                }
                StandbyEnd::Outdated(config, settings) => (self.config, self.configured) = (config, settings),
                StandbyEnd::Stopped => return Ok(()),
            }
        }
    }

    fn join(&self) -> Result<Member, CliError> {
        let ServeOwner { ctx, path, settings, .. } = &self.owner;
        let cache = plan::cache(&settings.lock().chosen);
        let options = ctx.options.clone().cache_bytes(cache).heir(0).silent_after(self.silent_after);
        let runs_backup = settings.lock().chosen.get(Setting::Backup).is_some();
        let options =
            options.address(self.owner.url() + MARK).on_event_with_condition(move |event, condition| match event {
                // This process restarts its backup, and logs the failures of that itself.
                Event::ConditionBegan { kind } | Event::ConditionEnded { kind }
                    if runs_backup && *kind == ConditionKind::BackupStopped => {}
                // The site now becomes a standby, and reports any commits that keep it from that.
                Event::ConditionBegan { kind: ConditionKind::VolumeFenced } => (),
                _ => crate::output::events::log(event, condition),
            });
        Volume::join(path.0.clone(), &options).map_err(|e| misnamed::explain(path, e))
    }

    /// Opens the ports, and joins. If the bucket must be asked first, it only checks that the ports are free.
    fn join_at_once(&self) -> Result<Option<Member>, CliError> {
        let ServeOwner { ctx, path, settings, .. } = &self.owner;
        let health = settings::health(ctx, path)?;
        let mut must_ask = site_role::depends_on_bucket(&health);
        let may_be_replaced =
            !must_ask && health.holder.is_none() && settings.lock().chosen.get(Setting::Backup).is_some();
        if let Some(url) = site_role::bucket_of(&health).filter(|_| may_be_replaced) {
            site_role::ask_if_replaced(ctx, path, url, health)?;
            // A volume cannot be read while it becomes a standby.
            must_ask = settings::health(ctx, path).map_or(true, |health| site_role::depends_on_bucket(&health));
        }
        if must_ask {
            return self.ports.check_free(&self.volume).map(|()| None);
        }
        self.ports.open(&self.volume)?;
        self.join().map(Some)
    }

    /// Does the same once this site is the primary.
    fn stand_by(&self, site: Option<Site>) -> Result<StandbyEnd, CliError> {
        if !self.ports.passed.is_empty() {
            if let Some(why) = site_role::why_not_primary(&settings::health(&self.owner.ctx, &self.owner.path)?) {
                return Err(CliError::usage(format!("stop the socket unit while this site is not the primary: {why}")));
            }
            return self.ports.open(&self.volume).and_then(|()| self.join()).map(StandbyEnd::Primary);
        }
        let end = StandbySite::new(self)?.wait_until_primary(site);
        crate::cluster::rehearsal::cancel();
        match end {
            _ if is_stopped(&self.inbox) => Ok(StandbyEnd::Stopped),
            StandbyEnd::Primary(_) => self.ports.open(&self.volume).map(|()| end),
            _ => Ok(end),
        }
    }

    /// Returns whether the process goes on in another role. During a reset new clients wait in the backlog of the sockets.
    fn run_as_primary(&mut self, member: Member) -> Result<bool, CliError> {
        let ServeOwner { ctx, path, .. } = &self.owner;
        let mut end = self.serve(member, None)?;
        while let DriverEnd::Reset(order, reply) = end {
            let result = reset::carry_out(ctx, path, &order).inspect_err(|e| warn(&e.message));
            let result = result.map(|fork| note(format!("the fork was reset to the state at LSN {}", fork.lsn)));
            let change =
                PendingChange { stage: ChangeStage::Reset(result.map_err(|e| ClusterError::new(e.message))), reply };
            if is_stopped(&self.inbox) {
                change.finish(Some("`quorate serve` was stopped during the request"));
                return Ok(false);
            }
            self.logins.carry_tokens(order.tokens);
            let member = self.join()?;
            self.volume = ctx.open_reader(path)?.own_health().volume.to_string();
            self.ports.follow_identity(&self.volume)?;
            end = self.serve(member, Some(change))?;
        }
        Ok(matches!(end, DriverEnd::NotPrimary | DriverEnd::Switch(..)))
    }

    /// Serves or stands by until the driver ends, and leaves the volume.
    fn serve(&self, member: Member, change: Option<PendingChange>) -> Result<DriverEnd, CliError> {
        let ServeOwner { ctx, path, driver: messages, settings, .. } = &self.owner;
        let drive = || {
            let _candidate = candidate::watch(self.config.clone(), member.clone(), self.volume.clone())?;
            let _watch = self.owner.watch()?;
            let owner = self.owner.clone();
            let can_close = self.ports.passed.is_empty();
            let must_leave = move |is_held: bool| match settings::health(&owner.ctx, &owner.path) {
                Ok(health) if can_close && !is_held => site_role::depends_on_bucket(&health),
                // The member reports a volume that cannot be read.
                health => health.is_ok_and(|health| site_role::why_not_primary(&health).is_some()),
            };
            let _role = role::watch(member.clone(), messages.clone(), must_leave)?;
            let driver = ClusterDriver::new(self.config.clone(), self.owner.policy(), messages.clone())?;
            let driver = if change.is_none() && settings.lock().is_new { driver } else { driver.resuming(change) };
            Ok(driver.run(DriverMessage::Poll, &self.inbox)?)
        };
        let result = drive();
        crate::cluster::rehearsal::cancel();
        let steps_down = matches!(result, Ok(DriverEnd::NotPrimary | DriverEnd::Switch(..)));
        if steps_down {
            self.ports.close();
            note("the writer port stays closed until this site can write to the volume again");
        }
        // This process is still the writer, so no fail-over candidate starts the server meanwhile.
        if let Ok(DriverEnd::Switch(successor, reply)) = &result {
            note("this site is giving up the primary's role, because a switchover was requested");
            let end = site_role::switch(ctx, path, successor.as_deref()).inspect_err(|e| warn(&e.message));
            // The command may have given up.
            let _ = reply.send(end.map(|end| end.0.into()).map_err(|e| ClusterError::new(e.message)));
        }
        if let Some(volume) = member.writer().ok().filter(|_| !steps_down) {
            if self.progress.is_stopped_for_good() {
                served::write(ctx, path, Some(false));
            }
            if !self.progress.is_restarted.load(Ordering::SeqCst) {
                volume.offer_role_at_close();
                if volume.uses_lease() {
                    note("this site is stopping, so it offers the primary's role to any site that is ready");
                }
            }
        }
        let is_last =
            member.writer().is_ok_and(|volume| !volume.own_health().members.iter().any(MemberInfo::can_take_over));
        member.leave().unwrap_or_else(warn);
        if is_last && result.is_ok() && !steps_down {
            services::ship_rest(ctx, path)?;
        }
        result
    }
}

/// Checks the arguments.
fn configure(
    ctx: &Context,
    arguments: &ServeArguments,
    (stored, settings): (&Settings, &Settings),
    passed: Vec<TcpListener>,
    driver: &Sender<DriverMessage>,
    inbox: Receiver<DriverMessage>,
    progress: Arc<ServeProgress>,
) -> Result<ServeProcess, CliError> {
    let path = arguments.volume.clone();
    let reader = ctx.open_reader(&path)?;
    let volume = reader.own_health().volume.to_string();
    let engine = plan::engine(settings, &reader.view())?;
    plan::check_new_database(settings, &reader)?;
    let running = reader.running_writer().map(|writer| writer.address());
    if let Some(theirs) = running.as_ref().and_then(|address| address.strip_suffix(MARK)) {
        plan::check_standby(stored, settings, engine, theirs)?;
    }
    if running.is_none()
        && !reader.is_fork()
        && reader.own_health().history.window.is_none()
        && site_role::why_not_primary(&reader.own_health()).is_none()
    {
        note(
            "the history window is off, so undoing a mistake requires a snapshot or backup: enable it with `quorate window`",
        );
    }
    let secrets = ctx.secrets.get_or_init(|| Secrets::new(path.0.paths(), &reader.view())).clone();
    secrets.follow(&reader.view());
    drop(reader);
    let kind = engine.kind();
    let installed = |choice: ServerChoice| Programs::installed(kind, choice.bindir.as_deref());
    let fallback = stored.proven_choice().filter(|_| arguments.bindir.is_none());
    installed(settings.server_choice()).or_else(|e| fallback.and_then(|choice| installed(choice).ok()).ok_or(e))?;
    let access = ServerAccess::new(kind, settings, &arguments.endpoints)?;
    private::check_options(engine, &arguments.options)?;
    let password = arguments.access.password_file.as_deref().map(Password::read).transpose()?;
    let logins = Logins::new(password, secrets.clone(), engine)?;

    let address_of = |number: usize| passed.get(number).and_then(|listener| listener.local_addr().ok());
    let (writer, reader) = plan::addresses(settings, engine);
    let writer = address_of(0).unwrap_or(writer);
    let reader = address_of(1).or(reader);
    if reader == Some(writer) {
        return Err(CliError::usage(format!("both endpoints have the address {writer}: choose another --reader-port")));
    }
    if reader.is_none() && arguments.readers.is_some() && settings.readers() != Some(0..=0) {
        return Err(CliError::usage("replicas need a reader endpoint: add --reader-port"));
    }
    let locale = arguments.access.locale_for(kind)?;
    let place =
        |address, flag| EndpointPlace::new(engine, settings.get(Setting::SocketDir).map(AsRef::as_ref), address, flag);
    let ports = ProcessSockets {
        writer: place(writer, "--port")?,
        reader: reader.map(|reader| place(reader, "--reader-port")).transpose()?,
        passed,
        listeners: Arc::default(),
        shared: Default::default(),
    };
    let configured = settings.clone();
    let settings = Arc::new(KnownSettings { stored: stored.clone(), chosen: settings.clone(), is_new: true }.into());
    let given = ServerChoice { bindir: arguments.bindir.clone().map(Into::into), options: arguments.options.clone() };
    let owner = ServeOwner {
        ctx: ctx.clone(),
        path,
        kind,
        writer,
        reader,
        settings,
        given,
        driver: driver.clone(),
        site_list: Arc::default(),
        secrets,
    };
    let config = access.config(&owner, &ports, &logins, locale);
    let from = arguments.from.clone();
    Ok(ServeProcess {
        config: Arc::new(config),
        owner,
        logins,
        volume,
        ports: Arc::new(ports),
        progress,
        inbox,
        from,
        configured,
        endpoints: arguments.endpoints.clone(),
        silent_after: arguments.silent_after,
    })
}

/// A second signal to stop ends the process at once, whatever it waits for. Its servers die with it.
fn forward_signals(driver: Sender<DriverMessage>, progress: Arc<ServeProgress>) -> Result<(), CliError> {
    let mut signals = stop_signals(&[SIGCHLD, SIGHUP])?;
    let forward = move || {
        // A receiver is gone only while the process ends.
        for signal in signals.forever() {
            match signal {
                SIGCHLD => _ = driver.send(DriverMessage::ChildEnded),
                SIGHUP => _ = driver.send(DriverMessage::Reload),
                _ if progress.is_stopped.swap(true, Ordering::SeqCst) => std::process::exit(128 + signal),
                _ => {
                    // The unit restarts with this signal.
                    progress.is_restarted.store(signal == SIGINT && systemd::is_service(), Ordering::SeqCst);
                    let _ = driver.send(DriverMessage::Stop);
                }
            }
        }
    };
    Ok(spawn("signals", forward).map(drop)?)
}
