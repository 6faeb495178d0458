//! The answer of a writer or a standby to another process that asks how it stands.
//!
//! Each line is a word and its fields, separated by tabs.

use crate::base::states::Relation;
use crate::base::time::{micros_of, time_of};
use crate::health::condition::{Condition, Severity, one_line};
use std::time::SystemTime;

/// The request. Every user who can reach the control socket may send it.
pub(crate) const STATUS: &str = "status";

#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub(crate) struct ProcessStatus {
    pub conditions: Vec<Condition>,
    /// For a standby: the last time at which its bucket had nothing newer.
    pub caught_up: Option<SystemTime>,
}

impl ProcessStatus {
    pub fn encode(&self) -> String {
        let condition = |Condition { name, severity, since, cause, action, .. }: &Condition| {
            format!("condition\t{name}\t{severity}\t{}\t{cause}\t{action}\n", micros_of(*since))
        };
        let caught_up = self.caught_up.map(|time| format!("caught_up\t{}\n", micros_of(time)));
        self.conditions.iter().map(condition).chain(caught_up).collect()
    }

    /// None if a line is malformed.
    pub fn decode(text: &str) -> Option<ProcessStatus> {
        let is_name = |name: &str| name.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'_');
        let mut status = ProcessStatus::default();
        for line in text.lines() {
            match line.split('\t').collect::<Vec<_>>()[..] {
                ["condition", name, severity, since, cause, action] if is_name(name) => {
                    status.conditions.push(Condition {
                        name: name.into(),
                        severity: match severity {
                            "notice" => Severity::Notice,
                            "warning" => Severity::Warning,
                            _ => Severity::Critical,
                        },
                        since: time_of(since.parse().ok()?),
                        cause: one_line(cause),
                        action: one_line(action),
                        relation: Relation::Itself,
                    });
                }
                ["caught_up", time] => status.caught_up = Some(time_of(time.parse().ok()?)),
                _ => return None,
            }
        }
        Some(status)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::health::condition::ConditionKind;

    #[test]
    fn a_status_returns_from_its_text_with_the_conditions_of_later_releases() {
        let conditions = ConditionKind::ALL.iter().map(|kind| Condition::at(*kind, time_of(7), "a\tb\nc")).collect();
        let status = ProcessStatus { conditions, caught_up: Some(time_of(9)) };
        assert_eq!(ProcessStatus::decode(&status.encode()), Some(status));
        let later = ProcessStatus::decode("condition\tqueue_full\tfatal\t1\twhy\twait\n").unwrap();
        let [condition] = &later.conditions[..] else { panic!("{later:?}") };
        assert_eq!((&*condition.name, condition.severity, condition.kind()), ("queue_full", Severity::Critical, None));
        for text in ["load\t3", "condition\tx", "condition\ta\"b\twarning\t1\twhy\twait", "caught_up\t-1"] {
            assert_eq!(ProcessStatus::decode(text), None, "{text}");
        }
    }
}
