//! Decides how much extra dead log may accumulate while the disks have space. The later an extent is cleaned, the less
//! of it is live and must be relocated.

use crate::engine::quorum::mounts::{SlotMount, SlotMounts};

/// The maximum bytes of extra dead log per byte of live log. Together with
/// [`KEPT_PER_LIVE`](super::choice::KEPT_PER_LIVE), this lets the log grow to twice the size of the live data.
const ALLOWANCE_PER_LIVE: (u64, u64) = (4, 5);
/// This much of each disk's free space is never used for letting dead log accumulate.
const FREE_MIN: u64 = 512 << 20;

/// How many extra bytes of dead log each slot has room for. Each disk's spare space is divided among the slots that may
/// share the disk, and the smallest share is returned. `free` yields the index of each live slot, and the free bytes of
/// its disk if they are known. None if none are known.
pub fn spare_bytes(free: impl Iterator<Item = (usize, Option<u64>)>, mounts: &SlotMounts) -> Option<u64> {
    let id = |mount: &Option<SlotMount>| mount.map(|mount| mount.file_system).filter(|id| *id != 0);
    let share = |(slot, free): (usize, Option<u64>)| {
        let may_share = |other: &&Option<SlotMount>| id(&mounts[slot]).zip(id(other)).is_none_or(|(a, b)| a == b);
        Some(free?.saturating_sub(FREE_MIN) / mounts.iter().filter(may_share).count() as u64)
    };
    free.filter_map(share).min()
}

/// The bytes of extra dead log that may accumulate while commits are running, beyond the cleaner's usual target.
pub fn allowance(live: u64, spare_bytes: u64) -> u64 {
    spare_bytes.min(live / ALLOWANCE_PER_LIVE.1 * ALLOWANCE_PER_LIVE.0)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_allowance_shrinks_with_the_fullest_disk() {
        const THREE: [u64; 6] = [1, 1, 2, 2, 3, 3];
        // The slots' file systems, the free MiB of the last slot's disk, and the allowance for 1000 MiB of live data.
        let rows = [
            (THREE, 100_000, 800),
            (THREE, 512 + 1600, 800),
            (THREE, 512 + 600, 300),
            ([1; 6], 512 + 600, 100),
            ([0; 6], 512 + 600, 100),
            (THREE, 512, 0),
            (THREE, 0, 0),
        ];
        for (ids, last, want) in rows {
            let mounts = ids.map(|file_system| Some(SlotMount { own: true, depth: 1, file_system }));
            let free = [(0, Some(u64::MAX)), (2, None), (5, Some(last << 20))];
            let spare = spare_bytes(free.into_iter(), &mounts).unwrap();
            assert_eq!(allowance(1000 << 20, spare) >> 20, want, "{ids:?} {last}");
        }
        assert_eq!(spare_bytes([(0, None)].into_iter(), &[None; 6]), None);
    }
}
