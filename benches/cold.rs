//! Cold log in fragments beside full copies: the space that it takes, or its speed. Prints a line of JSON for each figure.
//!
//! ```text
//! cargo bench --bench cold -- space DIR [--mb=1500] [--rows=10000000]
//! cargo bench --bench cold -- speed DIR [--mb=512] [--rounds=3]
//! ```
#![allow(clippy::unwrap_used, missing_docs, reason = "a benchmark that fails shows the line")]

mod common;

use common::statistics::quantile;
use common::{PAGE, add_pages, flags, microseconds, patch};
use quorate::{Cold, Options, PageId, Store, Table, Volume};
use serde_json::json;
use std::fs;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::path::Path;
use std::time::{Duration, Instant};

const FORMS: [Cold; 3] = [Cold::Off, Cold::TwoPlusFour, Cold::ThreePlusThree];
const MOST: Duration = Duration::from_secs(3600);
const READS: u64 = 6000;
/// Commits are timed in turns of this length, with coding and without. Coding pauses for up to a second after a stripe.
const TURN: Duration = Duration::from_millis(2400);

fn tell(what: &str, form: Cold, value: f64) {
    println!("{}", json!({ "what": what, "form": form.to_string(), "value": value }));
}

fn scrambled(value: impl Hash) -> u64 {
    let mut hasher = DefaultHasher::new();
    value.hash(&mut hasher);
    hasher.finish()
}

/// Makes a closed volume of pages that have no zeros, with its log in this form.
fn create(at: &Path, form: Cold, pages: u64) {
    let volume = Volume::create(at, &Options::default().cold(form)).unwrap();
    for _ in 0..pages / 256 {
        add_pages(&volume, 256, |page| (scrambled(page.0) | 0x0101_0101_0101_0101).to_le_bytes().repeat(PAGE / 8));
    }
    assert!(volume.wait_cold(MOST).unwrap());
    volume.close().unwrap();
}

fn order(key: u64) -> String {
    let [id, customer, time, state, cents] = [0, 1, 2, 3, 4].map(|field| scrambled((key, field)));
    let state = ["open", "paid", "shipped", "returned"][state as usize % 4];
    let time = 1_700_000_000 + time % (1 << 25);
    json!({ "id": format!("{id:016x}"), "customer": customer % (1 << 24), "time": time, "state": state,
        "cents": cents % 100_000 })
    .to_string()
}

fn space(dir: &Path, pages: u64) {
    const ORDERS: Table<u64, String> = Table::new("orders");
    let health = |at: &Path| Volume::open_read_only(at, &Options::default()).unwrap().health();
    for form in FORMS {
        let at = tempfile::tempdir_in(dir).unwrap();
        let store = Store::create(at.path(), &Options::default().cold(form)).unwrap();
        let mut bytes = 0;
        let rows = (0..flags::number("rows", 10_000_000)).map(|key| (key, order(key)));
        store.load(ORDERS, rows.inspect(|(_, row)| bytes += 8 + row.len())).unwrap().wait().unwrap();
        assert!(store.volume().wait_cold(MOST).unwrap());
        store.close().unwrap();
        tell("rows", form, health(at.path()).device_bytes as f64 / bytes as f64);
    }
    // Six copies of a large log would need twice the disk.
    for form in &FORMS[1..] {
        let at = tempfile::tempdir_in(dir).unwrap();
        create(at.path(), *form, pages);
        let closed = health(at.path());
        tell("log", *form, closed.device_bytes as f64 / closed.vdl.0 as f64);
    }
}

/// The processor time of this process, in seconds.
fn processor_time() -> f64 {
    let stat = fs::read_to_string("/proc/self/stat").unwrap();
    let fields = stat.rsplit_once(") ").unwrap().1.split(' ');
    fields.skip(11).take(2).map(|ticks| ticks.parse::<f64>().unwrap() / 100.0).sum()
}

/// The most memory that this process has had since the last call, in MiB.
fn peak_memory() -> f64 {
    let status = fs::read_to_string("/proc/self/status").unwrap();
    fs::write("/proc/self/clear_refs", "5").unwrap();
    status.split_once("VmHWM:").unwrap().1.split_whitespace().next().unwrap().parse::<f64>().unwrap() / 1024.0
}

fn code_alone(at: &Path, form: Cold) {
    let volume = Volume::open(at, &Options::default()).unwrap();
    assert!(volume.wait_repaired(MOST));
    let mib = (volume.health().vdl.0 >> 20) as f64;
    peak_memory();
    let memory = peak_memory();
    let time = processor_time();
    volume.set_cold(form).unwrap();
    tell("coding", form, mib * 1e6 / microseconds(|| assert!(volume.wait_cold(MOST).unwrap())));
    tell("processor", form, (processor_time() - time) * 1024.0 / mib);
    tell("memory", form, peak_memory() - memory);
    volume.close().unwrap();
}

