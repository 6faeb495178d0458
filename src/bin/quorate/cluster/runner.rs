//! The thread that does the slow work, one order after the other: it mounts, starts and stops the server, and
//! rewinds. It is the server's parent, and lasts as long as the driver.

mod preparation;
mod writer_term;

pub use writer_term::{RunnerTerm, RunningServer};

use super::config::{ClusterConfig, ServerChoice, StartPlan};
use super::driver::{ChangeReply, DriverMessage, HandOverPause};
use super::endpoint_control::EndpointControl;
use super::history::review;
use super::indexes;
use super::login::reloads::{self, Reloads};
use super::proposal::Proposal;
use super::rehearsal::{PlannedStep, Rehearsal};
use super::report::StatusSource;
use super::server::kinds::Engine;
use super::server::launch::ServerRole;
use super::server::server_log::ServerLog;
use super::spawn;
use super::upgrade::UpgradeOrder;
use crate::cluster::error::ClusterError;
use crate::cluster::server::process::{Prepared, ServerProcess};
use crate::context::{note, warn};
use crossbeam_channel::{Receiver, RecvTimeoutError, Sender};
use quorate::mount::LinkCheck;
use quorate::{Backtrack, ConditionKind, HandOverError, View, Volume};
use std::ffi::OsString;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

/// The pause between two questions whether the server is ready is a twentieth of its start so far, within these bounds.
const READY_PAUSE_MIN: Duration = Duration::from_millis(5);
const READY_PAUSE_MAX: Duration = Duration::from_millis(200);
/// While clients are held, a server that stops waits for its consumers for this time, or for a quarter of theirs if that is less.
const CONSUMER_WAIT_MAX: Duration = Duration::from_secs(5);
const HURRY_PAUSE: Duration = Duration::from_millis(200);
const HAND_OVER_MAX: Duration = Duration::from_secs(5);
/// The time for which a start waits for the rehearsals of other sites.
const SITES_PATIENCE: Duration = Duration::from_secs(300);
/// The time for which the backup may hold up a standby.
const SERVICES_PATIENCE: Duration = Duration::from_secs(1);

pub enum RunnerOrder {
    Take(Volume, StatusSource),
    /// The next start chooses the programs again, and has these options in the place of the stored ones.
    Choose(Option<Vec<OsString>>),
    /// The next start takes the files to a new major version first.
    Upgrade(UpgradeOrder),
    /// Waits while another thread hands the volume over.
    Pause(HandOverPause),
    Start,
    /// A child has ended.
    Check,
    Stop,
    Kill,
    Reload,
    Rewind(View),
    HandOver,
    FreeMemory,
    /// The next start writes the server's runtime files again.
    ForgetPreparation,
    ShareSettings,
    /// Stores or withdraws a change for the other sites to rehearse.
    Propose(serde_json::Value, ChangeReply),
    Release,
}

pub enum RunnerEvent {
    Listening(Arc<dyn EndpointControl>),
    Ready(Arc<RunningServer>),
    /// An error reports a start or a shutdown that has failed, or an end that nobody has asked for.
    Ended(Result<(), ClusterError>),
    /// This process is still the writer after a pause.
    NotHandedOver,
    Reloaded,
    Rewound(Result<Backtrack, ClusterError>),
    Released(Result<(), ClusterError>),
    Panicked,
}

/// The driver's side.
pub struct ServerRunner {
    orders: Sender<RunnerOrder>,
    /// It reaches the slow steps of a start, which take no orders.
    is_stopped: Arc<AtomicBool>,
}

impl ServerRunner {
    pub fn spawn(config: Arc<ClusterConfig>, driver: Sender<DriverMessage>) -> Result<ServerRunner, ClusterError> {
        let (orders, inbox) = crossbeam_channel::unbounded();
        let is_stopped = Arc::<AtomicBool>::default();
        let runner = ServerRunner { orders, is_stopped: is_stopped.clone() };
        spawn("runner", move || {
            let mut thread = RunnerThread {
                config,
                choice: ServerChoice::default(),
                trial: None,
                upgrade: None,
                is_handed_over: false,
                driver,
                is_stopped,
                term: None,
                run: None,
                services: None,
            };
            if catch_unwind(AssertUnwindSafe(|| thread.work(&inbox))).is_err() {
                thread.tell(RunnerEvent::Panicked);
            }
        })?;
        Ok(runner)
    }

