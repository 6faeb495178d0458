//! Converts keys and values to and from JSON, given only their type names. This lets the `quorate` command show and
//! change the tables of any program.

use super::encoding::{read, write};
use super::{DecodeError, Decoder, Encoder, JSON, Value};
use jiff::Timestamp;
use serde_json::Value as Json;
use serde_json::value::RawValue;
use std::time::SystemTime;
use uuid::Uuid;

/// A type that is known by its [`type_name`](Value::type_name).
///
/// In JSON, tuples, arrays and lists are arrays, and `()` and `None` are null. A number is a JSON number if other
/// programs can read it exactly, and may also be given as a string. Bytes are a string with two hexadecimal digits per
/// byte. Stored JSON is passed through. All other types are strings.
pub struct NamedType(TypeNode);

/// The longest array that a type name may describe. A longer one counts as an unknown type, so that a stored type name
/// cannot make the `quorate` command hang.
const ARRAY_MAX: usize = 1 << 20;

enum TypeNode {
    Scalar(Scalar),
    Json,
    Option(Box<TypeNode>),
    Tuple(Vec<TypeNode>),
    Array(Box<TypeNode>, usize),
    List(Box<TypeNode>),
    /// An array of bytes.
    Bytes(usize),
}

/// The functions that convert values of one scalar type to and from JSON.
struct Scalar {
    decode: fn(Decoder<'_, '_>) -> Result<Json, DecodeError>,
    /// Parses a text and encodes the value. Returns false if the text is not a value of the type.
    encode: fn(&str, Encoder<'_>) -> bool,
}

macro_rules! scalar {
    ($type:ty, $to_json:expr, $from_text:expr) => {
        Scalar {
            decode: |from| <$type>::decode(from).map($to_json),
            encode: |text, to| {
                let value: Option<$type> = $from_text(text);
                let Some(value) = value else { return false };
                <$type>::encode(&value, to);
                true
            },
        }
    };
    ($type:ty, $to_json:expr) => {
        scalar!($type, $to_json, |text: &str| text.parse().ok())
    };
}

/// Parses a floating-point number. `None` if the text is invalid, or is a number so large that it would become
/// infinity.
fn float<T: std::str::FromStr + Into<f64> + Copy>(text: &str) -> Option<T> {
    text.parse().ok().filter(|number: &T| (*number).into().is_finite() || !text.contains(char::is_numeric))
}

fn scalar(name: &str) -> Option<Scalar> {
    Some(match name {
        "bool" => scalar!(bool, Json::from),
        "u8" => scalar!(u8, Json::from),
        "u16" => scalar!(u16, Json::from),
        "u32" => scalar!(u32, Json::from),
        "u64" => scalar!(u64, Json::from),
        "u128" => scalar!(u128, text),
        "i8" => scalar!(i8, Json::from),
        "i16" => scalar!(i16, Json::from),
        "i32" => scalar!(i32, Json::from),
        "i64" => scalar!(i64, Json::from),
        "i128" => scalar!(i128, text),
        // JSON has no infinity.
        "f32" => scalar!(f32, |number| if number.is_finite() { number.into() } else { text(number) }, float),
        "f64" => scalar!(f64, |number| if number.is_finite() { number.into() } else { text(number) }, float),
        "char" => scalar!(char, text),
        "Uuid" => scalar!(Uuid, text),
        "SystemTime" => scalar!(
            SystemTime,
            |time| Timestamp::try_from(time).map_or_else(|_| text(format!("{time:?}")), text),
            |text: &str| SystemTime::try_from(text.parse::<Timestamp>().ok()?).ok()
        ),
        "str" => scalar!(String, text, |text: &str| Some(text.into())),
        "[u8]" => scalar!(Vec<u8>, |bytes| to_hex(&bytes).into(), from_hex),
        _ => return None,
    })
}

fn text(value: impl ToString) -> Json {
    value.to_string().into()
}

/// Formats bytes with two hexadecimal digits each.
pub fn to_hex(bytes: &[u8]) -> String {
    let digits = bytes.iter().flat_map(|byte| [byte >> 4, byte & 15]);
    digits.map(|digit| char::from(b"0123456789abcdef"[usize::from(digit)])).collect()
}

/// Parses the output of [`to_hex`].
pub fn from_hex(digits: &str) -> Option<Vec<u8>> {
    let (pairs, rest) = digits.as_bytes().as_chunks();
    let digit = |digit: u8| char::from(digit).to_digit(16);
    let byte = |&[high, low]: &[u8; 2]| Some((digit(high)? << 4 | digit(low)?) as u8);
    if rest.is_empty() { pairs.iter().map(byte).collect() } else { None }
}

/// The most levels to which options, tuples, arrays and lists can be nested in a type that is converted.
pub const NESTING_MAX: usize = 32;

/// Whether a type's name is nested more than [`NESTING_MAX`] levels deep.
pub fn is_too_deep(name: &str) -> bool {
    let mut depth = 0_usize;
    name.bytes().any(|byte| {
        match byte {
            b'(' | b'[' | b'<' => depth += 1,
            b')' | b']' | b'>' => depth = depth.saturating_sub(1),
            _ => (),
        }
        depth > NESTING_MAX
    })
}

impl NamedType {
    /// Parses a type name. `None` for a program's own type, which only that program can read.
    pub fn new(name: &str) -> Option<NamedType> {
        let (node, rest) = parse(Some(name).filter(|name| !is_too_deep(name))?)?;
        rest.is_empty().then_some(NamedType(node))
    }

