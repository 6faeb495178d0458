//! Decides whether the answers that clients got fit one serial order that agrees with real time.
//!
//! Clients append to a few lists and read their ends. Each entry of a list is the id of the call that appended it, so the
//! final lists tell the order of all appends. The history is strictly serializable if the graph of what must come before
//! what has no cycle.

use super::lists::{LISTS, ListEnd, ListSet, Lists};
use std::collections::{BTreeMap, HashMap, VecDeque};
use std::time::Duration;

/// One call of a client.
#[derive(Clone, Debug)]
pub struct LedgerEntry {
    /// The call in words, such as `append at heir-0`.
    pub what: String,
    /// The call must see every call that had ended by then.
    pub begun: Duration,
    pub appends: ListSet,
    pub ending: CallEnding,
}

#[derive(Clone, Debug)]
pub enum CallEnding {
    /// There is no answer, or the answer does not tell whether the call had its effect.
    Unknown,
    /// The call was told that it had no effect.
    Refused,
    /// The call succeeded. `seen` has the ends of the lists that it read, and those to which it appended.
    Done { ended: Duration, seen: Vec<(usize, ListEnd)> },
}

/// The calls by their ids.
pub type LedgerEntries = BTreeMap<u64, LedgerEntry>;

/// Checks the calls that led from the lists `first` to the lists `last`. The error tells the first thing that is wrong.
pub fn check(first: &Lists, last: &Lists, calls: &LedgerEntries) -> Result<(), String> {
    check_appends(first, last, calls)?;
    check_reads(last, calls)?;
    match Precedence::of(first, last, calls).cycle() {
        None => Ok(()),
        Some(ids) => {
            let steps: Vec<String> = ids.iter().map(|id| describe(*id, calls)).collect();
            Err(format!("no serial order fits: each of these must come before the next one: {}", steps.join("; ")))
        }
    }
}

fn describe(id: u64, calls: &LedgerEntries) -> String {
    let Some(call) = calls.get(&id) else { return format!("call {id}") };
    let begun = call.begun.as_secs_f64();
    match &call.ending {
        CallEnding::Done { ended, .. } => {
            format!("call {id} ({}, from {begun:.3} s to {:.3} s)", call.what, ended.as_secs_f64())
        }
        _ => format!("call {id} ({}, from {begun:.3} s)", call.what),
    }
}

/// Each call is in all of its lists once or in none, as its answer says.
fn check_appends(first: &Lists, last: &Lists, calls: &LedgerEntries) -> Result<(), String> {
    let mut found: HashMap<u64, ListSet> = HashMap::new();
    for list in 0..LISTS {
        let Some(new) = last[list].strip_prefix(&first[list][..]) else {
            return Err(format!("list {list} has lost entries that an earlier read of all lists had"));
        };
        for id in new {
            let lists = found.entry(*id).or_default();
            if lists.has(list) || !calls.get(id).is_some_and(|call| call.appends.has(list)) {
                return Err(format!("list {list} has an entry of {} that nobody appended", describe(*id, calls)));
            }
            *lists = lists.with(list);
        }
    }
    for (id, call) in calls {
        let lists = found.get(id).copied().unwrap_or_default();
        let wrong = match call.ending {
            _ if !lists.is_empty() && lists != call.appends => "was only partly applied",
            CallEnding::Refused if !lists.is_empty() => "was refused but was applied",
            CallEnding::Done { .. } if lists != call.appends => "was acknowledged but is lost",
            _ => continue,
        };
        return Err(format!("{} {wrong}", describe(*id, calls)));
    }
    Ok(())
}

/// Each call saw a beginning of the final list, and appended right behind it.
fn check_reads(last: &Lists, calls: &LedgerEntries) -> Result<(), String> {
    for (id, call) in calls {
        let CallEnding::Done { seen, .. } = &call.ending else { continue };
        for (list, end) in seen {
            if last[*list].get(..end.len).map(ListEnd::of) != Some(*end) {
                return Err(format!("{} saw call {} in list {list}, and that is lost", describe(*id, calls), end.id));
            }
            if call.appends.has(*list) && last[*list].get(end.len) != Some(id) {
                return Err(format!("{} overlooked an entry of list {list}", describe(*id, calls)));
            }
        }
    }
    Ok(())
}

