//! The catalog's entries for journals.

use super::{Catalog, JOURNAL, JOURNALS, Part};
use crate::base::lsn::{Lsn, PageId};
use crate::store::error::StoreError;
use crate::store::tree::node::Damage;
use crate::store::tree::pages::{PagesMut, ReadPages};
use crate::store::types::{decode_key, decode_value, internal_key, internal_value};

/// A journal's entry in the catalog. No two journals of a volume have equal entries, even after a rewind.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Journal {
    /// The journal's number, which is higher than that of any earlier journal in its state. A rewind causes numbers to
    /// be reused.
    pub number: u64,
    /// The end of the log when the journal was created. In a clone this may be an LSN of the original volume's log, so
    /// it cannot be compared with the clone's LSNs.
    pub made_at: Lsn,
    /// The first page of the journal's list of page ids.
    pub list: PageId,
    pub limits: JournalSize,
}

/// The number of entries in a journal, and their size in bytes.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub(crate) struct JournalSize {
    pub entries: u32,
    pub bytes: u32,
}

impl JournalSize {
    /// The largest size that any journal may have.
    pub const MAX: JournalSize = JournalSize { entries: 1 << 23, bytes: 1 << 30 };

    pub fn plus(self, more: JournalSize) -> JournalSize {
        JournalSize { entries: self.entries.saturating_add(more.entries), bytes: self.bytes.saturating_add(more.bytes) }
    }

    pub fn fits(self, limits: JournalSize) -> bool {
        self.entries <= limits.entries && self.bytes <= limits.bytes
    }
}

type JournalFields = (u64, u64, u32, u32);

fn key(journal: &Journal) -> Vec<u8> {
    internal_key::<(u8, u64)>(&(JOURNAL, journal.number))
}

impl Catalog {
    /// All journals, oldest first.
    pub fn journals(&self, pages: &impl ReadPages) -> Result<Vec<Journal>, StoreError> {
        let mut found = self.entries(JOURNAL);
        let mut all = Vec::new();
        while let Some((key, value)) = found.next(pages)? {
            all.push(self.decode_journal(&key, &self.inline(value)?)?);
        }
        Ok(all)
    }

    pub(super) fn decode_journal(&self, key: &[u8], value: &[u8]) -> Result<Journal, StoreError> {
        let (_, number) = decode_key::<(u8, u64)>(key)?;
        let (made_at, list, entries, bytes) = decode_value::<JournalFields>(value)?;
        let limits = JournalSize { entries, bytes };
        if !limits.fits(JournalSize::MAX) {
            return Err(Damage("it refers to a journal that exceeds the maximum length").at(self.tree.root));
        }
        Ok(Journal { number, made_at: Lsn(made_at), list: PageId(list), limits })
    }

    /// Creates an empty journal, which becomes the newest.
    pub fn make_journal(
        &self,
        pages: &mut impl PagesMut,
        made_at: Lsn,
        limits: JournalSize,
    ) -> Result<Journal, StoreError> {
        let journal =
            Journal { number: self.increment_counter(pages, JOURNALS)?, made_at, list: pages.alloc()?, limits };
        self.set_journal(pages, &journal)?;
        Ok(journal)
    }

    pub fn set_journal(&self, pages: &mut impl PagesMut, journal: &Journal) -> Result<(), StoreError> {
        let Journal { made_at, list, limits, .. } = journal;
        self.put(
            pages,
            &key(journal),
            &internal_value::<JournalFields>(&(made_at.0, list.0, limits.entries, limits.bytes)),
        )
    }

    /// Removes a journal. Its entries cease to apply, and its pages are freed in the background.
    pub fn remove_journal(&self, pages: &mut impl PagesMut, journal: &Journal) -> Result<(), StoreError> {
        self.tree.remove(pages, &key(journal))?;
        self.detach(pages, Part::Listed(journal.list))
    }
}
