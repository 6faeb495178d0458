//! The forms of cold log.

use serde::{Deserialize, Serialize};
use std::fmt;

/// How a volume stores *cold* log, which is the log before the last checkpoint. Commits are always written to six copies. See
/// [the manual](crate::manual::cold).
///
/// ```
/// use quorate::Cold;
/// assert_eq!("2+4".parse::<Cold>().unwrap(), Cold::TwoPlusFour);
/// assert_eq!(Cold::TwoPlusFour.cost(), 3);
/// ```
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Default, Serialize, Deserialize)]
#[non_exhaustive]
pub enum Cold {
    /// Six full copies. Each slot has everything.
    #[default]
    Off,
    /// Six fragments, any two of which can reconstruct the data. One of the three disks is enough.
    TwoPlusFour,
    /// Six fragments, any three of which can reconstruct the data. One of the three disks is not enough.
    ThreePlusThree,
}

impl Cold {
    /// The total bytes stored per byte of cold log: 6, 3 or 2.
    #[doc(hidden)]
    pub fn cost(self) -> u64 {
        6 / u64::from(self.number().max(1))
    }

    /// Its number on disk: that of the data fragments, or 0.
    pub(crate) fn number(self) -> u8 {
        match self {
            Cold::Off => 0,
            Cold::TwoPlusFour => 2,
            Cold::ThreePlusThree => 3,
        }
    }

    pub(crate) fn from_number(number: u64) -> Option<Cold> {
        ALL.into_iter().find(|cold| u64::from(cold.number()) == number)
    }
}

pub(crate) const ALL: [Cold; 3] = [Cold::Off, Cold::TwoPlusFour, Cold::ThreePlusThree];

impl fmt::Display for Cold {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(match self {
            Cold::Off => "off",
            Cold::TwoPlusFour => "2+4",
            Cold::ThreePlusThree => "3+3",
        })
    }
}
