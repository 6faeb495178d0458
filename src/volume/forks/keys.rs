//! Propagates a key change or a re-encryption from a volume to its named forks. A key change has three steps:
//!
//! | step | if the process is killed |
//! |---|---|
//! | forks with their own data key get the root's | the old keys open the root and all forks |
//! | the root gets the new keys | whichever keys open the root also open all forks |
//! | each fork gets the new data key | as above. A missed fork has a condition until its next writer takes the key |

use crate::base::clock;
use crate::config::keys::Keys;
use crate::config::options::Options;
use crate::config::placement::Placement;
use crate::engine::reader::open_without_parent;
use crate::engine::recovery::read_keys;
use crate::engine::seal::family::ForkKey;
use crate::engine::slot::lock_files::{self, WriterLocks};
use crate::engine::slot::placement::Azs;
use crate::engine::slot::side::backup_lock::is_backup_running;
use crate::engine::slot::side::stored_backup;
use crate::engine::writer::past::timeline::PagePause;
use crate::error::{AskError, ErrorKind, ForkError, ForksLeft, HistoryError, KeyError, OpenError};
use crate::health::Health;
use crate::health::condition::{Condition, ConditionKind};
use crate::volume::Volume;
use crate::volume::any_writer::AnyWriter;
use crate::volume::family;
use crate::volume::forks::parent::ParentHandle;
use crate::volume::reader::Reader;
use crate::volume::secrets;
use std::time::{Duration, Instant};

/// The maximum number of passes over the forks in one key change. Each pass finds the forks that were created or
/// removed during the previous one.
const WALKS_MAX: usize = 3;
/// The minimum time to re-encrypt a fork that is opened just for that, because closing it discards unfinished work.
const RESEAL_MIN: Duration = Duration::from_secs(10);
/// The longest wait for a running backup before a volume gets its first key. It is above the default RPO.
pub(crate) const BACKUP_WAIT_MAX: Duration = Duration::from_secs(15);
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// The named forks of a volume, including forks of forks.
#[derive(Clone, Debug)]
pub(crate) struct ForksOf {
    at: Placement,
    /// The options for opening the forks, without keys.
    options: Options,
}

impl ForksOf {
    pub fn new(azs: &Azs) -> ForksOf {
        let options =
            Options { allow_volatile: azs.allow_volatile, allow_remote: azs.allow_remote, ..Options::default() };
        ForksOf { at: Placement::from(azs.paths.clone()), options }
    }

    /// Ensures that each fork can take part in a change of the volume's keys. `present` has the current keys, and is
    /// `None` for an unencrypted volume. The backup of its forks then gets `timeout` to catch up.
    pub fn prepare_rekey(&self, present: Option<Keys>, timeout: Duration) -> Result<(), KeyError> {
        let options = self.options.clone().keys(present);
        let deadline = clock::now() + timeout;
        let failures = family::on_forks(&self.at, &options, |fork| {
            Volume::end_lingering(fork, &options);
            if let Some(writer) = self.keyless_reader(fork)?.running_writer() {
                match writer.members() {
                    Err(e) if writer.refuses_requests() || is_lasting(&e) => return Err(e.into()),
                    // Ignore other errors: if the fork's writer is closing, the key change goes to its next writer.
                    _ => (),
                }
            }
            if options.keys.is_none() {
                self.await_backup(fork, deadline)?;
            } else if matches!(key_of(fork, &self.at)?, ForkKey::Own { .. }) {
                give_key_of_root(fork, &options)?;
            }
            Ok(())
        });
        first_failure(failures)
    }

    /// Waits until the backup, if it includes the fork, has all of its log. The root's first key locks out a backup that runs
    /// without it, so the fork may commit nothing more until it has the key too.
    fn await_backup(&self, fork: &Placement, deadline: Instant) -> Result<(), OpenError> {
        loop {
            let reader = self.keyless_reader(fork)?;
            let health = reader.health_of_log();
            let Some(backup) = health.backup else { return Ok(()) };
            let why = if health.holder.is_some() {
                "it is open for writing, so its backup would miss its last unencrypted commits: close it first"
            } else if reader.unsettled().is_some() {
                "its backup cannot have its last commits until it has been opened for writing"
            } else if backup.bytes_left == 0 {
                return Ok(());
            } else if clock::now() >= deadline {
                return Err(KeyError::Unshipped { bucket: backup.bucket }.into());
            } else {
                clock::sleep(POLL_INTERVAL);
                continue;
            };
            return Err(OpenError::of_kind(ErrorKind::Unavailable, why));
        }
    }

    /// Keeps the forks in the backup closed until the result is dropped. Fails unless the backup has all of their log.
    fn lock_shipped(&self) -> Result<Vec<WriterLocks>, KeyError> {
        let mut locks = Vec::new();
        let failures = family::on_forks(&self.at, &self.options, |fork| {
            let before = self.keyless_reader(fork)?;
            let (Some(azs), health @ Health { backup: Some(_), .. }) = (before.inner.azs(), before.health_of_log())
            else {
                return Ok(());
            };
            self.await_backup(fork, clock::now())?;
            locks.push(WriterLocks::take(azs, health.epoch, false, "")?.0);
            lock_files::give_way(azs, health.epoch, 0)?;
            match self.keyless_reader(fork)?.health_of_log().epoch {
                epoch if epoch == health.epoch => Ok(()),
                epoch => Err(OpenError::Outbid { epoch }.into()),
            }
        });
        first_failure(failures).map(|()| locks)
    }

