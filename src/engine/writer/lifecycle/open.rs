//! Creates, opens and closes a volume on real disks, and puts the parts of a writer together.

pub(crate) mod if_missing;
mod temporary;

use crate::base::bugs::seeded_bug;
use crate::base::cold::Cold;
use crate::base::lsn::{Lsn, SLOTS, Slot, SlotSet, format};
use crate::base::time::NEVER;
use crate::config::options::Options;
use crate::config::placement::Placement;
use crate::engine::disk::Fleet;
use crate::engine::disk::control_socket::{self, ControlServer};
use crate::engine::disk::file::IoMeter;
use crate::engine::disk::limits::{PATIENCE, start_thread};
use crate::engine::disk::watch::DirectoryWatch;
use crate::engine::disk::work_end::{FILES_CLOSED_MAX, WorkEnd};
use crate::engine::format::superblock::{Durability, Geometry, Superblock};
use crate::engine::log::buffer::LogBuffer;
use crate::engine::page::cache::Pages;
use crate::engine::page::fork_base::ForkBase;
use crate::engine::page::views::Reads;
use crate::engine::quorum::cursors::{FenceCheck, QuorumState};
use crate::engine::quorum::epochs::log_limit;
use crate::engine::reader::parent::base_of;
use crate::engine::recovery::choose::explain;
use crate::engine::recovery::open::{self, Opened, RecoveredState};
use crate::engine::recovery::redo::redo_map;
use crate::engine::seal::keyring::Keyring;
use crate::engine::slot::az_files::AzFiles;
use crate::engine::slot::earlier_writes::{EarlierProcesses, EarlierWriters};
use crate::engine::slot::locks::{self, Locks};
use crate::engine::slot::placement::{Azs, az_health, device_bytes, each_az};
use crate::engine::slot::real::{LogWrites, RealDisk};
use crate::engine::slot::workers::{Workers, start};
use crate::engine::slot::writer_disk::WriterDisk;
use crate::engine::slot::{fork_places, left_over, superblock_io, uring};
use crate::engine::snapshots::report;
use crate::engine::writer::clock::{SystemClock, VolumeClock};
use crate::engine::writer::lifecycle::locking::{BY_FORCE, Locking, OpenMode, refusal};
use crate::engine::writer::lifecycle::rekey::KeysAtOpen;
use crate::engine::writer::members::hand_over::hand_over;
use crate::engine::writer::members::server::{MemberServer, ServerPeers};
use crate::engine::writer::monitor::conditions::Surroundings;
use crate::engine::writer::past::retention_change::RetentionChange;
use crate::engine::writer::replicator::{Replicator, ReplicatorParts};
use crate::engine::writer::tickets::{CommitStatus, CommitTickets, EndReason};
use crate::engine::writer::{Writer, WriterParts, background};
use crate::error::{
    CloseError, ColdError, ErrorKind, HandOverError, NO_BACKUP_OF_FORK, OpenError, ReplaceError, WriteError,
};
use crate::health::condition::Condition;
use crate::health::status::{ProcessStatus, STATUS};
use crate::health::{DURABILITY, Gap, Health, Holder, SlotHealth};
use parking_lot::Mutex;
use std::any::Any;
use std::os::fd::RawFd;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, Weak};
use std::time::Duration;
use uuid::Uuid;

/// How long dropping the last handle may take.
const DROP_MAX: Duration = Duration::from_secs(1);

/// An open volume: the writer, and everything that only opening, closing and replacing need.
pub(crate) struct OpenVolume {
    pub writer: Arc<Writer>,
    /// None if the disks are simulated, or the volume is temporary.
    real: Option<RealParts>,
    memory: Option<temporary::MemoryParts>,
    closing: AtomicBool,
    pub(crate) member_server: Arc<MemberServer>,
    /// See [`OpenVolume::retire`]. It is locked during a hand-over.
    retired: Mutex<bool>,
    io: &'static str,
    recovery_bytes: u64,
    /// The structure that is kept in the volume's pages: a second handle of it must be the same one.
    pub structure: Mutex<Option<Weak<dyn Any + Send + Sync>>>,
    /// The directory at which the volume's files are mounted.
    pub mounted: Mutex<Option<std::path::PathBuf>>,
    /// See [`OpenVolume::commit_queued`].
    pub queued: Mutex<Option<Arc<CommitQueued>>>,
    /// The number of closes, and of hand-overs under way.
    pub leaving: AtomicUsize,
}

type CommitQueued = dyn Fn() -> Result<(), WriteError> + Send + Sync;

#[derive(Clone, Copy, PartialEq, Eq)]
enum NewVolume {
    Plain,
    Clone,
    Fork,
}

