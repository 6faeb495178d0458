//! Replays the groups of the log to produce states that can be read. Each manifest begins a new `PageIndex`, which
//! consists of the manifest's page table and an overlay with the changes since its redo point.

use crate::base::bugs::seeded_bug;
use crate::base::lsn::{Lsn, PageId, format};
use crate::engine::checkpoint::manifest::Manifest;
use crate::engine::checkpoint::retention::NO_STAMPS;
use crate::engine::follower::groups::GroupSource;
use crate::engine::follower::{Follower, Shown};
use crate::engine::format::record::RecordKind;
use crate::engine::quorum::epochs::EpochEntry;
use crate::engine::recovery::recover::{KnownLog, decode_manifest};
use crate::engine::recovery::redo::{index_of, version_of};
use crate::engine::recovery::scan::LoggedChange;
use crate::error::{FollowError, ReadError};
use std::sync::Arc;

/// The maximum amount of log that one call reads beyond the acknowledged address.
const AHEAD_MAX: u64 = 4 * format::LAL;

pub(super) struct Replay {
    source: GroupSource,
    /// The address of the next group to read. `epoch` is the epoch of the previous group.
    next: Lsn,
    epoch: u64,
    /// The address from which an opener can continue to scan the log. It is either the start of the epoch, or the
    /// address of a group in which an MTR ends at or below `state.lsn`.
    resume: Lsn,
    /// The page changes in the log between `from` and `next`. The list reaches back two checkpoints, because the
    /// superblocks may still reference the older of the two.
    changes: Vec<LoggedChange>,
    from: Lsn,
    /// How many of `changes` have been applied to `state`.
    applied: usize,
    /// The end of the last MTR that was read.
    complete: Lsn,
    /// The end of an MTR that no later epoch can discard.
    pub acknowledged: Lsn,
    /// The lowest and highest commit time since each of the last three manifests, oldest manifest first.
    stamps: [(u64, u64); 3],
    state: Shown,
    /// Cached page versions that the last applied changes have replaced, as pairs of the old and the new address.
    replaced: Vec<(Lsn, Lsn)>,
    /// True if the replay has skipped some log. `state` is then wrong until the replay reaches the next manifest.
    has_skipped: bool,
}

impl Replay {
    /// Starts a replay from the empty volume.
    pub fn new(source: GroupSource, EpochEntry { epoch, begin, .. }: EpochEntry) -> Replay {
        let first = Manifest::first(begin);
        let index = Arc::new(index_of(&first, &[], begin));
        let past = Arc::new(first.past_at(Lsn::NONE));
        Replay {
            source,
            next: begin,
            epoch,
            resume: begin,
            changes: Vec::new(),
            from: begin,
            applied: 0,
            complete: begin,
            acknowledged: begin,
            stamps: [NO_STAMPS; 3],
            state: Shown { lsn: begin, epoch, rewound_at: Lsn::NONE, index, past },
            replaced: Vec::new(),
            has_skipped: false,
        }
    }

    pub fn state(&self) -> &Shown {
        &self.state
    }

    /// Moves the replay forward to `redo`, but only if the replay's page table is older than that, and so may have been
    /// freed. `redo` is the redo point of a manifest that the superblocks reference.
    pub fn skip_to(&mut self, redo: Lsn) {
        if self.state.index.redo < redo {
            self.changes.clear();
            self.next = redo;
            self.resume = redo;
            self.from = redo;
            self.complete = redo;
            self.epoch = 0;
            self.applied = 0;
            self.has_skipped = true;
        }
    }

