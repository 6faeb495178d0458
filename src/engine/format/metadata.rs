//! The metadata record: named values that each have a version. Merging two records keeps the higher version of each value, so
//! the order of writes and merges does not matter.

use bytes::{Buf, BufMut, Bytes};
use std::collections::BTreeMap;
use uuid::Uuid;

/// The most bytes of an encoded record.
pub const RECORD_BYTES_MAX: usize = 4 << 20;

/// The names of the entries.
pub const SETTINGS: &str = "settings";
pub const BACKUP: &str = "backup";
pub const FENCE: &str = "fenced";
pub const INVENTORY: &str = "backup-inventory";
pub const BREAKS: &str = "breaks";
pub const FORKS: &str = "forks";
pub const LEFT_OUT: &str = "left-out";
/// The volume has been on several disks.
pub const SPREAD: &str = "spread";
/// This prefix is followed by a condition's name.
pub const CONDITION: &str = "condition-";
/// A record with this entry holds all that the side files of formats 1 to 5 held.
pub const IMPORTED: &str = "imported";

/// An empty value is a removal. The value decides between equal versions.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct MetadataEntry {
    /// The time of the change in microseconds since 1970, or more if the previous version was later.
    pub version: u64,
    pub value: Bytes,
}

#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Metadata {
    pub volume: Uuid,
    pub entries: BTreeMap<String, MetadataEntry>,
}

/// A record as one place of a file holds it.
pub struct PlacedMetadata {
    pub record: Metadata,
    /// The number of writes to the file so far.
    pub count: u64,
    /// The length of the encoded record.
    pub len: usize,
}

impl Metadata {
    pub fn new(volume: Uuid) -> Metadata {
        Metadata { volume, entries: BTreeMap::new() }
    }

    pub fn get(&self, name: &str) -> Option<&[u8]> {
        self.entries.get(name).map(|entry| &entry.value[..]).filter(|value| !value.is_empty())
    }

    pub fn text(&self, name: &str) -> Option<&str> {
        str::from_utf8(self.get(name)?).ok()
    }

    /// The entry's version, or 0 if it was never set.
    pub fn version(&self, name: &str) -> u64 {
        self.entries.get(name).map_or(0, |entry| entry.version)
    }

    /// Sets an entry, unless the record has a newer one.
    pub fn put(&mut self, name: &str, version: u64, value: impl Into<Bytes>) {
        let entry = MetadataEntry { version, value: value.into() };
        if self.entries.get(name) < Some(&entry) {
            self.entries.insert(name.into(), entry);
        }
    }

    pub fn merge(&mut self, other: &Metadata) {
        for (name, entry) in &other.entries {
            self.put(name, entry.version, entry.value.clone());
        }
    }

    pub fn encode(&self, count: u64) -> Vec<u8> {
        let mut bytes = vec![0; 8];
        bytes.put_u64_le(count);
        bytes.put_slice(self.volume.as_bytes());
        for (name, entry) in &self.entries {
            bytes.put_u64_le(entry.version);
            for field in [name.as_bytes(), &entry.value] {
                bytes.put_u32_le(field.len() as u32);
                bytes.put_slice(field);
            }
        }
        let len = bytes.len() as u32;
        bytes[4..8].copy_from_slice(&len.to_le_bytes());
        let checksum = crc32fast::hash(&bytes[4..]);
        bytes[..4].copy_from_slice(&checksum.to_le_bytes());
        bytes
    }

    /// The length of the record that begins with these bytes, if they are not damaged.
    pub fn encoded_len(start: &[u8]) -> Option<usize> {
        Some(u32::from_le_bytes(*start.get(4..)?.first_chunk()?) as usize)
    }

    /// Decodes the record at the start of `place`. None if it is damaged.
    pub fn decode(mut place: Bytes) -> Option<PlacedMetadata> {
        let take = |bytes: &mut Bytes, len: usize| (len <= bytes.len()).then(|| bytes.split_to(len));
        let len = Metadata::encoded_len(&place)?;
        let checksum = place.try_get_u32_le().ok()?;
        let mut bytes = take(&mut place, len.checked_sub(4)?).filter(|bytes| crc32fast::hash(bytes) == checksum)?;
        take(&mut bytes, 4)?;
        let count = bytes.try_get_u64_le().ok()?;
        let mut record = Metadata::new(Uuid::from_u128(bytes.try_get_u128().ok()?));
        while let Ok(version) = bytes.try_get_u64_le() {
            let mut field = || bytes.try_get_u32_le().ok().and_then(|len| take(&mut bytes, len as usize));
            let (name, value) = (field()?, field()?);
            record.put(str::from_utf8(&name).ok()?, version, value);
        }
        Some(PlacedMetadata { record, count, len })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn record(entries: &[(&str, u64, &'static str)]) -> Metadata {
        let mut record = Metadata::new(Uuid::from_u128(1));
        entries.iter().for_each(|(name, version, value)| record.put(name, *version, *value));
        record
    }

    #[test]
    fn a_record_has_its_documented_layout_and_no_damage_passes() {
        let record = record(&[("a", 7, "xy")]);
        let bytes = record.encode(3);
        let head: [&[u8]; 3] = [&51u32.to_le_bytes(), &3u64.to_le_bytes(), &1u128.to_be_bytes()];
        assert_eq!(bytes[4..], [&head.concat()[..], &7u64.to_le_bytes(), b"\x01\0\0\0a\x02\0\0\0xy"].concat());
        let placed = Metadata::decode([&bytes[..], b"padding"].concat().into()).unwrap();
        assert_eq!((placed.record, placed.count, placed.len), (record, 3, 51));
        for at in 0..bytes.len() {
            assert!(Metadata::decode(bytes[..at].to_vec().into()).is_none());
            let mut damaged = bytes.clone();
            damaged[at] ^= 0x20;
            assert!(Metadata::decode(damaged.into()).is_none());
        }
    }

    #[test]
    fn the_order_of_merges_does_not_matter() {
        let one = record(&[("a", 2, ""), ("b", 1, "old"), ("c", 5, "x")]);
        let other = record(&[("a", 1, "removed"), ("b", 2, "new"), ("c", 5, "y"), ("d", 0, "imported")]);
        for (mut first, second) in [(one.clone(), &other), (other.clone(), &one)] {
            first.merge(second);
            assert_eq!(
                ["a", "b", "c", "d"].map(|name| first.text(name)),
                [None, Some("new"), Some("y"), Some("imported")]
            );
        }
    }
}
