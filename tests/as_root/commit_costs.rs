//! The bytes, flushes and context switches of a lone commit. Unlike times, these hardly depend on the machine.

use crate::common::{self, Mount};
use quorate::{Options, Store, Table};
use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::time::Duration;

const COMMITS: u64 = 400;

/// The bytes written to the device of `mount`, its flushes, and the times that a thread of this process went to sleep.
fn counters(mount: &Path) -> [u64; 3] {
    let device = fs::metadata(mount).unwrap().dev();
    let stat = format!("/sys/dev/block/{}:{}/stat", rustix::fs::major(device), rustix::fs::minor(device));
    let fields: Vec<u64> = fs::read_to_string(stat).unwrap().split_whitespace().map(|n| n.parse().unwrap()).collect();
    let mut switches = 0;
    for thread in fs::read_dir("/proc/self/task").unwrap() {
        // The thread may have ended.
        let status = fs::read_to_string(thread.unwrap().path().join("status")).unwrap_or_default();
        let count = status.lines().find_map(|line| line.strip_prefix("voluntary_ctxt_switches:"));
        switches += count.map_or(0, |count| count.trim().parse::<u64>().unwrap());
    }
    [fields[6] * 512, fields[15], switches]
}

#[test]
#[ignore = "needs root: mounts file systems"]
fn a_lone_commit_takes_six_blocks_and_one_flush() {
    if !common::in_own_process(a_lone_commit_takes_six_blocks_and_one_flush) {
        return;
    }
    let dir = common::dir();
    let disk = Mount::new(dir.path(), "disk", 512);
    let store = Store::open_or_create(disk.path.join("store"), &Options::default()).unwrap();
    let first = counters(&disk.path);
    let mut samples = vec![first];
    for key in 0..COMMITS {
        store.insert(Table::<u64, &[u8]>::new("t"), key, &[7; 100][..]).unwrap().wait().unwrap();
        // The last two copies are written after the acknowledgement.
        common::let_time_pass(Duration::from_millis(2));
        samples.push(counters(&disk.path));
    }
    // A busy machine only adds to these counts, as when a flush stops waiting for a slow write.
    let [bytes, flushes, switches] = [0, 1, 2].map(|counter| {
        let mut costs: Vec<u64> =
            samples.windows(2).map(|pair| pair[1][counter].saturating_sub(pair[0][counter])).collect();
        costs.sort_unstable();
        costs[costs.len() / 10]
    });
    let with_zeros = (samples[samples.len() - 1][0] - first[0]) / COMMITS;
    println!("a commit: {bytes} bytes, {with_zeros} with zeros, {flushes} flushes, {switches} context switches");
    let has_ring = store.volume().health().io == "io_uring";
    assert!(bytes <= 6 * 4096 && with_zeros <= 75_000);
    assert!(flushes <= if has_ring { 1 } else { 6 });
    assert!(switches <= if has_ring { 9 } else { 20 });
}
