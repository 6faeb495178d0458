//! A writer on the testbed. Its writes, jobs and fence checks go on only when the script says so.

use crate::base::locks::Mutex;
use crate::base::lsn::{Lsn, PageId, Slot, SlotSet};
use crate::engine::format::patch::Patch;
use crate::engine::page::views::ReadPoint;
use crate::engine::slot::job;
use crate::engine::slot::reserve::SpaceNeed;
use crate::engine::slot::writer_disk::Completion;
use crate::engine::writer::Writer;
use crate::engine::writer::append::content::{ChangeKind, MtrChange, MtrContent};
use crate::engine::writer::append::prepare::{AppendError, PreparedMtr};
use crate::engine::writer::checkpoint::rewind::Rewind;
use crate::engine::writer::checkpoint::steps::Checkpoint;
use crate::engine::writer::lifecycle::close::Closing;
use crate::engine::writer::past::retention_change::RetentionChange;
use crate::engine::writer::tickets::EndReason;
use crate::sim::model::{ModelMtr, PageEffect, PageImages};
use crate::sim::scenario::{Appended, Call, CallFate, HUNG, PAGE, Passed, Testbed, ensure, slot, slots};
use crate::volume::history::{Point, find_state};
use std::io;
use std::sync::Arc;
use std::time::Duration;

/// Jobs that `run_jobs` does at most, and turns of 100 ms within which repair must end.
const JOBS_MAX: usize = 5000;
const HEALED_WITHIN: usize = 200;

/// A process that has the volume open for writing. It goes on until it is killed, also when it was overtaken.
#[derive(Clone)]
pub struct ScriptedWriter {
    pub testbed: Testbed,
    pub process: usize,
    pub number: u64,
    pub shared: Arc<Writer>,
    /// Its MTRs, by their index in the model.
    pub(super) mine: Arc<Mutex<Vec<usize>>>,
}

impl ScriptedWriter {
    /// Appends an MTR that fills each of these pages with one byte, as a group of its own, and submits the writes.
    pub fn append(&self, pages: &[(u64, u8)]) -> Passed<Appended> {
        let made = self.append_open(pages)?;
        self.shared.log_buffer.close_group();
        self.shared.poll();
        Ok(made)
    }

    /// As `append`, but the group stays open, and nothing is submitted.
    pub fn append_open(&self, pages: &[(u64, u8)]) -> Passed<Appended> {
        let (prepared, made) = self.reserve(pages)?;
        self.shared.finish(prepared);
        Ok(made)
    }

    /// As `append`, with one page of zeros. The record takes less than a block.
    pub fn append_zeros(&self, page: u64) -> Passed<Appended> {
        let mut content = MtrContent::default();
        content.changes.push(MtrChange { page: PageId(page), what: ChangeKind::Zero, fresh: true });
        let (prepared, made) =
            self.reserve_content(&content, vec![PageEffect::Put(PageId(page), vec![0; PAGE].into())])?;
        self.shared.finish(prepared);
        self.shared.log_buffer.close_group();
        self.shared.poll();
        Ok(made)
    }

    /// Reserves addresses for an MTR without filling them.
    pub fn reserve(&self, pages: &[(u64, u8)]) -> Passed<(PreparedMtr, Appended)> {
        let mut content = MtrContent::default();
        let image = |byte: u8| vec![byte; PAGE];
        for (page, byte) in pages {
            content.changes.push(MtrChange {
                page: PageId(*page),
                what: ChangeKind::Put(image(*byte).into()),
                fresh: true,
            });
        }
        self.reserve_content(
            &content,
            pages.iter().map(|(p, b)| PageEffect::Put(PageId(*p), image(*b).into())).collect(),
        )
    }

    fn reserve_content(&self, content: &MtrContent, effects: Vec<PageEffect>) -> Passed<(PreparedMtr, Appended)> {
        let content = &MtrContent { timeline: self.shared.timeline.timeline(), ..content.clone() };
        for _ in 0..50 {
            let begin = self.shared.log_buffer.tail();
            match self.shared.prepare(content) {
                Ok(prepared) => {
                    let (epoch, end) = (self.number, prepared.end());
                    let mut model = self.testbed.0.model.lock();
                    let index = model.mtrs.len();
                    model.mtrs.push(ModelMtr { epoch, end, effects, acknowledged: false, seen: None });
                    self.mine.lock().push(index);
                    return Ok((prepared, Appended { index, begin, end }));
                }
                Err(AppendError::Space(end)) => self.allocate_ahead(end - begin)?,
                Err(e) => return Err(format!("script: not appended: {e:?}")),
            }
        }
        Err("script: no space".into())
    }

