//! Futures for blocking calls, which a thread pool runs.

use crate::base::locks::Mutex;
use crate::config::options::Options;
use crate::config::placement::{AsPlacement, Placement};
use crate::engine::disk::thread_pool::PoolJob;
use crate::engine::writer::pool::BlockingPool;
use crate::error::WriteError;
use crate::store::api::Store;
use crate::store::api::member::StoreMember;
use crate::store::api::write::WriteTxn;
use crate::store::error::StoreError;
use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, Waker};

/// The maximum number of closures that one store or member runs concurrently for futures that still exist.
const RUNNING_MAX: usize = 16;

/// Creates the thread pool of a store or a member.
pub(crate) fn pool() -> Arc<BlockingPool> {
    BlockingPool::new("quorate-run", RUNNING_MAX)
}

impl Store {
    /// Runs a closure on another thread, so that the task that awaits it never blocks. It works on any executor.
    ///
    /// The closure begins after the first poll. At most 16 closures of a store run at a time, and the others wait in order.
    /// The threads start on demand, and exit after two seconds without work. Return a [`Commit`](crate::Commit) and await it
    /// outside the closure: that takes no thread.
    ///
    /// If the future is dropped before the closure has begun, the closure never runs. Otherwise it runs to completion,
    /// and its commits are kept. It then no longer counts among the 16, so it keeps no other closure waiting. While 1,024
    /// such closures run beside those, further calls may fail with [`StoreError::NoThread`].
    ///
    /// ```
    /// # use quorate::{Store, Table};
    /// # #[tokio::main(flavor = "current_thread")]
    /// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
    /// # let store = Store::temporary()?;
    /// const USERS: Table<u64, &str> = Table::new("users");
    /// let commit = store.run(|store| store.insert(USERS, 7, "Ada")).await?;
    /// commit.await?;
    /// let name = store.run(|store| store.read()?.table(USERS)?.get(7)).await?;
    /// assert_eq!(name.unwrap().value(), "Ada");
    /// # store.close()?;
    /// # Ok(()) }
    /// ```
    ///
    /// # Errors
    /// The errors of the closure, and [`StoreError::NoThread`].
    ///
    /// # Panics
    /// A panic in the closure propagates to the task that awaits it.
    pub fn run<R: Send + 'static>(
        &self,
        work: impl FnOnce(&Store) -> Result<R, StoreError> + Send + 'static,
    ) -> RunFuture<R> {
        RunFuture::new(&self.inner.pool, &self._handles, self.clone(), work)
    }

    /// Runs [`update`](Store::update) on another thread, like [`run`](Store::run), and resolves once its commit is
    /// acknowledged.
    ///
    /// ```
    /// # use quorate::{Store, Table};
    /// # #[tokio::main(flavor = "current_thread")]
    /// # async fn main() -> Result<(), quorate::StoreError> {
    /// # let store = Store::temporary()?;
    /// const USERS: Table<u64, &str> = Table::new("users");
    /// let old = store.update_async(|txn| txn.table(USERS)?.replace(7, "Ada")).await?;
    /// assert!(old.is_none());
    /// # Ok(()) }
    /// ```
    ///
    /// # Errors
    /// The errors of `update`, `run` and [`Commit::wait`](crate::Commit::wait).
    pub fn update_async<R, F>(&self, transaction: F) -> impl Future<Output = Result<R, StoreError>> + Send + use<R, F>
    where
        R: Send + 'static,
        F: FnMut(&WriteTxn) -> Result<R, StoreError> + Send + 'static,
    {
        let updated = self.run(|store| store.update(transaction));
        async {
            let (result, commit) = updated.await?;
            commit.await.map(|()| result)
        }
    }

    /// Like [`update_async`](Store::update_async), for a closure that fails with an error type of your own.
    ///
    /// # Errors
    /// The errors of [`try_update`](Store::try_update), `run` and [`Commit::wait`](crate::Commit::wait).
    pub fn try_update_async<R, E, F>(&self, transaction: F) -> impl Future<Output = Result<R, E>> + Send + use<R, E, F>
    where
        R: Send + 'static,
        E: From<StoreError> + Send + 'static,
        F: FnMut(&WriteTxn) -> Result<R, E> + Send + 'static,
    {
        let updated = self.run(|store| Ok(store.try_update(transaction)));
        async {
            let (result, commit) = updated.await??;
            commit.await?;
            Ok(result)
        }
    }

    /// Runs [`open`](Store::open) on its own thread, so that the task that awaits it never blocks.
    ///
    /// If the future is dropped, an open that has begun continues, and then the store is closed again. The store is
    /// locked until then.
    ///
    /// # Errors
    /// The errors of `open`, and [`StoreError::NoThread`].
    pub fn open_async<How>(at: impl AsPlacement<How>, options: &Options) -> RunFuture<Store> {
        open_on_thread(Store::open, at.into_placement(), options.clone())
    }

    /// Runs [`open_or_create`](Store::open_or_create) on its own thread, like [`open_async`](Store::open_async).
    ///
    /// ```
    /// # use quorate::{Options, Store};
    /// # #[tokio::main(flavor = "current_thread")]
    /// # async fn main() -> std::io::Result<()> {
    /// # let dir = tempfile::tempdir_in(env!("CARGO_MANIFEST_DIR"))?;
    /// # let path = dir.path().join("store");
    /// let store = Store::open_or_create_async(&path, &Options::default()).await?;
    /// store.close_async().await?;
    /// # Ok(()) }
    /// ```
    ///
    /// # Errors
    /// The errors of `open_or_create`, and [`StoreError::NoThread`].
    pub fn open_or_create_async<How>(at: impl AsPlacement<How>, options: &Options) -> RunFuture<Store> {
        open_on_thread(Store::open_or_create, at.into_placement(), options.clone())
    }

    /// Runs [`close`](Store::close) on its own thread, so that the task that awaits it never blocks.
    ///
    /// If the future is dropped, a close that has begun continues. The store is locked until the close has ended.
    ///
    /// # Errors
    /// The errors of `close`, and [`StoreError::NoThread`].
    pub fn close_async(self) -> RunFuture<()> {
        // Use a new thread pool, because the store's own may be full of closures that wait for the store to close.
        RunFuture::new(&pool(), &self._handles.clone(), self, |store| store.clone().close())
    }
}

