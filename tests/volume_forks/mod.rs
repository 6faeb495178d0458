//! Forks of a volume: they begin with their parent's state, and neither sees what the other does afterwards.

#[cfg(feature = "encrypt")]
mod keys;
mod leftovers;
mod lives;
mod named;
mod pages;
mod repair;
#[cfg(all(feature = "backup", feature = "encrypt"))]
mod standbys;
mod stores;

use crate::common::{self, PATIENCE};
use quorate::{Options, PageId, Placement, Store, Table, Volume};

const PAGE: usize = 4096;
const NOTES: Table<u64, &str> = Table::new("notes");

fn options() -> Options {
    Options::default().page_size(PAGE as u32).pg_size(64 << 20).allow_volatile(true).cache_bytes(1 << 20)
}

/// A new volume in three directories in memory.
fn new_volume(options: &Options) -> (tempfile::TempDir, Placement, Volume) {
    let dir = common::in_memory();
    let at = Placement::from(common::make_azs(dir.path()));
    let volume = Volume::create(at.clone(), options).unwrap();
    (dir, at, volume)
}

/// Allocates pages that are filled with one byte.
fn new_pages(volume: &Volume, count: usize, byte: u8) -> Vec<PageId> {
    let mut all = Vec::new();
    while all.len() < count {
        let mut mtr = volume.begin();
        for _ in 0..512.min(count - all.len()) {
            all.push(mtr.alloc().unwrap());
            mtr.put(all[all.len() - 1], vec![byte; PAGE]);
        }
        mtr.commit().unwrap().wait().unwrap();
    }
    all
}

/// Overwrites the pages, and reclaims all log that nothing holds.
fn overwrite_and_compact(volume: &Volume, pages: &[PageId], byte: u8) {
    for some in pages.chunks(512) {
        let mut mtr = volume.begin();
        some.iter().for_each(|page| _ = mtr.put(*page, vec![byte; PAGE]));
        mtr.commit().unwrap().wait().unwrap();
    }
    assert!(volume.compact(PATIENCE));
}

fn have_only(volume: &Volume, pages: &[PageId], byte: u8) -> bool {
    pages.iter().all(|page| volume.read(*page).unwrap()[..] == [byte; PAGE])
}

fn note(store: &Store, key: u64) -> Option<String> {
    store.get(NOTES, key).unwrap().map(|note| note.value().to_string())
}
