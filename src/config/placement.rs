//! The directories of a volume, as the user names them.

use crate::base::lsn::{SLOTS, Slot, SlotSet};
use crate::error::ForkError;
use std::path::{Path, PathBuf};

/// The directory in an AZ that has the AZs of the named forks.
pub(crate) const FORKS: &str = "forks";
/// The most bytes of a fork's name.
const FORK_NAME_MAX: usize = 64;

pub(crate) fn is_fork_name(name: &str) -> bool {
    let is_plain = name.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"._-".contains(&byte));
    is_plain && name.len() <= FORK_NAME_MAX && name.starts_with(|first: char| first.is_ascii_alphanumeric())
}

/// The directories of a volume: one, two or three paths.
///
/// Given a single path, quorate creates three directories inside it. That is convenient for experiments, but all copies
/// then share one disk. Given two or three paths, put each on a separate disk. The loss of one disk then loses nothing.
/// With three, commits go on. With two, they stop until an empty directory takes the lost one's place.
///
/// ```
/// use quorate::Placement;
/// let trial = Placement::from("/tmp/trial");
/// let real = Placement::from(["/disk-a/vol", "/disk-b/vol", "/disk-c/vol"]);
/// # let _ = (trial, real);
/// ```
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Placement {
    paths: Vec<PathBuf>,
}

impl Placement {
    /// Takes any number of paths. Opening and creating require one, two or three.
    pub fn new<P: Into<PathBuf>>(paths: impl IntoIterator<Item = P>) -> Placement {
        Placement { paths: paths.into_iter().map(Into::into).collect() }
    }

    /// The paths as they were given.
    pub fn paths(&self) -> &[PathBuf] {
        &self.paths
    }

    /// The directories of this volume's named fork. Every call that opens a volume accepts them.
    ///
    /// # Errors
    /// [`ForkError::Name`]. Whether the fork exists is not checked.
    pub fn fork(&self, name: &str) -> Result<Placement, ForkError> {
        if !is_fork_name(name) {
            return Err(ForkError::Name(name.into()));
        }
        Ok(self.azs().of_fork(name).into())
    }

    /// The directories of the six slots, whether or not they exist. There must be one, two or three paths.
    #[doc(hidden)]
    pub fn slots(&self) -> [PathBuf; SLOTS] {
        self.azs().slots()
    }

    pub(crate) fn azs(&self) -> AzPaths {
        match &self.paths[..] {
            [one] => ["az-0", "az-1", "az-2"].map(|az| one.join(az)).into_iter().collect(),
            several => several.iter().cloned().collect(),
        }
    }

    /// Whether there is only one path.
    #[doc(hidden)]
    pub fn is_single(&self) -> bool {
        self.paths.len() == 1
    }
}

impl<P: AsRef<Path> + ?Sized> From<&P> for Placement {
    fn from(path: &P) -> Placement {
        Placement::new([path.as_ref()])
    }
}

impl From<String> for Placement {
    fn from(path: String) -> Placement {
        Placement::new([path])
    }
}

impl From<PathBuf> for Placement {
    fn from(path: PathBuf) -> Placement {
        Placement::new([path])
    }
}

impl From<AzPaths> for Placement {
    fn from(azs: AzPaths) -> Placement {
        Placement::new(azs.0)
    }
}

impl<P: Into<PathBuf>> From<[P; 2]> for Placement {
    fn from(paths: [P; 2]) -> Placement {
        Placement::new(paths)
    }
}

impl<P: Into<PathBuf>> From<[P; 3]> for Placement {
    fn from(paths: [P; 3]) -> Placement {
        Placement::new(paths)
    }
}

/// The directories of a store: any `AsRef<Path>`, an array of two or three of them, or a [`Placement`]. The compiler infers `How`.
#[diagnostic::on_unimplemented(note = "pass a path, an array of two or three paths, or a `Placement`")]
pub trait AsPlacement<How> {
    /// The directories.
    #[doc(hidden)]
    fn into_placement(self) -> Placement;
}

impl<P: AsRef<Path>> AsPlacement<PathBuf> for P {
    fn into_placement(self) -> Placement {
        Placement::from(&self)
    }
}

impl<P: AsRef<Path>> AsPlacement<Placement> for [P; 2] {
    fn into_placement(self) -> Placement {
        Placement::new(self.iter().map(P::as_ref))
    }
}

impl<P: AsRef<Path>> AsPlacement<Placement> for [P; 3] {
    fn into_placement(self) -> Placement {
        Placement::new(self.iter().map(P::as_ref))
    }
}

impl AsPlacement<Placement> for Placement {
    fn into_placement(self) -> Placement {
        self
    }
}

impl AsPlacement<Placement> for &Placement {
    fn into_placement(self) -> Placement {
        self.clone()
    }
}

/// The paths of a volume's two or three AZs.
///
/// A rule that needs two AZs means the same for both numbers: a write that has reached two is found in any two of three,
/// and in either of two. Lists with an entry for each AZ may have a third one in any case, which then is empty.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct AzPaths(Vec<PathBuf>);

impl AzPaths {
    /// The paths, for a call on all AZs.
    pub fn all(&self) -> Vec<Option<&PathBuf>> {
        self.iter().map(Some).collect()
    }

    pub fn az_of(&self, slot: Slot) -> usize {
        slot.az_among(self.len())
    }

    pub fn slots_in(&self, az: usize) -> SlotSet {
        Slot::ALL.into_iter().filter(|slot| self.az_of(*slot) == az).collect()
    }

    /// The slots whose names may appear in the AZ of `slot`. A move from two AZs to three leaves links to slots 4 and 5.
    pub fn neighbors(&self, slot: Slot) -> SlotSet {
        let az = self.az_of(slot);
        Slot::ALL.into_iter().filter(|other| self.az_of(*other) == az || other.az_among(2) == az).collect()
    }

    /// The path of a slot's directory.
    pub fn slot(&self, slot: Slot) -> PathBuf {
        self[self.az_of(slot)].join(format!("slot-{slot}"))
    }

    pub fn slots(&self) -> [PathBuf; SLOTS] {
        Slot::ALL.map(|slot| self.slot(slot))
    }

    /// The path `<az>/forks/<entry>` in each AZ.
    pub fn of_fork(&self, entry: &str) -> AzPaths {
        self.iter().map(|az| az.join(FORKS).join(entry)).collect()
    }

    /// The directory in which the AZs lie, if the volume was given as a single one.
    pub fn single(&self) -> Option<&Path> {
        self[0].parent().filter(|above| Placement::from(above).azs() == *self)
    }
}

/// The AZs of a volume that has no directories.
impl Default for AzPaths {
    fn default() -> AzPaths {
        AzPaths(vec![PathBuf::new(); 3])
    }
}

impl FromIterator<PathBuf> for AzPaths {
    fn from_iter<I: IntoIterator<Item = PathBuf>>(paths: I) -> AzPaths {
        AzPaths(paths.into_iter().collect())
    }
}

impl std::ops::Deref for AzPaths {
    type Target = [PathBuf];

    fn deref(&self) -> &[PathBuf] {
        &self.0
    }
}
