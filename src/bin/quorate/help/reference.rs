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

/// An argument's entry in a list. Required positional arguments appear only in the usage.
fn item(argument: &Arg) -> Option<String> {
    let mut help = argument.get_help()?.to_string();
    let is_built_in = ["help", "version"].contains(&argument.get_id().as_str());
    if argument.is_hide_set() || is_built_in || argument.is_positional() && argument.is_required_set() {
        return None;
    }
    if argument.get_action().takes_values() {
        let values: Vec<_> = argument.get_possible_values().iter().map(|v| format!("`{}`", v.get_name())).collect();
        if !values.is_empty() {
            help += &format!(" [values: {}]", values.join(", "));
        }
        let default = argument.get_default_values().first().filter(|_| !argument.is_hide_default_value_set());
        help.extend(default.map(|default| format!(" [default: {}]", default.display())));
    }
    Some(markdown(&format!("- `{argument}`: {help}"), "  "))
}

fn name(command: &Command) -> &str {
    command.get_bin_name().unwrap_or_default().trim_start_matches("quorate ")
}

fn link(command: &Command) -> String {
    format!("[{}](#quorate-{})", name(command), name(command).replace(' ', "-"))
}

/// The list of a command's arguments. Those that an `earlier` command has described are not described again.
fn arguments(command: &Command, earlier: &[&Command]) -> String {
    let mut own: Vec<_> = command.get_arguments().filter_map(|argument| Some((argument, item(argument)?))).collect();
    let mut shared = String::new();
    for other in earlier {
        let described: Vec<String> = other.get_arguments().filter_map(item).collect();
        let same = own.extract_if(.., |(_, item)| described.contains(item));
        // The usage already shows the positional ones.
        let flags: Vec<_> = same.filter_map(|(argument, _)| Some(format!("`--{}`", argument.get_long()?))).collect();
        if !flags.is_empty() {
            shared += &format!("- {}: see {}\n", flags.join(", "), link(other));
        }
    }
    own.into_iter().map(|(_, item)| item).chain([shared]).collect()
}

/// The summary of a command, the first paragraph of its details if they are wanted, and what it needs.
fn description(command: &Command, with_details: bool) -> String {
    let details = command.get_long_about().filter(|_| with_details).map(ToString::to_string).unwrap_or_default();
    let mut paragraphs = details.split("\n\n").skip(1);
    let mut text = format!("{}.", summary(command));
    text.extend(paragraphs.next().map(|paragraph| format!(" {paragraph}")));
    text.extend(paragraphs.next().map(|_| " See `--help` for details."));
    text.extend(command.get_visible_aliases().map(|alias| format!(" Alias: `{alias}`.")));
    let feature = features().find(|(needy, ..)| *needy == name(command));
    text.extend(feature.map(|(_, feature, _)| format!(" Feature: `{feature}`.")));
    text
}

fn section(command: &Command, earlier: &[&Command]) -> String {
    let mut form = usage(command).replace("quorate ", "").replace(" [OPTIONS]", "");
    if command.get_arguments().filter_map(Arg::get_help).any(|help| help.to_string() == SOURCE) {
        form = form.replace("<VOLUME>", "<VOLUME|URL>");
    }
    let text = markdown(&format!("`{form}`: {}", description(command, true)), "");
    let mut blocks = vec![format!("### quorate {}\n", name(command)), text];
    blocks.extend(Some(arguments(command, earlier)).filter(|list| !list.is_empty()));
    blocks.join("\n")
}

fn generated() -> String {
    let root = for_pages();
    let mut groups: Vec<_> = groups(&root).collect();
    // The tools for testing come last, and get one line each.
    let (tools_title, tools) = groups.remove(groups.len() - 1);
    let mut index = String::new();
    for (title, commands) in &groups {
        let links: Vec<_> = commands.iter().copied().map(link).collect();
        let lines: Vec<_> = links.chunks(3).map(|some| some.join(", ")).collect();
        index += &format!("- {title}: {}\n", lines.join(",\n  "));
    }
    index += &format!("- [{tools_title}](#{})\n", tools_title.to_lowercase().replace(' ', "-"));
    let mut blocks = vec!["## By task\n".into(), index, "## Global flags\n".into(), arguments(&root, &[])];
    let mut earlier = Vec::new();
    for (title, commands) in groups {
        blocks.push(format!("## {title}\n"));
        for command in commands.into_iter().flat_map(with_subcommands) {
            blocks.push(section(command, &earlier));
            earlier.push(command);
        }
    }
    let line = |tool| markdown(&format!("- `{}`: {}", name(tool), description(tool, false)), "  ");
    blocks.push(format!("## {tools_title}\n\nSee `--help` for the arguments of these commands.\n"));
    blocks.push(tools.into_iter().flat_map(with_subcommands).map(line).collect());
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
