//! Invariants of an open: claim, read, complete the tail, decide, fence check. For a reader: everything that it calls
//! settled must be on four slots.

use super::Vote;
use crate::base::lsn::{Lsn, SLOTS, Slot, SlotSet, format};
use crate::engine::format::file_name::FileName;
use crate::engine::format::superblock::{PLACE, Superblock};
use crate::engine::quorum::epochs::{self, EpochHistory};
use crate::engine::quorum::vote::Join;
use crate::engine::quorum::{READ_QUORUM, WRITE_QUORUM};
use crate::sim::file::BlockHash;
use crate::sim::fragments::whole_fragment;
use crate::sim::world::{Disks, newest_superblock};

impl Disks {
    /// The process listed a slot's files.
    pub(in crate::sim) fn listed(&mut self, p: usize, slot: Slot, names: &[FileName]) {
        let damaged = self.atlas.damaged().contains(slot);
        let record = &mut self.invariants.records[p];
        record.listed_since_flush.insert(slot);
        let is_first = !record.surveyed.contains(slot);
        record.surveyed.insert(slot);
        if record.claimed_on.len() == 0 && !damaged && is_first {
            let highest = names.iter().filter_map(|n| match n {
                FileName::Claim(n) | FileName::Epoch(n) => Some(*n),
                _ => None,
            });
            record.highest_seen = record.highest_seen.max(highest.max().unwrap_or(0));
        }
        let decided = record.has_decided().len();
        // Only the first listing counts. A later one looks for tail files, and may show decisions that the process did
        // not choose from.
        if record.claimed_on.len() >= WRITE_QUORUM && decided == 0 && !record.listed.contains(slot) {
            record.listed.insert(slot);
            let decisions = names.iter().filter_map(|n| if let FileName::Epoch(n) = n { Some(*n) } else { None });
            record.decisions_found[slot.index()] = decisions.max().unwrap_or(0);
        }
        if decided >= WRITE_QUORUM {
            record.listed_after_decision.insert(slot);
        }
    }

    /// The process created a file.
    pub(in crate::sim) fn created(&mut self, p: usize, slot: Slot, name: FileName) {
        let FileName::Claim(n) = name else { return };
        let record = &mut self.invariants.records[p];
        // A lower claim is one that the process copies to a slot that has lost it.
        if n > record.claim && record.epoch == 0 {
            (record.claim, record.claimed_on) = (n, SlotSet::NONE);
        }
        if n == record.claim {
            record.claimed_on.insert(slot);
        }
    }

    pub(in crate::sim) fn flushed(&mut self, p: usize) {
        self.invariants.records[p].listed_since_flush = SlotSet::NONE;
    }

    /// Checks one copy of a superblock in the file of decision `n`.
    pub(in crate::sim) fn judge_superblock(&mut self, p: usize, slot: Slot, n: u64, place: usize, s: &Superblock) {
        if n == 1 && s.join == Join::Full && self.invariants.records[p].epoch == 0 {
            self.invariants.geometry = Some(s.geometry);
        }
        // A superblock in a directory that was replaced gives no vote and breaks no rule.
        let found = !self.holds_replaced_directory(p, slot);
        if found {
            self.judge_formatting(p, slot, n);
            self.manifest_named(slot, s);
        }
        if found && s.join != Join::Unset && self.invariants.votes[slot.index()] == Vote::None {
            self.invariants.votes[slot.index()] = Vote::From(p);
        }
        // A join point is void if its decision is not in the history. This decision must give the slot a new one.
        if let Join::At { by, .. } = s.join
            && by > s.history.entries()[0].epoch
            && !s.history.contains_epoch(by)
        {
            self.invariants.violated(p, "I16", || {
                format!("keeps the join point of slot {slot} from decision {by}, which is not in its history")
            });
        }
        let record = &self.invariants.records[p];
        if record.epoch == n {
            self.judge_version(p, n, s);
            if found {
                self.judge_end_of_join(p, slot, s);
            }
        } else if record.epoch == 0 && s.join != Join::Unset && n > 1 && record.copies_written == [0; SLOTS] {
            self.judge_decision(p, n, &s.history);
        }
        if n == self.invariants.records[p].claim {
            self.invariants.records[p].decided_history.get_or_insert_with(|| s.history.clone());
        }
        // A blank slot is formatted with an earlier decision, which is not this process's own.
        if n == self.invariants.records[p].claim && (n == 1 || s.join != Join::Unset) {
            self.invariants.records[p].copies_written[slot.index()] |= 1 << place.min(1);
        }
    }

