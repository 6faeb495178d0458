//! A deserializer without input. It leads a type's `Deserialize` along a path to one of its parts, and makes up the
//! values that it must pass on the way.

use crate::store::types::shape::ANY;
use serde::de::value::{BytesDeserializer, MapDeserializer, SeqDeserializer};
use serde::de::{self, DeserializeOwned, DeserializeSeed, Deserializer, IntoDeserializer, Visitor};
use serde_json::Value as Json;
use std::any::type_name;
use std::cell::{Cell, RefCell};
use std::collections::{BTreeSet, HashMap};
use std::hash::BuildHasher;
use std::panic::{AssertUnwindSafe, catch_unwind};

/// How often a walk is repeated with other guesses.
pub(super) const TRIES_MAX: usize = 256;
/// How deeply a made-up value may nest.
const LEVELS_MAX: u32 = 16;
/// Texts and lengths of bytes that common types accept: numbers, UUIDs, times, addresses and versions.
pub(super) const TEXTS: [&str; 11] = [
    "1",
    "00000000-0000-4000-8000-000000000000",
    "2000-01-01T00:00:00Z",
    "2000-01-01T00:00:00",
    "2000-01-01",
    "00:00:00",
    "mailto:a@example.com",
    "127.0.0.1",
    "127.0.0.1:1",
    "::1",
    "1.0.0",
];
const BYTE_LENS: [usize; 4] = [16, 32, 12, 0];

pub(super) type Names = &'static [&'static str];

/// The errors that a read has made. An `untagged` enum drops those of its variants, so they are noted when they are made.
#[derive(Clone, Default)]
pub(super) struct SeenErrors {
    /// The expectation of each type that was offered the value of [`reject`].
    pub expected: Vec<String>,
    /// Each null or number that a type has rejected, and the type's expectation.
    pub scalars: Vec<(Json, String)>,
    /// The message of each `untagged` enum that has then failed, and the number of expectations up to there.
    pub enums: Vec<(String, usize)>,
    pub missing: BTreeSet<&'static str>,
    pub variants: BTreeSet<&'static str>,
    /// Whether the read has succeeded all the same.
    pub is_accepted: bool,
}

thread_local! {
    static SEEN: RefCell<Option<SeenErrors>> = const { RefCell::new(None) };
}

/// Runs `read`, which returns whether it has succeeded, and returns the errors that it has made.
pub(super) fn watch(read: impl FnOnce() -> bool) -> SeenErrors {
    // The variable is gone while the thread exits.
    let _ = SEEN.try_with(|seen| seen.replace(Some(SeenErrors::default())));
    let is_accepted = read();
    SeenErrors { is_accepted, ..SEEN.try_with(RefCell::take).ok().flatten().unwrap_or_default() }
}

fn see(note: impl FnOnce(&mut SeenErrors)) {
    let _ = SEEN.try_with(|seen| seen.borrow_mut().as_mut().map(note));
}

/// Passes a value that nothing accepts.
pub(super) fn reject<'de, V: Visitor<'de>>(visitor: V) -> WalkResult<V::Value> {
    visitor.visit_newtype_struct(BytesDeserializer::new(&[0xff]))
}

/// Why a walk has ended without a value.
#[derive(Clone, Copy, Debug, thiserror::Error)]
#[error("the value is made up")]
pub(super) enum WalkEnd {
    MissingField(&'static str),
    UnknownVariant(Names),
    Other,
}

impl de::Error for WalkEnd {
    fn custom<T: std::fmt::Display>(why: T) -> WalkEnd {
        see(|seen| seen.enums.extend((!seen.expected.is_empty()).then(|| (why.to_string(), seen.expected.len()))));
        WalkEnd::Other
    }

    fn invalid_type(found: de::Unexpected<'_>, expected: &dyn de::Expected) -> WalkEnd {
        let scalar = |value: Json| see(|seen| seen.scalars.push((value, expected.to_string())));
        match found {
            de::Unexpected::NewtypeStruct | de::Unexpected::Bytes([0xff]) => {
                see(|seen| seen.expected.push(expected.to_string()))
            }
            de::Unexpected::Unit => scalar(Json::Null),
            de::Unexpected::Unsigned(number) => scalar(number.into()),
            de::Unexpected::Signed(number) => scalar(number.into()),
            de::Unexpected::Float(number) => scalar(number.into()),
            _ => (),
        }
        WalkEnd::Other
    }

