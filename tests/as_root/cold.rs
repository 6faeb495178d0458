//! Cold log in fragments on full disks, in clones that share blocks, and on a file system without holes.

use crate::cold::{CODES, add_pages, check, free, options};
use crate::common::{self, Mount, PATIENCE};
use quorate::{Cold, ColdError, PageId, Placement, Volume, WriteError};
use std::path::Path;

/// Three disks with space for about 85 MiB a slot.
fn disks(at: &Path, name: &str) -> ([Mount; 3], Placement) {
    let disks = [0, 1, 2].map(|n| Mount::new(at, &format!("{name}-{n}"), 200));
    let azs = disks.each_ref().map(|disk| disk.path.join("az"));
    azs.iter().for_each(|az| std::fs::create_dir(az).unwrap());
    (disks, azs.into())
}

/// Adds pages until there is no space. Returns the MiB of all pages.
fn fill(volume: &Volume, pages: &mut Vec<PageId>) -> usize {
    for _ in 0..1000 {
        match add_pages(volume) {
            Ok(new) => pages.extend(new),
            Err(WriteError::OutOfSpace { .. }) => return pages.len() / 64,
            Err(other) => panic!("{other}"),
        }
    }
    panic!("the disks are never full")
}

/// Frees all but each `nth` page, so that no stripe is dead as a whole.
fn thin_out(volume: &Volume, pages: &mut Vec<PageId>, nth: usize) {
    free(volume, &pages.chunks(nth).flat_map(|some| &some[1..]).copied().collect::<Vec<_>>());
    *pages = pages.iter().copied().step_by(nth).collect();
}

#[test]
#[ignore = "needs root"]
fn disks_full_of_fragments_are_emptied_and_refilled_also_with_one_away() {
    for cold in CODES.into_iter().take(common::cases(1, 2) as usize) {
        let dir = common::dir();
        let (disks, at) = disks(dir.path(), "disk");
        let volume = Volume::create(at.clone(), &options().cold(cold)).unwrap();
        let mut pages = Vec::new();
        let most = fill(&volume, &mut pages);
        assert!(most as u64 > 270 / cold.cost(), "{cold}: {most} MiB");
        for nth in common::rounds(1, 4).flat_map(|_| [2, 1000]) {
            thin_out(&volume, &mut pages, nth);
            let again = fill(&volume, &mut pages);
            assert!(again > most * 3 / 4, "{cold}: {again} MiB after {most} MiB");
        }
        volume.close().unwrap();
        assert!(disks[1].unmount());
        let volume = Volume::open(at.clone(), &options()).unwrap();
        for _ in 0..2 {
            thin_out(&volume, &mut pages, 16);
            let again = fill(&volume, &mut pages);
            assert!(again > 35, "{cold}: {again} MiB with a disk away");
        }
        volume.close().unwrap();
        assert!(disks[1].mount_again());
        let volume = Volume::open(at.clone(), &options()).unwrap();
        assert!(volume.wait_repaired(PATIENCE), "{:?}", volume.health());
        assert!(fill(&volume, &mut pages) > most * 3 / 4);
        assert!(matches!(volume.set_cold(Cold::Off), Err(ColdError::NoRoom { .. })));
        check(&pages, |page| volume.read(page));
        volume.close().unwrap();
    }
}

#[cfg(feature = "backup")]
#[test]
#[ignore = "needs root"]
fn a_full_volume_is_restored_to_disks_of_its_own_size() {
    use quorate::backup::{Archive, Backup, Bucket};
    let [dir, objects] = [common::dir(), common::dir()];
    let bucket = Bucket::directory(objects.path()).unwrap();
    let [(_first, at), (_second, to)] = ["first", "second"].map(|name| disks(dir.path(), name));
    let with_backup = options().cold(Cold::ThreePlusThree).backup(Backup::to(bucket.clone()).plain(true));
    let volume = Volume::create(at, &with_backup).unwrap();
    let mut pages = Vec::new();
    assert!(fill(&volume, &mut pages) > 135);
    volume.close().unwrap();
    let volume = Archive::open(bucket, &options()).unwrap().restore(None, to).unwrap();
    assert!(volume.wait_repaired(PATIENCE), "{:?}", volume.health());
    drop(objects);
    check(&pages, |page| volume.read(page));
    volume.close().unwrap();
}

#[test]
#[ignore = "needs root"]
fn a_clone_shares_the_fragments() {
    let dir = common::dir();
    let disk = Mount::of(dir.path(), "disk", 1000, "xfs");
    let [at, to] = ["origin", "clone"].map(|name| disk.path.join(name));
    [&at, &to].into_iter().for_each(|path| std::fs::create_dir(path).unwrap());
    let volume = Volume::create(&at, &options().cold(Cold::TwoPlusFour)).unwrap();
    let pages: Vec<PageId> = (0..36).flat_map(|_| add_pages(&volume).unwrap()).collect();
    assert!(volume.wait_cold(PATIENCE).unwrap());
    let clone = volume.view().share_to(&to, &options()).unwrap().unwrap();
    assert!(common::is_shared(&crate::cold::slot(&to, 0).join("cold-00000000")));
    volume.close().unwrap();
    check(&pages, |page| clone.read(page));
    assert!(clone.wait_repaired(PATIENCE));
    clone.close().unwrap();
    assert!(Volume::open_read_only(&to, &options()).unwrap().verify().is_clean());
}

