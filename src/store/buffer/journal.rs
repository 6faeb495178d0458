//! The pages of a journal.
//!
//! ```text
//! page:    'J' | number of entries on earlier pages u32 | entries | zeros
//! entry:   kind u8 | table u32 | length of the key u16 | of the value u16 | key | value
//! ```
//!
//! All numbers are little-endian. [List pages](crate::store::catalog::page_list) name the pages in order.

use crate::base::lsn::PageId;
use crate::engine::writer::append::content::ReserveUse;
use crate::engine::writer::append::fold::DEPTH_MAX;
use crate::error::{Undecodable, WriteError};
use crate::store::catalog::journals::{Journal, JournalSize};
use crate::store::catalog::page_list::IDS_AT;
use crate::store::error::StoreError;
use crate::store::tree::node::{self, Damage};
use crate::store::tree::pages::ReadPages;
use crate::volume::mtr::Mtr;
use zerocopy::little_endian::{U16, U32};
use zerocopy::{FromBytes, Immutable, IntoBytes, KnownLayout, Unaligned};

const MARK: u8 = b'J';
const PAGE_HEADER: usize = 5;
pub(crate) const ENTRY_HEADER: usize = size_of::<EntryHeader>();
/// The maximum number of deltas that commits log for one journal page. At 32 deltas, the engine would read the page and
/// log a new image of it.
const DELTAS_MAX: u8 = 30;

#[derive(FromBytes, IntoBytes, Immutable, KnownLayout, Unaligned)]
#[repr(C)]
struct EntryHeader {
    kind: u8,
    table: U32,
    key: U16,
    value: U16,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum JournalKind {
    Insert = 1,
    Remove = 2,
    /// Invalidates the key's earlier journal entries, so that the key's value comes from the sorted runs or the table's
    /// tree.
    Hide = 3,
    /// Like `Hide`, for a range of keys. The entry's `key` is the range's first key, and its `value` is the last.
    HideRange = 4,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct JournalEntry<'a> {
    pub kind: JournalKind,
    pub table: u32,
    pub key: &'a [u8],
    pub value: &'a [u8],
}

impl<'a> JournalEntry<'a> {
    /// An insert of `value`, or a removal if `value` is None.
    pub fn change(table: u32, key: &'a [u8], value: Option<&'a [u8]>) -> JournalEntry<'a> {
        let kind = if value.is_some() { JournalKind::Insert } else { JournalKind::Remove };
        JournalEntry { kind, table, key, value: value.unwrap_or_default() }
    }

    /// The entry's value, if it is an insert.
    #[inline]
    pub fn written(&self) -> Option<&'a [u8]> {
        (self.kind == JournalKind::Insert).then_some(self.value)
    }

    #[inline]
    pub fn len(&self) -> usize {
        ENTRY_HEADER + self.key.len() + self.value.len()
    }

    /// Decodes the entry at the start of `bytes`.
    #[inline]
    pub fn decode(bytes: &'a [u8]) -> Option<JournalEntry<'a>> {
        let (header, rest) = EntryHeader::ref_from_prefix(bytes).ok()?;
        let (key, rest) = rest.split_at_checked(header.key.get().into())?;
        let kind = match header.kind {
            1 => JournalKind::Insert,
            2 => JournalKind::Remove,
            3 => JournalKind::Hide,
            4 => JournalKind::HideRange,
            _ => return None,
        };
        Some(JournalEntry { kind, table: header.table.get(), key, value: rest.get(..header.value.get().into())? })
    }

    /// Whether the entry fits in a leaf. Only such entries are written to a journal.
    pub fn fits(&self, page_size: usize) -> bool {
        let key_len_max = node::key_max(page_size);
        let is_range = self.kind == JournalKind::HideRange;
        self.key.len() <= key_len_max
            && self.value.len() <= if is_range { key_len_max } else { node::inline_max(page_size, self.key.len()) }
    }
}

/// Iterates over the entries in `bytes`, each with its encoding.
pub(super) fn entries_in(mut bytes: &[u8]) -> impl Iterator<Item = (JournalEntry<'_>, &[u8])> {
    std::iter::from_fn(move || {
        let entry = JournalEntry::decode(bytes)?;
        Some((entry, bytes.split_off(..entry.len())?))
    })
}

