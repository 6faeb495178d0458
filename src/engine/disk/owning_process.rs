//! Detects whether the current process opened a volume itself, or is a child created by `fork()`.
//!
//! A forked child has a copy of the volume's memory, but none of its threads. If another thread held a lock during
//! `fork()`, that lock stays locked in the child. So each call on a volume first checks that this process opened the
//! volume. Asking the kernel for the process ID would take longer than reading a cached page. Instead the ID is kept in
//! a memory page that the kernel zeroes in a forked child.

use crate::base::bugs::seeded_bug;
use crate::os;
use memmap2::MmapMut;
use std::sync::OnceLock;
use std::sync::atomic::{AtomicPtr, AtomicU64, Ordering};
use zerocopy::FromBytes;

/// The process that opened a volume.
#[derive(Clone, Copy, Debug)]
pub(crate) struct OwningProcess {
    id: u64,
    /// The memory page with this process's ID. `None` if the kernel cannot wipe pages on fork.
    page: Option<&'static AtomicU64>,
}

static PAGE: OnceLock<Option<&'static AtomicU64>> = OnceLock::new();
/// Keeps a pointer to the memory mapping that holds the process ID, so that leak checkers do not report it.
#[used]
static MAPPING: AtomicPtr<MmapMut> = AtomicPtr::new(std::ptr::null_mut());

impl OwningProcess {
    /// Identifies the current process as the one that opens a volume.
    pub fn new() -> OwningProcess {
        let page = *PAGE.get_or_init(new_page);
        if let Some(id @ 1..) = page.map(|page| page.load(Ordering::Relaxed)) {
            return OwningProcess { id, page };
        }
        let id = u64::from(std::process::id());
        if let Some(page) = page {
            page.store(id, Ordering::Relaxed);
        }
        OwningProcess { id, page }
    }

    /// Whether the current process opened the volume. False in a child created by `fork()`.
    pub fn is_here(self) -> bool {
        seeded_bug!(ForkUnnoticed: return true);
        match self.page {
            Some(page) => self.id == page.load(Ordering::Relaxed),
            None => self.id == u64::from(std::process::id()),
        }
    }
}

fn new_page() -> Option<&'static AtomicU64> {
    // The memory page that holds the process ID is never unmapped, because every volume of this process uses it.
    let page = Box::leak(Box::new(MmapMut::map_anon(size_of::<AtomicU64>()).ok()?));
    MAPPING.store(page, Ordering::Relaxed);
    if !os::memory::wipe_in_forked_children(page) {
        return None;
    }
    AtomicU64::mut_from_bytes(page).ok().map(|word| &*word)
}
