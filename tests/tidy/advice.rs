//! Each condition, and each message that names a command or a flag, has a test that follows its advice. See `tests/advice`.

use super::{files, root, sources, without_tests};
use quorate::ConditionKind;
use std::collections::BTreeSet;
use std::fs::read_to_string;

/// These test the product, or print its help. The conditions count by their names.
const WITHOUT_ADVICE: [&str; 7] = [
    "sim/",
    "explore/",
    "fuzzing/",
    "bin/quorate/dev/",
    "bin/quorate/help/",
    "bin/quorate/commands/demo",
    "health/condition.rs",
];

fn read(file: &str) -> String {
    read_to_string(root().join(file)).unwrap()
}

/// The string literals in some code, with continued lines joined.
fn literals(code: &str) -> Vec<String> {
    let code =
        Vec::from_iter(code.lines().filter(|line| !line.trim_start().starts_with("//"))).join("\n").replace("'\"'", "");
    let mut all = Vec::new();
    let mut rest = code.as_str();
    while let Some((before, after)) = rest.split_once('"') {
        let mut is_escaped = false;
        let is_end = |c| {
            let was_escaped = is_escaped;
            is_escaped = !was_escaped && c == '\\';
            !was_escaped && c == '"'
        };
        let end = match before {
            _ if before.ends_with("r#") => after.find("\"#"),
            _ if before.ends_with('r') => after.find('"'),
            _ => after.find(is_end),
        };
        let end = end.unwrap_or_else(|| panic!("a literal has no end: {after}"));
        all.push(after[..end].split("\\\n").map(str::trim_start).collect());
        rest = &after[end + 1..];
    }
    all
}

fn advises(text: &str) -> bool {
    // This also stands for the running process.
    let text = text.replace("start `quorate serve`", "`quorate start`").replace("`quorate serve`", "serve");
    let is_followed = |mark| {
        text.split(mark).skip(1).any(|rest: &str| rest.starts_with(|c: char| c.is_ascii_lowercase() || c == '{'))
    };
    let is_example = text.starts_with("quorate ") || text.starts_with('-') && !text.contains([':', ';']);
    !is_example && ["`quorate ", ": quorate ", " --", "`--"].into_iter().any(is_followed)
}

/// The one advice that `part` stands for.
fn meant<'a>(all: &'a BTreeSet<String>, part: &str) -> Result<&'a String, String> {
    match (all.get(part), &Vec::from_iter(all.iter().filter(|text| text.contains(part)))[..]) {
        (Some(one), _) | (None, &[one]) => Ok(one),
        (None, found) => Err(format!("{part:?} must be a part of one message, and is one of {found:?}")),
    }
}

#[test]
fn messages_with_commands_and_flags_are_found() {
    let code = "f('\"', r\"\\\", \"a \\\"b\\\": run \\\n  `quorate repair`\", \"add --name\", \"--port\", \"`quorate serve` ends\")";
    let found = Vec::from_iter(literals(code).into_iter().filter(|text| advises(text)));
    assert_eq!(found, ["a \\\"b\\\": run `quorate repair`", "add --name"]);
}

#[test]
fn each_advice_has_a_test_that_follows_it() {
    let product = sources("").into_iter().chain(sources("bin"));
    let product = product.filter(|source| !WITHOUT_ADVICE.iter().any(|start| source.name.starts_with(start)));
    let messages = product
        .flat_map(|source| literals(without_tests(&read(&format!("src/{}", source.name)))))
        .filter(|text| advises(text));
    let all = messages.chain(ConditionKind::ALL.iter().map(|kind| format!("[{}", kind.name()))).collect();

    let tables =
        files(&root().join("tests/advice")).into_iter().filter(|file| file.extension().is_some_and(|it| it == "rows"));
    let rows: String = tables.map(|file| read_to_string(file).unwrap()).collect();
    let mut parts = Vec::from_iter(rows.lines().filter_map(|line| line.strip_prefix("! ")));
    let mut faults = Vec::new();
    let elsewhere = read("tests/advice/elsewhere.txt");
    for block in elsewhere.split("\n\n").skip(1) {
        let (head, texts) = block.split_once('\n').unwrap();
        match head.split_once(": ").unwrap() {
            ("no advice", _) => (),
            (file, test) if read(file).replace('\n', " ").contains(&format!(" {test}(")) => (),
            _ => faults.push(format!("there is no test {head}")),
        }
        parts.extend(texts.lines().map(str::trim_start));
    }
    let known: BTreeSet<_> =
        parts.iter().filter_map(|part| meant(&all, part).map_err(|e| faults.push(e)).ok()).collect();
    faults.extend(all.iter().filter(|text| !known.contains(text)).map(|text| format!("no test follows: {text}")));
    assert!(faults.is_empty(), "see tests/advice/README.md:\n{}", faults.join("\n"));
}
