//! The directories of a round, and the harm that the test does to them. Nothing outside of them is touched.

use crate::cli_error::{CliError, at_path};
use crate::dev::random::Xorshift;
use crate::dev::temporary_directories::remove_tree;
use crate::input::volume_path::VolumePath;
use quorate::Placement;
use rustix::io::Errno;
use rustix::mount::{MountFlags, MountPropagationFlags, UnmountFlags};
use std::ffi::CString;
use std::fs::{self, File};
use std::io::{self, ErrorKind, Write};
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};

/// The size of a small disk while it is not full. It takes memory only for what is written. A history window keeps all log of
/// a round, and a slow round writes half a gigabyte to each of the disk's two slots.
const SMALL_DISK_BYTES: u64 = 4 << 30;
const FILLER: &str = "filler";

/// Gives this process mounts of its own, which end with it and which no other program sees. Call it before any thread
/// starts. An account that is not root needs user namespaces for it.
#[allow(unsafe_code, reason = "rustix has no safe `unshare`")]
pub fn own_mounts() -> io::Result<()> {
    let user = rustix::process::geteuid();
    let group = rustix::process::getegid();
    let flags = if user.is_root() { libc::CLONE_NEWNS } else { libc::CLONE_NEWNS | libc::CLONE_NEWUSER };
    // SAFETY: these flags change neither the memory nor the file descriptors of the process.
    if unsafe { libc::unshare(flags) } != 0 {
        return Err(io::Error::last_os_error());
    }
    if !user.is_root() {
        fs::write("/proc/self/setgroups", "deny")?;
        fs::write("/proc/self/uid_map", format!("{0} {0} 1", user.as_raw()))?;
        fs::write("/proc/self/gid_map", format!("{0} {0} 1", group.as_raw()))?;
    }
    Ok(rustix::mount::mount_change("/", MountPropagationFlags::PRIVATE | MountPropagationFlags::REC)?)
}

/// The places of two volumes, of which one is written and one may be its standby, and of a bucket.
pub struct TestDirectories {
    /// The round's directory on each of the three disks. The first one also has logs, keys and copies.
    roots: [PathBuf; 3],
    mounts: Vec<PathBuf>,
}

impl TestDirectories {
    pub fn make(roots: [PathBuf; 3], small_disks: bool) -> Result<TestDirectories, CliError> {
        let mut directories = TestDirectories { roots, mounts: Vec::new() };
        let disks: Vec<PathBuf> = (0..6).map(|n| directories.disk(n / 3, n % 3)).collect();
        for disk in disks.iter().chain([&directories.bucket_disk()]) {
            fs::create_dir_all(disk).map_err(at_path(disk))?;
            if small_disks {
                let size = size_option(SMALL_DISK_BYTES);
                let mounted = rustix::mount::mount("tmpfs", disk, "tmpfs", MountFlags::empty(), size.as_c_str());
                mounted.map_err(io::Error::from).map_err(at_path(disk))?;
                directories.mounts.push(disk.clone());
            }
            // An empty file system would count as a new disk, and a directory that is away would be made again on it.
            File::create(disk.join("label")).map_err(at_path(disk))?;
        }
        for az in disks.iter().map(|disk| disk.join("volume")) {
            fs::create_dir(&az).map_err(at_path(&az))?;
        }
        Ok(directories)
    }

    pub fn disk(&self, site: usize, az: usize) -> PathBuf {
        self.roots[az].join(format!("site-{site}-disk-{az}"))
    }

    pub fn az(&self, site: usize, az: usize) -> PathBuf {
        self.disk(site, az).join("volume")
    }

    pub fn volume(&self, site: usize) -> VolumePath {
        VolumePath(Placement::new([0, 1, 2].map(|az| self.az(site, az))))
    }

    pub fn bucket_disk(&self) -> PathBuf {
        self.file("bucket-disk")
    }

    pub fn bucket(&self) -> PathBuf {
        self.bucket_disk().join("bucket")
    }

    pub fn file(&self, name: &str) -> PathBuf {
        self.roots[0].join(name)
    }

