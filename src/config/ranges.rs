//! Options with a limited range. Their setters cannot fail, so a value outside of the range is refused by the next open.

use crate::error::OpenError;
use std::collections::BTreeMap;
use std::fmt::Debug;
use std::ops::RangeInclusive;

/// For each option whose last value was out of range, the message that refuses it.
#[derive(Clone, Debug, Default)]
pub(crate) struct OutOfRange(BTreeMap<&'static str, String>);

impl OutOfRange {
    /// Notes whether an option's value lies in its range, which `allowed` describes. Returns the nearest value that does.
    pub fn note<T: Ord + Copy + Debug>(
        &mut self,
        name: &'static str,
        value: T,
        range: RangeInclusive<T>,
        allowed: &str,
    ) -> T {
        match range.contains(&value) {
            true => self.0.remove(name),
            false => self.0.insert(name, format!("{name} is {value:?}: it must be {allowed}")),
        };
        value.clamp(*range.start(), *range.end())
    }

    pub fn check(&self) -> Result<(), OpenError> {
        self.0.values().next().map_or(Ok(()), |refusal| Err(OpenError::Options(refusal.clone())))
    }
}
