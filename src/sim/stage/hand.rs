//! Runs the processes of a [`Stage`] one after another, and advances the simulation while the present one waits.

use super::{Done, Others, Scene, Stage};
use crate::Volume;
use crate::base::locks::Mutex;
use crate::base::lsn::SlotSet;
use crate::engine::disk::Fleet;
use crate::engine::format::superblock::Durability;
use crate::engine::recovery::open::{self, Opened};
use crate::engine::writer::Writer;
use crate::engine::writer::clock::{Driver, VolumeClock};
use crate::engine::writer::lifecycle::build::build;
use crate::engine::writer::lifecycle::open::OpenVolume;
use crate::error::CloseError;
use crate::sim::dir::SimDisk;
use crate::sim::model::PageImages;
use crate::sim::openers::SimFleet;
use crate::sim::run::{Running, SimClock, SimEarlier};
use std::sync::Arc;

/// A new process tries to open the volume this often, with steps of the simulation between the attempts.
const OPENS: usize = 500;
const STEPS_BETWEEN: usize = 20;

/// Advances the simulation whenever a process waits in a call of its volume.
pub struct Stagehand(pub Mutex<Scene>);

impl Driver for Stagehand {
    fn step(&self) {
        // If the scene is locked, a call of another thread or of a waker advances it.
        if let Some(mut scene) = self.0.try_lock() {
            scene.step();
        }
    }
}

impl Stagehand {
    pub fn play(
        self: &Arc<Self>,
        stage: &Stage,
        mut volume: Volume,
        process: &mut dyn FnMut(Volume, &Others) -> Done,
    ) -> Result<(), String> {
        let others = Others(self.clone());
        loop {
            let result = process(volume.clone(), &others);
            // Not under the scene's lock, because dropping a volume waits for its close.
            let mut opened = std::mem::take(&mut self.0.lock().opened);
            let (over, verdict) = {
                let mut scene = self.0.lock();
                // The process may have been killed in its last call.
                scene.tend();
                let verdict = scene.judge(result);
                (scene.sim.faults_over.get(), scene.broken.take().map_or(verdict, Err))
            };
            if let Err(what) = verdict {
                self.0.lock().clear();
                return Err(what);
            }
            // The volume that was opened last is closed, and the others are dropped.
            if let Some(youngest) = opened.last_mut() {
                std::mem::swap(&mut volume, youngest);
            }
            drop(opened);
            match volume.close() {
                Err(e @ (CloseError::NotDurable(_) | CloseError::NotClean(_))) if over => {
                    return Err(format!("a close failed after the faults had ended: {e}"));
                }
                _ => (),
            }
            let mut scene = self.0.lock();
            scene.clear();
            if let Some(what) = scene.broken.take() {
                return Err(what);
            }
            if over {
                return Ok(());
            }
            if scene.steps >= stage.life.steps {
                scene.end_faults();
            }
            drop(scene);
            volume = self.open()?;
        }
    }

    /// Creates the volume, without faults.
    pub fn create(self: &Arc<Self>) -> Result<Volume, String> {
        let handle = {
            let mut scene = self.0.lock();
            scene.options.check().map_err(|e| e.to_string())?;
            scene.sim.make_foreign()?;
            let geometry = scene.geometry();
            let process = scene.sim.world.lock().start_process();
            let fleet = SimFleet { sim: &scene.sim, process, visible: SlotSet::ALL };
            let opened = open::create(&fleet, geometry, Durability::Dsync).map_err(|e| format!("create: {e}"))?;
            scene.sim.world.lock().set_epoch(process, &opened.history);
            self.stand_up(&mut scene, opened, process)
        };
        handle.make_root().map_err(|e| format!("create: {e}"))?;
        self.0.lock().sim.world.lock().faults.begin();
        Ok(Volume::from(handle))
    }

    /// Opens the volume for the next process. Faults may make attempts fail, so it tries again.
    pub fn open(self: &Arc<Self>) -> Result<Volume, String> {
        for _ in 0..OPENS {
            let mut scene = self.0.lock();
            if let Ok((opened, process)) = scene.open()? {
                return Ok(Volume::from(self.stand_up(&mut scene, opened, process)));
            }
            (0..STEPS_BETWEEN).for_each(|_| scene.step());
        }
        Err(format!("L2: none of {OPENS} opens succeeds"))
    }

    /// Makes an opened volume the youngest writer of the simulation.
    pub fn stand_up(self: &Arc<Self>, scene: &mut Scene, opened: Opened, process: usize) -> OpenVolume {
        let geometry = opened.geometry;
        let (obsolete, bytes_read) = (opened.obsolete_below(), opened.recovered.bytes_read);
        let world = scene.sim.world.clone();
        let dirs = SimFleet { sim: &scene.sim, process, visible: SlotSet::ALL }.dirs();
        let disk = SimDisk { world: world.clone(), process, pg_size: geometry.pg_size, seed: geometry.seed() };
        let clock: Arc<dyn VolumeClock> = Arc::new(SimClock(world.clone()));
        let (mut parts, engine) = build(opened, dirs, Box::new(disk), clock, &scene.options);
        parts.earlier = Box::new(SimEarlier { world, process });
        parts.driver = Some(self.clone());
        let shared = Arc::new(Writer::new(parts, engine));
        shared.replicator().superblocks().remove_old_epochs(obsolete);
        scene.options.cold.into_iter().for_each(|cold| shared.replicator().coding().set(cold));
        shared.poll();
        scene.processes += 1;
        *scene.sim.running[0].borrow_mut() = Some(running(process, shared.clone()));
        OpenVolume::simulated(shared, bytes_read)
    }
}

/// A process without a model: the user's code knows what must be true.
fn running(process: usize, shared: Arc<Writer>) -> Running {
    Running {
        process,
        shared,
        reserved: Vec::new(),
        closing: None,
        views: Vec::new(),
        base: PageImages::new(),
        mtrs: Vec::new(),
        newest: PageImages::new(),
        acknowledged: 0,
        rewind: None,
        cloning: None,
        stalled: false,
        empty: None,
    }
}