    /// Allocates space for `bytes` more of log. Otherwise waiting for space would submit what is appended.
    pub fn allocate_ahead(&self, bytes: u64) -> Passed {
        let end = self.shared.log_buffer.tail() + bytes;
        let now = self.shared.clock.now();
        self.shared.replicator().space().want(end, SpaceNeed::Commit, now);
        self.run_jobs()
    }

    pub fn acknowledged(&self, made: Appended) -> bool {
        self.testbed.0.model.lock().mtrs[made.index].acknowledged
    }

    /// Lets everything land on these slots that is in flight or will be submitted meanwhile.
    pub fn land(&self, set: SlotSet) -> Passed {
        while set.iter().any(|slot| self.testbed.land_one(self.process, slot)) {
            self.shared.poll();
        }
        self.take_completions()
    }

    pub fn land_on(&self, set: &str) -> Passed {
        self.land(slots(set))
    }

    /// Lets the present write to each of these slots land. The writer does not get its completion yet.
    pub fn land_without_completion(&self, set: &str) {
        for slot in slots(set).iter() {
            self.testbed.land_one(self.process, slot);
        }
    }

    /// The write in flight to each of these slots fails, and nothing of it lands.
    pub fn fail_writes(&self, set: &str) -> Passed {
        self.fail_with(set, 5)
    }

    /// As `fail_writes`, because the disk is full.
    pub fn fail_writes_as_full(&self, set: &str) -> Passed {
        self.fail_with(set, 28)
    }

    fn fail_with(&self, set: &str, errno: i32) -> Passed {
        for slot in slots(set).iter() {
            let write = self.testbed.take_flight(self.process, slot);
            ensure(write.is_some(), &format!("script: nothing is in flight to slot {slot}"))?;
            let result = Err(io::Error::from_raw_os_error(errno));
            self.testbed.disks().job_done(self.process, Completion::Wrote { slot, result });
        }
        self.shared.poll();
        self.take_completions()
    }

    /// The writes in flight to these slots hang.
    pub fn hang(&self, set: &str) {
        self.hang_until(set, HUNG);
    }

    /// The hung writes to these slots can land again.
    pub fn unhang(&self, set: &str) {
        self.hang_until(set, Duration::ZERO);
    }

    fn hang_until(&self, set: &str, time: Duration) {
        let mut disks = self.testbed.disks();
        let mine = disks.in_flight.iter_mut().filter(|f| f.process == self.process && slots(set).contains(f.slot));
        mine.for_each(|f| f.hung_until = time);
    }

    /// Begin and end, within the file, of the write in flight to a slot.
    pub fn in_flight(&self, name: &str) -> Option<(u64, u64)> {
        let disks = self.testbed.disks();
        let f = disks.in_flight.iter().find(|f| f.process == self.process && f.slot == slot(name))?;
        Some((f.offset, f.offset + f.bytes.with(<[u8]>::len) as u64))
    }

    /// Makes the slot unavailable, because its superblock cannot be written. A write in flight stays in flight.
    pub fn make_unavailable(&self, name: &str) -> Passed {
        self.testbed.fail_all_calls(name);
        self.shared.replicator().superblocks().begin_round(None, None);
        self.run_jobs()?;
        self.testbed.fail_all_calls("");
        ensure(!self.is_live(name), "script: the slot is still live")
    }

    /// The range that the slot's worker is to zero next.
    pub fn next_zeroing(&self, name: &str) -> Option<(Lsn, Lsn)> {
        let disks = self.testbed.disks();
        disks.processes[self.process].jobs.iter().filter(|(s, _)| *s == slot(name)).find_map(|(_, job)| match job {
            job::Job::Zero { from, to, .. } => Some((*from, *to)),
            _ => None,
        })
    }

    /// Does the first job that `is_chosen` accepts. The result is not reported yet.
    fn do_job(&self, is_chosen: impl Fn(Slot, &job::Job) -> bool) -> Option<Completion> {
        let mut disks = self.testbed.disks();
        let jobs = &mut disks.processes[self.process].jobs;
        let (slot, job) = jobs.remove(jobs.iter().position(|(slot, job)| is_chosen(*slot, job))?);
        drop(disks);
        Some(Completion::Job { slot, kind: job.kind(), output: job::run(&self.testbed.dir(self.process, slot), job) })
    }

