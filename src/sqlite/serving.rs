//! The writer's side of the transactions that other processes [send](crate::sqlite::sending). Each has a connection to the
//! control socket, and a thread that acts as a connection of this process: it holds the database's write lock, and commits.
//! It keeps the store open only from the first change to the end of the commit.

use crate::base::clock;
use crate::base::lsn::Lsn;
use crate::base::printable::printable;
use crate::engine::control::control_socket::ON_TRANSACTION;
use crate::engine::disk::limits::start_thread;
use crate::os::socket::peer;
use crate::sqlite::database::{Database, ParkedLock};
use crate::sqlite::database_source::{DatabaseSource, WeakDatabaseSource};
use crate::sqlite::error::SqliteError;
use crate::sqlite::message::SentMessage;
use crate::sqlite::process_state::{locked, volumes};
use crate::store::Store;
use crate::store::raw::transaction::FileVersion;
use crate::store::raw::weak::WeakStore;
use libsqlite3_sys as ffi;
use rustix::net::Shutdown;
use rustix::net::sockopt::{Timeout, set_socket_timeout};
use rustix::process::{Pid, test_kill_process};
use std::os::fd::OwnedFd;
use std::sync::atomic::Ordering;
use std::time::Duration;

/// The most transactions of other processes at a time. Further ones are told that the database is busy.
const SERVED_MAX: usize = 256;
/// A transaction that waits for its process checks this often whether that process and the store are still there.
const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// A process that is silent this long amid its changes loses the lock. It asks again, and sends them anew.
const IDLE_TIMEOUT: Duration = Duration::from_secs(5);

/// The answer in place of `SQLITE_BUSY_SNAPSHOT`.
pub(super) const CHANGED: u8 = u8::MAX;

/// From now on this process commits the transactions that others send for the store, while it writes that. A mount does not
/// call this: programs on it lock their databases in the kernel, and would not see these transactions' locks.
pub(super) fn serve(source: &DatabaseSource) {
    ON_TRANSACTION.get_or_init(|| admit);
    let mut served = locked(&volumes().served);
    served.retain(|other| other.is_open() && !other.is(source));
    served.push(WeakDatabaseSource::of(source));
}

/// The store whose writer has this name.
fn find(name: &str) -> Option<WeakStore> {
    let served = locked(&volumes().served).clone();
    let mut stores = served.iter().filter_map(|source| source.upgrade()?.writer());
    stores.find(|store| store.volume().is_here() && store.volume().writer_name() == name).as_ref().map(WeakStore::of)
}

/// Starts a thread that serves another process's transaction. Hangs up if no store has this name, or no thread can be
/// started.
fn admit(name: &str, socket: OwnedFd) {
    struct Counted;
    impl Drop for Counted {
        fn drop(&mut self) {
            volumes().transactions.fetch_sub(1, Ordering::SeqCst);
        }
    }
    let is_over = volumes().transactions.fetch_add(1, Ordering::SeqCst) >= SERVED_MAX;
    let counted = Counted;
    if is_over {
        return drop(SentMessage::Locked(ffi::SQLITE_BUSY as u8).send(&socket));
    }
    let name = name.to_string();
    let work = move || {
        let _counted = counted;
        // If the volume has ended, only the next writer knows what became of a commit. The other process asks that one.
        if let Some(store) = find(&name)
            && let Err(e) = serve_one(&store, &socket)
            && takes_writes(&store)
        {
            let is_full = e.code() == Some(ffi::SQLITE_FULL);
            drop(SentMessage::Failed { is_full, why: printable(&e) }.send(&socket));
        }
        // A forked child may have a copy of the socket.
        let _ = rustix::net::shutdown(&socket, Shutdown::Both);
    };
    drop(start_thread("quorate-sqlite", 2 << 20, Duration::ZERO, work));
}

fn takes_writes(store: &WeakStore) -> bool {
    store.upgrade().is_some_and(|store| store.volume().takes_writes())
}

