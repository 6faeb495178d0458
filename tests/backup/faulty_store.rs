//! A store that loses, damages or replaces objects gives a typed error, and never a shorter or other history.

use super::*;
use quorate::sim::StoreFaults;

/// A backup of two terms with several pieces, whose newest state has the number 6.
fn backed_up() -> Site {
    let site = Site::new(20);
    let volume = site.create("a");
    fill(&volume, 2, 0);
    (1..=3).for_each(|n| _ = write_shipped(&volume, n));
    volume.close().unwrap();
    let volume = site.open("a", site.backup());
    (4..=6).for_each(|n| _ = write_shipped(&volume, n));
    volume.close().unwrap();
    site
}

/// Reads all of the newest state, and verifies the backup.
fn read_all(site: &Site) -> Result<(), BackupError> {
    let archive = Archive::open(site.store.bucket(), &site.options())?;
    let view = archive.view(None)?;
    assert_eq!(view.read(PageId::ROOT)?[0], 6);
    for page in (1..=512).step_by(5) {
        assert!(view.read(PageId(page))?[..] == contents(page, 0));
    }
    archive.verify(true).map(drop)
}

/// These objects hold nothing that a restore reads.
fn is_mark(bytes: &[u8]) -> bool {
    bytes == b"QUORMARK" || bytes == b"QUORTERM"
}

#[test]
fn the_loss_of_any_object_is_named_or_harmless() {
    let site = backed_up();
    let all = site.store.with_objects(|objects| objects.clone());
    for (name, bytes) in &all {
        site.store.with_objects(|objects| objects.remove(name));
        match read_all(&site) {
            Ok(()) => assert!(is_mark(bytes), "{name}"),
            lost => assert!(matches!(remote(lost), RemoteError::Lost { object, .. } if object == *name), "{name}"),
        }
        site.store.with_objects(|objects| objects.clone_from(&all));
    }
    assert!(all.len() > 10);
}

#[test]
fn a_cut_or_damaged_object_is_named() {
    let (site, mut random) = (backed_up(), common::Random::seeded());
    let all = site.store.with_objects(|objects| objects.clone());
    for (name, bytes) in all.iter().filter(|(name, bytes)| !is_mark(bytes) && !name.starts_with("claim/")) {
        let flipped = |at: u64| [&bytes[..at as usize], &[!bytes[at as usize]], &bytes[at as usize + 1..]].concat();
        let len = bytes.len() as u64;
        for wrong in [
            Vec::new(),
            bytes[..8].into(),
            bytes[..bytes.len() - 1].into(),
            flipped(random.below(100)),
            flipped(random.below(len)),
        ] {
            site.store.with_objects(|objects| objects.insert(name.clone(), wrong));
            let error = remote(read_all(&site));
            assert!(matches!(&error, RemoteError::Damaged { object, .. } if object == name), "{name}: {error}");
        }
        site.store.with_objects(|objects| objects.clone_from(&all));
    }
}

#[test]
fn a_restore_that_lacks_an_object_says_so_and_a_new_upload_mends_the_backup() {
    let site = backed_up();
    let largest = site.store.with_objects(|objects| {
        let name = objects.iter().max_by_key(|(_, bytes)| bytes.len()).unwrap().0.clone();
        objects.remove(&name).map(|_| name).unwrap()
    });
    let restored = site.archive().start_early(true).restore(None, site.dir("b"));
    let trouble = restored.map_or_else(
        |e| e.to_string(),
        |restored| {
            assert!(!restored.wait_repaired(PATIENCE));
            restored.health().upstream.unwrap().trouble.unwrap()
        },
    );
    assert!(trouble.contains(&largest), "{trouble}");
    site.ship("a", &site.backup().anew(true)).unwrap();
    read_all(&site).unwrap();
}

#[test]
fn a_store_that_ignores_conditions_is_refused() {
    let site = Site::new(21);
    site.store.set_faults(StoreFaults { ignores_conditions: true, ..StoreFaults::default() });
    Volume::create(site.dir("a"), &site.options()).unwrap().close().unwrap();
    assert!(matches!(remote(site.ship("a", &site.backup())), RemoteError::Unfit { .. }));
    assert!(matches!(remote(Archive::open(site.store.bucket(), &site.options())), RemoteError::NoBackup { .. }));
}

