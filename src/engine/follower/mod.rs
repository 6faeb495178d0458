//! Follows the log that another process writes, and shows its acknowledged states.
//!
//! A follower has no threads. Its caller supplies the epoch history and how far the log is acknowledged. The follower
//! reads the groups from the shared log tail or from the slots, and verifies each one.
//!
//! The states that it shows are safe for three reasons (I69, see the protocol page):
//!
//! - It shows only whole MTRs that are proven durable, so every later opener keeps them.
//! - It follows an epoch only as far as that epoch's end can no longer change. A new history must keep all that was
//!   shown, or else the follower fails with [`FollowError::Diverged`].
//! - Each record is verified against its address, and no address is used twice. Log that the writer has freed meanwhile
//!   thus makes a read fail, but never gives a wrong page.

mod groups;
mod replay;

use crate::base::bugs::seeded_bug;
use crate::base::locks::Mutex;
use crate::base::lsn::{Lsn, SlotSet};
use crate::config::options::Options;
use crate::engine::checkpoint::freed::FreedRanges;
use crate::engine::checkpoint::retention::Retention;
use crate::engine::follower::groups::GroupSource;
use crate::engine::follower::replay::Replay;
use crate::engine::log::board::Board;
use crate::engine::page::cache::{PageIndex, Pages};
use crate::engine::page::views::{ReadPoint, Reads};
use crate::engine::quorum::epochs::{EpochEntry, EpochHistory};
use crate::engine::reader::acknowledged::acknowledged;
use crate::engine::reader::settled;
use crate::engine::recovery::open::Recovered;
use crate::engine::recovery::recover::FollowedEpoch;
use crate::engine::recovery::unsettled::LastChangeLsns;
use crate::engine::slot::access::VolumeAccess;
use crate::engine::snapshots::find::StateFinder;
use crate::error::{CommitId, FollowError, HistoryError, ReadError};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Weak};
use std::time::Duration;

pub(crate) struct Follower {
    pub reads: Arc<Reads>,
    /// The slots whose claims a fence check considers.
    pub claimable: SlotSet,
    /// The newest state that the follower shows. Views are created under this lock, so that the page table and page
    /// versions that a new view needs cannot be dropped meanwhile.
    shown: Mutex<Shown>,
    replay: Mutex<Replay>,
    /// The end of the log when the superblocks were last read.
    pub last_changes: Mutex<LastChangeLsns>,
    /// The page indexes that may be in use, oldest first, each with the ranges that its manifest lists as freed.
    freed: Mutex<Vec<(Weak<PageIndex>, Arc<FreedRanges>)>>,
    /// The last epoch and its end, if the volume was closed when the superblocks were last read.
    closed: Mutex<Option<(u64, Lsn)>>,
    /// Whether the volume was a standby when the superblocks were last read.
    was_standby: AtomicBool,
    /// Whether the volume used synchronous commit when the superblocks were last read.
    was_synchronous: AtomicBool,
    options: Options,
}

/// The newest state that a follower shows. It never moves backward.
#[derive(Clone)]
pub(crate) struct Shown {
    pub lsn: Lsn,
    pub epoch: u64,
    /// The redo point of the last rewind.
    pub rewound_at: Lsn,
    index: Arc<PageIndex>,
    past: Arc<Retention>,
}

impl Follower {
    /// Creates a follower. It starts at the newest state that every later opener must keep.
    pub fn new(fleet: &impl VolumeAccess, recovered: &Recovered, options: &Options) -> Result<Follower, FollowError> {
        let survey = &recovered.survey;
        let first = recovered.history.entries()[0];
        survey.key_store.check_key().map_err(ReadError::Key)?;
        let dirs = survey.own_dirs(fleet);
        let reader = survey.reader(dirs.clone(), &recovered.history.up_to(Lsn::NONE));
        let replay = Replay::new(GroupSource::new(survey.geometry, dirs), first);
        let shown = replay.state().clone();
        let first_index = shown.index.clone();
        let pages = Pages::new(reader, None, options.cache_size(), (*shown.index).clone());
        let follower = Follower {
            reads: Arc::new(Reads::new(pages)),
            claimable: survey.claimable(),
            shown: Mutex::new(shown),
            replay: Mutex::new(replay),
            last_changes: Mutex::default(),
            freed: Mutex::new(vec![(Arc::downgrade(&first_index), Arc::default())]),
            closed: Mutex::new(None),
            was_standby: false.into(),
            was_synchronous: false.into(),
            options: options.clone(),
        };
        drop(first_index);
        follower.take_recovered(fleet, recovered)?;
        Ok(follower)
    }