    /// Gives each fork the data key that the volume received in its change to `keys`.
    pub fn finish_rekey(&self, keys: &Keys) -> Result<(), ForksLeft> {
        let options = self.options.clone().keys(keys.clone());
        let mut failures = Vec::new();
        for _ in 0..WALKS_MAX {
            let mut has_changed = false;
            let has_failed_before = !failures.is_empty();
            failures = family::on_forks(&self.at, &options, |fork| {
                Volume::end_lingering(fork, &options);
                if key_of(fork, &self.at)? != ForkKey::Present {
                    give_key_of_root(fork, &options)?;
                    has_changed = true;
                }
                Ok(())
            });
            if !has_changed && (failures.is_empty() || has_failed_before) {
                break;
            }
        }
        ForksLeft::unless_empty(
            "the new keys are set and open all forks, but some forks still write with their previous encryption",
            failures,
        )
    }

    /// Re-encrypts the forks one after the other. Returns whether all of them finished within `timeout`.
    pub fn reseal(&self, keys: Option<Keys>, timeout: Duration) -> Result<bool, ForksLeft> {
        let options = self.options.clone().keys(keys);
        let begun = clock::now();
        let mut is_done = true;
        let failures = family::on_forks(&self.at, &options, |fork| {
            Volume::end_lingering(fork, &options);
            is_done = is_done && self.reseal_one(fork, &options, timeout.saturating_sub(clock::since(begun)))?;
            Ok(())
        });
        ForksLeft::unless_empty("the volume was re-encrypted, but not all of its forks were", failures)?;
        Ok(is_done)
    }

    fn reseal_one(&self, fork: &Placement, options: &Options, timeout: Duration) -> Result<bool, ForkError> {
        let reader = self.keyless_reader(fork)?;
        reader.take_keys_of_parent(options)?;
        let Some(writer) = reader.running_writer() else {
            let volume = Volume::open(fork.clone(), options)?;
            let is_done = volume.reseal_own(timeout.max(RESEAL_MIN))?;
            volume.close()?;
            return Ok(is_done);
        };
        let begun = clock::now();
        loop {
            let is_done = writer.reseal_own(timeout)?;
            if is_done || clock::since(begun) >= timeout {
                return Ok(is_done);
            }
        }
    }

    fn keyless_reader(&self, fork: &Placement) -> Result<Reader, OpenError> {
        Ok(Reader { inner: open_without_parent(fork, &self.options.clone().caretaker(true))? })
    }
}

fn first_failure(failures: Vec<(String, ForkError)>) -> Result<(), KeyError> {
    failures.into_iter().next().map_or(Ok(()), |(name, e)| Err(KeyError::Fork { name, why: e.to_string() }))
}

/// Whether a request's error would also occur on a retry.
fn is_lasting(e: &AskError) -> bool {
    match e {
        AskError::Io { source, .. } => source.kind() == std::io::ErrorKind::PermissionDenied,
        _ => matches!(e, AskError::Stopped { .. }),
    }
}

/// Compares a fork's data key with the root volume's data key. The fork's keys are read first, so that they cannot be
/// newer than the keys that are read from the root.
fn key_of(fork: &Placement, root: &Placement) -> Result<ForkKey, OpenError> {
    Ok(ForkKey::of(read_keys::list_at(fork)?.as_ref(), read_keys::list_at(root)?.as_ref()))
}

/// Makes the fork's writer adopt the root's newest data key.
fn give_key_of_root(fork: &Placement, options: &Options) -> Result<(), ForkError> {
    let reader = Volume::open_read_only(fork.clone(), options)?;
    let root = reader.inner.view().reads().root_keyring().ok_or(OpenError::Key(KeyError::NotSealed))?;
    // The root's keys may have changed since `reader` was opened. Sending the old keys cannot undo that change: the
    // fork's writer refuses the request if the fork's keys have changed since then.
    ParentHandle::Reader(&reader, options).with_writer(|writer| match writer {
        AnyWriter::Here(volume) => {
            volume.handle.copy_fork_list();
            volume.handle.writer.keys.take_key_of_root()?;
            Ok(secrets::renew(&volume.handle)?)
        }
        AnyWriter::Elsewhere { writer, .. } => {
            Ok(writer.set_keyring(&root.of_fork(reader.inner.geometry().log, options.keys.as_ref()))?)
        }
    })
}

