//! The state of an encrypted volume's keys.

use uuid::Uuid;

/// Identifies a data key. A provider should bind it to the wrapped bytes, as associated data.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub struct KeyUse {
    /// The identity of the volume's log.
    pub log: Uuid,
    /// The data key's number, which is drawn at random.
    pub number: u32,
}

impl KeyUse {
    /// The identity, and then the number in little-endian order.
    pub fn to_bytes(&self) -> Vec<u8> {
        [&self.log.as_bytes()[..], &self.number.to_le_bytes()].concat()
    }
}

/// The keys of an encrypted volume, and the log that its newest data key does not protect yet.
#[derive(Clone, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub struct Sealing {
    /// The newest data key.
    pub data_key: KeyUse,
    /// The ID of each user key, and the data key as that key has wrapped it.
    pub keys: Vec<(String, Vec<u8>)>,
    /// Whether this handle has a key.
    pub unlocked: bool,
    /// Bytes of one copy that are unencrypted, or encrypted with older data keys. [`Volume::reseal`](crate::Volume::reseal)
    /// rewrites them.
    pub old_bytes: u64,
    /// The part of `old_bytes` that is unencrypted.
    pub plain_bytes: u64,
    /// The part of `old_bytes` that only snapshots, forks and the history window still hold.
    pub held_bytes: u64,
    /// The forks whose inherited states keep part of `held_bytes`, until they are reset or removed. A scratch fork has no
    /// name.
    pub held_by_forks: Vec<Option<String>>,
    /// Whether a snapshot, the history window or the state before a rewind keeps part of `held_bytes`.
    pub held_by_history: bool,
}
