//! A queue whose consuming thread, its *owner*, blocks in io_uring instead of on the queue. Submitters wake that
//! thread, unless it will check the queue anyway.
//!
//! After a long idle time the owner ends, and leaves its io_uring here. The next submitter wakes a new owner, which
//! takes the io_uring over.

use crate::base::sync::Mutex;
use crate::base::sync::atomic::{AtomicBool, Ordering};

/// A queue of `T` for one consuming thread, its *owner*. `O` is the resource that passes from one owner to the next.
pub struct SubmitQueue<T, O> {
    queue: Mutex<Vec<T>>,
    /// True if the consuming thread has been woken, or will check the queue without being woken.
    woken: AtomicBool,
    /// The resources that the last consuming thread left for its successor. Set only while the queue has no consuming
    /// thread.
    left: Mutex<Option<O>>,
}

impl<T, O> SubmitQueue<T, O> {
    /// An empty queue without a consuming thread.
    pub fn new(left: O) -> SubmitQueue<T, O> {
        SubmitQueue { queue: Mutex::new(Vec::new()), woken: AtomicBool::new(false), left: Mutex::new(Some(left)) }
    }

    /// Adds an item. The submitter must call [`SubmitQueue::must_wake`] afterwards.
    pub fn hand_over(&self, item: T) {
        self.queue.lock().push(item);
    }

    pub fn is_empty(&self) -> bool {
        self.queue.lock().is_empty()
    }

    /// Whether the caller must wake the queue's consuming thread, or a new one if there is none. This is true only for
    /// the first caller after a [`SubmitQueue::take`].
    ///
    /// The consuming thread calls this itself before it runs code that may submit items. It will take those items
    /// anyway, and needs no wake-up.
    pub fn must_wake(&self) -> bool {
        !self.woken.swap(true, Ordering::SeqCst)
    }

    /// Takes all items. For items that are added later, the consuming thread must be woken again.
    pub fn take(&self) -> Vec<T> {
        self.woken.swap(false, Ordering::SeqCst);
        std::mem::take(&mut *self.queue.lock())
    }

    /// Whether the queue has no consuming thread, so that a submitter must wake a new one.
    pub fn has_no_owner(&self) -> bool {
        self.left.lock().is_some()
    }

    /// Ends this thread's role as the queue's consumer, and stores the resource `left` for the next consumer. If the
    /// thread was woken since its last [`SubmitQueue::take`], it gets `left` back and must continue.
    pub fn leave(&self, left: O) -> Option<O> {
        let mut place = self.left.lock();
        if self.woken.load(Ordering::SeqCst) {
            return Some(left);
        }
        *place = Some(left);
        None
    }

    /// Makes the calling thread the queue's consumer, and returns the resource that the last consumer left. `None` if
    /// there is a consumer already.
    pub fn become_owner(&self) -> Option<O> {
        self.left.lock().take()
    }
}

#[cfg(all(test, not(quorate_loom)))]
mod tests {
    use super::*;

    #[test]
    fn an_owner_that_is_woken_while_it_leaves_goes_on() {
        let queue = SubmitQueue::new("ring");
        let Some(ring) = queue.become_owner() else { panic!("the queue has no owner yet") };
        assert!(queue.take().is_empty());
        queue.hand_over(1);
        assert!(queue.must_wake() && !queue.has_no_owner() && !queue.must_wake());
        assert_eq!(queue.leave(ring), Some("ring"));
        assert_eq!((queue.take(), queue.leave(ring)), (vec![1], None));
        queue.hand_over(2);
        assert!(queue.must_wake() && queue.has_no_owner());
        assert_eq!((queue.become_owner(), queue.become_owner(), queue.take()), (Some("ring"), None, vec![2]));
    }
}
