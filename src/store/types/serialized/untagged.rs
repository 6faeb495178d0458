//! Finds the `untagged` enums inside a part that serde buffers, where no walk reaches them.
//!
//! An example of the type is read with one part replaced by a value that nothing accepts. The variants of an enum at that
//! place each make an error about that value, which tells their order, and then the enum makes one.

use super::opaque::path_of;
use super::redact;
use super::trace::pointer;
use super::walker::{Guess, SeenErrors, TRIES_MAX, WalkEnd, reject, watch};
use crate::store::types::shape::{LACKED, ShapeChange, UntaggedEnum, check_untagged};
use serde::de::value::{MapAccessDeserializer, SeqDeserializer};
use serde::de::{DeserializeOwned, DeserializeSeed, Deserializer, IntoDeserializer, MapAccess, Visitor};
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value as Json, json};
use std::collections::{HashSet, VecDeque};
use std::panic::{AssertUnwindSafe, catch_unwind};

/// The most parts of one example that are examined. The shallowest come first, which ends a recursive type.
const PARTS_MAX: usize = 256;
/// How deeply they may nest.
const LEVELS_MAX: usize = 8;
/// Stands in an example for the value that nothing accepts.
pub(super) const REJECTED: &str = "\0rejected";

/// The enums at and below the JSON pointer `own` of a made-up value.
pub(super) fn search<T: Serialize + DeserializeOwned>(mut json: Json, own: &str) -> Vec<UntaggedEnum> {
    let (mut found, mut pending) = (Vec::<(String, UntaggedEnum)>::new(), VecDeque::from([(own.to_string(), 0)]));
    for _ in 0..PARTS_MAX {
        let Some((at, level)) = pending.pop_front() else { break };
        if let Some(example) = examine::<T>(&json, &at) {
            // A default value may differ from run to run.
            let new = redact::example::<T>(example, HashSet::new())
                .unwrap_or_else(|example| describe::<T>(example, at.clone()));
            // A recursive enum has been examined above.
            let is_outer = |outer: &String| at.strip_prefix(outer).is_some_and(|rest| rest.starts_with('/'));
            if found.iter().any(|(outer, known)| is_outer(outer) && known.variants == new.variants) {
                continue;
            }
            found.push((at.clone(), new));
        }
        if let Some(once) = filled::<T>(&json, &at) {
            // An option may hold a list.
            json = filled::<T>(&once, &at).unwrap_or(once);
        }
        let names = match json.pointer(&at).filter(|_| level < LEVELS_MAX) {
            Some(Json::Object(fields)) => Vec::from_iter(fields.keys().cloned()),
            Some(Json::Array(elements)) => (0..elements.len()).map(|n| n.to_string()).collect(),
            _ => Vec::new(),
        };
        pending.extend(names.iter().map(|name| (pointer(&at, name), level + 1)));
    }
    found.into_iter().map(|(_, found)| found).collect()
}

/// `json` with the rejected value at `at`, if an enum reads that part. With `flatten`, an enum reads each of its fields.
pub(super) fn examine<T: DeserializeOwned>(json: &Json, at: &str) -> Option<Json> {
    let example = with(json, at, REJECTED.into())?;
    let seen = read_errors::<T>(example.clone());
    // A later variant may ignore the field, and the enum then makes no error.
    let outer = at.rsplit_once('/').and_then(|(outer, _)| json.pointer(outer));
    let is_passed_on = seen.is_accepted && !seen.expected.is_empty() && outer.is_none_or(Json::is_object);
    (is_passed_on || outermost::<T>(json, at, &seen).is_some()).then_some(example)
}

/// The enum at `at` in an example.
pub(super) fn describe<T: DeserializeOwned>(json: Json, at: String) -> UntaggedEnum {
    let variants = variants::<T>(&json, &at);
    let takers = samples().map(|sample| taker::<T>(&json, &at, &variants, sample)).collect();
    UntaggedEnum { tags: tags::<T>(&json, &at), json, at, marks: None, variants, takers }
}

/// Values that pass to an earlier variant if that becomes an `Option`, or a wider number.
fn samples() -> impl Iterator<Item = Json> {
    let integers = [1_i64 << 7, 1 << 8, 1 << 15, 1 << 16, 1 << 31, 1 << 32, -1, -1 << 8, -1 << 16, -1 << 32];
    [Json::Null, json!(0.5)].into_iter().chain(integers.map(Json::from))
}

