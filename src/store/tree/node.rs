//! One page of a tree: its layout, the search in it, and the changes that affect only that page. This module is pure:
//! it does no I/O.
//!
//! ```text
//! kind u8 | level u8 | entries u16 | prefix u16 | cells u16 | holes u16 | 0 u16 | table u32 | first child u64
//! slots, in the order of the keys: offset of the cell u16 | first two bytes of the key behind the prefix u16
//! free bytes
//! cells, in any order, with holes: length of the key u16 | of the value u16 | key behind the prefix | value
//! the prefix that all keys share, at the page's end
//! ```
//!
//! All numbers are little-endian. `cells` counts the bytes behind the free ones, and `holes` those of them that no cell
//! uses. Where the length of a value is `OVERFLOW` it lies in overflow pages: its length u64, its root u64.
//!
//! A branch, a page above level 0, has one child more than keys. The first one lies in the header. Each other is the
//! value of a separator, the lowest key that may lie below it.
//!
//! Every changed byte is logged, so a change moves as few bytes as possible. A page is compacted only when an entry
//! needs the space of its holes.

use crate::base::lsn::PageId;
use crate::store::error::StoreError;
use std::cmp::Ordering;
use std::ops::Range;
use zerocopy::little_endian::{U16, U32, U64};
use zerocopy::{FromBytes, Immutable, IntoBytes, KnownLayout, Unaligned};

/// The first byte of every tree page.
const KIND: u8 = b'T';
/// The highest level. Each page holds at least four entries, so no volume has enough pages to reach it.
pub(crate) const LEVEL_MAX: u8 = 40;
/// The value length that marks an overflow value.
const OVERFLOW: u16 = u16::MAX;
pub(crate) const HEADER: usize = size_of::<Header>();
const SLOT: usize = size_of::<CellSlot>();
const CELL: usize = size_of::<Cell>();

#[derive(FromBytes, IntoBytes, Immutable, KnownLayout, Unaligned)]
#[repr(C)]
struct Header {
    kind: u8,
    level: u8,
    entries: U16,
    prefix: U16,
    cells: U16,
    holes: U16,
    zero: U16,
    table: U32,
    first: U64,
}

#[derive(FromBytes, IntoBytes, Immutable, KnownLayout, Unaligned, Clone, Copy)]
#[repr(C)]
struct CellSlot {
    cell: U16,
    head: U16,
}

#[derive(FromBytes, IntoBytes, Immutable, KnownLayout, Unaligned)]
#[repr(C)]
struct Cell {
    key: U16,
    value: U16,
}

/// Describes what is wrong with the contents of a damaged tree page.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Damage(pub &'static str);

impl Damage {
    pub fn at(self, page: PageId) -> StoreError {
        StoreError::Damaged { page, what: self.0 }
    }
}

pub(crate) const OUT_OF_ORDER: Damage = Damage("its keys are out of order");
const OVERLAP: Damage = Damage("its cells overlap");

/// The longest key.
pub(crate) fn key_max(page_size: usize) -> usize {
    page_size / 4 - 32
}

/// The longest inline value for a key of this length. Longer values need overflow pages.
pub(crate) fn inline_max(page_size: usize, key_len: usize) -> usize {
    (page_size / 4 - HEADER / 4 - SLOT - CELL).saturating_sub(key_len)
}

/// Whether an entry is short enough for a page.
pub(crate) fn fits(page_size: usize, key: &[u8], value: CellValue<'_>) -> bool {
    let is_inline = matches!(value, CellValue::Inline(_));
    key.len() <= key_max(page_size) && (!is_inline || value.size() <= inline_max(page_size, key.len()))
}

/// A value in a page.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum CellValue<'a> {
    /// The value's bytes.
    Inline(&'a [u8]),
    /// The length and block map root of an overflow value. The caller reads and frees its pages.
    Overflow { len: u64, root: PageId },
}

