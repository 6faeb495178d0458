//! Reads what an opener needs to know about one slot: its superblocks, and the numbers in the names of its claims, tail
//! files and segments.

use crate::engine::disk::{SlotDir, SlotSite};
use crate::engine::format::file_name::FileName;
use crate::engine::format::superblock::{self, Superblock};
use crate::engine::slot::superblock_io;
use crate::error::SuperFault;
use std::io;

/// The files of one slot.
#[derive(Clone, Debug, Default)]
pub struct SlotFiles {
    /// The superblocks that verify, one for each epoch's file.
    pub superblocks: Vec<Superblock>,
    /// The superblocks that are ignored, because a copy of the volume has overwritten their log (I100).
    pub outdated: Vec<Superblock>,
    /// The highest epoch that the slot has a claim for. A superblock counts as a claim, even if it fails verification.
    pub claim: u64,
    /// Epochs of the tail files.
    pub tails: Vec<u64>,
    /// The numbers of the protection groups for which the slot has a segment or a file of fragments.
    pub segments: Vec<u64>,
    /// The length of the file `last-segment`, if it exists.
    pub last_segment: Option<u64>,
    /// Why a superblock was rejected.
    pub fault: Option<SuperFault>,
    /// The location of the slot's directory.
    pub site: SlotSite,
}

impl SlotFiles {
    /// The superblock of the highest epoch.
    pub fn newest(&self) -> Option<&Superblock> {
        self.superblocks.iter().max_by_key(|s| (s.number, s.version))
    }

    /// Whether the slot is empty, or holds only the files of an interrupted formatting.
    pub fn is_blank(&self) -> bool {
        // A slot with a superblock in a newer format is not blank: a newer release wrote it.
        let unfinished = self.fault.is_none_or(|f| f == SuperFault::Damaged);
        self.superblocks.is_empty() && unfinished && self.tails.is_empty() && self.segments.is_empty()
    }
}

pub fn read_files(dir: &dyn SlotDir) -> io::Result<SlotFiles> {
    let names = dir.list()?;
    let mut files = SlotFiles { site: dir.site()?, ..SlotFiles::default() };
    for name in names.iter().copied() {
        match name {
            FileName::Claim(n) => files.claim = files.claim.max(n),
            FileName::Tail(n) => files.tails.push(n),
            FileName::Segment(pg) | FileName::Cold(pg) => files.segments.push(pg),
            FileName::Reserve | FileName::LastSegment => (),
            FileName::Epoch(n) => {
                files.claim = files.claim.max(n);
                match Superblock::newest_of(superblock_io::read_super(dir, name)?) {
                    Ok(s) if s.number == n => files.superblocks.push(s),
                    // A superblock whose epoch differs from the number in its file's name is damaged, because no opener
                    // writes such a file.
                    Ok(_) => files.fault = Some(SuperFault::Damaged),
                    Err(fault) => files.fault = Some(fault),
                }
            }
        }
    }
    // A running writer raises this before it writes a superblock, so it must be read after them.
    if names.contains(&FileName::LastSegment) {
        files.last_segment = dir.last_segment()?;
    }
    if files.superblocks.is_empty() && !files.is_blank() {
        // Report a disk that fails its reads, rather than damaged files. `read_super` hides that: it reads around bad
        // blocks, and the blocks of the file that were never written can be read without the disk.
        for name in names.into_iter().filter(|name| matches!(name, FileName::Epoch(_))) {
            dir.read_shared(name, 0, 2 * superblock::PLACE)?;
        }
    }
    Ok(files)
}
