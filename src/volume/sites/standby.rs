//! The public handle of a volume that follows a bucket, and its thread.

use super::promotion::{self, LogCheck};
use super::reports::{ReportedStandby, SiteContext};
use crate::base::backoff::Backoff;
use crate::base::clock;
use crate::base::locks::{Condvar, Mutex};
use crate::base::lsn::Lsn;
use crate::base::states::HistoryBreak;
use crate::base::time::{NEVER, time_of};
use crate::bucket::Bucket;
use crate::config::backup::Backup;
use crate::config::options::Options;
use crate::config::placement::Placement;
use crate::engine::control;
use crate::engine::control::control_socket::{self, ControlServer};
use crate::engine::control::reply::ProcessStatus;
use crate::engine::control::request::Request;
use crate::engine::format::backup_note::BackupNote;
use crate::engine::remote::calls::Calls;
use crate::engine::remote::site_table::Sites;
use crate::engine::shipping::BackupResult;
use crate::engine::shipping::error::BackupError;
use crate::engine::shipping::following::{Following, Promotion};
use crate::engine::shipping::forks::followers::{ForkFollowers, claim_family, fetch_all};
use crate::engine::shipping::forks::place::VolumeDirs;
use crate::engine::shipping::site_reporter::{SiteReporter, site_name};
use crate::engine::shipping::vacancy::Vacancy;
use crate::engine::slot::side::{stored_backup, stored_breaks};
use crate::error::ErrorKind;
use crate::error::reason::Reason;
use crate::error::{NO_BACKUP_OF_FORK, OpenError, RemoteError};
use crate::health::condition::{Condition, ConditionKind};
use crate::health::condition_list::ConditionList;
use crate::health::facts::Facts;
use crate::health::{Upstream, panics};
use crate::volume::Volume;
use std::sync::{Arc, Weak};
use std::thread::JoinHandle;
use std::time::{Duration, Instant, SystemTime};

/// How often a standby checks its slots' directories.
const SLOT_CHECK_EVERY: Duration = Duration::from_secs(5);
/// The longest wait for another process that holds a volume whose commits are to be discarded.
const LOCK_WAIT_MAX: Duration = Duration::from_secs(10);
/// The time between two tries during that wait.
const LOCK_POLL: Duration = Duration::from_millis(100);

/// A read-only volume that follows a backup and can be promoted: see [`Volume::follow`]. Dropping it stops following.
///
/// ```
/// # use quorate::backup::{Backup, Bucket};
/// # use quorate::{Options, Store, Table, Volume};
/// # let [a, b, c] = [(); 3].map(|()| tempfile::tempdir_in(env!("CARGO_MANIFEST_DIR")).unwrap());
/// # let (disks, other_disks, bucket) = (a.path(), b.path(), Bucket::directory(c.path())?);
/// # const USERS: Table<u64, &str> = Table::new("users");
/// let store = Store::create(disks, &Options::default().backup(Backup::to(bucket.clone())))?;
/// store.insert(USERS, 7, "Ada")?.wait()?;
/// store.close()?; // waits for the upload
///
/// // On another machine:
/// let standby = Volume::follow(other_disks, bucket, &Options::default())?;
/// let primary = Store::over(standby.promote(None)?)?;
/// assert_eq!(primary.get(USERS, 7)?.unwrap().value(), "Ada");
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
#[derive(Debug)]
pub struct Standby {
    at: Placement,
    bucket: Bucket,
    options: Options,
    pub(super) shared: Arc<SharedStandby>,
    thread: Option<JoinHandle<Option<Following>>>,
    /// The thread that updates this standby's record in the table of sites. `None` if a `Site` does that for the
    /// standby.
    reporter: Option<SiteReporter>,
}

