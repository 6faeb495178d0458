//! Commits that wait for the bucket.

use super::tap::{Request, refused, tap};
use super::*;
use quorate::backup::{Bucket, force_asynchronous, set_commit_mode};
use quorate::{ConditionKind, FollowError, OpenError, PageCommit, WriteError};
use std::sync::atomic::{AtomicBool, Ordering};

const MOMENT: Duration = Duration::from_millis(100);

/// One machine's way to the store.
pub struct Network {
    pub bucket: Bucket,
    is_cut: Arc<AtomicBool>,
}

impl Network {
    pub fn to(site: &Site) -> Network {
        let is_cut = Arc::<AtomicBool>::default();
        let own = is_cut.clone();
        let bucket = tap(
            &site.store,
            move |request, store| if own.load(Ordering::SeqCst) { refused() } else { request.send(store) },
        );
        Network { bucket, is_cut }
    }

    pub fn cut(&self, is_cut: bool) {
        self.is_cut.store(is_cut, Ordering::SeqCst);
    }

    pub fn backup(&self, lease: Duration) -> Backup {
        Backup::to(self.bucket.clone()).plain(true).synchronous(lease)
    }
}

pub fn begin_commit(volume: &Volume, number: u64) -> Result<PageCommit, WriteError> {
    let mut mtr = volume.begin();
    mtr.patch(PageId::ROOT, 0, &number.to_le_bytes());
    mtr.commit()
}

fn newest(site: &Site) -> u64 {
    number(&site.archive().view(None).unwrap())
}

#[test]
fn a_commit_is_acknowledged_and_shown_only_when_the_bucket_has_it() {
    let site = Site::new(1);
    let network = Network::to(&site);
    let volume = Volume::create(site.dir("a"), &site.options().backup(network.backup(HOUR))).unwrap();
    let by_board = Volume::join(site.dir("a"), &site.options()).unwrap();
    write(&volume, 1);
    assert_eq!(newest(&site), 1);
    assert_eq!(number(&by_board.view_fresh(PATIENCE).unwrap()), 1);

    network.cut(true);
    assert!(!volume.begin().commit().unwrap().wait_for(MOMENT).unwrap());
    assert!(matches!(by_board.view_fresh(MOMENT), Err(FollowError::Late { .. })));
    let waiting = begin_commit(&volume, 2).unwrap();
    until(|| volume.health().vdl >= waiting.lsn());
    assert!(!waiting.wait_for(MOMENT).unwrap());
    let by_files = Volume::join(site.dir("a"), &site.options().door(false)).unwrap();
    let reader = Volume::open_read_only(site.dir("a"), &site.options()).unwrap();
    assert_eq!([volume.view(), by_board.view(), by_files.view(), reader.view()].each_ref().map(number), [1; 4]);
    assert_eq!((reader.unsettled(), reader.health().synchronous), (None, Some(HOUR)));

    network.cut(false);
    waiting.wait().unwrap();
    assert_eq!((newest(&site), number(&by_board.view_fresh(PATIENCE).unwrap())), (2, 2));
    volume.close().unwrap();
}

#[test]
fn a_drop_waits_until_the_bucket_is_back() {
    let site = Site::new(1);
    let network = Network::to(&site);
    let volume = Volume::create(site.dir("a"), &site.options().backup(network.backup(HOUR).rpo(SECOND))).unwrap();
    network.cut(true);
    let last = begin_commit(&volume, 5).unwrap();
    let dropping = std::thread::spawn(|| drop(volume));
    common::let_time_pass(SECOND * 5 / 2);
    network.cut(false);
    dropping.join().unwrap();
    assert!(last.wait_for(Duration::ZERO).unwrap());
    assert_eq!(newest(&site), 5);
}

#[test]
fn a_read_that_does_not_wait_fails_if_the_bucket_never_gets_its_state() {
    const NUMBERS: quorate::Table<u64, u64> = quorate::Table::new("numbers");
    let site = Site::new(1);
    let network = Network::to(&site);
    let options = site.options().backup(network.backup(HOUR));
    let store = quorate::Store::create(site.dir("a"), &options).unwrap();
    store.insert(NUMBERS, 1, 1).unwrap().wait().unwrap();
    store.close().unwrap();
    let store = quorate::Store::open(site.dir("a"), &options.stall_max(3 * SECOND)).unwrap();
    let db = store.no_wait();
    network.cut(true);
    db.insert(NUMBERS, 1, 2).unwrap();
    let newest = db.read().unwrap().table(NUMBERS).unwrap();
    assert_eq!(newest.get(1).unwrap().unwrap().value(), 2);
    db.sync().wait().unwrap_err();
    assert!(newest.get(1).is_err() && db.get(NUMBERS, 1).is_err());
    assert_eq!(store.get(NUMBERS, 1).unwrap().unwrap().value(), 1);
}

