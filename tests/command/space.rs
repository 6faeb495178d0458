//! A command that has ended has freed the pages that it left unused, and `compact` frees those that others have left.

use crate::command::{json, ok, run, text};
use crate::common;
use quorate::{Options, ReadTxn, Store, Table, Volume};
use std::fs;
use std::path::Path;
use std::time::Duration;

/// The pages in use. None of them waits to be freed.
fn pages(at: &Path, when: &str) -> usize {
    let view = Volume::open_read_only(at, &Options::default()).unwrap().view();
    let count = view.pages().unwrap().len();
    assert_eq!(ReadTxn::of(view).unwrap().unfreed_pages().unwrap(), (false, None), "{when}: pages wait to be freed");
    count
}

/// Lines for `load`, with keys in no order.
fn entries(count: u64, len: usize) -> String {
    let value = "v".repeat(len);
    (0..count).map(|n| format!("{{\"key\":\"{:08}\",\"value\":\"{value}\"}}\n", n * 7919 % count)).collect()
}

#[test]
fn commands_free_what_they_leave_unused() {
    let dir = common::dir();
    let [at, file] = ["volume", "file"].map(|name| dir.path().join(name));
    let (v, f) = (text(&at), text(&file));
    ok(&["create", v, "--page-size", "4KiB"]);
    fs::write(&file, entries(3000, 500)).unwrap();
    ok(&["load", v, "table", f]);
    let one = pages(&at, "a load");
    ok(&["load", v, "table", f]);
    assert!(pages(&at, "a second load") < one + 5);
    fs::write(&file, entries(3000, 500) + "no entry\n").unwrap();
    assert_eq!(run(&["load", v, "table", f]).code, 1);
    assert!(pages(&at, "a load that fails") < one + 5);
    for removal in [&["delete", v, "table", "long"][..], &["put", v, "table", "long", "short"]] {
        fs::write(&file, format!("{{\"key\":\"long\",\"value\":\"{}\"}}\n", "v".repeat(2_500_000))).unwrap();
        ok(&["load", v, "table", f]);
        ok(removal);
        assert!(pages(&at, removal[0]) < one + 10);
    }
    #[cfg(feature = "sqlite")]
    {
        let sql = "CREATE TABLE t AS SELECT zeroblob(2500000); DROP TABLE t; VACUUM; no statement";
        assert_eq!(run(&["sqlite", v, "db", sql]).code, 1);
        assert!(pages(&at, "SQL that fails") < one + 40);
    }
}

#[test]
fn compact_frees_what_a_program_has_left_or_says_who_keeps_it() {
    const LONG: Table<'static, u64, &[u8]> = Table::new("long");
    let dir = common::dir();
    let (at, v) = (dir.path(), text(dir.path()));
    let store = Store::create(at, &Options::default().page_size(4096)).unwrap();
    store.insert(LONG, 1, &[1; 2_500_000][..]).unwrap().wait().unwrap();
    store.update(|txn| txn.remove_table("long")).unwrap().1.wait().unwrap();
    // The program frees them for `compact`.
    assert_eq!(run(&["compact", v]).err, "");
    assert!(pages(at, "beside a store") < 10);

    // The state just after a removal is what a kill leaves.
    let volume = store.volume().clone();
    volume.set_window(Duration::from_secs(3600), 1 << 30).unwrap();
    store.insert(LONG, 1, &[1; 2_500_000][..]).unwrap().wait().unwrap();
    let (_, removal) = store.update(|txn| txn.remove_table("long")).unwrap();
    removal.wait().unwrap();
    store.wait_freed().unwrap();
    drop(store);
    volume.backtrack(removal.lsn()).unwrap();
    let beside = run(&["compact", v]);
    assert!(beside.code == 3 && beside.err.contains("has not freed its pages"), "{}", beside.err);
    volume.close().unwrap();
    ok(&["compact", v]);
    assert!(pages(at, "without a writer") < 10);
}

#[test]
#[ignore = "slow: .ci/tests runs it"]
fn a_load_gives_the_space_of_its_sorted_runs_back() {
    let dir = common::dir();
    let [at, file] = ["volume", "file"].map(|name| dir.path().join(name));
    let v = text(&at);
    ok(&["create", v]);
    // A table that has entries is merged with the new ones, as several runs are.
    ok(&["put", v, "table", "key", "value", "--no-pack"]);
    fs::write(&file, entries(10_000, 2000)).unwrap();
    ok(&["load", v, "table", text(&file), "--no-pack"]);
    let live = pages(&at, "a load") as u64 * (16 << 10);
    let on_disks = json(&ok(&["compact", v, "--json"]))["before"].as_u64().unwrap();
    // Log is reclaimed in units of 8 MiB, and one of them has both runs and live pages.
    assert!(on_disks < 6 * live * 7 / 4, "{on_disks} bytes for six copies of {live}");
}
