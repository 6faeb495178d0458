use super::*;
use crate::store::catalog::TableTypes;
use proptest::prelude::*;
use std::fmt::Debug;
use std::time::{Duration, SystemTime};
use uuid::Uuid;

/// The bytes of a value, as a key and as a value, in hexadecimal digits.
fn bytes<T: Key>(value: T::SelfType<'_>) -> [String; 2] {
    [internal_key::<T>(&value), internal_value::<T>(&value)]
        .map(|bytes| bytes.iter().map(|b| format!("{b:02x}")).collect())
}

/// These bytes are on disks: a type whose encoding changes needs another name.
#[test]
fn encodings_stay_as_they_are() {
    // As a key and as a value alike.
    for (found, expected) in [
        (bytes::<()>(()), ""),
        (bytes::<bool>(true), "01"),
        (bytes::<char>('ß'), "000000df"),
        (bytes::<u8>(7), "07"),
        (bytes::<i8>(-1), "7f"),
        (bytes::<u16>(7), "0007"),
        (bytes::<i16>(7), "8007"),
        (bytes::<u32>(7), "00000007"),
        (bytes::<i32>(i32::MIN), "00000000"),
        (bytes::<u64>(0x0102), "0000000000000102"),
        (bytes::<i64>(-2), "7ffffffffffffffe"),
        (bytes::<u128>(7), "00000000000000000000000000000007"),
        (bytes::<i128>(7), "80000000000000000000000000000007"),
        (bytes::<f32>(1.0), "bf800000"),
        (bytes::<f64>(1.0), "bff0000000000000"),
        (bytes::<f64>(-1.0), "400fffffffffffff"),
        (bytes::<Uuid>(Uuid::from_u128(7)), "00000000000000000000000000000007"),
        (bytes::<SystemTime>(SystemTime::UNIX_EPOCH + Duration::new(2, 3)), "800000000000000200000003"),
        (bytes::<SystemTime>(SystemTime::UNIX_EPOCH - Duration::new(2, 3)), "7ffffffffffffffd3b9ac9fd"),
        (bytes::<&str>("a\0\u{1}"), "610001"),
        (bytes::<String>("ab".into()), "6162"),
        (bytes::<&[u8]>(&[0, 1, 255]), "0001ff"),
        (bytes::<Vec<u8>>(vec![0, 1, 255]), "0001ff"),
        (bytes::<[u8; 3]>([0, 1, 255]), "0001ff"),
        (bytes::<[u16; 2]>([1, 2]), "00010002"),
        (bytes::<Option<&str>>(None), "00"),
        (bytes::<Option<&str>>(Some("\0")), "0100"),
        (bytes::<(u8, &str)>((7, "\0a")), "070061"),
        (bytes::<(u8, Option<(bool, &str)>)>((7, Some((true, "a")))), "07010161"),
    ] {
        assert_eq!(found, [expected, expected]);
    }
    // Text that something follows: as a key, and as a value.
    for (found, expected) in [
        (bytes::<(&str, u8)>(("ab", 7)), ["61620007", "02616207"]),
        (bytes::<(&str, &str)>(("a", "b\0")), ["61006200", "01616200"]),
        (bytes::<[&str; 2]>(["a", "b"]), ["610062", "016162"]),
        (bytes::<Vec<u16>>(vec![]), ["00", "00"]),
        (bytes::<Vec<u16>>(vec![1, 2]), ["01000101000200", "0200010002"]),
        (bytes::<Vec<&str>>(vec!["a", "b"]), ["01610001620000", "02016162"]),
        // With a copy of each text that has a 0 or 1.
        (bytes::<(&str, &str)>(("a\0\u{1}", "b")), ["6101010102006200610001", "0361000162"]),
    ] {
        assert_eq!(found, expected);
    }
    assert_eq!(internal_value::<(&[u8], ())>(&(&[7; 200], ()))[..3], [0xc8, 1, 7]);
}

#[test]
fn names_stay_as_they_are() {
    assert_eq!(
        <(&str, Option<Vec<u8>>, [u64; 3], (), (bool,))>::type_name(),
        "(str, Option<[u8]>, [u64; 3], (), (bool,))"
    );
    assert_eq!(<(Vec<u8>, Vec<f32>, Vec<Vec<&str>>)>::type_name(), "([u8], [f32], [[str]])");
    assert_eq!(<(String, SystemTime, Uuid, f32)>::type_name(), "(str, SystemTime, Uuid, f32)");
    assert_eq!(format!("{:?}", Table::<u64, &str>::new("users")), "Table<u64, str>(\"users\")");
}

