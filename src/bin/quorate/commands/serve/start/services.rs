//! The backup and the metrics that the volume's settings name. They run in the process that is the writer, and the metrics also at
//! a standby site.

use super::cluster_owner::ServeOwner;
use super::secrets::SecretSender;
use super::{served, status};
use crate::cli_error::CliError;
use crate::cluster::report::StatusSource;
use crate::commands::backup;
use crate::commands::processes::metrics::{self, Meter, Resource, Sampler, http, status_page};
use crate::commands::server_checks;
use crate::commands::settings::{self, Setting, Settings, SettingsWatch};
use crate::context::{Context, note, warn};
use crate::input::engine::Engine;
use crate::input::volume_path::VolumePath;
use quorate::backoff::Backoff;
use quorate::{ConditionKind, Volume};
use rustix::event::{PollFd, PollFlags, Timespec, poll};
use std::cell::Cell;
use std::io::PipeReader;
use std::os::fd::AsFd;
use std::sync::mpsc::{self, Receiver, RecvTimeoutError};
use std::time::{Duration, Instant};

/// The pause before a failed service starts again. It doubles from the first time to the second.
const RETRY_MIN: Duration = Duration::from_millis(250);
const RETRY_MAX: Duration = Duration::from_secs(30);
/// The longest wait for the end of a service. The backup ships the last commits meanwhile.
const STOP_MAX: Duration = Duration::from_secs(10);
/// A backup that has run for this long has got past its start.
const TRIAL_TIME: Duration = Duration::from_secs(1);
/// The time between two checks whether the volume is still synchronous.
const MODE_POLL: Duration = Duration::from_millis(500);

const OF_BACKUP: [Setting; 4] = [Setting::Backup, Setting::BackupRpo, Setting::BackupKeep, Setting::BackupPlain];

/// The services follow the settings until this is dropped.
pub struct Services {
    _watch: SettingsWatch,
}

impl Services {
    /// A service that fails is told of and tried again, so that it never keeps the database from running.
    pub fn start(owner: &ServeOwner, written: Option<Volume>, status: StatusSource) -> Result<Services, CliError> {
        let ServeOwner { ctx, path, .. } = owner;
        served::write(ctx, path, Some(true));
        let mut running = RunningServices {
            owner: owner.clone(),
            written,
            status,
            settings: Settings::default(),
            metrics: None,
            backup: None,
            secrets: None,
        };
        Ok(Services { _watch: settings::watch(ctx, path, move |settings| running.follow(settings))? })
    }
}

struct RunningServices {
    owner: ServeOwner,
    /// None at a standby site.
    written: Option<Volume>,
    status: StatusSource,
    settings: Settings,
    metrics: Option<ServiceThread>,
    backup: Option<ServiceThread>,
    secrets: Option<crossbeam_channel::Sender<()>>,
}

impl RunningServices {
    fn follow(&mut self, settings: Settings) {
        let old = std::mem::replace(&mut self.settings, settings.clone());
        let is_changed = |setting: Setting| old.get(setting) != settings.get(setting);
        if is_changed(Setting::Metrics) {
            self.metrics = None;
            self.metrics = self.start_metrics();
        }
        if OF_BACKUP.into_iter().any(is_changed)
            && let Some(volume) = self.written.clone()
        {
            self.backup = None;
            volume.report(ConditionKind::BackupFailing, None);
            if old.get(Setting::Backup).is_some() && is_changed(Setting::Backup) {
                backup::sites::leave(&volume.own_health(), settings.get(Setting::Backup));
            }
            self.secrets = self.share_secrets(&volume);
            self.backup = start_backup(&self.owner.ctx, &self.owner.path, &self.settings, Some(volume));
        }
    }

    fn share_secrets(&self, volume: &Volume) -> Option<crossbeam_channel::Sender<()>> {
        let url = self.settings.get(Setting::Backup)?.into();
        self.owner.secrets.follow(&volume.view());
        let sender = SecretSender {
            volume: volume.clone(),
            secrets: self.owner.secrets.clone(),
            signs_tokens: self.owner.kind.engine == Engine::Postgres,
            driver: self.owner.driver.clone(),
        };
        sender.start(url).inspect_err(|e| warn(format!("other sites will not get the keys: {}", e.message))).ok()
    }

