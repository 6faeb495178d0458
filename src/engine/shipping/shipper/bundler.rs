//! Writes a [bundle](crate::engine::remote::bundle) whenever an upload completes a range with many small log objects.

use crate::base::lsn::Lsn;
use crate::engine::remote::RemoteResult;
use crate::engine::remote::bundle::{Bundle, BundleRange, MEMBER_BYTES_MAX, MEMBERS_MIN};
use crate::engine::remote::log::RemoteLog;
use crate::engine::remote::log_object::LogObject;
use crate::engine::remote::objects::Span;
use crate::engine::remote::ownership::BucketOwner;
use crate::engine::shipping::cutter::CutLogObject;
use crate::health::panics;
use std::sync::Arc;
use std::thread::JoinHandle;

#[derive(Default)]
pub struct Bundler {
    /// The log that this shipper has uploaded without a break. Earlier log objects must be read from the bucket.
    uploaded: (Lsn, Lsn),
    /// The small log objects of that log that lie in a range which is not complete yet.
    small: Vec<Arc<LogObject>>,
    /// Bundles are written in threads of their own, so that they delay no upload.
    threads: Vec<JoinHandle<()>>,
}

impl Bundler {
    pub fn uploaded(&mut self, owner: &BucketOwner, object: &CutLogObject) {
        let (from, end) = (object.header.name.from, object.header.position.end);
        if self.uploaded.1 != from {
            self.uploaded.0 = from;
            self.small.clear();
        }
        self.uploaded.1 = end;
        if object.bytes.len() as u64 <= MEMBER_BYTES_MAX {
            self.small
                .push(Arc::new(LogObject { header: Arc::new(object.header.clone()), bytes: object.bytes.clone() }));
        }
        let block = owner.lineage.geometry.block();
        let known_from = self.uploaded.0;
        for range in BundleRange::around(from, block).filter(|range| range.to <= end) {
            let own = self.small[self.count_below(range.from)..].to_vec();
            if own.len() < MEMBERS_MIN && known_from <= range.from {
                continue;
            }
            let first = owner.lineage.first();
            let mut log = RemoteLog::before_term(&owner.calls, owner.lineage.clone());
            log.spans.push(Span { term: first.term, from: first.from, to: from });
            // Ignore errors: without the bundle a restore only makes more requests, and the next upload reports a
            // bucket that fails.
            let work = move || drop(write(&log, range, known_from, own));
            self.threads.retain(|thread| !thread.is_finished());
            self.threads.extend(panics::spawn("quorate-bundle", None, work));
        }
        let largest = BundleRange::around(end, block).next();
        self.small.drain(..self.count_below(largest.map_or(end, |range| range.from)));
    }

    fn count_below(&self, at: Lsn) -> usize {
        self.small.partition_point(|object| object.header.name.from < at)
    }

    /// Waits for the bundles that are being written.
    pub fn finish(&mut self) {
        // A thread's panic has already been recorded as a condition.
        self.threads.drain(..).for_each(|thread| drop(thread.join()));
    }
}

/// Writes the bundle of `range`. `own` has its log objects from `known_from` on, and `log` has the earlier ones.
fn write(log: &RemoteLog, range: BundleRange, known_from: Lsn, mut own: Vec<Arc<LogObject>>) -> RemoteResult<()> {
    let earlier = log.small_objects(range.from, known_from)?;
    if earlier.len() + own.len() < MEMBERS_MIN {
        return Ok(());
    }
    for at in earlier {
        own.push(log.object_or_copy_at(at, known_from)?);
    }
    let (name, bytes) = (range.name(), Bundle::encode(log.lineage.geometry.log, &own));
    if !log.calls.create(&name, &bytes)? {
        // An abandoned branch has used the same addresses.
        log.calls.remove(std::slice::from_ref(&name))?;
        log.calls.create(&name, &bytes)?;
    }
    Ok(())
}
