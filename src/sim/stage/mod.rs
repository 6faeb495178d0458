//! [`Stage`]: runs a user's own code on a simulated volume, process after process, under the faults that a seed
//! chooses.
//!
//! `hand` starts the processes and advances the simulation while they wait; `scene` is the simulation itself, and
//! judges how a process ended; `others` are further readers and writers of the same volume; `fuzzed` lets a
//! fuzzer choose the faults.

#[cfg(feature = "fuzzing")]
mod fuzzed;
mod hand;
mod others;
mod scene;
#[cfg(test)]
mod tests;

use crate::Volume;
use crate::base::locks::Mutex;
use crate::config::options::Options;
use crate::sim::run::Sim;
use crate::sim::{Failure, Life, Report};
use hand::Stagehand;
use scene::Scene;
use std::error::Error;
use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};
use std::sync::Arc;

#[cfg(feature = "fuzzing")]
pub(crate) use fuzzed::EmptyVolume;
pub use others::Others;

/// The result of a process.
type Done = Result<(), Box<dyn Error>>;

/// Tests your own code on a simulated volume: [`play`](Stage::play) calls it again and again, each time as a new
/// process that has just opened the volume, while disks fail, processes are killed and the power is cut.
///
/// The [`Volume`] that your code gets is the real one, with all of its calls; only the disks, the clock and the other
/// processes are simulated. Everything happens in one thread: when your code waits in a call, the simulation continues, and a
/// fault may strike. The seed decides every fault and its moment, so the same seed and the same code give the same run.
///
/// Your code checks what it finds. In this example each process counts up in page 0, and checks that the count before it was
/// kept. Variables outside the closure outlive the processes, as a client that was sent an answer would.
///
/// ```
/// use quorate::sim::Stage;
/// use quorate::PageId;
///
/// // The last count that is known to be durable, and a count whose outcome is unknown, with its commit.
/// let (mut durable, mut pending) = (0, None);
/// let report = Stage::new(7).play(|volume| {
///     // A new process: whatever ended the one before, acknowledged commits are there.
///     let found = u64::from_le_bytes(volume.read(PageId::ROOT)?[..8].try_into()?);
///     if let Some((count, commit)) = pending.take() {
///         durable = if volume.outcome(commit)? { count } else { durable };
///     }
///     assert_eq!(found, durable);
///     for count in found + 1..found + 20 {
///         let mut mtr = volume.begin();
///         mtr.patch(PageId::ROOT, 0, &count.to_le_bytes());
///         let commit = mtr.commit()?;
///         pending = Some((count, commit.id()));
///         commit.wait()?; // An error ends this process: it was killed, for example.
///         (durable, pending) = (count, None);
///     }
///     Ok(())
/// })?;
/// assert!(durable > 0 && report.faults.iter().any(|(_, times)| *times > 0));
/// # Ok::<(), Box<quorate::sim::Failure>>(())
/// ```
///
/// `examples/btree.rs` tests an ordered map in this way. When a run fails, [`Stage::trace`] records its events, and
/// [`Stage::without`] leaves out faults, to find those that matter.
#[doc(alias = "harness")]
#[derive(Clone, Debug)]
pub struct Stage {
    life: Life,
    options: Options,
}

impl Stage {
    /// The run of a seed, with about 2000 steps before the faults end. A step is one event of the simulation: a write
    /// becomes durable, time passes, a fault strikes.
    pub fn new(seed: u64) -> Stage {
        Stage { life: Life::new(seed).steps(2000), options: Sim::options(true, true) }
    }

    /// Ends the faults after about `steps` steps. A commit that is waited for takes about 20.
    #[must_use]
    pub fn steps(mut self, steps: u64) -> Stage {
        self.life = self.life.steps(steps);
        self
    }

    /// Creates and opens the volume with these options. The default has pages of 4 KiB and
    /// [`stall_max`](Options::stall_max) of 5 s. Checkpoints begin after 256 KiB of log at the latest, whatever the
    /// options say, so that short runs have some.
    #[must_use]
    pub fn options(mut self, options: Options) -> Stage {
        self.options = options;
        self
    }

    /// Records every event of the run in [`Report::trace`] or [`Failure::trace`].
    #[must_use]
    pub fn trace(mut self, trace: bool) -> Stage {
        self.life = self.life.trace(trace);
        self
    }

    /// Leaves out the faults with these numbers. The faults of a run are numbered from 0 up to [`Failure::faults`].
    #[must_use]
    pub fn without(mut self, faults: Vec<u64>) -> Stage {
        self.life = self.life.without(faults);
        self
    }

