//! A volume that follows a bucket: it finds its place in the bucket's log, polls for the next log object, and can take
//! over the backup.

mod download;
mod promotion;
mod standby_volume;

pub use promotion::Promotion;
#[cfg(any(test, feature = "sim"))]
pub use standby_volume::ShownState;
pub use standby_volume::StandbyVolume;

use crate::base::bugs::seeded_bug;
use crate::base::clock;
use crate::base::cold::Cold;
use crate::base::lsn::{Lsn, Slot, SlotSet};
use crate::config::options::Options;
use crate::config::placement::Placement;
use crate::engine::checkpoint::freed::{FreedRanges, bytes_in};
use crate::engine::format::backup_note::BackupNote;
use crate::engine::format::superblock::{ColdSetting, Geometry};
use crate::engine::recovery::recover::recover;
use crate::engine::recovery::survey::Survey;
use crate::engine::remote::calls::Calls;
use crate::engine::remote::log::{self, RemoteLog};
use crate::engine::remote::log_object::{BYTES_MAX, LogObject, LogObjectHeader};
use crate::engine::remote::objects::{LINEAGES, LogObjectName, MARK, end_of_term, numbered};
use crate::engine::remote::ownership;
use crate::engine::shipping::comparison::LogExtent;
use crate::engine::shipping::forks::former_writer;
use crate::engine::shipping::gate::{self, Applicant, FoundBackup, Role};
use crate::engine::shipping::mirror::{Mirror, MirrorTarget};
use crate::engine::shipping::stored_states::StoredState;
use crate::engine::shipping::{BackupResult, comparison};
use crate::engine::slot::access::VolumeAccess;
use crate::engine::slot::fork_places;
use crate::engine::slot::placement::Azs;
use crate::engine::slot::side::backup_lock::is_backup_running;
use crate::engine::slot::side::stored_backup::{self, StoredBackup};
use crate::engine::slot::workers::start;
use crate::engine::writer::lifecycle::open::{new_directories, new_id};
use crate::error::{ErrorKind, OpenError, RemoteError};
use crate::health::Upstream;
use std::sync::Arc;
use std::time::{Duration, Instant};
use uuid::Uuid;

/// After this many polls that find nothing, a standby also checks for a new term, because the object that marks the old
/// term as closed may have been deleted.
const FENCE_CHECK_EVERY: u64 = 60;
/// If a standby polls the bucket this much later than planned, it also checks for a newer claim. During the delay, the
/// next log object may have been created and then lost.
const POLL_OVERDUE_AFTER: Duration = Duration::from_secs(1);
/// A standby counts as lagging once it has found at least three new log objects in a row, and has spent this long
/// reading them. It then lists the log objects and fetches many at once.
const ONE_BY_ONE_MAX: Duration = Duration::from_millis(250);

