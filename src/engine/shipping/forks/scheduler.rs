//! Decides which forks of a volume are shipped at any time. The scheduler's thread starts when the first fork appears.

use super::place::VolumeDirs;
use super::upload::{ForkActivity, ForkUpload};
use super::{OPEN_MAX, former_writer};
use crate::base::backoff::Backoff;
use crate::base::clock;
use crate::base::locks::Mutex;
use crate::base::lsn::Lsn;
use crate::base::time::NEVER;
use crate::bucket::Bucket;
use crate::config::backup::Backup;
use crate::config::options::Options;
use crate::engine::format::backup_note::BackupNote;
use crate::engine::format::superblock::Geometry;
use crate::engine::remote::fork_list::{ForkState, ListedFork};
use crate::engine::seal::key_store::KeyStore;
use crate::engine::shipping::BackupResult;
use crate::engine::shipping::error::BackupError;
use crate::engine::shipping::origin::{Origin, ShipperOrder};
use crate::engine::shipping::shipper::Shipper;
use crate::engine::writer::wake::Progress;
use crate::error::{OpenError, RemoteError};
use crate::health::panics;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};
use uuid::Uuid;

/// The longest interval between checks for changes in a fork that has no running upload.
const CHECK_MAX: Duration = Duration::from_secs(2);
const RETRY_BACKOFF: Backoff = Backoff::new(Duration::from_millis(250), Duration::from_secs(30));
/// The maximum number of attempts to upload a fork's remaining log, if other processes keep taking over the fork's
/// backup.
const FINAL_TRIES_MAX: u32 = 4;

/// Ships a volume and its forks until `origin`, the source of the log, tells the shipper to stop. `lsn_min` gives, for
/// some forks, an LSN that their backups must reach.
pub fn ship_family(
    origin: &dyn Origin,
    backup: &Backup,
    note: BackupNote,
    lsn_min: BTreeMap<Uuid, Lsn>,
) -> BackupResult<Lsn> {
    let family = Arc::new(FamilyBackup {
        root: origin.reader().geometry(),
        place: VolumeDirs::root(origin.azs()),
        keys: origin.reader().key_store.clone(),
        options: origin.options().clone(),
        backup: backup.clone(),
        lsn_min,
        must_check_owner: AtomicBool::new(false),
        state: Mutex::default(),
        changed: Progress::new(),
    });
    let shipped = panics::caught(|| Shipper::new(origin, backup, note, &family).run());
    family.change(|state| state.order = ShipperOrder::Quit);
    let thread = family.state.lock().thread.take();
    // If the thread that schedules the forks' uploads has panicked, that is already recorded in `result`.
    if let Some(thread) = thread {
        drop(thread.join());
    }
    let shipped = shipped.map_err(OpenError::panicked)?;
    let has_directories = origin.azs().present().iter().any(Option::is_some);
    if has_directories && let Err(BackupError::Remote(RemoteError::Fenced { bucket, .. })) = &shipped {
        // It may be the volume's former bucket.
        let bucket = if bucket == backup.bucket.name() { backup.bucket.clone() } else { Bucket::url(bucket)? };
        former_writer::fence_all(&family.place, &bucket, &family.options)?;
    }
    let of_forks = family.state.lock().result.take();
    let lsn = shipped?;
    of_forks.transpose()?;
    Ok(lsn)
}

/// The state shared by the shippers of a root volume and all its forks.
pub struct FamilyBackup {
    pub(super) root: Geometry,
    pub(super) place: VolumeDirs,
    pub(super) keys: Arc<KeyStore>,
    pub(super) options: Options,
    backup: Backup,
    pub(super) lsn_min: BTreeMap<Uuid, Lsn>,
    /// Set when a fork's shipper has found that another process owns the fork's backup. The root volume may then have
    /// been replaced too.
    must_check_owner: AtomicBool,
    state: Mutex<FamilyBackupState>,
    changed: Progress,
}

#[derive(Default)]
struct FamilyBackupState {
    order: ShipperOrder,
    /// The forks to ship, listed by parent volume. A volume has an entry once the bucket has a complete state of it.
    /// The key is the identity of the volume's log.
    lists: BTreeMap<Uuid, Vec<ListedFork>>,
    /// The retention period of the root's backup.
    keep: Option<Duration>,
    thread: Option<JoinHandle<()>>,
    /// The scheduler's result, set when its thread ends.
    result: Option<BackupResult<()>>,
}

impl FamilyBackup {
    fn change(&self, change: impl FnOnce(&mut FamilyBackupState)) {
        change(&mut self.state.lock());
        self.changed.moved();
    }