    fn invalid_value(found: de::Unexpected<'_>, expected: &dyn de::Expected) -> WalkEnd {
        WalkEnd::invalid_type(found, expected)
    }

    // The default of these two is `custom`, which would count them as enums.
    fn invalid_length(_: usize, _: &dyn de::Expected) -> WalkEnd {
        WalkEnd::Other
    }

    fn unknown_field(_: &str, _: Names) -> WalkEnd {
        WalkEnd::Other
    }

    fn missing_field(name: &'static str) -> WalkEnd {
        see(|seen| seen.missing.extend([name]));
        WalkEnd::MissingField(name)
    }

    fn unknown_variant(_: &str, expected: Names) -> WalkEnd {
        see(|seen| seen.variants.extend(expected));
        WalkEnd::UnknownVariant(expected)
    }
}

/// A step to a part of a type.
#[derive(Clone, Copy)]
pub(super) struct PathStep {
    /// Its place among the parts.
    pub position: usize,
    /// Its name, if it is a field or a variant.
    pub name: &'static str,
}

/// What a type has asked the deserializer for.
#[derive(Clone, Copy, PartialEq, Eq, Hash)]
pub(super) struct AskedType {
    pub kind: &'static str,
    /// The type name of the visitor, which identifies the type. Empty for the contents of a variant.
    pub visitor: &'static str,
    /// The names of the fields or variants, each next to its aliases.
    pub names: Names,
    /// The number of names or elements.
    pub len: usize,
}

impl AskedType {
    /// Whether it keeps its input to read it later, as an enum with `untagged` or `content` does.
    pub fn is_buffered(&self) -> bool {
        self.visitor.contains("::ContentVisitor")
    }
}

/// What a walk does at the end of its path.
pub(super) enum WalkGoal {
    /// Stops, and tells what the type has asked for.
    Ask,
    /// Passes only these fields to a struct, and tells of the first one that it misses.
    Fields(Vec<&'static str>),
    /// Goes on, to make up a whole value.
    Value,
    /// Passes the value that nothing accepts.
    Reject,
}

/// What a walk has found at the end of its path.
#[derive(Clone, Copy, Default)]
pub(super) struct WalkFindings {
    pub asked: Option<AskedType>,
    /// Is equal for the names of one field or variant.
    pub identity: Option<u64>,
    pub missing: Option<&'static str>,
    is_done: bool,
}

/// The walks through one type.
pub(super) struct Walks {
    pub is_json: bool,
    /// The number of the variant that an enum with `content` gets.
    pub variant: u64,
    goal: WalkGoal,
    findings: Cell<WalkFindings>,
    /// What to pass to each type of visitor.
    pub guesses: RefCell<HashMap<&'static str, Guess>>,
    /// The visitor that got the latest guess, which is to blame if the walk fails.
    last: Cell<Option<&'static str>>,
    /// The latest enum whose variant was guessed, which is to blame if the value nests without end.
    last_enum: Cell<Option<&'static str>>,
}

impl Walks {
    pub fn new(is_json: bool) -> Walks {
        let (findings, guesses, last, last_enum) = Default::default();
        Walks { is_json, variant: 0, goal: WalkGoal::Ask, findings, guesses, last, last_enum }
    }

    /// Walks until the goal is reached, or no other guess is left.
    pub fn walk<T: DeserializeOwned>(&mut self, path: &[PathStep], goal: WalkGoal) -> (WalkFindings, Option<T>) {
        self.goal = goal;
        for _ in 0..TRIES_MAX {
            self.findings.take();
            let walker = Walker { walks: self, path: Some(path), level: 0 };
            // A type may panic at a value that it would never write.
            let Ok(walked) = catch_unwind(AssertUnwindSafe(|| T::deserialize(walker))) else { break };
            match (walked, self.last.take()) {
                (Err(end), Some(last)) if !self.findings.get().is_done => {
                    self.guesses.get_mut().entry(last).or_default().improve(end);
                }
                (walked, _) => return (self.findings.get(), walked.ok()),
            }
        }
        (self.findings.get(), None)
    }

