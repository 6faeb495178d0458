//! The names and attributes of files and directories, one at a time, as the calls of a file system need them.

pub(crate) use crate::store::catalog::attributes::Attributes;
pub(crate) use crate::store::catalog::files::TOP;

use crate::base::lsn::Lsn;
use crate::store::api::range::Range;
use crate::store::api::read::{ReadTable, ReadTxn};
use crate::store::api::write::WriteTxn;
use crate::store::catalog::attributes::{ATTRIBUTES, AttributeFields};
use crate::store::catalog::files::{CONTENTS, NAMES, blocks_of};
use crate::store::error::StoreError;
use crate::store::types::{Table, internal_key};
use crate::volume::view::View;
use std::ops::Bound;

/// Files and directories that have no name, and that the kernel may still use.
const ORPHANS: Table<'static, u64, ()> = Table::new("\0orphans");

/// The number of a directory, and a name in it.
pub(crate) type Name<'n> = (u64, &'n str);

/// The store's record of a file or directory.
pub(crate) struct StoredInode {
    /// The file's length in bytes, or None for a directory.
    pub len: Option<u64>,
    /// The attributes, or None if no mount has set any.
    pub attributes: Option<Attributes>,
}

impl StoredInode {
    fn read(
        contents: &ReadTable<u64, &'static [u8]>,
        attributes: &ReadTable<u64, AttributeFields>,
        number: u64,
    ) -> Result<StoredInode, StoreError> {
        let len = contents.reader.get_stored(&internal_key::<u64>(&number))?.map(|stored| blocks_of(stored).len);
        let attributes = attributes.get(number)?.map(|record| Attributes::of(record.value()));
        Ok(StoredInode { len, attributes })
    }
}

/// All files and directories of one state, which must include a commit of [`InodeTxn::make_tables`].
pub(crate) struct Inodes(ReadTxn);

impl Inodes {
    pub fn of(view: View) -> Result<Inodes, StoreError> {
        ReadTxn::of(view).map(Inodes)
    }

    pub fn lsn(&self) -> Lsn {
        self.0.lsn()
    }

    pub fn get(&self, number: u64) -> Result<StoredInode, StoreError> {
        StoredInode::read(&self.0.open(CONTENTS)?, &self.0.open(ATTRIBUTES)?, number)
    }

    pub fn find(&self, name: Name<'_>) -> Result<Option<u64>, StoreError> {
        Ok(self.0.open(NAMES)?.get(name)?.map(|number| number.value()))
    }

    /// Iterates over the directory entries from `from` on, as names with their file numbers. The iteration does not
    /// stop at the end of that directory.
    pub fn names_from(&self, from: Name<'_>) -> Result<Range<'static, Name<'static>, u64>, StoreError> {
        Ok(self.0.open(NAMES)?.range((Bound::Included(from), Bound::Unbounded)))
    }
}

/// All files and directories within a transaction.
pub(crate) struct InodeTxn<'t>(&'t WriteTxn);

impl InodeTxn<'_> {
    pub fn of(txn: &WriteTxn) -> InodeTxn<'_> {
        InodeTxn(txn)
    }

    /// Makes the tables that [`Inodes`] reads, if they are missing.
    pub fn make_tables(&self) -> Result<(), StoreError> {
        drop((self.0.open(NAMES)?, self.0.open(CONTENTS)?, self.0.open(ATTRIBUTES)?));
        Ok(())
    }

    pub fn get(&self, number: u64) -> Result<StoredInode, StoreError> {
        StoredInode::read(&*self.0.open(CONTENTS)?, &*self.0.open(ATTRIBUTES)?, number)
    }

    pub fn set_attributes(&self, number: u64, attributes: Attributes) -> Result<(), StoreError> {
        self.0.open(ATTRIBUTES)?.insert(number, attributes.record())
    }

    /// A number for a new file or directory.
    pub fn new_number(&self) -> Result<u64, StoreError> {
        self.0.new_number()
    }

    /// Creates a file with a new `number` and these contents. `name` identifies it in errors.
    pub fn make_file(&self, number: u64, name: &str, contents: &[u8]) -> Result<(), StoreError> {
        self.0.file_by_number(number, name)?.write_at(0, contents)
    }

    pub fn find(&self, name: Name<'_>) -> Result<Option<u64>, StoreError> {
        Ok(self.0.names()?.get(name)?.map(|number| number.value()))
    }

    /// Maps a name to a number. Returns whether the name is new.
    pub fn set_name(&self, name: Name<'_>, number: u64) -> Result<bool, StoreError> {
        Ok(self.0.names()?.replace(name, number)?.is_none())
    }

    /// Removes a name, and returns the number that it mapped to.
    pub fn take_name(&self, name: Name<'_>) -> Result<Option<u64>, StoreError> {
        Ok(self.0.names()?.take(name)?.map(|number| number.value()))
    }

    /// Whether a directory has entries.
    pub fn has_names(&self, directory: u64) -> Result<bool, StoreError> {
        Ok(self.0.names()?.prefix((directory,)).next().transpose()?.is_some())
    }

    /// The files and directories that have lost their last name, and are not removed yet.
    pub fn orphans(&self) -> Result<Vec<u64>, StoreError> {
        self.0.open(ORPHANS)?.iter().map(|entry| Ok(entry?.0.value())).collect()
    }

    /// Records that a file or directory has lost its last name. A full volume accepts the commit, because removing the
    /// file later frees pages.
    pub fn add_orphan(&self, number: u64) -> Result<(), StoreError> {
        self.0.open(ORPHANS)?.insert(number, ())?;
        self.0.frees_space();
        Ok(())
    }

    /// Removes a file or directory if it is recorded as having lost its last name.
    pub fn remove_orphan(&self, number: u64) -> Result<(), StoreError> {
        if self.0.open(ORPHANS)?.take(number)?.is_some() {
            self.0.open(CONTENTS)?.remove(number)?;
            self.0.open(ATTRIBUTES)?.remove(number)?;
        }
        Ok(())
    }
}
