//! The calls to a bucket. A failed call is retried for a while, and errors name the bucket and the object.

use crate::base::backoff::Backoff;
use crate::base::clock;
use crate::bucket::{Bucket, ObjectStore};
use crate::engine::remote::RemoteResult;
use crate::error::{self, Reason, RemoteError};
use std::io::{self, ErrorKind};
use std::ops::Range;
use std::time::Duration;

/// The total time for retrying a failed request to the bucket. It includes the tries and the pauses between them.
const RETRY_TIME_MAX: Duration = Duration::from_secs(10);
/// A request to the bucket is retried for `RETRY_TIME_MAX` in total. One try counts as at most this long, so that a
/// request still gets three tries if each try times out.
const TRY_MAX: Duration = Duration::from_secs(4);
const BACKOFF: Backoff = Backoff::new(Duration::from_millis(10), Duration::from_secs(2));
/// The number of names that every object store can list or remove in one call.
pub const PAGE: usize = 1000;
/// The maximum number of names that one listing asks for.
const PAGE_MAX: usize = 256 * PAGE;

/// How many names the next listing asks for, after one that asked for `limit`. The number grows quickly, because a file
/// system reads a whole directory for each listing.
pub fn next_page(limit: usize) -> usize {
    (16 * limit).clamp(PAGE, PAGE_MAX)
}

#[derive(Clone)]
pub struct Calls(pub Bucket);

impl Calls {
    pub fn name(&self) -> String {
        self.0.name().into()
    }

    fn call_with_retries<T>(
        &self,
        operation: &str,
        name: &str,
        call: impl Fn(&dyn ObjectStore) -> io::Result<T>,
    ) -> RemoteResult<T> {
        self.retry(call).map_err(|error| self.unavailable(operation, name, &error))
    }

    fn retry<T>(&self, call: impl Fn(&dyn ObjectStore) -> io::Result<T>) -> io::Result<T> {
        let mut tries = Tries::NONE;
        loop {
            let begun = clock::now();
            let error = match call(&**self.0.store()) {
                Ok(answer) => return Ok(answer),
                Err(error) => error,
            };
            let pause = tries.pause_after(error.kind(), clock::since(begun)).ok_or(error)?;
            clock::sleep(pause);
        }
    }

    pub fn unavailable(&self, operation: &str, name: &str, error: &io::Error) -> RemoteError {
        let is_full = matches!(error.kind(), ErrorKind::StorageFull | ErrorKind::QuotaExceeded);
        let (operation, kind) = match operation {
            "create" if is_full => ("find room for", error::ErrorKind::Full),
            _ => (operation, error::ErrorKind::Unavailable),
        };
        let why = Reason::new(kind, self.0.with_remedy(error));
        RemoteError::Unavailable { bucket: self.name(), call: format!("{operation} {name}"), why }
    }

    /// Creates an object. Returns false if the name exists with other bytes. Equal bytes come from an earlier try.
    #[cfg(feature = "backup")]
    pub fn create(&self, name: &str, bytes: &[u8]) -> RemoteResult<bool> {
        self.create_if_allowed(name, bytes)?
    }

    /// Like `create`, but returns an inner error if the object store is full or refuses writes from this process.
    #[cfg(feature = "backup")]
    pub fn create_if_allowed(&self, name: &str, bytes: &[u8]) -> RemoteResult<RemoteResult<bool>> {
        let created = self.retry(|store| {
            if store.create(name, bytes)? {
                return Ok(true);
            }
            // Read the existing object to confirm it. S3 also answers that a name exists while another upload under
            // that name is in progress, and that upload may still fail.
            match store.read(name, 0..bytes.len() as u64 + 1)? {
                Some(existing) => Ok(existing == bytes),
                None => Err(io::Error::other("it exists but cannot be read")),
            }
        });
        match created {
            Ok(is_own) => Ok(Ok(is_own)),
            Err(error) if is_refusal(error.kind()) => Ok(Err(self.unavailable("create", name, &error))),
            Err(error) => Err(self.unavailable("create", name, &error)),
        }
    }

    /// Tests that the object store refuses to overwrite an object: tries to create an existing object again with the
    /// same bytes. Returns true if the object store refused.
    #[cfg(feature = "backup")]
    pub fn refuses_overwrite(&self, name: &str, bytes: &[u8]) -> RemoteResult<bool> {
        self.call_with_retries("create", name, |store| store.create(name, bytes).map(|is_new| !is_new))
    }

    pub fn read(&self, name: &str, range: Range<u64>) -> RemoteResult<Option<Vec<u8>>> {
        self.call_with_retries("read", name, |store| store.read(name, range.clone()))
    }

