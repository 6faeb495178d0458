//! The beginning and the end of `serve`. All that can be wrong with the command line is found before the process joins the
//! volume, so a standby that has started can take over.

mod owner;
mod plan;
mod primary;
mod reset;
mod services;
mod sockets;
mod status;

use super::ServeArguments;
use crate::cli_error::CliError;
use crate::cluster::config::{ClientAccess, ClusterConfig, EndpointAccess, ServerChoice};
use crate::cluster::control::MARK;
use crate::cluster::driver::{ChangeStage, ClusterDriver, DriverEnd, DriverMessage, PendingChange};
use crate::cluster::endpoint::listeners::SharedListener;
use crate::cluster::endpoint::{BoundEndpoints, EndpointConfig, EndpointListeners};
use crate::cluster::error::ClusterError;
use crate::cluster::login::password::Password;
use crate::cluster::login::served::Logins;
use crate::cluster::report::SocketPaths;
use crate::cluster::server::account::Account;
use crate::cluster::server::launch::ServerRole;
use crate::cluster::server::private;
use crate::cluster::server::programs::Programs;
use crate::cluster::{candidate, role, spawn, systemd};
use crate::commands::settings::history_notes::NotesInSettings;
use crate::commands::settings::{self, Setting, Settings};
use crate::context::{Context, note, warn};
use crate::input::misnamed;
use crate::signals::stop_signals;
use crossbeam_channel::{Receiver, Sender};
use owner::{KnownSettings, ServeOwner};
use quorate::{Member, MemberInfo, Volume};
use signal_hook::consts::{SIGCHLD, SIGHUP};
use sockets::ProcessSockets;
use std::net::TcpListener;
use std::sync::Arc;
use std::time::Duration;

pub fn run(mut ctx: Context, arguments: &ServeArguments) -> Result<(), CliError> {
    let passed = systemd::passed_listeners()?;
    let (messages, inbox) = crossbeam_channel::unbounded();
    forward_signals(messages.clone())?;

    let path = &arguments.volume;
    plan::enter_flags(arguments, &mut Settings::default())?;
    let stored = settings::read(&ctx, path)?;
    let mut chosen = stored.clone();
    plan::enter_flags(arguments, &mut chosen)?;
    let has_new_settings = chosen != stored;
    plan::enter_server_flags(arguments, &mut chosen)?;
    ctx.options = ctx.options.cache_bytes(plan::cache(&chosen));
    let Some(mut process) = configure(&ctx, arguments, (&stored, &chosen), &passed, &messages, &inbox)? else {
        return Ok(());
    };
    let member = process.join(arguments.silent_after)?;
    if has_new_settings && let Err(e) = settings::change(&ctx, path, |settings| plan::enter_flags(arguments, settings))
    {
        warn(format!("the options hold for this process only: {}", e.message));
    }
    let mut end = process.serve(member, None, &inbox)?;
    while let DriverEnd::Reset(order, reply) = end {
        let result = reset::carry_out(&ctx, path, &order).inspect_err(|e| warn(&e.message));
        let result = result.map(|fork| note(format!("the fork was reset to the state at LSN {}", fork.lsn)));
        let change =
            PendingChange { stage: ChangeStage::Reset(result.map_err(|e| ClusterError::new(e.message))), reply };
        if reset::is_stopped(&inbox) {
            change.finish(Some("`quorate serve` was stopped meanwhile"));
            break;
        }
        process.config.endpoints().inspect(|access| access.logins.carry_tokens(order.tokens));
        let member = process.join(arguments.silent_after)?;
        process.follow_identity()?;
        end = process.serve(member, Some(change), &inbox)?;
    }
    Ok(())
}

/// The parts that outlast the reset of a fork. New clients wait in the backlog of the sockets meanwhile.
struct ServeProcess {
    config: Arc<ClusterConfig>,
    owner: ServeOwner,
    /// The volume's identity.
    volume: String,
    sockets: Vec<SharedListener>,
}

impl ServeProcess {
    fn join(&self, silent_after: Duration) -> Result<Member, CliError> {
        let ServeOwner { ctx, path, settings, .. } = &self.owner;
        let cache = plan::cache(&settings.lock().chosen);
        let options = ctx.options.clone().cache_bytes(cache).heir(0).silent_after(silent_after);
        let options = options.address(self.owner.url() + MARK).on_event(|event| note(event));
        Volume::join(path.0.clone(), &options).map_err(|e| misnamed::explain(path, e))
    }

    /// Other processes find the sockets by the volume's identity.
    fn follow_identity(&mut self) -> Result<(), CliError> {
        self.volume = self.owner.ctx.open_reader(&self.owner.path)?.own_health().volume.to_string();
        self.sockets = self.sockets.iter().map(|socket| socket.for_volume(&self.volume)).collect::<Result<_, _>>()?;
        Ok(())
    }

