//! JSON Lines: an entry to a line.

use super::{Field, KeyAndValue, LINE_MAX};
use quorate::named::{from_hex, to_hex};
use serde_json::Value;
use serde_json::value::RawValue;
use std::collections::BTreeMap;

/// The form that a line should have.
const FORM: &str = r#"write one object per line, {"key": ..., "value": ...}, as `jq -c` does"#;
/// The most characters of a line that an error repeats.
const EXCERPT_CHARS: usize = 40;

type Fields = BTreeMap<String, Box<RawValue>>;

/// The types of keys and values, and the shapes of the values' serde types, if the line tells them.
pub fn types(line: &str) -> Option<([String; 2], Option<String>)> {
    let mut fields: BTreeMap<String, String> = serde_json::from_str(line).ok()?;
    let types = ([fields.remove("key_type")?, fields.remove("value_type")?], fields.remove("value_shapes"));
    fields.is_empty().then_some(types)
}

/// The line from which [`types`] come back.
pub fn types_line([key, value]: [&str; 2], shapes: &str) -> String {
    let mut line = serde_json::json!({ "key_type": key, "value_type": value });
    if !shapes.is_empty() {
        line["value_shapes"] = shapes.into();
    }
    line.to_string()
}

/// Whether a line is one JSON object with fields. No table of text has such a line, because it doubles quotes.
pub fn is_object(line: &str) -> bool {
    serde_json::from_str::<Fields>(line).is_ok_and(|fields| !fields.is_empty())
}

/// The beginning of a line, in quotes.
pub fn excerpt(line: &str) -> String {
    let line = line.trim();
    match line.char_indices().nth(EXCERPT_CHARS) {
        Some((end, _)) => format!("{:?}", format!("{}…", &line[..end])),
        None => format!("{line:?}"),
    }
}

/// The fault of a line that does not begin with an object.
pub fn no_object(line: &str) -> String {
    match line.find('{').filter(|at| is_object(&line[*at..])) {
        Some(at) => format!("{} appears before the JSON object: delete it", excerpt(&line[..at])),
        None => format!("{} is not a JSON object: delete the line, or {FORM}", excerpt(line)),
    }
}

/// The key and the value in a line, or what is wrong with it.
pub fn from_line(line: &str) -> Result<KeyAndValue, String> {
    if line.strip_prefix('[').is_some_and(|rest| matches!(rest.trim_start().chars().next(), None | Some('{' | ']'))) {
        return Err("the input is a JSON array: convert it to one object per line with `jq -c '.[]'`".into());
    }
    if !line.starts_with('{') {
        return Err(no_object(line));
    }
    let mut fields: Fields = serde_json::from_str(line).map_err(|e| {
        let what = e.to_string();
        let what = what.split_once(" at line ").map_or(&*what, |(what, _)| what);
        format!("{what} at column {}: {FORM}", e.column())
    })?;
    let key = take(&mut fields, "key")?;
    let value = take(&mut fields, "value")?;
    match fields.first_key_value() {
        Some((name, _)) => Err(format!("{name:?} is neither \"key\" nor \"value\": {FORM}")),
        None => Ok((key, value)),
    }
}

fn take(fields: &mut Fields, name: &str) -> Result<Field, String> {
    let in_hex = format!("{name}_hex");
    match (fields.remove(name), fields.remove(&in_hex)) {
        (Some(json), None) => Ok(Field::Json(json.get().into())),
        (None, Some(digits)) => {
            let digits: Option<String> = serde_json::from_str(digits.get()).ok();
            let bytes = digits.as_deref().and_then(from_hex).map(Field::Stored);
            bytes.ok_or_else(|| format!("{in_hex:?} must be text with two hexadecimal digits for each byte"))
        }
        (None, None) => Err(format!("{name:?} is missing: {FORM}")),
        (Some(_), Some(_)) => Err(format!("{name:?} and {in_hex:?} are both present: remove one of them")),
    }
}

/// The line from which an entry comes back as it is, or why there is none.
pub fn to_line(key: Field, value: Field) -> Result<String, String> {
    let field = |name: &str, field: Field| match field {
        Field::Text(text) => format!("{name:?}:{}", Value::from(text)),
        Field::Json(json) => format!("{name:?}:{json}"),
        Field::Stored(bytes) => format!("\"{name}_hex\":\"{}\"", to_hex(&bytes)),
    };
    let line = format!("{{{},{}}}", field("key", key), field("value", value));
    match line.len() < LINE_MAX {
        true => Ok(line),
        false => Err(format!("an entry needs a line of {} bytes, but the limit is {LINE_MAX}", line.len())),
    }
}