/// The parts that only a volume on real disks has.
struct RealParts {
    azs: Azs,
    workers: Arc<Workers>,
    az_files: Arc<AzFiles>,
    replacing: Mutex<()>,
    /// Dropping this stops the thread that watches the directories.
    listener: Arc<Mutex<Option<std::io::PipeWriter>>>,
    /// The end of the background thread.
    background: WorkEnd,
}

impl std::fmt::Debug for OpenVolume {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let volume = &self.writer.geometry.volume;
        f.debug_struct("Handle").field("volume", volume).field("epoch", &self.writer.epoch).finish_non_exhaustive()
    }
}

fn refused_cold(e: ColdError) -> OpenError {
    match e.kind() {
        ErrorKind::Invalid | ErrorKind::Full => OpenError::Options(e.to_string()),
        _ => refusal(e.to_string()),
    }
}

impl OpenVolume {
    pub fn create(at: &Placement, options: &Options) -> Result<OpenVolume, OpenError> {
        OpenVolume::create_as(at, options, NewVolume::Plain)
    }

    /// Creates the volume of a clone. It is marked as unfinished until [`Writer::finish_clone`].
    pub fn create_clone(at: &Placement, options: &Options) -> Result<OpenVolume, OpenError> {
        OpenVolume::create_as(at, options, NewVolume::Clone)
    }

    /// Creates the volume of a named fork. It has no base until it is opened again.
    pub fn create_fork(at: &Placement, options: &Options) -> Result<OpenVolume, OpenError> {
        OpenVolume::create_as(at, options, NewVolume::Fork)
    }

    fn create_as(at: &Placement, options: &Options, kind: NewVolume) -> Result<OpenVolume, OpenError> {
        options.check()?;
        let clone = kind == NewVolume::Clone;
        let volume = new_id()?;
        let keyring = options.keys.as_ref().map(|keys| Keyring::new(volume, keys)).transpose()?;
        let (azs, locks) = new_directories(at, options, 1, clone)?;
        let workers = start(&azs, options)?;
        let geometry = Geometry {
            volume,
            log: volume,
            page_size: options.page_size,
            block_size: azs.block(),
            pg_size: options.pg_size,
            is_fork: kind == NewVolume::Fork,
        };
        let locks = Mutex::new(locks);
        let create = if clone { open::create_clone::<Workers> } else { open::create::<Workers> };
        let opened = create(&workers, geometry, Durability::Dsync)?;
        // There was no earlier writer. It is told only now, so that the lock also proves that a volume was here.
        Locks::tell_quiet(&locks);
        let volume = OpenVolume::assemble(opened, azs.clone(), workers, locks, options, false, None)?;
        if let Err(e) = volume.check_holes(options.cold.unwrap_or_default()) {
            drop(volume);
            azs.remove(at).map_err(|(path, source)| OpenError::Io { path, source })?;
            return Err(refused_cold(e));
        }
        volume.begin_new(keyring, options)
    }

