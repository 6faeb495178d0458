//! The commands `ls`, `export` and `rm`: the files that `import` has stored.

pub mod import;
mod permissions;

use crate::cli_error::{CliError, PIPE_CLOSED, at_path, not_printed};
use crate::context::{Context, warn};
use crate::help::examples;
use crate::input::common_flags::{SOURCE, VOLUME};
use crate::input::volume_path::VolumePath;
use crate::input::{parse, past_state};
use crate::output::render;
use crate::output::{DataOutput, stdout};
use crate::store;
use import::STDIO;
pub use permissions::PRIVATE;
use quorate::{FileInfo, ReadFile, ReadTxn, Reader, StoreError, View};
use rustix::fs::{AtFlags, CWD, OFlags};
use serde_json::json;
use std::fs::File;
use std::io::{IsTerminal, Write};
use std::os::fd::AsRawFd;
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};

/// Help for `--at` of the commands that read files.
const AT: &str = "Read a past state: a snapshot name, an LSN, or a time (see `backtrack --help`)";

/// The state that is listed or exported: the restore point `at`, or the newest one. A backup has no reader.
pub fn view(ctx: &Context, path: &VolumePath, at: Option<&str>) -> Result<(View, Option<Reader>), CliError> {
    if let Some(url) = path.url() {
        return Ok((crate::commands::backup::view(ctx, url, at)?, None));
    }
    let reader = ctx.open_data(path, at)?;
    Ok((past_state::view(&reader, at)?, Some(reader)))
}

/// The parts that were lost. Each is reported, and stops nothing else if this is a rescue.
struct Losses {
    is_rescue: bool,
    count: u64,
    /// The last error. A lost page can be in the way of many blocks.
    last: String,
}

impl Losses {
    fn new(ctx: &Context) -> Losses {
        Losses { is_rescue: ctx.rescue, count: 0, last: String::new() }
    }

    fn add(&mut self, e: StoreError) -> Result<(), CliError> {
        if !self.is_rescue {
            return Err(e.into());
        }
        let text = e.to_string();
        if text != self.last {
            self.count += 1;
            warn(&text);
            self.last = text;
        }
        Ok(())
    }

    /// Fails if something was lost. `what`: the result, which is there all the same.
    fn finish(&self, what: &str) -> Result<(), CliError> {
        match self.count {
            0 => Ok(()),
            n => Err(CliError::new(format!(
                "{what}, except for {} missing from every reachable copy",
                render::count(n, "part")
            ))),
        }
    }
}

fn no_such_file(name: &str, hint: &str) -> CliError {
    CliError::new(format!("{name}: no such file in the volume; {hint}"))
}

const LIST_HINT: &str = "`quorate ls` lists the files";

/// List the stored files
#[derive(clap::Args)]
#[command(after_help = examples(&["quorate ls db", r#"quorate ls db --at "1h ago""#]))]
pub struct LsArguments {
    #[arg(help = SOURCE)]
    volume: VolumePath,
    #[arg(long, value_name = "RESTORE_POINT", help = AT)]
    at: Option<String>,
}

/// `quorate ls`: size and name of each file.
pub fn ls(ctx: &Context, arguments: &LsArguments) -> Result<(), CliError> {
    let LsArguments { volume: path, at } = arguments;
    let (view, _reader) = view(ctx, path, at.as_deref())?;
    let txn = ReadTxn::of(view)?;
    let mut losses = Losses::new(ctx);
    // Without a rescue the first loss ends the command.
    let files = if ctx.rescue { txn.files_left(|e| drop(losses.add(e)))? } else { txn.files()? };
    for FileInfo { path, len, .. } in files {
        ctx.print(json!({ "name": path, "bytes": len }), format_args!("{len:>15}  {path}"))?;
    }
    losses.finish("the files were listed")
}

/// Copy a stored file out of the volume
#[derive(clap::Args)]
#[command(after_help = examples(&[
    "quorate export db report.pdf copy.pdf",
    "quorate export db report.pdf old.pdf --at monday",
]))]
pub struct ExportArguments {
    #[arg(help = SOURCE)]
    volume: VolumePath,
    /// The name of the stored file
    #[arg(value_parser = parse::name)]
    name: String,
    /// The destination. A new file gets the volume's mode, and an existing one is replaced and keeps its own. `-` is standard output
    file: PathBuf,
    #[arg(long, value_name = "RESTORE_POINT", help = AT)]
    at: Option<String>,
}

pub fn export(ctx: &Context, arguments: &ExportArguments) -> Result<(), CliError> {
    let ExportArguments { volume, name, file, at } = arguments;
    export_file(ctx, volume, name, file, at.as_deref())
}

