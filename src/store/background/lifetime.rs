//! Ties the lifetimes of an open store's components together.
//!
//! A volume has one store at a time, because two stores with separate locks would damage the tables. A thread that
//! works on one component therefore keeps the whole store alive, and opening the store meanwhile returns the same
//! instance.

use crate::base::locks::Mutex;
use std::any::Any;
use std::ops::Deref;
use std::sync::{Arc, Weak};

/// An object whose type belongs to a higher layer of the store. This module only keeps it alive.
type Opaque = dyn Any + Send + Sync;

pub(crate) struct Lifetime {
    store: Weak<Opaque>,
    /// The object that all of the user's `Store` handles share.
    handles: Mutex<Option<Weak<Opaque>>>,
}

/// A reference to one component of a store. The reference keeps the whole store alive.
pub(crate) struct PinnedComponent<T> {
    part: Arc<T>,
    /// Keeps the whole store alive. Dropped after the reference to the component, so that the store controls the order
    /// in which its components are dropped.
    _store: Option<Arc<Opaque>>,
}

/// A weak reference to a component of a store.
pub(crate) struct WeakComponent<T> {
    part: Weak<T>,
    store: Weak<Opaque>,
}

impl Lifetime {
    pub fn of(store: Weak<Opaque>) -> Lifetime {
        Lifetime { store, handles: Mutex::default() }
    }

    /// Returns the object that all of the user's `Store` handles share. If no handle is left, calls `new` to create it.
    pub fn handles<H: Any + Send + Sync>(&self, new: impl FnOnce() -> H) -> Arc<H> {
        let mut handles = self.handles.lock();
        let shared = handles.as_ref().and_then(Weak::upgrade).and_then(|shared| shared.downcast().ok());
        if let Some(shared) = shared {
            return shared;
        }
        let shared = Arc::new(new());
        *handles = Some(Arc::<H>::downgrade(&shared));
        shared
    }

    /// Whether the last handle is gone, so that the threads must end.
    pub fn is_over(&self) -> bool {
        self.handles.lock().as_ref().is_none_or(|handles| handles.strong_count() == 0)
    }

    /// Returns a reference to the component `part` that keeps the whole store alive. The caller must ensure that the
    /// store is not dropped during this call.
    pub fn pin<T>(&self, part: &Arc<T>) -> PinnedComponent<T> {
        PinnedComponent { part: part.clone(), _store: self.store.upgrade() }
    }

    pub fn unpinned<T>(&self, part: &Arc<T>) -> WeakComponent<T> {
        WeakComponent { part: Arc::downgrade(part), store: self.store.clone() }
    }
}

impl<T> WeakComponent<T> {
    /// Upgrades the reference. Returns None once the store is gone.
    pub fn pin(&self) -> Option<PinnedComponent<T>> {
        let store = self.store.upgrade()?;
        Some(PinnedComponent { part: self.part.upgrade()?, _store: Some(store) })
    }
}

impl<T> Deref for PinnedComponent<T> {
    type Target = Arc<T>;

    fn deref(&self) -> &Arc<T> {
        &self.part
    }
}
