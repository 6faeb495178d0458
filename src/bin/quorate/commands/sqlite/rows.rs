//! Prints the rows of statements. SQLite returns the rows of `RETURNING` before it commits, so those are held back until
//! the commit has succeeded.

use super::sqlite_calls::{RowValue, SqliteConnection, StatementStep};
use crate::cli_error::{CliError, not_printed};
use crate::context::Context;
use crate::output::stdout;
use quorate::sqlite::TemporaryFile;
use serde_json::{Map, Value};
use std::io::{self, Write};

/// More bytes of held rows move from memory to a temporary file.
const MEMORY_MAX: u64 = 4 << 20;

pub struct RowPrinter<'a> {
    ctx: &'a Context,
    /// A person at a terminal sees the rows of an open transaction, and decides about its commit.
    is_typed: bool,
    /// Lines that wait for a commit, each behind its length. Later rows queue behind them, to keep the order.
    held: Option<TemporaryFile>,
}

impl RowPrinter<'_> {
    pub fn new(ctx: &Context, is_typed: bool) -> RowPrinter<'_> {
        RowPrinter { ctx, is_typed, held: None }
    }

    /// Runs statements, and prints each row as a line. After an error the held rows are never printed.
    pub fn execute(&mut self, db: &SqliteConnection, sql: &[u8]) -> Result<(), CliError> {
        let result = db.execute_in_steps(sql, |step| match step {
            StatementStep::Row { values, writes } => self.add(&line_of(values, self.ctx.json), writes),
            StatementStep::Done if db.is_in_transaction() && !self.is_typed => Ok(()),
            StatementStep::Done => self.print_held(),
        });
        result.inspect_err(|_| self.held = None)
    }

    fn add(&mut self, line: &[u8], writes: bool) -> Result<(), CliError> {
        if !writes && self.held.is_none() {
            return print(line);
        }
        let held = self.held.get_or_insert_with(|| TemporaryFile::new(MEMORY_MAX));
        let entry = [&(line.len() as u64).to_le_bytes(), line].concat();
        held.write_at(held.size(), &entry).map_err(|e| {
            CliError::new(format!("cannot hold the rows until the commit: {e}; check the directory in TMPDIR"))
        })
    }

    fn print_held(&mut self) -> Result<(), CliError> {
        let Some(mut held) = self.held.take() else { return Ok(()) };
        let mut offset = 0;
        while offset < held.size() {
            let line = read_line(&mut held, &mut offset)
                .map_err(|e| CliError::new(format!("the statements have run, but their rows cannot be read: {e}")))?;
            print(&line)?;
        }
        Ok(())
    }
}

fn print(line: &[u8]) -> Result<(), CliError> {
    let mut stdout = stdout();
    stdout.write_all(&[line, b"\n"].concat()).and_then(|()| stdout.flush()).map_err(not_printed)
}

fn read_line(held: &mut TemporaryFile, offset: &mut u64) -> io::Result<Vec<u8>> {
    let mut len = [0; 8];
    *offset += held.read_at(*offset, &mut len)? as u64;
    let mut line = vec![0; u64::from_le_bytes(len) as usize];
    *offset += held.read_at(*offset, &mut line)? as u64;
    Ok(line)
}

/// A row with `|` between its values, or as a JSON object.
fn line_of(row: Vec<RowValue>, is_json: bool) -> Vec<u8> {
    if !is_json {
        return row.iter().map(|cell| cell.text.as_slice()).collect::<Vec<_>>().join(&b'|');
    }
    let mut object = Map::new();
    for (i, RowValue { column, value, .. }) in row.into_iter().enumerate() {
        object.insert(if object.contains_key(&column) { format!("{column}:{i}") } else { column }, value);
    }
    Value::Object(object).to_string().into()
}
