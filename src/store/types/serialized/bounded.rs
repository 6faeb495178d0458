//! Deserializes postcard with limits on nesting and on the number of elements.
//!
//! Postcard has no limits of its own. A few bytes of the wrong type can claim a list of 2^60 empty items, and a longer
//! input can nest a recursive type until the stack overflows.

use super::LEVELS_MAX;
use postcard::{DecodeError, DeserializerError};
use serde::de::{self, DeserializeOwned, DeserializeSeed, Deserializer};
use serde::de::{EnumAccess, MapAccess, SeqAccess, VariantAccess, Visitor};
use std::cell::Cell;
use std::fmt;

/// The maximum number of zero-sized elements in a value.
const EMPTY_PARTS_MAX: u64 = 1 << 20;

/// Deserializes a value that must use up all of `bytes`.
pub(super) fn read<T: DeserializeOwned>(bytes: &[u8]) -> Result<T, String> {
    // Limit the number of elements that the input may decode to. Each input byte belongs to at most one element per
    // nesting level, so valid input has at most `bytes.len() * LEVELS_MAX` non-empty elements.
    let parts = Cell::new(EMPTY_PARTS_MAX + bytes.len() as u64 * u64::from(LEVELS_MAX));
    let mut from = postcard::Deserializer::from_bytes(bytes);
    let value = T::deserialize(Bounded { inner: &mut from, level: 0, parts: &parts }).map_err(explain)?;
    match from.finalize() {
        Ok([]) => Ok(value),
        _ => Err("bytes are left over".into()),
    }
}

fn explain<P, F>(error: DeserializerError<P, F>) -> String {
    use DeserializerError::{Custom, Decode, UnsupportedDeserAny, UnsupportedDeserIdent, UnsupportedDeserIgnoredAny};
    match error {
        UnsupportedDeserAny | UnsupportedDeserIdent | UnsupportedDeserIgnoredAny => {
            "postcard cannot read `untagged`, `tag`, `flatten`, or a type that accepts any value".into()
        }
        Decode(DecodeError::Pop(_)) => "the bytes end too early".into(),
        Custom(error) => error.message().unwrap_or_default().into(),
        other => format!("the bytes do not fit the type ({other})"),
    }
}

/// Sits between postcard and the type being deserialized, and counts nesting levels and elements. It wraps each of
/// serde's deserialization traits.
struct Bounded<'a, X> {
    inner: X,
    level: u32,
    /// How many more elements the deserializer may read before it fails.
    parts: &'a Cell<u64>,
}

impl<'a, X> Bounded<'a, X> {
    fn wrap<Y>(&self, inner: Y) -> Bounded<'a, Y> {
        Bounded { inner, level: self.level, parts: self.parts }
    }

    fn deeper<Y, E: de::Error>(&self, inner: Y) -> Result<Bounded<'a, Y>, E> {
        if self.level == LEVELS_MAX {
            return Err(E::custom("it has more than 256 levels"));
        }
        Ok(Bounded { level: self.level + 1, ..self.wrap(inner) })
    }

    fn part<Y, E: de::Error>(&self, inner: Y) -> Result<Bounded<'a, Y>, E> {
        let left = self.parts.get().checked_sub(1);
        self.parts.set(left.ok_or_else(|| E::custom("it has too many zero-sized elements"))?);
        Ok(self.wrap(inner))
    }
}

macro_rules! without_parts {
    ($($method:ident)*) => {$(
        fn $method<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, X::Error> {
            self.inner.$method(visitor)
        }
    )*};
}

macro_rules! with_parts {
    ($($method:ident($($argument:ident: $type:ty),*))*) => {$(
        fn $method<V: Visitor<'de>>(self, $($argument: $type,)* visitor: V) -> Result<V::Value, X::Error> {
            let visitor = self.wrap(visitor);
            self.inner.$method($($argument,)* visitor)
        }
    )*};
}

impl<'de, X: Deserializer<'de>> Deserializer<'de> for Bounded<'_, X> {
    type Error = X::Error;

    without_parts! {
        deserialize_any deserialize_ignored_any deserialize_identifier deserialize_unit deserialize_bool
        deserialize_i8 deserialize_i16 deserialize_i32 deserialize_i64 deserialize_i128 deserialize_f32
        deserialize_u8 deserialize_u16 deserialize_u32 deserialize_u64 deserialize_u128 deserialize_f64
        deserialize_char deserialize_str deserialize_string deserialize_bytes deserialize_byte_buf
    }

