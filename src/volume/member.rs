//! The handle of a process that has joined a volume.

use crate::base::clock;
use crate::base::locks::Mutex;
use crate::base::lsn::Lsn;
use crate::base::states::{Snapshot, Unsettled};
use crate::base::tagged_lsn::TaggedLsn;
use crate::base::time::NEVER;
use crate::config::options::Options;
use crate::config::placement::Placement;
use crate::engine::control::{self, request::Request};
use crate::engine::member::{Membership, PromotionSteps};
use crate::engine::page::views::{ReadPoint, Reads};
use crate::engine::snapshots::find::StateFinder;
use crate::engine::snapshots::report;
use crate::engine::writer::Writer;
use crate::engine::writer::lifecycle::open::OpenVolume;
use crate::error::{CloseError, CommitId, FollowError, HandOverError, HistoryError, NotHere, OpenError, ReadError};
use crate::health::members::MemberHealth;
use crate::volume::Volume;
use crate::volume::feed::Feed;
use crate::volume::history::{Point, find_state};
use crate::volume::reader::Reader;
#[cfg(feature = "backup")]
use crate::volume::sites::site::{Site, SiteHealth, SiteRole};
use crate::volume::view::View;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::task::{Context, Poll};
use std::time::Duration;

/// A process's membership in a volume: it reads the newest commits of any writer, and may become the writer. The handle stays
/// valid through every failover. [The manual](crate::manual::members) has the rules.
///
/// ```
/// # use quorate::{Options, PageId, Volume};
/// # use std::time::Duration;
/// # fn main() -> Result<(), Box<dyn std::error::Error>> {
/// # let dir = tempfile::tempdir_in(env!("CARGO_MANIFEST_DIR"))?;
/// # let timeout = Duration::from_secs(60);
/// let volume = Volume::create(dir.path(), &Options::default())?;
/// let member = Volume::join(dir.path(), &Options::default())?; // usually in another process
///
/// let mut mtr = volume.begin();
/// mtr.patch(PageId::ROOT, 0, b"hello");
/// let commit = mtr.commit()?;
/// assert_eq!(&member.view_at_least(commit.lsn(), timeout)?.read(PageId::ROOT)?[..5], b"hello");
/// # Ok(()) }
/// ```
///
/// Dropping the last clone ends the membership and its views.
#[derive(Clone)]
pub struct Member(Arc<Joined>);

/// The pause between two tries while a synchronous volume has no writer with a lease.
const LEASE_POLL: Duration = Duration::from_millis(20);

struct Joined {
    membership: Arc<Membership>,
    /// The cached view of the unsettled commits, with the end of the log at which it was taken.
    visible: Mutex<Option<(Lsn, View)>>,
    #[cfg(feature = "backup")]
    site: arc_swap::ArcSwapOption<Site>,
}

impl Drop for Joined {
    fn drop(&mut self) {
        if let Some(volume) = self.membership.detach() {
            let writer = volume.writer.clone();
            drop(volume);
            writer.await_commits();
        }
    }
}

impl Volume {
    /// Joins a volume: follows its writer, and becomes the writer where [`Options::heir`] allows it. There need not be
    /// a writer. A member that only follows needs no permission to write.
    ///
    /// With a [synchronous](crate::manual::synchronous) backup in the options, the bucket determines the machine's role.
    ///
    /// # Errors
    /// The errors of [`Volume::open_read_only`], and [`OpenError::Io`] for a failover candidate that may not write.
    pub fn join(at: impl Into<Placement>, options: &Options) -> Result<Member, OpenError> {
        Volume::check_backup(options, options.keys.is_some())?;
        let at = at.into();
        #[cfg(feature = "backup")]
        if let Some(site) = Site::of_member(&at, options)? {
            let member = site.join(options)?;
            site.set_tier(options.tier);
            member.0.site.store(Some(Arc::new(site)));
            return Ok(member);
        }
        Volume::join_here(at, options)
    }

