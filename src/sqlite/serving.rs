//! The writer's side of the transactions that other processes [send](crate::sqlite::sending). Each has a connection to the
//! control socket, and a thread that acts as a connection of this process: it holds the database's write lock, and commits.

use crate::engine::disk::connection::peer;
use crate::engine::disk::door::ON_TRANSACTION;
use crate::engine::disk::limits::start_thread;
use crate::lsn::Lsn;
use crate::printable::printable;
use crate::sqlite::database::Database;
use crate::sqlite::error::SqliteError;
use crate::sqlite::message::SentMessage;
use crate::sqlite::shared::{locked, volumes};
use crate::sqlite::transaction::FileVersion;
use crate::store::{Store, WeakStore};
use libsqlite3_sys as ffi;
use rustix::net::sockopt::{Timeout, set_socket_timeout};
use rustix::net::{RecvFlags, Shutdown};
use rustix::process::{Pid, test_kill_process};
use std::os::fd::OwnedFd;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

/// The most transactions of other processes at a time. Further ones are told that the database is busy.
const SERVED_MAX: usize = 256;
/// A transaction that waits for its process looks this often whether that process and the store are still there.
const LOOK: Duration = Duration::from_secs(1);

/// From now on this process commits the transactions that others send for the store. A mount does not call this: programs
/// on it lock their databases in the kernel, and would not see these transactions' locks.
pub(super) fn serve(store: &Store) {
    if !store.volume().is_here() {
        return;
    }
    ON_TRANSACTION.get_or_init(|| admit);
    let name = store.volume().writer_name();
    let mut served = locked(&volumes().served);
    served.retain(|(other, store)| *other != name && store.is_open());
    served.push((name, WeakStore::of(store)));
}

/// Without a store of that name or a thread it hangs up.
fn admit(name: &str, socket: OwnedFd) {
    static SERVED: AtomicUsize = AtomicUsize::new(0);
    struct Counted;
    impl Drop for Counted {
        fn drop(&mut self) {
            SERVED.fetch_sub(1, Ordering::SeqCst);
        }
    }
    let found =
        locked(&volumes().served).iter().find(|(other, _)| other == name).and_then(|(_, store)| store.upgrade());
    let Some(store) = found else { return };
    let (is_over, counted) = (SERVED.fetch_add(1, Ordering::SeqCst) >= SERVED_MAX, Counted);
    if is_over {
        return drop(SentMessage::Locked(ffi::SQLITE_BUSY as u8).send(&socket));
    }
    let work = move || {
        let _counted = counted;
        // If the volume has ended, only the next writer knows what became of a commit. The other process asks that one.
        if let Some(e) = serve_one(&store, &socket).err().filter(|_| store.volume().takes_writes()) {
            let is_full = e.code() == Some(ffi::SQLITE_FULL);
            drop(SentMessage::Failed { is_full, why: printable(&e) }.send(&socket));
        }
        // A forked child may have a copy of the socket.
        let _ = rustix::net::shutdown(&socket, Shutdown::Both);
    };
    drop(start_thread("quorate-sqlite", 2 << 20, Duration::ZERO, work));
}

/// Takes the write lock of a database, unless that has changed since `version`. Returns SQLite's result code.
fn lock(store: &Store, path: &str, version: FileVersion, opened: Lsn) -> Result<Result<Database, u8>, SqliteError> {
    let mut database = Database::open(store.clone(), path, version.len() == 0)?.cached_from(version);
    if store.volume().rewound_at() >= opened {
        return Err(SqliteError::Rewound);
    }
    database.lock(ffi::SQLITE_LOCK_SHARED)?;
    let code =
        if database.cached().1 { ffi::SQLITE_BUSY_SNAPSHOT } else { database.lock(ffi::SQLITE_LOCK_RESERVED)? };
    Ok(match code {
        ffi::SQLITE_OK => Ok(database),
        ffi::SQLITE_BUSY => Err(ffi::SQLITE_BUSY as u8),
        _ => Err(CHANGED),
    })
}

/// The answer in place of `SQLITE_BUSY_SNAPSHOT`.
pub(super) const CHANGED: u8 = u8::MAX;

/// Ends when the other process hangs up, or sends what makes no sense. Changes without a commit are dropped.
fn serve_one(store: &Store, socket: &OwnedFd) -> Result<(), SqliteError> {
    set_socket_timeout(socket, Timeout::Recv, Some(LOOK)).map_err(std::io::Error::from)?;
    // A child of a killed process may keep its socket open.
    let process = peer(socket).ok().and_then(|peer| Pid::from_raw(peer.pid));
    let is_gone = || process.is_some_and(|pid| test_kill_process(pid) == Err(rustix::io::Errno::SRCH));
    let goes_on = || store.volume().takes_writes() && !is_gone();
    let mut database = None;
    loop {
        let message = match SentMessage::receive(socket, RecvFlags::empty()) {
            Err(e) if e.kind() == std::io::ErrorKind::WouldBlock && goes_on() => continue,
            Err(_) => return Ok(()),
            Ok(message) => message,
        };
        let answer = match (message, &mut database) {
            (SentMessage::Lock { path, version, opened }, None) => {
                let locked = lock(store, &path, version, Lsn(opened))?;
                let code = locked.as_ref().err().copied().unwrap_or(0);
                database = locked.ok();
                SentMessage::Locked(code)
            }
            (SentMessage::SetLen(len), Some(database)) => {
                database.set_len(len)?;
                continue;
            }
            (SentMessage::Write(offset, bytes), Some(database)) => {
                database.write_at(offset, &bytes)?;
                continue;
            }
            (SentMessage::Commit, Some(database)) => {
                // This fails once the other process has given up, which then knows that nothing was committed.
                if SentMessage::Begun.send(socket).is_err() {
                    return Ok(());
                }
                database.end_commit()?;
                SentMessage::Committed(database.committed())
            }
            _ => return Ok(()),
        };
        if answer.send(socket).is_err() {
            return Ok(());
        }
    }
}
