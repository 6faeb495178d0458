//! The threads that make blocking calls on a directory for everyone who is not a slot's worker.
//!
//! Any call on a disk may hang: a read, an open, a `stat` or a close. So no other thread makes one. It hands the call to
//! a thread of this pool, and waits with a deadline. A call whose caller has stopped waiting is *abandoned*.
//!
//! - A directory has at most [`THREADS_MAX`] threads, and never waits for those of another directory.
//! - A directory *hangs* while it or a directory above it has an abandoned call that is older than [`ANSWER_MAX`]. New
//!   calls then fail at once, so a hung disk delays its callers only at first, and its queue stays short.
//! - An abandoned call that has not begun is dropped.
//!
//! The pool serves all volumes of the process. If no thread can be started, the caller makes the call itself.

use crate::base::clock;
use crate::engine::disk::ANSWER_MAX;
use crate::engine::disk::boxed_answer::BoxedAnswer;
use crate::engine::disk::process_wide::ProcessWide;
use crate::engine::disk::short_timeout::AnswerDeadline;
use crate::engine::disk::thread_pool::{AdmittedJob, JobTag, PoolState, ThreadPool};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc::{Receiver, SyncSender, sync_channel};
use std::time::{Duration, Instant};

/// The most calls that run in one directory at a time. Further calls wait in a queue.
const THREADS_MAX: usize = 16;

static POOL: ProcessWide<(), DiskPool> = ProcessWide::new();

type DiskPool = ThreadPool<Arc<DiskCall>>;

struct DiskCall {
    directory: PathBuf,
    queued_at: Instant,
    /// See [`clean_up`].
    is_cleanup: bool,
    is_abandoned: AtomicBool,
}

impl JobTag for Arc<DiskCall> {
    const IDLE_TIMEOUT: Duration = Duration::from_millis(250);

    fn may_run_beside(&self, admitted: &[AdmittedJob<Self>]) -> bool {
        let beside = || admitted.iter().filter(|job| job.tag.directory.as_os_str() == self.directory);
        beside().count() < THREADS_MAX
            && !(self.is_cleanup && beside().any(|job| job.tag.is_abandoned.load(Ordering::Relaxed)))
    }
}

impl DiskPool {
    fn get() -> Arc<DiskPool> {
        let new = || DiskPool::new("quorate-disk");
        POOL.get_or_make(Some(()), || Ok(new())).unwrap_or_else(|_| Arc::new(new()))
    }

    fn hangs(&self, directory: &Path, timeout: Duration) -> bool {
        self.lock().admitted.iter().any(|AdmittedJob { tag: call, .. }| {
            call.is_abandoned.load(Ordering::Relaxed)
                && directory.starts_with(&call.directory)
                && clock::since(call.queued_at) >= timeout.max(ANSWER_MAX)
        })
    }
}

/// Calls that run side by side, and their answers. Dropping this abandons the calls that have not answered.
struct DiskCalls {
    pool: Arc<DiskPool>,
    unanswered: Vec<(usize, Arc<DiskCall>)>,
    /// None once all calls have begun, so that the channel closes if one of them panics.
    send: Option<SyncSender<(usize, BoxedAnswer)>>,
    answers: Receiver<(usize, BoxedAnswer)>,
}

impl DiskCalls {
    fn new(count: usize) -> DiskCalls {
        let (send, answers) = sync_channel(count);
        DiskCalls { pool: DiskPool::get(), unanswered: Vec::with_capacity(count), send: Some(send), answers }
    }

    fn begin(&mut self, i: usize, directory: &Path, is_cleanup: bool, work: Box<dyn FnOnce() -> BoxedAnswer + Send>) {
        let call =
            DiskCall { directory: directory.into(), queued_at: clock::now(), is_cleanup, is_abandoned: false.into() };
        let call = Arc::new(call);
        self.unanswered.push((i, call.clone()));
        let send = self.send.clone();
        let own = call.clone();
        // `work` is dropped before the answer is sent, so the caller is the last holder of what they have shared. An
        // answer that comes too late is dropped, which releases any lock in it.
        let job = move || {
            if is_cleanup || !own.is_abandoned.load(Ordering::Relaxed) {
                drop(send.map(|send| send.send((i, work()))));
            }
        };
        let mut state = self.pool.lock();
        let number = state.add(call, Box::new(job));
        if self.pool.provide_threads(&mut state).is_err() {
            PoolState::run_here(&mut state, number);
        }
    }

    fn next(&mut self, timeout: Duration) -> Option<(usize, BoxedAnswer)> {
        self.send = None;
        self.unanswered.first()?;
        let (i, answer) = self.answers.recv_timeout(timeout).ok()?;
        self.unanswered.retain(|(other, _)| *other != i);
        Some((i, answer))
    }
}

impl Drop for DiskCalls {
    fn drop(&mut self) {
        for (_, call) in &self.unanswered {
            call.is_abandoned.store(true, Ordering::Relaxed);
        }
    }
}

/// The error of a call that got no answer in time.
pub(crate) fn no_answer() -> io::Error {
    io::Error::new(io::ErrorKind::TimedOut, "its disk is not responding")
}

/// Whether calls on the directory fail at once, because an earlier one has not returned. This touches no disk.
pub(crate) fn hangs(directory: &Path) -> bool {
    DiskPool::get().hangs(directory, ANSWER_MAX)
}

