//! Opens the volume or a scratch fork of it, and runs the cluster's loop on that.

use super::{ServerArguments, ServerCommand};
use crate::cli_error::CliError;
use crate::cluster::config::{ClientAccess, ClusterConfig, ClusterOwner, ServerChoice, StartPlan};
use crate::cluster::decisions::ClusterPolicy;
use crate::cluster::driver::{ClusterDriver, DriverEnd, DriverMessage};
use crate::cluster::login::password::Password;
use crate::cluster::login::server_logins::Logins;
use crate::cluster::report::ClusterStatus;
use crate::cluster::role::RoleNews;
use crate::cluster::server::account::Account;
use crate::cluster::server::child::output;
use crate::cluster::server::kinds::{MARIADB, POSTGRES, ServerKind};
use crate::cluster::server::launch::ServerRole;
use crate::cluster::server::programs::Programs;
use crate::cluster::server::{marker_files, memory_split, options, server_mount};
use crate::commands::settings::history_notes::NotesInSettings;
use crate::commands::settings::{self, Setting, Settings};
use crate::context::{self, Context, note, warn};
use crate::input::volume_path::VolumePath;
use crate::signals::stop_signals;
use crossbeam_channel::Sender;
use quorate::Volume;
use quorate::side_files::Secrets;
use rustix::process::geteuid;
use serde_json::json;
use signal_hook::consts::{SIGCHLD, SIGHUP, SIGUSR1};
use std::path::Path;
use std::process::Command;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};

impl super::AccessArguments {
    pub fn locale_for(&self, kind: &ServerKind) -> Result<Option<String>, CliError> {
        if self.locale.is_some() && kind.engine != POSTGRES.engine {
            return Err(CliError::usage("--locale only applies to PostgreSQL: use `-- --collation-server=NAME`"));
        }
        Ok(self.locale.clone())
    }
}

pub fn run(ctx: Context, command: &ServerCommand) -> Result<(), CliError> {
    let (kind, arguments) = match command {
        ServerCommand::Postgres(arguments) => (&POSTGRES, arguments),
        ServerCommand::Mariadb(arguments) => (&MARIADB, arguments),
    };
    let config = Arc::new(configure(&ctx, kind, arguments)?);
    let (messages, inbox) = crossbeam_channel::unbounded();
    let stops = forward_signals(messages.clone(), arguments.replica)?;
    loop {
        let driver = ClusterDriver::new(config.clone(), ClusterPolicy::default(), messages.clone())?;
        let volume = open(ctx.clone(), arguments, &config)?;
        let role = RoleNews::Writer(volume.clone(), volume.sync().id().epoch);
        let ended = driver.run(DriverMessage::Role(role), &inbox);
        // A scratch fork ends when it is dropped.
        if config.role == ServerRole::Own {
            context::close(volume);
        }
        let is_refresh = matches!(ended?, DriverEnd::Stopped) && stops.load(Ordering::SeqCst) == 0;
        if !is_refresh {
            return Ok(());
        }
    }
}

fn configure(ctx: &Context, kind: &'static ServerKind, arguments: &ServerArguments) -> Result<ClusterConfig, CliError> {
    Programs::installed(kind, arguments.bindir.as_deref())?;
    let stored = settings_of_serve(ctx, kind, arguments)?;
    // Only root can switch users. A past state needs the same separation from other databases as the current one.
    let stored_user = stored.get(Setting::User).filter(|_| geteuid().is_root());
    let user = match arguments.user.as_deref().or(stored_user) {
        Some(user) => Some(user.into()),
        None => settings::inherited_user(ctx, &arguments.volume, kind)?,
    };
    let account = Account::choose(user.as_deref(), kind.user)?;
    let password = arguments.access.password_file.as_deref().map(Password::read).transpose()?;
    let port = arguments.port.unwrap_or(kind.port);
    // The server of a killed command may still have the port.
    server_mount::sweep();
    if let Err(e) = std::net::TcpListener::bind(("127.0.0.1", port)) {
        return Err(CliError::new(format!("port {port}: {e}; choose another one with --port")));
    }
    let role = match arguments {
        ServerArguments { replica: true, .. } => ServerRole::ReadOnly,
        ServerArguments { at: Some(_), .. } => ServerRole::Temporary,
        _ => ServerRole::Own,
    };
    let stored = if role == ServerRole::Own { stored } else { Settings::default() };
    #[cfg(feature = "serve")]
    if stored.get(Setting::Backup).is_some() {
        crate::commands::serve::check_new_database(&stored, &ctx.open_reader(&arguments.volume)?)?;
    }
    let account = account.with_variables([stored.variables(), arguments.access.env.clone()].concat());
    let options = options::merged(&stored.server_choice().options, &arguments.options);
    let choice = ServerChoice { bindir: arguments.bindir.clone(), options };
    let expects_serve = stored.is_on(Setting::Served);
    let owner =
        Box::new(SingleServer { ctx: ctx.clone(), volume: arguments.volume.clone(), kind, choice, expects_serve });
    let secrets = Secrets::new(arguments.volume.0.paths(), &ctx.open_reader(&arguments.volume)?.view());
    let access = ClientAccess::Direct { port, logins: Logins::new(password, secrets, kind.engine)? };
    let allows_network = arguments.access.allow_network || stored.is_on(Setting::AllowNetwork);
    let notes = Box::new(NotesInSettings { ctx: ctx.clone(), path: arguments.volume.clone() });
    Ok(ClusterConfig {
        isolation: Default::default(),
        allows_network,
        locale: arguments.access.locale_for(kind)?,
        notes,
        kind,
        account,
        role,
        access,
        owner,
    })
}

