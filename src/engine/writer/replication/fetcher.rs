//! The thread that fetches frames from the bucket for repair when no slot has a group. This is how a restored volume
//! gets the rest of its log.

use crate::engine::disk::limits::{RESOURCE_TIMEOUT, start_thread};
use crate::engine::format::superblock::Geometry;
use crate::engine::remote::fallback::BucketFallback;
use crate::engine::repair::copies::{LogPart, SlotCopy};
use crate::engine::repair::scheduler::part_at;
use crate::engine::slot::frames;
use crate::engine::writer::replication::{Replication, or_end};
use crate::error::RemoteError;
use crate::health::event::Event;
use crossbeam_channel::{Receiver, RecvTimeoutError};
use std::sync::{Arc, Weak};
use std::time::Duration;

/// When repair has asked the bucket for nothing for this time, cached log objects are dropped, and frames that could
/// not be fetched during an outage are retried.
const REST_AFTER: Duration = Duration::from_secs(5);

/// Starts the thread that fetches log from the bucket for repair. The thread ends with the writer.
pub(crate) fn start(replication: &Arc<Replication>, fallback: Arc<BucketFallback>) -> std::io::Result<()> {
    let (send, parts) = crossbeam_channel::bounded(1);
    let weak = Arc::downgrade(replication);
    let geometry = replication.core.geometry;
    start_thread("quorate-fetch", 1 << 20, RESOURCE_TIMEOUT, move || {
        or_end(&weak, || run(&weak, &fallback, &geometry, &parts))
    })?;
    replication.lock().repair().set_fetcher(send);
    Ok(())
}

fn run(weak: &Weak<Replication>, fallback: &BucketFallback, geometry: &Geometry, parts: &Receiver<LogPart>) {
    let mut is_resting = true;
    let mut met_outage = false;
    loop {
        let part = match parts.recv_timeout(if is_resting { crate::base::time::NEVER } else { REST_AFTER }) {
            Err(RecvTimeoutError::Disconnected) => return,
            part => part.ok(),
        };
        is_resting = part.is_none();
        let mut copy = SlotCopy::new();
        let error = part.as_ref().and_then(|part| fetch(fallback, part, geometry, &mut copy).err());
        let Some(replication) = weak.upgrade().filter(|replication| !replication.core.tickets.is_over()) else {
            return;
        };
        let is_unreachable = matches!(error, Some(RemoteError::Unavailable { .. } | RemoteError::Moved { .. }));
        if !is_unreachable && met_outage {
            replication.lock().repair().try_all_again();
        } else if is_unreachable && !met_outage {
            replication.report(Event::BackupFailed);
        }
        met_outage = is_unreachable;
        match part {
            Some(part) => {
                replication.set_fetch_error(error.as_ref().map(RemoteError::to_string));
                replication.lock().repair().fetched(part.from, copy);
            }
            None => fallback.clear_cache(),
        }
        replication.poll();
        replication.core.background.wake();
    }
}

/// Fetches the log range `part` from the bucket, frame by frame, and adds its groups to `copy`. Stops at the first
/// error.
fn fetch(
    fallback: &BucketFallback,
    part: &LogPart,
    geometry: &Geometry,
    copy: &mut SlotCopy,
) -> Result<(), RemoteError> {
    // Reading ahead in the bucket pays only during a restore, when the slots lack the whole log.
    let until = match part.entries.last() {
        Some(last) if fallback.has_upstream() => last.end,
        _ => part.to,
    };
    let mut from = part.from;
    while let Some(one) = part_at(&part.entries, from, part.to, 1) {
        if let Some(frame) = fallback.frame(one.from, one.to, until)? {
            copy.append(&mut frames::from_bucket(frame, &one, geometry));
        }
        from = one.to;
    }
    Ok(())
}
