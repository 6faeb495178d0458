//! A state of the search, and the moves from it.

use super::bucket::{Answer, BucketCall};
use super::model_volume::{CommitSet, ModelVolume, count_below};
use super::promises::{CHANGED, FORKED, Kept, LOST, MIXED, TWO_PROMOTED, has_rival};
use super::replays::{BucketId, ProcessId, ProcessInput, Replays};
use super::tasks::{Effects, ModelProcess, ProcessRole, ProcessTask};
use super::{Actors, Allowance};
use crate::engine::remote::objects::{LINEAGES, LOG_OBJECTS};

/// The actors. An actor's number plus one is the author of its commits.
const NAMES: [&str; 7] =
    ["the owner", "the twin", "the adopter", "the standby", "the rival", "a thread", "another thread"];
pub const OWNER: u8 = 0;
pub const TWIN: u8 = 1;
const ADOPTER: u8 = 2;
pub const STANDBY: u8 = 3;
const RIVAL: u8 = 4;
/// The actors from here on delete.
const THREADS: u8 = 5;

#[derive(Clone, Copy, Default, Hash)]
pub struct Ownership {
    bucket: BucketId,
    all: [ProcessId; NAMES.len()],
    left: [Allowance; NAMES.len()],
    /// The state of a process whose create is still on its way.
    late: Option<ProcessId>,
    prunes: u8,
    faults: u8,
    misses: u8,
    /// The commits that were reported as shipped, and those that standbys have shown.
    reported: CommitSet,
    shown: CommitSet,
    promoted: Option<(u8, u8)>,
}

#[derive(Clone, Copy)]
pub enum Turn {
    Begin(u8, ProcessTask),
    /// A process makes its next request.
    Step(u8),
    /// A cache answers a read with "not found".
    Miss(u8),
    /// A process starts anew. A create that was its next request stays on its way.
    Restart(u8),
    /// A create is repeated, and the first try stays on its way.
    Repeat(u8),
    Land,
    Fork,
    Copy {
        of: u8,
        end: u8,
    },
}

impl Ownership {
    pub fn new(limits: &Actors, replays: &mut Replays) -> Kept<Ownership> {
        let mut state = Ownership::default();
        let blank = ModelProcess {
            role: ProcessRole::Writer,
            is_synchronous: limits.is_synchronous,
            ..ModelProcess::default()
        };
        state.all[usize::from(OWNER)] = replays.rest(blank.clone());
        state.left[usize::from(OWNER)] = Allowance { commits: limits.shipped, claims: 1 };
        if limits.shipped > 0 {
            for _ in 0..limits.shipped {
                state.finish(OWNER, ProcessTask::Commit { author: 1 }, limits, replays)?;
            }
            state.finish(OWNER, ProcessTask::TakeTerm { horizon: None }, limits, replays)?;
            state.finish(OWNER, ProcessTask::Ship { pieces: limits.shipped }, limits, replays)?;
        }
        for (id, _) in [(STANDBY, limits.standby), (RIVAL, limits.rival)].iter().filter(|(_, left)| left.is_some()) {
            let volume = ModelVolume { id: *id, ..ModelVolume::default() };
            state.all[usize::from(*id)] =
                replays.rest(ModelProcess { role: ProcessRole::Standby(None), volume, ..blank.clone() });
            if !limits.starts_late {
                state.finish(*id, ProcessTask::Start, limits, replays)?;
                state.finish(*id, ProcessTask::Poll { has_waited: true }, limits, replays)?;
            }
        }
        let parts = [Some(limits.owner), limits.twin, limits.adopter, limits.standby, limits.rival, None, None];
        let left = parts.map(Option::unwrap_or_default);
        Ok(Ownership { left, prunes: limits.prunes, faults: limits.faults, misses: limits.misses, ..state })
    }

    /// Performs a whole task without a fault.
    pub fn finish(&mut self, who: u8, task: ProcessTask, limits: &Actors, replays: &mut Replays) -> Kept {
        self.apply(Turn::Begin(who, task), limits, replays)?;
        while replays.next_call(self.id(who)).is_some() {
            self.apply(Turn::Step(who), limits, replays)?;
        }
        Ok(())
    }

    fn id(&self, who: u8) -> ProcessId {
        self.all[usize::from(who)]
    }

