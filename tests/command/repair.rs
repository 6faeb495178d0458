//! `quorate repair`, `scrub` and `replace`, and running volumes whose directories are emptied, replaced by links, or
//! removed.

use super::{fails, ok, run, text};
use crate::common::{self, Child, let_time_pass, slot, until, until_or};
use quorate::{Options, PageId, ReplaceError, Slot, Volume};
use std::fs;
use std::os::unix::fs::{FileExt, symlink};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

const MOST: Duration = common::PATIENCE;

fn options() -> Options {
    Options::default().page_size(4096).pg_size(64 << 20)
}

/// The volume as an argument of the command.
fn named(at: &Path) -> String {
    common::azs(at).iter().map(|az| text(az)).collect::<Vec<_>>().join(",")
}

fn open(at: &Path) -> Volume {
    Volume::open(common::placement(at), &options()).unwrap()
}

/// An open volume with 400 pages.
fn volume(at: &Path) -> Volume {
    common::make_azs(at);
    let volume = Volume::create(common::placement(at), &options()).unwrap();
    for i in 0..400u64 {
        let mut mtr = volume.begin();
        let page = mtr.alloc().unwrap();
        mtr.put(page, i.to_le_bytes().repeat(512));
        drop(mtr.commit().unwrap());
    }
    volume.sync().wait().unwrap();
    volume
}

fn closed(at: &Path) -> String {
    volume(at).close().unwrap();
    named(at)
}

fn flip(file: &Path, at: u64) {
    let file = fs::File::options().read(true).write(true).open(file).unwrap();
    let mut byte = [0];
    file.read_exact_at(&mut byte, at).unwrap();
    file.write_all_at(&[byte[0] ^ 1], at).unwrap();
}

fn empty(dir: &Path) {
    for entry in fs::read_dir(dir).unwrap().map(Result::unwrap) {
        let path = entry.path();
        if path.is_dir() { common::remove_live(&path) } else { fs::remove_file(path).unwrap() }
    }
}

fn all_live(volume: &Volume) -> bool {
    volume.health().slots.iter().all(|s| s.away.is_none())
}

/// Checks that all six copies are whole and equal.
fn assert_clean(at: &Path) {
    let found = Volume::open_read_only(common::placement(at), &options()).unwrap().verify();
    assert!(found.is_clean(), "{:?} {:?}", found.differences, found.unreadable);
}

#[test]
fn verify_tells_the_unfinished_writes_of_a_killed_writer_from_damage() {
    let dir = common::dir();
    let (live, at) = (common::dir(), dir.path());
    let volume = Volume::create(common::make_azs(live.path()), &options().idle_after(MOST * 10)).unwrap();
    let groups = [1, 2, 3].map(|seed| {
        let mut random = common::Random::new(seed);
        let begin = volume.health().tail.0.next_multiple_of(4096);
        common::patch(&volume, PageId::ROOT, 0, &[(); 1200].map(|()| random.below(256) as u8));
        begin
    });
    until(|| volume.health().slots.iter().all(|slot| slot.scl >= Some(volume.health().vdl)));
    common::copy(live.path(), at);
    let v = &named(at);
    let segment = |number: u8| slot(at, number).join("seg-00000000");
    let writable = |file: PathBuf| fs::File::options().write(true).open(file).unwrap();
    let erase =
        |number: u8, from: u64, len: usize| writable(segment(number)).write_all_at(&vec![0; len], from).unwrap();
    let superblock = |number: u8| {
        let files = fs::read_dir(slot(at, number)).unwrap().map(|entry| entry.unwrap().path());
        files.filter(|file| file.file_name().unwrap().to_str().unwrap().starts_with("epoch-")).max().unwrap()
    };
    // One slot lags, a power cut has torn the last write of another, and a third has one copy of its superblock.
    erase(5, groups[1], 8192);
    erase(4, groups[2] + 512, 512);
    writable(superblock(0)).set_len(16 << 10).unwrap();
    let unfinished = run(&["verify", v]);
    let verdict = "NOT OK: a process exited without closing the volume and left unfinished writes on slots 0, 4, 5, but no \
                   copy is damaged: `quorate repair` or the next writer will complete them\n";
    assert!(unfinished.code == 1 && unfinished.out.starts_with(verdict), "{}", unfinished.out);
    assert_eq!(unfinished.out.matches(": missing: ").count(), 3, "{}", unfinished.out);
    assert!(!run(&["info", v, "--check"]).out.contains("copies_damaged"));

    // Wrong bytes are damage, also in the last writes.
    for (file, offset) in [(segment(3), groups[0] + 600), (superblock(1), (16 << 10) + 60)] {
        flip(&file, offset);
        let damaged = run(&["verify", v]);
        assert!(damaged.out.contains("4 differences") && damaged.out.contains(": damaged: "), "{}", damaged.out);
        flip(&file, offset);
    }
    // Nor is a write unfinished that the slot's later ones have followed.
    erase(3, groups[0], 4096);
    fails(&["verify", v], 1, &["4 differences"]);

    let reopened = open(at);
    assert!(reopened.wait_repaired(MOST));
    reopened.close().unwrap();
    ok(&["verify", v]);
}

