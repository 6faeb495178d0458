//! Takes an existing database into a volume. The source is only read. The files get their name last, so a kill leaves nothing half.

pub mod copier;
mod copy;
mod includes;
mod mysql;
mod mysql_files;
mod mysql_options;
mod running_postgres;
mod stopped_postgres;

use super::error::ClusterError;
use super::indexes;
use super::login::hba;
use super::login::hba_logins::Rules;
use super::rehearsal::ImportedFiles;
use super::server::account::Account;
use super::server::child::{output, output_unless};
use super::server::kinds::{Engine, MARIADB, MYSQL, POSTGRES, ServerKind};
use super::server::marker_files::UNFINISHED_IMPORT;
use super::server::server_mount::ServerMount;
use crate::cluster::server::child::OwnedChild;
use crate::context::{note, warn};
use quorate::Store;
use std::ffi::OsString;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

/// It has a directory for each tablespace.
const TABLESPACES: &str = "quorate.tablespaces";
/// The settings that tie PostgreSQL to its old place.
const OF_OLD_PLACE: &str =
    "config_file|data_directory|hba_file|ident_file|external_pid_file|port|listen_addresses|unix_socket_directories";
/// The source must stay down for this time, so that a restart is not taken for its end.
const DOWN_MIN: Duration = Duration::from_secs(3);

pub enum ImportSource {
    /// That of a stopped PostgreSQL, or of a MariaDB or MySQL that may run.
    Directory(PathBuf, &'static ServerKind),
    /// The connection string of a PostgreSQL.
    Running(String),
}

impl ImportSource {
    pub fn parse(text: &Path) -> Result<ImportSource, ClusterError> {
        let has = |name| text.join(name).exists();
        let words = text.to_string_lossy();
        let kind = match words.split_once("://") {
            _ if has("PG_VERSION") || has("postgresql.conf") => &POSTGRES,
            _ if has("mysql.ibd") => &MYSQL,
            _ if has("mysql/global_priv.frm") || has("aria_log_control") && has("mysql") => &MARIADB,
            Some(("postgres" | "postgresql", _)) => return Ok(ImportSource::Running(words.into())),
            None if words.contains('=') && !text.exists() => return Ok(ImportSource::Running(words.into())),
            Some(_) => {
                return Err(ClusterError::usage(
                    "only PostgreSQL can be imported over a connection: specify the server's data directory",
                ));
            }
            None => {
                let why = text.read_dir().map_or_else(|e| e.to_string(), |_| "contains no database files".into());
                return Err(ClusterError::usage(format!(
                    "{words}: {why}; specify a data directory or postgresql://USER@HOST:PORT"
                )));
            }
        };
        Ok(ImportSource::Directory(text.canonicalize().map_err(super::error::at_path(text))?, kind))
    }

    pub fn kind(&self) -> &'static ServerKind {
        match self {
            ImportSource::Directory(_, kind) => kind,
            ImportSource::Running(_) => &POSTGRES,
        }
    }
}

/// How the copied files relate to their source at a rehearsal.
#[derive(Clone, Copy)]
enum SourceState<'a> {
    Stopped,
    /// They have the log of a running PostgreSQL up to this position.
    Replayed(&'a str),
    /// A MariaDB or MySQL has written while they were copied.
    Writing,
}

/// The facts about the source that the volume's settings keep.
#[derive(Default)]
pub struct SourceFacts {
    /// The options that the server needs. PostgreSQL has them in its files.
    pub options: Vec<OsString>,
    /// It was shut down for this import, so its clients wait for the new server.
    pub was_running: bool,
}

/// Tries the start of `serve` on a scratch fork of the volume.
pub type ImportRehearsal<'a> = &'a dyn Fn(ImportedFiles<'_>) -> Result<(), ClusterError>;

pub struct DatabaseImport<'a> {
    pub store: &'a Store,
    pub mount: &'a ServerMount,
    pub account: &'a Account,
    pub bindir: Option<&'a Path>,
    pub is_stopped: &'a dyn Fn() -> bool,
    /// It is called before the files get their name, so that no server starts on them without its options.
    pub store_settings: &'a dyn Fn(SourceFacts) -> Result<(), ClusterError>,
    pub kind: &'static ServerKind,
    /// None if the user has skipped it.
    pub rehearsal: Option<ImportRehearsal<'a>>,
    /// The import ends after its rehearsal, and keeps nothing.
    pub is_dry_run: bool,
    /// The user looks after the files that the server needs outside the volume.
    pub ignores_outside_files: bool,
    /// The user has stored options for the new server.
    pub has_server_options: bool,
}

