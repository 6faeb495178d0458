//! The public API that programs may use already. Each type, field, variant, function and trait is named here with its
//! types, so these tests stop compiling if one is missing or has changed. They have the first release's API, and
//! `tests/released` has that of later ones. Never take anything out.

use crate::common;
use quorate::{
    Away, AzHealth, Backtrack, Clock, CloseError, Commit, Difference, DifferenceKind, Event, Gap, Health, HistoryError,
    HistoryHealth, Holder, LogKind, LogRecord, Lsn, Moment, Mtr, OpenError, Options, Page, PageId, PastCheckpoint,
    Placement, Point, ReadError, Reader, RepairHealth, ReplaceError, Slot, SlotFault, SlotFaults, SlotHealth, Snapshot,
    Space, SuperFault, Unknown, Verification, View, Volume, WriteError,
};
use std::error::Error;
use std::fmt::{Debug, Display};
use std::future::Future;
use std::hash::Hash;
use std::ops::{ControlFlow, Deref};
use std::path::PathBuf;
use std::pin::Pin;
use std::sync::{Arc, Mutex};
use std::task::{Context, Poll, Waker};
use std::time::{Duration, SystemTime};
use uuid::Uuid;

/// Checks the types of a value's fields.
macro_rules! fields {
    ($value:expr, $($field:ident: $type:ty),+ $(,)?) => { $( let _: &$type = &$value.$field; )+ };
}

/// Calls a function that demands traits, once for each type.
macro_rules! implement {
    ($check:ident: $($type:ty),+) => { $( $check::<$type>(); )+ };
}

const PAGE: u32 = 4096;
const WAIT: Duration = Duration::from_secs(60);

fn options() -> Options {
    Options::default().page_size(PAGE).pg_size(64 << 20)
}

