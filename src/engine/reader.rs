//! A volume that is open for reading only. It works beside a running writer, on a damaged volume, and with three of the
//! six slots. This file determines how much of the log is settled. Lower modules do the opening and reading.

pub(crate) mod acknowledged;
mod health;
mod lost;
pub(crate) mod parent;
mod shown;
mod usage;

use crate::base::bugs::seeded_bug;
use crate::base::lsn::{Lsn, PageId, SLOTS, Slot, SlotSet};
use crate::config::options::Options;
use crate::config::placement::Placement;
use crate::engine::checkpoint::retention::Retention;
use crate::engine::disk::file::reader_holds::LogHold;
use crate::engine::disk::{Fleet, SlotDirs};
use crate::engine::format::superblock::Superblock;
use crate::engine::page::cache::{PageIndex, Pages};
use crate::engine::page::views::{ReadPoint, Reads};
use crate::engine::quorum::epochs::EpochHistory;
use crate::engine::quorum::gaps::Gaps;
use crate::engine::quorum::{READ_QUORUM, WRITE_QUORUM, log_end};
use crate::engine::reader::shown::ReaderView;
use crate::engine::recovery::choose::explain;
use crate::engine::recovery::complete_tail::flush_what_was_read;
use crate::engine::recovery::missing::missing;
use crate::engine::recovery::open::{Recovered, fence_check, recover};
use crate::engine::recovery::redo::redo_map;
use crate::engine::recovery::{rescue, verify};
use crate::engine::seal::keyring::Keyring;
use crate::engine::slot::placement::Azs;
use crate::engine::slot::sequential::SequentialSlots;
use crate::engine::slot::side::stored_conditions;
use crate::engine::slot::workers::{Workers, start};
use crate::engine::slot::{fork_backup, possible_gaps, superblock_io};
use crate::engine::snapshots::find::StateFinder;
use crate::error::{CommitId, HistoryError, OpenError, ReadError, ReplaceError};
use crate::health::Gap;
use crate::health::condition::ConditionKind;
use crate::health::verification::{LogRecord, Verification};
use std::ops::ControlFlow;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

/// A volume that is open for reading only.
pub(crate) struct ReadOnlyVolume {
    reads: Arc<Reads>,
    slots: ReaderSlots,
    recovered: Recovered,
    /// No later open can drop log below this address (I27: see the protocol page).
    settled: Lsn,
    /// The newest state that this reader shows.
    shown: ReaderView,
    /// True if no later opener can choose a different epoch history.
    decision_settled: bool,
    /// The maximum number of epochs that a manifest lists. Commits of older epochs may have an unknown [`outcome`].
    epochs_told: usize,
    /// The past states that the volume retains, as of `settled` unless the caller has asked for the end of the log.
    past: Retention,
    /// The volume was opened by a rescue, because a normal open failed.
    is_rescue: bool,
    /// Each slot's gaps, derived from its files, and from its superblock if that is out of date.
    missing: [Gaps; SLOTS],
    /// The first address at which a search of the slots' gaps found log that cannot be read, if any. It is computed on
    /// first use.
    lost_at: OnceLock<Option<Lsn>>,
    /// Whether a process holds the writer's lock. It is looked up on first use.
    has_writer: OnceLock<bool>,
    /// A separate `PageIndex` for reading at the end of the log. It is needed only if a manifest lies between the
    /// settled state and that end.
    visible_map: Option<Arc<PageIndex>>,
}

/// The slots from which a volume is read.
enum ReaderSlots {
    Real {
        workers: Arc<Workers>,
        azs: Box<Azs>,
    },
    #[cfg_attr(not(feature = "sim"), allow(dead_code, reason = "only the simulator constructs it"))]
    Simulated(SequentialSlots),
}

/// The maximum number of attempts to open a volume for reading while new writers keep taking it over.
const TRIES: usize = 8;

/// Opens the volume at `at` for a program. The reader shows every acknowledged commit, and holds the log of its state
/// until its last view is dropped.
pub(crate) fn open_for_program(at: &Placement, options: &Options) -> Result<ReadOnlyVolume, OpenError> {
    let mut volume = with_parent(open_own_log(at, options, None, true)?, options)?;
    volume.show_acknowledged();
    Ok(volume)
}

/// Opens the volume at `at` for the library's own use. The reader shows the settled state, and holds no log.
pub(crate) fn open(at: &Placement, options: &Options) -> Result<ReadOnlyVolume, OpenError> {
    with_parent(open_without_parent(at, options)?, options)
}

