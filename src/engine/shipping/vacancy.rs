//! The lease and automatic failover. This module tells a standby when the primary's role is *vacant*, because the lease
//! has expired or the primary has offered the role. The pure [`LeaseWatch`] decides, and [`poll`] asks the bucket.
//!
//! Sites communicate only through the bucket, whose objects are written with create-if-absent (F1). The primary is the
//! owner of the newest term. In synchronous mode it acknowledges a commit only once its log object is confirmed (F2).
//! While its commits succeed, it adds a *renewal* three times per lease period (F6, `lease_holder.rs`): a small
//! numbered object that names its term and the length of its lease. A failover goes as follows:
//!
//! 1. **Wait.** A standby sees no new renewal, claim or lineage for 1.1 lease periods, plus a second for each tier. It
//!    counts on its own clock, so clocks need not agree. A failed or slow request restarts the wait, because the
//!    primary may be waiting for the bucket too (F7). A last listing confirms the silence, and yields the `Vacancy`.
//! 2. **Claim** (`following/promotion.rs`). The standby creates the claim for exactly the next term, so only one of
//!    several standbys wins. It gives up if there is a newer lineage than it watched, since the mode may have changed
//!    (F11).
//! 3. **Take the lease.** It creates the renewal after the last one that it saw, and gives up if the primary was faster
//!    (F9). From here on it keeps renewing, so that other standbys wait (F8).
//! 4. **Close the old term.** It creates a *closing mark* under the name of the primary's next log object, so that this
//!    upload fails. If the primary has already stored a log object under that name, the standby accepts that object as
//!    part of the log, and tries to put the mark under the following name (I73).
//! 5. **Take over.** It fetches the rest of the log, writes its own lineage, and opens the volume for writing. The new
//!    writer ships its recovered log before it shows or acknowledges anything (F5).
//! 6. **Rejoin.** The old primary's next renewal or upload fails, and it is fenced. Its site discards the log that
//!    the bucket lacks, and becomes a standby. `volume/sites/role.rs` decides these changes of role.
//!
//! A standby that gives up follows the bucket again. If it has left a claim without a lineage, a live primary takes the
//! next term after at most one lease period (F7).
//!
//! In synchronous mode no acknowledged commit is lost, whatever the clocks do. Each one is in a log object before the
//! closing mark, and the old primary cannot add an object after that mark (F13). The lease only decides when a standby
//! claims. It runs from the start of a renewal, so it expires at the primary before a standby's wait ends. Clocks whose
//! rates differ by over 10% can cause a needless failover or briefly stale reads. Fresh reads and empty commits check
//! the bucket, and are never stale (F4).
//!
//! A primary steps down with an *offer*: a renewal that omits the lease's length, and so ends the lease instead of
//! extending it (F14, F15). An offer may name a standby, which then skips the wait.
//!
//! Under an asynchronous lineage the bucket may lack acknowledged commits, so a standby takes over by itself only after
//! a switchover's offer (F11), or to finish its own interrupted promotion. If a user promotes it anyway, the old
//! primary may hold the only copy of such commits, and step 6 would discard them. A site never does that by itself
//! (F10). It stays fenced, keeps its log readable, and reports the condition `VolumeFenced`, until the user discards
//! the commits with `quorate follow --destroy`.

use crate::base::bugs::seeded_bug;
use crate::base::clock;
use crate::engine::remote::calls::Calls;
use crate::engine::remote::lease::{RENEWALS, Renewal};
use crate::engine::remote::objects::{CLAIMS, Lineage};
use crate::engine::remote::{RemoteResult, log};
use crate::health::roles::RoleChange;
use std::time::{Duration, Instant};
use uuid::Uuid;

/// The lease period that is assumed if the bucket names none.
pub const DEFAULT_LEASE: Duration = Duration::from_secs(6);
/// Before it takes over, a standby waits this much longer than a standby of the next lower tier.
const TIER_WAIT: Duration = Duration::from_secs(1);
/// How long a former primary waits after a switchover before it takes the primary role back. It waits `NAMED_WAIT` if
/// it named a successor. Otherwise it waits `UNNAMED_WAIT`, so that standbys of every tier have time to take over.
const NAMED_WAIT: Duration = Duration::from_secs(10);
const UNNAMED_WAIT: Duration = Duration::from_secs(20);
/// Having no primary for longer than this is reported as a condition.
const VACANCY_MAX: Duration = Duration::from_secs(5);
/// A standby that watches the lease lists the bucket at least this often. In between, it reads only the next lease
/// renewal, which costs less.
const LIST_EVERY: Duration = Duration::from_secs(60);