    /// Replays the log, and advances the visible state to `acknowledged`. With `reads_ahead`, also reads the later
    /// groups that a slot already has.
    pub fn advance(&mut self, follower: &Follower, acknowledged: Lsn, reads_ahead: bool) -> Result<(), FollowError> {
        let pages = &follower.reads.pages;
        let history = follower.history();
        self.acknowledged = self.acknowledged.max(acknowledged).max(history.last().begin);
        let until = if reads_ahead { self.acknowledged + AHEAD_MAX } else { self.acknowledged };
        loop {
            // If the epoch has ended, discard any page changes beyond its end. The follower may have read them before
            // it knew where the epoch ends.
            if let Some(ended) = history.entries().iter().rfind(|e| e.epoch == self.epoch && e.end <= self.next) {
                let end = ended.end;
                seeded_bug!(DroppedTailShown: end = Lsn::MAX);
                self.changes.retain(|change| change.end <= end);
                self.next = ended.end;
            }
            let entry = history.since(self.next)[0];
            self.epoch = entry.epoch;
            if self.next <= entry.begin {
                self.next = entry.begin;
                self.resume = entry.begin;
                self.complete = entry.begin;
            }
            if self.next == entry.end {
                continue;
            }
            self.apply(follower)?;
            if self.next >= until {
                return Ok(());
            }
            let exists = self.acknowledged.min(entry.end);
            let Some(mut group) = self.source.find(pages, self.next, entry.epoch, exists)? else { return Ok(()) };
            self.changes.append(&mut group.changes);
            self.stamps = self.stamps.map(|(low, high)| (low.min(group.stamps.0), high.max(group.stamps.1)));
            self.acknowledged = self.acknowledged.max(group.sum.vdl);
            if let Some(end) = group.sum.cpl_end {
                seeded_bug!(ShownBeforeProof: self.acknowledged = end;);
                self.complete = end;
                if end <= self.acknowledged {
                    self.resume = self.next;
                }
            }
            self.next = self.next + group.sum.header.len;
            seeded_bug!(HalfMtrShown: self.complete = self.next;);
        }
    }

    /// Applies the MTRs that have been read and are acknowledged, and makes the resulting state visible.
    fn apply(&mut self, follower: &Follower) -> Result<(), ReadError> {
        let end = self.complete.min(self.acknowledged);
        let seen = follower.seen();
        // Only existing views need old page versions, because any new view reads the newest visible state, `seen`.
        let pages = &follower.reads.pages;
        let pins = follower.reads.views.lock().pins();
        // An old page version stays cached until the next version has been built from it, and as long as a view reads
        // it.
        let is_obsolete =
            |(old, new): &(Lsn, Lsn)| pages.is_cached(*new) && !pins.iter().any(|pin| old < pin && pin <= new);
        for (old, _) in self.replaced.drain(..).filter(is_obsolete) {
            pages.evict(old);
        }
        while let Some(change) = self.changes.get(self.applied).copied().filter(|change| change.end <= end) {
            if change.kind == RecordKind::Manifest {
                self.apply_manifest(follower, change)?;
            } else if !self.has_skipped {
                let old = self.state.index.current.newest(change.page).filter(|old| pages.is_cached(old.lsn));
                self.replaced.extend(old.map(|old| (old.lsn, change.lsn)));
                self.state.index.current.push(change.page, version_of(&change), seen, &pins);
            }
            self.applied += 1;
        }
        self.state.lsn = end;
        self.state.epoch = self.epoch;
        if !self.has_skipped && end >= seen {
            follower.shown.lock().clone_from(&self.state);
        }
        Ok(())
    }

    /// Switches to the page table of the manifest whose address is in `change`.
    fn apply_manifest(&mut self, follower: &Follower, change: LoggedChange) -> Result<(), ReadError> {
        let pages = &follower.reads.pages;
        let mut manifest = decode_manifest(change.lsn, &pages.record(PageId::ROOT, change.lsn, 4096)?)?;
        if manifest.redo < self.from {
            return Ok(());
        }
        seeded_bug!(RewindUnfollowed: if !manifest.rewound.is_none() { return Ok(()) });
        manifest.root.pending = pages.reader.pending(&manifest.root)?;
        let position = |lsn| self.changes[..self.applied].partition_point(|change| change.lsn < lsn);
        let redo = if manifest.rewound.is_none() { manifest.redo } else { change.lsn };
        seeded_bug!(LayerDroppedEarly: redo = change.lsn);
        let index = index_of(&manifest, &self.changes[position(redo)..self.applied], Lsn::MAX);
        self.from = self.from.max(self.state.index.redo);
        self.applied -= self.changes.drain(..position(self.from)).count();
        self.stamps = [self.stamps[1], self.stamps[2], NO_STAMPS];
        let past = manifest.past_at(change.lsn);
        self.state.rewound_at = self.state.rewound_at.max(past.last_rewind());
        self.state.index = Arc::new(index);
        self.state.past = Arc::new(past);
        let mut freed = follower.freed.lock();
        freed.retain(|(index, _)| index.strong_count() > 0);
        freed.push((Arc::downgrade(&self.state.index), Arc::new(manifest.freed)));
        self.has_skipped = false;
        Ok(())
    }

    pub fn known_log(&self) -> KnownLog {
        let to = self.resume;
        seeded_bug!(WarmFromVdl: to = self.state.lsn);
        let changes = self.changes.iter().take_while(|change| change.lsn < to).copied().collect();
        KnownLog { from: self.from, to, changes, stamps: self.stamps[0] }
    }
}
