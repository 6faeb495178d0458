//! Text that people load into a table, and print from it: an entry is a key and a value.
//!
//! **JSON Lines**: an object with `key` and `value` in each line. In place of `key` there may be `key_hex`, and
//! `value_hex` in place of `value`: the stored bytes in hexadecimal digits. A first line with `key_type` and
//! `value_type` tells the types of the table. Only this form can hold every entry, so [`to_line`] writes it.
//!
//! **Tables of text** (CSV), with columns separated by commas, semicolons or tabs: the user names the columns, or says
//! that the first line does. The first column is the key. The others become a JSON object of texts, also if there is only one.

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
use quorate::named::{NESTING_MAX, is_too_deep};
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

/// The meaning of the first row of a table of text, according to the user.
#[derive(Default)]
pub enum FirstRow {
    /// The user has not said it, so a table of text is refused.
    #[default]
    Unknown,
    Header,
    /// It is data, and the columns have these names.
    Data(Vec<String>),
}

/// The flags that describe a text.
#[derive(Default)]
pub struct TextForm {
    pub encoding: Option<&'static Encoding>,
    pub first_row: FirstRow,
}

/// Reads the entries of a text, and ends at the first error. Takes memory for one entry.
pub struct TextEntries<R> {
    /// The name of the text in errors.
    name: String,
    source: EntrySource<R>,
    /// The types of keys and values, if the text tells them.
    pub types: Option<[String; 2]>,
    /// The shapes of the values' serde types, if the first line has them.
    pub shapes: Option<String>,
    has_failed: bool,
}

enum EntrySource<R> {
    /// JSON Lines, and a line that was read and not used yet.
    Json(Box<Lines<R>>, Option<(u64, String)>),
    Table(Box<Columns<R>>),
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
    /// `name` stands for the text in errors.
    pub fn new(name: &str, input: R, form: &TextForm) -> Result<TextEntries<R>, CliError> {
        let lines = Lines::new(input, form.encoding).map_err(|e| CliError::new(format!("{name}: {e}")))?;
        TextEntries::begin(name, lines, &form.first_row).map_err(|LineFault { line, what }| error(name, line, &what))
    }

    /// An error that names the text and the line.
    pub fn error(&self, line: u64, what: &str) -> CliError {
        error(&self.name, line, what)
    }

    /// Finds out the form of the text by its first lines.
    fn begin(name: &str, mut lines: Lines<R>, first_row: &FirstRow) -> Result<TextEntries<R>, LineFault> {
        let of = |source| TextEntries { name: name.into(), source, types: None, shapes: None, has_failed: false };
        let Some((line, text)) = next_line(&mut lines)? else { return Ok(of(EntrySource::Json(lines.into(), None))) };
        if text.trim_start().starts_with(['{', '[']) {
            if !matches!(first_row, FirstRow::Unknown) {
                return Err(LineFault::new(line, "the input is JSON, which has no columns: omit the flag for CSV"));
            }
            let Some((types, shapes)) = json::types(&text) else {
                return Ok(of(EntrySource::Json(lines.into(), Some((line, text)))));
            };
            if types.iter().any(|name| is_too_deep(name)) {
                let what = format!("a type is nested more than {NESTING_MAX} levels deep: use a flatter type");
                return Err(LineFault::new(line, what));
            }
            return Ok(TextEntries { types: Some(types), shapes, ..of(EntrySource::Json(lines.into(), None)) });
        }
        if text.find('{').is_some_and(|at| json::from_line(&text[at..]).is_ok()) {
            return Err(LineFault::new(line, json::no_object(&text)));
        }
        if let Some(first) = lines.find_ahead(json::is_object) {
            let what = format!(
                "{} is not a JSON object, and the JSON Lines start on line {first}: delete everything above that line",
                json::excerpt(&text)
            );
            return Err(LineFault::new(line, what));
        }
        Ok(of(EntrySource::Table(Columns::new(line, text, lines, first_row)?.into())))
    }

    fn read(&mut self) -> Result<Option<TextEntry>, LineFault> {
        let next = match &mut self.source {
            EntrySource::Table(columns) => return columns.entry(),
            EntrySource::Json(lines, first) => first.take().map_or_else(|| next_line(lines), |it| Ok(Some(it)))?,
        };
        let Some((line, text)) = next else { return Ok(None) };
        let (key, value) = json::from_line(text.trim()).map_err(|what| LineFault::new(line, what))?;
        Ok(Some(TextEntry { line, key, value }))
    }
}

fn error(name: &str, line: u64, what: &str) -> CliError {
    CliError::new(format!("{name}, line {line}: {what}"))
}

/// The next line that is not empty.
fn next_line<R: Read>(lines: &mut Lines<R>) -> Result<Option<(u64, String)>, LineFault> {
    loop {
        match lines.next()? {
            Some((_, text)) if text.trim().is_empty() => (),
            next => return Ok(next),
        }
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
