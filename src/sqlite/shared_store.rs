//! A volume that the extension's connections in several processes write in turns.
//!
//! A connection reads the open store if its process has it, and follows the volume as a member otherwise. To write it takes
//! the [turn](crate::sqlite::turns), and [sends](crate::sqlite::sending) its transaction to the writer. If there is none that
//! answers, its process becomes the writer. It asks the last one to close the volume, and takes it over if that is stopped.
//! Without the turn the other has no commit of its own under way.

use crate::base::clock;
use crate::config::options::Options;
use crate::config::placement::Placement;
use crate::engine::disk::limits::{RESOURCE_TIMEOUT, start_thread};
use crate::engine::disk::owning_process::OwningProcess;
use crate::error::OpenError;
use crate::sqlite::database_source::DatabaseSource;
use crate::sqlite::error::SqliteError;
use crate::sqlite::extension::OpenSettings;
use crate::sqlite::lingering::LINGER;
use crate::sqlite::overrun;
use crate::sqlite::process_state::{locked, volumes};
use crate::sqlite::serving::serve;
use crate::sqlite::turns::{TurnFiles, TurnWait};
use crate::store::Store;
use crate::store::api::member::StoreMember;
use crate::store::error::StoreError;
use crate::volume::Volume;
use crate::volume::requests::let_go::{LETS_GO, LetGo, ask_to_let_go};
use std::cell::Cell;
use std::path::PathBuf;
// The standard library's locks keep no process-wide table of waiters, so a forked child inherits none.
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError, Weak};
use std::thread::ThreadId;
use std::time::{Duration, Instant};

/// A process with the turn waits this long for an open or a close of another one. Then the database is busy.
const HANDOVER_TIMEOUT: Duration = Duration::from_secs(1);

pub(super) struct SharedStore {
    paths: Vec<PathBuf>,
    settings: OpenSettings,
    options: Options,
    owning_process: OwningProcess,
    files: TurnFiles,
    state: Mutex<SharedStoreState>,
    changed: Condvar,
}

#[derive(Default)]
struct SharedStoreState {
    store: Option<Store>,
    member: Option<StoreMember>,
    connections: usize,
    /// Transactions that read or write `store`.
    users: usize,
    /// The threads in which the transactions have begun that share the turn, and their databases.
    writers: Vec<(ThreadId, String)>,
    /// The volume stays open for [`LINGER`] after its last connection.
    lingers: bool,
    idle_since: Option<Instant>,
    is_ended: bool,
}

/// Closes the stores that no transaction uses.
pub(super) fn close_unused() {
    let all = locked(&volumes().open).clone();
    for shared in all {
        let mut state = locked(&shared.state);
        if state.users == 0 {
            state.close_store(false);
        }
    }
}

/// Closes the volume for another process that wants to write it: see `Options::on_let_go`. `epoch` identifies the
/// volume, even among its copies, because 36 bits of each epoch are random.
fn close_on_request(epoch: u64, only_if_idle: bool) -> bool {
    let all = locked(&volumes().open).clone();
    let is_asked = |state: &SharedStoreState| state.store.as_ref().is_some_and(|store| store.volume().epoch() == epoch);
    // Try the locks first without waiting: the request may come from another store of this process, which holds its own
    // lock meanwhile.
    let known = all.iter().find(|shared| shared.state.try_lock().is_ok_and(|state| is_asked(&state)));
    for shared in known.into_iter().chain(&all) {
        let mut state = locked(&shared.state);
        if !is_asked(&state) {
            continue;
        }
        if only_if_idle && state.connections == 0 {
            shared.end(state);
        } else if !only_if_idle && state.users == 0 {
            state.close_store(true);
        } else {
            return false;
        }
        break;
    }
    true
}

impl SharedStoreState {
    /// If another process `waits`, the pages that are left to free are left to that one.
    fn close_store(&mut self, waits: bool) {
        let Some(store) = self.store.take() else { return };
        // Nobody is left to tell. Acknowledged commits are safe without a clean close, and the next open recovers.
        drop(if waits { store.volume().close_for_successor() } else { store.volume().clone().close() });
    }

