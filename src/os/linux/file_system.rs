//! The facts about a file system: its kind, its mount, how direct I/O works on it, and which disks it lies on.

use crate::os::Locality::{self, Local, Remote, Unsure, Volatile};
use crate::os::linux::block_devices::{self, StackEntry, entries, setting};
use crate::os::linux::is_lacking;
use crate::os::mounts;
use crate::os::posix;
use crate::os::record_lock::{self, RangeLock};
use crate::os::{BlockDevice, DirectIo, DirectoryPlace};
use rustix::fs::{AtFlags, Mode, OFlags, StatxAttributes, StatxFlags};
use rustix::io::Errno;
use rustix::ioctl::{Getter, Opcode, Updater, ioctl, opcode};
use std::collections::BTreeSet;
use std::fs;
use std::io;
use std::num::NonZeroU64;
use std::os::fd::AsFd;
use std::path::{Path, PathBuf};

/// The directories with systemd's units that the administrator has written or enabled. Those that a distribution only
/// offers do not count.
pub const MOUNT_UNITS: &[&str] = &["etc/systemd/system", "run/systemd/system", "run/systemd/generator"];

/// Magic numbers that `statfs` reports, with the names.
const FILE_SYSTEMS: [(u64, &str, Locality); 32] = [
    (0xEF53, "ext4", Local),
    (0x5846_5342, "xfs", Local),
    (0x9123_683E, "btrfs", Local),
    (0x2FC1_2FC1, "zfs", Local),
    (0xF2F5_2010, "f2fs", Local),
    (0xCA45_1A4E, "bcachefs", Local),
    (0x3153_464A, "jfs", Local),
    (0x3434, "nilfs2", Local),
    (0x0102_1994, "tmpfs", Volatile),
    (0x8584_58F6, "ramfs", Volatile),
    (0x6969, "nfs", Remote),
    (0x6573_5546, "fuse", Remote),
    (0x0102_1997, "9p", Remote),
    (0xFF53_4D42, "cifs", Remote),
    (0xFE53_4D42, "smb2", Remote),
    (0x00C3_6400, "ceph", Remote),
    (0x0116_1970, "gfs2", Remote),
    (0x7461_636F, "ocfs2", Remote),
    (0x0BD0_0BD0, "lustre", Remote),
    (0x4750_4653, "gpfs", Remote),
    (0x5346_414F, "afs", Remote),
    (0x794C_7630, "overlayfs", Unsure),
    (0x6B41_4653, "kafs", Unsure),
    (0x1983_0326, "beegfs", Unsure),
    (0xAAD7_AAEA, "panfs", Unsure),
    (0xBEEF_DEAD, "stornext", Unsure),
    (0xA501_FCF5, "vxfs", Unsure),
    (0x2003_0528, "orangefs", Unsure),
    (0x7375_7245, "coda", Unsure),
    (0x517B, "smb", Unsure),
    (0x786F_4256, "vboxsf", Unsure),
    (0xBACB_ACBC, "vmhgfs", Unsure),
];

/// The name of the file system that an open file or directory lies on; "other" for one that is not in the table.
pub fn name(at: impl AsFd) -> rustix::io::Result<&'static str> {
    let magic = rustix::fs::fstatfs(at)?.f_type as u64 & 0xFFFF_FFFF;
    Ok(FILE_SYSTEMS.iter().find(|(m, ..)| *m == magic).map_or("other", |(_, name, _)| *name))
}

/// The facts about a file system with a name that [`name`] returns.
pub fn locality(kind: &str) -> Locality {
    FILE_SYSTEMS.iter().find(|(_, name, _)| *name == kind).map_or(Unsure, |(.., locality)| *locality)
}

/// How direct I/O works on a file.
pub fn direct_io(file: impl AsFd) -> DirectIo {
    ask_direct_io(file, AtFlags::empty())
}

/// Whether a file that has a [`flush_device`] has lost direct I/O. Any thread may ask: ext4 answers from memory.
pub fn has_lost_direct_io(file: impl AsFd) -> bool {
    ask_direct_io(file, AtFlags::STATX_DONT_SYNC) == DirectIo::Cached
}

