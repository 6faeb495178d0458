//! A backup: its cost for commits, a restore, a standby's lag, a promotion, and synchronous commit.
//! Each result is a line of JSON.
//!
//! ```text
//! cargo bench --features backup-s3 --bench backup -- DIR [URL] [--mib=1024] [--rounds=5] [--synchronous=1]
//! ```
//!
//! URL is an empty place in a bucket; the default is a directory in DIR. `--mib` is the size of the volume that
//! is restored. `--synchronous=1` measures that mode in place of the rest.
#![allow(clippy::unwrap_used, missing_docs, reason = "a benchmark that fails shows the line")]

mod common;

use common::statistics::quantile;
use common::{PAGE, add_pages, flags, microseconds, patch, seconds};
use quorate::backup::{Archive, Backup, Bucket, ObjectStore};
use quorate::{Lsn, Options, PageId, Volume};
use serde_json::json;
use std::io;
use std::ops::Range;
use std::path::Path;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

const MOST: Duration = Duration::from_secs(1800);
const SECOND: Duration = Duration::from_secs(1);

/// Makes the bucket of a name.
type Buckets<'a> = &'a dyn Fn(&str) -> Bucket;

/// A store behind a network: a read takes 20 ms, and all reads share 50 MiB a second.
struct Far(Bucket, Mutex<Instant>);

impl ObjectStore for Far {
    fn create(&self, name: &str, bytes: &[u8]) -> io::Result<bool> {
        self.0.store().create(name, bytes)
    }

    fn read(&self, name: &str, range: Range<u64>) -> io::Result<Option<Vec<u8>>> {
        let bytes = self.0.store().read(name, range)?;
        let mut free_at = self.1.lock().unwrap();
        *free_at = Instant::now().max(*free_at) + SECOND * bytes.as_ref().map_or(0, Vec::len) as u32 / (50 << 20);
        let left = free_at.saturating_duration_since(Instant::now());
        drop(free_at);
        std::thread::sleep(left + Duration::from_millis(20));
        Ok(bytes)
    }

    fn list(&self, prefix: &str, after: &str, most: usize) -> io::Result<Vec<(String, u64)>> {
        std::thread::sleep(Duration::from_millis(20));
        self.0.store().list(prefix, after, most)
    }

    fn remove(&self, names: &[String]) -> io::Result<()> {
        self.0.store().remove(names)
    }
}

/// A store that counts its requests. With `is_far` a write takes 50 ms more, and any other request 20 ms.
struct Counted {
    bucket: Bucket,
    requests: Arc<AtomicU64>,
    is_far: bool,
    /// While this is set, all requests fail, as if the machine was lost.
    is_cut_off: Arc<AtomicBool>,
}

impl Counted {
    fn request(&self, millis: u64) -> io::Result<&dyn ObjectStore> {
        if self.is_cut_off.load(Ordering::Relaxed) {
            return Err(io::ErrorKind::PermissionDenied.into());
        }
        self.requests.fetch_add(1, Ordering::Relaxed);
        std::thread::sleep(Duration::from_millis(if self.is_far { millis } else { 0 }));
        Ok(&**self.bucket.store())
    }
}

impl ObjectStore for Counted {
    fn create(&self, name: &str, bytes: &[u8]) -> io::Result<bool> {
        self.request(50)?.create(name, bytes)
    }

    fn read(&self, name: &str, range: Range<u64>) -> io::Result<Option<Vec<u8>>> {
        self.request(20)?.read(name, range)
    }

    fn list(&self, prefix: &str, after: &str, most: usize) -> io::Result<Vec<(String, u64)>> {
        self.request(20)?.list(prefix, after, most)
    }

    fn remove(&self, names: &[String]) -> io::Result<()> {
        self.request(20)?.remove(names)
    }
}

fn commit(volume: &Volume, n: u64) -> Lsn {
    patch(volume, PageId::ROOT, &n.to_le_bytes()).unwrap()
}

fn backed_up(at: &Path, bucket: Bucket) -> Volume {
    create(at, &Options::default().backup(Backup::to(bucket).plain(true).rpo(SECOND)))
}