    pub fn remove(self) -> Result<(), CliError> {
        for mount in &self.mounts {
            rustix::mount::unmount(mount, UnmountFlags::DETACH).map_err(io::Error::from).map_err(at_path(mount))?;
        }
        self.roots.iter().try_for_each(|root| remove_tree(root))
    }
}

fn size_option(bytes: u64) -> CString {
    // Digits are no zero bytes.
    CString::new(format!("size={bytes}")).unwrap_or_default()
}

fn resize(disk: &Path, bytes: u64) -> Result<(), Errno> {
    rustix::mount::mount_remount(disk, MountFlags::empty(), size_option(bytes))
}

/// Leaves a small disk without a free byte. It shrinks the disk first, so that little memory is needed.
pub fn fill(disk: &Path) -> Result<(), CliError> {
    let fill = || {
        for spare in (20..30).map(|bits| 1 << bits) {
            let stat = rustix::fs::statvfs(disk)?;
            match resize(disk, (stat.f_blocks - stat.f_bfree) * stat.f_frsize + spare) {
                // More was written meanwhile.
                Err(Errno::INVAL) => (),
                resized => {
                    resized?;
                    break;
                }
            }
        }
        let mut filler = File::create(disk.join(FILLER))?;
        // The disk's size bounds the loop.
        loop {
            match filler.write_all(&[1; 1 << 16]) {
                Err(e) if e.kind() == ErrorKind::StorageFull => return Ok(()),
                written => written?,
            }
        }
    };
    fill().map_err(at_path(disk))
}

pub fn remove_filler(disk: &Path) -> Result<(), CliError> {
    let resized = resize(disk, SMALL_DISK_BYTES).map_err(io::Error::from);
    resized.and_then(|()| fs::remove_file(disk.join(FILLER))).map_err(at_path(disk))
}

/// A directory that is not in its place.
pub struct AwayDirectory {
    pub place: PathBuf,
    hidden: PathBuf,
}

impl AwayDirectory {
    /// Moves a directory into `disk`, under a name that no volume knows.
    pub fn take(place: PathBuf, disk: &Path) -> Result<AwayDirectory, CliError> {
        let hidden = disk.join("away");
        fs::rename(&place, &hidden).map_err(at_path(&place))?;
        Ok(AwayDirectory { place, hidden })
    }

    pub fn put_back(self) -> Result<(), CliError> {
        fs::rename(&self.hidden, &self.place).map_err(at_path(&self.place))
    }

    /// Puts an empty directory in its place, as a new disk would be.
    pub fn replace(self) -> Result<(), CliError> {
        fs::create_dir(&self.place).map_err(at_path(&self.place))?;
        remove_tree(&self.hidden)
    }
}

/// Overwrites the oldest block of each of a slot's segments and files of fragments.
pub fn damage(slot: &Path, random: &mut Xorshift) -> Result<(), CliError> {
    let mut damage = || {
        for entry in fs::read_dir(slot)? {
            let entry = entry?;
            if ["seg-", "cold-"].iter().any(|kind| entry.file_name().to_string_lossy().starts_with(kind)) {
                let file = File::options().write(true).open(entry.path())?;
                match rustix::fs::seek(&file, rustix::fs::SeekFrom::Data(0)) {
                    Err(Errno::NXIO) => (),
                    first => file.write_all_at(&random.bytes(4096), first?).and_then(|()| file.sync_data())?,
                }
            }
        }
        Ok(())
    };
    damage().map_err(at_path(slot))
}

/// Leaves files in each directory of a bucket, as tools and people do. Their names sort before, between and behind its own.
pub fn litter(directory: &Path, depth: usize) -> io::Result<()> {
    for entry in fs::read_dir(directory)?.filter(|_| depth > 0) {
        let entry = entry?;
        if entry.file_type()?.is_dir() {
            match litter(&entry.path(), depth - 1) {
                // The backup has pruned it meanwhile.
                Err(e) if e.kind() == ErrorKind::NotFound => (),
                littered => littered?,
            }
        }
    }
    let mut names =
        (0..12).flat_map(|n| [format!("{n:02}.tmp"), format!("ffffffffff{n} (copy)"), format!("notes-{n}")]);
    names.try_for_each(|name| fs::write(directory.join(name), "not quorate's"))
}