/// The entries of one commit.
#[derive(Default)]
pub(crate) struct JournalBatch {
    bytes: Vec<u8>,
    count: u32,
}

impl JournalBatch {
    /// Adds an entry that [fits](JournalEntry::fits).
    pub fn push(&mut self, entry: JournalEntry<'_>) {
        let header = EntryHeader {
            kind: entry.kind as u8,
            table: entry.table.into(),
            key: U16::new(entry.key.len() as u16),
            value: U16::new(entry.value.len() as u16),
        };
        self.bytes.reserve(entry.len());
        self.bytes.extend_from_slice(header.as_bytes());
        self.bytes.extend_from_slice(entry.key);
        self.bytes.extend_from_slice(entry.value);
        self.count += 1;
    }

    pub fn is_empty(&self) -> bool {
        self.count == 0
    }

    pub fn size(&self) -> JournalSize {
        JournalSize { entries: self.count, bytes: u32::try_from(self.bytes.len()).unwrap_or(u32::MAX) }
    }

    pub fn iter(&self) -> impl Iterator<Item = (JournalEntry<'_>, &[u8])> {
        entries_in(&self.bytes)
    }

    /// Returns the batch's bytes, after checking that a [`JournalPage`] would accept every entry (I83).
    fn decoded(&self, page_size: usize) -> Result<&[u8], Undecodable> {
        let read = self.iter().take_while(|(entry, _)| entry.fits(page_size));
        let found = read.fold((0, 0), |(count, len), (entry, _)| (count + 1, len + entry.len()));
        Undecodable::unless(found == (self.count, self.bytes.len()), "an entry of a journal")?;
        Ok(&self.bytes)
    }
}

/// The position at which a journal's next entry is written.
#[derive(Clone, Copy, Debug)]
pub(crate) struct JournalEnd {
    /// The last page of the journal's list of page ids, and the offset after the last id in it.
    list: PageId,
    listed: usize,
    /// The last journal page, the offset after its last entry, and the number of its deltas.
    page: PageId,
    used: usize,
    deltas: u8,
    pub size: JournalSize,
}

impl JournalEnd {
    /// The end of a journal that has no pages yet.
    pub fn new(list: PageId) -> JournalEnd {
        JournalEnd { list, listed: IDS_AT, page: PageId::ROOT, used: 0, deltas: u8::MAX, size: Default::default() }
    }

    /// Finds the end of an existing journal, whose entries have the total `size`.
    pub fn find(pages: &impl ReadPages, journal: &Journal, size: JournalSize) -> Result<JournalEnd, StoreError> {
        let ids = JournalPages::read(pages, journal)?;
        let listed = IDS_AT + ids.lists.last().map_or(0, |ids| ids.len());
        let end = JournalEnd { listed, size, ..JournalEnd::new(ids.last_list) };
        let Some(page) = ids.iter().next_back() else { return Ok(end) };
        let len = JournalPage::open(&pages.read(page)?).map_err(|damage| damage.at(page))?.entries.len();
        Ok(JournalEnd { page, used: PAGE_HEADER + len, deltas: 0, ..end })
    }

    /// Writes journal entries into an MTR, with one patch for each page. Returns where the journal will end once the
    /// MTR is appended.
    pub fn write(mut self, mtr: &mut Mtr, page_size: usize, batch: &JournalBatch) -> Result<JournalEnd, WriteError> {
        let mut left = batch.decoded(page_size)?;
        let mut new_ids = Vec::new();
        // When keys are removed from a full volume, keep adding deltas to the same journal page until the engine logs a
        // new image of that page. The old deltas and their headers can then be reclaimed.
        let deltas_max = if mtr.reserve_use() == ReserveUse::Removal { DEPTH_MAX } else { DELTAS_MAX };
        if self.deltas < deltas_max {
            let chunk = self.take(&mut left, page_size - self.used);
            if !chunk.is_empty() {
                mtr.patch(self.page, self.used as u32, chunk);
                self.used += chunk.len();
                self.deltas += 1;
            }
        }
        while !left.is_empty() {
            let before = self.size.entries.to_le_bytes();
            let page = [&[MARK], &before[..], self.take(&mut left, page_size - PAGE_HEADER)].concat();
            assert!(page.len() > PAGE_HEADER, "an entry takes at most half of a page");
            self.page = mtr.alloc()?;
            mtr.patch(self.page, 0, &page);
            self.used = page.len();
            self.deltas = 1;
            new_ids.extend(self.page.0.to_le_bytes());
        }
        self.list(mtr, page_size, &new_ids)?;
        Ok(self)
    }

