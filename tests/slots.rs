//! Slots as an open may find them: blank, of another volume, swapped, stale, half copied, missing, damaged. While
//! enough slots are good, the open succeeds and the data is right. Otherwise the error is typed. A wrong disk is
//! refused and left unchanged.

use crate::common::fixture::{Fixture, PAGE, empty, open, read_only, replace, slot, unreachable};
use crate::common::{self, let_time_pass, until, until_or};
use quorate::{OpenError, PageId, Slot, SlotFault, SlotFaults, SuperFault};
use std::collections::BTreeMap;
use std::fs;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::sync::Mutex;
use std::time::Duration;

fn exchange(a: &Path, b: &Path) {
    let aside = a.with_extension("aside");
    fs::rename(a, &aside).unwrap();
    fs::rename(b, a).unwrap();
    fs::rename(&aside, b).unwrap();
}

/// The slot's files whose names begin with `begins`.
fn files(dir: &Path, begins: &str) -> Vec<PathBuf> {
    let name = |p: &PathBuf| p.file_name().unwrap().to_str().unwrap().starts_with(begins);
    let mut files: Vec<PathBuf> = fs::read_dir(dir).unwrap().map(|e| e.unwrap().path()).filter(name).collect();
    files.sort();
    assert!(!files.is_empty(), "{} has a {begins} file", dir.display());
    files
}

/// Damages superblocks in every epoch file, which has two: number 0 and number 1.
fn ruin(dir: &Path, superblocks: &[u64]) {
    for file in files(dir, "epoch-") {
        let file = fs::File::options().write(true).open(file).unwrap();
        superblocks.iter().for_each(|n| file.write_all_at(&[0xA5; 16 << 10], n * (16 << 10)).unwrap());
    }
}

/// Changes a byte of both superblocks in every epoch file, and corrects their checksums.
fn forge(dir: &Path, at: usize, byte: u8) {
    for path in files(dir, "epoch-") {
        let mut bytes = fs::read(&path).unwrap();
        for superblock in bytes.chunks_mut(16 << 10) {
            superblock[at] = byte;
            let mut crc = crc32fast::Hasher::new();
            crc.update(&superblock[..8]);
            crc.update(&superblock[12..]);
            superblock[8..12].copy_from_slice(&crc.finalize().to_le_bytes());
        }
        fs::write(path, bytes).unwrap();
    }
}

struct Case {
    name: &'static str,
    make: fn(&Path, &Fixture),
    /// The slots that a read-only open cannot use, with words of the fault that it reports.
    faults: &'static [(u8, &'static str)],
    /// Slots whose bytes no open may change.
    untouched: &'static [u8],
}

