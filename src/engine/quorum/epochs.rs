//! The epoch history: which addresses of the log belong to which writer.
//!
//! Each open for writing ends the last epoch and begins a new one. A record is valid only within its epoch's entry.
//! This file also counts the extents that the epochs occupy, and finds where the next epoch may begin.

use crate::base::bugs::seeded_bug;
use crate::base::lsn::{Lsn, format};
use crate::base::tagged_lsn::TaggedLsn;
use serde::{Deserialize, Serialize};
use std::sync::Arc;
use uuid::Uuid;

/// The entries of a log's epochs in order of address. It is never empty, and only the last entry is open. A clone
/// shares the entries.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub struct EpochHistory(Arc<[EpochEntry]>);

/// The addresses of one writer: `[begin, end)`.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Serialize, Deserialize)]
pub struct EpochEntry {
    pub epoch: u64,
    pub begin: Lsn,
    /// The address at which the epoch ends; `Lsn::MAX` as long as it has not ended.
    pub end: Lsn,
}

/// The error for epoch entries that no writer can have produced.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
#[error("its epoch history is out of order")]
pub struct InvalidHistory;

impl EpochHistory {
    /// The epoch history of a new volume: one epoch, which has no end yet.
    pub fn first(begin: Lsn) -> EpochHistory {
        EpochHistory([EpochEntry { epoch: 1, begin, end: Lsn::MAX }].into())
    }

    /// Builds an epoch history from entries that were read from a disk. Fails if they are not valid.
    pub fn from_entries(entries: Vec<EpochEntry>) -> Result<EpochHistory, InvalidHistory> {
        let limit = format::NUMBER_LIMIT;
        // This also checks that only the last epoch can lack an end: an epoch after one without an end would begin
        // above `limit`.
        let ordered = entries.windows(2).all(|w| w[0].epoch < w[1].epoch && w[0].end <= w[1].begin);
        let numbers = |e: &EpochEntry| e.epoch > 0 && e.epoch < limit && !e.begin.is_none() && e.begin.0 < limit;
        let are_valid = entries.iter().all(|e| e.begin <= e.end && numbers(e));
        match entries.last() {
            Some(last) if ordered && are_valid && last.end == Lsn::MAX => Ok(EpochHistory(entries.into())),
            _ => Err(InvalidHistory),
        }
    }

    /// Whether the epochs are in order and do not overlap. In a manifest, the last epoch may also have an end.
    pub fn are_ordered(entries: &[EpochEntry]) -> bool {
        let are_disjoint = entries.windows(2).all(|w| w[0].epoch < w[1].epoch && w[0].end <= w[1].begin);
        are_disjoint && entries.iter().all(|e| e.epoch > 0 && !e.begin.is_none() && e.begin <= e.end)
    }

    pub fn entries(&self) -> &[EpochEntry] {
        &self.0
    }

    /// The number of addresses between the epochs, which hold no log.
    pub fn skipped(&self) -> u64 {
        self.entries().windows(2).map(|pair| pair[1].begin.0.saturating_sub(pair[0].end.0)).sum()
    }

    /// The entry of the newest epoch, which has no end yet.
    pub fn last(&self) -> EpochEntry {
        match self.0.last() {
            Some(last) => *last,
            None => unreachable!("a history is never empty"),
        }
    }

    pub fn contains_epoch(&self, epoch: u64) -> bool {
        self.0.iter().any(|e| e.epoch == epoch)
    }

    /// Whether manifests may have dropped `epoch` from this history. They drop the oldest entries when there are more
    /// than `limit`, and always keep the newest `limit / 2`.
    pub fn may_have_forgotten(&self, epoch: u64, limit: usize) -> bool {
        if self.0.len() < limit {
            return false;
        }
        let Some(first_kept) = self.0.len().checked_sub((limit / 2).max(1)) else { return false };
        epoch < self.0[first_kept].epoch && !self.contains_epoch(epoch)
    }

    /// The epoch whose range of addresses contains `lsn`.
    pub fn at(&self, lsn: Lsn) -> Option<EpochEntry> {
        let i = self.0.partition_point(|e| e.begin <= lsn);
        self.0[..i].last().filter(|e| lsn < e.end).copied()
    }

    /// Whether `lsn` lies between the end of one epoch and the start of the next, where the log has no state.
    pub fn is_skipped(&self, lsn: Lsn) -> bool {
        self.0.windows(2).any(|w| w[0].end < lsn && lsn < w[1].begin)
    }

