//! Rules of tables and transactions. Each scenario runs twice on a simulated volume, the second time without faults.

#[cfg(quorate_bugs)]
use crate::base::bugs::Bug;
use crate::sim::scenario::Passed;
use crate::sim::{Others, Stage};
use crate::store::buffer::snapshot::TxnSnapshot;
use crate::{Commit, Store, StoreError, Table, WriteTxn};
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
    each_key_of_a_range_that_was_read_is_checked [RangeUnchecked]
    a_removed_range_conflicts_with_its_readers [RemovalUnseen]
    all_pages_of_a_long_value_are_freed [HalfFreed]
    parts_are_freed_once [FreedTwice]
    a_removed_table_has_no_entry_in_the_catalog [TableEntryStays]
    a_range_is_read_whole_from_behind [LeafEndMissed]
    a_state_has_no_later_entries_of_its_journal [LaterEntriesShown]
    a_direct_commit_ends_what_readers_have_found [DirectCommitUnnoted]
    a_length_is_counted_again_after_a_merge [LengthOutlivesJournal]
    an_insert_splits_a_gap [InsertInGapSkipped]
    a_direct_commit_hides_buffered_keys [BufferedKeyStays]
    a_removed_range_hides_buffered_keys [HiddenRangeShown]
    a_merge_leaves_out_hidden_keys [HiddenKeyMerged]
    a_sum_is_made_from_the_newest_value [StaleSum]
    a_key_that_was_read_is_checked [KeyUnchecked]
    a_buffered_write_conflicts_with_its_readers [BufferedWriteUnseen]
    a_write_to_another_key_is_no_conflict [ConflictByTable]
    a_journal_stays_until_all_of_it_is_merged [JournalFreedEarly]
    the_next_writer_finishes_a_merge [LeftJournalOverlooked]
    a_commit_is_read_before_it_is_durable [NewestStateStale]
}

const TABLE: Table<'static, u32, &[u8]> = Table::new("table");
/// No leaf holds it, so its commit changes the tree directly.
const LONG: &[u8] = &[9; 2000];

/// Plays a scenario on a store without tables.
fn play(scenario: impl Fn(&Store) -> Result<(), StoreError>) -> Passed {
    play_beside(|store, _| scenario(&store).map(|()| store))
}

/// The same with other processes. The scenario returns the store of the last writer.
fn play_beside(scenario: impl Fn(Store, &Others) -> Result<Store, StoreError>) -> Passed {
    let played = Stage::new(1).steps(0).play_beside(|volume, others| {
        let store = Store::over(volume)?;
        store.update(|txn| txn.remove_table("table"))?.1.wait()?;
        store.wait_freed()?;
        let store = scenario(store, others)?;
        store.volume().sync().wait()?;
        Ok(store.read()?.verify()?)
    });
    played.map(drop).map_err(|failure| failure.what)
}

/// Writes many entries. If it makes the table, they lie in several leaves.
fn fill(store: &Store) -> Result<(), StoreError> {
    let fill = |txn: &WriteTxn| {
        let mut table = txn.table(TABLE)?;
        (0..200).try_for_each(|key| table.insert(key, &[7; 100][..]))
    };
    store.update(fill)?.1.wait()?;
    Ok(())
}

/// Gives the keys 0 to 199 a value, in a journal. A merge of 100 bytes each takes several steps.
fn buffer(store: &Store, value: &[u8]) -> Result<(), StoreError> {
    for keys in [0..100, 100..200] {
        store.update(|txn| keys.clone().try_for_each(|key| txn.table(TABLE)?.insert(key, value)))?.1.wait()?;
    }
    assert_eq!(buffered(store)?, 200, "the commits have gone to a journal");
    Ok(())
}

/// The number of entries in the journals of the durable state.
fn buffered(store: &Store) -> Result<u32, StoreError> {
    let pages = TxnSnapshot::new(store.volume().view());
    Ok(pages.layers()?.map_or(0, |layers| layers.0.iter().map(|layer| layer.count).sum()))
}

/// The keys that have this value.
fn keys_with(store: &Store, value: &[u8]) -> Result<Vec<u32>, StoreError> {
    let entries = store.read()?.table(TABLE)?.into_iter().collect::<Result<Vec<_>, _>>()?;
    Ok(entries.iter().filter(|entry| entry.1.value() == value).map(|entry| entry.0.value()).collect())
}

/// The keys that the table has, from the last one on.
fn keys_from_behind(store: &Store) -> Result<Vec<u32>, StoreError> {
    let read = store.read()?;
    read.table(TABLE)?.range(..=150).rev().map(|entry| entry.map(|(key, _)| key.value())).collect()
}

