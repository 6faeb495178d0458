//! Before a standby gives up its state for one that it cannot reach by applying log, it downloads all log that it lacks
//! to a temporary file. A bucket that is damaged or lost meanwhile then leaves the standby with its old state.

use crate::base::locks::Mutex;
use crate::base::lsn::Lsn;
use crate::bucket::ObjectStore;
use crate::engine::remote::calls::Calls;
use crate::engine::remote::log::RemoteLog;
use crate::engine::shipping::BackupResult;
use crate::engine::shipping::mirror::MirrorTarget;
use crate::engine::slot::placement::{Azs, each_az, in_time};
use crate::error::{ErrorKind, OpenError};
use crate::os;
use std::collections::HashMap;
use std::fs::File;
use std::io;
use std::ops::Range;
use std::os::unix::fs::FileExt;
use std::path::PathBuf;
use std::sync::Arc;

/// An object store that reads the downloaded objects from the file, and all others from the bucket.
struct Downloads {
    bucket: Arc<dyn ObjectStore>,
    az: PathBuf,
    file: Arc<File>,
    /// The place of each downloaded object in the file.
    places: Mutex<HashMap<String, Range<u64>>>,
}

impl Downloads {
    fn on_file<T: Send + 'static>(
        &self,
        call: impl FnOnce(&File) -> io::Result<T> + Send + 'static,
    ) -> Result<T, OpenError> {
        let file = self.file.clone();
        in_time(&self.az, move |az| call(&file).map_err(|source| OpenError::Io { path: az.into(), source }))
    }
}

impl ObjectStore for Downloads {
    fn create(&self, name: &str, bytes: &[u8]) -> io::Result<bool> {
        self.bucket.create(name, bytes)
    }

    fn read(&self, name: &str, range: Range<u64>) -> io::Result<Option<Vec<u8>>> {
        let Some(place) = self.places.lock().get(name).cloned() else { return self.bucket.read(name, range) };
        let len = place.end - place.start;
        let mut bytes = vec![0; range.end.min(len).saturating_sub(range.start) as usize];
        let read = move |file: &File| file.read_exact_at(&mut bytes, place.start + range.start).map(|()| bytes);
        self.on_file(read).map(Some).map_err(io::Error::other)
    }

    fn list(&self, prefix: &str, after: &str, limit: usize) -> io::Result<Vec<(String, u64)>> {
        self.bucket.list(prefix, after, limit)
    }

    fn remove(&self, names: &[String]) -> io::Result<()> {
        self.bucket.remove(names)
    }
}

/// Downloads and verifies the log of `target` from the address `from` on. Returns a log that reads it locally.
pub fn download(log: &RemoteLog, target: &MirrorTarget, from: Lsn, azs: &Azs) -> BackupResult<RemoteLog> {
    let (files, _) = each_az(azs.present(), |az| {
        let file = os::file::unnamed_in(az).ok()?;
        let space = rustix::fs::fstatvfs(&file).ok()?;
        Some((space.f_bavail.saturating_mul(space.f_frsize), az.to_path_buf(), file))
    });
    let no_file = || OpenError::of_kind(ErrorKind::Unavailable, "no directory of the standby accepts a new file");
    let (_, az, file) = files.into_iter().flatten().flatten().max_by_key(|(free, ..)| *free).ok_or_else(no_file)?;
    let bucket = log.calls.0.store().clone();
    let downloads = Arc::new(Downloads { bucket, az, file: Arc::new(file), places: Mutex::default() });
    let mut local = RemoteLog::before_term(&Calls(log.calls.0.through(downloads.clone())), log.lineage.clone());
    local.spans.clone_from(&log.spans);
    local.head.clone_from(&log.head);
    let mut at = from;
    let mut len = 0;
    for range in target.freed.kept(&target.history).into_iter().filter(|range| range.begin < range.end) {
        at = at.max(range.begin);
        let end = range.end.min(target.end).min(local.end());
        while at < end {
            let object = local.object_or_copy_at(at, end)?;
            for group in &object.header.groups {
                local.verify(&object.header, group.at, &object.group(group), |_| ())?;
            }
            let place = len..len + object.bytes.len() as u64;
            let name = object.header.name.to_string();
            at = object.header.position.end;
            downloads.on_file(move |file| file.write_all_at(&object.bytes, len))?;
            len = place.end;
            downloads.places.lock().insert(name, place);
        }
    }
    Ok(local)
}