    /// The store, unless it was taken over or has failed.
    fn writer(&mut self) -> Option<Store> {
        if let Some(fenced) = self.store.take_if(|store| !store.volume().is_still_writer()) {
            fenced.volume().retire();
        }
        self.store.clone()
    }
}

/// A connection's hold on the volume.
pub(super) struct SharedConnection {
    shared: Arc<SharedStore>,
    /// The `linger` parameter of the connection's URI.
    linger: Option<bool>,
    is_user: bool,
    writer: Option<(ThreadId, String)>,
    wait: Option<TurnWait>,
}

thread_local! {
    /// The turn that this thread was refused last.
    static REFUSED: Cell<Option<(Weak<SharedStore>, TurnWait)>> = const { Cell::new(None) };
}

/// The pause of SQLite's busy handler. It ends early if the thread waits for a turn, and that has come.
pub(super) fn pause(timeout: Duration) {
    let timeout = overrun::shorten(timeout);
    let refused = REFUSED.try_with(Cell::take).ok().flatten();
    let refused = refused.and_then(|(shared, wait)| Some((shared.upgrade()?, wait)));
    let Some((shared, wait)) = refused else { return clock::sleep(timeout) };
    let begun = clock::now();
    // An attempt follows each pause, and ends the ticket.
    shared.files.queue(wait);
    while clock::since(begun) < timeout && (!shared.files.is_free() || shared.files.is_behind(wait)) {
        clock::sleep(Duration::from_millis(2).min(timeout));
    }
}

fn serve_store(store: &Store) {
    serve(&DatabaseSource::Store(store.clone()));
}

fn is_held_by_another(e: &StoreError) -> bool {
    matches!(e, StoreError::Open(OpenError::Locked { .. } | OpenError::LockInherited { .. } | OpenError::Outbid { .. }))
}

impl SharedStore {
    fn open(
        paths: &[PathBuf],
        settings: &OpenSettings,
        options: &Options,
        lingers: bool,
    ) -> Result<Arc<SharedStore>, SqliteError> {
        let at = Placement::new(paths.to_vec());
        let options = Options { on_let_go: Some(close_on_request), ..options.clone().address(LETS_GO) };
        let mut state = SharedStoreState { lingers, ..SharedStoreState::default() };
        match Volume::open_unless_held(&at, &options).map_err(StoreError::from).and_then(Store::over) {
            Err(e) if is_held_by_another(&e) => state.member = Some(Store::join(at, &options)?),
            Err(e) => return Err(e.into()),
            Ok(store) => {
                serve_store(&store);
                state.store = Some(store);
            }
        }
        // Record locks belong to the process, so two sets of the same files would end each other's turns. Connections
        // that are left on an earlier one go on as those of a process that cannot open the files.
        let earlier = locked(&volumes().open).clone();
        for other in earlier.iter().filter(|other| other.paths == paths) {
            let _no_renewal = locked(&other.state);
            other.files.close();
        }
        Ok(Arc::new(SharedStore {
            files: TurnFiles::open(paths),
            paths: paths.to_vec(),
            settings: settings.clone(),
            options,
            owning_process: OwningProcess::new(),
            state: Mutex::new(state),
            changed: Condvar::new(),
        }))
    }

    fn end(self: &Arc<Self>, mut state: MutexGuard<'_, SharedStoreState>) {
        state.is_ended = true;
        state.member = None;
        state.close_store(false);
        self.files.close();
        locked(&volumes().past).close(&self.paths, clock::now());
        drop(state);
        self.changed.notify_all();
        locked(&volumes().open).retain(|other| !Arc::ptr_eq(other, self));
    }

    /// Sleeps until the volume has had no connection for [`LINGER`], and closes it.
    fn end_when_idle(self: &Arc<Self>) {
        let mut state = locked(&self.state);
        while !state.is_ended {
            state = match state.idle_since.map(|since| LINGER.saturating_sub(clock::since(since))) {
                None => self.changed.wait(state).unwrap_or_else(PoisonError::into_inner),
                Some(Duration::ZERO) => return self.end(state),
                Some(left) => self.changed.wait_timeout(state, left).unwrap_or_else(PoisonError::into_inner).0,
            };
        }
    }

