//! Decides what has happened to a server's files since its last start. It does no I/O.

use crate::cluster::server::copy_identity::FileOrigin;
use quorate::HistoryBreak;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum ServerHistory {
    /// Its peers have seen nothing that it lacks.
    Same,
    /// It has lost commits that its peers may have.
    Rewound,
    /// Its origin goes on elsewhere, and keeps the peers. It is new at its first start, and after a rewind.
    Copy { is_new: bool },
    /// It takes the place of its origin. If it is complete, it has all of the origin's commits.
    Successor { is_complete: bool },
}

impl ServerHistory {
    pub fn is_copy(self) -> bool {
        matches!(self, ServerHistory::Copy { .. })
    }
}

/// The volume as it was when the server's history last changed. This goes with the files through rewinds and into copies.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct LastStart {
    pub volume: String,
    /// The number of its newest break, or 0.
    pub last_break: u64,
    /// The end of its log.
    pub lsn: u64,
    pub is_copy: bool,
}

impl LastStart {
    pub fn encode(&self) -> String {
        format!("{} {} {} {}\n", self.volume, self.last_break, self.lsn, if self.is_copy { "copy" } else { "own" })
    }

    pub fn decode(text: &str) -> Option<LastStart> {
        let [volume, last_break, lsn, kind, ..] = text.split_whitespace().collect::<Vec<_>>()[..] else { return None };
        Some(LastStart {
            volume: volume.into(),
            last_break: last_break.parse().ok()?,
            lsn: lsn.parse().ok()?,
            is_copy: kind == "copy",
        })
    }
}

pub struct HistoryFacts {
    pub volume: String,
    /// Files of release 0.3.0 have none.
    pub last: Option<LastStart>,
    pub origin: FileOrigin,
    /// The files are new, or a base backup. Their history is the server's own affair.
    pub is_moved_in: bool,
    /// The settings say so.
    pub replaces_origin: bool,
    /// See [`quorate::Volume::history_breaks`].
    pub breaks: Vec<(u64, HistoryBreak)>,
    /// The place of the last rewind that the log still shows.
    pub rewound_at: Option<u64>,
}

pub fn decide(facts: &HistoryFacts) -> ServerHistory {
    let last = facts.last.as_ref();
    let is_foreign = facts.origin == FileOrigin::NewCopy || last.is_some_and(|last| last.volume != facts.volume);
    let was_copy = last.is_some_and(|last| last.is_copy);
    let seen = last.filter(|_| !is_foreign).map_or(0, |last| last.last_break);
    let new_breaks: Vec<HistoryBreak> =
        facts.breaks.iter().filter(|(number, _)| *number > seen).map(|(_, kind)| *kind).collect();
    let log_shows_rewind = last.zip(facts.rewound_at).is_some_and(|(last, at)| at > last.lsn);
    let is_rewound = log_shows_rewind || new_breaks.contains(&HistoryBreak::Rewind);
    let is_promoted = new_breaks.iter().any(|kind| *kind != HistoryBreak::Rewind);

    // The successor of a copy is a copy.
    let has_replaced = facts.replaces_origin || is_promoted && !was_copy;
    match facts.origin {
        FileOrigin::Itself if facts.is_moved_in => ServerHistory::Same,
        FileOrigin::Itself if !is_foreign && !was_copy && !is_promoted => {
            if is_rewound {
                ServerHistory::Rewound
            } else {
                ServerHistory::Same
            }
        }
        origin if origin != FileOrigin::Itself && !has_replaced => {
            ServerHistory::Copy { is_new: is_foreign || !new_breaks.is_empty() || is_rewound }
        }
        _ => ServerHistory::Successor {
            is_complete: new_breaks.last() == Some(&HistoryBreak::Switch) && !log_shows_rewind && !was_copy,
        },
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use FileOrigin::{Copy, Itself, NewCopy};
    use HistoryBreak::{Promotion, Rewind, Switch};
    use ServerHistory::{Rewound, Same};

    #[test]
    fn each_route_has_its_history() {
        let [old_copy, new_copy] = [false, true].map(|is_new| ServerHistory::Copy { is_new });
        let [lossy, complete] = [false, true].map(|is_complete| ServerHistory::Successor { is_complete });
        // The route; the last start; the origin; the breaks; the last rewind in the log; the history.
        let table: [(&str, &str, _, &[_], _, _); 19] = [
            ("a restart", "this 5 100 own", Itself, &[(5, Rewind)], Some(90), Same),
            ("replaced disks", "this 5 100 own", Itself, &[], None, Same),
            ("an upgrade", "", Itself, &[], Some(90), Same),
            ("moved in", "other 0 100 own", Itself, &[(5, Rewind)], None, Same),
            ("a rewind or a choice", "this 5 100 own", Itself, &[(6, Rewind)], None, Rewound),
            ("a crash just after a rewind", "this 5 100 own", Itself, &[(5, Rewind)], Some(101), Rewound),
            ("a rewind to before the upgrade", "", Itself, &[(5, Rewind)], None, Rewound),
            ("a rewind of a successor", "this 5 100 own", Itself, &[(5, Switch), (6, Rewind)], None, Rewound),
            ("a fork, clone or restore", "other 5 100 own", NewCopy, &[], None, new_copy),
            ("a kill in its first start", "other 5 100 own", Copy, &[], None, new_copy),
            ("its restart", "this 0 100 copy", Copy, &[], None, old_copy),
            ("its rewind", "this 0 100 copy", Copy, &[(1, Rewind)], None, new_copy),
            ("a promoted standby of a copy", "other 0 100 copy", NewCopy, &[(1, Switch)], None, new_copy),
            ("declared to replace its origin", "this 0 100 copy", Copy, &[], None, lossy),
            ("its mark of a copy was removed", "this 0 100 copy", Itself, &[], None, lossy),
            ("a promotion", "other 9 100 own", NewCopy, &[(1, Promotion)], None, lossy),
            ("a switch", "other 9 100 own", NewCopy, &[(1, Switch)], None, complete),
            ("a switch back", "other 9 100 own", Itself, &[(1, Rewind), (2, Switch)], Some(90), complete),
            ("a switch after a rewind", "other 9 100 own", NewCopy, &[(1, Switch)], Some(101), lossy),
        ];
        for (route, last, origin, breaks, rewound_at, history) in table {
            let facts = HistoryFacts {
                volume: "this".into(),
                last: LastStart::decode(last).inspect(|read| assert_eq!(read.encode().trim(), last)),
                origin,
                is_moved_in: route == "moved in",
                replaces_origin: route.starts_with("declared"),
                breaks: breaks.into(),
                rewound_at,
            };
            assert_eq!(decide(&facts), history, "{route}");
        }
    }
}