    pub fn order(&self, order: RunnerOrder) {
        match order {
            RunnerOrder::Start => self.is_stopped.store(false, Ordering::SeqCst),
            RunnerOrder::Stop | RunnerOrder::Kill => self.is_stopped.store(true, Ordering::SeqCst),
            _ => (),
        }
        // The thread ends only by a panic, of which the driver hears.
        let _ = self.orders.send(order);
    }
}

/// When the indexes are proven in a life of the server.
#[derive(Clone, Copy, PartialEq, Eq)]
enum IndexProof {
    /// While the endpoints hold its clients.
    BeforeClients,
    /// It runs closed, only for that, and is then started again.
    Closed,
    Done,
}

/// One life of the server.
struct ServerRun {
    proof: IndexProof,
    process: ServerProcess,
    log: ServerLog,
    begun: Instant,
    /// The server, which the driver gets once it is ready.
    starting: Option<RunningServer>,
    is_stopping: bool,
    /// When its stop is next hurried.
    hurry_at: Option<Instant>,
    /// A reload was asked for while it could not be passed on.
    owes_reload: bool,
    /// Dropping it ends the watch of its ties.
    review: Option<Sender<()>>,
    /// The same for the watch of its reloads.
    reloads: Option<Reloads>,
    /// The same for the check of new tablespaces.
    _link_check: Option<Arc<LinkCheck>>,
}

impl ServerRun {
    fn start(prepared: &Prepared, server: RunningServer, proof: IndexProof) -> Result<ServerRun, ClusterError> {
        let (log, stderr) = ServerLog::new()?;
        let process = match proof {
            IndexProof::Closed => prepared.start_closed(stderr.into())?,
            IndexProof::BeforeClients | IndexProof::Done => prepared.start_with(stderr.into())?,
        };
        Ok(ServerRun {
            proof,
            starting: Some(RunningServer { pid: process.pid(), ..server }),
            process,
            log,
            begun: Instant::now(),
            is_stopping: false,
            hurry_at: None,
            owes_reload: false,
            review: None,
            reloads: None,
            _link_check: None,
        })
    }

    /// Shuts a closed server down, and starts it for clients.
    fn open(self, server: RunningServer, is_stopped: &dyn Fn() -> bool) -> Result<ServerRun, ClusterError> {
        let prepared = self.process.shut_down(is_stopped)?;
        Ok(ServerRun { owes_reload: self.owes_reload, ..ServerRun::start(&prepared, server, IndexProof::Done)? })
    }
}

/// A choice of programs and options, until the server is ready and the choice is stored.
struct ChoiceTrial {
    plan: StartPlan,
    /// Why the wanted choice was given up.
    failure: Option<String>,
    /// A command has asked for this start, and has rehearsed it unless the user objected.
    is_requested: bool,
}

struct RunnerThread {
    config: Arc<ClusterConfig>,
    driver: Sender<DriverMessage>,
    is_stopped: Arc<AtomicBool>,
    /// It is dropped before the mount.
    run: Option<ServerRun>,
    term: Option<RunnerTerm>,
    services: Option<Box<dyn Send>>,
    choice: ServerChoice,
    trial: Option<ChoiceTrial>,
    /// That of the next start, with the choice that runs the old files.
    upgrade: Option<(UpgradeOrder, ServerChoice)>,
    /// The driver does not know that yet. The start that it has ordered is left out, and ends with the order to stop.
    is_handed_over: bool,
}

impl RunnerThread {
    fn tell(&self, news: RunnerEvent) {
        // The driver is gone only while the process ends.
        let _ = self.driver.send(DriverMessage::Runner(news));
    }

