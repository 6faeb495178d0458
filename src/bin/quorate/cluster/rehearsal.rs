//! Tries a planned step on a scratch fork, before production stops for it.
//!
//! The fork's server is prepared and started by the code that starts the real one, behind endpoints of its own. It is isolated
//! like any copy, and [`options`] switches off its archive and its jobs. Then a [`ServerSurvey`] lists the accounts that can log in and
//! what is broken, and is compared with that of the server before the step. The accounts' passwords are not known, but the fork
//! is discarded, so each account gets a new one there and really logs in.

mod mysql;
mod options;
mod postgres;
mod server_survey;
mod torn_files;

use super::config::{ClientAccess, ClusterConfig, EndpointAccess, ServerChoice, StartPlan};
use super::endpoint_control::RoutedPorts;
use super::error::{ClusterError, at_path};
use super::history::HistoryNotes;
use super::isolation::Isolation;
use super::login::mysql::password_check;
use super::login::server_logins::Logins;
use super::login::setup;
use super::report::SocketPaths;
use super::runner::{RunnerTerm, RunningServer};
use super::server::child::output;
use super::server::kinds::Engine;
use super::server::launch::ServerRole;
use super::server::offline::{OfflineMysql, single_user};
use super::server::process::ServerProcess;
use super::server::programs::Programs;
use super::server::server_log::ServerLog;
use super::server::server_mount::ServerMount;
use super::server::{copy_identity, marker_files, recorded};
use super::upgrade::UpgradeOrder;
use super::{indexes, server};
use crate::context::quietly;
use parking_lot::Mutex;
use quorate::{ForkError, Options, ReadTxn, Store, Volume};
use server_survey::ServerSurvey;
use std::ffi::OsString;
use std::net::{Ipv4Addr, TcpListener};
use std::process::Command;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

/// A rehearsal may have to rebuild large indexes.
pub const TIME_MAX: Duration = Duration::from_secs(12 * 3600);
/// The longest wait for another rehearsal of this process.
const TURN_MAX: Duration = Duration::from_secs(60);
const PAUSE: Duration = Duration::from_millis(20);
const CACHE_BYTES: u64 = 32 << 20;

/// A process runs one rehearsal at a time.
static RUNNING: Mutex<()> = Mutex::new(());
/// Counts the calls of [`cancel`].
static CANCELS: AtomicU64 = AtomicU64::new(0);

/// Ends the rehearsals of this process, and waits a few seconds for their servers and mounts to go.
pub fn cancel() {
    CANCELS.fetch_add(1, Ordering::SeqCst);
    drop(RUNNING.try_lock_for(Duration::from_secs(5)));
}

pub enum PlannedStep<'a> {
    /// Without options the server gets the stored ones.
    Restart(Option<Vec<OsString>>),
    Upgrade(Programs),
    Rewind,
    Reset,
    /// A candidate becomes the writer. Its server has the same accounts as the present one, so it only has to start.
    TakeOver,
    /// The same for a standby site, which takes its programs and options from the state.
    Promotion,
    /// The same after a change that the primary has proposed. `upgrade` has the programs of a new major version.
    PromotionAfter {
        choice: ServerChoice,
        upgrade: Option<Programs>,
    },
    Import(ImportedFiles<'a>),
}

impl PlannedStep<'_> {
    fn is_failover(&self) -> bool {
        matches!(self, PlannedStep::TakeOver | PlannedStep::Promotion | PlannedStep::PromotionAfter { .. })
    }

    fn upgrade(&self) -> Option<&Programs> {
        match self {
            PlannedStep::Upgrade(programs) | PlannedStep::PromotionAfter { upgrade: Some(programs), .. } => {
                Some(programs)
            }
            _ => None,
        }
    }
}

/// The files of an import that is not finished.
pub struct ImportedFiles<'a> {
    pub options: &'a [OsString],
    /// Finishes the import on the fork's mount.
    pub finish: &'a dyn Fn(&ServerMount) -> Result<(), ClusterError>,
    /// The position of a running PostgreSQL's newest commit, which the fork must have.
    pub source_position: Option<&'a str>,
    /// The files were copied while their server wrote them, so a damaged table is not a fault.
    pub may_be_torn: bool,
}

