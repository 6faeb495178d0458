//! The commands on tables: `tables`, `put`, `get`, `delete`, `drop`, `scan` and `dump`.

pub mod load;
pub mod text;
pub mod text_encoding;

use crate::cli_error::{CliError, not_printed};
use crate::commands::protection::Protection;
use crate::context::{Context, warn};
use crate::help::examples;
use crate::input::common_flags::{SOURCE, VOLUME};
use crate::input::misnamed::quoted;
use crate::input::parse;
use crate::input::volume_path::VolumePath;
use crate::output::stdout;
use crate::store::with_tables;
use quorate::named::from_hex;
use quorate::{HeldEntry, ReadTxn, Table, TableInfo};
use serde_json::json;
use std::io::{BufWriter, Write};
use std::ops::Bound;
use text::{Field, to_line, types_line};
use text_encoding::{HEX, StoredType};

/// Help for `--at` of the commands that read tables.
const TABLES_AT: &str = "Read a past state: a snapshot name, an LSN, or a time (see `backtrack --help`)";

/// Help for KEY.
const KEY: &str = "The key: text, a number, or JSON for a composite key, such as `'[\"Ada\",7]'`";

/// The type of keys and of values in a table that is made here.
pub const TEXT: &str = "str";

/// Keys and values as they are stored.
pub type RawBytes = &'static [u8];

/// A table of any types.
pub struct AnyTable {
    pub name: String,
    pub types: [String; 2],
    pub key: StoredType,
    pub value: StoredType,
}

impl AnyTable {
    pub fn new(name: &str, types: [String; 2]) -> AnyTable {
        let (key, value) = (StoredType::new(&types[0], true), StoredType::new(&types[1], false));
        AnyTable { name: name.into(), types, key, value }
    }

    /// Finds a table among those that there are.
    pub fn find(tables: Vec<TableInfo>, name: &str) -> Option<AnyTable> {
        let info = tables.into_iter().find(|info| info.name == name)?;
        Some(AnyTable::new(name, [info.key_type, info.value_type]))
    }

