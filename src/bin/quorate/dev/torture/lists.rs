//! The data of the torture test: lists of the ids of calls, kept in tables, in a file, in SQLite, and in the mount's files.

use super::mount_list;
use crate::dev::random::Xorshift;
use quorate::{ReadTxn, StoreError, Table, WriteTxn};

pub const LISTS: usize = 7;
/// The lists below this one lie in tables.
pub const FILE_LIST: usize = 4;
pub const SQL_LIST: usize = 5;
pub const MOUNT_LIST: usize = 6;

/// The length and the last id of each list in the tables.
pub const ENDS: Table<u64, (u64, u64)> = Table::new("ends");
/// The id at each place of each list in the tables.
const ENTRIES: Table<(u64, u64), u64> = Table::new("entries");
/// Values that are overwritten again and again, so that there is log to reclaim.
pub const BALLAST: Table<u64, &[u8]> = Table::new("ballast");
const FILE: &str = "list";
/// The bytes of an entry of the file. Some entries lie in two pages.
const ENTRY_BYTES: usize = 1000;

pub type Lists = [Vec<u64>; LISTS];

/// Some of the lists.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct ListSet(pub u8);

impl ListSet {
    /// The lists that one transaction of a store can reach.
    pub const STORE: ListSet = ListSet((1 << SQL_LIST) - 1);
    pub const FIRST: ListSet = ListSet(1);
    pub const SQL: ListSet = ListSet(1 << SQL_LIST);

    pub fn has(self, list: usize) -> bool {
        self.0 & 1 << list != 0
    }

    pub fn with(self, list: usize) -> ListSet {
        ListSet(self.0 | 1 << list)
    }

    pub fn is_empty(self) -> bool {
        self.0 == 0
    }

    pub fn iter(self) -> impl Iterator<Item = usize> {
        (0..LISTS).filter(move |list| self.has(*list))
    }
}

/// The length of a list, and its last id. An empty list ends with 0, which is no call's id.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct ListEnd {
    pub len: usize,
    pub id: u64,
}

impl ListEnd {
    pub fn of(ids: &[u64]) -> ListEnd {
        ListEnd { len: ids.len(), id: ids.last().copied().unwrap_or(0) }
    }

    fn stored((len, id): (u64, u64)) -> ListEnd {
        ListEnd { len: len as usize, id }
    }
}

/// The id of an entry whose other bytes do not fit its id. No call has it, so the history's check reports it.
const DAMAGED: u64 = u64::MAX;

/// The id, and bytes that follow from it.
pub fn filled(id: u64, len: usize) -> Vec<u8> {
    let mut bytes = id.to_le_bytes().to_vec();
    bytes.extend(Xorshift::new(id).bytes(len / 2));
    // The zeros give compression something to do.
    bytes.resize(len, 0);
    bytes
}

fn id_of(bytes: &[u8]) -> u64 {
    let id = bytes.first_chunk().map(|id| u64::from_le_bytes(*id));
    id.filter(|id| filled(*id, bytes.len()) == bytes).unwrap_or(DAMAGED)
}

fn file_end(
    bytes: u64,
    read_at: impl FnOnce(u64, &mut [u8]) -> Result<usize, StoreError>,
) -> Result<ListEnd, StoreError> {
    if bytes == 0 {
        return Ok(ListEnd::default());
    }
    let mut entry = [0; ENTRY_BYTES];
    read_at(bytes.saturating_sub(ENTRY_BYTES as u64), &mut entry)?;
    Ok(ListEnd { len: bytes as usize / ENTRY_BYTES, id: id_of(&entry) })
}

/// Makes the tables and the files.
pub fn create(txn: &WriteTxn) -> Result<(), StoreError> {
    txn.table(ENDS)?;
    txn.table(ENTRIES)?;
    txn.table(BALLAST)?;
    mount_list::create(txn)?;
    txn.file(FILE).map(drop)
}

