//! Decides what a site writes to the table of sites, and what it concludes from the other records. This file is pure.
//!
//! Each site writes its record whenever it changes, and otherwise once per period. A site that sees another one miss
//! three periods, by its own clock, marks that record as silent. The mark stays until the silent site reports again or
//! is forgotten, so no restart hides it. A primary writes only after a standby has created the table.
//!
//! A primary that cannot serve offers its role to a ready standby (F15). Its record is first marked as failed, and a
//! failing primary never offers the role to a marked site. A fault that all sites share therefore moves the role at
//! most once to each.

use crate::base::bugs::seeded_bug;
use crate::engine::remote::site_table::{SITES_MAX, SiteRecord, Sites};
use std::collections::BTreeMap;
use std::time::{Duration, Instant};
use uuid::Uuid;

/// The time between two updates of a site's record. With more than five sites this time is lengthened in proportion, so
/// that the table of sites does not change more often.
const PERIOD: Duration = Duration::from_secs(10);
/// A standby that has been starting for longer than this reports an error to the other sites.
const START_MAX: Duration = Duration::from_secs(30);
/// A primary asks a standby to take over after it has been unable to serve for this long.
const FAILING_MAX: Duration = Duration::from_secs(5);
/// A site that failed as the primary is marked in the table of sites. Once the current primary has served for this
/// long, those marks are cleared.
const STEADY_AFTER: Duration = Duration::from_secs(60);
/// A site that failed as the primary is marked in the table of sites. Once the current primary has been unable to serve
/// for this long, those marks are cleared, because a marked site may have recovered.
const RETRY_FAILED_AFTER: Duration = Duration::from_secs(180);
/// If another machine ran a copy of this volume, it would overwrite this site's record in the table of sites within
/// this time.
const UNCONTESTED_AFTER: Duration = Duration::from_secs(3);

/// The conclusions that one site draws from the table of sites, about itself and the others.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct SiteFindings {
    /// A description of the problems that the table of sites shows for the other sites.
    pub of_others: Option<String>,
    /// Why this site would be unable to take over. This leaves out the error that the site itself reports in the table
    /// of sites.
    pub of_own: Option<String>,
    /// The site has finished starting, and has found no other machine that runs a copy of its volume.
    pub has_started: bool,
    pub is_paused: bool,
    /// Another machine runs a copy of this volume, so this site must not take over.
    pub is_duplicate: bool,
    /// True if other standbys are running, but none of them would take over without a manual promotion.
    pub awaits_promotion: bool,
    /// The standby to which this primary should offer its role.
    pub relief: Option<Uuid>,
}

pub struct SiteWatch {
    process: Uuid,
    own: SiteRecord,
    /// When the site entered its current state: starting, failing or healthy.
    state_since: Instant,
    /// When the site last saw its log grow, or saw the primary's lease.
    primary_seen: Instant,
    /// The site's record as this process last stored it in the table of sites, and when.
    stored: Option<(SiteRecord, Instant)>,
    /// Since when this site has had an error while the bucket was working. Time during a bucket outage does not count,
    /// because the outage may be the cause of the error.
    failing_since: Option<Instant>,
    /// For each site, the version of its record in the table of sites, and the time at which that version was first
    /// read.
    seen: BTreeMap<Uuid, (u64, Instant)>,
    last_step: Instant,
    /// How many times in a row another process has replaced this site's record.
    replacements: u32,
    /// When the current period began in which no other process has overwritten this site's record in the table of
    /// sites.
    uncontested_since: Option<Instant>,
    duplicate_of: Option<String>,
    has_started: bool,
}

fn period(table: &Sites) -> Duration {
    PERIOD * table.records.len().max(5) as u32 / 5
}

impl SiteWatch {
    pub fn new(now: Instant, process: Uuid) -> SiteWatch {
        SiteWatch {
            process,
            own: SiteRecord::default(),
            state_since: now,
            primary_seen: now,
            stored: None,
            failing_since: None,
            seen: BTreeMap::new(),
            last_step: now,
            replacements: 0,
            uncontested_since: None,
            duplicate_of: None,
            has_started: false,
        }
    }