    fn guess<V>(&self) -> Guess {
        self.last.set(Some(type_name::<V>()));
        self.guesses.borrow().get(type_name::<V>()).cloned().unwrap_or_default()
    }

    fn note(&self, change: impl FnOnce(&mut WalkFindings)) {
        let mut findings = self.findings.get();
        change(&mut findings);
        self.findings.set(findings);
    }
}

/// A made-up value, which is corrected by the errors that it causes.
#[derive(Clone, Default)]
pub(super) struct Guess {
    /// Counts the corrections. For a type that does not tell what it wants, 0 is an object.
    pub choice: usize,
    pub variants: Names,
    pub fields: Vec<(&'static str, Guess)>,
}

impl Guess {
    pub fn improve(&mut self, end: WalkEnd) {
        match (end, self.fields.last_mut()) {
            (WalkEnd::MissingField(name), _) => drop(self.add(name)),
            (_, Some((_, last))) => last.improve(end),
            (WalkEnd::UnknownVariant(variants), None) if self.variants.is_empty() => self.variants = variants,
            (_, None) => self.choice += 1,
        }
    }

    /// Adds a field to the innermost object, or moves it outward if it is there already. Returns whether it has a place.
    fn add(&mut self, name: &'static str) -> bool {
        if self.choice > 0 || !self.variants.is_empty() || self.fields.pop_if(|(last, _)| *last == name).is_some() {
            return false;
        }
        if !self.fields.last_mut().is_some_and(|(_, last)| last.add(name)) {
            self.fields.push((name, Guess::default()));
        }
        true
    }

    fn pick<T: Copy>(&self, from: &[T]) -> Result<T, WalkEnd> {
        self.choice.checked_rem(from.len()).map(|n| from[n]).ok_or(WalkEnd::Other)
    }
}

impl IntoDeserializer<'_, WalkEnd> for Guess {
    type Deserializer = Guess;

    fn into_deserializer(self) -> Guess {
        self
    }
}

impl<'de> Deserializer<'de> for Guess {
    type Error = WalkEnd;

    fn deserialize_any<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, WalkEnd> {
        match self.choice {
            _ if !self.variants.is_empty() => visitor.visit_str(self.pick(self.variants)?),
            0 => visitor.visit_map(MapDeserializer::new(self.fields.into_iter())),
            // Text comes before numbers, because only an unknown name makes an enum list its variants.
            n if n <= TEXTS.len() => visitor.visit_str(TEXTS[n - 1]),
            n => match n - TEXTS.len() {
                1 => visitor.visit_u64(1),
                2 => visitor.visit_bool(true),
                3 => visitor.visit_seq(SeqDeserializer::new(std::iter::empty::<Guess>())),
                _ => visitor.visit_unit(),
            },
        }
    }

    fn deserialize_newtype_struct<V: Visitor<'de>>(self, _: &str, visitor: V) -> Result<V::Value, WalkEnd> {
        visitor.visit_newtype_struct(self)
    }

    fn deserialize_enum<V: Visitor<'de>>(self, _: &str, names: Names, visitor: V) -> Result<V::Value, WalkEnd> {
        visitor.visit_enum(self.pick(names)?.into_deserializer())
    }

    serde::forward_to_deserialize_any! {
        bool i8 i16 i32 i64 i128 u8 u16 u32 u64 u128 f32 f64 char str string bytes byte_buf option unit unit_struct seq
        tuple tuple_struct map struct identifier ignored_any
    }
}

#[derive(Clone, Copy)]
struct Walker<'w> {
    walks: &'w Walks,
    /// The rest of the path. `None` off the path, where values are made up.
    path: Option<&'w [PathStep]>,
    /// Counts the levels since the last step on the path.
    level: u32,
}

