//! Keeps readers of a synchronous volume from showing log that its bucket lacks. Four copies prove nothing there.

use crate::base::bugs::seeded_bug;
use crate::base::clock;
use crate::base::lsn::Lsn;
use crate::engine::recovery::open::Recovered;
use crate::engine::slot::access::VolumeAccess;
use crate::engine::slot::locks;
use crate::engine::slot::placement::Azs;
use crate::engine::slot::side::backup_files;
use std::time::Duration;

/// A running writer notes a commit soon after it has acknowledged it. A reader waits this long for that.
const NOTED_MAX: Duration = Duration::from_secs(1);
const POLL_INTERVAL: Duration = Duration::from_millis(10);

/// The part of a result of [`settled`](super::settled) that is known to be acknowledged.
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
    // The first records of an epoch name its begin before the bucket has the log up to there.
    let by_records = r.seen.values().map(|group| group.vdl).filter(|vdl| *vdl > begin);
    let by_note = fleet.az_paths().and_then(|azs| backup_files::read_note(&azs)).map(|note| note.acknowledged);
    let proven = by_records.chain(by_note).fold(r.named_end, Lsn::max);
    // The bucket knows of an epoch only by its records.
    (settled.min(proven), is_decided && proven > begin)
}

/// The same with all commits that a running writer has acknowledged by now.
pub(super) fn awaited(fleet: &impl VolumeAccess, azs: &Azs, r: &Recovered, settled: (Lsn, bool)) -> (Lsn, bool) {
    let begun = clock::now();
    loop {
        let found = acknowledged(fleet, r, settled);
        if found.0 == settled.0
            || clock::since(begun) >= NOTED_MAX
            || locks::holder(&azs.only(r.survey.ours())).0.is_none()
        {
            return found;
        }
        clock::sleep(POLL_INTERVAL);
    }
}
