//! Plain values that describe the replicator at one moment. A caller copies them under the replicator's lock, and can
//! then make decisions without holding the lock.

use crate::base::lsn::{Lsn, SLOTS, Slot, SlotSet};
use crate::base::sync::Arc;
use crate::engine::checkpoint::freed::FreedRanges;
use crate::engine::cleaner::allowance;
use crate::engine::format::superblock::ColdSetting;
use crate::engine::quorum::WRITE_QUORUM;
use crate::engine::quorum::epochs::EpochEntry;
use crate::engine::repair::damage::KnownDamage;
use crate::engine::writer::replicator::Replicator;
use crate::health::{Away, FaultCounts, Gap, RepairHealth, Upstream};
use std::time::Duration;

/// Everything that the cleaner needs to know about the slots.
pub struct SpaceFacts {
    /// The address ranges of all epochs, minus the freed ranges.
    pub kept: Arc<[EpochEntry]>,
    /// The ranges of the log that are freed, according to the newest manifest that the superblocks reference.
    pub freed: Arc<FreedRanges>,
    /// The redo point of the manifest that the superblocks reference, or are about to reference.
    pub redo: Lsn,
    /// No write of an earlier process can land on a live slot any more.
    pub is_quiet: bool,
    pub has_all_slots: bool,
    /// Fewer than four live slots can allocate more space.
    pub is_short_of_space: bool,
    /// See [`allowance::spare_bytes`].
    pub spare_bytes: Option<u64>,
    /// A live slot has ranges to punch, or is punching.
    pub has_ranges_to_punch: bool,
    /// Whether a live slot has yet to punch log that this process's checkpoints have freed.
    pub has_new_ranges_to_punch: bool,
    /// The ranges of log of which no reachable slot has a good copy.
    pub no_copy: Vec<Gap>,
    /// A restore still fetches log from its bucket.
    pub is_restoring: bool,
    pub cold: ColdSetting,
    pub coding: CodingStatus,
}

/// The status of erasure coding. The default describes a volume that has never used it.
#[derive(Clone, Copy, Default)]
pub struct CodingStatus {
    /// Whether erasure coding has work that it can do now.
    pub is_active: bool,
    /// Whether newly written log can be erasure coded, because all six slots receive it.
    pub codes_new_log: bool,
    /// Whether a stripe is being erasure coded, or is ready to be. A stripe is not ready if it must first wait for
    /// other work that needs space.
    pub has_stripe_to_code: bool,
    /// Space is short, and a checkpoint would let one more stripe be coded.
    pub needs_checkpoint: bool,
    /// No stripe above this address is known to have fragments.
    pub coded_below: Lsn,
}

impl CodingStatus {
    /// Whether erasure coding is about to free space.
    pub fn frees_space(&self) -> bool {
        self.has_stripe_to_code || self.needs_checkpoint
    }
}

/// The facts about the slots that the volume's health and its conditions report.
pub struct HealthFacts {
    pub slots: [SlotFacts; SLOTS],
    pub live: SlotSet,
    pub vcl: Lsn,
    pub vdl: Lsn,
    /// The address of the newest manifest.
    pub manifest: Lsn,
    pub redo: Lsn,
    /// The address ranges of all epochs, minus the freed ranges.
    pub kept: Arc<[EpochEntry]>,
    pub repair: RepairHealth,
    pub damage: KnownDamage,
    /// The lease period. It is set if the superblocks say that the volume uses synchronous commit.
    pub lease: Option<Duration>,
    /// How long the bucket has kept commits waiting.
    pub bucket_wait: Duration,
    /// The bucket from which a restore still has to fetch log.
    pub upstream: Option<Upstream>,
}

/// The state of one slot.
pub struct SlotFacts {
    /// Why the slot is unavailable.
    pub away: Option<Away>,
    /// The last error of the slot, if it is unavailable.
    pub fault: Option<String>,
    pub cursor: Option<Lsn>,
    pub gaps: Vec<Gap>,
    /// The slot has no space for new log, or for filling its gaps.
    pub is_full: bool,
    pub faults: FaultCounts,
}

impl Replicator {
    pub fn space_facts(&self) -> SpaceFacts {
        let copies = &self.copies;
        let live = copies.quorum.live();
        let free_bytes = live.iter().map(|slot| (slot.index(), copies.disk.free_bytes(slot)));
        SpaceFacts {
            kept: copies.kept.clone(),
            freed: copies.freed.clone(),
            redo: copies.redo(),
            is_quiet: copies.is_quiet(),
            has_all_slots: live == SlotSet::ALL,
            is_short_of_space: live.minus(copies.full()).len() < WRITE_QUORUM,
            spare_bytes: allowance::spare_bytes(free_bytes, &copies.mounts),
            has_ranges_to_punch: self.punching.is_busy(copies),
            has_new_ranges_to_punch: self.punching.has_new_ranges(copies),
            no_copy: self.repair.damage(copies).no_copy,
            is_restoring: copies.upstream().is_some(),
            cold: copies.cold(),
            coding: self.coding.status(copies),
        }
    }

    pub fn health_facts(&self) -> HealthFacts {
        let copies = &self.copies;
        let full_for_new_log = self.space.reported_full(copies);
        let slot_facts = |slot| SlotFacts {
            away: copies.away(slot),
            fault: self.rejoining.fault(slot, copies),
            cursor: copies.quorum.cursor(slot),
            gaps: copies.quorum.gaps(slot),
            is_full: full_for_new_log.contains(slot) || self.repair.is_full(slot, copies),
            faults: copies.faults.record().faults[slot.index()],
        };
        let (manifest, redo) = copies.manifest();
        HealthFacts {
            slots: Slot::ALL.map(slot_facts),
            live: copies.quorum.live(),
            vcl: copies.quorum.vcl(),
            vdl: copies.quorum.vdl(),
            manifest,
            redo,
            kept: copies.kept.clone(),
            repair: self.repair.health(copies),
            damage: self.repair.damage(copies),
            lease: copies.commit_setting().lease,
            bucket_wait: self.acknowledger.bucket_wait(),
            upstream: copies.upstream().cloned(),
        }
    }
}
