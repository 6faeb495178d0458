//! The errors of reading and changing a volume's settings.

use std::io;

/// Why the settings were not read or changed.
#[derive(Debug, thiserror::Error)]
#[allow(missing_docs, reason = "the message of each variant explains it")]
pub enum SettingsError {
    #[error("the settings cannot be read: too few slots are responding; `quorate info` shows each slot")]
    Away,
    #[error(
        "the settings cannot be read: their files are damaged, or not accessible to this user; if they are damaged, \
         delete the damaged files `metadata*` (up to 0.5: `settings` and `fenced`) in the volume's directories, and set them \
         again with `quorate settings`. That also deletes the backup's status and any fence, so run the volume's \
         backup before you write to it: that fences it again if a standby has replaced it"
    )]
    Damaged,
    #[error("the settings were not changed: fewer than four slots can be used; reconnect a missing disk")]
    TooFew,
    #[error(
        "the settings cannot be locked, possibly because another change is hung: {0}; `quorate info` shows each slot"
    )]
    Locked(io::Error),
    #[error("the settings were not changed: they could not be decoded again; please report this bug")]
    Undecodable,
    #[error("the settings were not changed: {0}; `quorate info` shows each slot")]
    NotChanged(io::Error),
    #[error("the settings may or may not have been changed: {0}; `quorate info` shows each slot")]
    InDoubt(io::Error),
}