fn ask_direct_io(file: impl AsFd, flags: AtFlags) -> DirectIo {
    match rustix::fs::statx(file, "", AtFlags::EMPTY_PATH | flags, StatxFlags::DIOALIGN) {
        Ok(stat) if !StatxFlags::from_bits_retain(stat.stx_mask).contains(StatxFlags::DIOALIGN) => DirectIo::Unknown,
        Ok(stat) if stat.stx_dio_offset_align == 0 => DirectIo::Cached,
        Ok(stat) => DirectIo::Aligned(stat.stx_dio_offset_align),
        Err(_) => DirectIo::Unknown,
    }
}

/// How direct I/O works on new files of a directory. Asks a temporary file without a name, of which nothing is left.
pub fn direct_io_in(directory: &Path) -> io::Result<DirectIo> {
    let flags = OFlags::TMPFILE | OFlags::RDWR | OFlags::CLOEXEC;
    match rustix::fs::open(directory, flags, Mode::from(0o600)) {
        Err(Errno::OPNOTSUPP | Errno::ISDIR | Errno::NOENT) => Ok(DirectIo::Unknown),
        file => Ok(direct_io(file?)),
    }
}

/// A number that identifies the file system below an open directory, also after a restart: its UUID, folded to 56 bits.
/// 0 if it has none, or the kernel does not report it.
pub fn identity(at: impl AsFd) -> u64 {
    uuid(at).map_or(0, |uuid| (uuid ^ uuid >> 64) as u64 & ((1 << 56) - 1))
}

/// The UUID of the file system that an open file or directory lies on.
fn uuid(at: impl AsFd) -> Option<u128> {
    /// The kernel's `struct fsuuid2`: a length, and that number of bytes.
    type Answer = [u8; 17];
    /// `FS_IOC_GETFSUUID`.
    const GET: Opcode = opcode::read::<Answer>(0x15, 0);
    // SAFETY: the kernel answers this request with a `struct fsuuid2`, which has 17 bytes.
    let answer = unsafe { ioctl(&at, Getter::<GET, Answer>::new()) }.ok().filter(|answer| answer[0] == 16);
    let bytes = answer.and_then(|answer| answer[1..].try_into().ok()).or_else(|| btrfs_uuid(&at));
    bytes.map(u128::from_le_bytes)
}

/// The UUID of a btrfs, from kernels that do not have the call for all file systems.
fn btrfs_uuid(at: impl AsFd) -> Option<[u8; 16]> {
    /// The kernel's `struct btrfs_ioctl_fs_info_args`, which has the UUID behind two numbers of 8 bytes.
    type Answer = [u8; 1024];
    /// `BTRFS_IOC_FS_INFO`.
    const GET: Opcode = opcode::read::<Answer>(0x94, 31);
    if name(&at).ok()? != "btrfs" {
        return None;
    }
    // SAFETY: btrfs answers this request with a `struct btrfs_ioctl_fs_info_args`, which has 1024 bytes.
    let answer = unsafe { ioctl(&at, Getter::<GET, Answer>::new()) }.ok()?;
    answer[16..32].try_into().ok()
}

/// The drives below an open directory, by their directories in sysfs. Partitions, NVMe namespaces, and volumes that are
/// made of several devices are traced to whole drives. A ZFS pool counts as one drive, and so does a file system in memory
/// or on another machine. Empty if the drives are not known, as below an overlay or without sysfs.
pub fn disks(at: impl AsFd) -> rustix::io::Result<BTreeSet<PathBuf>> {
    let kind = name(&at)?;
    if kind == "zfs" {
        let mounts = fs::read("/proc/self/mountinfo").unwrap_or_default();
        let device = device_name(rustix::fs::fstat(&at)?.st_dev);
        return Ok(zfs_pool(&mounts, &device).map(|pool| format!("zfs {pool}").into()).into_iter().collect());
    }
    let has_no_drive = matches!(locality(kind), Volatile | Remote);
    let is_known = |entry: &StackEntry| has_no_drive || entry.path.is_relative() || entry.path.exists();
    let bottom = stack(at)?.into_iter().filter(|entry| entry.is_bottom && is_known(entry));
    Ok(bottom.map(|entry| block_devices::drive_of(&entry.path).to_path_buf()).collect())
}