    /// Joins the volume in these directories, without asking the bucket for the machine's role.
    pub(super) fn join_here(at: Placement, options: &Options) -> Result<Member, OpenError> {
        Volume::settle_reset(&at, options)?;
        if options.tier.is_some() {
            Volume::end_lingering(&at, options);
        }
        let publish = |opened| Volume::recorded(crate::health::event::Action::TakenOver, opened).handle;
        Ok(Member(Arc::new(Joined {
            membership: Membership::join(at, options, PromotionSteps { open: super::shipping::open_in_mode, publish })?,
            visible: Mutex::default(),
            #[cfg(feature = "backup")]
            site: Default::default(),
        })))
    }

    /// Hands the volume over to the failover candidate with the lowest tier, and returns the new writer's epoch.
    /// Commits wait meanwhile, and then get [`WriteError::Moved`](crate::WriteError::Moved). The handover takes at most
    /// `timeout`, and no more than half of [`Options::stall_max`].
    ///
    /// # Errors
    /// [`HandOverError`]. Unless the failover candidate has claimed the volume, this handle continues writing.
    pub fn hand_over(&self, timeout: Duration) -> Result<u64, HandOverError> {
        self.handle.hand_over(None, timeout)
    }

    /// Registers `prepare`, which is called when another process asks for a handover or is about to fence this one. The
    /// value that it returns is dropped once that attempt has succeeded or failed. If it fails, the request is refused.
    #[doc(hidden)]
    pub fn before_hand_over(&self, prepare: impl Fn() -> Result<Box<dyn Send>, String> + Send + Sync + 'static) {
        *self.handle.before_hand_over.lock() = Some(Arc::new(prepare));
    }
}

impl Member {
    fn inner(&self) -> &Membership {
        &self.0.membership
    }

    #[cfg(feature = "backup")]
    pub(super) fn downgrade(&self) -> std::sync::Weak<Membership> {
        Arc::downgrade(&self.0.membership)
    }

    /// The role of this machine, if the member has joined with a [synchronous](crate::manual::synchronous) backup.
    #[cfg(feature = "backup")]
    pub fn site(&self) -> Option<SiteHealth> {
        self.0.site.load().as_deref().map(Site::health)
    }

    /// The newest acknowledged state that this member knows of. It is never older than an earlier view. If the member
    /// is stuck, each read of the view fails with [`ReadError::Stuck`].
    ///
    /// If there are [`unsettled`](Member::unsettled) commits, the call waits up to two seconds for a writer to settle
    /// them. Otherwise each read of the view fails with [`ReadError::Unsettled`].
    pub fn view(&self) -> View {
        view_of(self.inner().view_acknowledged())
    }

    /// Like [`view`](Member::view), but omits the [`unsettled`](Member::unsettled) commits instead of failing.
    pub fn view_settled(&self) -> View {
        view_of(self.inner().view())
    }

    /// The last state that this member has reached, even if it is stuck (unable to follow the log). Use it to save
    /// commits that the log has lost. Pages whose log is gone cannot be read.
    pub fn last_view(&self) -> View {
        View::new(self.inner().last_view())
    }

    /// The commits that may have been acknowledged, but that the next writer may discard. This happens if
    /// the member joined after the writer was killed and slots were lost: see [`Reader`].
    pub fn unsettled(&self) -> Option<Unsettled> {
        self.inner().unsettled()
    }

    /// Like [`view`](Member::view), but includes the [`unsettled`](Member::unsettled) commits. Later views lack these
    /// commits if the next writer discards them.
    ///
    /// # Errors
    /// The errors of [`Member::reader`].
    pub fn view_visible(&self) -> Result<View, OpenError> {
        let Some(unsettled) = self.unsettled() else {
            self.drop_cached_view();
            return Ok(self.view());
        };
        let mut kept = self.0.visible.lock();
        if let Some((_, view)) = kept.as_ref().filter(|(end, _)| *end == unsettled.visible) {
            return Ok(view.clone());
        }
        let view = self.reader()?.view_visible();
        *kept = Some((unsettled.visible, view.clone()));
        Ok(view)
    }

