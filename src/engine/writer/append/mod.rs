//! Appends MTRs, fillers and page table records to the in-memory log. Nothing here waits.
//!
//! An append has two phases. `Appender::prepare` plans the records and reserves their addresses under the append lock.
//! `Appender::finish` encodes and publishes them outside the lock. Every prepared MTR must be finished, because no
//! later record can be published before it.
//!
//! The other modules decide what is logged: `fold` keeps a page's chain of deltas short, `overwrite` shortens writes to
//! pages that were not read, and `packer` decides what is compressed. `pacer` limits background work.

pub(crate) mod alloc;
pub(crate) mod content;
pub(crate) mod fold;
pub(crate) mod overwrite;
pub(crate) mod packer;
pub(crate) mod prepare;
mod recently_dead;

use crate::base::locks::Mutex;
use crate::base::lsn::{Lsn, PageId};
use crate::engine::disk::ALLOCATION_STEP_MIN;
use crate::engine::format::pack;
use crate::engine::format::record::RecordFields;
use crate::engine::log::buffer::AppendGuard;
use crate::engine::quorum::WRITE_QUORUM;
use crate::engine::seal::sealer::Sealer;
use crate::engine::slot::reserve::SpaceNeed;
use crate::engine::writer::append::alloc::Alloc;
use crate::engine::writer::append::packer::Packer;
use crate::engine::writer::append::prepare::AppendError;
use crate::engine::writer::append::recently_dead::RecentlyDead;
use crate::engine::writer::past::timeline::Timeline;
use crate::engine::writer::replication::Replication;
use crate::engine::writer::shared::WriterCore;
use crate::error::WriteError;
use arc_swap::ArcSwapOption;
use bytes::Bytes;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

/// Appends MTRs to the in-memory log, and holds the state that all appends share.
pub(crate) struct Appender {
    core: Arc<WriterCore>,
    replication: Arc<Replication>,
    timeline: Arc<Timeline>,
    alloc: Mutex<Alloc>,
    /// Pages allocated since the volume was opened.
    made_pages: AtomicU64,
    /// Pages freed since the volume was opened.
    freed_pages: AtomicU64,
    /// When the last commit was appended, in microseconds of the volume's clock.
    last_commit_us: AtomicU64,
    /// The end of the last MTR that is completely in the log buffer. `sync` waits until the log is durable up to here.
    end: AtomicU64,
    /// The log below this address was durable, and a filler record has been appended to prove that to recovery.
    filler_covers: AtomicU64,
    packer: Packer,
    /// The key that encrypts records. It is read and changed under the append lock.
    sealer: ArcSwapOption<Sealer>,
    recently_dead: RecentlyDead,
    /// True if the cleaner can gain no more space by relocating pages. MTRs that only free pages may then use the space
    /// that is kept for the cleaner.
    exhausted: AtomicBool,
    /// Space up to this address may have been taken from the slots' reserve. An ordinary MTR may append only once space
    /// beyond it is allocated, which a slot does only after refilling its reserve.
    lent_to: AtomicU64,
}

impl Appender {
    pub fn new(
        core: Arc<WriterCore>,
        replication: Arc<Replication>,
        timeline: Arc<Timeline>,
        begin: Lsn,
        next_page: u64,
        sealer: Option<Sealer>,
    ) -> Appender {
        Appender {
            core,
            replication,
            timeline,
            alloc: Mutex::new(Alloc::new(next_page)),
            made_pages: AtomicU64::new(0),
            freed_pages: AtomicU64::new(0),
            last_commit_us: AtomicU64::new(0),
            end: AtomicU64::new(begin.0),
            filler_covers: AtomicU64::new(begin.0),
            packer: Packer::default(),
            sealer: ArcSwapOption::from_pointee(sealer),
            recently_dead: RecentlyDead::default(),
            exhausted: AtomicBool::new(false),
            lent_to: AtomicU64::new(0),
        }
    }

    /// The end of the last MTR that is completely in the log buffer (*published*).
    pub fn appended(&self) -> Lsn {
        Lsn(self.end.load(Ordering::SeqCst))
    }

    /// When the last commit was appended, in microseconds of the volume's clock; 0 before the first.
    pub fn last_commit_us(&self) -> u64 {
        self.last_commit_us.load(Ordering::Relaxed)
    }

    pub fn note_commit(&self, now: Duration) {
        self.last_commit_us.store(now.as_micros() as u64, Ordering::Relaxed);
    }

    /// Whether payloads are compressed.
    pub fn packs(&self) -> bool {
        self.packer.packs(&self.core)
    }

    /// Returns a payload in the shortest encoding that the volume allows, or `None` if the plain encoding is shortest.
    pub fn shortest(&self, plain: &[u8]) -> Option<Bytes> {
        if self.packs()
            && let Some(packed) = pack::pack(plain)
        {
            return Some(packed);
        }
        pack::without_zeros(plain)
    }

    /// Records that space up to `end` was requested from the slots and may come from their reserve.
    pub fn note_lent(&self, end: Lsn) {
        self.lent_to.fetch_max(end.ceil(ALLOCATION_STEP_MIN).0, Ordering::Relaxed);
    }

