//! The bytes of one temporary file.

use super::space::{BLOCK, BLOCKS_IN_EXTENT, TemporaryExtent, TemporarySpace};
use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::io;
use std::ops::Range;

/// The extents of a temporary file, by index. The file's length is kept elsewhere, and unwritten bytes read as zeros.
#[derive(Default)]
pub struct TemporaryContents(BTreeMap<u64, TemporaryExtent>);

/// Each block that a range of a file touches, with its part of that block.
fn parts(range: Range<u64>) -> impl Iterator<Item = (u64, Range<usize>)> {
    const SIZE: u64 = BLOCK as u64;
    let within = |offset: u64, block: u64| offset.saturating_sub(block * SIZE).min(SIZE) as usize;
    (range.start / SIZE..range.end.div_ceil(SIZE))
        .map(move |block| (block, within(range.start, block)..within(range.end, block)))
        .filter(|(_, part)| !part.is_empty())
}

impl TemporaryContents {
    fn block(&self, space: &TemporarySpace, block: u64) -> io::Result<[u8; BLOCK]> {
        match self.0.get(&(block / BLOCKS_IN_EXTENT)) {
            Some(extent) => space.read(extent, block % BLOCKS_IN_EXTENT),
            None => Ok([0; BLOCK]),
        }
    }

    pub fn read(&self, space: &TemporarySpace, range: Range<u64>) -> io::Result<Vec<u8>> {
        let mut bytes = Vec::new();
        for (block, part) in parts(range) {
            bytes.extend_from_slice(&self.block(space, block)?[part]);
        }
        Ok(bytes)
    }

    pub fn write(&mut self, space: &TemporarySpace, offset: u64, mut bytes: &[u8]) -> io::Result<()> {
        for (block, part) in parts(offset..offset + bytes.len() as u64) {
            let mut new = if part.len() == BLOCK { [0; BLOCK] } else { self.block(space, block)? };
            io::Read::read_exact(&mut bytes, &mut new[part])?;
            match self.0.entry(block / BLOCKS_IN_EXTENT) {
                Entry::Occupied(extent) => space.write(extent.into_mut(), block % BLOCKS_IN_EXTENT, &new)?,
                Entry::Vacant(place) => _ = place.insert(space.allocate(block % BLOCKS_IN_EXTENT, &new)?),
            }
        }
        Ok(())
    }

    /// All bytes from `len` on become zeros.
    pub fn truncate(&mut self, space: &TemporarySpace, len: u64) -> io::Result<()> {
        let blocks = len.div_ceil(BLOCK as u64);
        self.0.split_off(&blocks.div_ceil(BLOCKS_IN_EXTENT));
        if let Some(last) = self.0.get_mut(&(blocks / BLOCKS_IN_EXTENT)) {
            last.clear_from(blocks % BLOCKS_IN_EXTENT);
        }
        self.write(space, len, &[0; BLOCK][..(blocks * BLOCK as u64 - len) as usize])
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_write_and_a_truncation_at_any_edges_leave_what_they_do_in_a_vector() {
        const EXTENT: usize = BLOCK * BLOCKS_IN_EXTENT as usize;
        let edges = [0, 1, BLOCK, BLOCK + 1, EXTENT - 1, EXTENT, EXTENT + BLOCK + 7];
        let space = TemporarySpace::new(vec![std::env::temp_dir()], false).unwrap();
        let source: Vec<u8> = (0..EXTENT + 2 * BLOCK).map(|at| (at % 251) as u8).collect();
        let mut contents = TemporaryContents::default();
        let mut model = vec![0; source.len()];
        for range in edges.iter().flat_map(|&start| edges.map(|end| start..end)).filter(|range| !range.is_empty()) {
            for (shift, len) in edges.into_iter().enumerate() {
                let bytes = &source[shift..][..range.len()];
                contents.write(&space, range.start as u64, bytes).unwrap();
                model[range.clone()].copy_from_slice(bytes);
                contents.truncate(&space, len as u64).unwrap();
                model.truncate(len);
                model.append(&mut vec![0; source.len() - len]);
                assert!(
                    contents.read(&space, shift as u64..model.len() as u64).unwrap() == model[shift..],
                    "{range:?}, {len}"
                );
            }
        }
    }
}