/// The values come back, and their bytes are in their order.
fn check<'v, T: Key>(a: T::SelfType<'v>, b: T::SelfType<'v>)
where
    for<'a> T::SelfType<'a>: PartialOrd + Debug,
{
    let keys = [internal_key::<T>(&a), internal_key::<T>(&b)];
    assert_eq!(keys[0].partial_cmp(&keys[1]), a.partial_cmp(&b), "{a:?} and {b:?} are {keys:02x?}");
    let text = format!("{a:?}");
    assert_eq!(format!("{:?}", decode_key::<T>(&keys[0]).unwrap()), text);
    assert_eq!(format!("{:?}", decode_value::<T>(&internal_value::<T>(&a)).unwrap()), text);
}

/// Short texts that begin alike, of the bytes that the encoding treats in a special way and their neighbours.
fn texts() -> impl Strategy<Value = Vec<String>> {
    let chars = prop::sample::select(vec!['\0', '\u{1}', '\u{2}', 'a', 'ÿ']);
    prop::collection::vec(prop::collection::vec(chars, 0..4).prop_map(String::from_iter), 6)
}

fn short_bytes(alphabet: &[u8], limit: usize) -> impl Strategy<Value = Vec<u8>> + use<> {
    prop::collection::vec(prop::sample::select(alphabet.to_vec()), 0..limit)
}

proptest! {
    #![proptest_config(ProptestConfig { failure_persistence: None, ..ProptestConfig::default() })]

    #[test]
    fn numbers_keep_their_order(a: (u64, i64, i128, u8), b: (u64, i64, i128, u8), bits: [u64; 2]) {
        check::<u64>(a.0, b.0);
        check::<i64>(a.1, b.1);
        check::<i128>(a.2, b.2);
        check::<(u8, i8, u16, i16, u32, i32, u128)>(
            (a.3, a.3 as i8, a.0 as u16, a.0 as i16, a.0 as u32, a.0 as i32, a.2 as u128),
            (b.3, b.3 as i8, b.0 as u16, b.0 as i16, b.0 as u32, b.0 as i32, b.2 as u128),
        );
        check::<[i8; 4]>((a.0 as u32).to_le_bytes().map(|b| b as i8), (b.0 as u32).to_le_bytes().map(|b| b as i8));
        check::<Uuid>(Uuid::from_u128(a.2 as u128), Uuid::from_u128(b.2 as u128));
        let [x, y] = bits.map(f64::from_bits);
        prop_assert_eq!(internal_key::<f64>(&x).cmp(&internal_key::<f64>(&y)), x.total_cmp(&y));
        prop_assert_eq!(decode_key::<f64>(&internal_key::<f64>(&x)).unwrap().to_bits(), bits[0]);
        let [x, y] = bits.map(|bits| f32::from_bits(bits as u32));
        prop_assert_eq!(internal_key::<f32>(&x).cmp(&internal_key::<f32>(&y)), x.total_cmp(&y));
        prop_assert_eq!(decode_key::<f32>(&internal_key::<f32>(&x)).unwrap().to_bits(), bits[0] as u32);
    }

    #[test]
    fn times_keep_their_order(a in -3_000_000_000_i64..3_000_000_000, b in -3_000_000_000_i64..3_000_000_000) {
        let [a, b] = [a, b].map(|nanos| match Duration::from_nanos(nanos.unsigned_abs()) {
            after if nanos > 0 => SystemTime::UNIX_EPOCH + after,
            before => SystemTime::UNIX_EPOCH - before,
        });
        check::<SystemTime>(a, b);
    }

    #[test]
    fn parts_of_any_length_keep_their_order(t in texts(), n: [Option<u8>; 2], c: [char; 2]) {
        let t: Vec<&str> = t.iter().map(String::as_str).collect();
        let b: Vec<&[u8]> = t.iter().map(|text| text.as_bytes()).collect();
        check::<&str>(t[0], t[1]);
        check::<&[u8]>(b[0], b[1]);
        check::<(char, String)>((c[0], t[0].into()), (c[1], t[1].into()));
        check::<(&str, &str)>((t[0], t[1]), (t[2], t[3]));
        check::<(&str, &str, &[u8])>((t[0], t[1], b[2]), (t[0], t[4], b[5]));
        check::<(String, Vec<u8>, Option<u8>)>((t[0].into(), b[1].into(), n[0]), (t[2].into(), b[3].into(), n[1]));
        check::<[&str; 3]>([t[0], t[1], t[2]], [t[0], t[1], t[3]]);
        check::<Vec<&str>>(vec![t[0], t[1]], vec![t[0], t[2], t[3]]);
        check::<Vec<u64>>(vec![], vec![7]);
        check::<(Vec<Vec<u8>>, &str)>((vec![b[0].into()], t[1]), (vec![b[2].into(), b[3].into()], t[4]));
        check::<(Vec<Option<u8>>, Vec<()>)>((n.to_vec(), vec![(); 3]), (n[..1].to_vec(), vec![]));
        let options = [0, 1, 2, 3].map(|i| (i > 0).then_some(t[i]));
        check::<Option<&str>>(options[0], options[1]);
        check::<(Option<&str>, Option<&str>)>((options[0], options[1]), (options[2], options[3]));
        check::<((&str, u8), Option<(&[u8], &str)>)>(((t[0], 0), Some((b[1], t[2]))), ((t[0], 0), Some((b[3], t[4]))));
    }

    #[test]
    fn a_prefix_begins_exactly_its_keys(t in texts(), n: u8) {
        let key = internal_key::<(&str, &str, u8)>(&(&t[0], &t[1], n));
        prop_assert_eq!(key.starts_with(&internal_prefix::<(&str,)>(&(&t[2],))), t[0] == t[2]);
        let prefix = internal_prefix::<(&str, &str)>(&(&t[2], &t[3]));
        prop_assert_eq!(key.starts_with(&prefix), (&t[0], &t[1]) == (&t[2], &t[3]));
    }

    #[test]
    fn the_end_of_a_prefix_is_behind_its_keys(
        prefix in short_bytes(&[0, 1, 254, 255], 5),
        key in short_bytes(&[0, 1, 254, 255], 5),
    ) {
        let end = prefix_end(prefix.clone());
        let is_inside = key >= prefix && end.is_none_or(|end| key < end);
        prop_assert_eq!(key.starts_with(&prefix), is_inside);
    }

    #[test]
    fn bytes_that_are_no_key_are_an_error(bytes in short_bytes(&[0, 1, 2, b'a', 255], 20)) {
        fn either<T: Key>(bytes: &[u8]) {
            if let Ok(key) = decode_key::<T>(bytes) {
                assert_eq!(internal_key::<T>(&key), bytes);
            }
            let _ = decode_value::<T>(bytes);
        }
        either::<(&str, bool, &str)>(&bytes);
        either::<(&[u8], Vec<u8>)>(&bytes);
        either::<[Option<&[u8]>; 2]>(&bytes);
        either::<(u16, char)>(&bytes);
        either::<SystemTime>(&bytes);
        either::<Vec<&str>>(&bytes);
        either::<(Vec<u16>, Vec<()>)>(&bytes);
        either::<()>(&bytes);
    }
}