    /// Updates the site's own record for the table of sites. `knows_primary` means that the site sees the primary's
    /// lease.
    pub fn set_own(&mut self, now: Instant, own: SiteRecord, knows_primary: bool) {
        if (own.is_starting, own.error.is_some()) != (self.own.is_starting, self.own.error.is_some()) {
            self.state_since = now;
        }
        if own.error.is_some() {
            self.failing_since.get_or_insert(now);
        } else {
            self.failing_since = None;
        }
        if knows_primary || own.lsn != self.own.lsn {
            self.primary_seen = now;
        }
        self.own = SiteRecord { process: self.process, ..own };
    }

    /// Records that a request to the bucket has failed. The other sites may have been cut off too, so the time for
    /// which they have not reported is measured anew.
    pub fn failed(&mut self) {
        self.seen.clear();
        self.failing_since = None;
    }

    /// Processes the newest table of sites. Returns the table's next version, if this site should store one.
    pub fn step(&mut self, now: Instant, table: &Sites) -> Option<Sites> {
        self.observe(now, table);
        let mut next = table.clone();
        for record in &mut next.records {
            record.is_silent = self.is_silent(record, table);
        }
        let own = self.record(now);
        let is_same = |old: &SiteRecord| *old == SiteRecord { lsn: old.lsn, ..own.clone() };
        let is_current = self.stored.as_ref().is_some_and(|(old, at)| is_same(old) && now - *at < period(table));
        // A standby rewrites its record in the table of sites at once if another process has replaced it. Two standbys
        // with the same identity thus keep replacing each other's record, until one notices and stops reporting.
        let is_current = is_current && (own.is_primary || !self.is_replaced_in(table));
        let is_alone = own.is_primary && table.records.is_empty();
        if is_alone || self.duplicate_of.is_some() || is_current && next == *table {
            return None;
        }
        next.version += 1;
        let lasted = now - self.state_since;
        seeded_bug!(MarksClearedAtOnce: lasted = Duration::MAX);
        if own.is_primary && lasted >= if own.error.is_none() { STEADY_AFTER } else { RETRY_FAILED_AFTER } {
            for record in &mut next.records {
                record.has_failed = false;
            }
        }
        insert(&mut next, own);
        self.assert_marks_kept(now, table, &next);
        (next.records.len() <= SITES_MAX).then_some(next)
    }

    /// Checks that `next` clears no mark of a failed site too early. Only a primary that has been in one state for at
    /// least a minute may clear a mark, or the marked site itself when it reports an error as a standby.
    fn assert_marks_kept(&self, now: Instant, table: &Sites, next: &Sites) {
        let has_waited = self.own.is_primary && now - self.state_since >= STEADY_AFTER;
        for old in table.records.iter().filter(|old| old.has_failed) {
            let Some(new) = next.of(old.volume) else { continue };
            let rules_itself_out = new.volume == self.own.volume && !new.is_primary && new.error.is_some();
            let may_clear = has_waited || rules_itself_out;
            seeded_bug!(RoleCircles: may_clear = true);
            assert!(new.has_failed || may_clear, "F15: a site that has just failed could be offered the role again");
        }
    }

    /// Records that the table of sites returned by the last `step` was stored in the bucket. `now` is the time of that
    /// step.
    pub fn stored(&mut self, now: Instant, before: &Sites) {
        let was_replaced = self.stored.is_some() && self.is_replaced_in(before);
        self.replacements = if was_replaced { self.replacements + 1 } else { 0 };
        self.uncontested_since.get_or_insert(now);
        self.stored = Some((self.record(now), now));
    }

    /// Whether this volume's record in the table of sites was written by another process.
    fn is_replaced_in(&self, table: &Sites) -> bool {
        table.of(self.own.volume).is_some_and(|record| record.process != self.process)
    }

