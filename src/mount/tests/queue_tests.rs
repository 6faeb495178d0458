//! The queue beside other features. No thread commits it here, so its writes wait for the call that is tested.

use super::*;
use crate::volume::Volume;
use std::time::Duration;

const PATIENCE: Duration = Duration::from_secs(120);

/// Opens the queue as a mount does, but ends its thread. Returns the file "a".
fn queue_without_thread(store: &Store) -> (Arc<FileSystem>, u64) {
    let files = Arc::new(FileSystem::open(store, Path::new("/mnt")).unwrap());
    drop(QueueThread::start(&files, Arc::new(MountNotices::new(|notice| panic!("{notice}")))).unwrap());
    let [a, _] = with_queue(&files);
    (files, a)
}

#[test]
fn a_snapshot_that_another_process_asks_for_has_the_queued_writes_and_a_rewind_goes_back_to_it() {
    let dir = tempfile::tempdir_in(env!("CARGO_MANIFEST_DIR")).unwrap();
    let store = Store::create(dir.path(), &Options::default()).unwrap();
    let (files, a) = queue_without_thread(&store);
    let writer = Volume::open_read_only(dir.path(), &Options::default()).unwrap().running_writer().unwrap();
    queue(&files, a, 0, b"old");
    writer.snapshot("s").unwrap();
    queue(&files, a, 0, b"newer");
    assert!(writer.backtrack("s").unwrap_err().to_string().contains("mounted"));
    files.sync().unwrap();
    assert_eq!(stored(&store, "a"), "newer");
    drop(files);
    writer.backtrack("s").unwrap();
    assert_eq!(FileSystem::open(&store, Path::new("/mnt")).unwrap().read(a, 0, 9).unwrap(), b"old");
}

#[test]
fn a_hand_over_has_the_queued_writes_and_none_is_answered_after_it() {
    let dir = tempfile::tempdir_in(env!("CARGO_MANIFEST_DIR")).unwrap();
    let store = Store::create(dir.path(), &Options::default()).unwrap();
    let (files, a) = queue_without_thread(&store);
    queue(&files, a, 0, b"1");
    assert!(store.volume().hand_over(PATIENCE).is_err());
    let heir = Store::join(dir.path(), &Options::default().heir(0).silent_after(PATIENCE)).unwrap();
    queue(&files, a, 1, b"2");
    until(|| store.volume().health().members.len() == 1);
    queue(&files, a, 2, b"3");
    store.volume().hand_over(PATIENCE).unwrap();
    assert!(!store.volume().may_queue() && files.write(a, 1 << 20, b"4", false).is_err() && files.stat(a).is_err());
    assert_eq!(stored(&heir.wait_writer(PATIENCE).unwrap(), "a"), "123");
}

#[cfg(feature = "backup")]
#[test]
fn a_late_backup_holds_no_write_that_was_answered_and_a_close_ships_the_queue() {
    use crate::backup::{Archive, Backup, Bucket, Late};
    let dir = tempfile::tempdir_in(env!("CARGO_MANIFEST_DIR")).unwrap();
    let [at, place, away] = ["volume", "bucket", "away"].map(|name| dir.path().join(name));
    std::fs::create_dir(&at).unwrap();
    let bucket = Bucket::directory(&place).unwrap();
    let backup = Backup::to(bucket.clone()).rpo(Duration::from_secs(1)).late(Late::Hold);
    let store = Store::create(at, &Options::default().backup(backup)).unwrap();
    let (files, a) = queue_without_thread(&store);
    let wait_shipped = || {
        store.volume().sync().wait_shipped(PATIENCE).unwrap();
        until(|| store.volume().may_queue());
    };
    wait_shipped();
    queue(&files, a, 0, b"answered");
    std::fs::rename(&place, &away).unwrap();
    store.replace_file("not shipped", &b"x"[..]).unwrap().1.wait().unwrap();
    until(|| !store.volume().may_queue());
    files.sync().unwrap();
    assert_eq!(stored(&store, "a"), "answered");
    until(|| {
        // The backup may have made an empty directory in its place.
        drop(std::fs::remove_dir_all(&place));
        std::fs::rename(&away, &place).is_ok()
    });
    wait_shipped();
    files.write(a, 8, b" and closed", false).unwrap();
    store.close().unwrap();
    let newest = Archive::open(bucket, &Options::default()).unwrap().view(None).unwrap();
    assert_eq!(
        io::read_to_string(crate::ReadTxn::of(newest).unwrap().file("a").unwrap()).unwrap(),
        "answered and closed"
    );
}

