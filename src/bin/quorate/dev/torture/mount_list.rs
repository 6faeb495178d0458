//! The list that lies in the mount's files. Each entry is two writes, so a write that is torn or out of order shows.
//!
//! The first write overwrites one of a few slots, some of which lie in two pages. The second appends to one of two files, in
//! turns.

use quorate::{ReadTxn, StoreError, WriteTxn};

/// The files of the even entries, of the odd ones, and of the slots.
pub const FILES: [&str; 3] = ["mounted/even", "mounted/odd", "mounted/slots"];
const ENTRY_BYTES: usize = 104;
const SLOTS: usize = 8;
const SLOT_BYTES: usize = 6000;

/// The bytes of each of [`FILES`].
pub type MountedBytes = [Vec<u8>; 3];

/// A write to one of [`FILES`].
pub struct ListWrite {
    pub file: usize,
    pub offset: u64,
    pub bytes: Vec<u8>,
}

/// The writes that append `id` to a list of `len` entries, in their order.
pub fn writes(len: usize, id: u64) -> [ListWrite; 2] {
    [(2, len % SLOTS, SLOT_BYTES), (len % 2, len / 2, ENTRY_BYTES)].map(|(file, place, size)| ListWrite {
        file,
        offset: (place * size) as u64,
        bytes: id.to_le_bytes().repeat(size / 8),
    })
}

/// The id of each write to a file.
fn ids_in(contents: &MountedBytes, file: usize, size: usize) -> Result<Vec<u64>, String> {
    let id_of = |(place, bytes): (usize, &[u8])| {
        let id = bytes.first_chunk::<8>().filter(|id| id.repeat(size / 8) == bytes);
        id.map(|id| u64::from_le_bytes(*id)).ok_or_else(|| format!("write {place} in {} is torn", FILES[file]))
    };
    contents[file].chunks(size).enumerate().map(id_of).collect()
}

/// The list in these files. The error tells why they hold no prefix of its writes.
pub fn decode(contents: &MountedBytes) -> Result<Vec<u64>, String> {
    let even = ids_in(contents, 0, ENTRY_BYTES)?;
    let odd = ids_in(contents, 1, ENTRY_BYTES)?;
    let slots = ids_in(contents, 2, SLOT_BYTES)?;
    let len = even.len() + odd.len();
    let ids: Vec<u64> = (0..len).map_while(|place| [&even, &odd][place % 2].get(place / 2).copied()).collect();
    if ids.len() < len || !ids.is_sorted_by(|before, after| before < after) || ids.first() == Some(&0) {
        return Err(format!("the mount's files lack an append before later ones, with {len} entries"));
    }
    for slot in 0..SLOTS.max(slots.len()) {
        let found = slots.get(slot);
        let newest = (0..len).rfind(|place| place % SLOTS == slot).map(|place| &ids[place]);
        // The next entry may have got its first write.
        if found != newest && !(slot == len % SLOTS && found > ids.last()) {
            return Err(format!("slot {slot} of the mount has {found:?}, and its appends end with {newest:?} there"));
        }
    }
    Ok(ids)
}

/// Makes the files.
pub fn create(txn: &WriteTxn) -> Result<(), StoreError> {
    FILES.into_iter().try_for_each(|path| txn.file(path).map(drop))
}

/// Reads the list without a mount. The inner error is that of [`decode`].
pub fn read(txn: &ReadTxn) -> Result<Result<Vec<u64>, String>, StoreError> {
    let mut contents = MountedBytes::default();
    for (path, bytes) in FILES.into_iter().zip(&mut contents) {
        let file = txn.file(path)?;
        bytes.resize(file.len() as usize, 0);
        file.read_at(0, bytes)?;
    }
    Ok(decode(&contents))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn after<'w>(writes: impl IntoIterator<Item = &'w ListWrite>) -> Result<Vec<u64>, String> {
        let mut contents = MountedBytes::default();
        for ListWrite { file, offset, bytes } in writes {
            let file = &mut contents[*file];
            file.resize(file.len().max(*offset as usize + bytes.len()), 0);
            file[*offset as usize..][..bytes.len()].copy_from_slice(bytes);
        }
        decode(&contents)
    }

    #[test]
    fn only_a_prefix_of_whole_writes_is_a_list() {
        let all: Vec<ListWrite> = (0..20).flat_map(|len| writes(len, len as u64 + 1)).collect();
        for (count, last) in all.iter().enumerate() {
            let before = &all[..count];
            assert_eq!(after(before), Ok((1..=count as u64 / 2).collect()));
            let torn = ListWrite { bytes: last.bytes[..last.bytes.len() - 8].into(), ..*last };
            assert!(after(before.iter().chain([&torn])).is_err(), "{count}");
            for lost in count.saturating_sub(SLOTS)..count {
                assert!(after(all[..lost].iter().chain(&all[lost + 1..=count])).is_err(), "{lost} of {count}");
            }
        }
    }
}
