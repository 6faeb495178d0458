//! Times the calls of tables and files beside the best of redb, fjall and RocksDB: `breadth --at DIRECTORY`.
//!
//! Each suite runs in a process of its own for each engine, so that no engine inherits another's heap or threads.

mod engine;
mod engines;
mod files;
#[path = "../../random.rs"]
#[allow(dead_code, reason = "`quorate-peers` uses the rest")]
mod random;
mod report;
mod suites;
mod timing;

use anyhow::{Context, Result, ensure};
use clap::Parser;
use engine::Memory;
use report::Results;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::Duration;
use timing::Run;

/// Prints a table of each call's time in microseconds, and of its ratio to the best peer's.
#[derive(Parser)]
struct Arguments {
    /// A directory on the disk to measure
    #[arg(long)]
    at: PathBuf,
    /// The suites to run; all by default
    #[arg(long, value_delimiter = ',', value_parser = suites::ALL.map(|suite| suite.0))]
    only: Vec<String>,
    /// The engines to run; all by default
    #[arg(long, value_delimiter = ',', value_parser = engines::ALL.iter().map(|engine| engine.0).collect::<Vec<_>>())]
    engines: Vec<String>,
    /// The settings of the engines
    #[arg(long, value_delimiter = ',', default_value = "defaults,equal")]
    memory: Vec<Memory>,
    /// The table shows the median of this many rounds
    #[arg(long, default_value_t = 3)]
    rounds: u32,
    /// A factor for the numbers of entries
    #[arg(long, default_value_t = 1.0)]
    scale: f64,
    /// Another build of this program, whose quorate gets a column of its own
    #[arg(long)]
    before: Option<PathBuf>,
    /// Runs the first suite on the first engine in this process, and prints the times unformatted
    #[arg(long)]
    here: bool,
}

fn main() -> Result<()> {
    let arguments = Arguments::parse();
    let chosen = |names: &[String], name: &str| names.is_empty() || names.iter().any(|chosen| chosen == name);
    let mut suites = suites::ALL.into_iter().filter(|suite| chosen(&arguments.only, suite.0));
    let engines = Vec::from_iter(engines::ALL.iter().filter(|engine| chosen(&arguments.engines, engine.0)));
    if arguments.here {
        let (_, suite) = suites.next().context("no suite is chosen")?;
        return Run::in_new_directory(&arguments.at, engines[0], arguments.memory[0], arguments.scale, suite);
    }
    let own = std::env::current_exe()?;
    let mut sides = Vec::from_iter(engines.iter().map(|engine| (engine.0, engine.0, &own)));
    sides.extend(arguments.before.iter().map(|program| (report::BEFORE, report::OURS, program)));
    let mut results = Results::default();
    for (suite, _) in suites {
        for round in 1..=arguments.rounds {
            eprintln!("{suite}: round {round}");
            for (memory, (side, engine, program)) in
                arguments.memory.iter().flat_map(|m| sides.iter().map(move |s| (*m, s)))
            {
                for line in times_of(program, &arguments, suite, engine, memory)?.lines() {
                    results.add(suite, memory, side, line)?;
                }
            }
        }
    }
    print!("{}", results.table(&arguments.memory, arguments.before.is_some()));
    Ok(())
}

/// The longest that one suite may take on one engine.
const SUITE_MAX: Duration = Duration::from_secs(1800);

fn times_of(program: &Path, arguments: &Arguments, suite: &str, engine: &str, memory: Memory) -> Result<String> {
    let mut command = Command::new("timeout");
    command.arg(SUITE_MAX.as_secs().to_string()).arg(program).arg("--at").arg(&arguments.at);
    command.args(["--here", "--only", suite, "--engines", engine, "--memory", memory.name()]);
    let output = command.arg(format!("--scale={}", arguments.scale)).stderr(Stdio::inherit()).output()?;
    ensure!(output.status.success(), "the suite {suite} failed on {engine}: {}", output.status);
    Ok(String::from_utf8(output.stdout)?)
}
