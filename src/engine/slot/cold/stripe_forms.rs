//! Finds out whether a slot has a copy or a fragment of each stripe, from the holes in its files.

use crate::base::bugs::seeded_bug;
use crate::base::lsn::{Lsn, Slot};
use crate::engine::checkpoint::freed::{FreedRanges, LogRange};
use crate::engine::disk::SlotDir;
use crate::engine::format::erasure_code::CELL;
use crate::engine::format::file_name::FileName;
use crate::engine::format::stripe::{STRIPE, StripeHeader};
use crate::engine::format::superblock::Geometry;
use crate::engine::repair::coding::StripePlace;
use crate::engine::slot::read_around::read_or_empty;
use std::io;

/// The maximum number of holes of a file that one call examines. The rest of the file counts as data.
const HOLES_MAX: usize = 256 << 10;
/// The maximum number of fragments that an open checks, starting with the newest file. The coder checks the rest later
/// (K9).
const OPEN_FRAGMENTS_MAX: usize = 4 << 10;
/// The maximum number of fragment files from which an open reads a header.
const OPEN_FILES_MAX: usize = 16;

/// How many bytes of data, as opposed to holes, one file has within one stripe.
#[derive(Clone, Copy)]
struct StripeData {
    all: u64,
    /// The offset in the stripe at which the data ends.
    end: u64,
}

fn data_in(dir: &dyn SlotDir, (name, offset): (FileName, u64), stripes: usize) -> io::Result<Vec<StripeData>> {
    let range = offset..offset + stripes as u64 * STRIPE;
    let holes = match dir.holes(name, range.clone(), HOLES_MAX) {
        Err(e) if e.kind() == io::ErrorKind::NotFound => vec![range],
        other => other?,
    };
    let mut found = vec![StripeData { all: STRIPE, end: STRIPE }; stripes];
    for hole in holes {
        for stripe in (hole.start - offset) / STRIPE..(hole.end - offset).div_ceil(STRIPE) {
            let [from, to] = [hole.start, hole.end].map(|n| n.saturating_sub(offset + stripe * STRIPE).min(STRIPE));
            let data = &mut found[stripe as usize];
            data.all -= to - from;
            if to == STRIPE {
                data.end = from;
            }
        }
    }
    Ok(found)
}

/// The form in which the slot has each stripe from `from` on. The stripes must lie in one protection group.
pub fn places(dir: &dyn SlotDir, from: Lsn, stripes: usize, pg_size: u64) -> io::Result<Vec<StripePlace>> {
    let copies = data_in(dir, FileName::segment_of(from, pg_size), stripes)?;
    let fragments = data_in(dir, FileName::fragment_of(from, pg_size), stripes)?;
    let place = |(copy, fragment): (StripeData, StripeData)| StripePlace {
        has_copy: copy.all > 0,
        fragment_bytes: fragment.all,
    };
    Ok(copies.into_iter().zip(fragments).map(place).collect())
}

/// The length of the slot's fragment of the stripe at `at`, good or bad; 0 if it has none.
pub fn fragment_end(dir: &dyn SlotDir, at: Lsn, pg_size: u64) -> io::Result<u64> {
    Ok(data_in(dir, FileName::fragment_of(at, pg_size), 1)?[0].end)
}

/// The header of the slot's fragment of the stripe at `at`.
pub fn header(dir: &dyn SlotDir, slot: Slot, at: Lsn, geometry: &Geometry) -> Option<StripeHeader> {
    let (name, offset) = FileName::fragment_of(at, geometry.pg_size);
    StripeHeader::decode(&read_or_empty(dir, name, offset, CELL).ok()?, at, geometry.seed(), slot)
}

/// The stripes below `end` for which the slot appears to have a fragment, and so needs no copy. The check is cheap
/// enough for an open.
pub fn coded_ranges(dir: &dyn SlotDir, slot: Slot, end: Lsn, geometry: &Geometry) -> io::Result<FreedRanges> {
    let mut coded = FreedRanges::default();
    seeded_bug!(HoleTrusted: coded.add(LogRange { from: Lsn::NONE, to: end.floor(STRIPE) }));
    let mut fragments_left = OPEN_FRAGMENTS_MAX;
    let mut files_left = 0..OPEN_FILES_MAX;
    for name in dir.list()?.into_iter().rev() {
        let FileName::Cold(pg) = name else { continue };
        let Some(from) = FileName::begin_of(pg, geometry.pg_size).filter(|from| *from < end) else { continue };
        let to = end.floor(STRIPE).min(from + geometry.pg_size);
        if fragments_left == 0 {
            coded.add(LogRange { from, to });
            continue;
        }
        let data = data_in(dir, (name, 0), ((to - from) / STRIPE) as usize)?;
        let unbroken = (0..).zip(data).filter(|(_, data)| data.all > 0 && data.all == data.end);
        let mut found: Vec<(Lsn, u64)> = unbroken.map(|(n, data)| (from + n * STRIPE, data.all)).collect();
        // Check the fragments' headers, because the file may be truncated, or belong to another slot or volume.
        let is_bad = |(at, len): &(Lsn, u64)| {
            header(dir, slot, *at, geometry).is_none_or(|header| header.fragment_len() as u64 > *len)
        };
        let is_read = files_left.next().is_some() || coded.ranges().is_empty();
        if is_read && found.pop_if(|last| is_bad(last)).is_some() && found.first().is_some_and(is_bad) {
            continue;
        }
        fragments_left -= found.len().min(fragments_left);
        for (from, _) in found {
            coded.add(LogRange { from, to: from + STRIPE });
        }
    }
    Ok(coded)
}

/// Removes the slot's fragment files that have become empty.
pub fn remove_empty_files(dir: &dyn SlotDir, pg_size: u64) -> io::Result<()> {
    for name in dir.list()?.into_iter().filter(|name| matches!(name, FileName::Cold(_))) {
        if dir.holes(name, 0..pg_size, 1)?.contains(&(0..pg_size)) {
            dir.remove(name)?;
        }
    }
    Ok(())
}
