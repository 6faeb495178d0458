//! Values of any type that serde can write: [`Json`] and [`Postcard`].
//!
//! Both encodings write some values that they cannot read, or that they read as other values. So each value is read
//! back before it is stored, and compared with the original by a fingerprint. A table also records the shape
//! of its type, so that a changed type cannot misread the stored values.

mod bounded;
mod fingerprint;
mod opaque;
mod redact;
#[cfg(test)]
mod tests;
mod trace;
mod untagged;
mod walker;
mod written;

pub use trace::SerdeType;
pub(crate) use written::generation;

use super::{DecodeError, Decoder, EncodeError, Encoder, JSON, Value};
use serde::Serialize;
use serde::de::DeserializeOwned;
use std::borrow::Cow;
use std::marker::PhantomData;

/// The maximum nesting depth of a value. Each struct, list, map, variant and `Some` is one level.
const LEVELS_MAX: u32 = 256;

/// Stores a `T` as JSON, which the command can show, and which lets the type gain and lose fields.
///
/// This type only selects the encoding: a `Table<u64, Json<User>>` accepts and returns a plain `User`. A value that
/// would not survive a round trip, such as NaN, is refused with [`StoreError::Encode`](crate::StoreError::Encode). The
/// manual's page "Your own types" has examples, and says how a type may change.
///
/// ```
/// # use quorate::{Json, Table};
/// # let store = quorate::Store::temporary()?;
/// #[derive(serde::Serialize, serde::Deserialize)]
/// struct User {
///     name: String,
/// }
/// const USERS: Table<u64, Json<User>> = Table::new("users");
///
/// store.insert(USERS, 7, User { name: "Ada".into() })?.wait()?;
/// assert_eq!(store.get(USERS, 7)?.unwrap().value().name, "Ada");
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
pub struct Json<T>(PhantomData<fn() -> T>);

/// Stores a `T` in the compact encoding of the `postcard` crate, which stores neither field names nor types.
///
/// This type only selects the encoding: a `Table<u64, Postcard<User>>` accepts and returns a plain `User`. A value that
/// would not survive a round trip, such as an `untagged` enum, is refused with
/// [`StoreError::Encode`](crate::StoreError::Encode). The manual's page "Your own types" has examples, and says how a
/// type may change.
pub struct Postcard<T>(PhantomData<fn() -> T>);

impl<T: Serialize + DeserializeOwned + 'static> Value for Json<T> {
    type SelfType<'a> = T;
    const HAS_SHAPE: bool = true;

    fn serde_types() -> Vec<SerdeType> {
        vec![SerdeType::of::<T>(SerdeFormat::Json)]
    }

    fn type_name() -> Cow<'static, str> {
        JSON.into()
    }

    fn encode(value: &T, to: Encoder<'_>) {
        SerdeFormat::Json.encode(value, to);
    }

    fn decode(from: Decoder<'_, '_>) -> Result<T, DecodeError> {
        SerdeFormat::Json.decode(from)
    }
}

impl<T: Serialize + DeserializeOwned + 'static> Value for Postcard<T> {
    type SelfType<'a> = T;
    const HAS_SHAPE: bool = true;

    fn serde_types() -> Vec<SerdeType> {
        vec![SerdeType::of::<T>(SerdeFormat::Postcard)]
    }

    fn type_name() -> Cow<'static, str> {
        "quorate::Postcard".into()
    }

    fn encode(value: &T, to: Encoder<'_>) {
        SerdeFormat::Postcard.encode(value, to);
    }

    fn decode(from: Decoder<'_, '_>) -> Result<T, DecodeError> {
        SerdeFormat::Postcard.decode(from)
    }
}

#[derive(Clone, Copy, PartialEq)]
enum SerdeFormat {
    Json,
    Postcard,
}

impl SerdeFormat {
    fn encode<T: Serialize + DeserializeOwned + 'static>(self, value: &T, to: Encoder<'_>) {
        match self.write_checked(value) {
            Ok(bytes) => to.variable(&bytes),
            Err(why) => to.fail(EncodeError::new(why)),
        }
    }

    fn decode<T: Serialize + DeserializeOwned + 'static>(self, from: Decoder<'_, '_>) -> Result<T, DecodeError> {
        let not_read = |why| DecodeError::new(format!("they do not match `{}`: {why}", std::any::type_name::<T>()));
        let is_checked = self == SerdeFormat::Json && !from.was_accepted();
        let bytes = from.variable()?;
        let value = self.read(bytes).map_err(not_read)?;
        if is_checked {
            opaque::check(bytes, &value).map_err(not_read)?;
        }
        Ok(value)
    }

    /// Serializes a value, and checks that it survives a round trip.
    fn write_checked<T: Serialize + DeserializeOwned + 'static>(self, value: &T) -> Result<Vec<u8>, String> {
        // Take the fingerprint first, because it rejects nesting that would overflow the stack.
        let before = match self {
            SerdeFormat::Json => written::fingerprint(value)?,
            SerdeFormat::Postcard => fingerprint::of(value, self, None)?,
        };
        let bytes = self.write(value)?;
        let decoded: T =
            self.read(&bytes).map_err(|why| format!("it cannot be read back: {why}; {}", self.remedy()))?;
        if fingerprint::of(&decoded, self, None)? == before {
            return Ok(bytes);
        }
        Err(match self {
            SerdeFormat::Json => "it would be read back as a different value, as `Some(None)` does, or a variant of \
                an `untagged` enum that looks like an earlier one; use a tagged enum, or `Postcard`"
                .into(),
            SerdeFormat::Postcard => format!("it would be read back as a different value; {}", self.remedy()),
        })
    }

    fn remedy(self) -> &'static str {
        match self {
            SerdeFormat::Json => {
                "nest it fewer than 128 levels deep, and make `Deserialize` accept what `Serialize` writes"
            }
            SerdeFormat::Postcard => "use `Json`, or make `Deserialize` read exactly what `Serialize` writes",
        }
    }

    fn write<T: Serialize>(self, value: &T) -> Result<Vec<u8>, String> {
        match self {
            SerdeFormat::Json => serde_json::to_vec(value).map_err(|e| {
                format!("{e}; JSON map keys must be strings or numbers: use a list of pairs, or `Postcard`")
            }),
            SerdeFormat::Postcard => postcard::to_vec(value).map_err(|e| match e {
                postcard::SerializerError::SeqLengthUnknown => {
                    "postcard cannot write a list of unknown length; use `Json`".into()
                }
                postcard::SerializerError::Custom(e) => {
                    format!("{}; {}", e.message().unwrap_or_default(), self.remedy())
                }
                e => format!("{e}; {}", self.remedy()),
            }),
        }
    }

    /// Deserializes a value. Fails if bytes are left over.
    fn read<T: DeserializeOwned>(self, bytes: &[u8]) -> Result<T, String> {
        match self {
            SerdeFormat::Json => serde_json::from_slice(bytes).map_err(|e| e.to_string()),
            SerdeFormat::Postcard => bounded::read(bytes),
        }
    }
}
