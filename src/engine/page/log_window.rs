//! The last frames of the log that a reader of many small records has come to.

use crate::base::lsn::{Lsn, format};
use crate::engine::page::log_reader::{LogReader, OwnedRecord};
use crate::engine::remote::fallback::BucketFallback;
use std::collections::VecDeque;
use std::sync::Arc;

/// The most frames that are kept.
const FRAMES_MAX: usize = 4;
/// A frame is read whole once two records lie this close together.
const CLOSE: u64 = 64 << 10;

#[derive(Default)]
pub struct LogWindow {
    frames: VecDeque<KeptFrame>,
    /// The record that was asked for last.
    last: Lsn,
    /// The buckets, once frames have come from them.
    buckets: Option<Arc<BucketFallback>>,
}

struct KeptFrame {
    at: Lsn,
    /// Empty if it could not be read.
    bytes: Vec<u8>,
    was_fetched: bool,
}

impl KeptFrame {
    fn record(&self, reader: &LogReader, lsn: Lsn) -> Option<OwnedRecord> {
        reader.check(self.bytes.get((lsn - self.at) as usize..)?, lsn).ok()
    }
}

impl LogWindow {
    /// The record at `lsn`, if its frame is worth reading and has a good copy on the slot that was asked, or only in a
    /// bucket.
    pub fn record(&mut self, reader: &LogReader, lsn: Lsn) -> Option<OwnedRecord> {
        let at = lsn.floor(format::FRAME);
        let is_close = std::mem::replace(&mut self.last, lsn).0.abs_diff(lsn.0) <= CLOSE;
        if is_close && self.frames.iter().all(|frame| frame.at != at) {
            let mut bytes = self.frames.remove(FRAMES_MAX - 1).map_or(Vec::new(), |oldest| oldest.bytes);
            reader.source.lookup().read_frame(at, &mut bytes);
            self.frames.push_front(KeptFrame { at, bytes, was_fetched: false });
        }
        let frame = self.frames.iter_mut().find(|frame| frame.at == at)?;
        frame.record(reader, lsn).or_else(|| {
            let buckets = (!frame.was_fetched).then(|| reader.only_source_of(lsn))??;
            frame.was_fetched = true;
            let end = at + format::FRAME;
            // The read of the single record tells of an error.
            frame.bytes = self.buckets.insert(buckets.clone()).frame(at, end, end).ok()??;
            frame.record(reader, lsn)
        })
    }
}

impl Drop for LogWindow {
    fn drop(&mut self) {
        self.buckets.iter().for_each(|buckets| buckets.rest());
    }
}
