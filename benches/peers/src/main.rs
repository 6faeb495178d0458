//! Compares quorate with other embedded engines: every engine runs the same durable workloads, in turns, on the same
//! disks. README.md describes the workloads and how to read the results.

mod about;
mod child;
mod group;
mod journal;
mod peer;
mod peers;
mod place;
mod pool;
mod random;
mod report;
mod serve;
mod shared;
mod sustained;
mod trace;
mod work;
mod workload;
mod ycsb;

use anyhow::{Context, Result, ensure};
use clap::{Parser, Subcommand};
use serde_json::json;
use std::path::{Path, PathBuf};
use std::time::Duration;

#[derive(Parser, Debug)]
#[command(about = "Compare quorate with other embedded engines: the same durable workloads on the same disks")]
struct Cli {
    /// Directories in which the engines keep their files: one, or three separated by commas, best on three disks.
    #[arg(long, value_delimiter = ',', required = true)]
    at: Vec<PathBuf>,
    /// Number of rounds; each round runs every engine. Use at least 5 for results that you publish.
    #[arg(long, default_value_t = 5)]
    rounds: u64,
    /// Duration of each measurement in seconds.
    #[arg(long, default_value_t = 1.0)]
    seconds: f64,
    /// MiB of pages that `batch_load` writes and `read_cold` reads.
    #[arg(long, default_value_t = 128)]
    data_mib: u64,
    /// Number of entries in the tables that are loaded, scanned, and read by `get_hot` and `get_cold`.
    #[arg(long, default_value_t = 10_000_000)]
    entries: u64,
    /// Seconds that engines with work in the background get before the disk space of a loaded table is measured.
    #[arg(long, default_value_t = 60)]
    settle: u64,
    /// Duration of each sustained run in seconds. Its first quarter is left out.
    #[arg(long, default_value_t = 60.0)]
    sustained_seconds: f64,
    /// Number of entries with which the table of `sustained_large` begins. The cache gets a tenth of their leaves' size.
    #[arg(long, default_value_t = 2_000_000)]
    sustained_entries: u64,
    /// Run only these workloads, separated by commas: commit_1, commit_16, commit_16_grouped, pipelined_64,
    /// transactions, put_8_pages, batch_load, read_hot, read_cold, mixed_90_10, reopen_after_kill, open_journal,
    /// read_at, load, scan, get_hot, get_cold, scale. These run only if they are named: sustained_16, sustained_64,
    /// sustained_cached, sustained_large.
    #[arg(long, value_delimiter = ',')]
    only: Vec<String>,
    /// Run only these engines, separated by commas.
    #[arg(long, value_delimiter = ',')]
    peers: Vec<String>,
    /// Measure nothing; count the sync calls of commits with `strace`, and fail if an engine makes fewer than one a
    /// commit.
    #[arg(long)]
    strace: bool,
    /// Write all results to this file, as JSON.
    #[arg(long)]
    json: Option<PathBuf>,
    /// Write the table of results to this file, as Markdown, instead of to stdout.
    #[arg(long)]
    markdown: Option<PathBuf>,
}

#[derive(Parser, Debug)]
struct ChildCli {
    #[command(subcommand)]
    command: ChildCommand,
}

#[derive(Subcommand, Debug)]
enum ChildCommand {
    Child(child::Args),
    Serve(serve::Args),
}

fn main() -> Result<()> {
    // The hidden subcommands have their own parser, because they take none of the bench's options.
    if matches!(std::env::args().nth(1).as_deref(), Some("child" | "serve")) {
        return match ChildCli::parse().command {
            ChildCommand::Child(args) => child::run(args),
            ChildCommand::Serve(args) => serve::run(&args),
        };
    }
    let cli = Cli::parse();
    ensure!(matches!(cli.at.len(), 1 | 3), "--at takes one directory or three");
    for only in &cli.only {
        ensure!(work::METRICS.iter().any(|m| m.work == only), "unknown workload {only:?}: --help lists them");
    }
    let kinds: Vec<_> = match cli.peers.as_slice() {
        [] => peers::ALL.iter().collect(),
        names => names.iter().map(|n| peers::find(n)).collect::<Result<_>>()?,
    };
    // quorate and the floor need three directories. If only one is given, all three lie in it, on one disk.
    let dirs = match cli.at.as_slice() {
        [one] => (0..3).map(|az| one.join(format!("az-{az}"))).collect(),
        more => more.to_vec(),
    };
    for dir in &dirs {
        std::fs::create_dir_all(dir).with_context(|| dir.display().to_string())?;
    }
    if cli.strace {
        let text = trace::run(&kinds, &dirs)?;
        return cli.markdown.map_or(Ok(()), |path| write(&path, &text));
    }
    measure(&cli, &kinds, &dirs)
}

fn measure(cli: &Cli, kinds: &[&'static peer::Kind], dirs: &[PathBuf]) -> Result<()> {
    let names: Vec<_> = kinds.iter().map(|k| k.name).collect();
    let mut about = about::about(dirs, &names);
    let plan = work::Plan {
        time: Duration::from_secs_f64(cli.seconds),
        data: cli.data_mib << 20,
        entries: cli.entries,
        settle: Duration::from_secs(cli.settle),
        sustained_time: Duration::from_secs_f64(cli.sustained_seconds),
        sustained_entries: cli.sustained_entries,
        dirs: dirs.to_vec(),
        only: cli.only.clone(),
    };
    let pool = pool::Pool::new();
    let mut report = report::Report::new(kinds);
    for round in 0..cli.rounds {
        for (i, kind) in kinds.iter().enumerate() {
            eprintln!("round {} of {}: {}", round + 1, cli.rounds, kind.name);
            let mut told = Vec::new();
            let mut tell = |work: &str, what: &str, value: f64| told.push((work.to_string(), what.to_string(), value));
            let ended = work::round(kind, &plan, &pool, round + 1, &mut tell);
            told.iter().for_each(|(work, what, value)| report.add(i, work, what, *value));
            if let Err(e) = ended {
                eprintln!("{}: {e:#}", kind.name);
                report.failures.push(format!("round {}: {}: {e:#}", round + 1, kind.name));
            }
        }
        // The results are saved after each round, so that an interrupted run keeps its finished rounds.
        about["rounds"] = json!(round + 1);
        about["seconds"] = json!(cli.seconds);
        about["data_mib"] = json!(cli.data_mib);
        about["entries"] = json!(cli.entries);
        about["settle"] = json!(cli.settle);
        about["sustained_seconds"] = json!(cli.sustained_seconds);
        about["sustained_entries"] = json!(cli.sustained_entries);
        about["load_average_at_end"] = json!(about::load());
        save(cli, &report, &about)?;
    }
    if cli.markdown.is_none() {
        print!("{}", report.markdown());
    }
    ensure!(report.failures.is_empty(), "{} failures; their errors are above", report.failures.len());
    Ok(())
}

fn save(cli: &Cli, report: &report::Report, about: &serde_json::Value) -> Result<()> {
    if let Some(path) = &cli.json {
        write(path, &(serde_json::to_string_pretty(&report.json(about))? + "\n"))?;
    }
    if let Some(path) = &cli.markdown {
        write(path, &report.markdown())?;
    }
    Ok(())
}

fn write(path: &Path, text: &str) -> Result<()> {
    std::fs::write(path, text).with_context(|| path.display().to_string())
}