    /// Tags the state at `lsn` with the log's identity and the epoch that it ends in. Epoch numbers are random, so two
    /// histories give a state the same tag only if they share it.
    pub fn tag(&self, log: Uuid, lsn: Lsn) -> TaggedLsn {
        let entry = self.0.get(self.0.partition_point(|e| e.end < lsn)).filter(|e| e.begin <= lsn);
        let mut checksum = crc32fast::Hasher::new();
        checksum.update(log.as_bytes());
        checksum.update(&entry.map_or(0, |e| e.epoch).to_le_bytes());
        checksum.update(&lsn.0.to_le_bytes());
        TaggedLsn::new(lsn, checksum.finalize())
    }

    /// Whether a record of `epoch` at `lsn` belongs to the log.
    pub fn holds(&self, epoch: u64, lsn: Lsn) -> bool {
        self.at(lsn).is_some_and(|e| e.epoch == epoch)
    }

    /// Whether everything that `epoch` appended up to `end` belongs to the log. `end` is the end of an MTR, or the
    /// start of the epoch.
    pub fn includes(&self, epoch: u64, end: Lsn) -> bool {
        self.0.iter().any(|e| e.epoch == epoch && e.begin <= end && end <= e.end)
    }

    /// Ends the newest epoch at `end`, and adds `epoch`, which starts at `begin`.
    pub fn succeed(&self, end: Lsn, epoch: u64, begin: Lsn) -> EpochHistory {
        let mut entries = self.0.to_vec();
        if let Some(last) = entries.last_mut() {
            assert!(last.begin <= end && end <= begin && last.epoch < epoch, "an epoch follows the one before");
            last.end = end;
            seeded_bug!(ForgetEpochEnd: last.end = begin;);
        }
        entries.push(EpochEntry { epoch, begin, end: Lsn::MAX });
        EpochHistory(entries.into())
    }

    /// The epoch that contains `from`, and all later epochs. A superblock lists these, with its redo point as `from`.
    pub fn since(&self, from: Lsn) -> &[EpochEntry] {
        let first = self.0.partition_point(|e| e.end <= from).min(self.0.len() - 1);
        &self.0[first..]
    }

    /// The epoch history as it was when the log ended at `end`. The first epoch is always kept.
    pub fn up_to(&self, end: Lsn) -> EpochHistory {
        let last = self.0.partition_point(|e| e.begin < end).saturating_sub(1);
        EpochHistory(self.0[..last].iter().copied().chain([EpochEntry { end: Lsn::MAX, ..self.0[last] }]).collect())
    }

    /// Completes a superblock's history with the older entries of a manifest.
    pub fn extend_back(&mut self, older: &[EpochEntry]) {
        let first = self.0[0];
        let keep = older.iter().take_while(|e| e.epoch < first.epoch);
        self.0 = keep.chain(&*self.0).copied().collect();
    }
}

/// The number of extents that hold log below `to`. `kept` lists the ranges that are not freed, in order and without
/// overlap.
pub fn extent_count(kept: &[EpochEntry], to: Lsn) -> u64 {
    let mut count = 0;
    let mut next = 0;
    for e in kept {
        let end = e.end.min(to);
        if e.begin < end {
            let first = (e.begin.0 / format::EXTENT).max(next);
            let after = end.0.div_ceil(format::EXTENT);
            count += after.saturating_sub(first);
            next = after;
        }
    }
    count
}

/// The address up to which the log may grow before it takes more than `extents_max` extents. `kept` lists the ranges
/// that are not freed, and the log grows at the end of the last one.
pub fn log_limit(kept: &[EpochEntry], extents_max: u64) -> Lsn {
    let Some((open, closed)) = kept.split_last() else { return Lsn::NONE };
    // The extent in which the last range begins may also hold earlier ranges. Count that extent only once, as part of
    // the last range.
    let base = open.begin.floor(format::EXTENT);
    let left = extents_max.saturating_sub(extent_count(closed, base));
    Lsn(base.0.saturating_add(left.saturating_mul(format::EXTENT)).min(format::LOG_END))
}

