//! Joins the reads of records that lie next to each other, because a request costs a disk far more than its bytes do.

use crate::base::lsn::{Lsn, format};

/// The most bytes between two records that are read in vain.
const DISTANCE_MAX: u64 = 4 << 10;
/// A request takes no further record beyond this length, so that several can be in flight. Cloud disks also count a
/// longer one twice.
const JOINED_MAX: u64 = 256 << 10;

/// One read, and the addresses and estimated lengths of the records in it.
pub(super) struct ReadRequest<'r> {
    pub from: Lsn,
    pub len: usize,
    pub records: &'r [(Lsn, usize)],
}

/// Divides records, in the order of their addresses, into requests. Only one whose address `may_join` gets several.
pub(super) fn join(mut records: &[(Lsn, usize)], may_join: impl Fn(Lsn) -> bool) -> Vec<ReadRequest<'_>> {
    let mut requests = Vec::new();
    while let Some(&(from, len)) = records.first() {
        let mut end = from + len as u64;
        let mut count = 1;
        while let Some(&(next, len)) = records.get(count)
            && next <= end + DISTANCE_MAX
            && next + len as u64 <= from + JOINED_MAX
            && next.floor(format::FRAME) == from.floor(format::FRAME)
            && (count > 1 || may_join(from))
        {
            end = end.max(next + len as u64);
            count += 1;
        }
        let (own, later) = records.split_at(count);
        requests.push(ReadRequest { from, len: (end - from) as usize, records: own });
        records = later;
    }
    requests
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_near_records_of_one_frame_share_a_request() {
        type Ranges = &'static [(u64, usize)];
        const FRAME: u64 = format::FRAME;
        let table: [(Ranges, Ranges); 6] = [
            (&[], &[]),
            (&[(0, 100), (50, 10), (4196, 4)], &[(0, 4200)]),
            (&[(0, 100), (4197, 4)], &[(0, 100), (4197, 4)]),
            (&[(0, 200 << 10), (200 << 10, 56 << 10), (256 << 10, 1)], &[(0, 256 << 10), (256 << 10, 1)]),
            (&[(FRAME - 8, 8), (FRAME, 8), (FRAME + 8, 8)], &[(FRAME - 8, 8), (FRAME, 16)]),
            (&[(2 * FRAME, 8), (2 * FRAME + 8, 8)], &[(2 * FRAME, 8), (2 * FRAME + 8, 8)]),
        ];
        for (records, expected) in table {
            let records = Vec::from_iter(records.iter().map(|(lsn, len)| (Lsn(*lsn), *len)));
            let requests = join(&records, |at| at.0 < 2 * FRAME);
            assert_eq!(Vec::from_iter(requests.iter().map(|request| (request.from.0, request.len))), expected);
            assert!(requests.iter().flat_map(|request| request.records).eq(&records));
        }
    }
}
