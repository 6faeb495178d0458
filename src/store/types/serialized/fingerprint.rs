//! A hash of everything that a value passes to serde, to compare two values whose type need not be `PartialEq`.
//!
//! The order within lists and maps is ignored, because two equal hash sets may iterate in different orders.
//! Fingerprints are never stored.

use super::{LEVELS_MAX, SerdeFormat};
use serde::ser::{self, Serialize, Serializer};
use std::hash::{BuildHasher, Hash};

/// The fingerprint of a value, or why the format cannot hold the value.
pub(super) fn of<T: Serialize>(value: &T, format: SerdeFormat) -> Result<u64, String> {
    value.serialize(Fingerprinter { format, level: 0 }).map_err(|e| e.0)
}

fn hash(of: impl Hash) -> u64 {
    foldhash::quality::FixedState::default().hash_one(of)
}

#[derive(Debug, thiserror::Error)]
#[error("{0}")]
struct Unstorable(String);

impl ser::Error for Unstorable {
    fn custom<T: std::fmt::Display>(why: T) -> Unstorable {
        Unstorable(why.to_string())
    }
}

type Fingerprint = Result<u64, Unstorable>;

#[derive(Clone, Copy)]
struct Fingerprinter {
    format: SerdeFormat,
    level: u32,
}

impl Fingerprinter {
    /// Begins hashing a compound value, one nesting level deeper.
    fn parts(self, kind: impl Hash) -> Result<HashedParts, Unstorable> {
        if self.level == LEVELS_MAX {
            return Err(Unstorable(format!("it has more than {LEVELS_MAX} levels; store its parts in a flat list")));
        }
        Ok(HashedParts { each: Fingerprinter { level: self.level + 1, ..self }, hash: hash(kind), key: 0 })
    }

    fn around<T: Serialize + ?Sized>(self, kind: impl Hash, value: &T) -> Fingerprint {
        let mut parts = self.parts(kind)?;
        parts.in_order(value)?;
        Ok(parts.hash)
    }

    fn float(self, number: f64, bits: impl Hash) -> Fingerprint {
        if self.format == SerdeFormat::Json && !number.is_finite() {
            return Err(Unstorable(format!("JSON cannot represent {number}; use `None` instead, or `Postcard`")));
        }
        Ok(hash(bits))
    }
}

macro_rules! without_parts {
    ($($method:ident($($argument:ident: $type:ty),*))*) => {$(
        fn $method(self, $($argument: $type),*) -> Fingerprint {
            Ok(hash((stringify!($method), $($argument),*)))
        }
    )*};
}

macro_rules! with_parts {
    ($($method:ident($($argument:ident: $type:ty),*))*) => {$(
        fn $method(self, $($argument: $type,)* _len: usize) -> Result<HashedParts, Unstorable> {
            self.parts((stringify!($method), $($argument),*))
        }
    )*};
}

impl Serializer for Fingerprinter {
    type Ok = u64;
    type Error = Unstorable;
    type SerializeSeq = HashedParts;
    type SerializeMap = HashedParts;
    type SerializeTuple = HashedParts;
    type SerializeStruct = HashedParts;
    type SerializeTupleStruct = HashedParts;
    type SerializeTupleVariant = HashedParts;
    type SerializeStructVariant = HashedParts;

