//! Increments: a transaction records an amount, and its commit adds that amount to the key's newest value.

use crate::store::buffer::snapshot::fetch;
use crate::store::error::StoreError;
use crate::store::tree::Stored;
use crate::store::tree::pages::ReadPages;

type AddTo = fn(Option<&[u8]>, i128) -> Result<Option<Vec<u8>>, StoreError>;

/// An amount that is added to a key's value.
#[derive(Clone, Copy)]
pub(crate) struct Addition {
    pub amount: i128,
    pub add_to: AddTo,
}

impl Addition {
    /// Returns `old` plus the amount. An overflow value in `old` is read from `pages`.
    pub fn sum(self, table: &str, pages: &impl ReadPages, old: Option<Stored>) -> Result<Stored, StoreError> {
        let old = old.map(|old| fetch(pages, old)).transpose()?;
        let sum = (self.add_to)(old.as_deref(), self.amount)?;
        sum.map(|sum| Stored::Inline(sum.into())).ok_or_else(|| StoreError::Overflow { table: table.into() })
    }
}
