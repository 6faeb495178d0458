//! The steps that a person takes on a bad day cost no data.

use super::{command, ok, refuses, run, text};
use crate::common::{self, Child, until};
use std::fs;
use std::path::{Path, PathBuf};

/// A volume `db` with a fork, a backup in `bucket` and a standby `far`, the bucket's URL, and the path of each name.
fn sites() -> (tempfile::TempDir, String, impl Fn(&str) -> String) {
    let dir = common::dir();
    let root = dir.path().to_path_buf();
    let at = move |name: &str| text(&root.join(name)).to_string();
    let url = format!("file://{}", at("bucket"));
    ok(&["create", &at("db")]);
    ok(&["put", &at("db"), "t", "k", "shipped"]);
    ok(&["fork", &at("db"), "trial"]);
    ok(&["backup", "run", &at("db"), &url, "--once"]);
    ok(&["follow", &at("far"), "--from", &url, "--once"]);
    (dir, url, at)
}

fn value(place: &[&str]) -> String {
    ok(&[&["get", place[0], "t", "k"], &place[1..]].concat()).trim().into()
}

fn log_objects(below: &str) -> Vec<PathBuf> {
    let is_log = |path: &PathBuf| text(path).contains("/log/") && fs::read(path).unwrap().starts_with(b"QUORPIEC");
    common::bytes_below(Path::new(below)).into_keys().filter(is_log).collect()
}

fn switch(volume: &str) -> String {
    super::json(&ok(&["switch", volume, "--json"]))["switched"].to_string()
}

#[test]
fn a_copy_cannot_take_the_backup_and_a_moved_volume_keeps_it() {
    let (_dir, url, at) = sites();
    common::copy(Path::new(&at("db")), Path::new(&at("copy")));
    for fork in [&[][..], &["--fork", "trial"]] {
        ok(&[&["put", &at("copy"), "t", "k", "of the copy"], fork].concat());
    }
    let before = common::bytes_below(Path::new(&at("bucket")));
    for flags in [&["--once"][..], &["--once", "--anew"], &[]] {
        refuses(&[&["backup", "run", &at("copy"), &url], flags].concat(), &[&at("db"), "is a copy of its files"]);
    }
    refuses(&["backup", "status", &at("copy")], &["is a copy of its files"]);
    ok(&["backup", "stop", &at("copy")]);
    assert!(common::bytes_below(Path::new(&at("bucket"))) == before);

    fs::create_dir(at("other")).and_then(|()| fs::rename(at("db"), at("other/db"))).unwrap();
    ok(&["backup", "run", &at("other/db"), &url, "--once"]);
    let disks = ["a", "b", "c"].map(&at);
    disks.iter().for_each(|disk| fs::create_dir(disk).unwrap());
    ok(&["move", &at("other/db"), &disks.join(",")]);
    fs::remove_dir_all(at("other")).unwrap();
    ok(&["backup", "run", &disks.join(","), &url, "--once"]);
    let copies = ["a2", "b2", "c2"].map(&at);
    disks.iter().zip(&copies).for_each(|(disk, copy)| common::copy(Path::new(disk), Path::new(copy)));
    refuses(&["backup", "run", &copies.join(","), &url, "--once"], &["is a copy of its files"]);
    assert_eq!([value(&[&url]), value(&[&url, "--fork", "trial"])], ["shipped"; 2]);

    ok(&["backup", "run", &at("copy"), &url, "--once", "--adopt"]);
    assert_eq!([value(&[&url]), value(&[&url, "--fork", "trial"])], ["of the copy"; 2]);
}

#[test]
fn a_volume_that_mv_takes_to_another_file_system_and_back_keeps_its_backup() {
    let (_dir, url, at) = sites();
    let memory = tempfile::tempdir_in("/dev/shm").unwrap();
    let (db, there) = (at("db"), format!("{}/db", text(memory.path())));
    let mv =
        |from: &str, to: &str| assert!(std::process::Command::new("mv").args([from, to]).status().unwrap().success());
    let ship = |volume: &str, new: &str| {
        for fork in [&[][..], &["--fork", "trial"]] {
            ok(&[&["put", volume, "t", "k", new, "--allow-volatile"], fork].concat());
        }
        ok(&["backup", "run", volume, &url, "--once", "--allow-volatile"]);
        assert_eq!([value(&[&url]), value(&[&url, "--fork", "trial"])], [new; 2]);
    };
    common::copy(Path::new(&db), Path::new(&at("stale")));
    ship(&db, "before");
    mv(&db, &there);
    refuses(&["backup", "run", &at("stale"), &url, "--once"], &["older copy"]);
    for check in ["status", "verify", "drill"] {
        refuses(&["backup", check, &at("stale")], &["older copy"]);
    }
    ship(&there, "there");
    mv(&there, &db);
    ship(&db, "back");
    mv(&db, &there);
    mv(&there, &db);
    ship(&db, "in its old place");
}

#[test]
fn a_running_backup_is_not_adopted_and_ends_well_after_a_switch() {
    let (_dir, url, at) = sites();
    let mut backup = Child::spawn(&mut command(&["backup", "run", &at("db"), &url, "--rpo", "1s"]));
    ok(&["put", &at("db"), "t", "k", "live"]);
    until(|| value(&[&url]) == "live");
    ok(&["restore", &url, &at("drill")]);
    refuses(&["backup", "run", &at("drill"), &url, "--once", "--adopt"], &["in use"]);
    ok(&["put", &at("db"), "t", "k", "last"]);
    refuses(&["switch", &at("db"), &format!("file://{}", at("other"))], &["would miss the last commits"]);
    ok(&["promote", &at("far"), "--end", &switch(&at("db"))]);
    assert!(backup.wait().success());
    assert_eq!(value(&[&at("far")]), "last");
    ok(&["follow", &at("db"), "--from", &url, "--once"]);
}

