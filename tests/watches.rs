//! Watches of tables: what they report, and how they end.

use crate::common::{self, PATIENCE, let_time_pass, until};
use quorate::{
    ChangeBatch, DecodeError, Decoder, Encoder, ErrorKind, HistoryError, Lsn, Options, Store, StoreError, Table,
    TaggedLsn, Value, Volume, Watch,
};
use std::borrow::Cow;
use std::collections::BTreeMap;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Waker};
use std::time::Duration;

const NUMBERS: Table<u64, u64> = Table::new("numbers");
const OTHER: Table<u64, &[u8]> = Table::new("other");

type Listed = Vec<(u64, Option<u64>, Option<u64>)>;

fn listed(batch: ChangeBatch<u64, u64>) -> Listed {
    let value = |held: Option<quorate::Held<u64>>| held.map(|held| held.value());
    batch.into_iter().map(|change| (change.key.value(), value(change.old), value(change.new))).collect()
}

/// The changes that are durable now.
fn now(watch: &mut Watch<u64, u64>) -> Listed {
    watch.wait_for(Duration::ZERO).unwrap().map(listed).unwrap_or_default()
}

/// The next result of the future, which only the store's thread brings.
fn awaited(watch: &mut Watch<u64, u64>) -> Result<Listed, StoreError> {
    crate::common::block_on(watch.changed()).map(listed)
}

fn put(store: &Store, key: u64, value: u64) {
    store.insert(NUMBERS, key, value).unwrap().wait().unwrap();
}

fn change(store: &Store, change: impl FnMut(&quorate::WriteTxn) -> Result<(), StoreError>) {
    store.update(change).unwrap().1.wait().unwrap();
}

#[test]
fn commits_are_merged_and_those_of_other_keys_end_no_wait() {
    let store = Store::temporary().unwrap();
    let mut all = store.watch(NUMBERS).unwrap();
    let mut some = store.watch_range(NUMBERS, 10..=20).unwrap();
    let mut none = store.watch_range(NUMBERS, (std::ops::Bound::Excluded(20), std::ops::Bound::Excluded(10))).unwrap();
    for (key, value) in [(9, 1), (21, 1), (9, 2)] {
        put(&store, key, value);
    }
    store.insert(OTHER, 15, &b"other"[..]).unwrap().wait().unwrap();
    let durable = store.read().unwrap().lsn();
    assert!(some.wait_for(Duration::from_millis(20)).unwrap().is_none());
    assert!(some.lsn() >= durable && all.lsn() < durable);
    assert_eq!(now(&mut all), [(9, None, Some(2)), (21, None, Some(1))]);
    assert!(all.lsn() >= durable);

    for (key, value) in [(10, 1), (20, 1), (9, 3), (9, 2)] {
        put(&store, key, value);
    }
    store.remove(NUMBERS, 21).unwrap().wait().unwrap();
    assert_eq!(now(&mut some), [(10, None, Some(1)), (20, None, Some(1))]);
    assert_eq!(now(&mut all), [(10, None, Some(1)), (20, None, Some(1)), (21, Some(1), None)]);
    assert_eq!(now(&mut none), []);
    std::thread::scope(|scope| {
        let waiting = scope.spawn(|| some.wait().map(listed));
        put(&store, 15, 1);
        assert_eq!(waiting.join().unwrap().unwrap(), [(15, None, Some(1))]);
    });
}

#[test]
fn a_prefix_is_watched() {
    const WORDS: Table<&str, &str> = Table::new("words");
    let store = Store::temporary().unwrap();
    let mut watch = store.watch_prefix(WORDS, "ab").unwrap();
    store.load(WORDS, ["a", "ab", "abc", "ac"].map(|word| (word, word))).unwrap().wait().unwrap();
    let keys: Vec<String> = watch.wait().unwrap().changes.iter().map(|change| change.key.value().into()).collect();
    assert_eq!(keys, ["ab", "abc"]);
}

