//! The logins of all servers that quorate runs: their options, their rules, and the login of this process.
//!
//! This process logs in as `quorate_admin`, on a Unix socket. PostgreSQL knows it by its OS user. MariaDB and MySQL know it by a
//! secret that lasts as long as this process.

use super::accounts::{AccountSession, StoredToken};
use super::guard::AccountGuard;
use super::host_rules::{ADMIN, OTHER_SOURCE, Sources};
use super::issuing::TokenOrder;
use super::password::{Password, random_secret};
use super::root_password::RootPassword;
use super::secret_files::{make_private, private_directory, read_as, with_input, write_as};
use super::setup::LoginSetup;
use super::{hba, ldap, mysql, postgres, signed};
use crate::cluster::error::ClusterError;
use crate::cluster::server::account::Account;
use crate::cluster::server::child::{output, output_unless};
use crate::cluster::server::kinds::Engine;
use crate::cluster::server::launch::{Launch, ServerRole};
use crate::cluster::server::server_mount::ServerMount;
use crate::cluster::server::{marker_files, options, private};
use crate::context::warn;
use jiff::Timestamp;
use parking_lot::Mutex;
use quorate::Store;
use quorate::side_files::Secrets;
use signal_hook::iterator::Handle;
use std::net::{IpAddr, Ipv4Addr};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

pub const SQL_TIME_MAX: Duration = Duration::from_secs(30);
/// This file in the server's directory tells that a token was ever made.
const HAS_TOKENS: &str = "quorate.tokens";
const POSTGRES_SESSION: &str = "SET ROLE NONE; SET statement_timeout = 0; SET default_transaction_read_only = off; \
    SET synchronous_commit = local; SET client_min_messages = error; SET client_encoding = 'UTF8';";
const SCHEDULER: &str = "--event-scheduler=ON";

/// One for a process.
#[derive(Clone)]
pub struct Logins(Arc<SharedLogins>);

struct SharedLogins {
    engine: Engine,
    given: Option<Password>,
    secrets: Secrets,
    secret: String,
    /// The directory of the present mount for rules, secrets and sockets.
    private: Mutex<Option<PathBuf>>,
    sources: Mutex<Sources>,
    /// The rules that the server was last given.
    rules: Mutex<Vec<u8>>,
    /// The file from which they were translated.
    user_rules: Mutex<String>,
    /// The user's `pg_hba.conf` and `pg_ident.conf`, each with the bytes that were last read, even if those were refused.
    user_files: Mutex<[(PathBuf, Vec<u8>); 2]>,
    /// The name of the user's `pg_hba.conf` for messages. Its lock is held during a translation.
    shown_rules: Mutex<String>,
    /// Until this is closed, only the gate of a single server writes the translated `pg_hba.conf`.
    gate: Mutex<Option<Handle>>,
    /// Where PostgreSQL has tokens checked. It is not set for a server that was built without LDAP.
    token_port: OnceLock<u16>,
    guard: AccountGuard,
    /// The tokens from before a reset, until the server is ready.
    carried: Mutex<Vec<StoredToken>>,
}

fn mysql_socket(launch: &Launch, data: &Path) -> PathBuf {
    let named = options::value_of(&launch.required, "socket").or(options::value_of(&launch.options, "socket"));
    data.join(named.unwrap_or_else(|| format!("{}.sock", launch.kind.directory)))
}

impl Logins {
    /// `given` is the superuser's first password.
    pub fn new(given: Option<Password>, secrets: Secrets, engine: Engine) -> Result<Logins, ClusterError> {
        Ok(Logins(Arc::new(SharedLogins {
            engine,
            given,
            secrets,
            secret: random_secret()?,
            private: Mutex::default(),
            sources: Mutex::default(),
            rules: Mutex::default(),
            user_rules: Mutex::default(),
            user_files: Mutex::default(),
            shown_rules: Mutex::default(),
            gate: Mutex::default(),
            token_port: OnceLock::new(),
            guard: AccountGuard::default(),
            carried: Mutex::default(),
        })))
    }

