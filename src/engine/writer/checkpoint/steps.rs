//! The steps of one checkpoint, in the order of [`CheckpointPhase`]. Each step appends at most one MTR, and never
//! blocks.

use crate::base::bugs::seeded_bug;
use crate::base::lsn::format;
use crate::base::lsn::{Lsn, PageId};
use crate::engine::checkpoint::freed::{FreedRanges, LogRange};
use crate::engine::checkpoint::manifest::Manifest;
use crate::engine::checkpoint::page_table::{self, FANOUT, PageEntry, TableRoot};
use crate::engine::checkpoint::pending::{self, EntryChange, LeafChoice, PendingChanges, RUNS_MAX};
use crate::engine::checkpoint::records::CheckpointRecord;
use crate::engine::checkpoint::retention::{RestoreBase, Retention};
use crate::engine::page::cache::PageIndex;
use crate::engine::page::overlay::{Layer, PageVersion};
use crate::engine::seal::keyring::KeyList;
use crate::engine::writer::append::prepare::AppendError;
use crate::engine::writer::checkpoint::Checkpointer;
use crate::engine::writer::checkpoint::FrozenLayer;
use crate::engine::writer::past::retention_change::RetentionChange;
use crate::engine::writer::shared::WriterCore;
use crate::engine::writer::tickets::EndReason;
use crate::error::{HistoryError, KeyError, ReadError, WriteError};
use bytes::Bytes;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering;

/// The number of page table leaves that a checkpoint appends at once. A commit that follows them in the log waits for
/// at most these 64 KiB to be written.
const LEAVES_PER_STEP: usize = 4;

/// A checkpoint under way.
pub struct Checkpoint {
    /// The redo point: everything below is in this checkpoint, and a log group begins here.
    redo: Lsn,
    /// The frozen overlay layer whose changes this checkpoint writes to the page table; `None` for a rewind.
    frozen: Option<Arc<Layer>>,
    /// The changed entries of the page table, in the order of the pages.
    changes: Vec<EntryChange>,
    /// Which page table changes this checkpoint writes into leaves, and which it only logs as a sorted list (a *run*).
    choice: LeafChoice,
    /// The number of page table leaves appended so far. Once all leaves are written, this counts the appended records
    /// of `parts` instead.
    done: usize,
    /// The ranges of the log from which the cleaner has relocated all live pages. This checkpoint relocates the page
    /// table nodes that lie in them.
    cleaned: Vec<LogRange>,
    /// The ranges of the log that this checkpoint frees. The cleaner has emptied these ranges, recently or earlier, and
    /// no past state needs them.
    gives_back: Vec<LogRange>,
    freed: FreedRanges,
    /// The past states that are retained after this checkpoint, as its manifest will list them.
    past: Retention,
    wall_us: u64,
    age_us: u64,
    /// The state that a rewind restores; 0 for an ordinary checkpoint.
    rewound: Lsn,
    /// The rewind has already made the older state the current one.
    is_applied: bool,
    /// The page table leaves that must be rewritten because they lie in a range that the cleaner has emptied, in order.
    moving: Vec<u64>,
    /// The new page table root. The addresses of nodes and of logged lists of changes (*runs*) are added to it as they
    /// are appended.
    root: TableRoot,
    /// The records that list the page table changes that this checkpoint does not write into leaves.
    parts: Vec<CheckpointRecord>,
    /// Whether this checkpoint's list of page table changes that are not in leaves (its *run*) replaces all older such
    /// lists.
    replaces_runs: bool,
    /// The upper nodes of the page table that must be written, because they point to newly written leaves.
    uppers: BTreeMap<u64, Vec<u64>>,
    pages: u64,
    next_page: u64,
    phase: CheckpointPhase,
    /// The keys that the checkpoint's manifest lists.
    keys: Option<KeyList>,
}

enum CheckpointPhase {
    /// The checkpoint is searching for page table nodes that lie in log that the cleaner has emptied. The value is the
    /// number of upper nodes (the level above the leaves) searched so far.
    Cleaned(usize),
    Leaves,
    Uppers,
    /// Appends the *run*: the list of page table changes that are not in any leaf yet. It comes after the leaves,
    /// because it overrides only leaves at lower addresses.
    Run,
    Manifest,
    /// The manifest was appended at `at`, and is durable once VDL reaches `end`.
    Durable {
        at: Lsn,
        end: Lsn,
    },
    /// Superblocks that reference the manifest are being written.
    Referencing {
        at: Lsn,
    },
}

