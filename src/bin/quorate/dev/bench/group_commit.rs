//! A minimal group commit over the floor's files: the counterpart of concurrent commits to the volume.

use crate::cli_error::CliError;
use crate::dev::bench::floor::Floor;
use crate::dev::bench::pages::PATCH;
use crate::dev::bench::timings::{Timings, run_threads};
use parking_lot::{Condvar, Mutex};
use std::collections::VecDeque;
use std::time::Instant;

/// Payloads that were written together.
struct PayloadGroup {
    /// Where it ends in the files.
    end: u64,
    /// The number of payloads up to its end, from the first one on.
    payloads: u64,
}

/// Writes payloads of [`PATCH`] bytes in groups.
struct GroupWriter<'a> {
    floor: &'a mut Floor,
    /// Payloads that are in a group.
    grouped: u64,
    /// Payloads that four files have.
    durable: u64,
    groups: VecDeque<PayloadGroup>,
}

impl<'a> GroupWriter<'a> {
    fn new(floor: &'a mut Floor) -> GroupWriter<'a> {
        GroupWriter { floor, grouped: 0, durable: 0, groups: VecDeque::new() }
    }

    /// Once four files can take a write, puts all payloads that are in no group yet into one. Then waits for some write
    /// to end. `submitted` is the number of payloads so far; returns how many of them are durable.
    fn advance(&mut self, submitted: u64) -> Result<u64, CliError> {
        if submitted > self.grouped && self.floor.can_take_group() {
            let end = self.floor.append((submitted - self.grouped) * PATCH as u64);
            self.groups.push_back(PayloadGroup { end, payloads: submitted });
            self.grouped = submitted;
        }
        self.floor.write()?;
        self.floor.wait()?;
        let end = self.floor.durable();
        while let Some(group) = self.groups.pop_front_if(|group| group.end <= end) {
            self.durable = group.payloads;
        }
        Ok(self.durable)
    }
}

/// One thread keeps `in_flight` payloads in flight.
pub fn pipelined(floor: &mut Floor, in_flight: usize, until: Instant, timings: &mut Timings) -> Result<(), CliError> {
    let mut writer = GroupWriter::new(floor);
    let (mut submitted, mut started) = (0, VecDeque::new());
    loop {
        if Instant::now() < until && !writer.floor.is_full() {
            while started.len() < in_flight {
                started.push_back(Instant::now());
                submitted += 1;
            }
        }
        if started.is_empty() {
            return Ok(());
        }
        let durable = writer.advance(submitted)?;
        while submitted - (started.len() as u64) < durable
            && let Some(start) = started.pop_front()
        {
            timings.record(start);
        }
    }
}

#[derive(Default)]
struct LogState {
    submitted: u64,
    durable: u64,
    has_leader: bool,
    failed: bool,
}

/// A group commit that several threads share.
struct SharedLog<'a> {
    state: Mutex<LogState>,
    changed: Condvar,
    writer: Mutex<GroupWriter<'a>>,
}

impl SharedLog<'_> {
    /// Submits a payload and waits until four files have it. If no other thread writes, this one becomes the leader and
    /// writes for all; else it sleeps until it is woken.
    fn commit(&self) -> Result<(), CliError> {
        let mut state = self.state.lock();
        state.submitted += 1;
        let own = state.submitted;
        loop {
            if state.failed {
                return Err(CliError::new("another thread of the benchmark failed"));
            }
            if state.durable >= own {
                return Ok(());
            }
            if state.has_leader {
                self.changed.wait(&mut state);
                continue;
            }
            state.has_leader = true;
            drop(state);
            let result = self.lead(own);
            state = self.state.lock();
            state.has_leader = false;
            state.failed |= result.is_err();
            self.changed.notify_all();
            result?;
        }
    }

    /// Writes for all threads until the payload with the number `own` is durable.
    fn lead(&self, own: u64) -> Result<(), CliError> {
        let mut writer = self.writer.lock();
        let mut known_durable = writer.durable;
        while known_durable < own {
            let submitted = self.state.lock().submitted;
            let durable = writer.advance(submitted)?;
            if durable > known_durable {
                known_durable = durable;
                self.state.lock().durable = durable;
                self.changed.notify_all();
            }
        }
        Ok(())
    }

    fn is_full(&self) -> bool {
        self.writer.try_lock().is_some_and(|writer| writer.floor.is_full())
    }
}

/// `threads` threads, each of which commits one payload after the other.
pub fn concurrent(floor: &mut Floor, threads: u64, until: Instant, timings: &mut Timings) -> Result<(), CliError> {
    let writer = Mutex::new(GroupWriter::new(floor));
    let log = SharedLog { state: Mutex::default(), changed: Condvar::new(), writer };
    run_threads(threads, timings, |_, timings| {
        while Instant::now() < until && !log.is_full() {
            let start = Instant::now();
            log.commit()?;
            timings.record(start);
        }
        Ok(())
    })
}
