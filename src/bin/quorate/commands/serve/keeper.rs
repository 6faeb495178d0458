//! The thread that does the slow work of `serve`, one order after the other: it mounts, starts and stops the server, and
//! rewinds. It is the server's parent, and lasts as long as the process.

mod tenure;

pub use tenure::{RunningServer, reserve_port};

use super::driver::DriverMessage;
use super::endpoint::Endpoints;
use super::plan::ServerChoice;
use super::report::StatusSource;
use super::server_log::ServerLog;
use super::services::Services;
use super::start::{ServeSetup, spawn};
use crate::cli_error::CliError;
use crate::commands::server::process::ServerProcess;
use crate::context::{note, warn};
use crossbeam_channel::{Receiver, RecvTimeoutError, Sender};
use quorate::{Backtrack, HandOverError, View, Volume};
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};
use tenure::Tenure;

/// The pause between two questions whether the server is ready is a twentieth of its start so far, within these bounds.
const READY_PAUSE_MIN: Duration = Duration::from_millis(5);
const READY_PAUSE_MAX: Duration = Duration::from_millis(200);
const HAND_OVER_MAX: Duration = Duration::from_secs(5);
/// The time for which the backup may hold up a standby.
const SERVICES_PATIENCE: Duration = Duration::from_secs(1);

pub enum KeeperOrder {
    Take(Volume, StatusSource),
    /// With `is_anew` the programs are chosen again.
    Start {
        choice: ServerChoice,
        is_anew: bool,
    },
    /// A child has ended.
    Check,
    Stop,
    Kill,
    Reload,
    Rewind(View),
    HandOver,
    FreeMemory,
    Release(Option<Endpoints>),
}

pub enum KeeperNews {
    Listening(Endpoints),
    Ready(Arc<RunningServer>),
    /// An error tells of a start or a shutdown that has failed, or of an end that nobody has asked for.
    Ended(Result<(), CliError>),
    Reloaded,
    Rewound(Result<Backtrack, CliError>),
    Released(Result<(), CliError>),
    Panicked,
}

/// The driver's side.
pub struct Keeper {
    orders: Sender<KeeperOrder>,
    /// It reaches the slow steps of a start, which take no orders.
    is_stopped: Arc<AtomicBool>,
}

impl Keeper {
    pub fn spawn(
        setup: Arc<ServeSetup>,
        orders: Sender<KeeperOrder>,
        inbox: Receiver<KeeperOrder>,
        driver: Sender<DriverMessage>,
    ) -> Result<Keeper, CliError> {
        let is_stopped = Arc::<AtomicBool>::default();
        let keeper = Keeper { orders, is_stopped: is_stopped.clone() };
        spawn("keeper", move || {
            let mut thread = KeeperThread { setup, driver, is_stopped, tenure: None, run: None, services: None };
            if catch_unwind(AssertUnwindSafe(|| thread.work(&inbox))).is_err() {
                thread.tell(KeeperNews::Panicked);
            }
        })?;
        Ok(keeper)
    }

    pub fn order(&self, order: KeeperOrder) {
        match order {
            KeeperOrder::Start { .. } => self.is_stopped.store(false, Ordering::SeqCst),
            KeeperOrder::Stop | KeeperOrder::Kill => self.is_stopped.store(true, Ordering::SeqCst),
            _ => (),
        }
        // The thread ends only by a panic, of which the driver hears.
        let _ = self.orders.send(order);
    }
}

/// One life of the server.
struct ServerRun {
    process: ServerProcess,
    log: ServerLog,
    begun: Instant,
    /// What the driver gets once the server is ready.
    starting: Option<RunningServer>,
    is_stopping: bool,
    /// A reload was asked for while it could not be passed on.
    owes_reload: bool,
}

struct KeeperThread {
    setup: Arc<ServeSetup>,
    driver: Sender<DriverMessage>,
    is_stopped: Arc<AtomicBool>,
    /// It is dropped before the mount.
    run: Option<ServerRun>,
    tenure: Option<Tenure>,
    services: Option<Services>,
}

impl KeeperThread {
    fn tell(&self, news: KeeperNews) {
        // The driver is gone only while the process ends.
        let _ = self.driver.send(DriverMessage::Keeper(news));
    }

    fn work(&mut self, inbox: &Receiver<KeeperOrder>) {
        loop {
            let starting = self.run.as_ref().filter(|run| run.starting.is_some() && !run.is_stopping);
            let order = match starting.map(|run| (run.begun.elapsed() / 20).clamp(READY_PAUSE_MIN, READY_PAUSE_MAX)) {
                Some(pause) => {
                    // A ping is a child, whose end would cause the next ping at once.
                    std::thread::sleep(pause);
                    inbox.recv_timeout(Duration::ZERO)
                }
                None => inbox.recv().map_err(RecvTimeoutError::from),
            };
            if order.as_ref().is_err_and(RecvTimeoutError::is_disconnected) {
                return;
            }
            order.into_iter().chain(inbox.try_iter()).for_each(|order| self.obey(order));
            self.check();
        }
    }

