//! Finds the state for a given time in a bucket. Marker objects record where the wall clock went back. Between two such
//! markers the timestamps rise, so the log objects between them can be searched by binary search.

use crate::base::lsn::Lsn;
use crate::base::time::{micros_of, wall_now};
use crate::engine::remote::log_object::LogObjectHeader;
use crate::engine::shipping::BackupResult;
use crate::engine::shipping::error::BackupError;
use crate::engine::shipping::stored_states::{StoredState, StoredStates};
use crate::engine::snapshots::stamps::{Stamped, TimeSearch, outranks};
use crate::error::RemoteError;
use std::cmp::Reverse;

/// The end and the timestamp of a log object's last commit. The timestamp is rounded down to whole seconds.
fn last_commit(object: &LogObjectHeader) -> Stamped {
    (object.position.state, object.position.stamp.saturating_mul(1_000_000))
}

impl StoredStates {
    /// The state after the last MTR with a timestamp at or before `wall_us`: see [`TimeSearch`]. `None` if that state
    /// is incomplete.
    pub fn at_time(&self, wall_us: u64) -> BackupResult<Option<StoredState>> {
        let log = &*self.log;
        let now = micros_of(wall_now());
        let first = match StoredState::oldest(log) {
            // If the oldest log objects are lost, search without them, because later states do not depend on them.
            Err(BackupError::Remote(RemoteError::Lost { .. })) => None,
            oldest => Some(oldest?.0),
        };
        let oldest = first.as_ref().map_or(log.lineage.horizon, |object| object.name.from);
        let steps = log.clock_steps(oldest)?;
        let mut known: Vec<Stamped> = first.as_deref().map(last_commit).into_iter().collect();
        // The commit that best matches the requested time so far, and whether log is missing after it. The missing log
        // may hold commits that match better.
        let mut best: Option<(Stamped, bool)> = None;
        // The start of the log object that was read last, and the highest `floor` (below which no state can be
        // restored) among the adjacent log objects read so far.
        let mut behind = (Lsn::MAX, Lsn::NONE);
        let mut next = log.head.clone();
        while let Some(last) = next {
            known.push(last_commit(&last));
            let mut from = steps.iter().copied().find(|step| *step <= last.name.from).unwrap_or(oldest);
            let is_better = |stamp: u64| best.is_none_or(|((_, own), _)| outranks(stamp, own));
            if is_better(last_commit(&last).1) {
                let later =
                    log.search_past_losses(from, &last, |object| object.position.stamp > wall_us / 1_000_000)?;
                let object = later.unwrap_or(last);
                let commits = self.commits(&object)?;
                let mut search = TimeSearch::new(wall_us, now);
                for commit in &commits {
                    search.saw(*commit);
                }
                let floor = if object.position.end == behind.0 { behind.1 } else { object.position.floor };
                if let Some(found) = search.found.filter(|(_, stamp)| is_better(*stamp)) {
                    best = Some((found, floor > object.position.floor && found.0 == object.position.state));
                }
                known.extend(commits);
                from = object.name.from;
                behind = (from, floor);
            }
            if from <= oldest {
                break;
            }
            next = match log.header_below(from) {
                Err(e) if e.is_damage() && best.is_some() => None,
                before => Some(before?),
            };
        }
        let Some((_, false)) = best else { return Ok(None) };
        // The clock may have gone back in the middle of a log object, which the headers do not show.
        for step in steps {
            match log.header_at(step).map_err(BackupError::from).and_then(|object| self.commits(&object)) {
                // Later states depend neither on that log object nor on the keys of its time.
                Err(BackupError::Remote(e)) if e.is_damage() => (),
                Err(BackupError::Key(_)) => (),
                commits => known.extend(commits?),
            }
        }
        known.sort_unstable_by_key(|(end, stamp)| (*end, Reverse(*stamp)));
        known.dedup_by_key(|(end, _)| *end);
        let mut search = TimeSearch::new(wall_us, now);
        known.into_iter().for_each(|commit| search.saw(commit));
        search.finish()?.map_or(Ok(None), |(end, _)| StoredState::at(log, end))
    }
}
