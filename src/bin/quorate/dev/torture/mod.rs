//! The command `torture`: real processes on real disks, a seeded schedule of faults and operations, and three laws.
//!
//! `plan` draws a round from a seed. `round` plays it: `processes` keeps its processes running, `faults` harms them and
//! their `directories`, and `operations` runs the operator's commands. `clients` call the `node`s and keep the `ledger`. `read_lists`
//! and `linearizability` check the first law, and `settle` the other two. With `--cluster` the processes and the clients are those
//! of `cluster`. `family` keeps named forks beside the volume.

mod chart;
mod clients;
mod cluster;
mod directories;
mod family;
mod faults;
mod headway;
#[allow(dead_code, reason = "only the integration tests tell the kinds of calls apart")]
mod hung_calls;
pub mod hung_disk;
mod ledger;
mod linearizability;
mod lists;
mod mount_client;
mod mount_list;
pub mod node;
mod operations;
mod plan;
mod processes;
mod read_lists;
mod round;
mod settle;
mod short_runs;
mod sql_writers;
mod stock;
mod wire;

use crate::cli_error::{CliError, at_path};
use crate::context::Context;
use crate::dev::temporary_directories::remove_tree;
use crate::help::examples;
use crate::input::engine::Engine;
use crate::input::parse;
use crate::input::volume_path::VolumePath;
use crate::output::render;
use crate::signals;
use chart::{LaneKind, TimeLine};
use clap::ValueEnum;
use clients::Switchboard;
use directories::TestDirectories;
use ledger::{CallCounts, CallLedger};
use parking_lot::Mutex;
use plan::{InjectedFault, Operation, Repertoire, RoundFeatures, RoundPlan, name_of};
use round::TortureRound;
use serde_json::{Map, Value, json};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, Instant};

/// The recovery point objective of the backups.
const RPO: Duration = Duration::from_secs(2);

/// Test this machine and its disks with real processes and faults
///
/// The test kills processes, removes disks, rewinds, restores and promotes. It touches only its own directories and
/// processes, and needs up to 3 GiB of disk space and 2 GiB of memory.
///
/// Clients record every call, and the test checks three laws. 1: Acknowledged commits survive, uploaded commits can be
/// restored, and all calls fit one serial order. 2: Anything reported as OK really is OK. 3: After the faults end, the
/// volume recovers, either automatically or by following the advice in a condition.
#[derive(clap::Args)]
#[command(after_help = examples(&["quorate torture /disk-a,/disk-b,/disk-c --minutes 5", "quorate torture /var/tmp --cluster postgres"]))]
pub struct TortureArguments {
    /// Where to create the test directories: one directory, or three separated by commas, on the disks to be tested
    #[arg(value_name = "DIRECTORY")]
    under: VolumePath,
    /// Keep starting new episodes for this many minutes
    #[arg(long, default_value = "10", value_parser = parse::minutes)]
    minutes: Duration,
    /// The seed of the first round. Each later round uses the next number [default: random]
    #[arg(long)]
    seed: Option<u64>,
    /// Test `serve` with this server, which must be installed
    #[arg(long, value_name = "ENGINE")]
    cluster: Option<Engine>,
    /// Choose only among these faults, separated by commas
    #[arg(long, value_enum, value_delimiter = ',')]
    faults: Option<Vec<InjectedFault>>,
    /// Choose only among these operations, separated by commas
    #[arg(long, value_enum, value_delimiter = ',')]
    operations: Option<Vec<Operation>>,
    /// Where to write the timeline chart [default: torture-SEED.svg in the first directory]
    #[arg(long, value_name = "FILE")]
    svg: Option<PathBuf>,
}

/// The law that was broken.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Breach {
    /// Acknowledged commits are there, shipped ones are restored, and histories are strictly serializable.
    Keeps = 1,
    /// Anything that is called OK, whole, shipped or up to date is so.
    Tells = 2,
    /// After the faults all becomes well, by itself or by what a condition says.
    Heals = 3,
}

