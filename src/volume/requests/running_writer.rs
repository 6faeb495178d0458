//! The writer in another process, with a method for each request.

use super::{REQUEST_WAIT_MAX, name_of};
#[cfg(doc)]
use crate::Options;
use crate::base::clock;
use crate::base::cold::Cold;
use crate::base::lsn::{Lsn, Slot};
use crate::base::states::{Backtrack, Snapshot};
use crate::config::keys::Keys;
use crate::config::placement::Placement;
use crate::engine::checkpoint::fork_pin::ForkPin;
use crate::engine::control;
use crate::engine::control::reply::{ColdProgress, UpkeepProgress};
use crate::engine::control::request::Request;
use crate::engine::seal::key_store::KeyStore;
use crate::engine::seal::keyring::Keyring;
use crate::engine::slot::lock_files;
use crate::error::{AskError, KeyError};
use crate::health::members::MemberInfo;
use crate::health::metrics::Metrics;
use crate::health::{Health, Holder};
use crate::os::process::is_stopped;
use crate::volume::Volume;
use crate::volume::forks::keys::{BACKUP_WAIT_MAX, ForksOf};
use crate::volume::history::Point;
use crate::volume::reader::Reader;
use crate::volume::status::SILENT_AFTER;
use serde::de::DeserializeOwned;
use std::io::ErrorKind;
use std::panic::AssertUnwindSafe;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

/// How long the writer may take to answer a request. A snapshot waits for a checkpoint, at most for `stall_max`.
const ANSWER_MAX: Duration = Duration::from_secs(120);
/// How long after taking its lock the writer may need to open its control socket. A request waits until then.
const OPENING_MAX: Duration = Duration::from_secs(10);
/// The pause between two checks for the writer's control socket.
const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// A handle through which another process sends requests to a volume's writer. Each method runs the [`Volume`] method
/// of the same name in the writer's process.
///
/// Requests are accepted only from root and from the user who runs the writer. If the writer runs as root, they are
/// also accepted from the volume's owner. The writer can turn requests off with [`Options::door`].
#[derive(Clone, Debug)]
pub struct RunningWriter {
    holder: Holder,
    azs: Vec<PathBuf>,
    /// This type is unwind safe because each of its values is replaced as a whole.
    volume: Arc<AssertUnwindSafe<KnownVolume>>,
}

/// The facts about the volume that a key change and a scrub need, copied from the `Reader`.
#[derive(Debug, Default)]
struct KnownVolume {
    key_store: KeyStore,
    log: uuid::Uuid,
    is_fork: bool,
    forks: Option<ForksOf>,
    /// A scrub of the forks was requested, so waiting for the repair also waits for the forks.
    scrubs_forks: AtomicBool,
    /// The volume, if this process is its writer. Requests then need no socket.
    here: Option<Volume>,
}

impl Reader {
    /// The process that has the volume open for writing. `None` if there is none.
    ///
    /// ```
    /// # use quorate::{Options, Volume};
    /// # fn main() -> Result<(), Box<dyn std::error::Error>> {
    /// # let dir = tempfile::tempdir_in(env!("CARGO_MANIFEST_DIR"))?;
    /// let volume = Volume::create(dir.path(), &Options::default())?;
    /// // In another process:
    /// let reader = Volume::open_read_only(dir.path(), &Options::default())?;
    /// let writer = reader.running_writer().ok_or("nobody writes the volume")?;
    /// writer.snapshot("before the upgrade")?;
    /// assert_eq!(volume.snapshots()[0].name, "before the upgrade");
    /// # volume.close()?;
    /// # Ok(()) }
    /// ```
    pub fn running_writer(&self) -> Option<RunningWriter> {
        let health = self.inner.health();
        let azs = health.azs.into_iter().filter(|az| az.present).map(|az| az.path).collect();
        let key_store = KeyStore::default();
        key_store.copy_keys(self.inner.key_store());
        let volume = KnownVolume {
            key_store,
            log: self.inner.geometry().log,
            is_fork: self.is_fork(),
            forks: self.inner.azs().map(ForksOf::new),
            ..KnownVolume::default()
        };
        Some(RunningWriter { holder: health.holder?, azs, volume: Arc::new(AssertUnwindSafe(volume)) })
    }
}

