//! Log of which no copy is good: the check reports it at once, and its advice ends it.

use super::{ok, run, text};
use crate::common::{self, Random, until};
use quorate::{ConditionKind, Options, Store};
use std::fs;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};

/// A closed volume with the files `old` and `kept`.
struct Scene {
    dir: tempfile::TempDir,
    volume: String,
}

/// An offset in the log of `old`.
const IN_OLD: u64 = 25 * 4096 + 100;

impl Scene {
    fn new(form: &str, old_bytes: usize) -> Scene {
        let dir = common::dir();
        let volume = text(&dir.path().join("volume")).to_string();
        let scene = Scene { dir, volume };
        scene.ok(&["create", "--cold", form]);
        let mut random = Random::seeded();
        for (name, len) in [("old", old_bytes), ("kept", 50_000)] {
            let block: Vec<u8> = (0..50_000).map(|_| random.below(256) as u8).collect();
            fs::write(scene.path(name), block.repeat(len / block.len())).unwrap();
            scene.ok(&["import", &scene.path(name), "--no-pack"]);
        }
        scene
    }

    fn path(&self, name: &str) -> String {
        text(&self.dir.path().join(name)).into()
    }

    fn file(&self, slot: u8, name: &str) -> PathBuf {
        crate::cold::slot(Path::new(&self.volume), slot).join(name)
    }

    /// Runs a command on the volume.
    fn ok(&self, args: &[&str]) -> String {
        ok(&[&args[..1], &[&self.volume[..]], &args[1..]].concat())
    }

    fn flip(&self, slots: std::ops::Range<u8>, name: &str, at: u64) {
        for slot in slots {
            let file = fs::File::options().read(true).write(true).open(self.file(slot, name)).unwrap();
            let mut byte = [0];
            file.read_exact_at(&mut byte, at).unwrap();
            file.write_all_at(&[!byte[0]], at).unwrap();
        }
    }

    /// Checks that all is well, and that `kept` has its bytes.
    fn assert_well(&self) {
        self.ok(&["info", "--check"]);
        self.ok(&["verify"]);
        self.assert_has("kept", &[]);
    }

    fn assert_has(&self, name: &str, flags: &[&str]) {
        let copy = self.path("copy");
        self.ok(&[&["export", name, &copy][..], flags].concat());
        assert!(fs::read(&copy).unwrap() == fs::read(self.path(name)).unwrap());
        fs::remove_file(copy).unwrap();
    }

    fn is_critical(&self) -> bool {
        let ran = run(&["info", &self.volume, "--check"]);
        ran.code == 2 && ran.out.contains("[no_good_copy")
    }
}

#[test]
#[ignore = "slow: .ci/tests runs it"]
fn lost_fragments_are_critical_at_once_if_too_few_are_left() {
    let scene = Scene::new("3+3", 9_000_000);
    let aside = |slot| scene.path(&format!("aside-{slot}"));
    for slot in 0..6 {
        fs::rename(scene.file(slot, "cold-00000000"), aside(slot)).unwrap();
        let check = run(&["info", &scene.volume, "--check"]);
        assert_eq!(check.code, if slot < 3 { 1 } else { 2 }, "without slots 0 to {slot}: {}", check.out);
    }
    assert!(scene.is_critical());
    (0..3).for_each(|slot| fs::rename(aside(slot), scene.file(slot, "cold-00000000")).unwrap());
    // A disk that is away counts as well.
    let az = Path::new(&scene.volume).join("az-0");
    fs::rename(&az, scene.path("away")).unwrap();
    assert!(scene.is_critical());
    fs::rename(scene.path("away"), &az).unwrap();
    scene.ok(&["scrub"]);
    scene.ok(&["info", "--check"]);
}

#[test]
#[ignore = "slow: .ci/tests runs it"]
fn a_read_that_fails_in_the_writer_is_critical_without_a_scrub() {
    let scene = Scene::new("off", 200_000);
    scene.flip(0..6, "seg-00000000", IN_OLD);
    let store = Store::open(Path::new(&scene.volume), &Options::default()).unwrap();
    let view = store.volume().view();
    assert!(view.pages().unwrap().into_iter().any(|page| view.read(page).is_err()));
    until(|| store.volume().health().condition(ConditionKind::NoGoodCopy).is_some());
    assert!(scene.is_critical());
    scene.flip(2..3, "seg-00000000", IN_OLD);
    scene.ok(&["scrub"]);
    scene.ok(&["info", "--check"]);
}