pub struct Rehearsal<'a> {
    /// That of the `serve` that will run the server after the step.
    pub config: &'a ClusterConfig,
    /// The identity of the volume that the step changes.
    pub volume: &'a str,
    pub step: PlannedStep<'a>,
    /// Makes the scratch fork, of the state that the server will start on.
    pub fork: &'a dyn Fn(&Options) -> Result<Volume, ForkError>,
    /// The server that runs now, if one does.
    pub present: Option<&'a RunningServer>,
    pub is_stopped: &'a dyn Fn() -> bool,
}

/// A running server with the login of `serve`.
struct SurveyedServer<'a> {
    logins: &'a Logins,
    server: &'a RunningServer,
    is_stopped: &'a dyn Fn() -> bool,
}

impl SurveyedServer<'_> {
    fn sql(&self, sql: &str) -> Result<String, ClusterError> {
        self.logins.sql(&self.server.launch, &self.server.data, sql)
    }

    /// With the port of an endpoint the accounts also log in there. That replaces their passwords.
    fn survey(&self, endpoint: Option<u16>) -> Result<ServerSurvey, ClusterError> {
        match self.server.launch.kind.engine {
            Engine::Postgres => postgres::survey(self, endpoint),
            Engine::Mariadb | Engine::Mysql => mysql::survey(self, endpoint),
        }
    }
}

fn access_of(config: &ClusterConfig) -> Result<&EndpointAccess, ClusterError> {
    config.endpoints().ok_or_else(|| ClusterError::new("only the server of `quorate serve` can be rehearsed"))
}

