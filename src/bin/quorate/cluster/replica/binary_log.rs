//! A replica of MariaDB or MySQL. It follows the writer's binary log from the place at which its own files end.
//!
//! MariaDB can hold back all commits, changes of the schema, and writes to tables without transactions. The fork is taken
//! meanwhile, so the writer's position is the fork's.
//!
//! MySQL can do that only with a lock that stalls behind long queries. So there only changes of the schema wait, and all
//! tables must be InnoDB's. The replica's crash recovery commits exactly the transactions that are whole in its copy of the
//! binary log, and cuts off the rest. The length of that file is then the position.

use super::ReplicaOrder;
use super::lag::LogPosition;
use super::recipe::{ReplicaFailure, ReplicaProgress, ReplicaRecipe};
use crate::cluster::error::ClusterError;
use crate::cluster::server::kinds::Engine;
use crate::cluster::server::session::{ClientSession, ResultRow, WaitLimit};
use quorate::Store;
use std::sync::LazyLock;

/// The account with which replicas read the writer's log.
const USER: &str = "quorate_replica";
/// Its password, which is the same for all replicas of this process. Its beginning satisfies the servers' checks.
static PASSWORD: LazyLock<Result<String, getrandom::Error>> =
    LazyLock::new(|| Ok(format!("Aa1-{:014x}{:014x}", getrandom::u64()? >> 8, getrandom::u64()? >> 8)));
/// A replica's `server_id` is this plus its port, far from the small numbers that people choose.
const FIRST_ID: u32 = 0x7100_0000;
/// The most forks for one start of a replica of MySQL.
const FORKS_MAX: usize = 3;
/// The buffers for MyISAM and for Aria, and the parts of the memory limit of which all replicas get one for each.
const SMALL_BUFFER: (u64, u64) = (16 << 20, 32);
/// The options of both engines. Nothing reads the fork after a crash, so nothing is flushed.
const OPTIONS: &str = "--read-only --innodb-flush-log-at-trx-commit=0 --sync-binlog=0 \
    --binlog-expire-logs-seconds=0 --relay-log=quorate-relay --relay-log-index=quorate-relay.index --relay-log-purge=ON \
    --max-relay-log-size=16M --relay-log-space-limit=64M --sync-relay-log=0";
/// With the scheduler `DISABLED`, a statement on an event would stop replication. A replica drops an event that is over by
/// itself, so the writer's `DROP EVENT` may find none: that is error 1539.
const MARIADB_OPTIONS: &str = "--event-scheduler=OFF --slave-skip-errors=1539 --log-slave-updates=OFF \
    --rpl-semi-sync-slave-enabled=OFF \
    --master-info-file=quorate-master.info --relay-log-info-file=quorate-relay.info --init-slave=";
const MYSQL_OPTIONS: &str = "--super-read-only --event-scheduler=DISABLED --log-replica-updates=OFF \
    --replica-skip-errors=OFF --replica-preserve-commit-order=ON --init-replica=";
/// Administrators write in spite of `read_only`, so they lose that right. Those who get it later meet a default for
/// transactions, which must not be set before the thread that applies has started. It would forbid temporary tables, so all
/// other users undo it at their login: `init_connect` does not run for administrators.
const MARIADB_READ_ONLY: &str = "DELIMITER //
    FOR account IN (SELECT User, Host FROM mysql.global_priv WHERE JSON_VALUE(Priv, '$.access') & (1 << 33 | 1 << 15)) DO BEGIN
        DECLARE CONTINUE HANDLER FOR 1133, 1141 DO 'without name lookups the server has no such account';
        EXECUTE IMMEDIATE CONCAT('REVOKE READ_ONLY ADMIN ON *.* FROM ', QUOTE(account.User),
            IF(account.Host = '', '', CONCAT('@', QUOTE(account.Host))));
    END; END FOR //\nDELIMITER ;
    SET GLOBAL init_connect = CONCAT('SET SESSION TRANSACTION READ WRITE;', @@init_connect);
    SET GLOBAL TRANSACTION READ ONLY;";

