use super::*;
use crate::store::types::{EncodeError, decode_value, encode_value_by};
use proptest::prelude::*;
use serde::Deserialize;
use std::collections::{BTreeMap, HashMap, HashSet};
use std::fmt::Debug;

trait Plain: Serialize + DeserializeOwned + PartialEq + Debug + 'static {}

impl<T: Serialize + DeserializeOwned + PartialEq + Debug + 'static> Plain for T {}

/// For JSON and for postcard: `OK` if the value comes back, or else words of its refusal.
#[track_caller]
fn check<T: Plain>(value: T, expected: [&str; 2]) {
    for (format, expected) in [SerdeFormat::Json, SerdeFormat::Postcard].into_iter().zip(expected) {
        match format.write_checked(&value) {
            Ok(bytes) if expected == OK => assert_eq!(format.read::<T>(&bytes).unwrap(), value),
            Ok(_) => panic!("{value:?} is not refused with {expected:?}"),
            Err(why) => assert!(expected != OK && why.contains(expected), "{why}"),
        }
    }
}

const OK: &str = "";

/// Declares types that serde can write.
macro_rules! types {
    ($($item:item)*) => {$(#[derive(Serialize, Deserialize, PartialEq, Debug)] $item)*};
}

types! {
    struct User { name: String, age: u32 }
    struct Unit;
    struct Pair(u8, Unit);
    struct Meters(f32);
    enum Every { Unit, Newtype(Meters), Tuple(Pair, char), Struct { big: u128, user: Option<User> } }
    enum Chain { End, Link(Box<Chain>) }
}

fn ada() -> User {
    User { name: "Ada".into(), age: 36 }
}

fn encode_value<V: Value>(value: &V::SelfType<'_>) -> Result<Vec<u8>, EncodeError> {
    encode_value_by::<V>(|to| V::encode(value, to))
}

#[test]
fn encodings_and_names_stay_as_they_are() {
    assert_eq!(encode_value::<Json<User>>(&ada()).unwrap(), br#"{"name":"Ada","age":36}"#);
    assert_eq!(encode_value::<Postcard<User>>(&ada()).unwrap(), b"\x03Ada\x24");
    type Both = (Postcard<User>, Option<Json<u8>>);
    assert_eq!(encode_value::<Both>(&(ada(), Some(7))).unwrap(), b"\x05\x03Ada\x24\x017");
    assert_eq!(decode_value::<Both>(b"\x05\x03Ada\x24\x017").unwrap(), (ada(), Some(7)));
    assert_eq!(Both::type_name(), "(quorate::Postcard, Option<quorate::Json>)");
}

#[test]
fn ordinary_values_come_back() {
    let big = Every::Struct { big: u128::MAX, user: Some(ada()) };
    check(vec![Every::Unit, Every::Newtype(Meters(0.1)), Every::Tuple(Pair(1, Unit), '\0'), big], [OK, OK]);
    check((0..100).map(|n| (n, (0..n).collect())).collect::<HashMap<u32, HashSet<u32>>>(), [OK, OK]);
    check((std::net::Ipv4Addr::LOCALHOST, std::time::UNIX_EPOCH, (), -0.0), [OK, OK]);
}

#[test]
fn values_that_would_not_come_back_are_refused() {
    types! {
        struct Sparse { #[serde(default, skip_serializing_if = "Option::is_none")] note: Option<u8>, n: u8 }
        struct Flat { #[serde(flatten)] user: User }
        #[serde(untagged)] enum Untagged { Small(u8), Large(u64) }
        #[serde(tag = "kind")] enum Tagged { One { n: u8 } }
        struct OneWay { #[serde(skip_serializing)] n: u8 }
        struct Unread { #[serde(skip_deserializing)] n: u8 }
    }
    check(Some(f64::INFINITY), ["JSON cannot represent inf", OK]);
    check(vec![Meters(f32::NEG_INFINITY)], ["JSON cannot represent -inf", OK]);
    check(Some(None::<u8>), ["a different value", OK]);
    check(Some(()), ["a different value", OK]);
    check(BTreeMap::from([((1, 2), 3)]), ["a list of pairs", OK]);
    check(Sparse { note: None, n: 0 }, [OK, "the field `note`"]);
    check(Sparse { note: Some(1), n: 0 }, [OK, OK]);
    check(Flat { user: ada() }, [OK, "`flatten`"]);
    check(Untagged::Large(300), [OK, "`untagged`"]);
    check(Untagged::Large(3), ["a different value", "`untagged`"]);
    check(Tagged::One { n: 1 }, [OK, "`tag`"]);
    check(serde_json::json!({ "a": [1, -1, 0.5, null] }), [OK, "accepts any value"]);
    check(OneWay { n: 1 }, ["missing field `n`", "end too early"]);
    check(Unread { n: 1 }, ["a different value", "left over"]);
    check(
        std::path::PathBuf::from(<std::ffi::OsStr as std::os::unix::ffi::OsStrExt>::from_bytes(&[255])),
        ["UTF-8"; 2],
    );
    assert!(
        encode_value::<Json<Option<f64>>>(&Some(f64::NAN)).unwrap_err().to_string().contains("cannot represent NaN")
    );
    assert!(decode_value::<Postcard<f64>>(&encode_value::<Postcard<f64>>(&f64::NAN).unwrap()).unwrap().is_nan());
}

#[test]
fn depth_is_bounded() {
    let chain = |links: u32| (0..links).fold(Chain::End, |chain, _| Chain::Link(chain.into()));
    check(chain(127), [OK, OK]);
    check(chain(128), ["fewer than 128 levels deep", OK]);
    check(chain(256), ["fewer than 128 levels deep", OK]);
    check(chain(257), ["more than 256 levels"; 2]);
}

#[test]
fn bytes_of_other_types_are_an_error() {
    let huge = [255, 255, 255, 255, 255, 255, 255, 127];
    for (result, fault) in [
        (decode_value::<Postcard<u8>>(&[1, 2]).map(drop), "left over"),
        (decode_value::<Postcard<Chain>>(&vec![1; 1 << 20]).map(drop), "more than 256 levels"),
        (decode_value::<Postcard<Vec<Unit>>>(&huge).map(drop), "too many zero-sized elements"),
        (decode_value::<Postcard<BTreeMap<(), ()>>>(&huge).map(drop), "too many zero-sized elements"),
        (decode_value::<Postcard<HashMap<u64, u64>>>(&huge).map(drop), "end too early"),
        (decode_value::<Postcard<String>>(&huge).map(drop), "end too early"),
        (decode_value::<Json<u8>>(b"1 2").map(drop), "trailing characters"),
        (decode_value::<Json<serde_json::Value>>(&vec![b'['; 1 << 20]).map(drop), "recursion limit"),
        (decode_value::<Json<User>>(b"{}").map(drop), "::User`: missing field `name`"),
    ] {
        let error = result.unwrap_err().to_string();
        assert!(error.contains(fault), "{error}");
    }
}

#[test]
fn the_check_cannot_see_what_serialize_hides() {
    types! {
        #[serde(untagged)] enum Twins { First(u8), Second(u8) }
    }
    assert_eq!(as_json(Twins::Second(1)), Some(Twins::First(1)));
}

fn as_json<New: Plain>(old: impl Plain) -> Option<New> {
    SerdeFormat::Json.read(&SerdeFormat::Json.write_checked(&old).unwrap()).ok()
}

fn as_postcard<New: Plain>(old: impl Plain) -> Option<New> {
    SerdeFormat::Postcard.read(&SerdeFormat::Postcard.write_checked(&old).unwrap()).ok()
}

/// The manual's table of changes, row by row: the old value, and what JSON and postcard make of it.
#[test]
fn types_change_as_the_manual_says() {
    macro_rules! row {
        ($new:ty, $old:expr, $json:expr, $postcard:expr) => {
            assert_eq!(as_json::<$new>($old), $json);
            assert_eq!(as_postcard::<$new>($old), $postcard);
        };
    }
    types! {
        struct Old { a: u32, b: u32 }
        struct Renamed { a: u32, b: u32 }
        struct Optional { a: u32, b: u32, c: Option<u8>, #[serde(default)] d: u8 }
        struct Required { a: u32, b: u32, c: u8 }
        struct Fewer { a: u32 }
        struct Aliased { a: u32, #[serde(alias = "b")] c: u32 }
        struct Unaliased { a: u32, c: Option<u32> }
        struct Swapped { b: u32, a: u32 }
        struct Skipping { a: u32, #[serde(skip)] b: u32 }
        enum Two { A, B }
        enum Appended { A, B, C }
        enum Inserted { A, C, B }
    }
    const OLD: Old = Old { a: 1, b: 2 };
    row!(Renamed, OLD, Some(Renamed { a: 1, b: 2 }), Some(Renamed { a: 1, b: 2 }));
    row!(Optional, OLD, Some(Optional { a: 1, b: 2, c: None, d: 0 }), None);
    row!(Required, OLD, None, None);
    row!(Fewer, OLD, Some(Fewer { a: 1 }), None);
    assert_eq!(as_postcard((2u32, "x".to_string())), Some(("\u{1}x".to_string(),)));
    assert_eq!(as_postcard(("\u{1}x".to_string(),)), Some((2u32, "x".to_string())));
    row!(Skipping, Skipping { a: 1, b: 2 }, Some(Skipping { a: 1, b: 0 }), Some(Skipping { a: 1, b: 0 }));
    row!(Aliased, OLD, Some(Aliased { a: 1, c: 2 }), Some(Aliased { a: 1, c: 2 }));
    assert_eq!(as_json(OLD), Some(Unaliased { a: 1, c: None }));
    row!(Swapped, OLD, Some(Swapped { a: 1, b: 2 }), Some(Swapped { a: 2, b: 1 }));
    row!(Appended, Two::B, Some(Appended::B), Some(Appended::B));
    row!(Two, Appended::C, None, None);
    row!(Inserted, Two::B, Some(Inserted::B), Some(Inserted::C));
    row!(u64, u16::MAX, Some(65535), Some(65535));
    row!(i64, -300i32, Some(-300), Some(-300));
    row!(i64, 2u32, Some(2), Some(1));
    row!(u16, 200u8, Some(200), None);
}

proptest! {
    #[test]
    fn finite_floats_come_back_from_json_bit_by_bit(bits: u64) {
        let pair = (f64::from_bits(bits), f32::from_bits(bits as u32));
        if pair.0.is_finite() && pair.1.is_finite() {
            let decoded = as_json::<(f64, f32)>(pair).unwrap();
            prop_assert_eq!((decoded.0.to_bits(), decoded.1.to_bits()), (bits, bits as u32));
        }
    }

    #[test]
    fn any_bytes_are_an_error_or_a_value_that_can_be_stored(bytes in prop::collection::vec(0..5u8, 0..12)) {
        if let Ok(value) = decode_value::<Postcard<Vec<Every>>>(&bytes) {
            check(value, [OK, OK]);
        }
    }
}
