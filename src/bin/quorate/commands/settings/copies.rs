//! Reads and writes the six copies of the settings: a file in each slot's directory.
//!
//! A change locks four directories at least, so two changes exclude each other. It writes a new file in each, and
//! renames the files only once four are durable. So a full disk changes nothing, and a crash leaves the old settings or
//! the new ones.

use super::Settings;
use super::record::{self, RECORD_BYTES_MAX, SettingsCopy, SettingsRecord, WRITTEN_MIN};
use crate::cli_error::CliError;
use crate::context::{Context, warn};
use crate::disk_jobs::side_by_side;
use crate::input::misnamed;
use crate::input::volume_path::VolumePath;
use crate::secrets;
use quorate::{Health, Volume};
use rustix::fs::{AtFlags, Mode, OFlags};
use rustix::io::Errno;
use std::fs::File;
use std::io::{self, Read, Write};
use std::os::unix::fs::MetadataExt;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, Instant, SystemTime};

pub const FILE: &str = "settings";
const NEW_FILE: &str = "settings.new";
/// The longest wait for another change.
const LOCK_MAX: Duration = Duration::from_secs(10);

/// The volume's settings.
pub fn read(ctx: &Context, path: &VolumePath) -> Result<Settings, CliError> {
    let copies = look(path);
    let copy = match record::agreed(&copies) {
        Some(copy) => copy.clone(),
        None => {
            // A volume with diverged histories cannot be opened, and has settings all the same.
            let health = health(ctx, path);
            match record::newest(&copies, health.as_ref().ok().map(|health| health.volume)) {
                SettingsCopy::Away => health.map(|_| SettingsCopy::Away)?,
                copy => copy,
            }
        }
    };
    Ok(usable(path, copy)?.map(|record| record.settings).unwrap_or_default())
}

/// Changes the settings durably, and returns the new ones. Slots that have the result already are not written.
pub fn change(
    ctx: &Context,
    path: &VolumePath,
    edit: impl FnOnce(&mut Settings) -> Result<(), CliError>,
) -> Result<Settings, CliError> {
    let health = health(ctx, path)?;
    let slots = lock(path, &health)?;
    let copies = look(path);
    let old = usable(path, record::newest(&copies, Some(health.volume)))?;
    let mut settings = old.as_ref().map(|old| old.settings.clone()).unwrap_or_default();
    edit(&mut settings)?;
    let record = match old {
        None if settings == Settings::default() => return Ok(settings),
        Some(old) if old.settings == settings => old,
        _ => {
            // The clock puts this change behind one that a crash has left only on a disk that is away now.
            let now = SystemTime::UNIX_EPOCH.elapsed().map_or(0, |time| time.as_micros() as u64);
            let version = old.map_or(0, |old| old.version).saturating_add(1).max(now);
            SettingsRecord { volume: health.volume, version, settings }
        }
    };
    let (done, left): (Vec<_>, Vec<_>) =
        slots.into_iter().partition(|slot| copies[slot.number].record() == Some(&record));
    let needed = WRITTEN_MIN.saturating_sub(done.len());
    let failed = |outcome: &str, why: String| failure(path, format!("the settings {outcome}: {why}"));
    let undecodable = || failed("are not changed", "they could not be decoded again; please report this bug".into());
    let text: Arc<str> = record.encode().ok_or_else(undecodable)?.into();
    let staged = enough(left, needed, move |slot| slot.stage(&text).map(|()| slot));
    let staged = staged.map_err(|why| failed("are not changed", why))?;
    enough(staged, needed, LockedSlot::publish).map_err(|why| failed("may or may not be changed", why))?;
    Ok(record.settings)
}

/// Whether a slot in reach has a file of settings, good or not.
pub fn may_exist(path: &VolumePath) -> bool {
    look(path).iter().any(|copy| !matches!(copy, SettingsCopy::Away | SettingsCopy::Absent))
}

/// Whether a slot in reach lacks settings that another has.
pub fn is_uneven(path: &VolumePath) -> bool {
    let copies = look(path);
    record::agreed(&copies).is_none() && copies.iter().any(|copy| copy.record().is_some())
}

/// The number of good slots without settings, if another slot has some.
pub fn lacking(path: &VolumePath, health: &Health) -> usize {
    let copies = look(path);
    let has_some = copies.iter().filter_map(SettingsCopy::record).any(|record| record.volume == health.volume);
    let lacks = |number: usize| matches!(copies[number], SettingsCopy::Absent | SettingsCopy::Damaged);
    good_slots(path, health).iter().filter(|(number, _)| has_some && lacks(*number)).count()
}

/// Gives the settings to slots that lack them, because they are new or were away. Their directories get the keys for TLS.
pub fn mend(ctx: &Context, path: &VolumePath) {
    if !is_uneven(path) {
        return;
    }
    secrets::copy(path.0.paths(), path.0.paths(), secrets::TLS_KEYS).unwrap_or_else(warn);
    // Other messages tell of a volume that cannot be written.
    let is_writable = health(ctx, path).is_ok_and(|health| good_slots(path, &health).len() >= WRITTEN_MIN);
    if is_writable && let Err(e) = change(ctx, path, |_| Ok(())) {
        warn(format!("a slot lacks the newest settings: {}", e.message));
    }
}

/// The state of the volume, read without a key.
pub fn health(ctx: &Context, path: &VolumePath) -> Result<Health, CliError> {
    let options = ctx.options.clone().keys(None).caretaker(true);
    Ok(Volume::open_read_only(path.0.clone(), &options).map_err(|e| misnamed::explain(path, e))?.health())
}

