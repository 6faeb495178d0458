//! Chooses the form of cold log, and waits for it. The replicator does the work.

use crate::base::cold::Cold;
use crate::base::lsn::{Lsn, Slot};
use crate::engine::checkpoint::freed::bytes_in;
use crate::engine::format::stripe::STRIPE;
use crate::engine::slot::cold::jobs::slot_without_holes;
use crate::engine::slot::placement::{cold_health, device_bytes};
use crate::engine::writer::Writer;
use crate::engine::writer::lifecycle::open::OpenVolume;
use crate::engine::writer::replicator::Replicator;
use crate::error::ColdError;
use crate::health::ColdHealth;
use std::os::unix::fs::MetadataExt;
use std::sync::atomic::Ordering;
use std::time::Duration;

/// A trouble is told once no stripe has changed its form for this time. Most end sooner by themselves.
const STUCK_AFTER: Duration = Duration::from_secs(5);
const POLL_INTERVAL: Duration = Duration::from_millis(10);
/// How long a clone waits for a swap to end, and a change of the form for the last two superblocks.
const SLOW_SLOTS_MAX: Duration = Duration::from_secs(2);
/// The space that must stay free on a disk after it has got full copies.
const LEFT_FREE: u64 = 16 << 20;

/// No stripe changes its form until this is dropped.
pub(crate) struct CodingHold<'a>(&'a Writer);

impl Drop for CodingHold<'_> {
    fn drop(&mut self) {
        self.0.replicator().hold_coding(false);
    }
}

impl Writer {
    /// Waits until `holds` is true, for at most `most`. Returns whether it is.
    fn wait_for_replicator(&self, most: Duration, holds: impl Fn(&Replicator) -> bool) -> bool {
        let deadline = self.clock.now().saturating_add(most);
        loop {
            let turn = self.progress.turn();
            if holds(&self.replicator()) {
                return true;
            } else if self.clock.now() >= deadline || self.tickets.is_over() {
                return false;
            }
            self.wait_for_progress(turn, POLL_INTERVAL);
        }
    }

    /// Stores the choice in the superblocks.
    pub fn set_cold(&self, wanted: Cold) -> Result<(), ColdError> {
        self.check_open()?;
        let is_new = self.replicator().cold().wanted != wanted;
        self.replicator().set_cold(wanted);
        self.poll();
        if is_new {
            // Its manifest tells restores and standbys of the choice.
            self.checkpointer.begin(self);
        }
        self.background.wake_now();
        self.wait_until_cold_is_stored()
    }

    fn wait_until_cold_is_stored(&self) -> Result<(), ColdError> {
        self.wait_for_replicator(SLOW_SLOTS_MAX, |engine| engine.has_stored_cold().1);
        let most = self.options.stall_max;
        let is_stored =
            self.done_as_writer(most, || self.wait_for_replicator(most, |engine| engine.has_stored_cold().0));
        self.check_open()?;
        is_stored.then_some(()).ok_or_else(|| ColdError::Stuck("fewer than four slots can be written".into()))
    }

    /// Gives the log below `to` the chosen form, for at most `most`. Returns whether it has it.
    pub fn wait_cold(&self, to: Lsn, most: Duration) -> Result<bool, ColdError> {
        let deadline = self.clock.now().saturating_add(most);
        self.check_open()?;
        let redo = || Lsn(self.checkpointer.redo.load(Ordering::Relaxed));
        let is_wanted = self.replicator().cold().wanted != Cold::Off;
        // Without the key there is no checkpoint.
        let to = if is_wanted && !self.key_store().is_locked() { to } else { redo() }.floor(STRIPE);
        self.replicator().code_soon(to);
        loop {
            self.check_open()?;
            let is_settled = redo() >= to;
            if !is_settled {
                self.checkpointer.begin(self);
            }
            self.poll();
            self.background.wake();
            let is_done = |engine: &Replicator| is_settled && engine.has_coded(to);
            if self.wait_for_replicator(POLL_INTERVAL, is_done) {
                return self.wait_until_cold_is_stored().map(|()| true);
            } else if let Some(why) = self.coding_trouble().filter(|_| !self.replicator().is_coding()) {
                return Err(ColdError::Stuck(why));
            } else if self.clock.now() >= deadline {
                return Ok(false);
            }
        }
    }

