//! Requests scrubs, and compares the slots whenever the volume claims that everything is repaired.

use crate::base::lsn::{Lsn, Slot, SlotSet, format};
use crate::engine::format::file_name::FileName;
use crate::engine::format::group;
use crate::engine::format::stripe::STRIPE;
use crate::sim::fragments::whole_fragment;
use crate::sim::memo::GroupKey;
use crate::sim::run::{PG, Passed, Sim};
use crate::sim::world::Disks;
use std::collections::BTreeMap;
use std::time::Duration;

/// The steps, of 50 ms or more, in which all slots must be repaired.
const HEALED_WITHIN: usize = 3000;

/// The steps of an undisturbed scrub, of 50 ms or more. Tail files are merged 10 s after an open.
const LULL: usize = 60;

impl Sim {
    /// Begins a scrub. If the last one has ended and nothing was damaged since, compares all slots instead; damaged
    /// slots then count as repaired.
    pub fn scrub(&self) -> Passed {
        let slot = self.running[0].borrow();
        let Some(running) = slot.as_ref().filter(|r| r.closing.is_none()) else { return Ok(()) };
        let now = (running.process, self.world.lock().atlas.damage_count());
        if let Some((before, to)) = self.scrubbed.get()
            && before == now
        {
            drop(slot);
            return if self.is_repaired() { self.check_all_copies(to) } else { Ok(()) };
        }
        let wall = running.shared.clock.wall_us();
        let mut engine = running.shared.replicator();
        engine.repair().scrub_now(wall);
        self.scrubbed.set(Some((now, engine.quorum().vdl_group())));
        Ok(())
    }

    /// Begins a scrub, and lets it end without other events.
    pub fn scrub_undisturbed(&self) -> Passed {
        self.scrubbed.set(None);
        self.scrub()?;
        for _ in 0..LULL {
            self.disks_step(true);
            self.do_jobs();
            self.pass(self.idle_time());
            self.housekeep(0);
            self.poll_writer(0)?;
            if self.running[0].borrow().is_none() {
                return Ok(());
            }
            if self.is_repaired() {
                return self.scrub();
            }
        }
        Ok(())
    }

    /// Without faults: waits until all known gaps are repaired. Then no slot lacks anything, except by damage that only
    /// a scrub finds.
    pub fn await_gaps_repaired(&self) -> Passed {
        self.scrubbed.set(None);
        for _ in 0..HEALED_WITHIN {
            self.disks_step(false);
            self.do_jobs();
            self.pass(self.idle_time());
            self.housekeep(0);
            self.poll_writer(0)?;
            if self.is_repaired() {
                let hidden = self.world.lock().atlas.undetected();
                return self.check_copies_of(hidden, Lsn::MAX).map(|_| ());
            }
        }
        Err(format!("L1: known gaps are not repaired though faults have ended: {:?}", self.repair_status()))
    }

    /// Without faults: waits until a scrub has ended. Then all six copies are equal.
    pub fn await_scrub_repaired(&self) -> Passed {
        self.scrubbed.set(None);
        self.scrub()?;
        for _ in 0..HEALED_WITHIN {
            self.disks_step(false);
            self.do_jobs();
            self.pass(self.idle_time());
            self.housekeep(0);
            self.poll_writer(0)?;
            if self.is_repaired() {
                let to = self.scrubbed.get().map_or(Lsn::NONE, |(_, to)| to);
                return self.check_all_copies(to);
            }
        }
        Err(format!("L1: damage is not repaired though faults have ended: {:?}", self.repair_status()))
    }

    fn repair_status(&self) -> Option<String> {
        self.running[0].borrow().as_ref().map(|r| r.shared.replicator().repair().report())
    }

    /// The time of a step: longer if nothing but time is waited for.
    fn idle_time(&self) -> Duration {
        Duration::from_millis(if self.world.lock().is_quiet() { 1000 } else { 50 })
    }

    /// Whether the volume claims that everything is repaired.
    fn is_repaired(&self) -> bool {
        let slot = self.running[0].borrow();
        let Some(running) = slot.as_ref() else { return false };
        let (repaired, live) = {
            let mut engine = running.shared.replicator();
            (engine.repair().outcome() == Some(true), engine.quorum().live())
        };
        repaired
            && SlotSet::ALL.minus(live).minus(self.world.lock().foreign_slots(running.shared.geometry.volume)).len()
                == 0
    }

