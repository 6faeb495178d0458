//! Scaffolding stands once: back-offs, wait loops, random generators, child processes, the floor, SVG and statistics.

use super::{files, root, sources, without_tests};
use std::path::Path;

/// The Rust files below these folders, with their paths in the package. The programs of earlier releases stay as they are.
fn texts(folders: &[&str]) -> Vec<(String, String)> {
    let read = |file: &Path| {
        let name = file.strip_prefix(root()).unwrap().display().to_string();
        let is_wanted = name.ends_with(".rs") && !name.starts_with("tests/released") && !name.starts_with("tests/tidy");
        is_wanted.then(|| (name, std::fs::read_to_string(file).unwrap()))
    };
    folders.iter().flat_map(|folder| files(&root().join(folder))).filter_map(|file| read(&file)).collect()
}

/// The integration tests, and the unit tests of the library.
fn tests() -> Vec<(String, String)> {
    let library: Vec<String> = sources("").into_iter().map(|source| format!("src/{}", source.name)).collect();
    let only_tests = |(name, text): (String, String)| {
        let from = if library.contains(&name) { without_tests(&text).len() } else { 0 };
        (name, text[from..].to_string())
    };
    texts(&["src", "tests"]).into_iter().filter(|(name, _)| !name.starts_with("src/bin")).map(only_tests).collect()
}

fn benchmarks() -> Vec<(String, String)> {
    texts(&["benches", "src/bin/quorate/dev"])
}

/// Checks that the files with such a line are exactly those that end with the `expected` paths.
#[track_caller]
fn assert_only_in(texts: &[(String, String)], is_such: impl Fn(&str) -> bool, expected: &[&str], advice: &str) {
    let has_line = |text: &str| text.lines().any(|line| !line.trim_start().starts_with("//") && is_such(line));
    let found: Vec<&str> = texts.iter().filter(|(_, text)| has_line(text)).map(|(name, _)| name.as_str()).collect();
    let is_each_found = expected.iter().all(|path| found.iter().any(|name| name.ends_with(path)));
    assert!(is_each_found && found.len() == expected.len(), "{advice}: found in {found:#?}, expected in {expected:#?}");
}

#[test]
fn only_backoff_doubles_a_pause() {
    let doubles = |line: &str| {
        let line = line.replace("self.", "");
        ["pause", "delay", "wait", "sleep", "last"].iter().any(|word| {
            let forms = [format!("{word} * 2)"), format!("{word} *= 2"), format!("{word}.saturating_mul(2)")];
            forms.iter().any(|form| line.contains(form)) || line.contains(&format!("(2 * {word})"))
        })
    };
    let code: Vec<_> = [sources(""), sources("bin")].into_iter().flatten().map(|s| (s.name, s.code)).collect();
    assert_only_in(&code, doubles, &["base/backoff.rs"], "use `Backoff`");
}

/// `tests_do_not_sleep` keeps out the loops that pause.
#[test]
fn tests_have_one_loop_for_a_condition_and_one_executor() {
    let has_deadline = |line: &str| line.contains("Instant::now() + ") && line.contains("PATIENCE");
    assert_only_in(&tests(), has_deadline, &[], "use `common::until`");
    let polls_child = |line: &str| line.contains("try_wait()");
    assert_only_in(&tests(), polls_child, &["common/child.rs"], "use `Child::has_ended` or `Child::kill_when`");
    let is_executor = |line: &str| line.contains("fn block_on");
    // A simulated run must not block.
    assert_only_in(&tests(), is_executor, &["common/mod.rs", "sim/stage/tests.rs"], "use `common::block_on`");
}

/// The steps of xorshift, SplitMix and a linear congruential generator.
fn is_generator(line: &str) -> bool {
    let line = line.replace('_', "").to_lowercase();
    ["<< 13", "wrappingadd(0x9e3779b97f4a7c15)", "6364136223846793005", "1103515245"]
        .iter()
        .any(|step| line.contains(step))
}

#[test]
fn tests_have_one_random_generator() {
    // The stored fingerprints of stripes depend on the sequence of their generator, and so do the chosen seeds of transactions.
    let homes = ["common/random.rs", "format/stripe/tests.rs", "sim/transactions.rs"];
    assert_only_in(&tests(), is_generator, &homes, "use `Random`");
}

#[test]
fn the_command_and_the_comparison_of_engines_have_one_random_generator_each() {
    // The published figures of the comparison depend on its keys.
    assert_only_in(&benchmarks(), is_generator, &["dev/random.rs", "peers/src/random.rs"], "use the generator there");
}

#[test]
fn tests_start_children_in_one_way() {
    // The process that unmounts the disks must outlive a test that is killed. `true` only provides a process number.
    let spawns = |line: &str| line.contains(".spawn()") && !line.contains("Command::new(\"true\")");
    assert_only_in(&tests(), spawns, &["common/child.rs", "power_rig/disks.rs"], "use `common::Child`");
    let runs_one_test = |line: &str| line.contains("--exact");
    assert_only_in(&tests(), runs_one_test, &["common/own_process.rs"], "use `test_command`");
}

#[test]
fn benchmarks_share_their_floor_shapes_statistics_and_children() {
    let rules: [(&[&str], &str); 6] = [
        (&["opcode::Write"], "floor/ring.rs"),
        (&["const QUORUM"], "floor/log.rs"),
        (&["xmlns", "<text x", "<path ", "<rect ", "<circle ", "<polyline "], "dev/svg.rs"),
        (&["_by(f64::total_cmp)", "select_nth_unstable"], "dev/statistics.rs"),
        (&["fn seconds<", "fn microseconds<"], "benches/common/mod.rs"),
        (&["let _ = self.0.kill()"], "dev/tied_child.rs"),
    ];
    let code: Vec<_> = benchmarks().into_iter().map(|(name, text)| (name, without_tests(&text).to_string())).collect();
    for (words, home) in rules {
        assert_only_in(&code, |line| words.iter().any(|word| line.contains(word)), &[home], &format!("{words:?}"));
    }
}

#[test]
fn private_names_use_the_fields_words() {
    let coined = ["crew", "grounds", "mishaps", "tenure", "verb", "verbs", "wishes"];
    let has_coined =
        |line: &str| line.split(|c: char| !c.is_alphabetic()).any(|word| coined.contains(&&*word.to_lowercase()));
    assert_only_in(&texts(&["benches", "src/bin/quorate/dev", "tests"]), has_coined, &[], "use the field's word");
}
