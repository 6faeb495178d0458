//! The steps of a process that takes a term, ships pieces and deletes. A standby that promotes takes them, too.

use super::bucket::{COMMITS, ModelLine, Row, TERMS, all_below, terms};
use super::state::{Deleter, Kept, NextCall, Ownership, Turn, VolatileState, epoch};
use super::{OwnershipRule, Rules};

impl Ownership {
    pub fn bid(&mut self, who: usize, rules: Rules) {
        let process = &mut self.all[who];
        // No two claims have the same token, unless a machine is forked after it was drawn.
        let (term, token) = (self.bucket.highest_claim() + 1, 8 * process.left.claims + who as u8);
        let believed = (process.follows && rules.has(OwnershipRule::ShowAfterLine)).then_some(process.log);
        process.memory = VolatileState { term, token, believed, ..VolatileState::default() };
        process.left.claims -= 1;
        process.phase =
            if rules.has(OwnershipRule::ClaimBeforeReading) { NextCall::Claim } else { NextCall::ListLines };
    }

    /// Makes the next call of a process.
    pub fn step(&mut self, who: usize, rules: Rules) -> Kept {
        let (bucket, process) = (&mut self.bucket, &mut self.all[who]);
        // The fence check after a create that has lost changes only the words of the error.
        let is_own = process.creates().is_none_or(|object| bucket.create(object, rules));
        let memory = &mut process.memory;
        match process.phase {
            NextCall::Claim | NextCall::CreateLine | NextCall::Own if !is_own => process.fail(),
            NextCall::Claim => {
                memory.token = 0;
                process.phase = if memory.has_read { NextCall::CreateLine } else { NextCall::ListLines };
            }
            NextCall::Idle | NextCall::ListLines => match bucket.newest_line() {
                Some(line) => process.phase = NextCall::ReadLine(line.term),
                None if process.follows => process.fail(),
                None => process.phase = NextCall::Judge,
            },
            NextCall::ReadLine(term) => match bucket.line(term) {
                Some(line) => (memory.line, process.phase) = (line, NextCall::ListPieces),
                None => process.phase = NextCall::ListLines,
            },
            NextCall::ListPieces => match bucket.end(&memory.line) {
                Some(end) if process.follows && memory.line.is_unfinished(end) => {
                    match bucket.counting(memory.line, end) {
                        Some(line) => memory.line = line,
                        None => process.fail(),
                    }
                }
                Some(end) => (memory.end, process.phase) = (end, NextCall::ReadHead),
                None => process.fail(),
            },
            NextCall::ReadHead => match memory.end.checked_sub(1).map_or(Some(0), |at| bucket.author(&memory.line, at))
            {
                Some(head) if process.follows => {
                    memory.head = head;
                    return self.has_read_log(who, rules);
                }
                Some(head) => (memory.head, process.phase) = (head, NextCall::Judge),
                None => process.fail(),
            },
            NextCall::Judge => self.judge(who, rules),
            NextCall::CreateLine => {
                process.phase = NextCall::FenceCheckAfterLine;
                if !rules.has(OwnershipRule::CountBeforeDeleting) {
                    self.begin_deleting(who);
                }
            }
            NextCall::FenceCheckAfterLine
                if rules.has(OwnershipRule::FenceCheckAfterLine) && !bucket.is_newest(memory.term) =>
            {
                process.fail()
            }
            NextCall::FenceCheckAfterLine if memory.before.0 == 0 => return self.own(who),
            NextCall::FenceCheckAfterLine => process.phase = NextCall::Close,
            NextCall::Close => (memory.before, process.phase) = ((0, 0), NextCall::ListOldLines),
            NextCall::ListOldLines => {
                let old = (1..memory.term).filter(|term| bucket.line(*term).is_some());
                process.phase = NextCall::RemoveLines(old.fold(0, |all, term| all | 1 << term) & !memory.line.branches);
            }
            NextCall::RemoveLines(old) => {
                terms(old).for_each(|term| bucket.lines[usize::from(term)] = None);
                if !rules.has(OwnershipRule::KeepClaims) {
                    bucket.claims[..usize::from(memory.term)].fill(0);
                }
                return self.own(who);
            }
            NextCall::Own => process.phase = NextCall::FenceCheckAfterPiece,
            NextCall::FenceCheckAfterPiece
                if rules.has(OwnershipRule::FenceCheckAfterPiece) && !bucket.is_newest(memory.term) =>
            {
                process.fail();
            }
            NextCall::FenceCheckAfterPiece => {
                (memory.end, process.phase) = (memory.end + 1, NextCall::Own);
                return self.tell(who);
            }
            _ => return self.follow(who, rules),
        }
        Ok(())
    }

