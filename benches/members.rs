//! Members in processes of their own: the time until a commit can be read, their cost, fail-overs and hand-overs.
//!
//! ```text
//! cargo bench --bench members -- DIR [FROZEN] [--pause=15] [--rounds=9]
//! ```
//!
//! FROZEN is the mount point of a file system that takes the third AZ, and is frozen for two rows. That needs root.
//! `--pause` is the idle time before a first commit, in seconds. Each result is a line of JSON.
#![allow(clippy::unwrap_used, missing_docs, reason = "a benchmark that fails shows the line")]

mod common;

use common::statistics::{median, quantile};
use common::tied_child::TiedChild;
use common::{flags, microseconds, patch};
use quorate::{Lsn, Options, PageId, Placement, Store, Table, Volume, WriteError};
use serde_json::json;
use std::io::{BufRead, BufReader};
use std::path::PathBuf;
use std::process::{ChildStdout, Command, Stdio};
use std::time::{Duration, SystemTime};

const MOST: Duration = Duration::from_secs(60);
const COMMITS: usize = 1000;
const PAUSE: Duration = Duration::from_millis(300);
const TABLE: Table<u128, &[u8]> = Table::new("entries");
/// With values of 100 bytes they fill 97 % of a journal of the default size.
const FULL_JOURNAL: u128 = 175_000;

fn micros() -> f64 {
    SystemTime::UNIX_EPOCH.elapsed().unwrap().as_secs_f64() * 1e6
}

/// All threads of a volume are asleep or gone after a few seconds, so a longer pause should change nothing.
fn pause() -> Duration {
    Duration::from_secs(flags::number("pause", 15))
}

fn rounds() -> u64 {
    flags::number("rounds", 9)
}

fn commit(volume: &Volume, n: u64) -> Result<Lsn, WriteError> {
    patch(volume, PageId::ROOT, &n.to_le_bytes())
}

fn report(what: &str, unit: &str, values: Vec<f64>) {
    let [low, median, high] = [0.1, 0.5, 0.9].map(|part| quantile(values.iter().copied(), part));
    println!("{}", json!({ "what": what, "unit": unit, "p10": low, "p50": median, "p90": high }));
}

struct Process(TiedChild, BufReader<ChildStdout>);

impl Process {
    fn start(role: &str, at: &Placement) -> Process {
        let mut command = Command::new(std::env::current_exe().unwrap());
        let mut child = command
            .env("ROLE", role)
            .args(at.paths())
            .arg(format!("--pause={}", pause().as_secs()))
            .stdout(Stdio::piped())
            .spawn()
            .unwrap();
        let out = BufReader::new(child.stdout.take().unwrap());
        let mut process = Process(TiedChild(child), out);
        process.time();
        process
    }

    fn time(&mut self) -> f64 {
        (&mut self.1).lines().next().unwrap().unwrap().parse().unwrap()
    }
}

/// Becomes the writer of a store, and tells when it has made a commit and read it. Then it inserts `entries`, tells that
/// too, and goes on slowly: an idle store would merge its journal.
fn write_tables(at: Placement, entries: u128) {
    let member = Store::join(at, &Options::default().heir(0)).unwrap();
    println!("0");
    let store = member.wait_writer(MOST).unwrap();
    let insert = |n: u128| {
        let key = n.wrapping_mul(0x9E37_79B9_7F4A_7C15_F39C_C060_5CED_C835);
        store.insert(TABLE, key, &key.to_le_bytes().repeat(7)[..100])
    };
    insert(0).unwrap().wait().unwrap();
    assert!(store.get(TABLE, 0).unwrap().is_some());
    println!("{}", micros());
    for n in 1..entries {
        let commit = insert(n).unwrap();
        if n.is_multiple_of(64) {
            commit.wait().unwrap();
        }
    }
    println!("0");
    while insert(0).is_ok_and(|commit| commit.wait().is_ok()) {
        std::thread::sleep(Duration::from_millis(10));
    }
}

fn child(role: &str, at: Placement) {
    match role {
        "full journal" => return write_tables(at, FULL_JOURNAL),
        "heir of tables" => return write_tables(at, 0),
        _ => (),
    }
    let writes = role.ends_with("writer");
    // It stands for a full cache: the kernel frees it before the sockets and the locks.
    let memory = vec![1u8; if role == "large writer" { 2 << 30 } else { 0 }];
    let member = Volume::join(at, &if writes { Options::default().heir(0) } else { Options::default() }).unwrap();
    println!("0");
    if writes {
        let volume = member.wait_writer(MOST).unwrap();
        commit(&volume, 0).unwrap();
        println!("{}", micros());
        while commit(&volume, 0).is_ok() {}
    }
    if role == "reader" {
        let (mut times, mut seen) = (Vec::new(), member.view().lsn());
        println!("0");
        while times.len() < COMMITS {
            seen = member.news(seen).wait().unwrap();
            let count = u64::from_le_bytes(member.view().read(PageId::ROOT).unwrap()[..8].try_into().unwrap());
            times.resize(count as usize, micros());
        }
        times.iter().for_each(|time| println!("{time}"));
    }
    std::thread::sleep(10 * MOST + pause());
    std::hint::black_box(memory);
}

