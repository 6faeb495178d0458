//! The writer's in-memory record of the journals in the newest state.

use crate::base::bugs::seeded_bug;
use crate::base::clock;
use crate::base::lsn::Lsn;
use crate::engine::writer::pacer::LAG_WITHOUT_DEADLINE;
use crate::error::WriteError;
use crate::store::buffer::index::WriteBuffer;
use crate::store::buffer::journal::{JournalBatch, JournalEnd};
use crate::store::buffer::layers::{BufferLayer, BufferLayers};
use crate::store::buffer::pace;
use crate::store::buffer::registry::{BufferRegistry, read_layer};
use crate::store::buffer::snapshot::TxnSnapshot;
use crate::store::catalog::Catalog;
use crate::store::catalog::journals::{Journal, JournalSize};
use crate::store::error::StoreError;
use crate::store::tree::edit::{Edit, of_commit};
use crate::volume::Volume;
use crate::volume::commit::PageCommit;
use crate::volume::mtr::Mtr;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Instant;

/// While this many journals are waiting to be merged, no commit goes to a journal. Normally at most one is waiting,
/// unless earlier writers were killed.
const CLOSED_MAX: usize = 4;
/// On a full volume, a journal that records key removals is sized as if the write buffer had at least this many bytes.
const REMOVAL_MEMORY: u64 = 32 << 20;
/// The free space for merging the journals is checked again after this many bytes of log.
const SPACE_CHECK_INTERVAL: u64 = 256 << 10;

/// The journal that takes commits.
pub(crate) struct OpenJournal {
    pub buffer: Arc<WriteBuffer>,
    end: JournalEnd,
    pub opened_at: Instant,
}

pub(crate) struct Journals {
    pub registry: Arc<BufferRegistry>,
    /// The journals that wait for the merge, oldest first.
    pub closed: Vec<BufferLayer>,
    pub open: Option<OpenJournal>,
    /// The number of the newest journal that this writer found in the volume, as opposed to creating it.
    last_found: u64,
    /// The fraction of the oldest journal that has been merged.
    pub merged: f64,
    /// The peak total size of the journals that wait to be merged, counted from the last time that no journal was
    /// waiting. A full journal counts as 1.
    backlog: f64,
    /// Whether the most recent merge step failed.
    pub is_stuck: bool,
    /// Whether sorted runs may exist, because merging a journal may have written some.
    pub has_runs: bool,
    /// There was space to merge the journals at the last check. No new check is needed until the log reaches this LSN.
    has_space_until: Lsn,
}

/// The decision about a commit that is eligible for a journal.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Admission {
    Append,
    /// The commit must first open a new journal, or wait for a long direct commit to end.
    Open,
    /// The commit waits for the next merge step.
    Wait,
    /// The commit bypasses the journal and changes the trees directly, because the merge of the journals is stuck or
    /// would lack space.
    Direct,
}

/// The size of a closed journal, as a share of a full one.
fn weight(layer: &BufferLayer, limits: JournalSize) -> f64 {
    pace::fill(layer.size(), limits)
}

impl Journals {
    /// Reads the journals left by an earlier writer, or by this writer before a rewind. All of them count as closed.
    pub fn of(newest: &TxnSnapshot) -> Result<Journals, StoreError> {
        let closed = newest.layers()?.map_or(Vec::new(), |layers| layers.0.clone());
        seeded_bug!(LeftJournalOverlooked: closed = Vec::new());
        Ok(Journals {
            registry: BufferRegistry::of(&newest.view),
            last_found: closed.last().map_or(0, |layer| layer.buffer.journal.number),
            closed,
            open: None,
            merged: 0.0,
            backlog: 0.0,
            is_stuck: false,
            has_runs: newest.catalog_of_runs()?.is_some(),
            has_space_until: Lsn::NONE,
        })
    }

    /// Whether nothing is left to merge.
    pub fn is_empty(&self) -> bool {
        self.closed.is_empty() && self.open.is_none() && !self.has_runs
    }

    /// Whether this writer created all the journals.
    pub fn are_all_own(&self) -> bool {
        self.layers().0.iter().all(|layer| layer.buffer.journal.number > self.last_found)
    }

    /// The LSN at which a journal was created. A journal that this writer did not create counts as older than any LSN.
    pub fn made_at(&self, journal: &Journal) -> Lsn {
        if journal.number > self.last_found { journal.made_at } else { Lsn::NONE }
    }

