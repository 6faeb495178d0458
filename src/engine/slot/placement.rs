//! The directories of a volume: finds or makes its AZs and their slots, and checks the file systems below them.
//!
//! The files in a slot's directory, and the lock files in an AZ's, are left to other modules.

use crate::base::lsn::{SLOTS, Slot, SlotSet, format};
use crate::config::placement::{AzPaths, Placement};
use crate::engine::disk::ANSWER_MAX;
use crate::engine::disk::block_size::StorageStack;
use crate::engine::disk::disk_threads::{on_disk, on_disks};
use crate::engine::disk::file::sync_dir;
use crate::engine::disk::file_system;
use crate::engine::disk::owner::{self, Owner};
use crate::engine::disk::short_timeout::AnswerDeadline;
use crate::engine::disk::slot_disks::SlotDisks;
use crate::engine::format::file_name::is_system_entry;
use crate::engine::format::metadata::SPREAD;
use crate::engine::format::superblock;
use crate::engine::slot::fork_places::parent_of;
use crate::engine::slot::layout::{self, SlotNames};
use crate::engine::slot::left_over;
use crate::engine::slot::side::dirs::SideDirs;
use crate::engine::slot::side::record::{Assurance, MetadataSlots};
use crate::engine::slot::side::stored_backup::StoredBackup;
use crate::engine::slot::side::successor::SuccessorCheck;
use crate::error::OpenError;
use crate::health::disks::DiskLayout;
use crate::health::{AzHealth, DiskHealth, SlotHealth};
use crate::os::{self, DirectIo};
use rustix::fs::{Mode, OFlags};
use rustix::io::Errno;
use std::collections::BTreeSet;
use std::fs;
use std::io;
use std::os::unix::fs::FileTypeExt;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// The two or three AZs of a volume, checked.
#[derive(Clone, Debug)]
pub(crate) struct Azs {
    pub paths: AzPaths,
    /// The volume was given as one directory.
    pub is_single: bool,
    /// The properties of each AZ's file system; `None` for an AZ that is missing or did not answer.
    pub probes: [Option<Probe>; 3],
    /// The disks below the slots, as far as their directories have been opened.
    pub disks: Arc<SlotDisks>,
    /// Slots whose AZ did not answer in time. The rest of the open does not wait for them again.
    pub silent: SlotSet,
    /// The volume's options for file systems. They are kept to check a directory that later replaces a slot's.
    pub allow_volatile: bool,
    pub allow_remote: bool,
    /// The permission bits of new files. Any user who may read the superblocks may also read the new files.
    pub file_mode: u32,
    /// The user account that owns most of the slots' directories.
    pub owner: Owner,
    /// The backup note and the fence, as they were when the volume was opened.
    pub backup: StoredBackup,
    /// Set if these AZs were opened by a writer. Keeps that writer from overwriting a newer writer's changes to the
    /// metadata.
    pub writer: Option<Arc<SuccessorCheck>>,
}

/// The file system below a directory.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Probe {
    /// The disks below the file system; empty if they are not known.
    disks: BTreeSet<PathBuf>,
    pub file_system: &'static str,
    /// The file system's device number.
    pub device: u64,
    /// The alignment that direct I/O needs on the file system; none if the file system is volatile.
    pub direct: Option<u32>,
    /// The file system uses the page cache even for direct I/O.
    pub cached: bool,
    /// The file system's contents do not survive a restart.
    pub volatile: bool,
    /// Why the file system does not support small blocks; none if it does.
    no_small_blocks: Option<&'static str>,
    /// The unit in which the file system's drives write; 0 if it is not known.
    write_unit: u32,
}

/// The mode of a superblock's file in an AZ. Links are not followed, because they may lead to a disk that hangs.
fn superblock_mode(az: &Path) -> Option<u32> {
    let named = |directory: PathBuf, start: &'static str| {
        let all = fs::read_dir(directory).into_iter().flatten().flatten();
        all.filter(move |entry| entry.file_name().to_string_lossy().starts_with(start))
    };
    let slots = named(az.into(), "slot-").filter(|slot| slot.file_type().is_ok_and(|kind| kind.is_dir()));
    let file = slots.flat_map(|slot| named(slot.path(), "epoch-")).find_map(|file| file.metadata().ok())?;
    Some(file.mode())
}

