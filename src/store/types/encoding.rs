//! How the parts of keys and values are encoded and decoded.
//!
//! Fixed-length parts are concatenated. Text and bytes have a variable length. As the last part they are written
//! unchanged. If another part follows:
//!
//! - In a value their length comes first.
//! - In a key they end with a 0, because a length would spoil the order. A 0 within them becomes `0101`, and a 1
//!   becomes `0102`. Such a text cannot be borrowed from the key, so it is written once more, as it was, at the key's
//!   end. Then the last part ends with a 0 as well, because the order must not depend on the copy behind it.
//!
//! A list of bytes is encoded like text. For other lists, see [`Encoder::list`].

use super::{Key, Value};
use crate::error::ErrorKind;
use std::borrow::Cow;

/// The stored bytes are not valid for the type they are read as.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
#[error("{0}")]
pub struct DecodeError(Cow<'static, str>);

impl DecodeError {
    /// Always [`ErrorKind::Invalid`]: the stored bytes are intact, but they cannot be decoded as the requested type.
    pub fn kind(&self) -> ErrorKind {
        ErrorKind::Invalid
    }
}

impl DecodeError {
    /// An error that says what is wrong with the bytes.
    pub fn new(what: impl Into<Cow<'static, str>>) -> DecodeError {
        DecodeError(what.into())
    }
}

/// A key or value that cannot be stored: see [`Encoder::fail`].
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
#[error("{0}")]
pub struct EncodeError(Box<str>);

impl EncodeError {
    /// Always [`ErrorKind::Invalid`].
    pub fn kind(&self) -> ErrorKind {
        ErrorKind::Invalid
    }
}

impl EncodeError {
    /// An error that says what is wrong with the value, and what to do.
    pub fn new(what: impl Into<String>) -> EncodeError {
        EncodeError(what.into().into())
    }
}

/// Encodes one value: see [`Value::encode`].
pub struct Encoder<'e> {
    bytes: &'e mut Encoded,
    /// Whether the component being encoded, such as a tuple element, is the last one of the whole key or value.
    last: bool,
}

struct Encoded {
    /// Whether a key is being encoded, so that the bytes must preserve its order.
    is_key: bool,
    bytes: Vec<u8>,
    /// If a text in a key contains a byte 0 or 1, it is escaped. This buffer holds unescaped copies of such texts. The
    /// copies are appended to the encoded key in reverse order.
    originals: Vec<u8>,
    /// The first error that occurred while encoding. If there is one, `bytes` is meaningless.
    error: Option<EncodeError>,
}

impl Encoder<'_> {
    /// Refuses the value, and with it each tuple, list or option that holds it. The call that was given the value returns
    /// [`StoreError::Encode`](crate::StoreError::Encode) and writes nothing. Its transaction can continue.
    #[cold]
    pub fn fail(self, error: EncodeError) {
        self.bytes.error.get_or_insert(error);
    }

    /// Returns an encoder for one part of the value. `last` tells whether that is the value's last part.
    pub(super) fn item(&mut self, last: bool) -> Encoder<'_> {
        Encoder { bytes: self.bytes, last: self.last && last }
    }

    /// Writes a component of a key or value whose length is fixed by its type.
    pub(super) fn fixed(self, bytes: &[u8]) {
        self.bytes.bytes.extend_from_slice(bytes);
    }

    /// Writes a component of a key or value whose length can vary, such as text.
    pub(super) fn variable(self, plain: &[u8]) {
        let Encoded { is_key, bytes, originals, .. } = self.bytes;
        if self.last && originals.is_empty() {
            bytes.extend_from_slice(plain);
        } else if *is_key {
            bytes.extend(escaped(plain));
            bytes.push(0);
            if plain.iter().any(|&b| b <= 1) {
                originals.splice(..0, plain.iter().copied());
            }
        } else {
            write_length(bytes, plain.len());
            bytes.extend_from_slice(plain);
        }
    }

    /// Writes a list. In a value, the number of items comes first. In a key, a 1 precedes each item and a 0 follows the
    /// last, so that a list sorts before longer lists that start with it.
    pub(super) fn list<T>(mut self, items: impl ExactSizeIterator<Item = T>, mut write: impl FnMut(T, Encoder<'_>)) {
        let is_key = self.bytes.is_key;
        let len = items.len();
        if !is_key {
            write_length(&mut self.bytes.bytes, len);
        }
        let begin = self.bytes.bytes.len();
        for (n, item) in (1..).zip(items) {
            if is_key {
                self.item(false).fixed(&[1]);
            }
            write(item, self.item(!is_key && n == len));
        }
        if is_key {
            self.fixed(&[0]);
        } else if len > EMPTY_ITEMS_MAX && len > self.bytes.bytes.len() - begin {
            self.fail(EncodeError::new("a list has more than 1,048,576 zero-sized items: store their count instead"));
        }
    }
}

