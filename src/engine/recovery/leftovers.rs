//! The last step of an open: sets aside the files that are left of a history which a copy of the volume has overwritten
//! (I102, see the protocol page). Nothing is deleted.
//!
//! This follows the decision, which makes those files irrelevant. The superblocks go last, so that after a crash the
//! next opener finds them and finishes the work. It chooses the same files and the same new names. So if this opener was
//! only paused, its late rename finds the name taken, and cannot hit a file that its successor has written (I85).

use crate::base::bugs::seeded_bug;
use crate::base::lsn::{Lsn, Slot};
use crate::config::options::EPOCHS_LISTED;
use crate::engine::disk::{Fleet, SlotDir};
use crate::engine::format::file_name::FileName;
use crate::engine::format::stripe::STRIPE;
use crate::engine::format::superblock::Geometry;
use crate::engine::quorum::WRITE_QUORUM;
use crate::engine::recovery::answers::{succeeded, too_few};
use crate::engine::recovery::open::{Opened, fence_check};
use crate::engine::recovery::overwritten::is_left_over;
use crate::engine::slot::cold::stripe_forms;
use crate::engine::slot::reserve;
use crate::engine::slot::set_aside::set_file_aside;
use crate::error::OpenError;
use std::collections::BTreeSet;
use std::fs::File;
use std::io;

/// What is left over on one slot.
struct Leftovers {
    geometry: Geometry,
    superblocks: BTreeSet<u64>,
    tails: BTreeSet<u64>,
    /// No segment from here on holds log.
    end: Lsn,
    /// The volume has no fragment of a stripe from here on (K5).
    coded_to: Lsn,
}

/// Sets the leftovers aside on the slots that have the new decision. A slot on which that fails starts as unavailable.
pub fn set_aside<F: Fleet>(fleet: &F, opened: Opened) -> Result<Opened, OpenError> {
    let epochs_listed = fleet.dirs().iter().flatten().next().map_or(EPOCHS_LISTED, |dir| dir.epochs_listed());
    let leftovers = Slot::ALL.map(|slot| Leftovers::on(slot, &opened, epochs_listed));
    if leftovers.iter().all(Option::is_none) {
        return Ok(opened);
    }
    seeded_bug!(LeftoversStay: return Ok(opened));
    let list =
        move |slot: Slot, dir: &dyn SlotDir| leftovers[slot.index()].as_ref().map(|l| l.list(slot, dir)).transpose();
    let files = fleet.each(opened.took_part, list);
    let listed = succeeded(&files);
    let files = files.map(|files| files?.ok()?);
    // The check proves that no listed file is a successor's.
    let survey = &opened.recovered.survey;
    fence_check(fleet, opened.number, survey.claimable())?;
    let answers = fleet.each(listed, move |slot, dir| match &files[slot.index()] {
        Some(files) => reserve::with_reserve(dir, || files.set_aside(dir)),
        None => Ok(()),
    });
    let took_part = succeeded(&answers);
    if took_part.len() < WRITE_QUORUM {
        let what = "the files that a copy of the volume has outdated could not be set aside on four slots";
        return Err(too_few(what, answers, Some(survey)));
    }
    Ok(Opened { took_part, ..opened })
}

/// The files to set aside on one slot.
struct LeftoverFiles {
    /// The superblocks come last, in ascending order.
    names: Vec<FileName>,
    /// The directory in which they were found, even if another takes its place. None if it is simulated.
    directory: Option<File>,
}

impl LeftoverFiles {
    fn set_aside(&self, dir: &dyn SlotDir) -> io::Result<()> {
        let Some(&FileName::Epoch(epoch)) = self.names.last() else { return Ok(()) };
        let moved = self.names.iter().try_for_each(|name| match &self.directory {
            Some(directory) => set_file_aside(directory, *name, epoch),
            // A simulated directory can hold only the volume's own names.
            None => dir.remove(*name),
        });
        // Close the files that are open under their former names.
        dir.read_anew();
        moved
    }
}

impl Leftovers {
    fn on(slot: Slot, opened: &Opened, epochs_listed: usize) -> Option<Leftovers> {
        let Opened { geometry, history, recovered, .. } = opened;
        let files = recovered.survey.files(slot)?;
        let all = files.superblocks.iter().chain(&files.outdated);
        let superblocks = Vec::from_iter(all.filter(|s| is_left_over(s, geometry, history, epochs_listed)));
        let epochs = superblocks.iter().flat_map(|s| s.history.entries()).map(|entry| entry.epoch);
        let last_log = || history.entries().iter().rfind(|entry| entry.begin < entry.end && entry.end != Lsn::MAX);
        (!superblocks.is_empty()).then(|| Leftovers {
            geometry: *geometry,
            superblocks: superblocks.iter().map(|superblock| superblock.number).collect(),
            tails: epochs.filter(|epoch| !history.contains_epoch(*epoch)).collect(),
            end: last_log().map_or(Lsn::NONE, |entry| entry.end),
            coded_to: if recovered.survey.cold().is_on() { recovered.named.1.floor(STRIPE) } else { Lsn::NONE },
        })
    }

    fn list(&self, slot: Slot, dir: &dyn SlotDir) -> io::Result<LeftoverFiles> {
        let directory = dir.on_files().map(|dir| File::open(dir.site()?.path)).transpose()?;
        let others = dir.list()?.into_iter().filter(|name| self.includes(*name, slot, dir));
        let names = others.chain(self.superblocks.iter().map(|number| FileName::Epoch(*number))).collect();
        Ok(LeftoverFiles { names, directory })
    }

    /// Whether a file other than a superblock is left over.
    fn includes(&self, name: FileName, slot: Slot, dir: &dyn SlotDir) -> bool {
        let pg_size = self.geometry.pg_size;
        match (name, name.pg().and_then(|pg| FileName::begin_of(pg, pg_size))) {
            (FileName::Tail(epoch), _) => self.tails.contains(&epoch),
            (FileName::Segment(_), Some(begin)) => begin >= self.end,
            (FileName::Cold(_), Some(begin)) => {
                let mut uncoded = (self.coded_to.0..begin.0 + pg_size).step_by(STRIPE as usize);
                begin >= self.coded_to
                    || uncoded.any(|at| stripe_forms::header(dir, slot, Lsn(at), &self.geometry).is_some())
            }
            _ => false,
        }
    }
}