const CASES: &[Case] = &[
    Case { name: "an undamaged volume", make: |_, _| (), faults: &[], untouched: &[] },
    Case { name: "a blank slot", make: |at, _| empty(&slot(at, 2)), faults: &[(2, "blank")], untouched: &[] },
    Case {
        name: "a blank AZ",
        make: |at, _| [0, 1].iter().for_each(|s| empty(&slot(at, *s))),
        faults: &[(0, "blank"), (1, "blank")],
        untouched: &[],
    },
    Case {
        name: "an empty AZ directory",
        make: |at, _| empty(&common::azs(at)[1]),
        faults: &[(2, "blank"), (3, "blank")],
        untouched: &[],
    },
    Case {
        name: "an AZ directory that is missing",
        make: |at, _| fs::remove_dir_all(&common::azs(at)[2]).unwrap(),
        faults: &[(4, "missing"), (5, "missing")],
        untouched: &[],
    },
    Case {
        name: "a slot directory that is missing",
        make: |at, _| fs::remove_dir_all(slot(at, 5)).unwrap(),
        faults: &[(5, "blank")],
        untouched: &[],
    },
    Case { name: "a slot that is a file", make: |at, _| unreachable(at, 1), faults: &[(1, "")], untouched: &[1] },
    Case {
        name: "two blank slots in two AZs",
        make: |at, _| [1, 4].iter().for_each(|s| empty(&slot(at, *s))),
        faults: &[(1, "blank"), (4, "blank")],
        untouched: &[],
    },
    Case {
        name: "three blank slots",
        make: |at, _| [1, 2, 4].iter().for_each(|s| empty(&slot(at, *s))),
        faults: &[(1, "blank"), (2, "blank"), (4, "blank")],
        untouched: &[],
    },
    Case {
        name: "another volume's slot",
        make: |at, f| replace(&slot(at, 3), &slot(&f.at("other"), 3)),
        faults: &[(3, "another volume")],
        untouched: &[3],
    },
    Case {
        name: "another volume's AZ",
        make: |at, f| replace(&common::azs(at)[0], &common::azs(&f.at("other"))[0]),
        faults: &[(0, "another volume"), (1, "another volume")],
        untouched: &[0, 1],
    },
    Case {
        name: "another volume's AZ of another number",
        make: |at, f| replace(&common::azs(at)[0], &common::azs(&f.at("other"))[1]),
        faults: &[(0, "right disk"), (1, "right disk")],
        untouched: &[0, 1],
    },
    Case {
        name: "one AZ twice",
        make: |at, _| replace(&common::azs(at)[2], &common::azs(at)[1]),
        faults: &[(4, "right disk"), (5, "right disk")],
        untouched: &[4, 5],
    },
    Case {
        name: "two slots exchanged",
        make: |at, _| exchange(&slot(at, 0), &slot(at, 5)),
        faults: &[(0, "slot 5"), (5, "slot 0")],
        untouched: &[0, 5],
    },
    Case {
        name: "the two slots of an AZ exchanged",
        make: |at, _| exchange(&slot(at, 2), &slot(at, 3)),
        faults: &[(2, "slot 3"), (3, "slot 2")],
        untouched: &[2, 3],
    },
    Case {
        name: "one slot twice",
        make: |at, _| replace(&slot(at, 4), &slot(at, 1)),
        faults: &[(4, "slot 1")],
        untouched: &[4],
    },
    Case {
        name: "an old copy of a slot",
        make: |at, f| replace(&slot(at, 4), &slot(&f.at("old"), 4)),
        faults: &[],
        untouched: &[],
    },
    Case {
        name: "an old copy of an AZ",
        make: |at, f| replace(&common::azs(at)[2], &common::azs(&f.at("old"))[2]),
        faults: &[],
        untouched: &[],
    },
    Case {
        name: "old copies of three slots",
        make: |at, f| [0, 2, 4].iter().for_each(|s| replace(&slot(at, *s), &slot(&f.at("old"), *s))),
        faults: &[],
        untouched: &[],
    },
    Case {
        name: "no epoch files",
        make: |at, _| files(&slot(at, 1), "epoch-").iter().for_each(|f| fs::remove_file(f).unwrap()),
        faults: &[(1, "no valid superblock")],
        untouched: &[],
    },
    Case {
        name: "segments alone",
        make: |at, _| {
            for begins in ["epoch-", "claim-"] {
                files(&slot(at, 1), begins).iter().for_each(|f| fs::remove_file(f).unwrap());
            }
        },
        faults: &[(1, "no valid superblock")],
        untouched: &[],
    },
    Case {
        name: "no segment",
        make: |at, _| files(&slot(at, 0), "seg-").iter().for_each(|f| fs::remove_file(f).unwrap()),
        faults: &[],
        untouched: &[],
    },
    Case {
        name: "no segment on three",
        make: |at, _| {
            [0, 3, 5]
                .iter()
                .for_each(|s| files(&slot(at, *s), "seg-").iter().for_each(|f| fs::remove_file(f).unwrap()));
        },
        faults: &[],
        untouched: &[],
    },
    Case {
        name: "an empty segment",
        make: |at, _| files(&slot(at, 0), "seg-").iter().for_each(|f| fs::write(f, "").unwrap()),
        faults: &[],
        untouched: &[],
    },
    Case {
        name: "a truncated segment",
        make: |at, _| {
            for file in files(&slot(at, 3), "seg-") {
                fs::File::options().write(true).open(file).unwrap().set_len(10_000).unwrap();
            }
        },
        faults: &[],
        untouched: &[],
    },
    Case { name: "a damaged first superblock", make: |at, _| ruin(&slot(at, 3), &[0]), faults: &[], untouched: &[] },
    Case { name: "a damaged second superblock", make: |at, _| ruin(&slot(at, 3), &[1]), faults: &[], untouched: &[] },
    Case {
        name: "a damaged superblock on every slot",
        make: |at, _| (0..6).for_each(|s| ruin(&slot(at, s), &[u64::from(s) % 2])),
        faults: &[],
        untouched: &[],
    },
    Case {
        name: "both superblocks damaged",
        make: |at, _| ruin(&slot(at, 3), &[0, 1]),
        faults: &[(3, "no valid superblock")],
        untouched: &[],
    },
    Case {
        name: "both superblocks damaged on an AZ",
        make: |at, _| [4, 5].iter().for_each(|s| ruin(&slot(at, *s), &[0, 1])),
        faults: &[(4, "no valid superblock"), (5, "no valid superblock")],
        untouched: &[],
    },
    Case {
        name: "a superblock of a newer version",
        make: |at, _| forge(&slot(at, 2), 12, 9),
        faults: &[(2, "version 9")],
        untouched: &[2],
    },
    Case {
        name: "a superblock with an unknown feature",
        make: |at, _| forge(&slot(at, 2), 17, 1),
        faults: &[(2, "0x100")],
        untouched: &[2],
    },
    Case {
        name: "a claim of a much higher epoch",
        make: |at, _| fs::write(slot(at, 2).join("claim-5000"), "").unwrap(),
        faults: &[],
        untouched: &[],
    },
    Case {
        name: "an epoch file that is garbage, above all others",
        make: |at, _| fs::write(slot(at, 2).join("epoch-700"), [3; 40_000]).unwrap(),
        faults: &[],
        untouched: &[],
    },
    Case {
        name: "a tail file that is garbage",
        make: |at, _| (0..6).for_each(|s| fs::write(slot(at, s).join("tail-2"), [3; 100_000]).unwrap()),
        faults: &[],
        untouched: &[],
    },
    Case {
        name: "files of other programs",
        make: |at, _| {
            for name in ["lost+found", "notes.txt", "seg-1", "claim-", "epoch-x"] {
                (0..6).for_each(|s| fs::write(slot(at, s).join(name), "mine").unwrap());
            }
        },
        faults: &[],
        untouched: &[],
    },
];

