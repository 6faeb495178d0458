//! Changes the accounts of a running MariaDB or MySQL: makes tokens, ends them, and closes what is open.
//!
//! These servers cannot ask `serve` about a password. So the hash of a token is a password of its account until the token ends.
//! All of it goes through one lasting session and needs no prepared statement, event or free connection, which users can take away.

use super::issuing::no_member;
use super::mysql::{self, PASSWORD_CHECKS, SESSION};
use super::password::random_secret;
use super::root_password::{self, RootPassword};
use crate::cluster::error::ClusterError;
use crate::cluster::server::kinds::Engine;
use crate::cluster::server::session::{ClientSession, ResultRow, WaitLimit};
use crate::context::warn;
use std::process::Command;
use std::time::{Duration, Instant};

const ANSWER_MAX: Duration = Duration::from_secs(30);
/// Logins wait for this session, so it waits for no lock for long. The user's limits do not cut its answers short.
const LIMITS: &str = "SET lock_wait_timeout = 1, innodb_lock_wait_timeout = 1, wait_timeout = 31536000, sql_big_selects = 1, \
    sql_select_limit = 1000000000, group_concat_max_len = 4096 /*M!, max_statement_time = 10 */;";

pub struct AccountSession {
    engine: Engine,
    client: Command,
    session: Option<ClientSession>,
    /// Tokens from before a reset, which the next check gives back to their accounts.
    carried: Vec<StoredToken>,
    root: Option<RootPassword>,
}

/// A token as the server has it. The user and the hash are in hex.
pub struct StoredToken {
    user: String,
    hash: String,
    expires: i64,
}

/// The accounts after a check.
pub struct AccountFacts {
    /// When the next token ends, in seconds since 1970.
    pub next_end: Option<i64>,
    pub has_changed: bool,
    pub refuses_empty_passwords: bool,
}

impl AccountSession {
    pub fn new(
        engine: Engine,
        mut client: Command,
        carried: Vec<StoredToken>,
        root: Option<RootPassword>,
    ) -> AccountSession {
        client.args(["--batch", "--unbuffered", "--skip-reconnect", "--force"]);
        AccountSession { engine, client, session: None, carried, root }
    }

    /// Runs statements. The session outlasts their errors: after the load of a dump its password may be gone.
    pub fn run(&mut self, statements: &str) -> Result<Vec<ResultRow>, ClusterError> {
        let limit = WaitLimit { until: Instant::now() + ANSWER_MAX, is_stopped: &|| false };
        let session = match self.session.take().filter(ClientSession::is_open) {
            Some(session) => session,
            None => {
                let mut session = ClientSession::open(&mut self.client)?;
                let refused =
                    |e| ClusterError::new(format!("`serve` cannot log in: {e}; run `quorate cluster restart`"));
                session.ask(&format!("{SESSION}{LIMITS}"), limit).map_err(refused)?;
                session
            }
        };
        self.session.insert(session).ask(statements, limit)
    }

    /// For a query that changes nothing. It is asked again if an administrator has ended the session.
    fn row(&mut self, query: &str) -> Result<ResultRow, ClusterError> {
        let mut rows = match self.run(query) {
            Err(_) if self.session.as_ref().is_some_and(|session| !session.is_open()) => self.run(query)?,
            rows => rows?,
        };
        rows.pop().ok_or_else(|| ClusterError::new("the server returned no rows"))
    }

    /// The tokens that are good now.
    pub fn tokens(&mut self) -> Result<Vec<StoredToken>, ClusterError> {
        let with = mysql::with_changes(self.engine);
        let rows =
            self.run(&format!("{with}SELECT DISTINCT HEX(user) AS name, HEX(hash) AS hex, expires FROM live;"))?;
        let token = |row: &ResultRow| {
            Ok(StoredToken {
                user: row.text("name")?.into(),
                hash: row.text("hex")?.into(),
                expires: row.number("expires")?,
            })
        };
        rows.iter().map(token).collect()
    }

