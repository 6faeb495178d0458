//! Rules of tables and transactions. Each scenario runs twice on a simulated volume, the second time without faults.

#[cfg(quorate_bugs)]
use crate::bugs::Bug;
use crate::sim::Stage;
use crate::sim::scenario::Passed;
use crate::{Store, StoreError, Table};
use std::ops::RangeInclusive;

/// Makes a test of each scenario: its function, and the seeded bug that it must notice.
macro_rules! scenarios {
    ($($name:ident [$bug:ident])*) => {
        mod tests {
            $(#[test]
            fn $name() {
                super::$name().unwrap();
            })*
        }

        /// As in the list of the other counterexample tests. Any failure counts.
        #[cfg(quorate_bugs)]
        pub const SEEDED: &[(&str, fn() -> Passed, Bug, &str)] = &[$((stringify!($name), $name, Bug::$bug, ""),)*];
    };
}

scenarios! {
    a_page_that_is_split_off_is_named_above [SplitUnnamed]
    a_commit_changes_the_newest_pages [StalePage]
    each_leaf_of_a_range_that_was_read_is_checked [RangeUnchecked]
    a_removed_range_conflicts_with_its_readers [RemovalUnseen]
    all_pages_of_a_long_value_are_freed [HalfFreed]
    parts_are_freed_once [FreedTwice]
    a_removed_table_has_no_entry_in_the_catalogue [TableEntryStays]
    a_range_is_read_whole_from_behind [LeafEndMissed]
}

const TABLE: Table<'static, u32, &[u8]> = Table::new("table");

/// Plays a scenario on a store without tables.
fn play(scenario: impl Fn(&Store) -> Result<(), StoreError>) -> Passed {
    let played = Stage::new(1).steps(0).play(|volume| {
        let store = Store::over(volume)?;
        store.update(|txn| txn.remove_table("table"))?.1.wait()?;
        scenario(&store)?;
        store.volume().sync().wait()?;
        Ok(store.read()?.verify()?)
    });
    played.map(drop).map_err(|failure| failure.what)
}

/// Writes many entries, in several leaves.
fn fill(store: &Store) -> Result<(), StoreError> {
    let fill = |txn: &crate::WriteTxn| {
        let mut table = txn.table(TABLE)?;
        (0..200).try_for_each(|key| table.insert(key, &[7; 100][..]))
    };
    store.update(fill)?.1.wait()?;
    Ok(())
}

/// The keys that the table has, from the last one on.
fn keys_from_behind(store: &Store) -> Result<Vec<u32>, StoreError> {
    let read = store.read()?;
    read.table(TABLE)?.range(..=150).rev().map(|entry| entry.map(|(key, _)| key.value())).collect()
}

pub fn a_page_that_is_split_off_is_named_above() -> Passed {
    play(|store| {
        fill(store)?;
        let read = store.read()?.table(TABLE)?;
        (0..200).try_for_each(|key| {
            assert!(read.contains(key)?, "{key} is missing");
            Ok(())
        })
    })
}

pub fn a_commit_changes_the_newest_pages() -> Passed {
    play(|store| {
        // The later ones come before the first one is durable.
        let commits = (0..20).map(|key| store.insert(TABLE, key, &[1][..])).collect::<Result<Vec<_>, _>>()?;
        commits.iter().try_for_each(|commit| commit.wait())?;
        assert_eq!(store.read()?.table(TABLE)?.len()?, 20);
        Ok(())
    })
}

/// A transaction that reads some keys must conflict with a change.
fn conflicts(keys: RangeInclusive<u32>, change: impl Fn(&Store) -> Result<(), StoreError>) -> Passed {
    play(|store| {
        // Between some of the commits detached pages are freed, which would be a conflict, too.
        for _ in 0..4 {
            fill(store)?;
            let txn = store.write()?;
            let mut table = txn.table(TABLE)?;
            let count = table.range(keys.clone()).count() as u32;
            table.insert(1000, &count.to_le_bytes()[..])?;
            drop(table);
            change(store)?;
            match txn.commit() {
                Err(StoreError::Conflict) => (),
                commit => {
                    commit?.wait()?;
                    panic!("a transaction is committed that has read what was changed");
                }
            }
        }
        Ok(())
    })
}

pub fn each_leaf_of_a_range_that_was_read_is_checked() -> Passed {
    conflicts(0..=199, |store| store.insert(TABLE, 199, &[8][..]).map(drop))
}

pub fn a_removed_range_conflicts_with_its_readers() -> Passed {
    // The leaf that holds the key stays as it is.
    conflicts(100..=100, |store| store.update(|txn| txn.table(TABLE)?.remove_range(20..180)).map(drop))
}

pub fn all_pages_of_a_long_value_are_freed() -> Passed {
    play(|store| {
        // More than one step frees.
        store.update(|txn| txn.table(TABLE)?.load([(1, &vec![1; 3_000_000][..])]))?.1.wait()?;
        store.remove(TABLE, 1)?.wait()?;
        store.wait_freed()
    })
}

pub fn parts_are_freed_once() -> Passed {
    crate::store::free::tests::parts_are_freed_once();
    Ok(())
}

pub fn a_removed_table_has_no_entry_in_the_catalogue() -> Passed {
    play(|store| {
        fill(store)?;
        store.update(|txn| txn.remove_table("table"))?.1.wait()?;
        assert!(store.read()?.tables()?.is_empty(), "a removed table is still there");
        Ok(())
    })
}

pub fn a_range_is_read_whole_from_behind() -> Passed {
    play(|store| {
        fill(store)?;
        assert!(keys_from_behind(store)?.into_iter().eq((0..=150).rev()), "entries are missing");
        Ok(())
    })
}