/// The status of a standby.
#[derive(Clone, Debug, Default)]
#[non_exhaustive]
pub struct StandbyHealth {
    /// The newest state that the standby has.
    pub lsn: Lsn,
    /// The commit time of the state at `lsn`, in whole seconds.
    pub committed: Option<SystemTime>,
    /// The last time at which the standby had fetched everything in the bucket. This includes the log of named forks,
    /// except for forks that are failing.
    pub level: Option<SystemTime>,
    /// Bytes of older log that have yet to be downloaded.
    pub bytes_left: u64,
    /// The range of log that was discarded because this volume had it but the bucket does not.
    pub dropped: Option<(Lsn, Lsn)>,
    /// For each named fork that has discarded log, the fork's name and the discarded range. A fork discards log that
    /// the bucket does not have.
    pub dropped_in_forks: Vec<(String, Lsn, Lsn)>,
    /// The last error, until a poll succeeds again.
    pub trouble: Option<String>,
    /// The standby has stopped following, because another process has asked it to, or because its thread has panicked.
    /// After a panic `trouble` is set.
    pub stopped: bool,
    /// All current conditions, worst first.
    pub conditions: Vec<Condition>,
}

#[derive(Debug, Default)]
pub(super) struct SharedStandby {
    context: Arc<SiteContext>,
    state: Mutex<StandbyState>,
    changed: Condvar,
}

#[derive(Debug, Default)]
struct StandbyState {
    /// The status after the last step of the standby's thread.
    health: StandbyHealth,
    facts: Facts,
    cold_stuck: Option<Condition>,
    list: ConditionList,
    /// When the standby last had everything in the bucket, or else when it started.
    caught_up_at: Option<Instant>,
    is_woken: bool,
    /// Who has asked the standby's thread to end. If it was another process, the thread also releases the volume's
    /// locks.
    stop: Option<StopRequester>,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum StopRequester {
    Handle,
    OtherProcess,
}

impl StandbyState {
    /// The standby's current conditions. The lag is computed from the clock here, because the thread may hang in a
    /// call.
    fn found(&mut self, context: &SiteContext) -> Vec<Condition> {
        self.facts.is_held = !self.health.stopped;
        self.facts.standby_lag.0 = self.caught_up_at.map_or(Duration::ZERO, clock::since);
        self.facts
            .conditions(crate::base::time::wall_now())
            .into_iter()
            .chain(panics::first())
            .chain(self.cold_stuck.clone())
            .chain(context.reports.lock().conditions())
            .collect()
    }

    /// The standby's current status. Delivering events for changed conditions is left to the thread.
    fn health(&mut self, context: &SiteContext) -> StandbyHealth {
        let mut list = self.list.clone();
        list.update(self.found(context));
        StandbyHealth { conditions: list.now(), ..self.health.clone() }
    }
}

impl SharedStandby {
    pub fn health(&self) -> StandbyHealth {
        self.state.lock().health(&self.context)
    }

    fn tell_members(&self, following: &Following) {
        let Some(last) = &following.last else { return };
        let members: Vec<_> = self.context.members.lock().iter().filter_map(Weak::upgrade).collect();
        for member in &members {
            member.reach_applied(following.mirror.shown.number, last.position.state);
        }
    }

    /// Updates the standby's status, and delivers an event for each change in its conditions.
    fn publish(&self, options: &Options, change: impl FnOnce(&mut StandbyState)) {
        let (mut events, mut conditions) = Default::default();
        self.change(|state| {
            change(state);
            let found = state.found(&self.context);
            events = state.list.update(found);
            conditions = state.list.now();
            state.health.conditions = state.list.now();
        });
        for event in events {
            options.deliver_among(event, &conditions);
        }
    }

    fn change(&self, change: impl FnOnce(&mut StandbyState)) {
        change(&mut self.state.lock());
        self.changed.notify_all();
    }

