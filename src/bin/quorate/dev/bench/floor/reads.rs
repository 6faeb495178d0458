//! The baseline for page reads: reads the same bytes directly from the segment files, without the engine.

use crate::cli_error::CliError;
use crate::dev::random::Xorshift;
use crate::input::volume_path::VolumePath;
use memmap2::MmapMut;
use quorate::{Health, Lsn};
use rustix::fs::{Mode, OFlags};
use std::collections::BTreeSet;
use std::io;
use std::os::fd::OwnedFd;

/// Reads the same bytes as the volume.
///
/// They must be the same bytes, because disks differ in how they store them: zram, for example, takes no space for a
/// block of equal words and compresses others. A page's record takes one block more than the page, and that block is
/// not read here.
pub struct FloorReads {
    /// For each slot, its segments.
    slots: Vec<Vec<OwnedFd>>,
    /// For each page, the index of its segment and the offset there.
    locations: Vec<(usize, u64)>,
    buffer: MmapMut,
}

impl FloorReads {
    /// Each of `records` is the LSN of a page's image.
    pub fn open(volume: &VolumePath, health: &Health, records: &[Lsn]) -> Result<FloorReads, CliError> {
        let segments: BTreeSet<u64> = records.iter().map(|lsn| lsn.0 / health.pg_size).collect();
        let block = u64::from(health.block_size);
        let location = |lsn: &Lsn| {
            let segment = segments.range(..lsn.0 / health.pg_size).count();
            (segment, lsn.0 % health.pg_size / block * block)
        };
        let mut slots = Vec::new();
        for slot in volume.slots() {
            let flags = OFlags::RDONLY | OFlags::CLOEXEC;
            let open = |segment: &u64| {
                let path = slot.join(format!("seg-{segment:08x}"));
                let open = |flags| rustix::fs::open(&path, flags, Mode::empty());
                let direct = flags | OFlags::DIRECT;
                open(direct | OFlags::NOATIME).or_else(|_| open(direct)).or_else(|_| open(flags))
            };
            // A slot that lacks one of the segments is left out.
            slots.extend(segments.iter().map(open).collect::<Result<Vec<_>, _>>().ok());
        }
        if slots.is_empty() || records.is_empty() {
            return Err(CliError::new("no slot has all pages that the benchmark reads: run `quorate repair` first"));
        }
        let buffer = MmapMut::map_anon(health.page_size as usize);
        let buffer = buffer.map_err(|e: io::Error| CliError::new(format!("no memory for the benchmark: {e}")))?;
        Ok(FloorReads { slots, locations: records.iter().map(location).collect(), buffer })
    }

    /// Reads one of the pages from one of the slots.
    pub fn read(&mut self, random: &mut Xorshift) -> Result<(), CliError> {
        let segments = &self.slots[random.index(self.slots.len())];
        let (segment, offset) = self.locations[random.index(self.locations.len())];
        match rustix::io::pread(&segments[segment], &mut self.buffer[..], offset) {
            Ok(n) if n == self.buffer.len() => Ok(()),
            Ok(n) => Err(CliError::new(format!("a read of the benchmark ended after {n} bytes: please report this"))),
            Err(e) => Err(CliError::new(format!("a read of the benchmark failed: {e}"))),
        }
    }
}
