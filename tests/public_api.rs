//! The behaviour of the first release's API, which programs may rely on. Never take anything out. `tests/released` checks the
//! names, types and traits of all public items.

use crate::common;
use quorate::{
    Away, Clock, CloseError, CommitId, DifferenceKind, Event, Gap, HistoryError, LogKind, Lsn, OpenError, Options,
    PageCommit, PageId, Placement, Point, ReadError, ReplaceError, Slot, SlotFault, SlotFaults, SuperFault, View,
    Volume, WriteError,
};
use std::error::Error;
use std::ops::ControlFlow;
use std::path::PathBuf;
use std::pin::Pin;
use std::sync::{Arc, Mutex};
use std::task::{Context, Poll, Waker};
use std::time::{Duration, SystemTime};
use uuid::Uuid;

const PAGE: u32 = 4096;
const WAIT: Duration = Duration::from_secs(60);

fn options() -> Options {
    Options::default().page_size(PAGE).pg_size(64 << 20)
}

/// Commits one patch of the root page.
fn patch(volume: &Volume, text: &[u8]) -> PageCommit {
    let mut mtr = volume.begin();
    mtr.patch(PageId::ROOT, 0, text);
    mtr.commit().unwrap()
}

fn root(view: &View) -> [u8; 3] {
    view.read(PageId::ROOT).unwrap()[..3].try_into().unwrap()
}

#[test]
fn every_option_can_be_set() {
    let dir = common::dir();
    let events: Arc<Mutex<Vec<Event>>> = Arc::default();
    let heard = events.clone();
    let options = Options::default()
        .page_size(8192_u32)
        .pg_size(128_u64 << 20)
        .max_bytes(256_u64 << 20)
        .cache_bytes(16_u64 << 20)
        .overlay_bytes(32_u64 << 20)
        .checkpoint_bytes(4_u64 << 20)
        .stall_max(Duration::from_secs(20))
        .idle_after(Duration::from_millis(50))
        .view_max(Duration::from_secs(600), 1_u64 << 30)
        .window(Duration::from_secs(3600), 64_u64 << 20)
        .allow_volatile(false)
        .allow_remote(false)
        .zero_ahead(false)
        .io_uring(false)
        .repair_share(50_u32)
        .scrub_period(Duration::from_secs(86_400))
        .on_event(move |event: &Event| heard.lock().unwrap().push(*event));
    let volume = Volume::create(dir.path(), &options).unwrap();
    let health = volume.health();
    assert_eq!((health.page_size, health.pg_size, health.log_bytes_max), (8192, 128 << 20, 256 << 20));
    assert_eq!((health.history.window, health.history.window_bytes), (Some(Duration::from_secs(3600)), 64 << 20));
    assert_eq!(health.io, "threads");
    volume.scrub();
    assert!(volume.wait_repaired(WAIT));
    volume.close().unwrap();
    assert!(events.lock().unwrap().contains(&Event::Scrubbed), "{events:?}");
}