#[test]
fn without_the_bucket_the_writer_ends_and_only_force_leaves_the_mode() {
    let site = Site::new(1);
    let network = Network::to(&site);
    let options = site.options().backup(network.backup(HOUR));
    Volume::create(site.dir("a"), &options).unwrap().close().unwrap();
    let volume = Volume::open(site.dir("a"), &options.clone().stall_max(3 * SECOND)).unwrap();
    network.cut(true);
    assert!(matches!(begin_commit(&volume, 1).unwrap().wait(), Err(WriteError::Unknown { .. })));
    drop(volume);

    let health = || Volume::open_read_only(site.dir("a"), &site.options()).unwrap().health();
    let epoch = health().epoch;
    assert!(matches!(Volume::open(site.dir("a"), &options), Err(OpenError::Backup(RemoteError::Unavailable { .. }))));
    assert!(health().condition(ConditionKind::BucketAway).is_some() && health().epoch == epoch);
    let without_bucket = Volume::open(site.dir("a"), &site.options());
    assert!(matches!(without_bucket, Err(OpenError::Backup(RemoteError::Synchronous { .. }))));
    set_commit_mode(site.dir("a"), &network.backup(HOUR).asynchronous(), &site.options()).unwrap_err();
    assert!(matches!(remote(site.ship("a", &site.backup())), RemoteError::Synchronous { .. }));
    assert!(matches!(remote(quorate::backup::stop(site.dir("a"), &site.options())), RemoteError::Synchronous { .. }));

    force_asynchronous(site.dir("a"), &site.options()).unwrap();
    write(&Volume::open(site.dir("a"), &options.clone().stall_max(3 * SECOND)).unwrap(), 2);
    assert!(health().condition(ConditionKind::BucketAway).is_none());
    site.ship("a", &site.backup()).unwrap();
    let promoted = Volume::follow(site.dir("b"), site.store.bucket(), &site.options()).unwrap().promote(None).unwrap();
    assert_eq!((number(&promoted.view()), promoted.health().synchronous), (2, None));
}

#[test]
fn a_member_that_joins_during_a_takeover_sees_the_epochs_after_the_last_checkpoint() {
    let site = Site::new(1);
    let network = Network::to(&site);
    let options = site.options().backup(network.backup(HOUR));
    Volume::create(site.dir("a"), &options).unwrap().close().unwrap();
    let volume = Volume::open(site.dir("a"), &options.stall_max(8 * SECOND)).unwrap();
    write(&volume, 1);
    network.cut(true);
    assert!(matches!(begin_commit(&volume, 2).unwrap().wait(), Err(WriteError::Unknown { .. })));
    drop(volume);

    let shown = Arc::<std::sync::OnceLock<u64>>::default();
    let bucket = {
        let shown = shown.clone();
        let dir = site.dir("a");
        let options = site.options().door(false);
        tap(&site.store, move |request, store| {
            if matches!(&request, Request::Create(name, _) if name.starts_with("log/")) {
                shown.get_or_init(|| number(&Volume::join(&dir, &options).unwrap().view()));
            }
            request.send(store)
        })
    };
    let backup = Backup::to(bucket).plain(true).synchronous(HOUR);
    let successor = Volume::open(site.dir("a"), &site.options().backup(backup)).unwrap();
    assert_eq!((shown.get(), number(&successor.view())), (Some(&1), 2));
}

