//! The model that the engine is checked against: the MTRs with their outcomes, and the pages that they make.

use crate::base::lsn::{Lsn, PageId};
use crate::engine::quorum::epochs::{EpochEntry, EpochHistory};
use crate::sim::past_states::SnapshotRecord;
use std::collections::BTreeMap;
use std::sync::Arc;

/// All pages with their bytes. Copies of a state share equal pages.
pub type PageImages = BTreeMap<PageId, Image>;

/// The bytes of a page.
pub type Image = Arc<Vec<u8>>;

/// One change of a page.
#[derive(Clone, Debug)]
pub enum PageEffect {
    Put(PageId, Image),
    Patch(PageId, usize, Vec<u8>),
    Free(PageId),
    /// All pages return to an earlier state.
    Rewind(Arc<PageImages>),
}

impl PageEffect {
    pub fn touches(&self, page: PageId) -> bool {
        match self {
            PageEffect::Put(p, _) | PageEffect::Patch(p, ..) | PageEffect::Free(p) => *p == page,
            PageEffect::Rewind(_) => true,
        }
    }

    pub fn apply(&self, state: &mut PageImages) {
        match self {
            PageEffect::Put(page, image) => {
                state.insert(*page, image.clone());
            }
            PageEffect::Patch(page, at, bytes) => {
                if let Some(image) = state.get_mut(page) {
                    Arc::make_mut(image)[*at..at + bytes.len()].copy_from_slice(bytes);
                }
            }
            PageEffect::Free(page) => {
                state.remove(page);
            }
            PageEffect::Rewind(old) => state.clone_from(old),
        }
    }
}

/// An MTR that a writer has reserved.
#[derive(Clone, Debug)]
pub struct ModelMtr {
    pub epoch: u64,
    pub end: Lsn,
    pub effects: Vec<PageEffect>,
    pub acknowledged: bool,
    /// Whether it is in the log, once an open has shown it.
    pub seen: Option<bool>,
}

/// All that was committed and shown in a run.
#[derive(Default)]
pub struct Model {
    pub mtrs: Vec<ModelMtr>,
    /// The epochs of the newest open.
    pub newest: Option<EpochHistory>,
    /// The epochs of every open, completed by [`Model::complete`].
    pub opened: Vec<EpochHistory>,
    /// The snapshots that were requested.
    pub snapshots: Vec<SnapshotRecord>,
    /// The state that was computed last.
    shown: CachedState,
}

/// A state and the MTRs that it was made from. The next state mostly needs the same ones and a few more.
#[derive(Default)]
struct CachedState {
    mtrs: Vec<usize>,
    state: PageImages,
}

impl Model {
    /// The state after the MTRs for which `which` is true, in the order of their ends.
    pub fn after(&mut self, which: impl Fn(&ModelMtr) -> bool) -> PageImages {
        let mut mtrs: Vec<usize> = (0..self.mtrs.len()).filter(|i| which(&self.mtrs[*i])).collect();
        mtrs.sort_by_key(|i| self.mtrs[*i].end);
        if !mtrs.starts_with(&self.shown.mtrs) {
            self.shown = CachedState::default();
        }
        let more = mtrs[self.shown.mtrs.len()..].iter();
        more.flat_map(|i| &self.mtrs[*i].effects).for_each(|e| e.apply(&mut self.shown.state));
        self.shown.mtrs = mtrs;
        self.shown.state.clone()
    }

    /// An open shows whether the MTR is in the log. That must not change later, and an acknowledged MTR must be there.
    /// `beyond_promise` excuses both: there were more bad slots than promised.
    pub fn settle(&mut self, index: usize, present: bool, by: &str, beyond_promise: bool) -> Result<(), String> {
        let m = &mut self.mtrs[index];
        if beyond_promise {
            m.seen = Some(present);
            return Ok(());
        }
        let name = format!("the MTR of epoch {} that ends at {}", m.epoch, m.end);
        if m.acknowledged && !present {
            return Err(format!("S1: {name} was acknowledged, but {by} shows that it is lost"));
        }
        if m.seen.is_some_and(|seen| seen != present) {
            let (before, now) = if present { ("lost", "in the log") } else { ("in the log", "lost") };
            return Err(format!("S2: {name} was {before}, but {by} shows that it is {now}"));
        }
        m.seen = Some(present);
        Ok(())
    }

    /// A writer acknowledges an MTR.
    pub fn acknowledge(&mut self, index: usize) -> Result<(), String> {
        let m = &mut self.mtrs[index];
        m.acknowledged = true;
        let outlived =
            self.newest.as_ref().is_some_and(|h| h.last().epoch > m.epoch && !h.holds(m.epoch, Lsn(m.end.0 - 1)));
        if m.seen == Some(false) || outlived {
            return Err(format!(
                "S6: an overtaken writer of epoch {} acknowledges the MTR that ends at {}",
                m.epoch, m.end
            ));
        }
        Ok(())
    }

    /// Adds the epochs that manifests have forgotten: those of the newest earlier open that `history` continues.
    pub fn complete(&self, history: &EpochHistory) -> EpochHistory {
        let follows =
            |h: &&EpochHistory| history.last().epoch >= h.last().epoch && history.contains_epoch(h.last().epoch);
        let Some(before) = self.opened.iter().rev().find(follows) else { return history.clone() };
        let lacks = before.entries().iter().filter(|e| !history.contains_epoch(e.epoch));
        let mut all: Vec<EpochEntry> = lacks.chain(history.entries()).copied().collect();
        all.sort_by_key(|e| e.epoch);
        EpochHistory::from_entries(all).unwrap_or_else(|_| history.clone())
    }

    /// A new writer is open, which settles all earlier outcomes. Returns the state that it must show.
    pub fn expose(&mut self, history: &EpochHistory, beyond_promise: bool) -> Result<PageImages, String> {
        // An opener that was overtaken at the last moment does not know its successor's MTRs.
        let history = &self.complete(history);
        self.opened.push(history.clone());
        let own = history.last().epoch;
        for i in 0..self.mtrs.len() {
            let m = &self.mtrs[i];
            if m.epoch < own {
                let present = history.holds(m.epoch, Lsn(m.end.0 - 1));
                self.settle(i, present, "an open", beyond_promise)?;
            }
        }
        if self.newest.as_ref().is_none_or(|h| h.last().epoch < own) {
            self.newest = Some(history.clone());
        }
        Ok(self.after(|m| m.seen == Some(true) && m.epoch < own))
    }
}