pub struct BinaryLogReader {
    is_mysql: bool,
    order: ReplicaOrder,
    writer_port: u16,
    buffer: u64,
    needs_tls: bool,
    /// The writer's last file in the fork.
    file: String,
    offset: u64,
    /// The position of MariaDB's own binary log. It changes only if somebody writes to the replica.
    own_log: String,
}

impl BinaryLogReader {
    pub fn new(engine: Engine, order: ReplicaOrder, writer_port: u16) -> BinaryLogReader {
        let [file, own_log] = Default::default();
        let is_mysql = engine == Engine::Mysql;
        BinaryLogReader { is_mysql, order, writer_port, buffer: 0, needs_tls: false, file, offset: 0, own_log }
    }

    fn either<T>(&self, mariadb: T, mysql: T) -> T {
        if self.is_mysql { mysql } else { mariadb }
    }

    fn log_status(&self, writer: &mut ClientSession, limit: WaitLimit<'_>) -> Result<ResultRow, ReplicaFailure> {
        let status = writer.ask(self.either("SHOW MASTER STATUS;", "SHOW BINARY LOG STATUS;"), limit)?.pop();
        let status = status.ok_or_else(|| {
            ReplicaFailure::refusal("the writer has no binary log: start it with --log-bin and --sync-binlog=1")
        })?;
        if status.text("Binlog_Do_DB")?.is_empty() && status.text("Binlog_Ignore_DB")?.is_empty() {
            return Ok(status);
        }
        Err(ReplicaFailure::refusal(
            "the binary log excludes some databases: remove --binlog-do-db and --binlog-ignore-db",
        ))
    }

    /// Fails if the log would not have all changes, or if the fork would not agree with it.
    fn check_settings(&mut self, writer: &mut ClientSession, limit: WaitLimit<'_>) -> Result<(), ReplicaFailure> {
        let of_mariadb = [("binlog_format", "ROW"), ("log_slave_updates", "1")];
        let of_mysql = [("binlog_format", "ROW"), ("log_replica_updates", "1"), ("binlog_encryption", "0")];
        for (name, needed) in self.either(&of_mariadb[..], &of_mysql[..]) {
            if writer.row(&format!("SELECT @@global.{name} AS value;"), limit)?.text("value")? != *needed {
                return Err(ReplicaFailure::refusal(format!("the writer needs the option --{name}={needed}")));
            }
        }
        let asked = "SELECT @@innodb_buffer_pool_size AS pool, @@require_secure_transport AS tls, \
            @@innodb_flush_log_at_trx_commit AS flush;";
        let settings = writer.row(asked, limit)?;
        if self.is_mysql && settings.text("flush")? == "0" {
            return Err(ReplicaFailure::refusal("the writer needs --innodb-flush-log-at-trx-commit=1 or 2"));
        }
        self.buffer = self.order.buffer(settings.number("pool")?);
        self.needs_tls = settings.text("tls")? == "1";
        Ok(())
    }

    /// Fails if there is a table whose rows a fork does not have, or not as of one position.
    fn check_tables(&self, writer: &mut ClientSession, limit: WaitLimit<'_>) -> Result<(), ReplicaFailure> {
        let asked = format!(
            "SELECT CONCAT(table_schema, '.', table_name) AS name, engine AS kind FROM information_schema.tables \
             WHERE table_schema NOT IN ('mysql', 'information_schema', 'performance_schema', 'sys') \
             AND table_type <> 'TEMPORARY' AND {} LIMIT 1;",
            self.either("engine IN ('MEMORY', 'FEDERATED', 'SPIDER', 'CONNECT', 'S3')", "engine <> 'InnoDB'")
        );
        let Some(table) = writer.ask(&asked, limit)?.pop() else { return Ok(()) };
        let (name, kind) = (table.text("name")?, table.text("kind")?);
        Err(ReplicaFailure::refusal(format!(
            "the table {name:?} uses the {kind} engine and cannot be replicated: change it to InnoDB"
        )))
    }

