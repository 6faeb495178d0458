//! Records that a volume's history was broken: an empty file `break-<kind>-<volume>-<number>` in each AZ. A rewind takes all
//! contents back, so only a file beside the log can tell a program of it.

use crate::base::states::HistoryBreak;
use crate::base::time::wall_now;
use crate::engine::disk::file::sync_dir;
use crate::engine::disk::owner;
use crate::engine::disk::short_timeout::with_short_timeout;
use crate::engine::format::file_name::BREAK;
use crate::engine::slot::backup_files::in_two_azs;
use crate::engine::slot::placement::{Azs, each_az};
use crate::error::OpenError;
use std::fs::{self, File};
use std::io;
use std::os::unix::fs::{MetadataExt, OpenOptionsExt};
use std::path::Path;
use std::time::UNIX_EPOCH;
use uuid::Uuid;

const KINDS: [HistoryBreak; 3] = [HistoryBreak::Rewind, HistoryBreak::Promotion, HistoryBreak::Switch];

fn prefix(kind: HistoryBreak, volume: Uuid) -> String {
    let name = match kind {
        HistoryBreak::Rewind => "rewind",
        HistoryBreak::Promotion => "promotion",
        HistoryBreak::Switch => "switch",
    };
    format!("{BREAK}{name}-{volume}-")
}

/// An AZ that cannot be read has none.
fn names(az: &Path) -> Vec<String> {
    let names = az.read_dir().into_iter().flatten().flatten().filter_map(|entry| entry.file_name().into_string().ok());
    names.filter(|name| name.starts_with(BREAK)).collect()
}

/// The newest break of each kind with its number, oldest first. Each is in two AZs at least, so any two have all.
pub(crate) fn read(azs: &Azs, volume: Uuid) -> Vec<(u64, HistoryBreak)> {
    let (answers, _) = with_short_timeout(|| each_az(azs.present(), names));
    let newest = |kind| {
        let prefix = prefix(kind, volume);
        let numbers = answers.iter().flatten().flatten().filter_map(|name| name.strip_prefix(&prefix)?.parse().ok());
        Some((numbers.max()?, kind))
    };
    let mut all: Vec<(u64, HistoryBreak)> = KINDS.into_iter().filter_map(newest).collect();
    all.sort_by_key(|(number, _)| *number);
    all
}

/// Records a break durably, in the place of the last one of its kind.
pub(crate) fn add(azs: &Azs, volume: Uuid, kind: HistoryBreak) -> Result<(), OpenError> {
    // By the clock it is also above those that were on disks which have been replaced.
    let now = wall_now().duration_since(UNIX_EPOCH).map_or(0, |time| time.as_micros() as u64);
    let number = read(azs, volume).last().map_or(0, |(number, _)| *number).saturating_add(1).max(now);
    let prefix = prefix(kind, volume);
    let mode = azs.file_mode;
    let added = in_two_azs(azs, move |az| {
        let name = format!("{prefix}{number}");
        match names(az).into_iter().find(|old| old.starts_with(&prefix)) {
            Some(old) => fs::rename(az.join(old), az.join(name)).and_then(|()| sync_dir(az)),
            None => create(az, &name, mode),
        }
    });
    added.map(drop)
}

/// Copies the breaks of a directory to the one that takes its place.
pub(crate) fn carry_over(old: &Path, new: &Path) -> io::Result<()> {
    let mut lacking = names(old).into_iter().filter(|name| !new.join(name).exists());
    lacking.try_for_each(|name| create(new, &name, fs::metadata(old.join(&name))?.mode() & 0o777))
}

fn create(az: &Path, name: &str, mode: u32) -> io::Result<()> {
    let file = File::options().write(true).create_new(true).mode(mode).open(az.join(name))?;
    owner::inherit(&file, File::open(az)?)?;
    sync_dir(az)
}