#[test]
#[cfg(feature = "encrypt")]
#[ignore = "needs root"]
fn a_clone_gets_neither_the_data_key_nor_the_damage_of_its_origin() {
    let dir = common::dir();
    let disk = Mount::of(dir.path(), "disk", 1000, "xfs");
    let [sealed, damaged, first, second] = ["a", "b", "c", "d"].map(|name| disk.path.join(name));
    [&first, &second].into_iter().for_each(|path| std::fs::create_dir(path).unwrap());
    let volume =
        Volume::create(&sealed, &options().keys(quorate::Keys::secret(quorate::Secret::new(&[1; 32])))).unwrap();
    let clone = volume.view().clone_to(&first, &options()).unwrap();
    let [own, other] = [&clone, &volume].map(|it| it.health().sealing.unwrap().data_key);
    assert_ne!(own, other);

    let volume = Volume::create(&damaged, &options()).unwrap();
    let page = add_pages(&volume).unwrap()[0];
    let at = volume.read(page).unwrap().lsn();
    volume.close().unwrap();
    let volume = Volume::open(&damaged, &options()).unwrap();
    for slot in 0..6 {
        let file = std::fs::File::options().write(true).open(crate::cold::slot(&damaged, slot).join("seg-00000000"));
        std::os::unix::fs::FileExt::write_all_at(&file.unwrap(), &[0x55; 16], at.0).unwrap();
    }
    volume.scrub();
    common::until(|| volume.health().condition(quorate::ConditionKind::NoGoodCopy).is_some());
    let refusal = volume.view().clone_to(&second, &options()).unwrap_err();
    assert_eq!(refusal.kind(), quorate::ErrorKind::Damaged, "{refusal}");
}

#[test]
#[ignore = "needs root"]
fn a_file_system_without_holes_keeps_full_copies() {
    let dir = common::dir();
    let disk = Mount::ramfs(dir.path(), "disk");
    let in_memory = options().allow_volatile(true);
    let refusal = Volume::create(&disk.path, &in_memory.clone().cold(Cold::TwoPlusFour)).unwrap_err();
    assert!(refusal.to_string().contains("does not support sparse files"), "{refusal}");
    let volume = Volume::create(&disk.path, &in_memory).unwrap();
    assert!(matches!(volume.set_cold(Cold::TwoPlusFour), Err(ColdError::NoHoles(_))));
    assert_eq!(volume.health().cold.wanted, Cold::Off);
    volume.close().unwrap();
}

#[cfg(feature = "backup")]
#[test]
#[ignore = "needs root"]
fn clones_restores_and_standbys_keep_full_copies_where_there_are_no_holes() {
    use quorate::backup::{Archive, Backup, BackupError, Bucket};
    let [dir, origin, objects] = [(); 3].map(|()| common::dir());
    let disks = ["clone", "restore", "standby"].map(|name| Mount::ramfs(dir.path(), name));
    let bucket = Bucket::directory(objects.path()).unwrap();
    let shipping = options().cold(Cold::TwoPlusFour).backup(Backup::to(bucket.clone()).plain(true));
    let volume = Volume::create(origin.path(), &shipping).unwrap();
    let pages: Vec<PageId> = (0..18).flat_map(|_| add_pages(&volume).unwrap()).collect();
    assert!(volume.wait_cold(PATIENCE).unwrap());
    let in_memory = options().allow_volatile(true);
    let clone = volume.view().clone_to(&disks[0].path, &in_memory).unwrap();
    volume.close().unwrap();
    let named = in_memory.clone().cold(Cold::TwoPlusFour);
    let is_refused =
        |error: Option<BackupError>| error.is_some_and(|e| e.to_string().contains("does not support sparse files"));
    let restore = |options| Archive::open(bucket.clone(), options).unwrap().restore(None, &disks[1].path);
    assert!(is_refused(restore(&named).err()));
    let restored = restore(&in_memory).unwrap();
    assert!(restored.wait_repaired(PATIENCE));
    let follow = |options| Volume::follow(&disks[2].path, bucket.clone(), options);
    assert!(is_refused(follow(&named).err()), "a new standby");
    drop(follow(&in_memory).unwrap());
    assert!(is_refused(follow(&named).err()), "a standby that is there");
    let promoted = follow(&in_memory).unwrap().promote(None).unwrap();
    for copy in [clone, restored, promoted] {
        assert!(copy.wait_repaired(PATIENCE) && copy.wait_cold(PATIENCE).unwrap());
        assert_eq!(copy.health().cold.present, Cold::Off);
        check(&pages, |page| copy.read(page));
        copy.close().unwrap();
    }
}

#[cfg(feature = "backup")]
#[test]
#[ignore = "needs root"]
fn a_standby_that_takes_fragments_makes_no_slot_where_its_disk_is_not_mounted() {
    use quorate::backup::{Backup, Bucket};
    let [dir, origin, objects] = [(); 3].map(|()| common::dir());
    let bucket = Bucket::directory(objects.path()).unwrap();
    let volume = Volume::create(origin.path(), &options().backup(Backup::to(bucket.clone()).plain(true))).unwrap();
    add_pages(&volume).unwrap();
    volume.close().unwrap();
    let disks = ["a", "b", "c"].map(|name| Mount::new(dir.path(), name, 200));
    let at = disks.each_ref().map(|disk| disk.path.clone());
    drop(Volume::follow(at.clone(), bucket.clone(), &options()).unwrap());
    assert!(disks[2].unmount());
    drop(Volume::follow(at, bucket, &options().cold(Cold::TwoPlusFour)).unwrap());
    assert!(!disks[2].path.join("slot-4").exists());
    assert!(disks[2].mount_again());
}
