//! Keys and values, as people write them and as tables store them.

use crate::commands::tables::text::Field;
use quorate::named::{NamedType, to_hex};
use quorate::printable::{printable, steers};
use serde_json::Value;

/// Stands before the digits of bytes that are no text.
pub const HEX: &str = "hex:";

/// The type of a table's keys or values.
pub struct StoredType {
    name: String,
    /// None for a type of a program's own.
    named: Option<NamedType>,
    is_key: bool,
}

impl StoredType {
    pub fn new(name: &str, is_key: bool) -> StoredType {
        StoredType { name: name.into(), named: NamedType::new(name), is_key }
    }

    /// Text and bytes are stored as they are.
    pub fn is_plain(&self) -> bool {
        matches!(&*self.name, "str" | "[u8]")
    }

    /// The bytes that a table stores, or why the field is not of the type.
    pub fn store(&self, field: Field) -> Result<Vec<u8>, String> {
        let what = if self.is_key { "keys" } else { "values" };
        self.encode(field).map_err(|why| format!("the table's {what} have the type `{}`, and {why}", self.name))
    }

    fn encode(&self, field: Field) -> Result<Vec<u8>, String> {
        match (&self.named, field) {
            (Some(named), Field::Stored(bytes)) => match named.to_json(&bytes, self.is_key) {
                Ok(_) => Ok(bytes),
                Err(e) => Err(format!("these bytes are not valid for that type: {e}")),
            },
            (None, Field::Stored(bytes)) => Ok(bytes),
            (None, _) => Err("only the program that defines this type can write it".into()),
            (Some(_), Field::Text(text)) if self.is_plain() => Ok(text.into()),
            (Some(_), Field::Json(json)) if self.is_plain() && json.starts_with('"') => {
                serde_json::from_str::<String>(&json).map(Into::into).map_err(|e| format!("this is not text: {e}"))
            }
            (Some(_), Field::Json(json)) if self.is_plain() => Ok(json.into()),
            (Some(named), Field::Text(text)) if named.is_single() => {
                named.from_json(&Value::from(text).to_string(), self.is_key)
            }
            (Some(named), Field::Json(json) | Field::Text(json)) => named.from_json(&json, self.is_key),
        }
    }

    /// Stored bytes as people see them. Bytes that cannot be shown otherwise stay as they are.
    pub fn show(&self, bytes: &[u8]) -> Field {
        let shown = match &self.named {
            Some(_) if self.is_plain() => str::from_utf8(bytes).ok().map(|text| Field::Text(text.into())),
            // JSON has one `null` for both `None` and `Some(None)`.
            Some(named) => (named.to_json(bytes, self.is_key).ok())
                .filter(|json| named.from_json(json, self.is_key).is_ok_and(|again| again == bytes))
                .map(Field::Json),
            None => None,
        };
        shown.unwrap_or_else(|| Field::Stored(bytes.into()))
    }

    pub fn has_json(&self) -> bool {
        self.named.as_ref().is_some_and(NamedType::has_json)
    }

    /// The text that the JSON is, or else the JSON. Stored JSON keeps its quotes.
    pub fn unquoted(&self, json: String) -> String {
        if self.has_json() { json } else { serde_json::from_str(&json).unwrap_or(json) }
    }

    /// A key or a value in one line, for people.
    pub fn readable(&self, bytes: &[u8]) -> String {
        match self.show(bytes) {
            Field::Text(text) => printable(text),
            Field::Json(json) if self.has_json() => printable_json(&json),
            Field::Json(json) => printable(self.unquoted(json)),
            Field::Stored(bytes) => format!("{HEX}{}", to_hex(&bytes)),
        }
    }
}

/// The same JSON, with escapes for the characters that steer a terminal. In one line they stand only within strings.
fn printable_json(json: &str) -> String {
    let mut line = String::with_capacity(json.len());
    for c in json.chars() {
        if steers(c) { line += &format!("\\u{:04x}", u32::from(c)) } else { line.push(c) }
    }
    line
}

#[cfg(test)]
mod tests {
    use super::*;

    fn json(json: &str) -> Field {
        Field::Json(json.into())
    }

    fn text(text: &str) -> Field {
        Field::Text(text.into())
    }

    #[test]
    fn fields_become_stored_bytes_and_are_shown_again() {
        for (name, field, stored, shown) in [
            ("str", text("7"), &b"7"[..], text("7")),
            ("str", json(r#""a\nb""#), b"a\nb", text("a\nb")),
            ("str", json("[1.0]"), b"[1.0]", text("[1.0]")),
            ("[u8]", text("ab"), b"ab", text("ab")),
            ("[u8]", Field::Stored(vec![255]), b"\xff", Field::Stored(vec![255])),
            ("u16", text("7"), b"\0\x07", json("7")),
            ("u16", json(r#""7""#), b"\0\x07", json("7")),
            ("(str, u8)", text(r#"["a",7]"#), b"a\0\x07", json(r#"["a",7]"#)),
            ("Option<Option<u8>>", Field::Stored(vec![1, 0]), &[1, 0], Field::Stored(vec![1, 0])),
            ("my-program::Version", Field::Stored(vec![7]), &[7], Field::Stored(vec![7])),
        ] {
            let stored_type = StoredType::new(name, true);
            assert_eq!(stored_type.store(field.clone()).as_deref(), Ok(stored), "{name} {field:?}");
            assert_eq!(stored_type.show(stored), shown, "{name}");
        }
    }

    #[test]
    fn fields_of_another_type_are_refused() {
        for (name, field, why) in [
            ("u8", text("300"), "the table's keys have the type `u8`, and \"300\" does not match the type"),
            ("(str, u8)", text("Ada"), "the table's keys have the type `(str, u8)`, and Ada does not match the type"),
            (
                "u8",
                Field::Stored(vec![1, 2]),
                "the table's keys have the type `u8`, and these bytes are not valid for that type: bytes are left over",
            ),
            ("str", json(r#""x\ud83d""#), "the table's keys have the type `str`, and this is not text"),
            ("f32", text("1e300"), "the table's keys have the type `f32`, and \"1e300\" does not match the type"),
            ("Version", text("1"), "the table's keys have the type `Version`, and only the program"),
        ] {
            let found = StoredType::new(name, true).store(field).unwrap_err();
            assert!(found.starts_with(why), "{found}");
        }
    }
}