/// The result of one step of a checkpoint.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum CheckpointStep {
    /// The checkpoint's next step can follow at once.
    More,
    /// The checkpoint's next step has to wait for VDL, for space, or for a superblock write.
    Wait,
    Done,
}

impl Checkpoint {
    /// Starts a checkpoint by freezing the overlay's current layer. None if a layer is frozen already.
    pub fn begin(owner: &Checkpointer) -> Option<Checkpoint> {
        match Checkpoint::begin_with(owner, None) {
            Ok(checkpoint) => checkpoint,
            Err(_) => unreachable!("only a change of the retention can fail"),
        }
    }

    /// Starts a checkpoint that also changes which past states are retained.
    pub fn begin_with(
        owner: &Checkpointer,
        change: impl Into<Option<RetentionChange>>,
    ) -> Result<Option<Checkpoint>, HistoryError> {
        let wall_us = owner.core.clock.wall_us();
        let age_us = owner.timeline.age_us(&owner.core);
        let mut past = owner.timeline.retention().clone();
        // Apply the change to a copy of the list of retained states, so that a refused change has no effect. If the
        // change pins a state, that state's redo point is filled in below.
        let mut undo = false;
        if let Some(change) = change.into() {
            undo = matches!(change, RetentionChange::Undo);
            // Each rewind pins the state that it replaces, so that it can be undone. These pins cannot be dropped
            // during a rewind, because that rewind still needs its own pin.
            if matches!(change, RetentionChange::ForgetRewinds) && owner.timeline.is_on() {
                return Err(HistoryError::Busy);
            }
            if let RetentionChange::HoldFork { data_key: Some(number), .. } = change {
                // Refuse to pin a state for the fork if a key change has begun since the fork was created.
                let is_former = owner.core.key_store().newest_number() != number;
                seeded_bug!(PinUnderFormerKey: is_former = false);
                if is_former {
                    return Err(KeyError::Changed.into());
                }
            }
            change.apply(&mut past, wall_us, age_us)?;
        }
        let Some(FrozenLayer { redo, layer: frozen, map, stamps }) = owner.freeze() else { return Ok(None) };
        for pin in past.pins.iter_mut().filter(|pin| pin.redo.is_none()) {
            pin.lsn = redo;
            pin.redo = redo;
        }
        // Before a rewind nothing is freed, because the state to go back to may need it.
        let cleaned = if undo { Vec::new() } else { owner.cleaner_state.lock().ready(redo) };
        let base = RestoreBase { redo, wall_us, age_us, ..RestoreBase::default() };
        past.checkpoint(base, stamps, &cleaned);
        let mut freed = owner.replication.freed();
        let gives_back = if undo { Vec::new() } else { past.release(&mut freed) };
        freed.absorb(owner.replication.lock().copies().history());
        // The overlay's frozen layer has every change below the redo point, even those whose records are not encoded
        // yet.
        let changes = sorted(&[&frozen], redo);
        Ok(Some(Checkpoint {
            redo,
            frozen: Some(frozen),
            changes,
            choice: LeafChoice::default(),
            done: 0,
            cleaned,
            gives_back,
            freed,
            past,
            wall_us,
            age_us,
            rewound: Lsn::NONE,
            is_applied: false,
            moving: Vec::new(),
            root: (*map.root).clone(),
            parts: Vec::new(),
            replaces_runs: false,
            uppers: BTreeMap::new(),
            pages: map.pages,
            next_page: owner.appender.next_page(),
            phase: CheckpointPhase::Cleaned(0),
            keys: None,
        }))
    }

