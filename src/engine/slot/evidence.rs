//! Reads one slot's evidence of the volume's history, from its newest superblock and the last epoch's groups.

use crate::base::bugs::seeded_bug;
use crate::base::lsn::{Lsn, format};
use crate::engine::disk::SlotDir;
use crate::engine::format::file_name::FileName;
use crate::engine::format::group;
use crate::engine::format::superblock::{Geometry, Superblock};
use crate::engine::quorum::branches::SlotEvidence;
use crate::engine::quorum::epochs::{EpochEntry, EpochHistory};
use crate::engine::slot::read_around::read_or_empty;
use crate::error::SlotFault;
use std::collections::BTreeMap;

/// For each epoch, the lowest end LSN that any of the epoch histories gives it.
pub type EpochEnds = BTreeMap<u64, Lsn>;

/// The end LSN of each epoch that has ended in any of the `histories`.
pub fn ends<'a>(histories: impl IntoIterator<Item = &'a EpochHistory>) -> EpochEnds {
    let mut ends = EpochEnds::new();
    for entry in histories.into_iter().flat_map(|h| h.entries()).filter(|e| e.end != Lsn::MAX) {
        ends.entry(entry.epoch).and_modify(|end| *end = entry.end.min(*end)).or_insert(entry.end);
    }
    ends
}

/// Reads what a slot's files show about the volume's history. `newest` is the slot's newest superblock. `ends` gives
/// the recorded end LSN of each epoch. The log beyond each such end is searched too, because groups there may have been
/// durable.
pub fn read(dir: &dyn SlotDir, newest: &Superblock, ends: &EpochEnds) -> SlotEvidence {
    let geometry = newest.geometry;
    let has_group = |entry: &EpochEntry, at: Lsn| {
        let (name, offset) = FileName::segment_of(at, geometry.pg_size);
        let bytes = read_or_empty(dir, name, offset, geometry.block() as usize).unwrap_or_default();
        group::decode_header(&bytes, at, geometry.seed()).is_ok_and(|h| h.epoch == entry.epoch)
    };
    // To find out whether the slot has log of an epoch, also look at the edges of its gaps: a slot that has rejoined
    // may lack the epoch's first group.
    let own_gaps = newest.gaps.iter().filter(|(slot, _)| *slot == newest.slot).flat_map(|(_, gap)| [gap.from, gap.to]);
    let gap_ends: Vec<Lsn> = own_gaps.collect();
    let wrote_something = |entry: &EpochEntry| {
        let inner = gap_ends.iter().copied().filter(|at| entry.begin < *at && *at < entry.end);
        [entry.begin].into_iter().chain(inner).any(|at| has_group(entry, at))
    };
    SlotEvidence::new(newest.number, newest.history.clone(), dir.epochs_listed(), |entry| {
        let known = match newest.clean {
            Some(end) if entry.end == Lsn::MAX => Some(end).filter(|end| *end > entry.begin),
            // A superblock refers to a manifest only once that manifest is below the VDL. So the log up to the manifest
            // was durable.
            _ if newest.manifest >= entry.begin => Some(newest.manifest),
            _ => wrote_something(entry).then_some(entry.begin),
        };
        let end = ends.get(&entry.epoch);
        let beyond = end.map(|end| known_beyond(dir, &geometry, entry.epoch, *end)).filter(|vdl| !vdl.is_none());
        known.max(beyond)
    })
}

/// The fault of a slot that has diverged from `history`, given its newest superblock. None if the slot may rejoin.
pub fn divergence(dir: &dyn SlotDir, newest: &Superblock, history: &EpochHistory) -> Option<SlotFault> {
    let has_diverged = read(dir, newest, &ends([history])).has_diverged_from(history);
    seeded_bug!(ApartRejoins: has_diverged = false);
    has_diverged.then(|| SlotFault::Apart { epoch: newest.number, volume: history.last().epoch })
}

/// The highest VDL that is recorded in the slot's groups of `epoch` beyond `end`. The search covers only the LAL plus
/// the maximum size of an MTR. That is enough, because the VDL stored in a record never trails the record's own LSN by
/// more.
fn known_beyond(dir: &dyn SlotDir, geometry: &Geometry, epoch: u64, end: Lsn) -> Lsn {
    let mut at = end.ceil(geometry.group_alignment());
    let mut highest = Lsn::NONE;
    let until = end.0.saturating_add(format::LAL + format::MTR_MAX);
    while at.0 < until {
        let (name, offset) = FileName::segment_of(at, geometry.pg_size);
        let frame_rest = (format::FRAME - at.0 % format::FRAME) as usize;
        let bytes = read_or_empty(dir, name, offset, frame_rest).unwrap_or_default();
        let mut pos = 0;
        let mut found = false;
        while pos < bytes.len() {
            match group::verify(&bytes[pos..], at + pos as u64, geometry.seed(), |_| ()) {
                Ok(sum) if sum.header.epoch == epoch => {
                    found = true;
                    highest = highest.max(sum.vdl);
                    pos += sum.header.len as usize;
                }
                _ => pos += geometry.group_alignment() as usize,
            }
        }
        if !found || highest > end {
            break;
        }
        at = at + frame_rest as u64;
    }
    highest
}
