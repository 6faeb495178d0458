//! Evaluates the slots' answers to a step of an open: finds the slots that succeeded, retries on full disks, and builds
//! the error if too few succeeded.

use crate::base::lsn::{SLOTS, Slot, SlotSet};
use crate::engine::disk::limits::is_out_of_space;
use crate::engine::disk::{self, Fleet, SlotDir};
use crate::engine::quorum::WRITE_QUORUM;
use crate::engine::recovery::survey::Survey;
use crate::engine::slot::reserve;
use crate::error::{OpenError, SlotFaults};
use std::io;

/// One answer per slot; none for a slot that was not asked.
pub type Answers<T> = [Option<io::Result<T>>; SLOTS];

pub fn succeeded<T>(answers: &Answers<T>) -> SlotSet {
    Slot::ALL.into_iter().filter(|s| matches!(answers[s.index()], Some(Ok(_)))).collect()
}

/// Runs `call` on `slots`; it must succeed on four of them. If full disks prevent that, the slots release their
/// reserved space, and the call is retried on the full ones. Slots that succeeded release their reserves too, because
/// two slots share a disk.
pub fn each_with_reserve<F: Fleet>(
    fleet: &F,
    slots: SlotSet,
    call: impl Fn(Slot, &dyn SlotDir) -> io::Result<()> + Clone + Send + Sync + 'static,
) -> Answers<()> {
    let mut answers = fleet.each(slots, call.clone());
    let is_full = |slot: &Slot| matches!(&answers[slot.index()], Some(Err(e)) if is_out_of_space(e));
    let (done, full): (SlotSet, SlotSet) = (succeeded(&answers), slots.iter().filter(is_full).collect());
    if done.len() < WRITE_QUORUM && done.len() + full.len() >= WRITE_QUORUM {
        // Ignore errors: if a slot cannot give up its reserve, the retried call fails and reports that.
        fleet.each(done.union(full), |_, dir| reserve::give_up(dir));
        let mut retried = fleet.each(full, call);
        for slot in full.iter() {
            answers[slot.index()] = retried[slot.index()].take();
        }
    }
    answers
}

/// The error for a step of opening the volume that succeeded on too few slots. It names the fault of each slot that
/// failed. For a slot that was not asked, it names the fault found when the superblocks were read.
pub fn too_few<T>(what: &str, answers: Answers<T>, survey: Option<&Survey>) -> OpenError {
    let mut faults = survey.map(|s| s.faults().0).unwrap_or_default();
    for (slot, answer) in Slot::ALL.into_iter().zip(answers) {
        if let Some(Err(e)) = answer {
            faults.retain(|(s, _)| *s != slot);
            faults.push((slot, disk::fault_of(e)));
        }
    }
    faults.sort_by_key(|(slot, _)| *slot);
    OpenError::Quorum { what: what.into(), slots: SlotFaults(faults) }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::engine::format::file_name::FileName;
    use crate::engine::slot::sequential::SequentialSlots;

    #[test]
    fn all_reserves_go_only_if_that_can_make_a_quorum() {
        // The numbers of full slots and of failed ones, whether the reserves stay, and the slots that succeed.
        for (full, failed, stay, done) in [(2, 0, true, 4), (3, 0, false, 6), (1, 2, false, 4), (1, 3, true, 2)] {
            let slots = SequentialSlots::in_memory();
            slots.0.iter().flatten().for_each(|dir| dir.create_new(FileName::Reserve).unwrap());
            let answers = each_with_reserve(&slots, SlotSet::ALL, move |slot: Slot, dir| match slot.index() {
                i if i < full && dir.list()?.contains(&FileName::Reserve) => Err(io::ErrorKind::StorageFull.into()),
                i if (full..full + failed).contains(&i) => Err(io::ErrorKind::NotFound.into()),
                _ => Ok(()),
            });
            assert_eq!(succeeded(&answers).len(), done, "{full} full, {failed} failed");
            assert_eq!(
                slots.dir(Slot(5)).list().unwrap().contains(&FileName::Reserve),
                stay,
                "{full} full, {failed} failed"
            );
        }
    }
}