    pub fn moves(&self, limits: &Actors, replays: &Replays, out: &mut Vec<Turn>) {
        let is_absent = |who| self.id(who) == ProcessId::default();
        for who in (0..NAMES.len() as u8).filter(|who| !is_absent(*who)) {
            let call = replays.next_call(self.id(who));
            match call {
                None => self.tasks_of(who, replays.process(self.id(who)), |task| out.push(Turn::Begin(who, task))),
                Some(BucketCall::Read(name)) if self.misses > 0 && replays.objects(self.bucket).contains_key(name) => {
                    out.extend([Turn::Step(who), Turn::Miss(who)])
                }
                Some(_) => out.push(Turn::Step(who)),
            }
            let creates = matches!(call, Some(BucketCall::Create(..)));
            if self.faults > 0 && who < THREADS && (!creates || self.late.is_none()) {
                out.push(Turn::Restart(who));
                if creates {
                    out.push(Turn::Repeat(who));
                }
            }
        }
        if limits.twin.is_some() && is_absent(TWIN) {
            out.push(Turn::Fork);
        }
        if limits.adopter.is_some() && is_absent(ADOPTER) {
            for of in [OWNER, TWIN] {
                out.extend((1..=replays.process(self.id(of)).volume.log.end()).map(|end| Turn::Copy { of, end }));
            }
        }
        if self.late.is_some() {
            out.push(Turn::Land);
        }
    }

    fn tasks_of(&self, who: u8, process: &ModelProcess, mut offer: impl FnMut(ProcessTask)) {
        let left = self.left[usize::from(who)];
        let end = process.volume.log.end();
        match &process.role {
            ProcessRole::Absent => (),
            ProcessRole::Deleter(_) => offer(ProcessTask::Delete),
            ProcessRole::Standby(None) => offer(ProcessTask::Start),
            ProcessRole::Standby(Some(_)) => {
                offer(ProcessTask::Poll { has_waited: false });
                offer(ProcessTask::Poll { has_waited: true });
                if left.claims > 0 {
                    offer(if process.is_synchronous && who == STANDBY {
                        ProcessTask::TakeOver
                    } else {
                        ProcessTask::Promote
                    });
                }
            }
            ProcessRole::Writer | ProcessRole::Owner(..) => {
                if let ProcessRole::Owner(_, position) = &process.role {
                    for pieces in 1..=end.saturating_sub(count_below(position.end)) {
                        offer(ProcessTask::Ship { pieces });
                    }
                }
                if left.commits > 0 {
                    offer(ProcessTask::Commit { author: who + 1 });
                }
                if left.claims > 0 && end > 0 {
                    offer(ProcessTask::TakeTerm { horizon: None });
                    if self.prunes > 0 {
                        for at in 0..end {
                            offer(ProcessTask::TakeTerm { horizon: Some(at) });
                        }
                    }
                }
            }
        }
    }

    pub fn apply(&mut self, turn: Turn, limits: &Actors, replays: &mut Replays) -> Kept {
        let (who, input) = match turn {
            Turn::Begin(who, task) => {
                let left = &mut self.left[usize::from(who)];
                left.commits -= u8::from(matches!(task, ProcessTask::Commit { .. }));
                self.prunes -= u8::from(matches!(task, ProcessTask::TakeTerm { horizon: Some(_) }));
                let claims =
                    matches!(task, ProcessTask::TakeTerm { .. } | ProcessTask::Promote | ProcessTask::TakeOver);
                left.claims -= u8::from(claims);
                (who, Some(ProcessInput::Begin(task, if claims { 8 * left.claims + who } else { 0 })))
            }
            Turn::Step(who) => (who, None),
            Turn::Miss(who) => {
                self.misses -= 1;
                (who, Some(ProcessInput::Answer(Answer::Object(None))))
            }
            Turn::Restart(who) | Turn::Repeat(who) => {
                self.faults -= 1;
                if matches!(replays.next_call(self.id(who)), Some(BucketCall::Create(..))) {
                    self.late = Some(self.id(who));
                }
                if matches!(turn, Turn::Restart(_)) {
                    return self.start(who, replays.process(self.id(who)).restarted(), replays);
                }
                (who, None)
            }
            Turn::Land => {
                if let Some(late) = self.late.take() {
                    self.bucket = replays.request(late, self.bucket).2;
                }
                return self.check(OWNER, Effects::default(), replays);
            }
            Turn::Fork => {
                self.all[usize::from(TWIN)] = self.id(OWNER);
                return Ok(());
            }
            Turn::Copy { of, end } => {
                let original = replays.process(self.id(of)).restarted();
                let volume = ModelVolume { log: original.volume.log.below(end), ..ModelVolume::default() };
                return self.start(ADOPTER, ModelProcess { volume, adopts: true, ..original }, replays);
            }
        };
        self.advance(who, input, replays)?;
        // Nothing can change the answer to a read of an object that stays, so other moves need not come before it.
        while let Some(BucketCall::Read(name)) = replays.next_call(self.id(who)) {
            let stays = !name.starts_with(LINEAGES) && (limits.prunes == 0 || !name.starts_with(LOG_OBJECTS));
            if !stays || self.misses > 0 || !replays.objects(self.bucket).contains_key(name) {
                break;
            }
            self.advance(who, None, replays)?;
        }
        Ok(())
    }

