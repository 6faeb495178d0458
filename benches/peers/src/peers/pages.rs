//! Adapter for the pages of a quorate volume, without tables: it shows what the tables cost. A value of 16 KiB is a page
//! of its own; many small values share a page, and writing one is a patch of that page. A key's place is found by
//! arithmetic. So there is no index, and a small value that is new takes the place of another one.

use super::quorate::options;
use crate::peer::{PAGE, Peer, SMALL, SMALL_BYTES, SMALL_KEYS, Setup, Ticket};
use anyhow::{Result, ensure};
use parking_lot::Mutex;
use quorate::{Mtr, PageCommit, PageId, Volume};

/// Number of small values in a page.
const A_PAGE: u64 = (PAGE / SMALL_BYTES) as u64;
/// Number of pages with small values. They directly follow the root page.
const SMALL_PAGES: u64 = SMALL_KEYS.div_ceil(A_PAGE);

struct Pages {
    volume: Volume,
    /// The first key of a 16 KiB value that has no page yet.
    next: Mutex<u64>,
}

pub fn open(setup: &Setup) -> Result<Box<dyn Peer>> {
    let options = options(setup);
    let dirs: Vec<_> = setup.dirs.iter().map(|d| d.join("volume")).collect();
    if dirs[0].exists() {
        let volume = Volume::open(quorate::Placement::new(dirs), &options)?;
        return Ok(Box::new(Pages { volume, next: Mutex::new(u64::MAX) }));
    }
    for dir in &dirs {
        std::fs::create_dir(dir)?;
    }
    let volume = Volume::create(quorate::Placement::new(dirs), &options)?;
    let mut mtr = volume.begin();
    for page in 1..=SMALL_PAGES {
        ensure!(mtr.alloc()? == PageId(page), "a new volume does not allocate its pages in order");
    }
    mtr.commit()?.wait()?;
    Ok(Box::new(Pages { volume, next: Mutex::new(0) }))
}

/// Returns the page that holds the value of `key`, and the value's offset in it.
fn place(key: u64) -> (PageId, usize) {
    match key.checked_sub(SMALL) {
        Some(small) => {
            let small = small % SMALL_KEYS;
            (PageId(1 + small / A_PAGE), (small % A_PAGE) as usize * SMALL_BYTES)
        }
        None => (PageId(1 + SMALL_PAGES + key), 0),
    }
}

impl Pages {
    fn append(&self, all: &[(u64, &[u8])]) -> Result<PageCommit> {
        let mut mtr = self.volume.begin();
        for (key, value) in all {
            let (page, at) = place(*key);
            if *key >= SMALL {
                mtr.patch(page, at as u32, value);
                continue;
            }
            self.make(&mut mtr, *key, page)?;
            mtr.put(page, value.to_vec());
        }
        Ok(mtr.commit()?)
    }

    /// Allocates the page for `key` if it has none. Only the load allocates pages, in the order of their keys, so a
    /// key's page is found by arithmetic and needs no index.
    fn make(&self, mtr: &mut Mtr, key: u64, page: PageId) -> Result<()> {
        let mut next = self.next.lock();
        if key >= *next {
            ensure!(mtr.alloc()? == page, "key {key} was written before a lower key");
            *next = key + 1;
        }
        Ok(())
    }
}

impl Peer for Pages {
    fn commit_batch(&self, all: &[(u64, &[u8])]) -> Result<()> {
        Ok(self.append(all)?.wait()?)
    }

    fn submit(&self, key: u64, value: &[u8]) -> Result<Option<Ticket<'_>>> {
        let ticket = self.append(&[(key, value)])?;
        Ok(Some(Box::new(move || Ok(ticket.wait()?))))
    }

    fn read(&self, keys: &[u64], see: &mut dyn FnMut(&[u8])) -> Result<()> {
        for key in keys {
            let (page, at) = place(*key);
            let page = self.volume.read(page)?;
            see(if *key >= SMALL { &page[at..at + SMALL_BYTES] } else { &page[..] });
        }
        Ok(())
    }

    fn close(self: Box<Self>) -> Result<()> {
        Ok(self.volume.close()?)
    }
}
