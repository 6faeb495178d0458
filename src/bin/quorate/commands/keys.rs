//! The commands `key` and `reseal`, and the option `--key`.

mod lock_out;

use crate::cli_error::{CliError, at_path};
use crate::commands::protection::Protection;
use crate::commands::repair::cold::finish_coding;
use crate::context::{Context, note};
use crate::help::examples;
use crate::input::shared::{SOURCE, VOLUME};
use crate::input::volume_path::VolumePath;
use crate::output::progress::Spinner;
use crate::output::render;
use quorate::{Health, Keys, Options, Sealing};
use serde_json::{Value, json};
use std::io::Write;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

/// The variable that names a key if no option does.
pub const VARIABLE: &str = "QUORATE_KEY_FILE";
/// The time between two reports of progress.
const TURN: Duration = Duration::from_millis(500);
/// A reseal gives up after this time without progress.
const STUCK_MAX: Duration = Duration::from_secs(300);
/// It gives up after this time if the volume keeps log for a backup that is late.
const UNSHIPPED_MAX: Duration = Duration::from_secs(10);

#[cfg(feature = "encrypt")]
pub fn named(names: &[PathBuf]) -> Result<Option<Keys>, CliError> {
    Ok(names.iter().map(Keys::named).reduce(Keys::and))
}

#[cfg(not(feature = "encrypt"))]
pub fn named(names: &[PathBuf]) -> Result<Option<Keys>, CliError> {
    if names.is_empty() { Ok(None) } else { Err(crate::help::not_built_in("encrypt")) }
}

/// Make, list and change the keys of an encrypted volume
#[derive(clap::Subcommand)]
#[command(after_help = examples(&["quorate key new db.key", "quorate key set db db.key"]))]
pub enum KeyCommand {
    /// Write a random key to a new file
    ///
    /// Without the key the data are lost. Keep a copy away from the volume's disks.
    #[command(after_help = examples(&["quorate key new db.key"]))]
    New {
        /// The file, which must not exist
        file: PathBuf,
    },
    /// List the ids of the keys that open the volume
    #[command(after_help = examples(&["quorate key list db"]))]
    List {
        #[arg(help = SOURCE)]
        volume: VolumePath,
    },
    /// Make these the volume's only keys
    ///
    /// It also works while the volume is in use. A plain volume is encrypted from now on.
    #[command(after_help = examples(&["quorate key set db db.key", "quorate key set db new.key --key db.key"]))]
    Set {
        #[arg(help = VOLUME)]
        volume: VolumePath,
        /// The new keys, named as for --key; --key gives a present one
        #[arg(required = true)]
        keys: Vec<PathBuf>,
    },
    /// Write the wrapped data key as JSON
    ///
    /// The data key is wrapped once for each user key, so the output holds no secret.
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
    let keys = named(names)?.ok_or_else(|| CliError::usage("name a key"))?;
    let before = keyless.open_reader(path)?.own_health();
    if let Some(sealing) = &before.sealing {
        let is_removed = || Ok(!lock_out::removed(sealing, &keys.ids().map_err(CliError::new)?).is_empty());
        Protection::read(&keyless, path)?.check_if(is_removed, "remove a key")?;
    }
    let mut ctx = keyless.clone();
    if before.sealing.is_some() {
        ctx.options = given;
    }
    ctx.change(path, |writer| {
        // Members need a moment to find a writer that has only just opened the volume. A writer that cannot list its
        // members is warned of below.
        let (members, joining) = match writer.here() {
            Some(_) => (Vec::new(), lock_out::JOINING),
            None => (writer.members().unwrap_or_default(), Duration::ZERO),
        };
        writer.rekey(&keys)?;
        lock_out::warn_of_members(members, joining, || writer.members());
        Ok(())
    })?;
    lock_out::warn_of_others(&before, &sealing(keyless.open_reader(path)?.own_health())?);
    list(&keyless, path)
}

fn new(ctx: &Context, file: &Path) -> Result<(), CliError> {
    #[cfg(feature = "encrypt")]
    let key = Keys::create_file(file).map_err(at_path(file));
    #[cfg(not(feature = "encrypt"))]
    let key = Err::<Keys, _>(crate::help::not_built_in("encrypt"));
    let id = key?.ids().map_err(CliError::new)?.concat();
    let text = format!("wrote the key {id} to {}: keep a copy apart from the volume's disks", file.display());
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
        None => Ok(ctx.open_reader(path)?.own_health().sealing),
    }
}

