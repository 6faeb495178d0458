//! A replica of PostgreSQL: a hot standby.
//!
//! The fork is a state that a crash could have left, and has no `backup_label`. PostgreSQL knows this case. If the control
//! file says "in production", it first replays all of `pg_wal` as after a crash. Only then it counts as consistent, takes
//! queries, and streams. No page is ahead of that log or torn, because the mount keeps the order of all writes. The fork's
//! state is durable, so the writer can never lose log that the replica has.

use super::ReplicaOrder;
use super::lag::LogPosition;
use super::recipe::{ReplicaFailure, ReplicaProgress, ReplicaRecipe};
use crate::cluster::error::ClusterError;
use crate::cluster::server::control_data::ControlFile;
use crate::cluster::server::launch::Launch;
use crate::cluster::server::server_mount::ServerMount;
use crate::cluster::server::session::{ClientSession, ResultRow, WaitLimit};
use quorate::Store;

/// There are senders for 30 replicas, with those that drain, and the usual 10. No slot keeps log, so none can fill the volume or
/// be left behind. A replica that misses log is replaced.
pub const WRITER_OPTIONS: [&str; 2] = ["--max_wal_senders=40", "--wal_keep_size=128MB"];
/// A standby does not start with fewer senders than its primary has, and a base backup has only the server's own files. So that
/// default also stands at the top of its `postgresql.conf`, where all other lines outrank it.
pub const RECORD_SENDERS: &str = "[ ! -f postgresql.conf ] || [ -L postgresql.conf ] || grep -qiE '^\\s*max_wal_senders' postgresql.conf || \
    sed -i '1i max_wal_senders = 40  # for the replicas of quorate serve; a standby needs as many' postgresql.conf";
/// The replicas' name in `pg_stat_replication`.
const NAME: &str = "quorate_replica";
/// A standby needs as much of these as the running writer has. The stored settings may say less by now.
const AS_THE_WRITER: [&str; 5] = [
    "max_connections",
    "max_worker_processes",
    "max_wal_senders",
    "max_prepared_transactions",
    "max_locks_per_transaction",
];
/// The writer may itself be a standby. A statement that drops, renames or copies a database locks it, and then waits five seconds
/// for its sessions to end.
const POSITION: &str = "SELECT current_setting('synchronous_standby_names') AS synchronous, CASE WHEN pg_is_in_recovery() \
    THEN pg_last_wal_replay_lsn() ELSE pg_current_wal_flush_lsn() END - '0/0' AS position, EXISTS \
    (SELECT FROM pg_locks JOIN pg_database ON objid = oid WHERE classid = 'pg_database'::regclass \
    AND datname = current_database() AND mode IN ('ShareLock', 'AccessExclusiveLock')) AS is_in_the_way;";
/// The writer flushes whole pages of open transactions, so its log can end within a record for a long time. A replica that
/// waits for the rest of that record has all that there is.
const PROGRESS: &str = "SELECT pg_is_in_recovery() AS is_standby, \
    EXISTS (SELECT FROM pg_stat_wal_receiver WHERE status = 'streaming') AS is_streaming, \
    CASE WHEN received > replayed AND received % current_setting('wal_block_size')::int = 0 AND EXISTS \
        (SELECT FROM pg_stat_activity WHERE backend_type = 'startup' AND wait_event = 'RecoveryWalStream') \
        THEN received ELSE replayed END AS position \
    FROM (SELECT pg_last_wal_receive_lsn() - '0/0', pg_last_wal_replay_lsn() - '0/0' OFFSET 0) AS _ (received, replayed);";
const FED_PROGRESS: &str =
    "SELECT pg_is_wal_replay_paused() AS is_paused, pg_last_wal_replay_lsn() - '0/0' AS position;";
/// Without a stream the server polls its directory. It logs each poll at the level `log`, which ranks above `error`.
const FED_OPTIONS: [&str; 2] = ["--wal_retrieve_retry_interval=50ms", "--log_min_messages=fatal"];

pub struct HotStandby {
    order: ReplicaOrder,
    /// None if its WAL is copied into its directory.
    conninfo: Option<String>,
    /// The options that follow from the writer's settings.
    of_writer: Vec<String>,
}

impl HotStandby {
    pub fn new(order: ReplicaOrder, conninfo: String) -> HotStandby {
        HotStandby { order, conninfo: Some(conninfo), of_writer: Vec::new() }
    }

