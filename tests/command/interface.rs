//! Scripts that call the command must go on to work: every command, argument, flag and JSON key of earlier releases is
//! still there.
//!
//! When a release adds commands or flags, add them to `ACCEPTED`. Its JSON keys are added to
//! `tests/vectors/command_keys.txt` with `QUORATE_KEYS_TO=$PWD/tests/vectors/command_keys.txt cargo test --features
//! cli,sim --test integration command::`. Then remove the repeated lines, and those that only report progress.

use super::{json, ran, run, text};
use crate::common::{self, until, until_or};
use quorate::{Options, Volume};
use serde_json::Value;
use std::collections::BTreeMap;
use std::fs;
use std::io::Write;
use std::os::unix::fs::FileExt;

/// Command lines with all arguments and flags.
const ACCEPTED: &str = "
    create a,b,c --page-size 4KiB --pg-size 64MiB --window 2h30m --window-bytes 10GiB --json --threads --allow-volatile
    create a,b,c --template production --cold 3+3
    settings a protection=off readers= --destroy
    import a,b,c file --name name
    import a file file
    ls a --visible
    ls a --at monday
    export a name file --visible
    export a name file --at monday
    rm a name
    who a
    members a
    hand-over a
    promote a 7
    promote a --force
    run a --heir 3 --address here --silent-after 1s --mount dir
    drill a --az 1 --for 1m
    drill a --slot 1
    drill a --writer
    top a --count 2
    metrics a --listen 127.0.0.1:9187
    postgres a --replica
    postgres a --bindir dir --password-file file
    token a --user name --valid-for 1m
    token a --initial-password
    serve a --password-file file --tls-cert file --tls-key file --max-connections 9 --hold-timeout 1m --login-timeout 9s
    serve a --tls-name name
    serve a --engine postgres --listen 127.0.0.1 --port 5432 --reader-port 5433 --readers 1..5 --sleep-after 5m
    serve a --user nobody --bindir dir --cache 1GiB --silent-after 2s
    cluster status a
    cluster restart a
    key new file
    key list a
    key set a new other --key old --key env:OLD
    key export a file
    reseal a --key file --pack
    bench a --stagger
    postgres a --no-pack --no-stagger
    backup run a url --rpo 1s --late hold --keep 1d --hold 1GiB --drill 1d --plain --adopt --anew --audit file
    backup run a url --once
    backup status a url --branch 2
    backup verify url --quick
    backup drill a
    backup stop a
    repair a --upstream url
    backup serve url
    restore url a --at monday --wait --cold 2+4
    follow a --from url --once --poll 1s --poll-max 1m --cold off
    switch a url --plain
    promote a --end 4096
    tables a --at monday
    put a table key value
    put a table -7 -1.5
    get a table key --at monday
    delete a table key
    drop a table
    scan a table --from a --to b --at monday --limit 3
    dump a table --at monday
    load a table file
    load a table -
    load a table file --header
    load a table file --columns id,name
    load a table file --encoding windows-1252
    sqlite a db statement
    sqlite a db --import file
    sqlite a db --export file
    mount a directory --cache 1GiB
    mount a directory --cache-postgres
    postgres a --port 5433 --at monday --user nobody --cache 1GiB
    mariadb a --port 3307 --at monday --user nobody --cache 1GiB
    snapshot a monday
    snapshots a
    fork a trial --at monday
    fork a trial --remove
    forks a --fork trial
    mount a directory --scratch
    mount a directory --at monday
    forget a monday
    window a 7d --bytes 10GiB
    window a off
    backtrack a --to monday --dry-run
    clone a b --at monday
    diff a monday 4096
    history a
    info a
    info a --check
    ls a --rescue
    import a - --name name
    export a name -
    move a b,c,d
    verify a
    repair a --wait --timeout 10
    scrub a
    compact a --timeout 10
    replace a 5 directory --wait --timeout 10
    log a --from 4096
    bench a --seconds 5 --only read_cold,read_hot_1,read_hot_2,commit_1,commit_16,commit_pipelined_64,put_8_pages
    bench a --only reopen_after_kill
    bench heal a --gib 1 --rounds 1 --seconds 1
    bench heal a --mib 128
    bench checkpoint a --pages 1000 --every-mib 2 --rounds 1 --seconds 1
    bench scale a --seconds 1
    bench churn a --live-mib 8 --times 10 --minutes 0.1 --every-mib 1 --svg file
    torture directory --minutes 1 --seed 7 --svg file --faults kill-writer,disk-away --operations hand-over
    torture directory --cluster postgres --faults kill-server,kill-replica --operations restart,upgrade,readers,sleep
    torture-node a --open --tier 1 --backup url --clock-shift 5
    torture-node a --backup url --lease 2 --address a --stall-max 30
    ls a --settled
    completions bash
    man directory
    demo
    demo directory file
    create a --small-blocks --eager-reclaim
    settings a backup-sync=off --force
    info a --verbose
    fork a trial --no-backup
    fork a trial --reset --at monday
    rewind a --to monday
    delete-snapshot a monday
    bench repair a
    serve a --from url --socket-dir dir --env NAME --allow-network --locale C
    postgres a --env NAME --allow-network --locale C
    mariadb a --env NAME --allow-network
    cluster upgrade a --bindir dir
    cluster import a directory --user nobody --bindir dir
    key list a --key program:file
