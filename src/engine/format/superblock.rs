//! The superblock `epoch-<n>` of a slot: the decision of epoch `n`, the newest manifest, and the gaps of all slots.
//!
//! The file has two *places*, each with a copy. A new version overwrites the damaged or older copy, is made durable,
//! and then overwrites the other copy. So one torn write or bad sector never brings back an old version (I14). This
//! module encodes and decodes the copies; `slot` writes them.

use crate::base::cold::Cold;
use crate::base::lsn::{Lsn, SLOTS, Slot, format};
use crate::base::time::time_of;
use crate::bucket::URL_MAX;
use crate::config::backup::lease_of;
use crate::engine::quorum::epochs::{EpochEntry, EpochHistory};
use crate::engine::quorum::gaps::GAPS_MAX;
use crate::engine::quorum::mounts::{SlotMount, SlotMounts};
use crate::engine::quorum::vote::Join;
use crate::error::{SuperFault, Undecodable};
use crate::health::{FaultCounts, Gap, Upstream};
use bytes::{Buf, BufMut};
use std::io;
use std::time::{Duration, SystemTime};
use uuid::Uuid;
use zerocopy::little_endian::{U32, U64};
use zerocopy::{FromBytes, FromZeros, Immutable, IntoBytes, KnownLayout, Unaligned};

/// One version of an epoch's superblock on one slot.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Superblock {
    /// The format version of this superblock, and of the log up to and including its epoch.
    pub format: u32,
    pub geometry: Geometry,
    pub slot: Slot,
    /// The epoch whose opener created the file: the number in its name.
    pub number: u64,
    /// The version of the file's contents, incremented with each write.
    pub version: u64,
    /// The number of times that the slot was formatted. Informative.
    pub incarnation: u64,
    /// The epoch history, starting with the epoch that contains the redo point.
    pub history: EpochHistory,
    pub join: Join,
    /// The clean mark: the end of the log, if the writer closed with nothing in flight.
    pub clean: Option<Lsn>,
    /// The newest manifest; none before the first.
    pub manifest: Lsn,
    /// The redo point of the newest manifest.
    pub redo: Lsn,
    pub durability: Durability,
    /// The volume is a clone that is not complete yet (I49).
    pub unfinished: bool,
    /// The possible gaps of all slots, for repair. They play no part when an opener chooses among the superblocks.
    pub gaps: Vec<(Slot, Gap)>,
    /// The range in which the slots' copies have not been compared since a writer died.
    pub unchecked: Gap,
    pub scrub: ScrubMark,
    /// The mount on which each slot's directory was last seen. If a slot is blank and lies on another mount, its disk
    /// may merely be unmounted (I50).
    pub mounts: SlotMounts,
    /// The bucket from which the volume gets the log that its slots do not have.
    pub upstream: Option<Upstream>,
    pub cold: ColdSetting,
    pub commit: CommitSetting,
    pub disks: DiskRecord,
}

impl Superblock {
    /// True if the volume follows a bucket.
    pub fn is_standby(&self) -> bool {
        self.upstream.as_ref().is_some_and(|upstream| upstream.follows)
    }

    /// The address below which, according to this superblock, all log was durable on four slots.
    pub fn proven_end(&self) -> Lsn {
        let manifest = if self.manifest.is_none() { Lsn::NONE } else { self.manifest + 1 };
        self.history.last().begin.max(manifest).max(self.clean.unwrap_or(Lsn::NONE))
    }

    /// The number of the segment in which the proven log ends.
    pub fn last_segment(&self) -> u64 {
        self.proven_end().0 / self.geometry.pg_size
    }

    /// Encodes one copy of the superblock, `PLACE` bytes long. The error holds [`HistoryTooLong`] or [`Undecodable`].
    pub fn encode(&self) -> io::Result<Vec<u8>> {
        let bytes = self.to_place().map_err(io::Error::other)?;
        Undecodable::unless(Superblock::decode(&bytes).is_ok(), "a superblock").map_err(io::Error::other)?;
        Ok(bytes)
    }

