//! The keyring: the data keys of a volume. Each user key wraps the newest data key, which wraps the older ones.

use crate::base::bugs::seeded_bug;
use crate::base::lsn::Lsn;
use crate::base::secret::Secret;
use crate::config::keys::{KeyFault, Keys};
use crate::engine::seal::cipher;
use crate::error::{KeyError, Undecodable};
use crate::health::KeyUse;
use bytes::{Buf, BufMut};
use std::sync::Arc;
use uuid::Uuid;

/// The data key number that stands for unencrypted records.
pub const PLAIN: u32 = 0;
/// AES-256-GCM-SIV with HKDF-SHA-256.
const SUITE: u16 = 1;
const USER_KEYS_MAX: usize = 8;
const DATA_KEYS_MAX: usize = 120;
/// The maximum number of data keys of a fork. A fork must be able to hold all keys of its root volume, plus a few more.
const FORK_DATA_KEYS_MAX: usize = DATA_KEYS_MAX + 8;
pub const WRAPPED_MAX: usize = 1024;

/// The part of a keyring that can be read without a key.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct KeyList {
    pub newest: KeyUse,
    /// For each user key: its id, and the newest data key wrapped by that user key. In a fork, the wrapped key is empty
    /// if the root volume has that user key but it was not available for wrapping.
    pub wrapped: Vec<(String, Vec<u8>)>,
    /// The numbers of the older data keys, each with the address at which it stops being valid. That address is
    /// [`Lsn::MAX`] until a writer begins to use the newest key.
    pub older: Vec<(u32, Lsn)>,
}

impl KeyList {
    fn encode(&self) -> Vec<u8> {
        let mut out = SUITE.to_le_bytes().to_vec();
        out.put_slice(&[self.wrapped.len() as u8, self.older.len() as u8]);
        out.put_u32_le(self.newest.number);
        for (id, wrapped) in &self.wrapped {
            out.put_u8(id.len() as u8);
            out.put_u16_le(wrapped.len() as u16);
            out.put_slice(id.as_bytes());
            out.put_slice(wrapped);
        }
        for (number, until) in &self.older {
            out.put_u32_le(*number);
            out.put_u64_le(until.0);
        }
        out
    }

    /// Decodes a key list. Also returns the remaining bytes, which are the wrapped older data keys.
    pub fn decode(log: Uuid, mut bytes: &[u8]) -> Option<(KeyList, &[u8])> {
        bytes.try_get_u16_le().ok().filter(|suite| *suite == SUITE)?;
        let users = bytes.try_get_u8().ok().filter(|count| usize::from(*count) <= USER_KEYS_MAX)?;
        let older = bytes.try_get_u8().ok()?;
        let number = bytes.try_get_u32_le().ok()?;
        let mut list = KeyList { newest: KeyUse { log, number }, wrapped: Vec::new(), older: Vec::new() };
        for _ in 0..users {
            let id = bytes.try_get_u8().ok()?;
            let wrapped = bytes.try_get_u16_le().ok()?;
            let id = str::from_utf8(bytes.split_off(..usize::from(id))?).ok()?;
            list.wrapped.push((id.into(), bytes.split_off(..usize::from(wrapped))?.to_vec()));
        }
        for _ in 0..older {
            list.older.push((bytes.try_get_u32_le().ok()?, Lsn(bytes.try_get_u64_le().ok()?)));
        }
        Some((list, bytes))
    }

    pub fn ids(&self) -> Vec<String> {
        self.wrapped.iter().map(|(id, _)| id.clone()).collect()
    }

    /// The ids of the user keys that have wrapped the data key.
    pub fn usable_ids(&self) -> Vec<String> {
        self.wrapped.iter().filter(|(_, wrapped)| !wrapped.is_empty()).map(|(id, _)| id.clone()).collect()
    }

    /// The address from which only the newest data key is valid.
    pub fn newest_from(&self) -> Lsn {
        self.older.iter().map(|(_, until)| *until).max().unwrap_or(Lsn::NONE)
    }

    /// Unwraps the newest data key with the first of `keys` that fits.
    pub fn unwrap(&self, keys: Option<&Keys>) -> Result<Secret, KeyError> {
        let mut unavailable = None;
        let mut wrong = None;
        for source in keys.iter().flat_map(|keys| &keys.0) {
            let key = match source() {
                Ok(key) => key,
                Err(e) => {
                    unavailable = Some(e);
                    continue;
                }
            };
            let id = key.id();
            for (_, wrapped) in self.wrapped.iter().filter(|(named, wrapped)| *named == id && !wrapped.is_empty()) {
                match key.unwrap(&self.newest, wrapped) {
                    Ok(secret) => return Ok(secret),
                    Err(KeyFault::Unavailable(why)) => {
                        unavailable = Some(KeyError::Unavailable { id: id.clone(), why })
                    }
                    Err(KeyFault::Wrong) => (),
                }
            }
            wrong = Some(KeyError::Wrong { id, needed: self.ids() });
        }
        Err(unavailable.or(wrong).unwrap_or_else(|| KeyError::Missing { needed: self.ids() }))
    }
}