pub struct Following<M = Mirror> {
    pub mirror: M,
    pub log: RemoteLog,
    /// The header of the last log object that was completely written to the slots.
    pub last: Option<Arc<LogObjectHeader>>,
    /// The name of the next log object. `None` if the lineage must be read again.
    pub next: Option<LogObjectName>,
    misses: u64,
    /// The number of log objects found in a row, and the total time of their requests.
    hits: (u64, Duration),
    /// When the last request for the next log object began.
    asked: Instant,
    /// The term of a claim that has no lineage yet, and when that claim was first seen.
    claimed: Option<(u64, Instant)>,
    /// Whether the user allows the volume to discard commits. That ends once it has caught up.
    may_discard: bool,
    /// The range of log that this volume has discarded, because the bucket does not have it.
    pub dropped: Option<(Lsn, Lsn)>,
    /// The term that a successful promotion has acquired.
    pub owned: Option<promotion::OwnedTerm>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum CatchUp {
    Done,
    /// The bucket has no complete state yet that the standby could advance to.
    NoState,
    /// The standby stopped reading the bucket's log, because another process has claimed a higher term.
    Outbid,
}

/// The volume that is already in the standby's directories.
struct LocalVolume {
    geometry: Geometry,
    state: MirrorTarget,
    /// The term that the volume has followed, if it is a standby.
    followed: Option<Upstream>,
    /// Whether recovery has found the end of the volume's log.
    is_recovered: bool,
    cold: ColdSetting,
    is_synchronous: bool,
    /// The slots that have the volume's files.
    slots: SlotSet,
}

impl MirrorTarget {
    pub fn of(state: &StoredState) -> MirrorTarget {
        let manifest = state.outline.as_ref().map(|outline| &outline.manifest);
        let (redo, freed) = manifest.map_or((Lsn::NONE, FreedRanges::default()), |m| (m.redo, m.freed.clone()));
        MirrorTarget { history: state.history.clone(), named: (state.base, redo), freed, end: state.lsn }
    }
}

impl StoredState {
    /// The erasure coding setting of the volume that shipped this state.
    pub fn cold(&self) -> Cold {
        self.outline.as_ref().map_or(Cold::Off, |outline| outline.manifest.cold)
    }
}

impl LocalVolume {
    /// Reads the volume in the directories. `None` if they are blank.
    fn read(azs: &Azs, workers: &impl VolumeAccess) -> BackupResult<Option<LocalVolume>> {
        let survey = match Survey::take_all(workers) {
            Err(OpenError::NoVolume(_)) => return Ok(None),
            survey => survey?,
        };
        let all = survey.ours().iter().filter_map(|slot| survey.files(slot)).flat_map(|files| &files.superblocks);
        let Some(newest) = survey.newest_superblock() else { return Ok(None) };
        // The slots may have both a standby's superblock and a writer's superblock. If there is a fence without
        // a term, the change from writer to standby was interrupted, so use the standby's superblock. Otherwise that
        // superblock is left over from before a promotion.
        let was_changing = azs.backup.fence.as_ref().is_some_and(|fence| fence.term == 0 && !fence.is_paused);
        let standby = all.filter(|s| s.is_standby() && was_changing).max_by_key(|s| s.number);
        let own = standby.unwrap_or(newest);
        let geometry = survey.geometry;
        let recovered = match recover(workers) {
            Ok(recovered) if own == newest => Some(recovered),
            _ => None,
        };
        let end = (own.manifest + 1).max(own.history.last().begin);
        let state = match &recovered {
            Some(r) => {
                MirrorTarget { history: r.history.clone(), named: r.named, freed: r.freed.clone(), end: r.log_end.end }
            }
            None => MirrorTarget {
                history: own.history.clone(),
                named: (own.manifest, own.redo),
                freed: Default::default(),
                end,
            },
        };
        let followed = match &own.upstream {
            Some(upstream) if own.is_standby() => Some(upstream.clone()),
            _ => None,
        };
        Ok(Some(LocalVolume {
            geometry,
            state,
            followed,
            is_recovered: recovered.is_some(),
            cold: survey.cold(),
            is_synchronous: survey.lease().is_some(),
            slots: survey.ours(),
        }))
    }
}

/// The backup that a standby finds in a bucket. A term counts even if its first upload is unfinished.
fn found_in(log: &RemoteLog) -> FoundBackup {
    FoundBackup { term: log.unfinished.unwrap_or(log.lineage.term), ..FoundBackup::of(&log.lineage) }
}

impl Following {
    /// Makes the directories a standby of the bucket. They can be read once this returns.
    pub fn start(at: &Placement, calls: &Calls, options: &Options) -> BackupResult<Following> {
        Following::start_on(at, calls, options, start)
    }