impl Breach {
    fn of(self, what: impl Into<String>) -> Halt {
        Halt::Broken(self, what.into())
    }
}

/// The reason why the test ends early.
enum Halt {
    Broken(Breach, String),
    /// The test itself cannot go on.
    Error(CliError),
}

impl From<CliError> for Halt {
    fn from(error: CliError) -> Halt {
        Halt::Error(error)
    }
}

/// One call of the command.
struct TortureRun<'c> {
    ctx: &'c Context,
    /// The test's own directory on each disk.
    homes: Vec<PathBuf>,
    repertoire: Repertoire,
    begun: Instant,
    length: Duration,
    /// `length` counts from here, because on a busy machine the start of a cluster could take all of it.
    first_episode: Option<Instant>,
    time_line: TimeLine,
    counts: CallCounts,
}

/// `quorate torture`.
pub fn run(ctx: &Context, arguments: &TortureArguments) -> Result<(), CliError> {
    if !ctx.key_files.is_empty() {
        return Err(CliError::usage("the test generates its own keys: omit --key, and unset QUORATE_KEY_FILE"));
    }
    if arguments.under.0.paths().len() == 2 {
        return Err(CliError::usage("the test makes volumes in three directories: specify one directory, or three"));
    }
    let first_seed = arguments.seed.map_or_else(|| getrandom::u32().map(u64::from), Ok).map_err(CliError::new)?;
    let (repertoire, untried) = repertoire(arguments)?;
    let parents = arguments.under.0.paths().iter().map(|path| path.canonicalize().map_err(at_path(path)));
    let parents: Vec<PathBuf> = parents.collect::<Result<_, _>>()?;
    let svg = arguments.svg.clone().unwrap_or_else(|| parents[0].join(format!("torture-{first_seed}.svg")));
    // A wrong path shows now, and not at the end.
    std::fs::write(&svg, "").map_err(at_path(&svg))?;
    let mut homes: Vec<PathBuf> =
        parents.iter().map(|p| p.join(format!("quorate-torture-{}", std::process::id()))).collect();
    homes.dedup();
    homes.iter().try_for_each(|home| std::fs::create_dir(home).map_err(at_path(home)))?;
    let is_stopped = signals::stop_flag()?;
    let time_line = TimeLine::new(arguments.minutes);
    let begun = Instant::now();
    let length = arguments.minutes;
    let mut run = TortureRun {
        ctx,
        homes,
        repertoire,
        begun,
        length,
        first_episode: None,
        time_line,
        counts: CallCounts::default(),
    };
    let mut seed = first_seed;
    let mut played = run.round(seed, &is_stopped);
    while played.is_ok() && run.has_time() && !is_stopped() {
        seed = seed.wrapping_add(1);
        played = run.round(seed, &is_stopped);
    }
    let has_harmed = run.time_line.lanes.keys().any(|(kind, _)| matches!(kind, LaneKind::Fault | LaneKind::Operation));
    if played.is_ok() && !has_harmed {
        played =
            Err(CliError::new("no faults or operations were tried: increase --minutes, or allow more of them").into());
    }
    let verdict = match &played {
        Ok(()) => "OK: no law was broken".to_string(),
        Err(Halt::Broken(law, _)) => format!("NOT OK: law {} is broken", *law as u8),
        Err(Halt::Error(_)) => "NOT FINISHED".into(),
    };
    let cluster = arguments.cluster.map(|engine| format!("--cluster {} ", name_of(&engine))).unwrap_or_default();
    let picture =
        run.time_line.to_svg(&format!("quorate torture {cluster}--seed {first_seed}. {verdict}"), begun.elapsed());
    picture.and_then(|picture| std::fs::write(&svg, picture)).map_err(at_path(&svg))?;
    run.report(&verdict, &played, first_seed..=seed, &untried, &svg)?;
    let kept = format!("the logs and volumes are kept in {}", run.homes[0].display());
    match played {
        Ok(()) => run.homes.iter().try_for_each(|home| remove_tree(home)),
        Err(Halt::Error(e)) => Err(CliError::new(format!("{}; {kept}", e.message))),
        Err(Halt::Broken(law, what)) => Err(CliError::new(format!(
            "law {} is broken: {what}; {kept}, and {cluster}--seed {seed} replays this round's plan",
            law as u8
        ))),
    }
}

