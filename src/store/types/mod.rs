//! The types of keys and values, and typed table declarations.

mod arguments;
mod basic;
mod compound;
mod encoding;
#[cfg(feature = "cli")]
pub mod named;
#[cfg(feature = "serde")]
pub(crate) mod serialized;
#[cfg(any(feature = "serde", feature = "cli"))]
pub(crate) mod shape;
#[cfg(test)]
mod tests;

pub use arguments::{AsValue, KeyPrefix, KeyRange, Updatable};
pub(crate) use arguments::{key_bytes, prefix_range, value_bytes};
#[cfg(feature = "redb")]
pub(crate) use encoding::encode_pair;
pub use encoding::{DecodeError, Decoder, EncodeError, Encoder};
pub(crate) use encoding::{
    decode, decode_again, decode_key, decode_value, encode_value_by, internal_key, internal_prefix, internal_value,
    prefix_end,
};

use std::borrow::Cow;
use std::fmt;
use std::marker::PhantomData;

/// The name of the type of JSON values.
const JSON: &str = "quorate::Json";

/// A type that a table can hold as values, and as keys if it is a [`Key`] as well.
///
/// | Type | Read back |
/// |---|---|
/// | `()`, `bool`, `char`, `u8` to `u128`, `i8` to `i128`, `f32`, `f64`, `Uuid`, `SystemTime` | as itself |
/// | `&str`, `&[u8]` | borrowed from the page, without a copy |
/// | `String`, `Vec<u8>` | as a copy |
/// | `Option<T>`, `Vec<T>`, `[T; N]`, tuples of up to eight types | as itself, with its parts as above |
/// | `Json<T>`, `Postcard<T>` (feature `serde`; values only) | as a `T` |
///
/// `String` is stored like `&str`, and `Vec<u8>` like `&[u8]`: a table can be opened with either. `usize` is missing because
/// its size differs between machines: use `u64`.
///
/// # A type of your own
///
/// Store your type as an existing one, usually a tuple:
///
/// ```
/// use quorate::{DecodeError, Decoder, Encoder, Key, Table, Value};
/// use std::borrow::Cow;
///
/// struct Version {
///     major: u32,
///     minor: u32,
///     label: String,
/// }
///
/// impl Value for Version {
///     type SelfType<'a> = Version;
///
///     fn type_name() -> Cow<'static, str> {
///         "my-program::Version".into()
///     }
///
///     fn encode(version: &Version, to: Encoder<'_>) {
///         <(u32, u32, &str)>::encode(&(version.major, version.minor, &version.label), to);
///     }
///
///     fn decode(from: Decoder<'_, '_>) -> Result<Version, DecodeError> {
///         let (major, minor, label) = <(u32, u32, String)>::decode(from)?;
///         Ok(Version { major, minor, label })
///     }
/// }
///
/// // Versions are in order of their major numbers, then of their minor numbers.
/// impl Key for Version {}
///
/// const RELEASES: Table<Version, &str> = Table::new("releases");
/// ```
#[diagnostic::on_unimplemented(
    note = "for a type with `Serialize` and `Deserialize`, write `Json<{Self}>` or `Postcard<{Self}>` (feature `serde`)"
)]
pub trait Value: 'static {
    /// The type with references that live for `'a`: `&'a str` for `&str`, and the type itself if it has none.
    type SelfType<'a>;

    /// The type name that is stored with a table. Opening the table with a type of another name fails, so the name must
    /// stay the same for as long as the bytes keep their meaning. Start it with the name of your program or crate.
    fn type_name() -> Cow<'static, str>;

    /// Writes the value, or refuses it with [`Encoder::fail`].
    fn encode(value: &Self::SelfType<'_>, to: Encoder<'_>);

    /// Reads what [`encode`](Self::encode) has written. Bytes that cannot be a value of the type are an error.
    fn decode<'a>(from: Decoder<'_, 'a>) -> Result<Self::SelfType<'a>, DecodeError>;

    /// Whether the type is `Json` or `Postcard`, or contains one.
    #[doc(hidden)]
    const HAS_SHAPE: bool = false;

    /// The serde types in the value, in order.
    #[doc(hidden)]
    #[cfg(feature = "serde")]
    fn serde_types() -> Vec<serialized::SerdeType> {
        Vec::new()
    }

    /// Writes an array. Only `u8` overrides this, with a faster version.
    #[doc(hidden)]
    fn encode_array(array: &[Self::SelfType<'_>], mut to: Encoder<'_>) {
        for (n, item) in (1..).zip(array) {
            Self::encode(item, to.item(n == array.len()));
        }
    }

    /// Reads an array.
    #[doc(hidden)]
    fn decode_array<'a, const N: usize>(mut from: Decoder<'_, 'a>) -> Result<[Self::SelfType<'a>; N], DecodeError> {
        let items: Result<Vec<_>, _> = (1..=N).map(|n| Self::decode(from.item(n == N))).collect();
        items?.try_into().map_err(|_| DecodeError::new("an array has the wrong length"))
    }

    /// Writes a list. Bytes are written like text.
    #[doc(hidden)]
    fn encode_list(list: &[Self::SelfType<'_>], to: Encoder<'_>) {
        to.list(list.iter(), |item, to| Self::encode(item, to));
    }

    /// Reads a list.
    #[doc(hidden)]
    fn decode_list<'a>(from: Decoder<'_, 'a>) -> Result<Vec<Self::SelfType<'a>>, DecodeError> {
        from.list(|from| Self::decode(from))
    }
}