    fn work(&mut self, inbox: &Receiver<RunnerOrder>) {
        loop {
            let starting = self.run.as_ref().filter(|run| run.starting.is_some() && !run.is_stopping);
            let order = match starting.map(|run| (run.begun.elapsed() / 20).clamp(READY_PAUSE_MIN, READY_PAUSE_MAX)) {
                Some(pause) => {
                    // A ping is a child, whose end would cause the next ping at once.
                    std::thread::sleep(pause);
                    inbox.recv_timeout(Duration::ZERO)
                }
                None => match self.run.as_ref().and_then(|run| run.hurry_at) {
                    Some(at) => inbox.recv_deadline(at),
                    None => inbox.recv().map_err(RecvTimeoutError::from),
                },
            };
            if order.as_ref().is_err_and(RecvTimeoutError::is_disconnected) {
                return;
            }
            order.into_iter().chain(inbox.try_iter()).for_each(|order| self.obey(order));
            self.check();
            self.hurry();
        }
    }

    fn obey(&mut self, order: RunnerOrder) {
        match order {
            RunnerOrder::Take(volume, status) => {
                self.term = Some(RunnerTerm::new(self.config.clone(), volume.clone()));
                self.choose(None);
                self.services = self.config.owner.start_services(&volume, status);
            }
            RunnerOrder::Choose(options) => {
                self.choose(options);
                self.trial.iter_mut().for_each(|trial| trial.is_requested = true);
                self.reload();
            }
            RunnerOrder::Upgrade(order) => {
                let former = self.choice.clone();
                self.choose(None);
                self.trial.iter_mut().for_each(|trial| trial.plan.fallback = Some(former.clone()));
                self.upgrade = Some((order, former));
            }
            RunnerOrder::Pause(pause) => self.pause(&pause),
            RunnerOrder::Start if self.is_handed_over => (),
            RunnerOrder::Stop | RunnerOrder::Kill if self.is_handed_over => {
                self.is_handed_over = false;
                self.tell(RunnerEvent::Ended(Ok(())));
            }
            RunnerOrder::Start => self.start(),
            RunnerOrder::Check => (),
            RunnerOrder::Stop => self.stop(),
            RunnerOrder::Kill => self.kill("was killed"),
            RunnerOrder::Reload => self.reload(),
            RunnerOrder::Rewind(view) => {
                let rewound = self.term().and_then(|term| term.rewind(view));
                // The past state may need other programs and options.
                self.choose(None);
                self.tell(RunnerEvent::Rewound(rewound));
            }
            RunnerOrder::HandOver => {
                self.term.iter().for_each(|t| hand_over(&t.volume, "the server keeps failing in this process"))
            }
            RunnerOrder::FreeMemory => self.term.iter().for_each(RunnerTerm::free_memory),
            RunnerOrder::ForgetPreparation => self.term.iter_mut().for_each(RunnerTerm::forget_preparation),
            RunnerOrder::ShareSettings => self.term.iter_mut().for_each(RunnerTerm::share_settings),
            RunnerOrder::Propose(proposal, reply) => {
                // The request may have given up.
                let _ = reply.send(self.term().and_then(|term| term.propose(proposal)).map(Into::into));
            }
            RunnerOrder::Release => {
                let volume = self.term.as_ref().map(|term| term.volume.clone());
                let released = self.term.take().map_or(Ok(()), RunnerTerm::release);
                // Now the backup has all commits to ship.
                self.end_services(volume.filter(|volume| released.is_ok() && !volume.may_be_replaced()));
                self.tell(RunnerEvent::Released(released));
            }
        }
    }

    fn pause(&mut self, pause: &HandOverPause) {
        // The other thread may have given up. Otherwise its hand-over has a time limit.
        if pause.stopped.send(()).is_ok() {
            let _ = pause.ended.recv();
        }
        self.is_handed_over = self.term.as_ref().is_some_and(|term| term.volume.own_health().ended.is_some());
        if !self.is_handed_over {
            self.tell(RunnerEvent::NotHandedOver);
        } else if self.config.endpoints().is_none() {
            // Only `serve` watches its role. The driver is gone only while the process ends.
            let _ = self.driver.send(DriverMessage::Role(super::role::RoleNews::NotPrimary));
        }
    }

