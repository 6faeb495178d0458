//! Stores a copy of the list of named forks that can be read without a key. Each fork has an empty file
//! `has-fork-<name>-<identity>` in each AZ.
//!
//! The list itself is in the manifest, which may be encrypted. With this copy, a check that has no key can still notice
//! that a fork's files are gone. The copy never decides whether anything is deleted or kept.
//!
//! Releases up to 0.4.0 wrote no copy. So the file `has-fork-list` shows that the list was written, even if it is
//! empty.

use super::dir::{SideAccess, SideDir, SideWriteMode};
use super::{SideCopy, SideFile};
use crate::engine::disk::short_timeout::with_short_timeout;
use crate::engine::format::file_name::HAS_FORK;
use crate::engine::slot::placement::Azs;
use crate::error::OpenError;
use std::collections::BTreeSet;
use std::io;
use uuid::Uuid;
use uuid::fmt::Hyphenated;

/// The file that shows that an AZ has the list of forks. It is written after the list's entries.
const MARKER: &str = "has-fork-list";

type ForkSet = BTreeSet<(Uuid, String)>;

#[derive(Clone, Copy)]
pub(crate) struct ForkListFiles {
    pub mode: u32,
}

/// Parses the name of a `has-fork-` file into the fork's ID and name. The ID must come last, so a file that got a
/// suffix in preparation for its removal does not parse.
fn parse(file: &str) -> Option<(Uuid, String)> {
    let (name, id) = file.split_at_checked(file.len().checked_sub(Hyphenated::LENGTH)?)?;
    Some((id.parse().ok()?, name.strip_prefix(HAS_FORK)?.strip_suffix('-')?.into()))
}

/// The forks that a directory lists, and whether it has the file `has-fork-list`, which shows that the list was
/// written.
fn list(dir: &dyn SideDir) -> io::Result<(ForkSet, bool)> {
    let files = dir.names()?;
    Ok((files.iter().filter_map(|file| parse(file)).collect(), files.iter().any(|file| file == MARKER)))
}

impl SideFile for ForkListFiles {
    type Value = ForkSet;

    fn load(&self, dir: &dyn SideDir) -> SideCopy<ForkSet> {
        match list(dir) {
            Ok((forks, true)) => SideCopy::Good(forks),
            Ok(_) if dir.has_slots() => SideCopy::Absent,
            _ => SideCopy::Away,
        }
    }

    fn store(&self, dir: &dyn SideDir, forks: &ForkSet) -> io::Result<()> {
        let (old, has_marker) = list(dir)?;
        let file = |(id, name): &(Uuid, String)| format!("{HAS_FORK}{name}-{id}");
        for fork in old.difference(forks) {
            dir.remove(&file(fork))?;
        }
        let access = SideAccess::Mode(self.mode);
        for fork in forks.difference(&old) {
            dir.write(&file(fork), &[], access, SideWriteMode::InPlace)?;
        }
        if has_marker { Ok(()) } else { dir.write(MARKER, &[], access, SideWriteMode::InPlace) }
    }

    /// Keeps the forks that appear in at least half of the AZs' lists, because an AZ that was unavailable may still
    /// list a removed fork.
    fn choose(&self, copies: &[SideCopy<ForkSet>]) -> Option<ForkSet> {
        let lists = copies.iter().filter_map(SideCopy::good).count();
        let listed = || copies.iter().filter_map(SideCopy::good).flatten();
        let in_half = listed().filter(|fork| 2 * listed().filter(|other| other == fork).count() >= lists);
        (lists > 0).then(|| in_half.cloned().collect())
    }
}

/// Reads the list of named forks. None if it was never written.
pub(crate) fn read(azs: &Azs) -> Option<ForkSet> {
    with_short_timeout(|| ForkListFiles { mode: azs.file_mode }.read(&azs.side_dirs()))
}

/// Replaces the stored list of forks. Writes nothing to an AZ that already has the same list.
pub(crate) fn write(azs: &Azs, forks: ForkSet) -> Result<(), OpenError> {
    Ok(with_short_timeout(|| ForkListFiles { mode: azs.file_mode }.write(&azs.side_dirs(), forks))?)
}