/// The choices of this run, and the things that it cannot try, each with its reason.
fn repertoire(arguments: &TortureArguments) -> Result<(Repertoire, Vec<String>), CliError> {
    let cluster = arguments.cluster;
    let widest = RoundFeatures::widest(cluster);
    let mut faults = choose(arguments.faults.as_deref(), |fault| fault.fits(&widest), cluster)?;
    let mut operations = choose(arguments.operations.as_deref(), |operation| operation.fits(&widest), cluster)?;
    cluster.map(cluster::prepare).transpose()?;
    let mut untried = Vec::new();
    let can_mount = match cluster {
        // In a user namespace `fusermount3` cannot mount.
        Some(_) if !rustix::process::geteuid().is_root() => Err("root".into()),
        _ => directories::own_mounts().map_err(|e| format!("root or user namespaces ({e})")),
    };
    untried.extend(can_mount.as_ref().err().map(|lack| format!("full disks, which need {lack}")));
    let fuse = if cluster.is_some() { Ok(()) } else { mount_client::check_fuse(can_mount.is_ok()) };
    untried.extend(fuse.as_ref().err().map(|lack| format!("the mount, which needs {lack}")));
    if let Some(lack) = faults.contains(&InjectedFault::DiskHangs).then(hung_disk::check).and_then(Result::err) {
        untried.push(format!("hung disks, which need seccomp ({lack})"));
        faults.retain(|fault| *fault != InjectedFault::DiskHangs);
    }
    let can_encrypt = cfg!(feature = "encrypt");
    let can_sql = cfg!(feature = "sqlite");
    untried.extend((!can_encrypt).then(|| "keys, which need the feature `encrypt`".into()));
    untried.extend((!can_sql && cluster.is_none()).then(|| "SQLite, which needs the feature `sqlite`".into()));
    operations.retain(|operation| can_encrypt || !matches!(operation, Operation::AddKey | Operation::ReplaceKey));
    if operations.contains(&Operation::MajorUpgrade) && !cluster::moving::has_newer_version() {
        untried.push("major upgrades, which need a newer PostgreSQL later in PATH".into());
        operations.retain(|operation| *operation != Operation::MajorUpgrade);
    }
    let can_mount = can_mount.is_ok();
    Ok((Repertoire { faults, operations, cluster, can_encrypt, can_sql, can_mount, can_fuse: fuse.is_ok() }, untried))
}

/// The faults or operations that were named, or else all that this kind of run has.
fn choose<T: ValueEnum>(
    named: Option<&[T]>,
    fits: impl Fn(&T) -> bool,
    cluster: Option<Engine>,
) -> Result<Vec<T>, CliError> {
    if let Some(unfit) = named.into_iter().flatten().find(|one| !fits(one)) {
        let why =
            if cluster.is_some() { "cannot be combined with --cluster: omit one of them" } else { "needs --cluster" };
        return Err(CliError::usage(format!("{} {why}", name_of(unfit))));
    }
    Ok(named.unwrap_or(T::value_variants()).iter().filter(|one| fits(one)).cloned().collect())
}