/// The numbers of the newest renewal, claim and lineage that a standby saw when it decided to take over. It may take
/// over only if no other process has added a newer one by the time that it claims its term.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Vacancy {
    pub renewal: u64,
    pub claim: u64,
    pub lineage: u64,
    /// Whether the bucket has all acknowledged commits. False if this takeover only completes a promotion that a user
    /// has started.
    pub has_all_commits: bool,
}

/// The state of the primary, as far as a standby can tell.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum PrimaryState {
    /// There is one, or a standby may still be taking over.
    Present,
    /// A listing of the bucket has shown that there is none, for this reason.
    Absent(&'static str),
    /// The bucket has not answered, so its silence says nothing about the primary.
    Unknown,
}

/// How long the bucket must stay unchanged before the standby `own` takes over. `None` if taking over could lose
/// commits.
fn silence_needed(own: Uuid, tier: u8, lineage: &Lineage, claim: u64, renewal: Option<&Renewal>) -> Option<Duration> {
    let lease = lineage.lease.max(renewal.and_then(|renewal| renewal.lease)).unwrap_or(DEFAULT_LEASE);
    // Wait an extra tenth of the lease period, because the machines' clocks may run at different rates.
    let expiry = lease + lease / 10;
    seeded_bug!(SilenceTooShort: expiry = lease / 3);
    let turn = TIER_WAIT * tier.into();
    let expiry = expiry + turn;
    let is_own = lineage.geometry.volume == own;
    if let Some(offer) = renewal.filter(|renewal| renewal.ends(lineage.term)) {
        seeded_bug!(SwitchNeverEnds: if is_own { return None });
        return Some(match offer.successor() {
            // Another standby has claimed a term without writing its lineage, and may have died.
            _ if claim > lineage.term => expiry,
            Some(site) if site == own => Duration::ZERO,
            Some(_) if is_own => NAMED_WAIT,
            Some(_) => NAMED_WAIT + VACANCY_MAX + turn,
            None if is_own => UNNAMED_WAIT,
            None => turn,
        });
    }
    seeded_bug!(AsynchronousTakenOver: return Some(expiry));
    let was_cut_short = is_own && lineage.promoted == lineage.term;
    (lineage.lease.is_some() || was_cut_short).then_some(expiry)
}

enum WatchEvent {
    Turn,
    /// The next lease renewal does not exist. The request for it took this long.
    NoRenewal(Duration),
    /// The next lease renewal exists. `None` if it is damaged, which still shows that the primary is alive.
    Renewed(Option<Renewal>),
    Listed(Box<NewestObjects>),
}

/// The newest lease renewal, claim and lineage in the bucket.
struct NewestObjects {
    number: u64,
    renewal: Option<Renewal>,
    claim: u64,
    lineage: Option<Lineage>,
}

#[derive(PartialEq, Eq, Debug)]
enum WatchAction {
    ReadRenewal(u64),
    List,
    EndTurn,
    TakeOver(Vacancy),
}

pub struct LeaseWatch {
    /// The identity of the standby.
    own: Uuid,
    seen: Vacancy,
    lineage: Option<Lineage>,
    renewal: Option<Renewal>,
    /// The last lease renewal of the highest term, and when it was read. This may not be the newest renewal, because a
    /// replaced primary may add one with a lower term.
    holder: Option<(Renewal, Instant)>,
    /// The time since which the bucket has answered promptly and shown nothing new.
    quiet_since: Instant,
    /// When a new lineage or another site's lease renewal was last seen. Neither an error nor a failed promotion
    /// changes this time.
    alive_at: Instant,
    /// When the bucket was last listed. `None` after an error.
    listed: Option<Instant>,
    /// When the bucket last answered.
    answered: Instant,
    /// Whether a takeover was already allowed when the standby began to list the bucket, because the primary had been
    /// silent for long enough.
    was_due: bool,
}

/// Polls the bucket once, and returns `Some` if the standby should take over now. A standby without a tier never takes
/// over.
pub fn poll(watch: &mut LeaseWatch, calls: &Calls, tier: Option<u8>) -> RemoteResult<Option<Vacancy>> {
    let mut event = WatchEvent::Turn;
    loop {
        let begun = clock::now();
        let answer = match watch.step(begun, tier, event) {
            WatchAction::ReadRenewal(number) => Renewal::read(calls, number)
                .map(|found| found.map_or(WatchEvent::NoRenewal(clock::since(begun)), WatchEvent::Renewed)),
            WatchAction::List => list(watch, calls),
            WatchAction::EndTurn => return Ok(None),
            WatchAction::TakeOver(vacancy) => return Ok(Some(vacancy)),
        };
        if answer.is_err() {
            watch.listed = None;
        }
        event = answer?;
    }
}

