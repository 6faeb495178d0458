//! The work that commits cause for watches.

use super::*;
use crate::waits::until;

const CLIENTS: Table<'static, u64, u64> = Table::new("clients");
const EVENTS: Table<'static, u64, u64> = Table::new("events");

/// Commits keys, and returns the steps of single watches and the lookups of the group that this has caused.
fn work_of(store: &Store, table: Table<'_, u64, u64>, keys: impl Iterator<Item = u64> + Clone) -> (usize, usize) {
    let hub = store.watches();
    let settled = || {
        let durable = store.read().unwrap().lsn();
        let work = std::cell::Cell::new(None);
        until(|| {
            work.set(hub.work_at(durable));
            work.get().is_some()
        });
        work.get().unwrap()
    };
    let before = settled();
    let write = |txn: &crate::WriteTxn| keys.clone().try_for_each(|key| txn.table(table)?.insert(key, key + 1));
    store.update(write).unwrap().1.wait().unwrap();
    store.wait_freed().unwrap();
    let after = settled();
    (after.0 - before.0, after.1 - before.1)
}

fn keys_of(watch: &mut Watch<u64, u64>) -> Vec<u64> {
    watch.wait_for(Duration::ZERO).unwrap().into_iter().flatten().map(|change| change.key.value()).collect()
}

#[test]
fn a_commit_moves_only_the_watches_of_its_keys() {
    for buffer in [0, 1 << 20] {
        let store = Store::temporary_with(&crate::Options::default().write_buffer_bytes(buffer)).unwrap();
        store.load(CLIENTS, [(0, 0)]).unwrap().wait().unwrap();
        let mut watches: Vec<_> = (0..500).map(|n| store.watch_range(CLIENTS, 2 * n..=2 * n).unwrap()).collect();
        assert_eq!(work_of(&store, EVENTS, 0..500).0, 0, "another table");
        assert_eq!(work_of(&store, CLIENTS, (1..1000).step_by(2)).0, 0, "the keys between");
        let (steps, _) = work_of(&store, CLIENTS, [14, 600].into_iter());
        assert!((2..20).contains(&steps), "{steps} steps");
        let durable = store.read().unwrap().lsn();
        until(|| watches[0].lsn() >= durable);
        assert_eq!(watches.iter_mut().flat_map(keys_of).collect::<Vec<_>>(), [14, 600]);
    }
}

#[test]
fn a_commit_looks_only_at_the_watched_tables_that_it_changes() {
    for buffer in [0, 1 << 20] {
        let store = Store::temporary_with(&crate::Options::default().write_buffer_bytes(buffer)).unwrap();
        let names: Vec<String> = (0..300).map(|n| format!("table {n}")).collect();
        let table = |n: usize| Table::<u64, u64>::new(&names[n]);
        store.load(table(0), [(0, 0)]).unwrap().wait().unwrap();
        let mut watches: Vec<_> = (0..300).map(|n| store.watch(table(n)).unwrap()).collect();
        assert_eq!(work_of(&store, EVENTS, 0..100), (0, 0));
        // The first one exists, and the second one is made.
        for n in [0, 1, 1] {
            let key = watches[n].lsn().lsn().0;
            let (steps, lookups) = work_of(&store, table(n), key..key + 1);
            assert!((1..20).contains(&steps) && lookups < 20, "{steps} steps, {lookups} lookups");
            assert_eq!(keys_of(&mut watches[n]), [key]);
        }
        store.update(|txn| txn.rename_table(&names[0], &names[2])).unwrap().1.wait().unwrap();
        let durable = store.read().unwrap().lsn();
        until(|| store.watches().work_at(durable).is_some());
        assert_eq!([0, 1, 2, 3].map(|n| keys_of(&mut watches[n]).len()), [2, 0, 2, 0]);
    }
}

#[test]
fn the_last_watch_takes_the_state_of_the_group_with_it() {
    let store = Store::temporary().unwrap();
    let watch = store.watch(CLIENTS).unwrap();
    work_of(&store, EVENTS, 0..1);
    drop(watch);
    until(|| store.volume().health().views == 0);
}