    /// Checks that all six slots have every group that the scrub has seen, except slots that hold another volume's or
    /// slot's files. Later groups may have been damaged since.
    fn check_all_copies(&self, scrubbed: Lsn) -> Passed {
        if !self.check_copies_of(SlotSet::NONE, scrubbed)? {
            return Ok(());
        }
        let volume = self.running[0].borrow().as_ref().map(|r| r.shared.geometry.volume);
        let mut w = self.world.lock();
        if let Some(foreign) = volume.map(|v| w.foreign_slots(v)) {
            w.atlas.repaired_except(foreign);
            w.counts.found_whole += 1;
        }
        Ok(())
    }

    /// Checks that all slots, except those in `but`, have equal groups below `scrubbed`, or their fragments. False if a
    /// group above is missing.
    fn check_copies_of(&self, but: SlotSet, scrubbed: Lsn) -> Result<bool, String> {
        let slot = self.running[0].borrow();
        let Some(running) = slot.as_ref() else { return Ok(false) };
        let geometry = running.shared.geometry;
        let (history, to, cursors) = {
            let engine = running.shared.replicator();
            let cursors = Slot::ALL.map(|s| engine.quorum().cursor(s).unwrap_or(Lsn::NONE));
            (engine.copies().kept().to_vec(), engine.quorum().vdl_group(), cursors)
        };
        let code = running.shared.replicator().copies().cold().present.code();
        let sent = cursors.into_iter().max().unwrap_or(to).max(to);
        let mut w = self.world.lock();
        let foreign = w.foreign_slots(geometry.volume);
        let ours: Vec<Slot> = SlotSet::ALL.minus(foreign).minus(but).iter().collect();
        let mut later = false;
        let mut uncoded: BTreeMap<Lsn, Vec<Slot>> = BTreeMap::new();
        for entry in &history {
            let (mut at, end) = (entry.begin, entry.end.min(sent));
            while at < end {
                let mut first = None;
                let needs_copy = |slot: &Slot| {
                    whole_fragment(&w.files[slot.index()], *slot, at, &geometry)
                        .is_none_or(|own| Some(own.code) != code)
                };
                let uncoded = uncoded.entry(at.floor(STRIPE));
                for slot in &*uncoded.or_insert_with(|| ours.iter().copied().filter(needs_copy).collect()) {
                    let group = match group_at(&mut w, *slot, (at, entry.epoch, geometry.seed())) {
                        Ok(group) => group,
                        // It was not scrubbed, or is still to be written to this slot.
                        Err(_) if at >= scrubbed.min(to) || at >= cursors[slot.index()] => {
                            later = true;
                            continue;
                        }
                        Err(what) => {
                            return Err(format!("L1: slot {slot} counts as repaired, but at {at} there is {what}"));
                        }
                    };
                    if *first.get_or_insert(group) != group {
                        return Err(format!("L1: slot {slot} has another group at {at} than the other slots"));
                    }
                }
                at = at + first.map_or(geometry.group_alignment(), |group| group.len);
            }
        }
        Ok(!later)
    }
}

/// A group that verifies. Equal groups have equal numbers.
#[derive(Clone, Copy, PartialEq, Eq)]
pub struct VerifiedGroup {
    number: usize,
    len: u64,
}

/// Verifies the group on a slot.
fn group_at(w: &mut Disks, slot: Slot, key: GroupKey) -> Result<VerifiedGroup, String> {
    let (at, epoch, seed) = key;
    let (name, offset) = FileName::segment_of(at, PG);
    let file = w.files[slot.index()].get(&name).ok_or("no file")?;
    if let Some(whole) = w.verified_groups.get(key, file, offset) {
        return Ok(whole);
    }
    let head = file.peek(offset, format::SMALL_BLOCK as usize).ok_or("an unreadable block")?;
    let len = group::decode_header(&head, at, seed).map_err(|e| e.to_string())?.len;
    let bytes = file.peek(offset, len as usize).ok_or("an unreadable block")?;
    match group::verify(&bytes, at, seed, |_| ()) {
        Ok(sum) if sum.header.epoch == epoch => (),
        Ok(sum) => return Err(format!("a group of epoch {}", sum.header.epoch)),
        Err(broken) => return Err(format!("a bad group: {}", broken.fault)),
    }
    w.verified_count += 1;
    let whole = VerifiedGroup { number: w.verified_count, len };
    w.verified_groups.put(key, file, offset, len, whole);
    Ok(whole)
}
