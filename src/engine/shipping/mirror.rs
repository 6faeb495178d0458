//! A *mirror* is six slots that receive a bucket's log at its original addresses, for a standby or a restore. Their
//! superblocks look like those of the volume's writers, so readers and members need no special handling. A mirror
//! appends nothing, and needs no key (I78).

mod cold;

use crate::base::bugs::seeded_bug;
use crate::base::lsn::{Lsn, SLOTS, Slot, SlotSet, format};
use crate::config::options::Options;
use crate::engine::checkpoint::freed::{FreedRanges, bytes_in};
use crate::engine::disk::SlotDir;
use crate::engine::format::file_name::FileName;
use crate::engine::format::stripe::STRIPE;
use crate::engine::format::superblock::{ColdSetting, Durability, Geometry, ScrubMark, Superblock};
use crate::engine::quorum::WRITE_QUORUM;
use crate::engine::quorum::epochs::{EpochEntry, EpochHistory};
use crate::engine::quorum::gaps::Gaps;
use crate::engine::quorum::vote::Join;
use crate::engine::recovery::answers::{Answers, succeeded, too_few};
use crate::engine::recovery::survey::Survey;
use crate::engine::remote::log::{ManifestOutline, RemoteLog};
use crate::engine::remote::log_object::{LogObject, StoredGroup};
use crate::engine::remote::objects::{Span, end_of_term};
use crate::engine::repair::copies::{RepairPiece, add_fetched};
use crate::engine::repair::judge::judge;
use crate::engine::repair::scheduler::part_at;
use crate::engine::shipping::BackupResult;
use crate::engine::shipping::comparison::common_end;
use crate::engine::slot::access::VolumeAccess;
use crate::engine::slot::lock_files::{self, WriterLocks};
use crate::engine::slot::placement::Azs;
use crate::engine::slot::workers::Workers;
use crate::engine::slot::{frames, missing, possible_gaps, punch, superblock_io};
use crate::error::OpenError;
use crate::health::{Gap, Upstream};
use std::io;
use std::sync::Arc;

/// A state in the bucket that is to be copied to the slots of a standby, or of a volume that is being restored.
pub struct MirrorTarget {
    pub history: EpochHistory,
    /// The address of the state's manifest, and that manifest's redo point.
    pub named: (Lsn, Lsn),
    pub freed: FreedRanges,
    pub end: Lsn,
}

pub struct Mirror<F = Workers> {
    pub azs: Azs,
    workers: Arc<F>,
    /// The volume's locks, and their epoch. Members use these locks to find the process that writes the log.
    lock: Option<(u64, WriterLocks)>,
    /// The superblock that all slots get, apart from their slot numbers and gaps.
    pub shown: Superblock,
    /// All log below this address has arrived, except for the gaps.
    pub end: Lsn,
    /// The ranges of the bucket's log, each with the term that shipped it.
    pub spans: Vec<Span>,
    /// If this standby was once a primary, its log may differ from the bucket's log beyond this address.
    pub shipped: Lsn,
    freed: FreedRanges,
    /// The slots that accept writes.
    live: SlotSet,
    gaps: [Gaps; SLOTS],
    pub options: Options,
    pub coding: cold::MirrorCoding,
}

