//! The command `move`: moves a volume from one directory to two or three, or from two to three, with or without a running
//! writer.
//!
//! Each slot in turn gets an empty directory in its new AZ, and is filled from the other five. Once all slots of an AZ
//! lie there, the AZ's old path becomes a link to it. So the volume opens after a crash at any moment, under its old
//! name, and the same command goes on. Until a new directory is filled, a file there prevents an open under the new name.
//! The slots of named forks go to `forks/NAME` in the new AZ before it takes over.
//!
//! The layouts with two and three AZs differ only in slots 4 and 5. Between them, the old name keeps a link for each.

use crate::cli_error::{CliError, SecondTry, at_path};
use crate::commands::{family, repair};
use crate::context::AnyWriter;
use crate::context::{Context, warn};
use crate::help::examples;
use crate::input::common_flags::VOLUME;
use crate::input::misnamed::quoted;
use crate::input::volume_path::{VolumePath, real_path};
use crate::output::progress::wait_until_repaired;
use crate::output::render;
use quorate::side_files::{self, MOVE_UNFINISHED, PASSWORD, TLS_KEYS, TOKEN_KEY, is_beside_slots, is_system_entry};
use quorate::{Placement, Slot, Volume};
use serde_json::json;
use std::fs;
use std::path::{Path, PathBuf};
use std::time::Duration;

/// Spread a volume over two or three directories
///
/// Works while the volume is in use, and includes named forks. If the move is interrupted, run it again. The old path
/// keeps working, and the old copies remain until you delete them. A volume in two directories keeps both, and gets a
/// third.
#[derive(clap::Args)]
#[command(after_help = examples(&["quorate move db /disk-a/db,/disk-b/db,/disk-c/db", "quorate move /a/db,/b/db /a/db,/b/db,/c/db"]))]
pub struct MoveArguments {
    #[arg(help = VOLUME)]
    volume: VolumePath,
    /// The new directories, separated by commas. Those that the volume does not use yet must be empty
    directories: VolumePath,
}

pub fn run(ctx: &Context, arguments: &MoveArguments) -> Result<(), CliError> {
    let MoveArguments { volume: path, directories: target } = arguments;
    let (old, count) = (path.0.paths(), target.0.paths().len());
    if old.len() == 3 {
        return Err(CliError::usage(
            "the volume is already in three directories: move one copy at a time with `quorate replace`",
        ));
    }
    let kept = if path.0.is_single() { &[] } else { old };
    let is_kept = |(old, new): (&PathBuf, &PathBuf)| old == new || is_same(old, new);
    if count <= old.len() || !kept.iter().zip(target.0.paths()).all(is_kept) {
        return Err(CliError::usage(match kept {
            [] => "specify two or three directories separated by commas, each on its own disk",
            _ => "specify the volume's two directories and then a third, separated by commas",
        }));
    }
    let new = target.0.paths().iter().enumerate().map(|(az, new)| check(old, new, az < kept.len()));
    let new = new.collect::<Result<Vec<_>, _>>()?;
    if (1..count).any(|az| new[..az].contains(&new[az])) {
        return Err(CliError::usage("a directory is listed twice: specify different ones"));
    }
    let moved = VolumePath(Placement::new(&new));
    Volume::check_disks(&moved.0, &ctx.options)?;
    finish_interrupted_step(ctx, path, &new)?;
    check_slots(path, &new, kept.len())?;
    ctx.with_any_writer(path, |writer| {
        move_azs(ctx, path, &new, writer)?;
        // To the writer, the change of each directory was a departure.
        Ok(writer.ask().forget_faults()?)
    })?;
    for (name, to) in [(PASSWORD, &new[..1]), (TOKEN_KEY, &new[..]), (TLS_KEYS, &new[..])] {
        side_files::copy_secret(path.0.paths(), to, name).map_err(CliError::new)?;
    }
    // Nobody must be told to delete the old directory while a fork can be opened only there.
    for (_, fork) in family::forks(&ctx.options, &moved)? {
        ctx.open_reader(&fork)?;
    }
    let health = ctx.open_reader(&moved)?.own_health();
    if let Some(shared) = render::shared_device(&health) {
        warn(shared);
    }
    let name = moved.to_argument();
    let facts = json!({ "moved": name.to_string_lossy(), "old": path.to_argument().to_string_lossy() });
    let old = Vec::from_iter(old.iter().map(|old| quoted(old.as_os_str())));
    let copies = match &old[..] {
        [single] if count == 3 => format!("{single}/*.replaced-*"),
        [single] => format!("{single}/*.replaced-* {single}/az-2/*.replaced-*"),
        _ => Vec::from_iter(old.iter().map(|old| format!("{old}/*.replaced-*"))).join(" "),
    };
    // Those of forks lie beside their slots, unless the whole AZ was replaced.
    let of_forks = family::forks(&ctx.options, path)?.into_iter().flat_map(|(_, fork)| fork.slots()[4..].to_vec());
    let of_forks = of_forks.filter(|_| old.len() == 2 || count == 2).filter(|slot| slot.is_symlink());
    let copies = of_forks.fold(copies, |all, slot| format!("{all} {}.replaced-*", quoted(slot.as_os_str())));
    let mut lines = vec![
        format!("the volume is now in {}: use this path from now on", quoted(&name)),
        format!("to delete the old copies: rm -r {copies}"),
    ];
    if let [old] = &old[..] {
        lines.push(format!("the volume no longer needs the old directory {old}: delete it once no program uses it"));
    }
    ctx.print_lines(facts, lines)
}

