//! The catalogue's entries for journals.

use super::{Catalogue, JOURNAL, JOURNALS, Part};
use crate::base::lsn::{Lsn, PageId};
use crate::store::buffer::journal::{Journal, JournalSize};
use crate::store::error::StoreError;
use crate::store::node::Damage;
use crate::store::pages::{PagesMut, ReadPages};
use crate::store::types::{decode_key, decode_value, own_key, own_value};

type JournalFields = (u64, u64, u32, u32);

fn key(journal: &Journal) -> Vec<u8> {
    own_key::<(u8, u64)>(&(JOURNAL, journal.number))
}

impl Catalogue {
    /// All journals, oldest first.
    pub fn journals(&self, pages: &impl ReadPages) -> Result<Vec<Journal>, StoreError> {
        let mut found = self.entries(JOURNAL);
        let mut all = Vec::new();
        while let Some((key, value)) = found.next(pages)? {
            all.push(self.decode_journal(&key, &self.near(value)?)?);
        }
        Ok(all)
    }

    pub(super) fn decode_journal(&self, key: &[u8], value: &[u8]) -> Result<Journal, StoreError> {
        let (_, number) = decode_key::<(u8, u64)>(key)?;
        let (made_at, list, entries, bytes) = decode_value::<JournalFields>(value)?;
        let limits = JournalSize { entries, bytes };
        if !limits.fits(JournalSize::MAX) {
            return Err(Damage("it names a journal that is longer than any can be").at(self.tree.root));
        }
        Ok(Journal { number, made_at: Lsn(made_at), list: PageId(list), limits })
    }

    /// Makes a journal without pages, which is the newest one.
    pub fn make_journal(
        &self,
        pages: &mut impl PagesMut,
        made_at: Lsn,
        limits: JournalSize,
    ) -> Result<Journal, StoreError> {
        let journal = Journal { number: self.count(pages, JOURNALS)?, made_at, list: pages.alloc()?, limits };
        self.set_journal(pages, &journal).map(|()| journal)
    }

    pub fn set_journal(&self, pages: &mut impl PagesMut, journal: &Journal) -> Result<(), StoreError> {
        let Journal { made_at, list, limits, .. } = journal;
        self.put(pages, &key(journal), &own_value::<JournalFields>(&(made_at.0, list.0, limits.entries, limits.bytes)))
    }

    /// Its entries no longer count, and its pages are freed in the background.
    pub fn remove_journal(&self, pages: &mut impl PagesMut, journal: &Journal) -> Result<(), StoreError> {
        self.tree.remove(pages, &key(journal))?;
        self.detach(pages, Part::Draft(journal.list))
    }
}
