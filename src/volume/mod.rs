//! The public API of the engine: `Volume`, `Reader`, `Member`, their MTRs and views, and the operations that span
//! several volumes or processes, such as forks, requests and sites.

pub mod any_writer;
mod breaks;
pub(crate) mod clone;
mod cold;
pub(crate) mod commit;
pub(crate) mod family;
pub(crate) mod feed;
mod forks;
#[cfg(test)]
mod free_space_tests;
pub(crate) mod history;
pub(crate) mod member;
#[cfg(feature = "mount")]
mod mounted;
pub(crate) mod mtr;
mod opening;
pub(crate) mod reader;
pub(crate) mod requests;
mod secrets;
pub(crate) mod shipping;
pub mod side_files;
#[cfg(feature = "backup")]
pub(crate) mod sites;
mod status;
#[cfg(test)]
mod undecodable_tests;
pub(crate) mod view;

use crate::base::bugs::seeded_bug;
use crate::base::locks::Mutex;
use crate::base::lsn::{Lsn, PageId, Slot};
use crate::base::page::Page;
use crate::base::states::Branch;
use crate::config::keys::Keys;
use crate::config::options::Options;
use crate::config::placement::Placement;
use crate::engine;
use crate::engine::writer::cleaner::views::{SharedView, SharedViewState};
use crate::engine::writer::lifecycle::locking::{BY_FORCE, OpenMode};
use crate::engine::writer::lifecycle::open::OpenVolume;
use crate::error::{CloseError, CommitId, HistoryError, OpenError, ReadError, ReplaceError, WriteError};
use crate::health::Health;
use crate::health::event::Action;
use crate::volume::commit::PageCommit;
use crate::volume::mtr::Mtr;
use crate::volume::reader::Reader;
use crate::volume::view::View;
use std::any::Any;
use std::sync::{Arc, Weak};

/// An open volume: one log in six copies, and the pages that it describes.
///
/// Clones of this handle share the open volume. Dropping the last one does what [`close`](Volume::close) does, and so
/// waits for the commits in flight. Call `close` to learn whether that succeeded.
///
/// Open the volume after the `fork` system call, not before. In a forked child, calls on the parent's handles fail with
/// [`ReadError::Forked`] or [`WriteError::Forked`](crate::WriteError::Forked), calls that return no error do nothing,
/// and the parent is unaffected. Closing or dropping a handle in the child leaves the parent's volume open.
///
/// ```
/// use quorate::{Options, PageId, Volume};
/// # fn main() -> Result<(), Box<dyn std::error::Error>> {
/// # let dir = tempfile::tempdir_in(env!("CARGO_MANIFEST_DIR"))?;
/// # let at = dir.path();
/// let volume = Volume::create(at, &Options::default())?;
/// let mut mtr = volume.begin();
/// mtr.patch(PageId::ROOT, 0, b"six copies");
/// mtr.commit()?.wait()?;
/// volume.close()?;
///
/// let volume = Volume::open(at, &Options::default())?;
/// assert_eq!(&volume.read(PageId::ROOT)?[..10], b"six copies");
/// # volume.close()?;
/// # Ok(()) }
/// ```
#[derive(Clone)]
pub struct Volume {
    handle: Arc<OpenVolume>,
    /// Shared by the handle that an open has returned and by its clones. It is dropped after `handle`.
    _owner: Option<Arc<VolumeOwner>>,
}

/// Waits for the commits in flight when the program drops its last handle, even if a request of another process keeps
/// the volume open.
struct VolumeOwner(Arc<crate::engine::writer::Writer>);

impl Drop for VolumeOwner {
    fn drop(&mut self) {
        self.0.await_commits();
    }
}

impl std::fmt::Debug for Volume {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Volume").field("handle", &self.handle).finish()
    }
}

impl Volume {
    /// Creates a volume in empty directories, and opens it for writing. A single directory is created if only its parent
    /// exists. Several directories must exist, because a missing one may belong to a disk that is not mounted.
    ///
    /// # Errors
    /// An option is out of range, a directory is missing or not empty, its file system is refused, or a disk is full.
    pub fn create(at: impl Into<Placement>, options: &Options) -> Result<Volume, OpenError> {
        let at = at.into();
        Volume::opened_by(Action::Opened, options, || OpenVolume::create(&at, options))
    }

