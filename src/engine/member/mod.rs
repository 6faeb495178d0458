//! One process's membership in a volume: its role (writer or follower), and the calls that work in every role.
//!
//! The [`Supervisor`] changes the role. Each calling thread applies new commits from the shared log tail itself, so it
//! waits for no other thread.
//!
//! Safety does not rest on this module. A member that becomes the writer opens the volume like any other process, so
//! claims decide between candidates and fence the former writer (I8, see the protocol page). Taking a live writer for
//! dead costs a failover, but no acknowledged commit. And the writer publishes the durable point in the shared log tail
//! before it acknowledges a commit (I68), so a member that has caught up with that point misses none.

mod directories;
mod failure;
mod health;
mod link;
mod silence;
mod supervisor;
mod unsettled;
mod view_hold;

use crate::base::clock;
use crate::base::locks::Mutex;
use crate::base::lsn::Lsn;
use crate::base::time::NEVER;
use crate::config::options::Options;
use crate::config::placement::Placement;
use crate::engine::disk::Fleet;
use crate::engine::disk::alarm::Alarm;
use crate::engine::disk::limits::{RESOURCE_TIMEOUT, start_thread};
use crate::engine::disk::short_timeout::with_short_timeout;
use crate::engine::disk::work_end::FILES_CLOSED_MAX;
use crate::engine::follower::Follower;
use crate::engine::member::failure::{FollowFailure, TRANSIENT_MAX};
use crate::engine::member::link::WriterLink;
use crate::engine::member::supervisor::Supervisor;
use crate::engine::page::views::{ReadPoint, SharedStructure};
use crate::engine::reader::parent::base_of;
use crate::engine::recovery::choose::explain;
use crate::engine::recovery::open::{fence_check, recover};
use crate::engine::seal::key_store::KeyStore;
use crate::engine::slot::placement::Azs;
use crate::engine::slot::workers::{Workers, start};
use crate::engine::writer::Writer;
use crate::engine::writer::lifecycle::locking::{BY_FORCE, OpenMode};
use crate::engine::writer::lifecycle::open::OpenVolume;
use crate::engine::writer::wake::Progress;
use crate::error::{CloseError, ErrorKind, FollowError, NotHere, OpenError, ReadError, Stuck};
use crate::health::panics;
use crate::os::shared_memory::was_killed;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::Waker;
use std::time::{Duration, Instant};

/// How long a caller waits for another thread that is applying the log.
const APPLY_TIMEOUT: Duration = Duration::from_millis(100);
/// A later record usually follows a commit within this time, and proves that the commit is durable.
const PROOF_MAX: Duration = Duration::from_millis(500);
/// How many times a joining member tries to read the volume. A try can fail while a writer is opening the volume or
/// freeing log.
const TRIES: usize = 4;

pub(crate) struct Membership {
    pub follower: Follower,
    pub at: Placement,
    pub options: Options,
    pub azs: Azs,
    workers: Arc<Workers>,
    promotion: PromotionSteps,
    joined: Instant,
    status: Mutex<Status>,
    supervisor: Mutex<Supervisor>,
    thread: std::sync::OnceLock<std::thread::ThreadId>,
    /// Wakes the member's thread, which changes its role.
    alarm: Arc<Alarm>,
    /// True while `status` has a failure. The log cannot be followed until the superblocks are read again.
    is_failing: AtomicBool,
    /// Wakes waiting threads when the member's role changes. Also wakes them when the member reaches a new state,
    /// unless the futex in the shared log tail announces that state.
    progress: Progress,
    /// The wakers of async tasks, keyed by the LSN that they wait for and a unique number.
    pub tasks: Mutex<BTreeMap<(Lsn, u64), Waker>>,
}

