//! Finds the `untagged` enums inside a part that serde buffers, where no walk reaches them.
//!
//! An example of the type is read with one part replaced by a value that nothing accepts. If several errors are made
//! about that value, then several variants have tried it, and the errors tell their order.

use super::opaque::path_of;
use super::trace::pointer;
use super::walker::{Guess, TRIES_MAX, WalkEnd, reject, watch};
use crate::store::types::shape::{ShapeChange, ShapeExample, check_untagged};
use serde::de::value::{MapAccessDeserializer, SeqDeserializer};
use serde::de::{DeserializeOwned, DeserializeSeed, Deserializer, IntoDeserializer, MapAccess, Visitor};
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value as Json, json};
use std::collections::VecDeque;
use std::panic::{AssertUnwindSafe, catch_unwind};

/// The most parts of one example that are examined. The shallowest come first, which ends a recursive type.
const PARTS_MAX: usize = 256;
/// How deeply they may nest.
pub(super) const LEVELS_MAX: usize = 8;
/// Stands in an example for the value that nothing accepts.
pub(super) const REJECTED: &str = "\0";
/// Precedes a number that is passed in place of a field's name.
pub(super) const NUMBERED: char = '#';

/// An example that shows the `untagged` enums at and below the JSON pointer `own`, if there are any.
pub(super) fn example<T: Serialize + DeserializeOwned>(mut json: Json, own: &str) -> Option<ShapeExample> {
    let (mut untagged, mut pending) = (Vec::new(), VecDeque::from([(own.to_string(), 0)]));
    for _ in 0..PARTS_MAX {
        let Some((at, level)) = pending.pop_front() else { break };
        let expected = variants::<T>(&json, &at);
        // A recursive enum has been examined above.
        let is_outer = |outer: &String| at.strip_prefix(outer).is_some_and(|rest| rest.starts_with('/'));
        if untagged.iter().any(|(outer, known)| is_outer(outer) && *known == expected) {
            continue;
        }
        untagged.extend((expected.len() > 1).then(|| (at.clone(), expected)));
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
    (!untagged.is_empty()).then_some(ShapeExample { json, fields: Vec::new(), untagged })
}

/// Fails if an `untagged` enum of the example has changed in `T`, other than by growing at its end.
pub(super) fn check<T: DeserializeOwned>(example: &ShapeExample) -> Result<(), ShapeChange> {
    example.untagged.iter().try_for_each(|(at, old)| match variants::<T>(&example.json, at) {
        // Without a choice of variants, a value either reads as it was stored or fails to be read.
        new if new.len() < 2 => Ok(()),
        new => check_untagged(old, &new, &path_of(at)),
    })
}

/// Tells what each variant of the part at `at` expects.
fn variants<T: DeserializeOwned>(json: &Json, at: &str) -> Vec<String> {
    watch(|| drop(read::<T>(json, at, REJECTED.into()))).expected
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
        match read::<T>(json, at, around(tried.insert(value).clone())?) {
            Ok(value) => return catch_unwind(AssertUnwindSafe(|| serde_json::to_value(value).ok())).ok()?,
            Err(end) => guess.improve(end),
        }
    }
    None
}

/// Reads the example with `other` at `at`.
fn read<T: DeserializeOwned>(json: &Json, at: &str, other: Json) -> Result<T, WalkEnd> {
    let mut json = json.clone();
    *json.pointer_mut(at).ok_or(WalkEnd::Other)? = other;
    catch_unwind(AssertUnwindSafe(|| T::deserialize(Example(json)))).unwrap_or(Err(WalkEnd::Other))
}

/// Deserializes like `serde_json::Value`, but with errors that can be watched.
pub(super) struct Example(pub Json);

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
            scalar => scalar.deserialize_any(visitor).map_err(|_| WalkEnd::Other),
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
        if let Some(number) = key.strip_prefix(NUMBERED).and_then(|number| number.parse::<u64>().ok()) {
            return seed.deserialize(number.into_deserializer()).map(Some);
        }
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
