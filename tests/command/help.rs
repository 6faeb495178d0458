//! The help, the man pages and the shell completions. The command's unit tests parse the examples.

use super::interface::check_keys;
use super::{fails, ok, run, text};
use crate::common;
use std::process::Command;

#[test]
fn the_help_lists_the_commands_by_task() {
    let help = ok(&["--help"]);
    let at = |part: &str| help.find(part).unwrap_or_else(|| panic!("{part:?} is missing: {help}"));
    let parts = [
        "Getting started:",
        "\n  demo ",
        "Tables:",
        "\n  get ",
        "\n  torture ",
        "Global options:",
        "--threads",
        "First steps:",
    ];
    assert!(parts.map(at).is_sorted(), "{help}");
    assert!(!help.contains("torture-node") && !help.contains('\u{1b}'), "{help}");
    let alone = run(&[]);
    assert_eq!((alone.code, alone.err), (2, help));
}

#[test]
fn a_command_has_its_own_flags_and_examples_before_the_global_flags() {
    let help = ok(&["backup", "run", "--help"]);
    let (own, global) = help.split_once("Global options:").unwrap();
    assert!(
        own.contains("--rpo") && own.contains("Examples:\n  quorate backup run ") && !own.contains("--json"),
        "{help}"
    );
    assert!(global.contains("--json") && global.lines().count() <= 4, "{help}");
    assert_eq!(ok(&["help", "backup", "run"]), help);
    fails(&["backup", "run", "db"], 2, &["URL", "`quorate backup run --help`"]);
}

#[test]
fn a_command_that_the_build_lacks_names_its_feature() {
    for (line, feature, is_built) in [
        ("postgres db --port 5433", "`mount`", cfg!(feature = "mount")),
        ("mount db directory", "`mount`", cfg!(feature = "mount")),
        ("sqlite db app.db", "`sqlite`", cfg!(feature = "sqlite")),
        ("sim --seed 7", "`sim`", cfg!(feature = "sim")),
    ] {
        let words: Vec<&str> = line.split(' ').collect();
        match is_built {
            true => assert!(!ok(&[words[0], "--help"]).contains("needs the feature")),
            false => fails(&words, 1, &["needs the feature", feature]),
        }
    }
}

#[test]
fn each_command_gets_a_man_page() {
    let dir = common::dir();
    let pages = dir.path().join("man/man1");
    check_keys("man", &ok(&["man", text(&pages), "--json"]));
    let page = |name: &str| std::fs::read_to_string(pages.join(name)).unwrap();
    assert_eq!(page("quorate.1"), ok(&["man"]));
    assert!(page("quorate.1").contains(".SS Tables") && page("quorate.1").contains(r"\-\-json"));
    let (flags, examples) =
        page("quorate-backup-run.1").split_once(".SH EXAMPLES").map(|(a, b)| (a.to_owned(), b.to_owned())).unwrap();
    assert!(flags.contains(r"\-\-rpo") && examples.contains("quorate backup run db"));
    assert!(!pages.join("quorate-torture-node.1").exists());
    fails(&["man", text(&pages.join("quorate.1"))], 1, &["quorate.1"]);
}

#[test]
fn bash_completes_commands_and_flags() {
    let dir = common::dir();
    let script = dir.path().join("script");
    std::fs::write(&script, ok(&["completions", "bash"])).unwrap();
    std::fs::create_dir(dir.path().join("disk")).unwrap();
    let complete = r#"source "$0"; COMP_WORDS=(quorate "$@"); COMP_CWORD=$#
        _quorate quorate "${COMP_WORDS[-1]}" "${COMP_WORDS[-2]}"; echo -n "${COMPREPLY[*]}""#;
    for (typed, offered) in [
        ("tort", "torture"),
        ("backup st", "status stop"),
        ("backup run db --rp", "--rpo"),
        ("hand-over db --js", "--json"),
        ("rewind db --dr", "--dry-run"),
        ("get ", "disk"),
        ("get a,d", "a,disk"),
        ("import disk ", ""),
    ] {
        let mut bash = Command::new("bash");
        bash.current_dir(dir.path()).args(["-c", complete, text(&script)]);
        let bash = bash.args(typed.split(' ')).output().unwrap();
        assert_eq!(String::from_utf8_lossy(&bash.stdout), offered, "{typed}: {bash:?}");
    }
    for shell in ["zsh", "fish"] {
        assert!(ok(&["completions", shell]).contains("dry-run"));
    }
}
