//! Decides when a shipper uploads, checks its bucket, and retries. This file does no I/O.

use super::SECOND;
use crate::engine::remote::log_object::LOG_MAX;
use crate::engine::remote::objects::LogObjectName;
use crate::engine::shipping::error::BackupError;
use crate::engine::shipping::origin::ShipperOrder;
use crate::error::RemoteError;
use std::time::{Duration, Instant, SystemTime};

/// The shipper assumes that replacing its bucket, for example with an older copy, interrupts uploads for at least this
/// long. So after such a pause it checks that the bucket still has its earlier log.
pub const PAUSE: Duration = Duration::from_millis(250);

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum ShipperStep {
    Idle,
    ShipAll,
    /// Ship only log objects that are full, and leave the remaining log until its upload is due.
    ShipFullObjects,
    Wait(Duration),
}

pub struct UploadPace {
    /// The typical duration of an upload.
    pub upload: Duration,
    /// All unshipped log was written after this time. `None` if unknown.
    pub unshipped_since: Option<Instant>,
    /// When the last log object was uploaded. `None` once an end marker has been written after that object.
    pub unmarked: Option<Instant>,
    pub presence_checked: Instant,
    pub lineage_checked: Instant,
    /// An iteration of the shipper has failed, and since then no log object was confirmed and no fence check has
    /// succeeded.
    pub is_failing: bool,
    /// The monotonic clock and the wall clock when a log object was last confirmed as part of the bucket's log.
    pub confirmed_at: (Instant, SystemTime),
}

impl UploadPace {
    pub fn new(now: Instant, wall: SystemTime) -> UploadPace {
        UploadPace {
            upload: Duration::ZERO,
            unshipped_since: None,
            unmarked: None,
            presence_checked: now,
            lineage_checked: now,
            is_failing: false,
            confirmed_at: (now, wall),
        }
    }

    /// Chooses the shipper's next step. `backlog` is the number of bytes not yet uploaded, or `None` if all log is
    /// known to be in the bucket.
    pub fn step(&self, now: Instant, rpo: Duration, backlog: Option<u64>, is_awaited: bool) -> ShipperStep {
        let due_after = rpo.saturating_sub((2 * self.upload).max(SECOND.min(rpo / 2))).max(rpo / 4);
        let left = self.unshipped_since.map_or(Duration::ZERO, |since| due_after.saturating_sub(now - since));
        match backlog {
            None => ShipperStep::Idle,
            Some(_) if left.is_zero() || is_awaited => ShipperStep::ShipAll,
            Some(LOG_MAX..) => ShipperStep::ShipFullObjects,
            Some(_) => ShipperStep::Wait(left.min(SECOND / 10)),
        }
    }

    /// The time until an end marker is due. `None` if the last log object already has one.
    pub fn until_end_marker(&self, now: Instant, rpo: Duration) -> Option<Duration> {
        self.unmarked.map(|since| rpo.clamp(2 * SECOND, 10 * SECOND).saturating_sub(now - since))
    }

    pub fn has_paused(&self, now: Instant, time: Duration) -> bool {
        self.unmarked.is_none_or(|since| now - since >= time)
    }

    /// Chooses which earlier log objects the shipper looks for during an upload, to detect an emptied or replaced
    /// bucket. It looks for `first` once a second. After a pause in the uploads or a failure, it looks for both `first`
    /// and `last`. Most commits of a busy writer thus need only one request to the bucket. An entry of `None` means
    /// that the shipper looks for the lineage instead of a log object.
    pub fn objects_to_check(
        &self,
        now: Instant,
        [first, last]: [Option<LogObjectName>; 2],
    ) -> Vec<Option<LogObjectName>> {
        let has_paused = self.is_failing || self.has_paused(now, PAUSE);
        if has_paused && last != first {
            vec![first, last]
        } else if has_paused || now - self.presence_checked >= SECOND {
            vec![first]
        } else {
            Vec::new()
        }
    }

    /// Whether the wall clock has run ahead of the monotonic clock. That happens when a machine is resumed from a
    /// snapshot. The lease then still seems valid to that machine. But another writer may have used the name of the
    /// machine's next log object, and that object may already have been deleted (F13).
    pub fn may_be_resumed(&self, now: Instant, wall: SystemTime) -> bool {
        let (then, wall_then) = self.confirmed_at;
        wall > wall_then + (now - then) + SECOND
    }

    pub fn uploaded(&mut self, now: Instant, took: Duration) {
        self.unmarked = Some(now);
        self.upload = took.max((self.upload * 7 + took) / 8);
    }
}