    fn drop_cached_view(&self) {
        // Do not wait for the lock, because in a forked child process it may be held forever.
        let cached = self.0.visible.try_lock().and_then(|mut cached| cached.take());
        drop(cached);
    }

    /// A view at `lsn` or later. With the [`Commit::lsn`](crate::Commit::lsn) of an acknowledged commit of any process,
    /// it shows that commit.
    ///
    /// # Errors
    /// [`FollowError::Late`] after `timeout`. A member that is stuck fails immediately.
    /// [`FollowError::OtherHistory`] if the number is that of a [`TaggedLsn`] whose state the volume does not have.
    pub fn view_at_least(&self, lsn: Lsn, timeout: Duration) -> Result<View, FollowError> {
        self.inner().wait_until(TaggedLsn(lsn.0).lsn(), timeout)?;
        check_history(self.inner(), lsn)?;
        Ok(self.view_settled())
    }

    /// A view with every commit that any writer has acknowledged before this call. The call lists the slots'
    /// directories, and during a failover it waits for the new writer. On a synchronous volume the writer also asks the
    /// bucket.
    ///
    /// # Errors
    /// [`FollowError::Late`] after `timeout`, and [`FollowError::NoBoard`]. A member that is stuck fails immediately.
    pub fn view_fresh(&self, timeout: Duration) -> Result<View, FollowError> {
        let begun = clock::now();
        self.wait_for_confirmation(timeout)?;
        let fresh = || match self.inner().fresh()? {
            Some(lsn) if !self.inner().is_unread_after_kill() => Ok(Some(lsn)),
            _ => Ok(None),
        };
        let lsn = self.inner().wait(timeout.saturating_sub(clock::since(begun)), fresh)?;
        let view = self.view_at_least(lsn, timeout.saturating_sub(clock::since(begun)))?;
        // Wait until the shared log tail has reached this view's state. Otherwise another member could later ask for an
        // up-to-date view and get an older state.
        self.inner().wait_for_board(view.lsn(), timeout.saturating_sub(clock::since(begun)))?;
        Ok(view)
    }

    /// Waits until this machine's writer has confirmed in the bucket that no standby has replaced it.
    fn wait_for_confirmation(&self, timeout: Duration) -> Result<(), FollowError> {
        let m = self.inner();
        let begun = clock::now();
        loop {
            let seen = m.known()?;
            let left = timeout.min(NEVER).saturating_sub(clock::since(begun));
            // After an error the loop retries, with the next writer if there is one.
            let is_confirmed = match m.writer() {
                Ok(own) if own.writer.backup.mode().lease().is_none() => true,
                Ok(handle) => Volume::borrowed(handle).confirm().wait_for(left).unwrap_or(false),
                Err(_) if m.follower.is_of_standby() => return Err(FollowError::NoBoard),
                Err(_)
                    if !m.follower.is_synchronous()
                        && m.own_writer().is_none_or(|w| w.backup.mode().lease().is_none()) =>
                {
                    true
                }
                Err(NotHere::Elsewhere { epoch, .. }) => {
                    let ask = |az: &std::path::PathBuf| {
                        control::ask(az, epoch, &Request::Confirm { timeout: left }, left.max(LEASE_POLL)).ok()
                    };
                    m.azs.present().into_iter().flatten().find_map(ask).is_some_and(|reply| reply.unwrap_or(false))
                }
                Err(_) => false,
            };
            if is_confirmed {
                return Ok(());
            } else if clock::since(begun) >= timeout {
                return Err(FollowError::Late { seen });
            }
            clock::sleep(LEASE_POLL);
        }
    }