";

/// The same, with feature `sim`.
const ACCEPTED_SIM: &str = "
    sim --seed 7 --steps 100 --beyond --without 1,2 --verbose
    sim --seeds 0..10 --minutes 0.1 --workers 2
    explore --bounds small --only plain --minutes 0.1
    explore --bounds full
";

/// `--help` after a command line is answered only if all before it is valid.
#[test]
fn commands_and_flags_are_accepted() {
    let lines = ACCEPTED.lines().chain(ACCEPTED_SIM.lines().filter(|_| cfg!(feature = "sim")));
    let accepts = |line: &str| {
        let args: Vec<&str> = line.split_whitespace().chain(["--help"]).collect();
        let ran = run(&args);
        (ran.code == 0 && ran.out.contains("Usage: quorate"), ran.err)
    };
    for line in lines.filter(|line| !line.trim().is_empty()) {
        let (accepted, why) = accepts(line);
        assert!(accepted, "{line}: {why}");
    }
    for line in ["frob a", "info a --frob", "create a --page-size 5KiB"] {
        assert!(!accepts(line).0, "{line}");
    }
}

/// The path and type of each key in a JSON value.
fn keys(at: &str, value: &Value, all: &mut BTreeMap<String, &'static str>) {
    let kind = match value {
        Value::Null => "null",
        Value::Bool(_) => "bool",
        Value::Number(_) => "number",
        Value::String(_) => "string",
        Value::Array(values) => {
            values.iter().for_each(|value| keys(&format!("{at}[]"), value, all));
            "array"
        }
        Value::Object(values) => {
            values.iter().for_each(|(key, value)| keys(&format!("{at}.{key}"), value, all));
            "object"
        }
    };
    // One value may be null where another one is not.
    let known = all.entry(at.to_string()).or_insert(kind);
    if *known == "null" {
        *known = kind;
    }
}

/// Progress of a long step. Whether such a line is printed depends on the machine.
fn is_progress(line: &Value) -> bool {
    line.as_object().is_some_and(|line| {
        line.len() == 1
            && ["repair", "compact", "restore", "cold"].iter().any(|subcommand| line.contains_key(*subcommand))
    })
}

/// Checks that the JSON lines in `out` have all keys that earlier releases printed for this command, with values of the
/// same type.
pub(super) fn check_keys(subcommand: &str, out: &str) {
    let mut now = BTreeMap::new();
    out.lines().map(json).filter(|line| !is_progress(line)).for_each(|line| keys("", &line, &mut now));
    // Only with feature `spans`, which is no part of the API.
    now.retain(|key, _| !key.contains(".spans_us."));
    if let Some(to) = std::env::var_os("QUORATE_KEYS_TO") {
        let lines: String = now.iter().skip(1).map(|(key, kind)| format!("{subcommand} {key} {kind}\n")).collect();
        let mut file = fs::OpenOptions::new().append(true).create(true).open(to).unwrap();
        return file.write_all(lines.as_bytes()).unwrap();
    }
    let mut count = 0;
    for line in include_str!("../vectors/command_keys.txt").lines() {
        let (rest, kind) = line.rsplit_once(' ').unwrap();
        let (known, key) = rest.rsplit_once(' ').unwrap();
        if known != subcommand {
            continue;
        }
        let Some(is) = now.get(key) else { panic!("`{subcommand} --json` no longer prints {key}: {out}") };
        assert!(*is == kind || *is == "null" || kind == "null", "{subcommand}: {key} is {is}, and was {kind}");
        count += 1;
    }
    assert!(count > 0, "no keys of `{subcommand}` are known");
}

