//! Chooses the state that a command reads while the newest commits are not settled, and says which one it is.

use crate::context::{Context, warn};
use quorate::{Reader, Unsettled};
use std::sync::atomic::{AtomicU64, Ordering};

/// The state that the user has asked for.
#[derive(Clone, Copy, PartialEq, Eq, Default)]
pub enum StateChoice {
    /// One with every commit that may have been acknowledged.
    #[default]
    Acknowledged,
    /// `--visible`.
    Visible,
    /// `--settled`.
    Settled,
}

/// Makes the reader show the state that the command line asks for.
pub fn choose(ctx: &Context, mut reader: Reader) -> Reader {
    let unsettled = reader.unsettled();
    let shows_visible = match ctx.state {
        // A rescue has told what it shows.
        StateChoice::Acknowledged => {
            unsettled.is_some_and(|it| !it.is_synchronous) && reader.own_health().rescue.is_none()
        }
        choice => choice == StateChoice::Visible,
    };
    if shows_visible {
        reader.show_visible();
    }
    let (settled, visible) = (reader.settled(), reader.visible());
    match unsettled {
        Some(unsettled) => tell(&unsettled, shows_visible),
        None if shows_visible && visible > settled => {
            warn(format!("the log from LSN {settled} to {visible} is included, but the next writer may discard it"));
        }
        None => (),
    }
    reader
}

/// Warns of commits that are not settled. A command that opens the volume twice warns once.
pub fn tell(unsettled: &Unsettled, are_shown: bool) {
    static TOLD: AtomicU64 = AtomicU64::new(0);
    if TOLD.swap(unsettled.visible.0, Ordering::Relaxed) != unsettled.visible.0 {
        let how = if are_shown { "included; --settled excludes them" } else { "excluded; --visible includes them" };
        warn(format!("{unsettled}; they are {how}"));
    }
}
