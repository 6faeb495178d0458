//! Retention: moves a lineage's horizon, and deletes the objects that no state at or after the horizon needs (I77).

use crate::base::bugs::seeded_bug;
use crate::base::lsn::Lsn;
use crate::engine::checkpoint::freed::bytes_in;
use crate::engine::quorum::epochs::{EpochEntry, EpochHistory};
use crate::engine::remote::RemoteResult;
use crate::engine::remote::bundle::{BundleRange, MEMBER_BYTES_MAX};
use crate::engine::remote::calls::{Calls, PAGE};
use crate::engine::remote::fork_list::{ForkState, ListedFork};
use crate::engine::remote::log::{self, RemoteLog};
use crate::engine::remote::log_object::LogObjectHeader;
use crate::engine::remote::objects::{
    BUNDLES, CLAIMS, CLOCK_STEPS, LINEAGES, LOG_OBJECTS, Lineage, LogObjectName, MARK, RESTORE_TESTS, STARTS,
    number_of, numbered,
};
use crate::engine::remote::terms;
use std::collections::BTreeSet;
use uuid::Uuid;

/// The ranges of log that the states at or after a horizon need.
pub struct NeededLog(pub Vec<EpochEntry>);

impl NeededLog {
    /// Returns all log except the ranges that the manifest at `horizon` lists as freed. The result includes all log
    /// after that manifest, because the manifest's last epoch has no end yet.
    pub fn at(log: &RemoteLog, horizon: Lsn) -> RemoteResult<NeededLog> {
        let everything = || vec![EpochEntry { epoch: 1, begin: Lsn::NONE, end: Lsn::MAX }];
        let manifest = log.outline(horizon)?.map(|outline| outline.manifest);
        let kept = manifest.and_then(|m| Some(m.freed.kept(&EpochHistory::from_entries(m.history.clone()).ok()?)));
        Ok(NeededLog(kept.unwrap_or_else(everything)))
    }

    pub fn ranges(&self) -> &[EpochEntry] {
        &self.0
    }

    /// Removes from a lineage the ranges of earlier terms that hold no needed log. The last range stays, because the
    /// lineage's own term begins at its end.
    pub fn trim(&self, lineage: &mut Lineage) {
        let end = lineage.first().from;
        lineage.spans.retain(|span| span.to == end || self.touches(span.from, span.to));
    }

    /// Whether any log between the two addresses is needed.
    pub fn touches(&self, from: Lsn, to: Lsn) -> bool {
        bytes_in(&self.0, from, to) > 0
    }
}

/// Moves the horizon of `lineage` past the states that were shipped before `cutoff`. The lineage is not in the bucket
/// yet, and `log` is its log. `cutoff` is in seconds since the backup began. Returns the log that is still needed, or
/// `None` if nothing has expired.
pub fn move_horizon(log: &RemoteLog, lineage: &mut Lineage, cutoff: u64) -> RemoteResult<Option<NeededLog>> {
    let end = lineage.first().from;
    let branches = lineage.branches.len();
    lineage.branches.retain(|(_, age)| *age > cutoff);
    let is_young = |object: &LogObjectHeader| object.position.age > cutoff || object.position.end > end;
    // Tolerate missing log objects: when the bucket is full, a shipper deletes expired ones before it can write the
    // lineage that records the new horizon (I77).
    let young = match &log.head {
        Some(head) => log.search_past_losses(lineage.horizon, head, is_young)?,
        None => None,
    };
    let old = young.map_or(end, |young| young.name.from).min(end);
    // Do not move the horizon while a branch is still kept, because the branch may need log that a later manifest
    // frees.
    let last =
        if old > lineage.horizon && lineage.branches.is_empty() { Some(log.header_below(old)?.position) } else { None };
    if let Some(last) = last
        && last.base >= last.floor
        && last.base > lineage.horizon
    {
        lineage.horizon = last.base;
    } else if lineage.branches.len() == branches {
        return Ok(None);
    }
    let needed = NeededLog::at(log, lineage.horizon)?;
    needed.trim(lineage);
    Ok(Some(needed))
}

