//! Appends MTRs and fillers. If an MTR cannot be appended at once this waits for the reason to pass: a full ring,
//! missing space, a checkpoint, a rewind.

pub(crate) mod admission;
pub(crate) mod alloc;
pub(crate) mod content;
pub(crate) mod fold;
pub(crate) mod fork_writes;
pub(crate) mod packer;
pub(crate) mod prepare;
pub(crate) mod slow_slots;

use crate::base::lsn::Lsn;
use crate::engine::format::record::RecordFields;
use crate::engine::quorum::WRITE_QUORUM;
use crate::engine::writer::Writer;
use crate::engine::writer::append::admission::{AppendAdmission, AppendVerdict, AppendWait, SpaceSupply};
use crate::engine::writer::append::alloc::Alloc;
use crate::engine::writer::append::content::MtrContent;
use crate::engine::writer::append::prepare::{AppendError, PreparedMtr};
use crate::error::WriteError;
use bytes::Bytes;
use parking_lot::Mutex;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

/// The state that appends share.
pub(crate) struct Appender {
    pub alloc: Mutex<Alloc>,
    /// Pages allocated since the volume was opened.
    pub made_pages: AtomicU64,
    /// Pages freed since the volume was opened.
    pub freed_pages: AtomicU64,
    /// Commits that waited until the slots had allocated space.
    pub space_waits: AtomicU64,
    /// When the last commit was appended, microseconds of the volume's clock.
    pub last_commit_us: AtomicU64,
    /// The end of the last MTR that was published: `sync` waits for it.
    pub(crate) end: AtomicU64,
    /// A filler proves that everything below this address was durable.
    filler_covers: AtomicU64,
}

impl Appender {
    pub fn new(begin: Lsn, next_page: u64) -> Appender {
        Appender {
            alloc: Mutex::new(Alloc::new(next_page)),
            made_pages: AtomicU64::new(0),
            freed_pages: AtomicU64::new(0),
            space_waits: AtomicU64::new(0),
            last_commit_us: AtomicU64::new(0),
            end: AtomicU64::new(begin.0),
            filler_covers: AtomicU64::new(begin.0),
        }
    }

    /// The end of the last MTR that was published.
    pub fn appended(&self) -> Lsn {
        Lsn(self.end.load(Ordering::SeqCst))
    }

    /// Appends an MTR, and waits for what that needs. Returns the MTR's end. Writing it to the slots is begun by
    /// [`Appender::send`], by a wait for the commit, or by the background thread
    /// within 20 ms.
    pub fn append(&self, w: &Writer, content: &MtrContent) -> Result<Lsn, WriteError> {
        self.append_with(w, content, || self.prepare(w, content))
    }

    /// Begins to write what is appended.
    pub fn send(&self, w: &Writer) {
        // While a log write is under way further commits join the next group, which is sent when that write ends.
        // Otherwise a fast disk would get a write for each small commit.
        let gathers =
            self.last_commit_us.load(Ordering::Relaxed) < w.replication.gathers_until_us.load(Ordering::Relaxed);
        if w.replication.idle.load(Ordering::SeqCst) && !gathers || w.is_driven() {
            w.replication.poll_soon(w);
        }
        w.drive();
    }

    fn append_with(
        &self,
        w: &Writer,
        content: &MtrContent,
        mut prepare: impl FnMut() -> Result<PreparedMtr, AppendError>,
    ) -> Result<Lsn, WriteError> {
        let mut admission = AppendAdmission::new(w, content);
        loop {
            let turn = w.progress.turn();
            if let Some(reason) =
                admission.must_wait(self, &w.cleaner.throttle, &w.backup, &w.replication.slow, &w.checkpointer)
            {
                Self::wait(w, reason, turn)?;
                match admission.after_wait(reason, &w.backup) {
                    AppendVerdict::Go => (),
                    AppendVerdict::Wait(_) => continue,
                    AppendVerdict::Refuse(e) => return Err(e),
                }
            }
            let failure = match prepare() {
                Ok(prepared) => {
                    let begin = prepared.begin();
                    w.commit_timer.appended(begin, admission.begun);
                    let end = self.finish(w, prepared);
                    w.cleaner.throttle.appended(end - begin);
                    w.log_buffer.wait_published(end, w.options.stall_max);
                    self.last_commit_us.store(w.clock.now().as_micros() as u64, Ordering::Relaxed);
                    w.background.wake();
                    return Ok(end);
                }
                Err(failure) => failure,
            };
            match admission.after_failure(failure, self, w) {
                AppendVerdict::Go => (),
                AppendVerdict::Wait(reason) => {
                    Self::wait(w, reason, turn)?;
                    if let AppendVerdict::Refuse(e) = admission.after_wait(reason, &w.backup) {
                        return Err(e);
                    }
                }
                AppendVerdict::Refuse(e) => return Err(e),
            }
        }
    }

