//! The account as which a server runs. The servers refuse to run as root.

use super::supervisor::output;
use crate::cli_error::CliError;
use rustix::process::{getegid, geteuid};
use std::os::unix::process::CommandExt;
use std::path::Path;
use std::process::{Command, Stdio};

/// A user and a group.
pub struct Account {
    uid: u32,
    gid: u32,
}

impl Account {
    /// Root takes the account that is named, or else the server's usual one. Other users have only their own.
    pub fn choose(named: Option<&str>, usual: &str) -> Result<Account, CliError> {
        let me = geteuid();
        if named.is_none() && !me.is_root() {
            return Ok(Account { uid: me.as_raw(), gid: getegid().as_raw() });
        }
        let name = named.unwrap_or(usual);
        let id = |which| output(Command::new("id").args([which, "--", name])).ok()?.parse().ok();
        match id("-u").zip(id("-g")) {
            None => Err(CliError::new(format!("there is no account {name:?}: name one for the server with --user"))),
            Some((0, _)) => Err(CliError::usage("the server does not run as root: name another account with --user")),
            Some((uid, gid)) if me.is_root() || uid == me.as_raw() => Ok(Account { uid, gid }),
            Some(_) => Err(CliError::usage(format!("only root can run the server as {name}: leave --user out"))),
        }
    }

    /// As `chown` takes it.
    pub fn owner(&self) -> String {
        format!("{}:{}", self.uid, self.gid)
    }

    /// A program that runs as this account. It gets no Ctrl-C, and is killed if this process dies: its files are gone
    /// then.
    pub fn command(&self, program: &Path) -> Command {
        let mut command = Command::new(program);
        crate::signals::tie(&mut command).uid(self.uid).gid(self.gid).current_dir("/").stdin(Stdio::null());
        command
    }
}
