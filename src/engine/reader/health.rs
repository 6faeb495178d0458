//! Reports the health of a volume that is open for reading, from its superblocks and the end of its log.

use crate::base::lsn::{Lsn, SLOTS, Slot, format};
use crate::base::time::micros_of;
use crate::engine::checkpoint::freed;
use crate::engine::disk::file::IoMeter;
use crate::engine::format::record;
use crate::engine::format::superblock::Superblock;
use crate::engine::quorum::epochs::{EpochEntry, extent_count};
use crate::engine::reader::ReadOnlyVolume;
use crate::engine::recovery::open::RecoveredState;
use crate::engine::slot::disk_usage::{self, SlotUsage};
use crate::engine::slot::placement::{az_health, disk_health};
use crate::engine::slot::reserve::REMOVALS_FREE_SPACE_MIN;
use crate::engine::slot::side::stored_conditions;
use crate::engine::slot::{fork_backup, lock_files};
use crate::engine::snapshots::{report, unshipped};
use crate::error::SlotFault;
use crate::health::BackupHealth;
use crate::health::condition::{ConditionKind, in_order};
use crate::health::facts::Facts;
use crate::health::roles::LeaseLoss;
use crate::health::{DURABILITY, Gap, Health, RepairHealth, Rescue, SlotHealth, Space, panics};
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

impl ReadOnlyVolume {
    /// Estimates how much of the log is live. A reader takes no samples, so it counts one image for each page of the
    /// manifest, and all that was written since.
    pub(super) fn space(&self) -> Space {
        let allocated = freed::bytes_in(&self.recovered.kept(), Lsn::NONE, self.recovered.log_end.end);
        let page = record::encoded_len(self.recovered.survey.geometry.page_size as usize, false);
        let RecoveredState { manifest, lsn, .. } = self.recovered.newest();
        let live = if lsn.is_none() || self.recovered.survey.key_store.is_locked() {
            allocated
        } else {
            let since_redo = self.recovered.log_end.end - manifest.redo.min(self.recovered.log_end.end);
            (manifest.pages * page + since_redo).min(allocated)
        };
        Space { allocated, live, dead: allocated - live, ..Space::default() }
    }

    fn slot_health(&self, slot: Slot, usage: Option<SlotUsage>) -> SlotHealth {
        let r = &self.recovered;
        let fault = r.survey.fault_text(slot);
        let lacks = r.log_end.tail.iter().find(|(b, _)| r.seen.get(b).is_none_or(|s| !s.complete.contains(slot)));
        let scl = lacks.map_or(r.log_end.vcl, |(begin, _)| *begin);
        let real = self.real_slots();
        let meter = real.map(|(workers, _)| &workers.dir(slot).meter);
        let count = |of: fn(&IoMeter) -> &AtomicU64| meter.map_or(0, |m| of(m).load(Ordering::Relaxed));
        SlotHealth {
            slot,
            path: match real {
                Some((_, azs)) => azs.slot(slot),
                None => format!("simulated/slot-{slot}").into(),
            },
            away: None,
            scl: fault.is_none().then_some(scl),
            // With less free space a writer cannot enlarge its reserve, and may refuse every insert.
            full: fault.is_none() && usage.is_some_and(|usage| usage.is_full(REMOVALS_FREE_SPACE_MIN)),
            fault,
            gaps: self.gaps_of(slot),
            write_calls: count(|m| &m.writes),
            bytes_written: count(|m| &m.bytes_written),
            bytes_read: count(|m| &m.bytes_read),
            punches_refused: count(|m| &m.punches_refused),
            faults: r.survey.disks().faults[slot.index()],
        }
    }

    /// The gaps of a slot: the gaps found when the volume was opened, and the gaps that the newest superblock lists.
    /// The slot's own superblock counts too if it has the same epoch, because a slot that has just rejoined gets the
    /// updated superblock before the other slots.
    fn gaps_of(&self, slot: Slot) -> Vec<Gap> {
        let survey = &self.recovered.survey;
        let newest = survey.newest_superblock();
        let own = survey.files(slot).and_then(|f| f.newest());
        let mut gaps = self.missing[slot.index()].clone();
        let current = newest.iter().chain(&own).filter(|s| newest.is_some_and(|n| n.number == s.number));
        for (_, gap) in current.flat_map(|s| &s.gaps).filter(|(s, _)| *s == slot) {
            gaps.add(*gap);
        }
        gaps.as_slice().to_vec()
    }