/// The [`disks`] that hold the image of a loop device. Empty for another disk, or if the image cannot be found.
pub fn disks_of_image(disk: &Path) -> BTreeSet<PathBuf> {
    let image = setting(disk, "loop/backing_file").and_then(|image| fs::File::open(image).ok());
    image.and_then(|image| disks(image).ok()).unwrap_or_default()
}

/// The pool of the dataset that the mount table lists for a device.
fn zfs_pool(table: &[u8], device: &str) -> Option<String> {
    let mount = mounts::parse(table).find(|mount| mount.device == device && mount.kind == "zfs")?;
    mount.source.split(['/', '@']).next().map(String::from)
}

fn device_name(number: rustix::fs::Dev) -> String {
    format!("{}:{}", rustix::fs::major(number), rustix::fs::minor(number))
}

/// All block devices below an open file or directory, as far as sysfs reports them.
pub fn devices(at: impl AsFd) -> Vec<BlockDevice> {
    let is_in_memory = |file: &Path| {
        let file = rustix::fs::open(file, OFlags::PATH | OFlags::CLOEXEC, Mode::empty());
        file.and_then(name).is_ok_and(|kind| locality(kind) == Volatile)
    };
    let known = stack(at).into_iter().flatten().filter(|entry| entry.path.is_absolute() && entry.path.exists());
    known.map(|entry| block_devices::describe(&entry, is_in_memory)).collect()
}

fn stack(at: impl AsFd) -> rustix::io::Result<Vec<StackEntry>> {
    let device = format!("/sys/dev/block/{}", device_name(rustix::fs::fstat(&at)?.st_dev));
    let mut devices = vec![PathBuf::from(&device)];
    // Each subvolume of a btrfs has a device number of its own, without a device.
    if name(&at)? == "btrfs"
        && let Some(uuid) = uuid(&at)
    {
        let id = uuid::Uuid::from_bytes(uuid.to_le_bytes());
        devices = entries(Path::new(&format!("/sys/fs/btrfs/{id}/devices")));
        devices.push(format!("btrfs {id}").into());
    }
    Ok(block_devices::stack(devices))
}

/// The place of what lies at `path` from an open directory. It mounts nothing on demand.
pub fn place(directory: impl AsFd, path: &str) -> rustix::io::Result<DirectoryPlace> {
    let stat = match rustix::fs::statx(&directory, path, AtFlags::NO_AUTOMOUNT, StatxFlags::BASIC_STATS) {
        Err(e) if is_lacking(e) => return posix::file_system::place(directory, path),
        stat => stat?,
    };
    // An old kernel does not report it.
    let is_reported = stat.stx_attributes_mask.contains(StatxAttributes::MOUNT_ROOT);
    Ok(DirectoryPlace {
        device: rustix::fs::makedev(stat.stx_dev_major, stat.stx_dev_minor),
        inode: stat.stx_ino,
        is_mount_root: is_reported.then(|| stat.stx_attributes.contains(StatxAttributes::MOUNT_ROOT)),
    })
}

/// The remaining quota of a directory's btrfs subvolume in bytes, which `statfs` does not show. A result of `enough` or
/// more may be too low.
pub fn btrfs_quota_left(directory: impl AsFd, enough: u64) -> rustix::io::Result<Option<u64>> {
    let left = read_btrfs_quota(&directory);
    if left.is_none_or(|left| left >= enough) {
        return Ok(left);
    }
    // Freed space counts only once the file system has committed its transaction. `BTRFS_IOC_START_SYNC` would not
    // wait for the buffered writes of other programs, but it can block until the next periodic commit, 30 seconds later.
    rustix::fs::syncfs(&directory)?;
    Ok(read_btrfs_quota(&directory))
}