/// A call, or the moment at which the n-th call ended. The moments keep the number of edges linear.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Vertex {
    Call(u64),
    Moment(usize),
}

/// For each vertex, those that must come after it.
#[derive(Default)]
struct Precedence(BTreeMap<Vertex, Vec<Vertex>>);

impl Precedence {
    fn of(first: &Lists, last: &Lists, calls: &LedgerEntries) -> Precedence {
        let mut graph = Precedence::default();
        for list in 0..LISTS {
            for pair in last[list][first[list].len()..].windows(2) {
                graph.add(Vertex::Call(pair[0]), Vertex::Call(pair[1]));
            }
        }
        let mut ends = Vec::new();
        for (id, call) in calls {
            let CallEnding::Done { ended, seen } = &call.ending else { continue };
            ends.push((*ended, *id));
            for (list, end) in seen {
                graph.add(Vertex::Call(end.id), Vertex::Call(*id));
                if let Some(next) = last[*list].get(end.len).filter(|next| *next != id) {
                    graph.add(Vertex::Call(*id), Vertex::Call(*next));
                }
            }
        }
        ends.sort_unstable();
        for (n, (_, id)) in ends.iter().enumerate() {
            graph.add(Vertex::Call(*id), Vertex::Moment(n));
            graph.add(Vertex::Moment(n), Vertex::Moment(n + 1));
        }
        for (id, call) in calls {
            if let Some(n) = ends.partition_point(|(ended, _)| *ended < call.begun).checked_sub(1) {
                graph.add(Vertex::Moment(n), Vertex::Call(*id));
            }
        }
        graph
    }

    fn add(&mut self, from: Vertex, to: Vertex) {
        self.0.entry(from).or_default().push(to);
        self.0.entry(to).or_default();
    }

    /// The calls of a short cycle, with the first one again at the end.
    fn cycle(&self) -> Option<Vec<u64>> {
        let start = self.vertex_on_cycle()?;
        let mut came_from = BTreeMap::new();
        let mut queue = VecDeque::from([start]);
        while let Some(here) = queue.pop_front().filter(|_| !came_from.contains_key(&start)) {
            for next in &self.0[&here] {
                came_from.entry(*next).or_insert_with(|| {
                    queue.push_back(*next);
                    here
                });
            }
        }
        let back = std::iter::successors(Some(start), |here| came_from.get(here).copied().filter(|v| *v != start));
        let mut ids: Vec<u64> = back.filter_map(|v| if let Vertex::Call(id) = v { Some(id) } else { None }).collect();
        ids.reverse();
        ids.extend(ids.first().copied());
        Some(ids)
    }