    /// Calls `process` again and again, each time as a new process that has just opened the volume, until the faults
    /// have ended. The last call meets no faults, so everything in it must succeed.
    ///
    /// Rules for `process`:
    ///
    /// - Return the volume's errors, for example with `?`. Once a process was killed, or another one has taken over the
    ///   volume, each call on its volume gives an error. `play` knows which errors a fault explains, and continues after
    ///   them.
    /// - Any other error and any panic mean that a check of yours failed, and end the run.
    /// - Return after some work, also without an error: the next process begins only then.
    /// - Use the volume from this thread only, otherwise a seed does not repeat.
    ///
    /// # Errors
    /// A [`Failure`] with the seed: an error of `process` that no fault explains, or a guarantee that the volume itself
    /// broke.
    ///
    /// # Panics
    /// When `process` panics. The seed is printed first.
    pub fn play(&self, mut process: impl FnMut(Volume) -> Result<(), Box<dyn Error>>) -> Result<Report, Box<Failure>> {
        self.play_beside(|volume, _| process(volume))
    }

    /// Like [`play`](Stage::play), for code that also opens the volume from other processes at the same time: with readers,
    /// and with writers that take over. `process` does so through the [`Others`] that it gets.
    ///
    /// ```
    /// use quorate::PageId;
    /// use quorate::sim::Stage;
    ///
    /// let count = |page: quorate::Page| u64::from_le_bytes(page[..8].try_into().unwrap());
    /// Stage::new(3).play_beside(|first, others| {
    ///     let put = |volume: &quorate::Volume, value: u64| {
    ///         let mut mtr = volume.begin();
    ///         mtr.patch(PageId::ROOT, 0, &value.to_le_bytes());
    ///         mtr.commit()
    ///     };
    ///     let now = count(first.read(PageId::ROOT)?) + 1;
    ///     let commit = put(&first, now)?;
    ///     let unknown = commit.id();
    ///     // A reader opens while the commit is in flight. An outcome that it reports never changes.
    ///     let seen = others.open_read_only()?.outcome(unknown);
    ///     // A second writer takes over. The first one does not know it yet.
    ///     let second = others.take_over()?;
    ///     let survived = second.outcome(unknown)?;
    ///     assert!(seen.is_none_or(|seen| seen == survived));
    ///     assert_eq!(count(second.read(PageId::ROOT)?), if survived { now } else { now - 1 });
    ///     assert!(survived || commit.wait().is_err());
    ///     assert!(put(&first, 0).and_then(|late| late.wait()).is_err(), "an overtaken writer acknowledges nothing");
    ///     put(&second, now)?.wait()?;
    ///     Ok(())
    /// })?;
    /// # Ok::<(), Box<quorate::sim::Failure>>(())
    /// ```
    ///
    /// When `process` returns, the volume that was opened last is closed, and the other processes are killed.
    ///
    /// # Errors
    /// As [`play`](Stage::play).
    ///
    /// # Panics
    /// When `process` panics. The seed is printed first.
    pub fn play_beside(
        &self,
        mut process: impl FnMut(Volume, &Others) -> Result<(), Box<dyn Error>>,
    ) -> Result<Report, Box<Failure>> {
        self.run(Scene::new(self), Stagehand::create, &mut process)
    }

    /// Runs all processes. The first one gets its volume from `first`.
    fn run(
        &self,
        scene: Scene,
        first: fn(&Arc<Stagehand>) -> Result<Volume, String>,
        process: &mut dyn FnMut(Volume, &Others) -> Done,
    ) -> Result<Report, Box<Failure>> {
        let hand = Arc::new(Stagehand(Mutex::new(scene)));
        let played = catch_unwind(AssertUnwindSafe(|| hand.play(self, first(&hand)?, process)));
        let mut scene = hand.0.lock();
        scene.clear();
        let seed = self.life.seed;
        match played {
            Ok(Ok(())) => Ok(scene.report(seed)),
            Ok(Err(what)) => Err(Box::new(scene.failure(seed, what))),
            Err(panic) => {
                eprintln!("quorate::sim: the run of seed {seed} panicked at step {}", scene.steps);
                resume_unwind(panic)
            }
        }
    }
}

impl std::fmt::Display for Failure {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "seed {}, step {}: {}", self.seed, self.step, self.what)
    }
}

impl Error for Failure {}
