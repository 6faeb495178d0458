//! The reserve: a file in each slot's directory whose space a full disk gives back, to what makes room again.
//!
//! | part | for |
//! |---|---|
//! | the first 256 KiB | an open: its claim and its decision |
//! | the rest, up to 2 MiB | an open's tail file; then log that frees pages, relocates them, or is a checkpoint |
//!
//! The first part is restored before anything else, and the whole reserve before users get space. So after a kill the next
//! open finds at least the first part.

use crate::engine::disk::{SPACE_LEAST, SlotDir};
use crate::engine::format::file_name::FileName;
use crate::lsn::Lsn;
use std::io;

/// The part that only an open gets.
const FIRST: u64 = 256 << 10;
/// The most that the rest takes.
const REST_MAX: u64 = 2 << 20;

/// The size of the reserve beside a log that ends at `tail`: a young volume has little to relocate.
fn whole(tail: Lsn) -> u64 {
    FIRST + (tail.0 / 8).min(REST_MAX) / SPACE_LEAST * SPACE_LEAST
}

/// Makes a call that an open needs. If the disk is full it gives up the rest of the reserve, and then all of it.
pub fn with_reserve<T>(dir: &dyn SlotDir, call: impl Fn() -> io::Result<T>) -> io::Result<T> {
    match call() {
        Err(e) if is_out_of_space(&e) => (),
        other => return other,
    }
    match with_rest(dir, &call) {
        Err(e) if is_out_of_space(&e) => {
            dir.remove(FileName::Reserve)?;
            call()
        }
        other => other,
    }
}

/// Gives up the rest of the reserve, and makes a call.
fn with_rest<T>(dir: &dyn SlotDir, call: impl Fn() -> io::Result<T>) -> io::Result<T> {
    match dir.punch(FileName::Reserve, FIRST, REST_MAX) {
        Err(e) if e.kind() != io::ErrorKind::NotFound => Err(e),
        _ => call(),
    }
}

/// Allocates space for the log by `call`. `urgent`: the log will make room, so on a full disk it gets the rest of the
/// reserve. Otherwise the whole reserve is restored first. `names` are the slot's files.
pub fn allocate_beside(
    dir: &dyn SlotDir,
    names: &[FileName],
    tail: Lsn,
    urgent: bool,
    call: impl Fn() -> io::Result<()>,
) -> io::Result<()> {
    restore_first(dir, names)?;
    if urgent {
        return match call() {
            Err(e) if is_out_of_space(&e) => with_rest(dir, call),
            other => other,
        };
    }
    let len = whole(tail) - FIRST;
    if len > 0 && dir.allocate(FileName::Reserve, FIRST, len).is_err() {
        // A disk that is nearly full refuses large steps.
        let mut steps = (FIRST..FIRST + len).step_by(SPACE_LEAST as usize);
        steps.try_for_each(|at| dir.allocate(FileName::Reserve, at, SPACE_LEAST))?;
    }
    call()
}

/// Allocates the first part of the reserve, if the slot has none.
pub fn restore_first(dir: &dyn SlotDir, names: &[FileName]) -> io::Result<()> {
    if names.contains(&FileName::Reserve) { Ok(()) } else { dir.allocate(FileName::Reserve, 0, FIRST) }
}

/// The disk is full, or a quota is reached.
pub fn is_out_of_space(e: &io::Error) -> bool {
    matches!(e.kind(), io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded)
}
