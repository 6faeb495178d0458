//! Erasure codes and repairs the cold log of a standby, or of a volume that is being restored. The procedure is the
//! same as a writer's, but it runs synchronously.

use crate::base::bugs::seeded_bug;
use crate::base::clock;
use crate::base::cold::Cold;
use crate::base::lsn::{Lsn, Slot, SlotSet};
use crate::engine::disk::Fleet;
use crate::engine::format::stripe::STRIPE;
use crate::engine::format::superblock::ColdSetting;
use crate::engine::remote::log::RemoteLog;
use crate::engine::repair::coding::{CodingError, CodingFacts, CodingPass, PassStep};
use crate::engine::repair::scheduler::part_at;
use crate::engine::shipping::BackupResult;
use crate::engine::shipping::mirror::Mirror;
use crate::engine::slot::access::VolumeAccess;
use crate::engine::slot::cold::assembly::StripeSpec;
use crate::engine::slot::cold::coder::{CodingTask, TaskStep};
use crate::engine::slot::cold::jobs::{StripeAnswer, StripeJob, slot_without_holes};
use crate::engine::slot::cold::search::{SearchPurpose, SearchStep, StripeSearch};
use crate::engine::slot::{frames, superblock_io};
use crate::error::{ColdError, OpenError};
use crate::health::Gap;
use std::io;
use std::time::Instant;

pub struct MirrorCoding {
    pub pass: CodingPass,
    begun: Instant,
    /// Why erasure coding is stuck.
    pub stuck: Option<CodingError>,
}

impl MirrorCoding {
    pub fn new() -> MirrorCoding {
        MirrorCoding { pass: CodingPass::default(), begun: clock::now(), stuck: None }
    }
}

fn run(workers: &impl Fleet, slots: SlotSet, job: StripeJob) -> Vec<(Slot, io::Result<StripeAnswer>)> {
    let answers = workers.each(slots, move |slot, dir| job.clone().run(slot, dir).inspect_err(|_| dir.read_anew()));
    Slot::ALL.into_iter().zip(answers).filter_map(|(slot, answer)| Some((slot, answer?))).collect()
}

impl<F: VolumeAccess> Mirror<F> {
    /// Refuses erasure coding if a slot's file system cannot punch holes. The check creates a slot's directory if it is
    /// missing.
    pub fn check_holes(&self, slots: SlotSet, wanted: Cold) -> Result<(), OpenError> {
        match slot_without_holes(&*self.workers, slots, wanted) {
            Some(slot) => Err(OpenError::Options(ColdError::NoHoles(self.azs.slot(slot)).to_string())),
            None => Ok(()),
        }
    }

    /// Chooses the form of a new volume's cold log. A form set in the options must be possible. Otherwise the original
    /// volume's form is used, or full copies if that is impossible.
    pub fn choose_cold(&mut self, original: Cold) -> Result<(), OpenError> {
        let wanted = match self.options.cold {
            Some(named) => {
                self.check_holes(SlotSet::ALL, named)?;
                named
            }
            None if self.check_holes(SlotSet::ALL, original).is_ok() => original,
            None => Cold::Off,
        };
        self.shown.cold = ColdSetting { present: wanted, wanted, changes: 0 };
        Ok(())
    }