impl<'a> CellValue<'a> {
    /// The bytes of an inline value.
    pub fn inline(self) -> Option<&'a [u8]> {
        if let CellValue::Inline(bytes) = self { Some(bytes) } else { None }
    }

    /// The number of bytes that the value takes in its tree page.
    pub fn size(&self) -> usize {
        match self {
            CellValue::Inline(bytes) => bytes.len(),
            CellValue::Overflow { .. } => 16,
        }
    }

    fn write(&self, cell: &mut Cell, to: &mut [u8]) {
        match self {
            CellValue::Inline(bytes) => {
                cell.value = U16::new(bytes.len() as u16);
                to[..bytes.len()].copy_from_slice(bytes);
            }
            CellValue::Overflow { len, root } => {
                cell.value = U16::new(OVERFLOW);
                to[..8].copy_from_slice(&len.to_le_bytes());
                to[8..16].copy_from_slice(&root.0.to_le_bytes());
            }
        }
    }
}

/// An entry of a tree page. Its key is `prefix` followed by `rest`.
#[derive(Clone, Copy, Debug)]
pub(crate) struct NodeEntry<'a> {
    pub prefix: &'a [u8],
    pub rest: &'a [u8],
    pub value: CellValue<'a>,
}

impl NodeEntry<'_> {
    pub fn key(&self) -> Vec<u8> {
        [self.prefix, self.rest].concat()
    }

    /// The length of the prefix that the entry's key shares with `key`.
    pub fn common(&self, key: &[u8]) -> usize {
        common(self.key_bytes(), key)
    }

    fn key_bytes(&self) -> impl Iterator<Item = &u8> {
        self.prefix.iter().chain(self.rest)
    }

    /// The order of two entries' keys.
    pub fn order(&self, other: &NodeEntry<'_>) -> Ordering {
        if self.prefix == other.prefix { self.rest.cmp(other.rest) } else { self.key_bytes().cmp(other.key_bytes()) }
    }

    /// The size of the entry in a page whose keys share a prefix of length `prefix`, which is stored only once.
    pub fn size(&self, prefix: usize) -> usize {
        SLOT + CELL + (self.prefix.len() + self.rest.len()).saturating_sub(prefix) + self.value.size()
    }
}

fn is_ordered(entries: &[NodeEntry<'_>]) -> bool {
    entries.is_sorted_by(|one, next| one.order(next).is_lt())
}

/// The length of the common prefix of two keys.
fn common<'a>(a: impl IntoIterator<Item = &'a u8>, b: impl IntoIterator<Item = &'a u8>) -> usize {
    a.into_iter().zip(b).take_while(|(a, b)| a == b).count()
}

/// The shortest key that is above `below` and not above `above`.
pub(crate) fn separator<'a>(below: &[u8], above: &'a [u8]) -> &'a [u8] {
    &above[..above.len().min(common(below, above) + 1)]
}

/// The first two bytes of a key after the page's common prefix, as a number. If these numbers differ for two keys, they
/// give the order of the keys.
fn head(rest: &[u8]) -> u16 {
    match rest {
        [first, second, ..] => u16::from_be_bytes([*first, *second]),
        [first] => u16::from_be_bytes([*first, 0]),
        [] => 0,
    }
}

/// The header fields that place a page in its tree.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct NodePlace {
    /// The number of the table to which the page belongs.
    pub table: u32,
    /// The page's height in the tree: 0 for a leaf.
    pub level: u8,
    /// The first child of a branch.
    pub first: PageId,
}

/// A page, for reading.
#[derive(Clone, Copy)]
pub(crate) struct Node<'a> {
    page: &'a [u8],
    header: &'a Header,
    slots: &'a [CellSlot],
    prefix: &'a [u8],
}

impl<'a> Node<'a> {
    #[inline]
    pub fn open(page: &'a [u8]) -> Result<Node<'a>, Damage> {
        let (header, tail) = Header::ref_from_prefix(page).map_err(|_| Damage("it is shorter than its header"))?;
        if header.kind != KIND || header.level > LEVEL_MAX {
            return Err(Damage("it should belong to a tree"));
        }
        let (slots, tail) = <[CellSlot]>::ref_from_prefix_with_elems(tail, header.entries.get().into())
            .map_err(|_| Damage("it has more entries than fit"))?;
        let prefix = usize::from(header.prefix.get());
        let cells = usize::from(header.cells.get());
        if cells > tail.len() || prefix + usize::from(header.holes.get()) > cells {
            return Err(OVERLAP);
        }
        Ok(Node { page, header, slots, prefix: &page[page.len() - prefix..] })
    }

    /// The number of entries. A branch has one child more.
    pub fn len(&self) -> usize {
        self.slots.len()
    }

    pub fn is_empty(&self) -> bool {
        self.slots.is_empty()
    }

    /// Whether the page has neither an entry nor a child.
    pub fn is_blank(&self) -> bool {
        self.is_empty() && self.header.first.get() == 0
    }

    pub fn is_leaf(&self) -> bool {
        self.header.level == 0
    }

    /// The prefix that all keys in the page share.
    pub fn prefix(&self) -> &'a [u8] {
        self.prefix
    }

