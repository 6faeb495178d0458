//! Finds out whether this process could start the server after a failover. A candidate tells the writer if it could not, and a
//! standby site tells the other sites.
//!
//! It rehearses the take-over at its start, and again when the programs, options or configuration files have changed. A standby
//! site also rehearses each change that its primary proposes.

use super::config::ClusterConfig;
use super::control;
use super::error::ClusterError;
use super::login::server_logins::check_rules;
use super::proposal::{Proposal, SiteVerdict};
use super::rehearsal::{self, PlannedStep, Rehearsal};
use super::server::child::output_unless;
use super::server::kinds::Engine;
use super::server::programs::Programs;
use super::server::recorded::ServerRecord;
use super::server::{environment, marker_files, recorded};
use crate::context::warn;
use crate::server_files;
use crossbeam_channel::{Receiver, Sender};
use parking_lot::Mutex;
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
const STANDBY_PERIOD: Duration = Duration::from_secs(5);
/// A rehearsal is repeated after this time, because a library can go without a change of the server.
const REHEARSAL_LIFE: Duration = Duration::from_secs(3600);
const PROGRAM_TIME_MAX: Duration = Duration::from_secs(5);
const REHEARSAL_TIME_MAX: Duration = Duration::from_secs(600);
/// The writer forgets a failure that is not reported again within this time.
pub const REPORT_LIFE: Duration = Duration::from_secs(15);

/// Whether a standby site could start the server.
#[derive(Clone, Default)]
pub enum Readiness {
    /// The primary has no database yet, or the first rehearsal of this configuration is running.
    #[default]
    Unknown,
    Ready,
    Failed(String),
}

#[derive(Default)]
struct StandbyFindings {
    readiness: Readiness,
    /// The last proposal that was rehearsed to its end, and the result.
    verdict: Option<(String, SiteVerdict)>,
}

impl StandbyFindings {
    fn verdict_on(&self, proposal: &Proposal) -> SiteVerdict {
        self.verdict.clone().filter(|(id, _)| id == proposal.id()).map_or(SiteVerdict::Running, |(_, verdict)| verdict)
    }
}

/// Dropping it ends the checks of a standby site.
pub struct StandbyCheck {
    findings: Arc<Mutex<StandbyFindings>>,
    _handle: Sender<()>,
}

impl StandbyCheck {
    pub fn start(config: Arc<ClusterConfig>, member: Member, volume: String) -> Result<StandbyCheck, ClusterError> {
        let findings = Arc::<Mutex<StandbyFindings>>::default();
        let _handle = spawn(config, member, volume, Some(findings.clone()))?;
        Ok(StandbyCheck { findings, _handle })
    }

    pub fn readiness(&self) -> Readiness {
        self.findings.lock().readiness.clone()
    }

    /// The site's answer to the proposal in its newest state, if that has one.
    pub fn verdict(&self, member: &Member) -> Result<Option<String>, ClusterError> {
        let proposal = Proposal::in_state(&ReadTxn::of(member.view_settled())?)?;
        Ok(proposal.map(|proposal| self.findings.lock().verdict_on(&proposal).encode(proposal.id())))
    }
}

struct Candidate {
    config: Arc<ClusterConfig>,
    member: Member,
    /// The volume's identity.
    volume: String,
    dropped: Receiver<()>,
    last: Option<LastRehearsal>,
    /// Why this process could not take over, as the writer is told.
    failure: Option<String>,
    /// Set at a standby site.
    of_site: Option<Arc<Mutex<StandbyFindings>>>,
}

struct LastRehearsal {
    /// A digest of the programs, options and configuration files.
    inputs: u64,
    result: Result<(), ClusterError>,
    repeat_at: Instant,
}

/// Checks while this process stands by, until the result is dropped. `volume` is the volume's identity.
pub fn watch(config: Arc<ClusterConfig>, member: Member, volume: String) -> Result<Sender<()>, ClusterError> {
    spawn(config, member, volume, None)
}

fn spawn(
    config: Arc<ClusterConfig>,
    member: Member,
    volume: String,
    of_site: Option<Arc<Mutex<StandbyFindings>>>,
) -> Result<Sender<()>, ClusterError> {
    let (handle, dropped) = crossbeam_channel::bounded(0);
    let candidate = Candidate { config, member, volume, dropped, last: None, failure: None, of_site };
    super::spawn("candidate", move || candidate.run())?;
    Ok(handle)
}

impl Candidate {
    fn run(mut self) {
        let is_site = self.of_site.is_some();
        let period = if is_site { STANDBY_PERIOD } else { PERIOD };
        let mut pause = if is_site { Duration::ZERO } else { SHORT_PERIOD };
        let mut has_failed = false;
        while self.dropped.recv_timeout(pause).is_err_and(|e| e.is_timeout()) {
            self.answer_proposal();
            let server = if is_site { Some(Value::Null) } else { self.report() };
            let error = server.and_then(|server| self.check(&server).err());
            if self.is_dropped() {
                return;
            }
            pause = if error.is_some() { SHORT_PERIOD } else { period };
            let is_repeated = std::mem::replace(&mut has_failed, error.is_some());
            // A single failure may have met a restart, or a file that was being saved.
            self.last.take_if(|_| has_failed && !is_repeated);
            let subject = if is_site { "this site".into() } else { format!("process {}", std::process::id()) };
            let why = error.filter(|_| is_repeated).map(|e| format!("{subject} could not start the server: {e}"));
            let is_new = std::mem::replace(&mut self.failure, why.clone()).is_none();
            match why {
                Some(why) if is_site => self.set_readiness(Readiness::Failed(why)),
                Some(why) if is_new => {
                    warn(why);
                    self.report();
                }
                _ => (),
            }
        }
    }

