//! Creates the files of a server, checks them, and puts its command line together.

use super::account::Account;
use super::child::{output, output_unless};
use super::copy_identity::{self, FileOrigin};
use super::kinds::{self, Engine, ServerKind};
use super::options::ServerOption;
use super::process::Prepared;
use super::programs::Programs;
use super::server_mount::ServerMount;
use super::settings::{DefaultsFile, warn_of_overruled};
use super::{
    environment, leftovers, links, marker_files, memory_split, options, page_writes, private, recorded, recovery_log,
};
use crate::cluster::error::ClusterError;
use crate::cluster::isolation::Isolation;
use crate::cluster::login::secret_files::{private_directory, write_as};
use crate::context::{note, warn};
use quorate::Store;
use std::ffi::OsString;
use std::path::{Path, PathBuf};
use std::process::Command;

/// The kind of files that a server runs on.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum ServerRole {
    /// Those of a volume that lasts.
    Own,
    /// A temporary copy. Its server takes the origin's options, and stays away from the origin's files and peers.
    Temporary,
    /// The same, with transactions that are read-only.
    ReadOnly,
    /// A temporary copy on which a planned step is tried. Its server gets all of its options from the rehearsal.
    Rehearsal,
}

/// All that decides how a server runs.
#[derive(Clone)]
pub struct Launch {
    pub kind: &'static ServerKind,
    pub account: Account,
    pub programs: Programs,
    /// On 127.0.0.1.
    pub port: u16,
    pub role: ServerRole,
    /// Clients must reach it only through the endpoints.
    pub is_private: bool,
    pub isolation: Isolation,
    /// The user's options.
    pub options: Vec<OsString>,
    /// Options of the form `--name=value`. The user's options and the server's stored settings outrank them.
    pub defaults: Vec<String>,
    /// Options that outrank all others.
    pub required: Vec<String>,
}

impl Launch {
    /// Without any options.
    pub fn new(kind: &'static ServerKind, account: Account, programs: Programs, port: u16, role: ServerRole) -> Launch {
        let [defaults, required] = Default::default();
        Launch {
            kind,
            account,
            programs,
            port,
            role,
            is_private: false,
            isolation: Isolation::default(),
            options: Vec::new(),
            defaults,
            required,
        }
    }

    /// Gives the server's files to its account, if another one has the directory or a file directly in it.
    pub fn own_files(&self, mount: &ServerMount) -> Result<(), ClusterError> {
        let uid = self.account.uid.to_string();
        let tests = ["-maxdepth", "1", "!", "-uid", &uid, "-print", "-quit"];
        if !output(Command::new("find").arg(mount.data(self.kind)).args(tests))?.is_empty() {
            output(Command::new("chown").arg("-hR").arg(self.account.owner()).arg(mount.data(self.kind)))?;
        }
        Ok(())
    }

    /// The value that the user's options and PostgreSQL's files give to a setting.
    pub fn postgres_setting(&self, mount: &ServerMount, name: &str) -> Result<String, ClusterError> {
        let data = mount.data(self.kind);
        let mut ask = self.account.command(self.programs.server());
        ask.arg("-D").arg(&data).arg(format!("--data_directory={}", data.display()));
        output(ask.args(&self.options).args(["-C", name]))
    }

    /// The user's options. A copy adds those of its origin that are safe to share.
    pub fn user_options(&self, store: &Store) -> Result<Vec<OsString>, ClusterError> {
        if self.role == ServerRole::Rehearsal || FileOrigin::of(store, self.kind, self.role)? == FileOrigin::Itself {
            return Ok(self.options.clone());
        }
        Ok(options::inherited(&recorded::last_options(store, self.kind)?, &self.options))
    }

    /// PostgreSQL's client. It reads no settings of the user's, and never asks for a password.
    pub fn psql(&self) -> Result<Command, ClusterError> {
        let mut psql = self.account.command(&self.programs.path("psql")?);
        // Variables such as PGHOSTADDR and PGOPTIONS are meant for the user's own sessions.
        for (name, _) in std::env::vars_os().filter(|(name, _)| name.as_encoded_bytes().starts_with(b"PG")) {
            psql.env_remove(name);
        }
        psql.args(["-X", "-w"]);
        Ok(psql)
    }

