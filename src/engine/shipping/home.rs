//! Finds out where a volume lives, and whether it is the owner of a backup or a copy of it. A move to another file system
//! makes a copy too, and differs only in that the original is gone.

use crate::base::clock;
use crate::base::lsn::{Slot, format};
use crate::base::printable::{PrintablePath, printable};
use crate::config::placement::AzPaths;
use crate::engine::remote::home::Home;
use crate::engine::slot::placement::{each_az, in_time};
use crate::engine::slot::side::dir::{HAS_BIRTH_TIME, identity};
use crate::engine::slot::side::stored_backup;
use std::io::ErrorKind;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::time::Duration;

/// The longest search for a renamed volume. After it, the volume counts as present.
const SEARCH_MAX: Duration = Duration::from_secs(120);
/// How long one call of the search may keep the disk's thread, whose callers take a longer call for a hung disk.
const SEARCH_STEP: Duration = Duration::from_millis(100);

/// The relation of a volume to the owner of a backup that has the same identity.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Kinship {
    Itself,
    /// The owner after a reboot, or else a copy that looks the same. Only the bucket can tell which.
    ItselfOrTwin,
    /// A copy whose original has left its place. If [`Home::is_gone`] too, then it counts as `ItselfOrTwin`.
    MovedOrCopy,
    Copy,
}

impl Home {
    /// The home of the volume with these AZs. It is unknown for a temporary volume, which has none.
    pub fn of(paths: &AzPaths) -> Home {
        if paths[0].as_os_str().is_empty() {
            return Home::default();
        }
        let host = rustix::system::uname().nodename().to_bytes().to_vec();
        let boot = crate::os::process::boot();
        let boot = crc32fast::hash(if boot.is_empty() { &host } else { boot.as_bytes() }).into();
        let found = first_slots(paths);
        let (devices, inodes) = (found.map(|found| found.0), found.map(|found| found.1));
        let noted = stored_backup::read_note(paths).map(|note| note.token);
        let token = noted.into_iter().chain(inodes).find(|token| *token != 0).unwrap_or(0);
        Home { host, paths: paths.clone(), inodes, devices, boot, token }
    }

    /// The relation of the volume that lives here to the one that lived at `recorded`.
    pub fn kinship(&self, recorded: &Home) -> Kinship {
        match kinship(self, recorded) {
            Kinship::ItselfOrTwin if self.is_beside(recorded) => Kinship::Copy,
            Kinship::Copy if self.host == recorded.host && recorded.is_vacated() => Kinship::MovedOrCopy,
            kinship => kinship,
        }
    }

    /// Whether the volume that lives here is a copy of the one that lived at `recorded`. It may search whole file systems.
    pub fn is_copy_of(&self, recorded: &Home) -> bool {
        let kinship = self.kinship(recorded);
        kinship == Kinship::Copy || kinship == Kinship::MovedOrCopy && !recorded.is_gone()
    }

    /// Whether the volume that has vacated this home was deleted, and not renamed. A rename stays within one file system,
    /// and nothing but a search of all its directories can tell. False if that search does not finish.
    pub fn is_gone(&self) -> bool {
        let (slots, deadline) = (first_slot_paths(&self.paths), clock::now() + SEARCH_MAX);
        let first_of_device = |az: &usize| self.inodes[*az] != 0 && !self.devices[..*az].contains(&self.devices[*az]);
        (0..3).filter(first_of_device).all(|az| {
            let mut pending = Vec::from_iter(slots[az].ancestors().map(PathBuf::from));
            pending.reverse();
            let mut search =
                SlotSearch { device: self.devices[az], inodes: self.inodes, former: slots[az].clone(), pending };
            while !search.pending.is_empty() {
                match in_time(&slots[az], move |_| Ok(search.step())) {
                    Ok(Some(rest)) if clock::now() < deadline => search = rest,
                    _ => return false,
                }
            }
            true
        })
    }

