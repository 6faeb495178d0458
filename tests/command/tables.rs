//! The commands on tables.

mod json_values;

use super::{Ran, command, fails, json, ok, ran, run, text};
use crate::common::{self, Child};
use quorate::{Options, Store, Table};
use std::fs;
use std::io::Write;
use std::process::Stdio;

const USERS: Table<u64, &str> = Table::new("users");
const GROUPS: Table<(&str, u64), &[u8]> = Table::new("groups");

/// Runs a command with this standard input.
fn with_input(args: &[&str], input: &[u8]) -> Ran {
    let mut child = Child::spawn(command(args).stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped()));
    child.process.stdin.take().unwrap().write_all(input).unwrap();
    ran(child.output())
}

#[test]
fn entries_are_written_read_and_removed() {
    let dir = common::dir();
    let v = text(dir.path());
    ok(&["create", v]);
    assert_eq!(ok(&["tables", v]), "");
    for (key, value) in [("b", "two\nlines"), ("a", "-7"), ("c", "")] {
        assert_eq!(ok(&["put", v, "notes", key, value]), format!("put {key}\n"));
    }
    assert_eq!(ok(&["get", v, "notes", "b"]), "two\nlines");
    assert_eq!(ok(&["scan", v, "notes"]), "a\t-7\nb\ttwo\\nlines\nc\t\n");
    assert_eq!(ok(&["scan", v, "notes", "--from", "b", "--to", "c"]), "b\ttwo\\nlines\n");
    assert_eq!(ok(&["tables", v]), "notes  (keys: str, values: str)\n");
    ok(&["snapshot", v, "before"]);
    assert_eq!(ok(&["delete", v, "notes", "a"]), "deleted a\n");
    fails(&["delete", v, "notes", "a"], 1, &["table \"notes\" has no key \"a\"", "`quorate scan`"]);
    fails(&["get", v, "notes", "a"], 1, &["table \"notes\" has no key \"a\"", "`quorate scan`"]);
    assert_eq!(ok(&["get", v, "notes", "a", "--at", "before"]), "-7");
    fails(&["get", v, "note", "a"], 1, &["there is no table \"note\"", "`quorate tables`"]);
    fails(&["put", v, "", "a", "b"], 2, &["a name must be 1 to 255 bytes"]);
}

#[test]
fn tables_of_programs_are_shown_changed_and_copied() {
    let dir = common::dir();
    let v = text(dir.path());
    let store = Store::create(dir.path(), &Options::default()).unwrap();
    store.insert(USERS, 7, "Ada").unwrap().wait().unwrap();
    store.insert(GROUPS, ("a\0b", 7), &[0, 255][..]).unwrap().wait().unwrap();
    store.insert(GROUPS, ("b", 1), &b"text"[..]).unwrap().wait().unwrap();
    store.close().unwrap();

    assert_eq!(ok(&["get", v, "users", "7"]), "Ada");
    ok(&["put", v, "users", "300", "Bob"]);
    fails(
        &["put", v, "users", "x", "Eve"],
        2,
        &["the table's keys have the type `u64`, and \"x\" does not match the type"],
    );
    let dump = ok(&["dump", v, "groups"]);
    assert_eq!(
        dump,
        "{\"key_type\":\"(str, u64)\",\"value_type\":\"[u8]\"}\n\
         {\"key\":[\"a\\u0000b\",7],\"value_hex\":\"00ff\"}\n\
         {\"key\":[\"b\",1],\"value\":\"text\"}\n"
    );
    assert_eq!(with_input(&["load", v, "copy", "-"], dump.as_bytes()).out, "loaded copy 2\n");
    assert_eq!(ok(&["dump", v, "copy"]), dump);
    let refused = with_input(&["load", v, "users", "-"], dump.as_bytes());
    assert!(refused.err.contains("load it into another table"), "{}", refused.err);

    let store = Store::open(dir.path(), &Options::default()).unwrap();
    let read = store.read().unwrap();
    assert_eq!(read.table(USERS).unwrap().get(300).unwrap().unwrap().value(), "Bob");
    let copy = read.table(Table::<(&str, u64), &[u8]>::new("copy")).unwrap();
    assert_eq!(copy.get(("a\0b", 7)).unwrap().unwrap().value(), [0, 255]);
    store.close().unwrap();
}

