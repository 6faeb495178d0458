//! Defines an open volume, and opens one for writing on real disks.

mod assemble;
mod cold;
mod create;
pub(crate) mod existing_backup;
mod health;
pub(crate) mod if_missing;
mod shutdown;
mod temporary;

use crate::base::cold::Cold;
use crate::base::locks::Mutex;
use crate::base::lsn::{Lsn, Slot};
use crate::config::options::Options;
use crate::config::placement::Placement;
use crate::engine::control::control_socket::{self, ControlServer};
use crate::engine::control::reply::ProcessStatus;
use crate::engine::control::request::Request;
use crate::engine::control::{self, Answer};
use crate::engine::disk::watch_thread::WatchSubscription;
use crate::engine::disk::work_end::WorkEnd;
use crate::engine::reader::parent::base_of;
use crate::engine::recovery::choose::explain;
use crate::engine::recovery::{open, read_keys};
use crate::engine::seal::keyring::Keyring;
use crate::engine::slot::az_files::AzFiles;
use crate::engine::slot::lock_files::{self, WriterLocks};
use crate::engine::slot::placement::{Azs, each_az};
use crate::engine::slot::workers::{Workers, start};
use crate::engine::slot::{fork_backup, fork_places, left_over};
use crate::engine::writer::Writer;
use crate::engine::writer::lifecycle::locking::{BY_FORCE, Locking, OpenMode};
use crate::engine::writer::members::connections::{MemberServer, ServerPeers};
use crate::engine::writer::monitor::conditions::Surroundings;
use crate::engine::writer::past::retention_change::RetentionChange;
use crate::engine::writer::tickets::EndReason;
use crate::error::{ColdError, ErrorKind, NO_BACKUP_OF_FORK, OpenError, ReplaceError, WriteError};
use crate::health::condition::Condition;
use crate::health::relatives::RelativesSurvey;
use std::any::Any;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, Weak};
use std::time::Duration;
use uuid::Uuid;

/// An open volume: the writer, and everything that is needed only to open or close the volume, or to replace a slot's
/// directory.
pub(crate) struct OpenVolume {
    pub writer: Arc<Writer>,
    /// The components that an open volume has only if it is on real disks. None if the disks are simulated, or the
    /// volume is temporary.
    real: Option<RealParts>,
    memory: Option<temporary::MemoryParts>,
    closing: AtomicBool,
    pub(crate) member_server: Arc<MemberServer>,
    /// Whether [`OpenVolume::retire`] has run. The mutex is held during a handover.
    retired: Mutex<bool>,
    io: &'static str,
    recovery_bytes: u64,
    /// Whether this open found that a copy of the volume had overwritten a later history (I100).
    pub was_overwritten: bool,
    /// The store that is kept in the volume's pages. A second handle to it must share the same instance.
    pub structure: Mutex<Option<Weak<dyn Any + Send + Sync>>>,
    /// The directory at which the volume's files are mounted.
    pub mounted: Mutex<Option<std::path::PathBuf>>,
    /// The conditions of the volume's parents and named forks.
    pub relatives: Arc<RelativesSurvey>,
    /// See [`OpenVolume::commit_queued`].
    pub queued: Mutex<Option<Arc<CommitQueued>>>,
    /// See [`Volume::before_hand_over`](crate::Volume::before_hand_over).
    pub before_hand_over: Mutex<Option<Arc<BeforeHandOver>>>,
    /// Counts the calls to close the volume, plus the handovers that are under way.
    pub leaving: AtomicUsize,
}

type BeforeHandOver = dyn Fn() -> Result<Box<dyn Send>, String> + Send + Sync;
type CommitQueued = dyn Fn() -> Result<(), WriteError> + Send + Sync;

/// The components that an open volume has only if it is on real disks.
struct RealParts {
    azs: Azs,
    workers: Arc<Workers>,
    az_files: Arc<AzFiles>,
    replacing: Mutex<()>,
    /// Dropping this stops the thread that watches the directories.
    listener: Arc<Mutex<Option<WatchSubscription>>>,
    /// Signals the end of the background thread.
    background: WorkEnd,
}

