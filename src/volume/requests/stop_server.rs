//! Lets a writer stop its database server cleanly before it is fenced. Otherwise the fence would crash the server.

use crate::base::clock;
use crate::config::options::Options;
use crate::config::placement::Placement;
use crate::engine::control;
use crate::engine::control::request::Request;
use crate::engine::disk::short_timeout::with_short_timeout;
use crate::engine::slot::lock_files;
use crate::engine::slot::placement::Azs;
use crate::error::ErrorKind;
use crate::error::reason::Reason;
use crate::health::panics;
use crate::os::process::is_stopped;
use crate::volume::Volume;
use std::io;
use std::sync::Arc;
use std::time::Duration;

/// A stopped database server starts again if its writer has not been fenced within this time.
const HOLD: Duration = Duration::from_secs(60);
const POLL_INTERVAL: Duration = Duration::from_millis(20);
/// The longest that stopping a database server may delay a forced takeover.
const FORCED_STOP_MAX: Duration = Duration::from_secs(10);

/// Handles a request to stop the database server, in the writer's process. Returns once the server has stopped.
pub(super) fn perform(volume: &Volume, hold: Duration) -> Result<(), Reason> {
    let stop = volume.handle.before_hand_over.lock().clone();
    let Some(stop) = stop else { return Ok(()) };
    if !volume.takes_writes() {
        return Ok(());
    }
    let stopped = stop().map_err(|why| Reason::new(ErrorKind::Retry, why))?;
    let weak = Arc::downgrade(&volume.handle);
    let wait_for_fence = move || {
        let begun = clock::now();
        let is_writer = |handle| {
            let volume = Volume::borrowed(handle);
            volume.notice_successor();
            volume.takes_writes()
        };
        while clock::since(begun) < hold.min(HOLD) && weak.upgrade().is_some_and(is_writer) {
            clock::sleep(POLL_INTERVAL);
        }
        drop(stopped);
    };
    panics::spawn("quorate-stopped", None, wait_for_fence).map(drop).map_err(|e| Reason::new(ErrorKind::Retry, e))
}

/// Asks the writer to stop its database server, if there is a writer. Fails if the server may
/// still be running after `timeout`.
pub(crate) fn ask(azs: &Azs, timeout: Duration) -> Result<(), String> {
    let (holder, silent) = with_short_timeout(|| lock_files::holder(azs));
    let Some(holder) = holder.filter(|holder| !is_stopped(holder.pid)) else { return Ok(()) };
    let answering =
        azs.present().into_iter().enumerate().filter(|(az, _)| silent.iter().all(|slot| azs.paths.az_of(slot) != *az));
    for az in answering.filter_map(|(_, path)| path) {
        match control::ask::<()>(az, holder.epoch, &Request::StopServer { hold: HOLD }, timeout) {
            Ok(Err(refusal)) if refusal.kind == ErrorKind::Retry => return Err(refusal.message),
            // After any other refusal no server runs: the writer has closed the volume, or is a standby.
            Ok(_) => break,
            Err(e) if matches!(e.kind(), io::ErrorKind::WouldBlock | io::ErrorKind::TimedOut) => {
                return Err(format!("{holder} has not stopped its database server in time"));
            }
            // This AZ's control socket cannot be used, so try the next AZ.
            Err(_) => (),
        }
    }
    Ok(())
}

/// If a `quorate serve` is running and still responds, gives it a short time to stop its database server.
pub(crate) fn before_take_over(at: &Placement, options: &Options) {
    let served = with_short_timeout(|| {
        // If the directories cannot be opened, do nothing: the takeover itself reports that.
        let azs = Azs::open(at, options.allow_volatile, options.allow_remote).ok()?;
        lock_files::served_since(&azs).map(|_| azs)
    });
    // Ignore errors, because replacing a writer that cannot stop is the purpose of a takeover.
    if let Some(azs) = served {
        drop(ask(&azs, FORCED_STOP_MAX));
    }
}
