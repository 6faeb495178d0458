//! The breaks in a volume's history, for programs whose data other systems follow.

use super::Volume;
use crate::base::states::HistoryBreak;
use crate::engine::slot::side::break_files;

impl Volume {
    /// The newest break of each kind, oldest first. Their numbers only increase, even across a rewind. So a program that
    /// stores the last number with its data can tell at startup whether that data was rewound.
    ///
    /// A break is recorded just after its event, so a crash or full disks can leave it out. [`history`](Volume::history) has such
    /// a rewind, too. Forks, clones and restored volumes begin without breaks.
    pub fn history_breaks(&self) -> Vec<(u64, HistoryBreak)> {
        self.handle.azs().map(|azs| break_files::read(azs, self.handle.writer.geometry.volume)).unwrap_or_default()
    }

    /// The event has happened, so a failure must not look as if it had not.
    pub(crate) fn record_break(&self, kind: HistoryBreak) {
        let _ = self.handle.azs().map(|azs| break_files::add(azs, self.handle.writer.geometry.volume, kind));
    }
}