    fn to_place(&self) -> Result<Vec<u8>, HistoryTooLong> {
        let entries = self.history.since(self.redo);
        if entries.len() > ENTRIES_MAX {
            return Err(HistoryTooLong(entries.len()));
        }
        let gaps = &self.gaps[..self.gaps.len().min(ALL_GAPS_MAX)];
        let g = &self.geometry;
        let (join, join_at, join_by) = match self.join {
            Join::Full => (JOIN_FULL, Lsn::NONE, 0),
            Join::Unset => (JOIN_UNSET, Lsn::NONE, 0),
            Join::At { at, by } => (JOIN_AT, at, by),
        };
        let raw = RawSuper {
            magic: MAGIC,
            format: U32::new(self.format),
            incompatible: U64::new(
                if self.unfinished { UNFINISHED_CLONE } else { 0 }
                    | if self.is_standby() { STANDBY } else { 0 }
                    | if g.is_fork { FORK } else { 0 }
                    | if g.has_small_blocks() { SMALL_BLOCKS } else { 0 }
                    | if self.commit.lease.is_some() { SYNCHRONOUS } else { 0 }
                    | if self.cold.is_on() { FRAGMENTS } else { 0 },
            ),
            version: U64::new(self.version),
            volume: g.volume.into_bytes(),
            log: g.log.into_bytes(),
            number: U64::new(self.number),
            incarnation: U64::new(self.incarnation),
            page_size: U32::new(g.page_size),
            block_size: U32::new(g.block_size),
            pg_size: U64::new(g.pg_size),
            lal: U64::new(format::LAL),
            slot: self.slot.0,
            join,
            clean: u8::from(self.clean.is_some()),
            durability: match self.durability {
                Durability::Dsync => 0,
                Durability::Flush => 1,
            },
            entries: U32::new(entries.len() as u32),
            gaps: U32::new(gaps.len() as u32),
            cold: U32::new(self.cold.encode()),
            join_at: U64::new(join_at.0),
            join_by: U64::new(join_by),
            clean_end: U64::new(self.clean.unwrap_or(Lsn::NONE).0),
            manifest: U64::new(self.manifest.0),
            redo: U64::new(self.redo.0),
            lease_ms: U32::new(
                self.commit.lease.map_or(self.commit.is_forced.into(), |lease| lease.as_millis() as u32),
            ),
            commit_changes: U32::new(self.commit.changes),
            unchecked_from: U64::new(self.unchecked.from.0),
            unchecked_to: U64::new(self.unchecked.to.0),
            scrub_at: U64::new(self.scrub.at.0),
            scrub_begun: U64::new(self.scrub.begun_us),
            mounts: self.mounts.map(|mount| U64::new(mount.map_or(0, encode_mount))),
            ..RawSuper::new_zeroed()
        };
        let mut out = Vec::with_capacity(PLACE);
        out.extend_from_slice(raw.as_bytes());
        for e in entries {
            out.extend_from_slice(RawEpoch::from(e).as_bytes());
        }
        for (slot, gap) in gaps {
            let raw = RawGap { from: U64::new(gap.from.0), to: U64::new(gap.to.0), slot: slot.0, reserved: [0; 7] };
            out.extend_from_slice(raw.as_bytes());
        }
        if let Some(upstream) = &self.upstream {
            out.resize(UPSTREAM_AT, 0);
            out.put_u64_le(upstream.term);
            out.put_u16_le(upstream.url.len() as u16);
            out.put_slice(upstream.url.as_bytes());
        }
        out.resize(DISKS_AT, 0);
        self.disks.encode(&mut out);
        out.resize(PLACE, 0);
        let crc = checksum(&out);
        out[CRC_AT..CRC_AT + 4].copy_from_slice(U32::new(crc).as_bytes());
        Ok(out)
    }