    /// Adds the options with which the writer has no open login from its first moment. Call it once for each mount, before
    /// [`Launch::prepare`].
    pub fn prepare(
        &self,
        launch: &mut Launch,
        store: &Store,
        mount: &ServerMount,
        is_stopped: &dyn Fn() -> bool,
    ) -> Result<(), ClusterError> {
        let SharedLogins { engine, given, secrets, secret, .. } = &*self.0;
        private::check_login_options(*engine, &launch.options)?;
        launch.own_files(mount)?;
        LoginSetup { store, mount, given: given.as_ref(), secrets, is_stopped }.run(launch)?;
        let private = private_directory(mount, &launch.account)?;
        *self.0.private.lock() = Some(private.clone());
        if *engine == Engine::Postgres {
            return self.prepare_postgres(launch, store, mount);
        }
        if !self.0.carried.lock().is_empty() {
            marker_files::replace(&launch.account, &mount.data(launch.kind).join(HAS_TOKENS), "")?;
        }
        let options = format!("[client]\nuser={ADMIN}\npassword={secret}\n");
        write_as(&launch.account, &private.join("client.cnf"), "277", options.as_bytes())?;
        let mut before = mysql::refuse_empty_passwords(launch);
        if launch.is_private {
            launch.defaults.push(SCHEDULER.into());
        } else {
            // Only endpoints can hold logins while an expired token cannot be removed.
            before += "UPDATE mysql.quorate_tokens SET expires = 0;\n";
        }
        before.extend(
            RootPassword::read(launch, store, &mount.data(launch.kind))?.and_then(|root| root.restore_if_lost()),
        );
        let init_file = mysql::init_file(launch, mount, [&before, &mysql::create_admin(*engine, secret)])?;
        launch.required.push(init_file);
        Ok(())
    }

    /// Does the same for a replica of PostgreSQL at a standby site. `private` must outlast all replicas, which share it.
    pub fn prepare_at_standby(
        &self,
        launch: &mut Launch,
        store: &Store,
        mount: &ServerMount,
        private: PathBuf,
    ) -> Result<(), ClusterError> {
        /// A replica that was told to stop may still be here when the next one comes.
        static TURN: Mutex<()> = Mutex::new(());
        let _turn = TURN.lock();
        launch.own_files(mount)?;
        *self.0.private.lock() = Some(make_private(private, &launch.account)?);
        self.prepare_postgres(launch, store, mount)
    }

    fn prepare_postgres(&self, launch: &mut Launch, store: &Store, mount: &ServerMount) -> Result<(), ClusterError> {
        self.listen_for_tokens(launch)?;
        let with_inherited = Launch { options: launch.user_options(store)?, ..launch.clone() };
        let file = |setting| postgres::rules_file(&with_inherited, mount, setting).map(|path| (path, Vec::new()));
        let files = [file("hba_file")?, file("ident_file")?];
        *self.0.shown_rules.lock() = postgres::shown(&files[0].0, mount);
        *self.0.user_files.lock() = files;
        self.0.sources.lock().is_direct = !launch.is_private;
        self.write_rules(launch, &self.0.shown_rules.lock())?;
        self.equip(launch);
        Ok(())
    }

    /// Makes a token without a server. Only the login then checks that the user may have one.
    pub fn token_at_standby(&self, user: &str, expires: Timestamp) -> Result<String, ClusterError> {
        match self.0.engine {
            Engine::Postgres => signed::issue(&self.0.secrets, user, expires.as_second()),
            _ => Err(ClusterError::new(
                "MariaDB and MySQL store tokens in the database: create the token on the primary",
            )),
        }
    }

    /// Gives a replica its options, after [`Logins::prepare`]. It may have those of the writer already.
    pub fn equip(&self, launch: &mut Launch) {
        if self.0.engine != Engine::Postgres {
            // Accounts and the end of tokens come to a replica by replication.
            let check = mysql::password_check_option(self.0.engine);
            launch.required.retain(|option| !option.starts_with("--init-file=") && *option != check);
            launch.defaults.retain(|option| option != SCHEDULER);
        } else if let Ok(private) = self.private() {
            let private = private.display();
            let of_user = options::value_of(&launch.options, "unix-socket-directories").filter(|list| !list.is_empty());
            let of_user = of_user.map(|list| format!(",{list}")).unwrap_or_default();
            launch.required.extend([
                format!("--hba_file={private}/pg_hba.conf"),
                format!("--ident_file={private}/pg_ident.conf"),
                format!("--unix_socket_directories={private}{of_user}"),
            ]);
        }
    }