#[test]
#[ignore = "slow: .ci/tests runs it"]
fn slots_in_each_state_lose_no_data() {
    let fixture = Fixture::new();
    let failed = Mutex::new(Vec::new());
    let cases = Mutex::new(CASES.iter().flat_map(|case| ["closed", "killed"].map(|of| (case, of))));
    std::thread::scope(|scope| {
        for _ in 0..6 {
            scope.spawn(|| {
                loop {
                    let Some((case, of)) = cases.lock().unwrap().next() else { return };
                    let what = format!("{} ({of})", case.name);
                    let run = std::panic::AssertUnwindSafe(|| one(&fixture, case, of, &what));
                    if std::panic::catch_unwind(run).is_err() {
                        failed.lock().unwrap().push(what);
                    }
                }
            });
        }
    });
    let failed = failed.into_inner().unwrap();
    assert!(failed.is_empty(), "{} of {} failed: {failed:#?}", failed.len(), 2 * CASES.len());
}

fn one(fixture: &Fixture, case: &Case, of: &str, what: &str) {
    let at = fixture.fresh(of);
    (case.make)(&at, fixture);
    let wrong: Vec<_> = case.untouched.iter().map(|s| (slot(&at, *s), contents(&slot(&at, *s)))).collect();
    let untouched = |when: &str| {
        for (path, before) in &wrong {
            assert!(contents(path) == *before, "{what}: {} was changed {when}", path.display());
        }
    };
    let before = common::bytes_below(&at);
    let reader = read_only(&at).unwrap_or_else(|e| panic!("{what}: read-only: {e}"));
    fixture.check(|p| reader.view().read(p), &format!("{what}: read-only at settled"));
    fixture.check(|p| reader.view_visible().read(p), &format!("{what}: read-only"));
    for s in reader.health().slots {
        let want = case.faults.iter().find(|(n, _)| *n == s.slot.0).map(|(_, text)| *text);
        match (&s.fault, want) {
            (None, None) => (),
            (Some(fault), Some(text)) => assert!(fault.contains(text), "{what}: slot {}: {fault}", s.slot),
            (got, want) => panic!("{what}: slot {}: {got:?} and not {want:?}", s.slot),
        }
    }
    drop(reader);
    assert!(common::bytes_below(&at) == before, "{what}: a read-only open changed something");

    let mut text = [0; 8];
    for turn in 1..=3u8 {
        let volume = open(&at).unwrap_or_else(|e| panic!("{what}: open {turn}: {e}"));
        fixture.check(|p| volume.read(p), &format!("{what}: open {turn}"));
        let root = volume.read(PageId::ROOT).unwrap();
        assert_eq!(root[..8], text, "{what}: open {turn}: the commit of the open before");
        text.fill(turn);
        common::patch(&volume, PageId::ROOT, 0, &text);
        // Time for an unavailable slot to be tried again, and for the filler record.
        let_time_pass(Duration::from_millis(60));
        let health = volume.health();
        for s in case.untouched {
            assert!(health.slots[usize::from(*s)].away.is_some(), "{what}: slot {s} is in use");
        }
        if turn == 2 {
            drop(volume);
        } else {
            volume.close().unwrap_or_else(|e| panic!("{what}: close {turn}: {e}"));
        }
        untouched(&format!("by open {turn}"));
    }
}