    /// See [`Packer::make_default`].
    pub fn pack_by_default(&self) {
        self.packer.make_default();
    }

    /// Switches the encryption key for all records from the current end of the log on.
    pub fn set_sealer(&self, _append: &AppendGuard<'_>, sealer: Arc<Sealer>) {
        self.sealer.store(Some(sealer));
    }

    /// Records that the cleaner can reclaim nothing more. Returns whether that was already recorded.
    pub fn mark_exhausted(&self) -> bool {
        self.exhausted.swap(true, Ordering::Relaxed)
    }

    /// Pages or log were freed, so the cleaner may gain space again.
    pub fn clear_exhausted(&self) {
        self.exhausted.store(false, Ordering::Relaxed);
    }

    /// Appends a filler as an MTR of its own.
    pub fn append_filler(&self) -> Result<Lsn, WriteError> {
        let filler = || self.prepare_table(vec![(RecordFields::filler(), Bytes::new())]);
        match filler() {
            Ok(prepared) => {
                let end = self.finish(prepared);
                self.filler_covers.store(end.0, Ordering::Relaxed);
                self.replication.poll();
                // Wake the background thread, because with `stagger` it must later write the filler to the last two
                // slots.
                self.core.background.wake();
                Ok(end)
            }
            Err(AppendError::Wrong(error)) => Err(error),
            Err(_) => Err(WriteError::ReadOnly("no space for a filler now".into())),
        }
    }

    /// Appends a filler of `len` zeros and returns its end, or `None` if that fails. If the log lacks allocated space,
    /// this asks the slots for more.
    pub fn append_padding(&self, len: usize) -> Option<Lsn> {
        let prepared = self.prepare_table(vec![(RecordFields::filler(), vec![0; len].into())]);
        if let Err(AppendError::Space(end)) = prepared {
            self.replication.lock().space().want(end, SpaceNeed::Commit, self.core.clock.now());
        }
        let end = prepared.ok().map(|prepared| self.finish(prepared));
        self.replication.poll();
        self.core.background.wake();
        end
    }

    /// Appends a filler once the log has been idle for `idle_after`. The filler proves that the last commit was
    /// durable, as later records do for the other commits (I7). Returns the time until the filler is due, or `None` if
    /// none is needed.
    pub fn append_idle_filler(&self, now: Duration) -> Option<Duration> {
        let vdl = self.core.tickets.vdl();
        let appended = self.appended();
        if self.filler_covers.load(Ordering::Relaxed) >= appended.0 {
            return None;
        }
        let last = Duration::from_micros(self.last_commit_us.load(Ordering::Relaxed));
        let idle_at = last.saturating_add(self.core.options.idle_after);
        if now < idle_at {
            return Some(idle_at - now);
        }
        let live = self.replication.live_slots().len();
        if vdl < appended || live < WRITE_QUORUM {
            return Some(self.core.options.idle_after);
        }
        match self.append_filler() {
            Ok(_) => None,
            Err(_) => Some(self.core.options.idle_after),
        }
    }
}

/// Methods that allocate page ids and count pages.
impl Appender {
    /// See [`Alloc::take`].
    pub fn take_page(&self) -> Result<PageId, WriteError> {
        self.alloc.lock().take()
    }

    /// See [`Alloc::give_back`].
    pub fn give_back(&self, pages: impl IntoIterator<Item = PageId>, timeline: u64) {
        self.alloc.lock().give_back(pages, timeline);
    }

    /// Marks a page id as used that the caller chose itself.
    pub fn mark_used(&self, page: PageId) {
        self.alloc.lock().is_used(page);
    }

    /// One more than the highest page id that was ever allocated.
    pub fn next_page(&self) -> u64 {
        self.alloc.lock().next()
    }

    /// See [`Alloc::reset_after_rewind`].
    pub fn reset_after_rewind(&self) {
        self.alloc.lock().reset_after_rewind();
    }

    pub fn count_made(&self, pages: usize) {
        self.made_pages.fetch_add(pages as u64, Ordering::Relaxed);
    }

    pub fn count_freed(&self, pages: usize) {
        self.freed_pages.fetch_add(pages as u64, Ordering::Relaxed);
        self.clear_exhausted();
    }

    #[inline]
    pub fn pages_made(&self) -> u64 {
        self.made_pages.load(Ordering::Relaxed)
    }

    pub fn pages_freed(&self) -> u64 {
        self.freed_pages.load(Ordering::Relaxed)
    }

    /// The pages that were allocated since the volume was opened, less those that were freed.
    pub fn pages_gained(&self) -> i64 {
        self.made_pages.load(Ordering::Relaxed) as i64 - self.freed_pages.load(Ordering::Relaxed) as i64
    }

    /// The images that commits have replaced or freed since the last call.
    pub fn take_dead_images(&self) -> Vec<Lsn> {
        self.recently_dead.take()
    }

    /// A counter that grows whenever log may have become dead: the end of the log plus the bytes of all freed pages.
    pub fn progress(&self) -> u64 {
        self.core.log_buffer.tail().0
            + self.freed_pages.load(Ordering::Relaxed) * u64::from(self.core.geometry.page_size)
    }
}
