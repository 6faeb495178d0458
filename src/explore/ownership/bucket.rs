//! The objects in the bucket, and a store that stops the engine at each request.

use crate::base::locks::Mutex;
use crate::bucket::{Bucket, ObjectStore};
use crate::engine::remote::calls::Calls;
use crate::engine::remote::lease::Renewal;
use crate::engine::remote::objects::{Claim, MARK};
use std::collections::BTreeMap;
use std::io;
use std::ops::Range;
use std::sync::Arc;
use uuid::Uuid;

pub type BucketObjects = BTreeMap<String, Arc<[u8]>>;

#[derive(Clone)]
pub enum BucketCall {
    Create(String, Arc<[u8]>),
    Read(String),
    List { prefix: String, after: String, limit: usize },
    Remove(String),
}

#[derive(Clone, PartialEq, Eq, Hash)]
pub enum Answer {
    /// The object that a read has found, or the different one that has kept a create from succeeding.
    Object(Option<Arc<[u8]>>),
    Names(Vec<(String, u64)>),
}

impl BucketCall {
    pub fn answer(&self, objects: &BucketObjects) -> Answer {
        match self {
            BucketCall::Create(name, bytes) => {
                Answer::Object(objects.get(name).filter(|other| *other != bytes).cloned())
            }
            BucketCall::Read(name) => Answer::Object(objects.get(name).cloned()),
            BucketCall::Remove(_) => Answer::Object(None),
            BucketCall::List { prefix, after, limit } => {
                let found = objects.iter().filter(|(name, _)| name.starts_with(prefix) && *name > after);
                Answer::Names(found.take(*limit).map(|(name, bytes)| (name.clone(), bytes.len() as u64)).collect())
            }
        }
    }

    /// The objects after the call. None if it changes nothing.
    pub fn change(&self, objects: &BucketObjects) -> Option<BucketObjects> {
        let (name, new) = match self {
            BucketCall::Create(name, bytes) if !objects.contains_key(name) => (name, Some(bytes)),
            BucketCall::Remove(name) if objects.contains_key(name) => (name, None),
            _ => return None,
        };
        let mut changed = objects.clone();
        changed.remove(name);
        changed.extend(new.map(|bytes| (name.clone(), bytes.clone())));
        Some(changed)
    }
}

impl std::fmt::Display for BucketCall {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let (action, name) = match self {
            BucketCall::Create(name, bytes) if **bytes == *MARK => ("puts a mark at", name),
            BucketCall::Create(name, _) => ("creates", name),
            BucketCall::Read(name) => ("reads", name),
            BucketCall::List { prefix, .. } => ("lists", prefix),
            BucketCall::Remove(name) => ("removes", name),
        };
        // The numbers in names are inverted.
        let plain = |part: &str| u64::from_str_radix(part, 16).map_or(part.into(), |number| (!number).to_string());
        write!(f, "{action} {}", Vec::from_iter(name.split('/').map(plain)).join("/"))
    }
}

/// A store that takes its answers from a function.
struct AnsweringStore<F> {
    answer: F,
    /// It replaces the random bytes in claims and renewals, so that equal states have equal objects.
    token: Uuid,
}

impl<F: Fn(BucketCall) -> Option<Answer>> AnsweringStore<F> {
    fn object(&self, call: BucketCall) -> io::Result<Option<Arc<[u8]>>> {
        let Some(Answer::Object(found)) = (self.answer)(call) else { return Err(io::ErrorKind::Unsupported.into()) };
        Ok(found)
    }
}

impl<F: Fn(BucketCall) -> Option<Answer> + Send + Sync> ObjectStore for AnsweringStore<F> {
    fn create(&self, name: &str, bytes: &[u8]) -> io::Result<bool> {
        let claim = Claim::decode(bytes).ok().and_then(|claim| Claim { token: self.token, ..claim }.encode().ok());
        let fixed = claim.or_else(|| Some(Renewal::decode(bytes)?.encode(self.token)));
        Ok(self.object(BucketCall::Create(name.into(), fixed.as_deref().unwrap_or(bytes).into()))?.is_none())
    }

    fn read(&self, name: &str, range: Range<u64>) -> io::Result<Option<Vec<u8>>> {
        let within = |bytes: &[u8], at: u64| bytes.len().min(at as usize);
        let part = |bytes: Arc<[u8]>| bytes[within(&bytes, range.start)..within(&bytes, range.end)].to_vec();
        Ok(self.object(BucketCall::Read(name.into()))?.map(part))
    }

    fn list(&self, prefix: &str, after: &str, limit: usize) -> io::Result<Vec<(String, u64)>> {
        match (self.answer)(BucketCall::List { prefix: prefix.into(), after: after.into(), limit }) {
            Some(Answer::Names(names)) => Ok(names),
            _ => Err(io::ErrorKind::Unsupported.into()),
        }
    }

    fn remove(&self, names: &[String]) -> io::Result<()> {
        for name in names {
            self.object(BucketCall::Remove(name.clone()))?;
        }
        Ok(())
    }
}

/// A bucket that does not change.
pub fn frozen(objects: Arc<BucketObjects>) -> Calls {
    let answer = move |call: BucketCall| Some(call.answer(&objects));
    Calls(Bucket::new("the bucket", AnsweringStore { answer, token: Uuid::nil() }))
}

/// Runs `work` with these answers to its first requests. All later ones fail at once, and the first of them is returned.
pub fn replay(answers: Vec<Answer>, token: Uuid, work: impl FnOnce(&Calls)) -> Option<BucketCall> {
    let answers = Mutex::new(answers.into_iter());
    let unanswered = Arc::new(Mutex::new(None));
    let first = unanswered.clone();
    let answer = move |call| {
        let answer = answers.lock().next();
        if answer.is_none() {
            first.lock().get_or_insert(call);
        }
        answer
    };
    work(&Calls(Bucket::new("the bucket", AnsweringStore { answer, token })));
    unanswered.lock().take()
}