/// How a member becomes the writer.
#[derive(Clone, Copy)]
pub(crate) struct PromotionSteps {
    pub open: fn(&Placement, &Options, OpenMode<'_>) -> Result<OpenVolume, OpenError>,
    /// Opens the control socket.
    pub publish: fn(OpenVolume) -> Arc<OpenVolume>,
}

#[cfg(any(test, feature = "backup"))]
impl PromotionSteps {
    pub const PLAIN: PromotionSteps = PromotionSteps { open: OpenVolume::open_as, publish: Arc::new };
}

struct Status {
    role: MemberRole,
    /// True if the writer is expected to provide a shared log tail. A caller that needs an up-to-date view should then
    /// wait for that tail.
    expects_board: bool,
    /// After a writer is killed, this member reads the slots to find its last commits. This is the epoch of the last
    /// writer for which the member has done so.
    read_after_kill: Option<u64>,
    /// The last epoch that this member has written. It knows exactly which commits of that epoch were acknowledged.
    own_epoch: Option<u64>,
    /// The end of the unsettled commits for which a view has already waited in vain.
    awaited: Lsn,
    /// Why the member last failed to get the shared log tail, or to become the writer.
    error: Option<String>,
    failure: Option<FollowFailure>,
}

#[derive(Clone)]
enum MemberRole {
    /// This member is the writer. After the volume was closed or has stopped, the member keeps this role until it has
    /// read the log up to the volume's last state.
    Writer(Arc<OpenVolume>),
    Linked(Arc<WriterLink>),
    /// The member follows the writer by reading the slots' files. The fields are the writer's epoch and address.
    Files(u64, String),
    Vacant(Instant),
}

impl Membership {
    pub fn join(at: Placement, options: &Options, promotion: PromotionSteps) -> Result<Arc<Membership>, OpenError> {
        Membership::join_as(at, options, promotion, true, None)
    }

    /// Joins a fork only to read its log, without marking it as in use. `root` has the keys of the fork's root volume.
    #[cfg(feature = "backup")]
    pub fn join_without_parent(
        at: Placement,
        options: &Options,
        root: &KeyStore,
    ) -> Result<Arc<Membership>, OpenError> {
        match Membership::join_as(at.clone(), options, PromotionSteps::PLAIN, false, None) {
            // Retry with the root volume's data keys. If another process has changed the keys, the root's writer has
            // received the new data key, but not the new user keys.
            Err(OpenError::Key(_)) => Membership::join_as(at, options, PromotionSteps::PLAIN, false, Some(root)),
            joined => joined,
        }
    }

    fn join_as(
        at: Placement,
        options: &Options,
        promotion: PromotionSteps,
        reads_parent: bool,
        known: Option<&KeyStore>,
    ) -> Result<Arc<Membership>, OpenError> {
        options.check_limit()?;
        if options.rescue {
            return Err(OpenError::Options("a rescue or a branch cannot be joined: open it for reading".into()));
        }
        let options = options.clone().caretaker(false);
        let azs = Azs::open(&at, options.allow_volatile, options.allow_remote)?;
        let workers = start(&azs, &options)?;
        if let Some(known) = known {
            workers.key_store.copy_keys(known);
        }
        let follow = || Follower::new(&*workers, &recover(&*workers)?, &options);
        let mut follower = follow();
        for _ in 1..TRIES {
            if matches!(follower, Ok(_) | Err(FollowError::Open(OpenError::Key(_)))) {
                break;
            }
            follower = follow();
        }
        let follower = follower.map_err(|e| match e {
            FollowError::Open(e) => explain(e, &azs, &options),
            FollowError::Read(e) => e.into(),
            other => OpenError::failed("the volume could not be joined", other),
        })?;
        if reads_parent {
            let geometry = follower.reads.pages.reader.geometry();
            follower.reads.base.store(base_of(&geometry, &azs, &workers.key_store, &options)?);
        }
        if options.tier.is_some() {
            directories::check_writable(&azs)?;
        }
        workers.finish_open();
        let joined = clock::now();
        let alarm = Arc::new(Alarm::new().map_err(OpenError::no_thread)?);
        let woken = alarm.clone();
        follower.reads.pages.reader.source.on_bad_copy(move || woken.ring());
        let expects_board = options.door && !follower.is_of_standby();
        let role = MemberRole::Vacant(joined);
        let status = Status {
            role,
            expects_board,
            read_after_kill: None,
            own_epoch: None,
            awaited: Lsn::NONE,
            error: None,
            failure: None,
        };
        let member = Arc::new(Membership {
            supervisor: Mutex::new(Supervisor::new(&options)),
            status: Mutex::new(status),
            follower,
            at,
            options,
            azs,
            workers,
            promotion,
            thread: Default::default(),
            joined,
            alarm,
            is_failing: AtomicBool::new(false),
            progress: Progress::new(),
            tasks: Mutex::default(),
        });
        member.supervisor.lock().step(&member);
        let own = member.clone();
        if let Err(error) = start_thread("quorate-member", 2 << 20, RESOURCE_TIMEOUT, move || supervisor::run(&own)) {
            drop(member.leave());
            return Err(OpenError::no_thread(error));
        }
        Ok(member)
    }

