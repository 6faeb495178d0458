//! Runs workloads and checks on mounted images, each in a child process.

use super::disks::Disks;
use super::plan::{BRIEF, Plan, SWAPS};
use super::recording::{Cut, Promised, Recording};
use super::stand_in::{self, StandIn};
use super::{Outcome, checks, workload};
use crate::common::{self, Child};
use std::path::Path;
use std::time::Duration;

/// The time limit of a job.
const MOST: Duration = Duration::from_secs(300);

pub type Job = fn(&Path, &Plan, Promised) -> Outcome;

/// A child gets its job by the name.
const JOBS: [(&str, Job); 10] = [
    ("whole run", |at, plan, _| workload::run(at, plan, plan.steps)),
    ("swaps", |at, plan, _| workload::run(at, plan, SWAPS)),
    ("first stripe", checks::with_first_stripe_whole),
    ("brief run", |at, plan, _| workload::run(at, plan, BRIEF)),
    ("all slots", checks::with_all_slots),
    ("three slots", checks::without_three_slots),
    ("good stand-in", |at, _, _| StandIn::Good.run(at)),
    ("no flush", |at, _, _| StandIn::NoFlush.run(at)),
    ("early flush", |at, _, _| StandIn::EarlyFlush.run(at)),
    ("blocks", |at, _, promised| stand_in::check(at, promised[0])),
];

#[test]
fn child() {
    let Ok(name) = std::env::var("QUORATE_POWER_JOB") else { return };
    // Its open files would keep the loop devices of a test that was killed.
    rustix::process::set_parent_process_death_signal(Some(rustix::process::Signal::KILL)).unwrap();
    let variable = |name: &str| std::env::var(format!("QUORATE_POWER_JOB_{name}")).unwrap();
    let (_, job) = JOBS.into_iter().find(|(known, _)| *known == name).unwrap();
    let plan = Plan::of(variable("SEED").parse().unwrap());
    let promised = serde_json::from_str(&variable("PROMISED")).unwrap();
    match job(Path::new(&variable("AT")), &plan, promised) {
        Ok(()) => common::say("\noutcome: done"),
        Err(error) => common::say(format!("\noutcome: {}", error.to_string().replace('\n', " "))),
    }
}

/// The child is killed when it has told the outcome.
fn run(job: &str, disks: &Disks, seed: u64, promised: Option<Promised>) -> Result<(), String> {
    let variables = [
        ("QUORATE_POWER_JOB", job.to_string()),
        // The loop devices pass single sectors to the recording server.
        ("QUORATE_TRUST_DEVICES", "1".into()),
        ("QUORATE_POWER_JOB_AT", disks.path.to_str().unwrap().to_string()),
        ("QUORATE_POWER_JOB_SEED", seed.to_string()),
        ("QUORATE_POWER_JOB_PROMISED", format!("{:?}", promised.unwrap_or_default())),
    ];
    let line = Child::start(child, &variables).until("outcome: ", MOST);
    match line.as_ref().and_then(|line| line.strip_prefix("outcome: ")) {
        Some("done") => Ok(()),
        Some(error) => Err(format!("{job}: {error}")),
        None => Err(format!("{job}: the process has died, or has not ended in {MOST:?}")),
    }
}

/// Records a workload that begins with these disks.
pub fn record(job: &str, kind: &str, before: &Cut, seed: u64) -> Result<Recording, String> {
    let disks = Disks::mount(kind, &before.images)?;
    let mounted = disks.act_as_devices(seed);
    run(job, &disks, seed, before.promised)?;
    Ok(Recording { before: before.clone(), events: disks.events(), mounted })
}

/// Runs a check on a fresh copy of the disks.
pub fn check(job: &str, kind: &str, cut: &Cut, seed: u64) -> Result<(), String> {
    run(job, &Disks::mount(kind, &cut.images)?, seed, cut.promised)
}