    /// One at a standby site, for the fork that is mounted at `mount`.
    pub fn fed(
        order: ReplicaOrder,
        launch: &Launch,
        mount: &ServerMount,
        control: &ControlFile,
    ) -> Result<HotStandby, ReplicaFailure> {
        if !control.can_have_peers() {
            return Err(ReplicaFailure::refusal(
                "the primary has wal_level=minimal: remove that setting, and restart it",
            ));
        }
        let mut standby = HotStandby { order, conninfo: None, of_writer: Vec::new() };
        for name in AS_THE_WRITER {
            let value = control.number(&format!("{} setting", name.replace("transaction", "xact")))?;
            standby.of_writer.push(format!("--{name}={value}"));
        }
        let blocks: u64 = launch.postgres_setting(mount, "shared_buffers")?.parse().unwrap_or(0);
        let level = launch.postgres_setting(mount, "default_transaction_isolation")?;
        standby.adapt(blocks * control.number("Database block size")?, &level);
        Ok(standby)
    }

    /// Takes over the writer's buffers and level of isolation, as far as a replica can.
    fn adapt(&mut self, buffer_bytes: u64, level: &str) {
        self.of_writer.push(format!("--shared_buffers={}kB", self.order.buffer(buffer_bytes) >> 10));
        // A standby refuses every query at the level `serializable`.
        let level = level.replace("serializable", "repeatable read");
        self.of_writer.push(format!("--default_transaction_isolation={level}"));
    }
}

impl ReplicaRecipe for HotStandby {
    fn client(&self) -> (&'static [&'static str], &'static str) {
        (
            &["--quiet", "--no-align", "--field-separator=\t", "--pset=footer=off", "--set=ON_ERROR_STOP=1"],
            "SET search_path = pg_catalog; SET statement_timeout = 0; SET client_min_messages = error; \
             SET log_statement = none; SET log_min_duration_statement = -1; SET log_duration = off;",
        )
    }

    fn fork(
        &mut self,
        writer: &mut ClientSession,
        limit: WaitLimit<'_>,
        fork: &dyn Fn() -> Result<Store, ClusterError>,
    ) -> Result<Store, ReplicaFailure> {
        let columns = AS_THE_WRITER
            .iter()
            .chain(&["wal_level", "default_transaction_isolation"])
            .map(|name| format!("current_setting('{name}') {name}, "));
        let buffers = "pg_size_bytes(current_setting('shared_buffers')) AS buffer_bytes";
        let settings = writer.row(&format!("SELECT {}{buffers};", columns.collect::<String>()), limit)?;
        if settings.text("wal_level")? == "minimal" || settings.text("max_wal_senders")? == "0" {
            return Err(ReplicaFailure::refusal(
                "the writer cannot send WAL: remove the settings wal_level=minimal and max_wal_senders=0, and restart \
                 it",
            ));
        }
        for name in AS_THE_WRITER {
            self.of_writer.push(format!("--{name}={}", settings.number::<u32>(name)?));
        }
        self.adapt(settings.number("buffer_bytes")?, settings.text("default_transaction_isolation")?);
        self.position(writer, limit)?;
        // The replica replays all since the last checkpoint before it answers. Without a new one it starts a little sooner
        // under light load, but that log has no bound below `max_wal_size`.
        writer.ask("CHECKPOINT;", limit)?;
        Ok(fork()?)
    }

    /// The writer's slots would hold back its vacuum through the replica's feedback. And a replica that replayed
    /// `CREATE TABLESPACE` would write into the writer's files there, so it must fail to make the link.
    fn script(&self) -> &'static str {
        "rm -rf pg_replslot/* backup_label tablespace_map recovery.signal && : >standby.signal && chmod 500 pg_tblspc"
    }

    fn defaults(&self) -> Vec<String> {
        vec![
            "--hot_standby_feedback=on".into(),
            "--wal_receiver_status_interval=1s".into(),
            "--wal_retrieve_retry_interval=500ms".into(),
            "--log_checkpoints=off".into(),
            format!("--log_line_prefix=%m [%p] replica {}: ", self.order.number),
        ]
    }

    fn required(&self) -> Vec<String> {
        let targets = ["", "_lsn", "_name", "_time", "_xid"].map(|kind| format!("--recovery_target{kind}="));
        let fixed = [
            // Nothing reads the fork after a crash.
            "--fsync=off",
            "--restart_after_crash=off",
            "--restore_command=",
            "--recovery_min_apply_delay=0",
            "--recovery_target_timeline=latest",
            "--wal_receiver_create_temp_slot=off",
            "--wal_keep_size=0",
        ];
        let supply = match &self.conninfo {
            Some(conninfo) => vec![format!("--primary_conninfo={conninfo} application_name={NAME}")],
            None => FED_OPTIONS.map(String::from).into(),
        };
        fixed.map(String::from).into_iter().chain(targets).chain(supply).chain(self.of_writer.clone()).collect()
    }

    /// A promoted replica would acknowledge writes, and lose them. A promotion begins by writing this file, which fails for
    /// a link to itself. The server removes the name at its start.
    fn script_when_ready(&self) -> Option<&'static str> {
        Some("ln -s promote promote")
    }

    /// It does so by its options.
    fn follow(&mut self, _: &mut ClientSession, _: WaitLimit<'_>) -> Result<(), ClusterError> {
        Ok(())
    }

    fn position(&self, writer: &mut ClientSession, limit: WaitLimit<'_>) -> Result<LogPosition, ReplicaFailure> {
        let row = writer.row(POSITION, limit)?;
        if row.text("is_in_the_way")? == "t" {
            // A session that fails is closed, and the next one waits for that lock.
            return Err(ClusterError::new("the database postgres is being dropped or copied").into());
        }
        position(&row)
    }

    fn progress(&self, replica: &mut ClientSession, limit: WaitLimit<'_>) -> Result<ReplicaProgress, ClusterError> {
        if self.conninfo.is_some() {
            return progress(&replica.row(PROGRESS, limit)?);
        }
        let row = replica.row(FED_PROGRESS, limit)?;
        Ok(match row.text("is_paused")? {
            "t" => ReplicaProgress::Broken(ReplicaFailure::outdated(
                "its replay has paused, possibly because the primary raised a limit",
            )),
            _ => ReplicaProgress::Applied(LogPosition { file: 0, offset: row.number("position")? }),
        })
    }
}