fn failure(path: &VolumePath, text: String) -> CliError {
    CliError::new(format!("{}: {text}", path.to_argument().display()))
}

fn usable(path: &VolumePath, copy: SettingsCopy) -> Result<Option<SettingsRecord>, CliError> {
    let why = match copy {
        SettingsCopy::Good(record) => return Ok(Some(record)),
        SettingsCopy::Absent => return Ok(None),
        SettingsCopy::Away => "too few slots answer; `quorate info` shows each",
        SettingsCopy::Damaged => {
            "their files are damaged, or closed to this user; if they are damaged, delete the file `settings` in each \
             slot's directory, and set them again with `quorate settings`"
        }
    };
    Err(failure(path, format!("the settings cannot be read: {why}")))
}

fn look(path: &VolumePath) -> Vec<SettingsCopy> {
    let answers = side_by_side(path.slots().into(), WRITTEN_MIN, |slot| {
        let directory = File::open(slot)?;
        let flags = OFlags::RDONLY | OFlags::NOFOLLOW | OFlags::NONBLOCK | OFlags::CLOEXEC;
        let file = match rustix::fs::openat(directory, FILE, flags, Mode::empty()) {
            Ok(file) => File::from(file),
            Err(Errno::NOENT) => return Ok(SettingsCopy::Absent),
            Err(Errno::ACCESS | Errno::LOOP) => return Ok(SettingsCopy::Damaged),
            Err(e) => return Err(e.into()),
        };
        let mut bytes = Vec::new();
        let record = file.take(RECORD_BYTES_MAX as u64).read_to_end(&mut bytes).map(|_| SettingsRecord::decode(&bytes));
        Ok(record.ok().flatten().map_or(SettingsCopy::Damaged, SettingsCopy::Good))
    });
    answers.into_iter().map(|answer| answer.unwrap_or(SettingsCopy::Away)).collect()
}

/// The numbers and directories of the slots that are known to be this volume's.
fn good_slots(path: &VolumePath, health: &Health) -> Vec<(usize, PathBuf)> {
    let is_good = |number: usize| health.slots.get(number).is_some_and(|slot| slot.fault.is_none());
    path.slots().into_iter().enumerate().filter(|(number, _)| is_good(*number)).collect()
}

/// A slot's directory, with the lock for a change. A write that hangs keeps the lock, so no later one overtakes it.
struct LockedSlot {
    number: usize,
    directory: File,
}

fn lock(path: &VolumePath, health: &Health) -> Result<Vec<LockedSlot>, CliError> {
    let slots = good_slots(path, health);
    if slots.len() < WRITTEN_MIN {
        let why = "the settings are not changed: fewer than four slots can be used; bring a missing disk back";
        return Err(failure(path, why.into()));
    }
    let begun = Instant::now();
    loop {
        let locked = enough(slots.clone(), WRITTEN_MIN, |(number, place)| {
            let directory = File::open(place)?;
            directory.try_lock()?;
            Ok(LockedSlot { number, directory })
        });
        match locked {
            Ok(slots) => return Ok(slots),
            Err(why) if begun.elapsed() >= LOCK_MAX => {
                return Err(failure(path, format!("the settings cannot be locked, so another change may hang: {why}")));
            }
            // Two that have three locks each must not try again at the same time.
            Err(_) => std::thread::sleep(Duration::from_millis(u64::from(5 + begun.elapsed().subsec_nanos() % 31))),
        }
    }
}

impl LockedSlot {
    fn stage(&self, text: &str) -> io::Result<()> {
        match rustix::fs::unlinkat(&self.directory, NEW_FILE, AtFlags::empty()) {
            Ok(()) | Err(Errno::NOENT) => (),
            Err(e) => return Err(e.into()),
        }
        let flags = OFlags::WRONLY | OFlags::CREATE | OFlags::EXCL | OFlags::CLOEXEC;
        let mut file = File::from(rustix::fs::openat(&self.directory, NEW_FILE, flags, Mode::from(0o644))?);
        // Whoever can enter the directory may read the file, whatever the umask of the last change was.
        rustix::fs::fchmod(&file, Mode::from(0o644))?;
        if rustix::process::geteuid().is_root() {
            let directory = self.directory.metadata()?;
            match std::os::unix::fs::fchown(&file, Some(directory.uid()), Some(directory.gid())) {
                // The root of a container may lack this right. The owner can read and replace the file all the same.
                Err(e) if matches!(Errno::from_io_error(&e), Some(Errno::PERM | Errno::INVAL)) => (),
                given => given?,
            }
        }
        file.write_all(text.as_bytes())?;
        file.sync_all()
    }

    fn publish(self) -> io::Result<LockedSlot> {
        rustix::fs::renameat(&self.directory, NEW_FILE, &self.directory, FILE)?;
        self.directory.sync_all()?;
        Ok(self)
    }
}

/// The results of the jobs that have succeeded, if they are as many as `needed`. Otherwise an error's text.
fn enough<I: Send + 'static, T: Send + 'static>(
    inputs: Vec<I>,
    needed: usize,
    job: impl Fn(I) -> io::Result<T> + Clone + Send + 'static,
) -> Result<Vec<T>, String> {
    let (done, failed): (Vec<_>, Vec<_>) = side_by_side(inputs, needed, job).into_iter().partition(Result::is_ok);
    match failed.into_iter().find_map(Result::err) {
        Some(e) if done.len() < needed => Err(format!("{e}; `quorate info` shows each slot")),
        _ => Ok(done.into_iter().flatten().collect()),
    }
}