impl<F: VolumeAccess> Mirror<F> {
    /// Creates a `Mirror` whose slots have no state yet. `geometry` has the volume's own identity.
    pub fn new(
        workers: Arc<F>,
        azs: Azs,
        geometry: Geometry,
        upstream: Upstream,
        options: &Options,
    ) -> Result<Mirror<F>, OpenError> {
        if u64::from(azs.block()) > geometry.block() {
            let why = "its disk needs larger blocks than the volume uses; choose a disk with smaller logical blocks";
            let kind = azs.probes.iter().flatten().next().map_or("", |probe| probe.file_system);
            return Err(OpenError::FileSystem { path: azs.paths[0].clone(), kind, why });
        }
        workers.finish_open();
        let shown = Superblock {
            format: format::VERSION,
            geometry,
            slot: Slot(0),
            number: 0,
            version: 0,
            incarnation: 1,
            history: EpochHistory::first(Lsn(geometry.block())),
            join: Join::Full,
            clean: None,
            manifest: Lsn::NONE,
            redo: Lsn::NONE,
            durability: Durability::Dsync,
            unfinished: true,
            gaps: Vec::new(),
            unchecked: Gap::NONE,
            scrub: ScrubMark::default(),
            disks: Default::default(),
            mounts: workers.mounts(),
            upstream: Some(upstream),
            cold: ColdSetting::default(),
            commit: Default::default(),
        };
        Ok(Mirror {
            azs,
            workers,
            lock: None,
            shown,
            end: Lsn::NONE,
            spans: Vec::new(),
            shipped: Lsn::MAX,
            freed: FreedRanges::default(),
            live: SlotSet::NONE,
            gaps: Default::default(),
            options: options.clone(),
            coding: cold::MirrorCoding::new(),
        })
    }

    /// Whether all six slots are live.
    pub fn has_all_slots(&self) -> bool {
        self.live == SlotSet::ALL
    }

    /// The slots that are not live, because a call has failed or they could not be set up.
    pub fn lost_slots(&self) -> SlotSet {
        SlotSet::ALL.minus(self.live)
    }

    /// The term of the bucket from which the slots got their log.
    pub fn term(&self) -> u64 {
        self.shown.upstream.as_ref().map_or(0, |upstream| upstream.term)
    }

    pub fn set_term(&mut self, term: u64) {
        if let Some(upstream) = &mut self.shown.upstream {
            upstream.term = term;
        }
    }

    /// Takes the locks of `epoch`, and releases those of the previous epoch.
    pub fn lock(&mut self, epoch: u64) -> Result<(), OpenError> {
        if self.lock.as_ref().is_none_or(|(held, _)| *held != epoch) {
            let (taken, _) = WriterLocks::take(&self.azs, epoch, self.options.door, &self.options.address)?;
            self.lock = Some((epoch, taken));
        }
        Ok(())
    }

    /// Takes the volume's locks when a standby or a restore starts. Fails if another process has the volume locked.
    pub fn lock_alone(&mut self, epoch: u64) -> Result<(), OpenError> {
        if let (Some(holder), _) = lock_files::holder(&self.azs) {
            return Err(OpenError::Locked { pid: holder.pid, epoch: holder.epoch });
        }
        self.lock(epoch)?;
        lock_files::give_way(&self.azs, epoch, 0)
    }

    /// Makes the state `target` the current state of the slots, and fetches its log from the redo point on. The slots'
    /// existing log is known to be correct at least up to `common`. With `is_hidden`, the volume is marked as
    /// unfinished until [`Mirror::unhide`].
    pub fn show(&mut self, target: MirrorTarget, common: Lsn, is_hidden: bool, log: &RemoteLog) -> BackupResult<()> {
        let MirrorTarget { history, named: (manifest, redo), freed, end } = target;
        self.lock(history.last().epoch)?;
        let number = history.last().epoch;
        self.shown = Superblock { number, history, manifest, redo, unfinished: is_hidden, ..self.shown.clone() };
        self.freed = freed;
        self.end = end;
        self.live = SlotSet::NONE;
        self.take_slots(common)?;
        while self.fill(redo, log)? {}
        self.publish()?;
        self.punch()
    }

    pub fn unhide(&mut self) -> BackupResult<()> {
        self.shown.unfinished = false;
        self.publish()
    }

    /// Drops slots whose directories were emptied, and readmits slots that can be written again.
    pub fn check_slots(&mut self) -> BackupResult<()> {
        let name = FileName::Epoch(self.shown.number);
        self.live = succeeded(&self.workers.each(self.live, move |_, dir| {
            dir.reopen();
            check_has_superblock(dir, name)
        }));
        if self.live != SlotSet::ALL {
            self.take_slots(Lsn::NONE)?;
            self.publish()?;
        }
        Ok(())
    }