    /// Reads the user's rules again. The servers take them at their next reload or start. After an error the old ones stay.
    pub fn reload(&self, launch: &Launch) -> Result<(), ClusterError> {
        if self.0.engine != Engine::Postgres || self.has_gate() {
            return Ok(());
        }
        let file = self.private()?.join("pg_hba.conf");
        if read_as(&launch.account, &file).is_ok_and(|now| now != *self.0.rules.lock()) {
            warn(format!(
                "{}: was edited and is being overwritten; edit the file named in its first line instead",
                file.display()
            ));
        }
        self.write_rules(launch, &self.0.shown_rules.lock())
    }

    /// Translates the user's rules again if they have changed. It waits for a translation that is in progress.
    pub fn translate_edits(&self, launch: &Launch) -> Result<(), ClusterError> {
        let shown = self.0.shown_rules.lock();
        if self.rules_are_edited(&launch.account) { self.write_rules(launch, &shown) } else { Ok(()) }
    }

    /// The newest translation of the user's rules.
    pub fn rules(&self) -> Vec<u8> {
        self.0.rules.lock().clone()
    }

    /// Leaves the translated `pg_hba.conf` to a gate, until that is closed.
    pub fn leave_rules_to(&self, gate: Handle) {
        *self.0.gate.lock() = Some(gate);
    }

    /// Whether a gate translates the rules whenever the server reads them.
    pub fn has_gate(&self) -> bool {
        self.0.gate.lock().as_ref().is_some_and(|gate| !gate.is_closed())
    }

    /// Whether the user's files of rules have changed since they were last read.
    pub fn rules_are_edited(&self, account: &Account) -> bool {
        let files = self.0.user_files.lock().clone();
        files.iter().any(|(path, bytes)| read_as(account, path).is_ok_and(|now| now != *bytes))
    }

    /// The address from which an endpoint connects for this client.
    pub fn source(&self, client: IpAddr) -> Ipv4Addr {
        match self.0.engine {
            Engine::Postgres => self.0.sources.lock().of_client(client),
            _ if client.to_canonical().is_loopback() => Ipv4Addr::LOCALHOST,
            _ => OTHER_SOURCE,
        }
    }

    /// The directory of the servers' Unix sockets, if the endpoints may lead clients there. They may not if they run as the
    /// servers' account, because that account logs in there without a password.
    pub fn sockets_for_clients(&self, server_uid: u32) -> Option<PathBuf> {
        let is_closed = self.0.engine == Engine::Postgres && server_uid != rustix::process::geteuid().as_raw();
        self.private().ok().filter(|_| is_closed && !self.0.sources.lock().needs_tcp())
    }

    /// The socket and the file without which this process cannot log in to a running server.
    pub fn needed_files(&self, launch: &Launch, data: &Path) -> Result<[PathBuf; 2], ClusterError> {
        let private = self.private()?;
        Ok(match self.0.engine {
            Engine::Postgres => [private.join(format!(".s.PGSQL.{}", launch.port)), private.join("pg_hba.conf")],
            Engine::Mariadb | Engine::Mysql => [mysql_socket(launch, data), private.join("client.cnf")],
        })
    }

    /// The client of a server of the cluster, with the options that log it in as a superuser.
    pub fn client(&self, launch: &Launch, data: &Path) -> Result<Command, ClusterError> {
        if self.0.engine != Engine::Postgres {
            let socket = mysql_socket(launch, data);
            let mut client = mysql::client(launch, &self.private()?.join("client.cnf"))?;
            client.arg("--protocol=socket").arg(format!("--socket={}", socket.display()));
            return Ok(client);
        }
        self.psql(launch, "postgres")
    }

    fn psql(&self, launch: &Launch, database: &str) -> Result<Command, ClusterError> {
        let mut psql = launch.psql()?;
        // Otherwise a user's function could stand in for one of the server's, and run as a superuser.
        psql.env("PGOPTIONS", "--search_path=pg_catalog");
        let quoted = database.replace('\\', r"\\").replace('\'', r"\'");
        psql.arg("-d").arg(format!("{} dbname='{quoted}'", self.conninfo(launch.port)?));
        Ok(psql)
    }

