//! The state up to which a watch has found the changes, and its step to a newer one.

use crate::base::lsn::Lsn;
use crate::error::{HistoryError, ReadError};
use crate::store::api::read::ReadTxn;
use crate::store::api::since::{ChangedEntries, Comparison, EncodedChange, TableFinder};
use crate::store::api::watch::unread::Unread;
use crate::store::error::StoreError;
use crate::store::tree::diff::KeySpan;
use crate::volume::feed::{Feed, FeedEnd};
use crate::volume::history::Point;
use std::sync::Arc;

/// A step is repeated this often if a view was revoked or closed under it.
const RETRIES: usize = 3;

/// The entries that a watch is for.
#[derive(Clone)]
pub(super) struct Watched {
    pub table: String,
    pub find: TableFinder,
    pub keys: KeySpan,
}

/// The work that all watches share in one step each: most are at the same state, and go to the same one.
pub(super) struct WatchRound<'f> {
    feed: &'f Feed,
    /// Whether later states could come, before `newest` was read.
    was_live: bool,
    newest: Option<Arc<ReadTxn>>,
    compared: Vec<Comparison>,
}

impl<'f> WatchRound<'f> {
    pub fn new(feed: &'f Feed) -> WatchRound<'f> {
        WatchRound { feed, was_live: feed.check_live().is_ok(), newest: None, compared: Vec::new() }
    }

    /// The error for a watch that has reached this round's state, if that is the last one.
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
        let tables = ((watched.find)(old, &watched.table)?, (watched.find)(new, &watched.table)?);
        self.comparison(old, new).entries(tables, &watched.keys)
    }
}

pub(super) struct WatchPosition {
    watched: Watched,
    /// All changes up to this state were found.
    base: Arc<ReadTxn>,
    /// The way to a newer state, if its changes did not fit into one step.
    rest: Option<RestOfStep>,
}

struct RestOfStep {
    target: Arc<ReadTxn>,
    /// The keys below this one are done.
    from: Vec<u8>,
    /// The next change, and the later ones. None after an error.
    entries: Option<(EncodedChange, ChangedEntries)>,
}

/// The result of a step.
pub(super) struct WatchStep {
    pub changes: Vec<EncodedChange>,
    /// None if more changes lie before the next state.
    pub reached: Option<Lsn>,
}

impl From<FeedEnd> for StoreError {
    fn from(end: FeedEnd) -> StoreError {
        match end {
            FeedEnd::Writer(e) => e.into(),
            FeedEnd::Member(e) => e.into(),
        }
    }
}

/// A past state for a watch.
pub(super) fn state_at(feed: &Feed, point: &Point) -> Result<ReadTxn, StoreError> {
    let state = feed.at(point).map_err(StoreError::from).and_then(ReadTxn::of);
    let Point::Lsn(since) = *point else { return state };
    match state {
        Err(e) if is_gone(&e) => Err(StoreError::ChangesGone { since }),
        // The log has lost that state. A watch from the one below it would leave the lost changes in the user's copy.
        Ok(below) if below.snapshot().view.state().reads().pages.reader.history().is_skipped(since) => {
            Err(StoreError::ChangesGone { since })
        }
        state => state,
    }
}

fn is_gone(e: &StoreError) -> bool {
    matches!(
        e,
        StoreError::Read(ReadError::ReadPointGone(_))
            | StoreError::History(HistoryError::NotKept { .. } | HistoryError::Read(ReadError::ReadPointGone(_)))
    )
}

/// A view of the same state that can be read: this one, or a new one.
fn renewed(feed: &Feed, state: &Arc<ReadTxn>) -> Result<Arc<ReadTxn>, StoreError> {
    let view = &state.snapshot().view;
    if view.state().map().is_ok() {
        return Ok(state.clone());
    }
    let moved = feed.after_close(view).map(ReadTxn::of);
    let past = || state_at(feed, &Point::Lsn(state.lsn()));
    moved.map_or_else(past, |moved| moved.or_else(|_| past())).map(Arc::new)
}

impl WatchPosition {
    pub fn new(watched: Watched, base: Arc<ReadTxn>) -> WatchPosition {
        WatchPosition { watched, base, rest: None }
    }

    /// The state up to which it has found all changes, and none beyond.
    pub fn reached(&self) -> Option<&Arc<ReadTxn>> {
        self.rest.is_none().then_some(&self.base)
    }

    pub fn is_within_step(&self) -> bool {
        self.rest.is_some()
    }

    /// Finds the next changes, until they have `free_space` bytes. After an error the position is where it was.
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
            // This brings a member that has stopped writing up to date, which the older states need as well.
            drop(round.feed.newest());
            self.base = renewed(round.feed, &self.base)?;
            if let Some(rest) = &mut self.rest {
                rest.target = renewed(round.feed, &rest.target)?;
            }
        }
    }

    fn try_step(&mut self, round: &mut WatchRound<'_>, free_space: usize) -> Result<WatchStep, StoreError> {
        let target = self.rest.as_ref().map_or_else(|| round.newest(), |rest| Ok(rest.target.clone()))?;
        if target.lsn() <= self.base.lsn() {
            // A view is revoked at a certain age, even if nothing has changed.
            if target.lsn() == self.base.lsn() {
                self.base = target;
            }
            return Ok(WatchStep { changes: Vec::new(), reached: Some(self.base.lsn()) });
        }
        let (mut next, mut entries) = match self.rest.as_mut().and_then(|rest| rest.entries.take()) {
            Some((next, entries)) => (Some(next), entries),
            None => {
                let mut left = self.watched.clone();
                self.rest.iter().for_each(|rest| left.keys.from.clone_from(&rest.from));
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
        Ok(WatchStep { changes, reached: Some(self.base.lsn()) })
    }
}