#[test]
fn json_output_keeps_its_keys() {
    let dir = common::dir();
    let path = |name: &str| dir.path().join(name).to_str().unwrap().to_string();
    for name in ["volume", "clone"] {
        fs::create_dir(dir.path().join(name)).unwrap();
    }
    fs::write(path("file"), vec![7; 100_000]).unwrap();
    let azs = common::make_azs(&dir.path().join("volume"));
    let v = &azs.iter().map(|az| text(az)).collect::<Vec<_>>().join(",");
    // Runs a command, checks the keys of its output, and returns the last line of it.
    let check = |name: &str, code: i32, args: &[&str]| {
        let ran = ran(super::command(args).arg("--json").output().unwrap());
        assert_eq!(ran.code, code, "{args:?}: {} {}", ran.out, ran.err);
        check_keys(name, &ran.out);
        json(ran.out.lines().last().unwrap())
    };
    check("create", 0, &["create", v, "--page-size", "4KiB", "--pg-size", "64MiB", "--window", "2h"]);
    check("import", 0, &["import", v, &path("file")]);
    check("ls", 0, &["ls", v]);
    check("export", 0, &["export", v, "file", &path("copy")]);
    let taken = check("snapshot", 0, &["snapshot", v, "monday"]);
    check("snapshots", 0, &["snapshots", v]);
    check("rm", 0, &["rm", v, "file"]);
    check("backtrack --dry-run", 0, &["backtrack", v, "--to", "monday", "--dry-run"]);
    let done = check("backtrack", 0, &["backtrack", v, "--to", "monday"]);
    assert_eq!(done["lsn"], taken["lsn"]);
    check("diff", 0, &["diff", v, "monday", &done["undo"].to_string()]);
    check("clone", 0, &["clone", v, &path("clone"), "--at", "monday"]);
    check("history", 0, &["history", v]);
    check("info", 0, &["info", v]);
    check("info --check", 0, &["info", v, "--check"]);
    check("log", 0, &["log", v]);
    check("verify", 0, &["verify", v]);
    let segment = common::slot(&dir.path().join("volume"), 3).join("seg-00000000");
    fs::OpenOptions::new().write(true).open(segment).unwrap().write_all_at(&[9; 4096], 40_960).unwrap();
    check("verify of a bad copy", 1, &["verify", v]);
    check("scrub", 0, &["scrub", v]);
    check("repair", 0, &["repair", v]);
    check("compact", 0, &["compact", v]);
    check("replace", 0, &["replace", v, "2", &path("new"), "--wait"]);
    check("window", 0, &["window", v, "off"]);
    check("forget", 0, &["forget", v, "monday"]);

    let volume = Volume::open(azs.clone(), &Options::default()).unwrap();
    check("repair beside a writer", 0, &["repair", v]);
    volume.pause_repair(true);
    let slot = common::slot(&dir.path().join("volume"), 1);
    common::remove_live(&slot);
    let has_rejoined = || slot.join("seg-00000000").exists() && volume.health().slots[1].away.is_none();
    until_or(has_rejoined, || format!("{:#?}", volume.health()));
    check("repair beside a writer that is not done", 1, &["repair", v]);
    volume.close().unwrap();

    azs[1..].iter().for_each(|az| fs::remove_dir_all(az).unwrap());
    check("info without a quorum", 1, &["info", v]);
    let tables = path("tables");
    fs::write(path("entries"), "{\"key\":\"a\",\"value\":\"b\"}\n").unwrap();
    check("create", 0, &["create", &tables]);
    check("load", 0, &["load", &tables, "notes", &path("entries")]);
    check("put", 0, &["put", &tables, "notes", "b", "c"]);
    check("tables", 0, &["tables", &tables]);
    check("info of tables", 0, &["info", &tables]);
    check("get", 0, &["get", &tables, "notes", "a"]);
    check("scan", 0, &["scan", &tables, "notes"]);
    check("dump", 0, &["dump", &tables, "notes"]);
    check("delete", 0, &["delete", &tables, "notes", "a"]);
    check("drop", 0, &["drop", &tables, "notes"]);
    #[cfg(feature = "sim")]
    {
        check("sim", 0, &["sim", "--seed", "7", "--steps", "100"]);
        check("explore", 0, &["explore", "--only", "clean ends", "--minutes", "0.01"]);
    }
}

