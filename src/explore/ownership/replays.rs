//! Numbers the states of processes and of the bucket, and remembers the steps between them.
//!
//! The engine's functions block at each request, so their state cannot be copied. It follows from the answers that they
//! have received, however. So the state of a busy process is its task and these answers, and a new answer costs one replay
//! of the task.

use super::bucket::{Answer, BucketCall, BucketObjects, frozen, replay};
use super::promises::{BucketContents, Kept, read_bucket};
use super::search::FastHasher;
use super::tasks::{Effects, ModelProcess, ProcessTask};
use std::collections::HashMap;
use std::hash::BuildHasherDefault;
use std::sync::Arc;
use uuid::Uuid;

type Map<K, V> = HashMap<K, V, BuildHasherDefault<FastHasher>>;

/// The first process is absent, and the first bucket is empty.
#[derive(Clone, Copy, Default, PartialEq, Eq, Hash)]
pub struct ProcessId(u32);
#[derive(Clone, Copy, Default, PartialEq, Eq, Hash)]
pub struct BucketId(u32);

#[derive(Clone, PartialEq, Eq, Hash)]
pub enum ProcessInput {
    /// The number makes the claims and renewals of this task differ from all others.
    Begin(ProcessTask, u8),
    Answer(Answer),
}

struct ReplayNode {
    process: ModelProcess,
    /// The next request of a busy process, its previous state, and the input since then.
    busy: Option<(BucketCall, ProcessId, ProcessInput)>,
}

#[derive(Default)]
pub struct Replays {
    nodes: Vec<ReplayNode>,
    /// The processes without a task, by their text.
    resting: Map<String, ProcessId>,
    steps: Map<(ProcessId, ProcessInput), (ProcessId, Effects)>,
    /// Each bucket, with the result of [`read_bucket`].
    buckets: Vec<(Arc<BucketObjects>, Kept<BucketContents>)>,
    bucket_ids: Map<Arc<BucketObjects>, BucketId>,
    requests: Map<(ProcessId, BucketId), (ProcessId, Effects, BucketId)>,
}

impl Replays {
    pub fn new() -> Replays {
        let mut replays = Replays::default();
        replays.rest(ModelProcess::default());
        replays.add_bucket(BucketObjects::new());
        replays
    }

    pub fn process(&self, id: ProcessId) -> &ModelProcess {
        &self.nodes[id.0 as usize].process
    }

    pub fn next_call(&self, id: ProcessId) -> Option<&BucketCall> {
        self.nodes[id.0 as usize].busy.as_ref().map(|(call, ..)| call)
    }

    pub fn objects(&self, id: BucketId) -> &BucketObjects {
        &self.buckets[id.0 as usize].0
    }

    pub fn contents(&self, id: BucketId) -> Kept<BucketContents> {
        self.buckets[id.0 as usize].1
    }

    /// An estimate of its memory.
    pub fn kilobytes(&self) -> usize {
        self.nodes.len() + 2 * self.buckets.len() + self.requests.len() / 10
    }

    pub fn rest(&mut self, process: ModelProcess) -> ProcessId {
        *self.resting.entry(format!("{process:?}")).or_insert_with(|| {
            self.nodes.push(ReplayNode { process, busy: None });
            ProcessId(self.nodes.len() as u32 - 1)
        })
    }

    fn add_bucket(&mut self, objects: BucketObjects) -> BucketId {
        *self.bucket_ids.entry(Arc::new(objects)).or_insert_with_key(|objects| {
            self.buckets.push((objects.clone(), read_bucket(&frozen(objects.clone()))));
            BucketId(self.buckets.len() as u32 - 1)
        })
    }

    /// Performs the next request of a process. Returns the new states of both.
    pub fn request(&mut self, id: ProcessId, bucket: BucketId) -> (ProcessId, Effects, BucketId) {
        if let Some(known) = self.requests.get(&(id, bucket)) {
            return known.clone();
        }
        let Some(call) = self.next_call(id) else { unreachable!("a process without a task makes no request") };
        let answer = call.answer(self.objects(bucket));
        let changed = call.change(self.objects(bucket)).map_or(bucket, |objects| self.add_bucket(objects));
        let (next, effects) = self.step(id, ProcessInput::Answer(answer));
        self.requests.entry((id, bucket)).or_insert((next, effects, changed)).clone()
    }

    /// Lets a process run up to its next request, or to the end of its task.
    pub fn step(&mut self, id: ProcessId, input: ProcessInput) -> (ProcessId, Effects) {
        let key = (id, input);
        if let Some(known) = self.steps.get(&key) {
            return known.clone();
        }
        let mut answers = Vec::new();
        let mut earlier = id;
        let mut input = &key.1;
        while let (ProcessInput::Answer(answer), Some((call, before, cause))) =
            (input, &self.nodes[earlier.0 as usize].busy)
        {
            // The engine reads the object that has taken a name.
            let is_taken = matches!((call, answer), (BucketCall::Create(..), Answer::Object(Some(_))));
            answers.extend(std::iter::repeat_n(answer.clone(), 1 + usize::from(is_taken)));
            earlier = *before;
            input = cause;
        }
        answers.reverse();
        let ProcessInput::Begin(task, token) = *input else { unreachable!("a process without a task gets no answer") };
        let mut process = self.process(earlier).clone();
        let mut effects = Effects::default();
        let perform = |calls: &_| effects = process.perform(task, calls).unwrap_or_default();
        let step = match replay(answers, Uuid::from_u128(token.into()), perform) {
            Some(call) => {
                self.nodes.push(ReplayNode { process, busy: Some((call, id, key.1.clone())) });
                (ProcessId(self.nodes.len() as u32 - 1), Effects::default())
            }
            None => (self.rest(process), effects),
        };
        self.steps.entry(key).or_insert(step).clone()
    }
}
