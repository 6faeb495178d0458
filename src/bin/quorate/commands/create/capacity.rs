//! Estimates how much data the disks of a new volume will hold.

use quorate::{Cold, Health};
use std::os::unix::fs::MetadataExt;

/// The space that a slot needs for its reserve and for checkpoints.
const SPARE: u64 = 8 << 20;
/// The same with fragments: the reserve is larger, and two stripes are in copies.
const SPARE_WITH_FRAGMENTS: u64 = 48 << 20;

/// The file system of an AZ.
#[derive(Clone, Copy)]
struct AzSpace {
    device: u64,
    free: u64,
}

/// None if a file system does not tell its size.
pub fn measure(health: &Health) -> Option<u64> {
    let mut azs = Vec::new();
    for az in &health.azs {
        let disk = rustix::fs::statvfs(&az.path).ok().filter(|disk| disk.f_blocks > 0)?;
        let free = disk.f_bavail.saturating_mul(disk.f_frsize);
        azs.push(AzSpace { device: az.path.metadata().ok()?.dev(), free });
    }
    // Subvolumes have device numbers of their own, and share their space.
    for &(first, second) in &health.shared_devices {
        if [first, second].iter().all(|az| health.azs[*az].file_system == "btrfs") {
            azs[second].device = azs[first].device;
        }
    }
    Some(data_bytes(&azs, health.cold.wanted, health.log_bytes_max))
}

/// The slot with the least room decides, because the volume is to stay whole.
fn data_bytes(azs: &[AzSpace], cold: Cold, log_bytes_max: u64) -> u64 {
    let slots_on = |device: u64| (6 / azs.len() * azs.iter().filter(|az| az.device == device).count()) as u64;
    let space = azs.iter().map(|az| az.free / slots_on(az.device)).min().unwrap_or(0);
    let coded = space.saturating_sub(SPARE_WITH_FRAGMENTS).saturating_mul(Cold::Off.cost() / cold.cost());
    // The reserve for fragments grows with the log, by half of it.
    let small = space.saturating_sub(SPARE) / 3 * 2;
    let log = if cold == Cold::Off { space.saturating_sub(SPARE) } else { coded.max(small) };
    // The log grows to 1.35 times the pages, and these are about a tenth larger than their data.
    log.min(log_bytes_max) / 3 * 2
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_smallest_share_of_a_disk_and_the_form_decide() {
        for (disks, cold, gib) in [
            ([(1, 900), (2, 900), (3, 900)], Cold::Off, 300),
            ([(1, 900), (2, 900), (3, 900)], Cold::TwoPlusFour, 600),
            ([(1, 900), (2, 900), (3, 900)], Cold::ThreePlusThree, 900),
            ([(1, 900), (1, 900), (3, 900)], Cold::Off, 150),
            ([(1, 900); 3], Cold::Off, 100),
            ([(1, 900), (2, 90), (3, 900)], Cold::Off, 30),
            ([(1, 0); 3], Cold::TwoPlusFour, 0),
            ([(1, 900_000); 3], Cold::Off, 2000),
        ] {
            let azs = disks.map(|(device, gib): (u64, u64)| AzSpace { device, free: gib << 30 });
            assert_eq!(data_bytes(&azs, cold, 3000 << 30).div_ceil(1 << 30), gib, "{disks:?} {cold}");
        }
        let two = [1, 2].map(|device| AzSpace { device, free: 900 << 30 });
        assert_eq!(data_bytes(&two, Cold::Off, 3000 << 30).div_ceil(1 << 30), 200);
    }
}
