//! A standby's reports to the other sites. Also holds the conditions that must persist when the standby restarts, or
//! when its promotion fails.

use super::standby::StandbyHealth;
use crate::base::clock;
use crate::base::locks::Mutex;
use crate::engine::member::Membership;
use crate::engine::remote::site_table::SiteRecord;
use crate::engine::shipping::site_reporter::ReportedSite;
use crate::engine::shipping::site_watch::SiteFindings;
use crate::health::condition::{Condition, ConditionKind};
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};
use uuid::Uuid;

/// A standby without a `Site` adds itself to the table of sites in the bucket only after it has been up to date for
/// this long. A standby that merely fetches the log and exits is thus never listed.
const REPORT_AFTER: Duration = Duration::from_secs(3);

/// The state that a site shares with each standby that it starts.
#[derive(Debug, Default)]
pub(super) struct SiteContext {
    /// The members in this process, which are notified of each new state at once.
    pub members: Mutex<Vec<Weak<Membership>>>,
    /// No other lock is taken while this one is held.
    pub reports: Mutex<SiteReports>,
}

#[derive(Debug, Default)]
pub(super) struct SiteReports {
    pub is_site: bool,
    pub tier: Option<u8>,
    pub is_rehearsing: bool,
    /// The conditions added by a layer above the engine, through `Site::report`.
    pub reported: Vec<Condition>,
    pub no_primary: Option<String>,
    /// The bucket does not answer, so the site cannot tell whether there is a primary.
    pub is_primary_unknown: bool,
    /// See [`SiteRecord::verdict`].
    pub verdict: Option<String>,
    /// The reason, if any, why this process's failover candidates would not open the volume.
    pub stuck: Option<String>,
    /// The lease period, while the primary renews the lease.
    pub lease: Option<Duration>,
    pub findings: SiteFindings,
    /// The standby that this process runs.
    pub standby: Weak<super::standby::SharedStandby>,
    pub identity: (Uuid, String),
}

impl SiteReports {
    /// The reason, if any, why this site would be unable to take over. This uses only what the process knows itself,
    /// and not the table of sites in the bucket.
    pub fn why_blocked(&self) -> Option<String> {
        let reported = self.reported.iter().find(|condition| condition.kind() == Some(ConditionKind::FailOverBlocked));
        reported.map(|condition| condition.cause.clone()).or(self.stuck.clone())
    }

    pub fn conditions(&self) -> Vec<Condition> {
        let own = [
            (ConditionKind::NoPrimary, self.no_primary.as_ref()),
            (ConditionKind::FailOverBlocked, self.stuck.as_ref().or(self.findings.of_own.as_ref())),
            (ConditionKind::SiteNotReady, self.findings.of_others.as_ref()),
        ];
        let own = own.into_iter().filter_map(|(kind, cause)| Some(Condition::new(kind, cause?)));
        self.reported
            .iter()
            .cloned()
            .chain(own)
            .chain(self.condition_of_doubt())
            .chain(self.condition_of_start())
            .collect()
    }

    fn condition_of_doubt(&self) -> Option<Condition> {
        let cause = "the standby cannot read the lease, so it cannot tell whether there is a primary";
        let action = "give this site its access to the bucket back, and check the primary at its own site";
        self.is_primary_unknown
            .then(|| Condition { action: action.into(), ..Condition::new(ConditionKind::CheckIncomplete, cause) })
    }

    /// A condition that keeps the health check from saying OK until the site knows whether it could take over.
    fn condition_of_start(&self) -> Option<Condition> {
        let is_known = self.findings.has_started || self.findings.of_own.is_some() || self.why_blocked().is_some();
        // A site without a tier is normally not reported as starting. A database server's site is the exception,
        // because it gets its tier only later. It calls `set_rehearsing` first, to mark itself as starting.
        if is_known || !self.is_site || self.tier.is_none() && !self.is_rehearsing {
            return None;
        }
        let cause = "the standby is starting, and does not know yet whether it could take over";
        let action = "check again in a few seconds".into();
        Some(Condition { action, ..Condition::new(ConditionKind::CheckIncomplete, cause) })
    }
}

pub(super) struct ReportedStandby {
    context: Arc<SiteContext>,
    complete_since: Option<Instant>,
}

impl ReportedStandby {
    pub fn of(context: &Arc<SiteContext>) -> ReportedStandby {
        ReportedStandby { context: context.clone(), complete_since: None }
    }
}

fn why_unfit(health: &StandbyHealth) -> Option<String> {
    let is_cause = |condition: &Condition| {
        matches!(condition.kind(), Some(ConditionKind::StandbyBehind | ConditionKind::NoWriteQuorum))
    };
    if !health.conditions.iter().any(is_cause) {
        return None;
    }
    // Report a fixed text instead of the condition's cause. The cause includes the current lag, so the site's record in
    // the bucket would change all the time.
    Some(health.trouble.clone().unwrap_or("it is behind the bucket, or has fewer than four copies".into()))
}

impl ReportedSite for ReportedStandby {
    fn record(&mut self) -> Option<SiteRecord> {
        let standby = self.context.reports.lock().standby.upgrade()?;
        let health = standby.health();
        if health.stopped {
            return None;
        }
        if health.level.is_some() && health.bytes_left == 0 {
            self.complete_since.get_or_insert_with(clock::now);
        }
        let reports = self.context.reports.lock();
        if !reports.is_site && clock::since(self.complete_since?) < REPORT_AFTER {
            return None;
        }
        let (volume, name) = reports.identity.clone();
        let error = reports.why_blocked().or_else(|| why_unfit(&health));
        let is_starting = error.is_none() && (reports.is_rehearsing || health.level.is_none());
        Some(SiteRecord {
            volume,
            name,
            lsn: health.lsn,
            tier: reports.tier,
            error,
            is_starting,
            verdict: reports.verdict.clone(),
            ..SiteRecord::default()
        })
    }

    fn publish(&mut self, findings: SiteFindings) {
        self.context.reports.lock().findings = findings;
    }

    fn lease(&self) -> Option<Duration> {
        self.context.reports.lock().lease
    }

    fn is_primary(&self) -> bool {
        false
    }
}