    /// Runs the jobs of the slots' workers until none is left.
    pub fn run_jobs(&self) -> Passed {
        self.shared.poll();
        for n in 0.. {
            ensure(n < JOBS_MAX, "L1: the workers' jobs do not end")?;
            let paused = self.testbed.script_of(self.process, |script| script.paused);
            let Some(done) = self.do_job(|slot, _| !paused.contains(slot)) else { break };
            self.complete_job(done);
        }
        self.take_completions()
    }

    /// Pauses the workers of these slots, and resumes all others.
    pub fn pause_workers(&self, set: &str) {
        self.testbed.script_of(self.process, |script| script.paused = slots(set));
    }

    /// A hook that decides what happens to the workers' calls.
    pub fn hook(&self, hook: impl FnMut(Call) -> CallFate + Send + 'static) {
        self.testbed.0.hooks.lock().insert(self.process, Box::new(hook));
    }

    /// Fence checks read the claims of these slots only.
    pub fn limit_fence_checks(&self, set: &str) {
        self.testbed.script_of(self.process, |script| script.unread_claims = SlotSet::ALL.minus(slots(set)));
    }

    /// Fence checks are answered by the slots' workers from now on.
    pub fn check_fence_by_workers(&self) {
        self.testbed.script_of(self.process, |script| script.fence_checks_by_workers = true);
    }

    /// The slot's worker reads the claims for a fence check. The result is not reported yet.
    pub fn read_claims_on(&self, name: &str) -> Passed<Completion> {
        let done = self.do_job(|of, job| of == slot(name) && job.kind() == job::JobKind::ReadClaims);
        done.ok_or("script: the slot's worker has no request to read claims".into())
    }

    /// Reports the result of a job.
    pub fn complete_job(&self, done: Completion) {
        self.testbed.disks().processes[self.process].done.push(done);
        self.shared.poll();
    }

    /// Its disks report so many free bytes from now on.
    pub fn report_free(&self, bytes: u64) {
        self.testbed.script_of(self.process, |script| script.free_bytes = Some(bytes));
    }

    /// Holds the answers to fence checks back.
    pub fn hold_fence_checks(&self) {
        self.testbed.script_of(self.process, |script| script.holds_fence_checks = true);
    }

    /// Reports the answers that were held back: what each check saw when it began. Returns how many they are.
    pub fn answer_fence_checks(&self) -> usize {
        let answers = self.testbed.script_of(self.process, |script| {
            script.holds_fence_checks = false;
            std::mem::take(&mut script.held_answers)
        });
        let count = answers.len();
        self.testbed.disks().processes[self.process].done.extend(answers);
        count
    }

    /// Lets time pass. The engine's timer and the workers run.
    pub fn tick(&self, ms: u64) -> Passed {
        self.testbed.disks().now += Duration::from_millis(ms);
        let now = self.shared.clock.now();
        self.shared.replicator().tick(now);
        self.run_jobs()
    }

    /// As `tick`, with the background thread's work: merging, fillers, reclaiming.
    pub fn run_background(&self, ms: u64) -> Passed {
        self.testbed.disks().now += Duration::from_millis(ms);
        self.shared.housekeep();
        self.run_jobs()
    }

    /// Turns repair on or off.
    pub fn allow_repair(&self, heals: bool) {
        self.shared.replicator().repair().pause(!heals);
    }

    /// Requests a scrub.
    pub fn scrub(&self) {
        self.allow_repair(true);
        let wall = self.shared.clock.wall_us();
        self.shared.replicator().repair().scrub_now(wall);
    }

    /// Repairs until nothing is left to do, and turns repair off again. False if a group has no good copy.
    pub fn repair(&self) -> Passed<bool> {
        self.allow_repair(true);
        for _ in 0..HEALED_WITHIN {
            // Before anything runs in the background, because a copy is also repaired when it is read there.
            let healed = self.shared.replicator().repair().outcome();
            if let Some(whole) = healed {
                self.allow_repair(false);
                return Ok(whole);
            }
            self.run_background(100)?;
            self.land_on("ABCDEF")?;
        }
        Err(format!("L1: repair does not end: {}", self.shared.replicator().repair().report()))
    }