    /// Opens a volume for writing, after a clean close or a crash. At least four slots must be reachable. A process that has
    /// it open only through the SQLite extension is asked to close it.
    ///
    /// # Errors
    /// [`OpenError::Locked`] while another process has it open, [`OpenError::Quorum`] with each slot's fault,
    /// [`OpenError::Lost`] if an acknowledged record has no good copy on a reachable slot.
    pub fn open(at: impl Into<Placement>, options: &Options) -> Result<Volume, OpenError> {
        let at = at.into();
        Volume::opened_by(Action::Opened, options, || requests::let_go::open_after_asking(&at, options))
    }

    /// Opens the volume for writing even if another process, running or stopped, still has it open. From then on that other
    /// process acknowledges no commits. A running `quorate serve` first gets ten seconds to stop its server.
    ///
    /// # Errors
    /// The same errors as [`Volume::open`], except that the lock is ignored.
    pub fn take_over(at: impl Into<Placement>, options: &Options) -> Result<Volume, OpenError> {
        let at = at.into();
        Volume::settle_reset(&at, options)?;
        requests::stop_server::before_take_over(&at, options);
        Volume::opened_by(Action::TakenOver, options, || {
            shipping::open(&at, options, OpenMode { overrules: BY_FORCE, ..OpenMode::default() })
        })
    }

    /// Opens the volume read-only, alongside a writer or without one. It blocks no writer and writes nothing. At least
    /// three slots must be reachable.
    ///
    /// # Errors
    /// The same errors as [`Volume::open`], except that the lock is ignored.
    pub fn open_read_only(at: impl Into<Placement>, options: &Options) -> Result<Reader, OpenError> {
        let at = at.into();
        let opened = crate::os::stack::with_room(|| engine::reader::open_for_program(&at, options))
            .map_err(OpenError::no_thread)?;
        #[cfg(feature = "backup")]
        let opened = opened.map_err(|error| sites::promotion::explain_loss(&at, error));
        Ok(Reader { inner: opened? })
    }

    /// Lists the volume's branches, the current one first. There is more than one after older copies of some slots were put
    /// back while others were unavailable. Changes nothing.
    ///
    /// # Errors
    /// No slot can be read, or the placement is wrong.
    pub fn branches(at: impl Into<Placement>, options: &Options) -> Result<Vec<Branch>, OpenError> {
        engine::recovery::choose::branches(&at.into(), options)
    }

    /// Makes the volume continue with the branch whose newest epoch is `epoch`. The directories of slots that diverged from
    /// it are renamed to `slot-<s>.apart-<n>`, and the next open rebuilds these slots. Returns the new paths.
    ///
    /// # Errors
    /// There is no such branch, fewer than three slots have it, or a process has the volume open for writing.
    /// [`OpenError::ForksAtRisk`] if the branch does not hold the state of a named fork. That check needs the key.
    pub fn choose_branch(
        at: impl Into<Placement>,
        options: &Options,
        epoch: u64,
    ) -> Result<Vec<std::path::PathBuf>, OpenError> {
        let at = at.into();
        Volume::end_lingering(&at, options);
        engine::recovery::choose::set_other_branches_aside(&at, options, epoch)
    }

    /// Begins a mini-transaction.
    pub fn begin(&self) -> Mtr {
        Mtr::new(self.handle.writer.clone())
    }

    /// Reads the newest version of a page, which may not be durable yet. Before you act on it outside the volume, wait for
    /// [`sync`](Volume::sync), or read from a [`view`](Volume::view) instead. A cached page is returned without a copy.
    ///
    /// # Errors
    /// [`ReadError::NoSuchPage`], or [`ReadError::Lost`] with each slot's fault.
    pub fn read(&self, page: PageId) -> Result<Page, ReadError> {
        self.handle.writer.read_newest(page)
    }

    /// The page size in bytes: the [`Options::page_size`] that the volume was created with.
    pub fn page_size(&self) -> usize {
        self.handle.writer.geometry.page_size as usize
    }

