//! Shows what the tables and files of a volume take, for `info`. It takes no longer for a larger volume.

use crate::cli_error::CliError;
use crate::commands::info::print_labelled;
use crate::commands::tables::AnyTable;
use crate::context::Context;
use crate::output::render;
use quorate::{Debt, FileInfo, ReadTxn, Reader, StoreError, TableStats};
use serde_json::{Value, json};
use std::cmp::Reverse;
use std::time::{Duration, Instant};

/// The most time for all tables together, and for the files.
const TIME: Duration = Duration::from_secs(1);
/// More tables or files are counted, and not named. Both need memory for each name.
const NAMED_MAX: usize = 1000;
/// The most lines of tables, and of files, for people.
const LINES_MAX: usize = 10;

/// The tables and files of a state, the largest first.
struct Inventory {
    tables: Vec<(String, TableStats)>,
    /// Tables that are not among them.
    more_tables: usize,
    all_files: TableStats,
    /// Empty if there are too many.
    files: Vec<FileInfo>,
    debt: Debt,
}

impl Inventory {
    fn read(reader: &Reader) -> Result<Inventory, StoreError> {
        let txn = ReadTxn::of(reader.view())?;
        let (mut left, begin, mut tables) = (txn.tables()?, Instant::now(), Vec::new());
        let more_tables = left.len().saturating_sub(NAMED_MAX);
        left.truncate(NAMED_MAX);
        while let Some(info) = left.pop() {
            // The other tables get the time that one leaves of its share.
            let time = TIME.saturating_sub(begin.elapsed()) / (left.len() as u32 + 1);
            let any = AnyTable::new(&info.name, [info.key_type, info.value_type]);
            let stats = txn.table(any.table())?.stats(time)?;
            tables.push((info.name, stats));
        }
        tables.sort_by(|a, b| b.1.bytes.cmp(&a.1.bytes).then_with(|| a.0.cmp(&b.0)));
        let all_files = txn.file_stats(TIME)?;
        let has_few = all_files.is_complete && all_files.entries <= NAMED_MAX as u64;
        let mut files = if has_few { txn.files()? } else { Vec::new() };
        files.sort_by_key(|file| Reverse(file.len));
        Ok(Inventory { tables, more_tables, all_files, files, debt: txn.debt()? })
    }
}

/// Numbers that may be too low say so.
fn at_least(stats: &TableStats) -> &'static str {
    if stats.is_complete { "" } else { "at least " }
}

/// Prints a line for each of the largest tables and files.
pub fn print(ctx: &Context, reader: &Reader) -> Result<(), CliError> {
    let contents = match Inventory::read(reader) {
        Ok(contents) => contents,
        // Pages that a program has laid out itself.
        Err(StoreError::NoStore) => return Ok(()),
        Err(e) => return print_labelled(ctx, "tables", format!("cannot be read: {e}")),
    };
    let Inventory { tables, more_tables, all_files, files, debt } = contents;
    for (name, stats) in tables.iter().take(LINES_MAX) {
        let (entries, size) = (render::count(stats.entries, "key"), render::bytes(stats.bytes));
        print_labelled(ctx, "table", format!("{name}  {}{entries}, {size}", at_least(stats)))?;
    }
    let more = tables.len().saturating_sub(LINES_MAX) + more_tables;
    if more > 0 {
        print_labelled(ctx, "", format!("and {}: `quorate tables` lists all", render::count(more, "other table")))?;
    }
    for FileInfo { path, len, .. } in files.iter().take(LINES_MAX) {
        print_labelled(ctx, "file", format!("{path}  {}", render::bytes(*len)))?;
    }
    let all = render::count(all_files.entries, "file");
    if all_files.entries > files.len().min(LINES_MAX) as u64 {
        let size = render::bytes(all_files.bytes);
        print_labelled(ctx, "files", format!("{}{all}, {size}: `quorate ls` lists all", at_least(&all_files)))?;
    }
    if debt != Debt::default() {
        let [unfreed, unmerged] = [debt.unfreed_bytes, debt.unmerged_bytes].map(render::bytes);
        print_labelled(ctx, "debt", format!("about {unfreed} to free and {unmerged} to merge in each copy"))?;
    }
    Ok(())
}

/// The same as JSON. Null if the volume has pages of another program, or they cannot be read.
pub fn facts(reader: &Reader) -> Value {
    let Ok(Inventory { tables, more_tables, all_files, files, debt }) = Inventory::read(reader) else {
        return Value::Null;
    };
    let table = |(name, stats): (String, TableStats)| {
        json!({ "table": name, "entries": stats.entries, "depth": stats.depth, "branch_pages": stats.branch_pages,
            "leaf_pages": stats.leaf_pages, "overflow_pages": stats.overflow_pages, "bytes": stats.bytes,
            "complete": stats.is_complete })
    };
    let file = |FileInfo { path, len, .. }| json!({ "name": path, "bytes": len });
    json!({
        "tables": tables.into_iter().map(table).collect::<Vec<_>>(), "more_tables": more_tables,
        "files": files.into_iter().map(file).collect::<Vec<_>>(),
        "all_files": { "count": all_files.entries, "bytes": all_files.bytes, "complete": all_files.is_complete },
        "debt": { "unfreed_bytes": debt.unfreed_bytes, "unmerged_bytes": debt.unmerged_bytes },
    })
}