    /// The buffered entries of the newest state.
    pub fn layers(&self) -> BufferLayers {
        let open = self.open.as_ref().map(|open| BufferLayer::new(open.buffer.clone(), open.end.size.entries));
        BufferLayers(self.closed.iter().cloned().chain(open).collect())
    }

    /// Closes the open journal, which leaves it to the merge.
    pub fn close(&mut self) {
        if let Some(open) = self.open.take() {
            open.buffer.is_unmerged.store(false, Ordering::SeqCst);
            self.closed.push(BufferLayer::new(open.buffer, open.end.size.entries));
        }
    }

    /// Closes the open journal if it has become too costly for readers, or for the next process that opens the store.
    /// Does nothing while another journal waits to be merged. Returns whether it closed the journal.
    pub fn close_if_due(&mut self, volume: &Volume) -> bool {
        let Some(open) = &self.open else { return false };
        if !self.closed.is_empty() {
            return false;
        }
        let Journal { made_at, limits, .. } = open.buffer.journal;
        let log = volume.appended().0.saturating_sub(made_at.0);
        let is_due = pace::should_end(open.end.size, limits, log, open.buffer.wasted.load(Ordering::Relaxed));
        if is_due {
            self.close();
        }
        is_due
    }

    /// Closes the open journal if space is reserved for its merge. Returns whether any journal has such a reservation.
    /// The caller also holds the tree lock.
    pub fn close_reserved(&mut self) -> bool {
        let layers = self.layers();
        if self.open.is_some() && layers.0.last().is_some_and(|open| open.inserts_to_reserve_for() > 0) {
            self.close();
        }
        layers.inserts_to_reserve_for() > 0
    }

    /// Forgets the oldest journal, after its removal from the newest state.
    pub fn remove_oldest(&mut self) {
        self.closed.remove(0);
        self.merged = 0.0;
        if self.closed.is_empty() {
            self.backlog = 0.0;
        }
    }

    /// Releases the buffers that no durable state needs.
    pub fn release_merged(&self, volume: &Volume) {
        self.announce(volume, volume.appended());
        self.registry.forget_past();
        volume.reserve_for_merges(self.layers().inserts_to_reserve_for());
    }

    /// Tells readers and the cleaner which journals the state at the LSN `at` has.
    fn announce(&self, volume: &Volume, at: Lsn) {
        let layers = self.layers();
        self.registry.keep(at, &layers);
        volume.expect_frees_from(layers.0.first().map(|oldest| oldest.buffer.journal.made_at));
    }

    /// How far the merging of journals lags behind the commits. This sets the speed of background work: at 1 or more,
    /// merges run at full speed.
    pub fn merge_lag(&self, volume: &Volume) -> f64 {
        match (&self.closed[..], &self.open) {
            ([closed], _) if pace::is_wasteful(closed.size(), closed.buffer.wasted.load(Ordering::Relaxed)) => 1.0,
            ([_], Some(open)) => {
                let Journal { made_at, limits, .. } = open.buffer.journal;
                let log = volume.appended().0.saturating_sub(made_at.0);
                let used = pace::life_used(open.end.size, limits, log, clock::since(open.opened_at));
                pace::merge_lag(used, self.merged).max(volume.cleaner().lag_of_spared())
            }
            ([_, _, ..], _) => 1.0,
            _ => LAG_WITHOUT_DEADLINE,
        }
    }

    /// How much of the closed journals remains to be merged, as a fraction. The fraction is relative to one full
    /// journal, or to the largest recent backlog of journals if that is larger.
    fn unmerged(&mut self, limits: JournalSize) -> f64 {
        let all: f64 = self.closed.iter().map(|layer| weight(layer, limits)).sum();
        self.backlog = self.backlog.max(all);
        let done = self.closed.first().map_or(0.0, |oldest| weight(oldest, limits) * self.merged);
        (all - done) / self.backlog.max(1.0)
    }