    fn start(&mut self, who: u8, process: ModelProcess, replays: &mut Replays) -> Kept {
        self.all[usize::from(who)] = replays.rest(process);
        Ok(())
    }

    /// Without an input, the bucket answers.
    fn advance(&mut self, who: u8, input: Option<ProcessInput>, replays: &mut Replays) -> Kept {
        let (next, mut effects, bucket) = match input.map(|input| replays.step(self.id(who), input)) {
            Some((next, effects)) => (next, effects, self.bucket),
            None => replays.request(self.id(who), self.bucket),
        };
        self.all[usize::from(who)] = next;
        self.bucket = bucket;
        if let Some(lineage) = effects.deletes.take() {
            let thread = THREADS + u8::from(self.id(THREADS) != ProcessId::default());
            self.start(
                thread,
                ModelProcess { role: ProcessRole::Deleter(*lineage), ..ModelProcess::default() },
                replays,
            )?;
        }
        self.check(who, effects, replays)
    }

    fn check(&mut self, who: u8, effects: Effects, replays: &Replays) -> Kept {
        let (kept, cut) = replays.contents(self.bucket)?;
        let ModelProcess { role, volume, .. } = replays.process(self.id(who));
        let shows = matches!(role, ProcessRole::Standby(_)) || effects.promoted.is_some();
        self.reported |= effects.reported.commits();
        self.shown |= if shows { volume.log.commits() } else { 0 };
        let both = effects.promoted.zip(self.promoted);
        self.promoted = effects.promoted.or(self.promoted);
        if both.is_some_and(|((watched, term), (other_watched, other))| watched < other && other_watched < term) {
            Err(TWO_PROMOTED)
        } else if volume.is_mixed {
            Err(MIXED)
        } else if has_rival(effects.reported, self.reported, cut) {
            Err(FORKED)
        } else if self.reported & !kept != 0 {
            Err(LOST)
        } else if has_rival(effects.reported, self.shown, cut)
            || shows && has_rival(volume.log, self.reported | self.shown, cut)
        {
            Err(CHANGED)
        } else {
            Ok(())
        }
    }

    /// A move from this state, in words.
    pub fn describe(&self, turn: Turn, replays: &Replays) -> String {
        let name = |who: u8| NAMES[usize::from(who)];
        let call = |id| replays.next_call(id).map_or("rests".into(), BucketCall::to_string);
        match turn {
            Turn::Begin(who, task) => format!("{} begins {task:?}", name(who)),
            Turn::Step(who) => format!("{} {}", name(who), call(self.id(who))),
            Turn::Miss(who) => format!("{} {}, and a cache hides it", name(who), call(self.id(who))),
            Turn::Restart(who) => format!("{} restarts as it {}", name(who), call(self.id(who))),
            Turn::Repeat(who) => format!("{} {}, and a first try stays on its way", name(who), call(self.id(who))),
            Turn::Land => format!("a late request {}", call(self.late.unwrap_or_default())),
            Turn::Fork => "the owner's machine is forked".into(),
            Turn::Copy { of, end } => format!("the adopter opens a copy of {} with {end} commits", name(of)),
        }
    }
}