    fn role(&self) -> MemberRole {
        if self.follower.reads.is_here() { self.status.lock().role.clone() } else { MemberRole::Vacant(self.joined) }
    }

    /// Whether the volume has no writer.
    pub fn is_vacant(&self) -> bool {
        matches!(self.role(), MemberRole::Vacant(_))
    }

    fn set_role(&self, role: MemberRole) {
        let before = std::mem::replace(&mut self.status.lock().role, role);
        self.announce(Lsn::MAX);
        match before {
            MemberRole::Linked(link) => link.end(),
            MemberRole::Writer(volume) => volume.writer.progress.moved(),
            _ => (),
        }
    }

    /// Wakes the threads that wait on `progress`, and the tasks that wait for an LSN up to `reached`.
    fn announce(&self, reached: Lsn) {
        self.progress.moved();
        self.wake_tasks(reached);
    }

    fn wake_tasks(&self, reached: Lsn) {
        let woken: Vec<_> = self.tasks.lock().extract_if(..=(reached, u64::MAX), |_, _| true).collect();
        for (_, waker) in woken {
            // The waker is an executor's code. Its panic must not end the member's thread.
            let _ = std::panic::catch_unwind(std::panic::AssertUnwindSafe(|| waker.wake()));
        }
    }

    /// Wakes a task when the member has reached the LSN `key.0`, or changes its role.
    pub fn register(&self, key: (Lsn, u64), waker: Waker) {
        self.tasks.lock().insert(key, waker);
        // Wake the thread that applies the writer's log, because it may be pausing between batches.
        self.progress.moved();
    }

    /// If `result` is an error in following the log, records it and wakes the member's thread to retry. Returns true if
    /// `result` is `Ok`.
    fn note(&self, result: Result<(), FollowError>) -> bool {
        let Err(e) = result else { return true };
        let seen = self.follower.seen();
        let mut status = self.status.lock();
        status.failure.get_or_insert_with(|| FollowFailure::new(self.now(), seen)).add(self.now(), &e);
        if !self.is_failing.swap(true, Ordering::SeqCst) {
            self.alarm.ring();
        }
        false
    }

    /// Clears the member's failure once it has caught up with the log again. A divergence or a panic is never cleared.
    fn end_failure(&self) {
        let mut status = self.status.lock();
        if status.failure.take_if(|failure| failure.diverged.is_none() && !failure.is_final).is_some() {
            self.is_failing.store(false, Ordering::SeqCst);
            self.follower.reads.stuck.lock().take();
        }
    }

    fn is_failing(&self) -> bool {
        self.is_failing.load(Ordering::SeqCst)
    }

    /// Why the member is stuck, if it has a persistent error in following the log.
    pub fn stuck(&self) -> Option<Stuck> {
        // Do not wait for the status lock in a forked child process, where it may be held forever.
        if !self.is_failing() || !self.follower.reads.is_here() {
            return None;
        }
        self.status.lock().failure.as_ref()?.stuck(self.now()).cloned()
    }

    /// Fails while the member is stuck: a persistent error keeps it from following the log.
    pub fn check_not_stuck(&self) -> Result<(), ReadError> {
        let Some(stuck) = self.stuck() else { return Ok(()) };
        Err(ReadError::Stuck(Box::new(stuck)))
    }

    /// Fails while the member cannot follow the log. The error is `Diverged` if the member has shown its readers a
    /// state that is no longer in the log.
    fn check_following(&self) -> Result<(), FollowError> {
        let Err(stuck) = self.check_not_stuck() else { return Ok(()) };
        self.check_not_diverged()?;
        Err(stuck.into())
    }

