//! Processes that open the volume: for writing, during which they may die at any call, or for reading. Everything that
//! they show is checked.

use crate::base::lsn::{EpochNumber, Lsn, PageId, SLOTS, Slot, SlotSet, format};
use crate::engine::checkpoint::freed::FreedRanges;
use crate::engine::disk::{Fleet, SlotDir, SlotDirs};
use crate::engine::format::stripe::STRIPE;
use crate::engine::format::superblock::{Durability, Geometry};
use crate::engine::page::cache::Pages;
use crate::engine::page::views::{ReadPoint, Reads};
use crate::engine::quorum::READ_QUORUM;
use crate::engine::quorum::epochs::EpochHistory;
use crate::engine::quorum::mounts::SlotMounts;
use crate::engine::quorum::vote::Join;
use crate::engine::reader;
use crate::engine::recovery::open::{self, Opened, Recovered};
use crate::engine::recovery::redo::redo_map;
use crate::engine::seal::key_store::KeyStore;
use crate::engine::seal::keyring::Keyring;
use crate::engine::slot::access::VolumeAccess;
use crate::engine::slot::superblock_io;
use crate::engine::writer::Writer;
use crate::engine::writer::append::content::{ChangeKind, MtrChange, MtrContent};
use crate::engine::writer::clock::VolumeClock;
use crate::engine::writer::lifecycle::build::build;
use crate::error::{ErrorKind, OpenError, ReadError};
use crate::sim::dir::{SimDir, SimDisk, do_job};
use crate::sim::faults::Fault;
use crate::sim::model::{ModelMtr, PageEffect, PageImages};
use crate::sim::profile::Profile;
use crate::sim::run::{Attempt, EXTENT_EDGE, HIGH_ADDRESSES, PAGE, PG, Passed, Running, Sim, SimClock, SimEarlier};
use crate::sim::world::newest_superblock;
use std::io;
use std::sync::Arc;
use std::time::Duration;

/// The slots as one opener sees them. The run goes on between its calls.
pub struct SimFleet<'a> {
    pub sim: &'a Sim,
    pub process: usize,
    pub visible: SlotSet,
}

/// The user key of all simulated processes.
fn user_key() -> crate::Keys {
    crate::Keys::secret(crate::Secret::new(&[7; 32]))
}

impl Fleet for SimFleet<'_> {
    fn each<T: Send + 'static>(
        &self,
        set: SlotSet,
        call: impl Fn(Slot, &dyn SlotDir) -> io::Result<T> + Send + Sync + 'static,
    ) -> [Option<io::Result<T>>; SLOTS] {
        let mut out: [Option<io::Result<T>>; SLOTS] = [const { None }; SLOTS];
        let mut order: Vec<Slot> = set.iter().collect();
        for i in (1..order.len()).rev() {
            order.swap(i, self.sim.below(i + 1));
        }
        for slot in order {
            self.sim.meanwhile();
            let dir = SimDir { world: self.sim.world.clone(), process: self.process, slot };
            let answer =
                if self.visible.contains(slot) { call(slot, &dir) } else { Err(io::ErrorKind::NotFound.into()) };
            out[slot.index()] = Some(answer);
        }
        out
    }

    fn dirs(&self) -> SlotDirs {
        Slot::ALL.map(|slot| {
            let dir = SimDir { world: self.sim.world.clone(), process: self.process, slot };
            self.visible.contains(slot).then(|| Arc::new(dir) as Arc<dyn SlotDir>)
        })
    }

    fn mounts(&self) -> SlotMounts {
        let w = self.sim.world.lock();
        Slot::ALL.map(|slot| w.site(slot).mount)
    }

    fn next_epoch(&self, highest: u64) -> io::Result<u64> {
        Ok(EpochNumber::after(highest, self.sim.world.lock().draws.next()).0)
    }
}

impl VolumeAccess for SimFleet<'_> {
    fn key_store(&self) -> Option<Arc<KeyStore>> {
        self.sim.profile.seals.then(|| {
            let key_store = KeyStore::new(&crate::Options::default());
            *key_store.user_keys.lock() = Some(user_key());
            key_store
        })
    }
}

