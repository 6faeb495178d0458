//! The layout of the help. The man pages, the shell completions and the reference page come from the same definitions.

pub mod completions;
pub mod man;
#[cfg(all(test, feature = "sim", not(quorate_bugs)))]
mod reference;
#[cfg(test)]
mod tests;

use crate::args::Cli;
use crate::cli_error::CliError;
use crate::command_table::{GROUPS, features};
use anstyle::Style;
use clap::{Arg, Command, CommandFactory};
use std::ffi::OsString;

/// The style of clap's own headings.
const HEADING: Style = Style::new().bold().underline();
/// The style of names that are typed as they stand.
const LITERAL: Style = Style::new().bold();
/// The most columns of a line that clap does not wrap.
const WIDTH: usize = 80;

const FIRST_STEPS: &[&str] =
    &["quorate demo", "quorate create db", "quorate import db report.pdf", "quorate info db", "quorate help create"];
const VOLUME: &str = "VOLUME is one directory, or two or three on separate disks, joined by commas.";
const EXIT_STATUS: &str = "0 on success, 2 if the command line is invalid, 3 if only part of the work was done, 141 if a \
     pipe was closed while data was being written, 1 on any other failure. \
     `info --check` and `run` have their own statuses.";

/// The examples of a command, for its `after_help`.
pub fn examples(lines: &[&str]) -> String {
    section("Examples", lines)
}

fn section(title: &str, lines: &[&str]) -> String {
    lines.iter().fold(format!("{HEADING}{title}:{HEADING:#}"), |text, line| format!("{text}\n  {line}"))
}

/// The lines that were given to [`examples`].
fn examples_of(command: &Command) -> Vec<String> {
    let text = command.get_after_help().map(ToString::to_string).unwrap_or_default();
    text.lines().skip(1).map(|line| line.trim().into()).collect()
}

/// The first line of a command's help.
fn summary(command: &Command) -> String {
    command.get_about().map(ToString::to_string).unwrap_or_default()
}

/// The feature that the command with this name needs, if this build lacks it.
pub fn lacking_feature(name: &str) -> Option<&'static str> {
    features().find(|(command, _, is_built)| *command == name && !is_built).map(|(_, feature, _)| feature)
}

pub fn not_built_in(feature: &str) -> CliError {
    let features = if feature == "sim" { "full,sim" } else { "full" };
    CliError::new(format!("this command needs the feature `{feature}`: install quorate with `--features {features}`"))
}

/// The subcommands that users are told of.
fn listed(command: &Command) -> impl Iterator<Item = &Command> {
    command.get_subcommands().filter(|command| !command.is_hide_set() && command.get_name() != "help")
}

/// A command, and all that are listed below it.
fn with_subcommands(command: &Command) -> Vec<&Command> {
    [command].into_iter().chain(listed(command).flat_map(with_subcommands)).collect()
}

/// The title of each group, and its commands in this build.
fn groups(root: &Command) -> impl Iterator<Item = (&'static str, Vec<&Command>)> {
    let find = |(name, _): &(&str, _)| listed(root).find(|command| command.get_name() == *name);
    GROUPS.iter().map(move |(title, names)| (*title, names.iter().filter_map(find).collect()))
}

/// The definitions. Each command takes the global flags, and only the root describes them.
fn definitions() -> Command {
    let root = Cli::command().after_help(examples(FIRST_STEPS));
    let hidden: Vec<Arg> = root.get_arguments().map(|flag| flag.clone().hide(true)).collect();
    root.mut_subcommands(|command| command.args(&hidden))
}

/// The definitions with their full names and usages, for pages.
fn for_pages() -> Command {
    let mut root = definitions().disable_help_subcommand(true);
    root.build();
    root
}

/// The forms of a command of [`for_pages`], one in each line.
fn usage(command: &Command) -> String {
    let text = command.clone().render_usage().to_string();
    text.trim_start_matches("Usage:").lines().map(str::trim).collect::<Vec<_>>().join("\n")
}

/// The parser of the command line, with its help.
pub fn parser() -> Command {
    let root = definitions();
    let flags = global_flags(&root);
    let template = overview(&root);
    let end = format!("{}\n\n{VOLUME}\nExit status: {EXIT_STATUS}", section("First steps", FIRST_STEPS));
    let absent = features().filter(|(name, ..)| root.find_subcommand(name).is_none());
    let absent: Vec<Command> = absent.map(|(name, ..)| stand_in(name)).collect();
    root.help_template(template)
        .after_help(end)
        .mut_subcommands(|command| laid_out(command, &flags))
        .subcommands(absent)
}

/// Takes any arguments in the place of a command that is not built, so that the error can name the feature.
fn stand_in(name: &'static str) -> Command {
    let rest = Arg::new("rest").num_args(0..).allow_hyphen_values(true);
    Command::new(name).hide(true).disable_help_flag(true).arg(rest)
}

/// The template of `quorate --help`.
fn overview(root: &Command) -> String {
    let mut text = String::from("{about}\n\n{usage-heading} {usage}\n");
    for (title, commands) in groups(root) {
        text += &format!("\n{HEADING}{title}:{HEADING:#}\n");
        for command in commands {
            let name = command.get_name();
            let lack = lacking_feature(name).map(|feature| format!(" (needs the feature `{feature}`)"));
            text += &format!("  {LITERAL}{name:13}{LITERAL:#}{}{}\n", summary(command), lack.unwrap_or_default());
        }
    }
    text + &format!("\n{HEADING}Global options:{HEADING:#}\n{{options}}{{after-help}}")
}

/// The global flags by their names alone, so that they do not drown the flags of a command.
fn global_flags(root: &Command) -> String {
    let mut lines = vec![String::new()];
    for name in root.get_arguments().filter(|flag| !flag.is_hide_set()).filter_map(Arg::get_long) {
        let flag = format!("  --{name}");
        match lines.last_mut().filter(|line| line.len() + flag.len() <= WIDTH) {
            Some(line) => *line += &flag,
            None => lines.push(flag),
        }
    }
    format!("{HEADING}Global options:{HEADING:#} see `quorate --help`\n{}", lines.join("\n"))
}

/// Gives a command one compact help for `-h` and `--help`: description, usage, arguments, examples, global flags.
fn laid_out(command: Command, global_flags: &str) -> Command {
    let mut description = command.get_long_about().map_or_else(|| summary(&command), ToString::to_string);
    if let Some(feature) = lacking_feature(command.get_name()) {
        description += &format!("\n\nNot in this build: {}.", not_built_in(feature).message);
    }
    let examples = command.get_after_help().map(|examples| format!("{}\n\n", examples.ansi()));
    command
        .before_help(description)
        .long_about(None)
        .after_help(examples.unwrap_or_default() + global_flags)
        .help_template("{before-help}{usage-heading} {usage}\n\n{all-args}{after-help}")
        .mut_subcommands(|command| laid_out(command, global_flags))
}

/// The command that these words of a command line name, such as `quorate backup run`.
pub fn named_command(words: impl Iterator<Item = OsString>) -> String {
    let root = Cli::command();
    let mut command = &root;
    let mut name = String::from(root.get_name());
    for word in words {
        if let Some(inner) = command.find_subcommand(word) {
            name = format!("{name} {}", inner.get_name());
            command = inner;
        }
    }
    name
}
