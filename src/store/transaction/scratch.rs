//! Holds the sorted batches of a load until they are merged.
//!
//! A crash abandons the load anyway, so the batches go to a scratch file rather than six times to the log. Without a
//! working scratch file, they go to staged pages.

use crate::base::lsn::PageId;
use crate::base::secret::Secret;
use crate::engine::disk::scratch_file::ScratchFile;
use crate::engine::seal::cipher::{self, Nonce, Tag};
use crate::store::catalog::Part;
use crate::store::error::StoreError;
use crate::store::transaction::staged::StagedPages;
use crate::store::tree::blocks::Blocks;
use crate::store::tree::node::CellValue;
use crate::store::tree::pages::ReadPages;
use crate::volume::Volume;
use std::io;
use std::ops::Range;
use std::time::Duration;

/// The number of bytes that are written to or read from the scratch file at once. A longer value must be stored in
/// pages of its own, as an overflow value.
pub(super) const BLOCK: usize = 128 << 10;
/// The size of a block in the file: its bytes, followed by its authentication tag or checksum.
const STORED_BLOCK: usize = BLOCK + size_of::<Tag>();
/// The value length that marks an overflow value, whose real length and root follow the key.
const OVERFLOW: u32 = u32::MAX;

/// The temporary file that holds the sorted batches of one bulk load.
pub(super) struct LoadScratch {
    file: Option<ScratchFile>,
    /// The key that encrypts the scratch file, if the volume is encrypted. It is random, and exists only in memory.
    key: Option<Secret>,
    blocks: u64,
    /// Whether a write to the scratch file has failed. If so, later blocks go to staged pages instead.
    has_failed: bool,
    timeout: Duration,
}

impl LoadScratch {
    pub fn new(volume: &Volume) -> Result<LoadScratch, StoreError> {
        let file = ScratchFile::new(&volume.directories_for_scratch()).ok();
        let mut key = volume.is_encrypted().then(|| Secret::zeroed(32));
        if let Some(key) = &mut key {
            cipher::draw(key.bytes_mut()).map_err(|e| StoreError::Other(e.into()))?;
        }
        Ok(LoadScratch { file, key, blocks: 0, has_failed: false, timeout: volume.options_of_open().stall_max })
    }

    /// Appends a block, padded to its full length. Returns false if the file cannot take it.
    fn append(&mut self, bytes: &[u8]) -> bool {
        let Some(file) = &self.file else { return false };
        if self.has_failed {
            return false;
        }
        let mut stored = Vec::with_capacity(STORED_BLOCK);
        stored.extend_from_slice(bytes);
        stored.resize(BLOCK, 0);
        let tag = match &self.key {
            Some(key) => cipher::seal(key, &nonce_of(self.blocks), &[], &mut stored),
            None => checksum(self.blocks, &stored),
        };
        stored.extend_from_slice(&tag);
        self.has_failed = file.write(self.blocks * STORED_BLOCK as u64, stored).is_err();
        self.blocks += 1;
        !self.has_failed
    }

    fn read(&mut self, block: u64) -> Result<Vec<u8>, StoreError> {
        let Some(file) = &mut self.file else { unreachable!("the block was appended to the file") };
        let verify = |stored: &mut Vec<u8>| {
            let mut tag = Tag::default();
            tag.copy_from_slice(&stored[BLOCK..]);
            stored.truncate(BLOCK);
            let is_intact = match &self.key {
                Some(key) => cipher::open(key, &nonce_of(block), &[], stored, &tag).is_some(),
                None => checksum(block, stored) == tag,
            };
            if is_intact { Ok(()) } else { Err(io::Error::other("it is damaged")) }
        };
        file.read(block * STORED_BLOCK as u64, STORED_BLOCK, self.timeout, verify).map_err(|e| {
            let why = format!(
                "neither copy of the load's scratch file can be read, so nothing was loaded: {e}; check the disks, and load again"
            );
            StoreError::Other(io::Error::new(e.kind(), why).into())
        })
    }
}

fn nonce_of(block: u64) -> Nonce {
    let mut nonce = Nonce::default();
    nonce[..8].copy_from_slice(&block.to_le_bytes());
    nonce
}