    /// A slot with a superblock answers fence checks, so that the highest claim must be there first.
    fn judge_formatting(&mut self, p: usize, slot: Slot, n: u64) {
        let files = &self.files[slot.index()];
        let numbers = files.keys().filter_map(|k| match k {
            FileName::Claim(n) => Some((*n, false)),
            FileName::Epoch(n) => Some((*n, true)),
            _ => None,
        });
        let (mut highest, mut formatted) = (n, false);
        for (number, decision) in numbers {
            highest = highest.max(number);
            formatted |= decision;
        }
        let known = self.invariants.records[p].highest_seen;
        if !formatted && highest < known {
            self.invariants.violated(p, "I12", || format!("formats slot {slot} without the highest claim, {known}"));
        }
    }

    /// A writer's superblock names no manifest and no join point above the VCL that a fence check has confirmed.
    fn judge_version(&mut self, p: usize, n: u64, s: &Superblock) {
        let record = &self.invariants.records[p];
        let (fenced, begin) = (record.fenced, record.begin);
        if s.manifest >= begin && s.manifest >= fenced {
            let manifest = s.manifest;
            self.invariants.violated(p, "I38", || format!("names the manifest at {manifest}, but VCL is {fenced}"));
        }
        if let Join::At { at, by } = s.join
            && by == n
            && at > fenced
        {
            self.invariants.violated(p, "I2", || format!("gives a slot the join point {at}, but VCL is {fenced}"));
        }
    }

    /// A slot that gives up its join point must have everything of all closed epochs, because its silence counts from
    /// then on.
    fn judge_end_of_join(&mut self, p: usize, slot: Slot, s: &Superblock) {
        let files = &self.files[slot.index()];
        let joined = s.join == Join::Full && newest_superblock(files).is_some_and(|old| old.join != Join::Full);
        let Some(g) = self.invariants.geometry.filter(|_| joined) else { return };
        // The simulator has damaged it. Only a scrub can find that.
        if self.atlas.undetected().contains(slot) {
            return;
        }
        let closed = s.history.entries().iter().filter(|e| e.end < Lsn::MAX);
        let lacks = |(at, hash): &(Lsn, BlockHash)| {
            let (name, offset) = FileName::segment_of(*at, g.pg_size);
            !self.invariants.freed.holds(*at)
                && !files.get(&name).is_some_and(|f| f.has(offset, *hash))
                && whole_fragment(files, slot, *at, &g).is_none()
        };
        if let Some((at, _)) = closed.flat_map(|e| self.invariants.blocks_between(e.epoch, e.begin, e.end)).find(lacks)
        {
            self.invariants
                .violated(p, "I35", || format!("ends the join point of slot {slot}, which lacks the block at {at}"));
        }
    }