    /// Starts the checkpoint of a rewind. It saves an older state, which becomes the current one once the checkpoint is
    /// durable. Nothing else is appended meanwhile, and the page table must already contain the present state.
    pub fn rewind(owner: &Checkpointer, state: &PageIndex, at: Lsn) -> Checkpoint {
        let wall_us = owner.core.clock.wall_us();
        let age_us = owner.timeline.age_us(&owner.core);
        let mut append = owner.core.log_buffer.lock();
        append.close_group();
        let redo = append.tail();
        let stamps = owner.timeline.take_stamps();
        drop(append);
        let mut past = owner.timeline.retention().clone();
        past.record_rewind(state.redo);
        past.checkpoint(RestoreBase { redo, rewound: at, wall_us, age_us, ..RestoreBase::default() }, stamps, &[]);
        let layers: Vec<&Arc<Layer>> = state.frozen.iter().chain([&state.current]).collect();
        Checkpoint {
            redo,
            frozen: None,
            changes: sorted(&layers, at),
            choice: LeafChoice::default(),
            done: 0,
            cleaned: Vec::new(),
            // A rewind frees no log. The next checkpoint frees whatever the rewind has made obsolete.
            gives_back: Vec::new(),
            freed: owner.replication.freed(),
            past,
            wall_us,
            age_us,
            rewound: at,
            is_applied: false,
            moving: Vec::new(),
            root: (*state.root).clone(),
            parts: Vec::new(),
            replaces_runs: false,
            uppers: BTreeMap::new(),
            pages: state.pages,
            next_page: owner.appender.next_page(),
            phase: CheckpointPhase::Cleaned(0),
            keys: None,
        }
    }

    /// The checkpoint restores an older state.
    pub fn rewinds(&self) -> bool {
        !self.rewound.is_none()
    }

    /// Does the next step of the checkpoint. If the step builds a record that cannot be decoded, it ends the volume
    /// instead of appending the record (I83). The last manifest and the log after it still have every acknowledged
    /// commit.
    pub fn step(&mut self, owner: &Checkpointer) -> Result<CheckpointStep, WriteError> {
        let step = self.next_step(owner);
        if let Err(WriteError::Undecodable(error)) = step {
            owner.core.tickets.end(EndReason::Stalled(error.to_string()));
            owner.replication.notify();
        }
        step
    }

    fn next_step(&mut self, owner: &Checkpointer) -> Result<CheckpointStep, WriteError> {
        match self.phase {
            CheckpointPhase::Cleaned(searched) => self.nodes_in_cleaned(owner, searched),
            CheckpointPhase::Leaves if self.done == self.choice.leaves.len() => {
                self.phase = CheckpointPhase::Uppers;
                Ok(CheckpointStep::More)
            }
            CheckpointPhase::Leaves => self.leaves(owner),
            CheckpointPhase::Uppers => self.upper_nodes(owner),
            CheckpointPhase::Run => self.run(owner),
            CheckpointPhase::Manifest => self.manifest(owner),
            CheckpointPhase::Durable { at, end } => {
                let durable = owner.core.tickets.vdl() >= end;
                seeded_bug!(ManifestAboveVdl: durable = true);
                if !durable {
                    owner.replication.poll();
                    return Ok(CheckpointStep::Wait);
                }
                // The manifest is durable, so from now on every open starts from it.
                if self.rewinds() && !self.is_applied {
                    self.apply_rewind(owner);
                }
                if self.begin_referencing(owner, at) {
                    self.phase = CheckpointPhase::Referencing { at };
                }
                Ok(CheckpointStep::Wait)
            }
            CheckpointPhase::Referencing { at } => {
                let referenced = owner.replication.lock().superblocks().round();
                match referenced {
                    None => Ok(CheckpointStep::Wait),
                    Some(true) => {
                        self.end(owner);
                        Ok(CheckpointStep::Done)
                    }
                    // Fewer than four slots have written the superblock. Try again, because slots may have rejoined.
                    Some(false) => {
                        self.begin_referencing(owner, at);
                        Ok(CheckpointStep::Wait)
                    }
                }
            }
        }
    }

    /// Starts writing superblocks that reference the manifest at `at`. Returns false if too few slots are ready.
    fn begin_referencing(&self, owner: &Checkpointer, at: Lsn) -> bool {
        let mut replicator = owner.replication.lock();
        if !replicator.superblocks().can_begin_round() {
            return false;
        }
        let is_durable = at < replicator.quorum().vdl();
        seeded_bug!(ManifestAboveVdl: is_durable = true);
        assert!(is_durable, "superblocks name only a durable manifest");
        assert!(self.redo <= at, "a scan from the redo point finds the manifest");
        let (referenced, redo) = replicator.copies().manifest();
        assert!(referenced <= at && redo <= self.redo, "the manifest and the redo point never go back");
        replicator.superblocks().begin_round(Some((at, self.redo)), None);
        true
    }

