//! SQLite databases as files of a [`Store`].
//!
//! ```
//! use quorate::{Options, Store};
//! use rusqlite::{Connection, OpenFlags};
//!
//! # fn main() -> Result<(), Box<dyn std::error::Error>> {
//! # let dir = tempfile::tempdir_in(env!("CARGO_MANIFEST_DIR"))?;
//! # let disks = dir.path();
//! let store = Store::create(disks, &Options::default())?;
//! let vfs = quorate::sqlite::register(&store)?;
//! let db = Connection::open_with_flags_and_vfs("app.db", OpenFlags::default(), vfs)?;
//! db.execute_batch("CREATE TABLE users(name); INSERT INTO users VALUES ('Ada')")?; // durable in four copies
//! assert_eq!(db.query_row("SELECT name FROM users", [], |row| row.get::<_, String>(0))?, "Ada");
//! # drop(db);
//! # store.close()?;
//! # Ok(()) }
//! ```
//!
//! [`Options::pack`](crate::Options::pack) and [`Options::stagger`](crate::Options::stagger) suit SQLite. The extension and
//! the command use both. [The manual](crate::manual::sqlite) explains how transactions, locks and journals work here.

mod attached;
mod database;
mod database_access;
mod database_source;
mod error;
mod extension;
mod fork_connections;
mod full_names;
mod ignored_uris;
mod lingering;
mod message;
mod methods;
mod other_vfs;
mod overrun;
mod parameters;
mod process_state;
mod sending;
mod serving;
mod shared_store;
mod sqlite_api;
mod stored_names;
mod temporary;
#[cfg(test)]
mod tests;
mod turns;
mod vfs;

use crate::store::Store;
use crate::store::api::member::StoreMember;
use database_source::DatabaseSource;

pub use database::check_no_journal;
pub use error::{SqliteError, last_error};
#[doc(hidden)]
pub use extension::{init_extension, register_by_uri};
#[doc(hidden)]
pub use stored_names::stored_name;
#[doc(hidden)]
pub use temporary::TemporaryFile;

/// Registers a VFS whose databases are files of the store, and returns its name. That is `quorate`, or `quorate-2` and
/// so on while other stores have the names before it. A second call for a store returns the same name.
///
/// From now on other processes can write the store's databases through the loadable extension.
///
/// Connections keep the store open, and the VFS does not. The name is free for another store once all handles and
/// connections are dropped.
///
/// # Errors
/// [`SqliteError::Register`].
pub fn register(store: &Store) -> Result<&'static str, SqliteError> {
    register_source(&DatabaseSource::Store(store.clone()))
}

/// Registers a VFS for a member. Its connections read on every member and stay valid through failovers. They write while the
/// member is the writer, and get `SQLITE_READONLY` otherwise. As the writer it commits for the loadable extension, too.
///
/// # Errors
/// [`SqliteError::Register`].
pub fn register_member(member: &StoreMember) -> Result<&'static str, SqliteError> {
    register_source(&DatabaseSource::Member(member.clone()))
}

fn register_source(source: &DatabaseSource) -> Result<&'static str, SqliteError> {
    serving::serve(source);
    vfs::register_store(sqlite_api::SqliteApi::LINKED, source)
}
