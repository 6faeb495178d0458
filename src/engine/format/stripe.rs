//! A stripe is 8 MiB of the log's addresses, kept as six fragments. This file encodes and decodes them.
//!
//! | term | |
//! |---|---|
//! | input | the stripe's groups at their offsets, and zeros elsewhere |
//! | dense bytes | the input without the zeros at the end of each 4 KiB. In a *flat* stripe nothing is left out |
//! | fragment | a header and a row of cells. The data fragments, one after the other, hold the dense bytes |
//! | cell | 4,092 bytes and their checksum |
//! | column | the cells of one number in all fragments |
//!
//! A fragment depends on the input alone, so every process and release makes the same bytes.

use crate::base::bugs::seeded_bug;
use crate::base::cold::Cold;
use crate::base::lsn::{Lsn, SLOTS, Slot, SlotSet};
use crate::engine::format::erasure_code::{CELL, CellBytes, ErasureCode, Factors, combine};
use std::ops::Range;
use std::sync::Arc;

/// The length of a stripe in log addresses. A stripe begins at a multiple of this length.
pub const STRIPE: u64 = 8 << 20;
/// The length of a buffer for a stripe's log, with or without the trailing zeros of its blocks.
pub const BUFFER: usize = StripeHeader::BUFFER;
/// The length of the longest fragment.
pub const FRAGMENT_MAX: usize = (1 + (STRIPE as usize).div_ceil(2 * PAYLOAD)) * CELL;
/// A cell's bytes before its checksum.
pub const PAYLOAD: usize = CELL - 4;

/// A block's trailing zeros are not stored. They are omitted in units of this many bytes.
const UNIT: usize = 32;
const ZEROS: CellBytes = [0; CELL];
/// The slot that stores each fragment of stripe 0. The order puts the data fragments in different AZs. Each later
/// stripe shifts all fragments by one more slot.
const SLOT_ORDER: [u64; SLOTS] = [0, 2, 4, 1, 3, 5];

const MAGIC: &[u8; 8] = b"QUORCOLD";
const CODE_AT: usize = 16;
const DIGEST_AT: usize = 20;
const LENGTHS_AT: usize = 64;

/// The header that is stored in the first cell of each fragment.
pub type StripeHeader = SizedHeader<{ STRIPE as usize / CELL }>;

/// The header of a stripe of `BLOCKS` times 4 KiB. Only fuzzing uses a size other than that of [`StripeHeader`].
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct SizedHeader<const BLOCKS: usize> {
    pub at: Lsn,
    pub code: ErasureCode,
    /// The seed of the log's checksums.
    seed: u32,
    /// The checksum of the stripe's log bytes before erasure coding.
    digest: u32,
    /// For each 4 KiB of the stripe's log, its length without trailing zeros, in `UNIT`s. `None` if the stripe is
    /// *flat*: stored with all its zeros.
    lengths: Option<Arc<[u8; BLOCKS]>>,
    pub columns: usize,
}

/// A *run* of cells: a contiguous range within one data fragment. It holds *dense bytes*: log without the trailing
/// zeros of each 4 KiB.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct CellRun {
    pub fragment: usize,
    pub columns: Range<usize>,
    /// The range's byte offsets within the concatenated payloads of the cells in `columns`.
    pub bytes: Range<usize>,
}

impl CellRun {
    /// The byte range that the cells of `columns` occupy in each fragment.
    pub fn cells(&self) -> Range<usize> {
        (1 + self.columns.start) * CELL..(1 + self.columns.end) * CELL
    }

    /// Appends the stripe's bytes in this range to `dense`. They are copied from the data fragment's `cells` without
    /// checking the checksums.
    pub fn extract(&self, cells: &[u8], dense: &mut Vec<u8>) {
        for (i, cell) in cells.as_chunks::<CELL>().0.iter().enumerate() {
            let [from, to] = [self.bytes.start, self.bytes.end].map(|n| n.saturating_sub(i * PAYLOAD).min(PAYLOAD));
            dense.extend_from_slice(&cell[from..to]);
        }
    }
}

/// The damage found while decoding cells.
#[derive(Default, Debug)]
pub struct CellFaults {
    /// The columns that cannot be decoded, because too few of their cells verify.
    pub lost: Vec<usize>,
    /// The slots on which a needed cell failed verification.
    pub bad: SlotSet,
}