#[test]
#[ignore = "slow: .ci/tests runs it"]
fn damage_is_critical_until_its_file_is_removed() {
    for has_writer in [false, true] {
        let scene = Scene::new("off", 200_000);
        scene.flip(0..6, "seg-00000000", IN_OLD);
        let scrub = run(&["scrub", &scene.volume]);
        assert!(scrub.code == 1 && scrub.err.contains("run `quorate compact`"), "{}", scrub.err);
        assert!(run(&["compact", &scene.volume]).err.contains("log without a good copy cannot be freed"));
        assert!(scene.is_critical());
        scene.ok(&["rm", "old"]);
        let writer = has_writer.then(|| Store::open(Path::new(&scene.volume), &Options::default()).unwrap());
        let compact = run(&["compact", &scene.volume]);
        assert!(compact.code == 0 && !compact.err.contains("cannot be freed"), "{}", compact.err);
        scene.ok(&["info", "--check"]);
        drop(writer);
        scene.assert_well();
    }
}

#[test]
#[ignore = "slow: .ci/tests runs it"]
fn damaged_log_stays_for_a_snapshot_the_window_and_a_fork() {
    let holders: [[&[&str]; 3]; 3] = [
        [&["snapshot", "before"], &["--at", "before"], &["forget", "before"]],
        [&["window", "1h"], &[], &["window", "off"]],
        [&["fork", "before"], &["--fork", "before"], &["fork", "before", "--remove"]],
    ];
    for [hold, state, release] in holders {
        let scene = Scene::new("off", 200_000);
        scene.ok(hold);
        let lsn = super::json(&scene.ok(&["info", "--json"]))["vdl"].to_string();
        scene.flip(0..6, "seg-00000000", IN_OLD);
        scene.ok(&["rm", "old"]);
        assert_eq!(run(&["scrub", &scene.volume]).code, 1);
        assert_eq!(run(&["compact", &scene.volume]).code, 3, "{hold:?}");
        assert!(scene.is_critical(), "{hold:?}");
        scene.flip(0..1, "seg-00000000", IN_OLD);
        let in_window = ["--at", &lsn];
        scene.assert_has("old", if state.is_empty() { &in_window } else { state });
        scene.flip(0..1, "seg-00000000", IN_OLD);
        scene.ok(release);
        scene.ok(&["compact"]);
        scene.assert_well();
    }
}

#[test]
fn damaged_log_stays_for_a_view() {
    let scene = Scene::new("off", 200_000);
    scene.flip(0..6, "seg-00000000", IN_OLD);
    let store = Store::open(Path::new(&scene.volume), &Options::default()).unwrap();
    let view = store.volume().view();
    store.update(|txn| txn.remove_file("old")).unwrap().1.wait().unwrap();
    store.wait_freed().unwrap();
    store.volume().scrub();
    assert!(store.volume().wait_repaired(common::PATIENCE));
    // The scrub only tells the cleaner of the damage.
    until(|| store.volume().health().space.given_back > 0);
    scene.flip(0..1, "seg-00000000", IN_OLD);
    view.pages().unwrap().into_iter().for_each(|page| drop(view.read(page).unwrap()));
}

#[test]
#[ignore = "slow: .ci/tests runs it"]
fn a_volume_that_has_lost_a_stripe_of_a_removed_file_is_copied_and_changes_its_form() {
    let scene = Scene::new("3+3", 17_000_000);
    scene.flip(0..4, "cold-00000000", 2148 * 4096 + 100);
    assert_eq!(run(&["export", &scene.volume, "old", &scene.path("part")]).code, 1);
    scene.ok(&["rm", "old"]);
    scene.ok(&["compact"]);
    // On a busy machine the command may stop waiting before the log is freed.
    until(|| run(&["scrub", &scene.volume]).code == 0);
    scene.assert_well();
    scene.ok(&["clone", &scene.path("clone")]);
    scene.ok(&["cold", "off"]);
    ok(&["backup", "run", &scene.volume, &format!("file://{}", scene.path("bucket")), "--once"]);
    scene.assert_well();
}
