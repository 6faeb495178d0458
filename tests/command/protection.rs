//! Deletion protection: each command that destroys something asks for `--destroy`, and no other does.

use super::{fails, ok, text};
use crate::common;
use std::fs;

/// Runs each line on a new protected volume `DB`. One that begins with `!` must be refused, and work with the flag.
fn run_lines(lines: &str) {
    let dir = common::dir();
    let path = dir.path().join("db");
    fs::write(dir.path().join("file"), "key,value\nb,1\n").unwrap();
    fs::write(dir.path().join("more"), "key,value\nc,1\n").unwrap();
    ok(&["create", text(&path)]);
    ok(&["settings", text(&path), "protection=on"]);
    for line in lines.lines().map(str::trim).filter(|line| !line.is_empty()) {
        let word = |word: &str| word.replace("DB", text(&path)).replace("DIR", text(dir.path()));
        let words: Vec<String> = line.trim_start_matches('!').split(' ').map(word).collect();
        let mut args: Vec<&str> = words.iter().map(String::as_str).collect();
        if line.starts_with('!') {
            fails(&args, 1, &["has deletion protection", "--destroy"]);
            // Most of them would fail now if the refused one had done its work.
            args.push("--destroy");
        }
        ok(&args);
    }
}

#[test]
fn tables_and_files_are_protected() {
    run_lines(
        "import DB DIR/file
        !import DB DIR/file
        !rm DB file
        put DB t a 1
        !put DB t a 2
        load DB t DIR/file --header
        !load DB t DIR/file --header
        load DB t DIR/more --header
        !delete DB t a
        !drop DB t
        compact DB
        !settings DB protection=off
        put DB t a 1
        drop DB t",
    );
}

#[test]
fn history_is_protected() {
    run_lines(
        "window DB 2h
        put DB t b 1
        window DB 3h --bytes 20GiB
        window DB 4h
        !window DB 4h --bytes 10GiB
        !window DB 1h
        snapshot DB monday
        put DB t a 1
        backtrack DB --to monday --dry-run
        !backtrack DB --to monday
        !forget DB monday
        fork DB trial
        drop DB t --fork trial
        !fork DB trial --remove
        !window DB off",
    );
}

#[test]
fn the_backup_is_protected() {
    run_lines(
        "put DB t a 1
        backup run DB file://DIR/bucket --once --keep 3d
        backup run DB file://DIR/bucket --once --keep 3d
        backup run DB file://DIR/bucket --once --keep 9d
        !backup run DB file://DIR/bucket --once --keep 8d
        !backup run DB file://DIR/bucket --once --anew
        !settings DB backup-keep=1d
        settings DB backup-keep=2d
        settings DB backup=file://DIR/bucket
        !settings DB backup=
        !backup stop DB",
    );
}

#[test]
#[cfg(feature = "encrypt")]
fn keys_are_protected_and_the_settings_need_none() {
    run_lines(
        "key new DIR/a
        key new DIR/b
        key set DB DIR/a
        key set DB DIR/a DIR/b --key DIR/a
        !key set DB DIR/b --key DIR/a
        settings DB port=7",
    );
}

#[test]
#[cfg(feature = "sqlite")]
fn a_database_is_protected_from_an_import() {
    run_lines(
        "sqlite DB a VACUUM
        sqlite DB a --export DIR/a.db
        sqlite DB b --import DIR/a.db
        !sqlite DB b --import DIR/a.db",
    );
}

#[test]
fn production_insists_on_three_disks_and_a_window() {
    let dir = common::dir();
    let azs = common::make_azs(dir.path());
    let three = azs.each_ref().map(|az| text(az)).join(",");
    fails(&["create", text(&azs[0]), "--template", "production"], 2, &["two or three disks"]);
    fails(&["create", &three, "--template", "production", "--window", "off"], 2, &["history window"]);
    fails(&["create", &three, "--template", "production"], 1, &["one device", "it was not created"]);
    assert!(azs.iter().all(|az| fs::read_dir(az).unwrap().next().is_none()));
    ok(&["create", &three]);
    ok(&["settings", &three, "protection=on"]);
    fails(&["choose", &three, "1"], 1, &["has deletion protection"]);
}