impl DatabaseImport<'_> {
    pub fn run(&self, source: &ImportSource) -> Result<(), ClusterError> {
        let names = self.store.read()?.file_names("")?;
        if let Some(kind) =
            [&POSTGRES, &MARIADB, &MYSQL].into_iter().find(|kind| names.iter().any(|name| name == kind.directory))
        {
            return Err(ClusterError::new(format!(
                "the volume already contains a {} database: import into a new volume",
                kind.name
            )));
        }
        let clear = || output(Command::new("rm").arg("-rf").args([self.data(), self.tablespaces()])).map(drop);
        clear()?;
        let facts = self.copy(source).map_err(|e| {
            super::server::leftovers::end_servers(&self.data()).and_then(|()| clear()).unwrap_or_else(warn);
            let why = if (self.is_stopped)() { "the command was stopped" } else { &e.message };
            ClusterError::new(format!("nothing was imported, and the source is unchanged: {why}"))
        })?;
        if self.is_dry_run {
            super::server::leftovers::end_servers(&self.data())?;
            return clear();
        }
        (self.store_settings)(facts)?;
        self.finish()
    }

    fn copy(&self, source: &ImportSource) -> Result<SourceFacts, ClusterError> {
        output(
            Command::new("install")
                .args(["-d", "-m700", "-o", &self.account.uid.to_string()])
                .args([self.data(), self.tablespaces()]),
        )?;
        note(format!("copying the {} data files", source.kind().name));
        match source {
            ImportSource::Directory(path, kind) if kind.engine == Engine::Postgres => {
                stopped_postgres::copy(self, path)?;
                self.rehearse(&[], SourceState::Stopped)?;
                Ok(SourceFacts::default())
            }
            ImportSource::Directory(path, kind) => mysql::copy(self, path, kind),
            ImportSource::Running(address) => {
                running_postgres::copy_and_follow(self, address)?;
                Ok(SourceFacts { options: Vec::new(), was_running: true })
            }
        }
    }

    /// Unties the copied files from their source, and gives them their name.
    fn finish(&self) -> Result<(), ClusterError> {
        // The source may come from another volume.
        self.in_data(
            "rm -f quorate.copy quorate.history quorate.logins quorate.options quorate.paths quorate.port quorate.root",
            "",
        )?;
        if self.kind.engine == Engine::Postgres {
            // The source may have sorted text with other libraries.
            self.in_data(&format!("rm -f {}", indexes::RECORD), "")?;
            self.in_data("rm -f standby.signal; cat >>pg_hba.conf", &format!("\n{}\n", hba::IMPORTED))?;
        } else {
            mysql::untie(self)?;
        }
        output(Command::new("rmdir").arg("--ignore-fail-on-non-empty").arg(self.tablespaces()))?;
        output(Command::new("mv").arg("-T").arg(self.data()).arg(self.mount.data(self.kind))).map(drop)
    }

    /// Finishes the import on a scratch fork, and starts the server there.
    fn rehearse(&self, options: &[OsString], source: SourceState<'_>) -> Result<(), ClusterError> {
        let Some(rehearse) = self.rehearsal else { return Ok(()) };
        output(Command::new("sync").arg(self.data()))?;
        if self.kind.engine == Engine::Postgres
            && Rules::parse(&self.in_data("cat pg_hba.conf", "")?).need_no_password()
        {
            note("clients that get in by a `trust`, `peer` or `ident` rule will have to give their passwords");
        }
        let may_be_torn = matches!(source, SourceState::Writing);
        let finish = &|mount: &ServerMount| DatabaseImport { mount, ..*self }.finish();
        let source_position = if let SourceState::Replayed(position) = source { Some(position) } else { None };
        rehearse(ImportedFiles { options, finish, source_position, may_be_torn })
    }

    fn data(&self) -> PathBuf {
        self.mount.files().join(UNFINISHED_IMPORT)
    }

    fn tablespaces(&self) -> PathBuf {
        self.mount.lasting_path(TABLESPACES)
    }

    /// Runs a script as the server's account in the new directory, with this input.
    fn in_data(&self, script: &str, input: &str) -> Result<String, ClusterError> {
        let mut shell = self.account.command(Path::new("sh"));
        shell.arg("-ec").arg(format!("umask 077; cd \"$0\"; {script}")).arg(self.data());
        output_unless(super::login::secret_files::with_input(&mut shell, input.as_bytes())?, self.is_stopped)
    }

    /// Turns the settings that name the old place into comments.
    fn untie_settings(&self) -> Result<(), ClusterError> {
        self.in_data(
            &format!(r"find . -type f -name '*.conf' -exec sed -Ei 's/^\s*({OF_OLD_PLACE})\b/#&/I' {{}} +"),
            "",
        )
        .map(drop)
    }
}
