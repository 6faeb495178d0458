//! Creates a new volume on six blank slots, or a fork on at least four. Its first epoch is 1, and begins at the second block.

use crate::base::bugs::seeded_bug;
use crate::base::lsn::{Lsn, Slot, SlotSet, format};
use crate::engine::disk::SlotDir;
use crate::engine::format::file_name::FileName;
use crate::engine::format::superblock::{Durability, Geometry, ScrubMark, Superblock};
use crate::engine::quorum::WRITE_QUORUM;
use crate::engine::quorum::epochs::EpochHistory;
use crate::engine::quorum::vote::{self, Join};
use crate::engine::recovery::answers::{succeeded, too_few};
use crate::engine::recovery::open::{Opened, fence_check};
use crate::engine::recovery::recover::Recovered;
use crate::engine::recovery::survey::Survey;
use crate::engine::slot::access::VolumeAccess;
use crate::engine::slot::superblock_io;
use crate::error::OpenError;
use crate::health::Gap;
use std::io;

/// Formats the slots, and opens the new volume for writing.
pub fn create<F: VolumeAccess>(fleet: &F, geometry: Geometry, durability: Durability) -> Result<Opened, OpenError> {
    create_as(fleet, geometry, durability, false)
}

/// Like `create`, but for a clone, which is marked as unfinished until it has all pages.
pub fn create_clone<F: VolumeAccess>(
    fleet: &F,
    geometry: Geometry,
    durability: Durability,
) -> Result<Opened, OpenError> {
    create_as(fleet, geometry, durability, true)
}

fn create_as<F: VolumeAccess>(
    fleet: &F,
    geometry: Geometry,
    durability: Durability,
    unfinished: bool,
) -> Result<Opened, OpenError> {
    seeded_bug!(CloneUnmarked: unfinished = false);
    let begin = Lsn(geometry.block());
    let history = EpochHistory::first(begin);
    let mounts = fleet.mounts();
    let superblock = move |slot: Slot, history: &EpochHistory| Superblock {
        format: format::VERSION,
        geometry,
        slot,
        number: 1,
        version: 0,
        incarnation: 1,
        history: history.clone(),
        join: Join::Full,
        clean: None,
        manifest: Lsn::NONE,
        redo: Lsn::NONE,
        durability,
        unfinished,
        gaps: Vec::new(),
        unchecked: Gap::NONE,
        scrub: ScrubMark::default(),
        disks: Default::default(),
        mounts,
        upstream: None,
        cold: Default::default(),
        commit: Default::default(),
    };
    let first = history.clone();
    let answers = fleet.each(SlotSet::ALL, move |slot, dir: &dyn SlotDir| {
        if !dir.list()?.is_empty() {
            return Err(io::ErrorKind::AlreadyExists.into());
        }
        dir.create_new(FileName::Claim(1))?;
        superblock_io::write_super(dir, &superblock(slot, &first))
    });
    let took_part = succeeded(&answers);
    if geometry.is_fork && took_part.len() < WRITE_QUORUM {
        return Err(too_few("a new fork needs four slots", answers, None));
    } else if !geometry.is_fork && took_part != SlotSet::ALL {
        return Err(too_few("a new volume needs all six slots", answers, None));
    }
    // Give up if another process has already opened the new volume.
    fence_check(fleet, 1, took_part)?;
    let superblocks = Vec::from_iter(Slot::ALL.map(|s| took_part.contains(s).then(|| superblock(s, &history))));
    let survey = Survey::take(fleet)?;
    let choice = vote::choose_decision(&survey.votes()).map_err(|e| survey.quorum_error(e.to_string()))?;
    let recovered = Recovered::new_volume(survey, choice, history.clone(), begin);
    let (covering, shrunk) = (SlotSet::NONE, SlotSet::NONE);
    Ok(Opened {
        geometry,
        number: 1,
        history,
        begin,
        took_part,
        superblocks,
        covering,
        shrunk,
        recovered,
        sealer: None,
    })
}
