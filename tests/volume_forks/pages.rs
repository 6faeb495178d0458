//! The pages of forks against a model, and their versions.

use super::{PAGE, have_only, new_pages, new_volume, options};
use crate::common::{self, PATIENCE, Random};
use quorate::{PageId, Point, ReadError, View, Volume, WriteError};
use std::collections::{BTreeMap, BTreeSet};

type PageModel = BTreeMap<PageId, Vec<u8>>;

/// Commits random changes, of which several may concern one page.
fn change(volume: &Volume, model: &mut PageModel, random: &mut Random) {
    let mut mtr = volume.begin();
    for _ in 0..=random.below(40) {
        let (page, byte) =
            (*model.keys().nth(random.below(model.len() as u64) as usize).unwrap(), random.below(256) as u8);
        match random.below(8) {
            0..=2 => drop(model.insert(mtr.alloc().unwrap(), vec![0; PAGE])),
            3 | 4 if page != PageId::ROOT => {
                mtr.free(page);
                model.remove(&page);
            }
            5 => {
                mtr.put(page, vec![byte; PAGE]);
                model.insert(page, vec![byte; PAGE]);
            }
            _ => {
                let at = random.below(PAGE as u64 - 50) as usize;
                mtr.patch(page, at as u32, &[byte; 50]);
                model.get_mut(&page).unwrap()[at..at + 50].fill(byte);
            }
        }
    }
    mtr.commit().unwrap().wait().unwrap();
}

fn check(view: &View, model: &PageModel) {
    assert_eq!(view.pages().unwrap(), model.keys().copied().collect::<Vec<_>>());
    assert_eq!(view.page_count().unwrap(), model.len() as u64);
    model.iter().for_each(|(page, bytes)| assert!(view.read(*page).unwrap()[..] == bytes[..], "page {page}"));
}

#[test]
fn forks_and_forks_of_forks_follow_a_model() {
    for seed in common::rounds(2, 100).map(|n| n + 1) {
        println!("seed {seed}");
        let mut random = Random::stream(seed);
        let parent = Volume::temporary_with(&options()).unwrap();
        let mut all =
            vec![(parent, PageModel::from([(PageId::ROOT, vec![0; PAGE])]), Vec::<(String, PageModel)>::new())];
        for step in 0..100 {
            let (count, i) = (all.len(), random.below(all.len() as u64) as usize);
            let (volume, model, snapshots) = &mut all[i];
            let past = snapshots.get(random.below(snapshots.len() as u64 + 1) as usize).cloned();
            match (random.below(12), past) {
                (0 | 1, past) if count < 6 => {
                    let (at, model) =
                        past.map_or((None, model.clone()), |(name, model)| (Some(Point::Snapshot(name)), model));
                    let fork = volume.scratch_fork(at, &options()).unwrap();
                    all.push((fork, model, Vec::new()));
                }
                (2, _) => snapshots.push((volume.snapshot(&format!("s{step}")).unwrap().name, model.clone())),
                (3, Some((name, past))) => {
                    volume.backtrack(&*name).unwrap();
                    *model = past;
                }
                (4, _) => assert!(volume.compact(PATIENCE)),
                _ => {
                    let (before, old) = (volume.view(), model.clone());
                    change(volume, model, &mut random);
                    let listed = BTreeSet::from_iter(before.diff(&volume.view()).unwrap());
                    for page in old.keys().chain(model.keys()).filter(|page| old.get(page) != model.get(page)) {
                        assert!(listed.contains(page), "page {page} has changed");
                    }
                    for freed in old.keys().filter(|page| !model.contains_key(page)) {
                        assert!(matches!(volume.read(*freed), Err(ReadError::NoSuchPage(_))));
                    }
                    check(&before, &old);
                }
            }
            check(&all[i].0.view(), &all[i].1);
        }
        all.iter().for_each(|(volume, model, _)| check(&volume.view(), model));
        assert!(all.len() > 1);
    }
}

