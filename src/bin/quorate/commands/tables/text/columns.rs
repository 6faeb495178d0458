//! Tables of text, as spreadsheets save them.

use super::lines::Lines;
use super::{Field, KeyAndValue, LINE_MAX, LineFault};
use csv_core::{ReadRecordResult, Reader, ReaderBuilder};
use serde_json::{Map, Value};
use std::collections::HashSet;
use std::io::Read;

/// The columns of a table.
pub struct Columns {
    rows: Rows,
    /// The line that names the columns.
    line: u64,
    /// The name of a column that has none is empty.
    names: Vec<String>,
    /// A space follows a separator of the names.
    is_spaced: bool,
    /// The first line in which a value has such a space, too.
    pub spaced_line: Option<u64>,
}

impl Columns {
    /// Reads the names of the columns, which begin in this line.
    pub fn new<R: Read>(mut line: u64, mut text: String, lines: &mut Lines<R>) -> Result<Columns, LineFault> {
        // Excel writes and reads such a first line.
        let given = text.trim_matches(['"', '\r', '\n']).strip_prefix("sep=").map(str::to_string);
        let first = line;
        while given.is_some() && (line == first || text.trim().is_empty()) {
            (line, text) = lines.next()?.ok_or(LineFault::new(line, "the file ends after this line"))?;
        }
        let separator = match given.as_deref().map(str::as_bytes) {
            Some([separator]) => Ok(*separator),
            Some(_) => Err("one character must follow `sep=` in the line above".into()),
            None => find_separator(&text),
        };
        let separator = separator.map_err(|what| LineFault::new(line, what))?;
        let mut rows = Rows { reader: ReaderBuilder::new().delimiter(separator).build(), separator };
        let is_spaced = text.as_bytes().windows(2).any(|pair| pair == [separator, b' ']);
        let mut names = rows.read(line, text, lines, true)?;
        names.iter_mut().for_each(|name| *name = name.trim().into());
        while names.pop_if(|name| name.is_empty()).is_some() {}
        if names.len() < 2 {
            return Err(LineFault::new(line, ONE_COLUMN));
        }
        let mut seen = HashSet::new();
        if let Some(name) = names[1..].iter().find(|name| !name.is_empty() && !seen.insert(*name)) {
            return Err(LineFault::new(line, format!("two columns are named {name:?}: rename one")));
        }
        Ok(Columns { rows, line, names, is_spaced, spaced_line: None })
    }

    /// Reads the row that begins in this line. None if all its columns are empty.
    pub fn entry<R: Read>(
        &mut self,
        line: u64,
        text: String,
        lines: &mut Lines<R>,
    ) -> Result<Option<KeyAndValue>, LineFault> {
        let fault = |what: String| Err(LineFault::new(line, what));
        let row = self.rows.read(line, text, lines, false)?;
        if row.iter().all(String::is_empty) {
            return Ok(None);
        }
        if row.len() < self.names.len() {
            return fault(format!(
                "the row has {} columns, but the header on line {} has {}: check for a missing or extra line break or \
                 quote",
                row.len(),
                self.line,
                self.names.len()
            ));
        }
        if self.is_spaced && row[1..].iter().any(|value| value.starts_with(' ')) {
            self.spaced_line.get_or_insert(line);
        }
        let mut columns = row.into_iter().enumerate();
        let key = columns.next().map(|(_, key)| key).unwrap_or_default();
        if key.is_empty() {
            return fault("the first column is the key, but it is empty: fill it in".into());
        }
        let mut value = Map::new();
        for (n, text) in columns {
            match self.names.get(n) {
                Some(name) if !name.is_empty() => _ = value.insert(name.clone(), text.into()),
                _ if text.is_empty() => (),
                _ => return fault(format!("{text:?} is in column {}, which has no name on line {}", n + 1, self.line)),
            }
        }
        Ok(Some((Field::Text(key), Field::Json(Value::from(value).to_string()))))
    }
}

const ONE_COLUMN: &str = "there is only one column, but the first line must name a key column and at least one value column: separate them \
     with commas, semicolons or tabs, and delete anything above the header";