    /// Updates the slots that are not live to the volume's current state, and makes them live.
    fn take_slots(&mut self, common: Lsn) -> BackupResult<()> {
        let away = SlotSet::ALL.minus(self.live);
        let dirs = self.workers.dirs();
        for dir in away.iter().flat_map(|slot| &dirs[slot.index()]) {
            dir.reopen();
        }
        let survey = match Survey::take_all(&*self.workers) {
            Err(OpenError::NoVolume(_)) => None,
            survey => Some(survey?),
        };
        let mut plans: [Option<SlotPlan>; SLOTS] = Default::default();
        for slot in away.iter() {
            let files = survey.as_ref().and_then(|survey| survey.files(slot));
            // Prefer the standby's superblock, because a crash may have left behind one from before the volume became a
            // standby.
            let own = files.and_then(|files| files.superblocks.iter().rfind(|s| s.is_standby()).or(files.newest()));
            let is_blank = survey.as_ref().is_none_or(|survey| survey.blank().contains(slot));
            if is_blank || own.is_some_and(|own| own.geometry == self.shown.geometry) {
                plans[slot.index()] = Some(self.plan(slot, own, survey.as_ref(), common));
            }
            self.shown.version = self.shown.version.max(own.map_or(0, |own| own.version));
        }
        if self.live.len() + plans.iter().flatten().count() < WRITE_QUORUM {
            // If fewer than four slots are usable, update none of them. An update might mark the last good copies as
            // unfinished.
            plans = Default::default();
        }
        if let Some(survey) = &survey {
            self.shown.mounts = survey.mounts;
        }
        let kept = self.kept();
        let end = self.end;
        let planned = plans.clone();
        let answers =
            self.workers.each(away.iter().filter(|s| plans[s.index()].is_some()).collect(), move |slot, dir| {
                let Some(plan) = &planned[slot.index()] else { return Ok(Vec::new()) };
                plan.apply(dir)?;
                let mut gaps =
                    missing::missing(dir, &kept, end, &plan.superblock.geometry, plan.is_coded.then_some(slot))?;
                gaps.extend(plan.superblock.gaps.iter().map(|(_, gap)| *gap));
                Ok(gaps)
            });
        for slot in succeeded(&answers).iter() {
            self.gaps[slot.index()] =
                Gaps::from(answers[slot.index()].iter().flatten().flatten().copied().collect::<Vec<_>>());
            self.live.insert(slot);
            self.coding.pass.begin_again();
        }
        self.check_quorum(answers, survey.as_ref())
    }

    fn plan(&self, slot: Slot, own: Option<&Superblock>, survey: Option<&Survey>, common: Lsn) -> SlotPlan {
        let history = &self.shown.history;
        let end = self.end;
        let mut gaps = Gaps::from(possible_gaps::of_slot(own, slot, history, end, true));
        let newest = survey.and_then(Survey::newest_superblock);
        let listed = newest.iter().flat_map(|newest| &newest.gaps).filter(|(of, _)| *of == slot).map(|(_, gap)| *gap);
        for gap in listed.chain(own.map(|own| own.unchecked)) {
            gaps.add(Gap { to: gap.to.min(end), ..gap });
        }
        let has_left = |own: &&Superblock| !own.is_standby() || !history.contains_epoch(own.history.last().epoch);
        let own_end = |own: &Superblock| common_end((&own.history, Lsn::MAX), (history, end)).max(common);
        let trusted = |own: &Superblock| match own.upstream.as_ref().filter(|upstream| upstream.follows) {
            Some(upstream) if upstream.term < self.term() => end_of_term(&self.spans, upstream.term),
            Some(_) => Lsn::MAX,
            None => self.shipped,
        };
        // Consider both of a slot's superblocks. In the first epoch after a promotion, the slot has the new writer's
        // log and superblock, but the old superblock of the standby is still there too.
        let of_writer = survey.and_then(|survey| survey.files(slot)?.newest()).filter(|newest| !newest.is_standby());
        let both = || own.into_iter().chain(of_writer);
        let cuts = both().filter(has_left).map(own_end).chain(both().map(trusted).filter(|at| *at < end));
        // An erasure-coded fragment must not lie above the redo point, or hold log that is being discarded. So if log
        // is discarded within a coded stripe, discard that whole stripe, and fetch its valid log from the bucket again
        // (K12).
        let coded = both().rfind(|own| own.cold.is_on());
        seeded_bug!(CutWithinStripe: coded = None);
        let cuts = cuts.chain(coded.filter(|own| own.redo > self.shown.redo).map(|_| self.shown.redo));
        let unit = |at: Lsn| if coded.is_some_and(|own| at < own.redo.floor(STRIPE)) { STRIPE } else { format::FRAME };
        let cut = cuts.min().map(|at| at.floor(unit(at)));
        if let Some(from) = cut {
            gaps.add(Gap { from, to: end });
        }
        let gaps = gaps.as_slice().iter().map(|gap| (slot, *gap)).collect();
        let is_coded = own.is_some_and(|own| self.shown.cold.trusts(own.cold));
        SlotPlan { cut, is_coded, superblock: Superblock { slot, gaps, ..self.shown.clone() } }
    }

