//! The command `metrics`, and the readings that `top` and `drill` compare.

mod charts;
mod hour;
pub mod html;
pub mod http;
mod sampler;
pub mod status_page;

#[cfg(feature = "serve")]
pub use hour::Gauges;
pub use http::Resource;
pub use sampler::Sampler;

use crate::cli_error::CliError;
use crate::context::{Context, warn};
use crate::help::examples;
use crate::input::common_flags::VOLUME;
use crate::input::volume_path::{VolumePath, is_missing};
use quorate::{AskError, Condition, ConditionKind, Fork, Health, Metrics, Reader, Relation, RunningWriter};
use serde_json::{Map, Value, json};
use std::net::{SocketAddr, TcpListener};
use std::time::{Duration, Instant};

/// An open reads the end of the log. So beside one writer, readings in quick succession share a reader for this time.
const READER_KEPT: Duration = Duration::from_secs(10);

/// Reads the slots, and asks the process that is the writer at the time.
pub struct Meter<'a> {
    ctx: &'a Context,
    path: &'a VolumePath,
    pub writer: Option<RunningWriter>,
    /// The reader beside that writer, and the time of its open.
    reader: Option<(Reader, Instant)>,
    /// The last reading that lacked nothing. It stands in for what cannot be read, so that no alert ends for lack of news.
    last: Sighting,
    /// The forks that the last open has found.
    forks: Vec<Fork>,
    /// The conditions of parents and forks at the last open.
    of_relatives: Vec<Condition>,
}

#[derive(Default)]
struct Sighting {
    metrics: Metrics,
    conditions: Vec<Condition>,
}

/// The metrics at one moment.
pub struct Reading {
    pub conditions: Vec<Condition>,
    pub metrics: Metrics,
    /// None if the volume cannot be read.
    health: Option<Health>,
    forks: Vec<Fork>,
    epoch: u64,
    at: Instant,
}

/// The commits between two readings. The times are the upper limits of buckets, in seconds.
pub struct CommitReadings {
    pub per_second: f64,
    times: [Option<f64>; 3],
}

impl<'a> Meter<'a> {
    pub fn new(ctx: &'a Context, path: &'a VolumePath) -> Meter<'a> {
        Meter {
            ctx,
            path,
            writer: None,
            reader: None,
            last: Sighting::default(),
            forks: Vec::new(),
            of_relatives: Vec::new(),
        }
    }

    /// A volume that cannot be opened gives a reading, too.
    pub fn read(&mut self) -> Reading {
        let health = self.health();
        let (mut conditions, on_slots, is_writer_asked) = match &health {
            Ok(health) => {
                let is_standby = health.upstream.as_ref().is_some_and(|upstream| upstream.follows);
                let is_asked = !is_standby && own_condition(&health.conditions, ConditionKind::WriterSilent).is_none();
                (health.conditions.clone(), health.metrics(), is_asked)
            }
            Err(e) => {
                let unreadable = crate::commands::info::check::unreadable(&e.message, e.is_of_key);
                (vec![unreadable], Metrics::of_unreadable_volume(), true)
            }
        };
        let told = self.writer.as_ref().filter(|_| is_writer_asked).map(RunningWriter::metrics);
        let hiding = [ConditionKind::VolumeUnreadable, ConditionKind::WriterSilent];
        // A standby that is stopped although its process holds the volume has not answered.
        let hiding = hiding
            .into_iter()
            .chain(health.as_ref().ok().and_then(|it| it.holder).map(|_| ConditionKind::StandbyStopped));
        let is_blind = hiding.into_iter().any(|kind| own_condition(&conditions, kind).is_some());
        if is_blind {
            let earlier = self.last.conditions.iter().filter(|old| conditions.iter().all(|new| new.name != old.name));
            conditions.extend(earlier.cloned().collect::<Vec<_>>());
        }
        let lacks_values = is_blind || matches!(told, Some(Err(AskError::Io { .. } | AskError::Stopped { .. })));
        let earlier = if lacks_values { self.last.metrics.clone() } else { Metrics::default() };
        let told = told.and_then(Result::ok).unwrap_or_default();
        let metrics = Metrics::of_conditions(&conditions).or(told).or(on_slots).or(earlier);
        if !is_blind {
            self.last = Sighting { metrics: metrics.clone(), conditions: conditions.clone() };
        }
        let epoch = self.writer.as_ref().map_or(0, |writer| writer.holder().epoch);
        Reading { conditions, metrics, health: health.ok(), forks: self.forks.clone(), epoch, at: Instant::now() }
    }

    /// A reading of the slots as they are now. No file stays open to keep a disk from being unmounted.
    pub fn read_anew(&mut self) -> Reading {
        self.reader = None;
        let reading = self.read();
        self.reader = None;
        reading
    }

    /// The first reading. It fails if no slot's directory is there, because the path may be wrong.
    pub fn read_first(&mut self) -> Result<Reading, CliError> {
        let reading = self.read();
        match reading.unreadable() {
            Some(e) if self.path.slots().iter().all(|slot| is_missing(slot)) => Err(e),
            _ => Ok(reading),
        }
    }

    fn health(&mut self) -> Result<Health, CliError> {
        if let Some((reader, opened)) = self.reader.take().filter(|(_, opened)| opened.elapsed() < READER_KEPT) {
            let mut health = reader.own_health();
            health.conditions.extend(self.of_relatives.iter().cloned());
            health.conditions.sort_by_key(|condition| std::cmp::Reverse(condition.severity));
            if health.holder == self.writer.as_ref().map(RunningWriter::holder) {
                self.reader = Some((reader, opened));
                return Ok(health);
            }
        }
        let reader = self.ctx.open_reader(self.path)?;
        let mut health = reader.health_with_bucket();
        // A writer tells its own. Without the key, or without tables, there is none to show.
        if health.holder.is_none() {
            health.debt = quorate::ReadTxn::of(reader.view()).and_then(|txn| txn.debt()).ok();
        }
        #[cfg(feature = "mount")]
        crate::commands::server_checks::add_lack_of_space(self.ctx, self.path, &reader, &mut health);
        self.forks = reader.forks();
        self.of_relatives = health.conditions.iter().filter(|it| it.relation != Relation::Itself).cloned().collect();
        self.writer = reader.running_writer();
        self.reader = self.writer.is_some().then(|| (reader, Instant::now()));
        Ok(health)
    }
}

