//! Keeps the log of a member's views while no writer knows of them: between two writers, and while the member reads
//! the files. The member then holds that log as a reader does.

use crate::base::lsn::{Lsn, format};
use crate::base::time::NEVER;
use crate::engine::checkpoint::freed::FreedRanges;
use crate::engine::disk::file::reader_holds::LogHold;
use crate::engine::disk::short_timeout::with_short_timeout;
use crate::engine::member::{MemberRole, Membership};
use std::sync::Arc;
use std::time::Duration;

/// How often a member that holds log checks whether its views still need it.
const CHECK_EVERY: Duration = Duration::from_secs(1);

/// The log that is held: that below the address, except for the freed ranges.
#[derive(Default)]
pub(super) struct ViewHold(Option<(Arc<FreedRanges>, Lsn)>);

impl ViewHold {
    /// Adjusts the hold to the open views. Returns the time at which the next call is due.
    pub fn update(&mut self, m: &Membership) -> Duration {
        let limit = match (m.role(), &self.0) {
            _ if m.stuck().is_some() => None,
            // A connected writer keeps the log of the views that are taken under it.
            (MemberRole::Linked(_), held) => held.as_ref().map(|(_, end)| *end),
            _ => Some(Lsn::MAX),
        };
        let needed = limit.and_then(|limit| m.follower.needed_by_views(limit));
        let needed = needed.map(|(freed, end)| (freed, end.ceil(format::FRAME)));
        if needed != self.0 {
            let take = |(freed, end): &(Arc<FreedRanges>, Lsn)| {
                with_short_timeout(|| LogHold::of_state(&*m.workers, freed, *end))
            };
            let hold = needed.as_ref().map(take);
            *m.follower.reads.log_hold.lock() = hold;
            self.0 = needed;
        }
        if self.0.is_some() { m.now() + CHECK_EVERY } else { NEVER }
    }
}
