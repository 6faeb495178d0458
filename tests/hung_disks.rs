//! One disk of a busy store hangs, in each kind of call in turn, and everything else goes on.

#[path = "../src/bin/quorate/dev/torture/hung_calls.rs"]
mod hung_calls;

use crate::common::{self, AT_ONCE, PATIENCE, until, until_or};
use hung_calls::FileCallKind::{self, *};
use quorate::{Options, Placement, Store, Table};
use std::ffi::CStr;
use std::io::Write as _;
use std::path::Path;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::SeqCst};
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

const VALUES: Table<u64, &[u8]> = Table::new("values");
const LOADED: Table<u64, &[u8]> = Table::new("loaded");
const KEYS: u64 = 8;
const VALUE_BYTES: usize = 64 << 10;
/// The log may take this much, so commits stop unless it is reclaimed.
const LOG_BYTES: u64 = 128 << 20;

#[derive(Default)]
struct SickDisk {
    hangs: AtomicBool,
    has_held_a_call: AtomicBool,
    is_audited: AtomicBool,
    /// The first call on the disk by a thread that is not one of its own.
    stray: OnceLock<(FileCallKind, [u8; 16], [u8; 256])>,
}

impl SickDisk {
    fn install(disk: &Path, kinds: &'static [FileCallKind]) -> Arc<SickDisk> {
        let (sick, disk) = (Arc::<SickDisk>::default(), disk.to_path_buf());
        let own = sick.clone();
        let hangs = move |call: &hung_calls::FileCall| {
            let Ok(file) = call.path().strip_prefix(&disk) else { return false };
            let name = name_of_thread(call.thread);
            let workers: [&[u8]; 7] = [b"disk", b"memory", b"2", b"3", b"w2", b"w3", b""];
            let is_own = name.strip_prefix(b"quorate-").and_then(|name| name.split(|byte| *byte == b'\n').next());
            if own.is_audited.load(SeqCst) && name[0] != 0 && !is_own.is_some_and(|name| workers.contains(&name)) {
                let mut path = [0; 256];
                let _ = (&mut path[..255]).write(file.as_os_str().as_encoded_bytes());
                own.stray.get_or_init(|| (call.kind, name, path));
            }
            let hangs = own.hangs.load(SeqCst) && kinds.contains(&call.kind);
            own.has_held_a_call.fetch_or(hangs, SeqCst);
            hangs
        };
        hung_calls::install(hangs).expect("this test needs seccomp");
        sick
    }

    #[track_caller]
    fn assert_only_its_own_threads_called(&self) {
        let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).trim_end_matches(['\0', '\n']).to_string();
        assert_eq!(self.stray.get().map(|(kind, thread, path)| (kind, text(thread), text(path))), None);
    }
}

/// Ends the hang after a failure, so that the directory can be removed.
struct Recovery<'a>(&'a SickDisk);

impl Drop for Recovery<'_> {
    fn drop(&mut self) {
        self.0.hangs.store(false, SeqCst);
    }
}

/// Allocates nothing. All zeros if the thread has ended.
fn name_of_thread(thread: u32) -> [u8; 16] {
    let (mut path, mut name) = ([0; 64], [0; 16]);
    write!(&mut path[..], "/proc/self/task/{thread}/comm").unwrap();
    let path = CStr::from_bytes_until_nul(&path).unwrap();
    let file = rustix::fs::open(path, rustix::fs::OFlags::RDONLY, rustix::fs::Mode::empty());
    file.and_then(|file| rustix::io::read(file, &mut name)).map_or([0; 16], |_| name)
}

fn value(version: u64) -> Vec<u8> {
    let mut bytes = vec![0; VALUE_BYTES];
    let mut state = version | 1 << 63;
    for word in bytes.chunks_mut(8) {
        state = state.wrapping_mul(0x5851_f42d_4c95_7f2d).wrapping_add(1);
        word.copy_from_slice(&state.to_le_bytes());
    }
    bytes[..8].copy_from_slice(&version.to_le_bytes());
    bytes
}

fn assert_values(store: &Store) {
    for key in 0..KEYS {
        let found = store.get(VALUES, key).unwrap().unwrap();
        let version = u64::from_le_bytes(found.value()[..8].try_into().unwrap());
        assert!(version % KEYS == key && found.value() == value(version));
    }
}

/// Runs one step. It may wait for the hung disk a few times, each time with a deadline.
fn step<T>(sick: &SickDisk, what: &str, work: impl FnOnce() -> T) -> T {
    let begun = Instant::now();
    let result = work();
    println!("{what}: {:?}", begun.elapsed());
    sick.assert_only_its_own_threads_called();
    assert!(begun.elapsed() < 3 * AT_ONCE, "{what} waits for the hung disk");
    result
}

