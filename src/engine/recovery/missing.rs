//! Finds the log that each slot's files lack when a volume is opened. Files may have vanished while it was closed.

use crate::base::lsn::{SLOTS, Slot, SlotSet};
use crate::engine::disk::Fleet;
use crate::engine::recovery::recover::Recovered;
use crate::engine::slot::missing;
use crate::health::Gap;

/// The gaps of each of `slots`; `None` for a slot that did not answer. After a crash, the last epoch's log above the
/// redo point is not examined, because the next writer compares it on all slots.
pub fn missing<F: Fleet>(fleet: &F, recovered: &Recovered, slots: SlotSet) -> [Option<Vec<Gap>>; SLOTS] {
    let kept = recovered.kept();
    let geometry = recovered.survey.geometry;
    let end = recovered.log_end.end;
    let last_writes = recovered.named.1.max(recovered.history.last().begin);
    let end = if recovered.clean { end } else { end.min(last_writes) };
    let cold = recovered.survey.cold();
    let is_trusted =
        |slot: &Slot| recovered.survey.files(*slot).and_then(|f| f.newest()).is_some_and(|own| cold.trusts(own.cold));
    let coded = Slot::ALL.map(|slot| Some(slot).filter(is_trusted));
    fleet
        .each(slots, move |slot, dir| missing::missing(dir, &kept, end, &geometry, coded[slot.index()]))
        .map(|answer| answer?.ok())
}

/// Like [`missing`], but for an opener, which must list every possible gap. A slot that did not answer gets the entire
/// log as its gap.
pub fn possibly_missing<F: Fleet>(fleet: &F, recovered: &Recovered, slots: SlotSet) -> [Vec<Gap>; SLOTS] {
    let everything = Gap { from: recovered.history.entries()[0].begin, to: recovered.log_end.end };
    missing(fleet, recovered, slots).map(|gaps| gaps.unwrap_or_else(|| vec![everything]))
}
