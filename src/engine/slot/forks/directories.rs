//! Finds and makes the directories of a volume's named forks, which lie at `<az>/forks/NAME`.

use crate::base::bugs::seeded_bug;
use crate::config::placement::{AzPaths, FORKS, is_fork_name};
use crate::engine::disk::disk_threads::hangs;
use crate::engine::quorum::READ_QUORUM;
use crate::engine::slot::forks::files::{ForkFiles, slots_in};
use crate::engine::slot::forks::{identity, links};
use crate::engine::slot::layout;
use crate::engine::slot::placement::{Azs, io_at};
use crate::error::OpenError;
use std::collections::BTreeSet;
use std::io;
use std::path::{Path, PathBuf};
use uuid::Uuid;

/// The name prefix of the new fork's directory during a reset.
pub(super) const NEW: &str = ".new-";
/// The name prefix that a fork's old directory gets when a reset replaces it.
pub(super) const OLD: &str = ".old-";
/// The name prefix of the empty file that marks a fork as removed while an AZ was away. That AZ's directory of this
/// name is a leftover, whether the name stays free or has a newer fork in the other two.
pub(super) const REMOVED: &str = ".removed-";

/// The AZ directories of a volume, which contain the directories of its forks.
#[derive(Clone, Copy)]
pub(crate) struct ForkTree<'a> {
    pub files: &'a dyn ForkFiles,
    pub azs: &'a AzPaths,
    /// Whether each AZ is present: false for one that is missing, or did not answer.
    pub present: [bool; 3],
}

impl<'a> ForkTree<'a> {
    pub fn of(parent: &'a Azs) -> ForkTree<'a> {
        let present = [0, 1, 2].map(|az| parent.probes[az].is_some() && !hangs(&parent.paths[az]));
        ForkTree { files: &parent.paths, azs: &parent.paths, present }
    }

    /// The AZs whose disks are mounted, in which a new fork is built. Fails unless there are two.
    pub fn mounted(self) -> Result<ForkTree<'a>, OpenError> {
        let present = [0, 1, 2].map(|az| self.present[az] && has_slots(self.files, &self.azs[az]));
        let away = Vec::from_iter((0..self.azs.len()).filter(|az| !present[*az]).map(|az| self.azs[az].display()));
        let lack = match &away[..] {
            [first, second, ..] => format!("{first} and {second} are"),
            [one] if self.azs.len() == 2 => format!("{one} is"),
            _ => {
                layout::check_not_moved(self.files, self.azs)?;
                return Ok(ForkTree { present, ..self });
            }
        };
        Err(OpenError::Placement(format!(
            "{lack} unavailable or empty, and a new fork needs two disks; mount a disk, or repair the volume"
        )))
    }

