//! The state of synchronous commit that a writer shares with its shipper, and with the thread that renews its lease.

#[cfg(feature = "backup")]
use crate::base::bugs::seeded_bug;
use crate::base::clock::lease_time;
use crate::base::locks::Mutex;
#[cfg(feature = "backup")]
use crate::base::lsn::Lsn;
use crate::engine::writer::replication::Replication;
use crate::engine::writer::shared::WriterCore;
#[cfg(feature = "backup")]
use crate::engine::writer::tickets::EndReason;
#[cfg(feature = "backup")]
use crate::error::{ErrorKind, OpenError};
use crate::health::roles::LeaseLoss;
use std::sync::Arc;
use std::time::Duration;

#[cfg_attr(not(feature = "backup"), allow(dead_code, reason = "only a shipper changes the mode"))]
pub(crate) struct CommitMode {
    core: Arc<WriterCore>,
    replication: Arc<Replication>,
    /// No other lock is taken under this one.
    state: Mutex<ModeState>,
}

/// The lease and retention settings (the *plan*) that the writer wants its lineage in the bucket to have.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub(crate) struct LineagePlan {
    /// The version number of the lease and retention settings, which rises with each change.
    pub number: u64,
    pub lease: Option<Duration>,
    pub keep: Option<Duration>,
}

#[derive(Default)]
#[cfg_attr(not(feature = "backup"), allow(dead_code, reason = "only a shipper reads most fields"))]
struct ModeState {
    /// The lease period. It is set while commits wait for the bucket.
    lease: Option<Duration>,
    plan: LineagePlan,
    /// The version number of the newest lease and retention settings (`LineagePlan`) that the bucket is confirmed to
    /// have in this writer's lineage.
    fulfilled: Option<u64>,
    /// The last term that this writer has owned.
    term: Option<u64>,
    /// When the lease ends, on the clock of [`lease_time`]. None before the first renewal.
    expiry: Option<Duration>,
    /// The time at which the lease ends if it is never renewed. Set only if this writer has enabled synchronous commit.
    /// The writer can rely on this time, because standbys start timing the lease later: only when they see the new
    /// lineage in the bucket.
    first_expiry: Option<Duration>,
    /// A lease renewal has found a claim in the bucket, so this primary may be fenced. The shipper may not have seen
    /// that claim yet.
    is_in_doubt: bool,
    /// When this primary last offered to let a standby replace it. Lease renewals that began earlier are ignored.
    offered: Duration,
    succession: Succession,
    /// The number of callers that were waiting when commits were last acknowledged, and the time of that
    /// acknowledgement.
    last_group: (usize, Duration),
}

/// The facts that decide whether a primary offers to let another site replace it.
#[derive(Default)]
#[cfg_attr(not(feature = "backup"), allow(dead_code, reason = "only a shipper's threads read them"))]
pub(crate) struct Succession {
    pub has_slow_link: bool,
    /// The standby that should take over now, and why.
    pub relief: Option<(uuid::Uuid, LeaseLoss)>,
    /// Why the lease is not being renewed. It is cleared by a renewal that comes in time.
    pub loss: Option<LeaseLoss>,
    pub offers_at_close: bool,
    /// Whether the database server may be down without having failed, for example because it is recovering.
    pub waits_for_server: bool,
}

impl CommitMode {
    pub fn new(core: Arc<WriterCore>, replication: Arc<Replication>) -> CommitMode {
        let lease = replication.lock().copies().commit_setting().lease;
        let state = ModeState { lease, plan: LineagePlan { lease, ..LineagePlan::default() }, ..ModeState::default() };
        CommitMode { core, replication, state: Mutex::new(state) }
    }

    #[cfg(feature = "backup")]
    fn change(&self, change: impl FnOnce(&mut ModeState)) {
        change(&mut self.state.lock());
        self.core.progress.moved();
    }

    /// The lease period. It is set while commits wait for the bucket.
    pub fn lease(&self) -> Option<Duration> {
        self.state.lock().lease
    }