/// The files of a directory, or the file in its place.
fn contents(path: &Path) -> BTreeMap<PathBuf, Vec<u8>> {
    if path.is_file() {
        BTreeMap::from([(path.to_path_buf(), fs::read(path).unwrap())])
    } else {
        common::bytes_below(path)
    }
}

fn quorum(e: OpenError, what: &str) -> SlotFaults {
    match e {
        OpenError::Quorum { slots, .. } => slots,
        other => panic!("{what}: {other:?}"),
    }
}

#[test]
#[ignore = "slow: .ci/tests runs it"]
fn four_reachable_slots_can_be_written_and_three_can_be_read() {
    let fixture = Fixture::new();
    for missing in 0u8..64 {
        let of = if missing % 2 == 0 { "killed" } else { "closed" };
        let (at, gone) = (fixture.fresh(of), missing.count_ones());
        let what = format!("{of}, without {missing:06b}");
        let away: Vec<u8> = (0..6).filter(|s| missing >> s & 1 == 1).collect();
        away.iter().for_each(|s| unreachable(&at, *s));
        let before = common::bytes_below(&at);
        let told = |slots: SlotFaults| {
            let told: Vec<u8> = slots.0.iter().map(|(s, _)| s.0).collect();
            assert_eq!(told, away, "{what}: {slots}");
            assert!(slots.0.iter().all(|(_, f)| matches!(f, SlotFault::Io(_))), "{what}: {slots}");
        };
        match read_only(&at) {
            Ok(reader) => {
                assert!(gone <= 3, "{what}");
                fixture.check(|p| reader.view().read(p), &what);
            }
            Err(e) => {
                assert!(gone > 3, "{what}: {e}");
                told(quorum(e, &what));
            }
        }
        match open(&at) {
            Ok(volume) => {
                assert!(gone <= 2, "{what}");
                fixture.check(|p| volume.read(p), &what);
                common::patch(&volume, PageId::ROOT, 0, b"new");
                volume.close().unwrap();
                let volume = open(&at).unwrap();
                assert_eq!(&volume.read(PageId::ROOT).unwrap()[..3], b"new");
            }
            Err(e) => {
                assert!(gone > 2, "{what}: {e}");
                told(quorum(e, &what));
                assert!(common::bytes_below(&at) == before, "{what}: a refused open changed something");
            }
        }
    }
}

