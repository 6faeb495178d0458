//! A reader keeps its state while writers come, rewrite everything, and go.
#![cfg(all(target_os = "linux", not(quorate_posix)))]

use crate::common::{self, Child, PATIENCE, say, until};
use quorate::{Options, PageId, ReadError, View, Volume};
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::time::Duration;

const MIB: u64 = 1 << 20;
/// Together they take 4 MiB.
const PAGES: u64 = 256;

fn options() -> Options {
    Options::default().checkpoint_bytes(2 * MIB).cache_bytes(0)
}

fn contents(page: u64, round: u64) -> Vec<u8> {
    (0..2048).flat_map(|at| (page << 40 | round << 20 | at).wrapping_mul(0x9e37_79b9_7f4a_7c15).to_le_bytes()).collect()
}

/// Writes every page, and reclaims all the log that can be reclaimed.
fn rewrite(volume: &Volume, round: u64) {
    for first in (1..=PAGES).step_by(64) {
        let mut mtr = volume.begin();
        for page in first..first + 64 {
            assert!(round > 0 || mtr.alloc().unwrap() == PageId(page));
            mtr.put(PageId(page), contents(page, round));
        }
        mtr.commit().unwrap().wait().unwrap();
    }
    assert!(volume.compact(PATIENCE));
}

fn created(at: &Path, options: &Options) -> Volume {
    let volume = Volume::create(at, options).unwrap();
    rewrite(&volume, 0);
    volume
}

fn check(view: &View, round: u64) -> Result<(), ReadError> {
    for page in 1..=PAGES {
        assert!(view.read(PageId(page))?[..] == contents(page, round), "page {page}");
    }
    Ok(())
}

fn new_view(at: &Path) -> View {
    Volume::open_read_only(at, &options()).unwrap().view()
}

/// The bytes that the files of one slot take on the disk.
fn slot_bytes(at: &Path) -> u64 {
    let files = std::fs::read_dir(at.join("az-0/slot-0")).unwrap();
    files.filter_map(|file| file.ok()?.metadata().ok()).map(|file| file.blocks() * 512).sum()
}

#[test]
fn a_view_outlives_its_reader_and_several_writers() {
    let dir = common::dir();
    created(dir.path(), &options()).close().unwrap();
    let first = new_view(dir.path());
    let mut second = None;
    for round in 1..=3 {
        let volume = Volume::open(dir.path(), &options().door(round != 2)).unwrap();
        rewrite(&volume, round);
        second.get_or_insert_with(|| new_view(dir.path()));
        volume.close().unwrap();
    }
    check(&first, 0).unwrap();
    check(&second.unwrap(), 1).unwrap();
}

#[test]
fn the_view_of_a_member_outlives_several_writers() {
    let dir = common::dir();
    created(dir.path(), &options()).close().unwrap();
    let member = Volume::join(dir.path(), &options()).unwrap();
    let view = member.view();
    for round in 1..=3 {
        let volume = Volume::open(dir.path(), &options().door(round != 2)).unwrap();
        until(|| member.health().epoch == volume.health().epoch);
        rewrite(&volume, round);
        volume.close().unwrap();
        until(|| matches!(member.writer(), Err(quorate::NotHere::Vacant { .. })));
    }
    check(&view, 0).unwrap();
    let volume = Volume::open(dir.path(), &options()).unwrap();
    assert!(volume.compact(PATIENCE));
    let before = slot_bytes(dir.path());
    drop(view);
    until(|| volume.compact(PATIENCE) && slot_bytes(dir.path()) + 3 * MIB <= before);
}

#[test]
fn the_reader_of_a_fork_keeps_its_state() {
    let dir = common::dir();
    let parent = created(dir.path(), &options());
    parent.create_fork("trial", None).unwrap();
    let fork = parent.open_fork("trial", &options()).unwrap();
    rewrite(&fork, 1);
    let place = quorate::Placement::new([0, 1, 2].map(|az| dir.path().join(format!("az-{az}/forks/trial"))));
    let view = Volume::open_read_only(place, &options()).unwrap().view();
    (2..=4).for_each(|round| rewrite(&fork, round));
    rewrite(&parent, 5);
    check(&view, 1).unwrap();
    assert!(parent.health().space.allocated < 16 * MIB, "{:?}", parent.health().space);
}

#[test]
fn child_that_reads() {
    let Some(at) = std::env::var_os("READER_AT") else { return };
    let _view = new_view(Path::new(&at));
    say("reading");
    common::let_time_pass(PATIENCE);
}

#[test]
fn a_reader_holds_only_its_own_state_and_nothing_once_it_is_killed() {
    let dir = common::dir();
    let volume = created(dir.path(), &options());
    let reader = Child::start(child_that_reads, &[("READER_AT", dir.path().display().to_string())]);
    reader.until("reading", PATIENCE).unwrap();
    (1..=4).for_each(|round| rewrite(&volume, round));
    let held = volume.health().space.pinned;
    assert!((3 * MIB..12 * MIB).contains(&held), "{held}");
    // A later reader does not take over what the first one holds.
    let later = new_view(dir.path());
    let before = slot_bytes(dir.path());
    reader.kill();
    until(|| volume.health().space.pinned == 0 && slot_bytes(dir.path()) + 3 * MIB <= before);
    check(&later, 4).unwrap();
}

#[test]
fn a_reader_gives_way_at_the_limits_of_views() {
    for (time, bytes) in [(Duration::MAX, 2 * MIB), (Duration::from_millis(500), u64::MAX)] {
        let dir = common::dir();
        let volume = created(dir.path(), &options().view_max(time, bytes));
        let view = new_view(dir.path());
        (1..=4).for_each(|round| rewrite(&volume, round));
        until(|| volume.health().space.pinned == 0);
        let read = check(&view, 0);
        assert!(matches!(read, Err(ReadError::ReadPointGone(_))), "{time:?}: {read:?}, {:?}", volume.health().space);
    }
}