    /// Whether the type is a scalar or bytes, so that its values can be given as text without quotes.
    pub fn is_single(&self) -> bool {
        matches!(self.0, TypeNode::Scalar(_) | TypeNode::Bytes(_))
    }

    /// Whether values are stored as JSON, or have a part that is.
    pub fn has_json(&self) -> bool {
        self.0.has_json()
    }

    /// Converts an encoded key or value to JSON.
    ///
    /// # Errors
    /// The bytes are not of the type.
    pub fn to_json(&self, bytes: &[u8], is_key: bool) -> Result<String, DecodeError> {
        read(bytes, is_key, |from| self.0.decode(from))
    }

    /// Converts JSON to an encoded key or value.
    ///
    /// # Errors
    /// The JSON is not a value of the type. The message says which part is wrong.
    pub fn from_json(&self, json: &str, is_key: bool) -> Result<Vec<u8>, String> {
        let mut result = Ok(());
        let bytes = write(is_key, true, |to| result = self.0.encode(json.trim_ascii(), to));
        result?;
        bytes.map_err(|e| e.to_string())
    }
}

/// Parses a type at the start of a type name, and returns it with the rest of the name.
fn parse(name: &str) -> Option<(TypeNode, &str)> {
    if let Some(rest) = name.strip_prefix("Option<") {
        let (node, rest) = parse(rest)?;
        return Some((TypeNode::Option(node.into()), rest.strip_prefix('>')?));
    }
    if let Some(mut rest) = name.strip_prefix('(') {
        let mut parts = Vec::new();
        while !rest.starts_with(')') {
            let (node, tail) = parse(rest)?;
            parts.push(node);
            rest = tail.strip_prefix(", ").or(tail.strip_prefix(',')).unwrap_or(tail);
        }
        return Some((TypeNode::Tuple(parts), &rest[1..]));
    }
    if let Some(rest) = name.strip_prefix('[')
        && !name.starts_with("[u8]")
    {
        let (item, rest) = parse(rest)?;
        if let Some(tail) = rest.strip_prefix(']') {
            return Some((TypeNode::List(item.into()), tail));
        }
        let (len, tail) = rest.strip_prefix("; ")?.split_once(']')?;
        let len = len.parse().ok().filter(|len| *len <= ARRAY_MAX)?;
        let is_bytes = name.starts_with("[u8; ");
        return Some((if is_bytes { TypeNode::Bytes(len) } else { TypeNode::Array(item.into(), len) }, tail));
    }
    let end = if name.starts_with("[u8]") { 4 } else { name.find([',', ')', '>', ';', ']']).unwrap_or(name.len()) };
    let (name, rest) = name.split_at(end);
    // A program may add its own label to the JSON type's name, after a space.
    let is_json = name.split(' ').next() == Some(JSON);
    Some((if is_json { TypeNode::Json } else { TypeNode::Scalar(scalar(name)?) }, rest))
}

/// Validates JSON, and removes its line breaks and tabs. Strings are unaffected, because there these are escaped.
fn one_line(text: &str) -> Result<String, String> {
    let json: &RawValue = serde_json::from_str(text).map_err(|e| format!("this is not valid JSON: {e}"))?;
    Ok(json.get().split(['\n', '\r', '\t']).map(str::trim_ascii_start).collect())
}

impl TypeNode {
    fn has_json(&self) -> bool {
        match self {
            TypeNode::Json => true,
            TypeNode::Scalar(_) | TypeNode::Bytes(_) => false,
            TypeNode::Option(part) | TypeNode::Array(part, _) | TypeNode::List(part) => part.has_json(),
            TypeNode::Tuple(parts) => parts.iter().any(TypeNode::has_json),
        }
    }

