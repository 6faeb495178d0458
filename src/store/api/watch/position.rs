//! A watch's position: the state up to which it has found all changes, and how it advances to a newer one.

use crate::base::lsn::Lsn;
use crate::base::tagged_lsn::TaggedLsn;
use crate::error::{HistoryError, ReadError};
use crate::store::api::read::ReadTxn;
use crate::store::api::since::{ChangedEntries, Comparison, EncodedChange, TableFinder};
use crate::store::api::watch::unread::Unread;
use crate::store::buffer::stored_table::StoredTable;
use crate::store::error::StoreError;
use crate::store::tree::diff::KeySpan;
use crate::volume::feed::{Feed, FeedEnd};
use crate::volume::history::Point;
use std::sync::Arc;

/// How many times a watch retries looking for changes if one of its views is revoked or closed meanwhile.
const RETRIES: usize = 3;

/// The table and the range of keys that a watch covers.
#[derive(Clone)]
pub(super) struct Watched {
    pub table: String,
    pub types: [String; 2],
    pub finder: TableFinder,
    pub keys: KeySpan,
}

impl Watched {
    /// Looks up the table in a state, and checks its types.
    pub fn find(&self, state: &ReadTxn) -> Result<Option<StoredTable>, StoreError> {
        (self.finder)(state, &self.table, &self.types)
    }
}

/// The data that all watches share in one round of the watch thread: the newest state, and the comparisons of states. Most
/// watches advance between the same two states.
pub(super) struct WatchRound<'f> {
    feed: &'f Feed,
    /// Whether the writer or member could still provide newer states. This is checked before `newest` is read.
    was_live: bool,
    newest: Option<Arc<ReadTxn>>,
    compared: Vec<Comparison>,
}

impl<'f> WatchRound<'f> {
    pub fn new(feed: &'f Feed) -> WatchRound<'f> {
        WatchRound { feed, was_live: feed.check_live().is_ok(), newest: None, compared: Vec::new() }
    }

    /// Returns the reason why the writer or member provides no new states. Returns `None` unless it had already stopped
    /// when the watch thread began this pass over the watches. A watch reports this error after its remaining changes.
    pub fn feed_end(&self) -> Option<StoreError> {
        if self.was_live { None } else { self.feed.check_live().err().map(StoreError::from) }
    }

    pub fn newest(&mut self) -> Result<Arc<ReadTxn>, StoreError> {
        match &self.newest {
            Some(newest) => Ok(newest.clone()),
            None => Ok(self.newest.insert(Arc::new(ReadTxn::of(self.feed.newest())?)).clone()),
        }
    }

    pub fn comparison(&mut self, old: &ReadTxn, new: &ReadTxn) -> &mut Comparison {
        let known = self.compared.iter().position(|comparison| comparison.is_of(old, new));
        if known.is_none() {
            self.compared.push(Comparison::new(old, new));
        }
        let at = known.unwrap_or(self.compared.len() - 1);
        &mut self.compared[at]
    }

    fn changes(&mut self, old: &ReadTxn, new: &ReadTxn, watched: &Watched) -> Result<ChangedEntries, StoreError> {
        let tables = (watched.find(old)?, watched.find(new)?);
        self.comparison(old, new).entries(tables, &watched.keys)
    }
}

pub(super) struct WatchPosition {
    watched: Watched,
    /// The state up to which the watch has found all changes.
    base: Arc<ReadTxn>,
    /// The watch's unfinished advance to a newer state. It is set if the changes were too large to collect at once.
    rest: Option<RestOfStep>,
}

struct RestOfStep {
    target: Arc<ReadTxn>,
    /// The first key that has not been compared yet.
    from: Vec<u8>,
    /// The next change, and an iterator over the later ones. `None` after an error.
    entries: Option<(EncodedChange, ChangedEntries)>,
}

/// The changes that one step of a watch has found.
pub(super) struct WatchStep {
    pub changes: Vec<EncodedChange>,
    /// The LSN up to which the watch has found all changes. `None` if the watch is only partway through the changes
    /// between two states.
    pub reached: Option<TaggedLsn>,
}

impl From<FeedEnd> for StoreError {
    fn from(end: FeedEnd) -> StoreError {
        match end {
            FeedEnd::Writer(e) => e.into(),
            FeedEnd::Member(e) => e.into(),
        }
    }
}

/// The position of a watch that has reached `state`.
pub(super) fn tagged_lsn(state: &ReadTxn) -> TaggedLsn {
    let log = &state.snapshot().view.state().reads().pages.reader;
    log.history().tag(log.geometry().log, state.lsn())
}

/// Opens the past state from which a watch starts or resumes.
pub(super) fn state_at(feed: &Feed, point: &Point) -> Result<ReadTxn, StoreError> {
    let state = feed.at(point).map_err(StoreError::from).and_then(ReadTxn::of);
    let Point::Lsn(given) = *point else { return state };
    let since = TaggedLsn(given.0).lsn();
    match state {
        Err(e) if is_gone(&e) => Err(StoreError::ChangesGone { since }),
        // An LSN without a tag at which no state ends is from another history. The watch must not start from an
        // earlier state instead, or its user would keep changes that the volume does not have.
        Ok(below) if since == given && !is_state(&below, since)? => Err(StoreError::ChangesGone { since }),
        state => state,
    }
}

/// Whether a view can have had the LSN `lsn`. `below` is the newest state at or below it.
fn is_state(below: &ReadTxn, lsn: Lsn) -> Result<bool, ReadError> {
    let view = below.snapshot().view.state();
    let history = view.reads().pages.reader.history();
    // An open and the checkpoint of a rewind advance the LSN without a commit.
    let is_open = history.entries().iter().any(|epoch| epoch.begin == lsn);
    let is_checkpoint = view.map()?.current.sorted(lsn).is_empty() && !history.is_skipped(lsn);
    Ok(view.lsn() == lsn || is_open || is_checkpoint)
}

fn is_gone(e: &StoreError) -> bool {
    matches!(
        e,
        StoreError::Read(ReadError::ReadPointGone(_))
            | StoreError::History(HistoryError::OtherHistory(_))
            | StoreError::History(HistoryError::NotKept { .. } | HistoryError::Read(ReadError::ReadPointGone(_)))
    )
}

/// Returns `state` if its view is still readable, or else a new view of the same state.
fn renewed(feed: &Feed, state: &Arc<ReadTxn>) -> Result<Arc<ReadTxn>, StoreError> {
    let view = &state.snapshot().view;
    if view.state().map().is_ok() {
        return Ok(state.clone());
    }
    let renewed = match feed.after_close(view).map(ReadTxn::of) {
        Some(Ok(reopened)) => reopened,
        Some(Err(_)) | None => state_at(feed, &tagged_lsn(state).into())?,
    };
    Ok(Arc::new(renewed))
}

impl WatchPosition {
    pub fn new(watched: Watched, base: Arc<ReadTxn>) -> WatchPosition {
        WatchPosition { watched, base, rest: None }
    }