    /// Runs statements in a database of PostgreSQL until `is_stopped` holds. The user's defaults for sessions do not hinder them.
    pub fn sql_in(
        &self,
        launch: &Launch,
        database: &str,
        sql: &str,
        is_stopped: &dyn Fn() -> bool,
    ) -> Result<String, ClusterError> {
        let mut psql = self.psql(launch, database)?;
        psql.args(["-Aqt", "-v", "ON_ERROR_STOP=1"]);
        output_unless(with_input(&mut psql, format!("{POSTGRES_SESSION}\n{sql}\n").as_bytes())?, is_stopped)
    }

    /// The user's `pg_hba.conf` as it was when the server was last given its rules.
    pub fn user_rules(&self) -> String {
        self.0.user_rules.lock().clone()
    }

    /// Call it when the writer's server is ready. `on_problem` hears why no login can begin, and when that is over.
    pub fn guard_accounts(
        &self,
        launch: &Launch,
        store: &Store,
        data: &Path,
        on_problem: impl Fn(Option<String>) + Send + 'static,
    ) -> Result<(), ClusterError> {
        if self.0.engine == Engine::Postgres {
            return Ok(());
        }
        let carried = std::mem::take(&mut *self.0.carried.lock());
        let root = RootPassword::read(launch, store, data)?;
        let session = AccountSession::new(self.0.engine, self.client(launch, data)?, carried, root);
        self.0.guard.start(session, marker_files::stored(store, launch.kind, HAS_TOKENS)?.is_some(), on_problem)
    }

    /// Has the next server accept these tokens, for those of their users who log in by token there.
    pub fn carry_tokens(&self, tokens: Vec<StoredToken>) {
        *self.0.carried.lock() = tokens;
    }

    pub fn guard(&self) -> &AccountGuard {
        &self.0.guard
    }

    /// Runs something that logs in to the writer. If the load of a dump has replaced the account, that is created again first.
    pub fn with_login<T>(&self, attempt: impl Fn() -> Result<T, ClusterError>) -> Result<T, ClusterError> {
        match attempt() {
            Err(e) if e.message.contains("ERROR 1045") || e.message.contains("ERROR 1698") => {
                let create = mysql::create_admin(self.0.engine, &self.0.secret);
                self.0
                    .guard
                    .with_session(move |session| session.keep_root_reachable().and_then(|()| session.run(&create)))?;
                attempt()
            }
            result => result,
        }
    }

    /// Runs statements on the writer. Each row is a line, with tabs between its columns.
    pub fn sql(&self, launch: &Launch, data: &Path, sql: &str) -> Result<String, ClusterError> {
        match self.with_login(|| self.sql_once(launch, self.client(launch, data)?, sql)) {
            // A session in that one makes CREATE DATABASE wait, so it is the second choice.
            Err(e) if e.message.contains(r#"database "postgres" "#) => {
                self.sql_once(launch, self.psql(launch, "template1")?, sql)
            }
            result => result,
        }
    }

    fn sql_once(&self, launch: &Launch, mut client: Command, sql: &str) -> Result<String, ClusterError> {
        match self.0.engine {
            Engine::Postgres => client.args(["-Aqt", "-F\t", "-v", "ON_ERROR_STOP=1"]),
            Engine::Mariadb | Engine::Mysql => client.args(["--batch", "--skip-column-names"]),
        };
        let end = Instant::now() + SQL_TIME_MAX;
        let is_late = || Instant::now() >= end;
        output_unless(with_input(&mut client, sql.as_bytes())?, &is_late).map_err(|e| {
            if is_late() { ClusterError::new(format!("{} did not respond within 30 s", launch.kind.name)) } else { e }
        })
    }

    /// How the server's account reaches the PostgreSQL with this port, also for replication. It holds no secret.
    pub fn conninfo(&self, port: u16) -> Result<String, ClusterError> {
        Ok(format!("host={} port={port} user={ADMIN}", self.private()?.display()))
    }

    /// Makes a token on the running writer.
    pub fn token(&self, launch: &Launch, data: &Path, user: &str, expires: Timestamp) -> Result<String, ClusterError> {
        let order = TokenOrder { user, expires: expires.as_second(), sql: &|sql| self.sql(launch, data, sql) };
        match self.0.engine {
            Engine::Postgres if self.0.token_port.get().is_none() => Err(ClusterError::new(
                "tokens require PostgreSQL built with LDAP support, which distribution packages include",
            )),
            Engine::Postgres => order.for_postgres(&self.0.secrets),
            Engine::Mariadb | Engine::Mysql => {
                output(launch.account.command(Path::new("touch")).arg(data.join(HAS_TOKENS)))?;
                self.0.guard.issue(user.into(), order.expires)
            }
        }
    }

