//! The order of the sources: which room may import from which, that a type's name is used once, and that comments cite
//! only files of this repository.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

/// Plain data that the public face and the engine share.
const DATA: &[&str] = &[
    "audit",
    "bucket",
    "condition",
    "error",
    "event",
    "health",
    "keys",
    "members",
    "metrics",
    "options",
    "page",
    "placement",
    "remote",
    "secret",
    "states",
    "verification",
];
/// Modules that all others may import.
const BASE: [&str; 4] = ["bugs", "lsn", "spans", "sync"];

pub fn root() -> PathBuf {
    PathBuf::from(env!("CARGO_MANIFEST_DIR"))
}

/// All files below a directory, except for build results.
pub fn files(below: &Path) -> Vec<PathBuf> {
    let mut all = Vec::new();
    let mut directories = vec![below.to_path_buf()];
    while let Some(directory) = directories.pop() {
        for entry in std::fs::read_dir(&directory).unwrap() {
            let path = entry.unwrap().path();
            let name = path.file_name().unwrap().to_string_lossy().into_owned();
            match path.is_dir() {
                true if name != "target" && name != ".git" => directories.push(path),
                true => (),
                false => all.push(path),
            }
        }
    }
    all.sort();
    all
}

/// A source file without its unit tests.
pub fn without_tests(text: &str) -> &str {
    // A declaration such as `mod tests;` may stand anywhere.
    let has_body = |at: &usize| text[at + 1..].lines().take(4).any(|line| line.contains("mod ") && line.ends_with('{'));
    let starts = ["\n#[cfg(test)]\n", "\n#[cfg(all(test"].into_iter().flat_map(|start| text.match_indices(start));
    let end = starts.map(|(at, _)| at).filter(has_body).min();
    &text[..end.unwrap_or(text.len())]
}

/// The paths that follow `crate::`, with groups in braces written out.
fn imports(text: &str) -> Vec<Vec<String>> {
    let code: String =
        text.lines().map(|line| line.split("//").next().unwrap_or_default()).collect::<Vec<_>>().join(" ");
    let mut all = Vec::new();
    for (at, _) in code.match_indices("crate::") {
        let before = code[..at].chars().next_back();
        if !before.is_some_and(|c| c.is_alphanumeric() || c == '_' || c == '$' || c == ':') {
            expand(&code[at + "crate::".len()..], &[], &mut all);
        }
    }
    all
}

/// Reads one path or group at the start of `text`, and returns the rest.
fn expand<'a>(text: &'a str, prefix: &[String], all: &mut Vec<Vec<String>>) -> &'a str {
    let mut path = prefix.to_vec();
    let mut rest = text.trim_start();
    loop {
        if let Some(mut group) = rest.strip_prefix('{') {
            while !group.trim_start().starts_with('}') && !group.is_empty() {
                group = expand(group, &path, all).trim_start();
                group = group.strip_prefix(',').unwrap_or(group);
            }
            return group.trim_start().strip_prefix('}').unwrap_or_default();
        }
        let end = rest.find(|c: char| !c.is_alphanumeric() && c != '_').unwrap_or(rest.len());
        path.push(rest[..end].to_string());
        rest = &rest[end..];
        match rest.strip_prefix("::") {
            Some(more) => rest = more,
            None => break,
        }
    }
    all.push(path);
    // An alias, or a glob, belongs to the path.
    let end = rest.find([',', '}', ';', '(', ')', '<', '>', ' ', '{']).unwrap_or(rest.len());
    match rest.trim_start().strip_prefix("as ") {
        Some(alias) => alias.trim_start_matches(|c: char| c.is_alphanumeric() || c == '_'),
        None => &rest[end..],
    }
}

/// The rooms from the top down: the public face, and the engine's in the order of its `mod.rs`.
fn rooms() -> Vec<String> {
    let engine = std::fs::read_to_string(root().join("src/engine/mod.rs")).unwrap();
    // The modules for loom have bodies.
    let declared = engine.lines().filter_map(|line| line.strip_prefix("pub(crate) mod ")?.strip_suffix(';'));
    let rooms: Vec<String> =
        ["mount", "sqlite", "store", "backup", "volume"].into_iter().chain(declared).map(String::from).collect();
    assert!(rooms.len() > 10, "the list of rooms was not found: {rooms:?}");
    rooms
}

/// The room of a module path, or a group of files outside of the rooms.
fn room(path: &[String]) -> Option<&str> {
    match path.first()?.as_str() {
        "engine" => path.get(1).map(String::as_str),
        name if DATA.contains(&name) => Some("data"),
        name if BASE.contains(&name) => Some("base"),
        name @ ("mount" | "sqlite" | "store" | "backup" | "volume" | "sim" | "explore" | "fuzzing") => Some(name),
        _ => None,
    }
}

