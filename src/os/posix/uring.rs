//! Stands in for io_uring, also under Linux without the feature `io-uring`. No ring can be made, so threads do its work.

use crate::os::RingCall;
use std::convert::Infallible;
use std::io;
use std::os::fd::{OwnedFd, RawFd};
use std::time::Duration;

pub struct Uring(Infallible);

impl Uring {
    pub fn new(_entries: u32) -> io::Result<Uring> {
        Err(io::ErrorKind::Unsupported.into())
    }

    pub fn register_files(&self, _: &[RawFd]) -> io::Result<()> {
        match self.0 {}
    }

    pub fn unregister_file(&self, _: u32) -> io::Result<()> {
        match self.0 {}
    }

    pub fn unregister_files(&self) -> io::Result<()> {
        match self.0 {}
    }

    pub fn set_workers(&self, _workers_max: u32) -> io::Result<()> {
        match self.0 {}
    }

    pub unsafe fn push(&mut self, _tag: u64, _: RingCall) -> bool {
        match self.0 {}
    }

    pub fn submit_and_wait(&self, _completions: usize, _timeout: Option<Duration>) -> io::Result<()> {
        match self.0 {}
    }

    pub fn unsubmitted(&mut self) -> usize {
        match self.0 {}
    }

    pub fn completions(&mut self) -> impl Iterator<Item = (u64, i32)> {
        std::iter::empty()
    }
}

pub fn new_counter() -> io::Result<OwnedFd> {
    Err(io::ErrorKind::Unsupported.into())
}

pub fn is_refused(_: &io::Error) -> bool {
    false
}

pub fn writes_side_by_side(_file_system: &str) -> bool {
    false
}
