//! A program starts on new disks, while its bucket holds the backup from the old ones.

use super::tap::{refused, tap};
use super::*;
use quorate::backup::Bucket;
use quorate::{ErrorKind, OpenError, Store, StoreError};

type Start = fn(PathBuf, &Options) -> Result<(), StoreError>;

/// Each call that may create a volume.
const STARTS: [Start; 7] = [
    |at, options| Ok(Volume::create(at, options).map(drop)?),
    |at, options| Ok(Volume::open_or_create(at, options).map(drop)?),
    |at, options| Ok(Volume::join_or_create(at, options).map(drop)?),
    |_, options| Ok(Volume::temporary_with(options).map(drop)?),
    |at, options| Store::create(at, options).map(drop),
    |at, options| Store::open_or_create(at, options).map(drop),
    |at, options| Store::join_or_create(at, options).map(drop),
];

fn site_with_backup() -> Site {
    let site = Site::new(1);
    let volume = site.create("old");
    write(&volume, 7);
    volume.close().unwrap();
    site
}

fn is_empty(directory: PathBuf) -> bool {
    std::fs::read_dir(directory).unwrap().next().is_none()
}

#[test]
fn no_volume_is_created_beside_a_backup_and_the_restore_works() {
    let site = site_with_backup();
    // These two settings are for volumes that have data.
    let options = site.options().backup(site.backup().adopt(true).anew(true));
    for (number, start) in STARTS.into_iter().enumerate() {
        let error = start(site.dir("new"), &options).unwrap_err();
        assert!(matches!(error, StoreError::Open(OpenError::BackupExists { .. })), "{number}: {error}");
        assert!(error.to_string().contains("`Archive::restore`") && is_empty(site.dir("new")), "{number}: {error}");
    }
    let synchronous = site.options().backup(site.backup().synchronous(HOUR));
    assert!(matches!(Volume::open_or_create(site.dir("new"), &synchronous), Err(OpenError::BackupExists { .. })));
    assert!(matches!(Volume::create(site.dir("old"), &options), Err(OpenError::NotEmpty(_))));

    site.archive().restore(None, site.dir("new")).unwrap().close().unwrap();
    let volume = Volume::open_or_create(site.dir("new"), &site.options().backup(site.backup().adopt(true))).unwrap();
    assert_eq!(number(&volume.view()), 7);
    volume.close().unwrap();
}

#[test]
fn a_volume_that_was_created_without_its_backup_is_checked_at_its_first_use() {
    let site = site_with_backup();
    site.create_without_backup("new").close().unwrap();
    let opened = Volume::open(site.dir("new"), &site.options().backup(site.backup()));
    assert!(matches!(opened, Err(OpenError::BackupExists { .. })), "{opened:?}");
}

#[test]
fn a_store_is_checked_until_it_has_data() {
    let site = site_with_backup();
    let options = site.options().backup(site.backup());
    let table = quorate::Table::<u64, u64>::new("table");
    let change = |change: &dyn Fn(&quorate::WriteTxn) -> Result<(), StoreError>| {
        let store = Store::open_or_create(site.dir("new"), &site.options()).unwrap();
        store.update(change).unwrap().1.wait().unwrap();
        store.close().unwrap();
    };
    let check_refused = || {
        let opened = Store::open_or_create(site.dir("new"), &options).map(drop);
        for error in [opened, Store::join(site.dir("new"), &options).map(drop)].map(Result::unwrap_err) {
            assert!(matches!(error, StoreError::Open(OpenError::BackupExists { .. })), "{error}");
        }
    };
    change(&|_| Ok(()));
    check_refused();
    // A query on a new SQLite database leaves such a file.
    change(&|txn| txn.file("empty").map(drop).and(txn.table(table).map(drop)));
    check_refused();
    change(&|txn| txn.table(table)?.insert(1, 1));
    assert_eq!(Store::open(site.dir("new"), &options).unwrap().read().unwrap().files().unwrap().len(), 1);
}