#[test]
fn follow_discards_commits_only_with_destroy() {
    for fork in [&[][..], &["--fork", "trial"]] {
        let (_dir, url, at) = sites();
        ok(&[&["put", &at("db"), "t", "k", "only here"], fork].concat());
        ok(&["promote", &at("far")]);
        refuses(&["follow", &at("db"), "--from", &url, "--once"], &["does not continue", "--destroy"]);
        assert_eq!(value(&[&[&*at("db")], fork].concat()), "only here");
        ok(&["follow", &at("db"), "--from", &url, "--once", "--destroy"]);
        assert_eq!(value(&[&[&*at("db")], fork].concat()), "shipped");
    }
}

#[test]
fn a_standby_keeps_the_commits_that_an_adoption_cuts_off() {
    let (_dir, url, at) = sites();
    ok(&["restore", &url, &at("older")]);
    ok(&["put", &at("db"), "t", "k", "later"]);
    ok(&["backup", "run", &at("db"), &url, "--once"]);
    ok(&["follow", &at("far"), "--from", &url, "--once"]);
    ok(&["backup", "run", &at("older"), &url, "--once", "--adopt"]);
    refuses(&["follow", &at("far"), "--from", &url, "--once"], &["does not continue"]);
    refuses(&["promote", &at("far")], &["does not continue", "--force"]);
    common::copy(Path::new(&at("far")), Path::new(&at("forced")));
    ok(&["promote", &at("forced"), "--force"]);
    assert_eq!([value(&[&at("far")]), value(&[&at("forced")])], ["later"; 2]);
    ok(&["follow", &at("far"), "--from", &url, "--once", "--destroy"]);
    assert_eq!(value(&[&at("far")]), "shipped");
}

/// Damages all `copies` of the record that has `text`.
fn damage(volume: &str, text: &str, copies: usize) {
    use std::os::unix::fs::FileExt;
    let mut damaged = 0;
    for file in common::bytes_below(Path::new(volume)).into_keys() {
        for (offset, bytes) in common::data(&file).1 {
            if let Some(n) = bytes.windows(text.len()).position(|found| found == text.as_bytes()) {
                fs::File::options().write(true).open(&file).unwrap().write_all_at(b"?", offset + n as u64).unwrap();
                damaged += 1;
            }
        }
    }
    assert_eq!(damaged, copies);
}

#[test]
fn a_promotion_without_the_bucket_is_refused_if_only_the_bucket_has_older_log() {
    for fork in [&[][..], &["--fork", "trial"]] {
        let (_dir, url, at) = sites();
        ok(&[&["put", &at("db"), "t", "k", "checkpointed"], fork].concat());
        ok(&["backup", "run", &at("db"), &url, "--once"]);
        ok(&["follow", &at("far"), "--from", &url, "--once"]);
        damage(&at("far"), "checkpointed", 6);
        let why = if fork.is_empty() { "would drop the commits" } else { "could not be promoted: trial" };
        let refused = run(&["promote", &at("far"), "--force"]);
        assert!(refused.code != 0 && refused.err.contains(why), "{}", refused.err);
        assert_eq!(value(&[&[&*at("far")], fork].concat()), "checkpointed");
    }
}

#[test]
fn a_standby_without_its_manifest_says_how_to_fetch_it() {
    use std::os::unix::fs::FileExt;
    let (_dir, url, at) = sites();
    let log = ok(&["log", &at("far")]);
    let manifest = log.lines().rfind(|line| line.contains(" manifest")).unwrap().split_whitespace().next().unwrap();
    let is_own_log = |file: &PathBuf| file.ends_with("seg-00000000") && !text(file).contains("trial");
    for file in common::bytes_below(Path::new(&at("far"))).into_keys().filter(is_own_log) {
        let file = fs::File::options().write(true).open(&file).unwrap();
        file.write_all_at(b"????", manifest.parse::<u64>().unwrap() + 100).unwrap();
    }
    refuses(&["promote", &at("far")], &[&format!("`quorate follow VOLUME --from {url} --once`")]);
    ok(&["follow", &at("far"), "--from", &url, "--once"]);
    ok(&["promote", &at("far")]);
    assert_eq!(value(&[&at("far")]), "shipped");
}

#[test]
#[cfg(feature = "encrypt")]
fn a_refused_upload_of_the_whole_volume_leaves_the_backup_as_it_was() {
    let (_dir, url, at) = sites();
    let (db, key) = (at("db"), at("key"));
    ok(&["key", "new", &key]);
    ok(&["key", "set", &db, &key]);
    refuses(&["backup", "run", &db, &format!("file://{}", at("second")), "--once", "--key", &key], &["not encrypted"]);
    refuses(&["backup", "run", &db, &url, "--once", "--anew", "--key", &key], &["not encrypted"]);
    let options = quorate::Options::default().keys(quorate::Keys::file(&key));
    let backup = quorate::Volume::open_read_only(&db, &options).unwrap().health().backup.unwrap();
    assert_eq!(backup.bucket, url);
    ok(&["backup", "run", &db, &url, "--once", "--key", &key]);
}