#[cfg(all(feature = "encrypt", feature = "sqlite"))]
#[test]
fn json_output_of_keys_and_processes_keeps_its_keys() {
    let dir = common::dir();
    let paths = ["volume", "sealed", "key", "database"].map(|name| dir.path().join(name));
    let [v, sealed, key, database] = paths.each_ref().map(|path| text(path));
    let check = |name: &str, args: &[&str]| check_keys(name, &super::ok(&[args, &["--json"]].concat()));
    check("create", &["create", sealed]);
    check("key new", &["key", "new", key]);
    check("key set", &["key", "set", sealed, key]);
    check("key list", &["key", "list", sealed, "--key", key]);
    check("key export", &["key", "export", sealed, "--key", key]);
    check("reseal", &["reseal", sealed, "--key", key]);
    check("info with a key", &["info", sealed, "--key", key]);

    check("create", &["create", v]);
    super::ok(&["sqlite", v, "db", "CREATE TABLE t(x)"]);
    check("sqlite --export", &["sqlite", v, "db", "--export", database]);
    check("sqlite --import", &["sqlite", v, "copy", "--import", database]);
    check("branches", &["branches", v]);
    let writer = super::start(&["run", v, "--json", "--silent-after", "1h"]);
    until(|| run(&["members", v]).code == 0);
    let heir = super::start(&["run", v, "--json", "--silent-after", "1h"]);
    check_keys("run", &heir.1);
    until(|| super::ok(&["members", v]).contains("candidate"));
    check("who", &["who", v]);
    check("members", &["members", v]);
    check("metrics", &["metrics", v]);
    check("top", &["top", v]);
    check("hand-over", &["hand-over", v]);
    check_keys("metrics --listen", &super::start(&["metrics", v, "--listen", "127.0.0.1:0", "--json"]).1);
    drop((writer, heir));
}

#[cfg(feature = "encrypt")]
#[test]
#[ignore = "slow: .ci/tests runs it"]
fn json_output_of_forks_settings_and_standbys_keeps_its_keys() {
    let dir = common::dir();
    let url = &format!("file://{}/bucket", text(dir.path()));
    let check = |name: &str, args: &[&str]| {
        let ran = ran(super::command(args).arg("--json").current_dir(dir.path()).output().unwrap());
        assert_eq!(ran.code, 0, "{args:?}: {} {}", ran.out, ran.err);
        check_keys(name, &ran.out);
    };
    check("create", &["create", "db", "--page-size", "4KiB", "--pg-size", "64MiB"]);
    check("put", &["put", "db", "notes", "a", "b"]);
    check("fork --no-backup", &["fork", "db", "local", "--no-backup"]);
    check("fork --no-backup", &["fork", "db", "removed", "--no-backup"]);
    check("fork --remove", &["fork", "db", "removed", "--remove"]);
    check("fork", &["fork", "db", "trial"]);
    check("fork --reset", &["fork", "db", "trial", "--reset"]);
    check("settings that change", &["settings", "db", &format!("backup={url}"), "backup-sync=on"]);
    check("settings", &["settings", "db"]);
    check("info with forks and a backup", &["info", "db"]);
    check("info of a fork", &["info", "db", "--fork", "trial"]);
    check("verify with forks", &["verify", "db"]);
    check("repair with forks", &["repair", "db"]);
    check("cold", &["cold", "db", "off"]);
    check("backup status with forks", &["backup", "status", url]);
    check("backup verify with forks", &["backup", "verify", url]);
    check("backup drill with forks", &["backup", "drill", "db"]);
    check("restore with forks", &["restore", url, "restored"]);
    check("follow with forks", &["follow", "far", "--from", url, "--once"]);
    check("info of a standby", &["info", "far"]);
    check("promote", &["promote", "far"]);
}