fn with_parent(volume: ReadOnlyVolume, options: &Options) -> Result<ReadOnlyVolume, OpenError> {
    if let Some(azs) = volume.azs() {
        volume.reads.base.store(parent::base_of(&volume.geometry(), azs, volume.key_store(), options)?);
    }
    Ok(volume)
}

/// Opens the volume for reading, without its parent. A fork can then read only its own pages, and is not marked as in
/// use.
pub(crate) fn open_without_parent(at: &Placement, options: &Options) -> Result<ReadOnlyVolume, OpenError> {
    open_with_root_keys(at, options, None)
}

/// Like [`open_without_parent`]. A named fork whose data key is derived from one in `root` needs no user key.
pub(crate) fn open_with_root_keys(
    at: &Placement,
    options: &Options,
    root: Option<Arc<Keyring>>,
) -> Result<ReadOnlyVolume, OpenError> {
    open_own_log(at, options, root, false)
}

fn open_own_log(
    at: &Placement,
    options: &Options,
    root: Option<Arc<Keyring>>,
    holds_log: bool,
) -> Result<ReadOnlyVolume, OpenError> {
    options.check_limit()?;
    let mut azs = Azs::open(&parent::place_after_reset(at, options)?, options.allow_volatile, options.allow_remote)?;
    let workers = start(&azs, options)?;
    if let Some(root) = root {
        workers.key_store.set_root(root);
    }
    let opening_hold = holds_log.then(|| LogHold::of_everything(&*workers));
    let highest_claims = || {
        let claims = workers.each(SlotSet::ALL, |_, dir| superblock_io::highest_claim(dir));
        claims.map(|c| c.and_then(Result::ok).filter(|c| *c > 0))
    };
    let mut before = highest_claims();
    let mut tries = 0;
    let mut is_rescue = false;
    let recovered = loop {
        let recovered = recover(&*workers);
        let claims = highest_claims();
        tries += 1;
        match recovered {
            Ok(recovered) => break recovered,
            // A new writer claimed an epoch during this attempt to open the volume, so retry.
            Err(_) if claims != before && tries < TRIES => before = claims,
            // The log has an epoch that the superblocks did not list when this reader read them. A new writer may have
            // written its decision and records since then, so retry.
            Err(OpenError::UnknownEpoch { .. }) if tries < TRIES => (),
            Err(e)
                if options.rescue
                    && !matches!(e, OpenError::NoVolume(_) | OpenError::Key(_) | OpenError::UnfinishedClone(_)) =>
            {
                is_rescue = true;
                break rescue::rescue(&*workers).map_err(|e| explain(e, &azs, options))?;
            }
            Err(e) => return Err(explain(e, &azs, options)),
        }
    };
    let settled = if is_rescue {
        // A rescue flushes nothing, because the disks may be dying. It also has too few slots to prove that a group has
        // four copies. So it treats the log as settled only up to `vdl_floor`, the highest VDL that was recorded.
        (recovered.log_end.vdl_floor.min(recovered.log_end.end), false)
    } else {
        acknowledged::awaited(&*workers, &azs, &recovered, settled(&*workers, &recovered))
    };
    let missing = missing(&*workers, &recovered, recovered.survey.ours());
    let end = recovered.log_end.vcl.max(recovered.log_end.end);
    let hold = holds_log.then(|| LogHold::of_state(&*workers, &recovered.at(settled.0).0.manifest.freed, end));
    drop(opening_hold);
    workers.finish_open();
    fork_backup::inherit_note(&mut azs, &recovered.survey.geometry);
    let dirs = recovered.survey.own_dirs(&*workers);
    let mut volume =
        ReadOnlyVolume::new(recovered, settled, dirs, ReaderSlots::Real { workers, azs: Box::new(azs) }, options)?;
    volume.reads.pages.reader.source.set_read_last(SlotSet::ALL.minus(volume.recovered.survey.ours()));
    volume.note_missing(missing);
    volume.is_rescue = is_rescue;
    *volume.reads.log_hold.lock() = hold;
    Ok(volume)
}

