//! The commands on a bucket, with a directory as the bucket. tests/stores has real servers.

use super::interface::check_keys;
use super::{command, fails, json, ok, ran, run, text};
use crate::common::{self, Child, let_time_pass, until};
use quorate::backup::{Archive, Bucket};
use quorate::{Options, Store, Table};
use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::process::Stdio;
use std::time::Duration;

/// A new volume, and the URL of an empty bucket.
fn site() -> (tempfile::TempDir, String, String) {
    let dir = common::dir();
    let (volume, url) = (at(&dir, "a"), format!("file://{}", at(&dir, "bucket")));
    ok(&["create", &volume]);
    (dir, volume, url)
}

fn at(dir: &tempfile::TempDir, name: &str) -> String {
    text(&dir.path().join(name)).into()
}

/// Runs a command with `--json`, checks its keys, and returns its last line.
fn facts(subcommand: &str, args: &[&str]) -> serde_json::Value {
    let out = ok(&[args, &["--json"]].concat());
    check_keys(subcommand, &out);
    json(out.lines().last().unwrap())
}

#[test]
fn any_state_is_restored_or_read_from_the_bucket() {
    let (dir, a, url) = site();
    ok(&["put", &a, "t", "k", "old"]);
    ok(&["snapshot", &a, "monday"]);
    fails(&["backup", "status", &a], 1, &["no backup"]);
    ok(&["backup", "run", &a, &url, "--once", "--plain"]);
    ok(&["put", &a, "t", "k", "new"]);
    facts("backup run", &["backup", "run", &a, &url, "--once", "--plain"]);
    assert!(ok(&["info", &a]).contains(&url));
    assert!(ok(&["metrics", &a]).contains("quorate_backup_lag_seconds"));

    assert!(ok(&["backup", "status", &url]).contains("never"));
    assert_eq!(facts("backup drill", &["backup", "drill", &a])["compared"], true);
    assert!(facts("backup status", &["backup", "status", &a])["proved"].is_string());
    facts("backup verify", &["backup", "verify", &url]);
    assert_eq!(ok(&["get", &url, "t", "k", "--at", "monday"]).trim(), "old");
    fails(&["restore", &url, &a], 1, &[&a]);
    fails(&["branches", &url], 1, &["not a bucket URL"]);
    fails(&["restore", &url, &at(&dir, "b"), "--at", "2001-01-01 12:00"], 1, &["it covers the states from"]);
    for (moment, what) in [("2001-01-01 12:00", "12:00:00"), ("2200-01-01 12:00", "the available states range from")] {
        let refused = ran(command(&["ls", &url, "--at", moment]).env("TZ", "<+09>-9").output().unwrap());
        assert!(refused.err.contains(what) && !refused.err.contains("Z)"), "{}", refused.err);
    }
    assert!(!dir.path().join("b").exists());
    assert_eq!(facts("backup stop", &["backup", "stop", &a])["stopped"], true);

    fs::remove_dir_all(&a).unwrap();
    let (b, c) = (at(&dir, "b"), at(&dir, "c"));
    assert_eq!(facts("restore", &["restore", &url, &b, "--at", "monday", "--wait"])["whole"], true);
    ok(&["restore", &url, &c, "--wait"]);
    fs::remove_dir_all(dir.path().join("bucket")).unwrap();
    for (volume, value) in [(&b, "old"), (&c, "new")] {
        assert_eq!(ok(&["get", volume, "t", "k"]).trim(), value);
        ok(&["verify", volume]);
        ok(&["put", volume, "t", "k", "newer"]);
    }
    fails(&["restore", &url, &at(&dir, "d")], 1, &["no backup"]);
}