fn create(at: &Path, options: &Options) -> Volume {
    Volume::create(made(at), options).unwrap()
}

fn made(at: &Path) -> &Path {
    std::fs::create_dir(at).unwrap();
    at
}

/// Rounds with and without a backup take turns, each with a commit a millisecond.
fn commits(dir: &Path, bucket: Buckets<'_>, rounds: u64) {
    let volumes = [create(&dir.join("alone"), &Options::default()), backed_up(&dir.join("beside"), bucket("a"))];
    let mut times = [Vec::new(), Vec::new()];
    for side in (0..rounds).flat_map(|_| [0, 1]) {
        for n in 0..2000 {
            times[side].push(microseconds(|| commit(&volumes[side], n)));
            std::thread::sleep(Duration::from_millis(1));
        }
        std::thread::sleep(SECOND);
    }
    let [alone, beside] = times.map(|times| quantile(times, 0.99));
    println!("{}", json!({ "what": "commit", "p99_alone_us": alone, "p99_beside_us": beside }));
}

fn restore(dir: &Path, bucket: Buckets<'_>, mib: u64) {
    let (bucket, options) = (bucket(&format!("b{mib}")), Options::default().whole_max(Duration::ZERO));
    let (at, volume) = (dir.join(format!("restored{mib}")), create(&dir.join("old"), &options));
    for n in 0..mib {
        add_pages(&volume, (1 << 20) / PAGE, |_| vec![n as u8 | 1; PAGE]);
    }
    volume.close().unwrap();
    quorate::backup::ship(dir.join("old"), &Backup::to(bucket.clone()).plain(true), &options, || true).unwrap();
    std::fs::remove_dir_all(dir.join("old")).unwrap();

    let far = Bucket::new("far", Far(bucket.clone(), Mutex::new(Instant::now())));
    for (bucket, what) in [(bucket, "near restore"), (far, "far restore")] {
        let open = || Archive::open(bucket.clone(), &options).unwrap();
        let (first, volume) = seconds(|| {
            let volume = open().start_early(true).restore(None, made(&at)).unwrap();
            assert_eq!(volume.read(PageId(1)).unwrap()[0], 1);
            volume
        });
        let (rest, is_whole) = seconds(|| volume.wait_repaired(MOST));
        assert!(is_whole);
        volume.close().unwrap();
        std::fs::remove_dir_all(&at).unwrap();
        println!("{}", json!({ "what": what, "mib": mib, "first_page_s": first, "whole_s": first + rest }));
    }
}

fn standby(dir: &Path, bucket: Buckets<'_>, rounds: u64) {
    let (options, mut volume) = (Options::default(), backed_up(&dir.join("near"), bucket("c")));
    let (mut lags, mut promotions) = (Vec::new(), Vec::new());
    for round in 0..rounds {
        let mut mtr = volume.begin();
        mtr.patch(PageId::ROOT, 0, &[1]);
        mtr.commit().unwrap().wait_shipped(MOST).unwrap();
        let backup = Backup::to(bucket("c")).plain(true).rpo(SECOND);
        let standby =
            Volume::follow(made(&dir.join(format!("far{round}"))), bucket("c"), &options.clone().backup(backup));
        let standby = standby.unwrap();
        for n in 0..5 {
            // Commits come at any moment between two polls.
            std::thread::sleep(Duration::from_millis(200 * n + 40 * round));
            let lsn = commit(&volume, n);
            lags.push(seconds(|| assert!(standby.wait(MOST, |health| health.lsn >= lsn))).0);
        }
        drop(volume);
        let begun = Instant::now();
        volume = standby.promote(None).unwrap();
        commit(&volume, round);
        promotions.push(begun.elapsed().as_secs_f64());
    }
    println!("{}", json!({ "what": "standby", "lags_s": lags, "promotions_s": promotions }));
}

