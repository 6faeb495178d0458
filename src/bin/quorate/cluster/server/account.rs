//! The account as which a server runs. The servers refuse to run as root.

use super::child::{SUPERVISOR, output};
use super::environment;
use crate::cluster::error::ClusterError;
use crate::cluster::isolation::confinement::Confinement;
use crate::context::warn;
use crate::signals::tie_with;
use rustix::process::{DumpableBehavior, Signal, getegid, geteuid, getpid, set_child_subreaper, set_dumpable_behavior};
use std::io;
use std::os::unix::process::CommandExt;
use std::path::Path;
use std::process::{Command, Stdio};

/// Distributions give this number to no group.
const UNUSED_GROUP: u32 = 65_533;

/// A user and its groups.
#[derive(Clone)]
pub struct Account {
    pub uid: u32,
    pub gid: u32,
    /// All groups that a child takes. None if it keeps the user and the groups of this process.
    groups: Option<Vec<u32>>,
    /// The variables that a child gets besides the usual ones.
    pub variables: Vec<String>,
    /// TMPDIR is set, and the account can use it. That of root is often private.
    pub has_tmpdir: bool,
    confinement: Option<Confinement>,
}

impl Account {
    /// Root takes the account that is named, or else the server's usual one. Other users have only their own.
    pub fn choose(named: Option<&str>, usual: &str) -> Result<Account, ClusterError> {
        let me = geteuid();
        let own = Account {
            uid: me.as_raw(),
            gid: getegid().as_raw(),
            groups: None,
            variables: Vec::new(),
            has_tmpdir: std::env::var_os("TMPDIR").is_some(),
            confinement: None,
        };
        if named.is_none() && !me.is_root() {
            return Ok(own);
        }
        let name = named.unwrap_or(usual);
        let ids = |which| -> Option<Vec<u32>> {
            output(Command::new("id").args([which, "--", name])).ok()?.split(' ').map(|id| id.parse().ok()).collect()
        };
        match (ids("-u").as_deref(), ids("-g").as_deref(), ids("-G")) {
            (Some([0]), ..) => {
                Err(ClusterError::usage("the server cannot run as root: specify another OS user with --user"))
            }
            (Some(&[uid]), Some(&[gid]), groups @ Some(_)) if me.is_root() => {
                Ok(Account { uid, gid, groups, ..own }.with_checked_tmpdir())
            }
            (Some(&[uid]), ..) if uid == own.uid => Ok(own),
            (Some(_), ..) => Err(ClusterError::usage(format!("only root can run the server as {name}: omit --user"))),
            (None, ..) => {
                Err(ClusterError::new(format!("there is no OS user {name:?}: specify one for the server with --user")))
            }
        }
    }

    fn with_checked_tmpdir(self) -> Account {
        let can_write = |dir| output(self.command(Path::new("test")).arg("-w").arg(dir)).is_ok();
        Account { has_tmpdir: std::env::var_os("TMPDIR").is_some_and(can_write), ..self }
    }

    /// Passes these variables on, and hides the others: a server of the same user could read them in /proc.
    pub fn with_variables(self, variables: Vec<String>) -> Account {
        environment::missing(&variables).into_iter().for_each(warn);
        if self.groups.is_none()
            && let Err(e) = set_dumpable_behavior(DumpableBehavior::NotDumpable)
        {
            warn(format!("the server can read the environment variables of this process: {e}"));
        }
        Account { variables, ..self }
    }

    /// For the server of a copy. With another first group it cannot look into the account's other processes, and so cannot reach
    /// their files through /proc. For other users than root the user namespace does that.
    pub fn confined(&self, confinement: Confinement) -> Account {
        Account { confinement: Some(confinement), gid: UNUSED_GROUP, ..self.clone() }
    }

    pub fn name(&self) -> Result<String, ClusterError> {
        output(self.command(Path::new("id")).arg("-un"))
    }

    /// As `chown` takes it.
    pub fn owner(&self) -> String {
        format!("{}:{}", self.uid, self.gid)
    }

    /// A program that runs as this account. It gets no Ctrl-C, and is killed if the thread that starts it ends: the files
    /// of a mount are gone with this process.
    pub fn command(&self, program: &Path) -> Command {
        self.command_ended_by(program, Signal::KILL)
    }

    /// The same for a program that starts others, which may leave its process group as `pg_ctl`'s server does. All of them end
    /// with it, or with this thread.
    #[allow(unsafe_code, reason = "only the child itself can ask to adopt orphans")]
    pub fn supervised(&self, program: &Path) -> Command {
        let mut shell = self.command_ended_by(Path::new("sh"), Signal::TERM);
        shell.args(["-c", SUPERVISOR]).arg(program);
        // SAFETY: the closure makes two system calls, and does not allocate.
        unsafe { shell.pre_exec(|| Ok(set_child_subreaper(Some(getpid()))?)) };
        shell
    }

    /// Like `command`, with another signal.
    pub fn command_ended_by(&self, program: &Path, signal: Signal) -> Command {
        let mut command = Command::new(program);
        command.env_clear().envs(environment::passed(&self.variables, self.groups.is_none()));
        if !self.has_tmpdir {
            command.env_remove("TMPDIR");
        }
        self.confinement.iter().for_each(|confinement| confinement.apply(&mut command));
        // First, because a change of the user clears the signal.
        self.take_in(&mut command);
        tie_with(&mut command, signal).current_dir("/").stdin(Stdio::null());
        command
    }

    #[allow(unsafe_code, reason = "`Command::uid` drops all groups but one")]
    fn take_in(&self, command: &mut Command) {
        let Account { uid, gid, groups: Some(groups), .. } = self.clone() else { return };
        let change = move || {
            // SAFETY: the pointer and the length are those of one vector, which the call only reads.
            let failed = unsafe {
                libc::setgroups(groups.len(), groups.as_ptr()) != 0 || libc::setgid(gid) != 0 || libc::setuid(uid) != 0
            };
            if failed { Err(io::Error::last_os_error()) } else { Ok(()) }
        };
        // SAFETY: the closure makes three system calls, and does not allocate. `Command::uid` makes the same ones there.
        unsafe { command.pre_exec(change) };
    }
}