#[test]
#[cfg(feature = "encrypt")]
fn no_fork_in_the_backup_opens_while_its_parent_gets_the_first_key() {
    use quorate::{KeyFault, KeyProvider, KeyUse, Keys, OpenError, Placement, Secret, Volume};
    /// Tries to open the fork when it is first asked to wrap a data key.
    struct Intruder(Placement, std::sync::OnceLock<Result<(), OpenError>>);
    impl KeyProvider for Intruder {
        fn id(&self) -> String {
            "intruder".into()
        }
        fn wrap(&self, _: &KeyUse, key: &[u8; 32]) -> Result<Vec<u8>, KeyFault> {
            self.1.get_or_init(|| Volume::open(self.0.clone(), &Default::default()).map(drop));
            Ok(key.to_vec())
        }
        fn unwrap(&self, _: &KeyUse, wrapped: &[u8]) -> Result<Secret, KeyFault> {
            Ok(Secret::new(&wrapped.try_into().unwrap()))
        }
    }
    let (_dir, url, at) = sites();
    let volume = Volume::open(at("db"), &Default::default()).unwrap();
    ok(&["backup", "run", &at("db"), &url, "--once"]);
    let intruder = std::sync::Arc::new(Intruder(Placement::from(at("db")).fork("trial").unwrap(), Default::default()));
    volume.rekey(Keys::provider(intruder.clone())).unwrap();
    assert!(matches!(intruder.1.get(), Some(Err(OpenError::Locked { .. }))), "{:?}", intruder.1);
}

#[test]
fn a_volume_in_use_changes_its_bucket_before_its_commit_mode() {
    let (_dir, _url, at) = sites();
    let _writer = quorate::Volume::open(at("db"), &Default::default()).unwrap();
    let (db, second) = (at("db"), format!("backup=file://{}", at("second")));
    refuses(&["settings", &db, &second, "backup-sync=on"], &["first set `backup=URL` alone"]);
    ok(&["settings", &db, &second]);
    ok(&["settings", &db, "backup-sync=on"]);
}

#[test]
fn nobody_is_fenced_if_neither_the_standby_nor_the_bucket_has_a_record() {
    for is_planned in [true, false] {
        let (_dir, url, at) = sites();
        ok(&["put", &at("db"), "t", "k", "checkpointed"]);
        ok(&["put", &at("db"), "t", "other", "later"]);
        ok(&["backup", "run", &at("db"), &url, "--once"]);
        ok(&["put", &at("db"), "t", "other", "last"]);
        ok(&["backup", "run", &at("db"), &url, "--once"]);
        let (far, end) = (at("far"), is_planned.then(|| switch(&at("db"))));
        let promote = [&["promote", &far][..], &Vec::from_iter(end.iter().flat_map(|end| ["--end", end]))].concat();
        ok(&["follow", &far, "--from", &url, "--once"]);
        damage(&far, "checkpointed", 6);
        damage(&at("bucket"), "checkpointed", 1);
        refuses(&promote, &["the bucket lacks it too", "--anew"]);
        ok(&["backup", "run", &at("db"), &url, "--once", "--anew"]);
        ok(&promote);
        assert_eq!(value(&[&far]), "checkpointed");
    }
}

#[test]
fn a_standby_is_not_promoted_while_its_primary_ships_to_another_bucket() {
    let (_dir, url, at) = sites();
    ok(&["backup", "run", &at("db"), &format!("file://{}", at("second")), "--once"]);
    refuses(&["promote", &at("far")], &["has left this bucket"]);
    ok(&["backup", "run", &at("db"), &url, "--once"]);
    ok(&["promote", &at("far")]);
}

#[test]
fn a_standby_of_a_single_run_is_not_promoted_once_the_running_backup_has_gone_on() {
    let (_dir, url, at) = sites();
    let (db, second) = (at("db"), format!("file://{}", at("second")));
    let _running = Child::spawn(&mut command(&["backup", "run", &db, &url, "--rpo", "1s"]));
    let put = |new| {
        ok(&["put", &db, "t", "k", new]);
        until(|| value(&[&url]) == new);
    };
    put("before");
    ok(&["backup", "run", &db, &second, "--once"]);
    ok(&["follow", &at("near"), "--from", &second, "--once"]);
    put("after");
    let has_left = |url: &str| {
        let sites = quorate::backup::Sites::read(&quorate::backup::Bucket::url(url).unwrap()).unwrap();
        sites.records.iter().any(|record| record.has_left)
    };
    until(|| has_left(&second) && !has_left(&url));
    refuses(&["promote", &at("near")], &["has left this bucket"]);
    ok(&["promote", &at("far")]);
}

#[test]
fn a_replaced_primary_is_fenced_when_it_turns_to_another_bucket() {
    let (_dir, url, at) = sites();
    ok(&["promote", &at("far")]);
    refuses(&["backup", "run", &at("db"), &format!("file://{}", at("second")), "--once"], &["demoted", &url]);
    for fork in [&[][..], &["--fork", "trial"]] {
        refuses(&[&["put", &at("db"), "t", "k", "lost"], fork].concat(), &["demoted", &url]);
    }
    ok(&["follow", &at("db"), "--from", &url, "--once"]);
}

/// Runs `work` while the directory `path` is gone.
fn while_away<R>(path: &str, work: impl FnOnce() -> R) -> R {
    let away = format!("{path}.away");
    std::fs::rename(path, &away).unwrap();
    let result = work();
    std::fs::rename(&away, path).unwrap();
    result
}

