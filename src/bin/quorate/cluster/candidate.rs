//! Finds out whether this process could start the server after a fail-over, and tells the writer if it could not.
//!
//! It rehearses the take-over at its start, and again when the programs, options or configuration files have changed.

use super::config::ClusterConfig;
use super::control;
use super::error::ClusterError;
use super::login::served::check_rules;
use super::rehearsal::{PlannedStep, Rehearsal};
use super::server::child::output_unless;
use super::server::kinds::Engine;
use super::server::programs::Programs;
use super::server::{environment, records};
use crate::context::warn;
use crate::server_files;
use crossbeam_channel::{Receiver, Sender};
use quorate::{Member, Placement, ReadTxn, Volume};
use serde_json::{Value, json};
use std::cell::Cell;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant};

/// The time between two checks, and before the first one or after one that has failed.
const PERIOD: Duration = Duration::from_secs(30);
const SHORT_PERIOD: Duration = Duration::from_secs(2);
/// A rehearsal is repeated after this time, because a library can go without a change of the server.
const REHEARSAL_LIFE: Duration = Duration::from_secs(3600);
const PROGRAM_TIME_MAX: Duration = Duration::from_secs(5);
const REHEARSAL_TIME_MAX: Duration = Duration::from_secs(600);
/// The writer forgets a failure that is not reported again within this time.
pub const REPORT_LIFE: Duration = Duration::from_secs(15);

struct Candidate {
    config: Arc<ClusterConfig>,
    member: Member,
    /// The volume's identity.
    volume: String,
    dropped: Receiver<()>,
    last: Option<LastRehearsal>,
    /// Why this process could not take over, as the writer is told.
    failure: Option<String>,
}

struct LastRehearsal {
    /// A digest of the programs, options and configuration files.
    inputs: u64,
    result: Result<(), ClusterError>,
    repeat_at: Instant,
}

/// Checks while this process stands by, until the result is dropped. `volume` is the volume's identity.
pub fn watch(config: Arc<ClusterConfig>, member: Member, volume: String) -> Result<Sender<()>, ClusterError> {
    let (handle, dropped) = crossbeam_channel::bounded(0);
    let candidate = Candidate { config, member, volume, dropped, last: None, failure: None };
    super::spawn("candidate", move || candidate.run())?;
    Ok(handle)
}

impl Candidate {
    fn run(mut self) {
        let mut pause = SHORT_PERIOD;
        let mut has_failed = false;
        while self.dropped.recv_timeout(pause).is_err_and(|e| e.is_timeout()) {
            let error = self.report().and_then(|server| self.check(&server).err());
            pause = if error.is_some() { SHORT_PERIOD } else { PERIOD };
            let is_repeated = std::mem::replace(&mut has_failed, error.is_some());
            // A single failure may have met a restart, or a file that was being saved.
            self.last.take_if(|_| has_failed && !is_repeated);
            let why = error.filter(|_| is_repeated);
            let why = why.map(|e| format!("process {} could not start the server: {e}", std::process::id()));
            if std::mem::replace(&mut self.failure, why).is_none()
                && let Some(why) = &self.failure
            {
                warn(why);
                self.report();
            }
        }
    }

    /// Returns what the writer says of its server. A writer that is changing, or of another release, gives no answer.
    fn report(&self) -> Option<Value> {
        self.member.writer().err()?;
        let writer = control::connect(&self.volume, self.member.health().epoch).ok()?;
        writer.ask(json!({ "request": "candidate", "trouble": self.failure })).ok()
    }

    fn check(&mut self, server: &Value) -> Result<(), ClusterError> {
        let config = &self.config;
        environment::missing(&config.account.variables).map_or(Ok(()), |why| Err(ClusterError::new(why)))?;
        let state = ReadTxn::of(self.member.view())?;
        let inputs = self.read_inputs(&state, server)?;
        // No second server may run on files outside of the volume.
        if config.owner.plan_start().proven.is_none() || server_files::outside(&state)?.is_some() {
            return Ok(());
        }
        drop(state);
        if let Some(last) = self.last.as_ref().filter(|last| last.inputs == inputs && Instant::now() < last.repeat_at) {
            return last.result.clone();
        }
        let begun = Instant::now();
        let result = self.rehearse();
        let life = if result.is_ok() { REHEARSAL_LIFE } else { PERIOD.max(10 * begun.elapsed()) };
        self.last = Some(LastRehearsal { inputs, result: result.clone(), repeat_at: Instant::now() + life });
        result
    }

    /// A digest of what a start depends on. It fails if the programs are missing, or PostgreSQL cannot read its settings.
    fn read_inputs(&self, state: &ReadTxn, server: &Value) -> Result<u64, ClusterError> {
        let ClusterConfig { kind, account, owner, .. } = &*self.config;
        let choice = owner.plan_start().last_resort();
        let programs = Programs::for_version(kind, choice.bindir.as_deref(), server["version"].as_str())?;
        let mut digest = DefaultHasher::new();
        (&choice.options, programs.server().metadata().and_then(|file| file.modified()).ok()).hash(&mut digest);
        for name in state.file_names(kind.directory)?.iter().filter(|name| name.ends_with(".conf")) {
            records::in_state(state, &format!("{}/{name}", kind.directory))?.hash(&mut digest);
        }
        let end = Instant::now() + PROGRAM_TIME_MAX;
        let is_late = &|| Instant::now() >= end;
        let mut command = account.command(programs.server());
        // The writer's mount may lie in another container, or be closed to this account.
        let is_in_reach = |data: &&Path| data.parent().is_some_and(Path::is_symlink) && server["uid"] == account.uid;
        match server["data"].as_str().map(Path::new).filter(is_in_reach) {
            Some(data) if kind.engine == Engine::Postgres => {
                command.arg("-D").arg(data).arg(format!("--data_directory={}", data.display()));
                let rules = output_unless(command.args(&choice.options).args(["-C", "hba_file"]), is_late)?;
                check_rules(account, Path::new(&rules))?;
            }
            _ => _ = output_unless(command.arg("--version"), is_late)?,
        }
        Ok(digest.finish())
    }

    fn rehearse(&self) -> Result<(), ClusterError> {
        let Some(access) = self.config.endpoints() else { return Ok(()) };
        let begun = Instant::now();
        let reported = Cell::new(begun);
        let is_stopped = || {
            if self.failure.is_some() && reported.get().elapsed() > SHORT_PERIOD {
                self.report();
                reported.set(Instant::now());
            }
            let is_dropped = self.dropped.try_recv().is_err_and(|e| e.is_disconnected());
            is_dropped || self.member.writer().is_ok() || begun.elapsed() > REHEARSAL_TIME_MAX
        };
        let place = Placement::new(access.logins.directories());
        let rehearsal = Rehearsal {
            config: &self.config,
            volume: &self.volume,
            step: PlannedStep::TakeOver,
            fork: &|options| Volume::open_read_only(place.clone(), options)?.scratch_fork(None, options),
            present: None,
            is_stopped: &is_stopped,
        };
        rehearsal.run()
    }
}