#[test]
fn a_table_may_be_loaded_renamed_cleared_removed_and_rewound() {
    let store = Store::temporary().unwrap();
    let mut watch = store.watch_range(NUMBERS, 1..2).unwrap();
    let (added, removed) = ([(1, None, Some(1))], [(1, Some(1), None)]);
    store.load(NUMBERS, (0..3000).map(|n| (n, n))).unwrap().wait().unwrap();
    assert_eq!(awaited(&mut watch).unwrap(), added);
    store.volume().snapshot("loaded").unwrap();
    change(&store, |txn| txn.rename_table("numbers", "renamed"));
    assert_eq!(awaited(&mut watch).unwrap(), removed);
    change(&store, |txn| txn.rename_table("renamed", "numbers"));
    assert_eq!(awaited(&mut watch).unwrap(), added);
    change(&store, |txn| txn.table(NUMBERS)?.clear());
    assert_eq!(awaited(&mut watch).unwrap(), removed);
    let before = watch.lsn();
    store.volume().backtrack("loaded").unwrap();
    assert_eq!(awaited(&mut watch).unwrap(), added);
    assert!(watch.lsn() > before);
    change(&store, |txn| txn.remove_table("numbers").map(drop));
    assert_eq!(awaited(&mut watch).unwrap(), removed);

    store.insert(Table::<u64, &str>::new("numbers"), 1, "one").unwrap().wait().unwrap();
    assert!(matches!(awaited(&mut watch), Err(StoreError::OtherTypes { .. })));
    assert!(matches!(store.watch(NUMBERS), Err(StoreError::OtherTypes { .. })));
    change(&store, |txn| txn.remove_table("numbers").map(drop));
    put(&store, 1, 1);
    assert_eq!(awaited(&mut watch).unwrap(), added, "a watch goes on after an error");
}

/// Long keys make a tree of four levels.
#[test]
fn copies_of_random_ranges_equal_the_table() {
    const LONG: Table<(u64, &[u8]), u64> = Table::new("long");
    let store = Store::temporary_with(&Options::default().page_size(4096).checkpoint_bytes(1 << 20)).unwrap();
    let mut random = common::Random::seeded();
    let pad = |n: u64| [vec![0; 600], vec![n as u8]].concat();
    let spans: Vec<_> = (0..8).map(|_| random.below(300)).collect();
    let spans: Vec<_> =
        spans.into_iter().map(|from| from..from + random.below(200)).chain(std::iter::once(0..1000)).collect();
    let watch =
        |span: &std::ops::Range<u64>| store.watch_range(LONG, (span.start, &[][..])..(span.end, &[][..])).unwrap();
    let mut copies: Vec<_> = spans.iter().map(|span| (watch(span), BTreeMap::new())).collect();
    let mut table = BTreeMap::new();
    for round in 0..25 {
        let count = if round % 8 == 0 { 500 } else { 3 };
        let edits: Vec<_> = (0..count).map(|_| (random.below(300), random.below(4), random.below(3))).collect();
        change(&store, |txn| {
            let mut long = txn.table(LONG)?;
            edits.iter().try_for_each(|&(a, b, value)| match value {
                0 => long.remove((a, &pad(b)[..])),
                _ => long.insert((a, &pad(b)[..]), value),
            })
        });
        for (a, b, value) in edits {
            _ = if value == 0 { table.remove(&(a, b)) } else { table.insert((a, b), value) };
        }
        for ((watch, copy), span) in copies.iter_mut().zip(&spans) {
            for change in watch.wait_for(Duration::ZERO).unwrap().into_iter().flatten() {
                let key = (change.key.value().0, u64::from(change.key.value().1[600]));
                let old = match change.new {
                    Some(new) => copy.insert(key, new.value()),
                    None => copy.remove(&key),
                };
                assert_eq!(old, change.old.map(|old| old.value()));
            }
            assert!(copy.iter().eq(table.range((span.start, 0)..(span.end, 0))), "{span:?} in round {round}");
        }
    }
}