    fn own_log(replica: &mut ClientSession, limit: WaitLimit<'_>) -> Result<String, ClusterError> {
        Ok(replica.row("SELECT CONCAT('-', @@gtid_binlog_pos) AS own;", limit)?.text("own")?.into())
    }
}

impl ReplicaRecipe for BinaryLogReader {
    fn client(&self) -> (&'static [&'static str], &'static str) {
        (
            &["--batch", "--unbuffered", "--skip-reconnect"],
            // Other sessions queue behind a lock that this one waits for.
            "SET sql_log_bin = 0, sql_mode = '', autocommit = 1, lock_wait_timeout = 3;",
        )
    }

    fn fork(
        &mut self,
        writer: &mut ClientSession,
        limit: WaitLimit<'_>,
        fork: &dyn Fn() -> Result<Store, ClusterError>,
    ) -> Result<Store, ReplicaFailure> {
        self.log_status(writer, limit)?;
        self.check_settings(writer, limit)?;
        let account = format!("'{USER}'@'127.0.0.1'");
        let create = format!(
            "DROP USER IF EXISTS {account}; CREATE USER {account} IDENTIFIED BY '{}'; \
             GRANT REPLICATION SLAVE ON *.* TO {account};",
            password()?
        );
        writer.ask(&create, limit)?;
        // The locks end with the session, too.
        writer.ask(self.either("BACKUP STAGE START; BACKUP STAGE BLOCK_DDL;", "LOCK INSTANCE FOR BACKUP;"), limit)?;
        self.check_tables(writer, limit)?;
        if !self.is_mysql {
            writer.ask("BACKUP STAGE BLOCK_COMMIT; FLUSH NO_WRITE_TO_BINLOG ENGINE LOGS;", limit)?;
        }
        let mut status = || self.log_status(writer, limit);
        let (before, store) = if self.is_mysql { fork_within_one_file(status, fork)? } else { (status()?, fork()?) };
        writer.ask(self.either("BACKUP STAGE END;", "UNLOCK INSTANCE;"), limit)?;
        self.file = before.text("File")?.into();
        self.offset = before.number("Position")?;
        Ok(store)
    }

    /// These name the writer's own sources, and MySQL's identity.
    fn script(&self) -> &'static str {
        self.either("rm -f multi-master.info", "rm -f auto.cnf")
    }

    fn defaults(&self) -> Vec<String> {
        Vec::new()
    }

    fn required(&self) -> Vec<String> {
        let fixed = OPTIONS.split(' ').chain(self.either(MARIADB_OPTIONS, MYSQL_OPTIONS).split(' '));
        let small = self.order.share(SMALL_BUFFER.0, SMALL_BUFFER.1);
        let own = [
            format!("--server-id={}", FIRST_ID + u32::from(self.order.port)),
            format!("--innodb-buffer-pool-size={}", self.buffer),
            format!("--key-buffer-size={small}"),
        ];
        let aria = self.either(Some(format!("--aria-pagecache-buffer-size={small}")), None);
        fixed.map(String::from).chain(own).chain(aria).collect()
    }

    fn follow(&mut self, replica: &mut ClientSession, limit: WaitLimit<'_>) -> Result<(), ClusterError> {
        if self.is_mysql {
            let files = replica.ask("SHOW BINARY LOGS;", limit)?;
            let last = files.iter().find(|file| file.text("Log_name").is_ok_and(|name| name == self.file));
            let last = last
                .ok_or_else(|| ClusterError::new(format!("the binary log {} is missing from its files", self.file)))?;
            self.offset = last.number("File_size")?;
        }
        let source = [
            "HOST = '127.0.0.1'".into(),
            format!("PORT = {}", self.writer_port),
            format!("USER = '{USER}'"),
            format!("PASSWORD = '{}'", password()?),
            format!("LOG_FILE = '{}'", self.file.replace('\'', "''")),
            format!("LOG_POS = {}", self.offset),
            format!("SSL = {}", u8::from(self.needs_tls)),
            "SSL_VERIFY_SERVER_CERT = 0".into(),
            "CONNECT_RETRY = 1".into(),
        ];
        let source: String = source.map(|option| format!("{}_{option}, ", self.either("MASTER", "SOURCE"))).concat();
        if self.is_mysql {
            // An installed plugin would make the writer take the replica for a synchronous one.
            let plugin = "SHOW GLOBAL VARIABLES WHERE Variable_name LIKE 'rpl_semi_sync_%_enabled';";
            for switch in replica.ask(plugin, limit)? {
                replica.ask(&format!("SET GLOBAL {} = OFF;", switch.text("Variable_name")?), limit)?;
            }
            let rest = "SOURCE_RETRY_COUNT = 86400, GET_SOURCE_PUBLIC_KEY = 1";
            let start = format!("RESET REPLICA ALL; CHANGE REPLICATION SOURCE TO {source}{rest}; START REPLICA;");
            return replica.ask(&start, limit).map(drop);
        }
        // With this mode replication stops at a table with `DATA DIRECTORY`, before it touches the writer's files there.
        let mode = "SET GLOBAL sql_mode = CONCAT(@@global.sql_mode, ',NO_DIR_IN_CREATE');";
        replica.ask(&format!("{mode} CHANGE MASTER TO {source}MASTER_USE_GTID = no; START SLAVE;"), limit)?;
        replica.ask(MARIADB_READ_ONLY, limit)?;
        self.own_log = BinaryLogReader::own_log(replica, limit)?;
        Ok(())
    }

    fn position(&self, writer: &mut ClientSession, limit: WaitLimit<'_>) -> Result<LogPosition, ReplicaFailure> {
        Ok(position(&self.log_status(writer, limit)?, "File", "Position")?)
    }

    fn progress(&self, replica: &mut ClientSession, limit: WaitLimit<'_>) -> Result<ReplicaProgress, ClusterError> {
        if !self.is_mysql && BinaryLogReader::own_log(replica, limit)? != self.own_log {
            return Ok(broken("an administrator wrote to it, and those writes are lost"));
        }
        replica.ask("SHOW REPLICA STATUS;", limit)?.pop().map_or(Ok(broken("its replication was reset")), progress)
    }
}