    /// Gives a new volume its keys, page 0 and its history window.
    fn begin_new(self, keyring: Option<Keyring>, options: &Options) -> Result<OpenVolume, OpenError> {
        if let Some(keyring) = keyring {
            self.writer.keys.rekey_to(&keyring).map_err(|e| refusal(format!("the keys could not be written: {e}")))?;
        }
        if !self.writer.geometry.is_fork {
            self.make_root()?;
        }
        self.set_window(options)?;
        self.set_cold_of(options)?;
        Ok(self)
    }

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
            fork_places::make_missing(at);
        }
        let mut azs = Azs::open(at, options.allow_volatile, options.allow_remote)?;
        if let Some(fence) = azs.backup.fence.as_ref().filter(|_| !mode.is_clone) {
            return Err(fence.fenced().into());
        }
        if let Some((_, known)) = mode.heir {
            // In haste an AZ may just have been slow.
            azs.silent.iter().for_each(|slot| azs.probes[slot.az()].clone_from(&known.probes[slot.az()]));
        }
        let (workers, heir) = (start(&azs, options)?, mode.heir.map(|(heir, _)| heir));
        heir.inspect(|heir| workers.key_store.copy_keys(&heir.reads.pages.reader.key_store));
        mode.keys.inspect(|keys| workers.key_store.set_ring(keys.ring().as_deref().cloned()));
        let mut locking = Locking { mode, workers: &workers, options, reached: azs.clone(), taken: None };
        let lock = |step| locking.step(step);
        let opened = match heir {
            _ if mode.is_clone => open::open_clone(&*workers, lock),
            Some(heir) => open::open_warm(&*workers, &|| heir.witness(), lock),
            None => open::open(&*workers, lock),
        };
        let opened = opened.map_err(|e| explain(e, &azs, options))?;
        // An heir leaves reclaiming to its background thread.
        let follows_kill = !opened.recovered.clean && heir.is_none();
        let Some((_, locks)) = locking.taken else { unreachable!("an open that succeeds has called for its lock") };
        if opened.geometry.is_fork && options.backup.is_some() {
            return Err(OpenError::Options(NO_BACKUP_OF_FORK.into()));
        }
        let base = match heir {
            Some(heir) => heir.reads.base(),
            None => base_of(&opened.geometry, &azs, &workers.key_store, options)?,
        };
        let handle = OpenVolume::assemble(opened, azs, workers, locks, options, heir.is_some(), base)?;
        let w = &*handle.writer;
        if w.key_store().list().is_some_and(|list| list.newest_from() == Lsn::MAX) && !w.key_store().is_locked() {
            let ended = w.checkpointer.wait(w.history_deadline(), || Ok((!w.keys.step()).then_some(())));
            ended.map_err(|e| refusal(format!("an interrupted change of keys could not be finished: {e}")))?;
        }
        if follows_kill {
            handle.writer.cleaner.catch_up_at_open();
        }
        let young = handle.writer.checkpointer.pages() == 0;
        // A killed creation may have left a volume without page 0.
        if young && matches!(handle.writer.read_newest(crate::PageId::ROOT), Err(crate::ReadError::NoSuchPage(_))) {
            let keyring = mode.first_keys.map(|keys| Keyring::new(w.geometry.log, keys)).transpose()?;
            return handle.begin_new(keyring, options);
        }
        handle.set_window(options)?;
        handle.set_cold_of(options)?;
        Ok(handle)
    }

    /// Sets the history window of the options, if the volume has another one.
    fn set_window(&self, options: &Options) -> Result<(), OpenError> {
        let wanted = options.window.filter(|w| *w != self.writer.timeline.retention().window);
        let Some(window) = wanted else { return Ok(()) };
        let set = self.writer.checkpoint_with(RetentionChange::Window(window), self.writer.history_deadline());
        set.map_err(|e| refusal(format!("the history window could not be set: {e}")))
    }

    /// The same for the form of cold log.
    fn set_cold_of(&self, options: &Options) -> Result<(), OpenError> {
        let wanted =
            options.cold.filter(|cold| !self.is_temporary() && *cold != self.writer.replicator().cold().wanted);
        wanted.map_or(Ok(()), |cold| self.set_cold(cold)).map_err(refused_cold)
    }

    /// Takes the form of the volume that this one is made from, if the file systems allow it.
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
            structure: Mutex::default(),
            mounted: Mutex::default(),
            queued: Mutex::default(),
            leaving: AtomicUsize::new(0),
        }
    }

    /// It is gone after its close.
    pub fn is_temporary(&self) -> bool {
        self.memory.is_some()
    }

    /// The directories in which its scratch forks have their files. None if they are in memory.
    pub fn scratch_directories(&self) -> Vec<std::path::PathBuf> {
        let Some(azs) = self.azs() else {
            let slots = self.memory.iter().flat_map(|memory| &memory.slots.files);
            return slots.step_by(2).filter_map(|files| Some(files.directory()?.into())).collect();
        };
        let live = self.writer.replicator().quorum().live();
        let with_slot = (0..3).filter(|az| live.iter().any(|slot| slot.az() == *az));
        with_slot.map(|az| azs.paths[az].clone()).collect()
    }

    /// Its directories; none if the disks are simulated, or the volume is temporary.
    pub fn azs(&self) -> Option<&Azs> {
        self.real.as_ref().map(|real| &real.azs)
    }

    /// The free bytes that a slot has last seen on its disk. The disk is not asked.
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
        self.writer.check_open().map_err(|e| match e {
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
        // One replacement at a time.
        let Some(_alone) = real.replacing.try_lock() else { return Err(ReplaceError::Busy(slot)) };
        let replacement = real.azs.replacement(slot, directory, writer.geometry.volume)?;
        let held = writer.replicator().begin_replacement(slot, writer.clock.now());
        held.map_err(|live| ReplaceError::TooFew { slot, live: live.iter().collect() })?;
        // The replicator is not locked meanwhile, so commits go on.
        let old = replacement.carry_out();
        writer.replicator().end_replacement(slot, writer.clock.now());
        writer.poll();
        writer.background.wake_now();
        old
    }

    /// Lets other processes ask this one, unless [`Options::door`] is off. A volume works without a door as well.
    pub fn open_door(&self, answer: impl Fn(&str) -> Result<String, String> + Send + Sync + 'static) {
        let Some(real) = self.real.as_ref().filter(|_| self.writer.options.door) else { return };
        let (epoch, mode) = (self.writer.epoch, real.azs.file_mode);
        // An AZ without a lock may be a mount point without its disk, where nothing may be made.
        let azs = real.az_files.locks.lock().azs();
        let azs = real.azs.present().map(|az| az.filter(|az| azs.contains(az)));
        let (sockets, _) = each_az(azs, move |az| control_socket::listen(az, epoch, mode));
        let sockets: Vec<_> = sockets.into_iter().flatten().flatten().collect();
        if !sockets.is_empty() {
            let (member_server, writer) = (self.member_server.clone(), Arc::downgrade(&self.writer));
            let admit = move |socket: &_, hello: &str| {
                let w = writer.upgrade().ok_or("it has closed the volume")?;
                let peers = ServerPeers {
                    core: w.core.clone(),
                    replication: w.replication.clone(),
                    members: w.members.clone(),
                };
                member_server.admit(&peers, socket, hello).map_err(|e| e.to_string())
            };
            let (surroundings, writer) = (self.surroundings(), Arc::downgrade(&self.writer));
            let answer = move |request: &str| match writer.upgrade().filter(|_| request == STATUS) {
                Some(w) => {
                    let conditions = w.conditions.check_for_other(&surroundings);
                    Ok(ProcessStatus { conditions, caught_up: None }.encode())
                }
                None => answer(request),
            };
            *real.az_files.door.lock() = ControlServer::open(sockets, answer, admit).ok();
        }
    }

    /// Creates page 0, which always exists.
    pub fn make_root(&self) -> Result<(), OpenError> {
        let mut content = crate::engine::writer::append::content::MtrContent::default();
        content.changes.push(crate::engine::writer::append::content::MtrChange {
            page: crate::PageId::ROOT,
            what: crate::engine::writer::append::content::ChangeKind::Zero,
            fresh: true,
        });
        let failed = |e: &dyn std::fmt::Display| refusal(format!("page 0 could not be written: {e}"));
        let end = match self.writer.append(&content) {
            Err(crate::WriteError::OutOfSpace { .. }) => {
                let first = self.real.as_ref().map(|real| real.azs.paths[0].clone());
                return Err(OpenError::OutOfSpace(first.unwrap_or_default()));
            }
            other => other.map_err(|e| failed(&e))?,
        };
        loop {
            self.writer.replication.wait_decided(end, NEVER);
            match self.writer.tickets.status(end) {
                CommitStatus::Durable => return Ok(()),
                CommitStatus::Waiting => (),
                CommitStatus::Ended(ended) => return Err(failed(&ended)),
            }
        }
    }

    fn assemble(
        opened: Opened,
        azs: Azs,
        workers: Arc<Workers>,
        locks: Mutex<Locks>,
        options: &Options,
        is_heir: bool,
        base: Option<Arc<ForkBase>>,
    ) -> Result<OpenVolume, OpenError> {
        let weak = Arc::new(std::sync::OnceLock::<std::sync::Weak<Writer>>::new());
        let bell = weak.clone();
        let ring = move || {
            if let Some(writer) = bell.get().and_then(std::sync::Weak::upgrade) {
                writer.background.wake_now();
            }
        };
        // It is set only once, because the workers belong to this volume.
        let _ = workers.limits().bell.set(Box::new(ring.clone()));
        // From here on inotify reports every claim. Reading the claims once more finds those made before.
        let watch = DirectoryWatch::begin(opened.number, |slot| azs.slot(slot), workers.limits().clone(), ring);
        let listener = watch.listener.clone();
        let claims = workers.each(opened.recovered.survey.claimable(), |_, dir| superblock_io::highest_claim(dir));
        let claims = claims.map(|c| c.and_then(Result::ok).filter(|c| *c > 0));
        if let FenceCheck::Claimed(epoch) = FenceCheck::judge(opened.number, &claims) {
            return Err(OpenError::Outbid { epoch });
        }
        let obsolete = opened.obsolete_below();
        let previous = opened.recovered.choice.decision.number;
        let recovery_bytes = opened.recovered.bytes_read;
        let (writes, io) = writes(&workers, &azs, &locks.lock().writes(), options, opened.geometry.pg_size)?;
        let disk = Box::new(RealDisk::new(workers.clone(), writes, watch));
        let clock: Arc<dyn VolumeClock> = Arc::new(SystemClock::new());
        let dirs = opened.recovered.survey.own_dirs(&*workers);
        let (mut parts, engine) = build(opened, dirs, disk, clock, options);
        let number = parts.epoch;
        let az_files = Arc::new(AzFiles::new(number, azs.file_mode, locks));
        let files = az_files.clone();
        parts.earlier = Box::new(EarlierProcesses { azs: azs.clone(), previous, own: number, files });
        let writer = Arc::new(Writer::new(parts, engine));
        writer.begin_with_base(base);
        writer.backup.hold_at_open(options, azs.backup.note.as_deref());
        if is_heir {
            writer.members.freed(0, writer.checkpointer.redo(), writer.opened_at);
        }
        // Repair can begin once another thread reaches the writer. Without the fetcher it would give a part up.
        if workers.fallback.exists() {
            let started =
                crate::engine::writer::replication::fetcher::start(&writer.replication, workers.fallback.clone());
            started.map_err(|source| OpenError::Io { path: "a thread".into(), source })?;
        }
        let _ = weak.set(Arc::downgrade(&writer));
        let weak = Arc::downgrade(&writer);
        let hook = move || {
            if let Some(writer) = weak.upgrade() {
                writer.poll();
            }
        };
        let _ = workers.completions.hook.set(Box::new(hook));
        workers.finish_open();
        workers.wait_for_descriptors();
        writer.replicator().remove_old_epochs(obsolete);
        {
            let mut locks = az_files.locks.lock();
            // The lock of the last writer may still have to tell that its writes have ended.
            let kept = (!locks.is_quiet()).then_some(previous);
            locks.remove_old(number, kept);
        }
        writer.poll();
        let weak = Arc::downgrade(&writer);
        writer.reads.pages.reader.source.on_bad_copy(move || {
            if let Some(writer) = weak.upgrade() {
                writer.background.wake_now();
            }
        });
        let mine = writer.clone();
        let member_server = Arc::<MemberServer>::default();
        let surroundings = Surroundings {
            member_server: member_server.clone(),
            limits: workers.limits().clone(),
            azs: Some(azs.clone()),
        };
        let (guard, background) = WorkEnd::new();
        start_thread("quorate-bg", 512 << 10, PATIENCE, move || {
            guard.run(move || background::run(&mine, &surroundings))
        })
        .map_err(|none| OpenError::Io { path: "a thread".into(), source: none.into() })?;
        let (files, places, volume) = (az_files.clone(), azs.clone(), writer.geometry.volume);
        let _ = workers.rejoined.set(Box::new(move |slot| files.rejoined(&places, slot, volume)));
        let real = Some(RealParts { azs, workers, az_files, replacing: Mutex::new(()), listener, background });
        Ok(OpenVolume {
            writer,
            real,
            memory: None,
            closing: AtomicBool::new(false),
            member_server,
            retired: Mutex::default(),
            io,
            recovery_bytes,
            structure: Mutex::default(),
            mounted: Mutex::default(),
            queued: Mutex::default(),
            leaving: AtomicUsize::new(0),
        })
    }

    /// See [`Volume::close`](crate::Volume::close).
    pub fn close(&self, most: Duration) -> Result<(), CloseError> {
        if !self.writer.reads.is_here() {
            // The volume is the parent's.
            return Ok(());
        }
        self.leaving.fetch_add(1, Ordering::SeqCst);
        let lost = |e| CloseError::NotDurable(format!("the mount cannot commit writes that it has answered ({e})"));
        let queued = self.commit_queued().map_err(lost);
        if self.closing.swap(true, Ordering::SeqCst) {
            let is_first = *self.retired.lock() && !self.writer.reads.closed.swap(true, Ordering::SeqCst);
            if is_first {
                self.free_disks(|| ());
            }
            let is_handed_over = is_first && self.writer.is_gate_closed();
            return if is_handed_over { queued } else { Err(CloseError::Closed) };
        }
        self.close_door();
        // Nobody can commit until the close has ended, and an heir merges, frees and codes beside its commits.
        if self.member_server.has_heir() {
            self.writer.cleaner.set_free_step(None);
            self.writer.replicator().hold_coding(true);
        }
        let was_open = !self.writer.tickets.is_over();
        let is_gone = self.is_temporary() && self.writer.options.backup.is_none();
        let result = if is_gone { self.writer.close_for_good(most) } else { self.writer.close(most) };
        if let Some(azs) = self.azs() {
            let is_fenced = matches!(self.writer.tickets.ended(), Some(EndReason::Fenced(_)));
            self.writer.conditions.keep_damage(azs, was_open && !is_fenced);
        }
        let shipped = self.writer.backup.finish(most).map_err(CloseError::NotShipped);
        let is_quiet = result.is_ok() && self.writer.replicator().leaves_work();
        // A job that is under way must end before another process can open the volume.
        self.free_disks(|| self.release(is_quiet));
        queued.and(result).and(shipped)
    }

    /// Waits until no thread has a file of the volume open, so that its disks can be unmounted. A disk may hang, so
    /// this takes [`FILES_CLOSED_MAX`] at most. `release` is called once the slots' files are closed.
    fn free_disks(&self, release: impl FnOnce()) {
        if self.writer.reads.check_open().is_err() {
            self.writer.reads.base.store(None);
        }
        let Some(real) = &self.real else {
            release();
            return self.memory.iter().for_each(|memory| memory.free(&self.writer.replication));
        };
        let deadline = std::time::Instant::now() + FILES_CLOSED_MAX;
        self.writer.background.stop();
        self.writer.tickets.end(EndReason::Closed);
        let writes = self.writer.replicator().close_disk();
        self.writer.views.drop_shared();
        // Views of a writer that was replaced can be read until they are dropped.
        if self.writer.reads.check_open().is_err() || self.writer.reads.views.lock().count() == 0 {
            real.workers.close(deadline);
        }
        release();
        let removal = real.az_files.locks.lock().removal();
        for end in [writes, removal, self.member_server.end(), Some(real.background.clone())].into_iter().flatten() {
            end.wait(deadline);
        }
    }

    fn close_door(&self) {
        // Not under the lock, because a request that is under way may close the volume as well.
        let door = self.real.as_ref().and_then(|real| real.az_files.door.lock().take());
        drop(door);
    }

    /// Ends the threads, and gives up the locks. `is_quiet`: no write is in flight, and the next writer should know.
    fn release(&self, is_quiet: bool) {
        self.writer.background.stop();
        self.writer.tickets.end(EndReason::Closed);
        self.writer.replication.notify();
        self.writer.replication.deliver_events();
        if let Some(real) = &self.real {
            real.az_files.locks.lock().release(is_quiet);
            real.listener.lock().take();
        }
        self.member_server.stop();
    }

    /// See [`Volume::hand_over`](crate::Volume::hand_over).
    pub fn hand_over(&self, to: Option<u32>, most: Duration) -> Result<u64, HandOverError> {
        self.writer.check_open()?;
        self.leaving.fetch_add(1, Ordering::SeqCst);
        let result = self.hand_over_with_queued(to, most);
        self.leaving.fetch_sub(1, Ordering::SeqCst);
        result
    }

    fn hand_over_with_queued(&self, to: Option<u32>, most: Duration) -> Result<u64, HandOverError> {
        self.commit_queued()?;
        let alone = self.retired.try_lock_for(most).ok_or(HandOverError::Late)?;
        let result = hand_over(&self.writer.core, &self.writer.replication, &self.member_server, to, most);
        drop(alone);
        self.writer.record(
            crate::health::event::Action::HandedOver,
            "",
            result.as_ref().err().map(ToString::to_string),
        );
        self.retire();
        result
    }

    /// Appends the writes that a mount has answered from its queue.
    pub fn commit_queued(&self) -> Result<(), WriteError> {
        let commit = self.writer.reads.is_here().then(|| self.queued.lock().clone());
        commit.flatten().map_or(Ok(()), |commit| commit())
    }

    /// Makes way for the next writer, if this one has ended. Its views can still be read.
    pub fn retire(&self) {
        let mut retired = self.retired.lock();
        if self.writer.tickets.is_over() && !self.closing.swap(true, Ordering::SeqCst) {
            *retired = true;
            drop(retired);
            self.close_door();
            self.writer.replicator().close_disk();
            self.release(false);
        }
    }

    /// All conditions that hold now.
    pub fn conditions(&self) -> Vec<Condition> {
        self.writer.conditions.check(&self.surroundings())
    }

    fn surroundings(&self) -> Surroundings {
        let limits = self.real.as_ref().map(|real| real.workers.limits().clone()).unwrap_or_default();
        Surroundings { member_server: self.member_server.clone(), limits, azs: self.azs().cloned() }
    }

    pub fn health(&self) -> Health {
        let writer = &self.writer;
        if !writer.reads.is_here() {
            return Health::in_forked_child(writer.geometry.volume, writer.epoch);
        }
        // It is no open view once its readers have ended.
        writer.views.drop_shared();
        let tail = writer.log_buffer.tail();
        let (log_bytes, log_bytes_max) = writer.replication.log_bytes(tail);

        let checkpointing = writer.checkpointer.is_running();
        let (space, members) = (writer.space(), self.member_server.members(writer.tickets.vdl()));
        let engine = writer.replicator();
        let slots = Slot::ALL.map(|slot| {
            let meter = self.real.as_ref().map(|real| &real.workers.dir(slot).meter);
            let meter = meter.or(self.memory.as_ref().map(|memory| &memory.slots.meters[slot.index()]));
            let count = |of: fn(&IoMeter) -> &AtomicU64| meter.map_or(0, |m| of(m).load(Ordering::Relaxed));
            SlotHealth {
                slot,
                path: self.slot_path(slot),
                away: engine.away(slot),
                fault: engine.fault(slot),
                scl: engine.quorum().cursor(slot),
                gaps: engine.quorum().gaps(slot),
                full: engine.seen_full().contains(slot),
                write_calls: count(|m| &m.writes),
                bytes_written: count(|m| &m.bytes_written),
                bytes_read: count(|m| &m.bytes_read),
                punches_refused: count(|m| &m.punches_refused),
            }
        });
        let (manifest, redo) = engine.manifest();
        let (memory_bytes, memory_bytes_max) = writer.memory();
        let sealing = report::sealing(writer.key_store(), engine.kept(), &writer.timeline.retention(), tail);
        let mut health = Health {
            conditions: Vec::new(),
            caught_up: None,
            sealing,
            members,
            commits: writer.commit_timer.times(),
            slots: slots.to_vec(),
            azs: self.real.as_ref().map(|real| az_health(&real.azs)).unwrap_or_default(),
            shared_devices: self.real.as_ref().map(|real| real.azs.shared_devices()).unwrap_or_default(),
            holder: (!writer.tickets.is_over()).then(|| Holder {
                pid: std::process::id(),
                epoch: writer.epoch,
                inherited: false,
            }),
            volume: writer.geometry.volume,
            epoch: writer.epoch,
            vcl: engine.quorum().vcl(),
            vdl: engine.quorum().vdl(),
            tail,
            manifest,
            redo,
            page_size: writer.geometry.page_size,
            block_size: writer.geometry.block_size,
            pg_size: writer.geometry.pg_size,
            io: self.io,
            durability: DURABILITY,
            memory_bytes,
            memory_bytes_max,
            log_bytes,
            log_bytes_max,
            space_waits: writer.committer.space_waits(),
            checkpointing,
            space,
            device_bytes: 0,
            cold: Default::default(),
            history: report::health(&writer.timeline.retention()),
            views: writer.reads.views.lock().count(),
            bad_copies: writer.reads.pages.reader.source.bad_copies.load(Ordering::Relaxed),
            repair: engine.repair_health(),
            recovery_bytes: self.recovery_bytes,
            rescue: None,
            limits: self.real.as_ref().map_or_else(Vec::new, |real| real.workers.limits().now()),
            ended: writer.tickets.ended().map(|e| e.to_string()),
            backup: None,
            upstream: engine.upstream(),
        };
        let kept = engine.kept().to_vec();
        // A disk may hang, so no lock is held here.
        drop(engine);
        health.backup = writer.backup.health(&kept);
        health.upstream.iter_mut().for_each(|upstream| upstream.trouble = writer.replication.fetch_trouble());
        health.conditions = self.conditions();
        health.cold = self.cold_health();
        health.device_bytes = match &self.memory {
            Some(memory) => memory.slots.files.iter().map(|files| files.bytes()).sum(),
            None => Slot::ALL.iter().map(|s| device_bytes(&self.slot_path(*s))).sum(),
        };
        health
    }
}

