//! Counters: values that many transactions can increment without a conflict.

use crate::store::api::Store;
use crate::store::api::ticket::Commit;
use crate::store::api::write::WriteTable;
use crate::store::error::StoreError;
use crate::store::transaction::addition::Addition;
use crate::store::types::{AsValue, Key, Table, Value, decode_value, internal_value, key_bytes};

/// The integer types, which [`WriteTable::add`] can increment and decrement.
pub trait Countable: Value {
    /// Adds an amount to an encoded value, and returns the encoded sum. `None` if the type cannot hold the sum.
    #[doc(hidden)]
    fn add_to(old: Option<&[u8]>, amount: i128) -> Result<Option<Vec<u8>>, StoreError>;
}

macro_rules! countable {
    ($($integer:ty: $wide:ty, $add:ident;)*) => {$(
        impl Countable for $integer {
            fn add_to(old: Option<&[u8]>, amount: i128) -> Result<Option<Vec<u8>>, StoreError> {
                let old = old.map_or(Ok(0), decode_value::<$integer>)?;
                let sum = <$wide>::from(old).$add(amount).and_then(|sum| <$integer>::try_from(sum).ok());
                Ok(sum.map(|sum| internal_value::<$integer>(&sum)))
            }
        }
    )*};
}

countable! {
    u8: i128, checked_add; u16: i128, checked_add; u32: i128, checked_add; u64: i128, checked_add;
    i8: i128, checked_add; i16: i128, checked_add; i32: i128, checked_add; i64: i128, checked_add;
    u128: u128, checked_add_signed; i128: i128, checked_add;
}

impl<K: Key, V: Countable> WriteTable<'_, K, V> {
    /// Adds an amount to a key's value, which is 0 if the key does not exist. A negative amount lowers it.
    ///
    /// The commit adds to whatever the value is at commit time, so transactions that add to the same key do not conflict,
    /// unless they also read it.
    ///
    /// # Errors
    /// [`StoreError::Overflow`] if the type cannot hold the sum, here or at the commit. Also the errors of
    /// [`replace`](Self::replace).
    pub fn add<'k, How>(&mut self, key: impl AsValue<'k, K, How>, amount: i64) -> Result<(), StoreError> {
        let key = self.encoded_key(key)?;
        self.add_encoded(key, amount)
    }

    fn add_encoded(&mut self, key: Vec<u8>, amount: i64) -> Result<(), StoreError> {
        self.untyped()?.add(key, Addition { amount: amount.into(), add_to: V::add_to })
    }
}

impl Store {
    /// Adds an amount to a key's value, in its own commit: see [`WriteTable::add`]. Any number of threads can add
    /// concurrently without retries.
    ///
    /// ```
    /// # use quorate::{Store, Table};
    /// # fn main() -> Result<(), Box<dyn std::error::Error>> {
    /// # let store = Store::temporary()?;
    /// const VISITS: Table<&str, u64> = Table::new("visits");
    /// store.add(VISITS, "/", 3)?.wait()?;
    /// store.add(VISITS, "/", -1)?.wait()?;
    /// assert_eq!(store.get(VISITS, "/")?.unwrap().value(), 2);
    /// # Ok(()) }
    /// ```
    ///
    /// # Errors
    /// [`StoreError::Overflow`], and the errors of [`insert`](Store::insert).
    pub fn add<'k, K: Key, V: Countable, How>(
        &self,
        table: Table<'_, K, V>,
        key: impl AsValue<'k, K, How>,
        amount: i64,
    ) -> Result<Commit, StoreError> {
        let key = key_bytes(&key)?;
        self.update(|txn| txn.table(table)?.add_encoded(key.clone(), amount)).map(|((), commit)| commit)
    }
}
