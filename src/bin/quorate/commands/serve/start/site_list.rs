//! Reads the bucket's table of sites for the status, and for the verdicts on a change. At most one request runs at a time.

use crate::cluster::proposal::SiteVerdict;
use crate::commands::backup;
use parking_lot::{Condvar, Mutex};
use quorate::backup::{Bucket, SiteRecord, Sites};
use serde_json::{Value, json};
use std::sync::Arc;
use std::time::{Duration, Instant};

/// An answer is used again for this long.
const AGE_MAX: Duration = Duration::from_secs(1);
const ANSWER_MAX: Duration = Duration::from_secs(2);
/// A change is refused if the table cannot be read for the first time, or a site has not begun its rehearsal within the second.
const UNREADABLE_MAX: Duration = Duration::from_secs(15);
const BEGINNING_MAX: Duration = Duration::from_secs(60);

#[derive(Default)]
pub struct SiteList {
    state: Mutex<ListState>,
    answered: Condvar,
}

#[derive(Default)]
struct ListState {
    bucket: Option<Bucket>,
    /// The start of the request that is running.
    asked: Option<Instant>,
    answer: Option<(Result<Sites, String>, Instant)>,
}

impl SiteList {
    pub fn read(self: &Arc<Self>, url: &str) -> Result<Sites, String> {
        let mut state = self.state.lock();
        if state.asked.is_none() && state.answer.as_ref().is_none_or(|(_, at)| at.elapsed() >= AGE_MAX) {
            let known = state.bucket.take().filter(|bucket| bucket.name() == url);
            let bucket = known.map_or_else(|| backup::bucket(url), Ok).map_err(|e| e.message)?;
            state.bucket = Some(bucket.clone());
            let list = self.clone();
            let ask = move || {
                let answer = Sites::read(&bucket).map_err(|e| e.to_string());
                let mut state = list.state.lock();
                state.answer = Some((answer, Instant::now()));
                state.asked = None;
                list.answered.notify_all();
            };
            crate::cluster::spawn("sites", ask).map_err(|e| e.message)?;
            state.asked = Some(Instant::now());
        }
        if let Some(asked) = state.asked {
            self.answered.wait_while_until(&mut state, |state| state.asked.is_some(), asked + ANSWER_MAX);
        }
        match &state.answer {
            Some((answer, _)) if state.asked.is_none() => answer.clone(),
            _ => Err(format!("{url} is not responding")),
        }
    }

    /// Calls `propose` if any site could take over, and waits until each such site has passed the proposal `id`, or has ceased
    /// to be able to for another reason.
    pub fn collect_verdicts(
        self: &Arc<Self>,
        url: &str,
        id: &str,
        propose: impl Fn() -> Result<(), String>,
        is_stopped: &dyn Fn() -> bool,
    ) -> Result<(), String> {
        let mut proposed: Option<Instant> = None;
        let mut read_at = Instant::now();
        while !is_stopped() {
            match self.read(url) {
                Err(why) if read_at.elapsed() > UNREADABLE_MAX => {
                    return Err(format!("the other sites cannot be asked: {why}"));
                }
                Err(_) => (),
                Ok(sites) => {
                    if have_passed(&sites.records, id, proposed.is_some_and(|at| at.elapsed() > BEGINNING_MAX))? {
                        return Ok(());
                    } else if proposed.is_none() {
                        propose()?;
                        proposed = Some(Instant::now());
                    }
                    read_at = Instant::now();
                }
            }
            std::thread::sleep(AGE_MAX);
        }
        Err("it was interrupted, so try again".into())
    }
}

/// Whether all sites that could take over have passed the proposal. Fails for the first that has not, or is overdue.
fn have_passed(records: &[SiteRecord], id: &str, is_overdue: bool) -> Result<bool, String> {
    let mut have_passed = true;
    for site in records.iter().filter(|site| site.is_running_standby() && site.tier.is_some()) {
        match site.verdict.as_deref().and_then(|text| SiteVerdict::decode(text, id)) {
            Some(SiteVerdict::Passed) => (),
            Some(SiteVerdict::Failed(why)) => {
                return Err(format!("the site {} could no longer take over: {why}", site.name));
            }
            None if is_overdue => return Err(format!("the site {} has not begun its rehearsal", site.name)),
            Some(SiteVerdict::Running) | None => have_passed = false,
        }
    }
    Ok(have_passed)
}

/// Why a site does not work as it should. A standby that needs a promotion, or is starting, has no problem.
pub fn problem(record: &SiteRecord) -> Option<&str> {
    if record.is_silent && !record.has_left { Some("it has stopped reporting") } else { record.error.as_deref() }
}

/// One word for the role and readiness of a site.
pub fn state(record: &SiteRecord) -> &'static str {
    match (record.is_primary, problem(record)) {
        (true, _) => "primary",
        (false, Some(_)) => "not_ready",
        (false, None) if record.is_starting => "starting",
        (false, None) if record.tier.is_none() => "manual",
        (false, None) => "ready",
    }
}

pub fn facts(sites: &Result<Sites, String>) -> Value {
    let one = |record: &SiteRecord| {
        json!({ "name": record.name, "volume": record.volume.to_string(), "state": state(record), "lsn": record.lsn.0,
            "tier": record.tier, "problem": problem(record) })
    };
    match sites {
        Ok(sites) => json!({ "list": Vec::from_iter(sites.records.iter().map(one)), "paused": sites.is_paused }),
        Err(error) => json!({ "error": error }),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_sites_that_could_take_over_are_awaited() {
        let site = |tier, error: Option<&str>, verdict: Option<String>| {
            let mut site = SiteRecord::default();
            (site.name, site.tier, site.error, site.verdict) = ("b".into(), tier, error.map(Into::into), verdict);
            [site]
        };
        let ready = |verdict: SiteVerdict, id| site(Some(0), None, Some(verdict.encode(id)));
        assert_eq!(have_passed(&site(None, None, None), "7", true), Ok(true));
        assert_eq!(have_passed(&site(Some(0), Some("it was stopped"), None), "7", true), Ok(true));
        assert_eq!(have_passed(&ready(SiteVerdict::Passed, "7"), "7", true), Ok(true));
        assert_eq!(have_passed(&ready(SiteVerdict::Running, "7"), "7", true), Ok(false));
        assert_eq!(have_passed(&ready(SiteVerdict::Passed, "6"), "7", false), Ok(false));
        assert!(have_passed(&ready(SiteVerdict::Passed, "6"), "7", true).unwrap_err().contains("has not begun"));
        let failed = have_passed(&ready(SiteVerdict::Failed("no library".into()), "7"), "7", false);
        assert_eq!(failed.unwrap_err(), "the site b could no longer take over: no library");
    }
}
