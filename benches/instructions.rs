//! `cargo bench --features fuzzing --bench instructions` counts the instructions of hot code paths with callgrind. It
//! fails if a count is more than 5 % above that in `benches/instructions.txt`; `-- --record` rewrites that file.
//! Everything runs in one thread and in memory (`quorate::fuzzing::alone`), so that every run executes the same
//! instructions. Another compiler version can give other counts.
//!
//! The test build has its own record, `benches/instructions_test_build.txt`, so that each change is checked without a
//! release build: `.ci/cargo test --all-features --bench instructions`.
#![allow(missing_docs, clippy::unwrap_used, reason = "a bench")]

mod long_log;

use long_log::{fill_one, long_log, options};
use quorate::fuzzing::alone::Alone;
use quorate::fuzzing::bench::{self, BenchAppender};
use quorate::{PageId, ReadTable, Store, Table};
use std::collections::BTreeMap;
use std::fmt::Write;
use std::hint::black_box;
use std::path::{Path, PathBuf};
use std::process::{Command, ExitCode};

const PAGE: usize = 16 << 10;
/// The comparison fails if a path's count exceeds the record by more than this fraction.
const TOLERATED: f64 = 0.05;

/// Each path's name, and the function that runs it. The function prepares the data, and passes only the code to be
/// counted to [`measured`].
const PATHS: [(&str, fn()); 10] = [
    ("encode 100 B", encode),
    ("append and publish 100 B", append),
    ("commit 100 B", commit),
    ("commit 8 pages", commit_pages),
    ("read, cached", read),
    ("look up in the table", lookup),
    ("get from a table, cached", get),
    ("scan a table, cached", scan_table),
    ("scan 16 MiB of log at an open", scan),
    ("copy 16 MiB to a blank slot", copy),
];

/// Runs the code to be counted. Callgrind counts only inside this function, which it finds by name.
#[inline(never)]
fn measured(piece: &mut dyn FnMut()) {
    piece();
    black_box(());
}

fn encode() {
    let (payload, mut out) = (vec![7; 100], vec![0; bench::encoded_len(100)]);
    measured(&mut || (0..1000).for_each(|_| bench::encode(black_box(&mut out), black_box(&payload))));
}

fn append() {
    let (payload, appender) = (vec![7; 100], BenchAppender::new());
    measured(&mut || (0..1000).for_each(|_| appender.append(black_box(&payload))));
}

/// Makes a volume with `pages` pages, which are in the page table.
fn with_pages(pages: usize, options: quorate::Options) -> (Alone, Vec<PageId>) {
    let alone = Alone::new(options);
    let (volume, _background) = alone.open();
    let ids = (0..pages).map(|_| fill_one(&volume)).collect();
    volume.close().unwrap();
    (alone, ids)
}

fn commit() {
    let (alone, _) = with_pages(0, options());
    let (volume, _background) = alone.open();
    measured(&mut || {
        for _ in 0..1000 {
            let mut mtr = volume.begin();
            mtr.patch(PageId::ROOT, 0, black_box(&[7; 100]));
            mtr.commit().unwrap().wait().unwrap();
        }
    });
}

fn commit_pages() {
    // With zeroing, a third of the count would be the stand-in for the disks.
    let (alone, ids) = with_pages(8, options().zero_ahead(false));
    let (volume, _background) = alone.open();
    let image = bytes::Bytes::from(vec![3; PAGE]);
    measured(&mut || {
        for _ in 0..100 {
            let mut mtr = volume.begin();
            for page in &ids {
                mtr.put(*page, image.clone());
            }
            mtr.commit().unwrap().wait().unwrap();
        }
    });
}

fn read() {
    let (alone, ids) = with_pages(100, options());
    let (volume, _background) = alone.open();
    ids.iter().for_each(|p| drop(volume.read(*p).unwrap()));
    measured(&mut || (0..10).for_each(|_| ids.iter().for_each(|p| drop(black_box(volume.read(*p).unwrap())))));
}

fn lookup() {
    let (alone, _) = with_pages(100, options());
    let (volume, _background) = alone.open();
    // Page 1500 does not exist, so a read visits two nodes of the page table and reads no page.
    measured(&mut || (0..1000).for_each(|_| assert!(volume.read(black_box(PageId(1500))).is_err())));
}

const TABLE: Table<&[u8], &[u8]> = Table::new("entries");

/// The key of an entry. Keys of successive numbers lie far from each other.
fn key(number: u64) -> [u8; 16] {
    u128::from(number).wrapping_mul(0x9E37_79B9_7F4A_7C15_F39C_C060_5CED_C835).to_be_bytes()
}

/// Runs the function with a table of 10,000 entries, all of them in cached leaves and none in the write buffer.
fn with_table(run: impl FnOnce(&ReadTable<&'static [u8], &'static [u8]>)) {
    let (volume, _background) = Alone::new(options()).open();
    let store = Store::over(volume).unwrap();
    let insert = |txn: &quorate::WriteTxn| {
        let mut table = txn.table(TABLE)?;
        (0..10_000).try_for_each(|number| table.insert(&key(number)[..], &[1; 100][..]))
    };
    store.update(insert).unwrap().1.wait().unwrap();
    store.wait_freed().unwrap();
    store.volume().sync().wait().unwrap();
    let table = store.read().unwrap().table(TABLE).unwrap();
    assert_eq!(table.iter().count(), 10_000);
    run(&table);
}

