//! The record of each slot's faults, which outlasts the writer.

use serde::{Deserialize, Serialize};

/// A disk counts as failing from this number of incidents on.
const INCIDENTS_FAILING: u32 = 3;

/// What has gone wrong with a slot since it was last rebuilt in an empty directory, or since
/// [`Volume::forget_faults`](crate::Volume::forget_faults).
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[non_exhaustive]
pub struct FaultCounts {
    /// Repairs of damaged data. Catching up after an absence or a crash does not count.
    pub repairs: u32,
    /// Reads and writes that failed, other than for lack of space.
    pub errors: u32,
    /// How often the slot became unavailable, other than by a full disk, a drill or a replacement.
    pub departures: u32,
    /// Occasions with repairs or errors. One lasts until a scrub ends or the volume is closed, and at most an hour.
    pub incidents: u32,
}

impl FaultCounts {
    /// Whether the faults keep coming back, so that the disk should be replaced.
    pub fn is_failing(&self) -> bool {
        self.incidents >= INCIDENTS_FAILING
    }
}

impl std::fmt::Display for FaultCounts {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "repairs: {}, errors: {}, departures: {}", self.repairs, self.errors, self.departures)
    }
}

impl std::iter::Sum for FaultCounts {
    fn sum<I: Iterator<Item = FaultCounts>>(all: I) -> FaultCounts {
        all.fold(FaultCounts::default(), |sum, next| FaultCounts {
            repairs: sum.repairs.saturating_add(next.repairs),
            errors: sum.errors.saturating_add(next.errors),
            departures: sum.departures.saturating_add(next.departures),
            incidents: sum.incidents.saturating_add(next.incidents),
        })
    }
}
