//! The bytes of one frame of a simulated file, and the hashes of its blocks.

use crate::base::lsn::format;
use crate::sim::file::{BLOCK, SECTOR};
use std::cell::{Cell, OnceCell, RefCell};
use std::ops::Range;
use std::sync::{Arc, LazyLock};

/// The unit in which a file's bytes are kept, and in which recoveries read them.
pub const FRAME: usize = format::FRAME as usize;
pub const BLOCKS: usize = FRAME / BLOCK;

/// A frame of a file. Recoveries read the same bytes again and again, and copying them took most of a run's time. So
/// readers share the bytes, and a write copies them if somebody still reads.
#[derive(Clone, Default)]
pub struct FileFrame {
    /// Zeros where nothing was written. It ends at the last byte that was written or read.
    pub bytes: Arc<Vec<u8>>,
    written: [u64; BLOCKS / 64],
    /// The end of the highest write, whichever part of it landed. Above it is only allocated space.
    pub highest_write: usize,
    /// The hash of each block, or 0 if it is not computed.
    hashes: OnceCell<Box<[Cell<BlockHash>; BLOCKS]>>,
}

/// A hash of a block's bytes, or of a small block's: then it is odd. Blocks with equal hashes are taken for equal.
pub type BlockHash = u64;

pub fn block_hash(block: &[u8]) -> BlockHash {
    // A CRC alone is not enough, because the log's blocks contain CRCs of the same kind.
    let sum = block.as_chunks().0.iter().map(|word| u64::from_le_bytes(*word)).fold(0, u64::wrapping_add);
    (u64::from(crc32fast::hash(block)) << 32 | (sum ^ sum >> 32) & 0xFFFF_FFFE).max(2)
        | u64::from(block.len() == SECTOR)
}

/// The length of the block that has this hash.
pub fn hashed_len(hash: BlockHash) -> usize {
    if hash % 2 == 1 { SECTOR } else { BLOCK }
}

/// The hash of a block of zeros.
static ZERO_BLOCK: LazyLock<BlockHash> = LazyLock::new(|| block_hash(&[0; BLOCK]));

/// The capacities of reused buffers: enough for most files, or for a whole frame.
const CAPACITIES: [usize; 2] = [64 << 10, FRAME];

thread_local! {
    /// Buffers for reuse by all files and runs. Memory that goes back to the system costs a page fault for each page
    /// when it is needed again.
    static BUFFERS: RefCell<[Vec<Vec<u8>>; 2]> = const { RefCell::new([Vec::new(), Vec::new()]) };
}

/// The most buffers of a capacity that are kept.
const KEPT_MAX: usize = 256;

/// A buffer with a capacity of at least `len`.
fn new_buffer(len: usize) -> Vec<u8> {
    let kind = usize::from(len > CAPACITIES[0]);
    let kept = BUFFERS.try_with(|buffers| buffers.borrow_mut()[kind].pop());
    kept.ok().flatten().unwrap_or_else(|| Vec::with_capacity(CAPACITIES[kind]))
}

/// Keeps the buffer for reuse, if nobody reads from it.
fn recycle(bytes: &mut Arc<Vec<u8>>) {
    if let Some(kind) = CAPACITIES.iter().position(|buffers| *buffers == bytes.capacity())
        && let Some(bytes) = Arc::get_mut(bytes)
    {
        let mut bytes = std::mem::take(bytes);
        bytes.clear();
        // Fails while the thread ends. The buffer is then dropped.
        let _ = BUFFERS.try_with(|buffers| {
            let buffers = &mut buffers.borrow_mut()[kind];
            if buffers.len() < KEPT_MAX {
                buffers.push(bytes);
            }
        });
    }
}

impl Drop for FileFrame {
    fn drop(&mut self) {
        recycle(&mut self.bytes);
    }
}