    /// Fails unless four slots are live.
    fn check_quorum<T>(&self, answers: Answers<T>, survey: Option<&Survey>) -> BackupResult<()> {
        if self.live.len() >= WRITE_QUORUM {
            Ok(())
        } else {
            Err(too_few("the log from the bucket cannot be written to four slots", answers, survey).into())
        }
    }

    /// Calls `change` on the live slots, and drops those that fail. Fails unless four remain.
    fn on_live(
        &mut self,
        change: impl Fn(Slot, &dyn SlotDir) -> io::Result<()> + Send + Sync + 'static,
    ) -> BackupResult<()> {
        let answers = self.workers.each(self.live, change);
        self.live = succeeded(&answers);
        self.check_quorum(answers, None)
    }

    /// Writes the superblocks.
    pub fn publish(&mut self) -> BackupResult<()> {
        let had = FileName::Epoch(std::mem::replace(&mut self.shown.number, self.shown.history.last().epoch));
        self.lock(self.shown.number)?;
        let everything = [Gap { from: self.shown.history.entries()[0].begin, to: self.end }];
        let of = |slot: Slot| if self.live.contains(slot) { self.gaps[slot.index()].as_slice() } else { &everything };
        let gaps = Slot::ALL.into_iter().flat_map(|slot| of(slot).iter().map(move |gap| (slot, *gap)));
        // A gap in a range without log is never filled, so its slot would be reported as incomplete for good.
        let kept = self.kept();
        let gaps = gaps.filter(|(_, gap)| bytes_in(&kept, gap.from, gap.to) > 0).collect();
        self.shown.version += 2;
        let shown = Superblock { gaps, ..self.shown.clone() };
        // Write the new superblock only to a slot that still has the previous one. Otherwise a blank directory that has
        // replaced the slot would appear to have the log.
        self.on_live(move |slot, dir| {
            check_has_superblock(dir, had)?;
            install_superblock(dir, &Superblock { slot, ..shown.clone() })
        })
    }

    fn punch(&mut self) -> BackupResult<()> {
        let freed = self.freed.clone();
        let geometry = self.shown.geometry;
        let number = self.shown.number;
        self.on_live(move |_, dir| {
            punch::free_unless_held(dir, freed.ranges(), freed.ranges(), &geometry, number).map(drop)
        })
    }

    fn kept(&self) -> Vec<EpochEntry> {
        self.freed.kept(&self.shown.history)
    }

    /// The bytes of log that are missing from the live slot that lacks the most.
    pub fn bytes_left(&self) -> u64 {
        let kept = self.kept();
        let lacks = |slot: Slot| self.gaps[slot.index()].as_slice().iter().map(|g| bytes_in(&kept, g.from, g.to)).sum();
        self.live.iter().map(lacks).max().unwrap_or(0)
    }

