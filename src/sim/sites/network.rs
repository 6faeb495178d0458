//! One machine's connection to the object store. Any request on it can be held, delayed or failed, before or after its
//! effect.

use super::child_process::record;
use crate::base::locks::{Condvar, Mutex, MutexGuard};
use crate::bucket::{Bucket, ObjectStore};
use crate::engine::remote::objects::{LogObjectName, MARK};
use crate::sim::SimulatedStore;
use crate::waits::{let_time_pass, until};
use std::io;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

/// Faults know the mark that closes a term by this name, so that they can tell it from an upload.
pub const CLOSING_MARK: &str = "mark";

#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub enum RequestKind {
    Any,
    Create,
    Read,
    List,
    Remove,
}

/// When a fault takes effect: before the store has done the work, or after it.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub enum Leg {
    Request,
    Answer,
}

#[derive(Clone, Copy, Debug)]
pub enum FaultEffect {
    /// Until the fault ends.
    Hold,
    Delay(Duration),
    /// With an error after which a call is not repeated.
    Fail,
}

struct FaultRule {
    operation: RequestKind,
    prefix: String,
    leg: Leg,
    effect: FaultEffect,
    is_on: bool,
    hits: usize,
}

#[derive(Default)]
struct NetworkState {
    rules: Vec<FaultRule>,
    is_closed: bool,
    has_races: bool,
    /// Reads with this prefix remember the names that they did not find.
    cached_prefix: Option<&'static str>,
    not_found: std::collections::BTreeSet<String>,
    requests: usize,
    /// Creations that had not reached the store at the close.
    under_way: Vec<(String, Vec<u8>)>,
}

#[derive(Clone)]
pub struct Network {
    machine: &'static str,
    store: SimulatedStore,
    /// This lock is held during each effect, so no request slips past a fault that has begun.
    state: Arc<Mutex<NetworkState>>,
    changed: Arc<Condvar>,
}

/// The handle of a fault. Dropping it does not end the fault.
pub struct NetworkFault {
    network: Network,
    index: usize,
}

impl NetworkFault {
    pub fn hits(&self) -> usize {
        self.network.state.lock().rules[self.index].hits
    }

    #[track_caller]
    pub fn wait_for_hit(&self) {
        until(|| self.hits() > 0);
    }

    pub fn end(&self) {
        self.network.state.lock().rules[self.index].is_on = false;
        self.network.changed.notify_all();
    }
}

impl Network {
    pub fn to(store: &SimulatedStore, machine: &'static str) -> Network {
        Network { machine, store: store.clone(), state: Arc::default(), changed: Arc::default() }
    }

    pub fn bucket(&self) -> Bucket {
        Bucket::new("the simulated store", self.clone())
    }

    /// Of the faults that match a request, the newest strikes.
    pub fn fault(&self, effect: FaultEffect, leg: Leg, operation: RequestKind, prefix: &str) -> NetworkFault {
        let mut state = self.state.lock();
        state.rules.push(FaultRule { operation, prefix: prefix.into(), leg, effect, is_on: true, hits: 0 });
        NetworkFault { network: self.clone(), index: state.rules.len() - 1 }
    }

    pub fn hold_creations(&self, prefix: &str) -> NetworkFault {
        self.fault(FaultEffect::Hold, Leg::Request, RequestKind::Create, prefix)
    }

    pub fn fail_creations(&self, prefix: &str) -> NetworkFault {
        self.fault(FaultEffect::Fail, Leg::Request, RequestKind::Create, prefix)
    }

    pub fn cut(&self) -> NetworkFault {
        self.fault(FaultEffect::Fail, Leg::Request, RequestKind::Any, "")
    }

    /// The store checks a name when a creation is sent, and not again when it writes the object.
    pub fn allow_races(&self) {
        self.state.lock().has_races = true;
    }

    /// From now on a name with this prefix that was not found stays hidden, as behind an NFS client. None ends that.
    pub fn cache_misses(&self, prefix: Option<&'static str>) {
        let mut state = self.state.lock();
        state.cached_prefix = prefix;
        state.not_found.clear();
    }

    pub fn requests(&self) -> usize {
        self.state.lock().requests
    }