#[test]
fn a_bucket_that_was_away_when_the_backup_left_is_told_by_a_later_run() {
    for (is_stopped, is_promoted_first) in [(false, false), (false, true), (true, false), (true, true)] {
        let (_dir, url, at) = sites();
        let (db, [second, third]) = (at("db"), ["second", "third"].map(|name| format!("file://{}", at(name))));
        while_away(&at("bucket"), || {
            let (stop, run) = (vec!["backup", "stop", &db, "--force"], vec!["backup", "run", &db, &second, "--once"]);
            ok(&if is_stopped { stop } else { run });
            ok(&["backup", "run", &db, &third, "--once"]);
            assert!(ok(&["backup", "status", &db]).contains(&format!("{url} has not answered since")));
        });
        ok(&["put", &db, "t", "k", "later"]);
        if is_promoted_first {
            ok(&["promote", &at("far")]);
            assert!(has_condition(&db, "volume_fenced"));
            refuses(
                &if is_stopped { vec!["backup", "stop", &db] } else { vec!["backup", "run", &db, &third, "--once"] },
                &["demoted", &url],
            );
            for fork in [&[][..], &["--fork", "trial"]] {
                refuses(&[&["put", &db, "t", "k", "lost"], fork].concat(), &["demoted", &url]);
            }
            assert_eq!(value(&[&db]), "later");
            refuses(&["follow", &db, "--from", &url, "--once"], &["--destroy"]);
            ok(&["follow", &db, "--from", &url, "--once", "--destroy"]);
        } else {
            ok(&["backup", "run", &db, &third, "--once"]);
            assert!(!ok(&["backup", "status", &db]).contains(&url));
            refuses(&["promote", &at("far")], &["has left this bucket"]);
        }
    }
}

fn has_condition(volume: &str, name: &str) -> bool {
    let health = quorate::Volume::open_read_only(volume, &Default::default()).unwrap().health();
    health.conditions.iter().any(|condition| condition.name == name)
}

#[test]
fn nothing_else_at_its_place_passes_for_a_former_bucket() {
    let (_dir, url, at) = sites();
    let (db, second) = (at("db"), format!("file://{}", at("second")));
    while_away(&at("bucket"), || {
        std::fs::create_dir(at("bucket")).unwrap();
        ok(&["backup", "run", &db, &second, "--once"]);
        refuses(&["backup", "run", &db, &url, "--once"], &["--anew"]);
        ok(&["create", &at("other")]);
        ok(&["put", &at("other"), "t", "k", "other"]);
        ok(&["backup", "run", &at("other"), &url, "--once"]);
        ok(&["follow", &at("next"), "--from", &url, "--once"]);
        ok(&["promote", &at("next")]);
        ok(&["backup", "run", &db, &second, "--once"]);
        ok(&["put", &db, "t", "k", "later"]);
        std::fs::remove_dir_all(at("bucket")).unwrap();
    });
    ok(&["backup", "run", &db, &second, "--once"]);
    refuses(&["promote", &at("far")], &["has left this bucket"]);
}

#[test]
fn a_successor_tells_the_former_bucket_of_its_predecessor_or_is_fenced_by_it() {
    for is_promoted_first in [false, true] {
        let (_dir, url, at) = sites();
        let (near, second) = (at("near"), format!("file://{}", at("second")));
        while_away(&at("bucket"), || {
            ok(&["backup", "run", &at("db"), &second, "--once"]);
            ok(&["follow", &near, "--from", &second, "--once"]);
            ok(&["promote", &near]);
        });
        let run = ["backup", "run", &near, &second, "--once"];
        if is_promoted_first {
            ok(&["promote", &at("far")]);
            refuses(&run, &["demoted", &url]);
        } else {
            ok(&run);
            refuses(&["promote", &at("far")], &["has left this bucket"]);
            // A standby that was told, and is promoted all the same, fences nobody.
            let primary = super::json(&ok(&["info", &at("db"), "--json"]))["volume"].clone();
            ok(&["forget", &at("far"), "--site", primary.as_str().unwrap()]);
            ok(&["promote", &at("far")]);
            ok(&run);
        }
    }
}

#[test]
fn a_running_program_tells_its_former_bucket_once_that_is_back_or_is_fenced_by_it() {
    use quorate::backup::{Backup, Bucket, Sites};
    const TABLE: quorate::Table<&str, &str> = quorate::Table::new("t");
    for is_promoted in [false, true] {
        let (_dir, url, at) = sites();
        let second = format!("file://{}", at("second"));
        let options = quorate::Options::default().backup(Backup::to(Bucket::url(&second).unwrap()));
        while_away(&at("bucket"), || ok(&["backup", "run", &at("db"), &second, "--once"]));
        if is_promoted {
            ok(&["promote", &at("far")]);
        }
        let store = while_away(&at("bucket"), || {
            let store = quorate::Store::open(at("db"), &options).unwrap();
            store.insert(TABLE, "k", "later").unwrap().wait().unwrap();
            until(|| value(&[&second]) == "later");
            store
        });
        if is_promoted {
            until(|| store.volume().health().condition(quorate::ConditionKind::VolumeFenced).is_some());
            assert!(store.insert(TABLE, "k", "lost").map_or(true, |commit| commit.wait().is_err()));
        } else {
            until(|| Sites::read(&Bucket::url(&url).unwrap()).unwrap().records.iter().any(|site| site.has_left));
            refuses(&["promote", &at("far")], &["has left this bucket"]);
            store.close().unwrap();
        }
    }
}

#[test]
fn a_standby_is_not_promoted_after_a_program_has_stopped_the_backup() {
    let (_dir, _, at) = sites();
    assert!(quorate::backup::stop(at("db"), &Default::default()).unwrap());
    refuses(&["promote", &at("far")], &["has left this bucket"]);
}

