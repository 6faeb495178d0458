//! Gives deeply nested calls a stack that is large enough.

/// The stack that an open needs in a debug build, with room to spare. An optimized one needs a quarter of it.
const NEEDED: usize = 512 << 10;

/// Calls `work`. In a debug build, a thread with a small stack waits while another one does that.
pub fn with_room<R: Send>(work: impl FnOnce() -> R + Send) -> std::io::Result<R> {
    if !cfg!(debug_assertions) || super::memory::stack_size().is_none_or(|size| size >= NEEDED) {
        return Ok(work());
    }
    std::thread::scope(|scope| {
        let thread = std::thread::Builder::new().stack_size(2 * NEEDED).spawn_scoped(scope, work)?;
        Ok(thread.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic)))
    })
}
