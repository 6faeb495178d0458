//! The help texts and defaults that several commands share.

/// Help for VOLUME.
pub const VOLUME: &str =
    "The volume's directory, or its directories separated by commas. Write `\\,` for a comma in a name";
/// Help for VOLUME where a backup can be read as well.
pub const SOURCE: &str = "The volume's directory, or its directories separated by commas, or the URL of its backup";
/// Help for the place where a new volume is made.
pub const PARENT: &str =
    "Where to create the volume: one directory, or two or three on separate disks, joined by commas";
/// Help for `--window-bytes` and `window --bytes`.
pub const WINDOW_BYTES: &str =
    "Maximum log, per copy, retained for past states. Reaching this limit shortens the history window";
/// Help for `--cache`.
pub const CACHE: &str =
    "Size of the volume's page cache [default: 512MiB, or less with InnoDB or under a memory limit]";
/// A day: the default of `--timeout`.
pub const DAY: &str = "86400";
