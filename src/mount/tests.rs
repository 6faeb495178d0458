//! The file system without the kernel.

mod overwrite_tests;
mod queue_tests;

use super::error::CallError;
use super::*;
use crate::config::options::Options;
use crate::error::HistoryError;
use crate::store::error::StoreError;
use crate::store::raw::inodes::TOP;
use crate::waits::until;
use fuser::Errno;

const FILE: [u32; 4] = [libc::S_IFREG | 0o600, 1, 1, 0];
const DIRECTORY: [u32; 4] = [libc::S_IFDIR | 0o700, 1, 1, 0];

fn mounted(options: Options) -> (tempfile::TempDir, Store, FileSystem) {
    let dir = tempfile::tempdir_in(env!("CARGO_MANIFEST_DIR")).unwrap();
    let store = Store::create(dir.path(), &options).unwrap();
    let files = FileSystem::open(&store, Path::new("/mnt")).unwrap();
    (dir, store, files)
}

fn is_refused<R>(result: Result<R, CallError>, with: Errno) -> bool {
    matches!(result, Err(CallError::Refused(errno)) if errno == with)
}

#[test]
fn the_mount_and_the_store_have_the_same_files() {
    let (_dir, store, files) = mounted(Options::default());
    drop(store.replace_file("a/b", &b"text"[..]).unwrap());
    let a = files.look_up((TOP, "a")).unwrap();
    let b = files.look_up((a.number, "b")).unwrap();
    assert!(a.attributes.is_directory() && !b.attributes.is_directory() && b.len == 4);
    assert!(is_refused(files.unlink((TOP, "a")), Errno::ENOTEMPTY));
    let c = files.make((TOP, "c"), DIRECTORY, &[]).unwrap().number;
    files.link(b.number, (c, "d")).unwrap();
    assert!(store.update(|txn| txn.remove_file("a/b")).unwrap().0);
    assert_eq!(files.look_up((c, "d")).unwrap().attributes.links, 1);
    assert_eq!(io::read_to_string(store.file("c/d").unwrap()).unwrap(), "text");
    assert!(store.update(|txn| txn.remove_file("c/d")).unwrap().0);
    assert!(is_refused(files.look_up((TOP, "a")), Errno::ENOENT) && is_refused(files.look_up((c, "d")), Errno::ENOENT));
    files.unlink((TOP, "c")).unwrap();
}

#[test]
fn the_store_writes_no_contents_into_a_link_a_pipe_or_a_directory() {
    let (_dir, store, files) = mounted(Options::default());
    for (name, kind) in [("link", libc::S_IFLNK), ("pipe", libc::S_IFIFO), ("directory", libc::S_IFDIR)] {
        files.make((TOP, name), [kind | 0o700, 1, 1, 0], &[]).unwrap();
        for len in [1, 100_000] {
            let refused = store.replace_file(name, &vec![7; len][..]).unwrap_err();
            assert!(matches!(refused, StoreError::NotAFile(_)), "{refused}");
        }
        assert_eq!(files.look_up((TOP, name)).unwrap().len, 0);
        assert_eq!(store.file(&format!("{name}/below")).is_ok(), kind == libc::S_IFDIR);
    }
}

#[test]
fn a_removed_file_stays_while_it_is_open_and_goes_with_the_next_mount() {
    let (_dir, store, files) = mounted(Options::default());
    let file = files.make((TOP, "a"), FILE, &[7; 900_000]).unwrap().number;
    files.unlink((TOP, "a")).unwrap();
    assert_eq!(files.read(file, 899_998, 9).unwrap(), [7, 7]);
    drop(files);
    FileSystem::open(&store, Path::new("/mnt")).unwrap();
    store.wait_freed().unwrap();
    assert!(store.volume().view().pages().unwrap().len() < 10);
}

#[test]
fn a_mounted_volume_is_neither_rewound_nor_mounted_again() {
    let (_dir, store, files) = mounted(Options::default());
    store.volume().snapshot("s").unwrap();
    assert!(matches!(FileSystem::open(&store, Path::new("/other")), Err(MountError::Mounted(_))));
    assert!(matches!(store.volume().backtrack("s"), Err(HistoryError::Mounted(_))));
    drop(files);
    store.volume().backtrack("s").unwrap();
}