/// Whether the commit `lost` is in the log, according to the chosen history. None if that is not settled yet, or if its
/// epoch is unknown: manifests may drop old epochs when they list more than `epochs_told`.
pub(crate) fn outcome(
    history: &EpochHistory,
    settled: Lsn,
    decision_settled: bool,
    epochs_told: usize,
    lost: CommitId,
) -> Option<bool> {
    let included = history.includes(lost.epoch, lost.lsn);
    let entry = history.entries().iter().find(|e| e.epoch == lost.epoch);
    match entry {
        Some(e) if e.end != Lsn::MAX && decision_settled => Some(included),
        Some(_) => (lost.lsn <= settled && included).then_some(true),
        None if history.may_have_forgotten(lost.epoch, epochs_told) => None,
        None => (lost.epoch < history.last().epoch && decision_settled).then_some(false),
    }
}

/// The address below which no later opener can drop log, and whether the chosen decision is final (I27: see the
/// protocol page).
///
/// A slot's copy of a group or of the decision counts only if this process flushed it after reading it. A killed
/// process's late write may have left that copy in a device's cache, where a power cut would lose it.
pub(crate) fn settled<F: Fleet>(fleet: &F, r: &Recovered) -> (Lsn, bool) {
    if r.clean {
        return (r.log_end.end, true);
    }
    let flushed = flush_what_was_read(fleet, r);
    let unclaimed = || is_unclaimed(fleet, r);
    log_end::settled(r.history.last(), &r.log_end, &r.seen, r.choice.holders, flushed, unclaimed)
}

/// Runs a fence check. Returns true if nobody has claimed an epoch newer than the epoch history that this reader chose.
fn is_unclaimed<F: Fleet>(fleet: &F, recovered: &Recovered) -> bool {
    seeded_bug!(SettledUnderClaim: return true);
    fence_check(fleet, recovered.choice.decision.number, recovered.survey.claimable()).is_ok()
}

impl ReadOnlyVolume {
    fn new(
        mut recovered: Recovered,
        (settled, decision_settled): (Lsn, bool),
        dirs: SlotDirs,
        slots: ReaderSlots,
        options: &Options,
    ) -> Result<ReadOnlyVolume, OpenError> {
        // A reader does not need the bytes of the log's last groups. Only an opener does, to copy them to slots that
        // lack them.
        recovered.groups.clear();
        // Views of the settled state use this page index. Views of the log's end use it too, if both states have the
        // same manifest.
        let map = redo_map(&recovered, settled, settled);
        let visible = recovered.log_end.end;
        let has_same_manifest = recovered.at(settled).0.lsn == recovered.at(visible).0.lsn;
        let visible_map = if has_same_manifest { None } else { Some(Arc::new(redo_map(&recovered, visible, visible))) };
        let reader = recovered.survey.reader(dirs, &recovered.history);
        reader.source.set_read_last(SlotSet::ALL.minus(recovered.survey.ours()));
        let past = recovered.at(settled).0.past();
        let reads = Arc::new(Reads::new(Pages::new(reader, None, options.cache_size(), map)));
        let epochs_told = options.epochs_told;
        Ok(ReadOnlyVolume {
            reads,
            slots,
            recovered,
            settled,
            shown: ReaderView::Settled,
            decision_settled,
            epochs_told,
            past,
            missing: Default::default(),
            lost_at: OnceLock::new(),
            has_writer: OnceLock::new(),
            is_rescue: false,
            visible_map,
        })
    }

    /// Opens a volume on simulated disks for reading.
    #[cfg(feature = "sim")]
    pub(crate) fn simulated<F: crate::engine::slot::access::VolumeAccess>(
        fleet: &F,
        recovered: Recovered,
        options: &Options,
    ) -> Result<ReadOnlyVolume, OpenError> {
        let settled = settled(fleet, &recovered);
        let missing = missing(fleet, &recovered, recovered.survey.ours());
        let slots = ReaderSlots::Simulated(SequentialSlots(fleet.dirs()));
        let mut volume = ReadOnlyVolume::new(recovered, settled, fleet.dirs(), slots, options)?;
        volume.note_missing(missing);
        Ok(volume)
    }