#[test]
fn too_many_blank_or_wrong_slots_are_refused_and_nothing_is_changed() {
    let fixture = Fixture::new();
    type Make = fn(&Path, &Fixture);
    type Is = fn(&SlotFault) -> bool;
    let cases: [(&str, Make, Is, usize); 5] = [
        (
            "four blank slots",
            |at, _| [0, 1, 2, 3].iter().for_each(|s| empty(&slot(at, *s))),
            |f| matches!(f, SlotFault::Blank),
            4,
        ),
        (
            "two AZs exchanged",
            |at, _| exchange(&common::azs(at)[0], &common::azs(at)[1]),
            |f| matches!(f, SlotFault::Io(_)),
            4,
        ),
        (
            "two AZs' slots exchanged",
            |at, _| [0, 1].iter().for_each(|s| exchange(&slot(at, *s), &slot(at, s + 2))),
            |f| matches!(f, SlotFault::Swapped(_)),
            4,
        ),
        (
            "three slots of each of two volumes",
            |at, f| [0, 2, 4].iter().for_each(|s| replace(&slot(at, *s), &slot(&f.at("other"), *s))),
            |f| matches!(f, SlotFault::Foreign(_)),
            6,
        ),
        (
            "no superblock on four",
            |at, _| [0, 1, 2, 5].iter().for_each(|s| ruin(&slot(at, *s), &[0, 1])),
            |f| matches!(f, SlotFault::NoSuperblock),
            4,
        ),
    ];
    for (what, make, fault, count) in cases {
        for of in ["closed", "killed"] {
            let at = fixture.fresh(of);
            make(&at, &fixture);
            let before = common::bytes_below(&at);
            for e in [read_only(&at).err(), open(&at).err()] {
                let slots = quorum(e.unwrap_or_else(|| panic!("{what} ({of}): it opened")), what);
                assert!(slots.0.len() == count && slots.0.iter().all(|(_, f)| fault(f)), "{what} ({of}): {slots}");
            }
            assert!(common::bytes_below(&at) == before, "{what} ({of})");
        }
    }
    // Six blank slots are no volume.
    let at = fixture.fresh("closed");
    (0..6).for_each(|s| empty(&slot(&at, s)));
    assert!(matches!(open(&at), Err(OpenError::NoVolume(_))));
    assert!(matches!(read_only(&at), Err(OpenError::NoVolume(_))));
    // A newer format version on all slots is reported.
    let at = fixture.fresh("closed");
    (0..6).for_each(|s| forge(&slot(&at, s), 12, 9));
    let before = common::bytes_below(&at);
    for e in [open(&at).err(), read_only(&at).err()] {
        let slots = quorum(e.unwrap(), "a newer version");
        assert_eq!(slots.0.len(), 6);
        assert!(slots.0.iter().all(|(_, f)| matches!(f, SlotFault::Superblock(SuperFault::Version(9)))), "{slots}");
    }
    assert!(common::bytes_below(&at) == before);
}

/// A slot without a valid superblock rejoins if its log belongs to the volume, or if it has none. Other bytes may be
/// somebody's data, and are left alone.
#[test]
fn a_slot_without_superblocks_rejoins_unless_it_holds_unknown_data() {
    let zeros: fn(&Path) = |segment| {
        let file = fs::File::options().write(true).open(segment).unwrap();
        let len = file.metadata().unwrap().len();
        file.set_len(0).unwrap();
        file.set_len(len).unwrap();
    };
    let garbage: fn(&Path) = |segment| {
        fs::File::options().write(true).open(segment).unwrap().write_all_at(&[7; 1 << 20], 0).unwrap();
    };
    let as_it_is: fn(&Path) = |_| ();
    let cases = [("its log", as_it_is, true), ("zeros", zeros, true), ("unknown data", garbage, false)];
    let fixture = Fixture::new();
    for (what, make, rejoins) in cases {
        let at = fixture.fresh("killed");
        ruin(&slot(&at, 3), &[0, 1]);
        files(&slot(&at, 3), "seg-").iter().for_each(|f| make(f));
        let before = contents(&slot(&at, 3));
        let volume = open(&at).unwrap();
        let away = || volume.health().slots[3].away;
        if rejoins {
            assert!(volume.wait_repaired(common::PATIENCE), "{what}: {:?}", volume.health().repair);
            assert_eq!(away(), None, "{what}");
            volume.close().unwrap();
            assert!(read_only(&at).unwrap().verify().is_clean(), "{what}");
        } else {
            let_time_pass(Duration::from_secs(2));
            assert!(away().is_some(), "{what}: the slot has rejoined");
            let why = || volume.health().slots[3].fault.clone().unwrap_or_default();
            until_or(|| why().contains("no valid superblock"), || format!("{what}: {}", why()));
            volume.close().unwrap();
            assert!(contents(&slot(&at, 3)) == before, "{what}: changed");
        }
    }
}

