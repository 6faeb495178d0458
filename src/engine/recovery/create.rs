//! Creates a new volume on six blank slots. Its first epoch is 1, and begins at the second block.

use crate::base::bugs::seeded_bug;
use crate::base::lsn::{Lsn, Slot, SlotSet, format};
use crate::engine::disk::SlotDir;
use crate::engine::format::file_name::FileName;
use crate::engine::format::superblock::{Durability, Geometry, ScrubMark, Superblock};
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
    if succeeded(&answers) != SlotSet::ALL {
        return Err(too_few("a new volume needs all six slots", answers, None));
    }
    // Give up if another process has already opened the new volume.
    fence_check(fleet, 1, SlotSet::ALL)?;
    let superblocks: Vec<Option<Superblock>> = Slot::ALL.iter().map(|s| Some(superblock(*s, &history))).collect();
    let survey = Survey::take(fleet)?;
    let choice = vote::choose_decision(&survey.votes()).map_err(|e| survey.quorum_error(e.to_string()))?;
    let recovered = Recovered::new_volume(survey, choice, history.clone(), begin);
    let covering = SlotSet::NONE;
    Ok(Opened {
        geometry,
        number: 1,
        history,
        begin,
        took_part: SlotSet::ALL,
        superblocks,
        covering,
        recovered,
        sealer: None,
    })
}