    /// Waits until an error in following the log has cleared or become persistent, for at most `timeout` after it first
    /// occurred.
    pub fn await_outcome_of_error(&self, timeout: Duration) {
        while self.is_failing() && self.check_open().is_ok() {
            let turn = self.progress.turn();
            let began = self.status.lock().failure.as_ref().map(|failure| failure.began);
            let left = began.map_or(Duration::ZERO, |began| (began + timeout).saturating_sub(self.now()));
            if left.is_zero() || self.stuck().is_some() {
                return;
            }
            self.progress.wait(turn, left.min(TRANSIENT_MAX));
        }
    }

    /// Reads the superblocks again. Fails if the slots lack commits that this member has already shown to its readers.
    fn refresh(&self) -> Result<(), FollowError> {
        // Note how far the member has got before reading the slots, because the shared log tail may advance it
        // meanwhile.
        let seen = self.follower.seen();
        let known = self.follower.history().last();
        let recovered = recover(&*self.workers).map_err(|e| match e {
            // A volume is marked as unfinished in two cases: it is an incomplete clone, or a standby that is still
            // fetching log. This volume had no such mark when the member joined, so it must be a standby.
            OpenError::UnfinishedClone(_) => OpenError::of_kind(
                ErrorKind::Retry,
                "the volume cannot be read until its standby has fetched the bucket's newest state",
            ),
            other => other,
        })?;
        let found = recovered.history.last().epoch;
        let is_shorter = found == known.epoch && seen > known.begin.max(recovered.log_end.vcl);
        if found < known.epoch || is_shorter {
            return Err(OpenError::of_kind(
                ErrorKind::Damaged,
                "the copies are missing commits that this member has already read: log was discarded, or older copies \
                 were put back",
            )
            .into());
        }
        self.follower.take_recovered(&*self.workers, &recovered)
    }

    /// Reads to the current end of the log on the slots, regardless of changes of the writer.
    #[cfg(feature = "backup")]
    pub fn read_to_end(&self) {
        self.note(self.refresh());
    }

    /// Advances to the state at `lsn`, which a standby in this process has written. The member cannot tell from the log
    /// alone that this state is durable, because no later record says so yet.
    #[cfg(feature = "backup")]
    pub fn reach_applied(&self, epoch: u64, lsn: Lsn) {
        if self.check_open().is_ok() && !self.is_failing() && self.follower.history().last().epoch == epoch {
            self.note(self.follower.reach(lsn, APPLY_TIMEOUT));
            self.announce(self.follower.seen());
        }
    }

    /// Applies the log up to the shared log tail's VDL.
    fn catch_up(&self) {
        if let Some(vdl) = self.follower.board_vdl()
            && !self.is_failing()
        {
            self.note(self.follower.reach(vdl, APPLY_TIMEOUT));
        }
    }

    /// The `SharedStructure` to keep up to date, if this member is a failover candidate and has loaded one.
    fn structure_to_follow(&self) -> Option<Arc<dyn SharedStructure>> {
        if self.options.tier.is_some() { self.follower.reads.structure.lock().clone() } else { None }
    }

    /// Preloads what a failover candidate's first commit would need. Returns false on failure, and the next read
    /// reports the cause.
    pub fn follow_structure(&self) -> bool {
        self.structure_to_follow().is_none_or(|structure| structure.follow(self.follower.view(self.now())))
    }

    /// Follows the log up to the last state that this member committed as the writer of `volume`.
    fn follow_own(&self, volume: &OpenVolume) -> Result<(), FollowError> {
        let w = &volume.writer;
        let follower = &self.follower;
        if follower.seen() < w.tickets.vdl() || follower.history().last().epoch < w.epoch {
            self.workers.key_store.copy_keys(w.key_store());
            follower.attach(w.reads.pages.reader.history(), None)?;
            self.refresh()?;
            let seen = w.tickets.vdl();
            let history = follower.history();
            if let Some(own) = history.entries().iter().find(|entry| entry.epoch == w.epoch && entry.end < seen) {
                return Err(FollowError::Diverged { seen, end: own.end });
            }
            follower.reach(seen, NEVER)?;
        }
        self.status.lock().own_epoch = Some(w.epoch);
        Ok(())
    }

