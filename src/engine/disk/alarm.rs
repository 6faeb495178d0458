//! Lets a thread sleep until a descriptor can be read, or another thread wakes it.

use crate::base::clock;
use crate::os::wake::Wake;
use rustix::event::{PollFd, PollFlags};
use std::io;
use std::os::fd::BorrowedFd;
use std::time::Duration;

pub struct Alarm(Wake);

impl Alarm {
    pub fn new() -> io::Result<Alarm> {
        Wake::new().map(Alarm)
    }

    /// Ends the current sleep, or the next one if no thread is sleeping.
    pub fn ring(&self) {
        self.0.set();
    }

    /// Sleeps until the alarm rings, one of `others` is readable, or `timeout` has passed. May return early.
    pub fn sleep<'a>(&'a self, others: impl IntoIterator<Item = BorrowedFd<'a>>, timeout: Option<Duration>) {
        let all = others.into_iter().chain([self.0.descriptor()]);
        let mut all: Vec<_> = all.map(|fd| PollFd::from_borrowed_fd(fd, PollFlags::IN)).collect();
        if rustix::event::poll(&mut all, timeout.and_then(|timeout| timeout.try_into().ok()).as_ref()).is_err() {
            clock::sleep(Duration::from_millis(1));
        }
        self.0.clear();
    }
}