#[test]
fn after_a_failed_commit_no_sync_succeeds() {
    let (dir, _store, files) = mounted(Options::default());
    let file = files.make((TOP, "a"), FILE, &[]).unwrap().number;
    files.sync().unwrap();
    let _other = crate::volume::Volume::take_over(dir.path(), &Options::default()).unwrap();
    assert!(files.write(file, 0, b"lost", false).is_err() || files.sync().is_err());
    assert!(files.sync().is_err() && files.sync().is_err() && files.read(file, 0, 4).is_err());
}

#[test]
fn no_sync_succeeds_after_a_takeover_although_nothing_has_changed() {
    let (dir, _store, files) = mounted(Options::default().idle_after(std::time::Duration::MAX));
    let file = files.make((TOP, "a"), FILE, b"same").unwrap().number;
    files.sync().unwrap();
    let _other = crate::volume::Volume::take_over(dir.path(), &Options::default()).unwrap();
    files.set_len(file, 4).unwrap();
    assert!(files.sync().is_err() && files.stat(file).is_err());
}

#[test]
fn allocated_space_is_not_given_to_other_files() {
    let (_dir, store, files) = mounted(Options::default().max_bytes(128 << 20));
    let [a, b] = ["a", "b"].map(|name| files.make((TOP, name), FILE, &[]).unwrap().number);
    let free = files.quota.measure(store.volume()).free * (16 << 10);
    assert!(is_refused(files.allocate(a, 0, free + 1), Errno::ENOSPC) && files.stat(a).unwrap().len == 0);
    files.allocate(a, 0, free).unwrap();
    assert!(is_refused(files.write(b, 0, b"x", false), Errno::ENOSPC) && files.stat(b).unwrap().len == 0);
    files.write(a, free - 1, b"x", false).unwrap();
    files.set_len(a, 0).unwrap();
    files.write(b, 0, b"x", false).unwrap();
}

#[test]
fn a_full_mount_is_a_condition_until_there_is_room_again() {
    use crate::health::condition::ConditionKind::{MountFull, MountNearlyFull};
    let (_dir, store, files) = mounted(Options::default().max_bytes(128 << 20));
    let holds = |kind| store.volume().health().condition(kind).is_some();
    let [a, b] = ["a", "b"].map(|name| files.make((TOP, name), FILE, &[]).unwrap().number);
    let free = files.quota.measure(store.volume()).free * (16 << 10);
    assert!(is_refused(files.allocate(a, 0, free + 1), Errno::ENOSPC) && !holds(MountFull));
    files.allocate(a, 0, free - (4 << 20)).unwrap();
    files.quota.measure(store.volume());
    assert!(holds(MountNearlyFull) && !holds(MountFull));
    assert!(is_refused(files.allocate(b, 0, 16 << 20), Errno::ENOSPC) && holds(MountFull));
    // No later call measures.
    files.set_len(a, 0).unwrap();
    until(|| !holds(MountFull) && !holds(MountNearlyFull));
}

#[test]
fn a_mount_whose_disks_cannot_be_found_is_not_full() {
    let (dir, store, files) = mounted(Options::default());
    let rename = |from, to| std::fs::rename(dir.path().join(from), dir.path().join(to)).unwrap();
    [("az-0", "a"), ("az-1", "b")].into_iter().for_each(|(from, to)| rename(from, to));
    assert!(files.quota.measure(store.volume()).free > 0);
    [("az-0", "a"), ("az-1", "b")].into_iter().for_each(|(to, from)| rename(from, to));
}

#[test]
fn a_full_mount_with_fragments_tells_of_a_missing_disk() {
    let dir = tempfile::tempdir_in(env!("CARGO_MANIFEST_DIR")).unwrap();
    let options = Options::default().max_bytes(128 << 20).cold(crate::Cold::TwoPlusFour);
    Store::create(dir.path(), &options).unwrap().close().unwrap();
    std::fs::remove_dir_all(dir.path().join("az-1")).unwrap();
    let store = Store::open(dir.path(), &options).unwrap();
    let files = FileSystem::open(&store, Path::new("/mnt")).unwrap();
    let file = files.make((TOP, "a"), FILE, &[]).unwrap().number;
    let free = files.quota.measure(store.volume()).free * (16 << 10);
    files.allocate(file, 0, free - (4 << 20)).unwrap();
    files.quota.measure(store.volume());
    let health = store.volume().health();
    let cause = &health.condition(crate::ConditionKind::MountNearlyFull).unwrap().cause;
    assert!(cause.contains("a slot is missing"), "{cause}");
}

