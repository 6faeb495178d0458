//! Writes the part of the manual's `commands.md` that comes from the help, and checks that it is current.

use super::{for_pages, groups, summary, usage, with_subcommands};
use crate::command_table::features;
use crate::input::common_flags::SOURCE;
use clap::{Arg, Command};

const PAGE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/src/manual/commands.md");
/// All above this line is written by hand.
const MARK: &str = "<!-- The rest is written from the help: see CONTRIBUTING.md. -->\n";
const WRITE: &str = "QUORATE_WRITE_COMMANDS";
const COLUMNS: usize = 130;

/// Outside of code, rustdoc and mdBook make one dash of a flag's two hyphens.
fn with_flags_as_code(text: &str) -> String {
    let mut in_code = false;
    let word = |word: &str| {
        let is_flag = !in_code && word.starts_with("--");
        in_code ^= word.matches('`').count() % 2 == 1;
        let (flag, rest) = word.split_at(word.trim_end_matches(|c: char| c.is_ascii_punctuation()).len());
        if is_flag { format!("`{flag}`{rest}") } else { word.into() }
    };
    text.split(' ').map(word).collect::<Vec<_>>().join(" ")
}

/// A help text as lines of Markdown. Lines after the first begin with `indent`. No code span is split.
fn markdown(text: &str, indent: &str) -> String {
    let mut words = vec![String::new()];
    let mut in_code = false;
    for c in with_flags_as_code(text).chars() {
        in_code ^= c == '`';
        match words.last_mut() {
            Some(word) if in_code => word.push(c),
            Some(word) if "[]<>*\\".contains(c) => word.extend(['\\', c]),
            Some(word) if c != ' ' => word.push(c),
            _ => words.push(String::new()),
        }
    }
    let mut lines: Vec<String> = Vec::new();
    for word in words {
        match lines.last_mut() {
            Some(line) if line.chars().count() + 1 + word.chars().count() <= COLUMNS => *line += &format!(" {word}"),
            Some(_) => lines.push(format!("{indent}{word}")),
            None => lines.push(word),
        }
    }
    lines.join("\n") + "\n"
}

/// A global flag's entry in a list.
fn flag(argument: &Arg) -> Option<String> {
    let is_built_in = ["help", "version"].contains(&argument.get_id().as_str());
    let help = argument.get_help().filter(|_| !argument.is_hide_set() && !is_built_in)?;
    Some(markdown(&format!("- `{argument}`: {help}"), "  "))
}

/// A command's entry in a list: its usage, its summary, and what it needs.
fn entry(command: &Command) -> String {
    let mut form = usage(command).replace("quorate ", "").replace(" [OPTIONS]", "");
    if command.get_arguments().filter_map(Arg::get_help).any(|help| help.to_string() == SOURCE) {
        form = form.replace("<VOLUME>", "<VOLUME|URL>");
    }
    let mut text = format!("- `{form}`: {}.", summary(command));
    text.extend(command.get_visible_aliases().map(|alias| format!(" Alias: `{alias}`.")));
    let name = command.get_bin_name().unwrap_or_default().trim_start_matches("quorate ");
    let feature = features().find(|(needy, ..)| *needy == name);
    text.extend(feature.map(|(_, feature, _)| format!(" Feature: `{feature}`.")));
    markdown(&text, "  ")
}

fn generated() -> String {
    let root = for_pages();
    let mut blocks = Vec::new();
    for (title, commands) in groups(&root) {
        blocks.push(format!("## {title}\n"));
        blocks.push(commands.into_iter().flat_map(with_subcommands).map(entry).collect());
    }
    blocks.extend(["## Global flags\n".into(), root.get_arguments().filter_map(flag).collect()]);
    blocks.join("\n")
}

#[test]
fn the_page_is_current() {
    let page = std::fs::read_to_string(PAGE).unwrap();
    let (by_hand, _) = page.split_once(MARK).expect("the page has lost its mark");
    let current = format!("{by_hand}{MARK}\n{}", generated());
    assert!(current.lines().all(|line| line.chars().count() <= COLUMNS));
    if std::env::var_os(WRITE).is_some() {
        return std::fs::write(PAGE, current).unwrap();
    }
    assert!(page == current, "{PAGE} is out of date: run `{WRITE}=1 cargo test --all-features --bin quorate help::`");
}

#[test]
fn help_texts_become_sound_markdown() {
    assert_eq!(markdown("a <B> [c: *] `<D> [e]`", ""), "a \\<B\\> \\[c: \\*\\] `<D> [e]`\n");
    assert_eq!(markdown("see --at; `a --b`", ""), "see `--at`; `a --b`\n");
    let long = "x".repeat(COLUMNS - 3);
    assert_eq!(markdown(&format!("{long} `a b`"), "  "), format!("{long}\n  `a b`\n"));
}