/// A type that a table can use for its keys.
///
/// Keys are in the order of their encoded bytes. For all types of [`Value`]'s list that is the order of the type itself:
/// numbers by value, text and bytes lexicographically, tuples, arrays and lists element by element, `None` before `Some`.
/// Floating-point numbers are in the order of [`f64::total_cmp`], so `-0.0` and `0.0` are two keys. A type of your own has
/// the order of the type that it is stored as.
#[diagnostic::on_unimplemented(
    note = "keys must be ordered: use a number, a string, or a tuple of the fields that identify the entry"
)]
pub trait Key: Value {}

/// A table's name and types.
///
/// ```
/// use quorate::Table;
///
/// const USERS: Table<u64, &str> = Table::new("users");
/// // A set has no values.
/// const ADMINS: Table<u64, ()> = Table::new("admins");
/// // Several values for a key (a multimap) are a set of pairs.
/// const GROUPS: Table<(&str, u64), ()> = Table::new("groups");
/// ```
pub struct Table<'a, K, V> {
    name: &'a str,
    /// The type names that are stored with the table, if they differ from the names of `K` and `V`.
    stored_types: Option<[&'a str; 2]>,
    types: PhantomData<fn() -> (K, V)>,
}

impl<'a, K: Key, V: Value> Table<'a, K, V> {
    /// Declares a table. Nothing is looked up or created yet.
    pub const fn new(name: &'a str) -> Table<'a, K, V> {
        Table { name, stored_types: None, types: PhantomData }
    }

    /// Declares a table whose stored type names differ from those of `K` and `V`, for example because a type was renamed. For
    /// programs that copy tables of any types, `K` and `V` can be bytes, which gives access to the raw encoding. See
    /// [`TableInfo`](crate::TableInfo).
    pub const fn with_types(name: &'a str, [key, value]: [&'a str; 2]) -> Table<'a, K, V> {
        Table { name, stored_types: Some([key, value]), types: PhantomData }
    }

    /// The table's name.
    pub const fn name(&self) -> &'a str {
        self.name
    }

    /// The type names of the keys and values, as they are stored with the table.
    pub(crate) fn types(&self) -> [String; 2] {
        match self.stored_types {
            Some(names) => names.map(String::from),
            None => [K::type_name().into(), V::type_name().into()],
        }
    }

    /// Whether the declared types match a table's stored type names.
    pub(crate) fn has_types(&self, stored: &[String; 2]) -> bool {
        match self.stored_types {
            Some(names) => *stored == names,
            None => stored[0] == K::type_name() && stored[1] == V::type_name(),
        }
    }
}

impl<K, V> Clone for Table<'_, K, V> {
    fn clone(&self) -> Self {
        *self
    }
}

impl<K, V> Copy for Table<'_, K, V> {}

impl<K: Key, V: Value> fmt::Debug for Table<'_, K, V> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let [key, value] = self.types();
        write!(f, "Table<{key}, {value}>({:?})", self.name)
    }
}
