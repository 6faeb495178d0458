//! The directories that hold the copies of a side file. Each read or write runs in all directories in parallel, so a
//! hung disk does not hold up the others.

use super::dir::{DiskDir, SideDir};
use super::successor::SuccessorCheck;
use crate::base::lsn::SlotSet;
use crate::engine::disk::disk_threads::{no_answer, on_disks};
use crate::engine::disk::short_timeout::AnswerDeadline;
use crate::error::OpenError;
use std::io;
use std::path::PathBuf;
use std::sync::Arc;

/// The error when a change succeeded in too few directories. It reports one of the failures.
#[derive(Debug)]
pub(crate) struct SideError {
    pub path: PathBuf,
    pub source: io::Error,
}

impl From<SideError> for OpenError {
    fn from(SideError { path, source }: SideError) -> OpenError {
        OpenError::Io { path, source }
    }
}

#[derive(Clone)]
enum SideLocation {
    /// The path of a directory with side files. The directory is opened again for each operation.
    Path(PathBuf),
    Open(Arc<dyn SideDir>),
}

/// How a call on side files waits for the directories to answer.
#[derive(Clone, Copy)]
enum Waiting {
    /// Waits for each directory as long as an open of the volume waits for a disk.
    Usual,
    /// Uses a long timeout, for changes that a user makes while the disks may be busy.
    Long,
    /// Runs the call on the calling thread, in one simulated directory after the other.
    #[cfg(test)]
    InTurn,
}

#[derive(Clone)]
pub(crate) struct SideDirs {
    /// The directories that hold the side file's copies. An entry is `None` if that directory is skipped.
    places: Vec<Option<SideLocation>>,
    /// The number of directories in which a change of a side file must succeed.
    needed: usize,
    /// If true, side files are changed only in directories that contain slots.
    needs_slots: bool,
    waiting: Waiting,
    writer: Option<Arc<SuccessorCheck>>,
}

impl SideDirs {
    fn new(paths: impl IntoIterator<Item = Option<PathBuf>>, needed: usize, waiting: Waiting) -> SideDirs {
        SideDirs {
            places: paths.into_iter().map(|path| path.map(SideLocation::Path)).collect(),
            needed,
            needs_slots: true,
            waiting,
            writer: None,
        }
    }

