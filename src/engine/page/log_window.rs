//! The last frames of the log that a reader of many small records has come to.

use crate::engine::page::log_reader::{LogReader, OwnedRecord};
use crate::lsn::{Lsn, format};
use std::collections::VecDeque;

/// The most frames that are kept.
const FRAMES_MAX: usize = 4;
/// A frame is read whole once two records lie this close together.
const CLOSE: u64 = 64 << 10;

#[derive(Default)]
pub struct LogWindow {
    /// Each with its address. One that could not be read has no bytes.
    frames: VecDeque<(Lsn, Vec<u8>)>,
    /// The record that was asked for last.
    last: Lsn,
}

impl LogWindow {
    /// The record at `lsn`, if its frame is worth reading and has a good copy on the slot that was asked.
    pub fn record(&mut self, reader: &LogReader, lsn: Lsn) -> Option<OwnedRecord> {
        let frame = Lsn(lsn.0 - lsn.0 % format::FRAME);
        let is_close = std::mem::replace(&mut self.last, lsn).0.abs_diff(lsn.0) <= CLOSE;
        if is_close && self.frames.iter().all(|(at, _)| *at != frame) {
            let mut bytes = self.frames.remove(FRAMES_MAX - 1).map_or(Vec::new(), |(_, oldest)| oldest);
            reader.read_frame(frame, &mut bytes);
            self.frames.push_front((frame, bytes));
        }
        let (_, bytes) = self.frames.iter().find(|(at, _)| *at == frame)?;
        reader.check(bytes.get((lsn - frame) as usize..)?, lsn).ok()
    }
}
