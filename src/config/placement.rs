//! The directories of a volume, as the user names them.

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

/// The directories of a volume: one path, or three.
///
/// Given a single path, quorate creates the three directories inside it. That is convenient for experiments, but all copies
/// then share one disk. Given three paths, put each on a separate disk.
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
    /// Takes any number of paths. Opening and creating require exactly one or three.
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
        let azs = match &self.paths[..] {
            [one] => ["az-0", "az-1", "az-2"].map(|az| one.join(az)).into(),
            _ => self.paths.clone(),
        };
        Ok(Placement::new(azs.into_iter().map(|az: PathBuf| az.join(FORKS).join(name))))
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

impl<P: Into<PathBuf>> From<[P; 3]> for Placement {
    fn from(paths: [P; 3]) -> Placement {
        Placement::new(paths)
    }
}

/// The directories of a store: any `AsRef<Path>`, an array of three of them, or a [`Placement`]. The compiler infers `How`.
#[diagnostic::on_unimplemented(note = "pass a path, an array of three paths, or a `Placement`")]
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