    /// Records each slot's gaps: the log missing from its files, and the log it may lack if its superblock is out of
    /// date.
    fn note_missing(&mut self, files_lack: [Option<Vec<Gap>>; SLOTS]) {
        let r = &self.recovered;
        let mark = self.recovered.choice.decision.clean;
        let number = r.choice.decision.number;
        let unchecked = r.survey.newest_superblock().map(|s| s.unchecked);
        for (slot, lacks) in Slot::ALL.into_iter().zip(files_lack) {
            let mut gaps = Gaps::from(lacks.unwrap_or_default());
            // While a writer is running, the slots' superblocks may differ in version, so compare only their epochs.
            let is_old =
                |own: &Superblock| own.number < number || r.clean && (own.manifest, own.clean) != (r.named.0, mark);
            if let Some(own) = r.survey.files(slot).and_then(|f| f.newest()).filter(|own| is_old(own)) {
                let lacks = possible_gaps::of_slot(Some(own), slot, &r.history, r.log_end.end, true);
                for gap in lacks {
                    gaps.add(gap);
                }
            }
            gaps.remove(unchecked.unwrap_or(Gap::NONE));
            self.missing[slot.index()] = gaps;
        }
        if self.missing.iter().any(|gaps| !gaps.is_empty()) {
            // A running writer may have freed more log since the superblocks were read, and freed log does not count as
            // missing.
            let freed = self.reads.pages.reader.newest_freed();
            let freed = freed.ranges().iter().map(|range| Gap { from: range.from, to: range.to });
            for range in freed {
                for gaps in &mut self.missing {
                    gaps.remove(range);
                }
            }
        }
    }

    /// For the simulator's checks: the epoch number of the decision that this reader chose, the last epoch in that
    /// decision's history, and whether every later opener must keep that history.
    #[cfg(feature = "sim")]
    pub(crate) fn chosen(&self) -> (u64, u64, bool) {
        (self.recovered.choice.decision.number, self.recovered.history.last().epoch, self.decision_settled)
    }

    /// The retained past states, as of the state that is shown.
    pub(crate) fn past(&self) -> &Retention {
        &self.past
    }

