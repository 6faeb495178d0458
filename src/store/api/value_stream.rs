//! Streams for text and byte values that are too large to hold in memory.

use crate::base::locks::Mutex;
use crate::config::options::{OnEvent, Options};
use crate::health::event::Event;
use crate::store::api::file::ReadFile;
use crate::store::api::read::ReadTable;
use crate::store::api::write::WriteTable;
use crate::store::error::StoreError;
use crate::store::transaction::staged::{PART_BYTES, StagedPages};
use crate::store::tree::blocks::Blocks;
use crate::store::tree::edit::Edit;
use crate::store::tree::staged_value::{PageOwner, StagedPagesView};
use crate::store::types::{AsValue, Key, Value, decode_value, key_bytes};
use bytes::Bytes;
use std::io::{self, Write};
use std::sync::{Arc, Weak};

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
        let value = self.get_stored(&key_bytes(&key)?)?;
        Ok(value.map(|value| ReadFile::of_value(&self.pages, value)))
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
    /// The error of `write`, as [`StoreError::Other`] unless it wraps a `StoreError`. Also [`StoreError::KeyTooLong`], and
    /// the errors of [`ValueWriter::finish`].
    pub fn insert_with<'k, How, R>(
        &mut self,
        key: impl AsValue<'k, K, How>,
        write: impl FnOnce(&mut ValueWriter<'_, 't, K, V>) -> io::Result<R>,
    ) -> Result<R, StoreError> {
        let txn = self.txn;
        let mut writer = self.begin_value(key, None)?;
        let result = txn.guard(|| write(&mut writer)).map_err(StoreError::of_source)?;
        writer.finish()?;
        Ok(result)
    }

    /// Returns a stream that writes a key's value. [`finish`](ValueWriter::finish) stores the value, and
    /// [`flush`](io::Write::flush) stores the bytes that were written so far. Until then the key keeps its old value.
    ///
    /// Dropping the stream discards the bytes since the last flush, and reports [`Event::ValueDiscarded`].
    ///
    /// # Errors
    /// [`StoreError::KeyTooLong`].
    #[deprecated(note = "use `insert_with`: a stream that is dropped without `finish` or `flush` loses its bytes")]
    pub fn writer<'k, How>(&mut self, key: impl AsValue<'k, K, How>) -> Result<ValueWriter<'_, 't, K, V>, StoreError> {
        let on_event = self.volume().options_of_open().on_event.clone();
        let unflushed = UnflushedBytes { count: 0, table: self.name.clone(), on_event };
        self.begin_value(key, Some(unflushed))
    }

    fn begin_value<'k, How>(
        &mut self,
        key: impl AsValue<'k, K, How>,
        unflushed: Option<UnflushedBytes>,
    ) -> Result<ValueWriter<'_, 't, K, V>, StoreError> {
        let key = self.encoded_key(key)?;
        self.check_key(&key)?;
        Ok(ValueWriter { table: self, key, stored: None, staged: None, part: Vec::new(), failure: None, unflushed })
    }
}

/// A value that is being written: see [`WriteTable::insert_with`].
// `ValueWriter` must not implement `Drop`. Its borrow of the table would then last to the end of its scope, and a
// program that commits within that scope would not compile.
pub struct ValueWriter<'w, 't, K: Key, V: StreamValue> {
    table: &'w mut WriteTable<'t, K, V>,
    key: Vec<u8>,
    /// The beginning of a long value, once a flush has stored it in the table. The table owns these pages, because this
    /// `ValueWriter` may outlive the transaction's commit.
    stored: Option<(Weak<Mutex<StagedPages>>, Blocks)>,
    /// The unflushed bytes of the value that follow `stored` and did not fit into the memory buffer `part`. They are in
    /// staged pages of their own, so that dropping the `ValueWriter` can discard them.
    staged: Option<(StagedPages, Blocks)>,
    /// The last bytes of the value.
    part: Vec<u8>,
    /// The kind and message of the first error. They are kept because a dropped `BufWriter` swallows errors.
    failure: Option<(io::ErrorKind, String)>,
    /// Counts the bytes written since the last flush. `None` within `insert_with`, where a flush stores nothing.
    unflushed: Option<UnflushedBytes>,
}

/// Counts the bytes written since the last flush. If it is dropped with a nonzero count, it reports them as discarded.
struct UnflushedBytes {
    count: u64,
    table: String,
    on_event: Option<OnEvent>,
}

