//! The decision step of an open: writes the new epoch's superblock to at least four slots. It closes the last epoch at
//! the log's end, begins the new one, and lists what each slot may lack.

use crate::base::lsn::{SLOTS, Slot, SlotSet, format};
use crate::engine::disk::Fleet;
use crate::engine::format::superblock::{ColdSetting, CommitSetting, Superblock};
use crate::engine::quorum::WRITE_QUORUM;
use crate::engine::quorum::epochs::EpochHistory;
use crate::engine::quorum::vote::Join;
use crate::engine::recovery::answers::{each_with_reserve, succeeded, too_few};
use crate::engine::recovery::missing::possibly_missing;
use crate::engine::recovery::open::Opened;
use crate::engine::recovery::recover::Recovered;
use crate::engine::seal::sealer::Sealer;
use crate::engine::slot::possible_gaps::{GapEvidence, PossibleGaps};
use crate::engine::slot::{reserve, superblock_io};
use crate::error::OpenError;
use crate::health::{Gap, Upstream};

/// Writes the decision of epoch `number` to the slots in `took_part`, on which the earlier steps of the open succeeded.
pub fn write_decision<F: Fleet>(
    fleet: &F,
    recovered: Recovered,
    took_part: SlotSet,
    number: u64,
) -> Result<Opened, OpenError> {
    let log_end = &recovered.log_end;
    let geometry = recovered.survey.geometry;
    let begin = log_end.next_begin;
    let sealer = recovered.survey.key_store.ring().map(|ring| Sealer::begin(&ring, number)).transpose()?;
    let history = recovered.history.succeed(log_end.end, number, begin);
    let possible = possible_gaps(&recovered, &possibly_missing(fleet, &recovered, took_part));
    let superblocks = superblocks(&recovered, &possible, &history, took_part, number);
    let write = superblocks.clone();
    let answers = each_with_reserve(fleet, took_part, move |slot, dir| match &write[slot.index()] {
        Some(superblock) => reserve::with_reserve(dir, || superblock_io::write_super(dir, superblock)),
        None => Ok(()),
    });
    let took_part = succeeded(&answers);
    if took_part.len() < WRITE_QUORUM {
        let what = "the decision could not be written to four slots";
        return Err(too_few(what, answers, Some(&recovered.survey)));
    }
    let (covering, shrunk) = (SlotSet::NONE, possible.shrunk);
    Ok(Opened { geometry, number, history, begin, took_part, superblocks, covering, shrunk, recovered, sealer })
}

/// Builds the new epoch's superblock for each slot in `took_part`.
fn superblocks(
    recovered: &Recovered,
    possible: &PossibleGaps,
    history: &EpochHistory,
    took_part: SlotSet,
    number: u64,
) -> Vec<Option<Superblock>> {
    // The join point of a newly formatted slot is the highest proven VDL, or the start of the last epoch if that is
    // higher (I16).
    let join_point = recovered.log_end.vdl_floor.max(recovered.history.last().begin);
    let lacking: SlotSet = possible.gaps.iter().map(|(slot, _)| *slot).collect();
    let needs_bucket = SLOTS - lacking.len() < WRITE_QUORUM;
    let upstream = if needs_bucket { recovered.survey.upstream() } else { None };
    let upstream = upstream.map(|upstream| {
        let moved = recovered.survey.fallback.as_ref().and_then(|fallback| fallback.moved_to(upstream));
        Upstream { follows: false, url: moved.unwrap_or_else(|| upstream.url.clone()), ..upstream.clone() }
    });
    let superblock = |slot: Slot| {
        let newest = recovered.survey.files(slot)?.newest()?;
        let needs_join_point = newest.join.needs_one(&recovered.history);
        Some(Superblock {
            format: format::VERSION,
            geometry: recovered.survey.geometry,
            slot,
            number,
            version: 0,
            incarnation: newest.incarnation,
            history: history.clone(),
            join: if needs_join_point { Join::At { at: join_point, by: number } } else { newest.join },
            clean: None,
            manifest: recovered.named.0,
            redo: recovered.named.1,
            durability: newest.durability,
            unfinished: recovered.survey.is_unfinished_clone(),
            gaps: possible.gaps.clone(),
            unchecked: possible.unchecked,
            scrub: possible.scrub,
            mounts: recovered.survey.mounts,
            upstream: upstream.clone(),
            cold: ColdSetting { changes: 0, ..recovered.survey.cold() },
            commit: CommitSetting { changes: 0, ..recovered.survey.commit() },
            disks: recovered.survey.disks(),
        })
    };
    Slot::ALL.map(|slot| if took_part.contains(slot) { superblock(slot) } else { None }).to_vec()
}

/// Lists the gaps that each slot may have, judging by the superblocks, files and log that the opener has read.
fn possible_gaps(recovered: &Recovered, missing: &[Vec<Gap>; SLOTS]) -> PossibleGaps {
    let survey = &recovered.survey;
    let newest = Slot::ALL.map(|s| survey.files(s).and_then(|f| f.newest()));
    GapEvidence {
        newest,
        missing,
        blank: survey.blank(),
        number: recovered.choice.decision.number,
        mark: recovered.choice.decision.clean,
        clean: recovered.clean,
        manifest: recovered.named.0,
        redo: recovered.named.1,
        history: &recovered.history,
        end: recovered.log_end.end,
    }
    .possible_gaps()
}
