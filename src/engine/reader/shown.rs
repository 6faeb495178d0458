//! Chooses the state that a reader shows. It has every commit that may have been acknowledged, or its reads fail (I81).

use crate::base::lsn::Lsn;
use crate::base::states::Unsettled;
use crate::engine::checkpoint::retention::Retention;
use crate::engine::control::{self, reply::ProcessStatus, request::Request};
use crate::engine::page::cache::PageIndex;
use crate::engine::page::views::ReadPoint;
use crate::engine::reader::ReadOnlyVolume;
use crate::engine::recovery::redo::redo_map;
use crate::engine::recovery::unsettled::LastChangeLsns;
use crate::engine::slot::lock_files;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

const STATUS_TIMEOUT: Duration = Duration::from_secs(1);

pub(super) enum ReaderView {
    Settled,
    /// The end of the log.
    Visible,
    /// The state with the unsettled commits that may have been acknowledged.
    Acknowledged {
        lsn: Lsn,
        map: Arc<PageIndex>,
        past: Box<Retention>,
    },
    /// Reads fail, because only the bucket knows whether these commits were acknowledged.
    Refused(Unsettled),
}

impl ReadOnlyVolume {
    /// Shows every commit that may have been acknowledged before the open.
    pub(super) fn show_acknowledged(&mut self) {
        // A rescue and a volume that a standby has replaced are known to lack commits.
        let is_replaced = self.azs().is_some_and(|azs| azs.backup.fence.is_some());
        let unsettled = self.unsettled().or_else(|| self.known_only_to_a_silent_writer());
        let Some(unsettled) = unsettled.filter(|_| !self.is_rescue) else { return };
        if unsettled.is_synchronous {
            self.shown = if is_replaced { ReaderView::Settled } else { ReaderView::Refused(unsettled) };
            return;
        }
        // Leave out the commits that a running writer has only begun to write.
        let lsn = if self.has_writer() { LastChangeLsns::of(&self.recovered).quorum_end } else { self.visible() };
        let lsn = lsn.max(self.settled).min(self.visible());
        let map = Arc::new(redo_map(&self.recovered, lsn, lsn));
        self.shown = ReaderView::Acknowledged { lsn, map, past: Box::new(self.recovered.at(lsn).0.past()) };
    }

    /// A synchronous writer records its acknowledgements shortly after it has given them, so a suspended one may not have.
    fn known_only_to_a_silent_writer(&self) -> Option<Unsettled> {
        let unsettled = LastChangeLsns::of(&self.recovered).awaiting_bucket_above(self.settled)?;
        let epoch = self.recovered.history.last().epoch;
        let answers = |az: &PathBuf| control::ask::<ProcessStatus>(az, epoch, &Request::Status, STATUS_TIMEOUT).is_ok();
        (!self.azs()?.present().into_iter().flatten().any(answers)).then_some(unsettled)
    }

    /// The commits because of which reads of the newest state fail.
    pub(super) fn refused(&self) -> Option<Unsettled> {
        if let ReaderView::Refused(unsettled) = self.shown { Some(unsettled) } else { None }
    }

    /// Extends views and past states to the end of the log, including unsettled commits.
    pub fn show_visible(&mut self) {
        self.shown = ReaderView::Visible;
        self.past = self.recovered.at(self.visible()).0.past();
    }

    /// Limits views and past states to the settled log.
    pub fn show_settled(&mut self) {
        self.shown = ReaderView::Settled;
        self.past = self.recovered.at(self.settled).0.past();
    }

    /// The end of the log that is shown, and the past states that are retained as of then.
    pub(super) fn shown_past(&self) -> (Lsn, &Retention) {
        match &self.shown {
            ReaderView::Settled | ReaderView::Refused(_) => (self.settled, &self.past),
            ReaderView::Visible => (self.visible(), &self.past),
            ReaderView::Acknowledged { lsn, past, .. } => (*lsn, past),
        }
    }

    /// A view of the newest state that this reader shows.
    pub fn view(&self) -> ReadPoint {
        match &self.shown {
            ReaderView::Settled => self.view_settled(),
            ReaderView::Visible => self.view_visible(),
            ReaderView::Acknowledged { lsn, map, .. } => self.reads.view_of(map.clone(), *lsn, Duration::ZERO),
            ReaderView::Refused(unsettled) => self.reads.unsettled_view(*unsettled),
        }
    }

    pub(super) fn view_settled(&self) -> ReadPoint {
        self.reads.view_at(self.settled, Duration::ZERO)
    }

    /// A view of the entire log, including commits that the next writer may drop.
    pub fn view_visible(&self) -> ReadPoint {
        match &self.visible_map {
            Some(map) => self.reads.view_of(map.clone(), self.visible(), Duration::ZERO),
            None => self.reads.view_at(self.visible(), Duration::ZERO),
        }
    }

    /// The commits above `settled` that may have been acknowledged.
    pub fn unsettled(&self) -> Option<Unsettled> {
        let last = LastChangeLsns::of(&self.recovered);
        let unsettled = self.refused().or_else(|| last.with_quorum_above(self.settled));
        unsettled.or_else(|| last.above(self.settled).filter(|_| !self.has_writer()))
    }

    /// Whether the volume had a writer when this was first asked, which a program's reader does when it opens.
    fn has_writer(&self) -> bool {
        let Some(azs) = self.azs().filter(|_| self.reads.is_here()) else { return false };
        *self.has_writer.get_or_init(|| lock_files::holder(&azs.only(self.recovered.survey.ours())).0.is_some())
    }
}
