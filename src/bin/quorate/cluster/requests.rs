//! The requests to a running `serve`. Each is answered on a thread of its own, and may wait for the driver.

use super::config::ClusterConfig;
use super::control::ANSWER_MAX;
use super::driver::{ClusterChange, DriverMessage, DriverState, ResetOrder};
use super::error::ClusterError;
use super::history::review;
use super::login::accounts::{AccountSession, StoredToken};
use super::login::server_logins::Logins;
use super::proposal::Proposal;
use super::rehearsal::{self, PlannedStep, Rehearsal};
use super::report::StatusSource;
use super::runner::RunningServer;
use super::server::programs::Programs;
use super::server::{marker_files, private};
use super::upgrade::{self, UpgradeOrder};
use crate::context::warn;
use crate::server_files;
use crossbeam_channel::Sender;
use jiff::Timestamp;
use parking_lot::Mutex;
use quorate::{Lsn, Options, Placement, Point, ReadTxn, Reader, Volume};
use serde_json::{Value, json};
use std::ffi::OsString;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

/// The longest wait of a request for a server that sleeps or starts.
const WAKE_MAX: Duration = Duration::from_secs(60);
const TOKEN_SECONDS_MAX: u64 = 15 * 60;

/// The parts of the cluster that requests can reach.
pub struct ClusterAccess {
    pub config: Arc<ClusterConfig>,
    pub logins: Logins,
    pub volume: Volume,
    /// Those with which the volume is opened.
    pub options: Options,
    pub shared: Arc<DriverState>,
    pub driver: Sender<DriverMessage>,
}

/// The server does not go to sleep until this is dropped.
pub struct KeptAwake<'a>(&'a ClusterAccess);

impl Drop for KeptAwake<'_> {
    fn drop(&mut self) {
        self.0.shared.requests.fetch_sub(1, Ordering::SeqCst);
        self.0.tell(DriverMessage::Poll);
    }
}

pub fn answer(cluster: &ClusterAccess, request: &Value, is_gone: &dyn Fn() -> bool) -> Result<Value, ClusterError> {
    match request["request"].as_str().unwrap_or_default() {
        "rehearse" => cluster.rehearse(&request["step"], request["dry_run"] == true, is_gone),
        "status" => Ok(cluster.status()),
        "sites" => Ok(cluster.config.owner.sites()),
        "restart" => {
            cluster.change(ClusterChange::Restart(cluster.new_options(request)?))?;
            Ok(cluster.status())
        }
        "rewind" => {
            let point =
                named_state(request).ok_or_else(|| ClusterError::new("the request does not specify a state"))?;
            // The view keeps the state while the servers stop.
            cluster.change(ClusterChange::Rewind(cluster.volume.view_at(point)?))
        }
        "reset" => cluster.reset(request),
        "switch" => {
            cluster.open_again(Placement::new(cluster.logins.directories()))?;
            cluster.change(ClusterChange::Switch(request["to"].as_str().map(Into::into)))
        }
        "check_upgrade" => Ok(json!({ "version": cluster.upgrade_target(request)?.major_version() })),
        "upgrade" => cluster.upgrade(request),
        "candidate" => cluster.hear_candidate(request),
        "peers" => {
            let server = cluster.shared.server.lock().clone();
            Ok(json!(server.map(|server| review::peers(&cluster.logins, &server.launch, &server.data)).transpose()?))
        }
        "token" => cluster.token(request),
        other => Err(ClusterError::new(format!("`quorate serve` does not know the request {other:?}"))),
    }
}

/// The answer of a site that is not the primary.
pub fn answer_at_standby(
    status: &StatusSource,
    config: &ClusterConfig,
    logins: &Logins,
    request: &Value,
) -> Result<Value, ClusterError> {
    match request["request"].as_str() {
        Some("status") => {
            let mut facts = status().facts();
            facts["standbys"] = json!([]);
            Ok(facts)
        }
        Some("sites") => Ok(config.owner.sites()),
        Some("token") => token(request, |user, expires| logins.token_at_standby(user, expires)),
        _ => Err(ClusterError::new("this site is not the primary: run the command on the primary")),
    }
}

fn token(
    request: &Value,
    issue: impl Fn(&str, Timestamp) -> Result<String, ClusterError>,
) -> Result<Value, ClusterError> {
    let seconds = request["seconds"].as_u64().filter(|seconds| *seconds <= TOKEN_SECONDS_MAX);
    let (user, seconds) = request["user"]
        .as_str()
        .zip(seconds)
        .ok_or_else(|| ClusterError::new("the request is missing a user or a time"))?;
    let expires = Timestamp::from_second(Timestamp::now().as_second() + seconds.cast_signed());
    let expires = expires.map_err(|e| ClusterError::new(format!("the clock is wrong: {e}")))?;
    let token = issue(user, expires)?;
    Ok(json!({ "token": token, "user": user, "expires": expires.to_string() }))
}

fn named_state(request: &Value) -> Option<Point> {
    request["snapshot"].as_str().map(Point::from).or(request["lsn"].as_u64().map(|lsn| Point::Lsn(Lsn(lsn))))
}

