//! The ledger: every call of the clients with its answer, since the last read of all lists.

use super::linearizability::{self, CallEnding, LedgerEntries, LedgerEntry};
use super::lists::{LISTS, ListEnd, ListSet, Lists};
use super::wire::{CallKind, NodeAnswer, NodeCall};
use std::time::{Duration, Instant};

/// The clients' calls, by their answers.
#[derive(Clone, Copy, Default)]
pub struct CallCounts {
    pub commits: u64,
    pub reads: u64,
    pub refused: u64,
    pub unknown: u64,
}

impl CallCounts {
    pub fn add(&mut self, other: CallCounts) {
        self.commits += other.commits;
        self.reads += other.reads;
        self.refused += other.refused;
        self.unknown += other.unknown;
    }
}

pub struct CallLedger {
    /// All times count from here.
    zero: Instant,
    /// The lists before the calls.
    first: Lists,
    calls: LedgerEntries,
    /// Ids grow, so they tell the order in which calls began.
    pub next_id: u64,
    /// The length of each list, as far as acknowledgements have told it.
    pub acknowledged: [usize; LISTS],
    /// Every commit that was acknowledged before this time counts as shipped.
    pub shipped: Duration,
    /// The clients begin no call that reads a list.
    pub is_paused: bool,
    /// The mount's client is at work, so a node may have writes in its queue.
    pub is_mounted: bool,
    /// The reason why that client has last stopped.
    pub mount_failure: String,
    /// The first damage that a node has met.
    pub damage: Option<String>,
    pub counts: CallCounts,
    /// When each commit was acknowledged, and how long it took.
    pub latencies: Vec<(Duration, Duration)>,
}

impl CallLedger {
    pub fn new(zero: Instant) -> CallLedger {
        CallLedger {
            zero,
            first: Lists::default(),
            calls: LedgerEntries::new(),
            next_id: 1,
            acknowledged: [0; LISTS],
            shipped: Duration::ZERO,
            is_paused: true,
            is_mounted: false,
            mount_failure: String::new(),
            damage: None,
            counts: CallCounts::default(),
            latencies: Vec::new(),
        }
    }

    /// The ledger of a fork that begins with these lists. Its ids are far from those of its parent.
    pub fn fork(&self, lists: Lists) -> CallLedger {
        CallLedger { first: lists, next_id: self.next_id + (1 << 24), ..CallLedger::new(self.zero) }
    }

    pub fn now(&self) -> Duration {
        self.zero.elapsed()
    }

    pub fn take_id(&mut self) -> u64 {
        self.next_id += 1;
        self.next_id - 1
    }

    /// Enters a call before it is sent, and returns its id.
    pub fn begin(&mut self, node: &str, call: NodeCall) -> u64 {
        let id = self.take_id();
        let begun = if call.kind == CallKind::Read { Duration::ZERO } else { self.now() };
        let what = format!("{} at {node}", call.kind.name());
        self.calls.insert(id, LedgerEntry { what, begun, appends: call.appends, ending: CallEnding::Unknown });
        id
    }

    pub fn end(&mut self, id: u64, kind: CallKind, answer: &NodeAnswer) {
        let ended = self.now();
        if let NodeAnswer::Damaged(what) = answer {
            self.damage.get_or_insert_with(|| what.clone());
        }
        let Some(call) = self.calls.get_mut(&id) else { return };
        match answer {
            NodeAnswer::Done { seen, .. } => {
                call.ending = CallEnding::Done { ended, seen: seen.clone() };
                for (list, end) in seen.iter().filter(|(list, _)| call.appends.has(*list)) {
                    self.acknowledged[*list] = self.acknowledged[*list].max(end.len + 1);
                }
                if kind == CallKind::Ship {
                    self.shipped = self.shipped.max(call.begun);
                }
                if call.appends.is_empty() {
                    self.counts.reads += 1;
                } else {
                    self.counts.commits += 1;
                    self.latencies.extend((kind == CallKind::Commit).then_some((ended, ended - call.begun)));
                }
            }
            NodeAnswer::Refused(_) => {
                call.ending = CallEnding::Refused;
                self.counts.refused += 1;
            }
            _ => self.counts.unknown += 1,
        }
    }

    /// Enters the state of a copy, such as a restore. It must have every commit that was acknowledged before `begun`.
    pub fn enter_copy(&mut self, what: &str, begun: Duration, lists: &Lists) {
        let seen = lists.iter().map(|ids| ListEnd::of(ids)).enumerate().collect();
        let ending = CallEnding::Done { ended: self.now(), seen };
        let id = self.take_id();
        self.calls.insert(id, LedgerEntry { what: what.into(), begun, appends: ListSet::default(), ending });
    }

    /// Checks all calls against the lists that they have led to. No call may be under way.
    pub fn check(&self, last: &Lists) -> Result<(), String> {
        linearizability::check(&self.first, last, &self.calls)
    }

    /// Forgets all calls, and goes on from these lists.
    pub fn restart(&mut self, lists: Lists) {
        self.acknowledged = lists.each_ref().map(Vec::len);
        self.first = lists;
        self.calls.clear();
    }
}