    /// Searches for page table leaves that lie in log that the cleaner has emptied. Each call covers a few more upper
    /// nodes (the level above the leaves). Such a leaf is still live, so it must be relocated.
    fn nodes_in_cleaned(&mut self, owner: &Checkpointer, searched: usize) -> Result<CheckpointStep, WriteError> {
        let within = |lsn: Lsn| self.cleaned.iter().any(|r| r.from <= lsn && lsn < r.to);
        let to = (searched + LEAVES_PER_STEP).min(self.root.top.len());
        let done = self.cleaned.is_empty() || searched == to;
        seeded_bug!(NodesStay: done = true);
        if done {
            self.choose(owner)?;
            self.phase = CheckpointPhase::Leaves;
            return Ok(CheckpointStep::More);
        }
        for (upper, lsn) in self.root.top.iter().enumerate().take(to).skip(searched).filter(|(_, lsn)| !lsn.is_none()) {
            let first = upper as u64 * FANOUT;
            let mut leaves = page_table::numbers(&owner.core.reads.pages.node(PageId(first * FANOUT), *lsn)?);
            let in_cleaned = leaves.iter().enumerate().filter(|(_, leaf)| **leaf != 0 && within(Lsn(**leaf)));
            self.moving.extend(in_cleaned.map(|(i, _)| first + i as u64));
            if within(*lsn) {
                leaves.resize(FANOUT as usize, 0);
                self.uppers.insert(upper as u64, leaves);
            }
        }
        self.phase = CheckpointPhase::Cleaned(to);
        Ok(CheckpointStep::More)
    }

    /// Decides which page table leaves are rewritten, and which changes are only logged in a list (a *run*) instead.
    fn choose(&mut self, owner: &Checkpointer) -> Result<(), WriteError> {
        assert!(self.changes.is_sorted_by(|a, b| a.0 < b.0), "each page has one change, and leaves can search them");
        // An open replays the log from the redo point on top of this page table, so the page table must hold only
        // changes from below the redo point.
        assert!(self.changes.iter().all(|(_, entry)| entry.lsn() < self.redo), "entries lie below the redo point");
        let options = &owner.core.options;
        let root = &self.root;
        let cheap = options.checkpoint_bytes / options.leaves_share;
        let pending_max = options.overlay_bytes;
        let mut choice = pending::leaves_to_write(&root.pending, &self.changes, &self.moving, cheap, pending_max);
        // A *run* is a logged list of page table changes. If one lies in a range that the cleaner has emptied, rewrite
        // all runs, because a run's record does not show which leaves still need it.
        let within = |lsn: &Lsn| self.cleaned.iter().any(|r| r.from <= *lsn && *lsn < r.to);
        let in_cleaned = root.runs.iter().any(within);
        seeded_bug!(NodesStay: in_cleaned = false);
        let replaces_runs = in_cleaned || root.runs.len() + pending::parts(&choice.run).len() > RUNS_MAX / 2;
        if replaces_runs {
            choice.run = choice.pending.all().collect();
        }
        let parts = (0..).zip(pending::parts(&choice.run)).map(|(number, part)| CheckpointRecord::run(number, part));
        self.parts = parts.collect::<Result<_, _>>()?;
        self.choice = choice;
        self.replaces_runs = replaces_runs;
        Ok(())
    }