    /// Like `start`, but for a named fork. If this creates a new standby of the fork, that standby gets the identity
    /// `volume`.
    pub fn start_fork(at: &Placement, calls: &Calls, options: &Options, volume: Uuid) -> BackupResult<Following> {
        Following::start_as(at, calls, options, start, Some(volume))
    }
}

impl<F: VolumeAccess> Following<Mirror<F>> {
    /// Like `Following::start`, but the argument `start` supplies the access to the slots.
    pub fn start_on(
        at: &Placement,
        calls: &Calls,
        options: &Options,
        start: impl Fn(&Azs, &Options) -> Result<Arc<F>, OpenError>,
    ) -> BackupResult<Self> {
        Following::start_as(at, calls, options, start, None)
    }

    fn start_as(
        at: &Placement,
        calls: &Calls,
        options: &Options,
        start: impl Fn(&Azs, &Options) -> Result<Arc<F>, OpenError>,
        fork: Option<Uuid>,
    ) -> BackupResult<Self> {
        options.check_limit()?;
        let log = RemoteLog::open(calls)?;
        if fork.is_none() {
            log.check_is_root()?;
        }
        let mut options = options.clone().keys(None).caretaker(true).backup(None);
        options.upstream = Some(calls.0.clone());
        let found = match Azs::open(at, options.allow_volatile, options.allow_remote) {
            Err(OpenError::NoVolume(_)) => None,
            azs if fork.is_some() => Some(azs?.without_unwritable()),
            azs => Some(azs?),
        };
        let read = |azs: &Azs| LocalVolume::read(azs, &*start(azs, &options)?);
        // Ignore the remains of an earlier fork with this name, which a disk may still hold if it has become read-only.
        let is_remainder = |local: &LocalVolume| {
            let is_present = |slot: Slot| found.as_ref().is_some_and(|azs| azs.probe_of(slot).is_some());
            fork.is_some() && local.geometry.log != log.lineage.geometry.log && !local.slots.iter().any(is_present)
        };
        let local = match &found {
            Some(azs) => read(azs)?.filter(|local| !is_remainder(local)),
            None => None,
        };
        let (azs, geometry) = match (found, &local, fork) {
            (Some(azs), Some(local), _) => {
                gate::admit(calls.name(), &Applicant::reader(local.geometry), Some(&FoundBackup::of(&log.lineage)))?;
                (azs, local.geometry)
            }
            (Some(azs), None, Some(volume)) if azs.present().contains(&None) => {
                (azs.with_new_slots(options.file_mode)?, Geometry { volume, ..log.lineage.geometry })
            }
            _ => {
                // Create no directories if the bucket has no complete state.
                log.newest_complete()?;
                let volume = match fork {
                    Some(volume) => volume,
                    None => {
                        fork_places::check_outside(at)?;
                        new_id()?
                    }
                };
                (new_directories(at, &options, 1, true)?.0, Geometry { volume, ..log.lineage.geometry })
            }
        };
        let upstream = Upstream { url: calls.0.own_url(), follows: true, trouble: None, term: log.lineage.term };
        let mut mirror = Mirror::new(start(&azs, &options)?, azs, geometry, upstream, &options)?;
        mirror.lock_alone(local.as_ref().map_or(1, |local| local.state.history.last().epoch))?;
        mirror.spans = log.spans.clone();
        let mut following = Following::new(mirror, log);
        // Read the volume's slots again, because a writer may have opened and closed the volume before this process
        // took the locks.
        let local = if local.is_some() { read(&following.mirror.azs)? } else { None };
        match local {
            Some(local) => {
                let change = options.cold.filter(|wanted| *wanted != local.cold.wanted);
                following.mirror.check_holes(local.slots, change.unwrap_or(Cold::Off))?;
                following.mirror.shown.cold = change.map_or(local.cold, |wanted| local.cold.with(wanted));
                following.resume_local(local)?;
            }
            None => {
                let state = StoredState::newest(&following.log)?;
                following.mirror.choose_cold(state.cold())?;
                following.mirror.jump_to(&state, Lsn::NONE, &following.log)?;
            }
        }
        let stored = &following.mirror.azs.backup;
        if stored.note.is_some() || stored.ended.is_some() {
            stored_backup::end(&following.mirror.azs, Vec::new())?;
        }
        stored_backup::remove_fence(&following.mirror.azs)?;
        Ok(following)
    }