    /// Whether the volume has left this home, which is on this machine. Each of its file systems must still be mounted
    /// above its directory, because a volume on an unmounted disk looks gone too. A disk that does not answer shows nothing.
    fn is_vacated(&self) -> bool {
        let (slots, recorded) = (first_slot_paths(&self.paths), self.clone());
        let known = [0, 1, 2].map(|az| (self.inodes[az] != 0).then_some(&slots[az]));
        let has_left = move |slot: &Path| {
            let az = first_slot_paths(&recorded.paths).iter().position(|own| own == slot).unwrap_or_default();
            let wanted = (recorded.devices[az], recorded.inodes[az]);
            let mut is_mounted = false;
            for above in slot.ancestors() {
                match above.metadata() {
                    Err(e) if e.kind() != ErrorKind::NotFound => return false,
                    Ok(meta) if device(&meta) == wanted.0 && identity(&meta) == wanted.1 => return false,
                    found => is_mounted |= found.is_ok_and(|meta| device(&meta) == wanted.0),
                }
            }
            is_mounted
        };
        let answers = each_az(known, has_left).0;
        known != [None; 3] && answers == known.map(|slot| slot.map(|_| true)) && {
            let tenant = Home::of(&self.paths);
            tenant.inodes == [0; 3] || kinship(&tenant, self) == Kinship::Copy
        }
    }

    /// Whether the volume that lived at `recorded` is still there, on this machine and in other directories than these.
    pub fn is_beside(&self, recorded: &Home) -> bool {
        if self.host.is_empty() || self.host != recorded.host {
            return false;
        }
        let own = first_slots(&self.paths);
        let mut there = first_slots(&recorded.paths).to_vec();
        there.retain(|(_, inode)| *inode != 0 && recorded.inodes.contains(inode));
        there.len() >= 2 && there.iter().all(|found| !own.contains(found))
    }

    /// The host and the directories, for messages.
    pub fn name(&self) -> String {
        let single = self.paths[0].parent().filter(|_| self.paths[0].ends_with("az-0"));
        let paths = single.map_or_else(|| self.paths.iter().map(PathBuf::as_path).collect(), |path| vec![path]);
        let paths = Vec::from_iter(paths.iter().map(|path| path.printable().to_string()));
        format!("{}:{}", printable(String::from_utf8_lossy(&self.host)), paths.join(","))
    }
}

/// The device and the identity of each AZ's first slot. Zeros for one that is missing or does not answer.
fn first_slots(paths: &AzPaths) -> [(u64, u64); 3] {
    let found = each_az(first_slot_paths(paths).each_ref().map(Some), |slot| slot.metadata().ok()).0;
    found.map(|meta| meta.flatten().map_or((0, 0), |meta| (device(&meta), identity(&meta))))
}

/// A search of one file system for the directories of slots, nearest to their former place first.
struct SlotSearch {
    device: u64,
    inodes: [u64; 3],
    /// The directories above this path are pending from the start.
    former: PathBuf,
    pending: Vec<PathBuf>,
}

impl SlotSearch {
    /// Searches on for a while. `None` if a slot is found. A directory that this account cannot list is passed over.
    fn step(mut self) -> Option<SlotSearch> {
        let begun = clock::now();
        while clock::since(begun) < SEARCH_STEP
            && let Some(directory) = self.pending.pop()
        {
            let Some(meta) = directory.metadata().ok().filter(|meta| device(meta) == self.device) else { continue };
            if self.inodes.contains(&identity(&meta)) {
                return None;
            }
            let entries = directory.read_dir().into_iter().flatten().flatten();
            let inner = entries.filter(|entry| entry.file_type().is_ok_and(|kind| kind.is_dir()));
            self.pending.extend(inner.map(|entry| entry.path()).filter(|path| !self.former.starts_with(path)));
        }
        Some(self)
    }
}

fn first_slot_paths(paths: &AzPaths) -> [PathBuf; 3] {
    [0, 2, 4].map(|slot| paths.slot(Slot(slot)))
}

fn device(meta: &std::fs::Metadata) -> u64 {
    meta.dev() % format::NUMBER_LIMIT
}

