//! Where the owner of a backup lives. A copy of a volume has the same bytes as the volume, so only the machine and the
//! directories tell the two apart.

#[cfg(feature = "backup")]
use crate::engine::remote::objects::put_numbers;
use crate::engine::remote::objects::take_numbers;
use std::ffi::OsStr;
use std::os::unix::ffi::OsStrExt;
use std::path::PathBuf;

/// The machine and the AZs of a volume. The default value means that they are unknown.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Home {
    pub host: Vec<u8>,
    pub paths: [PathBuf; 3],
    /// For each AZ, the identity of its first slot's directory. It survives renames and remounts, but a copy of the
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
        let paths = [a?, b?, c?].map(|path| OsStr::from_bytes(path).into());
        Some(Home { host: host?.to_vec(), paths, inodes, devices, boot, token })
    }

    #[cfg(feature = "backup")]
    pub fn encode(&self, out: &mut Vec<u8>) {
        let [a, b, c] = self.paths.each_ref().map(|path| path.as_os_str().as_bytes());
        let texts = [&self.host[..], a, b, c];
        put_numbers(out, &[&self.inodes[..], &self.devices, &[self.boot, self.token]].concat());
        put_numbers(out, &texts.map(|text| text.len() as u64));
        out.extend(texts.concat());
    }
}
