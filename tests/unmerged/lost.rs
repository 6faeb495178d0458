//! Leaves and journal pages of which no copy is good.

use super::{BLOBS, NOTES, Notes, create, notes, on_disk, open, options, read, stuck, unmerged, write};
use crate::common::{self, until};
use quorate::{ConditionKind, ErrorKind, ReadTxn, Store, StoreError, Table, Volume};
use std::fs;
use std::os::unix::fs::FileExt;
use std::path::Path;

/// Writes `by` over these bytes in all copies of the log.
pub fn replace(at: &Path, bytes: impl AsRef<[u8]>, by: &str) {
    // A search in text is fast without optimization, too.
    let text = |bytes: &[u8]| String::from_utf8(bytes.iter().map(|byte| byte & 0x7F).collect()).unwrap();
    let wanted = text(bytes.as_ref());
    for slot in 0..6 {
        let path = common::slot(at, slot).join("seg-00000000");
        let file = fs::File::options().write(true).open(&path).unwrap();
        let mut count = 0;
        for (begin, bytes) in common::data(&path).1 {
            for (place, _) in text(&bytes).match_indices(&wanted) {
                file.write_all_at(by.as_bytes(), begin + place as u64).unwrap();
                count += 1;
            }
        }
        assert!(count > 0, "slot {slot} lacks {wanted:?}");
    }
}

/// A store of which the leaf of note 500 is lost. That note, two others, and the removal of a long value were merged since.
fn with_lost_leaf(at: &Path) -> Store {
    let store = create(at);
    store.load(NOTES, notes(0..1000, "old", 50).iter().map(|(key, note)| (key, &note[..]))).unwrap().wait().unwrap();
    store.insert(BLOBS, 1, &[1; 200_000][..]).unwrap().wait().unwrap();
    store.close().unwrap();
    replace(at, "<old 500>", "<bad 500>");
    let store = open(at);
    assert_eq!(store.get(NOTES, 500).unwrap_err().kind(), ErrorKind::Damaged);
    [0, 500, 999].into_iter().for_each(|key| store.insert(NOTES, key, "new").unwrap().wait().unwrap());
    store.remove(BLOBS, 1).unwrap().wait().unwrap();
    store.wait_freed().unwrap();
    assert!(store.bytes_freed() >= 200_000, "the table behind the lost leaf was not merged");
    let cause = stuck(&store).unwrap();
    assert!(cause.contains("remain in the write buffer") && cause.contains("no good copy"), "{cause}");
    [0, 500, 999].into_iter().for_each(|key| assert_eq!(store.get(NOTES, key).unwrap().unwrap().value(), "new"));
    store
}

#[test]
fn a_lost_leaf_stops_no_other_merge_and_no_freeing_and_goes_with_its_table() {
    let dir = common::dir();
    let store = with_lost_leaf(dir.path());
    store.update(|txn| txn.remove_table("notes")).unwrap().1.wait().unwrap();
    until(|| stuck(&store).is_none());
    store.wait_freed().unwrap();
    assert_eq!(stuck(&store), None);
    assert_ends_whole(&store);
}

/// No page is left over, and the damaged log is freed.
fn assert_ends_whole(store: &Store) {
    store.read().unwrap().verify().unwrap();
    store.volume().scrub();
    assert!(store.volume().wait_repaired(common::PATIENCE));
    assert_eq!(store.volume().health().condition(ConditionKind::NoGoodCopy), None);
}

#[test]
#[ignore = "slow: .ci/tests runs it"]
fn pages_below_a_lost_leaf_are_freed_only_when_all_that_is_in_use_can_be_read() {
    let dir = common::dir();
    let store = create(dir.path());
    let tables = ["first", "second", "third"].map(Table::<u64, &str>::new);
    let long = "long".repeat(5000);
    for table in tables {
        let rows = [(0, format!("<in {}>", table.name())), (1, long.clone())];
        store.load(table, rows.iter().map(|(key, note)| (key, &note[..]))).unwrap().wait().unwrap();
    }
    store.close().unwrap();
    replace(dir.path(), "<in first>", "bad");
    replace(dir.path(), "<in second>", "<in SECOND>");
    let store = open(dir.path());
    store.update(|txn| txn.remove_table("first")).unwrap().1.wait().unwrap();
    assert_eq!(store.wait_freed().unwrap_err().kind(), ErrorKind::Damaged);
    replace(dir.path(), "<in SECOND>", "<in second>");
    store.wait_freed().unwrap();
    assert_ends_whole(&store);
    tables[1..].iter().for_each(|table| assert_eq!(store.get(*table, 1).unwrap().unwrap().value(), long));
}