/// A reader that stays open, and the state that it must show.
pub struct KeptReader {
    process: usize,
    /// The slots that it saw when it opened.
    visible: SlotSet,
    reads: Arc<Reads>,
    view: ReadPoint,
    state: PageImages,
    /// The ranges that were freed when it opened.
    freed: FreedRanges,
}

/// The error of an opener whose process was killed.
pub fn killed() -> OpenError {
    OpenError::of_kind(ErrorKind::Unavailable, "the process was killed while it opened")
}

impl Sim {
    /// Creates the volume of a run, without faults.
    pub fn create(&self) -> Passed {
        self.make_foreign()?;
        let process = self.world.lock().start_process();
        let fleet = SimFleet { sim: self, process, visible: SlotSet::ALL };
        let created = open::create(&fleet, self.geometry(), Durability::Dsync);
        let mut opened = created.map_err(|e| format!("create: {e}"))?;
        if let Some(begin) = self.begin() {
            self.begin_at(begin, &mut opened, process)?;
        }
        self.world.lock().set_epoch(process, &opened.history);
        self.world.lock().note(format_args!("p{process} is open: {:?}", opened.history.entries()));
        self.start_writer(opened, process, 0)?;
        let mut slot = self.running[0].borrow_mut();
        let Some(running) = slot.as_mut() else { return Err("no writer is open after the volume was created".into()) };
        let mut content = MtrContent::default();
        content.changes.push(MtrChange { page: PageId::ROOT, what: ChangeKind::Zero, fresh: true });
        // The slots' workers must allocate space first.
        for _ in 0..100 {
            running.shared.poll();
            while do_job(&self.world, process) {}
        }
        running.shared.poll();
        let prepared = running.shared.prepare(&content).map_err(|e| format!("the root page: {e:?}"))?;
        let effects = vec![PageEffect::Put(PageId::ROOT, vec![0; PAGE].into())];
        let end = running.shared.finish(prepared);
        effects[0].apply(&mut running.newest);
        let mut model = self.model.borrow_mut();
        running.mtrs.push(model.mtrs.len());
        model.mtrs.push(ModelMtr { epoch: 1, end, effects, acknowledged: false, seen: None });
        drop((model, slot));
        self.await_acknowledgements(0)
    }

    /// The address at which the log is to begin, unless it begins at its second block.
    fn begin(&self) -> Option<Lsn> {
        let blocks = |n: usize| 4096 * (8 + self.below(n)) as u64;
        match self.profile {
            _ if self.begin.is_some() => self.begin,
            Profile { extent_edge: true, .. } => Some(Lsn(EXTENT_EDGE.0 - blocks(32))),
            // Before the end of a protection group, or behind it.
            Profile { high_addresses: true, .. } => {
                let border = HIGH_ADDRESSES[self.below(HIGH_ADDRESSES.len())];
                Some(Lsn(if self.one_in(4) { border + blocks(32) } else { border - blocks(64) }))
            }
            // The first writer then codes log of its own.
            Profile { codes: true, .. } if self.one_in(2) => Some(Lsn(STRIPE - blocks(64))),
            _ => None,
        }
    }

    /// Changes the new volume such that its first epoch begins at `begin`.
    fn begin_at(&self, begin: Lsn, opened: &mut Opened, process: usize) -> Passed {
        opened.history = EpochHistory::first(begin);
        (opened.begin, opened.recovered.history) = (begin, opened.history.clone());
        for superblock in opened.superblocks.iter_mut().flatten() {
            superblock.history = EpochHistory::first(begin);
            let dir = SimDir { world: self.world.clone(), process, slot: superblock.slot };
            superblock_io::write_super(&dir, superblock).map_err(|e| format!("create: {e}"))?;
        }
        Ok(())
    }

