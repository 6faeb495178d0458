//! Finds unreadable log without a scrub. A gap only means that a slot may lack log, so this module reads the ranges in
//! which too many slots have gaps, to see whether they are really lost.

use crate::base::lsn::{Lsn, format};
use crate::engine::page::log_reader::LogReader;
use crate::engine::page::log_source::ReadFaults;
use crate::engine::reader::ReadOnlyVolume;
use crate::engine::repair::damage::held_by_too_few;
use crate::engine::repair::scheduler::part_at;
use crate::health::condition::{Condition, ConditionKind};
use crate::health::{Gap, SlotHealth};

/// To check whether a range of log is lost, a reader reads this many frames at its start, and also its last frame. This
/// many frames cover an entire stripe, which matters because part of a lost stripe may still be readable from a
/// surviving fragment.
const FIRST_FRAMES: usize = 10;
/// The maximum total number of frames that one search for unreadable log reads.
const FRAMES_MAX: usize = 32;

/// Reads groups from the slots alone, or also from a bucket.
type GroupRead = fn(&LogReader, Lsn, Lsn) -> Result<Vec<u8>, ReadFaults>;

impl ReadOnlyVolume {
    /// The `NoGoodCopy` condition, if some log cannot be read from any slot. Only the first call reads the slots.
    pub(super) fn lost_log(&self, slots: &[SlotHealth]) -> Option<Condition> {
        let at = (*self.lost_at.get_or_init(|| self.first_lost(slots)))?;
        let cause = format!("the log at LSN {at} cannot be read: too few slots have its copy or its fragment");
        Some(Condition::new(ConditionKind::NoGoodCopy, cause))
    }

    fn first_lost(&self, slots: &[SlotHealth]) -> Option<Lsn> {
        if self.recovered.survey.upstream().is_some() {
            // On a standby or a restored volume, log that the slots lack may still be in the bucket, so it is not
            // reported as lost. A restore raises its own conditions.
            return None;
        }
        let usable: Vec<&[Gap]> = slots.iter().filter(|slot| slot.fault.is_none()).map(|slot| &slot.gaps[..]).collect();
        let needed = self.recovered.survey.cold().present.number().max(1);
        let kept = self.recovered.kept();
        let frames = |range: Gap| {
            let at = |from| part_at(&kept, from, range.to, 1);
            let first = std::iter::successors(at(range.from), |part| at(part.to)).take(FIRST_FRAMES);
            first.chain(at(Lsn(range.to.0 - 1).floor(format::FRAME))).collect::<Vec<_>>()
        };
        let doubtful = held_by_too_few(&usable, needed.into(), self.settled);
        doubtful.into_iter().flat_map(frames).take(FRAMES_MAX).find_map(|part| {
            part.entries.iter().find_map(|entry| {
                self.unreadable_in(entry.begin.max(part.from), entry.end.min(part.to), LogReader::own_groups)
            })
        })
    }

    /// Reads the whole log, and returns the address of the first group that `read` does not find.
    #[cfg(feature = "backup")]
    pub fn first_unreadable(&self, read: GroupRead) -> Option<Lsn> {
        let end = self.recovered.log_end.end;
        self.recovered.kept().iter().find_map(|entry| self.unreadable_in(entry.begin, entry.end.min(end), read))
    }

    /// The address of the first unreadable group in `at..to`.
    fn unreadable_in(&self, mut at: Lsn, to: Lsn, read: GroupRead) -> Option<Lsn> {
        let reader = &self.reads.pages.reader;
        while at < to {
            match read(reader, at, to) {
                Ok(groups) => at = at + groups.len() as u64,
                // The group is not lost if a running writer has freed it since this reader opened the volume.
                Err(_) => return Some(at).filter(|at| !reader.newest_freed().holds(*at)),
            }
        }
        None
    }
}
