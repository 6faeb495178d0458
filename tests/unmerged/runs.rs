//! Stores with sorted runs. This writes `runs.tar.gz` of `tests/vectors/format_4`, and `removals.tar.gz` of `format_5`:
//!
//! ```text
//! QUORATE_RUNS_TO=DIRECTORY cargo test --all-features --test integration unmerged::runs::generator -- --ignored
//! ```

use super::formats::{extract, vector};
use super::{NOTES, Notes, create, lost, notes, on_disk, open, options, read, stuck, write};
use crate::common::{self, PATIENCE, until};
use quorate::{ErrorKind, PageId, Store, Volume};
use std::path::Path;

const STORED: &str = "format_4/runs.tar.gz";

fn mark(at: &Path) -> String {
    let reader = Volume::open_read_only(common::placement(at), &options()).unwrap();
    String::from_utf8(reader.view().read(PageId::ROOT).unwrap()[..8].to_vec()).unwrap()
}

/// The tree has the older ones of these notes, and a run the newer ones.
fn all_notes(count: u64, len: usize) -> Notes {
    notes(0..count / 2, "old", len).into_iter().chain(notes(count / 8..count, "new", len)).collect()
}

/// [`all_notes`] without the keys that `is_removed` chooses.
fn notes_without(count: u64, len: usize, is_removed: fn(u64) -> bool) -> Notes {
    all_notes(count, len).into_iter().filter(|(key, _)| !is_removed(*key)).collect()
}

fn is_third(key: u64) -> bool {
    key % 3 == 1
}

/// Makes a closed store with [`all_notes`] in an empty directory.
fn with_run(at: &Path, count: u64, len: usize) {
    with_removals(at, count, len, |_| false);
}

/// The same, but the run also removes some keys.
fn with_removals(at: &Path, count: u64, len: usize, is_removed: fn(u64) -> bool) {
    // On a busy machine the merge may be first.
    for _ in 0..10 {
        let store = create(at);
        store.make_runs_eagerly();
        write(&store, &notes(0..count / 2, "old", len));
        let mut end = write(&store, &notes(count / 8..count, "new", len));
        let removed: Vec<u64> = (0..count).filter(|key| is_removed(*key)).collect();
        if !removed.is_empty() {
            let written = store.update(|txn| removed.iter().try_for_each(|key| txn.table(NOTES)?.remove(key)));
            end = super::durable(written.unwrap().1);
        }
        let is_unmerged = store.volume().view().lsn().0 < end.0 + 8192;
        store.close().unwrap();
        if is_unmerged && mark(at) == "QSTORE03" {
            return;
        }
        common::azs(at).iter().for_each(|az| common::remove_live(az));
    }
    panic!("each run was merged");
}

fn check_stored(archive: &Path, is_removed: fn(u64) -> bool, first_mark: &str) {
    let dir = extract(archive);
    let check = |expected: &str| {
        let txn = on_disk(dir.path());
        txn.verify().unwrap();
        assert!(read(&txn) == notes_without(800, 20, is_removed));
        assert_eq!(txn.table(NOTES).unwrap().get(1).unwrap().is_none(), is_removed(1));
        assert!(txn.table(NOTES).unwrap().get(300).unwrap().unwrap().value().starts_with("<new 300>"));
        assert_eq!(mark(dir.path()), expected);
    };
    check(first_mark);
    let store = open(dir.path());
    assert!(store.volume().compact(PATIENCE));
    store.close().unwrap();
    check("QSTORE02");
}

#[test]
fn a_stored_run_is_read_and_compacted() {
    check_stored(&vector(STORED), |_| false, "QSTORE03");
    check_stored(&vector("format_5/removals.tar.gz"), is_third, "QSTORE04");
}

#[test]
#[ignore = "writes a stored volume: see the module's first lines"]
fn generator() {
    let dir = common::dir();
    with_run(dir.path(), 800, 20);
    let to = crate::old_volumes::Archives::of("QUORATE_RUNS_TO");
    check_stored(&std::path::absolute(to.store("runs.tar.gz", dir.path())).unwrap(), |_| false, "QSTORE03");
    let dir = common::dir();
    with_removals(dir.path(), 800, 20, is_third);
    check_stored(&std::path::absolute(to.store("removals.tar.gz", dir.path())).unwrap(), is_third, "QSTORE03");
}

#[test]
fn a_lost_leaf_of_a_run_shows_no_older_value_and_goes_with_its_table() {
    let dir = extract(STORED);
    lost::replace(dir.path(), "<new 300>", "<bad 300>");
    let store = open(dir.path());
    super::start_merge(&store);
    until(|| stuck(&store).is_some());
    assert_eq!(store.get(NOTES, 300).unwrap_err().kind(), ErrorKind::Damaged);
    write(&store, &notes(900..901, "more", 20));
    assert_eq!(store.wait_freed().unwrap_err().kind(), ErrorKind::Damaged);
    let other = quorate::Table::<u64, u64>::new("other");
    (0..2).for_each(|key| store.insert(other, key, key).unwrap().wait().unwrap());
    store.load(other, [(2, 2)]).unwrap().wait().unwrap();
    [0, 700, 900].into_iter().for_each(|key| assert!(store.get(NOTES, key).unwrap().is_some()));
    store.update(|txn| txn.remove_table("notes")).unwrap().1.wait().unwrap();
    until(|| stuck(&store).is_none());
    store.wait_freed().unwrap();
    store.read().unwrap().verify().unwrap();
}