impl<'w> Walker<'w> {
    /// Notes what the type asks for, if the path ends here. Returns the next step, if the path goes on.
    fn enter(
        self,
        kind: &'static str,
        visitor: &'static str,
        names: Names,
        len: usize,
    ) -> WalkResult<Option<PathStep>> {
        if let Some([]) = self.path {
            let is_done = matches!(self.walks.goal, WalkGoal::Ask);
            let asked = Some(AskedType { kind, visitor, names, len });
            self.walks.note(|findings| *findings = WalkFindings { asked, is_done, ..*findings });
        }
        if self.level > LEVELS_MAX {
            self.walks.last.set(self.walks.last_enum.take());
            return Err(WalkEnd::Other);
        }
        if self.walks.findings.get().is_done {
            return Err(WalkEnd::Other);
        }
        Ok(self.path.and_then(<[_]>::first).copied())
    }

    /// The walker for the part at `position`.
    fn part(self, position: usize) -> Walker<'w> {
        match self.path {
            Some([step, rest @ ..]) if step.position == position => Walker { path: Some(rest), level: 0, ..self },
            _ => Walker { path: None, level: self.level + 1, ..self },
        }
    }

    fn parts(self, len: usize) -> WalkedParts<'w> {
        WalkedParts { of: self, positions: 0..len, names: Vec::new() }
    }

    /// Passes the name of a field or variant.
    fn name<'de, S: DeserializeSeed<'de>>(self, name: &'static str, seed: S) -> WalkResult<S::Value> {
        let value = seed.deserialize(IntoDeserializer::<WalkEnd>::into_deserializer(name))?;
        // Derived code turns a name into an enum without data, which is the same for its aliases.
        if self.path.is_some_and(|path| path.len() == 1) && size_of::<S::Value>() <= 2 {
            let identity = foldhash::quality::FixedState::default().hash_one(std::mem::discriminant(&value));
            self.walks.note(|findings| findings.identity = Some(identity));
        }
        Ok(value)
    }

    fn tuple<'de, V: Visitor<'de>>(self, id: &'static str, len: usize, visitor: V) -> WalkResult<V::Value> {
        self.enter("tuple", id, &[], len)?;
        visitor.visit_seq(self.parts(len))
    }

    fn fields<'de, V: Visitor<'de>>(self, id: &'static str, names: Names, visitor: V) -> WalkResult<V::Value> {
        match (self.enter("struct", id, names, names.len())?, &self.walks.goal) {
            // By name a field is reached without values for the fields before it.
            (Some(PathStep { position, name }), WalkGoal::Ask | WalkGoal::Fields(_) | WalkGoal::Reject) => {
                visitor.visit_map(WalkedParts { of: self, positions: position..position + 1, names: vec![name] })
            }
            (None, WalkGoal::Fields(given)) if self.path.is_some() => {
                let mut parts = WalkedParts { names: given.clone(), ..self.parts(given.len()) };
                let result = visitor.visit_map(&mut parts);
                if parts.positions.is_empty() {
                    let missing = if let Err(WalkEnd::MissingField(name)) = result { Some(name) } else { None };
                    self.walks.note(|findings| *findings = WalkFindings { missing, is_done: true, ..*findings });
                }
                result
            }
            _ => visitor.visit_seq(self.parts(names.len())),
        }
    }
}

type WalkResult<T> = Result<T, WalkEnd>;

macro_rules! scalars {
    ($($method:ident $kind:literal $visit:ident($($value:expr)?))*) => {$(
        fn $method<V: Visitor<'de>>(self, visitor: V) -> WalkResult<V::Value> {
            self.enter($kind, "", &[], 0)?;
            visitor.$visit($($value)?)
        }
    )*};
}

macro_rules! guessed {
    ($($method:ident $kind:literal |$guess:ident, $visitor:ident| $visit:expr;)*) => {$(
        fn $method<V: Visitor<'de>>(self, $visitor: V) -> WalkResult<V::Value> {
            self.enter($kind, "", &[], 0)?;
            let $guess = self.walks.guess::<V>();
            $visit
        }
    )*};
}