    /// Records that the bucket has a complete state of the volume `id`, and that its lineage has the forks in `list`.
    pub fn publish(self: &Arc<Self>, id: Uuid, list: &[ListedFork], keep: u64) -> BackupResult<()> {
        let to_ship: Vec<ListedFork> = list.iter().filter(|fork| fork.needs_backup()).cloned().collect();
        let mut state = self.state.lock();
        if id == self.root.log {
            state.keep = Some(Duration::from_secs(keep));
        }
        if state.thread.is_none() && state.order == ShipperOrder::Continue && !to_ship.is_empty() {
            let family = self.clone();
            let run = move || {
                let result = panics::caught(|| ForkScheduler { family: family.clone(), forks: BTreeMap::new() }.run());
                family.change(|state| {
                    state.result = Some(result.unwrap_or_else(|why| Err(OpenError::panicked(why).into())))
                });
            };
            state.thread = Some(panics::spawn("quorate-forks", None, run).map_err(OpenError::no_thread)?);
        }
        if state.lists.get(&id) != Some(&to_ship) {
            state.lists.insert(id, to_ship);
            self.changed.moved();
        }
        Ok(())
    }

    pub fn has_state(&self, id: Uuid) -> bool {
        self.state.lock().lists.contains_key(&id)
    }

    /// Forgets a fork that has no files on this machine, since neither it nor its own forks can be shipped.
    pub(super) fn forget(&self, id: Uuid) {
        self.state.lock().lists.remove(&id);
    }

    /// Returns and clears the flag which asks the root's shipper to check that it still owns the backup.
    pub fn take_check_request(&self) -> bool {
        self.must_check_owner.swap(false, Ordering::SeqCst)
    }

    /// Tells every fork to upload its remaining log, and waits until the uploads end or `gives_up` returns true.
    pub fn finish(&self, gives_up: impl Fn() -> bool) {
        self.change(|state| state.order = ShipperOrder::Finish);
        let is_running = |state: &FamilyBackupState| state.thread.is_some() && state.result.is_none();
        loop {
            let turn = self.changed.turn();
            if !is_running(&self.state.lock()) || gives_up() {
                return;
            }
            self.changed.wait(turn, CHECK_MAX / 8);
        }
    }

    /// The settings of the root's backup.
    pub(super) fn backup(&self) -> Backup {
        Backup { keep: self.state.lock().keep, promoted: None, ..self.backup.clone() }
    }

    /// Whether a volume's lineage is out of date: it says that a fork's first upload may be unfinished, although that
    /// fork's backup now has a complete state.
    fn is_list_old(&self, id: Uuid) -> bool {
        let lists = &self.state.lock().lists;
        let mut forks = lists.get(&id).into_iter().flatten();
        forks.any(|fork| fork.state == ForkState::Pending && lists.contains_key(&fork.id))
    }

    /// The forks that are reachable from the root through `lists`. The lists of all other forks are dropped.
    fn listed_forks(&self) -> BTreeMap<Uuid, (VolumeDirs, ForkState)> {
        let lists = &mut self.state.lock().lists;
        let mut found = BTreeMap::new();
        let mut waiting = vec![(self.root.log, self.place.clone())];
        while let Some((id, parent)) = waiting.pop() {
            for fork in lists.get(&id).into_iter().flatten() {
                let place = parent.fork(&fork.name);
                if found.insert(fork.id, (place.clone(), fork.state)).is_none() {
                    waiting.push((fork.id, place));
                }
            }
        }
        lists.retain(|id, _| *id == self.root.log || found.contains_key(id));
        found
    }
}

/// The state shared with the thread of one fork's upload.
struct RunningUpload {
    order: Mutex<ShipperOrder>,
    result: Mutex<Option<BackupResult<Option<ForkActivity>>>>,
}

struct ScheduledFork {
    running: Option<Arc<RunningUpload>>,
    /// The fork's epoch and the end of its log, as of its last upload. `None` if the fork needs another upload.
    shipped: Option<ForkActivity>,
    /// When the fork's running upload started. If none is running, when the fork is next checked for changes.
    due: Instant,
    backoff: Backoff,
    /// The number of attempts to upload the fork's remaining log. Counting starts when the whole backup is told to
    /// finish.
    final_tries: u32,
    failure: Option<BackupError>,
}

impl ScheduledFork {
    fn new() -> ScheduledFork {
        ScheduledFork {
            running: None,
            shipped: None,
            due: clock::now(),
            backoff: RETRY_BACKOFF,
            final_tries: 0,
            failure: None,
        }
    }

    /// Tells the fork's upload to ship the rest and end. Returns false if no upload runs, or it is already ending.
    fn finish(&self) -> bool {
        let Some(running) = &self.running else { return false };
        let mut order = running.order.lock();
        if *order != ShipperOrder::Continue {
            return false;
        }
        *order = ShipperOrder::Finish;
        true
    }
}

struct ForkScheduler {
    family: Arc<FamilyBackup>,
    forks: BTreeMap<Uuid, ScheduledFork>,
}

