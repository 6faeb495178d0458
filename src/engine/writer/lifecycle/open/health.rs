//! Gathers the health of an open volume from its parts and its disks.

use crate::base::lsn::{Lsn, Slot};
use crate::engine::disk::file::IoMeter;
use crate::engine::slot::disk_usage::{self, SlotUsage};
use crate::engine::slot::placement::{az_health, disk_health};
use crate::engine::snapshots::report;
use crate::engine::writer::lifecycle::open::OpenVolume;
use crate::health::{DURABILITY, Health, Holder, SlotHealth};
use std::sync::atomic::{AtomicU64, Ordering};

impl OpenVolume {
    pub fn health(&self) -> Health {
        let writer = &self.writer;
        if !writer.reads.is_here() {
            return Health::in_forked_child(writer.geometry.volume, writer.epoch);
        }
        // Drop the shared views, so that they are not counted as open once their readers have ended.
        writer.views.drop_shared();
        let tail = writer.log_buffer.tail();
        let (log_bytes, log_bytes_max) = writer.replication.log_bytes(tail);
        let checkpointing = writer.checkpointer.is_running();
        let space = writer.space();
        let members = self.member_server.members(writer.tickets.vdl());
        let facts = writer.replication.health_facts();
        let slots = Slot::ALL.map(|slot| {
            let meter = self.real.as_ref().map(|real| &real.workers.dir(slot).meter);
            let meter = meter.or(self.memory.as_ref().map(|memory| &memory.slots.meters[slot.index()]));
            let count = |of: fn(&IoMeter) -> &AtomicU64| meter.map_or(0, |m| of(m).load(Ordering::Relaxed));
            let own = &facts.slots[slot.index()];
            SlotHealth {
                slot,
                path: self.slot_path(slot),
                away: own.away,
                fault: own.fault.clone(),
                scl: own.cursor,
                gaps: own.gaps.clone(),
                full: own.is_full,
                write_calls: count(|m| &m.writes),
                bytes_written: count(|m| &m.bytes_written),
                bytes_read: count(|m| &m.bytes_read),
                punches_refused: count(|m| &m.punches_refused),
                faults: own.faults,
            }
        });
        let (memory_bytes, memory_bytes_max) = writer.memory();
        let sealing = report::sealing(writer.key_store(), &facts.kept, &writer.timeline.retention(), tail);
        let mut health = Health {
            conditions: Vec::new(),
            caught_up: None,
            sealing,
            members,
            commits: writer.commit_timer.times(),
            slots: slots.to_vec(),
            azs: self.real.as_ref().map(|real| az_health(&real.azs)).unwrap_or_default(),
            disks: self.azs().map(|azs| disk_health(azs, &slots)).unwrap_or_default(),
            shared_devices: self.real.as_ref().map(|real| real.azs.shared_devices()).unwrap_or_default(),
            holder: (!writer.tickets.is_over()).then(|| Holder {
                pid: std::process::id(),
                epoch: writer.epoch,
                inherited: false,
            }),
            volume: writer.geometry.volume,
            epoch: writer.epoch,
            vcl: facts.vcl,
            vdl: facts.vdl,
            tail,
            manifest: facts.manifest,
            redo: facts.redo,
            page_size: writer.geometry.page_size,
            block_size: writer.geometry.block_size,
            pg_size: writer.geometry.pg_size,
            io: self.io,
            durability: DURABILITY,
            memory_bytes,
            memory_bytes_max,
            log_bytes,
            log_bytes_max,
            space_waits: writer.committer.space_waits(),
            checkpointing,
            space,
            debt: None,
            device_bytes: 0,
            cold: Default::default(),
            history: report::health(&writer.timeline.retention()),
            views: writer.reads.views.lock().count(),
            bad_copies: writer.reads.pages.reader.source.bad_copies.load(Ordering::Relaxed),
            repair: facts.repair,
            recovery_bytes: self.recovery_bytes,
            rescue: None,
            limits: self.real.as_ref().map_or_else(Vec::new, |real| real.workers.limits().now()),
            ended: writer.tickets.ended().map(|e| e.to_string()),
            backup: None,
            synchronous: facts.lease,
            upstream: facts.upstream,
        };
        // A disk may hang, so no lock is held here.
        if let Some(sealing) = &mut health.sealing {
            report::ignore_log_without_pages(sealing, &writer.reads.pages.reader);
        }
        health.backup = writer.backup.health(&facts.kept);
        if let Some(upstream) = &mut health.upstream {
            upstream.trouble = writer.replication.fetch_error();
        }
        health.conditions = self.conditions();
        let usage = SlotUsage::of(self.azs().into_iter().flat_map(|azs| azs.slots()));
        (health.device_bytes, health.cold) = disk_usage::of_volume(&usage, writer.replication.cold());
        health.cold.bytes_left = writer.replication.bytes_to_code(Lsn::MAX);
        health.cold.trouble = writer.replication.coding_problem();
        if let Some(memory) = &self.memory {
            health.device_bytes = memory.slots.files.iter().map(|files| files.bytes()).sum();
        }
        health
    }
}
