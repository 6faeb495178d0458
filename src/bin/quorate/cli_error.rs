//! The error with which a command ends: one line of text and an exit status.

use quorate::backup::BackupError;
use quorate::{
    AskError, ErrorKind, HistoryError, KeyError, OpenError, ReadError, ReplaceError, StoreError, WriteError,
};
use std::error::Error;
use std::fmt::Display;
use std::io;
use std::path::Path;
use std::time::SystemTime;

/// The exit status after the reader of the data has closed the pipe, as `head` does. A shell reports the same for SIGPIPE.
pub const PIPE_CLOSED: u8 = 141;
/// The exit status of a command that has done only a part of its work.
pub const PARTLY_DONE: u8 = 3;

/// Why a command failed.
#[derive(Debug)]
pub struct CliError {
    /// 2 for bad usage, [`PARTLY_DONE`], or 1 for everything else.
    pub exit_status: u8,
    /// One line that names the thing, the place, and what to do next.
    pub message: String,
    /// The volume was found, and the key does not fit it.
    pub is_of_key: bool,
    /// A drill has found a page that differs between the backup and the volume.
    pub is_difference: bool,
    /// For `--json`. None if the error is one of the command itself.
    pub kind: Option<ErrorKind>,
    pub second_try: SecondTry,
}

/// Whether work may succeed at a second try, because it has met a writer that was opening or closing the volume.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum SecondTry {
    /// Nothing was done.
    Safe,
    /// It may have been done, or a part of it.
    MayRepeat,
    /// The error has another cause.
    Useless,
}

impl CliError {
    /// The command line is wrong.
    pub fn usage(message: impl Display) -> CliError {
        CliError { exit_status: 2, kind: Some(ErrorKind::Invalid), ..CliError::new(message) }
    }

    /// The command has done only a part of its work. That part stays done.
    pub fn partial(message: impl Display) -> CliError {
        CliError { exit_status: PARTLY_DONE, ..CliError::new(message) }
    }

    /// An error of the library, in its own words.
    pub fn of_library(e: impl Error + 'static) -> CliError {
        CliError { kind: Some(ErrorKind::of(&e)), ..CliError::new(e) }
    }

    /// An error in which the library tells times in UTC. The user gets them in the local zone. Quoted names stay.
    fn with_local_times(e: impl Error + 'static) -> CliError {
        let local = |word: &str| {
            let text = word.trim_matches(['(', ')', ':', ',', ';', '.']);
            let time = text.parse::<jiff::Timestamp>().ok().and_then(|time| SystemTime::try_from(time).ok());
            time.map_or(word.into(), |time| word.replace(text, &crate::output::render::local(time)))
        };
        let message = e.to_string().split(' ').map(local).collect::<Vec<_>>().join(" ");
        CliError { message, ..CliError::of_library(e) }
    }

    /// Everything was printed already, and only the exit status is left.
    pub fn printed(exit_status: u8) -> CliError {
        CliError { exit_status, ..CliError::new("") }
    }

    /// The command was understood, and could not be carried out.
    pub fn new(message: impl Display) -> CliError {
        CliError {
            exit_status: 1,
            message: message.to_string(),
            is_of_key: false,
            is_difference: false,
            kind: None,
            second_try: SecondTry::Useless,
        }
    }
}

/// Errors of the library already name the thing, the place, and what to do next.
macro_rules! from_library_errors {
    ($($error:ty),*) => {
        $(impl From<$error> for CliError {
            fn from(e: $error) -> CliError {
                CliError::of_library(e)
            }
        })*
    };
}
from_library_errors!(ReadError, WriteError, HistoryError, ReplaceError, StoreError);
from_library_errors!(quorate::ColdError, quorate::FollowError, quorate::ForkError, quorate::NotHere);
#[cfg(feature = "mount")]
from_library_errors!(quorate::mount::MountError);

#[cfg(feature = "mount")]
impl From<crate::cluster::error::ClusterError> for CliError {
    fn from(e: crate::cluster::error::ClusterError) -> CliError {
        if e.is_usage { CliError::usage(e.message) } else { CliError { kind: e.kind, ..CliError::new(e.message) } }
    }
}

impl From<AskError> for CliError {
    fn from(e: AskError) -> CliError {
        use io::ErrorKind::{BrokenPipe, ConnectionReset, InvalidData};
        let second_try = match &e {
            AskError::Refused { pid, why } if *pid == std::process::id() => {
                return CliError { kind: Some(e.kind()), ..CliError::new(why) };
            }
            _ if e.is_between_writers() => SecondTry::Safe,
            // The writer has hung up.
            AskError::Io { source, .. } if matches!(source.kind(), BrokenPipe | ConnectionReset | InvalidData) => {
                SecondTry::MayRepeat
            }
            _ => SecondTry::Useless,
        };
        CliError { second_try, ..CliError::of_library(e) }
    }
}

/// Whether another key, or none, would open the volume.
pub fn is_of_key(e: &OpenError) -> bool {
    matches!(e, OpenError::Key(e) if !matches!(e, KeyError::Damaged))
}

impl From<OpenError> for CliError {
    fn from(e: OpenError) -> CliError {
        match e {
            OpenError::Diverged { .. } => CliError::with_local_times(e),
            OpenError::Locked { .. } | OpenError::Outbid { .. } => {
                CliError { second_try: SecondTry::Safe, ..CliError::of_library(e) }
            }
            _ => CliError { is_of_key: is_of_key(&e), ..CliError::of_library(e) },
        }
    }
}

impl From<BackupError> for CliError {
    fn from(e: BackupError) -> CliError {
        match e {
            BackupError::Differs { .. } => CliError { is_difference: true, ..CliError::of_library(e) },
            BackupError::NotKept(_) => CliError::with_local_times(e),
            BackupError::Key(KeyError::Wrong { .. }) => CliError { is_of_key: true, ..CliError::of_library(e) },
            _ => CliError::of_library(e),
        }
    }
}

/// Turns an error of the operating system into one that names the path, for `map_err`.
pub fn at_path(path: &Path) -> impl Fn(io::Error) -> CliError + '_ {
    move |e| CliError::new(crate::output::render::path_error(path, &e))
}

/// The error of a command that only prints, and cannot.
pub fn not_printed(e: io::Error) -> CliError {
    match e.kind() {
        io::ErrorKind::BrokenPipe => CliError::printed(PIPE_CLOSED),
        _ => CliError::new(format!("cannot write to stdout: {e}")),
    }
}
