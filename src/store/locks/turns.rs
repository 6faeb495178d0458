//! The queue of table reservations. It holds the transactions that reserve tables in order to avoid conflicts, and the
//! commits that wait for them. A *turn* is one place in this queue, which is nearly always empty.

use crate::base::clock;
use crate::base::locks::{Condvar, Mutex};
use crate::engine::disk::owning_process::OwningProcess;
use crate::store::error::StoreError;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::ThreadId;
use std::time::{Duration, Instant};

/// A set of tables, by name.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) enum TableScope {
    All,
    Named(BTreeSet<String>),
}

impl TableScope {
    pub fn of<'n>(names: impl IntoIterator<Item = &'n str>) -> TableScope {
        TableScope::Named(names.into_iter().map(String::from).collect())
    }

    pub fn with(self, other: TableScope) -> TableScope {
        match (self, other) {
            (TableScope::Named(own), TableScope::Named(other)) => TableScope::Named(&own | &other),
            _ => TableScope::All,
        }
    }

    fn covers(&self, other: &TableScope) -> bool {
        match (self, other) {
            (TableScope::Named(own), TableScope::Named(other)) => own.is_superset(other),
            (own, _) => *own == TableScope::All,
        }
    }

    pub fn overlaps(&self, other: &TableScope) -> bool {
        match (self, other) {
            (TableScope::Named(own), TableScope::Named(other)) => !own.is_disjoint(other),
            _ => true,
        }
    }
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum TurnKind {
    /// A single commit that had to wait for reserved tables. While it is queued, later transactions cannot reserve its
    /// tables, but other commits are not blocked.
    Commit,
    /// A reservation of tables for a transaction closure that runs on this thread. It lasts for at most this duration.
    /// The transaction's commit is still checked for conflicts.
    Reserved(Duration),
    /// A reservation of tables without a time limit.
    Exclusive,
}

struct QueuedTurn {
    id: u64,
    scope: TableScope,
    kind: TurnKind,
    thread: ThreadId,
    /// Whether the transaction or commit at this place in the queue has finished waiting, and now holds its tables.
    has_begun: bool,
    /// When this reservation of tables expires, once it has begun.
    until: Option<Instant>,
}

impl QueuedTurn {
    fn has_expired(&self, now: Instant) -> bool {
        self.until.is_some_and(|until| until <= now)
    }

    fn blocks(&self, scope: &TableScope, kind: TurnKind, now: Instant) -> bool {
        (self.kind, kind) != (TurnKind::Commit, TurnKind::Commit)
            && !self.has_expired(now)
            && self.scope.overlaps(scope)
    }

    /// Whether this is an unexpired reservation of tables by the current thread. A commit from within the closure that
    /// holds the reservation must not wait for it.
    fn is_running_here(&self, now: Instant) -> bool {
        self.until.is_some_and(|until| now < until) && self.thread == std::thread::current().id()
    }
}

/// Whether the entry at index `place` in the queue of table reservations may stop waiting. It waits for entries that
/// already hold its tables, and for entries that are ahead of it in the queue. However, it may overtake an entry that
/// is itself blocked by a reservation. Otherwise that entry would block tables that it cannot use yet.
fn may_begin(queue: &[QueuedTurn], place: usize, now: Instant) -> bool {
    let own = &queue[place];
    if own.kind != TurnKind::Exclusive && queue.iter().any(|other| other.is_running_here(now)) {
        return true;
    }
    let reservations: Vec<_> = queue.iter().filter(|turn| turn.has_begun && turn.kind != TurnKind::Commit).collect();
    let waits_for_reservation = |turn: &QueuedTurn| {
        reservations
            .iter()
            .any(|reservation| reservation.id < turn.id && reservation.blocks(&turn.scope, turn.kind, now))
    };
    let goes_first = |other: &&QueuedTurn| other.has_begun || other.id < own.id && !waits_for_reservation(other);
    !queue.iter().filter(goes_first).any(|other| other.blocks(&own.scope, own.kind, now))
}