#[test]
#[ignore = "slow: .ci/tests runs it"]
fn repair_and_scrub_make_verify_clean_again() {
    let dir = common::dir();
    let at = dir.path();
    let v = &closed(at);
    assert_eq!(ok(&["repair", v]), "all six copies are complete, and nothing was wrong\n");
    assert!(ok(&["info", v, "--verbose"]).contains("repair        complete"));

    flip(&slot(at, 3).join("seg-00000000"), 900_000);
    empty(&slot(at, 1));
    fails(&["verify", v], 1, &["2 differences"]);
    assert!(ok(&["info", v, "--verbose"]).contains("repair        5 of 6 copies are complete"));
    let out = ok(&["repair", v]);
    assert!(
        out.contains("slot 1: ") && out.contains("slot 3: ") && out.contains("all six copies are complete"),
        "{out}"
    );
    ok(&["verify", v]);

    flip(&slot(at, 5).join("seg-00000000"), 700_000);
    fails(&["verify", v], 1, &["1 difference"]);
    let out = ok(&["scrub", v, "--json"]);
    let last: serde_json::Value = serde_json::from_str(out.lines().last().unwrap()).unwrap();
    assert!(last["whole"] == true && last["mends"].as_u64() > Some(0) && out.contains("\"slot\":5"), "{out}");
    ok(&["verify", v]);
    let info: serde_json::Value = serde_json::from_str(&ok(&["info", v, "--json"])).unwrap();
    assert!(info["repair"]["whole"] == true && info["repair"]["bytes_left"] == 0, "{info}");

    // A missing AZ cannot be repaired.
    fs::rename(&common::azs(at)[2], at.join("away")).unwrap();
    fails(&["repair", v], 1, &["slot 4", "slot 5", "missing"]);
    fails(&["scrub", v], 1, &["slot 4", "slot 5"]);
    fs::rename(at.join("away"), &common::azs(at)[2]).unwrap();
    ok(&["repair", v]);
    ok(&["verify", v]);
}

#[test]
fn a_slot_is_replaced_under_load_and_again_when_it_is_a_link() {
    let dir = common::dir();
    let (at, v) = (dir.path(), named(dir.path()));
    let volume = volume(at);
    let (stop, commits) = (AtomicBool::new(false), AtomicU64::new(0));
    let news = ["one", "two", "three"].map(|n| at.join(n));
    std::thread::scope(|scope| {
        let _stop = common::Raise(&stop);
        for thread in 0..2u64 {
            let (volume, stop, commits) = (&volume, &stop, &commits);
            scope.spawn(move || {
                while !stop.load(Ordering::Relaxed) {
                    common::patch(volume, PageId(1 + thread), 0, &commits.load(Ordering::Relaxed).to_le_bytes());
                    commits.fetch_add(1, Ordering::Relaxed);
                }
            });
        }
        let result = std::panic::catch_unwind(std::panic::AssertUnwindSafe(|| {
            let commits_go_on = || {
                let before = commits.load(Ordering::Relaxed);
                until(|| commits.load(Ordering::Relaxed) > before + 10);
            };
            commits_go_on();
            // By another process: first a directory is replaced, then a link.
            for new in &news[..2] {
                let out = ok(&["replace", &v, "2", text(new), "--wait", "--timeout", "60"]);
                assert!(out.contains("delete it once the slot is complete"), "{out}");
                assert_eq!(fs::read_link(slot(at, 2)).unwrap(), *new);
                commits_go_on();
            }
            // By the writer itself.
            let mut replaced = None;
            // Under load a slot may be behind for a moment.
            until(|| !matches!(replaced.insert(volume.replace(Slot(2), &news[2])), Err(ReplaceError::TooFew { .. })));
            let old = replaced.unwrap().unwrap();
            assert!(old.unwrap().ends_with("slot-2.replaced-2"));
            until(|| volume.health().slots[2].away.is_none());
            commits_go_on();
        }));
        stop.store(true, Ordering::Relaxed);
        result.unwrap();
    });
    until(|| all_live(&volume));
    assert!(volume.wait_repaired(MOST));
    assert_clean(at);
    // The old directories are kept, because they are the user's to delete.
    for n in 0..3 {
        let old = slot(at, 2).with_extension(format!("replaced-{n}"));
        assert!(old.join("seg-00000000").is_file(), "{}", old.display());
    }
    volume.close().unwrap();
    news[..2].iter().for_each(|new| fs::remove_dir_all(new).unwrap());
    open(at).close().unwrap();
    assert!(ok(&["verify", &v]).contains("records"));
}