    /// Makes all changes that the accounts need.
    pub fn check(&mut self) -> Result<AccountFacts, ClusterError> {
        for StoredToken { user, hash, expires } in std::mem::take(&mut self.carried) {
            let added = self.run(&format!(
                "SET @new_hash = UNHEX('{hash}'); REPLACE INTO mysql.quorate_tokens VALUES (UNHEX('{user}'), '', @new_hash, {expires});"
            ));
            added.and_then(|_| self.check()).and(self.run("SET @new_hash = NULL;"))?;
        }
        let before = self.row(&format!(
            "SELECT MAX(IF(expires <= UNIX_TIMESTAMP(), expires, NULL)) AS ended, MIN(IF(expires > UNIX_TIMESTAMP(), expires, NULL)) \
             AS next_end, (SELECT COUNT(*) {PASSWORD_CHECKS}) AS checks FROM mysql.quorate_tokens;"
        ))?;
        self.keep_root_reachable()?;
        let with = mysql::with_changes(self.engine);
        let changes = self.run(&format!("{with}SELECT step, account, statement FROM changes ORDER BY step;"))?;
        // One that fails does not hold up the others.
        changes.iter().map(|change| self.apply(change)).reduce(Result::and).transpose()?;
        if let Ok(ended) = before.number::<i64>("ended") {
            self.run(&format!("DELETE FROM mysql.quorate_tokens WHERE expires <= {ended};"))?;
        }
        Ok(AccountFacts {
            next_end: before.number("next_end").ok(),
            has_changed: !changes.is_empty(),
            refuses_empty_passwords: before.text("checks")? != "0",
        })
    }

    /// Stores the password of MariaDB's root, or gives it back after the load of a dump.
    pub fn keep_root_reachable(&mut self) -> Result<(), ClusterError> {
        let Some(restore) = self.root.as_ref().map(RootPassword::restore) else { return Ok(()) };
        let Some(found) = self.run(&format!("{};", root_password::query()))?.pop() else { return Ok(()) };
        if found.text("is_lost")? == "0" {
            let hash = found.text("hash")?;
            if let Some(Err(e)) = self.root.as_mut().map(|root| root.remember(hash)) {
                warn(format!("cannot record root's password, so the load of a dump may lock root out: {e}"));
            }
        } else if let Some(restore) = restore {
            match self.run(&restore) {
                Ok(_) => {
                    warn("the accounts were replaced, and the new root has no password, so it keeps the former one")
                }
                Err(e) => warn(format!("the accounts were replaced, and root cannot get its former password yet: {e}")),
            }
        }
        Ok(())
    }

    fn apply(&mut self, change: &ResultRow) -> Result<(), ClusterError> {
        // The client doubles a backslash. Its escapes for tabs and line ends mean the same in a string.
        self.run(&format!("{};", change.text("statement")?.replace(r"\\", r"\")))?;
        let account = change.text("account")?;
        match change.text("step")? {
            "0" => warn(format!("the account {account} has no password, so it is locked")),
            "4" => warn(format!(
                "{account} has an account for the loopback range, so remote clients cannot log in with that name: to \
                 allow them, change that account's host to 127.0.0.1"
            )),
            _ => (),
        }
        Ok(())
    }

    /// Makes a token that ends at `expires`, in seconds since 1970.
    pub fn issue(&mut self, user: &str, expires: i64) -> Result<String, ClusterError> {
        let with = mysql::with_changes(self.engine);
        let name = mysql::literal(user);
        let of_user = format!("WHERE CAST(user AS BINARY) = {name}");
        let found = self.row(&format!(
            "{with}SELECT (SELECT MAX(is_member) FROM accounts {of_user}) AS is_member, COUNT(DISTINCT hash) AS tokens, \
             MIN(expires) - UNIX_TIMESTAMP() AS seconds FROM live {of_user};"
        ))?;
        let tokens_max = if self.engine == Engine::Mysql { 2 } else { 8 };
        match found.text("is_member")? {
            "NULL" => {
                return Err(ClusterError::new(format!("there is no account {user:?}: create it with CREATE USER")));
            }
            "0" => return Err(no_member(user)),
            _ if found.number::<u32>("tokens")? >= tokens_max => {
                return Err(ClusterError::new(format!(
                    "{user:?} already has {tokens_max} tokens, the maximum for {}: use one of them, or wait {} s",
                    self.engine.kind().name,
                    found.text("seconds")?
                )));
            }
            _ => (),
        }
        let token = random_secret()?;
        let added = self.add(&name, &token, expires);
        added.and(self.run("SET @new_hash = NULL;"))?;
        Ok(token)
    }

    /// The token's end is stored first, so that no kill leaves a token without one.
    fn add(&mut self, name: &str, token: &str, expires: i64) -> Result<(), ClusterError> {
        if self.engine == Engine::Mysql {
            // MySQL has no function for the hash. Nobody can log in as a role.
            self.run(&format!(
                "ALTER USER quorate_token IDENTIFIED WITH caching_sha2_password BY '{token}' ACCOUNT LOCK;"
            ))?;
            self.run("SELECT CAST(authentication_string AS BINARY) INTO @new_hash FROM mysql.user WHERE User = 'quorate_token' AND Host = '%';")?;
        } else {
            self.run(&format!("SET old_passwords = 0; SET @new_hash = CAST(PASSWORD('{token}') AS BINARY);"))?;
        }
        self.run(&format!("INSERT INTO mysql.quorate_tokens VALUES ({name}, '', @new_hash, {expires});"))?;
        self.check().map(drop)
    }
}