    /// Applies this checkpoint's changes to the next few page table leaves, and appends them to the log.
    fn leaves(&mut self, owner: &Checkpointer) -> Result<CheckpointStep, WriteError> {
        let pages = &owner.core.reads.pages;
        let mut records = Vec::new();
        let mut made: Vec<(u64, Bytes)> = Vec::new();
        // The counters are stored only after the append has succeeded, so that a refused append changes nothing.
        let mut done = self.done;
        let mut count = self.pages;
        while let Some(leaf) = self.choice.leaves.get(done).copied()
            && made.len() < LEAVES_PER_STEP
        {
            let first = PageId(leaf * FANOUT);
            let mut entries = self.old_leaf(&owner.core, first)?;
            entries.resize(FANOUT as usize, 0);
            let from = self.changes.partition_point(|(page, _)| *page < first);
            let new = self.changes[from..].iter().take_while(|(page, _)| page.0 / FANOUT == leaf);
            let new = new.map(|(page, entry)| (page_table::in_leaf(*page), *entry));
            // When a page table leaf is written, it also gets the changes that earlier checkpoints logged only in lists
            // (*runs*).
            for (i, entry) in self.root.pending.in_leaf(leaf).chain(new) {
                count = count + u64::from(!entry.is_empty()) - u64::from(entries[i] != 0);
                entries[i] = entry.raw();
            }
            done += 1;
            let record = CheckpointRecord::node(0, leaf, &entries)?;
            made.push((leaf, record.payload()));
            records.push(record);
        }
        let Some(lsns) = append(owner, records)? else { return Ok(CheckpointStep::Wait) };
        for ((leaf, payload), lsn) in made.into_iter().zip(&lsns.0) {
            pages.keep_node(*lsn, payload);
            let upper = leaf / FANOUT;
            if !self.uppers.contains_key(&upper) {
                let old = self.root.top.get(upper as usize).copied().filter(|l| !l.is_none());
                let mut numbers = match old {
                    Some(lsn) => page_table::numbers(&pages.node(PageId(leaf * FANOUT), lsn)?),
                    None => Vec::new(),
                };
                numbers.resize(FANOUT as usize, 0);
                self.uppers.insert(upper, numbers);
            }
            if let Some(numbers) = self.uppers.get_mut(&upper) {
                numbers[(leaf % FANOUT) as usize] = lsn.0;
            }
        }
        self.done = done;
        self.pages = count;
        Ok(CheckpointStep::More)
    }

    fn old_leaf(&self, core: &WriterCore, page: PageId) -> Result<Vec<u64>, ReadError> {
        let pages = &core.reads.pages;
        let Some(upper) = self.root.upper(page) else { return Ok(Vec::new()) };
        let leaf = Lsn(page_table::entry(&pages.node(page, upper)?, page_table::in_upper(page)));
        if leaf.is_none() { Ok(Vec::new()) } else { Ok(page_table::numbers(&pages.node(page, leaf)?)) }
    }

    fn upper_nodes(&mut self, owner: &Checkpointer) -> Result<CheckpointStep, WriteError> {
        let records =
            self.uppers.iter().take(LEAVES_PER_STEP).map(|(i, entries)| CheckpointRecord::node(1, *i, entries));
        let records = records.collect::<Result<Vec<_>, _>>()?;
        if records.is_empty() {
            self.phase = CheckpointPhase::Run;
            self.done = 0;
            return Ok(CheckpointStep::More);
        }
        let batch: Vec<(u64, Bytes)> = self.uppers.keys().zip(&records).map(|(i, node)| (*i, node.payload())).collect();
        let Some(lsns) = append(owner, records)? else { return Ok(CheckpointStep::Wait) };
        for ((i, payload), lsn) in batch.into_iter().zip(&lsns.0) {
            owner.core.reads.pages.keep_node(*lsn, payload);
            let at = i as usize;
            if self.root.top.len() <= at {
                self.root.top.resize(at + 1, Lsn::NONE);
            }
            self.root.top[at] = *lsn;
            self.uppers.remove(&i);
        }
        Ok(CheckpointStep::More)
    }

    fn run(&mut self, owner: &Checkpointer) -> Result<CheckpointStep, WriteError> {
        let Some(part) = self.parts.get(self.done) else {
            if std::mem::take(&mut self.replaces_runs) {
                self.root.runs.drain(..self.root.runs.len() - self.parts.len());
            }
            // If all page table changes are now in leaves, the logged lists of changes (*runs*) are no longer needed.
            self.root.pending = std::mem::take(&mut self.choice.pending);
            if self.root.pending == PendingChanges::default() {
                self.root.runs.clear();
            }
            self.phase = CheckpointPhase::Manifest;
            return Ok(CheckpointStep::More);
        };
        let Some((lsns, _)) = append(owner, vec![part.clone()])? else { return Ok(CheckpointStep::Wait) };
        self.root.runs.extend(lsns);
        self.done += 1;
        Ok(CheckpointStep::More)
    }