    /// The check reports a state that cannot be read.
    fn proposal(&self) -> Option<Proposal> {
        Proposal::in_state(&ReadTxn::of(self.member.view_settled()).ok()?).ok()?
    }

    fn answer_proposal(&self) {
        let Some(findings) = &self.of_site else { return };
        let Some(proposal) = self.proposal().filter(|it| findings.lock().verdict_on(it) == SiteVerdict::Running) else {
            return;
        };
        let is_withdrawn = || self.proposal().is_none_or(|newest| newest.id() != proposal.id());
        let rehearse = |step| self.rehearse(step, rehearsal::TIME_MAX, &is_withdrawn);
        let result = proposal.step_at_standby(&self.config).and_then(|step| step.map_or(Ok(()), rehearse));
        let verdict = result.map_or_else(|e| SiteVerdict::Failed(e.message), |()| SiteVerdict::Passed);
        findings.lock().verdict = Some((proposal.id().into(), verdict));
    }

    fn is_dropped(&self) -> bool {
        self.dropped.try_recv().is_err_and(|e| e.is_disconnected())
    }

    fn set_readiness(&self, readiness: Readiness) {
        if let Some(shared) = &self.of_site {
            shared.lock().readiness = readiness;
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
        let state = ReadTxn::of(self.member.view_settled())?;
        let inputs = self.read_inputs(&state, server)?;
        let has_run = match self.of_site {
            // A first start may not have finished its files before it has left this record.
            Some(_) => ServerRecord::read(&state, config.kind)?.is_some() && server_files::has_server(&state),
            None => config.owner.plan_start().proven.is_some(),
        };
        // No second server may run on files outside of the volume.
        if !has_run || server_files::outside(&state)?.is_some() {
            self.set_readiness(if has_run { Readiness::Ready } else { Readiness::Unknown });
            return Ok(());
        }
        drop(state);
        let same = self.last.as_ref().filter(|last| last.inputs == inputs);
        let result = match same.filter(|last| Instant::now() < last.repeat_at) {
            Some(last) => last.result.clone(),
            None => {
                if same.is_none() && self.failure.is_none() {
                    self.set_readiness(Readiness::Unknown);
                }
                let begun = Instant::now();
                let step = if self.of_site.is_some() { PlannedStep::Promotion } else { PlannedStep::TakeOver };
                let result = self.rehearse(step, REHEARSAL_TIME_MAX, &|| false);
                let life = if result.is_ok() { REHEARSAL_LIFE } else { PERIOD.max(10 * begun.elapsed()) };
                self.last = Some(LastRehearsal { inputs, result: result.clone(), repeat_at: Instant::now() + life });
                result
            }
        };
        result.inspect(|()| self.set_readiness(Readiness::Ready))
    }

    /// A digest of what a start depends on. It fails if the programs are missing, or PostgreSQL cannot read its settings.
    fn read_inputs(&self, state: &ReadTxn, server: &Value) -> Result<u64, ClusterError> {
        let ClusterConfig { kind, account, owner, .. } = &*self.config;
        let plan = owner.plan_start();
        let mut digest = DefaultHasher::new();
        let (programs, choice) = if self.of_site.is_some() {
            server_files::last_options(state, kind.directory)?.hash(&mut digest);
            (recorded::programs_at_standby(kind, state, &plan)?, plan.wanted)
        } else {
            let choice = plan.last_resort();
            (Programs::for_version(kind, choice.bindir.as_deref(), server["version"].as_str())?, choice)
        };
        (&choice.options, programs.server().metadata().and_then(|file| file.modified()).ok()).hash(&mut digest);
        for name in state.file_names(kind.directory)?.iter().filter(|name| name.ends_with(".conf")) {
            marker_files::in_state(state, &format!("{}/{name}", kind.directory))?.hash(&mut digest);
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

    fn rehearse(
        &self,
        step: PlannedStep<'_>,
        time_max: Duration,
        is_needless: &dyn Fn() -> bool,
    ) -> Result<(), ClusterError> {
        let Some(access) = self.config.endpoints() else { return Ok(()) };
        let begun = Instant::now();
        let reported = Cell::new(begun);
        let is_stopped = || {
            if self.of_site.is_none() && self.failure.is_some() && reported.get().elapsed() > SHORT_PERIOD {
                self.report();
                reported.set(Instant::now());
            }
            self.is_dropped() || self.member.writer().is_ok() || begun.elapsed() > time_max || is_needless()
        };
        let place = Placement::new(access.logins.directories());
        let rehearsal = Rehearsal {
            config: &self.config,
            volume: &self.volume,
            step,
            fork: &|options| Volume::open_read_only(place.clone(), options)?.scratch_fork(None, options),
            present: None,
            is_stopped: &is_stopped,
        };
        rehearsal.run()
    }
}