    /// Decodes and checks one of the two copies in a superblock file.
    pub fn decode(place: &[u8]) -> Result<Superblock, SuperFault> {
        let place = place.get(..PLACE).ok_or(SuperFault::Damaged)?;
        let (raw, rest) = RawSuper::read_from_prefix(place).map_err(|_| SuperFault::Damaged)?;
        if raw.magic != MAGIC || raw.crc.get() != checksum(place) {
            return Err(SuperFault::Damaged);
        }
        // The checksum is correct, so an unknown format version is not damage. Report it with a separate error.
        if !(1..=format::VERSION).contains(&raw.format.get()) {
            return Err(SuperFault::Version(raw.format.get()));
        }
        let unknown =
            raw.incompatible.get() & !(UNFINISHED_CLONE | STANDBY | FORK | FRAGMENTS | SMALL_BLOCKS | SYNCHRONOUS);
        if unknown != 0 {
            return Err(SuperFault::Features(unknown));
        }
        if raw.lal.get() != format::LAL {
            return Err(SuperFault::Lal(raw.lal.get()));
        }
        let entries = raw.entries.get() as usize;
        let gaps = raw.gaps.get() as usize;
        if entries > ENTRIES_MAX || gaps > ALL_GAPS_MAX || raw.slot as usize >= SLOTS {
            return Err(SuperFault::Damaged);
        }
        let (entries, rest) =
            <[RawEpoch]>::ref_from_prefix_with_elems(rest, entries).map_err(|_| SuperFault::Damaged)?;
        let (gaps, _) = <[RawGap]>::ref_from_prefix_with_elems(rest, gaps).map_err(|_| SuperFault::Damaged)?;
        let entries = entries.iter().map(EpochEntry::from);
        let geometry = Geometry {
            volume: Uuid::from_bytes(raw.volume),
            log: Uuid::from_bytes(raw.log),
            page_size: raw.page_size.get(),
            block_size: raw.block_size.get(),
            pg_size: raw.pg_size.get(),
            is_fork: raw.incompatible.get() & FORK != 0,
        };
        let numbers = [raw.number, raw.version, raw.incarnation, raw.join_at, raw.clean_end, raw.manifest, raw.redo];
        let marks = [raw.unchecked_from, raw.unchecked_to, raw.scrub_at, raw.scrub_begun];
        let gaps_are_valid =
            gaps.iter().all(|g| (g.slot as usize) < SLOTS && g.from.get() <= g.to.get() && in_range(g.to));
        if !is_valid_geometry(&geometry) || !gaps_are_valid || !numbers.into_iter().chain(marks).all(in_range) {
            return Err(SuperFault::Damaged);
        }
        let history = EpochHistory::from_entries(entries.collect()).map_err(|_| SuperFault::Damaged)?;
        let clean = (raw.clean != 0).then_some(Lsn(raw.clean_end.get()));
        // A valid superblock lists no epoch above its own, and its clean mark is not below the start of its last epoch.
        let newest = history.entries().last();
        if newest.is_some_and(|e| e.epoch > raw.number.get() || clean.is_some_and(|end| end < e.begin)) {
            return Err(SuperFault::Damaged);
        }
        Ok(Superblock {
            format: raw.format.get(),
            geometry,
            slot: Slot(raw.slot),
            number: raw.number.get(),
            version: raw.version.get(),
            incarnation: raw.incarnation.get(),
            history,
            join: match raw.join {
                JOIN_FULL => Join::Full,
                JOIN_UNSET => Join::Unset,
                JOIN_AT => Join::At { at: Lsn(raw.join_at.get()), by: raw.join_by.get() },
                _ => return Err(SuperFault::Damaged),
            },
            clean,
            manifest: Lsn(raw.manifest.get()),
            redo: Lsn(raw.redo.get()),
            durability: if raw.durability == 1 { Durability::Flush } else { Durability::Dsync },
            unfinished: raw.incompatible.get() & UNFINISHED_CLONE != 0,
            gaps: gaps.iter().map(|g| (Slot(g.slot), Gap { from: Lsn(g.from.get()), to: Lsn(g.to.get()) })).collect(),
            unchecked: Gap { from: Lsn(raw.unchecked_from.get()), to: Lsn(raw.unchecked_to.get()) },
            scrub: ScrubMark { at: Lsn(raw.scrub_at.get()), begun_us: raw.scrub_begun.get() },
            mounts: raw.mounts.map(|mount| decode_mount(mount.get())),
            upstream: decode_upstream(&place[UPSTREAM_AT..], raw.incompatible.get() & STANDBY != 0)?,
            cold: ColdSetting::decode(raw.cold.get(), raw.incompatible.get() & FRAGMENTS != 0)?,
            commit: CommitSetting {
                lease: (raw.incompatible.get() & SYNCHRONOUS != 0).then(|| lease_of(raw.lease_ms.get().into())),
                is_forced: raw.incompatible.get() & SYNCHRONOUS == 0 && raw.lease_ms.get() == 1,
                changes: raw.commit_changes.get(),
            },
            disks: DiskRecord::decode(&place[DISKS_AT..])?,
        })
    }

    /// Of the two copies in a superblock file, the valid one with the higher version.
    pub fn newest(file: &[u8]) -> Result<Superblock, SuperFault> {
        Superblock::newest_of(Superblock::places(file))
    }

    /// Like [`Superblock::newest`], but for the file's two copies after they were decoded.
    pub fn newest_of(places: SuperblockCopies) -> Result<Superblock, SuperFault> {
        match places {
            [Ok(a), Ok(b)] => Ok(if a.version >= b.version { a } else { b }),
            [Ok(one), Err(_)] | [Err(_), Ok(one)] => Ok(one),
            // Report an unknown format in preference to damage, because it is more informative.
            [Err(SuperFault::Damaged), Err(fault)] | [Err(fault), Err(_)] => Err(fault),
        }
    }

    /// Decodes both copies in a superblock file. They are usually equal, and comparing them is cheaper than a second
    /// checksum.
    pub fn places(file: &[u8]) -> SuperblockCopies {
        let first = Superblock::decode(file);
        let equal = file.len() >= 2 * PLACE && file[..PLACE] == file[PLACE..2 * PLACE];
        let second = if equal { first.clone() } else { Superblock::decode(file.get(PLACE..).unwrap_or_default()) };
        [first, second]
    }

