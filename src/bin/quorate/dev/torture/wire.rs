//! The requests that a node of the torture test gets, and its answers: one line of JSON each. `tests/sites` speaks them, too.

use super::lists::{ListEnd, ListSet, Lists};
use serde_json::{Value, json};

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum CallKind {
    /// A transaction that waits for its commit. Without appends it changes no byte.
    Commit,
    /// The same, and it waits until the backup has the commit.
    Ship,
    /// A commit that changes no list.
    Ballast,
    /// A read that must have every acknowledged commit.
    FreshRead,
    /// A read that may lag.
    Read,
    /// A read of all lists, whole.
    Audit,
    /// The primary of several sites makes the lists. It can be repeated until they have entries.
    Create,
    /// The writer mounts its files.
    Mount,
    Unmount,
    /// Shifts the node's wall clock by this many seconds from the true time.
    Clock(i64),
}

impl CallKind {
    pub fn name(self) -> &'static str {
        match self {
            CallKind::Commit => "commit",
            CallKind::Ship => "shipped commit",
            CallKind::Ballast => "ballast",
            CallKind::FreshRead => "fresh read",
            CallKind::Read => "read",
            CallKind::Audit => "audit",
            CallKind::Create => "create",
            CallKind::Mount => "mount",
            CallKind::Unmount => "unmount",
            CallKind::Clock(_) => "clock",
        }
    }
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct NodeCall {
    pub kind: CallKind,
    pub reads: ListSet,
    /// A part of `reads`.
    pub appends: ListSet,
}

impl NodeCall {
    /// A call that reads the first list.
    pub fn of(kind: CallKind) -> NodeCall {
        NodeCall { kind, reads: ListSet::FIRST, appends: ListSet::default() }
    }

    /// A call that appends to the first list.
    pub fn appending(kind: CallKind) -> NodeCall {
        NodeCall { appends: ListSet::FIRST, ..NodeCall::of(kind) }
    }

    pub fn to_line(self, id: u64) -> String {
        let seconds = if let CallKind::Clock(seconds) = self.kind { seconds } else { 0 };
        json!([id, self.kind.name(), self.reads.0, self.appends.0, seconds]).to_string()
    }

    pub fn parse(line: &str) -> Option<(u64, NodeCall)> {
        use CallKind::{Audit, Ballast, Clock, Commit, Create, FreshRead, Mount, Read, Ship, Unmount};
        let (id, name, reads, appends, seconds): (u64, String, u8, u8, i64) = serde_json::from_str(line).ok()?;
        let kinds = [Commit, Ship, Ballast, FreshRead, Read, Audit, Create, Mount, Unmount, Clock(seconds)];
        let kind = kinds.into_iter().find(|kind| kind.name() == name)?;
        Some((id, NodeCall { kind, reads: ListSet(reads), appends: ListSet(appends) }))
    }
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub enum NodeAnswer {
    /// The ends of the lists before the call's own appends, and the address of its commit or state.
    Done {
        seen: Vec<(usize, ListEnd)>,
        lsn: u64,
    },
    Audited(Lists),
    /// The call had no effect.
    Refused(String),
    /// The call may have had its effect.
    Unknown(String),
    /// The data are damaged.
    Damaged(String),
}

impl NodeAnswer {
    pub fn to_line(&self, id: u64) -> String {
        let (name, content) = match self {
            NodeAnswer::Done { seen, lsn } => {
                let seen: Vec<_> = seen.iter().map(|(list, end)| (list, end.len, end.id)).collect();
                ("done", json!([seen, lsn]))
            }
            NodeAnswer::Audited(lists) => ("audited", json!(lists)),
            NodeAnswer::Refused(why) => ("refused", json!(why)),
            NodeAnswer::Unknown(why) => ("unknown", json!(why)),
            NodeAnswer::Damaged(why) => ("damaged", json!(why)),
        };
        json!([id, name, content]).to_string()
    }

    pub fn parse(line: &str) -> Option<(u64, NodeAnswer)> {
        let (id, name, content): (u64, String, Value) = serde_json::from_str(line).ok()?;
        let answer = match name.as_str() {
            "done" => {
                let (seen, lsn): (Vec<(usize, usize, u64)>, u64) = serde_json::from_value(content).ok()?;
                let seen = seen.into_iter().map(|(list, len, id)| (list, ListEnd { len, id })).collect();
                NodeAnswer::Done { seen, lsn }
            }
            "audited" => NodeAnswer::Audited(serde_json::from_value(content).ok()?),
            "refused" => NodeAnswer::Refused(content.as_str()?.into()),
            "unknown" => NodeAnswer::Unknown(content.as_str()?.into()),
            "damaged" => NodeAnswer::Damaged(content.as_str()?.into()),
            _ => return None,
        };
        Some((id, answer))
    }

    /// The reason of an answer that is no success.
    pub fn failure(&self) -> &str {
        match self {
            NodeAnswer::Refused(why) | NodeAnswer::Unknown(why) | NodeAnswer::Damaged(why) => why,
            NodeAnswer::Done { .. } | NodeAnswer::Audited(_) => "",
        }
    }
}
