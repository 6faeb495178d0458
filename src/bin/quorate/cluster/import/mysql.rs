//! Copies the directory of MariaDB or MySQL. While its server runs, passes over the directory keep the copy close to it. Only the
//! last pass, on the stopped server, makes the copy consistent.

use super::copier::Copier;
use super::copy::CopyPass;
use super::mysql_files::check_complete;
use super::mysql_options::{ImportedOptions, OutsideKeyFile, take_over, without_old_settings};
use super::{DOWN_MIN, DatabaseImport, SourceFacts, SourceState};
use crate::cluster::error::{ClusterError, at_path};
use crate::cluster::server::child::output_unless;
use crate::cluster::server::kinds::ServerKind;
use crate::cluster::server::programs::Programs;
use crate::context::{note, warn};
use rustix::fs::{FlockOperation, fcntl_lock};
use rustix::process::{Flock, FlockType, fcntl_getlk};
use std::fs::File;
use std::io::ErrorKind;
use std::path::Path;
use std::time::{Duration, Instant};

const TURN: Duration = Duration::from_millis(100);
/// The pause after a pass is as long as the pass, and at least this.
const PAUSE_MIN: Duration = Duration::from_secs(5);

/// The files that a running server locks.
struct ServerLocks<'a> {
    data: &'a Path,
    files: Vec<File>,
}

