//! Where the owner of a backup lives. A copy of a volume has the same bytes as the volume, so only the machine and the
//! directories tell the two apart.

use crate::engine::remote::objects::take_numbers;
use std::ffi::OsStr;
use std::os::unix::ffi::OsStrExt;
use std::path::PathBuf;
#[cfg(feature = "backup")]
use {
    crate::base::lsn::{Slot, format},
    crate::base::printable::{PrintablePath, printable},
    crate::engine::remote::objects::put_numbers,
    crate::engine::slot::placement::{each_az, slot_path},
    std::os::unix::fs::MetadataExt,
};

/// The machine and the AZs of a volume. The default value means that they are unknown.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Home {
    host: Vec<u8>,
    paths: [PathBuf; 3],
    /// For each AZ, a hash of the inode number and the birth time of its first slot's directory. It survives renames
    /// and remounts, but a copy has another one. 0 if the directory was missing.
    inodes: [u64; 3],
}

impl Home {
    pub fn decode(rest: &mut &[u8]) -> Option<Home> {
        let inodes = take_numbers(rest)?;
        let [host, a, b, c] = take_numbers(rest)?.map(|len| rest.split_off(..usize::try_from(len).ok()?));
        let paths = [a?, b?, c?].map(|path| OsStr::from_bytes(path).into());
        Some(Home { host: host?.to_vec(), paths, inodes })
    }
}

#[cfg(feature = "backup")]
impl Home {
    pub fn encode(&self, out: &mut Vec<u8>) {
        let [a, b, c] = self.paths.each_ref().map(|path| path.as_os_str().as_bytes());
        let texts = [&self.host[..], a, b, c];
        put_numbers(out, &self.inodes);
        put_numbers(out, &texts.map(|text| text.len() as u64));
        out.extend(texts.concat());
    }

    /// The home of the volume with these AZs. It is unknown for a temporary volume, which has none.
    pub fn of(paths: &[PathBuf; 3]) -> Home {
        if paths[0].as_os_str().is_empty() {
            return Home::default();
        }
        let host = rustix::system::uname().nodename().to_bytes().to_vec();
        Home { host, paths: paths.clone(), inodes: inspect(paths).map(|found| found.1) }
    }

    /// Whether a volume that lives here is a copy of the one that lived at `recorded`.
    pub fn is_copy_of(&self, recorded: &Home) -> bool {
        self != recorded && is_copy(self, recorded, self.is_beside(recorded))
    }

    /// Whether the volume that lived at `recorded` is still there, on this machine and in other directories than these.
    pub fn is_beside(&self, recorded: &Home) -> bool {
        if self.host.is_empty() || self.host != recorded.host {
            return false;
        }
        let own = inspect(&self.paths);
        let there = inspect(&recorded.paths);
        let remain = || (0..3).filter(|az| there[*az].1 != 0 && there[*az].1 == recorded.inodes[*az]);
        remain().count() >= 2 && remain().all(|az| !own.contains(&there[az]))
    }

    /// The host and the directories, for messages.
    pub fn name(&self) -> String {
        let single = self.paths[0].parent().filter(|_| self.paths[0].ends_with("az-0"));
        let paths = single.map_or_else(|| self.paths.iter().map(PathBuf::as_path).collect(), |path| vec![path]);
        let paths = Vec::from_iter(paths.iter().map(|path| path.printable().to_string()));
        format!("{}:{}", printable(String::from_utf8_lossy(&self.host)), paths.join(","))
    }
}

/// The device and the inode hash of each AZ's first slot. Both are 0 if it is missing or does not answer.
#[cfg(feature = "backup")]
fn inspect(paths: &[PathBuf; 3]) -> [(u64, u64); 3] {
    let slots = [0, 2, 4].map(|slot| slot_path(paths, Slot(slot)));
    let (found, _) = each_az(slots.each_ref().map(Some), |slot| {
        let meta = slot.metadata().ok()?;
        let birth = meta.created().map_or(0, crate::base::time::micros_of);
        Some((meta.dev(), (meta.ino().rotate_left(32) ^ birth) % (format::NUMBER_LIMIT - 1) + 1))
    });
    found.map(|found| found.flatten().unwrap_or_default())
}

/// Other directories on the same machine count as a move once the original is gone. From another machine the original
/// cannot be seen, so there only the same disks count as a move.
#[cfg(feature = "backup")]
fn is_copy(own: &Home, recorded: &Home, is_original_beside: bool) -> bool {
    let has_same_disks = own.inodes.iter().any(|inode| *inode != 0 && recorded.inodes.contains(inode));
    let are_known = !own.host.is_empty() && !recorded.host.is_empty();
    is_original_beside || are_known && own.host != recorded.host && !has_same_disks
}

#[cfg(all(test, feature = "backup"))]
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
