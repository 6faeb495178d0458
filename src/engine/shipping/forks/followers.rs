//! The forks of a standby. Each fork is a standby of its own backup, and the root volume's thread polls them one after
//! the other.

use super::place::VolumeDirs;
use super::{OPEN_MAX, former_writer, identity_of_copy};
use crate::base::clock;
use crate::base::lsn::Lsn;
use crate::bucket::Bucket;
use crate::config::options::Options;
use crate::engine::remote::calls::Calls;
use crate::engine::remote::fork_list::{ForkState, ListedFork};
use crate::engine::remote::log;
use crate::engine::remote::objects::LogObjectName;
use crate::engine::shipping::BackupResult;
use crate::engine::shipping::error::BackupError;
use crate::engine::shipping::following::{Following, Promotion};
use crate::engine::slot::placement::Azs;
use crate::engine::slot::side::stored_forks;
use crate::error::{OpenError, RemoteError};
use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};
use uuid::Uuid;

/// After fetching one fork's log for this long, a standby moves on to the other forks.
const TIME_SLICE: Duration = Duration::from_millis(500);
/// The pause after a fork's error.
const RETRY_DELAY: Duration = Duration::from_secs(1);
/// The slots of an open fork are checked this often.
const SLOT_CHECK_EVERY: Duration = Duration::from_secs(5);
/// A standby reopens a closed fork after this many polls that find no new log, to check the fork's slots and its
/// lineage.
const QUIET_POLLS: u32 = 60;

type ForkStep<'a> = &'a dyn Fn(&mut Following) -> BackupResult<()>;

/// The facts about their parent volume that a standby's forks need to follow their own backups.
#[derive(Clone)]
struct FollowedParent {
    place: VolumeDirs,
    azs: Azs,
    volume: Uuid,
    list: Vec<ListedFork>,
    /// Whether the list is of the term that the parent has followed. An older copy of the bucket may lack forks.
    is_list_current: bool,
    bucket: Bucket,
    options: Options,
}

impl FollowedParent {
    fn of(place: VolumeDirs, following: &Following) -> FollowedParent {
        FollowedParent {
            place,
            azs: following.mirror.azs.clone(),
            volume: following.mirror.shown.geometry.volume,
            list: following.log.lineage.forks.clone(),
            is_list_current: following.log.lineage.term == following.mirror.term(),
            bucket: following.log.calls.0.clone(),
            options: Options { door: false, on_event: None, ..following.mirror.options.clone() },
        }
    }

    fn root(following: &Following) -> FollowedParent {
        FollowedParent::of(VolumeDirs::root(&following.mirror.azs), following)
    }

    fn calls(&self, fork: &ListedFork) -> Calls {
        Calls(self.bucket.of_fork(fork.id))
    }

    /// Copies the list of forks to the disks, for checks without a key.
    fn record_list(&self) -> BackupResult<()> {
        let existing = self.list.iter().filter(|fork| fork.exists()).map(|fork| (fork.id, fork.name.clone()));
        Ok(stored_forks::write(&self.azs, existing.collect())?)
    }

    /// Deletes the local copies of removed forks. Returns false if a copy stays because it is in use.
    fn delete_removed(&self) -> BackupResult<bool> {
        let mut is_done = true;
        for fork in self.place.forks()? {
            let Some(own) = fork.superblock() else { continue };
            let listed = self.list.iter().find(|listed| listed.id == own.geometry.log);
            let is_removed = listed.map_or(own.is_standby() && self.is_list_current, |listed| !listed.exists());
            if is_removed {
                let options = &self.options;
                is_done &=
                    fork.named(|| Ok(!former_writer::is_only_a_copy(&fork, options)? || fork.delete(options)?))?;
            }
        }
        Ok(is_done)
    }

    fn open(&self, fork: &ListedFork) -> BackupResult<Following> {
        let place = self.place.fork(&fork.name);
        let calls = self.calls(fork);
        let own = if place.exists()? { place.superblock() } else { None };
        match own {
            // If the fork's missing directories cannot be created, the fork runs with fewer slots and reports the
            // missing ones.
            Some(own) if own.geometry.log == fork.id => drop(place.make_missing(fork.id, &self.options)),
            Some(_) => {
                place.check_name(&self.options)?;
                let why = "an earlier fork with this name is in use here, or has its own commits; close its readers, \
                    or delete it with `quorate fork --remove`: its commits cannot be read once the parent has \
                    released its state";
                return Err(OpenError::Placement(why.into()).into());
            }
            None => {
                log::RemoteLog::open(&calls)?.newest_complete()?;
                place.make(&self.options)?;
            }
        }
        Following::start_fork(&place.placement(), &calls, &self.options, identity_of_copy(fork.id, self.volume))
    }