#[test]
fn a_refused_stop_leaves_the_backup_and_its_standbys_as_they_were() {
    let (_dir, url, at) = sites();
    let (db, second) = (at("db"), format!("file://{}", at("second")));
    let writer = quorate::Volume::open(&db, &Default::default()).unwrap();
    while_away(&at("bucket"), || {
        refuses(&["backup", "stop", &db], &[&url, "cannot be told", "--force"]);
        assert_eq!(writer.health().backup.unwrap().bucket, url);
        ok(&["backup", "run", &db, &second, "--once"]);
        ok(&["follow", &at("near"), "--from", &second, "--once"]);
        refuses(&["backup", "stop", &db], &[&url, "cannot be told"]);
    });
    assert_eq!(writer.health().backup.unwrap().former_buckets, [url]);
    writer.close().unwrap();

    let backup = quorate::backup::Backup::to(quorate::backup::Bucket::url(&second).unwrap());
    let shipping = quorate::Volume::open(&db, &quorate::Options::default().backup(backup)).unwrap();
    refuses(&["backup", "stop", &db, "--force"], &["ships the log itself"]);
    shipping.close().unwrap();
    let running = Child::spawn(&mut command(&["backup", "run", &db, &second, "--rpo", "1s"]));
    ok(&["put", &db, "t", "k", "later"]);
    until(|| value(&[&second]) == "later");
    refuses(&["backup", "stop", &db, "--force"], &["the backup is running"]);
    drop(running);
    ok(&["promote", &at("near")]);
}

#[test]
fn a_stop_that_a_former_bucket_prevents_still_fences_a_replaced_primary() {
    let (_dir, _, at) = sites();
    let (db, second) = (at("db"), format!("file://{}", at("second")));
    while_away(&at("bucket"), || {
        ok(&["backup", "run", &db, &second, "--once"]);
        ok(&["follow", &at("near"), "--from", &second, "--once"]);
        ok(&["promote", &at("near")]);
        refuses(&["backup", "stop", &db], &["demoted", &second]);
    });
    refuses(&["put", &db, "t", "k", "lost"], &["demoted", &second]);
}

#[test]
#[cfg(feature = "sim")]
fn a_bucket_without_a_url_is_left_only_once_its_standbys_are_told() {
    use quorate::backup::{Backup, Bucket};
    use quorate::{Options, Volume};
    for (is_gone, second) in [(false, "second name"), (true, "second name"), (false, "file:///only/a/name")] {
        let dir = common::dir();
        let [db, far, bucket] = ["db", "far", "bucket"].map(|name| dir.path().join(name));
        let store = quorate::sim::SimulatedStore::new(1);
        let with = |backup: Backup| Options::default().backup(backup.plain(true));
        let own = |name| with(Backup::to(Bucket::new(name, store.clone())));
        ok(&["create", text(&db)]);
        ok(&["put", text(&db), "t", "k", "shipped"]);
        Volume::open(&db, &own("first name")).unwrap().close().unwrap();
        assert!(Volume::open(&db, &own(second)).is_err());
        assert!(quorate::backup::stop(&db, &own("first name")).unwrap());
        Volume::open(&db, &own(second)).unwrap().close().unwrap();
        fs::create_dir(&far).unwrap();
        let standby = Volume::follow(&far, store.bucket(), &Options::default()).unwrap();

        let next = Backup::to(Bucket::directory(&bucket).unwrap());
        let refusal = Volume::open(&db, &with(next.clone().anew(true))).unwrap_err().to_string();
        assert!(refusal.contains(&format!("{second:?}, which has no URL")), "{refusal}");
        refuses(&["backup", "run", text(&db), &format!("file://{}", text(&bucket)), "--once"], &["has no URL"]);
        refuses(&["backup", "stop", text(&db)], &[second, "--force"]);
        let empty = with(Backup::to(Bucket::new(second, quorate::sim::SimulatedStore::new(2))));
        let refusal = quorate::backup::stop(&db, &empty).unwrap_err().to_string();
        assert!(refusal.contains("has no backup"), "{refusal}");
        if is_gone {
            assert!(quorate::backup::force_stop(&db, &Options::default()).unwrap());
        } else {
            assert!(quorate::backup::stop(&db, &own(second)).unwrap());
            let refusal = standby.promote(None).unwrap_err().to_string();
            assert!(refusal.contains("has left this bucket"), "{refusal}");
        }
        Volume::open(&db, &with(next)).unwrap().close().unwrap();
        assert_eq!(value(&[&format!("file://{}", text(&bucket))]), "shipped");
    }
}

#[test]
fn a_primary_that_reaches_its_bucket_by_another_path_has_not_left_it() {
    let (_dir, _, at) = sites();
    std::os::unix::fs::symlink(at("bucket"), at("link")).unwrap();
    ok(&["put", &at("db"), "t", "k", "later"]);
    ok(&["backup", "run", &at("db"), &format!("file://{}", at("link")), "--once"]);
    ok(&["promote", &at("far")]);
    assert_eq!(value(&[&at("far")]), "later");
}