    without_parts! {
        serialize_i8(n: i8) serialize_i16(n: i16) serialize_i32(n: i32) serialize_i64(n: i64) serialize_i128(n: i128)
        serialize_u8(n: u8) serialize_u16(n: u16) serialize_u32(n: u32) serialize_u64(n: u64) serialize_u128(n: u128)
        serialize_bool(value: bool) serialize_char(value: char) serialize_str(text: &str) serialize_bytes(bytes: &[u8])
        serialize_none() serialize_unit() serialize_unit_struct(name: &'static str)
        serialize_unit_variant(name: &'static str, index: u32, variant: &'static str)
    }

    with_parts! {
        serialize_tuple()
        serialize_struct(name: &'static str)
        serialize_tuple_struct(name: &'static str)
        serialize_tuple_variant(name: &'static str, index: u32, variant: &'static str)
        serialize_struct_variant(name: &'static str, index: u32, variant: &'static str)
    }

    fn serialize_f32(self, number: f32) -> Fingerprint {
        self.float(number.into(), ("f32", number.to_bits()))
    }

    fn serialize_f64(self, number: f64) -> Fingerprint {
        self.float(number, ("f64", number.to_bits()))
    }

    fn serialize_some<T: Serialize + ?Sized>(self, value: &T) -> Fingerprint {
        self.around("some", value)
    }

    fn serialize_newtype_struct<T: Serialize + ?Sized>(self, name: &'static str, value: &T) -> Fingerprint {
        self.around(("newtype", name), value)
    }

    fn serialize_newtype_variant<T: Serialize + ?Sized>(
        self,
        name: &'static str,
        index: u32,
        _variant: &'static str,
        value: &T,
    ) -> Fingerprint {
        self.around(("variant", name, index), value)
    }

    fn serialize_seq(self, _len: Option<usize>) -> Result<HashedParts, Unstorable> {
        self.parts("list")
    }

    fn serialize_map(self, len: Option<usize>) -> Result<HashedParts, Unstorable> {
        if self.format == SerdeFormat::Postcard && len.is_none() {
            return Err(Unstorable("postcard cannot write `flatten`, or a map of unknown length; use `Json`".into()));
        }
        self.parts("map")
    }

    fn is_human_readable(&self) -> bool {
        self.format == SerdeFormat::Json
    }
}

struct HashedParts {
    each: Fingerprinter,
    hash: u64,
    /// The fingerprint of the map key whose value comes next.
    key: u64,
}

impl HashedParts {
    fn in_order<T: Serialize + ?Sized>(&mut self, part: &T) -> Result<(), Unstorable> {
        self.hash = hash((self.hash, part.serialize(self.each)?));
        Ok(())
    }

    fn in_any_order<T: Serialize + ?Sized>(&mut self, part: &T) -> Result<(), Unstorable> {
        self.hash = self.hash.wrapping_add(hash((self.key, part.serialize(self.each)?)));
        Ok(())
    }
}

macro_rules! roles {
    ($($role:ident { $($methods:tt)* })*) => {$(
        impl ser::$role for HashedParts {
            type Ok = u64;
            type Error = Unstorable;

            $($methods)*

            fn end(self) -> Fingerprint {
                Ok(self.hash)
            }
        }
    )*};
}

macro_rules! unnamed {
    ($method:ident, $add:ident) => {
        fn $method<T: Serialize + ?Sized>(&mut self, part: &T) -> Result<(), Unstorable> {
            self.$add(part)
        }
    };
}

macro_rules! named {
    () => {
        fn serialize_field<T: Serialize + ?Sized>(&mut self, name: &'static str, part: &T) -> Result<(), Unstorable> {
            self.hash = hash((self.hash, name));
            self.in_order(part)
        }

        fn skip_field(&mut self, name: &'static str) -> Result<(), Unstorable> {
            match self.each.format {
                SerdeFormat::Json => Ok(()),
                SerdeFormat::Postcard => Err(Unstorable(format!(
                    "postcard cannot omit the field `{name}`; remove its `skip_serializing_if`, or use `Json`"
                ))),
            }
        }
    };
}

roles! {
    SerializeSeq { unnamed!(serialize_element, in_any_order); }
    SerializeTuple { unnamed!(serialize_element, in_order); }
    SerializeTupleStruct { unnamed!(serialize_field, in_order); }
    SerializeTupleVariant { unnamed!(serialize_field, in_order); }
    SerializeStruct { named!(); }
    SerializeStructVariant { named!(); }
    SerializeMap {
        unnamed!(serialize_value, in_any_order);

        fn serialize_key<T: Serialize + ?Sized>(&mut self, key: &T) -> Result<(), Unstorable> {
            self.key = key.serialize(self.each)?;
            Ok(())
        }
    }
}
