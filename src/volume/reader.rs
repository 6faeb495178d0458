//! The public type for reading a volume without writing to it, beside a writer or without one.

use crate::base::lsn::{Lsn, Slot};
use crate::base::states::Unsettled;
use crate::engine::reader::ReadOnlyVolume;
use crate::error::{CommitId, OpenError, ReadError, ReplaceError};
use crate::health::Health;
use crate::health::condition::ConditionKind;
use crate::health::verification::{LogRecord, Verification};
use crate::volume::view::View;
use std::ops::ControlFlow;

/// A volume that is open read-only. It blocks no writer and writes nothing.
///
/// A reader shows the state at the time when it was opened, with every commit that was acknowledged by then. Writers
/// keep that state until the reader and its views are dropped, within the limits of their
/// [`Options::view_max`](crate::Options::view_max), and unless they run out of space.
///
/// A commit below [`settled`](Reader::settled) is final. If the writer was killed and slots are lost, the last commits
/// may be [`unsettled`](Reader::unsettled): they are shown, but the next writer drops them if it reads other slots. On a
/// [synchronous](crate::manual::synchronous) volume only the bucket knows whether they were acknowledged, so reads fail
/// with [`ReadError::Unsettled`] until you choose a state.
///
/// ```
/// use quorate::{Options, PageId, Volume};
/// # fn main() -> Result<(), Box<dyn std::error::Error>> {
/// # let dir = tempfile::tempdir_in(env!("CARGO_MANIFEST_DIR"))?;
/// # Volume::create(dir.path(), &Options::default())?.close()?;
/// let reader = Volume::open_read_only(dir.path(), &Options::default())?;
/// if let Some(unsettled) = reader.unsettled() {
///     eprintln!("{unsettled}");
/// }
/// assert_eq!(reader.view().read(PageId::ROOT)?[0], 0);
/// # Ok(()) }
/// ```
pub struct Reader {
    pub(crate) inner: ReadOnlyVolume,
}

impl Reader {
    /// A view with every commit that was acknowledged before the reader was opened.
    pub fn view(&self) -> View {
        View::new(self.inner.view())
    }

    /// A view that also shows the newest commits, which the next writer may drop.
    pub fn view_visible(&self) -> View {
        View::new(self.inner.view_visible())
    }

    /// The commits above [`settled`](Reader::settled) that may have been acknowledged.
    pub fn unsettled(&self) -> Option<Unsettled> {
        self.inner.unsettled()
    }

    /// Makes this reader show the whole log: from now on [`view`](Reader::view), past states and snapshots
    /// reach up to [`visible`](Reader::visible).
    pub fn show_visible(&mut self) {
        self.inner.show_visible();
    }

    /// Makes this reader omit the unsettled commits: from now on [`view`](Reader::view), past states and snapshots end
    /// at [`settled`](Reader::settled).
    pub fn show_settled(&mut self) {
        self.inner.show_settled();
    }

    /// The epochs in the log's history, each with its first address.
    #[doc(hidden)]
    pub fn epochs(&self) -> Vec<(u64, Lsn)> {
        self.inner.epochs()
    }

    /// Commits below this address are final: no later writer will drop them.
    #[doc(alias = "durable_end")]
    pub fn settled(&self) -> Lsn {
        self.inner.settled()
    }

    /// The end of the log. Commits between [`settled`](Reader::settled) and here may be dropped by the next writer.
    #[doc(alias = "end")]
    pub fn visible(&self) -> Lsn {
        self.inner.visible()
    }

    /// Whether a commit survived. `None` while that is not decided, and if it can no longer be determined.
    #[doc(alias = "commit_status")]
    pub fn outcome(&self, commit: CommitId) -> Option<bool> {
        self.inner.outcome(commit)
    }

    /// Reads every record of every copy up to [`settled`](Reader::settled), compares the copies byte for byte, and
    /// reads every page. It changes nothing, and takes bounded memory. Errors are listed in the result.
    pub fn verify(&self) -> Verification {
        self.inner.verify()
    }

    /// Records a condition that `quorate verify` has found, or clears it if `cause` is `None`.
    #[doc(hidden)]
    pub fn record_finding(&self, kind: ConditionKind, cause: Option<String>) -> Result<(), OpenError> {
        self.inner.record_finding(kind, cause)?;
        // If a writer is running, ask it for its health. The request makes the writer read the condition that was just
        // recorded.
        self.own_health();
        Ok(())
    }

