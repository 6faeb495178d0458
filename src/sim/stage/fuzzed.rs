//! Runs whose random choices come from a fuzzer. They begin with copies of one volume, so that no input has to create
//! its own.

use super::{Done, Others, Scene, Stage, Stagehand};
use crate::Volume;
use crate::base::locks::Mutex;
use crate::sim::invariants::Invariants;
use crate::sim::world::Files;
use crate::sim::{Failure, Report};
use std::sync::Arc;
use std::time::Duration;

/// The disks of a volume that was created and closed, and what the simulation knows of them.
#[derive(Clone)]
pub(crate) struct EmptyVolume {
    files: Vec<Files>,
    foreign: Vec<Files>,
    invariants: Invariants,
    processes: usize,
    now: Duration,
}

impl EmptyVolume {
    /// Creates it with the default options of a stage.
    pub fn create() -> Result<EmptyVolume, String> {
        let hand = Arc::new(Stagehand(Mutex::new(Scene::new(&Stage::new(0)))));
        let volume = hand.create()?;
        hand.0.lock().end_faults();
        volume.close().map_err(|e| format!("close: {e}"))?;
        let mut scene = hand.0.lock();
        scene.clear();
        let world = scene.sim.world.lock();
        let empty = EmptyVolume {
            files: world.files.clone(),
            foreign: scene.sim.foreign.take(),
            invariants: world.invariants.clone(),
            processes: world.processes.len(),
            now: world.now,
        };
        scene.broken.clone().map_or(Ok(empty), Err)
    }

    /// Puts it on the disks of a new scene, whose next random choices are `input`.
    fn install(self, scene: &Scene, input: &[u8]) {
        scene.sim.foreign.replace(self.foreign);
        let mut world = scene.sim.world.lock();
        world.is_hashed = false;
        // The invariants know processes by their numbers.
        for _ in 0..self.processes {
            let process = world.start_process();
            world.kill(process);
        }
        world.files = self.files;
        world.invariants = self.invariants;
        world.now = self.now;
        world.faults.begin();
        world.random.give(input);
    }
}

impl Stage {
    /// As [`play_beside`](Stage::play_beside), on `volume`. The simulation takes its random choices from `input`, from
    /// the last byte to the first, and then from the seed. Once the faults are over the seed alone decides. The report
    /// has no hash.
    pub(crate) fn play_input(
        &self,
        volume: EmptyVolume,
        input: &[u8],
        mut process: impl FnMut(Volume, &Others) -> Done,
    ) -> Result<Report, Box<Failure>> {
        let scene = Scene::new(self);
        volume.install(&scene, input);
        self.run(scene, Stagehand::open, &mut process)
    }
}
