//! Runs a writer in a child process: one that the bench kills (`reopen_after_kill`, `open_journal`), or one that
//! `strace` traces (`--strace`).

use crate::journal;
use crate::peer::{BUFFERS, Kind, PAGE, SMALL, SMALL_BYTES, SMALL_KEYS, Setup};
use crate::peers;
use crate::pool::Pool;
use crate::random::Random;
use crate::shared::tied_child::TiedChild;
use crate::work::{KILL_BYTES, PUT};
use anyhow::{Context, Result, ensure};
use std::io::{BufRead, BufReader, Write};
use std::path::PathBuf;
use std::process::{Command, Stdio};
use std::time::Duration;

/// A file that does not exist. The traced process tries to open it before and after its commits, which marks them in
/// the trace.
pub const MARK: &str = "/quorate-peers-mark";

/// Arguments of the hidden subcommand `child`.
#[derive(clap::Args, Debug)]
pub struct Args {
    /// Name of the engine.
    peer: String,
    /// The engine's directories, separated by commas.
    #[arg(value_delimiter = ',')]
    dirs: Vec<PathBuf>,
    /// Make this number of small commits in one thread, then exit. Without it, write 64 MiB of pages and wait to be
    /// killed.
    #[arg(long)]
    commits: Option<u64>,
    /// Fill the write buffer in place of the pages, and wait to be killed.
    #[arg(long)]
    journal: bool,
    /// Merge the write buffer before the wait.
    #[arg(long)]
    merge: bool,
    /// Do not use io_uring, if the engine has a setting for it.
    #[arg(long)]
    no_uring: bool,
}

/// Runs the child process.
pub fn run(args: Args) -> Result<()> {
    let kind = peers::find(&args.peer)?;
    let keep_log = args.commits.is_none() && !args.journal;
    let buffers = if args.journal { journal::DEFAULT_BUFFERS } else { BUFFERS };
    let setup = Setup { buffers, keep_log, uring: !args.no_uring, ..Setup::new(&args.dirs) };
    let peer = (kind.open)(&setup)?;
    let pool = Pool::new();
    if let Some(commits) = args.commits {
        let mut random = Random::new(5);
        let _ = std::fs::File::open(MARK);
        for _ in 0..commits {
            let key = SMALL + random.below(SMALL_KEYS);
            peer.commit(key, pool.value(random.next(), SMALL_BYTES))?;
        }
        let _ = std::fs::File::open(MARK);
        return peer.close();
    }
    if args.journal {
        journal::fill(&*peer, &pool)?;
    } else {
        for put in 0..KILL_BYTES / (PUT * PAGE as u64) {
            peer.commit_batch(&pool.pages(put * PUT, PUT))?;
        }
    }
    if args.merge {
        peer.merge()?;
    }
    println!("enough");
    std::io::stdout().flush()?;
    // The bench kills this process now. If the bench itself has died, the process ends after a minute.
    std::thread::sleep(Duration::from_secs(60));
    Ok(())
}

/// Returns the arguments that start this program as a child process.
pub fn arguments(kind: &Kind, setup: &Setup) -> Vec<String> {
    let dirs: Vec<_> = setup.dirs.iter().map(|d| d.display().to_string()).collect();
    let mut all = vec!["child".to_string(), kind.name.to_string(), dirs.join(",")];
    if !setup.uring {
        all.push("--no-uring".to_string());
    }
    all
}

/// Starts a child process with further `flags`, waits until it has written everything, and kills it with SIGKILL.
pub fn write_and_kill(kind: &Kind, setup: &Setup, flags: &[&str]) -> Result<()> {
    let mut command = Command::new(std::env::current_exe()?);
    command.args(arguments(kind, setup)).args(flags).stdin(Stdio::null()).stdout(Stdio::piped());
    let mut child = TiedChild(command.spawn()?);
    let mut said = String::new();
    BufReader::new(child.0.stdout.take().context("the child process has no stdout pipe")?).read_line(&mut said)?;
    ensure!(said.trim() == "enough", "the child process ended before it had written everything; its error is above");
    Ok(())
}