    /// The report of a rescue: the readable slots of this volume, and the LSN up to which commits were acknowledged.
    fn rescue(&self) -> Rescue {
        let survey = &self.recovered.survey;
        let log_end = &self.recovered.log_end;
        // Compare `vdl_floor` with `vcl` and not with `end`, the end of the last commit. After a clean close,
        // `vdl_floor` may include the padding after that commit, and so exceed `end` although nothing is missing.
        let is_all_here = log_end.vdl_floor <= log_end.vcl;
        let acknowledged = if is_all_here { log_end.vdl_floor.min(log_end.end) } else { log_end.vdl_floor };
        Rescue { slots: survey.ours().iter().collect(), acknowledged }
    }

    /// The health of the backup, from the fence, or else from the backup's note. `None` if the volume has
    /// neither.
    fn backup_health(&self) -> Option<BackupHealth> {
        let (_, azs) = self.real_slots()?;
        let note = azs.backup.fence.as_ref().or(azs.backup.note.as_ref())?;
        let now_us = micros_of(crate::base::time::wall_now());
        let age = unshipped::age(&self.reads.pages.reader, note, self.settled, now_us);
        // Report no backup lag under synchronous commit. The bucket then has all log except unsettled commits, even if
        // the backup note is out of date.
        let is_synchronous = self.recovered.survey.lease().is_some() && !note.acknowledged.is_none();
        let lag = if is_synchronous { Duration::ZERO } else { age.unwrap_or_default() };
        Some(unshipped::health(note, lag, &self.recovered.kept(), self.settled))
    }