    /// The set of the AZ directories. A change of a side file must succeed in two.
    pub fn of_azs<'a>(azs: impl IntoIterator<Item = Option<&'a PathBuf>>) -> SideDirs {
        SideDirs::new(azs.into_iter().map(Option::<&PathBuf>::cloned), 2, Waiting::Usual)
    }

    /// The set of the six slot directories. A change of a side file must succeed in four.
    pub fn of_slots(slots: [PathBuf; 6]) -> SideDirs {
        SideDirs { needs_slots: false, ..SideDirs::new(slots.map(Some), 4, Waiting::Long) }
    }

    /// A set of arbitrary directories that hold slots or AZs. A change of a side file must succeed in at least one.
    pub fn of_any(paths: &[PathBuf]) -> SideDirs {
        SideDirs::new(paths.iter().cloned().map(Some), 1, Waiting::Long)
    }

    /// A set of simulated directories, which never hang.
    #[cfg(test)]
    pub fn simulated(dirs: impl IntoIterator<Item = Arc<dyn SideDir>>, needed: usize) -> SideDirs {
        let places = dirs.into_iter().map(|dir| Some(SideLocation::Open(dir))).collect();
        SideDirs { places, needed, needs_slots: false, waiting: Waiting::InTurn, writer: None }
    }

    /// Makes each change of a slot's record first check whether `writer` has been replaced.
    pub fn of_writer(self, writer: Option<Arc<SuccessorCheck>>) -> SideDirs {
        SideDirs { writer, ..self }
    }

    /// Waits for each directory only as long as an open of the volume does.
    pub fn waiting_as_usual(self) -> SideDirs {
        SideDirs { waiting: Waiting::Usual, ..self }
    }

    pub fn needing(self, needed: usize) -> SideDirs {
        SideDirs { needed, ..self }
    }

    /// A set with only the directories whose index `is_kept` accepts.
    pub fn only(&self, is_kept: impl Fn(usize) -> bool) -> SideDirs {
        let mut places = self.places.clone();
        for (i, place) in places.iter_mut().enumerate() {
            if place.is_some() && !is_kept(i) {
                *place = None;
            }
        }
        SideDirs { places, writer: self.writer.clone(), ..*self }
    }

    pub fn only_slots(&self, slots: SlotSet) -> SideDirs {
        self.only(|i| slots.iter().any(|slot| slot.index() == i))
    }

    /// The number of directories in this set, not counting absent ones.
    pub fn count(&self) -> usize {
        self.places.iter().flatten().count()
    }

    /// Runs `call` in each directory, and returns the answers in the order of the directories.
    pub fn each<T: Send + 'static>(
        &self,
        call: impl Fn(&Arc<dyn SideDir>) -> io::Result<T> + Send + Sync + 'static,
    ) -> Vec<io::Result<T>> {
        let places = self.places.clone();
        let writer = self.writer.clone();
        let run = move |i: usize| match &places[i] {
            Some(SideLocation::Path(path)) => call(&(Arc::new(DiskDir::open(path)?.of_writer(writer.clone())) as _)),
            Some(SideLocation::Open(dir)) => call(dir),
            None => Err(io::ErrorKind::NotFound.into()),
        };
        let deadline = match self.waiting {
            Waiting::Usual => AnswerDeadline::new(self.needed),
            Waiting::Long => AnswerDeadline::long(self.needed),
            #[cfg(test)]
            Waiting::InTurn => return (0..self.places.len()).map(run).collect(),
        };
        let paths = Vec::from_iter(self.places.iter().map(|place| place.as_ref().map(SideLocation::path)));
        let answers = on_disks(&paths, deadline, run, Result::is_ok);
        answers.into_iter().map(|answer| answer.unwrap_or_else(|| Err(no_answer()))).collect()
    }

    /// Runs `change` in each directory, and fails unless it succeeds in enough of them. Returns the results in the
    /// order of the directories.
    pub fn change<T: Send + 'static>(
        &self,
        change: impl Fn(&Arc<dyn SideDir>) -> io::Result<T> + Send + Sync + 'static,
    ) -> Result<Vec<Option<T>>, SideError> {
        let needs_slots = self.needs_slots;
        let answers =
            self.each(
                move |dir| {
                    if needs_slots && !dir.has_slots() { Err(io::ErrorKind::NotFound.into()) } else { change(dir) }
                },
            );
        if answers.iter().flatten().count() >= self.needed {
            return Ok(answers.into_iter().map(Result::ok).collect());
        }
        let failures = answers
            .into_iter()
            .zip(&self.places)
            .filter_map(|(answer, place)| Some(SideError { path: place.as_ref()?.path(), source: answer.err()? }));
        // Among the failures, prefer to report a busy lock, because it may be free at the next attempt.
        let failure = failures.min_by_key(|failure| failure.source.kind() != io::ErrorKind::WouldBlock);
        Err(failure.unwrap_or_else(|| self.error(io::ErrorKind::TimedOut.into())))
    }

    /// An error that concerns all directories. It names the first.
    pub fn error(&self, source: io::Error) -> SideError {
        SideError { path: self.places.iter().flatten().next().map(SideLocation::path).unwrap_or_default(), source }
    }

    /// Runs `change` in each directory, and returns the directories in which it succeeded. They stay open, so any locks
    /// that `change` took are kept.
    pub fn after(
        &self,
        change: impl Fn(&dyn SideDir) -> io::Result<()> + Send + Sync + 'static,
    ) -> Result<SideDirs, SideError> {
        let changed = self.change(move |dir| {
            change(&**dir)?;
            Ok(SideLocation::Open(dir.clone()))
        })?;
        Ok(SideDirs { places: changed, writer: self.writer.clone(), ..*self })
    }
}

impl SideLocation {
    fn path(&self) -> PathBuf {
        match self {
            SideLocation::Path(path) => path.clone(),
            SideLocation::Open(dir) => dir.path().into(),
        }
    }
}
