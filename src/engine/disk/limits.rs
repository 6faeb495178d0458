//! Process and machine limits that a volume has hit. They are not the fault of any slot: the volume waits, falls back
//! to a simpler method, or retries, and reports the limit.

use crate::base::clock;
use crate::base::locks::Mutex;
use crate::health::event::Event;
use crate::health::{Limit, panics};
use rustix::io::Errno;
use std::io;
use std::sync::OnceLock;
use std::sync::atomic::{AtomicU8, Ordering};
use std::thread::Thread;
use std::time::Duration;

/// The resource limits, such as on threads or file descriptors, that one open volume has hit.
#[derive(Default)]
pub(crate) struct ProcessLimits {
    /// One bit for each resource limit that currently hinders the volume.
    now: AtomicU8,
    /// The undelivered events that report that a resource limit was reached or lifted.
    events: Mutex<Vec<Event>>,
    /// Wakes the thread that delivers events. Set once the volume is open.
    pub bell: OnceLock<Box<dyn Fn() + Send + Sync>>,
}

const ALL: [Limit; 5] = [Limit::Files, Limit::LockedMemory, Limit::Threads, Limit::IoUring, Limit::Inotify];

impl ProcessLimits {
    /// Records that the volume has hit `limit`.
    pub fn met(&self, limit: Limit) {
        if self.now.fetch_or(1 << limit as u8, Ordering::Relaxed) & 1 << limit as u8 == 0 {
            self.report(Event::LimitMet { limit });
        }
    }

    /// Records that the resource limit `limit` no longer hinders the volume.
    pub fn over(&self, limit: Limit) {
        let bit = 1 << limit as u8;
        // Read this resource limit's flag before clearing it. The flag is nearly always clear already, so this avoids a
        // write to memory that threads share.
        if self.now.load(Ordering::Relaxed) & bit != 0 && self.now.fetch_and(!bit, Ordering::Relaxed) & bit != 0 {
            self.report(Event::LimitOver { limit });
        }
    }

    /// The resource limits, such as on threads or file descriptors, that currently hinder the volume.
    pub fn now(&self) -> Vec<Limit> {
        let now = self.now.load(Ordering::Relaxed);
        ALL.into_iter().filter(|limit| now & 1 << *limit as u8 != 0).collect()
    }

    /// Takes the events about resource limits that were recorded since the last call.
    pub fn take_events(&self) -> Vec<Event> {
        std::mem::take(&mut *self.events.lock())
    }

    fn report(&self, event: Event) {
        self.events.lock().push(event);
        if let Some(bell) = self.bell.get() {
            bell();
        }
    }
}

/// No file descriptor is free in the process, or in the whole system.
pub(crate) fn is_out_of_files(e: &io::Error) -> bool {
    matches!(Errno::from_io_error(e), Some(Errno::MFILE | Errno::NFILE))
}

/// Whether the error means that the disk is full, or a quota is reached.
pub(crate) fn is_out_of_space(e: &io::Error) -> bool {
    matches!(e.kind(), io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded)
}

/// The pause between two attempts to get a thread or a file descriptor.
pub(crate) const PAUSE: Duration = Duration::from_millis(10);

/// How long an open waits for a thread, or for a file descriptor.
pub(crate) const RESOURCE_TIMEOUT: Duration = Duration::from_secs(1);

/// Starts a thread that is never joined. If the process may have no more threads, it tries again for at most `timeout`.
pub(crate) fn start_thread<F>(name: &str, stack: usize, timeout: Duration, work: F) -> io::Result<Thread>
where
    F: FnOnce() + Send + 'static,
{
    // If a thread cannot be spawned, its closure is dropped. So keep `work` outside the closure, where the next attempt
    // can still get it.
    let cell = std::sync::Arc::new(Mutex::new(Some(work)));
    let begun = clock::now();
    loop {
        let own = cell.clone();
        let run = move || {
            let work = own.lock().take();
            if let Some(work) = work {
                work();
            }
        };
        let source = match panics::spawn(name, Some(stack), run) {
            Ok(thread) => return Ok(thread.thread().clone()),
            Err(e) => e,
        };
        if clock::since(begun) >= timeout {
            return Err(io::Error::new(source.kind(), format!("{}: {source}", Limit::Threads)));
        }
        clock::sleep(PAUSE);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_limit_is_reported_once_when_it_is_met_and_when_it_is_over() {
        let limits = ProcessLimits::default();
        limits.over(Limit::Files);
        for _ in 0..3 {
            limits.met(Limit::Files);
        }
        limits.met(Limit::Inotify);
        assert_eq!(limits.now(), [Limit::Files, Limit::Inotify]);
        limits.over(Limit::Files);
        limits.over(Limit::Files);
        let (met, over) = (|limit| Event::LimitMet { limit }, Event::LimitOver { limit: Limit::Files });
        assert_eq!(limits.take_events(), [met(Limit::Files), met(Limit::Inotify), over]);
        assert_eq!((limits.now(), limits.take_events().len()), (vec![Limit::Inotify], 0));
    }
}