/// Commits one patch of the root page.
fn patch(volume: &Volume, text: &[u8]) -> Commit {
    let mut mtr: Mtr = volume.begin();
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
    let options: Options = Options::default()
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
    let volume: Volume = Volume::create(dir.path(), &options).unwrap();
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
    let volume: Volume = Volume::create(dir.path(), &options()).unwrap();
    let mut mtr: Mtr = volume.begin();
    let page: PageId = mtr.alloc().unwrap();
    let freed: PageId = mtr.alloc().unwrap();
    mtr.put(page, vec![1_u8; PAGE as usize])
        .patch(page, 8_u32, b"patched")
        .put(freed, bytes::Bytes::from(vec![2; 4096]));
    let read: Page = mtr.read(page).unwrap();
    assert_eq!(read[8..15], *b"patched");
    let commit: Commit = mtr.commit().unwrap();
    assert!(commit.wait_for(WAIT).unwrap());
    commit.wait().unwrap();
    let (lsn, unknown): (Lsn, Unknown) = (commit.lsn(), commit.unknown());
    fields!(unknown, epoch: u64, lsn: Lsn);
    assert_eq!(unknown, Unknown { lsn, epoch: volume.health().epoch });
    assert!(volume.outcome(unknown).unwrap());

    let read: Page = volume.read(page).unwrap();
    let (bytes, slice): (bytes::Bytes, &[u8]) = (read.bytes(), &read);
    assert_eq!((read.id(), &bytes[..], slice.len()), (page, slice, PAGE as usize));
    let _: Lsn = read.lsn();
    let mut mtr = volume.begin();
    mtr.expect(&read).patch(page, 0, b"newer").free(freed);
    // A commit is also a future.
    let mut commit = mtr.commit().unwrap();
    commit.wait().unwrap();
    let polled: Poll<Result<(), WriteError>> = Pin::new(&mut commit).poll(&mut Context::from_waker(Waker::noop()));
    assert!(matches!(polled, Poll::Ready(Ok(()))));
    let mut mtr = volume.begin();
    mtr.expect(&read).patch(page, 0, b"older");
    assert!(matches!(mtr.commit(), Err(WriteError::Conflict(at)) if at == page));

    let view: View = volume.view();
    let pages: Vec<PageId> = view.pages().unwrap();
    assert_eq!(pages, [PageId::ROOT, page]);
    assert!(view.lsn() >= commit.lsn());
    patch(&volume, b"new").wait().unwrap();
    let changed: Vec<PageId> = view.diff(&volume.view()).unwrap();
    assert_eq!(changed, [PageId::ROOT]);
    assert_eq!((root(&view), root(&volume.view())), ([0; 3], *b"new"));
    let sync: Commit = volume.sync();
    sync.wait().unwrap();

    // Another writer takes over.
    let second: Volume = Volume::take_over(dir.path(), &options()).unwrap();
    assert_eq!(root(&second.view()), *b"new");
    let closed: Result<(), CloseError> = volume.close();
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
    let set: Result<(), HistoryError> = volume.set_window(Duration::from_secs(3600), 1_u64 << 30);
    set.unwrap();
    let one = patch(&volume, b"one");
    one.wait().unwrap();
    let before = SystemTime::now();
    let taken: Snapshot = volume.snapshot("first").unwrap();
    fields!(taken, held: u64, lsn: Lsn, name: String, time: SystemTime);
    assert_eq!(taken.name, "first");
    patch(&volume, b"two").wait().unwrap();
    let view = volume.view();
    patch(&volume, b"six").wait().unwrap();
    let snapshots: Vec<Snapshot> = volume.snapshots();
    assert_eq!((snapshots.len(), snapshots[0].lsn), (1, taken.lsn));

    // A point is a snapshot's name, an LSN, a time or a view.
    let at_name: View = volume.view_at("first").unwrap();
    assert_eq!(root(&at_name), *b"one");
    assert_eq!(root(&volume.view_at(one.lsn()).unwrap()), *b"one");
    assert_eq!(root(&volume.view_at(&view).unwrap()), *b"two");
    for point in [Point::Snapshot("first".to_string()), Point::Lsn(one.lsn()), Point::Time(before)] {
        let found: Moment = volume.find(point).unwrap();
        fields!(found, clock: Clock, lsn: Lsn, time: SystemTime);
        assert!(found.lsn <= taken.lsn && found.clock == Clock::Steady, "{found:?}");
    }
    assert_eq!(volume.find(Point::View(view.clone())).unwrap().lsn, volume.find(&view).unwrap().lsn);
    assert!(volume.find(before).unwrap().lsn <= taken.lsn);

    let done: Backtrack = volume.backtrack("first").unwrap();
    fields!(done, clock: Clock, lsn: Lsn, time: SystemTime, undo: Lsn);
    assert_eq!(root(&volume.view()), *b"one");
    volume.backtrack(done.undo).unwrap();
    assert_eq!(root(&volume.view()), *b"six");
    let clone: Volume = at_name.clone_to(&*other, &options()).unwrap();
    assert_eq!(root(&clone.view()), *b"one");
    clone.close().unwrap();
    let past: Vec<PastCheckpoint> = volume.history();
    fields!(past[0], from: Lsn, lsn: Lsn, rewound: Option<Lsn>, time: SystemTime);
    assert!(past.iter().any(|checkpoint| checkpoint.rewound.is_some()), "{past:?}");

    volume.sync().wait().unwrap();
    let reader: Reader = Volume::open_read_only(&at, &options()).unwrap();
    let (found, view): (Moment, View) = (reader.find("first").unwrap(), reader.view_at("first").unwrap());
    assert_eq!((found.lsn, root(&view)), (taken.lsn, *b"one"));
    let (snapshots, past): (Vec<Snapshot>, Vec<PastCheckpoint>) = (reader.snapshots(), reader.history());
    assert_eq!((snapshots.len(), past.is_empty()), (1, false));
    let deleted: Result<(), HistoryError> = volume.forget("first");
    deleted.unwrap();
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
    let reader: Reader = Volume::open_read_only(dir.path(), &options()).unwrap();
    let (settled, visible): (Lsn, Lsn) = (reader.settled(), reader.visible());
    assert!(commit.lsn() <= settled && settled <= visible);
    let known: Option<bool> = reader.outcome(commit.unknown());
    assert_eq!(known, Some(true));
    assert_eq!((root(&reader.view()), root(&reader.view_visible())), (*b"one", *b"one"));
    let epochs: Vec<(u64, Lsn)> = reader.epochs();
    assert_eq!(epochs.last().unwrap().0, reader.health().epoch);

    let mut records = Vec::new();
    reader.log(Lsn::NONE, |record: Result<LogRecord, ReadError>| {
        records.push(record.unwrap());
        ControlFlow::Continue(())
    });
    fields!(
        records[0],
        base: Lsn,
        cpl: Option<(u64, Lsn)>,
        depth: u8,
        epoch: u64,
        kind: LogKind,
        len: u64,
        lsn: Lsn,
        offset: u32,
        page: Option<PageId>,
        payload: usize,
        prev: Lsn,
    );
    let patched = records.iter().find(|record| record.kind == LogKind::Delta).unwrap();
    assert_eq!((patched.page, patched.payload, patched.offset), (Some(PageId::ROOT), 3, 0));
    assert!(patched.lsn < commit.lsn(), "{patched:?}");
    assert!(records.iter().any(|record| record.kind == LogKind::Manifest));

    let found: Verification = reader.verify();
    fields!(
        found,
        bytes: u64,
        differences: Vec<Difference>,
        gone: u64,
        groups: u64,
        more: u64,
        pages: u64,
        records: u64,
        settled: Lsn,
        unreadable: Vec<(PageId, ReadError)>,
    );
    assert!(found.is_clean() && found.pages == 1 && found.records > 0, "{found:?}");
    let segment = reader.health().slots[2].path.join("seg-00000000");
    let segment = std::fs::OpenOptions::new().write(true).open(segment).unwrap();
    segment.write_all_at(b"damage", patched.lsn.0 + 20).unwrap();
    let found = reader.verify();
    let difference: &Difference = &found.differences[0];
    fields!(
        difference,
        end: Lsn,
        file: String,
        kind: DifferenceKind,
        lsn: Lsn,
        page: Option<PageId>,
        slot: Slot,
        unfinished: bool,
        what: String,
    );
    assert!(!found.is_clean() && difference.slot == Slot(2) && difference.kind == DifferenceKind::Damaged, "{found:?}");
}

