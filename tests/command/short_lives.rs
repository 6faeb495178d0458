//! Processes that end early, one after the other.

use super::{command, ok, text};
use crate::common::{self, Child, Random};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::Duration;

/// Bytes on disk below a directory.
fn disk_use(at: &Path) -> u64 {
    let of = |entry: std::io::Result<std::fs::DirEntry>| {
        let path = entry.unwrap().path();
        if path.is_dir() { disk_use(&path) } else { path.symlink_metadata().map_or(0, |file| file.blocks() * 512) }
    };
    std::fs::read_dir(at).unwrap().map(of).sum()
}

/// Makes a volume and a file of 22 MiB in `dir`, and imports the file.
fn volume_and_file(dir: &Path, random: &mut Random) -> [PathBuf; 2] {
    let [volume, file] = ["volume", "file"].map(|name| dir.join(name));
    let content: Vec<u8> = (0..22 << 17).flat_map(|_| random.below(u64::MAX).to_le_bytes()).collect();
    std::fs::write(&file, content).unwrap();
    ok(&["create", text(&volume)]);
    ok(&["import", text(&volume), text(&file)]);
    [volume, file]
}

#[test]
fn short_imports_leave_a_volume_small() {
    let dir = common::dir();
    let [volume, file] = volume_and_file(dir.path(), &mut Random::seeded());
    for _ in 0..common::cases(12, 60) {
        ok(&["import", text(&volume), text(&file)]);
    }
    assert!(disk_use(&volume) < 1 << 30, "{} MiB on disk", disk_use(&volume) >> 20);
    ok(&["verify", text(&volume)]);
}

#[test]
fn killed_imports_leave_a_volume_small() {
    let (dir, mut random) = (common::dir(), Random::seeded());
    let [volume, file] = volume_and_file(dir.path(), &mut random);
    let v = text(&volume);
    let import = ["import", v, text(&file)];
    let mut most = 0;
    for _ in 0..common::cases(16, 60) {
        let child = Child::with_lines(command(&import).stderr(Stdio::null()));
        // A fast import is killed when it has stored the file, or it would close the volume.
        child.line(Duration::from_millis(250 + random.below(300)));
        child.kill();
        most = most.max(disk_use(&volume));
    }
    println!("at most {} MiB on disk", most >> 20);
    assert!(most < 1 << 30, "{} MiB on disk", most >> 20);
    // Two slots may lack the last commits of a killed writer.
    ok(&["repair", v]);
    ok(&["verify", v]);
}
