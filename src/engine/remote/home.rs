//! Where the owner of a backup lives. A copy of a volume has the same bytes as the volume, so only the machine and the
//! directories tell the two apart.

use crate::config::placement::AzPaths;
#[cfg(feature = "backup")]
use crate::engine::remote::objects::put_numbers;
use crate::engine::remote::objects::take_numbers;
use std::ffi::OsStr;
use std::os::unix::ffi::OsStrExt;

/// The machine and the AZs of a volume. The default value means that they are unknown.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Home {
    pub host: Vec<u8>,
    pub paths: AzPaths,
    /// For each of slots 0, 2 and 4, the identity of its directory. It survives renames and remounts, but a copy of the
    /// files has another one. 0 if the directory was missing.
    pub inodes: [u64; 3],
    /// The devices of those directories, and a hash that differs after each boot. They tell a copy of the disks apart.
    pub devices: [u64; 3],
    pub boot: u64,
    /// The token in the volume's backup note, which follows the volume to new directories, and is lost by a copy.
    pub token: u64,
}

impl Home {
    pub fn decode(rest: &mut &[u8]) -> Option<Home> {
        let (inodes, devices, [boot, token]) = (take_numbers(rest)?, take_numbers(rest)?, take_numbers(rest)?);
        let [host, a, b, c] = take_numbers(rest)?.map(|len| rest.split_off(..usize::try_from(len).ok()?));
        let paths = [a?, b?, c?];
        // A volume with two AZs has an empty third path.
        let count = if paths[2].is_empty() && !paths[0].is_empty() { 2 } else { 3 };
        let paths = paths[..count].iter().map(|path| OsStr::from_bytes(path).into()).collect();
        Some(Home { host: host?.to_vec(), paths, inodes, devices, boot, token })
    }

    #[cfg(feature = "backup")]
    pub fn encode(&self, out: &mut Vec<u8>) {
        let [a, b, c] = [0, 1, 2].map(|az| self.paths.get(az).map_or(&[][..], |path| path.as_os_str().as_bytes()));
        let texts = [&self.host[..], a, b, c];
        put_numbers(out, &[&self.inodes[..], &self.devices, &[self.boot, self.token]].concat());
        put_numbers(out, &texts.map(|text| text.len() as u64));
        out.extend(texts.concat());
    }
}