/// Two terms shipped it: one with the snapshot, and one with the new value.
#[test]
fn the_stored_bucket_of_format_2_is_read_and_restored() {
    let dir = common::dir();
    common::copy(concat!(env!("CARGO_MANIFEST_DIR"), "/tests/vectors/bucket").as_ref(), &dir.path().join("bucket"));
    let url = format!("file://{}", at(&dir, "bucket"));
    assert_eq!(json(&ok(&["backup", "verify", &url, "--json"]))["pieces"], 2);
    assert_eq!(ok(&["get", &url, "t", "k", "--at", "monday"]).trim(), "old");
    ok(&["restore", &url, &at(&dir, "a"), "--wait"]);
    assert_eq!(ok(&["get", &at(&dir, "a"), "t", "k"]).trim(), "new");
}

#[test]
fn the_state_after_a_rewind_passes_a_drill_and_is_restored() {
    let (dir, a, url) = site();
    ok(&["put", &a, "t", "k", "old"]);
    ok(&["snapshot", &a, "monday"]);
    ok(&["put", &a, "t", "k", "new"]);
    let rewound = ok(&["backtrack", &a, "--to", "monday"]);
    let check = |value| {
        ok(&["backup", "run", &a, &url, "--once"]);
        assert_eq!(facts("backup drill", &["backup", "drill", &a])["compared"], true);
        ok(&["restore", &url, &at(&dir, value), "--wait"]);
        assert_eq!(ok(&["get", &at(&dir, value), "t", "k"]).trim(), value);
    };
    check("old");
    ok(&["backtrack", &a, "--to", rewound.split_whitespace().last().unwrap()]);
    check("new");
}

#[cfg(feature = "encrypt")]
#[test]
fn a_backup_is_called_encrypted_only_without_plain_pages() {
    let (dir, a, url) = site();
    let (key, b) = (at(&dir, "key"), at(&dir, "b"));
    let ship = |volume: &str, url: &str| {
        ok(&["backup", "run", volume, url, "--once", "--key", &key]);
        let status = json(&ok(&["backup", "status", url, "--json"]));
        (status["encrypted"] == true, status["partly_encrypted"] == true)
    };
    ok(&["put", &a, "t", "k", "plain"]);
    ok(&["key", "new", &key]);
    ok(&["key", "set", &a, &key]);
    super::refuses(&["backup", "run", &a, &url, "--once", "--key", &key], &["not encrypted", "--plain"]);
    ok(&["backup", "run", &a, &url, "--once", "--key", &key, "--plain"]);
    assert_eq!(ship(&a, &url), (false, true));
    ok(&["backup", "stop", &a]);
    ok(&["reseal", &a, "--key", &key]);
    assert_eq!(ship(&a, &url), (false, true));
    assert!(ok(&["backup", "status", &url]).contains("partly encrypted"));
    assert_eq!(ship(&a, &format!("{url}-resealed")), (true, false));

    ok(&["create", &b, "--key", &key]);
    ok(&["put", &b, "t", "k", "sealed", "--key", &key]);
    assert_eq!(ship(&b, &format!("{url}-b")), (true, false));
}

#[test]
fn a_restore_that_has_lost_its_directory_is_critical() {
    let (dir, a, url) = site();
    let (b, file) = (at(&dir, "b"), at(&dir, "file"));
    fs::write(&file, vec![7; 12 << 20]).unwrap();
    ok(&["import", &a, &file, "--no-pack"]);
    ok(&["backup", "run", &a, &url, "--once"]);
    let options = Options::default().whole_max(Duration::ZERO);
    let archive = Archive::open(Bucket::url(&url).unwrap(), &options).unwrap();
    fs::create_dir(&b).unwrap();
    // Without the first piece the restore cannot become whole.
    let (first, hidden) = (at(&dir, &format!("bucket/log/{:016x}/{:016x}", !1u64, !0u64)), at(&dir, "piece"));
    fs::rename(&first, &hidden).unwrap();
    archive.start_early(true).restore(None, dir.path().join("b")).unwrap().close().unwrap();
    fs::rename(&hidden, &first).unwrap();
    let verify = |words| {
        let ran = run(&["verify", &b]);
        assert!(ran.code == 1 && ran.err.contains(words) && !ran.err.contains("disk"), "{}", ran.err);
        assert!(ran.out.lines().count() < 10 && !ran.out.contains("GiB"), "{}", ran.out);
    };
    fs::rename(at(&dir, "bucket"), at(&dir, "away")).unwrap();
    let check = run(&["info", &b, "--check"]);
    assert!(check.code == 2 && check.out.contains("restore_failing"), "{}", check.out);
    verify("--upstream");
    fs::rename(at(&dir, "away"), at(&dir, "bucket")).unwrap();
    let check = run(&["info", &b, "--check"]);
    assert!(check.code == 2 && !check.out.contains("restore_failing"), "{}", check.out);
    verify("only in the bucket");
}