    fn geometry(&self) -> Geometry {
        let mut w = self.world.lock();
        let (high, low) = (w.random.next(), w.random.next());
        let id = uuid::Uuid::from_u128(u128::from(high) << 64 | u128::from(low));
        Geometry {
            volume: id,
            log: id,
            page_size: PAGE as u32,
            block_size: self.profile.block_size(),
            pg_size: PG,
            is_fork: false,
        }
    }

    /// Creates another volume, whose slots fault injection may put in place of this volume's.
    pub fn make_foreign(&self) -> Passed {
        let process = self.world.lock().start_process();
        let fleet = SimFleet { sim: self, process, visible: SlotSet::ALL };
        open::create(&fleet, self.geometry(), Durability::Dsync).map_err(|e| format!("create another: {e}"))?;
        let mut w = self.world.lock();
        w.kill(process);
        *self.foreign.borrow_mut() = w.files.iter_mut().map(std::mem::take).collect();
        Ok(())
    }

    /// Opens for writing. The opener may die at any of its calls.
    pub fn open(&self, which: usize, forced: bool) -> Passed {
        match self.attempt(forced)? {
            Ok((opened, process)) => self.start_writer(opened, process, which),
            Err(_) => Ok(()),
        }
    }

    /// Makes one attempt to open for writing. The outer error is a failed check.
    pub fn attempt(&self, forced: bool) -> Result<Attempt, String> {
        let process = self.world.lock().start_process();
        let highest_claim = {
            let w = self.world.lock();
            let in_reach = SlotSet::ALL.minus(w.unavailable());
            in_reach.iter().filter_map(|slot| w.claim(slot)).max()
        };
        {
            let mut w = self.world.lock();
            w.counts.opens += 1;
            w.atlas.forget_failed_calls();
            w.note(format_args!("p{process} OPENS{}", if forced { " by force" } else { "" }));
            if !self.faults_over.get() && w.random.one_in(4) && w.faults.happens(Fault::DiesOpening) {
                // Most calls of an open read. A death between two writes is more interesting.
                let writing = w.random.one_in(2);
                let calls = w.random.below(if writing { 40 } else { 120 }) as u64;
                w.dies_in(process, calls, writing);
            }
        }
        let fleet = SimFleet { sim: self, process, visible: SlotSet::ALL };
        let openers = self.opening.get();
        if openers == 0 {
            self.raced.set(false);
        }
        self.opening.set(openers + 1);
        let opened = open::open_warm(&fleet, &|| self.followed_epoch(), |_| Ok(()));
        self.opening.set(openers);
        if let Some(what) = self.failure.borrow_mut().take() {
            return Err(what);
        }
        let mut w = self.world.lock();
        match opened {
            _ if !w.is_alive(process) => Ok(Err(killed())),
            Ok(opened) => {
                w.set_epoch(process, &opened.history);
                w.note(format_args!("p{process} is open: {:?}", opened.history.entries()));
                Ok(Ok((opened, process)))
            }
            Err(e) => {
                w.counts.refused += 1;
                w.note(format_args!("p{process} cannot open: {e}"));
                w.kill(process);
                let promised = w.atlas.is_promised_to_write(w.unavailable());
                // A slot that returns meanwhile may have the claim of an opener that has died. This one cannot tell it
                // from a living one, and gives way; the next one sees the claim, and takes a higher number.
                let is_unseen_claim = matches!(e, OpenError::Outbid { epoch } if Some(epoch) > highest_claim);
                if promised && !self.raced.get() && !is_unseen_claim {
                    Err(format!("A1: an open within the promise is refused: {e}"))
                } else {
                    Ok(Err(e))
                }
            }
        }
    }

