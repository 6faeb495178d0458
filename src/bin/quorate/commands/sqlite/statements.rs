//! Runs SQL on a database in the volume, and copies databases in and out.

use super::SqliteArguments;
use super::rows::RowPrinter;
use super::sqlite_calls::{self, SqliteConnection};
use super::sqlite3::Sqlite3;
use crate::cli_error::{CliError, PIPE_CLOSED, at_path};
use crate::commands::protection::Protection;
use crate::commands::{files, settings};
use crate::context::{Context, note, warn};
use crate::input::unsettled::StateChoice;
use crate::input::volume_path::VolumePath;
use crate::store::with_tables;
use quorate::sqlite::stored_name;
use quorate::{ReadTxn, Store};
use rustix::fs::Mode;
use serde_json::json;
use std::io::{self, BufRead, IsTerminal, Read};
use std::path::Path;

/// The longest statement that SQLite takes.
const STATEMENT_MAX: usize = 1_000_000_000;

pub fn run(ctx: &Context, arguments: &SqliteArguments) -> Result<(), CliError> {
    let SqliteArguments { volume, database, sql, import, export } = arguments;
    if let Some(file) = export {
        check_no_journal(file)?;
        let (view, _reader) = files::view(ctx, volume, None)?;
        let database = &stored_name(database, true, || Ok(ReadTxn::of(view.clone())?)).map_err(CliError::new)?;
        quorate::sqlite::check_no_journal(&ReadTxn::of(view)?, database).map_err(CliError::new)?;
        // Each state of the volume has a whole database.
        return files::export_file(ctx, volume, database, file, None);
    }
    let source = import.as_deref().map(SqliteConnection::read_file).transpose()?;
    limit_new_files(ctx, volume);
    let is_typed = sql.is_none() && import.is_none() && io::stdin().is_terminal();
    let is_standby = || ctx.open_reader(volume).is_ok_and(|r| r.own_health().upstream.is_some_and(|from| from.follows));
    // The extension in another process closes the volume on request.
    let opens = || ctx.open_writer(volume).map(crate::context::close).is_ok();
    let has_choice = ctx.state != StateChoice::Acknowledged;
    if has_choice && source.is_some() {
        return Err(CliError::usage("with --visible or --settled the database is read-only: omit --import"));
    }
    let only_reads = source.is_none()
        && ctx.reads_as_writer()
        && (has_choice
            || ctx.running_writer(volume)?.is_some_and(|_| !opens())
            || is_standby()
            || lacks_quorum(ctx, volume));
    if is_typed {
        note("end each statement with `;`. Use .tables and .schema to explore the database, and .quit to exit");
    }
    if only_reads {
        let member = Store::join(volume.0.clone(), &ctx.options)?;
        let is_settled = ctx.state == StateChoice::Settled;
        member
            .member()
            .unsettled()
            .inspect(|unsettled| crate::input::unsettled::tell(unsettled, !is_settled && !unsettled.is_synchronous));
        let database = &stored_name(database, false, || Ok(member.read_visible()?)).map_err(CliError::new)?;
        let vfs = quorate::sqlite::register_member(&member).map_err(CliError::new)?;
        let db = SqliteConnection::open(database, &format!("{vfs}&settled={is_settled}"))?;
        return match sql {
            Some(sql) => RowPrinter::new(ctx, false).execute(&db, sql.as_bytes()),
            None => read_statements(ctx, &db, is_typed, None).map(drop),
        };
    }
    let sqlite3 = if is_typed && !ctx.json { Sqlite3::find() } else { None };
    let mut dot_command = None;
    with_tables(ctx, volume, |store| {
        let database = &stored_name(database, false, || Ok(store.read()?)).map_err(CliError::new)?;
        if source.is_some() {
            let is_there = || crate::store::has(store.volume().view(), database);
            Protection::read(ctx, volume)?.check_if(is_there, format_args!("replace the database {database:?}"))?;
        }
        let vfs = quorate::sqlite::register(store).map_err(CliError::new)?;
        let db = SqliteConnection::open(database, vfs)?;
        match (source, sql) {
            (Some(source), _) => {
                db.copy_from(&source)?;
                let bytes = store.read()?.file(database)?.len();
                ctx.print(json!({ "stored": database, "bytes": bytes }), format_args!("stored {database} {bytes}"))?;
            }
            (None, Some(sql)) => RowPrinter::new(ctx, false).execute(&db, sql.as_bytes())?,
            (None, None) => dot_command = read_statements(ctx, &db, is_typed, sqlite3.as_ref())?,
        }
        if db.is_in_transaction() {
            return Err(CliError::new("the last transaction had no COMMIT and was rolled back"));
        }
        Ok(())
    })?;
    match sqlite3.zip(dot_command) {
        Some((sqlite3, dot_command)) => Err(sqlite3.replace_process(ctx, arguments, &dot_command)),
        None => Ok(()),
    }
}

