//! Takes a program's data out of an example, which a table keeps after the value is gone.
//!
//! Parts are removed, or replaced by made-up ones, as long as the same variants still try the enum's place.

use super::trace::pointer;
use super::untagged::{self, REJECTED};
use super::walker::{SeenErrors, TEXTS};
use crate::store::types::shape::UntaggedEnum;
use serde::de::DeserializeOwned;
use serde_json::{Value as Json, json};
use std::collections::HashSet;
use std::ops::Range;

/// The most bytes of the value that may remain. A type may insist on a short constant, such as the version "2.0".
const CONSTANT_BYTES_MAX: usize = 8;
/// The longest text that is replaced character by character.
const MASK_BYTES_MAX: usize = 256;
/// The most changes that are tried for one example.
const TRIES_MAX: usize = 4096;

/// Describes the enum that `example` reaches, without the example's data. Returns the example if those are needed.
/// `names` are the fields and variants on the way to the enum.
pub(super) fn example<T: DeserializeOwned>(example: Json, names: HashSet<String>) -> Result<UntaggedEnum, Json> {
    let read = untagged::read_errors::<T>;
    let (wanted, json) = (read(example.clone()), example.clone());
    let mut redaction = Redaction { wanted, json, read, names, at: None, bytes_kept: 0, tries_left: TRIES_MAX };
    redaction.part("");
    let at = redaction.at.filter(|_| redaction.bytes_kept <= CONSTANT_BYTES_MAX && redaction.tries_left > 0);
    Ok(untagged::describe::<T>(redaction.json, at.ok_or(example)?))
}

/// The text with the same letter for all letters and the same digit for all digits, after its first `kept` bytes.
fn masked(text: &str, kept: usize) -> String {
    let mask = |c: char| match c {
        _ if c.is_numeric() => '1',
        _ if c.is_uppercase() => 'A',
        _ if c.is_ascii() && !c.is_alphabetic() => c,
        _ => 'a',
    };
    text[..kept].chars().chain(text[kept..].chars().map(mask)).collect()
}

struct Redaction {
    /// The errors for the whole example.
    wanted: SeenErrors,
    json: Json,
    read: fn(Json) -> SeenErrors,
    /// The names that belong to the type.
    names: HashSet<String>,
    /// The enum's place in `json`.
    at: Option<String>,
    bytes_kept: usize,
    tries_left: usize,
}

impl Redaction {
    /// Changes the part at `at`, unless the enum would then be read in another way. Returns whether it did.
    fn try_change(&mut self, at: &str, change: impl FnOnce(&mut Json)) -> bool {
        let Some(left) = self.tries_left.checked_sub(1) else { return false };
        self.tries_left = left;
        let mut json = self.json.clone();
        json.pointer_mut(at).map(change);
        let seen = (self.read)(json.clone());
        self.names.extend(seen.missing.iter().chain(&seen.variants).map(|name| name.to_string()));
        // An element must not move to the place of another enum with the same variants.
        let first_enum = |seen: &SeenErrors| seen.enums.first().cloned().filter(|_| !self.wanted.is_accepted);
        let is_same = seen.expected == self.wanted.expected && first_enum(&seen) == first_enum(&self.wanted);
        if is_same {
            self.json = json;
        }
        is_same
    }

    fn len(&self, at: &str) -> usize {
        let part = self.json.pointer(at).unwrap_or(&Json::Null);
        part.as_array().map(Vec::len).or(part.as_object().map(serde_json::Map::len)).unwrap_or(0)
    }

    fn part(&mut self, at: &str) {
        self.remove(at, 0..self.len(at));
        match self.json.pointer(at).cloned().unwrap_or_default() {
            Json::Null => (),
            Json::Bool(_) => self.bytes_kept += usize::from(!self.try_change(at, |part| *part = json!(true))),
            Json::String(text) if text == REJECTED => self.at = Some(at.into()),
            Json::String(text) => drop(self.replace(at, text, |part, _, new| *part = new.into())),
            Json::Number(number) => {
                let text = number.to_string();
                let made_up = ["1".into(), masked(&text, 0)].map(|text| text.parse().unwrap_or_default());
                let is_replaced = made_up.into_iter().any(|new| self.try_change(at, |part| *part = new));
                self.bytes_kept += if is_replaced { 0 } else { text.len() };
            }
            Json::Array(elements) => (0..elements.len()).for_each(|n| self.part(&format!("{at}/{n}"))),
            Json::Object(fields) => {
                for (key, _) in fields {
                    let key = self.replace(at, key, |object, old, new| {
                        object[new] = object.as_object_mut().and_then(|fields| fields.remove(old)).unwrap_or_default();
                    });
                    self.part(&pointer(at, &key));
                }
            }
        }
    }

    /// Removes as many as possible of these elements or fields.
    fn remove(&mut self, at: &str, range: Range<usize>) {
        let mut stays = (0..).map(|n| !range.contains(&n));
        let without = |part: &mut Json| match part {
            Json::Array(elements) => drop(elements.drain(range.clone())),
            Json::Object(fields) => fields.retain(|_, _| stays.next() == Some(true)),
            _ => (),
        };
        if !range.is_empty() && !self.try_change(at, without) && range.len() > 1 && self.tries_left > 0 {
            let middle = range.start.midpoint(range.end);
            self.remove(at, middle..range.end);
            self.remove(at, range.start..middle);
        }
    }

    /// Replaces a string or key by `put`, and returns the text that is there now.
    fn replace(&mut self, at: &str, text: String, put: fn(&mut Json, &str, &str)) -> String {
        let made_up = TEXTS.into_iter().chain(["https://example.com/"]).map(|new| (new.to_string(), 0));
        // A type may insist on a prefix.
        let prefixes =
            (0..=CONSTANT_BYTES_MAX).filter(|len| text.is_char_boundary(*len) && text.len() <= MASK_BYTES_MAX);
        for (new, kept) in made_up.chain(prefixes.map(|len| (masked(&text, len), len))) {
            // A failed try may show that the text is a name.
            if !self.names.contains(&text) && self.try_change(at, |part| put(part, &text, &new)) {
                self.bytes_kept += kept;
                return new;
            }
        }
        self.bytes_kept += if self.names.contains(&text) { 0 } else { text.len() };
        text
    }
}