    /// Calls `step` with each fork that has a backup, parents first, and fetches all its log. A fork that fails is
    /// added to `skipped` with its error. Skipped forks and their own forks are left alone.
    fn complete(&self, step: ForkStep<'_>, skipped: &mut BTreeMap<Uuid, BackupError>) -> BackupResult<()> {
        // Ignore an error in deleting the files of a removed fork. The parent retains no state for that fork, so the
        // leftover files are later treated like a fork whose creation was never finished.
        drop(self.delete_removed());
        for fork in self.list.iter().filter(|fork| fork.needs_backup()) {
            if skipped.contains_key(&fork.id) {
                continue;
            }
            match self.complete_one(fork, step) {
                Ok(Some(parent)) => parent.complete(step, skipped)?,
                Ok(None) => (),
                Err(e) => {
                    // Fail instead of skipping the fork if the whole bucket is unavailable.
                    log::newest_lineage(&Calls(self.bucket.clone()))?;
                    skipped.insert(fork.id, e.of_fork(&self.place.fork(&fork.name).name));
                }
            }
        }
        Ok(())
    }

    /// Opens one fork as a standby, calls `step` with it, and fetches all its log. `None` if there is nothing to fetch.
    fn complete_one(&self, fork: &ListedFork, step: ForkStep<'_>) -> BackupResult<Option<FollowedParent>> {
        let mut following = match self.open(fork) {
            Err(e) if e.is_without_state() && fork.state == ForkState::Pending => return Ok(None),
            Err(e) if matches!(e.of_bucket(), Some(RemoteError::Ahead { .. })) && self.owns(fork)? => return Ok(None),
            following => following?,
        };
        step(&mut following)?;
        fetch_all(&mut following)?;
        Ok(Some(FollowedParent::of(self.place.fork(&fork.name), &following)))
    }

    /// Whether an interrupted promotion has already made the local copy of the fork the owner of its backup.
    fn owns(&self, fork: &ListedFork) -> BackupResult<bool> {
        let own = self.place.fork(&fork.name).superblock();
        Ok(log::newest_lineage(&self.calls(fork))?
            .zip(own)
            .is_some_and(|(lineage, own)| lineage.geometry == own.geometry))
    }
}

pub fn fetch_all(following: &mut Following) -> BackupResult<()> {
    while following.fill()? {}
    following.mirror.publish()
}

/// Makes a standby and its forks the owners of their backups. All steps that need no claim in the bucket run first, so
/// that a failure in those steps fences no writer. Returns the forks that were skipped after an error. A switchover
/// fails instead, if it finds that error before its claim. `check` is the last step before the claim.
pub fn claim_family(
    root: &mut Following,
    promotion: Promotion,
    check: impl FnOnce(&mut Following) -> BackupResult<()>,
) -> BackupResult<BTreeSet<Uuid>> {
    let mut skipped = BTreeMap::new();
    let is_known = promotion.vacancy.is_some_and(|vacancy| vacancy.lineage == root.log.lineage.term);
    let lineage = if is_known { Some(root.log.lineage.clone()) } else { log::newest_lineage(&root.log.calls)? };
    if lineage.is_some_and(|lineage| !lineage.forks.is_empty()) {
        root.prepare_claim(promotion)?;
        FollowedParent::root(root).complete(&|fork| fork.prepare_claim(Promotion::OF_FORK), &mut skipped)?;
    } else if !root.is_caught_up() {
        root.prepare_claim(promotion)?;
    }
    // After a switchover the old primary still has everything, and can repair the bucket until it is replaced.
    if promotion.end.is_some()
        && let Some((_, error)) = skipped.pop_first()
    {
        return Err(BackupError::NotPromoted(Box::new(error)));
    }
    check(root)?;
    root.claim(promotion)?;
    FollowedParent::root(root).complete(&|fork| fork.claim(Promotion::OF_FORK), &mut skipped)?;
    Ok(skipped.into_keys().collect())
}

#[derive(Default)]
struct FollowedFork {
    open: Option<Following>,
    /// The facts about this fork that its children need. They were recorded when this fork last had all the log in
    /// its backup.
    as_parent: Option<FollowedParent>,
    /// The name of the fork's next log object, if its last poll found nothing newer.
    next: Option<LogObjectName>,
    is_busy: bool,
    quiet_polls: u32,
    slots_checked: Option<Instant>,
    bytes_left: u64,
    dropped: Option<(String, Lsn, Lsn)>,
    error: Option<(String, Instant)>,
}

impl FollowedFork {
    /// Polls the fork's backup, and fetches new log for a limited time. Returns whether new log has arrived.
    fn step(&mut self, parent: &FollowedParent, fork: &ListedFork) -> BackupResult<bool> {
        let place = parent.place.fork(&fork.name);
        self.quiet_polls = self.quiet_polls.wrapping_add(1);
        let is_quiet = self.open.is_none() && !self.is_busy && !self.quiet_polls.is_multiple_of(QUIET_POLLS);
        if is_quiet
            && let Some(next) = self.next
            && parent.calls(fork).read(&next.to_string(), 0..1)?.is_none()
        {
            return Ok(false);
        }
        let following = match &mut self.open {
            Some(following) => following,
            closed => closed.insert(parent.open(fork).map_err(BackupError::into_loss)?),
        };
        let begun = clock::now();
        if self.slots_checked.is_none_or(|at| clock::since(at) >= SLOT_CHECK_EVERY) {
            self.slots_checked = Some(begun);
            // If the fork's missing directories cannot be created, the fork runs with fewer slots and reports the
            // missing ones.
            drop(place.make_missing(fork.id, &parent.options));
            following.mirror.check_slots()?;
        }
        let before = following.mirror.end;
        let mut has_more = following.poll()?;
        while has_more && clock::since(begun) < TIME_SLICE {
            has_more = following.poll()?;
        }
        self.next = if has_more { None } else { following.next };
        if following.fill()? {
            while following.fill()? && clock::since(begun) < 2 * TIME_SLICE {}
            following.mirror.publish()?;
            has_more = true;
        }
        self.is_busy = has_more || following.mirror.code()?;
        self.bytes_left = following.mirror.bytes_left();
        if let Some((from, to)) = following.dropped {
            self.dropped = Some((place.name.clone(), from, to));
        }
        if following.is_caught_up() {
            self.as_parent = Some(FollowedParent::of(place, following));
        }
        if following.mirror.end > before {
            self.quiet_polls = 0;
        }
        Ok(following.mirror.end > before)
    }
}