/// A keyring with its data keys.
#[derive(Clone, Debug)]
pub struct Keyring {
    pub list: KeyList,
    pub newest: Arc<Secret>,
    /// The older data keys, in the order of [`KeyList::older`].
    older: Vec<Arc<Secret>>,
}

impl Keyring {
    /// Generates a data key, and wraps it with each of `keys`.
    pub fn new(log: Uuid, keys: &Keys) -> Result<Keyring, KeyError> {
        if keys.0.len() > USER_KEYS_MAX {
            return Err(KeyError::Limit("a volume can have at most 8 user keys"));
        }
        let mut secret = Secret::zeroed(32);
        let mut number = [0; 4];
        cipher::draw(secret.bytes_mut())?;
        cipher::draw(&mut number)?;
        let newest = KeyUse { log, number: u32::from_le_bytes(number).max(PLAIN + 1) };
        let mut list = KeyList { newest, wrapped: Vec::new(), older: Vec::new() };
        for source in &keys.0 {
            let key = source()?;
            // Check that the key provider can also unwrap the key, because a provider that may encrypt but not decrypt
            // would lock the user out.
            let wrapped = key.wrap(&newest, secret.key()).and_then(|wrapped| {
                if key.unwrap(&newest, &wrapped)?.key() == secret.key() { Ok(wrapped) } else { Err(KeyFault::Wrong) }
            });
            let wrapped = wrapped.map_err(|fault| match fault {
                KeyFault::Unavailable(why) => KeyError::Unavailable { id: key.id(), why },
                KeyFault::Wrong => {
                    KeyError::Unavailable { id: key.id(), why: "it does not unwrap what it wraps".into() }
                }
            })?;
            let id = key.id();
            if !(1..=255).contains(&id.len()) || wrapped.len() > WRAPPED_MAX {
                return Err(KeyError::Limit("a key ID must be 1 to 255 bytes long, and a wrapped key at most 1,024"));
            }
            list.wrapped.push((id, wrapped));
        }
        Ok(Keyring { list, newest: Arc::new(secret), older: Vec::new() })
    }

    /// The keyring for a fork of this root volume. Each user key in `keys` that opens the root also wraps the fork's
    /// data key, so that opening the fork need not read the root's keyring. If wrapping fails for a user key, that key
    /// can still open the fork through the root's keyring.
    pub fn of_fork(&self, log: Uuid, keys: Option<&Keys>) -> Keyring {
        let secret = derive_for_fork(&self.newest, log);
        seeded_bug!(ForkKeyUnrelated: secret = derive_for_fork(&secret, log));
        let newest = KeyUse { log, number: self.list.newest.number };
        let available: Vec<_> = keys.iter().flat_map(|keys| &keys.0).filter_map(|source| source().ok()).collect();
        let wrap = |(id, of_root): &(String, Vec<u8>)| {
            let key = available.iter().find(|key| key.id() == *id && key.unwrap(&self.list.newest, of_root).is_ok());
            let wrapped = key.and_then(|key| key.wrap(&newest, secret.key()).ok());
            (id.clone(), wrapped.filter(|wrapped| wrapped.len() <= WRAPPED_MAX).unwrap_or_default())
        };
        let list = KeyList { newest, wrapped: self.list.wrapped.iter().map(wrap).collect(), older: Vec::new() };
        Keyring { list, newest: Arc::new(secret), older: Vec::new() }
    }

    /// Returns a data key of this volume, or derives the data key of one of the forks below it.
    pub fn key_for(&self, of: KeyUse) -> Option<Arc<Secret>> {
        if of.number == PLAIN {
            return None;
        }
        let own = self.data_key(of.number)?;
        Some(if of.log == self.list.newest.log { own } else { Arc::new(derive_for_fork(&own, of.log)) })
    }

    /// Makes this keyring the successor of `before`, and takes over its data keys as older keys. `before` is `None` for
    /// an unencrypted volume. The volume keeps no log below `kept_from`.
    pub fn after(mut self, before: Option<&Keyring>, kept_from: Lsn, is_fork: bool) -> Result<Keyring, KeyError> {
        let (number, secret) = match before {
            Some(before) => (before.list.newest.number, before.newest.clone()),
            None => (PLAIN, Arc::new(Secret::zeroed(32))),
        };
        (self.list.older, self.older) = before.map(|b| (b.list.older.clone(), b.older.clone())).unwrap_or_default();
        self.list.older.push((number, Lsn::MAX));
        self.older.push(secret);
        if let Some(at) = self.list.older.iter().position(|(older, _)| *older == self.list.newest.number) {
            // The new data key is one that this volume has used before. That happens to a fork whose root volume was
            // restored to an older state.
            self.list.older.remove(at);
            if self.older.remove(at).key() != self.newest.key() {
                return Err(KeyError::Limit("the randomly chosen key number is already in use; try again"));
            }
        }
        if self.needed(kept_from).count() > if is_fork { FORK_DATA_KEYS_MAX } else { DATA_KEYS_MAX } {
            return Err(KeyError::Limit("120 older data keys are in use; reseal, and delete old snapshots and forks"));
        }
        Ok(self)
    }