#[test]
fn an_owner_notices_that_its_bucket_was_emptied() {
    let site = Site::new(22);
    let volume = site.create("a");
    write_shipped(&volume, 1);
    site.store.with_objects(|objects| objects.clear());
    write(&volume, 2);
    // A piece that follows the last one closely is uploaded before the check.
    use RemoteError::{Lost, NoBackup, Vanished};
    assert!(matches!(volume.close(), Err(quorate::CloseError::NotShipped(Lost { .. } | Vanished { .. }))));
    assert!(matches!(remote(Archive::open(site.store.bucket(), &site.options())), Lost { .. } | NoBackup { .. }));
}

#[test]
fn states_before_the_loss_of_the_newest_pieces_are_rescued_and_outlive_a_new_upload() {
    for how in ["lost", "replaced", "cut"] {
        let site = backed_up();
        let rescue = site.options().rescue(true);
        let open = || Archive::open(site.store.bucket(), &rescue).unwrap();
        assert!(open().damage().is_none());
        // All of the second term goes, and the last commit of the first.
        let mut spoiled = Vec::new();
        while number(&open().view(None).unwrap()) > 2 {
            let name = site.store.with_objects(|all| {
                let is_whole = |(name, bytes): &(&String, &Vec<u8>)| {
                    name.starts_with("log/") && bytes.len() > 8 && !spoiled.contains(*name)
                };
                let name = all.iter().find(is_whole).unwrap().0.clone();
                let bytes = all.remove(&name).unwrap();
                match how {
                    "replaced" => _ = all.insert(name.clone(), b"not a piece".into()),
                    "cut" => _ = all.insert(name.clone(), bytes[..bytes.len() - 1].into()),
                    _ => (),
                }
                name
            });
            assert!(read_all(&site).is_err(), "{name}");
            assert!(open().damage().is_some() && open().verify(false).is_err(), "{name}");
            spoiled.push(name);
        }
        let restored = open().restore(None, site.dir("b")).unwrap();
        assert!(restored.wait_repaired(PATIENCE));
        assert_eq!(number(&restored.view()), 2);
        restored.close().unwrap();
        check_whole(site.dir("b"));

        site.ship("a", &site.backup().anew(true)).unwrap();
        read_all(&site).unwrap();
        let [term] = site.archive().status().unwrap().branches[..] else { panic!("the old states are gone") };
        assert_eq!(number(&Archive::open_branch(site.store.bucket(), term, &rescue).unwrap().view(None).unwrap()), 2);
    }
}

#[test]
fn a_new_upload_replaces_lost_claims_and_takes_no_backup_of_another_volume() {
    let site = backed_up();
    site.store.with_objects(|all| {
        all.remove(&format!("claim/{:016x}", !1u64)).unwrap();
        all.iter_mut().filter(|(name, _)| name.starts_with("line/")).for_each(|(_, line)| line.truncate(30));
    });
    Volume::create(site.dir("other"), &site.options()).unwrap().close().unwrap();
    assert!(matches!(remote(site.ship("other", &site.backup().anew(true))), RemoteError::OtherVolume { .. }));
    site.ship("a", &site.backup().anew(true)).unwrap();
    read_all(&site).unwrap();
}

#[test]
fn a_drill_finds_a_loss_by_itself_and_later_uploads_do_not_hide_it() {
    let site = backed_up();
    site.store.with_objects(|all| {
        let largest = all.iter().max_by_key(|(_, bytes)| bytes.len()).unwrap().0.clone();
        all.remove(&largest)
    });
    let volume = site.open("a", site.backup().drill(SECOND));
    let trouble = || volume.health().backup.unwrap().trouble;
    until(|| {
        write_shipped(&volume, 7);
        trouble().is_some()
    });
    until(|| site.has_event(|event| matches!(event, Event::BackupDrilled { passed: false, .. })));
    write_shipped(&volume, 8);
    assert!(trouble().is_some_and(|trouble| trouble.contains("has lost the object")), "{:?}", trouble());
}