    pub(super) fn in_reach(self) -> impl Iterator<Item = &'a PathBuf> {
        self.azs.iter().zip(self.present).filter_map(|(az, is_present)| is_present.then_some(az))
    }

    /// The first AZ that seems to be unavailable. Either its directory is missing, or it contains no slot and so may be
    /// a mount point whose disk is not mounted.
    pub(super) fn az_away(self) -> Option<&'a PathBuf> {
        let mut azs = self.azs.iter().zip(self.present);
        azs.find(|(az, is_present)| !is_present || !has_slots(self.files, az)).map(|(az, _)| az)
    }

    /// The path `<az>/forks/<entry>` in each AZ.
    pub fn paths(self, entry: &str) -> AzPaths {
        self.azs.of_fork(entry)
    }

    /// Whether `<az>/forks` has an entry with exactly this name.
    pub(super) fn has(self, az: &Path, entry: &str) -> Result<bool, OpenError> {
        let forks = az.join(FORKS);
        self.files.lists(&forks, entry).map_err(io_at(&forks))
    }

    /// The path `<az>/forks/<entry>` in each AZ that has such an entry.
    pub fn existing(self, entry: &str) -> Result<Vec<PathBuf>, OpenError> {
        let mut found = Vec::new();
        for az in self.in_reach() {
            if self.has(az, entry)? {
                found.push(az.join(FORKS).join(entry));
            }
        }
        Ok(found)
    }

    /// Refuses a fork name that leads to the directories of another fork. That can happen on a file system that ignores
    /// case.
    pub fn check_name(self, name: &str) -> Result<(), OpenError> {
        for az in self.in_reach() {
            for entry in ["", NEW, OLD].map(|prefix| format!("{prefix}{name}")) {
                let path = az.join(FORKS).join(&entry);
                if self.files.exists(&path) && !self.has(az, &entry)? {
                    return Err(name_not_kept(&path));
                }
            }
        }
        Ok(())
    }

    /// Makes the directories `entry` for a new fork `name`, with links for the slots that belong on other disks. An AZ
    /// that is away may hold an earlier fork of that name, so the others then get the mark of its removal (I96).
    pub fn make(self, entry: &str, name: &str) -> Result<(), OpenError> {
        if self.in_reach().count() == self.azs.len() {
            self.unmark(name)?;
        } else {
            seeded_bug!(EarlierForkUnmarked: return self.make_in_reach(entry, name));
            self.mark_removed(name)?;
        }
        self.make_in_reach(entry, name)
    }

    fn make_in_reach(self, entry: &str, name: &str) -> Result<(), OpenError> {
        for az in self.in_reach() {
            make_in(self.files, az, &az.join(FORKS).join(entry))?;
        }
        links::make(self, name, &self.paths(entry))
    }

    /// The names in `<az>/forks`, for each reachable AZ.
    fn listings(self) -> Result<Vec<BTreeSet<String>>, OpenError> {
        let listing = |forks: PathBuf| or_no_entries(self.files.names(&forks)).map_err(io_at(&forks));
        self.in_reach().map(|az| listing(az.join(FORKS))).collect()
    }

    /// The names of the forks that have a directory in an AZ that is in reach.
    pub fn names(self) -> Result<BTreeSet<String>, OpenError> {
        Ok(forks_among(&self.listings()?))
    }

    /// Whether the fork `name` has forks of its own.
    pub(super) fn has_forks_below(self, name: &str) -> Result<bool, OpenError> {
        let azs = &self.paths(name);
        Ok(!self.existing(name)?.is_empty() && !ForkTree { azs, ..self }.names()?.is_empty())
    }

    /// Whether the fork `name` has too few slots left to be read, although all disks are available.
    pub fn is_lost(self, name: &str) -> Result<bool, OpenError> {
        // Count a slot that is a symbolic link as present, because its files could be on a disk that is merely not
        // mounted.
        let may_be_left =
            |slot: &PathBuf| self.files.is_link(slot) || !matches!(identity::of_slot(self.files, slot), Ok(None));
        let left = self.existing(name)?.iter().flat_map(|az| slots_in(az)).filter(may_be_left).count();
        Ok(left < READ_QUORUM && self.az_away().is_none())
    }

    /// Creates the missing directories of the fork `name`, in each AZ whose disk is mounted.
    #[cfg(feature = "backup")]
    pub fn make_missing(self, name: &str) -> Result<(), OpenError> {
        for az in self.in_reach().filter(|az| has_slots(self.files, az)) {
            if !self.has(az, name)? {
                make_in(self.files, az, &az.join(FORKS).join(name))?;
            }
        }
        Ok(())
    }

    /// The identity of the fork `name` in each AZ that marks an earlier fork of that name as removed.
    fn marked(self, name: &str) -> Result<Vec<Uuid>, OpenError> {
        let mut found = Vec::new();
        for mark in self.existing(&format!("{REMOVED}{name}"))? {
            found.extend(identity::of_fork(self.files, &[mark.with_file_name(name)])?.map(|fork| fork.log));
        }
        Ok(found)
    }

    /// Finds a leftover directory of an earlier fork named `name`. Such a directory remains in an AZ that was
    /// unavailable when the fork `id` was made under the same name.
    pub fn superseded_by(self, name: &str, id: Uuid) -> Result<Option<PathBuf>, OpenError> {
        let mut earlier = Vec::new();
        if self.marked(name)?.contains(&id) {
            for own in self.existing(name)? {
                earlier.extend(identity::has_only_other_forks(self.files, &own, id)?.then_some(own));
            }
        }
        Ok(earlier.pop().filter(|_| earlier.is_empty()))
    }

    /// The forks that were made while an AZ was away, and that the two marked AZs agree on, with their names. A fork
    /// whose reset is unfinished is left out, because two AZs may still hold the old one.
    pub(super) fn made_without_an_az(self) -> Result<Vec<(String, Uuid)>, OpenError> {
        let listings = self.listings()?;
        let mut found = Vec::new();
        for name in forks_among(&listings) {
            let has = |prefix: &str| listings.iter().any(|entries| entries.contains(&format!("{prefix}{name}")));
            if has(REMOVED) && !has(NEW) && !has(OLD) {
                let marked = self.marked(&name)?;
                let agreed = marked.iter().find(|id| marked.iter().filter(|other| other == id).count() >= 2);
                found.extend(agreed.map(|id| (name, *id)));
            }
        }
        Ok(found)
    }

    /// The forks that were removed while an AZ was unavailable, and whose removal is therefore unfinished.
    pub(super) fn partly_removed(self) -> Result<BTreeSet<String>, OpenError> {
        let listings = self.listings()?;
        let forks = forks_among(&listings);
        let marked = listings.iter().flatten().filter_map(|entry| entry.strip_prefix(REMOVED));
        Ok(marked.filter(|name| is_fork_name(name) && !forks.contains(*name)).map(String::from).collect())
    }
}

