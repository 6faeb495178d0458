//! Temporary pages in a scratch file. A crash aborts their transaction anyway, so they need not go six times to the log.

use crate::base::locks::Mutex;
use crate::base::lsn::PageId;
use crate::base::secret::Secret;
use crate::engine::disk::scratch_file::ScratchFile;
use crate::engine::seal::cipher::{self, Nonce, Tag};
use crate::error::ReadError;
use crate::store::error::StoreError;
use crate::store::tree::pages::{PagesMut, ReadPages};
use crate::volume::Volume;
use bytes::Bytes;
use std::collections::{BTreeMap, HashMap};
use std::io;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

/// The id of the file's first page. No page of a volume has such an id.
pub(super) const FIRST_PAGE: u64 = 1 << 63;
/// The bytes that are written at once, and that a scan reads at once.
const WRITE_BYTES: usize = 1 << 20;
const READ_AHEAD_BYTES: usize = 64 << 10;

/// The pages of one scratch file. Each is written once, followed by its authentication tag or checksum.
pub(super) struct ScratchPages {
    page_size: usize,
    /// The key that encrypts the file, if the volume is encrypted. It is random, and exists only in memory.
    key: Option<Secret>,
    timeout: Duration,
    /// The number of pages that were allocated.
    count: AtomicU64,
    /// Whether a write has failed. Earlier pages can still be read.
    has_failed: AtomicBool,
    state: Mutex<ScratchState>,
}

struct ScratchState {
    file: ScratchFile,
    /// The number after the highest page that was written.
    end: u64,
    /// The pages that were read recently, and those before them. Once the first map has `cached_max` pages, it replaces
    /// the second.
    cached: [HashMap<u64, Bytes, foldhash::fast::FixedState>; 2],
    cached_max: usize,
}

impl ScratchState {
    fn cache(&mut self, number: u64, page: Bytes) {
        if self.cached[0].len() >= self.cached_max {
            self.cached[1] = std::mem::take(&mut self.cached[0]);
        }
        self.cached[0].insert(number, page);
    }
}

impl ScratchPages {
    /// Creates a scratch file that caches about `memory` bytes. Returns None if the volume has no two disks for it.
    pub fn new(volume: &Volume, memory: usize) -> Result<Option<ScratchPages>, StoreError> {
        let Ok(file) = ScratchFile::new(&volume.directories_for_scratch()) else { return Ok(None) };
        let mut key = volume.is_encrypted().then(|| Secret::zeroed(32));
        if let Some(key) = &mut key {
            cipher::draw(key.bytes_mut()).map_err(|e| StoreError::Other(e.into()))?;
        }
        let page_size = volume.page_size();
        let cached_max = (memory / 2 / page_size).max(32);
        Ok(Some(ScratchPages {
            page_size,
            key,
            timeout: volume.options_of_open().stall_max,
            count: AtomicU64::new(0),
            has_failed: AtomicBool::new(false),
            state: Mutex::new(ScratchState { file, end: 0, cached: Default::default(), cached_max }),
        }))
    }

    pub fn has_failed(&self) -> bool {
        self.has_failed.load(Ordering::Relaxed)
    }

    /// The bytes that a page takes in the file.
    fn stride(&self) -> usize {
        self.page_size + size_of::<Tag>()
    }

    /// Writes adjacent pages, from the page `first` on.
    fn write(&self, first: u64, pages: impl ExactSizeIterator<Item = Vec<u8>>) -> Result<(), StoreError> {
        let end = first + pages.len() as u64;
        let mut stored = Vec::with_capacity(pages.len() * self.stride());
        for (number, mut page) in (first..).zip(pages) {
            let tag = match &self.key {
                Some(key) => cipher::seal(key, &nonce_of(number), &[], &mut page),
                None => checksum(number, &page),
            };
            stored.extend_from_slice(&page);
            stored.extend_from_slice(&tag);
        }
        let mut state = self.state.lock();
        if let Err(e) = state.file.write(first * self.stride() as u64, stored) {
            self.has_failed.store(true, Ordering::Relaxed);
            return Err(StoreError::Other(e.into()));
        }
        state.end = state.end.max(end);
        Ok(())
    }

    /// Checks a page with its tag, and decrypts it in place.
    fn open(&self, number: u64, stored: &mut [u8]) -> bool {
        let Some((page, tag)) = stored.split_last_chunk_mut() else { return false };
        match &self.key {
            Some(key) => cipher::open(key, &nonce_of(number), &[], page, tag).is_some(),
            None => checksum(number, page) == *tag,
        }
    }