#[test]
fn a_backup_tells_that_its_volume_has_lost_its_name() {
    let (dir, a, url) = site();
    let errors = fs::File::create(at(&dir, "errors")).unwrap();
    let mut backup = command(&["backup", "run", &a, &url, "--rpo", "1s"]);
    let _backup = Child::spawn(backup.stderr(errors));
    until(|| run(&["backup", "status", &a]).code == 0);
    let azs = ["x", "y", "z"].map(|name| at(&dir, name));
    azs.iter().for_each(|az| fs::create_dir(az).unwrap());
    ok(&["move", &a, &azs.join(",")]);
    fs::remove_dir_all(&a).unwrap();
    until(|| {
        ok(&["put", &azs.join(","), "t", "k", "1"]);
        fs::read_to_string(at(&dir, "errors")).unwrap().contains("its new path")
    });
}

#[test]
fn a_url_never_shows_a_password() {
    let (_dir, a, _) = site();
    for url in ["s3://user:hunter2@bucket/prefix", "ssh://user:hunter2@host/path", "ftp://user:hunter2@host", "bucket"]
    {
        let ran = run(&["backup", "run", &a, url, "--once", "--plain"]);
        assert!(ran.code == 2 && !(ran.out + &ran.err).contains("hunter2"), "{url}: {}", ran.err);
        for subcommand in ["info", "create", "branches"].into_iter().filter(|_| url.contains(':')) {
            let ran = run(&[subcommand, url]);
            assert!(ran.code != 0 && !(ran.out + &ran.err).contains("hunter2"), "{subcommand} {url}: {}", ran.err);
        }
    }
}

#[test]
fn a_standby_takes_over_and_the_old_side_follows_it() {
    let (dir, a, url) = site();
    let b = at(&dir, "b");
    ok(&["put", &a, "t", "k", "1"]);
    ok(&["backup", "run", &a, &url, "--once", "--plain"]);
    let (mut standby, _) = super::start(&["follow", &b, "--from", &url, "--poll", "1s"]);
    until(|| run(&["get", &b, "t", "k"]).out.trim() == "1");
    fails(&["put", &b, "t", "k", "2"], 1, &[]);

    ok(&["put", &a, "t", "k", "2"]);
    let end = facts("switch", &["switch", &a])["switched"].to_string();
    fails(&["put", &a, "t", "k", "3"], 1, &["follow"]);
    fails(&["promote", &b, "--end", "99999999999"], 1, &["check --end"]);
    assert!(!standby.has_ended(), "a promotion that was refused has stopped the standby");
    ok(&["promote", &b, "--end", &end]);
    assert!(standby.wait().success());
    assert_eq!(ok(&["get", &b, "t", "k"]).trim(), "2");
    ok(&["put", &b, "t", "k", "4"]);
    ok(&["backup", "run", &b, &url, "--once", "--plain"]);
    facts("follow", &["follow", &a, "--from", &url, "--once"]);
    assert_eq!(ok(&["get", &a, "t", "k"]).trim(), "4");

    // Without a switch, the old side learns of the promotion with its next upload.
    ok(&["promote", &a]);
    ok(&["put", &b, "t", "k", "5"]);
    fails(&["backup", "run", &b, &url, "--once", "--plain"], 1, &["demoted", "follow"]);
    assert!(run(&["follow", &b, "--from", &url, "--once", "--destroy"]).err.contains("discarded"));
    assert_eq!(ok(&["get", &b, "t", "k"]).trim(), "4");
}

