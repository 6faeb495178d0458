//! Explains why a volume was not found where the command line says: one of its directories was named, or all
//! three in the wrong order. The explanation contains the right command.

use crate::cli_error::CliError;
use crate::input::volume_path::{VolumePath, is_directory, link_target};
use quorate::{OpenError, Placement, SlotFault};
use std::ffi::OsStr;
use std::io;
use std::path::{Path, PathBuf};

/// The most directories among which the other two are searched.
const SEARCHED_MAX: usize = 200;

/// The URL is not repeated, because it may have a password.
const NO_URL: &str = "this command needs a volume's directories, not a bucket URL";

/// An open's error, with what the user may have meant.
pub fn explain(path: &VolumePath, e: OpenError) -> CliError {
    let misnamed = match &e {
        _ if path.url().is_some() => Some(NO_URL.into()),
        OpenError::Locked { .. } | OpenError::Outbid { .. } | OpenError::UnfinishedClone(_) => None,
        _ => rightly_named(path),
    };
    match misnamed {
        Some(misnamed) => CliError::new(misnamed),
        None => match &e {
            OpenError::Io { source, .. } if source.kind() == io::ErrorKind::PermissionDenied => {
                CliError::new(format!("{e}; run this as the user who owns the volume"))
            }
            OpenError::Quorum { slots, .. }
                if !slots.0.is_empty() && slots.0.iter().all(|(_, fault)| is_denied(fault)) =>
            {
                let volume = path.to_argument();
                CliError::new(format!(
                    "{}: Permission denied; run this as the user who owns the volume",
                    volume.to_string_lossy()
                ))
            }
            _ => match not_found(path, &e) {
                Some(message) => CliError { message: message + &spaces_hint(path), ..e.into() },
                None => e.into(),
            },
        },
    }
}

/// The command's words for a volume, or for directories of one, that are not there.
fn not_found(path: &VolumePath, e: &OpenError) -> Option<String> {
    let create = "or create a volume with `quorate create`";
    match e {
        OpenError::Missing(at) => {
            Some(format!("{}: no such directory; check the path, mount its disk, {create}", at.display()))
        }
        OpenError::NoVolume(at) => Some(format!("{}: contains no volume; check the path, {create}", at.display())),
        OpenError::Quorum { slots, .. } if !path.0.is_single() => {
            let missing = slots.0.iter().filter(|(_, fault)| matches!(fault, SlotFault::Missing));
            let directories = missing.filter_map(|(slot, _)| path.0.paths().get(slot.az_among(path.0.paths().len())));
            let mut names: Vec<String> = directories.map(|directory| format!("{directory:?}")).collect();
            names.sort();
            names.dedup();
            (!names.is_empty()).then(|| format!("{e}; check {}", names.join(" and ")))
        }
        _ => None,
    }
}

/// The end of an error about a missing directory, if there are spaces beside the commas.
pub fn spaces_hint(path: &VolumePath) -> String {
    let has_space = |directory: &&PathBuf| directory.to_str().is_some_and(|name| name.trim() != name);
    let spaced = path.0.paths().iter().find(has_space).filter(|_| !path.0.is_single());
    spaced
        .map(|name| format!("; the space is part of the name {name:?}: remove any spaces around the commas"))
        .unwrap_or_default()
}

/// Fails for a URL, if a directory is left out, or if the order is wrong. An open would not succeed then, but a survey may.
pub fn check(path: &VolumePath) -> Result<(), CliError> {
    if path.url().is_some() {
        return Err(CliError::new(NO_URL));
    }
    rightly_named(path).map_or(Ok(()), |misnamed| Err(CliError::new(misnamed)))
}

fn is_denied(fault: &SlotFault) -> bool {
    matches!(fault, SlotFault::Io(e) if e.kind() == io::ErrorKind::PermissionDenied)
}

/// The AZ whose slots lie directly in a directory.
fn az_in(directory: &Path) -> Option<usize> {
    (0..3).find(|az| [2 * az, 2 * az + 1].iter().any(|slot| is_directory(&directory.join(format!("slot-{slot}")))))
}

/// Whether a slot's directory lies at this path, and not a link to it.
fn is_slot_itself(path: &Path) -> bool {
    link_target(path).is_none() && is_directory(path)
}