/// The character that separates the names of the columns.
fn find_separator(names: &str) -> Result<u8, String> {
    // Every second part lies between quotes.
    let outside = names.split('"').step_by(2).collect::<Vec<_>>().join("\"");
    let count = |separator: char| outside.matches(separator).count();
    // Tabs that only stand beside commas or semicolons, or at the end, are spaces around names.
    let mut parts = outside.split([',', ';']);
    let has_tabs = parts.next().is_some_and(|first| first.trim_end().contains('\t'))
        || parts.any(|part| part.trim().contains('\t'));
    match [usize::from(has_tabs), count(';'), count(',')] {
        [0, 0, 0] => Err(ONE_COLUMN.into()),
        [(1..), ..] => Ok(b'\t'),
        // Names between semicolons often have commas, so more commas prove nothing.
        [0, semicolons @ (1..), commas] if semicolons <= commas => {
            Err("the separator could be a comma or a semicolon: add a first line with `sep=,` or `sep=;`".into())
        }
        [0, 0, _] => Ok(b','),
        [0, ..] => Ok(b';'),
    }
}

/// A place in a row. The reader accepts text behind a closing quote, and so would join two rows if one lacks a quote.
#[derive(Clone, Copy)]
enum Quoting {
    ColumnStart,
    Plain,
    Inside,
    /// Behind a quote that ends the text, unless another one follows.
    Quote,
    Closed,
}

impl Quoting {
    /// The place behind `byte`; none if no row has that byte here.
    fn after(self, byte: u8, separator: u8) -> Option<Quoting> {
        use Quoting::{Closed, ColumnStart, Inside, Plain, Quote};
        match (self, byte) {
            (Inside, b'"') => Some(Quote),
            (Inside, _) | (ColumnStart | Quote, b'"') => Some(Inside),
            _ if [separator, b'\r', b'\n'].contains(&byte) => Some(ColumnStart),
            (ColumnStart | Plain, _) => Some(Plain),
            (Quote | Closed, _) => (byte == b' ').then_some(Closed),
        }
    }

    /// `text`, which begins at this place, without white space at the start of a column. Behind a closing quote any
    /// white space becomes a plain space.
    fn without_padding(mut self, text: &str, separator: u8) -> String {
        let mut kept = String::new();
        for c in text.chars() {
            let byte = if c.is_ascii() { c as u8 } else { u8::MAX };
            let is_space = c.is_whitespace() && ![separator, b'\r', b'\n'].contains(&byte);
            match self {
                Quoting::ColumnStart if is_space => (),
                Quoting::Quote | Quoting::Closed if is_space => {
                    kept.push(' ');
                    self = Quoting::Closed;
                }
                _ => {
                    kept.push(c);
                    self = self.after(byte, separator).unwrap_or(self);
                }
            }
        }
        kept
    }
}

/// Reads rows, which have several lines if there are line breaks between quotes.
struct Rows {
    reader: Reader,
    separator: u8,
}

impl Rows {
    /// The row that begins in this line, which is not empty. In a header, quotes may have spaces around them.
    fn read<R: Read>(
        &mut self,
        line: u64,
        mut text: String,
        lines: &mut Lines<R>,
        is_header: bool,
    ) -> Result<Vec<String>, LineFault> {
        let (mut output, mut ends) = (Vec::new(), Vec::new());
        let (mut output_len, mut ends_len, mut input_len) = (0, 0, 0);
        let mut quoting = Quoting::ColumnStart;
        loop {
            if !text.ends_with(['\r', '\n']) {
                text.push('\n');
            }
            input_len += text.len();
            if input_len > LINE_MAX {
                let what = format!("the row is longer than {} MiB: is a quote missing?", LINE_MAX >> 20);
                return Err(LineFault::new(line, what));
            }
            if is_header {
                text = quoting.without_padding(&text, self.separator);
            }
            let after = text.bytes().try_fold(quoting, |quoting, byte| quoting.after(byte, self.separator));
            let what = "text follows a closing quote in the row that begins here: is a quote missing, or not doubled?";
            quoting = after.ok_or_else(|| LineFault::new(line, what))?;
            // The output is never longer than the input. Each column but the last ends with a separator.
            output.resize(output_len + text.len(), 0);
            ends.resize(ends_len + text.bytes().filter(|&byte| byte == self.separator).count() + 1, 0);
            let (result, _, written, ended) =
                self.reader.read_record(text.as_bytes(), &mut output[output_len..], &mut ends[ends_len..]);
            output_len += written;
            ends_len += ended;
            // An LF behind a CR is left over, and means nothing.
            if result == ReadRecordResult::Record {
                break;
            }
            let next = lines.next()?;
            (_, text) = next.ok_or(LineFault::new(line, "the quoted field that starts here has no closing quote"))?;
        }
        let mut begin = 0;
        let column = |end: &usize| {
            // Cut at ASCII characters, so it is UTF-8 like the lines.
            String::from_utf8_lossy(&output[std::mem::replace(&mut begin, *end)..*end]).into_owned()
        };
        Ok(ends[..ends_len].iter().map(column).collect())
    }
}
