//! Tells a standby when the primary's place is free: its lease has run out, or a switch has given it up. A standby counts on
//! its own clock from the moment at which it saw the last sign of life, so clocks need not agree.

use crate::base::bugs::seeded_bug;
use crate::engine::remote::calls::Calls;
use crate::engine::remote::lease::{RENEWALS, Renewal};
use crate::engine::remote::objects::{CLAIMS, Line};
use crate::engine::remote::{Remote, log};
use std::time::{Duration, Instant};
use uuid::Uuid;

/// It stands in where the bucket names none.
pub const USUAL_LEASE: Duration = Duration::from_secs(6);
/// Each tier waits this much longer than the one before.
const TIER_WAIT: Duration = Duration::from_secs(1);
/// A longer time without a primary is a condition.
const VACANCY_MAX: Duration = Duration::from_secs(5);
/// The bucket is listed at least this often. In between only the next renewal is asked for, which costs less.
const LIST_EVERY: Duration = Duration::from_secs(60);

/// The newest numbers in a bucket. A standby may take over only if they have stayed the same until after its claim.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Vacancy {
    pub renewal: u64,
    pub claim: u64,
    pub line: u64,
    /// False if a promotion by hand is being finished.
    pub has_all_commits: bool,
}

/// How long the standby `own` must have seen nothing new before it takes over. None if that could lose commits.
fn silence_needed(own: Uuid, line: &Line, claim: u64, renewal: Option<&Renewal>) -> Option<Duration> {
    let lease = line.lease.max(renewal.and_then(|renewal| renewal.lease)).unwrap_or(USUAL_LEASE);
    // A tenth more covers clocks that run at different rates.
    let expiry = lease + lease / 10;
    seeded_bug!(SilenceTooShort: expiry = lease / 3);
    let is_own = line.geometry.volume == own;
    if renewal.is_some_and(|renewal| renewal.ends(line.term)) {
        // The volume that has switched takes the place back only from a standby that has died with its claim.
        return if claim > line.term { Some(expiry) } else { (!is_own).then_some(Duration::ZERO) };
    }
    seeded_bug!(AsynchronousTakenOver: return Some(expiry));
    let was_cut_short = is_own && line.promoted == line.term;
    (line.lease.is_some() || was_cut_short).then_some(expiry)
}

#[derive(Clone)]
pub struct LeaseWatch {
    calls: Calls,
    /// The identity of the standby.
    own: Uuid,
    seen: Vacancy,
    line: Option<Line>,
    renewal: Option<Renewal>,
    /// The last renewal of the highest term, and the time at which it was read. A replaced primary may add a later one.
    holder: Option<(Renewal, Instant)>,
    /// Since then the bucket has answered promptly, and has had nothing new.
    quiet_since: Instant,
    /// The time of the last lists. None after an error.
    listed: Option<Instant>,
}

impl LeaseWatch {
    pub fn new(calls: Calls, own: Uuid) -> LeaseWatch {
        LeaseWatch {
            calls,
            own,
            seen: Vacancy::default(),
            line: None,
            renewal: None,
            holder: None,
            quiet_since: Instant::now(),
            listed: None,
        }
    }

    /// Lets time pass at once.
    #[cfg(all(test, feature = "sim"))]
    pub fn skip(&mut self, time: Duration) {
        self.quiet_since -= time;
    }

    /// The address of the primary, if it has a lease.
    pub fn primary(&self) -> Option<String> {
        let (renewal, read_at) = self.holder.as_ref()?;
        let is_replaced = self.line.as_ref().is_some_and(|line| line.promoted > renewal.term);
        (!is_replaced && read_at.elapsed() < renewal.lease?).then(|| renewal.address.clone())
    }

    fn set_renewal(&mut self, renewal: Option<Renewal>) {
        let term = self.holder.as_ref().map_or(0, |(holder, _)| holder.term);
        if let Some(renewal) = renewal.as_ref().filter(|renewal| renewal.term >= term) {
            self.holder = Some((renewal.clone(), Instant::now()));
        }
        self.renewal = renewal;
    }