    /// Calls `each` with the records of the log, from the one that contains the address `from` up to
    /// [`visible`](Reader::visible), or until `each` breaks. For a range without a good copy `each` gets one error, and then
    /// the records after it.
    pub fn log(&self, from: Lsn, each: impl FnMut(Result<LogRecord, ReadError>) -> ControlFlow<()>) {
        self.inner.log(from, each)
    }

    /// Like [`Volume::replace`](crate::Volume::replace) for a volume that another process has open for writing. That process
    /// notices the change, and rebuilds the slot in the new directory. Of a reader's methods only this one,
    /// [`replace_az`](Reader::replace_az), and those that create, reset or remove forks change anything.
    ///
    /// # Errors
    /// The errors of [`Volume::replace`](crate::Volume::replace). A reader does not know which slots the writer can
    /// use, so it counts those that it could read when it was opened.
    pub fn replace(
        &self,
        slot: Slot,
        directory: impl AsRef<std::path::Path>,
    ) -> Result<Option<std::path::PathBuf>, ReplaceError> {
        self.inner.replace(slot, directory.as_ref())
    }

    /// Moves one of the volume's directories, or AZs (0 to 2), to `directory`, even while a process has the
    /// volume open for writing. The slots of the AZ must already be in `directory`, as `slot-<s>`: move them there
    /// first with [`replace`](Reader::replace), and those of each named fork to `forks/NAME/slot-<s>`. The AZ's old
    /// path becomes a link to `directory`, so the volume can be opened under its old name and under its new one.
    ///
    /// Returns the new path of the old directory, which the volume no longer uses.
    ///
    /// # Errors
    /// [`ReplaceError::NotThere`] if a slot is elsewhere, and [`ReplaceError::TooFew`] unless the other four slots are
    /// available.
    pub fn replace_az(
        &self,
        az: usize,
        directory: impl AsRef<std::path::Path>,
    ) -> Result<Option<std::path::PathBuf>, ReplaceError> {
        self.inner.replace_az(az, directory.as_ref())
    }

    /// The state of the slots and the log when the reader was opened. A process that writes the volume or runs the standby is
    /// asked for its current conditions. If it hangs, that takes four seconds.
    ///
    /// The conditions include those of the volume's [family](crate::Volume::family). Each call opens these volumes for
    /// reading, one after the other.
    ///
    /// If no writer or backup is running, a bucket in a directory is checked for a promoted standby, for up to three seconds.
    pub fn health(&self) -> Health {
        let mut health = self.own_health();
        // Ignore an error here, because it shows up in the health as `is_role_unknown`.
        #[cfg(feature = "backup")]
        drop(self.add_replacement(&mut health, false));
        self.add_relatives(&mut health);
        health
    }

    /// Like [`health`](Self::health), but without the conditions of parents and forks, and without the check for a
    /// promoted standby.
    #[doc(hidden)]
    pub fn own_health(&self) -> Health {
        let mut health = self.health_of_log();
        // Skip this in a forked child process, which can be recognized by a health report without slots.
        if let Some(azs) = self.inner.azs()
            && !health.slots.is_empty()
        {
            #[cfg(feature = "backup")]
            super::sites::promotion::add_condition(&azs.paths.clone().into(), &mut health);
            let forks =
                super::side_files::named_forks(azs, self.inner.key_store(), self.inner.past().named_forks().collect());
            super::side_files::add_conditions(&mut health, azs, forks);
        }
        health
    }

    /// Like `own_health`, but omits the conditions that concern the volume's settings, and those that concern forks
    /// whose files are missing.
    pub(super) fn health_of_log(&self) -> Health {
        let mut health = self.inner.health();
        #[cfg(feature = "backup")]
        self.add_lost_upstream(&mut health);
        super::status::add_to(&mut health);
        health
    }

    /// Adds a condition if a restore is unfinished and its bucket is gone. If the volume has a writer, the writer
    /// checks the bucket instead.
    #[cfg(feature = "backup")]
    fn add_lost_upstream(&self, health: &mut Health) {
        use crate::health::condition::{Condition, in_order};
        let Some(upstream) = health.upstream.as_mut().filter(|upstream| !upstream.follows && health.holder.is_none())
        else {
            return;
        };
        let view = self.inner.view();
        let Some(loss) = view.reads().pages.reader.fallback().and_then(|fallback| fallback.loss_in_directory()) else {
            return;
        };
        upstream.trouble = Some(loss.to_string());
        health.conditions =
            in_order(health.conditions.drain(..).chain([Condition::new(ConditionKind::RestoreFailing, loss)]));
    }
}

impl std::fmt::Debug for Reader {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Reader")
            .field("settled", &self.settled())
            .field("visible", &self.visible())
            .finish_non_exhaustive()
    }
}