#[test]
fn a_lost_leaf_of_a_removed_range_spoils_no_len() {
    let dir = common::dir();
    let store = with_lost_leaf(dir.path());
    store.update(|txn| txn.table(NOTES)?.remove_range(200..800)).unwrap().1.wait().unwrap();
    let lens = |txn: ReadTxn| (txn.table(NOTES).unwrap().len().unwrap(), txn.table(BLOBS).unwrap().len().unwrap());
    assert_eq!(lens(store.read().unwrap()), (400, 0));
    store.wait_freed().unwrap();
    assert_eq!(lens(store.read().unwrap()), (400, 0));
    assert_ends_whole(&store);
}

#[test]
#[ignore = "slow: .ci/tests runs it"]
fn entries_of_a_lost_leaf_are_merged_when_it_is_back() {
    let dir = common::dir();
    drop(with_lost_leaf(dir.path()));
    let store = open(dir.path());
    super::start_merge(&store);
    until(|| stuck(&store).is_some());
    replace(dir.path(), "<bad 500>", "<old 500>");
    until(|| stuck(&store).is_none() && store.read().unwrap().unfreed_pages().unwrap() == (false, None));
    let mut all = notes(0..1000, "old", 50);
    all.extend([0, 500, 999].map(|key| (key, "new".into())));
    assert!(read(&store.read().unwrap()) == all);
    store.read().unwrap().verify().unwrap();
}

#[test]
fn commits_go_on_beside_a_merge_that_fails() {
    let dir = common::dir();
    let store = create(dir.path());
    write(&store, &notes(0..1000, "old", 50));
    store.close().unwrap();
    replace(dir.path(), "<old 999>", "<bad 999>");
    let store = Store::open(common::placement(dir.path()), &options().write_buffer_bytes(8 << 20)).unwrap();
    // The lost leaf gets more entries than can move on to a newer journal.
    write(&store, &notes(1000..1400, "new", 900));
    for round in 0..30 {
        store.insert(NOTES, 1, "short").unwrap().wait().unwrap();
        assert_eq!(store.wait_freed().unwrap_err().kind(), ErrorKind::Damaged);
        write(&store, &notes(1..2, &round.to_string(), 5000));
    }
    assert!(stuck(&store).unwrap().contains("cannot be merged"));
    assert!(store.get(NOTES, 1).unwrap().unwrap().value().starts_with("<29 1>"));
    assert!(store.get(NOTES, 1399).unwrap().unwrap().value().starts_with("<new 1399>"));
    store.update(|txn| txn.remove_table("notes")).unwrap().1.wait().unwrap();
    until(|| stuck(&store).is_none());
}

/// A store with a file, and a snapshot of the old notes. The journal page with the new note 150 is lost.
fn lose_journal_page(at: &Path) {
    unmerged(at, |store| {
        write(store, &notes(0..200, "old", 50));
        store.insert(BLOBS, 1, &[1][..]).unwrap().wait().unwrap();
        store.update(|txn| txn.file("file")?.write_at(0, b"kept")).unwrap().1.wait().unwrap();
        store.volume().snapshot("old").unwrap();
        write(store, &notes(0..300, "new", 50))
    });
    replace(at, "<new 150>", "<bad 150>");
}

fn is_lost<T>(result: Result<T, StoreError>) -> bool {
    result.is_err_and(|e| matches!(e, StoreError::JournalLost(_)) && e.kind() == ErrorKind::Damaged)
}

#[test]
fn a_lost_journal_page_stops_tables_and_no_files_until_a_rewind() {
    let dir = common::dir();
    lose_journal_page(dir.path());
    let store = open(dir.path());
    assert!(is_lost(store.get(NOTES, 0)) && is_lost(store.get(BLOBS, 1)) && is_lost(store.insert(NOTES, 0, "x")));
    assert!(is_lost(store.insert(Table::<u8, u8>::new("new"), 0, 0)));
    assert!(is_lost(store.read().unwrap().verify()) && is_lost(store.wait_freed()));
    assert!(stuck(&store).unwrap().contains("journal is lost"));
    store.update(|txn| txn.file("file")?.write_at(4, b"!")).unwrap().1.wait().unwrap();
    assert_eq!(store.read().unwrap().files().unwrap()[0].len, 5);
    store.volume().backtrack("old").unwrap();
    until(|| stuck(&store).is_none());
    assert!(read(&store.read().unwrap()) == notes(0..200, "old", 50));
    write(&store, &notes(0..300, "newer", 50));
    store.wait_freed().unwrap();
    store.read().unwrap().verify().unwrap();
}