    fn manifest(&mut self, owner: &Checkpointer) -> Result<CheckpointStep, WriteError> {
        // Start the writes that were deferred for two of the slots. Otherwise the superblocks would list that log as a
        // gap in those slots.
        owner.replication.hurry();
        let history = owner.replication.lock().copies().history().clone();
        // An epoch may be dropped from the epoch history only if earlier manifests have freed its log. The ranges that
        // the new manifest frees do not count until four superblocks reference that manifest.
        let history = owner.replication.freed().listed_epochs(&history, self.redo, owner.core.options.epochs_told);
        let mut past = self.past.clone();
        past.bases.pop();
        let manifest = Manifest {
            redo: self.redo,
            next_page: self.next_page,
            pages: self.pages,
            history,
            root: self.root.clone(),
            freed: self.freed.clone(),
            wall_us: self.wall_us,
            age_us: self.age_us,
            rewound: self.rewound,
            past,
            cold: owner.replication.cold().wanted,
        };
        assert_can_be_opened(&manifest, owner.core.epoch);
        let ring = owner.core.key_store().ring();
        let keyring = ring.as_ref().map(|ring| ring.encode(owner.replication.kept_from())).transpose()?;
        self.keys = ring.map(|ring| ring.list.clone());
        let record = CheckpointRecord::manifest(&manifest, keyring.as_deref())?;
        let Some((lsns, end)) = append(owner, vec![record])? else {
            return Ok(CheckpointStep::Wait);
        };
        self.past = manifest.past_at(lsns[0]);
        if self.rewinds() {
            owner.timeline.appended(end);
        }
        self.phase = CheckpointPhase::Durable { at: lsns[0], end };
        Ok(CheckpointStep::More)
    }

    /// The past states that are retained after this checkpoint, or `None` if the checkpoint frees nothing.
    pub fn gives_back(&self) -> Option<&Retention> {
        (!self.gives_back.is_empty()).then_some(&self.past)
    }

    /// Ends the checkpoint: the new page table root replaces the old root and the overlay's frozen layer.
    fn end(&self, owner: &Checkpointer) {
        let append = owner.core.log_buffer.lock();
        let map = owner.core.reads.pages.map();
        let ends_pin = self.past.pinned_below() < owner.timeline.retention().pinned_below();
        if !self.rewinds() {
            let is_written = matches!((&map.frozen, &self.frozen), (Some(a), Some(b)) if Arc::ptr_eq(a, b));
            assert!(is_written, "only the layer that was written is dropped");
            self.replace(owner, &map, map.current.clone());
        }
        owner.redo.store(self.redo.0, Ordering::Relaxed);
        owner.is_unreferenced.store(false, Ordering::SeqCst);
        owner.pages.store(self.pages, Ordering::Relaxed);
        drop(append);
        owner.referenced_keys.lock().clone_from(&self.keys);
        // Four superblocks now reference the manifest, so no later opener will read the ranges that the manifest frees.
        // In this process, only readers that hold the old page index may still read those ranges.
        owner.cleaner_state.lock().confirm_cleaned(&self.cleaned);
        if ends_pin {
            owner.cleaner_state.lock().revisit_skipped();
            owner.core.background.wake();
        }
        if !self.gives_back.is_empty() {
            owner.members.freed(map.generation + 1, self.redo, owner.core.clock.now());
            owner.replication.apply_freed(&self.freed);
            owner.appender.clear_exhausted();
            owner.cleaner_state.lock().mark_freed(&self.gives_back, &self.freed, map.generation + 1);
            owner.core.background.wake();
        }
    }

    /// Replaces the page index with one that has the new root. The caller holds the append lock.
    fn replace(&self, owner: &Checkpointer, map: &PageIndex, current: Arc<Layer>) {
        // Replace the list of retained states and the page index together. Otherwise a reader could see the list from
        // before a rewind with the index from after it, or the reverse.
        owner.timeline.set_retention(self.past.clone());
        owner.core.reads.pages.set_map(PageIndex {
            current,
            frozen: None,
            root: Arc::new(self.root.clone()),
            redo: self.redo,
            pages: self.pages,
            generation: map.generation + 1,
            entry_cache: Arc::default(),
        });
    }

