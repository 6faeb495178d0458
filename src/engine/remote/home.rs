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
    /// For each AZ, a hash of the inode number and the birth time of its first slot's directory. It survives renames
    /// and remounts, but a copy has another one. 0 if the directory was missing.
    pub inodes: [u64; 3],
}

impl Home {
    pub fn decode(rest: &mut &[u8]) -> Option<Home> {
        let inodes = take_numbers(rest)?;
        let [host, a, b, c] = take_numbers(rest)?.map(|len| rest.split_off(..usize::try_from(len).ok()?));
        let paths = [a?, b?, c?].map(|path| OsStr::from_bytes(path).into());
        Some(Home { host: host?.to_vec(), paths, inodes })
    }

    #[cfg(feature = "backup")]
    pub fn encode(&self, out: &mut Vec<u8>) {
        let [a, b, c] = self.paths.each_ref().map(|path| path.as_os_str().as_bytes());
        let texts = [&self.host[..], a, b, c];
        put_numbers(out, &self.inodes);
        put_numbers(out, &texts.map(|text| text.len() as u64));
        out.extend(texts.concat());
    }
}
