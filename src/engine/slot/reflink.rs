//! Makes a slot of a cloned volume by reflink: its superblock, and segments that share their blocks with the origin's.
//! The file system copies a block when one of the volumes writes to it.

use crate::base::lsn::{EpochNumber, Lsn, SLOTS, format};
use crate::engine::disk::file::sync_dir;
use crate::engine::disk::owner;
use crate::engine::format::file_name::FileName;
use crate::engine::format::superblock::{Geometry, ScrubMark, Superblock};
use crate::engine::quorum::epochs::reach;
use crate::engine::quorum::vote::Join;
use crate::health::Gap;
use crate::os;
use std::fs::File;
use std::io;
use std::path::Path;
use uuid::Uuid;

/// The superblock of the clone's slot. It looks as if an opener of the source volume had decided that the log ends at
/// `end` (I48, see the protocol page). It is marked as unfinished.
pub fn first_superblock(origin: &Superblock, volume: Uuid, end: Lsn) -> Superblock {
    // The clone's identity is random, so it can supply the random part of the epoch number.
    let number = EpochNumber::after(origin.number, volume.as_u128() as u64).0;
    Superblock {
        geometry: Geometry { volume, ..origin.geometry },
        number,
        version: 0,
        incarnation: 1,
        history: origin.history.succeed(end, number, reach(end)),
        join: Join::Full,
        clean: None,
        unfinished: true,
        gaps: Vec::new(),
        unchecked: Gap::NONE,
        scrub: ScrubMark::default(),
        disks: Default::default(),
        mounts: [None; SLOTS],
        upstream: None,
        commit: Default::default(),
        ..origin.clone()
    }
}

/// Durably clones the segments and fragments in directory `from` into `to`, up to the end of the frame that holds
/// `end`. The slot must not convert stripes between full copies and fragments meanwhile.
///
/// Returns false if that is not possible: the file system has no reflinks, the directories lie on two file systems, or
/// `from` has no superblock of `epoch`, because another directory is in the slot's place.
pub fn segments(from: &Path, epoch: u64, to: &Path, pg_size: u64, end: Lsn, mode: u32) -> io::Result<bool> {
    if !from.join(FileName::Epoch(epoch).to_string()).try_exists()? {
        return Ok(false);
    }
    let end = end.ceil(format::FRAME);
    for entry in std::fs::read_dir(from)? {
        let name = entry?.file_name();
        let Some(pg) = name.to_str().and_then(FileName::parse).and_then(FileName::pg) else { continue };
        // Skip segments above `end`, which hold none of the clone's log.
        let Some(begin) = FileName::begin_of(pg, pg_size).filter(|begin| *begin < end) else { continue };
        let source = match File::open(from.join(&name)) {
            // The segment was freed meanwhile, so the clone does not need it.
            Err(e) if e.kind() == io::ErrorKind::NotFound => continue,
            other => other?,
        };
        let target = owner::create_file(&to.join(&name), mode)?;
        if !os::file::reflink(&target, &source)? {
            return Ok(false);
        }
        // Cut off the log that the source volume has written above `end`.
        if target.metadata()?.len() > end - begin {
            target.set_len(end - begin)?;
        }
        target.sync_all()?;
    }
    sync_dir(to)?;
    Ok(true)
}