    /// Returns the offset of the damaged or older copy, which the next version overwrites first, and the newest version
    /// number, or 0 if neither copy is valid.
    pub fn next_place(places: &SuperblockCopies) -> (usize, u64) {
        let [a, b] = places.each_ref().map(|place| place.as_ref().map(|s| s.version).ok());
        (if a <= b { 0 } else { PLACE }, a.max(b).unwrap_or(0))
    }
}

/// The properties of a volume that are fixed when it is created.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Geometry {
    /// The volume's identity.
    pub volume: Uuid,
    /// The log's identity, from which checksums are seeded. A clone that shares its origin's log keeps the origin's.
    pub log: Uuid,
    pub page_size: u32,
    pub block_size: u32,
    pub pg_size: u64,
    /// The volume is a fork: pages without a record are read from its parent.
    pub is_fork: bool,
}

impl Geometry {
    /// The seed of the checksums of records and group headers.
    pub fn seed(&self) -> u32 {
        crc32fast::hash(self.log.as_bytes())
    }

    /// The block size to which epochs, fragments and zeroed space are aligned. This size suits any disk to which the
    /// volume may be moved.
    pub fn block(&self) -> u64 {
        self.group_alignment().max(format::BLOCK_MIN)
    }

    pub fn group_alignment(&self) -> u64 {
        u64::from(self.block_size)
    }

    pub fn has_small_blocks(&self) -> bool {
        self.group_alignment() == format::SMALL_BLOCK
    }
}

/// How log writes are made durable. The value is for information only. `Flush` is accepted when a superblock is read,
/// but is never written.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
#[non_exhaustive]
pub enum Durability {
    /// Each write is durable by itself (`RWF_DSYNC`).
    #[default]
    Dsync,
    /// Log writes become durable by a flush that follows them.
    Flush,
}

/// Whether cold log is stored as full copies or as fragments, and with which erasure code.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct ColdSetting {
    /// The erasure code of any fragments that are stored on the slots now. It changes only while no slot has fragments
    /// (K13).
    pub present: Cold,
    pub wanted: Cold,
    /// How often the cold log setting was changed in this epoch. The superblock with the highest count has the newest
    /// setting.
    pub changes: u32,
}

impl ColdSetting {
    const CHANGES_MAX: u32 = (1 << 24) - 1;

    /// True if slots may have fragments.
    pub fn is_on(self) -> bool {
        self.present != Cold::Off
    }

    /// True if the fragments must be converted back to copies.
    pub fn is_reverting(self) -> bool {
        self.present != self.wanted
    }

    /// Returns the cold log setting after the user has chosen `wanted`: full copies, or an erasure code.
    pub fn with(self, wanted: Cold) -> ColdSetting {
        let present = if self.is_on() { self.present } else { wanted };
        ColdSetting { present, wanted, changes: (self.changes + 1).min(ColdSetting::CHANGES_MAX) }
    }

    /// Returns the cold log setting after all six slots have converted their fragments back to full copies.
    pub fn after_reverting(self) -> ColdSetting {
        ColdSetting { present: self.wanted, ..self.with(self.wanted) }
    }

    /// Whether the fragments of a slot whose superblock has the setting `own` can be trusted. An old directory may use
    /// another erasure code.
    pub fn trusts(self, own: ColdSetting) -> bool {
        self.is_on() && own.present == self.present
    }

    fn encode(self) -> u32 {
        self.changes << 8 | u32::from(self.wanted.number() << 4 | self.present.number())
    }

    fn decode(raw: u32, has_bit: bool) -> Result<ColdSetting, SuperFault> {
        let code = |bits: u32| match Cold::from_number((bits & 15).into()) {
            _ if !has_bit => Ok(Cold::Off),
            code => code.ok_or(SuperFault::Features(FRAGMENTS)),
        };
        let setting = ColdSetting { present: code(raw)?, wanted: code(raw >> 4)?, changes: raw >> 8 };
        if setting.is_on() == has_bit { Ok(setting) } else { Err(SuperFault::Features(FRAGMENTS)) }
    }
}

/// Whether commits wait for the bucket.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct CommitSetting {
    /// The length of the lease; set only if commits wait for the bucket.
    pub lease: Option<Duration>,
    /// An operator has forced synchronous commit off without reaching the bucket.
    pub is_forced: bool,
    /// How often the commit setting was changed in this epoch. The superblock with the highest count has the newest
    /// setting.
    pub changes: u32,
}

/// The progress of a scrub.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct ScrubMark {
    /// The address at which the current scrub continues.
    pub at: Lsn,
    /// When the current scrub began, in microseconds since 1970; 0 before the first scrub.
    pub begun_us: u64,
}