/// Makes a call that may block on the disk of `directory`, and waits up to `timeout` for it.
pub(crate) fn on_disk<T: Send + 'static>(
    directory: &Path,
    timeout: Duration,
    call: impl FnOnce() -> io::Result<T> + Send + 'static,
) -> io::Result<T> {
    let mut calls = DiskCalls::new(1);
    if !calls.pool.hangs(directory, timeout) {
        calls.begin(0, directory, false, Box::new(move || BoxedAnswer::new(call())));
    }
    calls.next(timeout).ok_or_else(no_answer)?.1.into_inner()
}

/// Calls `call` side by side with the index of each directory that is given. Returns the answers that arrive by the
/// deadline. Only good answers count toward the deadline's quorum.
pub(crate) fn on_disks<T: Send + 'static>(
    directories: &[Option<impl AsRef<Path>>],
    mut deadline: AnswerDeadline,
    call: impl Fn(usize) -> T + Send + Sync + 'static,
    is_good: fn(&T) -> bool,
) -> Vec<Option<T>> {
    let directories = Vec::from_iter(directories.iter().map(|directory| directory.as_ref().map(AsRef::as_ref)));
    let mut calls = begin_all(&directories, deadline.timeout(), Arc::new(move |i| BoxedAnswer::new(call(i))));
    let mut answers: Vec<Option<T>> = directories.iter().map(|_| None).collect();
    while let Some((i, answer)) = calls.next(deadline.left()) {
        if is_good(answers[i].insert(answer.into_inner())) {
            deadline.answered();
        }
    }
    answers
}

/// The part of [`on_disks`] that is not generic.
fn begin_all(
    directories: &[Option<&Path>],
    timeout: Duration,
    call: Arc<dyn Fn(usize) -> BoxedAnswer + Send + Sync>,
) -> DiskCalls {
    let mut calls = DiskCalls::new(directories.len());
    for (i, directory) in directories.iter().enumerate() {
        if let Some(directory) = directory.filter(|directory| !calls.pool.hangs(directory, timeout)) {
            let call = call.clone();
            calls.begin(i, directory, false, Box::new(move || call(i)));
        }
    }
    calls
}

/// Closes or removes something in each of these directories, and waits up to `timeout` for those that do not hang.
///
/// A cleanup is never dropped. It begins once its directory has no abandoned call, so a lock that it releases is held
/// until the calls under that lock have ended.
pub(crate) fn clean_up<F: FnOnce() + Send + 'static>(work: impl IntoIterator<Item = (PathBuf, F)>, timeout: Duration) {
    let work = Vec::from_iter(work);
    if work.is_empty() {
        return;
    }
    let mut calls = DiskCalls::new(work.len());
    for (i, (directory, work)) in work.into_iter().enumerate() {
        let work = Box::new(move || {
            work();
            BoxedAnswer::new(())
        });
        calls.begin(i, &directory, true, work);
    }
    let deadline = clock::now() + timeout;
    while calls.unanswered.iter().any(|(_, call)| !calls.pool.hangs(&call.directory, ANSWER_MAX))
        && calls.next(deadline.saturating_duration_since(clock::now())).is_some()
    {}
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::sync::atomic::AtomicUsize;

    const LONG: Duration = Duration::from_secs(120);

    #[test]
    fn a_full_directory_holds_up_no_other_and_drops_the_calls_that_nobody_awaits() {
        let (release, released) = crossbeam_channel::bounded::<()>(0);
        let begun = Arc::new(AtomicUsize::new(0));
        let (full, other) = (Path::new("/full/a"), Path::new("/full/b"));
        let blocked = |timeout| {
            let (begun, released) = (begun.clone(), released.clone());
            on_disk(full, timeout, move || Ok((begun.fetch_add(1, Ordering::SeqCst), released.recv())))
        };
        std::thread::scope(|scope| {
            let callers = Vec::from_iter((0..THREADS_MAX).map(|_| scope.spawn(|| blocked(LONG))));
            crate::waits::until(|| begun.load(Ordering::SeqCst) == THREADS_MAX);
            assert_eq!(blocked(Duration::from_millis(10)).unwrap_err().kind(), io::ErrorKind::TimedOut);
            assert_eq!(on_disk(other, LONG, || Ok(7)).unwrap(), 7);
            drop(release);
            assert!(callers.into_iter().all(|caller| caller.join().unwrap().is_ok()));
        });
        crate::waits::until(|| Arc::strong_count(&begun) == 1);
        assert_eq!(begun.load(Ordering::SeqCst), THREADS_MAX);
    }

    #[test]
    #[ignore = "slow: .ci/tests runs it"]
    fn a_hung_directory_is_waited_for_once_and_is_cleaned_up_after_its_last_call() {
        let (release, released) = crossbeam_channel::bounded::<()>(0);
        let [hung, below, other] = ["/hung/a", "/hung/a/slot-0", "/hung/ab"].map(Path::new);
        assert!(on_disk(hung, ANSWER_MAX, move || Ok(released.recv())).is_err());
        assert!(hangs(hung) && hangs(below) && !hangs(other));
        let answers = on_disks(&[Some(below), None, Some(other)], AnswerDeadline::new(2), |i| i, |_| true);
        assert_eq!(answers, [None, None, Some(2)]);
        let (send, cleaned) = crossbeam_channel::bounded(1);
        clean_up([(hung.into(), move || send.send(()).unwrap())], LONG);
        assert!(cleaned.is_empty());
        drop(release);
        cleaned.recv_timeout(LONG).unwrap();
        crate::waits::until(|| !hangs(below));
    }
}