/// `reach(v)`: a writer whose VCL is `v` never has a write in flight at or above this address, so the next epoch can
/// begin here (I25, see the protocol page).
pub fn reach(vcl: Lsn) -> Lsn {
    (vcl + format::LAL).ceil(format::EXTENT)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Epochs 1, 3 and 7.
    fn three_epochs() -> EpochHistory {
        EpochHistory::first(Lsn(4096)).succeed(Lsn(5000), 3, Lsn(8192)).succeed(Lsn(9000), 7, Lsn(12288))
    }

    #[test]
    fn two_histories_tag_alike_only_the_states_that_they_share() {
        let own = three_epochs();
        let other = own.up_to(Lsn(9000)).succeed(Lsn(8800), 8, Lsn(12288));
        for (lsn, is_shared) in
            [(4096, true), (5000, true), (8800, true), (9000, false), (12288, false), (13000, false)]
        {
            let [a, b] = [&own, &other].map(|history| history.tag(Uuid::nil(), Lsn(lsn)));
            assert_eq!(a == b, is_shared, "{lsn}");
            assert_ne!(a, own.tag(Uuid::max(), Lsn(lsn)));
        }
    }

    #[test]
    fn a_record_belongs_to_the_entry_that_holds_it() {
        let h = three_epochs();
        for (epoch, lsn, holds) in [
            (1, 4096, true),
            (1, 4999, true),
            (1, 5000, false),
            (3, 8191, false),
            (3, 8192, true),
            (1, 8192, false),
            (7, 9000, false),
            (7, 1 << 40, true),
            (9, 1 << 40, false),
        ] {
            assert_eq!(h.holds(epoch, Lsn(lsn)), holds, "{epoch} {lsn}");
        }
        // Up to the end of an MTR, or to where the epoch began.
        for (epoch, end, includes) in [
            (1, 4095, false),
            (1, 4096, true),
            (1, 5000, true),
            (1, 5001, false),
            (3, 8192, true),
            (3, 5000, false),
            (5, 8192, false),
            (7, 1 << 40, true),
        ] {
            assert_eq!(h.includes(epoch, Lsn(end)), includes, "{epoch} {end}");
        }
    }

    #[test]
    fn a_superblocks_history_is_completed_from_the_manifest() {
        let h = three_epochs();
        assert_eq!(h.since(Lsn(4096)).len(), 3);
        assert_eq!(h.since(Lsn(5000)).len(), 2);
        assert_eq!(h.since(Lsn(4999)).len(), 3);
        assert_eq!(h.since(Lsn(1 << 40)).len(), 1);
        assert_eq!(h.since(Lsn::MAX), [h.last()]);
        let mut short = EpochHistory::from_entries(h.since(Lsn(12288)).to_vec()).unwrap();
        short.extend_back(h.entries());
        assert_eq!(short, h);
    }

    #[test]
    fn a_dropped_epoch_is_older_than_the_newest_half() {
        let h = three_epochs();
        for (epoch, max, may) in
            [(2, 3, true), (5, 3, true), (8, 3, false), (3, 3, false), (2, 4, false), (2, 2, true), (1, 2, false)]
        {
            assert_eq!(h.may_have_forgotten(epoch, max), may, "{epoch} {max}");
        }
    }

    #[test]
    fn entries_out_of_order_or_out_of_range_are_refused() {
        let e = |epoch, begin, end| EpochEntry { epoch, begin: Lsn(begin), end: Lsn(end) };
        let open = u64::MAX;
        for bad in [
            vec![],
            vec![e(1, 8, 16)],
            vec![e(2, 8, 16), e(1, 16, open)],
            vec![e(1, 8, 24), e(2, 16, open)],
            vec![e(1, 8, open), e(2, 16, open)],
            vec![e(1, 0, open)],
            vec![e(0, 8, open)],
            vec![e(2, 8, 16), e(2, 16, open)],
            vec![e(1, 16, 8), e(2, 16, open)],
            vec![e(1, 8, open - 1)],
            vec![e(format::NUMBER_LIMIT, 8, open)],
            vec![e(1, format::NUMBER_LIMIT, open)],
            vec![e(1, 8, format::NUMBER_LIMIT), e(2, format::NUMBER_LIMIT, open)],
            vec![e(1, 8, 16), e(2, 16, open), e(3, 24, 32)],
        ] {
            assert!(EpochHistory::from_entries(bad.clone()).is_err(), "{bad:?}");
        }
        // An epoch without a record, and the highest numbers, are right.
        let max = format::NUMBER_LIMIT - 1;
        for good in [vec![e(1, 8, 8), e(2, 8, open)], vec![e(1, 8, max), e(max, max, open)]] {
            assert_eq!(EpochHistory::from_entries(good.clone()).unwrap().entries(), good);
        }
    }

    #[test]
    fn the_next_epoch_has_a_higher_number_and_higher_addresses() {
        let h = three_epochs();
        assert_eq!(h.entries().len(), 3);
        assert!(h.contains_epoch(3) && !h.contains_epoch(5));
        // (end, epoch, begin) of what would follow epoch 7, which began at 12288.
        for (end, epoch, begin, follows) in [
            (12288, 8, 12288, true),
            (12300, 8, 16384, true),
            (12287, 8, 16384, false),
            (12300, 8, 12299, false),
            (12300, 7, 16384, false),
        ] {
            let next = std::panic::catch_unwind(|| h.succeed(Lsn(end), epoch, Lsn(begin)));
            assert_eq!(next.is_ok(), follows, "{end} {epoch} {begin}");
        }
    }

    #[test]
    fn each_extent_counts_once_and_their_number_limits_the_log() {
        const X: u64 = format::EXTENT;
        let e = |begin, end| EpochEntry { epoch: 1, begin: Lsn(begin), end: Lsn(end) };
        let open = u64::MAX;
        // (stretches, the log's end, extents of it, and how far two more let it grow)
        for (kept, tail, count) in [
            (vec![e(4096, open)], 4096, 0),
            (vec![e(4096, open)], 4097, 1),
            (vec![e(4096, open)], X, 1),
            (vec![e(4096, open)], X + 1, 2),
            // After a clean close the next epoch begins in the same extent.
            (vec![e(4096, 9000), e(12288, open)], 12289, 1),
            (vec![e(4096, X + 9000), e(X + 12288, open)], X + 12289, 2),
            // After a kill, and with epochs without a record.
            (vec![e(4096, 9000), e(X, open)], X + 1, 2),
            (vec![e(4096, 9000), e(X, X), e(2 * X, 2 * X), e(3 * X, open)], 3 * X + 1, 2),
            (vec![e(X, 2 * X), e(2 * X, open)], 2 * X + 1, 2),
            // At high addresses, with a freed stretch between.
            (vec![e(1 << 63, (1 << 63) + 5 * X), e((1 << 63) + 9 * X, open)], (1 << 63) + 9 * X + 1, 6),
        ] {
            assert_eq!(extent_count(&kept, Lsn(tail)), count, "{kept:?} {tail}");
            let limit = log_limit(&kept, count + 2);
            assert!(limit > Lsn(tail) && limit.0.is_multiple_of(X));
            assert_eq!(extent_count(&kept, limit), count + 2, "{kept:?} {tail}");
            assert_eq!(extent_count(&kept, limit + 1), count + 3, "{kept:?} {tail}");
        }
        // The limit is reached, or exceeded: then not even the rest of the extent in which the open stretch begins can
        // be used.
        let kept = [e(4096, 3 * X), e(4 * X, open)];
        assert_eq!([4, 3, 2, 0].map(|max| log_limit(&kept, max)), [5 * X, 4 * X, 4 * X, 4 * X].map(Lsn));
        // 64 TiB in one stretch from the beginning, and the end of all addresses.
        assert_eq!(log_limit(&[e(4096, open)], format::EXTENTS_MAX), Lsn(1 << 46));
        let last = format::LOG_END - X;
        assert_eq!(log_limit(&[e(last, open)], format::EXTENTS_MAX), Lsn(format::LOG_END));
        assert_eq!(extent_count(&[e(4096, open)], Lsn(1 << 46)), format::EXTENTS_MAX);
    }

    #[test]
    fn reach_is_the_first_extent_boundary_a_lal_above() {
        assert_eq!(reach(Lsn(4096)), Lsn(format::EXTENT));
        assert_eq!(reach(Lsn(format::EXTENT - format::LAL)), Lsn(format::EXTENT));
        assert_eq!(reach(Lsn(format::EXTENT - format::LAL + 1)), Lsn(2 * format::EXTENT));
        for far in [1 << 46, 1 << 62, 1 << 63, format::LOG_END] {
            assert_eq!(reach(Lsn(far - 1)), Lsn(far + format::EXTENT));
            assert_eq!(reach(Lsn(far - format::LAL)), Lsn(far));
        }
    }
}
