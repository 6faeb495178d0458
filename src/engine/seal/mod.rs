//! Encryption at rest. Each record is encrypted (*sealed*) separately, and its checksum covers the ciphertext, so that
//! repair needs no key. The keys are stored in the manifests, and are replicated and repaired with them.
//!
//! There are three levels of keys:
//!
//! 1. *User keys* lie outside the volume. Each wraps the newest data key, so a change of keys rewrites no records.
//! 2. *Data keys* form the [`keyring`]. The newest wraps the older ones, which stay until no log needs them.
//! 3. Each open derives a key of its own from the data key and a random number ([`sealer`]). Its nonce is the record's
//!    address, which it uses only once. So no nonce repeats under one key, even in two copies of a volume that diverge.

pub(crate) mod cipher;
pub(crate) mod family;
#[cfg(feature = "encrypt")]
mod key_program;
pub(crate) mod keyring;
#[cfg(feature = "encrypt")]
mod program_run;
#[cfg(feature = "encrypt")]
mod raw_key;
pub(crate) mod sealer;
pub(crate) mod secret_text;
#[cfg(feature = "encrypt")]
mod user_keys;

pub(crate) mod key_store;
#[cfg(all(test, feature = "encrypt"))]
mod tests;