impl Azs {
    /// Checks the directories of a new volume, and makes those of its slots. They may still hold the files of a
    /// creation that was cut short, or for a `clone` those of an unfinished clone.
    pub fn create(
        placement: &Placement,
        allow_volatile: bool,
        allow_remote: bool,
        clone: bool,
    ) -> Result<Azs, OpenError> {
        let paths = az_paths(placement)?;
        let slots = paths.slots();
        // A new volume needs all disks, so a hung one is refused before any is changed.
        let real = paths.iter().map(|az| in_time(az, |az| Ok(fs::canonicalize(az).ok())));
        check_different(&paths, &real.collect::<Result<Vec<_>, _>>()?)?;
        let left_over = left_over::may_be_cleared(&slots, clone);
        for path in placement.paths() {
            let left_over = if left_over { slots.to_vec() } else { Vec::new() };
            in_time(path, move |path| must_be_empty(path, &left_over))?;
        }
        check_disks(placement, allow_volatile, allow_remote)?;
        let first = &placement.paths()[0];
        let owner = Owner::of_new_volume(placement.paths()).map_err(io_at(first))?;
        for (az, path) in paths.iter().enumerate() {
            let slots = paths.slots_in(az);
            in_time(path, move |path| make_dir(path, owner).and_then(|()| make_slots(path, slots, owner)))?;
        }
        if placement.is_single() {
            in_time(first, |path| sync_dir(path).map_err(io_at(path)))?;
        }
        Azs::open(placement, allow_volatile, allow_remote)
    }

    /// If two AZs are writable and the third hangs or takes no new file, treats the third as missing. A full disk counts
    /// as writable, because files can be deleted there.
    #[cfg(feature = "backup")]
    pub fn without_unwritable(mut self) -> Azs {
        let is_writable = |az: &Path| {
            os::standard_streams::reserve();
            let is_refusal = |e| matches!(Errno::from_io_error(&e), Some(Errno::ROFS | Errno::IO | Errno::NOENT));
            !os::file::unnamed_in(az).is_err_and(is_refusal)
        };
        let writable = each_az(self.present(), is_writable).0.map(|answer| answer == Some(true));
        if let [az] = Vec::from_iter((0..3).filter(|az| !writable[*az]))[..] {
            self.probes[az] = None;
        }
        self
    }

    /// Makes the slots' directories in the AZs that are present, for a new fork or the copy of one.
    pub fn with_new_slots(self, file_mode: u32) -> Result<Azs, OpenError> {
        let present = || (0..3).filter(|az| self.probes[*az].is_some());
        let owner_of = |az: usize| in_time(&self.paths[az], |az| Owner::of_new_volume(&[az]).map_err(io_at(az)));
        let owners = present().map(owner_of).collect::<Result<Vec<_>, _>>()?;
        let owner = Owner::most_common(&owners).unwrap_or(self.owner);
        for az in present() {
            let slots = self.paths.slots_in(az);
            in_time(&self.paths[az], move |path| make_slots(path, slots, owner))?;
        }
        Ok(Azs { file_mode, owner, ..self })
    }

    /// Finds the directories of an existing volume. A missing AZ is left out.
    pub fn open(placement: &Placement, allow_volatile: bool, allow_remote: bool) -> Result<Azs, OpenError> {
        let mut opened = Azs::open_at(placement, allow_volatile, allow_remote);
        // A fork that is newer than a move lies only in the new layout. A volume can move twice: to two AZs, and to three.
        let mut paths = az_paths(placement)?;
        for _ in 0..2 {
            let Err(OpenError::Placement(_)) = opened else { break };
            let Some(moved) = layout::fork_after_move(&paths) else { break };
            opened = Azs::open_at(&moved.clone().into(), allow_volatile, allow_remote);
            paths = moved;
        }
        opened
    }

