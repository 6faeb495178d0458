//! The errors of keys.

/// Why keys do not open a volume, or cannot become its keys.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
#[non_exhaustive]
pub enum KeyError {
    /// The volume is encrypted, and no key was given.
    #[error(
        "the volume is encrypted: provide one of the keys {needed:?} (`--key`, QUORATE_KEY_FILE, or `Options::keys` with the feature `encrypt`)"
    )]
    Missing {
        /// The IDs of the keys that open it.
        needed: Vec<String>,
    },
    /// The key is not one of the volume's.
    #[error("the key {id:?} does not open the volume: provide one of the keys {needed:?}")]
    Wrong {
        /// The ID of the key that was given.
        id: String,
        /// The IDs of the keys that open the volume.
        needed: Vec<String>,
    },
    /// The key cannot be read, or its provider has failed.
    #[error("the key {id:?} cannot be used: {why}")]
    Unavailable {
        /// The key's ID, file or variable.
        id: String,
        /// The reason.
        why: String,
    },
    /// Keys were given, but the volume is not encrypted. Another volume may have been put in its place.
    #[error(
        "a key was given, but the volume or backup is not encrypted: check its path, or omit the key; `quorate key set` encrypts a volume"
    )]
    NotSealed,
    /// The volume's list of keys was changed by something that does not have the data key.
    #[error(
        "the volume's key list was tampered with on all reachable slots: reconnect the other disks, or restore the volume"
    )]
    Damaged,
    /// The keys exceed a limit.
    #[error("the keys cannot be set: {0}")]
    Limit(&'static str),
    /// The keys were changed while a named fork was being created with the former ones.
    #[error("the new fork has the volume's former keys: create it again")]
    Changed,
    /// The volume was to get its first key, but its backup has not uploaded all commits in time.
    #[error(
        "the key was not set, because {bucket} lacks the newest commits, which could not be uploaded unencrypted \
         afterwards: let `quorate backup run` catch up first, with an --rpo of at most 10s if the volume is in use, or end the \
         backup with `quorate backup stop`"
    )]
    Unshipped {
        /// The backup's bucket.
        bucket: String,
    },
    /// A named fork could not be updated, so the keys were not changed.
    #[error(
        "the keys were not changed, because the fork {name} could not be updated: {why}; alternatively, remove that fork"
    )]
    Fork {
        /// The fork's name, which may be `PARENT/NAME`. It is `*` if the forks cannot be listed.
        name: String,
        /// The reason.
        why: String,
    },
}

impl KeyError {
    pub(crate) const OF_FORK: KeyError =
        KeyError::Limit("a fork uses the keys of its parent; set them there, or clone the fork into a separate volume");
}
