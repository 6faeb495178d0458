//! A hash of everything that a value passes to serde, to compare two values whose type need not be `PartialEq`.
//!
//! The order within lists and maps is ignored, because two equal hash sets may iterate in different orders.
//! Fingerprints are never stored.

use super::written::{PartStep, PartTrail};
use super::{LEVELS_MAX, SerdeFormat};
use serde::ser::{self, Serialize, Serializer};
use std::any::type_name;
use std::cell::RefCell;
use std::hash::{BuildHasher, Hash};

/// The fingerprint of a value, or why the format cannot hold the value. The `trail` is told of each part.
pub(super) fn of<T: Serialize>(
    value: &T,
    format: SerdeFormat,
    trail: Option<&RefCell<PartTrail<'_>>>,
) -> Result<u64, String> {
    value.serialize(Fingerprinter { format, level: 0, trail, of_type: 0, way: 0 }).map_err(|e| e.0)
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
struct Fingerprinter<'t, 'e> {
    format: SerdeFormat,
    level: u32,
    trail: Option<&'t RefCell<PartTrail<'e>>>,
    /// If there is a trail, these identify the type of this part, and the way to it.
    of_type: u64,
    way: u64,
}

impl<'t, 'e> Fingerprinter<'t, 'e> {
    /// Begins hashing a compound value, one nesting level deeper.
    fn parts(self, kind: impl Hash, variant: Option<&'static str>) -> Result<HashedParts<'t, 'e>, Unstorable> {
        if self.level == LEVELS_MAX {
            return Err(Unstorable(format!("it has more than {LEVELS_MAX} levels; store its parts in a flat list")));
        }
        let (each, kind) = (Fingerprinter { level: self.level + 1, ..self }, hash(kind));
        Ok(HashedParts { each, kind, tag: 0, variant, hash: kind, len: 0, key: 0, step: None, is_flat: false })
    }

    /// Hashes a value that JSON writes like its contents.
    fn around<T: Serialize + ?Sized>(self, kind: impl Hash, value: &T) -> Fingerprint {
        let parts = self.parts(kind, None)?;
        Ok(hash((parts.hash, value.serialize(parts.each)?)))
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
    ($($method:ident($($argument:ident: $type:ty),*) $variant:expr;)*) => {$(
        fn $method(self, $($argument: $type,)* _len: usize) -> Result<HashedParts<'t, 'e>, Unstorable> {
            self.parts((stringify!($method), $($argument),*), $variant)
        }
    )*};
}

impl<'t, 'e> Serializer for Fingerprinter<'t, 'e> {
    type Ok = u64;
    type Error = Unstorable;
    type SerializeSeq = HashedParts<'t, 'e>;
    type SerializeMap = HashedParts<'t, 'e>;
    type SerializeTuple = HashedParts<'t, 'e>;
    type SerializeStruct = HashedParts<'t, 'e>;
    type SerializeTupleStruct = HashedParts<'t, 'e>;
    type SerializeTupleVariant = HashedParts<'t, 'e>;
    type SerializeStructVariant = HashedParts<'t, 'e>;

    without_parts! {
        serialize_i8(n: i8) serialize_i16(n: i16) serialize_i32(n: i32) serialize_i64(n: i64) serialize_i128(n: i128)
        serialize_u8(n: u8) serialize_u16(n: u16) serialize_u32(n: u32) serialize_u64(n: u64) serialize_u128(n: u128)
        serialize_bool(value: bool) serialize_char(value: char) serialize_str(text: &str) serialize_bytes(bytes: &[u8])
        serialize_none() serialize_unit() serialize_unit_struct(name: &'static str)
        serialize_unit_variant(name: &'static str, index: u32, variant: &'static str)
    }

    with_parts! {
        serialize_tuple() None;
        serialize_struct(name: &'static str) None;
        serialize_tuple_struct(name: &'static str) None;
        serialize_tuple_variant(name: &'static str, index: u32, variant: &'static str) Some(variant);
        serialize_struct_variant(name: &'static str, index: u32, variant: &'static str) Some(variant);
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
        variant: &'static str,
        value: &T,
    ) -> Fingerprint {
        let mut parts = self.parts(("variant", name, index), None)?;
        parts.in_order(|| PartStep::Name(variant.into()), value)?;
        Ok(parts.hash)
    }

    fn serialize_seq(self, _len: Option<usize>) -> Result<HashedParts<'t, 'e>, Unstorable> {
        self.parts("list", None)
    }

    fn serialize_map(self, len: Option<usize>) -> Result<HashedParts<'t, 'e>, Unstorable> {
        if self.format == SerdeFormat::Postcard && len.is_none() {
            return Err(Unstorable("postcard cannot write `flatten`, or a map of unknown length; use `Json`".into()));
        }
        Ok(HashedParts { is_flat: len.is_none(), ..self.parts("map", None)? })
    }

    fn is_human_readable(&self) -> bool {
        self.format == SerdeFormat::Json
    }
}

struct HashedParts<'t, 'e> {
    each: Fingerprinter<'t, 'e>,
    kind: u64,
    /// The fingerprint of the `tag` of an enum, once that has passed.
    tag: u64,
    /// JSON puts the parts of a variant under its name.
    variant: Option<&'static str>,
    hash: u64,
    len: usize,
    /// The fingerprint of the map key whose value comes next, and the step to that value if there is a trail.
    key: u64,
    step: Option<PartStep>,
    /// Whether it is a map of unknown length, as `flatten` writes it.
    is_flat: bool,
}

impl HashedParts<'_, '_> {
    fn in_order<T: Serialize + ?Sized>(&mut self, step: impl FnOnce() -> PartStep, part: &T) -> Result<(), Unstorable> {
        self.hash = hash((self.hash, self.part(step, Some(self.len), part)?));
        Ok(())
    }

    fn in_any_order<T: Serialize + ?Sized>(
        &mut self,
        step: impl FnOnce() -> PartStep,
        part: &T,
    ) -> Result<(), Unstorable> {
        self.hash = self.hash.wrapping_add(hash((self.key, self.part(step, None, part)?)));
        Ok(())
    }

    /// Hashes the next part. `position` is given if it tells the part from the others in its type.
    fn part<T: Serialize + ?Sized>(
        &mut self,
        step: impl FnOnce() -> PartStep,
        position: Option<usize>,
        part: &T,
    ) -> Fingerprint {
        self.len += 1;
        let Some(trail) = self.each.trail else { return part.serialize(self.each) };
        let (of_type, len) = (hash(type_name::<T>()), trail.borrow().path.len());
        let way = self.enter(&mut trail.borrow_mut(), step(), position, of_type);
        let fingerprint = part.serialize(Fingerprinter { of_type, way, ..self.each });
        trail.borrow_mut().path.truncate(len);
        // Serde passes the `tag` of an enum as a `str`.
        if let (Ok(tag), "str") = (&fingerprint, type_name::<T>()) {
            self.tag = *tag;
        }
        fingerprint
    }

    /// Leads the trail to a part, and returns the way to it.
    fn enter(&mut self, trail: &mut PartTrail<'_>, step: PartStep, position: Option<usize>, of_type: u64) -> u64 {
        let name = if let PartStep::Name(name) = &step { Some(name) } else { None };
        let typed = hash((self.each.of_type, self.kind, position, of_type));
        let field = hash((typed, self.tag, name));
        let way = hash((self.each.way, field));
        // The fields before a part tell apart the variants of an `untagged` enum.
        if name.is_some() {
            self.each.way = way;
        }
        trail.path.extend(self.variant.map(|variant| PartStep::Name(variant.into())));
        trail.path.push(step);
        trail.pass(typed, field, way);
        way
    }
}

macro_rules! roles {
    ($($role:ident { $($methods:tt)* })*) => {$(
        impl ser::$role for HashedParts<'_, '_> {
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
            let index = self.len;
            self.$add(|| PartStep::Index(index), part)
        }
    };
}

macro_rules! named {
    () => {
        fn serialize_field<T: Serialize + ?Sized>(&mut self, name: &'static str, part: &T) -> Result<(), Unstorable> {
            self.hash = hash((self.hash, name));
            self.in_order(|| PartStep::Name(name.into()), part)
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
        fn serialize_value<T: Serialize + ?Sized>(&mut self, part: &T) -> Result<(), Unstorable> {
            let step = self.step.take();
            self.in_any_order(|| step.unwrap_or(PartStep::Index(0)), part)
        }

        fn serialize_key<T: Serialize + ?Sized>(&mut self, key: &T) -> Result<(), Unstorable> {
            self.key = key.serialize(Fingerprinter { trail: None, ..self.each })?;
            self.step = self.each.trail.map(|_| PartStep::of_key(key, self.is_flat));
            Ok(())
        }
    }
}