fn open_on_thread(
    open: impl FnOnce(Placement, &Options) -> Result<Store, StoreError> + Send + 'static,
    at: Placement,
    options: Options,
) -> RunFuture<Store> {
    RunFuture::new(&pool(), &Arc::new(()), (), move |()| open(at, &options))
}

impl StoreMember {
    /// Runs a closure on another thread: see [`Store::run`].
    ///
    /// # Errors
    /// The errors of the closure, and [`StoreError::NoThread`].
    pub fn run<R: Send + 'static>(
        &self,
        work: impl FnOnce(&StoreMember) -> Result<R, StoreError> + Send + 'static,
    ) -> RunFuture<R> {
        RunFuture::new(&self.0.pool, &self.0, self.clone(), work)
    }
}

/// The future of [`Store::run`]. It borrows nothing, and keeps the store open until its closure has ended.
#[must_use = "the closure does not run unless this is awaited"]
pub struct RunFuture<R> {
    pool: Arc<BlockingPool>,
    stage: RunStage,
    outcome: Arc<Mutex<RunOutcome<R>>>,
    /// Checks whether the user's closure holds the store's last handle. If so, dropping the closure would close the
    /// store.
    has_last_handle: Box<dyn Fn() -> bool + Send + Sync>,
}

enum RunStage {
    /// The closure has not been submitted to the thread pool yet. The mutex exists only to make the future `Sync`.
    New(Mutex<PoolJob>),
    /// The closure was submitted to the thread pool, and is identified there by this number.
    Submitted(u64),
    Done,
}

struct RunOutcome<R> {
    result: Option<std::thread::Result<Result<R, StoreError>>>,
    waker: Option<Waker>,
}

impl<R: Send + 'static> RunFuture<R> {
    /// `count` is an `Arc` that all clones of `handle` share, so its strong count is the number of handles.
    fn new<H: Send + 'static>(
        pool: &Arc<BlockingPool>,
        count: &Arc<impl Send + Sync + 'static>,
        handle: H,
        work: impl FnOnce(&H) -> Result<R, StoreError> + Send + 'static,
    ) -> RunFuture<R> {
        let outcome = Arc::new(Mutex::new(RunOutcome { result: None, waker: None }));
        let shared = outcome.clone();
        let job = move || {
            let result = catch_unwind(AssertUnwindSafe(|| work(&handle)));
            // Drop the handle before waking the task, which may then drop its own handle and reopen the store.
            drop(handle);
            let mut outcome = shared.lock();
            outcome.result = Some(result);
            let waker = outcome.waker.take();
            drop(outcome);
            if let Some(waker) = waker {
                waker.wake();
            }
        };
        // The pool's thread may run the user's code in two places: when it wakes the waiting task, and when it drops a
        // result that nobody awaits. A panic in that code must not end the thread.
        let job: PoolJob = Box::new(move || drop(catch_unwind(AssertUnwindSafe(job))));
        let count = Arc::downgrade(count);
        let has_last_handle = Box::new(move || count.strong_count() == 1);
        RunFuture { pool: pool.clone(), stage: RunStage::New(Mutex::new(job)), outcome, has_last_handle }
    }
}

impl<R> Future for RunFuture<R> {
    type Output = Result<R, StoreError>;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Self::Output> {
        if !self.pool.is_here() {
            return Poll::Ready(Err(WriteError::Forked.into()));
        }
        let number = match std::mem::replace(&mut self.stage, RunStage::Done) {
            RunStage::New(job) => self.pool.submit(job.into_inner()).map_err(StoreError::NoThread)?,
            RunStage::Submitted(number) => number,
            RunStage::Done => panic!("the future of `run` was polled after it had ended"),
        };
        let mut outcome = self.outcome.lock();
        let Some(result) = outcome.result.take() else {
            outcome.waker = Some(context.waker().clone());
            drop(outcome);
            self.stage = RunStage::Submitted(number);
            return Poll::Pending;
        };
        drop(outcome);
        Poll::Ready(result.unwrap_or_else(|panic| resume_unwind(panic)))
    }
}

impl<R> Drop for RunFuture<R> {
    fn drop(&mut self) {
        if !self.pool.is_here() {
            return;
        }
        let job = match std::mem::replace(&mut self.stage, RunStage::Done) {
            RunStage::New(job) => Some(job.into_inner()),
            RunStage::Submitted(number) => self.pool.abandon(number),
            RunStage::Done => None,
        };
        if let Some(job) = job
            && (self.has_last_handle)()
        {
            // The unstarted closure holds the store's last handle, so dropping it closes the store, which writes to the
            // disks. Do that on the thread pool, or here if no thread can be started.
            drop(self.pool.submit(Box::new(move || drop(catch_unwind(AssertUnwindSafe(|| drop(job)))))));
        }
    }
}

impl<R> std::fmt::Debug for RunFuture<R> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("RunFuture").finish_non_exhaustive()
    }
}