impl ClusterAccess {
    fn tell(&self, message: DriverMessage) {
        // The driver is gone only while the process ends. The request fails then.
        let _ = self.driver.send(message);
    }

    fn status(&self) -> Value {
        let mut facts = self.shared.status.lock().facts();
        let members = self.volume.own_health().members;
        facts["standbys"] = members.iter().filter(|member| member.can_take_over()).map(|member| member.pid).collect();
        facts
    }

    /// The options of a restart. None if it keeps the stored ones.
    fn new_options(&self, request: &Value) -> Result<Option<Vec<OsString>>, ClusterError> {
        let options = request["options"].as_array().into_iter().flatten().filter_map(Value::as_str);
        let options: Vec<_> = options.map(Into::into).collect();
        private::check_options(self.config.kind.engine, &options)?;
        Ok((!options.is_empty() || request["removes_options"] == true).then_some(options))
    }

    /// Rehearses the step that `request` asks for. The answer has its `faults`, or why it was `skipped`.
    fn rehearse(&self, request: &Value, is_dry_run: bool, is_gone: &dyn Fn() -> bool) -> Result<Value, ClusterError> {
        let status = self.shared.status.lock().clone();
        // A server that only reads can still be compared with.
        let has_problem = status.problem.is_some() && (status.has_failed || !status.refuses_writes);
        let is_down = has_problem && self.shared.server.lock().is_none();
        let mut parent = None;
        let step = match request["request"].as_str().unwrap_or_default() {
            "restart" if is_down && !is_dry_run => return Ok(json!({ "skipped": "the server is down anyway" })),
            "restart" => PlannedStep::Restart(self.new_options(request)?),
            "upgrade" => PlannedStep::Upgrade(self.upgrade_target(request)?),
            "rewind" => PlannedStep::Rewind,
            "reset" if self.volume.is_fork() => {
                let place = Placement::new(self.logins.directories().iter().filter_map(|az| az.ancestors().nth(2)));
                parent = Some(self.open_again(place)?);
                PlannedStep::Reset
            }
            other => return Err(ClusterError::new(format!("`quorate serve` cannot rehearse the step {other:?}"))),
        };
        if let Some(what) = server_files::outside(&ReadTxn::of(self.volume.view())?)?
            && self.config.notes.read()?.ignores_outside_files
        {
            return Ok(json!({ "skipped": what }));
        }
        let awake = if has_problem { None } else { self.awake().ok() };
        let present = awake.as_ref().map(|(server, _)| &**server);
        let rehearsal = Rehearsal {
            config: &self.config,
            volume: &self.volume.own_health().volume.to_string(),
            step,
            fork: &|options| match &parent {
                Some(parent) => parent.scratch_fork(named_state(request), options),
                None => self.volume.scratch_fork(named_state(request), options),
            },
            present,
            is_stopped: is_gone,
        };
        // After the flush the fork has the newest commit, and the last edit of a configuration file.
        let result = present.map_or(Ok(()), RunningServer::flush).and_then(|()| rehearsal.run());
        let result = result.and_then(|()| self.rehearse_at_sites(&rehearsal, named_state(request)));
        let mut faults = result.err().map(|e| e.message);
        // Otherwise the next start would make the change that is refused now.
        let plan = self.config.owner.plan_start();
        let working = plan.last_resort();
        if let Some(faults) =
            faults.as_mut().filter(|_| request["request"] == "restart" && !is_dry_run && plan.wanted != working)
        {
            *faults += &match self.config.owner.keep_choice(&plan, &working) {
                Ok(()) => ". The settings bindir and server-options are back at the values that work".into(),
                Err(e) => format!(". The next start will still use the new bindir and server-options: {e}"),
            };
        }
        Ok(json!({ "faults": faults }))
    }

    /// Has the other sites rehearse a step that changes the programs or options. `target` is the state that it goes back to.
    fn rehearse_at_sites(&self, own: &Rehearsal<'_>, target: Option<Point>) -> Result<(), ClusterError> {
        /// The record has room for one proposal.
        static PROPOSING: Mutex<()> = Mutex::new(());
        if self.volume.is_fork() {
            return Ok(());
        }
        let proposal = {
            let now = ReadTxn::of(self.volume.view())?;
            let target =
                ReadTxn::of(target.map_or_else(|| Ok(self.volume.view()), |point| self.volume.view_at(point))?)?;
            Proposal::of_step(&self.config, &own.step, own.volume, [&now, &target])?
        };
        let Some(proposal) = proposal else { return Ok(()) };
        let _alone = PROPOSING
            .try_lock()
            .ok_or_else(|| ClusterError::new("another rehearsal is running, so try again later"))?;
        let store = |value: Value| {
            let (reply, answer) = crossbeam_channel::bounded(1);
            self.tell(DriverMessage::Propose(value, reply));
            answer.recv_timeout(WAKE_MAX).map_err(ClusterError::new).flatten().map(drop)
        };
        let begun = Instant::now();
        let is_stopped = || (own.is_stopped)() || begun.elapsed() > rehearsal::TIME_MAX;
        let verdict = proposal.put_to_sites(&self.config, &store, &is_stopped);
        // The sites have tried past options on the present state. Their failure says nothing if this site has it, too.
        if verdict.is_err()
            && matches!(own.step, PlannedStep::Rewind)
            && let Some(step) = proposal.step_at_standby(&self.config)?
            && (Rehearsal { step, fork: &|options| self.volume.scratch_fork(None, options), ..*own }).run().is_err()
            && !is_stopped()
        {
            return Ok(());
        }
        verdict
    }