pub fn a_page_that_is_split_off_is_named_above() -> Passed {
    play(|store| {
        // Only a small direct commit inserts into the tree entry by entry.
        for key in (0..60).step_by(2) {
            let insert = |txn: &WriteTxn| {
                let mut table = txn.table(TABLE)?;
                table.insert(key, LONG).and_then(|()| table.insert(key + 1, &[8; 500][..]))
            };
            store.update(insert)?.1.wait()?;
        }
        let read = store.read()?.table(TABLE)?;
        (0..60).try_for_each(|key| {
            assert!(read.contains(key)?, "{key} is missing");
            Ok(())
        })
    })
}

pub fn a_commit_changes_the_newest_pages() -> Passed {
    play(|store| {
        // The later ones come before the first one is durable.
        let commits = (0..20).map(|key| store.insert(TABLE, key, LONG)).collect::<Result<Vec<_>, _>>()?;
        commits.iter().try_for_each(|commit| commit.wait())?;
        assert_eq!(keys_with(store, LONG)?.len(), 20);
        Ok(())
    })
}

/// A transaction reads, and commits after a change. It must conflict, or must not.
fn conflicts(
    read: impl Fn(&WriteTxn) -> Result<(), StoreError>,
    change: impl Fn(&Store) -> Result<Commit, StoreError>,
    must_conflict: bool,
) -> Passed {
    play(|store| {
        fill(store)?;
        let txn = store.write()?;
        read(&txn)?;
        txn.table(TABLE)?.insert(1000, &[1][..])?;
        change(store)?.wait()?;
        match txn.commit() {
            Err(StoreError::Conflict) => assert!(must_conflict, "a transaction conflicts, and has read no change"),
            commit => {
                commit?.wait()?;
                assert!(!must_conflict, "a transaction is committed that has read what was changed");
            }
        }
        Ok(())
    })
}

fn reads_range(keys: RangeInclusive<u32>) -> impl Fn(&WriteTxn) -> Result<(), StoreError> {
    move |txn| txn.table(TABLE)?.range(keys.clone()).try_for_each(|entry| entry.map(drop))
}

fn reads_key(key: u32) -> impl Fn(&WriteTxn) -> Result<(), StoreError> {
    move |txn| txn.table(TABLE)?.get(key).map(drop)
}

pub fn each_key_of_a_range_that_was_read_is_checked() -> Passed {
    conflicts(reads_range(0..=199), |store| store.insert(TABLE, 199, &[8][..]), true)
}

pub fn a_removed_range_conflicts_with_its_readers() -> Passed {
    let remove = |store: &Store| Ok(store.update(|txn| txn.table(TABLE)?.remove_range(20..180))?.1);
    conflicts(reads_range(100..=100), remove, true)
}

pub fn a_key_that_was_read_is_checked() -> Passed {
    conflicts(reads_key(100), |store| store.insert(TABLE, 100, LONG), true)
}

pub fn a_buffered_write_conflicts_with_its_readers() -> Passed {
    // No page changes that the transaction has read.
    conflicts(reads_key(100), |store| store.remove(TABLE, 100), true)
}

pub fn a_write_to_another_key_is_no_conflict() -> Passed {
    // Both keys lie in one leaf.
    conflicts(reads_key(0), |store| store.insert(TABLE, 1, LONG), false)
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
    crate::store::background::free::tests::parts_are_freed_once();
    Ok(())
}

