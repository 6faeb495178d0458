//! The command `man`.

use super::{EXIT_STATUS, VOLUME, examples, examples_of, for_pages, groups, listed, summary, usage, with_subcommands};
use crate::cli_error::{CliError, at_path, not_printed};
use crate::context::Context;
use clap::Command;
use clap_mangen::Man;
use clap_mangen::roff::{Roff, bold, roman};
use serde_json::json;
use std::fs;
use std::io::{self, Write};
use std::path::PathBuf;

/// Write a man page for each command
///
/// Install them in `~/.local/share/man/man1` or `/usr/local/share/man/man1`, then run `man quorate` or `man
/// quorate-backup-run`.
#[derive(clap::Args)]
#[command(after_help = examples(&["quorate man ~/.local/share/man/man1"]))]
pub struct ManArguments {
    /// The output directory, created if necessary [default: print only `quorate.1` to standard output]
    directory: Option<PathBuf>,
}

pub fn run(ctx: &Context, arguments: &ManArguments) -> Result<(), CliError> {
    let root = for_pages();
    let Some(directory) = &arguments.directory else {
        let mut stdout = io::stdout().lock();
        return write_page(&root, &mut stdout).and_then(|()| stdout.flush()).map_err(not_printed);
    };
    fs::create_dir_all(directory).map_err(at_path(directory))?;
    let commands = with_subcommands(&root);
    for command in &commands {
        let file = directory.join(format!("{}.1", page_name(command)));
        fs::File::create(&file).and_then(|mut page| write_page(command, &mut page)).map_err(at_path(&file))?;
    }
    let directory = directory.display().to_string();
    let text = format!("wrote {} man pages to {directory}", commands.len());
    ctx.print(json!({ "pages": commands.len(), "directory": directory }), text)
}

/// Such as `quorate-backup-run`.
fn page_name(command: &Command) -> &str {
    command.get_display_name().unwrap_or(command.get_name())
}

fn write_page(command: &Command, to: &mut dyn Write) -> io::Result<()> {
    let man = Man::new(command.clone().override_usage(usage(command)))
        .title(page_name(command).to_uppercase())
        // An empty date would shift the fields behind it.
        .date(" ")
        .source(concat!("quorate ", env!("CARGO_PKG_VERSION")))
        .manual("Quorate Manual");
    man.render_title(to)?;
    man.render_name_section(to)?;
    man.render_synopsis_section(to)?;
    man.render_description_section(to)?;
    commands_section(command).to_writer(to)?;
    man.render_options_section(to)?;
    last_sections(command).to_writer(to)
}

fn is_root(command: &Command) -> bool {
    page_name(command) == "quorate"
}

fn commands_section(command: &Command) -> Roff {
    let list = |roff: &mut Roff, commands: Vec<&Command>| {
        for command in commands {
            roff.control("TP", []).text([bold(page_name(command)), roman("(1)")]).text([roman(summary(command))]);
        }
    };
    let mut roff = Roff::new();
    if is_root(command) {
        roff.control("PP", []).text([roman(VOLUME)]).control("SH", ["COMMANDS"]);
        groups(command).for_each(|(title, commands)| list(roff.control("SS", [title]), commands));
    } else if command.has_subcommands() {
        list(roff.control("SH", ["COMMANDS"]), listed(command).collect());
    }
    roff
}

fn last_sections(command: &Command) -> Roff {
    let mut roff = Roff::new();
    roff.control("SH", ["EXAMPLES"]).control("nf", []);
    for line in examples_of(command) {
        roff.text([roman(line)]);
    }
    roff.control("fi", []);
    if is_root(command) {
        roff.control("SH", ["EXIT STATUS"]).text([roman(EXIT_STATUS)]);
    } else {
        roff.control("SH", ["SEE ALSO"]).text([bold("quorate"), roman("(1), which describes the global options")]);
    }
    roff
}
