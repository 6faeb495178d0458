//! Switches one seeded bug on, in one thread.

use super::Bug;
use std::cell::Cell;

thread_local! {
    /// A switch for each thread, because tests run beside each other, and a simulated run has one thread.
    static SWITCHED_ON: Cell<Option<Bug>> = const { Cell::new(None) };
    static IS_INHERITED: Cell<bool> = const { Cell::new(false) };
}

/// Bugs after which slots lack log that nobody knows of. An open that compares the slots' files would find it all the
/// same, so `LossUnseen` is switched on with them.
const UNTOLD_LOSSES: [Bug; 7] = [
    Bug::GapForgotten,
    Bug::LagForgotten,
    Bug::RejoinUnlisted,
    Bug::OldImageTrusted,
    Bug::WholeUndrained,
    Bug::ReadFillsGap,
    Bug::RepairUnflushed,
];

/// Whether the bug is switched on in this thread.
pub fn is_on(bug: Bug) -> bool {
    let on = SWITCHED_ON.get();
    let is_part = on == Some(Bug::WindowOfNewFork) && matches!(bug, Bug::BaseTwice | Bug::StoredUndecoded);
    on == Some(bug) || is_part || bug == Bug::LossUnseen && on.is_some_and(|on| UNTOLD_LOSSES.contains(&on))
}

/// Gives the work of a new thread the bug that [`with_in_new_threads`] has switched on in this one.
pub fn inherited<R>(work: impl FnOnce() -> R) -> impl FnOnce() -> R {
    let bug = SWITCHED_ON.get().filter(|_| IS_INHERITED.get());
    move || {
        SWITCHED_ON.set(bug);
        IS_INHERITED.set(bug.is_some());
        work()
    }
}

/// Runs `f` with the bug switched on in this thread.
pub fn with<R>(bug: Bug, f: impl FnOnce() -> R) -> R {
    struct SwitchOff;
    impl Drop for SwitchOff {
        fn drop(&mut self) {
            SWITCHED_ON.set(None);
            IS_INHERITED.set(false);
        }
    }
    SWITCHED_ON.set(Some(bug));
    let _switch_off = SwitchOff;
    f()
}

/// The same, and also in the threads that the library starts for `f`.
pub fn with_in_new_threads<R>(bug: Bug, f: impl FnOnce() -> R) -> R {
    IS_INHERITED.set(true);
    with(bug, f)
}
