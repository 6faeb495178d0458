//! Shared by the benchmarks that print JSON: their command line, timing, and the commits that they time.
#![allow(dead_code, reason = "each benchmark uses a part")]

pub mod flags;
#[path = "../../src/bin/quorate/dev/statistics.rs"]
pub mod statistics;
#[path = "../../src/bin/quorate/dev/tied_child.rs"]
pub mod tied_child;

use quorate::{Lsn, PageId, Volume, WriteError};
use std::time::Instant;

/// The default size of a page.
pub const PAGE: usize = 16 << 10;

/// The seconds that `work` takes, and its result.
pub fn seconds<T>(work: impl FnOnce() -> T) -> (f64, T) {
    let begun = Instant::now();
    let result = std::hint::black_box(work());
    (begun.elapsed().as_secs_f64(), result)
}

/// The microseconds that `work` and the drop of its result take.
pub fn microseconds<T>(work: impl FnOnce() -> T) -> f64 {
    seconds(|| drop(std::hint::black_box(work()))).0 * 1e6
}

/// Commits one patch at the start of a page, durably.
pub fn patch(volume: &Volume, page: PageId, bytes: &[u8]) -> Result<Lsn, WriteError> {
    let mut mtr = volume.begin();
    mtr.patch(page, 0, bytes);
    mtr.commit().and_then(|commit| commit.wait().map(|()| commit.lsn()))
}

/// Commits `count` new pages together, durably.
pub fn add_pages(volume: &Volume, count: usize, image: impl Fn(PageId) -> Vec<u8>) {
    let mut mtr = volume.begin();
    for _ in 0..count {
        let page = mtr.alloc().unwrap();
        mtr.put(page, image(page));
    }
    mtr.commit().unwrap().wait().unwrap();
}