    fn open_at(placement: &Placement, allow_volatile: bool, allow_remote: bool) -> Result<Azs, OpenError> {
        let paths = az_paths(placement)?;
        if placement.is_single() {
            in_time(&placement.paths()[0], must_be_directory)?;
        }
        let mut probes = [const { None }; 3];
        let check = move |path: &Path| {
            layout::check_move_finished(path)?;
            must_be_directory(path)?;
            let probe = probe(path, allow_volatile, allow_remote)?;
            Ok((SlotNames::of(path), probe, superblock_mode(path), Owner::of_slots_in(path)))
        };
        let (answers, silent) = each_az(paths.all(), check);
        let names = answers.each_ref().map(|answer| Some(&answer.as_ref()?.as_ref().ok()?.0));
        check_different(&paths, &names.map(|names| names?.real.as_ref()))?;
        layout::check_count(&paths, names)?;
        let mut refused = None;
        let mut modes = Vec::new();
        let mut owners = Vec::new();
        for (found, answer) in probes.iter_mut().zip(answers) {
            match answer {
                Some(Ok((_, probe, mode, of_slots))) => {
                    owners.extend(of_slots);
                    *found = Some(probe);
                    modes.extend(mode);
                }
                // The AZ's disk is not mounted, is dead, or hangs. Its slots will report that, and the other slots may
                // be enough.
                None | Some(Err(OpenError::Missing(_))) => (),
                Some(Err(e @ OpenError::Io { .. })) => refused = refused.or(Some(e)),
                Some(Err(e)) => return Err(e),
            }
        }
        if probes.iter().all(Option::is_none) {
            // Prefer an I/O error to `NoVolume`: a volume may exist where this process cannot look.
            return Err(if let Some(refused) = refused {
                refused
            } else if placement.is_single() {
                OpenError::NoVolume(placement.paths()[0].clone())
            } else {
                OpenError::Missing(paths[0].clone())
            });
        }
        let file_mode = 0o600 | modes.into_iter().reduce(|a, b| a & b).unwrap_or(0) & 0o044;
        let owner = Owner::most_common(&owners).unwrap_or_else(Owner::this_process);
        let of_devices = probes.iter().flatten().map(|probe: &Probe| (probe.device, probe.disks.clone()));
        let disks = Arc::new(SlotDisks::new(of_devices.collect()));
        let azs = Azs {
            paths,
            is_single: placement.is_single(),
            probes,
            disks,
            silent,
            allow_volatile,
            allow_remote,
            file_mode,
            owner,
            backup: StoredBackup::default(),
            writer: None,
        };
        let copies = MetadataSlots::of(&azs).read_briefly();
        azs.disks.note_spread(copies.current.get(SPREAD).is_some());
        Ok(Azs { backup: StoredBackup::of(&copies), ..azs })
    }

    /// The AZs of a temporary volume: none is present.
    pub fn none() -> Azs {
        Azs {
            paths: Default::default(),
            is_single: false,
            probes: Default::default(),
            disks: Arc::default(),
            silent: SlotSet::NONE,
            allow_volatile: false,
            allow_remote: false,
            file_mode: 0o600,
            owner: Owner::this_process(),
            backup: StoredBackup::default(),
            writer: None,
        }
    }

    /// Removes the slots' directories again, after a volume could not be created.
    pub fn remove(&self, placement: &Placement) -> Result<(), (PathBuf, io::Error)> {
        left_over::clear(&self.slots())?;
        for slot in self.slots() {
            fs::remove_dir(&slot).map_err(|e| (slot, e))?;
        }
        if !placement.is_single() {
            return Ok(());
        }
        for az in self.paths.iter() {
            // If an earlier process was killed while it created a volume here, its lock file and control socket can
            // still exist. Remove them.
            let left =
                fs::read_dir(az).map_err(|e| (az.clone(), e))?.flatten().filter(|entry| is_left_over(entry, &[]));
            for entry in left {
                let _ = fs::remove_file(entry.path());
            }
            fs::remove_dir(az).map_err(|e| (az.clone(), e))?;
        }
        Ok(())
    }

    /// Returns a copy of these AZs in which an AZ counts as missing unless it holds one of `slots`.
    pub fn only(&self, slots: SlotSet) -> Azs {
        let mut azs = self.clone();
        for (az, probe) in azs.probes.iter_mut().enumerate() {
            if slots.and(self.paths.slots_in(az)) == SlotSet::NONE {
                *probe = None;
            }
        }
        azs
    }