    /// Returns whether `holds` has become true within `timeout`.
    fn wait(&self, timeout: Duration, holds: impl Fn(&StandbyState) -> bool) -> bool {
        let mut state = self.state.lock();
        self.changed.wait_while_for(&mut state, |state| !holds(state), timeout.min(NEVER));
        holds(&state)
    }
}

impl Volume {
    /// Makes the directories a standby: a read-only volume that follows the backup in `bucket`. They must be empty, or hold a
    /// standby, or the volume that a standby has replaced. No key is needed. A standby discards no acknowledged commit
    /// without [`Options::destroy`]: if the bucket does not continue its log, it keeps its state and reports trouble.
    ///
    /// When this returns, any process can [join](Volume::join) the volume or [read](Volume::open_read_only) it. Older log
    /// is read from the bucket until it has arrived. The named forks are there once [`StandbyHealth::level`] is set.
    ///
    /// # Errors
    /// [`Ahead`](crate::RemoteError::Ahead) if the directories hold a volume with commits of its own that nothing has
    /// replaced, [`WouldDiscard`](crate::RemoteError::WouldDiscard) if a replaced one has commits that never reached the
    /// bucket, [`OpenError::ForksAtRisk`] if it might lose named forks, and the errors of a bucket and of
    /// [`Volume::create`].
    pub fn follow(at: impl Into<Placement>, bucket: Bucket, options: &Options) -> Result<Standby, BackupError> {
        let (at, context, begun) = (at.into(), Arc::default(), clock::now());
        let mut standby = loop {
            match Standby::start(at.clone(), bucket.clone(), options, Arc::clone(&context)) {
                // A replaced site that waits for this call keeps trying to follow, and holds the volume during each try.
                Err(BackupError::Open(OpenError::Locked { .. } | OpenError::Outbid { .. }))
                    if options.destroys && clock::since(begun) < LOCK_WAIT_MAX =>
                {
                    clock::sleep(LOCK_POLL)
                }
                started => break started?,
            }
        };
        standby.reporter = Some(SiteReporter::start(Calls(bucket), ReportedStandby::of(&context))?);
        Ok(standby)
    }

    /// Makes a standby the primary without its bucket, for when the bucket is lost as well. Nothing fences the old writer,
    /// and commits that the standby has not fetched are missing.
    ///
    /// # Errors
    /// The errors of [`Volume::open`]. The volume must be a standby that is not following right now. Its whole
    /// log is read first, and must have no hole on all copies. [`Options::destroy`] skips that check.
    pub fn promote_alone(at: impl Into<Placement>, options: &Options) -> Result<Volume, OpenError> {
        let at = at.into();
        let reader = Volume::open_read_only(at.clone(), options)?;
        let health = reader.own_health();
        let upstream = health.upstream.filter(|upstream| upstream.follows);
        let upstream = upstream
            .ok_or_else(|| OpenError::of_kind(ErrorKind::Invalid, "the volume is not a standby: open it normally"))?;
        if reader.is_fork() {
            return Err(OpenError::of_kind(ErrorKind::Invalid, NO_BACKUP_OF_FORK));
        } else if let Some(holder) = health.holder {
            return Err(OpenError::Locked { pid: holder.pid, epoch: holder.epoch });
        }
        let root = reader.inner.azs().map(VolumeDirs::root);
        drop(reader);
        if let Some(root) = root {
            promotion::check_drops_nothing(&root, options, LogCheck::WholeWithoutBucket, Lsn::NONE)?;
            promotion::open_forks(&root, options, HistoryBreak::Promotion, LogCheck::WholeWithoutBucket, &[].into())?;
        }
        promotion::open(&at, options, &upstream.url, HistoryBreak::Promotion)
    }
}

impl Standby {
    pub(super) fn start(
        at: Placement,
        bucket: Bucket,
        options: &Options,
        context: Arc<SiteContext>,
    ) -> BackupResult<Standby> {
        let shared = Arc::new(SharedStandby { context, ..SharedStandby::default() });
        Volume::end_lingering(&at, options);
        let following = Following::start(&at, &Calls(bucket.clone()), options)?;
        shared.change(|state| update_status(state, &following, &ForkFollowers::default(), None, None));
        let mut reports = shared.context.reports.lock();
        reports.identity = (following.mirror.shown.geometry.volume, site_name(&following.mirror.azs));
        reports.standby = Arc::downgrade(&shared);
        drop(reports);
        let own = shared.clone();
        let own_options = options.clone();
        let thread = panics::spawn("quorate-standby", None, move || {
            panics::caught(|| run(following, &own, &own_options)).unwrap_or_else(|why| {
                own.publish(&own_options, |state| {
                    state.health.stopped = true;
                    state.health.trouble = Some(why);
                });
                None
            })
        });
        let thread = thread.map_err(OpenError::no_thread)?;
        Ok(Standby { at, bucket, options: options.clone(), shared, thread: Some(thread), reporter: None })
    }

