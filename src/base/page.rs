//! A version of a page, as reads return it.

use crate::base::lsn::{Lsn, PageId};
use bytes::Bytes;
use std::ops::Deref;

/// One version of a page. Later writes do not change it, and cloning it copies no bytes.
#[derive(Clone, PartialEq, Eq)]
pub struct Page {
    id: PageId,
    lsn: Lsn,
    bytes: Bytes,
}

impl Page {
    pub(crate) fn new(id: PageId, lsn: Lsn, bytes: Bytes) -> Page {
        Page { id, lsn, bytes }
    }

    /// The page's number.
    pub fn id(&self) -> PageId {
        self.id
    }

    /// The address of the record that created this version; 0 if an MTR read its own changes.
    pub fn lsn(&self) -> Lsn {
        self.lsn
    }

    /// The contents, without copying.
    pub fn bytes(&self) -> Bytes {
        self.bytes.clone()
    }

    pub(crate) fn into_bytes(self) -> Bytes {
        self.bytes
    }
}

impl Deref for Page {
    type Target = [u8];
    fn deref(&self) -> &[u8] {
        &self.bytes
    }
}

impl std::fmt::Debug for Page {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Page")
            .field("id", &self.id.0)
            .field("lsn", &self.lsn.0)
            .field("len", &self.bytes.len())
            .finish()
    }
}