#[test]
fn many_changes_come_in_partial_batches() {
    let store = Store::temporary().unwrap();
    let mut watch = store.watch(OTHER).unwrap();
    let value = vec![7; 500_000];
    let commit = store.load(OTHER, (0..20).map(|n| (n, &value[..]))).unwrap();
    commit.wait().unwrap();
    let mut keys = Vec::new();
    loop {
        let batch = watch.wait().unwrap();
        assert!(batch.changes.len() <= 9);
        assert_eq!(batch.is_partial, batch.lsn < commit.lsn());
        keys.extend(batch.changes.iter().map(|change| change.key.value()));
        if !batch.is_partial {
            break;
        }
    }
    assert_eq!(keys, Vec::from_iter(0..20));
}

#[test]
fn a_watch_goes_on_after_a_restart_if_the_state_is_kept() {
    for window in [3600, 0] {
        let dir = common::dir();
        let options = Options::default().window(Duration::from_secs(window), 1 << 30);
        #[cfg(feature = "encrypt")]
        let options = options.keys(quorate::Keys::secret(quorate::Secret::new(&[7; 32])));
        let store = Store::create(dir.path(), &options).unwrap();
        let mut watch = store.watch(NUMBERS).unwrap();
        put(&store, 1, 1);
        let lsn = watch.wait().unwrap().lsn;
        put(&store, 1, 2);
        store.volume().snapshot("two").unwrap();
        put(&store, 1, 3);
        store.close().unwrap();

        let store = Store::open(dir.path(), &options).unwrap();
        let watch = || store.watch(NUMBERS).unwrap();
        match watch().since(lsn) {
            Ok(mut watch) if window > 0 => assert_eq!(now(&mut watch), [(1, Some(1), Some(3))]),
            Err(e @ StoreError::ChangesGone { since }) if window == 0 => {
                assert_eq!((since, e.kind()), (lsn.lsn(), ErrorKind::NotFound));
                assert!(e.to_string().contains("Options::window"), "{e}");
            }
            other => panic!("{other:?} with a window of {window} s"),
        }
        assert_eq!(awaited(&mut watch().since("two").unwrap()).unwrap(), [(1, Some(2), Some(3))]);
        let txn = store.read().unwrap();
        put(&store, 1, 4);
        assert_eq!(now(&mut watch().since(&txn).unwrap()), [(1, Some(3), Some(4))]);
        assert!(matches!(watch().since(Lsn(u64::MAX)), Err(StoreError::History(_))));
        assert!(matches!(watch().since(&Store::temporary().unwrap().read().unwrap()), Err(StoreError::History(_))));
    }
}

/// The disks go back to a copy that was made while the store was open, like a snapshot of the file system.
#[test]
fn a_watch_does_not_go_on_from_a_state_that_the_log_has_lost() {
    let (dir, older) = (common::dir(), common::dir());
    let options = Options::default().window(Duration::from_secs(3600), 1 << 30);
    let store = Store::create(dir.path(), &options).unwrap();
    let mut watch = store.watch(NUMBERS).unwrap();
    put(&store, 1, 1);
    let kept = watch.wait().unwrap().lsn;
    common::copy(dir.path(), older.path());
    put(&store, 2, 2);
    let lost = watch.wait().unwrap().lsn;
    store.close().unwrap();

    let store = Store::open(older.path(), &options).unwrap();
    let opened = store.read().unwrap().lsn();
    put(&store, 3, 3);
    let since = |lsn: quorate::Point| store.watch(NUMBERS).unwrap().since(lsn);
    assert_eq!(now(&mut since(kept.into()).unwrap()), [(3, None, Some(3))]);
    assert_eq!(now(&mut since(opened.into()).unwrap()), [(3, None, Some(3))]);
    let refused = since(lost.into());
    assert!(matches!(refused, Err(StoreError::ChangesGone { since }) if since == lost), "{refused:?}");
}