fn is_same(one: &Path, other: &Path) -> bool {
    real_path(one).is_some_and(|real| Some(real) == real_path(other))
}

/// The directory without links, if a volume can be moved there, or `is_kept` by it.
fn check(old: &[PathBuf], directory: &Path, is_kept: bool) -> Result<PathBuf, CliError> {
    let real = fs::canonicalize(directory).map_err(|e| match e.kind() {
        std::io::ErrorKind::NotFound => {
            CliError::new(format!("{}: no such directory; create it, or mount its disk", directory.display()))
        }
        _ => at_path(directory)(e),
    })?;
    if is_kept {
        return Ok(real);
    }
    if old.iter().any(|old| fs::canonicalize(old).is_ok_and(|old| real.starts_with(old))) {
        return Err(CliError::new(format!("{}: is inside the volume's own directory", directory.display())));
    }
    for entry in fs::read_dir(&real).map_err(at_path(&real))? {
        let name = entry.map_err(at_path(&real))?.file_name();
        let is_of_volume = |name: &str| name.starts_with("slot-") || name == "forks" || is_beside_slots(name);
        if !name.to_str().is_some_and(is_of_volume) && !is_system_entry(&name) {
            return Err(CliError::new(format!("{} is not empty; specify an empty directory", directory.display())));
        }
    }
    Ok(real)
}

/// Refuses new directories that hold any slot but those that an earlier call has moved there. The first `kept` are not new.
fn check_slots(path: &VolumePath, new: &[PathBuf], kept: usize) -> Result<(), CliError> {
    for (az, directory) in new.iter().enumerate().skip(kept) {
        for (slot, own) in Slot::ALL.into_iter().zip(path.slots()) {
            let place = directory.join(format!("slot-{slot}"));
            let has_files = |files: fs::ReadDir| files.flatten().any(|file| !is_system_entry(file.file_name()));
            if fs::read_dir(&place).is_ok_and(has_files) && !(slot.az_among(new.len()) == az && is_same(&own, &place)) {
                let place = place.display();
                return Err(CliError::new(format!(
                    "{place} belongs to another volume, or to a move to other directories; specify an empty directory"
                )));
            }
        }
    }
    Ok(())
}

/// Finishes the step of an earlier call that died between two renames: the old directory has lost its name, and the
/// link to the new one has not got it yet. Repair cannot bring such a slot back.
fn finish_interrupted_step(ctx: &Context, path: &VolumePath, new: &[PathBuf]) -> Result<(), CliError> {
    for (az, directory) in new.iter().enumerate() {
        if path.0.is_single() && is_interrupted(&path.0.paths()[0].join(format!("az-{az}"))) {
            ctx.open_reader(path)?.replace_az(az, directory)?;
        }
    }
    let forks = family::forks(&ctx.options, path)?;
    for (slot, place) in path.slots().iter().enumerate() {
        let name = format!("slot-{slot}");
        let directory = &new[Slot(slot as u8).az_among(new.len())];
        if is_interrupted(place) {
            ctx.open_reader(path)?.replace(Slot(slot as u8), directory.join(&name))?;
        }
        for (fork, path) in forks.iter().filter(|(_, path)| is_interrupted(&path.slots()[slot])) {
            let directory = Volume::make_fork_directory(directory, fork)?;
            ctx.open_reader(path)?.replace(Slot(slot as u8), directory.join(&name))?;
        }
    }
    Ok(())
}

