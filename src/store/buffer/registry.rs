//! Finds the buffered entries of any view. All views of an open volume share the buffers, and each journal page is read once.

use crate::base::bugs::seeded_bug;
use crate::base::locks::Mutex;
use crate::base::lsn::{Lsn, PageId};
use crate::engine::page::views::{ReadPoint, SharedStructure};
use crate::health::Debt;
use crate::store::buffer::carried::DirectCommits;
use crate::store::buffer::filters::LeafFilters;
use crate::store::buffer::holders::{BufferHolder, BufferHolders, HeldBuffers};
use crate::store::buffer::index::{BufferFiller, WriteBuffer};
use crate::store::buffer::journal::{JournalPage, JournalPages};
use crate::store::buffer::layers::{BufferLayer, BufferLayers};
use crate::store::buffer::run_filters::RunFilters;
use crate::store::buffer::runs::RunWaste;
use crate::store::buffer::snapshot::TxnSnapshot;
use crate::store::catalog::journals::Journal;
use crate::store::error::StoreError;
use crate::store::tree::node::Damage;
use crate::store::tree::pages::ReadPages;
use crate::volume::view::View;
use std::sync::{Arc, OnceLock, Weak};

/// A shared list of buffers, which keeps them in memory.
pub(crate) type KeptBuffers = Arc<Vec<Arc<WriteBuffer>>>;

#[derive(Default)]
pub(crate) struct BufferRegistry {
    buffers: Mutex<RegisteredBuffers>,
    pub filters: LeafFilters,
    pub run_filters: RunFilters,
    pub run_waste: RunWaste,
    pub direct_commits: DirectCommits,
}

#[derive(Default)]
struct RegisteredBuffers {
    all: Vec<Weak<WriteBuffer>>,
    /// The buffers of the newest known state, and that state's LSN.
    newest: KeptBuffers,
    newest_at: Lsn,
    /// The write buffers of the past state that was read most recently.
    past: KeptBuffers,
    holders: BufferHolders,
}

impl RegisteredBuffers {
    /// Keeps the write buffers of the state at `at` in memory, and returns the buffers that were kept before.
    fn keep(&mut self, at: Lsn, buffers: KeptBuffers) -> KeptBuffers {
        self.newest_at = self.newest_at.max(at);
        std::mem::replace(if at == self.newest_at { &mut self.newest } else { &mut self.past }, buffers)
    }
}

fn buffers_of(layers: &BufferLayers) -> KeptBuffers {
    Arc::new(layers.0.iter().map(|layer| layer.buffer.clone()).collect())
}

impl SharedStructure for BufferRegistry {
    fn memory(&self) -> u64 {
        let buffers: u64 = self.buffers.lock().all.iter().filter_map(Weak::upgrade).map(|buffer| buffer.memory()).sum();
        buffers + self.filters.memory() + self.run_filters.memory()
    }

    fn relocated(&self, page: PageId, from: Lsn, to: Lsn) {
        self.filters.relocated(page, from, to);
    }

    fn follow(&self, state: ReadPoint) -> bool {
        TxnSnapshot::new(View::new(state)).layers().is_ok()
    }

    fn debt(&self, state: ReadPoint) -> Option<Debt> {
        TxnSnapshot::new(View::new(state)).debt().ok()
    }
}

impl BufferRegistry {
    pub fn of(view: &View) -> Arc<BufferRegistry> {
        view.structure()
    }

    /// Returns a journal's buffer, or creates an empty one. Creating one evicts the buffers of older states if they
    /// take more memory than two full buffers.
    pub fn buffer(&self, journal: Journal) -> Result<Arc<WriteBuffer>, StoreError> {
        let mut known = self.buffers.lock();
        let RegisteredBuffers { all, newest, holders, .. } = &mut *known;
        all.retain(|buffer| buffer.strong_count() > 0);
        if let Some(known) = all.iter().filter_map(Weak::upgrade).find(|buffer| buffer.journal == journal) {
            return Ok(known);
        }
        let new = Arc::new(WriteBuffer::new(journal)?);
        all.push(Arc::downgrade(&new));
        let taken = holders.take_beyond(newest, 2 * new.memory_max());
        // Unlock first, so that readers do not wait while the evicted buffers are unmapped.
        drop(known);
        drop(taken);
        Ok(new)
    }

    /// Keeps the newest write buffers in memory on behalf of a newly opened state, which will probably read them.
    /// Otherwise a merge could release the buffers, and the state would have to reread its journals from disk.
    pub fn hold_newest(&self, holder: &OnceLock<Arc<BufferHolder>>) {
        let known = &mut *self.buffers.lock();
        if !known.newest.is_empty() {
            let held = HeldBuffers { buffers: known.newest.clone(), layers: None };
            known.holders.give(holder.get_or_init(Arc::default), held);
        }
    }