    /// Starts a writer on the opened volume, and checks everything that it shows.
    fn start_writer(&self, opened: Opened, process: usize, which: usize) -> Passed {
        let geometry = opened.geometry;
        let history = opened.history.clone();
        let obsolete = opened.obsolete_below();
        check_work(&opened)?;
        let base = self.settle_outcomes(&history, process)?;
        let fleet = SimFleet { sim: self, process, visible: SlotSet::ALL };
        let disk =
            Box::new(SimDisk { world: self.world.clone(), process, pg_size: geometry.pg_size, seed: geometry.seed() });
        let clock: Arc<dyn VolumeClock> = Arc::new(SimClock(self.world.clone()));
        let mut options = Sim::options(self.profile.reclaims, self.profile.runs).pack(self.profile.packs);
        options.stagger = self.profile.staggers;
        options.epochs_told = self.world.lock().epochs_told();
        let (mut parts, engine) = build(opened, fleet.dirs(), disk, clock, &options);
        let world = self.world.clone();
        parts.earlier = Box::new(SimEarlier { world, process });
        let shared = Arc::new(Writer::new(parts, engine));
        shared.replicator().superblocks().remove_old_epochs(obsolete);
        if self.profile.seals && (shared.key_store().ring().is_none() || self.one_in(2)) {
            let begun = Keyring::new(geometry.log, &user_key()).and_then(|ring| shared.keys.begin(&ring));
            begun.map_err(|e| format!("a change of keys: {e}"))?;
        } else if let Some(list) = shared.key_store().list().filter(|list| list.newest_from() != Lsn::MAX) {
            shared.cleaner.reseal_step(list.newest_from().floor(crate::base::lsn::format::FRAME));
        }
        for page in 0..30 {
            let page = PageId(page);
            let read = self.check_page(page, shared.read_newest(page), base.get(&page), "an open's read");
            // The process may have died during the read.
            if !self.world.lock().is_alive(process) {
                return Ok(());
            }
            read?;
        }
        let newest = base.clone();
        let (reserved, views, mtrs) = (Vec::new(), Vec::new(), Vec::new());
        let running = Running {
            process,
            shared,
            reserved,
            closing: None,
            views,
            base,
            mtrs,
            newest,
            acknowledged: 0,
            stalled: false,
            empty: None,
            rewind: None,
            cloning: None,
        };
        if self.profile.rewinds {
            self.check_snapshots(&running)?;
        }
        *self.running[which].borrow_mut() = Some(running);
        Ok(())
    }

    /// Opens for reading on four slots or more, while writers go on.
    pub fn read_only(&self) -> Passed {
        let mut visible = SlotSet::ALL;
        for _ in 0..self.below(3) {
            visible = visible.without(Slot(self.below(SLOTS) as u8));
        }
        let hidden: SlotSet = Slot::ALL.into_iter().filter(|s| !visible.contains(*s)).collect();
        {
            let mut w = self.world.lock();
            w.atlas.forget_failed_calls();
            if !w.atlas.is_beyond() && !w.atlas.is_promised(hidden.union(w.unavailable())) {
                return Ok(());
            }
            w.hidden_from_reader = hidden;
            w.counts.readers += 1;
        }
        let process = self.world.lock().start_process();
        let fleet = SimFleet { sim: self, process, visible };
        let freed = self.world.lock().freed().clone();
        let recovered = open::recover(&fleet);
        let promised = self.promised();
        if !promised {
            self.beyond_promise.set(true);
        }
        let result = match recovered {
            Ok(recovered) => self.check_reader(&fleet, recovered, freed),
            Err(e) if promised => {
                Err(format!("A1: a read-only open within the promise is refused: {e} (of {visible:?})"))
            }
            Err(_) => Ok(()),
        };
        let kept = self.kept_reader.borrow().as_ref().is_some_and(|b| b.process == process);
        let mut w = self.world.lock();
        w.hidden_from_reader = SlotSet::NONE;
        if !kept {
            w.kill(process);
        }
        result
    }