/// The test takes the place of the standby's control socket.
#[test]
#[cfg(target_os = "linux")]
fn a_standby_that_exits_without_an_answer_is_promoted() {
    use rustix::net::{self, AddressFamily, RecvFlags, SocketAddrUnix, SocketType};
    let (dir, a, url) = site();
    let b = at(&dir, "b");
    ok(&["backup", "run", &a, &url, "--once"]);
    let (standby, _) = super::start(&["follow", &b, "--from", &url]);
    let sockets_in = |az: u8| {
        let paths = fs::read_dir(format!("{b}/az-{az}")).unwrap().map(|entry| entry.unwrap().path());
        paths.filter(|path| path.extension().is_some_and(|extension| extension == "door"))
    };
    until(|| (0..3).all(|az| sockets_in(az).next().is_some()));
    let paths = Vec::from_iter((0..3).flat_map(sockets_in));
    paths.iter().for_each(|path| fs::remove_file(path).unwrap());
    let socket = net::socket(AddressFamily::UNIX, SocketType::SEQPACKET, None).unwrap();
    // The full path may be too long for a socket's address.
    let az = fs::File::open(paths[0].parent().unwrap()).unwrap();
    let name = paths[0].file_name().unwrap().display();
    let address = format!("/proc/self/fd/{}/{name}", std::os::fd::AsRawFd::as_raw_fd(&az));
    net::bind(&socket, &SocketAddrUnix::new(address).unwrap()).unwrap();
    net::listen(&socket, 8).unwrap();
    let server = std::thread::spawn(move || {
        loop {
            let connection = net::accept(&socket).unwrap();
            let mut request = [0; 256];
            net::recv(&connection, &mut request, RecvFlags::empty()).unwrap();
            // The protocol version is followed by two zeros in a request for the status. The other one is to stop.
            if request[4..6] != [0, 0] {
                return standby.kill();
            }
        }
    });
    ok(&["promote", &b]);
    server.join().unwrap();
    ok(&["put", &b, "t", "k", "1"]);
}

#[test]
fn shippers_and_standbys_are_killed_beside_a_writer() {
    const ROWS: Table<u64, &[u8]> = Table::new("rows");
    let (dir, a, url) = site();
    let (b, store) = (at(&dir, "b"), Store::open(a.as_str(), &Options::default()).unwrap());
    let (mut random, mut rows) = (common::Random::seeded(), 0);
    let ship = ["backup", "run", &a, &url, "--plain", "--once"];
    let follow = ["follow", &b, "--from", &url, "--once"];
    for round in common::rounds(12, 200) {
        for _ in 0..4 {
            let insert = |txn: &quorate::WriteTxn| txn.table(ROWS)?.insert(rows, &vec![rows as u8 | 1; 100_000][..]);
            store.update(insert).unwrap().1.wait().unwrap();
            rows += 1;
        }
        let start = |args: &[&str]| Child::spawn(command(args).stdout(Stdio::null()).stderr(Stdio::null()));
        for child in [start(&ship), start(&ship), start(&follow)] {
            let_time_pass(Duration::from_millis(random.below(80)));
            child.kill();
        }
        if round % 4 == 3 {
            ok(&ship);
            ok(&["backup", "verify", &url]);
        }
    }
    ok(&ship);
    ok(&follow);
    let rows = ok(&["dump", &a, "rows"]);
    assert!(rows.len() > 1 << 20 && ok(&["dump", &url, "rows"]) == rows && ok(&["dump", &b, "rows"]) == rows);
    ok(&["promote", &b]);
    ok(&["verify", &b]);
}