    /// The volume that this member has open for writing, if that has the member's newest state. `None` if the newest
    /// state comes from following the log.
    pub fn source(&self) -> Option<Arc<OpenVolume>> {
        self.follower.reads.check_open().ok()?;
        let MemberRole::Writer(volume) = self.role() else {
            self.catch_up();
            return None;
        };
        // If the user has closed the volume that this member was writing, read its last state from the log instead.
        let is_replaced = volume.writer.reads.check_open().is_err() && self.note(self.follow_own(&volume));
        (!is_replaced).then_some(volume)
    }

    pub fn now(&self) -> Duration {
        clock::since(self.joined)
    }

    /// A view of the newest state. If a persistent error keeps the member from following the log, each read of the view
    /// fails.
    pub fn view(&self) -> (ReadPoint, Option<Arc<OpenVolume>>) {
        let source = self.source();
        if source.is_none() && self.is_failing() && self.follower.reads.is_here() {
            self.await_outcome_of_error(TRANSIENT_MAX);
            self.catch_up();
        }
        match self.stuck() {
            Some(stuck) => (self.follower.reads.refusing_view(stuck), None),
            None => (self.view_in(source.as_deref()), source),
        }
    }

    /// The last state that the member has reached, even if an error now keeps it from following the log.
    pub fn last_view(&self) -> ReadPoint {
        self.view_in(self.source().as_deref())
    }

    fn view_in(&self, source: Option<&OpenVolume>) -> ReadPoint {
        match source {
            Some(volume) => volume.writer.view(),
            None => self.follower.view(self.now()),
        }
    }

    fn seen(&self) -> Lsn {
        match self.source() {
            Some(volume) => volume.writer.tickets.vdl(),
            None => self.follower.seen(),
        }
    }

    /// The address of the newest state, if that is at least `lsn`.
    pub fn reached(&self, lsn: Lsn) -> Result<Option<Lsn>, FollowError> {
        self.check_open()?;
        let seen = self.seen();
        self.check_following()?;
        Ok((seen >= lsn).then_some(seen))
    }

    /// The address of the newest known state. Unlike [`reached`](Membership::reached), this applies no log and never
    /// waits.
    pub fn known(&self) -> Result<Lsn, FollowError> {
        self.check_open()?;
        self.check_following()?;
        match self.own_writer() {
            Some(writer) => Ok(writer.tickets.vdl().max(self.follower.seen())),
            None => Ok(self.follower.seen()),
        }
    }

    /// The `Writer`, if this member is the writer. That writer may have stopped. Dropping the result does not close the
    /// volume.
    pub fn own_writer(&self) -> Option<Arc<Writer>> {
        match &self.status.lock().role {
            MemberRole::Writer(volume) => Some(volume.writer.clone()),
            _ => None,
        }
    }

    fn check_open(&self) -> Result<(), FollowError> {
        match self.follower.reads.check_open() {
            Err(ReadError::Closed) => Err(FollowError::Closed),
            other => Ok(other?),
        }
    }

    fn check_not_diverged(&self) -> Result<(), FollowError> {
        let diverged = self.status.lock().failure.as_ref().and_then(|failure| failure.diverged);
        let Some((seen, end)) = diverged else { return Ok(()) };
        Err(FollowError::Diverged { seen, end })
    }

    /// Calls `check` each time that the member reaches a new state or changes its role, until `check` returns a result.
    pub fn wait<T>(
        &self,
        timeout: Duration,
        check: impl Fn() -> Result<Option<T>, FollowError>,
    ) -> Result<T, FollowError> {
        let begun = clock::now();
        loop {
            let turn = self.progress.turn();
            let role = self.role();
            let own_turn = match &role {
                MemberRole::Linked(link) => link.bell(),
                MemberRole::Writer(volume) => volume.writer.progress.turn(),
                _ => 0,
            };
            self.check_open()?;
            let was_caught_up = self.follower.board_vdl() <= Some(self.follower.seen()) && !self.is_failing();
            if let Some(result) = check()? {
                return Ok(result);
            }
            let left = timeout.min(NEVER).saturating_sub(clock::since(begun));
            match role {
                _ if left.is_zero() => return Err(FollowError::Late { seen: self.seen() }),
                MemberRole::Linked(link) if was_caught_up => link.sleep(own_turn, left),
                // Poll, because another thread may still be applying the log, and does not signal the futex.
                MemberRole::Linked(link) => link.sleep(own_turn, left.min(Duration::from_millis(10))),
                MemberRole::Writer(v) if !v.writer.tickets.is_over() => v.writer.progress.wait(own_turn, left),
                _ => self.progress.wait(turn, left),
            }
        }
    }