/// Returns a condition if a fork's keys differ from the root volume's keys. Returns none if either volume cannot be
/// read, because other conditions report that.
pub(in crate::volume) fn condition(fork: &Placement, root: &Placement) -> Option<Condition> {
    let cause = match key_of(fork, root).ok().filter(|key| !key.is_as_root())? {
        ForkKey::Own { .. } => {
            format!("the fork opens only with the keys {:?}", read_keys::list_at(fork).ok()??.usable_ids())
        }
        _ => "a key change is unfinished, so the fork is still unencrypted or uses a former key".into(),
    };
    Some(Condition::new(ConditionKind::ForkKeysDiffer, cause))
}

impl Reader {
    /// If this volume is a named fork that has missed a key change of its root volume, applies that change now. Returns
    /// whether it did so.
    #[doc(hidden)]
    pub fn take_keys_of_parent(&self, options: &Options) -> Result<bool, ForkError> {
        let Some(azs) = self.inner.azs() else { return Ok(false) };
        if !self.is_fork() {
            return Ok(false);
        }
        let root = read_keys::of_root(&azs.paths, None)?.list();
        if ForkKey::of(self.inner.key_store().list().as_ref(), root.as_ref()).is_as_root() {
            return Ok(false);
        }
        give_key_of_root(&Placement::from(azs.paths.clone()), options)?;
        Ok(true)
    }
}

impl ParentHandle<'_> {
    /// Calls `make`, which builds a new fork, with this parent. If the parent is itself a fork that has missed a key
    /// change, that change is applied first. Otherwise the parent's next writer would apply it, and change the keys
    /// that the new fork was given.
    pub fn with_present_keys<R>(
        self,
        make: impl FnOnce(ParentHandle<'_>) -> Result<R, ForkError>,
    ) -> Result<R, ForkError> {
        match self {
            ParentHandle::Reader(reader, options) if reader.take_keys_of_parent(options)? => {
                let newer = Volume::open_read_only(self.azs()?.paths.clone(), options)?;
                make(ParentHandle::Reader(&newer, options))
            }
            _ => make(self),
        }
    }
}

impl Volume {
    /// The volume's named forks. `None` if the volume neither has named forks nor is a fork.
    fn named_forks(&self) -> Option<ForksOf> {
        let azs = self.handle.azs()?;
        self.handle.writer.keys.is_in_family().then(|| ForksOf::new(azs))
    }

    /// Before a volume gets its first key, lets the backup catch up with it. Until the result is dropped, no page is
    /// appended to the volume or to the forks in the backup.
    pub(in crate::volume) fn pause_for_first_key(&self) -> Result<Option<(PagePause<'_>, Vec<WriterLocks>)>, KeyError> {
        let writer = &self.handle.writer;
        if writer.key_store().list().is_some() || writer.geometry.is_fork {
            return Ok(None);
        }
        // Without a control socket, the writer knows nothing of a backup that has begun since the open.
        let stored = || Some(stored_backup::read_note(&self.handle.azs()?.paths)?.bucket.clone());
        let Some(bucket) = writer.backup.note().map(|note| note.bucket).or_else(stored) else { return Ok(None) };
        let pause = writer.pause_until_shipped(self.backup_wait()).ok_or(KeyError::Unshipped { bucket })?;
        // A fork may have been opened or created during that wait.
        let locks = self.named_forks().map_or(Ok(Vec::new()), |forks| forks.lock_shipped())?;
        Ok(Some((pause, locks)))
    }

    /// How long the volume's first key waits for the backup. Paused commits must not reach their own timeout meanwhile.
    fn backup_wait(&self) -> Duration {
        let writer = &self.handle.writer;
        let runs = writer.backup.has_shipper() || self.handle.azs().is_some_and(is_backup_running);
        if runs { BACKUP_WAIT_MAX.min(writer.options.stall_max / 2) } else { Duration::ZERO }
    }

    pub(in crate::volume) fn rekey_family(&self, keys: &Keys) -> Result<(), HistoryError> {
        let writer = &self.handle.writer;
        writer.check_open()?;
        writer.check_keys_may_change()?;
        writer.key_store().check_key()?;
        if let Some(forks) = self.named_forks() {
            keys.ids()?;
            forks.prepare_rekey(writer.key_store().user_keys_and(keys), self.backup_wait())?;
        }
        self.handle.copy_fork_list();
        let pause = self.pause_for_first_key()?;
        writer.keys.rekey(keys)?;
        drop(pause);
        let renewed = secrets::renew(&self.handle);
        if let Some(forks) = self.named_forks() {
            forks.finish_rekey(keys)?;
        }
        renewed
    }

    pub(in crate::volume) fn reseal_family(&self, timeout: Duration) -> Result<bool, HistoryError> {
        let begun = clock::now();
        if !self.reseal_own(timeout)? {
            return Ok(false);
        }
        let keys = self.handle.writer.key_store().user_keys.lock().clone();
        let Some(forks) = self.named_forks() else { return Ok(true) };
        Ok(forks.reseal(keys, timeout.saturating_sub(clock::since(begun)))?)
    }

    /// Like [`Volume::reseal`], but without the forks.
    #[doc(hidden)]
    pub fn reseal_own(&self, timeout: Duration) -> Result<bool, HistoryError> {
        self.handle.writer.cleaner.reseal(timeout, self.handle.azs())
    }
}