impl std::fmt::Debug for OpenVolume {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let volume = &self.writer.geometry.volume;
        f.debug_struct("Handle").field("volume", volume).field("epoch", &self.writer.epoch).finish_non_exhaustive()
    }
}

fn refused_cold(error: ColdError) -> OpenError {
    match error.kind() {
        ErrorKind::Invalid => OpenError::Options(error.to_string()),
        _ => OpenError::failed("the erasure coding could not be set", error),
    }
}

impl OpenVolume {
    pub fn open(at: &Placement, options: &Options, force: bool) -> Result<OpenVolume, OpenError> {
        OpenVolume::open_as(
            at,
            options,
            OpenMode { overrules: if force { BY_FORCE } else { 0 }, ..OpenMode::default() },
        )
    }

    /// Opens an unfinished clone, whose locks this process holds already.
    pub fn open_clone(at: &Placement, options: &Options) -> Result<OpenVolume, OpenError> {
        OpenVolume::open_as(at, options, OpenMode { overrules: BY_FORCE, is_clone: true, ..OpenMode::default() })
    }

    pub fn open_as(at: &Placement, options: &Options, mode: OpenMode<'_>) -> Result<OpenVolume, OpenError> {
        options.check_limit()?;
        if options.branch.is_some() {
            return Err(OpenError::Options("a branch can only be read: choose it first to write to it".into()));
        }
        if mode.heir.is_none() {
            fork_places::make_missing(at, options.allow_volatile, options.allow_remote);
        }
        let mut azs = Azs::open(at, options.allow_volatile, options.allow_remote)?;
        if !mode.is_clone {
            azs.backup.check_not_fenced()?;
        }
        if let Some((_, known)) = mode.heir {
            // A failover uses short timeouts, so an AZ that did not answer may just be slow. For such an AZ, use what
            // the failover candidate found in its directory earlier.
            for az in azs.silent.iter().map(|slot| known.paths.az_of(slot)) {
                azs.probes[az].clone_from(&known.probes[az]);
            }
        } else {
            read_keys::check_root(&azs, options)?;
        }
        let workers = start(&azs, options)?;
        let heir = mode.heir.map(|(heir, _)| heir);
        if let Some(heir) = heir {
            workers.key_store.copy_keys(&heir.reads.pages.reader.key_store);
        }
        if let Some(keys) = mode.keys {
            workers.key_store.set_ring(keys.ring().as_deref().cloned());
        }
        let mut locking = Locking { mode, workers: &workers, options, reached: azs.clone(), taken: None };
        let lock = |step| locking.step(step);
        let opened = match heir {
            _ if mode.is_clone => open::open_clone(&*workers, lock),
            Some(heir) => open::open_warm(&*workers, &|| heir.followed_epoch(), lock),
            None => open::open(&*workers, lock),
        };
        let opened = opened.map_err(|error| explain(error, &azs, options))?;
        // If the last writer was killed, the opener reclaims space before it returns. In a failover, the background
        // thread does that later instead.
        let follows_kill = !opened.recovered.clean && heir.is_none();
        let Some((_, locks)) = locking.taken else { unreachable!("an open that succeeds has called for its lock") };
        azs.backup = locking.reached.backup;
        if opened.geometry.is_fork && options.backup.is_some() {
            return Err(OpenError::Options(NO_BACKUP_OF_FORK.into()));
        }
        let base = match heir {
            Some(heir) => heir.reads.base(),
            None if mode.base.is_some() => mode.base.cloned(),
            None => base_of(&opened.geometry, &azs, &workers.key_store, options)?,
        };
        fork_backup::inherit_note(&mut azs, &opened.geometry);
        let handle = OpenVolume::assemble(opened, azs, workers, locks, options, heir.is_some(), base)?;
        let writer = &*handle.writer;
        if writer.backup.mode().lease().is_some() {
            let started = mode.synchronous_steps().map_err(OpenError::from).and_then(|steps| (steps.start)(&handle));
            // If synchronous commit cannot start, stop the writer instead of closing it cleanly. After a clean close,
            // readers would see commits that the bucket lacks.
            started.inspect_err(|error| writer.tickets.end(EndReason::Stalled(error.to_string())))?;
        }
        if writer.key_store().list().is_some_and(|list| list.newest_from() == Lsn::MAX)
            && !writer.key_store().is_locked()
        {
            let ended = writer.checkpointer.wait(writer.history_deadline(), || Ok((!writer.keys.step()).then_some(())));
            ended.map_err(|error| OpenError::failed("an interrupted key change could not be finished", error))?;
        }
        // A failover candidate read the root volume's keys long ago, so they may be out of date.
        if heir.is_none() && writer.keys.lacks_keys_of_root() {
            writer
                .keys
                .take_key_of_root()
                .map_err(|error| OpenError::failed("the fork could not adopt its parent's keys", error))?;
        }
        if follows_kill {
            handle.writer.cleaner.catch_up_at_open();
        }
        let young = handle.writer.checkpointer.pages() == 0;
        // A process that was killed while creating the volume may have left it without page 0.
        if young && matches!(handle.writer.read_newest(crate::PageId::ROOT), Err(crate::ReadError::NoSuchPage(_))) {
            let keyring = mode.first_keys.map(|keys| Keyring::new(writer.geometry.log, keys)).transpose()?;
            return handle.begin_new(keyring, options);
        }
        handle.set_window(options)?;
        handle.set_cold_of(options)?;
        Ok(handle)
    }