    pub fn place(&self) -> NodePlace {
        let Header { table, level, first, .. } = self.header;
        NodePlace { table: table.get(), level: *level, first: PageId(first.get()) }
    }

    #[inline]
    pub fn entry(&self, index: usize) -> Result<NodeEntry<'a>, Damage> {
        const OUTSIDE: Damage = Damage("a cell extends outside the page");
        let at = usize::from(self.slots.get(index).ok_or(Damage("an entry is missing"))?.cell.get());
        if at < self.page.len() - usize::from(self.header.cells.get()) {
            return Err(OUTSIDE);
        }
        let (cell, bytes) = self.page.get(at..).and_then(|cell| Cell::ref_from_prefix(cell).ok()).ok_or(OUTSIDE)?;
        let (rest, bytes) = bytes.split_at_checked(cell.key.get().into()).ok_or(OUTSIDE)?;
        let value = if cell.value.get() == OVERFLOW {
            let (overflow, _) = <[U64; 2]>::ref_from_prefix(bytes).map_err(|_| OUTSIDE)?;
            CellValue::Overflow { len: overflow[0].get(), root: PageId(overflow[1].get()) }
        } else {
            CellValue::Inline(bytes.get(..cell.value.get().into()).ok_or(OUTSIDE)?)
        };
        Ok(NodeEntry { prefix: self.prefix, rest, value })
    }

    pub fn entries(&self, range: Range<usize>) -> Result<Vec<NodeEntry<'a>>, Damage> {
        range.map(|index| self.entry(index)).collect()
    }

    /// A branch's child at `index`. Child 0 is in the header, and each other child is the value of the separator before
    /// it.
    pub fn child(&self, index: usize) -> Result<PageId, Damage> {
        let Some(before) = index.checked_sub(1) else { return Ok(PageId(self.header.first.get())) };
        match self.entry(before)?.value {
            CellValue::Inline(bytes) => bytes.try_into().ok().map(|bytes| PageId(u64::from_le_bytes(bytes))),
            CellValue::Overflow { .. } => None,
        }
        .ok_or(Damage("a child should be a page number"))
    }

    /// Searches for a key. Returns `Ok` with its index, or `Err` with the index at which it would be inserted.
    pub fn find(&self, key: &[u8]) -> Result<Result<usize, usize>, Damage> {
        // Compare the prefix in a loop: it is short and often empty, so that is faster than a call of `memcmp`.
        if common(self.prefix, key) < self.prefix.len() {
            return Ok(Err(if key < self.prefix { 0 } else { self.len() }));
        }
        let rest = &key[self.prefix.len()..];
        let head = head(rest);
        // First search only the keys' two-byte prefixes, which causes no branch mispredictions. That usually leaves at
        // most one key to compare in full.
        let mut from = self.slots.partition_point(|slot| slot.head.get() < head);
        let has_head = |index: usize| self.slots.get(index).is_some_and(|slot| slot.head.get() == head);
        let mut to = if has_head(from + 1) { self.len() } else { from + usize::from(has_head(from)) };
        while from < to {
            let middle = from.midpoint(to);
            let order = match self.slots[middle].head.get().cmp(&head) {
                Ordering::Equal => self.entry(middle)?.rest.cmp(rest),
                order => order,
            };
            match order {
                Ordering::Less => from = middle + 1,
                Ordering::Greater => to = middle,
                Ordering::Equal => return Ok(Ok(middle)),
            }
        }
        Ok(Err(from))
    }

    /// The number of the page's keys that are below `key`. If `after` is set, `key` itself counts too.
    pub fn before(&self, key: &[u8], after: bool) -> Result<usize, Damage> {
        Ok(match self.find(key)? {
            Ok(index) => index + usize::from(after),
            Err(index) => index,
        })
    }

    /// The number of bytes of the page that are in use.
    pub fn used(&self) -> usize {
        HEADER + self.len() * SLOT + usize::from(self.header.cells.get()) - usize::from(self.header.holes.get())
    }

    /// An upper bound on the size of a page with the entries of both pages and a separator of `between` bytes.
    pub fn used_with(&self, right: &Node<'_>, between: usize) -> usize {
        let shared = common(self.prefix, right.prefix);
        let more = |node: &Node<'_>| node.used() - HEADER + node.len() * (node.prefix.len() - shared);
        HEADER + more(self) + more(right) + SLOT + CELL + between + 8
    }

    /// Checks all entries. `Node::open` and `Node::entry` check only what they use.
    pub fn check(&self) -> Result<(), Damage> {
        let entries = self.entries(0..self.len())?;
        if !is_ordered(&entries) {
            return Err(OUT_OF_ORDER);
        }
        if entries.iter().zip(self.slots).any(|(entry, slot)| slot.head.get() != head(entry.rest)) {
            return Err(Damage("a stored key prefix does not match its key"));
        }
        let mut cells: Vec<_> = self.slots.iter().map(|slot| usize::from(slot.cell.get())).zip(&entries).collect();
        cells.sort_unstable_by_key(|(at, _)| *at);
        let mut end = self.page.len() - usize::from(self.header.cells.get());
        let mut holes = 0;
        for (at, entry) in cells {
            holes += at.checked_sub(end).ok_or(OVERLAP)?;
            end = at + entry.size(self.prefix.len()) - SLOT;
        }
        holes += (self.page.len() - self.prefix.len()).checked_sub(end).ok_or(OVERLAP)?;
        if holes != usize::from(self.header.holes.get()) {
            return Err(Damage("its unused space does not match its header"));
        }
        Ok(())
    }

    /// The number of free bytes in the middle of the page, between the array of entry pointers and the entries.
    fn free(&self) -> usize {
        self.page.len() - HEADER - self.len() * SLOT - usize::from(self.header.cells.get())
    }
}