#[test]
fn a_successor_tells_an_inherited_bucket_only_on_a_host_whose_key_it_has() {
    let (_dir, _, at) = sites();
    let programs = Path::new(env!("CARGO_BIN_EXE_quorate")).parent().unwrap();
    let script = format!(
        "#!/bin/bash\necho \"$*\" >>\"$0.calls\"\n[ -e \"$0.away\" ] && exit 255\nPATH={}:$PATH exec sh -c \"${{@: -1}}\"",
        text(programs)
    );
    assert!(common::run("sh", &["-c", "printf %s \"$0\" >\"$1\"; chmod +x \"$1\"", &script, &at("ssh")]));
    let ship = |volume: &str, url: &str| {
        let mut run = command(&["backup", "run", &at(volume), url, "--once", "--plain"]);
        assert!(run.env("QUORATE_SSH", at("ssh")).output().unwrap().status.success());
        let calls = fs::read_to_string(at("ssh.calls")).unwrap();
        fs::write(at("ssh.calls"), "").unwrap();
        calls
    };
    let [first, second] = ["first", "second"].map(|name| format!("file://{}", at(name)));
    ship("db", &format!("ssh://127.0.0.1{}", at("first")));
    ok(&["follow", &at("behind"), "--from", &first, "--once"]);
    fs::write(at("ssh.away"), "").unwrap();
    let calls = ship("db", &second);
    assert!(!calls.is_empty() && !calls.contains("StrictHostKeyChecking"), "{calls}");
    ok(&["follow", &at("near"), "--from", &second, "--once"]);
    ok(&["promote", &at("near")]);
    fs::remove_file(at("ssh.away")).unwrap();
    let calls = ship("near", &second);
    assert!(calls.lines().all(|call| call.contains("-o StrictHostKeyChecking=yes")), "{calls}");
    refuses(&["promote", &at("behind")], &["has left this bucket"]);
}

#[test]
fn discarding_commits_waits_for_a_process_that_holds_the_volume_briefly() {
    use quorate::backup::Bucket;
    let (_dir, url, at) = sites();
    let holder = quorate::Volume::follow(at("far"), Bucket::url(&url).unwrap(), &Default::default()).unwrap();
    refuses(&["follow", &at("far"), "--from", &url, "--once"], &["open for writing"]);
    std::thread::scope(|scope| {
        scope.spawn(|| ok(&["follow", &at("far"), "--from", &url, "--once", "--destroy"]));
        common::let_time_pass(std::time::Duration::from_millis(500));
        drop(holder);
    });
}

#[test]
fn a_program_that_changes_its_bucket_keeps_the_former_standby_from_being_promoted() {
    use quorate::backup::{Backup, Bucket};
    use quorate::{Options, Volume};
    let (_dir, url, at) = sites();
    let standby = Volume::follow(at("far"), Bucket::url(&url).unwrap(), &Options::default()).unwrap();
    let second = Backup::to(Bucket::url(&format!("file://{}", at("second"))).unwrap());
    Volume::open(at("db"), &Options::default().backup(second)).unwrap().close().unwrap();
    let refusal = standby.promote(None).unwrap_err().to_string();
    assert!(refusal.contains("has left this bucket"), "{refusal}");
}

#[test]
fn no_promotion_drops_the_commits_after_a_hole_in_the_standby_unasked() {
    const TABLE: quorate::Table<&str, &str> = quorate::Table::new("t");
    let (_dir, url, at) = sites();
    let store = quorate::Store::open(at("db"), &Default::default()).unwrap();
    for new in ["before", "in the hole", "after", "last"] {
        store.insert(TABLE, "k", new).unwrap().wait().unwrap();
    }
    ok(&["backup", "run", &at("db"), &url, "--once"]);
    ok(&["follow", &at("far"), "--from", &url, "--once"]);
    damage(&at("far"), "in the hole", 6);
    refuses(&["verify", &at("far")], &["let `quorate follow` fetch it"]);
    refuses(&["promote", &at("far"), "--force"], &["would drop the commits", "--destroy"]);
    common::copy(Path::new(&at("far")), Path::new(&at("forced")));
    ok(&["promote", &at("forced"), "--force", "--destroy"]);
    ok(&["promote", &at("far")]);
    assert_eq!([value(&[&at("forced")]), value(&[&at("far")])], ["before", "last"]);
}

#[test]
fn two_buckets_that_take_turns_keep_their_states_and_get_the_newest() {
    let (_dir, first, at) = sites();
    let (db, second) = (at("db"), format!("file://{}", at("second")));
    let mut shipped = Vec::new();
    for (round, url) in [&second, &first, &second, &first].into_iter().enumerate() {
        ok(&["put", &db, "t", "k", "overwritten"]);
        ok(&["put", &db, "t", "k", &round.to_string()]);
        ok(&["compact", &db]);
        let lsn = super::json(&ok(&["backup", "run", &db, url, "--once", "--json"]))["shipped"].to_string();
        ok(&["backup", "verify", &db]);
        shipped.push((url, lsn));
    }
    for (round, (url, lsn)) in shipped.iter().enumerate() {
        assert_eq!(value(&[url, "--at", lsn]), round.to_string());
    }
}

#[test]
fn a_lost_object_of_a_fork_stops_a_switchover_until_the_old_primary_has_repaired_it() {
    let (_dir, url, at) = sites();
    ok(&["put", &at("db"), "t", "k", "last", "--fork", "trial"]);
    let before = log_objects(&at("bucket/forks"));
    let end = switch(&at("db"));
    for object in log_objects(&at("bucket/forks")).iter().filter(|object| !before.contains(object)) {
        fs::remove_file(object).unwrap();
    }
    refuses(&["promote", &at("far"), "--end", &end], &["has not started", "fork trial", "--anew"]);
    ok(&["backup", "run", &at("db"), &url, "--once", "--anew"]);
    ok(&["promote", &at("far"), "--end", &end]);
    assert_eq!(value(&[&at("far"), "--fork", "trial"]), "last");
}

