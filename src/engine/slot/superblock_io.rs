//! Reads and writes the superblocks and claims in one slot's directory, and removes obsolete ones.
//!
//! Their bytes are encoded in `format::superblock`; which superblock is right is decided in `quorum::vote`.

use crate::base::bugs::seeded_bug;
use crate::engine::disk::SlotDir;
use crate::engine::disk::file::epoch_lock::EpochLock;
use crate::engine::format::file_name::FileName;
use crate::engine::format::superblock::{self, Superblock, SuperblockCopies};
use crate::engine::quorum::epochs::EpochHistory;
use crate::engine::quorum::vote::Join;
use crate::engine::slot::cold::stripe_forms;
use crate::engine::slot::read_around::read_whole;
use crate::engine::slot::{evidence, reserve};
use std::io;
use uuid::Uuid;

/// Reads both copies of the superblock in a file.
pub fn read_super(dir: &dyn SlotDir, name: FileName) -> io::Result<SuperblockCopies> {
    let bytes = read_whole(dir, name, 2 * superblock::PLACE)?;
    Ok(dir.places(name, &bytes).unwrap_or_else(|| Superblock::places(&bytes)))
}

/// Writes a superblock's next version into both places of its file, one after the other, so that one copy verifies at
/// any moment (I14, see the protocol page).
pub fn write_super(dir: &dyn SlotDir, superblock: &Superblock) -> io::Result<()> {
    let name = FileName::Epoch(superblock.number);
    let (first, newest) = Superblock::next_place(&read_super(dir, name)?);
    let version = newest.max(superblock.version) + 1;
    let bytes = Superblock { version, ..superblock.clone() }.encode()?;
    reserve::with_reserve(dir, || dir.raise_last_segment(superblock.last_segment()))?;
    dir.write_at(name, first as u64, &bytes)?;
    seeded_bug!(SuperblockOnce: return Ok(()));
    dir.write_at(name, (superblock::PLACE - first) as u64, &bytes)
}

/// Writes the next version of an epoch's superblock. Two fields are taken from the slot's existing superblock: how
/// often the slot was formatted (`incarnation`), and its join point. If `is_complete` is set, the slot is instead
/// marked as having the entire log.
pub fn next_version(dir: &dyn SlotDir, superblock: Superblock, is_complete: bool) -> io::Result<()> {
    let copies = read_super(dir, FileName::Epoch(superblock.number))?;
    // Fail if the slot has no superblock. A blank directory in the slot's place must not pass for a complete copy, and
    // is formatted only when the slot rejoins.
    let own = Superblock::newest_of(copies)
        .map_err(|_| io::Error::new(io::ErrorKind::NotFound, "the slot has lost its superblock"))?;
    let join = if is_complete { Join::Full } else { own.join };
    let superblock = Superblock { join, incarnation: own.incarnation, ..superblock };
    write_super(dir, &superblock)?;
    if own.cold.present != superblock.cold.present { after_change_of_code(dir, &superblock) } else { Ok(()) }
}

/// Cleans up after the erasure code has changed. If the volume has no fragments any more, removes the empty fragment
/// files and releases the reserve's parts for erasure coding.
pub fn after_change_of_code(dir: &dyn SlotDir, superblock: &Superblock) -> io::Result<()> {
    let _lock = EpochLock::take(dir, superblock.number)?;
    if !superblock.cold.is_on() && highest_claim(dir)? == superblock.number {
        stripe_forms::remove_empty_files(dir, superblock.geometry.pg_size)?;
        reserve::give_up_cold_parts(dir)?;
    }
    Ok(())
}

/// Repairs a live slot's superblock and claim. True if one of them was missing or damaged.
pub fn check_superblock(dir: &dyn SlotDir, superblock: Superblock) -> io::Result<bool> {
    let names = dir.list()?;
    let epoch = FileName::Epoch(superblock.number);
    let claim = FileName::Claim(superblock.number);
    if !names.contains(&epoch) {
        return Err(io::Error::new(io::ErrorKind::NotFound, "the slot has lost its superblock"));
    }
    dir.check_writable(epoch)?;
    let copies = read_super(dir, epoch).unwrap_or_else(|_| Superblock::places(&[]));
    let own = copies.iter().flatten().max_by_key(|s| s.version);
    if own.is_some_and(|own| own.slot != superblock.slot || own.geometry.volume != superblock.geometry.volume) {
        return Err(io::Error::new(io::ErrorKind::InvalidData, "another volume's or slot's files"));
    }
    let mut repaired = false;
    if !names.contains(&claim) {
        dir.create_new(claim)?;
        repaired = true;
    }
    // Check the whole file for bad sectors, because a later version of the superblock may be longer.
    let has_bad_sector = || dir.read_shared(epoch, 0, 2 * superblock::PLACE).is_err();
    if copies.iter().any(Result::is_err) || has_bad_sector() {
        let own = own.map(|own| (own.join, own.incarnation)).unwrap_or((superblock.join, superblock.incarnation));
        write_super(dir, &Superblock { join: own.0, incarnation: own.1, ..superblock })?;
        repaired = true;
    }
    Ok(repaired)
}

