//! The inventory in the metadata record. It tells when a backup last looked for lost objects in its bucket, and which headers it
//! has read, so that the next process continues from there. Losing it only causes more reads.

use super::record::{Assurance, MetadataSlots};
use crate::engine::disk::short_timeout::with_short_timeout;
use crate::engine::format::metadata::INVENTORY;
use crate::engine::slot::placement::Azs;
use crate::error::OpenError;
use bytes::{Buf, BufMut};
use std::collections::BTreeSet;

/// The maximum number of hashes, which is enough for about 8 million objects.
const HASHES_MAX: usize = 128 << 10;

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
        bytes
    }

    fn decode(mut body: &[u8]) -> Option<StoredInventory> {
        let mut numbers = std::iter::from_fn(|| body.try_get_u64_le().ok());
        let times = PassTimes { ended: numbers.next()?, pause: numbers.next()?, concluded: numbers.next()? };
        Some(StoredInventory { times, checked: numbers.collect() })
    }
}

pub(crate) fn read(azs: &Azs) -> Option<StoredInventory> {
    StoredInventory::decode(MetadataSlots::of(azs).read_briefly().current.get(INVENTORY)?)
}

pub(crate) fn write(azs: &Azs, inventory: StoredInventory) -> Result<(), OpenError> {
    let change = [(INVENTORY, inventory.encode())];
    Ok(with_short_timeout(|| MetadataSlots::of(azs).read().write(change, Assurance::Progress))?)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_entry_has_its_documented_layout() {
        let inventory =
            StoredInventory { times: PassTimes { ended: 1, pause: 2, concluded: 3 }, checked: [5, 4].into() };
        let bytes = inventory.encode();
        assert_eq!(bytes, [1u64, 2, 3, 4, 5].map(u64::to_le_bytes).concat());
        assert_eq!(StoredInventory::decode(&bytes), Some(inventory));
    }
}