    /// Finds the lowest frame at or after `from` that a slot lacks, and copies it from another slot or from the bucket.
    /// Returns false if there is no such frame.
    pub fn fill(&mut self, from: Lsn, log: &RemoteLog) -> BackupResult<bool> {
        let kept = self.kept();
        let geometry = self.shown.geometry;
        let end = self.end;
        let gaps = self.live.iter().flat_map(|slot| self.gaps[slot.index()].as_slice());
        let parts = gaps.filter_map(|gap| Some((part_at(&kept, gap.from.max(from), gap.to.min(end), 1)?.from, gap.to)));
        let Some((begin, until, part)) = parts.min().and_then(|(at, to)| Some((at, to, part_at(&kept, at, end, 1)?)))
        else {
            for gaps in &mut self.gaps {
                gaps.remove(Gap { from, to: Lsn::MAX });
            }
            return Ok(false);
        };
        // This range of addresses holds no log, so forget any gaps that the slots have in it. A recorded gap would keep
        // its stripe from being erasure coded.
        for gaps in &mut self.gaps {
            gaps.remove(Gap { from, to: begin });
        }
        if self.fill_stripe(begin, log)? {
            return Ok(true);
        }
        let is_coded = self.shown.cold.is_on();
        let asked = part.clone();
        let read = self.workers.each(self.live, move |_, dir| frames::read(dir, &asked, &geometry, true, true));
        let mut copies = read.map(|copy| copy?.ok());
        let limits = [end; SLOTS];
        self.live = self.live.iter().filter(|slot| copies[slot.index()].is_some()).collect();
        if !judge(&part, &copies, &limits).nowhere.is_empty() {
            let until = part.entries.last().map_or(until, |entry| entry.end.min(until));
            add_fetched(&mut copies, frames::from_bucket(log.frame(begin, part.to, until)?, &part, &geometry));
        }
        let verdict = judge(&part, &copies, &limits);
        if let Some(gap) = verdict.nowhere.first()
            && self.live.len() > 0
        {
            return Err(log.calls.lost(&format!("with LSN {}", gap.from)).into());
        }
        let repairs = verdict.repairs;
        let number = self.shown.number;
        self.on_live(move |slot, dir| {
            frames::write(dir, &repairs[slot.index()], &geometry, number, is_coded).map(drop)
        })?;
        for gaps in &mut self.gaps {
            gaps.remove(Gap { from: begin, to: part.to });
        }
        self.keep_up_with_coding(0)?;
        Ok(true)
    }

    /// Writes a log object to the slots. The object begins at or below `end`. The superblocks are updated with a new
    /// epoch before that epoch's groups are written, but with a new manifest only after the manifest is written (I78).
    pub fn apply(&mut self, object: &LogObject, log: &RemoteLog) -> BackupResult<()> {
        let history = &object.header.history;
        for groups in object.header.groups.chunk_by(|a, b| history.at(a.at) == history.at(b.at)) {
            let first = groups[0].at;
            let last = groups[groups.len() - 1].end();
            if last <= self.end {
                continue;
            }
            let (writes, newest) = verify_groups(object, groups, log)?;
            let mut longer = history.up_to(first + 1);
            if longer.last().epoch > self.shown.history.last().epoch {
                longer.extend_back(self.shown.history.entries());
                self.shown.history = longer;
                self.publish()?;
            }
            let geometry = self.shown.geometry;
            let number = self.shown.number;
            assert_eq!(number, self.shown.history.last().epoch, "I78: groups would be written before their epoch");
            let is_coded = self.shown.cold.is_on();
            self.on_live(move |_, dir| frames::write(dir, &writes, &geometry, number, is_coded).map(drop))?;
            self.end = last;
            if let Some((lsn, outline)) = newest.filter(|(lsn, _)| *lsn > self.shown.manifest) {
                let settled = bytes_in(self.shown.history.entries(), self.shown.redo, outline.manifest.redo);
                self.shown.manifest = lsn;
                self.shown.redo = outline.manifest.redo;
                self.publish()?;
                // Members of a standby cannot hold the log that they need. So punch out only the log that the previous
                // manifest has freed. The log that the newest manifest frees stays for now.
                if self.freed != outline.manifest.freed {
                    self.punch()?;
                }
                self.freed = outline.manifest.freed;
                self.keep_up_with_coding(settled)?;
            }
        }
        Ok(())
    }
}