/// Lists the newest lease renewal, claim and lineage. Only objects that the `LeaseWatch` does not know yet are read.
fn list(known: &LeaseWatch, calls: &Calls) -> RemoteResult<WatchEvent> {
    let number = log::highest(calls, RENEWALS)?;
    let claim = log::highest(calls, CLAIMS)?;
    let lineage = match &known.lineage {
        Some(lineage) if lineage.term == claim => Some(lineage.clone()),
        _ => log::newest_lineage(calls)?,
    };
    let renewal =
        if number == known.seen.renewal { known.renewal.clone() } else { Renewal::read(calls, number)?.flatten() };
    Ok(WatchEvent::Listed(Box::new(NewestObjects { number, renewal, claim, lineage })))
}

impl LeaseWatch {
    pub fn new(now: Instant, own: Uuid) -> LeaseWatch {
        LeaseWatch {
            own,
            seen: Vacancy::default(),
            lineage: None,
            renewal: None,
            holder: None,
            quiet_since: now,
            alive_at: now,
            listed: None,
            answered: now,
            was_due: false,
        }
    }

    fn step(&mut self, now: Instant, tier: Option<u8>, event: WatchEvent) -> WatchAction {
        let lease = self.lease().unwrap_or(DEFAULT_LEASE);
        // Only a listing shows that there is no primary, because the next renewal may have been deleted already.
        let is_unconfirmed = |listed| self.why_vacant(listed).is_none() && self.why_vacant(now).is_some();
        let mut must_list = self.listed.is_none_or(|listed| now - listed >= LIST_EVERY || is_unconfirmed(listed));
        if !matches!(event, WatchEvent::Turn) {
            self.answered = now;
        }
        match event {
            WatchEvent::Turn if self.listed.is_some() => return WatchAction::ReadRenewal(self.seen.renewal + 1),
            // If the standby's request was slow, the bucket may have delayed the primary's renewal too. So restart the
            // wait for the lease to expire (F7).
            WatchEvent::NoRenewal(took) if took > lease / 3 => self.quiet_since = now,
            WatchEvent::Turn | WatchEvent::NoRenewal(_) => (),
            WatchEvent::Renewed(renewal) => {
                let is_usual =
                    |new: &Renewal| new.term <= self.seen.lineage && new.lease.is_some() && new.lease == self.lease();
                // After a pause, list the lease renewals instead of reading the next one: several may have piled up,
                // and each would look like a new sign that the primary is alive.
                must_list |= now - self.quiet_since > lease || !renewal.as_ref().is_some_and(is_usual);
                self.seen.renewal += 1;
                self.set_renewal(now, renewal);
                self.quiet_since = now;
            }
            WatchEvent::Listed(listing) => {
                self.take_listing(now, *listing);
                if !self.was_due || !self.is_due(now, tier) {
                    return WatchAction::EndTurn;
                }
                assert!(self.seen.claim >= self.seen.lineage, "F7: a standby would claim a term that is taken");
                return WatchAction::TakeOver(self.seen);
            }
        }
        self.was_due = self.is_due(now, tier);
        if self.was_due || must_list { WatchAction::List } else { WatchAction::EndTurn }
    }

    fn take_listing(&mut self, now: Instant, listing: NewestObjects) {
        if listing.number != self.seen.renewal {
            self.set_renewal(now, listing.renewal);
        }
        self.lineage = listing.lineage;
        let lineage = self.lineage.as_ref().map_or(0, |lineage| lineage.term);
        let has_all_commits =
            self.lease().is_some() || self.renewal.as_ref().is_some_and(|renewal| renewal.ends(lineage));
        let found = Vacancy { renewal: listing.number, claim: listing.claim.max(lineage), lineage, has_all_commits };
        if self.seen.lineage != lineage {
            self.alive_at = now;
        }
        if self.seen != found || self.listed.is_none() {
            self.quiet_since = now;
        }
        self.seen = found;
        self.listed = Some(now);
    }

