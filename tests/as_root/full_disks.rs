//! The command on full disks: whatever filled them, and after any number of tries, something can be removed, and its
//! space comes back. The disks are small file systems on loop devices.

use crate::command::{command, ok, run, text};
use crate::common::{self, Child, Mount, Random, let_time_pass};
use std::path::PathBuf;
use std::time::Duration;

/// A volume on three disks, and a file of 6 MB that is stored again and again.
struct FullVolume {
    disks: Vec<Mount>,
    volume: String,
    file: PathBuf,
    dir: tempfile::TempDir,
}

impl FullVolume {
    fn new(mib: [u64; 3]) -> FullVolume {
        let dir = common::dir();
        let mut disks = Vec::new();
        for (i, mib) in mib.into_iter().enumerate() {
            disks.push(Mount::new(dir.path(), &format!("disk-{i}"), mib));
        }
        let azs: Vec<PathBuf> = disks.iter().map(|disk| disk.path.join("az")).collect();
        azs.iter().for_each(|az| std::fs::create_dir(az).unwrap());
        let volume = azs.iter().map(|az| text(az)).collect::<Vec<_>>().join(",");
        ok(&["create", &volume, "--pg-size", "64MiB"]);
        let file = dir.path().join("file");
        let mut random = Random::stream(1);
        std::fs::write(&file, (0..6_000_000).map(|_| random.below(256) as u8).collect::<Vec<u8>>()).unwrap();
        FullVolume { disks, volume, file, dir }
    }

    /// Stores the file. False if there is no space.
    fn import(&self, name: &str) -> bool {
        let ran = run(&["import", &self.volume, text(&self.file), "--name", name]);
        assert!(ran.code == 0 || ran.err.contains("space"), "{name}: {}", ran.err);
        ran.code == 0
    }

    /// Stores the file under `name` and a number until there is no space. Returns how often.
    fn fill(&self, name: &str) -> usize {
        (0..200).find(|i| !self.import(&format!("{name}-{i}"))).expect("the disks are never full")
    }

    /// Removes files, and checks that others can take their place and that all are whole.
    fn is_no_dead_end(&self, removed: &[&str]) {
        removed.iter().for_each(|name| drop(ok(&["rm", &self.volume, name])));
        assert!(self.import("new"), "removed files free no space");
        let out = self.dir.path().join("out");
        for line in ok(&["ls", &self.volume]).lines() {
            ok(&["export", &self.volume, line.split_whitespace().last().unwrap(), text(&out)]);
            assert!(std::fs::read(&out).unwrap() == std::fs::read(&self.file).unwrap(), "{line}");
        }
    }
}

#[test]
#[ignore = "needs root: mounts file systems"]
fn something_can_be_removed_after_many_tries() {
    // In the second case the smallest disk is full long before the others.
    for mib in [[160; 3], [200, 130, 170]] {
        let volume = FullVolume::new(mib);
        assert!(volume.fill("file") > 5);
        (0..12).for_each(|_| assert!(!volume.import("more")));
        volume.is_no_dead_end(&["file-0", "file-1", "file-2"]);
    }
}

#[test]
#[ignore = "needs root: mounts file systems"]
fn the_check_of_a_closed_volume_names_disks_that_are_too_full_for_its_reserve() {
    let volume = FullVolume::new([160; 3]);
    let is_reported = || run(&["info", &volume.volume, "--check", "--json"]).out.contains("disk_full");
    assert!(!is_reported());
    let kept_free = volume.disks[0].path.join("kept-free");
    std::fs::write(&kept_free, vec![1; 8 << 20]).unwrap();
    volume.disks[0].fill();
    std::fs::remove_file(kept_free).unwrap();
    assert!(is_reported());
}

/// Another program takes all that the volume has not allocated.
#[test]
#[ignore = "needs root: mounts file systems"]
fn something_can_be_removed_when_others_fill_the_disks() {
    let volume = FullVolume::new([160; 3]);
    (0..4).for_each(|i| assert!(volume.import(&format!("file-{i}"))));
    volume.disks.iter().for_each(Mount::fill);
    for _ in 0..10 {
        volume.import("more");
    }
    volume.is_no_dead_end(&["file-0", "file-1", "file-2"]);
}

#[test]
#[ignore = "needs root: mounts file systems"]
fn a_fork_without_a_reserve_can_be_removed_when_others_fill_the_disks() {
    for has_writer in [false, true] {
        let volume = FullVolume::new([64; 3]);
        ok(&["fork", &volume.volume, "trial"]);
        ok(&["import", &volume.volume, text(&volume.file), "--fork", "trial"]);
        let azs = [0, 1, 2].map(|az| volume.disks[az].path.join("az"));
        let writer = has_writer.then(|| quorate::Volume::open(azs.clone(), &quorate::Options::default()).unwrap());
        for (az, disk) in volume.disks.iter().enumerate() {
            for slot in [2 * az, 2 * az + 1] {
                std::fs::remove_file(azs[az].join(format!("forks/trial/slot-{slot}/reserve"))).unwrap();
            }
            disk.fill();
            assert!((0..1000).any(|n| std::fs::create_dir(disk.path.join(n.to_string())).is_err()));
        }
        ok(&["fork", &volume.volume, "trial", "--remove"]);
        drop(writer);
        ok(&["put", &volume.volume, "table", "key", "value"]);
    }
}