    /// The standby's current status.
    pub fn health(&self) -> StandbyHealth {
        self.shared.health()
    }

    /// Polls the bucket immediately. Use this when you know of a new commit.
    pub fn wake(&self) {
        self.shared.change(|state| state.is_woken = true);
    }

    /// Waits at most `timeout` for the standby's health to satisfy `holds`. Returns whether it does.
    pub fn wait(&self, timeout: Duration, holds: impl Fn(&StandbyHealth) -> bool) -> bool {
        self.shared.wait(timeout, |state| holds(&state.health))
    }

    fn end(&mut self) -> Option<Following> {
        self.reporter = None;
        self.shared.context.reports.lock().standby = Weak::new();
        self.shared.change(|state| state.stop = state.stop.or(Some(StopRequester::Handle)));
        self.thread.take()?.join().ok()?
    }

    /// Makes the standby the primary. It has every commit that was reported as shipped, and the old writer is fenced within
    /// its [`rpo`](Backup::rpo). `end` is the state that [`switch_over`](crate::backup::switch_over) has returned, if there
    /// was a switchover. Its named forks are promoted with it. One that fails stays read-only, and has a condition.
    ///
    /// The whole log is fetched and read before the old writer is fenced, unless [`Options::destroy`] is set. The promotion is refused if
    /// a part is lost, or if the primary has moved to another bucket.
    ///
    /// The volume continues the backup as configured by [`Options::backup`]. Without that option it uses the default
    /// settings.
    ///
    /// # Errors
    /// [`OtherPromoted`](crate::RemoteError::OtherPromoted) if another standby was promoted after this one's last poll, or
    /// after `end`. In that case, follow the new primary. After the errors of the bucket and of [`Volume::open`], follow and
    /// promote again.
    pub fn promote(self, end: Option<Lsn>) -> Result<Volume, BackupError> {
        self.promote_as_of(None, end)
    }

    /// Like `promote`, for `quorate promote`. `seen` identifies the backup that the standby was following when the
    /// command began.
    #[doc(hidden)]
    pub fn promote_as_of(self, seen: Option<Upstream>, end: Option<Lsn>) -> Result<Volume, BackupError> {
        self.take_over(seen, end, None)
    }

