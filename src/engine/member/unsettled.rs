//! What a member does about commits that may have been acknowledged, but that the next writer may discard (I81).

use crate::base::states::Unsettled;
use crate::engine::member::{MemberRole, Membership};
use crate::engine::page::views::ReadPoint;
use crate::engine::writer::lifecycle::open::OpenVolume;
use std::sync::Arc;
use std::time::Duration;

/// How long a view waits for a writer to settle commits that may have been acknowledged. A failover takes less.
const SETTLING_MAX: Duration = Duration::from_secs(2);

impl Membership {
    /// The unsettled commits: they are in the slots' files and may have been acknowledged, but this member does not
    /// show them (I81). A member with a shared log tail has no unsettled commits, because that tail records exactly
    /// what was acknowledged, even after its writer has died.
    pub fn unsettled(&self) -> Option<Unsettled> {
        self.check_open().ok()?;
        self.check_not_stuck().ok()?;
        let (last, seen) = (*self.follower.last_changes.lock(), self.follower.seen());
        let epoch = self.follower.history().last().epoch;
        match self.role() {
            _ if self.follower.board_vdl().is_some() || self.status.lock().own_epoch == Some(epoch) => None,
            MemberRole::Vacant(_) => last.above(seen),
            MemberRole::Files(..) => last.with_quorum_above(seen),
            MemberRole::Writer(_) | MemberRole::Linked(_) => None,
        }
    }

    /// Like [`view`](Membership::view), but each read also fails if the state lacks commits that may have been
    /// acknowledged (I81).
    pub fn view_acknowledged(&self) -> (ReadPoint, Option<Arc<OpenVolume>>) {
        let view = self.view();
        if view.1.is_some() || self.follower.board_vdl().is_some() {
            return view;
        }
        // A volume that a standby has replaced is known to lack commits.
        let is_doubtful = |unsettled: &Unsettled| !unsettled.is_synchronous || self.azs.backup.fence.is_none();
        let Some(unsettled) = self.unsettled().filter(is_doubtful) else {
            // The commits may have become settled since the view was taken.
            return if view.0.lsn() < self.follower.seen() { self.view() } else { view };
        };
        if self.status.lock().awaited != unsettled.visible {
            // The next lines report a timeout, and the reads of the view any other error.
            drop(self.wait(SETTLING_MAX, || Ok(self.unsettled().is_none().then_some(()))));
            self.status.lock().awaited = unsettled.visible;
        }
        match self.unsettled() {
            Some(unsettled) => (self.follower.reads.unsettled_view(unsettled), None),
            None => self.view(),
        }
    }
}
