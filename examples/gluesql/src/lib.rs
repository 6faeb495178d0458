//! A storage for GlueSQL. Each SQL table is a table of the store, and each SQL transaction is one of its transactions.
//!
//! ```
//! use gluesql_core::prelude::{Glue, Payload};
//! use quorate_gluesql_example::QuorateStorage;
//!
//! let mut glue = Glue::new(QuorateStorage::new(quorate::Store::temporary()?));
//! glue.execute("CREATE TABLE users (id INTEGER PRIMARY KEY, name TEXT)")?;
//! assert_eq!(glue.execute("INSERT INTO users VALUES (7, 'Ada')")?, [Payload::Insert(1)]);
//! # Ok::<(), Box<dyn std::error::Error>>(())
//! ```

use gluesql_core::data::{Key, Schema, Value};
use gluesql_core::error::{Error, Result};
use gluesql_core::store::{self as glue, RowIter};
use quorate::{Json, Postcard, ReadTable, Store, StoreError, Table, WriteTxn};

const SCHEMAS: Table<&str, Json<Schema>> = Table::new("schemas");
/// The last number that each table without a primary key has given to a row.
const ROW_NUMBERS: Table<&str, i64> = Table::new("row numbers");

/// Rows by the ordered bytes of their keys. GlueSQL cannot decode those, so the value has the key too.
type Rows<'a> = Table<'a, &'static [u8], Postcard<(Key, Vec<Value>)>>;

fn rows_name(table: &str) -> String {
    format!("rows/{table}")
}

fn sql_error(e: StoreError) -> Error {
    Error::StorageMsg(e.to_string())
}

/// One connection. Several can share a store: a transaction that conflicts with another fails at its commit.
pub struct QuorateStorage {
    store: Store,
    txn: Option<WriteTxn>,
}

impl QuorateStorage {
    pub fn new(store: Store) -> QuorateStorage {
        QuorateStorage { store, txn: None }
    }

    /// Opens a table in the open transaction, or else in the newest state.
    fn read<K: quorate::Key, V: quorate::Value, R>(
        &self,
        table: Table<K, V>,
        read: impl FnOnce(&ReadTable<K, V>) -> Result<R, StoreError>,
    ) -> Result<R> {
        let result = match &self.txn {
            Some(txn) => txn.table(table).and_then(|table| read(&table)),
            None => self.store.read().and_then(|txn| read(&txn.table_or_empty(table)?)),
        };
        result.map_err(sql_error)
    }

    /// Makes a change in the open transaction, or else in one of its own.
    fn write(&self, change: impl Fn(&WriteTxn) -> Result<(), StoreError>) -> Result<()> {
        let result = match &self.txn {
            Some(txn) => change(txn),
            None => self.store.update(change).and_then(|((), commit)| commit.wait()),
        };
        result.map_err(sql_error)
    }
}

impl glue::Store for QuorateStorage {
    fn fetch_schema(&self, table: &str) -> Result<Option<Schema>> {
        self.read(SCHEMAS, |schemas| Ok(schemas.get(table)?.map(|schema| schema.value())))
    }

    fn fetch_all_schemas(&self) -> Result<Vec<Schema>> {
        self.read(SCHEMAS, |schemas| schemas.iter().map(|entry| Ok(entry?.1.value())).collect())
    }

    fn fetch_data(&self, table: &str, key: &Key) -> Result<Option<Vec<Value>>> {
        let key = key.to_cmp_be_bytes()?;
        self.read(Rows::new(&rows_name(table)), |rows| Ok(rows.get(key)?.map(|row| row.value().1)))
    }

    fn scan_data<'a>(&'a self, table: &str) -> Result<RowIter<'a>> {
        let entries = self.read(Rows::new(&rows_name(table)), |rows| Ok(rows.iter()))?;
        Ok(Box::new(entries.map(|entry| Ok(entry.map_err(sql_error)?.1.value()))))
    }
}

impl glue::StoreMut for QuorateStorage {
    fn insert_schema(&mut self, schema: &Schema) -> Result<()> {
        self.write(|txn| txn.table(SCHEMAS)?.insert(&schema.table_name, schema))
    }

    fn delete_schema(&mut self, table: &str) -> Result<()> {
        self.write(|txn| {
            txn.remove_table(&rows_name(table))?;
            txn.table(SCHEMAS)?.remove(table)
        })
    }

    fn append_data(&mut self, table: &str, rows: Vec<Vec<Value>>) -> Result<()> {
        self.write(|txn| {
            let mut numbers = txn.table(ROW_NUMBERS)?;
            let last = numbers.get(table)?.map_or(0, |last| last.value());
            numbers.insert(table, last + rows.len() as i64)?;
            let keyed = (last + 1..).map(Key::I64).zip(rows.iter().cloned());
            txn.table(Rows::new(&rows_name(table)))?.try_load(keyed.map(with_ordered_key))
        })
    }

    fn insert_data(&mut self, table: &str, rows: Vec<(Key, Vec<Value>)>) -> Result<()> {
        self.write(|txn| {
            // Renaming a table moves its numbered rows here.
            let highest = rows.iter().filter_map(|(key, _)| if let Key::I64(n) = key { Some(*n) } else { None }).max();
            let mut numbers = txn.table(ROW_NUMBERS)?;
            if let Some(highest) = highest
                && txn.table(SCHEMAS)?.get(table)?.is_some_and(|schema| !has_primary_key(&schema.value()))
            {
                numbers.update(table, |last| Some(highest.max(last.unwrap_or(0))))?;
            }
            txn.table(Rows::new(&rows_name(table)))?.try_load(rows.iter().cloned().map(with_ordered_key))
        })
    }

    fn delete_data(&mut self, table: &str, keys: Vec<Key>) -> Result<()> {
        let keys = keys.iter().map(Key::to_cmp_be_bytes).collect::<Result<Vec<_>>>()?;
        self.write(|txn| {
            let mut rows = txn.table(Rows::new(&rows_name(table)))?;
            keys.iter().try_for_each(|key| rows.remove(key))
        })
    }
}

type KeyedRow = (Key, Vec<Value>);

fn with_ordered_key(row: KeyedRow) -> Result<(Vec<u8>, KeyedRow)> {
    Ok((row.0.to_cmp_be_bytes()?, row))
}

fn has_primary_key(schema: &Schema) -> bool {
    schema.column_defs.iter().flatten().any(|column| column.unique.is_some_and(|unique| unique.is_primary))
}

impl glue::Transaction for QuorateStorage {
    /// Returns whether GlueSQL must commit after the statement.
    fn begin(&mut self, autocommit: bool) -> Result<bool> {
        match &self.txn {
            Some(_) if autocommit => Ok(false),
            Some(_) => Err(Error::StorageMsg("nested transaction is not supported".into())),
            None => {
                self.txn = Some(self.store.write().map_err(sql_error)?);
                Ok(autocommit)
            }
        }
    }

    fn rollback(&mut self) -> Result<()> {
        self.txn = None;
        Ok(())
    }

    fn commit(&mut self) -> Result<()> {
        self.txn.take().map_or(Ok(()), |txn| txn.commit()?.wait()).map_err(sql_error)
    }
}

impl glue::AlterTable for QuorateStorage {}
impl glue::Index for QuorateStorage {}
impl glue::IndexMut for QuorateStorage {}
impl glue::Metadata for QuorateStorage {}
impl glue::CustomFunction for QuorateStorage {}
impl glue::CustomFunctionMut for QuorateStorage {}
impl glue::Planner for QuorateStorage {}