/// The transaction of another process.
struct ServedTransaction<'s> {
    store: &'s WeakStore,
    path: String,
    /// The state of the database that the process has read or committed last.
    version: FileVersion,
    /// The state in which its connection began.
    opened: Lsn,
    /// The database's write lock is held by `parked` between commits, and by `changing` while changes arrive.
    parked: Option<ParkedLock>,
    changing: Option<Database>,
}

impl ServedTransaction<'_> {
    /// The database with a shared lock.
    fn read(&self, may_create: bool) -> Result<Database, SqliteError> {
        let store: Store = self.store.upgrade().ok_or(SqliteError::StoreClosed)?;
        let mut database = Database::open(store.clone(), &self.path, may_create)?.cached_from(self.version);
        if store.volume().rewound_at() >= self.opened {
            return Err(SqliteError::Rewound);
        }
        database.lock(ffi::SQLITE_LOCK_SHARED)?;
        Ok(database)
    }

    /// Takes the write lock, unless the database has changed. Returns the code for the answer.
    fn lock(&mut self) -> Result<u8, SqliteError> {
        let mut database = self.read(self.version.len() == 0)?;
        if database.cached().1 {
            return Ok(CHANGED);
        }
        match database.lock(ffi::SQLITE_LOCK_RESERVED)? {
            ffi::SQLITE_OK => (),
            ffi::SQLITE_BUSY => return Ok(ffi::SQLITE_BUSY as u8),
            _ => return Ok(CHANGED),
        }
        self.park(database);
        Ok(ffi::SQLITE_OK as u8)
    }

    fn park(&mut self, mut database: Database) {
        self.version = database.committed();
        self.parked = Some(database.park());
    }

    fn changing(&mut self) -> Result<&mut Database, SqliteError> {
        if let Some(parked) = self.parked.take() {
            let mut database = self.read(false)?;
            database.unpark(parked)?;
            self.changing = Some(database);
        }
        self.changing.as_mut().ok_or(SqliteError::NoLock)
    }

    fn commit(&mut self) -> Result<FileVersion, SqliteError> {
        self.changing()?.end_commit()?;
        if let Some(database) = self.changing.take() {
            self.park(database);
        }
        Ok(self.version)
    }
}

/// Ends when the other process hangs up, or sends what makes no sense. Changes without a commit are dropped.
fn serve_one(store: &WeakStore, socket: &OwnedFd) -> Result<(), SqliteError> {
    set_socket_timeout(socket, Timeout::Recv, Some(POLL_INTERVAL)).map_err(std::io::Error::from)?;
    // A child of a killed process may keep its socket open.
    let process = peer(socket).ok().and_then(|peer| Pid::from_raw(peer.pid as i32));
    let is_gone = || process.is_some_and(|pid| test_kill_process(pid) == Err(rustix::io::Errno::SRCH));
    let next = |timeout: Duration| {
        let begun = clock::now();
        let should_continue = || clock::since(begun) < timeout && takes_writes(store) && !is_gone();
        loop {
            match SentMessage::receive(socket, true) {
                Err(e) if e.kind() == std::io::ErrorKind::WouldBlock && should_continue() => (),
                message => return message.ok(),
            }
        }
    };
    let Some(SentMessage::Lock { path, version, opened }) = next(IDLE_TIMEOUT) else { return Ok(()) };
    let mut transaction = ServedTransaction { store, path, version, opened: Lsn(opened), parked: None, changing: None };
    let code = transaction.lock()?;
    if SentMessage::Locked(code).send(socket).is_err() || transaction.parked.is_none() {
        return Ok(());
    }
    loop {
        match next(if transaction.changing.is_some() { IDLE_TIMEOUT } else { Duration::MAX }) {
            Some(SentMessage::SetLen(len)) => transaction.changing()?.set_len(len)?,
            Some(SentMessage::Write(offset, bytes)) => transaction.changing()?.write_at(offset, &bytes)?,
            // `Begun` fails once the other process has given up, which then knows that nothing was committed.
            Some(SentMessage::Commit) if SentMessage::Begun.send(socket).is_ok() => {
                if SentMessage::Committed(transaction.commit()?).send(socket).is_err() {
                    return Ok(());
                }
            }
            _ => return Ok(()),
        }
    }
}
