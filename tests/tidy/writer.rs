//! The writer's parts take what they need and keep their state private, and the engine asserts before it writes.

use super::{Source, root, sources};

/// These ceilings may only be lowered.
const LOOSE_FILES_MAX: usize = 8;
const WHOLE_WRITERS_MAX: usize = 6;
const WRITER_METHODS_MAX: usize = 31;
const CORE_BORROWS_MAX: usize = 28;
/// The peers of one part, without the core.
const PEERS_MAX: usize = 7;
/// This floor may only be raised.
const ASSERTIONS_MIN: usize = 55;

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

/// The references to a type: `&T`, `&mut T`, `&'a T`, `&path::T`, `&Arc<T>` and `&Weak<T>`.
fn borrows(code: &str, name: &str) -> usize {
    let is_borrow = |before: &&str| {
        let rest = before.trim_end_matches(|c: char| is_in_name(c) || "':< ".contains(c));
        let between = &before[rest.len()..];
        rest.ends_with('&') && !rest.ends_with("&&") && !between.contains(": ")
    };
    before_each(code, name).filter(is_borrow).count()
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
fn the_writers_files_are_sorted_into_folders() {
    let entries = std::fs::read_dir(root().join("src/engine/writer")).unwrap().map(|entry| entry.unwrap().path());
    let loose: Vec<_> = entries.filter(|path| path.is_file()).collect();
    assert!(loose.len() <= LOOSE_FILES_MAX, "{} files: {loose:#?}", loose.len());
}

#[test]
fn few_functions_take_the_whole_writer() {
    let spellings =
        "&Writer, &'a Writer, &mut a::Writer, &Arc<Writer>, &std::sync::Weak<Writer>, Arc<Writer>, &WriterCore";
    assert_eq!(borrows(spellings, "Writer"), 5);
    let all = sources("");
    let count = |name| all.iter().map(|source| borrows(&source.code, name)).sum::<usize>();
    let lines = all.iter().flat_map(|source| bodies(&source.code, "\nimpl Writer {\n"));
    let methods = lines.filter(|line| line.contains(" fn ")).count();
    let found = (count("Writer"), methods, count("WriterCore"));
    let is_within = found.0 <= WHOLE_WRITERS_MAX && found.1 <= WRITER_METHODS_MAX && found.2 <= CORE_BORROWS_MAX;
    assert!(is_within, "`&Writer`, methods of `Writer`, `&WriterCore`: {found:?}");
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
fn a_part_has_private_fields_and_few_peers() {
    let all = sources("engine/writer");
    let parts = parts(&all);
    for part in &parts {
        let fields = fields(&all, part);
        assert!(!fields.is_empty(), "{part} was not found");
        assert!(!fields.iter().any(|field| field.starts_with("pub")), "{part}: {fields:#?}");
        let is_peer = |field: &&String| parts.iter().any(|peer| before_each(field, peer).count() > 0);
        assert!(fields.iter().filter(is_peer).count() <= PEERS_MAX, "{part}: {fields:#?}");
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

#[test]
fn the_engine_asserts_in_release_builds() {
    let count = |source: &Source| {
        let all = ["assert", "assert_eq", "assert_ne"].into_iter().flat_map(|name| before_each(&source.code, name));
        all.filter(|before| !before.ends_with("const _: () = ")).count()
    };
    let found: usize = sources("engine").iter().map(count).sum();
    assert!(found >= ASSERTIONS_MIN, "{found} assertions");
}
