//! A state of the search, and the moves from it.

use super::bucket::{COMMITS, CommitSet, MARK, ModelBucket, ModelLine, Object, Row, TERMS};
use super::{Actors, Allowance, Rules};

/// The actors. An actor's number plus one is the author of its commits.
pub const NAMES: [&str; 5] = ["the owner", "the twin", "the adopter", "the standby", "the newcomer"];
const OWNER: usize = 0;
const TWIN: usize = 1;
const ADOPTER: usize = 2;
const STANDBY: usize = 3;
const NEWCOMER: usize = 4;

/// A promise that is broken.
pub type Kept = Result<(), &'static str>;

/// The epoch of an author's commits. Twins share one.
pub fn epoch(author: u8) -> u8 {
    if usize::from(author) == TWIN + 1 { OWNER as u8 + 1 } else { author }
}

/// The next call of a process.
#[derive(Clone, Copy, Default, PartialEq, Eq, Hash)]
pub enum NextCall {
    #[default]
    Absent,
    /// It has no term, and knows nothing of the bucket.
    Idle,
    Claim,
    ListLines,
    ReadLine(u8),
    ListPieces,
    ReadHead,
    /// It reads headers to find the piece from which it goes on.
    Judge,
    CreateLine,
    FenceCheckAfterLine,
    Close,
    ListOldLines,
    RemoveLines(u8),
    /// It owns a term, and may create the next piece.
    Own,
    FenceCheckAfterPiece,
    /// A standby asks for the next piece of its term.
    Poll,
    FenceCheckAfterPoll(u8),
    FenceCheckAfterLog,
    CatchUp,
    FenceCheckInCatchUp(u8),
}

#[derive(Clone, Copy, Default, Hash)]
pub struct Shipping {
    pub phase: NextCall,
    pub left: Allowance,
    /// The authors of the commits in its volume.
    pub log: Row,
    pub volume: u8,
    pub adopts: bool,
    pub follows: bool,
    /// The term of the last piece that a standby has written, or 0.
    pub last: u8,
    pub memory: VolatileState,
}

/// All that a process forgets when it fails.
#[derive(Clone, Copy, Default, Hash)]
pub struct VolatileState {
    /// The term that it claims or owns, or 0.
    pub term: u8,
    pub token: u8,
    /// The line that it has read, and later the line that it writes.
    pub line: ModelLine,
    /// The end of the log that it has read, and later the position of its next piece.
    pub end: u8,
    /// The author of the newest piece that it has read.
    pub head: u8,
    /// The term and the end of the log that it closes.
    pub before: (u8, u8),
    /// It has read the log before its claim, which breaks a rule.
    pub has_read: bool,
    pub deletes: bool,
    /// The log that a standby goes on showing while it promotes.
    pub believed: Option<Row>,
}

/// A thread that deletes. It may outlast the term of its process.
#[derive(Clone, Copy, Hash)]
pub enum Deleter {
    List(ModelLine),
    /// The objects that are left, with a byte for each term and a bit in it for each position.
    Remove(u64),
}

#[derive(Clone, Copy, Default, Hash)]
pub struct Ownership {
    pub bucket: ModelBucket,
    pub all: [Shipping; NAMES.len()],
    pub chores: [Option<Deleter>; 2],
    /// A create that is still on its way.
    pub late: Option<Object>,
    pub prunes: u8,
    pub faults: u8,
    /// The commits that were told as shipped.
    pub told: CommitSet,
    /// The commits that standbys have shown.
    pub shown: CommitSet,
}

#[derive(Clone, Copy)]
pub enum Turn {
    /// A process makes its next call.
    Step(u8),
    Commit(u8),
    /// An owner goes on with its next piece, whose fence check serves the last one, too.
    PutOffFenceCheck(u8),
    /// A process lists the claims to take the next term.
    Bid(u8),
    /// A process judges the log, gives up its oldest branches, and moves the horizon.
    Prune {
        who: u8,
        branches: u8,
        horizon: u8,
    },
    /// A process starts anew. A create that was its next call stays on its way.
    Restart(u8),
    /// A create is repeated, and the first try stays on its way.
    Repeat(u8),
    Land,
    Fork,
    Copy {
        of: u8,
        end: u8,
    },
    Delete(u8),
}

impl Shipping {
    /// Forgets the term and all that was read.
    pub fn fail(&mut self) {
        if let Some(log) = self.memory.believed {
            (self.log, self.last) = (log, 0);
        }
        (self.phase, self.memory) = (NextCall::Idle, VolatileState::default());
    }

