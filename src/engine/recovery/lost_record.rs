//! Describes a loss for the error of an open: which record no slot has, the page to which it belongs, and what is wrong
//! with each slot's copy.

use crate::base::lsn::{EpochNumber, Lsn, PageId, Slot, format};
use crate::engine::format::group;
use crate::engine::format::record::{self, Record, RecordFault, RecordKind};
use crate::error::SlotFault;

/// The lost record in a group of which no slot has a complete copy.
pub struct LostRecord {
    /// The address of the record; or of the group, if its records cannot be told apart.
    pub lsn: Lsn,
    /// The page id that the lost record's damaged copies contain. None if nothing is left of the copies, if they
    /// disagree, or if the record belongs to no page.
    pub page: Option<PageId>,
    pub faults: Vec<(Slot, SlotFault)>,
}

/// Finds the loss in the group of `epoch` at `at`. `copies` are the bytes that each slot has from `at` to the end of
/// the frame.
pub fn find(copies: &[(Slot, &[u8])], at: Lsn, epoch: u64, seed: u32, block: u64) -> LostRecord {
    let header = |bytes: &[u8]| group::decode_header(bytes, at, seed).ok().filter(|h| h.epoch == epoch);
    let len = copies.iter().find_map(|(_, bytes)| header(bytes)).map(|h| h.len);
    let (lsn, page) = match len {
        Some(len) => lost_in_group(copies, at, epoch, seed, len),
        // No slot has the group's header. Report the group's first record as lost, provided that enough of that record
        // is left to identify its page.
        None => {
            let first = at + group::HEADER as u64;
            let page = match copies.iter().find_map(|(_, bytes)| valid_record(bytes, at, first, epoch, seed)) {
                Some(record) => page_of(&record),
                None => claimed_page(copies, at, first, epoch),
            };
            (if page.is_some() { first } else { at }, page)
        }
    };
    let len = len.unwrap_or(block) as usize;
    let fault = |&(slot, bytes): &(Slot, &[u8])| Some((slot, fault(bytes, at, lsn, epoch, seed, len)?));
    LostRecord { lsn, page, faults: copies.iter().filter_map(fault).collect() }
}

/// Finds the first record of which no slot has a valid copy, in a group of `len` bytes. If each record is valid on some
/// slot, returns the first record that is not valid on all slots.
fn lost_in_group(copies: &[(Slot, &[u8])], at: Lsn, epoch: u64, seed: u32, len: u64) -> (Lsn, Option<PageId>) {
    let mut here = at + group::HEADER as u64;
    let mut not_on_all = None;
    while here < at + len {
        let mut found = copies.iter().filter_map(|(_, bytes)| valid_record(bytes, at, here, epoch, seed));
        let Some(record) = found.next() else { return (here, claimed_page(copies, at, here, epoch)) };
        if not_on_all.is_none() && found.count() + 1 < copies.len() {
            not_on_all = Some((here, page_of(&record)));
        }
        here = record.end();
    }
    not_on_all.unwrap_or((at, None))
}

/// A slot's record at `lsn`, if it verifies. Each record has its own checksum, so it can verify in a damaged group.
fn valid_record<'a>(bytes: &'a [u8], at: Lsn, lsn: Lsn, epoch: u64, seed: u32) -> Option<Record<'a>> {
    record::decode(bytes.get((lsn - at) as usize..)?, lsn, seed).ok().filter(|r| r.epoch == epoch)
}

fn page_of(r: &Record<'_>) -> Option<PageId> {
    matches!(r.fields.kind, RecordKind::Image | RecordKind::Delta | RecordKind::Free).then_some(PageId(r.fields.page))
}

/// The page id found in more than half of the damaged copies of the record at `lsn`. A copy counts only if the address
/// and the epoch in its header are right.
fn claimed_page(copies: &[(Slot, &[u8])], at: Lsn, lsn: Lsn, epoch: u64) -> Option<PageId> {
    let frame_rest = (format::FRAME - lsn.0 % format::FRAME) as usize;
    let claim =
        |(_, bytes): &(Slot, &[u8])| record::claimed_page(bytes.get((lsn - at) as usize..)?, lsn, epoch, frame_rest);
    let claims: Vec<PageId> = copies.iter().filter_map(claim).collect();
    let votes = |page: PageId| claims.iter().filter(|p| **p == page).count();
    let page = claims.iter().copied().max_by_key(|p| votes(*p))?;
    (2 * votes(page) > claims.len()).then_some(page)
}

