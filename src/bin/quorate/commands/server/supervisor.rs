//! Mounts the volume, and runs the installed server on it until it stops.
//!
//! Only child processes touch the mounted files. If this process were killed while it waits for its own mount, it could
//! never end.

use super::account::Account;
use super::buffers;
use super::kinds::{self, MARIADB, POSTGRES, ServerKind};
use super::outside::{NamedPath, PathRecord, check_files, named_paths, stored_paths};
use super::{ServerArguments, ServerCommand};
use crate::cli_error::{CliError, at_path};
use crate::commands::mount::{memory, with_store};
use crate::context::{Context, note, warn};
use crate::input::volume_path::VolumePath;
use crate::signals::stop_signals;
use quorate::mount::{Mount, Notice};
use quorate::{Placement, Store, StoreError};
use rustix::process::{Pid, geteuid, kill_process};
use serde_json::json;
use signal_hook::consts::{SIGCHLD, SIGUSR1};
use signal_hook::iterator::Signals;
use std::fs::{self, Permissions};
use std::io::{self, ErrorKind, Read};
use std::os::unix::fs::{DirBuilderExt, MetadataExt, PermissionsExt};
use std::path::{Path, PathBuf};
use std::process::{Child, Command};
use std::time::Duration;

/// The pause between two questions whether the server is ready.
const READY_PAUSE: Duration = Duration::from_millis(100);
/// The most bytes of a [`PathRecord`] that are read.
const RECORD_MAX: u64 = 1 << 20;

/// A server that is about to run.
struct Server<'a> {
    kind: &'a ServerKind,
    arguments: &'a ServerArguments,
    account: Account,
    port: u16,
    /// The server was stopped to be started on a newer clone.
    refreshes: std::cell::Cell<bool>,
}

/// `quorate postgres` and `quorate mariadb`.
pub fn run(ctx: Context, command: &ServerCommand) -> Result<(), CliError> {
    let (kind, arguments) = match command {
        ServerCommand::Postgres(arguments) => (&POSTGRES, arguments),
        ServerCommand::Mariadb(arguments) => (&MARIADB, arguments),
    };
    kind.find(kind.server, None)?;
    let account = Account::choose(arguments.user.as_deref(), kind.user)?;
    let server =
        Server { kind, arguments, account, port: arguments.port.unwrap_or(kind.port), refreshes: false.into() };
    if let Err(e) = std::net::TcpListener::bind(("127.0.0.1", server.port)) {
        return Err(CliError::new(format!("port {}: {e}; choose another one with --port", server.port)));
    }
    // A replica catches signals from the start, because a second request may come during a refresh.
    let mut signals = arguments.replica.then(|| stop_signals(&[SIGCHLD, SIGUSR1])).transpose()?;
    run_once(ctx.clone(), &server, &mut signals)?;
    while server.refreshes.take() {
        run_once(ctx.clone(), &server, &mut signals)?;
    }
    Ok(())
}

fn run_once(ctx: Context, server: &Server<'_>, signals: &mut Option<Signals>) -> Result<(), CliError> {
    let (arguments, at) = (server.arguments, server.arguments.at.as_deref());
    let clone = (at.is_some() || arguments.replica)
        .then(|| TemporaryDirectories::for_clone(&ctx, &arguments.volume, at))
        .transpose()?;
    let path = clone.as_ref().map_or_else(|| arguments.volume.clone(), TemporaryDirectories::path);
    with_store(ctx, &path, memory::cache(arguments.cache, 8), |ctx, store| {
        let signals = match signals {
            Some(signals) => signals,
            none => none.insert(stop_signals(&[SIGCHLD])?),
        };
        let health = store.volume().health();
        if health.history.window.is_none() && clone.is_none() {
            note("the volume keeps no past states but snapshots: `quorate window` lets --at name a time");
        }
        let home = own_directory(&health.volume.to_string())?;
        let at = home.join("files");
        let mount = Mount::new(store, &at, |notice| {
            if let Notice::Failed(_) | Notice::NotCommitted(_) | Notice::PartOfPage = notice {
                warn(notice);
            }
        });
        let result = mount.and_then(Mount::queue_writes).map_err(CliError::from).and_then(|mount| {
            let served = server.serve(ctx, store, (&mount, &at), signals);
            let unmounted = mount.unmount();
            served.and(unmounted.map_err(CliError::from))
        });
        result.and(fs::remove_dir(&at).and_then(|()| fs::remove_dir(&home)).map_err(at_path(&home)))
    })
}