    fn set_renewal(&mut self, now: Instant, renewal: Option<Renewal>) {
        let term = self.holder.as_ref().map_or(0, |(holder, _)| holder.term);
        if let Some(renewal) = renewal.as_ref().filter(|renewal| renewal.term >= term) {
            self.holder = Some((renewal.clone(), now));
            if renewal.volume != self.own {
                self.alive_at = now;
            }
        }
        self.renewal = renewal;
    }

    /// The address of the primary, if it has a lease.
    pub fn primary(&self, now: Instant) -> Option<String> {
        let (renewal, read_at) = self.holder.as_ref()?;
        let is_replaced = self.lineage.as_ref().is_some_and(|lineage| lineage.promoted > renewal.term);
        (!is_replaced && now - *read_at < renewal.lease?).then(|| renewal.address.clone())
    }

    /// Whether another volume is still the primary. That volume must own the newest term, must not have offered its
    /// role to the standbys, and must not have been silent for a whole lease period.
    pub fn is_held_by_other(&self, now: Instant) -> bool {
        let is_other = self
            .lineage
            .as_ref()
            .is_some_and(|lineage| lineage.term == self.seen.claim && lineage.geometry.volume != self.own);
        is_other && !self.is_offered() && self.lease().is_none_or(|lease| now - self.alive_at < lease)
    }

    pub fn primary_state(&self, now: Instant) -> PrimaryState {
        match self.listed.filter(|_| now - self.answered <= VACANCY_MAX) {
            Some(listed) => self.why_vacant(listed).map_or(PrimaryState::Present, PrimaryState::Absent),
            None => PrimaryState::Unknown,
        }
    }

