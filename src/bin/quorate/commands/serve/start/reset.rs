//! Resets the fork that this process serves, between two memberships.

use crate::cli_error::CliError;
use crate::cluster::driver::ResetOrder;
use crate::context::Context;
use crate::input::volume_path::VolumePath;
use quorate::{Fork, ForkError, Placement};
use std::time::{Duration, Instant};

/// The longest wait for a command that reads the fork, such as a check.
const READER_MAX: Duration = Duration::from_secs(3);
const RETRY_PAUSE: Duration = Duration::from_millis(50);

pub fn carry_out(ctx: &Context, fork: &VolumePath, order: &ResetOrder) -> Result<Fork, CliError> {
    let parent = VolumePath(Placement::new(fork.0.paths().iter().filter_map(|az| az.ancestors().nth(2))));
    let reader = ctx.open_reader(&parent)?;
    let begun = Instant::now();
    loop {
        match reader.reset_fork(&order.name, order.at.clone(), &ctx.options) {
            Err(ForkError::InUse(_)) if begun.elapsed() < READER_MAX => std::thread::sleep(RETRY_PAUSE),
            reset => return Ok(reset?),
        }
    }
}