fn checksum(block: u64, bytes: &[u8]) -> Tag {
    (u128::from(block) << 64 | u128::from(crc32fast::hash(bytes))).to_le_bytes()
}

/// Entries in order of their keys, as a sequence of bytes: first those in the scratch file, then those in staged pages.
pub(super) struct SpilledRun {
    blocks: Range<u64>,
    staged: Blocks,
    entries: u64,
}

impl SpilledRun {
    /// The staged pages, which must be freed.
    pub fn part(&self, page_size: usize) -> Option<Part> {
        Part::overflow(page_size, self.staged.len, self.staged.root)
    }
}

/// Writes one sorted batch of a bulk load. A scratch file has one such writer at a time, so that the blocks of a batch
/// are adjacent.
pub(super) struct RunWriter {
    run: SpilledRun,
    unwritten: Vec<u8>,
}

impl RunWriter {
    pub fn new(scratch: &LoadScratch) -> RunWriter {
        let run = SpilledRun { blocks: scratch.blocks..scratch.blocks, staged: Blocks::EMPTY, entries: 0 };
        RunWriter { run, unwritten: Vec::new() }
    }

    /// Adds an entry: the lengths of its key and value, the key, and the value.
    pub fn push(
        &mut self,
        scratch: &mut LoadScratch,
        staged: &mut StagedPages,
        key: &[u8],
        value: CellValue<'_>,
    ) -> Result<(), StoreError> {
        let value = match value {
            CellValue::Inline(bytes) if bytes.len() > BLOCK => {
                let Blocks { len, root } = staged.contents(bytes)?;
                CellValue::Overflow { len, root }
            }
            other => other,
        };
        let value_len = if let CellValue::Inline(bytes) = value { bytes.len() as u32 } else { OVERFLOW };
        self.unwritten.extend_from_slice(&(key.len() as u32).to_le_bytes());
        self.unwritten.extend_from_slice(&value_len.to_le_bytes());
        self.unwritten.extend_from_slice(key);
        match value {
            CellValue::Inline(bytes) => self.unwritten.extend_from_slice(bytes),
            CellValue::Overflow { len, root } => {
                self.unwritten.extend([len, root.0].map(u64::to_le_bytes).as_flattened())
            }
        }
        self.run.entries += 1;
        while self.unwritten.len() >= BLOCK {
            self.write(scratch, staged, BLOCK)?;
        }
        Ok(())
    }

    fn write(&mut self, scratch: &mut LoadScratch, staged: &mut StagedPages, len: usize) -> Result<(), StoreError> {
        if scratch.append(&self.unwritten[..len]) {
            self.run.blocks.end += 1;
        } else {
            staged.append(&mut self.run.staged, &self.unwritten[..len])?;
        }
        self.unwritten.drain(..len);
        Ok(())
    }

    pub fn finish(mut self, scratch: &mut LoadScratch, staged: &mut StagedPages) -> Result<SpilledRun, StoreError> {
        if !self.unwritten.is_empty() {
            self.write(scratch, staged, self.unwritten.len())?;
        }
        Ok(self.run)
    }
}

/// Reads one sorted batch of a bulk load back. It keeps up to two blocks and a key in memory.
pub(super) struct RunReader {
    /// The part of the sorted batch that is not in `buffer` yet. The first `staged_read` bytes of its staged pages have
    /// been read already.
    run: SpilledRun,
    staged_read: u64,
    buffer: Vec<u8>,
    /// How many bytes of `buffer` have been consumed.
    taken: usize,
}

impl RunReader {
    pub fn new(run: SpilledRun) -> RunReader {
        RunReader { run, staged_read: 0, buffer: Vec::new(), taken: 0 }
    }

    pub fn next(
        &mut self,
        scratch: &mut LoadScratch,
        pages: &impl ReadPages,
    ) -> Result<Option<(&[u8], CellValue<'_>)>, StoreError> {
        if self.run.entries == 0 {
            return Ok(None);
        }
        self.run.entries -= 1;
        let lengths = number(self.take(scratch, pages, 8)?);
        let key_len = lengths as u32 as usize;
        let value_len = (lengths >> 32) as u32;
        if value_len != OVERFLOW {
            let (key, value) = self.take(scratch, pages, key_len + value_len as usize)?.split_at(key_len);
            return Ok(Some((key, CellValue::Inline(value))));
        }
        let (key, value) = self.take(scratch, pages, key_len + 16)?.split_at(key_len);
        Ok(Some((key, CellValue::Overflow { len: number(value), root: PageId(number(&value[8..])) })))
    }

