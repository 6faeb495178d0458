//! Applies the user's `pg_hba.conf` when PostgreSQL reloads by itself, as for `pg_reload_conf()`. The server reads only a
//! translation of that file. So when it has reloaded a stale one, the file is translated again, and the server reloads once more.
//! The endpoints hold new logins until then. Without endpoints, the postmaster is suspended, and its sessions go on.

use super::server_logins::Logins;
use crate::cluster::error::ClusterError;
use crate::cluster::runner::RunningServer;
use crate::cluster::server::kinds::Engine;
use crossbeam_channel::{Sender, TryRecvError};
use rustix::event::{PollFd, PollFlags, Timespec, poll};
use rustix::fs::inotify::{self, CreateFlags, WatchFlags};
use rustix::process::{Pid, PidfdFlags, Signal, pidfd_open, pidfd_send_signal};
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
    let watch = Arc::new(ReloadWatch { reads: reads_in(&logins.private()?).ok(), is_busy: false.into() });
    logins.guard().wait_for_reloads(Arc::downgrade(&watch));
    let (logins, launch, data) = (logins.clone(), server.launch.clone(), server.data.clone());
    let postmaster = Pid::from_raw(server.pid.cast_signed()).filter(|_| !launch.is_private && watch.reads.is_some());
    let postmaster = postmaster.and_then(|pid| pidfd_open(pid, PidfdFlags::empty()).ok());
    crate::cluster::spawn("reloads", move || {
        let mut last_reload = String::new();
        // Set until the server has reloaded a new translation, or a turn has passed. The runner resumes it with its SIGHUP.
        let mut owed: Option<Suspension<'_>> = None;
        loop {
            let read = watch.wait_for_read();
            if dropped.try_recv() != Err(TryRecvError::Empty) {
                return;
            }
            // A replica's start and the view `pg_hba_file_rules` read the rules, too. A server that cannot be asked may have reloaded.
            let has_reloaded = match read {
                None => false,
                Some(file) if postmaster.is_some() => file == ServerRead::Maps,
                Some(_) => logins
                    .sql(&launch, &data, LAST_RELOAD)
                    .map_or(true, |time| std::mem::replace(&mut last_reload, time) != last_reload),
            };
            if has_reloaded || read.is_none() {
                drop(owed.take());
                owed = has_reloaded.then(|| Suspension::of(postmaster.as_ref()));
                owed = owed.filter(|_| logins.rules_are_edited(&launch.account)).inspect(|_| reload());
            }
            watch.is_busy.store(owed.is_some(), Ordering::SeqCst);
        }
    })?;
    Ok(handle)
}

/// Keeps a process, if there is one, suspended until it is dropped. A signal fails only if the process has ended.
struct Suspension<'p>(Option<&'p OwnedFd>);

impl Suspension<'_> {
    fn of(process: Option<&OwnedFd>) -> Suspension<'_> {
        Suspension(process.filter(|process| pidfd_send_signal(process, Signal::STOP).is_ok()))
    }
}

impl Drop for Suspension<'_> {
    fn drop(&mut self) {
        self.0.inspect(|process| _ = pidfd_send_signal(process, Signal::CONT));
    }
}

/// A reload reads the maps after the rules.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum ServerRead {
    Other,
    Maps,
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

    /// Waits for one turn at most, and tells which file was read. Without inotify, any may have been after each turn.
    fn wait_for_read(&self) -> Option<ServerRead> {
        let Some(reads) = &self.reads else {
            std::thread::sleep(Duration::from_secs(TURN_SECONDS.into()));
            return Some(ServerRead::Other);
        };
        // The events of an interrupted wait stay for the next one.
        has_events(reads, TURN_SECONDS).then(|| self.is_busy.store(true, Ordering::SeqCst))?;
        let mut buffer = [MaybeUninit::uninit(); 4096];
        let mut events = inotify::Reader::new(reads, &mut buffer);
        let is_of_maps = || events.next().ok().map(|event| event.file_name() == Some(c"pg_ident.conf"));
        std::iter::from_fn(is_of_maps).map(|is_maps| if is_maps { ServerRead::Maps } else { ServerRead::Other }).max()
    }
}

fn has_events(events: &OwnedFd, wait_seconds: u8) -> bool {
    let timeout = Timespec { tv_sec: wait_seconds.into(), tv_nsec: 0 };
    poll(&mut [PollFd::new(events, PollFlags::IN)], Some(&timeout)).is_ok_and(|ready| ready > 0)
}
