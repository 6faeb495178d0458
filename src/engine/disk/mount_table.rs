//! The mount points that `/etc/fstab` and systemd's units name, and whether their disks are mounted.

use crate::engine::disk::mount::is_mount_point;
use crate::os;
use rustix::fs::{Mode, OFlags};
use std::fs::{self, File};
use std::io::Read;
use std::path::{Path, PathBuf};

/// The maximum number of bytes read from fstab or a unit file.
const FILE_MAX: u64 = 1 << 20;

/// A directory at which a disk should be mounted.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct MountPoint {
    pub path: PathBuf,
    /// The fstab or unit file that lists the mount point.
    pub named_in: PathBuf,
}

/// The mount points of the system at `root`. A file that is missing or cannot be read names none.
pub(crate) fn named(root: &Path) -> Vec<MountPoint> {
    let entries = |directory: &Path| fs::read_dir(directory).into_iter().flatten().flatten().map(|entry| entry.path());
    let is = |path: &Path, kinds: [&str; 2]| path.extension().is_some_and(|kind| kinds.iter().any(|k| kind == *k));
    let units = os::file_system::MOUNT_UNITS.iter().flat_map(|directory| entries(&root.join(directory)));
    let units =
        units.flat_map(|path| if is(&path, ["wants", "requires"]) { entries(&path).collect() } else { vec![path] });
    let fstab = root.join("etc/fstab");
    let mut all: Vec<_> = in_fstab(&read(&fstab)).map(|path| MountPoint { path, named_in: fstab.clone() }).collect();
    for unit in units.filter(|unit| is(unit, ["mount", "automount"])) {
        all.extend(in_unit(&read(&unit)).map(|path| MountPoint { path, named_in: unit }));
    }
    all
}

fn read(path: &Path) -> Vec<u8> {
    let mut bytes = Vec::new();
    File::open(path).and_then(|file| file.take(FILE_MAX).read_to_end(&mut bytes)).map(|_| bytes).unwrap_or_default()
}

/// The mount points in an fstab. Swap and tmpfs are skipped, because an unmounted tmpfs cannot hide a volume.
fn in_fstab(text: &[u8]) -> impl Iterator<Item = PathBuf> {
    text.split(|byte| *byte == b'\n').filter_map(|line| {
        let mut fields = line.split(u8::is_ascii_whitespace).filter(|field| !field.is_empty());
        let is_comment = fields.next()?.starts_with(b"#");
        if is_comment {
            return None;
        }
        let path = fields.next().filter(|path| path.starts_with(b"/"))?;
        match fields.next() {
            Some(b"swap" | b"tmpfs") => None,
            _ => Some(os::mounts::unescape(path)),
        }
    })
}

/// Extracts the mount point from the text of a systemd mount unit. A tmpfs is skipped, because container images enable
/// such a unit for `/tmp` although they run without systemd.
fn in_unit(text: &[u8]) -> Option<PathBuf> {
    let text = String::from_utf8_lossy(text);
    let value = |key: &str| {
        let mut settings = text.lines().filter_map(|line| line.split_once('='));
        settings.rfind(|(name, _)| name.trim() == key).map(|(_, value)| value.trim())
    };
    value("Where").filter(|path| path.starts_with('/') && value("Type") != Some("tmpfs")).map(PathBuf::from)
}

/// Resolves symbolic links in the part of `path` that exists.
pub(crate) fn resolved(path: &Path) -> PathBuf {
    let real = |above: &Path| Some(fs::canonicalize(above).ok()?.join(path.strip_prefix(above).ok()?));
    path.ancestors().find_map(real).unwrap_or_else(|| path.into())
}

/// The mount point whose disk should hold `path`, if that disk is not mounted.
pub(crate) fn unmounted<'a>(path: &Path, named: &'a [MountPoint]) -> Option<&'a MountPoint> {
    // Opening the path also mounts a disk that is mounted on demand.
    let open =
        |path: &Path| rustix::fs::open(path, os::file::TO_INSPECT | OFlags::DIRECTORY | OFlags::CLOEXEC, Mode::empty());
    let is_mounted = |path: &Path| open(path).is_ok_and(is_mount_point);
    nearest(&resolved(path), named, is_mounted).or_else(|| nearest(path, named, is_mounted))
}