    /// Takes one step in converting the cold log to its chosen form. Returns false if no step is possible now.
    ///
    /// No fence check is needed: a standby or restore refuses a volume that another process holds, and a slot checks
    /// the claims each time it switches between a full copy and a fragment.
    pub fn code(&mut self) -> BackupResult<bool> {
        let setting = self.shown.cold;
        if !setting.is_on() || self.shown.unfinished && self.shown.is_standby() {
            return Ok(false);
        }
        let facts = CodingFacts {
            now: clock::since(self.coding.begun),
            setting,
            geometry: self.shown.geometry,
            epoch: self.shown.number,
            kept: &self.kept(),
            freed: &self.freed,
            punchable: &self.freed,
            due: self.shown.redo.floor(STRIPE),
            usable: self.live,
            lacks: &|slot, stretch| self.gaps[slot.index()].touches(stretch.from, stretch.to),
            is_repair_running: true,
            is_quiet: true,
            yields_to_commits: false,
        };
        let pass = &mut self.coding.pass;
        let step = pass.next(&facts);
        let Some(mut task) = CodingTask::begin(&step, &facts) else {
            self.coding.stuck = if let PassStep::Stuck(why) = &step { Some(why.clone()) } else { None };
            if step == PassStep::Reverted {
                self.end_going_back()?;
                return Ok(true);
            }
            return Ok(false);
        };
        loop {
            match task.next(pass, &facts) {
                TaskStep::Run(slots, job) => {
                    for (slot, answer) in run(&*self.workers, slots, job) {
                        match answer {
                            Ok(answer) => task.answered(slot, Ok(answer)),
                            Err(e) => task.answered(slot, Err(&e)),
                        }
                    }
                }
                TaskStep::Swapped => return Ok(true),
                TaskStep::Ended(gaps) => {
                    for (slot, gap) in gaps {
                        self.gaps[slot.index()].add(gap);
                    }
                    return Ok(true);
                }
                TaskStep::OldSuperblock(_) => {
                    self.publish()?;
                    return Ok(false);
                }
            }
        }
    }

    /// Erasure codes as much cold log as the `bytes` of new log, and one stripe more. Otherwise the full copies could
    /// outgrow the disks.
    pub(super) fn keep_up_with_coding(&mut self, bytes: u64) -> BackupResult<()> {
        for _ in 0..bytes / STRIPE + 2 {
            if !self.code()? {
                break;
            }
        }
        Ok(())
    }

    fn end_going_back(&mut self) -> BackupResult<()> {
        self.shown.cold = self.shown.cold.after_reverting();
        self.publish()?;
        let shown = self.shown.clone();
        self.on_live(move |_, dir| superblock_io::after_change_of_code(dir, &shown))
    }

    /// Fills the gaps in the stripe that contains `at`. Returns false if no slot has a fragment of that stripe.
    pub(super) fn fill_stripe(&mut self, at: Lsn, log: &RemoteLog) -> BackupResult<bool> {
        let all = Gap { from: at.floor(STRIPE), to: at.floor(STRIPE) + STRIPE };
        if !self.shown.cold.is_on() || all.to > self.shown.redo {
            return Ok(false);
        }
        seeded_bug!(CodedByManifest: self.gaps.iter_mut().for_each(|gaps| gaps.remove(all)); return Ok(true));
        let geometry = self.shown.geometry;
        let spec = StripeSpec::new(all.from, &self.kept(), geometry, self.shown.number, self.shown.cold.present.code());
        let lacking = self.live.iter().filter(|slot| self.gaps[slot.index()].touches(all.from, all.to)).collect();
        let mut search = StripeSearch::new(spec, SearchPurpose::Repair { lacking });
        let mut has_fetched = false;
        let stripe = loop {
            match search.next(self.live) {
                SearchStep::Run(slots, job) => {
                    for (slot, answer) in run(&*self.workers, slots, job) {
                        match answer {
                            Ok(answer) => search.answered(slot, answer),
                            Err(_) => self.live = self.live.without(slot),
                        }
                    }
                }
                SearchStep::NoFragments | SearchStep::Found(None) => return Ok(false),
                SearchStep::Found(Some(stripe)) if stripe.nowhere.is_empty() => break stripe,
                SearchStep::Found(Some(stripe)) if has_fetched => {
                    return Err(log.calls.lost(&format!("with LSN {}", stripe.nowhere[0].from)).into());
                }
                SearchStep::Found(Some(stripe)) => {
                    let mut groups = Vec::new();
                    let mut from = stripe.nowhere[0].from;
                    while let Some(part) = part_at(stripe.spec.entries(), from, all.to, 1) {
                        groups.append(&mut frames::from_bucket(
                            log.frame(part.from, part.to, part.to)?,
                            &part,
                            &geometry,
                        ));
                        from = part.to;
                    }
                    search.add_fetched(groups);
                    has_fetched = true;
                }
            }
        };
        let job = StripeJob::Repair { stripe, flush: true };
        self.on_live(
            move |slot, dir| if lacking.contains(slot) { job.clone().run(slot, dir).map(drop) } else { Ok(()) },
        )?;
        for gaps in &mut self.gaps {
            gaps.remove(all);
        }
        self.coding.pass.resurvey(all.from);
        Ok(true)
    }
}
