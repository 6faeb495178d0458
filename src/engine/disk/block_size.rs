//! Decides which block sizes the log may use on a file system (I84). The decisions are pure.
//!
//! A write must not cover a sector that holds an earlier commit, because a power cut could tear that sector in all six
//! copies at once. With blocks of 512 bytes this holds only if everything down to the drive writes just those bytes, in
//! place. Checking that now and then is not enough: `cp` makes xfs rewrite whole blocks of 4 KiB, and `lvconvert` or
//! `mdadm --grow` change a stack while it is in use. So small blocks are allowed only on a short list of stacks that no
//! other program can change.

use crate::base::lsn::format::SMALL_BLOCK;
use crate::engine::format::superblock;
use crate::os::{self, BlockDevice, DeviceKind, DirectIo};
use std::os::fd::AsFd;

/// If this environment variable is 1, the user vouches that layered devices, loop devices and unknown drivers are safe
/// for 512-byte log blocks. The sizes that these devices report are still checked.
const TRUST_DEVICES: &str = "QUORATE_TRUST_DEVICES";
const SMALL: u32 = SMALL_BLOCK as u32;

/// Everything between a file and the drives that it lies on.
pub(crate) struct StorageStack {
    file_system: &'static str,
    direct_io: DirectIo,
    /// The block devices below the file system; empty if the system does not report them.
    devices: Vec<BlockDevice>,
    are_devices_trusted: bool,
}

impl StorageStack {
    /// Finds the storage stack (file system and devices) below an open file or directory. `direct_io` is the kind of
    /// direct I/O that its files support.
    pub fn below(at: impl AsFd, direct_io: DirectIo) -> StorageStack {
        StorageStack {
            file_system: os::file_system::name(&at).unwrap_or("other"),
            direct_io,
            devices: os::file_system::devices(&at),
            are_devices_trusted: std::env::var_os(TRUST_DEVICES).is_some_and(|value| value == "1"),
        }
    }