/// A directory with the mount point `files` in it. It is the same each time, so that a killed run leaves nothing for good.
fn own_directory(volume: &str) -> Result<PathBuf, CliError> {
    // Not TMPDIR: the server's account must reach it, and the path of a socket must be short.
    let home = PathBuf::from(format!("/tmp/quorate-{}-{volume}", geteuid().as_raw()));
    let make = |path: &Path| match fs::DirBuilder::new().mode(0o700).create(path) {
        Err(e) if e.kind() == ErrorKind::AlreadyExists => Ok(()),
        made => made.map_err(at_path(path)),
    };
    make(&home)?;
    if !home.symlink_metadata().is_ok_and(|found| found.is_dir() && found.uid() == geteuid().as_raw()) {
        return Err(CliError::new(format!("{}: is not a directory of this user; remove it", home.display())));
    }
    fs::set_permissions(&home, Permissions::from_mode(0o755)).map_err(at_path(&home))?;
    make(&home.join("files"))?;
    Ok(home)
}

/// Runs a program to its end, and returns its output.
pub fn output(command: &mut Command) -> Result<String, CliError> {
    let program = PathBuf::from(command.get_program());
    let ran = command.output().map_err(at_path(&program))?;
    let [out, err] = [&ran.stdout, &ran.stderr].map(|text| String::from_utf8_lossy(text).trim().to_owned());
    let said = if err.is_empty() { &out } else { &err };
    if ran.status.success() { Ok(out) } else { Err(CliError::new(format!("{} failed: {said}", program.display()))) }
}