impl<'de> Deserializer<'de> for Walker<'_> {
    type Error = WalkEnd;

    scalars! {
        deserialize_i8 "i8" visit_i8(1) deserialize_i16 "i16" visit_i16(1) deserialize_i32 "i32" visit_i32(1)
        deserialize_u8 "u8" visit_u8(1) deserialize_u16 "u16" visit_u16(1) deserialize_u32 "u32" visit_u32(1)
        deserialize_i64 "i64" visit_i64(1) deserialize_i128 "i128" visit_i128(1) deserialize_f32 "f32" visit_f32(1.0)
        deserialize_u64 "u64" visit_u64(1) deserialize_u128 "u128" visit_u128(1) deserialize_f64 "f64" visit_f64(1.0)
        deserialize_bool "bool" visit_bool(true) deserialize_char "char" visit_char('1')
        deserialize_unit "unit" visit_unit() deserialize_ignored_any "any" visit_unit()
    }

    guessed! {
        deserialize_str "str" |guess, visitor| visitor.visit_str(guess.pick(&TEXTS)?);
        deserialize_string "str" |guess, visitor| visitor.visit_str(guess.pick(&TEXTS)?);
        deserialize_bytes "bytes" |guess, visitor| visitor.visit_bytes(&vec![1; guess.pick(&BYTE_LENS)?]);
        deserialize_byte_buf "bytes" |guess, visitor| visitor.visit_bytes(&vec![1; guess.pick(&BYTE_LENS)?]);
    }

    fn deserialize_any<V: Visitor<'de>>(self, visitor: V) -> WalkResult<V::Value> {
        self.enter(ANY, type_name::<V>(), &[], 0)?;
        if let (Some([]), WalkGoal::Reject) = (self.path, &self.walks.goal) {
            self.walks.note(|findings| findings.is_done = true);
            return reject(visitor);
        }
        self.walks.guess::<V>().deserialize_any(visitor)
    }

    fn deserialize_identifier<V: Visitor<'de>>(self, visitor: V) -> WalkResult<V::Value> {
        self.enter("identifier", "", &[], 0)?;
        visitor.visit_u64(self.walks.variant)
    }

    fn deserialize_unit_struct<V: Visitor<'de>>(self, _: &str, visitor: V) -> WalkResult<V::Value> {
        self.deserialize_unit(visitor)
    }

    /// Both encodings store a newtype like its contents.
    fn deserialize_newtype_struct<V: Visitor<'de>>(self, _: &str, visitor: V) -> WalkResult<V::Value> {
        if self.level > LEVELS_MAX {
            return Err(WalkEnd::Other);
        }
        visitor.visit_newtype_struct(Walker { level: self.level + 1, ..self })
    }

    fn deserialize_option<V: Visitor<'de>>(self, visitor: V) -> WalkResult<V::Value> {
        match self.enter("option", type_name::<V>(), &[], 1)? {
            Some(_) => visitor.visit_some(self.part(0)),
            None => visitor.visit_none(),
        }
    }

    fn deserialize_seq<V: Visitor<'de>>(self, visitor: V) -> WalkResult<V::Value> {
        let is_set = type_name::<V::Value>().split('<').next().is_some_and(|name| name.ends_with("Set"));
        let step = self.enter(if is_set { "set" } else { "list" }, type_name::<V>(), &[], 1)?;
        visitor.visit_seq(self.parts(step.map_or(0, |_| 1)))
    }

    fn deserialize_map<V: Visitor<'de>>(self, visitor: V) -> WalkResult<V::Value> {
        match self.enter("map", type_name::<V>(), &[], 2)? {
            Some(_) => visitor.visit_map(self.parts(2)),
            None => Guess { choice: 0, variants: &[], ..self.walks.guess::<V>() }.deserialize_any(visitor),
        }
    }

    fn deserialize_tuple<V: Visitor<'de>>(self, len: usize, visitor: V) -> WalkResult<V::Value> {
        self.tuple(type_name::<V>(), len, visitor)
    }

    fn deserialize_tuple_struct<V: Visitor<'de>>(self, _: &str, len: usize, visitor: V) -> WalkResult<V::Value> {
        self.tuple(type_name::<V>(), len, visitor)
    }

    fn deserialize_struct<V: Visitor<'de>>(self, _: &str, names: Names, visitor: V) -> WalkResult<V::Value> {
        self.fields(type_name::<V>(), names, visitor)
    }

    fn deserialize_enum<V: Visitor<'de>>(self, _: &str, names: Names, visitor: V) -> WalkResult<V::Value> {
        let step = match self.enter("enum", type_name::<V>(), names, names.len())? {
            Some(step) => step,
            None => {
                self.walks.last_enum.set(Some(type_name::<V>()));
                PathStep { position: 0, name: self.walks.guess::<V>().pick(names)? }
            }
        };
        visitor.visit_enum(WalkedVariant(self, step))
    }

    fn is_human_readable(&self) -> bool {
        self.walks.is_json
    }
}

