//! Applies the user's `pg_hba.conf` when PostgreSQL reloads by itself, as for `pg_reload_conf()`. The server reads only a
//! translation of that file. So when it has reloaded a stale one, the file is translated again, and the server reloads once more.

use super::server_logins::Logins;
use crate::cluster::error::ClusterError;
use crate::cluster::runner::RunningServer;
use crate::cluster::server::kinds::Engine;
use crossbeam_channel::{Sender, TryRecvError};
use rustix::event::{PollFd, PollFlags, Timespec, poll};
use rustix::fs::inotify::{self, CreateFlags, WatchFlags};
use std::os::fd::OwnedFd;
use std::path::Path;
use std::time::Duration;

/// The longest wait between two checks whether the watch is over.
const TURN_SECONDS: u8 = 1;
/// It has no row before the first reload.
const LAST_RELOAD: &str =
    "SELECT extract(epoch FROM pg_conf_load_time()) WHERE pg_conf_load_time() > pg_postmaster_start_time()";

/// Calls `reload` after each reload that has missed an edit, until the result is dropped.
pub fn watch(
    logins: &Logins,
    server: &RunningServer,
    reload: impl Fn() + Send + 'static,
) -> Result<Sender<()>, ClusterError> {
    let (handle, dropped) = crossbeam_channel::bounded(0);
    if server.launch.kind.engine != Engine::Postgres {
        return Ok(handle);
    }
    let reads = reads_in(&logins.private()?).ok();
    let (logins, launch, data) = (logins.clone(), server.launch.clone(), server.data.clone());
    crate::cluster::spawn("reloads", move || {
        let mut last_reload = String::new();
        loop {
            let was_read = wait_for_read(reads.as_ref());
            if dropped.try_recv() != Err(TryRecvError::Empty) {
                return;
            }
            // A replica's start and the view `pg_hba_file_rules` read the rules, too. A server that cannot be asked may have reloaded.
            let has_reloaded = was_read
                && logins
                    .sql(&launch, &data, LAST_RELOAD)
                    .map_or(true, |time| std::mem::replace(&mut last_reload, time) != last_reload);
            if has_reloaded && logins.rules_are_edited(&launch.account) {
                reload();
            }
        }
    })?;
    Ok(handle)
}

fn reads_in(directory: &Path) -> rustix::io::Result<OwnedFd> {
    let events = inotify::init(CreateFlags::CLOEXEC | CreateFlags::NONBLOCK)?;
    inotify::add_watch(&events, directory, WatchFlags::CLOSE_NOWRITE)?;
    Ok(events)
}

/// Waits for one turn at most, and tells whether a file may have been read. Without inotify that holds after each turn.
fn wait_for_read(events: Option<&OwnedFd>) -> bool {
    let Some(events) = events else {
        std::thread::sleep(Duration::from_secs(TURN_SECONDS.into()));
        return true;
    };
    let turn = Timespec { tv_sec: TURN_SECONDS.into(), tv_nsec: 0 };
    // The events of an interrupted wait stay for the next one.
    poll(&mut [PollFd::new(events, PollFlags::IN)], Some(&turn)).is_ok()
        && rustix::io::read(events, &mut [0; 4096]).is_ok()
}