    /// Makes this process the writer. It has the turn.
    fn open_store(&self) -> Result<Store, StoreError> {
        let at = Placement::new(self.paths.clone());
        let begun = clock::now();
        loop {
            let opened = match ask_to_let_go(&at, &self.options, false) {
                LetGo::Stays if self.files.has_majority() => Volume::take_over(at.clone(), &self.options),
                _ => Volume::open_unless_held(&at, &self.options),
            };
            match opened.map_err(StoreError::from).and_then(Store::over) {
                Err(e) if is_held_by_another(&e) && clock::since(begun) < HANDOVER_TIMEOUT => {
                    if ask_to_let_go(&at, &self.options, false) == LetGo::OtherProgram {
                        return Err(e);
                    }
                    clock::sleep(Duration::from_millis(5));
                }
                Err(e) => return Err(e),
                Ok(store) => {
                    serve_store(&store);
                    return Ok(store);
                }
            }
        }
    }
}

impl SharedConnection {
    /// The first connection of a process decides about the options. Each one can turn lingering off.
    pub fn open(
        paths: &[PathBuf],
        settings: &OpenSettings,
        options: &Options,
        linger: Option<bool>,
    ) -> Result<SharedConnection, SqliteError> {
        let _guard = locked(&volumes().opening);
        let open = locked(&volumes().open).clone();
        for shared in open.iter().filter(|shared| shared.paths == paths) {
            let mut state = locked(&shared.state);
            let is_stuck = state.member.as_ref().is_some_and(|joined| joined.member().check_not_stuck().is_err());
            let is_usable = !state.is_ended && !is_stuck && shared.files.are_in_place();
            if is_usable && (state.connections > 0 || shared.settings == *settings) {
                return Ok(SharedConnection::of(shared, &mut state, linger));
            }
            if state.connections == 0 {
                shared.end(state);
            }
        }
        // Close idle volumes whose directories are gone, because one of them may have been moved to `paths`.
        for shared in open.iter().filter(|shared| shared.paths != paths) {
            let state = locked(&shared.state);
            if state.connections == 0 && !shared.files.are_in_place() {
                shared.end(state);
            }
        }
        let is_frequent = locked(&volumes().past).open(paths, clock::now());
        let lingers = linger.unwrap_or(is_frequent);
        let shared = SharedStore::open(paths, settings, options, lingers)?;
        let connection = SharedConnection::of(&shared, &mut locked(&shared.state), linger);
        locked(&volumes().open).push(shared.clone());
        if lingers {
            let own = shared.clone();
            // Without the thread the last connection closes the volume.
            let started = start_thread("quorate-linger", 2 << 20, RESOURCE_TIMEOUT, move || own.end_when_idle());
            locked(&shared.state).lingers = started.is_ok();
        }
        Ok(connection)
    }

    fn of(shared: &Arc<SharedStore>, state: &mut SharedStoreState, linger: Option<bool>) -> SharedConnection {
        state.connections += 1;
        state.idle_since = None;
        state.lingers &= linger != Some(false);
        if let Some(store) = &state.store {
            store.volume().end_at_a_loss(false);
        }
        SharedConnection { shared: shared.clone(), linger, is_user: false, writer: None, wait: None }
    }

    /// False in a forked child.
    pub fn is_here(&self) -> bool {
        self.shared.owning_process.is_here()
    }

    /// A connection of this process to the same volume.
    pub fn reconnect(&self) -> Result<SharedConnection, SqliteError> {
        SharedConnection::open(&self.shared.paths, &self.shared.settings, &self.shared.options, self.linger)
    }

    /// The store, if this process writes the volume. It stays open until [`end_use`](Self::end_use).
    pub fn use_store(&mut self) -> Option<Store> {
        let mut state = locked(&self.shared.state);
        let store = state.writer()?;
        if !self.is_user {
            self.is_user = true;
            state.users += 1;
        }
        Some(store)
    }