#[derive(Default)]
pub struct ForkFollowers {
    forks: BTreeMap<Uuid, FollowedFork>,
    /// For each parent volume, the list of its forks as of the last time that the standby updated its local copies of
    /// those forks.
    applied: BTreeMap<Uuid, Vec<ListedFork>>,
    list_error: Option<String>,
}

impl ForkFollowers {
    /// Fetches some log for each fork that has work left, or for all forks if `polls` is set. Returns whether new log
    /// has arrived.
    pub fn step(&mut self, root: &Following, polls: bool) -> bool {
        let mut has_new_log = false;
        let mut seen = BTreeSet::new();
        let mut applied = std::mem::take(&mut self.applied);
        let mut waiting = vec![FollowedParent::root(root)];
        self.list_error = None;
        while let Some(parent) = waiting.pop() {
            if applied.remove(&parent.volume).as_ref() == Some(&parent.list) || self.apply_list(&parent) {
                self.applied.insert(parent.volume, parent.list.clone());
            }
            for listed in parent.list.iter().filter(|fork| fork.state == ForkState::Stored && seen.insert(fork.id)) {
                has_new_log |= self.step_one(&parent, listed, polls);
                waiting.extend(self.forks.get(&listed.id).and_then(|fork| fork.as_parent.clone()));
            }
        }
        self.forks.retain(|id, _| seen.contains(id));
        has_new_log
    }

    fn apply_list(&mut self, parent: &FollowedParent) -> bool {
        for fork in parent.list.iter().filter(|fork| !fork.exists()) {
            self.forks.remove(&fork.id);
        }
        let recorded = parent.record_list();
        let deleted = parent.delete_removed();
        match recorded.and(deleted) {
            Ok(is_done) => is_done,
            Err(e) => {
                self.list_error = Some(e.to_string());
                false
            }
        }
    }

    fn step_one(&mut self, parent: &FollowedParent, listed: &ListedFork, polls: bool) -> bool {
        let others_open = self.forks.iter().filter(|(id, fork)| **id != listed.id && fork.open.is_some()).count();
        let is_crowded = self.forks.len() > OPEN_MAX;
        let fork = self.forks.entry(listed.id).or_insert_with(|| FollowedFork { is_busy: true, ..Default::default() });
        if !polls && !fork.is_busy || fork.error.as_ref().is_some_and(|(_, at)| clock::since(*at) < RETRY_DELAY) {
            return false;
        }
        let stepped = parent.place.fork(&listed.name).named(|| fork.step(parent, listed));
        fork.error = stepped.as_ref().err().map(|e| (e.to_string(), clock::now()));
        if stepped.is_err() {
            fork.next = None;
            fork.is_busy = false;
        }
        // Keep the fork open after a bucket error. The fork may be waiting for a new lineage, and closing it would
        // restart the timeout of that wait.
        let is_broken = stepped.as_ref().is_err_and(|e| e.of_bucket().is_none());
        if is_broken || others_open >= OPEN_MAX || is_crowded && !fork.is_busy && fork.quiet_polls >= QUIET_POLLS {
            fork.open = None;
        }
        stepped.unwrap_or(false)
    }

    pub fn is_busy(&self) -> bool {
        self.forks.values().any(|fork| fork.is_busy)
    }

    /// Whether the last poll of each fork found nothing newer. Failing forks are ignored, because a promotion skips
    /// them.
    pub fn are_caught_up(&self) -> bool {
        self.forks.values().all(|fork| fork.next.is_some() || fork.error.is_some())
    }

    pub fn bytes_left(&self) -> u64 {
        self.forks.values().filter(|fork| fork.error.is_none()).map(|fork| fork.bytes_left).sum()
    }

    /// The ranges of log that forks have discarded, each with the fork's name.
    pub fn dropped(&self) -> Vec<(String, Lsn, Lsn)> {
        self.forks.values().filter_map(|fork| fork.dropped.clone()).collect()
    }

    pub fn error(&self) -> Option<String> {
        self.list_error.clone().or_else(|| self.forks.values().find_map(|fork| Some(fork.error.clone()?.0)))
    }
}
