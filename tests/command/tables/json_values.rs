//! Tables of `Json` and `Postcard` values. The command needs no feature `serde` for them.

use crate::command::{fails, ok, text};
use crate::common;
use quorate::{Options, Store, Table};
use std::fs;

const JSON: Table<u64, &str> = Table::with_types("json", ["u64", "quorate::Json"]);
const PARTS: Table<u64, (&str, Option<&str>)> =
    Table::with_types("parts", ["u64", "(quorate::Json user 2, Option<quorate::Json>)"]);
const COMPACT: Table<u64, &[u8]> = Table::with_types("compact", ["u64", "quorate::Postcard"]);

#[test]
#[cfg(feature = "serde")]
fn a_dump_carries_the_shape_of_its_values() {
    use quorate::{Postcard, StoreError};
    let dir = common::dir();
    let (v, file) = (text(dir.path()), dir.path().join("dump.jsonl"));
    let store = Store::create(dir.path(), &Options::default()).unwrap();
    store.insert(Table::<u64, Postcard<u32>>::new("old"), 1, 1001).unwrap().wait().unwrap();
    store.insert(Table::<u64, Postcard<u64>>::new("wider"), 2, 1).unwrap().wait().unwrap();
    store.insert(Table::<u64, Postcard<i64>>::new("signed"), 2, -1).unwrap().wait().unwrap();
    store.close().unwrap();
    fs::write(&file, ok(&["dump", v, "old"])).unwrap();
    for table in ["new", "old", "wider"] {
        ok(&["load", v, table, text(&file)]);
    }
    fails(&["load", v, "signed", text(&file)], 1, &["was stored as `u32`, and is now `i64`"]);

    let store = Store::open(dir.path(), &Options::default()).unwrap();
    for table in ["new", "old", "wider"] {
        assert_eq!(store.get(Table::<u64, Postcard<u64>>::new(table), 1).unwrap().unwrap().value(), 1001);
        assert!(matches!(store.get(Table::<u64, Postcard<i64>>::new(table), 1), Err(StoreError::ChangedType { .. })));
    }
}

#[test]
fn json_is_shown_and_taken_as_json() {
    let dir = common::dir();
    let v = text(dir.path());
    let big = r#"{"z":340282366920938463463374607431768211455,"a":1.10}"#;
    let store = Store::create(dir.path(), &Options::default()).unwrap();
    store.insert(JSON, 1, big).unwrap().wait().unwrap();
    store.insert(JSON, 2, "\"a\u{9b}\\n\"").unwrap().wait().unwrap();
    store.insert(PARTS, 1, (big, Some("\"a\""))).unwrap().wait().unwrap();
    store.insert(PARTS, 2, ("null", None)).unwrap().wait().unwrap();
    store.insert(PARTS, 3, ("1", Some("null"))).unwrap().wait().unwrap();
    store.insert(COMPACT, 1, &b"\x03Ada\x24"[..]).unwrap().wait().unwrap();
    store.close().unwrap();

    assert_eq!(ok(&["get", v, "json", "1"]), format!("{big}\n"));
    assert_eq!(ok(&["get", v, "json", "2"]), "\"a\u{9b}\\n\"\n");
    assert_eq!(ok(&["get", v, "json", "1", "--json"]), format!("{{\"key\":1,\"value\":{big}}}\n"));
    ok(&["put", v, "json", "3", "{\n  \"a\": \"b c\"\n}\n"]);
    for no_json in ["Ada", "", "{\"a\":1} x", "NaN", "\"a\nb\""] {
        fails(&["put", v, "json", "4", no_json], 2, &["this is not valid JSON"]);
    }
    fails(&["put", v, "compact", "2", "1"], 2, &["only the program"]);
    assert_eq!(ok(&["scan", v, "json"]), format!("1\t{big}\n2\t\"a\\u009b\\n\"\n3\t{{\"a\": \"b c\"}}\n"));

    let file = dir.path().join("dump.jsonl");
    for (table, lines) in [
        ("json", format!("\"value\":{big}}}\n")),
        ("parts", format!("[{big},\"a\"]}}\n{{\"key\":2,\"value\":[null,null]}}\n{{\"key\":3,\"value_hex\":")),
        ("compact", "\"value_hex\":\"0341646124\"".into()),
    ] {
        let dump = ok(&["dump", v, table]);
        assert!(dump.contains(&lines), "{dump}");
        fs::write(&file, &dump).unwrap();
        let copy = format!("{table}2");
        ok(&["load", v, &copy, text(&file)]);
        assert_eq!(ok(&["dump", v, &copy]), dump);
    }
    fs::write(&file, "{\"key\":5,\"value_hex\":\"7b\"}\n").unwrap();
    fails(&["load", v, "json", text(&file)], 1, &["line 1", "this is not valid JSON"]);
    fs::write(&file, "id,name\n5,Eve\n").unwrap();
    ok(&["load", v, "json", text(&file), "--header"]);
    assert_eq!(ok(&["get", v, "json", "5"]), "{\"name\":\"Eve\"}\n");
}