#[derive(Default)]
pub(crate) struct Turns {
    /// The reservations and waiting commits in order of arrival, and the last id given to one of them.
    queue: Mutex<(Vec<QueuedTurn>, u64)>,
    is_used: AtomicBool,
    moved: Condvar,
}

/// A place in the queue of table reservations, held by a caller that has finished waiting. Dropping it gives up the
/// place.
pub(crate) struct HeldTurn {
    turns: Arc<Turns>,
    id: u64,
    owning_process: OwningProcess,
}

impl Turns {
    /// Whether no other transaction's reservation blocks a commit that writes these tables. The caller holds the commit
    /// lock.
    pub fn allows(&self, own: Option<&HeldTurn>, writes: impl FnOnce() -> TableScope) -> bool {
        if !self.is_used.load(Ordering::SeqCst) {
            return true;
        }
        let queue = &self.queue.lock().0;
        let now = clock::now();
        let is_own = |turn: &QueuedTurn| own.is_some_and(|own| own.id == turn.id) && !turn.has_expired(now);
        let scope = writes();
        queue.iter().any(|turn| is_own(turn) || turn.is_running_here(now))
            || !queue.iter().any(|turn| turn.has_begun && turn.blocks(&scope, TurnKind::Commit, now))
    }

    /// Joins the queue of table reservations, and waits until the caller may proceed. Fails with `Busy` after `timeout`
    /// without progress. The queue makes progress when an earlier entry leaves it, and while a reservation with a time
    /// limit is running.
    pub fn wait(
        self: &Arc<Turns>,
        scope: TableScope,
        kind: TurnKind,
        timeout: Duration,
    ) -> Result<HeldTurn, StoreError> {
        // Declare `turn` before locking the queue, so that it is dropped after the unlock: its drop locks the queue
        // too.
        let mut turn = HeldTurn { turns: self.clone(), id: 0, owning_process: OwningProcess::new() };
        let mut queue = self.queue.lock();
        queue.1 += 1;
        turn.id = queue.1;
        queue.0.push(QueuedTurn {
            id: turn.id,
            scope,
            kind,
            thread: std::thread::current().id(),
            has_begun: false,
            until: None,
        });
        self.is_used.store(true, Ordering::SeqCst);
        let mut progress = (clock::now(), usize::MAX);
        loop {
            let now = clock::now();
            let place = queue.0.partition_point(|other| other.id < turn.id);
            if may_begin(&queue.0, place, now) {
                let own = &mut queue.0[place];
                own.has_begun = true;
                if let TurnKind::Reserved(time) = kind {
                    own.until = Some(now + time);
                    // Wake the threads that wait in the queue, so that they learn when this reservation of tables
                    // expires.
                    self.moved.notify_all();
                }
                drop(queue);
                return Ok(turn);
            }
            let next_end = queue.0.iter().filter_map(|other| other.until).filter(|until| now < *until).min();
            if place < progress.1 || next_end.is_some() {
                progress = (next_end.unwrap_or(now), place);
            } else if now.saturating_duration_since(progress.0) >= timeout {
                return Err(StoreError::Busy { waited: timeout });
            }
            progress.0 = progress.0.min(next_end.unwrap_or(now));
            let left = timeout.saturating_sub(now.saturating_duration_since(progress.0));
            self.moved.wait_for(&mut queue, next_end.map_or(left, |end| end - now).min(crate::base::time::NEVER));
        }
    }
}

impl HeldTurn {
    /// Extends an unexpired reservation to at least `time` from now.
    pub fn extend(&self, time: Duration) {
        let queue = &mut self.turns.queue.lock().0;
        // Read the clock while the queue is locked, because another transaction may take the tables as soon as this
        // reservation expires.
        let now = clock::now();
        if let Some(turn) = queue.iter_mut().find(|turn| turn.id == self.id)
            && let Some(until) = &mut turn.until
            && now < *until
        {
            *until = (now + time).max(*until);
        }
    }

