//! The programs and settings of each server.

use crate::cli_error::CliError;
use quorate::Store;
use rustix::process::Signal;
use std::path::{Path, PathBuf};

/// A database server. In its options `DATA` stands for its directory, and `PORT` for its port.
pub struct ServerKind {
    pub name: &'static str,
    package: &'static str,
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
    pub options: &'static str,
    /// The option that makes transactions read-only.
    pub read_only: &'static str,
    /// The program that succeeds once the server answers, and its options.
    pub ping: (&'static str, &'static str),
    /// The options that keep a clone away from the origin's archive and replication. They outrank the user's.
    pub in_clone: &'static [&'static str],
    /// The options that keep a clone away from files that its stored settings name. The user's outrank them.
    pub clone_defaults: &'static [&'static str],
    /// The settings that may name a place where it writes, each with the setting that switches it off. `-C` tells them.
    pub writing_settings: &'static [(&'static str, Option<&'static str>)],
    /// At its start the server deletes the temporary files of all servers in its `--tmpdir`.
    pub sweeps_tmpdir: bool,
    /// The files that name a running server.
    pub locks: &'static [&'static str],
    /// The signal for a clean shutdown that does not wait for clients.
    pub stop: Signal,
}

pub const POSTGRES: ServerKind = ServerKind {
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
    options: "-D DATA -c data_directory=DATA -p PORT -h 127.0.0.1 -c unix_socket_directories= -c full_page_writes=off \
              -c wal_sync_method=fdatasync -c wal_init_zero=off -c wal_recycle=off",
    in_clone: &[
        "--archive_mode=off",
        "--max_logical_replication_workers=0",
        "--archive_cleanup_command=",
        "--recovery_end_command=",
        "--primary_slot_name=",
    ],
    clone_defaults: &["--log_directory=log", "--log_filename=postgresql.log", "--external_pid_file=clone.pid"],
    writing_settings: &[
        ("archive_command", Some("archive_mode")),
        ("log_directory", Some("logging_collector")),
        ("external_pid_file", None),
    ],
    sweeps_tmpdir: false,
    read_only: "--default_transaction_read_only=on",
    ping: ("pg_isready", "-h 127.0.0.1 -p PORT -U postgres"),
    locks: &["postmaster.pid"],
    stop: Signal::INT,
};

pub const MARIADB: ServerKind = ServerKind {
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
              --pid-file=DATA/mariadb.pid --character-set-server=utf8mb4 --innodb-doublewrite=0 \
              --innodb-flush-method=O_DSYNC --innodb-flush-neighbors=0 --innodb-use-native-aio=0",
    in_clone: &["--skip-slave-start"],
    clone_defaults: &[],
    writing_settings: &[],
    sweeps_tmpdir: true,
    read_only: "--transaction-read-only",
    ping: ("mariadb-admin", "--no-defaults --socket=DATA/mariadb.sock --connect-timeout=3 --user=root ping"),
    locks: &["mariadb.pid", "mariadb.sock"],
    stop: Signal::TERM,
};

/// The options as arguments.
pub fn arguments(options: &str, data: &Path, port: u16) -> impl Iterator<Item = String> {
    let (data, port) = (data.display().to_string(), port.to_string());
    options.split(' ').map(move |word| word.replace("PORT", &port).replace("DATA", &data))
}

impl ServerKind {
    /// The major version of PostgreSQL that the stored files need.
    pub fn version(&self, store: &Store) -> Option<String> {
        let file = store.read().ok()?.file(&format!("{}/PG_VERSION", self.directory)).ok()?;
        Some(std::io::read_to_string(file).ok()?.trim().parse::<u32>().ok()?.to_string())
    }

    /// Finds a program in PATH, or where distributions keep it. Of several PostgreSQLs it takes `version`, or the newest.
    pub fn find(&self, program: &str, version: Option<&str>) -> Result<PathBuf, CliError> {
        let of = |version| [format!("/usr/lib/postgresql/{version}/bin"), format!("/usr/pgsql-{version}/bin")];
        let needed = version.map(String::from).into_iter().flat_map(of).map(PathBuf::from);
        let versions = (12..40).rev().map(|version| version.to_string());
        let usual = versions.flat_map(of).chain(["/usr/sbin".into(), "/usr/libexec".into()]).map(PathBuf::from);
        let path = std::env::var_os("PATH").unwrap_or_default();
        let directories =
            needed.chain(std::env::split_paths(&path).filter(|directory| directory.is_absolute())).chain(usual);
        directories.map(|directory| directory.join(program)).find(|file| file.is_file()).ok_or_else(|| {
            CliError::new(format!("{program} was not found: install the package {}, or add it to PATH", self.package))
        })
    }
}