    /// Lets a reader that stays open read all pages. They must be as they were when it opened, or freed.
    pub fn check_kept_reader(&self) -> Passed {
        let mut slot = self.kept_reader.borrow_mut();
        let Some(kept_reader) = slot.as_ref().filter(|b| self.world.lock().is_alive(b.process)) else {
            *slot = None;
            return Ok(());
        };
        let (excused, more) = {
            let w = self.world.lock();
            // Nobody repairs a directory that was replaced, but the reader still has it open.
            let replaced = Slot::ALL.into_iter().any(|s| w.holds_replaced_directory(kept_reader.process, s));
            // The reader never looks at slots that it did not see when it opened.
            let blind = kept_reader.visible != SlotSet::ALL;
            (replaced || blind || w.atlas.has_failed_calls(), *w.freed() != kept_reader.freed)
        };
        kept_reader.reads.pages.forget(Lsn::NONE);
        for page in 0..30 {
            let got = kept_reader.view.read(PageId(page));
            match got {
                // The process died during the read.
                Err(_) if !self.world.lock().is_alive(kept_reader.process) => break,
                Err(ReadError::ReadPointGone(_)) if more => self.world.lock().counts.read_points_gone += 1,
                Err(ReadError::Lost { .. }) if excused => (),
                got => {
                    let want = kept_reader.state.get(&PageId(page));
                    self.check_page(PageId(page), got, want, "a read by a reader that stayed open")?;
                }
            }
        }
        if self.one_in(8) {
            self.world.lock().kill(kept_reader.process);
            *slot = None;
        }
        Ok(())
    }

    /// Settles the outcomes of all earlier MTRs, now that a new writer is open. Returns the state that it must show.
    fn settle_outcomes(&self, history: &EpochHistory, process: usize) -> Result<PageImages, String> {
        if !self.promised() {
            self.beyond_promise.set(true);
        }
        self.check_losses(&self.model.borrow().complete(history), process)?;
        let mut model = self.model.borrow_mut();
        model.expose(history, self.beyond_promise.get())
    }

    /// With more bad slots than promised an acknowledged MTR may be lost. It is an error all the same if the opener
    /// could read a group that proves the MTR, or if fewer than three reachable slots had a vote: then it must not
    /// open.
    fn check_losses(&self, history: &EpochHistory, process: usize) -> Passed {
        let (model, w) = (self.model.borrow(), self.world.lock());
        let reach: Vec<Slot> = Slot::ALL.into_iter().filter(|s| !w.unavailable().contains(*s)).collect();
        // A slot that was blank has a vote if an earlier decision than this one has brought it in.
        let joined = |s: Slot| match newest_superblock(&w.files[s.index()]).map(|s| s.join) {
            Some(Join::Full) => Some(Lsn::NONE),
            Some(Join::At { at, by }) if by < history.last().epoch && history.contains_epoch(by) => Some(at),
            _ => None,
        };
        let since: Vec<Lsn> =
            reach.iter().filter_map(|s| if w.blank.contains(*s) { joined(*s) } else { Some(Lsn::NONE) }).collect();
        for m in model.mtrs.iter().filter(|m| m.acknowledged && m.seen != Some(false)) {
            if m.epoch >= history.last().epoch || history.holds(m.epoch, Lsn(m.end.0 - 1)) {
                continue;
            }
            let lost = format!("S1: the acknowledged MTR of epoch {} that ends at {} is lost", m.epoch, m.end);
            if let Some((slot, at)) = w.surviving_group(process, m.epoch, m.end) {
                return Err(format!("{lost}, although slot {slot} has a group at {at} that proves it"));
            }
            let remember = since.iter().filter(|at| **at < m.end).count();
            if remember < READ_QUORUM {
                return Err(format!("{lost}, although only {remember} reachable slots have a vote"));
            }
        }
        Ok(())
    }