pub fn a_removed_table_has_no_entry_in_the_catalog() -> Passed {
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

pub fn a_state_has_no_later_entries_of_its_journal() -> Passed {
    play(|store| {
        fill(store)?;
        store.insert(TABLE, 1, &[1][..])?.wait()?;
        // It looks for its journal with its first read.
        let earlier = store.read()?;
        store.insert(TABLE, 1, &[2][..])?.wait()?;
        let found = earlier.table(TABLE)?.get(1)?;
        assert!(found.is_some_and(|value| value.value() == [1]), "a state has a later commit");
        Ok(())
    })
}

/// The table's first key and its length.
fn first_and_len(store: &Store) -> Result<(Option<u32>, u64), StoreError> {
    let table = store.read()?.table(TABLE)?;
    Ok((table.first()?.map(|(key, _)| key.value()), table.len()?))
}

/// Removes the keys below 100, of which 50 was never buffered, and has a reader find that gap. Then inserts 50.
fn insert_into_a_gap(store: &Store, value: &[u8]) -> Result<(), StoreError> {
    fill(store)?;
    store.remove(TABLE, 50)?.wait()?;
    store.wait_freed()?;
    store.update(|txn| (0..50).chain(51..100).try_for_each(|key| txn.table(TABLE)?.remove(key)))?.1.wait()?;
    assert_eq!(first_and_len(store)?, (Some(100), 100));
    store.insert(TABLE, 50, value)?.wait()?;
    assert_eq!(first_and_len(store)?, (Some(50), 101), "a new key is skipped");
    Ok(())
}

pub fn a_direct_commit_ends_what_readers_have_found() -> Passed {
    play(|store| insert_into_a_gap(store, LONG))
}

pub fn an_insert_splits_a_gap() -> Passed {
    play(|store| insert_into_a_gap(store, &[1]))
}

pub fn a_length_is_counted_again_after_a_merge() -> Passed {
    play(|store| {
        fill(store)?;
        buffer(store, &[1; 100])?;
        store.insert(TABLE, 500, &[1][..])?.wait()?;
        let before = store.volume().appended();
        store.inner.merger.merge_some(before)?;
        store.insert(TABLE, 501, &[1][..])?.wait()?;
        assert_eq!(first_and_len(store)?.1, 202);
        // The merge now skips this key.
        store.insert(TABLE, 500, &[2][..])?.wait()?;
        while store.inner.merger.merge_some(before)? {}
        store.volume().sync().wait()?;
        assert_eq!((buffered(store)?, first_and_len(store)?.1), (2, 202), "a key is counted twice");
        Ok(())
    })
}

/// Buffers the keys 0 to 199, and then gives key 1 a long value.
fn replace_a_buffered_value(store: &Store) -> Result<(), StoreError> {
    fill(store)?;
    buffer(store, &[1])?;
    store.insert(TABLE, 1, LONG)?.wait()
}

pub fn a_direct_commit_hides_buffered_keys() -> Passed {
    play(|store| {
        replace_a_buffered_value(store)?;
        assert_eq!(keys_with(store, LONG)?, [1], "an older value is shown");
        Ok(())
    })
}

pub fn a_merge_leaves_out_hidden_keys() -> Passed {
    play(|store| {
        replace_a_buffered_value(store)?;
        store.wait_freed()?;
        assert_eq!(keys_with(store, LONG)?, [1], "the merge has replaced a newer value");
        Ok(())
    })
}

pub fn a_removed_range_hides_buffered_keys() -> Passed {
    play(|store| {
        fill(store)?;
        buffer(store, &[1])?;
        // So many keys are hidden by one entry.
        store.update(|txn| txn.table(TABLE)?.remove_range(1..199))?.1.wait()?;
        assert_eq!(keys_with(store, &[1])?, [0, 199], "removed entries are shown");
        store.wait_freed()?;
        assert_eq!(keys_with(store, &[1])?, [0, 199], "removed entries are merged");
        Ok(())
    })
}

pub fn a_sum_is_made_from_the_newest_value() -> Passed {
    const COUNTS: Table<'static, u32, u64> = Table::new("counts");
    play(|store| {
        store.insert(COUNTS, 1, 100)?.wait()?;
        let txn = store.write()?;
        txn.table(COUNTS)?.add(1, 20)?;
        store.add(COUNTS, 1, 3)?.wait()?;
        txn.commit()?.wait()?;
        assert_eq!(store.get(COUNTS, 1)?.map(|sum| sum.value()), Some(123), "an amount is lost");
        Ok(())
    })
}

pub fn a_journal_stays_until_all_of_it_is_merged() -> Passed {
    play(|store| {
        fill(store)?;
        buffer(store, &[1; 100])?;
        store.wait_freed()?;
        assert_eq!((buffered(store)?, keys_with(store, &[1; 100])?.len()), (0, 200), "commits are lost");
        Ok(())
    })
}

pub fn the_next_writer_finishes_a_merge() -> Passed {
    play_beside(|first, others| {
        fill(&first)?;
        buffer(&first, &[1; 100])?;
        // The trees get some of the entries.
        first.inner.merger.merge_some(first.volume().appended())?;
        first.volume().sync().wait()?;
        let second = Store::over(others.take_over()?)?;
        assert_eq!(buffered(&second)?, 200, "the merge has not ended");
        // The first step has merged one of these keys.
        second.update(|txn| [0, 199].into_iter().try_for_each(|key| txn.table(TABLE)?.insert(key, LONG)))?.1.wait()?;
        assert_eq!(keys_with(&second, LONG)?, [0, 199], "older values are shown");
        second.wait_freed()?;
        assert_eq!(keys_with(&second, LONG)?, [0, 199], "the merge has replaced newer values");
        assert_eq!((buffered(&second)?, keys_with(&second, &[1; 100])?.len()), (0, 198), "commits are lost");
        Ok(second)
    })
}

fn a_commit_is_read_before_it_is_durable() -> Passed {
    play(|store| {
        let db = store.no_wait();
        for value in [b"first", b"later", b"final"] {
            db.insert(TABLE, 1, value)?;
            assert_eq!(db.get(TABLE, 1)?.unwrap().value(), value);
        }
        Ok(())
    })
}
