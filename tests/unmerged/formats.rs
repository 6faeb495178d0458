//! The step from format 2, and a stored volume of format 3 with a journal. This writes `tests/vectors/journal.tar.gz`:
//!
//! ```text
//! QUORATE_JOURNAL_TO=tests/vectors cargo test --all-features --test integration unmerged::formats::generator -- --ignored
//! ```
//!
//! Without the variable it writes into a temporary directory. It always checks what it wrote.

use super::{BLOBS, NOTES, Notes, notes, on_disk, open, options, read, write};
use crate::common::{self, until};
use quorate::{ReadTxn, Store, Table, Volume};
use std::path::{Path, PathBuf};
use std::time::Duration;

/// A table of the stored volumes of format 2. It has the keys below 3,000, without those from 1,000 to 1,999.
const NUMBERS: Table<u64, &str> = Table::new("numbers");

/// An absolute path stays as it is.
pub fn vector(name: impl AsRef<Path>) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/vectors").join(name)
}

pub fn extract(name: impl AsRef<Path>) -> tempfile::TempDir {
    let dir = common::dir();
    assert!(common::run("tar", &["-xzf", vector(name).to_str().unwrap(), "-C", dir.path().to_str().unwrap()]));
    dir
}

/// The length of the numbers for a new reader, and the number of pages that it has read for that.
fn len_and_reads(at: &Path) -> (u64, u64) {
    let reader = Volume::open_read_only(common::placement(at), &options()).unwrap();
    let table = ReadTxn::of(reader.view_visible()).unwrap().table(NUMBERS).unwrap();
    let before = reader.health().memory_bytes;
    (table.len().unwrap(), (reader.health().memory_bytes - before) / 4096)
}

#[test]
fn the_first_commit_to_a_table_gives_it_its_count() {
    let dir = extract("volumes/0.2.0/tables.tar.gz");
    assert!(len_and_reads(dir.path()).1 > 20);
    let store = open(dir.path());
    store.update(|txn| txn.file("new")?.write_at(0, b"a file")).unwrap().1.wait().unwrap();
    store.wait_freed().unwrap();
    store.insert(NUMBERS, 3000, "direct").unwrap().wait().unwrap();
    store.wait_freed().unwrap();
    store.insert(NUMBERS, 3001, "journaled").unwrap().wait().unwrap();
    // Ranges are removed and freed, and entries are merged, while the table is counted.
    for round in 0..5 {
        store.insert(NUMBERS, 3002 + round, "journaled").unwrap().wait().unwrap();
        store.update(|txn| txn.table(NUMBERS)?.remove_range(round * 200..round * 200 + 190)).unwrap().1.wait().unwrap();
        store.wait_freed().unwrap();
    }
    until(|| len_and_reads(dir.path()).1 < 12);
    store.close().unwrap();
    assert_eq!(len_and_reads(dir.path()).0, 2007 - 5 * 190);
    on_disk(dir.path()).verify().unwrap();
}

#[cfg(feature = "cli")]
#[test]
fn compact_counts_tables_that_were_never_written_again() {
    use crate::command::{ok, text};
    let dir = extract("volumes/0.2.0/tables.tar.gz");
    let volume = common::azs(dir.path()).map(|az| text(&az).to_string()).join(",");
    assert!(len_and_reads(dir.path()).1 > 20);
    ok(&["compact", &volume]);
    assert!(matches!(len_and_reads(dir.path()), (2000, 0..12)));
    on_disk(dir.path()).verify().unwrap();
}

/// The notes of the stored volume.
fn stored() -> Notes {
    let mut all = notes(0..2000, "old", 20);
    all.extend(notes(900..1100, "new", 20));
    all.extend(notes(900..901, "long", 5000));
    all.retain(|key, _| *key != 7 && !(1000..1800).contains(key));
    all
}

#[test]
fn a_stored_journal_is_read_and_merged() {
    check_journal(&vector("journal.tar.gz"));
}

fn check_journal(archive: &Path) {
    let dir = extract(archive);
    let check = |txn: ReadTxn| {
        txn.verify().unwrap();
        assert!(read(&txn) == stored());
        assert_eq!(txn.table(BLOBS).unwrap().len().unwrap(), 0);
        txn.unfreed_pages().unwrap() != (false, None)
    };
    assert!(check(on_disk(dir.path())));
    let store = open(dir.path());
    check(store.read().unwrap());
    super::start_merge(&store);
    store.close().unwrap();
    assert!(!check(on_disk(dir.path())));
}

#[test]
#[ignore = "writes a stored volume: see the module's first lines"]
fn generator() {
    let dir = (0..20).find_map(|_| with_journal()).expect("this machine is too slow to keep a journal unmerged");
    let to = crate::old_volumes::Archives::of("QUORATE_JOURNAL_TO");
    check_journal(&std::path::absolute(to.store("journal.tar.gz", dir.path())).unwrap());
}

/// The journal has all four kinds of entries. A removed range is not freed yet, so the table's count includes it. None if
/// the writes took so long that the journal may be merged.
fn with_journal() -> Option<tempfile::TempDir> {
    let dir = common::dir();
    common::make_azs(dir.path());
    let options = options().window(Duration::from_secs(3600), 1 << 30);
    let volume = Volume::create(common::placement(dir.path()), &options).unwrap();
    let store = Store::over(volume.clone()).unwrap();
    store.load(NOTES, notes(0..2000, "old", 20).iter().map(|(key, note)| (key, &note[..]))).unwrap().wait().unwrap();
    store.insert(BLOBS, 1, &[1; 20_000][..]).unwrap().wait().unwrap();
    store.wait_freed().unwrap();
    let begun = std::time::Instant::now();
    write(&store, &notes(900..1100, "new", 20));
    drop((store.remove(NOTES, 7).unwrap(), store.remove(BLOBS, 1).unwrap()));
    write(&store, &notes(900..901, "long", 5000));
    let last = store.update(|txn| txn.table(NOTES)?.remove_range(1000..1800)).unwrap().1;
    let is_in_time = begun.elapsed() < Duration::from_secs(1);
    let lsn = last.lsn();
    last.wait().unwrap();
    drop(store);
    volume.backtrack(lsn).unwrap();
    volume.close().unwrap();
    is_in_time.then_some(dir)
}