    /// The store that is open on this volume, if any: see [`OpenVolume::structure`].
    pub(crate) fn structure(&self) -> &Mutex<Option<Weak<dyn Any + Send + Sync>>> {
        &self.handle.structure
    }

    /// The number of pages allocated since the volume was opened, minus the number freed.
    pub(crate) fn pages_gained(&self) -> i64 {
        self.handle.writer.appender.pages_gained()
    }

    /// The wall clock, which may be a simulated one.
    #[cfg(feature = "mount")]
    pub(crate) fn now(&self) -> std::time::SystemTime {
        crate::base::time::time_of(self.handle.writer.clock.wall_us())
    }

    /// The directory at which the volume's files are mounted.
    pub(crate) fn mounted(&self) -> &Mutex<Option<std::path::PathBuf>> {
        &self.handle.mounted
    }

    /// Whether the slots are in memory.
    pub(crate) fn is_in_memory(&self) -> bool {
        self.handle.is_temporary() && self.handle.scratch_directories().is_empty()
    }

    /// The directories on disk that can hold temporary files.
    pub(crate) fn directories_for_scratch(&self) -> Vec<std::path::PathBuf> {
        self.handle.scratch_directories()
    }

    pub(crate) fn is_encrypted(&self) -> bool {
        self.handle.writer.key_store().list().is_some()
    }

    /// Whether the volume is driven by the simulator, and so has no threads.
    pub(crate) fn is_driven(&self) -> bool {
        self.handle.writer.is_driven()
    }

    /// A view of the newest durable state, which later commits do not change. A handle that was taken over shows its
    /// own last state. To be sure that the view was the newest one, wait for [`sync`](Volume::sync) afterwards.
    pub fn view(&self) -> View {
        View::of_volume(self.handle.writer.view(), &self.handle)
    }

    /// Calls `make` with a view of the newest durable state. Callers share the cached result until there is a newer
    /// state.
    pub(crate) fn shared_state<T: Any + Clone + Send + Sync, E>(
        &self,
        make: impl FnOnce(View) -> Result<T, E>,
    ) -> Result<T, E> {
        self.share(SharedViewState::Durable, self.handle.writer.log_buffer.vdl(), || self.view(), make)
    }

    /// Like `shared_state`, for a view of everything appended so far. Fails once the volume accepts no more writes.
    pub(crate) fn shared_newest_state<T: Any + Clone + Send + Sync, E: From<WriteError>>(
        &self,
        make: impl FnOnce(View) -> Result<T, E>,
    ) -> Result<T, E> {
        let writer = &self.handle.writer;
        let lsn_min = writer.appended();
        seeded_bug!(NewestStateStale: lsn_min = writer.log_buffer.vdl());
        let view = || {
            // An idle writer makes no fence checks, so make one whenever the cached view must be replaced. That view
            // expires regularly, so a handle that only reads still notices when another writer has taken over.
            if writer.views.shared(SharedViewState::Newest).is_none()
                && writer.reads.is_here()
                && self.may_be_replaced()
            {
                writer.replication.is_still_writer(std::time::Duration::ZERO);
            }
            self.newest()
        };
        let state = self.share(SharedViewState::Newest, lsn_min, view, make);
        // Check that the volume is open only after taking the view, because a view taken after the volume has stopped
        // shows only the durable state.
        writer.check_open()?;
        state
    }

    /// Returns the cached result of `make` if its view has reached `lsn_min`. Otherwise computes and caches a new one.
    #[inline]
    fn share<T: Any + Clone + Send + Sync, E>(
        &self,
        of: SharedViewState,
        lsn_min: Lsn,
        view: impl FnOnce() -> View,
        make: impl FnOnce(View) -> Result<T, E>,
    ) -> Result<T, E> {
        let writer = &self.handle.writer;
        if writer.reads.is_here()
            && let Some(shared) = &*writer.views.shared(of)
            && shared.view.lsn() >= lsn_min
            && shared.view.check().is_ok()
            && let Some(state) = shared.state.downcast_ref::<T>()
        {
            return Ok(state.clone());
        }
        let view = view();
        let state = make(view.clone())?;
        let shared =
            SharedView { since: writer.clock.now(), view: view.state().clone(), state: Box::new(state.clone()) };
        writer.views.share(of, shared);
        Ok(state)
    }