    /// Serves or stands by until the driver ends, and leaves the volume.
    fn serve(
        &self,
        member: Member,
        change: Option<PendingChange>,
        inbox: &Receiver<DriverMessage>,
    ) -> Result<DriverEnd, CliError> {
        let ServeOwner { ctx, path, driver: messages, .. } = &self.owner;
        let drive = || {
            let owner = self.owner.clone();
            let policy = plan::policy(&owner.settings.lock().chosen, owner.reader.is_some());
            let _candidate = candidate::watch(self.config.clone(), member.clone(), self.volume.clone())?;
            let _watch = settings::watch(ctx, path, move |now| owner.follow(now))?;
            let owner = self.owner.clone();
            // The member reports a volume that cannot be read.
            let why_not_primary = move || primary::why_not_primary(&owner.ctx, &owner.path).ok().flatten();
            let _role = role::watch(member.clone(), messages.clone(), why_not_primary)?;
            let driver = ClusterDriver::new(self.config.clone(), policy, messages.clone())?;
            Ok(change.into_iter().fold(driver, ClusterDriver::resuming).run(DriverMessage::Poll, inbox)?)
        };
        let result = drive();
        let is_last =
            member.writer().is_ok_and(|volume| !volume.own_health().members.iter().any(MemberInfo::can_take_over));
        member.leave().unwrap_or_else(warn);
        if is_last && result.is_ok() {
            services::ship_rest(ctx, path);
        }
        result
    }
}

/// Checks the arguments, waits until the volume can be written, and opens the ports. None if the process is stopped first.
fn configure(
    ctx: &Context,
    arguments: &ServeArguments,
    (stored, settings): (&Settings, &Settings),
    passed: &[TcpListener],
    driver: &Sender<DriverMessage>,
    inbox: &Receiver<DriverMessage>,
) -> Result<Option<ServeProcess>, CliError> {
    let path = arguments.volume.clone();
    let reader = ctx.open_reader(&path)?;
    let volume = reader.own_health().volume.to_string();
    let engine = plan::engine(settings, &reader.view())?;
    let running = reader.running_writer().map(|writer| writer.address());
    if let Some(theirs) = running.as_ref().and_then(|address| address.strip_suffix(MARK)) {
        plan::check_standby(stored, settings, engine, theirs)?;
    }
    drop(reader);
    let kind = engine.kind();
    let installed = |choice: ServerChoice| Programs::installed(kind, choice.bindir.as_deref());
    let fallback = stored.proven_choice().filter(|_| arguments.bindir.is_none());
    installed(settings.server_choice()).or_else(|e| fallback.and_then(|choice| installed(choice).ok()).ok_or(e))?;
    let account = Account::choose(settings.get(Setting::User), kind.user)?.with_variables(settings.variables());
    let endpoint_config = EndpointConfig::new(&plan::endpoint_options(settings, &arguments.endpoints)?, engine)?;
    private::check_options(engine, &arguments.options)?;
    let isolation = endpoint_config.isolation.clone();
    let allows_network = settings.is_on(Setting::AllowNetwork);
    let notes = Box::new(NotesInSettings { ctx: ctx.clone(), path: path.clone() });
    let password = arguments.access.password_file.as_deref().map(Password::read).transpose()?;
    let logins = Logins::new(password, path.0.paths().to_vec(), engine)?;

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
    if !primary::wait_until_primary(ctx, &path, !passed.is_empty(), inbox)? {
        return Ok(None);
    }
    let mut sockets =
        ProcessSockets { volume: &volume, engine, directory: settings.parsed(Setting::SocketDir), shared: Vec::new() };
    let of_writer = sockets.open(writer, passed.first(), "--port")?;
    let of_reader =
        reader.map(|reader| sockets.open(reader, passed.get(1), "--reader-port")).transpose()?.unwrap_or_default();
    let starter = BoundEndpoints {
        config: endpoint_config,
        listeners: EndpointListeners { writer: of_writer.listeners, reader: of_reader.listeners },
        addresses: [writer].into_iter().chain(reader).map(|address| address.ip()).collect(),
        account: account.clone(),
        logins: logins.clone(),
    };
    let access = EndpointAccess {
        writer,
        reader,
        sockets: SocketPaths { writer: of_writer.path, reader: of_reader.path },
        hold_timeout: starter.config.hold_timeout,
        starter: Box::new(starter),
        logins,
        fork_options: ctx.options.clone(),
    };
    let settings = Arc::new(KnownSettings { stored: stored.clone(), chosen: settings.clone(), is_new: true }.into());
    let owner = ServeOwner { ctx: ctx.clone(), path, kind, writer, reader, settings, driver: driver.clone() };
    let config = ClusterConfig {
        kind,
        account,
        role: ServerRole::Own,
        isolation,
        locale,
        allows_network,
        notes,
        access: ClientAccess::Endpoints(Box::new(access)),
        owner: Box::new(owner.clone()),
    };
    Ok(Some(ServeProcess { config: Arc::new(config), owner, sockets: sockets.shared, volume }))
}

/// A second signal to stop ends the process at once, whatever it waits for. Its servers die with it.
fn forward_signals(driver: Sender<DriverMessage>) -> Result<(), CliError> {
    let mut signals = stop_signals(&[SIGCHLD, SIGHUP])?;
    let forward = move || {
        let mut is_stopped = false;
        // A receiver is gone only while the process ends.
        for signal in signals.forever() {
            match signal {
                SIGCHLD => _ = driver.send(DriverMessage::ChildEnded),
                SIGHUP => _ = driver.send(DriverMessage::Reload),
                _ if std::mem::replace(&mut is_stopped, true) => std::process::exit(128 + signal),
                _ => _ = driver.send(DriverMessage::Stop),
            }
        }
    };
    Ok(spawn("signals", forward).map(drop)?)
}
