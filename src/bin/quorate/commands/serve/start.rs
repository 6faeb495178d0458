//! The beginning and the end of `serve`. All that can be wrong with the command line is found before the process joins the
//! volume, so a standby that has started can take over.

use super::control::MARK;
use super::driver::{ClusterDriver, DriverMessage};
use super::endpoint::EndpointConfig;
use super::keeper::{Keeper, KeeperOrder};
use super::plan::{self, ServerChoice};
use super::{ServeArguments, listeners, role, services, systemd};
use crate::cli_error::CliError;
use crate::commands::logins::cluster::Logins;
use crate::commands::mount::memory;
use crate::commands::server::account::Account;
use crate::commands::server::kinds::ServerKind;
use crate::commands::server::programs::Programs;
use crate::commands::settings::{self, Setting, Settings};
use crate::context::{Context, note, warn};
use crate::input::misnamed;
use crate::input::volume_path::VolumePath;
use crate::signals::stop_signals;
use crossbeam_channel::Sender;
use quorate::{MemberInfo, Volume};
use signal_hook::consts::{SIGCHLD, SIGHUP};
use std::net::{SocketAddr, TcpListener};
use std::sync::Arc;
use std::thread::JoinHandle;

/// What stays the same while the process runs.
pub struct ServeSetup {
    pub ctx: Context,
    pub path: VolumePath,
    /// The volume's identity.
    pub volume: String,
    pub kind: &'static ServerKind,
    pub account: Account,
    pub logins: Logins,
    pub endpoint_config: EndpointConfig,
    pub writer: OpenAddress,
    pub reader: Option<OpenAddress>,
}

pub struct OpenAddress {
    pub address: SocketAddr,
    pub listener: TcpListener,
}

impl ServeSetup {
    /// The URL of the writer endpoint, without a user.
    pub fn url(&self) -> String {
        let scheme = self.kind.url.split_once("://").map_or("", |(scheme, _)| scheme);
        format!("{scheme}://{}", self.writer.address)
    }
}

pub fn run(mut ctx: Context, arguments: &ServeArguments) -> Result<(), CliError> {
    let passed = systemd::passed_listeners()?;
    // No queue grows: each sender waits for an answer, sends a few messages for an order, or merges its messages.
    let (messages, inbox) = crossbeam_channel::unbounded();
    let (orders, keeper_inbox) = crossbeam_channel::unbounded();
    forward_signals(messages.clone(), orders.clone())?;

    let path = &arguments.volume;
    plan::enter_flags(arguments, &mut Settings::default())?;
    let stored = settings::read(&ctx, path)?;
    let mut chosen = stored.clone();
    plan::enter_flags(arguments, &mut chosen)?;
    ctx.options = ctx.options.cache_bytes(memory::cache(plan::size(&chosen, Setting::Cache), 8));
    let setup = Arc::new(set_up(ctx, arguments, (&stored, &chosen), &passed)?);
    let ctx = &setup.ctx;

    let options = ctx.options.clone().heir(0).silent_after(arguments.silent_after).address(setup.url() + MARK);
    let member = Volume::join(path.0.clone(), &options.on_event(|event| note(event)));
    let member = member.map_err(|e| misnamed::explain(path, e))?;
    let serve = || {
        if chosen != stored
            && let Err(e) = settings::change(ctx, path, |settings| plan::enter_flags(arguments, settings))
        {
            warn(format!("the options hold for this process only: {}", e.message));
        }
        let changes = messages.clone();
        let _watch = settings::watch(ctx, path, move |now| _ = changes.send(DriverMessage::Settings(now)))?;
        let _role = role::watch(member.clone(), messages.clone())?;
        let keeper = Keeper::spawn(setup.clone(), orders, keeper_inbox, messages.clone())?;
        let choice = ServerChoice { bindir: chosen.parsed(Setting::Bindir), options: arguments.options.clone() };
        ClusterDriver::new(setup.clone(), keeper, messages, (stored, chosen), choice).run(&inbox)
    };
    let result = serve();
    let is_last = member.writer().is_ok_and(|volume| !volume.health().members.iter().any(MemberInfo::can_take_over));
    member.leave().unwrap_or_else(warn);
    if is_last && result.is_ok() {
        services::ship_rest(ctx, path);
    }
    result
}

fn set_up(
    ctx: Context,
    arguments: &ServeArguments,
    (stored, settings): (&Settings, &Settings),
    passed: &[TcpListener],
) -> Result<ServeSetup, CliError> {
    let path = arguments.volume.clone();
    let reader = ctx.open_reader(&path)?;
    let volume = reader.health().volume.to_string();
    let engine = plan::engine(settings, &reader.view())?;
    let running = reader.running_writer().map(|writer| writer.address());
    if let Some(theirs) = running.as_ref().and_then(|address| address.strip_suffix(MARK)) {
        plan::check_standby(stored, settings, engine, theirs)?;
    }
    drop(reader);
    let kind = engine.kind();
    Programs::installed(kind, settings.parsed::<std::path::PathBuf>(Setting::Bindir).as_deref())?;
    let account = Account::choose(settings.get(Setting::User), kind.user)?;
    let endpoint_config = EndpointConfig::new(&plan::endpoint_arguments(settings, &arguments.endpoints)?, engine)?;
    endpoint_config.check_server_options(&arguments.options)?;
    let logins = Logins::new(&arguments.logins, &path, engine)?;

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
    let open = |number, address, flag| {
        listeners::listen(&volume, address, passed.get(number), flag).map(|listener| OpenAddress { address, listener })
    };
    let writer = open(0, writer, "--port")?;
    let reader = reader.map(|address| open(1, address, "--reader-port")).transpose()?;
    Ok(ServeSetup { ctx, path, volume, kind, account, logins, endpoint_config, writer, reader })
}

/// A second signal to stop ends the process at once, whatever it waits for. Its servers die with it.
fn forward_signals(driver: Sender<DriverMessage>, keeper: Sender<KeeperOrder>) -> Result<(), CliError> {
    let mut signals = stop_signals(&[SIGCHLD, SIGHUP])?;
    let forward = move || {
        let mut is_stopped = false;
        // A receiver is gone only while the process ends.
        for signal in signals.forever() {
            match signal {
                SIGCHLD => _ = keeper.send(KeeperOrder::Check),
                SIGHUP => _ = driver.send(DriverMessage::Reload),
                _ if std::mem::replace(&mut is_stopped, true) => std::process::exit(128 + signal),
                _ => _ = driver.send(DriverMessage::Stop),
            }
        }
    };
    spawn("signals", forward).map(drop)
}

pub fn spawn(name: &str, work: impl FnOnce() + Send + 'static) -> Result<JoinHandle<()>, CliError> {
    let thread = std::thread::Builder::new().name(name.into()).spawn(work);
    thread.map_err(|e| CliError::new(format!("cannot start a thread: {e}; raise `ulimit -u`")))
}
