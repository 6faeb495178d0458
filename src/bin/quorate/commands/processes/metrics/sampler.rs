//! Observes the volume for the status page's charts, whether or not anyone visits the page.
//!
//! Opening a volume reads from all of its disks. To leave idle disks alone, the sampler asks the writer whenever it can.

use super::hour::{Gauges, LastHour, Observation, STEP};
use super::html::Html;
use super::{Meter, charts};
use crate::cli_error::CliError;
use crate::context::Context;
use crate::input::volume_path::VolumePath;
use parking_lot::Mutex;
use quorate::{Health, RunningWriter, Volume};
use rustix::time::{ClockId, clock_gettime};
use std::sync::Arc;
use std::sync::mpsc::{self, RecvTimeoutError, Sender};
use std::time::{Duration, SystemTime};

/// How often a volume is opened if its state can change and no writer reports it.
const REOPEN_AFTER: Duration = Duration::from_secs(60);

/// A thread that records the last hour. It exits when this is dropped, after any observation that is in progress.
pub struct Sampler {
    hour: Arc<Mutex<LastHour>>,
    _stop: Sender<()>,
}

impl Sampler {
    /// `written` is the volume if this process is its writer. `complete` adds the values that only the caller knows.
    pub fn start(
        ctx: &Context,
        path: &VolumePath,
        written: Option<Volume>,
        complete: impl Fn(&mut Gauges) + Send + 'static,
    ) -> Result<Sampler, CliError> {
        let (stop, stopped) = mpsc::channel();
        let hour = Arc::new(Mutex::new(LastHour::default()));
        let sampler = Sampler { hour: hour.clone(), _stop: stop };
        let mut observer = Observer { ctx: ctx.clone(), path: path.clone(), written, writer: None, opened: None };
        let sample = move || {
            loop {
                let mut observation = observer.observe();
                complete(&mut observation.gauges);
                hour.lock().record(now(), observation);
                if stopped.recv_timeout(STEP) != Err(RecvTimeoutError::Timeout) {
                    return;
                }
            }
        };
        let thread = std::thread::Builder::new().name("sampler".into()).spawn(sample);
        thread.map(|_| sampler).map_err(|e| CliError::new(format!("cannot start a thread: {e}; raise `ulimit -u`")))
    }

    pub fn charts(&self) -> Html {
        charts::render(&self.hour.lock(), now())
    }
}

/// This clock cannot be set, and keeps running while the machine is suspended.
fn now() -> Duration {
    clock_gettime(ClockId::Boottime).try_into().unwrap_or_default()
}

struct Observer {
    ctx: Context,
    path: VolumePath,
    written: Option<Volume>,
    /// The writer that the last open found.
    writer: Option<RunningWriter>,
    opened: Option<LastOpen>,
}

/// The result of opening the volume. It is reused until it expires or a directory changes.
struct LastOpen {
    observation: Observation,
    directories: Vec<Option<SystemTime>>,
    expires: Duration,
}

impl Observer {
    fn observe(&mut self) -> Observation {
        if let Some(health) = self.written.as_ref().map(Volume::own_health) {
            return Observation::of(&health.metrics(), Some(health.epoch));
        }
        self.ask_writer().unwrap_or_else(|| self.read_disks())
    }

    /// None without an answer. Opening the volume then finds the reason, and reports it as a condition.
    fn ask_writer(&mut self) -> Option<Observation> {
        let writer = self.writer.as_ref()?;
        let metrics = writer.metrics().ok()?;
        self.opened = None;
        Some(Observation::of(&metrics, Some(writer.holder().epoch)))
    }

    fn read_disks(&mut self) -> Observation {
        let directories = self.directory_times();
        if let Some(last) = self.opened.as_ref().filter(|last| last.directories == directories && now() < last.expires)
        {
            return last.observation.clone();
        }
        // A new meter has no earlier values to substitute for those that it cannot read.
        let mut meter = Meter::new(&self.ctx, &self.path);
        let reading = meter.read_anew();
        self.writer = meter.writer;
        let health = reading.health.as_ref();
        let mut observation = Observation::of(&reading.metrics, None);
        observation.gauges.standby_lag =
            health.and_then(|health| Some(health.caught_up?.elapsed().ok()?.as_secs_f64()));
        let expires = if health.is_some_and(is_at_rest) { Duration::MAX } else { now() + REOPEN_AFTER };
        self.opened = Some(LastOpen { observation: observation.clone(), directories, expires });
        observation
    }

    /// A new writer, changed metadata and a lost disk all change these times. The kernel answers from its cache.
    fn directory_times(&self) -> Vec<Option<SystemTime>> {
        let slots = self.path.slots();
        let time = |directory, name: &'static str| {
            quorate::ask_disk(directory, move |directory| directory.join(name).metadata())?.ok()?.modified().ok()
        };
        let directories = slots.iter().flat_map(|slot| slot.ancestors().take(2)).map(|directory| time(directory, ""));
        directories.chain(slots.iter().map(|slot| time(slot, quorate::side_files::METADATA[0]))).collect()
    }
}

/// Whether the volume is closed and healthy, so that the passing of time alone changes nothing.
fn is_at_rest(health: &Health) -> bool {
    health.holder.is_none() && health.conditions.is_empty() && health.backup.iter().all(|backup| backup.bytes_left == 0)
}