fn position(row: &ResultRow) -> Result<LogPosition, ReplicaFailure> {
    let synchronous = row.text("synchronous")?;
    let mut names = synchronous.split([',', '(', ')', '"', ' ']);
    if names.any(|name| name == "*" || name.eq_ignore_ascii_case(NAME)) {
        return Err(ReplicaFailure::refusal(format!(
            "synchronous_standby_names is {synchronous:?}, so a replica on this machine would count as a synchronous \
             replica: list your external replicas by name in that setting"
        )));
    }
    Ok(LogPosition { file: 0, offset: row.number("position")? })
}

fn progress(row: &ResultRow) -> Result<ReplicaProgress, ClusterError> {
    Ok(match (row.text("is_standby")?, row.text("is_streaming")?) {
        ("t", "t") => ReplicaProgress::Applied(LogPosition { file: 0, offset: row.number("position")? }),
        ("t", _) => ReplicaProgress::CutOff,
        _ => ReplicaProgress::Broken(ClusterError::new("it was promoted, and anything written to it is lost").into()),
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cluster::server::session::rows;

    #[test]
    fn a_replica_never_counts_as_a_synchronous_standby() {
        for (names, is_refused) in [
            ("", false),
            ("far", false),
            ("ANY 1 (far, quorate_replica_2)", false),
            ("*", true),
            ("FIRST 1 (far,*)", true),
            ("2(\"*\", far)", true),
            ("far, Quorate_Replica", true),
        ] {
            let found = position(&rows(&format!("synchronous\tposition\n{names}\t7\n"))[0]);
            let wanted = if is_refused { Err(true) } else { Ok(LogPosition { file: 0, offset: 7 }) };
            assert_eq!(found.map_err(|failure| failure.is_refusal), wanted, "{names}");
        }
    }

    #[test]
    fn only_a_standby_that_streams_has_a_position() {
        let of = |values| progress(&rows(&format!("is_standby\tis_streaming\tposition\n{values}\n"))[0]).ok();
        assert_eq!(of("t\tt\t7"), Some(ReplicaProgress::Applied(LogPosition { file: 0, offset: 7 })));
        assert_eq!(of("t\tf\t7"), Some(ReplicaProgress::CutOff));
        assert!(matches!(of("f\tf\t7"), Some(ReplicaProgress::Broken(_))));
        assert_eq!(of("t\tt\t"), None);
    }
}
