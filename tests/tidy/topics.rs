//! The documentation hides most names at the root, so a name without a topic would have no page.

use super::{Source, sources};
use std::collections::BTreeSet;

/// The types and traits that a file exports by a path from `crate::`, sorted, with repetitions.
fn exported(source: &Source) -> Vec<String> {
    let names = source.imports().into_iter().filter_map(|mut path| path.pop());
    let mut types = Vec::from_iter(names.filter(|name| name.starts_with(char::is_uppercase)));
    types.sort();
    types
}

#[test]
fn each_name_of_the_root_is_in_exactly_one_topic() {
    let at_root = exported(sources("").iter().find(|source| source.name == "lib.rs").unwrap());
    let in_topics = exported(&sources("topics")[0]);
    assert!(at_root.len() > 100, "only {} names were found", at_root.len());
    let [left, right] = [&at_root, &in_topics].map(BTreeSet::from_iter);
    assert_eq!(&left ^ &right, BTreeSet::new(), "export these in both src/lib.rs and src/topics/mod.rs");
    assert_eq!(at_root.len(), in_topics.len(), "a name is in two topics");
}

#[test]
fn a_user_of_tables_meets_at_most_forty_types() {
    let names = |text: &str| {
        let words = text.split(|c: char| !c.is_alphanumeric()).filter(|word| word.starts_with(char::is_uppercase));
        BTreeSet::from_iter(words.map(String::from))
    };
    let library = sources("");
    let code = |name: &str| &library.iter().find(|source| source.name == name).unwrap().code;
    let at_root = code("lib.rs").lines().filter(|line| line.starts_with("pub use crate::") && line.ends_with(';'));
    let mut met = names(&at_root.filter(|line| !line.contains('{')).collect::<String>());
    met.extend(names(code("topics/mod.rs").split("pub mod files").next().unwrap()));
    assert!((30..=40).contains(&met.len()), "{met:?}");
}

/// This passes if it compiles.
#[test]
#[allow(unused_imports, reason = "the imports overlap on purpose")]
fn a_program_that_imports_everything_keeps_its_own_modules() {
    use quorate::{tables::*, *};
    use std::*;
    mod errors {
        pub struct Own;
    }
    let _: Option<(errors::Own, &dyn error::Error, Store, ReadTxn, Health)> = None;
}