    /// Calls `find` with a `StateFinder`, which searches the past states up to the newest one that this reader shows.
    pub(crate) fn with_state_finder<R>(
        &self,
        find: impl FnOnce(&StateFinder<'_>) -> Result<R, HistoryError>,
    ) -> Result<R, HistoryError> {
        self.reads.check_here()?;
        let (durable, past) = self.shown_past();
        let history = &self.recovered.history;
        find(&StateFinder { reader: &self.reads.pages.reader, history, past, durable, unsettled: self.refused() })
    }

    /// A view of a past state that was found by [`with_state_finder`](ReadOnlyVolume::with_state_finder).
    pub(crate) fn view_of(&self, map: PageIndex, at: Lsn) -> ReadPoint {
        self.reads.view_of(Arc::new(map), at, Duration::ZERO)
    }

    /// The epochs that the log lists, each with the address where it begins.
    pub fn epochs(&self) -> Vec<(u64, Lsn)> {
        self.recovered.history.entries().iter().map(|e| (e.epoch, e.begin)).collect()
    }

    /// The address up to which the log is settled: no later opener can drop anything below it.
    pub fn settled(&self) -> Lsn {
        self.settled
    }

    /// The end of the log as of the open. The next writer may drop the log between `settled` and this address.
    pub fn visible(&self) -> Lsn {
        self.recovered.log_end.end
    }

    /// Whether a commit is in the log. `None` if a later opener could still change the answer, or if the commit's epoch
    /// is unknown.
    pub fn outcome(&self, lost: CommitId) -> Option<bool> {
        outcome(&self.recovered.history, self.settled, self.decision_settled, self.epochs_told, lost)
    }

    /// Reads every record of every copy, compares the copies byte for byte, and reads every page, all up to
    /// [`settled`](ReadOnlyVolume::settled). It changes nothing, and its memory is bounded.
    pub fn verify(&self) -> Verification {
        let mut found = match &self.slots {
            ReaderSlots::Real { workers, .. } => verify::verify(&**workers, &self.recovered, self.settled),
            ReaderSlots::Simulated(slots) => verify::verify(slots, &self.recovered, self.settled),
        };
        // Ranges that a running writer has freed meanwhile are not missing.
        if !found.differences.is_empty() {
            let freed = self.reads.pages.reader.newest_freed();
            verify::drop_freed(&mut found, &freed);
        }
        if self.recovered.survey.key_store.is_locked() {
            return found;
        }
        let view = self.view_settled();
        let all = view.each_page(|page| {
            match view.read(page) {
                Ok(_) => found.pages += 1,
                Err(ReadError::ReadPointGone(_)) => found.gone += 1,
                Err(e) => found.cannot_read(page, e),
            }
            Ok(())
        });
        // A node of the page table cannot be read. The ids of the pages below it, and of all later ones, are not known.
        if let Err(ReadError::ReadPointGone(_)) = all {
            found.gone += 1;
        } else if let Err(e) = all {
            let page = match &e {
                ReadError::Lost { page, .. } | ReadError::Corrupt { page, .. } => *page,
                _ => PageId::ROOT,
            };
            found.cannot_read(page, e);
        }
        found
    }

    /// Calls `each` with the log's records, from the one that holds `from` to [`visible`](ReadOnlyVolume::visible),
    /// until `each` breaks. A range without a good copy yields one error, and the iteration continues after it.
    pub fn log(&self, from: Lsn, mut each: impl FnMut(Result<LogRecord, ReadError>) -> ControlFlow<()>) {
        let _ = match &self.slots {
            ReaderSlots::Real { workers, .. } => {
                verify::each_record(&**workers, &self.recovered, from, self.visible(), &mut each)
            }
            ReaderSlots::Simulated(slots) => {
                verify::each_record(slots, &self.recovered, from, self.visible(), &mut each)
            }
        };
    }

    /// Replaces a slot's directory as [`Volume::replace`](crate::Volume::replace) does, while another process has the
    /// volume open for writing. The writer notices it, and begins to fill the new directory within seconds. This is the
    /// only call of a reader that changes anything.
    ///
    /// # Errors
    /// Those of `Volume::replace`. A reader does not know which slots the writer can use, so it counts those that it
    /// could read when it was opened.
    pub fn replace(&self, slot: Slot, directory: &std::path::Path) -> Result<Option<std::path::PathBuf>, ReplaceError> {
        self.reads.check_here().map_err(|_| ReplaceError::Forked)?;
        let survey = &self.recovered.survey;
        let ReaderSlots::Real { azs, .. } = &self.slots else { return Err(ReplaceError::Simulated) };
        let replacement = azs.replacement(slot, directory, survey.geometry.volume)?;
        let live = survey.ours().without(slot);
        if live.len() < WRITE_QUORUM {
            return Err(ReplaceError::TooFew { slot, live: live.iter().collect() });
        }
        replacement.carry_out()
    }

    /// See [`Reader::replace_az`](crate::Reader::replace_az).
    pub fn replace_az(
        &self,
        az: usize,
        directory: &std::path::Path,
    ) -> Result<Option<std::path::PathBuf>, ReplaceError> {
        self.reads.check_here().map_err(|_| ReplaceError::Forked)?;
        let survey = &self.recovered.survey;
        let ReaderSlots::Real { azs, .. } = &self.slots else { return Err(ReplaceError::Simulated) };
        let slot = Slot(u8::try_from(az.saturating_mul(2)).unwrap_or(u8::MAX));
        if az >= azs.paths.len() {
            return Err(ReplaceError::NoSuchSlot(slot));
        }
        let Some(replacement) = azs.az_replacement(az, directory, survey.geometry.volume)? else { return Ok(None) };
        let live = survey.ours().minus(azs.paths.slots_in(az));
        if live.len() < WRITE_QUORUM {
            return Err(ReplaceError::TooFew { slot, live: live.iter().collect() });
        }
        replacement.carry_out()
    }

    /// The slots' I/O workers and the AZs. `None` if the disks are simulated.
    fn real_slots(&self) -> Option<(&Workers, &Azs)> {
        match &self.slots {
            ReaderSlots::Real { workers, azs } => Some((workers, &**azs)),
            ReaderSlots::Simulated(_) => None,
        }
    }

    /// The start of the present scrub period in microseconds since 1970; 0 if none has begun.
    pub fn scrub_begun_us(&self) -> u64 {
        self.recovered.survey.newest_superblock().map_or(0, |superblock| superblock.scrub.begun_us)
    }

    /// Records a condition that `verify` found in the metadata, or clears it if there is no `cause`.
    pub fn record_finding(&self, kind: ConditionKind, cause: Option<String>) -> Result<(), OpenError> {
        let Some((_, azs)) = self.real_slots() else { return Ok(()) };
        stored_conditions::set(&azs.only(self.recovered.survey.ours()), kind, cause.map(Into::into))
    }
}

impl std::fmt::Debug for ReadOnlyVolume {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("ReadOnlyVolume")
            .field("settled", &self.settled)
            .field("visible", &self.visible())
            .finish_non_exhaustive()
    }
}

const _: () = assert!(READ_QUORUM + WRITE_QUORUM > crate::base::lsn::SLOTS);