    /// A view of a past state: see [`Volume::view_at`].
    ///
    /// # Errors
    /// The state is not kept, or the member is stuck.
    pub fn view_at(&self, point: impl Into<Point>) -> Result<View, HistoryError> {
        view_at(self.inner(), &point.into())
    }

    /// The snapshots: see [`Volume::snapshots`]. The list is empty if the member has left, or if it is stuck (unable to
    /// follow the log).
    pub fn snapshots(&self) -> Vec<Snapshot> {
        match self.inner().source() {
            _ if self.inner().stuck().is_some() => Vec::new(),
            Some(handle) => Volume::borrowed(handle).snapshots(),
            None => {
                self.inner().follower.with_state_finder(|finder| Ok(report::snapshots(finder.past))).unwrap_or_default()
            }
        }
    }

    /// Opens the volume for reading, to verify it, list its log, or ask its writer.
    ///
    /// # Errors
    /// The errors of [`Volume::open_read_only`].
    pub fn reader(&self) -> Result<Reader, OpenError> {
        Volume::open_read_only(self.inner().at.clone(), &self.inner().options)
    }

    /// Returns a notification for the first state above `after`. Checkpoints and padding records, which change no page,
    /// create new states too.
    pub fn news(&self, after: Lsn) -> News {
        News::new(self.0.membership.clone(), after)
    }

    /// If this member is a failover candidate and not the writer, preloads the store data that its first commit would
    /// need. The member's thread then keeps that data current.
    pub(crate) fn follow_structure(&self) {
        if self.inner().own_writer().is_none() {
            self.inner().follow_structure();
        }
    }

    pub(crate) fn feed(&self) -> Feed {
        Feed::Member(self.0.membership.clone())
    }

    /// The volume, if this member is the writer. After a failover the returned handle accepts no writes: call this
    /// again.
    ///
    /// # Errors
    /// [`NotHere`] reports where the writer is.
    pub fn writer(&self) -> Result<Volume, NotHere> {
        match self.inner().writer() {
            Ok(own) if own.writer.backup.mode().has_lost_lease() => Err(NotHere::NoLease),
            Ok(handle) => Ok(Volume::borrowed(handle)),
            // At a standby site, the process that holds the volume only follows the bucket, so report the primary.
            #[cfg(feature = "backup")]
            Err(NotHere::Elsewhere { epoch, address }) => {
                let address = match self.site() {
                    Some(site) if site.role != SiteRole::Primary => site.primary,
                    _ => Some(address),
                };
                match address {
                    Some(address) => Err(NotHere::Elsewhere { epoch, address }),
                    None => Err(NotHere::Vacant { since: Duration::ZERO }),
                }
            }
            Err(not_here) => Err(not_here),
        }
    }

    /// Waits until this member is the writer, and returns the volume.
    ///
    /// # Errors
    /// [`NotHere`] after `timeout`.
    pub fn wait_writer(&self, timeout: Duration) -> Result<Volume, NotHere> {
        let begun = clock::now();
        loop {
            let is_writer = self.inner().wait_writer(timeout.saturating_sub(clock::since(begun))).is_ok();
            match self.writer() {
                Err(_) if is_writer && clock::since(begun) < timeout => clock::sleep(LEASE_POLL),
                result => return result,
            }
        }
    }

    /// Becomes the writer now, by force, with any tier or none.
    ///
    /// # Errors
    /// The errors of [`Volume::take_over`].
    pub fn promote(&self) -> Result<Volume, OpenError> {
        self.inner().promote().map(Volume::borrowed)
    }