    fn observe(&mut self, now: Instant, table: &Sites) {
        // If this process was paused, the other sites may have been too. So restart the timers that measure how long
        // they have not reported.
        if now - std::mem::replace(&mut self.last_step, now) > 2 * PERIOD {
            self.seen.clear();
        }
        self.seen.retain(|volume, (version, _)| table.of(*volume).is_some_and(|record| record.version == *version));
        for record in &table.records {
            self.seen.entry(record.volume).or_insert((record.version, now));
        }
        if self.is_replaced_in(table) {
            self.uncontested_since = None;
        }
        let is_uncontested = self.uncontested_since.is_some_and(|since| now - since >= UNCONTESTED_AFTER);
        self.has_started |= is_uncontested && !self.own.is_starting;
        // Conclude that another machine runs this volume only if this site's record in the table of sites was
        // overwritten repeatedly. A single overwrite may just be the last write of the previous process on this
        // machine.
        let other = table.of(self.own.volume).filter(|other| other.process != self.process && !other.is_silent);
        let rank = |record: &SiteRecord| (record.tier.unwrap_or(u8::MAX), record.process);
        let is_preferred = |other: &&SiteRecord| other.is_primary || rank(other) < rank(&self.own);
        let other = if self.replacements > 0 && !self.own.is_primary { other.filter(is_preferred) } else { None };
        seeded_bug!(DuplicateUnnoticed: other = None);
        if let Some(other) = other {
            self.duplicate_of = Some(other.name.clone());
        }
    }

    fn is_silent(&self, record: &SiteRecord, table: &Sites) -> bool {
        seeded_bug!(SilenceUnnoticed: return false);
        record.is_silent
            || self.seen.get(&record.volume).is_some_and(|(_, since)| self.last_step - *since > 3 * period(table))
    }

    fn record(&self, now: Instant) -> SiteRecord {
        SiteRecord { error: self.own.error.clone().or(self.late_start(now)), ..self.own.clone() }
    }

    fn late_start(&self, now: Instant) -> Option<String> {
        let is_late = self.own.is_starting && now - self.state_since > START_MAX;
        is_late.then(|| "the standby is still catching up, or trying to start its server".into())
    }

    /// This site's conclusions from the table of sites. `error` is set if the table could not be read, or the site's
    /// record could not be stored.
    pub fn findings(&self, now: Instant, table: &Sites, error: Option<&str>) -> SiteFindings {
        let others = || table.records.iter().filter(|record| record.volume != self.own.volume);
        let is_full = table.records.len() >= SITES_MAX && table.of(self.own.volume).is_none();
        let error = error.or(is_full.then_some("the bucket has too many sites"));
        let unreported = error.map(|error| format!("this site cannot report to the others: {error}"));
        let mut faults = Vec::from_iter(others().filter_map(|record| fault_of(record, self.is_silent(record, table))));
        if table.is_paused {
            faults.push("automatic failover is paused".into());
        }
        let lacks_primary = !others().any(|record| record.is_primary) && now - self.primary_seen > 3 * PERIOD;
        if self.own.is_primary && !table.records.is_empty() {
            faults.extend(unreported.clone());
        } else if !self.own.is_primary && lacks_primary {
            faults.push("no primary has reported or shipped log recently, so its backup may not be running".into());
            faults.extend(unreported.clone());
        }
        let duplicate = self.duplicate_of.as_ref().map(|name| {
            format!("this site and {name} are copies of one volume: stop this one, and start it on empty directories")
        });
        let is_ready: fn(&SiteRecord) -> bool = SiteRecord::is_ready;
        seeded_bug!(UnreadySuccessor: is_ready = |_: &SiteRecord| true);
        let ready = || others().filter(|record| is_ready(record) && !table.is_paused);
        let is_marked = table.of(self.own.volume).is_some_and(|own| own.has_failed);
        let must_give_way = is_marked && self.failing_since.is_some_and(|since| now - since >= FAILING_MAX);
        seeded_bug!(FailingPrimaryStays: must_give_way = false);
        let relief = ready().filter(|record| must_give_way && !record.has_failed).min_by_key(|record| record.tier);
        let running = || others().filter(|record| record.is_running_standby());
        // Report these problems only for a standby with a tier. A standby without one only reads the bucket, and does
        // not need permission to write to the table of sites.
        let own_problem = if self.own.tier.is_some() { unreported.or(self.late_start(now)) } else { None };
        SiteFindings {
            awaits_promotion: running().next().is_some() && running().all(|record| record.tier.is_none()),
            of_others: (!faults.is_empty()).then(|| faults.join("; ")),
            is_duplicate: duplicate.is_some(),
            of_own: duplicate.or(own_problem),
            has_started: self.has_started,
            is_paused: table.is_paused,
            relief: relief.map(|record| record.volume),
        }
    }
}

