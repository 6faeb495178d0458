//! Hedged requests: a call without an answer is sent again, and the first answer counts. Otherwise one dead connection would
//! hold up synchronous commits, or their lease, until its time limit.

use crate::bucket::{Bucket, ObjectStore};
use crate::health::panics;
use std::io;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

/// The maximum number of requests for one call.
const REQUESTS_MAX: usize = 16;
/// A larger object is sent twice at most, and after a longer time, because the network may just be slow.
const BYTES_MAX: usize = 256 << 10;

struct HedgedStore {
    store: Arc<dyn ObjectStore>,
    after: Duration,
}

impl Bucket {
    /// The same bucket, with a further request for each sixth of the lease that a call takes.
    pub(crate) fn hedged(&self, lease: Duration) -> Bucket {
        // A directory has no connections, and a second request over ssh would wait for the first.
        if self.is_local() || self.own_url().starts_with("ssh://") {
            return self.clone();
        }
        Bucket { store: Arc::new(HedgedStore { store: self.store.clone(), after: lease / 6 }), ..self.clone() }
    }
}

impl HedgedStore {
    fn call<T: Send + 'static>(
        &self,
        name: &str,
        is_large: bool,
        call: impl Fn(&dyn ObjectStore, &str) -> io::Result<T> + Send + Sync + 'static,
    ) -> io::Result<T> {
        let store = self.store.clone();
        let name = name.to_string();
        let request = Arc::new(move || call(&*store, &name));
        let (sender, answers) = crossbeam_channel::bounded(REQUESTS_MAX);
        for sent in 0..if is_large { 2 } else { REQUESTS_MAX } {
            let own = request.clone();
            let sender = sender.clone();
            // Nobody waits for a later answer.
            match panics::spawn("quorate-call", None, move || drop(sender.send(own()))) {
                Ok(_) => (),
                // A process that may start no more threads does without further requests.
                Err(_) if sent == 0 => return request(),
                Err(_) => break,
            }
            if let Ok(answer) = answers.recv_timeout(if is_large { 6 * self.after } else { self.after }) {
                return answer;
            }
        }
        drop(sender);
        answers.recv().map_err(|_| io::Error::other("the object store client panicked"))?
    }
}

impl ObjectStore for HedgedStore {
    /// A second request may find the object of the first. Callers compare the bytes, as they do after a failed call.
    fn create(&self, name: &str, bytes: &[u8]) -> io::Result<bool> {
        let bytes = bytes.to_vec();
        self.call(name, bytes.len() > BYTES_MAX, move |store, name| store.create(name, &bytes))
    }

    fn read(&self, name: &str, range: Range<u64>) -> io::Result<Option<Vec<u8>>> {
        // Only log objects are large.
        let is_large = name.contains("log/") && range.end.saturating_sub(range.start) > BYTES_MAX as u64;
        self.call(name, is_large, move |store, name| store.read(name, range.clone()))
    }

    fn list(&self, prefix: &str, after: &str, limit: usize) -> io::Result<Vec<(String, u64)>> {
        let after = after.to_string();
        self.call(prefix, limit > 1000, move |store, prefix| store.list(prefix, &after, limit))
    }

    fn remove(&self, names: &[String]) -> io::Result<()> {
        self.store.remove(names)
    }
}
