//! Which module may import which.

use super::{Source, root, sources};
use std::collections::{BTreeMap, BTreeSet};

/// The modules that a file below `src` declares, in its order.
pub fn declared(file: &str) -> Vec<String> {
    let text = std::fs::read_to_string(root().join("src").join(file)).unwrap();
    let name = |line: &str| Some(line.split_once("mod ")?.1.strip_suffix(';')?.to_string());
    text.lines().filter(|line| !line.starts_with([' ', '/'])).filter_map(name).collect()
}

/// The imports of a file of the library. Names that `lib.rs` exports are replaced by their own paths.
pub fn library_imports(source: &Source) -> Vec<Vec<String>> {
    static EXPORTED: std::sync::LazyLock<Vec<Vec<String>>> =
        std::sync::LazyLock::new(|| sources("").iter().find(|source| source.name == "lib.rs").unwrap().imports());
    let own_path = |path: Vec<String>| EXPORTED.iter().find(|own| own.last() == path.first()).cloned().unwrap_or(path);
    source.imports().into_iter().map(own_path).collect()
}

/// The imports between the parts of a folder: the part that imports, the other part, and the place as text.
fn imports_within(folder: &str) -> Vec<(String, String, String)> {
    let parent: Vec<String> = folder.split_terminator('/').map(String::from).collect();
    let part = |path: &[String]| path.strip_prefix(&parent[..])?.first().cloned();
    let mut all = Vec::new();
    for source in sources(folder) {
        let Some(here) = part(&source.module()) else { continue };
        for path in library_imports(&source) {
            let place = format!("{} imports crate::{}", source.name, path.join("::"));
            all.extend(part(&path).filter(|there| *there != here).map(|there| (here.clone(), there, place)));
        }
    }
    assert!(!all.is_empty(), "no imports were found in src/{folder}");
    all
}

/// Each part of the folder imports only parts that come later in the order.
pub fn assert_imports_point_down(folder: &str, order: &[String]) {
    let rank = |part: &String| order.iter().position(|known| known == part);
    let upward = imports_within(folder).into_iter().filter(|(here, there, _)| rank(there) < rank(here));
    let wrong: Vec<String> = upward.map(|(_, _, place)| place).collect();
    assert!(wrong.is_empty(), "imports against the order {order:?}:\n{}", wrong.join("\n"));
}

#[test]
fn imports_point_down_the_list_of_lib_rs() {
    assert_imports_point_down("", &declared("lib.rs"));
}

#[test]
fn imports_point_down_the_list_of_the_engine() {
    assert_imports_point_down("engine", &declared("engine/mod.rs"));
}

#[test]
fn imports_point_down_the_list_of_the_writer() {
    // These two types are in `mod.rs`. `writer::no_part_names_the_writer` checks who may use the first.
    let order = [declared("engine/writer/mod.rs"), vec!["Writer".into(), "WriterParts".into()]].concat();
    assert_imports_point_down("engine/writer", &order);
}

#[test]
fn the_files_of_shared_folders_form_no_circle() {
    for folder in ["base", "health", "config"] {
        let mut imported = BTreeMap::<String, BTreeSet<String>>::new();
        for (here, there, _) in imports_within(folder) {
            imported.entry(here).or_default().insert(there);
        }
        // Takes away the files that import none of the others, until only circles and their importers are left.
        while let Some(last) = imported.keys().find(|file| imported[*file].iter().all(|it| !imported.contains_key(it)))
        {
            imported.remove(&last.clone());
        }
        assert!(imported.is_empty(), "a circle in src/{folder}: {imported:?}");
    }
}

#[test]
fn shared_parts_of_the_command_import_no_command() {
    let above = ["args", "commands", "dev", "help"];
    let mut seen = 0;
    for source in sources("bin/quorate") {
        let module = source.module();
        let Some(top) = module.first().filter(|top| !above.contains(&top.as_str())) else { continue };
        for path in source.imports().iter().filter(|path| !path.is_empty()) {
            let is_of_command_line = path.iter().any(|name| name == "CliError" || name == "Context");
            let is_wrong = above.contains(&&*path[0]) || top == "cluster" && is_of_command_line;
            assert!(!is_wrong, "{} imports crate::{}", source.name, path.join("::"));
            seen += 1;
        }
    }
    assert!(seen > 100, "only {seen} imports were found");
}