    fn stop(&mut self) {
        let Some(run) = &mut self.run else { return };
        // Without endpoints PostgreSQL recovers by itself. If it is asked to stop then, it can wait for its checkpointer for ever.
        if self.config.endpoints().is_none() && run.process.is_recovering() {
            run.process.abort().unwrap_or_else(warn);
            return self.kill("was stopped during crash recovery");
        }
        run.is_stopping = true;
        run.hurry_at =
            self.config.endpoints().map(|access| Instant::now() + CONSUMER_WAIT_MAX.min(access.hold_timeout / 4));
        run.process.stop().unwrap_or_else(warn);
    }

    fn hurry(&mut self) {
        let Some(run) = self.run.as_mut().filter(|run| run.hurry_at.is_some_and(|at| Instant::now() >= at)) else {
            return;
        };
        let has_ended = run.process.hurry().inspect_err(|e| warn(e));
        run.hurry_at = has_ended.is_ok().then(|| Instant::now() + HURRY_PAUSE);
        if matches!(has_ended, Ok(true)) {
            self.run = None;
            self.tell(RunnerEvent::Ended(Ok(())));
        }
    }

    fn kill(&mut self, what: &str) {
        let Some(run) = self.run.take() else { return };
        drop(run);
        let name = self.config.kind.name;
        self.tell(RunnerEvent::Ended(Err(ClusterError::new(format!(
            "{name} {what}: it will recover at its next start"
        )))));
    }

    /// Clients wait meanwhile. So if it takes long, a standby gets `volume`, and ships the rest.
    fn end_services(&mut self, volume: Option<Volume>) {
        let services = self.services.take();
        let (ending, ended) = crossbeam_channel::bounded::<()>(0);
        // Without a thread they end here.
        spawn("services", move || drop((services, ending))).map(drop).unwrap_or_else(warn);
        if ended.recv_timeout(SERVICES_PATIENCE).is_err_and(|e| e.is_timeout()) {
            volume.inspect(|volume| hand_over(volume, "the backup is slow to stop"));
            // It fails when they have ended.
            let _ = ended.recv();
        }
    }

    fn term(&mut self) -> Result<&mut RunnerTerm, ClusterError> {
        self.term.as_mut().ok_or_else(|| ClusterError::new("this process is not the writer"))
    }

    fn choose(&mut self, options: Option<Vec<OsString>>) {
        self.term.iter_mut().for_each(RunnerTerm::forget_preparation);
        let plan = self.config.owner.plan_start();
        let recorded = self.term().and_then(|term| term.choice_for(&plan));
        let wanted = recorded.inspect_err(|e| warn(e)).unwrap_or_else(|_| plan.wanted.clone());
        if wanted.bindir != plan.wanted.bindir {
            note("the server uses the binaries that this state was written with");
        }
        if wanted.options != plan.wanted.options {
            note("server-options is back at the options that this state was written with");
        }
        self.choice = ServerChoice { options: options.unwrap_or(wanted.options), ..wanted };
        self.trial = Some(ChoiceTrial { plan, failure: None, is_requested: false });
    }

    /// Stores the choice of a server that is ready. Returns why the change that was asked for has not been made whole.
    fn end_trial(&mut self) -> Option<String> {
        let trial = self.trial.take()?;
        let recorded = self.term.as_mut()?.record_choice(&self.choice).map_err(|e| e.message);
        let kept = recorded.and_then(|()| self.config.owner.keep_choice(&trial.plan, &self.choice));
        let Err(why) = kept else { return trial.failure };
        let why = format!(
            "the server is running, but a failover would lose its options: {why}; once that is fixed, run `quorate \
             cluster restart`"
        );
        warn(&why);
        trial.failure.or(Some(why))
    }

    fn start(&mut self) {
        let launched = self.launch();
        self.enter(launched);
    }

    fn enter(&mut self, started: Result<ServerRun, ClusterError>) {
        match started {
            Ok(run) => {
                let starting = self.term.as_ref().zip(run.starting.as_ref());
                let _link_check = starting.and_then(|(term, server)| term.protect_new_tablespaces(server));
                self.run = Some(ServerRun { _link_check, ..run });
            }
            Err(_) if self.is_stopped.load(Ordering::SeqCst) => self.tell(RunnerEvent::Ended(Ok(()))),
            Err(e) => self.failed_to_start(e),
        }
    }