#[test]
fn an_error_names_the_type_and_the_fault() {
    let error = decode_key::<(u64, &str)>(&[1, 2, 3]).unwrap_err().to_string();
    assert!(error.starts_with("3 bytes are not a valid `(u64, str)`: the bytes end too early; "), "{error}");
    let faults: [(Result<(), DecodeError>, &str); 7] = [
        (decode_value::<u8>(&[1, 2]).map(drop), "bytes are left over"),
        (decode_value::<bool>(&[2]).map(drop), "it is neither 0 nor 1"),
        (decode_value::<&str>(&[255]).map(drop), "the text is not valid UTF-8"),
        (decode_value::<(&str, ())>(&[255; 12]).map(drop), "a length has too many bytes"),
        (decode_value::<(&str, ())>(&[2, 0]).map(drop), "the bytes end too early"),
        (decode_value::<Vec<()>>(&[255, 255, 255, 255, 127]).map(drop), "the bytes end too early"),
        (decode_key::<(&str, ())>(&[1, 1, 0, b'a']).map(drop), "a string and its copy differ"),
    ];
    for (result, fault) in faults {
        let error = result.unwrap_err().to_string();
        assert!(error.contains(fault), "{error}");
    }
}

#[test]
fn a_table_of_other_types_is_refused() {
    const USERS: Table<u64, &str> = Table::new("users");
    let stored = |names: [&str; 2]| TableTypes { names: names.map(String::from), shapes: None };
    stored(["u64", "str"]).check_names(&USERS).unwrap();
    TableTypes::of(&USERS).check_names(&Table::<&[u8], Vec<u8>>::with_types("users", ["u64", "str"])).unwrap();
    let error = stored(["str", "str"]).check_names(&USERS).unwrap_err().to_string();
    assert!(
        error.contains("\"users\" has keys of type `str` and values of type `str`, but was opened with `u64`"),
        "{error}"
    );
}