    /// A search in depth, until an edge leads back to the path.
    fn vertex_on_cycle(&self) -> Option<Vertex> {
        let mut is_on_path = BTreeMap::new();
        for root in self.0.keys() {
            if is_on_path.contains_key(root) {
                continue;
            }
            is_on_path.insert(*root, true);
            let mut path = vec![(*root, self.0[root].iter())];
            while let Some((here, edges)) = path.last_mut() {
                let Some(next) = edges.next() else {
                    is_on_path.insert(*here, false);
                    path.pop();
                    continue;
                };
                match is_on_path.get(next) {
                    Some(true) => return Some(*next),
                    Some(false) => (),
                    None => {
                        is_on_path.insert(*next, true);
                        path.push((*next, self.0[next].iter()));
                    }
                }
            }
        }
        None
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn lists(a: &[u64], b: &[u64]) -> Lists {
        std::array::from_fn(|list| [a, b].get(list).map_or(Vec::new(), |ids| ids.to_vec()))
    }

    fn call(begun: u64, appends: &[usize], ending: CallEnding) -> LedgerEntry {
        let appends = appends.iter().fold(ListSet::default(), |set, list| set.with(*list));
        LedgerEntry { what: "test".into(), begun: Duration::from_secs(begun), appends, ending }
    }

    /// A call that ran from `time.0` to `time.1`, and saw each list with this length and last id.
    fn done(time: (u64, u64), appends: &[usize], seen: &[(usize, usize, u64)]) -> LedgerEntry {
        let seen = seen.iter().map(|(list, len, id)| (*list, ListEnd { len: *len, id: *id })).collect();
        call(time.0, appends, CallEnding::Done { ended: Duration::from_secs(time.1), seen })
    }

    #[test]
    fn each_anomaly_is_found_and_nothing_else() {
        let append = || done((1, 2), &[0], &[(0, 0, 0)]);
        let unknown = |appends: &[usize]| call(1, appends, CallEnding::Unknown);
        let cases = [
            ("", lists(&[1], &[]), vec![append(), done((3, 4), &[], &[(0, 1, 1)])]),
            // A read that overlaps an append may miss it.
            ("", lists(&[1], &[]), vec![append(), done((2, 4), &[], &[(0, 0, 0)])]),
            // A call without an answer may have its effect much later, or never.
            ("", lists(&[1], &[]), vec![unknown(&[0]), done((8, 9), &[], &[(0, 0, 0)])]),
            ("", lists(&[], &[]), vec![unknown(&[0, 1])]),
            ("acknowledged but is lost", lists(&[], &[]), vec![append()]),
            ("refused but was applied", lists(&[1], &[]), vec![call(1, &[0], CallEnding::Refused)]),
            ("only partly applied", lists(&[1], &[]), vec![unknown(&[0, 1])]),
            ("nobody appended", lists(&[1, 1], &[]), vec![append()]),
            ("nobody appended", lists(&[7], &[]), vec![]),
            ("saw call 1 in list 0", lists(&[], &[]), vec![unknown(&[0]), done((3, 4), &[], &[(0, 1, 1)])]),
            ("overlooked", lists(&[1, 2], &[]), vec![append(), append()]),
            // A stale read.
            ("no serial order", lists(&[1], &[]), vec![append(), done((3, 4), &[], &[(0, 0, 0)])]),
            // A read from the future.
            ("no serial order", lists(&[1], &[]), vec![append(), done((0, 0), &[], &[(0, 1, 1)])]),
            // Write skew.
            (
                "no serial order",
                lists(&[1], &[2]),
                vec![done((1, 2), &[0], &[(0, 0, 0), (1, 0, 0)]), done((1, 2), &[1], &[(0, 0, 0), (1, 0, 0)])],
            ),
            // A read of half a transaction.
            ("no serial order", lists(&[1], &[1]), vec![unknown(&[0, 1]), done((1, 2), &[], &[(0, 1, 1), (1, 0, 0)])]),
        ];
        for (n, (expected, last, calls)) in cases.into_iter().enumerate() {
            let found = check(&Lists::default(), &last, &(1..).zip(calls).collect()).err().unwrap_or_default();
            assert!(found.contains(expected) && found.is_empty() == expected.is_empty(), "case {n}: {found:?}");
        }
        assert!(check(&lists(&[1], &[]), &lists(&[], &[]), &LedgerEntries::new()).is_err());
    }

    #[test]
    fn a_long_history_names_only_the_calls_of_its_cycle() {
        let appends = (1..=20_000).map(|id| (id, done((2 * id, 2 * id + 1), &[0], &[(0, id as usize - 1, id - 1)])));
        let mut calls: LedgerEntries = appends.collect();
        let last = lists(&(1..=20_000).collect::<Vec<_>>(), &[]);
        assert_eq!(check(&Lists::default(), &last, &calls), Ok(()));
        calls.insert(30_000, done((202, 203), &[], &[(0, 99, 99)]));
        let found = check(&Lists::default(), &last, &calls).unwrap_err();
        assert!(found.contains("call 100 ") && found.contains("call 30000 ") && found.len() < 400, "{found}");
    }
}