#[test]
fn a_promotion_in_an_older_copy_of_the_bucket_keeps_the_newer_forks() {
    let (_dir, url, at) = sites();
    common::copy(Path::new(&at("bucket")), Path::new(&at("older")));
    ok(&["fork", &at("db"), "newer"]);
    ok(&["put", &at("db"), "t", "k", "of the fork", "--fork", "newer"]);
    ok(&["backup", "run", &at("db"), &url, "--once"]);
    ok(&["follow", &at("far"), "--from", &url, "--once"]);
    fs::remove_dir_all(at("bucket")).and_then(|()| fs::rename(at("older"), at("bucket"))).unwrap();
    refuses(&["follow", &at("far"), "--from", &url, "--once"], &["older copy"]);
    ok(&["promote", &at("far")]);
    ok(&["backup", "run", &at("far"), &url, "--once"]);
    assert_eq!([value(&[&at("far"), "--fork", "newer"]), value(&[&url, "--fork", "newer"])], ["of the fork"; 2]);
}

#[test]
fn no_flipped_bit_is_called_another_instance() {
    let (_dir, url, at) = sites();
    let newest = log_objects(&at("bucket/log")).remove(0);
    let whole = fs::read(&newest).unwrap();
    for place in [20, whole.len() - 70, whole.len() - 1] {
        let mut damaged = whole.clone();
        damaged[place] ^= 1;
        fs::write(&newest, damaged).unwrap();
        let said = run(&["backup", "run", &at("db"), &url, "--once"]).err;
        assert!(said.contains("is damaged") && !said.contains("--adopt"), "{place}: {said}");
    }
}

#[test]
fn a_volume_keeps_its_backup_when_all_of_its_disks_are_replaced_between_two_runs() {
    let (_dir, url, at) = sites();
    for az in 0..3 {
        let disk = at(&format!("db/az-{az}"));
        fs::remove_dir_all(&disk).and_then(|()| fs::create_dir(&disk)).unwrap();
        ok(&["repair", &at("db")]);
    }
    ok(&["backup", "run", &at("db"), &url, "--once"]);
}

#[test]
fn a_fork_without_its_first_upload_fails_the_checks_and_the_restore() {
    let (_dir, url, at) = sites();
    ok(&["fork", &at("db"), "local", "--no-backup"]);
    ok(&["fork", &at("db"), "new"]);
    let all_refuse = |target: &str| {
        for check in ["status", "verify", "drill"] {
            let said = run(&["backup", check, target]);
            assert!(said.code == 1 && said.err.contains("the backup lacks the fork new"), "{check}: {}", said.err);
        }
    };
    all_refuse(&at("db"));
    // The fork's upload fails, because a file has the name of its directory in the bucket.
    fs::rename(at("bucket/forks"), at("forks")).and_then(|()| fs::write(at("bucket/forks"), "")).unwrap();
    assert_ne!(run(&["backup", "run", &at("db"), &url, "--once"]).code, 0);
    fs::remove_file(at("bucket/forks")).and_then(|()| fs::rename(at("forks"), at("bucket/forks"))).unwrap();
    all_refuse(&url);
    let archive =
        quorate::backup::Archive::open(quorate::backup::Bucket::url(&url).unwrap(), &Default::default()).unwrap();
    let newest = archive.find(None).unwrap().lsn;
    let restores = [None, Some(newest.into())].map(|point| archive.restore(point, at("restored")).unwrap_err());
    for error in restores.into_iter().chain([archive.verify(false).unwrap_err()]) {
        assert!(matches!(&error, quorate::backup::BackupError::ForkMissing { name, .. } if name == "new"), "{error}");
    }
    refuses(&["restore", &url, &at("restored")], &["the backup lacks the fork new", "--rescue"]);
    assert_eq!(run(&["restore", &url, &at("restored"), "--rescue"]).code, 3);
    assert_eq!(value(&[&at("restored"), "--fork", "trial"]), "shipped");
    ok(&["backup", "run", &at("db"), &url, "--once"]);
    assert!(ok(&["backup", "verify", &at("db")]).contains("does not include the fork local"));
}

#[test]
#[cfg(feature = "encrypt")]
fn the_first_key_is_refused_until_the_backup_has_the_volume_and_its_forks() {
    let (_dir, url, at) = sites();
    let (db, key) = (at("db"), at("key"));
    ok(&["key", "new", &key]);
    for fork in [&[][..], &["--fork", "trial"]] {
        ok(&[&["put", &db, "t", "k", "last"], fork].concat());
        refuses(&["key", "set", &db, &key], &["lacks the newest commits", "backup run"]);
        ok(&["backup", "run", &db, &url, "--once"]);
    }
    let open =
        quorate::Volume::open(quorate::Placement::from(&db).fork("trial").unwrap(), &Default::default()).unwrap();
    refuses(&["key", "set", &db, &key], &["trial", "close it first"]);
    open.close().unwrap();
    ok(&["backup", "run", &db, &url, "--once"]);
    ok(&["key", "set", &db, &key]);
    ok(&["backup", "run", &db, &url, "--once", "--key", &key]);
    assert_eq!([value(&[&url, "--key", &key]), value(&[&url, "--fork", "trial", "--key", &key])], ["last"; 2]);
}