fn use_forks(sick: &SickDisk, store: &Store, options: &Options) {
    let use_fork = |fork: Store| {
        assert_values(&fork);
        fork.insert(LOADED, 0, &b"in the fork"[..]).unwrap().wait().unwrap();
        fork.close().unwrap();
    };
    step(sick, "a scratch fork", || use_fork(store.scratch_fork(options).unwrap()));
    step(sick, "a removal", || store.remove_fork("removed").unwrap());
    step(sick, "a reset", || store.reset_fork("reset").unwrap());
    step(sick, "a creation", || store.create_fork("new").unwrap());
    step(sick, "a named fork", || use_fork(store.open_fork("new", options).unwrap()));
    assert_eq!(store.volume().forks().iter().filter(|fork| fork.name.is_some()).count(), 2);
}

fn goes_on_while(kinds: &'static [FileCallKind]) {
    let dir = common::dir();
    let azs = common::make_azs(dir.path());
    let at = Placement::from(azs.clone());
    let sick = SickDisk::install(&azs[1], kinds);
    let options = Options::default().cache_bytes(1 << 20).checkpoint_bytes(1 << 20).write_buffer_bytes(64 << 10);
    // The filter does not see writes through io_uring.
    let options = options.io_uring(!kinds.contains(&Write));
    let store = Store::create(at.clone(), &options.clone().max_bytes(LOG_BYTES)).unwrap();
    let commit = |version: u64| store.insert(VALUES, version % KEYS, &value(version)[..]).unwrap().wait().unwrap();
    (0..KEYS).for_each(commit);
    for name in ["removed", "reset"] {
        store.create_fork(name).unwrap();
    }
    sick.is_audited.store(true, SeqCst);
    sick.hangs.store(true, SeqCst);
    let _recovery = Recovery(&sick);

    let (commits, is_done) = (AtomicU64::new(KEYS), AtomicBool::new(false));
    let rewrites = common::cases(2, 4);
    std::thread::scope(|scope| {
        let writer = scope.spawn(|| {
            while !is_done.load(SeqCst) {
                commit(commits.fetch_add(1, SeqCst));
            }
        });
        let reclaimed = || {
            let health = step(&sick, "health", || store.volume().health());
            assert_values(&store);
            common::let_time_pass(Duration::from_millis(200));
            health.space.given_back >= rewrites * LOG_BYTES || writer.is_finished()
        };
        let has_gone_on =
            std::panic::catch_unwind(std::panic::AssertUnwindSafe(|| common::holds_within(3 * PATIENCE, reclaimed)));
        is_done.store(true, SeqCst);
        assert!(has_gone_on.unwrap(), "{:#?}", store.volume().health());
    });
    step(&sick, "a snapshot", || store.volume().snapshot("beside a hung disk").unwrap());
    step(&sick, "a load", || {
        let entries = (0..3000).map(|key| (key * 7919 % 3000, value(key)[..1000].to_vec()));
        store.load(LOADED, entries).unwrap().wait().unwrap()
    });
    use_forks(&sick, &store, &options);
    step(&sick, "a close", || store.close().unwrap());
    let store = step(&sick, "an open", || Store::open(at.clone(), &options).unwrap());
    step(&sick, "a commit", || store.insert(VALUES, 0, &value(0)[..]).unwrap().wait().unwrap());
    assert!(sick.has_held_a_call.load(SeqCst));

    sick.is_audited.store(false, SeqCst);
    sick.hangs.store(false, SeqCst);
    until(|| store.volume().health().whole() == 6);
    for name in ["new", "reset"] {
        let fork = store.open_fork(name, &options).unwrap();
        until_or(|| fork.volume().health().whole() == 6, || format!("{name}: {:#?}", fork.volume().health()));
        assert_values(&fork);
        fork.close().unwrap();
    }
    until(|| {
        store.volume().scrub();
        !azs[1].join("forks/removed").exists()
    });
    assert_values(&store);
    assert_eq!(store.read().unwrap().table(LOADED).unwrap().len().unwrap(), 3000);
    store.close().unwrap();
}

macro_rules! hanging {
    ($($name:ident: $($kind:ident)+;)+) => {$(
        #[test]
        #[ignore = "slow: .ci/tests runs it"]
        fn $name() {
            if common::in_own_process($name) {
                goes_on_while(&[$($kind),+]);
            }
        }
    )+};
}

hanging! {
    all_calls: Open Stat List Read Write Flush Resize Name Close;
    only_opens: Open;
    only_stats: Stat;
    only_listings: List;
    only_reads: Read;
    only_writes: Write;
    only_flushes: Flush;
    only_allocations: Resize;
    only_changes_of_names: Name;
    only_closes: Close;
}