#[test]
fn the_mode_changes_beside_a_writer_and_its_backup_and_later_writers_keep_it() {
    let site = Site::new(1);
    let bucket = Bucket::directory(site.dir("bucket")).unwrap();
    let backup = Backup::to(bucket.clone()).rpo(HOUR);
    let shipped = || number(&Archive::open(bucket.clone(), &site.options()).unwrap().view(None).unwrap());
    let set = |backup: Backup| set_commit_mode(site.dir("a"), &backup, &site.options()).unwrap();
    let volume = site.create_without_backup("a");
    let begun = Instant::now();
    std::thread::scope(|scope| {
        let outside = scope
            .spawn(|| quorate::backup::ship(site.dir("a"), &backup, &site.options(), || begun.elapsed() > PATIENCE));
        until(|| volume.health().backup.is_some_and(|backup| backup.shipped > Lsn(0)));
        write(&volume, 1);
        set(backup.clone().synchronous(HOUR));
        assert!(matches!(
            remote(outside.join().unwrap()),
            RemoteError::Synchronous { .. } | RemoteError::Outbid { .. }
        ));
    });
    write(&volume, 2);
    assert_eq!(shipped(), 2);
    set(backup.clone().synchronous(HOUR / 2));
    volume.close().unwrap();

    let volume = site.open("a", None);
    write(&volume, 3);
    assert_eq!((shipped(), volume.health().synchronous), (3, Some(HOUR / 2)));
    let clone = volume.view().clone_to(site.dir("clone"), &site.options()).unwrap();
    assert_eq!(clone.health().synchronous, None);
    set(backup.clone().asynchronous());
    write(&volume, 4);
    assert_eq!((shipped(), volume.health().synchronous), (3, None));
    volume.close().unwrap();
    set(backup.synchronous(HOUR));
    assert_eq!(shipped(), 4);
}

#[test]
fn a_commit_costs_one_write_and_a_request_that_hangs_is_sent_again() {
    let site = Site::new(1);
    let hangs = Arc::<AtomicBool>::default();
    let requests = Arc::<Mutex<Vec<Request>>>::default();
    let bucket = {
        let hangs = hangs.clone();
        let requests = requests.clone();
        tap(&site.store, move |request, store| {
            if matches!(&request, Request::Create(name, _) if name.starts_with("log/"))
                && hangs.swap(false, Ordering::SeqCst)
            {
                common::let_time_pass(2 * PATIENCE);
            }
            requests.lock().unwrap().push(request.clone());
            request.send(store)
        })
    };
    let backup = Backup::to(bucket).plain(true);
    let options = site.options().idle_after(HOUR).backup(backup.clone().synchronous(HOUR));
    let volume = Volume::create(site.dir("a"), &options).unwrap();
    requests.lock().unwrap().clear();
    (0..50).for_each(|number| write(&volume, number));
    let sent = std::mem::take(&mut *requests.lock().unwrap());
    // A renewal or an end marker may come in between. The reads depend on the time, so the simulation of sites counts them.
    let writes = sent.iter().filter(|request| matches!(request, Request::Create(..))).count();
    assert!((50..60).contains(&writes), "{writes}");

    set_commit_mode(site.dir("a"), &backup.synchronous(3 * SECOND), &site.options()).unwrap();
    hangs.store(true, Ordering::SeqCst);
    assert!(begin_commit(&volume, 50).unwrap().wait_for(PATIENCE / 2).unwrap());
}

#[test]
fn two_primaries_do_not_share_a_term_of_an_older_copy_of_the_bucket() {
    let site = Site::new(1);
    let options = site.options().idle_after(HOUR).backup(site.backup().synchronous(HOUR));
    Volume::create(site.dir("a"), &options).unwrap().close().unwrap();
    let older = site.store.with_objects(|all| all.clone());
    let old = Volume::open(site.dir("a"), &options).unwrap();
    site.store.with_objects(|all| *all = older);
    // A writer looks for an older copy after each pause of this length, and otherwise once a second.
    common::let_time_pass(SECOND / 4);
    let _new = Volume::follow(site.dir("b"), site.store.bucket(), &options).unwrap().promote(None).unwrap();
    begin_commit(&old, 1).and_then(|commit| commit.wait()).unwrap_err();
}

#[test]
fn forks_of_a_closed_volume_are_changed_and_shipped() {
    let site = Site::new(77);
    let options = site.options().backup(Network::to(&site).backup(HOUR));
    Volume::create(site.dir("a"), &options).unwrap().close().unwrap();
    let reader = Volume::open_read_only(site.dir("a"), &options).unwrap();
    for name in ["kept", "removed"] {
        reader.create_fork(name, None, &options).unwrap();
    }
    reader.remove_fork("removed", &options).unwrap();
    reader.reset_fork("kept", None, &options).unwrap();
    assert_eq!(site.archive().forks().unwrap(), ["kept"]);
}