    pub(crate) fn take_over(
        mut self,
        seen: Option<Upstream>,
        end: Option<Lsn>,
        vacancy: Option<Vacancy>,
    ) -> BackupResult<Volume> {
        let calls = Calls(self.bucket.clone());
        let mut following = match self.end() {
            Some(following) => following,
            None => Following::start(&self.at, &calls, &self.options)?,
        };
        let options = Options { upstream: Some(self.bucket.clone()), caretaker: false, ..self.options.clone() };
        // Check the key before the claim, so that a wrong key does not fence the old writer.
        let is_plain = Volume::open_read_only(self.at.clone(), &options)?.inner.key_store().list().is_none();
        let backup = options.backup.clone().unwrap_or_else(|| Backup::to(self.bucket.clone()).plain(is_plain));
        let watched = seen.map_or(following.log.lineage.term, |seen| seen.term);
        let decided = Promotion { end, watched, claim_wait: backup.promotion_wait(options.stall_max), vacancy };
        let options = options.backup(backup.clone());
        Volume::check_backup(&options, !is_plain)?;
        let check_primary_stays = || match vacancy.is_none().then(|| Sites::list(&calls)) {
            Some(Ok(sites)) => sites.check_primary_stays(),
            Some(Err(e)) if !e.is_damage() => Err(e.into()),
            _ => Ok(()),
        };
        check_primary_stays()?;
        let root = VolumeDirs::root(&following.mirror.azs);
        let check = if vacancy.is_some() { LogCheck::Newest } else { LogCheck::Whole };
        let skipped = claim_family(&mut following, decided, |own| {
            let fetched = own.last.as_ref().map_or(Lsn::NONE, |last| last.position.complete);
            if check == LogCheck::Whole && !options.destroys {
                match fetch_all(own) {
                    // The check tells which log is lost, and what to do.
                    Err(e) if e.of_bucket().is_some_and(RemoteError::is_damage) => (),
                    fetched => fetched?,
                }
            }
            promotion::check_drops_nothing(&root, &options, check, fetched)?;
            // The primary may have left during these checks, which can take long.
            check_primary_stays()
        })?;
        // Keep `owned`, the ownership of the bucket, until the new writer renews the lease itself. Until then `owned`
        // renews the lease, so that no other standby takes over.
        let owned = following.owned.take();
        let synchronous = owned.as_ref().filter(|owned| owned.lineage.lease.is_some());
        if let Some(owned) = synchronous {
            // Record the bucket in the volume's directories, so that later writers find it.
            let note =
                BackupNote { term: owned.lineage.term, acknowledged: owned.shipped, ..BackupNote::of(&backup, None) };
            let note = BackupNote { position: owned.lineage.first().from, shipped: owned.shipped, ..note };
            stored_backup::write(&following.mirror.azs, &note)?;
        }
        let options = options.backup(Backup { promoted: owned.as_ref().map(|owned| owned.lineage.term), ..backup });
        let loses_nothing = end.is_some()
            || vacancy.is_some_and(|vacancy| vacancy.has_all_commits)
            || owned.as_ref().is_some_and(|owned| owned.has_all_commits);
        let kind = if loses_nothing { HistoryBreak::Switch } else { HistoryBreak::Promotion };
        // Commits to forks do not wait for the bucket, so only a switchover guarantees that forks lose nothing.
        let of_forks = if end.is_some() { HistoryBreak::Switch } else { HistoryBreak::Promotion };
        promotion::open_forks(&root, &options, of_forks, check, &skipped)?;
        // Record the promotion as a `HistoryBreak`, which tells programs that the contents may differ from what they
        // last saw. Do so before opening the volume, because the open may make the volume a primary and then fail. The
        // promotion is valid even if recording fails.
        drop(stored_breaks::add(&following.mirror.azs, following.mirror.shown.geometry.volume, kind));
        drop(following);
        let volume = promotion::open(&self.at, &options, self.bucket.name(), kind)?;
        if synchronous.is_none() {
            volume.prove_ownership()?;
        }
        Ok(volume)
    }
}

impl Drop for Standby {
    fn drop(&mut self) {
        self.end();
    }
}

fn update_status(
    state: &mut StandbyState,
    following: &Following,
    forks: &ForkFollowers,
    level: Option<SystemTime>,
    error: Option<String>,
) {
    let error = error.or_else(|| forks.error());
    let last = following.last.as_ref().map(|last| last.position);
    let mirror = &following.mirror;
    if state.caught_up_at.is_none() || level != state.health.level {
        state.caught_up_at = Some(clock::now());
    }
    state.facts = Facts {
        unusable: mirror.lost_slots().iter().map(|slot| (slot, "the standby cannot write it".into())).collect(),
        upstream: mirror.shown.upstream.clone().map(|upstream| Upstream { trouble: error.clone(), ..upstream }),
        standby_lag: (Duration::ZERO, mirror.options.poll.1),
        ..Facts::default()
    };
    let stuck = mirror.coding.stuck.as_ref();
    state.cold_stuck = stuck.map(|why| Condition::new(ConditionKind::ColdStuck, why.to_string()));
    state.health = StandbyHealth {
        lsn: last.map_or(mirror.end, |last| last.state),
        committed: last.map(|last| time_of(last.stamp.saturating_mul(1_000_000))),
        level,
        bytes_left: mirror.bytes_left() + forks.bytes_left(),
        dropped_in_forks: forks.dropped(),
        dropped: following.dropped,
        trouble: error,
        stopped: false,
        conditions: Vec::new(),
    };
}

/// The standby's thread: follows the bucket until it is stopped.
fn run(mut following: Following, shared: &Arc<SharedStandby>, options: &Options) -> Option<Following> {
    let mut backoff = Backoff::new(options.poll.0, options.poll.1);
    let mut poll_at = clock::now();
    let mut check_at = clock::now() + SLOT_CHECK_EVERY;
    let mut level = None;
    let mut error = None;
    let mut server = (0, None);
    let mut has_filled = true;
    let mut forks = ForkFollowers::default();
    // When the root volume, regardless of its forks, last had everything in the bucket.
    let mut root_caught_up = None;
    loop {
        if server.0 != following.mirror.shown.number && options.door {
            drop(server.1.take());
            server = (following.mirror.shown.number, open_control_socket(&following, shared));
        }
        let begun = crate::base::time::wall_now();
        let before = following.mirror.end;
        let is_due = std::mem::take(&mut shared.state.lock().is_woken) || clock::now() >= poll_at;
        let mut step = || {
            if clock::now() >= check_at || error.is_some() {
                check_at = clock::now() + SLOT_CHECK_EVERY;
                following.mirror.check_slots()?;
            }
            if is_due && following.poll()? {
                return Ok(true);
            }
            // Follow the forks only once the root volume has fetched all its log from the bucket. The lineage's list of
            // forks is valid only after the log that created those forks has arrived.
            let has_forks_log = following.is_caught_up() && forks.step(&following, is_due);
            if is_due {
                if following.is_caught_up() {
                    root_caught_up = Some(begun);
                }
                if following.mirror.end > before || has_forks_log {
                    backoff.reset();
                }
                poll_at = clock::now() + backoff.advance();
            }
            if forks.are_caught_up() {
                level = root_caught_up;
            }
            let fills = following.fill()?;
            has_filled |= fills;
            // The loop iteration that fetches the last missing frame of log must also write the superblocks, because a
            // caller may stop the standby as soon as `bytes_left` is 0.
            let fills = fills && (following.mirror.bytes_left() > 0 || following.fill()?);
            if !fills && std::mem::take(&mut has_filled) {
                following.mirror.publish()?;
            }
            BackupResult::Ok(fills || following.mirror.code()? || following.is_caught_up() && forks.is_busy())
        };
        let stepped = step();
        if following.mirror.end > before {
            backoff.reset();
        }
        shared.tell_members(&following);
        error = stepped.as_ref().err().map(BackupError::to_string);
        if stepped.is_err() {
            poll_at = clock::now() + options.poll.1.max(Duration::from_secs(1));
        }
        shared.publish(options, |state| update_status(state, &following, &forks, level, error.clone()));
        let rest =
            if matches!(stepped, Ok(true)) { Duration::ZERO } else { poll_at.saturating_duration_since(clock::now()) };
        shared.wait(rest, |state| state.is_woken || state.stop.is_some());
        let stop = shared.state.lock().stop;
        match stop {
            Some(StopRequester::Handle) => return Some(following),
            Some(StopRequester::OtherProcess) => {
                drop((forks, server, following));
                shared.change(|state| {
                    state.health.stopped = true;
                    state.health.trouble = None;
                });
                return None;
            }
            None => (),
        }
    }
}

/// Opens the control socket, through which other processes get the standby's status, or stop it in order to promote it.
/// If that fails, the standby follows without a socket.
fn open_control_socket(following: &Following, shared: &Arc<SharedStandby>) -> Option<ControlServer> {
    let azs = &following.mirror.azs;
    let epoch = following.mirror.shown.number;
    let shared = shared.clone();
    let (sockets, _) = crate::engine::slot::placement::each_az(azs.present(), {
        let mode = azs.file_mode;
        move |az| control_socket::listen(az, epoch, mode)
    });
    const ONLY: &str = "the volume is a standby, so it is read-only";
    let perform = move |request| match request {
        Request::StopFollowing => {
            shared.change(|state| state.stop = state.stop.or(Some(StopRequester::OtherProcess)));
            control::answer(())
        }
        Request::Status => {
            let health = shared.health();
            control::answer(ProcessStatus { conditions: health.conditions, caught_up: health.level })
        }
        _ => Err(Reason::new(ErrorKind::NotWriter, ONLY)),
    };
    ControlServer::open(sockets.into_iter().flatten().flatten().collect(), perform, |_, _| Err(ONLY.into())).ok()
}

impl std::fmt::Debug for Following {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Following").finish_non_exhaustive()
    }
}