fn following(at: &Placement) {
    let open = || Volume::open(at.clone(), &Options::default()).unwrap();
    for count in [1, 5] {
        let (volume, mut acknowledged, mut lags) = (open(), Vec::new(), Vec::new());
        commit(&volume, 0).unwrap();
        let mut readers: Vec<_> = (0..count).map(|_| Process::start("reader", at)).collect();
        readers.iter_mut().for_each(|reader| _ = reader.time());
        for n in 1..=COMMITS {
            commit(&volume, n as u64).unwrap();
            acknowledged.push(micros());
            std::thread::sleep(Duration::from_millis(2));
        }
        readers.iter_mut().for_each(|reader| lags.extend(acknowledged.iter().map(|time| reader.time() - time)));
        report(&format!("acknowledged to read, {count} waiting"), "µs", lags);
    }
    let commit_time = |count| {
        let volume = open();
        let _members: Vec<_> = (0..count).map(|_| Process::start("follower", at)).collect();
        median((0..2000).map(|n| microseconds(|| commit(&volume, n).unwrap())))
    };
    report(
        "a commit with 15 members",
        "times that with none",
        (0..2 * rounds() + 1).map(|_| commit_time(15) / commit_time(0)).collect(),
    );
}

/// The milliseconds from a signal for the writer to the heir's first acknowledged commit.
fn fail_over(at: &Placement, role: &str, signal: rustix::process::Signal, frozen: Option<&PathBuf>) -> f64 {
    let freeze =
        |how| frozen.map(|disk| assert!(Command::new("fsfreeze").arg(how).arg(disk).status().unwrap().success()));
    let mut writer = Process::start(role, at);
    writer.time();
    let has_tables = role == "full journal";
    let mut heir = Process::start(if has_tables { "heir of tables" } else { "writer" }, at);
    if has_tables {
        writer.time();
    }
    std::thread::sleep(PAUSE + Duration::from_micros(micros() as u64 % 100_000));
    freeze("-f");
    // By then the writer has writes that hang.
    frozen.inspect(|_| std::thread::sleep(Duration::from_millis(20)));
    let begun = micros();
    rustix::process::kill_process(rustix::process::Pid::from_child(&writer.0.0), signal).unwrap();
    let took = heir.time() - begun;
    freeze("-u");
    took / 1e3
}

/// The milliseconds from the last acknowledgement of one writer to the first of the next.
fn hand_over(at: &Placement) -> f64 {
    let volume = Volume::open(at.clone(), &Options::default()).unwrap();
    let mut heir = Process::start("writer", at);
    std::thread::scope(|scope| {
        let client = scope.spawn(|| (0..).map_while(|n| commit(&volume, n).ok().map(|_| micros())).last().unwrap());
        std::thread::sleep(PAUSE);
        volume.hand_over(MOST).unwrap();
        (heir.time() - client.join().unwrap()) / 1e3
    })
}

fn after_a_pause(dir: &PathBuf) {
    let dirs: Vec<_> = (0..rounds()).map(|_| tempfile::tempdir_in(dir).unwrap()).collect();
    let volumes: Vec<_> = dirs.iter().map(|dir| Volume::create(dir.path(), &Options::default()).unwrap()).collect();
    let _members: Vec<_> = dirs.iter().map(|dir| Process::start("follower", &dir.path().into())).collect();
    let time = |volume| microseconds(|| commit(volume, 0).unwrap());
    report("a commit", "µs", volumes.iter().flat_map(|volume| [volume; 200]).map(time).collect());
    std::thread::sleep(pause());
    report("the first after a pause", "µs", volumes.iter().map(time).collect());
}

fn main() {
    use rustix::process::Signal;
    let paths: Vec<PathBuf> = flags::words().into_iter().map(Into::into).collect();
    if let Ok(role) = std::env::var("ROLE") {
        return child(&role, Placement::new(paths));
    }
    let Some(dir) = paths.first() else { return println!("name a directory to measure members in") };
    let on_new_volume = |third: &PathBuf, work: &dyn Fn(&Placement) -> f64| {
        let dirs = [dir, dir, third].map(|dir| tempfile::tempdir_in(dir).unwrap());
        let at = Placement::from(dirs.each_ref().map(|dir| dir.path().to_path_buf()));
        Volume::create(at.clone(), &Options::default()).unwrap().close().unwrap();
        work(&at)
    };
    let row = |what, third, work: &dyn Fn(&Placement) -> f64| {
        report(what, "ms", (0..rounds()).map(|_| on_new_volume(third, work)).collect())
    };
    after_a_pause(dir);
    row("hand-over", dir, &hand_over);
    row("killed with 2 GiB", dir, &|at| fail_over(at, "large writer", Signal::KILL, None));
    row("killed with a full journal", dir, &|at| fail_over(at, "full journal", Signal::KILL, None));
    row("stopped", dir, &|at| fail_over(at, "writer", Signal::STOP, None));
    if let Some(disk) = paths.get(1) {
        // The writer hangs in writes to that disk, so it cannot end, and keeps its sockets and locks.
        row("killed while it hangs on a disk", disk, &|at| fail_over(at, "writer", Signal::KILL, Some(disk)));
        row("stopped beside a frozen AZ", disk, &|at| fail_over(at, "writer", Signal::STOP, Some(disk)));
    }
    on_new_volume(dir, &|at| {
        following(at);
        0.0
    });
}