    /// Starts following with the volume that is already in the directories. Fails if that would discard log that must
    /// be kept.
    fn resume_local(&mut self, local: LocalVolume) -> BackupResult<()> {
        let own = &local.state;
        let bucket = self.log.calls.name();
        let (common, is_bucket_behind) = self.compare((&own.history, own.end))?;
        let has_more = bytes_in(own.history.entries(), common, own.end) > 0;
        if let Some(Upstream { url, term, .. }) = local.followed {
            // The next step records the bucket, and a promotion fences only that one. So another bucket must be
            // refused now, and not by the first poll. The root has decided for its forks.
            if url != self.log.calls.0.own_url() && !local.geometry.is_fork && !self.mirror.options.destroys {
                let standby = Applicant { term, role: Role::Standby, ..Applicant::reader(local.geometry) };
                gate::admit(bucket.clone(), &standby, Some(&found_in(&self.log)))?;
                if has_more {
                    return Err(RemoteError::WouldDiscard { bucket, common }.into());
                }
            }
            self.mirror.set_term(term);
            // The first poll decides whether the bucket continues the standby's log.
            if local.is_recovered {
                return self.mirror.show(local.state, common, false, &self.log);
            } else if has_more && !is_bucket_behind {
                self.discard(common, own.end)?;
            }
            return self.mirror.jump(common, &self.log);
        }
        if self.mirror.azs.backup.is_unknown {
            self.mirror.azs.backup = StoredBackup::read_whole(&self.mirror.azs)?;
        }
        let files = &self.mirror.azs.backup;
        let lineage = &self.log.lineage;
        let note = files.note.as_ref().filter(|note| note.term > 0 && note.bucket == bucket);
        let is_replaced = note.is_some_and(|note| gate::is_replaced(lineage, local.geometry.volume, note.term));
        // If the fence is marked as paused, a switchover was interrupted. The bucket may then lack the
        // volume's last commits, so those commits must not be discarded.
        let is_given_up = files.fence.as_ref().is_some_and(|fence| !fence.is_paused);
        // Detect a bucket that lacks commits which this volume has already shipped. That happens if the volume has
        // since moved to another bucket, or if the bucket was replaced by an older copy.
        let is_outdated = files.fence.as_ref().is_some_and(|fence| {
            (fence.bucket != bucket || is_bucket_behind && !is_replaced)
                && bytes_in(own.history.entries(), common, fence.shipped.min(own.end)) > 0
        });
        if is_outdated || (has_more || !local.is_recovered) && !is_given_up && !is_replaced {
            return Err(RemoteError::Ahead { bucket, common }.into());
        }
        let Mirror { azs, options, .. } = &self.mirror;
        if !options.destroys {
            let noted = note.into_iter().chain(&files.fence).map(|note| note.acknowledged).max();
            let acknowledged = match noted {
                Some(noted) if local.is_synchronous && !noted.is_none() => Some(noted),
                _ if local.is_recovered => Some(own.end),
                _ => None,
            };
            seeded_bug!(RejoinDiscards: acknowledged = Some(common));
            if !is_given_up && !is_replaced && !local.geometry.is_fork {
                let why = "the volume is a primary, and has no record that a standby has replaced it: specify the standby's \
                        directories, or add --destroy (`Options::destroy`) to make this volume read-only";
                return Err(OpenError::of_kind(ErrorKind::Invalid, why).into());
            } else if acknowledged.is_none_or(|end| bytes_in(own.history.entries(), common, end) > 0) {
                return Err(RemoteError::WouldDiscard { bucket, common }.into());
            }
        }
        if !is_given_up && !is_replaced && is_backup_running(azs) {
            let why = "the volume is still the primary, and its backup is running; specify the standby's \
                    directories, or stop that process first";
            return Err(OpenError::Placement(why.into()).into());
        }
        former_writer::check_held(azs, &self.log, has_more || !local.is_recovered, options)?;
        self.log.newest_complete()?;
        former_writer::give_up(azs, &self.log.calls.0, is_given_up || is_replaced, options)?;
        self.mirror.shipped = note.map_or(Lsn::MAX, |n| n.shipped.min(end_of_term(&self.log.spans, n.term)));
        // Record the volume as fenced, so that it cannot accidentally become a writer again.
        let fence = BackupNote { bucket, shipped: common, is_fenced: true, ..BackupNote::default() };
        stored_backup::write(&self.mirror.azs, &fence)?;
        self.dropped = has_more.then_some((common, own.end));
        self.mirror.replace_state(common, self.mirror.shipped, &self.log)
    }