    /// Whether the volume has space to merge the journals and `more` further entries. A merge takes space before it
    /// frees any, so a nearly full volume must do without journals. If the space exists, this reserves it, in case
    /// another program fills the disk.
    pub fn has_space_for_merge(&mut self, volume: &Volume, more: JournalSize) -> bool {
        let now = volume.appended();
        if now + u64::from(more.bytes) < self.has_space_until {
            return true;
        }
        let sizes = self.closed.iter().map(BufferLayer::size).chain(self.open.as_ref().map(|open| open.end.size));
        let buffered: u64 = sizes.chain([more]).map(|size| u64::from(size.bytes)).sum();
        let has_space = volume.has_space_for(4 * (buffered + SPACE_CHECK_INTERVAL));
        self.has_space_until = if has_space { now + SPACE_CHECK_INTERVAL } else { Lsn::NONE };
        if has_space {
            let more_bytes = u64::from(more.bytes);
            let incoming = if more_bytes >= SPACE_CHECK_INTERVAL { more_bytes } else { 0 };
            volume.reserve_for_merges(self.layers().inserts_to_reserve_for() + incoming);
        }
        has_space
    }

    /// Decides whether a commit of `size` goes to a journal, waits, or changes the trees directly. Closes the open
    /// journal if that is due.
    pub fn admit(&mut self, volume: &Volume, size: JournalSize, limits: JournalSize) -> Admission {
        let blocked = if self.is_stuck { Admission::Direct } else { Admission::Wait };
        let had_space = !self.has_space_until.is_none();
        if !self.has_space_for_merge(volume, size) {
            // Close the open journal only when space first runs short, not on each later commit. A direct commit needs
            // an open journal to invalidate the buffered values of its keys. If each direct commit had to open a new
            // journal, the journals would use up the space that is kept for removals.
            if had_space && self.closed.len() < CLOSED_MAX {
                self.close();
            }
            // Allow no direct commit while closed journals exist, because merging them needs the remaining space.
            return if self.closed.is_empty() { Admission::Direct } else { blocked };
        }
        if self.closed.len() >= CLOSED_MAX {
            return blocked;
        }
        let Some(open) = &self.open else { return Admission::Open };
        let own = open.buffer.journal.limits;
        let used = open.end.size;
        let is_full = !used.plus(size).fits(own);
        if self.closed.is_empty() {
            if is_full {
                self.close();
            }
            return if is_full || self.close_if_due(volume) { Admission::Open } else { Admission::Append };
        }
        let is_ahead = !self.is_stuck && pace::must_wait(pace::fill(used, own), self.unmerged(limits));
        if is_full || is_ahead { blocked } else { Admission::Append }
    }

    /// Like `admit`, for use while a long direct commit is changing the trees. That commit will need the space `needed`
    /// in the open journal, and no merge can run until it ends.
    pub fn admit_during_long_commit(&mut self, volume: &Volume, size: JournalSize, needed: JournalSize) -> Admission {
        let size = size.plus(needed);
        if self.has_capacity(size) && self.has_space_for_merge(volume, size) {
            Admission::Append
        } else {
            Admission::Open
        }
    }

    /// Whether the open journal has capacity for further entries of this `size`.
    fn has_capacity(&self, size: JournalSize) -> bool {
        self.open.as_ref().is_some_and(|open| open.end.size.plus(size).fits(open.buffer.journal.limits))
    }

    /// Opens a new journal that can hold `size`, unless the open one can. With `is_urgent`, even a full volume accepts
    /// the new journal. The caller also holds the tree lock.
    pub fn ensure_capacity(
        &mut self,
        volume: &Volume,
        base: (Catalog, &Mtr),
        size: JournalSize,
        is_urgent: bool,
    ) -> Result<(), StoreError> {
        if self.has_capacity(size) {
            return Ok(());
        }
        let (mut mtr, new) = self.make(volume, base, size, volume.write_buffer_bytes())?;
        if is_urgent {
            mtr.detaches();
        }
        // No need to wait until the new journal is durable: the commit that uses it comes later in the log.
        let made = mtr.append().map_err(of_commit)?;
        self.set_open(volume, new, made.lsn());
        Ok(())
    }

    /// Prepares a journal for a write buffer of `memory` bytes that can hold `size`, and the MTR that creates it.
    fn make(
        &self,
        volume: &Volume,
        (catalog, mtr): (Catalog, &Mtr),
        size: JournalSize,
        memory: u64,
    ) -> Result<(Mtr, OpenJournal), StoreError> {
        let usual = pace::limits(memory);
        let limits = if size.fits(usual) { usual } else { usual.plus(size) };
        let mut edit = Edit::new(volume, mtr.again());
        let journal = catalog.make_journal(&mut edit, volume.appended(), limits)?;
        let buffer = self.registry.buffer(journal)?;
        buffer.is_unmerged.store(true, Ordering::SeqCst);
        Ok((edit.finish(), OpenJournal { buffer, end: JournalEnd::new(journal.list), opened_at: clock::now() }))
    }