#[test]
fn a_volume_is_written_and_read() {
    let dir = common::dir();
    let volume = Volume::create(dir.path(), &options()).unwrap();
    let mut mtr = volume.begin();
    let page = mtr.alloc().unwrap();
    let freed = mtr.alloc().unwrap();
    mtr.put(page, vec![1_u8; PAGE as usize])
        .patch(page, 8_u32, b"patched")
        .put(freed, bytes::Bytes::from(vec![2; 4096]));
    let read = mtr.read(page).unwrap();
    assert_eq!(read[8..15], *b"patched");
    let commit = mtr.commit().unwrap();
    assert!(commit.wait_for(WAIT).unwrap());
    commit.wait().unwrap();
    let (lsn, unknown) = (commit.lsn(), commit.id());
    assert_eq!(unknown, CommitId { lsn, epoch: volume.health().epoch });
    assert!(volume.outcome(unknown).unwrap());

    let read = volume.read(page).unwrap();
    let (bytes, slice): (bytes::Bytes, &[u8]) = (read.bytes(), &read);
    assert_eq!((read.id(), &bytes[..], slice.len()), (page, slice, PAGE as usize));
    let mut mtr = volume.begin();
    mtr.expect(&read).patch(page, 0, b"newer").free(freed);
    // A commit is also a future.
    let mut commit = mtr.commit().unwrap();
    commit.wait().unwrap();
    let polled = Pin::new(&mut commit).poll(&mut Context::from_waker(Waker::noop()));
    assert!(matches!(polled, Poll::Ready(Ok(()))));
    let mut mtr = volume.begin();
    mtr.expect(&read).patch(page, 0, b"older");
    assert!(matches!(mtr.commit(), Err(WriteError::Conflict(at)) if at == page));

    let view = volume.view();
    let pages = view.pages().unwrap();
    assert_eq!(pages, [PageId::ROOT, page]);
    assert!(view.lsn() >= commit.lsn());
    patch(&volume, b"new").wait().unwrap();
    let changed = view.diff(&volume.view()).unwrap();
    assert_eq!(changed, [PageId::ROOT]);
    assert_eq!((root(&view), root(&volume.view())), ([0; 3], *b"new"));
    let sync = volume.sync();
    sync.wait().unwrap();

    // Another writer takes over.
    let second = Volume::take_over(dir.path(), &options()).unwrap();
    assert_eq!(root(&second.view()), *b"new");
    let closed = volume.close();
    assert!(closed.is_err());
    second.close().unwrap();
    Volume::open(dir.path(), &options()).unwrap().close().unwrap();
}

#[test]
fn past_states_are_kept_read_and_restored() {
    let dir = common::dir();
    let [at, other] = ["volume", "clone"].map(|name| dir.path().join(name));
    [&at, &other].iter().for_each(|at| std::fs::create_dir(at).unwrap());
    let volume = Volume::create(&at, &options()).unwrap();
    volume.set_window(Duration::from_secs(3600), 1_u64 << 30).unwrap();
    let one = patch(&volume, b"one");
    one.wait().unwrap();
    let before = SystemTime::now();
    let taken = volume.snapshot("first").unwrap();
    assert_eq!(taken.name, "first");
    patch(&volume, b"two").wait().unwrap();
    let view = volume.view();
    patch(&volume, b"six").wait().unwrap();
    let snapshots = volume.snapshots();
    assert_eq!((snapshots.len(), snapshots[0].lsn), (1, taken.lsn));

    // A point is a snapshot's name, an LSN, a time or a view.
    let at_name = volume.view_at("first").unwrap();
    assert_eq!(root(&at_name), *b"one");
    assert_eq!(root(&volume.view_at(one.lsn()).unwrap()), *b"one");
    assert_eq!(root(&volume.view_at(&view).unwrap()), *b"two");
    for point in [Point::Snapshot("first".to_string()), Point::Lsn(one.lsn()), Point::Time(before)] {
        let found = volume.find(point).unwrap();
        assert!(found.lsn <= taken.lsn && found.clock == Clock::Steady, "{found:?}");
    }
    assert_eq!(volume.find(Point::View(view.clone())).unwrap().lsn, volume.find(&view).unwrap().lsn);
    assert!(volume.find(before).unwrap().lsn <= taken.lsn);

    let done = volume.backtrack("first").unwrap();
    assert_eq!(root(&volume.view()), *b"one");
    volume.backtrack(done.undo).unwrap();
    assert_eq!(root(&volume.view()), *b"six");
    let clone = at_name.clone_to(&*other, &options()).unwrap();
    assert_eq!(root(&clone.view()), *b"one");
    clone.close().unwrap();
    let past = volume.history();
    assert!(past.iter().any(|checkpoint| checkpoint.rewound.is_some()), "{past:?}");

    volume.sync().wait().unwrap();
    let reader = Volume::open_read_only(&at, &options()).unwrap();
    let (found, view) = (reader.find("first").unwrap(), reader.view_at("first").unwrap());
    assert_eq!((found.lsn, root(&view)), (taken.lsn, *b"one"));
    let (snapshots, past) = (reader.snapshots(), reader.history());
    assert_eq!((snapshots.len(), past.is_empty()), (1, false));
    volume.delete_snapshot("first").unwrap();
    assert!(volume.snapshots().is_empty());
    volume.close().unwrap();
}

