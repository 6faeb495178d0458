//! Translates the user's `pg_hba.conf` at the moment when a PostgreSQL without endpoints reads the translation. Nothing else
//! could hold its logins until an edit is translated.
//!
//! This process has a lease on the translated file, so the kernel holds up whoever opens it, and sends SIGIO. A new file with a
//! new lease takes the name before the translation begins. So each reader gets rules that are newer than its call to `open`.

use super::server_logins::Logins;
use crate::cluster::error::{ClusterError, at_path};
use crate::cluster::server::account::Account;
use crate::cluster::server::launch::Launch;
use crate::context::warn;
use signal_hook::consts::SIGIO;
use signal_hook::iterator::{Handle, Signals};
use std::fs::File;
use std::io;
use std::os::fd::AsRawFd;
use std::os::unix::fs::{FileExt, fchown};
use std::path::Path;
use tempfile::NamedTempFile;

/// Keeps the translation current until it is dropped.
pub struct RulesGate(Handle);

impl RulesGate {
    pub fn start(logins: &Logins, launch: &Launch) -> Result<RulesGate, ClusterError> {
        let private = logins.private()?;
        let mut signals = Signals::new([SIGIO]).map_err(at_path(&private))?;
        let first = LeasedRules::install(&private, &launch.account, &logins.rules()).map_err(at_path(&private))?;
        let gate = RulesGate(signals.handle());
        logins.leave_rules_to(signals.handle());
        let (logins, launch) = (logins.clone(), launch.clone());
        crate::cluster::spawn("rules", move || {
            let _closes = RulesGate(signals.handle());
            let served = signals.forever().try_fold(first, |awaited, _| {
                let next = LeasedRules::install(&private, &launch.account, &logins.rules())?;
                logins.translate_edits(&launch).unwrap_or_else(warn);
                let rules = logins.rules();
                awaited.write(&rules)?;
                next.write(&rules).map(|()| next)
            });
            served.map(drop).map_err(at_path(&private)).unwrap_or_else(warn);
        })?;
        Ok(gate)
    }
}

impl Drop for RulesGate {
    fn drop(&mut self) {
        self.0.close();
    }
}

/// A `pg_hba.conf` that no other process can open until this value is dropped.
struct LeasedRules(File);

impl LeasedRules {
    #[allow(unsafe_code, reason = "neither the standard library nor rustix has leases")]
    fn install(private: &Path, account: &Account, rules: &[u8]) -> io::Result<LeasedRules> {
        let (file, path) = NamedTempFile::new_in(private)?.into_parts();
        // SAFETY: the descriptor is open, and the command takes an integer.
        if unsafe { libc::fcntl(file.as_raw_fd(), libc::F_SETLEASE, libc::F_WRLCK) } != 0 {
            return Err(io::Error::last_os_error());
        }
        // The lease comes first, because only a file's owner gets one without a capability.
        fchown(&file, Some(account.uid), None)?;
        let leased = LeasedRules(file);
        leased.write(rules)?;
        path.persist(private.join("pg_hba.conf"))?;
        Ok(leased)
    }

    fn write(&self, rules: &[u8]) -> io::Result<()> {
        // A full disk must refuse the change before the old rules are overwritten.
        rustix::fs::fallocate(&self.0, rustix::fs::FallocateFlags::KEEP_SIZE, 0, rules.len() as u64)?;
        self.0.write_all_at(rules, 0)?;
        self.0.set_len(rules.len() as u64)
    }
}
