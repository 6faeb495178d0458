//! Keeps the notes on a server's history among the settings.

use super::{Setting, Settings};
use crate::cluster::error::ClusterError;
use crate::cluster::history::{HistoryNotes, NoteStore};
use crate::context::Context;
use crate::input::volume_path::VolumePath;

/// Users cannot set it.
const HIGHEST: &str = "server-highest-history";

pub struct NotesInSettings {
    pub ctx: Context,
    pub path: VolumePath,
}

fn notes(settings: &Settings) -> HistoryNotes {
    HistoryNotes {
        replaces_origin: settings.is_on(Setting::ReplacesOrigin),
        ignores_outside_files: settings.ignores_outside_files(),
        has_options: settings.proven_choice().is_some(),
        highest_beginning: settings.0.get(HIGHEST).and_then(|number| number.parse().ok()).unwrap_or(0),
        stale_peers: settings.stale_peers(),
    }
}

impl NoteStore for NotesInSettings {
    fn read(&self) -> Result<HistoryNotes, ClusterError> {
        super::read(&self.ctx, &self.path).map(|settings| notes(&settings)).map_err(|e| ClusterError::new(e.message))
    }

    fn change(&self, edit: &dyn Fn(&mut HistoryNotes)) -> Result<(), ClusterError> {
        let changed = super::change(&self.ctx, &self.path, |settings| {
            let mut notes = notes(settings);
            edit(&mut notes);
            if notes.replaces_origin {
                settings.set(Setting::ReplacesOrigin, "on")?;
            }
            if notes.highest_beginning > 0 {
                settings.0.insert(HIGHEST.into(), notes.highest_beginning.to_string());
            }
            settings.set_stale_peers(&notes.stale_peers)
        });
        changed.map(drop).map_err(|e| ClusterError::new(e.message))
    }
}