/// The standby to which the primary `own` offers its role when it stops. A standby that is still starting qualifies,
/// because it would take over anyway once the lease has expired.
pub fn successor(table: &Sites, own: Uuid) -> Option<Uuid> {
    seeded_bug!(StopKeepsLease: return None);
    let others = table.records.iter().filter(|record| record.volume != own && !table.is_paused);
    let candidates = others.filter(|record| record.is_running_standby() && record.tier.is_some());
    candidates.min_by_key(|record| (record.is_starting, record.has_failed, record.tier)).map(|record| record.volume)
}

/// Puts a site's record into the next version of the table of sites.
fn insert(table: &mut Sites, own: SiteRecord) {
    let had_failed = table.of(own.volume).is_some_and(|old| old.has_failed);
    // If a primary reports an error, mark it as failed, so that it is not offered the primary role again. If a standby
    // reports an error, clear its mark. The error itself already rules out an offer until that standby is ready again.
    let has_failed = if own.error.is_some() && !own.is_starting { own.is_primary } else { had_failed };
    seeded_bug!(RoleCircles: has_failed = has_failed && own.is_primary);
    // If a site was recreated in the same place, its record replaces the old site's record in the table of sites.
    let is_former = |old: &SiteRecord| old.name == own.name && old.is_silent && !old.is_primary;
    table.records.retain(|old| old.volume != own.volume && !is_former(old));
    table.records.push(SiteRecord { version: table.version, has_failed, ..own });
    table.records.sort_by(|a, b| (&a.name, a.volume).cmp(&(&b.name, b.volume)));
    let term = table.records.iter().filter(|record| record.is_primary).map(|record| record.term).max();
    for replaced in table.records.iter_mut().filter(|record| record.is_primary && Some(record.term) < term) {
        replaced.is_primary = false;
        replaced.error = Some("it has not reported since it was replaced as the primary".into());
    }
}

