//! The fuzz targets on a stable compiler: each runs its seeds, then mutations of them.
//!
//! ```text
//! cargo test --release --features fuzzing --test integration corpus:: -- --nocapture
//! ```
//!
//! Each target runs a fixed number of mutations, which `QUORATE_SEED` chooses (1 by default). With
//! `QUORATE_CORPUS_SECONDS` it mutates for that time instead. An input that fails is stored as
//! `target/tmp/corpus-<target>`. To run it again, copy it to `fuzz/corpus/<target>/`.

use crate::common::{self, Random};
use std::alloc::{GlobalAlloc, Layout, System};
use std::path::{Path, PathBuf};
use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

/// The largest single allocation that any input may cause. A tail file, the largest thing read as a whole, has 18 MiB.
const ALLOCATION_MAX: usize = 64 << 20;
/// The longest time that an input may take.
const INPUT_MAX: Duration = Duration::from_secs(60);
const LEN_MAX: usize = 33 << 10;

/// The system's allocator. In the processes of the fuzz targets it refuses allocations above `ALLOCATION_MAX`.
struct Bounded;

static IS_BOUNDED: AtomicBool = AtomicBool::new(false);

#[global_allocator]
static ALLOCATOR: Bounded = Bounded;

// SAFETY: every call is the system allocator's.
#[allow(unsafe_code)]
unsafe impl GlobalAlloc for Bounded {
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        check(layout.size());
        // SAFETY: the caller's promise is the system allocator's.
        unsafe { System.alloc(layout) }
    }

    unsafe fn alloc_zeroed(&self, layout: Layout) -> *mut u8 {
        check(layout.size());
        // SAFETY: the caller's promise is the system allocator's.
        unsafe { System.alloc_zeroed(layout) }
    }

    unsafe fn realloc(&self, at: *mut u8, layout: Layout, new: usize) -> *mut u8 {
        check(new);
        // SAFETY: the caller's promise is the system allocator's.
        unsafe { System.realloc(at, layout, new) }
    }

    unsafe fn dealloc(&self, at: *mut u8, layout: Layout) {
        // SAFETY: the caller's promise is the system allocator's.
        unsafe { System.dealloc(at, layout) }
    }
}

fn check(size: usize) {
    if size > ALLOCATION_MAX && IS_BOUNDED.load(Ordering::Relaxed) {
        fail("an allocation is too large");
    }
}

/// The target of this process, its current input, and when that began.
static RUNNING: Mutex<Option<(&str, Instant, Vec<u8>)>> = Mutex::new(None);

/// Stores the current input and aborts the process. A panic alone would not do, because it may be another thread's.
fn fail(why: &str) -> ! {
    if let Ok(running) = RUNNING.try_lock()
        && let Some((target, _, input)) = &*running
    {
        let path = Path::new(env!("CARGO_TARGET_TMPDIR")).join(format!("corpus-{target}"));
        let _ = std::fs::write(&path, input);
        eprintln!("{why}: {target} was running {}", path.display());
    }
    std::process::abort()
}

fn mutate(random: &mut Random, seeds: &[Vec<u8>]) -> Vec<u8> {
    let mut bytes = seeds[random.index(seeds.len())].clone();
    for _ in 0..=random.index(6) {
        let at = random.index(bytes.len() + 1);
        match random.index(6) {
            0 => bytes.truncate(at),
            1 => bytes.extend((0..random.index(200)).map(|_| random.next() as u8)),
            2 => {
                let other = &seeds[random.index(seeds.len())];
                bytes.splice(at.., other[random.index(other.len() + 1)..].iter().copied());
            }
            3 => {
                let value = [0, 1, 0x7F, 0x80, 0xFF][random.index(5)];
                let end = bytes.len().min(at + 1 + random.index(8));
                bytes[at..end].fill(value);
            }
            _ if at < bytes.len() => bytes[at] ^= 1 << random.index(8),
            _ => bytes.push(random.next() as u8),
        }
    }
    bytes.truncate(LEN_MAX);
    bytes
}

fn number_in(variable: &str) -> Option<u64> {
    let text = std::env::var(variable).ok()?;
    Some(text.parse().unwrap_or_else(|_| panic!("{variable} is {text:?}, which is not a number")))
}

/// Runs one target. The process must be its own, because a panic of any thread ends it.
fn run(target: &'static str, function: fn(&[u8]), mutations: u64) {
    let seed = number_in("QUORATE_SEED").unwrap_or(1);
    let time = number_in("QUORATE_CORPUS_SECONDS").map(Duration::from_secs);
    println!("{target}: QUORATE_SEED={seed}");
    let before = std::panic::take_hook();
    std::panic::set_hook(Box::new(move |info| {
        before(info);
        fail("a thread panicked");
    }));
    IS_BOUNDED.store(true, Ordering::Relaxed);
    std::thread::spawn(|| {
        loop {
            std::thread::sleep(Duration::from_secs(1));
            let is_late = RUNNING.lock().unwrap().as_ref().is_some_and(|(_, since, _)| since.elapsed() > INPUT_MAX);
            if is_late {
                fail("an input takes too long");
            }
        }
    });
    let corpus = Path::new(env!("CARGO_MANIFEST_DIR")).join("fuzz/corpus").join(target);
    let mut paths: Vec<PathBuf> = std::fs::read_dir(corpus).into_iter().flatten().map(|e| e.unwrap().path()).collect();
    paths.sort();
    // The published package has no seeds, and no directory `fuzz`: there only mutations of an empty input are run.
    assert!(!paths.is_empty() || !Path::new(env!("CARGO_MANIFEST_DIR")).join("fuzz").exists(), "{target} has no seeds");
    let mut seeds: Vec<Vec<u8>> = paths.iter().map(|p| std::fs::read(p).unwrap()).collect();
    let one = |input: Vec<u8>| {
        *RUNNING.lock().unwrap() = Some((target, Instant::now(), input.clone()));
        function(&input);
        *RUNNING.lock().unwrap() = None;
    };
    seeds.iter().for_each(|s| one(s.clone()));
    seeds.push(Vec::new());
    let begun = Instant::now();
    let mut random = Random::new(seed);
    let mut count = 0;
    while time.map_or(count < mutations, |time| begun.elapsed() < time) {
        one(mutate(&mut random, &seeds));
        count += 1;
    }
    println!("{target}: {} seeds, {count} mutations", seeds.len() - 1);
}

/// Makes a test for each target, with its number of mutations.
macro_rules! targets {
    ($($target:ident: $mutations:expr,)*) => {
        $(#[test]
        fn $target() {
            if common::in_own_process($target) {
                run(stringify!($target), quorate::fuzzing::$target, $mutations);
            }
        })*

        #[test]
        fn every_fuzz_target_has_a_test() {
            // The published package has no directory `fuzz`.
            let files = std::fs::read_dir(Path::new(env!("CARGO_MANIFEST_DIR")).join("fuzz/fuzz_targets"));
            let known = [$(concat!(stringify!($target), ".rs")),*];
            for file in files.into_iter().flatten() {
                let name = file.unwrap().file_name();
                assert!(known.iter().any(|known| name == *known), "add {name:?} to `targets!`");
            }
        }
    };
}

// The numbers aim at a second of processor time for each target, with a library that is optimized a little.
targets! {
    record: 10_000,
    superblock: 10_000,
    tails: 60,
    api: 10,
    tree: 400,
    damaged_tree: 800,
    wide_tree: 100,
    journal: 100,
    damaged_journal: 100,
    bucket: 1_500,
    fragments: 1_500,
    fragment_bytes: 1_000,
}