/// Writes a whole tree page. The common prefix of all keys, up to `prefix_max` bytes of it, is stored only once.
pub(crate) fn write(
    page: &mut [u8],
    place: NodePlace,
    entries: &[NodeEntry<'_>],
    prefix_max: usize,
) -> Result<(), Damage> {
    if !is_ordered(entries) {
        return Err(OUT_OF_ORDER);
    }
    let ends = entries.first().zip(entries.last());
    let prefix = ends.map_or(0, |(first, last)| common(first.key_bytes(), last.key_bytes()).min(prefix_max));
    let size = HEADER + prefix + entries.iter().map(|entry| entry.size(prefix)).sum::<usize>();
    if size > page.len() {
        return Err(Damage("its entries take more than a page"));
    }
    let cells = size - HEADER - entries.len() * SLOT;
    let header = Header {
        kind: KIND,
        level: place.level,
        entries: U16::new(entries.len() as u16),
        prefix: U16::new(prefix as u16),
        cells: U16::new(cells as u16),
        holes: U16::ZERO,
        zero: U16::ZERO,
        table: U32::new(place.table),
        first: U64::new(place.first.0),
    };
    page[..HEADER].copy_from_slice(header.as_bytes());
    let mut at = page.len() - cells;
    for (index, entry) in entries.iter().enumerate() {
        let stored = entry.prefix.len().min(prefix);
        let parts = [&entry.prefix[stored..], &entry.rest[prefix - stored..]];
        let slot = write_cell(page, at, parts, entry.value);
        page[HEADER + index * SLOT..][..SLOT].copy_from_slice(slot.as_bytes());
        at += entry.size(prefix) - SLOT;
    }
    if let Some((first, _)) = ends {
        let stored = first.prefix.len().min(prefix);
        page[at..at + stored].copy_from_slice(&first.prefix[..stored]);
        page[at + stored..].copy_from_slice(&first.rest[..prefix - stored]);
    }
    Ok(())
}

/// Writes an entry at offset `at` of a page, and returns the pointer to it. The key is given as two slices to
/// concatenate.
fn write_cell(page: &mut [u8], at: usize, key: [&[u8]; 2], value: CellValue<'_>) -> CellSlot {
    let key_len = key[0].len() + key[1].len();
    let (cell, bytes) = page[at..].split_at_mut(CELL);
    bytes[..key[0].len()].copy_from_slice(key[0]);
    bytes[key[0].len()..key_len].copy_from_slice(key[1]);
    let mut lengths = Cell { key: U16::new(key_len as u16), value: U16::ZERO };
    value.write(&mut lengths, &mut bytes[key_len..]);
    cell.copy_from_slice(lengths.as_bytes());
    CellSlot { cell: U16::new(at as u16), head: U16::new(head(&bytes[..key_len])) }
}

/// Changes the header of a page that `Node::open` has accepted.
fn header(page: &mut [u8]) -> Result<&mut Header, Damage> {
    Ok(Header::mut_from_prefix(page).map_err(|_| Damage("it is shorter than its header"))?.0)
}

/// Puts an entry before the one at `index`. Returns false, and changes nothing, if the page is full.
pub(crate) fn insert(page: &mut [u8], index: usize, key: &[u8], value: CellValue<'_>) -> Result<bool, Damage> {
    let node = Node::open(page)?;
    let len = node.len();
    if let Some(rest) = key.strip_prefix(node.prefix) {
        let size = CELL + rest.len() + value.size();
        if SLOT + size > node.free() + usize::from(node.header.holes.get()) {
            return Ok(false);
        }
        if SLOT + size <= node.free() {
            let cells = usize::from(node.header.cells.get()) + size;
            let slot = write_cell(page, page.len() - cells, [rest, &[]], value);
            let at = HEADER + index * SLOT;
            page.copy_within(at..HEADER + len * SLOT, at + SLOT);
            page[at..at + SLOT].copy_from_slice(slot.as_bytes());
            let header = header(page)?;
            header.entries = U16::new(len as u16 + 1);
            header.cells = U16::new(cells as u16);
            return Ok(true);
        }
    }
    let old = page.to_vec();
    let node = Node::open(&old)?;
    let mut entries = node.entries(0..len)?;
    entries.insert(index, NodeEntry { prefix: &[], rest: key, value });
    let prefix = common(entries[0].key_bytes(), entries[len].key_bytes());
    // Rewrite the page to fit the new entry only if a sixteenth of the page is then still free. Otherwise each of the
    // next inserts might have to rewrite it again.
    let size = HEADER + prefix + entries.iter().map(|entry| entry.size(prefix)).sum::<usize>();
    if size > page.len() - page.len() / 16 {
        return Ok(false);
    }
    write(page, node.place(), &entries, usize::MAX)?;
    Ok(true)
}

/// Replaces a value in place. Returns false, and changes nothing, if the new value is longer.
pub(crate) fn replace(page: &mut [u8], index: usize, value: CellValue<'_>) -> Result<bool, Damage> {
    let node = Node::open(page)?;
    let entry = node.entry(index)?;
    let old = entry.value.size();
    let new = value.size();
    if new > old {
        return Ok(false);
    }
    let at = usize::from(node.slots[index].cell.get());
    let key_len = entry.rest.len();
    let (cell, bytes) = page[at..].split_at_mut(CELL);
    let mut lengths = Cell { key: U16::new(key_len as u16), value: U16::ZERO };
    value.write(&mut lengths, &mut bytes[key_len..]);
    cell.copy_from_slice(lengths.as_bytes());
    add_holes(page, old - new)?;
    Ok(true)
}

/// Removes entries from a page. Their bytes stay in place as unused space.
pub(crate) fn remove(page: &mut [u8], range: Range<usize>) -> Result<(), Damage> {
    let node = Node::open(page)?;
    let len = node.len();
    let place = node.place();
    if range.is_empty() {
        return Ok(());
    }
    if range.len() == len {
        return write(page, place, &[], 0);
    }
    let holes = node.entries(range.clone())?.iter().map(|entry| entry.size(node.prefix.len()) - SLOT).sum();
    page.copy_within(HEADER + range.end * SLOT..HEADER + len * SLOT, HEADER + range.start * SLOT);
    header(page)?.entries = U16::new((len - range.len()) as u16);
    add_holes(page, holes)
}

fn add_holes(page: &mut [u8], more: usize) -> Result<(), Damage> {
    let header = header(page)?;
    let holes = usize::from(header.holes.get()) + more;
    if holes + usize::from(header.prefix.get()) > usize::from(header.cells.get()) {
        return Err(OVERLAP);
    }
    header.holes = U16::new(holes as u16);
    Ok(())
}

/// Replaces a branch's child at `index`.
pub(crate) fn set_child(page: &mut [u8], index: usize, child: PageId) -> Result<(), Damage> {
    match index.checked_sub(1) {
        Some(before) => replace(page, before, CellValue::Inline(&child.0.to_le_bytes())).map(|_| ()),
        None => set_first(page, child),
    }
}

/// Sets a branch's first child. In a leaf it is 0.
pub(crate) fn set_first(page: &mut [u8], child: PageId) -> Result<(), Damage> {
    header(page)?.first = U64::new(child.0);
    Ok(())
}

/// Removes children from a branch page, and as many separator keys. If no child is left, the page id of the first child
/// is set to 0.
pub(crate) fn remove_children(page: &mut [u8], range: Range<usize>) -> Result<(), Damage> {
    let node = Node::open(page)?;
    if range.start > 0 || range.is_empty() {
        return remove(page, range.start.saturating_sub(1)..range.end.saturating_sub(1));
    }
    let first = if range.end > node.len() { PageId(0) } else { node.child(range.end)? };
    remove(page, 0..range.end.min(node.len()))?;
    set_first(page, first)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn separators_are_short() {
        let cases: [(&[u8], &[u8], &[u8]); 4] =
            [(b"", b"a", b"a"), (b"abc", b"abd", b"abd"), (b"a", b"bcdef", b"b"), (b"ab", b"abcde", b"abc")];
        for (below, above, expected) in cases {
            assert_eq!(separator(below, above), expected);
        }
    }

    #[test]
    fn four_of_the_longest_entries_fit_into_a_page() {
        for bits in 12..=16 {
            let size = 1 << bits;
            let key = |n: u8| [&[n], &vec![0; key_max(size) - 1][..]].concat();
            let inline = vec![1; inline_max(size, key_max(size))];
            assert!(inline.len() >= 16);
            for value in [CellValue::Inline(&inline), CellValue::Overflow { len: u64::MAX, root: PageId(u64::MAX) }] {
                let mut page = vec![0; size];
                write(&mut page, NodePlace { table: 0, level: 0, first: PageId(0) }, &[], 0).unwrap();
                for n in 0..4 {
                    assert!(insert(&mut page, n.into(), &key(n), value).unwrap());
                }
                let node = Node::open(&page).unwrap();
                node.check().unwrap();
                assert_eq!((node.entry(3).unwrap().key(), node.entry(3).unwrap().value), (key(3), value));
            }
        }
    }

    /// The bytes of a page from its begin up to the free ones, and those behind.
    fn parts(page: &[u8]) -> [String; 2] {
        let free = Node::open(page).unwrap().free();
        let slots = HEADER + Node::open(page).unwrap().len() * SLOT;
        [&page[..slots], &page[slots + free..]].map(|part| part.iter().map(|byte| format!("{byte:02x}")).collect())
    }

    #[test]
    fn pages_stay_as_they_are() {
        let mut page = vec![0; 4096];
        let entry = |rest, value| NodeEntry { prefix: b"k", rest, value };
        let overflow = CellValue::Overflow { len: 0x0102, root: PageId(0x0304) };
        let entries = [entry(b"ab", CellValue::Inline(b"one")), entry(b"cde", overflow)];
        write(&mut page, NodePlace { table: 5, level: 0, first: PageId(0) }, &entries, usize::MAX).unwrap();
        let slots = concat!("540002000100210000000000050000000000000000000000", "df0f6261", "e80f6463");
        let cells =
            concat!("02000300", "6162", "6f6e65", "0300ffff", "636465", "02010000000000000403000000000000", "6b");
        assert_eq!(parts(&page), [slots, cells]);
        let child = 9_u64.to_le_bytes();
        let entries = [entry(b"x", CellValue::Inline(&child))];
        write(&mut page, NodePlace { table: 5, level: 1, first: PageId(8) }, &entries, 0).unwrap();
        let slots = concat!("5401010000000e0000000000050000000800000000000000", "f20f786b");
        assert_eq!(parts(&page), [slots, concat!("02000800", "6b78", "0900000000000000")]);
    }
}