impl Drop for OpenVolume {
    fn drop(&mut self) {
        // The result is dropped: a caller that needs it calls `close`.
        if !*self.retired.get_mut() {
            let _ = self.close(DROP_MAX);
        } else if self.writer.reads.check_open().is_ok() {
            self.free_disks(|| ());
        }
        if !self.writer.reads.is_here() {
            // Only the copies of the locks' descriptors are closed. The rest may be locked by threads of the parent.
            let real = self.real.take();
            if let Some(mut locks) = real.as_ref().and_then(|real| real.az_files.locks.try_lock()) {
                locks.release(false);
            }
            std::mem::forget((self.writer.clone(), real));
        }
    }
}

/// A new volume's id.
pub(crate) fn new_id() -> Result<Uuid, OpenError> {
    let mut random = [0; 10];
    getrandom::fill(&mut random)
        .map_err(|e| OpenError::Io { path: "/dev/urandom".into(), source: std::io::Error::other(e.to_string()) })?;
    let millis = std::time::SystemTime::now().duration_since(std::time::UNIX_EPOCH).map_or(0, |d| d.as_millis());
    Ok(uuid::Builder::from_unix_timestamp_millis(millis as u64, &random).into_uuid())
}

/// The directories of a new volume, empty and locked for `epoch`.
pub(crate) fn new_directories(
    at: &Placement,
    options: &Options,
    epoch: u64,
    clone: bool,
) -> Result<(Azs, Locks), OpenError> {
    let mut azs = Azs::create(at, options.allow_volatile, options.allow_remote, clone)?;
    azs.file_mode = options.file_mode;
    // Another process may be making a volume there.
    if let (Some(holder), _) = locks::holder(&azs) {
        return Err(OpenError::Locked { pid: holder.pid, epoch: holder.epoch });
    }
    let (locks, _) = Locks::take(&azs, epoch, options.door, &options.address)?;
    // Another process may have made a volume since the first look, or be opening one.
    locks::give_way(&azs, epoch, 0)?;
    if !left_over::may_be_cleared(&azs.slots(), clone) {
        return Err(OpenError::NotEmpty(at.paths()[0].clone()));
    }
    left_over::clear(&azs.slots()).map_err(|(path, source)| OpenError::Io { path, source })?;
    Ok((azs, locks))
}

