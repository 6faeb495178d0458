//! The commands `postgres` and `mariadb`: mounts the volume, and runs the installed server on it until it stops.

use super::account::Account;
use super::kinds::{MARIADB, POSTGRES, ServerKind};
use super::launch::{Launch, ServerRole};
use super::process::ServerProcess;
use super::programs::Programs;
use super::site::{self, Site};
use super::{ServerArguments, ServerCommand};
use crate::cli_error::CliError;
use crate::commands::logins::password::Password;
use crate::commands::logins::setup::LoginSetup;
use crate::commands::mount::{memory, with_store};
use crate::context::{Context, note, warn};
use crate::signals::stop_signals;
use quorate::Store;
use serde_json::json;
use signal_hook::consts::{SIGCHLD, SIGHUP, SIGUSR1};
use signal_hook::iterator::Signals;
use std::cell::{Cell, RefCell};
use std::time::{Duration, Instant};

/// The pause between two questions whether the server is ready.
const READY_PAUSE: Duration = Duration::from_millis(20);
/// The user is told of a stop that takes longer. It goes on, because large buffers take any time to write.
const SLOW_STOP: Duration = Duration::from_secs(10);

/// What signals have asked for.
struct Wishes {
    signals: RefCell<Signals>,
    stops: Cell<u32>,
    /// The server is to be started again on a newer state.
    refresh: Cell<bool>,
    reload: Cell<bool>,
}

impl Wishes {
    fn catch(is_replica: bool) -> Result<Wishes, CliError> {
        let more: Vec<i32> = [SIGCHLD, SIGHUP].into_iter().chain(is_replica.then_some(SIGUSR1)).collect();
        Ok(Wishes {
            signals: stop_signals(&more)?.into(),
            stops: 0.into(),
            refresh: false.into(),
            reload: false.into(),
        })
    }

    /// Notes the signals that have come. With `waits` it waits for one.
    fn collect(&self, waits: bool) {
        let mut signals = self.signals.borrow_mut();
        for signal in if waits { signals.wait() } else { signals.pending() } {
            match signal {
                SIGCHLD => (),
                SIGHUP => self.reload.set(true),
                SIGUSR1 => self.refresh.set(true),
                _ => self.stops.update(|stops| stops + 1),
            }
        }
    }

    fn is_stopped(&self) -> bool {
        self.collect(false);
        self.stops.get() > 0
    }
}

/// A server that is about to run.
struct Server<'a> {
    kind: &'static ServerKind,
    arguments: &'a ServerArguments,
    account: Account,
    port: u16,
    password: Option<Password>,
}

/// `quorate postgres` and `quorate mariadb`.
pub fn run(ctx: Context, command: &ServerCommand) -> Result<(), CliError> {
    let (kind, arguments) = match command {
        ServerCommand::Postgres(arguments) => (&POSTGRES, arguments),
        ServerCommand::Mariadb(arguments) => (&MARIADB, arguments),
    };
    Programs::installed(kind, arguments.bindir.as_deref())?;
    let account = Account::choose(arguments.user.as_deref(), kind.user)?;
    let password = Password::given(&arguments.logins)?;
    let server = Server { kind, arguments, account, port: arguments.port.unwrap_or(kind.port), password };
    // The server of a killed command may still have the port.
    site::sweep();
    if let Err(e) = std::net::TcpListener::bind(("127.0.0.1", server.port)) {
        return Err(CliError::new(format!("port {}: {e}; choose another one with --port", server.port)));
    }
    // A replica catches signals from the start, because a second request may come during a refresh.
    let mut wishes = arguments.replica.then(|| Wishes::catch(true)).transpose()?;
    loop {
        server.run_once(ctx.clone(), &mut wishes)?;
        if !wishes.as_ref().is_some_and(|wishes| !wishes.is_stopped() && wishes.refresh.take()) {
            return Ok(());
        }
    }
}