    /// Sets the volume's history window to the one in the options, if the two differ.
    fn set_window(&self, options: &Options) -> Result<(), OpenError> {
        let wanted = options.window.filter(|window| *window != self.writer.timeline.retention().window);
        let Some(window) = wanted else { return Ok(()) };
        let set = self.writer.checkpoint_with(RetentionChange::Window(window), self.writer.history_deadline());
        set.map_err(|error| OpenError::failed("the history window could not be set", error))
    }

    /// Applies the erasure coding setting of the options, if the volume has another one.
    fn set_cold_of(&self, options: &Options) -> Result<(), OpenError> {
        if let Some(cold) = options.cold
            && !self.is_temporary()
            && cold != self.writer.replication.cold().wanted
        {
            self.set_cold(cold).map_err(refused_cold)?;
        }
        Ok(())
    }

    /// Gives a new volume the erasure coding setting of the volume from which it was made. Erasure coding stays off if
    /// the new volume's file systems cannot support it.
    pub fn inherit_cold(&self, form: Cold) -> Result<(), OpenError> {
        let wanted = if self.check_holes(form).is_ok() { form } else { Cold::Off };
        self.set_cold_of(&Options::default().cold(wanted))
    }

    pub(crate) fn workers(&self) -> Option<&Workers> {
        self.real.as_ref().map(|real| &*real.workers)
    }

    /// A volume on simulated disks.
    #[cfg(feature = "sim")]
    pub fn simulated(writer: Arc<Writer>, recovery_bytes: u64) -> OpenVolume {
        OpenVolume::without_directories(writer, "simulated", recovery_bytes)
    }

    fn without_directories(writer: Arc<Writer>, io: &'static str, recovery_bytes: u64) -> OpenVolume {
        OpenVolume {
            writer,
            real: None,
            memory: None,
            closing: AtomicBool::new(false),
            member_server: Arc::default(),
            retired: Mutex::default(),
            io,
            recovery_bytes,
            was_overwritten: false,
            structure: Mutex::default(),
            mounted: Mutex::default(),
            relatives: Arc::default(),
            queued: Mutex::default(),
            before_hand_over: Mutex::default(),
            leaving: AtomicUsize::new(0),
        }
    }

    /// Whether the volume is deleted when it is closed.
    pub fn is_temporary(&self) -> bool {
        self.memory.is_some()
    }