#[test]
fn a_reader_sees_the_log_and_its_damage() {
    use std::os::unix::fs::FileExt;
    let dir = common::dir();
    let volume = Volume::create(dir.path(), &options()).unwrap();
    let commit = patch(&volume, b"one");
    commit.wait().unwrap();
    volume.close().unwrap();
    let reader = Volume::open_read_only(dir.path(), &options()).unwrap();
    let (settled, visible) = (reader.settled(), reader.visible());
    assert!(commit.lsn() <= settled && settled <= visible);
    let known = reader.outcome(commit.id());
    assert_eq!(known, Some(true));
    assert_eq!((root(&reader.view()), root(&reader.view_visible())), (*b"one", *b"one"));
    let epochs = reader.epochs();
    assert_eq!(epochs.last().unwrap().0, reader.health().epoch);

    let mut records = Vec::new();
    reader.log(Lsn::NONE, |record| {
        records.push(record.unwrap());
        ControlFlow::Continue(())
    });
    let patched = records.iter().find(|record| record.kind == LogKind::Delta).unwrap();
    assert_eq!((patched.page, patched.payload, patched.offset), (Some(PageId::ROOT), 3, 0));
    assert!(patched.lsn < commit.lsn(), "{patched:?}");
    assert!(records.iter().any(|record| record.kind == LogKind::Manifest));

    let found = reader.verify();
    assert!(found.is_clean() && found.pages == 1 && found.records > 0, "{found:?}");
    let segment = reader.health().slots[2].path.join("seg-00000000");
    let segment = std::fs::OpenOptions::new().write(true).open(segment).unwrap();
    segment.write_all_at(b"damage", patched.lsn.0 + 20).unwrap();
    let found = reader.verify();
    let difference = &found.differences[0];
    assert!(!found.is_clean() && difference.slot == Slot(2) && difference.kind == DifferenceKind::Damaged, "{found:?}");
}

#[test]
fn health_reports_the_slots_and_the_holder_and_slots_can_be_replaced() {
    let dir = common::dir();
    let azs = common::make_azs(dir.path());
    let volume = Volume::create(azs, &options()).unwrap();
    patch(&volume, b"one").wait().unwrap();
    volume.pause_repair(true);
    assert!(volume.health().repair.paused);
    volume.pause_repair(false);
    assert!(volume.wait_repaired(WAIT) && volume.compact(WAIT));
    let health = volume.health();
    assert_eq!((health.whole(), health.slots.len(), health.azs.len()), (6, 6, 3));
    assert!(health.ended.is_none() && health.vdl <= health.vcl && health.vcl <= health.tail, "{health:?}");
    // The process that has the volume open is named by a reader.
    let reader = Volume::open_read_only(common::placement(dir.path()), &options()).unwrap();
    let holder = reader.health().holder.unwrap();
    assert_eq!((holder.pid, holder.epoch), (std::process::id(), health.epoch));

    let path = volume.slot_path(Slot(3));
    assert_eq!(path, health.slots[3].path);
    let old = volume.replace(Slot(3), dir.path().join("new"));
    assert!(old.unwrap().is_some_and(|old| old.is_dir()));
    assert!(volume.wait_repaired(WAIT));
    // On a busy disk the clean mark may come too late, and then the next open recovers.
    let closed = volume.close();
    assert!(matches!(closed, Ok(()) | Err(CloseError::NotClean(_))), "{closed:?}");
    let reader = Volume::open_read_only(common::placement(dir.path()), &options()).unwrap();
    let old = reader.replace(Slot(4), dir.path().join("newer"));
    assert!(old.unwrap().is_some_and(|old| old.is_dir()));
}

