//! The file `backup-inventory` in the AZs. It records when a backup last looked for lost objects in its bucket, and which
//! headers it has read, so that the next process continues from there. Losing the file only causes more reads.

use super::dir::{SideAccess, SideDir, SideWriteMode};
use super::{SideCopy, SideFile};
use crate::engine::disk::short_timeout::with_short_timeout;
use crate::engine::format::file_name::INVENTORY;
use crate::engine::slot::placement::Azs;
use crate::error::OpenError;
use bytes::{Buf, BufMut};
use std::collections::BTreeSet;
use std::io;
use std::sync::Arc;

/// The maximum number of hashes in the file, which is enough for about 8 million objects.
const HASHES_MAX: usize = 128 << 10;
const FILE_BYTES_MAX: usize = 8 * (3 + HASHES_MAX) + 4;

/// The times of the passes over a bucket, in seconds.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct PassTimes {
    /// When the last pass ended, since 1970.
    pub ended: u64,
    /// The time from then until the next pass.
    pub pause: u64,
    /// When a pass last had a result, since 1970.
    pub concluded: u64,
}

#[derive(PartialEq, Eq, Debug)]
pub(crate) struct StoredInventory {
    pub times: PassTimes,
    /// The hashes of the batches of log objects whose headers were read.
    pub checked: BTreeSet<u64>,
}

impl StoredInventory {
    fn encode(&self) -> Vec<u8> {
        let PassTimes { ended, pause, concluded } = self.times;
        let mut bytes = Vec::new();
        for number in [ended, pause, concluded].iter().chain(self.checked.iter().take(HASHES_MAX)) {
            bytes.put_u64_le(*number);
        }
        bytes.put_u32_le(crc32fast::hash(&bytes));
        bytes
    }

    fn decode(bytes: &[u8]) -> Option<StoredInventory> {
        let (mut body, crc) = bytes.split_last_chunk()?;
        if crc32fast::hash(body) != u32::from_le_bytes(*crc) {
            return None;
        }
        let mut numbers = std::iter::from_fn(|| body.try_get_u64_le().ok());
        let times = PassTimes { ended: numbers.next()?, pause: numbers.next()?, concluded: numbers.next()? };
        Some(StoredInventory { times, checked: numbers.collect() })
    }
}

#[derive(Clone, Copy)]
struct InventoryFile {
    mode: u32,
}

impl SideFile for InventoryFile {
    type Value = Arc<StoredInventory>;

    fn load(&self, dir: &dyn SideDir) -> SideCopy<Self::Value> {
        SideCopy::of(dir, INVENTORY, FILE_BYTES_MAX, |file| StoredInventory::decode(&file.bytes.ok()?).map(Arc::new))
    }

    fn store(&self, dir: &dyn SideDir, inventory: &Self::Value) -> io::Result<()> {
        dir.write(INVENTORY, &inventory.encode(), SideAccess::Mode(self.mode), SideWriteMode::Unflushed)
    }

    fn choose(&self, copies: &[SideCopy<Self::Value>]) -> Option<Self::Value> {
        copies.iter().filter_map(SideCopy::good).max_by_key(|inventory| inventory.times.ended).cloned()
    }
}

pub(crate) fn read(azs: &Azs) -> Option<Arc<StoredInventory>> {
    with_short_timeout(|| InventoryFile { mode: azs.file_mode }.read(&azs.side_dirs()))
}

pub(crate) fn write(azs: &Azs, inventory: StoredInventory) -> Result<(), OpenError> {
    Ok(with_short_timeout(|| InventoryFile { mode: azs.file_mode }.write(&azs.side_dirs(), Arc::new(inventory)))?)
}

pub(crate) fn remove(azs: &Azs) -> Result<(), OpenError> {
    Ok(azs.side_dirs().change(|dir| dir.remove_with_staged(INVENTORY)).map(drop)?)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_file_has_its_documented_layout_and_a_torn_one_is_ignored() {
        let inventory =
            StoredInventory { times: PassTimes { ended: 1, pause: 2, concluded: 3 }, checked: [5, 4].into() };
        let bytes = inventory.encode();
        assert_eq!(bytes[..40], [1u64, 2, 3, 4, 5].map(u64::to_le_bytes).concat());
        assert_eq!(StoredInventory::decode(&bytes), Some(inventory));
        for len in 0..bytes.len() {
            assert_eq!(StoredInventory::decode(&bytes[..len]), None);
        }
    }
}
