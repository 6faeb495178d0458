//! The keys of one handle of a volume. All records are read through this key store.

use crate::base::locks::{Mutex, RwLock};
use crate::base::lsn::Lsn;
use crate::config::keys::Keys;
use crate::config::options::Options;
use crate::engine::format::group::{self, GroupFault, GroupSummary};
use crate::engine::format::record::{Record, RecordFault, RecordKind};
use crate::engine::format::sealed::{self, EncryptionRun, SealedParts};
use crate::engine::seal::keyring::{KeyList, Keyring, PLAIN};
use crate::engine::seal::sealer::Sealer;
use crate::error::KeyError;
use arc_swap::ArcSwapOption;
use bytes::Bytes;
use std::collections::HashMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};
use uuid::Uuid;

/// The maximum number of cached keys of encryption runs. A run is what one open volume writes under one data key (see
/// `sealer`). Each key takes a page of memory.
const RUNS_MAX: usize = 256;

static HAS_UNLOCKED_VOLUME: AtomicBool = AtomicBool::new(false);

/// Whether this process has ever had the data key of an encrypted volume, and so may hold its contents.
#[cfg(feature = "sqlite")]
pub fn has_unlocked_volume() -> bool {
    HAS_UNLOCKED_VOLUME.load(Ordering::Acquire)
}

/// The keys of one handle of a volume. The default value has none, and allows reading only what needs no key.
#[derive(Default)]
pub struct KeyStore {
    pub user_keys: Mutex<Option<Keys>>,
    /// Whether opening an encrypted volume without a key is refused.
    needs_key: bool,
    /// Whether an unencrypted volume is refused, because keys were given.
    pub requires_encryption: bool,
    ring: ArcSwapOption<Keyring>,
    /// Set if the volume is encrypted, and was opened without a key.
    locked: OnceLock<KeyList>,
    /// The keys of a named fork's root, if they were given. The fork's data keys are derived from them.
    root: OnceLock<Arc<Keyring>>,
    runs: RwLock<HashMap<EncryptionRun, Arc<Sealer>>>,
}

impl KeyStore {
    pub fn new(options: &Options) -> Arc<KeyStore> {
        Arc::new(KeyStore {
            user_keys: Mutex::new(options.keys.clone()),
            needs_key: !options.caretaker,
            requires_encryption: options.keys.is_some(),
            ..KeyStore::default()
        })
    }

    /// The unlocked keyring. None for an unencrypted volume, or if it was opened without a key.
    pub fn ring(&self) -> Option<Arc<Keyring>> {
        self.ring.load_full()
    }

    pub fn set_ring(&self, ring: Option<Keyring>) {
        HAS_UNLOCKED_VOLUME.fetch_or(ring.is_some(), Ordering::Release);
        self.ring.store(ring.map(Arc::new));
    }

    /// Takes the keys of another handle in this process, so that no provider is asked again.
    pub fn copy_keys(&self, other: &KeyStore) {
        self.ring.store(other.ring());
        let keys = other.user_keys.lock().clone();
        *self.user_keys.lock() = keys;
    }

    /// Lets a named fork be unlocked by the data keys of its root volume, so that no key provider is asked.
    pub fn set_root(&self, root: Arc<Keyring>) {
        self.root.get_or_init(|| root);
    }

    /// The volume's key list. None for an unencrypted volume.
    pub fn list(&self) -> Option<KeyList> {
        match self.ring() {
            Some(ring) => Some(ring.list.clone()),
            None => self.locked.get().cloned(),
        }
    }

    /// The user keys of this handle that open the volume. None for an unencrypted volume.
    pub fn matching_keys(&self) -> Result<Option<Keys>, KeyError> {
        self.check_key()?;
        let Some(list) = self.list() else { return Ok(None) };
        // Keep only the user keys that still open the volume: the handle may have been given some that were removed
        // since.
        let mut own = self.user_keys.lock().clone().map_or_else(Vec::new, |keys| keys.0);
        let is_of_root = |id: String| list.wrapped.contains(&(id, Vec::new()));
        let mut refusal = KeyError::Missing { needed: list.ids() };
        own.retain(|key| {
            if key().is_ok_and(|key| is_of_root(key.id())) {
                return true;
            }
            let unwrapped = list.unwrap(Some(&Keys(vec![key.clone()])));
            if let Err(unavailable @ KeyError::Unavailable { .. }) = &unwrapped {
                refusal = unavailable.clone();
            }
            unwrapped.is_ok()
        });
        if own.is_empty() { Err(refusal) } else { Ok(Some(Keys(own))) }
    }

    /// This handle's user keys, combined with `others`. None for an unencrypted volume.
    pub fn user_keys_and(&self, others: &Keys) -> Option<Keys> {
        self.list()?;
        // Put the user keys that this handle already has after `others`, because the error message names the last key
        // that was tried.
        [others].into_iter().chain(&*self.user_keys.lock()).cloned().reduce(Keys::and)
    }

    /// Marks the handle of an unencrypted fork as lacking a key, because its parent is encrypted.
    pub fn lock_as(&self, parent: KeyList) {
        self.locked.get_or_init(|| KeyList { older: vec![(PLAIN, Lsn::MAX)], ..parent });
    }

