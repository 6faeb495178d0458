//! Rules for comments, tests, threads and names.

use super::{files, root, sources, without_tests};
use std::collections::{BTreeMap, BTreeSet};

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
        if !page && !name.ends_with(".rs") || name.starts_with("tests/tidy") {
            continue;
        }
        let text = std::fs::read_to_string(file).unwrap();
        let mut in_code = false;
        for line in text.lines() {
            // A command on a page may name a file that it writes.
            in_code ^= page && line.trim_start().starts_with("```");
            let comment = if page { (!in_code).then_some(line) } else { line.trim_start().strip_prefix("//") };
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
        let others = ["bin/", "sim/", "explore/", "fuzzing/", "config/keys.rs"];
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
    assert_eq!(found, ["health/panics.rs"]);
}

#[test]
fn no_file_has_more_than_700_lines_without_its_tests() {
    let lines =
        |name: &String| without_tests(&std::fs::read_to_string(root().join("src").join(name)).unwrap()).lines().count();
    let names = sources("").into_iter().chain(sources("bin")).map(|source| source.name);
    assert_eq!(names.filter(|name| lines(name) > 700).collect::<Vec<_>>(), [""; 0]);
}

/// A search for a name finds one thing. Only the two implementations of `os` and the public names below repeat each other.
#[test]
fn no_two_types_have_one_name() {
    let public = ["Report"];
    let mut places = BTreeMap::<String, Vec<String>>::new();
    for source in sources("").iter().chain(&sources("bin")).filter(|source| !source.name.starts_with("os/posix")) {
        for line in source.code.lines().filter(|line| !line.starts_with(' ')) {
            let mut words = line.split([' ', '<', '(', ';', ':']);
            if words.any(|word| ["struct", "enum", "trait"].contains(&word))
                && let Some(name) = words.next().filter(|name| name.starts_with(char::is_uppercase))
            {
                places.entry(name.into()).or_default().push(source.name.clone());
            }
        }
    }
    assert!(places.len() > 100, "only {} types were found", places.len());
    places.retain(|name, places| places.len() > 1 && !public.contains(&name.as_str()));
    assert!(places.is_empty(), "{places:#?}");
}

/// A program may call the library while its thread exits. A thread-local with a destructor may be gone by then.
#[test]
fn thread_locals_with_a_destructor_are_used_only_through_try_with() {
    let plain = ["ManuallyDrop<", "Cell<bool>", "Cell<(Duration, bool)>", "Cell<Option<Bug>>", "Cell<[Option<Instant>"];
    let only_in_own_threads = ["sim/", "fuzzing/", "mount/"];
    let mut checked = 0;
    for source in super::sources("") {
        if only_in_own_threads.iter().any(|folder| source.name.starts_with(folder)) {
            continue;
        }
        for block in source.code.split("thread_local!").skip(1) {
            let lines = block.lines().take_while(|line| line.trim() != "}");
            for (name, kind) in lines.filter_map(|line| line.split_once("static ")?.1.split_once(": ")) {
                if !plain.iter().any(|plain| kind.starts_with(plain)) {
                    let uses = |call: &str| source.code.matches(&format!("{name}.{call}")).count();
                    assert_eq!(uses(""), uses("try_with("), "{name} in {}", source.name);
                    checked += 1;
                }
            }
        }
    }
    assert!(checked > 0);
}
