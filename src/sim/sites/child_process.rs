//! Each run has a process of its own, because the scheduler takes over the clock. That process is this program again.

use super::checker::Finding;
use super::scheduler;
use crate::own_process::named_test_command;
use crate::sim::random::Random;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::atomic::{AtomicU64, Ordering};

/// The variable that gives the new process its seed and its variant of the test.
const CASE: &str = "SIM_SITES_CASE";
const RESULT: &str = "result: ";

static HASH: AtomicU64 = AtomicU64::new(0);

/// Adds an event and its exact time to the hash of this run. `SIM_TRACE=1` prints it.
pub fn record(event: impl Hash + std::fmt::Debug) {
    let now = crate::base::clock::lease_time();
    if std::env::var_os("SIM_TRACE").is_some() {
        println!("{now:.6?} {event:?}");
    }
    let mut hasher = DefaultHasher::new();
    (HASH.load(Ordering::SeqCst), now, event).hash(&mut hasher);
    HASH.store(hasher.finish(), Ordering::SeqCst);
}

/// Runs `play` with these arguments under the scheduler. Returns the hash, or the name of the checker's finding.
///
/// The new process runs the calling test up to its first call of this function, so all calls of a test need the same `play`.
pub fn simulate(seed: u64, variant: usize, play: fn(u64, usize)) -> Result<u64, String> {
    if let Ok(case) = std::env::var(CASE) {
        let (seed, variant) = case.split_once(' ').unwrap();
        run_here(seed.parse().unwrap(), variant.parse().unwrap(), play);
    }
    let parent = std::env::var_os("QUORATE_TEST_DIR").unwrap_or(env!("CARGO_MANIFEST_DIR").into());
    let directory = tempfile::tempdir_in(parent).unwrap();
    let mut command = named_test_command(&std::env::current_exe().unwrap(), std::thread::current().name().unwrap());
    // With more threads the test harness would read the clock.
    command.arg("--test-threads=1");
    command.env(CASE, format!("{seed} {variant}")).current_dir(directory.path());
    scheduler::fix_addresses(&mut command);
    let output = command.output().unwrap();
    let text = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
    if !output.status.success() || std::env::var_os("SIM_TRACE").is_some() {
        println!("{text}\nto replay: SIM_FROM={seed} SIM_TO={}", seed + 1);
    }
    let result = text.lines().find_map(|lineage| lineage.strip_prefix(RESULT));
    let result = result.ok_or_else(|| output.status.to_string())?;
    result.parse().map_err(|_| result.into())
}

fn run_here(seed: u64, variant: usize, play: fn(u64, usize)) -> ! {
    let mut random = Random::new(!seed);
    let work = move || match catch_unwind(AssertUnwindSafe(|| play(seed, variant))) {
        Ok(()) => {
            assert_eq!(crate::health::panics::first(), None);
            println!("\n{RESULT}{}", HASH.load(Ordering::SeqCst));
            0
        }
        Err(panic) => {
            if let Some(finding) = panic.downcast_ref::<Finding>() {
                println!("\n{RESULT}{finding:?}");
            }
            1
        }
    };
    scheduler::run(|| random.next(), work)
}

/// The seeds of a test: `count` from `QUORATE_SEED` on, unless `SIM_FROM` and `SIM_TO` choose others.
pub fn seeds(count: u64) -> std::ops::Range<u64> {
    let variable = |name| std::env::var(name).ok().map(|number| number.parse::<u64>().unwrap());
    let from = variable("SIM_FROM").unwrap_or_else(|| crate::random::seed() % (1 << 32));
    from..variable("SIM_TO").unwrap_or(from + count)
}
