//! Background prefetching. One thread performs the queued reads in order, and exits when it has been idle.

use crate::base::locks::{Condvar, Mutex};
use crate::engine::disk::limits::start_thread;
use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

/// The maximum number of read batches that are queued for the prefetch thread.
const WAITING_MAX: usize = 64;
/// The prefetch thread ends after this time without work.
const IDLE_TIMEOUT: Duration = Duration::from_millis(100);

type ReadBatch = Box<dyn FnOnce() + Send>;

/// The queue of the prefetch thread.
#[derive(Default)]
pub struct Prefetcher {
    queue: Mutex<PrefetchQueue>,
    added: Condvar,
}

#[derive(Default)]
struct PrefetchQueue {
    batches: VecDeque<ReadBatch>,
    has_thread: bool,
}

impl Prefetcher {
    /// Queues a batch of reads for the prefetch thread. Returns false if the queue is full, or if the thread cannot be
    /// started.
    pub fn add(self: &Arc<Self>, batch: impl FnOnce() + Send + 'static) -> bool {
        let mut queue = self.queue.lock();
        if !queue.has_thread {
            let own = self.clone();
            queue.has_thread = start_thread("quorate-prefetch", 512 << 10, Duration::ZERO, move || own.run()).is_ok();
        }
        let is_accepted = queue.has_thread && queue.batches.len() < WAITING_MAX;
        if is_accepted {
            queue.batches.push_back(Box::new(batch));
            self.added.notify_one();
        }
        is_accepted
    }

    fn run(&self) {
        while let Some(batch) = self.next() {
            batch();
        }
    }

    fn next(&self) -> Option<ReadBatch> {
        let mut queue = self.queue.lock();
        self.added.wait_while_for(&mut queue, |queue| queue.batches.is_empty(), IDLE_TIMEOUT);
        queue.has_thread = !queue.batches.is_empty();
        queue.batches.pop_front()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::sync::mpsc::channel;

    #[test]
    fn a_caller_does_not_wait_for_a_batch_that_hangs_and_a_new_thread_follows_an_idle_one() {
        let (ahead, timeout) = (Arc::new(Prefetcher::default()), Duration::from_secs(120));
        let ((release, released), (tell, told)) = (channel::<()>(), channel());
        let add = |n: usize| {
            let tell = tell.clone();
            ahead.add(move || tell.send(n).unwrap())
        };
        let begins = tell.clone();
        assert!(ahead.add(move || begins.send(0).map(|()| _ = released.recv()).unwrap()));
        assert_eq!(told.recv_timeout(timeout), Ok(0));
        assert_eq!((1..100).filter(|n| add(*n)).count(), WAITING_MAX);
        drop(release);
        (1..=WAITING_MAX).for_each(|n| assert_eq!(told.recv_timeout(timeout), Ok(n)));
        crate::waits::until(|| !ahead.queue.lock().has_thread);
        assert!(add(7) && told.recv_timeout(timeout) == Ok(7));
    }
}
