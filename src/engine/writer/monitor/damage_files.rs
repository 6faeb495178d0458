//! Records the damage that repair has found in the metadata, so that it is still reported after the writer
//! ends.

use crate::base::lsn::SlotSet;
use crate::engine::disk::short_timeout::with_short_timeout;
use crate::engine::repair::damage::KnownDamage;
use crate::engine::slot::placement::Azs;
use crate::engine::slot::side::stored_conditions;
use crate::engine::slot::side::stored_conditions::OF_DAMAGE;
use crate::health::condition::{Condition, ConditionKind};

#[derive(Default)]
pub(super) struct DamageFiles {
    /// The conditions that earlier writers have left. None until they are read.
    earlier: Option<Vec<Condition>>,
    /// For each kind of damage: whether this writer last recorded it on disk (true) or cleared the record (false), and
    /// the slots that were live then.
    written: [Option<(bool, SlotSet)>; 2],
}

impl DamageFiles {
    /// Reads the damage that earlier writers have recorded. Once is enough, because only the writer changes it.
    pub fn read(&mut self, azs: &Azs, live: SlotSet) {
        self.earlier.get_or_insert_with(|| stored_conditions::read_of(&azs.only(live), OF_DAMAGE));
    }

    /// Updates the recorded damage. It touches no disk unless the damage has changed.
    pub fn write(&mut self, azs: &Azs, live: SlotSet, damage: &KnownDamage) {
        for (i, kind) in OF_DAMAGE.into_iter().enumerate() {
            let cause = cause(kind, damage);
            if cause.is_some() {
                self.read(azs, live);
            }
            let is_own = self.written[i].is_some() && self.left_by_earlier(kind).is_none();
            let is_known = cause.is_some() || damage.is_complete || is_own;
            let state = Some((cause.is_some(), live));
            // If it cannot be recorded, the next call tries again.
            if is_known
                && state != self.written[i]
                && with_short_timeout(|| stored_conditions::set(&azs.only(live), kind, cause.map(Into::into))).is_ok()
            {
                self.written[i] = state;
            }
        }
    }

    /// Returns the condition for this kind of damage, if this writer or an earlier one has found such damage.
    pub fn condition(&self, kind: ConditionKind, damage: &KnownDamage) -> Option<Condition> {
        if !damage.is_complete
            && let Some(earlier) = self.left_by_earlier(kind)
        {
            return Some(earlier.clone());
        }
        Some(Condition::new(kind, cause(kind, damage)?))
    }

    fn left_by_earlier(&self, kind: ConditionKind) -> Option<&Condition> {
        self.earlier.iter().flatten().find(|condition| condition.kind() == Some(kind))
    }
}

fn cause(kind: ConditionKind, damage: &KnownDamage) -> Option<String> {
    if kind == ConditionKind::NoGoodCopy {
        damage.no_copy.first().map(|gap| format!("repair found no good copy of the log at LSN {}", gap.from))
    } else {
        damage.differing.first().map(|gap| format!("repair found valid copies that differ at LSN {}", gap.from))
    }
}