/// The microseconds of each call that so many threads make in one second.
fn times_of(threads: u64, call: impl Fn(u64) + Sync) -> Vec<f64> {
    let begun = Instant::now();
    let run = || Vec::from_iter((0..).take_while(|_| begun.elapsed() < SECOND).map(|n| microseconds(|| call(n))));
    std::thread::scope(|scope| {
        Vec::from_iter((0..threads).map(|_| scope.spawn(run))).into_iter().flat_map(|it| it.join().unwrap()).collect()
    })
}

/// Bare writes to the store and synchronous commits take turns. Then the primary is cut off from the bucket, and a standby takes over.
fn synchronous(dir: &Path, bucket: Buckets<'_>, rounds: u64, place: &str) {
    let requests = Arc::<AtomicU64>::default();
    let counted = |is_cut_off| {
        let store = Counted { bucket: bucket(place), requests: requests.clone(), is_far: place == "far", is_cut_off };
        Bucket::new(place, store)
    };
    let options_for =
        |bucket| Options::default().backup(Backup::to(bucket).plain(true).synchronous(6 * SECOND)).heir(0);
    let join = |name: &str, options| Volume::join_or_create(dir.join(format!("{place}-{name}")), options).unwrap();
    let is_first_cut_off = Arc::<AtomicBool>::default();
    let first_options = options_for(counted(is_first_cut_off.clone()));
    let bucket = counted(Arc::default());
    let options = options_for(bucket.clone());
    let first = join("first", &first_options);
    let volume = first.wait_writer(MOST).unwrap();
    let mut times = [Vec::new(), Vec::new(), Vec::new()];
    for round in 0..2 * rounds {
        times[0]
            .extend(times_of(1, |n| assert!(bucket.store().create(&format!("bare/{round}-{n}"), &[1; 400]).unwrap())));
        times[1].extend(times_of(1, |n| _ = commit(&volume, n)));
        times[2].extend(times_of(16, |n| _ = commit(&volume, n)));
    }
    let [bare, one, sixteen] = times.map(|times| quantile(times, 0.5));

    let second = join("second", &options);
    let lag = |n: u64| {
        // Commits come at any moment between two polls.
        std::thread::sleep(Duration::from_millis(500 + 37 * n));
        let lsn = commit(&volume, n);
        seconds(|| second.news(Lsn(lsn.0 - 1)).wait_for(MOST).unwrap()).0
    };
    let lags = Vec::from_iter((0..4 * rounds).map(lag));
    is_first_cut_off.store(true, Ordering::Relaxed);
    let (fail_over, _) = seconds(|| commit(&second.wait_writer(MOST).unwrap(), 0));
    is_first_cut_off.store(false, Ordering::Relaxed);
    drop(volume);
    drop(first);
    second.leave().unwrap();

    let standby = Volume::follow(dir.join(format!("{place}-first")), bucket.clone(), &options).unwrap();
    assert!(standby.wait(MOST, |health| health.level.is_some() && health.bytes_left == 0));
    requests.store(0, Ordering::Relaxed);
    let (promotion, _volume) = seconds(|| standby.promote(None).unwrap());
    let result = json!({
        "what": format!("{place} synchronous"), "bare_us": bare, "one_us": one, "sixteen_us": sixteen, "lags_s": lags,
        "fail_over_s": fail_over, "promotion_s": promotion, "promotion_requests": requests.load(Ordering::Relaxed),
    });
    println!("{result}");
}

fn main() {
    let words = flags::words();
    let rounds = flags::number("rounds", 5);
    let dir = tempfile::tempdir_in(words.first().map_or(env!("CARGO_TARGET_TMPDIR"), String::as_str)).unwrap();
    let dir = dir.path();
    let url = words.get(1).cloned().unwrap_or(format!("file://{}", made(&dir.join("bucket")).display()));
    let bucket = |name: &str| Bucket::url(&format!("{url}/{name}")).unwrap();
    if flags::number("synchronous", 0) > 0 {
        return ["near", "far"].into_iter().for_each(|place| synchronous(dir, &bucket, rounds, place));
    }
    commits(dir, &bucket, rounds);
    standby(dir, &bucket, rounds);
    restore(dir, &bucket, flags::number("mib", 1024));
}
