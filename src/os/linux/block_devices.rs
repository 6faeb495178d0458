//! Reads from sysfs which block devices a file system lies on.

use crate::os::{BlockDevice, DeviceKind};
use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};

/// The kernel's names for NVMe, SCSI and SATA, virtio and Xen disks begin with these.
const DISK_NAMES: [&str; 4] = ["nvme", "sd", "vd", "xvd"];
/// These controllers of Google's and Microsoft's clouds present independent disks as their namespaces.
const CLOUD_CONTROLLERS: [&str; 2] = ["nvme_card", "MSFT NVMe Accelerator"];

/// A device's directory in sysfs, and whether no other device lies below it.
pub(super) struct StackEntry {
    pub path: PathBuf,
    pub is_bottom: bool,
}

/// The devices `tops` and all below them. One that sysfs does not know keeps its path.
pub(super) fn stack(mut tops: Vec<PathBuf>) -> Vec<StackEntry> {
    let mut stack = Vec::new();
    let mut seen = BTreeSet::new();
    while let Some(device) = tops.pop() {
        let path = fs::canonicalize(&device).unwrap_or(device);
        if !seen.insert(path.clone()) {
            continue;
        }
        let below = match disk_of_partition(&path) {
            Some(disk) => vec![disk.to_path_buf()],
            None => entries(&path.join("slaves")),
        };
        stack.push(StackEntry { path, is_bottom: below.is_empty() });
        tops.extend(below);
    }
    stack
}

fn disk_of_partition(device: &Path) -> Option<&Path> {
    device.parent().filter(|_| device.join("partition").exists())
}

/// The drive that a disk fails with. For an NVMe namespace that is its controller, or with multipathing its subsystem.
pub(super) fn drive_of(disk: &Path) -> &Path {
    let is_nvme = |path: &Path| name_of(path).starts_with("nvme");
    let is_of_cloud = |controller: &Path| {
        setting(controller, "model").is_some_and(|model| CLOUD_CONTROLLERS.iter().any(|known| model.starts_with(known)))
    };
    disk.parent().filter(|above| is_nvme(disk) && is_nvme(above) && !is_of_cloud(above)).unwrap_or(disk)
}

/// `is_in_memory` tells whether the file of a loop device is.
pub(super) fn describe(entry: &StackEntry, is_in_memory: impl Fn(&Path) -> bool) -> BlockDevice {
    let path = &entry.path;
    let disk = disk_of_partition(path);
    let queue = disk.unwrap_or(path).join("queue");
    let size = |name| setting(&queue, name).and_then(|text| text.parse().ok()).unwrap_or(0);
    let is_zoned = setting(&queue, "zoned").is_some_and(|model| model != "none");
    let kind = if disk.is_some() {
        DeviceKind::Partition
    } else if !entry.is_bottom {
        DeviceKind::Layer
    } else if let Some(file) = setting(path, "loop/backing_file") {
        if is_in_memory(Path::new(&file)) { DeviceKind::LoopInMemory } else { DeviceKind::Loop }
    } else if !is_zoned && DISK_NAMES.iter().any(|start| name_of(path).starts_with(start)) {
        DeviceKind::Disk
    } else {
        DeviceKind::Other
    };
    BlockDevice {
        kind,
        physical_sector: size("physical_block_size"),
        minimum_io: size("minimum_io_size"),
        is_aligned: setting(path, "alignment_offset").is_some_and(|offset| offset == "0"),
    }
}

fn name_of(path: &Path) -> &str {
    path.file_name().and_then(|name| name.to_str()).unwrap_or_default()
}

pub(super) fn setting(directory: &Path, name: &str) -> Option<String> {
    fs::read_to_string(directory.join(name)).ok().map(|text| text.trim().into())
}

pub(super) fn entries(directory: &Path) -> Vec<PathBuf> {
    fs::read_dir(directory).map(|all| all.flatten().map(|entry| entry.path()).collect()).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn write(path: PathBuf, text: &str) {
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        fs::write(path, format!("{text}\n")).unwrap();
    }

    fn put_on(upper: &Path, lower: &Path) {
        fs::create_dir_all(upper.join("slaves")).unwrap();
        std::os::unix::fs::symlink(lower, upper.join("slaves").join(name_of(lower))).unwrap();
    }

    #[test]
    fn a_stack_is_followed_through_layers_and_partitions() {
        let temp = tempfile::tempdir().unwrap();
        let [mapper, raid, disk, network] = ["dm-0", "md0", "sda", "nbd0"].map(|name| temp.path().join(name));
        let partition = disk.join("sda1");
        write(partition.join("partition"), "1");
        write(partition.join("alignment_offset"), "3584");
        write(disk.join("alignment_offset"), "0");
        write(disk.join("queue/physical_block_size"), "512");
        write(disk.join("queue/minimum_io_size"), "16384");
        write(network.join("queue/physical_block_size"), "512");
        put_on(&mapper, &raid);
        put_on(&raid, &partition);
        put_on(&raid, &network);
        let found = stack(vec![mapper]).into_iter().map(|entry| {
            let BlockDevice { kind, physical_sector, minimum_io, is_aligned } = describe(&entry, |_| false);
            format!("{} {kind:?} {physical_sector} {minimum_io} {is_aligned}", name_of(&entry.path))
        });
        let expected = [
            "dm-0 Layer 0 0 false",
            "md0 Layer 0 0 false",
            "nbd0 Other 512 0 false",
            "sda Disk 512 16384 true",
            "sda1 Partition 512 16384 false",
        ];
        assert_eq!(Vec::from_iter(found.collect::<BTreeSet<_>>()), expected);
    }

    #[test]
    fn the_namespaces_of_one_nvme_drive_are_one_drive() {
        let temp = tempfile::tempdir().unwrap();
        write(temp.path().join("nvme/nvme2/model"), "nvme_card-pd");
        let table = [
            ("nvme/nvme0/nvme0n1", "nvme/nvme0/nvme0n2", true),
            ("nvme/nvme0/nvme0n1", "nvme/nvme1/nvme1n1", false),
            ("nvme-subsystem/nvme-subsys0/nvme0n1", "nvme-subsystem/nvme-subsys0/nvme0n2", true),
            ("nvme-subsystem/nvme-subsys0/nvme0n1", "nvme-subsystem/nvme-subsys1/nvme1n1", false),
            ("nvme/nvme2/nvme2n1", "nvme/nvme2/nvme2n2", false),
            ("block/loop0", "block/loop1", false),
        ];
        for (one, other, is_same) in table {
            assert_eq!(drive_of(&temp.path().join(one)) == drive_of(&temp.path().join(other)), is_same, "{one}");
        }
    }
}
