//! Streams for text and byte values that are too large to hold in memory.

use crate::store::api::file::ReadFile;
use crate::store::api::read::ReadTable;
use crate::store::api::write::WriteTable;
use crate::store::error::StoreError;
use crate::store::transaction::staged::{PART_BYTES, StagedPages};
use crate::store::tree::blocks::Blocks;
use crate::store::types::{AsValue, Key, Value, decode_value, key_bytes};
use std::io::{self, Write};

#[cfg(test)]
mod tests;

/// Text and bytes: the values that can be read and written as a stream.
pub trait StreamValue: Value {
    /// Whether the value's bytes must be UTF-8.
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
        let value = self.reader.get_stored(&key_bytes(&key)?)?;
        Ok(value.map(|value| ReadFile::of_value(&self.reader.pages, value)))
    }
}

impl<'t, K: Key, V: StreamValue> WriteTable<'t, K, V> {
    /// Sets a key's value to all that `write` writes, and returns the result of `write`. Memory use does not depend on the
    /// value's length, which has the same limit as a file's.
    ///
    /// The value is stored when `write` returns `Ok`. After any error the key keeps its old value, even if the stream was
    /// flushed.
    ///
    /// ```
    /// # use quorate::{Store, Table};
    /// # fn main() -> Result<(), Box<dyn std::error::Error>> {
    /// # let store = Store::temporary()?;
    /// const PHOTOS: Table<u64, &[u8]> = Table::new("photos");
    /// let mut file = std::fs::File::open("Cargo.toml")?;
    /// let txn = store.write()?;
    /// txn.table(PHOTOS)?.insert_with(7, |photo| std::io::copy(&mut file, photo))?;
    /// txn.commit()?.wait()?;
    ///
    /// let mut photo = store.read()?.table(PHOTOS)?.reader(7)?.unwrap();
    /// assert_eq!(std::io::read_to_string(&mut photo)?, std::fs::read_to_string("Cargo.toml")?);
    /// # store.close()?;
    /// # Ok(()) }
    /// ```
    ///
    /// # Errors
    /// The error of `write`, as [`StoreError::Other`] unless it wraps a `StoreError`. [`StoreError::KeyTooLong`].
    /// [`StoreError::Decode`] if the value should be text and is not UTF-8. A write to the stream has failed, even if `write`
    /// ignored that.
    pub fn insert_with<'k, How, R>(
        &mut self,
        key: impl AsValue<'k, K, How>,
        write: impl FnOnce(&mut ValueWriter<'_, 't, K, V>) -> io::Result<R>,
    ) -> Result<R, StoreError> {
        let txn = self.txn;
        let key = self.encoded_key(key)?;
        self.untyped()?.check_key(&key)?;
        let mut writer = ValueWriter { table: self, key, staged: None, part: Vec::new(), failure: None };
        let result = txn.guard(|| write(&mut writer)).map_err(StoreError::of_source)?;
        writer.finish()?;
        Ok(result)
    }
}

/// A value that is being written: see [`WriteTable::insert_with`]. Programs only borrow it, so they cannot drop it with
/// bytes that are not stored.
pub struct ValueWriter<'w, 't, K: Key, V: StreamValue> {
    table: &'w mut WriteTable<'t, K, V>,
    key: Vec<u8>,
    /// The beginning of the value, if the value does not fit into `part`.
    staged: Option<(StagedPages, Blocks)>,
    /// The last bytes of the value.
    part: Vec<u8>,
    /// The kind and message of the first error. They are kept because a dropped `BufWriter` swallows errors.
    failure: Option<(io::ErrorKind, String)>,
}

impl<K: Key, V: StreamValue> ValueWriter<'_, '_, K, V> {
    /// Runs an operation on the stream. After one operation has failed, all later ones fail.
    fn change<R>(&mut self, change: impl FnOnce(&mut Self) -> Result<R, StoreError>) -> Result<R, StoreError> {
        if let Some((kind, cause)) = &self.failure {
            let why = format!("an earlier write to this value failed, so start a new one: {cause}");
            return Err(StoreError::Other(io::Error::new(*kind, why).into()));
        }
        // Mark the stream as failed first, so that it stays failed if `change` panics.
        self.failure = Some((io::ErrorKind::Other, String::new()));
        let result = change(self);
        self.failure = result.as_ref().err().map(|e| (e.kind().into(), e.to_string()));
        result
    }

    /// The length of `part` without an incomplete character at its end. Fails if a text is not UTF-8.
    fn valid_len(&self) -> Result<usize, StoreError> {
        let complete = complete_characters::<V>(&self.part);
        decode_value::<V>(complete)?;
        Ok(complete.len())
    }

    /// Moves the valid bytes of `part` to staged pages.
    fn stage_part(&mut self) -> Result<(), StoreError> {
        let len = self.valid_len()?;
        let (staged, blocks) = match &mut self.staged {
            Some(staged) => staged,
            None => self.staged.insert((self.table.untyped()?.begin_staging()?, Blocks::EMPTY)),
        };
        staged.append(blocks, &self.part[..len])?;
        self.part.drain(..len);
        Ok(())
    }

    fn add(&mut self, bytes: &[u8]) -> Result<usize, StoreError> {
        if self.part.len() == PART_BYTES {
            self.stage_part()?;
        }
        let len = bytes.len().min(PART_BYTES - self.part.len());
        self.part.extend_from_slice(&bytes[..len]);
        Ok(len)
    }

    /// Stores the value under its key. After an error the key has its old value.
    fn finish(mut self) -> Result<(), StoreError> {
        self.change(|writer| Ok(decode_value::<V>(&writer.part).map(drop)?))?;
        let Some((mut staged, mut blocks)) = self.staged else {
            return self.table.untyped()?.put(self.key, self.part.into());
        };
        if !self.part.is_empty() {
            staged.append(&mut blocks, &self.part)?;
        }
        self.table.untyped()?.set_staged(self.key, staged, blocks)
    }
}

/// The bytes without an incomplete character at their end, if they are text.
fn complete_characters<V: StreamValue>(bytes: &[u8]) -> &[u8] {
    if V::IS_TEXT
        && let Err(e) = std::str::from_utf8(bytes)
        && e.error_len().is_none()
    {
        return &bytes[..e.valid_up_to()];
    }
    bytes
}

impl<K: Key, V: StreamValue> std::fmt::Debug for ValueWriter<'_, '_, K, V> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("ValueWriter").field("table", &self.table).finish_non_exhaustive()
    }
}

impl<K: Key, V: StreamValue> Write for ValueWriter<'_, '_, K, V> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        Ok(self.change(|writer| writer.add(bytes))?)
    }

    /// Does nothing: [`WriteTable::insert_with`] stores the whole value at its end.
    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