impl FileFrame {
    /// The bytes for writing, with a capacity of at least `len`. They are copied if somebody still reads them.
    pub fn bytes_mut(&mut self, len: usize) -> &mut Vec<u8> {
        let shared = Arc::get_mut(&mut self.bytes).is_none();
        if shared || len > self.bytes.capacity() {
            let len = len.max(self.bytes.len());
            let mut bytes = new_buffer(len);
            bytes.extend_from_slice(&self.bytes);
            recycle(&mut std::mem::replace(&mut self.bytes, Arc::new(bytes)));
        }
        Arc::make_mut(&mut self.bytes)
    }

    pub fn has(&self, block: usize) -> bool {
        self.written[block / 64] >> (block % 64) & 1 == 1
    }

    /// The blocks that were written.
    pub fn blocks(&self) -> impl Iterator<Item = usize> + '_ {
        (0..BLOCKS).filter(|b| self.has(*b))
    }

    /// Forgets the hashes of blocks whose bytes change.
    pub fn forget_derived(&mut self, blocks: Range<usize>) {
        if let Some(hashes) = self.hashes.get_mut() {
            hashes[blocks].fill(Cell::new(0));
        }
    }

    /// The block's hash.
    pub fn hash(&self, block: usize) -> BlockHash {
        let known = &self.hashes.get_or_init(|| Box::new([const { Cell::new(0) }; BLOCKS]))[block];
        if known.get() == 0 {
            let behind = self.bytes.get(block * BLOCK..).unwrap_or_default();
            known.set(match behind.get(..BLOCK) {
                Some(bytes) => block_hash(bytes),
                None if behind.is_empty() => *ZERO_BLOCK,
                None => block_hash(&[behind, &[0; BLOCK][behind.len()..]].concat()),
            });
        }
        known.get()
    }

    /// A block's bytes, for writing.
    pub fn block(&mut self, block: usize) -> &mut [u8] {
        self.written[block / 64] |= 1 << (block % 64);
        self.forget_derived(block..block + 1);
        let (from, to) = (block * BLOCK, (block + 1) * BLOCK);
        let bytes = self.bytes_mut(to);
        if bytes.len() < to {
            zero_fill(bytes, to);
        }
        &mut bytes[from..to]
    }

    /// Writes whole blocks from `block` on.
    pub fn put(&mut self, block: usize, chunk: &[u8]) {
        let (from, to) = (block * BLOCK, block * BLOCK + chunk.len());
        (block..to / BLOCK).for_each(|b| self.written[b / 64] |= 1 << (b % 64));
        // If hashes were needed before they will be again, and the bytes are in the CPU's cache now.
        if let Some(hashes) = self.hashes.get() {
            hashes[block..].iter().zip(chunk.chunks(BLOCK)).for_each(|(known, chunk)| known.set(block_hash(chunk)));
        }
        let bytes = self.bytes_mut(to);
        if bytes.len() < from {
            zero_fill(bytes, from);
        }
        let (over, behind) = chunk.split_at(chunk.len().min(bytes.len() - from));
        // Most of a superblock is zeros, before and after. Memory that does not change is not written.
        for (old, new) in bytes[from..].chunks_mut(BLOCK).zip(over.chunks(BLOCK)) {
            if old[..new.len()] != *new {
                old[..new.len()].copy_from_slice(new);
            }
        }
        bytes.extend_from_slice(behind);
    }

    /// Makes the block one that was never written. It reads as zeros.
    pub fn forget(&mut self, block: usize) {
        if self.has(block) {
            self.block(block).fill(0);
            self.written[block / 64] &= !(1 << (block % 64));
        }
    }
}

/// Appends zeros up to a length, a block at a time, because an unoptimized build would go byte by byte.
pub fn zero_fill(bytes: &mut Vec<u8>, to: usize) {
    while bytes.len() < to {
        bytes.extend_from_slice(&[0; BLOCK][..BLOCK.min(to - bytes.len())]);
    }
}
