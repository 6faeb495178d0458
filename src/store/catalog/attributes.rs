//! The owner, mode, times and link count of files and directories. Only a mount sets these attributes.

use crate::store::types::Table;
use rustix::fs::FileType;

/// A file's attributes as they are stored: its mode, owner, group, link count and device, and then its three
/// timestamps.
pub(crate) type AttributeFields = ([u32; 5], [i128; 3]);

/// The attributes by the number of the file or directory.
pub(crate) const ATTRIBUTES: Table<'static, u64, AttributeFields> = Table::new("\0attributes");

/// The fields of `struct stat`. Times are nanoseconds since 1970.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Attributes {
    pub mode: u32,
    pub uid: u32,
    pub gid: u32,
    pub links: u32,
    pub device: u32,
    pub atime: i128,
    pub mtime: i128,
    pub ctime: i128,
}

impl Attributes {
    pub fn of(([mode, uid, gid, links, device], [atime, mtime, ctime]): AttributeFields) -> Attributes {
        Attributes { mode, uid, gid, links, device, atime, mtime, ctime }
    }

    pub fn record(self) -> AttributeFields {
        ([self.mode, self.uid, self.gid, self.links, self.device], [self.atime, self.mtime, self.ctime])
    }

    pub fn is_file(self) -> bool {
        FileType::from_raw_mode(self.mode as _).is_file()
    }

    pub fn is_directory(self) -> bool {
        FileType::from_raw_mode(self.mode as _).is_dir()
    }
}