#[test]
fn wrong_replacements_are_refused_and_change_nothing() {
    let dir = common::dir();
    let at = &dir.path().join("volume");
    fs::create_dir(at).unwrap();
    let v = &closed(at);
    let (full, new) = (dir.path().join("full"), dir.path().join("new"));
    fs::create_dir(&full).unwrap();
    fs::write(full.join("file"), "mine").unwrap();
    symlink(dir.path().join("nowhere"), dir.path().join("dangling")).unwrap();
    let d = text(dir.path());
    let path = |name: &str| format!("{d}/{name}");
    let before = common::bytes_below(at);
    for (slot, directory, code, words) in [
        ("9", path("new"), 2, &["9", "--help"][..]),
        ("-1", path("new"), 2, &["--help"]),
        ("3", path("full"), 1, &["full", "not empty"]),
        ("3", path("full/file"), 1, &["not a directory"]),
        ("3", path("missing/new"), 1, &["missing/new", "check the path"]),
        ("3", path("dangling"), 1, &["dangling", "check the path"]),
        ("3", path("volume/b/slot-3"), 1, &["is already the directory of slot 3"]),
        ("3", path("volume/b/slot-2"), 1, &["belongs to the volume"]),
        ("3", path("volume/a/new"), 1, &["belongs to the volume"]),
        ("3", path("volume/c"), 1, &["belongs to the volume"]),
        ("3", "/proc/self".into(), 1, &["/proc"]),
    ] {
        fails(&["replace", v, slot, &directory], code, words);
    }
    assert!(common::bytes_below(at) == before && !new.exists());
    fails(&["replace", "nowhere", "3", text(&new)], 1, &["nowhere"]);
    assert!(run(&["replace", v, "3"]).code == 2);

    // Four other slots must be live. The slot that is replaced may be unavailable.
    fs::rename(&common::azs(at)[0], dir.path().join("away")).unwrap();
    fails(&["replace", v, "3", text(&new)], 1, &["slot 3 was not replaced", "four are needed"]);
    assert!(!new.exists());
    fails(&["replace", v, "0", text(&new)], 1, &["mount a disk at that path"]);
    let writer = open(at);
    fails(&["replace", v, "3", text(&new)], 1, &["slot 3 was not replaced"]);
    assert!(
        matches!(writer.replace(Slot(3), &new), Err(ReplaceError::TooFew { slot: Slot(3), live }) if live.len() == 3)
    );
    assert!(matches!(writer.replace(Slot(6), &new), Err(ReplaceError::NoSuchSlot(_))));
    assert!(!slot(at, 3).is_symlink());
    writer.close().unwrap();

    // Another volume's disk where the AZ should be is left alone.
    let other = dir.path().join("other");
    fs::create_dir(&other).unwrap();
    closed(&other);
    symlink(&common::azs(&other)[0], &common::azs(at)[0]).unwrap();
    fails(&["replace", v, "0", text(&new)], 1, &["another volume"]);
    fs::remove_file(&common::azs(at)[0]).unwrap();
    fs::rename(dir.path().join("away"), &common::azs(at)[0]).unwrap();

    // A slot with a file in place of its directory.
    fs::remove_dir_all(slot(at, 0)).unwrap();
    fs::write(slot(at, 0), "").unwrap();
    ok(&["replace", v, "0", text(&new), "--wait"]);
    ok(&["repair", v]);
    ok(&["verify", v]);
    assert!(slot(at, 0).with_extension("replaced-0").is_file());
}