#[test]
fn imports_point_down_the_list_of_rooms() {
    let mut order = rooms();
    order.extend(["data".into(), "base".into()]);
    let rank = |room: &str| order.iter().position(|r| r == room);
    let source = root().join("src");
    let (mut wrong, mut seen) = (Vec::new(), 0);
    for file in files(&source) {
        let below = file.strip_prefix(&source).unwrap().with_extension("");
        let module: Vec<String> = below.iter().map(|part| part.to_string_lossy().into_owned()).collect();
        let Some(here) = room(&module).and_then(rank).filter(|_| file.extension().is_some_and(|e| e == "rs")) else {
            continue;
        };
        let text = std::fs::read_to_string(&file).unwrap();
        for path in imports(without_tests(&text)) {
            let Some(there) = room(&path) else { continue };
            seen += 1;
            // The simulator and the harnesses use the engine, and not the other way round.
            if rank(there).is_none_or(|there| there < here) {
                wrong.push(format!("{} imports crate::{}", below.display(), path.join("::")));
            }
        }
    }
    assert!(seen > 500, "only {seen} imports were found");
    assert!(wrong.is_empty(), "imports against the order of src/engine/mod.rs:\n{}", wrong.join("\n"));
}

#[test]
fn shared_parts_of_the_command_import_no_command() {
    let source = root().join("src/bin/quorate");
    let above = ["main", "args", "commands", "dev", "help"];
    let mut seen = 0;
    for file in files(&source) {
        let module = file.strip_prefix(&source).unwrap().with_extension("");
        if above.iter().any(|top| module.starts_with(top)) || module.iter().any(|part| part == "tests") {
            continue;
        }
        for path in imports(without_tests(&String::from_utf8_lossy(&std::fs::read(&file).unwrap()))) {
            let is_of_command_line = path.iter().any(|name| name == "CliError" || name == "Context");
            let is_wrong = above.contains(&&*path[0]) || module.starts_with("cluster") && is_of_command_line;
            assert!(!is_wrong, "{} imports crate::{}", module.display(), path.join("::"));
            seen += 1;
        }
    }
    assert!(seen > 100, "only {seen} imports were found");
}

#[test]
fn groups_in_braces_are_written_out() {
    let found = imports(
        "use crate::a::{self, b::{C, D as E}, f::*}; // crate::no\nlet x = crate::g::h(crate::I); $crate::no::no();",
    );
    let found: Vec<String> = found.iter().map(|path| path.join("::")).collect();
    assert_eq!(found, ["a::self", "a::b::C", "a::b::D", "a::f::", "g::h", "I"]);
}

/// A word that names a file: it has an ending that files of this repository have.
fn is_file_name(word: &str) -> bool {
    let ending = word.rsplit_once('.').map_or("", |(_, ending)| ending);
    let stem = word.rsplit(['/', '.']).nth(1).unwrap_or_default();
    ["md", "rs", "hex", "toml"].contains(&ending) && !stem.is_empty()
}

#[test]
fn comments_and_pages_cite_only_files_of_the_repository() {
    let all = files(&root());
    let known: BTreeSet<String> =
        all.iter().map(|path| format!("/{}", path.strip_prefix(root()).unwrap().display())).collect();
    // A word has lost the dots at its ends, also that of a hidden directory.
    let exists = |name: &str| {
        let endings = [format!("/{name}"), format!("/.{name}")];
        known.iter().any(|path| endings.iter().any(|ending| path.ends_with(ending)))
    };
    let mut wrong: BTreeMap<String, BTreeSet<String>> = BTreeMap::new();
    let mut seen = 0;
    for file in &all {
        let name = file.strip_prefix(root()).unwrap().display().to_string();
        let page = name.ends_with(".md");
        if !page && !name.ends_with(".rs") || name.starts_with("tests/tidy.rs") {
            continue;
        }
        let text = std::fs::read_to_string(file).unwrap();
        let mut in_code = false;
        for line in text.lines() {
            // A command on a page may name a file that it writes.
            in_code ^= page && line.trim_start().starts_with("```");
            let comment = if page { Some(line).filter(|_| !in_code) } else { line.trim_start().strip_prefix("//") };
            let Some(comment) = comment else { continue };
            let words = comment.split(|c: char| !c.is_alphanumeric() && !"._-/".contains(c));
            for word in words.map(|word| word.trim_matches(['.', '/'])).filter(|word| is_file_name(word)) {
                seen += 1;
                if !exists(word) {
                    wrong.entry(name.clone()).or_default().insert(word.into());
                }
            }
        }
    }
    assert!(seen > 20, "only {seen} file names were found");
    assert!(wrong.is_empty(), "cited files that do not exist: {wrong:#?}");
}