    /// Waits until the member shows the state at `lsn`. The log's last commit has no later record to prove it durable,
    /// so after a while this reads the slots again to count that commit's copies (I27).
    pub fn wait_until(&self, lsn: Lsn, timeout: Duration) -> Result<Lsn, FollowError> {
        let begun = clock::now();
        loop {
            let pause = clock::since(begun).max(PROOF_MAX).min(timeout.saturating_sub(clock::since(begun)));
            match self.wait(pause, || self.reached(lsn)) {
                Err(FollowError::Late { .. }) if clock::since(begun) < timeout => (),
                result => return result,
            }
            if matches!(self.role(), MemberRole::Files(..)) && self.note(self.refresh()) {
                self.announce(self.follower.seen());
            }
        }
    }

    /// An address above all commits that were acknowledged before this call. None while a new writer is opening.
    pub fn fresh(&self) -> Result<Option<Lsn>, FollowError> {
        self.check_following()?;
        let (epoch, vdl) = match self.writer().ok() {
            Some(volume) => (volume.writer.epoch, Some(volume.writer.tickets.vdl())),
            None => (self.follower.history().last().epoch, self.follower.board_vdl()),
        };
        let vdl = vdl.or_else(|| self.follower.closed_at(epoch));
        if vdl.is_none() && !self.status.lock().expects_board {
            return Err(FollowError::NoBoard);
        }
        match with_short_timeout(|| fence_check(&*self.workers, epoch, self.follower.claimable)) {
            Err(OpenError::Outbid { .. }) => Ok(None),
            Err(e) => Err(e.into()),
            Ok(()) => Ok(vdl),
        }
    }

    /// The epoch of this member's shared log tail, if that epoch's writer was killed.
    fn killed_epoch(&self) -> Option<u64> {
        let epoch = self.follower.history().last().epoch;
        let board = self.follower.reads.pages.board.load();
        was_killed(board.as_ref()?.liveness_futex().load(Ordering::Acquire)).then_some(epoch)
    }

    /// True if the writer was killed and this member has not read the slots since. The slots may have a commit that the
    /// shared log tail lacks, and that another member already shows.
    pub fn is_unread_after_kill(&self) -> bool {
        let killed = self.killed_epoch();
        killed.is_some() && self.own_writer().is_none() && self.status.lock().read_after_kill != killed
    }

    /// Waits until a live writer's shared log tail has reached `lsn`. A member that has read the slots may be ahead of
    /// that tail, and other members see only the tail.
    pub fn wait_for_board(&self, lsn: Lsn, timeout: Duration) -> Result<(), FollowError> {
        let is_behind =
            || self.follower.board_vdl().is_some_and(|vdl| vdl < lsn) && matches!(self.role(), MemberRole::Linked(_));
        if is_behind() { self.wait(timeout, || Ok((!is_behind()).then_some(()))) } else { Ok(()) }
    }

    /// Applies every commit that was acknowledged before this call, without waiting for a writer. If the member lacks
    /// the newest shared log tail, it reads the slots instead. That read can fail while a writer opens or closes the
    /// volume, so it is retried for up to `timeout`.
    #[cfg(feature = "sqlite")]
    pub fn reach_acknowledged(&self, timeout: Duration) -> Result<(), FollowError> {
        let begun = clock::now();
        loop {
            self.check_open()?;
            self.check_following()?;
            if self.follower.is_of_standby() || self.own_writer().is_some() {
                return Ok(());
            }
            let reached = match self.fresh() {
                Ok(Some(vdl)) if !self.is_failing() => self.follower.reach(vdl, NEVER),
                _ => self.refresh(),
            };
            if reached.is_ok() || clock::since(begun) >= timeout {
                return reached;
            }
            clock::sleep(Duration::from_millis(5));
        }
    }

