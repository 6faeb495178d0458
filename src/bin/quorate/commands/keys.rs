//! The command `key`, and the option `--key`.

mod lock_out;
mod reseal;

pub use reseal::{ResealArguments, reseal};

use crate::cli_error::{CliError, at_path};
use crate::commands::protection::Protection;
use crate::commands::{family, files};
use crate::context::Context;
use crate::help::examples;
use crate::input::common_flags::{SOURCE, VOLUME};
use crate::input::volume_path::{VolumePath, real_path};
use crate::output::render;
use quorate::printable::hex;
use quorate::{Health, Keys, LogKind, Lsn, Options, Reader, Sealing};
use serde_json::{Value, json};
use std::io::Write;
use std::ops::ControlFlow;
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};
use std::time::Duration;

/// The variable that names a key if no option does.
pub const VARIABLE: &str = "QUORATE_KEY_FILE";

#[cfg(feature = "encrypt")]
pub fn named(names: &[PathBuf]) -> Result<Option<Keys>, CliError> {
    use std::os::unix::fs::MetadataExt;
    for program in names.iter().filter_map(|name| name.to_str()?.strip_prefix("program:")) {
        // Whoever can write a directory can replace what is in it, unless the directory is sticky.
        let is_open =
            |file: std::fs::Metadata| file.mode() & 0o002 != 0 && !(file.is_dir() && file.mode() & 0o1000 != 0);
        let paths = [std::path::absolute(program), std::fs::canonicalize(program)];
        let mut above = paths.iter().flatten().flat_map(|path| path.ancestors());
        if let Some(open) = above.find(|path| path.metadata().is_ok_and(is_open)) {
            let open = open.display();
            return Err(CliError::new(format!(
                "any user can modify the key program {program}: run `chmod o-w {open}`"
            )));
        }
    }
    Ok(names.iter().map(Keys::named).reduce(Keys::and))
}

#[cfg(not(feature = "encrypt"))]
pub fn named(names: &[PathBuf]) -> Result<Option<Keys>, CliError> {
    if names.is_empty() { Ok(None) } else { Err(crate::help::not_built_in("encrypt")) }
}

/// Create, list and change encryption keys
#[derive(clap::Subcommand)]
#[command(after_help = examples(&["quorate key new db.key", "quorate key set db db.key"]))]
pub enum KeyCommand {
    /// Write a random key to a new file
    ///
    /// If you lose the key, you lose the data. Keep a copy somewhere other than the volume's disks.
    #[command(after_help = examples(&["quorate key new db.key"]))]
    New {
        /// The file, which must not exist
        file: PathBuf,
    },
    /// List the IDs of the keys that open the volume
    #[command(after_help = examples(&["quorate key list db"]))]
    List {
        #[arg(help = SOURCE)]
        volume: VolumePath,
    },
    /// Replace the set of keys that open the volume
    ///
    /// Works while the volume is in use, and also applies to its named forks. On an unencrypted volume, this encrypts
    /// all future writes. It first waits for the volume's backup to catch up, and the forks in the backup must be closed.
    #[command(after_help = examples(&["quorate key set db db.key", "quorate key set db new.key --key db.key"]))]
    Set {
        #[arg(help = VOLUME)]
        volume: VolumePath,
        /// The new keys, in the same forms as --key. Pass a current key with --key
        #[arg(required = true)]
        keys: Vec<PathBuf>,
    },
    /// Write the wrapped data key as JSON
    ///
    /// The data key is wrapped once for each user key, so the output contains no secrets.
    #[command(after_help = examples(&["quorate key export db wrapped.json"]))]
    Export {
        #[arg(help = SOURCE)]
        volume: VolumePath,
        /// A new file [default: standard output]
        file: Option<PathBuf>,
    },
}

pub fn run(mut ctx: Context, what: KeyCommand) -> Result<(), CliError> {
    let given = ctx.options.clone();
    ctx.options = ctx.options.keys(None).caretaker(true);
    match what {
        KeyCommand::New { file } => new(&ctx, &file),
        KeyCommand::List { volume } => list(&ctx, &volume),
        KeyCommand::Export { volume, file } => export(&ctx, &volume, file.as_deref()),
        KeyCommand::Set { volume, keys } => set(ctx, given, &volume, &keys),
    }
}

/// `given` has the present keys.
fn set(keyless: Context, given: Options, path: &VolumePath, names: &[PathBuf]) -> Result<(), CliError> {
    let keys = named(names)?.ok_or_else(|| CliError::usage("specify a key"))?;
    let before = keyless.open_reader(path)?.own_health();
    check_kept_elsewhere(names, path)?;
    let forks = family::forks(&keyless.options, path)?;
    if let Some(sealing) = &before.sealing {
        let is_removed = || Ok(!lock_out::removed(sealing, &keys.ids().map_err(CliError::new)?).is_empty());
        Protection::read(&keyless, path)?.check_if(is_removed, "remove a key")?;
        for (name, fork) in &forks {
            // The change itself is refused for a fork that cannot be read, unless that is unfinished.
            if keyless.open_reader(fork).is_ok() {
                Protection::read(&keyless, fork)?.check_if(is_removed, format!("remove a key of the fork {name}"))?;
            }
        }
    }
    let mut ctx = keyless.clone();
    if let Some(sealing) = &before.sealing {
        // An interrupted call is repeated with the same arguments.
        let is_repeated = sealing.keys.iter().map(|(id, _)| id).eq(&keys.ids().map_err(CliError::new)?);
        ctx.options = if is_repeated { given.keys(named(&[&ctx.key_files, names].concat())?) } else { given };
    }
    ctx.change(path, |writer| {
        // Members need a moment to find a writer that has only just opened the volume. A writer that cannot list its
        // members is warned of below.
        let (members, joining) = match writer.here() {
            Some(volume) => {
                volume.rekey(keys.clone())?;
                (Vec::new(), lock_out::JOINING)
            }
            None => {
                let members = writer.ask().members().unwrap_or_default();
                writer.ask().rekey(&keys)?;
                (members, Duration::ZERO)
            }
        };
        lock_out::warn_of_members(members, joining, || writer.ask().members());
        Ok(())
    })?;
    for writer in forks.iter().filter_map(|(_, fork)| keyless.running_writer(fork).ok().flatten()) {
        lock_out::warn_of_members(Vec::new(), Duration::ZERO, || writer.members());
    }
    lock_out::warn_of_others(&before, &sealing(keyless.open_reader(path)?.own_health())?);
    list(&keyless, path)
}

