//! Turns erasure coding of cold log on or off, and waits for the conversion. The replicator does the work.

use crate::base::cold::Cold;
use crate::base::lsn::Lsn;
use crate::engine::format::stripe::STRIPE;
use crate::engine::writer::checkpoint::Checkpointer;
use crate::engine::writer::replication::Replication;
use crate::engine::writer::replication::coding::{POLL_INTERVAL, SLOW_SLOTS_MAX};
use crate::engine::writer::replicator::Replicator;
use crate::engine::writer::shared::WriterCore;
use crate::error::ColdError;
use std::sync::Arc;
use std::time::Duration;

/// Controls whether cold log is stored as full copies or as fragments.
pub(crate) struct ColdForm {
    core: Arc<WriterCore>,
    replication: Arc<Replication>,
    checkpointer: Arc<Checkpointer>,
}

impl ColdForm {
    pub fn new(core: Arc<WriterCore>, replication: Arc<Replication>, checkpointer: Arc<Checkpointer>) -> ColdForm {
        ColdForm { core, replication, checkpointer }
    }

    /// Stores the erasure coding setting in the superblocks.
    pub fn set(&self, wanted: Cold) -> Result<(), ColdError> {
        self.core.check_open()?;
        let is_new = self.replication.cold().wanted != wanted;
        self.replication.lock().coding().set(wanted);
        self.replication.poll();
        if is_new {
            // Take a checkpoint, because restores and standbys learn the erasure coding setting from its manifest.
            self.checkpointer.begin();
        }
        self.core.background.wake_now();
        self.wait_until_cold_is_stored()
    }

    fn wait_until_cold_is_stored(&self) -> Result<(), ColdError> {
        self.replication.wait_for_replicator(SLOW_SLOTS_MAX, |replicator| replicator.coding().is_stored_on_all());
        let timeout = self.core.options.stall_max;
        let is_stored = self.replication.done_as_writer(timeout, || {
            self.replication.wait_for_replicator(timeout, |replicator| replicator.coding().is_stored())
        });
        self.core.check_open()?;
        if !is_stored {
            return Err(ColdError::Stuck("fewer than four slots can be written".into()));
        }
        Ok(())
    }

    /// Converts the log below `to` to full copies or to fragments, as the cold log setting demands. Waits for at most
    /// `timeout`, and returns whether the conversion is complete.
    pub fn wait(&self, to: Lsn, timeout: Duration) -> Result<bool, ColdError> {
        let deadline = self.core.clock.now().saturating_add(timeout);
        self.core.check_open()?;
        let redo = || self.checkpointer.redo();
        let is_wanted = self.replication.cold().wanted != Cold::Off;
        // Without the encryption key, no checkpoint can advance the redo point.
        let to = if is_wanted && !self.core.key_store().is_locked() { to } else { redo() }.floor(STRIPE);
        self.replication.lock().coding().code_soon(to);
        loop {
            self.core.check_open()?;
            let is_settled = redo() >= to;
            if !is_settled {
                self.checkpointer.begin();
            }
            self.replication.poll();
            self.core.background.wake();
            let is_done = |replicator: &mut Replicator| is_settled && replicator.coding().has_coded(to);
            if self.replication.wait_for_replicator(POLL_INTERVAL, is_done) {
                self.wait_until_cold_is_stored()?;
                return Ok(true);
            } else if let Some(why) = self.replication.coding_problem()
                && !self.replication.coding_status().is_active
            {
                return Err(ColdError::Stuck(why));
            } else if self.core.clock.now() >= deadline {
                return Ok(false);
            }
        }
    }
}