    /// Copies one missing frame of log from the bucket to a slot. Returns false if there is no such frame.
    pub fn fill(&mut self) -> BackupResult<bool> {
        let filled = self.mirror.fill(Lsn::NONE, &self.log);
        if !matches!(filled, Ok(true)) {
            self.log.clear_object_cache();
        }
        if filled.is_err() {
            // Make the next poll reread the lineage, because a newer lineage may have replaced it, and its log objects
            // may be gone.
            self.next = None;
        }
        filled
    }
}

impl<M: StandbyVolume> Following<M> {
    pub fn new(mirror: M, log: RemoteLog) -> Following<M> {
        Following {
            may_discard: mirror.state().options.destroys,
            mirror,
            log,
            last: None,
            next: None,
            misses: 0,
            hits: (0, Duration::ZERO),
            asked: clock::now(),
            claimed: None,
            dropped: None,
            owned: None,
        }
    }

    /// Returns the address up to which a volume and the bucket have the same log. Also returns a flag, which is true if
    /// the bucket's log lags behind the volume's log, or if the bucket has no complete state.
    fn compare(&self, own: LogExtent<'_>) -> BackupResult<(Lsn, bool)> {
        let Some(head) = &self.log.head else { return Ok((Lsn::NONE, true)) };
        let position = head.position;
        let mut history = head.history.clone();
        let outline = if position.base >= position.floor { self.log.outline(position.base)? } else { None };
        history.extend_back(outline.as_ref().map_or(&[], |outline| &outline.manifest.history));
        let is_behind = comparison::holds(own, head) && bytes_in(own.0.entries(), position.end, own.1) > 0;
        Ok((comparison::common_end(own, (&history, position.end)), is_behind || position.complete.is_none()))
    }

    /// Reads the bucket's newest log, and fails unless the gate admits this standby to it in `role`.
    fn reopen(&self, role: Role) -> BackupResult<RemoteLog> {
        let log = RemoteLog::open(&self.log.calls)?;
        seeded_bug!(ReopenedWithoutGate: return Ok(log));
        let own = self.mirror.state();
        let role = if self.may_discard { Role::Reader } else { role };
        let applicant = Applicant { geometry: own.geometry, term: own.term, reached: own.end, role };
        gate::admit(log.calls.name(), &applicant, Some(&found_in(&log)))?;
        Ok(log)
    }

    /// Fails unless the standby may discard its log from `common` to `end`.
    fn discard(&mut self, common: Lsn, end: Lsn) -> BackupResult<()> {
        seeded_bug!(StandbyDiscards: self.may_discard = true;);
        if !self.may_discard {
            return Err(RemoteError::WouldDiscard { bucket: self.log.calls.name(), common }.into());
        }
        self.dropped = Some((common, end));
        Ok(())
    }

    /// Jumps to the bucket's newest state, skipping the states in between.
    fn jump(&mut self, common: Lsn) -> BackupResult<()> {
        self.last = None;
        self.mirror.jump(common, &self.log)
    }