/// The highest epoch for which the slot has a claim or a superblock file; 0 if the slot is blank.
pub fn highest_claim(dir: &dyn SlotDir) -> io::Result<u64> {
    let number = |name: FileName| match name {
        FileName::Claim(n) | FileName::Epoch(n) => n,
        _ => 0,
    };
    Ok(dir.list()?.into_iter().map(number).max().unwrap_or(0))
}

/// Reads the slot's highest claim for a fence check. `history` is the epoch history of the writer that makes the check.
/// Returns 0 if the slot belongs to another volume, which has its own epochs. Also returns 0 if the slot's history has
/// diverged, unless a successor of this writer wrote that history (I64, see the protocol page).
pub fn claim_of(dir: &dyn SlotDir, volume: Uuid, history: &EpochHistory) -> io::Result<u64> {
    let own = history.last().epoch;
    let newest_file = |names: Vec<FileName>| names.into_iter().filter(|n| matches!(n, FileName::Epoch(_))).max();
    let highest = highest_claim(dir)?;
    if let Some(epoch) = newest_file(dir.list()?)
        && let Ok(newest) = Superblock::newest_of(read_super(dir, epoch)?)
    {
        let is_successors = newest.history.contains_epoch(own);
        seeded_bug!(SuccessorPassedOver: is_successors = false);
        let has_diverged = || highest > own && !is_successors && evidence::divergence(dir, &newest, history).is_some();
        if newest.geometry.volume != volume || has_diverged() {
            return Ok(0);
        }
    }
    Ok(highest)
}

/// Removes the claims and superblocks of epochs older than `below`. Tail files stay until they are merged.
///
/// Removes nothing unless the slot has a valid superblock of epoch `below` or later. The directory may have been
/// replaced by an old copy of the slot, and only its superblocks show which volume the files belong to (I37).
pub fn remove_old_epochs(dir: &dyn SlotDir, below: u64) -> io::Result<()> {
    let names = dir.list()?;
    if !has_newer(dir, &names, below)? {
        return Ok(());
    }
    for name in names {
        if let FileName::Claim(n) | FileName::Epoch(n) = name
            && n < below
        {
            dir.remove(name)?;
        }
    }
    Ok(())
}

/// Whether the slot has a valid superblock of epoch `below` or later.
fn has_newer(dir: &dyn SlotDir, names: &[FileName], below: u64) -> io::Result<bool> {
    let newest = names.iter().filter_map(|n| matches!(n, FileName::Epoch(e) if *e >= below).then_some(*n)).max();
    let has_newer = match newest {
        Some(name) => Superblock::newest_of(read_super(dir, name)?).is_ok(),
        None => false,
    };
    seeded_bug!(RemoveBlindly: has_newer = true);
    Ok(has_newer)
}

/// Like [`remove_old_epochs`], but first overwrites the superblocks, so that a power cut cannot bring them back. Fails
/// if the slot has no newer superblock.
pub fn erase_old_epochs(dir: &dyn SlotDir, below: u64) -> io::Result<()> {
    let names = dir.list()?;
    if !has_newer(dir, &names, below)? {
        return Err(io::Error::new(io::ErrorKind::NotFound, "the slot has lost its superblock"));
    }
    for name in names {
        if matches!(name, FileName::Epoch(n) if n < below) {
            erase(dir, name)?;
        }
    }
    remove_old_epochs(dir, below)
}

/// Durably overwrites both copies of a superblock with zeros.
pub fn erase(dir: &dyn SlotDir, name: FileName) -> io::Result<()> {
    dir.write_at(name, 0, &[0; 2 * superblock::PLACE])
}