/// Keeps the ordinary files that SQLite creates, as for `VACUUM INTO`, from being more readable than the volume.
fn limit_new_files(ctx: &Context, volume: &VolumePath) {
    // The statements report a volume that cannot be opened.
    let mode = settings::file_mode(ctx, volume).unwrap_or(files::PRIVATE);
    let before = rustix::process::umask(Mode::empty());
    rustix::process::umask(before | Mode::from(0o044 & !mode));
}

/// Whether too few slots are left to write the volume, although it can be read.
fn lacks_quorum(ctx: &Context, volume: &VolumePath) -> bool {
    let good = |reader: quorate::Reader| reader.own_health().slots.iter().filter(|slot| slot.fault.is_none()).count();
    // A blank slot counts once an open has formatted it.
    let refuses = || {
        let opened = ctx.open_writer(volume).map(crate::context::close);
        opened.inspect_err(|e| warn(format!("the database is read-only: {}", e.message))).is_err()
    };
    ctx.open_reader(volume).is_ok_and(|reader| good(reader) < 4) && refuses()
}

/// SQLite would apply the journal of the file that is replaced to the new one.
fn check_no_journal(file: &Path) -> Result<(), CliError> {
    for end in ["-wal", "-journal"] {
        let mut journal = file.as_os_str().to_owned();
        journal.push(end);
        if std::fs::metadata(&journal).is_ok_and(|journal| journal.len() > 0) {
            let journal = journal.display();
            return Err(CliError::new(format!("{journal}: belongs to another database; export to another name")));
        }
    }
    Ok(())
}

/// Whether statements may leave something in their connection that later ones depend on.
fn may_change_connection(sql: &[u8]) -> bool {
    let mut words = sql.split(|byte| !byte.is_ascii_alphanumeric() && *byte != b'_');
    words.any(|word| {
        ["pragma", "attach", "temp", "temporary"].iter().any(|key| word.eq_ignore_ascii_case(key.as_bytes()))
    })
}

/// Runs the statements of standard input. An error ends a script, but not a shell. Returns the dot command for which
/// `sqlite3` must take over, if there is one.
fn read_statements(
    ctx: &Context,
    db: &SqliteConnection,
    is_typed: bool,
    sqlite3: Option<&Sqlite3>,
) -> Result<Option<Vec<u8>>, CliError> {
    let (mut input, mut sql) = (io::stdin().lock(), Vec::new());
    let mut printer = RowPrinter::new(ctx, is_typed);
    let mut has_own_state = false;
    for line in 1_u64.. {
        if is_typed {
            eprint!("{}> ", if sql.is_empty() { "sqlite" } else { "   ..." });
        }
        let read = input.by_ref().take((STATEMENT_MAX - sql.len()) as u64).read_until(b'\n', &mut sql);
        crate::interrupt::halt_if_interrupted();
        let is_over = read.map_err(at_path(Path::new("standard input")))? == 0;
        let done = match sql.trim_ascii() {
            _ if sql.len() == STATEMENT_MAX => Err(CliError::new("a statement is 1 GB or larger: split it")),
            comment if comment.starts_with(b"--") && !comment.contains(&b'\n') => Ok(()),
            b".quit" | b".exit" => break,
            b".tables" => {
                printer.execute(db, b"SELECT name FROM sqlite_schema WHERE type IN ('table', 'view') ORDER BY 1")
            }
            b".schema" => printer.execute(db, b"SELECT sql || ';' AS sql FROM sqlite_schema WHERE sql NOT NULL"),
            [b'.', ..] if sqlite3.is_some() && db.is_in_transaction() => {
                Err(CliError::new("this dot command needs a new connection: end the transaction first"))
            }
            [b'.', ..] if sqlite3.is_some() && has_own_state => Err(CliError::new(
                "this dot command needs a new connection, which would lack the settings, attached databases and temporary \
                 tables of this one: quit, and type it first",
            )),
            dot_command @ [b'.', ..] if sqlite3.is_some() => return Ok(Some(dot_command.to_vec())),
            [b'.', ..] => Err(CliError::new(
                "only .tables, .schema and .quit are supported: for other dot commands, use sqlite3 with the \
                     extension",
            )),
            sql if is_over || sql.is_empty() || sql.ends_with(b";") && sqlite_calls::is_complete(sql) => {
                has_own_state |= sqlite3.is_some() && may_change_connection(sql);
                printer.execute(db, sql)
            }
            _ => continue,
        };
        sql.clear();
        match done {
            Err(e) if e.exit_status == PIPE_CLOSED => return Err(e),
            Err(e) if is_typed => warn(e.message),
            done => done.map_err(|e| CliError::new(format!("line {}: {}", line - u64::from(is_over), e.message)))?,
        }
        if is_over {
            break;
        }
    }
    Ok(None)
}
