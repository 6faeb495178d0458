//! One slot in a state of the exploration: its files by their meaning, and not by their bytes.

use crate::base::lsn::{Lsn, format};
use crate::engine::quorum::gaps::Gaps;
use crate::engine::quorum::log_end::LogEnd;
use crate::engine::quorum::vote::Join;
use crate::explore::rules::{ProtocolRule, Setting};
use crate::health::Gap;

/// A group, by its index in [`ModelWorld::groups`](super::state::ModelWorld).
pub type GroupId = u8;
/// An opener, by its index in [`ModelWorld::openers`](super::state::ModelWorld).
pub type OpenerId = u8;

/// The contents of a segment at a group's address.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Default)]
pub enum GroupState {
    #[default]
    Nothing,
    Garbage,
    /// Does not verify as a whole. But its header and a record that ends an MTR do, so they prove a VDL.
    Torn(GroupId),
    Whole(GroupId),
}

/// A group's address in a segment.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub struct LogCell {
    pub at: Lsn,
    /// The contents that survive a power cut.
    pub stable: GroupState,
    /// A write that has landed and was not flushed. Reads see it, and a power cut may take it.
    pub cached: Option<GroupId>,
}

impl LogCell {
    pub fn visible(&self) -> GroupState {
        self.cached.map_or(self.stable, GroupState::Whole)
    }
}

/// The superblock file `epoch-<n>`.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub struct EpochFile {
    /// The opener whose decision it is.
    pub by: OpenerId,
    pub join: Join,
    pub clean: Option<Lsn>,
    /// Neither of its two copies verifies.
    pub rotten: bool,
}

/// The file `tail-<n>`, with the groups in it that verify.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub struct TailFile {
    pub by: OpenerId,
    pub groups: Vec<GroupId>,
    /// It landed after its opener had died, and was not flushed. A power cut may take it.
    pub cached: bool,
}

/// A slot's files.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Default)]
pub struct ModelDisk {
    /// Bit n stands for the file `claim-<n>`.
    pub claims: u32,
    /// In the order of epochs.
    pub supers: Vec<EpochFile>,
    /// There is a segment file, if only an empty one.
    pub segment: bool,
    /// In the order of addresses.
    pub log: Vec<LogCell>,
    /// The addresses that were zeroed. Where no group lies they read as zeros, and are not a hole.
    pub zeroed: Gaps,
    pub tails: Vec<TailFile>,
}

impl ModelDisk {
    pub fn cell(&self, at: Lsn) -> Option<&LogCell> {
        self.log.iter().find(|c| c.at == at)
    }

    fn cell_mut(&mut self, at: Lsn) -> &mut LogCell {
        let i = self.log.partition_point(|c| c.at < at);
        if self.log.get(i).is_none_or(|c| c.at != at) {
            self.log.insert(i, LogCell { at, stable: GroupState::Nothing, cached: None });
        }
        self.segment = true;
        &mut self.log[i]
    }

    /// A durable write.
    pub fn put_stable(&mut self, at: Lsn, what: GroupState) {
        let cell = self.cell_mut(at);
        cell.stable = what;
        cell.cached = None;
    }

    /// A write that is durable only after a flush.
    pub fn put_cached(&mut self, at: Lsn, group: GroupId) {
        let cell = self.cell_mut(at);
        cell.cached = (cell.stable != GroupState::Whole(group)).then_some(group);
    }

    /// Flushes the segment that holds the address. A segment has one extent here, the smallest size.
    pub fn flush(&mut self, segment_of: Lsn) {
        let pg = segment_of.floor(format::EXTENT);
        for cell in self.log.iter_mut().filter(|c| c.at.floor(format::EXTENT) == pg) {
            if let Some(group) = cell.cached.take() {
                cell.stable = GroupState::Whole(group);
            }
        }
    }

    /// Restates `flush_all` of the engine's recovery.
    pub fn flush_what_was_read(&mut self, ruling: &LogEnd, setting: &Setting) {
        for (at, _) in &ruling.tail {
            self.flush(*at);
        }
        if !setting.breaks(ProtocolRule::FlushTailFiles) {
            for t in &mut self.tails {
                t.cached = false;
            }
        }
    }

    /// Whether a power cut could take something.
    pub fn has_cached(&self) -> bool {
        self.log.iter().any(|c| c.cached.is_some()) || self.tails.iter().any(|t| t.cached)
    }

    /// Writes a version of an epoch's superblock.
    pub fn put_super(&mut self, new: EpochFile) {
        match self.supers.iter_mut().find(|s| s.by == new.by) {
            Some(old) => *old = new,
            None => self.supers.push(new),
        }
        self.supers.sort_by_key(|s| s.by);
    }

    /// Writes groups into a tail file. An opener writes its file once, so all of it is cached or nothing is.
    pub fn put_tail(&mut self, by: OpenerId, groups: &[GroupId], cached: bool) {
        let i = self.tails.partition_point(|t| t.by < by);
        if self.tails.get(i).is_none_or(|t| t.by != by) {
            self.tails.insert(i, TailFile { by, groups: Vec::new(), cached });
        }
        let all = &mut self.tails[i].groups;
        all.extend(groups.iter().filter(|g| !all.contains(g)).copied().collect::<Vec<_>>());
        all.sort_unstable();
    }

    /// The groups in tail files.
    pub fn in_tails(&self) -> impl Iterator<Item = GroupId> {
        self.tails.iter().flat_map(|t| t.groups.iter().copied())
    }

    /// Whether the slot is empty, or holds only an unfinished formatting.
    pub fn is_blank(&self) -> bool {
        self.supers.iter().all(|s| s.rotten) && self.tails.is_empty() && !self.segment
    }
}

/// A write of zeros to a segment.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub struct ZerosInFlight {
    pub by: OpenerId,
    pub range: Gap,
    /// A successor had claimed the slot when it was sent.
    pub was_claimed: bool,
}

/// A write of a dead process, one that a power cut has met, or zeros. It may land at any time, or never.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub enum LateWrite {
    /// The groups of one epoch in an address range of the segment.
    Groups {
        by: OpenerId,
        from: Lsn,
        to: Lsn,
    },
    EpochFile(EpochFile),
    Tail(TailFile),
    Zeros(ZerosInFlight),
}

impl LateWrite {
    pub fn is_to_a_segment(&self) -> bool {
        matches!(self, LateWrite::Groups { .. } | LateWrite::Zeros(_))
    }
}

/// A slot, and the late writes to it.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Default)]
pub struct SlotView {
    pub disk: ModelDisk,
    /// An image of the slot, taken earlier.
    pub old: Option<Box<ModelDisk>>,
    pub late: Vec<LateWrite>,
    /// The stretches that superblocks list as its gaps, or as unchecked. Only a search with repairs lists any.
    pub gaps: Gaps,
    /// The slot was damaged. It counts as bad from then on.
    pub hurt: bool,
}
