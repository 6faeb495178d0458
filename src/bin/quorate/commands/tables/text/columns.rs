//! Tables of text, as spreadsheets save them.

use super::lines::Lines;
use super::{Field, FirstRow, LINE_MAX, LineFault, TextEntry};
use csv::{Reader, ReaderBuilder, StringRecord};
use serde_json::{Map, Value};
use std::collections::HashSet;
use std::io::{self, Read};

/// The columns of a table.
pub struct Columns<R> {
    reader: Reader<RowText<R>>,
    /// The name of a column that has none is empty.
    names: Vec<String>,
    /// Where the names come from, for errors.
    origin: String,
    /// A space follows a separator of the names.
    is_spaced: bool,
}

/// The values of a row, which has several lines if there are line breaks between quotes.
struct CsvRow {
    line: u64,
    values: Vec<String>,
    /// A space follows a separator.
    is_spaced: bool,
}

impl<R: Read> Columns<R> {
    /// Begins to read the table that starts in this line.
    pub fn new(mut line: u64, mut text: String, mut lines: Lines<R>, first: &FirstRow) -> Result<Self, LineFault> {
        // Excel writes and reads such a first line.
        let given = text.trim_matches(['"', '\r', '\n']).strip_prefix("sep=").map(str::to_string);
        let start = line;
        while given.is_some() && (line == start || text.trim().is_empty()) {
            (line, text) = lines.next()?.ok_or(LineFault::new(line, "the file ends after this line"))?;
        }
        let separator = match given.as_deref().map(str::as_bytes) {
            Some([separator]) => Ok(*separator),
            Some(_) => Err("one character must follow `sep=` in the line above".into()),
            None => find_separator(&text),
        };
        let separator = separator.map_err(|what| LineFault::new(line, what))?;
        let shown = super::json::excerpt(&text);
        let input = RowText { lines, line, text, given: 0, is_tabbed: separator == b'\t', fault: None };
        let mut reader = ReaderBuilder::new().delimiter(separator).has_headers(false).flexible(true).from_reader(input);
        let (mut names, origin, is_spaced) = match first {
            FirstRow::Data(names) => (names.clone(), "the list of columns".into(), false),
            FirstRow::Unknown => {
                let what = format!(
                    "{shown} could be the header or the first row: if it is the header, add --header; if it is a row, \
                     name the columns with --columns"
                );
                return Err(LineFault::new(line, what));
            }
            FirstRow::Header => {
                let header = read_row(&mut reader)?.ok_or(LineFault::new(line, ONE_COLUMN))?;
                let names = header.values.iter().map(|name| bare_name(name).into()).collect();
                (names, format!("the header on line {line}"), header.is_spaced)
            }
        };
        while names.pop_if(|name| name.is_empty()).is_some() {}
        if names.len() < 2 {
            return Err(LineFault::new(line, ONE_COLUMN));
        }
        let mut seen = HashSet::new();
        if let Some(name) = names[1..].iter().find(|name| !name.is_empty() && !seen.insert(*name)) {
            return Err(LineFault::new(line, format!("two columns are named {name:?}: rename one")));
        }
        Ok(Columns { reader, names, origin, is_spaced })
    }

    /// Reads the next row that is not empty.
    pub fn entry(&mut self) -> Result<Option<TextEntry>, LineFault> {
        let Some(CsvRow { line, values, is_spaced }) = read_row(&mut self.reader)? else { return Ok(None) };
        let fault = |what: String| Err(LineFault::new(line, what));
        if values.len() < self.names.len() {
            return fault(format!(
                "the row has {} columns, but {} has {}: check for a missing or extra line break or quote",
                values.len(),
                self.origin,
                self.names.len()
            ));
        }
        if self.is_spaced && is_spaced {
            return fault(
                "a space follows a separator, as in the header, and may or may not belong to the value: delete the \
                 spaces, or put them between the value's quotes"
                    .into(),
            );
        }
        let mut columns = values.into_iter().enumerate();
        let key = columns.next().map(|(_, key)| key).unwrap_or_default();
        if key.is_empty() {
            return fault("the first column is the key, but it is empty: fill it in".into());
        }
        let mut value = Map::new();
        for (n, text) in columns {
            match self.names.get(n) {
                Some(name) if !name.is_empty() => _ = value.insert(name.clone(), text.into()),
                _ if text.is_empty() => (),
                _ => return fault(format!("{text:?} is in column {}, which has no name in {}", n + 1, self.origin)),
            }
        }
        Ok(Some(TextEntry { line, key: Field::Text(key), value: Field::Json(Value::from(value).to_string()) }))
    }
}

