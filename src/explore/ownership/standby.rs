//! The steps of a standby: it polls for the next piece, and catches up with a log that it has read anew.

use super::bucket::{MARK, ModelLine, Row};
use super::state::{Kept, NextCall, Ownership, VolatileState, epoch};
use super::{OwnershipRule, Rules};

impl Ownership {
    /// Goes on when a standby has read a line and the newest piece of its log.
    pub fn has_read_log(&mut self, who: usize, rules: Rules) -> Kept {
        let process = &mut self.all[who];
        let (promotes, starts) = (process.memory.term != 0, process.log.end() == 0);
        if promotes || starts && !rules.has(OwnershipRule::FenceCheckAtStart) {
            return self.compare(who, rules);
        }
        process.phase = NextCall::FenceCheckAfterLog;
        Ok(())
    }

    /// Makes the next call of a standby.
    pub fn follow(&mut self, who: usize, rules: Rules) -> Kept {
        let (bucket, process) = (&self.bucket, &mut self.all[who]);
        let (VolatileState { line, term, .. }, at) = (process.memory, process.log.end());
        let is_newest = bucket.is_newest(line.term.max(term));
        let believes = is_newest || !rules.has(OwnershipRule::FenceCheckAfterReading);
        match process.phase {
            NextCall::Poll => match bucket.piece(line.term, at) {
                MARK => process.fail(),
                found => process.phase = NextCall::FenceCheckAfterPoll(found),
            },
            NextCall::FenceCheckAfterPoll(0) if is_newest => process.phase = NextCall::Poll,
            NextCall::FenceCheckAfterPoll(author) if author != 0 && believes => {
                process.phase = NextCall::Poll;
                return self.write(who, author);
            }
            NextCall::FenceCheckAfterLog if believes => return self.compare(who, rules),
            NextCall::CatchUp => match bucket.author(&line, at) {
                Some(author) if rules.has(OwnershipRule::FenceCheckInCatchUp) => {
                    process.phase = NextCall::FenceCheckInCatchUp(author)
                }
                Some(author) => return self.write(who, author).and_then(|()| self.catch_up(who)),
                None => process.fail(),
            },
            NextCall::FenceCheckInCatchUp(author) if is_newest => {
                return self.write(who, author).and_then(|()| self.catch_up(who));
            }
            _ => process.fail(),
        }
        Ok(())
    }

    /// The log that ends with the newest piece that a standby has read. The piece's header and manifest stand for it.
    fn newest_state(&self, who: usize) -> Row {
        let VolatileState { head, end, .. } = self.all[who].memory;
        head.checked_sub(1).map_or_else(Row::default, |author| self.all[usize::from(author)].log.below(end))
    }

    /// Finds a standby's place in the log that it has read. It drops the commits that the log has replaced.
    fn compare(&mut self, who: usize, rules: Rules) -> Kept {
        let (other, process) = (self.newest_state(who), &mut self.all[who]);
        let (VolatileState { line, end, term, .. }, own) = (process.memory, process.log);
        let is_in = process.last != 0 && own.end() <= end && line.term_at(own.end() - 1) == process.last;
        if !is_in {
            let key = |author| if rules.has(OwnershipRule::StandbyComparesBytes) { author } else { epoch(author) };
            let common = (0..own.end().min(end)).take_while(|at| key(own.at(*at)) == key(other.at(*at))).count() as u8;
            let is_bucket_behind = end == 0 || common == end && own.end() > end;
            if is_bucket_behind {
                if term == 0 {
                    process.fail()
                } else {
                    process.phase = NextCall::Judge
                }
                return Ok(());
            } else if common < own.end() || own.end() == 0 {
                self.jump(who, common)?;
            }
        }
        self.catch_up(who)
    }

    /// Chooses the next call of a standby that writes the log that it has read.
    fn catch_up(&mut self, who: usize) -> Kept {
        let (VolatileState { line, end, term, .. }, at) = (self.all[who].memory, self.all[who].log.end());
        if at < end && at <= line.horizon {
            self.jump(who, at)?;
        }
        let process = &mut self.all[who];
        if process.log.end() < end {
            process.phase = NextCall::CatchUp;
        } else if term != 0 {
            process.phase = NextCall::Judge;
        } else {
            let line = ModelLine { term: line.term, ..ModelLine::default() };
            (process.phase, process.memory) = (NextCall::Poll, VolatileState { line, ..VolatileState::default() });
        }
        Ok(())
    }

    /// Goes to the newest state, and keeps the own log below `common`.
    fn jump(&mut self, who: usize, common: u8) -> Kept {
        let (mut log, process) = (self.newest_state(who), &mut self.all[who]);
        (0..common).for_each(|at| log.set(at, process.log.at(at)));
        (process.log, process.last) = (log, 0);
        self.show(who)
    }

    /// Writes the next piece to a standby's volume.
    fn write(&mut self, who: usize, author: u8) -> Kept {
        let process = &mut self.all[who];
        let at = process.log.end();
        process.log.set(at, author);
        process.last = process.memory.line.term_at(at);
        self.show(who)
    }
}
