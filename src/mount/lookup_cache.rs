//! Keeps the results of lookups until the log grows. While writes are queued, many calls in a row see the same state.

use crate::base::locks::Mutex;
use crate::base::lsn::Lsn;

/// The number of files whose results are kept.
const FILES: usize = 16;

/// One result for each of some files. Each file has one place, and may share it with others.
pub(super) struct LookupCache<T>([Mutex<Option<(u64, Lsn, T)>>; FILES]);

impl<T: Copy> LookupCache<T> {
    pub fn new() -> LookupCache<T> {
        LookupCache(std::array::from_fn(|_| Mutex::new(None)))
    }

    /// The file's result in the state that ends at `state`, if it is kept.
    pub fn get(&self, file: u64, state: Lsn) -> Option<T> {
        let (kept_file, kept_state, found) = (*self.0[file as usize % FILES].lock())?;
        (kept_file == file && kept_state == state).then_some(found)
    }

    pub fn keep(&self, file: u64, state: Lsn, found: T) {
        *self.0[file as usize % FILES].lock() = Some((file, state, found));
    }
}