/// The tests that need root are started by the name of these modules.
#[test]
fn tests_that_need_root_are_in_modules_as_root() {
    let (tests, mark) = (root().join("tests"), concat!("#[ignore = ", "\"needs root"));
    let mut count = 0;
    for file in files(&tests).iter().filter(|file| file.extension().is_some_and(|e| e == "rs")) {
        let text = std::fs::read_to_string(file).unwrap();
        let module = if file.starts_with(tests.join("as_root")) { Some(0) } else { text.find("\nmod as_root {") };
        for (at, _) in text.match_indices(mark) {
            assert!(module.is_some_and(|from| at > from), "{}: a module `as_root` must have it", file.display());
            count += 1;
        }
    }
    assert!(count > 0);
}

/// A sleep that waits for something fails on a busy machine. `common::until` and `common::let_time_pass` take its place.
#[test]
fn tests_do_not_sleep() {
    // The programs of earlier releases stay as they are. The other two are a generator and a watchdog.
    let others = ["tests/common", "tests/released", "tests/old_volumes.rs", "tests/corpus.rs"];
    let (mut wrong, mut seen) = (Vec::new(), 0);
    for file in ["src", "tests"].into_iter().flat_map(|top| files(&root().join(top))) {
        let name = file.strip_prefix(root()).unwrap();
        if name.extension().is_none_or(|e| e != "rs") || others.iter().any(|other| name.starts_with(other)) {
            continue;
        }
        let text = std::fs::read_to_string(&file).unwrap();
        let is_test = name.iter().any(|part| part.to_string_lossy().trim_end_matches(".rs").ends_with("tests"));
        let tests = if is_test { &text[..] } else { &text[without_tests(&text).len()..] };
        seen += usize::from(!tests.is_empty());
        // Methods with this name are the library's own.
        let calls = tests.match_indices(concat!("sleep", "(")).map(|(at, _)| &tests[..at]);
        if calls.into_iter().any(|before| !before.ends_with(|c: char| c.is_alphanumeric() || "._".contains(c))) {
            wrong.push(name.to_path_buf());
        }
    }
    assert!(seen > 200, "only {seen} files with tests were found");
    assert!(wrong.is_empty(), "use `until` or `let_time_pass` of tests/common/waits.rs in {wrong:#?}");
}

/// A panic in a scoped thread reaches its caller, and that of a key's provider is the program's own.
#[test]
fn threads_of_the_library_start_where_their_panics_are_recorded() {
    let source = root().join("src");
    let is_library = |name: &str| {
        let others = ["bin/", "sim/", "explore/", "fuzzing/", "engine/loom_models.rs", "keys.rs"];
        name.ends_with(".rs") && !name.ends_with("tests.rs") && !others.iter().any(|other| name.starts_with(other))
    };
    let starts_thread = |text: &str| {
        text.contains("thread::spawn(") || text.contains("thread::Builder::new") && !text.contains("spawn_scoped(")
    };
    let names = files(&source).into_iter().map(|file| file.strip_prefix(&source).unwrap().display().to_string());
    let found: Vec<String> = names
        .filter(|name| is_library(name))
        .filter(|name| starts_thread(without_tests(&std::fs::read_to_string(source.join(name)).unwrap())))
        .collect();
    assert_eq!(found, ["condition/panics.rs"]);
}

#[test]
fn no_two_types_have_one_name() {
    let mut places = BTreeMap::<String, Vec<PathBuf>>::new();
    for path in files(&root().join("src")) {
        if path.extension().is_none_or(|ending| ending != "rs") || path.ends_with("tests.rs") {
            continue;
        }
        for line in without_tests(&std::fs::read_to_string(&path).unwrap()).lines() {
            let words: Vec<&str> = line.split([' ', '<', '(', ';', ':']).collect();
            let is_item = line.starts_with("pub") || line.starts_with(['s', 'e', 't']);
            let kind = words.iter().position(|word| ["struct", "enum", "trait", "type"].contains(word));
            if let Some(kind) = kind.filter(|_| is_item) {
                places.entry(words[kind + 1].into()).or_default().push(path.clone());
            }
        }
    }
    // `sim::Report` and `explore::Report` are API of the first release.
    assert_eq!(places.remove("Report").map(|places| places.len()), Some(2));
    places.retain(|_, places| places.len() > 1);
    assert!(places.is_empty(), "{places:#?}");
}
