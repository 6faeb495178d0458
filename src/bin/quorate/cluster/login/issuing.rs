//! Makes a token on the running writer, for a member of the role `quorate_token`.
//!
//! PostgreSQL asks this process whether a token is good: see [`super::signed`]. MariaDB and MySQL cannot ask. There the
//! hash of a token becomes a password of the account, and an event of the server takes it away: see `sql/common.sql`.

use super::mysql::{self, SESSION};
use super::password::random_secret;
use super::{postgres, signed};
use crate::cluster::error::ClusterError;
use crate::cluster::server::kinds::Engine;
use std::path::PathBuf;

/// A token that is to be made.
pub struct TokenOrder<'a> {
    pub user: &'a str,
    /// In seconds since 1970.
    pub expires: i64,
    /// Runs statements on the writer.
    pub sql: &'a dyn Fn(&str) -> Result<String, ClusterError>,
}

impl TokenOrder<'_> {
    pub fn for_postgres(&self, directories: &[PathBuf]) -> Result<String, ClusterError> {
        // `pg_has_role` would count every superuser as a member. The server's rules do not.
        let is_member = (self.sql)(&format!(
            "WITH RECURSIVE members(id) AS (SELECT to_regrole('quorate_token')::oid \
               UNION SELECT member FROM pg_auth_members JOIN members ON roleid = id) \
             SELECT oid IN (TABLE members) FROM pg_roles WHERE rolcanlogin AND rolname::text = {}",
            postgres::literal(self.user)
        ))?;
        let user = self.user;
        match is_member.as_str() {
            // The server would not pass such a name on.
            "t" if user.contains(['*', '(', ')', '\\', '/']) => {
                Err(ClusterError::new(format!("{user:?} cannot log in by token: its name has one of * ( ) \\ /")))
            }
            "t" => signed::issue(directories, user, self.expires),
            "" => {
                Err(ClusterError::new(format!("there is no role {user:?} that may log in: create it with CREATE USER")))
            }
            _ => Err(self.no_member()),
        }
    }

    pub fn for_mysql(&self, engine: Engine) -> Result<String, ClusterError> {
        let TokenOrder { user, expires, sql } = *self;
        let name = mysql::literal(user);
        let accounts = format!("mysql.quorate_token_accounts WHERE CAST(user AS BINARY) = {name}");
        let found = sql(&format!(
            "{SESSION}SELECT @@event_scheduler, (SELECT COUNT(*) FROM {accounts}), COUNT(DISTINCT hash), \
             MIN(expires) - UNIX_TIMESTAMP() FROM mysql.quorate_tokens WHERE user = {name} AND expires > UNIX_TIMESTAMP()"
        ))?;
        let most = if engine == Engine::Mysql { 2 } else { 8 };
        match found.split('\t').collect::<Vec<_>>()[..] {
            [_, "0", ..] => {
                let count =
                    sql(&format!("{SESSION}SELECT COUNT(*) FROM mysql.user WHERE CAST(User AS BINARY) = {name}"))?;
                return Err(match count.as_str() {
                    "0" => ClusterError::new(format!("there is no account {user:?}: create it with CREATE USER")),
                    _ => self.no_member(),
                });
            }
            ["ON", _, count, _] if count.parse().is_ok_and(|count: u32| count < most) => (),
            ["ON", _, _, wait] => {
                return Err(ClusterError::new(format!(
                    "{user:?} has {most} tokens, which is the most for {}: use one of them, or wait {wait} s",
                    engine.kind().name
                )));
            }
            _ => return Err(ClusterError::new("no token would expire: run `SET GLOBAL event_scheduler = ON`")),
        }
        let token = random_secret()?;
        let hash = match engine {
            // MySQL has no function for the hash. Nobody can log in as a role.
            Engine::Mysql => format!(
                "ALTER USER quorate_token IDENTIFIED WITH caching_sha2_password BY '{token}' ACCOUNT LOCK;\n\
                 SELECT authentication_string INTO @hash FROM mysql.user WHERE User = 'quorate_token' AND Host = '%'"
            ),
            _ => format!("SET old_passwords = 0;\nSET @hash = PASSWORD('{token}')"),
        };
        // The event comes first, so that no kill leaves a token without one.
        sql(&format!(
            "{SESSION}{hash};\nCREATE EVENT IF NOT EXISTS mysql.quorate_token_{expires} \
             ON SCHEDULE AT FROM_UNIXTIME({expires} + 1) DO CALL mysql.quorate_logins(FALSE);\n\
             INSERT INTO mysql.quorate_tokens SELECT user, host, @hash, {expires} FROM {accounts};\n\
             CALL mysql.quorate_logins(FALSE);"
        ))?;
        Ok(token)
    }

    fn no_member(&self) -> ClusterError {
        let user = self.user;
        ClusterError::new(format!(
            "{user:?} does not log in by token: run `GRANT quorate_token TO ...` for it, which ends its login by password"
        ))
    }
}