    /// Reads the superblocks again.
    #[cfg(feature = "sim")]
    pub fn refresh(&self, fleet: &impl VolumeAccess) -> Result<(), FollowError> {
        self.take_recovered(fleet, &crate::engine::recovery::open::recover(fleet)?)
    }

    /// Advances the follower using freshly read superblocks, which supply newer epochs and keys. If the follower is
    /// behind the checkpoint that they reference, it skips the log before that checkpoint, which may have been freed.
    pub fn take_recovered(&self, fleet: &impl VolumeAccess, recovered: &Recovered) -> Result<(), FollowError> {
        if recovered.survey.geometry.volume != self.reads.pages.reader.volume() {
            return Err(ReadError::OtherVolume.into());
        }
        self.was_standby.store(recovered.survey.upstream().is_some_and(|upstream| upstream.follows), Ordering::SeqCst);
        self.was_synchronous.store(recovered.survey.primary_lease().is_some(), Ordering::SeqCst);
        let on_slots = settled(fleet, recovered);
        let (settled, is_decided) =
            if self.options.sees_unshipped { on_slots } else { acknowledged(fleet, recovered, on_slots) };
        seeded_bug!(FollowsUndecided: is_decided = true);
        // While the epoch history may still change, the follower does not advance to `settled`. That address may be a
        // slot's join point, and the follower cannot tell which epoch a join point lies in.
        let settled = if is_decided { settled } else { recovered.named_end.max(recovered.closed_vdl) };
        let history = if is_decided { recovered.history.clone() } else { recovered.history.up_to(settled) };
        let mut replay = self.replay.lock();
        if history.last().epoch >= self.history().last().epoch {
            self.adopt(&replay, history)?;
        }
        self.reads.pages.reader.source.set_read_last(SlotSet::ALL.minus(recovered.survey.ours()));
        *self.last_changes.lock() = LastChangeLsns::of(recovered);
        replay.skip_to(recovered.named.1);
        replay.advance(self, settled, !is_decided)?;
        let closed = if recovered.clean { Some((recovered.history.last().epoch, self.seen())) } else { None };
        *self.closed.lock() = closed;
        Ok(())
    }

    /// The last state of `epoch`, if its writer is known to have closed the volume.
    pub fn closed_at(&self, epoch: u64) -> Option<Lsn> {
        self.closed.lock().filter(|(closed, _)| *closed == epoch).map(|(_, end)| end)
    }

    pub fn is_of_standby(&self) -> bool {
        self.was_standby.load(Ordering::SeqCst)
    }

    /// True if the volume uses synchronous commit: a commit is acknowledged only once it is in the bucket.
    pub fn is_synchronous(&self) -> bool {
        match &*self.reads.pages.board.load() {
            Some(board) => board.is_synchronous(),
            None => self.was_synchronous.load(Ordering::SeqCst),
        }
    }

    /// Starts following a writer whose epoch history, `history`, is final. Returns false if `history` lacks the last
    /// epoch that the follower knows.
    pub fn attach(&self, mut history: EpochHistory, board: Option<Arc<Board>>) -> Result<bool, FollowError> {
        let replay = self.replay.lock();
        let known = self.history();
        if !history.contains_epoch(known.last().epoch) {
            return Ok(false);
        }
        history.extend_back(known.entries());
        self.adopt(&replay, history)?;
        self.reads.pages.board.store(board);
        self.was_standby.store(false, Ordering::SeqCst);
        Ok(true)
    }

    fn adopt(&self, replay: &Replay, history: EpochHistory) -> Result<(), FollowError> {
        let EpochEntry { epoch, begin, .. } = self.history().last();
        let seen = self.seen();
        let is_kept = history.includes(epoch, replay.acknowledged.max(begin))
            || history.may_have_forgotten(epoch, self.options.epochs_told);
        seeded_bug!(SeenUncompared: is_kept = true);
        if !is_kept {
            let end = history.entries().iter().rfind(|entry| entry.epoch <= epoch).map_or(Lsn::NONE, |entry| entry.end);
            return Err(FollowError::Diverged { seen, end });
        }
        if history.last().epoch != epoch {
            self.reads.pages.board.store(None);
        }
        seeded_bug!(HistoryStale: history = self.history());
        self.reads.pages.reader.set_history(history);
        Ok(())
    }

    /// The part of the epoch history that can no longer change.
    pub fn history(&self) -> EpochHistory {
        self.reads.pages.reader.history()
    }

    /// The last epoch's VDL, if the follower has that epoch's shared log tail.
    pub fn board_vdl(&self) -> Option<Lsn> {
        self.reads.pages.board.load().as_ref().map(|board| board.vdl())
    }

