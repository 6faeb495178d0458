//! A latch from a mutex and a condition variable.

use std::sync::{Condvar, Mutex, PoisonError};
use std::time::Duration;

#[derive(Default, Debug)]
pub struct Latch {
    is_open: Mutex<bool>,
    opened: Condvar,
}

impl Latch {
    pub fn wait(&self, timeout: Option<Duration>) {
        let is_open = self.is_open.lock().unwrap_or_else(PoisonError::into_inner);
        drop(self.opened.wait_timeout_while(is_open, timeout.unwrap_or(Duration::MAX), |is_open| !*is_open));
    }

    pub fn open(&self) {
        *self.is_open.lock().unwrap_or_else(PoisonError::into_inner) = true;
        self.opened.notify_one();
    }
}