impl<const BLOCKS: usize> SizedHeader<BLOCKS> {
    /// The number of log bytes in a stripe.
    pub const LEN: usize = BLOCKS * CELL;
    /// The length of a buffer for one stripe's log. It is longer than the stripe, because the last cells reach beyond
    /// it.
    pub const BUFFER: usize = Self::LEN + 4 * CELL;
    const FLAT: [u8; BLOCKS] = [(CELL / UNIT) as u8; BLOCKS];

    /// Computes the header of the stripe at `at` from the stripe's log bytes, `input`.
    pub fn of(at: Lsn, code: ErasureCode, seed: u32, input: &[u8]) -> Self {
        let input = &input[..Self::LEN];
        let mut lengths = [0; BLOCKS];
        for (length, block) in lengths.iter_mut().zip(input.chunks(CELL)).filter(|(_, block)| **block != ZEROS) {
            *length = units_of(block);
        }
        let saves_little = bytes_of(&lengths) > input.len() / 16 * 15;
        Self::new(at, code, seed, crc32fast::hash(input), if saves_little { &Self::FLAT } else { &lengths })
    }

    fn new(at: Lsn, code: ErasureCode, seed: u32, digest: u32, lengths: &[u8; BLOCKS]) -> Self {
        let columns = bytes_of(lengths).div_ceil(code.data() * PAYLOAD);
        Self { at, code, seed, digest, lengths: (*lengths != Self::FLAT).then(|| Arc::new(*lengths)), columns }
    }

    /// A placeholder header for a flat stripe (one stored with all its zeros). It locates bytes, but cannot verify
    /// cells.
    pub fn of_flat(at: Lsn, code: ErasureCode) -> Self {
        let columns = Self::LEN.div_ceil(code.data() * PAYLOAD);
        Self { at, code, seed: 0, digest: 0, lengths: None, columns }
    }

    /// The header at the beginning of `bytes`, if it is that of this slot's fragment of the stripe at `at`.
    pub fn decode(bytes: &[u8], at: Lsn, seed: u32, slot: Slot) -> Option<Self> {
        let cell: &CellBytes = bytes.first_chunk().filter(|cell| cell.starts_with(MAGIC))?;
        let code = Cold::from_number(cell[CODE_AT].into())?.code()?;
        let digest = u32::from_le_bytes(*cell[DIGEST_AT..].first_chunk()?);
        let lengths = cell[LENGTHS_AT..].first_chunk().filter(|lengths| lengths.iter().all(|n| *n <= Self::FLAT[0]))?;
        let header = Self::new(at, code, seed, digest, lengths);
        let mut expected = ZEROS;
        header.encode_cell(slot, 0, &[], &mut expected);
        (expected == *cell).then_some(header)
    }

    pub fn is_flat(&self) -> bool {
        self.lengths.is_none()
    }

    /// Whether the fragments with this header were made from the log in `input`.
    pub fn is_of(&self, input: &[u8]) -> bool {
        crc32fast::hash(&input[..Self::LEN]) == self.digest
    }

    /// The length of each fragment, in bytes.
    pub fn fragment_len(&self) -> usize {
        (1 + self.columns) * CELL
    }

    pub fn slot_of(&self, fragment: usize) -> Slot {
        slot_of(self.at, fragment)
    }

    fn fragment_on(&self, slot: Slot) -> usize {
        (0..SLOTS).take_while(|fragment| self.slot_of(*fragment) != slot).count()
    }

