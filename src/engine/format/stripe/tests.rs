use super::*;
use reed_solomon_erasure::galois_8::ReedSolomon;

crate::base::bugs::noticed!(ParityUnverified by any_cells_of_a_column_decode_it_and_fewer_do_not);

const CODES: [ErasureCode; 2] = [ErasureCode::TwoOfSix, ErasureCode::ThreeOfSix];
const AT: Lsn = Lsn(7 * STRIPE);
const SEED: u32 = 0x1234_5678;

fn draw(state: &mut u64, below: usize) -> usize {
    *state = state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
    (*state >> 33) as usize % below
}

/// An input with bytes in every 64th block, and padding behind them.
fn padded_input() -> Vec<u8> {
    let mut state = 1;
    let mut input = vec![0; BUFFER];
    for block in input[..STRIPE as usize].chunks_mut(CELL).rev().step_by(64) {
        let len = draw(&mut state, 5000).min(CELL);
        block[..len].fill_with(|| draw(&mut state, 256) as u8);
    }
    input
}

fn flat_input() -> Vec<u8> {
    let mut input = (1..=251).collect::<Vec<u8>>().repeat(BUFFER / 251);
    input.truncate(STRIPE as usize);
    input.resize(BUFFER, 0);
    input
}

/// The header, and the fragments by slot.
fn encode(code: ErasureCode, input: &[u8]) -> (StripeHeader, [Vec<u8>; SLOTS]) {
    let header = StripeHeader::of(AT, code, SEED, input);
    let fragments = header.encode_all(input);
    (header, fragments)
}

fn decode(header: &StripeHeader, fragments: &[Vec<u8>; SLOTS], slots: u32) -> (Vec<u8>, Vec<usize>) {
    let mut buffer = vec![0; BUFFER];
    let read = std::array::from_fn(|i| (slots >> i & 1 == 1).then_some(&fragments[i][..]));
    let lost = header.decode_all(&read, &mut buffer);
    (buffer, lost)
}

#[test]
fn any_cells_of_a_column_decode_it_and_fewer_do_not() {
    let input = padded_input();
    for code in CODES {
        let (header, mut fragments) = encode(code, &input);
        let sets: Vec<u32> = (0..64u32).filter(|set| set.count_ones() as usize == code.data()).collect();
        for set in &sets {
            assert!(decode(&header, &fragments, *set) == (input.clone(), Vec::new()), "{code:?} from {set:06b}");
        }
        for column in 0..header.columns {
            let rotten = (0..SLOTS).filter(|slot| sets[column % sets.len()] >> slot & 1 == 0);
            rotten.for_each(|slot| fragments[slot][(1 + column) * CELL + 700 * slot] ^= 1);
        }
        assert!(decode(&header, &fragments, 63) == (input.clone(), Vec::new()));
        fragments[0][CELL] ^= 1;
        assert_eq!(decode(&header, &fragments, 63).1, [0]);
    }
}

#[test]
fn another_library_makes_the_same_parity() {
    for code in CODES {
        let (header, fragments) = encode(code, &padded_input());
        let payloads = |fragment| {
            let cells = fragments[header.slot_of(fragment).index()].chunks(CELL).skip(1);
            cells.flat_map(|cell| &cell[..PAYLOAD]).copied().collect::<Vec<u8>>()
        };
        let shards: Vec<Vec<u8>> = (0..SLOTS).map(payloads).collect();
        assert_eq!(ReedSolomon::new(code.data(), SLOTS - code.data()).unwrap().verify(&shards), Ok(true));
    }
}

#[test]
fn any_range_is_read_from_the_data_fragments() {
    let mut state = 2;
    for (code, input) in CODES.into_iter().zip([padded_input(), flat_input()]) {
        let (header, fragments) = encode(code, &input);
        assert_eq!(header.is_flat(), code == ErasureCode::ThreeOfSix);
        for _ in 0..200 {
            let from = (draw(&mut state, 32) * 64 + 63) * CELL + draw(&mut state, CELL);
            let range = from..(from + draw(&mut state, 600_000)).min(STRIPE as usize);
            let mut read = Vec::new();
            for run in header.runs(range.clone()) {
                run.extract(&fragments[header.slot_of(run.fragment).index()][run.cells()], &mut read);
            }
            read.resize(range.len(), 0);
            header.expand(range.clone(), &mut read);
            assert!(read == input[range.clone()], "{range:?}");
        }
    }
}

#[test]
fn a_header_counts_only_in_its_own_place() {
    let (header, mut fragments) = encode(ErasureCode::TwoOfSix, &padded_input());
    assert_eq!(StripeHeader::decode(&fragments[0], AT, SEED, Slot(0)), Some(header));
    for (at, seed, slot) in [(AT + 6 * STRIPE, SEED, 0), (AT, SEED + 1, 0), (AT, SEED, 1)] {
        assert_eq!(StripeHeader::decode(&fragments[0], at, seed, Slot(slot)), None);
    }
    assert_eq!(StripeHeader::decode(&fragments[0][..CELL - 1], AT, SEED, Slot(0)), None);
    for offset in (0..80).chain((80..CELL).step_by(55)) {
        fragments[0][offset] ^= 0x81;
        assert_eq!(StripeHeader::decode(&fragments[0], AT, SEED, Slot(0)), None, "{offset}");
        fragments[0][offset] ^= 0x81;
    }
}

/// Slots swap under different releases, so these bytes must never change.
#[test]
fn the_fragments_of_known_inputs_stay_the_same() {
    let fingerprint = |code, input: &[u8]| {
        let all = encode(code, input).1.concat();
        let checksums: Vec<u8> = all.chunks(CELL).flat_map(|cell| &cell[PAYLOAD..]).copied().collect();
        (all.len() / SLOTS, crc32fast::hash(&checksums))
    };
    let found = [padded_input(), flat_input()].map(|input| CODES.map(|code| fingerprint(code, &input)));
    assert_eq!(
        found,
        [[(45_056, 4_182_561_862), (32_768, 987_489_426)], [(4_206_592, 3_192_082_029), (2_805_760, 3_518_935_738)]]
    );
}
