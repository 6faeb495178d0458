//! The command `completions`.

use super::{examples, listed};
use crate::args::Cli;
use crate::cli_error::{CliError, not_printed};
use clap::{Command, CommandFactory};
use clap_complete::Shell;
use std::io::Write;

/// Print the script that completes commands and flags in a shell
///
/// For bash, add `source <(quorate completions bash)` to `~/.bashrc`. For zsh, save the script as `_quorate` in a
/// directory of `$fpath`. For fish, save it as `~/.config/fish/completions/quorate.fish`.
#[derive(clap::Args)]
#[command(after_help = examples(&["quorate completions bash"]))]
pub struct CompletionsArguments {
    /// The shell
    shell: Shell,
}

pub fn run(arguments: &CompletionsArguments) -> Result<(), CliError> {
    // The generator offers hidden commands and flags too, so it gets a root without them.
    let all = Cli::command();
    let flags = all.get_arguments().filter(|flag| !flag.is_hide_set());
    let mut root = Command::new("quorate").version(env!("CARGO_PKG_VERSION")).args(flags).subcommands(listed(&all));
    // It panics if it cannot write.
    let mut script = Vec::new();
    clap_complete::generate(arguments.shell, &mut root, "quorate", &mut script);
    let mut stdout = std::io::stdout().lock();
    stdout.write_all(&script).and_then(|()| stdout.flush()).map_err(not_printed)
}
