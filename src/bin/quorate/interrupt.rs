//! Cleans up after Ctrl-C in commands that do not handle signals themselves.
//!
//! The data is safe without this, as it is after any kill. But the volume would report `writer_died`, and temporary
//! directories would be left behind.

use crate::signals;
use parking_lot::Mutex;
use signal_hook::iterator::Signals;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, LazyLock, Once, Weak};
use std::thread;
use std::time::{Duration, Instant};

/// The process exits after this time even if a disk hangs. A second signal ends the wait early.
const CLEANUP_MAX: Duration = Duration::from_secs(10);

type CleanupFn = dyn Fn() + Send + Sync;

/// After a signal it stays locked until the process exits.
static CLEANUPS: Mutex<Vec<Weak<CleanupFn>>> = Mutex::new(Vec::new());

/// The stop signal that has arrived, or 0. The signal handler sets this before the cleanup starts.
static RECEIVED: LazyLock<Arc<AtomicUsize>> = LazyLock::new(Arc::default);

/// Work that a stop signal triggers, until this is dropped. The newest runs first.
#[must_use]
pub struct Cleanup {
    _work: Arc<CleanupFn>,
}

impl Cleanup {
    pub fn new(work: impl Fn() + Send + Sync + 'static) -> Cleanup {
        static WATCH: Once = Once::new();
        // Without a thread or a file descriptor for this, a signal simply kills the process.
        let watch = || catch_signals().map(clean_up_after_signal);
        WATCH.call_once(|| drop(thread::Builder::new().name("quorate-signals".into()).spawn(watch)));
        let work: Arc<CleanupFn> = Arc::new(work);
        let mut all = CLEANUPS.lock();
        all.retain(|work| work.strong_count() > 0);
        all.push(Arc::downgrade(&work));
        Cleanup { _work: work }
    }

    /// Closes the volume.
    pub fn closing(volume: &quorate::Volume) -> Cleanup {
        let volume = volume.clone();
        Cleanup::new(move || crate::context::close(volume.clone()))
    }
}

impl Drop for Cleanup {
    /// Blocks during a cleanup, so that the command does not report the errors that the cleanup causes.
    fn drop(&mut self) {
        drop(CLEANUPS.lock());
    }
}

/// Never returns after a stop signal. Call it between reading input and committing it: Ctrl-C also kills the program
/// that feeds a pipe, so truncated input looks complete.
pub fn halt_if_interrupted() {
    while RECEIVED.load(Ordering::SeqCst) != 0 && !signals::are_handled_by_command() {
        thread::park();
    }
}

fn catch_signals() -> std::io::Result<Signals> {
    let caught = Signals::new([0; 0])?;
    for signal in signals::not_ignored() {
        // The flag comes first, so that any signal that the process survives sets it.
        signal_hook::flag::register_usize(signal, Arc::clone(&RECEIVED), signal as usize)?;
        caught.add_signal(signal)?;
        if RECEIVED.load(Ordering::SeqCst) == signal as usize {
            signal_hook::low_level::raise(signal)?;
        }
    }
    Ok(caught)
}

fn clean_up_after_signal(mut caught: Signals) {
    let Some(signal) = caught.forever().find(|_| !signals::are_handled_by_command()) else { return };
    let all = CLEANUPS.lock();
    let work: Vec<_> = all.iter().rev().filter_map(Weak::upgrade).collect();
    if let Ok(cleaning) = thread::Builder::new().spawn(move || work.iter().for_each(|work| work())) {
        let start = Instant::now();
        while !cleaning.is_finished() && start.elapsed() < CLEANUP_MAX && caught.pending().next().is_none() {
            thread::sleep(Duration::from_millis(10));
        }
    }
    // A shell only stops a script if its child was killed by the signal.
    let _ = signal_hook::low_level::emulate_default_handler(signal);
    std::process::exit(128 + signal);
}