fn writes(
    workers: &Arc<Workers>,
    azs: &Azs,
    locks: &[RawFd],
    options: &Options,
    pg_size: u64,
) -> Result<(LogWrites, &'static str), OpenError> {
    if options.io_uring
        && azs.probes.iter().flatten().all(|probe| crate::os::ring::writes_side_by_side(probe.file_system))
        && let Ok(uring) = uring::UringWriter::new(pg_size, workers.clone(), locks)
    {
        return Ok((LogWrites::Uring(Box::new(uring)), "io_uring"));
    }
    match LogWrites::threads(workers, pg_size) {
        Ok(writes) => Ok((writes, "threads")),
        Err(source) => Err(OpenError::Io { path: "a thread".into(), source }),
    }
}

/// Earlier writers of which nothing is known yet.
struct UnknownWriters;

impl EarlierWriters for UnknownWriters {
    fn are_gone(&self) -> bool {
        false
    }

    fn have_no_writes(&self) -> bool {
        false
    }
}

/// Makes the parts of a writer from an open's result. Real disks and the simulator share this.
pub(crate) fn build(
    opened: Opened,
    dirs: [Option<Arc<dyn crate::engine::disk::SlotDir>>; SLOTS],
    disk: Box<dyn WriterDisk>,
    clock: Arc<dyn VolumeClock>,
    options: &Options,
) -> (WriterParts, Replicator) {
    let Opened { geometry, number, history, begin, took_part, superblocks, covering, recovered, sealer } = opened;
    let log_buffer = Arc::new(LogBuffer::new(geometry.seed(), number, geometry.block(), begin));
    let map = redo_map(&recovered, Lsn::MAX, Lsn::MAX);
    // Page ids that were allocated before a rewind are not allocated again, because the rewind may be undone.
    let used = recovered.changes.iter().map(|c| c.page.0 + 1).max().unwrap_or(0);
    let reader = recovered.survey.reader(dirs, &history);
    let gaps: Vec<(Slot, Gap)> = superblocks.iter().flatten().next().map(|s| s.gaps.clone()).unwrap_or_default();
    let mut writer = QuorumState::new(begin, took_part);
    for slot in Slot::ALL {
        gaps.iter().filter(|(s, _)| *s == slot).for_each(|(_, gap)| writer.mark_possible_gap(slot, *gap));
    }
    let pages = Pages::new(reader, Some(log_buffer.clone()), options.cache_bytes, map);
    let tickets = Arc::new(CommitTickets::new(begin));
    // A slot that took no part in the open gets a superblock when it rejoins.
    let Some(any) = superblocks.iter().flatten().next().cloned() else { unreachable!("four slots took part") };
    let all = Slot::ALL.map(|slot| match &superblocks[slot.index()] {
        Some(superblock) => superblock.clone(),
        None => Superblock { slot, ..any.clone() },
    });
    // A slot that was not reached may have tail files as well. And if there are possible gaps, writes of earlier
    // processes may still be in flight.
    let doubts = !any.gaps.is_empty() || !any.unchecked.is_empty();
    seeded_bug!(QuietAfterClean: doubts = false);
    let (tails, all_seen) = (recovered.survey.has_tails(), recovered.survey.ours() == SlotSet::ALL);
    // Before the first epoch there was no writer.
    let merges = number > 1 && (!recovered.clean || tails || !all_seen || doubts);
    let RecoveredState { manifest, .. } = recovered.newest();
    let mut past = recovered.newest().past();
    let age_us = past.resume(clock.wall_us());
    let freed = recovered.freed.clone();
    seeded_bug!(FreedUnnamed: freed = manifest.freed.clone());
    let kept = freed.kept(&history);
    past.retain_unnamed(&manifest.freed, &kept);
    log_buffer.set_limit(log_limit(&kept, options.extents_max()));
    let replicator = ReplicatorParts {
        quorum: writer,
        log: log_buffer.clone(),
        tickets: tickets.clone(),
        disk,
        superblocks: all,
        history,
        freed,
        epoch: number,
        covering,
    };
    let mut replicator = Replicator::new(replicator, options);
    let parts = WriterParts {
        geometry,
        epoch: number,
        options: Options { reclaim: options.reclaim && !recovered.survey.key_store.is_locked(), ..options.clone() },
        keys: KeysAtOpen::new(&recovered.survey.key_store, sealer),
        follows_clean: recovered.clean,
        log_buffer,
        reads: Arc::new(Reads::new(pages)),
        tickets,
        next_page: manifest.next_page.max(used),
        pages: manifest.pages,
        redo: recovered.named.1.max(Lsn(format::BLOCK_MIN)),
        retention: past,
        unnamed: recovered.newest().lsn != recovered.named.0,
        stamps: recovered.stamps,
        age_us,
        merge: merges.then(|| {
            let from = recovered.log_end.vcl.max(recovered.log_end.end).ceil(geometry.block());
            (from.min(begin), begin)
        }),
        clock,
        earlier: Box::new(UnknownWriters),
        #[cfg(feature = "sim")]
        driver: None,
    };
    replicator.set_drained(parts.merge.is_none());
    recovered.survey.faults().0.iter().for_each(|(slot, fault)| replicator.found_apart(*slot, fault));
    (parts, replicator)
}