/// Writes a length as a varint: seven bits per byte, lowest first. The highest bit says that more bytes follow.
fn write_length(to: &mut Vec<u8>, mut len: usize) {
    while len > 0x7f {
        to.push(len as u8 | 0x80);
        len >>= 7;
    }
    to.push(len as u8);
}

/// Escapes the bytes 0 and 1, so that the result contains no 0 and keeps its sort order.
fn escaped(plain: &[u8]) -> impl Iterator<Item = u8> {
    plain.iter().flat_map(|&byte| {
        let (first, second) = if byte <= 1 { (1, Some(byte + 1)) } else { (byte, None) };
        std::iter::once(first).chain(second)
    })
}

/// Decodes one value: see [`Value::decode`].
pub struct Decoder<'d, 'a> {
    rest: &'d mut Undecoded<'a>,
    /// Whether the component being decoded, such as a tuple element, is the last one of the whole key or value.
    last: bool,
}

struct Undecoded<'a> {
    is_key: bool,
    bytes: &'a [u8],
    /// An encoded key ends with unescaped copies of its escaped texts. This is true once decoding has consumed such a
    /// copy.
    had_originals: bool,
    /// Whether the same type has decoded these bytes before.
    #[cfg_attr(not(feature = "serde"), expect(dead_code, reason = "no type has a check to skip"))]
    was_accepted: bool,
}

impl<'a> Decoder<'_, 'a> {
    /// Returns a decoder for one part of the value. `last` tells whether that is the value's last part.
    pub(super) fn item(&mut self, last: bool) -> Decoder<'_, 'a> {
        Decoder { rest: self.rest, last: self.last && last }
    }

    /// Whether the same type has decoded these bytes before, so that they need no further check.
    #[cfg(feature = "serde")]
    pub(super) fn was_accepted(&self) -> bool {
        self.rest.was_accepted
    }

    /// Reads a component of a key or value that always has `N` bytes.
    pub(super) fn fixed<const N: usize>(self) -> Result<[u8; N], DecodeError> {
        let (part, rest) = self.rest.bytes.split_first_chunk().ok_or(ENDS_EARLY)?;
        self.rest.bytes = rest;
        Ok(*part)
    }

    /// Reads a component of a key or value whose length can vary, such as text.
    #[inline]
    pub(super) fn variable(self) -> Result<&'a [u8], DecodeError> {
        if self.last && !self.rest.had_originals {
            return Ok(std::mem::take(&mut self.rest.bytes));
        }
        self.marked()
    }

    /// Reads a variable-length component whose end is marked: by a length prefix in a value, or by a terminating 0 in a
    /// key.
    fn marked(self) -> Result<&'a [u8], DecodeError> {
        let Undecoded { is_key, bytes, had_originals, .. } = self.rest;
        if !*is_key {
            let len = length(bytes)?;
            let (part, rest) = bytes.split_at_checked(len).ok_or(ENDS_EARLY)?;
            *bytes = rest;
            return Ok(part);
        }
        let end = bytes.iter().position(|&byte| byte == 0).ok_or(ENDS_EARLY)?;
        let part = &bytes[..end];
        let rest = &bytes[end + 1..];
        *bytes = rest;
        if !part.contains(&1) {
            return Ok(part);
        }
        *had_originals = true;
        // Compute the unescaped length. Each byte 1 starts a two-byte escape that stands for one byte, and the escape's
        // second byte may be a 1 as well.
        let mut len = 0;
        let mut at = 0;
        while at < part.len() {
            at += if part[at] == 1 { 2 } else { 1 };
            len += 1;
        }
        let (rest, original) = rest.len().checked_sub(len).map(|at| rest.split_at(at)).ok_or(ENDS_EARLY)?;
        *bytes = rest;
        if !escaped(original).eq(part.iter().copied()) {
            return Err(DecodeError::new("a string and its copy differ"));
        }
        Ok(original)
    }
}