    /// The position from which a process goes on with the log that it has read. None if it must not, or cannot tell.
    fn footing(&self, who: usize, rules: Rules) -> Option<u8> {
        let process = &self.all[who];
        let (VolatileState { line, end, head, .. }, log) = (process.memory, process.log);
        if line.is_unfinished(end) && !process.adopts && !self.may_finish(who) {
            return None;
        }
        let Some(top) = end.checked_sub(1) else { return Some(0) };
        let holds = |at: u8, author: u8| epoch(log.at(at)) == epoch(author);
        let is_twin = !process.follows && holds(top, head) && log.at(top) != head;
        let is_mine = holds(top, head) && !is_twin && line.volume == process.volume;
        if !is_mine && !process.adopts && !process.follows {
            return None;
        } else if is_twin {
            return Some(0);
        } else if holds(top, head) {
            return Some(end);
        }
        let horizon = if rules.has(OwnershipRule::CutAboveHorizon) { line.horizon } else { 0 };
        let mut first = horizon;
        while first < top && holds(first, self.bucket.author(&line, first)?) {
            first += 1;
        }
        let is_other = |at: u8| {
            rules.has(OwnershipRule::AdopterComparesBytes) && self.bucket.author(&line, at) != Some(log.at(at))
        };
        Some(if first <= horizon || is_other(first - 1) { 0 } else { first })
    }

    /// Whether a process that does not adopt may go on with the line that it has read, which has not caught up.
    fn may_finish(&self, who: usize) -> bool {
        let process = &self.all[who];
        let Some(old) = self.bucket.line(process.memory.line.stand_in) else { return false };
        let top = self.bucket.end(&old).and_then(|end| end.checked_sub(1));
        let holds = top.is_none_or(|top| self.bucket.author(&old, top).map(epoch) == Some(epoch(process.log.at(top))));
        process.memory.line.volume == process.volume && (holds || old.volume != process.volume)
    }

    /// Makes the line that a process writes.
    fn judge(&mut self, who: usize, rules: Rules) {
        let (footing, process) = (self.footing(who, rules), &mut self.all[who]);
        let (Some(from), VolatileState { term, token, line: old, end, believed, .. }) = (footing, process.memory)
        else {
            return process.fail();
        };
        let mut line = ModelLine { term, volume: process.volume, spans: Row::default(), ..old };
        (0..from).for_each(|at| line.spans.set(at, old.term_at(at)));
        line.horizon = if from <= old.horizon { 0 } else { old.horizon };
        (line.stand_in, line.goal) = match process.log.end() {
            own if old.is_unfinished(end) => (old.stand_in, own.max(from + 1)),
            own if from < end.min(own) && !process.follows => {
                (if rules.has(OwnershipRule::CatchUpFirst) { old.term } else { 0 }, own)
            }
            _ => (0, 0),
        };
        if from < end {
            line.branches |= u8::from(!old.is_unfinished(end)) << old.term;
            if process.adopts {
                line.cut |= (self.bucket.commits(&old) | old.given_up) & !all_below(from);
            }
        }
        let has_read = !rules.has(OwnershipRule::ClaimBeforeReading);
        process.memory = VolatileState {
            term,
            token,
            line,
            end: from,
            before: (old.term, end),
            has_read,
            believed,
            ..VolatileState::default()
        };
        process.phase = if has_read { NextCall::Claim } else { NextCall::CreateLine };
    }