#[test]
fn a_replaced_az_still_votes_once_its_decision_has_left_the_superblocks() {
    let fixture = Fixture::new();
    let at = fixture.fresh("closed");
    [0, 1].iter().for_each(|s| empty(&slot(&at, *s)));
    // All pages are written again, so that the replaced AZ has two copies of everything, too.
    for turn in 1..=4u8 {
        let volume = open(&at).unwrap();
        for page in fixture.expected.keys() {
            let mut mtr = volume.begin();
            mtr.put(*page, vec![turn; PAGE as usize]);
            mtr.commit().unwrap().wait().unwrap();
        }
        volume.close().unwrap();
    }
    fs::rename(&common::azs(&at)[1], at.join("away")).unwrap();
    let reader = read_only(&at).unwrap();
    assert_eq!(reader.view().read(PageId(1)).unwrap()[0], 4);
    let volume = open(&at).unwrap();
    for page in fixture.expected.keys() {
        assert_eq!(volume.read(*page).unwrap()[0], 4);
    }
    volume.close().unwrap();
}

/// The contents of a directory once its writer's first background jobs are done, because these create and remove files.
fn at_rest(path: &Path) -> BTreeMap<PathBuf, Vec<u8>> {
    let mut last = None;
    until(|| {
        let_time_pass(Duration::from_millis(100));
        let now = std::panic::catch_unwind(|| contents(path)).ok();
        let before = std::mem::replace(&mut last, now);
        before.is_some() && before == last
    });
    last.unwrap()
}

#[test]
fn an_az_of_another_open_volume_is_left_alone() {
    let fixture = Fixture::new();
    for of in ["closed", "killed"] {
        let at = fixture.fresh(of);
        let az = &common::azs(&at)[1];
        // The other volume is open, and its AZ is where ours should be.
        let other = fixture.at("other");
        let theirs = open(&other).unwrap();
        fs::remove_dir_all(az).unwrap();
        std::os::unix::fs::symlink(&common::azs(&other)[1], az).unwrap();
        assert!(theirs.wait_repaired(common::PATIENCE));
        let before = at_rest(&common::azs(&other)[1]);
        let volume = open(&at).unwrap();
        fixture.check(|p| volume.read(p), "beside another volume's AZ");
        common::patch(&volume, PageId::ROOT, 0, b"ours");
        let_time_pass(Duration::from_millis(60));
        volume.close().unwrap();
        assert!(contents(&common::azs(&other)[1]) == before, "{of}: another volume's AZ was changed");
        common::patch(&theirs, PageId::ROOT, 0, b"theirs");
        theirs.close().unwrap();
    }
}

#[test]
fn a_read_only_open_names_the_faults_of_each_slot_in_its_health() {
    let fixture = Fixture::new();
    let at = fixture.fresh("killed");
    empty(&slot(&at, 0));
    unreachable(&at, 1);
    replace(&slot(&at, 2), &slot(&fixture.at("other"), 2));
    let health = read_only(&at).unwrap().health();
    let faulty: Vec<Slot> = health.slots.iter().filter(|s| s.fault.is_some()).map(|s| s.slot).collect();
    assert_eq!(faulty, [Slot(0), Slot(1), Slot(2)]);
    // Blank counts as reachable for a writer; a file and a wrong disk do not.
    let volume = open(&at).unwrap();
    fixture.check(|p| volume.read(p), "three voters and a blank one");
    volume.close().unwrap();
}

