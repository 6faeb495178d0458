//! The writer's parts take what they need and keep their state private.

use super::{Source, sources};

/// The code that may name the writer, because it drives all parts.
const DRIVERS: [&str; 3] = ["mod.rs", "background.rs", "lifecycle/"];

fn is_in_name(c: char) -> bool {
    c.is_alphanumeric() || c == '_'
}

/// The code before each use of a name.
fn before_each<'a>(code: &'a str, name: &'a str) -> impl Iterator<Item = &'a str> {
    let is_whole = |at: &usize| !code[..*at].ends_with(is_in_name) && !code[at + name.len()..].starts_with(is_in_name);
    code.match_indices(name).map(|(at, _)| at).filter(is_whole).map(|at| &code[..at])
}

/// The lines of each item that begins with `head`.
fn bodies<'a>(code: &'a str, head: &'a str) -> impl Iterator<Item = &'a str> {
    code.split(head).skip(1).flat_map(|rest| rest.lines().take_while(|line| *line != "}"))
}

/// The fields of a struct of the writer.
fn fields(all: &[Source], name: &str) -> Vec<String> {
    let head = format!("struct {name} {{\n");
    all.iter().flat_map(|source| bodies(&source.code, &head)).map(|line| line.trim().to_string()).collect()
}

/// The types of the writer's parts, without the core.
fn parts(all: &[Source]) -> Vec<String> {
    let type_of = |field: &String| field.rsplit([' ', '<']).next().unwrap().trim_end_matches(['>', ',']).to_string();
    let mut parts: Vec<String> = fields(all, "Writer").iter().map(type_of).collect();
    parts.retain(|name| !["WriterCore", "bool"].contains(&name.as_str()));
    assert!(parts.len() > 10, "{parts:?}");
    parts
}

#[test]
fn no_part_names_the_writer() {
    let is_driver =
        |source: &Source| DRIVERS.iter().any(|path| source.name["engine/writer/".len()..].starts_with(path));
    for source in sources("engine/writer").iter().filter(|source| !is_driver(source)) {
        assert_eq!(before_each(&source.code, "Writer").count(), 0, "{}", source.name);
    }
}

#[test]
fn a_part_has_private_fields() {
    let all = sources("engine/writer");
    let parts = parts(&all);
    for part in &parts {
        let fields = fields(&all, part);
        assert!(!fields.is_empty(), "{part} was not found");
        assert!(!fields.iter().any(|field| field.starts_with("pub")), "{part}: {fields:#?}");
    }
}

#[test]
fn the_disks_know_no_keys_and_no_bucket() {
    for source in sources("engine/disk") {
        let is_above =
            |path: &Vec<String>| path.len() > 1 && path[0] == "engine" && ["seal", "remote"].contains(&&*path[1]);
        assert!(!source.imports().iter().any(is_above), "{}", source.name);
    }
}