#[test]
fn a_link_to_an_unmounted_disk_is_a_missing_slot_and_not_a_blank_one() {
    let dir = common::dir();
    let at = &dir.path().join("volume");
    fs::create_dir(at).unwrap();
    let v = &closed(at);
    let disk = dir.path().join("disk");
    fs::create_dir(&disk).unwrap();
    ok(&["replace", v, "4", text(&disk.join("vol")), "--wait"]);
    fs::rename(&disk, dir.path().join("unmounted")).unwrap();
    let info = ok(&["info", v, "--verbose"]);
    assert!(
        info.contains("slot 4        its directory is missing") && info.contains(text(&disk.join("vol"))),
        "{info}"
    );
    let volume = open(at);
    common::patch(&volume, PageId::ROOT, 0, b"five");
    let_time_pass(Duration::from_millis(500));
    assert!(volume.health().slots[4].away.is_some() && !disk.exists(), "something was created through the link");
    // The slot rejoins while the volume is open.
    fs::rename(dir.path().join("unmounted"), &disk).unwrap();
    until(|| all_live(&volume));
    assert!(volume.wait_repaired(MOST));
    volume.close().unwrap();
    ok(&["verify", v]);
}

#[test]
fn an_interrupted_replacement_can_be_repeated() {
    let dir = common::dir();
    let at = &dir.path().join("volume");
    fs::create_dir(at).unwrap();
    let v = &closed(at);
    let new = dir.path().join("new");
    fs::create_dir(&new).unwrap();
    let (place, fresh) = (slot(at, 2), slot(at, 2).with_extension("new"));
    let aside = place.with_extension("replaced-0");
    // Interrupted after the new link was created: the old slot goes on working.
    symlink(&new, &fresh).unwrap();
    let volume = open(at);
    assert!(volume.health().whole() == 6);
    volume.close().unwrap();
    // Interrupted after the old directory was renamed: the slot is unavailable and not blank, so nothing is formatted
    // there.
    fs::rename(&place, &aside).unwrap();
    let volume = open(at);
    let_time_pass(Duration::from_millis(200));
    assert!(volume.health().slots[2].away.is_some() && !place.exists());
    volume.close().unwrap();
    assert!(ok(&["info", v]).contains("interrupted"));
    ok(&["replace", v, "2", text(&new), "--wait"]);
    assert!(fs::read_link(&place).unwrap() == new && !fresh.is_symlink());
    ok(&["verify", v]);
    // Only the renamed directory is left: the slot is blank. The other slot of the AZ is blank, too.
    fs::remove_file(&place).unwrap();
    empty(&slot(at, 3));
    fs::remove_dir(slot(at, 3)).unwrap();
    ok(&["repair", v]);
    ok(&["verify", v]);
    assert!(place.is_dir() && !place.is_symlink() && aside.join("seg-00000000").is_file());
}

#[test]
fn a_blank_directory_rejoins_an_idle_volume() {
    let dir = common::dir();
    let at = dir.path();
    let volume = volume(at);
    volume.sync().wait().unwrap();
    assert!(volume.wait_repaired(MOST));
    let azs = common::azs(at);
    let cases: [(&str, &dyn Fn()); 4] = [
        ("a slot's directory is emptied", &|| empty(&slot(at, 0))),
        ("a slot's directory is gone", &|| common::remove_live(&slot(at, 5))),
        ("an AZ is emptied", &|| empty(&azs[1])),
        ("an AZ is another directory", &|| {
            fs::rename(&azs[2], at.join("away")).unwrap();
            fs::create_dir(&azs[2]).unwrap();
        }),
    ];
    for (what, change) in cases {
        let_time_pass(Duration::from_millis(500));
        let formatted = |s: u8| fs::read_dir(slot(at, s)).is_ok_and(|d| d.count() > 1);
        change();
        until_or(|| (0..6).all(formatted) && all_live(&volume), || what);
        assert!(volume.wait_repaired(MOST), "{what}");
        assert_clean(at);
    }
    volume.close().unwrap();
    ok(&["verify", &named(at)]);
}

