//! The manifest: the record that ends a checkpoint, and from which recovery starts. This file encodes and decodes it.
//! The format page of the manual has the layout.

use crate::base::cold::Cold;
use crate::base::lsn::{Lsn, format};
use crate::engine::checkpoint::freed::{FreedRanges, LogRange};
use crate::engine::checkpoint::page_table::{TOP_MAX, TableRoot};
use crate::engine::checkpoint::pending::RUNS_MAX;
use crate::engine::checkpoint::retention::{NO_STAMPS, RestoreBase, Retention};
use crate::engine::format::superblock::RawEpoch;
use crate::engine::quorum::epochs::{EpochEntry, EpochHistory};
use bytes::Bytes;
use zerocopy::little_endian::{U32, U64};
use zerocopy::{FromBytes, Immutable, IntoBytes, KnownLayout, Unaligned};

#[derive(Clone, Copy, FromBytes, IntoBytes, Immutable, KnownLayout, Unaligned)]
#[repr(C)]
struct RawManifest {
    redo: U64,
    next_page: U64,
    pages: U64,
    entries: U32,
    top: U32,
    freed: U32,
    wall_us: U64,
    age_us: U64,
    rewound: U64,
    runs: U32,
}

#[derive(Clone, Copy, FromBytes, IntoBytes, Immutable, KnownLayout, Unaligned)]
#[repr(C)]
struct RawRange {
    from: U64,
    to: U64,
}

/// The maximum number of epochs in a manifest, whose record must fit into one frame.
pub const ENTRIES_MAX: usize = 24 << 10;

/// The page table as of `redo`, and everything else that recovery needs.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Manifest {
    /// The redo point: page changes at or above it are not in the page table yet.
    pub redo: Lsn,
    /// The lowest page id that was never allocated.
    pub next_page: u64,
    /// The number of pages in the page table's leaves. Page table changes that are not yet written to a leaf do not
    /// count.
    pub pages: u64,
    /// The epoch history, ending with the current epoch. It has either all epochs, or those that
    /// [`FreedRanges::listed_epochs`] chose.
    pub history: Vec<EpochEntry>,
    pub root: TableRoot,
    /// The ranges of the log that are freed, and thus never read again.
    pub freed: FreedRanges,
    /// When the checkpoint began, by the wall clock: microseconds since 1970.
    pub wall_us: u64,
    /// When the checkpoint began, by the volume's monotonic clock.
    pub age_us: u64,
    /// The LSN of the past state to which this manifest rewinds the volume; 0 for an ordinary checkpoint.
    pub rewound: Lsn,
    /// The retained past states, and the list of checkpoints from which they are rebuilt. The list does not include
    /// this checkpoint yet, because the manifest's address is unknown until the manifest is appended. For the same
    /// reason, a pinned state that is rebuilt from this checkpoint stores 0 as the manifest's address: see
    /// [`Manifest::past_at`].
    pub past: Retention,
    /// The cold log setting: full copies or erasure coding. It is used only as the default for a restore or a new
    /// standby. `Manifest::to_record` stores it, and `Manifest::encode` does not.
    pub cold: Cold,
}

impl Manifest {
    /// The state before the first checkpoint of a volume whose log starts at `begin`.
    pub fn first(begin: Lsn) -> Manifest {
        Manifest { redo: begin, ..Manifest::default() }
    }

    pub fn encode(&self) -> Bytes {
        let raw = RawManifest {
            redo: U64::new(self.redo.0),
            next_page: U64::new(self.next_page),
            pages: U64::new(self.pages),
            entries: U32::new(self.history.len() as u32),
            top: U32::new(self.root.top.len() as u32),
            freed: U32::new(self.freed.ranges().len() as u32),
            wall_us: U64::new(self.wall_us),
            age_us: U64::new(self.age_us),
            rewound: U64::new(self.rewound.0),
            runs: U32::new(self.root.runs.len() as u32),
        };
        let mut out = raw.as_bytes().to_vec();
        for e in &self.history {
            out.extend_from_slice(RawEpoch::from(e).as_bytes());
        }
        for range in self.freed.ranges() {
            let raw = RawRange { from: U64::new(range.from.0), to: U64::new(range.to.0) };
            out.extend_from_slice(raw.as_bytes());
        }
        self.past.encode(&mut out);
        for lsn in self.root.top.iter().chain(&self.root.runs) {
            out.extend_from_slice(U64::new(lsn.0).as_bytes());
        }
        out.into()
    }