    /// The volume's identity.
    pub(crate) fn id(&self) -> uuid::Uuid {
        self.handle.writer.geometry.volume
    }

    /// The end of the last MTR that was appended.
    pub(crate) fn appended(&self) -> Lsn {
        self.handle.writer.appended()
    }

    /// Whether pages may be compressed. False if the volume was opened with `pack(false)`.
    pub(crate) fn may_pack(&self) -> bool {
        self.handle.writer.options.pack != Some(false)
    }

    /// Compresses pages from this call on, unless the options forbid it or the volume is encrypted.
    pub(crate) fn pack_by_default(&self) {
        self.handle.writer.appender.pack_by_default();
    }

    /// Tells the cleaner that journal pages lie above this LSN, and will be freed soon. `None` if there are no
    /// journals.
    pub(crate) fn expect_frees_from(&self, from: Option<Lsn>) {
        let writer = &self.handle.writer;
        writer.cleaner.spare_from(from, writer.clock.now());
    }

    /// False once the volume is closed, read-only or taken over.
    pub(crate) fn takes_writes(&self) -> bool {
        self.handle.writer.check_open().is_ok()
    }

    pub(crate) fn write_buffer_bytes(&self) -> u64 {
        self.handle.writer.options.write_buffer()
    }

    pub(crate) fn stall_max(&self) -> std::time::Duration {
        self.handle.writer.options.stall_max
    }

    /// A handle of a volume that is already open.
    fn borrowed(handle: Arc<OpenVolume>) -> Volume {
        Volume { handle, _owner: None }
    }

    /// A view of everything that was appended so far, which may not be durable yet. It includes the caller's own last
    /// commit. The view is revoked if the volume stops before that state is durable.
    pub(crate) fn newest(&self) -> View {
        View::of_volume(self.handle.writer.newest_view(), &self.handle)
    }

    /// A `PageCommit` that succeeds once everything appended so far is durable, if no other writer has taken over.
    pub fn sync(&self) -> PageCommit {
        PageCommit::of_all(self.handle.writer.clone())
    }

    /// The `PageCommit` of a transaction that has changed nothing.
    pub(crate) fn commit_nothing(&self) -> PageCommit {
        PageCommit::empty(self.handle.writer.clone())
    }

    /// The ticket of an earlier commit, which ends at `end`.
    pub(crate) fn commit_at(&self, end: Lsn) -> PageCommit {
        PageCommit::new(self.handle.writer.clone(), end)
    }

    /// A `PageCommit` that succeeds if no other writer has taken over. It waits for no other commit.
    pub(crate) fn confirm(&self) -> PageCommit {
        let writer = &self.handle.writer;
        PageCommit::empty_at(writer.clone(), writer.tickets.vdl())
    }

    /// Whether this handle has stopped writing, or another process has begun to take over. Does not wait for a disk.
    #[doc(hidden)]
    pub fn may_be_replaced(&self) -> bool {
        let writer = &self.handle.writer;
        self.notice_successor();
        !self.is_here() || writer.tickets.is_over() || writer.replicator().has_seen_claim()
    }

    /// Checks whether another writer has taken over, and stops this handle if so. For calls that write no log.
    fn notice_successor(&self) {
        let writer = &self.handle.writer;
        if writer.reads.is_here() && !writer.tickets.is_over() && writer.replicator().has_seen_claim() {
            writer.replication.check_fence();
        }
    }