    fn launch(&mut self) -> Result<ServerRun, ClusterError> {
        let choice = self.choice.clone();
        let driver = self.driver.clone();
        let flag = self.is_stopped.clone();
        let is_stopped = &|| flag.load(Ordering::SeqCst);
        let upgrade = self.upgrade.take();
        self.rehearse_new_programs(is_stopped)?;
        if upgrade.is_none() {
            self.rehearse_at_sites(is_stopped)?;
        }
        let term = self.term()?;
        term.reserve_space_for_wal(false);
        term.listen(&driver)?;
        match upgrade {
            Some((order, former)) => term.upgrade(&order, &former, is_stopped)?,
            None => _ = term.end_upgrade(),
        }
        let (prepared, server) = term.prepare(&choice, is_stopped)?;
        let is_closed = indexes::need_closed_start(&server.launch, &server.store)?;
        ServerRun::start(&prepared, server, if is_closed { IndexProof::Closed } else { IndexProof::BeforeClients })
    }

    /// A new version of MariaDB or MySQL converts the files even if it then fails, and the old one cannot run them any more.
    fn rehearse_new_programs(&self, is_stopped: &dyn Fn() -> bool) -> Result<(), ClusterError> {
        let (Some(trial), Some(term)) = (&self.trial, &self.term) else { return Ok(()) };
        let are_new =
            self.choice.bindir == trial.plan.wanted.bindir && self.choice.bindir != trial.plan.last_resort().bindir;
        if !are_new || trial.is_requested || self.config.kind.engine == Engine::Postgres {
            return Ok(());
        }
        let rehearsal = Rehearsal {
            config: &self.config,
            volume: &term.volume.own_health().volume.to_string(),
            step: PlannedStep::Restart(None),
            fork: &|options| term.volume.scratch_fork(None, options),
            present: None,
            is_stopped,
        };
        rehearsal.run().map_err(|e| ClusterError::new(format!("the new binaries failed on a temporary fork: {e}")))
    }

    /// Flags, edited settings or a new package can change the programs or options without a request. If a site could not follow,
    /// the server starts as it last ran.
    fn rehearse_at_sites(&mut self, is_stopped: &dyn Fn() -> bool) -> Result<(), ClusterError> {
        let (Some(trial), Some(term)) = (&mut self.trial, &mut self.term) else { return Ok(()) };
        if trial.is_requested || term.volume.is_fork() || self.config.owner.shared_settings().is_none() {
            return Ok(());
        }
        let store = term.store()?;
        let Some(proposal) = Proposal::of_start(&self.config, &self.choice, &trial.plan, &store)? else {
            return Ok(());
        };
        term.mount(&store)?;
        let term = std::cell::RefCell::new(term);
        let end = Instant::now() + SITES_PATIENCE;
        let is_stopped = || is_stopped() || Instant::now() >= end;
        proposal.put_to_sites(&self.config, &|value| term.borrow_mut().propose(value), &is_stopped).map_err(|e| {
            trial.plan.fallback = Some(trial.plan.last_resort());
            ClusterError::new(format!("the new binaries or options are refused: {e}"))
        })
    }

    /// The cause may lie in what was prepared, and the user may mend it meanwhile.
    fn failed_to_start(&mut self, mut e: ClusterError) {
        if let Some(free) = self.term.as_ref().and_then(RunnerTerm::low_space) {
            let free = crate::output::render::bytes(free);
            e.message +=
                &format!("; only {free} is available for the server's files, so free some space for the volume");
        }
        self.term.iter_mut().for_each(RunnerTerm::forget_preparation);
        let was_upgrade = self.term.as_mut().is_some_and(RunnerTerm::give_upgrade_up);
        if let Some(trial) = &mut self.trial
            && let Some(fallback) = trial.plan.fallback.take_if(|fallback| was_upgrade || *fallback != self.choice)
        {
            warn(trial.failure.insert(format!(
                "{e}; the change was undone, and the server is restarting with its previous binaries and \
                         options"
            )));
            self.choice = fallback;
            return self.start();
        }
        self.tell(RunnerEvent::Ended(Err(e)));
    }

