//! Ends what an earlier writer has left: its mounts, and the servers on them. It touches none of their files, because
//! that would wait for ever if the earlier writer is paused.

use super::child::output;
use crate::cluster::error::{ClusterError, at_path};
use quorate::mounts::MountEntry;
use rustix::mount::{UnmountFlags, unmount};
use rustix::process::{Pid, Signal, kill_process};
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{Duration, Instant};

/// The names of the processes of database servers.
const SERVERS: [&str; 4] = ["postgres", "postmaster", "mariadbd", "mysqld"];
/// The longest wait for killed processes to end.
const END_MAX: Duration = Duration::from_secs(10);

/// A FUSE mount of this machine.
#[derive(PartialEq, Eq, Debug)]
pub struct FuseMount {
    pub at: PathBuf,
    pub source: String,
    /// Its name in /sys/fs/fuse/connections.
    connection: String,
}

/// All FUSE mounts that no later mount at the same place hides.
pub fn fuse_mounts() -> Result<Vec<FuseMount>, ClusterError> {
    let table = Path::new("/proc/self/mountinfo");
    Ok(parse_mounts(&fs::read(table).map_err(at_path(table))?))
}

fn parse_mounts(table: &[u8]) -> Vec<FuseMount> {
    let mut mounts: Vec<FuseMount> = Vec::new();
    for MountEntry { device, at, kind, source, .. } in quorate::mounts::parse(table) {
        mounts.retain(|earlier| earlier.at != at);
        if kind == "fuse" {
            mounts.push(FuseMount { at, source, connection: device.trim_start_matches("0:").into() });
        }
    }
    mounts
}

impl FuseMount {
    /// Kills the servers on it, fails all calls that wait for it, and detaches it. Returns their directories within it.
    ///
    /// Only root can always cut a mount off from a process that lives. If that fails and the process may live, the mount
    /// stays: the process would later unmount whatever has taken its place.
    pub fn end(&self, is_dead: bool) -> Result<Vec<PathBuf>, ClusterError> {
        let servers = kill_servers(&self.at);
        if unmount(&self.at, UnmountFlags::FORCE | UnmountFlags::DETACH).is_err() {
            let is_aborted = fs::write(format!("/sys/fs/fuse/connections/{}/abort", self.connection), "1").is_ok();
            if is_aborted || is_dead {
                // Its own process, or another heir, may have been faster.
                let detached = output(Command::new("fusermount3").args(["-uz", "--"]).arg(&self.at));
                if fuse_mounts()?.contains(self) {
                    detached?;
                }
            }
        }
        wait_for(&servers)?;
        Ok(servers.into_iter().map(|(_, directory)| directory).collect())
    }
}

/// Kills all servers that work in or below a directory, and waits for their end.
pub fn end_servers(below: &Path) -> Result<(), ClusterError> {
    wait_for(&kill_servers(below))
}

/// Asks the processes that send the log of the PostgreSQL in this directory to end.
pub fn end_wal_senders(data: &Path) {
    for (pid, _) in servers(data) {
        if title(pid).is_some_and(|title| title.contains(": walsender ")) {
            // It may have ended by itself.
            let _ = kill_process(pid, Signal::TERM);
        }
    }
}

/// The titles that `ps` shows for the processes of the server in this directory.
pub fn titles(data: &Path) -> Vec<String> {
    servers(data).filter_map(|(pid, _)| title(pid)).collect()
}

/// None if the process has ended.
fn title(pid: Pid) -> Option<String> {
    Some(String::from_utf8_lossy(&fs::read(format!("/proc/{pid}/cmdline")).ok()?).into())
}

fn kill_servers(below: &Path) -> Vec<(Pid, PathBuf)> {
    servers(below).filter(|(pid, _)| kill_process(*pid, Signal::KILL).is_ok()).collect()
}

/// Each process of a server with its directory, relative to `below`.
fn servers(below: &Path) -> impl Iterator<Item = (Pid, PathBuf)> {
    let server = move |entry: fs::DirEntry| {
        let pid = Pid::from_raw(entry.file_name().to_str()?.parse().ok()?)?;
        let directory = fs::read_link(entry.path().join("cwd")).ok()?.strip_prefix(below).ok()?.to_owned();
        let name = fs::read_to_string(entry.path().join("comm")).ok()?;
        SERVERS.contains(&name.trim()).then_some((pid, directory))
    };
    // A process may end at any moment, and those of other users are hidden.
    fs::read_dir("/proc").into_iter().flatten().flatten().filter_map(server)
}

fn wait_for(servers: &[(Pid, PathBuf)]) -> Result<(), ClusterError> {
    let begun = Instant::now();
    for (pid, _) in servers {
        // A process that nobody reaps stays in the list.
        let runs = |status: String| !status.contains("State:\tZ") || !status.contains("Threads:\t1\n");
        while fs::read_to_string(format!("/proc/{pid}/status")).is_ok_and(runs) {
            if begun.elapsed() > END_MAX {
                return Err(ClusterError::new(format!(
                    "process {pid} of an earlier server was killed but has not exited: stop the process that mounts \
                     its files"
                )));
            }
            std::thread::sleep(Duration::from_millis(2));
        }
    }
    Ok(())
}

/// Ends the other mounts of a store that this process writes, and the servers on them. Returns the lock files that
/// PostgreSQL may have left, relative to a mount.
pub fn end_mounts_of(store: &quorate::Store) -> Result<Vec<PathBuf>, ClusterError> {
    let source = quorate::mount::source(store);
    let mut directories = vec![PathBuf::new(), super::kinds::POSTGRES.directory.into()];
    for mount in fuse_mounts()?.into_iter().filter(|mount| mount.source == source) {
        directories.extend(mount.end(false)?);
    }
    directories.sort();
    directories.dedup();
    Ok(directories.into_iter().map(|directory| directory.join("postmaster.pid")).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_fuse_mounts_that_can_be_reached_are_listed() {
        let table = br"21 1 254:0 / / rw shared:1 - ext4 /dev/vda rw
22 21 0:51 / /a\040b\134 rw shared:2 master:3 - fuse quorate-1 rw,user_id=0
23 21 0:52 / /c rw - fuse quorate-2 rw
24 23 0:53 / /c rw - tmpfs tmpfs rw
";
        let listed = FuseMount { at: r"/a b\".into(), source: "quorate-1".into(), connection: "51".into() };
        assert_eq!(parse_mounts(table), [listed]);
    }
}
