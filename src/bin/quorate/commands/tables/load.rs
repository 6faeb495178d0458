//! The command `load`: writes the entries of a text into a table.

use crate::cli_error::CliError;
use crate::commands::files::import::{self, STDIO};
use crate::commands::protection::Protection;
use crate::commands::repair::cold::finish_coding;
use crate::commands::tables::text::{FirstRow, TextEntries, TextEntry, TextForm};
use crate::commands::tables::{AnyTable, TEXT};
use crate::context::{Context, note};
use crate::help::examples;
use crate::input::common_flags::VOLUME;
use crate::input::parse;
use crate::input::volume_path::VolumePath;
use crate::store::with_tables;
use encoding_rs::Encoding;
use quorate::{Store, StoreError, Table};
use serde_json::json;
use std::fs::File;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

/// A load that has freed less than this leaves the space to the volume's own reclaiming.
const GIVEN_BACK_MIN: u64 = 16 << 20;
/// The time that a load may take to give space back, beyond the time that it took itself.
const GIVING_BACK: Duration = Duration::from_secs(15);

/// Load a table from JSON Lines or CSV
///
/// If any line is invalid, nothing is written. Lines are limited to 64 MiB. In an existing table, entries with matching
/// keys are overwritten and the others are kept.
///
/// A new table has text keys and values. For other types, start JSON Lines with a header such as
/// `{"key_type":"u64","value_type":"quorate::Json"}`, as `dump` does. Types can be nested 32 levels deep. To start over,
/// remove the table with `drop`.
///
/// JSON Lines input has one `{"key": ..., "value": ...}` per line. CSV input needs --header or --columns, and is
/// separated by commas, semicolons or tabs. The first column is the key, and the others become a JSON object. Spaces are
/// trimmed from column names, but not from keys or values.
#[derive(clap::Args)]
#[command(after_help = examples(&[
    "quorate load db notes notes.jsonl",
    "quorate load db users users.csv --header --encoding windows-1252",
    "quorate load db users rows.csv --columns id,name,age",
]))]
pub struct LoadArguments {
    #[arg(help = VOLUME)]
    volume: VolumePath,
    /// The name of the table, which is created if it does not exist
    #[arg(value_parser = parse::name)]
    table: String,
    /// The input file. `-` is standard input
    file: PathBuf,
    /// The encoding of input that has no byte-order mark, such as windows-1252 or shift_jis [default: utf-8]
    #[arg(long, value_parser = parse::encoding)]
    encoding: Option<&'static Encoding>,
    /// The first line of the CSV input is its header
    #[arg(long, conflicts_with = "columns")]
    header: bool,
    /// The CSV input has no header, and its columns have these names, separated by commas
    #[arg(long, value_name = "NAMES", value_delimiter = ',')]
    columns: Option<Vec<String>>,
}

/// `quorate load`: writes all entries of a text into a table, or none of them.
pub fn run(ctx: &Context, arguments: &LoadArguments) -> Result<(), CliError> {
    let LoadArguments { volume: ref path, ref table, ref file, encoding, header, ref columns } = *arguments;
    let first_row = match columns {
        Some(names) if names.len() < 2 => return Err(CliError::usage("name the key's column and at least one more")),
        Some(names) => FirstRow::Data(names.iter().map(|name| name.trim().into()).collect()),
        None if header => FirstRow::Header,
        None => FirstRow::Unknown,
    };
    let form = TextForm { encoding, first_row };
    let name = file.display().to_string();
    // Standard input and pipes can be read once.
    let reopen = || {
        let is_file = file != Path::new(STDIO) && file.metadata().is_ok_and(|metadata| metadata.is_file());
        is_file.then(|| TextEntries::new(&name, import::open(file).ok()?, &form).ok()).flatten()
    };
    let mut entries = TextEntries::new(&name, import::open(file)?, &form)?;
    let protection = Protection::read(ctx, path)?;
    with_tables(ctx, path, |store| {
        let begun = Instant::now();
        let any = AnyTable::find(store.read()?.tables()?, table);
        let types = entries.types.take();
        if let (Some(any), Some(types)) = (&any, &types)
            && any.types != *types
        {
            let [[key, value], [other_key, other_value]] = [types, &any.types];
            return Err(CliError::new(format!(
                "{name}: has keys of type `{key}` and values of type `{value}`, but table {table:?} has `{other_key}` \
                 and `{other_value}`: load it into another table"
            )));
        }
        let before = (protection.forbids && any.is_some()).then(|| store.read()).transpose()?;
        let any = any.unwrap_or_else(|| AnyTable::new(table, types.unwrap_or([TEXT.into(), TEXT.into()])));
        let old = before.as_ref().map(|txn| txn.table(any.table())).transpose()?;
        let admit = |key: &[u8]| match &old {
            Some(old) if old.contains(key)? => {
                protection.check(format!("overwrite the entry {}", any.readable_key(key)))
            }
            _ => Ok(()),
        };
        let outcome = write(store, &any, &mut entries, admit)?;
        // The old state would keep the space that is given back below.
        drop(old);
        drop(before);
        let count = match outcome {
            LoadOutcome::All(count) => count,
            LoadOutcome::Repeated(key) => return Err(explain_repeated(&any, &key, &name, reopen())),
        };
        ctx.print(json!({ "loaded": table, "entries": count }), format_args!("loaded {table} {count}"))?;
        give_back(store, GIVING_BACK + begun.elapsed());
        finish_coding(ctx, store.volume());
        Ok(())
    })
}

