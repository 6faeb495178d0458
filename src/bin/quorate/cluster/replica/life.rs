//! The thread of a replica: it forks, mounts, starts the server, measures it, and removes all again.

use super::ReplicaOrder;
use super::lag::{LagGauge, PERIOD};
use super::recipe::{ReplicaFailure, ReplicaProgress, ReplicaRecipe};
use super::replication_source::ReplicaSource;
use super::wal_feed::WalFeed;
use crate::cluster::error::ClusterError;
use crate::cluster::indexes;
use crate::cluster::login::server_logins::Logins;
use crate::cluster::server::child::output;
use crate::cluster::server::launch::Launch;
use crate::cluster::server::process::ServerProcess;
use crate::cluster::server::server_mount::ServerMount;
use crate::cluster::server::session::{ClientSession, WaitLimit};
use crossbeam_channel::Receiver;
use parking_lot::Mutex;
use quorate::{ReadTxn, Store};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, AtomicU32, AtomicU64, Ordering};
use std::time::{Duration, Instant};

/// The longest time until a replica is ready.
const START_MAX: Duration = Duration::from_secs(300);
/// The longest wait for the answer to a measurement.
const ANSWER_MAX: Duration = Duration::from_secs(10);
/// The time between two checks that the server takes new connections.
const LOGIN_PERIOD: Duration = Duration::from_secs(10);
/// The pause between two checks of a server that starts.
const START_PAUSE: Duration = Duration::from_millis(40);
/// The first pause between two questions whether a sample has arrived. Each further one is half as long again.
const FIRST_PAUSE: Duration = Duration::from_micros(500);

/// The volume of which replicas are made.
pub trait ReplicaOrigin: Send + Sync + 'static {
    /// Forks and mounts it.
    fn set_up(&self, order: ReplicaOrder, limit: WaitLimit<'_>) -> Result<ReplicaParts<'_>, ReplicaFailure>;

    /// Its newest state.
    fn state(&self) -> Result<ReadTxn, ClusterError>;
}

pub struct ReplicaParts<'a> {
    pub supply: LogSupply<'a>,
    pub recipe: Box<dyn ReplicaRecipe>,
    pub logins: &'a Logins,
    pub launch: Launch,
    pub mount: ServerMount,
    pub fork: Store,
}

/// Where a replica gets new log.
pub enum LogSupply<'a> {
    Writer(&'a ReplicaSource),
    Feed(WalFeed),
}

/// The state that a replica's thread and its owner share.
#[derive(Default)]
pub struct ReplicaShared {
    pub must_stop: AtomicBool,
    pub must_reload: AtomicBool,
    /// 0 until the server has started.
    pub pid: AtomicU32,
    pub own_bytes: AtomicU64,
    pub lag: Mutex<LagGauge>,
}

impl ReplicaShared {
    pub fn is_stopped(&self) -> bool {
        self.must_stop.load(Ordering::Relaxed)
    }
}

/// Runs a replica until it is stopped or fails. A message in `woken` tells that `state` has a request.
pub fn live(
    origin: &dyn ReplicaOrigin,
    order: ReplicaOrder,
    state: &ReplicaShared,
    woken: &Receiver<()>,
    on_ready: &dyn Fn(),
) -> Result<(), ReplicaFailure> {
    let start = WaitLimit { until: Instant::now() + START_MAX, is_stopped: &|| state.is_stopped() };
    // They are dropped in the opposite order.
    let ReplicaParts { fork, mount, launch, logins, recipe, supply } = origin.set_up(order, start)?;
    let data = mount.data(launch.kind);
    // The mount is gone when the user reads of a file in it.
    let refusal =
        |e: ClusterError| ReplicaFailure::refusal(e.message.replace(&format!("{}/", mount.files().display()), ""));
    let prepared = launch.prepare(&fork, &mount).map_err(refusal)?;
    run_script(&launch, &data, recipe.script())?;
    let process = prepared.start()?;
    state.pid.store(process.pid(), Ordering::Relaxed);
    let mut running =
        RunningReplica { supply, logins, state, woken, recipe, launch, data, fork: &fork, session: None, process };
    let lived = running.start(start).and_then(|()| {
        on_ready();
        running.watch(origin)
    });
    running.session = None;
    lived.and(running.process.abort().map_err(ReplicaFailure::from))
}

pub fn run_script(launch: &Launch, data: &Path, script: &str) -> Result<(), ClusterError> {
    let script = format!(r#"cd "$0" && {script}"#);
    output(launch.account.command(Path::new("sh")).args(["-c", &script]).arg(data)).map(drop)
}

struct RunningReplica<'a> {
    supply: LogSupply<'a>,
    logins: &'a Logins,
    state: &'a ReplicaShared,
    woken: &'a Receiver<()>,
    recipe: Box<dyn ReplicaRecipe>,
    launch: Launch,
    data: PathBuf,
    fork: &'a Store,
    session: Option<ClientSession>,
    process: ServerProcess,
}

