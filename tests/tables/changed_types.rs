//! A table of a serde type opens with another type only if its values still read as they were meant.

use crate::common;
use quorate::{Json, Options, Postcard, ReadTxn, Store, StoreError, Table, Value};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

macro_rules! types {
    ($($item:item)*) => {$(#[derive(Serialize, Deserialize)] $item)*};
}

/// The result of opening a table: `OK`, or the field that the error names.
const OK: &str = "";

fn field<T>(result: Result<T, StoreError>) -> String {
    match result {
        Ok(_) => OK.into(),
        Err(StoreError::ChangedType { field, .. }) => field,
        Err(e) => panic!("{e}"),
    }
}

fn table<V: Value>() -> Table<'static, u64, V> {
    Table::new("t")
}

/// Creates the table with `Old`, and opens it with `New`.
fn change<Old: Value, New: Value>(store: &Store) -> String {
    store
        .update(|txn| txn.remove_table("t").and_then(|_| txn.table(table::<Old>()).map(drop)))
        .unwrap()
        .1
        .wait()
        .unwrap();
    field(store.get(table::<New>(), 1))
}

/// For each row: the old type, the new one, and the results for JSON and for postcard.
macro_rules! rows {
    ($($old:ty => $new:ty: $json:expr, $postcard:expr;)*) => {
        let store = Store::temporary().unwrap();
        $(
            let found = [change::<Json<$old>, Json<$new>>(&store), change::<Postcard<$old>, Postcard<$new>>(&store)];
            assert_eq!(found, [$json, $postcard], "{}", stringify!($old => $new));
        )*
    };
}

types! {
    struct Old { a: u32, b: Option<String> }
    struct Wider { a: u64, b: Option<String> }
    struct Signed { a: i64, b: Option<String> }
    struct Optional { a: u32, b: Option<String>, c: Option<u8>, #[serde(default)] d: u8 }
    struct Fewer { a: u32 }
    struct Unaliased { a: u32, c: Option<String> }
    struct Aliased { a: u32, #[serde(alias = "b")] c: Option<String> }
    enum Two { A, B }
    enum Inserted { A, C, B }
}

/// Like a UUID or a URL: text that is checked.
#[derive(Serialize, Deserialize, PartialEq, Eq, PartialOrd, Ord)]
#[serde(try_from = "String")]
struct Checked<const LEN: usize>(String);

impl<const LEN: usize> TryFrom<String> for Checked<LEN> {
    type Error = &'static str;

    fn try_from(text: String) -> Result<Self, Self::Error> {
        if text.len() == LEN { Ok(Checked(text)) } else { Err("it has the wrong length") }
    }
}

#[test]
fn types_change_as_the_manual_says() {
    types! {
        struct Renamed { a: u32, b: Option<String> }
        struct Required { a: u32, b: Option<String>, #[serde(default)] c: u8, d: u8 }
        struct Replaced { a: u32, c: Option<u8> }
        struct Relabeled { a: u32, #[serde(rename = "b")] c: Option<String> }
        struct Skipping { a: u32, #[serde(skip)] _b: Option<String> }
        struct Range { from: u32, to: u32 }
        struct Swapped { to: u32, from: u32 }
        struct Meters(u32);
        enum Appended { A, B, C(u8) }
        enum Other { A, X }
        enum OtherAliased { #[serde(alias = "Z")] A, #[serde(alias = "B")] X }
    }
    rows! {
        Old => Renamed: OK, OK;
        Old => Relabeled: OK, OK;
        Old => Optional: OK, "value.d";
        Old => Required: "value.d", "value.d";
        Old => Fewer: OK, "value.b";
        Old => Skipping: OK, "value.b";
        Old => Replaced: OK, "value.b";
        Old => Unaliased: "value.b", OK;
        Old => Aliased: OK, OK;
        Aliased => Unaliased: "value.b|c", OK;
        Aliased => Old: "value.b|c", OK;
        Range => Swapped: OK, "value.from";
        Range => (u32, u32): "value", OK;
        Two => Appended: OK, OK;
        Appended => Two: "value::C", "value::C";
        Two => Inserted: OK, "value::B";
        Two => Other: "value::B", OK;
        Two => OtherAliased: OK, OK;
        Old => Wider: OK, OK;
        Wider => Old: OK, "value.a";
        Old => Signed: OK, "value.a";
        (String, u32) => (String, i64): OK, "value.1";
        u8 => u16: OK, "value";
        i16 => i128: OK, OK;
        u32 => f64: OK, "value";
        f32 => f64: OK, "value";
        f64 => f32: "value", "value";
        u64 => f64: "value", "value";
        u32 => Meters: OK, OK;
        u32 => Option<u32>: OK, "value";
        Option<u32> => u32: "value", "value";
        String => u32: "value", "value";
        Vec<u8> => std::collections::BTreeSet<u8>: "value", "value";
        std::collections::HashSet<u8> => Vec<u8>: OK, OK;
    }
}

#[test]
fn a_change_is_found_wherever_it_is_nested() {
    types! {
        enum Outer<T> { First, Second { inner: Option<Vec<T>> }, Third(u8, u8) }
        enum Tree<T> { Branch(Box<Tree<T>>, Box<Tree<T>>), Leaf(T) }
        struct List<T> { next: Option<Box<List<T>>>, item: T }
        struct Pair<A, B> { a: List<A>, b: List<B> }
        struct Account<T> { id: Checked<36>, home: Checked<77>, address: std::net::IpAddr, balance: T }
        #[serde(transparent)] struct Nest(Vec<Nest>);
    }
    rows! {
        Outer<Outer<Two>> => Outer<Outer<Inserted>>: OK, "value::Second.inner[]::Second.inner[]::B";
        Tree<Old> => Tree<Unaliased>: "value::Leaf.b", OK;
        Tree<u32> => Tree<i32>: OK, "value::Leaf";
        Pair<u32, u32> => Pair<u32, i32>: OK, "value.b.item";
        Result<u8, Two> => Result<u8, Inserted>: OK, "value::Err::B";
        Account<u32> => Account<i32>: OK, "value.balance";
        (Checked<36>, Tree<u8>, std::time::Duration, u32) => (Checked<36>, Tree<u8>, std::time::Duration, i32): OK, "value.3";
        BTreeMap<String, Old> => BTreeMap<String, Unaliased>: "value[].b", OK;
        BTreeMap<Checked<99>, Old> => BTreeMap<Checked<99>, Unaliased>: "value[].b", OK;
        BTreeMap<Checked<99>, Old> => BTreeMap<Checked<99>, Signed>: OK, "value[].a";
        (Nest, u32) => (Nest, u64): OK, OK;
    }
    let store = Store::temporary().unwrap();
    type Around<T> = (u8, Json<Old>, Option<Vec<[Postcard<T>; 2]>>);
    assert_eq!(change::<Around<Old>, Around<Wider>>(&store), OK);
    assert_eq!(change::<Around<Old>, Around<Signed>>(&store), "value.a");
}

#[test]
fn json_types_that_list_no_fields_work_and_are_checked_by_examples() {
    types! {
        struct Flat<T> { id: Checked<36>, #[serde(flatten)] rest: T, #[serde(flatten)] extra: BTreeMap<String, serde_json::Value> }
        #[serde(tag = "kind")] enum Tagged<T> { Empty, Other { n: u8, on: bool }, Full { inner: T, at: Checked<20> } }
        #[serde(tag = "kind")] enum Short { Empty, Other { n: u8, on: bool } }
        #[serde(untagged)] enum Untagged { Number(u8), Text(String) }
        #[serde(untagged)] enum Three<A, B, C> { A(A), B(B), C(C) }
        struct Skipped { a: u32, #[serde(skip_serializing_if = "Option::is_none")] c: Option<String> }
        struct Holder<T> { free: serde_json::Value, items: Vec<T>, other: Untagged }
        struct Plain { id: Checked<36>, a: u32, b: Option<String> }
    }
    fn json<A: Serialize + DeserializeOwned + 'static, B: Serialize + DeserializeOwned + 'static>() -> String {
        change::<Json<A>, Json<B>>(&Store::temporary().unwrap())
    }
    assert_eq!(json::<Flat<Old>, Flat<Unaliased>>(), "value.b");
    assert_eq!(json::<Holder<Tagged<Old>>, Holder<Tagged<Unaliased>>>(), "value.items.0.inner.b");
    assert_eq!(json::<Holder<Old>, Holder<Unaliased>>(), "value.items[].b");
    assert_eq!(json::<Tagged<Old>, Short>(), "value::Full");
    assert_eq!(json::<Flat<Old>, Flat<Fewer>>(), "value.b");
    assert_eq!(json::<Flat<Old>, Flat<Skipped>>(), "value.b");
    assert_eq!(json::<Tagged<Old>, Tagged<Skipped>>(), "value.inner.b");
    assert_eq!(json::<Untagged, Three<f64, u8, String>>(), "value::u8");
    assert_eq!(json::<Holder<Untagged>, Holder<Three<u8, u8, String>>>(), "value.items[]::u8");
    assert_eq!(json::<Untagged, Three<u8, Checked<3>, String>>(), "value::a string");
    assert_eq!(json::<Three<u8, String, f64>, Untagged>(), "value::f64");
    let safe = [
        json::<Untagged, Three<u32, String, Old>>(),
        json::<Three<u8, u8, Old>, Three<u8, u8, Aliased>>(),
        json::<Tagged<Old>, Tagged<Fewer>>(),
        json::<Flat<Old>, Flat<Aliased>>(),
        json::<Flat<Old>, Flat<Optional>>(),
        json::<Tagged<Old>, Tagged<Aliased>>(),
        json::<Short, Tagged<Old>>(),
        json::<Plain, Flat<Old>>(),
        json::<Old, serde_json::Value>(),
    ];
    assert_eq!(safe, [OK; 9]);
}

#[test]
fn an_untagged_enum_inside_a_buffered_part_may_only_grow_at_its_end() {
    types! {
        #[serde(untagged)] enum Id { Number(u8), Text(String) }
        #[serde(untagged)] enum Longer { Number(u32), Text(String), Real(f64) }
        #[serde(untagged)] enum Shadowed { Real(f64), Number(u8), Text(String) }
        struct Item<T> { name: String, sibling: Id, id: T }
        struct Flat<T> { n: u8, #[serde(flatten)] rest: Item<T> }
        struct Extra<T> { n: u8, #[serde(flatten)] rest: BTreeMap<String, T> }
        #[serde(tag = "t")] enum Tagged<T> { Empty, Other { id: Id }, Full { id: T } }
        #[serde(tag = "t", content = "c")] enum Content<T> { Empty, Other(Id), Full(T) }
        enum Outer<T> { Empty, Full(BTreeMap<u32, T>) }
        #[serde(tag = "t")] enum Tree<T> { Leaf { id: T }, Branch { children: Vec<Tree<T>> } }
    }
    macro_rules! around {
        ($($type:ty: $field:literal;)*) => {$({
            type Around<T> = $type;
            let [shadowed, longer] = [(); 2].map(|()| Store::temporary().unwrap());
            assert_eq!(change::<Json<Around<Id>>, Json<Around<Shadowed>>>(&shadowed), $field);
            assert_eq!(change::<Json<Around<Id>>, Json<Around<Longer>>>(&longer), OK, $field);
        })*};
    }
    around! {
        Flat<T>: "value.id::u8";
        Extra<T>: "value.1::u8";
        Tagged<T>: "value.id::u8";
        Content<T>: "value.c::u8";
        Tagged<Option<Vec<Item<T>>>>: "value.id.0.id::u8";
        Flat<BTreeMap<String, Option<T>>>: "value.id.1::u8";
        Outer<Tagged<T>>: "value.Full.1.id::u8";
        Tree<T>: "value.id::u8";
    }
}

#[test]
fn an_untagged_enum_that_no_made_up_value_reaches_is_found_in_the_written_ones() {
    types! {
        #[serde(untagged)] enum Id { Number(u8), Text(String) }
        #[serde(untagged)] enum Longer { Number(u32), Text(String), Real(f64) }
        #[serde(untagged)] enum Shadowed { Other(u16), Number(u8), Text(String) }
        struct Item<T> { name: String, sibling: Id, id: T }
        struct Flat<T> { n: u8, key: Checked<2>, #[serde(flatten)] rest: T }
        #[serde(tag = "t")] enum Tagged<T> { Other { id: Id }, Full { key: Checked<2>, id: T } }
        #[serde(tag = "t", content = "c")] enum Content<T> { Other(Id), Full(String, u8, T) }
        #[serde(untagged)] enum Either<T> { Count { n: u8 }, Named { name: String, id: T }, Other(bool) }
        #[serde(untagged)] enum Call<T> { Request { id: T, method: String }, Ping { n: u8 }, Reply { id: T, ok: bool } }
        #[serde(untagged)] enum Reordered { Count { n: u8 }, Named { id: Id, note: Option<u8>, name: String }, Other(bool) }
        #[serde(untagged)] enum LongerCall { Request { id: Id, method: String }, Ping { n: u8 }, Reply { id: Id, ok: bool }, Cancel { id: Id } }
        enum Outer<T> { Pair(Checked<2>, T), Named { key: Checked<2>, pair: (Checked<2>, T) } }
    }
    type Deep<T> = Vec<Vec<Vec<Vec<Vec<Either<T>>>>>>;
    let reordered = reread::<Either<Id>, Reordered>(r#"{"name":"x","id":7}"#);
    assert_eq!(reordered.as_deref(), Ok(r#"{"id":7,"note":null,"name":"x"}"#));
    let longer = reread::<Call<Id>, LongerCall>(r#"{"id":7,"ok":true}"#);
    assert_eq!(longer.as_deref(), Ok(r#"{"id":7,"ok":true}"#));
    let either = |json: &str| format!(r#"{{"name":"x","id":{json}}}"#);
    macro_rules! around {
        ($($type:ty, $json:expr, $field:literal;)*) => {$({
            type Around<T> = $type;
            let (shadowed, longer) = (reread::<Around<Id>, Around<Shadowed>>(&$json), reread::<Around<Id>, Around<Longer>>(&$json));
            assert!(shadowed.as_ref().is_err_and(|e| e.contains(concat!("`", $field, "::u8` has moved"))), "{}: {shadowed:?}", $field);
            assert_eq!(longer.as_deref(), Ok(&*String::from($json)), $field);
        })*};
    }
    around! {
        Either<T>, either("7"), "value.id";
        Either<Option<Vec<Item<T>>>>, either(r#"[{"name":"y","sibling":1,"id":7}]"#), "value.id.0.id";
        Either<Result<bool, BTreeMap<String, T>>>, either(r#"{"Err":{"ada":7}}"#), "value.id.Err.1";
        Either<Tagged<T>>, either(r#"{"t":"Full","key":"ab","id":7}"#), "value.id.id";
        Either<Content<T>>, either(r#"{"t":"Full","c":["x",1,7]}"#), "value.id.c.2";
        Either<Flat<Item<T>>>, either(r#"{"n":1,"key":"ab","name":"y","sibling":1,"id":7}"#), "value.id.id";
        Either<Deep<Deep<T>>>, either(&format!("[[[[[{}]]]]]", either(&format!("[[[[[{}]]]]]", either("7"))))), "value.id.0.0.0.0.0.id.0.0.0.0.0.id";
        Call<T>, r#"{"id":7,"method":"m"}"#, "value.id";
        Tagged<(bool, T)>, r#"{"t":"Full","key":"ab","id":[true,7]}"#, "value.id.1";
        (Checked<17>, T), r#"["ada@example.org.x",7]"#, "value.1";
        Vec<Outer<T>>, r#"[{"Pair":["ab",7]}]"#, "value.0.Pair.1";
        Outer<T>, r#"{"Named":{"key":"ab","pair":["ab",7]}}"#, "value.Named.pair.1";
        Either<BTreeMap<Checked<12>, T>>, either(r#"{"Ada Byron 15":7}"#), "value.id.Aaa Aaaaa 11";
    }
}

#[test]
fn a_variant_may_widen_unless_it_would_take_the_values_of_a_later_one() {
    types! {
        #[serde(untagged)] enum Three<A, B, C> { A(A), B(B), C(C) }
        #[serde(tag = "t")] enum Tagged<T> { Only { id: T } }
    }
    for (refused, sample) in [
        (reread::<Three<f64, (), String>, Three<Option<f64>, (), String>>("null"), "such as null"),
        (reread::<Three<u8, u64, String>, Three<u32, u64, String>>("300"), "such as 256"),
        (reread::<Three<u32, i64, String>, Three<i32, i64, String>>("-1"), "such as"),
        (
            reread::<Tagged<Three<u8, bool, ()>>, Tagged<Three<u8, Option<bool>, ()>>>(r#"{"t":"Only","id":null}"#),
            "`value.id::unit`",
        ),
    ] {
        assert!(refused.as_ref().is_err_and(|e| e.contains(sample)), "{sample}: {refused:?}");
    }
    assert_eq!(reread::<Three<u32, f64, String>, Three<u64, f64, Option<String>>>("7").as_deref(), Ok("7"));
}

#[test]
fn a_flattened_untagged_enum_may_only_grow_at_its_end() {
    types! {
        #[serde(untagged)] enum Outcome { Done { result: u8 }, Failed { error: String }, Empty {} }
        #[serde(untagged)] enum Longer { Done { result: u8 }, Failed { error: String }, Late { s: u8 }, Empty {} }
        #[serde(untagged)] enum Shadowed { Done { result: u8 }, Warned { error: String }, Failed { error: String }, Empty {} }
        struct Reply<T> { version: Checked<4>, #[serde(flatten)] outcome: T }
        #[serde(untagged)] enum Message<T> { Ping { n: u8 }, Reply(Reply<T>) }
        #[serde(tag = "t")] enum Tagged<T> { Empty, Reply(T) }
    }
    let (json, tagged) = (r#"{"version":"v2.0","error":"x"}"#, r#"{"t":"Reply","error":"x"}"#);
    for refused in [
        reread::<Reply<Outcome>, Reply<Shadowed>>(json),
        reread::<Message<Outcome>, Message<Shadowed>>(json),
        reread::<Tagged<Outcome>, Tagged<Shadowed>>(tagged),
    ] {
        assert!(refused.as_ref().is_err_and(|e| e.contains("`value.error::a string` has moved")), "{refused:?}");
    }
    assert_eq!(reread::<Message<Outcome>, Message<Longer>>(json).as_deref(), Ok(json));
}

#[test]
fn each_way_to_write_records_the_enums_of_its_values_and_none_of_their_data() {
    types! {
        #[serde(untagged)] enum Id<const WAY: u8> { Number(u8), Text(String) }
        #[serde(untagged)] enum Shadowed { Other(u16), Number(u8), Text(String) }
        struct Row<T> { pairs: Vec<(Checked<18>, T)> }
    }
    fn check<const WAY: u8>() {
        let (dir, t) = (common::dir(), table::<Json<Row<Id<WAY>>>>());
        let row =
            |len| Row { pairs: (0..len).map(|_| (Checked("lovelace@oxford.uk".into()), Id::Number(7))).collect() };
        let store = Store::create(dir.path(), &Options::default()).unwrap();
        store.insert(t, 1, row(0)).unwrap().wait().unwrap();
        assert_eq!(field(store.get(table::<Json<Row<Shadowed>>>(), 1)), OK);
        let in_txn = |txn: &quorate::WriteTxn| {
            let mut table = txn.table(t)?;
            (0..2).try_for_each(|len| table.insert(2, row(len * 1000)).map(drop))
        };
        match WAY {
            0 => store.insert(t, 2, row(1000)),
            1 => store.load(t, [(2, row(0)), (3, row(1000))]),
            _ => store.update(in_txn).map(|((), commit)| commit),
        }
        .unwrap()
        .wait()
        .unwrap();
        store.close().unwrap();
        let store = Store::open(dir.path(), &Options::default()).unwrap();
        assert_eq!(field(store.get(table::<Json<Row<Shadowed>>>(), 1)), "value.pairs.0.1::u8");
        #[cfg(feature = "cli")]
        {
            let shapes = store.read().unwrap().shapes("t").unwrap();
            assert!(shapes.contains(r#"[["aaaaaaaa@aaaaaa.aa","#) && !shapes.contains("lovelace"), "{shapes}");
        }
    }
    check::<0>();
    check::<1>();
    check::<2>();
}

#[test]
fn a_value_is_refused_if_only_its_own_data_lead_to_an_untagged_enum() {
    #[derive(Serialize, Deserialize)]
    #[serde(try_from = "String")]
    struct Known(String);
    impl TryFrom<String> for Known {
        type Error = &'static str;

        fn try_from(text: String) -> Result<Known, &'static str> {
            if ["2.0", "a public key"].contains(&&*text) || text.starts_with("cus_") {
                Ok(Known(text))
            } else {
                Err("it is unknown")
            }
        }
    }
    types! {
        #[serde(untagged)] enum Id { Number(u8), Text(String) }
        struct Named { key: Known, id: Id }
    }
    let (store, key) = (Store::temporary().unwrap(), || Known("a public key".into()));
    for _ in 0..2 {
        let refused = store.insert(table::<Json<(Known, Id)>>(), 1, (key(), Id::Number(7))).map(drop);
        assert!(
            matches!(&refused, Err(StoreError::Encode(e)) if e.to_string().contains("enum at `value.1`")),
            "{refused:?}"
        );
    }
    store
        .insert(Table::<u8, Json<Named>>::new("named"), 1, Named { key: key(), id: Id::Number(7) })
        .unwrap()
        .wait()
        .unwrap();
    store.insert(Table::<u8, Json<(Known, u8)>>::new("plain"), 1, (key(), 7)).unwrap().wait().unwrap();
    let customer = vec![(Known("cus_Lovelace1815".into()), Id::Number(7))];
    store.insert(Table::<u8, Json<Vec<(Known, Id)>>>::new("prefixed"), 1, customer).unwrap().wait().unwrap();
    store.insert(table::<Json<(Known, Id)>>(), 1, (Known("2.0".into()), Id::Number(7))).unwrap().wait().unwrap();
}

#[test]
fn a_value_does_not_pass_to_a_fallback_variant_or_lose_a_field_that_has_moved() {
    types! {
        enum Role { Admin, User, #[serde(untagged)] Other(String) }
        enum Renamed { Root, User, #[serde(untagged)] Other(String) }
        enum Aliased { #[serde(alias = "Admin")] Root, User, Guest, #[serde(untagged)] Other(String) }
        #[serde(tag = "t")] enum Event { Start, Stop, #[serde(untagged)] Other(serde_json::Value) }
        #[serde(tag = "t")] enum Shorter { Start, #[serde(untagged)] Other(serde_json::Value) }
        struct Flat { a: u8, port: Option<u16> }
        #[derive(Default)] struct Net { port: Option<u16> }
        struct Nested { a: u8, #[serde(default)] net: Net }
    }
    let store = Store::temporary().unwrap();
    assert_eq!(change::<Json<Role>, Json<Renamed>>(&store), "value::Admin");
    assert_eq!(change::<Json<Role>, Json<Aliased>>(&store), OK);
    assert_eq!(change::<Json<Event>, Json<Shorter>>(&store), "value::Stop");
    assert_eq!(change::<Json<Flat>, Json<Nested>>(&store), "value.port");
    assert_eq!(change::<Json<Nested>, Json<Flat>>(&store), "value.net");
}

#[test]
#[cfg(all(target_os = "linux", not(quorate_posix)))]
fn a_store_with_a_serde_type_works_on_a_small_stack() {
    types! {
        #[serde(untagged)] enum Id { Number(u8), Text(String) }
        #[serde(tag = "t")] enum Event { Start { id: Id, old: Old } }
    }
    let work = || {
        let (dir, t, options) = (common::dir(), table::<Json<Event>>(), Options::default());
        for key in 0..2 {
            let store = Store::open_or_create(dir.path(), &options).unwrap();
            store
                .insert(t, key, Event::Start { id: Id::Number(7), old: Old { a: 1, b: None } })
                .unwrap()
                .wait()
                .unwrap();
            store.close().unwrap();
        }
        let reader = quorate::Volume::open_read_only(dir.path(), &options).unwrap();
        ReadTxn::of(reader.view()).unwrap().table(t).unwrap().iter().map(Result::unwrap).count()
    };
    assert_eq!(std::thread::Builder::new().stack_size(128 << 10).spawn(work).unwrap().join().unwrap(), 2);
}

#[test]
fn a_type_that_accepts_everything_is_read_only_a_few_times_for_its_shape() {
    use std::sync::atomic::{AtomicUsize, Ordering};
    static READS: AtomicUsize = AtomicUsize::new(0);
    #[derive(Serialize)]
    #[serde(transparent)]
    struct Counted<T>(T);
    impl<'de, T: Deserialize<'de>> Deserialize<'de> for Counted<T> {
        fn deserialize<D: serde::Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
            READS.fetch_add(1, Ordering::Relaxed);
            T::deserialize(from).map(Counted)
        }
    }
    types! {
        #[serde(untagged)] enum Tree { B(bool), N(i64), S(String), L(Vec<Tree>), M(BTreeMap<String, Tree>) }
        #[serde(tag = "t")] enum Tagged { A { data: serde_json::Value }, B }
        struct Extra { nick: Option<String>, #[serde(flatten)] rest: BTreeMap<String, serde_json::Value> }
        #[serde(untagged)] enum Call { One { id: Tree, params: serde_json::Value }, Batch(Vec<Call>) }
        #[serde(untagged)] enum Schema { Any(bool), Object(Box<Rules>) }
        struct Rules { title: Option<String>, #[serde(flatten)] parts: Parts }
        struct Parts { all: Option<Vec<Schema>>, not: Option<Schema>, fields: Option<BTreeMap<String, Schema>> }
    }
    type All = Json<Counted<(Tree, Tagged, Extra, Call, Schema)>>;
    assert_eq!(change::<All, All>(&Store::temporary().unwrap()), OK);
    assert!(READS.load(Ordering::Relaxed) < 20_000, "{READS:?}");
}

/// Stores `json` as an `Old`, and reads it as a `New`. Returns the value, or the error of opening or of reading.
fn reread<Old, New>(json: &str) -> Result<String, String>
where
    Old: Serialize + DeserializeOwned + 'static,
    New: Serialize + DeserializeOwned + 'static,
{
    let store = Store::temporary().unwrap();
    store.insert(table::<Json<Old>>(), 1, serde_json::from_str::<Old>(json).unwrap()).unwrap().wait().unwrap();
    let held = store.get(table::<Json<New>>(), 1).map_err(|e| e.to_string())?;
    Ok(serde_json::to_string(&held.unwrap().value()).unwrap())
}

#[test]
fn a_read_refuses_to_lose_what_no_shape_shows() {
    types! {
        #[serde(untagged)] enum Untagged<T> { Number(u8), Other(T) }
        #[serde(tag = "t", content = "c")] enum Content<T> { Empty, First { n: u8 }, Second(T) }
        #[serde(tag = "t")] enum Tagged<T> { Only { inner: Vec<Option<T>> } }
        struct Flat<T> { id: u8, #[serde(flatten)] rest: T }
        struct Sparse { a: u32, #[serde(skip_serializing_if = "Option::is_none")] b: Option<String> }
        struct SparseRenamed { a: u32, #[serde(skip_serializing_if = "Option::is_none")] c: Option<String> }
        struct Retired { a: u32, #[serde(default, skip_serializing, rename = "b")] _b: Option<String> }
        struct Plain { id: u8, a: u32, c: Option<String> }
        struct Outer<T> { #[serde(alias = "old")] new: T }
        struct Former<T> { old: T }
        #[serde(tag = "t")] enum Named { A, B, #[serde(other)] Unknown }
        #[serde(tag = "t")] enum Renamed { A, C, #[serde(other)] Unknown }
        enum Open { A, #[serde(other)] Unknown }
        enum OpenAliased { A, #[serde(alias = "B")] C, #[serde(other)] Unknown }
        #[serde(untagged)] enum Ordered { Long(Old), Short(Fewer) }
        #[serde(untagged)] enum Reordered { Short(Fewer), Long(Old) }
        #[serde(untagged)] enum Pair<T> { Long { n: u8, extra: T }, Short { n: u8 } }
    }
    const OLD: &str = r#"{"a":1,"b":"x"}"#;
    let around = |text: &str| text.replace('_', OLD);
    let (content, tagged) = (around(r#"{"t":"Second","c":_}"#), around(r#"{"t":"Only","inner":[null,_,_]}"#));
    let flat = r#"{"id":7,"a":1,"b":"x"}"#;
    for (refused, field) in [
        (reread::<Untagged<Old>, Untagged<Unaliased>>(OLD), "`value.b`"),
        (reread::<Vec<Untagged<Old>>, Vec<Untagged<Unaliased>>>(&around("[1,_]")), "`value.1.b`"),
        (reread::<Ordered, Reordered>(OLD), "has moved"),
        (reread::<Content<Old>, Content<Unaliased>>(&content), "`value.c.b`"),
        (reread::<Content<Sparse>, Content<SparseRenamed>>(&content), "`value.c.b`"),
        (reread::<Tagged<Old>, Tagged<Unaliased>>(&tagged), "`value.inner.1.b`"),
        (reread::<Flat<Sparse>, Flat<SparseRenamed>>(flat), "`value.b`"),
        (reread::<Flat<Sparse>, Plain>(flat), "`value.b`"),
        (reread::<Untagged<Former<Old>>, Untagged<Outer<Unaliased>>>(&around(r#"{"old":_}"#)), "`value.old.b`"),
        (reread::<(Checked<3>, Old), (Checked<3>, Unaliased)>(&around(r#"["abc",_]"#)), "`value.1.b`"),
        (reread::<Named, Renamed>(r#"{"t":"B"}"#), "no variant \"B\" for `value.t`"),
        (reread::<Untagged<Vec<Two>>, Untagged<Vec<Open>>>(r#"["A","B"]"#), "no variant \"B\" for `value.1`"),
        (reread::<Untagged<(u32, String)>, Untagged<Old>>(r#"[1,"x"]"#), "stored as a tuple"),
        (reread::<Untagged<Vec<u8>>, Untagged<std::collections::BTreeSet<u8>>>("[3,1,1]"), "drop elements of `value`"),
        (reread::<Pair<u8>, Pair<Option<u8>>>(r#"{"n":1}"#), "does not need `extra`"),
        (reread::<Untagged<u64>, Untagged<f64>>("9007199254740993"), "round `value`"),
        (reread::<Untagged<f64>, Untagged<f32>>("0.123456789012"), "round `value`"),
    ] {
        assert!(refused.as_ref().is_err_and(|error| error.contains(field)), "{field}: {refused:?}");
    }
    for (read, expected) in [
        (reread::<Untagged<Old>, Untagged<Aliased>>(OLD), r#"{"a":1,"c":"x"}"#),
        (reread::<Untagged<Old>, Untagged<Optional>>(OLD), r#"{"a":1,"b":"x","c":null,"d":0}"#),
        (reread::<Untagged<Old>, Untagged<Retired>>(OLD), r#"{"a":1}"#),
        (reread::<Untagged<Vec<Two>>, Untagged<Vec<OpenAliased>>>(r#"["B","A"]"#), r#"["C","A"]"#),
        (reread::<Untagged<u32>, Untagged<f64>>("300"), "300.0"),
        (reread::<Content<Old>, Content<Fewer>>(&content), r#"{"t":"Second","c":{"a":1}}"#),
        (reread::<Flat<Old>, Flat<Retired>>(flat), r#"{"id":7,"a":1}"#),
        (reread::<(Old, Untagged<()>), (Fewer, Untagged<()>)>(&around("[_,1]")), r#"[{"a":1},1]"#),
        (reread::<serde_json::Value, Fewer>(OLD), r#"{"a":1}"#),
    ] {
        assert_eq!(read.as_deref(), Ok(expected));
    }
}

#[test]
fn postcard_checks_or_refuses_the_elements_after_one_that_validates_itself() {
    type Id = Checked<77>;
    types! {
        enum Unnamed { Transfer(Id, u32) }
        enum Named<T> { Transfer { to: Id, amount: T } }
    }
    rows! {
        (Id, u32, String) => (Id, i32, String): OK, "value.1";
        (Id, String, u32) => (Id, String, u64): OK, OK;
        ([Id; 3],) => ([Id; 3],): OK, OK;
        Named<u32> => Named<i32>: OK, "value::Transfer.amount";
    }
    let store = Store::temporary().unwrap();
    let id = || Checked("x".repeat(77));
    assert_eq!(field(store.insert(table::<Postcard<(Id, Two)>>(), 1, (id(), Two::A))), "value.1");
    assert_eq!(field(store.insert(table::<Postcard<Unnamed>>(), 1, Unnamed::Transfer(id(), 1))), "value::Transfer.1");
    // Values that were stored without a shape can be read with either type.
    let bytes = [&[0, 77][..], &[b'x'; 77], &[5]].concat();
    let raw = Table::<u64, &[u8]>::with_types("t", ["u64", "quorate::Postcard"]);
    store.insert(raw, 1, &bytes[..]).unwrap().wait().unwrap();
    assert!(matches!(store.get(table::<Postcard<Unnamed>>(), 1).unwrap().unwrap().value(), Unnamed::Transfer(_, 5)));
    store.insert(table::<Postcard<Named<u32>>>(), 2, Named::Transfer { to: id(), amount: 6 }).unwrap().wait().unwrap();
    let first = store.get(table::<Postcard<Named<u32>>>(), 1).unwrap().unwrap();
    assert!(matches!(first.value(), Named::Transfer { amount: 5, .. }));
}

#[test]
fn every_way_to_a_table_checks_the_shape_that_was_written_last() {
    let dir = common::dir();
    let (old, wider) = (table::<Postcard<Old>>(), table::<Postcard<Wider>>());
    let store = Store::create(dir.path(), &Options::default()).unwrap();
    store.insert(old, 1, Old { a: 1001, b: None }).unwrap().wait().unwrap();
    let mut watch = store.watch(old).unwrap();
    // A type that only reads or removes leaves no trace.
    store.update(|txn| txn.table(wider)?.get(1)).unwrap().1.wait().unwrap();
    store.remove(wider, 2).unwrap().wait().unwrap();
    let before = store.read().unwrap();
    assert_eq!(field(before.table(old)), OK);
    store.insert(wider, 2, Wider { a: 1 << 40, b: None }).unwrap().wait().unwrap();
    assert_eq!(field(watch.wait()), "value.a");
    assert_eq!(field(store.read().unwrap().changes(old, &before)), "value.a");
    drop((watch, before));
    store.update(|txn| txn.rename_table("t", "u").and_then(|()| txn.rename_table("u", "t"))).unwrap().1.wait().unwrap();
    store.close().unwrap();

    let reader = quorate::Volume::open_read_only(dir.path(), &Options::default()).unwrap();
    assert_eq!(field(ReadTxn::of(reader.view()).unwrap().table(old)), "value.a");
    let store = Store::open(dir.path(), &Options::default()).unwrap();
    let fork = store.scratch_fork(&Options::default()).unwrap();
    for store in [&store, &fork] {
        let value = || Old { a: 0, b: None };
        let refused = [
            field(store.get(old, 1)),
            field(store.insert(old, 3, value())),
            field(store.remove(old, 1)),
            field(store.load(old, [(3, value())])),
            field(store.write().unwrap().table(old)),
            field(store.watch(old)),
        ];
        assert_eq!(refused, ["value.a"; 6]);
        assert_eq!(store.get(wider, 1).unwrap().unwrap().value().a, 1001);
    }
    let error = store.get(old, 1).map(drop).unwrap_err().to_string();
    assert!(error.contains("`value.a` was stored as `u64`, and is now `u32`"), "{error}");
}

#[test]
fn a_table_without_a_shape_records_it_with_its_next_value() {
    let raw = Table::<u64, &[u8]>::with_types("t", ["u64", "quorate::Postcard"]);
    let (old, signed) = (table::<Postcard<Old>>(), table::<Postcard<Signed>>());
    for is_load in [false, true] {
        let store = Store::temporary().unwrap();
        store.insert(raw, 1, &[7, 0][..]).unwrap().wait().unwrap();
        assert_eq!([field(store.get(old, 1)), field(store.get(signed, 1))], [OK; 2]);
        let stale = store.write().unwrap();
        stale.table(signed).unwrap().insert(3, Signed { a: -1, b: None }).unwrap();
        let value = Old { a: 8, b: None };
        if is_load { store.load(old, [(2, value)]) } else { store.insert(old, 2, value) }.unwrap().wait().unwrap();
        assert!(matches!(stale.commit(), Err(StoreError::Conflict)));
        store.insert(raw, 4, &[9, 0][..]).unwrap().wait().unwrap();
        assert_eq!(field(store.get(signed, 1)), "value.a");
        assert_eq!(
            store.range(old, ..).unwrap().map(|entry| entry.unwrap().1.value().a).collect::<Vec<_>>(),
            [7, 8, 9]
        );
        store.read().unwrap().verify().unwrap();
    }
}

#[test]
fn all_earlier_shapes_count_and_separate_changes_are_no_rename() {
    types! {
        struct Reused { a: u32, b: Option<u8> }
    }
    let store = Store::temporary().unwrap();
    store.insert(table::<Json<Old>>(), 1, Old { a: 1, b: Some("x".into()) }).unwrap().wait().unwrap();
    assert_eq!(field(store.get(table::<Json<Unaliased>>(), 1)), "value.b");
    store.insert(table::<Json<Fewer>>(), 2, Fewer { a: 2 }).unwrap().wait().unwrap();
    assert_eq!(field(store.get(table::<Json<Unaliased>>(), 1)), OK);
    assert_eq!(field(store.get(table::<Json<Reused>>(), 1)), "value.b");
}

#[test]
fn a_shape_may_be_longer_than_a_page() {
    type Long<T> = (Row<u8>, Row<u16>, Row<u32>, Row<u64>, T);
    type Row<T> = ([T; 32], [T; 31], [T; 30], [T; 29], [T; 28], [T; 27]);
    let store = Store::temporary_with(&Options::default().page_size(4096)).unwrap();
    assert_eq!(change::<Postcard<Long<u32>>, Postcard<Long<i32>>>(&store), "value.4");
}

#[test]
fn a_table_with_a_label_can_be_watched() {
    let labeled = Table::<u64, Json<u8>>::with_types("t", ["u64", "quorate::Json 2"]);
    let store = Store::temporary().unwrap();
    let mut watch = store.watch(labeled).unwrap();
    store.insert(labeled, 1, 7).unwrap().wait().unwrap();
    assert_eq!(watch.wait().unwrap().changes[0].new.as_ref().unwrap().value(), 7);
}