/// None if the subvolume has no limit of its own, or sysfs does not report it (before Linux 5.9).
fn read_btrfs_quota(at: impl AsFd) -> Option<u64> {
    let id = uuid::Uuid::from_bytes(btrfs_uuid(&at)?);
    let group = PathBuf::from(format!("/sys/fs/btrfs/{id}/qgroups/0_{}", btrfs_subvolume(&at)?));
    let read = |name: &str| fs::read_to_string(group.join(name)).ok()?.trim().parse::<u64>().ok();
    let left = |kind| {
        let limit = read(&format!("max_{kind}")).filter(|limit| *limit > 0)?;
        Some(limit.saturating_sub(read("rsv_data")?).saturating_sub(read(kind)?))
    };
    ["referenced", "exclusive"].into_iter().filter_map(left).min()
}

/// The number of the subvolume of a directory, which must be on btrfs.
fn btrfs_subvolume(at: impl AsFd) -> Option<u64> {
    /// The kernel's `struct btrfs_ioctl_ino_lookup_args`: a subvolume, an inode and a path.
    type Lookup = [u64; 512];
    /// `BTRFS_IOC_INO_LOOKUP`.
    const LOOK_UP: Opcode = opcode::read_write::<Lookup>(0x94, 18);
    /// Looking up this inode needs no privilege.
    const ROOT_INODE: u64 = 256;
    let mut lookup: Lookup = [0; 512];
    lookup[1] = ROOT_INODE;
    // SAFETY: this request reads and writes a `struct btrfs_ioctl_ino_lookup_args`, which has 4096 bytes.
    unsafe { ioctl(&at, Updater::<LOOK_UP, Lookup>::new(&mut lookup)) }.ok()?;
    Some(lookup[0])
}

/// Whether writes over zeros are faster than the first ones to allocated space. Other file systems never write in place,
/// or need no metadata for a block's first write: zeroing would only double the work.
pub fn gains_from_zeroing(file: impl AsFd) -> rustix::io::Result<bool> {
    Ok(matches!(name(file)?, "ext4" | "xfs"))
}

/// The device number of the file system, if direct writes over zeroed blocks of the file can share a flush there.
///
/// The open file keeps a shared record lock then, for which `e4defrag` skips it. Writes to blocks that were moved are
/// lost with a power cut, unless the journal has recorded the move.
pub fn flush_device(file: impl AsFd) -> rustix::io::Result<Option<NonZeroU64>> {
    let is_shared =
        can_share_flushes(&file) && record_lock::call(&file, libc::F_OFD_SETLK, RangeLock::Shared, 0, 0).is_ok();
    Ok(NonZeroU64::new(rustix::fs::fstat(&file)?.st_dev).filter(|_| is_shared))
}

/// Whether direct overwrites of a file should leave their flush to `fdatasync` of another file of its file system.
///
/// That is certain on ext4. On xfs any `cp` can share a file's blocks with a copy, and then an overwrite changes metadata
/// that only the file's own flush makes durable. It pays only on disks that need a flush for each durable write: they have a
/// volatile cache, and cannot write past it (FUA).
fn can_share_flushes(file: impl AsFd) -> bool {
    let needs_flush = |disk: &StackEntry| {
        let says = |name, text| setting(&disk.path, name).is_some_and(|own| own == text);
        says("queue/write_cache", "write back") && says("queue/fua", "0")
    };
    name(&file) == Ok("ext4")
        && matches!(direct_io(&file), DirectIo::Aligned(_))
        && stack(&file).is_ok_and(|stack| stack.iter().filter(|entry| entry.is_bottom).all(needs_flush))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_datasets_of_a_pool_are_one_drive() {
        let mounts = b"36 1 0:52 / /tank rw shared:1 - zfs tank rw,xattr\n\
                      37 36 0:53 / /tank/a rw - zfs tank/a rw\n\
                      38 1 0:54 / /b rw - zfs other/x/b rw\n\
                      39 1 8:1 / / rw - ext4 /dev/sda1 rw";
        let pools = ["0:52", "0:53", "0:54", "8:1", "0:5"].map(|device| zfs_pool(mounts, device));
        assert_eq!(pools.each_ref().map(Option::as_deref), [Some("tank"), Some("tank"), Some("other"), None, None]);
    }
}
