//! Text that people load into a table, and print from it: an entry is a key and a value.
//!
//! **JSON Lines**: an object with `key` and `value` in each line. In place of `key` there may be `key_hex`, and
//! `value_hex` in place of `value`: the stored bytes in hexadecimal digits. A first line with `key_type` and
//! `value_type` tells the types of the table. Only this form can hold every entry, so [`to_line`] writes it.
//!
//! **Tables of text** (CSV), with columns separated by commas, semicolons or tabs: the first line names the columns.
//! The first column is the key. The others become a JSON object of texts, also if there is only one other column.
//!
//! Encodings are found out, unless the user names one: see [`lines`].

mod columns;
mod json;
mod lines;
#[cfg(test)]
mod tests;

use crate::cli_error::CliError;
use columns::Columns;
use encoding_rs::Encoding;
pub use json::{to_line, types_line};
use lines::Lines;
use std::io::Read;

/// The longest line in bytes, and the longest entry if it has several lines. Shorter in tests, which are quicker so.
const LINE_MAX: usize = if cfg!(test) { 1 << 20 } else { 64 << 20 };

/// A key or a value, as a text gives it.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Field {
    /// Plain text: of a table of text, or typed on the command line.
    Text(String),
    /// JSON, exactly as it is in the text.
    Json(String),
    /// The bytes that are stored.
    Stored(Vec<u8>),
}

type KeyAndValue = (Field, Field);

/// A key, its value, and where they are in the text.
#[derive(PartialEq, Eq, Debug)]
pub struct TextEntry {
    /// The first line of the entry. The file's first line has the number 1.
    pub line: u64,
    pub key: Field,
    pub value: Field,
}

/// Reads the entries of a text, and ends at the first error. Takes memory for one entry.
pub struct TextEntries<R> {
    /// The name of the text in errors.
    name: String,
    lines: Lines<R>,
    /// A line that was read, and not used yet.
    next: Option<(u64, String)>,
    /// The types of keys and values, if the text tells them.
    pub types: Option<[String; 2]>,
    /// The shapes of the values' serde types, if the first line has them.
    pub shapes: Option<String>,
    /// None for JSON Lines.
    columns: Option<Box<Columns>>,
    has_failed: bool,
}

/// The mistake in a line, and how to mend it.
struct LineFault {
    line: u64,
    what: String,
}

impl LineFault {
    fn new(line: u64, what: impl Into<String>) -> LineFault {
        LineFault { line, what: what.into() }
    }
}

impl<R: Read> TextEntries<R> {
    /// `name` stands for the text in errors, and `encoding` is the one that the user has named.
    pub fn new(name: &str, input: R, encoding: Option<&'static Encoding>) -> Result<TextEntries<R>, CliError> {
        let lines = Lines::new(input, encoding).map_err(|e| CliError::new(format!("{name}: {e}")))?;
        let mut entries = TextEntries {
            name: name.into(),
            lines,
            next: None,
            types: None,
            shapes: None,
            columns: None,
            has_failed: false,
        };
        entries.begin().map_err(|LineFault { line, what }| entries.error(line, &what))?;
        Ok(entries)
    }

    /// Some of the text that was read is no UTF-8, and was taken for Windows-1252.
    pub fn is_windows_1252(&self) -> bool {
        self.lines.is_windows_1252()
    }

    /// The first line whose values have spaces behind separators, if the names of the columns have them as well.
    pub fn spaced_line(&self) -> Option<u64> {
        self.columns.as_ref()?.spaced_line
    }

    /// An error that names the text and the line.
    pub fn error(&self, line: u64, what: &str) -> CliError {
        CliError::new(format!("{}, line {line}: {what}", self.name))
    }

    /// Finds out the form of the text by its first lines.
    fn begin(&mut self) -> Result<(), LineFault> {
        let Some((line, text)) = self.next_line()? else { return Ok(()) };
        if !text.trim_start().starts_with(['{', '[']) {
            if text.find('{').is_some_and(|at| json::from_line(&text[at..]).is_ok()) {
                return Err(LineFault::new(line, json::no_object(&text)));
            }
            if let Some(first) = self.lines.find_ahead(json::is_object) {
                let what = format!(
                    "{} is not a JSON object, and the JSON Lines start on line {first}: delete everything above that \
                     line",
                    json::excerpt(&text)
                );
                return Err(LineFault::new(line, what));
            }
            self.columns = Some(Columns::new(line, text, &mut self.lines)?.into());
            return Ok(());
        }
        (self.types, self.shapes) = json::types(&text).map_or((None, None), |(types, shapes)| (Some(types), shapes));
        self.next = Some((line, text)).filter(|_| self.types.is_none());
        Ok(())
    }

    /// The next line that is not empty.
    fn next_line(&mut self) -> Result<Option<(u64, String)>, LineFault> {
        loop {
            match self.next.take().map_or_else(|| self.lines.next(), |next| Ok(Some(next)))? {
                Some((_, text)) if text.trim().is_empty() => (),
                next => return Ok(next),
            }
        }
    }

    fn read(&mut self) -> Result<Option<TextEntry>, LineFault> {
        while let Some((line, text)) = self.next_line()? {
            let entry = match &mut self.columns {
                Some(columns) => columns.entry(line, text, &mut self.lines)?,
                None => Some(json::from_line(text.trim()).map_err(|what| LineFault::new(line, what))?),
            };
            if let Some((key, value)) = entry {
                return Ok(Some(TextEntry { line, key, value }));
            }
        }
        Ok(None)
    }
}

impl<R: Read> Iterator for TextEntries<R> {
    type Item = Result<TextEntry, CliError>;

    fn next(&mut self) -> Option<Self::Item> {
        if self.has_failed {
            return None;
        }
        let result = self.read().map_err(|LineFault { line, what }| self.error(line, &what));
        self.has_failed = result.is_err();
        result.transpose()
    }
}
