//! Repeats a call on a socket that a signal has interrupted.

use rustix::net::sockopt::{Timeout, socket_timeout};
use std::io;
use std::os::fd::AsFd;
use std::time::Instant;

/// Makes a call that waits for at most the socket's `timeout`, and repeats it after each signal. Fails with `WouldBlock`
/// once that time has passed.
///
/// The kernel starts the timeout anew with each call, so it alone would never expire under a profiler's signals.
pub fn retry_until_timeout<T>(
    socket: impl AsFd,
    timeout: Timeout,
    mut call: impl FnMut() -> io::Result<T>,
) -> io::Result<T> {
    let begun = Instant::now();
    let mut is_last = false;
    loop {
        match call() {
            Err(e) if e.kind() != io::ErrorKind::Interrupted => return Err(e),
            Err(_) if is_last => return Err(rustix::io::Errno::AGAIN.into()),
            // One more call follows, because the answer may have arrived while this process was suspended.
            Err(_) => is_last = socket_timeout(&socket, timeout)?.is_some_and(|limit| begun.elapsed() >= limit),
            done => return done,
        }
    }
}
