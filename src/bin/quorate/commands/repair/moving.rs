//! The command `move`: moves a volume from one directory to three, with or without a running writer.
//!
//! Each slot in turn gets an empty directory in its new AZ, and is filled from the other five. Once both slots of an AZ
//! lie there, the AZ's old path becomes a link to it. So the volume opens after a crash at any moment, under its old
//! name, and the same command goes on. The slots of named forks go to `forks/NAME` in the new AZ before it takes over.

use crate::cli_error::{CliError, at_path};
use crate::commands::{family, repair, settings};
use crate::context::AnyWriter;
use crate::context::{Context, warn};
use crate::help::examples;
use crate::input::common_flags::VOLUME;
use crate::input::misnamed::quoted;
use crate::input::volume_path::VolumePath;
use crate::output::progress::wait_until_repaired;
use crate::output::render;
use quorate::side_files::{self, PASSWORD, TLS_KEYS, TOKEN_KEY, is_system_entry};
use quorate::{Slot, Volume};
use serde_json::json;
use std::fs;
use std::path::{Path, PathBuf};
use std::time::Duration;

/// Move a volume from one directory to three
///
/// Works while the volume is in use, and includes named forks. If the move is interrupted, run it again. The old path
/// keeps working, and the old copies remain until you delete them.
#[derive(clap::Args)]
#[command(after_help = examples(&["quorate move db /disk-a/db,/disk-b/db,/disk-c/db"]))]
pub struct MoveArguments {
    #[arg(help = VOLUME)]
    volume: VolumePath,
    /// Three empty directories, separated by commas
    directories: VolumePath,
}

pub fn run(ctx: &Context, arguments: &MoveArguments) -> Result<(), CliError> {
    let MoveArguments { volume: path, directories: target } = arguments;
    let [old] = path.0.paths() else {
        return Err(CliError::usage(
            "the volume is already in three directories: move one copy at a time with `quorate replace`",
        ));
    };
    let [a, b, c] = target.0.paths() else {
        return Err(CliError::usage("specify three directories separated by commas, ideally on three disks"));
    };
    let new = [a, b, c].map(|directory| check(old, directory));
    let [a, b, c] = new;
    let new = [a?, b?, c?];
    if new[0] == new[1] || new[1] == new[2] || new[0] == new[2] {
        return Err(CliError::usage("a directory is listed twice: specify three different ones"));
    }
    finish_interrupted_step(ctx, path, old, &new)?;
    ctx.with_any_writer(path, |writer| {
        move_azs(ctx, path, &new, writer)?;
        // To the writer, the change of each directory was a departure.
        Ok(writer.ask().forget_faults()?)
    })?;
    for (name, to) in [(PASSWORD, &new[..1]), (TOKEN_KEY, &new[..]), (TLS_KEYS, &new[..])] {
        side_files::copy_secret(path.0.paths(), to, name).map_err(CliError::new)?;
    }
    let health = ctx.open_reader(path)?.own_health();
    if let Some(shared) = render::shared_device(&health) {
        warn(shared);
    }
    let name = VolumePath(quorate::Placement::new(new)).to_argument();
    let facts = json!({ "moved": name.to_string_lossy(), "old": old.display().to_string() });
    let (name, old) = (quoted(&name), quoted(old.as_os_str()));
    let lines = [
        format!("the volume is now in {name}: use this path from now on"),
        format!("to delete the old copies: rm -r {old}/*.replaced-*"),
        format!("the old directory {old} now contains only links: delete it once no program uses it"),
    ];
    ctx.print_lines(facts, lines)
}

/// The directory without links, if a volume can be moved there.
fn check(old: &Path, directory: &Path) -> Result<PathBuf, CliError> {
    let real = fs::canonicalize(directory).map_err(|e| match e.kind() {
        std::io::ErrorKind::NotFound => {
            CliError::new(format!("{}: no such directory; create it, or mount its disk", directory.display()))
        }
        _ => at_path(directory)(e),
    })?;
    if fs::canonicalize(old).is_ok_and(|old| real.starts_with(old)) {
        return Err(CliError::new(format!("{}: is inside the volume's own directory", directory.display())));
    }
    for entry in fs::read_dir(&real).map_err(at_path(&real))? {
        let name = entry.map_err(at_path(&real))?.file_name();
        let is_of_volume = name.to_str().is_some_and(|name| {
            ["slot-", "lock-", "condition-", "break-", "has-fork-", "left-out-"]
                .iter()
                .any(|start| name.starts_with(start))
                || [PASSWORD, TOKEN_KEY, TLS_KEYS].contains(&name.trim_end_matches(".new"))
        });
        if !["backup", "fenced", "forks"].iter().any(|known| name == *known) && !is_of_volume && !is_system_entry(&name)
        {
            return Err(CliError::new(format!("{} is not empty; specify an empty directory", directory.display())));
        }
    }
    Ok(real)
}