impl TortureRun<'_> {
    fn has_time(&self) -> bool {
        self.first_episode.unwrap_or(self.begun).elapsed() < self.length
    }

    fn round(&mut self, seed: u64, is_stopped: &impl Fn() -> bool) -> Result<(), Halt> {
        let RoundPlan { features, episodes } = RoundPlan::draw(seed, &self.repertoire);
        let TortureRun { ctx, begun, length, .. } = *self;
        let names = features.names();
        ctx.print(json!({ "round": seed, "features": names }), format_args!("round {seed}: {}", names.join(", ")))?;
        let roots = [0, 1, 2].map(|az| self.homes[az % self.homes.len()].join(format!("round-{seed}")));
        let directories = TestDirectories::make(roots, features.small_disks)?;
        let ledger = Mutex::new(CallLedger::new(begun));
        let board = Arc::new(Switchboard { ledger, nodes: Mutex::default(), writer: Mutex::default() });
        let round_begun = begun.elapsed();
        let goes_on = |episode: &plan::Episode| {
            if self.first_episode.is_some_and(|first| first.elapsed() >= length) || is_stopped() {
                return Ok(false);
            }
            self.first_episode.get_or_insert_with(Instant::now);
            let second = begun.elapsed().as_secs();
            let what = episode.describe();
            ctx.print(json!({ "second": second, "episode": what }), format_args!("{second:6} s  {what}")).map(|()| true)
        };
        let round = TortureRound::new(ctx, seed, features, &directories, &board, &mut self.time_line);
        let played = round.and_then(|round| round.play(&episodes, goes_on));
        // The lines refer to the board.
        board.nodes.lock().clear();
        let ledger = board.ledger.lock();
        self.counts.add(ledger.counts);
        self.time_line.add_latencies(&ledger.latencies);
        self.time_line.add(LaneKind::Round, "a new volume".into(), round_begun..begun.elapsed());
        played.and_then(|()| Ok(directories.remove()?))
    }

    fn report(
        &self,
        verdict: &str,
        played: &Result<(), Halt>,
        seeds: std::ops::RangeInclusive<u64>,
        untried: &[String],
        svg: &std::path::Path,
    ) -> Result<(), CliError> {
        let counted = |kind: LaneKind| -> Map<String, Value> {
            let lanes = self.time_line.lanes.iter().filter(|((of, _), _)| *of == kind);
            lanes.map(|((_, name), times)| (name.clone(), times.len().into())).collect()
        };
        let [faults, operations, conditions] = [LaneKind::Fault, LaneKind::Operation, LaneKind::Condition].map(counted);
        let all = self.repertoire.faults.iter().map(name_of).chain(self.repertoire.operations.iter().map(name_of));
        let not_drawn: Vec<String> =
            all.filter(|name| !faults.contains_key(name) && !operations.contains_key(name)).collect();
        let obeyed: Map<String, Value> =
            self.time_line.counts.iter().map(|(name, n)| (name.clone(), (*n).into())).collect();
        let CallCounts { commits, reads, refused, unknown } = self.counts;
        if self.ctx.json {
            let law = if let Err(Halt::Broken(law, _)) = played { Some(*law as u8) } else { None };
            let facts = json!({
                "ok": played.is_ok(), "law": law, "first_seed": seeds.start(), "last_seed": seeds.end(),
                "seconds": self.begun.elapsed().as_secs(), "commits": commits, "reads": reads, "refused": refused,
                "unknown": unknown, "faults": faults, "operations": operations, "conditions": conditions, "obeyed": obeyed,
                "not_drawn": not_drawn, "not_tried": untried, "svg": svg.display().to_string(),
            });
            return self.ctx.print(facts, "");
        }
        let listed = |counts: &Map<String, Value>| {
            counts.iter().map(|(name, count)| format!("{name} {count}")).collect::<Vec<_>>().join(", ")
        };
        let time = render::duration(Duration::from_secs(self.begun.elapsed().as_secs()));
        let lines = [
            ("rounds", format!("seeds {} to {}, in {time}", seeds.start(), seeds.end())),
            (
                "calls",
                format!("{commits} commits, {reads} reads, {refused} refused, {unknown} with an unknown outcome"),
            ),
            ("faults", listed(&faults)),
            ("operations", listed(&operations)),
            ("conditions", listed(&conditions)),
            ("remedies", listed(&obeyed)),
            ("not chosen", not_drawn.join(", ")),
            ("not tried", untried.join("; ")),
            ("timeline", svg.display().to_string()),
        ];
        self.ctx.print_text("")?;
        for (label, text) in lines.into_iter().filter(|(_, text)| !text.is_empty()) {
            self.ctx.print_text(format_args!("{label:11}{text}"))?;
        }
        self.ctx.print_text(verdict)
    }
}
