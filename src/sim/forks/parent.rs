//! A simulated family as the parent and the new fork that the steps of a change ask for.

use crate::config::options::Window;
use crate::config::placement::AzPaths;
use crate::engine::checkpoint::fork_pin::ForkPin;
use crate::engine::slot::forks::procedures::{ForkParent, NewFork};
use crate::engine::slot::placement::io_at;
use crate::engine::writer::past::retention_change::RetentionChange;
use crate::error::{ForkError, HistoryError};
use crate::sim::forks::family::{SimFamily, SimFork};
use crate::sim::forks::volume::{PageFills, SimVolume, SimWriter};
use crate::volume::history::Point;
use std::rc::Rc;
use std::sync::Arc;
use uuid::Uuid;

impl SimFamily {
    fn check_power(&self) -> Result<(), ForkError> {
        if self.power.is_off() { Err(HistoryError::Late("the power is off".into()).into()) } else { Ok(()) }
    }

    /// Uses the parent's writer. If there is none, one is opened for this change, as a command does.
    fn with_writer(&self, change: impl FnOnce(&SimWriter) -> Result<(), HistoryError>) -> Result<(), ForkError> {
        self.check_power()?;
        match &self.writer {
            Some(open) => Ok(change(open)?),
            None => Ok(change(&self.parent.open(None)?)?),
        }
    }
}

impl ForkParent for SimFamily {
    fn pins(&self) -> Result<Vec<(Uuid, String)>, ForkError> {
        self.check_power()?;
        let Some(open) = &self.writer else {
            return Ok(self.parent.open_read_only()?.0.past().named_forks().collect());
        };
        open.volume.sync().wait().map_err(HistoryError::from)?;
        Ok(open.writer.timeline.retention().named_forks().collect())
    }

    fn release(&self, id: Uuid) -> Result<(), ForkError> {
        self.with_writer(|open| open.volume.release_fork(id))
    }

    fn has_writer(&self, name: &str) -> Result<bool, ForkError> {
        Ok(self.open_fork.as_ref().is_some_and(|open| open.name == name))
    }

    fn is_used(&self, id: Uuid) -> Result<bool, ForkError> {
        Ok(self.open_fork.as_ref().is_some_and(|open| open.fork.volume.id == id))
    }

    fn has_branches(&self) -> Result<bool, ForkError> {
        Ok(false)
    }
}

pub struct SimBuilder<'a> {
    pub family: &'a SimFamily,
    pub name: &'a str,
    pub seed: u64,
    pub at: Option<Point>,
    /// The parent's pages at that point.
    pub pages: PageFills,
    pub window: Window,
    pub built: Option<Rc<SimFork>>,
}

impl NewFork for SimBuilder<'_> {
    fn inherit(&mut self, old: Uuid) -> Result<(), ForkError> {
        self.window = self.family.forks[&old].volume.open_read_only()?.0.past().window;
        Ok(())
    }

    /// It takes the steps of `OpenVolume::create_fork`. A crash among them is one between two files of the stand-ins, because
    /// nobody reads more than the superblocks of a fork without a pin.
    fn build(&mut self, azs: &AzPaths, present: [bool; 3]) -> Result<Uuid, ForkError> {
        let mut volume = SimVolume::new(self.seed, Arc::default(), self.pages.clone());
        let (handle, _process) = volume.create(true)?;
        if self.window != Window::default() {
            handle.writer.checkpoint_with(RetentionChange::Window(self.window), handle.writer.history_deadline())?;
        }
        handle.append_first_state()?;
        handle.close(handle.writer.options.stall_max)?;
        volume.power = self.family.power.clone();
        let fork = self.built.insert(Rc::new(SimFork::new(volume, self.family.azs.clone())));
        for (az, own) in azs.iter().enumerate() {
            match present[az] {
                true => fork.make_stand_ins(&self.family.files, az, own).map_err(io_at(own))?,
                false => fork.lose(az),
            }
        }
        Ok(fork.volume.id)
    }

    fn hold(&mut self, id: Uuid) -> Result<(), ForkError> {
        let pin = ForkPin { id, name: Some(self.name.into()) };
        self.family.with_writer(|open| open.volume.hold_fork(&pin, self.at.clone(), None))
    }
}