/// Gives the space of the sorted runs and of the table's old tree back to the file systems, if it is a fifth of the log.
fn give_back(store: &Store, timeout: Duration) {
    // The end of the command tells of an error.
    let is_freed = store.wait_freed().is_ok();
    let health = store.volume().own_health();
    let is_much = store.bytes_freed() >= GIVEN_BACK_MIN.max(health.space.allocated / 5);
    // A history window keeps that log anyway.
    if is_freed && is_much && health.history.window.is_none() && !store.volume().compact(timeout) {
        note("some temporary space used by the load has not been freed yet: run `quorate compact` to free it");
    }
}

enum LoadOutcome {
    /// The number of entries.
    All(u64),
    /// Nothing was written, because several entries have this key.
    Repeated(Vec<u8>),
}

/// The key and the value that the table stores for an entry. A key has `most` bytes at most.
fn stored(any: &AnyTable, key_len_max: usize, entry: TextEntry) -> Result<(Vec<u8>, Vec<u8>), String> {
    let key = any.key.store(entry.key)?;
    if key.len() > key_len_max {
        return Err(StoreError::KeyTooLong { len: key.len(), most: key_len_max }.to_string());
    }
    Ok((key, any.value.store(entry.value)?))
}

/// Writes the entries in one transaction, if `admit` takes each key.
fn write(
    store: &Store,
    any: &AnyTable,
    entries: &mut TextEntries<File>,
    admit: impl Fn(&[u8]) -> Result<(), CliError>,
) -> Result<LoadOutcome, CliError> {
    let (mut count, mut failure) = (0, None);
    let shapes = entries.shapes.take();
    let all = std::iter::from_fn(|| {
        let entry = entries.next()?.and_then(|entry| {
            let line = entry.line;
            let (key, value) = stored(any, store.key_max(), entry).map_err(|what| entries.error(line, &what))?;
            admit(&key).map(|()| (key, value))
        });
        count += 1;
        entry.map_err(|e| failure = Some(e)).ok()
    });
    let txn = store.write()?;
    let table = Table::<Vec<u8>, Vec<u8>>::with_types(&any.name, [&any.types[0], &any.types[1]]);
    let mut table = txn.table(table)?;
    if let Some(shapes) = shapes {
        table.add_shapes(&shapes)?;
    }
    let loaded = table.load_distinct(all);
    drop(table);
    crate::interrupt::halt_if_interrupted();
    if let Some(failure) = failure {
        return Err(failure);
    }
    if let Some(key) = loaded? {
        return Ok(LoadOutcome::Repeated(key));
    }
    txn.commit()?.wait()?;
    Ok(LoadOutcome::All(count))
}

/// Finds the lines of a key that several entries have, if the text can be read again.
fn explain_repeated(any: &AnyTable, key: &[u8], name: &str, reopen: Option<TextEntries<File>>) -> CliError {
    let mut first = None;
    for TextEntry { line, key: other, .. } in reopen.into_iter().flatten().map_while(Result::ok) {
        if any.key.store(other).is_ok_and(|other| other == key) {
            if let Some(first) = first {
                return CliError::new(format!(
                    "{name}, line {line}: the same key is also on line {first}: remove one of them"
                ));
            }
            first = Some(line);
        }
    }
    CliError::new(format!("{name}: several entries have the key {}: keep only one", any.readable_key(key)))
}