/// The faults of all six slots, and the last scrub. Each superblock has the whole record, so it outlasts a dead disk.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct DiskRecord {
    /// How often the record was changed. Among the superblocks of an epoch, the highest count has the newest record.
    pub changes: u64,
    /// When the last complete scrub ended, in microseconds since 1970; 0 before the first.
    scrubbed_us: u64,
    pub faults: [FaultCounts; SLOTS],
}

impl DiskRecord {
    pub fn scrubbed(&self) -> Option<SystemTime> {
        (self.scrubbed_us != 0).then(|| time_of(self.scrubbed_us))
    }

    pub fn set_scrubbed(&mut self, wall_us: u64) {
        self.changes = self.changes.saturating_add(1);
        self.scrubbed_us = wall_us.min(format::NUMBER_LIMIT - 1);
    }

    pub fn faults_mut(&mut self, slot: Slot) -> &mut FaultCounts {
        self.changes = self.changes.saturating_add(1);
        &mut self.faults[slot.index()]
    }

    pub fn forget(&mut self, slot: Slot) {
        *self.faults_mut(slot) = FaultCounts::default();
    }

    fn encode(&self, out: &mut Vec<u8>) {
        out.put_u64_le(self.changes);
        out.put_u64_le(self.scrubbed_us);
        for FaultCounts { repairs, errors, departures, incidents } in self.faults {
            [repairs, errors, departures, incidents].into_iter().for_each(|count| out.put_u32_le(count));
        }
    }

    fn decode(mut bytes: &[u8]) -> Result<DiskRecord, SuperFault> {
        let (changes, scrubbed_us) = (bytes.get_u64_le(), bytes.get_u64_le());
        let faults = Slot::ALL.map(|_| {
            let [repairs, errors, departures, incidents] = [(); 4].map(|()| bytes.get_u32_le());
            FaultCounts { repairs, errors, departures, incidents }
        });
        in_range(U64::new(scrubbed_us))
            .then_some(DiskRecord { changes, scrubbed_us, faults })
            .ok_or(SuperFault::Damaged)
    }
}

/// The epoch history does not fit into a superblock. A checkpoint shortens it.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
#[error("{0} epochs since the last checkpoint: a superblock holds {ENTRIES_MAX}")]
pub struct HistoryTooLong(pub usize);

/// The two decoded copies of a superblock file.
pub type SuperblockCopies = [Result<Superblock, SuperFault>; 2];

const CRC_AT: usize = 8;

fn checksum(place: &[u8]) -> u32 {
    let mut crc = crc32fast::Hasher::new();
    crc.update(&place[..CRC_AT]);
    crc.update(&place[CRC_AT + 4..]);
    crc.finalize()
}

fn in_range(number: U64) -> bool {
    number.get() < format::NUMBER_LIMIT
}

fn decode_upstream(mut bytes: &[u8], follows: bool) -> Result<Option<Upstream>, SuperFault> {
    let term = bytes.get_u64_le();
    let len = usize::from(bytes.get_u16_le());
    if term == 0 && !follows {
        return Ok(None);
    }
    if len > URL_MAX || !(1..format::NUMBER_LIMIT).contains(&term) {
        return Err(SuperFault::Damaged);
    }
    let url = bytes.get(..len).and_then(|url| str::from_utf8(url).ok()).ok_or(SuperFault::Damaged)?;
    Ok(Some(Upstream { url: url.into(), follows, trouble: None, term }))
}

pub fn is_valid_geometry(g: &Geometry) -> bool {
    let block = u64::from(g.block_size);
    g.page_size.is_power_of_two()
        && (format::PAGE_MIN..=format::PAGE_MAX).contains(&g.page_size)
        && block.is_power_of_two()
        && (g.has_small_blocks() || (format::BLOCK_MIN..=format::BLOCK_MAX).contains(&block))
        && g.pg_size > 0
        && g.pg_size.is_multiple_of(format::EXTENT)
        && g.pg_size <= format::PG_MAX
}

/// The length of each of the two copies in a superblock file.
pub const PLACE: usize = 16 << 10;
const MAGIC: [u8; 8] = *b"QUORSUPR";
/// The incompatible feature flag that marks an unfinished clone.
const UNFINISHED_CLONE: u64 = 1 << 3;
/// The feature flag of a volume that follows a bucket.
const STANDBY: u64 = 1 << 1;
/// The feature flag of a fork.
const FORK: u64 = 1 << 4;
/// The feature flag of a volume whose slots may have fragments in place of copies.
const FRAGMENTS: u64 = 1 << 5;
/// The feature flag of a volume with blocks of 512 bytes.
const SMALL_BLOCKS: u64 = 1 << 6;
/// The feature flag of a volume whose commits wait for its bucket.
const SYNCHRONOUS: u64 = 1 << 7;
/// The superblock offset of the fields about the bucket that the volume follows. They come after the longest possible
/// lists of epochs and gaps.
const UPSTREAM_AT: usize = 14_848;
/// The superblock offset of the record of the disks. It comes after the longest URL.
const DISKS_AT: usize = 16_128;
/// The maximum number of epoch entries in a superblock. A checkpoint is forced at half as many.
pub const ENTRIES_MAX: usize = 512;
const ALL_GAPS_MAX: usize = GAPS_MAX * SLOTS;