fn name_not_kept(path: &Path) -> OpenError {
    OpenError::Placement(format!(
        "{}: this file system ignores case or trailing dots, and takes that name for another one; choose a fork name \
         that differs in more than these, or a file system that tells them apart",
        path.display()
    ))
}

/// Whether some file systems treat two different fork names as equal. Names are ASCII, so Unicode normalization is
/// irrelevant.
pub(crate) fn may_be_confused(one: &str, other: &str) -> bool {
    one != other && one.trim_end_matches('.').eq_ignore_ascii_case(other.trim_end_matches('.'))
}

/// Durably creates `own`, a fork's directory in one AZ of its parent. The directory may exist already, but only under
/// exactly that name.
pub(super) fn make_in(files: &dyn ForkFiles, az: &Path, own: &Path) -> Result<(), OpenError> {
    let forks = az.join(FORKS);
    let make = |directory: &Path, above: &Path| match files.make_dir(directory, above) {
        Err(e) if e.kind() == io::ErrorKind::AlreadyExists => Ok(false),
        Err(e) => Err(io_at(directory)(e)),
        Ok(()) => Ok(true),
    };
    make(&forks, az)?;
    files.sync_dir(az).map_err(io_at(az))?;
    let is_new = make(own, &forks)?;
    let name = own.file_name().unwrap_or_default().to_string_lossy();
    if !files.lists(&forks, &name).map_err(io_at(&forks))? {
        if is_new {
            files.remove_dir(own).map_err(io_at(own))?;
        }
        return Err(name_not_kept(own));
    }
    seeded_bug!(ForkUnsynced: return Ok(()));
    files.sync_dir(&forks).map_err(io_at(&forks))
}

/// Whether a directory has a slot, which shows that it is an AZ whose disk is mounted.
pub(super) fn has_slots(files: &dyn ForkFiles, az: &Path) -> bool {
    slots_in(az).iter().any(|slot| files.exists(slot))
}

/// The names in an AZ's directory of forks, which may be missing.
pub(super) fn or_no_entries(listed: io::Result<Vec<String>>) -> io::Result<BTreeSet<String>> {
    match listed {
        Err(e) if matches!(e.kind(), io::ErrorKind::NotFound | io::ErrorKind::NotADirectory) => Ok(BTreeSet::new()),
        listed => listed.map(BTreeSet::from_iter),
    }
}

/// Returns the names of the forks, given a listing of `forks` in each AZ. A directory does not count if its fork was
/// removed while that AZ was unavailable.
pub(super) fn forks_among(listings: &[BTreeSet<String>]) -> BTreeSet<String> {
    let is_removed = |name: &String| {
        let mark = format!("{REMOVED}{name}");
        let marked: Vec<_> = listings.iter().filter(|entries| entries.contains(&mark)).collect();
        // A `.removed-` file marks a fork as removed, but the name may have a newer fork by now.
        // At most one AZ can be unavailable during a removal. So trust
        // the file only if the fork's directory remains in just one AZ.
        let is_in_one_az = listings.iter().filter(|entries| entries.contains(name)).count() == 1;
        seeded_bug!(MarkTrusted: is_in_one_az = true);
        is_in_one_az && !marked.is_empty() && marked.iter().all(|entries| !entries.contains(name))
    };
    listings.iter().flatten().filter(|name| is_fork_name(name) && !is_removed(name)).cloned().collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_directory_is_a_fork_unless_only_its_az_has_missed_the_removal() {
        for (azs, is_fork) in [
            (["a", "a", "a"], true),
            (["", "", "a"], true),
            ([".removed-a", ".removed-a", "a"], false),
            (["", ".removed-a", "a"], false),
            ([".removed-b", ".removed-b", "a"], true),
            ([".removed-a a", ".removed-a", "a"], true),
            ([".removed-a", "a", "a"], true),
        ] {
            let listings = azs.map(|az| az.split_whitespace().map(String::from).collect());
            assert_eq!(forks_among(&listings).len(), usize::from(is_fork), "{azs:?}");
        }
    }

    #[test]
    fn names_may_be_confused_by_case_and_trailing_dots() {
        for (other, expected) in [("a.b", false), ("A.b", true), ("a.b..", true), ("ab", false), ("a..b", false)] {
            assert_eq!(may_be_confused("a.b", other), expected, "{other}");
        }
    }
}