    /// Whether a commit of any process is in the log. If that is undecided, waits until the next writer has decided it.
    ///
    /// # Errors
    /// [`ReadError::NotKnownYet`] after `timeout`, [`ReadError::Forgotten`] and [`ReadError::Stuck`].
    pub fn outcome(&self, commit: CommitId, timeout: Duration) -> Result<bool, ReadError> {
        let member = self.inner();
        let ask = || {
            member.follower.reads.check_open()?;
            member.check_not_stuck()?;
            match member.source() {
                Some(handle) => Volume::borrowed(handle).outcome(commit),
                None => member.follower.outcome(commit),
            }
        };
        let known = || match ask() {
            Err(ReadError::NotKnownYet(_)) => Ok(None),
            outcome => Ok(Some(outcome)),
        };
        member.wait(timeout, known).unwrap_or_else(|_| ask())
    }

    /// The member's role and lag.
    pub fn health(&self) -> MemberHealth {
        let health = self.inner().health();
        #[cfg(feature = "backup")]
        if let Some(site) = self.site().filter(|site| site.role != SiteRole::Primary) {
            return site.added_to(health);
        }
        health
    }

    /// Ends the membership for all clones of this handle. If this member is the writer, it closes the volume, and a
    /// failover candidate takes over: one on this machine, or with synchronous commit one at a ready site.
    ///
    /// # Errors
    /// The errors of [`Volume::close`].
    pub fn leave(self) -> Result<(), CloseError> {
        self.drop_cached_view();
        #[cfg(feature = "backup")]
        if self.0.site.swap(None).is_some()
            && let Ok(volume) = self.writer()
        {
            volume.offer_role_at_close();
        }
        self.inner().leave()
    }

    /// Fails while the member is stuck: a persistent error keeps it from following the log.
    #[cfg(feature = "sqlite")]
    pub(crate) fn check_not_stuck(&self) -> Result<(), ReadError> {
        self.inner().source();
        self.inner().check_not_stuck()
    }

    /// The epoch and the [name](Volume::writer_name) of the writer in another process, and the directories with its
    /// control sockets.
    #[cfg(feature = "sqlite")]
    pub(crate) fn other_writer(&self) -> Option<(u64, String, crate::config::placement::AzPaths)> {
        let Err(NotHere::Elsewhere { epoch, .. }) = self.inner().writer() else { return None };
        let volume = self.inner().follower.reads.pages.reader.volume();
        Some((epoch, format!("{volume} {epoch}"), self.inner().azs.paths.clone()))
    }

    /// Catches up with every acknowledged commit.
    #[cfg(feature = "sqlite")]
    pub(crate) fn reach_acknowledged(&self) -> Result<(), FollowError> {
        self.inner().reach_acknowledged(Duration::from_secs(2))
    }

    /// The redo point of the last rewind that the member has followed.
    #[cfg(feature = "sqlite")]
    pub(crate) fn rewound_at(&self) -> Lsn {
        let own = self.inner().writer().map_or(Lsn::NONE, |volume| volume.writer.timeline.retention().last_rewind());
        self.inner().follower.shown().rewound_at.max(own)
    }
}

fn view_of((state, volume): (ReadPoint, Option<Arc<OpenVolume>>)) -> View {
    match volume {
        Some(volume) => View::of_volume(state, &volume),
        None => View::new(state),
    }
}

/// Fails if `given` has the tag of another history. That shows only once the member has reached its address, because a
/// standby may still get the epoch that the tag names.
fn check_history(member: &Membership, given: Lsn) -> Result<(), FollowError> {
    let address = TaggedLsn(given.0).lsn();
    if address == given {
        return Ok(());
    }
    let writer = member.own_writer();
    let known = member.known()?;
    let is_own = |reads: &Reads| {
        let log = &reads.pages.reader;
        log.history().tag(log.geometry().log, address).0 == given.0
    };
    if address > known || is_own(&member.follower.reads) || writer.is_some_and(|writer| is_own(&writer.reads)) {
        return Ok(());
    }
    Err(FollowError::OtherHistory(address))
}