    /// Checks a decision when its first copy is written.
    fn judge_decision(&mut self, p: usize, n: u64, history: &EpochHistory) {
        let record = &self.invariants.records[p];
        let (claimed, read) = (if record.claim == n { record.claimed_on.len() } else { 0 }, record.listed.len());
        if claimed < WRITE_QUORUM {
            self.invariants
                .violated(p, "I8", || format!("decides epoch {n}, which it has claimed on {claimed} slots only"));
        } else if read < READ_QUORUM {
            self.invariants
                .violated(p, "I8", || format!("decides epoch {n}, but has read {read} slots only since its claim"));
        }
        let entries = history.entries();
        let (Some(begin), Some(last)) = (entries.last().map(|e| e.begin), entries.iter().rev().nth(1).copied()) else {
            return;
        };
        if let Some(q) = self.invariants.writer_of(last.epoch) {
            let record = &mut self.invariants.records[q];
            record.ended_clean |= record.clean_mark == Some(last.end);
        }
        let promised = !self.atlas.is_beyond() && self.atlas.is_promised(self.unavailable());
        for q in 0..self.invariants.records.len() {
            let record = &self.invariants.records[q];
            if q == p || record.epoch == 0 || record.epoch >= n || !(promised || history.contains_epoch(record.epoch)) {
                continue;
            }
            // For an earlier epoch its successor's decision was checked, and this one begins no lower.
            if record.epoch != last.epoch && history.contains_epoch(record.epoch) {
                continue;
            }
            let (epoch, sent) = (record.epoch, record.sent_end);
            let least = if record.ended_clean { sent } else { sent.max(epochs::reach(record.fenced)) };
            if begin < least && promised {
                self.invariants.violated(p, "I25", || {
                    format!(
                        "begins epoch {n} at {begin}, but epoch {epoch} wrote up to {sent} and may write up to {least}"
                    )
                });
            }
        }
        self.judge_completion(p, last.epoch, last.begin, last.end);
    }

    /// The part of the log that a decision closes must be durable on four slots.
    fn judge_completion(&mut self, p: usize, epoch: u64, begin: Lsn, end: Lsn) {
        let Some(q) = self.invariants.writer_of(epoch).filter(|_| end > begin) else { return };
        let last = Lsn(end.0 - 1).floor(self.block() as u64);
        let from = self.invariants.records[q].fenced.min(last).max(begin);
        if let Some((at, count)) = self.short_of_copies(epoch, from, end, self.atlas.damaged()) {
            self.invariants.violated(p, "I22", || {
                format!("closes epoch {epoch} at {end}, but only {count} slots have its block at {at}")
            });
        }
    }

    /// The process regards its volume as open.
    pub(in crate::sim) fn judge_open(&mut self, p: usize, history: &EpochHistory) {
        let (number, begin) = (history.last().epoch, history.last().begin);
        if self.invariants.records.iter().any(|other| other.epoch == number) {
            self.invariants.violated(p, "I8", || format!("opens epoch {number}, which another process has opened"));
            self.invariants.epochs_reused = true;
        }
        let awake = self.awake();
        let record = &mut self.invariants.records[p];
        (record.epoch, record.begin, record.fenced, record.vcl_moved) = (number, begin, begin, [awake; 2]);
        record.open_history = Some(history.clone());
        record.acknowledged = [(begin, begin); SLOTS];
        let (decided, listed) = (record.has_decided().len(), record.listed_after_decision.len());
        if decided < WRITE_QUORUM {
            self.invariants.violated(p, "I9", || {
                format!("opens epoch {number}, but both copies of its decision are on {decided} slots only")
            });
        } else if listed < READ_QUORUM {
            self.invariants.violated(p, "I9", || {
                format!("opens epoch {number}, but its fence check after the decision read {listed} slots only")
            });
        }
        if number == 1 {
            return;
        }
        let reachable: Vec<Slot> = Slot::ALL.into_iter().filter(|s| !self.conditions[s.index()].is_away()).collect();
        let is_misplaced = |s: &Slot| newest_superblock(&self.files[s.index()]).is_some_and(|own| own.slot != *s);
        let has_vote = |s: &&Slot| {
            !matches!(self.invariants.votes[s.index()], Vote::None)
                && self.invariants.votes[s.index()] != Vote::From(p)
                && !is_misplaced(s)
        };
        let voters = reachable.iter().filter(has_vote).count();
        if voters < READ_QUORUM {
            self.invariants
                .violated(p, "I15", || format!("opens epoch {number} although only {voters} slots had a vote"));
        }
        let previous = history.entries().iter().rev().nth(1).map_or(0, |e| e.epoch);
        let is_sound =
            |s: &&Slot| !self.atlas.damaged().contains(**s) && !self.invariants.records[p].failed_calls.contains(**s);
        for slot in reachable.iter().filter(is_sound).copied().collect::<Vec<_>>() {
            self.judge_choice(p, slot, previous, number);
        }
        for slot in reachable {
            self.judge_lost_decision(p, slot, previous, begin);
        }
    }