    fn start_metrics(&self) -> Option<ServiceThread> {
        let address = self.settings.parsed(Setting::Metrics)?;
        let owner = self.owner.clone();
        let mut ctx = owner.ctx.clone();
        ctx.options = ctx.options.caretaker(true);
        let path = owner.path.clone();
        let source = self.status.clone();
        let written = self.written.clone();
        ServiceThread::start("metrics", move |stopped| {
            let listener = metrics::listen(address)?;
            note(format!("the status page is at http://{address}/status, and the metrics at /metrics"));
            let cluster = source.clone();
            let add_lags = move |gauges: &mut _| status::add_lags(&cluster(), gauges);
            let sampler = Sampler::start(&ctx, &path, written.clone(), add_lags)?;
            let mut meter = Meter::new(&ctx, &path);
            http::serve(&listener, Some(stopped.as_fd()), |resource| match resource {
                Resource::Metrics => Some(meter.read_anew().metrics.to_string() + &status::metrics(&source())),
                Resource::StatusPage => {
                    let sections = [status::sections(&source()), status::sites(owner.read_sites())];
                    Some(status_page::render(
                        &path,
                        &meter.read_anew(),
                        sampler.charts(),
                        sections.into_iter().collect(),
                    ))
                }
                // The status follows the lease with a delay.
                Resource::Primary if written.as_ref().is_some_and(Volume::has_lost_lease) => None,
                Resource::Primary => source().takes_writes().then(|| "yes\n".into()),
                Resource::Replica => source().takes_reads().then(|| "yes\n".into()),
            });
            Ok(())
        })
    }
}

/// Ships what the close of the volume has written. Otherwise the backup of a stopped cluster would count as late.
pub fn ship_rest(ctx: &Context, path: &VolumePath) -> Result<(), CliError> {
    let settings = settings::read(ctx, path)?;
    let Some(url) = settings.get(Setting::Backup) else { return Ok(()) };
    if settings::health(ctx, path).is_ok_and(|health| health.synchronous.is_some())
        || start_backup(ctx, path, &settings, None).is_some_and(|mut backup| backup.finish())
    {
        return Ok(());
    }
    Err(CliError::partial(format!(
        "the server has stopped, but its last commits may be missing from the backup: fix the cause, then run `quorate \
         backup run VOLUME {url} {}`",
        if settings.is_on(Setting::BackupPlain) { "--once --plain" } else { "--once" }
    )))
}

fn start_backup(
    ctx: &Context,
    path: &VolumePath,
    settings: &Settings,
    written: Option<Volume>,
) -> Option<ServiceThread> {
    let url = settings.get(Setting::Backup)?.to_string();
    let ctx = ctx.clone();
    let path = path.clone();
    let settings = settings.clone();
    ServiceThread::start("backup", move |stopped| {
        let is_synchronous = || written.as_ref().is_some_and(|volume| volume.own_health().synchronous.is_some());
        // The check gives a backup time to start, so it must be told of one that cannot.
        let report = |cause| _ = written.as_ref().map(|volume| volume.report(ConditionKind::BackupFailing, cause));
        // An earlier failure stays reported until this attempt works. From then on the library reports for the backup.
        let begun = Instant::now();
        let has_worked = Cell::new(false);
        let is_done = || {
            if !has_worked.get()
                && begun.elapsed() >= TRIAL_TIME
                && written.as_ref().is_some_and(|it| ships_to(it, &url))
            {
                has_worked.set(true);
                report(None);
            }
            is_stopped(stopped, Duration::ZERO)
        };
        loop {
            // The writer ships by itself then.
            while is_synchronous() {
                report(None);
                if is_stopped(stopped, MODE_POLL) {
                    return Ok(());
                }
            }
            match ship(&ctx, &path, &settings, &url, &is_done) {
                Err(_) if is_synchronous() => (),
                shipped => {
                    return shipped.inspect_err(|e| report(Some(format!("the backup has failed: {}", e.message))));
                }
            }
        }
    })
}