impl RunningWriter {
    /// Carries out the requests in this process. It cannot change the keys.
    #[cfg(feature = "cli")]
    pub(crate) fn here(volume: &Volume) -> RunningWriter {
        let holder = Holder { pid: std::process::id(), epoch: volume.handle.writer.epoch, inherited: false };
        let known = KnownVolume { here: Some(volume.clone()), scrubs_forks: true.into(), ..KnownVolume::default() };
        RunningWriter { holder, azs: Vec::new(), volume: Arc::new(AssertUnwindSafe(known)) }
    }

    /// The writer's process and epoch.
    pub fn holder(&self) -> Holder {
        self.holder
    }

    /// The writer's [`Options::address`], as recorded in its lock file.
    pub fn address(&self) -> String {
        let lock = self.azs.iter().filter_map(|az| lock_files::highest_in(az)).find(|lock| lock.0 == self.holder.epoch);
        lock.and_then(|(_, text)| text).map(|text| text.address).unwrap_or_default()
    }

    /// Whether the writer holds the lock, but will never accept a request.
    #[doc(hidden)]
    pub fn refuses_requests(&self) -> bool {
        self.holder.inherited || self.announces_no_socket()
    }

    /// Whether the writer has closed the volume, or will as soon as it has repaired its fork.
    #[doc(hidden)]
    pub fn is_leaving(&self) -> bool {
        let locks = self.azs.iter().filter_map(|az| lock_files::highest_in(az));
        let texts = Vec::from_iter(locks.filter(|(epoch, _)| *epoch == self.holder.epoch).map(|(_, text)| text));
        texts.is_empty() || texts.iter().flatten().any(|text| text.address == super::let_go::FORK_REPAIR)
    }

    /// Whether the writer's lock shows that it has no control socket, or one with another protocol.
    fn announces_no_socket(&self) -> bool {
        let mut locks = self.azs.iter().filter_map(|az| lock_files::highest_in(az));
        locks.any(|(epoch, text)| epoch == self.holder.epoch && text.is_some_and(|text| !text.takes_requests))
    }

    /// See [`Health::members`].
    ///
    /// # Errors
    /// [`AskError`].
    pub fn members(&self) -> Result<Vec<MemberInfo>, AskError> {
        self.ask(Request::Members)
    }

    /// See [`Health::prometheus`]. Waits for four seconds at most.
    ///
    /// # Errors
    /// [`AskError`].
    pub fn prometheus(&self) -> Result<String, AskError> {
        Ok(self.metrics()?.to_string())
    }

    #[doc(hidden)]
    pub fn metrics(&self) -> Result<Metrics, AskError> {
        self.ask_within(&Request::Metrics, SILENT_AFTER)
    }

    /// See [`Volume::hand_over`]. `to` is the [`MemberInfo::pid`] of the failover candidate, to select a specific one.
    ///
    /// # Errors
    /// [`AskError`].
    pub fn hand_over(&self, to: Option<u32>, timeout: Duration) -> Result<u64, AskError> {
        self.ask(Request::HandOver { to, timeout: timeout.min(ANSWER_MAX / 2) })
    }

    /// See [`Volume::drill`].
    ///
    /// # Errors
    /// [`AskError`].
    pub fn drill(&self, slots: &[Slot], time: Duration) -> Result<(), AskError> {
        self.ask(Request::Drill { time, slots: slots.into() })
    }

    /// See [`Volume::snapshot`].
    ///
    /// # Errors
    /// [`AskError`], as for all methods here.
    pub fn snapshot(&self, name: &str) -> Result<Snapshot, AskError> {
        self.ask(Request::Snapshot { name: name.into() })
    }

