//! The format version only rises, and data or processes with a version that this release does not know are refused.

use super::data::{Stored, vectors};
use crate::command::{command, ran, text};
use crate::common;
use quorate::backup::{Archive, BackupError, Bucket};
use quorate::{AskError, ErrorKind, Options, RemoteError, Volume};
use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};

const CURRENT: u32 = 6;

fn version_at_12(bytes: &[u8]) -> u32 {
    u32::from_le_bytes(bytes[12..16].try_into().unwrap())
}

/// The versions of both copies of each superblock in the slots below `below` in each AZ.
fn versions(volume: &Path, below: &str) -> Vec<u32> {
    let slots = (0..6).map(|slot| volume.join(format!("az-{}/{below}/slot-{slot}", slot / 2)));
    let files = slots.flat_map(|slot| slot.read_dir().unwrap()).map(Result::unwrap);
    let superblocks = files.filter(|file| file.file_name().to_str().unwrap().starts_with("epoch-"));
    let of_file =
        |file: fs::DirEntry| Vec::from_iter(fs::read(file.path()).unwrap().chunks(16 << 10).map(version_at_12));
    superblocks.flat_map(of_file).collect::<BTreeSet<_>>().into_iter().collect()
}

fn newest_lineage(stored: &Stored) -> PathBuf {
    stored.0.path().join("bucket/line").read_dir().unwrap().map(|file| file.unwrap().path()).min().unwrap()
}

fn stored(archive: &str) -> (Stored, String) {
    let stored = Stored::extract(&vectors().join(archive));
    let bucket = format!("file://{}/bucket", text(stored.0.path()));
    (stored, bucket)
}

#[test]
fn reading_keeps_the_version_of_a_volume_or_fork_and_writing_raises_it() {
    let (stored, _) = stored("volumes/0.5.0/journal-plain.tar.gz");
    let both = || [".", "forks/trial"].map(|below| versions(&stored.0.path().join("db"), below));
    stored.ok(&["get", "db", "notes", "key"]);
    stored.ok(&["get", "db", "notes", "key", "--fork", "trial"]);
    assert_eq!(both(), [[2], [2]]);
    stored.ok(&["put", "db", "notes", "key", "new", "--fork", "trial"]);
    assert_eq!(both()[1], [CURRENT]);
    stored.ok(&["put", "db", "notes", "key", "new"]);
    assert_eq!(both(), [[CURRENT], [CURRENT]]);
}

#[test]
fn the_first_upload_raises_the_version_of_a_bucket() {
    let (stored, bucket) = stored("commands/0.5.0/plain.tar.gz");
    let version = || version_at_12(&fs::read(newest_lineage(&stored)).unwrap());
    stored.ok(&["follow", "far", "--from", &bucket, "--once"]);
    assert_eq!((version(), versions(&stored.0.path().join("far"), ".")), (1, vec![CURRENT]));
    stored.ok(&["put", "closed", "notes", "key", "shipped"]);
    stored.ok(&["backup", "run", "closed", &bucket, "--once", "--plain"]);
    assert_eq!(version(), CURRENT);
}

#[test]
fn a_bucket_of_a_newer_format_is_refused_and_left_alone() {
    let (stored, bucket) = stored("commands/0.5.0/plain.tar.gz");
    let at = stored.0.path();
    let mut lineage = fs::read(newest_lineage(&stored)).unwrap();
    lineage[12..16].copy_from_slice(&(CURRENT + 1).to_le_bytes());
    let checksum = crc32fast::hash(&lineage[12..]);
    lineage[8..12].copy_from_slice(&checksum.to_le_bytes());
    fs::write(newest_lineage(&stored), lineage).unwrap();
    let before = common::bytes_below(&at.join("bucket"));

    let refusal = Archive::open(Bucket::url(&bucket).unwrap(), &Options::default()).err().unwrap();
    assert!(matches!(refusal, BackupError::Remote(RemoteError::NewerFormat { version: 7, .. })), "{refusal}");
    assert_eq!(refusal.kind(), ErrorKind::Invalid);
    stored.ok(&["put", "closed", "notes", "key", "not shipped"]);
    let [volume, new] = ["closed", "new"].map(|name| at.join(name));
    let ship = ["backup", "run", text(&volume), &bucket, "--once", "--plain"];
    for args in [
        &ship[..],
        &[&ship[..], &["--anew"]].concat(),
        &[&ship[..], &["--adopt"]].concat(),
        &["restore", &bucket, text(&new)],
        &["follow", text(&new), "--from", &bucket, "--once"],
    ] {
        let ran = ran(command(args).output().unwrap());
        assert!(ran.code == 1 && ran.err.contains("format version 7"), "{args:?}: {}", ran.err);
    }
    assert!(common::bytes_below(&at.join("bucket")) == before);
}

#[test]
fn a_writer_with_another_protocol_is_not_asked() {
    let dir = common::dir();
    let volume = Volume::create(dir.path(), &Options::default()).unwrap();
    let lock = format!("lock-{}", volume.health().epoch);
    for az in 0..3 {
        let path = dir.path().join(format!("az-{az}")).join(&lock);
        fs::write(&path, fs::read_to_string(&path).unwrap().replace(" door-", " door-9")).unwrap();
    }
    let writer = Volume::open_read_only(dir.path(), &Options::default()).unwrap().running_writer().unwrap();
    let refusal = writer.snapshot("monday").unwrap_err();
    assert!(matches!(refusal, AskError::NoDoor { .. }) && refusal.to_string().contains("another release"));
    assert!(volume.snapshots().is_empty());
    volume.close().unwrap();
}