    pub fn table(&self) -> Table<'_, RawBytes, RawBytes> {
        Table::with_types(&self.name, [&self.types[0], &self.types[1]])
    }

    /// The stored bytes of a key that was typed on the command line.
    fn key(&self, text: &str) -> Result<Vec<u8>, CliError> {
        let bytes = text.strip_prefix(HEX).filter(|_| self.types[0] != TEXT).and_then(from_hex);
        self.key.store(bytes.map_or_else(|| Field::Text(text.into()), Field::Stored)).map_err(|why| {
            if !self.types[0].starts_with('(') || text.trim_start().starts_with('[') {
                return CliError::usage(why);
            }
            let array = Some(format!("[{text}]")).filter(|array| self.key.store(Field::Text(array.clone())).is_ok());
            let array = quoted(array.as_deref().unwrap_or(r#"["Ada",7]"#).as_ref());
            CliError::usage(format!("{why}; write a composite key as JSON, such as {array}"))
        })
    }

    /// The line of an entry in JSON.
    fn line(&self, key: &[u8], value: &[u8]) -> Result<String, CliError> {
        to_line(self.key.show(key), self.value.show(value)).map_err(|what| {
            let key = self.readable_key(key);
            CliError::new(format!("key {key}: {what}; `quorate get` prints a value of any length"))
        })
    }

    /// A stored key in one line, for people.
    pub fn readable_key(&self, key: &[u8]) -> String {
        self.key.readable(key)
    }
}

fn no_table(name: &str) -> CliError {
    CliError::new(format!("there is no table {name:?}: `quorate tables` lists the existing tables"))
}

fn no_key(table: &str, key: &str) -> CliError {
    CliError::new(format!("table {table:?} has no key {key:?}: `quorate scan` lists the keys"))
}

/// Runs `read` on all tables of the state `at`, or of the newest one.
fn with_reader(
    ctx: &Context,
    path: &VolumePath,
    at: Option<&str>,
    read: impl FnOnce(&ReadTxn) -> Result<(), CliError>,
) -> Result<(), CliError> {
    let (view, _reader) = crate::commands::files::view(ctx, path, at)?;
    read(&ReadTxn::of(view)?)
}

/// The same for a command that reads entries. A rescue leaves out the lost pages of the journal, and then fails at the end.
fn with_entries(
    ctx: &Context,
    path: &VolumePath,
    at: Option<&str>,
    read: impl FnOnce(&ReadTxn) -> Result<(), CliError>,
) -> Result<(), CliError> {
    if !ctx.rescue {
        return with_reader(ctx, path, at, read);
    }
    with_reader(ctx, path, at, |txn| {
        let mut lost = 0;
        let left = txn.tables_left(|e| {
            lost += 1;
            warn(format!("rescue: skipping the commits in part of the journal: {e}"));
        })?;
        let result = read(&left);
        if lost == 0 {
            return result;
        }
        result.unwrap_or_else(|e| warn(e.message));
        Err(CliError::new(format!(
            "the table was read without {} of the journal: any key may be missing, have an older value, or reappear \
             after being deleted",
            crate::output::render::count(lost, "lost part")
        )))
    })
}

/// List the tables with their key and value types
#[derive(clap::Args)]
#[command(after_help = examples(&["quorate tables db"]))]
pub struct TablesArguments {
    #[arg(help = SOURCE)]
    volume: VolumePath,
    #[arg(long, value_name = "RESTORE_POINT", help = TABLES_AT)]
    at: Option<String>,
}

/// `quorate tables`: the name and the types of each table.
pub fn list(ctx: &Context, arguments: &TablesArguments) -> Result<(), CliError> {
    let TablesArguments { volume: path, at } = arguments;
    with_reader(ctx, path, at.as_deref(), |txn| {
        for TableInfo { name, key_type, value_type, .. } in txn.tables()? {
            let facts = json!({ "table": name, "key_type": key_type, "value_type": value_type });
            ctx.print(facts, format_args!("{name}  (keys: {key_type}, values: {value_type})"))?;
        }
        Ok(())
    })
}

/// Print the value of a key
///
/// A JSON value is printed as one line. Other values get a trailing newline only on a terminal.
#[derive(clap::Args)]
#[command(after_help = examples(&["quorate get db notes monday", r#"quorate get db notes monday --at "1h ago""#]))]
pub struct GetArguments {
    #[arg(help = SOURCE)]
    volume: VolumePath,
    /// The name of the table
    table: String,
    #[arg(allow_negative_numbers = true, help = KEY)]
    key: String,
    #[arg(long, value_name = "RESTORE_POINT", help = TABLES_AT)]
    at: Option<String>,
}

/// `quorate get`: prints a value. A pipe gets it as it is, and JSON as a line.
pub fn get(ctx: &Context, arguments: &GetArguments) -> Result<(), CliError> {
    let GetArguments { volume: path, table, key, at } = arguments;
    with_entries(ctx, path, at.as_deref(), |txn| {
        let any = AnyTable::find(txn.tables()?, table).ok_or_else(|| no_table(table))?;
        let stored = any.key(key)?;
        let entries = txn.table(any.table())?;
        let mut output = stdout();
        let mut ends_line = output.is_terminal();
        if any.value.is_plain() && !ctx.json {
            // It may be longer than memory.
            let value = entries.reader(&stored[..])?.ok_or_else(|| no_key(table, key))?;
            let (mut at, mut part) = (0, vec![0; value.len().min(1 << 20) as usize]);
            while at < value.len() {
                let len = value.read_at(at, &mut part)?;
                output.write_all(&part[..len]).map_err(not_printed)?;
                at += len as u64;
            }
        } else {
            let value = entries.get(&stored[..])?.ok_or_else(|| no_key(table, key))?;
            if ctx.json {
                return ctx.print_data(any.line(&stored, value.value())?);
            }
            let text = match any.value.show(value.value()) {
                Field::Json(json) => {
                    ends_line |= any.value.has_json();
                    any.value.unquoted(json).into_bytes()
                }
                Field::Text(_) | Field::Stored(_) => value.value().to_vec(),
            };
            output.write_all(&text).map_err(not_printed)?;
        }
        let end = if ends_line { "\n" } else { "" };
        output.write_all(end.as_bytes()).and_then(|()| output.flush()).map_err(not_printed)
    })
}

/// Insert or replace one entry in a table
///
/// A missing table is created with text keys and values. If the table stores JSON, the value must be JSON.
#[derive(clap::Args)]
#[command(after_help = examples(&[r#"quorate put db notes monday "buy milk""#]))]
pub struct PutArguments {
    #[arg(help = VOLUME)]
    volume: VolumePath,
    /// The name of the table
    #[arg(value_parser = parse::name)]
    table: String,
    #[arg(allow_negative_numbers = true, help = KEY)]
    key: String,
    /// The value, in the same forms as the key
    #[arg(allow_negative_numbers = true)]
    value: String,
}

/// `quorate put`: writes an entry, and makes the table if there is none.
pub fn put(ctx: &Context, arguments: &PutArguments) -> Result<(), CliError> {
    let PutArguments { volume: path, table, key, value } = arguments;
    let protection = Protection::read(ctx, path)?;
    with_tables(ctx, path, |store| {
        let any = AnyTable::find(store.read()?.tables()?, table);
        if let Some(any) = &any {
            let is_there = || Ok(store.read()?.table(any.table())?.contains(&any.key(key)?[..])?);
            protection.check_if(is_there, format_args!("overwrite the entry {key:?}"))?;
        }
        let any = any.unwrap_or_else(|| AnyTable::new(table, [TEXT.into(), TEXT.into()]));
        let stored = any.value.store(Field::Text(value.into())).map_err(CliError::usage)?;
        store.insert(any.table(), &any.key(key)?[..], &stored[..])?.wait()?;
        ctx.print(json!({ "put": key, "table": table }), format_args!("put {key}"))
    })
}

/// Remove one entry from a table
#[derive(clap::Args)]
#[command(after_help = examples(&["quorate delete db notes monday"]))]
pub struct DeleteArguments {
    #[arg(help = VOLUME)]
    volume: VolumePath,
    /// The name of the table
    table: String,
    #[arg(allow_negative_numbers = true, help = KEY)]
    key: String,
}

/// `quorate delete`: removes an entry.
pub fn delete(ctx: &Context, arguments: &DeleteArguments) -> Result<(), CliError> {
    let DeleteArguments { volume: path, table, key } = arguments;
    with_tables(ctx, path, |store| {
        let txn = store.read()?;
        let any = AnyTable::find(txn.tables()?, table).ok_or_else(|| no_table(table))?;
        let stored = any.key(key)?;
        if !txn.table(any.table())?.contains(&stored[..])? {
            return Err(no_key(table, key));
        }
        // It would keep a full volume from freeing space.
        drop(txn);
        store.remove(any.table(), &stored[..])?.wait()?;
        ctx.print(json!({ "deleted": key, "table": table }), format_args!("deleted {key}"))
    })
}

/// Remove a table and all its entries
#[derive(clap::Args)]
#[command(after_help = examples(&["quorate drop db notes"]))]
pub struct DropArguments {
    #[arg(help = VOLUME)]
    volume: VolumePath,
    /// The name of the table
    #[arg(value_parser = parse::name)]
    table: String,
}

/// `quorate drop`: removes a table, and frees its pages.
pub fn drop_table(ctx: &Context, arguments: &DropArguments) -> Result<(), CliError> {
    let DropArguments { volume: path, table } = arguments;
    with_tables(ctx, path, |store| {
        let (was_there, commit) = store.update(|txn| txn.remove_table(table))?;
        commit.wait()?;
        if !was_there {
            return Err(no_table(table));
        }
        ctx.print(json!({ "dropped": table }), format_args!("dropped {table}"))
    })
}

/// Print the entries of a table in key order
///
/// Binary data is shown as hex:00ff. The other commands also accept keys in that form.
#[derive(clap::Args)]
#[command(after_help = examples(&["quorate scan db notes", "quorate scan db notes --from a --to n --limit 10"]))]
pub struct ScanArguments {
    #[arg(help = SOURCE)]
    volume: VolumePath,
    /// The name of the table
    table: String,
    /// Start at this key
    #[arg(long, value_name = "KEY", allow_negative_numbers = true)]
    from: Option<String>,
    /// Stop before this key
    #[arg(long, value_name = "KEY", allow_negative_numbers = true)]
    to: Option<String>,
    /// Print at most this many entries
    #[arg(long, value_name = "COUNT")]
    limit: Option<usize>,
    #[arg(long, value_name = "RESTORE_POINT", help = TABLES_AT)]
    at: Option<String>,
}

/// `quorate scan`: a line for each entry.
pub fn scan(ctx: &Context, arguments: &ScanArguments) -> Result<(), CliError> {
    let ScanArguments { volume: path, table, from, to, limit, at } = arguments;
    with_entries(ctx, path, at.as_deref(), |txn| {
        let any = AnyTable::find(txn.tables()?, table).ok_or_else(|| no_table(table))?;
        print_entries(txn, &any, [from.as_deref(), to.as_deref()], *limit, |key, value| match ctx.json {
            true => any.line(key, value),
            false => Ok(format!("{}\t{}", any.key.readable(key), any.value.readable(value))),
        })
    })
}

/// Print a table as JSON Lines for `load`
///
/// Unless keys and values are both text, the first line declares their types: `{"key_type":"u64","value_type":"str"}`.
#[derive(clap::Args)]
#[command(after_help = examples(&["quorate dump db notes"]))]
pub struct DumpArguments {
    #[arg(help = SOURCE)]
    volume: VolumePath,
    /// The name of the table
    table: String,
    #[arg(long, value_name = "RESTORE_POINT", help = TABLES_AT)]
    at: Option<String>,
}

/// `quorate dump`: the lines from which `load` makes the same table.
pub fn dump(ctx: &Context, arguments: &DumpArguments) -> Result<(), CliError> {
    let DumpArguments { volume: path, table, at } = arguments;
    with_entries(ctx, path, at.as_deref(), |txn| {
        let any = AnyTable::find(txn.tables()?, table).ok_or_else(|| no_table(table))?;
        if any.types != [TEXT, TEXT] {
            ctx.print_data(types_line([&any.types[0], &any.types[1]], &txn.shapes(table)?))?;
        }
        print_entries(txn, &any, [None, None], None, |key, value| any.line(key, value))
    })
}

/// Prints the entries from the first of `keys` on, and below the second: `limit` of them at most.
fn print_entries(
    txn: &ReadTxn,
    any: &AnyTable,
    keys: [Option<&str>; 2],
    limit: Option<usize>,
    line: impl Fn(&[u8], &[u8]) -> Result<String, CliError>,
) -> Result<(), CliError> {
    let [from, to] = keys.map(|key| key.map(|key| any.key(key)).transpose());
    let (from, to) = (from?, to?);
    let from = from.as_deref().map_or(Bound::Unbounded, Bound::Included);
    let to = to.as_deref().map_or(Bound::Unbounded, Bound::Excluded);
    let table = txn.table(any.table())?;
    let mut output = BufWriter::new(stdout());
    for entry in table.range::<&[u8]>((from, to)).take(limit.unwrap_or(usize::MAX)) {
        let (key, value): HeldEntry<RawBytes, RawBytes> = entry?;
        writeln!(output, "{}", line(key.value(), value.value())?).map_err(not_printed)?;
    }
    output.flush().map_err(not_printed)
}