impl Rehearsal<'_> {
    /// The error names all faults that were found.
    pub fn run(&self) -> Result<(), ClusterError> {
        let cancels = CANCELS.load(Ordering::SeqCst);
        let busy = || ClusterError::new("another rehearsal is running, so try again later");
        let _alone = RUNNING.try_lock_for(TURN_MAX).ok_or_else(busy)?;
        let access = access_of(self.config)?;
        // A directory that cannot be measured takes no writes either.
        let free_blocks = || {
            let directories = access.logins.directories().iter();
            directories.map(|directory| rustix::fs::statvfs(directory).ok().map(|disk| disk.f_bavail))
        };
        let free_at_first = Vec::from_iter(free_blocks());
        let begun = Instant::now();
        let why_stopped = std::cell::OnceCell::new();
        let is_stopped = || {
            let mut free = free_blocks().zip(&free_at_first).filter_map(|(now, first)| now.zip(*first));
            if (self.is_stopped)() || CANCELS.load(Ordering::SeqCst) != cancels {
                why_stopped.get_or_init(|| "it was interrupted, so try again");
            } else if begun.elapsed() > TIME_MAX {
                why_stopped.get_or_init(|| "it took more than 12 hours");
            } else if free.any(|(now, first)| now < first / 2) {
                why_stopped.get_or_init(|| "it took half of a disk's free space, so free some more");
            }
            why_stopped.get().is_some()
        };
        let result = quietly(|| self.run_on_fork(access, &is_stopped));
        why_stopped.get().map_or(result, |why| Err(ClusterError::new(why)))
    }

    fn run_on_fork(&self, access: &EndpointAccess, is_stopped: &dyn Fn() -> bool) -> Result<(), ClusterError> {
        let kind = self.config.kind;
        let fork = (self.fork)(&access.fork_options.clone().cache_bytes(CACHE_BYTES))?;
        let logins = Logins::new(None, Default::default(), kind.engine)?;
        let config = Arc::new(self.config_of_fork(access, &logins)?);
        let mut term = RunnerTerm::new(config.clone(), fork);
        let store = term.store()?;
        let endpoints = access_of(&config)?.starter.start(&store, Box::new(drop))?;
        term.endpoints = Some(endpoints.clone());
        if let PlannedStep::Import(files) = &self.step {
            let mount = term.mount(&store)?;
            (files.finish)(mount)?;
            copy_identity::record_origin(&config.account, &mount.data(kind), self.volume)?;
        }
        if store.read()?.file_names(kind.directory)?.is_empty() {
            return Err(ClusterError::new(format!("that state has no {} database", kind.name)));
        }
        let original = store.read()?;
        let plan = self.config.owner.plan_start();
        let wanted = self.wanted(&original, &plan)?;
        let is_unchanged = matches!(self.step, PlannedStep::Restart(_)) && wanted == plan.last_resort();
        let choices = match &self.step {
            PlannedStep::PromotionAfter { choice, .. } => [wanted, choice.clone()],
            _ => [plan.last_resort(), wanted],
        };
        let (choice, former_tables) = self.change_files(&mut term, &store, choices, is_stopped)?;

        let (prepared, server) = term.prepare(&choice, is_stopped)?;
        let (log, stderr) = ServerLog::new()?;
        let mut process = prepared.start_with(stderr.into())?;
        let result = wait_until_ready(&mut process, &log, is_stopped).and_then(|()| {
            logins.guard_accounts(&server.launch, &store, &server.data, drop)?;
            let writer = Some(server.launch.port);
            endpoints.route(&RoutedPorts { accepts: true, writer, replicas: Vec::new(), awaits_replica: false });
            let after = SurveyedServer { logins: &logins, server: &server, is_stopped };
            let mut faults = log.missing_plugins();
            // `serve` does without its own plugin if it must.
            faults.retain(|fault| !self.step.is_failover() && !fault.contains(password_check(kind.engine).0));
            faults.extend(self.faults(&config, &after, &original, is_unchanged)?);
            faults.extend(mysql::lost_tables(&after, &former_tables)?);
            server_survey::verdict(&faults).map_err(ClusterError::new)
        });
        logins.guard().stop();
        let aborted = process.abort();
        drop((process, prepared));
        result.and(aborted).and(term.release())
    }

    /// The configuration of `serve` with other endpoints, secrets and network.
    fn config_of_fork(&self, access: &EndpointAccess, logins: &Logins) -> Result<ClusterConfig, ClusterError> {
        let isolation = Isolation::default();
        if !self.config.allows_network {
            // Where namespaces are forbidden, the options alone keep the server from acting on its own.
            let _ = isolation.begin();
        }
        let no_port = at_path("127.0.0.1".as_ref());
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).map_err(&no_port)?;
        let access = EndpointAccess {
            writer: listener.local_addr().map_err(&no_port)?,
            sockets: SocketPaths::default(),
            starter: access.starter.for_rehearsal(listener, logins.clone(), isolation.clone()),
            logins: logins.clone(),
            fork_options: access.fork_options.clone(),
            ..*access
        };
        Ok(ClusterConfig {
            account: self.config.account.clone(),
            role: ServerRole::Rehearsal,
            access: ClientAccess::Endpoints(Box::new(access)),
            isolation,
            locale: None,
            notes: Box::new(Mutex::<HistoryNotes>::default()),
            owner: Box::new(StartPlan::default()),
            ..*self.config
        })
    }

    /// The programs and options that the step would give the real server.
    fn wanted(&self, state: &ReadTxn, plan: &StartPlan) -> Result<ServerChoice, ClusterError> {
        let mut wanted = recorded::choice(self.config.kind, state, self.volume, plan)?;
        match &self.step {
            PlannedStep::Restart(Some(options)) => wanted.options.clone_from(options),
            PlannedStep::Import(files) => wanted.options = server::options::merged(files.options, &wanted.options),
            PlannedStep::TakeOver => wanted = plan.last_resort(),
            _ => (),
        }
        Ok(wanted)
    }

    /// Does to the fork's files what the step does before the server starts. Returns the programs and options for that start,
    /// and the tables that MariaDB or MySQL has with the former ones.
    fn change_files(
        &self,
        term: &mut RunnerTerm,
        store: &Store,
        [former, mut wanted]: [ServerChoice; 2],
        is_stopped: &dyn Fn() -> bool,
    ) -> Result<(ServerChoice, String), ClusterError> {
        let mut former_tables = String::new();
        let kind = self.config.kind;
        if kind.engine == Engine::Postgres {
            let programs = if self.step.upgrade().is_some() { &former } else { &wanted };
            self.check_standbys(term, store, &ServerChoice { options: wanted.options.clone(), ..programs.clone() })?;
        } else if kind.engine == Engine::Mysql {
            let mount = term.mount(store)?;
            options::make_persisted_harmless(&options::launch(self.config, store, mount, &wanted)?, store, mount)?;
        }
        let harmless = |term: &mut RunnerTerm, choice: &ServerChoice| {
            options::harmless(self.config, store, term.mount(store)?, self.volume, choice)
        };
        match &self.step {
            step if let Some(programs) = step.upgrade() => {
                let former = harmless(term, &former)?;
                self.drop_active_slots(store, term.mount(store)?)?;
                let order = UpgradeOrder { programs: programs.clone(), snapshot: "before-upgrade".into() };
                term.upgrade(&order, &former, is_stopped)?;
                wanted.bindir = Some(programs.directory()?);
            }
            // The fork is in the state of a crash, from which other programs or options may not recover. If the former ones fail,
            // the restart may be meant to mend that, so the new ones get their chance.
            PlannedStep::Restart(_) | PlannedStep::PromotionAfter { .. } if wanted != former => {
                let stopped = harmless(term, &former).and_then(|former| stop_cleanly(term, &former, is_stopped));
                former_tables = stopped.unwrap_or_default();
            }
            PlannedStep::Import(files) if files.may_be_torn => {
                let choice = harmless(term, &wanted)?;
                let launch = options::launch(self.config, store, term.mount(store)?, &choice)?;
                torn_files::keep_only_accounts(&launch, store, term.mount(store)?, is_stopped)?;
            }
            _ => (),
        }
        Ok((harmless(term, &wanted)?, former_tables))
    }

    /// In the real upgrade their consumers get the last log while the server stops. The other slots stay for `pg_upgrade` to check.
    /// A standby site cannot tell them apart, and leaves that check to the primary.
    fn drop_active_slots(&self, store: &Store, mount: &ServerMount) -> Result<(), ClusterError> {
        const ACTIVE: &str = "SELECT slot_name FROM pg_replication_slots WHERE active";
        let active = match self.present {
            Some(RunningServer { launch, data, .. }) => self.config.logins().sql(launch, data, ACTIVE)?,
            None if self.step.is_failover() => store.read()?.file_names("postgres/pg_replslot")?.join("\n"),
            None => return Ok(()),
        };
        let slots = mount.data(self.config.kind).join("pg_replslot");
        output(Command::new("rm").arg("-rf").args(active.lines().map(|name| slots.join(name)))).map(drop)
    }

    /// Fails if PostgreSQL's commits would wait for a synchronous standby that is not there. The fork's server waits for none.
    fn check_standbys(&self, term: &mut RunnerTerm, store: &Store, choice: &ServerChoice) -> Result<(), ClusterError> {
        const HAS_STANDBYS: &str = "SELECT current_setting('synchronous_standby_names') <> '' \
            OR EXISTS (SELECT FROM pg_stat_replication WHERE usename <> 'quorate_admin')";
        let is_copy = copy_identity::are_from_elsewhere(store, self.config.kind, self.volume)?;
        if is_copy || self.step.is_failover() {
            return Ok(());
        }
        let mount = term.mount(store)?;
        let launch = options::launch(self.config, store, mount, choice)?;
        let names = launch.postgres_setting(mount, "synchronous_standby_names")?;
        if names.is_empty() || ["off", "local"].contains(&&*launch.postgres_setting(mount, "synchronous_commit")?) {
            return Ok(());
        }
        let logins = &access_of(self.config)?.logins;
        match (&self.step, self.present) {
            (PlannedStep::Restart(_), None) => Ok(()),
            (PlannedStep::Restart(_), Some(it)) if logins.sql(&it.launch, &it.data, HAS_STANDBYS)? == "t" => Ok(()),
            _ => Err(ClusterError::new(format!(
                "commits would wait for a synchronous standby ({names}), and none would follow the server: add \
                 `-c synchronous_standby_names=` to server-options until one does"
            ))),
        }
    }

    /// `original` is the fork's state before any server has run on it.
    fn faults(
        &self,
        config: &ClusterConfig,
        after: &SurveyedServer<'_>,
        original: &ReadTxn,
        is_unchanged: bool,
    ) -> Result<Vec<String>, ClusterError> {
        let original = |name| marker_files::in_state(original, &format!("{}/{name}", config.kind.directory));
        let mut before = None;
        let mut faults = Vec::new();
        match &self.step {
            step if step.is_failover() => return after.sql("SELECT 1").map(|_| Vec::new()),
            PlannedStep::Import(files) if config.kind.engine == Engine::Postgres => {
                files.source_position.map_or(Ok(()), |position| postgres::check_position(after, position))?;
                let (source, of_rules) =
                    postgres::survey_of_source(after, &original("pg_hba.conf")?.unwrap_or_default())?;
                before = Some(source);
                faults.extend(of_rules);
            }
            PlannedStep::Import(_) => before = Some(mysql::survey_of_source(after)?),
            PlannedStep::Upgrade(_) => {
                let logins = &access_of(self.config)?.logins;
                faults = self.present.map_or(Ok(Vec::new()), |server| super::upgrade::obstacles(logins, server))?;
            }
            _ => (),
        }
        // Other steps would meet the same indexes of PostgreSQL at any start, so a failed rebuild is no reason to refuse them.
        let outdates = config.kind.engine != Engine::Postgres
            || matches!(self.step, PlannedStep::Upgrade(_) | PlannedStep::Import(_));
        let rebuilt =
            if outdates { indexes::rebuild_if_due(after.logins, after.server, after.is_stopped) } else { Ok(()) };
        // The running server's accounts cannot be tried, so only with a change can a failed login be blamed on the step.
        let mut survey = after.survey((!is_unchanged).then_some(access_of(config)?.writer.port()))?;
        if matches!(&self.step, PlannedStep::Import(files) if files.may_be_torn) {
            survey.failures.retain(|subject, why| !mysql::is_damaged_table(subject, why));
        }
        let has_other_accounts = matches!(self.step, PlannedStep::Rewind | PlannedStep::Reset);
        if let Some(server) = self.present.filter(|_| has_other_accounts || !survey.is_flawless()) {
            let present = SurveyedServer { logins: &access_of(self.config)?.logins, server, ..*after };
            let mut found = match present.survey(None) {
                Ok(found) => found,
                // A restart is the remedy for a server that does not answer.
                Err(_) if matches!(self.step, PlannedStep::Restart(_)) => ServerSurvey::default(),
                Err(e) => return Err(ClusterError::new(format!("the running server does not list its accounts: {e}"))),
            };
            // The set-up of the logins gives the superuser the volume's first password, and here has made one up.
            if original(setup::DONE)?.is_none() {
                found.accounts.retain(|_, account| !account.is_superuser);
            }
            match self.step {
                PlannedStep::Rewind => (),
                // A reset is meant to discard the accounts that were made on the fork.
                PlannedStep::Reset => found.keep_accounts_in_use(),
                // Accounts that have changed since the fork was made will be there after the step.
                _ => found.keep_accounts_of(&survey),
            }
            before = Some(found);
        }
        faults.extend(survey.faults_since(&before.unwrap_or_default()));
        faults.extend(rebuilt.err().map(|e| e.message));
        Ok(faults)
    }
}

/// Recovers the files, and shuts their server down. Returns the tables of MariaDB or MySQL.
fn stop_cleanly(
    term: &mut RunnerTerm,
    choice: &ServerChoice,
    is_stopped: &dyn Fn() -> bool,
) -> Result<String, ClusterError> {
    let (prepared, RunningServer { launch, store, .. }) = term.prepare(choice, is_stopped)?;
    term.forget_preparation();
    if launch.kind.engine == Engine::Postgres {
        return single_user(&prepared, &[], "", is_stopped).map(|_| String::new());
    }
    let server = OfflineMysql::start(&launch, &store, term.mount(&store)?, is_stopped)?;
    let tables = server.run(mysql::TABLES)?;
    server.stop().map(|()| tables)
}

fn wait_until_ready(
    process: &mut ServerProcess,
    log: &ServerLog,
    is_stopped: &dyn Fn() -> bool,
) -> Result<(), ClusterError> {
    while !process.is_ready() {
        if let Some(status) = process.ended()? {
            return Err(ClusterError::new(format!("the server does not start ({status}): {}", log.complaints())));
        } else if is_stopped() {
            return Err(ClusterError::new("it was interrupted, so try again"));
        }
        std::thread::sleep(PAUSE);
    }
    Ok(())
}