const JOIN_FULL: u8 = 0;
const JOIN_UNSET: u8 = 1;
const JOIN_AT: u8 = 2;

#[derive(Clone, Copy, FromBytes, IntoBytes, Immutable, KnownLayout, Unaligned)]
#[repr(C)]
struct RawSuper {
    magic: [u8; 8],
    crc: U32,
    format: U32,
    /// Features that a program must know to open the volume.
    incompatible: U64,
    /// Features that a program may ignore.
    compatible: U64,
    version: U64,
    volume: [u8; 16],
    /// The log's identity.
    log: [u8; 16],
    number: U64,
    incarnation: U64,
    page_size: U32,
    block_size: U32,
    pg_size: U64,
    lal: U64,
    slot: u8,
    join: u8,
    clean: u8,
    durability: u8,
    entries: U32,
    gaps: U32,
    cold: U32,
    join_at: U64,
    join_by: U64,
    clean_end: U64,
    manifest: U64,
    redo: U64,
    lease_ms: U32,
    commit_changes: U32,
    unchecked_from: U64,
    unchecked_to: U64,
    scrub_at: U64,
    scrub_begun: U64,
    mounts: [U64; SLOTS],
}

/// Encodes a slot's mount. Bit 63 is set for a dedicated mount, bits 56 to 62 hold the slot's depth below the mount
/// point, and the rest identifies the file system. The result is never 0, because a slot on `/` has a nonzero depth.
fn encode_mount(mount: SlotMount) -> u64 {
    u64::from(mount.own) << 63 | u64::from(mount.depth.min(127)) << 56 | mount.file_system & FILE_SYSTEM
}

fn decode_mount(raw: u64) -> Option<SlotMount> {
    let mount = SlotMount { own: raw >> 63 != 0, depth: (raw >> 56 & 127) as u8, file_system: raw & FILE_SYSTEM };
    (raw != 0).then_some(mount)
}

const FILE_SYSTEM: u64 = (1 << 56) - 1;

/// The on-disk form of an epoch's number and log range, as superblocks and manifests store it.
#[derive(Clone, Copy, FromBytes, IntoBytes, Immutable, KnownLayout, Unaligned)]
#[repr(C)]
pub struct RawEpoch {
    epoch: U64,
    begin: U64,
    end: U64,
}

impl From<&EpochEntry> for RawEpoch {
    fn from(e: &EpochEntry) -> RawEpoch {
        RawEpoch { epoch: U64::new(e.epoch), begin: U64::new(e.begin.0), end: U64::new(e.end.0) }
    }
}

impl From<&RawEpoch> for EpochEntry {
    fn from(raw: &RawEpoch) -> EpochEntry {
        EpochEntry { epoch: raw.epoch.get(), begin: Lsn(raw.begin.get()), end: Lsn(raw.end.get()) }
    }
}

#[derive(Clone, Copy, FromBytes, IntoBytes, Immutable, KnownLayout, Unaligned)]
#[repr(C)]
struct RawGap {
    from: U64,
    to: U64,
    slot: u8,
    reserved: [u8; 7],
}

#[cfg(test)]
mod tests {
    use super::*;

    pub fn sample() -> Superblock {
        Superblock {
            cold: Default::default(),
            commit: Default::default(),
            disks: DiskRecord {
                changes: 9,
                scrubbed_us: 1 << 50,
                faults: [1, 2, 3, 4, 5, 6].map(|n| FaultCounts {
                    repairs: n,
                    errors: 7,
                    departures: 8,
                    incidents: 9 * n,
                }),
            },
            upstream: None,
            format: format::VERSION,
            geometry: Geometry {
                volume: Uuid::from_u128(0x0123_4567_89AB_CDEF_0123_4567_89AB_CDEF),
                log: Uuid::from_u128(7),
                page_size: 16 << 10,
                block_size: 4096,
                pg_size: 10 << 30,
                is_fork: false,
            },
            slot: Slot(3),
            number: 7,
            version: 2,
            incarnation: 1,
            history: EpochHistory::first(Lsn(4096)).succeed(Lsn(5000), 7, Lsn(64 << 20)),
            join: Join::At { at: Lsn(4500), by: 7 },
            clean: Some(Lsn(1 << 30)),
            manifest: Lsn(4800),
            redo: Lsn(4700),
            durability: Durability::Flush,
            unfinished: false,
            gaps: vec![(Slot(1), Gap { from: Lsn(4096), to: Lsn(8192) })],
            unchecked: Gap { from: Lsn(4096), to: Lsn(5000) },
            scrub: ScrubMark { at: Lsn(4096), begun_us: 1 << 50 },
            mounts: [
                None,
                Some(SlotMount { own: true, depth: 0, file_system: 0 }),
                Some(SlotMount { own: false, depth: 1, file_system: 0 }),
                Some(SlotMount { own: true, depth: 127, file_system: FILE_SYSTEM }),
                None,
                Some(SlotMount { own: false, depth: 3, file_system: 5 }),
            ],
        }
    }

