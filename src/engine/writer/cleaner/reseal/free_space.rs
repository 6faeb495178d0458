//! Keeps re-encryption from filling the disks. This module gathers the facts for [`ResealWork`], and limits how much of
//! the log with old keys the cleaner rewrites at a time.

use super::Cleaner;
use crate::base::lsn::{Lsn, Slot, format};
use crate::engine::checkpoint::freed::bytes_in;
use crate::engine::cleaner::reseal_space::{ResealPace, ResealWork};
use crate::engine::quorum::epochs::EpochEntry;
use crate::engine::slot::disk_usage::SlotUsage;
use crate::engine::slot::placement::Azs;
use crate::engine::slot::reserve;
use crate::engine::writer::replicator::facts::SpaceFacts;
use crate::error::HistoryError;
use crate::health::Away;

/// A file system that holds live or full slots.
struct SlotsFileSystem {
    device: u64,
    slots: Vec<Slot>,
    free: u64,
    /// The smallest amount of space, in bytes, that any slot on this file system has preallocated ahead of the log.
    ahead: u64,
}

impl SlotsFileSystem {
    fn free_per_slot(&self) -> u64 {
        self.free / self.slots.len() as u64 + self.ahead
    }
}

impl Cleaner {
    /// The address up to which log with old keys may be cleaned now. Fails only if space is short and none is being
    /// freed.
    pub(super) fn reseal_limit(&self, below: Lsn, azs: &Azs) -> Result<Lsn, HistoryError> {
        let limit = self.state.lock().request.reseal_below;
        let kept = self.replication.space_facts().kept;
        let Some(next) = self.first_old(&self.state.lock(), &kept, below, format::FRAME) else { return Ok(below) };
        let is_step_done = self.is_freed_below(limit);
        let is_blocked = self.replication.space_facts().is_short_of_space;
        let is_at_rest = (is_step_done || is_blocked && self.is_freed_below(next.from)) && !self.codes_settled_log();
        let work = self.reseal_work(&kept, next.from, below);
        let Some(disk) = self.disks(azs, is_blocked).into_iter().min_by_key(SlotsFileSystem::free_per_slot) else {
            return Ok(below);
        };
        let pace = work.pace(disk.free_per_slot());
        self.replication.lock().space().allocate_sparingly(pace != ResealPace::AtOnce);
        let step = match pace {
            ResealPace::AtOnce => return Ok(below),
            ResealPace::Stop if is_at_rest => return Err(self.out_of_space(&disk, &work, &kept, azs)),
            ResealPace::Stop => work.unit(),
            ResealPace::Steps(step) => step,
        };
        let end = (next.from.floor(work.unit()) + step).min(below);
        Ok(if is_at_rest { end } else { end.min(limit) })
    }

    /// Requests erasure coding of all cold log regardless of its age, because that frees space. Returns whether coding
    /// is under way.
    fn codes_settled_log(&self) -> bool {
        let redo = self.checkpointer.redo();
        if !self.replication.coding_status().codes_new_log {
            return false;
        }
        self.replication.lock().coding().code_soon(redo);
        self.replication.poll();
        let coding = self.replication.coding_status();
        coding.is_active || coding.needs_checkpoint
    }

    fn reseal_work(&self, kept: &[EpochEntry], from: Lsn, below: Lsn) -> ResealWork {
        let left = bytes_in(kept, from, below);
        let live = left.min(self.live_bytes_max());
        let past = self.timeline.retention().clone();
        let pinned_below = past.pins.iter().map(|pin| pin.lsn).max().unwrap_or(from).clamp(from, below);
        let by_window = if past.window.time_us > 0 { past.window.bytes } else { 0 };
        let held = bytes_in(kept, from, pinned_below).saturating_add(by_window).min(live);
        let SpaceFacts { cold, coding, .. } = self.replication.space_facts();
        let growth = if !cold.is_on() {
            held
        } else if coding.codes_new_log {
            held / u64::from(cold.wanted.number().max(1))
        } else {
            live
        };
        ResealWork { left, growth, has_fragments: cold.is_on() }
    }

    /// Each slot's share of the free space on the fullest disk. None if no disk reports its size.
    pub fn free_bytes_per_slot(&self, azs: &Azs) -> Option<u64> {
        self.disks(azs, false).iter().map(SlotsFileSystem::free_per_slot).min()
    }

    /// Lists the file systems that hold the slots. If `is_blocked` is set, their preallocated space is counted as zero,
    /// because the cleaner re-encrypts nothing while slots are full.
    fn disks(&self, azs: &Azs, is_blocked: bool) -> Vec<SlotsFileSystem> {
        let mut disks: Vec<SlotsFileSystem> = Vec::new();
        for (slot, usage) in Slot::ALL.into_iter().zip(SlotUsage::of(azs.slots())) {
            let replicator = self.replication.lock();
            let allocated_to = match replicator.copies().away(slot) {
                None if !is_blocked => replicator.quorum().allocated_to(slot),
                None | Some(Away::Full) => Lsn::NONE,
                Some(_) => continue,
            };
            drop(replicator);
            let ahead = allocated_to.0.saturating_sub(self.core.log_buffer.tail().0);
            // Skip a slot whose directory or free space cannot be read: it is about to become unavailable, or its file
            // system reports no size.
            let Some(SlotUsage { device, free: Some(free), .. }) = usage else { continue };
            match disks.iter_mut().find(|disk| disk.device == device) {
                Some(disk) => {
                    disk.slots.push(slot);
                    disk.ahead = disk.ahead.min(ahead);
                }
                None => disks.push(SlotsFileSystem { device, slots: vec![slot], free, ahead }),
            }
        }
        disks
    }

    /// Builds the error for a disk that has too little space to re-encrypt the log. The required space in the error
    /// includes the space to refill the slots' reserves and to repair their gaps, because any new space goes there
    /// first.
    fn out_of_space(&self, disk: &SlotsFileSystem, work: &ResealWork, kept: &[EpochEntry], azs: &Azs) -> HistoryError {
        let tail = self.core.log_buffer.tail();
        let for_fragments = if work.has_fragments { reserve::cold_size(bytes_in(kept, Lsn::NONE, tail)) } else { 0 };
        let full_size = reserve::full_size(self.core.log_buffer.written_below(tail));
        let of_slot = |slot: &Slot| {
            let reserved = SlotUsage::of([azs.slot(*slot)])[0].unwrap_or_default().reserve;
            let gaps = self.replication.lock().quorum().gaps(*slot);
            let missing: u64 = gaps.iter().map(|gap| bytes_in(kept, gap.from, gap.to.min(tail))).sum();
            work.space_to_ask_for() + missing + (full_size + for_fragments).saturating_sub(reserved)
        };
        let needed = disk.slots.iter().map(of_slot).sum::<u64>().next_multiple_of(1 << 20);
        HistoryError::NoRoom { slot: disk.slots[0], needed, free: disk.free }
    }
}
