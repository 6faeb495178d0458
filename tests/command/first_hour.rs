//! Slips of a new user, and what the command says to them.

use super::{fails, ok, run, text};
use crate::common;
use quorate::{Options, Store, Table};
use std::fs;

#[test]
fn a_locked_store_and_a_fenced_writer_name_the_process_to_end() {
    let dir = common::dir();
    let v = text(dir.path());
    let store = Store::create(dir.path(), &Options::default()).unwrap();
    let process = format!("process {}", std::process::id());
    let refused = run(&["put", v, "t", "k", "v"]).err;
    assert!(refused.contains(&process) && refused.contains("stop that") && !refused.contains("force"), "{refused}");
    fails(&["promote", v, "--force"], 1, &["is fenced", &format!("stop {process}")]);
    drop(store);
    ok(&["put", v, "t", "k", "v"]);
}

#[test]
fn a_write_tells_of_missing_copies_and_of_new_ones() {
    let dir = common::dir();
    let azs = common::make_azs(dir.path());
    let other = dir.path().join("other");
    let with = |third: &str| format!("{},{},{third}", text(&azs[0]), text(&azs[1]));
    let said = |args: &[&str]| {
        let ran = run(args);
        assert_eq!(ran.code, 0, "{}", ran.err);
        ran.err
    };
    ok(&["create", &with(text(&azs[2]))]);
    assert_eq!(said(&["put", &with(text(&azs[2])), "t", "k", "v"]), "");
    let v = &with(text(&other));
    for args in [&["put", v, "t", "k", "v"][..], &["import", v, file!()], &["snapshot", v, "s"]] {
        let warning = said(args);
        assert!(warning.starts_with("warning: only 4 of 6 copies") && warning.contains(text(&other)), "{warning}");
        assert_eq!(warning.lines().count(), 1, "{warning}");
    }
    let store = Store::open([azs[0].clone(), azs[1].clone(), other.clone()], &Options::default()).unwrap();
    assert!(said(&["forget", v, "s"]).starts_with("warning: only 4 of 6 copies"));
    store.close().unwrap();
    fs::create_dir(&other).unwrap();
    let note = said(&["put", v, "t", "k", "v"]);
    assert!(note.starts_with(&format!("note: {} had no copy", text(&other))) && note.lines().count() == 1, "{note}");
    assert_eq!(said(&["put", v, "t", "k", "v"]), "");
}

#[test]
fn a_table_is_scanned_in_part_and_dropped() {
    let dir = common::dir();
    let v = text(dir.path());
    let store = Store::create(dir.path(), &Options::default()).unwrap();
    for n in 1..4 {
        store.insert(Table::<(u8, u8), u64>::new("queue"), (1, n), 7).unwrap().wait().unwrap();
    }
    store.close().unwrap();
    fails(&["get", v, "queue", "1,2"], 2, &["'[1,2]'"]);
    assert_eq!(ok(&["get", v, "queue", "[1,2]"]), "7");
    assert_eq!(ok(&["scan", v, "queue", "--from", "[1,2]", "--limit", "1"]), "[1,2]\t7\n");
    assert_eq!(ok(&["scan", v, "queue", "--limit", "0"]), "");
    assert_eq!(ok(&["drop", v, "queue"]), "dropped queue\n");
    assert_eq!(ok(&["tables", v]), "");
    fails(&["drop", v, "queue"], 1, &["there is no table \"queue\""]);
}

#[cfg(feature = "serde")]
#[test]
fn a_value_that_does_not_fit_its_type_is_shown_in_part() {
    let store = Store::temporary().unwrap();
    let long = format!("Zoë {}", "x".repeat(1000));
    // Raw bytes record no shape, so only reading the value shows that it does not fit.
    let raw = Table::<u64, &str>::with_types("t", ["u64", "quorate::Json"]);
    store.insert(raw, 1, format!("[\"{long}\"]")).unwrap().wait().unwrap();
    let said = store.get(Table::<u64, quorate::Json<u64>>::new("t"), 1).err().unwrap().to_string();
    assert!(said.contains(r#"`["Zo\xc3\xab xx"#) && said.contains("Changing a type") && said.len() < 400, "{said}");
}

#[test]
fn slips_on_the_command_line_get_a_hint() {
    let dir = common::dir();
    let azs = common::make_azs(dir.path());
    let names = azs.each_ref().map(|az| text(az));
    fails(&["tables", names[0]], 1, &["contains no volume", "`quorate create`"]);
    fails(&["tables", text(&dir.path().join("nope"))], 1, &["no such directory", "`quorate create`"]);
    fails(&["create", &names.join(", ")], 1, &["remove any spaces around the commas"]);
    ok(&["create", &names.join(",")]);
    fails(&["create", &names.join(",")], 1, &["it already contains a volume"]);
    fails(&["tables", &names.join(", ")], 1, &[&format!("\" {}\"", names[2]), "remove any spaces around the commas"]);
    fails(&["create", names[0], names[1], names[2]], 2, &["with commas"]);
    fails(&["status", names[0]], 2, &["`quorate info`"]);
    fails(&["tabels"], 2, &["'tabels'; a similar subcommand exists: 'tables'; see"]);
    assert!(ok(&["--help"]).contains("--allow-volatile"));
}
