//! Large transactions in quorate and redb, each with its default options: `large-transactions DIRECTORY [SCALE]`.
//!
//! Each step runs in a process of its own, which reports its peak memory. The time ends when the commit is durable.
//! `settled` adds the time until quorate has merged its sorted runs and freed their pages, which redb has no part of.

use anyhow::{Context, Result, bail, ensure};
use quorate::{Options, Store, Table};
use redb::{Database, ReadableDatabase, ReadableTableMetadata, TableDefinition};
use std::path::Path;
use std::process::Command;
use std::time::Instant;

const OURS: Table<&[u8], &[u8]> = Table::new("rows");
const THEIRS: TableDefinition<&[u8], &[u8]> = TableDefinition::new("rows");

/// The name of each step, and of the database that it changes.
const STEPS: [(&str, &str); 4] = [("insert", "random"), ("remove", "random"), ("fill", "rows"), ("update", "rows")];

type Change = (Vec<u8>, Option<Vec<u8>>);

/// Bytes that depend only on `seed`, and cannot be compressed.
fn noise(seed: u64, len: usize) -> Vec<u8> {
    let word = |at: u64| {
        let x = (seed << 8 | at).wrapping_mul(0x9E37_79B9_7F4A_7C15);
        let x = (x ^ x >> 30).wrapping_mul(0xBF58_476D_1CE4_E5B9);
        (x ^ x >> 27).to_le_bytes()
    };
    let mut bytes = Vec::with_capacity(len + 8);
    (0..len.div_ceil(8) as u64).for_each(|at| bytes.extend_from_slice(&word(at)));
    bytes.truncate(len);
    bytes
}

/// The changes of a step, and the number of entries after it.
fn changes(step: &str, scale: f64) -> Result<(Box<dyn Iterator<Item = Change>>, u64)> {
    let [random, rows] = [5e6, 3e6].map(|count| (count * scale) as u64);
    let row = |n: u64, version: u64| (n.to_be_bytes().to_vec(), Some(noise(2 * n + version, 100)));
    Ok(match step {
        "insert" => (Box::new((0..random).map(|n| (noise(2 * n, 24), Some(noise(2 * n + 1, 150))))), random),
        "remove" => (Box::new((0..random / 2).map(|n| (noise(2 * n, 24), None))), random - random / 2),
        "fill" => (Box::new((0..rows).map(move |n| row(n, 0))), rows),
        "update" => (Box::new((0..50_000).map(move |n| row(n * 7919 % 50_000 * (rows / 50_000), 1))), rows),
        _ => bail!("there is no step {step}"),
    })
}

fn peak_megabytes() -> Result<f64> {
    let status = std::fs::read_to_string("/proc/self/status")?;
    let line = status.lines().find_map(|line| line.strip_prefix("VmHWM:")).context("no peak memory")?;
    Ok(line.trim().trim_end_matches(" kB").parse::<f64>()? * 1024.0 / 1e6)
}

/// Runs one step, and prints its seconds, its seconds until settled, and its peak memory.
fn run(engine: &str, at: &Path, step: &str, scale: f64) -> Result<()> {
    let (changes, expected) = changes(step, scale)?;
    let (took, settled, len);
    if engine == "quorate" {
        let store = Store::open_or_create(at, &Options::default())?;
        let begun = Instant::now();
        let txn = store.write()?;
        let mut table = txn.table(OURS)?;
        for (key, value) in changes {
            match value {
                Some(value) => table.insert(key, value)?,
                None => table.remove(key)?,
            }
        }
        txn.commit()?.wait()?;
        took = begun.elapsed();
        store.wait_freed()?;
        settled = begun.elapsed();
        len = store.read()?.table(OURS)?.len()?;
        store.close()?;
    } else {
        let database = Database::create(at)?;
        let begun = Instant::now();
        let txn = database.begin_write()?;
        let mut table = txn.open_table(THEIRS)?;
        for (key, value) in changes {
            match value {
                Some(value) => drop(table.insert(&key[..], &value[..])?),
                None => drop(table.remove(&key[..])?),
            }
        }
        drop(table);
        txn.commit()?;
        (took, settled) = (begun.elapsed(), begun.elapsed());
        len = database.begin_read()?.open_table(THEIRS)?.len()?;
    }
    ensure!(len == expected, "{engine} has {len} entries after {step}, and not {expected}");
    println!("{} {} {}", took.as_secs_f64(), settled.as_secs_f64(), peak_megabytes()?);
    Ok(())
}

fn main() -> Result<()> {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    let (top, scale) = match &arguments[..] {
        [engine, at, step, scale] => return run(engine, Path::new(at), step, scale.parse()?),
        [top] => (Path::new(top), "1"),
        [top, scale] => (Path::new(top), &scale[..]),
        _ => bail!("usage: large-transactions DIRECTORY [SCALE]"),
    };
    std::fs::create_dir(top).with_context(|| format!("{} must be new", top.display()))?;
    println!("step     quorate s  settled s  redb s  ratio  quorate MB  redb MB");
    for (step, database) in STEPS {
        let measure = |engine: &str| -> Result<Vec<f64>> {
            rustix::fs::sync();
            let mut child = Command::new(std::env::current_exe()?);
            let output =
                child.arg(engine).arg(top.join(format!("{engine}-{database}"))).args([step, scale]).output()?;
            ensure!(output.status.success(), "{engine} has failed: {}", String::from_utf8_lossy(&output.stderr));
            String::from_utf8(output.stdout)?.split_whitespace().map(|figure| Ok(figure.parse()?)).collect()
        };
        let (ours, theirs) = (measure("quorate")?, measure("redb")?);
        let ratio = ours[0] / theirs[0];
        println!(
            "{step:8} {:9.2} {:10.2} {:7.2} {ratio:6.2} {:11.0} {:8.0}",
            ours[0], ours[1], theirs[0], ours[2], theirs[2]
        );
    }
    Ok(std::fs::remove_dir_all(top)?)
}