#[cfg(feature = "encrypt")]
#[test]
fn a_key_service_that_fails_once_does_not_skip_the_check() {
    use quorate::{KeyFault, KeyProvider, KeyUse, Keys, Secret};
    use std::sync::atomic::{AtomicBool, Ordering};

    struct FailsOnce(AtomicBool);

    impl KeyProvider for FailsOnce {
        fn id(&self) -> String {
            "service".into()
        }

        fn wrap(&self, _: &KeyUse, key: &[u8; 32]) -> Result<Vec<u8>, KeyFault> {
            Ok(key.into())
        }

        fn unwrap(&self, _: &KeyUse, wrapped: &[u8]) -> Result<Secret, KeyFault> {
            if self.0.swap(false, Ordering::SeqCst) {
                return Err(KeyFault::Unavailable("down".into()));
            }
            Ok(Secret::new(wrapped.try_into().unwrap()))
        }
    }

    let site = site_with_backup();
    let service = Arc::new(FailsOnce(AtomicBool::new(false)));
    let options = site.options().keys(Keys::provider(service.clone()));
    let store = Store::create(site.dir("new"), &options).unwrap();
    store.update(|txn| txn.file("empty").map(drop)).unwrap().1.wait().unwrap();
    store.close().unwrap();
    service.0.store(true, Ordering::SeqCst);
    let opened = Store::open(site.dir("new"), &options.backup(site.backup()));
    assert!(matches!(opened, Err(StoreError::Open(OpenError::BackupExists { .. }))), "{opened:?}");
}

#[test]
fn a_volume_with_two_pages_of_another_program_is_no_empty_store() {
    let site = site_with_backup();
    let volume = site.create_without_backup("new");
    let mut mtr = volume.begin();
    mtr.alloc().unwrap();
    mtr.commit().unwrap().wait().unwrap();
    write(&volume, 8);
    volume.close().unwrap();
    let opened = Store::open(site.dir("new"), &site.options().backup(site.backup()));
    assert!(matches!(opened, Err(StoreError::NoStore)), "{opened:?}");
}

#[test]
fn a_volume_that_starts_empty_beside_a_backup_accepts_no_commit() {
    let site = site_with_backup();
    let options = site.options().backup(site.backup().start_empty(true));
    let volume = Volume::open_or_create(site.dir("new"), &options).unwrap();
    let refused = super::synchronous::begin_commit(&volume, 8).unwrap_err();
    assert!(matches!(refused, quorate::WriteError::BackupRefused(RemoteError::OtherVolume { .. })), "{refused}");
    assert_eq!(volume.close().unwrap_err().kind(), ErrorKind::Unavailable);
    assert_eq!(number(&site.archive().view(None).unwrap()), 7);
}

#[test]
fn a_bucket_that_cannot_be_read_refuses_a_creation_but_no_open() {
    let site = site_with_backup();
    let denied = tap(&site.store, |_, _| refused());
    let without_disk = Bucket::directory(site.root.path().join("disk/bucket")).unwrap();
    let link = site.root.path().join("link");
    std::os::unix::fs::symlink("disk/bucket", &link).unwrap();
    for bucket in [denied, without_disk, Bucket::directory(link).unwrap()] {
        if bucket.name() != site.store.bucket().name() {
            quorate::backup::stop(site.dir("old"), &site.options().backup(site.backup())).unwrap();
        }
        let options = site.options().stall_max(SECOND).backup(Backup::to(bucket).plain(true));
        for start in STARTS {
            let error = start(site.dir("new"), &options).unwrap_err();
            assert!(error.kind() == ErrorKind::Unavailable && is_empty(site.dir("new")), "{error}");
        }
        assert_eq!(number(&Volume::open_or_create(site.dir("old"), &options).unwrap().view()), 7);
    }
}