    pub fn read(&self, page: PageId) -> Result<Bytes, StoreError> {
        let number = page.0 - FIRST_PAGE;
        let mut state = self.state.lock();
        if let Some(page) = state.cached[0].get(&number) {
            return Ok(page.clone());
        }
        if let Some(page) = state.cached[1].remove(&number) {
            state.cache(number, page.clone());
            return Ok(page);
        }
        let is_scan = state.cached.iter().any(|cached| cached.contains_key(&number.wrapping_sub(1)));
        let ahead = if is_scan { (READ_AHEAD_BYTES / self.page_size) as u64 } else { 1 };
        let stride = self.stride();
        let len = ahead.min(state.end.saturating_sub(number)).max(1) as usize * stride;
        let verify = |stored: &mut Vec<u8>| {
            if self.open(number, &mut stored[..stride]) { Ok(()) } else { Err(io::Error::other("it is damaged")) }
        };
        let mut stored = state.file.read(number * stride as u64, len, self.timeout, verify).map_err(|e| {
            let why = format!(
                "neither copy of the transaction's scratch file can be read: {e}; check the disks, and run the \
                 transaction again"
            );
            StoreError::Other(io::Error::new(e.kind(), why).into())
        })?;
        // A later page fails its check if it is not written yet. It is then read again when it is needed.
        for (later, page) in (number..).zip(stored.chunks_mut(stride)).skip(1) {
            if self.open(later, page) {
                state.cache(later, Bytes::copy_from_slice(&page[..self.page_size]));
            }
        }
        let page = Bytes::copy_from_slice(&stored[..self.page_size]);
        state.cache(number, page.clone());
        Ok(page)
    }
}

fn nonce_of(number: u64) -> Nonce {
    let mut nonce = Nonce::default();
    nonce[..8].copy_from_slice(&number.to_le_bytes());
    nonce
}

fn checksum(number: u64, bytes: &[u8]) -> Tag {
    (u128::from(number) << 64 | u128::from(crc32fast::hash(bytes))).to_le_bytes()
}

/// New pages of a scratch file. They can be changed until they are flushed.
pub(super) struct ScratchWriter<'s> {
    file: &'s ScratchPages,
    unwritten: BTreeMap<PageId, Vec<u8>>,
}

impl<'s> ScratchWriter<'s> {
    pub fn new(file: &'s ScratchPages) -> ScratchWriter<'s> {
        ScratchWriter { file, unwritten: BTreeMap::new() }
    }

    pub fn flush_if_due(&mut self) -> Result<(), StoreError> {
        if self.unwritten.len() * self.file.page_size < WRITE_BYTES { Ok(()) } else { self.flush() }
    }

    pub fn flush(&mut self) -> Result<(), StoreError> {
        while let Some((&PageId(first), _)) = self.unwritten.first_key_value() {
            let ids = (first..).map(PageId).take(WRITE_BYTES / self.file.page_size);
            let adjacent: Vec<_> = ids.map_while(|id| self.unwritten.remove(&id)).collect();
            self.file.write(first - FIRST_PAGE, adjacent.into_iter())?;
        }
        Ok(())
    }
}

impl ReadPages for ScratchWriter<'_> {
    fn page_size(&self) -> usize {
        self.file.page_size
    }

    fn read(&self, page: PageId) -> Result<Bytes, StoreError> {
        Ok(Bytes::copy_from_slice(self.unwritten.get(&page).ok_or(ReadError::NoSuchPage(page))?))
    }
}

impl PagesMut for ScratchWriter<'_> {
    fn alloc(&mut self) -> Result<PageId, StoreError> {
        let page = PageId(FIRST_PAGE + self.file.count.fetch_add(1, Ordering::Relaxed));
        self.unwritten.insert(page, vec![0; self.file.page_size]);
        Ok(page)
    }

    fn edit(&mut self, page: PageId) -> Result<&mut [u8], StoreError> {
        Ok(self.unwritten.get_mut(&page).ok_or(ReadError::NoSuchPage(page))?)
    }

    fn free(&mut self, page: PageId) -> Result<(), StoreError> {
        self.unwritten.remove(&page);
        Ok(())
    }
}

#[cfg(test)]
impl ScratchPages {
    /// Makes every later write fail.
    pub fn break_writes(&self) {
        self.count.store(1 << 49, Ordering::Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Options;
    use std::os::unix::fs::FileExt;

    const TEXT: &[u8] = b"a value that is easy to find";

    /// Returns whether the file shows the text.
    fn write_and_damage(options: &Options) -> bool {
        let dir = tempfile::tempdir_in(env!("CARGO_MANIFEST_DIR")).unwrap();
        let volume = Volume::create(dir.path(), options).unwrap();
        let scratch = ScratchPages::new(&volume, 0).unwrap().unwrap();
        let mut writer = ScratchWriter::new(&scratch);
        let page = writer.alloc().unwrap();
        writer.write(page, 0, TEXT).unwrap();
        writer.flush().unwrap();
        let stored = scratch.state.lock().file.read(0, TEXT.len(), Duration::MAX, |_| Ok(())).unwrap();
        let damage = |copy| {
            let mut state = scratch.state.lock();
            state.file.tamper(copy, |file| file.write_all_at(b"damage", 999));
            state.cached = Default::default();
        };
        damage(0);
        assert!(scratch.read(page).unwrap().starts_with(TEXT));
        damage(1);
        assert!(scratch.read(page).unwrap_err().to_string().contains("it is damaged"));
        stored == TEXT
    }

    #[test]
    fn pages_are_verified_and_are_encrypted_with_their_volume() {
        assert!(write_and_damage(&Options::default()));
        #[cfg(feature = "encrypt")]
        assert!(!write_and_damage(&Options::default().keys(crate::Keys::secret(Secret::new(&[1; 32])))));
    }
}
