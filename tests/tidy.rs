//! Properties of the sources that a change must keep. Each module checks one topic, and this file reads the sources.

mod advice;
mod extremes;
mod layers;
mod messages;
mod os;
mod owners;
mod rules;
mod side_files;
mod store;
mod topics;
mod writer;

use std::path::{Path, PathBuf};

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

/// A Rust file below `src`.
pub struct Source {
    /// Its path below `src`.
    pub name: String,
    /// Its text without unit tests and comments.
    pub code: String,
}

/// The Rust files below a folder of `src`, without those that hold only tests. The command is a folder of its own.
pub fn sources(folder: &str) -> Vec<Source> {
    let src = root().join("src");
    let is_wanted = |name: &String| {
        name.ends_with(".rs") && name.starts_with("bin/") == folder.starts_with("bin") && !is_for_tests(&src.join(name))
    };
    let read = |name: String| {
        let text = std::fs::read_to_string(src.join(&name)).unwrap();
        Source { name, code: without_comments(without_tests(&text)) }
    };
    let names = files(&src.join(folder)).into_iter().map(|file| file.strip_prefix(&src).unwrap().display().to_string());
    let all: Vec<Source> = names.filter(is_wanted).map(read).collect();
    assert!(!all.is_empty(), "src/{folder} has no sources");
    all
}

/// Whether the file's module, or one around it, is declared only for tests.
fn is_for_tests(file: &Path) -> bool {
    let module = file.with_extension("");
    module.ancestors().take_while(|module| !module.ends_with("src")).any(|module| {
        let folder = module.parent().unwrap();
        let declaration = format!("mod {};", module.file_name().unwrap().display());
        let parents = [folder.with_extension("rs"), folder.join("mod.rs"), folder.join("lib.rs")];
        parents.iter().filter_map(|parent| std::fs::read_to_string(parent).ok()).any(|text| {
            let mut pairs = text.lines().zip(text.lines().skip(1));
            let is_condition = |line: &str| line == "#[cfg(test)]" || line.starts_with("#[cfg(all(test");
            pairs.any(|(before, line)| is_condition(before) && line.rsplit(") ").next() == Some(&declaration))
        })
    })
}

fn without_comments(text: &str) -> String {
    let code = |line: &str| format!("{}\n", line.split("// ").next().unwrap_or_default());
    text.lines().filter(|line| !line.trim_start().starts_with("//")).map(code).collect()
}

impl Source {
    /// Its module's path in the library or the command.
    pub fn module(&self) -> Vec<String> {
        let path = self.name.trim_start_matches("bin/quorate/").trim_end_matches(".rs");
        path.split('/').filter(|part| !["mod", "lib", "main"].contains(part)).map(String::from).collect()
    }

    /// The paths that follow `crate::` and `super::`, from the crate's root, with groups in braces written out.
    pub fn imports(&self) -> Vec<Vec<String>> {
        let code = self.code.replace('\n', " ");
        let mut written = Vec::new();
        for (at, _) in code.match_indices("crate::").chain(code.match_indices("super::")) {
            if !code[..at].ends_with(|c: char| c.is_alphanumeric() || "_$:".contains(c)) {
                expand(&code[at..], &[], &mut written);
            }
        }
        let from_root = |path: Vec<String>| {
            let mut whole = self.module();
            for part in path {
                match part.as_str() {
                    "crate" => whole.clear(),
                    "super" => drop(whole.pop()),
                    "self" | "" => (),
                    _ => whole.push(part),
                }
            }
            whole
        };
        written.into_iter().map(from_root).collect()
    }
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

#[test]
fn imports_are_written_out_from_the_root() {
    let text = "use crate::a::{self, b::{C, D as E}, f::*}; // crate::no\nsuper::g::h(crate::I); $crate::no::no();";
    let source = Source { name: "x/y.rs".into(), code: without_comments(text) };
    let found: Vec<String> = source.imports().iter().map(|path| path.join("::")).collect();
    assert_eq!(found, ["a", "a::b::C", "a::b::D", "a::f", "I", "x::g::h"]);
}