#[test]
#[cfg(feature = "encrypt")]
fn the_first_key_is_refused_if_its_writer_cannot_see_the_backup() {
    let dir = common::dir();
    let (db, bucket) = (dir.path().join("db"), dir.path().join("bucket"));
    let volume = quorate::Volume::create(&db, &quorate::Options::default().door(false)).unwrap();
    ok(&["backup", "run", text(&db), &format!("file://{}", text(&bucket)), "--once"]);
    let key = dir.path().join("key");
    ok(&["key", "new", text(&key)]);
    let refusal = volume.rekey(quorate::Keys::file(key)).unwrap_err().to_string();
    assert!(refusal.contains("lacks the newest commits"), "{refusal}");
}

#[test]
#[cfg(feature = "encrypt")]
#[ignore = "slow: .ci/tests runs it"]
fn commits_that_race_with_the_first_key_leave_no_gap_and_nothing_to_upload_unencrypted() {
    use quorate::backup::{Backup, Bucket};
    use std::sync::atomic::{AtomicBool, Ordering::SeqCst};
    const TABLE: quorate::Table<&str, &str> = quorate::Table::new("t");
    for is_own in [false, true] {
        let (_dir, url, at) = sites();
        let (db, key) = (at("db"), at("key"));
        ok(&["key", "new", &key]);
        let own = is_own.then(|| Backup::to(Bucket::url(&url).unwrap()));
        let store = quorate::Store::open(&db, &quorate::Options::default().backup(own)).unwrap();
        let beside = (!is_own).then(|| Child::spawn(&mut command(&["backup", "run", &db, &url, "--rpo", "1s"])));
        store.insert(TABLE, "k", "live").unwrap().wait_shipped(common::PATIENCE).unwrap();
        let is_set = AtomicBool::new(false);
        std::thread::scope(|threads| {
            let _stop = common::Raise(&is_set);
            threads.spawn(|| {
                while !is_set.load(SeqCst) {
                    store.insert(TABLE, "k", "racing").unwrap().wait().unwrap();
                }
            });
            ok(&["key", "set", &db, &key]);
        });
        drop(beside);
        store.insert(TABLE, "k", "last").unwrap().wait().unwrap();
        store.close().unwrap();
        // Without --plain, a backup fails on an unencrypted page.
        ok(&["backup", "run", &db, &url, "--once", "--key", &key]);
        assert_eq!(value(&[&url, "--key", &key]), "last");
        assert!(!ok(&["backup", "status", &db, "--key", &key]).contains("some states below"));
    }
}

#[test]
#[cfg(feature = "encrypt")]
fn pages_from_before_the_first_key_stay_out_of_a_resumed_backup_until_they_are_resealed() {
    const SECRET: &str = "a text that no thief may read";
    for fork in [&[][..], &["--fork", "trial"]] {
        let (_dir, url, at) = sites();
        let (db, key) = (at("db"), at("key"));
        if fork.is_empty() {
            ok(&["fork", &db, "trial", "--remove"]);
        }
        ok(&["backup", "run", &db, &url, "--once"]);
        ok(&["backup", "stop", &db]);
        ok(&[&["put", &db, "t", "k", SECRET], fork].concat());
        ok(&["key", "new", &key]);
        ok(&["key", "set", &db, &key]);
        refuses(&["backup", "run", &db, &url, "--once", "--key", &key], &["not encrypted", "reseal", "--plain"]);
        if fork.is_empty() {
            refuses(&["switch", &db, "--key", &key], &["not encrypted"]);
        }
        // A fork's parent keeps its unencrypted pages, which the bucket has already.
        let resealed = run(&[&["reseal", &db, "--key", &key], fork].concat());
        assert_eq!(resealed.code, if fork.is_empty() { 0 } else { 3 }, "{}", resealed.err);
        ok(&["backup", "run", &db, &url, "--once", "--key", &key]);
        assert_eq!(value(&[&[&*url, "--key", &key], fork].concat()), SECRET);
        for (object, bytes) in common::bytes_below(Path::new(&at("bucket"))) {
            assert!(!String::from_utf8_lossy(&bytes).contains(SECRET), "{}", object.display());
        }
    }
}

#[test]
fn a_fork_that_a_copy_has_put_over_a_later_one_is_backed_up() {
    let (_dir, url, at) = sites();
    let (db, copy) = (at("db"), at("copy"));
    ok(&["put", &db, "t", "k", "never shipped", "--fork", "trial"]);
    common::copy(Path::new(&db), Path::new(&copy));
    ok(&["fork", &db, "trial", "--reset"]);
    ["a", "b"].into_iter().for_each(|value| drop(ok(&["put", &db, "t", "k", value, "--fork", "trial"])));
    ok(&["backup", "run", &db, &url, "--once"]);
    common::copy(Path::new(&copy), Path::new(&db));
    ok(&["put", &db, "t", "k", "restored"]);
    ok(&["backup", "run", &db, &url, "--once", "--adopt"]);
    ok(&["backup", "status", &db]);
    assert_eq!(value(&[&url, "--fork", "trial"]), "never shipped");
}

#[test]
fn a_standby_that_is_refused_another_bucket_keeps_its_own() {
    let (_dir, url, at) = sites();
    let (db, far, older) = (at("db"), at("far"), format!("file://{}", at("older")));
    common::copy(Path::new(&at("bucket")), Path::new(&at("older")));
    ok(&["put", &db, "t", "k", "newer"]);
    ok(&["backup", "run", &db, &url, "--once"]);
    ok(&["follow", &far, "--from", &url, "--once"]);
    refuses(&["follow", &far, "--from", &older, "--once"], &[&older]);
    ok(&["promote", &far]);
    assert_eq!(value(&[&older]), "shipped");
    refuses(&["backup", "run", &db, &url, "--once"], &[&url]);
}