    /// Why there is no primary, if nothing new has arrived by `now`. `None` until a standby has had time to take over.
    fn why_vacant(&self, now: Instant) -> Option<&'static str> {
        let overdue = (now - self.alive_at).checked_sub(VACANCY_MAX)?;
        if self.is_offered() {
            Some("the primary has switched over")
        } else {
            (overdue >= self.lease()?).then_some("the primary's lease has expired")
        }
    }

    fn is_offered(&self) -> bool {
        self.renewal.as_ref().is_some_and(|renewal| renewal.ends(self.seen.lineage))
    }

    /// The change of role that taking over would be now.
    pub fn takeover(&self) -> RoleChange {
        match (self.is_offered(), self.lineage.as_ref().is_some_and(|lineage| lineage.geometry.volume == self.own)) {
            (false, false) => RoleChange::LeaseExpired,
            (false, true) => RoleChange::Promoted,
            (true, false) => RoleChange::OfferAccepted,
            (true, true) => RoleChange::OfferExpired,
        }
    }

    pub fn lease(&self) -> Option<Duration> {
        self.lineage.as_ref()?.lease
    }

    /// The time until the next poll.
    pub fn pause(&self, now: Instant, tier: Option<u8>) -> Duration {
        let usual = self.lease().map_or(TIER_WAIT / 2, |lease| (lease / 12).min(TIER_WAIT / 2));
        match self.left(now, tier) {
            Some(left) if !left.is_zero() => left.min(usual),
            _ => usual,
        }
    }

    fn left(&self, now: Instant, tier: Option<u8>) -> Option<Duration> {
        let needed = silence_needed(self.own, tier?, self.lineage.as_ref()?, self.seen.claim, self.renewal.as_ref())?;
        Some(needed.saturating_sub(now - self.quiet_since))
    }

    fn is_due(&self, now: Instant, tier: Option<u8>) -> bool {
        self.left(now, tier) == Some(Duration::ZERO)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::engine::format::superblock::Geometry;
    use crate::engine::shipping::shipper::first_lineage;

    fn renewal_of(term: u64, address: &str) -> Option<Renewal> {
        Some(Renewal { volume: Uuid::nil(), term, lease: Some(DEFAULT_LEASE), address: address.into() })
    }

    fn listed(number: u64) -> WatchEvent {
        let volume = Uuid::nil();
        let geometry = Geometry { volume, log: volume, page_size: 0, block_size: 0, pg_size: 0, is_fork: false };
        let lineage =
            Some(Lineage { term: 1, lease: Some(DEFAULT_LEASE), ..first_lineage(geometry, Default::default()) });
        WatchEvent::Listed(Box::new(NewestObjects { number, renewal: renewal_of(1, "a"), claim: 1, lineage }))
    }

    #[test]
    fn a_standby_takes_over_after_a_silence_that_a_list_confirms() {
        use {WatchAction::*, WatchEvent::*};
        let start = clock::now();
        let mut watch = LeaseWatch::new(start, Uuid::max());
        let nothing = || NoRenewal(Duration::ZERO);
        let table = [
            ("the start", 0, Turn, List),
            ("the start", 0, listed(1), EndTurn),
            ("a renewal", 2, Turn, ReadRenewal(2)),
            ("a renewal", 2, Renewed(renewal_of(1, "a")), EndTurn),
            ("the standby was paused", 20, Renewed(renewal_of(1, "a")), List),
            ("the standby was paused", 20, listed(9), EndTurn),
            ("a slow bucket", 27, NoRenewal(DEFAULT_LEASE / 2), EndTurn),
            ("too early", 33, nothing(), List),
            ("too early", 33, listed(9), EndTurn),
            ("a stale read", 34, nothing(), List),
            ("a stale read", 34, listed(10), EndTurn),
            ("silence", 41, nothing(), List),
            ("silence", 41, listed(10), TakeOver(Vacancy { renewal: 10, claim: 1, lineage: 1, has_all_commits: true })),
        ];
        for (case, second, event, action) in table {
            assert_eq!(watch.step(start + Duration::from_secs(second), Some(0), event), action, "{case}");
        }
    }

    #[test]
    fn only_a_listing_shows_that_there_is_no_primary() {
        let start = clock::now();
        let at = |second| start + Duration::from_secs(second);
        let mut watch = LeaseWatch::new(start, Uuid::max());
        watch.step(start, None, listed(1));
        assert_eq!(watch.primary_state(at(1)), PrimaryState::Present);
        assert_eq!(watch.primary_state(at(20)), PrimaryState::Unknown);
        assert_eq!(watch.step(at(20), None, WatchEvent::NoRenewal(Duration::ZERO)), WatchAction::List);
        assert_eq!(watch.primary_state(at(20)), PrimaryState::Present);
        watch.step(at(20), None, listed(1));
        assert!(matches!(watch.primary_state(at(21)), PrimaryState::Absent(_)));
        assert_eq!(watch.primary_state(at(30)), PrimaryState::Unknown);
    }

    #[test]
    fn a_late_renewal_of_a_replaced_primary_does_not_change_the_address() {
        let now = clock::now();
        let mut watch = LeaseWatch::new(now, Uuid::nil());
        for (term, address, named) in [(1, "a", "a"), (2, "b", "b"), (1, "a", "b"), (3, "a", "a")] {
            watch.step(now, None, WatchEvent::Renewed(renewal_of(term, address)));
            assert_eq!(watch.primary(now).as_deref(), Some(named));
        }
    }

    #[test]
    fn a_standby_takes_over_only_where_nothing_is_lost() {
        let [own, other] = [1, 2].map(Uuid::from_u128);
        let seconds = |seconds: u64| (seconds > 0).then(|| Duration::from_secs(seconds));
        // The lineage has term 5. (Its owner, its last promotion, its lease), the claim, (the renewal's term and
        // lease), and the milliseconds of silence.
        for ((volume, promoted, lease), claim, renewal, needed) in [
            ((other, 0, 10), 5, Some((5, 10)), Some(11_000)),
            ((other, 0, 10), 5, None, Some(11_000)),
            ((other, 0, 10), 6, Some((5, 20)), Some(22_000)),
            ((other, 0, 0), 5, Some((4, 10)), None),
            ((other, 5, 0), 5, Some((4, 0)), None),
            ((other, 0, 0), 5, Some((5, 0)), Some(0)),
            ((other, 0, 10), 6, Some((5, 0)), Some(11_000)),
            ((own, 5, 10), 5, Some((5, 0)), Some(20_000)),
            ((own, 0, 0), 6, Some((5, 0)), Some(6600)),
            ((own, 5, 0), 5, Some((4, 0)), Some(6600)),
        ] {
            let geometry = Geometry { volume, log: other, page_size: 0, block_size: 0, pg_size: 0, is_fork: false };
            let lineage =
                Lineage { term: 5, promoted, lease: seconds(lease), ..first_lineage(geometry, Default::default()) };
            let renewal =
                renewal.map(|(term, lease)| Renewal { volume, term, lease: seconds(lease), address: "a".into() });
            assert_eq!(renewal.as_ref().and_then(|renewal| Renewal::decode(&renewal.encode(own))), renewal);
            let found = silence_needed(own, 0, &lineage, claim, renewal.as_ref());
            assert_eq!(found, needed.map(Duration::from_millis), "{lineage:?} {claim} {renewal:?}");
        }
    }
}
