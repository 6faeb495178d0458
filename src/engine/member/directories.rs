//! Finds the writer from the file names in the volume's directories, and notices when those names change.

use crate::engine::disk::Fleet;
use crate::engine::disk::short_timeout::with_short_timeout;
use crate::engine::member::Membership;
use crate::engine::slot::lock_files::highest_in;
use crate::engine::slot::placement::{Azs, each_az};
use crate::engine::slot::superblock_io::highest_claim;
use crate::error::OpenError;
use crate::os::Interest;
use crate::os::watch::Watcher;
use std::path::{Path, PathBuf};
use std::sync::Arc;

pub(super) struct Directories {
    /// The watcher of the directories; `None` if the kernel does not report changes.
    pub events: Option<Arc<Watcher>>,
    /// One lock per AZ, held while a check accesses that AZ, so that threads do not pile up on a hung disk.
    az_locks: Arc<[crate::base::locks::Mutex<()>; 3]>,
}

/// The writer, as found in the directories: the process that holds the lock file with the highest epoch.
pub(super) struct FoundWriter {
    pub epoch: u64,
    pub address: String,
    pub has_control_socket: bool,
    /// The AZs in which the writer holds its lock file.
    pub azs: Vec<PathBuf>,
}

impl Directories {
    pub fn new() -> Directories {
        let events = Watcher::new().ok().filter(|watcher| watcher.descriptor().is_some()).map(Arc::new);
        Directories { events, az_locks: Arc::default() }
    }

    /// Whether a file was created or removed, or a lock file was closed, since the last call.
    pub fn have_changed(&self) -> bool {
        let mut has_changed = false;
        if let Some(events) = &self.events {
            events.read(|_| has_changed = true);
        }
        has_changed
    }

    /// Finds the highest claim and the writer. Each directory is watched before its locks are read, and a check that
    /// follows a change is repeated, so that no change is missed.
    ///
    /// A writer takes its locks before it claims, so they are read after the claims. A claim without a writer then means that
    /// its writer has ended, and not that it is about to commit.
    pub fn check(&self, m: &Membership) -> (u64, Option<FoundWriter>) {
        let events = self.events.clone();
        let az_locks = self.az_locks.clone();
        let paths = m.azs.paths.clone();
        let is_ours = |az: usize| m.follower.claimable.iter().any(|slot| m.azs.paths.az_of(slot) == az);
        let free = [0, 1, 2].map(|az| (is_ours(az) && !az_locks[az].is_locked()).then(|| &m.azs.paths[az]));
        let in_az = move |az: &Path| {
            let i = paths.iter().position(|path| path == az)?;
            let _lock = az_locks[i].lock();
            let slots = Vec::from_iter(paths.slots_in(i).iter().map(|slot| paths.slot(slot)));
            let of_slots = slots.iter().map(|slot| (slot.as_path(), Interest::Entries));
            for (path, interest) in [(az, Interest::EntriesAndWrites)].into_iter().chain(of_slots) {
                // If a directory is missing now, a later check starts watching it for changes.
                if let Some(events) = &events {
                    let _ = events.add(path, interest);
                }
            }
            highest_in(az).map(|(epoch, text)| (epoch, text, az.to_path_buf()))
        };
        let claims = with_short_timeout(|| {
            m.workers.each(m.follower.claimable, |_, dir| {
                // Reopen the slot's directory: it may have been replaced, and removed files keep their space while they
                // are open.
                dir.reopen();
                highest_claim(dir)
            })
        });
        let locks: Vec<_> = with_short_timeout(|| each_az(free, in_az)).0.into_iter().flatten().flatten().collect();
        let writer =
            locks.iter().max_by_key(|(epoch, text, _)| (*epoch, text.is_some())).map(|(epoch, text, _)| FoundWriter {
                epoch: *epoch,
                address: text.as_ref().map(|text| text.address.clone()).unwrap_or_default(),
                has_control_socket: text.as_ref().is_none_or(|text| text.takes_requests),
                azs: locks.iter().filter(|lock| lock.0 == *epoch).map(|lock| lock.2.clone()).collect(),
            });
        (claims.into_iter().flatten().flatten().max().unwrap_or(0), writer)
    }
}

/// Fails unless this process may write in two AZs.
pub(super) fn check_writable(azs: &Azs) -> Result<(), OpenError> {
    let check = |az: &Path| {
        let allowed = rustix::fs::access(az, rustix::fs::Access::WRITE_OK);
        allowed.map_err(|e| OpenError::Io { path: az.into(), source: e.into() })
    };
    let (answers, _) = with_short_timeout(|| each_az(azs.present(), check));
    answers.into_iter().flatten().filter(Result::is_err).nth(azs.paths.len() - 2).unwrap_or(Ok(()))
}