    /// Whether the writer knows of something that the slot may lack.
    pub fn has_gaps(&self, name: &str) -> bool {
        let engine = self.shared.replicator();
        !engine.quorum().gaps(slot(name)).is_empty() || !engine.health_facts().repair.unchecked.is_empty()
    }

    /// Takes a checkpoint as far as it gets while writes land on the slots in `lands`.
    pub fn checkpoint(&self, lands: &str) -> Passed {
        self.shared.checkpointer.begin();
        for _ in 0..20 {
            self.shared.checkpointer.drive();
            self.run_jobs()?;
            self.land_on(lands)?;
        }
        Ok(())
    }

    /// Closes the volume clean while writes land on the slots in `lands`.
    pub fn close(&self, lands: &str) -> Passed {
        let mut closing = Closing::begin(&self.shared, Duration::from_secs(1));
        for _ in 0..20 {
            if let Some(ended) = closing.step(&self.shared) {
                self.kill();
                return ended.map_err(|e| format!("script: the close is not clean: {e}"));
            }
            self.run_jobs()?;
            self.land_on(lands)?;
        }
        Err("script: the close does not end".into())
    }

    /// The writer handles its completions, and the model notes what it acknowledges.
    pub fn take_completions(&self) -> Passed {
        if !self.testbed.is_alive(self.process) {
            return Ok(());
        }
        self.shared.poll();
        let vdl = self.shared.tickets.vdl();
        let mut model = self.testbed.0.model.lock();
        for index in self.mine.lock().iter() {
            if model.mtrs[*index].end <= vdl && !model.mtrs[*index].acknowledged {
                model.acknowledge(*index)?;
            }
        }
        Ok(())
    }

    /// Drops cached versions, so that durable pages are read from the slots.
    pub fn drop_cache(&self) {
        self.shared.reads.pages.forget(self.shared.tickets.vdl());
    }

    /// Compares every page with the model's newest acknowledged state.
    pub fn check_newest(&self) -> Passed {
        let view = self.view();
        self.check_view(&view)
    }

    /// Appends an MTR that changes one byte of a page.
    pub fn patch(&self, page: u64, at: u32, byte: u8) -> Passed<Appended> {
        let mut content = MtrContent::default();
        let what = ChangeKind::Patch { patch: Patch::one(at, &[byte]), after: None };
        content.changes.push(MtrChange { page: PageId(page), what, fresh: false });
        let (prepared, made) =
            self.reserve_content(&content, vec![PageEffect::Patch(PageId(page), at as usize, vec![byte])])?;
        self.shared.finish(prepared);
        self.shared.log_buffer.close_group();
        self.shared.poll();
        Ok(made)
    }

    /// Kills the process. Its writes in flight stay in flight.
    pub fn kill(&self) {
        self.testbed.disks().kill(self.process);
        self.shared.tickets.end(EndReason::Closed);
    }

    pub fn is_live(&self, name: &str) -> bool {
        self.shared.replicator().quorum().live().contains(slot(name))
    }

    fn change_retention(&self, ask: RetentionChange) -> Passed {
        let checkpointer = &self.shared.checkpointer;
        let begun = Checkpoint::begin_with(checkpointer, ask).map_err(|e| format!("script: {e}"))?;
        checkpointer.replace_running(begun.ok_or("script: a checkpoint is under way")?);
        self.checkpoint("ABCDEF")?;
        ensure(checkpointer.running().is_none(), "L1: a checkpoint does not end")
    }

    /// Takes a snapshot of the newest state.
    pub fn snapshot(&self, name: &str) -> Passed {
        self.change_retention(RetentionChange::Snapshot(name.into()))
    }

    /// Takes a snapshot, and no superblock names its manifest.
    pub fn snapshot_unnamed(&self, name: &str) -> Passed {
        self.pause_workers("ABCDEF");
        let asked = self.change_retention(RetentionChange::Snapshot(name.into()));
        ensure(asked.is_err(), "script: a checkpoint was named")
    }

    pub fn delete_snapshot(&self, name: &str) -> Passed {
        self.change_retention(RetentionChange::Forget(name.into()))
    }

