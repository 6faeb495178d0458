//! The interface between a standby's logic and its volume. The protocol's tests (the explorer) implement it without
//! files.

use super::download::download;
use crate::base::bugs::seeded_bug;
use crate::base::lsn::Lsn;
use crate::config::options::Options;
use crate::engine::format::stripe::STRIPE;
use crate::engine::format::superblock::{CommitSetting, Geometry};
use crate::engine::quorum::epochs::EpochHistory;
use crate::engine::remote::RemoteResult;
use crate::engine::remote::home::Home;
use crate::engine::remote::log::RemoteLog;
use crate::engine::remote::log_object::LogObject;
use crate::engine::remote::objects::{Span, end_of_term};
use crate::engine::remote::ownership::Claimed;
use crate::engine::shipping::BackupResult;
use crate::engine::shipping::mirror::{Mirror, MirrorTarget};
use crate::engine::shipping::stored_states::StoredState;
use crate::engine::slot::access::VolumeAccess;
use std::sync::Arc;

/// The state that a standby's volume shows.
pub struct ShownState<'a> {
    pub geometry: Geometry,
    pub history: EpochHistory,
    pub end: Lsn,
    pub manifest: Lsn,
    /// The bucket's term up to which the standby has followed the log.
    pub term: u64,
    pub is_unfinished: bool,
    pub options: &'a Options,
}

pub trait StandbyVolume {
    fn state(&self) -> ShownState<'_>;
    fn home(&self) -> Home {
        Home::default()
    }
    fn set_spans(&mut self, _: &[Span]) {}
    fn enter_term(&mut self, term: u64) -> BackupResult<()>;
    fn apply(&mut self, object: &LogObject, log: &RemoteLog) -> BackupResult<()>;
    /// Makes the newest state of `log` the volume's current state. The volume's own log is known to be correct at least
    /// up to `common`.
    fn jump(&mut self, common: Lsn, log: &RemoteLog) -> BackupResult<()>;
    fn check_slots(&mut self) -> BackupResult<()>;
    /// Fetches the log that a writer's recovery reads.
    fn fill_from_redo(&mut self, log: &RemoteLog) -> BackupResult<()>;
    /// Stores in the slots whether the lineage uses synchronous commit. The first writer after a promotion needs this
    /// setting. It also overrides an older setting on a slot that is unavailable now.
    fn store_mode(&mut self, log: &RemoteLog) -> BackupResult<()>;

    /// Reads the log object that contains the address `at`, and any number of the following ones.
    fn fetch(log: &RemoteLog, at: Lsn) -> RemoteResult<Vec<Arc<LogObject>>> {
        log.objects_at(at)
    }

    fn test_store(claimed: &Claimed) -> RemoteResult<()> {
        claimed.test_store()
    }
}

impl<F: VolumeAccess> Mirror<F> {
    pub(super) fn jump_to(&mut self, state: &StoredState, common: Lsn, log: &RemoteLog) -> BackupResult<()> {
        self.set_term(log.lineage.term);
        self.show(MirrorTarget::of(state), common, true, log)?;
        self.unhide()
    }

    /// Like `jump_to` for the newest state, but gives up the volume's current state only once all log of the new one is
    /// on this machine. The volume has the bucket's log up to `trusted`.
    pub(super) fn replace_state(&mut self, common: Lsn, trusted: Lsn, log: &RemoteLog) -> BackupResult<()> {
        let state = StoredState::newest(log)?;
        seeded_bug!(OldStateGivenUpEarly: return self.jump_to(&state, common, log));
        let local = download(log, &MirrorTarget::of(&state), common.min(trusted).floor(STRIPE), &self.azs)?;
        self.jump_to(&state, common, &local)?;
        while self.fill(Lsn::NONE, &local)? {}
        self.publish()
    }
}

impl<F: VolumeAccess> StandbyVolume for Mirror<F> {
    fn state(&self) -> ShownState<'_> {
        ShownState {
            geometry: self.shown.geometry,
            history: self.shown.history.clone(),
            end: self.end,
            manifest: self.shown.manifest,
            term: self.term(),
            is_unfinished: self.shown.unfinished,
            options: &self.options,
        }
    }

    fn home(&self) -> Home {
        if self.shown.geometry.is_fork { Home::default() } else { Home::of(&self.azs.paths) }
    }

    fn set_spans(&mut self, spans: &[Span]) {
        self.spans = spans.to_vec();
    }

    fn enter_term(&mut self, term: u64) -> BackupResult<()> {
        self.set_term(term);
        self.publish()
    }

    fn apply(&mut self, object: &LogObject, log: &RemoteLog) -> BackupResult<()> {
        Mirror::apply(self, object, log)
    }

    fn jump(&mut self, common: Lsn, log: &RemoteLog) -> BackupResult<()> {
        if self.shown.unfinished {
            return self.jump_to(&StoredState::newest(log)?, common, log);
        }
        self.replace_state(common, end_of_term(&log.spans, self.term()), log)
    }

    fn check_slots(&mut self) -> BackupResult<()> {
        Mirror::check_slots(self)
    }

    fn fill_from_redo(&mut self, log: &RemoteLog) -> BackupResult<()> {
        while self.fill(self.shown.redo, log)? {}
        Ok(())
    }

    fn store_mode(&mut self, log: &RemoteLog) -> BackupResult<()> {
        self.shown.commit = CommitSetting { lease: log.lineage.lease, is_forced: false, changes: u32::MAX };
        self.publish()
    }
}
