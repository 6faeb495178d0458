//! Finds out at each start what has happened to the server's files, and makes the server act on it.

mod binary_log;
mod classify;
pub mod review;
mod timeline;

pub use classify::ServerHistory;

use super::error::ClusterError;
use super::server::copy_identity::{self, FileOrigin};
use super::server::kinds::{Engine, ServerKind};
use super::server::launch::{Launch, ServerRole};
use super::server::server_mount::ServerMount;
use super::server::{marker_files, options, recorded};
use crate::context::warn;
use crate::server_files;
use classify::{HistoryFacts, LastStart};
use quorate::{HistoryBreak, Store};
use std::collections::BTreeSet;
use std::ffi::OsString;

/// The [`LastStart`], in the server's directory.
const RECORD: &str = "quorate.history";

/// Facts about the server that lie outside of its files. A rewind keeps them, and a copy begins without them.
#[derive(Clone, Default, PartialEq, Eq)]
pub struct HistoryNotes {
    pub replaces_origin: bool,
    pub ignores_outside_files: bool,
    /// The volume keeps options for its server.
    pub has_options: bool,
    /// The highest timeline, or number of a binary log, with which a history of this server has begun.
    pub highest_beginning: u64,
    /// Those who followed the server before a rewind, and do not yet again.
    pub stale_peers: BTreeSet<String>,
}

/// Where the notes are kept. Both calls use the disks.
pub trait NoteStore: Send + Sync {
    fn read(&self) -> Result<HistoryNotes, ClusterError>;
    fn change(&self, edit: &dyn Fn(&mut HistoryNotes)) -> Result<(), ClusterError>;
}

/// The notes of a volume that does not last.
impl NoteStore for parking_lot::Mutex<HistoryNotes> {
    fn read(&self) -> Result<HistoryNotes, ClusterError> {
        Ok(self.lock().clone())
    }

    fn change(&self, edit: &dyn Fn(&mut HistoryNotes)) -> Result<(), ClusterError> {
        edit(&mut self.lock());
        Ok(())
    }
}

/// A new history, as an engine has begun it.
#[derive(Default)]
struct NewHistory {
    /// Its timeline, or its first binary log.
    number: u64,
    stale_peers: Vec<String>,
}

/// The history of a volume's own server, for one start.
pub struct FoundHistory {
    pub history: ServerHistory,
    pub notes: HistoryNotes,
    last: Option<LastStart>,
    now: LastStart,
    /// The volume's newest break, unless the files were those of a copy.
    newest_break: Option<HistoryBreak>,
}

impl FoundHistory {
    pub fn read(store: &Store, kind: &ServerKind, notes: HistoryNotes) -> Result<FoundHistory, ClusterError> {
        let health = store.volume().own_health();
        let last = marker_files::stored(store, kind, RECORD)?
            .and_then(|text| LastStart::decode(&String::from_utf8_lossy(&text)));
        let has_run = last.is_some() || !copy_identity::volumes(store, kind)?.is_empty();
        let facts = HistoryFacts {
            volume: health.volume.to_string(),
            last: last.clone(),
            origin: FileOrigin::of(store, kind, ServerRole::Own)?,
            is_moved_in: !has_run || marker_files::stored(store, kind, "backup_label")?.is_some(),
            replaces_origin: notes.replaces_origin,
            breaks: store.volume().history_breaks(),
            rewound_at: store
                .volume()
                .history()
                .iter()
                .rfind(|checkpoint| checkpoint.rewound.is_some())
                .map(|checkpoint| checkpoint.from.0),
        };
        let history = classify::decide(&facts);
        let last_break = facts.breaks.last().map_or(0, |(number, _)| *number);
        let now = LastStart { volume: facts.volume, last_break, lsn: health.tail.0, is_copy: history.is_copy() };
        let is_own = last.as_ref().is_none_or(|last| !last.is_copy);
        let newest_break = facts.breaks.last().map(|(_, kind)| *kind).filter(|_| is_own);
        Ok(FoundHistory { history, notes, last, now, newest_break })
    }

