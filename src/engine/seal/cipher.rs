//! AES-256-GCM-SIV and HKDF-SHA-256, from the library that the features choose.

use crate::base::secret::{Secret, without_traces};
use crate::error::KeyError;

pub type Nonce = [u8; 12];
pub type Tag = [u8; 16];

#[cfg(feature = "encrypt-aws-lc")]
use aws_lc as library;
#[cfg(not(feature = "encrypt-aws-lc"))]
use portable as library;

/// Encrypts `text` in place.
pub fn seal(key: &Secret, nonce: &Nonce, associated: &[u8], text: &mut [u8]) -> Tag {
    let tag = without_traces(|| library::seal(key.key(), nonce, associated, text));
    tag.unwrap_or_else(|| unreachable!("the cipher takes 64 GiB, and no key exists without it"))
}

/// Decrypts `text` in place. None if the tag is wrong.
pub fn open(key: &Secret, nonce: &Nonce, associated: &[u8], text: &mut [u8], tag: &Tag) -> Option<()> {
    without_traces(|| library::open(key.key(), nonce, associated, text, tag))
}

/// Derives a key for one purpose with HKDF.
pub fn derive(key: &Secret, salt: &[u8], purpose: &[&[u8]]) -> Secret {
    let mut derived = Secret::zeroed(32);
    let done = without_traces(|| portable::derive(key.bytes(), salt, purpose, derived.bytes_mut()));
    if done.is_none() {
        unreachable!("HKDF gives 8,160 bytes, and no key exists without it");
    }
    derived
}

/// Fills `bytes` from the system's random source.
pub fn draw(bytes: &mut [u8]) -> Result<(), KeyError> {
    getrandom::fill(bytes)
        .map_err(|e| KeyError::Unavailable { id: "new".into(), why: format!("cannot get random bytes: {e}") })
}

/// Encrypts keys, and returns the ciphertext followed by the tag. The nonce is 0, as in SIV key wrapping: equal results
/// reveal only that all inputs were equal.
pub fn wrap(key: &Secret, associated: &[u8], mut keys: Secret) -> Vec<u8> {
    let tag = seal(key, &[0; 12], associated, keys.bytes_mut());
    [keys.bytes(), &tag].concat()
}

/// Decrypts the `count` keys that [`wrap`] has encrypted.
pub fn unwrap(key: &Secret, associated: &[u8], wrapped: &[u8], count: usize) -> Option<Secret> {
    let (text, tag) = wrapped.split_last_chunk().filter(|(text, _)| text.len() == 32 * count)?;
    let mut keys = Secret::copy(text);
    open(key, &[0; 12], associated, keys.bytes_mut(), tag)?;
    Some(keys)
}

#[cfg(feature = "encrypt")]
#[cfg_attr(feature = "encrypt-aws-lc", allow(dead_code, reason = "only tests use both libraries"))]
pub(super) mod portable {
    use super::{Nonce, Tag};
    use aes_gcm_siv::Aes256GcmSiv;
    use aes_gcm_siv::aead::{AeadInOut, KeyInit};

    pub fn seal(key: &[u8; 32], nonce: &Nonce, associated: &[u8], text: &mut [u8]) -> Option<Tag> {
        Aes256GcmSiv::new(key.into()).encrypt_inout_detached(nonce.into(), associated, text.into()).ok().map(Into::into)
    }

    pub fn open(key: &[u8; 32], nonce: &Nonce, associated: &[u8], text: &mut [u8], tag: &Tag) -> Option<()> {
        Aes256GcmSiv::new(key.into()).decrypt_inout_detached(nonce.into(), associated, text.into(), tag.into()).ok()
    }

    pub fn derive(key: &[u8], salt: &[u8], purpose: &[&[u8]], out: &mut [u8]) -> Option<()> {
        hkdf::Hkdf::<sha2::Sha256>::new(Some(salt), key).expand_multi_info(purpose, out).ok()
    }
}

#[cfg(feature = "encrypt-aws-lc")]
pub(super) mod aws_lc {
    use super::{Nonce, Tag};
    use aws_lc_rs::aead::{self, AES_256_GCM_SIV, Aad, LessSafeKey, UnboundKey};

    pub fn seal(key: &[u8; 32], nonce: &Nonce, associated: &[u8], text: &mut [u8]) -> Option<Tag> {
        let key = LessSafeKey::new(UnboundKey::new(&AES_256_GCM_SIV, key).ok()?);
        let tag = key.seal_in_place_separate_tag(aead::Nonce::from(nonce), Aad::from(associated), text);
        tag.ok()?.as_ref().try_into().ok()
    }

    pub fn open(key: &[u8; 32], nonce: &Nonce, associated: &[u8], text: &mut [u8], tag: &Tag) -> Option<()> {
        let key = LessSafeKey::new(UnboundKey::new(&AES_256_GCM_SIV, key).ok()?);
        key.open_in_place_separate_tag(aead::Nonce::from(nonce), Aad::from(associated), tag, text).ok().map(drop)
    }
}

/// Stubs for builds without the feature `encrypt`. No key can exist in such a build, so they are never called.
#[cfg(not(feature = "encrypt"))]
mod portable {
    use super::{Nonce, Tag};

    pub fn seal(_: &[u8; 32], _: &Nonce, _: &[u8], _: &mut [u8]) -> Option<Tag> {
        None
    }

    pub fn open(_: &[u8; 32], _: &Nonce, _: &[u8], _: &mut [u8], _: &Tag) -> Option<()> {
        None
    }

    pub fn derive(_: &[u8], _: &[u8], _: &[&[u8]], _: &mut [u8]) -> Option<()> {
        None
    }
}
