//! The states that keep buffers in memory, and the bound on what they keep. A state that has to give up its buffers reads its
//! journals again when it needs them.

use crate::base::locks::Mutex;
use crate::store::buffer::index::WriteBuffer;
use crate::store::buffer::layers::BufferLayers;
use crate::store::buffer::registry::KeptBuffers;
use std::sync::{Arc, Weak};

/// The most buffers that only older states keep. Each has mappings of its own, however few entries it has.
const OLD_BUFFERS_MAX: usize = 32;

/// The buffers of a state, or those that it probably has.
pub(crate) struct HeldBuffers {
    pub buffers: KeptBuffers,
    /// Its entries in them, once they were looked for.
    pub layers: Option<Arc<BufferLayers>>,
}

/// The part of a state that can be taken from it.
#[derive(Default)]
pub(crate) struct BufferHolder(Mutex<Option<HeldBuffers>>);

impl BufferHolder {
    pub fn layers(&self) -> Option<Arc<BufferLayers>> {
        self.0.lock().as_ref()?.layers.clone()
    }
}

/// All that hold buffers, in the order in which they got them.
#[derive(Default)]
pub(super) struct BufferHolders(Vec<Weak<BufferHolder>>);

impl BufferHolders {
    /// Returns what the state held before.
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

    /// Takes the buffers from the earliest states, until those beside the `newest` ones have at most `most` bytes. The last
    /// state that has any such buffers keeps them.
    pub fn take_beyond(&mut self, newest: &[Arc<WriteBuffer>], most: u64) -> Vec<HeldBuffers> {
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
            let fits = || old.len() <= OLD_BUFFERS_MAX && old.iter().map(|buffer| buffer.memory()).sum::<u64>() <= most;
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
