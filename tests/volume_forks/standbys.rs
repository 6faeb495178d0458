//! A former writer keeps its named forks when it becomes a standby, or is refused.

use crate::common::{self, PATIENCE};
use quorate::backup::{Backup, BackupError, Bucket, switch_over};
use quorate::{Event, Keys, OpenError, Options, PageCommit, PageId, Placement, Secret, Volume};
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

const HOUR: Duration = Duration::from_secs(3600);

/// A backup that ships only when it is waited for.
fn lazy_backup(dir: &Path) -> (Bucket, Backup) {
    let bucket = Bucket::url(&format!("file://{}", dir.join("bucket").display())).unwrap();
    (bucket.clone(), Backup::to(bucket).plain(true).rpo(HOUR))
}

fn place(dir: &Path, name: &str) -> Placement {
    std::fs::create_dir(dir.join(name)).unwrap();
    Placement::from(dir.join(name))
}

fn write(volume: &Volume, byte: u8) -> PageCommit {
    let mut mtr = volume.begin();
    mtr.patch(PageId::ROOT, 0, &[byte]);
    let commit = mtr.commit().unwrap();
    commit.wait().unwrap();
    commit
}

#[test]
fn a_former_writer_follows_only_with_forks_that_the_bucket_holds() {
    for keys in [None, Some(Keys::secret(Secret::new(&[1; 32])))] {
        let dir = common::in_memory();
        let (near, far) = (place(dir.path(), "near"), place(dir.path(), "far"));
        let (bucket, backup) = lazy_backup(dir.path());
        let options = super::options().idle_after(HOUR).keys(keys.clone());
        let follow = |at: &Placement| Volume::follow(at.clone(), bucket.clone(), &options.clone().destroy(true));
        let in_fork = |at: &Placement, name| {
            let fork = Volume::open_read_only(at.fork(name).unwrap(), &options).unwrap();
            fork.view().read(PageId::ROOT).unwrap()[0]
        };
        let is_blamed = Arc::new(AtomicBool::new(false));
        let blamed = is_blamed.clone();
        let note = move |event: &Event| _ = blamed.fetch_or(matches!(event, Event::BackupFailed), Ordering::SeqCst);
        let shipping = options.clone().backup(backup.clone()).on_event(note);
        let old = Volume::create(near.clone(), &shipping).unwrap();
        drop(write(&old, 1));
        old.create_fork("shipped", None).unwrap();
        write(&old, 2).wait_shipped(PATIENCE).unwrap();
        old.close().unwrap();
        let old = Volume::open(near.clone(), &options).unwrap();
        let new = follow(&far).unwrap().promote(None).unwrap();
        old.create_fork("unshipped", None).unwrap();
        old.close().unwrap();
        let old = Volume::open(near.clone(), &shipping).unwrap();
        assert!(old.sync().wait_shipped(PATIENCE).is_err());
        drop(old);
        assert!(!is_blamed.load(Ordering::SeqCst), "a fence is no fault of the bucket");

        let Err(BackupError::Open(OpenError::ForksAtRisk(names))) = follow(&near) else { panic!("it follows") };
        assert_eq!(names, ["unshipped"]);
        assert_eq!([in_fork(&near, "shipped"), in_fork(&near, "unshipped")], [1, 2]);
        let fenced = Volume::open_read_only(near.clone(), &options).unwrap();
        names.iter().for_each(|name| fenced.remove_fork(name, &options).unwrap());
        assert!(fenced.remove_fork("unshipped", &options).is_err(), "only its pin is left, and that stays");
        let last = write(&new, 3);
        last.wait_shipped(PATIENCE).unwrap();
        assert!(
            follow(&near)
                .unwrap()
                .wait(PATIENCE, |health| health.lsn >= last.lsn() && health.level.is_some() && health.bytes_left == 0)
        );
        assert_eq!(in_fork(&near, "shipped"), 1);

        // A switch discards nothing, so all forks stay.
        new.create_fork("switched", None).unwrap();
        new.close().unwrap();
        switch_over(far.clone(), &backup, &options).unwrap();
        follow(&far).unwrap().promote(None).unwrap().close().unwrap();
        assert_eq!(in_fork(&far, "switched"), 3);
    }
}

#[test]
fn a_writer_that_was_taken_over_names_that_as_the_end_of_its_backup() {
    let dir = common::dir();
    let (at, options) = (place(dir.path(), "db"), Options::default().idle_after(HOUR));
    let old = Volume::create(at.clone(), &options.clone().backup(lazy_backup(dir.path()).1)).unwrap();
    write(&old, 1).wait_shipped(PATIENCE).unwrap();
    let unshipped = write(&old, 2);
    let _new = Volume::take_over(at, &options).unwrap();
    assert!(old.begin().commit().and_then(|commit| commit.wait()).is_err());
    let why = unshipped.wait_shipped(PATIENCE).unwrap_err().to_string();
    assert!(why.contains("another process has taken over"), "{why}");
}
