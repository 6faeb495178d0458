//! Extreme numbers and times cause no panic.

use super::{files, root, sources};
use std::collections::BTreeSet;

/// The types whose extremes `tests/extremes` passes.
const NUMBERS: &str =
    "u8 u16 u32 u64 usize i32 i64 f32 f64 Duration SystemTime Lsn PageId Slot Point CommitId Usage Limits";
/// The files that export the public types.
const EXPORTS: [&str; 5] = ["lib.rs", "topics/mod.rs", "backup/mod.rs", "sqlite/mod.rs", "mount/mod.rs"];

fn words(text: &str) -> impl Iterator<Item = &str> {
    text.split(|c: char| !c.is_alphanumeric() && c != '_').filter(|word| !word.is_empty())
}

/// The text without what stands between these brackets.
fn outside(text: &str, open: char, close: char) -> String {
    let mut depth = 0;
    let is_outside = |c: &char| {
        depth += i32::from(*c == open) - i32::from(*c == close && depth > 0);
        depth == 0 && *c != close
    };
    text.chars().filter(is_outside).collect()
}

/// The documented methods of public types that take one of [`NUMBERS`], each as `Type::name`.
fn calls_with_numbers() -> BTreeSet<String> {
    let all = sources("");
    let exports = all.iter().filter(|source| EXPORTS.contains(&source.name.as_str()));
    let items = exports.flat_map(|source| source.code.split(';'));
    // `lib.rs` hides the public names too, because their topics document them.
    let shown = items.filter(|item| !item.contains("#[doc(hidden)]") || item.contains("use crate::{"));
    let public: BTreeSet<&str> =
        shown.filter_map(|item| item.split_once("pub use ")).flat_map(|(_, names)| words(names)).collect();
    let mut calls = BTreeSet::new();
    for block in all.iter().flat_map(|source| source.code.split("\nimpl").skip(1)) {
        let Some((head, body)) = block.split("\n}").next().and_then(|block| block.split_once('{')) else { continue };
        let head = outside(head, '<', '>');
        let Some(owner) = words(&head).next().filter(|owner| public.contains(owner)) else { continue };
        for (at, _) in body.match_indices("\n    pub fn ") {
            let mut attributes = body[..at].lines().rev().take_while(|line| line.trim_start().starts_with("#["));
            let signature = body[at..].split('{').next().unwrap_or_default();
            let parameters =
                signature.split(") ->").next().unwrap_or_default().replace("[u8", "").replace("Vec<u8", "");
            let takes_number = words(&parameters).any(|word| NUMBERS.split(' ').any(|number| number == word));
            if takes_number && !attributes.any(|line| line.contains("doc(hidden)")) {
                calls.insert(format!("{owner}::{}", words(signature).nth(2).unwrap()));
            }
        }
    }
    calls
}

#[test]
fn each_public_call_with_a_number_or_a_time_is_tried_with_the_extremes() {
    let tests: String =
        files(&root().join("tests/extremes")).iter().map(|file| std::fs::read_to_string(file).unwrap()).collect();
    let named: BTreeSet<&str> = tests.split('"').skip(1).step_by(2).flat_map(|text| text.split(' ')).collect();
    let calls = calls_with_numbers();
    assert!(calls.len() > 90, "only {} calls were found", calls.len());
    let missing: Vec<_> = calls.iter().filter(|call| !named.contains(call.as_str())).collect();
    assert!(missing.is_empty(), "tests/extremes has no row for {missing:#?}");
}
