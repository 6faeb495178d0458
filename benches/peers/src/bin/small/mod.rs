//! The part that the programs `small-*` share. Each links one engine, so that its size shows what that engine adds.
//! `benches/measure.py --only small` runs them.

#[allow(dead_code, reason = "the comparison of engines uses the rest")]
#[path = "../../random.rs"]
mod random;

use rustix::time::{ClockId, clock_gettime};
use std::path::Path;
use std::time::Duration;

pub type Result<T> = std::result::Result<T, Box<dyn std::error::Error>>;

/// A store with one table.
pub trait Small: Sized {
    fn open_or_create(dir: &Path) -> Result<Self>;
    /// Inserts these values in one durable commit. Their keys count from 0.
    fn insert(&self, values: &[Vec<u8>]) -> Result<()>;
    fn contains(&self, key: u64) -> Result<bool>;
    fn close(self) -> Result<()>;
}

const VALUE_BYTES: usize = 1000;

/// Values that cannot be compressed.
fn values(count: usize) -> Vec<Vec<u8>> {
    let mut random = random::Random::new(1);
    (0..count).map(|_| (0..VALUE_BYTES).map(|_| random.below(256) as u8).collect()).collect()
}

/// Opens the stores, inserts into each, reads one key of each, waits, and closes them. Prints a line of JSON.
pub fn run<S: Small>() -> Result<()> {
    let arguments = Vec::from_iter(std::env::args().skip(1));
    let [dir, stores, inserts, idle_seconds] = arguments.as_slice() else {
        return Err("the arguments are DIR STORES INSERTS IDLE_SECONDS".into());
    };
    let values = values(inserts.parse()?);
    let mut open = Vec::new();
    let mut found = 0;
    for number in 0..stores.parse::<u32>()? {
        let dir = Path::new(dir).join(number.to_string());
        std::fs::create_dir_all(&dir)?;
        let store = S::open_or_create(&dir)?;
        if !values.is_empty() {
            store.insert(&values)?;
        }
        found += u32::from(store.contains(0)?);
        open.push(store);
    }
    std::thread::sleep(Duration::from_secs(idle_seconds.parse()?));
    let threads = std::fs::read_dir("/proc/self/task")?.count();
    let descriptors = std::fs::read_dir("/proc/self/fd")?.count();
    open.into_iter().try_for_each(S::close)?;
    let cpu_seconds = Duration::try_from(clock_gettime(ClockId::ProcessCPUTime))?.as_secs_f64();
    let io = std::fs::read_to_string("/proc/self/io")?;
    let written = io.lines().find_map(|line| line.strip_prefix("write_bytes: ")).ok_or("no count of written bytes")?;
    println!(
        r#"{{"found":{found},"threads":{threads},"descriptors":{descriptors},"cpu_seconds":{cpu_seconds},"written":{written}}}"#
    );
    Ok(())
}