/// The elements of a list or tuple, a key and a value, or fields with `names`.
struct WalkedParts<'w> {
    of: Walker<'w>,
    positions: std::ops::Range<usize>,
    names: Vec<&'static str>,
}

impl<'de> de::SeqAccess<'de> for WalkedParts<'_> {
    type Error = WalkEnd;

    fn next_element_seed<S: DeserializeSeed<'de>>(&mut self, seed: S) -> WalkResult<Option<S::Value>> {
        if self.positions.is_empty() {
            return Ok(None);
        }
        let element = seed.deserialize(self.of.part(self.positions.start))?;
        self.positions.start += 1;
        Ok(Some(element))
    }
}

impl<'de> de::MapAccess<'de> for WalkedParts<'_> {
    type Error = WalkEnd;

    fn next_key_seed<S: DeserializeSeed<'de>>(&mut self, seed: S) -> WalkResult<Option<S::Value>> {
        match self.names.pop() {
            Some(name) => self.of.name(name, seed).map(Some),
            None => de::SeqAccess::next_element_seed(self, seed),
        }
    }

    fn next_value_seed<S: DeserializeSeed<'de>>(&mut self, seed: S) -> WalkResult<S::Value> {
        de::SeqAccess::next_element_seed(self, seed)?.ok_or(WalkEnd::Other)
    }

    fn next_entry_seed<K, V>(&mut self, key: K, value: V) -> WalkResult<Option<(K::Value, V::Value)>>
    where
        K: DeserializeSeed<'de>,
        V: DeserializeSeed<'de>,
    {
        // A map's value is reached before its key, which may reject all made-up values.
        if self.names.is_empty() && self.positions == (0..2) && self.of.part(1).path.is_some() {
            self.positions.start = 2;
            let value = value.deserialize(self.of.part(1))?;
            return Ok(Some((key.deserialize(self.of.part(0))?, value)));
        }
        self.next_key_seed(key)?.map(|key| Ok((key, self.next_value_seed(value)?))).transpose()
    }
}

struct WalkedVariant<'w>(Walker<'w>, PathStep);

impl<'de, 'w> de::EnumAccess<'de> for WalkedVariant<'w> {
    type Error = WalkEnd;
    type Variant = Walker<'w>;

    fn variant_seed<S: DeserializeSeed<'de>>(self, seed: S) -> WalkResult<(S::Value, Walker<'w>)> {
        Ok((self.0.name(self.1.name, seed)?, self.0.part(self.1.position)))
    }
}

impl<'de> de::VariantAccess<'de> for Walker<'_> {
    type Error = WalkEnd;

    fn unit_variant(self) -> WalkResult<()> {
        self.enter("unit", "", &[], 0).map(drop)
    }

    fn newtype_variant_seed<S: DeserializeSeed<'de>>(self, seed: S) -> WalkResult<S::Value> {
        seed.deserialize(self)
    }

    fn tuple_variant<V: Visitor<'de>>(self, len: usize, visitor: V) -> WalkResult<V::Value> {
        self.tuple("", len, visitor)
    }

    fn struct_variant<V: Visitor<'de>>(self, names: Names, visitor: V) -> WalkResult<V::Value> {
        self.fields("", names, visitor)
    }
}
