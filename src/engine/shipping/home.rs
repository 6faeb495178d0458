//! Finds out where a volume lives, and whether it is a copy of a backup's owner or that owner after a move.

use crate::base::lsn::{Slot, format};
use crate::base::printable::{PrintablePath, printable};
use crate::engine::remote::home::Home;
use crate::engine::slot::placement::{each_az, slot_path};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

impl Home {
    /// The home of the volume with these AZs. It is unknown for a temporary volume, which has none.
    pub fn of(paths: &[PathBuf; 3]) -> Home {
        if paths[0].as_os_str().is_empty() {
            return Home::default();
        }
        let host = rustix::system::uname().nodename().to_bytes().to_vec();
        Home {
            host,
            paths: paths.clone(),
            inodes: in_first_slots(paths, identify).map(|found| found.map_or(0, |found| found.1)),
        }
    }

    /// Whether a volume that lives here is a copy of the one that lived at `recorded`.
    pub fn is_copy_of(&self, recorded: &Home) -> bool {
        self != recorded && is_copy(self, recorded, self.is_beside(recorded))
    }

    /// Whether the volume that lived at `recorded` is still on this machine, in other directories than these. It is
    /// also found if it was renamed within its parent directory.
    pub fn is_beside(&self, recorded: &Home) -> bool {
        if self.host.is_empty() || self.host != recorded.host {
            return false;
        }
        let inodes = recorded.inodes;
        let find = move |slot: &Path| {
            let is_recorded = |found: &(u64, u64)| inodes.contains(&found.1);
            identify(slot)
                .filter(is_recorded)
                .or_else(|| renamed(slot)?.filter_map(|it| identify(&it)).find(is_recorded))
        };
        let own = in_first_slots(&self.paths, identify);
        let there = Vec::from_iter(in_first_slots(&recorded.paths, find).into_iter().flatten());
        there.len() >= 2 && there.iter().all(|found| !own.contains(&Some(*found)))
    }

    /// The host and the directories, for messages.
    pub fn name(&self) -> String {
        let single = self.paths[0].parent().filter(|_| self.paths[0].ends_with("az-0"));
        let paths = single.map_or_else(|| self.paths.iter().map(PathBuf::as_path).collect(), |path| vec![path]);
        let paths = Vec::from_iter(paths.iter().map(|path| path.printable().to_string()));
        format!("{}:{}", printable(String::from_utf8_lossy(&self.host)), paths.join(","))
    }
}

/// Calls `inspect` with the directory of each AZ's first slot. `None` for a disk that does not answer.
fn in_first_slots(
    paths: &[PathBuf; 3],
    inspect: impl Fn(&Path) -> Option<(u64, u64)> + Send + Sync + 'static,
) -> [Option<(u64, u64)>; 3] {
    let slots = [0, 2, 4].map(|slot| slot_path(paths, Slot(slot)));
    each_az(slots.each_ref().map(Some), inspect).0.map(Option::flatten)
}

/// The device and the inode hash of a directory.
fn identify(directory: &Path) -> Option<(u64, u64)> {
    let meta = directory.metadata().ok()?;
    let birth = meta.created().map_or(0, crate::base::time::micros_of);
    Some((meta.dev(), (meta.ino().rotate_left(32) ^ birth) % (format::NUMBER_LIMIT - 1) + 1))
}

/// The paths that a slot may have if the volume's directory was renamed within its parent.
fn renamed(slot: &Path) -> Option<impl Iterator<Item = PathBuf>> {
    const NEIGHBORS_MAX: usize = 10_000;
    let az = slot.parent()?;
    let volume = if ["az-0", "az-1", "az-2"].iter().any(|name| az.ends_with(name)) { az.parent()? } else { az };
    let below = slot.strip_prefix(volume).ok()?;
    Some(volume.parent()?.read_dir().ok()?.flatten().take(NEIGHBORS_MAX).map(move |entry| entry.path().join(below)))
}

/// Other directories on the same machine count as a move once the original is gone. From another machine the original
/// cannot be seen, so there only the same disks count as a move.
fn is_copy(own: &Home, recorded: &Home, is_original_beside: bool) -> bool {
    let has_same_disks = own.inodes.iter().any(|inode| *inode != 0 && recorded.inodes.contains(inode));
    let are_known = !own.host.is_empty() && !recorded.host.is_empty();
    is_original_beside || are_known && own.host != recorded.host && !has_same_disks
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_move_is_told_from_a_copy() {
        let home = |host: &str, inodes| Home { host: host.into(), paths: ["a", "b", "c"].map(Into::into), inodes };
        let recorded = home("here", [1, 2, 0]);
        for (story, own, is_original_beside, expected) in [
            ("cp", home("here", [4, 5, 6]), true, true),
            ("a mounted snapshot", home("here", [1, 2, 3]), true, true),
            ("mv to another file system", home("here", [4, 5, 6]), false, false),
            ("rsync to another machine", home("there", [4, 5, 0]), false, true),
            ("a new host name and a new disk", home("there", [4, 2, 6]), false, false),
            ("a temporary volume", Home::default(), false, false),
        ] {
            assert_eq!(is_copy(&own, &recorded, is_original_beside), expected, "{story}");
            assert!(!is_copy(&own, &Home::default(), false), "{story}");
            let mut bytes = Vec::new();
            own.encode(&mut bytes);
            assert_eq!(Home::decode(&mut &bytes[..]), Some(own));
            assert_eq!(Home::decode(&mut &bytes[..bytes.len() - 1]), None);
        }
    }
}
