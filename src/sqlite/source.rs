//! The place of the databases that SQLite opens: a `Store`, or a `StoreMember` that shares one with other processes.

use crate::store::member::{JoinedStore, StoreMember};
use crate::store::{Store, WeakStore};
use std::sync::{Arc, Weak};

pub(super) enum Source {
    Store(Store),
    Member(StoreMember),
}

pub(super) enum WeakSource {
    Store(WeakStore),
    Member(Weak<JoinedStore>),
}

impl Source {
    pub fn is(&self, other: &Source) -> bool {
        match (self, other) {
            (Source::Store(a), Source::Store(b)) => Arc::ptr_eq(&a.inner, &b.inner),
            (Source::Member(a), Source::Member(b)) => Arc::ptr_eq(&a.0, &b.0),
            _ => false,
        }
    }
}

impl WeakSource {
    pub fn of(source: &Source) -> WeakSource {
        match source {
            Source::Store(store) => WeakSource::Store(WeakStore::of(store)),
            Source::Member(member) => WeakSource::Member(Arc::downgrade(&member.0)),
        }
    }

    pub fn upgrade(&self) -> Option<Source> {
        match self {
            WeakSource::Store(store) => store.upgrade().map(Source::Store),
            WeakSource::Member(member) => member.upgrade().map(StoreMember).map(Source::Member),
        }
    }
}
