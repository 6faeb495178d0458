//! A slot's directory in the memory of this process, for temporary volumes.

use crate::base::locks::RwLock;
use crate::base::lsn::format::BLOCK_MIN;
use crate::engine::disk::{SlotDir, TemporaryDir};
use crate::engine::format::file_name::FileName;
use crate::os::WriteMode;
use std::collections::BTreeMap;
use std::io;
use std::ops::Range;

const BLOCK: usize = BLOCK_MIN as usize;
/// Trailing zeros of a block are omitted in units of this size, because a small commit is mostly padding.
const ZEROS: [u8; 128] = [0; 128];

/// The files of one slot.
#[derive(Default)]
pub(crate) struct MemoryFiles(RwLock<BTreeMap<FileName, SparseFile>>);

/// A file that takes memory only for what was written.
#[derive(Clone, Default)]
struct SparseFile {
    /// The stored blocks, by block number. Bytes that are not stored are zeros.
    blocks: BTreeMap<u64, Box<[u8]>>,
    len: u64,
    /// The total size of the stored blocks, in bytes.
    held: u64,
}

#[cfg(feature = "fuzzing")]
impl MemoryFiles {
    pub fn copy(&self) -> MemoryFiles {
        MemoryFiles(RwLock::new(self.0.read().clone()))
    }
}

impl TemporaryDir for MemoryFiles {
    fn bytes(&self) -> u64 {
        self.0.read().values().map(|file| file.held).sum()
    }

    fn clear(&self) {
        self.0.write().clear();
    }
}

/// The blocks that a range of a file touches, each with its number and the range within it.
fn blocks_of(range: Range<u64>) -> impl Iterator<Item = (u64, Range<usize>)> {
    (range.start / BLOCK_MIN..range.end.div_ceil(BLOCK_MIN)).map(move |number| {
        let begin = number * BLOCK_MIN;
        let from = range.start.max(begin) - begin;
        let to = range.end.min(begin + BLOCK_MIN) - begin;
        (number, from as usize..to as usize)
    })
}

impl SparseFile {
    fn read(&self, offset: u64, len_max: usize) -> Vec<u8> {
        let len = self.len.saturating_sub(offset).min(len_max as u64);
        let mut bytes = vec![0; len as usize];
        let mut at = 0;
        for (number, part) in blocks_of(offset..offset + len) {
            let stored = self.blocks.get(&number).and_then(|block| block.get(part.start..part.end.min(block.len())));
            let stored = stored.unwrap_or_default();
            bytes[at..at + stored.len()].copy_from_slice(stored);
            at += part.len();
        }
        bytes
    }

    fn write(&mut self, offset: u64, mut bytes: &[u8]) {
        let end = offset + bytes.len() as u64;
        for (number, part) in blocks_of(offset..end) {
            self.change(number, part.start, &bytes[..part.len()]);
            bytes = &bytes[part.len()..];
        }
        self.len = self.len.max(end);
    }

    fn punch(&mut self, range: Range<u64>) {
        let touched = self.blocks.range(range.start / BLOCK_MIN..range.end.div_ceil(BLOCK_MIN));
        for number in touched.map(|(number, _)| *number).collect::<Vec<_>>() {
            let begin = number * BLOCK_MIN;
            let from = range.start.max(begin);
            let to = range.end.min(begin + BLOCK_MIN);
            self.change(number, (from - begin) as usize, &[0; BLOCK][..(to - from) as usize]);
        }
    }

    /// Writes `bytes` at offset `at` of the block `number`. They must fit into that block.
    fn change(&mut self, number: u64, at: usize, bytes: &[u8]) {
        let old = self.blocks.remove(&number).unwrap_or_default();
        let mut merged;
        let block = if bytes.len() == BLOCK {
            bytes
        } else {
            merged = [0; BLOCK];
            merged[..old.len()].copy_from_slice(&old);
            merged[at..at + bytes.len()].copy_from_slice(bytes);
            &merged
        };
        let kept = block.chunks(ZEROS.len()).rposition(|piece| piece != ZEROS).map_or(0, |last| last + 1);
        let new = &block[..kept * ZEROS.len()];
        self.held = self.held + new.len() as u64 - old.len() as u64;
        if !new.is_empty() {
            self.blocks.insert(number, new.into());
        }
    }
}

impl SlotDir for MemoryFiles {
    fn list(&self) -> io::Result<Vec<FileName>> {
        Ok(self.0.read().keys().copied().collect())
    }

    fn create_new(&self, name: FileName) -> io::Result<()> {
        let mut files = self.0.write();
        if files.contains_key(&name) {
            return Err(io::ErrorKind::AlreadyExists.into());
        }
        files.insert(name, SparseFile::default());
        Ok(())
    }

    fn read(&self, name: FileName, offset: u64, len_max: usize) -> io::Result<Vec<u8>> {
        Ok(self.0.read().get(&name).ok_or(io::ErrorKind::NotFound)?.read(offset, len_max))
    }

    fn write_at(&self, name: FileName, offset: u64, bytes: &[u8]) -> io::Result<()> {
        self.0.write().entry(name).or_default().write(offset, bytes);
        Ok(())
    }

    fn allocate(&self, name: FileName, offset: u64, len: u64) -> io::Result<()> {
        let mut files = self.0.write();
        let file = files.entry(name).or_default();
        file.len = file.len.max(offset + len);
        Ok(())
    }

    fn zero(&self, _: FileName, _: u64, _: usize, _: WriteMode) -> io::Result<()> {
        Err(io::ErrorKind::Unsupported.into())
    }

    fn flush(&self, name: FileName) -> io::Result<()> {
        if self.0.read().contains_key(&name) { Ok(()) } else { Err(io::ErrorKind::NotFound.into()) }
    }

    fn drain(&self, name: FileName) -> io::Result<()> {
        self.flush(name)
    }

    fn punch(&self, name: FileName, offset: u64, len: u64) -> io::Result<()> {
        self.0.write().get_mut(&name).ok_or(io::ErrorKind::NotFound)?.punch(offset..offset + len);
        Ok(())
    }

    fn remove(&self, name: FileName) -> io::Result<()> {
        self.0.write().remove(&name);
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(64))]

        #[test]
        fn a_file_reads_as_its_plain_bytes_would(
            steps in prop::collection::vec((0..5 * BLOCK, 0..3 * BLOCK, prop::option::of(0..3u8)), 1..12),
        ) {
            let mut file = SparseFile::default();
            let mut plain = Vec::new();
            for (at, len, written) in steps {
                match written {
                    Some(byte) => {
                        file.write(at as u64, &vec![byte; len]);
                        plain.resize(plain.len().max(at + len), 0);
                    }
                    None => file.punch(at as u64..(at + len) as u64),
                }
                let range = at.min(plain.len())..(at + len).min(plain.len());
                plain[range.clone()].fill(written.unwrap_or(0));
                prop_assert!(file.read(0, usize::MAX) == plain);
                prop_assert!(file.read(at as u64, len) == plain[range]);
            }
            file.punch(0..file.len);
            prop_assert_eq!((file.held, file.blocks.len()), (0, 0));
        }
    }
}
