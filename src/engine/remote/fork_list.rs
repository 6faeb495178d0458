//! The list of a volume's named forks that is stored in its lineage. The list is readable without a key, and determines
//! which fork backups are valid. This module does no I/O.

use crate::config::placement::is_fork_name;
#[cfg(feature = "backup")]
use crate::engine::checkpoint::fork_pin::is_left_out;
#[cfg(feature = "backup")]
use crate::engine::remote::objects::put_numbers;
use crate::engine::remote::objects::take_numbers;
use uuid::Uuid;

/// The maximum number of removed forks in a list. Beyond this limit the oldest are forgotten, and their objects stay in
/// the bucket.
#[cfg(feature = "backup")]
const REMOVED_MAX: usize = 16_384;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum ForkState {
    /// The fork was created without a backup.
    LeftOut,
    /// The fork's first upload may not have finished.
    Pending,
    /// The fork was restorable from its backup at some time. If the bucket now has no restorable state of the fork, the
    /// backup is damaged.
    Stored,
    /// The fork was removed this many seconds after the backup began. Past states of its parent still include it.
    Removed(u64),
    /// The fork's objects are being deleted.
    Expired,
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ListedFork {
    pub id: Uuid,
    pub name: String,
    pub state: ForkState,
}

#[cfg(feature = "backup")]
impl ListedFork {
    pub fn exists(&self) -> bool {
        !matches!(self.state, ForkState::Removed(_) | ForkState::Expired)
    }

    /// Whether the fork exists and should be backed up.
    pub fn needs_backup(&self) -> bool {
        matches!(self.state, ForkState::Pending | ForkState::Stored)
    }
}

/// Updates `list`, a lineage's list of forks, to match the forks in `held`, for which the volume retains states. `age`
/// is the time since the backup began, and `keep` is its retention period, both in seconds.
#[cfg(feature = "backup")]
pub fn updated(
    list: &[ListedFork],
    held: &[(Uuid, String)],
    has_state: impl Fn(Uuid) -> bool,
    age: u64,
    keep: u64,
) -> Vec<ListedFork> {
    let removed = list.iter().filter(|fork| held.iter().all(|(id, _)| *id != fork.id)).map(|fork| {
        let state = match fork.state {
            ForkState::Removed(at) if age > at.saturating_add(keep) => ForkState::Expired,
            _ if fork.exists() => ForkState::Removed(age),
            state => state,
        };
        ListedFork { state, ..fork.clone() }
    });
    let mut next: Vec<ListedFork> = removed.collect();
    next.drain(..next.len().saturating_sub(REMOVED_MAX));
    for (id, name) in held.iter().cloned() {
        let is_stored = has_state(id) || list.iter().any(|fork| fork.id == id && fork.state == ForkState::Stored);
        let state = if is_left_out(id) {
            ForkState::LeftOut
        } else if is_stored {
            ForkState::Stored
        } else {
            ForkState::Pending
        };
        next.push(ListedFork { id, name, state });
    }
    next
}

#[cfg(feature = "backup")]
pub fn encode(list: &[ListedFork], out: &mut Vec<u8>) {
    put_numbers(out, &[list.len() as u64]);
    for fork in list {
        let (state, age) = match fork.state {
            ForkState::LeftOut => (0, 0),
            ForkState::Pending => (1, 0),
            ForkState::Stored => (2, 0),
            ForkState::Removed(age) => (3, age),
            ForkState::Expired => (4, 0),
        };
        out.extend_from_slice(fork.id.as_bytes());
        put_numbers(out, &[state, age, fork.name.len() as u64]);
        out.extend_from_slice(fork.name.as_bytes());
    }
}

pub fn decode(bytes: &mut &[u8]) -> Option<Vec<ListedFork>> {
    use ForkState::{Expired, LeftOut, Pending, Removed, Stored};
    let [count] = take_numbers(bytes)?;
    let one = |_| {
        let id = Uuid::from_slice(bytes.split_off(..16)?).ok()?;
        let [state, age, len] = take_numbers(bytes)?;
        let state = *[LeftOut, Pending, Stored, Removed(age), Expired].get(state as usize)?;
        let name = str::from_utf8(bytes.split_off(..len as usize)?).ok().filter(|name| is_fork_name(name))?;
        Some(ListedFork { id, name: name.into(), state })
    };
    (0..count).map(one).collect()
}

#[cfg(feature = "backup")]
#[cfg(test)]
mod tests {
    use super::ForkState::*;
    use super::*;

    fn list(state: Option<ForkState>, name: &str) -> Vec<ListedFork> {
        Vec::from_iter(state.map(|state| ListedFork { id: Uuid::nil(), name: name.into(), state }))
    }

    #[test]
    fn a_fork_is_pending_then_stored_and_expires_after_its_removal() {
        for (before, is_held, has_state, after) in [
            (None, false, false, None),
            (None, true, false, Some(Pending)),
            (Some(Pending), true, true, Some(Stored)),
            (Some(Stored), true, false, Some(Stored)),
            (Some(Stored), false, true, Some(Removed(100))),
            (Some(Pending), false, false, Some(Removed(100))),
            (Some(Removed(90)), false, false, Some(Removed(90))),
            (Some(Removed(89)), false, false, Some(Expired)),
            (Some(Expired), false, false, Some(Expired)),
            (Some(Expired), true, false, Some(Pending)),
        ] {
            let held = Vec::from_iter(is_held.then(|| (Uuid::nil(), "a".into())));
            assert_eq!(updated(&list(before, "a"), &held, |_| has_state, 100, 10), list(after, "a"), "{before:?}");
        }
    }

    #[test]
    fn a_list_returns_from_its_bytes_unless_a_name_is_not_that_of_a_fork() {
        for state in [LeftOut, Pending, Stored, Removed(7), Expired] {
            for (name, is_valid) in [("trial", true), ("../trial", false), ("", false)] {
                let mut bytes = Vec::new();
                encode(&list(Some(state), name), &mut bytes);
                assert_eq!(decode(&mut &bytes[..]), is_valid.then(|| list(Some(state), name)));
            }
        }
    }
}