    /// The state up to which the watch has found all changes. `None` if the watch is partway through the changes
    /// between that state and a newer one.
    pub fn reached(&self) -> Option<&Arc<ReadTxn>> {
        self.rest.is_none().then_some(&self.base)
    }

    pub fn is_within_step(&self) -> bool {
        self.rest.is_some()
    }

    /// Finds the watch's next changes, up to `free_space` bytes of them. After an error the watch has not advanced.
    pub fn step(&mut self, round: &mut WatchRound<'_>, free_space: usize) -> Result<WatchStep, StoreError> {
        let mut retries = 0;
        loop {
            let e = match self.try_step(round, free_space) {
                Ok(step) => return Ok(step),
                Err(e) => e,
            };
            let is_closed = matches!(e, StoreError::Read(ReadError::Closed));
            if !is_gone(&e) && !is_closed {
                return Err(e);
            }
            round.feed.check_live()?;
            if retries == RETRIES {
                return Err(if is_closed { e } else { StoreError::ChangesGone { since: self.base.lsn() } });
            }
            retries += 1;
            *round = WatchRound::new(round.feed);
            // Ask for the newest view only for its side effect. If this member has stopped being the writer, the
            // request brings the member up to date. Until then the member cannot reopen older states.
            drop(round.feed.newest());
            self.base = renewed(round.feed, &self.base)?;
            if let Some(rest) = &mut self.rest {
                rest.target = renewed(round.feed, &rest.target)?;
            }
        }
    }

    fn try_step(&mut self, round: &mut WatchRound<'_>, free_space: usize) -> Result<WatchStep, StoreError> {
        let target = match &self.rest {
            Some(rest) => rest.target.clone(),
            None => round.newest()?,
        };
        if target.lsn() <= self.base.lsn() {
            // Switch to the new view even if nothing has changed, because the volume revokes a view that stays open too
            // long.
            if target.lsn() == self.base.lsn() {
                self.base = target;
            }
            return Ok(WatchStep { changes: Vec::new(), reached: Some(tagged_lsn(&self.base)) });
        }
        let (mut next, mut entries) = match self.rest.as_mut().and_then(|rest| rest.entries.take()) {
            Some((next, entries)) => (Some(next), entries),
            None => {
                let mut left = self.watched.clone();
                if let Some(rest) = &self.rest {
                    left.keys.from.clone_from(&rest.from);
                }
                let mut entries = round.changes(&self.base, &target, &left)?;
                (entries.next()?, entries)
            }
        };
        let mut changes = Vec::new();
        let mut bytes = 0;
        while let Some(mut change) = next {
            if bytes >= free_space {
                self.rest = Some(RestOfStep { target, from: change.key.clone(), entries: Some((change, entries)) });
                return Ok(WatchStep { changes, reached: None });
            }
            bytes += Unread::detach(&mut change);
            changes.push(change);
            next = entries.next()?;
        }
        self.rest = None;
        self.base = target;
        Ok(WatchStep { changes, reached: Some(tagged_lsn(&self.base)) })
    }
}