#[test]
fn the_rest_of_a_lost_journal_is_saved_and_the_journal_goes_with_the_last_table() {
    let dir = common::dir();
    lose_journal_page(dir.path());
    let txn = on_disk(dir.path());
    let mut losses = 0;
    let left = read(&txn.tables_left(|_| losses += 1).unwrap());
    assert_eq!(losses, 1);
    let old: Notes = left.clone().into_iter().filter(|(_, note)| note.starts_with("<old")).collect();
    assert!(left.len() == 300 && old.contains_key(&150) && old.len() < 70, "{old:?}");
    assert!(is_lost(txn.table(NOTES).unwrap().get(0)), "the state itself stays unreadable");
    drop(txn);

    let store = open(dir.path());
    store.update(|txn| txn.remove_table("notes")).unwrap().1.wait().unwrap();
    assert!(is_lost(store.wait_freed()), "the other table may have had keys in the page");
    store.update(|txn| txn.remove_table("blobs")).unwrap().1.wait().unwrap();
    store.wait_freed().unwrap();
    assert_eq!(stuck(&store), None);
    write(&store, &left);
    let txn = store.read().unwrap();
    txn.verify().unwrap();
    assert!(read(&txn.tables_left(|e| panic!("{e}")).unwrap()) == left);
}

#[test]
fn a_journal_whose_list_is_lost_goes_with_the_last_table() {
    let dir = common::dir();
    unmerged(dir.path(), |store| {
        write(store, &notes(0..200, "old", 50));
        write(store, &notes(0..300, "new", 50))
    });
    let view = Volume::open_read_only(common::placement(dir.path()), &options()).unwrap().view();
    let mut pages = view.pages().unwrap().into_iter().map(|page| view.read(page).unwrap());
    let list = pages.find(|page| page[..8] == [0; 8] && page[8] != 0).unwrap();
    replace(dir.path(), &list[8..48], "bad");
    drop(view);
    let mut losses = 0;
    assert!(read(&on_disk(dir.path()).tables_left(|_| losses += 1).unwrap()) == notes(0..200, "old", 50));
    assert_eq!(losses, 1);
    let store = open(dir.path());
    assert!(is_lost(store.get(NOTES, 0)));
    store.update(|txn| txn.remove_table("notes")).unwrap().1.wait().unwrap();
    store.wait_freed().unwrap();
    write(&store, &notes(0..1, "newer", 50));
    assert!(read(&store.read().unwrap()) == notes(0..1, "newer", 50));
}

#[cfg(feature = "cli")]
#[test]
fn the_command_tells_of_a_lost_journal_page_and_saves_the_rest() {
    use crate::command::{ok, run, text};
    let dir = common::dir();
    lose_journal_page(dir.path());
    let volume = common::azs(dir.path()).map(|az| text(&az).to_string()).join(",");
    for args in [&["verify", &volume][..], &["get", &volume, "notes", "0"]] {
        let ran = run(args);
        let said = ran.out + &ran.err;
        assert!(
            ran.code == 1 && said.contains("journal is lost") && said.contains("--rescue dump"),
            "{args:?}: {said}"
        );
    }
    let dump = run(&["--rescue", "dump", &volume, "notes"]);
    assert_eq!((dump.code, dump.out.lines().count()), (1, 301), "{}", dump.err);
    assert!(dump.err.contains("without 1 lost part of the journal: any key may be missing"), "{}", dump.err);
    // Each command that writes waits some seconds for the repair of the lost copies.
    if common::cases(0, 1) == 0 {
        return;
    }
    let removed = run(&["rm", &volume, "file"]);
    assert!(removed.code == 0 && removed.err.contains("journal is lost"), "{}", removed.err);
    assert!(removed.err.contains("the write buffer of the tables cannot be merged"), "{}", removed.err);
    let saved = dir.path().join("saved");
    fs::write(&saved, &dump.out).unwrap();
    ["notes", "blobs"].into_iter().for_each(|table| drop(ok(&["drop", &volume, table])));
    ok(&["load", &volume, "notes", text(&saved)]);
    assert_eq!(ok(&["--rescue", "dump", &volume, "notes"]), dump.out);
}
