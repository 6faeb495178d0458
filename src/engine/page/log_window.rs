//! A small cache of whole log frames, for a reader that visits many small records close together.

use crate::base::lsn::{Lsn, format};
use crate::engine::page::log_reader::{LogReader, OwnedRecord};
use crate::engine::remote::fallback::BucketFallback;
use std::collections::VecDeque;
use std::sync::Arc;

/// The maximum number of log frames that a `LogWindow` caches.
const FRAMES_MAX: usize = 4;
/// An entire frame is read and cached once two successively requested records lie at most this many bytes apart.
const CLOSE: u64 = 64 << 10;

#[derive(Default)]
pub struct LogWindow {
    frames: VecDeque<KeptFrame>,
    /// The address of the last record that was requested.
    last: Lsn,
    /// The fallback bucket, once a frame has been requested from it.
    buckets: Option<Arc<BucketFallback>>,
}

struct KeptFrame {
    at: Lsn,
    /// The frame's bytes; empty if it could not be read.
    bytes: Vec<u8>,
    was_fetched: bool,
}

impl KeptFrame {
    fn record(&self, reader: &LogReader, lsn: Lsn) -> Option<OwnedRecord> {
        reader.check(self.bytes.get((lsn - self.at) as usize..)?, lsn).ok()
    }
}

impl LogWindow {
    /// Returns the record at `lsn` if its frame is cached, or if it is worth reading the whole frame. Tries only one
    /// slot, or the bucket if the record exists only there. If the result is `None`, the caller reads the record by
    /// itself.
    pub fn record(&mut self, reader: &LogReader, lsn: Lsn) -> Option<OwnedRecord> {
        let at = lsn.floor(format::FRAME);
        let is_close = std::mem::replace(&mut self.last, lsn).0.abs_diff(lsn.0) <= CLOSE;
        if is_close && self.frames.iter().all(|frame| frame.at != at) {
            let mut bytes = self.frames.remove(FRAMES_MAX - 1).map_or(Vec::new(), |oldest| oldest.bytes);
            reader.source.lookup().read_frame(at, &mut bytes);
            self.frames.push_front(KeptFrame { at, bytes, was_fetched: false });
        }
        let frame = self.frames.iter_mut().find(|frame| frame.at == at)?;
        if let Some(record) = frame.record(reader, lsn) {
            return Some(record);
        }
        if frame.was_fetched {
            return None;
        }
        let buckets = reader.only_source_of(lsn)?;
        frame.was_fetched = true;
        let end = at + format::FRAME;
        // Ignore errors: the caller's read of the single record will report them.
        frame.bytes = self.buckets.insert(buckets.clone()).frame(at, end, end).ok()??;
        frame.record(reader, lsn)
    }
}

impl Drop for LogWindow {
    fn drop(&mut self) {
        if let Some(buckets) = &self.buckets {
            buckets.clear_cache();
        }
    }
}
