//! Appends MTRs and fillers. If an MTR cannot be appended at once this waits for the reason to pass: a full ring,
//! missing space, a checkpoint, a rewind.

use crate::engine::format::record::RecordFields;
use crate::engine::quorum::WRITE_QUORUM;
use crate::engine::writer::Writer;
use crate::engine::writer::alloc::Alloc;
use crate::engine::writer::cleaner::throttle::CREDIT_WAIT;
use crate::engine::writer::content::MtrContent;
use crate::engine::writer::prepare::{AppendError, PreparedMtr};
use crate::error::WriteError;
use crate::lsn::Lsn;
use crate::printable::readable;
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
    pub(super) end: AtomicU64,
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
            w.replication.pump_soon(w);
        }
        w.drive();
    }

    fn append_with(
        &self,
        w: &Writer,
        content: &MtrContent,
        mut prepare: impl FnMut() -> Result<PreparedMtr, AppendError>,
    ) -> Result<Lsn, WriteError> {
        let makes_room = content.makes_room(w.geometry.page_size as usize);
        let bytes = content.bytes() as u64;
        let begun = w.clock.now();
        let deadline = begun.saturating_add(w.options.stall_max);
        let (mut requested_room, mut log_is_full) = (false, false);
        let (mut counted_wait, mut is_last_try) = (false, false);
        loop {
            let turn = w.progress.turn();
            if w.cleaner.throttle.is_on() && w.clock.now() < begun + CREDIT_WAIT {
                // The log would grow faster than space is reclaimed.
                w.background.wake();
                w.wait_for_progress(turn, Duration::from_millis(10));
                w.check_open()?;
                continue;
            }
            // A late backup holds only new writes, and not those that were answered before.
            if w.backup.holds_commits() && (!content.uses_set_aside || w.backup.is_paused()) {
                w.wait_for_progress(turn, Duration::from_millis(100));
                w.check_open()?;
                if w.clock.now() < deadline {
                    continue;
                }
                return Err(WriteError::Backup(w.backup.late("run the backup, or end it with `quorate backup stop`")));
            }
            if w.replication.slow.must_wait(self.appended() + bytes, w.clock.now()) {
                w.wait_for_progress(turn, Duration::from_millis(5));
                w.check_open()?;
                continue;
            }
            if w.checkpointer.overlay_is_full(w) {
                // The checkpoint under way should end first, because the overlay takes memory. After `stall_max` the
                // append goes on without it.
                w.background.wake_now();
                w.wait_for_progress(turn, Duration::from_millis(20));
                w.check_open()?;
                if w.clock.now() < deadline {
                    continue;
                }
            }
            // Bytes of space that are missing; 0 if only the ring is full.
            let needed = match prepare() {
                Ok(prepared) => {
                    let begin = prepared.begin();
                    w.commit_timer.appended(begin, begun);
                    let end = self.finish(w, prepared);
                    w.cleaner.throttle.appended(end - begin);
                    w.front.wait_published(end, w.options.stall_max);
                    self.last_commit_us.store(w.clock.now().as_micros() as u64, Ordering::Relaxed);
                    w.background.wake();
                    return Ok(end);
                }
                Err(AppendError::Wrong(e)) => return Err(e),
                Err(AppendError::Again) => {
                    w.front.wait_published(w.front.tail(), Duration::from_millis(1));
                    w.check_open()?;
                    continue;
                }
                Err(AppendError::Paused) => {
                    w.background.wake();
                    w.wait_for_progress(turn, Duration::from_millis(20));
                    w.check_open()?;
                    if w.clock.now() < deadline {
                        continue;
                    }
                    let why = format!("a rewind or a hand-over has taken more than {}", readable(w.options.stall_max));
                    return Err(WriteError::ReadOnly(why));
                }
                Err(AppendError::RingFull) => 0,
                Err(AppendError::Full) => {
                    if !std::mem::replace(&mut requested_room, true) {
                        w.cleaner.request_room(w);
                    }
                    if !w.cleaner.may_reclaim(w) {
                        // The cleaner may have made room and ended since `prepare`.
                        if std::mem::replace(&mut is_last_try, true) {
                            return Err(w.replication.volume_full(w, w.front.tail()));
                        }
                        continue;
                    }
                    log_is_full = true;
                    1
                }
                Err(AppendError::Space(end)) => {
                    if !std::mem::replace(&mut counted_wait, true) {
                        self.space_waits.fetch_add(1, Ordering::Relaxed);
                    }
                    if !w.replication.lock(w).want_space(end, makes_room || content.uses_set_aside, w.clock.now()) {
                        if !std::mem::replace(&mut requested_room, true) {
                            w.cleaner.request_room(w);
                        }
                        if !w.cleaner.may_reclaim(w) && w.cleaner.exhausted.swap(true, Ordering::Relaxed) {
                            return Err(WriteError::OutOfSpace { needed: end.0.saturating_sub(w.front.tail().0) });
                        }
                    }
                    w.replication.lock(w).commit_waits_for_space();
                    // Other threads may have appended past `end` meanwhile.
                    end.0.saturating_sub(w.front.tail().0).max(1)
                }
            };
            w.check_open()?;
            if w.clock.now() >= deadline {
                if log_is_full {
                    return Err(w.replication.volume_full(w, w.front.tail()));
                }
                // Disks that are gone or hang allocate no space either.
                if needed > 0 && (requested_room || w.replicator().has_full_disk()) {
                    return Err(WriteError::OutOfSpace { needed });
                }
                let why = format!("fewer than four slots could be written for {}", readable(w.options.stall_max));
                return Err(WriteError::ReadOnly(why));
            }
            w.background.wake();
            if needed == 0 {
                w.replication.wait_decided(w, w.tickets.vdl() + 1, Duration::from_millis(100));
            } else {
                w.wait_for_progress(turn, Duration::from_millis(100));
            }
        }
    }

    /// Appends a filler as an MTR of its own.
    pub fn append_filler(&self, w: &Writer) -> Result<Lsn, WriteError> {
        let filler = || self.prepare_table(w, vec![(RecordFields::filler(), Bytes::new())]);
        match filler() {
            Ok(prepared) => {
                let end = self.finish(w, prepared);
                self.filler_covers.store(end.0, Ordering::Relaxed);
                w.replication.pump(w);
                // Two slots may get it later.
                w.background.wake();
                Ok(end)
            }
            Err(AppendError::Wrong(e)) => Err(e),
            Err(_) => Err(WriteError::ReadOnly("no room for a filler now".into())),
        }
    }

    /// Appends a filler with `len` zeros, and returns its end. If there is no room it asks for some, and returns none.
    pub fn append_padding(&self, w: &Writer, len: usize) -> Option<Lsn> {
        let prepared = self.prepare_table(w, vec![(RecordFields::filler(), vec![0; len].into())]);
        if let Err(AppendError::Space(end)) = prepared {
            w.replication.lock(w).want_space(end, false, w.clock.now());
        }
        let end = prepared.ok().map(|prepared| self.finish(w, prepared));
        w.replication.pump(w);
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