    /// Whether a commit survived. The answer is certain for commits of earlier epochs, and for those of this handle
    /// once they are acknowledged.
    ///
    /// # Errors
    /// [`ReadError::NotKnownYet`] while the outcome is not decided; [`ReadError::Forgotten`] if the commit is from long
    /// ago.
    #[doc(alias = "commit_status")]
    pub fn outcome(&self, commit: CommitId) -> Result<bool, ReadError> {
        let writer = &self.handle.writer;
        writer.reads.check_open()?;
        if commit.epoch == writer.epoch {
            return if writer.tickets.vdl() >= commit.lsn { Ok(true) } else { Err(ReadError::NotKnownYet(commit.lsn)) };
        }
        if commit.epoch > writer.epoch {
            // The commit comes from a later writer, which has taken over from this handle. This handle cannot know the
            // commit's outcome.
            return Err(ReadError::NotKnownYet(commit.lsn));
        }
        let history = writer.reads.pages.reader.history();
        if history.may_have_forgotten(commit.epoch, writer.options.epochs_told) {
            return Err(ReadError::Forgotten(commit.epoch));
        }
        Ok(history.includes(commit.epoch, commit.lsn))
    }

    /// Reports the state of the copies, the log, repair and memory.
    ///
    /// The conditions include those of the volume's [family](Volume::family), as last checked by a background thread. A
    /// call starts a new check if the last result is older than 20 times that check's duration, clamped to between 1 s
    /// and 60 s. The call then waits for up to 1 s. If the check takes longer, a later call gets its result.
    pub fn health(&self) -> Health {
        let mut health = self.own_health();
        health.debt = self.debt();
        self.add_relatives(&mut health);
        health
    }

    /// Like [`health`](Self::health), but without the conditions of parents and forks, and without the debt.
    #[doc(hidden)]
    pub fn own_health(&self) -> Health {
        self.notice_successor();
        let mut health = self.handle.health();
        if let Some(azs) = self.handle.azs()
            && self.is_here()
        {
            let forks = self.handle.writer.timeline.retention().named_forks().collect();
            let forks = side_files::named_forks(azs, self.handle.writer.key_store(), forks);
            side_files::add_conditions(&mut health, azs, forks);
        }
        health
    }

    /// Changes [`Options::cache_bytes`] for this handle.
    #[doc(hidden)]
    pub fn resize_cache(&self, bytes: u64) {
        if self.is_here() {
            self.handle.writer.reads.pages.resize_cache(Options::default().cache_bytes(bytes).cache_bytes);
        }
    }

    /// Frees the cached pages. The cache fills again as pages are used.
    #[doc(hidden)]
    pub fn empty_cache(&self) {
        if self.is_here() {
            self.handle.writer.reads.pages.empty_cache();
        }
    }

    /// Starts a scrub in the background: it compares all six copies of everything, and repairs missing and damaged data. See
    /// [`Health::repair`]. A scrub also starts automatically once per [`Options::scrub_period`]. If the last one was
    /// interrupted, this one reads first what that one had left.
    ///
    /// Both kinds of scrub include the named forks, recursively, and need no key. A closed fork is opened for the
    /// scrub, and is closed again as soon as someone else wants it. An open fork is scrubbed by its own writer.
    /// [`wait_repaired`](Volume::wait_repaired) waits for all forks.
    pub fn scrub(&self) {
        self.scrub_own();
        if let Some(forks) = self.handle.writer.replication.fork_upkeep()
            && self.is_here()
        {
            forks.scrub();
        }
    }

    fn wait_forks_scrubbed(&self, timeout: std::time::Duration) -> bool {
        self.is_here() && self.handle.writer.replication.fork_upkeep().is_none_or(|forks| forks.wait_scrubbed(timeout))
    }

    /// Like [`Volume::scrub`], but without the forks.
    #[doc(hidden)]
    pub fn scrub_own(&self) {
        let writer = &self.handle.writer;
        if !writer.reads.is_here() {
            return;
        }
        side_files::fill_live_slots(&self.handle);
        // Finish deleting the files of removed forks. After a failure they stay marked as removed, and the next scrub
        // tries again.
        if let Some(azs) = self.handle.azs() {
            drop(engine::slot::fork_removal::finish(azs));
        }
        writer.replicator().repair().scrub_now(writer.clock.wall_us());
        writer.poll();
        writer.background.wake_now();
    }

    /// Clears the [`FaultCounts`](crate::FaultCounts) of all slots, and so ends the condition `disk_failing`. The change is stored in
    /// the background.
    pub fn forget_faults(&self) {
        let writer = &self.handle.writer;
        if writer.reads.is_here() {
            writer.replicator().forget_faults();
            writer.poll();
            writer.background.wake_now();
        }
    }

