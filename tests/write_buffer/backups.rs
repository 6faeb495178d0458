//! Backups and standbys.

use super::*;
use quorate::backup::{Archive, Backup};
use quorate::sim::SimulatedStore;

#[test]
fn a_journal_of_many_commits_comes_from_a_bucket_in_few_requests() {
    let dir = common::dir();
    let bucket = SimulatedStore::new(1);
    let backup = Backup::to(bucket.bucket()).plain(true).claim_wait(PATIENCE);
    let store = Store::create(dir.path(), &options(LARGE).backup(backup)).unwrap();
    let commits: Vec<Commit> = (0..3000).map(|key| store.insert(WIDE, key, &[1; 50][..]).unwrap()).collect();
    let end = commits[2999].lsn();
    store.volume().sync().wait_shipped(PATIENCE).unwrap();
    store.close().unwrap();
    let view = Archive::open(bucket.bucket(), &options(LARGE)).unwrap().view(Some(end.into())).unwrap();
    let before = bucket.calls().reads;
    assert_eq!(ReadTxn::of(view).unwrap().table(WIDE).unwrap().iter().map(Result::unwrap).count(), 3000);
    let reads = bucket.calls().reads - before;
    assert!(reads < 300, "{reads} requests");
}

#[test]
fn a_journal_is_read_from_a_bucket_restored_and_promoted() {
    let [dir, restored, far] = [(); 3].map(|()| common::dir());
    let bucket = SimulatedStore::new(1);
    let poll = Duration::from_millis(20);
    let options = options(LARGE).poll(poll, poll);
    let backup = Backup::to(bucket.bucket()).plain(true).claim_wait(PATIENCE);
    let volume = Volume::create(dir.path(), &options.clone().backup(backup)).unwrap();
    let first = leave_journal(&volume);
    let middle = volume.view().lsn();
    volume.sync().wait_shipped(PATIENCE).unwrap();
    let standby = Volume::follow(far.path(), bucket.bucket(), &options).unwrap();
    let member = Store::join(far.path(), &options).unwrap();
    assert_eq!(verified(&member.read_at_least(middle, PATIENCE).unwrap()), first);
    let last = leave_journal(&volume);
    let end = volume.view().lsn();
    volume.sync().wait_shipped(PATIENCE).unwrap();
    assert_eq!(verified(&member.read_at_least(end, PATIENCE).unwrap()), last);

    let archive = Archive::open(bucket.bucket(), &options).unwrap();
    assert_eq!(verified(&ReadTxn::of(archive.view(None).unwrap()).unwrap()), last);
    assert_eq!(verified(&ReadTxn::of(archive.view(Some(middle.into())).unwrap()).unwrap()), first);
    let restored = archive.restore(Some(middle.into()), restored.path()).unwrap();
    for (volume, last) in [(restored, first), (standby.promote(None).unwrap(), last)] {
        assert!(has_journal(volume.view()));
        let store = Store::over(volume).unwrap();
        commit_all(&store, last + 1..=last + 3);
        assert_eq!(verified(&store.read().unwrap()), last + 3);
        store.wait_freed().unwrap();
        assert_eq!(verified(&store.read().unwrap()), last + 3);
    }
}