/// A manifest with its address.
type FoundManifest = (Lsn, ManifestOutline);

/// Verifies groups of one epoch. Returns them as contiguous writes, along with the last manifest among them.
fn verify_groups(
    object: &LogObject,
    groups: &[StoredGroup],
    log: &RemoteLog,
) -> BackupResult<(Vec<RepairPiece>, Option<FoundManifest>)> {
    let end = object.header.history.at(groups[0].at).map_or(Lsn::NONE, |entry| entry.end);
    let mut writes = Vec::new();
    let mut newest = None;
    for run in groups.chunk_by(|a, b| a.end() == b.at && !b.at.0.is_multiple_of(format::FRAME)) {
        let mut bytes = Vec::new();
        for group in run {
            let own = object.group(group);
            log.verify(&object.header, group.at, &own, |record| {
                if let Some(outline) = ManifestOutline::of(&record)
                    && outline.end <= end
                {
                    newest = Some((record.lsn, outline));
                }
            })?;
            bytes.extend_from_slice(&own);
        }
        writes.push(RepairPiece { at: run[0].at, range: 0..bytes.len(), bytes: bytes.into() });
    }
    Ok((writes, newest))
}

/// The plan for updating one slot to the volume's current state, on a standby or during a restore.
#[derive(Clone)]
struct SlotPlan {
    /// The address from which the slot's log is discarded, because it may belong to another branch.
    cut: Option<Lsn>,
    /// Whether the slot's erasure-coded fragments can be trusted.
    is_coded: bool,
    superblock: Superblock,
}

impl SlotPlan {
    /// Discards the log above `cut`, and then writes the new superblock. The order matters, because only the old
    /// superblock shows that this log must be discarded.
    fn apply(&self, dir: &dyn SlotDir) -> io::Result<()> {
        let pg_size = self.superblock.geometry.pg_size;
        for file in dir.list()? {
            let (Some(cut), Some(pg)) = (self.cut, file.pg()) else { continue };
            let stays = FileName::begin_of(pg, pg_size).map_or(0, |begin| cut.0.saturating_sub(begin.0));
            // Punch the discarded log out of a segment file even if the file is removed next, because a power cut may
            // undo the removal.
            if stays < pg_size {
                punch::punch(dir, file, stays, pg_size, pg_size)?;
                dir.flush(file)?;
            }
            if stays == 0 {
                dir.remove(file)?;
            }
        }
        install_superblock(dir, &self.superblock)
    }
}

/// Writes a superblock, and removes those of other epochs with their claims and tail files.
fn install_superblock(dir: &dyn SlotDir, superblock: &Superblock) -> io::Result<()> {
    let files = dir.list()?;
    let own = superblock.number;
    if !files.contains(&FileName::Claim(own)) {
        dir.create_new(FileName::Claim(own))?;
    }
    superblock_io::write_super(dir, superblock)?;
    let is_old = |file: &FileName| match *file {
        FileName::Claim(number) | FileName::Epoch(number) => number != own,
        other => matches!(other, FileName::Tail(_)),
    };
    let has_older_format = |file| {
        superblock_io::read_super(dir, file)
            .is_ok_and(|copies| copies.iter().flatten().any(|s| s.format < format::VERSION))
    };
    for file in files.into_iter().filter(is_old) {
        // A power cut may undo the removal, and an older release would then open the volume (I65).
        if matches!(file, FileName::Epoch(_)) && has_older_format(file) {
            superblock_io::erase(dir, file)?;
        }
        dir.remove(file)?;
    }
    Ok(())
}

fn check_has_superblock(dir: &dyn SlotDir, file: FileName) -> io::Result<()> {
    if !dir.list()?.contains(&file) {
        return Err(io::Error::new(io::ErrorKind::NotFound, "the slot has lost its superblock"));
    }
    Ok(())
}
