//! Gives deeply nested calls a stack that is large enough.

/// The stack that an open needs in a debug build, with room to spare. An optimized one needs a quarter of it.
const NEEDED: usize = 512 << 10;

/// Calls `work`. In a debug build, a thread with a small stack waits while another one does that.
pub fn with_room<R: Send>(work: impl FnOnce() -> R + Send) -> std::io::Result<R> {
    if !cfg!(debug_assertions) || own_size().is_none_or(|size| size >= NEEDED) {
        return Ok(work());
    }
    std::thread::scope(|scope| {
        let thread = std::thread::Builder::new().stack_size(2 * NEEDED).spawn_scoped(scope, work)?;
        Ok(thread.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic)))
    })
}

/// The size of this thread's stack, if the system tells it.
fn own_size() -> Option<usize> {
    cfg_select! {
        target_os = "linux" => {
            let (mut attributes, mut size) = (std::mem::MaybeUninit::uninit(), 0);
            // SAFETY: the attributes are used only after the first call has initialized them, and are destroyed once.
            unsafe {
                (libc::pthread_getattr_np(libc::pthread_self(), attributes.as_mut_ptr()) == 0).then(|| {
                    libc::pthread_attr_getstacksize(attributes.as_ptr(), &raw mut size);
                    libc::pthread_attr_destroy(attributes.as_mut_ptr());
                    size
                })
            }
        }
        // SAFETY: the thread is the calling one, so it exists.
        target_os = "macos" => Some(unsafe { libc::pthread_get_stacksize_np(libc::pthread_self()) }),
        _ => None,
    }
}
