//! Reads log from a bucket when no slot has it. A volume has this fallback while it is restored from a bucket (its
//! *upstream*), and if it has a backup.

use crate::base::locks::Mutex;
use crate::base::lsn::Lsn;
use crate::bucket::Bucket;
use crate::config::options::Options;
use crate::engine::remote::RemoteResult;
use crate::engine::remote::calls::Calls;
use crate::engine::remote::log::{self, RemoteLog};
use crate::engine::remote::objects::LINEAGES;
use crate::error::{MOVED, RemoteError};
use crate::health::Upstream;
use std::sync::{Arc, OnceLock};
use uuid::Uuid;

/// The positions in `BucketFallback::logs` of the bucket from which the volume is restored, and of the volume's own
/// backup.
const UPSTREAM: usize = 0;
const BACKUP: usize = 1;

#[derive(Default)]
pub struct BucketFallback {
    /// The bucket from which the volume is restored, if the options name it, and the bucket of the volume's own backup.
    given: Mutex<Option<Bucket>>,
    backup: Option<Bucket>,
    upstream: Mutex<Option<Upstream>>,
    /// The identity of the volume's log.
    log_id: OnceLock<Uuid>,
    /// The log from which the volume is restored, and the log of its own backup. Each is opened on first use.
    logs: [Mutex<Option<Arc<RemoteLog>>>; 2],
}

impl BucketFallback {
    pub fn new(options: &Options) -> Arc<BucketFallback> {
        let backup = options.backup.as_ref().map(|backup| backup.bucket.clone());
        Arc::new(BucketFallback { given: options.upstream.clone().into(), backup, ..BucketFallback::default() })
    }

    /// A fallback that is the only source of log, for a reader without slots.
    #[cfg(feature = "backup")]
    pub fn of(log: &Arc<RemoteLog>) -> Arc<BucketFallback> {
        let logs = [Mutex::default(), Mutex::new(Some(log.clone()))];
        Arc::new(BucketFallback { backup: Some(log.calls.0.clone()), logs, ..BucketFallback::default() })
    }

    /// Sets the upstream (the bucket from which the volume is restored) to the one that the newest superblock names.
    pub fn set_upstream(&self, upstream: Option<&Upstream>, log_id: Uuid) {
        self.log_id.get_or_init(|| log_id);
        let mut own = self.upstream.lock();
        if own.as_ref() != upstream {
            *own = upstream.cloned();
        }
    }

    /// The URL of the bucket in `Options::upstream`, if it differs from the URL in `upstream` and that bucket has the
    /// volume's log.
    pub fn moved_to(&self, upstream: &Upstream) -> Option<String> {
        let url = self.given.lock().as_ref()?.own_url();
        // Ignore an error in opening the bucket's log. It is reported when a read needs that bucket.
        (!url.is_empty() && url != upstream.url && matches!(self.log(UPSTREAM, Lsn::NONE), Ok(Some(_)))).then_some(url)
    }

    /// Makes `bucket` the one from which the volume is restored. Fails unless it has the same log as the previous one.
    #[cfg(feature = "backup")]
    pub fn move_to(&self, bucket: Bucket) -> RemoteResult<()> {
        let Some(upstream) = self.upstream.lock().clone() else { return Ok(()) };
        let log = self.upstream_log(&Calls(bucket.clone()), &upstream, Lsn::NONE)?;
        *self.given.lock() = Some(bucket);
        *self.logs[UPSTREAM].lock() = Some(Arc::new(log));
        Ok(())
    }

    /// Opens the log from which the volume is being restored. A damaged log is accepted if its readable part extends
    /// beyond `at`.
    fn upstream_log(&self, calls: &Calls, upstream: &Upstream, at: Lsn) -> RemoteResult<RemoteLog> {
        let lineage = log::lineage_with_term(calls, upstream.term).map_err(|e| explain(calls, e))?;
        if self.log_id.get().is_some_and(|own| *own != lineage.geometry.log) {
            return Err(RemoteError::Moved { bucket: calls.name() });
        }
        // Accept damage above `at`, because the loss of later log does not affect a volume that was restored to an
        // earlier state.
        match RemoteLog::of(calls, lineage.clone()) {
            Err(e) if e.is_damage() => {
                let (log, _) = RemoteLog::rescue(calls, lineage)?;
                if at < log.end() { Ok(log) } else { Err(e) }
            }
            opened => opened,
        }
    }

    /// Returns an error if the volume is being restored from a directory that has lost the backup. Other object stores
    /// are not checked, because that needs credentials and may be slow.
    #[cfg(feature = "backup")]
    pub fn loss_in_directory(&self) -> Option<RemoteError> {
        let upstream = self.upstream.lock().clone()?;
        let given = self.given.lock().clone();
        let url = given.as_ref().map_or_else(|| upstream.url.clone(), Bucket::own_url);
        if !url.starts_with("file:") {
            return None;
        }
        let bucket = match given {
            Some(given) => Ok(given),
            None => bucket_of(&upstream),
        };
        let error = bucket.and_then(|bucket| self.upstream_log(&Calls(bucket), &upstream, Lsn::NONE)).err();
        error.filter(|e| e.is_damage() || matches!(e, RemoteError::Moved { .. }))
    }