    /// See [`Volume::delete_snapshot`].
    ///
    /// # Errors
    /// [`AskError`].
    pub fn delete_snapshot(&self, name: &str) -> Result<(), AskError> {
        self.ask(Request::DeleteSnapshot { name: name.into() })
    }

    /// See [`Volume::forget_rewinds`].
    ///
    /// # Errors
    /// [`AskError`].
    pub fn forget_rewinds(&self) -> Result<(), AskError> {
        self.ask(Request::ForgetRewinds)
    }

    /// See [`Volume::forget_faults`].
    ///
    /// # Errors
    /// [`AskError`].
    pub fn forget_faults(&self) -> Result<(), AskError> {
        self.ask(Request::ForgetFaults)
    }

    /// See [`Volume::set_window`].
    ///
    /// # Errors
    /// [`AskError`].
    pub fn set_window(&self, time: Duration, bytes: u64) -> Result<(), AskError> {
        self.ask(Request::SetWindow { time, bytes })
    }

    /// See [`Volume::backtrack`]. A view cannot be sent to another process, so its LSN is used instead.
    ///
    /// # Errors
    /// [`AskError`].
    pub fn backtrack(&self, to: impl Into<Point>) -> Result<Backtrack, AskError> {
        self.ask(Request::Backtrack { to: name_of(to.into()) })
    }

    /// Asks the writer to call [`View::share_to`](crate::View::share_to) for a past state or the newest one, and to
    /// close the clone. Returns the state's LSN. `None` if the pages would have to be copied, if the writer's process
    /// does not own the volume's directories, or if a path is not UTF-8.
    ///
    /// # Errors
    /// The process cannot be reached, or the call has failed there.
    #[doc(hidden)]
    pub fn share_to(&self, at: Option<Point>, to: &Placement) -> Result<Option<Lsn>, AskError> {
        let text = |path| std::path::absolute(path).ok()?.to_str().map(String::from);
        let Some(paths) = to.paths().iter().map(text).collect() else { return Ok(None) };
        let lsn = self.ask(Request::ShareTo { at: at.map(name_of), paths })?;
        Ok((lsn != Lsn::NONE).then_some(lsn))
    }

    /// Asks the writer to retain a past state, or the newest one, for a fork.
    pub(crate) fn hold_fork(&self, fork: &ForkPin, at: Option<Point>, data_key: Option<u32>) -> Result<(), AskError> {
        self.ask(Request::HoldFork { fork: fork.clone(), at: at.map(name_of), data_key })
    }

    /// See [`Volume::rekey`]. The reader must have been opened with a current key. The new keys stay in this process.
    ///
    /// # Errors
    /// [`AskError`].
    pub fn rekey(&self, keys: &Keys) -> Result<(), AskError> {
        if self.volume.is_fork {
            return Err(KeyError::OF_FORK.into());
        }
        let KnownVolume { key_store, log, .. } = &**self.volume;
        let ring = Keyring::new(*log, keys)?;
        if let Some(forks) = &self.volume.forks {
            forks.prepare_rekey(key_store.user_keys_and(keys), BACKUP_WAIT_MAX)?;
        }
        self.set_keyring(&ring)?;
        *key_store.user_keys.lock() = Some(keys.clone());
        key_store.set_ring(Some(ring));
        if let Some(forks) = &self.volume.forks {
            forks.finish_rekey(keys)?;
        }
        Ok(())
    }

    pub(crate) fn set_keyring(&self, ring: &Keyring) -> Result<(), AskError> {
        self.ask(Request::Rekey { message: ring.to_message(self.volume.key_store.ring().as_deref()) })
    }

    /// See [`Volume::reseal`]. Waits at most half a second for the writer to re-encrypt the volume. Once that is done,
    /// this process re-encrypts the volume's named forks.
    ///
    /// # Errors
    /// [`AskError`].
    pub fn reseal(&self, timeout: Duration) -> Result<bool, AskError> {
        if !self.reseal_own(timeout)? {
            return Ok(false);
        }
        let keys = self.volume.key_store.user_keys.lock().clone();
        let Some(forks) = &self.volume.forks else { return Ok(true) };
        Ok(forks.reseal(keys, timeout.min(REQUEST_WAIT_MAX))?)
    }