    #[test]
    fn a_superblock_is_read_as_written() {
        let s = sample();
        assert_eq!(size_of::<RawSuper>(), 256);
        assert_eq!(Superblock::decode(&s.to_place().unwrap()), Ok(s));
    }

    #[test]
    fn the_checksum_covers_every_byte() {
        let good = sample().to_place().unwrap();
        for at in (0..300).chain([PLACE - 1]) {
            let mut bad = good.clone();
            bad[at] ^= 1;
            assert_eq!(Superblock::decode(&bad), Err(SuperFault::Damaged), "{at}");
        }
    }

    /// `bytes` with `others` at offset `at`, and the right checksum for that.
    fn with(mut bytes: Vec<u8>, at: usize, others: &[u8]) -> Vec<u8> {
        bytes[at..at + others.len()].copy_from_slice(others);
        let crc = checksum(&bytes);
        bytes[CRC_AT..CRC_AT + 4].copy_from_slice(U32::new(crc).as_bytes());
        bytes
    }

    #[test]
    fn a_superblock_of_another_format_is_refused_by_name() {
        let change = |at: usize, byte: u8| Superblock::decode(&with(sample().to_place().unwrap(), at, &[byte]));
        assert_eq!(change(12, 1), Ok(Superblock { format: 1, ..sample() }));
        assert_eq!((change(12, 0), change(12, 99)), (Err(SuperFault::Version(0)), Err(SuperFault::Version(99))));
        assert_eq!(change(16, 4), Err(SuperFault::Features(4)));
        assert_eq!(change(104, 1), Err(SuperFault::Lal(format::LAL | 1)));
        assert_eq!(change(113, 3), Err(SuperFault::Damaged), "an unknown kind of join");
    }

