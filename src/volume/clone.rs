//! Clones: new volumes that begin with the pages of a view. Pages are copied here; the engine's `reflink_clone` makes
//! clones that share blocks with their origin.

use crate::base::lsn::PageId;
use crate::config::options::Options;
use crate::config::placement::Placement;
use crate::engine::slot::side::stored_conditions::OF_DAMAGE;
use crate::engine::writer::append::content::{ChangeKind, MtrChange, MtrContent};
use crate::engine::writer::lifecycle::open::OpenVolume;
use crate::error::{HistoryError, KeyError};
use crate::volume::Volume;
use crate::volume::view::View;

/// How many bytes of pages one MTR copies into a clone.
const BATCH_BYTES: usize = 1 << 20;

impl View {
    /// Creates a new volume in empty directories with the pages of this view, under the same IDs, and opens it. The two
    /// volumes are independent of each other. Snapshots and earlier states are not cloned.
    ///
    /// If each directory of the clone is on the same xfs or btrfs file system as the origin's, the files share their
    /// blocks (`FICLONE`): the clone then takes moments and almost no space, regardless of the volume's size. Otherwise
    /// all pages are read, and written six times. Pages are also copied for views of a [`Reader`](crate::Reader), for a
    /// volume that is encrypted or known to be damaged, and while fewer than four slots have all of the log.
    ///
    /// The clone has the origin's page size, regardless of `options`. A clone that shares blocks has the origin's
    /// protection group size as well. The clone of an encrypted volume is encrypted: with the keys in `options`, or
    /// else with those of this handle. It has no backup until it is opened with one.
    ///
    /// ```
    /// # use quorate::{Options, PageId, Volume};
    /// # fn main() -> Result<(), Box<dyn std::error::Error>> {
    /// # let dir = tempfile::tempdir_in(env!("CARGO_MANIFEST_DIR"))?;
    /// # let (at, other) = (dir.path().join("a"), dir.path().join("b"));
    /// # std::fs::create_dir(&at)?;
    /// # std::fs::create_dir(&other)?;
    /// let volume = Volume::create(&at, &Options::default())?;
    /// let mut mtr = volume.begin();
    /// mtr.patch(PageId::ROOT, 0, b"both");
    /// mtr.commit()?.wait()?;
    /// let clone = volume.view().clone_to(&other, &Options::default())?;
    /// let mut mtr = volume.begin();
    /// mtr.patch(PageId::ROOT, 0, b"mine");
    /// mtr.commit()?.wait()?;
    /// assert_eq!(&clone.read(PageId::ROOT)?[..4], b"both");
    /// # clone.close()?;
    /// # volume.close()?;
    /// # Ok(()) }
    /// ```
    ///
    /// # Errors
    /// The errors of [`Volume::create`], [`View::read`] and [`Mtr::commit`](crate::Mtr::commit). After an error, a kill or a
    /// power cut the new directories may hold an unfinished clone. Opening it is refused with
    /// [`OpenError::UnfinishedClone`](crate::OpenError::UnfinishedClone). Cloning to them again starts over.
    pub fn clone_to(&self, to: impl Into<Placement>, options: &Options) -> Result<Volume, HistoryError> {
        let to = to.into();
        if let Some(clone) = self.share_to(to.clone(), options)? {
            return Ok(clone);
        }
        self.copy_to(&to, &self.options_of_clone(options)?)
    }

    /// The options for a clone: the original volume's page size and block size, and its keys unless `options` has some.
    fn options_of_clone(&self, options: &Options) -> Result<Options, KeyError> {
        let key_store = &self.state().reads().pages.reader.key_store;
        key_store.check_key()?;
        let keys = if options.keys.is_some() { options.keys.clone() } else { key_store.matching_keys()? };
        let small_blocks = options.small_blocks || self.state().reads().pages.reader.geometry().has_small_blocks();
        Ok(Options { page_size: self.page_size() as u32, small_blocks, keys, backup: None, ..options.clone() })
    }

    /// Like [`clone_to`](View::clone_to), if the clone can share its blocks with this volume. `None` if the pages would have
    /// to be copied: nothing is created in that case.
    ///
    /// # Errors
    /// The errors of `clone_to`.
    pub fn share_to(&self, to: impl Into<Placement>, options: &Options) -> Result<Option<Volume>, HistoryError> {
        self.state().reads().check_here()?;
        let Some(origin) = self.origin() else { return Ok(None) };
        // Shared blocks would give the clone the origin's data key, and damage that it does not know of.
        let has_key = origin.writer.key_store().list().is_some() || options.keys.is_some();
        let health = origin.health();
        if has_key || OF_DAMAGE.into_iter().any(|kind| health.condition(kind).is_some()) {
            return Ok(None);
        }
        let options = self.options_of_clone(options)?;
        let Some(clone) = origin.share(self.state(), &to.into(), &options)? else { return Ok(None) };
        super::shipping::set_commit_mode(&clone)?;
        let clone = Volume::from(clone);
        self.record(&clone);
        Ok(Some(clone))
    }

    /// Records the cloning in the audit trail of the original volume, or in the clone's if the original has none.
    fn record(&self, clone: &Volume) {
        let origin = self.origin().filter(|origin| origin.writer.options.audit.is_some());
        let subject = format!("LSN {} to volume {}", self.lsn(), clone.handle.writer.geometry.volume);
        origin.as_ref().unwrap_or(&clone.handle).writer.record(crate::health::event::Action::Cloned, &subject, None);
    }

    fn copy_to(&self, to: &Placement, options: &Options) -> Result<Volume, HistoryError> {
        let clone = Volume::from(OpenVolume::create_clone(to, options)?);
        let writer = clone.handle.writer.clone();
        if options.cold.is_none() {
            let own = self.origin().map(|origin| origin.writer.replicator().copies().cold().wanted);
            clone.handle.inherit_cold(own.unwrap_or(self.state().reads().pages.reader.cold))?;
        }
        let mut batch = Batch::default();
        let mut failed = None;
        self.state().each_page(|page| {
            if failed.is_none() {
                let bytes = self.read(page)?;
                if let Some(full) = batch.add(page, &bytes) {
                    failed = writer.append(&full).err();
                }
                writer.appender.mark_used(page);
            }
            Ok(())
        })?;
        if let Some(error) = failed {
            return Err(error.into());
        }
        if !batch.content.changes.is_empty() {
            writer.append(&batch.content)?;
        }
        clone.sync().wait()?;
        writer.finish_clone()?;
        super::shipping::set_commit_mode(&clone.handle)?;
        self.record(&clone);
        Ok(clone)
    }
}

#[derive(Default)]
struct Batch {
    content: MtrContent,
    bytes: usize,
}

impl Batch {
    /// Adds a page to the batch that is copied into a clone. Returns the batch once it is full.
    fn add(&mut self, page: PageId, bytes: &[u8]) -> Option<MtrContent> {
        let zero = bytes.iter().all(|b| *b == 0);
        // Every copied page is newly allocated except page 0, which the new volume already has.
        let what = if zero { ChangeKind::Zero } else { ChangeKind::Put(bytes.to_vec().into()) };
        self.bytes += if zero { 64 } else { bytes.len() };
        self.content.changes.push(MtrChange { page, what, fresh: page != PageId::ROOT });
        if self.bytes < BATCH_BYTES {
            return None;
        }
        self.bytes = 0;
        Some(std::mem::take(&mut self.content))
    }
}
