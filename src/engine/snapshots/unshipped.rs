//! Measures the log that a backup has not shipped yet.

use crate::base::lsn::Lsn;
use crate::base::time::time_of;
use crate::engine::checkpoint::freed::bytes_in;
use crate::engine::format::backup_note::BackupNote;
use crate::engine::page::log_reader::LogReader;
use crate::engine::quorum::epochs::{EpochEntry, EpochHistory};
use crate::health::BackupHealth;
use crate::health::stored_cause::CauseKind;
use std::time::Duration;

/// The first range of log in `[from, to)`. It lies in one epoch.
pub fn next_range(history: &EpochHistory, from: Lsn, to: Lsn) -> Option<EpochEntry> {
    let clipped = |e: &EpochEntry| EpochEntry { begin: e.begin.max(from), end: e.end.min(to), ..*e };
    history.since(from).iter().map(clipped).find(|e| e.begin < e.end)
}

/// The age of the oldest commit that is not shipped yet, according to the backup note. Uses the commit's timestamp if
/// that can be read. None if all log is shipped.
pub fn age(reader: &LogReader, note: &BackupNote, durable: Lsn, wall_us: u64) -> Option<Duration> {
    let first = next_range(&reader.history(), note.position, durable)?;
    let mut stamp = None;
    if let Ok(groups) = reader.own_groups(first.begin, first.begin + 1) {
        let first_commit =
            |r: &crate::engine::format::record::Record<'_>| stamp = stamp.or(r.cpl.map(|cpl| cpl.wall_us));
        // Without the key the commit's timestamp cannot be read. The time at which the backup note was written is used
        // then.
        let _ = reader.key_store.verify(&groups, first.begin, reader.geometry().seed(), first_commit);
    }
    let since = stamp.into_iter().chain([note.written_us]).find(|time| *time > 0).unwrap_or(wall_us);
    // If the commit's timestamp is more than the RPO in the future, the clock was fast when the commit was made. Then
    // report that the commit is as old as the RPO. Otherwise unshipped commits could look recent for weeks.
    let is_ahead = Duration::from_micros(since.saturating_sub(wall_us)) > note.rpo;
    Some(if is_ahead { note.rpo } else { Duration::from_micros(wall_us.saturating_sub(since)) })
}

/// Reports the health of a backup. `kept` is the epoch history without the ranges of log that were freed.
pub fn health(note: &BackupNote, lag: Duration, kept: &[EpochEntry], durable: Lsn) -> BackupHealth {
    let (error, not_deleted) = match note.error.clone() {
        Some(cause) if cause.kind == Some(CauseKind::NotDeleted) => (None, Some(cause.text)),
        other => (other.map(|cause| cause.text), None),
    };
    BackupHealth {
        bucket: note.bucket.clone(),
        lag,
        rpo: note.rpo,
        shipped: note.shipped,
        bytes_left: bytes_in(kept, note.position, durable),
        proved: (note.proved > 0).then(|| time_of(note.proved.saturating_mul(1_000_000))),
        trouble: if note.is_fenced { Some(note.fenced().to_string()) } else { error },
        not_deleted,
        gap_below: Some(note.gap_below).filter(|lsn| !lsn.is_none()),
        is_role_unknown: false,
        former_buckets: note.untold.iter().map(|former| former.bucket.clone()).collect(),
    }
}