impl RunningReplica<'_> {
    /// Waits until the server answers and follows the writer.
    fn start(&mut self, limit: WaitLimit<'_>) -> Result<(), ReplicaFailure> {
        let too_late =
            |what: &str| ClusterError::new(format!("it was not ready after {} s: {what}", START_MAX.as_secs()));
        while !self.process.is_ready() {
            self.check_process()?;
            if limit.is_reached() {
                return Err(too_late("see its log above").into());
            }
            self.pause_until(Instant::now() + START_PAUSE)?;
        }
        if let Some(script) = self.recipe.script_when_ready() {
            run_script(&self.launch, &self.data, script)?;
        }
        let mut session = self.recipe.open(self.logins, &self.launch, &self.data, limit)?;
        self.recipe.follow(&mut session, limit)?;
        self.session = Some(session);
        loop {
            let end = Instant::now() + PERIOD;
            let problem = self.measure(end)?;
            if self.state.lag.lock().at(end).is_some() {
                return Ok(());
            }
            if limit.is_reached() {
                return Err(too_late(problem.as_deref().unwrap_or("it is not catching up; see its log above")).into());
            }
            self.pause_until(end)?;
        }
    }

    fn watch(&mut self, origin: &dyn ReplicaOrigin) -> Result<(), ReplicaFailure> {
        let libraries = indexes::in_state(&self.fork.read().map_err(ClusterError::from)?)?;
        let mut logged_in = Instant::now();
        while !self.state.is_stopped() {
            // The process keeps the libraries that it has loaded, but replays the indexes that the writer builds with others.
            if indexes::in_state(&origin.state()?)? != libraries {
                return Err(ReplicaFailure::outdated("the writer has other libraries for comparing text now"));
            }
            if logged_in.elapsed() >= LOGIN_PERIOD {
                self.try_login();
                logged_in = Instant::now();
            }
            let end = Instant::now() + PERIOD;
            // A measurement that fails shows as lag.
            self.measure(end)?;
            self.pause_until(end)?;
        }
        Ok(())
    }

    /// A server can follow the writer, and still answer no new connection. Its old session is given up then, so its lag grows.
    /// A refusal is an answer: the server may only be full.
    fn try_login(&mut self) {
        let state = self.state;
        let limit = WaitLimit { until: Instant::now() + ANSWER_MAX, is_stopped: &|| state.is_stopped() };
        if self.recipe.open(self.logins, &self.launch, &self.data, limit).is_err() && limit.is_reached() {
            self.session = None;
        }
    }

    /// Takes a sample of the writer, and asks the replica until it has applied that or `end` has come. Returns why one of
    /// the two gave no answer.
    fn measure(&mut self, end: Instant) -> Result<Option<String>, ReplicaFailure> {
        let state = self.state;
        let limit = WaitLimit { until: Instant::now() + ANSWER_MAX, is_stopped: &|| state.is_stopped() };
        self.check_process()?;
        state.own_bytes.store(self.fork.volume().own_health().space.allocated, Ordering::Relaxed);
        let taken = Instant::now();
        let mut problem = None;
        let sample = match &self.supply {
            LogSupply::Writer(source) => source.position(&*self.recipe, limit).map(|position| (taken, position)),
            LogSupply::Feed(feed) => Ok(feed.sample()?),
        };
        match sample {
            Ok((taken, position)) => state.lag.lock().sample(taken, position),
            Err(failure) if failure.is_refusal => return Err(failure),
            Err(failure) => problem = Some(failure.message),
        }
        let mut pause = FIRST_PAUSE;
        loop {
            match self.progress(limit) {
                Ok(ReplicaProgress::Applied(position)) => state.lag.lock().applied(Instant::now(), position),
                Ok(ReplicaProgress::CutOff) => (),
                Ok(ReplicaProgress::Broken(failure)) => return Err(failure),
                Err(e) => return self.check_process().map(|()| Some(e.message)),
            }
            if !state.lag.lock().is_waiting() || Instant::now() + pause > end || state.is_stopped() {
                return Ok(problem);
            }
            self.pause_until(Instant::now() + pause)?;
            pause += pause / 2;
        }
    }

    /// A session that has failed is opened again at the next call.
    fn progress(&mut self, limit: WaitLimit<'_>) -> Result<ReplicaProgress, ClusterError> {
        let open = || self.recipe.open(self.logins, &self.launch, &self.data, limit);
        let mut session = self.session.take().map_or_else(open, Ok)?;
        let progress = self.recipe.progress(&mut session, limit)?;
        self.session = Some(session);
        Ok(progress)
    }

    fn check_process(&mut self) -> Result<(), ReplicaFailure> {
        if let LogSupply::Feed(feed) = &self.supply {
            feed.sample()?;
        }
        let Some(status) = self.process.ended()? else { return Ok(()) };
        Err(ClusterError::new(format!("{} exited with {status}: see its log above", self.launch.kind.name)).into())
    }

    /// Ends early only if the replica is to stop.
    fn pause_until(&mut self, end: Instant) -> Result<(), ClusterError> {
        while !self.state.is_stopped() && self.woken.recv_deadline(end).is_ok() {
            if self.state.must_reload.swap(false, Ordering::Relaxed) {
                self.process.reload()?;
            }
        }
        Ok(())
    }
}
