//! Starts this library's threads, and records their panics. A panic is a bug, and the thread may have served several
//! volumes, so it is a condition of all volumes of the process.

use crate::health::condition::{Condition, ConditionKind};
use crate::os;
use std::io;
use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};
use std::sync::OnceLock;
use std::thread::JoinHandle;

/// Later panics are often effects of the first one.
static FIRST: OnceLock<Condition> = OnceLock::new();

/// Starts a thread whose panic is recorded. Without `stack` it has the default size.
pub(crate) fn spawn<T: Send + 'static>(
    name: &str,
    stack: Option<usize>,
    work: impl FnOnce() -> T + Send + 'static,
) -> io::Result<JoinHandle<T>> {
    // In a box, so that the standard library's code for threads is not compiled again for each caller.
    spawn_boxed(name, stack, Box::new(work))
}

fn spawn_boxed<T: Send + 'static>(
    name: &str,
    stack: Option<usize>,
    work: Box<dyn FnOnce() -> T + Send>,
) -> io::Result<JoinHandle<T>> {
    #[cfg(quorate_bugs)]
    let work = crate::base::bugs::inherited(work);
    // Each open starts threads before it opens a file for writing, so these two precautions cover all of them.
    os::standard_streams::reserve();
    os::memory::bound_arenas();
    let named = std::thread::Builder::new().name(name.into());
    stack.into_iter().fold(named, std::thread::Builder::stack_size).spawn(|| recorded(work))
}

/// Runs `work`. A panic is recorded, and goes on.
pub(crate) fn recorded<T>(work: impl FnOnce() -> T) -> T {
    catch_unwind(AssertUnwindSafe(work)).unwrap_or_else(|panic| {
        record(&*panic);
        resume_unwind(panic)
    })
}

/// Runs `work`. A panic is recorded, and becomes an error, so the thread can tell those who wait for it.
pub(crate) fn caught<T>(work: impl FnOnce() -> T) -> Result<T, String> {
    catch_unwind(AssertUnwindSafe(work)).map_err(|panic| record(&*panic))
}

fn record(panic: &(dyn std::any::Any + Send)) -> String {
    let text = panic.downcast_ref::<&str>().copied().or(panic.downcast_ref::<String>().map(String::as_str));
    let thread = std::thread::current();
    let name = thread.name().unwrap_or("(unnamed)");
    let pid = std::process::id();
    let cause = format!("the thread {name} of process {pid} has panicked: {}", text.unwrap_or("no message"));
    FIRST.get_or_init(|| Condition::new(ConditionKind::ThreadPanicked, &cause));
    cause
}

/// The first panic of a thread in this process.
pub(crate) fn first() -> Option<Condition> {
    FIRST.get().cloned()
}