    /// The volume's directories, which hold its secrets.
    pub fn directories(&self) -> &[PathBuf] {
        self.0.secrets.directories()
    }

    pub fn secrets(&self) -> &Secrets {
        &self.0.secrets
    }

    /// The directory of the translated rules, and of PostgreSQL's socket.
    pub fn private(&self) -> Result<PathBuf, ClusterError> {
        self.0.private.lock().clone().ok_or_else(|| ClusterError::new("the server has not started yet: try again"))
    }

    fn listen_for_tokens(&self, launch: &Launch) -> Result<(), ClusterError> {
        // A server without LDAP would not start with a rule that names it.
        let has_ldap = || output(Command::new("grep").args(["-qF", "ldap_simple_bind"]).arg(launch.programs.server()));
        // The listener lasts as long as the process, so a rehearsal does without it.
        if launch.role != ServerRole::Rehearsal && self.0.token_port.get().is_none() && has_ldap().is_ok() {
            let secrets = self.0.secrets.clone();
            let port = ldap::listen(&launch.isolation, move |user, token| {
                signed::is_valid(&secrets, user, token, Timestamp::now().as_second())
            })?;
            self.0.token_port.get_or_init(|| port);
        }
        Ok(())
    }

    fn write_rules(&self, launch: &Launch, shown: &str) -> Result<(), ClusterError> {
        let account = &launch.account;
        let private = self.private()?;
        let [(file, _), (maps_file, _)] = self.0.user_files.lock().clone();
        // The server starts without this file, too.
        let mut maps = read_as(account, &maps_file).unwrap_or_default();
        self.0.user_files.lock()[1].1.clone_from(&maps);
        let bytes = read_as(account, &file)?;
        let text = hba::from_bytes(&bytes);
        self.0.user_files.lock()[0].1 = bytes;
        // The server refuses such a file too, but the translation always has the rules for this process.
        if hba::lines(&text).iter().all(|line| line.fields().is_empty()) {
            return Err(ClusterError::new(format!(
                "{shown} has no rules, so it would reject every client: add a rule"
            )));
        }
        let mut sources = self.0.sources.lock().clone();
        let rules = sources.translate(&text, self.0.token_port.get().copied());
        let rules = rules.map_err(|why| ClusterError::new(format!("{shown}, {why}")))?;
        for warning in &rules.warnings {
            warn(format!("{shown}, {warning}"));
        }

        let name = account.name()?;
        maps.extend(format!("\n\nquorate \"{name}\" {ADMIN}\n").bytes());
        write_as(account, &private.join("pg_ident.conf"), "277", &maps)?;
        let head = format!("# quorate writes this file from {file:?}. Edit that one, and reload the server.\n");
        let bytes = [head.into_bytes(), hba::to_bytes(&rules.text)].concat();
        if !self.has_gate() {
            write_as(account, &private.join("pg_hba.conf"), "277", &bytes)?;
        }
        *self.0.rules.lock() = bytes;
        *self.0.user_rules.lock() = text;
        *self.0.sources.lock() = sources;
        Ok(())
    }
}

/// Fails if no server would start with this `pg_hba.conf`.
pub fn check_rules(account: &Account, file: &Path) -> Result<(), ClusterError> {
    let translated = Sources::default().translate(&hba::from_bytes(&read_as(account, file)?), None);
    translated.map(drop).map_err(|why| ClusterError::new(format!("{}, {why}", file.display())))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn clients_reach_only_the_socket_of_a_postgres_with_another_account() {
        let own = rustix::process::geteuid().as_raw();
        for engine in [Engine::Postgres, Engine::Mariadb, Engine::Mysql] {
            let logins = Logins::new(None, Secrets::default(), engine).unwrap();
            *logins.0.private.lock() = Some("private".into());
            assert_eq!(logins.sockets_for_clients(own), None);
            assert_eq!(logins.sockets_for_clients(own + 1).is_some(), engine == Engine::Postgres);
            logins.0.sources.lock().translate("host all all all pam", None).unwrap();
            assert_eq!(logins.sockets_for_clients(own + 1), None);
        }
    }
}