    /// Whether no server has run on this volume yet.
    pub fn is_first_start(&self) -> bool {
        self.last.as_ref().is_some_and(|last| last.volume != self.now.volume)
    }

    fn was_copy(&self) -> bool {
        self.last.as_ref().is_some_and(|last| last.is_copy)
    }

    /// The options that a successor takes over. It has the files of its origin, and not its settings.
    pub fn inherited_options(&self, store: &Store, kind: &ServerKind) -> Result<Vec<OsString>, ClusterError> {
        let is_successor = matches!(self.history, ServerHistory::Successor { .. });
        if is_successor && self.was_copy() {
            Ok(options::merged(&marker_files::origin_options(store, kind)?, &recorded::last_options(store, kind)?))
        } else if !self.notes.has_options && (is_successor || self.notes.replaces_origin) {
            recorded::last_options(store, kind)
        } else {
            Ok(Vec::new())
        }
    }

    /// Does what the history calls for, before the server has a port. The record comes last, so after a kill all is done again.
    pub fn apply(
        &self,
        launch: &Launch,
        store: &Store,
        mount: &ServerMount,
        notes: &dyn NoteStore,
        is_stopped: &dyn Fn() -> bool,
    ) -> Result<(), ClusterError> {
        let write = |record: &LastStart| {
            marker_files::replace(&launch.account, &mount.data(launch.kind).join(RECORD), &record.encode())
        };
        if let ServerHistory::Same | ServerHistory::Copy { is_new: false } = self.history {
            let is_recorded = self
                .last
                .as_ref()
                .is_some_and(|last| (&last.volume, last.last_break) == (&self.now.volume, self.now.last_break));
            return if is_recorded { Ok(()) } else { write(&self.now) };
        }
        if let ServerHistory::Rewound | ServerHistory::Successor { is_complete: false } = self.history {
            self.check_outside(store)?;
        }
        if self.history != ServerHistory::Rewound && self.last.is_none() {
            // The next steps change what else shows that the files come from another volume.
            write(&LastStart { volume: "unknown".into(), is_copy: false, ..self.now.clone() })?;
        }
        let is_successor = matches!(self.history, ServerHistory::Successor { .. });
        if is_successor {
            copy_identity::take_over(launch, store, mount)?;
        } else if self.history.is_copy() && !self.was_copy() {
            let of_origin = recorded::last_options(store, launch.kind)?;
            marker_files::remember_origin_options(&launch.account, &mount.data(launch.kind), &of_origin)?;
        }
        let highest = self.notes.highest_beginning;
        let new = match launch.kind.engine {
            _ if self.history == (ServerHistory::Successor { is_complete: true }) => NewHistory::default(),
            Engine::Postgres => timeline::begin(launch, (store, mount), self, notes, is_stopped)?,
            Engine::Mariadb | Engine::Mysql => {
                binary_log::begin(launch, store, mount, highest, self.history.is_copy(), is_stopped)?
            }
        };
        // The peers of a copy's origin are not its own.
        let stale_peers = if self.history.is_copy() { Vec::new() } else { new.stale_peers };
        notes.change(&|notes| {
            notes.replaces_origin |= is_successor;
            notes.highest_beginning = new.number.max(notes.highest_beginning);
            notes.stale_peers.extend(stale_peers.clone());
        })?;
        server_files::stale_peers_message(&notes.read()?.stale_peers).into_iter().for_each(warn);
        write(&self.now)
    }

    fn check_outside(&self, store: &Store) -> Result<(), ClusterError> {
        match server_files::outside(&store.read()?)?.filter(|_| !self.notes.ignores_outside_files) {
            Some(what) => Err(ClusterError::new(format!(
                "the volume was rewound, restored or promoted, but {what}, and the server could damage that data: \
                 make sure that those files are from the same point in time, and then set outside-files=ignore with \
                 `quorate settings`"
            ))),
            None => Ok(()),
        }
    }
}
