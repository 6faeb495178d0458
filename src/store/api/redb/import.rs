//! Copies the tables of a redb database into a store.
//!
//! redb returns a table's entries only to a caller that names its types, so each table needs its own call.

use crate::store::api::write::WriteTxn;
use crate::store::catalog::check_name;
use crate::store::error::StoreError;
use crate::store::types::{EncodeError, Key, Table, Value, encode_pair, key_bytes, value_bytes};
use redb::{MultimapTableDefinition, MultimapTableHandle, ReadTransaction, TableDefinition, TableHandle};
use redb::{ReadableMultimapTable, ReadableTable};
use std::borrow::Borrow;

/// An encoded key and value.
type ImportedEntry = Result<(Vec<u8>, Vec<u8>), StoreError>;

/// A type that accepts the Rust values of redb's type `Old`. Writing this as a plain bound on the import methods would
/// break type inference, so it is a trait.
#[diagnostic::on_unimplemented(message = "a table of `{Self}` does not accept the values of redb's `{Old}`")]
pub trait FromRedb<Old: redb::Value + 'static>: Value {
    /// Borrows a value of redb's type as a value of this type.
    fn of<'r, 'a>(old: &'r Old::SelfType<'a>) -> &'r Self::SelfType<'a>;
}

impl<Old: redb::Value + 'static, New: Value> FromRedb<Old> for New
where
    for<'a> Old::SelfType<'a>: Borrow<New::SelfType<'a>>,
{
    fn of<'r, 'a>(old: &'r Old::SelfType<'a>) -> &'r New::SelfType<'a> {
        old.borrow()
    }
}

impl WriteTxn {
    /// Copies a table of a redb database into a new table. The table may be larger than memory, as in
    /// [`WriteTable::load`](crate::WriteTable::load). Tables that one transaction imports appear together, or not at
    /// all.
    ///
    /// `to` accepts the Rust values that `from` returns, and stores them in its own encoding and order. So a table
    /// whose redb wrapper returns a `User` can become a table of `Json<User>`. The manual's page "Coming from redb" has
    /// an example.
    ///
    /// # Errors
    /// [`StoreError::TableExists`]; [`StoreError::Encode`] if an entry cannot be stored, also for a key that is too long;
    /// [`StoreError::Other`] if redb cannot read the table; or the errors of a load. The transaction can then continue
    /// without the new table.
    pub fn import_redb<OldK, OldV, K, V>(
        &self,
        database: &ReadTransaction,
        from: TableDefinition<'_, OldK, OldV>,
        to: Table<'_, K, V>,
    ) -> Result<(), StoreError>
    where
        OldK: redb::Key + 'static,
        OldV: redb::Value + 'static,
        K: Key + FromRedb<OldK>,
        V: FromRedb<OldV>,
    {
        let name = from.name();
        let table = database.open_table(from).map_err(|e| read_error(name, e))?;
        let entries = table.iter().map_err(|e| read_error(name, e))?.map(|entry| {
            let (key, value) = entry.map_err(|e| read_error(name, e))?;
            Ok((key_bytes::<K, _, _>(&K::of(&key.value()))?, value_bytes::<V, _, _>(&V::of(&value.value()))?))
        });
        self.import(name, to, entries)
    }

    /// Imports a multimap table, which becomes a set of pairs. Each pair is a key, and must not be longer than
    /// [`Store::key_max`](crate::Store::key_max).
    ///
    /// # Errors
    /// The errors of [`import_redb`](Self::import_redb).
    pub fn import_redb_multimap<OldK, OldV, K, V>(
        &self,
        database: &ReadTransaction,
        from: MultimapTableDefinition<'_, OldK, OldV>,
        to: Table<'_, (K, V), ()>,
    ) -> Result<(), StoreError>
    where
        OldK: redb::Key + 'static,
        OldV: redb::Key + 'static,
        K: Key + FromRedb<OldK>,
        V: Key + FromRedb<OldV>,
    {
        let name = from.name();
        let table = database.open_multimap_table(from).map_err(|e| read_error(name, e))?;
        let entries = table.iter().map_err(|e| read_error(name, e))?.flat_map(|entry| {
            let (entry, error) = match entry {
                Ok(entry) => (Some(entry), None),
                Err(e) => (None, Some(Err(read_error(name, e)))),
            };
            let pairs = entry.into_iter().flat_map(|(key, values)| {
                values.map(move |value| {
                    let value = value.map_err(|e| read_error(name, e))?;
                    Ok((encode_pair::<K, V>(K::of(&key.value()), V::of(&value.value()))?, Vec::new()))
                })
            });
            pairs.chain(error)
        });
        self.import(name, to, entries)
    }

    /// Creates the table `to` and loads the entries. If that fails, the new table is removed.
    fn import<K: Key, V: Value>(
        &self,
        from: &str,
        to: Table<'_, K, V>,
        entries: impl Iterator<Item = ImportedEntry>,
    ) -> Result<(), StoreError> {
        check_name(to.name())?;
        if self.has_table(to.name())? {
            return Err(StoreError::TableExists(to.name().into()));
        }
        let [key_type, value_type] = to.types();
        let mut table = self.table(Table::<Vec<u8>, Vec<u8>>::with_types(to.name(), [&key_type, &value_type]))?;
        let mut read = Ok(());
        let loaded = table.load_distinct(entries.map_while(|entry| entry.map_err(|e| read = Err(e)).ok()));
        drop(table);
        let error = match read.and(loaded) {
            // Opening the table with its own types records their shapes.
            Ok(None) => return self.table(to).map(drop),
            Ok(Some(_)) => {
                import_error(from, format!("two keys are equal as `{key_type}`: choose a type that tells them apart"))
            }
            Err(StoreError::Encode(e)) => import_error(from, e),
            Err(e @ StoreError::KeyTooLong { .. }) => {
                import_error(from, format!("{e}; copy it with `Store::load`, and shorten or hash its keys"))
            }
            Err(e) => e,
        };
        self.remove_table(to.name())?;
        Err(error)
    }
}

/// redb cannot open or read a table.
#[derive(Debug, thiserror::Error)]
#[error("redb cannot read its table {table:?}: {cause}")]
struct RedbError {
    table: String,
    #[source]
    cause: redb::Error,
}

fn read_error(table: &str, cause: impl Into<redb::Error>) -> StoreError {
    StoreError::Other(Box::new(RedbError { table: table.into(), cause: cause.into() }))
}

fn import_error(table: &str, why: impl std::fmt::Display) -> StoreError {
    EncodeError::new(format!("redb's table {table:?} cannot be imported: {why}")).into()
}
