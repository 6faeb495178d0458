//! The list that a node keeps in SQLite.

use super::NodeStore;
use crate::cli_error::CliError;
use crate::commands::sqlite::sqlite_calls::SqliteConnection;
use crate::dev::torture::lists::{ListEnd, SQL_LIST};
use crate::dev::torture::wire::{NodeAnswer, NodeCall};
use quorate::Store;
use serde_json::Value;
use std::cell::RefCell;

pub const DATABASE: &str = "list.db";
const CREATE: &str = "CREATE TABLE IF NOT EXISTS list(place INTEGER PRIMARY KEY, id INTEGER UNIQUE, ballast)";

thread_local! {
    /// Each thread has a connection of its own. It is dropped after an error, which also ends its transaction.
    static CONNECTION: RefCell<Option<SqliteConnection>> = const { RefCell::new(None) };
}

pub struct SqlList {
    vfs: &'static str,
}

pub fn create(store: &Store) -> Result<(), CliError> {
    let db = SqliteConnection::open(DATABASE, quorate::sqlite::register(store).map_err(CliError::new)?)?;
    rows(&db, CREATE).map(drop)
}

fn rows(db: &SqliteConnection, sql: &str) -> Result<Vec<Vec<Value>>, CliError> {
    let mut rows = Vec::new();
    db.execute(sql.as_bytes(), |row| {
        rows.push(row.into_iter().map(|cell| cell.value).collect());
        Ok(())
    })?;
    Ok(rows)
}

fn end(db: &SqliteConnection) -> Result<ListEnd, CliError> {
    let last = rows(db, "SELECT place, id FROM list ORDER BY place DESC LIMIT 1")?;
    let number = |column: usize| last.first().and_then(|row| row[column].as_u64()).unwrap_or(0);
    Ok(ListEnd { len: number(0) as usize, id: number(1) })
}

/// Whether the list begins with the one that has this end.
pub fn has(db: &SqliteConnection, end: ListEnd) -> Result<bool, CliError> {
    let found = rows(db, &format!("SELECT 1 FROM list WHERE place = {} AND id = {}", end.len, end.id))?;
    Ok(end.len == 0 || !found.is_empty())
}

pub fn failure(error: CliError) -> NodeAnswer {
    match error.message.contains("malformed") || error.message.contains("not a database") {
        true => NodeAnswer::Damaged(error.message),
        false => NodeAnswer::Refused(error.message),
    }
}

/// The answer to a call whose `COMMIT` has failed. Some errors promise that nothing was committed.
fn failure_of_commit(error: CliError) -> NodeAnswer {
    let has = |words: &str| error.message.contains(words);
    let is_refused = has("did not commit the transaction") || has("database is locked");
    if is_refused && !has("is not known") {
        NodeAnswer::Refused(error.message)
    } else {
        NodeAnswer::Unknown(error.message)
    }
}

/// Reads the list's end, and appends to it if the call says so. One entry in eight takes several pages.
pub fn work(db: &SqliteConnection, id: u64, call: NodeCall) -> Result<NodeAnswer, CliError> {
    let done = |end| NodeAnswer::Done { seen: vec![(SQL_LIST, end)], lsn: 0 };
    if call.appends.is_empty() {
        return Ok(done(end(db)?));
    }
    rows(db, "BEGIN IMMEDIATE")?;
    let end = end(db)?;
    let bytes = if id.is_multiple_of(8) { 12_000 } else { 500 };
    rows(db, &format!("INSERT INTO list VALUES ({}, {id}, zeroblob({bytes}))", end.len + 1))?;
    Ok(rows(db, "COMMIT").map_or_else(failure_of_commit, |_| done(end)))
}

impl SqlList {
    pub fn new(store: &NodeStore) -> Result<SqlList, CliError> {
        let vfs = match store {
            NodeStore::Opened(store) => quorate::sqlite::register(store),
            NodeStore::Joined(member, _) => quorate::sqlite::register_member(member),
        };
        Ok(SqlList { vfs: vfs.map_err(CliError::new)? })
    }

    fn with(&self, work: impl FnOnce(&SqliteConnection) -> Result<NodeAnswer, CliError>) -> NodeAnswer {
        // A member's read may be old, but must show nothing that the next writer discards.
        let open = || SqliteConnection::open(DATABASE, &format!("{}&settled=1", self.vfs));
        let db = match CONNECTION.take().map_or_else(open, Ok) {
            Ok(db) => db,
            Err(e) => return failure(e),
        };
        let answer = work(&db).unwrap_or_else(failure);
        CONNECTION.set(answer.failure().is_empty().then_some(db));
        answer
    }

    /// Makes the list, and then answers `done`.
    pub fn create(&self, done: NodeAnswer) -> NodeAnswer {
        self.with(|db| rows(db, CREATE).map(|_| done))
    }

    pub fn answer(&self, id: u64, call: NodeCall) -> NodeAnswer {
        self.with(|db| work(db, id, call))
    }

    /// Adds this list to an audit of the others.
    pub fn complete(&self, audit: NodeAnswer) -> NodeAnswer {
        let NodeAnswer::Audited(mut lists) = audit else { return audit };
        self.with(|db| {
            // The writer may still be in the commit of a process that was killed.
            if rows(db, "BEGIN IMMEDIATE; ROLLBACK").is_err_and(|e| e.message.contains("database is locked")) {
                return Ok(NodeAnswer::Refused("a transaction of SQLite is under way".into()));
            }
            let findings = rows(db, "PRAGMA integrity_check")?;
            if findings != [["ok"]] {
                return Ok(NodeAnswer::Damaged(format!("SQLite's integrity check says {}", Value::from(findings))));
            }
            let ids = rows(db, "SELECT id FROM list ORDER BY place")?;
            lists[SQL_LIST] = ids.iter().map(|row| row[0].as_u64().unwrap_or(0)).collect();
            Ok(NodeAnswer::Audited(lists))
        })
    }
}