#[test]
#[cfg(feature = "encrypt")]
fn a_bucket_tells_its_snapshots_history_and_keys_as_its_volume_does() {
    let (dir, a, url) = site();
    let key = at(&dir, "key");
    ok(&["put", &a, "t", "k", "plain"]);
    ok(&["snapshot", &a, "monday"]);
    ok(&["key", "new", &key]);
    ok(&["key", "set", &a, &key]);
    ok(&["snapshot", &a, "tuesday", "--key", &key]);
    ok(&["backup", "run", &a, &url, "--once", "--key", &key, "--plain"]);
    for subcommand in ["snapshots", "history"] {
        let told = ok(&[subcommand, &url, "--key", &key, "--json"]);
        assert!(told.contains("monday") && told.contains("tuesday"), "{told}");
        assert_eq!(told, ok(&[subcommand, &a, "--key", &key, "--json"]));
        fails(&[subcommand, &url], 1, &["key"]);
    }
    assert_eq!(json(&ok(&["key", "list", &url, "--json"]))["keys"], json(&ok(&["key", "list", &a, "--json"]))["keys"]);
    assert_eq!(ok(&["key", "export", &url]), ok(&["key", "export", &a]));
}

#[test]
fn ssh_reaches_a_directory_on_another_machine() {
    let (dir, a, _) = site();
    let (ssh, url) = (dir.path().join("ssh"), format!("ssh://me@there:22{}", at(&dir, "it's%20far")));
    let programs = std::path::Path::new(env!("CARGO_BIN_EXE_quorate")).parent().unwrap();
    // The program is written by a child: a file that this process has open for writing cannot be executed.
    let script = format!("#!/bin/sh\n[ \"$4 $5\" = '22 me@there' ] && PATH={}:$PATH exec sh -c \"$6\"", text(programs));
    assert!(common::run("sh", &["-c", "printf %s \"$0\" > \"$1\"", &script, text(&ssh)]));
    fs::set_permissions(&ssh, fs::Permissions::from_mode(0o755)).unwrap();
    let far = |args: &[&str]| {
        let ran = ran(command(args).env("QUORATE_SSH", &ssh).output().unwrap());
        assert_eq!(ran.code, 0, "{args:?}: {}", ran.err);
    };
    ok(&["put", &a, "t", "k", "1"]);
    let refused = ran(command(&["backup", "run", &a, &url, "--once"]).env("QUORATE_SSH", &ssh).output().unwrap());
    assert!(refused.code == 1 && refused.err.contains("--plain"), "{}", refused.err);
    far(&["backup", "run", &a, &url, "--once", "--plain"]);
    assert!(dir.path().join("it's far/log").is_dir());
    far(&["follow", &at(&dir, "b"), "--from", &url, "--once"]);
    assert_eq!(ok(&["get", &at(&dir, "b"), "t", "k"]).trim(), "1");
}

#[test]
fn the_audit_trail_is_checked_against_the_backup() {
    let (dir, a, url) = site();
    let trail = at(&dir, "trail");
    ok(&["snapshot", &a, "monday", "--audit", &trail]);
    ok(&["backup", "run", &a, &url, "--once", "--plain", "--audit", &trail]);
    assert!(ok(&["backup", "verify", &url, "--audit", &trail]).contains("the audit trail has"));
    fs::write(&trail, "").unwrap();
    fails(&["backup", "verify", &url, "--audit", &trail], 1, &["is missing a line"]);
}

#[test]
fn a_switch_that_is_killed_loses_no_commit() {
    let (dir, a, url) = site();
    let (store, mut last) = (Store::open(a.as_str(), &Options::default()).unwrap(), 0);
    ok(&["backup", "run", &a, &url, "--once"]);
    let switch = Child::spawn(command(&["switch", &a]).stdout(Stdio::null()));
    let is_fenced = || crate::common::metadata::holders(dir.path().join("a"), "fenced") >= 4;
    let put = |n: u64| store.insert(Table::<&str, u64>::new("t"), "k", n).is_ok_and(|commit| commit.wait().is_ok());
    until(|| {
        last += u64::from(put(last + 1));
        is_fenced()
    });
    switch.kill();
    last += u64::from(put(last + 1));
    drop(store);
    let followed = run(&["follow", &a, "--from", &url, "--once"]);
    if followed.code != 0 {
        assert!(followed.err.contains("run it again"), "{}", followed.err);
        ok(&["switch", &a]);
        ok(&["follow", &a, "--from", &url, "--once"]);
    }
    assert!(ok(&["get", &a, "t", "k"]).parse::<u64>().unwrap() >= last);
}