#[test]
fn a_fork_merges_an_inherited_run_and_leaves_its_parent_alone() {
    let dir = extract(STORED);
    let parent = Volume::open(common::placement(dir.path()), &options()).unwrap();
    let fork = Store::over(parent.scratch_fork(None, &options()).unwrap()).unwrap();
    let own = notes(290..310, "fork", 20);
    write(&fork, &own);
    fork.wait_freed().unwrap();
    fork.read().unwrap().verify().unwrap();
    assert!(read(&fork.read().unwrap()) == all_notes(800, 20).into_iter().chain(own).collect());
    assert!(read(&on_disk(dir.path())) == all_notes(800, 20));
    assert_eq!(mark(dir.path()), "QSTORE03");
}

mod as_root {
    use super::*;
    use quorate::StoreError;

    fn add_pages(volume: &Volume) -> Result<Vec<PageId>, StoreError> {
        let mut mtr = volume.begin();
        let pages = (0..32).map(|_| mtr.alloc()).collect::<Result<Vec<_>, _>>()?;
        pages.iter().for_each(|page| _ = mtr.put(*page, vec![1; 4096]));
        mtr.commit()?.wait()?;
        Ok(pages)
    }

    #[test]
    #[ignore = "needs root: mounts file systems"]
    fn the_keys_that_a_run_removes_make_space_on_a_full_disk() {
        let dir = common::dir();
        let disk = common::Mount::new(dir.path(), "disk", 320);
        let store = create(&disk.path);
        let mut left = notes(0..20_000, "old", 700);
        store.load(NOTES, left.iter().map(|(key, note)| (key, &note[..]))).unwrap().wait().unwrap();
        store.make_runs_eagerly();
        let removed = left.extract_if(.., |key, _| key % 8 > 0).map(|(key, _)| key).collect::<Vec<_>>();
        store.update(|txn| removed.iter().try_for_each(|key| txn.table(NOTES)?.remove(key))).unwrap().1.wait().unwrap();
        store.close().unwrap();
        assert_eq!(mark(&disk.path), "QSTORE03");
        disk.fill();
        let store = open(&disk.path);
        for first in (20_000..28_000).step_by(200) {
            let new = notes(first..first + 200, "new", 700);
            write(&store, &new);
            left.extend(new);
        }
        assert!(read(&store.read().unwrap()) == left);
        store.read().unwrap().verify().unwrap();
    }

    #[test]
    #[ignore = "needs root: mounts file systems"]
    fn keys_and_ranges_of_a_run_can_be_removed_from_a_full_disk() {
        for by_keys in [true, false] {
            let dir = common::dir();
            let disk = common::Mount::new(dir.path(), "disk", 320);
            with_run(&disk.path, 6000, 700);
            // Earlier releases reserve nothing for the merge. That part of the reserve lies above 32 MiB.
            for (slot, az) in common::azs(&disk.path).iter().flat_map(|az| [az, az]).enumerate() {
                let reserve = std::fs::File::options().write(true).open(az.join(format!("slot-{slot}/reserve")));
                reserve.unwrap().set_len(32 << 20).unwrap();
            }
            disk.fill();
            let volume = Volume::open(common::placement(&disk.path), &options()).unwrap();
            // These take the space that the volume has allocated ahead.
            let filler: Vec<PageId> = (0..2000).map_while(|_| add_pages(&volume).ok()).flatten().collect();
            // Without this view the merge would gain its space from the run.
            let view = volume.view();
            let store = Store::over(volume).unwrap();
            assert_eq!(store.wait_freed().unwrap_err().kind(), ErrorKind::Full);
            assert!(stuck(&store).is_some());
            let mut left = all_notes(6000, 700);
            assert!(read(&store.read().unwrap()) == left);
            drop(view);
            let removed = store.update(|txn| match by_keys {
                true => (50..5950).try_for_each(|key| txn.table(NOTES)?.remove(key)),
                false => txn.table(NOTES)?.remove_range(50..5950),
            });
            removed.unwrap().1.wait().unwrap();
            left.retain(|key, _| !(50..5950).contains(key));
            crate::unmerged::full::recovers(&store, left);
            let mut mtr = store.volume().begin();
            filler.into_iter().for_each(|page| _ = mtr.free(page));
            mtr.commit().unwrap().wait().unwrap();
            store.close().unwrap();
            on_disk(&disk.path).verify().unwrap();
        }
    }
}
