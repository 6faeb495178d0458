//! Reports a member's health and conditions.

use crate::base::lsn::Lsn;
use crate::engine::member::{MemberRole, Membership};
use crate::health::condition::{Condition, in_order};
use crate::health::facts::Facts;
use crate::health::members::{MemberHealth, Via};
use crate::health::panics;

impl Membership {
    /// The conditions of the member itself, as opposed to those of the volume: that it is stuck, or that a thread has
    /// panicked.
    pub(super) fn conditions(&self) -> Vec<Condition> {
        let members_stuck = self.stuck().map(|stuck| (std::process::id(), stuck)).into_iter().collect();
        let found = Facts { members_stuck, ..Facts::default() }.conditions(std::time::SystemTime::now());
        found.into_iter().chain(panics::first()).collect()
    }

    /// The newest error in following the log, or else in connecting to the writer or replacing it.
    fn last_error(&self) -> Option<String> {
        let status = self.status.lock();
        match &status.failure {
            Some(failure) => Some(failure.cause().into()),
            None => status.error.clone(),
        }
    }

    pub fn health(&self) -> MemberHealth {
        let mut health = MemberHealth {
            via: Via::Files,
            epoch: 0,
            seen: Lsn::NONE,
            bytes_behind: 0,
            bytes_held: 0,
            memory_bytes: 0,
            trouble: None,
            stuck: None,
            conditions: Vec::new(),
        };
        if let Err(e) = self.check_open() {
            return MemberHealth { trouble: Some(e.to_string()), ..health };
        }
        health.stuck = self.stuck();
        health.conditions = in_order(self.conditions());
        health.trouble = match &health.stuck {
            Some(stuck) => Some(stuck.to_string()),
            None => self.last_error(),
        };
        if let Some(unsettled) = self.unsettled()
            && health.trouble.is_none()
        {
            health.trouble = Some(format!("{unsettled}; reads fail until then, but `view_visible` shows them"));
        }
        let via = match self.role() {
            MemberRole::Writer(v) => {
                return MemberHealth {
                    conditions: in_order(v.conditions().into_iter().chain(self.conditions())),
                    via: Via::Itself,
                    epoch: v.writer.epoch,
                    seen: v.writer.tickets.vdl(),
                    memory_bytes: v.writer.memory().0,
                    ..health
                };
            }
            MemberRole::Linked(link) if link.is_attached() => Via::Board,
            _ => Via::Files,
        };
        let shown = self.follower.shown();
        let (oldest, newest) = self.follower.hold();
        let bytes_behind = self.follower.board_vdl().map_or(0, |vdl| vdl.0.saturating_sub(shown.lsn.0));
        health.memory_bytes = self.follower.reads.memory();
        MemberHealth { via, epoch: shown.epoch, seen: shown.lsn, bytes_behind, bytes_held: newest - oldest, ..health }
    }
}