#[test]
fn beside_a_writer_repair_reports_what_is_left() {
    let dir = common::dir();
    let at = dir.path();
    let volume = volume(at);
    let v = &named(at);
    let out = ok(&["repair", v]);
    assert!(out.contains("complete, as far as the writer knows"), "{out}");
    let pid = std::process::id().to_string();
    assert!(ok(&["scrub", v]).contains("are complete"));
    volume.pause_repair(true);
    empty(&slot(at, 1));
    until(|| slot(at, 1).join("seg-00000000").is_file() && all_live(&volume));
    fails(&["repair", v], 1, &["not complete", &pid]);
    fails(&["repair", v, "--wait", "--timeout", "1"], 1, &["not complete"]);
    volume.pause_repair(false);
    ok(&["repair", v, "--wait"]);
    volume.close().unwrap();
    ok(&["verify", v]);
}

/// Runs the command on a terminal. Returns its exit status, and all that it wrote there.
fn run_on_terminal(args: &[&str]) -> (Option<i32>, String) {
    let line: Vec<String> =
        [&[env!("CARGO_BIN_EXE_quorate")], args].concat().iter().map(|a| format!("'{a}'")).collect();
    let mut script = Command::new("script");
    script.args(["-qec", &line.join(" "), "/dev/null"]).env("TERM", "xterm").stdin(Stdio::null());
    let output = script.output().expect("this test needs `script` of util-linux");
    (output.status.code(), String::from_utf8_lossy(&output.stdout).into_owned())
}

#[test]
fn a_terminal_shows_the_wait_for_a_slot_that_lacks_something() {
    let dir = common::dir();
    common::make_azs(dir.path());
    let v = named(dir.path());
    ok(&["create", &v]);
    let file = dir.path().join("file");
    fs::write(&file, vec![7; 32 << 20]).unwrap();
    ok(&["import", &v, text(&file), "--no-pack"]);
    for (args, code, says) in [(["rm", &v, "missing"], 1, "no such file"), (["snapshot", &v, "one"], 0, "one at LSN")] {
        // On a busy machine the slot may have everything before the command begins to wait.
        let shown = (0..10).any(|_| {
            fs::remove_file(slot(dir.path(), 5).join("seg-00000000")).unwrap();
            let (ended, out) = run_on_terminal(&args);
            assert!(ended == Some(code) && out.contains(says), "{args:?}: {ended:?} {out}");
            assert!(!out.contains("0 B/0 B"), "an empty bar looks complete: {out}");
            if code == 0 {
                ok(&["forget", &v, "one"]);
            }
            out.contains("copying ")
        });
        assert!(shown, "{args:?}: no bar is shown");
    }
}

/// A closed volume with a file, and the segments of its six slots.
fn with_a_file(at: &Path) -> (String, Vec<PathBuf>) {
    let (db, blob) = (at.join("db"), at.join("blob"));
    let bytes: Vec<u8> = (0..25_000u64).flat_map(|i| i.wrapping_mul(0x9e37_79b9_7f4a_7c15).to_le_bytes()).collect();
    fs::write(&blob, bytes).unwrap();
    let v = text(&db);
    ok(&["create", v]);
    ok(&["import", v, text(&blob)]);
    ok(&["put", v, "t", "a", "1"]);
    ok(&["put", v, "t", "b", "2"]);
    (v.into(), (0..6).map(|slot| db.join(format!("az-{}/slot-{slot}/seg-00000000", slot / 2))).collect())
}

/// An offset in the log of that file.
const IN_THE_FILE: u64 = 25 * 4096 + 100;

fn checks_as_lost(v: &str) -> bool {
    let ran = run(&["info", v, "--check", "--json"]);
    ran.code == 2 && ran.out.contains("no_good_copy")
}

fn is_lost(volume: &Volume) -> bool {
    volume.health().conditions.iter().any(|condition| condition.name == "no_good_copy")
}

#[test]
fn data_without_a_good_copy_is_a_condition_until_a_scrub_finds_none() {
    let dir = common::dir();
    let (v, segments) = &with_a_file(dir.path());
    segments.iter().for_each(|segment| flip(segment, IN_THE_FILE));
    fails(&["repair", v], 1, &["without a good copy", "restore from a backup"]);
    assert!(checks_as_lost(v));

    // A later writer shows it, and does not end it.
    let volume = Volume::open(Path::new(v), &Options::default()).unwrap();
    assert!(is_lost(&volume) && checks_as_lost(v));
    fails(&["repair", v], 1, &["not complete", "no_good_copy"]);
    volume.close().unwrap();
    assert!(checks_as_lost(v));

    flip(&segments[4], IN_THE_FILE);
    ok(&["scrub", v]);
    assert!(ok(&["info", v, "--check"]).starts_with("OK"));
}

