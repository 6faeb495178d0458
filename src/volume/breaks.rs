//! Records the *breaks* in a volume's history, which are rewinds and promotions. They matter to programs whose data
//! other systems replicate.

use super::Volume;
use crate::base::states::HistoryBreak;
use crate::engine::slot::side::stored_breaks;

impl Volume {
    /// The newest break of each kind with its number, oldest first. The numbers only increase, even across a rewind. So
    /// a program that stores the last number with its data can tell at startup whether that data was rewound.
    ///
    /// A break is recorded just after its event, so it can be missing after a crash or on full disks.
    /// [`history`](Volume::history) still shows such a rewind. Forks, clones and restored volumes begin without breaks.
    #[doc(hidden)]
    pub fn history_breaks(&self) -> Vec<(u64, HistoryBreak)> {
        self.handle.azs().map(|azs| stored_breaks::read(azs, self.handle.writer.geometry.volume)).unwrap_or_default()
    }

    /// Records a rewind or a promotion. Errors are ignored, because the event has already happened and must not appear
    /// to have failed.
    pub(crate) fn record_break(&self, kind: HistoryBreak) {
        if let Some(azs) = self.handle.azs() {
            let _ = stored_breaks::add(azs, self.handle.writer.geometry.volume, kind);
        }
    }
}
