//! The floor: how fast these disks take and return the same bytes for a program that does nothing else.
//!
//! It writes one file in each slot's AZ directory with direct I/O: through io_uring if the volume uses it, and otherwise with
//! threads.

mod group_commit;
mod log;
pub mod reads;
mod threads;
#[cfg(feature = "io-uring")]
mod uring;

use crate::cli_error::CliError;
use crate::dev::bench::pages::PATCH;
use crate::dev::bench::timings::{Timings, run_threads};
use crate::dev::random::Xorshift;
use crate::input::volume_path::VolumePath;
use group_commit::GroupCommit;
use log::{Backend, FloorFiles, FloorLog, QUORUM, SPACE, WRITE_MAX};
use rustix::fs::{FallocateFlags, Mode, OFlags};
use rustix::io::Errno;
use std::collections::VecDeque;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Instant;

/// The floor of commits, in files beside the slots of a volume. Each round has one measurement.
pub struct Floor {
    log: FloorLog,
    files: Arc<FloorFiles>,
    is_zeroed: bool,
    _directories: RemovedOnDrop,
}

struct RemovedOnDrop(Vec<PathBuf>);

impl Drop for RemovedOnDrop {
    fn drop(&mut self) {
        for dir in &self.0 {
            // The next benchmark removes what is left.
            let _ = std::fs::remove_dir_all(dir);
        }
    }
}

impl Floor {
    pub fn create(volume: &VolumePath, block: u32, uring: bool) -> Result<Floor, CliError> {
        let mut directories = RemovedOnDrop(Vec::new());
        let mut fds = Vec::new();
        for (i, slot) in volume.slots().iter().enumerate() {
            let Some(az) = slot.parent().filter(|az| az.is_dir()) else { continue };
            remove_leftovers(az);
            let dir = az.join(format!("bench-{}-{i}", std::process::id()));
            let failed = |e: io::Error| {
                CliError::new(format!("{}: {e}; the benchmark needs some space next to the copies", dir.display()))
            };
            std::fs::create_dir(&dir).map_err(failed)?;
            directories.0.push(dir.clone());
            let flags = OFlags::RDWR | OFlags::CREATE | OFlags::CLOEXEC;
            let open = |flags| rustix::fs::open(dir.join("floor"), flags, Mode::from(0o600));
            // On older kernels tmpfs has no direct I/O. The volume does without it there, too.
            fds.push(open(flags | OFlags::DIRECT).or_else(|_| open(flags)).map_err(|e| failed(e.into()))?);
        }
        if fds.len() < QUORUM {
            return Err(CliError::new("fewer than four copies are reachable: mount the missing disk"));
        }
        let failed = |e: io::Error| CliError::new(format!("cannot start the I/O of the benchmark: {e}"));
        let files = Arc::new(FloorFiles::new(fds, |bytes| Xorshift::new(5).fill(bytes)).map_err(failed)?);
        let log = FloorLog::new(backend(&files, uring).map_err(failed)?, files.fds.len(), block.into());
        for fd in &files.fds {
            match rustix::fs::fallocate(fd, FallocateFlags::empty(), 0, SPACE + WRITE_MAX) {
                Ok(()) | Err(Errno::OPNOTSUPP) => (),
                Err(e) => return Err(no_space(&e.into())),
            }
        }
        Ok(Floor { log, files, is_zeroed: false, _directories: directories })
    }

    /// Prepares a round: waits for all writes, and zeroes the files if it is the first. Its time must not count.
    pub fn start_round(&mut self) -> Result<(), CliError> {
        self.log.clear().map_err(CliError::new)?;
        if !self.is_zeroed {
            self.files.fds.iter().try_for_each(|fd| log::zero(fd, 0)).map_err(|e| no_space(&e))?;
            self.is_zeroed = true;
        }
        Ok(())
    }

    /// One thread keeps `in_flight` payloads of `bytes` in flight.
    pub fn pipelined(
        &mut self,
        in_flight: usize,
        bytes: u64,
        until: Instant,
        timings: &mut Timings,
    ) -> Result<(), CliError> {
        let mut submitted = 0;
        // The end of each payload in flight, and the time of its submission.
        let mut started = VecDeque::new();
        loop {
            if Instant::now() < until && !is_full(&self.log) {
                while started.len() < in_flight {
                    submitted += bytes;
                    started.push_back((submitted, Instant::now()));
                }
            }
            if started.is_empty() {
                return Ok(());
            }
            let durable = self.log.advance(submitted).map_err(CliError::new)?;
            while let Some((_, start)) = started.pop_front_if(|(end, _)| *end <= durable) {
                timings.record(start);
            }
        }
    }

    /// Each of `threads` threads commits one payload of [`PATCH`] bytes after the other.
    pub fn concurrent(&mut self, threads: u64, until: Instant, timings: &mut Timings) -> Result<(), CliError> {
        let shared = GroupCommit::new(&mut self.log);
        run_threads(threads, timings, |_, timings| {
            while Instant::now() < until && !shared.log.try_lock().is_some_and(|log| is_full(&log)) {
                let start = Instant::now();
                shared.wait(shared.submit(PATCH as u64)).map_err(CliError::new)?;
                timings.record(start);
            }
            Ok(())
        })
    }
}

fn backend(files: &Arc<FloorFiles>, uring: bool) -> io::Result<Box<dyn Backend>> {
    Ok(match uring {
        #[cfg(feature = "io-uring")]
        true => Box::new(uring::FloorRing::new(files.clone())?),
        _ => Box::new(threads::Threads::new(files)?),
    })
}

/// Whether the space of this round is used up.
fn is_full(log: &FloorLog) -> bool {
    log.tail() + WRITE_MAX > SPACE
}

fn no_space(cause: &io::Error) -> CliError {
    let hint = "free 400 MiB on the disks of the volume";
    CliError::new(format!("cannot allocate space for the benchmark: {cause}; {hint}"))
}

/// Removes the files of a benchmark that was killed from an AZ's directory.
fn remove_leftovers(az: &Path) {
    for path in std::fs::read_dir(az).into_iter().flatten().flatten().map(|entry| entry.path()) {
        let suffix = path.file_name().and_then(|name| name.to_str()).and_then(|name| name.strip_prefix("bench-"));
        let pid = suffix.and_then(|suffix| suffix.split('-').next()?.parse::<u32>().ok());
        if pid.is_some_and(|pid| !Path::new(&format!("/proc/{pid}")).exists()) {
            let _ = std::fs::remove_dir_all(&path);
        }
    }
}