/// A slot that has lost its files is formatted anew by its own thread, at some time after the loss was noticed.
#[test]
fn a_slot_that_rejoins_gets_no_write_after_the_close() {
    let fixture = Fixture::new();
    for round in common::rounds(6, 200) {
        let at = fixture.fresh("closed");
        let volume = open(&at).unwrap();
        // The end of a drill lets the slots rejoin at once.
        volume.drill(&[Slot(2), Slot(3)], common::PATIENCE).unwrap();
        [2, 3].iter().for_each(|s| common::remove_live(&slot(&at, *s)));
        volume.drill(&[], Duration::ZERO).unwrap();
        let_time_pass(Duration::from_micros(round % 6 * 600));
        let begun = std::time::Instant::now();
        volume.close().unwrap();
        // A close waits a second for a slot's thread, because its disk may hang.
        if begun.elapsed() >= Duration::from_secs(1) {
            continue;
        }
        let names = |s| fs::read_dir(slot(&at, s)).map_or(0, Iterator::count);
        let (closed, bytes) = ([2, 3].map(names), common::bytes_below(&at));
        let_time_pass(Duration::from_millis(30));
        assert!([2, 3].map(names) == closed && common::bytes_below(&at) == bytes, "round {round}: {closed:?}");
    }
}

#[test]
fn a_commit_that_waits_in_vain_for_space_on_lost_slots_ends_the_writer() {
    let dir = common::in_memory();
    let options = quorate::Options::default().allow_volatile(true).stall_max(Duration::from_secs(3));
    let azs = common::make_azs(dir.path());
    // A filler that waits would end the writer, too.
    let volume = quorate::Volume::create(azs.clone(), &options.idle_after(Duration::MAX)).unwrap();
    assert!(volume.wait_repaired(common::PATIENCE));
    common::lose_az(&azs[0]);
    common::lose_az(&azs[1]);
    let mut mtr = volume.begin();
    // More than a new writer has allocated.
    for _ in 0..(6 << 20) / volume.page_size() {
        let page = mtr.alloc().unwrap();
        mtr.put(page, vec![7; volume.page_size()]);
    }
    mtr.commit().and_then(|commit| commit.wait()).unwrap_err();
    until(|| volume.health().ended.is_some());
}

#[test]
fn litter_of_a_file_manager_blocks_no_creation_rebuild_or_replacement() {
    let litter = |directory: &Path| {
        fs::create_dir_all(directory.join(".Spotlight-V100")).unwrap();
        [".DS_Store", "._slot-0", "Thumbs.db"].iter().for_each(|name| fs::write(directory.join(name), "x").unwrap());
    };
    let dir = common::in_memory();
    let options = quorate::Options::default().allow_volatile(true);
    let azs = common::azs(dir.path());
    // An interrupted creation has left a slot's directory, which the user has looked into.
    azs.iter().chain([&common::slot(dir.path(), 0)]).for_each(|directory| litter(directory));
    let store = quorate::Store::open_or_create(azs.clone(), &options).unwrap();
    store.close().unwrap();
    common::lose_az(&azs[1]);
    litter(&azs[1]);
    let volume = quorate::Volume::open(azs.clone(), &options).unwrap();
    let is_whole = || volume.wait_repaired(common::PATIENCE) && volume.health().whole() == 6;
    until(is_whole);
    litter(&dir.path().join("new"));
    volume.replace(Slot(5), dir.path().join("new")).unwrap();
    until(is_whole);
    assert!(azs.iter().all(|az| az.join(".DS_Store").exists()));

    let other = dir.path().join("other");
    litter(&other);
    fs::write(other.join(".profile"), "x").unwrap();
    assert!(matches!(quorate::Volume::create(&other, &options), Err(OpenError::NotEmpty(_))));
}