#[test]
fn a_page_of_the_parent_conflicts_and_ends_like_any_other() {
    let parent = Volume::temporary_with(&options()).unwrap();
    let pages = new_pages(&parent, 4, 1);
    let mut mtr = parent.begin();
    mtr.free(pages[3]);
    mtr.commit().unwrap().wait().unwrap();
    let fork = parent.scratch_fork(None, &options()).unwrap();
    let seen: Vec<_> = pages[..3].iter().map(|page| fork.read(*page).unwrap()).collect();
    let commit = |change: &dyn Fn(&mut quorate::Mtr)| {
        let mut mtr = fork.begin();
        change(&mut mtr);
        mtr.commit().and_then(|commit| commit.wait())
    };
    commit(&|mtr| _ = mtr.expect(&seen[0]).expect(&seen[2]).patch(pages[0], 0, b"new").free(pages[1])).unwrap();
    for stale in &seen[..2] {
        let refused = commit(&|mtr| _ = mtr.expect(stale).patch(pages[2], 0, b"lost"));
        assert!(matches!(refused, Err(WriteError::Conflict(page)) if page == stale.id()), "{refused:?}");
    }
    // The fork has freed the first, and its parent the second.
    for gone in [pages[1], pages[3]] {
        assert!(matches!(commit(&|mtr| _ = mtr.patch(gone, 0, b"x")), Err(WriteError::NoSuchPage(_))));
        assert!(matches!(commit(&|mtr| _ = mtr.put(gone, vec![2; PAGE])), Err(WriteError::NoSuchPage(_))));
        assert!(matches!(commit(&|mtr| _ = mtr.free(gone)), Err(WriteError::NoSuchPage(_))));
    }
    assert!(matches!(commit(&|mtr| _ = mtr.free(pages[2]).patch(pages[2], 0, b"x")), Err(WriteError::NoSuchPage(_))));
    assert!(have_only(&fork, &pages[2..3], 1) && have_only(&parent, &pages[..3], 1));
}

#[test]
fn threads_that_patch_the_same_pages_of_the_parent_lose_no_patch() {
    let parent = Volume::temporary_with(&options()).unwrap();
    let pages = new_pages(&parent, 200, 9);
    let fork = parent.scratch_fork(None, &options()).unwrap();
    std::thread::scope(|scope| {
        for thread in 0..4 {
            let (fork, pages) = (&fork, &pages);
            scope.spawn(move || pages.iter().for_each(|page| common::patch(fork, *page, thread, &[thread as u8])));
        }
    });
    pages.iter().for_each(|page| assert_eq!(fork.read(*page).unwrap()[..5], [0, 1, 2, 3, 9]));
}

#[test]
fn a_commit_that_fits_the_parent_fits_its_fork() {
    let parent = Volume::temporary_with(&options()).unwrap();
    // As whole pages they are more than a commit may take.
    let pages = new_pages(&parent, 2500, 9);
    let fork = parent.scratch_fork(None, &options()).unwrap();
    let mut mtr = fork.begin();
    for page in &pages {
        mtr.expect(&fork.read(*page).unwrap()).patch(*page, 1, b"x");
    }
    mtr.commit().unwrap().wait().unwrap();
    pages.iter().for_each(|page| assert_eq!(fork.read(*page).unwrap()[..3], [9, b'x', 9]));
}

/// A fork's state is read from the disks at once, where two slots may still wait for the newest commits.
#[test]
#[ignore = "slow: .ci/tests runs it"]
fn a_fork_takes_no_deferred_copy_for_a_bad_one() {
    let (_dir, _, volume) = new_volume(&options().stagger(true));
    for round in 0..100 {
        let page = new_pages(&volume, 1, round)[0];
        volume.empty_cache();
        let fork = volume.scratch_fork(None, &options()).unwrap();
        assert_eq!(fork.read(page).unwrap()[0], round);
    }
    assert_eq!(volume.health().bad_copies, 0);
}
