use super::*;
use clap::FromArgMatches;

/// The words of an example, which may have double quotes.
fn words(line: &str) -> Vec<&str> {
    assert!(!line.contains(['\'', '\\', '|', '<', '>', '$']), "{line}: an example is one plain command");
    let parts = line.split('"').enumerate();
    parts.flat_map(|(n, part)| if n % 2 == 1 { vec![part] } else { part.split_whitespace().collect() }).collect()
}

#[test]
fn the_definitions_are_sound() {
    parser().debug_assert();
}

#[test]
fn each_command_has_examples_that_parse() {
    let root = for_pages();
    let mut parser = parser();
    for command in with_subcommands(&root) {
        let name = command.get_bin_name().unwrap_or("quorate");
        let examples = examples_of(command);
        assert!(!examples.is_empty(), "`{name}` has no example");
        for line in examples {
            assert!(format!("{line} ").starts_with(&format!("{name} ")), "{line}: is no example of `{name}`");
            assert!(2 + line.len() <= WIDTH, "{line}: is too long");
            match parser.try_get_matches_from_mut(words(&line)) {
                Ok(matches) => assert!(Cli::from_arg_matches(&matches).is_ok(), "{line}"),
                Err(e) => assert_eq!(e.kind(), clap::error::ErrorKind::DisplayHelp, "{line}: {e}"),
            }
        }
    }
}

#[test]
fn each_command_is_in_one_group() {
    let root = for_pages();
    let mut grouped: Vec<&str> = crate::command_table::rows().map(|(name, _)| *name).collect();
    grouped.retain(|name| root.find_subcommand(name).is_some() || lacking_feature(name).is_none());
    let full_names = listed(&root).flat_map(with_subcommands).filter_map(Command::get_bin_name);
    let mut all: Vec<&str> = full_names.map(|name| name.trim_start_matches("quorate ")).collect();
    grouped.sort_unstable();
    all.sort_unstable();
    assert_eq!(grouped, all);
}

#[test]
fn each_summary_fits_a_line_and_each_argument_has_help() {
    for command in with_subcommands(&for_pages()) {
        let summary = summary(command);
        assert!((1..=WIDTH - 15).contains(&summary.len()), "{}: {summary}", command.get_name());
        for argument in command.get_arguments() {
            assert!(argument.get_help().is_some(), "{} {argument}", command.get_name());
        }
    }
}

#[test]
fn global_flags_count_at_each_level() {
    for line in
        ["--json --key a backup status db", "backup --json --key a status db", "backup status db --json --key a"]
    {
        let matches = parser().try_get_matches_from(words(&format!("quorate {line}"))).unwrap();
        let global = Cli::from_arg_matches(&matches).unwrap().global;
        assert_eq!((global.json, global.key_files), (true, vec!["a".into()]), "{line}");
    }
    let matches = parser().try_get_matches_from(words("quorate --clock-shift 5 ls db")).unwrap();
    assert_eq!(Cli::from_arg_matches(&matches).unwrap().global.clock_shift, 5);
}

#[test]
fn a_stand_in_takes_any_arguments() {
    for line in ["quorate absent", "quorate absent --seed 7 x", "quorate absent --help"] {
        let matches = parser().subcommand(stand_in("absent")).try_get_matches_from(words(line)).unwrap();
        assert_eq!(matches.subcommand_name(), Some("absent"));
    }
}
