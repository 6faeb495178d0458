//! Checks the fragments of one stripe for `verify`: verifies each cell, decodes the stripe, encodes it again, and
//! compares the result with the fragments.

use crate::base::lsn::{Lsn, SLOTS, Slot, SlotSet};
use crate::engine::disk::Fleet;
use crate::engine::format::erasure_code::CELL;
use crate::engine::format::file_name::FileName;
use crate::engine::format::group;
use crate::engine::slot::cold::assembly::{SolvedStripe, StripeAssembly, StripeSpec, WrongCells};
use crate::engine::slot::cold::jobs::read_fragment;
use crate::health::verification::{Difference, DifferenceKind};

pub struct CheckedFragments {
    solved: SolvedStripe,
    /// The slots whose fragments are intact.
    pub intact: SlotSet,
    /// The fault of the fragment of each slot whose fragment is not intact.
    faults: [Option<(DifferenceKind, String)>; SLOTS],
    pub bytes_read: u64,
}

impl CheckedFragments {
    /// Reads and checks a stripe's fragments. None if no slot has a fragment with a valid header.
    pub fn read(fleet: &impl Fleet, slots: SlotSet, spec: &StripeSpec) -> Option<CheckedFragments> {
        let own = spec.clone();
        let answers = fleet.each(slots, move |_, dir| read_fragment(dir, &own));
        let mut assembly = StripeAssembly::new(spec.clone());
        let mut bytes_read = 0;
        let mut has_header = false;
        for (slot, answer) in Slot::ALL.into_iter().zip(answers) {
            let bytes = answer.and_then(Result::ok).unwrap_or_default();
            bytes_read += bytes.len() as u64;
            has_header |= assembly.add_fragment(slot, bytes);
        }
        if !has_header {
            return None;
        }
        let solved = assembly.solve(false).ok()?;
        let faults = Slot::ALL.map(|slot| fault_of(slot, &assembly, &solved));
        let intact = slots.iter().filter(|slot| faults[slot.index()].is_none()).collect();
        Some(CheckedFragments { solved, intact, faults, bytes_read })
    }

    /// The group of `epoch` at `at`, if it could be decoded.
    pub fn group(&self, at: Lsn, epoch: u64) -> Option<&[u8]> {
        let bytes = &self.solved.input[(at - self.solved.spec.at) as usize..];
        let header = group::verify(bytes, at, self.solved.spec.geometry.seed(), |_| ()).ok()?.header;
        (header.epoch == epoch).then(|| &bytes[..header.len as usize])
    }

    /// The `Difference` to report when a group cannot be read from a slot's full copy, nor decoded with its fragment.
    pub fn difference(&self, slot: Slot, lsn: Lsn, end: Lsn) -> Difference {
        let too_few_others = || (DifferenceKind::Missing, "its fragment is valid, but too few others are".into());
        let (kind, what) = self.faults[slot.index()].clone().unwrap_or_else(too_few_others);
        let file = FileName::fragment_of(lsn, self.solved.spec.geometry.pg_size).0.to_string();
        Difference { slot, file, lsn, end, kind, page: None, what, unfinished: false }
    }
}

fn fault_of(slot: Slot, assembly: &StripeAssembly, solved: &SolvedStripe) -> Option<(DifferenceKind, String)> {
    let Some(bytes) = assembly.fragment(slot) else {
        return Some((DifferenceKind::Missing, "the slot has neither a copy nor its fragment".into()));
    };
    let Some(header) = assembly.header_on(slot) else {
        return Some((DifferenceKind::Damaged, "the header of its fragment fails verification".into()));
    };
    let cells = 1 + header.columns;
    let read = bytes.as_chunks::<CELL>().0;
    if read.len() < cells {
        return Some((DifferenceKind::Missing, "its fragment is truncated".into()));
    }
    let bad = (0..cells).filter(|number| !header.verifies(slot, *number, &read[*number])).count();
    if bad > 0 {
        return Some((DifferenceKind::Damaged, format!("its fragment fails verification in {bad} of {cells} cells")));
    }
    let mut wrong = WrongCells::default();
    if let Some(coded) = &solved.coded {
        coded.compare(slot, 0..cells, bytes, &mut wrong);
    }
    let differs = wrong != WrongCells::default() || solved.spec.code.is_some_and(|code| code != header.code);
    differs.then(|| (DifferenceKind::Differs, "its fragment is valid, but does not match those of other slots".into()))
}
