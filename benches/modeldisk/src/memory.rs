//! The bytes of the disks. Equal blocks that are written at about the same time share their memory, so six copies take
//! little more than one.

use std::hash::{DefaultHasher, Hasher};
use std::rc::Rc;

const BLOCK: usize = 4096;
const RECENT_BLOCKS: usize = 16 << 10;

pub struct Memory {
    blocks: Vec<Rc<[u8]>>,
    /// The last block that was written with each hash.
    recent: Vec<Rc<[u8]>>,
}

impl Memory {
    pub fn zeroed(bytes: usize) -> Self {
        let zeros: Rc<[u8]> = Rc::new([0; BLOCK]);
        Self { blocks: vec![zeros.clone(); bytes.div_ceil(BLOCK)], recent: vec![zeros; RECENT_BLOCKS] }
    }

    pub fn read(&self, at: usize, len: usize) -> Vec<u8> {
        let mut bytes = Vec::with_capacity(len);
        while bytes.len() < len {
            let next = at + bytes.len();
            let rest = &self.blocks[next / BLOCK][next % BLOCK..];
            bytes.extend_from_slice(&rest[..rest.len().min(len - bytes.len())]);
        }
        bytes
    }

    pub fn write(&mut self, mut at: usize, mut bytes: &[u8]) {
        while !bytes.is_empty() {
            let (part, rest) = bytes.split_at(bytes.len().min(BLOCK - at % BLOCK));
            self.blocks[at / BLOCK] = if part.len() == BLOCK {
                self.shared(part)
            } else {
                let mut block = self.blocks[at / BLOCK].to_vec();
                block[at % BLOCK..][..part.len()].copy_from_slice(part);
                self.shared(&block)
            };
            at += part.len();
            bytes = rest;
        }
    }

    fn shared(&mut self, block: &[u8]) -> Rc<[u8]> {
        // Samples are enough, because the blocks are compared.
        let mut hasher = DefaultHasher::new();
        block.chunks(512).for_each(|sector| hasher.write(&sector[..32]));
        let known = &mut self.recent[hasher.finish() as usize % RECENT_BLOCKS];
        if **known != *block {
            *known = block.into();
        }
        known.clone()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_write_to_shared_blocks_changes_only_its_own_bytes() {
        let mut memory = Memory::zeroed(4 * BLOCK);
        let mut plain = vec![0; 4 * BLOCK];
        for (at, len, byte) in [(0, 4 * BLOCK, 1), (100, 1, 2), (BLOCK - 512, 1024, 3)] {
            memory.write(at, &vec![byte; len]);
            plain[at..][..len].fill(byte);
            assert_eq!(memory.read(7, plain.len() - 7), plain[7..]);
        }
        assert!(Rc::ptr_eq(&memory.blocks[2], &memory.blocks[3]));
    }
}
