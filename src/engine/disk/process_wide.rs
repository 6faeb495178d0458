//! Values that the volumes of one process share for as long as one of them uses them.

use crate::base::locks::Mutex;
use crate::engine::disk::owning_process::OwningProcess;
use std::io;
use std::sync::{Arc, Weak};
use std::time::Duration;

/// How long to wait for the lock on the values that all volumes of the process share. A longer wait means that the lock
/// was held when this process was forked, or that its holder is waiting for a thread.
const LOCK_TIMEOUT: Duration = Duration::from_millis(50);

pub(crate) struct ProcessWide<K, V>(Mutex<Vec<(K, OwningProcess, Weak<V>)>>);

impl<K: PartialEq, V> ProcessWide<K, V> {
    pub const fn new() -> Self {
        ProcessWide(Mutex::new(Vec::new()))
    }

    /// Returns the value that this process already shares under `key`, or else makes a new value. Without a key the
    /// value is not shared. A forked child process does not get its parent's values, because those values need threads
    /// that the child lacks.
    pub fn get_or_make(&self, key: Option<K>, make: impl FnOnce() -> io::Result<V>) -> io::Result<Arc<V>> {
        let (Some(key), Some(mut all)) = (key, self.0.try_lock_for(LOCK_TIMEOUT)) else { return make().map(Arc::new) };
        all.retain(|(_, owning_process, value)| owning_process.is_here() && value.strong_count() > 0);
        if let Some(value) = all.iter().filter(|(other, ..)| *other == key).find_map(|(.., value)| value.upgrade()) {
            return Ok(value);
        }
        let value = Arc::new(make()?);
        all.push((key, OwningProcess::new(), Arc::downgrade(&value)));
        Ok(value)
    }
}
