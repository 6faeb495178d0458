//! Keeps the list of forks in the bucket's lineage up to date. The list must name the same forks as the last manifest
//! that was shipped.

use super::Shipper;
use crate::base::lsn::{Lsn, PageId};
use crate::engine::recovery::recover::decode_manifest;
use crate::engine::remote::fork_list::{self, ForkState, ListedFork};
use crate::engine::remote::log::RemoteLog;
use crate::engine::remote::objects::Lineage;
use crate::engine::remote::prune;
use crate::engine::shipping::BackupResult;
use crate::engine::shipping::origin::ShipperOrder;
use uuid::Uuid;

/// The probable length of a manifest.
const MANIFEST_BYTES: usize = 16 << 10;

#[derive(Default)]
pub(super) struct KnownForks {
    /// The list of forks in the newest lineage that this process knows, and that lineage's retention period in seconds.
    pub listed: Vec<ListedFork>,
    pub keep: u64,
    /// The address of a manifest in the bucket, and the forks for which that manifest retains a state.
    held: Option<(Lsn, Vec<(Uuid, String)>)>,
    /// The number of the volume's newest encryption key when the list of forks was last checked.
    data_key: u32,
}

impl Shipper<'_> {
    /// Whether the forks' backups are waiting for this volume's shipper. They wait for it to ship the creation or
    /// removal of a fork, to ship a new encryption key, or to list a fork's backup as restorable.
    pub(super) fn do_forks_wait(&self) -> bool {
        let keys = &self.origin.reader().key_store;
        let held = self.origin.named_forks();
        let listed = self.forks.listed.iter().filter(|fork| fork.exists()).map(|fork| fork.id);
        let has_new_key = !held.is_empty() && keys.newest_number() != self.forks.data_key;
        let is_stored = |fork: &ListedFork| fork.state == ForkState::Pending && self.family.has_state(fork.id);
        !keys.is_locked()
            && (has_new_key || self.forks.listed.iter().any(is_stored) || !listed.eq(held.iter().map(|(id, _)| *id)))
    }

    /// Writes a new lineage if the forks have changed, and passes the list of forks to the scheduler that uploads the
    /// forks. Does nothing until the newest shipped state can be restored from the bucket.
    pub(super) fn list_forks(&mut self) -> BackupResult<()> {
        let reader = self.origin.reader();
        let Some(position) = self.stage.position().filter(|p| p.complete == p.state && !p.complete.is_none()) else {
            return Ok(());
        };
        if reader.key_store.is_locked() || self.origin.order() == ShipperOrder::Quit {
            return Ok(());
        }
        if !reader.geometry().is_fork && self.family.take_check_request() {
            self.resume_point()?;
        }
        if !self.forks.listed.is_empty() || !self.origin.named_forks().is_empty() {
            if self.forks.held.as_ref().is_none_or(|(manifest, _)| *manifest != position.base) {
                self.forks.held = Some((position.base, self.held_at(position.base)?));
            }
            if self.next_list(&self.forks.listed) != self.forks.listed {
                self.take_term()?;
            }
        }
        self.forks.data_key = reader.key_store.newest_number();
        self.family.publish(reader.geometry().log, &self.forks.listed, self.forks.keep)
    }

    fn held_at(&self, manifest: Lsn) -> BackupResult<Vec<(Uuid, String)>> {
        if manifest.is_none() {
            return Ok(Vec::new());
        }
        let reader = self.origin.reader();
        let record = match reader.record(manifest, MANIFEST_BYTES) {
            Ok(record) => record,
            // Read the manifest from the bucket, because the writer may have freed its own copy during a long upload.
            Err(faults) => {
                let stored = RemoteLog::open(&self.calls)?.record(manifest, MANIFEST_BYTES)?.unwrap_or_default();
                reader.check(&stored, manifest).map_err(|_| reader.lost_record(PageId::ROOT, manifest, faults))?
            }
        };
        Ok(decode_manifest(manifest, &record)?.past.named_forks().collect())
    }

    /// The list of forks to store in the next lineage. It names the forks of the bucket's last manifest. If the shipper
    /// does not know those forks yet, it names the forks in `list`.
    pub(super) fn next_list(&self, list: &[ListedFork]) -> Vec<ListedFork> {
        let is_last = |manifest: Lsn| self.stage.position().is_some_and(|position| position.base == manifest);
        let held = match &self.forks.held {
            Some((manifest, held)) if is_last(*manifest) => held.clone(),
            _ => list.iter().filter(|fork| fork.exists()).map(|fork| (fork.id, fork.name.clone())).collect(),
        };
        fork_list::updated(list, &held, |id| self.family.has_state(id), self.age(), self.forks.keep)
    }

    /// Sets a new lineage's list of forks. A new backup must list all forks from the start. Otherwise standbys would
    /// treat the unlisted forks as removed.
    pub(super) fn fill_list(&mut self, lineage: &mut Lineage, is_first: bool) -> BackupResult<()> {
        self.forks.keep = self.retention_secs(lineage);
        let list = if is_first {
            fork_list::updated(&[], &self.origin.named_forks(), |_| false, 0, 0)
        } else {
            self.next_list(&lineage.forks)
        };
        lineage.forks.clear();
        for fork in list {
            if fork.state != ForkState::Expired || prune::has_fork(&self.calls, fork.id)? {
                lineage.forks.push(fork);
            }
        }
        Ok(())
    }

    /// Records the list of forks in a lineage that was just written, and starts deleting the backups of expired forks.
    pub(super) fn take_list(&mut self, list: Vec<ListedFork>) {
        self.forks.listed.clone_from(&list);
        if list.iter().any(|fork| fork.state == ForkState::Expired) {
            let calls = self.calls.clone();
            self.maintenance.start(None, move || Ok(prune::delete_forks(&calls, &list).map(drop)?));
        }
    }
}
