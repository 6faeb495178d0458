use super::*;
use proptest::prelude::*;

/// The entries of a text as lines, or its error. A table of text has a header.
fn read(text: impl AsRef<[u8]>) -> Result<Vec<String>, String> {
    match read_as(&text, FirstRow::Unknown) {
        Err(e) if e.contains("add --header") => read_as(text, FirstRow::Header),
        result => result,
    }
}

fn read_as(text: impl AsRef<[u8]>, first_row: FirstRow) -> Result<Vec<String>, String> {
    let mut lines = Vec::new();
    for entry in TextEntries::new("f", text.as_ref(), &TextForm { encoding: None, first_row }).map_err(|e| e.message)? {
        let TextEntry { line, key, value } = entry.map_err(|e| e.message)?;
        let [key, value] = [key, value].map(|field| match field {
            Field::Text(text) | Field::Json(text) => text,
            Field::Stored(bytes) => format!("{bytes:?}"),
        });
        lines.push(format!("{line} {key} {value}"));
    }
    Ok(lines)
}

const USERS: [&str; 2] = [r#"2 007 {"name":"Zoë","age":"36"}"#, r#"3 8 {"name":"Bob","age":"4.10"}"#];

#[test]
fn tables_are_read_as_people_save_them() {
    let text = "id,name,age\n007,Zoë,36\n8,Bob,4.10\n";
    let utf16 = |bytes: fn(u16) -> [u8; 2], mark: &str| -> Vec<u8> {
        (mark.to_string() + text).encode_utf16().flat_map(bytes).collect()
    };
    for (saved, bytes) in [
        ("as it is", text.into()),
        ("with CRLF", text.replace('\n', "\r\n").into()),
        ("with CR", text.replace('\n', "\r").into()),
        ("without a last line end", text.trim_end().into()),
        ("with semicolons", text.replace(',', ";").into()),
        ("with tabs", text.replace(',', "\t").into()),
        ("with spaces around names", text.replace("name", " name ").into()),
        ("with quotes", text.replace("Bob", "\"Bob\"").replace("name", "\"name\"").into()),
        ("with empty lines behind it", format!("{text}\n  \r\n,,\n").into()),
        ("with empty columns", text.replace('\n', ",,\n").into()),
        ("without a name of the key", text.replace("id", "").into()),
        ("with a byte-order mark", format!("\u{feff}{text}").into()),
        ("in UTF-16LE with a byte-order mark", utf16(u16::to_le_bytes, "\u{feff}")),
        ("in UTF-16BE with a byte-order mark", utf16(u16::to_be_bytes, "\u{feff}")),
    ] {
        assert_eq!(read(bytes).as_deref(), Ok(&USERS.map(String::from)[..]), "{saved}");
    }
    assert_eq!(read("sep=|\r\n\r\nid|a,b;c\r\n7|x\r\n"), Ok(vec![r#"4 7 {"a,b;c":"x"}"#.into()]));
    assert_eq!(read("sep=;\nid;sep=\n7;\"x\" \n"), Ok(vec![r#"3 7 {"sep=":"x "}"#.into()]));
    let quoted = "id;text\r\n1;\"a \"\"b\"\"; c\r\nd\"\r\n\r\n2;5\" pipe\r\n";
    assert_eq!(read(quoted), Ok(vec![r#"2 1 {"text":"a \"b\"; c\r\nd"}"#.into(), r#"5 2 {"text":"5\" pipe"}"#.into()]));
    assert_eq!(read(""), Ok(vec![]));
}

#[test]
fn names_lose_the_spaces_around_them_and_values_keep_theirs() {
    for header in [
        "id, name, age",
        " id ,  name  , age ",
        "id, \"name\", \"age\"",
        " \"id\" , \" name \"\t,\u{a0}\"age\"",
        "id,\tname,\tage",
        "id\t,name,age\t",
    ] {
        let found = read(format!("{header}\n7,\" Ada \",\t36\n"));
        assert_eq!(found, Ok(vec![r#"2 7 {"name":" Ada ","age":"\t36"}"#.into()]), "{header:?}");
    }
    for (text, entry) in [
        ("id,\"last, first\"\n7,x\n", r#"2 7 {"last, first":"x"}"#),
        ("id;\"a\n b\"\n7;x\n", r#"3 7 {"a\n b":"x"}"#),
        ("id\t \"a\"\tb, c\n7\tx\ty\n", r#"2 7 {"a":"x","b, c":"y"}"#),
        ("\tb, c\n7\tx\n", r#"2 7 {"b, c":"x"}"#),
        ("id,json\n7,\"\n{}\n\"\n", r#"2 7 {"json":"\n{}\n"}"#),
    ] {
        assert_eq!(read(text), Ok(vec![entry.into()]), "{text:?}");
    }
    assert!(read("id,name, \"name \"\n").unwrap_err().contains("two columns are named \"name\""));
}

#[test]
fn a_stray_line_above_json_lines_is_named() {
    let entry = r#"{"key":"a","value":"b"}"#;
    for (above, error) in [
        (
            "Notes\n",
            "line 1: \"Notes\" is not a JSON object, and the JSON Lines start on line 2: delete everything above that line",
        ),
        ("key,value\n", "line 1: \"key,value\" is not a JSON object, and the JSON Lines start on line 2"),
        ("\n# a, b; c\n\n# d\n", "line 2: \"# a, b; c\" is not a JSON object, and the JSON Lines start on line 5"),
        ("[INFO] done\n", "line 1: \"[INFO] done\" is not a JSON object: delete the line"),
        ("out: ", "line 1: \"out:\" appears before the JSON object: delete it"),
        ("[\n", "line 1: the input is a JSON array"),
        (&format!("{entry}\nend\n"), "line 2: \"end\" is not a JSON object: delete the line"),
        (&format!("{}\n", "é".repeat(99)), &format!("line 1: \"{}…\" is not a JSON object", "é".repeat(40))),
    ] {
        let found = read(format!("{above}{entry}\n")).unwrap_err();
        assert!(found.starts_with(&format!("f, {error}")), "{found}\n{error}");
    }
}

#[test]
fn the_user_can_name_the_encoding() {
    let read = |label: &str, text: &[u8]| {
        let encoding = Encoding::for_label(label.as_bytes());
        let first_row = if text.starts_with(b"{") { FirstRow::Unknown } else { FirstRow::Header };
        let entries = TextEntries::new("f", text, &TextForm { encoding, first_row }).map_err(|e| e.message)?;
        entries.map(|entry| entry.map(|entry| entry.key).map_err(|e| e.message)).collect::<Result<Vec<_>, _>>()
    };
    let key = |key: &str| Ok(vec![Field::Text(key.into())]);
    assert_eq!(read("windows-1251", b"id,name\n\xc6\xf3\xea,1\n"), key("Жук"));
    assert_eq!(read("shift_jis", b"id,name\n\x93\xfa\x96{,1\n"), key("日本"));
    assert_eq!(read("latin1", b"\xef\xbb\xbfid,name\nZo\xc3\xab,1\n"), key("Zoë"));
    assert_eq!(read("utf-16le", b"i\0,\0i\0d\0\n\0\xeb\0,\x001\0"), key("ë"));
    assert_eq!(read("none", "id,name\n\u{fffd},1\n".as_bytes()), key("\u{fffd}"));
    for (label, text) in [
        ("none", &b"id,name\nZo\xeb,1\n"[..]),
        ("utf-8", b"id,name\nZo\xeb,1\n"),
        ("latin1", b"\xef\xbb\xbfid,name\nZo\xeb,1\n"),
        ("none", b"{\"key\":1,\"value\":2}\n{\"key\":\"\xc6\",\"value\":2}"),
        ("none", b"\xff\xfei\0,\0n\0\n\0\0\xd8,\x001\0"),
        ("none", b"\xff\xfei\0,\0n\0\n\0a\0,\x001"),
    ] {
        let error = read(label, text).unwrap_err();
        assert!(error.starts_with("f, line 2: the line is not valid UTF-") && error.ends_with("--encoding"), "{error}");
    }
    assert!(read("none", b"i\0,\0n\0").unwrap_err().ends_with("--encoding utf-16le"));
    let error = read("shift_jis", b"id,name\n\x93\xff,1\n").unwrap_err();
    assert!(error.contains("not valid Shift_JIS: specify the"), "{error}");
}

#[test]
fn a_first_line_is_the_header_only_if_the_user_says_so() {
    for text in ["Ada,London,pending\nBob,Paris,41\nCy,Rome,7\n", "id,name,age\n1,Ada,36\n", "1,Ada,36\n"] {
        let (first, rows) = (text.lines().next().unwrap(), text.lines().count());
        let error = read_as(text, FirstRow::Unknown).unwrap_err();
        assert!(error.starts_with(&format!("f, line 1: {first:?} could be the header or the first row")), "{error}");
        assert_eq!(read_as(text, FirstRow::Header).unwrap().len(), rows - 1, "{text:?}");
        assert_eq!(read_as(text, FirstRow::Data(["k", "v", "w"].map(Into::into).into())).unwrap().len(), rows);
    }
}

#[test]
fn quotes_do_not_join_rows_that_are_separated_by_tabs() {
    let error = read("id\tsize\tnote\n1\t\"\tditto\n2\t3\tb\n3\t\"\tditto\n").unwrap_err();
    assert!(error.starts_with("f, line 2: the lines from here on could be several rows"), "{error}");
    assert_eq!(read("id\tnote\n1\t\"a\nb\"\n"), Ok(vec![r#"2 1 {"note":"a\nb"}"#.into()]));
}

#[test]
fn a_long_row_is_read_wherever_the_readers_buffer_ends() {
    for len in 8180..8200 {
        let rows = read(format!("id,name\r\n1,\"{}\"\r\n\r\n2,\"b\"\r\n", "a".repeat(len))).unwrap();
        assert_eq!((rows.len(), &*rows[1]), (2, r#"4 2 {"name":"b"}"#), "{len}");
    }
}

#[test]
fn the_nesting_of_types_is_limited() {
    for (open, close) in [("(", ")"), ("[", "]"), ("Option<", ">")] {
        for depth in [NESTING_MAX, NESTING_MAX + 1, 50_000] {
            let name = format!("{}u16{}", open.repeat(depth), close.repeat(depth));
            assert_eq!(quorate::named::NamedType::new(&name).is_some(), depth == NESTING_MAX);
            let error = read(types_line([&name, "str"], "")).err().unwrap_or_default();
            assert_eq!(error.contains("line 1: a type is nested more than 32 levels"), depth > NESTING_MAX);
        }
    }
}

#[test]
fn json_values_stay_the_text_that_they_were() {
    for (line, entry) in [
        (r#"{"key":"a","value":"b\nc"}"#, r#"1 "a" "b\nc""#),
        (
            r#" {"value": {"x": 1.10, "y":[ ]}, "key": 12345678901234567890123 } "#,
            r#"1 12345678901234567890123 {"x": 1.10, "y":[ ]}"#,
        ),
        (r#"{"key":"","value":null}"#, r#"1 "" null"#),
        (r#"{"key_hex":"00fF","value_hex":""}"#, "1 [0, 255] []"),
    ] {
        assert_eq!(read(line), Ok(vec![entry.into()]));
    }
    assert_eq!(read("\n{\"key\":1,\"value\":2}\r\r{\"key\":3,\"value\":4}"), Ok(vec!["2 1 2".into(), "4 3 4".into()]));
}

#[test]
fn the_first_line_may_tell_the_types() {
    let line = types_line(["u64", "str"], "");
    assert_eq!(line, r#"{"key_type":"u64","value_type":"str"}"#);
    let text = format!("\n{line}\n{{\"key\":1,\"value\":2}}\n");
    let entries = TextEntries::new("f", text.as_bytes(), &TextForm::default()).unwrap();
    assert_eq!((entries.types.clone(), entries.count()), (Some(["u64".into(), "str".into()]), 1));
    assert_eq!(read(text), Ok(vec!["3 1 2".into()]));
    assert_eq!(TextEntries::new("f", &b"{\"key\":1,\"value\":2}"[..], &TextForm::default()).unwrap().types, None);
}

#[test]
fn an_error_names_the_line_and_the_fault() {
    let long = "x".repeat(LINE_MAX + 1);
    let quote = format!("id,name\n7,\"{}", "x\n".repeat(LINE_MAX / 2));
    for (text, error) in [
        (
            "{\"key\":1,\"value\":2}\n\n{\"key\":1,\n",
            "line 3: EOF while parsing a value at column 9: write one object per line",
        ),
        ("[{\"key\":1,\"value\":2}]", "line 1: the input is a JSON array: convert it to one object per line"),
        ("{\"key\":1}", "line 1: \"value\" is missing: write"),
        ("{\"key\":1,\"key_hex\":\"\",\"value\":1}", "line 1: \"key\" and \"key_hex\" are both present"),
        ("{\"key_hex\":\"4g\",\"value\":1}", "line 1: \"key_hex\" must be text with two hexadecimal digits"),
        ("{\"key\":1,\"value\":1,\"name\":1}", "line 1: \"name\" is neither"),
        ("Users\n\nid,name\n", "line 1: there is only one column"),
        ("Users,,\nid,name,age\n", "line 1: there is only one column"),
        ("id,name;age\n", "line 1: the separator could be a comma or a semicolon"),
        ("id,name,name\n", "line 1: two columns are named \"name\": rename one"),
        ("id,name,age\n1,Ada,36\n2,Bob\n", "line 3: the row has 2 columns, but the header on line 1 has 3"),
        ("id,name\n1,Ada,36\n", "line 2: \"36\" is in column 3, which has no name in the header on line 1"),
        ("id,,age\n1,Ada,36\n", "line 2: \"Ada\" is in column 2, which has no name in the header on line 1"),
        ("id,name\n,Ada\n", "line 2: the first column is the key, but it is empty"),
        ("id,name\n1,\"Ada\n2,Bob\n", "line 2: a quoted field in the row that begins here"),
        ("id,name\n1,\"Ada\n2,\"Bob\"\n3,\"Cy\"\n", "line 2: a quoted field in the row that begins here"),
        ("id,name\n1,Ada\n2,\"say \"hi\" now\"\n", "line 3: a quoted field in the row that begins here"),
        ("id;name, first, last\n1;a, b, c\n", "line 1: the separator could be a comma or a semicolon"),
        ("PK\u{3}\u{4}\0\n", "line 1: the line contains a zero byte, so this is not UTF-8 text"),
        ("id,name\n1,\"Ada", "line 2: a quoted field in the row that begins here"),
        ("id,name\n1,\"Ada\"\"\n", "line 2: a quoted field in the row that begins here"),
        ("id, name\n7, Ada\n", "line 2: a space follows a separator"),
        (&long, "line 1: the line is longer than 1 MiB"),
        (&quote, "line 2: the row is longer than 1 MiB: is a quote missing?"),
    ] {
        let found = read(text).unwrap_err();
        assert!(found.starts_with(&format!("f, {error}")), "{found}\n{error}");
    }
}

proptest! {
    #![proptest_config(ProptestConfig { failure_persistence: None, ..ProptestConfig::default() })]

    #[test]
    fn every_entry_comes_back_from_its_line(stored: Vec<u8>, text: String) {
        let first = (Field::Stored(stored.clone()), Field::Json("[1.0]".into()));
        let second = (Field::Text(text.clone()), Field::Stored(stored));
        let line = |(key, value): &(Field, Field)| to_line(key.clone(), value.clone()).unwrap() + "\n";
        let lines = line(&first) + &line(&second);
        let found: Vec<_> = TextEntries::new("f", lines.as_bytes(), &TextForm::default()).unwrap().map(Result::unwrap).collect();
        prop_assert_eq!((&found[0].key, &found[0].value), (&first.0, &first.1));
        let Field::Json(key) = &found[1].key else { panic!("{:?}", found[1]) };
        prop_assert_eq!((serde_json::from_str::<String>(key).unwrap(), &found[1].value), (text, &second.1));
    }

    /// Pieces that mean something, in any order, are entries or an error.
    #[test]
    fn any_text_is_entries_or_an_error(pieces in prop::collection::vec(prop::sample::select(PIECES.to_vec()), 0..30)) {
        let text = pieces.concat();
        let entries = read(&text).map_or(0, |entries| entries.len());
        prop_assert!(entries <= text.len(), "{entries} entries");
    }
}

const PIECES: [&[u8]; 22] = [
    b"\n",
    b"\r",
    b"\r\n",
    b"\"",
    b",",
    b";",
    b"\t",
    b"a",
    b"b",
    b"id,name\n",
    b"sep=;\n",
    b"sep=",
    b"\0",
    b"\xff\xfe",
    b"\xfe\xff",
    b"\xef\xbb\xbf",
    b"\xc3\xab",
    b"\xeb",
    b"\x81",
    b"{",
    b"{\"key\":1,\"value\":2}",
    b"\xd8",
];

#[test]
fn an_entry_that_no_line_can_hold_is_refused() {
    let error = to_line(Field::Text("a".into()), Field::Stored(vec![0; LINE_MAX / 2])).unwrap_err();
    assert!(error.ends_with("but the limit is 1048576"), "{error}");
}