    fn obey(&mut self, order: KeeperOrder) {
        match order {
            KeeperOrder::Take(volume, status) => {
                self.tenure = Some(Tenure::new(self.setup.clone(), volume));
                let services = Services::start(&self.setup.ctx, &self.setup.path, status);
                self.services =
                    services.inspect_err(|e| warn(format!("no backup and no metrics run: {}", e.message))).ok();
            }
            KeeperOrder::Start { choice, is_anew } => match self.start(&choice, is_anew) {
                Ok(run) => self.run = Some(run),
                Err(_) if self.is_stopped.load(Ordering::SeqCst) => self.tell(KeeperNews::Ended(Ok(()))),
                Err(e) => self.failed_to_start(e),
            },
            KeeperOrder::Check => (),
            KeeperOrder::Stop => {
                let Some(run) = &mut self.run else { return };
                run.is_stopping = true;
                run.process.stop().unwrap_or_else(|e| warn(e.message));
            }
            KeeperOrder::Kill => {
                let Some(run) = self.run.take() else { return };
                drop(run);
                let name = self.setup.kind.name;
                self.tell(KeeperNews::Ended(Err(CliError::new(format!(
                    "{name} was killed: it recovers at its next start"
                )))));
            }
            KeeperOrder::Reload => self.reload(),
            KeeperOrder::Rewind(view) => {
                let rewound = self.tenure().and_then(|tenure| tenure.rewind(view));
                self.tell(KeeperNews::Rewound(rewound));
            }
            KeeperOrder::HandOver => self.tenure.iter().for_each(|t| hand_over(&t.volume, "the server fails here")),
            KeeperOrder::FreeMemory => self.tenure.iter().for_each(Tenure::free_memory),
            KeeperOrder::Release(endpoints) => {
                drop(endpoints);
                let volume = self.tenure.as_ref().map(|tenure| tenure.volume.clone());
                let released = self.tenure.take().map_or(Ok(()), Tenure::release);
                // Now the backup has all commits to ship.
                self.end_services(volume.filter(|volume| released.is_ok() && !volume.may_be_replaced()));
                self.tell(KeeperNews::Released(released));
            }
        }
    }

    /// Clients wait meanwhile. So if it takes long, a standby gets `volume`, and ships the rest.
    fn end_services(&mut self, volume: Option<Volume>) {
        let services = self.services.take();
        let (ending, ended) = crossbeam_channel::bounded::<()>(0);
        // Without a thread they end here.
        spawn("services", move || drop((services, ending))).map(drop).unwrap_or_else(|e| warn(e.message));
        if ended.recv_timeout(SERVICES_PATIENCE).is_err_and(|e| e.is_timeout()) {
            volume.inspect(|volume| hand_over(volume, "the backup is slow to end"));
            // It fails when they have ended.
            let _ = ended.recv();
        }
    }

    fn tenure(&mut self) -> Result<&mut Tenure, CliError> {
        self.tenure.as_mut().ok_or_else(|| CliError::new("this process does not write the volume"))
    }

    fn start(&mut self, choice: &ServerChoice, is_anew: bool) -> Result<ServerRun, CliError> {
        let driver = self.driver.clone();
        let flag = self.is_stopped.clone();
        let tenure = self.tenure()?;
        if is_anew {
            tenure.forget_preparation();
        }
        tenure.listen(&driver)?;
        let (prepared, mut server) = tenure.prepare(choice, &|| flag.load(Ordering::SeqCst))?;
        let (log, stderr) = ServerLog::new()?;
        let process = prepared.start_with(stderr.into())?;
        server.pid = process.pid();
        Ok(ServerRun {
            process,
            log,
            begun: Instant::now(),
            starting: Some(server),
            is_stopping: false,
            owes_reload: false,
        })
    }

    /// The cause may lie in what was prepared, and the user may mend it meanwhile.
    fn failed_to_start(&mut self, e: CliError) {
        self.tenure.iter_mut().for_each(Tenure::forget_preparation);
        self.tell(KeeperNews::Ended(Err(e)));
    }

    fn reload(&mut self) {
        self.tenure.iter().for_each(Tenure::reload_logins);
        match &mut self.run {
            Some(run) if run.starting.is_some() => run.owes_reload = true,
            Some(run) => run.process.reload().unwrap_or_else(|e| warn(e.message)),
            None => (),
        }
        self.tell(KeeperNews::Reloaded);
    }

    /// Tells the driver if the server has ended, or has become ready.
    fn check(&mut self) {
        let Some(run) = &mut self.run else { return };
        let Some(ended) = run.process.ended().transpose() else {
            let Some(server) = run.starting.take_if(|_| !run.is_stopping && run.process.is_ready()) else { return };
            run.log.server_is_ready();
            if run.owes_reload {
                run.process.reload().unwrap_or_else(|e| warn(e.message));
            }
            return self.tell(KeeperNews::Ready(Arc::new(server)));
        };
        let Some(ServerRun { process, log, starting, is_stopping, .. }) = self.run.take() else { return };
        drop(process);
        let name = self.setup.kind.name;
        let result = ended.and_then(|status| {
            if is_stopping && (status.success() || starting.is_some()) {
                return Ok(());
            }
            let what = if starting.is_some() { "has not started" } else { "has ended" };
            Err(CliError::new(format!("{name} {what} ({status}): {}", log.cause().as_deref().unwrap_or("see its log"))))
        });
        match result {
            Err(e) if starting.is_some() => self.failed_to_start(e),
            result => self.tell(KeeperNews::Ended(result)),
        }
    }
}

fn hand_over(volume: &Volume, reason: &str) {
    match volume.hand_over(HAND_OVER_MAX) {
        Ok(_) => note(format!("a standby has got the volume, because {reason}")),
        Err(HandOverError::NoHeir) => (),
        Err(e) => warn(e),
    }
}
