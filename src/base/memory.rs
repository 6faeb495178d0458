//! The memory that this process may use. Default sizes of caches and buffers are shares of it.

use crate::os;
use rustix::process::{Resource, getrlimit};
use std::sync::atomic::{AtomicU64, Ordering};

/// No default is smaller than this.
const SHARE_MIN: u64 = 1 << 20;

/// The bytes that this process may use. They are the least of the machine's memory, the limits of the process's cgroup and
/// of those above it, its limit on data (`ulimit -d`), and half of its limit on address space (`ulimit -v`). They are read
/// once.
pub fn limit() -> u64 {
    // No lock, because a forked child could find it held.
    static LIMIT: AtomicU64 = AtomicU64::new(0);
    if LIMIT.load(Ordering::Relaxed) == 0 {
        // Code, stacks and the allocator's reservations take address space, too.
        let address_space = getrlimit(Resource::As).current.map(|bytes| bytes / 2);
        let of_process = address_space.into_iter().chain(getrlimit(Resource::Data).current);
        LIMIT.store(of_process.fold(os::memory::limit(), u64::min), Ordering::Relaxed);
    }
    LIMIT.load(Ordering::Relaxed)
}

/// The bytes that the machine and the process's cgroups can still provide without swapping. It is 0 if they are not known,
/// as under `ulimit -d` or `-v`.
pub(crate) fn available() -> u64 {
    let has_ulimit = [Resource::As, Resource::Data].into_iter().any(|resource| getrlimit(resource).current.is_some());
    if has_ulimit { 0 } else { os::memory::available() }
}

/// A default size: `usual`, or one of `parts` parts of the limit if that is less. It is a number of whole MiB.
pub fn share(usual: u64, parts: u64) -> u64 {
    share_of(limit(), usual, parts)
}

fn share_of(limit: u64, usual: u64, parts: u64) -> u64 {
    usual.min((limit / parts.max(1) / SHARE_MIN).max(1) * SHARE_MIN)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_share_is_the_usual_size_where_there_is_room() {
        let shares = [u64::MAX, 512 << 20, 100_000_000, 0].map(|limit| share_of(limit, 64 << 20, 8) >> 20);
        assert_eq!(shares, [64, 64, 11, 1]);
    }
}