    /// Pauses repair and scrubs, or resumes them. Bad copies that reads encounter are repaired even while paused.
    pub fn pause_repair(&self, pause: bool) {
        let writer = &self.handle.writer;
        if writer.reads.is_here() {
            writer.replicator().repair().pause(pause);
            writer.background.wake_now();
            if let Some(forks) = writer.replication.fork_upkeep()
                && !pause
            {
                forks.check();
            }
        }
    }

    /// Whether this is the process that opened the volume. In a forked child, any lock may be held by a vanished
    /// thread.
    pub(crate) fn is_here(&self) -> bool {
        self.handle.writer.reads.is_here()
    }

    /// Waits until there is nothing left to repair, check or scrub, or `timeout` has passed. Returns whether
    /// every reachable slot is complete. The call does not wait for data without a good copy on a reachable slot: see
    /// [`RepairHealth::unmendable`](crate::RepairHealth::unmendable).
    ///
    /// After [`scrub`](Volume::scrub), the wait includes the named forks. The result is false for as long as one of
    /// them is damaged or cannot be scrubbed, and [`health`](Volume::health) names that fork.
    pub fn wait_repaired(&self, timeout: std::time::Duration) -> bool {
        let clock = &self.handle.writer.clock;
        let deadline = clock.now().saturating_add(timeout);
        self.handle.writer.wait_repaired(timeout) && self.wait_forks_scrubbed(deadline.saturating_sub(clock.now()))
    }

    /// Reclaims all the space that can be reclaimed, for at most `timeout`: live pages in mostly dead extents are
    /// relocated, and the extents are freed. Returns whether nothing is left to reclaim. If not, a call within the next
    /// two seconds continues with the same work.
    ///
    /// Log that a snapshot, a fork or the history window needs is freed only when that state ends. Until then its
    /// relocated pages are stored twice, so they are left in place unless the disks have ample room.
    ///
    /// You need not call this: space is reclaimed in the background once the log is larger than its live part by a
    /// fifth and one extent.
    ///
    /// ```
    /// # fn main() -> Result<(), Box<dyn std::error::Error>> {
    /// # let volume = quorate::Volume::temporary()?;
    /// assert!(volume.compact(std::time::Duration::from_secs(60)));
    /// println!("{} bytes of log a copy", volume.health().space.allocated);
    /// # volume.close()?;
    /// # Ok(()) }
    /// ```
    pub fn compact(&self, timeout: std::time::Duration) -> bool {
        let is_released = self.handle.release_ended_forks(timeout).is_ok();
        self.handle.writer.compact(self.handle.azs(), timeout) && is_released
    }

    /// Makes `keys` the volume's only user keys. That adds, removes or rotates keys, or encrypts an unencrypted volume. A
    /// new data key encrypts everything that is written from now on. Nothing is rewritten: see
    /// [`reseal`](Volume::reseal). The named forks get the keys, too, whether they are open or not.
    ///
    /// Commits go on, except when a volume with a backup gets its first key. They then wait until the backup has uploaded
    /// the unencrypted ones, and the forks in the backup must be closed.
    ///
    /// # Errors
    /// [`HistoryError::Key`] if a key cannot be used, or that backup does not catch up: then nothing has changed.
    /// After another error, or a crash, either the old keys or the new ones open the volume: keep both until a call has
    /// succeeded. After [`HistoryError::Forks`], the new keys open it.
    pub fn rekey(&self, keys: Keys) -> Result<(), HistoryError> {
        self.rekey_family(&keys)
    }

    /// Re-encrypts everything that is older than the last [`rekey`](Volume::rekey), and frees the old log. Returns whether
    /// that finished within `timeout`; call it again if not. [`Health::sealing`] reports the progress. Open views delay
    /// it, and snapshots and the history window keep their part of the old log until they end. So do forks: see
    /// [`Sealing::held_by_forks`](crate::Sealing::held_by_forks).
    ///
    /// The call then re-encrypts what the named forks have written. A closed fork is opened for that, and may take ten
    /// seconds beyond `timeout`.
    ///
    /// # Errors
    /// The volume is not encrypted, or cannot be written. [`HistoryError::NoRoom`] reports how much space is needed.
    pub fn reseal(&self, timeout: std::time::Duration) -> Result<bool, HistoryError> {
        self.reseal_family(timeout)
    }

