//! Handles that do not keep a store open, for lists of the stores of a process.

use crate::store::api::Store;
use crate::store::api::member::{JoinedStore, StoreMember};
use crate::store::api::open_store::{Handles, OpenStore};
use std::sync::{Arc, Weak};

/// Identifies an open store. The id may be reused after the store is gone.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct StoreId(usize);

impl StoreId {
    pub fn of(store: &Store) -> StoreId {
        StoreId(Arc::as_ptr(&store.inner).addr())
    }
}

#[derive(Clone)]
pub(crate) struct WeakStore(Weak<Handles>, Weak<OpenStore>);

impl WeakStore {
    pub fn of(store: &Store) -> WeakStore {
        WeakStore(Arc::downgrade(&store._handles), Arc::downgrade(&store.inner))
    }

    pub fn is_open(&self) -> bool {
        self.0.strong_count() > 0
    }

    pub fn is(&self, store: &Store) -> bool {
        std::ptr::eq(self.0.as_ptr(), Arc::as_ptr(&store._handles))
    }

    pub fn upgrade(&self) -> Option<Store> {
        Some(Store { _handles: self.0.upgrade()?, inner: self.1.upgrade()? })
    }
}

#[derive(Clone)]
pub(crate) struct WeakMember(Weak<JoinedStore>);

impl WeakMember {
    pub fn of(member: &StoreMember) -> WeakMember {
        WeakMember(Arc::downgrade(&member.0))
    }

    pub fn is_open(&self) -> bool {
        self.0.strong_count() > 0
    }

    pub fn is(&self, member: &StoreMember) -> bool {
        std::ptr::eq(self.0.as_ptr(), Arc::as_ptr(&member.0))
    }

    pub fn upgrade(&self) -> Option<StoreMember> {
        self.0.upgrade().map(StoreMember)
    }
}
