//! Finds out which ranges of the log the running writer has freed so far.
//!
//! A reader or a fenced writer may be using an older page table. If no slot has a record that this table points to, the
//! newest manifest tells whether the record was freed or is lost.

use crate::base::lsn::{Lsn, format};
use crate::engine::checkpoint::freed::FreedRanges;
use crate::engine::checkpoint::manifest::Manifest;
use crate::engine::disk::{SlotDir, SlotDirs};
use crate::engine::format::file_name::FileName;
use crate::engine::format::superblock::Geometry;
use crate::engine::format::{record, sealed};
use crate::engine::slot::slot_files;

/// Number of manifests that are tried, newest first.
const TRIES: usize = 3;

/// The address and the freed ranges of the newest manifest that a superblock on a reachable slot names.
pub fn newest(dirs: &SlotDirs, geometry: &Geometry) -> (Lsn, FreedRanges) {
    let reachable = || dirs.iter().flatten();
    let superblocks =
        reachable().filter_map(|dir| slot_files::read_files(&**dir).ok()).flat_map(|files| files.superblocks);
    let ours = superblocks.filter(|s| s.geometry.volume == geometry.volume && !s.manifest.is_none());
    let mut named: Vec<Lsn> = ours.map(|s| s.manifest).collect();
    named.sort_unstable_by(|a, b| b.cmp(a));
    named.dedup();
    let read = |at: Lsn| reachable().find_map(|dir| read_manifest(&**dir, at, geometry));
    named.into_iter().take(TRIES).find_map(|at| Some((at, read(at)?.freed))).unwrap_or_default()
}

/// The manifest at `at` on one slot. Its epoch is not checked, because the caller's history may not know it yet.
fn read_manifest(dir: &dyn SlotDir, at: Lsn, geometry: &Geometry) -> Option<Manifest> {
    let (name, offset) = FileName::segment_of(at, geometry.pg_size);
    let frame_rest = (format::FRAME - at.0 % format::FRAME) as usize;
    let mut found = None;
    let mut decode = |bytes: &[u8]| {
        let record = record::decode(bytes, at, geometry.seed()).ok().map(|r| sealed::without_key(&r));
        found = record.and_then(|r| Manifest::of_record(&r.fields, r.payload));
    };
    dir.read_with(name, offset, frame_rest, &mut decode).ok()?;
    found
}
