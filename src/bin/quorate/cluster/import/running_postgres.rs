//! Copies a running PostgreSQL, and follows it as a standby until its user stops it. All slots on it are temporary, so a kill here
//! does not make its log grow.

use super::{DOWN_MIN, DatabaseImport, OwnedChild, SourceState};
use crate::cluster::error::{ClusterError, at_path};
use crate::cluster::login::secret_files::{private_directory, write_as};
use crate::cluster::server::child::output_unless;
use crate::cluster::server::kinds::POSTGRES;
use crate::cluster::server::programs::Programs;
use crate::context::{note, warn};
use rustix::fs::{MemfdFlags, memfd_create};
use rustix::process::{Pid, kill_process};
use std::cell::Cell;
use std::fs::File;
use std::io::{self, Seek, Write};
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

const PAUSE: Duration = Duration::from_millis(500);
/// The import fails if the standby neither streams nor replays for this time.
const STALL_MAX: Duration = Duration::from_secs(120);
const PSQL: [&str; 3] = ["-XAqtw", "-vON_ERROR_STOP=1", "-d"];

/// A primary ignores the target of an earlier recovery. A standby would stop there.
const SETTINGS: &str = r"SELECT format('%s = ''%s''', name, replace(replace(setting, E'\\', E'\\\\'), '''', '''''')) FROM (
    SELECT name, setting, seqno, sourcefile LIKE '%/postgresql.auto.conf' AS is_altered FROM pg_file_settings
        WHERE error IS NULL OR name IN (SELECT name FROM pg_settings WHERE pending_restart)
    UNION ALL SELECT name, reset_val, NULL, true FROM pg_settings WHERE source = 'command line') all_settings
    WHERE name !~* '^recovery_target'";
/// The source's defaults for sessions must not hinder those of the import. A standby refuses serializable transactions.
const SESSION: &str = r"--default_transaction_isolation=read\ committed --statement_timeout=0 --search_path=pg_catalog";
/// The place of the replay, and one word. Only the checkpoint of a shutdown names no active transaction. Its record is the last if
/// the replay is no further beyond its beginning than the record and the header of a page take. A copy that has left recovery
/// writes checkpoints of its own, so it is never complete.
const PROGRESS: &str = "SELECT pg_last_wal_replay_lsn() || ' ' || coalesce(
    (SELECT CASE WHEN latest_end_lsn - pg_last_wal_replay_lsn() < 1 << 24 THEN 'current' ELSE 'behind' END
        FROM pg_stat_wal_receiver WHERE status = 'streaming'),
    (SELECT 'complete' FROM pg_control_checkpoint() WHERE pg_is_in_recovery() AND checkpoint_lsn = redo_lsn AND oldest_active_xid = '0'
        AND greatest(pg_last_wal_replay_lsn(), pg_last_wal_receive_lsn()) - checkpoint_lsn <= 192), 'cut')";

const SETTINGS_FILES: [&str; 4] = ["postgresql.conf", "postgresql.auto.conf", "pg_hba.conf", "pg_ident.conf"];
const ROLES: &str = "SELECT rolname, left(rolpassword, 3) FROM pg_authid WHERE rolcanlogin ORDER BY 1";
/// The source is asked this often whether its settings or roles have changed.
const CHANGES_EVERY: Duration = Duration::from_secs(2);

/// The facts that decide who gets into the source.
#[derive(PartialEq)]
struct SourceAccess {
    settings: [String; 4],
    roles: String,
}

type QueryRows = Result<String, ClusterError>;

struct RunningSource<'a> {
    import: &'a DatabaseImport<'a>,
    programs: Programs,
    address: &'a str,
    has_warned_of_unlogged: Cell<bool>,
}

