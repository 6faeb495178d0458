//! A store that hands each request to a test, which decides when and how often it has its effect.

use quorate::backup::{Bucket, ObjectStore};
use quorate::sim::SimulatedStore;
use std::io;
use std::ops::Range;

#[derive(Clone, Debug)]
pub enum Request {
    Create(String, Vec<u8>),
    Read(String, Range<u64>),
    List(String, String, usize),
    Remove(Vec<String>),
}

#[derive(PartialEq, Debug)]
pub enum Answer {
    Created(bool),
    Read(Option<Vec<u8>>),
    Listed(Vec<(String, u64)>),
    Removed,
}

impl Request {
    pub fn send(&self, store: &SimulatedStore) -> io::Result<Answer> {
        match self {
            Request::Create(name, bytes) => store.create(name, bytes).map(Answer::Created),
            Request::Read(name, range) => store.read(name, range.clone()).map(Answer::Read),
            Request::List(prefix, after, most) => store.list(prefix, after, *most).map(Answer::Listed),
            Request::Remove(names) => store.remove(names).map(|()| Answer::Removed),
        }
    }

    pub fn is_change(&self) -> bool {
        matches!(self, Request::Create(..) | Request::Remove(_))
    }
}

/// An error after which a request is not repeated.
pub fn refused() -> io::Result<Answer> {
    Err(io::ErrorKind::PermissionDenied.into())
}

/// A bucket whose requests `answer` answers. It has the name of the store's own bucket.
pub fn tap(
    store: &SimulatedStore,
    answer: impl Fn(Request, &SimulatedStore) -> io::Result<Answer> + Send + Sync + 'static,
) -> Bucket {
    let own = store.clone();
    Bucket::new(store.bucket().name(), Tap(move |request| answer(request, &own)))
}

struct Tap<F>(F);

impl<F: Fn(Request) -> io::Result<Answer> + Send + Sync> ObjectStore for Tap<F> {
    fn create(&self, name: &str, bytes: &[u8]) -> io::Result<bool> {
        Ok(self.0(Request::Create(name.into(), bytes.into()))? == Answer::Created(true))
    }

    fn read(&self, name: &str, range: Range<u64>) -> io::Result<Option<Vec<u8>>> {
        let Answer::Read(bytes) = self.0(Request::Read(name.into(), range))? else { panic!("no answer to a read") };
        Ok(bytes)
    }

    fn list(&self, prefix: &str, after: &str, most: usize) -> io::Result<Vec<(String, u64)>> {
        let request = Request::List(prefix.into(), after.into(), most);
        let Answer::Listed(names) = self.0(request)? else { panic!("no answer to a list") };
        Ok(names)
    }

    fn remove(&self, names: &[String]) -> io::Result<()> {
        self.0(Request::Remove(names.into())).map(drop)
    }
}