    /// Writes a cell of a slot's fragment. Cell 0 is the header. `dense` has [`Self::BUFFER`] bytes, and ends in zeros.
    pub fn encode_cell(&self, slot: Slot, number: usize, dense: &[u8], out: &mut CellBytes) {
        let fragment = self.fragment_on(slot);
        let data = |i: usize| {
            let from = (i * self.columns + number - 1) * PAYLOAD;
            dense.get(from..).and_then(<[u8]>::first_chunk).unwrap_or(&ZEROS)
        };
        if number == 0 {
            *out = ZEROS;
            out[..MAGIC.len()].copy_from_slice(MAGIC);
            out[MAGIC.len()..CODE_AT].copy_from_slice(&self.at.0.to_le_bytes());
            out[CODE_AT] = self.code.data() as u8;
            out[DIGEST_AT..][..4].copy_from_slice(&self.digest.to_le_bytes());
            out[LENGTHS_AT..][..BLOCKS].copy_from_slice(self.lengths.as_deref().unwrap_or(&Self::FLAT));
        } else if fragment < self.code.data() {
            *out = *data(fragment);
        } else {
            combine(self.code.encoding(fragment), &[0, 1, 2].map(data)[..self.code.data()], out);
        }
        let checksum = self.checksum(fragment, number, out);
        out[PAYLOAD..].copy_from_slice(&checksum);
    }

    /// Encodes the stripe's log `input` into its six fragments, one per slot.
    #[cfg(any(test, feature = "fuzzing"))]
    pub fn encode_all(&self, input: &[u8]) -> [Vec<u8>; SLOTS] {
        let mut dense = vec![0; Self::BUFFER];
        self.condense(input, &mut dense);
        Slot::ALL.map(|slot| {
            let mut cells = vec![ZEROS; 1 + self.columns];
            for (number, cell) in cells.iter_mut().enumerate() {
                self.encode_cell(slot, number, &dense, cell);
            }
            cells.concat()
        })
    }

    fn checksum(&self, fragment: usize, number: usize, cell: &CellBytes) -> [u8; 4] {
        let mut place = [0; 16];
        place[..8].copy_from_slice(&self.at.0.to_le_bytes());
        place[8..12].copy_from_slice(&self.digest.to_le_bytes());
        place[12..14].copy_from_slice(&[self.code.data() as u8, fragment as u8]);
        place[14..].copy_from_slice(&(number as u16).to_le_bytes());
        let mut crc = crc32fast::Hasher::new_with_initial(self.seed);
        crc.update(&place);
        crc.update(&cell[..PAYLOAD]);
        crc.finalize().to_le_bytes()
    }

    pub fn verifies(&self, slot: Slot, number: usize, cell: &CellBytes) -> bool {
        cell[PAYLOAD..] == self.checksum(self.fragment_on(slot), number, cell)
    }

    /// Decodes the payloads of a run's columns, each from any cells that verify. `cells` holds these columns for each
    /// slot that was read. The bytes of lost columns in `out` are left unchanged.
    pub fn decode_run(&self, run: &CellRun, cells: &[Option<&[u8]>; SLOTS], out: &mut [u8]) -> CellFaults {
        let mut faults = CellFaults::default();
        let mut last: (Vec<usize>, Factors) = Default::default();
        let mut decoded = ZEROS;
        for (i, out) in out.chunks_mut(PAYLOAD).take(run.columns.len()).enumerate() {
            let column = run.columns.start + i;
            let mut good = |fragment: usize| {
                let slot = self.slot_of(fragment);
                let found = cells[slot.index()]?.as_chunks::<CELL>().0.get(i);
                let cell = found.filter(|cell| self.verifies(slot, column + 1, cell));
                seeded_bug!(ParityUnverified: cell = if fragment < self.code.data() { cell } else { found });
                if cell.is_none() {
                    faults.bad.insert(slot);
                }
                Some((fragment, cell?))
            };
            if let Some((_, cell)) = good(run.fragment) {
                out.copy_from_slice(&cell[..PAYLOAD]);
                continue;
            }
            let others = (0..SLOTS).filter(|fragment| *fragment != run.fragment);
            let (numbers, sources): (Vec<usize>, Vec<&CellBytes>) =
                others.filter_map(good).take(self.code.data()).unzip();
            if sources.len() < self.code.data() {
                faults.lost.push(column);
                continue;
            }
            if numbers != last.0 {
                last.1 = self.code.decoding(run.fragment, &numbers);
                last.0 = numbers;
            }
            combine(last.1, &sources, &mut decoded);
            out.copy_from_slice(&decoded[..PAYLOAD]);
        }
        faults
    }

