//! Decides which payloads are compressed (*packed*).
//!
//! If [`Options::pack`](crate::Options::pack) is set, it turns compression on or off for all payloads. If it is not
//! set, a store compresses by default. That must cost little on incompressible data, so after each payload that
//! compresses badly, more payloads are skipped.

use crate::engine::format::pack;
use crate::engine::writer::shared::WriterCore;
use bytes::Bytes;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicU32};

/// After more than this many consecutive payloads have compressed badly, compression starts to skip payloads.
const FREE_MISSES: u32 = 4;
/// The maximum number of payloads skipped between two attempts at compression. The resulting period is prime, so that
/// in a series of similar MTRs the attempts do not always hit the same page.
const SKIPPED_MAX: u32 = 30;

/// Decides which payloads to try to compress when compression is on only by default. Threads may overwrite each other's
/// counts, which only changes which payload is tried next.
#[derive(Default)]
pub(crate) struct Packer {
    is_default: AtomicBool,
    /// Consecutive attempts at compression that saved too little.
    misses: AtomicU32,
    /// The number of payloads to leave uncompressed before compression is tried again.
    to_skip: AtomicU32,
}

impl Packer {
    /// Turns compression on, unless the options forbid it or the volume is encrypted.
    pub fn make_default(&self) {
        self.is_default.store(true, Relaxed);
    }

    /// Compresses a payload, unless recent payloads have compressed badly. A payload that is skipped for that reason is
    /// still logged without its zeros.
    fn pack_or_skip(&self, plain: &[u8]) -> Option<Bytes> {
        if plain.len() < pack::LEN_MIN {
            return None;
        }
        if let Some(left) = self.to_skip.load(Relaxed).checked_sub(1) {
            self.to_skip.store(left, Relaxed);
            return pack::without_zeros(plain);
        }
        let packed = pack::pack(plain);
        let is_hit = packed.as_ref().is_some_and(|packed| pack::saves_more_than_zeros(plain, packed));
        let misses = if is_hit { 0 } else { self.misses.load(Relaxed).saturating_add(1) };
        self.misses.store(misses, Relaxed);
        self.to_skip.store(misses.saturating_sub(FREE_MISSES).min(SKIPPED_MAX), Relaxed);
        packed
    }

    /// Whether payloads are compressed.
    pub fn packs(&self, core: &WriterCore) -> bool {
        // Do not compress encrypted volumes by default, because a compressed page's length would leak information about
        // its contents. Check each time, because a volume can get a key while it is open.
        core.options.pack.unwrap_or_else(|| self.is_default.load(Relaxed) && core.key_store().ring().is_none())
    }

    /// Compresses a payload. Call it only in a volume that [packs](Self::packs).
    pub fn pack(&self, core: &WriterCore, plain: &[u8]) -> Option<Bytes> {
        if core.options.pack == Some(true) { pack::pack(plain) } else { self.pack_or_skip(plain) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const TEXT: [u8; 4096] = [b'a'; 4096];

    /// A page that begins with `len` bytes that do not pack, and ends with zeros.
    fn noise(len: u32) -> Vec<u8> {
        let mut page: Vec<u8> = (0..len / 4).flat_map(|n| crc32fast::hash(&n.to_le_bytes()).to_le_bytes()).collect();
        page.resize(4096, 0);
        page
    }

    #[test]
    fn noise_is_seldom_tried_and_text_behind_it_is_soon_packed() {
        for len in [4096, 2048] {
            let packer = Packer::default();
            let page = noise(len);
            let mut tries = 0;
            for _ in 0..2000 {
                tries += u32::from(packer.to_skip.load(Relaxed) == 0);
                assert_eq!(packer.pack_or_skip(&page).is_some(), len < 4096);
            }
            assert!(tries < 100, "{tries} tries of {len} bytes");
            (0..SKIPPED_MAX).for_each(|_| drop(packer.pack_or_skip(&TEXT)));
            assert!((0..100).all(|_| packer.pack_or_skip(&TEXT).is_some()));
        }
    }

    #[test]
    fn text_between_a_few_misses_is_packed() {
        let packer = Packer::default();
        for _ in 0..10 {
            assert!((0..FREE_MISSES).all(|_| packer.pack_or_skip(&noise(4096)).is_none()));
            assert!(packer.pack_or_skip(&TEXT).is_some());
        }
    }
}
