//! Keeps the ports closed while the volume is a standby, or was given up for one. A closed port sends every driver and load
//! balancer on to the next host, whatever its protocol and its rules for TLS.

use crate::cli_error::CliError;
use crate::cluster::driver::DriverMessage;
use crate::cluster::systemd;
use crate::commands::settings;
use crate::context::{Context, warn};
use crate::input::volume_path::VolumePath;
use crossbeam_channel::Receiver;
use quorate::ConditionKind;
use std::time::{Duration, Instant};

/// The shortest and the longest pause between two checks. A check reads the newest log, so a slow one earns a longer pause.
const PAUSE: (Duration, Duration) = (Duration::from_secs(1), Duration::from_secs(5));

/// Why no process can write the volume before a promotion.
pub fn why_not_primary(ctx: &Context, path: &VolumePath) -> Result<Option<String>, CliError> {
    let health = settings::health(ctx, path)?;
    let fences = [ConditionKind::VolumeFenced, ConditionKind::SwitchUnfinished];
    if let Some(fence) = fences.into_iter().find_map(|kind| health.condition(kind)) {
        return Ok(Some(format!("{}; {}", fence.cause, fence.action)));
    }
    Ok(health.upstream.is_some_and(|upstream| upstream.follows).then(|| "the volume is a standby".into()))
}

/// Returns false if the process is told to stop first. It fails with sockets of systemd, which it cannot close.
pub fn wait_until_primary(
    ctx: &Context,
    path: &VolumePath,
    has_sockets: bool,
    inbox: &Receiver<DriverMessage>,
) -> Result<bool, CliError> {
    let mut told = None;
    loop {
        let begun = Instant::now();
        let why = match why_not_primary(ctx, path) {
            Ok(None) => return Ok(true),
            Ok(Some(why)) if has_sockets => {
                return Err(CliError::usage(format!("stop the socket unit while this site is not the primary: {why}")));
            }
            Ok(Some(why)) => format!("the ports stay closed while this site is not the primary: {why}"),
            Err(e) if told.is_none() => return Err(e),
            // A volume cannot be read while it becomes a standby.
            Err(e) => e.message,
        };
        if told.as_ref() != Some(&why) {
            systemd::notify(&format!("STATUS={}", why.replace('\n', " ")));
            systemd::notify("READY=1");
            warn(told.insert(why));
        }
        if let Ok(DriverMessage::Stop) = inbox.recv_timeout((20 * begun.elapsed()).clamp(PAUSE.0, PAUSE.1)) {
            return Ok(false);
        }
    }
}