/// See [`Member::view_at`].
pub(super) fn view_at(member: &Membership, point: &Point) -> Result<View, HistoryError> {
    let follower = &member.follower;
    let source = member.source();
    member.check_not_stuck()?;
    if let Some(handle) = source {
        return Volume::borrowed(handle).view_at(point.clone());
    }
    let unsettled = member.unsettled().filter(|_| member.is_vacant());
    follower.with_state_finder(|finder| {
        let found = find_state(&StateFinder { unsettled, ..*finder }, point)?;
        Ok(View::new(follower.reads.view_of(Arc::new(finder.map(&found, 0)?), found.moment.lsn, member.now())))
    })
}

impl std::fmt::Debug for Member {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_tuple("Member").field(&self.health()).finish()
    }
}

/// The notification returned by [`Member::news`]. Wait for it, or await it on any runtime. Its result is the LSN of the
/// newest state.
#[must_use = "a notice does nothing unless it is waited for"]
pub struct News {
    member: Arc<Membership>,
    /// The position that the caller has given, which may have a tag.
    after: Lsn,
    key: (Lsn, u64),
    /// Set only while this member is the writer. Holds the `Writer` that will wake the async task that awaits this
    /// `News`, and the key under which the task's waker is registered.
    ticket: Option<(Arc<Writer>, (Lsn, u64))>,
}

impl News {
    pub(super) fn new(member: Arc<Membership>, after: Lsn) -> News {
        static NUMBERS: AtomicU64 = AtomicU64::new(0);
        let key = (Lsn(TaggedLsn(after.0).lsn().0.saturating_add(1)), NUMBERS.fetch_add(1, Ordering::Relaxed));
        News { member, after, key, ticket: None }
    }

    /// The newest LSN that the member knows without reading the log. None if that is still below the LSN that this
    /// `News` waits for.
    fn arrived(&self) -> Result<Option<Lsn>, FollowError> {
        self.checked(Some(self.member.known()?).filter(|known| *known >= self.key.0))
    }

    /// Passes on what has arrived, unless the position is from another history.
    fn checked(&self, arrived: Option<Lsn>) -> Result<Option<Lsn>, FollowError> {
        check_history(&self.member, self.after).map(|()| arrived)
    }

    /// Waits for a newer state, and returns its LSN.
    ///
    /// # Errors
    /// [`FollowError::Closed`] and [`FollowError::Diverged`]: no newer state will ever come. [`ReadError::Stuck`]: one
    /// comes only when the cause is fixed. [`FollowError::OtherHistory`]: the position has the tag of another history.
    pub fn wait(&self) -> Result<Lsn, FollowError> {
        self.wait_for(NEVER)
    }

    /// Waits for a newer state until `timeout` has passed.
    ///
    /// # Errors
    /// The errors of [`News::wait`], and [`FollowError::Late`].
    pub fn wait_for(&self, timeout: Duration) -> Result<Lsn, FollowError> {
        self.member.wait(timeout, || self.checked(self.member.reached(self.key.0)?))
    }

    fn forget(&mut self) {
        self.member.tasks.lock().remove(&self.key);
        if let Some((writer, key)) = self.ticket.take() {
            writer.notices.forget(key);
        }
    }
}

impl Future for News {
    type Output = Result<Lsn, FollowError>;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Self::Output> {
        // Only register the waker: the member's threads apply the log, and wake the task.
        if self.arrived()?.is_none() {
            self.forget();
            self.member.register(self.key, context.waker().clone());
            if let Some(writer) = self.member.own_writer() {
                let key = writer.notices.register(&writer, self.key.0, context.waker().clone());
                self.ticket = key.map(|key| (writer, key));
            }
        }
        self.arrived().transpose().map_or(Poll::Pending, Poll::Ready)
    }
}

impl Drop for News {
    fn drop(&mut self) {
        if self.member.follower.reads.is_here() {
            self.forget();
        }
    }
}

impl std::fmt::Debug for News {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("News").field("from", &self.key.0).finish_non_exhaustive()
    }
}