    /// The work that [`wait_cold`](Self::wait_cold) has left. Commits beside it add none.
    pub fn bytes_to_code(&self, to: Lsn) -> u64 {
        self.replicator().bytes_to_code(to)
    }

    /// Why coding has been stuck for a while.
    pub(crate) fn coding_trouble(&self) -> Option<String> {
        let (why, since) = self.replicator().coding_trouble()?;
        (self.clock.now() >= since + STUCK_AFTER).then(|| why.to_string())
    }

    /// Coding is about to give space back.
    pub fn coding_frees_space(&self) -> bool {
        let engine = self.replicator();
        engine.has_stripe_to_code() || engine.needs_checkpoint_to_code()
    }

    /// None if a slot does not end its swap in time.
    pub fn hold_coding(&self) -> Option<CodingHold<'_>> {
        self.replicator().hold_coding(true);
        let hold = CodingHold(self);
        self.wait_for_replicator(SLOW_SLOTS_MAX, |engine| !engine.has_coding_task()).then_some(hold)
    }

    /// How long until the background thread must look at coding again.
    pub(crate) fn coding_due_in(&self, now: Duration) -> Option<Duration> {
        let engine = self.replicator();
        let told_at = engine.coding_trouble().map(|(_, since)| since + STUCK_AFTER).filter(|at| *at > now);
        engine.coding_due().into_iter().chain(told_at).min().map(|at| at.saturating_sub(now))
    }
}

impl OpenVolume {
    /// See [`Volume::set_cold`](crate::Volume::set_cold).
    pub fn set_cold(&self, wanted: Cold) -> Result<(), ColdError> {
        self.writer.check_open()?;
        let setting = self.writer.replicator().cold();
        if wanted != setting.wanted {
            if self.is_temporary() {
                return Err(ColdError::Temporary);
            }
            self.check_holes(wanted)?;
            if let Some(pid) = self.member_server.member_without_fragments().filter(|_| wanted != Cold::Off) {
                return Err(ColdError::OlderMember { pid });
            }
            if setting.with(wanted).goes_back() {
                self.check_space_for_copies()?;
            }
        }
        self.writer.set_cold(wanted)
    }

    pub(crate) fn check_holes(&self, wanted: Cold) -> Result<(), ColdError> {
        let live = self.writer.replicator().quorum().live();
        let without = self.workers().and_then(|workers| slot_without_holes(workers, live, wanted));
        without.map_or(Ok(()), |slot| Err(ColdError::NoHoles(self.slot_path(slot))))
    }

    /// Going back must not fill the disks, because commits would fail then.
    fn check_space_for_copies(&self) -> Result<(), ColdError> {
        let log = bytes_in(self.writer.replicator().kept(), Lsn::NONE, self.writer.log_buffer.tail());
        let live = self.writer.replicator().quorum().live();
        let device = |slot: Slot| self.slot_path(slot).metadata().ok().map(|found| found.dev());
        let growth = |slot: Slot| {
            let files = cold_health([self.slot_path(slot)], Default::default());
            if files.fragment_bytes == 0 {
                0
            } else {
                (log + files.reserve_bytes).saturating_sub(device_bytes(&self.slot_path(slot)))
            }
        };
        for slot in live.iter() {
            let Ok(disk) = rustix::fs::statvfs(self.slot_path(slot)) else { continue };
            let free = disk.f_bavail.saturating_mul(disk.f_frsize);
            let grows: u64 = live.iter().filter(|other| device(*other) == device(slot)).map(growth).sum();
            if grows > 0 && grows + LEFT_FREE > free {
                return Err(ColdError::NoRoom { slot, needed: grows + LEFT_FREE, free });
            }
        }
        Ok(())
    }

    pub fn cold_health(&self) -> ColdHealth {
        let setting = self.writer.replicator().cold();
        let bytes_left = self.writer.replicator().bytes_to_code(Lsn::MAX);
        let slots = self.azs().into_iter().flat_map(|azs| azs.slots());
        ColdHealth { bytes_left, trouble: self.writer.coding_trouble(), ..cold_health(slots, setting) }
    }
}
