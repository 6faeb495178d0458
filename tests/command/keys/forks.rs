//! `key set` and `reseal` on a volume with named forks.

use crate::command::{command, fails, json, ok, run, text};
use crate::common::{self, Child, Random, let_time_pass};
use quorate::{Keys, Options, Placement, Store};
use std::path::Path;
use std::process::Stdio;
use std::time::{Duration, Instant};

/// Makes a plain volume with the forks `outer` and `outer/inner`.
fn family(dir: &Path) -> String {
    let db = text(&dir.join("db")).to_string();
    ok(&["create", &db, "--page-size", "4KiB", "--pg-size", "64MiB"]);
    ok(&["put", &db, "t", "old", "inherited"]);
    ok(&["fork", &db, "outer"]);
    ok(&["fork", &db, "inner", "--fork", "outer"]);
    db
}

fn new_key(dir: &Path, number: u64) -> String {
    let path = dir.join(format!("{number}.key"));
    Keys::create_file(&path).unwrap();
    text(&path).into()
}

#[test]
#[ignore = "slow: .ci/tests runs it"]
fn reseal_names_the_forks_that_keep_old_log_and_its_advice_ends_that() {
    let dir = common::dir();
    let db = &family(dir.path());
    let key = &new_key(dir.path(), 0);
    let open = Store::open(Placement::from(Path::new(db)).fork("outer").unwrap(), &Options::default()).unwrap();
    fails(&["key", "set", db, key, "--fork", "outer"], 1, &["keys of its parent"]);
    ok(&["key", "set", db, key]);
    assert!(open.volume().own_health().sealing.is_some());
    let reseal = |flags: &[&str]| {
        let ran = run(&[&["reseal", db, "--key", key, "--json"], flags].concat());
        let forks = json(ran.out.lines().last().unwrap())["forks_not_resealed"].to_string();
        assert!(ran.code == if forks == "[]" { 0 } else { 3 } && !ran.err.contains("snapshot"), "{}", ran.err);
        (forks, ran.err)
    };
    for (flags, advice) in [(&["--fork", "outer"][..], "without --fork"), (&[], "VOLUME inner --fork outer --reset")] {
        let (forks, warnings) = reseal(flags);
        assert_eq!(forks, r#"["outer","outer/inner"]"#);
        assert!(warnings.contains(advice), "{warnings}");
    }
    open.close().unwrap();
    assert!(run(&["reseal", db, "--key", key]).out.contains("some old log remains"));
    let is_plain = || common::run("grep", &["-rqF", "-D", "skip", "inherited", db]);
    assert!(is_plain());
    ok(&["fork", db, "inner", "--fork", "outer", "--remove", "--key", key]);
    ok(&["fork", db, "outer", "--reset", "--key", key]);
    assert_eq!(reseal(&[]).0, "[]");
    assert!(!is_plain());
    assert_eq!(ok(&["get", db, "t", "old", "--fork", "outer", "--key", key]), "inherited");
}

#[test]
#[ignore = "slow: .ci/tests runs it"]
fn a_killed_key_set_locks_no_fork_out_and_can_be_repeated() {
    let dir = common::dir();
    let db = &family(dir.path());
    let mut old = new_key(dir.path(), 0);
    let begun = Instant::now();
    ok(&["key", "set", db, &old]);
    // It ends with a wait for members.
    let micros = begun.elapsed().saturating_sub(Duration::from_millis(400)).as_micros() as u64 + 1;
    let mut random = Random::seeded();
    for round in common::rounds(3, 60).map(|n| n + 1) {
        let new = new_key(dir.path(), round);
        let set = ["key", "set", db, &new, "--key", &old];
        let child = Child::spawn(command(&set).stdout(Stdio::null()).stderr(Stdio::null()));
        let_time_pass(Duration::from_micros(random.below(micros)));
        child.kill();
        let present = if run(&["tables", db, "--key", &new]).code == 0 { &new } else { &old };
        assert_eq!(ok(&["get", db, "t", "old", "--fork", "outer/inner", "--key", present]), "inherited");
        let keys = |flags: &[&str]| json(&ok(&[&["key", "list", db, "--json"], flags].concat()))["keys"].clone();
        if keys(&["--fork", "outer/inner"]) != keys(&[]) {
            assert!(run(&["info", db, "--check", "--json"]).out.contains("fork_keys_differ"));
        }
        ok(&set);
        assert_eq!(keys(&["--fork", "outer/inner"]), keys(&[]));
        assert!(!run(&["info", db, "--check", "--json"]).out.contains("fork_keys_differ"));
        old = new;
    }
}

#[test]
#[ignore = "slow: .ci/tests runs it"]
fn each_new_encrypted_volume_lists_its_forks_without_the_key() {
    let dir = common::dir();
    let at = |name: &str| text(&dir.path().join(name)).to_string();
    let db = &family(dir.path());
    let key = &new_key(dir.path(), 1);
    let url = &format!("file://{}", at("bucket"));
    ok(&["key", "set", db, key]);
    ok(&["fork", db, "new", "--key", key]);
    ok(&["fork", db, "new", "--reset", "--key", key]);
    // A clone that was killed leaves its list behind.
    std::fs::create_dir_all(at("clone/az-0/slot-0")).unwrap();
    std::fs::write(at("clone/az-0/slot-0/metadata"), "").unwrap();
    ok(&["clone", db, &at("clone"), "--key", key]);
    ok(&["backup", "run", db, url, "--once", "--plain", "--key", key]);
    ok(&["restore", url, &at("restored"), "--wait", "--key", key]);
    ok(&["follow", &at("standby"), "--from", url, "--once"]);
    ok(&["create", &at("closed")]);
    ok(&["key", "set", &at("closed"), key]);
    ok(&["create", &at("open")]);
    let _store = Store::open(at("open"), &Options::default()).unwrap();
    ok(&["key", "set", &at("open"), key]);
    ok(&["create", &at("repaired"), "--key", key]);
    for az in ["repaired/az-0", "repaired/az-1", "repaired/az-2"] {
        std::fs::remove_dir_all(at(az)).unwrap();
        std::fs::create_dir(at(az)).unwrap();
        ok(&["repair", &at("repaired")]);
    }
    for name in ["db", "clone", "restored", "standby", "closed", "open", "repaired"] {
        let check = run(&["info", &at(name), "--check"]);
        assert!(check.code < 2 && !check.out.contains("[check_incomplete"), "{name}: {}", check.out);
    }
}