/// The times of the commits that `threads` clients make in one turn.
fn commits(volume: &Volume, threads: u64) -> Vec<f64> {
    let begun = Instant::now();
    let client = |page: u64| {
        let commit = || patch(volume, PageId(page), &[7; 100]).unwrap();
        std::iter::from_fn(|| (begun.elapsed() < TURN).then(|| microseconds(commit))).collect::<Vec<_>>()
    };
    std::thread::scope(|scope| {
        let clients: Vec<_> = (1..=threads).map(|page| scope.spawn(move || client(page))).collect();
        clients.into_iter().flat_map(|client| client.join().unwrap()).collect()
    })
}

fn code_beside_commits(at: &Path, form: Cold) {
    let volume = Volume::open(at, &Options::default()).unwrap();
    assert!(volume.wait_repaired(MOST));
    volume.pause_repair(true);
    volume.set_cold(form).unwrap();
    for threads in [1, 16] {
        commits(&volume, threads);
        let before = volume.health().cold.fragment_bytes;
        let mut times = [Vec::new(), Vec::new()];
        let turns = 3;
        for turn in 0..2 * turns {
            volume.pause_repair(turn % 2 == 1);
            times[turn % 2].extend(commits(&volume, threads));
        }
        let [beside, without] = times.map(|times| quantile(times, 0.99));
        tell(&format!("p99 of {threads}"), form, beside / without);
        let mib = ((volume.health().cold.fragment_bytes - before) / form.cost()) >> 20;
        tell(&format!("coding beside {threads}"), form, mib as f64 / (TURN * turns as u32).as_secs_f64());
    }
    volume.close().unwrap();
}

/// The volumes take short turns, so that a noisy machine slows all alike.
fn read_in_turns(what: &str, volumes: [&Path; 3], pages: u64, first: u64) {
    let views = volumes.map(|at| Volume::open_read_only(at, &Options::default()).unwrap().view());
    let mut times = FORMS.map(|_| Vec::new());
    for n in first..first + 2 * READS.min(pages / 4) {
        for side in [0, 1, 2].map(|side| (side + n as usize) % 3) {
            times[side].push(microseconds(|| views[side].read(PageId(1 + n * 7919 % pages)).unwrap()));
        }
    }
    for (form, mut times) in FORMS.into_iter().zip(times) {
        // A virtual disk is slow at first where it was just written.
        times.drain(..times.len() / 2);
        for (name, part) in [("p50", 0.5), ("p90", 0.9)] {
            tell(&format!("{what}, {name}"), form, quantile(times.iter().copied(), part));
        }
    }
}

fn speed(dir: &Path, pages: u64) {
    let dirs = FORMS.map(|_| tempfile::tempdir_in(dir).unwrap());
    let volumes = dirs.each_ref().map(|dir| dir.path());
    for (at, form) in volumes.into_iter().zip(FORMS) {
        create(at, Cold::Off, pages);
        if form != Cold::Off {
            code_alone(at, form);
        }
    }
    read_in_turns("read", volumes, pages, 0);
    volumes.iter().for_each(|at| fs::remove_dir_all(at.join("az-1")).unwrap());
    rustix::fs::sync();
    read_in_turns("read around a disk", volumes, pages, pages / 2);
    for (at, form) in volumes.into_iter().zip(FORMS) {
        fs::create_dir(at.join("az-1")).unwrap();
        let begun = Instant::now();
        let volume = Volume::open(at, &Options::default()).unwrap();
        assert!(volume.wait_repaired(MOST));
        tell("fill", form, (pages as usize * PAGE) as f64 / f64::from(1 << 20) / begun.elapsed().as_secs_f64());
        volume.close().unwrap();
    }
    drop(dirs);
    for form in &FORMS[1..] {
        let at = tempfile::tempdir_in(dir).unwrap();
        create(at.path(), Cold::Off, pages);
        code_beside_commits(at.path(), *form);
    }
}

fn main() {
    let words = flags::words();
    let dir = Path::new(words.get(1).map_or(env!("CARGO_TARGET_TMPDIR"), String::as_str));
    let pages = |mb: u64| (flags::number("mb", mb) * 1_000_000 / PAGE as u64).next_multiple_of(256);
    match words.first().map(String::as_str) {
        Some("space") => space(dir, pages(1500)),
        _ => (0..flags::number("rounds", 3)).for_each(|_| speed(dir, pages(512))),
    }
}
