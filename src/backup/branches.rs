//! The branches of a backup: histories that were abandoned when another instance of the volume took the backup over. A
//! time or an LSN may have a different meaning in each.

use crate::backup::archive::{Archive, StateSource};
use crate::base::lsn::Lsn;
use crate::base::states::Moment;
use crate::base::time::{micros_of, utc_exact};
use crate::engine::quorum::epochs::EpochHistory;
use crate::engine::remote::log;
use crate::engine::remote::objects::end_of_term;
use crate::engine::shipping::BackupResult;
use crate::engine::shipping::error::BackupError;
use crate::engine::shipping::stored_states::StoredStates;
use crate::error::{HistoryError, RemoteError};
use crate::volume::history::Point;

/// The state that a point means in one history.
struct PointMeaning {
    moment: Moment,
    history: EpochHistory,
}

impl PointMeaning {
    /// Whether this state is `other`, or has evolved from it.
    fn follows(&self, other: &PointMeaning) -> bool {
        let Moment { lsn, time, .. } = other.moment;
        let epoch = other.history.at(Lsn(lsn.0.saturating_sub(1)));
        // Two clones of one machine have the same epochs, but not the same times.
        lsn <= self.moment.lsn
            && (lsn < self.moment.lsn || time == self.moment.time)
            && epoch.is_some_and(|entry| self.history.includes(entry.epoch, lsn))
    }
}

impl Archive {
    /// Returns `own`, which is what `point` means in the current history, unless it may mean a state of a branch.
    pub(super) fn unless_in_branch(&self, point: &Point, own: BackupResult<StateSource>) -> BackupResult<StateSource> {
        let lineage = &self.states.log.lineage;
        if self.is_branch || lineage.branches.is_empty() || matches!(point, Point::Snapshot(_)) {
            return own;
        }
        let meaning = match &own {
            Ok(source) if matches!(point, Point::Lsn(lsn) if *lsn == self.lsn_of(source)) => return own,
            Ok(source) => Some(self.meaning_of(source)?),
            Err(BackupError::NotKept(_)) => None,
            Err(_) => return own,
        };
        let mut meanings = Vec::new();
        for &(term, _) in lineage.branches.iter().rev() {
            meanings.extend(self.other_meaning(term, point, meaning.as_ref())?.map(|text| self.named(term, &text)));
        }
        match (own, meaning) {
            (own, _) if meanings.is_empty() => own,
            (Err(not_kept), _) => {
                Err(BackupError::NotKept(format!("{not_kept}; it may mean {}", meanings.join(", or "))))
            }
            (_, meaning) => {
                let current = meaning.map(|own| self.named(lineage.term, &describe(own.moment, "the current history")));
                let meanings = current.into_iter().chain(meanings).collect();
                Err(HistoryError::SeveralHistories { meanings }.into())
            }
        }
    }

    /// Describes the state of the branch `term` that `point` may mean instead of `own`.
    fn other_meaning(&self, term: u64, point: &Point, own: Option<&PointMeaning>) -> BackupResult<Option<String>> {
        let log = &self.states.log;
        let shared = end_of_term(&log.spans, term);
        // Both histories have the commit that follows such a state.
        if let Some(own) = own
            && own.moment.lsn < shared
            && own.moment.lsn < log.header_below(shared)?.position.state
        {
            return Ok(None);
        }
        // Whether the current history had replaced the branch at that point.
        let is_replaced = own.is_some()
            && match point {
                Point::Time(time) => {
                    shared < log.end() && micros_of(*time) / 1_000_000 >= log.header_at(shared)?.position.uploaded
                }
                Point::Lsn(lsn) => !self.states.newest.history.is_skipped(*lsn),
                _ => false,
            };
        let other = match self.meaning_in_branch(term, point) {
            Ok(other) => other,
            Err(BackupError::NotKept(_) | BackupError::Remote(RemoteError::Seeding { .. })) => return Ok(None),
            Err(e @ BackupError::Remote(RemoteError::Unavailable { .. })) => return Err(e),
            Err(_) if is_replaced => return Ok(None),
            Err(e) => return Ok(Some(format!("a state of an abandoned branch that cannot be searched ({e})"))),
        };
        let is_closer = |own: &PointMeaning| match point {
            Point::Lsn(lsn) => other.moment.lsn == *lsn,
            _ => other.moment.time > own.moment.time,
        };
        let may_be_meant = own.is_none_or(|own| !own.follows(&other) && (!is_replaced || is_closer(own)));
        Ok(may_be_meant.then(|| describe(other.moment, "an abandoned branch")))
    }

    fn meaning_in_branch(&self, term: u64, point: &Point) -> BackupResult<PointMeaning> {
        let calls = &self.states.log.calls;
        let (log, damage) = Archive::read_log(calls, log::lineage_with_term(calls, term)?, self.is_rescue)?;
        let branch = Archive {
            states: StoredStates::new(log, &self.options, Some(&self.root_keys))?.into(),
            options: self.options.clone(),
            root_keys: self.root_keys.clone(),
            damage,
            is_branch: true,
            ..*self
        };
        branch.meaning_of(&branch.locate_state(Some(point.clone()))?)
    }

    fn lsn_of(&self, source: &StateSource) -> Lsn {
        match source {
            StateSource::Direct(state) => state.as_ref().unwrap_or(&self.states.newest).lsn,
            StateSource::Kept(_, found) => found.moment.lsn,
        }
    }

    fn meaning_of(&self, source: &StateSource) -> BackupResult<PointMeaning> {
        let state = if let StateSource::Direct(Some(state)) = source { state } else { &self.states.newest };
        Ok(PointMeaning { moment: self.moment_of(source)?, history: state.history.clone() })
    }

    /// Adds to the description of a state how to select its history. A fork's history follows that of its volume.
    fn named(&self, term: u64, state: &str) -> String {
        if self.depth == 0 { format!("{state} (--branch {term})") } else { format!("{state} of the fork") }
    }
}

fn describe(state: Moment, history: &str) -> String {
    format!("the state of {} at LSN {} in {history}", utc_exact(micros_of(state.time)), state.lsn)
}
