//! Chooses the state that a command reads while the newest commits are not settled, and says which one it is.

use crate::cli_error::CliError;
use crate::context::{Context, warn};
use quorate::{PageId, ReadError, Reader, Unsettled};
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

/// Fails if the reader refuses to show its newest state.
pub fn check(reader: &Reader) -> Result<(), CliError> {
    match reader.unsettled().map(|_| reader.view().read(PageId::ROOT)) {
        Some(Err(ReadError::Unsettled(unsettled))) => {
            Err(CliError::new(format!("{unsettled}; add --visible to include them, or --settled to omit them")))
        }
        _ => Ok(()),
    }
}

/// Makes the reader show the state that the command line asks for.
pub fn choose(ctx: &Context, mut reader: Reader) -> Reader {
    let unsettled = reader.unsettled();
    match ctx.state {
        StateChoice::Visible => reader.show_visible(),
        StateChoice::Acknowledged if !unsettled.is_some_and(|it| it.is_synchronous) => (),
        StateChoice::Acknowledged | StateChoice::Settled => reader.show_settled(),
    }
    let (settled, visible) = (reader.settled(), reader.visible());
    let shows_visible = reader.view().lsn() > settled;
    match unsettled {
        Some(unsettled) => tell(&unsettled, shows_visible),
        None if shows_visible => {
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
