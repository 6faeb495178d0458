//! Methods whose callers in `volume` and `backup` do not use the parts' handles yet.

use crate::base::lsn::{Lsn, SlotSet};
use crate::engine::format::superblock::{ColdSetting, CommitSetting};
use crate::engine::writer::replicator::Replicator;
use std::time::Duration;

#[allow(dead_code, reason = "which of them are called depends on the features")]
impl Replicator {
    pub fn cold(&self) -> ColdSetting {
        self.replicas.cold()
    }
    pub fn full(&self) -> SlotSet {
        self.replicas.full()
    }
    pub fn manifest(&self) -> (Lsn, Lsn) {
        self.replicas.manifest()
    }
    pub fn commit_setting(&self) -> CommitSetting {
        self.replicas.commit_setting()
    }
    pub fn upstream(&self) -> Option<&crate::health::Upstream> {
        self.replicas.upstream()
    }
    pub fn repair_health(&self) -> crate::health::RepairHealth {
        self.health_facts().repair
    }
    pub fn reserves_for_removals(&self) -> bool {
        self.space.reserves_for_removals()
    }
    pub fn reserve_for_removals(&mut self, bytes: u64, now: Duration) {
        self.space().reserve_for_removals(bytes, now)
    }
    pub fn reserve_for_merges(&mut self, bytes: u64, now: Duration) {
        self.space().reserve_for_merges(bytes, now)
    }
    pub fn reserve_for_runs(&mut self, bytes: u64, now: Duration) {
        self.space().reserve_for_runs(bytes, now)
    }
    #[cfg(feature = "mount")]
    pub fn offer_space(&mut self, end: Lsn, now: Duration) {
        self.space().offer(end, now)
    }
    pub fn can_begin_round(&mut self) -> bool {
        self.superblocks().can_begin_round()
    }
    pub fn begin_round(&mut self, manifest: Option<(Lsn, Lsn)>, clean: Option<Lsn>) {
        self.superblocks().begin_round(manifest, clean)
    }
    pub fn repair_outcome(&mut self) -> Option<bool> {
        self.repair().outcome()
    }
    pub fn pace_scrub(&mut self, wall_us: u64, period: Duration) -> Option<Duration> {
        self.repair().pace_scrub(wall_us, period)
    }
    pub fn scrub_now(&mut self, wall_us: u64) {
        self.repair().scrub_now(wall_us)
    }
    pub fn pause_repair(&mut self, paused: bool) {
        self.repair().pause(paused)
    }
    #[cfg(feature = "backup")]
    pub fn upstream_moved(&mut self, url: &str) {
        self.repair().upstream_moved(url)
    }
}
