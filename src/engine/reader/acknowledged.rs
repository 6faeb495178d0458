//! With synchronous commit, readers must show only log that is in the volume's bucket, because four local copies then
//! do not prove that a commit was acknowledged. This module enforces that limit.

use crate::base::bugs::seeded_bug;
use crate::base::clock;
use crate::base::lsn::Lsn;
use crate::engine::recovery::open::Recovered;
use crate::engine::slot::access::VolumeAccess;
use crate::engine::slot::lock_files;
use crate::engine::slot::placement::Azs;
use crate::engine::slot::side::stored_backup;
use std::time::Duration;

/// How long a reader waits for a running writer to record an acknowledged commit in the backup note.
const NOTE_TIMEOUT: Duration = Duration::from_secs(1);
const POLL_INTERVAL: Duration = Duration::from_millis(10);

/// Limits a result of [`settled`](super::settled) to the log that is known to be acknowledged. Under synchronous
/// commit, that log must also be in the bucket.
pub(crate) fn acknowledged(
    fleet: &impl VolumeAccess,
    r: &Recovered,
    (settled, is_decided): (Lsn, bool),
) -> (Lsn, bool) {
    if r.clean || r.survey.primary_lease().is_none() {
        return (settled, is_decided);
    }
    seeded_bug!(ReaderAheadOfBucket: return (settled, is_decided));
    let begin = r.history.last().begin;
    // Ignore records whose VDL equals the epoch's start. An epoch's first records carry that VDL even before the bucket
    // has the log up to that address, so they do not prove that anything was acknowledged.
    let by_records = r.seen.values().map(|group| group.vdl).filter(|vdl| *vdl > begin);
    let by_note = fleet.az_paths().and_then(|azs| stored_backup::read_note(&azs)).map(|note| note.acknowledged);
    let proven = by_records.chain(by_note).fold(r.named_end, Lsn::max);
    // The bucket learns that an epoch exists only when it receives a record of that epoch. So the epoch history that
    // the opener chose is final only once such a record is acknowledged.
    (settled.min(proven), is_decided && proven > begin)
}

/// Like `acknowledged`, but waits briefly for a running writer to record its latest commits in the backup note.
pub(super) fn awaited(fleet: &impl VolumeAccess, azs: &Azs, r: &Recovered, settled: (Lsn, bool)) -> (Lsn, bool) {
    let begun = clock::now();
    loop {
        let found = acknowledged(fleet, r, settled);
        if found.0 == settled.0
            || clock::since(begun) >= NOTE_TIMEOUT
            || lock_files::holder(&azs.only(r.survey.ours())).0.is_none()
        {
            return found;
        }
        clock::sleep(POLL_INTERVAL);
    }
}