fn kinship(own: &Home, recorded: &Home) -> Kinship {
    if own.host.is_empty() || recorded.host.is_empty() {
        return Kinship::Itself;
    }
    let shared = Vec::from_iter((0..3).filter(|az| own.inodes[*az] != 0 && own.inodes[*az] == recorded.inodes[*az]));
    let has_same_devices = shared.is_empty() || shared.iter().any(|az| own.devices[*az] == recorded.devices[*az]);
    // A file system without birth times, as in a sandbox, may number its inodes anew at each start.
    let has_only_its_place = own.inodes.iter().all(|inode| inode & HAS_BIRTH_TIME == 0)
        && (&own.host, &own.paths) == (&recorded.host, &recorded.paths);
    match !shared.is_empty() || own.token != 0 && own.token == recorded.token {
        true if own.boot == recorded.boot && has_same_devices => Kinship::Itself,
        false if !has_only_its_place => Kinship::Copy,
        _ => Kinship::ItselfOrTwin,
    }
}

#[cfg(test)]
mod tests {
    use super::Kinship::{Copy, Itself, ItselfOrTwin, MovedOrCopy};
    use super::*;

    #[test]
    fn a_copy_counts_as_moved_only_if_the_original_has_left_a_mounted_disk_of_this_machine() {
        let dir = tempfile::tempdir_in(env!("CARGO_MANIFEST_DIR")).unwrap();
        let make = |name: &str| {
            let paths = AzPaths::from_iter(["a", "b", "c"].map(|az| dir.path().join(name).join(az)));
            first_slot_paths(&paths).iter().for_each(|slot| std::fs::create_dir_all(slot).unwrap());
            Home::of(&paths)
        };
        let [recorded, own] = ["old", "new"].map(make);
        for az in recorded.paths.iter() {
            assert_eq!(own.kinship(&recorded), Copy, "{az:?} is still there");
            std::fs::remove_dir_all(az).unwrap();
        }
        let like = || recorded.clone();
        let [a, b, c] = recorded.devices;
        for (story, recorded, expected) in [
            ("a move", like(), MovedOrCopy),
            ("a move and a reboot", Home { boot: recorded.boot + 1, ..like() }, MovedOrCopy),
            ("an unmounted or renumbered disk", Home { devices: [a, b, c + 12345], ..like() }, Copy),
            ("another machine", Home { host: "there".into(), ..like() }, Copy),
        ] {
            assert_eq!(own.kinship(&recorded), expected, "{story}");
        }
    }

    #[test]
    fn only_evidence_makes_a_volume_the_owner() {
        let paths = AzPaths::from_iter(["a", "b", "c"].map(PathBuf::from));
        let recorded = Home { host: "here".into(), paths, inodes: [1, 3, 0], devices: [7, 8, 0], boot: 1, token: 1 };
        let like = || recorded.clone();
        let elsewhere = AzPaths::from_iter(["d", "e", "f"].map(PathBuf::from));
        for (story, own, expected) in [
            ("a rename, in another container", Home { host: "there".into(), paths: elsewhere, ..like() }, Itself),
            ("two new disks", Home { inodes: [5, 3, 9], devices: [1, 8, 1], token: 5, ..like() }, Itself),
            ("`quorate move`", Home { inodes: [5, 7, 9], devices: [1, 2, 3], ..like() }, Itself),
            ("a reboot, or a cloned machine", Home { boot: 2, ..like() }, ItselfOrTwin),
            ("a move and a reboot", Home { inodes: [5, 7, 9], boot: 2, ..like() }, ItselfOrTwin),
            ("renamed disks, or a mounted snapshot", Home { devices: [1, 2, 3], ..like() }, ItselfOrTwin),
            ("a copy in the original's place", Home { inodes: [5, 7, 0], token: 5, ..like() }, Copy),
            ("a sandbox", Home { inodes: [2, 4, 6], token: 2, ..like() }, ItselfOrTwin),
            ("a copy in a sandbox", Home { inodes: [2, 4, 6], token: 2, host: "there".into(), ..like() }, Copy),
            ("a temporary volume", Home::default(), Itself),
        ] {
            assert_eq!([&recorded, &Home::default()].map(|it| kinship(&own, it)), [expected, Itself], "{story}");
            let mut bytes = Vec::new();
            own.encode(&mut bytes);
            assert_eq!(Home::decode(&mut &bytes[..]), Some(own));
            assert_eq!(Home::decode(&mut &bytes[..bytes.len() - 1]), None);
        }
    }
}
