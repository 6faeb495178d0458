//! The pin with which a parent retains the state that a fork started from.
//!
//! The pin's name begins with a control character, which no snapshot name does. Releases without forks treat the pin as
//! a snapshot, so they keep the state too.

use crate::engine::checkpoint::retention::{PINS_MAX, Pin, Retention};
use crate::error::HistoryError;
use serde::{Deserialize, Serialize};
use uuid::{Builder, Uuid, Version};

const PREFIX: char = '\u{1}';
/// A volume can pin only a limited number of states. This many pins are reserved for snapshots and for undoing rewinds,
/// so forks cannot use them.
const PINS_RESERVED: usize = 32;

/// Whether backups exclude the fork with this ID. The flag is stored in the UUID's version field, so it is present
/// wherever the ID is: in the parent's list of pinned states, and in each of the fork's superblocks.
pub fn is_left_out(id: Uuid) -> bool {
    id.get_version() == Some(Version::Custom)
}

/// Marks a new fork ID as excluded from backups.
pub fn left_out(id: Uuid) -> Uuid {
    Builder::from_bytes(id.into_bytes()).with_version(Version::Custom).into_uuid()
}

/// The creation time of the fork with this ID, in microseconds. A fork ID begins with that time, in milliseconds.
pub fn created_us(id: Uuid) -> u64 {
    (id.as_u128() >> 80) as u64 * 1000
}

/// Identifies the fork for which a parent pins (retains) a state.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct ForkPin {
    /// The identity of the fork's log, which its restored copies and standbys share.
    pub id: Uuid,
    /// The fork's name; `None` for a scratch fork.
    pub name: Option<String>,
}

impl ForkPin {
    pub fn encode(&self) -> String {
        format!("{PREFIX}{} {}", self.id, self.name.as_deref().unwrap_or_default())
    }

    /// Parses the name of a pinned state. Returns `None` if the state is not pinned for a fork.
    pub fn decode(text: &str) -> Option<ForkPin> {
        let (id, name) = text.strip_prefix(PREFIX)?.split_once(' ')?;
        let name = if name.is_empty() { None } else { Some(name.into()) };
        Some(ForkPin { id: id.parse().ok()?, name })
    }
}

impl Pin {
    pub fn is_snapshot(&self) -> bool {
        !self.is_undo() && !self.is_fork()
    }

    pub fn is_fork(&self) -> bool {
        self.name.starts_with(PREFIX)
    }
}

impl Retention {
    /// The states that are pinned because forks started from them, oldest first.
    pub fn forks(&self) -> impl Iterator<Item = (ForkPin, &Pin)> {
        self.pins.iter().filter_map(|pin| Some((ForkPin::decode(&pin.name)?, pin)))
    }

    /// The identities and the names of the named forks.
    pub fn named_forks(&self) -> impl Iterator<Item = (Uuid, String)> {
        self.forks().filter_map(|(fork, _)| Some((fork.id, fork.name?)))
    }

    /// Pins the state from which a fork starts, unless that pin exists already. If the pin names a past state, fails
    /// unless that state can still be restored.
    pub fn hold_fork(&mut self, pin: Pin) -> Result<(), HistoryError> {
        if self.pins.iter().any(|other| other.name == pin.name) {
            return Ok(());
        }
        if !pin.redo.is_none() && !self.can_restore(pin.redo, pin.lsn) {
            let oldest = self.bases.first().map_or(pin.lsn, |base| base.redo);
            return Err(HistoryError::NotKept { what: format!("LSN {}", pin.lsn), oldest });
        }
        let name_of = |pin: &Pin| ForkPin::decode(&pin.name).and_then(|fork| fork.name);
        if let Some(name) = name_of(&pin)
            && self.named_forks().any(|(_, other)| other == name)
        {
            return Err(HistoryError::Exists(name));
        }
        if self.pins.len() >= PINS_MAX - PINS_RESERVED {
            return Err(HistoryError::TooManyForks(self.pins.len()));
        }
        self.pins.push(pin);
        Ok(())
    }

    pub fn release_forks(&mut self, ids: &[Uuid]) {
        self.pins.retain(|pin| ForkPin::decode(&pin.name).is_none_or(|fork| !ids.contains(&fork.id)));
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::lsn::Lsn;
    use crate::engine::checkpoint::retention::RestoreBase;

    fn pin(id: u128, name: Option<&str>, redo: u64) -> Pin {
        let name = ForkPin { id: Uuid::from_u128(id), name: name.map(String::from) }.encode();
        Pin { name, lsn: Lsn(redo), wall_us: 0, age_us: 0, base: Lsn::NONE, redo: Lsn(redo) }
    }

    #[test]
    fn a_fork_holds_only_a_kept_state_and_leaves_pins_to_others() {
        let mut past =
            Retention { bases: vec![RestoreBase { redo: Lsn(8192), ..Default::default() }], ..Default::default() };
        assert!(matches!(past.hold_fork(pin(1, None, 4096)), Err(HistoryError::NotKept { .. })));
        for again in [pin(1, Some("trial"), 8192), pin(2, None, 0), pin(2, None, 0)] {
            past.hold_fork(again).unwrap();
        }
        assert!(matches!(past.hold_fork(pin(9, Some("trial"), 0)), Err(HistoryError::Exists(_))));
        assert_eq!(past.pins[0].name, "\u{1}00000000-0000-0000-0000-000000000001 trial");
        assert_eq!(past.forks().map(|(fork, _)| fork.name).collect::<Vec<_>>(), [Some("trial".into()), None]);
        assert!(past.snapshot(&past.pins[0].name).is_none());
        let refused = (3..).find(|id| past.hold_fork(pin(*id, None, 0)).is_err());
        assert_eq!(refused, Some(225));
        past.release_forks(&(2..300).map(Uuid::from_u128).collect::<Vec<_>>());
        assert_eq!(past.pins.len(), 1);
    }
}
