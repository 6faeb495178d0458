//! The layers of the store, its parts, and the interface that the mount and SQLite use.

use super::layers::{assert_imports_point_down, declared, library_imports};
use super::{Source, sources};
use std::collections::BTreeSet;

/// The types that do the work of an open store.
const PARTS: [&str; 7] = ["StoreCommitter", "Stager", "Merger", "MergeWorker", "Recounter", "Freeing", "StoreLocks"];

fn words(text: &str) -> impl Iterator<Item = &str> {
    text.split(|c: char| !c.is_alphanumeric() && c != '_').filter(|word| !word.is_empty())
}

/// The top-level items of a file that have a body: the first line of each, and its body.
fn items(source: &Source) -> impl Iterator<Item = (&str, &str)> {
    source.code.match_indices(" {\n").filter_map(|(at, _)| {
        let head = source.code[..at].rsplit('\n').next().filter(|head| !head.starts_with(' '))?;
        Some((head, source.code[at..].split("\n}").next()?))
    })
}

/// The blocks of inherent methods in a file: the name of the type, and the body.
fn inherent_impls(source: &Source) -> impl Iterator<Item = (&str, &str)> {
    items(source).filter(|(head, _)| head.starts_with("impl") && !head.contains(" for ")).filter_map(|(head, body)| {
        let after_generics = if head.starts_with("impl<") { head.split_once("> ")?.1 } else { &head["impl".len()..] };
        Some((words(after_generics).next()?, body))
    })
}

fn layer(source: &Source) -> String {
    source.module().get(1).cloned().unwrap_or_default()
}

#[test]
fn imports_point_down_the_layers_of_the_store() {
    assert_imports_point_down("store", &declared("store/mod.rs"));
    assert_imports_point_down("store/background", &declared("store/background/mod.rs"));
}

/// Otherwise a lower layer could call a higher one without an import.
#[test]
fn methods_lie_in_the_layer_of_their_type() {
    let all = sources("store");
    let mut defined = BTreeSet::new();
    for source in &all {
        let pairs = words(&source.code).zip(words(&source.code).skip(1));
        let types = pairs.filter(|(keyword, _)| ["struct", "enum"].contains(keyword));
        defined.extend(types.map(|(_, name)| (layer(source), name)));
    }
    let mut seen = 0;
    for source in &all {
        for (name, _) in inherent_impls(source) {
            assert!(defined.contains(&(layer(source), name)), "{} has methods of {name}", source.name);
            seen += 1;
        }
    }
    assert!(seen > 100, "only {seen} blocks of methods were found");
}

#[test]
fn no_part_of_an_open_store_lends_its_peers() {
    let all = sources("store");
    let is_part = |head: &str| PARTS.iter().any(|part| head.ends_with(&format!("struct {part}")));
    let parts: Vec<_> = all.iter().flat_map(items).filter(|(head, _)| is_part(head)).collect();
    assert_eq!(parts.len(), PARTS.len());
    for (head, body) in parts {
        for field in body.lines().filter(|field| field.trim_start().starts_with("pub")) {
            assert!(!words(field).any(|word| PARTS.contains(&word)), "{head} has {field}");
        }
    }
}

#[test]
fn the_mount_and_sqlite_use_only_public_types_and_raw_files() {
    let library = sources("");
    let root = library.iter().find(|source| source.name == "lib.rs").unwrap();
    let public: BTreeSet<String> = root.imports().into_iter().filter_map(|mut path| path.pop()).collect();
    let mut raw = BTreeSet::new();
    for source in sources("mount").iter().chain(&sources("sqlite")) {
        assert!(!source.code.contains(".inner"), "{} uses `.inner`", source.name);
        for path in library_imports(source).into_iter().filter(|path| path.first().is_some_and(|top| top == "store")) {
            if path.get(1).is_some_and(|layer| layer == "raw") {
                raw.insert(path);
            } else {
                assert!(public.contains(path.last().unwrap()), "{} imports crate::{}", source.name, path.join("::"));
            }
        }
    }
    assert!(!raw.is_empty(), "no import of raw files was found");
}

/// So the compiler keeps the mount and SQLite from the private methods of public types.
#[test]
fn public_types_show_the_crate_no_private_methods() {
    for source in sources("store/api") {
        for (name, body) in inherent_impls(&source) {
            assert!(!body.contains("pub(crate)"), "{name} in {}: use `pub(in crate::store)`", source.name);
        }
    }
}

/// A closure could run under the store's locks.
#[test]
fn raw_files_take_no_closures() {
    for source in sources("store/raw") {
        let closure = words(&source.code).find(|word| ["Fn", "FnMut", "FnOnce"].contains(word));
        assert_eq!(closure, None, "in {}", source.name);
    }
}
