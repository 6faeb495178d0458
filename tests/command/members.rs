//! The commands for writers and members.

use super::{fails, json, ok, run, start, text};
use crate::common::{self, until};
use quorate::{Options, Store, Table};
use std::io::{Read, Write};

#[test]
fn a_command_runs_wherever_the_writer_is() {
    let dir = common::dir();
    let (at, log) = (dir.path().join("volume"), dir.path().join("log"));
    let at = text(&at);
    ok(&["create", at]);
    fails(&["who", at], 1, &["has no writer"]);
    fails(&["run", at, "--heir", "--", "sh", "-c", "exit 7"], 7, &["sh exited"]);
    fails(&["run", at, "--", "sh", "-c", "kill -s USR1 $$"], 138, &["sh exited"]);
    fails(&["run", at, "--silent-after", "off"], 2, &["expected a duration"]);
    // The process that is watched is a child of the command.
    let script = r#"sleep 600 & echo "$0 $!" > "$1.new" && mv "$1.new" "$1"; wait"#;
    let heir = |name| {
        start(&["run", at, "--address", name, "--silent-after", "2m", "--", "sh", "-c", script, name, text(&log)])
    };
    let runs = |name: &str| {
        until(|| std::fs::read_to_string(&log).is_ok_and(|line| line.starts_with(name)));
        assert_eq!(json(&ok(&["who", at, "--json"]))["address"], name);
        format!("/proc/{}/cwd", std::fs::read_to_string(&log).unwrap()[2..].trim())
    };
    let has_heir = || until(|| run(&["members", at]).out.contains("tier 0"));
    let a = heir("a");
    let first = runs("a");
    fails(&["hand-over", at], 1, &["no heir"]);
    let _b = heir("b");
    has_heir();
    assert!(ok(&["hand-over", at]).contains("at b"));
    runs("b");
    has_heir();
    fails(&["promote", at, "1"], 1, &["not a failover candidate"]);
    ok(&["promote", at, &a.0.id().to_string()]);
    let second = runs("a");
    drop(a);
    runs("b");
    until(|| [&first, &second].iter().all(|process| std::fs::metadata(process).is_err()));
}

#[test]
fn a_drill_of_the_writer_lets_an_heir_take_over() {
    let dir = common::dir();
    let at = text(dir.path());
    ok(&["create", at]);
    let _both = [(); 2].map(|()| start(&["run", at]));
    let writer = || {
        until(|| run(&["members", at]).out.contains("tier 0"));
        Some(run(&["who", at, "--json"])).filter(|who| who.code == 0).map(|who| json(&who.out)["pid"].clone())
    };
    // A drill takes all of its time. On a busy machine a short one may be too short, and heirs may take over without one.
    let fails_over = |time| {
        let (before, drill) = (writer(), run(&["drill", at, "--writer", "--for", time, "--json"]));
        println!("{time}: {}{}", drill.out, drill.err);
        let is_told = drill.out.lines().any(|line| json(line)["fail_over_seconds"].as_f64() > Some(0.0));
        // The process that was stopped goes on, because `writer` finds an heir again.
        drill.code == 0 && is_told && before.zip(writer()).is_some_and(|(before, after)| before != after)
    };
    assert!(["2s", "5s", "20s", "60s"].into_iter().any(fails_over));
}

#[test]
fn a_live_volume_is_shown_measured_and_drilled() {
    let dir = common::dir();
    let (at, store) = (text(dir.path()), Store::create(dir.path(), &Options::default()).unwrap());
    store.replace_file("newest", &b"x"[..]).unwrap().1.wait().unwrap();
    assert!(ok(&["ls", at]).contains("newest"));
    let out = common::dir();
    ok(&["export", at, "newest", text(&out.path().join("file"))]);
    assert_eq!(std::fs::read(out.path().join("file")).unwrap(), b"x");
    store.insert(Table::<&str, &str>::new("t"), "key", "newest").unwrap().wait().unwrap();
    assert!(ok(&["scan", at, "t"]).contains("newest"));
    // On a busy machine a slot may be behind for a while.
    until(|| ok(&["top", at]).contains("6 of 6 copies complete"));
    for (victim, number) in [("--az", "1"), ("--slot", "5")] {
        until(|| ok(&["drill", at, victim, number, "--for", "100ms"]).contains("6 of 6 copies are complete"));
    }
    fails(&["drill", at, "--writer"], 1, &["no heir"]);
    let server = start(&["metrics", at, "--listen", "127.0.0.1:0", "--json"]);
    let get = |path: &str| {
        let mut stream = std::net::TcpStream::connect(json(&server.1)["listening"].as_str().unwrap()).unwrap();
        stream.write_all(format!("GET {path} HTTP/1.1\r\n\r\n").as_bytes()).unwrap();
        std::io::read_to_string(stream.take(1 << 20)).unwrap()
    };
    assert!(get("/metrics").contains(&format!("\nquorate_commits_total {}\n", store.volume().health().commits.count)));
    assert!(get("/other").starts_with("HTTP/1.1 404"));
    store.close().unwrap();
    assert!(get("/metrics").contains("\nquorate_writer 0\n"));
}
