//! Writes that were answered and are not appended yet. They become one commit, before any other change.
//!
//! A write enters the queue only with allocated log that is set aside for it, and leaves it only when it is appended. So after
//! an error nothing is lost: each later change and each fsync tries the commit again, and fails with it.

use crate::base::locks::{Condvar, Mutex};
use crate::base::lsn::Lsn;
use crate::error::WriteError;
use crate::health::condition::ConditionKind;
use crate::health::panics;
use crate::mount::error::{MountNotices, Notice};
use crate::mount::file_system::FileSystem;
use crate::mount::queue_cost::{QueueCost, TouchedBlocks};
use crate::store::error::StoreError;
use crate::volume::Volume;
use crate::volume::view::View;
use std::ops::Range;
use std::sync::Arc;
use std::thread::JoinHandle;
use std::time::Duration;

/// The thread commits the queue when it has this [size](QueueCost::size).
const BATCH_BYTES: u64 = 512 << 10;
/// The largest size of the queue.
const QUEUED_MAX: u64 = 2 << 20;
/// The maximum bytes of log that are set aside for the queue. That much fits one MTR.
const LOG_MAX: u64 = 6 << 20;
/// The longest time that a write waits for others.
const BATCH_DELAY: Duration = Duration::from_millis(10);
/// The pause after a commit has failed.
const RETRY_DELAY: Duration = Duration::from_secs(1);

/// A write to a file that has not been appended to the log yet.
pub(super) struct PendingWrite {
    pub file: u64,
    pub offset: u64,
    pub bytes: Vec<u8>,
}

impl PendingWrite {
    pub fn end(&self) -> u64 {
        self.offset + self.bytes.len() as u64
    }

    /// Copies this write into `read`, which holds the file's bytes from `offset` on, where the two overlap.
    pub fn copy_into(&self, offset: u64, read: &mut [u8]) {
        let from = self.offset.max(offset);
        let to = self.end().min(offset.saturating_add(read.len() as u64));
        if from < to {
            let part = &self.bytes[(from - self.offset) as usize..(to - self.offset) as usize];
            read[(from - offset) as usize..][..part.len()].copy_from_slice(part);
        }
    }
}

/// The length of a file that has `stored` bytes, after some writes.
pub(super) fn len_after(writes: &[Arc<PendingWrite>], file: u64, stored: u64) -> u64 {
    writes.iter().filter(|write| write.file == file).map(|write| write.end()).fold(stored, u64::max)
}

/// One queue for all files. It takes no write until it is opened.
#[derive(Default)]
pub(super) struct WriteQueue {
    state: Mutex<WriteQueueState>,
    /// Held while the queue is committed.
    committing: Mutex<()>,
    wakes_thread: Condvar,
}

#[derive(Default)]
struct WriteQueueState {
    writes: Vec<Arc<PendingWrite>>,
    /// The cost of `writes`. The volume has set aside `cost.log` bytes of log for them.
    cost: QueueCost,
    /// The blocks of the writes that no commit has taken yet.
    touched: TouchedBlocks,
    is_open: bool,
    /// The last commit has failed.
    is_stuck: bool,
    /// A write has come in the thread's last turn. Then it takes another one, so that a lone commit need not wake it.
    is_busy: bool,
    thread_sleeps: bool,
}

impl WriteQueue {
    /// Whether a write may be offered.
    pub fn is_open(&self) -> bool {
        self.state.lock().is_open
    }

    /// Takes a write to some blocks, if the queue has space for it and its log can be set aside.
    pub fn offer(&self, volume: &Volume, write: PendingWrite, blocks: Range<u64>) -> bool {
        let mut state = self.state.lock();
        let added = state.touched.cost(write.file, blocks.clone(), write.bytes.len(), volume.page_size() as u64);
        let cost = state.cost + added;
        let fits = state.is_open && !state.is_stuck && cost.size() <= QUEUED_MAX && cost.log <= LOG_MAX;
        if !fits || !volume.may_queue() || !volume.set_aside(added.log) {
            return false;
        }
        state.touched.insert(write.file, blocks);
        state.writes.push(Arc::new(write));
        state.cost = cost;
        state.is_busy = true;
        let must_wake = std::mem::take(&mut state.thread_sleeps) || cost.size() >= BATCH_BYTES;
        drop(state);
        if must_wake {
            self.wakes_thread.notify_one();
        }
        true
    }

    /// The end of the log, and the least length that the writes behind it give a file. The log may have the first of them.
    pub fn queued_len(&self, volume: &Volume, file: u64) -> (Lsn, u64) {
        let state = self.state.lock();
        (volume.appended(), len_after(&state.writes, file, 0))
    }

    /// The mount ends. Writes that are left cannot be committed, and need no space.
    pub fn end(&mut self, volume: &Volume) {
        volume.release_set_aside(std::mem::take(self.state.get_mut()).cost.log);
        volume.report(ConditionKind::MountStuck, None);
    }

