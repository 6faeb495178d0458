//! Runs one workload on one engine in slices, for `benches/library.py`.
//!
//! Each line of standard input is a JSON list with a request, and gets one line of JSON as its answer.

use crate::peer::Setup;
use crate::pool::Pool;
use crate::workload::{Session, Workload};
use crate::{about, peers, place};
use anyhow::{Context, Result, bail};
use serde_json::{Value, json};
use std::path::PathBuf;
use std::time::Duration;

#[derive(clap::Args, Debug)]
pub struct Args {
    engine: String,
    workload: Workload,
    /// The number of entries with which the table begins.
    entries: u64,
    /// Three directories for quorate, and one for the other engines.
    #[arg(required = true)]
    dirs: Vec<PathBuf>,
    #[arg(long)]
    small_blocks: bool,
}

pub fn run(args: &Args) -> Result<()> {
    let kind = peers::find(&args.engine)?;
    let place = place::Place::make(&args.dirs, "data")?;
    let setup = Setup { is_tuned: true, small_blocks: args.small_blocks, ..Setup::new(&place.dirs) };
    let pool = Pool::new();
    let open = || Session::open(kind, &setup, &pool, args.workload, args.entries);
    let mut session = open()?;
    for line in std::io::stdin().lines() {
        let request: Vec<Value> = serde_json::from_str(&line?)?;
        let answer = match request.first().and_then(Value::as_str) {
            Some("version") => about::versions(&[kind.name])[kind.name].clone(),
            Some("facts") => session.peer.facts(),
            Some("age") => {
                let bytes = request.get(1).and_then(Value::as_u64).context("`age` takes a number of bytes")?;
                session.age(bytes)?;
                Value::Null
            }
            Some("run") => {
                let seconds = request.get(1).and_then(Value::as_f64).context("`run` takes a number of seconds")?;
                let (count, histogram) = session.run(Duration::try_from_secs_f64(seconds)?)?;
                json!({ "count": count, "histogram": histogram })
            }
            Some("check") => json!(session.check()?),
            Some("start over") => {
                session.peer.close()?;
                let bytes = place.bytes()?;
                place.empty()?;
                session = open()?;
                json!(bytes)
            }
            _ => bail!("unknown request {request:?}"),
        };
        println!("{answer}");
    }
    Ok(())
}
