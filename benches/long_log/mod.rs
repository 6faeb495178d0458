//! Builds volumes in memory for the benches, among them one with 16 MiB of log to scan and to copy.

use quorate::fuzzing::alone::Alone;
use quorate::{Options, PageId, Volume};

const PAGE: usize = 16 << 10;

pub fn options() -> Options {
    Options::default().pg_size(64 << 20).allow_volatile(true)
}

/// Commits one new page.
pub fn fill_one(volume: &Volume) -> PageId {
    let mut mtr = volume.begin();
    let page = mtr.alloc().unwrap();
    mtr.put(page, vec![1; PAGE]);
    mtr.commit().unwrap().wait().unwrap();
    page
}

/// Makes a volume with 16 MiB of log above the last checkpoint.
pub fn long_log() -> Alone {
    // A scan would also count the zeros behind the log.
    let alone = Alone::new(options().zero_ahead(false));
    let (volume, _background) = alone.open();
    volume.close().unwrap();
    let (volume, _background) = alone.open();
    for _ in 0..1000 {
        fill_one(&volume);
    }
    // The volume is not closed, so that the log looks as a killed process leaves it.
    std::mem::forget(volume);
    alone
}