    /// Fails all requests for ever. Returns the network for the machine's next processes.
    pub fn close(&self) -> Network {
        self.state.lock().is_closed = true;
        self.changed.notify_all();
        Network::to(&self.store, self.machine)
    }

    /// The creations that were under way at the close reach the store.
    pub fn deliver_late(&self) {
        for (name, bytes) in self.state.lock().under_way.drain(..) {
            drop(self.store.create(&name, &bytes));
        }
    }

    fn travel(
        &self,
        state: &mut MutexGuard<'_, NetworkState>,
        leg: Leg,
        operation: RequestKind,
        name: &str,
    ) -> io::Result<()> {
        let latency = Duration::from_micros(200 + getrandom::u64().unwrap() % 2000);
        MutexGuard::unlocked(state, || let_time_pass(latency));
        state.requests += usize::from(leg == Leg::Request);
        record((self.machine, leg, operation, name));
        // An end marker comes at any time, and must not be taken for the upload that a schedule waits for.
        let name = if name.ends_with(".end") { "" } else { name };
        let matches = |rule: &FaultRule| {
            rule.is_on
                && rule.leg == leg
                && [operation, RequestKind::Any].contains(&rule.operation)
                && name.starts_with(&rule.prefix)
        };
        let failure = || Err(io::Error::new(io::ErrorKind::NotFound, "the network is down"));
        if let Some(index) = state.rules.iter().rposition(matches) {
            state.rules[index].hits += 1;
            let lasts = |state: &mut NetworkState| state.rules[index].is_on && !state.is_closed;
            match state.rules[index].effect {
                FaultEffect::Hold => _ = self.changed.wait_while_for(state, lasts, Duration::MAX),
                FaultEffect::Delay(time) => _ = self.changed.wait_while_for(state, lasts, time),
                FaultEffect::Fail => return failure(),
            }
        }
        if state.is_closed { failure() } else { Ok(()) }
    }

    fn call<T>(&self, operation: RequestKind, name: &str, effect: impl FnOnce() -> io::Result<T>) -> io::Result<T> {
        let mut state = self.state.lock();
        self.travel(&mut state, Leg::Request, operation, name)?;
        let answer = effect();
        self.travel(&mut state, Leg::Answer, operation, name)?;
        answer
    }
}

impl ObjectStore for Network {
    fn create(&self, name: &str, bytes: &[u8]) -> io::Result<bool> {
        let mut state = self.state.lock();
        let was_sent = !state.is_closed;
        let wins_race = state.has_races && self.store.with_objects(|objects| !objects.contains_key(name));
        let closes_term = bytes == MARK && matches!(LogObjectName::parse(name), Some((_, false)));
        let label = if closes_term { CLOSING_MARK } else { name };
        let arrived = self.travel(&mut state, Leg::Request, RequestKind::Create, label);
        if was_sent && state.is_closed {
            state.under_way.push((name.into(), bytes.into()));
        }
        arrived?;
        let answer = if wins_race {
            self.store.with_objects(|objects| objects.insert(name.into(), bytes.into()));
            Ok(true)
        } else {
            self.store.create(name, bytes)
        };
        if matches!(answer, Ok(true)) {
            state.not_found.remove(name);
        }
        self.travel(&mut state, Leg::Answer, RequestKind::Create, label)?;
        answer
    }

    fn read(&self, name: &str, range: Range<u64>) -> io::Result<Option<Vec<u8>>> {
        if self.state.lock().not_found.contains(name) {
            return Ok(None);
        }
        let found = self.call(RequestKind::Read, name, || self.store.read(name, range))?;
        let mut state = self.state.lock();
        if found.is_none() && state.cached_prefix.is_some_and(|prefix| name.starts_with(prefix)) {
            state.not_found.insert(name.into());
        }
        Ok(found)
    }

    fn list(&self, prefix: &str, after: &str, limit: usize) -> io::Result<Vec<(String, u64)>> {
        self.call(RequestKind::List, prefix, || self.store.list(prefix, after, limit))
    }

    fn remove(&self, names: &[String]) -> io::Result<()> {
        self.call(RequestKind::Remove, names.first().map_or("", String::as_str), || self.store.remove(names))
    }
}