    /// If a slot has lost its newest decision, its log still has groups of that epoch. No other epoch may begin where
    /// that one does, or an extent below.
    fn judge_lost_decision(&mut self, p: usize, slot: Slot, previous: u64, begin: Lsn) {
        let record = &self.invariants.records[p];
        let read = record.began_alone && record.listed.contains(slot) && !record.failed_calls.contains(slot);
        let Some(g) = self.invariants.geometry.filter(|_| read) else { return };
        let own = newest_superblock(&self.files[slot.index()]);
        if own.is_none_or(|s| s.geometry.volume != g.volume || s.slot != slot) {
            return;
        }
        for q in 0..p {
            let (epoch, at) = (self.invariants.records[q].epoch, self.invariants.records[q].begin);
            let Some(hash) = self.invariants.sent_blocks.get(&(epoch, at)).copied() else { continue };
            let (name, offset) = FileName::segment_of(at, g.pg_size);
            if epoch > previous
                && (at == begin || at == begin + format::EXTENT)
                && self.files[slot.index()].get(&name).is_some_and(|f| f.has(offset, hash))
            {
                self.invariants.violated(p, "I18", || {
                    format!("begins at {begin} after decision {previous}, but slot {slot} has epoch {epoch} at {at}")
                });
            }
        }
    }

    /// The slot has no newer decision than the chosen one, and no group of a newer epoch.
    fn judge_choice(&mut self, p: usize, slot: Slot, previous: u64, number: u64) {
        let found = self.invariants.records[p].decisions_found[slot.index()];
        if found > previous && found < number {
            let file = self.files[slot.index()].get(&FileName::Epoch(found));
            let bytes = file.and_then(|f| f.read(0, 2 * PLACE)).unwrap_or_default();
            if Superblock::newest(&bytes).is_ok_and(|s| s.number == found) {
                self.invariants
                    .violated(p, "I13", || format!("chose decision {previous} although slot {slot} has {found}"));
            }
        }
        if !self.invariants.records[p].began_alone {
            return;
        }
        let Some(g) = self.invariants.geometry else { return };
        for q in 0..p {
            let (epoch, begin) = (self.invariants.records[q].epoch, self.invariants.records[q].begin);
            let hash = self.invariants.sent_blocks.get(&(epoch, begin)).copied();
            let (name, offset) = FileName::segment_of(begin, g.pg_size);
            if epoch > previous
                && let Some(hash) = hash
                && self.files[slot.index()].get(&name).is_some_and(|f| f.has(offset, hash))
            {
                self.invariants.violated(p, "I18", || {
                    format!("chose decision {previous} although slot {slot} has a group of epoch {epoch}")
                });
            }
        }
    }

    /// A reader regards the log below `settled` as settled, and its decision as well if `decided`.
    pub fn judge_reader(&mut self, p: usize, decision: u64, epoch: u64, settled: Lsn, decided: bool) {
        let writer = self.invariants.writer_of(epoch);
        let slots_with = |d: u64| self.files.iter().filter(|f| f.contains_key(&FileName::Epoch(d))).count();
        let written =
            self.invariants.records.iter().filter(|r| r.claim == decision).map(|r| r.has_decided().len()).max();
        let opened = self.invariants.writer_of(decision).is_some();
        if decided && !opened && slots_with(decision).max(written.unwrap_or(0)) < WRITE_QUORUM {
            self.invariants
                .violated(p, "I27", || format!("calls decision {decision} settled, which is not on four slots"));
        }
        let Some(q) = writer.filter(|q| settled > self.invariants.records[*q].fenced) else { return };
        let fenced = self.invariants.records[q].fenced;
        if self.invariants.records[p].listed_since_flush.len() < READ_QUORUM {
            self.invariants
                .violated(p, "I27", || format!("calls the log below {settled} settled without a fence check"));
        }
        if let Some((at, count)) = self.short_of_copies(epoch, fenced, settled, SlotSet::NONE) {
            self.invariants.violated(p, "I27", || {
                format!("calls the log below {settled} settled, but only {count} slots have the block at {at}")
            });
        }
    }
}
