//! Follows the conditions of one process, and turns their changes into events.

use crate::health::condition::{Condition, in_order};
use crate::health::event::Event;

/// The conditions of one process from one check to the next.
#[derive(Clone, Debug, Default)]
pub(crate) struct ConditionList(Vec<Condition>);

impl ConditionList {
    /// Takes all that holds now. A condition that held before keeps its time. Returns the changes.
    pub fn update(&mut self, found: Vec<Condition>) -> Vec<Event> {
        let before = std::mem::replace(&mut self.0, in_order(found));
        let mut events = Vec::new();
        for condition in &mut self.0 {
            match before.iter().find(|old| old.name == condition.name) {
                Some(old) => condition.since = old.since,
                None => events.extend(condition.kind().map(|kind| Event::ConditionBegan { kind })),
            }
        }
        let ended = before.iter().filter(|old| self.0.iter().all(|condition| condition.name != old.name));
        events.extend(ended.filter_map(Condition::kind).map(|kind| Event::ConditionEnded { kind }));
        events
    }

    pub fn now(&self) -> Vec<Condition> {
        self.0.clone()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::time::time_of;
    use crate::health::condition::ConditionKind::{BackupLate, MountFull, SlotUnavailable};

    #[test]
    fn a_condition_begins_once_keeps_its_time_and_ends_once() {
        let at = |kind, micros| Condition::at(kind, time_of(micros), format!("at\n{micros}"));
        let mut list = ConditionList::default();
        assert_eq!(list.update(vec![at(BackupLate, 1)]), [Event::ConditionBegan { kind: BackupLate }]);
        let found = vec![at(BackupLate, 2), at(BackupLate, 3), at(MountFull, 2)];
        assert_eq!(list.update(found), [Event::ConditionBegan { kind: MountFull }]);
        assert_eq!(list.now(), [at(MountFull, 2), Condition { cause: "at 2".into(), ..at(BackupLate, 1) }]);
        let changes = [Event::ConditionBegan { kind: SlotUnavailable }, Event::ConditionEnded { kind: BackupLate }];
        assert_eq!(list.update(vec![at(MountFull, 4), at(SlotUnavailable, 4)]), changes);
    }
}