    /// The path of a slot's directory.
    pub fn slot(&self, slot: Slot) -> PathBuf {
        self.paths.slot(slot)
    }

    pub fn slots(&self) -> [PathBuf; SLOTS] {
        self.paths.slots()
    }

    /// The paths of the AZs that were found.
    pub fn present(&self) -> Vec<Option<&PathBuf>> {
        self.paths.iter().zip(&self.probes).map(|(path, probe)| probe.as_ref().map(|_| path)).collect()
    }

    /// The file system below a slot's AZ, if that was found.
    pub fn probe_of(&self, slot: Slot) -> Option<&Probe> {
        self.probes[self.paths.az_of(slot)].as_ref()
    }

    /// The AZs that were found.
    pub fn side_dirs(&self) -> SideDirs {
        SideDirs::of_azs(self.present())
    }

    /// The smallest block that all devices write directly: 4 KiB or more.
    pub fn block(&self) -> u32 {
        self.probes.iter().flatten().filter_map(|p| p.direct).max().unwrap_or(4096).clamp(4096, 64 << 10)
    }

    /// The block size for a new volume. It is at least the write unit of every drive, so that a write cannot disturb
    /// the previous one.
    pub fn new_block(&self, wants_small: bool) -> u32 {
        let allows = |probe: &Option<Probe>| probe.as_ref().is_some_and(|probe| probe.no_small_blocks.is_none());
        if wants_small && self.probes[..self.paths.len()].iter().all(allows) {
            return format::SMALL_BLOCK as u32;
        }
        self.probes.iter().flatten().map(|probe| probe.write_unit).fold(self.block(), u32::max)
    }

    /// Whether the volume uses the page cache, because an AZ is on a volatile file system.
    pub fn buffered(&self) -> bool {
        self.probes.iter().flatten().any(|p| p.direct.is_none())
    }

    /// Describes a disk whose loss the volume would not survive, although it was given several directories.
    pub fn weakness(&self) -> Option<String> {
        self.disks.layout().weakness(self.disks.was_spread()).filter(|_| self.was_given_as_several())
    }

    /// Records that the volume lies on several disks, if it does. It then no longer passes for a trial on a single one.
    pub fn record_spread(&self) -> Result<(), OpenError> {
        if self.disks.was_spread() && self.was_given_as_several() {
            MetadataSlots::of(self).read_briefly().write([(SPREAD, "yes".into())], Assurance::Quorum)?;
        }
        Ok(())
    }

    fn was_given_as_several(&self) -> bool {
        // A fork is always given as several directories, so the names of its root's AZs decide.
        let mut parents = std::iter::successors(parent_of(&self.paths), parent_of);
        !self.is_single && !parents.any(|paths| paths.single().is_some())
    }

    /// Pairs of AZs that have a disk in common. They fail together, so they are one failure domain. Disks that are not
    /// known count as one.
    pub fn shared_devices(&self) -> Vec<(usize, usize)> {
        let disks = |az: usize| Some(&self.probes[az].as_ref()?.disks);
        let share = |(a, b): &(usize, usize)| disks(*a).zip(disks(*b)).map(|(a, b)| a == b || !a.is_disjoint(b));
        [(0, 1), (0, 2), (1, 2)].into_iter().filter(|pair| share(pair) == Some(true)).collect()
    }
}

/// Checks the disks below the directories that are to hold a volume. Changes nothing.
pub(crate) fn check_disks(placement: &Placement, allow_volatile: bool, allow_remote: bool) -> Result<(), OpenError> {
    let mut disks = Vec::new();
    for path in placement.paths() {
        let found = in_time(path, move |path| probe(path, allow_volatile, allow_remote))?;
        // Superblocks are written in units of `superblock::PLACE`, so direct I/O must not need a larger alignment.
        if found.direct.is_some_and(|block| block as usize > superblock::PLACE) {
            let path = path.clone();
            let kind = found.file_system;
            let why = "its disk requires blocks larger than 16 KiB; choose a disk with smaller logical blocks";
            return Err(OpenError::FileSystem { path, kind, why });
        }
        disks.push(found.disks);
    }
    let layout = DiskLayout(Slot::ALL.map(|slot| disks.get(slot.az_among(disks.len())).cloned()));
    let Some(weakness) = layout.weakness(false) else { return Ok(()) };
    // A trial with loop devices lies on one drive, too.
    let mut drives = BTreeSet::new();
    for (path, disks) in placement.paths().iter().zip(disks) {
        drives.insert(in_time(path, |_| Ok(drives_below(disks)))?);
    }
    match drives.len() {
        1 => Ok(()),
        _ => Err(OpenError::Placement(format!(
            "{weakness}: check that all disks are mounted, and specify only one directory on each disk"
        ))),
    }
}