    /// Opens the served volume or its parent. The keys may have changed since the start.
    fn open_again(&self, place: Placement) -> Result<Reader, ClusterError> {
        Volume::open_read_only(place, &self.options).map_err(|e| {
            ClusterError::new(format!("`quorate serve` could not reopen the volume, so restart it first: {e}"))
        })
    }

    /// Answers with what a candidate needs for its check. A server that sleeps is not woken for it.
    fn hear_candidate(&self, request: &Value) -> Result<Value, ClusterError> {
        if let Some(why) = request["trouble"].as_str() {
            self.tell(DriverMessage::CandidateProblem(why.into()));
        }
        let Some(server) = self.shared.server.lock().clone() else { return Ok(Value::Null) };
        let version = marker_files::version(&server.store, server.launch.kind)?;
        Ok(json!({ "version": version, "data": server.lasting_path.to_str(), "uid": server.launch.account.uid }))
    }

    fn reset(&self, request: &Value) -> Result<Value, ClusterError> {
        let is_own =
            |name: &&str| self.volume.is_fork() && self.logins.directories().iter().all(|az| az.ends_with(name));
        let name = request["fork"].as_str().filter(is_own);
        let name = name.ok_or_else(|| ClusterError::new("the request is not for the fork being served"))?;
        // A candidate would take the fork over. The backup is a member, too, and goes on with the new fork.
        if let Some(member) = self.volume.own_health().members.iter().find(|member| member.tier.is_some()) {
            return Err(ClusterError::new(format!(
                "the fork {name:?} is also in use by process {}: stop that process before resetting the fork",
                member.pid
            )));
        }
        self.open_again(Placement::new(self.logins.directories()))?;
        let tokens =
            self.stored_tokens().inspect_err(|e| warn(format!("existing tokens will not survive the reset: {e}")));
        let order = ResetOrder { name: name.into(), at: named_state(request), tokens: tokens.unwrap_or_default() };
        self.change(ClusterChange::Reset(order))
    }

    /// MariaDB and MySQL have their tokens among their data.
    fn stored_tokens(&self) -> Result<Vec<StoredToken>, ClusterError> {
        if !self.logins.guard().may_have_tokens() {
            return Ok(Vec::new());
        }
        let _awake = self.awake()?;
        self.logins.guard().with_session(AccountSession::tokens)
    }

    fn upgrade_target(&self, request: &Value) -> Result<Programs, ClusterError> {
        upgrade::target(&self.awake()?.0, request["bindir"].as_str().map(AsRef::as_ref))
    }

    fn upgrade(&self, request: &Value) -> Result<Value, ClusterError> {
        let snapshot = format!("before-upgrade-{}", Timestamp::now().strftime("%Y%m%d-%H%M%S"));
        self.change(ClusterChange::Upgrade(UpgradeOrder {
            programs: self.upgrade_target(request)?,
            snapshot: snapshot.clone(),
        }))?;
        let (server, _awake) = self.awake()?;
        Ok(json!({ "snapshot": snapshot, "warnings": upgrade::follow_up(&self.logins, &server) }))
    }

    fn token(&self, request: &Value) -> Result<Value, ClusterError> {
        let (server, _awake) = self.awake()?;
        token(request, |user, expires| self.logins.token(&server.launch, &server.data, user, expires))
    }

    fn change(&self, change: ClusterChange) -> Result<Value, ClusterError> {
        let (reply, answer) = crossbeam_channel::bounded(1);
        self.tell(DriverMessage::Change(change, reply));
        let late = || {
            ClusterError::new("the change has not finished and may still be in progress: see `quorate cluster status`")
        };
        answer.recv_timeout(ANSWER_MAX - WAKE_MAX).map_err(|_| late())?
    }

    /// Wakes the server if it sleeps, and waits until it runs.
    pub fn awake(&self) -> Result<(Arc<RunningServer>, KeptAwake<'_>), ClusterError> {
        self.shared.requests.fetch_add(1, Ordering::SeqCst);
        let kept = KeptAwake(self);
        self.tell(DriverMessage::Poll);
        let mut server = self.shared.server.lock();
        self.shared.server_changed.wait_while_for(&mut server, |server| server.is_none(), WAKE_MAX);
        let server = server
            .clone()
            .ok_or_else(|| ClusterError::new("the server is not running: see `quorate cluster status`"))?;
        Ok((server, kept))
    }
}