    fn reload(&mut self) {
        if let Some(run) = self.run.as_mut().filter(|run| run.starting.is_some()) {
            run.owes_reload = true;
            return;
        }
        if let Some(term) = &self.term {
            term.reload_logins();
            term.reload_certificate(self.run.is_some())
                .unwrap_or_else(|e| warn(format!("the old certificate remains in use: {e}")));
        }
        self.run.iter_mut().for_each(|run| run.process.reload().unwrap_or_else(warn));
        self.tell(RunnerEvent::Reloaded);
    }

    /// Tells the driver if the server has ended, or has become ready.
    fn check(&mut self) {
        let Some(run) = &mut self.run else { return };
        let Some(ended) = run.process.ended().transpose() else {
            let Some(server) = run.starting.take_if(|_| !run.is_stopping && run.process.is_ready()) else { return };
            run.log.server_is_ready();
            // The driver is gone only while the process ends.
            let _ = self.driver.send(DriverMessage::ServerAnswers);
            // The new files count from here on, because a rebuild writes to the tables that the old ones share.
            if self.term.as_mut().is_some_and(RunnerTerm::end_upgrade) {
                self.trial.iter_mut().for_each(|trial| trial.plan.fallback = None);
            }
            let is_stopped = || self.is_stopped.load(Ordering::SeqCst);
            if run.proof != IndexProof::Done {
                let failure = indexes::rebuild_if_due(self.config.logins(), &server, &is_stopped).err();
                if !is_stopped() {
                    let failure = failure.map(|e| e.message).inspect(|why| warn(why));
                    server.store.volume().record_finding(ConditionKind::IndexesOutdated, failure).unwrap_or_else(warn);
                }
            }
            if run.proof == IndexProof::Closed {
                let opened = self.run.take().map(|closed| closed.open(server, &is_stopped));
                return opened.into_iter().for_each(|opened| self.enter(opened));
            }
            let driver = self.driver.clone();
            let reload = move || _ = driver.send(DriverMessage::Reload);
            run.reloads = reloads::watch(self.config.logins(), &server, reload).inspect_err(|e| warn(e)).ok();
            if run.owes_reload {
                self.reload();
            }
            // A successor has added those of its origin.
            self.choice.options.clone_from(&server.launch.options);
            let server = RunningServer { failed_change: self.end_trial(), ..server };
            // The review reads the options that the end of the trial has recorded.
            if let Some(run) = self.run.as_mut().filter(|_| self.config.role == ServerRole::Own) {
                run.review = review::watch(self.config.clone(), &server).inspect_err(|e| warn(e)).ok();
            }
            if let Some(term) = &mut self.term {
                term.reserve_space_for_wal(true);
                term.share_settings();
            }
            return self.tell(RunnerEvent::Ready(Arc::new(server)));
        };
        let Some(ServerRun { process, log, starting, is_stopping, .. }) = self.run.take() else { return };
        drop(process);
        let name = self.config.kind.name;
        let may_end = is_stopping || self.config.endpoints().is_none();
        // This also waits for the last lines of the log.
        let cause = log.cause();
        let result = ended.and_then(|status| {
            if may_end && status.success() || is_stopping && starting.is_some() {
                return Ok(());
            }
            let what = if starting.is_some() { "failed to start" } else { "has exited" };
            Err(ClusterError::new(format!("{name} {what} ({status}): {}", cause.as_deref().unwrap_or("see its log"))))
        });
        match result {
            Err(e) if starting.is_some() => self.failed_to_start(e),
            result => self.tell(RunnerEvent::Ended(result)),
        }
    }
}

fn hand_over(volume: &Volume, reason: &str) {
    match volume.hand_over(HAND_OVER_MAX) {
        Ok(_) => note(format!("handed the volume over to a failover candidate because {reason}")),
        Err(HandOverError::NoHeir) => (),
        Err(e) => warn(e),
    }
}