#[test]
fn a_program_records_damage_unasked_and_ends_it_when_the_good_copy_is_back() {
    let dir = common::dir();
    let (v, segments) = &with_a_file(dir.path());
    segments[..4].iter().for_each(|segment| flip(segment, IN_THE_FILE));
    let (az, away) = (Path::new(v).join("az-2"), dir.path().join("away"));
    fs::rename(&az, &away).unwrap();
    let volume = Volume::open(Path::new(v), &Options::default()).unwrap();
    volume.scrub();
    until(|| common::metadata::holders(v, "condition-no_good_copy") == 4);
    assert!(is_lost(&volume));

    fs::rename(&away, &az).unwrap();
    until(|| all_live(&volume));
    volume.scrub();
    until(|| volume.wait_repaired(MOST) && !is_lost(&volume));
    volume.close().unwrap();
    assert!(!checks_as_lost(v));
}

#[test]
fn damage_that_verify_finds_is_a_condition_until_it_is_mended() {
    let dir = common::dir();
    let (v, segments) = &with_a_file(dir.path());
    let is_damaged = || run(&["info", v, "--check"]).out.contains("[copies_damaged");
    for mend in ["repair", "verify"] {
        flip(&segments[3], IN_THE_FILE);
        fails(&["verify", v], 1, &["1 difference"]);
        assert!(is_damaged());
        if mend == "verify" {
            flip(&segments[3], IN_THE_FILE);
        }
        ok(&[mend, v]);
        ok(&["info", v, "--check"]);
    }

    let volume = Volume::open(Path::new(v), &Options::default()).unwrap();
    let knows = || volume.health().condition(quorate::ConditionKind::CopiesDamaged).is_some();
    assert!(volume.wait_repaired(MOST) && !knows());
    flip(&segments[3], IN_THE_FILE);
    fails(&["verify", v], 1, &["1 difference"]);
    assert!(knows() && is_damaged());
    fails(&["repair", v], 1, &["copies_damaged", "quorate scrub"]);
    ok(&["scrub", v]);
    assert!(!knows() && !is_damaged());
    volume.close().unwrap();

    // A disk that is away has a condition of its own, which ends with its return.
    fs::rename(Path::new(v).join("az-2"), dir.path().join("away")).unwrap();
    assert!(run(&["verify", v]).code == 1 && !is_damaged());
}

#[test]
fn damaged_tables_are_a_condition_until_verify_passes() {
    let dir = common::dir();
    let (v, _) = &with_a_file(dir.path());
    ok(&["snapshot", v, "before"]);
    let volume = Volume::open(Path::new(v), &Options::default()).unwrap();
    let mut mtr = volume.begin();
    for page in volume.view().pages().unwrap().into_iter().filter(|page| *page != PageId::ROOT) {
        mtr.patch(page, 0, &[0xff; 64]);
    }
    mtr.commit().unwrap().wait().unwrap();
    volume.close().unwrap();
    fails(&["verify", v], 1, &["tables or files are damaged"]);
    ok(&["scrub", v]);
    assert!(run(&["info", v, "--check"]).out.starts_with("CRITICAL: the copies are identical"));
    ok(&["backtrack", v, "--to", "before"]);
    ok(&["verify", v]);
    ok(&["info", v, "--check"]);
}

#[test]
fn a_repair_that_waits_for_a_missing_disk_says_so() {
    let dir = common::dir();
    let (v, _) = &with_a_file(dir.path());
    let volume = Volume::open(Path::new(v), &Options::default()).unwrap();
    common::remove_live(&Path::new(v).join("az-1"));
    until(|| {
        volume.wait_repaired(Duration::from_millis(10));
        volume.health().slots[2].fault.as_ref().is_some_and(|why| why.contains("its directory is missing"))
    });
    let mut repair = super::command(&["repair", v, "--wait", "--timeout", "240"]);
    let mut repair = Child::spawn(repair.stdout(Stdio::null()).stderr(Stdio::piped()));
    let mut said = String::new();
    std::io::BufRead::read_line(&mut std::io::BufReader::new(repair.process.stderr.take().unwrap()), &mut said)
        .unwrap();
    repair.kill();
    assert!(said.contains("is waiting for slot 2: its directory is missing"), "{said}");
}
