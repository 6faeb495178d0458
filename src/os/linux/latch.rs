//! Lets one thread sleep until another wakes it, once.
//!
//! The standard library gives the kernel a deadline by the C library's clock. Under `faketime` that deadline never comes, so
//! this passes a duration.

use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

#[derive(Default, Debug)]
pub struct Latch(AtomicU32);

impl Latch {
    /// Sleeps until the latch is open, or the timeout has passed. It may return early.
    pub fn wait(&self, timeout: Option<Duration>) {
        let timeout = timeout.map(|timeout| libc::timespec {
            tv_sec: timeout.as_secs().min(1 << 30) as _,
            tv_nsec: timeout.subsec_nanos() as _,
        });
        let timeout = timeout.as_ref().map_or(std::ptr::null(), std::ptr::from_ref);
        // SAFETY: the kernel only reads through both pointers, during the call. A null timeout stands for none.
        unsafe {
            libc::syscall(libc::SYS_futex, self.0.as_ptr(), libc::FUTEX_WAIT | libc::FUTEX_PRIVATE_FLAG, 0, timeout)
        };
    }

    pub fn open(&self) {
        self.0.store(1, Ordering::Release);
        // SAFETY: the kernel uses the address as a key.
        unsafe { libc::syscall(libc::SYS_futex, self.0.as_ptr(), libc::FUTEX_WAKE | libc::FUTEX_PRIVATE_FLAG, 1) };
    }
}
