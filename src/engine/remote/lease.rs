//! The lease of a synchronous volume. The primary adds *renewals*, small objects with consecutive numbers, and standbys
//! watch them. Renewals are not part of the log, so they need no space on the slots, and a restore never reads them.

use crate::base::bugs::seeded_bug;
use crate::base::clock::lease_time;
use crate::config::backup::lease_of;
use crate::engine::remote::calls::Calls;
use crate::engine::remote::objects::{self, OBJECT_MAX, framed, numbered, put_numbers, take_numbers, unframed};
use crate::engine::remote::{RemoteResult, log, ownership, series};
use crate::health::panics;
use std::time::Duration;
use uuid::Uuid;

pub use series::RENEWALS;

/// The prefix of the objects that [`test_races`] creates.
const RACES: &str = "race/";
/// How many times a primary tries to store a lease renewal, each time under the next free number. A try can fail
/// because a replaced primary is still storing renewals.
const TRIES: usize = 4;

/// A lease renewal: an object in the bucket that shows that the owner of a term is alive. An *offer* is a renewal by
/// which the owner invites a standby to take over.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Renewal {
    pub volume: Uuid,
    pub term: u64,
    /// The lease period. `None` in an offer: the bucket has all acknowledged commits, and a standby may take over at
    /// once.
    pub lease: Option<Duration>,
    /// The writer's `Options::address`. In an offer to hand over the primary role, this may instead be the identity of
    /// the chosen standby.
    pub address: String,
}

impl Renewal {
    const MAGIC: &[u8; 8] = b"QUORLEAS";

    pub fn offer(volume: Uuid, term: u64, successor: Option<Uuid>) -> Renewal {
        Renewal { volume, term, lease: None, address: successor.map(|site| site.to_string()).unwrap_or_default() }
    }

    /// The standby that the primary has chosen as its successor. `None` unless this renewal is an offer that names a
    /// standby.
    pub fn successor(&self) -> Option<Uuid> {
        self.address.parse().ok()
    }

    /// Whether this renewal is an offer, by which the owner of `term` gives up the primary role.
    pub fn ends(&self, term: u64) -> bool {
        self.lease.is_none() && self.term == term
    }

    pub fn encode(&self, token: Uuid) -> Vec<u8> {
        let mut out = [token, self.volume].map(Uuid::into_bytes).concat();
        put_numbers(&mut out, &[self.term, self.lease.map_or(0, |lease| lease.as_millis() as u64)]);
        out.extend_from_slice(self.address.as_bytes());
        framed(Renewal::MAGIC, &out)
    }

    pub fn decode(bytes: &[u8]) -> Option<Renewal> {
        let mut rest = unframed(Renewal::MAGIC, bytes).ok()?.get(16..)?;
        let volume = objects::uuid(&mut rest)?;
        let [term, millis] = take_numbers(&mut rest)?;
        let lease = (millis > 0).then(|| lease_of(millis.into()));
        Some(Renewal { volume, term, lease, address: str::from_utf8(rest).ok()?.replace(char::is_control, "") })
    }

    /// Reads a lease renewal: `None` if it does not exist, and `Some(None)` if it is damaged, which still shows that
    /// the primary is alive.
    pub fn read(calls: &Calls, number: u64) -> RemoteResult<Option<Option<Renewal>>> {
        Ok(calls.read(&numbered(RENEWALS, number), 0..OBJECT_MAX)?.map(|bytes| Renewal::decode(&bytes)))
    }

    /// Stores the renewal under `number`. Returns false if another process has taken that number.
    pub fn create(&self, calls: &Calls, number: u64) -> RemoteResult<bool> {
        series::add(calls, RENEWALS, number, &self.encode(ownership::token(calls)?))
    }
}

/// Stores a primary's lease renewals in the bucket, each under the next free number.
pub struct Renewer {
    pub calls: Calls,
    /// The number of the last lease renewal that this process stored, and a [`lease_time`]. Until that time, no renewal
    /// with a higher number can have been deleted from the bucket.
    last: Option<(u64, Duration)>,
}

impl Renewer {
    pub fn new(calls: Calls) -> Renewer {
        Renewer { calls, last: None }
    }

    /// Stores a lease renewal. Returns false if the newest renewal in the bucket belongs to a later term (F6).
    pub fn renew(&mut self, renewal: &Renewal) -> RemoteResult<bool> {
        let begun = lease_time();
        let mut own = match self.last.take() {
            Some((number, until)) if begun < until => Some(number),
            _ => None,
        };
        let mut newest = own.unwrap_or(0);
        for _ in 0..TRIES {
            if own.take().is_none() {
                newest = newest.max(log::highest(&self.calls, RENEWALS)?);
                let other = if newest > 0 {
                    self.calls.read_required(&numbered(RENEWALS, newest), 0..OBJECT_MAX)?
                } else {
                    Vec::new()
                };
                let is_replaced = Renewal::decode(&other).is_some_and(|other| other.term > renewal.term);
                seeded_bug!(RenewalPassesSuccessor: is_replaced = false);
                if is_replaced {
                    return Ok(false);
                }
            }
            newest += 1;
            if renewal.create(&self.calls, newest)? {
                self.last = renewal.lease.map(|lease| (newest, begun + 2 * lease));
                return Ok(true);
            }
        }
        Err(self.calls.unfit("it does not list the newest renewal of the lease"))
    }
}

/// A guard that renews the lease until it is dropped. It keeps the standbys waiting while a process is about to write
/// the volume or to hand it over.
pub struct Renewing(#[allow(dead_code, reason = "its drop ends the thread")] crossbeam_channel::Sender<()>);

impl Renewing {
    /// Renews the lease at intervals of a third of the lease period, starting after the first interval. If the renewals
    /// fail, a standby takes over and this process is fenced.
    pub fn start(calls: &Calls, renewal: Renewal) -> Option<Renewing> {
        let pause = renewal.lease? / 3;
        let mut renewer = Renewer::new(calls.clone());
        let (handle, dropped) = crossbeam_channel::bounded(0);
        let run = move || {
            while dropped.recv_timeout(pause).is_err_and(|e| e.is_timeout()) {
                drop(renewer.renew(&renewal));
            }
        };
        panics::spawn("quorate-lease", None, run).ok().map(|_| Renewing(handle))
    }
}

/// Fails unless exactly one of several concurrent creations of an object succeeds (F1). Some clustered object stores
/// have let several succeed.
pub fn test_races(calls: &Calls) -> RemoteResult<()> {
    const ROUNDS: usize = 3;
    const RACERS: u8 = 4;
    seeded_bug!(RacesUntested: return Ok(()));
    for _ in 0..ROUNDS {
        let name = format!("{RACES}{}", ownership::token(calls)?.simple());
        let start = |racer: u8| {
            let calls = calls.clone();
            let name = name.clone();
            panics::spawn("quorate-race", None, move || calls.create(&name, &[racer]))
        };
        let mut winners = 0;
        for thread in Vec::from_iter((0..RACERS).map(start)) {
            let Some(has_won) = thread.ok().and_then(|thread| thread.join().ok()) else {
                return Err(calls.unfit("this process cannot start the threads to test it"));
            };
            winners += u8::from(has_won?);
        }
        // Ignore a failure to delete the test object, because the credentials may not allow deletion.
        drop(calls.remove(&[name]));
        if winners != 1 {
            return Err(calls.unfit("it lets several requests create one object at the same time"));
        }
    }
    Ok(())
}