#[test]
fn health_has_every_field() {
    let dir = common::dir();
    let azs: [PathBuf; 3] = common::make_azs(dir.path());
    let volume = Volume::create(azs, &options()).unwrap();
    patch(&volume, b"one").wait().unwrap();
    volume.pause_repair(true);
    assert!(volume.health().repair.paused);
    volume.pause_repair(false);
    assert!(volume.wait_repaired(WAIT) && volume.compact(WAIT));
    let health: Health = volume.health();
    fields!(
        health,
        azs: Vec<AzHealth>,
        bad_copies: u64,
        block_size: u32,
        checkpointing: bool,
        device_bytes: u64,
        durability: &'static str,
        ended: Option<String>,
        epoch: u64,
        history: HistoryHealth,
        holder: Option<Holder>,
        io: &'static str,
        log_bytes: u64,
        log_bytes_max: u64,
        manifest: Lsn,
        memory_bytes: u64,
        memory_bytes_max: u64,
        page_size: u32,
        pg_size: u64,
        recovery_bytes: u64,
        redo: Lsn,
        repair: RepairHealth,
        shared_devices: Vec<(usize, usize)>,
        slots: Vec<SlotHealth>,
        space: Space,
        space_waits: u64,
        tail: Lsn,
        vcl: Lsn,
        vdl: Lsn,
        views: usize,
        volume: Uuid,
    );
    assert_eq!((health.whole(), health.slots.len(), health.azs.len()), (6, 6, 3));
    assert!(health.ended.is_none() && health.vdl <= health.vcl && health.vcl <= health.tail, "{health:?}");
    fields!(health.azs[0], direct_io: bool, file_system: &'static str, path: PathBuf, present: bool, volatile: bool);
    fields!(
        health.history,
        cut_short: bool,
        held_by_forks: u64,
        held_by_snapshots: u64,
        held_by_window: u64,
        named_forks: usize,
        oldest: Lsn,
        snapshots: Vec<Snapshot>,
        window: Option<Duration>,
        window_bytes: u64,
    );
    fields!(
        health.repair,
        busy: bool,
        bytes_done: u64,
        bytes_left: u64,
        bytes_per_second: u64,
        differences: u64,
        events_untold: u64,
        left: Option<Duration>,
        mended_bytes: u64,
        mends: u64,
        paused: bool,
        scrub_at: Lsn,
        scrubs: u64,
        superblocks_mended: u64,
        unchecked: Gap,
        unmendable: usize,
    );
    fields!(
        health.slots[0],
        away: Option<Away>,
        bytes_read: u64,
        bytes_written: u64,
        fault: Option<String>,
        full: bool,
        gaps: Vec<Gap>,
        path: PathBuf,
        punches_refused: u64,
        scl: Option<Lsn>,
        slot: Slot,
        write_calls: u64,
    );
    fields!(
        health.space,
        allocated: u64,
        dead: u64,
        given_back: u64,
        live: u64,
        moved: u64,
        pinned: u64,
        reserve: u64,
    );
    // The process that has the volume open is named by a reader.
    let reader = Volume::open_read_only(common::placement(dir.path()), &options()).unwrap();
    let holder: Holder = reader.health().holder.unwrap();
    fields!(holder, epoch: u64, pid: u32);
    assert_eq!((holder.pid, holder.epoch), (std::process::id(), health.epoch));

    let path: PathBuf = volume.slot_path(Slot(3));
    assert_eq!(path, health.slots[3].path);
    let old: Result<Option<PathBuf>, ReplaceError> = volume.replace(Slot(3), dir.path().join("new"));
    assert!(old.unwrap().is_some_and(|old| old.is_dir()));
    assert!(volume.wait_repaired(WAIT));
    // On a busy disk the clean mark may come too late, and then the next open recovers.
    let closed: Result<(), CloseError> = volume.close();
    assert!(matches!(closed, Ok(()) | Err(CloseError::NotClean(_))), "{closed:?}");
    let reader = Volume::open_read_only(common::placement(dir.path()), &options()).unwrap();
    let old: Result<Option<PathBuf>, ReplaceError> = reader.replace(Slot(4), dir.path().join("newer"));
    assert!(old.unwrap().is_some_and(|old| old.is_dir()));
}

#[test]
fn a_placement_is_made_of_any_path() {
    let one: Placement = Placement::from("one");
    assert!(one.is_single());
    let path = PathBuf::from("one");
    let same = [Placement::from(path.as_path()), (&path).into(), path.clone().into(), "one".to_string().into()];
    assert!(same.iter().all(|other| *other == one));
    let three = Placement::from(["a", "b", "c"]);
    let paths: &[PathBuf] = three.paths();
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
        (Box::new(ReplaceError::ReadOnly(text())), &["a reason"]),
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
        (Box::new(WriteError::ReadOnly(text())), &["a reason"]),
        (Box::new(WriteError::Rewound), &[]),
        (Box::new(WriteError::RootPage), &[]),
        (Box::new(WriteError::Unknown { unknown: Unknown { lsn, epoch: 88 }, why: text() }), &["a reason"]),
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

/// The traits that programs rely on.
#[test]
fn types_keep_their_traits() {
    fn shared<T: Debug + Send + Sync + Unpin + 'static>() {}
    fn cloned<T: Clone + Debug + Send + Sync + Unpin + 'static>() {}
    fn compared<T: Clone + Eq + Debug + Send + Sync + Unpin + 'static>() {}
    fn copied<T: Copy + Debug + Send + Sync + Unpin + 'static>() {}
    fn number<T: Copy + Ord + Hash + Display + Debug + Send + Sync + 'static>() {}
    fn printed<T: Display>() {}
    fn hashed<T: Hash>() {}
    fn default<T: Default>() {}
    fn error<T: Error + Send + Sync + 'static>() {}
    implement!(number: Lsn, PageId, Slot);
    implement!(shared: Reader, Mtr, Commit, Verification, SlotFaults);
    implement!(cloned: Volume, View, Options, Point, Health, AzHealth, SlotHealth);
    implement!(compared: Page, Placement, Snapshot, Difference, HistoryHealth);
    implement!(compared: Backtrack, Moment, PastCheckpoint, LogRecord, Unknown, Gap, Holder, Space, Event, Away, Clock);
    implement!(compared: LogKind, DifferenceKind, SuperFault);
    implement!(copied: Backtrack, Moment, PastCheckpoint, LogRecord, Unknown, Gap, Holder, Space, Event, Away, Clock);
    implement!(copied: LogKind, DifferenceKind, SuperFault, RepairHealth);
    implement!(hashed: Unknown, Gap, Away);
    implement!(printed: Event, SlotFaults, LogKind, DifferenceKind);
    implement!(default: Lsn, PageId, Options, Verification, Gap, Space, Clock, HistoryHealth, RepairHealth);
    implement!(error: OpenError, ReadError, WriteError, CloseError, HistoryError, ReplaceError, SlotFault, SuperFault);
    fn bytes<T: Deref<Target = [u8]>>() {}
    implement!(bytes: Page);
}

#[cfg(feature = "sim")]
mod simulator {
    use super::{Debug, Duration, Error, Hash};
    use quorate::explore::{self, Bounds, explore};
    use quorate::sim::{Failure, Fault, Life, Mode, Others, Report, Stage};
    use quorate::{OpenError, Options, PageId, Reader, Volume};

    #[test]
    fn a_seed_is_run() {
        let life: Life = Life::new(7_u64).steps(200_u64).mode(Mode::Atlas).trace(true).begin_at(1_u64 << 40);
        let report: Report = life.run().unwrap();
        fields!(
            report,
            counts: Vec<(&'static str, u64)>,
            faults: Vec<(Fault, u64)>,
            hash: u64,
            seed: u64,
            steps: u64,
            trace: Vec<String>,
        );
        assert!(report.seed == 7 && report.steps >= 200 && !report.trace.is_empty());
        assert_eq!(report.hash, life.run().unwrap().hash);
        let others = life.without(vec![0, 1]).mode(Mode::Beyond);
        let (length, left_out): (u64, &[u64]) = (others.length(), others.left_out());
        assert_eq!((length, left_out), (200, &[0, 1][..]));
        let shorter: Option<(Life, Box<Failure>)> = others.shrink(1_usize);
        assert!(shorter.is_none(), "nothing breaks, so there is nothing to shrink");
    }

    #[test]
    fn a_program_runs_on_a_simulated_volume() {
        let stage: Stage = Stage::new(7_u64).steps(50_u64).trace(false).without(Vec::new());
        let stage = stage.options(Options::default().page_size(4096));
        let mut opened = 0;
        let played: Result<Report, Box<Failure>> = stage.play(|volume: Volume| {
            opened += 1;
            volume.read(PageId::ROOT)?;
            volume.sync().wait()?;
            Ok(())
        });
        assert!(played.unwrap().steps > 0 && opened > 0);
        let played = stage.play_beside(|_: Volume, others: &Others| {
            let reader: Result<Reader, OpenError> = others.open_read_only();
            reader?.view().read(PageId::ROOT)?;
            let second: Result<Volume, OpenError> = others.take_over();
            second?;
            let both: [Result<Volume, OpenError>; 2] = others.race();
            assert!(both.iter().filter(|opened| opened.is_ok()).count() <= 2);
            Ok(())
        });
        played.unwrap();
    }

    /// A program whose check fails gets the seed and the reason.
    #[test]
    fn a_failure_is_reported() {
        let failure: Box<Failure> = Stage::new(3).steps(100).play(|_| Err("a check failed".into())).unwrap_err();
        fields!(failure, faults: u64, seed: u64, step: u64, trace: Vec<String>, what: String);
        assert!(failure.seed == 3 && failure.what.contains("a check failed"), "{failure}");
        let _: &dyn Error = &*failure;
    }

    #[test]
    fn faults_have_names() {
        assert_eq!(Fault::ALL.len(), Fault::COUNT);
        let named = [
            (Fault::BitRot, Fault::Blank, Fault::ClockAhead, Fault::ClockBack),
            (Fault::DiesOpening, Fault::DroppedWrite, Fault::Failing, Fault::FlushError),
            (Fault::Foreign, Fault::HungSlot, Fault::HungWrite, Fault::Kill),
            (Fault::LateWrite, Fault::LostWrite, Fault::Misdirected, Fault::MissingWrite),
            (Fault::NoSpace, Fault::PowerCut, Fault::Race, Fault::ReadError),
            (Fault::Reordered, Fault::RuinedSector, Fault::SlowSlot, Fault::Stale),
            (Fault::Swapped, Fault::TakeOver, Fault::TornPrefix, Fault::TornSectors),
            (Fault::Truncated, Fault::UnreadableSector, Fault::Vanished, Fault::WriteError),
        ];
        let mut named: Vec<Fault> = named.into_iter().flat_map(|(a, b, c, d)| [a, b, c, d]).collect();
        named.sort();
        assert!(named.iter().all(|fault| Fault::ALL.contains(fault)) && named.len() == 32);
        let names: std::collections::BTreeSet<&'static str> = Fault::ALL.map(Fault::name).into();
        assert_eq!(names.len(), Fault::COUNT, "two faults have one name");
    }

    #[test]
    fn states_are_explored() {
        let mut reports = Vec::new();
        let tell = |report: &explore::Report| reports.push(report.clone());
        explore(Bounds::Small, Some("clean ends"), Some(Duration::from_millis(300)), tell);
        let [report] = &reports[..] else { panic!("{reports:?}") };
        fields!(
            report,
            bounds: String,
            broken: Option<(Vec<String>, String)>,
            depth: usize,
            end: &'static str,
            exhausted: bool,
            moves: u64,
            scenario: &'static str,
            states: usize,
            took: Duration,
            whole: usize,
        );
        assert!(report.scenario == "clean ends" && report.states > 1 && report.broken.is_none(), "{report:?}");
        assert_ne!(Bounds::Small, Bounds::Full);
    }

    #[test]
    fn types_keep_their_traits() {
        fn cloned<T: Clone + Debug + Send + Sync + Unpin + 'static>() {}
        fn compared<T: Copy + Eq + Debug + Send + Sync + Unpin + 'static>() {}
        fn ordered<T: Ord + Hash>() {}
        fn shared<T: Debug + Send + Sync + Unpin + 'static>() {}
        implement!(cloned: Life, Stage, Report, Failure, explore::Report);
        implement!(compared: Fault, Mode, Bounds);
        implement!(ordered: Fault);
        implement!(shared: Others);
        assert_eq!(Mode::default(), Mode::Atlas);
    }
}