    /// Wakes the thread that can end the reason, and waits once.
    fn wait(w: &Writer, reason: AppendWait, turn: u64) -> Result<(), WriteError> {
        match reason {
            AppendWait::Credit | AppendWait::Pause | AppendWait::Ring | AppendWait::Space => w.background.wake(),
            AppendWait::Overlay => w.background.wake_now(),
            AppendWait::Backup | AppendWait::SlowSlot | AppendWait::Publication => (),
        }
        match reason {
            AppendWait::Publication => {
                w.log_buffer.wait_published(w.log_buffer.tail(), reason.longest());
            }
            AppendWait::Ring => w.replication.wait_decided(w, w.tickets.vdl() + 1, reason.longest()),
            _ => w.wait_for_progress(turn, reason.longest()),
        }
        match reason {
            // The admission has checked before these waits.
            AppendWait::Ring | AppendWait::Space => Ok(()),
            _ => w.check_open(),
        }
    }

    /// Appends a filler as an MTR of its own.
    pub fn append_filler(&self, w: &Writer) -> Result<Lsn, WriteError> {
        let filler = || self.prepare_table(w, vec![(RecordFields::filler(), Bytes::new())]);
        match filler() {
            Ok(prepared) => {
                let end = self.finish(w, prepared);
                self.filler_covers.store(end.0, Ordering::Relaxed);
                w.replication.poll(w);
                // Two slots may get it later.
                w.background.wake();
                Ok(end)
            }
            Err(AppendError::Wrong(e)) => Err(e),
            Err(_) => Err(WriteError::ReadOnly("no room for a filler now".into())),
        }
    }

    /// Appends a filler with `len` zeros, and returns its end. If there is no space it asks for some, and returns none.
    pub fn append_padding(&self, w: &Writer, len: usize) -> Option<Lsn> {
        let prepared = self.prepare_table(w, vec![(RecordFields::filler(), vec![0; len].into())]);
        if let Err(AppendError::Space(end)) = prepared {
            w.replication.lock(w).want_space(end, false, w.clock.now());
        }
        let end = prepared.ok().map(|prepared| self.finish(w, prepared));
        w.replication.poll(w);
        w.background.wake();
        end
    }

    /// Appends a filler once the log has been idle for `idle_after`: it records that the last commit was durable, as
    /// later records do for the other commits. Returns the time until then, or `None` if no filler is needed.
    pub fn append_idle_filler(&self, w: &Writer, now: Duration) -> Option<Duration> {
        let (vdl, appended) = (w.tickets.vdl(), self.appended());
        if self.filler_covers.load(Ordering::Relaxed) >= appended.0 {
            return None;
        }
        let last = Duration::from_micros(self.last_commit_us.load(Ordering::Relaxed));
        let idle_at = last.saturating_add(w.options.idle_after);
        if now < idle_at {
            return Some(idle_at - now);
        }
        let live = w.replication.lock(w).quorum().live().len();
        if vdl < appended || live < WRITE_QUORUM {
            return Some(w.options.idle_after);
        }
        match self.append_filler(w) {
            Ok(_) => None,
            Err(_) => Some(w.options.idle_after),
        }
    }
}

impl SpaceSupply for Writer {
    fn check_writable(&self) -> Result<(), WriteError> {
        self.check_open()
    }

    fn want_space(&self, end: Lsn, uses_set_aside: bool) -> bool {
        self.replicator().want_space(end, uses_set_aside, self.clock.now())
    }

    fn commit_waits(&self) {
        self.replicator().commit_waits_for_space();
    }

    fn has_full_disk(&self) -> bool {
        self.replicator().has_full_disk()
    }

    fn request_free_space(&self) {
        self.cleaner.request_free_space(self);
    }

    fn may_reclaim(&self) -> bool {
        self.cleaner.may_reclaim(self)
    }

    fn mark_exhausted(&self) -> bool {
        self.cleaner.exhausted.swap(true, Ordering::Relaxed)
    }

    fn volume_full(&self) -> WriteError {
        self.replication.volume_full(self, self.log_buffer.tail())
    }
}