/// `quorate export`: writes a stored file to `target`.
pub fn export_file(
    ctx: &Context,
    path: &VolumePath,
    name: &str,
    target: &Path,
    at: Option<&str>,
) -> Result<(), CliError> {
    let (view, reader) = view(ctx, path, at)?;
    let page_size = view.page_size();
    let mode = reader.as_ref().map_or(PRIVATE, quorate::side_files::file_mode);
    let file = match ReadTxn::of(view)?.file(name) {
        Err(StoreError::NoSuchFile(_)) => {
            let newer = reader.filter(|_| at.is_none());
            let is_newer = newer.map_or(Ok(false), |reader| store::has(reader.view_visible(), name))?;
            let newer_hint = "it is among the newest changes, which the next writer may still discard: add --visible to export it \
                 anyway, or bring the unavailable disk back online";
            return Err(no_such_file(name, if is_newer { newer_hint } else { LIST_HINT }));
        }
        file => file?,
    };
    let mut source = ExportedFile { file, page_size, losses: Losses::new(ctx), lost_bytes: 0 };
    if target == Path::new(STDIO) {
        write_to_stdout(&mut source)?;
        return source.finish(name);
    }
    write_file(&mut source, target, mode)?;
    source.finish(name)?;
    // Any message would become part of the exported file.
    if is_stdout(target) {
        return Ok(());
    }
    let facts = json!({ "exported": name, "bytes": source.file.len() });
    ctx.print(facts, format_args!("exported {name} {}", source.file.len()))
}

/// A stored file that is exported.
struct ExportedFile {
    file: ReadFile,
    page_size: usize,
    losses: Losses,
    lost_bytes: u64,
}

impl ExportedFile {
    /// Passes the file's bytes to `consume`, in order, with zeros in place of what is lost.
    fn read(&mut self, mut consume: impl FnMut(&[u8]) -> Result<(), CliError>) -> Result<(), CliError> {
        let (mut at, mut block) = (0, vec![0; self.page_size]);
        while at < self.file.len() {
            let len = (self.file.len() - at).min(self.page_size as u64) as usize;
            if let Err(e) = self.file.read_at(at, &mut block) {
                self.losses.add(e)?;
                self.lost_bytes += len as u64;
                block.fill(0);
            }
            consume(&block[..len])?;
            at += len as u64;
        }
        Ok(())
    }

    /// Fails if something was lost, and tells how much.
    fn finish(&self, name: &str) -> Result<(), CliError> {
        let [lost, all] = [self.lost_bytes, self.file.len()].map(render::bytes);
        self.losses.finish(&format!("{name} was exported with zeros in place of {lost} of its {all}"))
    }
}

fn write_to_stdout(source: &mut ExportedFile) -> Result<(), CliError> {
    let mut stdout = stdout();
    let written = source.read(|bytes| stdout.write_all(bytes).map_err(not_printed));
    match written.and_then(|()| stdout.flush().map_err(not_printed)) {
        Err(e) if e.exit_status == PIPE_CLOSED => Ok(()),
        result => result,
    }
}

/// Writes a temporary file and gives it the target's name at the end, so that the target is never there in part. A link
/// at the target's place is replaced, and never followed: it may lead to a file that the user did not name. A new file
/// gets the volume's `mode`, and a replaced one keeps its permissions.
///
/// A pipe, a device, and what the system names for open files (`/dev/stdout`) are written in place.
fn write_file(source: &mut ExportedFile, target: &Path, mode: u32) -> Result<(), CliError> {
    if target.is_dir() {
        return Err(CliError::new(format!("{}: is a directory; specify a file in it", target.display())));
    }
    let is_of_system = target.starts_with("/dev") || target.starts_with("/proc");
    let is_special = |metadata: std::fs::Metadata| !metadata.is_file() && (!metadata.is_symlink() || is_of_system);
    if std::fs::symlink_metadata(target).is_ok_and(is_special) {
        let mut output = File::options().write(true).truncate(true).open(target).map_err(at_path(target))?;
        return copy(source, &mut output, target);
    }
    let mut partial = target.as_os_str().to_owned();
    partial.push(format!(".{}.partial", std::process::id()));
    let partial = PathBuf::from(partial);
    // A file of this name was left by a process that is gone, or is a link.
    let _ = std::fs::remove_file(&partial);
    // A file without a name vanishes if this process is killed. Some file systems have none, and without /proc it could
    // not get its name.
    let above = target.parent().filter(|above| !above.as_os_str().is_empty()).unwrap_or(Path::new("."));
    let mut options = File::options();
    let replaced = std::fs::symlink_metadata(target).ok().filter(std::fs::Metadata::is_file);
    options.write(true).mode(if replaced.is_some() { PRIVATE } else { mode });
    let unnamed = options.clone().custom_flags(OFlags::TMPFILE.bits() as i32).open(above);
    let unnamed = unnamed.ok().filter(|_| Path::new("/proc/self/fd").exists());
    let is_unnamed = unnamed.is_some();
    let mut output = unnamed.map_or_else(|| options.create_new(true).open(&partial), Ok).map_err(at_path(target))?;
    let give_name = |output: &File| {
        let file = format!("/proc/self/fd/{}", output.as_raw_fd());
        rustix::fs::linkat(CWD, file, CWD, &partial, AtFlags::SYMLINK_FOLLOW).map_err(|e| at_path(target)(e.into()))
    };
    copy(source, &mut output, target)
        .and_then(|()| replaced.map_or(Ok(()), |old| permissions::keep(&output, target, &old)).map_err(at_path(target)))
        .and_then(|()| output.sync_all().map_err(at_path(target)))
        .and_then(|()| if is_unnamed { give_name(&output) } else { Ok(()) })
        .and_then(|()| std::fs::rename(&partial, target).map_err(at_path(target)))
        .inspect_err(|_| {
            let _ = std::fs::remove_file(&partial);
        })
}

