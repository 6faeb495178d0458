//! A node that has only a connection of the extension's VFS.

use super::sql::{self, DATABASE};
use crate::cli_error::CliError;
use crate::commands::sqlite::sqlite_calls::SqliteConnection;
use crate::context::{Context, note};
use crate::dev::torture::lists::ListSet;
use crate::dev::torture::wire::{CallKind, NodeAnswer, NodeCall};
use crate::input::volume_path::VolumePath;
use quorate::Options;
use std::os::unix::ffi::OsStrExt;

/// A connection ends after this many calls. So a node that has become the volume's writer soon makes way for the others.
const CALLS_MAX: usize = 8;

/// Answers calls until standard input ends.
pub fn run(ctx: &Context, volume: &VolumePath, options: &Options) -> Result<(), CliError> {
    let vfs = quorate::sqlite::register_by_uri(options).map_err(CliError::new)?;
    let paths: Vec<&[u8]> = volume.0.paths().iter().map(|path| path.as_os_str().as_bytes()).collect();
    let escaped: String = paths.join(&b',').iter().map(|byte| format!("%{byte:02x}")).collect();
    let parameters = format!("{vfs}&linger=0&volume={escaped}");
    let mut kept: Option<SqliteConnection> = None;
    for (count, line) in std::io::stdin().lines().enumerate() {
        let line = line.map_err(CliError::new)?;
        let (id, call) = NodeCall::parse(&line).ok_or_else(|| CliError::usage("only `torture` starts a node"))?;
        let answer = match call.kind {
            CallKind::Clock(seconds) => {
                quorate::shift_wall_clock(seconds);
                NodeAnswer::Done { seen: Vec::new(), lsn: 0 }
            }
            _ if call.reads == ListSet::SQL => {
                let answer = work(&mut kept, &parameters, id, call).unwrap_or_else(sql::failure);
                if !answer.failure().is_empty() {
                    note(format!("call {id}: {}", answer.failure()));
                }
                answer
            }
            _ => NodeAnswer::Refused("this node has only SQLite".into()),
        };
        ctx.print_text(answer.to_line(id))?;
        if !answer.failure().is_empty() || count.is_multiple_of(CALLS_MAX) {
            // That also ends a transaction.
            kept = None;
        }
    }
    Ok(())
}

fn work(
    kept: &mut Option<SqliteConnection>,
    parameters: &str,
    id: u64,
    call: NodeCall,
) -> Result<NodeAnswer, CliError> {
    let db = match kept.take() {
        Some(db) => db,
        None => SqliteConnection::open(DATABASE, parameters)?,
    };
    db.execute(b"PRAGMA busy_timeout = 200", |_| Ok(()))?;
    let answer = sql::work(kept.insert(db), id, call)?;
    // A read shows unsettled commits, which the next writer may discard. Without them it may lack acknowledged ones.
    if let NodeAnswer::Done { seen, .. } = &answer
        && let [(_, end)] = seen[..]
        && call.appends.is_empty()
        && !sql::has(&SqliteConnection::open(DATABASE, &format!("{parameters}&settled=1"))?, end)?
    {
        return Ok(NodeAnswer::Refused("the last entry is not settled".into()));
    }
    Ok(answer)
}