    with_parts! {
        deserialize_option()
        deserialize_seq()
        deserialize_map()
        deserialize_tuple(len: usize)
        deserialize_unit_struct(name: &'static str)
        deserialize_newtype_struct(name: &'static str)
        deserialize_tuple_struct(name: &'static str, len: usize)
        deserialize_struct(name: &'static str, fields: &'static [&'static str])
        deserialize_enum(name: &'static str, variants: &'static [&'static str])
    }

    fn is_human_readable(&self) -> bool {
        self.inner.is_human_readable()
    }
}

macro_rules! one_level_down {
    ($($method:ident($role:ident))*) => {$(
        fn $method<Y: $role<'de>>(self, parts: Y) -> Result<X::Value, Y::Error> {
            let parts = self.deeper::<Y, Y::Error>(parts)?;
            self.inner.$method(parts)
        }
    )*};
}

/// Postcard calls only these visitor methods for compound types.
impl<'de, X: Visitor<'de>> Visitor<'de> for Bounded<'_, X> {
    type Value = X::Value;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.inner.expecting(f)
    }

    fn visit_none<E: de::Error>(self) -> Result<X::Value, E> {
        self.inner.visit_none()
    }

    fn visit_unit<E: de::Error>(self) -> Result<X::Value, E> {
        self.inner.visit_unit()
    }

    one_level_down! {
        visit_some(Deserializer)
        visit_newtype_struct(Deserializer)
        visit_seq(SeqAccess)
        visit_map(MapAccess)
    }

    fn visit_enum<Y: EnumAccess<'de>>(self, variant: Y) -> Result<X::Value, Y::Error> {
        let variant = self.wrap(variant);
        self.inner.visit_enum(variant)
    }
}

impl<'de, X: DeserializeSeed<'de>> DeserializeSeed<'de> for Bounded<'_, X> {
    type Value = X::Value;

    fn deserialize<D: Deserializer<'de>>(self, from: D) -> Result<X::Value, D::Error> {
        let from = self.wrap(from);
        self.inner.deserialize(from)
    }
}

impl<'de, X: SeqAccess<'de>> SeqAccess<'de> for Bounded<'_, X> {
    type Error = X::Error;

    fn next_element_seed<S: DeserializeSeed<'de>>(&mut self, seed: S) -> Result<Option<S::Value>, X::Error> {
        let seed = self.part::<S, X::Error>(seed)?;
        self.inner.next_element_seed(seed)
    }

    /// Postcard's size hint is safe to pass on: postcard gives no hint if a list claims more items than the input has
    /// bytes.
    fn size_hint(&self) -> Option<usize> {
        self.inner.size_hint()
    }
}

/// Gives no size hint for a map, because postcard's hint is whatever length the input claims, however large.
impl<'de, X: MapAccess<'de>> MapAccess<'de> for Bounded<'_, X> {
    type Error = X::Error;

    fn next_key_seed<S: DeserializeSeed<'de>>(&mut self, seed: S) -> Result<Option<S::Value>, X::Error> {
        let seed = self.part::<S, X::Error>(seed)?;
        self.inner.next_key_seed(seed)
    }

    fn next_value_seed<S: DeserializeSeed<'de>>(&mut self, seed: S) -> Result<S::Value, X::Error> {
        let seed = self.wrap(seed);
        self.inner.next_value_seed(seed)
    }
}

impl<'a, 'de, X: EnumAccess<'de>> EnumAccess<'de> for Bounded<'a, X> {
    type Error = X::Error;
    type Variant = Bounded<'a, X::Variant>;

    fn variant_seed<S: DeserializeSeed<'de>>(self, seed: S) -> Result<(S::Value, Self::Variant), X::Error> {
        let (tag, inner) = self.inner.variant_seed(seed)?;
        Ok((tag, Bounded { inner, level: self.level, parts: self.parts }))
    }
}

impl<'de, X: VariantAccess<'de>> VariantAccess<'de> for Bounded<'_, X> {
    type Error = X::Error;

    fn unit_variant(self) -> Result<(), X::Error> {
        self.inner.unit_variant()
    }

    fn newtype_variant_seed<S: DeserializeSeed<'de>>(self, seed: S) -> Result<S::Value, X::Error> {
        let seed = self.deeper::<S, X::Error>(seed)?;
        self.inner.newtype_variant_seed(seed)
    }

    fn tuple_variant<V: Visitor<'de>>(self, len: usize, visitor: V) -> Result<V::Value, X::Error> {
        let visitor = self.wrap(visitor);
        self.inner.tuple_variant(len, visitor)
    }

    fn struct_variant<V: Visitor<'de>>(self, names: &'static [&'static str], visitor: V) -> Result<V::Value, X::Error> {
        let visitor = self.wrap(visitor);
        self.inner.struct_variant(names, visitor)
    }
}