/// Reads the ends of the lists `reads`, and appends `id` to those of them that are in `appends`.
pub fn append(txn: &WriteTxn, id: u64, reads: ListSet, appends: ListSet) -> Result<Vec<(usize, ListEnd)>, StoreError> {
    let mut ends = txn.table(ENDS)?;
    let mut entries = txn.table(ENTRIES)?;
    let mut seen = Vec::new();
    for list in reads.iter().filter(|list| *list < FILE_LIST) {
        let key = list as u64;
        let end = ends.get(key)?.map_or((0, 0), |end| end.value());
        if appends.has(list) {
            entries.insert((key, end.0), id)?;
            ends.insert(key, (end.0 + 1, id))?;
        }
        seen.push((list, ListEnd::stored(end)));
    }
    if reads.has(FILE_LIST) {
        let mut file = txn.file(FILE)?;
        seen.push((FILE_LIST, file_end(file.len(), |at, out| file.read_at(at, out))?));
        if appends.has(FILE_LIST) {
            file.write_at(file.len(), &filled(id, ENTRY_BYTES))?;
        }
    }
    Ok(seen)
}

/// Overwrites one of 64 values. One in eight is longer than a page.
pub fn write_ballast(txn: &WriteTxn, id: u64) -> Result<(), StoreError> {
    let mut random = Xorshift::new(id);
    let len = if random.index(8) == 0 { 24_000 } else { 32 + random.index(600) };
    txn.table(BALLAST)?.insert(random.index(64) as u64, &filled(id, len)[..])
}

pub fn read_ends(txn: &ReadTxn, reads: ListSet) -> Result<Vec<(usize, ListEnd)>, StoreError> {
    let ends = txn.table(ENDS)?;
    let read = |list: usize| {
        if list == FILE_LIST {
            let file = txn.file(FILE)?;
            return Ok((list, file_end(file.len(), |at, out| file.read_at(at, out))?));
        }
        Ok((list, ends.get(list as u64)?.map(|end| ListEnd::stored(end.value())).unwrap_or_default()))
    };
    reads.iter().map(read).collect()
}

/// Reads all lists but SQLite's whole. The inner error tells how they contradict each other.
pub fn read_all(txn: &ReadTxn) -> Result<Result<Lists, String>, StoreError> {
    let mut lists = Lists::default();
    for entry in txn.table(ENTRIES)?.iter() {
        let (key, id) = entry?;
        let (list, place) = key.value();
        match lists.get_mut(list as usize).filter(|ids| ids.len() as u64 == place) {
            Some(ids) => ids.push(id.value()),
            None => return Ok(Err(format!("list {list} is missing an entry before entry {place}"))),
        }
    }
    let file = txn.file(FILE)?;
    let mut bytes = vec![0; file.len() as usize];
    file.read_at(0, &mut bytes)?;
    lists[FILE_LIST] = bytes.chunks(ENTRY_BYTES).map(id_of).collect();
    match mount_list::read(txn)? {
        Ok(ids) => lists[MOUNT_LIST] = ids,
        Err(what) => return Ok(Err(what)),
    }
    for (list, end) in read_ends(txn, ListSet::STORE)? {
        if end != ListEnd::of(&lists[list]) {
            return Ok(Err(format!("the two tables disagree about the end of list {list}")));
        }
    }
    for entry in txn.table(BALLAST)?.iter() {
        let (key, value) = entry?;
        if id_of(value.value()) == DAMAGED {
            return Ok(Err(format!("value {} of the table `ballast` differs from what was written", key.value())));
        }
    }
    Ok(Ok(lists))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_changed_byte_spoils_an_entry() {
        let entry = filled(7, ENTRY_BYTES);
        assert_eq!(id_of(&entry), 7);
        for at in [0, 9, 500, ENTRY_BYTES - 1] {
            let mut changed = entry.clone();
            changed[at] ^= 2;
            assert_eq!(id_of(&changed), DAMAGED, "byte {at}");
        }
    }
}
