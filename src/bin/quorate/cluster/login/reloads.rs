//! Applies the user's `pg_hba.conf` when PostgreSQL reloads by itself, as for `pg_reload_conf()`. The server reads only a
//! translation of that file. So when it has reloaded a stale one, the file is translated again, and the server reloads once more.
//! The endpoints hold new logins until then. Without endpoints, a [`RulesGate`] keeps the translation from being stale.

use super::rules_gate::RulesGate;
use super::server_logins::Logins;
use crate::cluster::error::ClusterError;
use crate::cluster::runner::RunningServer;
use crate::cluster::server::kinds::Engine;
use crate::context::warn;
use crossbeam_channel::{Sender, TryRecvError};
use rustix::event::{PollFd, PollFlags, Timespec, poll};
use rustix::fs::inotify::{self, CreateFlags, WatchFlags};
use std::mem::MaybeUninit;
use std::os::fd::OwnedFd;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

/// The longest wait between two checks whether the watch is over.
const TURN_SECONDS: u8 = 1;
/// It has no row before the first reload.
const LAST_RELOAD: &str =
    "SELECT extract(epoch FROM pg_conf_load_time()) WHERE pg_conf_load_time() > pg_postmaster_start_time()";

/// Watches the reloads of a server until it is dropped.
pub struct Reloads {
    _thread: Sender<()>,
    _gate: Option<RulesGate>,
}

/// Calls `reload` after each reload that has missed an edit, until the result is dropped.
pub fn watch(
    logins: &Logins,
    server: &RunningServer,
    reload: impl Fn() + Send + 'static,
) -> Result<Reloads, ClusterError> {
    let (handle, dropped) = crossbeam_channel::bounded(0);
    if server.launch.kind.engine != Engine::Postgres {
        return Ok(Reloads { _thread: handle, _gate: None });
    }
    let gate = (!server.launch.is_private).then(|| RulesGate::start(logins, &server.launch));
    let gate = gate.and_then(|started| started.inspect_err(|e| warn(e)).ok());
    let watch = Arc::new(ReloadWatch { reads: reads_in(&logins.private()?).ok(), is_busy: false.into() });
    logins.guard().wait_for_reloads(Arc::downgrade(&watch));
    let (logins, launch, data) = (logins.clone(), server.launch.clone(), server.data.clone());
    crate::cluster::spawn("reloads", move || {
        let mut last_reload = String::new();
        let mut is_owed = false;
        loop {
            let has_read = watch.wait_for_read();
            if dropped.try_recv() != Err(TryRecvError::Empty) {
                return;
            }
            // A replica's start and the view `pg_hba_file_rules` read the rules, too. A server that cannot be asked may have reloaded.
            let has_reloaded = has_read
                && !logins.has_gate()
                && logins
                    .sql(&launch, &data, LAST_RELOAD)
                    .map_or(true, |time| std::mem::replace(&mut last_reload, time) != last_reload);
            // A reload is owed until the server has read the new translation, or a turn has passed.
            if has_reloaded || !has_read {
                is_owed = has_reloaded && logins.rules_are_edited(&launch.account);
                if is_owed {
                    reload();
                }
            }
            watch.is_busy.store(is_owed, Ordering::SeqCst);
        }
    })?;
    Ok(Reloads { _thread: handle, _gate: gate })
}

fn reads_in(directory: &Path) -> rustix::io::Result<OwnedFd> {
    let events = inotify::init(CreateFlags::CLOEXEC | CreateFlags::NONBLOCK)?;
    inotify::add_watch(&events, directory, WatchFlags::CLOSE_NOWRITE)?;
    Ok(events)
}

pub struct ReloadWatch {
    /// The reads of the translated files.
    reads: Option<OwnedFd>,
    /// A read is being examined, or the server has yet to reload the new translation.
    is_busy: AtomicBool,
}

impl ReloadWatch {
    /// Whether the server may have reloaded a stale translation. It does not wait.
    pub fn is_pending(&self) -> bool {
        // The thread becomes busy before it takes the events, so one of the two shows a read.
        self.reads.as_ref().is_some_and(|reads| has_events(reads, 0) || self.is_busy.load(Ordering::SeqCst))
    }

    /// Waits for one turn at most, and tells whether a file was read. Without inotify, one may have been after each turn.
    fn wait_for_read(&self) -> bool {
        let Some(reads) = &self.reads else {
            std::thread::sleep(Duration::from_secs(TURN_SECONDS.into()));
            return true;
        };
        // The events of an interrupted wait stay for the next one.
        if !has_events(reads, TURN_SECONDS) {
            return false;
        }
        self.is_busy.store(true, Ordering::SeqCst);
        let mut buffer = [MaybeUninit::uninit(); 4096];
        let mut events = inotify::Reader::new(reads, &mut buffer);
        while events.next().is_ok() {}
        true
    }
}

fn has_events(events: &OwnedFd, wait_seconds: u8) -> bool {
    let timeout = Timespec { tv_sec: wait_seconds.into(), tv_nsec: 0 };
    poll(&mut [PollFd::new(events, PollFlags::IN)], Some(&timeout)).is_ok_and(|ready| ready > 0)
}