pub fn copy_and_follow(import: &DatabaseImport<'_>, address: &str) -> Result<(), ClusterError> {
    let mut source = RunningSource {
        import,
        programs: Programs::for_version(&POSTGRES, import.bindir, None)?,
        address,
        has_warned_of_unlogged: Cell::new(false),
    };
    let version = source.ask("SELECT current_setting('server_version_num')::int / 10000 WHERE current_setting('is_superuser')::bool AND NOT pg_is_in_recovery()")?;
    if version.parse::<u32>().unwrap_or(0) < 13 {
        return Err(ClusterError::new(
            "importing over a connection requires a superuser on a primary running PostgreSQL 13 or later; otherwise \
             import its data directory, or use pg_dump",
        ));
    }
    source.programs = Programs::for_version(&POSTGRES, import.bindir, Some(&version))?;
    let slot = source.keep_log()?;
    source.copy()?;
    source.warn_of_slots()?;
    source.follow(slot)
}

impl RunningSource<'_> {
    /// A program that has the user's variables for a connection.
    fn program(&self, name: &str) -> Result<Command, ClusterError> {
        let mut command = self.import.account.command_ended_by(&self.programs.path(name)?, POSTGRES.abort);
        command
            .env("PGCONNECT_TIMEOUT", "10")
            .envs(std::env::vars_os().filter(|(name, _)| name.as_encoded_bytes().starts_with(b"PG")));
        Ok(command)
    }

    fn ask(&self, query: &str) -> Result<String, ClusterError> {
        output_unless(
            self.program("psql")?.args(PSQL).args([self.address, "-c", "SET search_path = pg_catalog", "-c", query]),
            self.import.is_stopped,
        )
    }

    /// The source keeps its log until the result is dropped.
    fn keep_log(&self) -> Result<OwnedChild, ClusterError> {
        let failed = || at_path("psql".as_ref());
        let session =
            self.program("psql")?.args(PSQL).arg(self.address).stdin(Stdio::piped()).stdout(Stdio::null()).spawn();
        let mut session = OwnedChild(session.map_err(failed())?);
        // The slot ends with its session, which is idle during the copy. That setting exists since PostgreSQL 14.
        let create = b"SELECT set_config(name, '0', false) FROM pg_settings WHERE name = 'idle_session_timeout';
            SELECT pg_create_physical_replication_slot('quorate_import_' || pg_backend_pid(), true, true);\n";
        session.0.stdin.iter_mut().try_for_each(|input| input.write_all(create)).map_err(failed())?;
        Ok(session)
    }

    fn copy(&self) -> Result<(), ClusterError> {
        let import = self.import;
        let mut backup = self.program("pg_basebackup")?;
        backup
            .args(["-w", "--no-sync", "--no-manifest", "--checkpoint=fast", "-d", self.address, "-D"])
            .arg(import.data());
        let places = self.ask(
            "SELECT oid, pg_tablespace_location(oid) FROM pg_tablespace WHERE pg_tablespace_location(oid) LIKE '/%'",
        )?;
        for (oid, place) in places.lines().filter_map(|row| row.split_once('|')) {
            backup.arg(format!("-T{}={}", place.replace('=', r"\="), import.tablespaces().join(oid).display()));
        }
        output_unless(&mut backup, import.is_stopped)?;
        import.in_data(": >standby.signal", "")?;
        self.store_settings(&self.settings()?)
    }

    /// The text of each of [`SETTINGS_FILES`]. They may lie outside of the data directory, and on another machine.
    fn settings(&self) -> Result<[String; 4], ClusterError> {
        let contents = |setting| self.ask(&format!("SELECT pg_read_file(current_setting('{setting}'))"));
        let lines = |is_altered: bool| self.ask(&format!("{SETTINGS} AND is_altered = {is_altered} ORDER BY seqno"));
        Ok([lines(false)?, lines(true)?, contents("hba_file")?, contents("ident_file")?])
    }

    fn store_settings(&self, texts: &[String; 4]) -> Result<(), ClusterError> {
        for (name, text) in SETTINGS_FILES.iter().zip(texts) {
            self.import.in_data(&format!("cat >{name}"), &format!("{text}\n"))?;
        }
        self.import.untie_settings()
    }

    /// Rehearses unless the source's settings and roles are as they were at the last rehearsal. Returns whether it did.
    fn rehearse_changes(
        &self,
        replica: &dyn Fn(&str) -> QueryRows,
        last: &mut Option<SourceAccess>,
    ) -> Result<bool, ClusterError> {
        let read = || {
            Ok::<_, ClusterError>((
                SourceAccess { settings: self.settings()?, roles: self.ask(ROLES)? },
                self.ask("SELECT pg_current_wal_flush_lsn()")?,
            ))
        };
        let (now, position) = match read() {
            // The source is shutting down, or its end will be noticed.
            Err(_) if last.is_some() => return Ok(false),
            read => read?,
        };
        if last.as_ref() == Some(&now) {
            return Ok(false);
        }
        self.store_settings(&now.settings)?;
        let begun = Instant::now();
        while begun.elapsed() < STALL_MAX && replica(&format!("SELECT pg_last_wal_replay_lsn() < '{position}'"))? == "t"
        {
            std::thread::sleep(PAUSE);
        }
        self.import.rehearse(&[], SourceState::Replayed(&position))?;
        self.check_unlogged()?;
        *last = Some(now);
        Ok(true)
    }

    /// The copy has only an empty file for each unlogged table. A table that has no rows now may have some at the shutdown.
    fn check_unlogged(&self) -> Result<(), ClusterError> {
        let find = || self.import.in_data("find -L base pg_tblspc -name '*_init' -empty -print -quit", "");
        // A search fails if the replay removes a file or a database under it.
        if self.has_warned_of_unlogged.get() || find().or_else(|_| find()).or_else(|_| find())?.is_empty() {
            return Ok(());
        }
        let loss = "the rows of unlogged tables are not copied from a running server";
        if self.import.rehearsal.is_none() {
            warn(loss);
            self.has_warned_of_unlogged.set(true);
            return Ok(());
        }
        Err(ClusterError::new(format!(
            "{loss}, and this one has such tables (relpersistence is 'u' in pg_class). Run ALTER TABLE with SET LOGGED, or \
             import the directory of the stopped server; to lose those rows, pass --no-rehearsal"
        )))
    }

    fn warn_of_slots(&self) -> Result<(), ClusterError> {
        let remedy = "to keep them, cancel this command, stop the server, and import its directory";
        let slots = self.ask("SELECT string_agg(slot_name, ', ') FROM pg_replication_slots WHERE NOT temporary")?;
        if !slots.is_empty() {
            warn(format!("the replication slots {slots} are not copied from a running server: {remedy}"));
        }
        Ok(())
    }

    /// Starts a server that only this account reaches. Returns it with its client.
    fn start_standby(&self, log: File) -> Result<(OwnedChild, impl Fn(&str) -> QueryRows), ClusterError> {
        const OPTIONS: &str = "--listen_addresses= --port=5432 --ssl=off --hot_standby=on --archive_mode=off --logging_collector=off \
            --primary_slot_name= --wal_receiver_create_temp_slot=on --wal_retrieve_retry_interval=2s --recovery_min_apply_delay=0 \
            --restore_command= --archive_cleanup_command= --shared_buffers=128MB --huge_pages=off --log_min_messages=fatal \
            --cluster_name=quorate_import --synchronous_standby_names=";
        let DatabaseImport { mount, account, is_stopped, .. } = *self.import;
        let user = self.ask("SELECT session_user")?;
        let private = private_directory(mount, account)?;
        let rules = private.join("pg_hba.conf");
        write_as(account, &rules, "277", b"local all all trust\n")?;
        let mut server = self.program(POSTGRES.server)?;
        server.arg("-D").arg(self.import.data()).arg("-k").arg(&private).args(OPTIONS.split(' '));
        server.args([format!("--hba_file={}", rules.display()), format!("--primary_conninfo={}", self.address)]);
        let server = OwnedChild(server.stderr(log).spawn().map_err(at_path(self.programs.server()))?);
        let psql = self.programs.path("psql")?;
        Ok((server, move |query: &str| {
            output_unless(
                account
                    .command(&psql)
                    .env("PGOPTIONS", SESSION)
                    .args(PSQL)
                    .args(["template1", "-p5432", "-U", &user, "-c", query, "-h"])
                    .arg(&private),
                is_stopped,
            )
        }))
    }

    /// The replica reports even a clean shutdown of the source as fatal, so its log is shown only after a failure. The log
    /// has only fatal errors, and [`STALL_MAX`] limits how long they repeat.
    fn follow(&self, slot: OwnedChild) -> Result<(), ClusterError> {
        let failed = |e: io::Error| ClusterError::new(format!("the temporary replica's log: {e}"));
        let mut log = File::from(memfd_create("log", MemfdFlags::CLOEXEC).map_err(|e| failed(e.into()))?);
        let result = self.follow_until_shutdown(slot, log.try_clone().map_err(failed)?);
        if result.is_err()
            && let Err(e) = log.rewind().and_then(|()| io::copy(&mut log, &mut io::stderr()))
        {
            warn(failed(e));
        }
        result
    }

    fn follow_until_shutdown(&self, slot: OwnedChild, log: File) -> Result<(), ClusterError> {
        let (mut server, ask) = self.start_standby(log)?;
        let mut slot = Some(slot);
        let mut last = (String::new(), Instant::now());
        let mut rehearsed = None;
        let mut compared = Instant::now();
        let mut seen_up = Instant::now();
        loop {
            if self.pause(&mut server)?.is_some() {
                return Err(ClusterError::new("PostgreSQL is not running on the copy: see its log above"));
            }
            // It refuses clients until it has replayed the log of the copy's own time.
            if last.0.is_empty()
                && !self.import.in_data("grep -s '^ready' postmaster.pid || true", "")?.starts_with("ready")
            {
                continue;
            }
            let progress = ask(PROGRESS)?;
            let state = progress.rsplit(' ').next().unwrap_or_default();
            if ask("SELECT pg_is_in_recovery()")? != "t" {
                return Err(ClusterError::new(
                    "the temporary replica has stopped following the old server: see its log above",
                ));
            }
            let streams = matches!(state, "current" | "behind");
            if streams || self.answers()? {
                seen_up = Instant::now();
            }
            if rehearsed.is_some() {
                self.check_unlogged()?;
            }
            match state {
                "current" if rehearsed.is_none() || compared.elapsed() >= CHANGES_EVERY => {
                    drop(slot.take());
                    if self.rehearse_changes(&ask, &mut rehearsed)? {
                        if self.import.is_dry_run {
                            break;
                        }
                        note("the copy is current. Shut down the old server cleanly now to finish the import");
                    }
                    compared = Instant::now();
                }
                "complete" if seen_up.elapsed() >= DOWN_MIN => break,
                // Only then does the standby show the last checkpoint that it has replayed.
                "cut" => _ = ask("CHECKPOINT")?,
                _ => (),
            }
            if streams || progress != last.0 {
                last = (progress, Instant::now());
            } else if last.1.elapsed() > STALL_MAX {
                return Err(ClusterError::new(
                    "the old server stopped sending WAL without a clean shutdown, so commits may be missing: start it \
                     and try again",
                ));
            }
        }
        if rehearsed.is_none() {
            self.import.rehearse(&[], SourceState::Stopped)?;
        }
        self.check_unlogged()?;
        kill_process(Pid::from_child(&server.0), POSTGRES.stop)
            .map_err(|e| ClusterError::new(format!("cannot stop the temporary replica: {e}")))?;
        loop {
            if let Some(is_clean) = self.pause(&mut server)? {
                return if is_clean {
                    Ok(())
                } else {
                    Err(ClusterError::new("the temporary replica did not shut down cleanly: see its log above"))
                };
            }
        }
    }

    /// Whether the source runs, even if it refuses clients.
    fn answers(&self) -> Result<bool, ClusterError> {
        const NO_ANSWER: i32 = 2;
        let status = self.program("pg_isready")?.args(["-q", "-d", self.address]).status();
        Ok(status.map_err(at_path("pg_isready".as_ref()))?.code() != Some(NO_ANSWER))
    }

    /// Waits a moment. If the server has ended, it tells whether that went well.
    fn pause(&self, server: &mut OwnedChild) -> Result<Option<bool>, ClusterError> {
        std::thread::sleep(PAUSE);
        if (self.import.is_stopped)() {
            return Err(ClusterError::new("the command was stopped"));
        }
        Ok(server.0.try_wait().map_err(at_path(self.programs.server()))?.map(|status| status.success()))
    }
}
