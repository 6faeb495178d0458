//! Ends an open volume: closes it or hands it over, and then gives up its threads, files and locks.

use crate::base::clock;
use crate::engine::disk::work_end::FILES_CLOSED_MAX;
use crate::engine::writer::lifecycle::open::OpenVolume;
use crate::engine::writer::members::hand_over::hand_over;
use crate::engine::writer::tickets::EndReason;
use crate::error::{CloseError, HandOverError};
use std::io::Write;
use std::sync::atomic::Ordering;
use std::time::Duration;

impl OpenVolume {
    /// See [`Volume::close`](crate::Volume::close).
    pub fn close(&self, timeout: Duration) -> Result<(), CloseError> {
        if !self.writer.reads.is_here() {
            // In a forked child process, the volume belongs to the parent process.
            return Ok(());
        }
        self.leaving.fetch_add(1, Ordering::SeqCst);
        let lost = |error| {
            CloseError::NotDurable(format!("the mount cannot commit writes that it has already acknowledged ({error})"))
        };
        let queued = self.commit_queued().map_err(lost);
        if self.closing.swap(true, Ordering::SeqCst) {
            let is_first = *self.retired.lock() && !self.writer.reads.closed.swap(true, Ordering::SeqCst);
            if is_first {
                self.free_disks(|| ());
            }
            let is_handed_over = is_first && self.writer.is_gate_closed();
            return if is_handed_over { queued } else { Err(CloseError::Closed) };
        }
        self.close_control_socket();
        // Nobody can commit until this close has ended, so keep it short. Leave merging, freeing and erasure coding to
        // the failover candidate, which can do that work while it accepts commits.
        if self.member_server.has_heir() {
            self.writer.cleaner.set_free_step(None);
            self.writer.replicator().coding().pause();
        }
        // A short timeout cuts the cleanup short, but gives up no commit.
        if timeout < self.writer.options.stall_max {
            self.writer.await_commits();
        }
        let was_open = !self.writer.tickets.is_over();
        let is_gone = self.is_temporary() && self.writer.options.backup.is_none();
        let result =
            if is_gone { self.writer.close_for_good(timeout).map(|()| true) } else { self.writer.close(timeout) };
        if let Some(azs) = self.azs() {
            let is_fenced = matches!(self.writer.tickets.ended(), Some(EndReason::Fenced(_)));
            self.writer.conditions.keep_damage(azs, was_open && !is_fenced);
        }
        let shipped = self.writer.backup.finish(timeout).map_err(CloseError::NotShipped);
        let is_quiet = matches!(result, Ok(true)) && self.writer.replicator().closing().leaves_work();
        // Release the locks only after the slots' running I/O has ended, because another process can then open the
        // volume.
        self.free_disks(|| self.release(is_quiet));
        queued.and(result).and(shipped)
    }

    /// Waits until no thread has a file of the volume open, so that its disks can be unmounted. A disk may hang, so
    /// this takes [`FILES_CLOSED_MAX`] at most. `release` is called once the slots' files are closed.
    fn free_disks(&self, release: impl FnOnce()) {
        if self.writer.reads.check_open().is_err() {
            self.writer.reads.base.store(None);
        }
        let Some(real) = &self.real else {
            release();
            if let Some(memory) = &self.memory {
                memory.free(&self.writer.replication);
            }
            return;
        };
        let deadline = clock::now() + FILES_CLOSED_MAX;
        self.writer.background.stop();
        self.writer.tickets.end(EndReason::Closed);
        let writes = self.writer.replicator().closing().close_disk();
        self.writer.views.drop_shared();
        // Views of a writer that was replaced can be read until they are dropped.
        if self.writer.reads.check_open().is_err() || self.writer.reads.views.lock().count() == 0 {
            real.workers.close(deadline);
        }
        release();
        let removals = real.az_files.locks.lock().removals();
        for end in
            [writes, self.member_server.end(), Some(real.background.clone())].into_iter().flatten().chain(removals)
        {
            end.wait(deadline);
        }
    }

    fn close_control_socket(&self) {
        // Drop the control socket's server after releasing its mutex, because a request that the server is handling may
        // be closing the volume too.
        let server = self.real.as_ref().and_then(|real| real.az_files.server.lock().take());
        drop(server);
    }

    /// Ends the threads and releases the locks. `is_quiet` tells the next writer that no write is in flight.
    fn release(&self, is_quiet: bool) {
        self.writer.background.stop();
        self.writer.tickets.end(EndReason::Closed);
        self.writer.replication.notify();
        self.writer.replication.deliver_events();
        if let Some(real) = &self.real {
            real.az_files.locks.lock().release(is_quiet);
            real.listener.lock().take();
        }
        self.member_server.stop();
        if let Some(forks) = self.writer.replication.fork_upkeep() {
            forks.stop();
        }
    }

    /// See [`Volume::hand_over`](crate::Volume::hand_over).
    pub fn hand_over(&self, to: Option<u32>, timeout: Duration) -> Result<u64, HandOverError> {
        self.writer.check_open()?;
        self.leaving.fetch_add(1, Ordering::SeqCst);
        let result = self.hand_over_with_queued(to, timeout);
        self.leaving.fetch_sub(1, Ordering::SeqCst);
        result
    }

    fn hand_over_with_queued(&self, to: Option<u32>, timeout: Duration) -> Result<u64, HandOverError> {
        self.commit_queued()?;
        let alone = self.retired.try_lock_for(timeout).ok_or(HandOverError::Late)?;
        let result = hand_over(&self.writer.core, &self.writer.replication, &self.member_server, to, timeout);
        drop(alone);
        self.writer.record(
            crate::health::event::Action::HandedOver,
            "",
            result.as_ref().err().map(ToString::to_string),
        );
        self.retire();
        result
    }

    /// Releases the control socket, files and locks for the next writer, if this one has ended. Its views can still be
    /// read.
    pub fn retire(&self) {
        let mut retired = self.retired.lock();
        if self.writer.tickets.is_over() && !self.closing.swap(true, Ordering::SeqCst) {
            *retired = true;
            drop(retired);
            self.close_control_socket();
            self.writer.replicator().closing().close_disk();
            self.release(false);
        }
    }
}

impl Drop for OpenVolume {
    fn drop(&mut self) {
        if !*self.retired.get_mut() {
            // A drop cannot return an error. An event handler has been told why the commits failed.
            if let Err(error @ CloseError::NotDurable(_)) = self.close(self.writer.options.stall_max)
                && self.writer.options.on_event.is_none()
                && !self.writer.is_driven()
            {
                drop(writeln!(std::io::stderr(), "quorate: {error}"));
            }
        } else if self.writer.reads.check_open().is_ok() {
            self.free_disks(|| ());
        }
        if !self.writer.reads.is_here() {
            // In a forked child process, close only the inherited descriptors of the locks. The other state may have
            // been locked by the parent's threads.
            let real = self.real.take();
            if let Some(mut locks) = real.as_ref().and_then(|real| real.az_files.locks.try_lock()) {
                locks.release(false);
            }
            std::mem::forget((self.writer.clone(), real));
        }
    }
}