/// Processes are killed at any moment while the disks are full.
#[test]
#[ignore = "needs root: mounts file systems"]
fn something_can_be_removed_after_kills() {
    let volume = FullVolume::new([160; 3]);
    assert!(volume.fill("file") > 5);
    let mut random = Random::seeded();
    for _ in 0..12 {
        let args = ["import", &volume.volume, text(&volume.file), "--name", "more"];
        let import = Child::spawn(command(&args).stderr(std::process::Stdio::null()));
        let_time_pass(Duration::from_millis(random.below(400)));
        import.kill();
    }
    volume.is_no_dead_end(&["file-0", "file-1", "file-2"]);
}

/// Each file is removed again, but a snapshot keeps it.
#[test]
#[ignore = "needs root: mounts file systems"]
fn snapshots_that_fill_the_disks_can_be_deleted() {
    let volume = FullVolume::new([160; 3]);
    let taken = (0..60).find(|i| {
        !volume.import("file")
            || run(&["snapshot", &volume.volume, &format!("s{i}")]).code != 0
            || run(&["rm", &volume.volume, "file"]).code != 0
    });
    let taken = taken.expect("the disks are never full");
    assert!(taken > 3, "{taken}");
    for _ in 0..10 {
        volume.import("more");
    }
    (0..taken).for_each(|i| drop(ok(&["forget", &volume.volume, &format!("s{i}")])));
    assert!(volume.import("new"), "deleted snapshots free no space");
}

/// Every second file is removed, so each extent is half live, and a past state keeps all of it.
#[test]
#[ignore = "needs root: mounts file systems"]
fn compact_does_not_fill_the_disks_with_pages_that_past_states_keep() {
    let snapshot = (["snapshot", "monday"], ["forget", "monday"]);
    let window = (["window", "1d"], ["window", "off"]);
    for (keep, release) in [snapshot, window] {
        let volume = FullVolume::new([176; 3]);
        let compact = || {
            let sizes: serde_json::Value = serde_json::from_str(&ok(&["compact", &volume.volume, "--json"])).unwrap();
            ["before", "after"].map(|when| sizes[when].as_i64().unwrap())
        };
        assert!((0..8).all(|i| volume.import(&format!("file-{i}"))));
        ok(&[keep[0], &volume.volume, keep[1]]);
        (0..8).step_by(2).for_each(|i| drop(ok(&["rm", &volume.volume, &format!("file-{i}")])));
        // The six copies of one file take 36 MB.
        let [before, _] = compact();
        let [_, kept] = compact();
        let growth = kept - before;
        assert!(growth < 18_000_000, "{keep:?}: {growth}");
        ok(&[release[0], &volume.volume, release[1]]);
        // The writer of that command may already free a part of the space.
        let [_, released] = compact();
        let growth = released - kept;
        assert!(growth < -72_000_000, "{release:?}: {growth}");
    }
}

/// Each file is removed again, but the window keeps it.
#[test]
#[ignore = "needs root: mounts file systems"]
fn a_window_that_fills_the_disks_can_be_made_shorter() {
    let volume = FullVolume::new([160; 3]);
    ok(&["window", &volume.volume, "1d", "--bytes", "1GiB"]);
    let kept = (0..60).find(|_| !volume.import("file") || run(&["rm", &volume.volume, "file"]).code != 0);
    assert!(kept.expect("the disks are never full") > 3);
    for _ in 0..10 {
        volume.import("more");
    }
    ok(&["window", &volume.volume, "off"]);
    assert!(volume.import("new"), "a shorter window frees no space");
}

/// A rewind discards the files that fill the disks, but keeps them for its undo.
#[test]
#[ignore = "needs root: mounts file systems"]
fn the_state_before_a_rewind_that_fills_the_disks_can_be_deleted() {
    let volume = FullVolume::new([64; 3]);
    ok(&["snapshot", &volume.volume, "empty"]);
    assert!(volume.fill("file") > 1);
    let rewound = ok(&["backtrack", &volume.volume, "--to", "empty"]);
    assert!(!volume.import("more"));
    assert!(ok(&["info", &volume.volume, "--verbose"]).contains("1 snapshot and the state before 1 rewind"));
    assert!(ok(&["forget", &volume.volume, "--rewinds"]).contains("the state before 1 rewind"));
    assert!(ok(&["forget", &volume.volume, "--rewinds"]).starts_with("no state"));
    volume.is_no_dead_end(&[]);
    assert_ne!(run(&["backtrack", &volume.volume, "--to", rewound.split_whitespace().last().unwrap()]).code, 0);
    assert!(ok(&["snapshots", &volume.volume]).contains("empty"));
}