impl<'a> Decoder<'_, 'a> {
    /// Reads a list.
    pub(super) fn list<T>(
        mut self,
        mut read: impl FnMut(Decoder<'_, 'a>) -> Result<T, DecodeError>,
    ) -> Result<Vec<T>, DecodeError> {
        let mut items = Vec::new();
        if self.rest.is_key {
            loop {
                match self.item(false).fixed()? {
                    [0] => return Ok(items),
                    [1] => items.push(read(self.item(false))?),
                    _ => return Err(DecodeError::new("expected an item or the end of a list")),
                }
            }
        }
        let len = length(&mut self.rest.bytes)?;
        // Limit the list's length. Items such as `()` take no bytes, so a damaged length could otherwise keep the
        // program busy for ever.
        if len > self.rest.bytes.len().max(EMPTY_ITEMS_MAX) {
            return Err(ENDS_EARLY);
        }
        for n in 1..=len {
            items.push(read(self.item(n == len))?);
        }
        Ok(items)
    }
}

/// The maximum length of a list whose items occupy no bytes.
const EMPTY_ITEMS_MAX: usize = 1 << 20;

const ENDS_EARLY: DecodeError = DecodeError(Cow::Borrowed("the bytes end too early"));

/// Reads a varint length from the front of `bytes`, and advances past it.
fn length(bytes: &mut &[u8]) -> Result<usize, DecodeError> {
    let mut len = 0;
    for shift in (0..usize::BITS).step_by(7) {
        let (&byte, rest) = bytes.split_first().ok_or(ENDS_EARLY)?;
        *bytes = rest;
        len |= usize::from(byte & 0x7f) << shift;
        if byte <= 0x7f {
            return Ok(len);
        }
    }
    Err(DecodeError::new("a length has too many bytes"))
}

/// Returns the bytes that `write` encodes. Unless `last` is set, they are only a prefix that more parts can follow.
#[inline]
pub(super) fn write(is_key: bool, last: bool, write: impl FnOnce(Encoder<'_>)) -> Result<Vec<u8>, EncodeError> {
    let (bytes, error) = write_all(is_key, last, write);
    match error {
        Some(e) => Err(e),
        None => Ok(bytes),
    }
}

#[inline]
fn write_all(is_key: bool, last: bool, write: impl FnOnce(Encoder<'_>)) -> (Vec<u8>, Option<EncodeError>) {
    let mut encoded = Encoded::new(is_key);
    write(Encoder { bytes: &mut encoded, last });
    encoded.finish(last)
}

impl Encoded {
    fn new(is_key: bool) -> Encoded {
        Encoded { is_key, bytes: Vec::with_capacity(32), originals: Vec::new(), error: None }
    }

    fn finish(mut self, last: bool) -> (Vec<u8>, Option<EncodeError>) {
        if last && !self.originals.is_empty() {
            self.bytes.extend(self.originals);
        }
        (self.bytes, self.error)
    }
}

/// Decodes bytes with `read`. Fails if any bytes are left over.
#[inline]
pub(super) fn read<'a, T>(
    bytes: &'a [u8],
    is_key: bool,
    read: impl FnOnce(Decoder<'_, 'a>) -> Result<T, DecodeError>,
) -> Result<T, DecodeError> {
    let mut rest = Undecoded { is_key, bytes, had_originals: false, was_accepted: false };
    let value = read(Decoder { rest: &mut rest, last: true })?;
    if rest.bytes.is_empty() { Ok(value) } else { Err(DecodeError::new("bytes are left over")) }
}

/// Decodes a key or a value.
#[inline]
pub(crate) fn decode<T: Value>(bytes: &[u8], is_key: bool) -> Result<T::SelfType<'_>, DecodeError> {
    read(bytes, is_key, T::decode).map_err(|e| not_of_type(e, bytes, &T::type_name()))
}

/// Decodes bytes that [`decode`] has accepted.
#[inline]
pub(crate) fn decode_again<T: Value>(bytes: &[u8], is_key: bool) -> Result<T::SelfType<'_>, DecodeError> {
    T::decode(Decoder { rest: &mut Undecoded { is_key, bytes, had_originals: false, was_accepted: true }, last: true })
}

