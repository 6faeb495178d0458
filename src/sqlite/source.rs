//! The place of the databases that SQLite opens: a `Store`, or a `StoreMember` that shares one with other processes.

use crate::config::options::Options;
use crate::config::placement::Placement;
use crate::sqlite::error::SqliteError;
use crate::store::Store;
use crate::store::api::member::StoreMember;
use crate::store::raw::weak::{WeakMember, WeakStore};
use crate::volume::Volume;
use std::path::PathBuf;

pub(super) enum Source {
    Store(Store),
    Member(StoreMember),
}

#[derive(Clone)]
pub(super) enum WeakSource {
    Store(WeakStore),
    Member(WeakMember),
}

impl Source {
    /// The store, if this process writes it.
    pub fn writer(self) -> Option<Store> {
        match self {
            Source::Store(store) => Some(store),
            Source::Member(member) => member.writer().ok(),
        }
    }

    /// Fails unless these are the directories of this volume.
    pub fn check_is_at(&self, paths: Vec<PathBuf>) -> Result<(), SqliteError> {
        let own = match self {
            Source::Store(store) => store.volume().view(),
            Source::Member(joined) => joined.member().last_view(),
        };
        let options = Options::default().caretaker(true).allow_volatile(true).allow_remote(true);
        let named = Volume::open_read_only(Placement::new(paths), &options);
        if named.is_ok_and(|named| own.is_of(named.own_health().volume)) {
            Ok(())
        } else {
            Err(SqliteError::OtherVolume)
        }
    }
}

impl WeakSource {
    pub fn of(source: &Source) -> WeakSource {
        match source {
            Source::Store(store) => WeakSource::Store(WeakStore::of(store)),
            Source::Member(member) => WeakSource::Member(WeakMember::of(member)),
        }
    }

    pub fn is_open(&self) -> bool {
        match self {
            WeakSource::Store(store) => store.is_open(),
            WeakSource::Member(member) => member.is_open(),
        }
    }

    /// It takes no handle, so the caller never becomes the one that closes a store.
    pub fn is(&self, other: &Source) -> bool {
        match (self, other) {
            (WeakSource::Store(own), Source::Store(other)) => own.is(other),
            (WeakSource::Member(own), Source::Member(other)) => own.is(other),
            _ => false,
        }
    }

    pub fn upgrade(&self) -> Option<Source> {
        match self {
            WeakSource::Store(store) => store.upgrade().map(Source::Store),
            WeakSource::Member(member) => member.upgrade().map(Source::Member),
        }
    }
}