#[test]
fn the_fourth_slot_decides_on_the_room() {
    assert_eq!(growth_limit::free_space(&[(1, 600); 6]), 100);
    assert_eq!(growth_limit::free_space(&[(1, 0), (1, 0), (2, 80), (2, 80), (3, 600), (3, 600)]), 40);
    assert_eq!(growth_limit::free_space(&[(1, 600); 3]), 0);
}

#[test]
fn each_state_of_the_log_is_a_prefix_of_the_calls_and_a_sync_covers_all() {
    let (dir, store, files) = mounted(Options::default());
    let volume = store.volume();
    volume.set_window(std::time::Duration::from_secs(3600), 1 << 30).unwrap();
    let contents = |view| {
        let state = crate::ReadTxn::of(view).unwrap();
        ["a", "b"].map(|name| state.file(name).ok().map(|file| io::read_to_string(file).unwrap()))
    };
    let [a, b] = ["a", "b"].map(|name| files.make((TOP, name), FILE, &[]).unwrap().number);
    let (from, mut prefixes) = (volume.newest().lsn(), vec![contents(volume.newest())]);
    let calls: [&dyn Fn() -> Result<(), CallError>; 5] = [
        &|| files.write(a, 0, &[1; 40_000], false),
        &|| files.write(b, 9, &[2; 20_000], false),
        &|| files.write(a, 8192, &[3; 40_000], false),
        &|| files.set_len(b, 100),
        &|| files.rename((TOP, "b"), (TOP, "a")),
    ];
    for call in calls {
        call().unwrap();
        files.sync().unwrap();
        prefixes.push(contents(volume.view()));
        assert!(prefixes.last() == Some(&contents(volume.newest())));
    }
    let mut states = vec![prefixes[0].clone()];
    crate::Volume::open_read_only(dir.path(), &Options::default()).unwrap().log(from, |record| {
        let end = Some(record.unwrap()).filter(|r| r.cpl.is_some() && r.page.is_some()).map(|r| r.lsn + r.len);
        states.extend(end.filter(|end| *end <= volume.view().lsn()).map(|end| contents(volume.view_at(end).unwrap())));
        std::ops::ControlFlow::Continue(())
    });
    states.dedup();
    assert!(states == prefixes);
}

/// Opens the queue, and gives it space. Returns two empty files.
fn with_queue(files: &FileSystem) -> [u64; 2] {
    let numbers = ["a", "b"].map(|name| files.make((TOP, name), FILE, &[]).unwrap().number);
    let volume = files.store.volume();
    until(|| files.sync().is_ok() && volume.set_aside(1 << 20));
    volume.release_set_aside(1 << 20);
    files.open_queue();
    numbers
}

/// A write that must stay in the queue.
fn queue(files: &FileSystem, number: u64, offset: u64, bytes: &[u8]) {
    files.write(number, offset, bytes, false).unwrap();
    assert!(!files.with_queued(Some(number)).unwrap().1.is_empty());
}

fn stored(store: &Store, name: &str) -> String {
    io::read_to_string(store.read().unwrap().file(name).unwrap()).unwrap()
}

#[test]
fn queued_writes_are_seen_at_once_and_precede_every_other_change() {
    let (_dir, store, files) = mounted(Options::default());
    let [a, b] = with_queue(&files);
    queue(&files, a, 0, b"first");
    queue(&files, a, 3, b"e");
    queue(&files, a, 7, b"!");
    assert_eq!(files.read(a, 1, 99).unwrap(), b"iret\0\0!");
    assert_eq!(
        [files.stat(a).unwrap().len, files.look_up((TOP, "a")).unwrap().len, files.stat(b).unwrap().len],
        [8, 8, 0]
    );
    let changes: [&dyn Fn() -> Result<(), CallError>; 8] = [
        &|| files.set_len(a, 2),
        &|| files.allocate(b, 0, 1),
        &|| files.write_now(b, 0, b"now", false),
        &|| files.make((TOP, "c"), FILE, &[]).map(drop),
        &|| files.rename((TOP, "c"), (TOP, "d")),
        &|| files.unlink((TOP, "d")),
        &|| files.set_attributes(b, |attributes| attributes.uid = 5).map(drop),
        &|| Ok(files.sync()?),
    ];
    for (letter, change) in (b'a'..).zip(changes) {
        queue(&files, a, 0, &[letter]);
        change().unwrap();
        assert!(files.with_queued(None).unwrap().1.is_empty());
        assert_eq!(files.read(a, 0, 9).unwrap(), [letter, b'i']);
    }
    assert_eq!(stored(&store, "a"), "hi");
}