    /// Applies the rewind in memory: the restored state becomes the current one.
    fn apply_rewind(&mut self, owner: &Checkpointer) {
        // Reset the cleaner too, because its knowledge describes the state before the rewind.
        let mut cleaner = owner.cleaner_state.lock();
        let append = owner.core.log_buffer.lock();
        let map = owner.core.reads.pages.map();
        assert!(map.frozen.is_none() && map.current.pages() == 0, "nothing is appended during a rewind");
        self.replace(owner, &map, Arc::new(Layer::new()));
        cleaner.reset_after_rewind();
        owner.appender.reset_after_rewind();
        owner.timeline.reset_after_rewind();
        self.is_applied = true;
        drop((append, cleaner));
        owner.core.progress.moved();
    }
}

/// The page table entries that a state's overlay layers change, sorted by page. The newest layer is the last one in
/// `layers`.
fn sorted(layers: &[&Arc<Layer>], at: Lsn) -> Vec<EntryChange> {
    let entry = |v: PageVersion| if v.free { PageEntry::default() } else { PageEntry::new(v.lsn, v.depth) };
    let of = |layer: &&Arc<Layer>| -> Vec<EntryChange> {
        layer.sorted(at).into_iter().map(|(page, v)| (page, entry(v))).collect()
    };
    if let [layer] = layers {
        return of(layer);
    }
    layers.iter().flat_map(of).collect::<BTreeMap<PageId, PageEntry>>().into_iter().collect()
}

/// Appends a checkpoint's records as an MTR of their own. None if the caller must try again later, for example because
/// the ring or the disks are full.
fn append(owner: &Checkpointer, records: Vec<CheckpointRecord>) -> Result<Option<(Vec<Lsn>, Lsn)>, WriteError> {
    let count = records.len();
    match owner.appender.prepare_table(records.into_iter().map(CheckpointRecord::into_parts).collect()) {
        Ok(prepared) => {
            let lsns = (0..count).map(|i| prepared.lsn(i)).collect();
            // Do not send these records to the slots yet, so that the nodes of a small page table and the manifest
            // share one group.
            Ok(Some((lsns, owner.appender.finish(prepared))))
        }
        // Page table records are allowed to exceed the log's size limit, so treat `Full` like a full ring, and try
        // again later.
        Err(AppendError::RingFull | AppendError::Again | AppendError::Paused | AppendError::Full) => {
            owner.replication.poll();
            Ok(None)
        }
        Err(AppendError::Space(end)) => {
            owner.replication.lock().space().want_to_reclaim(end, true, owner.core.clock.now());
            Ok(None)
        }
        Err(AppendError::Wrong(error)) => Err(error),
    }
}

/// Checks a manifest that the writer of `epoch` is about to append. Panics if the volume could not be opened from that
/// manifest.
fn assert_can_be_opened(manifest: &Manifest, epoch: u64) {
    let Manifest { redo, history, root, freed, .. } = manifest;
    let starts_group = redo.0.is_multiple_of(format::SMALL_BLOCK);
    seeded_bug!(RedoNotAtGroup: starts_group = true);
    assert!(starts_group, "a scan can begin at the redo point");
    assert!(history.last().is_some_and(|own| own.epoch == epoch && own.begin <= *redo), "its own epoch is listed last");
    assert!(freed.ranges().last().is_none_or(|range| range.to <= *redo), "no log above the redo point is freed");
    let keeps_nodes = root.top.iter().chain(&root.runs).all(|node| node.is_none() || !freed.holds(*node));
    seeded_bug!(NodesStay: keeps_nodes = true);
    seeded_bug!(DeadByLsn: keeps_nodes = true);
    assert!(keeps_nodes, "no node of the page table is freed");
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::engine::quorum::epochs::EpochEntry;

    #[test]
    #[should_panic(expected = "no node of the page table is freed")]
    fn a_manifest_that_frees_its_own_table_is_not_appended() {
        let mut manifest = Manifest::first(Lsn(4 * format::FRAME));
        manifest.history.push(EpochEntry { epoch: 1, begin: Lsn(format::BLOCK_MIN), end: Lsn::MAX });
        manifest.freed.add(LogRange { from: Lsn(format::FRAME), to: Lsn(2 * format::FRAME) });
        manifest.root.top.push(Lsn(format::FRAME + 64));
        assert_can_be_opened(&manifest, 1);
    }
}
