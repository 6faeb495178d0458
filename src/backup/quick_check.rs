//! The quick check of a backup: reads the headers of many log objects in parallel, and verifies a sample in full.

use crate::backup::check::{Checked, check_log_object};
use crate::base::lsn::Lsn;
use crate::engine::remote::log::RemoteLog;
use crate::engine::shipping::BackupResult;
use std::sync::OnceLock;
use std::sync::atomic::{AtomicUsize, Ordering};

/// One log object in this many is read in full.
const SAMPLE_EVERY: u32 = 100;
/// The maximum number of log objects in one call of [`check`], and of concurrent requests.
const BATCH_MAX: usize = 4096;
const THREADS: usize = 48;

/// Checks the next log objects from `at` on, up to `until` at most. Returns the end of the last one.
pub fn check(log: &RemoteLog, mut at: Lsn, until: Lsn, checked: &mut Checked) -> BackupResult<Lsn> {
    let objects = log.list_objects(at, until, BATCH_MAX)?;
    let results: Vec<OnceLock<_>> = objects.iter().map(|_| OnceLock::new()).collect();
    let next = AtomicUsize::new(0);
    let work = || {
        loop {
            let index = next.fetch_add(1, Ordering::Relaxed);
            let Some((from, len)) = objects.get(index) else { return };
            if results[index].get_or_init(|| check_one(log, *from, *len)).is_err() {
                next.store(objects.len(), Ordering::Relaxed);
            }
        }
    };
    std::thread::scope(|scope| {
        for _ in 1..THREADS.min(objects.len()) {
            // The work of a thread that does not start is left to the others.
            drop(std::thread::Builder::new().name("quorate-verify".into()).spawn_scoped(scope, work));
        }
        work();
    });
    for ((from, _), result) in objects.iter().zip(results) {
        // Stop at a gap. The next call begins there, and reports the missing log object.
        if *from != at {
            break;
        }
        let Some(result) = result.into_inner() else { break };
        let (end, own) = result?;
        checked.pieces += own.pieces;
        checked.bytes += own.bytes;
        at = end;
    }
    Ok(at)
}

/// Checks the log object that contains `at`, and that is listed with `len` bytes. Returns its end.
fn check_one(log: &RemoteLog, at: Lsn, len: u64) -> BackupResult<(Lsn, Checked)> {
    let mut checked = Checked::default();
    if getrandom::u32().unwrap_or(0).is_multiple_of(SAMPLE_EVERY) {
        return check_log_object(log, at, at, &mut checked).map(|end| (end, checked));
    }
    let header = log.header_at(at)?;
    log.check_length(&header, len)?;
    Ok((header.position.end, Checked { pieces: 1, bytes: 0 }))
}
