//! The keys that a user holds, and their errors.

use crate::printable::readable;
use crate::secret::Secret;
use std::fmt;
use std::sync::Arc;
use std::time::Duration;
use uuid::Uuid;

/// The time in which a provider must answer.
const ANSWER_MAX: Duration = Duration::from_secs(10);

/// A key that is kept elsewhere, such as in a key management service. It wraps the volume's data key.
///
/// [The manual](crate::manual::encryption) has an example.
pub trait KeyProvider: Send + Sync {
    /// The key's name: 1 to 255 bytes. Everybody who has a disk of the volume can read it.
    fn id(&self) -> String;

    /// Encrypts a data key. The result may have up to 1,024 bytes.
    ///
    /// # Errors
    /// The service cannot be reached, or refuses.
    fn wrap(&self, of: &KeyUse, key: &[u8; 32]) -> Result<Vec<u8>, KeyFault>;

    /// Decrypts a result of [`wrap`](KeyProvider::wrap).
    ///
    /// # Errors
    /// The service cannot be reached, or this key did not wrap the bytes.
    fn unwrap(&self, of: &KeyUse, wrapped: &[u8]) -> Result<Secret, KeyFault>;
}

/// Names a data key. A provider should bind it to the wrapped bytes, as associated data.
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

/// The failure of a [`KeyProvider`].
#[derive(Clone, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub enum KeyFault {
    /// Another key has wrapped the bytes.
    Wrong,
    /// The key cannot be used now. The text goes into an error message, so it must hold no secret.
    Unavailable(String),
}

/// Reads a key when it is needed.
pub(crate) type KeySource = Arc<dyn Fn() -> Result<Arc<dyn KeyProvider>, KeyError> + Send + Sync>;

/// One or more user keys. Any key of a volume opens it. Making them needs the feature `encrypt`.
#[derive(Clone)]
pub struct Keys(pub(crate) Vec<KeySource>);

impl Keys {
    /// A key of a provider. Each call of it runs on a thread of its own, and fails after 10 s.
    #[cfg(feature = "encrypt")]
    pub fn provider(provider: Arc<dyn KeyProvider>) -> Keys {
        Keys(vec![Arc::new(move || Ok(Arc::new(Timed(provider.clone()))))])
    }

    /// These keys and the others.
    pub fn and(mut self, others: Keys) -> Keys {
        self.0.extend(others.0);
        self
    }

    /// The ids by which volumes name these keys.
    ///
    /// # Errors
    /// [`KeyError::Unavailable`] if a key cannot be read.
    pub fn ids(&self) -> Result<Vec<String>, KeyError> {
        self.0.iter().map(|source| Ok(source()?.id())).collect()
    }
}

impl fmt::Debug for Keys {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Keys").field("count", &self.0.len()).finish_non_exhaustive()
    }
}

/// A provider with a time limit.
struct Timed(Arc<dyn KeyProvider>);

fn in_time<R: Send + 'static>(call: impl FnOnce() -> Result<R, KeyFault> + Send + 'static) -> Result<R, KeyFault> {
    let (answer, answered) = crossbeam_channel::bounded(1);
    let run = move || drop(answer.send(crate::secret::without_traces(call)));
    let started = std::thread::Builder::new().name("quorate-key".into()).spawn(run);
    started.map_err(|e| KeyFault::Unavailable(format!("no thread can be started: {e}")))?;
    let silent =
        |_| KeyFault::Unavailable(format!("its provider panicked, or gave no answer in {}", readable(ANSWER_MAX)));
    answered.recv_timeout(ANSWER_MAX).map_err(silent)?
}

impl KeyProvider for Timed {
    fn id(&self) -> String {
        self.0.id()
    }

    fn wrap(&self, of: &KeyUse, key: &[u8; 32]) -> Result<Vec<u8>, KeyFault> {
        let (provider, of, key) = (self.0.clone(), *of, Secret::new(key));
        in_time(move || provider.wrap(&of, key.key()))
    }

    fn unwrap(&self, of: &KeyUse, wrapped: &[u8]) -> Result<Secret, KeyFault> {
        let (provider, of, wrapped) = (self.0.clone(), *of, wrapped.to_vec());
        in_time(move || provider.unwrap(&of, &wrapped))
    }
}

/// Why keys do not open a volume, or cannot become its keys.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
#[non_exhaustive]
pub enum KeyError {
    /// The volume is encrypted, and no key was given.
    #[error(
        "the volume is encrypted: give one of the keys {needed:?} (`--key`, QUORATE_KEY_FILE, or `Options::keys` with the feature `encrypt`)"
    )]
    Missing {
        /// The ids of the keys that open it.
        needed: Vec<String>,
    },
    /// The key is not one of the volume's.
    #[error("the key {id:?} does not open the volume: give one of the keys {needed:?}")]
    Wrong {
        /// The id of the key that was given.
        id: String,
        /// The ids of the keys that open the volume.
        needed: Vec<String>,
    },
    /// The key cannot be read, or its provider has failed.
    #[error("the key {id:?} cannot be used: {why}")]
    Unavailable {
        /// The key's id, file or variable.
        id: String,
        /// The reason.
        why: String,
    },
    /// Keys were given, and the volume is plain. Another volume may have been put in its place.
    #[error(
        "a key was given, but the volume is not encrypted: check its path, or open it without a key and encrypt it (`quorate key set`)"
    )]
    NotSealed,
    /// The volume's list of keys was changed by something that does not have the data key.
    #[error(
        "the volume's list of keys was tampered with on all slots in reach: bring back other slots, or a copy of the volume"
    )]
    Damaged,
    /// The keys exceed a limit.
    #[error("the keys cannot be set: {0}")]
    Limit(&'static str),
}

/// The keys of an encrypted volume, and the log that its newest data key does not protect yet.
#[derive(Clone, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub struct Sealing {
    /// The newest data key.
    pub data_key: KeyUse,
    /// The id of each user key, and the data key as that key has wrapped it.
    pub keys: Vec<(String, Vec<u8>)>,
    /// Whether this handle has a key.
    pub unlocked: bool,
    /// Bytes of one copy that are plain, or sealed with older data keys. [`Volume::reseal`](crate::Volume::reseal)
    /// rewrites them.
    pub old_bytes: u64,
    /// The part of `old_bytes` that is plain.
    pub plain_bytes: u64,
    /// The part of `old_bytes` that only snapshots and the history window still hold.
    pub held_bytes: u64,
}
