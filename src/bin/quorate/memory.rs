//! The sizes of caches of the commands that serve files, within the memory that the process may use.

use crate::context::{note, warn};
use crate::output::render;
use quorate::memory;

/// The cache of a mount where there is room.
pub const CACHE: u64 = 512 << 20;

/// The volume's cache: as the user has asked, or else the usual size, but at most one of `parts` parts of the limit.
pub fn cache(asked: Option<u64>, usual: u64, parts: u64) -> u64 {
    let bytes = asked.unwrap_or_else(|| memory::share(usual, parts));
    match asked {
        Some(_) => warn_if_large("--cache", bytes),
        None if bytes < usual => note_smaller("the cache", bytes, "--cache"),
        None => (),
    }
    bytes
}

/// Tells that a default was lowered, and how to choose another size.
pub fn note_smaller(what: &str, bytes: u64, option: &str) {
    let [bytes, limit] = [bytes, memory::limit()].map(render::bytes);
    note(format!("{what} is set to {bytes} because the memory limit is {limit}; use {option} to choose another size"));
}

/// Warns of a size that the user has chosen, if it takes more than three quarters of the limit.
pub fn warn_if_large(setting: &str, bytes: u64) {
    if bytes > memory::limit() / 4 * 3 {
        let [bytes, limit] = [bytes, memory::limit()].map(render::bytes);
        warn(format!(
            "{setting} is {bytes}, but the memory limit is {limit}: lower it, or the kernel may kill the process"
        ));
    }
}
