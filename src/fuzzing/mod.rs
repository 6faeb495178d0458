//! The functions behind the fuzz targets in `fuzz/`, and the engine's parts that `benches/` measures. Not part of the
//! API.
//!
//! A target takes bytes and fails by panicking. `tests/corpus.rs` runs the same functions over the seeds on a stable
//! compiler. A panic in any thread must end the process: libfuzzer's panic hook does that, and the test's.
#![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic, reason = "a target fails by panicking")]

pub mod alone;
mod api;
pub mod bench;
mod bucket;
mod codec;
mod fragments;
mod journal;
mod tails;
mod tree;

pub use api::api;
pub use bucket::bucket;
pub use codec::{record, superblock};
pub use fragments::{fragment_bytes, fragments};
pub use journal::{damaged_journal, journal};
pub use tails::tails;
pub use tree::{damaged_tree, tree, wide_tree};

use crate::Options;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

/// Runs a target. In a build with `--cfg quorate_bugs`, the variable `QUORATE_BUG` may name a seeded bug to switch on.
pub fn run(target: fn(&[u8]), data: &[u8]) {
    #[cfg(quorate_bugs)]
    if let Some(bug) = *NAMED_BUG {
        return crate::base::bugs::with(bug, || target(data));
    }
    target(data);
}

#[cfg(quorate_bugs)]
static NAMED_BUG: std::sync::LazyLock<Option<crate::base::bugs::Bug>> = std::sync::LazyLock::new(|| {
    let name = std::env::var("QUORATE_BUG").ok()?;
    let bug = crate::base::bugs::Bug::ALL.iter().find(|bug| format!("{bug:?}") == name);
    Some(*bug.unwrap_or_else(|| panic!("QUORATE_BUG is {name:?}, which is not a seeded bug: see src/base/bugs.rs")))
});

/// A directory in memory that is deleted when the value is dropped.
struct FuzzDirectory(PathBuf);

impl FuzzDirectory {
    fn new() -> FuzzDirectory {
        static COUNT: AtomicU64 = AtomicU64::new(0);
        let shm = Path::new("/dev/shm");
        let base = if shm.is_dir() { shm.to_path_buf() } else { std::env::temp_dir() };
        let count = COUNT.fetch_add(1, Ordering::Relaxed);
        let path = base.join(format!("quorate-fuzz-{}-{count}", std::process::id()));
        std::fs::create_dir(&path).unwrap();
        FuzzDirectory(path)
    }
}

impl Drop for FuzzDirectory {
    fn drop(&mut self) {
        let _ = std::fs::remove_dir_all(&self.0);
    }
}

const PAGE: usize = 4096;

fn options() -> Options {
    Options::default()
        .page_size(PAGE as u32)
        .pg_size(64 << 20)
        .checkpoint_bytes(1 << 20)
        .cache_bytes(1 << 20)
        .idle_after(Duration::from_millis(5))
        .stall_max(Duration::from_secs(5))
        .allow_volatile(true)
}

/// Puts the checksum at `at` right, so that a target also gets behind it. It covers all other bytes.
fn fix_checksum(bytes: &mut [u8], at: usize, seed: u32) {
    if bytes.len() < at + 4 {
        return;
    }
    let mut crc = crc32fast::Hasher::new_with_initial(seed);
    crc.update(&bytes[..at]);
    crc.update(&bytes[at + 4..]);
    bytes[at..at + 4].copy_from_slice(&crc.finalize().to_le_bytes());
}
