//! The table of sites as the commands use it: to list the sites, to choose a successor, and to say that a primary has left.

use super::bucket;
use crate::cli_error::CliError;
use crate::commands::settings;
use crate::context::{Context, note, warn};
use crate::input::volume_path::VolumePath;
use quorate::Health;
use quorate::backup::{Bucket, SiteRecord, Sites};
use serde_json::json;
use std::time::{Duration, Instant};

/// The longest wait for a bucket that the command does not need for its main work.
const ANSWER_MAX: Duration = Duration::from_secs(3);
/// A switchover waits this long for a site that is still starting, and then for that site to take over.
const STARTING_MAX: Duration = Duration::from_secs(60);
const TAKE_OVER_MAX: Duration = Duration::from_secs(20);
const POLL_INTERVAL: Duration = Duration::from_millis(200);

/// The bucket that the volume follows, if it is a standby.
pub fn followed(health: &Health) -> Option<String> {
    health.upstream.as_ref().filter(|upstream| upstream.follows).map(|upstream| upstream.url.clone())
}

pub fn bucket_of(health: &Health) -> Option<String> {
    followed(health).or_else(|| Some(health.backup.as_ref()?.bucket.clone()))
}

fn own_bucket(path: &VolumePath, health: &Health) -> Result<Bucket, CliError> {
    let name = path.to_argument();
    bucket(&bucket_of(health).ok_or_else(|| {
        CliError::new(format!("{}: the volume has no backup and follows none, so it has no sites", name.display()))
    })?)
}

/// Makes requests on a thread of their own, and does not wait for a bucket that hangs.
fn briefly<T: Send + 'static>(
    url: &str,
    work: impl FnOnce(&Bucket) -> Result<T, CliError> + Send + 'static,
) -> Result<T, CliError> {
    let bucket = bucket(url)?;
    let (sender, answer) = crossbeam_channel::bounded(1);
    // The caller may have stopped waiting.
    let thread = std::thread::Builder::new().spawn(move || _ = sender.send(work(&bucket)));
    thread.map_err(|e| CliError::new(format!("cannot start a thread: {e}")))?;
    answer.recv_timeout(ANSWER_MAX).map_err(|_| CliError::new(format!("{url} is not responding")))?
}

pub fn read(url: &str) -> Result<Sites, CliError> {
    briefly(url, |bucket| Ok(Sites::read(bucket)?))
}

pub fn pause(path: &VolumePath, health: &Health, is_paused: bool) -> Result<(), CliError> {
    Ok(Sites::pause(&own_bucket(path, health)?, is_paused)?)
}

/// `quorate forget --site`.
pub fn forget(ctx: &Context, path: &VolumePath, name: &str) -> Result<(), CliError> {
    let name = Sites::forget(&own_bucket(path, &settings::health(ctx, path)?)?, name)?;
    ctx.print(json!({ "forgot_site": name }), format_args!("forgot the site {name}; it returns if it is still running"))
}

/// Tells the standbys of the volume's present bucket that its log goes to `next` from now on, or nowhere.
#[cfg_attr(not(feature = "serve"), expect(dead_code, reason = "only `serve` changes its bucket while it runs"))]
pub fn leave(health: &Health, next: Option<&str>) {
    let Some(old) = health.backup.as_ref().filter(|old| Some(&*old.bucket) != next && followed(health).is_none())
    else {
        return;
    };
    let own = health.clone();
    let next = next.map(String::from);
    if let Err(e) = briefly(&old.bucket, move |bucket| Ok(Sites::leave(bucket, &own, next.as_deref())?)) {
        note(format!("any standbys of {} were not told that its backup has ended: {}", old.bucket, e.message));
    }
}

/// Refuses to promote a standby whose primary has gone on without this bucket, before the standby is stopped for that.
pub fn check_primary_has_not_left(url: &str) -> Result<(), CliError> {
    // The promotion itself reports a bucket that cannot be read.
    read(url).map_or(Ok(()), |sites| Ok(sites.check_primary_stays()?))
}

/// Whether the table of sites shows a standby that has caught up and is still following.
pub fn has_standby(bucket: &Bucket) -> bool {
    Sites::read(bucket)
        .is_ok_and(|sites| sites.records.iter().any(|site| site.is_running_standby() && !site.is_starting))
}