    /// Takes as many whole entries as fit into `free_space`.
    fn take<'b>(&mut self, left: &mut &'b [u8], free_space: usize) -> &'b [u8] {
        let mut len = 0;
        for (entry, _) in entries_in(left) {
            if len + entry.len() > free_space {
                break;
            }
            len += entry.len();
            self.size.entries += 1;
        }
        self.size.bytes += len as u32;
        left.split_off(..len).unwrap_or_default()
    }

    fn list(&mut self, mtr: &mut Mtr, page_size: usize, mut ids: &[u8]) -> Result<(), WriteError> {
        while !ids.is_empty() {
            if self.listed == page_size {
                let next = mtr.alloc()?;
                mtr.patch(self.list, 0, &next.0.to_le_bytes());
                self.list = next;
                self.listed = IDS_AT;
            }
            let chunk = ids.split_off(..ids.len().min(page_size - self.listed)).unwrap_or_default();
            mtr.patch(self.list, self.listed as u32, chunk);
            self.listed += chunk.len();
        }
        Ok(())
    }
}

/// A page of a journal, for reading.
pub(super) struct JournalPage<'a> {
    /// The number of entries on the journal's earlier pages.
    pub before: u32,
    /// The number of entries on this page.
    pub count: u32,
    entries: &'a [u8],
}

impl<'a> JournalPage<'a> {
    pub fn open(page: &'a [u8]) -> Result<JournalPage<'a>, Damage> {
        let Some((&[MARK, a, b, c, d], rest)) = page.split_first_chunk::<PAGE_HEADER>() else {
            return Err(Damage("it should belong to a journal"));
        };
        let valid = entries_in(rest).take_while(|(entry, _)| entry.fits(page.len()));
        let (count, len) = valid.fold((0, 0), |(count, len), (entry, _)| (count + 1, len + entry.len()));
        if rest.get(len).is_some_and(|kind| *kind != 0) {
            return Err(Damage("an entry of its journal is malformed"));
        }
        Ok(JournalPage { before: u32::from_le_bytes([a, b, c, d]), count, entries: &rest[..len] })
    }

    pub fn entries(&self) -> impl Iterator<Item = (JournalEntry<'a>, &'a [u8])> + use<'a> {
        entries_in(self.entries)
    }
}

/// The ids of a journal's pages, read from the chain of pages that lists them.
pub(super) struct JournalPages {
    lists: Vec<bytes::Bytes>,
    last_list: PageId,
}

impl JournalPages {
    pub fn read(pages: &impl ReadPages, journal: &Journal) -> Result<JournalPages, StoreError> {
        let lists_max = journal.limits.entries as usize * 8 / (pages.page_size() - IDS_AT) + 1;
        let mut lists = Vec::new();
        let mut next = journal.list;
        let mut last_list = next;
        while next != PageId::ROOT {
            if lists.len() == lists_max {
                return Err(Damage("its journal has more pages than entries").at(next));
            }
            let list = pages.read(next)?;
            last_list = next;
            next = PageId(list.first_chunk().map_or(0, |id| u64::from_le_bytes(*id)));
            let count = list[IDS_AT..].as_chunks().0.partition_point(|id| *id != [0; 8]);
            lists.push(list.slice(IDS_AT..IDS_AT + 8 * count));
        }
        Ok(JournalPages { lists, last_list })
    }

    pub fn iter(&self) -> impl DoubleEndedIterator<Item = PageId> {
        self.lists.iter().flat_map(|ids| ids.as_chunks().0).map(|id| PageId(u64::from_le_bytes(*id)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_entry_that_an_open_would_refuse_gives_no_bytes() {
        let is_written = |key: usize| {
            let mut batch = JournalBatch::default();
            batch.push(JournalEntry::change(1, &vec![0; key], None));
            batch.decoded(4096).is_ok()
        };
        let key_len_max = node::key_max(4096);
        assert_eq!([key_len_max, key_len_max + 1, 1 << 16].map(is_written), [true, false, false]);
    }
}