/// The directories are put back to an older copy, and then get commits of the same sizes.
#[test]
fn a_saved_lsn_resumes_only_in_a_history_that_has_its_state() {
    let (dir, older) = (common::dir(), common::dir());
    let options = Options::default().window(Duration::from_secs(3600), 1 << 30);
    let store = Store::create(dir.path(), &options).unwrap();
    let shared = saved_after(&store, 1);
    store.close().unwrap();
    common::copy(dir.path(), older.path());

    let [(first, of_first), (second, of_second)] = [(&dir, 2), (&older, 3)].map(|(dir, value)| {
        let store = Store::open(dir.path(), &options).unwrap();
        let saved = saved_after(&store, value);
        store.close().unwrap();
        let store = Store::open(dir.path(), &options).unwrap();
        put(&store, 1, 9);
        (store, saved)
    });
    for (at, store, own, value, other) in
        [(&dir, &first, of_first, 2, of_second), (&older, &second, of_second, 3, of_first)]
    {
        assert_eq!(resumed(store, shared), Some(vec![(1, Some(1), Some(9))]));
        assert_eq!(resumed(store, own), Some(vec![(1, Some(value), Some(9))]));
        assert_eq!(resumed(store, other), None);
        assert_eq!(store.read_at(Lsn(own)).unwrap().table(NUMBERS).unwrap().get(1).unwrap().unwrap().value(), value);
        assert!(matches!(store.volume().backtrack(Lsn(other)), Err(HistoryError::OtherHistory(_))));
        let member = quorate::Volume::join(at.path(), &options).unwrap();
        assert_eq!(member.view_at_least(Lsn(own), PATIENCE).map(drop).ok(), Some(()));
        assert!(member.news(Lsn(own)).wait_for(PATIENCE).unwrap() > TaggedLsn(own).lsn());
        let polled = std::pin::pin!(member.news(Lsn(other))).poll(&mut Context::from_waker(Waker::noop()));
        let std::task::Poll::Ready(polled) = polled else { panic!("the member has passed that address") };
        let waited = member.news(Lsn(other)).wait_for(PATIENCE);
        for refused in [member.view_at_least(Lsn(other), PATIENCE).map(|view| view.lsn()), waited, polled] {
            assert!(matches!(refused, Err(quorate::FollowError::OtherHistory(_))), "{refused:?}");
        }
        // A plain LSN must be that of a state.
        let plain = TaggedLsn(own).lsn().0;
        assert_eq!((resumed(store, plain).is_some(), resumed(store, plain + 8)), (true, None));
    }
}

#[test]
fn a_saved_lsn_survives_a_rewind_but_no_clone_or_fork() {
    let (dir, other) = (common::dir(), common::dir());
    let options = Options::default().window(Duration::from_secs(3600), 1 << 30);
    let store = Store::create(dir.path(), &options).unwrap();
    let first = saved_after(&store, 1);
    let clone = Store::over(store.volume().view().clone_to(other.path(), &options).unwrap()).unwrap();
    store.volume().create_fork("fork", None).unwrap();
    let second = saved_after(&store, 2);
    let fork = Store::over(store.volume().open_fork("fork", &options).unwrap()).unwrap();
    let of_fork = saved_after(&fork, 3);
    for copy in [&clone, &fork] {
        (0..20).for_each(|value| put(copy, 1, value));
        assert_eq!(resumed(copy, second), None);
    }
    fork.close().unwrap();
    store.volume().reset_fork("fork", Some(Lsn(first).into())).unwrap();
    let fork = Store::over(store.volume().open_fork("fork", &options).unwrap()).unwrap();
    saved_after(&fork, 4);
    assert_eq!((resumed(&fork, of_fork), resumed(&store, of_fork)), (None, None));

    store.volume().backtrack(Lsn(first)).unwrap();
    let rewound = [store.watch(NUMBERS).unwrap().lsn().0, store.read().unwrap().lsn().0];
    put(&store, 1, 5);
    assert_eq!(resumed(&store, second), Some(vec![(1, Some(2), Some(5))]));
    for saved in rewound {
        assert_eq!(resumed(&store, saved), Some(vec![(1, Some(1), Some(5))]));
    }
}

