//! The errors of reading and changing a volume's settings.

use std::io;

/// Why the settings were not read or changed.
#[derive(Debug, thiserror::Error)]
#[allow(missing_docs, reason = "the message of each variant explains it")]
pub enum SettingsError {
    #[error("the settings cannot be read: too few slots answer; `quorate info` shows each")]
    Away,
    #[error(
        "the settings cannot be read: their files are damaged, or closed to this user; if they are damaged, delete the \
         file `settings` in each slot's directory, and set them again with `quorate settings`"
    )]
    Damaged,
    #[error("the settings are not changed: fewer than four slots can be used; bring a missing disk back")]
    TooFew,
    #[error("the settings cannot be locked, so another change may hang: {0}; `quorate info` shows each slot")]
    Locked(io::Error),
    #[error("the settings are not changed: they could not be decoded again; please report this bug")]
    Undecodable,
    #[error("the settings are not changed: {0}; `quorate info` shows each slot")]
    NotChanged(io::Error),
    #[error("the settings may or may not be changed: {0}; `quorate info` shows each slot")]
    InDoubt(io::Error),
}
