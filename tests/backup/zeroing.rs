//! A backup and all other work of a volume, while space is zeroed ahead of its log.

use super::*;
use crate::common::let_time_pass;
use rustix::fs::{SeekFrom, seek};

/// More than this is zeroed ahead.
const AHEAD: u64 = 256 << 10;

/// The end of what was written to the slot's first segment.
fn written_to(slot: &quorate::SlotHealth) -> u64 {
    let file = std::fs::File::open(slot.path.join("seg-00000000")).unwrap();
    let mut end = 0;
    while let Ok(data) = seek(&file, SeekFrom::Data(end)) {
        end = seek(&file, SeekFrom::Hole(data)).unwrap();
    }
    end
}

/// Counts up in small commits, and returns the last number. If the file system is one that is zeroed, it returns when that
/// has begun.
fn burst(volume: &Volume) -> u64 {
    let is_zeroed = volume.health().azs.iter().all(|az| az.direct_io && matches!(az.file_system, "ext4" | "xfs"));
    let mut last = number(&volume.view());
    until(|| {
        (last + 1..=last + 150).for_each(|number| write(volume, number));
        last += 150;
        let is_far_ahead = || {
            let_time_pass(Duration::from_millis(2));
            let health = volume.health();
            health.slots.iter().any(|slot| written_to(slot) > health.tail.0 + AHEAD)
        };
        // A log that has grown too fast gets no zeros, and another burst follows.
        !is_zeroed || (0..100).any(|_| is_far_ahead())
    });
    last
}

#[test]
fn zeroing_disturbs_no_backup_member_clone_rewind_compaction_or_hand_over() {
    let site = Site::new(1);
    let at = site.dir("volume");
    let options = site.options().backup(site.backup()).silent_after(PATIENCE);
    let volume = Volume::create(&at, &options).unwrap();
    let heir = Volume::join(&at, &options.clone().heir(0)).unwrap();
    let followers = [true, false].map(|door| Volume::join(&at, &site.options().door(door)).unwrap());
    let all_see = |volume: &Volume, last: u64| {
        let lsn = write_shipped(volume, last);
        assert_eq!(site.number_at(lsn).unwrap(), last);
        followers.iter().for_each(|member| assert_eq!(number(&member.view_at_least(lsn, PATIENCE).unwrap()), last));
    };

    let first = burst(&volume);
    volume.snapshot("first").unwrap();
    all_see(&volume, first + 1);

    let last = burst(&volume);
    let clone = volume.view().clone_to(site.dir("clone"), &site.options()).unwrap();
    assert_eq!(number(&clone.view()), last);
    clone.close().unwrap();
    check_whole(site.dir("clone"));

    burst(&volume);
    volume.backtrack("first").unwrap();
    assert_eq!(number(&volume.view()), first);
    all_see(&volume, first + 1);

    let last = burst(&volume);
    assert!(volume.compact(PATIENCE));
    all_see(&volume, last + 1);

    let last = burst(&volume);
    until(|| volume.hand_over(PATIENCE).is_ok());
    drop(volume);
    let successor = heir.wait_writer(PATIENCE).unwrap();
    assert_eq!(number(&successor.view()), last);
    all_see(&successor, burst(&successor) + 1);
    drop(successor);
    heir.leave().unwrap();
    // A slot that lagged at the hand-over is repaired only after ten seconds.
    let found = Volume::open_read_only(at, &site.options()).unwrap().verify();
    let only_lag = found.differences.iter().all(|d| d.kind == quorate::DifferenceKind::Missing);
    assert!(only_lag && found.differences.len() <= 4 && found.unreadable.is_empty(), "{found:?}");
}