#[test]
#[cfg(feature = "backup")]
fn a_saved_lsn_resumes_in_a_restored_volume_only_up_to_the_restored_state() {
    use quorate::backup::{Archive, Backup, Bucket};
    let (dir, bucket, new) = (common::dir(), common::dir(), common::dir());
    let options = Options::default().window(Duration::from_secs(3600), 1 << 30);
    let bucket = || Bucket::directory(bucket.path()).unwrap();
    let store = Store::create(dir.path(), &options.clone().backup(Backup::to(bucket()))).unwrap();
    let [kept, lost] = [1, 2].map(|value| saved_after(&store, value));
    store.close().unwrap();
    let restored = Archive::open(bucket(), &options).unwrap().restore(Some(TaggedLsn(kept).lsn().into()), new.path());
    let store = Store::over(restored.unwrap()).unwrap();
    let own = saved_after(&store, 3);
    assert_eq!(resumed(&store, kept), Some(vec![(1, Some(1), Some(3))]));
    assert_eq!((resumed(&store, own), resumed(&store, lost)), (Some(vec![]), None));
}

/// Sets key 1, and returns the number that a mirror would then save.
fn saved_after(store: &Store, value: u64) -> u64 {
    let mut watch = store.watch(NUMBERS).unwrap();
    put(store, 1, value);
    watch.wait().unwrap().lsn.0
}

/// The changes since a saved number. `None` if the watch tells its user to start over.
fn resumed(store: &Store, saved: u64) -> Option<Listed> {
    match store.watch(NUMBERS).unwrap().since(Lsn(saved)) {
        Err(StoreError::ChangesGone { .. }) => None,
        watch => Some(now(&mut watch.unwrap())),
    }
}

#[test]
fn a_panic_in_decode_loses_no_change() {
    static PANICS: AtomicBool = AtomicBool::new(false);
    struct Fragile;
    impl Value for Fragile {
        type SelfType<'a> = u64;

        fn type_name() -> Cow<'static, str> {
            "test::Fragile".into()
        }

        fn encode(value: &u64, to: Encoder<'_>) {
            <u64 as Value>::encode(value, to);
        }

        fn decode(from: Decoder<'_, '_>) -> Result<u64, DecodeError> {
            assert!(!PANICS.swap(false, Ordering::SeqCst), "the decoding panics");
            <u64 as Value>::decode(from)
        }
    }
    const FRAGILE: Table<u64, Fragile> = Table::new("fragile");

    let store = Store::temporary().unwrap();
    let mut watch = store.watch(FRAGILE).unwrap();
    put(&store, 1, 1);
    assert!(watch.wait_for(Duration::ZERO).unwrap().is_none());
    let before = watch.lsn();
    let commit = store.insert(FRAGILE, 7, 8u64).unwrap();
    commit.wait().unwrap();
    PANICS.store(true, Ordering::SeqCst);
    assert!(catch_unwind(AssertUnwindSafe(|| watch.wait())).is_err());
    assert!((before.lsn()..commit.lsn()).contains(&watch.lsn()), "it neither goes back nor passes the change");
    let batch = watch.wait_for(Duration::ZERO).unwrap().unwrap();
    assert_eq!(batch.changes[0].new.as_ref().unwrap().value(), 8);
}

#[test]
fn a_wait_ends_when_the_store_is_closed_dropped_or_taken_over() {
    let dir = common::dir();
    let options = Options::default();
    Store::create(dir.path(), &options).unwrap().close().unwrap();
    for end in ["close", "drop", "take over"] {
        // The watches of the turn before have kept no lock.
        let store = Store::open(dir.path(), &options).unwrap();
        let [mut blocking, mut future] = [(); 2].map(|()| store.watch(NUMBERS).unwrap());
        let errors = std::thread::scope(|scope| {
            let waits =
                [scope.spawn(|| blocking.wait().unwrap_err()), scope.spawn(|| awaited(&mut future).unwrap_err())];
            let _successor = match end {
                "close" => store.close().map(|()| None).unwrap(),
                "drop" => {
                    drop(store);
                    Store::open(dir.path(), &options).unwrap().close().map(|()| None).unwrap()
                }
                _ => Some((Volume::take_over(dir.path(), &options).unwrap(), store)),
            };
            waits.map(|wait| wait.join().unwrap())
        });
        let kind = if end == "take over" { ErrorKind::NotWriter } else { ErrorKind::Reopen };
        assert_eq!(errors.each_ref().map(StoreError::kind), [kind; 2], "{end}: {errors:?}");
        assert!(blocking.wait_for(Duration::ZERO).is_err() && awaited(&mut future).is_err(), "the error stays");
    }
}

