//! The keys that a user holds.

#[cfg(feature = "encrypt")]
use crate::base::printable::readable;
use crate::base::secret::Secret;
use crate::error::KeyError;
use crate::health::KeyUse;
use std::fmt;
use std::sync::Arc;
#[cfg(feature = "encrypt")]
use std::time::Duration;

/// The time in which a provider must answer.
#[cfg(feature = "encrypt")]
pub(crate) const ANSWER_MAX: Duration = Duration::from_secs(10);

/// A key that is kept elsewhere, such as in a key management service. It wraps the volume's data key.
///
/// [The manual](crate::manual::encryption) has an example.
pub trait KeyProvider: Send + Sync {
    /// The key's name: 1 to 255 bytes. Anyone with access to one of the volume's disks can read it.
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

/// The failure of a [`KeyProvider`].
#[derive(Clone, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub enum KeyFault {
    /// The bytes were wrapped by a different key.
    Wrong,
    /// The key cannot be used now. The text goes into an error message, so it must hold no secret.
    Unavailable(String),
}

/// Reads a key when it is needed.
pub(crate) type KeySource = Arc<dyn Fn() -> Result<Arc<dyn KeyProvider>, KeyError> + Send + Sync>;

/// One or more encryption keys. Any one of a volume's keys opens it. Creating keys requires the `encrypt` feature.
///
/// ```
/// # use quorate::{Keys, Options, Store};
/// # #[cfg(feature = "encrypt")] {
/// # let dir = tempfile::tempdir_in(env!("CARGO_MANIFEST_DIR"))?;
/// # let key_dir = tempfile::tempdir()?;
/// # let key_file = key_dir.path().join("key");
/// Keys::create_file(&key_file)?;
/// let options = Options::default().keys(Keys::file(&key_file));
/// Store::create(dir.path(), &options)?.close()?;
///
/// assert!(Store::open(dir.path(), &Options::default()).is_err());
/// Store::open(dir.path(), &options)?.close()?;
/// # }
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
#[derive(Clone)]
pub struct Keys(pub(crate) Vec<KeySource>);

impl Keys {
    /// A key held by a provider. Each call to the provider runs on its own thread and times out after 10 s.
    #[cfg(feature = "encrypt")]
    pub fn provider(provider: Arc<dyn KeyProvider>) -> Keys {
        Keys(vec![Arc::new(move || Ok(Arc::new(Timed(provider.clone()))))])
    }

    /// Combines two sets of keys.
    pub fn and(mut self, others: Keys) -> Keys {
        self.0.extend(others.0);
        self
    }

    /// The IDs by which volumes refer to these keys.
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
#[cfg(feature = "encrypt")]
struct Timed(Arc<dyn KeyProvider>);

#[cfg(feature = "encrypt")]
fn in_time<R: Send + 'static>(call: impl FnOnce() -> Result<R, KeyFault> + Send + 'static) -> Result<R, KeyFault> {
    let (answer, answered) = crossbeam_channel::bounded(1);
    let run = move || drop(answer.send(crate::base::secret::without_traces(call)));
    let started = std::thread::Builder::new().name("quorate-key".into()).spawn(run);
    started.map_err(|e| KeyFault::Unavailable(format!("cannot start a thread: {e}")))?;
    let silent =
        |_| KeyFault::Unavailable(format!("its provider panicked, or did not respond within {}", readable(ANSWER_MAX)));
    answered.recv_timeout(ANSWER_MAX).map_err(silent)?
}

#[cfg(feature = "encrypt")]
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
