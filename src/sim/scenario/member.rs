//! A member under the control of a script.

use super::disk::TestbedFleet;
use super::{Passed, ScriptedWriter, Testbed, slots};
use crate::engine::follower::Follower;
use crate::engine::recovery::open::{LockStep, open_warm, recover};
use crate::error::OpenError;
use crate::sim::members::{attach, catch_up, expected};
use crate::sim::run::Sim;
use std::time::Duration;

impl Testbed {
    fn fleet(&self, visible: &str) -> TestbedFleet {
        TestbedFleet { testbed: self.clone(), process: self.start(), visible: slots(visible) }
    }

    /// Joins with the slots in `visible`, and with the board of `writer`.
    pub fn join_as_member(&self, visible: &str, writer: Option<&ScriptedWriter>) -> Passed<Follower> {
        let fleet = self.fleet(visible);
        let join = || Follower::new(&fleet, &recover(&fleet)?, &Sim::options(false, false));
        let follower = join().map_err(|e| format!("A1: {e}"))?;
        self.follow(&follower, writer).map(|()| follower)
    }

    /// The member goes on, with another writer if one is given. All that it shows is checked.
    pub fn follow(&self, follower: &Follower, writer: Option<&ScriptedWriter>) -> Passed {
        let attached = writer.map(|w| attach(follower, &w.shared)).transpose();
        attached.and_then(|_| catch_up(follower)).map_err(|e| format!("A1: {e}"))?;
        let (view, state) = (follower.view(Duration::ZERO), expected(follower, &mut self.0.model.lock())?);
        self.check_pages(&state, "a member", |page| view.read(page))
    }

    /// The member opens the volume for writing.
    pub fn promote(&self, follower: &Follower, visible: &str) -> Passed<Result<ScriptedWriter, OpenError>> {
        self.promote_with(follower, visible, || ())
    }

    /// As `promote`. `before_decision` runs when the member has read the log.
    pub fn promote_with(
        &self,
        follower: &Follower,
        visible: &str,
        before_decision: impl Fn(),
    ) -> Passed<Result<ScriptedWriter, OpenError>> {
        let fleet = self.fleet(visible);
        let at_step = |step| {
            matches!(step, LockStep::Decide { .. }).then(&before_decision);
            Ok(())
        };
        match open_warm(&fleet, &|| follower.followed_epoch(), at_step) {
            Ok(opened) => self.start_writer(opened, fleet.process).map(Ok),
            Err(e) => Ok(Err(e)),
        }
    }
}