/// Finishes the step of an earlier call that died between two renames: the old directory has lost its name, and the
/// link to the new one has not got it yet. Repair cannot bring such a slot back.
fn finish_interrupted_step(ctx: &Context, path: &VolumePath, old: &Path, new: &[PathBuf; 3]) -> Result<(), CliError> {
    for (az, directory) in new.iter().enumerate() {
        if is_interrupted(&old.join(format!("az-{az}"))) {
            ctx.open_reader(path)?.replace_az(az, directory)?;
        }
    }
    let forks = family::forks(&ctx.options, path)?;
    for (slot, place) in path.slots().iter().enumerate() {
        let name = format!("slot-{slot}");
        if is_interrupted(place) {
            ctx.open_reader(path)?.replace(Slot(slot as u8), new[slot / 2].join(&name))?;
        }
        for (fork, path) in forks.iter().filter(|(_, path)| is_interrupted(&path.slots()[slot])) {
            let directory = Volume::make_fork_directory(&new[slot / 2], fork)?;
            ctx.open_reader(path)?.replace(Slot(slot as u8), directory.join(&name))?;
        }
    }
    Ok(())
}

fn is_interrupted(place: &Path) -> bool {
    place.symlink_metadata().is_err() && place.with_extension("new").is_symlink()
}

fn move_azs(ctx: &Context, path: &VolumePath, new: &[PathBuf; 3], writer: &AnyWriter) -> Result<(), CliError> {
    wait_until_whole(ctx, path, writer)?;
    with_each_fork(ctx, path, |ctx, _, fork, writer| wait_until_whole(ctx, fork, writer))?;
    for (az, directory) in new.iter().enumerate() {
        move_slots(ctx, path, az, directory, writer)?;
        with_each_fork(ctx, path, |ctx, name, fork, writer| {
            let directory = Volume::make_fork_directory(directory, name)?;
            move_slots(ctx, fork, az, &directory, writer)?;
            let copy = |name| side_files::copy_secret(&fork.0.paths()[az..=az], std::slice::from_ref(&directory), name);
            [PASSWORD, TOKEN_KEY, TLS_KEYS].into_iter().try_for_each(copy).map_err(CliError::new)
        })?;
        ctx.open_reader(path)?.replace_az(az, directory)?;
        wait_until_whole(ctx, path, writer)?;
        with_each_fork(ctx, path, |ctx, _, fork, writer| {
            // A fork's writer is not told that a directory above its AZ has changed. It locks the new AZ when a slot rejoins.
            if let AnyWriter::Elsewhere { writer, .. } = writer {
                writer.drill(&[Slot(2 * az as u8)], Duration::from_millis(1))?;
            }
            wait_until_whole(ctx, fork, writer)
        })?;
    }
    Ok(())
}

/// Runs `work` with the name, the directories and the writer of each fork, until it fails.
fn with_each_fork(
    ctx: &Context,
    path: &VolumePath,
    work: impl Fn(&Context, &str, &VolumePath, &AnyWriter) -> Result<(), CliError>,
) -> Result<(), CliError> {
    let ctx = &ctx.without_json_results();
    family::forks(&ctx.options, path)?.iter().try_for_each(|(name, fork)| {
        let done = ctx.with_any_writer(fork, |writer| work(ctx, name, fork, writer));
        done.map_err(|e| CliError { message: format!("fork {name}: {}", e.message), ..e })
    })
}

/// Moves the two slots of an AZ into `directory`, one after the other.
fn move_slots(
    ctx: &Context,
    path: &VolumePath,
    az: usize,
    directory: &Path,
    writer: &AnyWriter,
) -> Result<(), CliError> {
    for slot in [2 * az, 2 * az + 1] {
        let place = directory.join(format!("slot-{slot}"));
        // An earlier call may have moved it.
        if fs::read_dir(&place).is_ok_and(|files| files.flatten().any(|file| !is_system_entry(file.file_name()))) {
            continue;
        }
        // A slot is given up only while the others have the settings.
        settings::change(ctx, path, |_| Ok(()))?;
        ctx.open_reader(path)?.replace(Slot(slot as u8), &place)?;
        wait_until_whole(ctx, path, writer)?;
        ctx.print(
            json!({ "slot": slot, "directory": place.display().to_string() }),
            format_args!("moved slot {slot} to {}", place.display()),
        )?;
    }
    Ok(())
}

/// Waits until all six copies are whole, so that the next step takes only one of them away.
fn wait_until_whole(ctx: &Context, path: &VolumePath, writer: &AnyWriter) -> Result<(), CliError> {
    let (health, repaired) = wait_until_repaired(ctx, writer, "move", Duration::MAX)?;
    repair::check_whole(ctx, path, &health, repaired).map_err(|mut e| {
        e.message += "; then run this command again to continue";
        e
    })
}