/// Deletes the log objects and end markers that are no longer needed and belong to terms before that of `lineage`. The
/// object named `spared` and all later ones are kept. Returns how many of them were deleted. Their bundles go with them.
pub fn delete(calls: &Calls, lineage: &Lineage, needed: &NeededLog, spared: LogObjectName) -> RemoteResult<u64> {
    assert!(spared.term <= lineage.term, "I77: log objects of a later term would be deleted");
    // The listing goes from newest to oldest, so each log object ends at or below the start of the one listed before
    // it.
    let mut above = None::<LogObjectName>;
    let mut unneeded = Vec::new();
    let mut count = 0;
    // The other objects that go with the unneeded ones. They are deleted first, because only those lead to them.
    let mut dependent = BTreeSet::new();
    let remove = |dependent: BTreeSet<String>, unneeded: Vec<String>| {
        calls.remove(&Vec::from_iter(dependent))?;
        calls.remove(&unneeded)
    };
    let mut kept_terms = BTreeSet::new();
    terms::list(calls, &terms::in_use(calls, spared.term)?, "", |text, len| {
        let Some((name, is_end_marker)) = LogObjectName::parse(text).filter(|(name, _)| name.term < lineage.term)
        else {
            return Ok(true);
        };
        let span =
            lineage.spans.iter().find(|span| span.term == name.term && (span.from..span.to).contains(&name.from));
        // Keep the object that marks a term as closed. Without that object, a paused shipper of that term could resume
        // and create a log object under the same name (I73).
        let stops_owner = !is_end_marker && len == MARK.len() as u64;
        seeded_bug!(ClosingMarkDeleted: stops_owner = false);
        let is_needed = match span {
            None if stops_owner => true,
            Some(span) if !is_end_marker => {
                let next = above.replace(name).filter(|above| above.term == name.term);
                needed.touches(name.from, next.map_or(span.to, |next| next.from))
            }
            // A standby may still need the object that marks a term as closed, in order to move on to the next term.
            _ => {
                !lineage.branches.is_empty()
                    || name.from > lineage.horizon && span.is_none() && is_at_span_end(lineage, name)
            }
        };
        if !is_needed && name < spared {
            unneeded.push(text.to_string());
            count += 1;
            if !is_end_marker && len <= MEMBER_BYTES_MAX {
                dependent.extend(BundleRange::around(name.from, lineage.geometry.block()).map(|range| range.name()));
            }
            // A branch that has expired may still have its lineage.
            if !is_end_marker && span.is_none() && name.term < spared.term {
                dependent.insert(numbered(LINEAGES, name.term));
            }
        } else if !stops_owner {
            kept_terms.insert(name.term);
        }
        if unneeded.len() >= PAGE {
            remove(std::mem::take(&mut dependent), std::mem::take(&mut unneeded))?;
        }
        Ok(true)
    })?;
    dependent.extend(old_lineages(calls, spared.term, lineage, usize::MAX)?);
    remove(dependent, unneeded)?;
    match terms::record(calls, spared.term, &lineage.spans, kept_terms) {
        // Without the record, the next pruning lists these terms again.
        Err(e) if e.is_full() => Ok(count),
        recorded => recorded.map(|()| count),
    }
}

/// The names of up to `limit` lineages before the term `below` that `lineage` does not keep as branches, newest first.
/// The search ends at the last pruning, which has deleted the earlier ones.
pub fn old_lineages(calls: &Calls, below: u64, lineage: &Lineage, limit: usize) -> RemoteResult<Vec<String>> {
    let mut old = Vec::new();
    let is_old = |term: u64| lineage.branches.iter().all(|(kept, _)| *kept != term);
    log::first_listed(calls, LINEAGES, &numbered(LINEAGES, below), |name, _| {
        if number_of(LINEAGES, name).is_some_and(is_old) {
            old.push(name.to_string());
        }
        Ok((old.len() >= limit || terms::pruned_in(name).is_some()).then_some(()))
    })?;
    Ok(old)
}

fn is_at_span_end(lineage: &Lineage, name: LogObjectName) -> bool {
    lineage.spans.iter().any(|span| span.to == name.from && span.term <= name.term)
}

/// Whether the bucket has any object of a fork's backup. It is enough to look for that backup's claims, because they
/// are created before its other objects and deleted after them.
pub fn has_fork(calls: &Calls, id: Uuid) -> RemoteResult<bool> {
    Ok(log::highest(&Calls(calls.0.of_fork(id)), CLAIMS)? > 0)
}

/// Deletes the backups of expired forks, including those of their own forks. Returns the number of objects deleted.
pub fn delete_forks(calls: &Calls, list: &[ListedFork]) -> RemoteResult<u64> {
    let mut waiting: Vec<Uuid> =
        list.iter().filter(|fork| fork.state == ForkState::Expired).map(|fork| fork.id).collect();
    let mut seen = BTreeSet::new();
    let mut found = Vec::new();
    while let Some(id) = waiting.pop() {
        let fork = Calls(calls.0.of_fork(id));
        match log::newest_lineage(&fork) {
            Err(e) if e.is_damage() => (),
            lineage => waiting.extend(
                lineage?
                    .iter()
                    .flat_map(|lineage| &lineage.forks)
                    .map(|listed| listed.id)
                    .filter(|id| seen.insert(*id)),
            ),
        }
        found.push(fork);
    }
    // Delete the most deeply nested forks first. A fork's children are found through its lineage, so this order lets a
    // retry find whatever is left.
    found.iter().rev().map(delete_all).sum()
}

fn delete_all(calls: &Calls) -> RemoteResult<u64> {
    let mut count = 0;
    for prefix in [LINEAGES, BUNDLES, LOG_OBJECTS, RESTORE_TESTS, CLOCK_STEPS, STARTS, CLAIMS] {
        let mut names = Vec::new();
        calls.list_each(prefix, "", |name, _| {
            let is_numbered = number_of(prefix, name).or(terms::pruned_in(name)).is_some();
            if is_numbered || LogObjectName::parse(name).is_some() || BundleRange::is_name(name) {
                names.push(name.to_string());
                count += 1;
            }
            if names.len() >= PAGE {
                calls.remove(&std::mem::take(&mut names))?;
            }
            Ok(true)
        })?;
        calls.remove(&names)?;
    }
    Ok(count)
}