    /// Like `reseal`, but without the forks.
    #[doc(hidden)]
    pub fn reseal_own(&self, timeout: Duration) -> Result<bool, AskError> {
        self.ask(Request::Reseal { timeout: timeout.min(REQUEST_WAIT_MAX) })
    }

    /// Asks the process that runs a standby to stop following, so that another process can promote the standby. The
    /// process releases its lock soon after.
    ///
    /// # Errors
    /// [`AskError`].
    #[doc(hidden)]
    pub fn stop_following(&self) -> Result<(), AskError> {
        use ErrorKind::{BrokenPipe, ConnectionReset, InvalidData};
        match self.ask(Request::StopFollowing) {
            // The process has hung up, because it may exit before it has sent its answer. If it still follows, the
            // promotion cannot take the lock.
            Err(AskError::Io { source, .. }) if matches!(source.kind(), BrokenPipe | ConnectionReset | InvalidData) => {
                Ok(())
            }
            answer => answer,
        }
    }

    /// See [`Volume::scrub`].
    ///
    /// # Errors
    /// [`AskError`].
    pub fn scrub(&self) -> Result<(), AskError> {
        self.ask::<()>(Request::Scrub { with_forks: true })?;
        self.volume.scrubs_forks.store(true, Ordering::Relaxed);
        Ok(())
    }

    /// Like [`RunningWriter::scrub`], but without the forks.
    #[doc(hidden)]
    pub fn scrub_own(&self) -> Result<(), AskError> {
        self.ask(Request::Scrub { with_forks: false })
    }

    /// See [`Volume::set_upstream`]. The other process opens the bucket, with its own credentials.
    ///
    /// # Errors
    /// [`AskError`].
    #[cfg(feature = "backup")]
    pub fn set_upstream(&self, url: &str) -> Result<(), AskError> {
        self.ask(Request::SetUpstream { url: url.into() })
    }

    /// See [`Volume::wait_repaired`]. Waits for at most half a second, and updates `health` with the writer's repair
    /// progress.
    ///
    /// # Errors
    /// [`AskError`].
    pub fn wait_repaired(&self, timeout: Duration, health: &mut Health) -> Result<bool, AskError> {
        let with_forks = self.volume.scrubs_forks.load(Ordering::Relaxed);
        self.ask_progress(Request::WaitRepaired { timeout: timeout.min(REQUEST_WAIT_MAX), with_forks }, health)
    }

    /// See [`Volume::compact`]. Works for at most half a second, and updates `health` with the writer's space usage.
    ///
    /// # Errors
    /// [`AskError`].
    pub fn compact(&self, timeout: Duration, health: &mut Health) -> Result<bool, AskError> {
        self.ask_progress(Request::Compact { timeout: timeout.min(REQUEST_WAIT_MAX) }, health)
    }

    /// See [`Volume::set_cold`].
    ///
    /// # Errors
    /// [`AskError`].
    pub fn set_cold(&self, cold: Cold) -> Result<(), AskError> {
        self.ask(Request::SetCold { cold })
    }

    /// See [`Volume::wait_cold`]. Covers only the log below `health.tail`. Waits for at most half a second, and updates
    /// `health` with the progress, whose `bytes_left` excludes later log.
    ///
    /// # Errors
    /// [`AskError`].
    pub fn wait_cold(&self, timeout: Duration, health: &mut Health) -> Result<bool, AskError> {
        let progress: ColdProgress =
            self.ask(Request::WaitCold { timeout: timeout.min(REQUEST_WAIT_MAX), to: health.tail })?;
        health.cold = progress.cold;
        health.device_bytes = progress.device_bytes;
        Ok(progress.is_done)
    }

    fn ask_progress(&self, request: Request, health: &mut Health) -> Result<bool, AskError> {
        Ok(self.ask::<UpkeepProgress>(request)?.enter(health))
    }