#[test]
fn the_queue_is_bounded_and_leaves_out_a_file_that_is_gone() {
    let (_dir, store, files) = mounted(Options::default());
    let [a, b] = with_queue(&files);
    let lengths = (0..400).map(|at| {
        files.write(a, at, b"x", false).unwrap();
        files.with_queued(None).unwrap().1.len()
    });
    assert!((2..=256).contains(&lengths.max().unwrap()));
    files.unlink((TOP, "b")).unwrap();
    queue(&files, b, 0, b"gone");
    files.forget(b).unwrap();
    files.sync().unwrap();
    assert_eq!(stored(&store, "a"), "x".repeat(400));
}

#[test]
fn a_queued_write_becomes_durable_by_itself_and_is_in_a_snapshot_and_a_close() {
    let (dir, store, files) = mounted(Options::default());
    let files = Arc::new(files);
    let [a, _] = with_queue(&files);
    let thread = QueueThread::start(&files, Arc::new(MountNotices::new(|notice| panic!("{notice}")))).unwrap();
    for text in ["1", "2"] {
        files.write(a, 0, text.as_bytes(), false).unwrap();
        until(|| stored(&store, "a") == text);
    }
    drop(thread);
    files.open_queue();
    queue(&files, a, 0, b"3");
    store.volume().snapshot("s").unwrap();
    let snapshot = crate::ReadTxn::of(store.volume().view_at("s").unwrap()).unwrap();
    assert_eq!(io::read_to_string(snapshot.file("a").unwrap()).unwrap(), "3");
    queue(&files, a, 0, b"4");
    store.close().unwrap();
    assert!(files.write(a, 0, b"5", false).is_err() && files.sync().is_err());
    assert_eq!(stored(&Store::open(dir.path(), &Options::default()).unwrap(), "a"), "4");
}

#[test]
fn a_queued_write_that_cannot_be_committed_is_told_and_fails_each_sync_until_it_is() {
    let (_dir, store, files) = mounted(Options::default().stall_max(std::time::Duration::from_secs(2)));
    let files = Arc::new(files);
    let [a, b] = with_queue(&files);
    let is_stuck = || store.volume().health().condition(crate::health::condition::ConditionKind::MountStuck).is_some();
    queue(&files, a, 0, b"kept");
    let in_the_way = store.write_exclusive().unwrap();
    let (sender, notices) = crossbeam_channel::unbounded();
    let _thread =
        QueueThread::start(&files, Arc::new(MountNotices::new(move |notice| drop(sender.send(notice))))).unwrap();
    assert!(matches!(notices.recv_timeout(std::time::Duration::from_secs(120)), Ok(Notice::NotCommitted(_))));
    assert!(is_stuck() && files.sync().is_err());
    assert_eq!(files.read(a, 0, 9).unwrap(), b"kept");
    drop(in_the_way);
    until(|| !is_stuck());
    files.write(b, 0, b"later", false).unwrap();
    files.sync().unwrap();
    assert_eq!([stored(&store, "a"), stored(&store, "b")], ["kept", "later"]);
}

#[test]
fn a_close_that_cannot_commit_the_queue_fails() {
    let (_dir, store, files) = mounted(Options::default().stall_max(std::time::Duration::from_secs(2)));
    let files = Arc::new(files);
    let [a, _] = with_queue(&files);
    queue(&files, a, 0, b"lost");
    let _in_the_way = store.write_exclusive().unwrap();
    let _thread = QueueThread::start(&files, Arc::new(MountNotices::new(drop))).unwrap();
    let closed = std::thread::scope(|scope| scope.spawn(|| store.volume().clone().close()).join().unwrap());
    assert!(
        matches!(&closed, Err(crate::CloseError::NotDurable(why)) if why.contains("already acknowledged")),
        "{closed:?}"
    );
    assert!(!store.volume().may_queue());
}

