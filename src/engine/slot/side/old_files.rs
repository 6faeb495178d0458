//! Reads the side files of formats 1 to 5 as entries of the metadata record, until the first writer has imported them. An
//! entry's version is the time that its file shows, so a change of the record outranks it.

use super::dir::SideDir;
use super::dirs::SideDirs;
use super::{stored_breaks, stored_forks};
use crate::base::time::micros_of;
use crate::engine::disk::short_timeout::with_short_timeout;
use crate::engine::format::backup_note::BackupNote;
use crate::engine::format::file_name::{OLD_SETTINGS, is_old_side_file};
use crate::engine::format::metadata::{BACKUP, BREAKS, CONDITION, FENCE, FORKS, LEFT_OUT, Metadata, SETTINGS};
use crate::engine::format::settings::SETTINGS_BYTES_MAX;
use std::collections::{BTreeMap, BTreeSet};
use std::io;
use uuid::fmt::Hyphenated;

const NOTE_BYTES: usize = 4096;
/// The note of a backup that was stopped while an AZ was away.
const ENDED: &str = "backup-ended";

/// The time of the last change and the contents of each side file in an AZ.
type OldFiles = BTreeMap<String, (u64, Vec<u8>)>;

/// A slot's settings file as a record, if there is one. The inner `None` means that it is damaged.
pub(super) fn settings(slot: &dyn SideDir) -> io::Result<Option<Option<Metadata>>> {
    let decode = |bytes: Vec<u8>| {
        let (checksum, text) = str::from_utf8(&bytes).ok()?.split_once('\n')?;
        let (head, values) = text.split_once('\n').filter(|_| is_checksum_of(text, checksum))?;
        let mut words = head.split(' ');
        let mut record = Metadata::new(words.next()?.parse().ok()?);
        record.put(SETTINGS, words.next()?.parse().ok()?, values.to_owned());
        Some(record)
    };
    Ok(slot.read(OLD_SETTINGS, SETTINGS_BYTES_MAX)?.map(|file| decode(file.bytes.ok()?)))
}

fn is_checksum_of(text: &str, checksum: &str) -> bool {
    checksum == format!("{:08x}", crc32fast::hash(text.as_bytes()))
}

fn load(az: &dyn SideDir) -> io::Result<OldFiles> {
    let mut files = OldFiles::new();
    for name in az.names()?.into_iter().filter(|name| is_old_side_file(name)) {
        let has_contents = [BACKUP, ENDED, FENCE].contains(&name.as_str()) || name.starts_with(CONDITION);
        let file = if has_contents { az.read(&name, NOTE_BYTES)? } else { None };
        let file = file.map(|file| (micros_of(file.modified), file.bytes.unwrap_or_default()));
        files.insert(name, file.unwrap_or_default());
    }
    Ok(files)
}

fn note(az: &OldFiles, name: &str) -> Option<BackupNote> {
    let (checksum, rest) = str::from_utf8(&az.get(name)?.1).ok()?.split_once('\n')?;
    BackupNote::decode(rest.rsplit_once('\n').filter(|(text, _)| is_checksum_of(text, checksum))?.0)
}

/// How much of the old side files is known.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum OldFilesRead {
    /// They are imported, or two AZs have answered, which together have every change.
    Whole,
    TooFew,
    /// The volume has a fence, but no good copy of it.
    DamagedFence,
}

/// Adds the entries of the side files in the AZs.
pub(super) fn add(azs: &SideDirs, record: &mut Metadata) -> OldFilesRead {
    let answers = Vec::from_iter(azs.each(|az| load(&**az)).into_iter().flatten());
    merge(&answers, record);
    if answers.len() < 2 {
        OldFilesRead::TooFew
    } else if has_fence(&answers) && record.get(FENCE).is_none() {
        OldFilesRead::DamagedFence
    } else {
        OldFilesRead::Whole
    }
}

/// A file counts if half of the AZs have it, because one that was away may have kept a removed file.
fn is_in_half(count: usize, of: usize) -> bool {
    2 * count >= of
}

fn has_fence(azs: &[OldFiles]) -> bool {
    is_in_half(azs.iter().filter(|az| az.contains_key(FENCE)).count(), azs.len())
}

