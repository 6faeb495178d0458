//! Other processes beside the one that a stage runs: readers, and writers that take over.

use super::hand::Stagehand;
use super::scene::Scene;
use crate::base::locks::MutexGuard;
use crate::base::lsn::SlotSet;
use crate::engine::reader::ReadOnlyVolume;
use crate::engine::recovery::open;
use crate::error::OpenError;
use crate::sim::openers::{SimFleet, killed};
use crate::sim::run::{Attempt, RacingOpener};
use crate::{Reader, Volume};
use std::sync::Arc;

/// Opens the volume from other processes, alongside the one that [`Stage::play_beside`](super::Stage::play_beside) runs. They
/// are killed when that process returns, at the latest.
///
/// An open that fails was kept from opening by a fault or by another opener, and `process` may continue or return the error.
/// An open that fails without either breaks a guarantee of the volume, and the run fails automatically.
#[doc(alias = "rivals")]
pub struct Others(pub(super) Arc<Stagehand>);

impl Others {
    /// Like [`Volume::open_read_only`], while writers continue.
    ///
    /// # Errors
    /// As [`Volume::open_read_only`].
    pub fn open_read_only(&self) -> Result<Reader, OpenError> {
        self.0.0.lock().read_only()
    }

    /// Like [`Volume::take_over`]. The writers before it continue without knowing that they were overtaken. At most two of
    /// these are kept; an older one is killed. Also after an error the present writer may have been overtaken.
    ///
    /// # Errors
    /// Like [`Volume::take_over`]. The opener may also be killed, or lose to another opener that comes between its calls.
    pub fn take_over(&self) -> Result<Volume, OpenError> {
        let mut scene = self.0.0.lock();
        scene.make_room();
        let opened = scene.open();
        self.exposed(&mut scene, opened)
    }

    /// Two processes take over at the same time: the second one opens between two calls of the first, or else right
    /// after it. If both succeed, the one with the higher epoch ([`Health::epoch`](crate::Health::epoch)) is the
    /// writer, and the other was overtaken.
    pub fn race(&self) -> [Result<Volume, OpenError>; 2] {
        let mut scene = self.0.0.lock();
        scene.make_room();
        scene.sim.racing_opener.replace(RacingOpener::Called);
        let first = scene.sim.attempt(true);
        let second = match scene.sim.racing_opener.replace(RacingOpener::Nobody) {
            RacingOpener::Came(second) => Ok(*second),
            _ => {
                let first = self.exposed(&mut scene, first);
                scene.make_room();
                let second = scene.open();
                return [first, self.exposed(&mut scene, second)];
            }
        };
        // The opener with the higher epoch becomes the youngest writer.
        let number = |o: &Result<Attempt, String>| match o {
            Ok(Ok((opened, _))) => opened.number,
            _ => 0,
        };
        if number(&first) > number(&second) {
            let second = self.exposed(&mut scene, second);
            scene.make_room();
            [self.exposed(&mut scene, first), second]
        } else {
            let first = self.exposed(&mut scene, first);
            scene.make_room();
            [first, self.exposed(&mut scene, second)]
        }
    }

    /// Makes an opener that succeeded the youngest writer.
    fn exposed(&self, scene: &mut MutexGuard<'_, Scene>, opened: Result<Attempt, String>) -> Result<Volume, OpenError> {
        let why = match opened {
            Ok(Ok((opened, process))) => {
                let volume = Volume::from(self.0.stand_up(scene, opened, process));
                scene.opened.push(volume.clone());
                scene.overtakers += 1;
                return Ok(volume);
            }
            Ok(Err(e)) => e,
            Err(what) => {
                scene.broken.get_or_insert(what);
                killed()
            }
        };
        scene.nobody_came();
        Err(why)
    }
}

impl std::fmt::Debug for Others {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Others").finish_non_exhaustive()
    }
}

impl Scene {
    fn read_only(&mut self) -> Result<Reader, OpenError> {
        let sim = &self.sim;
        let process = {
            let mut w = sim.world.lock();
            w.atlas.forget_failed_calls();
            w.counts.readers += 1;
            let process = w.start_process();
            w.reads_only(process);
            process
        };
        self.readers.push(process);
        let fleet = SimFleet { sim, process, visible: SlotSet::ALL };
        // The simulation goes on between its calls, without other openers.
        sim.opening.set(2);
        let opened = open::recover(&fleet);
        let opened = opened.and_then(|recovered| ReadOnlyVolume::simulated(&fleet, recovered, &self.options));
        sim.opening.set(0);
        let mut found = sim.failure.borrow_mut().take();
        match &opened {
            Ok(reader) => {
                let (decision, epoch, certain) = reader.chosen();
                let (settled, visible) = (reader.settled(), reader.visible());
                let mut w = sim.world.lock();
                w.note(format_args!("p{process} reads: decision {decision}, settled {settled}, visible {visible}"));
                w.judge_reader(process, decision, epoch, settled, certain);
            }
            Err(e) => {
                if sim.promised() {
                    found.get_or_insert(format!("A1: a read-only open is refused although the promises hold: {e}"));
                }
            }
        }
        if let Some(what) = found {
            self.broken.get_or_insert(what);
        }
        opened.map(|inner| Reader { inner })
    }
}