    /// The ways in which a process may prune. Those that its line does not allow come to a plain judgement.
    pub fn prunes_of(&self, who: u8, out: &mut Vec<Turn>) {
        let VolatileState { line, end, .. } = self.all[usize::from(who)].memory;
        for branches in 0..=line.branches.count_ones() as u8 + u8::from(self.all[usize::from(who)].adopts) {
            out.extend((line.horizon..end.max(1)).map(|horizon| Turn::Prune { who, branches, horizon }));
        }
    }

    pub fn prune(&mut self, who: usize, branches: u8, horizon: u8, rules: Rules) {
        let read = self.bucket.commits(&self.all[who].memory.line);
        self.judge(who, rules);
        let memory = &mut self.all[who].memory;
        let (old, line) = (memory.line, &mut memory.line);
        for term in terms(old.branches & !(1 << old.stand_in)).take(branches.into()) {
            line.branches &= !(1 << term);
            line.given_up |= self.bucket.line(term).map_or(0, |branch| self.bucket.commits(&branch)) & line.cut;
        }
        // A branch that stays may need the log below a new horizon.
        if line.branches == 0 && (line.horizon + 1..memory.end).contains(&horizon) {
            (line.horizon, line.given_up) = (horizon, line.given_up | read & all_below(horizon));
        }
        if *line != old {
            // A span that lies below the horizon leaves the line.
            let oldest = old.spans.at(line.horizon);
            (0..line.horizon).filter(|at| old.spans.at(*at) != oldest).for_each(|at| line.spans.set(at, 0));
            (memory.deletes, self.prunes) = (true, self.prunes - 1);
        }
    }

    /// Ends the taking of a term whose line counts.
    fn own(&mut self, who: usize) -> Kept {
        self.begin_deleting(who);
        let process = &mut self.all[who];
        if std::mem::take(&mut process.follows) {
            // The promoted volume is opened as a writer, which takes a term of its own.
            (process.last, process.memory.believed) = (0, None);
            process.fail();
            return self.show(who);
        }
        (process.phase, process.adopts) = (NextCall::Own, false);
        let ModelLine { stand_in, goal, .. } = process.memory.line;
        process.memory.line = ModelLine { term: process.memory.term, stand_in, goal, ..ModelLine::default() };
        self.tell(who)
    }

    fn begin_deleting(&mut self, who: usize) {
        let memory = &mut self.all[who].memory;
        if std::mem::take(&mut memory.deletes)
            && let Some(free) = self.chores.iter_mut().find(|chore| chore.is_none())
        {
            *free = Some(Deleter::List(memory.line));
        }
    }

    /// Makes the next call of a thread that deletes.
    pub fn delete(&mut self, n: usize, rules: Rules) {
        let left = match self.chores[n] {
            Some(Deleter::List(line)) => self.unneeded(&line, rules),
            Some(Deleter::Remove(left)) => {
                let top = left.ilog2() as u8;
                self.bucket.pieces[usize::from(top / 8)].set(top % 8, 0);
                left & !(1 << top)
            }
            None => 0,
        };
        self.chores[n] = (left != 0).then_some(Deleter::Remove(left));
    }

    fn unneeded(&self, line: &ModelLine, rules: Rules) -> u64 {
        let (above, mut all) = (if rules.has(OwnershipRule::KeepOwnTerm) { line.term } else { TERMS }, 0);
        for (term, at) in (1..above).flat_map(|term| (0..=COMMITS).map(move |at| (term, at))) {
            // A standby may still wait at the mark that closes a term.
            let ends_span = |below: u8| (1..=term).contains(&below) && below != line.spans.at(at);
            let is_close = at > line.horizon && ends_span(line.spans.at(at - 1));
            let is_needed = if line.spans.at(at) == term { at >= line.horizon } else { line.branches != 0 || is_close };
            all |= u64::from(!is_needed && self.bucket.piece(term, at) != 0) << (8 * term + at);
        }
        all
    }
}