/// The nearest listed mount point above `path` that is not mounted. The search stops at the first mounted disk.
fn nearest<'a>(path: &Path, named: &'a [MountPoint], is_mounted: impl Fn(&Path) -> bool) -> Option<&'a MountPoint> {
    // Stop at a `..` component, because the path `a/../b` does not lie below `a`.
    let above = path.ancestors().take_while(|above| above.file_name().is_some() && !is_mounted(above));
    above.filter_map(|above| named.iter().find(|point| point.path == above)).next()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn fstab_and_units_are_read() {
        let root = tempfile::tempdir().unwrap();
        let fstab = "# /dev/a /comment ext4\n/dev/b / ext4 defaults 0 1\n\n  UUID=1\t/disk\\040a/ xfs nofail\r\n\
                     /swapfile none swap sw\n/dev/c /s swap sw\n/dev/d /b\\9 ext4 noauto\ntmpfs /tmp tmpfs\nnonsense";
        let files = [
            ("etc/fstab", fstab),
            ("etc/systemd/system/c.mount", "[Mount]\nWhat=/dev/c\n#Where=/no\n Where = /c d\n"),
            ("etc/systemd/system/local-fs.target.wants/e.automount", "[Automount]\nWhere=/e"),
            ("etc/systemd/system/masked.mount", ""),
            ("etc/systemd/system/other.service", "Where=/no"),
            ("etc/systemd/system/tmp.mount", "[Mount]\nWhere=/tmp\nType=tmpfs"),
            ("usr/lib/systemd/system/offered.mount", "[Mount]\nWhere=/offered"),
        ];
        assert_eq!(named(root.path()), []);
        for (name, text) in files {
            fs::create_dir_all(root.path().join(name).parent().unwrap()).unwrap();
            fs::write(root.path().join(name), text).unwrap();
        }
        let mut found: Vec<PathBuf> = named(root.path()).into_iter().map(|point| point.path).collect();
        found.sort();
        let mut expected = vec!["/", "/b\\9", "/c d", "/disk a", "/e"];
        expected.retain(|path| !cfg!(quorate_posix) || !["/c d", "/e"].contains(path));
        assert_eq!(found, expected.into_iter().map(PathBuf::from).collect::<Vec<_>>());
    }

    #[test]
    fn the_nearest_mount_point_above_a_path_counts() {
        let named = ["/", "/a", "/a/b", "/m", "/m/n"].map(|path| MountPoint { path: path.into(), named_in: "".into() });
        let is_mounted = |path: &Path| ["/m", "/a/other"].map(Path::new).contains(&path);
        let table = [
            ("/x/store", None),
            ("/a", Some("/a")),
            ("/ab", None),
            ("/a/x/store", Some("/a")),
            ("/a/b/store", Some("/a/b")),
            ("/a/other/store", None),
            ("/a/../x", None),
            ("/m/store", None),
            ("/m/n/store", Some("/m/n")),
        ];
        for (path, expected) in table {
            let found = nearest(Path::new(path), &named, is_mounted).map(|point| point.path.as_path());
            assert_eq!(found, expected.map(Path::new), "{path}");
        }
    }

    #[test]
    fn a_link_does_not_hide_a_mount_point() {
        let temp = tempfile::tempdir().unwrap();
        let disk = resolved(&temp.path().join("disk"));
        fs::create_dir(&disk).unwrap();
        std::os::unix::fs::symlink(&disk, temp.path().join("link")).unwrap();
        let named = [disk, "/proc".into()].map(|path| MountPoint { path, named_in: "".into() });
        assert_eq!(unmounted(&temp.path().join("link/store"), &named), Some(&named[0]));
        assert_eq!(unmounted(Path::new("/proc/store"), &named), None);
    }
}