    fn set_open(&mut self, volume: &Volume, new: OpenJournal, at: Lsn) {
        self.close();
        self.open = Some(new);
        self.announce(volume, at);
    }

    /// On a full volume, appends a commit that removes keys to the journal. Returns None if too many journals are
    /// waiting to be merged. The caller holds the tree lock as well as the commit lock.
    pub fn append_removal(
        &mut self,
        volume: &Volume,
        base: (Catalog, &Mtr),
        batch: &JournalBatch,
    ) -> Result<Option<PageCommit>, StoreError> {
        // Never reopen the oldest journal, because its merge may be in progress.
        if let (None, [_, .., last]) = (&self.open, &self.closed[..])
            && last.size().plus(batch.size()).fits(last.buffer.journal.limits)
        {
            self.reopen_last(volume, base, last.buffer.journal)?;
        }
        if self.has_capacity(batch.size()) || batch.is_empty() {
            let mut mtr = base.1.again();
            mtr.never_folds();
            return self.append(mtr, volume.page_size(), batch).map(Some).map_err(of_commit);
        }
        if self.closed.len() >= 2 * CLOSED_MAX {
            return Ok(None);
        }
        // Create the journal and add the entries in one MTR. Otherwise, on a full volume, only the creation might
        // succeed. Freeing that empty journal would then look like a gain of space, and the commit would retry in vain.
        let (mtr, mut new) = self.make(volume, base, batch.size(), volume.write_buffer_bytes().max(REMOVAL_MEMORY))?;
        let commit = new.append(mtr, volume.page_size(), batch).map_err(of_commit)?;
        self.set_open(volume, new, commit.lsn());
        Ok(Some(commit))
    }

    /// Reopens the newest closed journal for more entries. Otherwise each process would add a journal of its own, which
    /// cannot be merged while the volume is full. The journal gets a new creation LSN (`made_at`), and therefore a new
    /// write buffer, because the old buffer may have entries from before a rewind.
    fn reopen_last(
        &mut self,
        volume: &Volume,
        (catalog, mtr): (Catalog, &Mtr),
        last: Journal,
    ) -> Result<(), StoreError> {
        let journal = Journal { made_at: volume.appended(), ..last };
        let pages = TxnSnapshot::new(volume.newest());
        let layer = read_layer(&pages, self.registry.buffer(journal)?)?;
        let end = JournalEnd::find(&pages, &journal, layer.size())?;
        drop(pages);
        let mut edit = Edit::new(volume, mtr.again());
        catalog.set_journal(&mut edit, &journal)?;
        let renamed = edit.finish().append().map_err(of_commit)?;
        self.closed.pop();
        self.set_open(volume, OpenJournal { buffer: layer.buffer, end, opened_at: clock::now() }, renamed.lsn());
        Ok(())
    }

    /// Adds the entries of `batch` to the open journal, which must have space for them, and appends the MTR to the log.
    pub fn append(&mut self, mtr: Mtr, page_size: usize, batch: &JournalBatch) -> Result<PageCommit, WriteError> {
        if let Some(open) = &mut self.open
            && !batch.is_empty()
        {
            return open.append(mtr, page_size, batch);
        }
        assert!(batch.is_empty(), "a journal was opened for the entries");
        mtr.append()
    }
}

impl OpenJournal {
    #[inline]
    fn append(&mut self, mut mtr: Mtr, page_size: usize, batch: &JournalBatch) -> Result<PageCommit, WriteError> {
        let end = self.end.write(&mut mtr, page_size, batch)?;
        // Lock the write buffer before appending the commit to the log. A reader whose view includes the commit then
        // waits until the buffer has the commit's entries.
        let mut filler = self.buffer.filler();
        filler.begin_commit();
        let commit = mtr.append()?;
        if batch.size().entries > 1 {
            self.buffer.prefetch(batch.iter().map(|(entry, _)| entry));
        }
        assert!(batch.iter().all(|(entry, bytes)| filler.push(entry, bytes)), "the journal has room for the entries");
        filler.end_commit(commit.lsn());
        self.end = end;
        Ok(commit)
    }
}