#[test]
fn a_placement_is_made_of_any_path() {
    let one = Placement::from("one");
    assert!(one.is_single());
    let path = PathBuf::from("one");
    let same = [Placement::from(path.as_path()), (&path).into(), path.clone().into(), "one".to_string().into()];
    assert!(same.iter().all(|other| *other == one));
    let three = Placement::from(["a", "b", "c"]);
    let paths = three.paths();
    assert_eq!(paths, ["a", "b", "c"].map(PathBuf::from));
    assert_eq!(Placement::new(vec!["a", "b", "c"]), three);
    assert!(!three.is_single());
}

#[test]
fn addresses_and_names_are_plain_numbers() {
    assert_eq!((Lsn(5) + 3_u64, Lsn(8) - Lsn(5), Lsn::default()), (Lsn(8), 3_u64, Lsn::NONE));
    assert!(Lsn::NONE < Lsn::MAX);
    assert_eq!((PageId::ROOT, PageId::default()), (PageId(0), PageId(0)));
    const { assert!(PageId::LIMIT > 1 << 32) };
    assert_eq!(Slot::ALL.map(|slot: Slot| (slot.0, slot.az())), [(0, 0), (1, 0), (2, 1), (3, 1), (4, 2), (5, 2)]);
    let gap = Gap { from: Lsn(4), to: Lsn(8) };
    assert!(!gap.is_empty() && Gap::default().is_empty());
    assert_eq!((Lsn(7).to_string(), PageId(8).to_string(), Slot(3).to_string()), ("7".into(), "8".into(), "3".into()));
}

fn faults() -> SlotFaults {
    SlotFaults(vec![(Slot(5), SlotFault::Blank)])
}

fn io() -> std::io::Error {
    std::io::Error::other("unplugged")
}