/// Replaces each loop device by the disks that hold its image.
fn drives_below(disks: BTreeSet<PathBuf>) -> BTreeSet<PathBuf> {
    /// In a container an image's path may name another file, and lead in a circle.
    const DEPTH_MAX: usize = 4;
    let below = |disk: PathBuf| {
        let of_image = os::file_system::disks_of_image(&disk);
        if of_image.is_empty() { [disk].into() } else { of_image }
    };
    (0..DEPTH_MAX).fold(disks, |disks, _| disks.into_iter().flat_map(below).collect())
}

/// Calls `call` on the AZs' directories side by side, and waits for at most
/// [`ANSWER_MAX`]. Also returns the slots of the AZs that did not answer by then.
pub(crate) fn each_az<'a, T: Send + 'static>(
    azs: impl AsRef<[Option<&'a PathBuf>]>,
    call: impl Fn(&Path) -> T + Send + Sync + 'static,
) -> ([Option<T>; 3], SlotSet) {
    let azs = azs.as_ref();
    let paths = Vec::from_iter(azs.iter().map(|az| az.cloned().unwrap_or_default()));
    let mut answers = on_disks(azs, AnswerDeadline::new(2), move |az| call(&paths[az]), |_| true);
    let is_silent = |az: usize| azs[az].is_some() && answers[az].is_none();
    let silent = Slot::ALL.into_iter().filter(|slot| is_silent(slot.az_among(azs.len()))).collect();
    (std::array::from_fn(|az| answers.get_mut(az)?.take()), silent)
}

/// Calls `call` on a directory, and waits for at most [`ANSWER_MAX`].
pub(crate) fn in_time<T: Send + 'static>(
    directory: &Path,
    call: impl FnOnce(&Path) -> Result<T, OpenError> + Send + 'static,
) -> Result<T, OpenError> {
    let own = directory.to_path_buf();
    on_disk(directory, ANSWER_MAX, move || Ok(call(&own))).map_err(io_at(directory))?
}

/// Looks at a path on a disk that may hang. None if the disk does not answer within 5 s, or is known to hang.
#[cfg(feature = "cli")]
pub fn ask_disk<T: Send + 'static>(path: &Path, call: impl FnOnce(&Path) -> T + Send + 'static) -> Option<T> {
    in_time(path, |path| Ok(call(path))).ok()
}

/// Examines the file system and the disks below a directory. Refuses volatile and remote file systems unless they are
/// allowed.
pub(crate) fn probe(path: &Path, allow_volatile: bool, allow_remote: bool) -> Result<Probe, OpenError> {
    let sys = |e: Errno| OpenError::Io { path: path.to_path_buf(), source: e.into() };
    let dir =
        rustix::fs::open(path, OFlags::RDONLY | OFlags::DIRECTORY | OFlags::CLOEXEC, Mode::empty()).map_err(sys)?;
    let kind = os::file_system::name(&dir).map_err(sys)?;
    let refuse = |kind, why| Err(OpenError::FileSystem { path: path.to_path_buf(), kind, why });
    let volatile = file_system::is_volatile(kind);
    if volatile && !allow_volatile {
        return refuse(
            kind,
            "its contents do not survive a restart; allow it with `--allow-volatile` or `Options::allow_volatile`",
        );
    }
    if file_system::needs_permission(kind) && !allow_remote {
        return refuse(
            kind,
            "write-through, exclusive creation and locks are not known to work there; use a local file system. Only a \
             program can allow it, with `Options::allow_remote`",
        );
    }
    // The test for direct I/O fails where no file can be created, as on read-only media. Ignore that failure, because
    // nothing will be written there.
    let direct_io = direct_io_below(path).unwrap_or(DirectIo::Unknown);
    let block = if let DirectIo::Aligned(block) = direct_io { block } else { format::BLOCK_MIN as u32 };
    let disks = os::file_system::disks(&dir).map_err(sys)?;
    let cached = direct_io == DirectIo::Cached;
    let direct = (!volatile).then_some(block);
    let stack = StorageStack::below(&dir, direct_io);
    let no_small_blocks = stack.check_small_blocks().err();
    let write_unit = stack.write_unit();
    let device = fs::File::from(dir).metadata().map_err(io_at(path))?.dev();
    Ok(Probe { disks, file_system: kind, device, direct, cached, volatile, no_small_blocks, write_unit })
}

