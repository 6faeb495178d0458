//! One row for each command: its group in the help, and how the global flags and checks apply to it.

use CommandTrait::{Destroys, Feature, MayDestroy, NoFork, NoKey, OnlyReads, OnlyWatches, Sql};

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum CommandTrait {
    /// It needs this feature besides `cli`. The flag says whether this build has it.
    Feature(&'static str, bool),
    /// It works on an encrypted volume without a key.
    NoKey,
    /// It writes nothing into the volume, so it takes `--rescue`.
    OnlyReads,
    /// It leaves a running writer as it is.
    OnlyWatches,
    /// By default it compresses pages and defers two copies.
    Sql,
    /// It refuses `--fork` with this message.
    NoFork(&'static str),
    /// Deletion protection stops it. The text ends the sentence "this would". Programs that use a mount or a server are not stopped.
    Destroys(&'static str),
    /// That depends on the arguments or the contents, so the command checks the protection itself.
    MayDestroy,
}

const SQLITE: CommandTrait = Feature("sqlite", cfg!(feature = "sqlite"));
const MOUNT: CommandTrait = Feature("mount", cfg!(feature = "mount"));
const SERVE: CommandTrait = Feature("serve", cfg!(feature = "serve"));
const ENCRYPT: CommandTrait = Feature("encrypt", cfg!(feature = "encrypt"));
const SIM: CommandTrait = Feature("sim", cfg!(feature = "sim"));

pub const OPENS_NO_VOLUME: &str =
    "--fork only applies to commands that open a volume; to create a fork, use `quorate fork`";
const HAS_FORKS: &str = "this command operates on a backup with all its forks: omit --fork";
const FORK_NOT_MOVED: &str =
    "a fork is stored in its parent's directories and cannot be moved; use `quorate clone` to copy it elsewhere";

/// A subcommand also has the traits of its command.
type CommandRow = (&'static str, &'static [CommandTrait]);

/// The commands by task, in the order of the help. A test fails if one is missing.
#[rustfmt::skip]
pub const GROUPS: &[(&str, &[CommandRow])] = &[
    ("Getting started", &[
        ("demo", &[]),
        ("create", &[NoFork(OPENS_NO_VOLUME)]),
        ("settings", &[MayDestroy]),
        ("completions", &[]),
        ("man", &[]),
    ]),
    ("Tables", &[
        ("tables", &[OnlyReads]),
        ("get", &[OnlyReads]),
        ("put", &[MayDestroy]),
        ("delete", &[Destroys("remove an entry")]),
        ("scan", &[OnlyReads]),
        ("load", &[MayDestroy]),
        ("dump", &[OnlyReads]),
        ("drop", &[Destroys("remove a table")]),
    ]),
    ("Files", &[
        ("ls", &[OnlyReads]),
        ("import", &[MayDestroy]),
        ("export", &[OnlyReads]),
        ("rm", &[Destroys("remove a file")]),
        ("mount", &[MOUNT]),
    ]),
    ("SQL databases", &[
        ("sqlite", &[SQLITE, Sql, MayDestroy]),
        ("serve", &[SERVE, Sql]),
        ("cluster", &[SERVE]),
        ("cluster status", &[NoKey, OnlyWatches]),
        ("cluster restart", &[NoKey, OnlyWatches]),
        ("cluster upgrade", &[NoKey, OnlyWatches]),
        ("cluster import", &[Sql]),
        ("token", &[SERVE, NoKey, OnlyWatches]),
        ("postgres", &[MOUNT, Sql]),
        ("mariadb", &[MOUNT, Sql]),
    ]),
    ("Monitoring", &[
        ("info", &[NoKey, OnlyReads, OnlyWatches]),
        ("top", &[NoKey, OnlyWatches]),
        ("metrics", &[NoKey, OnlyWatches]),
    ]),
    ("Disks and repair", &[
        ("verify", &[NoKey, OnlyReads]),
        ("scrub", &[NoKey]),
        ("repair", &[NoKey]),
        ("replace", &[NoKey]),
        ("move", &[NoKey, NoFork(FORK_NOT_MOVED)]),
        ("compact", &[]),
        ("cold", &[NoKey]),
        ("branches", &[NoKey]),
        ("choose", &[NoKey, Destroys("set the other histories aside")]),
    ]),
    ("Snapshots and past states", &[
        ("snapshot", &[]),
        ("snapshots", &[OnlyReads]),
        ("forget", &[MayDestroy]),
        ("window", &[MayDestroy]),
        ("history", &[OnlyReads]),
        ("diff", &[OnlyReads]),
        ("backtrack", &[MayDestroy]),
        ("clone", &[OnlyReads]),
    ]),
    ("Forks", &[
        ("fork", &[MayDestroy]),
        ("forks", &[OnlyReads]),
    ]),
    ("Backups and standbys", &[
        ("backup", &[]),
        ("backup run", &[MayDestroy]),
        ("backup status", &[NoKey, NoFork(HAS_FORKS)]),
        ("backup verify", &[NoKey, NoFork(HAS_FORKS)]),
        ("backup drill", &[NoFork(HAS_FORKS)]),
        ("backup stop", &[NoKey, Destroys("stop the backup")]),
        ("backup serve", &[NoKey]),
        ("restore", &[OnlyReads, NoFork(HAS_FORKS)]),
        ("follow", &[NoKey, NoFork(OPENS_NO_VOLUME), MayDestroy]),
        ("switch", &[MayDestroy]),
        ("promote", &[NoKey, MayDestroy]),
    ]),
    ("Failover between processes", &[
        ("run", &[NoKey]),
        ("who", &[NoKey, OnlyWatches]),
        ("members", &[NoKey, OnlyWatches]),
        ("hand-over", &[NoKey, OnlyWatches]),
        ("drill", &[NoKey, OnlyWatches]),
    ]),
    ("Encryption", &[
        ("key", &[]),
        ("key new", &[]),
        ("key list", &[]),
        ("key set", &[MayDestroy]),
        ("key export", &[]),
        ("reseal", &[ENCRYPT]),
    ]),
    ("Testing and development", &[
        ("torture", &[]),
        ("bench", &[]),
        ("bench heal", &[]),
        ("bench checkpoint", &[]),
        ("bench scale", &[]),
        ("bench churn", &[]),
        ("log", &[NoKey, OnlyReads]),
        ("sim", &[SIM]),
        ("explore", &[SIM]),
        #[cfg(quorate_bugs)]
        ("bugs", &[SIM]),
    ]),
];

pub fn rows() -> impl Iterator<Item = &'static CommandRow> {
    GROUPS.iter().flat_map(|(_, rows)| *rows)
}

/// The traits of the command that a command line names.
pub fn traits(matches: &clap::ArgMatches) -> Vec<CommandTrait> {
    let Some((command, inner)) = matches.subcommand() else { return Vec::new() };
    let full = format!("{command} {}", inner.subcommand_name().unwrap_or_default());
    rows().filter(|(name, _)| [command, &full].contains(name)).flat_map(|(_, traits)| traits.iter().copied()).collect()
}

/// The commands that need a feature: the name, the feature, and whether this build has it.
pub fn features() -> impl Iterator<Item = (&'static str, &'static str, bool)> {
    rows().flat_map(|(name, traits)| {
        traits.iter().filter_map(|found| match found {
            Feature(feature, is_built) => Some((*name, *feature, *is_built)),
            _ => None,
        })
    })
}
