//! Remembers why a merge cannot finish, from one merge step to the next. This module is pure: it does no I/O.

use crate::base::lsn::Lsn;

/// A summary of the journals that remain in the newest state.
#[derive(Clone, Copy)]
pub(super) struct JournalsLeft {
    /// The LSN at which the oldest journal was created.
    pub oldest: Option<Lsn>,
    /// Whether a journal is closed, or sorted runs exist.
    pub has_work: bool,
}

#[derive(Default)]
pub(super) struct MergeFailure {
    /// How many times the volume had been rewound when the merge error occurred.
    timeline: u64,
    /// The error of the last merge step, if it failed.
    failed: Option<String>,
    /// Set if entries could not be merged and were moved to a newer journal. It holds the reason, and an LSN at which
    /// that newer journal already existed.
    carried_over: Option<(String, Lsn)>,
    /// A counter of the commits that removed tables or many buffered entries, as it stood when the merge failed. Once
    /// another such commit is made, the merge is worth retrying.
    removals: u64,
}

impl MergeFailure {
    pub fn note_failure(&mut self, reason: String, removals: u64) {
        self.failed = Some(reason);
        self.removals = removals;
    }

    pub fn note_progress(&mut self) {
        self.failed = None;
    }

    pub fn note_carried_over(&mut self, reason: String, now: Lsn, removals: u64) {
        self.carried_over = Some((reason, now));
        self.removals = removals;
    }

    /// Forgets the errors of journals that are gone, and all errors after a rewind.
    pub fn follow(&mut self, timeline: u64, journals: Option<JournalsLeft>) {
        if self.timeline != timeline {
            *self = MergeFailure { timeline, ..MergeFailure::default() };
        }
        let Some(JournalsLeft { oldest, has_work }) = journals else { return };
        if !has_work {
            self.failed = None;
        }
        self.carried_over.take_if(|(_, below)| oldest.is_none_or(|oldest| oldest >= *below));
    }

    pub fn is_active(&self) -> bool {
        self.failed.is_some() || self.carried_over.is_some()
    }

    /// Whether the merge still has an error, and no commit has removed data since it occurred.
    pub fn is_unchanged(&self, removals: u64) -> bool {
        self.is_active() && self.removals == removals
    }

    /// The cause to report for the `MergeStuck` condition.
    pub fn cause(&self) -> Option<String> {
        match (&self.failed, &self.carried_over) {
            (Some(reason), _) => Some(format!("the write buffer cannot be merged: {reason}")),
            (None, Some((reason, _))) => Some(format!("some entries remain in the write buffer: {reason}")),
            (None, None) => None,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn journals(oldest: u64, has_work: bool) -> Option<JournalsLeft> {
        Some(JournalsLeft { oldest: (oldest > 0).then_some(Lsn(oldest)), has_work })
    }

    #[test]
    fn a_failure_ends_with_its_journal_or_a_rewind() {
        // The rewinds and the journals, and whether a failure and entries that were left below 50 still count.
        let rows = [
            (0, None, true, true),
            (0, journals(49, true), true, true),
            (0, journals(49, false), false, true),
            (0, journals(50, true), true, false),
            (0, journals(0, false), false, false),
            (1, None, false, false),
        ];
        for (row, (timeline, journals, failed, carried_over)) in rows.into_iter().enumerate() {
            let mut failure = MergeFailure::default();
            failure.note_carried_over("lost".into(), Lsn(50), 0);
            failure.note_failure("full".into(), 3);
            failure.follow(timeline, journals);
            assert_eq!((failure.failed.is_some(), failure.is_unchanged(4)), (failed, false), "{row}");
            failure.note_progress();
            assert_eq!(failure.cause().is_some(), carried_over, "{row}");
        }
    }
}