/// A column's name without the spaces around it, and without quotes that stood behind such spaces.
fn bare_name(name: &str) -> &str {
    let name = name.trim();
    name.strip_prefix('"').and_then(|name| name.strip_suffix('"')).map_or(name, str::trim)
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

/// The next row that is not empty.
fn read_row<R: Read>(reader: &mut Reader<RowText<R>>) -> Result<Option<CsvRow>, LineFault> {
    let mut record = StringRecord::new();
    loop {
        let found = reader.read_record(&mut record);
        let input = reader.get_mut();
        let line = input.line;
        if !found.map_err(|e| input.fault.take().unwrap_or_else(|| LineFault::new(line, e.to_string())))? {
            return Ok(None);
        }
        input.given = 0;
        let is_tabbed = input.is_tabbed;
        let text = std::mem::take(&mut input.text);
        let cells = cells(&text, &record).ok_or_else(|| LineFault::new(line, BAD_QUOTES))?;
        // Many programs write tab-separated text without quoting, so a quote may be part of a value.
        let is_row = |line: &str| line.matches('\t').count() + 1 == record.len();
        if is_tabbed
            && text.trim_end_matches(['\r', '\n']).contains(['\r', '\n'])
            && text.split(['\r', '\n']).filter(|line| !line.is_empty()).all(is_row)
        {
            return Err(LineFault::new(line, ROWS_OR_QUOTES));
        }
        if record.iter().any(|value| !value.is_empty()) {
            let is_spaced = cells[1..].iter().any(|cell| cell.starts_with(' '));
            return Ok(Some(CsvRow { line, values: record.iter().map(String::from).collect(), is_spaced }));
        }
    }
}

const ROWS_OR_QUOTES: &str = "the lines from here on could be several rows, or one row with line breaks between quotes: put \
                              each value that begins with a quote between quotes and double its own, or use commas";

const BAD_QUOTES: &str = "a quoted field in the row that begins here does not end with a closing quote: is a quote \
                          missing, or not doubled?";

/// The part of a row's text that each value came from. None if a value is not what stands between its quotes: the
/// reader accepts any text behind a closing quote, and so joins two rows if the first one lacks a quote.
fn cells<'a>(mut text: &'a str, values: &StringRecord) -> Option<Vec<&'a str>> {
    let cell_of = |value: &str| {
        let is_quoted = text.starts_with('"');
        let cell = text.get(..value.len() + if is_quoted { value.matches('"').count() + 2 } else { 0 })?;
        text = text.get(cell.len() + 1..).unwrap_or_default();
        if is_quoted {
            let between = cell[1..].trim_end().strip_suffix('"')?.replace("\"\"", "\"");
            value.strip_prefix(&between).filter(|padding| padding.trim().is_empty())?;
        }
        Some(cell)
    };
    values.iter().map(cell_of).collect()
}

/// Gives the reader one line at a time, so that the lines that it has taken are the text of its next row.
struct RowText<R> {
    lines: Lines<R>,
    /// The number of the first line in `text`.
    line: u64,
    text: String,
    /// The bytes of `text` that the reader has taken.
    given: usize,
    is_tabbed: bool,
    /// Why the last read failed.
    fault: Option<LineFault>,
}

impl<R: Read> RowText<R> {
    fn add_line(&mut self) -> Result<(), LineFault> {
        while let Some((line, text)) = self.lines.next()? {
            if self.text.is_empty() {
                if text.trim().is_empty() {
                    continue;
                }
                self.line = line;
            }
            self.text += &text;
            break;
        }
        if self.text.len() > LINE_MAX {
            let what = format!("the row is longer than {} MiB: is a quote missing?", LINE_MAX >> 20);
            return Err(LineFault::new(self.line, what));
        }
        Ok(())
    }
}

impl<R: Read> Read for RowText<R> {
    fn read(&mut self, to: &mut [u8]) -> io::Result<usize> {
        if self.given == self.text.len()
            && let Err(fault) = self.add_line()
        {
            self.fault = Some(fault);
            return Err(io::ErrorKind::InvalidData.into());
        }
        let len = (&self.text.as_bytes()[self.given..]).read(to)?;
        self.given += len;
        Ok(len)
    }
}
