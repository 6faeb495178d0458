//! Disks that are not mounted. Their mount points look like blank disks.

use crate::engine::format::file_name::FileName;
use crate::engine::quorum::mounts::SlotMount;
use crate::sim::scenario::{Passed, ScriptedWriter, Testbed, ensure};

const DISK: SlotMount = SlotMount { own: true, depth: 1, file_system: 7 };
const PLAIN: SlotMount = SlotMount { own: false, depth: 3, file_system: 8 };

/// A new volume, of which E and F lie on a disk, and the others in plain directories.
fn volume_with_a_disk() -> Passed<(Testbed, ScriptedWriter)> {
    let testbed = Testbed::new();
    testbed.mount("ABCD", PLAIN);
    testbed.mount("EF", DISK);
    let w = testbed.create()?;
    Ok((testbed, w))
}

/// The disk is gone, and its mount point is an empty directory.
fn unmount(testbed: &Testbed) {
    testbed.blank("EF");
    testbed.mount("EF", PLAIN);
}

fn nothing_is_made_there(testbed: &Testbed, epoch: u64) -> Passed {
    let is_formatted = |name| testbed.has(name, FileName::Epoch(epoch)) || testbed.has(name, FileName::Claim(epoch));
    ensure(!is_formatted("E") && !is_formatted("F"), "W1: a copy is made at the mount point of a disk")
}

/// The disk of E and F is unmounted, and F is to rejoin. The disk is mounted again later.
pub fn a_disk_that_is_not_mounted_is_not_blank() -> Passed {
    let (testbed, w) = volume_with_a_disk()?;
    let (e, f) = (testbed.copy_files("E"), testbed.copy_files("F"));
    unmount(&testbed);
    w.make_unavailable("EF")?;
    w.tick(200)?;
    nothing_is_made_there(&testbed, 1)?;
    testbed.mount("EF", DISK);
    testbed.replace_files("E", e);
    testbed.replace_files("F", f);
    w.tick(20_000)?;
    ensure(w.is_live("E") && w.is_live("F"), "A1: the disk is mounted again, and its slots do not rejoin")?;
    // An emptied disk is a blank one.
    testbed.blank("F");
    w.make_unavailable("F")?;
    w.tick(20_000)?;
    ensure(w.is_live("F"), "A1: the disk was emptied, and its slot does not rejoin")
}

/// The disk of E and F is missing at one open, and unmounted at the next. Only A to D remember that it was a disk.
pub fn the_mount_of_an_absent_slot_is_remembered() -> Passed {
    let (testbed, w) = volume_with_a_disk()?;
    w.kill();
    testbed.open("ABCD")?.kill();
    unmount(&testbed);
    let w = testbed.open("ABCDEF")?;
    nothing_is_made_there(&testbed, 3)?;
    w.tick(200)?;
    nothing_is_made_there(&testbed, 3)
}