    pub fn writer(&self) -> Result<Arc<OpenVolume>, NotHere> {
        match self.role() {
            MemberRole::Writer(volume) if volume.writer.check_open().is_ok() => Ok(volume),
            MemberRole::Linked(link) if !link.is_writer_gone() => {
                Err(NotHere::Elsewhere { epoch: link.epoch, address: link.address.clone() })
            }
            MemberRole::Files(epoch, address) => Err(NotHere::Elsewhere { epoch, address }),
            MemberRole::Vacant(since) => Err(NotHere::Vacant { since: clock::since(since) }),
            _ => Err(NotHere::Vacant { since: Duration::ZERO }),
        }
    }

    /// True if this member is the writer, or has the shared log tail of a live writer.
    #[cfg(feature = "backup")]
    pub fn knows_living_writer(&self) -> bool {
        matches!(self.role(), MemberRole::Linked(link) if !link.is_writer_gone()) || self.writer().is_ok()
    }

    pub fn wait_writer(&self, timeout: Duration) -> Result<Arc<OpenVolume>, NotHere> {
        let begun = clock::now();
        loop {
            let turn = self.progress.turn();
            let left = timeout.min(NEVER).saturating_sub(clock::since(begun));
            match self.writer() {
                Err(_) if !left.is_zero() && self.check_open().is_ok() => self.progress.wait(turn, left),
                result => return result,
            }
        }
    }

    pub fn promote(&self) -> Result<Arc<OpenVolume>, OpenError> {
        self.follower.reads.check_here()?;
        let mut supervisor = self.supervisor.lock();
        self.follower.reads.check_open()?;
        self.check_not_diverged().map_err(|e| OpenError::failed("the member cannot become the writer", e))?;
        self.alarm.ring();
        match self.writer() {
            Ok(volume) => Ok(volume),
            Err(_) => supervisor.promote(self, BY_FORCE, None),
        }
    }

    /// Makes this member the writer of `volume`, a standby that this process has promoted. Returns false if the member
    /// is not a failover candidate, or cannot write the volume.
    #[cfg(feature = "backup")]
    pub fn adopt(&self, volume: &Arc<OpenVolume>) -> bool {
        let mut supervisor = self.supervisor.lock();
        self.alarm.ring();
        let is_eligible = self.options.tier.is_some() && self.check_open().is_ok() && self.own_writer().is_none();
        is_eligible && self.check_not_stuck().is_ok() && supervisor.write(self, volume.clone()).is_ok()
    }

    /// Runs the work of one of the member's threads. A panic marks the member as permanently failed (stuck), so that
    /// nobody waits for that work.
    fn or_give_up(&self, work: impl FnOnce()) {
        if let Err(why) = panics::caught(work) {
            self.note(Err(OpenError::panicked(why).into()));
            if let Some(failure) = &mut self.status.lock().failure {
                failure.give_up();
            }
            self.announce(Lsn::MAX);
        }
    }

    /// Ends the membership. Returns the volume if this member writes it.
    pub fn detach(&self) -> Option<Arc<OpenVolume>> {
        self.follower.reads.check_here().ok()?;
        // Do not take this lock on the member's own thread, which may already hold it while a callback drops the last
        // handle.
        let is_supervisor = self.thread.get() == Some(&std::thread::current().id());
        let _supervisor = if is_supervisor { None } else { Some(self.supervisor.lock()) };
        self.follower.reads.closed.store(true, Ordering::SeqCst);
        let volume = self.writer().ok();
        self.set_role(MemberRole::Vacant(clock::now()));
        self.alarm.ring();
        self.follower.reads.log_hold.lock().take();
        self.workers.close(clock::now() + FILES_CLOSED_MAX);
        volume
    }

    pub fn leave(&self) -> Result<(), CloseError> {
        let Some(volume) = self.detach() else { return Ok(()) };
        volume.close(self.options.stall_max)
    }
}

#[cfg(test)]
mod tests;
