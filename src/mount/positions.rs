//! Positions in open directories, for `telldir`, `seekdir` and the kernel's next request.
//!
//! A position stands for the name of the entry that comes next. So it keeps its meaning while other entries come and go.

use fuser::Errno;
use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;

/// The position of the first entry behind `.` and `..`, in a directory that was just opened. The next ones count on.
pub(super) const FIRST: u64 = 2;
/// The position behind the last entry. It fits the offsets of programs with 32 bits.
pub(super) const END: u64 = i32::MAX as u64;
/// The most memory for the positions of all open directories, beside those of each one's last answer.
const MEMORY_MAX: usize = if cfg!(test) { 16 << 10 } else { 64 << 20 };
/// The memory of a position, without its name.
const OVERHEAD: usize = 100;

/// The place at which a listing goes on.
#[derive(PartialEq, Eq, Debug)]
pub(super) enum Resume {
    /// At this name, or behind it if it is gone.
    At(Arc<str>),
    /// After so many entries. The position was not given out for this open directory.
    Skipping(u64),
}

/// The positions of all open directories, by their handles.
#[derive(Default)]
pub(super) struct Positions {
    open: HashMap<u64, DirectoryPositions>,
    memory: usize,
}

#[derive(Default)]
struct DirectoryPositions {
    names: BTreeMap<u64, Arc<str>>,
    positions: HashMap<Arc<str>, u64>,
    /// The last position that was given out.
    newest: u64,
    has_forgotten: bool,
}

impl Positions {
    /// Finds a position below [`END`]. If memory is short, the directory then forgets its oldest other positions.
    pub fn resume(&mut self, handle: u64, position: u64) -> Result<Resume, Errno> {
        let listing = self.open.entry(handle).or_default();
        let resume = match listing.names.get(&position) {
            Some(name) => Resume::At(name.clone()),
            None if position < FIRST => Resume::Skipping(0),
            None if listing.has_forgotten => return Err(Errno::EINVAL),
            None => Resume::Skipping(position - FIRST),
        };
        while self.memory > MEMORY_MAX {
            let oldest = listing.names.keys().copied().find(|other| *other != position);
            let Some(name) = oldest.and_then(|oldest| listing.names.remove(&oldest)) else { break };
            listing.positions.remove(&name);
            listing.has_forgotten = true;
            self.memory -= OVERHEAD + name.len();
        }
        Ok(resume)
    }

    /// The position of a name. If it has none yet, it gets one of `position_min` or more.
    pub fn of(&mut self, handle: u64, name: &str, position_min: u64) -> u64 {
        let listing = self.open.entry(handle).or_default();
        if let Some(known) = listing.positions.get(name) {
            return *known;
        }
        listing.newest = position_min.max(listing.newest + 1);
        listing.newest += u64::from(listing.newest == END);
        let name = Arc::<str>::from(name);
        self.memory += OVERHEAD + name.len();
        listing.names.insert(listing.newest, name.clone());
        listing.positions.insert(name, listing.newest);
        listing.newest
    }

    pub fn close(&mut self, handle: u64) {
        let names = self.open.remove(&handle).into_iter().flat_map(|listing| listing.names.into_values());
        self.memory -= names.map(|name| OVERHEAD + name.len()).sum::<usize>();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_keeps_its_position_and_an_unknown_position_counts() {
        let mut positions = Positions::default();
        assert_eq!(["b", "c", "a", "b"].map(|name| positions.of(1, name, FIRST)), [2, 3, 4, 2]);
        assert_eq!(positions.resume(1, 3), Ok(Resume::At("c".into())));
        assert_eq!(positions.resume(1, 0), Ok(Resume::Skipping(0)));
        assert_eq!(positions.resume(2, 3), Ok(Resume::Skipping(1)));
    }

    #[test]
    fn a_listing_of_any_length_takes_bounded_memory_and_a_forgotten_position_is_refused() {
        let mut positions = Positions::default();
        for n in 0..5000 {
            let position = positions.of(1, &format!("{n:04}"), FIRST);
            assert_eq!(positions.resume(1, position), Ok(Resume::At(format!("{n:04}").into())));
            assert!(positions.memory <= MEMORY_MAX);
        }
        assert_eq!(positions.resume(1, 4990), Ok(Resume::At("4988".into())));
        assert_eq!(positions.resume(1, 7), Err(Errno::EINVAL));
        assert_eq!(positions.resume(1, 0), Ok(Resume::Skipping(0)));
        positions.close(1);
        assert_eq!(positions.memory, 0);
    }
}
