//! The owner, mode, times and link count of files and directories. Only a mount gives them any.

use crate::store::error::StoreError;
use crate::store::types::Table;
use crate::store::write::WriteTxn;

/// Mode, owner, group, links and device; then the three times.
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
        self.mode & libc::S_IFMT == libc::S_IFREG
    }

    pub fn is_directory(self) -> bool {
        self.mode & libc::S_IFMT == libc::S_IFDIR
    }
}

impl WriteTxn {
    /// The attributes of a file or directory, if it has some.
    pub(super) fn attributes(&self, number: u64) -> Result<Option<Attributes>, StoreError> {
        if !self.has_table(ATTRIBUTES.name())? {
            return Ok(None);
        }
        Ok(self.open(ATTRIBUTES)?.get(number)?.map(|record| Attributes::of(record.value())))
    }

    /// A file loses a name. Returns whether it has another one. If not, it loses its attributes.
    pub(super) fn remove_link(&self, number: u64) -> Result<bool, StoreError> {
        let Some(old) = self.attributes(number)?.filter(|old| !old.is_directory()) else { return Ok(false) };
        match old.links {
            0 | 1 => self.open(ATTRIBUTES)?.remove(number)?,
            links => self.open(ATTRIBUTES)?.insert(number, Attributes { links: links - 1, ..old }.record())?,
        }
        Ok(old.links > 1)
    }
}