#[test]
fn a_demoted_volume_is_backed_up_to_another_bucket_with_its_forks() {
    let (dir, a, url) = site();
    ok(&["fork", &a, "trial"]);
    ok(&["put", &a, "--fork", "trial", "t", "k", "in the fork"]);
    ok(&["backup", "run", &a, &url, "--once"]);
    ok(&["switch", &a]);
    let other = format!("file://{}", at(&dir, "other"));
    ok(&["backup", "run", &a, &other, "--once"]);
    let restored = at(&dir, "restored");
    ok(&["restore", &other, &restored, "--wait"]);
    assert_eq!(ok(&["get", &restored, "--fork", "trial", "t", "k"]), "in the fork");
}

/// The fork is a standby either because its parent is one, or because the promotion could not read its backup.
#[test]
fn a_fork_that_is_a_standby_is_backed_up_to_another_bucket() {
    for is_promoted in [false, true] {
        let (dir, a, url) = site();
        let b = at(&dir, "b");
        let [empty, older] = ["empty", "older"].map(|name| format!("file://{}", at(&dir, name)));
        ok(&["fork", &a, "trial"]);
        ok(&["backup", "run", &a, &older, "--once"]);
        ok(&["put", &a, "--fork", "trial", "t", "k", "in the fork"]);
        ok(&["backup", "run", &a, &url, "--once"]);
        ok(&["follow", &b, "--from", &url, "--once"]);
        if is_promoted {
            fs::remove_dir_all(dir.path().join("bucket/forks")).unwrap();
            assert_eq!(run(&["promote", &b]).code, 3);
        }
        ok(&["backup", "run", &b, &empty, "--once"]);
        ok(&["backup", "run", &b, &older, "--once", "--adopt"]);
        for (bucket, name) in [(empty, "from-empty"), (older, "from-older")] {
            let restored = at(&dir, name);
            ok(&["restore", &bucket, &restored, "--wait"]);
            assert_eq!(ok(&["get", &restored, "--fork", "trial", "t", "k"]), "in the fork", "{is_promoted} {name}");
        }
    }
}

#[test]
fn a_backup_without_its_newest_piece_is_rescued() {
    let (dir, a, url) = site();
    for value in ["old", "new"] {
        ok(&["put", &a, "t", "k", value]);
        ok(&["backup", "run", &a, &url, "--once"]);
    }
    let term = dir.path().join(format!("bucket/log/{:016x}", !2u64));
    let objects = fs::read_dir(term).unwrap().map(|object| object.unwrap().path());
    objects.filter(|path| path.extension().is_none()).for_each(|piece| fs::remove_file(piece).unwrap());
    let b = at(&dir, "b");
    fails(&["restore", &url, &b], 1, &["has lost the object", "--rescue"]);
    let restored = run(&["restore", &url, &b, "--rescue", "--wait"]);
    assert!(restored.code == 0 && restored.err.contains("the newest states are missing"), "{}", restored.err);
    assert_eq!(ok(&["get", &b, "t", "k"]), "old");
}

#[test]
fn a_restore_that_is_killed_begins_anew_also_with_a_relative_path() {
    let (dir, a, _) = site();
    let url = format!("file://{}", at(&dir, "with,comma"));
    ok(&["put", &a, "t", "k", "1"]);
    ok(&["backup", "run", &a, &url, "--once"]);
    ok(&["backup", "verify", &url]);
    let restore = || {
        let mut restore = command(&["restore", &url, "b"]);
        Child::spawn(restore.current_dir(dir.path()).stdout(Stdio::null()))
    };
    let b = at(&dir, "b");
    until(|| {
        drop(fs::remove_dir_all(&b));
        restore().kill_when(|| dir.path().join("b/az-2/slot-5/seg-00000000").exists());
        run(&["info", &b]).err.contains("was not finished")
    });
    assert!(restore().wait().success());
    assert_eq!(ok(&["get", &b, "t", "k"]), "1");
}