    /// Decodes a value to JSON text. A parsed JSON value would round the long numbers of stored JSON.
    fn decode(&self, mut from: Decoder<'_, '_>) -> Result<String, DecodeError> {
        let parts: Result<Vec<String>, DecodeError> = match self {
            TypeNode::Scalar(scalar) => return Ok((scalar.decode)(from)?.to_string()),
            TypeNode::Json => return one_line(<&str>::decode(from)?).map_err(DecodeError::new),
            TypeNode::Option(some) => {
                let is_some = bool::decode(from.item(false))?;
                return if is_some { some.decode(from) } else { Ok("null".into()) };
            }
            TypeNode::Bytes(len) => {
                let bytes: Result<Vec<u8>, _> = (0..*len).map(|_| u8::decode(from.item(false))).collect();
                return Ok(format!("\"{}\"", to_hex(&bytes?)));
            }
            TypeNode::Tuple(parts) if parts.is_empty() => return Ok("null".into()),
            TypeNode::Tuple(parts) => {
                (1..).zip(parts).map(|(n, part)| part.decode(from.item(n == parts.len()))).collect()
            }
            TypeNode::Array(item, len) => (1..=*len).map(|n| item.decode(from.item(n == *len))).collect(),
            TypeNode::List(item) => from.list(|from| item.decode(from)),
        };
        Ok(format!("[{}]", parts?.join(",")))
    }

    fn encode(&self, json: &str, mut to: Encoder<'_>) -> Result<(), String> {
        let other = || format!("{json} does not match the type");
        let plain = || if json.starts_with('"') { serde_json::from_str(json).ok() } else { Some(json.to_string()) };
        let parts = |len: usize| {
            let parts: Vec<&RawValue> = serde_json::from_str(json).map_err(|_| other())?;
            if parts.len() == len { Ok(parts) } else { Err(format!("{json} should have {len} elements")) }
        };
        match self {
            TypeNode::Scalar(scalar) => {
                let text = plain().ok_or_else(other)?;
                if (scalar.encode)(&text, to) { Ok(()) } else { Err(other()) }
            }
            TypeNode::Json => {
                let json = one_line(json).map_err(|why| format!("{why}; text needs double quotes around it"))?;
                <&str>::encode(&json.as_str(), to);
                Ok(())
            }
            TypeNode::Option(some) => {
                bool::encode(&(json != "null"), to.item(false));
                if json == "null" { Ok(()) } else { some.encode(json, to) }
            }
            TypeNode::Tuple(types) if types.is_empty() => {
                if json == "null" {
                    Ok(())
                } else {
                    Err(other())
                }
            }
            TypeNode::Tuple(types) => {
                for ((n, part), node) in (1..).zip(parts(types.len())?).zip(types) {
                    node.encode(part.get(), to.item(n == types.len()))?;
                }
                Ok(())
            }
            TypeNode::Array(item, len) => {
                for (n, part) in (1..).zip(parts(*len)?) {
                    item.encode(part.get(), to.item(n == *len))?;
                }
                Ok(())
            }
            TypeNode::List(item) => {
                let parts = serde_json::from_str::<Vec<&RawValue>>(json).map_err(|_| other())?;
                let mut result = Ok(());
                to.list(parts.into_iter(), |part, to| {
                    let encoded = item.encode(part.get(), to);
                    if result.is_ok() {
                        result = encoded;
                    }
                });
                result
            }
            TypeNode::Bytes(len) => {
                let bytes = plain().and_then(|digits| from_hex(&digits)).filter(|bytes| bytes.len() == *len);
                for byte in &bytes.ok_or_else(other)? {
                    u8::encode(byte, to.item(false));
                }
                Ok(())
            }
        }
    }
}
