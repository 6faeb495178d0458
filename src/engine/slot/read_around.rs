//! Reads files in spite of bad sectors: a block that cannot be read is filled in, and the rest is returned.

use crate::base::bugs::seeded_bug;
use crate::base::lsn::format;
use crate::engine::disk::SlotDir;
use crate::engine::format::file_name::FileName;
use std::io;
use std::sync::Arc;

type Block = [u8; format::BLOCK_MIN as usize];

/// The filler for a block of the log that cannot be read. Zeros would hide the damage, because they may be the correct
/// bytes (C79, see the protocol page).
const UNREADABLE: Block = {
    let text = b"this block cannot be read\n";
    let mut block = [0; format::BLOCK_MIN as usize];
    let mut i = 0;
    while i < block.len() {
        block[i] = text[i % text.len()];
        i += 1;
    }
    block
};

const ZEROS: Block = [0; format::BLOCK_MIN as usize];

/// Reads at most `len_max` bytes of the log from `offset` on. A group with an unreadable block will not verify.
///
/// An error if the file does not exist, or if nothing of it can be read.
pub fn read_around(dir: &dyn SlotDir, name: FileName, offset: u64, len_max: usize) -> io::Result<Arc<Vec<u8>>> {
    seeded_bug!(UnreadableIsZero: return read_filled(dir, name, offset, len_max, &ZEROS));
    read_filled(dir, name, offset, len_max, &UNREADABLE)
}

/// Reads as [`read_around`] does. A missing file counts as empty.
pub fn read_or_empty(dir: &dyn SlotDir, name: FileName, offset: u64, len_max: usize) -> io::Result<Arc<Vec<u8>>> {
    or_empty(read_around(dir, name, offset, len_max))
}

/// Reads the first `len_max` bytes of a superblock's file or a tail file; empty if it is missing. Unreadable blocks are
/// filled with zeros: either they lie beyond the bytes in use, or checksums reveal the damage.
pub fn read_whole(dir: &dyn SlotDir, name: FileName, len_max: usize) -> io::Result<Arc<Vec<u8>>> {
    or_empty(read_filled(dir, name, 0, len_max, &ZEROS))
}

fn or_empty(read: io::Result<Arc<Vec<u8>>>) -> io::Result<Arc<Vec<u8>>> {
    match read {
        Err(e) if e.kind() == io::ErrorKind::NotFound => Ok(Arc::default()),
        other => other,
    }
}

/// Reads in one call. If that fails it reads block by block, and puts `fill` where a block cannot be read.
fn read_filled(
    dir: &dyn SlotDir,
    name: FileName,
    offset: u64,
    len_max: usize,
    fill: &Block,
) -> io::Result<Arc<Vec<u8>>> {
    let failed = match dir.read_shared(name, offset, len_max) {
        Err(e) if matches!(e.kind(), io::ErrorKind::NotFound | io::ErrorKind::TimedOut) => return Err(e),
        Err(e) => e,
        read => return read,
    };
    // Read one sector at a time, so that a bad sector does not hide its neighbor.
    let is_small = dir.has_small_sectors(name) || !offset.is_multiple_of(format::BLOCK_MIN);
    let block = if is_small { format::SMALL_BLOCK } else { format::BLOCK_MIN } as usize;
    // `bad_end` is the end of the last block that could not be read.
    let mut bytes = Vec::new();
    let mut any_read = false;
    let mut bad_end = 0;
    let fill_up = |bytes: &mut Vec<u8>, to: usize| {
        while bytes.len() < to {
            bytes.extend_from_slice(&fill[..block.min(to - bytes.len())]);
        }
    };
    for at in (0..len_max).step_by(block) {
        let read = || dir.read(name, offset + at as u64, block.min(len_max - at));
        // Try the read twice. Otherwise a transient error would make a good block look bad, and repair would rewrite
        // it.
        match read().or_else(|_| read()) {
            Ok(read) => {
                any_read = true;
                if read.is_empty() {
                    break;
                }
                fill_up(&mut bytes, at);
                bytes.extend_from_slice(&read);
            }
            // If an entire frame is unreadable, give up: the device is dead, not just one sector.
            Err(_) if !any_read && at >= format::FRAME as usize => break,
            Err(_) => bad_end = at + block.min(len_max - at),
        }
    }
    if !any_read {
        return Err(failed);
    }
    fill_up(&mut bytes, bad_end);
    Ok(Arc::new(bytes))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::engine::disk::file::FileDir;
    use crate::engine::format::tail_file;

    #[test]
    fn a_file_is_read_whole_in_memory_of_about_its_size() {
        let temp = tempfile::tempdir_in(env!("CARGO_MANIFEST_DIR")).unwrap();
        let dir = FileDir::new(temp.path().to_path_buf(), 4096, false, Default::default());
        let name = FileName::Tail(3);
        assert!(read_whole(&dir, name, tail_file::BYTES_MAX).unwrap().is_empty());
        for len in [4096, 64 << 10, 68 << 10, 1 << 20, 3 << 20] {
            let bytes: Vec<u8> = (0..len).map(|i| (i / 9) as u8).collect();
            dir.write_at(name, 0, &bytes).unwrap();
            let got = read_whole(&dir, name, tail_file::BYTES_MAX).unwrap();
            assert!(*got == bytes, "{len}");
            assert!(got.capacity() <= 2 * len + (64 << 10), "{len} bytes in {}", got.capacity());
            assert!(
                read_whole(&dir, name, len - 100).unwrap()[..] == bytes[..len - 100],
                "{len}: not more than `most`"
            );
        }
    }
}