    /// Polls the bucket once. Returns whether more log may be available immediately.
    pub fn poll(&mut self) -> BackupResult<bool> {
        let calls = self.log.calls.clone();
        let (hits, waited) = std::mem::take(&mut self.hits);
        let is_behind = hits >= 3 && waited >= ONE_BY_ONE_MAX;
        seeded_bug!(FetchedOneByOne: is_behind = false);
        if let Some(name) = self.next.take()
            && !is_behind
        {
            let text = name.to_string();
            let asked_before = std::mem::replace(&mut self.asked, clock::now());
            let found = calls.read(&text, 0..BYTES_MAX)?;
            let is_late =
                clock::since(asked_before) > self.mirror.state().options.poll.1.saturating_add(POLL_OVERDUE_AFTER);
            self.misses = if found.is_none() { self.misses + 1 } else { 0 };
            // After reading a log object, run a fence check before applying the object. The check is unnecessary if
            // every later owner of the bucket must include that object in its own log (I76, F13).
            let is_due = is_late || self.misses.is_multiple_of(FENCE_CHECK_EVERY);
            let needs_fence_check = match &found {
                Some(bytes) => bytes != MARK && (is_late || !self.log.lineage.has_final_uploads()),
                None => is_due,
            };
            seeded_bug!(PollWithoutFenceCheck: needs_fence_check = false);
            let is_term_current = !needs_fence_check || log::is_newest(&calls, name.term)?;
            match found {
                None if is_term_current && self.ends_at(name, needs_fence_check)? => {
                    self.next = Some(name);
                    return Ok(false);
                }
                Some(bytes) if is_term_current && bytes != MARK => {
                    self.hits = (hits + 1, waited + clock::since(self.asked));
                    let object = LogObject::decode(name, bytes).map_err(|why| calls.damaged(&text, why))?;
                    if self.apply(&object)? {
                        self.next = Some(LogObjectName { from: object.header.position.end, ..name });
                        return Ok(true);
                    }
                }
                _ => (),
            }
        }
        let log = self.reopen(Role::Standby)?;
        let term = log.lineage.term;
        if !log::is_newest(&calls, term)? {
            self.wait_for_claim(term + 1)?;
            return Ok(false);
        }
        self.log = log;
        if self.catch_up(term)? == CatchUp::Done {
            self.next = Some(LogObjectName { term, from: self.log.end() });
            self.claimed = None;
            self.may_discard = false;
        } else if let Some(head) = self.log.head.as_ref().filter(|head| head.position.end < self.mirror.state().end) {
            let why = format!(
                "this standby has it up to LSN {}, so the bucket is an older copy; put the newer one back, run the \
                 volume's backup, or promote the standby",
                self.mirror.state().end
            );
            return Err(RemoteError::Late { bucket: calls.name(), shipped: head.position.complete, why }.into());
        } else {
            self.wait_for_claim(term)?;
        }
        Ok(false)
    }

    /// Checks that the log object `next` is missing because the log ends there. It could also be missing because it was
    /// lost, or because the bucket was emptied, unmounted or reused. A bucket in a directory is always checked. Other buckets
    /// are checked only along with a fence check, because requests to them cost money.
    fn ends_at(&self, next: LogObjectName, is_fence_check: bool) -> BackupResult<bool> {
        let calls = &self.log.calls;
        if is_fence_check && log::newest_name(calls, next.term)?.is_some_and(|newest| newest > next) {
            return Ok(false);
        }
        let (place, identity) = self.log.lineage.identity();
        Ok(!is_fence_check && !calls.0.is_local()
            || calls.read(&numbered(LINEAGES, next.term), place)? == Some(identity))
    }

    /// Records that the standby is waiting for the claimed `term` to get a restorable lineage. Until then no log in the
    /// bucket can be trusted. Fails once the wait has lasted for `stall_max`.
    fn wait_for_claim(&mut self, term: u64) -> BackupResult<()> {
        let now = clock::now();
        let since = match self.claimed {
            Some((known, since)) if known == term => since,
            _ => now,
        };
        self.claimed = Some((term, since));
        if clock::since(since) < self.mirror.state().options.stall_max {
            return Ok(());
        }
        let by = ownership::read_claim(&self.log.calls, term)?.map_or("a process".into(), |claim| claim.by);
        let why = format!(
            "{by} has claimed the backup (term {term}), but has not started or caught up; if it has died, the standby \
             continues with the volume's next upload, or with `quorate promote`"
        );
        Err(RemoteError::Late { bucket: self.log.calls.name(), shipped: self.mirror.state().end, why }.into())
    }