    /// A new key that only this process knows.
    pub fn random_keys(&self) -> Result<Keys, KeyError> {
        self.check_key()?;
        #[cfg(feature = "encrypt")]
        {
            let mut key = crate::base::secret::Secret::zeroed(32);
            crate::engine::seal::cipher::draw(key.bytes_mut())?;
            Ok(Keys::secret(key))
        }
        #[cfg(not(feature = "encrypt"))]
        Err(KeyError::Limit("this build does not include the feature `encrypt`"))
    }

    /// The number of the newest data key; [`PLAIN`] if there is none.
    pub fn newest_number(&self) -> u32 {
        self.list().map_or(PLAIN, |list| list.newest.number)
    }

    pub fn is_locked(&self) -> bool {
        self.locked.get().is_some()
    }

    /// Fails if the volume is encrypted, and this handle has no key.
    #[inline]
    pub fn check_key(&self) -> Result<(), KeyError> {
        let Some(list) = self.locked.get() else { return Ok(()) };
        Err(KeyError::Missing { needed: list.ids() })
    }

    /// Unlocks and installs the keyring of a manifest. The user keys are used only if the data key is not known yet. A
    /// fork's data key is known if the handle has copied the keys of the fork's root.
    pub fn unlock(&self, log: Uuid, keyring: &[u8]) -> Result<(), KeyError> {
        self.unlock_by(self.ring().as_deref(), log, keyring)
    }

    /// Like `unlock`, but looks for the data key in the keyring `known`.
    pub fn unlock_by(&self, known: Option<&Keyring>, log: Uuid, keyring: &[u8]) -> Result<(), KeyError> {
        let (list, wrapped) = KeyList::decode(log, keyring).ok_or(KeyError::Damaged)?;
        let keys = self.user_keys.lock().clone();
        let before = self.ring().filter(|before| before.list.newest.log == log);
        let mut rings = known.into_iter().chain(self.root.get().map(Arc::as_ref));
        let newest = match rings.find_map(|ring| ring.key_for(list.newest)) {
            Some(known) => known,
            None if keys.is_none() && !self.needs_key => {
                self.locked.get_or_init(|| list);
                return Ok(());
            }
            None => Arc::new(list.unwrap(keys.as_ref())?),
        };
        let mut ring = Keyring::unlock(list, wrapped, newest)?;
        if let Some(before) = &before {
            ring.keep_retired(before);
        }
        self.set_ring(Some(ring));
        Ok(())
    }

    /// Calls `f` with the decrypted record. Fails if the record's key is not valid at its address, or if the record is
    /// unencrypted where encryption is required. Without a key, an encrypted record is passed on undecrypted.
    pub fn open<R>(&self, record: &Record<'_>, f: impl FnOnce(&Record<'_>) -> R) -> Result<R, RecordFault> {
        self.open_in_buffer(record, |plain, _| f(plain))
    }

    /// Like `open`, but `f` also gets the buffer with the decrypted payload, so that it can keep it without copying.
    pub fn open_in_buffer<R>(
        &self,
        record: &Record<'_>,
        f: impl FnOnce(&Record<'_>, Option<&Bytes>) -> R,
    ) -> Result<R, RecordFault> {
        let ring = self.ring.load();
        let ring = match (&*ring, record.fields.kind) {
            (Some(ring), RecordKind::Sealed) => ring,
            // The record is encrypted, but this handle has no keyring: the volume was encrypted after the handle read
            // its manifest.
            (None, RecordKind::Sealed) if self.needs_key => return Err(RecordFault::Seal),
            (None, RecordKind::Sealed) => return Ok(f(&sealed::without_key(record), None)),
            (None, _) | (_, RecordKind::Filler) => return Ok(f(record, None)),
            (Some(ring), _) => return ring.key_at(PLAIN, record.lsn).map(|_| f(record, None)).ok_or(RecordFault::Seal),
        };
        let run = SealedParts::of(record.payload)?.run;
        let key = ring.key_at(run.key, record.lsn).ok_or(RecordFault::Seal)?;
        let cached = self.runs.read().get(&run).cloned();
        let sealer = cached.unwrap_or_else(|| {
            let sealer = Arc::new(Sealer::of(run, key, ring.list.newest.log));
            let mut runs = self.runs.write();
            if runs.len() >= RUNS_MAX {
                runs.clear();
            }
            runs.insert(run, sealer.clone());
            sealer
        });
        sealer.open(record, f)
    }

    /// Like [`group::verify`], but decrypts the records. A group is damaged if one of its records cannot be decrypted.
    pub fn verify(
        &self,
        bytes: &[u8],
        at: Lsn,
        seed: u32,
        mut each: impl FnMut(&Record<'_>),
    ) -> Result<GroupSummary, GroupFault> {
        let mut failed = None;
        let sum = group::verify(bytes, at, seed, |record| {
            if let Err(fault) = self.open(&record, &mut each) {
                failed.get_or_insert((fault, record.lsn));
            }
        })?;
        match failed {
            Some((fault, at)) => Err(GroupFault { fault, at, epoch: Some(sum.header.epoch), vdl: sum.vdl }),
            None => Ok(sum),
        }
    }
}

impl std::fmt::Debug for KeyStore {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("KeyStore").finish_non_exhaustive()
    }
}
