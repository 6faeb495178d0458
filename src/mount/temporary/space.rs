//! The space of temporary files: extents of one unnamed file in each of some directories. A kill leaves nothing behind.

use crate::base::locks::Mutex;
use crate::base::secret::Secret;
use crate::engine::seal::cipher::{self, Nonce, Tag};
use rustix::fs::{FallocateFlags, fallocate, fstatvfs};
use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Weak};

/// The bytes that have one checksum, or are encrypted together. PostgreSQL writes in these units.
pub const BLOCK: usize = 8192;
pub const BLOCKS_IN_EXTENT: u64 = u64::BITS as u64;
/// A block, its nonce, and its tag or checksum.
const STORED_BLOCK: usize = BLOCK + size_of::<Nonce>() + size_of::<Tag>();
const STORED_EXTENT: u64 = (STORED_BLOCK as u64 * BLOCKS_IN_EXTENT).next_multiple_of(4096);
/// A file system keeps a tenth of its size free for others, or this much if that is less.
const RESERVE_MAX: u64 = 8 << 30;
/// So many extents may lie in that reserve. A server needs some to start.
const EXTENTS_IN_RESERVE: u64 = 128;

pub struct TemporarySpace {
    /// In the order in which they are filled. A file is open only while it is in use.
    directories: Vec<(PathBuf, Mutex<Weak<BackingFile>>)>,
    /// The encryption key, if the volume is encrypted. It exists only in this process's memory.
    key: Option<Secret>,
    nonces: AtomicU64,
}

struct BackingFile {
    file: File,
    /// The number of all extents, and those among them that are free.
    extents: Mutex<(u64, Vec<u64>)>,
}

/// Dropping it frees its space.
pub struct TemporaryExtent {
    backing: Arc<BackingFile>,
    index: u64,
    /// One bit for each block. The others read as zeros.
    written: u64,
}

impl TemporarySpace {
    pub fn new(directories: Vec<PathBuf>, is_encrypted: bool) -> io::Result<TemporarySpace> {
        let mut key = is_encrypted.then(|| Secret::zeroed(32));
        if let Some(key) = &mut key {
            cipher::draw(key.bytes_mut()).map_err(io::Error::other)?;
        }
        let directories = directories.into_iter().map(|path| (path, Mutex::default())).collect();
        Ok(TemporarySpace { directories, key, nonces: AtomicU64::new(0) })
    }

    /// Writes the first block of a new extent, in the first directory that takes it. The error is that of the last one.
    pub fn allocate(&self, block: u64, bytes: &[u8; BLOCK]) -> io::Result<TemporaryExtent> {
        let mut error = io::ErrorKind::StorageFull.into();
        for (path, open) in &self.directories {
            match self.allocate_in(path, open, block, bytes) {
                Ok(extent) => return Ok(extent),
                Err(e) => error = e,
            }
        }
        Err(error)
    }

    /// Like `allocate`, in the directory `path`. Creates the directory's file unless `open` still refers to one.
    fn allocate_in(
        &self,
        path: &Path,
        open: &Mutex<Weak<BackingFile>>,
        block: u64,
        bytes: &[u8; BLOCK],
    ) -> io::Result<TemporaryExtent> {
        let mut open = open.lock();
        let backing = match open.upgrade() {
            Some(backing) => backing,
            None => Arc::new(BackingFile { file: tempfile::tempfile_in(path)?, extents: Mutex::default() }),
        };
        *open = Arc::downgrade(&backing);
        drop(open);
        let mut extent = backing.allocate()?;
        self.write(&mut extent, block, bytes)?;
        Ok(extent)
    }

    pub fn write(&self, extent: &mut TemporaryExtent, block: u64, bytes: &[u8; BLOCK]) -> io::Result<()> {
        let offset = extent.offset(block);
        let mut text = *bytes;
        let mut nonce = Nonce::default();
        nonce[..8].copy_from_slice(&self.nonces.fetch_add(1, Ordering::Relaxed).to_le_bytes());
        let tag = match &self.key {
            Some(key) => cipher::seal(key, &nonce, &offset.to_le_bytes(), &mut text),
            None => checksum(offset, &text),
        };
        extent.backing.file.write_all_at(&[&text[..], &nonce, &tag].concat(), offset)?;
        extent.written |= 1 << block;
        Ok(())
    }

    pub fn read(&self, extent: &TemporaryExtent, block: u64) -> io::Result<[u8; BLOCK]> {
        let mut text = [0; BLOCK];
        if extent.written & (1 << block) == 0 {
            return Ok(text);
        }
        let offset = extent.offset(block);
        let mut nonce = Nonce::default();
        let mut tag = Tag::default();
        // A short read fails the check.
        rustix::io::preadv(
            &extent.backing.file,
            &mut [&mut text[..], &mut nonce, &mut tag].map(io::IoSliceMut::new),
            offset,
        )?;
        let is_intact = match &self.key {
            Some(key) => cipher::open(key, &nonce, &offset.to_le_bytes(), &mut text, &tag).is_some(),
            None => checksum(offset, &text) == tag,
        };
        if is_intact { Ok(text) } else { Err(io::Error::other("its disk returned different bytes than were written")) }
    }
}

fn checksum(offset: u64, text: &[u8]) -> Tag {
    ((u128::from(offset) << 32) | u128::from(crc32fast::hash(text))).to_le_bytes()
}

impl BackingFile {
    fn allocate(self: Arc<Self>) -> io::Result<TemporaryExtent> {
        let disk = fstatvfs(&self.file)?;
        let has_space = disk.f_bavail > disk.f_blocks / 10 || disk.f_bavail.saturating_mul(disk.f_frsize) > RESERVE_MAX;
        let (count, free) = &mut *self.extents.lock();
        if !has_space && *count - free.len() as u64 >= EXTENTS_IN_RESERVE {
            return Err(io::ErrorKind::StorageFull.into());
        }
        let index = free.pop().unwrap_or(*count);
        *count = (index + 1).max(*count);
        Ok(TemporaryExtent { backing: self.clone(), index, written: 0 })
    }
}

impl TemporaryExtent {
    fn offset(&self, block: u64) -> u64 {
        self.index * STORED_EXTENT + block * STORED_BLOCK as u64
    }

    /// This block and all after it read as zeros from now on.
    pub fn clear_from(&mut self, block: u64) {
        self.written &= (1 << block) - 1;
    }
}

impl Drop for TemporaryExtent {
    fn drop(&mut self) {
        // If it fails, the space stays in use until the file is closed.
        let _ = fallocate(
            &self.backing.file,
            FallocateFlags::PUNCH_HOLE | FallocateFlags::KEEP_SIZE,
            self.offset(0),
            STORED_EXTENT,
        );
        self.backing.extents.lock().1.push(self.index);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_key_hides_the_bytes_and_damage_is_an_error() {
        for is_encrypted in [false, cfg!(feature = "encrypt")] {
            let space = TemporarySpace::new(vec!["/nonexistent".into(), std::env::temp_dir()], is_encrypted).unwrap();
            let extent = space.allocate(0, &[7; BLOCK]).unwrap();
            let mut stored = [0; 16];
            extent.backing.file.read_exact_at(&mut stored, 0).unwrap();
            assert_eq!(stored != [7; 16], is_encrypted);
            assert_eq!(space.read(&extent, 0).unwrap(), [7; BLOCK]);
            extent.backing.file.write_all_at(&[!stored[0]], 0).unwrap();
            assert!(space.read(&extent, 0).is_err());
            drop(extent);
            assert_eq!(space.directories[1].1.lock().strong_count(), 0);
        }
    }
}