/// Forks again if the writer began a new binary log meanwhile, because the fork's last file is then unknown.
fn fork_within_one_file<T>(
    mut log_status: impl FnMut() -> Result<ResultRow, ReplicaFailure>,
    fork: impl Fn() -> Result<T, ClusterError>,
) -> Result<(ResultRow, T), ReplicaFailure> {
    for _ in 0..FORKS_MAX {
        let before = log_status()?;
        let forked = fork()?;
        if log_status()?.text("File")? == before.text("File")? {
            return Ok((before, forked));
        }
    }
    let why = format!("the writer started a new binary log during each of {FORKS_MAX} forks: raise --max-binlog-size");
    Err(ClusterError::new(why).into())
}

fn password() -> Result<&'static str, ClusterError> {
    PASSWORD.as_deref().map_err(|e| ClusterError::new(format!("cannot get random numbers from the system: {e}")))
}

fn broken(why: &str) -> ReplicaProgress {
    ReplicaProgress::Broken(ClusterError::new(why).into())
}

fn position(row: &ResultRow, file: &str, offset: &str) -> Result<LogPosition, ClusterError> {
    let name = row.text(file)?;
    let file = name.rsplit_once('.').and_then(|(_, number)| number.parse().ok());
    let file = file.ok_or_else(|| ClusterError::new(format!("{name:?} is not a valid binary log name")))?;
    Ok(LogPosition { file, offset: row.number(offset)? })
}