pub fn facts(sealing: &Sealing) -> Value {
    let ids: Vec<&String> = sealing.keys.iter().map(|(id, _)| id).collect();
    json!({ "keys": ids, "old_bytes": sealing.old_bytes, "plain_bytes": sealing.plain_bytes, "held_bytes": sealing.held_bytes })
}

pub fn line(sealing: &Sealing) -> String {
    let ids: Vec<String> = sealing.keys.iter().map(|(id, _)| id.escape_debug().to_string()).collect();
    let [old, plain] = [sealing.old_bytes, sealing.plain_bytes].map(render::bytes);
    let rest = format!("; {old} of log are older than these keys, {plain} of it plain: see `quorate reseal`");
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
    let hex = |bytes: &[u8]| bytes.iter().map(|byte| format!("{byte:02x}")).collect::<String>();
    let keys: Vec<Value> = keys.iter().map(|(id, wrapped)| json!({ "id": id, "wrapped": hex(wrapped) })).collect();
    let all = json!({ "log": data_key.log.to_string(), "number": data_key.number, "keys": keys });
    let Some(file) = file else { return ctx.print_data(all) };
    std::fs::File::create_new(file)
        .and_then(|mut out| writeln!(out, "{all}").and_then(|()| out.sync_all()))
        .map_err(at_path(file))
}

/// Re-encrypt old data, so that earlier keys open nothing
///
/// It rewrites all that was written before the last `key set`.
#[derive(clap::Args)]
#[command(after_help = examples(&["quorate reseal db --key new.key"]))]
pub struct ResealArguments {
    #[arg(help = VOLUME)]
    volume: VolumePath,
}

pub fn reseal(ctx: Context, arguments: &ResealArguments) -> Result<(), CliError> {
    let ResealArguments { volume: path } = arguments;
    sealing(ctx.open_reader(path)?.own_health())?;
    // The progress can be read without asking for the key each time.
    let mut keyless = ctx.clone();
    keyless.options = keyless.options.keys(None).caretaker(true);
    ctx.with_any_writer(path, |writer| {
        let health = || {
            writer.here().map_or_else(|| keyless.open_reader(path).map(|it| it.own_health()), |it| Ok(it.own_health()))
        };
        wait(&ctx, || Ok((writer.reseal(TURN)?, health()?)))?;
        writer.here().into_iter().for_each(|volume| finish_coding(&ctx, volume));
        Ok(())
    })?;
    let left = sealing(ctx.open_reader(path)?.own_health())?;
    if left.old_bytes > 0 {
        note(format!(
            "{} stay under earlier keys or plain while a snapshot, the history window or the undo of a rewind (24 hours) \
             keeps them",
            render::bytes(left.old_bytes)
        ));
    }
    ctx.print(facts(&left), "the newest state is sealed with the newest key")
}

fn wait(ctx: &Context, turn: impl Fn() -> Result<(bool, Health), CliError>) -> Result<(), CliError> {
    let (mut progress, mut last) = (Spinner::new(ctx, "reseal"), (Instant::now(), u64::MAX));
    while let (false, health) = turn()? {
        // After a clock that was ahead, a reader's lag stands still at the objective.
        let unshipped = health.backup.as_ref().is_some_and(|backup| backup.lag >= backup.rpo);
        let now = sealing(health)?;
        let left = now.old_bytes - now.held_bytes;
        progress.show(&facts(&now), &format!("{} left", render::bytes(left)))?;
        if left < last.1 {
            last = (Instant::now(), left);
        } else if unshipped && last.0.elapsed() > UNSHIPPED_MAX {
            return Err(CliError::new(
                "the old log is kept for a backup that is late: run `quorate backup run` with the new key, and then this again",
            ));
        } else if last.0.elapsed() > STUCK_MAX {
            return Err(CliError::new(
                "no old log was freed for five minutes: look for full disks, damage and long readers with `quorate info`, and run it again",
            ));
        }
    }
    progress.finish();
    Ok(())
}