    /// Whether this is an unexpired reservation that keeps other commits from all of `tables`.
    pub fn reserves(&self, tables: &TableScope) -> bool {
        let reserves = |turn: &QueuedTurn| turn.kind != TurnKind::Commit && !turn.has_expired(clock::now());
        self.turns.queue.lock().0.iter().any(|turn| turn.id == self.id && reserves(turn) && turn.scope.covers(tables))
    }
}

impl Drop for HeldTurn {
    fn drop(&mut self) {
        // Do not take the lock in a forked child process: a thread of the parent may have held it, and would never
        // release it there.
        if self.owning_process.is_here() {
            let queue = &mut self.turns.queue.lock().0;
            queue.retain(|turn| turn.id != self.id);
            self.turns.is_used.store(!queue.is_empty(), Ordering::SeqCst);
            self.turns.moved.notify_all();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const LONG: Duration = Duration::from_secs(600);

    fn elsewhere<R: Send>(work: impl FnOnce() -> R + Send) -> R {
        std::thread::scope(|scope| scope.spawn(work).join().unwrap())
    }

    #[test]
    fn a_reservation_holds_up_the_commits_of_other_threads_to_its_tables() {
        let turns = Arc::new(Turns::default());
        let turn = turns.wait(TableScope::of(["a", "b"]), TurnKind::Reserved(LONG), LONG).unwrap();
        let lets = |name| turns.allows(None, || TableScope::of([name]));
        assert!(lets("a") && elsewhere(|| lets("c") && !lets("b")));
        drop(turn);
        assert!(elsewhere(|| lets("b")));
    }

    #[test]
    fn a_turn_that_still_waits_holds_up_nobody() {
        let turns = Arc::new(Turns::default());
        let long = turns.wait(TableScope::of(["a"]), TurnKind::Reserved(LONG), LONG).unwrap();
        std::thread::scope(|scope| {
            scope.spawn(|| turns.wait(TableScope::All, TurnKind::Exclusive, LONG).map(drop).unwrap());
            crate::waits::until(|| turns.queue.lock().0.len() >= 2);
            let lets = elsewhere(|| turns.allows(None, || TableScope::of(["b"])));
            let later = elsewhere(|| turns.wait(TableScope::of(["b"]), TurnKind::Reserved(LONG), LONG).unwrap());
            drop(long);
            assert!(lets && !may_begin(&turns.queue.lock().0, 0, Instant::now()));
            drop(later);
        });
    }

    #[test]
    fn a_reservation_is_prolonged_unless_it_has_ended() {
        let turns = Arc::new(Turns::default());
        for (time, should_continue) in [(LONG, true), (Duration::ZERO, false)] {
            let turn = turns.wait(TableScope::of(["a"]), TurnKind::Reserved(time), LONG).unwrap();
            turn.extend(3 * LONG);
            assert_eq!(turns.queue.lock().0[0].has_expired(Instant::now() + 2 * LONG), !should_continue);
            assert_eq!(
                (turn.reserves(&TableScope::of(["a"])), turn.reserves(&TableScope::of(["a", "b"]))),
                (should_continue, false)
            );
        }
    }

    #[test]
    fn a_commit_waits_out_a_reservation_and_gives_up_at_an_exclusive_transaction() {
        let turns = Arc::new(Turns::default());
        let short = Duration::from_millis(20);
        let commit = || elsewhere(|| turns.wait(TableScope::of(["a"]), TurnKind::Commit, short).map(drop));
        let _expires = turns.wait(TableScope::All, TurnKind::Reserved(5 * short), LONG).unwrap();
        commit().unwrap();
        let exclusive = turns.wait(TableScope::All, TurnKind::Exclusive, LONG).unwrap();
        assert!(matches!(commit(), Err(StoreError::Busy { .. })));
        assert!(turns.allows(Some(&exclusive), || TableScope::All) && !turns.allows(None, || TableScope::of(["a"])));
    }
}