impl Drop for UnflushedBytes {
    fn drop(&mut self) {
        if self.count == 0 {
            return;
        }
        let event = Event::ValueDiscarded { bytes: self.count };
        if self.on_event.is_none() {
            // The user has set no event handler, and a drop cannot return an error, so report the discarded bytes on
            // stderr.
            drop(writeln!(io::stderr(), "quorate: table {:?}: {event}", self.table));
        }
        Options { on_event: self.on_event.take(), ..Options::default() }.deliver(event);
    }
}

impl PageOwner for Arc<Mutex<StagedPages>> {
    fn view(&self) -> StagedPagesView {
        self.lock().view()
    }

    fn hand_over(&self, commit: &mut Edit) -> Result<(), StoreError> {
        self.lock().hand_over(commit)
    }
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
            None => self.staged.insert((self.table.begin_staging()?, Blocks::EMPTY)),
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
        if let Some(unflushed) = &mut self.unflushed {
            unflushed.count += len as u64;
        }
        Ok(len)
    }

    /// Stores all valid bytes so far in the table. Returns the length of the incomplete character that remains, if any.
    fn store(&mut self) -> Result<usize, StoreError> {
        let len = self.valid_len()?;
        let remaining = self.part.len() - len;
        if self.stored.is_none() && self.staged.is_none() {
            self.table.put(self.key.clone(), Bytes::copy_from_slice(&self.part[..len]))?;
        } else {
            self.store_long(len)?;
        }
        Ok(remaining)
    }

    /// Appends the staged bytes in `staged`, and then the first `len` bytes of the memory buffer `part`, to the value
    /// in the table.
    fn store_long(&mut self, len: usize) -> Result<(), StoreError> {
        let Some((pages, mut blocks)) = self.stored.take() else {
            if len > 0 {
                self.stage_part()?;
            }
            let Some((staged, blocks)) = self.staged.take() else { unreachable!("a long value has pages") };
            return self.publish(&Arc::new(Mutex::new(staged)), blocks);
        };
        let Some(pages) = pages.upgrade() else { unreachable!("the borrowed table keeps the value") };
        // Update the value in the table after each append, so that the table owns all appended pages even after an
        // error.
        if let Some((staged, later)) = self.staged.take() {
            let mut buffer = vec![0; PART_BYTES];
            let mut offset = 0;
            while offset < later.len {
                let read = later.read_at(&staged.pages(), offset, &mut buffer)?;
                let complete = complete_characters::<V>(&buffer[..read]);
                assert!(!complete.is_empty(), "only whole characters were staged");
                pages.lock().append(&mut blocks, complete)?;
                self.publish(&pages, blocks)?;
                offset += complete.len() as u64;
            }
        }
        if len > 0 {
            pages.lock().append(&mut blocks, &self.part[..len])?;
            self.part.drain(..len);
        }
        self.publish(&pages, blocks)
    }

    fn publish(&mut self, pages: &Arc<Mutex<StagedPages>>, blocks: Blocks) -> Result<(), StoreError> {
        self.table.set_staged(self.key.clone(), pages.clone(), blocks)?;
        self.stored = Some((Arc::downgrade(pages), blocks));
        Ok(())
    }

    /// Stores the value under its key, and returns its length. Other transactions see it once this one commits.
    ///
    /// # Errors
    /// [`StoreError::Decode`] if the value should be text and is not UTF-8, an earlier write has failed, or the volume
    /// cannot be written. The key then has its old value, or at least the bytes up to the last flush.
    pub fn finish(mut self) -> Result<u64, StoreError> {
        // Do not report discarded bytes on drop: the caller learns from this call's result whether any were lost.
        if let Some(unflushed) = &mut self.unflushed {
            unflushed.count = 0;
        }
        self.change(|writer| Ok(decode_value::<V>(&writer.part).map(drop)?))?;
        if self.stored.is_none() && self.staged.is_none() {
            let len = self.part.len() as u64;
            self.table.put(self.key, self.part.into())?;
            return Ok(len);
        }
        self.store_long(self.part.len())?;
        Ok(self.stored.map_or(0, |(_, blocks)| blocks.len))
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

impl<K: Key, V: StreamValue> Write for ValueWriter<'_, '_, K, V> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        Ok(self.change(|writer| writer.add(bytes))?)
    }

    /// Stores the bytes that were written so far, except within [`WriteTable::insert_with`], which stores the whole value at
    /// its end. Either way the value is durable when its transaction is.
    fn flush(&mut self) -> io::Result<()> {
        if self.unflushed.is_none() {
            return Ok(());
        }
        let remaining = self.change(Self::store)?;
        if let Some(unflushed) = &mut self.unflushed {
            unflushed.count = remaining as u64;
        }
        Ok(())
    }
}
