//! Locks, atomics and `Arc` for the code that loom checks. It must take them from here, because tests/loom/sync.rs
//! replaces this file.

pub(crate) use crate::base::locks::{Condvar, Mutex, MutexGuard};
pub(crate) use std::sync::{Arc, atomic};