fn merge(azs: &[OldFiles], record: &mut Metadata) {
    let names = BTreeSet::from_iter(azs.iter().flat_map(|az| az.keys().map(String::as_str)));
    let after = |prefix: &str| Vec::from_iter(names.iter().filter_map(|name| name.strip_prefix(prefix)));

    let fences = Vec::from_iter(azs.iter().filter_map(|az| note(az, FENCE)));
    let notes = Vec::from_iter(azs.iter().filter_map(|az| note(az, BACKUP)));
    let stopped = azs.iter().filter(|az| note(az, BACKUP).is_none()).filter_map(|az| note(az, ENDED));
    let stopped = stopped.map(|end| end.written_us).max();
    // A stop leaves a note in one AZ at most.
    let runs = |newest: &&BackupNote| notes.len() >= 2 || Some(newest.written_us) > stopped;
    let backup = notes.iter().max_by_key(|note| note.written_us).filter(runs);
    for (name, note) in [(BACKUP, backup), (FENCE, fences.first().filter(|_| has_fence(azs)))] {
        if let Some((note, Ok(entry))) = note.map(|note| (note, note.to_entry())) {
            record.put(name, note.written_us, entry);
        }
    }

    for name in names.iter().filter(|name| name.starts_with(CONDITION) && !name.contains('.')) {
        let copies = Vec::from_iter(azs.iter().filter_map(|az| az.get(*name)));
        if is_in_half(copies.len(), azs.len()) {
            record.put(name, copies[0].0, format!("{}\n", String::from_utf8_lossy(&copies[0].1)));
        }
    }

    let highest = |kind| after(&format!("break-{kind}-{}-", record.volume)).iter().filter_map(|n| n.parse().ok()).max();
    let breaks = ["rewind", "promotion", "switch"].map(|kind| highest(kind).unwrap_or(0));
    if breaks != [0; 3] {
        record.put(BREAKS, breaks.into_iter().fold(0, u64::max), stored_breaks::encode(breaks));
    }

    let left_out = BTreeSet::from_iter(after("left-out-").iter().filter_map(|id| id.parse().ok()));
    if !left_out.is_empty() {
        record.put(LEFT_OUT, 0, stored_forks::encode_left_out(&left_out));
    }

    let lists = Vec::from_iter(azs.iter().filter(|az| az.contains_key("has-fork-list")));
    let fork = |file: &&str| {
        let (name, id) = file.split_at_checked(file.len().checked_sub(Hyphenated::LENGTH)?)?;
        let fork = (id.parse().ok()?, name.strip_prefix("has-fork-")?.strip_suffix('-')?.into());
        is_in_half(lists.iter().filter(|az| az.contains_key(*file)).count(), lists.len()).then_some(fork)
    };
    if !lists.is_empty() {
        record.put(FORKS, 0, stored_forks::encode(&names.iter().filter_map(fork).collect()));
    }
}

/// Deletes the imported files. No read considers them any more, so after a failure the next open tries again.
pub(super) fn remove(azs: &SideDirs, slots: &SideDirs) {
    let in_az = |az: &dyn SideDir| {
        az.names()?.iter().filter(|name| is_old_side_file(name)).try_for_each(|name| az.remove(name))
    };
    let in_slot = |slot: &dyn SideDir| slot.remove(&format!("{OLD_SETTINGS}.new")).and(slot.remove(OLD_SETTINGS));
    with_short_timeout(|| {
        drop(azs.each(move |az| in_az(&**az)));
        drop(slots.each(move |slot| in_slot(&**slot)));
    });
}

#[cfg(test)]
mod tests {
    use super::*;
    use uuid::Uuid;

    fn note_file(written_us: u64) -> Vec<u8> {
        let text = format!("1 0 0 0 0 {written_us} 0 0 0 0 0\nbucket\n");
        format!("{:4096}", format!("{:08x}\n{text}\n", crc32fast::hash(text.as_bytes()))).into()
    }

    /// Each AZ is a list of files. The number after a colon is the time of a note.
    fn merged(azs: &[&str]) -> Metadata {
        let file = |file: &str| match file.split_once(':') {
            Some((name, time)) => (name.into(), (0, note_file(time.parse().unwrap()))),
            None => (file.replace("ID", &Uuid::nil().to_string()), (0, Vec::new())),
        };
        let mut record = Metadata::default();
        merge(&Vec::from_iter(azs.iter().map(|az| az.split_whitespace().map(file).collect())), &mut record);
        record
    }

    #[test]
    fn each_kind_of_file_counts_by_its_old_rule() {
        for (azs, name, counts) in [
            (&["backup-ended:5", "backup-ended:5", "backup:4"][..], BACKUP, false),
            (&["backup-ended:5", "", "backup:5"], BACKUP, false),
            (&["backup-ended:5", "", "backup:6"], BACKUP, true),
            (&["backup-ended:5", "backup:3", "backup:3"], BACKUP, true),
            (&["", "", "backup:4"], BACKUP, true),
            (&["fenced:1", "fenced:2", ""], FENCE, true),
            (&["fenced:1", ""], FENCE, true),
            (&["fenced:1", "", "fenced"], FENCE, true),
            (&["fenced:1", "", ""], FENCE, false),
            (&["condition-x", "condition-x", ""], "condition-x", true),
            (&["condition-x", "condition-x.old", ""], "condition-x", false),
            (&["left-out-ID", "", ""], LEFT_OUT, true),
            (&["has-fork-a-ID", "", ""], FORKS, false),
        ] {
            assert_eq!(merged(azs).get(name).is_some(), counts, "{azs:?}");
        }
        let record = merged(&[
            "break-rewind-ID-7 has-fork-list has-fork-a-ID has-fork-b-c-ID",
            "break-rewind-ID-10 break-switch-other-11 has-fork-list has-fork-b-c-ID",
            "has-fork-list",
        ]);
        assert_eq!(record.text(BREAKS), Some("10 0 0"));
        assert_eq!(record.text(FORKS).unwrap(), format!("{} b-c\n\n", Uuid::nil()));
    }
}
