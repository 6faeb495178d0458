//! Builds the parts of a writer from the result of an open, both for real disks and for the simulator.

use crate::base::bugs::seeded_bug;
use crate::base::lsn::{Lsn, SLOTS, Slot, SlotSet, format};
use crate::config::options::Options;
use crate::engine::format::superblock::Superblock;
use crate::engine::log::buffer::LogBuffer;
use crate::engine::page::cache::Pages;
use crate::engine::page::views::Reads;
use crate::engine::quorum::cursors::QuorumState;
use crate::engine::quorum::epochs::log_limit;
use crate::engine::recovery::open::{Opened, RecoveredState};
use crate::engine::recovery::redo::redo_map;
use crate::engine::slot::earlier_writes::EarlierWriters;
use crate::engine::slot::writer_disk::WriterDisk;
use crate::engine::writer::WriterParts;
use crate::engine::writer::clock::VolumeClock;
use crate::engine::writer::lifecycle::rekey::KeysAtOpen;
use crate::engine::writer::pacer::Pacer;
use crate::engine::writer::replicator::{Replicator, ReplicatorParts};
use crate::engine::writer::tickets::CommitTickets;
use crate::health::Gap;
use std::sync::Arc;

/// A placeholder for the volume's earlier writers, used while it is not known whether their writes have ended.
struct UnknownWriters;

impl EarlierWriters for UnknownWriters {
    fn are_gone(&self) -> bool {
        false
    }

    fn have_no_writes(&self) -> bool {
        false
    }
}

/// Makes the parts of a writer from an open's result.
pub(crate) fn build(
    opened: Opened,
    dirs: [Option<Arc<dyn crate::engine::disk::SlotDir>>; SLOTS],
    disk: Box<dyn WriterDisk>,
    clock: Arc<dyn VolumeClock>,
    options: &Options,
) -> (WriterParts, Replicator) {
    let Opened { geometry, number, history, begin, took_part, superblocks, covering, shrunk, recovered, sealer } =
        opened;
    let mut log_buffer = LogBuffer::new(geometry.seed(), number, geometry.group_alignment(), begin);
    log_buffer.skipped = history.skipped();
    let log_buffer = Arc::new(log_buffer);
    let map = redo_map(&recovered, Lsn::MAX, Lsn::MAX);
    // Page ids that were allocated before a rewind are not allocated again, because the rewind may be undone.
    let used = recovered.changes.iter().map(|c| c.page.0 + 1).max().unwrap_or(0);
    let reader = recovered.survey.reader(dirs, &history);
    let gaps: Vec<(Slot, Gap)> = superblocks.iter().flatten().next().map(|s| s.gaps.clone()).unwrap_or_default();
    let mut quorum = QuorumState::new(begin, took_part);
    for slot in Slot::ALL {
        for (_, gap) in gaps.iter().filter(|(owner, _)| *owner == slot) {
            quorum.mark_possible_gap(slot, *gap);
        }
    }
    let reads = Reads::new(Pages::new(reader, Some(log_buffer.clone()), options.cache_size(), map));
    reads.note_break(begin);
    let tickets = Arc::new(CommitTickets::new(begin));
    // A slot that took no part in the open gets a superblock when it rejoins.
    let Some(any) = superblocks.iter().flatten().next().cloned() else { unreachable!("four slots took part") };
    let all = Slot::ALL.map(|slot| match &superblocks[slot.index()] {
        Some(superblock) => superblock.clone(),
        None => Superblock { slot, ..any.clone() },
    });
    // Recovery cannot see whether an unreachable slot has tail files, so assume that it may. Also, writes of earlier
    // processes may still be in flight if the superblock lists gaps, or lists log that was not compared between the
    // slots.
    let doubts = !any.gaps.is_empty() || !any.unchecked.is_empty();
    seeded_bug!(QuietAfterClean: doubts = false);
    let tails = recovered.survey.has_tails();
    let all_seen = recovered.survey.ours() == SlotSet::ALL;
    // Before the first epoch there was no writer.
    let merges = number > 1 && (!recovered.clean || tails || !all_seen || doubts);
    let RecoveredState { manifest, .. } = recovered.newest();
    let mut past = recovered.newest().past();
    let age_us = past.resume(clock.wall_us());
    let freed = recovered.freed.clone();
    seeded_bug!(FreedUnnamed: freed = manifest.freed.clone());
    let kept = freed.kept(&history);
    past.retain_unreferenced(&manifest.freed, &kept);
    log_buffer.set_limit(log_limit(&kept, options.extents_max()));
    let pacer = Arc::new(Pacer::default());
    let replicator = ReplicatorParts {
        quorum,
        log: log_buffer.clone(),
        tickets: tickets.clone(),
        pacer: pacer.clone(),
        disk,
        superblocks: all,
        history,
        freed,
        epoch: number,
        covering,
        shrunk,
        drained: !merges,
    };
    let mut replicator = Replicator::new(replicator, options);
    let parts = WriterParts {
        geometry,
        epoch: number,
        options: Options { reclaim: options.reclaim && !recovered.survey.key_store.is_locked(), ..options.clone() },
        keys: KeysAtOpen::new(&recovered.survey.key_store, sealer),
        follows_clean: recovered.clean,
        log_buffer,
        reads: Arc::new(reads),
        tickets,
        pacer,
        next_page: manifest.next_page.max(used),
        pages: manifest.pages,
        redo: recovered.named.1.max(Lsn(format::BLOCK_MIN)),
        retention: past,
        is_unreferenced: recovered.newest().lsn != recovered.named.0,
        stamps: recovered.stamps,
        age_us,
        merge: merges.then(|| {
            let from = recovered.log_end.vcl.max(recovered.log_end.end).ceil(geometry.block());
            (from.min(begin), begin)
        }),
        clock,
        earlier: Box::new(UnknownWriters),
        #[cfg(feature = "sim")]
        driver: None,
    };
    for (slot, fault) in &recovered.survey.faults().0 {
        replicator.report_if_diverged(*slot, fault);
    }
    (parts, replicator)
}
