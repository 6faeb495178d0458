//! Tells what the slots' files would give of a stripe after a power cut. It uses the format, and nothing else of the engine.

use crate::base::lsn::{Lsn, SLOTS, Slot, SlotSet};
use crate::engine::format::erasure_code::CELL;
use crate::engine::format::file_name::FileName;
use crate::engine::format::stripe::{BUFFER, STRIPE, StripeHeader};
use crate::engine::format::superblock::Geometry;
use crate::engine::quorum::READ_QUORUM;
use crate::sim::file::{BlockHash, block_hash, hashed_len};
use crate::sim::world::Files;

/// The blocks of log that one stripe must keep.
#[derive(Clone)]
pub struct StripeBlocks {
    pub at: Lsn,
    pub geometry: Geometry,
    pub blocks: Vec<(Lsn, BlockHash)>,
}

/// A slot's fragment, with zeros for cells that are not durable.
struct DurableFragment {
    header: StripeHeader,
    bytes: Vec<u8>,
}

fn durable_fragment(files: &Files, slot: Slot, at: Lsn, geometry: &Geometry) -> Option<DurableFragment> {
    let (name, offset) = FileName::fragment_of(at, geometry.pg_size);
    let file = files.get(&name)?;
    let cell = |number: usize| {
        let offset = offset + (number * CELL) as u64;
        file.block(offset).filter(|_| file.is_durable(offset)).unwrap_or(&[0; CELL])
    };
    let header = StripeHeader::decode(cell(0), at, geometry.seed(), slot)?;
    let bytes = (0..=header.columns).map(cell).collect::<Vec<_>>().concat();
    Some(DurableFragment { header, bytes })
}

/// The header of the slot's fragment of the stripe that holds `at`, if all of its cells are durable and verify.
pub fn whole_fragment(files: &Files, slot: Slot, at: Lsn, geometry: &Geometry) -> Option<StripeHeader> {
    let DurableFragment { header, bytes } = durable_fragment(files, slot, at.floor(STRIPE), geometry)?;
    let mut cells = bytes.as_chunks().0.iter().enumerate();
    cells.all(|(number, cell)| header.verifies(slot, number, cell)).then_some(header)
}

impl StripeBlocks {
    /// Three of the `good` slots that do not give a block, and its address. With `changed`, only sets with this slot.
    pub fn first_lost(&self, files: &[Files], good: SlotSet, changed: Option<Slot>) -> Option<(SlotSet, Lsn)> {
        let copies: Vec<SlotSet> = self.blocks.iter().map(|(at, hash)| self.copies_of(files, *at, *hash)).collect();
        let fragments = Slot::ALL.map(|slot| durable_fragment(&files[slot.index()], slot, self.at, &self.geometry));
        let sets = (0..1u8 << SLOTS).map(|bits| Slot::ALL.into_iter().filter(|s| bits >> s.0 & 1 == 1).collect());
        let is_asked = |set: &SlotSet| set.and(good) == *set && changed.is_none_or(|slot| set.contains(slot));
        sets.filter(|set: &SlotSet| set.len() == READ_QUORUM).filter(is_asked).find_map(|set| {
            let uncopied = self.blocks.iter().zip(&copies).filter(|(_, on)| on.and(set) == SlotSet::NONE);
            let mut lost: Vec<&(Lsn, BlockHash)> = uncopied.map(|(block, _)| block).collect();
            let own = Slot::ALL.map(|slot| fragments[slot.index()].as_ref().filter(|_| set.contains(slot)));
            for fragment in own.iter().flatten() {
                lost.first()?;
                let mut input = vec![0; BUFFER];
                fragment.header.decode_all(&own.map(|fragment| Some(&fragment?.bytes[..])), &mut input);
                lost.retain(|(at, hash)| block_hash(&input[(*at - self.at) as usize..][..hashed_len(*hash)]) != *hash);
            }
            lost.first().map(|(at, _)| (set, *at))
        })
    }

    fn copies_of(&self, files: &[Files], at: Lsn, hash: BlockHash) -> SlotSet {
        let (name, offset) = FileName::segment_of(at, self.geometry.pg_size);
        let has =
            |slot: &Slot| files[slot.index()].get(&name).is_some_and(|f| f.is_durable(offset) && f.has(offset, hash));
        Slot::ALL.into_iter().filter(has).collect()
    }
}