    /// Creates the server's files unless they are there, and returns whether it did. They get their name last, so a kill
    /// leaves nothing half. It fails soon after `is_stopped` holds.
    pub fn create_files(
        &self,
        mount: &ServerMount,
        locale: Option<&str>,
        is_stopped: &dyn Fn() -> bool,
    ) -> Result<bool, ClusterError> {
        if output(Command::new("stat").arg(mount.data(self.kind))).is_ok() {
            return Ok(false);
        }
        let kind = self.kind;
        if self.role != ServerRole::Own {
            return Err(ClusterError::new(format!(
                "this state contains no {} database: choose a later state, or first run the command without --at and \
                 --replica",
                kind.name
            )));
        }
        if output(Command::new("stat").arg(mount.files().join(marker_files::UNFINISHED_IMPORT))).is_ok() {
            return Err(ClusterError::new(
                "an import into this volume was interrupted: run `quorate cluster import` again, or use a new volume",
            ));
        }
        let data = mount.data(kind);
        let new = data.with_extension("unfinished");
        note(format!("creating the files for {}", kind.name));
        output(Command::new("rm").arg("-rf").arg(&new))?;
        output(Command::new("mkdir").args(["-m", "700"]).arg(&new))?;
        output(Command::new("chown").arg(self.account.owner()).arg(&new))?;
        let mut create = self.account.supervised(&self.programs.path(kind.create.0)?);
        // MariaDB's script would look for a server by itself.
        create.env("MYSQLD_BOOTSTRAP", self.programs.server());
        create.args(kinds::arguments(kind.create.1, &new, self.port)).args(options::of_creation(&self.options));
        create.args(self.own_tmpdir(mount, &self.options)?);
        match locale.and_then(|name| name.strip_suffix("-x-icu")) {
            Some(name) => create.args(["--locale-provider=icu", "--icu-locale", name]),
            None => create.args(locale.map(|name| format!("--locale={name}"))),
        };
        let created = output_unless(&mut create, is_stopped);
        leftovers::end_servers(&new)?;
        created?;
        if let Some((file, line)) = kind.setting {
            output(Command::new("sh").args(["-c", r#"echo "$1" >>"$2""#, "sh", line]).arg(new.join(file)))?;
        }
        output(Command::new("mv").arg("-T").arg(&new).arg(data))?;
        Ok(true)
    }

    /// Does all that must be done once before the server starts on this mount. Fails if the files are a copy, and the
    /// server would write where that of the origin does.
    pub fn prepare(&self, store: &Store, mount: &ServerMount) -> Result<Prepared, ClusterError> {
        let kind = self.kind;
        let data = mount.data(kind);
        self.own_files(mount)?;
        let origin = FileOrigin::of(store, kind, self.role)?;
        // The log of a copy may create a tablespace again, by its origin's path. Only isolation makes that path its own. A replica
        // starts from a checkpoint after that.
        let is_replica = self.is_private && self.role == ServerRole::Temporary;
        let takes_links = origin == FileOrigin::Itself
            || self.isolation.network().is_some()
            || is_replica && kind.engine == Engine::Postgres;
        let mut volumes = if takes_links { copy_identity::volumes(store, kind)? } else { Vec::new() };
        volumes.push(store.volume().own_health().volume.to_string());
        links::follow_mount(self, mount, &volumes)?;
        let remembered = recorded::last_options(store, kind)?;
        let of_user = self.user_options(store)?;
        if self.is_private {
            private::check_options(kind.engine, &of_user)?;
        }
        let place: Vec<String> =
            kinds::arguments(kind.options, &mount.lasting_path(kind.directory), self.port).collect();
        let mut defaults: Vec<String> = kinds::arguments(kind.defaults, &data, self.port).collect();
        page_writes::protect_at_start(
            &Launch { options: of_user.clone(), ..self.clone() },
            store,
            mount,
            &mut defaults,
        )?;
        defaults.extend(recovery_log::needed(store, kind, &of_user)?);
        defaults.extend(self.defaults.iter().cloned());
        let file = self.defaults_file(mount, &place, &of_user, &mut defaults)?;
        let last: Vec<String> = self.required.iter().cloned().chain(file.as_ref().map(DefaultsFile::option)).collect();

        // If the settings cannot be read, the server says why when it starts.
        let ask = |place: &[String], name: &str| {
            let mut asked = self.account.command(self.programs.server());
            output(asked.args(place).args(&of_user).args(&last).args(["-C", name])).ok()
        };
        let setting = |name: &str| (kind.engine == Engine::Postgres).then(|| ask(&place, name)).flatten();
        if let Some(block_size) = setting("block_size").and_then(|size| size.parse().ok())
            && !mount.cache_postgres(block_size)
            && self.role == ServerRole::Own
        {
            note("the kernel will not cache tables: that requires Linux 6.18.3 or later, or a recent 6.6 or 6.12");
        }
        copy_identity::keep_apart(self, store, mount, origin, &of_user, setting)?;
        if self.role == ServerRole::Own && kind.engine == Engine::Postgres {
            environment::warn_of_withheld(&self.account.variables, || {
                setting("archive_mode").is_some_and(|mode| mode != "off")
            });
            let place_words: Vec<OsString> = place[2..].iter().map(OsString::from).collect();
            let given: Vec<OsString> = of_user.iter().cloned().chain(last.iter().map(OsString::from)).collect();
            warn_of_overruled(&options::left_out(&place_words, &given), self.is_private, |name| ask(&place[..2], name));
        }
        if self.role == ServerRole::Own
            && kind.engine != Engine::Postgres
            && marker_files::stored(store, kind, "my.cnf")?.is_some()
        {
            warn(format!("{}/my.cnf is not read: pass its options after `--`", kind.directory));
        }

        let chosen: Vec<OsString> =
            self.defaults.iter().chain(&last).map(OsString::from).chain(of_user.clone()).collect();
        let mut arguments: Vec<OsString> = place.iter().chain(&defaults).map(OsString::from).collect();
        arguments.extend(memory_split::options(kind, &chosen, setting).into_iter().map(OsString::from));
        arguments.extend(origin.options_before(kind).map(OsString::from));
        arguments.extend((self.role == ServerRole::ReadOnly).then(|| kind.read_only.into()));
        let (secret, open): (Vec<_>, Vec<_>) = options::parse(&of_user).into_iter().partition(ServerOption::is_secret);
        if kind.engine == Engine::Postgres || secret.is_empty() {
            arguments.extend(of_user.iter().cloned());
        } else {
            // Every user of the machine can read a program's arguments. The first one says which option file to read.
            let file = private_directory(mount, &self.account)?.join("secrets.cnf");
            write_as(&self.account, &file, "077", options::option_file(&secret).as_bytes())?;
            arguments[0] = format!("--defaults-file={}", file.display()).into();
            arguments.extend(open.into_iter().flat_map(|option| option.words));
        }
        if self.is_private {
            arguments.extend(private::address_options(kind, self.port).into_iter().map(OsString::from));
        }
        if self.role != ServerRole::Rehearsal {
            arguments.extend(origin.options_after(kind).map(OsString::from));
        }
        let hides_sorts = kind.engine != Engine::Postgres
            && store.volume().own_health().sealing.is_some()
            && options::value_of(&of_user, "tmpdir").is_none();
        if hides_sorts {
            arguments.push(format!("--tmpdir={}", self.tmpdir_in_mount(mount)?.display()).into());
        } else {
            arguments.extend(self.own_tmpdir(mount, &of_user)?.map(OsString::from));
        }
        arguments.extend(last.iter().map(OsString::from));

        let to_remember = (self.role == ServerRole::Own).then(|| self.to_remember(&of_user, &remembered));
        Prepared::new(self.clone(), store, mount, arguments, to_remember.unwrap_or_default(), file)
    }

    /// Moves the defaults of PostgreSQL into a file. `place` stands there, too, so that a stored value shows.
    fn defaults_file(
        &self,
        mount: &ServerMount,
        place: &[String],
        of_user: &[OsString],
        defaults: &mut Vec<String>,
    ) -> Result<Option<DefaultsFile>, ClusterError> {
        if self.kind.engine != Engine::Postgres {
            return Ok(None);
        }
        // The server starts in the root directory.
        let named = options::value_of(of_user, "config-file").map(|file| Path::new("/").join(file));
        let own = named.unwrap_or_else(|| mount.data(self.kind).join("postgresql.conf"));
        let lines = Vec::from_iter([&place[2..], &std::mem::take(defaults)].concat().into_iter().map(OsString::from));
        // A reload would report a line that an option overrules as a change that needs a restart.
        let given = Vec::from_iter(of_user.iter().cloned().chain(self.required.iter().map(OsString::from)));
        let lines = options::left_out(&lines, &given);
        DefaultsFile::write(mount.beside(DefaultsFile::NAME), &lines, &own).map(Some)
    }

    /// The options that a server on a copy may need. It tells which of the earlier ones are missing.
    fn to_remember(&self, of_user: &[OsString], remembered: &[OsString]) -> Vec<OsString> {
        let of_log = |words| options::parse(words).into_iter().filter(|o| o.is_of_binary_log()).flat_map(|o| o.words);
        let new: Vec<OsString> = of_log(&self.defaults).chain(of_user.to_vec()).chain(of_log(&self.required)).collect();
        let missing: Vec<String> = options::left_out(remembered, &new).into_iter().map(|old| old.name).collect();
        if !missing.is_empty() {
            note(format!(
                "the server last ran with the options {}, but is now running without them",
                missing.join(", ")
            ));
        }
        new
    }

    /// A directory whose files the mount encrypts, and does not store.
    fn tmpdir_in_mount(&self, mount: &ServerMount) -> Result<PathBuf, ClusterError> {
        let path = mount.files().join(quorate::mount::TEMPORARY_DIRECTORY);
        output(Command::new("install").args(["-d", "-m700", "-o", &self.account.uid.to_string()]).arg(&path))?;
        Ok(path)
    }

    /// A MariaDB or MySQL that starts deletes the temporary files of all servers in its `--tmpdir`. So this option gives it a
    /// directory of its own in each one that it would use.
    fn own_tmpdir(&self, mount: &ServerMount, of_user: &[OsString]) -> Result<Option<String>, ClusterError> {
        if self.kind.engine == Engine::Postgres {
            return Ok(None);
        }
        let of_variable = || std::env::var("TMPDIR").ok().filter(|_| self.account.has_tmpdir);
        let named = options::value_of(of_user, "tmpdir").or_else(of_variable).filter(|list| !list.is_empty());
        let own = |parent: &str| match parent.starts_with('/') && !Path::new(parent).starts_with(mount.home()) {
            true => mount.temporary_directory(&self.account, parent.as_ref()).map(|own| own.display().to_string()),
            // It lies among the server's own files.
            false => Ok(parent.into()),
        };
        let all: Result<Vec<String>, _> = named.as_deref().unwrap_or("/tmp").split(':').map(own).collect();
        Ok(Some(format!("--tmpdir={}", all?.join(":"))))
    }
}