    pub(crate) fn ask<R: DeserializeOwned>(&self, request: Request) -> Result<R, AskError> {
        self.ask_within(&request, ANSWER_MAX)
    }

    /// Sends a request through the first control socket that accepts a connection. If the writer is still opening the
    /// volume, waits for its control socket.
    fn ask_within<R: DeserializeOwned>(&self, request: &Request, timeout: Duration) -> Result<R, AskError> {
        let pid = self.holder.pid;
        if let Some(volume) = &self.volume.here {
            return control::reply_of(super::perform(volume.clone(), request.clone())).map_err(|why| why.by(pid));
        }
        if is_stopped(pid) {
            return Err(AskError::Stopped { pid });
        }
        if self.announces_no_socket() {
            return Err(AskError::NoDoor { pid });
        }
        let begun = clock::now();
        let epoch = self.holder.epoch;
        for tries in 0.. {
            let opening = self.azs.iter().filter_map(|az| lock_files::promised_socket(az, epoch)).min();
            for az in &self.azs {
                let answer = control::ask(az, epoch, request, timeout);
                // This AZ has no control socket, or no process is listening on it.
                let is_shut =
                    |e: &std::io::Error| matches!(e.kind(), ErrorKind::NotFound | ErrorKind::ConnectionRefused);
                if !answer.as_ref().is_err_and(is_shut) {
                    let answer = answer.map_err(|source| AskError::Io { pid, source })?;
                    return answer.map_err(|refusal| refusal.by(pid));
                }
            }
            // The time since the writer took its lock is measured with a clock that may jump. So also limit how long
            // this call has waited for the writer to finish opening.
            match opening {
                Some(age) if age < OPENING_MAX && clock::since(begun) < OPENING_MAX.min(timeout) => {
                    clock::sleep(POLL_INTERVAL)
                }
                _ if tries > 0 => return Err(AskError::Opening { pid }),
                _ => break,
            }
        }
        Err(AskError::NoDoor { pid })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::engine::control::control_socket::{self, ControlServer};
    use crate::engine::slot::lock_files::WriterLocks;
    use crate::engine::slot::placement::Azs;
    use std::fs::File;
    use std::time::SystemTime;

    #[test]
    fn a_request_waits_for_a_process_that_is_still_opening_the_volume() {
        let temp = tempfile::tempdir_in(env!("CARGO_MANIFEST_DIR")).unwrap();
        let azs = Azs::create(&Placement::from(temp.path()), false, false, false).unwrap();
        let asks = |epoch| {
            let holder = Holder { pid: std::process::id(), epoch, inherited: false };
            RunningWriter { holder, azs: azs.paths.to_vec(), volume: Arc::default() }.scrub()
        };
        let (_opening, _) = WriterLocks::take(&azs, 7, true, "").unwrap();
        let az = azs.paths[1].clone();
        let opens = std::thread::spawn(move || {
            crate::waits::let_time_pass(Duration::from_millis(100));
            ControlServer::open(
                vec![control_socket::listen(&az, 7, 0o600).unwrap()],
                |_| control::answer(()),
                |_, _| Ok(()),
            )
            .unwrap()
        });
        asks(7).unwrap();
        drop(opens.join().unwrap());

        // No control socket comes: none was promised, the process has had the time, the clock went back, or the lock is
        // free.
        let (without_socket, _) = WriterLocks::take(&azs, 8, false, "").unwrap();
        assert!(matches!(asks(8), Err(AskError::NoDoor { .. })));
        let now = SystemTime::now();
        for time in [now - Duration::from_secs(60), now + Duration::from_secs(60)] {
            for az in azs.paths.iter() {
                File::options().write(true).open(az.join("lock-7")).unwrap().set_modified(time).unwrap();
            }
            assert!(matches!(asks(7), Err(AskError::NoDoor { .. })));
        }
        drop(without_socket);
        assert!(matches!(asks(8), Err(AskError::NoDoor { .. })));
    }
}
