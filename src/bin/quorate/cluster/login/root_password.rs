//! Keeps the password of MariaDB's root across the load of a dump.
//!
//! The dump of a packaged MariaDB replaces all accounts, and its root logs in only on the server's own socket, which no client
//! reaches. So a file has root's last hash, and the next check of the accounts or the next start gives it back. The missing
//! account of `serve` tells such a load from a change on purpose, so that account must be created only afterward.

use super::host_rules::ADMIN;
use super::mysql::literal;
use super::secret_files::write_as;
use crate::cluster::error::ClusterError;
use crate::cluster::server::account::Account;
use crate::cluster::server::kinds::Engine;
use crate::cluster::server::launch::Launch;
use crate::cluster::server::marker_files;
use quorate::Store;
use std::path::{Path, PathBuf};

const FILE: &str = "quorate.root";

pub struct RootPassword {
    account: Account,
    file: PathBuf,
    /// It is empty if root had no such password at the last check.
    hash: String,
}

/// A query for root's `hash`, and for whether that `is_lost` by a dump. It has no row if there is no root.
pub fn query() -> String {
    format!(
        "SELECT hash, hash IN ('', 'invalid') AND NOT EXISTS (SELECT 1 FROM mysql.global_priv WHERE User = '{ADMIN}') AS is_lost \
         FROM (SELECT COALESCE(JSON_VALUE(Priv, '$.authentication_string'), '') AS hash FROM mysql.global_priv \
         WHERE User = 'root' AND Host = 'localhost') root"
    )
}

/// Lets a statement set a password by its hash, whatever the user's rules for passwords are.
fn without_validation(statement: &str) -> String {
    format!(
        "SET @strict = @@strict_password_validation, GLOBAL strict_password_validation = OFF;\n{statement};\n\
         SET GLOBAL strict_password_validation = @strict;\n"
    )
}

impl RootPassword {
    /// None for the other servers.
    pub fn read(launch: &Launch, store: &Store, data: &Path) -> Result<Option<RootPassword>, ClusterError> {
        if launch.kind.engine != Engine::Mariadb {
            return Ok(None);
        }
        let hash = String::from_utf8_lossy(&marker_files::stored(store, launch.kind, FILE)?.unwrap_or_default()).into();
        Ok(Some(RootPassword { account: launch.account.clone(), file: data.join(FILE), hash }))
    }

    /// Stores the hash that root has now.
    pub fn remember(&mut self, hash: &str) -> Result<(), ClusterError> {
        let hash = if hash.starts_with('*') { hash } else { "" };
        if hash != self.hash {
            write_as(&self.account, &self.file, "077", hash.as_bytes())?;
            self.hash = hash.into();
        }
        Ok(())
    }

    /// The statements that give root the stored password, if there is one.
    pub fn restore(&self) -> Option<String> {
        Some(without_validation(&self.alter_user()?))
    }

    /// The same for a start. They change nothing unless the password is lost.
    pub fn restore_if_lost(&self) -> Option<String> {
        let restore = format!("EXECUTE IMMEDIATE IF(@is_lost, {}, 'DO 0')", literal(&self.alter_user()?));
        Some(format!("SET @is_lost = (SELECT is_lost FROM ({}) facts);\n{}", query(), without_validation(&restore)))
    }

    fn alter_user(&self) -> Option<String> {
        (!self.hash.is_empty())
            .then(|| format!("ALTER USER root@localhost IDENTIFIED BY PASSWORD {}", literal(&self.hash)))
    }
}
