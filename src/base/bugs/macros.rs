//! The macros that put a seeded bug into the code, and check that a unit test notices it.

/// Puts a seeded bug after the right code. After the bug's name stands either a new value for variables that were just
/// computed, or a statement to execute. Without a semicolon, `a = b` makes a new variable `a` that hides the first;
/// with one it is an assignment.
///
/// ```text
/// let drained = slot.write.is_none() && slot.zeroing.is_none();
/// seeded_bug!(RejoinUnderWrite: drained = slot.zeroing.is_none());
///
/// seeded_bug!(NoClaim: return Ok(()));
/// ```
#[cfg(not(quorate_bugs))]
macro_rules! seeded_bug {
    ($($anything:tt)*) => {};
}

#[cfg(quorate_bugs)]
macro_rules! seeded_bug {
    ($bug:ident: $name:ident = $wrong:expr) => {
        let $name = if $crate::base::bugs::is_on($crate::base::bugs::Bug::$bug) { $wrong } else { $name };
    };
    ($bug:ident: ($($name:ident),+) = $wrong:expr) => {
        let ($($name),+) = if $crate::base::bugs::is_on($crate::base::bugs::Bug::$bug) { $wrong } else { ($($name),+) };
    };
    ($bug:ident: $($wrong:tt)+) => {
        if $crate::base::bugs::is_on($crate::base::bugs::Bug::$bug) {
            $($wrong)+
        }
    };
}

pub(crate) use seeded_bug;

/// Checks that each unit test fails with its seeded bug.
#[cfg(all(test, not(quorate_loom)))]
macro_rules! noticed {
    ($($bug:ident by $test:ident)*) => {
        #[cfg(quorate_bugs)]
        #[test]
        fn seeded_bugs_are_noticed() {
            use $crate::base::bugs::{Bug, with};
            $(assert!(with(Bug::$bug, || std::panic::catch_unwind($test)).is_err(), "{:?} is not noticed", Bug::$bug);)*
        }
    };
}

#[cfg(all(test, not(quorate_loom)))]
pub(crate) use noticed;