fn own_condition(conditions: &[Condition], kind: ConditionKind) -> Option<&Condition> {
    conditions.iter().find(|condition| condition.kind() == Some(kind) && condition.relation == Relation::Itself)
}

impl Reading {
    fn unreadable(&self) -> Option<CliError> {
        let condition = own_condition(&self.conditions, ConditionKind::VolumeUnreadable);
        condition.map(|condition| CliError::new(&condition.cause))
    }

    pub fn facts(&self) -> Value {
        self.metrics.samples().map(|(name, value)| (name, value.into())).collect::<Map<_, _>>().into()
    }

    pub fn get(&self, name: &str) -> f64 {
        self.metrics.get(name).unwrap_or(0.0)
    }

    /// The growth of a counter in a second. Each writer counts from 0.
    pub fn rate(&self, before: &Reading, name: &str) -> f64 {
        let old = if before.epoch == self.epoch { before.get(name) } else { 0.0 };
        (self.get(name) - old).max(0.0) / (self.at - before.at).as_secs_f64()
    }

    pub fn commits(&self, before: &Reading) -> CommitReadings {
        let old = if before.epoch == self.epoch { before.metrics.commit_buckets() } else { Vec::new() };
        let mut buckets = self.metrics.commit_buckets();
        buckets.iter_mut().zip(old).for_each(|(new, old)| new.1 -= old.1);
        let timed = buckets.last().map_or(0.0, |all| all.1);
        let quantile = |share: f64| Some(buckets.iter().find(|(_, count)| timed > 0.0 && *count >= timed * share)?.0);
        CommitReadings { per_second: self.rate(before, "commits_total"), times: [0.5, 0.99, 1.0].map(quantile) }
    }
}

impl CommitReadings {
    pub fn facts(&self) -> Value {
        let [p50, p99, longest] = self.times;
        json!({ "per_second": self.per_second, "p50_below": p50, "p99_below": p99, "longest_below": longest })
    }
}

impl std::fmt::Display for CommitReadings {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{:.0} commits per second", self.per_second)?;
        let mut times = ["p50", "p99", "longest"].into_iter().zip(self.times.into_iter().flatten());
        times.try_for_each(|(name, seconds)| write!(f, ", {name} < {:.2} ms", seconds * 1e3))
    }
}

/// Print Prometheus metrics, or serve them with a status page
#[derive(clap::Args)]
#[command(after_help = examples(&["quorate metrics db", "quorate metrics db --listen 127.0.0.1:9187"]))]
pub struct MetricsArguments {
    #[arg(help = VOLUME)]
    volume: VolumePath,
    /// Serve /metrics and /status over HTTP at this address, such as 127.0.0.1:9187. There is no authentication
    #[arg(long, value_name = "ADDRESS")]
    listen: Option<SocketAddr>,
}

pub fn run(ctx: &Context, arguments: &MetricsArguments) -> Result<(), CliError> {
    let MetricsArguments { volume: ref path, listen } = *arguments;
    let mut meter = Meter::new(ctx, path);
    let first = meter.read_first()?;
    let Some(address) = listen else {
        ctx.print_lines(first.facts(), first.metrics.to_string().lines())?;
        return first.unreadable().map_or(Ok(()), Err);
    };
    first.unreadable().into_iter().for_each(|e| warn(e.message));
    let listener = self::listen(address)?;
    let address = listener.local_addr().map_err(CliError::new)?;
    let sampler = Sampler::start(ctx, path, None, |_| ())?;
    ctx.print(json!({ "listening": address.to_string() }), format_args!("serving http://{address}/metrics"))?;
    http::serve(&listener, None, |resource| match resource {
        Resource::Metrics => Some(meter.read_anew().metrics.to_string()),
        Resource::StatusPage => {
            Some(status_page::render(path, &meter.read_anew(), sampler.charts(), html::Html::default()))
        }
        // Only `serve` has endpoints.
        Resource::Primary | Resource::Replica => None,
    });
    Ok(())
}

/// A listener for [`http::serve`].
pub fn listen(address: SocketAddr) -> Result<TcpListener, CliError> {
    let bound = TcpListener::bind(address).and_then(|listener| listener.set_nonblocking(true).map(|()| listener));
    let listener =
        bound.map_err(|e| CliError::new(format!("cannot listen at {address}: {e}; choose another address")))?;
    if !address.ip().to_canonical().is_loopback() {
        warn(format!(
            "the status page has no password: anyone who can reach {address} can see paths, ports and bucket names"
        ));
    }
    Ok(listener)
}
