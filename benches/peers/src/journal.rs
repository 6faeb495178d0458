//! The cost of a full write buffer for those who must read it from the disks: an open after a kill, and a past state.

use crate::child;
use crate::peer::{Kind, Peer, SMALL, SMALL_BYTES, Setup};
use crate::pool::Pool;
use crate::work::IN_FLIGHT;
use anyhow::{Result, ensure};
use std::time::Instant;

/// Memory for write buffers in these workloads: quorate's default.
pub const DEFAULT_BUFFERS: u64 = 64 << 20;
/// Small values that fill 97 % of one of quorate's journals with that memory.
const ENTRIES: u64 = 175_000;

/// Fills the write buffer. An engine with tickets makes a commit of each entry, which gives the longest log.
pub fn fill(peer: &dyn Peer, pool: &Pool) -> Result<()> {
    let entries: Vec<_> = (SMALL..SMALL + ENTRIES).map(|number| (number, pool.value(number, SMALL_BYTES))).collect();
    for some in entries.chunks(IN_FLIGHT as usize) {
        let tickets: Result<Option<Vec<_>>> = some.iter().map(|(number, value)| peer.submit(*number, value)).collect();
        match tickets? {
            Some(tickets) => tickets.into_iter().try_for_each(|ticket| ticket())?,
            None => peer.commit_batch(some)?,
        }
    }
    Ok(())
}

/// Checks the value that `get` finds for an entry in the middle of the journal.
fn check(pool: &Pool, get: impl FnOnce(u64, &mut dyn FnMut(&[u8])) -> Result<()>) -> Result<()> {
    let number = SMALL + ENTRIES / 2;
    let mut is_same = false;
    get(number, &mut |value| is_same = value == pool.value(number, SMALL_BYTES))?;
    ensure!(is_same, "an acknowledged entry does not have the value that was written");
    Ok(())
}

/// Merges, and fails unless the log has grown by most of the entries since it had `before` bytes. So a journal that
/// was merged too early gives no figure.
fn merge_full(peer: &dyn Peer, before: Option<u64>) -> Result<()> {
    peer.merge()?;
    let was_full = before.zip(peer.log_bytes()).is_none_or(|(from, to)| to - from > ENTRIES * SMALL_BYTES as u64 / 2);
    ensure!(was_full, "the journal was merged before it was measured: is the machine busy, or a journal smaller?");
    Ok(())
}

/// Kills a writer that has filled its buffer. Returns the milliseconds from the open to the end of the first read.
pub fn open(kind: &Kind, setup: &Setup, pool: &Pool, is_merged: bool) -> Result<f64> {
    let setup = Setup { buffers: DEFAULT_BUFFERS, ..setup.clone() };
    child::write_and_kill(kind, &setup, if is_merged { &["--journal", "--merge"] } else { &["--journal"] })?;
    let begun = Instant::now();
    let peer = (kind.open)(&setup)?;
    let opened_at = peer.log_bytes();
    check(pool, |number, see| peer.get(number, see))?;
    let took = begun.elapsed();
    if !is_merged {
        merge_full(&*peer, opened_at)?;
    }
    peer.close()?;
    Ok(took.as_secs_f64() * 1e3)
}

/// Keeps the states before and after the merge of a full buffer. Returns for each its name, and the milliseconds to the
/// end of the first read, in an engine that has just been opened. An engine that keeps no states has no result.
pub fn read_at(kind: &Kind, setup: &Setup, pool: &Pool) -> Result<Vec<(&'static str, f64)>> {
    let setup = Setup { buffers: DEFAULT_BUFFERS, ..setup.clone() };
    let peer = (kind.open)(&setup)?;
    if !peer.keep("empty")? {
        return peer.close().map(|()| Vec::new());
    }
    fill(&*peer, pool)?;
    peer.keep("full")?;
    merge_full(&*peer, peer.log_bytes())?;
    peer.keep("merged")?;
    peer.close()?;
    let time = |name| {
        let peer = (kind.open)(&setup)?;
        let begun = Instant::now();
        check(pool, |number, see| peer.get_kept(name, number, see))?;
        let took = begun.elapsed();
        peer.close()?;
        Ok((name, took.as_secs_f64() * 1e3))
    };
    ["full", "merged"].into_iter().map(time).collect()
}