    /// Decodes the stripe's log from whole fragments into `buffer`, which must be zeroed. Returns the lost columns,
    /// sorted.
    pub fn decode_all(&self, fragments: &[Option<&[u8]>; SLOTS], buffer: &mut [u8]) -> Vec<usize> {
        let cells = fragments.map(|fragment| fragment?.get(CELL..));
        let len = self.columns * PAYLOAD;
        let mut lost = Vec::new();
        for fragment in 0..self.code.data() {
            let run = CellRun { fragment, columns: 0..self.columns, bytes: 0..len };
            lost.extend(self.decode_run(&run, &cells, &mut buffer[fragment * len..][..len]).lost);
        }
        self.expand(0..Self::LEN, buffer);
        lost.sort_unstable();
        lost.dedup();
        lost
    }

    /// Converts an offset in the stripe's log to the offset that results when the trailing zeros of each 4 KiB are
    /// omitted.
    fn dense_offset(&self, offset: usize) -> usize {
        let Some(lengths) = &self.lengths else { return offset };
        let (before, rest) = lengths.split_at(offset / CELL);
        bytes_of(before) + rest.first().map_or(0, |length| (usize::from(*length) * UNIT).min(offset % CELL))
    }

    /// Maps a byte range of the stripe's log to the ranges of cells that hold it in the data fragments.
    pub fn runs(&self, range: Range<usize>) -> impl Iterator<Item = CellRun> + use<BLOCKS> {
        let dense = [range.start, range.end].map(|offset| self.dense_offset(offset));
        let len = self.columns * PAYLOAD;
        (0..self.code.data()).filter_map(move |fragment| {
            let [from, to] = dense.map(|offset| offset.saturating_sub(fragment * len).min(len));
            let columns = from / PAYLOAD..to.div_ceil(PAYLOAD);
            let bytes = from % PAYLOAD..to - columns.start * PAYLOAD;
            (from < to).then_some(CellRun { fragment, columns, bytes })
        })
    }

    /// Restores, in place, the trailing zeros that were omitted from each 4 KiB. `buffer` starts with the remaining
    /// bytes of `range`, followed by zeros. Afterwards it holds that range of the stripe's log.
    pub fn expand(&self, range: Range<usize>, buffer: &mut [u8]) {
        let Some(lengths) = &self.lengths else { return };
        let dense_len = self.dense_offset(range.end) - self.dense_offset(range.start);
        let mut left = dense_len;
        for block in (range.start / CELL..range.end.div_ceil(CELL)).rev() {
            let ends = [0, usize::from(lengths[block]) * UNIT, CELL];
            let [from, kept, to] = ends.map(|n| (block * CELL + n).clamp(range.start, range.end) - range.start);
            left -= kept - from;
            buffer.copy_within(left..left + kept - from, from);
            buffer[kept.min(dense_len)..to.min(dense_len)].fill(0);
        }
    }

    /// Copies a stripe's log into the zeroed buffer `dense`, omitting the trailing zeros of each 4 KiB unless the
    /// stripe is stored with all its zeros.
    pub fn condense(&self, input: &[u8], dense: &mut [u8]) {
        let mut at = 0;
        for (block, length) in input.chunks(CELL).zip(self.lengths.as_deref().unwrap_or(&Self::FLAT)) {
            let len = usize::from(*length) * UNIT;
            dense[at..at + len].copy_from_slice(&block[..len]);
            at += len;
        }
    }
}

/// The slot that stores fragment number `fragment` of the stripe at `at`.
pub fn slot_of(at: Lsn, fragment: usize) -> Slot {
    Slot(((at.0 / STRIPE + SLOT_ORDER[fragment]) % SLOTS as u64) as u8)
}

/// The length of a block without its trailing zeros, in `UNIT`s.
fn units_of(block: &[u8]) -> u8 {
    block.as_chunks::<UNIT>().0.iter().rposition(|unit| *unit != ZEROS[..UNIT]).map_or(0, |last| last as u8 + 1)
}

/// The length of these blocks of log without the trailing zeros of each 4 KiB.
pub fn dense_len(blocks: &[u8]) -> usize {
    blocks.chunks(CELL).map(|block| usize::from(units_of(block)) * UNIT).sum()
}

fn bytes_of(lengths: &[u8]) -> usize {
    lengths.iter().map(|length| u32::from(*length)).sum::<u32>() as usize * UNIT
}

#[cfg(test)]
mod tests;
