//! Values of text and bytes as streams, for those that should not be in memory as a whole.

use crate::store::api::file::ReadFile;
use crate::store::api::read::ReadTable;
use crate::store::api::write::WriteTable;
use crate::store::error::StoreError;
use crate::store::transaction::staged::{PART, StagedPages};
use crate::store::tree::blocks::Blocks;
use crate::store::types::{AsValue, Key, Value, decode_value, key_bytes};
use std::io;

#[cfg(test)]
mod tests;

/// Text and bytes: the values that can be read and written as a stream.
pub trait StreamValue: Value {
    /// The bytes must be UTF-8.
    #[doc(hidden)]
    const IS_TEXT: bool;
}

impl StreamValue for &'static [u8] {
    const IS_TEXT: bool = false;
}

impl StreamValue for Vec<u8> {
    const IS_TEXT: bool = false;
}

impl StreamValue for &'static str {
    const IS_TEXT: bool = true;
}

impl StreamValue for String {
    const IS_TEXT: bool = true;
}

impl<K: Key, V: StreamValue> ReadTable<K, V> {
    /// The bytes of a key's value, as a stream with `Read` and `Seek`. Memory use does not depend on the value's length.
    ///
    /// # Errors
    /// The table cannot be read.
    pub fn reader<'k, How>(&self, key: impl AsValue<'k, K, How>) -> Result<Option<ReadFile>, StoreError> {
        let value = self.get_stored(&key_bytes(&key)?)?;
        Ok(value.map(|value| ReadFile::of_value(&self.pages, value)))
    }
}

impl<'t, K: Key, V: StreamValue> WriteTable<'t, K, V> {
    /// Writes a key's value as a stream. Memory use does not depend on the value's length, which has the same limit as a
    /// file's.
    ///
    /// The key keeps its old value until [`finish`](ValueWriter::finish). Dropping the writer before then discards what was
    /// written.
    ///
    /// ```
    /// # use quorate::{Store, Table};
    /// # fn main() -> Result<(), Box<dyn std::error::Error>> {
    /// # let store = Store::temporary()?;
    /// const PHOTOS: Table<u64, &[u8]> = Table::new("photos");
    /// let txn = store.write()?;
    /// let mut photos = txn.table(PHOTOS)?;
    /// let mut photo = photos.writer(7)?;
    /// std::io::copy(&mut std::fs::File::open("Cargo.toml")?, &mut photo)?;
    /// photo.finish()?;
    /// drop(photos);
    /// txn.commit()?.wait()?;
    ///
    /// let mut photo = store.read()?.table(PHOTOS)?.reader(7)?.unwrap();
    /// assert_eq!(std::io::read_to_string(&mut photo)?, std::fs::read_to_string("Cargo.toml")?);
    /// # store.close()?;
    /// # Ok(()) }
    /// ```
    ///
    /// # Errors
    /// [`StoreError::KeyTooLong`].
    pub fn writer<'k, How>(&mut self, key: impl AsValue<'k, K, How>) -> Result<ValueWriter<'_, 't, K, V>, StoreError> {
        let key = self.encoded_key(key)?;
        self.check_key(&key)?;
        Ok(ValueWriter { table: self, key, part: Vec::new(), staged: None, has_failed: false })
    }
}

/// A value that is being written: see [`WriteTable::writer`].
pub struct ValueWriter<'w, 't, K: Key, V: StreamValue> {
    table: &'w mut WriteTable<'t, K, V>,
    key: Vec<u8>,
    /// Bytes that are not written yet.
    part: Vec<u8>,
    /// The bytes before them, once there are more than one part.
    staged: Option<(StagedPages, Blocks)>,
    has_failed: bool,
}

impl<K: Key, V: StreamValue> ValueWriter<'_, '_, K, V> {
    /// Writes the part ahead of the commit. Half a character at its end stays.
    fn write_part(&mut self) -> Result<(), StoreError> {
        let end = match std::str::from_utf8(&self.part) {
            Err(e) if V::IS_TEXT && e.error_len().is_none() => e.valid_up_to(),
            _ => self.part.len(),
        };
        decode_value::<V>(&self.part[..end])?;
        let (staged, blocks) = match &mut self.staged {
            Some(staged) => staged,
            None => self.staged.insert((self.table.txn.begin_staging()?, Blocks::EMPTY)),
        };
        staged.append(blocks, &self.part[..end])?;
        self.part.drain(..end);
        Ok(())
    }

    fn add(&mut self, bytes: &[u8]) -> Result<usize, StoreError> {
        if self.has_failed {
            return Err(StoreError::Other("an earlier write to this value failed: start a new one".into()));
        }
        self.has_failed = true;
        if self.part.len() == PART {
            self.write_part()?;
        }
        let len = bytes.len().min(PART - self.part.len());
        self.part.extend_from_slice(&bytes[..len]);
        self.has_failed = false;
        Ok(len)
    }

    /// Stores the value under its key, and returns its length. Others see it when the transaction commits.
    ///
    /// # Errors
    /// [`StoreError::Decode`] if it should be text and is not UTF-8, an earlier write has failed, or the volume cannot be
    /// written.
    pub fn finish(mut self) -> Result<u64, StoreError> {
        self.add(&[])?;
        if self.staged.is_none() {
            decode_value::<V>(&self.part)?;
            let len = self.part.len() as u64;
            self.table.put(self.key, self.part.into())?;
            return Ok(len);
        }
        if !self.part.is_empty() {
            self.write_part()?;
        }
        // Half a character may be left.
        decode_value::<V>(&self.part)?;
        let Some((staged, blocks)) = self.staged else { return Ok(0) };
        self.table.set_staged(self.key, staged, blocks)?;
        Ok(blocks.len)
    }
}

impl<K: Key, V: StreamValue> io::Write for ValueWriter<'_, '_, K, V> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        Ok(self.add(bytes)?)
    }

    /// Does nothing: the value is durable when its transaction is.
    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