/// The site that gets the role in a switchover. None if a standby may be promoted by hand.
pub fn successor(bucket: &Bucket, health: &Health, named: Option<&str>) -> Result<Option<SiteRecord>, CliError> {
    let begun = Instant::now();
    let mut has_told = false;
    loop {
        let sites = match Sites::read(bucket) {
            // The switchover itself reports a bucket that cannot be read.
            Err(_) if named.is_none() => return Ok(None),
            sites => sites?,
        };
        let candidates = match named {
            Some(name) => vec![sites.find(name)?],
            None => sites.records.iter().filter(|record| record.volume != health.volume).collect(),
        };
        match choose(&candidates, named.is_some()) {
            SuccessorChoice::Site(record) => return Ok(Some(record.clone())),
            SuccessorChoice::ByHand => return Ok(None),
            SuccessorChoice::Starting(record) if begun.elapsed() < STARTING_MAX => {
                if !std::mem::replace(&mut has_told, true) {
                    note(format!("waiting until {} is ready", record.name));
                }
                std::thread::sleep(POLL_INTERVAL);
            }
            SuccessorChoice::Starting(_) | SuccessorChoice::None => {
                let why = |it: &&SiteRecord| format!("{}: {}", it.name, it.why_not_ready().unwrap_or_default());
                return Err(CliError::new(format!(
                    "the switchover has not started, because no site could take over ({})",
                    Vec::from_iter(candidates.iter().map(why)).join("; ")
                )));
            }
        }
    }
}

#[derive(PartialEq, Debug)]
enum SuccessorChoice<'a> {
    Site(&'a SiteRecord),
    /// This site would be the best one, and may soon be ready.
    Starting(&'a SiteRecord),
    ByHand,
    None,
}

fn choose<'a>(candidates: &[&'a SiteRecord], is_named: bool) -> SuccessorChoice<'a> {
    let running = || candidates.iter().copied().filter(|record| record.is_running_standby());
    let automatic = running().filter(|record| record.tier.is_some());
    match automatic.min_by_key(|record| (record.tier, record.is_starting)) {
        Some(best) if best.is_starting => SuccessorChoice::Starting(best),
        Some(best) => SuccessorChoice::Site(best),
        None if is_named => SuccessorChoice::None,
        // A standby that has only caught up once has no record.
        None if running().next().is_some() || candidates.iter().all(|record| record.tier.is_none()) => {
            SuccessorChoice::ByHand
        }
        None => SuccessorChoice::None,
    }
}

/// Fails unless the successor soon owns the bucket.
pub fn wait_for_take_over(bucket: &Bucket, successor: &SiteRecord) -> Result<(), CliError> {
    let begun = Instant::now();
    let mut last_error = None;
    while begun.elapsed() < TAKE_OVER_MAX {
        match Sites::owner(bucket) {
            Ok(owner) if owner == Some(successor.volume) => return Ok(()),
            owner => last_error = owner.err(),
        }
        std::thread::sleep(POLL_INTERVAL);
    }
    last_error.into_iter().for_each(warn);
    Err(CliError::partial(format!(
        "{} has not taken over within {} s: see its log; if `serve` or your program runs here, this site takes the role \
         back",
        successor.name,
        TAKE_OVER_MAX.as_secs()
    )))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_switchover_goes_to_the_best_running_site_or_is_refused() {
        let site = |tier, is_starting, is_silent| {
            let mut record = SiteRecord::default();
            record.tier = tier;
            record.is_starting = is_starting;
            record.is_silent = is_silent;
            record
        };
        let ready = &site(Some(1), false, false);
        let starting = &site(Some(1), true, false);
        let preferred = &site(Some(0), true, false);
        let silent = &site(Some(0), false, true);
        let manual = &site(None, false, false);
        let table: [(&[_], _, _); 8] = [
            (&[], false, SuccessorChoice::ByHand),
            (&[silent, starting, ready, manual], false, SuccessorChoice::Site(ready)),
            (&[ready, preferred], false, SuccessorChoice::Starting(preferred)),
            (&[silent], false, SuccessorChoice::None),
            (&[silent, manual], false, SuccessorChoice::ByHand),
            (&[manual], false, SuccessorChoice::ByHand),
            (&[manual], true, SuccessorChoice::None),
            (&[starting], true, SuccessorChoice::Starting(starting)),
        ];
        for (candidates, is_named, choice) in table {
            assert_eq!(choose(candidates, is_named), choice, "{candidates:?}");
        }
    }
}
