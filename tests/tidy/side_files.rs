//! Side files have one mechanism, and the library finds the conditions.

use super::sources;

fn files_with(folder: &str, words: &[&str]) -> Vec<String> {
    let found = sources(folder).into_iter().filter(|source| words.iter().any(|word| source.code.contains(word)));
    found.map(|source| source.name).collect()
}

#[test]
fn one_file_changes_side_files_on_a_disk() {
    let calls = [
        "File::open",
        "File::options",
        "File::create",
        "fs::write",
        "fs::rename",
        "fs::remove",
        "sync_all",
        "rustix::",
    ];
    assert_eq!(files_with("engine/slot/side", &calls), ["engine/slot/side/dir.rs"]);
}

#[test]
fn the_command_does_not_write_the_settings_itself() {
    let calls = ["File::", "fs::write", "fs::rename", "openat", "crc32fast"];
    assert_eq!(files_with("bin/quorate/commands/settings", &calls), [""; 0]);
}

/// A volume that cannot be opened has no health, and only the command knows the files of a database server.
#[test]
fn the_command_makes_two_conditions_of_its_own() {
    let found = files_with("bin/quorate/commands", &["Condition::new(", "conditions.push("]);
    assert_eq!(found, ["bin/quorate/commands/info/check.rs", "bin/quorate/commands/server_checks.rs"]);
}