    /// Waits until the queue is due. Returns false once it is closed.
    fn wait_until_due(&self) -> bool {
        let mut state = self.state.lock();
        while state.is_open && !state.is_busy && state.writes.is_empty() {
            state.thread_sleeps = true;
            self.wakes_thread.wait(&mut state);
        }
        state.is_busy = false;
        let pause = if state.is_stuck { RETRY_DELAY } else { BATCH_DELAY };
        let should_continue =
            |state: &mut WriteQueueState| state.is_open && (state.is_stuck || state.cost.size() < BATCH_BYTES);
        self.wakes_thread.wait_while_for(&mut state, should_continue, pause);
        state.is_open
    }
}

impl FileSystem {
    /// Lets writes be queued. Without a [`QueueThread`] they wait for the next change or sync.
    pub fn open_queue(&self) {
        self.queue.state.lock().is_open = true;
    }

    /// The state after all calls so far: a view, and the writes that follow it. Those to other files than `only` are left
    /// out. The view may have the first of the writes already.
    pub(super) fn with_queued(&self, only: Option<u64>) -> Result<(View, Vec<Arc<PendingWrite>>), StoreError> {
        let state = self.queue.state.lock();
        let writes = state.writes.iter().filter(|write| only.is_none_or(|file| write.file == file));
        Ok((self.newest()?, writes.cloned().collect()))
    }

    /// Makes a commit after that of the queue. Writes that were queued in between may have set aside the last space, and
    /// more than they need. So a commit that finds none is tried once more behind them.
    pub(super) fn after_queue<R>(&self, mut commit: impl FnMut() -> Result<R, StoreError>) -> Result<R, StoreError> {
        self.commit_queue()?;
        match commit() {
            Err(e) if e.is_full() && !self.queue.state.lock().writes.is_empty() => {
                self.commit_queue()?;
                commit()
            }
            done => done,
        }
    }

    /// Appends all writes that were answered.
    pub(super) fn commit_queue(&self) -> Result<(), StoreError> {
        if self.queue.state.lock().writes.is_empty() {
            return Ok(());
        }
        let _guard = self.queue.committing.lock();
        let mut state = self.queue.state.lock();
        let writes = state.writes.clone();
        let cost = state.cost;
        state.touched = TouchedBlocks::default();
        drop(state);
        if writes.is_empty() {
            return Ok(());
        }
        let mut changes: Vec<_> =
            writes.iter().map(|write| (write.file, self.writing(write.file, write.offset, &write.bytes))).collect();
        // The sort is stable, so the writes to one file keep their order.
        changes.sort_by_key(|(file, _)| *file);
        let appended = self.raw.append_queued(&changes).map(|commit| self.send_if_due(&commit));
        let mut state = self.queue.state.lock();
        let was_stuck = std::mem::replace(&mut state.is_stuck, appended.is_err());
        if appended.is_ok() {
            state.writes.drain(..writes.len());
            state.cost = state.cost - cost;
            self.store.volume().release_set_aside(cost.log);
        }
        drop(state);
        if was_stuck || appended.is_err() {
            let cause = appended
                .as_ref()
                .err()
                .map(|e| format!("the mount cannot commit writes that it has already acknowledged: {e}"));
            self.store.volume().report(ConditionKind::MountStuck, cause);
        }
        appended
    }
}

/// The thread that commits the queue in time. Dropping it closes the queue, and commits the rest.
pub(super) struct QueueThread {
    files: Arc<FileSystem>,
    thread: Option<JoinHandle<()>>,
}

impl QueueThread {
    pub fn start(files: &Arc<FileSystem>, notices: Arc<MountNotices>) -> Result<QueueThread, StoreError> {
        let mut started = QueueThread { files: files.clone(), thread: None };
        let weak = Arc::downgrade(files);
        files.store.volume().commit_first_with(move || {
            let Some(files) = weak.upgrade() else { return Ok(()) };
            files.commit_queue().map_err(|e| match e {
                StoreError::Write(e) => e,
                other => WriteError::ReadOnly(other.to_string().into()),
            })
        });
        files.open_queue();
        let files = files.clone();
        let thread = panics::spawn("quorate-writes", None, move || run(&files, &notices));
        started.thread = Some(thread.map_err(StoreError::NoThread)?);
        Ok(started)
    }
}

fn run(files: &FileSystem, notices: &MountNotices) {
    let volume = files.store.volume();
    loop {
        let is_open = files.queue.wait_until_due();
        let committed = files.commit_queue();
        let is_fatal = committed.is_err() && !volume.takes_writes();
        match committed {
            Ok(()) => volume.commit_nothing().send(),
            Err(e) => notices.report(Notice::NotCommitted(e)),
        }
        if !is_open || is_fatal {
            return;
        }
    }
}

impl Drop for QueueThread {
    fn drop(&mut self) {
        self.files.queue.state.lock().is_open = false;
        self.files.queue.wakes_thread.notify_one();
        // A panic of the thread is a condition already.
        if let Some(thread) = self.thread.take() {
            drop(thread.join());
        }
    }
}