    fn take(&mut self, scratch: &mut LoadScratch, pages: &impl ReadPages, len: usize) -> Result<&[u8], StoreError> {
        while self.buffer.len() - self.taken < len {
            self.buffer.drain(..std::mem::take(&mut self.taken));
            let block = match self.run.blocks.next() {
                Some(block) => scratch.read(block)?,
                None => self.read_staged(pages)?,
            };
            self.buffer.reserve_exact(block.len());
            self.buffer.extend_from_slice(&block);
        }
        self.taken += len;
        Ok(&self.buffer[self.taken - len..self.taken])
    }

    fn read_staged(&mut self, pages: &impl ReadPages) -> Result<Vec<u8>, StoreError> {
        let mut block = vec![0; BLOCK];
        let len = self.run.staged.read_at(pages, self.staged_read, &mut block)?;
        assert!(len > 0, "a run has the bytes of all its entries");
        block.truncate(len);
        self.staged_read += len as u64;
        Ok(block)
    }
}

/// Decodes the first eight bytes as a number.
fn number(bytes: &[u8]) -> u64 {
    u64::from_le_bytes(std::array::from_fn(|at| bytes[at]))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Options, Store};

    const TEXT: &[u8] = b"a value that is easy to find";

    fn store(options: &Options) -> (tempfile::TempDir, Store) {
        let dir = tempfile::tempdir_in(env!("CARGO_MANIFEST_DIR")).unwrap();
        let store = Store::create(dir.path(), options).unwrap();
        (dir, store)
    }

    #[test]
    fn a_run_goes_on_in_staged_pages_when_the_file_fails() {
        let (_dir, store) = store(&Options::default());
        let inner = &store.inner;
        let mut staged = inner.stager.begin(inner.catalog().unwrap(), || inner.volume.begin()).unwrap();
        let mut scratch = LoadScratch::new(store.volume()).unwrap();
        let mut writer = RunWriter::new(&scratch);
        let value = |n: u8| vec![n; usize::from(n) * 1001];
        for n in 0..30 {
            scratch.has_failed = n >= 20;
            writer.push(&mut scratch, &mut staged, &[n], CellValue::Inline(&value(n))).unwrap();
        }
        let run = writer.finish(&mut scratch, &mut staged).unwrap();
        assert!(run.blocks == (0..1) && run.staged.len > 2 * BLOCK as u64);
        let mut reader = RunReader::new(run);
        for n in 0..30 {
            let (key, found) = reader.next(&mut scratch, &staged.pages()).unwrap().unwrap();
            assert!(key == [n] && matches!(found, CellValue::Inline(bytes) if bytes == value(n)));
        }
        assert!(reader.next(&mut scratch, &staged.pages()).unwrap().is_none());
    }

    /// Returns whether the file shows the text.
    fn write_and_damage(options: &Options) -> bool {
        use std::os::unix::fs::FileExt;
        let (_dir, store) = store(options);
        let mut scratch = LoadScratch::new(store.volume()).unwrap();
        assert!(scratch.append(TEXT));
        let stored = scratch.file.as_mut().unwrap().read(0, TEXT.len(), Duration::MAX, |_| Ok(())).unwrap();
        let damage = |scratch: &LoadScratch, copy| {
            scratch.file.as_ref().unwrap().tamper(copy, |file| file.write_all_at(b"damage", 999));
        };
        damage(&scratch, 0);
        assert!(scratch.read(0).unwrap().starts_with(TEXT));
        damage(&scratch, 1);
        assert!(scratch.read(0).unwrap_err().to_string().contains("it is damaged"));
        stored == TEXT
    }

    #[test]
    fn blocks_are_verified_and_are_encrypted_with_their_volume() {
        assert!(write_and_damage(&Options::default()));
        #[cfg(feature = "encrypt")]
        assert!(!write_and_damage(&Options::default().keys(crate::Keys::secret(Secret::new(&[1; 32])))));
    }
}