    pub fn member(&self) -> Result<StoreMember, SqliteError> {
        let mut state = locked(&self.shared.state);
        let member = match &state.member {
            Some(member) => member.clone(),
            None => Store::join(Placement::new(self.shared.paths.clone()), &self.shared.options)?,
        };
        Ok(state.member.insert(member).clone())
    }

    /// Takes the turn for a database. False while another process has it, or another connection writes that database.
    pub fn begin_write(&mut self, path: &str) -> bool {
        let shared = self.shared.clone();
        let thread = std::thread::current().id();
        let mut state = locked(&shared.state);
        if state.writers.iter().any(|(_, other)| other == path) {
            return false;
        }
        if state.writers.is_empty() {
            shared.files.renew();
        }
        let wait = TurnWait::renewed(self.wait);
        if let Some(before) = self.wait.take() {
            shared.files.leave_queue(before);
        }
        // A transaction that goes on to an attached database must not wait for those that wait for it.
        let has_turn = state.writers.iter().any(|(other, _)| *other == thread)
            || !shared.files.is_behind(wait) && (!state.writers.is_empty() || shared.files.take());
        if !has_turn {
            self.wait = Some(wait);
            // If the previous refusal is still recorded, SQLite's busy handler does not call `pause`, so queue the
            // ticket here.
            let unpaused = REFUSED.try_with(|refused| refused.replace(Some((Arc::downgrade(&shared), wait))));
            if wait.is_lasting() && unpaused.is_ok_and(|before| before.is_some()) {
                shared.files.queue(wait);
            }
            return false;
        }
        drop(REFUSED.try_with(Cell::take));
        state.writers.push(self.writer.insert((thread, path.into())).clone());
        true
    }

    /// Whether this process may write the volume's directories, and its turn keeps all others out.
    pub fn may_send(&self) -> bool {
        self.shared.files.has_majority()
    }

    /// Makes this process the writer, unless it is. The connection has the turn.
    pub fn become_writer(&mut self) -> Result<Store, SqliteError> {
        let mut state = locked(&self.shared.state);
        let store = match state.writer() {
            Some(store) => store,
            None => self.shared.open_store()?,
        };
        if !self.is_user {
            self.is_user = true;
            state.users += 1;
        }
        Ok(state.store.insert(store).clone())
    }

    /// Makes this process the writer if a synchronous volume has lost its writer and has unsettled commits. Only a
    /// writer can settle them, and no read succeeds until then. `None` if another connection has the turn.
    pub fn settle_synchronous(&mut self, path: &str) -> Result<Option<Store>, SqliteError> {
        let unsettled = self.member()?.member().unsettled();
        if !unsettled.is_some_and(|unsettled| unsettled.is_synchronous) || !self.begin_write(path) {
            return Ok(None);
        }
        let store = self.become_writer();
        self.end_write();
        store.map(Some)
    }

    pub fn end_write(&mut self) {
        let Some(writer) = self.writer.take() else { return };
        let mut state = locked(&self.shared.state);
        if let Some(own) = state.writers.iter().position(|other| *other == writer) {
            state.writers.swap_remove(own);
        }
        if state.writers.is_empty() {
            self.shared.files.release();
        }
    }

    pub fn end_use(&mut self) {
        if std::mem::take(&mut self.is_user) {
            let mut state = locked(&self.shared.state);
            state.users -= 1;
            // A store that was taken over meanwhile gives up its locks.
            drop(state.writer());
        }
        self.end_write();
    }
}

impl Drop for SharedConnection {
    fn drop(&mut self) {
        if !self.is_here() {
            return;
        }
        self.end_use();
        if let Some(wait) = self.wait {
            self.shared.files.leave_queue(wait);
        }
        let mut state = locked(&self.shared.state);
        state.connections -= 1;
        match state.connections {
            0 if state.lingers => {
                state.idle_since = Some(clock::now());
                // The program may remove the volume now, and then no slot must be made anew.
                if let Some(store) = &state.store {
                    store.volume().end_at_a_loss(true);
                }
                self.shared.changed.notify_all();
            }
            0 => self.shared.end(state),
            _ => (),
        }
    }
}
