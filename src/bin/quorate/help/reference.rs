//! Writes the part of the manual's `commands.md` that comes from the help, and checks that it is current.

use super::{examples_of, for_pages, groups, summary, usage, with_subcommands};
use crate::command_table::features;
use crate::input::shared::{SOURCE, VOLUME};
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

/// The list of a command's arguments. The page explains `VOLUME` once.
fn arguments(command: &Command) -> String {
    let item = |argument: &Arg| {
        let mut help = argument.get_help()?.to_string();
        if argument.is_hide_set() || help == VOLUME || ["help", "version"].contains(&argument.get_id().as_str()) {
            return None;
        }
        if help == SOURCE {
            help = "A volume, or the URL of its backup".into();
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
    };
    command.get_arguments().filter_map(item).collect()
}

fn name(command: &Command) -> &str {
    command.get_bin_name().unwrap_or_default().trim_start_matches("quorate ")
}

fn section(command: &Command) -> String {
    let forms: Vec<String> = usage(command).lines().map(|form| format!("`{form}`")).collect();
    let details = command.get_long_about().map(ToString::to_string).unwrap_or_default();
    let mut paragraphs = details.split("\n\n").skip(1);
    let mut first = format!("{}: {}.", forms.join(" or "), summary(command));
    first.extend(paragraphs.next().map(|paragraph| format!(" {paragraph}")));
    first.extend(command.get_visible_aliases().map(|alias| format!(" Its alias is `{alias}`.")));
    let feature = features().find(|(needy, ..)| *needy == name(command));
    first.extend(feature.map(|(_, feature, _)| format!(" It needs the feature `{feature}`.")));
    let mut blocks = vec![format!("### quorate {}\n", name(command)), markdown(&first, "")];
    let rest: Vec<&str> = paragraphs.collect();
    match rest.len() {
        0..=2 => blocks.extend(rest.iter().map(|paragraph| markdown(paragraph, ""))),
        _ => blocks.push("Its help tells more.\n".into()),
    }
    blocks.extend(Some(arguments(command)).filter(|list| !list.is_empty()));
    // The examples of a mere group are those of its subcommands.
    if !command.is_subcommand_required_set() {
        blocks.push(format!("```sh\n{}\n```\n", examples_of(command).join("\n")));
    }
    blocks.join("\n")
}

fn generated() -> String {
    let root = for_pages();
    let mut blocks = vec!["## By task\n".to_string()];
    let link = |command: &&Command| format!("[{0}](#quorate-{0})", command.get_name());
    let mut index = String::new();
    for (title, commands) in groups(&root) {
        let lines: Vec<_> =
            commands.chunks(3).map(|some| some.iter().map(link).collect::<Vec<_>>().join(", ")).collect();
        index += &format!("- {title}: {}\n", lines.join(",\n  "));
    }
    blocks.extend([index, "## Global flags\n".into(), arguments(&root)]);
    for (title, commands) in groups(&root) {
        blocks.push(format!("## {title}\n"));
        blocks.extend(commands.into_iter().flat_map(with_subcommands).map(section));
    }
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
