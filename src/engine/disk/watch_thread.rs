//! The thread that wakes idle volumes when their directories change. One thread serves all volumes of the process.
//!
//! On a system without a descriptor to wait on, the directories are polled instead. Listing a directory may hang with
//! its disk, so there each volume has its own thread.

use crate::base::clock;
use crate::base::locks::Mutex;
use crate::engine::disk::limits::start_thread;
use crate::engine::disk::owning_process::OwningProcess;
use crate::engine::disk::process_wide::ProcessWide;
use crate::health::panics;
use crate::os::watch::Watcher;
use rustix::event::{PollFd, PollFlags, poll};
use std::io::{self, PipeReader, PipeWriter, Read, Write};
use std::sync::Arc;
use std::time::Duration;

/// How long the watch thread pauses after it has woken a volume, because many directory events may come at once.
const WAKE_PAUSE: Duration = Duration::from_millis(100);

static THREAD: ProcessWide<(), WatchThread> = ProcessWide::new();

struct Subscriber {
    events: Arc<Watcher>,
    wake: Box<dyn Fn() + Send + Sync>,
}

#[derive(Default)]
struct Subscribers {
    all: Vec<Arc<Subscriber>>,
    /// True if a byte was written to the watch thread's pipe, to tell the thread that the list `all` has changed.
    is_changed: bool,
}

/// A handle to the watch thread. Dropping it ends the thread.
struct WatchThread {
    subscribers: Arc<Mutex<Subscribers>>,
    changed: PipeWriter,
    owning_process: OwningProcess,
}

/// One volume's subscription to directory events. Dropping it ends the volume's wake-ups.
pub struct WatchSubscription {
    thread: Arc<WatchThread>,
    own: Arc<Subscriber>,
}

/// Calls `wake` whenever the watcher `events` has events to read.
pub fn subscribe(events: Arc<Watcher>, wake: impl Fn() + Send + Sync + 'static) -> io::Result<WatchSubscription> {
    let thread = THREAD.get_or_make(events.descriptor().map(drop), WatchThread::start)?;
    let own = Arc::new(Subscriber { events, wake: Box::new(wake) });
    thread.change(|all| all.push(own.clone()));
    Ok(WatchSubscription { thread, own })
}

impl Drop for WatchSubscription {
    fn drop(&mut self) {
        // A forked child process must not unsubscribe from directory events, because it shares the wake-up pipe with
        // its parent's watch thread.
        if self.thread.owning_process.is_here() {
            self.thread.change(|all| all.retain(|other| !Arc::ptr_eq(other, &self.own)));
        }
    }
}

impl WatchThread {
    fn start() -> io::Result<WatchThread> {
        let (pipe, changed) = io::pipe()?;
        let subscribers = Arc::<Mutex<Subscribers>>::default();
        let own = subscribers.clone();
        start_thread("quorate-watch", 256 << 10, Duration::ZERO, move || run(&own, &pipe))?;
        Ok(WatchThread { subscribers, changed, owning_process: OwningProcess::new() })
    }

    fn change(&self, change: impl FnOnce(&mut Vec<Arc<Subscriber>>)) {
        let mut subscribers = self.subscribers.lock();
        change(&mut subscribers.all);
        if !subscribers.is_changed {
            // The write cannot block or fail: the pipe is empty, and the watch thread keeps the read end open for as
            // long as the write end is open.
            subscribers.is_changed = (&self.changed).write_all(b"+").is_ok();
        }
    }
}

fn run(subscribers: &Mutex<Subscribers>, mut pipe: &PipeReader) {
    loop {
        let all = subscribers.lock().all.clone();
        let ready = wait(&all, pipe);
        let has_events = ready.as_ref().is_ok_and(|ready| !ready.is_empty());
        let must_pause = has_events || ready.is_err();
        for subscriber in ready.into_iter().flatten() {
            // Catch a panic and report it as a condition, so that this thread goes on serving the other volumes.
            drop(panics::caught(&subscriber.wake));
        }
        drop(all);
        if must_pause {
            clock::sleep(WAKE_PAUSE);
        }
        if is_readable(pipe) {
            let mut subscribers = subscribers.lock();
            if pipe.read_exact(&mut [0]).is_err() {
                return;
            }
            subscribers.is_changed = false;
        }
    }
}

/// Waits until the pipe is readable or a subscriber has events, and returns the subscribers that have some.
fn wait<'a>(all: &'a [Arc<Subscriber>], pipe: &PipeReader) -> io::Result<Vec<&'a Subscriber>> {
    if let [only] = all
        && only.events.descriptor().is_none()
    {
        return Ok(if only.events.wait(pipe) { vec![&**only] } else { Vec::new() });
    }
    let descriptors = Vec::from_iter(all.iter().filter_map(|subscriber| subscriber.events.descriptor()));
    let mut polled = Vec::from_iter(descriptors.iter().map(|descriptor| PollFd::new(descriptor, PollFlags::IN)));
    polled.push(PollFd::new(pipe, PollFlags::IN));
    rustix::io::retry_on_intr(|| poll(&mut polled, None))?;
    let ready = all.iter().zip(&polled).filter(|(_, polled)| !polled.revents().is_empty());
    Ok(ready.map(|(subscriber, _)| &**subscriber).collect())
}

/// True if the pipe has a byte to read, or its write end is closed.
fn is_readable(pipe: &PipeReader) -> bool {
    poll(&mut [PollFd::new(pipe, PollFlags::IN)], Some(&Default::default())).is_ok_and(|ready| ready > 0)
}