    /// The state that its MTRs below an address have made.
    fn state_at(&self, at: Lsn) -> PageImages {
        let (model, mine) = (self.testbed.0.model.lock(), self.mine.lock());
        let mut state = PageImages::new();
        let below = mine.iter().map(|i| &model.mtrs[*i]).filter(|m| m.end <= at);
        below.flat_map(|m| &m.effects).for_each(|e| e.apply(&mut state));
        state
    }

    /// Reads a past state, and compares it with the model if all MTRs are this writer's.
    pub fn check_state(&self, point: &Point) -> Passed {
        let found = self.shared.views.view_of(|finder| find_state(finder, point));
        let (view, moment) = found.map_err(|e| format!("S1: {e}"))?;
        let all = self.testbed.0.model.lock().mtrs.len();
        if self.mine.lock().len() < all {
            // The model has no past states of other writers, so it is enough that this one can be read.
            return view
                .pages()
                .and_then(|all| all.into_iter().try_for_each(|p| view.read(p).map(drop)))
                .map_err(|e| format!("S1: {e}"));
        }
        self.check_view(&(view, self.state_at(moment.lsn)))
    }

    /// Goes back to a past state. Returns the address of the state before the rewind.
    pub fn rewind(&self, to: &Point) -> Passed<Lsn> {
        self.rewind_while(to, || ())
    }

    /// As `rewind`, and no superblock names its manifest.
    pub fn rewind_unnamed(&self, to: &Point) -> Passed<Lsn> {
        self.rewind_while(to, || {
            if self.shared.checkpointer.running().as_ref().is_some_and(Checkpoint::rewinds) {
                self.pause_workers("ABCDEF");
            }
        })
    }

    /// As `rewind`, and no slot has been asked yet to name its manifest, because all are busy with another round.
    pub fn rewind_before_superblocks(&self, to: &Point) -> Passed<Lsn> {
        let mut busy = false;
        self.rewind_while(to, || {
            let rewinds = self.shared.checkpointer.running().as_ref().is_some_and(Checkpoint::rewinds);
            if rewinds && !std::mem::replace(&mut busy, true) {
                self.pause_workers("ABCDEF");
                self.shared.replicator().superblocks().begin_round(None, None);
            }
        })
    }

    fn rewind_while(&self, to: &Point, mut each: impl FnMut()) -> Passed<Lsn> {
        let found = self.shared.views.view_of(|finder| find_state(finder, to));
        let (view, moment) = found.map_err(|e| format!("S1: {e}"))?;
        let state = Arc::new(self.state_at(moment.lsn));
        let mut rewind =
            Rewind::begin(&self.shared.checkpointer, view, moment.lsn).map_err(|e| format!("script: {e}"))?;
        for _ in 0..100 {
            if let Some(undo) = rewind.step(&self.shared.checkpointer).map_err(|e| format!("script: {e}"))? {
                return Ok(undo);
            }
            each();
            let before = self.shared.timeline.end();
            self.shared.checkpointer.drive();
            let end = self.shared.timeline.end();
            if let Some(end) = end.filter(|_| end > before) {
                let mut model = self.testbed.0.model.lock();
                self.mine.lock().push(model.mtrs.len());
                let effects = vec![PageEffect::Rewind(state.clone())];
                model.mtrs.push(ModelMtr { epoch: self.number, end, effects, acknowledged: false, seen: None });
            }
            self.run_jobs()?;
            self.land_on("ABCDEF")?;
        }
        Err("L1: a rewind does not end".into())
    }

    /// A view, and the pages that it must show as long as it is open.
    pub fn view(&self) -> (ReadPoint, PageImages) {
        self.with_pages(self.shared.view())
    }

    /// A view of all that is appended, with its pages.
    pub fn newest_view(&self) -> (ReadPoint, PageImages) {
        self.with_pages(self.shared.newest_view())
    }

    fn with_pages(&self, view: ReadPoint) -> (ReadPoint, PageImages) {
        let model = self.testbed.0.model.lock();
        let mut state = PageImages::new();
        let mine = self.mine.lock();
        let below = mine.iter().map(|i| &model.mtrs[*i]).filter(|m| m.end <= view.lsn());
        below.flat_map(|m| &m.effects).for_each(|e| e.apply(&mut state));
        (view, state)
    }

    pub fn check_view(&self, (view, state): &(ReadPoint, PageImages)) -> Passed {
        self.testbed.check_pages(state, "a view", |page| view.read(page))
    }
}