    /// Reads an object. A missing object is the error `Lost`.
    pub fn read_required(&self, name: &str, range: Range<u64>) -> RemoteResult<Vec<u8>> {
        self.read(name, range)?.ok_or_else(|| self.lost(name))
    }

    pub fn list(&self, prefix: &str, after: &str, limit: usize) -> RemoteResult<Vec<(String, u64)>> {
        let found = self.call_with_retries("list", prefix, |store| store.list(prefix, after, limit))?;
        let is_ordered = found.is_sorted_by(|a, b| a.0 < b.0) && found.first().is_none_or(|(name, _)| **name > *after);
        if is_ordered { Ok(found) } else { Err(self.unfit("it does not list names in order")) }
    }

    /// Calls `each` with the name and length of every object after `after`, until `each` returns false.
    pub fn list_each(
        &self,
        prefix: &str,
        after: &str,
        mut each: impl FnMut(&str, u64) -> RemoteResult<bool>,
    ) -> RemoteResult<()> {
        let mut after = after.to_string();
        let mut limit = PAGE;
        loop {
            let mut page = self.list(prefix, &after, limit)?;
            limit = next_page(limit);
            for (name, len) in &page {
                if !each(name, *len)? {
                    return Ok(());
                }
            }
            let may_have_more = page.len() >= PAGE;
            match page.pop() {
                Some((last, _)) if may_have_more => after = last,
                _ => return Ok(()),
            }
        }
    }

    #[cfg(feature = "backup")]
    pub fn remove(&self, names: &[String]) -> RemoteResult<()> {
        for batch in names.chunks(PAGE) {
            self.call_with_retries("remove", &batch[0], |store| store.remove(batch))?;
        }
        Ok(())
    }

    pub fn lost(&self, object: &str) -> RemoteError {
        RemoteError::Lost { bucket: self.name(), object: object.into() }
    }

    pub fn damaged(&self, object: &str, why: impl ToString) -> RemoteError {
        RemoteError::Damaged { bucket: self.name(), object: object.into(), why: why.to_string() }
    }

    pub fn unfit(&self, why: &'static str) -> RemoteError {
        RemoteError::Unfit { bucket: self.name(), why }
    }
}

/// The retry state of one request to the bucket: the time spent on failed tries, and the backoff.
struct Tries {
    spent: Duration,
    backoff: Backoff,
}

impl Tries {
    const NONE: Tries = Tries { spent: Duration::ZERO, backoff: BACKOFF };

    /// The pause before the next try, or `None` if the call must not be retried.
    fn pause_after(&mut self, kind: ErrorKind, took: Duration) -> Option<Duration> {
        use ErrorKind::{InvalidInput, NotADirectory, NotFound, Unsupported};
        let is_final = is_refusal(kind) || matches!(kind, NotFound | NotADirectory | InvalidInput | Unsupported);
        let pause = jittered(self.backoff.advance());
        self.spent += took.min(TRY_MAX) + pause;
        (!is_final && self.spent <= RETRY_TIME_MAX).then_some(pause)
    }
}

fn is_refusal(kind: ErrorKind) -> bool {
    use ErrorKind::{PermissionDenied, QuotaExceeded, ReadOnlyFilesystem, StorageFull};
    matches!(kind, PermissionDenied | ReadOnlyFilesystem | StorageFull | QuotaExceeded)
}

/// A random time between half of `pause` and all of it, so that processes throttled together do not retry together.
pub fn jittered(pause: Duration) -> Duration {
    pause / 2 + pause * (getrandom::u32().unwrap_or(0) % 512) / 1024
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_call_gets_three_tries_however_long_they_take() {
        // The seconds of the first tries, the kind, and the least and the most tries. Later tries fail at once.
        let table: [(&[u64], ErrorKind, [usize; 2]); 7] = [
            (&[30, 30, 30], ErrorKind::TimedOut, [3, 3]),
            (&[300, 300, 300], ErrorKind::Other, [3, 3]),
            (&[30], ErrorKind::TimedOut, [10, 14]),
            (&[], ErrorKind::ConnectionRefused, [12, 18]),
            (&[], ErrorKind::PermissionDenied, [1, 1]),
            (&[], ErrorKind::StorageFull, [1, 1]),
            (&[30], ErrorKind::Unsupported, [1, 1]),
        ];
        for (seconds, kind, [fewest, limit]) in table {
            let mut tries = Tries::NONE;
            let times = seconds.iter().copied().chain(std::iter::repeat(0)).map(Duration::from_secs);
            let count = 1 + times.map_while(|took| tries.pause_after(kind, took)).take(100).count();
            assert!((fewest..=limit).contains(&count), "{seconds:?}, {kind}: {count}");
        }
    }
}