#[test]
fn the_last_changes_come_before_the_error_of_a_close() {
    let store = Store::temporary().unwrap();
    let mut watch = store.watch(NUMBERS).unwrap();
    put(&store, 1, 1);
    store.close().unwrap();
    assert_eq!(now(&mut watch), [(1, None, Some(1))]);
    assert_eq!(watch.wait().unwrap_err().kind(), ErrorKind::Reopen);
}

#[test]
fn a_commit_that_is_not_durable_is_not_reported() {
    let dir = common::dir();
    let azs = common::make_azs(dir.path());
    let options = Options::default().stall_max(Duration::from_secs(2));
    let store = Store::create(common::placement(dir.path()), &options).unwrap();
    let mut watch = store.watch(NUMBERS).unwrap();
    for (n, az) in azs[1..].iter().enumerate() {
        std::fs::rename(az, dir.path().join(format!("away-{n}"))).unwrap();
    }
    until(|| store.volume().health().slots.iter().filter(|s| s.away.is_some()).count() == 4);
    assert!(store.insert(NUMBERS, 1, 1).and_then(|commit| commit.wait()).is_err());
    assert!(store.volume().sync().wait().is_err());
    assert!(matches!(awaited(&mut watch), Err(StoreError::Write(quorate::WriteError::ReadOnly(_)))));
}

#[test]
fn a_member_watches_across_fail_overs() {
    let dir = common::dir();
    Store::create(dir.path(), &Options::default()).unwrap().close().unwrap();
    let join = |options: Options| Store::join(dir.path(), &options).unwrap();
    let first = join(Options::default().heir(0));
    first.wait_writer(PATIENCE).unwrap();
    let members = [first, join(Options::default().heir(1)), join(Options::default())];
    let mut watches = members.each_ref().map(|member| member.watch(NUMBERS).unwrap());
    let mut write = |writer: usize, n: u64, from: usize| {
        put(&members[writer].wait_writer(PATIENCE).unwrap(), n, n);
        for watch in &mut watches[from..] {
            assert_eq!(awaited(watch).unwrap(), [(n, None, Some(n))]);
        }
    };
    write(0, 1, 0);
    members[0].member().writer().unwrap().hand_over(PATIENCE).unwrap();
    write(1, 2, 0);
    members[1].writer().unwrap().close().unwrap();
    let writer = || members[..2].iter().position(|member| member.writer().is_ok());
    until(|| writer().is_some());
    write(writer().unwrap(), 3, 0);
    members[0].member().clone().leave().unwrap();
    write(1, 4, 1);
    assert_eq!(awaited(&mut watches[0]).unwrap_err().kind(), ErrorKind::Reopen);
    drop(members);
    assert!(watches.iter_mut().all(|watch| watch.wait().is_err()));
}

#[test]
fn a_watch_that_nobody_reads_holds_no_old_state() {
    let options = Options::default().pack(false).checkpoint_bytes(1 << 20).view_max(Duration::from_secs(1), 1 << 30);
    let store = Store::temporary_with(&options).unwrap();
    let [mut idle, mut unread] = [1..2, 2..3].map(|keys| store.watch_range(NUMBERS, keys).unwrap());
    put(&store, 2, 2);
    for n in 0..8 {
        store.insert(OTHER, 0, &vec![n; 500_000][..]).unwrap().wait().unwrap();
    }
    let durable = store.read().unwrap().lsn();
    until(|| idle.lsn() >= durable);
    assert!(store.volume().compact(PATIENCE));
    let view = store.volume().view();
    until(|| view.read(quorate::PageId::ROOT).is_err());
    put(&store, 1, 1);
    assert_eq!(now(&mut idle), [(1, None, Some(1))]);
    assert_eq!(now(&mut unread), [(2, None, Some(2))]);
}

