//! Closes the open logins of a server's files, once. The server that does it has no port.
//!
//! A file in the server's directory records that it was done. It is written last, so a kill, a rewind or a restore that
//! takes any step away takes it away, too.

use super::password::Password;
use super::{mysql, postgres};
use crate::cluster::error::ClusterError;
use crate::cluster::server::kinds::{Engine, ServerKind};
use crate::cluster::server::launch::Launch;
use crate::cluster::server::marker_files;
use crate::cluster::server::server_mount::ServerMount;
use crate::context::note;
use quorate::Store;
use quorate::side_files::Secrets;

pub const DONE: &str = "quorate.logins";

/// The accounts that the set-up found without a password; of PostgreSQL only the superuser. They follow the first line of [`DONE`].
pub fn open_accounts(store: &Store, kind: &ServerKind) -> Result<Vec<String>, ClusterError> {
    let record = marker_files::stored(store, kind, DONE)?.unwrap_or_default();
    Ok(String::from_utf8_lossy(&record).lines().skip(1).map(String::from).collect())
}

/// The set-up of the logins on one mount.
pub struct LoginSetup<'a> {
    pub store: &'a Store,
    pub mount: &'a ServerMount,
    /// That of `--password-file`.
    pub given: Option<&'a Password>,
    /// A password is made among them.
    pub secrets: &'a Secrets,
    /// The set-up fails soon after it holds.
    pub is_stopped: &'a dyn Fn() -> bool,
}

impl LoginSetup<'_> {
    /// Sets the logins up unless that was done.
    pub fn run(&self, launch: &Launch) -> Result<(), ClusterError> {
        if self.is_done(launch)? {
            if let Some(given) = self.given {
                note(format!("logins are already set up, so {} does not change the password", given.file.display()));
            }
            return Ok(());
        }
        self.set_up(launch)
    }

    /// Gives the superuser the password that was made for a fork before its reset. The parent may have another one by now.
    pub fn keep_made_password(&self, launch: &Launch) -> Result<(), ClusterError> {
        let made = if self.is_done(launch)? { Password::read_made(self.secrets)? } else { None };
        made.map_or(Ok(()), |made| LoginSetup { given: Some(&made), ..*self }.set_up(launch))
    }

    fn set_up(&self, launch: &Launch) -> Result<(), ClusterError> {
        if !launch.is_private && marker_files::recovery_signal(self.store, launch.kind)?.is_some() {
            note("the server is in recovery, so it has the passwords of its source, and asks for one at each login");
            return Ok(());
        }
        let failed = |e: ClusterError| ClusterError::new(format!("cannot set up the logins: {}", e.message));
        let open = match launch.kind.engine {
            Engine::Postgres => postgres::set_up(self, launch),
            Engine::Mariadb | Engine::Mysql => mysql::set_up(self, launch),
        }
        .map_err(failed)?;
        marker_files::replace(&launch.account, &self.mount.data(launch.kind).join(DONE), &format!("1\n{open}"))
    }

    fn is_done(&self, launch: &Launch) -> Result<bool, ClusterError> {
        Ok(marker_files::stored(self.store, launch.kind, DONE)?.is_some())
    }

    /// The password that the superuser gets, if any. It tells the user where that is.
    pub(super) fn password_of(&self, superuser: &str, has_one: bool) -> Result<Option<Password>, ClusterError> {
        let password = match self.given {
            Some(given) => {
                if let Some(file) = Password::made_earlier(self.secrets).filter(|file| *file != given.file) {
                    note(format!("{} contains an earlier password, which may no longer work", file.display()));
                }
                given.clone()
            }
            None if has_one => {
                let earlier = Password::made_earlier(self.secrets);
                let place = earlier.map(|file| Password::place_of_made(self.secrets, &file));
                let place = place.map(|place| format!("; the initial password is in {place}"));
                note(format!("{superuser} keeps its password{}", place.unwrap_or_default()));
                return Ok(None);
            }
            None => Password::made(self.secrets)?,
        };
        let advice = if self.given.is_none() { " (backups do not include this file, so keep a copy)" } else { "" };
        let is_made = Password::made_earlier(self.secrets).as_ref() == Some(&password.file);
        let place = match is_made {
            true => Password::place_of_made(self.secrets, &password.file),
            false => password.file.display().to_string(),
        };
        note(format!("the password for {superuser} is in {place}{advice}"));
        Ok(Some(password))
    }
}
