//! Reads the bucket's table of sites when the status is asked for. At most one request runs at a time.

use crate::commands::backup;
use parking_lot::{Condvar, Mutex};
use quorate::backup::{Bucket, SiteRecord, Sites};
use serde_json::{Value, json};
use std::sync::Arc;
use std::time::{Duration, Instant};

/// An answer is used again for this long.
const AGE_MAX: Duration = Duration::from_secs(1);
const ANSWER_MAX: Duration = Duration::from_secs(2);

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
