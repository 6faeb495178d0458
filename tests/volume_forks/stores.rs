//! Tables and files in a parent and in its named and scratch forks, against a model.

use super::{new_volume, options};
use crate::common::{self, PATIENCE, Random};
use quorate::{Placement, Point, Store, Table, Volume};
use std::collections::BTreeMap;

const ROWS: Table<u64, &[u8]> = Table::new("rows");

#[derive(Clone, Default, PartialEq)]
struct StoreModel {
    rows: BTreeMap<u64, Vec<u8>>,
    files: BTreeMap<String, Vec<u8>>,
}

struct ModelledStore {
    store: Store,
    /// None for a scratch fork.
    at: Option<Placement>,
    model: StoreModel,
    snapshots: Vec<(String, StoreModel)>,
}

impl ModelledStore {
    fn new(volume: Volume, at: Option<Placement>, model: StoreModel) -> ModelledStore {
        ModelledStore { store: Store::over(volume).unwrap(), at, model, snapshots: Vec::new() }
    }

    fn change(&mut self, random: &mut Random) {
        let (key, name) = (random.below(500), format!("file-{}", random.below(4)));
        let bytes = vec![random.below(255) as u8 + 1; random.below(30_000) as usize];
        let StoreModel { rows, files } = &mut self.model;
        let offset = random.below(100_000) as usize;
        let commit = match random.below(8) {
            // These stay in the write buffer, so forks begin with a journal.
            0..=2 => {
                let value = &bytes[..bytes.len() / 50];
                for key in key..key + 40 {
                    rows.insert(key, value.into());
                    drop(self.store.insert(ROWS, key, value).unwrap());
                }
                self.store.sync()
            }
            3 => {
                rows.insert(key, bytes.clone());
                self.store.insert(ROWS, key, &bytes[..]).unwrap()
            }
            4 => {
                rows.retain(|other, _| !(key..key + 100).contains(other));
                self.store.update(|txn| txn.table(ROWS)?.remove_range(key..key + 100)).unwrap().1
            }
            5 => {
                files.remove(&name);
                self.store.update(|txn| txn.remove_file(&name)).unwrap().1
            }
            _ => {
                let file = files.entry(name.clone()).or_default();
                file.resize(file.len().max(offset + bytes.len() + 1), 0);
                file[offset..=offset + bytes.len()].fill(bytes.len() as u8);
                let written = &file[offset..=offset + bytes.len()];
                self.store.update(|txn| txn.file(&name)?.write_at(offset as u64, written)).unwrap().1
            }
        };
        commit.wait().unwrap();
    }

    fn check(&self) {
        let txn = self.store.read().unwrap();
        let mut found = StoreModel::default();
        for (key, value) in txn.table_or_empty(ROWS).unwrap().iter().map(Result::unwrap) {
            found.rows.insert(key.value(), value.value().into());
        }
        for name in (0..4).map(|n| format!("file-{n}")) {
            if let Ok(file) = txn.file(&name) {
                let mut bytes = vec![0; file.len() as usize];
                file.read_at(0, &mut bytes).unwrap();
                found.files.insert(name, bytes);
            }
        }
        assert!(found == self.model, "{:?} differs from its model", self.at);
    }
}

#[test]
fn tables_and_files_of_a_parent_and_its_forks_follow_a_model() {
    for seed in common::rounds(1, 50).map(|n| n + 1) {
        println!("seed {seed}");
        let mut random = Random::stream(seed);
        let (_dir, at, parent) = new_volume(&options());
        let mut all = vec![ModelledStore::new(parent, Some(at), StoreModel::default())];
        for step in 0..90 {
            let (count, i) = (all.len(), random.below(all.len() as u64) as usize);
            let one = &mut all[i];
            let past = one.snapshots.get(random.below(one.snapshots.len() as u64 + 1) as usize).cloned();
            let (point, model) =
                past.map_or((None, one.model.clone()), |(name, model)| (Some(Point::Snapshot(name)), model));
            let (volume, name) = (one.store.volume().clone(), format!("n{step}"));
            match (random.below(14), one.at.clone(), point) {
                (0, Some(at), point) if count < 5 => {
                    volume.create_fork(&name, point).unwrap();
                    let at = at.fork(&name).unwrap();
                    all.push(ModelledStore::new(Volume::open(at.clone(), &options()).unwrap(), Some(at), model));
                }
                (1, Some(at), point) if count < 5 => {
                    let fork = Volume::open_read_only(at, &options()).unwrap().scratch_fork(point, &options()).unwrap();
                    assert_eq!(fork.why_unheld(), None);
                    all.push(ModelledStore::new(fork, None, model));
                }
                (2, ..) => one.snapshots.push((volume.snapshot(&name).unwrap().name, one.model.clone())),
                (3, _, Some(point)) => {
                    volume.backtrack(point).unwrap();
                    one.model = model;
                }
                (4, ..) => assert!(volume.compact(PATIENCE)),
                (5, Some(at), _) => {
                    volume.close().unwrap();
                    one.store = Store::open(at, &options()).unwrap();
                }
                _ => one.change(&mut random),
            }
            all[i].check();
        }
        assert!(all.len() > 1);
        for one in &all {
            one.check();
            one.store.wait_freed().unwrap();
            one.store.volume().sync().wait().unwrap();
            // It finds pages that nothing leads to, so it shows that a fork's frees count.
            one.store.read().unwrap().verify().unwrap();
        }
    }
}

/// Each generation makes its files at the same LSNs as the one before.
#[test]
fn new_files_of_forks_and_clones_do_not_replace_inherited_ones() {
    for is_clone in [false, true] {
        let (dir, mut at, mut volume) = new_volume(&options());
        let mut expected = Vec::new();
        for generation in 1..=4 {
            let name = format!("generation-{generation}");
            let store = Store::over(volume.clone()).unwrap();
            store.update(|txn| txn.file(&name)?.write_at(0, &vec![7; generation])).unwrap().1.wait().unwrap();
            expected.push((name.clone(), generation as u64));
            let txn = store.read().unwrap();
            let found: Vec<_> = txn.files().unwrap().into_iter().map(|file| (file.path, file.len)).collect();
            assert_eq!(found, expected, "is_clone: {is_clone}");
            txn.verify().unwrap();
            volume = if is_clone {
                let to = dir.path().join(name);
                std::fs::create_dir(&to).unwrap();
                volume.view().clone_to(to, &options()).unwrap()
            } else {
                volume.create_fork(&name, None).unwrap();
                at = at.fork(&name).unwrap();
                Volume::open(at.clone(), &options()).unwrap()
            };
        }
    }
}
