//! Tracks the states that keep write buffers in memory, and bounds that memory. A state whose buffers were evicted
//! rereads its journals when it needs them.

use crate::base::locks::Mutex;
use crate::store::buffer::index::WriteBuffer;
use crate::store::buffer::layers::BufferLayers;
use crate::store::buffer::registry::KeptBuffers;
use std::sync::{Arc, Weak};

/// The maximum number of write buffers that are kept in memory only for older states. Each buffer has its own memory
/// mappings, even if it is nearly empty.
const OLD_BUFFERS_MAX: usize = 32;

/// The write buffers that are kept in memory because a state uses them or is likely to use them.
pub(crate) struct HeldBuffers {
    pub buffers: KeptBuffers,
    /// Which entries of these write buffers the state sees, once that has been determined.
    pub layers: Option<Arc<BufferLayers>>,
}

/// Holds the write buffers that a state uses. The state reaches them only through this holder, so that they can be
/// evicted while the state is open.
#[derive(Default)]
pub(crate) struct BufferHolder(Mutex<Option<HeldBuffers>>);

impl BufferHolder {
    pub fn layers(&self) -> Option<Arc<BufferLayers>> {
        self.0.lock().as_ref()?.layers.clone()
    }
}

/// The `BufferHolder` of each state that keeps write buffers in memory, in the order in which the states received their
/// buffers.
#[derive(Default)]
pub(super) struct BufferHolders(Vec<Weak<BufferHolder>>);

impl BufferHolders {
    /// Makes `holder` keep these write buffers in memory for its state, and returns the buffers that it kept before.
    pub fn give(&mut self, holder: &Arc<BufferHolder>, held: HeldBuffers) -> Option<HeldBuffers> {
        let before = holder.0.lock().replace(held);
        if before.is_none() {
            if self.0.len() == self.0.capacity() {
                self.0.retain(|holder| holder.strong_count() > 0);
                self.0.reserve(self.0.len());
            }
            self.0.push(Arc::downgrade(holder));
        }
        before
    }

    /// Evicts old write buffers until they use at most `bytes_max` bytes of memory. A buffer is old if it is not in
    /// `newest`. States lose their buffers in the order in which they received them. The last state that received old
    /// buffers always keeps them.
    pub fn take_beyond(&mut self, newest: &[Arc<WriteBuffer>], bytes_max: u64) -> Vec<HeldBuffers> {
        let mut old: Vec<Arc<WriteBuffer>> = Vec::new();
        let mut taken = Vec::new();
        self.0.reverse();
        self.0.retain(|holder| {
            let Some(holder) = holder.upgrade() else { return false };
            let mut held = holder.0.lock();
            let counted = old.len();
            for buffer in held.iter().flat_map(|held| held.buffers.iter()) {
                if !newest.iter().chain(&old).any(|known| Arc::ptr_eq(known, buffer)) {
                    old.push(buffer.clone());
                }
            }
            let fits =
                || old.len() <= OLD_BUFFERS_MAX && old.iter().map(|buffer| buffer.memory()).sum::<u64>() <= bytes_max;
            if counted > 0 && old.len() > counted && !fits() {
                old.truncate(counted);
                taken.extend(held.take());
            }
            held.is_some()
        });
        self.0.reverse();
        taken
    }
}