#[test]
fn a_commit_takes_no_more_log_than_was_set_aside() {
    let (_dir, store, files) = mounted(Options::default().page_size(4096).idle_after(Duration::MAX));
    let [a, b] = with_queue(&files);
    let volume = store.volume();
    for round in 1..=40_u8 {
        // Single bytes below the deepest map, whose pages are folded in the end, and pages that differ in each ninth byte.
        let overflow = (1 << 59) + (u64::from(round) << 12);
        let page: Vec<u8> = (0..4096).map(|at| if at % 9 == 0 { round } else { 0 }).collect();
        for (file, offset, bytes) in [(a, overflow, &[round][..]), (b, 100, &page[..])] {
            let blocks = offset / 4096..(offset + bytes.len() as u64).div_ceil(4096);
            let cost = queue_cost::TouchedBlocks::default().cost(file, blocks, bytes.len(), 4096);
            files.write(file, offset, bytes, false).unwrap();
            let before = volume.appended();
            files.commit_queue().unwrap();
            assert!(volume.appended() - before <= cost.log, "round {round}");
        }
    }
}

mod as_root {
    use super::*;
    use crate::config::placement::Placement;
    use rustix::mount::{MountFlags, UnmountFlags};
    use std::io::Write;

    /// A small file system in memory. The queue gets space ahead only from a disk with 64 MiB free.
    struct SmallDisk(PathBuf);

    impl SmallDisk {
        fn new(at: PathBuf) -> SmallDisk {
            std::fs::create_dir(&at).unwrap();
            rustix::mount::mount("tmpfs", &at, "tmpfs", MountFlags::empty(), c"size=80m").unwrap();
            std::fs::create_dir(at.join("az")).unwrap();
            SmallDisk(at)
        }

        fn free(&self) -> u64 {
            rustix::fs::statvfs(&self.0).unwrap().f_bfree
        }

        fn fill(&self) {
            let mut filler = std::fs::File::create(self.0.join("filler")).unwrap();
            while filler.write_all(&[1; 1 << 16]).is_ok() {}
        }
    }

    impl Drop for SmallDisk {
        fn drop(&mut self) {
            rustix::mount::unmount(&self.0, UnmountFlags::DETACH).unwrap();
        }
    }

    #[test]
    #[ignore = "needs root: mounts file systems"]
    fn answered_writes_keep_their_space_on_disks_that_others_fill() {
        for (by_other_program, loses_disk) in [(false, false), (true, false), (true, true)] {
            let dir = tempfile::tempdir_in(env!("CARGO_MANIFEST_DIR")).unwrap();
            let disks = ["a", "b", "c"].map(|name| SmallDisk::new(dir.path().join(name)));
            let at = Placement::new(disks.each_ref().map(|disk| disk.0.join("az")));
            let options = Options::default().pack(false).allow_volatile(true).pg_size(64 << 20);
            let store = Store::create(at.clone(), &options).unwrap();
            let (files, a) = queue_without_thread(&store);
            let answered = "x".repeat(400_000);
            queue(&files, a, 0, answered.as_bytes());
            if by_other_program {
                // All six slots get their space, and not only the first four.
                until(|| disks.iter().all(|disk| disk.free() == disks[0].free()));
                disks.iter().for_each(SmallDisk::fill);
            }
            if loses_disk {
                std::fs::rename(disks[0].0.join("az"), disks[0].0.join("away")).unwrap();
            }
            let refused = (0..).find_map(|n| store.replace_file(&n.to_string(), &[7; 60_000][..]).err()).unwrap();
            assert!(refused.is_full(), "{refused}");
            files.sync().unwrap();
            // The next write is not answered without its space.
            let error = (1..).find_map(|n| files.write(a, n << 20, answered.as_bytes(), false).err()).unwrap();
            assert!(
                matches!(&error, CallError::Store(e) if e.is_full()) || is_refused::<()>(Err(error), Errno::ENOSPC)
            );
            files.sync().unwrap();
            assert!(files.read(a, 0, answered.len()).unwrap() == answered.as_bytes());
            drop(files);
            store.close().unwrap();
        }
    }
}
