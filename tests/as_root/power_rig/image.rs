//! The bytes of a disk, in memory. Copies of an image share their blocks.

use crate::common;
use std::collections::{BTreeMap, HashMap};
use std::fs::File;
use std::os::unix::fs::FileExt;
use std::path::Path;
use std::sync::Arc;

pub const DISK_BYTES: u64 = 4 << 30;
/// A power cut leaves each sector old or new.
pub const SECTOR: usize = 512;
const BLOCK: usize = 4096;

/// Bytes within one block, and their place on the disk.
pub type Piece = (u64, Arc<[u8]>);

/// Splits a range at the boundaries of blocks, into places and lengths.
fn parts(mut at: u64, len: usize) -> impl Iterator<Item = (u64, usize)> {
    let end = at + len as u64;
    std::iter::from_fn(move || {
        let from = at;
        at = (at + 1).next_multiple_of(BLOCK as u64).min(end);
        (from < end).then_some((from, (at - from) as usize))
    })
}

/// Keeps equal pieces once: most of what is written is zeros, or one of six copies.
#[derive(Default)]
pub struct Pool(HashMap<u32, Arc<[u8]>>);

impl Pool {
    pub fn pieces(&mut self, at: u64, bytes: &[u8]) -> Vec<Piece> {
        let piece = |(from, len): (u64, usize)| {
            let bytes = &bytes[(from - at) as usize..][..len];
            let known = self.0.entry(crc32fast::hash(bytes)).or_insert_with(|| bytes.into());
            (from, if **known == *bytes { known.clone() } else { bytes.into() })
        };
        parts(at, bytes.len()).map(piece).collect()
    }
}

/// Blocks by their places. All others are zeros.
#[derive(Clone, Default)]
pub struct Image(BTreeMap<u64, Arc<[u8]>>);

impl Image {
    /// A new `ext4` or `xfs`.
    pub fn formatted(kind: &str) -> Image {
        let file = tempfile::NamedTempFile::new_in(env!("CARGO_TARGET_TMPDIR")).unwrap();
        file.as_file().set_len(DISK_BYTES).unwrap();
        let mut args = vec!["-q", file.path().to_str().unwrap()];
        if kind == "ext4" {
            // Otherwise the kernel writes the tables in the background, and its flushes could hide a missing one.
            args.splice(..0, ["-N", "4096", "-E", "lazy_itable_init=0,lazy_journal_init=0"]);
        }
        assert!(common::run(&format!("mkfs.{kind}"), &args), "this test needs mkfs.{kind}");
        let mut image = Image::default();
        let mut pool = Pool::default();
        for (at, bytes) in common::data(file.path()).1 {
            let pieces = pool.pieces(at, &bytes);
            pieces.iter().filter(|(_, bytes)| **bytes != [0; BLOCK]).for_each(|piece| image.put(piece));
        }
        image
    }

    pub fn put(&mut self, (at, bytes): &Piece) {
        if bytes.len() == BLOCK {
            self.0.insert(*at, bytes.clone());
            return;
        }
        let within = *at as usize % BLOCK;
        let block = self.0.entry(at - within as u64).or_insert_with(|| [0; BLOCK].into());
        Arc::make_mut(block)[within..][..bytes.len()].copy_from_slice(bytes);
    }

    pub fn read(&self, at: u64, len: usize) -> Vec<u8> {
        let mut bytes = Vec::with_capacity(len);
        for (from, len) in parts(at, len) {
            let within = from as usize % BLOCK;
            let block = self.0.get(&(from - within as u64)).map_or(&[0; BLOCK][..], |block| block);
            bytes.extend_from_slice(&block[within..][..len]);
        }
        bytes
    }

    /// Writes a sparse file that `mount -o loop` takes.
    pub fn save(&self, path: &Path) {
        let file = File::create(path).unwrap();
        file.set_len(DISK_BYTES).unwrap();
        self.0.iter().for_each(|(at, block)| file.write_all_at(block, *at).unwrap());
    }
}

#[test]
fn an_image_reads_what_was_put_and_its_copy_stays() {
    let mut pool = Pool::default();
    let mut image = Image::default();
    pool.pieces(3584, &[1; 5120]).iter().for_each(|piece| image.put(piece));
    let copy = image.clone();
    pool.pieces(4608, &[2; 512]).iter().for_each(|piece| image.put(piece));
    let sectors = |image: &Image| image.read(3072, 6144).into_iter().step_by(SECTOR).collect::<Vec<u8>>();
    assert_eq!(sectors(&image), [0, 1, 1, 2, 1, 1, 1, 1, 1, 1, 1, 0]);
    assert_eq!(sectors(&copy), [0, 1, 1, 1, 1, 1, 1, 1, 1, 1, 1, 0]);
}