/// Whether the target is the file, pipe or terminal to which this process prints.
fn is_stdout(target: &Path) -> bool {
    use std::os::unix::fs::MetadataExt;
    let identity = |path: &Path| std::fs::metadata(path).ok().map(|metadata| (metadata.dev(), metadata.ino()));
    let stdout = identity(Path::new("/proc/self/fd/1"));
    stdout.is_some() && identity(target) == stdout
}

fn copy(source: &mut ExportedFile, output: &mut File, target: &Path) -> Result<(), CliError> {
    let mut output = DataOutput::new(output.is_terminal(), output);
    source.read(|bytes| output.write_all(bytes).map_err(at_path(target)))?;
    output.flush().map_err(at_path(target))
}

/// Remove a stored file
#[derive(clap::Args)]
#[command(after_help = examples(&["quorate rm db report.pdf"]))]
pub struct RmArguments {
    #[arg(help = VOLUME)]
    volume: VolumePath,
    /// The name of the stored file
    #[arg(value_parser = parse::name)]
    name: String,
}

/// `quorate rm`: removes a stored file and frees its pages.
pub fn rm(ctx: &Context, arguments: &RmArguments) -> Result<(), CliError> {
    let RmArguments { volume: path, name } = arguments;
    ctx.with_writer(path, |volume| {
        let store = store::open(volume)?;
        if name == BINARY_LOG_INDEX && is_binary_log_open(&store.read()?)? {
            return Err(CliError::new(format!(
                "{name}: MariaDB was not shut down cleanly and needs this file to recover its commits; start the \
                 server and stop it cleanly first"
            )));
        }
        if !store::remove(&store, name)? {
            return Err(no_such_file(name, LIST_HINT));
        }
        ctx.print(json!({ "removed": name }), format_args!("removed {name}"))?;
        store::free_or_warn(&store);
        Ok(())
    })
}

/// Lists the files of the binary log that `serve` enables for MariaDB's replicas.
const BINARY_LOG_INDEX: &str = "mariadb/quorate-bin.index";

/// MariaDB marks its newest binary log file as in use until it shuts down cleanly.
fn is_binary_log_open(state: &ReadTxn) -> Result<bool, StoreError> {
    const INDEX_BYTES_MAX: u64 = 1 << 20;
    /// The offset of the first event's flags.
    const FLAGS_AT: u64 = 21;
    const IN_USE: u8 = 1;
    let read = |name: &str, at: u64, len_max: u64| -> Result<Vec<u8>, StoreError> {
        let file = match state.file(name) {
            Err(StoreError::NoSuchFile(_)) => return Ok(Vec::new()),
            file => file?,
        };
        let mut bytes = vec![0; file.len().saturating_sub(at).min(len_max) as usize];
        file.read_at(at, &mut bytes)?;
        Ok(bytes)
    };
    let index = read(BINARY_LOG_INDEX, 0, INDEX_BYTES_MAX)?;
    let index = String::from_utf8_lossy(&index);
    let Some(newest) = index.lines().last().and_then(|path| path.rsplit('/').next()) else { return Ok(false) };
    Ok(read(&format!("mariadb/{newest}"), FLAGS_AT, 1)?.iter().any(|flags| flags & IN_USE != 0))
}