    /// The object that its next call creates.
    pub fn creates(&self) -> Option<Object> {
        let VolatileState { term, token, end, before, .. } = self.memory;
        match self.phase {
            NextCall::Claim => Some(Object::Claim { term, token }),
            NextCall::CreateLine => Some(Object::Line(self.memory.line)),
            NextCall::Close => Some(Object::Piece { term: before.0, at: before.1, contents: MARK }),
            NextCall::Own if end < self.log.end() => Some(Object::Piece { term, at: end, contents: self.log.at(end) }),
            _ => None,
        }
    }
}

impl Ownership {
    pub fn new(limits: &Actors) -> Ownership {
        let mut state = Ownership { prunes: limits.prunes, faults: limits.faults, ..Ownership::default() };
        let (mut log, end) = (Row::default(), limits.shipped);
        (0..end).for_each(|at| log.set(at, 1));
        let blank = Shipping { phase: NextCall::Idle, ..Shipping::default() };
        state.all[OWNER] = Shipping { left: limits.owner, log, ..blank };
        for (who, left) in [(STANDBY, limits.standby), (NEWCOMER, limits.newcomer)] {
            let standby = |left| Shipping { left, volume: who as u8, follows: true, ..blank };
            state.all[who] = left.map(standby).unwrap_or_default();
        }
        if end > 0 {
            let line = ModelLine { term: 1, ..ModelLine::default() };
            (state.bucket.claims[1], state.bucket.lines[1], state.bucket.pieces[1]) = (1, Some(line), log);
            let (memory, owner) = (VolatileState { line, end, ..VolatileState::default() }, &mut state.all[OWNER]);
            (owner.phase, owner.memory, state.told) =
                (NextCall::Own, VolatileState { term: 1, ..memory }, log.commits());
            if limits.standby.is_some() {
                state.all[STANDBY] = Shipping { phase: NextCall::Poll, log, last: 1, memory, ..state.all[STANDBY] };
                state.shown = state.told;
            }
        }
        state
    }

    pub fn moves(&self, limits: &Actors, out: &mut Vec<Turn>) {
        for (who, process) in (0..).zip(&self.all).filter(|(_, process)| process.phase != NextCall::Absent) {
            self.moves_of(who, process, out);
        }
        if limits.twin.is_some() && self.all[TWIN].phase == NextCall::Absent {
            out.push(Turn::Fork);
        }
        if limits.adopter.is_some() && self.all[ADOPTER].phase == NextCall::Absent {
            for of in [OWNER, TWIN] {
                out.extend((1..=self.all[of].log.end()).map(|end| Turn::Copy { of: of as u8, end }));
            }
        }
        out.extend(self.late.map(|_| Turn::Land));
        out.extend((0..).zip(&self.chores).filter_map(|(n, chore)| chore.map(|_| Turn::Delete(n))));
    }

    fn moves_of(&self, who: u8, process: &Shipping, out: &mut Vec<Turn>) {
        let (Shipping { phase, left, log, follows, .. }, creates) = (*process, process.creates().is_some());
        let rests = matches!(phase, NextCall::Idle | NextCall::Own | NextCall::Poll);
        if !rests || follows || creates {
            out.push(Turn::Step(who));
        }
        // Nobody sees a commit before the next call that uses it, so commits between other calls add nothing.
        if rests && !follows && left.commits > 0 && log.end() < COMMITS {
            out.push(Turn::Commit(who));
        }
        if rests && left.claims > 0 && log.end() > 0 && self.bucket.highest_claim() + 1 < TERMS {
            out.push(Turn::Bid(who));
        }
        if phase == NextCall::FenceCheckAfterPiece && process.memory.end + 1 < log.end() {
            out.push(Turn::PutOffFenceCheck(who));
        }
        if phase == NextCall::Judge && !follows && self.prunes > 0 {
            self.prunes_of(who, out);
        }
        if self.faults > 0 && phase != NextCall::Idle && (!creates || self.late.is_none()) {
            out.push(Turn::Restart(who));
            out.extend(creates.then_some(Turn::Repeat(who)));
        }
    }