    /// Moves a slot to another directory while the volume is in use. `directory` must be empty, or not exist yet in a
    /// directory that does. The slot's name in its AZ becomes a link to it, so every later open finds it. The slot becomes
    /// unavailable, rejoins within a second without data, and is rebuilt from the other slots: see [`Health::repair`] and
    /// [`wait_repaired`](Volume::wait_repaired).
    ///
    /// Returns the new path of the old directory, `slot-<s>.replaced-<n>`, if there was one. The volume no longer uses
    /// it: delete it once the slot is rebuilt.
    ///
    /// Choose a directory *below* a disk's mount point. If that disk is ever not mounted, the directory is missing, and is
    /// not mistaken for a blank disk. If the directory of a whole AZ is gone, mount a disk at its path instead.
    ///
    /// ```
    /// use quorate::{Options, Slot, Volume};
    /// # fn main() -> Result<(), Box<dyn std::error::Error>> {
    /// # let dir = tempfile::tempdir_in(env!("CARGO_MANIFEST_DIR"))?;
    /// # let (at, new_disk) = (dir.path().join("volume"), dir.path().join("new"));
    /// # std::fs::create_dir(&at)?;
    /// let volume = Volume::create(at, &Options::default())?;
    /// let old = volume.replace(Slot(3), &new_disk)?;
    /// assert!(old.is_some_and(|old| old.ends_with("slot-3.replaced-0")));
    /// # volume.close()?;
    /// # Ok(()) }
    /// ```
    ///
    /// # Errors
    /// [`ReplaceError::TooFew`] if fewer than four other slots are available. Other variants describe what is wrong with the
    /// directory.
    pub fn replace(
        &self,
        slot: Slot,
        directory: impl AsRef<std::path::Path>,
    ) -> Result<Option<std::path::PathBuf>, ReplaceError> {
        self.notice_successor();
        self.handle.replace(slot, directory.as_ref())
    }

    /// The directory of a slot. For a temporary volume it is only a name, and so it is for a slot above 5.
    #[doc(hidden)]
    pub fn slot_path(&self, slot: Slot) -> std::path::PathBuf {
        match Slot::ALL.contains(&slot) {
            true => self.handle.slot_path(slot),
            false => self.handle.slot_path(Slot(0)).with_file_name(format!("slot-{slot}")),
        }
    }

    /// Takes slots out of the quorum for `time`, at most a day, as if their disks had failed. Then they rejoin and are
    /// repaired. It returns immediately. A time of zero ends a drill.
    ///
    /// # Errors
    /// [`ReplaceError::TooFew`] if fewer than four slots would be left. If another slot fails meanwhile, the drill
    /// ends.
    pub fn drill(&self, slots: &[Slot], time: std::time::Duration) -> Result<(), ReplaceError> {
        self.notice_successor();
        self.handle.drill(slots, time)
    }

    /// Makes everything durable, writes a checkpoint and the clean-shutdown marker, and releases the lock. Clones of this
    /// handle, MTRs and views that still exist fail with `Closed` from then on. If a write hangs with its disk, the close succeeds
    /// without the marker after 5 s, and the next open recovers.
    ///
    /// # Errors
    /// [`CloseError::NotDurable`] if the outcome of a commit is not known; [`CloseError::NotClean`] if the next open
    /// has to recover. Acknowledged commits are safe in both cases.
    pub fn close(self) -> Result<(), CloseError> {
        let timeout = self.handle.writer.options.stall_max;
        self.handle.close(timeout)
    }
}

impl From<OpenVolume> for Volume {
    fn from(handle: OpenVolume) -> Volume {
        let handle = Arc::new(handle);
        side_files::fill_live_slots(&handle);
        shipping::begin(&handle);
        forks::repair::begin(&handle);
        requests::open_control_socket(&handle);
        Volume { _owner: Some(Arc::new(VolumeOwner(handle.writer.clone()))), handle }
    }
}