/// The server's files may need the options with which `serve` runs it.
fn settings_of_serve(ctx: &Context, kind: &ServerKind, arguments: &ServerArguments) -> Result<Settings, CliError> {
    let read = settings::may_exist(&arguments.volume).then(|| settings::read(ctx, &arguments.volume));
    let stored = read.transpose()?;
    Ok(stored.filter(|stored| stored.engine().is_none_or(|engine| engine == kind.engine)).unwrap_or_default())
}

fn open(mut ctx: Context, arguments: &ServerArguments, config: &ClusterConfig) -> Result<Volume, CliError> {
    let cache =
        memory_split::cache(arguments.cache, Some(config.kind.engine), &config.owner.plan_start().wanted.options);
    if config.role != ServerRole::Own {
        return ctx.scratch_fork(&arguments.volume, arguments.at.as_deref(), cache);
    }
    ctx.options = ctx.options.cache_bytes(cache).on_event_with_condition(crate::output::events::log);
    let volume = ctx.open_writer(&arguments.volume)?;
    if volume.own_health().history.window.is_none() {
        note(
            "the volume keeps no past states except snapshots: set a history window with `quorate window` to use --at \
             with a time",
        );
    }
    Ok(volume)
}

/// Returns the count of the signals to stop. The first stops the server, the second kills it, and the third ends this process.
fn forward_signals(driver: Sender<DriverMessage>, is_replica: bool) -> Result<Arc<AtomicU32>, CliError> {
    let mut signals = stop_signals(if is_replica { &[SIGCHLD, SIGHUP, SIGUSR1] } else { &[SIGCHLD, SIGHUP] })?;
    let stops = Arc::<AtomicU32>::default();
    let counted = stops.clone();
    let message = move |signal| match signal {
        SIGCHLD => DriverMessage::ChildEnded,
        SIGHUP => DriverMessage::Reload,
        SIGUSR1 => DriverMessage::Stop,
        _ => match counted.fetch_add(1, Ordering::SeqCst) {
            0 => DriverMessage::Stop,
            1 => DriverMessage::Kill,
            _ => std::process::exit(128 + signal),
        },
    };
    // The receiver is gone only while the process ends.
    crate::cluster::spawn("signals", move || signals.forever().for_each(|signal| _ = driver.send(message(signal))))?;
    Ok(stops)
}

struct SingleServer {
    ctx: Context,
    volume: VolumePath,
    kind: &'static ServerKind,
    choice: ServerChoice,
    /// The server runs on the volume itself, whose setting `served` is on.
    expects_serve: bool,
}

impl SingleServer {
    /// An import turns `served` on. If `serve` has never run these files, this server ends the outage in its place.
    fn end_outage_of_import(&self, data: &Path) -> Result<(), CliError> {
        if self.expects_serve
            && output(Command::new("test").args(["!", "-e"]).arg(data.join(marker_files::PORT))).is_ok()
        {
            settings::change(&self.ctx, &self.volume, |settings| settings.enter(Setting::Served, ""))?;
        }
        Ok(())
    }
}

impl ClusterOwner for SingleServer {
    fn on_ready(&self, status: &ClusterStatus) {
        if let Some(data) = &status.data {
            self.end_outage_of_import(data).unwrap_or_else(|e| warn(e.message));
        }
        let address = status.writer.address;
        let url = format!("{}@{address}", self.kind.url);
        let data = status.data.clone().unwrap_or_default().display().to_string();
        let facts = json!({ "ready": url, "port": address.port(), "pid": status.server_pid, "data": data });
        let text = format!("{} is ready at {url}, with its files in {data}; stop it with Ctrl-C", self.kind.name);
        self.ctx.print(facts, text).unwrap_or_else(|e| warn(e.message));
    }

    fn plan_start(&self) -> StartPlan {
        StartPlan { wanted: self.choice.clone(), ..StartPlan::default() }
    }
}
