//! The command, on a store whose writer was killed.

use super::*;
use crate::command::{ok, run, text};

fn listing(notes: &Notes) -> String {
    notes.iter().map(|(key, value)| format!("{key}\t{value}\n")).collect()
}

#[test]
fn the_command_reads_and_merges_the_journal_of_a_killed_writer() {
    let dir = common::dir();
    let killed = dir.path().join("killed");
    let newest = |at: &Path| Volume::open_read_only(at, &options(LARGE)).unwrap().view_visible();
    let mut durable = 0;
    until(|| {
        durable = Writer::start(&killed, LARGE).kill_after(durable + 20);
        has_journal(newest(&killed))
    });
    let v = text(&killed);
    let last = ok(&["get", v, "notes", &LAST.to_string()]).parse().unwrap();
    assert!(last >= durable);
    let notes = notes_after(last);
    assert_eq!(ok(&["scan", v, "notes"]), listing(&notes));
    let dump = ok(&["dump", v, "notes"]);
    assert_eq!(dump.lines().count(), 1 + notes.len());
    assert_eq!(ok(&["tables", v]), "notes  (keys: u64, values: str)\n");
    println!("{}", ok(&["info", v]));
    // The kill may have left two slots without the last commit.
    let verified = run(&["verify", v]);
    assert!(verified.code == 0 || verified.err.contains("no copy is damaged"), "{} {}", verified.out, verified.err);
    assert!(has_journal(newest(&killed)));

    let file = dir.path().join("notes.jsonl");
    std::fs::write(&file, format!("{}\n{{\"key\":1000,\"value\":\"new\"}}\n", dump.lines().next().unwrap())).unwrap();
    let subcommands: [&[&str]; 3] = [&["put", "notes", "1000", "new"], &["load", "notes", text(&file)], &["compact"]];
    for subcommand in subcommands {
        let copy = dir.path().join(subcommand[0]);
        common::copy(&killed, &copy);
        let mut notes = notes_of(&ReadTxn::of(newest(&copy)).unwrap());
        ok(&[&[subcommand[0], text(&copy)], &subcommand[1..]].concat());
        if subcommand[0] != "compact" {
            notes.insert(LAST, "new".into());
        }
        assert_eq!(ok(&["scan", text(&copy), "notes"]), listing(&notes), "{subcommand:?}");
        assert!(!has_journal(newest(&copy)), "{subcommand:?}");
        ReadTxn::of(newest(&copy)).unwrap().verify().unwrap();
    }
}
