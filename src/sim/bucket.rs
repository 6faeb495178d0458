//! An object store in memory, with the faults of real ones.

use crate::base::clock;
use crate::base::locks::Mutex;
use crate::bucket::{Bucket, ObjectStore};
use crate::sim::random::Random;
use std::collections::BTreeMap;
use std::io;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

/// The faults of a [`SimulatedStore`]. The first three are percentage probabilities for each call.
#[derive(Clone, Copy, Debug, Default)]
pub struct StoreFaults {
    /// The call is throttled, and does nothing.
    pub refused: u32,
    /// The call takes effect, but its response is lost, so a retry duplicates it.
    pub unanswered: u32,
    /// A create fails, and lands during a later call. One in two says that the name exists, as S3 does.
    pub late: u32,
    /// Each call takes up to this time, before or after its effect.
    pub delay: Duration,
    /// The store lies: a create replaces an object that exists.
    pub ignores_conditions: bool,
}

/// The calls that a store has received.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
#[allow(missing_docs, reason = "each field counts the calls or bytes of its name")]
pub struct StoreCalls {
    pub creates: u64,
    pub reads: u64,
    pub lists: u64,
    pub removes: u64,
    pub bytes_in: u64,
    pub bytes_out: u64,
}

/// An object store in memory. Its faults follow from a seed and the order of the calls. Clones are the same store.
#[derive(Clone)]
pub struct SimulatedStore(Arc<Mutex<StoredObjects>>);

struct StoredObjects {
    stored: BTreeMap<String, Vec<u8>>,
    /// Creates that have not landed yet.
    late: Vec<(String, Vec<u8>)>,
    random: Random,
    faults: StoreFaults,
    calls: StoreCalls,
}

impl SimulatedStore {
    /// An empty store without faults.
    pub fn new(seed: u64) -> SimulatedStore {
        let (stored, late, faults, calls) = Default::default();
        SimulatedStore(Arc::new(Mutex::new(StoredObjects { stored, late, random: Random::new(seed), faults, calls })))
    }

    /// The store as a bucket that is not on this machine.
    pub fn bucket(&self) -> Bucket {
        Bucket::new("the simulated store", self.clone())
    }

    /// Sets the faults of the calls from now on.
    pub fn set_faults(&self, faults: StoreFaults) {
        self.0.lock().faults = faults;
    }

    /// The calls so far.
    pub fn calls(&self) -> StoreCalls {
        self.0.lock().calls
    }

    /// Lets `change` read, lose or damage the objects.
    pub fn with_objects<T>(&self, change: impl FnOnce(&mut BTreeMap<String, Vec<u8>>) -> T) -> T {
        change(&mut self.0.lock().stored)
    }

    fn call<T>(
        &self,
        count: fn(&mut StoreCalls) -> &mut u64,
        effect: impl FnOnce(&mut StoredObjects) -> io::Result<T>,
    ) -> io::Result<T> {
        let [before, after] = {
            let mut objects = self.0.lock();
            *count(&mut objects.calls) += 1;
            [(); 2].map(|()| objects.faults.delay * objects.random.below(501) as u32 / 1000)
        };
        clock::sleep(before);
        let mut objects = self.0.lock();
        if objects.chance(25)
            && let Some((name, bytes)) = objects.late.pop()
        {
            objects.stored.entry(name).or_insert(bytes);
        }
        let faults = objects.faults;
        let result =
            if objects.chance(faults.refused) { Err(io::Error::other("status 503")) } else { effect(&mut objects) };
        let is_lost = objects.chance(faults.unanswered);
        drop(objects);
        clock::sleep(after);
        if is_lost { Err(io::ErrorKind::TimedOut.into()) } else { result }
    }
}

impl StoredObjects {
    fn chance(&mut self, per_cent: u32) -> bool {
        self.random.below(100) < per_cent as usize
    }
}

impl ObjectStore for SimulatedStore {
    fn create(&self, name: &str, bytes: &[u8]) -> io::Result<bool> {
        self.call(
            |calls| &mut calls.creates,
            |objects| {
                objects.calls.bytes_in += bytes.len() as u64;
                if objects.chance(objects.faults.late) {
                    objects.late.insert(0, (name.into(), bytes.into()));
                    return if objects.chance(50) { Ok(false) } else { Err(io::ErrorKind::TimedOut.into()) };
                }
                let is_new = !objects.stored.contains_key(name) || objects.faults.ignores_conditions;
                if is_new {
                    objects.stored.insert(name.into(), bytes.into());
                }
                Ok(is_new)
            },
        )
    }

    fn read(&self, name: &str, range: Range<u64>) -> io::Result<Option<Vec<u8>>> {
        self.call(
            |calls| &mut calls.reads,
            |objects| {
                let within = |bytes: &Vec<u8>, at: u64| at.min(bytes.len() as u64) as usize;
                let bytes =
                    objects.stored.get(name).map(|all| all[within(all, range.start)..within(all, range.end)].to_vec());
                objects.calls.bytes_out += bytes.as_ref().map_or(0, |bytes| bytes.len() as u64);
                Ok(bytes)
            },
        )
    }

    fn list(&self, prefix: &str, after: &str, limit: usize) -> io::Result<Vec<(String, u64)>> {
        self.call(
            |calls| &mut calls.lists,
            |objects| {
                let found = objects.stored.iter().filter(|(name, _)| name.starts_with(prefix) && name.as_str() > after);
                Ok(found.take(limit).map(|(name, bytes)| (name.clone(), bytes.len() as u64)).collect())
            },
        )
    }

    fn remove(&self, names: &[String]) -> io::Result<()> {
        self.call(
            |calls| &mut calls.removes,
            |objects| {
                objects.stored.retain(|name, _| !names.contains(name));
                Ok(())
            },
        )
    }
}