fn ships_to(volume: &Volume, url: &str) -> bool {
    volume.own_health().backup.is_some_and(|backup| backup.bucket == url)
}

fn ship(
    ctx: &Context,
    path: &VolumePath,
    settings: &Settings,
    url: &str,
    is_done: &dyn Fn() -> bool,
) -> Result<(), CliError> {
    let bucket = backup::bucket(url)?;
    // One that has begun goes on, because a stop would cost the rest of the database its backup, too.
    if ctx.open_reader(path)?.own_health().backup.is_none_or(|own| own.bucket != bucket.name()) {
        server_checks::check_outside(ctx, path, None, "a backup")?;
    }
    backup::warn_before_shipping(ctx, path, &bucket)?;
    let options = backup::telling_of(ctx, false, Some(path.clone()));
    let mut plan = settings.backup_to(url)?;
    if is_done() {
        // The checks of a large bucket would take longer than a stop may.
        plan = plan.drill(Duration::MAX).final_check(quorate::backup::FinalCheck::Skip);
    }
    let shipped = quorate::backup::ship(path.0.clone(), &plan, &options, is_done);
    shipped.map(drop).map_err(settings::backup_failure)
}

/// Waits for the stop for at most this time.
fn is_stopped(stopped: &PipeReader, timeout: Duration) -> bool {
    let mut waited = [PollFd::new(stopped, PollFlags::IN)];
    poll(&mut waited, Timespec::try_from(timeout).ok().as_ref()).is_ok_and(|ready| ready > 0)
}

/// A thread that runs one service, again after each failure, until this is dropped.
struct ServiceThread {
    name: &'static str,
    stop: Option<std::io::PipeWriter>,
    /// At its end the thread sends whether its last run has succeeded.
    ended: Receiver<bool>,
}

impl ServiceThread {
    /// `work` returns soon after its pipe can be read.
    fn start(
        name: &'static str,
        work: impl Fn(&PipeReader) -> Result<(), CliError> + Send + 'static,
    ) -> Option<ServiceThread> {
        let (alive, ended) = mpsc::channel();
        let started = std::io::pipe().and_then(|(stopped, stop)| {
            std::thread::Builder::new().name(name.into()).spawn(move || {
                // The owner may have stopped waiting.
                let _ = alive.send(repeat(name, &stopped, work));
            })?;
            Ok(ServiceThread { name, stop: Some(stop), ended })
        });
        started.inspect_err(|e| warn(format!("{name}: cannot start: {e}; raise the resource limits and restart"))).ok()
    }

    /// Stops the service. Returns whether it has finished its work in time.
    fn finish(&mut self) -> bool {
        self.stop = None;
        let ended = self.ended.recv_timeout(STOP_MAX);
        if ended == Err(RecvTimeoutError::Timeout) {
            warn(format!("{}: did not stop within {} s; no longer waiting for it", self.name, STOP_MAX.as_secs()));
        }
        ended == Ok(true)
    }
}

fn repeat(name: &str, stopped: &PipeReader, work: impl Fn(&PipeReader) -> Result<(), CliError>) -> bool {
    let mut backoff = Backoff::new(RETRY_MIN, RETRY_MAX);
    let mut told = None;
    loop {
        let begun = Instant::now();
        let Err(e) = work(stopped) else { return true };
        if begun.elapsed() > 2 * RETRY_MAX {
            backoff.reset();
            told = None;
        }
        if told.as_ref() != Some(&e.message) {
            let next = if is_stopped(stopped, Duration::ZERO) { "" } else { "; retrying" };
            warn(format!("{name}: {}{next}", e.message));
            told = Some(e.message);
        }
        if is_stopped(stopped, backoff.advance()) {
            return false;
        }
    }
}

impl Drop for ServiceThread {
    fn drop(&mut self) {
        if self.stop.is_some() {
            self.finish();
        }
    }
}
