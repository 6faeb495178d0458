//! Checks ahead that this process could start the server after a fail-over, and tells the writer if it could not.

use super::config::{ClusterConfig, ServerChoice};
use super::control;
use super::error::ClusterError;
use super::login::served::check_rules;
use super::server::child::output_unless;
use super::server::environment;
use super::server::kinds::Engine;
use super::server::programs::Programs;
use crate::context::warn;
use crossbeam_channel::Sender;
use quorate::Member;
use serde_json::{Value, json};
use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant};

/// The time between two checks, and before the first one or after one that has failed.
const PERIOD: Duration = Duration::from_secs(30);
const SHORT_PERIOD: Duration = Duration::from_secs(2);
const PROGRAM_TIME_MAX: Duration = Duration::from_secs(5);
/// The writer forgets a failure that is not reported again within this time.
pub const REPORT_LIFE: Duration = Duration::from_secs(15);

/// Checks while this process stands by, until the result is dropped. `volume` is the volume's identity.
pub fn watch(config: Arc<ClusterConfig>, member: Member, volume: String) -> Result<Sender<()>, ClusterError> {
    let (handle, dropped) = crossbeam_channel::bounded(0);
    let ask = move |request| {
        // A writer that is changing, or of another release, gives no answer.
        member.writer().err()?;
        control::connect(&volume, member.health().epoch).and_then(|writer| writer.ask(request)).ok()
    };
    super::spawn("candidate", move || {
        let mut pause = SHORT_PERIOD;
        let mut failures = 0_u64;
        while dropped.recv_timeout(pause).is_err_and(|e| e.is_timeout()) {
            let failure = ask(json!({ "request": "candidate" })).and_then(|server| check(&config, &server).err());
            failures = if failure.is_some() { failures + 1 } else { 0 };
            pause = if failure.is_some() { SHORT_PERIOD } else { PERIOD };
            // A single one may have met a restart, or a file that was being saved.
            let Some(e) = failure.filter(|_| failures > 1) else { continue };
            let why = format!("process {} could not start the server: {e}", std::process::id());
            if failures == 2 {
                warn(&why);
            }
            ask(json!({ "request": "candidate", "trouble": why }));
        }
    })?;
    Ok(handle)
}

/// `server` is what the writer says of its server.
fn check(config: &ClusterConfig, server: &Value) -> Result<(), ClusterError> {
    environment::missing(&config.account.variables).map_or(Ok(()), |why| Err(ClusterError::new(why)))?;
    let plan = config.owner.plan_start();
    check_choice(config, &plan.wanted, server).or_else(|e| match plan.fallback {
        Some(fallback) if fallback != plan.wanted => check_choice(config, &fallback, server),
        _ => Err(e),
    })
}

fn check_choice(config: &ClusterConfig, choice: &ServerChoice, server: &Value) -> Result<(), ClusterError> {
    let programs = Programs::for_version(config.kind, choice.bindir.as_deref(), server["version"].as_str())?;
    let end = Instant::now() + PROGRAM_TIME_MAX;
    let is_late = &|| Instant::now() >= end;
    let mut command = config.account.command(programs.server());
    // The writer's mount may lie in another container, or be closed to this account.
    let is_in_reach = |data: &&Path| data.parent().is_some_and(Path::is_symlink) && server["uid"] == config.account.uid;
    match server["data"].as_str().map(Path::new).filter(is_in_reach) {
        Some(data) if config.kind.engine == Engine::Postgres => {
            command.arg("-D").arg(data).arg(format!("--data_directory={}", data.display()));
            let rules = output_unless(command.args(&choice.options).args(["-C", "hba_file"]), is_late)?;
            check_rules(&config.account, Path::new(&rules))
        }
        _ => output_unless(command.arg("--version"), is_late).map(drop),
    }
}
