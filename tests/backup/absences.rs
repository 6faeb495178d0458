//! The backup does not run for a while, or its bucket is not where it was.

use super::*;
use quorate::backup::Bucket;
use std::fs;
use std::sync::atomic::{AtomicBool, Ordering};

#[test]
fn no_writer_frees_log_that_is_not_shipped() {
    let site = Site::new(85);
    let volume = site.create_without_backup("a");
    fill(&volume, 9, 0);
    volume.close().unwrap();
    site.ship("a", &site.backup()).unwrap();
    // A writer without a door knows only what it has found at its open, as each writer does in its first moments.
    let mut states = Vec::new();
    for round in 1..=2 {
        let volume = Volume::open(site.dir("a"), &site.options().door(false)).unwrap();
        states.push((fill(&volume, 9, round), round));
        assert!(volume.compact(PATIENCE));
        volume.close().unwrap();
    }
    site.ship("a", &site.backup()).unwrap();
    assert!(!site.has_event(|event| matches!(event, Event::BackupGap { .. })));
    states.into_iter().for_each(|(lsn, round)| check_filled(&site.archive().view(Some(lsn.into())).unwrap(), 9, round));
}

#[test]
fn an_emptied_bucket_gets_a_new_backup_only_on_purpose() {
    let site = Site::new(86);
    site.create("a").close().unwrap();
    site.store.with_objects(|all| all.clear());
    let error = remote(site.ship("a", &site.backup()));
    assert!(matches!(error, RemoteError::Vanished { .. }) && error.to_string().contains("--anew"), "{error}");
    let health = Volume::open_read_only(site.dir("a"), &site.options()).unwrap().health().backup.unwrap();
    assert!(health.trouble == Some(error.to_string()) && health.shipped > Lsn(0), "{health:?}");
    assert!(matches!(site.open("a", site.backup()).close(), Err(quorate::CloseError::NotShipped(_))));
    assert_eq!(site.bytes_stored(), 0);
    site.ship("a", &site.backup().anew(true)).unwrap();
    site.archive().verify(true).unwrap();
}

#[test]
fn a_running_backup_writes_nothing_to_a_bare_mount_point_and_goes_on_when_its_disk_is_back() {
    let site = Site::new(87);
    let (place, away) = (site.dir("disk"), site.root.path().join("away"));
    let bucket = Bucket::directory(&place).unwrap();
    let options = site.options().idle_after(HOUR).backup(Backup::to(bucket.clone()).rpo(HOUR));
    let volume = Volume::create(site.dir("a"), &options).unwrap();
    let first = write_shipped(&volume, 1);
    fs::rename(&place, &away).and_then(|()| fs::create_dir(&place)).unwrap();
    let second = commit(&volume, 2);
    second.wait_shipped(Duration::ZERO).unwrap_err();
    until(|| volume.health().backup.unwrap().trouble.is_some_and(|trouble| trouble.contains("mount its disk")));
    assert_eq!((volume.health().backup.unwrap().shipped, fs::read_dir(&place).unwrap().count()), (first, 0));
    fs::rename(&away, &place).unwrap();
    second.wait_shipped(PATIENCE).unwrap();
    let archive = Archive::open(bucket, &site.options()).unwrap();
    assert_eq!((number(&archive.view(None).unwrap()), archive.status().unwrap().branches), (2, vec![]));
}

#[test]
fn a_restored_volume_is_told_where_its_bucket_is_now() {
    let site = Site::new(88);
    let [old, new, other] = ["old", "new", "other"].map(|name| site.root.path().join(name));
    let bucket = |path: &PathBuf| Bucket::directory(path).unwrap();
    // The restore reads the page table. With one checkpoint, at the close, none of that lies in the piece that is hidden below.
    let volume = Volume::create(site.dir("a"), &site.options().checkpoint_bytes(1 << 30).idle_after(HOUR)).unwrap();
    fill(&volume, 20, 0);
    volume.close().unwrap();
    // A backup beside the writer would cut its pieces by the clock.
    site.ship("a", &Backup::to(bucket(&old))).unwrap();
    Volume::create(site.dir("c"), &site.options().backup(Backup::to(bucket(&other)))).unwrap().close().unwrap();
    // Without the old pieces the restore cannot become whole before the bucket moves.
    let hidden = site.root.path().join("piece");
    let first = old.join(format!("log/{:016x}/{:016x}", !1u64, !0u64));
    let mut pieces: Vec<_> = fs::read_dir(first.parent().unwrap()).unwrap().map(|file| file.unwrap().path()).collect();
    pieces.sort();
    let large = pieces.iter().rfind(|piece| piece.metadata().unwrap().len() > 1 << 20).unwrap();
    fs::rename(large, &hidden).unwrap();
    let options = site.options().whole_max(Duration::ZERO);
    Archive::open(bucket(&old), &options)
        .unwrap()
        .start_early(true)
        .restore(None, site.dir("b"))
        .unwrap()
        .close()
        .unwrap();
    fs::rename(&hidden, large).and_then(|()| fs::rename(&old, &new)).unwrap();

    let read = |options: &Options| -> Result<(), Box<dyn std::error::Error>> {
        let view = Volume::open_read_only(site.dir("b"), options)?.view();
        (1..=20 * 256).step_by(37).try_for_each(|page| Ok(view.read(PageId(page)).map(drop)?))
    };
    for options in [options.clone(), options.clone().upstream(bucket(&other))] {
        let error = read(&options).unwrap_err().to_string();
        assert!(error.contains("--upstream"), "{error}");
    }
    let volume = Volume::open(site.dir("b"), &options.clone().upstream(bucket(&new))).unwrap();
    assert_eq!(volume.health().upstream.unwrap().url, bucket(&new).name());
    volume.close().unwrap();
    read(&options).unwrap();
    let volume = site.open("b", None);
    assert!(volume.wait_repaired(PATIENCE));
    check_filled(&volume.view(), 20, 0);
}