    /// Keeps the write buffers of the state at `at` in memory for later readers.
    pub fn keep(&self, at: Lsn, layers: &BufferLayers) {
        let before = self.buffers.lock().keep(at, buffers_of(layers));
        drop(before);
    }

    pub fn forget_past(&self) {
        let past = std::mem::take(&mut self.buffers.lock().past);
        drop(past);
    }

    /// Finds the buffered entries that a state sees in each of its `journals`. Returns None if it has no journal.
    pub fn layers(
        &self,
        pages: &TxnSnapshot,
        journals: Vec<Journal>,
        holder: &OnceLock<Arc<BufferHolder>>,
    ) -> Result<Option<Arc<BufferLayers>>, StoreError> {
        let layer = |journal| read_layer(pages, self.buffer(journal)?);
        let layers = BufferLayers(journals.into_iter().map(layer).collect::<Result<_, _>>()?);
        let buffers = buffers_of(&layers);
        let layers = (!layers.0.is_empty()).then(|| Arc::new(layers));
        let holder = if layers.is_some() { Some(holder.get_or_init(Arc::default)) } else { holder.get() };
        let mut known = self.buffers.lock();
        // Another thread may have determined this state's buffered entries first.
        if let Some(first) = holder.and_then(|holder| holder.layers()) {
            return Ok(Some(first));
        }
        let kept_before = known.keep(pages.view.lsn(), buffers.clone());
        let held_before =
            holder.map(|holder| known.holders.give(holder, HeldBuffers { buffers, layers: layers.clone() }));
        drop(known);
        drop((kept_before, held_before));
        Ok(layers)
    }
}

/// Finds the journal entries that a state sees, and loads those that `buffer` lacks. The journal's last page gives
/// their number, unless the state is known to have them all.
pub(crate) fn read_layer(pages: &TxnSnapshot, buffer: Arc<WriteBuffer>) -> Result<BufferLayer, StoreError> {
    if let Some((end, count)) = buffer.last_commit()
        && (pages.view.state().reads().own_commits_from()..=pages.view.lsn()).contains(&end)
    {
        return Ok(BufferLayer::new(buffer, count));
    }
    let ids = JournalPages::read(pages, &buffer.journal)?;
    let Some(last) = ids.iter().next_back() else { return Ok(BufferLayer::new(buffer, 0)) };
    let bytes = pages.read(last)?;
    let last_page = JournalPage::open(&bytes).map_err(|damage| damage.at(last))?;
    let count = last_page.before.saturating_add(last_page.count);
    if buffer.len() < count {
        // If a commit is in the log but not yet in the write buffer, this waits for it: the writer holds this lock from
        // before it appends a commit until the buffer has the commit's entries.
        let mut filler = buffer.filler();
        if buffer.len() < last_page.before {
            let unread: Vec<PageId> = ids.iter().skip(*filler.pages_read).take_while(|id| *id != last).collect();
            pages.view.read_in_order(&unread, |id, bytes| {
                add(&buffer, &mut filler, id, &JournalPage::open(bytes).map_err(|damage| damage.at(id))?)?;
                *filler.pages_read += 1;
                Ok::<_, StoreError>(())
            })?;
        }
        add(&buffer, &mut filler, last, &last_page)?;
    }
    seeded_bug!(LaterEntriesShown: count = buffer.len());
    Ok(BufferLayer::new(buffer, count))
}

/// Adds those entries of a page that the buffer lacks.
fn add(
    buffer: &WriteBuffer,
    filler: &mut BufferFiller<'_>,
    id: PageId,
    page: &JournalPage<'_>,
) -> Result<(), StoreError> {
    let known = buffer.len().checked_sub(page.before).ok_or(Damage("entries of its journal are missing").at(id))?;
    buffer.prefetch(page.entries().skip(known as usize).map(|(entry, _)| entry));
    for (entry, bytes) in page.entries().skip(known as usize) {
        if !filler.push(entry, bytes) {
            return Err(Damage("its journal is longer than the catalog says").at(id));
        }
    }
    Ok(())
}

/// Reads every page of a journal, bypassing its buffer, and checks that the pages are consecutive.
pub(crate) fn check_journal(pages: &TxnSnapshot, journal: &Journal) -> Result<(), StoreError> {
    let ids: Vec<PageId> = JournalPages::read(pages, journal)?.iter().collect();
    let mut count = 0;
    pages.view.read_in_order(&ids, |id, bytes| {
        let page = JournalPage::open(bytes).map_err(|damage| damage.at(id))?;
        if page.before != count || page.count > journal.limits.entries - count {
            return Err(Damage("it does not follow the page before it in its journal").at(id));
        }
        count += page.count;
        Ok(())
    })
}