    /// The directories in which the volume's scratch forks keep their files. Empty if the files are in memory.
    pub fn scratch_directories(&self) -> Vec<std::path::PathBuf> {
        let Some(azs) = self.azs() else {
            let slots = self.memory.iter().flat_map(|memory| &memory.slots.files);
            return slots.step_by(2).filter_map(|files| Some(files.directory()?.into())).collect();
        };
        let live = self.writer.replication.live_slots();
        let with_slot = (0..3).filter(|az| live.iter().any(|slot| azs.paths.az_of(slot) == *az));
        with_slot.map(|az| azs.paths[az].clone()).collect()
    }

    /// The volume's directories. None if the disks are simulated, or the volume is temporary.
    pub fn azs(&self) -> Option<&Azs> {
        self.real.as_ref().map(|real| &real.azs)
    }

    /// The free bytes on a slot's disk, as last measured. This does no I/O.
    pub fn disk_free(&self, slot: Slot) -> Option<u64> {
        let free = self.real.as_ref()?.workers.dir(slot).meter.disk_free.load(Ordering::Relaxed);
        (free > 0).then_some(free)
    }

    /// A slot's directory.
    pub fn slot_path(&self, slot: Slot) -> std::path::PathBuf {
        match (&self.real, self.memory.as_ref().and_then(|memory| memory.slots.files[slot.index()].directory())) {
            (Some(real), _) => real.azs.slot(slot),
            (None, Some(directory)) => directory.into(),
            (None, None) => format!("{}/slot-{slot}", self.io).into(),
        }
    }

    fn check_replaceable(&self) -> Result<(), ReplaceError> {
        if self.writer.check_open().is_ok() && self.real.is_some() {
            // Run a fence check, which ends this writer if another has taken over. If the check gives no answer,
            // replacing the slot is still allowed.
            self.writer.replication.is_still_writer(Duration::ZERO);
        }
        self.writer.check_open().map_err(|error| match error {
            WriteError::ReadOnly(why) => ReplaceError::ReadOnly(why),
            WriteError::Forked => ReplaceError::Forked,
            _ => ReplaceError::Closed,
        })
    }

    /// See [`Volume::drill`](crate::Volume::drill).
    pub fn drill(&self, slots: &[Slot], time: Duration) -> Result<(), ReplaceError> {
        self.check_replaceable()?;
        self.writer.replicator().drill(slots, self.writer.clock.now(), time)?;
        self.writer.background.wake_now();
        Ok(())
    }

    /// See [`Volume::replace`](crate::Volume::replace).
    pub fn replace(&self, slot: Slot, directory: &std::path::Path) -> Result<Option<std::path::PathBuf>, ReplaceError> {
        let writer = &self.writer;
        self.check_replaceable()?;
        let Some(real) = &self.real else { return Err(ReplaceError::Simulated) };
        // Only one slot's directory may be replaced at a time.
        let Some(_alone) = real.replacing.try_lock() else { return Err(ReplaceError::Busy(slot)) };
        let replacement = real.azs.replacement(slot, directory, writer.geometry.volume)?;
        let held = writer.replicator().begin_replacement(slot, writer.clock.now());
        held.map_err(|live| ReplaceError::TooFew { slot, live: live.iter().collect() })?;
        // The replicator is not locked while the slot's directory is replaced, so commits go on.
        let old = replacement.carry_out();
        writer.replicator().end_replacement(slot, writer.clock.now());
        writer.poll();
        writer.background.wake_now();
        // Check again that this process is still the writer, because only the current writer can tell whether the
        // slot's old directory is still needed.
        self.check_replaceable()?;
        old
    }