    /// Writes a log object to the slots. Returns false if it cannot be applied, because log before it was never
    /// shipped.
    fn apply(&mut self, object: &LogObject) -> BackupResult<bool> {
        if object.header.position.floor > self.mirror.state().manifest {
            return Ok(false);
        }
        self.mirror.apply(object, &self.log)?;
        self.last = Some(object.header.clone());
        Ok(true)
    }

    /// Copies the bucket's log, `self.log`, to the standby's slots up to its end. `claimed` is the highest known term.
    fn catch_up(&mut self, claimed: u64) -> BackupResult<CatchUp> {
        let end = self.mirror.state().end;
        let term = self.log.lineage.term;
        self.mirror.set_spans(&self.log.spans);
        let is_in = |last: &LogObjectHeader| {
            let mut spans = self.log.spans.iter();
            spans.any(|span| span.term == last.name.term && span.from <= last.name.from && last.position.end <= span.to)
        };
        if self.mirror.state().is_unfinished {
            self.jump(Lsn::NONE)?;
        } else if !self.last.as_deref().is_some_and(is_in) {
            let history = self.mirror.state().history;
            let (common, is_bucket_behind) = self.compare((&history, end))?;
            if is_bucket_behind {
                return Ok(CatchUp::NoState);
            }
            // Use the end of the last MTR as the end of this volume's log. The end of the last group would be wrong,
            // because that group may extend beyond the end of its epoch.
            let own_end = self.last.as_ref().map_or(end, |last| last.position.state);
            let inherited = end_of_term(&self.log.spans, self.mirror.state().term);
            seeded_bug!(TwinLogKept: inherited = Lsn::MAX);
            if bytes_in(history.entries(), common, own_end) > 0 {
                self.discard(common, own_end)?;
                self.jump(common)?;
            } else if own_end > inherited {
                self.jump(common)?;
            }
        }
        if self.mirror.state().term != term {
            self.mirror.enter_term(term)?;
        }
        // If no log object is known to be completely written to the slots, reread the one that contains the volume's
        // end, because it may be only partly written.
        let mut at = self.last.as_ref().map_or(Lsn(self.mirror.state().end.0 - 1), |last| last.position.end);
        let mut fetched = Vec::new().into_iter();
        while at < self.log.end() {
            if fetched.len() == 0 && (at > self.log.lineage.horizon || self.log.lineage.horizon.is_none()) {
                fetched = M::fetch(&self.log, at)?.into_iter();
                // Check for a newer claim after fetching: a replaced owner may have created a log object under the name
                // of one that had expired and been deleted.
                if !log::is_newest(&self.log.calls, claimed)? {
                    return Ok(CatchUp::Outbid);
                }
            }
            assert_eq!(
                self.mirror.state().term,
                term,
                "I76: a standby would apply log of a lineage that it does not follow"
            );
            match fetched.next() {
                Some(object) if self.apply(&object)? => at = object.header.position.end,
                _ if self
                    .log
                    .newest_complete()
                    .is_ok_and(|complete| complete.position.state > self.mirror.state().end) =>
                {
                    self.jump(self.mirror.state().end)?;
                    at = Lsn(self.mirror.state().end.0 - 1);
                    fetched = Vec::new().into_iter();
                }
                _ => return Ok(CatchUp::NoState),
            }
        }
        Ok(CatchUp::Done)
    }

    /// Whether the standby has caught up: the bucket had nothing newer at the last poll.
    pub fn is_caught_up(&self) -> bool {
        self.next.is_some()
    }
}