    /// Returns `None` if the payload is not a valid manifest. The record's checksum was correct, so the cause is
    /// another release or a bug.
    pub fn decode(payload: &[u8]) -> Option<Manifest> {
        let (raw, rest) = RawManifest::read_from_prefix(payload).ok()?;
        let entries = raw.entries.get() as usize;
        let top = raw.top.get() as usize;
        let runs = raw.runs.get() as usize;
        let numbers = [raw.redo, raw.next_page, raw.pages, raw.rewound];
        let too_many = entries > ENTRIES_MAX || top as u64 > TOP_MAX || runs > RUNS_MAX;
        if too_many || numbers.iter().any(|n| n.get() >= format::NUMBER_LIMIT) {
            return None;
        }
        let (entries, rest) = <[RawEpoch]>::ref_from_prefix_with_elems(rest, entries).ok()?;
        let (freed, rest) = <[RawRange]>::ref_from_prefix_with_elems(rest, raw.freed.get() as usize).ok()?;
        let range = |r: &RawRange| LogRange { from: Lsn(r.from.get()), to: Lsn(r.to.get()) };
        let freed = FreedRanges::from_ranges(freed.iter().map(range).collect())?;
        let (past, rest) = Retention::decode(rest)?;
        let (top, rest) = <[U64]>::ref_from_prefix_with_elems(rest, top).ok()?;
        let runs = <[U64]>::ref_from_bytes(rest).ok().filter(|r| r.len() == runs)?;
        let lsns = |raw: &[U64]| raw.iter().map(|l| Lsn(l.get())).collect();
        let history: Vec<EpochEntry> = entries.iter().map(EpochEntry::from).collect();
        if !EpochHistory::are_ordered(&history) {
            return None;
        }
        Some(Manifest {
            redo: Lsn(raw.redo.get()),
            next_page: raw.next_page.get(),
            pages: raw.pages.get(),
            history,
            // Some page table changes are not yet written to the page table's leaves. They are loaded later, from the
            // records listed in `runs`.
            root: TableRoot { top: lsns(top), runs: lsns(runs), ..TableRoot::default() },
            freed,
            wall_us: raw.wall_us.get(),
            age_us: raw.age_us.get(),
            rewound: Lsn(raw.rewound.get()),
            past,
            cold: Cold::Off,
        })
    }

    /// Returns the retained past states, and adds this checkpoint to the list of checkpoints from which past states are
    /// rebuilt. `lsn` is the address of this manifest.
    pub fn past_at(&self, lsn: Lsn) -> Retention {
        let (lowest_stamp, highest_stamp) = NO_STAMPS;
        let redo = self.redo;
        let rewound = self.rewound;
        let own =
            RestoreBase { lsn, redo, rewound, wall_us: self.wall_us, age_us: self.age_us, lowest_stamp, highest_stamp };
        let mut past = self.past.clone();
        past.add_base(own);
        for p in past.pins.iter_mut().filter(|p| p.redo == redo) {
            p.base = lsn;
        }
        past
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_manifest_decodes_to_what_was_encoded() {
        let m = Manifest {
            cold: Default::default(),
            redo: Lsn(8192),
            next_page: 12,
            pages: 9,
            history: vec![
                EpochEntry { epoch: 1, begin: Lsn(4096), end: Lsn(5000) },
                EpochEntry { epoch: 2, begin: Lsn(8192), end: Lsn::MAX },
            ],
            root: TableRoot {
                top: vec![Lsn(4096), Lsn::NONE, Lsn(7000)],
                runs: vec![Lsn(8000)],
                ..TableRoot::default()
            },
            freed: FreedRanges::from_ranges(vec![LogRange { from: Lsn(0), to: Lsn(format::EXTENT) }]).unwrap(),
            wall_us: 1_764_000_000_123_456,
            age_us: 77,
            rewound: Lsn(4096),
            past: Manifest::first(Lsn(4096)).past_at(Lsn::NONE),
        };
        let bytes = m.encode();
        assert_eq!(Manifest::decode(&bytes), Some(m));
        assert_eq!(Manifest::decode(&bytes[..bytes.len() - 8]), None);
        assert_eq!(Manifest::decode(&[bytes.to_vec(), vec![0; 8]].concat()), None);
        assert_eq!(Manifest::decode(&[]), None);
        assert_eq!(Manifest::decode(&[0xFF; 100]), None);
    }

    #[test]
    fn a_manifest_beyond_the_limits_or_with_unordered_epochs_is_refused() {
        let entry = |i: usize| EpochEntry { epoch: i as u64 + 1, begin: Lsn(4096), end: Lsn(4096) };
        let max = format::NUMBER_LIMIT - 1;
        let (epochs, top) = (ENTRIES_MAX, TOP_MAX as usize);
        let runs = RUNS_MAX;
        for (redo, next_page, pages, entries, top, runs, is_valid) in [
            (max, max, max, epochs, top, runs, true),
            (max + 1, 1, 1, 1, 1, 1, false),
            (1, max + 1, 1, 1, 1, 1, false),
            (1, 1, max + 1, 1, 1, 1, false),
            (1, 1, 1, epochs + 1, 1, 1, false),
            (1, 1, 1, 1, top + 1, 1, false),
            (1, 1, 1, 1, 1, runs + 1, false),
        ] {
            let root = TableRoot { top: vec![Lsn(4096); top], runs: vec![Lsn(8192); runs], ..TableRoot::default() };
            let history = (0..entries).map(entry).collect();
            let m = Manifest { redo: Lsn(redo), next_page, pages, history, root, ..Manifest::default() };
            assert_eq!(Manifest::decode(&m.encode()).is_some(), is_valid, "{redo} {next_page} {pages} {entries} {top}");
        }
        let (one, next) = (entry(0), EpochEntry { begin: Lsn(4000), ..entry(1) });
        for history in [
            vec![one, next],
            vec![one, one],
            vec![EpochEntry { end: Lsn(1), ..one }],
            vec![EpochEntry { epoch: 0, ..one }],
        ] {
            let m = Manifest { redo: Lsn(1), history, ..Manifest::default() };
            assert_eq!(Manifest::decode(&m.encode()), None, "{:?}", m.history);
        }
    }
}
