//! Tells from the events of a slot's directory that another program copies files into it.
//!
//! Writes cause no event, because the writer's own would slow down its commits. Nor does closing a segment prove
//! anything, because readers do that too. So this looks for what only a copying program does:
//!
//! | program | sign |
//! |---|---|
//! | `rsync`, Syncthing | a file is renamed over a segment or a superblock |
//! | `tar` | such a file is removed, and at once created again |
//! | `cp` | a claim is written, or the superblock of an earlier epoch appears |
//! | `rsync --inplace` | a segment is closed, and then its times are set |
//!
//! A false sign costs little: the slot leaves, and rejoins once its log has been read back.

use crate::engine::format::file_name::FileName;
use std::time::{Duration, Instant};

/// For this long after a sign, a segment that is closed counts as overwritten too. `cp` may come to it last.
const COPYING_MAX: Duration = Duration::from_secs(60);
/// Two events that are read within this time count as one step of a program.
const AT_ONCE: Duration = Duration::from_millis(500);

/// What has happened to a file of the slot.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum FileEvent {
    Created,
    Removed,
    RenamedTo,
    /// It was closed by a process that had opened it for writing.
    Closed,
    AttributesSet,
}

/// The recent events of one slot's directory.
#[derive(Clone, Copy, Default)]
pub struct OverwriteSigns {
    last: Option<(FileEvent, FileName, Instant)>,
    /// A claim that was created and is not closed yet.
    new_claim: Option<FileName>,
    signed_at: Option<Instant>,
    /// The slot has left and not rejoined yet. The writer closes its own files in between.
    pub is_away: bool,
}

impl OverwriteSigns {
    /// Records an event. True if it shows that the slot of the writer of `epoch` is being overwritten.
    pub fn note(&mut self, event: FileEvent, name: FileName, epoch: u64, now: Instant) -> bool {
        let last = self.last.replace((event, name, now));
        let follows = |before| last.is_some_and(|(e, n, at)| (e, n) == (before, name) && now - at < AT_ONCE);
        let is_log = name.pg().is_some();
        let is_needed = is_log || name == FileName::Epoch(epoch);
        let is_sign = match (event, name) {
            (FileEvent::Created, FileName::Claim(_)) => {
                self.new_claim = Some(name);
                false
            }
            (FileEvent::Closed, FileName::Claim(n)) => self.new_claim.take() != Some(name) && n <= epoch,
            (FileEvent::Created, FileName::Epoch(n)) if n < epoch => true,
            // The writer itself removes a file of fragments and creates it again, when the form of cold data changes.
            (FileEvent::Created, FileName::Cold(_)) => false,
            (FileEvent::Created, _) => is_needed && follows(FileEvent::Removed),
            (FileEvent::RenamedTo, _) => is_needed,
            (FileEvent::AttributesSet, _) => return is_log && follows(FileEvent::Closed),
            (FileEvent::Closed, _) => {
                let is_copying = self.signed_at.is_some_and(|at| now - at < COPYING_MAX);
                return is_log && is_copying && !self.is_away;
            }
            (FileEvent::Removed, _) => false,
        };
        if is_sign {
            self.signed_at = Some(now);
        }
        is_sign
    }
}

#[cfg(test)]
mod tests {
    use super::FileEvent::{AttributesSet, Closed, Created, Removed, RenamedTo};
    use super::*;

    const SEGMENT: FileName = FileName::Segment(0);
    const CLAIM: FileName = FileName::Claim(5);

    fn signs(events: &[(FileEvent, FileName)]) -> Vec<bool> {
        let (mut signs, now) = (OverwriteSigns::default(), crate::base::clock::now());
        events.iter().map(|(event, name)| signs.note(*event, *name, 5, now)).collect()
    }

    #[test]
    fn copying_programs_leave_signs() {
        assert_eq!(signs(&[(RenamedTo, SEGMENT)]), [true]);
        assert_eq!(signs(&[(Removed, SEGMENT), (Created, SEGMENT)]), [false, true]);
        assert_eq!(signs(&[(Closed, SEGMENT), (AttributesSet, SEGMENT)]), [false, true]);
        assert_eq!(signs(&[(Closed, CLAIM), (Closed, SEGMENT)]), [true, true]);
        assert_eq!(signs(&[(Created, FileName::Epoch(2)), (Closed, SEGMENT)]), [true, true]);
    }

    #[test]
    fn the_writer_readers_openers_and_chmod_leave_none() {
        let own = FileName::Epoch(5);
        for events in [
            &[(Closed, SEGMENT), (Closed, own), (Closed, SEGMENT)][..],
            &[(Created, CLAIM), (AttributesSet, CLAIM), (Closed, CLAIM), (Created, own)],
            &[(Created, SEGMENT), (AttributesSet, SEGMENT)],
            &[(Removed, FileName::Cold(0)), (Created, FileName::Cold(0)), (Closed, SEGMENT)],
            &[(AttributesSet, CLAIM), (AttributesSet, SEGMENT), (AttributesSet, own)],
        ] {
            assert!(!signs(events).contains(&true), "{events:?}");
        }
    }

    #[test]
    fn closed_segments_count_only_for_a_while_and_only_on_a_live_slot() {
        let (mut signs, now) = (OverwriteSigns::default(), crate::base::clock::now());
        assert!(signs.note(Closed, CLAIM, 5, now));
        assert!(!signs.note(Closed, SEGMENT, 5, now + COPYING_MAX));
        signs.is_away = true;
        assert!(!signs.note(Closed, SEGMENT, 5, now));
    }
}