/// How direct I/O works in an AZ. Probes an existing file of a slot if possible, because a reader may be unable to
/// create one.
fn direct_io_below(path: &Path) -> io::Result<DirectIo> {
    let files = Slot::ALL.iter().filter_map(|s| fs::read_dir(path.join(format!("slot-{s}"))).ok()).flatten();
    let own = files.flatten().filter(|entry| !is_system_entry(entry.file_name()));
    let file = own.map(|entry| entry.path()).find(|path| path.is_file());
    match file.map(|file| rustix::fs::open(file, os::file::TO_INSPECT | OFlags::CLOEXEC, Mode::empty())) {
        Some(Ok(file)) => Ok(os::file_system::direct_io(file)),
        _ => os::file_system::direct_io_in(path),
    }
}

/// The AZs' paths: the two or three that were given, or three below the single one. They are absolute, because the
/// process may change its working directory while the volume is open.
pub(crate) fn az_paths(placement: &Placement) -> Result<AzPaths, OpenError> {
    let count = placement.paths().len();
    if !(1..=3).contains(&count) {
        return Err(OpenError::Placement(format!(
            "{count} directories were given: specify one to try out a volume, or two or three on separate disks"
        )));
    }
    let absolute = |path: &PathBuf| std::path::absolute(path).map_err(io_at(path));
    let paths = Placement::new(placement.paths().iter().map(absolute).collect::<Result<Vec<_>, _>>()?).azs();
    check_different(&paths, &paths.all())?;
    Ok(paths)
}

/// Refuses AZs of which two are the same. `real` has their resolved paths, as far as they are known.
fn check_different<P: PartialEq>(azs: &AzPaths, real: &[Option<P>]) -> Result<(), OpenError> {
    let is_repeated = |az: &usize| real[*az].is_some() && real[az + 1..].contains(&real[*az]);
    let Some(path) = (0..azs.len()).find(is_repeated).map(|az| azs[az].display()) else { return Ok(()) };
    Err(OpenError::Placement(format!("{path} is given twice: specify different directories")))
}

fn must_be_directory(path: &Path) -> Result<(), OpenError> {
    let meta = fs::metadata(path).map_err(io_at(path))?;
    if meta.is_dir() { Ok(()) } else { Err(OpenError::NotADirectory(path.to_path_buf())) }
}

/// Fails unless a directory is empty, apart from leftovers. Files in the slot directories `left_over` are ignored.
fn must_be_empty(path: &Path, left_over: &[PathBuf]) -> Result<(), OpenError> {
    must_be_directory(path)?;
    for entry in fs::read_dir(path).map_err(io_at(path))? {
        let entry = entry.map_err(io_at(path))?;
        if !is_system_entry(entry.file_name()) && !is_left_over(&entry, left_over) {
            return Err(OpenError::NotEmpty(path.to_path_buf()));
        }
    }
    Ok(())
}