/// The first of the `variants` that accepts `sample`, if it could have written that.
fn taker<T: DeserializeOwned>(json: &Json, at: &str, variants: &[String], sample: Json) -> Option<usize> {
    let is_integer = sample.is_i64();
    let mut failed = errors::<T>(json, at, sample.clone()).scalars.into_iter().filter(|(found, _)| *found == sample);
    let taker = variants.iter().position(|expected| !failed.any(|(_, other)| other == *expected))?;
    (!is_integer || !["f32", "f64"].contains(&&*variants[taker])).then_some(taker)
}

/// The message of the last enum that has failed at `at` itself, and not around it.
fn outermost<'s, T: DeserializeOwned>(json: &Json, at: &str, seen: &'s SeenErrors) -> Option<&'s String> {
    let mut own = Vec::from_iter(seen.enums.iter().map(|(name, _)| name));
    let outer = at.rsplit_once('/').filter(|_| !own.is_empty());
    for (name, _) in outer.map(|(outer, _)| errors::<T>(json, outer, REJECTED.into()).enums).unwrap_or_default() {
        own.iter().rposition(|other| **other == name).map(|n| own.remove(n));
    }
    own.pop()
}

/// The expectation of each variant that tries the part at `at`. Several variants of an outer enum may have the same enum
/// there, which counts once.
fn variants<T: DeserializeOwned>(json: &Json, at: &str) -> Vec<String> {
    let seen = errors::<T>(json, at, REJECTED.into());
    let own = outermost::<T>(json, at, &seen).filter(|_| !seen.is_accepted);
    let (mut tries, mut begin) = (Vec::new(), 0);
    for (name, end) in &seen.enums {
        let each = &seen.expected[std::mem::replace(&mut begin, *end)..*end];
        tries.extend((Some(name) != own || !tries.contains(&each)).then_some(each));
    }
    [&tries.concat(), &seen.expected[begin..]].concat()
}

/// The tagged variants that are tried at `at`, each after the name of its tag. A field that is missed first may be a tag.
fn tags<T: DeserializeOwned>(json: &Json, at: &str) -> Vec<(String, String)> {
    let of_tag = |tag: &'static str| tagged::<T>(json, at, tag).map(move |variant| (tag.into(), variant.into()));
    [""].into_iter().chain(errors::<T>(json, at, json!({})).missing).flat_map(of_tag).collect()
}

/// An enum lists its variants when it gets an unknown one. An empty `tag` stands for an enum without `tag`.
fn tagged<T: DeserializeOwned>(json: &Json, at: &str, tag: &str) -> impl Iterator<Item = &'static str> + use<T> {
    errors::<T>(json, at, if tag.is_empty() { json!("") } else { json!({ tag: "" }) }).variants.into_iter()
}

/// Fails if the enum has changed in `T`, other than by growing at its end. Returns whether `T` still reads its place.
pub(super) fn check<T: DeserializeOwned>(old: &UntaggedEnum) -> Result<bool, ShapeChange> {
    let (field, variants) = (path_of(&old.at), variants::<T>(&old.json, &old.at));
    // Without a choice of variants, a value either reads as it was stored or fails to be read.
    if variants.len() < 2 {
        return Ok(!variants.is_empty());
    }
    for of_tag in old.tags.chunk_by(|a, b| a.0 == b.0) {
        let now = Vec::from_iter(tagged::<T>(&old.json, &old.at, &of_tag[0].0));
        // An untagged variant could take its values.
        if let Some((_, lacked)) = of_tag.iter().find(|(_, variant)| !now.contains(&&**variant)) {
            return Err(ShapeChange { field: format!("{field}::{lacked}"), change: LACKED.into() });
        }
    }
    check_untagged(&old.variants, &variants, &field)?;
    for (sample, &was) in samples().zip(&old.takers) {
        if let Some((was, now)) =
            was.zip(taker::<T>(&old.json, &old.at, &variants, sample.clone())).filter(|(was, now)| was != now)
        {
            let change = format!(
                "would lose values such as {sample} to the variant that expects {}: use that variant's former type",
                variants[now]
            );
            return Err(ShapeChange {
                field: format!("{field}::{}", old.variants.get(was).map_or("", String::as_str)),
                change,
            });
        }
    }
    Ok(true)
}

fn errors<T: DeserializeOwned>(json: &Json, at: &str, other: Json) -> SeenErrors {
    with(json, at, other).map(read_errors::<T>).unwrap_or_default()
}

pub(super) fn read_errors<T: DeserializeOwned>(json: Json) -> SeenErrors {
    watch(|| read::<T>(json).is_ok())
}