    pub fn has_upstream(&self) -> bool {
        self.upstream.lock().is_some()
    }

    /// The error to report when the bucket from which the volume is restored lacks log that it should have, for example
    /// because it is an older copy.
    pub fn missing_log_error(&self) -> Option<RemoteError> {
        let cached = self.logs[UPSTREAM].lock();
        let log = cached.as_ref()?;
        if self.has_upstream() { Some(RemoteError::Moved { bucket: log.calls.name() }) } else { None }
    }

    pub fn exists(&self) -> bool {
        self.backup.is_some() || self.has_upstream()
    }

    /// The log in the bucket from which the volume is restored ([`UPSTREAM`]), or in its own backup ([`BACKUP`]). The
    /// log is reopened if it ends at or below `at`.
    fn log(&self, which: usize, at: Lsn) -> RemoteResult<Option<Arc<RemoteLog>>> {
        // Release the lock on `upstream` first, because `missing_log_error` takes the two locks in the other order.
        let upstream = self.upstream.lock().clone();
        let mut log = self.logs[which].lock();
        if log.as_ref().is_none_or(|log| log.end() <= at) {
            let known = log.as_ref().map(|log| log.calls.0.clone());
            *log = match (which, upstream, &self.backup) {
                (UPSTREAM, Some(upstream), _) => {
                    let given = self.given.lock().clone();
                    let bucket = match given.or(known) {
                        Some(bucket) => bucket,
                        None => bucket_of(&upstream)?,
                    };
                    Some(Arc::new(self.upstream_log(&Calls(bucket), &upstream, at)?))
                }
                (BACKUP, _, Some(backup)) => Some(Arc::new(RemoteLog::open(&Calls(backup.clone()))?)),
                _ => None,
            };
        }
        Ok(log.clone())
    }

    /// Calls `read` with the log from which the volume is restored, and then with the log of its own backup. Returns
    /// the first value found, or else the first error.
    pub fn first_answer<T>(
        &self,
        at: Lsn,
        read: impl Fn(&RemoteLog) -> RemoteResult<Option<T>>,
    ) -> RemoteResult<Option<T>> {
        let mut result = Ok(None);
        for which in 0..self.logs.len() {
            let answer = match self.log(which, at) {
                Ok(Some(log)) if which == UPSTREAM => read(&log).map_err(|e| explain(&log.calls, e)),
                Ok(Some(log)) => read(&log),
                Ok(None) => Ok(None),
                Err(e) => Err(e),
            };
            match answer {
                Ok(None) => (),
                Err(e) => {
                    // If the bucket seems to have moved, drop its cached log, because a writer may set a new URL for
                    // the bucket.
                    self.logs[which].lock().take_if(|_| matches!(e, RemoteError::Moved { .. }));
                    if result.is_ok() {
                        result = Err(e);
                    }
                }
                found => return found,
            }
        }
        result
    }

    /// Returns [`RemoteLog::frame`] from the first of the two buckets that has any group in the range.
    pub fn frame(&self, from: Lsn, to: Lsn, until: Lsn) -> RemoteResult<Option<Vec<u8>>> {
        self.first_answer(from, |log| {
            Ok(Some(log.frame(from, to, until)?).filter(|frame| frame.iter().any(|byte| *byte != 0)))
        })
    }

    /// Frees the log objects that were read ahead.
    pub fn clear_cache(&self) {
        for log in self.logs.iter().filter_map(|log| log.lock().clone()) {
            log.clear_object_cache();
        }
    }
}

/// Adds advice to an error of the bucket from which the volume is restored, in case that bucket has moved.
fn explain(calls: &Calls, error: RemoteError) -> RemoteError {
    match error {
        RemoteError::Lost { bucket, .. } if log::highest(calls, LINEAGES) == Ok(0) => RemoteError::Moved { bucket },
        RemoteError::Unavailable { bucket, call, why } => {
            let why = format!("{why}; part of the volume is still there: make it reachable, or {MOVED}").into();
            RemoteError::Unavailable { bucket, call, why }
        }
        other => other,
    }
}

fn bucket_of(upstream: &Upstream) -> RemoteResult<Bucket> {
    if upstream.url.is_empty() {
        let why = "part of the volume is still in a bucket that has no URL; specify it with `Options::upstream` or `--upstream`";
        return Err(RemoteError::Url(why.into()));
    }
    Bucket::url(&upstream.url)
}

impl std::fmt::Debug for BucketFallback {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("BucketFallback").finish_non_exhaustive()
    }
}