/// The fault of a slot's copy of the group, and especially of the record at `lsn`. None if the group is valid.
/// Zeros are reported as a missing copy, because the space was allocated and never written.
fn fault(bytes: &[u8], at: Lsn, lsn: Lsn, epoch: u64, seed: u32, len: usize) -> Option<SlotFault> {
    let zeros = |from: usize, len: usize| bytes.iter().skip(from).take(len).all(|b| *b == 0);
    if zeros(0, len) {
        return Some(SlotFault::NoCopy);
    }
    let what = match group::verify(bytes, at, seed, |_| ()) {
        Ok(sum) if sum.header.epoch == epoch => return None,
        Ok(group::GroupSummary { header: group::GroupHeader { epoch: found, .. }, .. })
        | Err(group::GroupFault { epoch: Some(found), .. })
            if found != epoch =>
        {
            format!("it is from epoch {} instead of {}", EpochNumber(found), EpochNumber(epoch))
        }
        Ok(_) => return None,
        Err(b) if b.fault == RecordFault::NotAGroup => "something else is in its place".into(),
        Err(b) if b.fault == RecordFault::Short => "the file ends in the middle of it".into(),
        Err(b) if b.at == at => format!("its group's header: {}", b.fault),
        Err(b) if b.at == lsn && zeros((lsn - at) as usize, record::HEADER) => return Some(SlotFault::NoCopy),
        Err(b) if b.at == lsn => b.fault.to_string(),
        Err(b) => format!("the record at LSN {}: {}", b.at, b.fault),
    };
    Some(SlotFault::Damaged(what))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::engine::format::record::{Cpl, RecordFields};

    const SEED: u32 = 7;
    const EPOCH: u64 = 3;
    const AT: Lsn = Lsn(8192);
    const FIRST: Lsn = Lsn(8192 + 32);
    const SECOND: Lsn = Lsn(8192 + 32 + 72);

    fn group(at: Lsn, epoch: u64) -> Vec<u8> {
        let mut bytes = vec![0; 4096];
        group::encode_header(&mut bytes, SEED, at, epoch, 4096);
        let f = |page| RecordFields { kind: RecordKind::Delta, page, ..RecordFields::filler() };
        record::encode(&mut bytes[32..104], SEED, at + 32, epoch, &f(5), None, b"hello");
        record::encode(&mut bytes[104..192], SEED, at + 104, epoch, &f(6), Some(Cpl::default()), b"world");
        record::encode(&mut bytes[192..], SEED, at + 192, epoch, &RecordFields::filler(), None, &[]);
        bytes
    }

    fn flipped(byte: usize) -> Vec<u8> {
        let mut bytes = group(AT, EPOCH);
        bytes[byte] ^= 0x40;
        bytes
    }

    /// The record, its page, and one letter for each slot.
    type Loss<S> = (Lsn, Option<u64>, S);

    /// The loss for these copies, which are on slots from 0 on. The letters: N no copy, D damaged, - good.
    fn loss(copies: &[Vec<u8>]) -> Loss<String> {
        let copies: Vec<(Slot, &[u8])> = copies.iter().enumerate().map(|(i, b)| (Slot(i as u8), &b[..])).collect();
        let lost = find(&copies, AT, EPOCH, SEED, 4096);
        let letter = |(slot, _): &(Slot, &[u8])| match lost.faults.iter().find(|(s, _)| s == slot) {
            None => '-',
            Some((_, SlotFault::NoCopy)) => 'N',
            Some((_, SlotFault::Damaged(_))) => 'D',
            Some((_, other)) => panic!("{other}"),
        };
        (lost.lsn, lost.page.map(|p| p.0), copies.iter().map(letter).collect())
    }

    #[test]
    fn a_loss_names_the_record_its_page_and_the_fault_of_each_copy() {
        let garbage = || vec![0x5A; 4096];
        let overwritten = |from: usize, to: usize, by: u8| {
            let mut bytes = group(AT, EPOCH);
            bytes[from..to].fill(by);
            bytes
        };
        let mut other_page_id = flipped(104 + 32);
        other_page_id[104 + 33] ^= 1;
        type Case<'a> = (&'a str, &'a [Vec<u8>], Loss<&'a str>);
        let cases: &[Case<'_>] = &[
            ("rot in a payload", &[flipped(170), flipped(171)], (SECOND, Some(6), "DD")),
            ("rot in a link", &[flipped(104 + 40), flipped(104 + 40)], (SECOND, Some(6), "DD")),
            ("rot in one page id", &[flipped(104 + 32), flipped(170), flipped(171)], (SECOND, Some(6), "DDD")),
            ("rot in all page ids, differently", &[flipped(104 + 32), other_page_id], (SECOND, None, "DD")),
            ("rot in the address", &[flipped(104 + 8), flipped(104 + 8)], (SECOND, None, "DD")),
            ("rot in the filler", &[flipped(3000), flipped(3000)], (AT + 192, None, "DD")),
            ("rot in different records", &[flipped(60), flipped(170)], (FIRST, Some(5), "DD")),
            ("rot in the header", &[flipped(0), flipped(0)], (FIRST, Some(5), "DD")),
            ("zeros in place of a record", &[overwritten(104, 192, 0), overwritten(104, 192, 0)], (SECOND, None, "NN")),
            (
                "garbage in place of a record",
                &[overwritten(104, 192, 9), overwritten(104, 192, 9)],
                (SECOND, None, "DD"),
            ),
            ("torn behind a record", &[overwritten(104, 4096, 0), flipped(170)], (SECOND, Some(6), "ND")),
            ("garbage", &[garbage(), garbage()], (AT, None, "DD")),
            ("zeros", &[vec![0; 4096], vec![0; 4096]], (AT, None, "NN")),
            ("past the file's end", &[vec![], vec![]], (AT, None, "NN")),
            ("the file ends in it", &[group(AT, EPOCH)[..100].to_vec(), vec![]], (FIRST, Some(5), "DN")),
            ("a group of another address", &[group(Lsn(4096), EPOCH), group(Lsn(4096), EPOCH)], (AT, None, "DD")),
            ("a group of another epoch", &[group(AT, 2), group(AT, 4)], (AT, None, "DD")),
            ("a mixture", &[garbage(), vec![0; 4096], flipped(170), vec![]], (SECOND, Some(6), "DNDN")),
            ("one is good after all", &[garbage(), group(AT, EPOCH)], (FIRST, Some(5), "D-")),
        ];
        for (what, copies, (lsn, page, faults)) in cases {
            assert_eq!(loss(copies), (*lsn, *page, faults.to_string()), "{what}");
        }
    }

    #[test]
    fn a_flipped_bit_anywhere_is_a_damaged_copy() {
        for byte in 0..4096 {
            let (lsn, _, faults) = loss(&[flipped(byte), flipped(byte)]);
            assert!(lsn >= AT && lsn < AT + 4096 && faults == "DD", "{byte}: {lsn} {faults}");
        }
    }
}