impl<'a> ServerLocks<'a> {
    fn open(data: &'a Path) -> Result<ServerLocks<'a>, ClusterError> {
        let mut files = Vec::new();
        for path in ["ibdata1", "aria_log_control", "mysql.ibd"].map(|name| data.join(name)) {
            match File::open(&path) {
                Err(e) if e.kind() == ErrorKind::NotFound => (),
                opened => files.push(opened.map_err(at_path(&path))?),
            }
        }
        Ok(ServerLocks { data, files })
    }

    /// The lock of a running server.
    fn holder(&self) -> Result<Option<Flock>, ClusterError> {
        let mut locks = self.files.iter().map(|file| fcntl_getlk(file, &Flock::from(FlockType::ReadLock)));
        locks.find_map(Result::transpose).transpose().map_err(|e| at_path(self.data)(e.into()))
    }

    /// A clean stop removes the file of temporary tables.
    fn has_crashed(&self) -> bool {
        self.data.join("ibtmp1").exists()
    }

    /// No server can start until this is dropped.
    fn keep_server_out(&self) -> Result<(), ClusterError> {
        self.files.iter().try_for_each(|file| fcntl_lock(file, FlockOperation::NonBlockingLockShared)).map_err(|e| {
            ClusterError::new(format!("{}: cannot be locked: {e}; keep its server stopped", self.data.display()))
        })
    }
}

pub fn copy(import: &DatabaseImport<'_>, data: &Path, kind: &'static ServerKind) -> Result<SourceFacts, ClusterError> {
    let programs = Programs::for_version(kind, import.bindir, None)?;
    let locks = ServerLocks::open(data)?;
    let server = locks.holder()?;
    check_complete(data, kind.engine)?;
    let mut imported = take_over(import, &programs, data, server.and_then(|lock| lock.pid))?;
    let key_files = key_files_to_copy(import, &mut imported)?;
    let ImportedOptions { words: options, binary_log } = imported;
    let rehearse = |state| {
        copy_key_files(import, data, &key_files)?;
        import.rehearse(&options, state)
    };
    let mut copier = Copier::start(import.account, data, &import.data())?;
    if server.is_some() {
        let rehearsal = rehearse_while_running(import, &mut copier, &|| rehearse(SourceState::Writing))?;
        if import.is_dry_run {
            return Ok(SourceFacts { options, was_running: true });
        }
        follow(&mut copier, &locks, rehearsal, import.is_stopped)?;
        // A table may have been made meanwhile.
        check_complete(data, kind.engine)?;
    }
    locks.keep_server_out()?;
    copier.pass(CopyPass::Last, import.is_stopped)?;
    binary_log.map_or(Ok(()), |log| copy_binary_log(import, data, &log))?;
    rehearse(SourceState::Stopped)?;
    Ok(SourceFacts { options, was_running: server.is_some() })
}

/// A restore or another site cannot read encrypted tables without their keys, so the keys move into the volume. That is refused
/// for a volume without encryption, where they would lie in plain text beside the tables.
fn key_files_to_copy(
    import: &DatabaseImport<'_>,
    imported: &mut ImportedOptions,
) -> Result<Vec<OutsideKeyFile>, ClusterError> {
    if import.ignores_outside_files {
        return Ok(Vec::new());
    }
    let files = imported.take_key_files();
    match files.first() {
        Some(file) if import.store.volume().own_health().sealing.is_none() => Err(ClusterError::new(format!(
            "{}: has the keys of encrypted tables, which backups and other sites would lack. Import into an encrypted \
             volume, which then stores them; or set outside-files=ignore, and keep that file at each site yourself",
            file.path.display()
        ))),
        _ => Ok(files),
    }
}

fn copy_key_files(import: &DatabaseImport<'_>, data: &Path, files: &[OutsideKeyFile]) -> Result<(), ClusterError> {
    for file in files {
        let mut install = import.account.command(Path::new("install"));
        install.arg("-Tm600").arg(data.join(&file.path)).arg(import.data().join(&file.copy));
        output_unless(&mut install, import.is_stopped)?;
    }
    Ok(())
}

/// Copies the newest file of a binary log that the passes have not covered. The new server continues its numbers and GTIDs, so
/// replicas that are up to date go on. All files would prolong the downtime too much.
fn copy_binary_log(import: &DatabaseImport<'_>, data: &Path, log: &Path) -> Result<(), ClusterError> {
    let stem = log.with_extension("");
    let is_in_data = log.parent().and_then(|directory| directory.canonicalize().ok()).is_some_and(|it| it == data);
    if is_in_data && log.with_extension("index").exists() {
        return Ok(());
    }
    let script = r#"umask 077; cd "$0"
        last=$(ls -v "$1".[0-9]*[0-9] | tail -n 1)
        [ -n "$last" ] || exit 0
        cp -- "$last" .
        [ ! -e "$1.state" ] || cp -- "$1.state" .
        printf './%s\n' "${last##*/}" >"${1##*/}.index""#;
    let mut shell = import.account.command(Path::new("sh"));
    output_unless(shell.args(["-ec", script]).args([import.data(), stem]), import.is_stopped).map(drop)
}

/// A server may fail on files that were copied at a bad moment. A fault counts if it comes twice in a row, or three tries fail.
/// Returns the time of the last one.
fn rehearse_while_running(
    import: &DatabaseImport<'_>,
    copier: &mut Copier,
    rehearse: &dyn Fn() -> Result<(), ClusterError>,
) -> Result<Duration, ClusterError> {
    copier.pass(CopyPass::Live, import.is_stopped)?;
    let mut failures = Vec::new();
    loop {
        copier.pass(CopyPass::Live, import.is_stopped)?;
        let begun = Instant::now();
        match rehearse() {
            Err(e) if failures.len() < 2 && failures.last() != Some(&e.message) => failures.push(e.message),
            result => return result.map(|()| begun.elapsed()),
        }
    }
}

/// Removes from the copied files what belongs to the old server's place.
pub fn untie(import: &DatabaseImport<'_>) -> Result<(), ClusterError> {
    // The list of binary logs may name the old directory, from which the server would delete them.
    import.in_data(r"find . -maxdepth 1 -type f -name '*.index' -exec sed -i 's|^.*/|./|' {} +", "")?;
    let persisted = import.in_data("[ ! -e mysqld-auto.cnf ] || cat mysqld-auto.cnf", "")?;
    if let Some(kept) = without_old_settings(&persisted) {
        import.in_data("cat >mysqld-auto.cnf", &kept)?;
    }
    Ok(())
}

/// Returns once the server has stopped cleanly, and has stayed down. `rehearsal` is the time that one takes.
fn follow(
    copier: &mut Copier,
    locks: &ServerLocks<'_>,
    rehearsal: Duration,
    is_stopped: &dyn Fn() -> bool,
) -> Result<(), ClusterError> {
    let mut next_pass = Instant::now();
    let mut seen_up = Instant::now();
    let mut has_invited = false;
    let mut has_warned = false;
    while !is_stopped() {
        if locks.holder()?.is_some() {
            if Instant::now() >= next_pass {
                let begun = Instant::now();
                copier.pass(CopyPass::Live, is_stopped)?;
                next_pass = Instant::now() + begun.elapsed().max(PAUSE_MIN);
                if !std::mem::replace(&mut has_invited, true) {
                    let seconds = (DOWN_MIN + rehearsal + begun.elapsed()).as_secs() + 1;
                    note(format!(
                        "the copy is current. Shut down the old server cleanly now; the import will finish about \
                         {seconds} s later"
                    ));
                }
            }
            seen_up = Instant::now();
            has_warned = false;
        } else if seen_up.elapsed() >= DOWN_MIN {
            if !locks.has_crashed() {
                return Ok(());
            }
            // Its supervisor may be about to start it again.
            if !std::mem::replace(&mut has_warned, true) {
                warn(
                    "the old server has crashed, so the import cannot finish yet: start it, then shut it down cleanly",
                );
            }
        }
        std::thread::sleep(TURN);
    }
    Err(ClusterError::new("the command was stopped"))
}
