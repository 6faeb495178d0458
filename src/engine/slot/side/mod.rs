//! Side files: small files beside the log. They can be read without a key, and a rewind does not affect them.
//!
//! Each is a [`SideFile`]: it loads and stores its copy in one directory, and has a rule for copies that differ. Reading,
//! writing and filling a new disk are the same for all, and go through [`SideDir`], which the simulator implements.
//!
//! | file | lies in | is written to | the copy that counts |
//! |---|---|---|---|
//! | settings | each slot | four | has the highest version |
//! | backup note, inventory | each AZ | two | is the newest |
//! | fence, conditions | each AZ | two | is in half of the AZs that answer |
//! | named forks | each AZ | two | is in half of the lists |
//! | breaks | each AZ | two | has the highest number of its kind |
//! | forks left out | each AZ | two | is any |
//! | secrets | the directories that the user names | one | is the first |

pub(crate) mod backup_files;
pub(crate) mod break_files;
pub(crate) mod condition_files;
pub(crate) mod dir;
pub(crate) mod dirs;
pub(crate) mod fork_list_files;
#[cfg(feature = "backup")]
pub(crate) mod inventory_file;
pub(crate) mod left_out_files;
pub(crate) mod new_disks;
pub(crate) mod secret_files;
pub(crate) mod settings_file;
pub(crate) mod successor;

use dir::SideDir;
use dirs::{SideDirs, SideError};
use std::io;

/// The copy of a side file in one directory.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) enum SideCopy<T> {
    /// The directory that should hold the side file is missing, or does not answer.
    Away,
    Absent,
    /// The side file cannot be read, or cannot be decoded.
    Damaged,
    Good(T),
}

impl<T> SideCopy<T> {
    /// Reads and decodes a file of at most `len_max` bytes.
    fn of(
        dir: &dyn SideDir,
        name: &str,
        len_max: usize,
        decode: impl FnOnce(dir::SideContents) -> Option<T>,
    ) -> SideCopy<T> {
        match dir.read(name, len_max) {
            Ok(Some(contents)) => decode(contents).map_or(SideCopy::Damaged, SideCopy::Good),
            Ok(None) => SideCopy::Absent,
            Err(e) if matches!(e.raw_os_error(), Some(libc::EACCES | libc::ELOOP)) => SideCopy::Damaged,
            Err(_) => SideCopy::Away,
        }
    }

    pub fn good(&self) -> Option<&T> {
        if let SideCopy::Good(value) = self { Some(value) } else { None }
    }

    pub fn is_away(&self) -> bool {
        matches!(self, SideCopy::Away)
    }
}

/// The first good copy of a side file, if at least half of the directories that answer have a good copy. Fewer are not
/// enough, because a directory that was unavailable may still have a file that was removed from the others.
fn in_half<T>(copies: &[SideCopy<T>]) -> Option<&T> {
    let answers = copies.iter().filter(|copy| !copy.is_away()).count();
    let good = || copies.iter().filter_map(SideCopy::good);
    if 2 * good().count() >= answers { good().next() } else { None }
}

/// One kind of side file. An implementation defines its format and how to choose among its copies.
pub(crate) trait SideFile: Clone + Send + Sync + 'static {
    type Value: Clone + Send + Sync + 'static;

    fn load(&self, dir: &dyn SideDir) -> SideCopy<Self::Value>;

    /// Replaces the side file's copy in one directory.
    fn store(&self, dir: &dyn SideDir, value: &Self::Value) -> io::Result<()>;

    /// Chooses which of the directories' copies of the side file is in effect. Does no I/O.
    fn choose(&self, copies: &[SideCopy<Self::Value>]) -> Option<Self::Value>;

    /// Whether `fill` should replace this copy of the side file. By default an existing copy is kept, because another
    /// process may have just written it.
    fn is_lacking(&self, copy: &SideCopy<Self::Value>, _chosen: &Self::Value) -> bool {
        matches!(copy, SideCopy::Absent)
    }

    fn copies(&self, dirs: &SideDirs) -> Vec<SideCopy<Self::Value>> {
        let file = self.clone();
        dirs.each(move |dir| Ok(file.load(&**dir))).into_iter().map(|copy| copy.unwrap_or(SideCopy::Away)).collect()
    }

    fn read(&self, dirs: &SideDirs) -> Option<Self::Value> {
        self.choose(&self.copies(dirs))
    }

    /// Writes the value to each directory, and fails unless that succeeds in enough of them.
    fn write(&self, dirs: &SideDirs, value: Self::Value) -> Result<(), SideError> {
        let file = self.clone();
        dirs.change(move |dir| file.store(&**dir, &value)).map(drop)
    }

    /// Reads the side file's current value from the directories in `from`, and writes it to the directories in `to`
    /// that lack it.
    fn fill(&self, from: &SideDirs, to: &SideDirs) -> Result<(), SideError> {
        let Some(value) = self.read(from) else { return Ok(()) };
        let file = self.clone();
        let filled =
            to.change(
                move |dir| {
                    if file.is_lacking(&file.load(&**dir), &value) { file.store(&**dir, &value) } else { Ok(()) }
                },
            );
        filled.map(drop)
    }

    /// Copies this side file from a directory to the directory that replaces it.
    fn carry_over(&self, old: &dyn SideDir, new: &dyn SideDir) -> io::Result<()> {
        let SideCopy::Good(value) = self.load(old) else { return Ok(()) };
        self.store(new, &value)
    }
}

#[cfg(test)]
mod tests {
    use super::SideCopy::{Absent, Away, Damaged, Good};
    use super::*;

    #[test]
    fn half_of_those_that_answer_are_enough() {
        let table = [
            ([Good(1), Good(2), Absent], Some(1)),
            ([Away, Good(2), Absent], Some(2)),
            ([Away, Away, Good(3)], Some(3)),
            ([Good(1), Absent, Damaged], None),
            ([Away, Away, Away], None),
        ];
        for (copies, expected) in table {
            assert_eq!(in_half(&copies).copied(), expected, "{copies:?}");
        }
    }
}