/// Each error can be constructed with these fields, and its message contains the values.
#[test]
fn errors_name_their_values() {
    let (path, lsn, page) = (PathBuf::from("/some/path"), Lsn(4711), PageId(815));
    let text = || "a reason".to_string();
    let errors: Vec<(Box<dyn Error + Send + Sync>, &[&str])> = vec![
        (Box::new(CloseError::Closed), &[]),
        (Box::new(CloseError::NotClean(text())), &["a reason"]),
        (Box::new(CloseError::NotDurable(text())), &["a reason"]),
        (Box::new(HistoryError::Busy), &[]),
        (Box::new(HistoryError::Create(OpenError::Missing(path.clone()))), &["/some/path"]),
        (Box::new(HistoryError::Exists("monday".into())), &["monday"]),
        (Box::new(HistoryError::GivenBack(lsn)), &["4711"]),
        (Box::new(HistoryError::Late(text())), &["a reason"]),
        (Box::new(HistoryError::Name("monday".into())), &["monday"]),
        (Box::new(HistoryError::NoSuchSnapshot("monday".into())), &["monday"]),
        (Box::new(HistoryError::NotKept { what: "monday".into(), oldest: lsn }), &["monday", "4711"]),
        (Box::new(HistoryError::NotYet { at: lsn, durable: Lsn(99) }), &["4711", "99"]),
        (Box::new(HistoryError::OtherVolume), &[]),
        (Box::new(HistoryError::Read(ReadError::NoSuchPage(page))), &["815"]),
        (Box::new(HistoryError::TooMany(64_usize)), &["64"]),
        (Box::new(HistoryError::Write(WriteError::Conflict(page))), &["815"]),
        (
            Box::new(OpenError::FileSystem { path: path.clone(), kind: "nfs", why: "far" }),
            &["/some/path", "nfs", "far"],
        ),
        (Box::new(OpenError::Io { path: path.clone(), source: io() }), &["/some/path"]),
        (Box::new(OpenError::Locked { pid: 77_u32, epoch: 88_u64 }), &["77", "88"]),
        (Box::new(OpenError::Lost { lsn, page: Some(page), known: Lsn(99), slots: faults() }), &["4711", "815", "99"]),
        (Box::new(OpenError::Missing(path.clone())), &["/some/path"]),
        (Box::new(OpenError::NoVolume(path.clone())), &["/some/path"]),
        (Box::new(OpenError::NotADirectory(path.clone())), &["/some/path"]),
        (Box::new(OpenError::NotEmpty(path.clone())), &["/some/path"]),
        (Box::new(OpenError::Options(text())), &["a reason"]),
        (Box::new(OpenError::OutOfAddresses(lsn)), &["4711"]),
        (Box::new(OpenError::OutOfSpace(path.clone())), &["/some/path"]),
        (Box::new(OpenError::Outbid { epoch: 88_u64 }), &["88"]),
        (Box::new(OpenError::Placement(text())), &["a reason"]),
        (Box::new(OpenError::Quorum { what: text(), slots: faults() }), &["a reason", "5"]),
        (Box::new(OpenError::Read(ReadError::NoSuchPage(page))), &["815"]),
        (Box::new(OpenError::UnknownEpoch { slot: Slot(3), epoch: 88_u64, lsn }), &["3", "88", "4711"]),
        (Box::new(ReadError::Closed), &[]),
        (Box::new(ReadError::Corrupt { page, lsn, what: "half" }), &["815", "4711", "half"]),
        (Box::new(ReadError::Forgotten(88_u64)), &["88"]),
        (Box::new(ReadError::Lost { page, lsn, slots: faults() }), &["815", "4711"]),
        (Box::new(ReadError::Mtr(Box::new(WriteError::Conflict(page)))), &["815"]),
        (Box::new(ReadError::NoSuchPage(page)), &["815"]),
        (Box::new(ReadError::NotKnownYet(lsn)), &["4711"]),
        (Box::new(ReadError::OtherVolume), &[]),
        (Box::new(ReadError::ReadPointGone(lsn)), &["4711"]),
        (Box::new(ReplaceError::Alignment { path: path.clone(), needs: 8192_u32, block: 512_u32 }), &["8192", "512"]),
        (Box::new(ReplaceError::Busy(Slot(3))), &["3"]),
        (Box::new(ReplaceError::Closed), &[]),
        (Box::new(ReplaceError::FileSystem { path: path.clone(), kind: "nfs", why: "far" }), &["nfs", "far"]),
        (Box::new(ReplaceError::Foreign { az: path.clone(), volume: Uuid::from_u128(7) }), &["/some/path"]),
        (Box::new(ReplaceError::Inside { path: path.clone(), own: "/own".into() }), &["/some/path", "/own"]),
        (Box::new(ReplaceError::Io { path: path.clone(), source: io() }), &["/some/path"]),
        (Box::new(ReplaceError::Missing(path.clone())), &["/some/path"]),
        (Box::new(ReplaceError::NoAz { slot: Slot(3), az: path.clone() }), &["3", "/some/path"]),
        (Box::new(ReplaceError::NoSuchSlot(Slot(9))), &["9"]),
        (Box::new(ReplaceError::NotADirectory(path.clone())), &["/some/path"]),
        (Box::new(ReplaceError::NotEmpty(path.clone())), &["/some/path"]),
        (Box::new(ReplaceError::ReadOnly(text().into())), &["a reason"]),
        (Box::new(ReplaceError::Same { slot: Slot(3), path: path.clone() }), &["3", "/some/path"]),
        (Box::new(ReplaceError::Simulated), &[]),
        (Box::new(ReplaceError::TooFew { slot: Slot(3), live: vec![Slot(1), Slot(2)] }), &["3", "2"]),
        (Box::new(SlotFault::Blank), &[]),
        (Box::new(SlotFault::Claimed), &[]),
        (Box::new(SlotFault::Damaged(text())), &["a reason"]),
        (Box::new(SlotFault::TooFewFragments(3)), &["fewer than 3 slots"]),
        (Box::new(SlotFault::Foreign(Uuid::from_u128(7))), &["00000000-0000-0000-0000-000000000007"]),
        (Box::new(SlotFault::Io(io())), &["unplugged"]),
        (Box::new(SlotFault::Missing), &[]),
        (Box::new(SlotFault::NoCopy), &[]),
        (Box::new(SlotFault::UnknownKey), &["keys"]),
        (Box::new(SlotFault::NoSuperblock), &[]),
        (Box::new(SlotFault::Superblock(SuperFault::Version(9_u32))), &["9"]),
        (Box::new(SlotFault::Swapped(Slot(3))), &["3"]),
        (Box::new(SlotFault::TimedOut(Duration::from_secs(5))), &["5"]),
        (Box::new(SuperFault::Damaged), &[]),
        (Box::new(SuperFault::Features(0x100_u64)), &["100"]),
        (Box::new(SuperFault::Lal(4096_u64)), &["4096"]),
        (Box::new(SuperFault::Version(9_u32)), &["9"]),
        (Box::new(WriteError::Closed), &[]),
        (Box::new(WriteError::Conflict(page)), &["815"]),
        (Box::new(WriteError::ImageLength { page, len: 5_usize, page_size: PAGE }), &["815", "5", "4096"]),
        (Box::new(WriteError::MtrTooLarge { most: 1234_u64 }), &["1234"]),
        (Box::new(WriteError::NoSuchPage(page)), &["815"]),
        (Box::new(WriteError::OutOfPages), &[]),
        (Box::new(WriteError::OutOfSpace { needed: 1234_u64 }), &["1234"]),
        (Box::new(WriteError::PatchOrder { page, offset: 3000_u32, end: 3003_u32 }), &["815", "3000", "3003"]),
        (
            Box::new(WriteError::PatchRange { page, offset: 4090_u32, len: 9_usize, page_size: PAGE }),
            &["815", "4090", "9"],
        ),
        (Box::new(WriteError::Read(ReadError::NoSuchPage(page))), &["815"]),
        (Box::new(WriteError::ReadOnly(text().into())), &["a reason"]),
        (Box::new(WriteError::Rewound), &[]),
        (Box::new(WriteError::RootPage), &[]),
        (Box::new(WriteError::Unknown { unknown: CommitId { lsn, epoch: 88 }, why: text() }), &["a reason"]),
        (Box::new(WriteError::VolumeFull { holds: 5678_u64, most: 1234_u64 }), &["5678", "1234"]),
    ];
    for (error, words) in errors {
        let message = error.to_string();
        assert!(!message.is_empty() && words.iter().all(|word| message.contains(word)), "{error:?}: {message}");
    }
    // Errors convert into those of the calls that pass them on, and name their source.
    let read = || ReadError::NoSuchPage(page);
    let converted: [Box<dyn Error>; 5] = [
        Box::new(WriteError::from(read())),
        Box::new(OpenError::from(read())),
        Box::new(HistoryError::from(read())),
        Box::new(HistoryError::from(WriteError::RootPage)),
        Box::new(HistoryError::from(OpenError::Missing(path.clone()))),
    ];
    assert!(converted.iter().all(|error| !error.to_string().is_empty()));
    assert!(OpenError::Io { path, source: io() }.source().is_some());
    assert!(faults().to_string().contains('5'));
}