/// The maximum number of bytes of a key or value that an error message shows.
const SHOWN_MAX: usize = 48;

#[cold]
fn not_of_type(DecodeError(what): DecodeError, bytes: &[u8], name: &str) -> DecodeError {
    let len = bytes.len();
    let shown = bytes[..len.min(SHOWN_MAX)].escape_ascii().to_string().replace("\\\"", "\"");
    let more = if len > SHOWN_MAX { "..." } else { "" };
    // Choose the advice in the error message. `Json` and `Postcard` need their own, because their stored type names
    // stay the same when the program's type changes.
    let advice = if name.contains(super::JSON) || name.contains("quorate::Postcard") {
        "read them with a matching type, or rewrite the entry: see \"Changing a type\" in the manual"
    } else {
        "read them with the program that wrote them, and use a new name whenever a type changes"
    };
    DecodeError::new(format!("{len} bytes are not a valid `{name}`: {what}; they are `{shown}`{more}; {advice}"))
}

#[cold]
fn not_stored(EncodeError(what): EncodeError, part: &str, name: &str) -> EncodeError {
    EncodeError::new(format!("a {part} of type `{name}` cannot be stored: {what}"))
}

/// Encodes a key with the given function. Encoded keys sort like the keys themselves.
#[inline]
pub(super) fn encode_key_by<K: Key>(encode: impl FnOnce(Encoder<'_>)) -> Result<Vec<u8>, EncodeError> {
    write(true, true, encode).map_err(|e| not_stored(e, "key", &K::type_name()))
}

/// Encodes the first columns of a tuple key, which have the types `P`, with the given function.
pub(super) fn encode_prefix_by<P: Key>(encode: impl FnOnce(Encoder<'_>)) -> Result<Vec<u8>, EncodeError> {
    write(true, false, encode).map_err(|e| not_stored(e, "key", &P::type_name()))
}

/// Encodes `a` and `b` as a key of the tuple type `(A, B)`.
#[cfg(feature = "redb")]
pub(crate) fn encode_pair<A: Key, B: Key>(a: &A::SelfType<'_>, b: &B::SelfType<'_>) -> Result<Vec<u8>, EncodeError> {
    let pair = write(true, true, |mut to| {
        A::encode(a, to.item(false));
        B::encode(b, to);
    });
    pair.map_err(|e| not_stored(e, "key", &<(A, B)>::type_name()))
}

/// Encodes a key of the store's internal tables. Such keys consist of numbers and text, so this cannot fail.
pub(crate) fn internal_key<K: Key>(key: &K::SelfType<'_>) -> Vec<u8> {
    write_all(true, true, |to| K::encode(key, to)).0
}

/// Like `internal_key`, for a value.
pub(crate) fn internal_value<V: Value>(value: &V::SelfType<'_>) -> Vec<u8> {
    write_all(false, true, |to| V::encode(value, to)).0
}

/// Like `internal_key`, for the leading elements of a tuple key.
pub(crate) fn internal_prefix<P: Key>(parts: &P::SelfType<'_>) -> Vec<u8> {
    write_all(true, false, |to| P::encode(parts, to)).0
}

/// The smallest key above all keys that start with `prefix`. `None` if there is no such key.
pub(crate) fn prefix_end(mut prefix: Vec<u8>) -> Option<Vec<u8>> {
    while prefix.pop_if(|byte| *byte == u8::MAX).is_some() {}
    *prefix.last_mut()? += 1;
    Some(prefix)
}

pub(crate) fn decode_key<K: Key>(bytes: &[u8]) -> Result<K::SelfType<'_>, DecodeError> {
    decode::<K>(bytes, true)
}

/// Encodes a value with the given function.
#[inline]
pub(crate) fn encode_value_by<V: Value>(encode: impl FnOnce(Encoder<'_>)) -> Result<Vec<u8>, EncodeError> {
    write(false, true, encode).map_err(|e| not_stored(e, "value", &V::type_name()))
}

pub(crate) fn decode_value<V: Value>(bytes: &[u8]) -> Result<V::SelfType<'_>, DecodeError> {
    decode::<V>(bytes, false)
}
