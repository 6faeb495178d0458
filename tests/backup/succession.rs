//! A restored volume continues its backup, or accepts no commits.

use super::synchronous::{Network, begin_commit};
use super::*;
use quorate::WriteError;

fn restore(site: &Site, at: Option<Lsn>, name: &str) {
    site.archive().restore(at.map(Into::into), site.dir(name)).unwrap().close().unwrap();
}

fn refusal(volume: &Volume) -> Option<RemoteError> {
    match begin_commit(volume, 99) {
        Err(WriteError::BackupRefused(why)) => Some(why),
        other => other.map(|_| None).unwrap(),
    }
}

fn newest(site: &Site) -> u64 {
    number(&site.archive().view(None).unwrap())
}

#[test]
fn a_restore_of_the_newest_state_continues_and_the_original_is_refused_afterward() {
    let site = Site::new(1);
    let original = site.create("a");
    write(&original, 1);
    original.close().unwrap();
    restore(&site, None, "b");
    let drill = site.open("b", site.backup().claim_wait(SECOND));
    assert!(matches!(refusal(&drill), Some(RemoteError::Diverged { .. })), "the original is still there");
    drop(drill);
    std::fs::rename(site.dir("a"), site.dir("far/away")).unwrap();
    let restored = site.open("b", site.backup().claim_wait(SECOND));
    write_shipped(&restored, 2);
    restored.close().unwrap();
    assert!(matches!(refusal(&site.open("far/away", site.backup())), Some(RemoteError::Diverged { .. })));
    assert_eq!(newest(&site), 2);
}

#[test]
fn an_idle_original_keeps_its_backup() {
    let site = Site::new(2);
    let original = site.create_lazy("a");
    write(&original, 1);
    original.close().unwrap();
    // The second original has a term of its own, and the first one has not.
    for (name, writes) in [("b", false), ("c", true)] {
        let original = Volume::open(site.dir("a"), &site.options().idle_after(HOUR).backup(site.backup())).unwrap();
        if writes {
            write_shipped(&original, 2);
        }
        restore(&site, None, name);
        let claims = || site.store.with_objects(|all| all.keys().filter(|name| name.starts_with("claim/")).count());
        let before = claims();
        let restored = site.open(name, site.backup().adopt(true));
        assert!(matches!(refusal(&restored), Some(RemoteError::InUse { .. })));
        assert_eq!(claims(), before + 2, "a question and its answer");
        write_shipped(&original, 3);
        assert_eq!(newest(&site), 3);
        original.close().unwrap();
    }
}

#[test]
fn a_volume_that_lacks_the_newest_state_is_readable_and_accepts_no_commit() {
    let site = Site::new(3);
    let original = site.create("a");
    let early = write_shipped(&original, 1);
    original.close().unwrap();
    ["copy", "image"].into_iter().for_each(|name| common::copy(&site.dir("a"), &site.dir(name)));
    let original = site.open("a", site.backup());
    write(&original, 2);
    original.close().unwrap();
    restore(&site, Some(early), "past");
    let other = site.create_without_backup("other");
    write(&other, 1);
    other.close().unwrap();
    for (name, advice) in [("past", "`Backup::adopt`"), ("copy", "is a copy of its files"), ("other", "another prefix")]
    {
        let volume = site.open(name, site.backup().claim_wait(SECOND));
        let why = refusal(&volume).unwrap().to_string();
        assert!(why.contains(advice) && number(&volume.view()) == 1, "{name}: {why}");
        volume.close().unwrap_err();
        write(&site.open(name, None), 3);
    }
    std::fs::remove_dir_all(site.dir("a")).and_then(|()| std::fs::rename(site.dir("image"), site.dir("a"))).unwrap();
    assert!(matches!(refusal(&site.open("a", site.backup())), Some(RemoteError::Behind { .. })));
    assert_eq!(newest(&site), 2);
}

#[test]
fn a_renamed_original_keeps_its_backup_from_a_copy() {
    let site = Site::new(4);
    let backup = || site.backup().claim_wait(3 * SECOND);
    let original = site.create("a");
    write_shipped(&original, 1);
    original.close().unwrap();
    common::copy(&site.dir("a"), &site.dir("copy"));
    let away = "far/".repeat(20) + "away";
    (0..1100).for_each(|n| std::fs::create_dir_all(site.dir("far").join(n.to_string())).unwrap());
    std::fs::create_dir_all(site.dir(&"far/".repeat(20))).unwrap();
    for (from, to) in [("a", "renamed"), ("renamed", &away)] {
        std::fs::rename(site.dir(from), site.dir(to)).unwrap();
        let copy = site.open("copy", backup());
        until(|| refusal(&copy).is_some());
        assert!(matches!(refusal(&copy), Some(RemoteError::Copied { .. })), "{to}");
    }
    let original = site.open(&away, backup());
    write_shipped(&original, 2);
    original.close().unwrap();
    assert_eq!(newest(&site), 2);
}

#[test]
fn an_unreachable_bucket_stops_no_commit_until_it_turns_out_to_have_another_owner() {
    let site = Site::new(4);
    let network = Network::to(&site);
    let options = site.options().backup(Backup::to(network.bucket.clone()).plain(true).rpo(SECOND));
    let original = Volume::create(site.dir("a"), &options).unwrap();
    write_shipped(&original, 1);
    network.cut(true);
    restore(&site, None, "b");
    let restored = site.open("b", site.backup().claim_wait(SECOND).adopt(true));
    write_shipped(&restored, 2);
    write(&original, 3);
    network.cut(false);
    until(|| refusal(&original).is_some());
    assert_eq!(newest(&site), 2);
}
