//! Simulates a process that runs out of file descriptors or threads. Its workers must wait, and no slot may drop out.

use crate::base::lsn::SlotSet;
use crate::sim::faults::Fault;
use crate::sim::run::{Passed, Sim};
use std::time::Duration;

impl Sim {
    /// Lets a writer's process meet a limit now and then. Its jobs wait until that is over.
    pub fn meet_limit(&self, which: usize) {
        let Some(process) = self.running[which].borrow().as_ref().map(|r| r.process) else { return };
        let w = &mut *self.world.lock();
        if w.faults.comes(Fault::Limit, 150) && !w.meets_limit(process) && w.faults.happens(Fault::Limit) {
            let ms = [50, 500, 4000][w.faults.own_random(Fault::Limit).below(3)];
            w.limit(process, Duration::from_millis(ms));
        }
    }

    /// Without other faults: no slot leaves while the writer meets a limit, and commits end after it.
    pub fn check_limit(&self) -> Passed {
        let live =
            || self.running[0].borrow().as_ref().map_or(SlotSet::NONE, |r| r.shared.replicator().quorum().live());
        let before = live();
        if let Some(running) = &*self.running[0].borrow() {
            self.world.lock().limit(running.process, Duration::from_secs(12));
        }
        for _ in 0..60 {
            self.reserve(0)?;
            self.publish(0);
            self.disks_step(false);
            self.do_jobs();
            self.pass(Duration::from_millis(200));
            self.housekeep(0);
            self.poll_writer(0)?;
            if live() != before {
                return Err(format!("L2: a limit of the process leaves slots {:?} live, of {before:?}", live()));
            }
        }
        while self.running[0].borrow().as_ref().is_some_and(|r| !r.reserved.is_empty()) {
            self.publish(0);
        }
        self.await_acknowledgements(0)
    }
}