/// Refuses a new key whose file lies in the volume's directories, where a stolen disk would give it away.
pub fn check_kept_elsewhere(names: &[PathBuf], volume: &VolumePath) -> Result<(), CliError> {
    let directories = Vec::from_iter(volume.0.paths().iter().filter_map(|directory| real_path(directory)));
    for name in names {
        let file = name.to_str().and_then(|name| name.strip_prefix("passphrase:")).map_or(&**name, Path::new);
        if file.canonicalize().is_ok_and(|file| directories.iter().any(|directory| file.starts_with(directory))) {
            return Err(CliError::new(format!(
                "the key {} is in the volume's own directory, so a stolen disk would give it away: move it elsewhere",
                file.display()
            )));
        }
    }
    Ok(())
}

fn new(ctx: &Context, file: &Path) -> Result<(), CliError> {
    #[cfg(feature = "encrypt")]
    let key = Keys::create_file(file).map_err(at_path(file));
    #[cfg(not(feature = "encrypt"))]
    let key = Err::<Keys, _>(crate::help::not_built_in("encrypt"));
    let id = key?.ids().map_err(CliError::new)?.concat();
    let text = format!("wrote the key {id} to {}: keep a copy somewhere other than the volume's disks", file.display());
    ctx.print(json!({ "id": id }), text)
}

fn sealing(health: Health) -> Result<Sealing, CliError> {
    health.sealing.ok_or_else(not_encrypted)
}

fn not_encrypted() -> CliError {
    CliError::new("the volume is not encrypted: `quorate key set` encrypts it")
}

/// The keys of a volume, or of the newest state in a bucket.
fn sealing_at(ctx: &Context, path: &VolumePath) -> Result<Option<Sealing>, CliError> {
    match crate::commands::backup::of_url(ctx, path)? {
        Some(archive) => Ok(archive.sealing()?),
        None => Ok(of_volume(&ctx.open_reader(path)?)),
    }
}

/// The keys of a volume. A volume that was created with a key starts with a few unencrypted records that hold no data,
/// and those are not counted as old.
pub fn of_volume(reader: &Reader) -> Option<Sealing> {
    let mut sealing = reader.own_health().sealing?;
    let mut left = sealing.old_bytes;
    reader.log(Lsn(0), |record| match record {
        Ok(record) if left > 0 && matches!(record.kind, LogKind::Manifest | LogKind::Filler) => {
            left = left.saturating_sub(record.len);
            ControlFlow::Continue(())
        }
        _ => ControlFlow::Break(()),
    });
    if sealing.old_bytes - left >= sealing.plain_bytes {
        sealing.plain_bytes = 0;
    }
    if left == 0 {
        sealing.old_bytes = 0;
        sealing.held_bytes = 0;
    }
    Some(sealing)
}

pub fn facts(sealing: &Sealing) -> Value {
    let ids: Vec<&String> = sealing.keys.iter().map(|(id, _)| id).collect();
    json!({ "keys": ids, "old_bytes": sealing.old_bytes, "plain_bytes": sealing.plain_bytes, "held_bytes": sealing.held_bytes })
}

pub fn line(sealing: &Sealing) -> String {
    let ids: Vec<String> = sealing.keys.iter().map(|(id, _)| id.escape_debug().to_string()).collect();
    let [old, plain] = [sealing.old_bytes, sealing.plain_bytes].map(render::bytes);
    let rest = format!("; {old} of log is older than these keys, {plain} of it unencrypted: see `quorate reseal`");
    format!("AES-256-GCM-SIV; keys: {}{}", ids.join(", "), if sealing.old_bytes > 0 { &rest } else { "" })
}

fn list(ctx: &Context, path: &VolumePath) -> Result<(), CliError> {
    match sealing_at(ctx, path)? {
        Some(sealing) => ctx.print(facts(&sealing), line(&sealing)),
        None => ctx.print(json!({ "keys": [] }), "the volume is not encrypted"),
    }
}

fn export(ctx: &Context, path: &VolumePath, file: Option<&Path>) -> Result<(), CliError> {
    let Sealing { data_key, keys, .. } = sealing_at(ctx, path)?.ok_or_else(not_encrypted)?;
    let keys: Vec<Value> = keys.iter().map(|(id, wrapped)| json!({ "id": id, "wrapped": hex(wrapped) })).collect();
    let all = json!({ "log": data_key.log.to_string(), "number": data_key.number, "keys": keys });
    let Some(file) = file else { return ctx.print_data(all) };
    // A passphrase can be guessed with the wrapped key.
    (std::fs::File::options().write(true).create_new(true).mode(files::PRIVATE).open(file))
        .and_then(|mut out| writeln!(out, "{all}").and_then(|()| out.sync_all()))
        .map_err(at_path(file))
}
