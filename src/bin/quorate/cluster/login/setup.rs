//! Closes the open logins of a server's files, once. The server that does it has no port.
//!
//! A file in the server's directory records that it was done. It is written last, so a kill, a rewind or a restore that
//! takes any step away takes it away, too.

use super::password::Password;
use super::{mysql, postgres};
use crate::cluster::error::ClusterError;
use crate::cluster::server::copy_identity::FileOrigin;
use crate::cluster::server::kinds::{Engine, ServerKind};
use crate::cluster::server::launch::Launch;
use crate::cluster::server::marker_files;
use crate::cluster::server::server_mount::ServerMount;
use crate::context::{note, warn};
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

    /// For the commands `postgres` and `mariadb`, which close the logins only if they get a password.
    pub fn run_if_asked(&self, launch: &mut Launch) -> Result<(), ClusterError> {
        if self.given.is_some() {
            self.run(launch)?;
        }
        if !self.is_done(launch)? {
            return Ok(());
        }
        if launch.kind.engine != Engine::Postgres {
            // Nothing would end the tokens that `serve` has left.
            let end_tokens = "UPDATE mysql.quorate_tokens SET expires = 0;\n";
            launch.defaults.push(mysql::init_file(launch, self.mount, [end_tokens, ""])?);
            return mysql::use_own_tmpdir(launch, self.mount);
        }
        match FileOrigin::of(self.store, launch.kind, launch.role)? {
            FileOrigin::Itself => Ok(()),
            FileOrigin::NewCopy | FileOrigin::Copy | FileOrigin::Temporary => postgres::close_copy(self, launch),
        }
    }

    /// Warns if a server that is ready lets a client in without a password.
    pub fn warn_if_open(&self, launch: &Launch) {
        let kind = launch.kind;
        let found = self.is_done(launch).and_then(|is_done| {
            let remedy = if is_done { "change `trust` in pg_hba.conf" } else { "set one with --password-file" };
            let is_open = match kind.engine {
                Engine::Postgres => postgres::trusts(launch, self.mount)?,
                Engine::Mariadb | Engine::Mysql => !is_done && mysql::root_is_open(launch)?,
            };
            Ok(is_open.then_some(remedy))
        });
        match found {
            Ok(None) => (),
            Ok(Some(remedy)) => warn(format!("every user of this machine can log in without a password: {remedy}")),
            Err(e) => warn(format!("cannot tell whether {} asks for passwords: {}", kind.name, e.message)),
        }
    }
}