    /// Stores the commit mode (synchronous or local) on four slots, and then applies it to commits. After an error the
    /// volume has ended.
    #[cfg(feature = "backup")]
    pub fn store(&self, lease: Option<Duration>, is_forced: bool) -> Result<(), OpenError> {
        if self.lease() == lease {
            return Ok(());
        }
        if let Some(ended) = self.core.tickets.ended() {
            let kind = ended.refusal().kind();
            let why = format!("its writer has shut down ({ended}): stop that process, and try again");
            return Err(OpenError::of_kind(kind, why));
        }
        self.replication.lock().commit_mode().store(lease, is_forced);
        self.replication.poll();
        let timeout = self.core.options.stall_max;
        let stored =
            || self.replication.wait_for_replicator(timeout, |replicator| replicator.commit_mode().is_stored());
        if !self.replication.done_as_writer(timeout, stored) {
            let why = "the commit mode could not be written to four slots";
            self.core.tickets.end(EndReason::Stalled(why.into()));
            self.replication.notify();
            // Report the outcome as unknown. Some slots may have stored the new commit mode, and the next open may find
            // it there.
            return Err(OpenError::of_kind(ErrorKind::OutcomeUnknown, why));
        }
        self.change(|state| {
            state.lease = lease;
            // Shorten the current lease if the new period is shorter, because standbys use the period of the newest
            // renewal.
            state.expiry = state.expiry.zip(lease).map(|(expiry, lease)| expiry.min(lease_time() + lease));
            state.first_expiry =
                lease.map(|lease| state.first_expiry.unwrap_or(Duration::MAX).min(lease_time() + lease));
            seeded_bug!(FirstLeaseEndless: state.first_expiry = None;);
        });
        self.replication.lock().commit_mode().apply();
        self.replication.notify();
        Ok(())
    }

    #[cfg(feature = "backup")]
    pub fn plan(&self) -> LineagePlan {
        self.state.lock().plan
    }

    #[cfg(feature = "backup")]
    pub fn set_plan(&self, lease: Option<Duration>, keep: Option<Duration>) {
        self.change(|state| {
            assert!(
                lease.is_none() || state.lease.is_some(),
                "F12: a lineage would be synchronous before the superblocks"
            );
            state.plan = LineagePlan { number: state.plan.number + 1, lease, keep };
        });
    }

    /// Records that the bucket is confirmed to have a lineage with these lease and retention settings. The bucket also
    /// has every commit that this writer has made visible or could make visible.
    #[cfg(feature = "backup")]
    pub fn fulfil(&self, plan: LineagePlan) {
        let mut state = self.state.lock();
        assert!(
            state.lease.and(plan.lease).is_none() || state.term.is_some(),
            "F5: a writer would open without a term"
        );
        if state.fulfilled.replace(plan.number) != Some(plan.number) {
            drop(state);
            self.core.progress.moved();
        }
    }

    #[cfg(feature = "backup")]
    pub fn is_fulfilled(&self) -> bool {
        let state = self.state.lock();
        state.fulfilled == Some(state.plan.number)
    }

    /// The end of the log that four slots have.
    #[cfg(feature = "backup")]
    pub fn durable(&self) -> Lsn {
        if self.lease().is_some() { self.replication.lock().quorum().vdl() } else { self.core.tickets.vdl() }
    }

    /// The end of the acknowledged commits, or the start of the epoch if there are none.
    #[cfg(feature = "backup")]
    pub fn acknowledged(&self) -> Lsn {
        self.core.tickets.vdl()
    }

    /// Requests a fence check, and returns the number of the last fence check that has begun. Call this before a
    /// request to the bucket, and pass the number to [`CommitMode::confirm_shipped`].
    #[cfg(feature = "backup")]
    pub fn begin_check(&self) -> u64 {
        // Start the fence check now. It also serves the empty commits that are already waiting for one.
        self.replication.check_fence();
        self.core.tickets.last_check()
    }

    /// The bucket has confirmed the state `shipped` in `term`.
    #[cfg(feature = "backup")]
    pub fn confirm_shipped(&self, term: u64, shipped: Lsn, check: u64) {
        assert!(check <= self.core.tickets.last_check(), "F4: a request would confirm reads that came after it");
        let group = (self.core.tickets.waiting(), self.core.clock.now());
        let mut state = self.state.lock();
        state.term = Some(term);
        state.last_group = group;
        drop(state);
        self.replication.lock().commit_mode().confirm(shipped, check);
        self.replication.notify();
    }

    /// Whether an empty commit, or a read of the newest state, waits for the bucket to confirm that this is still the
    /// primary.
    #[cfg(feature = "backup")]
    pub fn wants_confirmation(&self) -> bool {
        self.lease().is_some() && self.core.tickets.wants_confirmation_after().is_some()
    }

    #[cfg(feature = "backup")]
    pub fn is_in_doubt(&self) -> bool {
        self.lease().is_some() && self.state.lock().is_in_doubt
    }

