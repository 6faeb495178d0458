//! The programs and settings of each server.

pub use crate::input::engine::Engine;
use rustix::process::Signal;
use std::path::Path;

impl Engine {
    pub fn kind(self) -> &'static ServerKind {
        match self {
            Engine::Postgres => &POSTGRES,
            Engine::Mariadb => &MARIADB,
            Engine::Mysql => &MYSQL,
        }
    }
}

/// A database server. In its options `DATA` stands for its directory, and `PORT` for its port.
pub struct ServerKind {
    pub engine: Engine,
    pub name: &'static str,
    pub package: &'static str,
    /// The directory among the stored files.
    pub directory: &'static str,
    pub user: &'static str,
    pub port: u16,
    pub url: &'static str,
    /// The program that creates the files, and its options.
    pub create: (&'static str, &'static str),
    /// A file of settings among them, and a line that is added to it. Users can change it there.
    pub setting: Option<(&'static str, &'static str)>,
    pub server: &'static str,
    /// The options that say where it runs.
    pub options: &'static str,
    /// The settings that suit a mount. The user's options and stored settings outrank them.
    pub defaults: &'static str,
    /// The options with which it has no port, and runs no job.
    pub closed: &'static str,
    /// The option that makes transactions read-only.
    pub read_only: &'static str,
    /// The program that succeeds once the server answers on a socket. PostgreSQL says so in its lock file.
    pub ping: Option<&'static str>,
    /// The options that keep a copy away from the origin's replication.
    pub in_copy: &'static [&'static str],
    /// More such options for a temporary copy.
    pub in_temporary: &'static [&'static str],
    /// The options that keep a temporary copy away from files that its stored settings name. The user's outrank them.
    pub temporary_defaults: &'static [&'static str],
    /// The settings that may name a place where it writes, each with the setting that switches it off. `-C` tells them.
    pub writing_settings: &'static [(&'static str, Option<&'static str>)],
    /// The files that name a running server.
    pub locks: &'static [&'static str],
    /// The signal for a clean shutdown that does not wait for clients.
    pub stop: Signal,
    /// The signal that ends the server and all its sessions at once.
    pub abort: Signal,
}

pub const POSTGRES: ServerKind = ServerKind {
    engine: Engine::Postgres,
    name: "PostgreSQL",
    package: "postgresql",
    directory: "postgres",
    user: "postgres",
    port: 5432,
    url: "postgresql://postgres",
    // A crash leaves a prefix of all calls, so the files are whole once they have their name.
    create: ("initdb", "-D DATA --username=postgres --auth=trust --encoding=UTF8 --locale=C.UTF-8 --no-sync"),
    // The default of 128 MB counts on the kernel's cache, which the mount cannot use with every kernel.
    setting: Some(("postgresql.conf", "shared_buffers = 512MB")),
    server: "postgres",
    // A configuration file that was copied in may name another directory.
    options: "-D DATA --data_directory=DATA --port=PORT --listen_addresses=127.0.0.1 --unix_socket_directories=",
    defaults: "--full_page_writes=off --wal_sync_method=fdatasync --wal_init_zero=off --wal_recycle=off",
    in_copy: &[
        "--primary_conninfo=",
        "--primary_slot_name=",
        // A recovery to a target needs a command.
        "--restore_command=false",
        "--archive_cleanup_command=",
        "--recovery_end_command=",
        "--max_logical_replication_workers=0",
        // Commits would wait for the origin's standbys.
        "--synchronous_standby_names=",
    ],
    in_temporary: &["--archive_mode=off", "--hot_standby=on"],
    temporary_defaults: &["--log_directory=log", "--log_filename=postgresql.log", "--external_pid_file=clone.pid"],
    writing_settings: &[
        ("archive_command", Some("archive_mode")),
        ("archive_library", Some("archive_mode")),
        ("log_directory", Some("logging_collector")),
        ("external_pid_file", None),
    ],
    closed: "--listen_addresses= --max_logical_replication_workers=0 --cron.launch_active_jobs=off",
    read_only: "--default_transaction_read_only=on",
    ping: None,
    locks: &["postmaster.pid"],
    stop: Signal::INT,
    // After SIGKILL its sessions would stay, and wait for each other's locks.
    abort: Signal::QUIT,
};

pub const MARIADB: ServerKind = ServerKind {
    engine: Engine::Mariadb,
    name: "MariaDB",
    package: "mariadb-server",
    directory: "mariadb",
    user: "mysql",
    port: 3306,
    url: "mysql://root",
    create: (
        "mariadb-install-db",
        "--no-defaults --datadir=DATA --auth-root-authentication-method=normal --skip-test-db --skip-name-resolve \
         --innodb-doublewrite=0 --innodb-use-native-aio=0",
    ),
    setting: None,
    server: "mariadbd",
    options: "--no-defaults --datadir=DATA --port=PORT --bind-address=127.0.0.1 --socket=DATA/mariadb.sock \
              --pid-file=DATA/mariadb.pid",
    // With a binary log, recovery rolls back a commit that the log lacks. A kill of the command loses what is not flushed.
    defaults: "--sync-binlog=1 --character-set-server=utf8mb4 --innodb-doublewrite=0 --innodb-flush-method=O_DSYNC \
               --innodb-flush-neighbors=0 --innodb-use-native-aio=0 --skip-symbolic-links",
    in_copy: &["--skip-slave-start", "--rpl-semi-sync-master-enabled=OFF"],
    in_temporary: &["--loose-wsrep-on=OFF"],
    temporary_defaults: &[],
    writing_settings: &[],
    closed: "--skip-networking --skip-slave-start --event-scheduler=OFF",
    read_only: "--transaction-read-only",
    ping: Some("mariadb-admin"),
    locks: &["mariadb.pid", "mariadb.sock"],
    stop: Signal::TERM,
    abort: Signal::KILL,
};

pub const MYSQL: ServerKind = ServerKind {
    engine: Engine::Mysql,
    name: "MySQL",
    package: "mysql-server",
    directory: "mysql",
    create: (
        "mysqld",
        "--no-defaults --initialize-insecure --datadir=DATA --innodb-doublewrite=OFF --innodb-use-native-aio=0",
    ),
    server: "mysqld",
    // With `--no-defaults` it would ignore `SET PERSIST`.
    options: "--defaults-file=/dev/null --datadir=DATA --port=PORT --bind-address=127.0.0.1 --socket=DATA/mysql.sock \
              --pid-file=DATA/mysql.pid --loose-mysqlx=OFF",
    defaults: "--innodb-doublewrite=OFF --innodb-flush-method=O_DSYNC --innodb-use-native-aio=0",
    in_copy: &["--skip-replica-start", "--loose-group-replication-start-on-boot=OFF"],
    // Persisted settings outrank all options.
    in_temporary: &["--persisted-globals-load=OFF"],
    ping: Some("mysqladmin"),
    locks: &["mysql.pid", "mysql.sock", "mysql.sock.lock"],
    ..MARIADB
};

/// The options as arguments.
pub fn arguments(options: &str, data: &Path, port: u16) -> impl Iterator<Item = String> {
    let data = data.display().to_string();
    options.split(' ').map(move |word| word.replace("PORT", &port.to_string()).replace("DATA", &data))
}
