//! An io_uring that is freed only by the process that created it.

use crate::engine::disk::owning_process::OwningProcess;
use crate::health::panics;
use crate::os::uring::Uring;
use std::io;
use std::ops::{Deref, DerefMut};

/// An io_uring whose memory a forked child does not inherit. The child may have mapped other memory at those addresses,
/// so dropping the ring there must unmap nothing.
pub(crate) struct OwnRing {
    /// The io_uring; `None` only while it is being dropped in a forked child.
    ring: Option<Uring>,
    creator: OwningProcess,
}

impl OwnRing {
    /// Fails if the kernel has no io_uring, denies it, or does not support waiting with a timeout.
    pub fn new(entries: u32) -> io::Result<OwnRing> {
        // When the kernel tears a ring down, it interrupts each thread that has made it or submitted to it, so that a wait
        // with a timeout fails with `EINTR`. The caller may be a thread of the program.
        let maker = panics::spawn("quorate-ring", Some(256 << 10), move || Uring::new(entries))?;
        let ring = maker.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic))?;
        Ok(OwnRing { ring: Some(ring), creator: OwningProcess::new() })
    }

    /// Whether this process created the io_uring. A forked child does not inherit its memory.
    pub fn is_here(&self) -> bool {
        self.creator.is_here()
    }
}

impl Deref for OwnRing {
    type Target = Uring;
    fn deref(&self) -> &Uring {
        match &self.ring {
            Some(ring) => ring,
            None => unreachable!("only the drop takes it"),
        }
    }
}

impl DerefMut for OwnRing {
    fn deref_mut(&mut self) -> &mut Uring {
        match &mut self.ring {
            Some(ring) => ring,
            None => unreachable!("only the drop takes it"),
        }
    }
}

impl Drop for OwnRing {
    fn drop(&mut self) {
        if !self.is_here() {
            #[allow(clippy::forget_non_drop, reason = "only a build without io_uring has nothing to drop")]
            std::mem::forget(self.ring.take());
        }
    }
}