#[test]
fn events_and_kinds_are_printed() {
    let (slot, lsn) = (Slot(3), Lsn(4711));
    let events: Vec<(Event, &[&str])> = vec![
        (Event::BadCopy { lsn }, &["4711"]),
        (Event::Differs { slots: (Slot(1), Slot(2)), lsn }, &["1", "2", "4711"]),
        (Event::Mended { slot, lsn, bytes: 512_u64 }, &["3", "4711"]),
        (Event::NoCopy { lsn, end: Lsn(9999) }, &["4711"]),
        (Event::Scrubbed, &[]),
        (Event::SlotLeft { slot, why: Away::Full }, &["3"]),
        (Event::SlotReturned { slot, lacks: 512_u64 }, &["3"]),
        (Event::SlotWhole { slot }, &["3"]),
        (Event::SuperblockMended { slot }, &["3"]),
    ];
    for (event, words) in events {
        let message = event.to_string();
        assert!(!message.is_empty() && words.iter().all(|word| message.contains(word)), "{event:?}: {message}");
    }
    let away = [Away::Absent, Away::Behind, Away::Error, Away::Full];
    assert!(away.iter().all(|a| away.iter().filter(|b| *b == a).count() == 1));
    let kinds = [LogKind::Delta, LogKind::Filler, LogKind::Free, LogKind::Image, LogKind::Manifest, LogKind::Table];
    assert_eq!(kinds.map(|kind| kind.to_string()), ["delta", "filler", "free", "image", "manifest", "table"]);
    let kinds = [DifferenceKind::Damaged, DifferenceKind::Differs, DifferenceKind::Missing];
    assert_eq!(kinds.map(|kind| kind.to_string()), ["damaged", "differs", "missing"]);
    assert_ne!(Clock::default(), Clock::WentBack { at: lsn, by: Duration::from_secs(1) });
}