/// Arguments are given as in redb: numbers and text as they are, and also references to them.
#[test]
fn tables_infer_the_types_of_arguments() {
    use std::borrow::Borrow;
    fn entry<'k, 'v, K: Key, V: Value>(
        _: Table<'_, K, V>,
        key: impl Borrow<K::SelfType<'k>>,
        value: impl Borrow<V::SelfType<'v>>,
    ) -> (Vec<u8>, Vec<u8>) {
        (internal_key::<K>(key.borrow()), internal_value::<V>(value.borrow()))
    }
    const USERS: Table<u64, &str> = Table::new("users");
    const GROUPS: Table<(&str, u8), ()> = Table::new("groups");
    let name = String::from("Ada");
    assert_eq!(entry(USERS, 7, "Ada"), entry(USERS, &7, name.as_str()));
    assert_eq!(entry(GROUPS, (&*name, 1), ()).0, b"Ada\0\x01");
    fn prefix<K: Key, V: Value, How>(_: Table<'_, K, V>, prefix: impl KeyPrefix<K, How>) -> Vec<u8> {
        KeyPrefix::encode_prefix(&prefix).unwrap()
    }
    const PLACES: Table<(u64, &str, i8), ()> = Table::new("places");
    assert_eq!(prefix(GROUPS, (&*name,)), b"Ada\0");
    assert_eq!(prefix(PLACES, (7,)), [0, 0, 0, 0, 0, 0, 0, 7]);
    assert_eq!(prefix(PLACES, (7, "a")), [0, 0, 0, 0, 0, 0, 0, 7, b'a', 0]);
    assert_eq!(prefix(Table::<&str, ()>::new("names"), "A\0"), b"A\0");
    assert_eq!(prefix(Table::<Vec<u8>, ()>::new("hashes"), &[7, 0][..]), [7, 0]);
}

#[cfg(feature = "cli")]
mod named {
    use super::super::named::NamedType;
    use super::*;

    /// The same bytes as those of the type itself, and the same JSON again.
    fn check<T: Key>(value: T::SelfType<'_>, json: &str) {
        let named = NamedType::new(&T::type_name()).unwrap();
        for (bytes, is_key) in [(internal_key::<T>(&value), true), (internal_value::<T>(&value), false)] {
            assert_eq!(named.from_json(json, is_key).as_ref(), Ok(&bytes), "{json}");
            assert_eq!(named.to_json(&bytes, is_key).unwrap(), json);
        }
    }

    #[test]
    fn types_are_known_by_their_names() {
        check::<()>((), "null");
        check::<(bool, u8, u16, u32, u64)>((true, 1, 2, 3, u64::MAX), "[true,1,2,3,18446744073709551615]");
        check::<(i8, i16, i32, i64, u128, i128)>(
            (-1, -2, -3, i64::MIN, 4, -5),
            r#"[-1,-2,-3,-9223372036854775808,"4","-5"]"#,
        );
        check::<(f32, f64, f64)>((0.5, 0.1, f64::INFINITY), r#"[0.5,0.1,"inf"]"#);
        check::<(char, Uuid)>(('ß', Uuid::from_u128(7)), r#"["ß","00000000-0000-0000-0000-000000000007"]"#);
        check::<SystemTime>(SystemTime::UNIX_EPOCH + Duration::from_millis(1500), r#""1970-01-01T00:00:01.5Z""#);
        check::<&str>("a\"b", r#""a\"b""#);
        check::<&[u8]>(&[0, 255], r#""00ff""#);
        check::<([u8; 2], [u16; 2], [&str; 1], (u8,))>(([1, 255], [1, 2], ["a"], (7,)), r#"["01ff",[1,2],["a"],[7]]"#);
        check::<(Vec<u64>, Vec<Vec<&str>>, Vec<u8>)>(
            (vec![1, 2], vec![vec![], vec!["a", ""]], vec![255]),
            r#"[[1,2],[[],["a",""]],"ff"]"#,
        );
        check::<(Option<&str>, Option<(&[u8], &str)>)>((None, Some((&[1], "\0"))), r#"[null,["01","\u0000"]]"#);
    }

    #[test]
    fn numbers_can_be_text_and_text_can_be_numbers() {
        let from_json = |name: &str, json: &str| NamedType::new(name).unwrap().from_json(json, false);
        assert_eq!(from_json("u16", r#""7""#), from_json("u16", "7"));
        assert_eq!(from_json("str", "7.10"), Ok(b"7.10".into()));
        for (name, json) in [
            ("u8", "256"),
            ("u8", "x"),
            ("(u8, u8)", "[1]"),
            ("(u8, u8)", "7"),
            ("[u16]", "7"),
            ("[u8; 2]", r#""00""#),
            ("()", "0"),
        ] {
            assert!(from_json(name, json).unwrap_err().contains(json), "{name} {json}");
        }
    }

    #[test]
    fn other_names_are_unknown() {
        for name in
            ["", "u7", "my-program::Version", "(u8, Version)", "(u8", "[u8", "[u8; x]", "Option<u8", "u8)", "[u8]]"]
        {
            assert!(NamedType::new(name).is_none(), "{name}");
        }
    }
}
