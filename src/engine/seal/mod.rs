//! Encryption at rest. Each record is encrypted (*sealed*) separately, and its checksum covers the ciphertext, so that
//! repair needs no key. The keys are stored in the manifests, and are replicated and repaired with them.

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
