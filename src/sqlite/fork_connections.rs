//! Keeps a connection to a fork from attaching a database of the live volume by mistake.
//!
//! A plain name in `ATTACH` has no URI parameters, so it refers to the volume in `QUORATE_VOLUME`, and not to the fork of the
//! main database. SQLite tells a file its connection only after the open. So the open succeeds, and the first read is refused.

use crate::sqlite::error::SqliteError;
use crate::sqlite::parameters::UriParameters;
use arc_swap::ArcSwapOption;
use std::sync::Arc;

/// The address of each connection, and whether its first stored database is in a fork. A forked child goes on with them, so
/// they have no lock.
static CONNECTIONS: ArcSwapOption<Vec<(usize, bool)>> = ArcSwapOption::const_empty();

/// How a database has found its volume, and what that means for its connection.
#[derive(Default)]
pub(super) struct VolumeChoice {
    /// False if no database can follow the environment, or once the connection is known.
    awaits_connection: bool,
    is_fork: bool,
    follows_environment: bool,
    /// The connection whose first stored database this is.
    first_of: Option<usize>,
    is_refused: bool,
}

impl VolumeChoice {
    /// For a database of the extension.
    pub fn of(uri: &UriParameters<'_>) -> VolumeChoice {
        VolumeChoice {
            awaits_connection: std::env::var_os("QUORATE_VOLUME").is_some(),
            is_fork: uri.fork.is_some(),
            follows_environment: uri.volume.or(uri.fork).is_none(),
            first_of: None,
            is_refused: false,
        }
    }

    pub fn set_connection(&mut self, address: usize) {
        if !std::mem::take(&mut self.awaits_connection) {
            return;
        }
        let connections = CONNECTIONS.load_full().unwrap_or_default();
        if let Some((_, is_in_fork)) = connections.iter().find(|(known, _)| *known == address) {
            self.is_refused = *is_in_fork && self.follows_environment;
        } else {
            self.first_of = Some(address);
            change_connections(|all| all.push((address, self.is_fork)));
        }
    }

    pub fn check(&self) -> Result<(), SqliteError> {
        if !self.is_refused {
            return Ok(());
        }
        let why = "is missing, although the connection's main database is in a fork: attach file:NAME?fork=FORK, or \
            file:NAME?volume=DIRECTORY for the live volume";
        Err(SqliteError::Parameter { name: "fork".into(), why })
    }
}

impl Drop for VolumeChoice {
    fn drop(&mut self) {
        if let Some(address) = self.first_of {
            change_connections(|all| all.retain(|(known, _)| *known != address));
        }
    }
}

fn change_connections(change: impl Fn(&mut Vec<(usize, bool)>)) {
    CONNECTIONS.rcu(|old| {
        let mut all = old.as_deref().cloned().unwrap_or_default();
        change(&mut all);
        Some(Arc::new(all))
    });
}