fn rightly_named(path: &VolumePath) -> Option<String> {
    match path.0.paths() {
        [one] => {
            let az = az_in(one)?;
            let which = ["first", "second", "third"][az];
            let is_of_two = az < 2 && is_slot_itself(&one.join(format!("slot-{}", 4 + az)));
            let (count, number, every) = if is_of_two { (2, "two", "both") } else { (3, "three", "all three") };
            let what = format!("{}: is the {which} of a volume's {number} directories", one.display());
            let command = match others(one, az, count) {
                Some(all) => command(path, &VolumePath(Placement::new(all)).to_argument()),
                None => {
                    let mut all = ["FIRST".to_string(), "SECOND".into(), "THIRD".into()];
                    all[az] = one.display().to_string();
                    command(path, all[..count].join(",").as_ref())
                }
            };
            Some(format!("{what}; specify {every}: {command}"))
        }
        several => {
            let mut right = vec![None; several.len()];
            for directory in several {
                *right.get_mut(az_in(directory)?)? = Some(directory.clone());
            }
            let right: Vec<PathBuf> = right.into_iter().collect::<Option<_>>()?;
            if right == several {
                return None;
            }
            // With `--fork` the command line names a parent.
            let is_named = |path: &VolumePath| std::env::args_os().skip(1).any(|arg| names(&arg, path));
            let both = (path.clone(), VolumePath(Placement::new(right)));
            let above = |(path, right): &(VolumePath, VolumePath)| parent(path).zip(parent(right));
            let named = std::iter::successors(Some(both.clone()), above).find(|(path, _)| is_named(path));
            let (path, right) = named.unwrap_or(both);
            Some(format!("the directories are in the wrong order: {}", command(&path, &right.to_argument())))
        }
    }
}

/// The volume in whose directories a named fork at `path` would lie.
fn parent(path: &VolumePath) -> Option<VolumePath> {
    let above: Option<Vec<&Path>> = path.0.paths().iter().map(|az| az.parent()?.parent()).collect();
    Some(VolumePath(Placement::new(above?)))
}

fn names(argument: &OsStr, path: &VolumePath) -> bool {
    VolumePath::parse(argument).is_ok_and(|volume| volume == *path)
}

/// The volume's `count` directories, found beside the one that was named (`/data/a`, `/data/b`) or in the same place on
/// other disks (`/disk-a/vol`, `/disk-b/vol`). None unless exactly one directory holds each of the others.
fn others(one: &Path, own: usize, count: usize) -> Option<Vec<PathBuf>> {
    let one = std::path::absolute(one).ok()?;
    let (parent, name) = (one.parent()?, one.file_name()?);
    let list = |directory: &Path| {
        let entries = std::fs::read_dir(directory).into_iter().flatten().flatten();
        entries.take(SEARCHED_MAX).map(|entry| entry.path()).collect::<Vec<_>>()
    };
    let beside = list(parent);
    let on_other_disks = parent.parent().map(list).unwrap_or_default().into_iter().map(|disk| disk.join(name));
    let mut all = [const { Vec::new() }; 3];
    for directory in beside.into_iter().chain(on_other_disks).filter(|directory| *directory != one) {
        if let Some(az) = az_in(&directory)
            && !all[az].contains(&directory)
        {
            all[az].push(directory);
        }
    }
    all[own] = vec![one];
    all.into_iter().take(count).map(|mut found| if found.len() == 1 { found.pop() } else { None }).collect()
}

/// The present command line with another volume.
fn command(path: &VolumePath, right: &OsStr) -> String {
    let mut replaced = false;
    let words = std::env::args_os().skip(1).map(|arg| {
        let word = if !replaced && names(&arg, path) { right } else { &arg };
        replaced |= word == right;
        quoted(word)
    });
    format!("quorate {}", words.collect::<Vec<_>>().join(" "))
}

/// A word as a shell reads it.
pub fn quoted(word: &OsStr) -> String {
    let Some(word) = word.to_str().filter(|word| !word.contains(quorate::printable::steers)) else {
        return format!("$'{}'", word.as_encoded_bytes().escape_ascii());
    };
    let is_plain = word.bytes().all(|b| b.is_ascii_alphanumeric() || b"/.,-_:=+@%".contains(&b));
    if is_plain && !word.is_empty() { word.into() } else { format!("'{}'", word.replace('\'', r"'\''")) }
}