/// Whether a shipper retries after an error. If a caller is waiting for the shipper, the shipper normally returns the
/// error instead. It still retries if the bucket worked before and has become unavailable.
pub fn should_retry(error: &BackupError, order: ShipperOrder, is_awaited: bool, was_attached: bool) -> bool {
    let continues = order == ShipperOrder::Continue;
    match error {
        BackupError::Remote(RemoteError::Unavailable { .. }) | BackupError::Read(_) => {
            !is_awaited || continues && was_attached
        }
        BackupError::Remote(RemoteError::Plain { .. }) => continues && !is_awaited,
        BackupError::Remote(RemoteError::Vanished { .. }) => continues && (was_attached || !is_awaited),
        _ => false,
    }
}

#[cfg(test)]
mod tests {
    use super::{ShipperStep::*, *};
    use crate::base::lsn::Lsn;

    const MS: Duration = Duration::from_millis(1);

    #[test]
    fn a_wall_clock_that_runs_ahead_means_that_the_machine_may_have_been_resumed() {
        let start = Instant::now();
        let wall = SystemTime::UNIX_EPOCH;
        let pace = UploadPace::new(start, wall);
        for (monotonic, by_wall, is_resumed) in [(5, 5, false), (9000, 9900, false), (9000, 0, false), (5, 1100, true)]
        {
            assert_eq!(pace.may_be_resumed(start + monotonic * MS, wall + by_wall * MS), is_resumed, "{by_wall}");
        }
    }

    #[test]
    fn an_upload_begins_early_enough_for_the_objective() {
        let start = Instant::now();
        for (rpo, upload, due) in
            [(1000, 10, 500), (1000, 300, 400), (1000, 900, 250), (10_000, 50, 9000), (60_000, 2000, 56_000)]
        {
            let pace = UploadPace {
                upload: upload * MS,
                unshipped_since: Some(start),
                ..UploadPace::new(start, SystemTime::UNIX_EPOCH)
            };
            for (time, backlog, is_awaited, step) in [
                (0, Some(1), false, Wait(100 * MS)),
                (0, Some(1), true, ShipAll),
                (0, Some(LOG_MAX), false, ShipFullObjects),
                (due - 1, Some(1), false, Wait(MS)),
                (due, Some(0), false, ShipAll),
                (due, None, true, Idle),
            ] {
                assert_eq!(
                    pace.step(start + time * MS, rpo * MS, backlog, is_awaited),
                    step,
                    "{rpo}, {upload}, {time}"
                );
            }
        }
        assert_eq!(UploadPace::new(start, SystemTime::UNIX_EPOCH).step(start, SECOND, Some(1), false), ShipAll);
    }

    #[test]
    fn a_busy_owner_looks_for_its_log_objects_once_a_second_and_after_a_pause() {
        let start = Instant::now();
        let objects = [1, 2].map(|from| Some(LogObjectName { term: 1, from: Lsn(from) }));
        // The times of the last upload and of this one, whether a turn has failed, and the log objects to look for.
        for (last, time, is_failing, count) in
            [(0, 249, false, 0), (0, 250, false, 2), (0, 1, true, 2), (900, 999, false, 0), (900, 1000, false, 1)]
        {
            let mut pace = UploadPace { is_failing, ..UploadPace::new(start, SystemTime::UNIX_EPOCH) };
            pace.uploaded(start + last * MS, MS);
            assert_eq!(pace.objects_to_check(start + time * MS, objects), objects[..count], "{last}, {time}");
            assert_eq!(pace.until_end_marker(start + time * MS, SECOND), Some((2000 + last - time) * MS));
        }
    }

    #[test]
    fn a_caller_who_waits_gets_an_error_unless_the_bucket_was_in_order() {
        let bucket = String::new;
        let away = RemoteError::Unavailable { bucket: bucket(), call: String::new(), why: "".into() };
        // The order, whether a caller waits, and whether the bucket was in order.
        let cases = [
            (ShipperOrder::Continue, false, false),
            (ShipperOrder::Continue, true, true),
            (ShipperOrder::Continue, true, false),
            (ShipperOrder::Finish, false, true),
            (ShipperOrder::Finish, true, true),
        ];
        for (error, expected) in [
            (away, [true, true, false, true, false]),
            (RemoteError::Vanished { bucket: bucket(), shipped: Lsn(1) }, [true, true, false, false, false]),
            (RemoteError::Plain { bucket: bucket() }, [true, false, false, false, false]),
            (RemoteError::Fenced { bucket: bucket(), shipped: Lsn(1) }, [false; 5]),
        ] {
            let error = error.into();
            assert_eq!(cases.map(|(order, waits, was)| should_retry(&error, order, waits, was)), expected, "{error}");
        }
    }
}