impl ForkScheduler {
    fn run(mut self) -> BackupResult<()> {
        loop {
            let turn = self.family.changed.turn();
            let order = self.family.state.lock().order;
            self.take_results();
            let listed = if order == ShipperOrder::Quit { BTreeMap::new() } else { self.family.listed_forks() };
            self.keep_only(&listed.keys().copied().collect());
            let mut waiting = Vec::new();
            for (id, (place, _)) in &listed {
                let is_due = if order == ShipperOrder::Finish {
                    self.needs_final_upload(*id)
                } else {
                    self.has_changed(*id, place)
                };
                if is_due {
                    waiting.push(*id);
                }
            }
            let running = self.forks.values().filter(|fork| fork.running.is_some()).count();
            if order != ShipperOrder::Continue && running == 0 && waiting.is_empty() {
                return match self.forks.into_values().find_map(|fork| fork.failure) {
                    Some(failure) => Err(failure),
                    None => Ok(()),
                };
            }
            waiting.sort_by_key(|id| self.forks[id].due);
            for id in waiting.drain(..waiting.len().min(OPEN_MAX - running)) {
                let (place, state) = listed[&id].clone();
                self.start(
                    ForkUpload { family: self.family.clone(), id, place, is_pending: state == ForkState::Pending },
                    order,
                );
            }
            self.preempt_oldest(waiting.len());
            let closed = self.forks.iter().filter(|(id, fork)| fork.running.is_none() && !waiting.contains(id));
            let next = if order == ShipperOrder::Continue { closed.map(|(_, fork)| fork.due).min() } else { None };
            self.family.changed.wait(turn, next.map_or(NEVER, |due| due.saturating_duration_since(clock::now())));
        }
    }

    fn check_interval(&self) -> Duration {
        (self.family.backup.rpo / 4).min(CHECK_MAX)
    }

    fn take_results(&mut self) {
        let interval = self.check_interval();
        for fork in self.forks.values_mut() {
            let Some(result) = fork.running.as_ref().and_then(|running| running.result.lock().take()) else { continue };
            fork.running = None;
            fork.shipped = result.as_ref().ok().copied().flatten();
            fork.failure = result.err();
            if fork.failure.is_none() {
                fork.backoff.reset();
            }
            fork.due = clock::now() + if fork.failure.is_some() { fork.backoff.advance() } else { interval };
            let cause = fork.failure.as_ref().and_then(BackupError::of_bucket);
            if matches!(cause, Some(RemoteError::Fenced { .. } | RemoteError::Diverged { .. })) {
                self.family.must_check_owner.store(true, Ordering::SeqCst);
            }
        }
    }

    /// Stops the uploads of the forks that are not in `ids`, and forgets those forks once their uploads have ended.
    fn keep_only(&mut self, ids: &BTreeSet<Uuid>) {
        self.forks.retain(|id, fork| {
            if ids.contains(id) {
                return true;
            }
            if let Some(running) = &fork.running {
                *running.order.lock() = ShipperOrder::Quit;
            }
            fork.running.is_some()
        });
    }

    fn has_changed(&mut self, id: Uuid, place: &VolumeDirs) -> bool {
        let interval = self.check_interval();
        let fork = self.forks.entry(id).or_insert_with(ScheduledFork::new);
        if fork.running.is_some() || clock::now() < fork.due {
            return false;
        }
        let family = &self.family;
        if let Some(last) = fork.shipped
            && (family.is_list_old(id) || ForkActivity::of(place, id, &family.options) != Some(last))
        {
            fork.shipped = None;
        }
        if fork.shipped.is_some() {
            fork.due = clock::now() + interval;
        }
        fork.shipped.is_none()
    }

    fn needs_final_upload(&mut self, id: Uuid) -> bool {
        let fork = self.forks.entry(id).or_insert_with(ScheduledFork::new);
        fork.final_tries += u32::from(fork.finish());
        if fork.running.is_some() {
            return false;
        }
        if fork.final_tries == 0 {
            return true;
        }
        match &fork.failure {
            Some(e) => matches!(e.of_bucket(), Some(RemoteError::Outbid { .. })) && fork.final_tries < FINAL_TRIES_MAX,
            None => self.family.is_list_old(id),
        }
    }

    fn start(&mut self, upload: ForkUpload, order: ShipperOrder) {
        let Some(fork) = self.forks.get_mut(&upload.id) else { return };
        let running = Arc::new(RunningUpload { order: Mutex::new(order), result: Mutex::default() });
        fork.running = Some(running.clone());
        fork.due = clock::now();
        fork.final_tries += u32::from(order == ShipperOrder::Finish);
        let own = running.clone();
        let run = move || {
            let result = panics::caught(|| upload.run(&|| *own.order.lock()));
            *own.result.lock() = Some(result.unwrap_or_else(|why| Err(OpenError::panicked(why).into())));
            upload.family.changed.moved();
        };
        if let Err(e) = panics::spawn("quorate-fork", None, run) {
            *running.result.lock() = Some(Err(OpenError::no_thread(e).into()));
            self.family.changed.moved();
        }
    }

    /// Tells the `count` oldest uploads to finish, so that the forks that are waiting can be uploaded.
    fn preempt_oldest(&self, count: usize) {
        let mut running: Vec<&ScheduledFork> = self.forks.values().filter(|fork| fork.running.is_some()).collect();
        running.sort_by_key(|fork| fork.due);
        for fork in running.into_iter().take(count) {
            fork.finish();
        }
    }
}
