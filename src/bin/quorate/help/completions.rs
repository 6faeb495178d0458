//! The command `completions`.

use super::{examples, listed};
use crate::args::Cli;
use crate::cli_error::{CliError, not_printed};
use clap::{Command, CommandFactory};
use clap_complete::Shell;
use std::io::Write;

/// Wraps the generated function, which offers flags in the place of every argument. If nothing is offered, bash completes
/// the names of files.
const BASH_DIRECTORIES: &str = r#"
_quorate() {
    _quorate_words "$@"
    [[ $2 == -* ]] && return 0
    local word words=()
    for word in "${COMPREPLY[@]}"; do
        [[ $word == -* ]] || words+=("$word")
    done
    COMPREPLY=("${words[@]}")
    if [[ ${#words[@]} -eq 0 && $2 == *,* ]]; then
        mapfile -t COMPREPLY < <(compgen -d -P "${2%,*}," -- "${2##*,}")
        compopt -o filenames -o nospace 2>/dev/null
    elif [[ ${#words[@]} -eq 0 && $COMP_CWORD -eq 2 ]]; then
        mapfile -t COMPREPLY < <(compgen -d -- "$2")
        compopt -o filenames 2>/dev/null
    fi
    return 0
}
"#;

/// Print a shell completion script
///
/// For bash, add `source <(quorate completions bash)` to `~/.bashrc`. For zsh, save the script as `_quorate` in a
/// directory on `$fpath`. For fish, save it as `~/.config/fish/completions/quorate.fish`.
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
    if arguments.shell == Shell::Bash {
        let words = String::from_utf8_lossy(&script).replacen("_quorate() {", "_quorate_words() {", 1);
        script = (words + BASH_DIRECTORIES).into_bytes();
    }
    let mut stdout = std::io::stdout().lock();
    stdout.write_all(&script).and_then(|()| stdout.flush()).map_err(not_printed)
}
