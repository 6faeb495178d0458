//! Compares the keys of a named fork with the keys of its *root*: the ancestor that is not a fork.
//!
//! A fork's data key is derived from one of the root's data keys, and has the same number. So every user key of the
//! root opens the fork. The root never drops that data key while the fork exists. It retains a state for the fork, or
//! for the fork's ancestor, and that state includes log that is at least as old as the key.

use crate::base::lsn::Lsn;
use crate::engine::seal::keyring::KeyList;

/// Where a fork's newest data key comes from.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum ForkKey {
    /// The fork's data key is derived from the root volume's newest data key, or neither volume is encrypted.
    Present,
    /// A key change of the root volume has not reached the fork, or is unfinished in the fork.
    Former,
    /// The fork's data key is not derived from a key of its root volume: release 0.3.0 generated it at random, or the
    /// root is in an older state. Only the user keys that the fork lists can unwrap it.
    Own { has_same_user_keys: bool },
}

impl ForkKey {
    /// Compares the key lists of a fork and its root. An unencrypted volume has no list.
    pub fn of(fork: Option<&KeyList>, root: Option<&KeyList>) -> ForkKey {
        let (fork, root) = match (fork, root) {
            (None, None) => return ForkKey::Present,
            (None, Some(_)) => return ForkKey::Former,
            (Some(_), None) => return ForkKey::Own { has_same_user_keys: false },
            (Some(fork), Some(root)) => (fork, root),
        };
        if fork.newest.number == root.newest.number {
            return if fork.newest_from() == Lsn::MAX { ForkKey::Former } else { ForkKey::Present };
        } else if root.older.iter().any(|(number, _)| *number == fork.newest.number) {
            return ForkKey::Former;
        }
        let sorted_ids = |list: &KeyList| {
            let mut ids = list.usable_ids();
            ids.sort();
            ids
        };
        ForkKey::Own { has_same_user_keys: sorted_ids(fork) == sorted_ids(root) }
    }

    /// Whether the fork's new log can be decrypted with every user key of the root volume, and with no other user key.
    pub fn is_as_root(self) -> bool {
        matches!(self, ForkKey::Present | ForkKey::Own { has_same_user_keys: true })
    }
}

#[cfg(test)]
mod tests {
    use super::ForkKey::{Former, Own, Present};
    use super::*;
    use crate::health::KeyUse;

    #[test]
    fn the_numbers_and_the_ids_tell_where_a_key_comes_from() {
        let list = |number, ids: &str, until| {
            let wrapped = ids.split(' ').map(|id| (id.into(), vec![1])).collect();
            Some(KeyList { newest: KeyUse { log: Default::default(), number }, wrapped, older: vec![(1, until)] })
        };
        let root = list(2, "a b", Lsn(8));
        for (fork, root, want) in [
            (None, &None, Present),
            (None, &root, Former),
            (list(2, "a", Lsn(8)), &root, Present),
            (list(2, "a b", Lsn::MAX), &root, Former),
            (list(1, "a b", Lsn(8)), &root, Former),
            (list(3, "b a", Lsn(8)), &root, Own { has_same_user_keys: true }),
            (list(3, "a", Lsn(8)), &root, Own { has_same_user_keys: false }),
            (list(3, "a", Lsn(8)), &None, Own { has_same_user_keys: false }),
        ] {
            assert_eq!(ForkKey::of(fork.as_ref(), root.as_ref()), want, "{fork:?}");
        }
    }
}