    pub fn apply(&mut self, next: Turn, limits: &Actors, rules: Rules) -> Kept {
        let before = (self.bucket, self.told);
        match next {
            Turn::Step(who) => self.step(who.into(), rules)?,
            Turn::Commit(who) => {
                let process = &mut self.all[usize::from(who)];
                process.log.set(process.log.end(), who + 1);
                process.left.commits -= 1;
            }
            Turn::PutOffFenceCheck(who) => {
                let process = &mut self.all[usize::from(who)];
                (process.memory.end, process.phase) = (process.memory.end + 1, NextCall::Own);
            }
            Turn::Bid(who) => self.bid(who.into(), rules),
            Turn::Prune { who, branches, horizon } => self.prune(who.into(), branches, horizon, rules),
            Turn::Restart(who) | Turn::Repeat(who) => {
                let process = &mut self.all[usize::from(who)];
                (self.late, self.faults) = (process.creates().or(self.late), self.faults - 1);
                if matches!(next, Turn::Restart(_)) {
                    process.last = 0;
                    process.fail();
                } else {
                    self.step(who.into(), rules)?;
                }
            }
            Turn::Land => {
                if let Some(object) = self.late.take() {
                    self.bucket.create(object, rules);
                }
            }
            Turn::Fork => self.all[TWIN] = Shipping { left: limits.twin.unwrap_or_default(), ..self.all[OWNER] },
            Turn::Copy { of, end } => {
                let (left, log) = (limits.adopter.unwrap_or_default(), self.all[usize::from(of)].log.below(end));
                self.all[ADOPTER] = Shipping { phase: NextCall::Idle, left, log, adopts: true, ..Shipping::default() };
            }
            Turn::Delete(n) => self.delete(n.into(), rules),
        }
        if before == (self.bucket, self.told) { Ok(()) } else { self.check_bucket() }
    }

    /// A move from this state, in words.
    pub fn describe(&self, next: Turn) -> String {
        let name = |who: u8| NAMES[usize::from(who)];
        let call = |who: u8| self.all[usize::from(who)].describe();
        match next {
            Turn::Step(who) => format!("{} {}", name(who), call(who)),
            Turn::Commit(who) => format!("{} commits at {}", name(who), self.all[usize::from(who)].log.end()),
            Turn::PutOffFenceCheck(who) => format!("{} puts off its look", name(who)),
            Turn::Bid(who) => format!("{} lists the claims", name(who)),
            Turn::Prune { who, branches, horizon } => {
                format!("{} judges the log, gives up {branches} branches, and takes the horizon {horizon}", name(who))
            }
            Turn::Restart(who) => format!("{} restarts as it {}", name(who), call(who)),
            Turn::Repeat(who) => format!("{} {}, and a first try stays on its way", name(who), call(who)),
            Turn::Land => self.late.map(|object| format!("{object} lands late")).unwrap_or_default(),
            Turn::Fork => "the owner's machine is forked".into(),
            Turn::Copy { of, end } => format!("the adopter opens a copy of {} with {end} commits", name(of)),
            Turn::Delete(n) => match self.chores[usize::from(n)] {
                Some(Deleter::Remove(left)) => format!("a thread deletes {}/{}", left.ilog2() / 8, left.ilog2() % 8),
                _ => "a thread lists the pieces to delete".into(),
            },
        }
    }
}

impl Shipping {
    /// Its next call, in words.
    fn describe(&self) -> String {
        let (line, at) = (self.memory.line, self.log.end());
        match self.phase {
            NextCall::Claim | NextCall::CreateLine | NextCall::Close | NextCall::Own | NextCall::Absent => {
                self.creates().map_or("rests".into(), |object| format!("creates {object}"))
            }
            NextCall::Idle | NextCall::ListLines => "lists the lines".into(),
            NextCall::ReadLine(term) => format!("reads line {term}"),
            NextCall::ListPieces => format!("lists the pieces of term {}", line.term),
            NextCall::ReadHead => "reads the newest piece".into(),
            NextCall::Judge => "judges the log".into(),
            NextCall::ListOldLines => "lists the old lines".into(),
            NextCall::RemoveLines(_) => "removes the old lines".into(),
            NextCall::Poll | NextCall::CatchUp => format!("reads piece {}/{at}", line.term_at(at)),
            NextCall::FenceCheckAfterLine
            | NextCall::FenceCheckAfterPiece
            | NextCall::FenceCheckAfterPoll(_)
            | NextCall::FenceCheckAfterLog
            | NextCall::FenceCheckInCatchUp(_) => format!("looks for claim {}", line.term.max(self.memory.term) + 1),
        }
    }
}