#[test]
fn a_watch_keeps_up_with_checkpoints_and_a_small_overlay() {
    let options = Options::default().pack(false).page_size(4096).checkpoint_bytes(1 << 20).overlay_bytes(1 << 20);
    let store = Store::temporary_with(&options).unwrap();
    let mut watch = store.watch(NUMBERS).unwrap();
    put(&store, 1, 1);
    for n in 0..40 {
        store.insert(OTHER, n % 4, &vec![n as u8; 400_000][..]).unwrap().wait().unwrap();
    }
    put(&store, 1, 2);
    assert_eq!(now(&mut watch), [(1, None, Some(2))]);
}

#[test]
fn a_watch_that_is_too_far_behind_is_told_so() {
    let store = Store::temporary_with(&Options::default().view_max(Duration::from_secs(1), 1 << 30)).unwrap();
    let mut watch = store.watch(OTHER).unwrap();
    let value = vec![7; 1 << 20];
    store.load(OTHER, (0..12).map(|n| (n, &value[..]))).unwrap().wait().unwrap();
    // After this wait the watch has its views, so they are revoked no later than the one below.
    assert!(watch.wait().ok().is_none_or(|batch| batch.is_partial));
    store.volume().snapshot("a checkpoint").unwrap();
    let view = store.volume().view();
    until(|| view.read(quorate::PageId::ROOT).is_err());
    let error = loop {
        match watch.wait() {
            Ok(batch) => assert!(batch.is_partial),
            Err(e) => break e,
        }
    };
    assert!(matches!(error, StoreError::ChangesGone { .. }), "{error}");
}

/// The context switches of each thread of the library with this name.
fn threads(name: &str) -> Vec<u64> {
    let tasks = std::fs::read_dir("/proc/self/task").unwrap().flatten();
    let statuses = tasks.filter_map(|task| std::fs::read_to_string(task.path().join("status")).ok());
    let switches = |status: String| {
        let lines = status.lines().filter(|line| line.contains("ctxt_switches"));
        lines.filter_map(|line| line.split_whitespace().nth(1)?.parse::<u64>().ok()).sum()
    };
    statuses.filter(|status| status.starts_with(&format!("Name:\t{name}\n"))).map(switches).collect()
}

#[test]
fn a_thousand_watches_share_a_thread_that_sleeps_and_ends() {
    if !common::in_own_process(a_thousand_watches_share_a_thread_that_sleeps_and_ends) {
        return;
    }
    let store = Store::temporary().unwrap();
    store.load(NUMBERS, (0..1000).map(|n| (n, 0))).unwrap().wait().unwrap();
    assert!(threads("quorate-changes").is_empty());
    let mut watches: Vec<_> = (0..1000).map(|n| store.watch_range(NUMBERS, n..=n).unwrap()).collect();
    put(&store, 999, 1);
    assert_eq!(awaited(&mut watches[999]).unwrap(), [(999, Some(0), Some(1))]);
    let mut context = Context::from_waker(Waker::noop());
    assert!(watches.iter_mut().all(|watch| std::pin::pin!(watch.changed()).poll(&mut context).is_pending()));
    assert_eq!(threads("quorate-changes").len(), 1);

    let dir = common::dir();
    Store::create(dir.path(), &Options::default()).unwrap().close().unwrap();
    let members =
        [Options::default().heir(0), Options::default()].map(|options| Store::join(dir.path(), &options).unwrap());
    let opened = members[0].wait_writer(PATIENCE).unwrap();
    watches.extend([members[0].watch(NUMBERS), members[1].watch(NUMBERS), opened.watch(NUMBERS)].map(Result::unwrap));
    until(|| {
        let both = || [threads("quorate-changes"), threads("quorate-bg")];
        let before = both();
        let_time_pass(Duration::from_millis(400));
        before == both()
    });
    drop(watches);
    until(|| threads("quorate-changes").is_empty());
}