    /// Checks what a reader shows. `freed` are the ranges that were freed when it began to read.
    fn check_reader(&self, fleet: &SimFleet<'_>, recovered: Recovered, freed: FreedRanges) -> Passed {
        let (settled, decided) = reader::settled(fleet, &recovered);
        let visible = recovered.log_end.end;
        let choice = recovered.choice.decision.number;
        self.world.lock().note(format_args!("read-only: decision {choice}, settled {settled}, visible {visible}"));
        let newest = recovered.history.last().epoch;
        self.world.lock().judge_reader(fleet.process, choice, newest, settled, decided);
        if settled > visible {
            return Err(format!(
                "S2: a read-only open calls {settled} settled, but shows the log up to {visible} only"
            ));
        }
        let (past, epochs_told) = (self.beyond_promise.get(), self.world.lock().epochs_told());
        let mut model = self.model.borrow_mut();
        let history = model.complete(&recovered.history);
        for i in 0..model.mtrs.len() {
            let (epoch, end) = (model.mtrs[i].epoch, model.mtrs[i].end);
            let unknown = crate::CommitId { lsn: end, epoch };
            let outcome = reader::outcome(&recovered.history, settled, decided, epochs_told, unknown);
            if let Some(present) = outcome {
                model.settle(i, present, "a read-only open", past)?;
            }
            let shown = history.last().epoch != epoch && history.holds(epoch, Lsn(end.0 - 1))
                || history.last().epoch == epoch && end <= visible;
            if model.mtrs[i].acknowledged && !shown && !past {
                return Err(format!("S1: a read-only open misses the acknowledged MTR that ends at {end}"));
            }
        }
        let map = redo_map(&recovered, settled, settled);
        let later = Arc::new(redo_map(&recovered, visible, visible));
        let log = recovered.survey.reader(fleet.dirs(), &recovered.history);
        let reads = Arc::new(Reads::new(Pages::new(log, None, 0, map)));
        // At each address it must show exactly the MTRs that end at or below it.
        let there = |m: &ModelMtr, at| history.holds(m.epoch, Lsn(m.end.0 - 1)) && m.end <= at;
        let mut state = model.after(|m| there(m, settled));
        for at in [settled, visible] {
            let mut more: Vec<&ModelMtr> = model.mtrs.iter().filter(|m| m.end > settled && there(m, at)).collect();
            more.sort_by_key(|m| m.end);
            more.iter().flat_map(|m| &m.effects).for_each(|e| e.apply(&mut state));
            let view = match recovered.states.len() == 1 {
                true => reads.view_at(at, Duration::ZERO),
                false if at == settled => reads.view_at(at, Duration::ZERO),
                false => reads.view_of(later.clone(), at, Duration::ZERO),
            };
            let mut kept_reader = self.kept_reader.borrow_mut();
            if at == settled && kept_reader.is_none() && !self.faults_over.get() && self.one_in(2) {
                let mut w = self.world.lock();
                w.reads_only(fleet.process);
                let (view, state, freed) = (view.clone(), state.clone(), freed.clone());
                let (process, visible) = (fleet.process, fleet.visible);
                *kept_reader = Some(KeptReader { process, visible, reads: reads.clone(), view, state, freed });
            }
            drop(kept_reader);
            for page in 0..30 {
                let got = view.read(PageId(page));
                // A record above `settled` may have only one reachable copy, and reading that may fail once.
                if at > settled
                    && matches!(got, Err(ReadError::Lost { .. }))
                    && self.world.lock().atlas.has_failed_calls()
                {
                    continue;
                }
                if matches!(got, Err(ReadError::ReadPointGone(_))) && *self.world.lock().freed() != freed {
                    continue;
                }
                self.check_page(PageId(page), got, state.get(&PageId(page)), "a read-only open's read")?;
            }
        }
        Ok(())
    }
}

/// Checks that a recovery read no more than the log from the manifest's redo point on and a LAL beyond it, twice on six
/// slots.
fn check_work(opened: &Opened) -> Passed {
    let (redo, read) = (opened.recovered.named.1, opened.recovered.bytes_read);
    let past = opened.history.since(redo);
    let closed = past.iter().filter(|e| e.end != Lsn::MAX);
    let log: u64 = closed.map(|e| e.end.0.saturating_sub(e.begin.max(redo).0) + 2 * format::FRAME).sum();
    let limit = 2 * SLOTS as u64 * (log + format::LAL + 4 * format::FRAME);
    if read > limit { Err(format!("a recovery read {read} bytes, and {limit} are enough")) } else { Ok(()) }
}
