//! The place of the databases that SQLite opens: a `Store`, or a `StoreMember` that shares one with other processes.

use crate::config::options::Options;
use crate::config::placement::Placement;
use crate::sqlite::error::SqliteError;
use crate::store::Store;
use crate::store::api::member::StoreMember;
use crate::store::raw::weak::{WeakMember, WeakStore};
use crate::volume::Volume;
use std::path::PathBuf;

pub(super) enum DatabaseSource {
    Store(Store),
    Member(StoreMember),
}

#[derive(Clone)]
pub(super) enum WeakDatabaseSource {
    Store(WeakStore),
    Member(WeakMember),
}

impl DatabaseSource {
    /// The store, if this process writes it.
    pub fn writer(self) -> Option<Store> {
        match self {
            DatabaseSource::Store(store) => Some(store),
            DatabaseSource::Member(member) => member.writer().ok(),
        }
    }

    /// Fails unless these are the directories of this volume.
    pub fn check_is_at(&self, paths: Vec<PathBuf>) -> Result<(), SqliteError> {
        let own = match self {
            DatabaseSource::Store(store) => store.volume().view(),
            DatabaseSource::Member(joined) => joined.member().last_view(),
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

impl WeakDatabaseSource {
    pub fn of(source: &DatabaseSource) -> WeakDatabaseSource {
        match source {
            DatabaseSource::Store(store) => WeakDatabaseSource::Store(WeakStore::of(store)),
            DatabaseSource::Member(member) => WeakDatabaseSource::Member(WeakMember::of(member)),
        }
    }

    pub fn is_open(&self) -> bool {
        match self {
            WeakDatabaseSource::Store(store) => store.is_open(),
            WeakDatabaseSource::Member(member) => member.is_open(),
        }
    }

    /// It takes no handle, so the caller never becomes the one that closes a store.
    pub fn is(&self, other: &DatabaseSource) -> bool {
        match (self, other) {
            (WeakDatabaseSource::Store(own), DatabaseSource::Store(other)) => own.is(other),
            (WeakDatabaseSource::Member(own), DatabaseSource::Member(other)) => own.is(other),
            _ => false,
        }
    }

    pub fn upgrade(&self) -> Option<DatabaseSource> {
        match self {
            WeakDatabaseSource::Store(store) => store.upgrade().map(DatabaseSource::Store),
            WeakDatabaseSource::Member(member) => member.upgrade().map(DatabaseSource::Member),
        }
    }
}