#[test]
fn no_commit_counts_as_shipped_to_an_older_copy_of_the_store() {
    let site = Site::new(91);
    let volume = site.create_lazy("a");
    write_shipped(&volume, 1);
    let older = site.store.with_objects(|all| all.clone());
    write_shipped(&volume, 2);
    site.store.with_objects(|all| all.clone_from(&older));
    let error = commit(&volume, 3).wait_shipped(PATIENCE).unwrap_err();
    assert!(error.to_string().contains("has lost the object"), "{error}");
    volume.close().unwrap_err();
    // The last piece lies behind a hole if it has followed the one before closely.
    if let Err(error) = site.ship("a", &site.backup()) {
        assert!(error.to_string().contains("--anew"), "{error}");
        site.ship("a", &site.backup().anew(true)).unwrap();
    }
    site.archive().verify(true).unwrap();
    assert_eq!(number(&site.archive().view(None).unwrap()), 3);
}

#[test]
fn an_idle_backup_does_not_end_well_if_its_bucket_has_lost_states() {
    let site = Site::new(92);
    site.create("a").close().unwrap();
    let older = site.store.with_objects(|all| all.clone());
    for (left, words) in [(older, "older copy"), (Default::default(), "has none now")] {
        let volume = site.open("a", site.backup());
        write(&volume, 1);
        volume.close().unwrap();
        // The run has read the bucket when it writes its note.
        let note = || crate::common::metadata::value_in(site.dir("a").join("az-0/slot-0"), "backup");
        let before = note();
        let is_stopped = AtomicBool::new(false);
        let run = || {
            quorate::backup::ship(site.dir("a"), &site.backup(), &site.options(), || is_stopped.load(Ordering::SeqCst))
        };
        let error = std::thread::scope(|scope| {
            let running = scope.spawn(run);
            until(|| note().is_some_and(|now| Some(now) != before));
            site.store.with_objects(|all| *all = left);
            is_stopped.store(true, Ordering::SeqCst);
            remote(running.join().unwrap())
        });
        assert!(error.to_string().contains(words), "{error}");
    }
}

#[test]
fn a_restored_volume_names_an_older_copy_of_its_bucket_as_the_cause() {
    let site = Site::new(93);
    let volume = site.create("a");
    write_shipped(&volume, 1);
    let older = site.store.with_objects(|all| all.clone());
    fill(&volume, 9, 0);
    volume.close().unwrap();
    let bucket = super::tap::tap(&site.store, |request, store| match std::thread::current().name() {
        Some("quorate-fetch") => super::tap::refused(),
        _ => request.send(store),
    });
    let options = site.options().whole_max(Duration::ZERO);
    Archive::open(bucket, &options).unwrap().start_early(true).restore(None, site.dir("b")).unwrap().close().unwrap();
    site.store.with_objects(|all| *all = older);
    let read = || -> Result<(), Box<dyn std::error::Error>> {
        let view = Volume::open_read_only(site.dir("b"), &options.clone().upstream(site.store.bucket()))?.view();
        Ok(view.read(PageId(1)).map(drop)?)
    };
    let error = read().unwrap_err().to_string();
    assert!(error.contains("--upstream"), "{error}");
}

#[test]
fn a_volume_remembers_its_backup_when_all_disks_are_new() {
    for stays_open in [false, true] {
        let site = Site::new(97);
        site.create("a").close().unwrap();
        let mut volume = site.open("a", None);
        for az in 0..3 {
            let place = site.dir("a").join(format!("az-{az}"));
            let wipe =
                || fs::rename(&place, site.root.path().join(az.to_string())).and_then(|()| fs::create_dir(&place));
            if stays_open {
                wipe().unwrap();
            } else {
                volume.close().unwrap();
                wipe().unwrap();
                volume = site.open("a", None);
            }
            until(|| {
                write(&volume, az);
                crate::common::metadata::value_in(place.join(format!("slot-{}", 2 * az)), "backup").is_some()
            });
            until(|| place.join(format!("slot-{}", 2 * az + 1)).exists() && volume.health().whole() == 6);
        }
        volume.close().unwrap();
        let health = Volume::open_read_only(site.dir("a"), &site.options()).unwrap().health();
        assert!(health.backup.is_some_and(|backup| backup.bytes_left > 0));
    }
}

#[test]
fn the_files_of_a_backup_keep_no_lost_slot_from_being_made_again() {
    let site = Site::new(98);
    site.create("a").close().unwrap();
    quorate::backup::record_drill(site.dir("a"), &site.options(), Some("a page differs")).unwrap();
    fs::remove_dir_all(site.dir("a").join("az-0/slot-0")).unwrap();
    let volume = site.open("a", None);
    until(|| volume.health().whole() == 6);
    volume.close().unwrap();
    check_whole(site.dir("a"));
}