    /// The volume's health, derived from the superblocks and the end of the log.
    pub fn health(&self) -> Health {
        let r = &self.recovered;
        let geometry = &r.survey.geometry;
        if !self.reads.is_here() {
            return Health::in_forked_child(geometry.volume, r.choice.decision.number);
        }
        let real = self.real_slots();
        let usage = SlotUsage::of(real.into_iter().flat_map(|(_, azs)| azs.slots()));
        let (device_bytes, cold) = disk_usage::of_volume(&usage, r.survey.cold());
        let slots = Slot::ALL.map(|slot| self.slot_health(slot, usage.get(slot.index()).copied().flatten()));
        let mut health = Health {
            conditions: Vec::new(),
            caught_up: None,
            slots: slots.to_vec(),
            azs: real.map(|(_, azs)| az_health(azs)).unwrap_or_default(),
            disks: real.map(|(_, azs)| disk_health(azs, &slots)).unwrap_or_default(),
            shared_devices: real.map(|(_, azs)| azs.shared_devices()).unwrap_or_default(),
            // Check only AZs with this volume's slots. A lock in another volume's AZ is irrelevant, and a hung AZ would
            // block the call.
            holder: real.and_then(|(_, azs)| lock_files::holder(&azs.only(r.survey.ours())).0),
            volume: geometry.volume,
            epoch: r.choice.decision.number,
            vcl: r.log_end.vcl,
            vdl: r.log_end.end,
            tail: r.log_end.vcl,
            manifest: r.named.0,
            redo: r.named.1,
            page_size: geometry.page_size,
            block_size: geometry.block_size,
            pg_size: geometry.pg_size,
            io: if real.is_some() { "threads" } else { "simulated" },
            durability: DURABILITY,
            memory_bytes: self.reads.memory(),
            memory_bytes_max: 0,
            space: self.space(),
            debt: None,
            cold,
            device_bytes,
            log_bytes: extent_count(&r.kept(), r.log_end.vcl) * format::EXTENT,
            log_bytes_max: format::EXTENTS_MAX * format::EXTENT,
            space_waits: 0,
            checkpointing: false,
            history: report::health(&self.past),
            views: self.reads.views.lock().count(),
            bad_copies: self.reads.pages.reader.source.bad_copies.load(Ordering::Relaxed),
            repair: r.survey.newest_superblock().map(|s| repair_health(s, &slots, &r.kept())).unwrap_or_default(),
            recovery_bytes: r.bytes_read,
            sealing: report::sealing(&r.survey.key_store, &r.kept(), &self.past, r.log_end.end),
            rescue: self.is_rescue.then(|| self.rescue()),
            limits: real.map_or_else(Vec::new, |(workers, _)| workers.limits().now()),
            ended: None,
            members: Vec::new(),
            commits: Default::default(),
            backup: self.backup_health(),
            synchronous: r.survey.primary_lease(),
            upstream: r.survey.upstream().cloned(),
        };
        health.repair.scrubbed = r.survey.disks().scrubbed();
        if let Some(sealing) = &mut health.sealing {
            report::ignore_log_without_pages(sealing, &self.reads.pages.reader);
        }
        let azs = real.map(|(_, azs)| azs.only(r.survey.ours()));
        let is_fork_of_standby = geometry.is_fork && health.upstream.as_ref().is_some_and(|upstream| upstream.follows);
        let facts = Facts {
            // Also check for leftover lock files. A writer that was running when this reader opened the volume may have
            // closed it cleanly since.
            is_unclosed: !r.clean
                && health.holder.is_none()
                && azs.as_ref().is_some_and(|azs| lock_files::is_left(azs, health.epoch)),
            is_fenced: azs.as_ref().is_some_and(|azs| azs.backup.fence.is_some()),
            is_switching: azs.iter().flat_map(|azs| &azs.backup.fence).any(|fence| fence.is_switching()),
            lease_loss: azs
                .iter()
                .flat_map(|azs| &azs.backup.note)
                .any(|note| note.is_away)
                .then_some(LeaseLoss::Bucket),
            is_held: health.holder.is_some()
                || is_fork_of_standby && azs.as_ref().is_some_and(fork_backup::is_parent_held),
            has_blank: r.survey.faults().0.iter().any(|(_, fault)| matches!(fault, SlotFault::Blank)),
            weak_layout: azs.as_ref().and_then(|azs| azs.weakness()),
            ..Facts::on_slots(&health)
        };
        let has_bucket = health.backup.is_some() || health.upstream.is_some();
        let damage = azs.iter().flat_map(|azs| stored_conditions::read_of(azs, stored_conditions::OF_DAMAGE));
        let findings = azs.iter().flat_map(|azs| stored_conditions::read_of(azs, stored_conditions::FINDINGS));
        // A former primary has the indexes of its successor.
        let is_standby = health.upstream.as_ref().is_some_and(|upstream| upstream.follows);
        let findings = findings.filter(|found| !is_standby || found.kind() != Some(ConditionKind::IndexesOutdated));
        let recorded =
            damage.chain(findings).chain(self.lost_log(&slots)).map(|condition| facts.with_fitting_action(condition));
        let found = facts.conditions(crate::base::time::wall_now());
        let found: Vec<_> = found.into_iter().chain(recorded).collect();
        let of_backup = match &azs {
            Some(azs) if has_bucket && facts.is_fenced => stored_conditions::read_when_fenced(azs),
            Some(azs) if has_bucket => stored_conditions::read(azs),
            _ => Vec::new(),
        };
        health.conditions = in_order(found.into_iter().chain(of_backup).chain(panics::first()));
        health
    }
}

/// The progress of repair, as recorded in a superblock.
fn repair_health(superblock: &Superblock, slots: &[SlotHealth], history: &[EpochEntry]) -> RepairHealth {
    let in_gaps = slots
        .iter()
        .flat_map(|s| &s.gaps)
        .fold(0, |sum: u64, gap| sum.saturating_add(freed::bytes_in(history, gap.from, gap.to)));
    let unchecked =
        freed::bytes_in(history, superblock.unchecked.from, superblock.unchecked.to).saturating_mul(SLOTS as u64);
    RepairHealth {
        bytes_left: in_gaps.saturating_add(unchecked),
        unchecked: superblock.unchecked,
        scrub_at: superblock.scrub.at,
        ..RepairHealth::default()
    }
}