    /// Applies the log below the address `acknowledged`. Waits at most `timeout` if another thread is applying log.
    pub fn reach(&self, acknowledged: Lsn, timeout: Duration) -> Result<(), FollowError> {
        if self.seen() < acknowledged
            && let Some(mut replay) = self.replay.try_lock_for(timeout)
        {
            replay.advance(self, acknowledged, false)?;
        }
        Ok(())
    }

    /// Reads ahead in the slots' files, and applies everything that later records prove to be acknowledged.
    pub fn read_files(&self) -> Result<(), FollowError> {
        self.replay.lock().advance(self, Lsn::NONE, true)
    }

    pub fn shown(&self) -> Shown {
        self.shown.lock().clone()
    }

    pub fn seen(&self) -> Lsn {
        self.shown.lock().lsn
    }

    pub fn view(&self, now: Duration) -> ReadPoint {
        if !self.reads.is_here() {
            // In a child process created by `fork()`, reads of this view fail with `Forked`.
            return self.reads.view_at(Lsn::NONE, now);
        }
        seeded_bug!(ViewInTwoSteps: {
            let shown = self.shown();
            return self.reads.view_of(shown.index, shown.lsn, now);
        });
        let shown = self.shown.lock();
        self.reads.view_of(shown.index.clone(), shown.lsn, now)
    }

    /// The redo points of the oldest and of the newest page table in use.
    pub fn hold(&self) -> (Lsn, Lsn) {
        let shown = self.shown.lock();
        let views = self.reads.views.lock().oldest();
        let newest = shown.index.redo;
        seeded_bug!(HoldBeforeChange: newest = newest.max(self.replay.lock().known_log().from));
        seeded_bug!(HoldOfNewest: return (newest, newest));
        (views.iter().filter_map(|view| view.map()).map(|index| index.redo).fold(newest, Lsn::min), newest)
    }

    /// The log that the open views at or below `limit` need: that below the returned address, except for the returned
    /// ranges. `None` if there is no such view.
    pub fn needed_by_views(&self, limit: Lsn) -> Option<(Arc<FreedRanges>, Lsn)> {
        let views = self.reads.views.lock().oldest();
        let end = views.iter().map(|view| view.lsn()).filter(|lsn| *lsn <= limit).max()?;
        let freed = self.freed.lock().iter().find(|(index, _)| index.strong_count() > 0)?.1.clone();
        Some((freed, end))
    }

    /// Revokes views that are too old, and the oldest views while the overlays that they keep take too much memory.
    pub fn limit_views(&self, now: Duration) {
        let views = self.reads.views.lock().oldest();
        let mut last = None;
        let mut bytes = 0;
        for (view, index) in views.iter().rev().filter_map(|view| Some((view, view.map()?))) {
            if last.replace(index.redo) != Some(index.redo) {
                bytes += index.current.bytes() + index.root.pending.bytes();
            }
            if bytes > 4 * self.options.overlay_bytes || now.saturating_sub(view.since()) >= self.options.view_time {
                self.reads.revoke(view);
            }
        }
    }

    /// Whether the commit is in the log.
    pub fn outcome(&self, commit: CommitId) -> Result<bool, ReadError> {
        let seen = self.seen();
        let history = self.history();
        let epochs_listed = self.options.epochs_told;
        if commit.epoch < history.last().epoch && history.may_have_forgotten(commit.epoch, epochs_listed) {
            return Err(ReadError::Forgotten(commit.epoch));
        }
        crate::engine::reader::outcome(&history, seen, true, epochs_listed, commit)
            .ok_or(ReadError::NotKnownYet(commit.lsn))
    }

    /// Calls `find` with a `StateFinder`, which searches the volume's past states.
    pub fn with_state_finder<R>(
        &self,
        find: impl FnOnce(&StateFinder<'_>) -> Result<R, HistoryError>,
    ) -> Result<R, HistoryError> {
        self.reads.check_open()?;
        let shown = self.shown();
        let history = self.history();
        find(&StateFinder {
            reader: &self.reads.pages.reader,
            history: &history,
            past: &shown.past,
            durable: shown.lsn,
            unsettled: None,
        })
    }

    /// Returns what the follower has read of the log, so that an opener need not read it again (I71). The opener calls
    /// this after it has claimed its epoch. By then the old writer can make almost no further progress, so the VDL in
    /// the shared log tail is nearly final.
    pub fn followed_epoch(&self) -> Option<FollowedEpoch> {
        let mut replay = self.replay.lock();
        let acknowledged = self.board_vdl()?;
        let epoch = self.history().last().epoch;
        // Ignore an error here: the opener then reads the log itself, and reports what is missing.
        let read = match replay.advance(self, acknowledged, false) {
            Ok(()) => Some(replay.known_log()),
            Err(_) => None,
        };
        Some(FollowedEpoch { epoch, acknowledged: replay.acknowledged, read })
    }
}

#[cfg(test)]
mod tests;