impl Server<'_> {
    fn serve(
        &self,
        ctx: &Context,
        store: &Store,
        (mount, at): (&Mount, &Path),
        signals: &mut Signals,
    ) -> Result<(), CliError> {
        let (kind, port) = (self.kind, self.port);
        let data = at.join(kind.directory);
        let owner = match output(Command::new("stat").args(["-c", "%u:%g"]).arg(&data)) {
            Ok(owner) => owner,
            Err(_) => self.create(&data)?,
        };
        let is_clone = self.arguments.at.is_some() || self.arguments.replica;
        if owner != self.account.owner() {
            output(Command::new("chown").arg("-hR").arg(self.account.owner()).arg(&data))?;
        }
        let version = kind.version(store);
        let command = |program| Ok::<_, CliError>(self.account.command(&kind.find(program, version.as_deref())?));
        // If the settings cannot be read, the server says why when it starts.
        let setting = |name: &str| {
            let mut asked = command(kind.server).ok()?;
            asked.args(kinds::arguments(kind.options, &data, port)).args(&self.arguments.options);
            output(asked.args(["-C", name])).ok()
        };
        if kind.name == POSTGRES.name
            && let Some(block_size) = setting("block_size").and_then(|size| size.parse().ok())
            && !mount.cache_postgres(block_size)
        {
            note("the kernel caches no tables: that needs Linux 6.18.3 or later, or a recent 6.6 or 6.12");
        }
        // A temporary clone overrules them.
        let stored = if is_clone { Vec::new() } else { stored_paths(kind.writing_settings, setting) };
        if let Some(record) = self.keep_apart(store, at, is_clone, stored)? {
            let write = ["-c", r#"printf %s "$1" >"$2.new" && mv "$2.new" "$2""#, "sh", &record];
            output(self.account.command(Path::new("sh")).args(write).arg(data.join(PathRecord::FILE)))?;
        }
        // In a clone these name the origin's server. No other server can use the files of this mount.
        output(Command::new("rm").arg("-f").args(kind.locks.iter().map(|lock| data.join(lock))))?;
        let (mut start, mut ping) = (command(kind.server)?, command(kind.ping.0)?);
        ping.args(kinds::arguments(kind.ping.1, &data, port));
        let mut asked = command(kind.server)?;
        asked.args(kinds::arguments(kind.options, &data, port));
        start
            .args(kinds::arguments(kind.options, &data, port))
            .args(buffers::options(kind, asked, &self.arguments.options))
            .args(kind.clone_defaults.iter().filter(|_| is_clone))
            .args(self.arguments.replica.then_some(kind.read_only))
            .args(&self.arguments.options)
            .args(kind.in_clone.iter().filter(|_| is_clone));
        let temporary = (is_clone && kind.sweeps_tmpdir).then(|| self.own_tmpdir(store)).transpose()?;
        start.args(temporary.iter().map(|own| format!("--tmpdir={}", own.0[0].display())));
        let mut child = start.spawn().map_err(at_path(Path::new(kind.server)))?;
        let url = format!("{}@127.0.0.1:{port}", kind.url);
        let facts = json!({ "ready": url, "port": port, "pid": child.id(), "data": data.display().to_string() });
        let text =
            format!("{} is ready at {url}, with its files in {}; stop it with Ctrl-C", kind.name, data.display());
        self.watch(&mut child, &mut ping, signals, || ctx.print(facts, text).unwrap_or_else(|e| warn(e.message)))
    }

    /// Fails if the files are a copy, and the server would write where that of the origin does. `named` are the paths of
    /// its settings. Returns the new text of the [`PathRecord`], if it changes.
    fn keep_apart(
        &self,
        store: &Store,
        at: &Path,
        is_temporary: bool,
        mut named: Vec<NamedPath>,
    ) -> Result<Option<String>, CliError> {
        let name = format!("{}/{}", self.kind.directory, PathRecord::FILE);
        let record = PathRecord(match store.read()?.file(&name) {
            Err(StoreError::NoSuchFile(_)) => String::new(),
            file => io::read_to_string(file?.take(RECORD_MAX)).map_err(at_path(Path::new(&name)))?,
        });
        let volume = store.volume().health().volume.to_string();
        let options = &self.arguments.options;
        named.extend(named_paths(options));
        let keeps_logs =
            options.iter().any(|word| ["bin", "relay"].iter().any(|log| word.to_string_lossy().contains(log)));
        let is_new_copy = record.is_new_copy(&volume);
        let mut checked = record.check_options(&volume, &named, is_temporary);
        if is_temporary || is_new_copy {
            checked = checked.and_then(|()| check_files(at, &at.join(self.kind.directory), keeps_logs));
        }
        if is_temporary {
            return checked.map(|()| None);
        }
        let hint = format!(". If this volume has replaced its origin, run `quorate rm VOLUME {name}`");
        checked.map_err(|e| CliError::new(e.message + &hint))?;
        if is_new_copy {
            warn(
                "the server's files come from another volume: if that one is in use, check that this server shares no replication slot, subscription or foreign table with it",
            );
        }
        Ok(Some(record.with(&volume, &named)).filter(|new| *new != record.0))
    }

    /// A new directory in the one for temporary files.
    fn own_tmpdir(&self, store: &Store) -> Result<TemporaryDirectories, CliError> {
        let named = named_paths(&self.arguments.options).into_iter().rfind(|named| named.option == "tmpdir");
        let parent = named.map_or_else(std::env::temp_dir, |named| named.path);
        let own = parent.join(format!("quorate-tmp-{}", store.volume().health().volume));
        output(self.account.command(Path::new("mkdir")).args(["-m", "700"]).arg(&own))?;
        Ok(TemporaryDirectories(vec![own]))
    }

    /// Creates the server's files, and returns their owner. They get their name last, so a kill leaves nothing half.
    fn create(&self, data: &Path) -> Result<String, CliError> {
        let (kind, new) = (self.kind, data.with_extension("unfinished"));
        if let Some(at) = &self.arguments.at {
            return Err(CliError::new(format!("the state {at} has no files of {}: name a later one", kind.name)));
        }
        if self.arguments.replica {
            return Err(CliError::new(format!(
                "the volume has no files of {}: run it without --replica first",
                kind.name
            )));
        }
        note(format!("creating the files of {}; every user of this machine can log in without a password", kind.name));
        output(Command::new("rm").arg("-rf").arg(&new))?;
        output(Command::new("mkdir").args(["-m", "700"]).arg(&new))?;
        output(Command::new("chown").arg(self.account.owner()).arg(&new))?;
        output(self.account.command(&kind.find(kind.create.0, None)?).args(kinds::arguments(
            kind.create.1,
            &new,
            self.port,
        )))?;
        if let Some((file, line)) = kind.setting {
            output(Command::new("sh").args(["-c", r#"echo "$1" >>"$2""#, "sh", line]).arg(new.join(file)))?;
        }
        output(Command::new("mv").arg("-T").arg(&new).arg(data))?;
        Ok(self.account.owner())
    }

    /// Waits until the server has ended. Calls `ready` when it answers, and stops it on a signal.
    fn watch(
        &self,
        child: &mut Child,
        ping: &mut Command,
        signals: &mut Signals,
        ready: impl FnOnce(),
    ) -> Result<(), CliError> {
        let (name, mut ready) = (self.kind.name, Some(ready));
        loop {
            match child.try_wait().map_err(at_path(Path::new(self.kind.server)))? {
                Some(status) if status.success() => return Ok(()),
                Some(status) => {
                    return Err(CliError::new(format!("{name} has ended with {status}: see its log above")));
                }
                None => (),
            }
            let caught = if ready.is_some() { signals.pending() } else { signals.wait() };
            let caught: Vec<_> = caught.filter(|signal| *signal != SIGCHLD).collect();
            if !caught.is_empty() {
                self.refreshes.set(caught == [SIGUSR1]);
                ready = None;
                let stopped = kill_process(Pid::from_child(child), self.kind.stop);
                stopped.map_err(|e| CliError::new(format!("cannot stop {name}: {e}")))?;
            } else if let Some(ready) = ready.take_if(|_| output(ping).is_ok()) {
                ready();
            } else if ready.is_some() {
                std::thread::sleep(READY_PAUSE);
            }
        }
    }
}

/// The directories of a clone, or of its temporary files. Dropping it deletes them.
struct TemporaryDirectories(Vec<PathBuf>);

impl TemporaryDirectories {
    /// Each directory lies beside one of the origin's, so that it is on the same disk and can share its blocks.
    fn for_clone(ctx: &Context, origin: &VolumePath, at: Option<&str>) -> Result<TemporaryDirectories, CliError> {
        let mut clone = TemporaryDirectories(Vec::new());
        let hint = |e: CliError| CliError::new(e.message + ", or run the server on a clone that `quorate clone` made");
        for path in origin.0.paths() {
            let beside = path.canonicalize().map_err(at_path(path)).map_err(hint)?;
            let beside = beside.with_added_extension(format!("clone-{}", std::process::id()));
            fs::create_dir(&beside).map_err(at_path(&beside)).map_err(hint)?;
            clone.0.push(beside);
        }
        crate::commands::history::clone::make_clone(ctx, origin, &clone.path(), at)?;
        let name = clone.path().to_argument();
        note(format!("the clone lies in {}, and is deleted when the server stops", name.display()));
        Ok(clone)
    }

    fn path(&self) -> VolumePath {
        VolumePath(Placement::new(self.0.clone()))
    }
}

impl Drop for TemporaryDirectories {
    fn drop(&mut self) {
        for path in &self.0 {
            fs::remove_dir_all(path).unwrap_or_else(|e| warn(format!("{}: {e}; delete it yourself", path.display())));
        }
    }
}
