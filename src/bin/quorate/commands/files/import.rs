//! The command `import`: stores files in a volume.

use crate::cli_error::{CliError, at_path};
use crate::commands::protection::Protection;
use crate::commands::repair::cold::finish_coding;
use crate::context::Context;
use crate::help::examples;
use crate::input::common_flags::VOLUME;
use crate::input::parse;
use crate::input::volume_path::VolumePath;
use crate::output::render;
use crate::store;
use indicatif::{ProgressBar, ProgressDrawTarget, ProgressStyle};
use quorate::Volume;
use quorate::printable::printable;
use serde_json::json;
use std::collections::HashMap;
use std::fs::File;
use std::io::{ErrorKind, stdin};
use std::os::fd::{AsFd, AsRawFd};
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};

/// The name of standard input and standard output on the command line.
pub const STDIO: &str = "-";

/// A file that is to be stored.
struct ImportedFile<'a> {
    /// None for a regular file, which is opened again in its turn, because a process may open only so many. Others, such as
    /// pipes, can be opened once.
    open: Option<File>,
    path: &'a Path,
    /// The name under which it is stored.
    name: String,
}

/// Copy files into the volume
///
/// A stored file with the same name is replaced. A SQLite database with a write-ahead log or an unfinished journal is
/// refused: use `sqlite --import` for it.
#[derive(clap::Args)]
#[command(after_help = examples(&["quorate import db report.pdf photo.jpg", "quorate import db - --name dump.sql"]))]
pub struct ImportArguments {
    #[arg(help = VOLUME)]
    volume: VolumePath,
    /// The files to store. `-` is standard input, which requires --name
    #[arg(required = true)]
    files: Vec<PathBuf>,
    /// Store a single file under this name [default: its file name]
    #[arg(long, value_parser = parse::name)]
    name: Option<String>,
}

/// `quorate import`: stores each file and reports it once it is durable.
pub fn run(ctx: &Context, arguments: &ImportArguments) -> Result<(), CliError> {
    let ImportArguments { volume, files, name } = arguments;
    if name.is_some() && files.len() != 1 {
        return Err(CliError::usage("--name needs exactly one file: import the others without it"));
    }
    // All files are opened first, so that a wrong name or path is reported before anything is stored.
    let (mut inputs, mut names) = (Vec::new(), HashMap::new());
    for path in files {
        let name = match &name {
            Some(name) => name.clone(),
            None => default_name(path)?,
        };
        if let Some(other) = names.insert(name.clone(), path).filter(|other| *other != path) {
            let [other, path] = [other, path].map(|path| path.display());
            return Err(CliError::usage(format!(
                "{other} and {path} would both be stored as {name:?}: import one with --name"
            )));
        }
        let file = open(path)?;
        let is_regular = file.metadata().map_err(at_path(path))?.is_file();
        if is_regular {
            check_is_whole(&file, path)?;
        }
        inputs.push(ImportedFile { open: (!is_regular).then_some(file), path, name });
    }
    let protection = Protection::read(ctx, volume)?;
    ctx.with_writer(volume, |volume| {
        for ImportedFile { name, .. } in &inputs {
            protection.check_if(|| store::has(volume.view(), name), format_args!("replace the file {name:?}"))?;
        }
        store_all(ctx, volume, inputs)
    })
}

/// Refuses a SQLite database that has a write-ahead log or a hot journal beside it.
fn check_is_whole(file: &File, path: &Path) -> Result<(), CliError> {
    let mut magic = [0; 16];
    if file.read_exact_at(&mut magic, 0).is_err() || magic != *b"SQLite format 3\0" {
        return Ok(());
    }
    // Standard input has a path only in /proc, and a file that was deleted has none.
    let open = PathBuf::from(format!("/proc/self/fd/{}", file.as_raw_fd()));
    let Ok(path) = open.canonicalize().or_else(|_| path.canonicalize()) else { return Ok(()) };
    for end in ["-wal", "-journal"] {
        let mut journal = path.clone().into_os_string();
        journal.push(end);
        let journal = Path::new(&journal);
        // A journal that is done with is empty, or begins with zeros.
        let mut first = [0];
        match journal.is_file().then(|| File::open(journal)?.read_at(&mut first, 0)) {
            Some(Err(e)) if e.kind() != ErrorKind::NotFound => return Err(at_path(journal)(e)),
            _ if first == [0] => continue,
            _ => (),
        }
        let [journal, path] = [journal.display(), path.display()];
        return Err(CliError::new(format!(
            "{path} is a SQLite database that may be incomplete without {journal}, so nothing was imported: \
             `quorate sqlite VOLUME NAME --import {path}` stores all of its commits"
        )));
    }
    Ok(())
}

fn default_name(path: &Path) -> Result<String, CliError> {
    if path == Path::new(STDIO) {
        return Err(CliError::usage("standard input has no file name: add --name"));
    }
    let last = path.file_name().and_then(|name| name.to_str());
    let name =
        last.ok_or_else(|| CliError::usage(format!("{}: its file name cannot be stored: add --name", path.display())))?;
    parse::name(name).map_err(|e| CliError::usage(format!("{}: {e} with --name", path.display())))
}

/// Opens a file, or standard input for `-`.
pub fn open(path: &Path) -> Result<File, CliError> {
    if path == Path::new(STDIO) {
        return stdin().as_fd().try_clone_to_owned().map(File::from).map_err(at_path("standard input".as_ref()));
    }
    let file = File::open(path).map_err(at_path(path))?;
    if file.metadata().map_err(at_path(path))?.is_dir() {
        return Err(CliError::new(format!("{}: is a directory; specify the files in it", path.display())));
    }
    Ok(file)
}

fn store_all(ctx: &Context, volume: &Volume, inputs: Vec<ImportedFile<'_>>) -> Result<(), CliError> {
    let store = store::open(volume)?;
    for ImportedFile { open: already, path, name } in inputs {
        let file = already.map_or_else(|| open(path), Ok)?;
        let bar = progress_bar(file.metadata().map_or(0, |metadata| metadata.len()), &name);
        let size = store::put(&store, &name, bar.wrap_read(store::InputFile { file, path })).inspect_err(|_| {
            // If this fails too, the next command that writes frees the pages.
            let _ = store.wait_freed();
        })?;
        bar.finish_and_clear();
        ctx.print(json!({ "stored": name, "bytes": size }), format_args!("stored {name} {size}"))?;
        // The pages of a file that this one replaced.
        store::free_or_warn(&store);
    }
    finish_coding(ctx, volume);
    Ok(())
}

/// Drawn on stderr, and only if that is a terminal.
fn progress_bar(size: u64, name: &str) -> ProgressBar {
    let bar = ProgressBar::with_draw_target(Some(size), ProgressDrawTarget::stderr());
    if let Ok(style) = ProgressStyle::with_template("{msg} {wide_bar} {bytes}/{total_bytes} {bytes_per_sec} {eta}") {
        bar.set_style(style);
    }
    bar.set_message(format!("{} ({})", printable(name), render::bytes(size)));
    bar
}
