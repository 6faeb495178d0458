//! A key or value that cannot be encoded is refused, writes nothing, and leaves its transaction as it was.

use quorate::{DecodeError, Decoder, EncodeError, Encoder, Key, Store, StoreError, Table, Value};
use std::borrow::Cow;

/// Only even numbers can be stored.
#[derive(Debug, PartialEq)]
struct Even(u64);

impl Value for Even {
    type SelfType<'a> = Even;

    fn type_name() -> Cow<'static, str> {
        "test::Even".into()
    }

    fn encode(value: &Even, to: Encoder<'_>) {
        match value.0 % 2 {
            0 => u64::encode(&value.0, to),
            _ => to.fail(EncodeError::new("it is odd")),
        }
    }

    fn decode(from: Decoder<'_, '_>) -> Result<Even, DecodeError> {
        u64::decode(from).map(Even)
    }
}

impl Key for Even {}

#[track_caller]
fn refused<T>(result: Result<T, StoreError>, words: &str) {
    match result {
        Err(StoreError::Encode(e)) => assert!(e.to_string().contains(words), "{e}"),
        other => panic!("{:?}", other.map(drop)),
    }
}

#[test]
fn a_failed_encoding_writes_nothing_and_the_transaction_goes_on() {
    const NUMBERS: Table<Even, Even> = Table::new("numbers");
    let key = "a key of type `test::Even` cannot be stored: it is odd";
    let value = "a value of type `test::Even` cannot be stored: it is odd";
    let store = Store::temporary().unwrap();
    store.insert(NUMBERS, Even(0), Even(0)).unwrap().wait().unwrap();
    refused(store.insert(NUMBERS, Even(1), Even(0)), key);
    refused(store.insert(NUMBERS, Even(0), Even(1)), value);
    refused(store.remove(NUMBERS, Even(1)), key);
    refused(store.load(NUMBERS, (6..9).map(|n| (Even(n), Even(n)))), key);

    let txn = store.write().unwrap();
    let mut table = txn.table(NUMBERS).unwrap();
    table.insert(Even(2), Even(2)).unwrap();
    refused(table.insert(Even(0), Even(1)), value);
    refused(table.replace(Even(0), Even(1)), value);
    refused(table.update(Even(0), |_| Some(Even(1))), value);
    refused(table.load((0..20_000).map(|n| (Even(2 * n), Even(n / 19_999)))), value);
    refused(table.take(Even(1)), key);
    refused(table.remove_range(Even(0)..Even(5)), key);
    refused(table.get(Even(1)), key);
    refused(table.range(Even(1)..).visit(|_, _| true), key);
    refused(table.range(..Even(1)).next_back().unwrap(), key);
    refused(table.iter().seek(Even(1)), key);
    assert_eq!(table.range(Even(1)..).map(|entry| entry.is_err()).collect::<Vec<_>>(), [true]);
    table.insert(Even(4), Even(4)).unwrap();
    drop(table);
    txn.commit().unwrap().wait().unwrap();

    let table = store.read().unwrap().table(NUMBERS).unwrap();
    let all: Vec<_> = table.iter().map(Result::unwrap).map(|(key, value)| (key.value().0, value.value().0)).collect();
    assert_eq!(all, [(0, 0), (2, 2), (4, 4)]);
}

#[test]
fn a_part_that_fails_refuses_the_whole() {
    type Parts = (Option<Even>, Vec<Even>, [Even; 1]);
    const PARTS: Table<(Even, u8), Parts> = Table::new("parts");
    let store = Store::temporary().unwrap();
    let insert = |[a, b, c]: [u64; 3]| store.insert(PARTS, (Even(0), 0), (Some(Even(a)), vec![Even(b)], [Even(c)]));
    for numbers in [[1, 0, 0], [0, 1, 0], [0, 0, 1]] {
        refused(insert(numbers), "it is odd");
    }
    refused(store.insert(Table::<u8, Vec<()>>::new("units"), 0, vec![(); (1 << 20) + 1]), "zero-sized items");
    insert([0, 0, 0]).unwrap().wait().unwrap();
    let read = store.read().unwrap();
    assert_eq!(read.tables().unwrap().len(), 1);
    refused(read.table(PARTS).unwrap().prefix((Even(1),)).next().unwrap(), "it is odd");
}

#[cfg(feature = "serde")]
#[test]
fn serde_values_are_given_and_taken_as_they_are() {
    use quorate::{Json, Postcard};

    #[derive(serde::Serialize, serde::Deserialize, Debug, PartialEq)]
    struct User {
        name: String,
        score: f64,
    }

    const JSON: Table<u64, Json<User>> = Table::new("json");
    const COMPACT: Table<u64, Postcard<User>> = Table::new("compact");
    let store = Store::temporary().unwrap();
    let user = User { name: "A".repeat(2 << 20), score: 0.1 };
    store.insert(JSON, 1, &user).unwrap().wait().unwrap();
    store.insert(COMPACT, 1, &user).unwrap().wait().unwrap();
    let changed = store.update(|txn| txn.table(JSON)?.update(1, |old| old.map(|old| User { score: f64::NAN, ..old })));
    refused(changed, "JSON cannot represent NaN");
    store.insert(JSON, 2, User { name: "Bob".into(), score: 0.0 }).unwrap().wait().unwrap();

    let read = store.read().unwrap();
    assert!(read.table(JSON).unwrap().get(1).unwrap().unwrap().value() == user);
    assert!(read.table(COMPACT).unwrap().get(1).unwrap().unwrap().value() == user);
    let is_refused = |opened: Result<(), StoreError>| matches!(opened, Err(StoreError::OtherTypes { .. }));
    assert!(is_refused(read.table(Table::<u64, Postcard<User>>::new("json")).map(drop)));
    assert!(is_refused(
        read.table(Table::<u64, Json<User>>::with_types("json", ["u64", "quorate::Json v2"])).map(drop)
    ));
    let other = read.table(Table::<u64, Json<Vec<u8>>>::new("json"));
    assert!(matches!(other, Err(StoreError::ChangedType { .. })));
}