    /// Returns whether a lease renewal has found a claim in the bucket since the last call. If so, the caller must
    /// check whether this primary is fenced.
    #[cfg(feature = "backup")]
    pub fn take_doubt(&self) -> bool {
        std::mem::take(&mut self.state.lock().is_in_doubt)
    }

    /// The last upload woke the callers whose commits it carried. This waits for their next commits, until `timeout`
    /// after that upload. Otherwise the callers would form two groups that take turns, and each commit would wait for
    /// two uploads.
    #[cfg(feature = "backup")]
    pub fn gather(&self, timeout: Duration) {
        let (callers, since) = self.state.lock().last_group;
        loop {
            let turn = self.core.progress.turn();
            let left = (since + timeout).saturating_sub(self.core.clock.now());
            let are_back = || self.core.tickets.waiting() >= callers && self.is_all_written();
            if callers <= 1 || left.is_zero() || are_back() {
                return;
            }
            self.core.progress.wait(turn, left);
        }
    }

    #[cfg(feature = "backup")]
    fn is_all_written(&self) -> bool {
        let tail = self.core.log_buffer.tail();
        self.replication.lock().quorum().vcl() >= tail
    }
}

/// The methods for renewing and ending the primary's lease.
impl CommitMode {
    /// The term for which the primary should renew its lease. It fails while commits are failing, so that the lease expires
    /// and a standby takes over.
    #[cfg(feature = "backup")]
    pub fn term_to_renew(&self, lease: Duration) -> Result<u64, LeaseLoss> {
        if self.core.tickets.is_over() || !self.replication.lock().commit_mode().has_copies(lease) {
            return Err(LeaseLoss::Copies);
        }
        let works = self.replication.lock().commit_mode().may_renew(lease);
        let state = self.state.lock();
        state.term.filter(|_| works && state.fulfilled.is_some()).ok_or(LeaseLoss::Bucket)
    }

    /// Records a successful renewal for the period `lease`. `begun` is the [`lease_time`] at which it began.
    #[cfg(feature = "backup")]
    pub fn renewed(&self, begun: Duration, lease: Duration) {
        self.change(|state| {
            if begun >= state.offered {
                state.expiry = state.lease.map(|now| begun + lease.min(now));
            }
        });
        // Wake the background thread, which reports a condition if the lease ends.
        self.core.background.wake();
    }

    /// Ends the lease before the primary offers to let a standby replace it, and returns the primary's term. Returns
    /// None while the commit mode is changing, because the term's lineage may then allow commits that do not wait for
    /// the bucket (F11).
    #[cfg(feature = "backup")]
    pub fn end_lease(&self, cause: LeaseLoss) -> Option<u64> {
        let mut state = self.state.lock();
        let is_steady = state.plan.lease.is_some() && state.fulfilled == Some(state.plan.number);
        let term = state.term?;
        if !is_steady || self.core.tickets.is_over() {
            return None;
        }
        seeded_bug!(OfferWithLease: return Some(term));
        state.succession.loss = Some(cause);
        state.offered = lease_time();
        state.expiry = Some(state.offered);
        drop(state);
        self.core.progress.moved();
        self.core.background.wake();
        Some(term)
    }

    #[cfg(feature = "backup")]
    pub fn succession<T>(&self, access: impl FnOnce(&mut Succession) -> T) -> T {
        access(&mut self.state.lock().succession)
    }

    #[cfg(feature = "backup")]
    pub fn doubt(&self) {
        self.change(|state| state.is_in_doubt = true);
    }

    /// The remaining time of the lease, during which no standby takes over. None without a lease, and before its first
    /// renewal.
    pub fn lease_left(&self) -> Option<Duration> {
        self.state.lock().expiry.map(|expiry| expiry.saturating_sub(lease_time()))
    }

    pub fn uses_lease(&self) -> bool {
        let state = self.state.lock();
        state.expiry.or(state.first_expiry).is_some()
    }

    pub fn has_lost_lease(&self) -> bool {
        self.lease_loss().is_some()
    }

    /// Why the lease has ended, if it has.
    pub fn lease_loss(&self) -> Option<LeaseLoss> {
        let state = self.state.lock();
        state.expiry.or(state.first_expiry).filter(|expiry| *expiry <= lease_time())?;
        // Before its first renewal a writer waits for the bucket. Afterward, each attempt records a cause when it begins.
        Some(state.succession.loss.unwrap_or(if state.expiry.is_some() {
            LeaseLoss::Paused
        } else {
            LeaseLoss::Bucket
        }))
    }
}