/// Whether this directory entry is a leftover from an interrupted creation of a volume. Leftovers are AZ and slot
/// directories that hold no slot files, and lock files. A lock file counts even if a process still
/// holds it, because the new creation then fails to take the lock.
fn is_left_over(entry: &fs::DirEntry, left_over: &[PathBuf]) -> bool {
    let name = entry.file_name();
    let kind = entry.file_type();
    let named = |with: &str| name.to_str().is_some_and(|name| name.starts_with(with));
    match kind {
        Ok(kind) if kind.is_file() || kind.is_socket() => named("lock-"),
        Ok(_) if std::path::absolute(entry.path()).is_ok_and(|dir| left_over.contains(&dir)) => true,
        Ok(kind) if kind.is_dir() && (named("az-") || named("slot-")) => {
            let is_harmless =
                |inner: fs::DirEntry| is_system_entry(inner.file_name()) || is_left_over(&inner, left_over);
            fs::read_dir(entry.path()).is_ok_and(|mut all| all.all(|inner| inner.is_ok_and(is_harmless)))
        }
        _ => false,
    }
}

/// Durably makes the directories of an AZ's slots.
fn make_slots(path: &Path, slots: SlotSet, owner: Owner) -> Result<(), OpenError> {
    for slot in slots.iter() {
        make_dir(&path.join(format!("slot-{slot}")), owner)?;
    }
    sync_dir(path).map_err(io_at(path))
}

/// Makes a directory of a new volume. The user, or a creation that was cut short, may have made it already.
fn make_dir(path: &Path, owner: Owner) -> Result<(), OpenError> {
    if path.symlink_metadata().is_err() {
        match owner.make_dir(path) {
            Err(e) if e.kind() == io::ErrorKind::AlreadyExists => (),
            made => return made.map_err(io_at(path)),
        }
    }
    must_be_directory(path)?;
    let stat = rustix::fs::stat(path).map_err(|e| io_at(path)(e.into()))?;
    // Do not change the owner of a directory that is reached through a symbolic link. Such a directory is refused
    // later, when the slot is first written.
    if owner::is_root() && !owner.can_write(&stat) && !path.is_symlink() {
        owner.take_directory(path).map_err(io_at(path))?;
    }
    Ok(())
}

pub(crate) fn io_at(path: &Path) -> impl FnOnce(io::Error) -> OpenError + '_ {
    move |source| match source.kind() {
        io::ErrorKind::NotFound => OpenError::Missing(path.to_path_buf()),
        io::ErrorKind::NotADirectory => OpenError::NotADirectory(path.to_path_buf()),
        io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded => OpenError::OutOfSpace(path.to_path_buf()),
        _ => OpenError::Io { path: path.to_path_buf(), source },
    }
}

/// The AZs as [`Health`](crate::Health) reports them.
pub(crate) fn az_health(azs: &Azs) -> Vec<AzHealth> {
    let health = |(az, probe): (usize, &Option<Probe>)| AzHealth {
        path: azs.paths[az].clone(),
        slots: azs.paths.slots_in(az).iter().collect(),
        present: probe.is_some(),
        file_system: probe.as_ref().map_or("", |p| p.file_system),
        is_disk_unknown: probe.as_ref().is_some_and(|p| p.disks.is_empty()),
        direct_io: probe.as_ref().is_some_and(|p| p.direct.is_some() && !p.cached),
        volatile: probe.as_ref().is_some_and(|p| p.volatile),
        small_sectors: probe.as_ref().is_some_and(|p| p.no_small_blocks.is_none()),
        no_small_blocks: probe.as_ref().and_then(|p| p.no_small_blocks),
    };
    (0..azs.paths.len()).zip(&azs.probes).map(health).collect()
}

/// The disks as [`Health`](crate::Health) reports them.
pub(crate) fn disk_health(azs: &Azs, slots: &[SlotHealth]) -> Vec<DiskHealth> {
    let mut disks = azs.disks.layout().disks(|slot| slots[slot.index()].is_whole());
    for disk in &mut disks {
        disk.faults = disk.slots.iter().map(|slot| slots[slot.index()].faults).sum();
    }
    disks
}

/// Makes an error about the whole volume name the directory that the user gave, and not an AZ that was derived from it.
pub(crate) fn with_path(e: OpenError, azs: &Azs) -> OpenError {
    let path = || azs.paths.single().unwrap_or(&azs.paths[0]).to_path_buf();
    match e {
        OpenError::NoVolume(_) => OpenError::NoVolume(path()),
        OpenError::UnfinishedClone(_) => OpenError::UnfinishedClone(path()),
        other => other,
    }
}
