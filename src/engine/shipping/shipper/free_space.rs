//! How a shipper frees space in a bucket that is full.

use super::Shipper;
use crate::base::clock;
use crate::engine::remote::objects::{Lineage, LogObjectName};
use crate::engine::remote::prune::{self, NeededLog};
use crate::engine::shipping::BackupResult;
use std::time::Duration;

/// The pause after finding nothing to delete in a full bucket. Each such search lists the whole bucket.
const SEARCH_EVERY: Duration = Duration::from_secs(60);

impl Shipper<'_> {
    /// Deletes the objects that are past the retention period. Returns false if there is nothing to delete.
    pub(super) fn free_space(&mut self) -> BackupResult<bool> {
        if self.wait_for_deleting()? {
            return Ok(true);
        } else if self.space_sought.is_some_and(|at| clock::since(at) < SEARCH_EVERY) {
            return Ok(false);
        }
        self.space_sought = Some(clock::now());
        let (Some(log), Some(last)) = self.resume_point()? else { return Ok(false) };
        if log.head.as_ref() != Some(&last) || log.lineage.geometry.volume != self.origin.reader().volume() {
            return Ok(false);
        }
        if prune::delete_forks(&self.calls, &self.next_list(&log.lineage.forks))? > 0 {
            self.space_sought = None;
            return Ok(true);
        }
        let mut next = Lineage { term: log.lineage.term + 1, spans: log.spans.clone(), ..log.lineage.clone() };
        let moved = if self.is_time_to_prune(&next) {
            prune::move_horizon(&log, &mut next, self.cutoff(&log.lineage))?
        } else {
            None
        };
        // Keep the newest term's log objects at and above the horizon, because another process may still be uploading
        // in that term.
        let spared = LogObjectName { term: log.lineage.term, from: next.horizon };
        let has_space = match moved {
            // The horizon has not moved, but an earlier deletion may have been interrupted.
            None => prune::delete(&self.calls, &next, &NeededLog::at(&log, next.horizon)?, spared)? > 0,
            Some(needed) => {
                match self.take_term() {
                    // The bucket has no space even for the lineage that records the new horizon, so delete the expired
                    // objects first (I77).
                    Err(super::BackupError::Remote(e)) if e.is_full() => {
                        prune::delete(&self.calls, &next, &needed, spared)?;
                        self.take_term()?;
                    }
                    taken => taken?,
                }
                true
            }
        };
        if has_space {
            self.space_sought = None;
        }
        Ok(has_space)
    }
}