    #[test]
    fn a_value_that_no_volume_has_is_damage_although_the_checksum_is_right() {
        const LIMIT: u64 = format::NUMBER_LIMIT;
        let gap = |slot, from, to| vec![(Slot(slot), Gap { from: Lsn(from), to: Lsn(to) })];
        /// A change, and whether the result is still a valid superblock.
        type Row<'a> = (&'a dyn Fn(&mut Superblock), bool);
        let rows: [Row<'_>; 28] = [
            (&|s| s.number = LIMIT - 1, true),
            (&|s| s.number = LIMIT, false),
            (&|s| s.version = LIMIT, false),
            (&|s| s.incarnation = LIMIT, false),
            (&|s| s.join = Join::At { at: Lsn(LIMIT), by: 7 }, false),
            (&|s| s.clean = Some(Lsn(LIMIT)), false),
            (&|s| s.manifest = Lsn(LIMIT), false),
            (&|s| s.slot = Slot(6), false),
            (&|s| s.gaps = gap(5, 8, 8), true),
            (&|s| s.gaps = gap(6, 8, 16), false),
            (&|s| s.gaps = gap(1, 16, 8), false),
            (&|s| s.gaps = gap(1, 8, LIMIT - 1), true),
            (&|s| s.gaps = gap(1, 8, LIMIT), false),
            (&|s| s.geometry.page_size = 4096, true),
            (&|s| s.geometry.page_size = 65_536, true),
            (&|s| s.geometry.page_size = 12_288, false),
            (&|s| s.geometry.page_size = 2048, false),
            (&|s| s.geometry.page_size = 131_072, false),
            (&|s| s.geometry.block_size = 65_536, true),
            (&|s| s.geometry.block_size = 12_288, false),
            (&|s| s.geometry.block_size = 2048, false),
            (&|s| s.geometry.block_size = 512, true),
            (&|s| s.geometry.block_size = 131_072, false),
            (&|s| s.geometry.pg_size = format::EXTENT, true),
            (&|s| s.geometry.pg_size = 0, false),
            (&|s| s.geometry.pg_size = format::EXTENT + 4096, false),
            (&|s| s.geometry.pg_size = format::PG_MAX, true),
            (&|s| s.geometry.pg_size = format::PG_MAX + format::EXTENT, false),
        ];
        for (row, (change, is_valid)) in rows.into_iter().enumerate() {
            let mut s = sample();
            change(&mut s);
            let read = Superblock::decode(&s.to_place().unwrap());
            assert_eq!(s.encode().is_ok(), is_valid, "row {row}");
            assert_eq!(s.geometry.group_alignment(), u64::from(s.geometry.block_size));
            assert_eq!(read, if is_valid { Ok(s) } else { Err(SuperFault::Damaged) }, "row {row}");
        }
    }

    #[test]
    fn the_higher_version_counts_and_one_damaged_copy_brings_back_no_old_one() {
        let (mut old, new) = (sample(), Superblock { version: 3, ..sample() });
        old.clean = None;
        let (a, b) = (old.to_place().unwrap(), new.to_place().unwrap());
        let file = |x: &[u8], y: &[u8]| [x, y].concat();
        let next_place = |file: &[u8]| Superblock::next_place(&Superblock::places(file)).0;
        assert_eq!(Superblock::newest(&file(&a, &b)), Ok(new.clone()));
        assert_eq!(Superblock::newest(&file(&b, &a)), Ok(new.clone()));
        assert_eq!(Superblock::newest(&file(&[0; PLACE], &b)), Ok(new));
        assert_eq!(Superblock::newest(&file(&[0; PLACE], &[1; PLACE])), Err(SuperFault::Damaged));
        assert_eq!(Superblock::newest(&[]), Err(SuperFault::Damaged));
        assert_eq!(next_place(&file(&a, &b)), 0);
        assert_eq!(next_place(&file(&b, &a)), PLACE);
        assert_eq!(next_place(&file(&b, &[0; PLACE])), PLACE);
        assert_eq!(next_place(&[]), 0);
    }

    /// A superblock with this number of epochs, which are empty except the first two.
    fn long(epochs: usize) -> Superblock {
        let mut s = Superblock { gaps: vec![], ..sample() };
        while s.history.entries().len() < epochs {
            let last = s.history.last();
            s.history = s.history.succeed(last.begin, last.epoch + 1, last.begin);
            s.number = last.epoch + 1;
        }
        s
    }

    #[test]
    fn an_epoch_above_the_files_own_is_damage_and_so_is_a_clean_end_below_its_begin() {
        let s = Superblock { clean: None, ..sample() };
        let last = s.history.last();
        for (number, clean, is_valid) in [
            (last.epoch, None, true),
            (last.epoch - 1, None, false),
            (last.epoch, Some(last.begin), true),
            (last.epoch, Some(Lsn(last.begin.0 - 1)), false),
        ] {
            let s = Superblock { number, clean, ..s.clone() };
            let read = Superblock::decode(&s.to_place().unwrap());
            assert_eq!(read, if is_valid { Ok(s) } else { Err(SuperFault::Damaged) });
        }
    }

    #[test]
    fn a_history_that_is_too_long_is_refused() {
        let longest = long(ENTRIES_MAX);
        let bytes = longest.to_place().unwrap();
        assert_eq!(Superblock::decode(&bytes), Ok(longest.clone()));
        assert_eq!(long(ENTRIES_MAX + 1).to_place(), Err(HistoryTooLong(ENTRIES_MAX + 1)));
        // One more entry, added in the encoded bytes: the last one is closed, and another follows it.
        let last = longest.history.last();
        let end = U64::new(last.begin.0);
        let another = RawEpoch { epoch: U64::new(last.epoch + 1), begin: end, end: U64::new(u64::MAX) };
        let behind = size_of::<RawSuper>() + ENTRIES_MAX * size_of::<RawEpoch>();
        let bytes = with(with(bytes, behind - 8, end.as_bytes()), behind, another.as_bytes());
        let count = U32::new(ENTRIES_MAX as u32 + 1);
        assert_eq!(Superblock::decode(&with(bytes, 116, count.as_bytes())), Err(SuperFault::Damaged));
    }

    #[test]
    fn a_superblock_holds_96_gaps_and_drops_the_rest() {
        let gap = (Slot(5), Gap { from: Lsn(4096), to: Lsn(8192) });
        let kept = |gaps: usize| {
            let bytes = Superblock { gaps: vec![gap; gaps], ..sample() }.to_place().unwrap();
            Superblock::decode(&bytes).map(|s| s.gaps.len())
        };
        // 16 for each slot.
        assert_eq!((kept(95), kept(96), kept(97)), (Ok(95), Ok(96), Ok(96)));
        // One more gap, added in the encoded bytes: of slot 0, and empty.
        let bytes = Superblock { gaps: vec![gap; 96], ..sample() }.to_place().unwrap();
        assert_eq!(Superblock::decode(&with(bytes, 120, &[97])), Err(SuperFault::Damaged));
    }
}