    /// The keyring after a writer has begun to use the newest data key at `from`.
    pub fn switched(&self, from: Lsn) -> Keyring {
        let mut ring = self.clone();
        for (_, until) in &mut ring.list.older {
            *until = from.min(*until);
        }
        ring
    }

    /// Adds the retired keys of an earlier keyring, because views may still need them.
    pub fn keep_retired(&mut self, earlier: &Keyring) {
        for (entry, secret) in earlier.needed(Lsn::NONE) {
            if entry.1 != Lsn::MAX && self.key_at(entry.0, Lsn::NONE).is_none() {
                self.list.older.push(entry);
                self.older.push(secret);
            }
        }
    }

    /// The data key with this number, regardless of the addresses at which it is valid.
    pub fn data_key(&self, number: u32) -> Option<Arc<Secret>> {
        let older = self.list.older.iter().map(|(number, _)| *number).zip(&self.older);
        older.chain([(self.list.newest.number, &self.newest)]).find(|key| key.0 == number).map(|key| key.1.clone())
    }

    /// The data key with this number, if it is valid at `lsn`.
    pub fn key_at(&self, number: u32, lsn: Lsn) -> Option<&Secret> {
        if number == self.list.newest.number {
            return Some(&self.newest);
        }
        Some(&self.older[self.list.older.iter().position(|(older, until)| *older == number && lsn < *until)?])
    }

    fn needed(&self, kept_from: Lsn) -> impl Iterator<Item = ((u32, Lsn), Arc<Secret>)> {
        self.list
            .older
            .iter()
            .copied()
            .zip(self.older.iter().cloned())
            .filter(move |((_, until), _)| kept_from < *until)
    }

    /// Encodes the keyring, omitting keys that are valid only below `kept_from`.
    pub fn encode(&self, kept_from: Lsn) -> Result<Vec<u8>, Undecodable> {
        let (older, secrets): (_, Vec<_>) = self.needed(kept_from).unzip();
        let list = KeyList { older, ..self.list.clone() }.encode();
        let mut all = Secret::zeroed(32 * secrets.len());
        for (out, secret) in all.bytes_mut().chunks_mut(32).zip(secrets) {
            out.copy_from_slice(secret.key());
        }
        let wrapped = cipher::wrap(&wrapping(&self.newest, self.list.newest.log), &list, all);
        let bytes = [list, wrapped].concat();
        let read = KeyList::decode(self.list.newest.log, &bytes);
        let unlocks = read.is_some_and(|(list, wrapped)| Keyring::unlock(list, wrapped, self.newest.clone()).is_ok());
        Undecodable::unless(unlocks, "a keyring")?;
        Ok(bytes)
    }

    /// Unwraps the older data keys, which also verifies that `list` is unchanged.
    pub fn unlock(list: KeyList, wrapped: &[u8], newest: Arc<Secret>) -> Result<Keyring, KeyError> {
        let all = cipher::unwrap(&wrapping(&newest, list.newest.log), &list.encode(), wrapped, list.older.len());
        let older = all.ok_or(KeyError::Damaged)?.bytes().chunks(32).map(|key| Arc::new(Secret::copy(key))).collect();
        Ok(Keyring { list, newest, older })
    }

    /// Encodes a new keyring as a message to the writer. Only a process that has the `current` keyring can create a
    /// valid message.
    pub fn to_message(&self, current: Option<&Keyring>) -> Vec<u8> {
        let list = self.list.encode();
        let key = cipher::wrap(&for_messages(current), &list, Secret::new(self.newest.key()));
        [list, key].concat()
    }

    pub fn from_message(log: Uuid, message: &[u8], current: Option<&Keyring>) -> Option<Keyring> {
        let is_new = |list: &KeyList| list.older.is_empty() && list.wrapped.iter().all(|w| w.1.len() <= WRAPPED_MAX);
        let (list, key) =
            KeyList::decode(log, message).filter(|(list, _)| cfg!(feature = "encrypt") && is_new(list))?;
        let newest = Arc::new(cipher::unwrap(&for_messages(current), &list.encode(), key, 1)?);
        Some(Keyring { list, newest, older: Vec::new() })
    }
}

fn wrapping(newest: &Secret, log: Uuid) -> Secret {
    cipher::derive(newest, &[], &[b"quorate keyring 1", log.as_bytes()])
}

fn derive_for_fork(of_root: &Secret, log: Uuid) -> Secret {
    cipher::derive(of_root, &[], &[b"quorate fork 1", log.as_bytes()])
}

fn for_messages(current: Option<&Keyring>) -> Secret {
    match current {
        Some(ring) => cipher::derive(&ring.newest, &[], &[b"quorate rekey 1"]),
        None => Secret::zeroed(32),
    }
}