#[test]
fn no_sync_succeeds_after_a_takeover_with_queued_writes() {
    let (dir, store, files) = mounted(Options::default());
    let [a, _] = with_queue(&files);
    queue(&files, a, 0, b"lost");
    let _other = crate::volume::Volume::take_over(dir.path(), &Options::default()).unwrap();
    until(|| store.volume().sync().wait().is_err());
    assert!(files.sync().is_err() && files.sync().is_err() && files.read(a, 0, 4).is_err());
    assert!(store.volume().health().condition(crate::health::condition::ConditionKind::MountStuck).is_some());
}

#[test]
fn a_write_without_space_is_refused_and_not_queued() {
    let (_dir, store, files) = mounted(Options::default().max_bytes(128 << 20));
    let [a, b] = with_queue(&files);
    let free = files.quota.measure(store.volume()).free;
    files.allocate(a, 0, (free - 20) << 14).unwrap();
    let answered = (0..99).take_while(|block| files.write(b, block << 14, b"x", false).is_ok()).count() as u64;
    assert!((1..=20).contains(&answered) && is_refused(files.write(b, answered << 14, b"x", false), Errno::ENOSPC));
    files.sync().unwrap();
    assert_eq!(stored(&store, "b").matches('x').count() as u64, answered);
}

crate::base::bugs::noticed! {
    WriteInParts by each_state_of_the_log_is_a_prefix_of_the_calls_and_a_sync_covers_all
    LengthAhead by each_state_of_the_log_is_a_prefix_of_the_calls_and_a_sync_covers_all
    SyncUnawaited by each_state_of_the_log_is_a_prefix_of_the_calls_and_a_sync_covers_all
    FailureForgotten by after_a_failed_commit_no_sync_succeeds
}

#[test]
fn temporary_files_show_among_the_stored_ones_and_write_no_log() {
    let (dir, store, files) = mounted(Options::default());
    let files = FileOverlay::new(files);
    files.temporary.get_or_init(|| TemporaryTree::new(TemporarySpace::new(vec![dir.path().into()], false).unwrap()));
    let database = files.make((TOP, "5"), DIRECTORY, &[]).unwrap().number;
    files.make((database, "t2"), FILE, &[]).unwrap();
    let before = store.volume().newest().lsn();
    let [first, _] = ["t1_1", "t3_1"].map(|name| files.make((database, name), FILE, b"row").unwrap().number);
    files.allocate(first, 0, 4).unwrap();
    assert_eq!(files.read(first, 1, 99, false).unwrap(), b"ow\0");
    for (from, limit, expected) in [("", 9, "t1_1 t2 t3_1"), ("", 1, "t1_1"), ("t1_1", 2, "t1_1 t2"), ("t3", 9, "t3_1")]
    {
        let mut names = Vec::new();
        let add = |name: &str, _| {
            names.push(name.to_owned());
            names.len() < limit
        };
        files.list((database, from), add).unwrap();
        assert_eq!(names.join(" "), expected);
    }
    for (from, to) in [("t1_1", "lasting"), ("t1_1", "t2"), ("t2", "t1_1")] {
        assert!(is_refused(files.rename((database, from), (database, to)), Errno::EXDEV));
    }
    files.rename((database, "t3_1"), (database, "t1_1")).unwrap();
    assert_eq!(files.stat(first).unwrap().len, 4);
    files.forget(first).unwrap();
    assert!(!files.temporary.get().unwrap().has(first));
    assert_eq!(store.volume().newest().lsn(), before);
    files.stored.sync().unwrap();
    let stored =
        ["", "5", "5/t2", "none"].map(|directory| store.read().unwrap().file_names(directory).unwrap().join(" "));
    assert_eq!(stored, ["5", "t2", "", ""]);

    files.unlink((database, "t2")).unwrap();
    assert!(is_refused(files.unlink((TOP, "5")), Errno::ENOTEMPTY));
    files.unlink((database, "t1_1")).unwrap();
    files.unlink((TOP, "5")).unwrap();
}
