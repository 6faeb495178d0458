//! Power cuts on disks with a volatile write cache, below the kernel's own ext4 and xfs. src/manual/testing.md describes
//! the method and its limits.

mod checks;
mod contents;
mod coverage;
mod disks;
mod image;
mod jobs;
mod plan;
mod recording;
mod series;
mod server;
mod stand_in;
mod survival;
mod workload;

use crate::common;
use image::Image;
use recording::Cut;
use survival::{Event, Odds};

type Outcome<T = ()> = Result<T, Box<dyn std::error::Error + Send + Sync>>;

fn blank(kind: &str, disks: usize) -> Cut {
    Cut { images: (0..disks).map(|_| Image::formatted(kind)).collect(), ..Cut::default() }
}

#[test]
#[ignore = "needs root: mounts file systems"]
fn no_cut_loses_a_commit_on_ext4() {
    series::run("ext4");
}

#[test]
#[ignore = "needs root: mounts file systems"]
fn no_cut_loses_a_commit_on_xfs() {
    series::run("xfs");
}

#[test]
#[ignore = "needs root: mounts file systems"]
fn only_the_faulty_stand_ins_lose() {
    for kind in ["ext4", "xfs"] {
        let blank = blank(kind, 1);
        for (stand_in, is_faulty) in [("good stand-in", false), ("no flush", true), ("early flush", true)] {
            let recording = jobs::record(stand_in, kind, &blank, 1).unwrap();
            if is_faulty {
                let mut losses = recording.acknowledgements().into_iter().filter_map(|moment| {
                    jobs::check("blocks", kind, &recording.cut(moment, Odds::ALL_MISSING, 1), 1).err()
                });
                let loss = losses.next().unwrap_or_else(|| panic!("{kind}, {stand_in}: no cut has lost anything"));
                assert!(loss.contains("commits are lost"), "{kind}, {stand_in}: {loss}");
                println!("{kind}, {stand_in}: loses, as it must");
                continue;
            }
            let cuts = common::cases(4, 100);
            for turn in 0..cuts {
                let cut = recording.cut(recording.moment(turn, turn), series::odds(turn), turn);
                assert_eq!(jobs::check("blocks", kind, &cut, 1), Ok(()), "{kind}, {stand_in}");
            }
            println!("{kind}, {stand_in}: {cuts} cuts, no loss");
        }
    }
}

#[test]
#[ignore = "needs root: mounts file systems"]
fn no_cut_in_a_swap_leaves_a_slot_without_its_stripe() {
    for kind in ["ext4", "xfs"] {
        let recording = jobs::record("swaps", kind, &blank(kind, 3), 0).unwrap();
        let first = recording.acknowledgements().pop().unwrap();
        let cuts = common::cases(2, 30);
        for turn in 1..=cuts {
            let moment = first + (recording.events.len() - first) * turn as usize / (cuts as usize + 1);
            let cut = recording.cut(moment, series::odds(turn), turn);
            assert_eq!(jobs::check("first stripe", kind, &cut, 0), Ok(()), "{kind}, cut {turn}");
        }
    }
}

/// The third disk has every commit, so only the check without three slots can notice.
#[test]
#[ignore = "needs root: mounts file systems"]
fn a_volume_loses_if_two_disks_ignore_flushes() {
    let mut recording = jobs::record("brief run", "ext4", &blank("ext4", 3), 0).unwrap();
    let moments = recording.acknowledgements();
    for event in &mut recording.events[moments[0]..] {
        // No disk has this number.
        if let Event::Flush { disk: disk @ (0 | 1) } = event {
            *disk = 3;
        }
    }
    let loss = jobs::check("three slots", "ext4", &recording.cut(moments[20], Odds::ALL_MISSING, 0), 0).unwrap_err();
    assert!(loss.contains("without the slots") && loss.contains("commits are lost"), "{loss}");
}