#[cfg(feature = "sim")]
mod simulator {
    use quorate::explore::{self, Bounds, explore};
    use quorate::sim::{Fault, Life, Mode, Stage};
    use quorate::{Options, PageId};
    use std::time::Duration;

    #[test]
    fn a_seed_is_run() {
        assert_eq!(Mode::default(), Mode::Atlas);
        let life = Life::new(7_u64).steps(200_u64).mode(Mode::Atlas).trace(true).begin_at(1_u64 << 40);
        let report = life.run().unwrap();
        assert!(report.seed == 7 && report.steps >= 200 && !report.trace.is_empty());
        assert_eq!(report.hash, life.run().unwrap().hash);
        let others = life.without(vec![0, 1]).mode(Mode::Beyond);
        let (length, left_out) = (others.length(), others.left_out());
        assert_eq!((length, left_out), (200, &[0, 1][..]));
        let shorter = others.shrink(1_usize);
        assert!(shorter.is_none(), "nothing breaks, so there is nothing to shrink");
    }

    #[test]
    fn a_program_runs_on_a_simulated_volume() {
        let stage = Stage::new(7_u64).steps(50_u64).trace(false).without(Vec::new());
        let stage = stage.options(Options::default().page_size(4096));
        let mut opened = 0;
        let played = stage.play(|volume| {
            opened += 1;
            volume.read(PageId::ROOT)?;
            volume.sync().wait()?;
            Ok(())
        });
        assert!(played.unwrap().steps > 0 && opened > 0);
        let played = stage.play_beside(|_, others| {
            others.open_read_only()?.view().read(PageId::ROOT)?;
            others.take_over()?;
            let both = others.race();
            assert!(both.iter().filter(|opened| opened.is_ok()).count() <= 2);
            Ok(())
        });
        played.unwrap();
    }

    /// A program whose check fails gets the seed and the reason.
    #[test]
    fn a_failure_is_reported() {
        let failure = Stage::new(3).steps(100).play(|_| Err("a check failed".into())).unwrap_err();
        assert!(failure.seed == 3 && failure.what.contains("a check failed"), "{failure}");
    }

    #[test]
    fn faults_have_names() {
        assert_eq!(Fault::ALL.len(), Fault::COUNT);
        let names: std::collections::BTreeSet<&'static str> = Fault::ALL.map(Fault::name).into();
        assert_eq!(names.len(), Fault::COUNT, "two faults have one name");
    }

    #[test]
    fn states_are_explored() {
        let mut reports = Vec::new();
        let tell = |report: &explore::Report| reports.push(report.clone());
        explore(Bounds::Small, Some("clean ends"), Some(Duration::from_millis(300)), tell);
        let [report] = &reports[..] else { panic!("{reports:?}") };
        assert!(report.scenario == "clean ends" && report.states > 1 && report.broken.is_none(), "{report:?}");
        assert_ne!(Bounds::Small, Bounds::Full);
    }
}