#[test]
fn a_text_is_loaded_whole_or_not_at_all() {
    let dir = common::dir();
    let v = text(dir.path());
    ok(&["create", v]);
    let file = dir.path().join("users.csv");
    let load = |content: &[u8]| {
        fs::write(&file, content).unwrap();
        run(&["load", v, "users", text(&file), "--header"])
    };
    let refused = load(b"id;name\r\n007;Zo\xeb\r\n8;Bob\r\n");
    assert!(refused.code == 1 && refused.err.contains("line 2: the line is not valid UTF-8"), "{}", refused.err);
    let loaded = load("id;name\r\n007;Zoë\r\n8;Bob\r\n".as_bytes());
    assert_eq!(loaded.out, "loaded users 2\n", "{}", loaded.err);
    let refused = with_input(&["load", v, "users", "-"], b"Ada,London,pending\nBob,Paris,41\nCy,Rome,7\n");
    assert!(
        refused.code == 1 && refused.err.contains("--header") && refused.err.contains("--columns"),
        "{}",
        refused.err
    );
    assert_eq!(ok(&["scan", v, "users"]).lines().count(), 2);
    assert_eq!(json(&ok(&["get", v, "users", "007"]))["name"], "Zoë");
    let long_key = format!("id,name\n9,Eve\n{},Dan\n", "k".repeat(5000));
    for (content, line, why) in [
        (&*long_key, 3, "a key is 5000 bytes long"),
        ("id,name\n9,Eve\n10\n", 3, "the row has 1 columns"),
        ("id,name\n9,Eve\n10,Dan\n9,Eva\n", 4, "the same key is also on line 2"),
    ] {
        let refused = load(content.as_bytes());
        assert_eq!((refused.code, refused.err.lines().count()), (1, 1), "{}", refused.err);
        assert!(refused.err.contains(&format!("users.csv, line {line}: {why}")), "{}", refused.err);
    }
    fs::write(&file, b"id,name\n\xc6\xf3\xea,1\n").unwrap();
    assert_eq!(ok(&["load", v, "words", text(&file), "--header", "--encoding", "windows-1251"]), "loaded words 1\n");
    assert_eq!(ok(&["scan", v, "words", "--from", "Ж"]), "Жук\t{\"name\":\"1\"}\n");
    fails(&["load", v, "words", text(&file), "--encoding", "klingon"], 2, &["\"klingon\" is not a known", "shift_jis"]);
    // Standard input cannot be read again.
    let refused = with_input(&["load", v, "users", "-", "--header"], b"id,name\n9,Eve\n10,Dan\n9,Eva\n");
    assert!(refused.err.contains("several entries have the key 9: keep only one"), "{}", refused.err);
    assert_eq!(ok(&["scan", v, "users"]).lines().count(), 2);
}

#[test]
fn a_key_of_bytes_is_named_as_it_is_listed() {
    let dir = common::dir();
    let (v, store) = (text(dir.path()), Store::create(dir.path(), &Options::default()).unwrap());
    for (key, value) in [(&[0, 255][..], "bytes"), (b"00ff", "text")] {
        store.insert(Table::<&[u8], &str>::new("t"), key, value).unwrap().wait().unwrap();
    }
    store.close().unwrap();
    assert_eq!(ok(&["scan", v, "t"]), "hex:00ff\tbytes\n00ff\ttext\n");
    assert_eq!(ok(&["get", v, "t", "hex:00ff"]), "bytes");
    ok(&["delete", v, "t", "hex:00ff"]);
    assert_eq!(ok(&["scan", v, "t"]), "00ff\ttext\n");

    let (reader, writer) = std::io::pipe().unwrap();
    drop(reader);
    let cut = ran(command(&["scan", v, "t"]).stdout(writer).output().unwrap());
    assert_eq!(cut.err, "");
}

#[test]
fn a_rescue_tells_of_no_loss_after_an_open_that_committed_nothing() {
    let dir = common::dir();
    let v = text(dir.path());
    ok(&["create", v]);
    ok(&["put", v, "t", "a", "1"]);
    fails(&["delete", v, "t", "b"], 1, &["has no key"]);
    ["az-0", "az-1"].into_iter().for_each(|az| fs::remove_dir_all(dir.path().join(az)).unwrap());
    let rescued = run(&["get", v, "t", "a", "--rescue"]);
    assert!(rescued.out == "1" && !rescued.err.contains("were acknowledged"), "{}", rescued.err);
}

#[test]
fn two_files_of_one_name_are_refused_before_either_is_stored() {
    let dir = common::dir();
    let v = text(dir.path());
    ok(&["create", v]);
    let files = ["a", "b"].map(|parent| dir.path().join(parent).join("x"));
    for file in &files {
        fs::create_dir(file.parent().unwrap()).and_then(|()| fs::write(file, "1")).unwrap();
    }
    fails(&["import", v, text(&files[0]), text(&files[1])], 2, &["would both be stored as \"x\"", "--name"]);
    assert_eq!(ok(&["ls", v]), "");
}