    /// Checks that this storage stack allows log blocks of 512 bytes. The error gives the reason if it does not.
    pub fn check_small_blocks(&self) -> Result<(), &'static str> {
        match self.file_system {
            "ext4" => (),
            "xfs" => return Err("xfs rewrites whole blocks of a file once any program has copied it; use ext4"),
            _ => return Err("only ext4 is known to overwrite single sectors in place"),
        }
        if self.direct_io != DirectIo::Aligned(SMALL) {
            return Err("the file system does not report direct I/O in units of 512 bytes");
        }
        if self.devices.is_empty() {
            return Err("the system does not report which disks the file system lies on");
        }
        for device in &self.devices {
            self.check_device(device)?;
        }
        Ok(())
    }

    fn check_device(&self, device: &BlockDevice) -> Result<(), &'static str> {
        match device.kind {
            DeviceKind::Disk | DeviceKind::Partition | DeviceKind::LoopInMemory => (),
            _ if self.are_devices_trusted => (),
            DeviceKind::Layer => {
                return Err(
                    "a layer such as LVM, dm-crypt, md or bcache can come to write larger units while it is in use",
                );
            }
            DeviceKind::Loop => return Err("a loop device can write whole pages of its file"),
            DeviceKind::Other => return Err("the device is not known to write single sectors in place"),
        }
        if device.physical_sector != SMALL {
            return Err("the disk does not have physical sectors of 512 bytes");
        }
        if device.minimum_io != SMALL {
            return Err("the disk writes in units of more than 512 bytes (`minimum_io_size`)");
        }
        if !device.is_aligned {
            return Err("the partition or device does not begin at a boundary of the disk's sectors");
        }
        Ok(())
    }

    /// Whether a sector of 512 bytes can still be read when the sectors next to it are damaged.
    pub fn reads_small_sectors(&self) -> bool {
        matches!(self.file_system, "ext4" | "xfs")
            && self.direct_io == DirectIo::Aligned(SMALL)
            && self.devices.iter().all(|device| device.physical_sector == SMALL)
    }

    /// The largest write unit that any of the drives reports, or 0. If a reported size is not a possible size for a log
    /// block, it is a RAID controller's chunk size and is ignored.
    pub fn write_unit(&self) -> u32 {
        let drives = self.devices.iter().filter(|device| device.kind != DeviceKind::Layer);
        let sizes = drives.flat_map(|device| [device.physical_sector, device.minimum_io]);
        sizes.filter(|size| size.is_power_of_two() && *size as usize <= superblock::PLACE).max().unwrap_or(0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use DeviceKind::{Disk, Layer, Loop, LoopInMemory, Other, Partition};

    fn sized(kind: DeviceKind, physical_sector: u32, minimum_io: u32) -> BlockDevice {
        BlockDevice { kind, physical_sector, minimum_io, is_aligned: true }
    }

    fn small(kind: DeviceKind) -> BlockDevice {
        sized(kind, 512, 512)
    }

    fn on(file_system: &'static str, devices: &[BlockDevice]) -> StorageStack {
        StorageStack {
            file_system,
            direct_io: DirectIo::Aligned(512),
            devices: devices.into(),
            are_devices_trusted: false,
        }
    }

    #[test]
    fn small_blocks_need_ext4_directly_on_a_disk_with_small_sectors() {
        let disk = [small(Disk)];
        let trusted = |stack| StorageStack { are_devices_trusted: true, ..stack };
        // Each stack, and words of the reason against it.
        let table = [
            (on("ext4", &disk), None),
            (on("ext4", &[small(Partition), small(Disk)]), None),
            (on("ext4", &[small(LoopInMemory)]), None),
            (on("xfs", &disk), Some("copied")),
            (on("btrfs", &disk), Some("only ext4")),
            (on("overlayfs", &disk), Some("only ext4")),
            (StorageStack { direct_io: DirectIo::Cached, ..on("ext4", &disk) }, Some("direct I/O")),
            (StorageStack { direct_io: DirectIo::Unknown, ..on("ext4", &disk) }, Some("direct I/O")),
            (StorageStack { direct_io: DirectIo::Aligned(4096), ..on("ext4", &disk) }, Some("direct I/O")),
            (on("ext4", &[]), Some("which disks")),
            (on("ext4", &[sized(Disk, 4096, 4096)]), Some("physical sectors")),
            (on("ext4", &[sized(Disk, 0, 0)]), Some("physical sectors")),
            (on("ext4", &[sized(Disk, 512, 16384)]), Some("minimum_io_size")),
            (on("ext4", &[BlockDevice { is_aligned: false, ..small(Partition) }, small(Disk)]), Some("boundary")),
            (on("ext4", &[small(Layer), small(Disk)]), Some("layer")),
            (on("ext4", &[small(Partition), small(Layer), small(Disk)]), Some("layer")),
            (on("ext4", &[small(Partition), small(Loop)]), Some("loop")),
            (on("ext4", &[small(Other)]), Some("not known")),
            (trusted(on("ext4", &[small(Layer), small(Loop), small(Other)])), None),
            (trusted(on("ext4", &[sized(Layer, 512, 65536), small(Disk)])), Some("minimum_io_size")),
            (trusted(on("ext4", &[small(Layer), small(Disk), sized(Disk, 4096, 4096)])), Some("physical sectors")),
            (trusted(on("xfs", &disk)), Some("copied")),
        ];
        for (row, (stack, words)) in table.into_iter().enumerate() {
            match (stack.check_small_blocks(), words) {
                (Ok(()), None) => (),
                (Err(why), Some(words)) => assert!(why.contains(words), "row {row}: {why}"),
                (found, _) => panic!("row {row}: {found:?}"),
            }
        }
    }

    #[test]
    fn the_write_unit_is_that_of_the_coarsest_drive() {
        let table: [(&[BlockDevice], u32); 6] = [
            (&[], 0),
            (&[sized(Disk, 4096, 4096)], 4096),
            (&[sized(Disk, 512, 16384)], 16384),
            (&[sized(Layer, 512, 16384), small(Disk), sized(Disk, 8192, 8192)], 8192),
            (&[sized(Disk, 4096, 262_144)], 4096),
            (&[sized(Disk, 512, 12288)], 512),
        ];
        for (devices, unit) in table {
            assert_eq!(on("xfs", devices).write_unit(), unit, "{devices:?}");
        }
    }
}