fn fault_of(record: &SiteRecord, is_silent: bool) -> Option<String> {
    let role = if record.is_primary { "the primary" } else { "the site" };
    let name = &record.name;
    match &record.error {
        Some(error) if record.has_left => Some(format!("{role} {name} has left this bucket: {error}")),
        _ if is_silent => Some(format!("{role} {name} has stopped reporting")),
        Some(error) if record.is_primary => Some(format!("{role} {name} cannot serve: {error}")),
        Some(error) => Some(format!("{role} {name} could not take over: {error}")),
        None => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Lets sites report once a second. `own` gives the record of each, or none while it is down.
    fn run(seconds: u64, own: impl Fn(u64, usize) -> Option<SiteRecord>) -> [SiteFindings; 3] {
        let start = crate::base::clock::now();
        let mut watches = [0, 1, 2].map(|process| SiteWatch::new(start, Uuid::from_u128(process)));
        let mut table = Sites::default();
        for second in 0..=seconds {
            let now = start + Duration::from_secs(second);
            for (site, watch) in watches.iter_mut().enumerate() {
                let Some(own) = own(second, site) else { continue };
                watch.set_own(now, own, false);
                if let Some(next) = watch.step(now, &table) {
                    watch.stored(now, &std::mem::replace(&mut table, next));
                }
            }
        }
        assert!(table.version <= 6 + seconds * 3 / 10, "{} versions", table.version);
        watches.map(|watch| watch.findings(start + Duration::from_secs(seconds), &table, None))
    }

    fn well(site: usize) -> SiteRecord {
        let volume = Uuid::from_u128(site as u128);
        SiteRecord {
            volume,
            name: site.to_string(),
            is_primary: site == 0,
            tier: Some(site as u8),
            ..SiteRecord::default()
        }
    }

    #[test]
    fn a_site_is_missed_after_three_reports() {
        // The site that stops, its last second, the second of the check, and the finding of site 1.
        for (down, last, second, found) in [
            (2, 99, 99, ""),
            (2, 5, 29, ""),
            (2, 5, 33, "the site 2 has stopped"),
            (0, 5, 33, "the primary 0 has stopped"),
            (0, 0, 33, "no primary has reported"),
        ] {
            let [_, findings, _] = run(second, |second, site| (site != down || second <= last).then(|| well(site)));
            let text = findings.of_others.unwrap_or_default();
            assert!(text.starts_with(found) && text.is_empty() == found.is_empty(), "{found}: {text}");
        }
    }

    #[test]
    fn a_replaced_primary_is_not_ready_until_it_reports_as_a_standby() {
        for (second, is_missed) in [(4, false), (6, true), (9, false)] {
            let own = |second, site| match (site, second) {
                (0, 5..8) => None,
                (0, 8..) => Some(SiteRecord { is_primary: false, ..well(0) }),
                (1, 5..) => Some(SiteRecord { is_primary: true, term: 2, ..well(1) }),
                _ => Some(well(site)),
            };
            assert_eq!(run(second, own)[2].of_others.is_some(), is_missed, "at {second}");
        }
    }

    #[test]
    fn a_failing_primary_chooses_the_ready_site_with_the_lowest_tier() {
        for (failing, second, relief) in [(0, 9, None), (1, 4, None), (1, 5, Some(1)), (2, 5, Some(2)), (3, 9, None)] {
            let own = |_, site| Some(SiteRecord { error: (site < failing).then(|| "full".into()), ..well(site) });
            assert_eq!(run(second, own)[0].relief, relief.map(Uuid::from_u128), "{failing} at {second}");
        }
    }

    #[test]
    fn a_site_that_has_failed_gets_no_offer_until_a_minute_of_service_or_three_without() {
        // Site 0 fails as the primary, and site 1 replaces it. The second in which site 1 fails too, the second of the
        // check, and whether it offers the role back.
        for (fails_at, second, is_offered) in [(50, 56, false), (80, 86, true), (30, 205, false), (30, 225, true)] {
            let own = |second, site| match (site, second) {
                (0, ..5) => Some(SiteRecord { error: Some("full".into()), ..well(0) }),
                (0, _) => Some(SiteRecord { is_primary: false, ..well(0) }),
                (1, ..5) => Some(well(1)),
                (1, _) => {
                    let error = (second >= fails_at).then(|| "full".into());
                    Some(SiteRecord { is_primary: true, term: 2, error, ..well(1) })
                }
                _ => None,
            };
            assert_eq!(run(second, own)[1].relief.is_some(), is_offered, "{fails_at} at {second}");
        }
    }

    #[test]
    fn a_primary_that_stops_prefers_a_ready_site_to_one_that_is_starting() {
        let starting = SiteRecord { is_starting: true, ..well(1) };
        let failing = SiteRecord { error: Some("full".into()), ..well(1) };
        for (records, chosen) in
            [(vec![starting.clone(), well(2)], Some(2)), (vec![starting], Some(1)), (vec![failing], None)]
        {
            assert_eq!(successor(&Sites { records, ..Sites::default() }, Uuid::nil()), chosen.map(Uuid::from_u128));
        }
    }

    #[test]
    fn one_of_two_copies_stays_out_and_a_restart_is_no_copy() {
        let copies = run(25, |_, site| Some(well(site.min(1))));
        assert_eq!(copies.map(|findings| findings.is_duplicate), [false, false, true]);
        for second in 0..8 {
            let early = run(second, |_, site| Some(SiteRecord { tier: Some(9 - site as u8), ..well(site.min(1)) }));
            assert_eq!([early[1].has_started, early[2].has_started], [false, second >= 4], "at {second}");
            assert_eq!(early[1].is_duplicate, second >= 2, "at {second}");
        }
        let restarted = run(40, |second, site| [true, second <= 10, second >= 9][site].then(|| well(site.min(1))));
        assert_eq!(restarted.map(|findings| findings.is_duplicate), [false; 3]);
    }

    crate::base::bugs::noticed! {
        DuplicateUnnoticed by one_of_two_copies_stays_out_and_a_restart_is_no_copy
        UnreadySuccessor by a_failing_primary_chooses_the_ready_site_with_the_lowest_tier
        MarksClearedAtOnce by a_site_that_has_failed_gets_no_offer_until_a_minute_of_service_or_three_without
    }
}