/// The example with a made-up value in the option, list or map at `at`. Any object may hide a map, by `flatten`.
fn filled<T: Serialize + DeserializeOwned>(json: &Json, at: &str) -> Option<Json> {
    let around = |value| match json.pointer(at)? {
        Json::Null => Some(value),
        Json::Array(elements) if elements.is_empty() => Some(json!([value])),
        Json::Object(fields) => Some(fields.clone().into_iter().chain([("1".into(), value)]).collect()),
        _ => None,
    };
    let (mut guess, mut tried) = (Guess::default(), None);
    for _ in 0..TRIES_MAX {
        let value = Json::deserialize(guess.clone()).ok().filter(|value| tried.as_ref() != Some(value))?;
        match read::<T>(with(json, at, around(tried.insert(value).clone())?)?) {
            Ok(value) => return catch_unwind(AssertUnwindSafe(|| serde_json::to_value(value).ok())).ok()?,
            Err(end) => guess.improve(end),
        }
    }
    None
}

/// The example with `other` at `at`.
fn with(json: &Json, at: &str, other: Json) -> Option<Json> {
    let mut json = json.clone();
    *json.pointer_mut(at)? = other;
    Some(json)
}

pub(super) fn read<T: DeserializeOwned>(mut json: Json) -> Result<T, WalkEnd> {
    // The order of fields depends on the features of serde_json, but the errors must not.
    json.sort_all_objects();
    catch_unwind(AssertUnwindSafe(|| T::deserialize(Example(json)))).unwrap_or(Err(WalkEnd::Other))
}

/// Deserializes like `serde_json::Value`, but with errors that can be watched.
struct Example(Json);

impl IntoDeserializer<'_, WalkEnd> for Example {
    type Deserializer = Example;

    fn into_deserializer(self) -> Example {
        self
    }
}

impl<'de> Deserializer<'de> for Example {
    type Error = WalkEnd;

    fn deserialize_any<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, WalkEnd> {
        match self.0 {
            Json::String(text) if text == REJECTED => reject(visitor),
            Json::String(text) => visitor.visit_string(text),
            Json::Array(elements) => visitor.visit_seq(SeqDeserializer::new(elements.into_iter().map(Example))),
            Json::Object(fields) => visitor.visit_map(ExampleFields(fields.into_iter(), Json::Null)),
            Json::Null => visitor.visit_unit(),
            Json::Bool(value) => visitor.visit_bool(value),
            Json::Number(number) => match (number.as_u64(), number.as_i64()) {
                (Some(number), _) => visitor.visit_u64(number),
                (_, Some(number)) => visitor.visit_i64(number),
                _ => visitor.visit_f64(number.as_f64().ok_or(WalkEnd::Other)?),
            },
        }
    }

    fn deserialize_option<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, WalkEnd> {
        if self.0.is_null() { visitor.visit_none() } else { visitor.visit_some(self) }
    }

    fn deserialize_newtype_struct<V: Visitor<'de>>(self, _: &str, visitor: V) -> Result<V::Value, WalkEnd> {
        visitor.visit_newtype_struct(self)
    }

    fn deserialize_enum<V: Visitor<'de>>(self, _: &str, _: &[&str], visitor: V) -> Result<V::Value, WalkEnd> {
        match self.0 {
            Json::String(text) if text == REJECTED => reject(visitor),
            Json::String(name) => visitor.visit_enum(name.into_deserializer()),
            Json::Object(one) => {
                visitor.visit_enum(MapAccessDeserializer::new(ExampleFields(one.into_iter(), Json::Null)))
            }
            _ => Err(WalkEnd::Other),
        }
    }

    serde::forward_to_deserialize_any! {
        bool i8 i16 i32 i64 i128 u8 u16 u32 u64 u128 f32 f64 char str string bytes byte_buf unit unit_struct seq tuple
        tuple_struct map struct identifier ignored_any
    }
}

/// The remaining fields of an object, and the value of the key that was read last.
struct ExampleFields(serde_json::map::IntoIter, Json);

impl<'de> MapAccess<'de> for ExampleFields {
    type Error = WalkEnd;

    fn next_key_seed<S: DeserializeSeed<'de>>(&mut self, seed: S) -> Result<Option<S::Value>, WalkEnd> {
        let Some((key, value)) = self.0.next() else { return Ok(None) };
        self.1 = value;
        // Only serde_json knows how it turns a key into a number.
        Map::from_iter([(key, Json::Null)]).deserialize_map(FirstKey(seed)).map_err(|_| WalkEnd::Other)
    }

    fn next_value_seed<S: DeserializeSeed<'de>>(&mut self, seed: S) -> Result<S::Value, WalkEnd> {
        seed.deserialize(Example(self.1.take()))
    }
}

struct FirstKey<S>(S);

impl<'de, S: DeserializeSeed<'de>> Visitor<'de> for FirstKey<S> {
    type Value = Option<S::Value>;

    fn expecting(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("a map")
    }

    fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<Self::Value, A::Error> {
        map.next_key_seed(self.0)
    }
}
