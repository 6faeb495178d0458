//! Decides which of several machines creates a synchronous volume, when all start with empty directories.

use crate::base::clock;
use crate::config::options::Options;
use crate::config::placement::Placement;
use crate::engine::remote::calls::Calls;
use crate::engine::remote::lease::{RENEWALS, Renewal, Renewing};
use crate::engine::remote::log::{self, RemoteLog};
use crate::engine::slot::new_place::{self, PlaceVerdict};
use crate::error::{OpenError, RemoteError};
use std::time::Duration;
use uuid::Uuid;

const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// Whether the directories have never had a volume.
pub(super) fn is_blank(at: &Placement) -> Result<bool, OpenError> {
    Ok(new_place::answers(at)? && matches!(new_place::judge(at)?, PlaceVerdict::Create))
}

/// Waits until the bucket has a state that a standby can follow, or until this process is chosen to create the volume.
/// In the second case it returns a guard. The other machines wait until the guard is dropped.
pub(crate) fn wait_for_turn(at: &Placement, options: &Options) -> Result<Option<Renewing>, OpenError> {
    let Some((bucket, lease)) = options.synchronous_bucket() else { return Ok(None) };
    let calls = Calls(bucket.clone());
    let renewal = Renewal { volume: Uuid::nil(), term: 0, lease: Some(lease), address: options.address.clone() };
    let begun = clock::now();
    let mut seen = (0, begun);
    while is_blank(at)? {
        let newest = log::highest(&calls, RENEWALS)?;
        if newest != seen.0 {
            seen = (newest, clock::now());
        }
        match RemoteLog::open(&calls).and_then(|log| log.newest_complete()) {
            Ok(_) => break,
            Err(RemoteError::NoBackup { .. })
                if (newest == 0 || clock::since(seen.1) > lease) && renewal.create(&calls, newest + 1)? =>
            {
                return Ok(Renewing::start(&calls, renewal));
            }
            Err(RemoteError::NoBackup { .. } | RemoteError::Seeding { .. })
                if clock::since(begun) < options.stall_max.saturating_add(lease) =>
            {
                clock::sleep(POLL_INTERVAL)
            }
            Err(e) => return Err(e.into()),
        }
    }
    Ok(None)
}