impl Server<'_> {
    fn role(&self) -> ServerRole {
        match self.arguments {
            ServerArguments { replica: true, .. } => ServerRole::ReadOnly,
            ServerArguments { at: Some(_), .. } => ServerRole::Temporary,
            _ => ServerRole::Own,
        }
    }

    fn run_once(&self, ctx: Context, wishes: &mut Option<Wishes>) -> Result<(), CliError> {
        let arguments = self.arguments;
        let cache = memory::cache(arguments.cache, 8);
        let work = |ctx: &Context, store: &Store| {
            let wishes = match wishes {
                Some(wishes) => wishes,
                none => none.insert(Wishes::catch(false)?),
            };
            if store.volume().health().history.window.is_none() && self.role() == ServerRole::Own {
                note("the volume keeps no past states but snapshots: `quorate window` lets --at name a time");
            }
            let site = Site::mount(store)?;
            let served = self.serve(ctx, store, &site, wishes);
            served.and(site.unmount())
        };
        match self.role() {
            ServerRole::Own => with_store(ctx, &arguments.volume, cache, work),
            _ => work(&ctx, &ctx.scratch_fork(&arguments.volume, arguments.at.as_deref(), cache)?),
        }
    }

    fn serve(&self, ctx: &Context, store: &Store, site: &Site, wishes: &Wishes) -> Result<(), CliError> {
        let Server { kind, arguments, port, .. } = *self;
        let programs = Programs::choose(kind, arguments.bindir.as_deref(), store)?;
        let mut launch = Launch::new(kind, self.account.clone(), programs, port, self.role());
        launch.options = arguments.options.clone();
        if launch.role != ServerRole::Own && launch.owner_of_files(site).is_none() {
            return Err(CliError::new(match &arguments.at {
                Some(at) => format!("the state {at} has no files of {}: name a later one", kind.name),
                None => format!("the volume has no files of {}: run it without --replica first", kind.name),
            }));
        }
        let is_stopped = &|| wishes.is_stopped();
        let logins = LoginSetup { store, site, given: self.password.as_ref(), directories: &[], is_stopped };
        match launch.create_files(site, is_stopped).and_then(|_| logins.run_if_asked(&mut launch)) {
            _ if wishes.is_stopped() => return Ok(()),
            created => created?,
        }
        let prepared = launch.prepare(store, site)?;
        let mut process = prepared.start()?;
        let url = format!("{}@127.0.0.1:{port}", kind.url);
        let data = site.lasting_path(kind).display().to_string();
        let facts = json!({ "ready": url, "port": port, "pid": process.pid(), "data": data });
        let text = format!("{} is ready at {url}, with its files in {data}; stop it with Ctrl-C", kind.name);
        self.watch(&mut process, wishes, || {
            logins.warn_if_open(&launch);
            ctx.print(facts, text).unwrap_or_else(|e| warn(e.message));
        })
    }

    /// Waits until the server has ended. Calls `ready` when it answers. One signal stops it, and a second one kills it.
    fn watch(&self, process: &mut ServerProcess, wishes: &Wishes, ready: impl FnOnce()) -> Result<(), CliError> {
        let name = self.kind.name;
        let mut ready = Some(ready);
        let mut is_stopping = false;
        let mut slow_at = None;
        loop {
            match process.ended()? {
                Some(status) if status.success() || is_stopping && ready.is_some() => return Ok(()),
                Some(status) => {
                    return Err(CliError::new(format!("{name} has ended with {status}: see its log above")));
                }
                None => (),
            }
            if wishes.stops.get() > 1 && is_stopping {
                process.kill()?;
                return Err(CliError::new(format!(
                    "{name} was killed by a second signal: it recovers at its next start"
                )));
            } else if !is_stopping && (wishes.stops.get() > 0 || wishes.refresh.get()) {
                // A PostgreSQL that is asked to stop now can wait for its checkpointer for ever.
                if process.is_recovering() {
                    process.abort()?;
                    return Err(CliError::new(format!(
                        "{name} was stopped while it recovered from a crash: it recovers at its next start"
                    )));
                }
                is_stopping = true;
                slow_at = Some(Instant::now() + SLOW_STOP);
                process.stop()?;
            } else if let Some(ready) = ready.take_if(|_| !is_stopping && process.is_ready()) {
                ready();
            }
            if ready.is_none() && wishes.reload.take() {
                process.reload()?;
            }
            if slow_at.take_if(|at| Instant::now() >= *at).is_some() {
                note(format!("{name} is still stopping: a second Ctrl-C or SIGTERM kills it"));
            }
            let polls = ready.is_some() || slow_at.is_some();
            if polls {
                std::thread::sleep(READY_PAUSE);
            }
            wishes.collect(!polls);
        }
    }
}