fn is_interrupted(place: &Path) -> bool {
    place.symlink_metadata().is_err() && place.with_extension("new").is_symlink()
}

fn move_azs(ctx: &Context, path: &VolumePath, new: &[PathBuf], writer: &AnyWriter) -> Result<(), CliError> {
    wait_until_whole(ctx, path, writer)?;
    with_each_fork(ctx, path, |ctx, _, fork, writer| wait_until_whole(ctx, fork, writer))?;
    for (az, directory) in new.iter().enumerate().filter(|_| path.0.is_single()) {
        if !is_same(&path.0.paths()[0].join(format!("az-{az}")), directory) {
            mark_unfinished(directory, true)?;
        }
    }
    let move_slot = |slot: Slot| {
        let directory = &new[slot.az_among(new.len())];
        move_slot(ctx, path, slot, directory, writer)?;
        with_each_fork(ctx, path, |ctx, name, fork, writer| {
            let directory = Volume::make_fork_directory(directory, name)?;
            move_slot(ctx, fork, slot, &directory, writer)?;
            let from = fork.0.paths().get(slot.az()..=slot.az()).unwrap_or(&fork.0.paths()[1..]);
            let copy = |name| side_files::copy_secret(from, std::slice::from_ref(&directory), name);
            [PASSWORD, TOKEN_KEY, TLS_KEYS].into_iter().try_for_each(copy).map_err(CliError::new)
        })
    };
    // These go first, because no slot can move into a directory that has become one of the volume's AZs.
    if path.0.paths().len() == 2 || new.len() == 2 {
        [Slot(4), Slot(5)].into_iter().try_for_each(move_slot)?;
    }
    for (az, directory) in new.iter().enumerate().filter(|_| path.0.is_single()) {
        Slot::ALL.into_iter().filter(|slot| slot.az() == az).try_for_each(move_slot)?;
        mark_unfinished(directory, false)?;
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

/// Durably makes or removes the file that keeps a new directory from being opened as an AZ.
fn mark_unfinished(directory: &Path, is_unfinished: bool) -> Result<(), CliError> {
    let mark = directory.join(MOVE_UNFINISHED);
    match (is_unfinished, mark.symlink_metadata().is_ok()) {
        (true, false) => fs::File::create_new(&mark).map(drop),
        (false, true) => fs::remove_file(&mark),
        _ => Ok(()),
    }
    .and_then(|()| fs::File::open(directory)?.sync_all())
    .map_err(at_path(&mark))
}

/// Runs `work` with the name, the directories and the writer of each fork, until it fails. It may be repeated.
fn with_each_fork(
    ctx: &Context,
    path: &VolumePath,
    work: impl Fn(&Context, &str, &VolumePath, &AnyWriter) -> Result<(), CliError>,
) -> Result<(), CliError> {
    let ctx = &ctx.without_json_results();
    family::forks(&ctx.options, path)?.iter().try_for_each(|(name, fork)| {
        let attempt = || ctx.with_any_writer(fork, |writer| work(ctx, name, fork, writer));
        let done = ctx.across_writers(fork, SecondTry::MayRepeat, attempt);
        done.map_err(|e| CliError { message: format!("fork {name}: {}", e.message), ..e })
    })
}

/// Moves a slot into `directory`, unless an earlier call has done that.
fn move_slot(
    ctx: &Context,
    path: &VolumePath,
    slot: Slot,
    directory: &Path,
    writer: &AnyWriter,
) -> Result<(), CliError> {
    let place = directory.join(format!("slot-{slot}"));
    if is_same(&path.slots()[usize::from(slot.0)], &place) {
        return Ok(());
    }
    // A slot is given up only while the others have the metadata.
    let reader = ctx.open_reader(path)?;
    side_files::fill(&reader)?;
    reader.replace(slot, &place)?;
    drop(reader);
    wait_until_whole(ctx, path, writer)?;
    ctx.print(
        json!({ "slot": slot.0, "directory": place.display().to_string() }),
        format_args!("moved slot {slot} to {}", place.display()),
    )
}

/// Waits until all six copies are whole, so that the next step takes only one of them away.
fn wait_until_whole(ctx: &Context, path: &VolumePath, writer: &AnyWriter) -> Result<(), CliError> {
    let (health, repaired) = wait_until_repaired(ctx, writer, "move", Duration::MAX)?;
    repair::check_whole(ctx, path, &health, repaired).map_err(|mut e| {
        e.message += "; then run this command again to continue";
        e
    })
}
