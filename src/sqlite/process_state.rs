//! The state that the connections of one process share.
//!
//! Another thread may hold any lock at a fork, and the child would wait for it for ever. So no lock of the VFS is a static:
//! they are all here, and a child has its own.

use crate::engine::disk::owning_process::OwningProcess;
use crate::sqlite::database::WriteLocks;
use crate::sqlite::database_source::WeakDatabaseSource;
use crate::sqlite::lingering::PastOpens;
use crate::sqlite::shared_store::SharedStore;
use std::collections::BTreeSet;
use std::ffi::CString;
use std::path::PathBuf;
use std::sync::atomic::AtomicUsize;
// The standard library's locks keep no process-wide table of waiters, so a forked child inherits none.
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError};

#[derive(Default)]
pub(super) struct ProcessVolumes {
    /// Held while a VFS is registered.
    pub registering: Mutex<()>,
    /// The address and the name of each VFS that has got a hook for its temporary files.
    pub hooked: Mutex<BTreeSet<(usize, CString)>>,
    /// Held while the extension opens a volume that may be written.
    pub opening: Mutex<()>,
    pub open: Mutex<Vec<Arc<SharedStore>>>,
    pub past: Mutex<PastOpens>,
    /// The members of the extension's connections that only read, by their directories.
    pub readers: Mutex<Vec<(Vec<PathBuf>, WeakDatabaseSource)>>,
    pub write_locks: Mutex<WriteLocks>,
    /// The stores and members that take the transactions of other processes.
    pub served: Mutex<Vec<WeakDatabaseSource>>,
    /// The number of those transactions.
    pub transactions: AtomicUsize,
}

/// The state of one process. A forked child appends its own state to the chain, and never touches its parent's.
struct ProcessGeneration {
    owning_process: OwningProcess,
    volumes: ProcessVolumes,
    child: OnceLock<Box<ProcessGeneration>>,
}

pub(super) fn locked<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

pub(super) fn volumes() -> &'static ProcessVolumes {
    static FIRST: OnceLock<Box<ProcessGeneration>> = OnceLock::new();
    let new = || {
        Box::new(ProcessGeneration {
            owning_process: OwningProcess::new(),
            volumes: ProcessVolumes::default(),
            child: OnceLock::new(),
        })
    };
    let mut generation = FIRST.get_or_init(new);
    while !generation.owning_process.is_here() {
        generation = generation.child.get_or_init(new);
    }
    &generation.volumes
}