    /// Another volume has claimed last, and has not been silent for its lease or given the bucket up.
    pub fn is_held_by_other(&self) -> bool {
        let is_other =
            self.line.as_ref().is_some_and(|line| line.term == self.seen.claim && line.geometry.volume != self.own);
        is_other && self.left(Some(0)) != Some(Duration::ZERO)
    }

    /// Why there is no primary, once a standby has had the time to take over.
    pub fn why_vacant(&self) -> Option<&'static str> {
        let line = self.line.as_ref().filter(|_| self.listed.is_some())?;
        let overdue = self.quiet_since.elapsed().checked_sub(VACANCY_MAX)?;
        if self.renewal.as_ref().is_some_and(|renewal| renewal.ends(line.term)) {
            Some("the primary has switched over")
        } else {
            (overdue >= line.lease?).then_some("the primary's lease has expired")
        }
    }

    fn lease(&self) -> Option<Duration> {
        self.line.as_ref()?.lease
    }

    /// The time until the next poll.
    pub fn pause(&self, tier: Option<u8>) -> Duration {
        let usual = self.lease().map_or(TIER_WAIT / 2, |lease| (lease / 12).min(TIER_WAIT / 2));
        self.left(tier).filter(|left| !left.is_zero()).map_or(usual, |left| left.min(usual))
    }

    fn left(&self, tier: Option<u8>) -> Option<Duration> {
        let needed = silence_needed(self.own, self.line.as_ref()?, self.seen.claim, self.renewal.as_ref())?;
        Some((needed + TIER_WAIT * tier?.into()).saturating_sub(self.quiet_since.elapsed()))
    }

    /// Asks the bucket. A standby without a tier never takes over.
    pub fn poll(&mut self, tier: Option<u8>) -> Remote<Option<Vacancy>> {
        let Some(listed) = self.listed.take() else {
            self.list()?;
            self.quiet_since = Instant::now();
            return Ok(None);
        };
        let begun = Instant::now();
        if let Some(renewal) = Renewal::read(&self.calls, self.seen.renewal + 1)? {
            // After a pause more renewals may wait, and each would pass for a new sign of life.
            let is_behind = self.quiet_since.elapsed() > self.lease().unwrap_or(USUAL_LEASE);
            self.seen.renewal += 1;
            self.set_renewal(renewal);
            self.quiet_since = Instant::now();
            let is_unknown = |renewal: &Renewal| {
                renewal.term > self.seen.line || renewal.lease != self.lease() || renewal.lease.is_none()
            };
            if is_behind || self.renewal.as_ref().is_none_or(is_unknown) {
                self.list()?;
            }
        } else if begun.elapsed() > self.lease().unwrap_or(USUAL_LEASE) / 3 {
            // The primary may have waited for the bucket as well.
            self.quiet_since = Instant::now();
        }
        let is_due = self.left(tier) == Some(Duration::ZERO);
        if is_due || listed.elapsed() >= LIST_EVERY {
            self.list()?;
        }
        self.listed.get_or_insert(listed);
        Ok((is_due && self.left(tier) == Some(Duration::ZERO)).then_some(self.seen))
    }

    fn list(&mut self) -> Remote<()> {
        self.listed = None;
        let renewal = log::highest(&self.calls, RENEWALS)?;
        let claim = log::highest(&self.calls, CLAIMS)?;
        if self.line.as_ref().is_none_or(|line| line.term != claim) {
            self.line = log::newest_line(&self.calls)?;
        }
        if renewal != self.seen.renewal {
            self.set_renewal(Renewal::read(&self.calls, renewal)?.flatten());
        }
        let line = self.line.as_ref().map_or(0, |line| line.term);
        let has_switched = self.renewal.as_ref().is_some_and(|renewal| renewal.ends(line));
        let found =
            Vacancy { renewal, claim: claim.max(line), line, has_all_commits: has_switched || self.lease().is_some() };
        if std::mem::replace(&mut self.seen, found) != found {
            self.quiet_since = Instant::now();
        }
        self.listed = Some(Instant::now());
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::bucket::Bucket;
    use crate::engine::format::superblock::Geometry;
    use crate::engine::shipping::shipper::first_line;

    fn renewal_of(term: u64, address: &str) -> Renewal {
        Renewal { volume: Uuid::nil(), term, lease: Some(Duration::from_secs(3600)), address: address.into() }
    }

    #[test]
    fn after_a_pause_one_poll_finds_the_newest_renewal() {
        let dir = tempfile::tempdir().unwrap();
        let calls = Calls(Bucket::directory(dir.path()).unwrap());
        let mut watch = LeaseWatch::new(calls.clone(), Uuid::nil());
        watch.poll(None).unwrap();
        let renewal = Renewal { lease: Some(USUAL_LEASE), ..renewal_of(0, "a") };
        let volume = renewal.volume;
        let geometry = Geometry { volume, log: volume, page_size: 0, block_size: 0, pg_size: 0, is_fork: false };
        watch.line = Some(Line { lease: renewal.lease, ..first_line(geometry) });
        (1..=6).for_each(|number| assert!(renewal.create(&calls, number).unwrap()));
        watch.quiet_since -= 2 * USUAL_LEASE;
        watch.poll(None).unwrap();
        assert_eq!(watch.seen.renewal, 6);
    }

    #[test]
    fn a_late_renewal_of_a_replaced_primary_does_not_change_the_address() {
        let dir = tempfile::tempdir().unwrap();
        let calls = Calls(Bucket::directory(dir.path()).unwrap());
        let mut watch = LeaseWatch::new(calls.clone(), Uuid::nil());
        for (number, term, address, named) in [(1, 1, "a", "a"), (2, 2, "b", "b"), (3, 1, "a", "b"), (4, 3, "a", "a")] {
            renewal_of(term, address).create(&calls, number).unwrap();
            watch.poll(None).unwrap();
            assert_eq!(watch.primary().as_deref(), Some(named));
        }
    }

    #[test]
    fn a_standby_takes_over_only_where_nothing_is_lost() {
        let [own, other] = [1, 2].map(Uuid::from_u128);
        let seconds = |seconds: u64| (seconds > 0).then(|| Duration::from_secs(seconds));
        // The line has term 5. (Its owner, its last promotion, its lease), the claim, (the renewal's term and lease), and
        // the milliseconds of silence.
        for ((volume, promoted, lease), claim, renewal, needed) in [
            ((other, 0, 10), 5, Some((5, 10)), Some(11_000)),
            ((other, 0, 10), 5, None, Some(11_000)),
            ((other, 0, 10), 6, Some((5, 20)), Some(22_000)),
            ((other, 0, 0), 5, Some((4, 10)), None),
            ((other, 5, 0), 5, Some((4, 0)), None),
            ((other, 0, 0), 5, Some((5, 0)), Some(0)),
            ((other, 0, 10), 6, Some((5, 0)), Some(11_000)),
            ((own, 5, 10), 5, Some((5, 0)), None),
            ((own, 0, 0), 6, Some((5, 0)), Some(6600)),
            ((own, 5, 0), 5, Some((4, 0)), Some(6600)),
        ] {
            let geometry = Geometry { volume, log: other, page_size: 0, block_size: 0, pg_size: 0, is_fork: false };
            let line = Line { term: 5, promoted, lease: seconds(lease), ..first_line(geometry) };
            let renewal =
                renewal.map(|(term, lease)| Renewal { volume, term, lease: seconds(lease), address: "a".into() });
            assert_eq!(renewal.as_ref().and_then(|renewal| Renewal::decode(&renewal.encode(own))), renewal);
            let found = silence_needed(own, &line, claim, renewal.as_ref());
            assert_eq!(found, needed.map(Duration::from_millis), "{line:?} {claim} {renewal:?}");
        }
    }
}
