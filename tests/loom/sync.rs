//! Takes the place of src/base/sync.rs: loom's locks, with parking_lot's signatures.
#![allow(clippy::unwrap_used, reason = "loom's locks never poison: a panic ends the model")]

use std::time::Duration;

pub(crate) use loom::sync::{Arc, MutexGuard, atomic};

#[derive(Debug)]
pub(crate) struct Mutex<T>(loom::sync::Mutex<T>);

impl<T> Mutex<T> {
    pub(crate) fn new(value: T) -> Mutex<T> {
        Mutex(loom::sync::Mutex::new(value))
    }

    pub(crate) fn lock(&self) -> MutexGuard<'_, T> {
        self.0.lock().unwrap()
    }
}

#[derive(Debug)]
pub(crate) struct Condvar(loom::sync::Condvar);

pub(crate) struct WaitTimeoutResult;

impl WaitTimeoutResult {
    pub(crate) fn timed_out(&self) -> bool {
        false
    }
}

impl Condvar {
    pub(crate) fn new() -> Condvar {
        Condvar(loom::sync::Condvar::new())
    }

    pub(crate) fn wait<T>(&self, guard: &mut MutexGuard<'_, T>) {
        // loom's condvar takes the guard by value, and parking_lot's by reference. SAFETY: the guard is moved out,
        // and the one that `wait` returns is written back before anything else uses it.
        #[allow(unsafe_code)]
        unsafe {
            let taken = std::ptr::read(guard);
            let back = self.0.wait(taken).unwrap();
            std::ptr::write(guard, back);
        }
    }

    /// Waits without a timeout, which could hide a lost wake-up.
    pub(crate) fn wait_for<T>(&self, guard: &mut MutexGuard<'_, T>, _: Duration) -> WaitTimeoutResult {
        self.wait(guard);
        WaitTimeoutResult
    }

    pub(crate) fn notify_one(&self) -> bool {
        self.0.notify_one();
        true
    }

    pub(crate) fn notify_all(&self) -> usize {
        self.0.notify_all();
        1
    }
}