fn get() {
    with_table(|table| {
        measured(&mut || (0..1000).for_each(|n| assert!(table.get(black_box(&key(n)[..])).unwrap().is_some())));
    });
}

fn scan_table() {
    with_table(|table| measured(&mut || table.iter().for_each(|entry| drop(black_box(entry.unwrap())))));
}

fn scan() {
    let alone = long_log();
    measured(&mut || assert!(alone.scan() > 16 << 20));
}

fn copy() {
    let alone = long_log();
    alone.blank(5);
    let (_volume, background) = alone.open();
    measured(&mut || assert!(background.heal(100_000), "the slot was not repaired"));
}

/// Counts the instructions of the path `name`, in a process of its own.
fn count(name: &str) -> Result<u64, String> {
    let own = std::env::current_exe().map_err(|e| e.to_string())?;
    let mut valgrind = Command::new("valgrind");
    // Callgrind counts `rep movsb` as one instruction for each byte, which would hide all other costs.
    let no_rep = "glibc.cpu.x86_rep_movsb_threshold=0x40000000:glibc.cpu.x86_rep_stosb_threshold=0x40000000";
    valgrind.env("GLIBC_TUNABLES", no_rep);
    let dir = tempfile::tempdir().map_err(|e| e.to_string())?;
    valgrind.current_dir(&dir).args(["--tool=callgrind", "--callgrind-out-file=counts"]);
    // The second dump has the counts of the measured call. Callgrind 3.19 confuses patterns, so all names are complete.
    valgrind.args(
        ["dump-before", "toggle-collect", "dump-after"].map(|option| format!("--{option}=instructions::measured")),
    );
    // The slots in memory stand for disks, so counting pauses while they read and write.
    let slot = "<quorate::engine::disk::memory_files::MemoryFiles as quorate::engine::disk::SlotDir>";
    valgrind.args(["read", "write_at"].map(|call| format!("--toggle-collect={slot}::{call}")));
    let output = valgrind.arg(own).args(["--path", name]).output();
    let output = output.map_err(|e| format!("cannot run valgrind ({e}): install it, as `.ci/run` does"))?;
    let told = String::from_utf8_lossy(&output.stderr);
    let dump = std::fs::read_to_string(dir.path().join("counts.2")).map_err(|e| format!("{name}: {e}: {told}"))?;
    let counted = dump.lines().find_map(|line| line.strip_prefix("totals: ")?.parse().ok());
    match counted {
        Some(counted) if output.status.success() && counted > 0 => Ok(counted),
        _ => Err(format!("{name}: callgrind reported no count: {told}")),
    }
}

/// The file with this build's counts, and the command that runs the comparison.
const BUILD: (&str, &str) = if cfg!(debug_assertions) {
    ("benches/instructions_test_build.txt", ".ci/cargo test --all-features --bench instructions")
} else {
    ("benches/instructions.txt", "cargo bench --features fuzzing --bench instructions")
};

fn record() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join(BUILD.0)
}

fn recorded() -> BTreeMap<String, u64> {
    let text = std::fs::read_to_string(record()).unwrap_or_default();
    let lines = text.lines().filter_map(|l| l.split_once('\t'));
    lines.filter_map(|(n, name)| Some((name.to_string(), n.parse().ok()?))).collect()
}

fn compare(record_anew: bool) -> Result<(), String> {
    let (before, mut anew, mut wrong) = (recorded(), String::new(), String::new());
    for (name, _) in PATHS {
        let now = count(name)?;
        let _ = writeln!(anew, "{now}\t{name}");
        let change = before.get(name).map(|before| now as f64 / *before as f64 - 1.0);
        let told = change.map_or("not recorded".into(), |c| format!("{:+.2} %", 100.0 * c));
        println!("{now:>12}  {told:>12}  {name}");
        match change {
            Some(change) if change <= TOLERATED => (),
            _ => {
                let _ = writeln!(wrong, "{name}: {now} instructions, {told}");
            }
        }
    }
    if record_anew {
        return std::fs::write(record(), anew).map_err(|e| e.to_string());
    }
    let advice = format!("to accept the new counts: {} -- --record", BUILD.1);
    if wrong.is_empty() { Ok(()) } else { Err(format!("{wrong}{advice}")) }
}

fn main() -> ExitCode {
    let args: Vec<String> = std::env::args().skip(1).filter(|a| a != "--bench").collect();
    let result = match args.iter().map(String::as_str).collect::<Vec<_>>()[..] {
        [] => compare(false),
        ["--record"] => compare(true),
        ["--path", name] => {
            let path = PATHS.iter().find(|(n, _)| *n == name);
            path.map(|(_, run)| run()).ok_or(format!("unknown path {name:?}"))
        }
        _ => Err("usage: instructions [--record | --path NAME]".into()),
    };
    match result {
        Ok(()) => ExitCode::SUCCESS,
        Err(e) => {
            eprintln!("{e}");
            ExitCode::FAILURE
        }
    }
}