fn progress(status: ResultRow) -> Result<ReplicaProgress, ClusterError> {
    let as_mariadb =
        |(name, value): (String, _)| (name.replace("Source", "Master").replace("Replica_", "Slave_"), value);
    let status = ResultRow(status.0.into_iter().map(as_mariadb).collect());
    if let Some((name, _)) = status.0.iter().find(|(name, value)| name.starts_with("Replicate_") && !value.is_empty()) {
        let why = format!("the filter {name} would skip changes: remove that option");
        return Ok(ReplicaProgress::Broken(ReplicaFailure::refusal(why)));
    }
    for thread in ["SQL", "IO"] {
        if status.text(&format!("Slave_{thread}_Running"))? == "No" {
            // The error's text may quote a row, and the status page shows this message.
            return Ok(match status.number::<u32>(&format!("Last_{thread}_Errno"))? {
                0 => broken("its replication was stopped by a session"),
                number => broken(&format!("its replication has stopped with error {number}: see its log")),
            });
        }
    }
    if status.text("Slave_IO_Running")? != "Yes" {
        return Ok(ReplicaProgress::CutOff);
    }
    position(&status, "Relay_Master_Log_File", "Exec_Master_Log_Pos").map(ReplicaProgress::Applied)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cluster::server::session::rows;

    #[test]
    fn a_fork_that_meets_a_new_binary_log_is_taken_again() {
        // The files before and after each fork; the file and the number of the fork that counts.
        for (files, wanted) in [("aa", Some("a1")), ("abbb", Some("b2")), ("abbccc", Some("c3")), ("abbccd", None)] {
            let mut names = files.chars();
            let status = || Ok(rows(&format!("File\n{}\n", names.next().unwrap())).remove(0));
            let number = std::cell::Cell::new(1);
            let forked = fork_within_one_file(status, || Ok(number.replace(number.get() + 1))).ok();
            let found = forked.and_then(|(status, number)| Some(format!("{}{number}", status.text("File").ok()?)));
            assert_eq!(found.as_deref(), wanted, "{files}");
        }
    }

    #[test]
    fn only_a_replica_whose_two_threads_run_has_a_position() {
        let mariadb = "Slave_IO_Running\tSlave_SQL_Running\tLast_IO_Errno\tLast_SQL_Errno\tReplicate_Do_DB\t\
            Relay_Master_Log_File\tExec_Master_Log_Pos";
        let mysql = mariadb.replace("Slave", "Replica").replace("Master", "Source");
        let filter = ReplicaFailure::refusal("the filter Replicate_Do_DB would skip changes: remove that option");
        for (values, wanted) in [
            ("Yes,Yes,,,,a.b.1000012,4", Some(ReplicaProgress::Applied(LogPosition { file: 1_000_012, offset: 4 }))),
            ("Connecting,Yes,refused,,,a.1,4", Some(ReplicaProgress::CutOff)),
            ("Preparing,Yes,,,,a.1,4", Some(ReplicaProgress::CutOff)),
            ("No,Yes,1236,0,,a.1,4", Some(broken("its replication has stopped with error 1236: see its log"))),
            ("Yes,No,0,1062,,a.1,4", Some(broken("its replication has stopped with error 1062: see its log"))),
            ("No,No,0,0,,a.1,4", Some(broken("its replication was stopped by a session"))),
            ("Yes,Yes,,,shop,a.1,4", Some(ReplicaProgress::Broken(filter))),
            ("Yes,Yes,,,,,4", None),
        ] {
            for names in [mariadb, &mysql] {
                let status = rows(&format!("{names}\n{}\n", values.replace(',', "\t"))).remove(0);
                assert_eq!(progress(status).ok(), wanted, "{values}");
            }
        }
    }
}