    /// Opens the control socket for other processes, unless [`Options::door`] is off. A volume also works without one.
    pub(crate) fn open_control_socket(&self, answer: impl Fn(Request) -> Answer + Send + Sync + 'static) {
        let Some(real) = &self.real else { return };
        if !self.writer.options.door {
            return;
        }
        let epoch = self.writer.epoch;
        let mode = real.azs.file_mode;
        // Skip an AZ that has no lock file. It may be a mount point whose disk is not mounted, and nothing must be
        // created there.
        let azs = real.az_files.locks.lock().azs();
        let azs = Vec::from_iter(real.azs.present().into_iter().map(|az| az.filter(|az| azs.contains(az))));
        let (sockets, _) = each_az(azs, move |az| control_socket::listen(az, epoch, mode));
        let sockets: Vec<_> = sockets.into_iter().flatten().flatten().collect();
        if !sockets.is_empty() {
            let member_server = self.member_server.clone();
            let writer = Arc::downgrade(&self.writer);
            let admit = move |socket: &_, hello| {
                let writer = writer.upgrade().ok_or("it has closed the volume")?;
                let peers = ServerPeers {
                    core: writer.core.clone(),
                    replication: writer.replication.clone(),
                    members: writer.members.clone(),
                };
                member_server.admit(&peers, socket, hello).map_err(|error| error.to_string())
            };
            let surroundings = self.surroundings();
            let writer = Arc::downgrade(&self.writer);
            let answer = move |request| {
                if request == Request::Status
                    && let Some(writer) = writer.upgrade()
                {
                    let conditions = writer.conditions.check_for_other(&surroundings);
                    return control::answer(ProcessStatus { conditions, caught_up: None });
                }
                answer(request)
            };
            *real.az_files.server.lock() = ControlServer::open(sockets, answer, admit).ok();
        }
    }

    /// Appends the queued writes that a mount has already acknowledged.
    pub fn commit_queued(&self) -> Result<(), WriteError> {
        if !self.writer.reads.is_here() {
            return Ok(());
        }
        let Some(commit) = self.queued.lock().clone() else { return Ok(()) };
        commit()
    }

    /// All conditions that hold now.
    pub fn conditions(&self) -> Vec<Condition> {
        self.writer.conditions.check(&self.surroundings())
    }

    fn surroundings(&self) -> Surroundings {
        let limits = self.real.as_ref().map(|real| real.workers.limits().clone()).unwrap_or_default();
        Surroundings { member_server: self.member_server.clone(), limits, azs: self.azs().cloned() }
    }
}

/// A new volume's id.
pub(crate) fn new_id() -> Result<Uuid, OpenError> {
    let mut random = [0; 10];
    getrandom::fill(&mut random).map_err(|error| OpenError::Io {
        path: "/dev/urandom".into(),
        source: std::io::Error::other(error.to_string()),
    })?;
    let millis = std::time::SystemTime::now().duration_since(std::time::UNIX_EPOCH).map_or(0, |d| d.as_millis());
    Ok(uuid::Builder::from_unix_timestamp_millis(millis as u64, &random).into_uuid())
}

/// The directories of a new volume, empty and locked for `epoch`.
pub(crate) fn new_directories(
    at: &Placement,
    options: &Options,
    epoch: u64,
    clone: bool,
) -> Result<(Azs, WriterLocks), OpenError> {
    let mut azs = Azs::create(at, options.allow_volatile, options.allow_remote, clone)?;
    azs.file_mode = options.file_mode;
    // Another process may be creating a volume in these directories.
    if let (Some(holder), _) = lock_files::holder(&azs) {
        return Err(OpenError::Locked { pid: holder.pid, epoch: holder.epoch });
    }
    let (locks, _) = WriterLocks::take(&azs, epoch, options.door, &options.address)?;
    // Check the directories again. Since the first check, another process may have created a volume in them, or begun
    // to open one.
    lock_files::give_way(&azs, epoch, 0)?;
    if !left_over::may_be_cleared(&azs.slots(), clone) {
        return Err(OpenError::NotEmpty(at.paths()[0].clone()));
    }
    left_over::clear(&azs.slots()).map_err(|(path, source)| OpenError::Io { path, source })?;
    Ok((azs, locks))
}
