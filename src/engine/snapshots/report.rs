//! Describes the past states that a volume retains, in the public types that health reports and the history API return.

use crate::base::lsn::{Lsn, format};
use crate::base::states::{PastCheckpoint, Snapshot};
use crate::base::time::time_of;
use crate::engine::checkpoint::freed::bytes_in;
use crate::engine::checkpoint::retention::{Pin, Retention};
use crate::engine::format::record::RecordKind;
use crate::engine::page::log_reader::LogReader;
use crate::engine::quorum::epochs::EpochEntry;
use crate::engine::seal::key_store::KeyStore;
use crate::engine::seal::keyring::PLAIN;
use crate::health::{HistoryHealth, Sealing};
use std::time::Duration;

/// All snapshots, in the order in which they were taken.
pub(crate) fn snapshots(past: &Retention) -> Vec<Snapshot> {
    let snapshot = |p: &Pin| Snapshot {
        name: p.name.clone(),
        lsn: p.lsn,
        time: time_of(p.wall_us),
        held: past.bytes_retained_by(p),
    };
    past.pins.iter().filter(|p| p.is_snapshot()).map(snapshot).collect()
}

/// The checkpoints from which past states are made, oldest first.
pub(crate) fn checkpoints(past: &Retention) -> Vec<PastCheckpoint> {
    let all = past.bases.iter().map(|b| PastCheckpoint {
        lsn: b.lsn,
        from: b.redo,
        time: time_of(b.wall_us),
        rewound: (!b.rewound.is_none()).then_some(b.rewound),
    });
    all.collect()
}

/// Reports the history window, the snapshots, and how much log is kept for them.
pub(crate) fn health(past: &Retention) -> HistoryHealth {
    let held = past.retained_bytes();
    HistoryHealth {
        window: (past.window.time_us > 0).then(|| Duration::from_micros(past.window.time_us)),
        window_bytes: past.window.bytes,
        oldest: past.bases.first().map_or(Lsn::NONE, |b| b.redo),
        cut_short: past.cut_short,
        held_by_window: held.window,
        held_by_snapshots: held.pins,
        held_by_forks: past.bytes_retained_by_forks(),
        rewinds: past.pins.iter().filter(|pin| pin.is_undo()).count(),
        named_forks: past.named_forks().count(),
        snapshots: snapshots(past),
    }
}

/// Reports a volume's keys, and the log below `tail` that is not encrypted with the newest data key. None for an
/// unencrypted volume.
pub fn sealing(key_store: &KeyStore, kept: &[EpochEntry], past: &Retention, tail: Lsn) -> Option<Sealing> {
    let list = key_store.list()?;
    let from = list.newest_from().min(tail);
    let below = |end: Lsn| bytes_in(kept, Lsn::NONE, end.min(tail));
    let held = past.retained.iter().map(|r| bytes_in(kept, r.range.from.min(from), r.range.to.min(from)));
    let old = || past.retained.iter().filter(|r| r.range.from < from);
    let holds = |pin: &Pin| old().any(|r| pin.needs(r));
    Some(Sealing {
        held_by_forks: past.forks().filter(|(_, pin)| holds(pin)).map(|(fork, _)| fork.name).collect(),
        held_by_history: past.pins.iter().any(|pin| !pin.is_fork() && holds(pin))
            || old().any(|r| past.window_needs(r)),
        data_key: list.newest,
        unlocked: !key_store.is_locked(),
        old_bytes: below(from),
        plain_bytes: list.older.iter().find(|(number, _)| *number == PLAIN).map_or(0, |(_, until)| below(*until)),
        held_bytes: held.sum(),
        keys: list.wrapped,
    })
}

/// Corrects a false alarm in `sealing`, which may report that forks or past states retain log that is not encrypted
/// with the newest key. The report is cleared if that log holds no page. For example, a volume created with a key
/// begins with a few unencrypted manifests and padding records. This function may read the log's first frame to find
/// out.
pub fn ignore_log_without_pages(sealing: &mut Sealing, reader: &LogReader) {
    let is_held = sealing.held_by_history || !sealing.held_by_forks.is_empty();
    let Some(end) = reader.key_store.list().map(|list| list.newest_from()) else { return };
    let has_no_page = || {
        let first = reader.part(Lsn(reader.geometry().block()), end);
        first.is_ok_and(|first| {
            first.records.iter().all(|r| matches!(r.fields.kind, RecordKind::Manifest | RecordKind::Filler))
        })
    };
    if is_held && end.0 <= format::FRAME && has_no_page() {
        sealing.held_by_forks.clear();
        sealing.held_by_history = false;
    }
}
