//! Ownership of a bucket: which process may add to its log (I73 to I76, and F13).
//!
//! A new owner claims the next term. It then stops all earlier owners by taking the names that they need next: the name
//! of the next log object, and the start object of each term without a lineage. If an earlier owner was faster, the new
//! owner reads that object and tries the next name. Finally it writes its own lineage and start object. Each race is
//! thus decided by one create-if-absent, so no commit is lost even if a read wrongly finds nothing, as it can with an
//! NFS client's cache.

use crate::base::bugs::seeded_bug;
use crate::base::locks::Mutex;
use crate::base::lsn::{Lsn, format};
use crate::engine::remote::RemoteResult;
use crate::engine::remote::calls::Calls;
use crate::engine::remote::log::{self, RemoteLog};
use crate::engine::remote::log_object::{LogObjectHeader, Position};
use crate::engine::remote::objects::{
    self, CLAIMS, Claim, ClaimPurpose, LINEAGES, Lineage, LogObjectName, MARK, OBJECT_MAX, STANDS_IN, STARTS, Span,
    numbered,
};
use crate::error::RemoteError;
use std::collections::{BTreeSet, VecDeque};
use std::sync::Arc;
use std::thread::ScopedJoinHandle;
use uuid::Uuid;

/// The maximum number of truncated lineages that are kept as branches.
const BRANCHES_MAX: usize = 64;
/// `has_replaced` reads at most this many claims from before a promotion.
const DEAD_CLAIMS_MAX: usize = 8;
/// If more than this many terms need a mark, as in a bucket that was emptied, this many are created at once.
const MARKS_AT_ONCE: usize = 32;
/// The maximum number of old lineages that a bucket's owner deletes in one term. Old lineages pile up, one per term,
/// while owners lack the permission to delete.
const OLD_LINEAGES_MAX: usize = 16;
/// The bucket's owner remembers the first `HEAD_BYTES` bytes of the last `HEADS_MAX` objects that it created. Short log
/// objects of two volumes can have the same header, so these bytes reach into the first group.
const HEAD_BYTES: usize = 512;
const HEADS_MAX: usize = 4;

/// The contents of the object that marks a term's start, if the owner of that term wrote the object. If a later owner
/// writes it in order to close the term, it contains [`MARK`] instead.
const STARTED: &[u8] = b"QUORTERM";
/// A new owner of the bucket races earlier owners for the name of the next log object. It gives up after losing this
/// many races, or after reading the bucket's log `READS_MAX` times.
const LOST_NAMES_MAX: usize = 10_000;
const READS_MAX: usize = 8;

/// A term that is claimed but has no lineage yet.
pub struct Claimed {
    calls: Calls,
    term: u64,
    purpose: ClaimPurpose,
    claim: Vec<u8>,
    /// Whether all earlier owners of the bucket have been stopped.
    has_closed: bool,
    reads: usize,
}

pub struct BucketOwner {
    pub calls: Calls,
    pub lineage: Lineage,
    /// The names and first bytes of the objects that this owner of the bucket created last.
    created: Mutex<VecDeque<(String, Vec<u8>)>>,
}

/// Reads the claim of a term. A damaged claim is returned as `Claim::unknown`.
pub fn read_claim(calls: &Calls, term: u64) -> RemoteResult<Option<Claim>> {
    Ok(calls
        .read(&numbered(CLAIMS, term), 0..OBJECT_MAX)?
        .map(|bytes| Claim::decode(&bytes).unwrap_or(Claim::unknown())))
}

/// Checks that the claims of all terms up to `term` exist. They are the oldest objects, so a lifecycle rule deletes them
/// first.
pub fn check_claims(calls: &Calls, term: u64) -> RemoteResult<()> {
    let mut expected = term;
    calls.list_each(CLAIMS, &numbered(CLAIMS, term + 1), |name, _| {
        expected -= u64::from(objects::number_of(CLAIMS, name) == Some(expected) && expected > 0);
        Ok(true)
    })?;
    if expected > 0 { Err(calls.lost(&numbered(CLAIMS, expected))) } else { Ok(()) }
}

/// Whether a promoted standby has replaced `volume` as the owner of the backup, according to the last promotion in
/// `lineage`. This reads several claims from before the promotion, because some claims may come from processes that
/// died.
pub fn has_replaced(calls: &Calls, lineage: &Lineage, volume: Uuid) -> RemoteResult<bool> {
    for term in (1..lineage.promoted).rev().take(DEAD_CLAIMS_MAX) {
        if read_claim(calls, term)?.is_some_and(|claim| claim.volume == volume) {
            return Ok(true);
        }
    }
    Ok(false)
}

/// Creates a placeholder object under the name of each claim that the bucket has lost, up to the term `last`. A
/// placeholder fences an earlier owner of the bucket, just as the claim would.
pub fn replace_lost_claims(calls: &Calls, last: u64) -> RemoteResult<()> {
    let mut existing = BTreeSet::new();
    calls.list_each(CLAIMS, "", |name, _| {
        existing.extend(objects::number_of(CLAIMS, name));
        Ok(true)
    })?;
    create_marks(calls, CLAIMS, (1..=last).filter(|term| !existing.contains(term))).map(drop)
}

/// Returns the term after which to claim: the bucket's highest, or else `known`, the highest that the volume has seen
/// there. So terms never start again in a bucket that was emptied or put back.
pub fn skip_known_terms(calls: &Calls, highest: u64, known: u64) -> RemoteResult<u64> {
    seeded_bug!(TermsStartAgain: return Ok(highest));
    match create_marks(calls, CLAIMS, highest + 1..=known)? {
        Some(taken) => Err(outbid(calls, taken, read_claim(calls, taken)?)),
        None => Ok(highest.max(known)),
    }
}

/// Creates a mark for each of the terms. Stops at a term whose name another object has taken, and returns it.
fn create_marks(calls: &Calls, prefix: &str, terms: impl Iterator<Item = u64>) -> RemoteResult<Option<u64>> {
    let terms = Vec::from_iter(terms);
    let create = |term: u64| calls.create(&numbered(prefix, term), MARK).map(|is_own| (!is_own).then_some(term));
    let is_long = terms.len() > MARKS_AT_ONCE;
    for batch in terms.chunks(if is_long { MARKS_AT_ONCE } else { 1 }) {
        let answers = std::thread::scope(|scope| {
            let start = |term| std::thread::Builder::new().spawn_scoped(scope, move || create(term)).ok();
            let threads = Vec::from_iter(batch.iter().map(|term| (*term, is_long.then(|| start(*term)).flatten())));
            let answer = |(term, thread): (u64, Option<ScopedJoinHandle<'_, _>>)| {
                thread.and_then(|thread| thread.join().ok()).unwrap_or_else(|| create(term))
            };
            threads.into_iter().map(answer).collect::<RemoteResult<Vec<_>>>()
        })?;
        if let Some(taken) = answers.into_iter().flatten().next() {
            return Ok(Some(taken));
        }
    }
    Ok(None)
}

pub fn outbid(calls: &Calls, term: u64, claim: Option<Claim>) -> RemoteError {
    let by = claim.map_or("another process".into(), |claim| claim.by);
    RemoteError::Outbid { bucket: calls.name(), term, by }
}

/// Uses a newly created claim object to test every operation that a backup needs from its object store, except
/// deletion.
fn test_store(calls: &Calls, term: u64, claim: &[u8]) -> RemoteResult<()> {
    let name = numbered(CLAIMS, term);
    let demand = |is_met: bool, why| if is_met { Ok(()) } else { Err(calls.unfit(why)) };
    demand(calls.refuses_overwrite(&name, claim)?, "it replaces an object that it was told to create only if absent")?;
    let own_len = |found: &str, len| Ok((*found >= *name).then(|| (found == name).then_some(len)));
    let listed = |after: &str| log::first_listed(calls, CLAIMS, after, own_len).map(Option::flatten);
    demand(
        listed("")? == Some(claim.len() as u64),
        "it does not list a newly uploaded object with the correct length",
    )?;
    // Test that a listing can start after a name that exists, and after one that does not.
    let begins_right = match calls.list(CLAIMS, &name, 1).and_then(|_| listed(&numbered(CLAIMS, term + 1))) {
        Err(RemoteError::Unfit { .. }) => false,
        found => found?.is_some(),
    };
    demand(begins_right, "it does not start a listing after the requested name")?;
    demand(calls.read(&name, 4..12)?.as_deref() == claim.get(4..12), "it does not return the requested range")?;
    let all = calls.read(&name, 0..OBJECT_MAX)?;
    demand(all.as_deref() == Some(claim), "it cannot read a range that extends past the end of an object")
}

/// A random value that makes an object's bytes unique to this process.
pub fn token(calls: &Calls) -> RemoteResult<Uuid> {
    let mut token = [0; 16];
    getrandom::fill(&mut token).map_err(|_| calls.unfit("the system's random number generator failed"))?;
    Ok(Uuid::from_bytes(token))
}

impl Claimed {
    /// Claims the term after `last`.
    pub fn after(calls: &Calls, last: u64, volume: Uuid, epoch: u64, purpose: ClaimPurpose) -> RemoteResult<Claimed> {
        let host = rustix::system::uname().nodename().to_string_lossy().replace(char::is_control, "");
        let by = format!("process {} on {host}", std::process::id());
        let claim = Claim { token: token(calls)?, volume, epoch, purpose, by }.encode()?;
        let term = last + 1;
        let name = numbered(CLAIMS, last + 1);
        if !calls.create(&name, &claim)? {
            return Err(outbid(calls, term, read_claim(calls, term)?));
        }
        Ok(Claimed { calls: calls.clone(), term, purpose, claim, has_closed: false, reads: 0 })
    }

    /// Runs [`test_store`] with this claim.
    pub fn test_store(&self) -> RemoteResult<()> {
        test_store(&self.calls, self.term, &self.claim)
    }

    /// Stops all earlier owners of the bucket from adding to its log (I73). Returns false if they have uploaded more
    /// than `log` contains. The caller must then reread the bucket's log and call this again.
    pub fn close_earlier_terms(&mut self, log: Option<&RemoteLog>) -> RemoteResult<bool> {
        let calls = &self.calls;
        let unfinished = match log.and_then(|log| log.unfinished) {
            Some(term) => Some(RemoteLog::of(calls, log::lineage_with_term(calls, term)?)?),
            None => None,
        };
        let newest = unfinished.as_ref().or(log);
        let known = newest.map_or(0, |log| log.lineage.term);
        if known >= self.term {
            return Err(outbid(calls, known, read_claim(calls, known)?));
        }
        self.reads += 1;
        let pending = known + 1..self.term;
        seeded_bug!(PendingTermOpen: pending = 0..0);
        if let Some(term) = create_marks(calls, STARTS, pending)? {
            return if self.reads < READS_MAX { Ok(false) } else { Err(calls.lost(&numbered(LINEAGES, term))) };
        }
        let is_complete = match newest {
            Some(log) => self.close_term(log)?,
            None => true,
        };
        seeded_bug!(LateObjectLeftOut: is_complete = true);
        self.has_closed = is_complete && unfinished.is_none_or(|log| log.stand_in().is_some());
        if !self.has_closed && self.reads >= READS_MAX {
            return Err(calls.unavailable("list", "the log", &std::io::Error::other("the newest objects are missing")));
        }
        Ok(self.has_closed)
    }

    /// Like `close_earlier_terms`, but ignores damaged log. A new owner of the bucket uses this if it uploads its whole
    /// volume again, and so needs no earlier object.
    pub fn close_what_is_left(&mut self, log: Option<&RemoteLog>) -> RemoteResult<()> {
        match self.close_earlier_terms(log) {
            Err(e) if !e.is_damage() => return Err(e),
            _ => self.has_closed = true,
        }
        Ok(())
    }

    /// Closes a term by creating a marker object under the name of its next log object. Returns whether the marker is
    /// at the end of `log`.
    fn close_term(&self, log: &RemoteLog) -> RemoteResult<bool> {
        seeded_bug!(TermLeftOpen: return Ok(true));
        let mut next = LogObjectName { term: log.lineage.term, from: log.end() };
        for _ in 0..LOST_NAMES_MAX {
            if self.calls.create(&next.to_string(), MARK)? {
                return Ok(next.from == log.end());
            }
            // The bucket's earlier owner has created a log object under that name first, and may have uploaded many
            // more by now, so list its log again.
            let listed = RemoteLog::of(&self.calls, log.lineage.clone())?.end();
            next.from = if listed > next.from { listed } else { log.header(next)?.position.end };
        }
        Err(outbid(&self.calls, log.lineage.term, read_claim(&self.calls, log.lineage.term)?))
    }

    /// Builds the lineage that continues after the log object `last`. `log` must have been read after the term was
    /// claimed. Without `last`, the whole volume is shipped again. `first` is the lineage that a new backup would get
    /// now.
    pub fn lineage(&self, log: Option<&RemoteLog>, last: Option<&LogObjectHeader>, first: Lineage) -> Lineage {
        let end = last.map_or(Lsn::NONE, |last| last.position.end);
        let mut lineage = log.map_or(first.clone(), |log| Lineage {
            geometry: first.geometry,
            home: first.home.clone(),
            ..log.lineage.clone()
        });
        if let Some(log) = log {
            let below = log.spans.iter().filter(|span| span.from < end);
            lineage.spans = below.map(|span| Span { to: span.to.min(end), ..*span }).collect();
            if end.is_none() {
                lineage.horizon = Lsn::NONE;
            }
            // A new lineage cannot be restored until enough log has been uploaded to it, and readers use an earlier
            // lineage meanwhile. If the previous lineage is still in that state, keep the earlier lineage that readers
            // use.
            let head = if log.stand_in().is_none() { log.head.as_ref() } else { None };
            // If the new lineage cuts off the end of the old one, that end is kept as a branch. The branch's retention
            // period starts now, however long the bucket has been idle.
            let age = |head: Position| head.age + first.begun.saturating_sub(head.uploaded);
            if let Some(head) = head {
                for (_, cut_at) in lineage.branches.iter_mut().filter(|(_, cut_at)| *cut_at == STANDS_IN) {
                    *cut_at = age(head.position);
                }
                if head.position.end > end {
                    lineage.branches.push((log.lineage.term, age(head.position)));
                }
            }
            lineage.branches.drain(..lineage.branches.len().saturating_sub(BRANCHES_MAX));
        }
        Lineage {
            term: self.term,
            promoted: if self.purpose == ClaimPurpose::Promote { self.term } else { lineage.promoted },
            ..lineage
        }
    }

    /// Makes this process the bucket's owner: writes the claimed term's lineage and the object that marks the term's
    /// start, and makes a fence check (I74). Fails if a later owner has closed the term.
    pub fn own(self, mut lineage: Lineage) -> RemoteResult<BucketOwner> {
        assert!(self.has_closed, "I73, F8: a lineage would be written while an earlier owner can add to the log");
        assert_eq!(
            lineage.term, self.term,
            "I73: a lineage would be written for a term that another process has claimed"
        );
        lineage.format = format::VERSION;
        let owner = BucketOwner::new(self.calls, lineage);
        owner.create(&numbered(LINEAGES, self.term), &owner.lineage.encode()?)?;
        owner.create(&numbered(STARTS, self.term), STARTED)?;
        // A later owner may have claimed its term, and not have closed this one yet. An owner that claims its term after
        // this check will find the lineage that was just written.
        owner.check_fence()?;
        Ok(owner)
    }
}

impl BucketOwner {
    pub fn new(calls: Calls, lineage: Lineage) -> BucketOwner {
        BucketOwner { calls, lineage, created: Mutex::default() }
    }

    /// Creates an object. Fails if another owner has taken its name.
    pub fn create(&self, name: &str, bytes: &[u8]) -> RemoteResult<()> {
        if self.calls.create(name, bytes)? {
            let mut created = self.created.lock();
            created.retain(|(earlier, _)| earlier != name);
            created.push_front((name.into(), bytes[..bytes.len().min(HEAD_BYTES)].to_vec()));
            created.truncate(HEADS_MAX);
            return Ok(());
        }
        // Prefer the error of the fence check, because a higher claim identifies the new owner.
        self.check_fence()?;
        let is_closed = self.calls.read(name, 0..HEAD_BYTES as u64)?.is_some_and(|found| found == MARK);
        Err(outbid(&self.calls, self.lineage.term + u64::from(is_closed), None))
    }

    /// Fails if the next term is claimed. Success proves that all objects created before the call are part of the
    /// bucket's log (I74).
    pub fn check_fence(&self) -> RemoteResult<()> {
        let next = self.lineage.term + 1;
        match read_claim(&self.calls, next)? {
            Some(claim) => Err(outbid(&self.calls, next, Some(claim))),
            None => Ok(()),
        }
    }

    /// Whether an uploaded log object counts as part of the log only after a fence check (I74), and not as soon as it
    /// is created (F13).
    pub fn needs_fence_check(&self, has_lease: bool) -> bool {
        seeded_bug!(ObjectWithoutFenceCheck: return false);
        !has_lease || !self.lineage.has_final_uploads()
    }

    /// Writes an end marker after the newest log object, whose loss would otherwise go unnoticed. Fails if the lineage
    /// is gone.
    pub fn write_end_marker(&self, end: Lsn) -> RemoteResult<()> {
        self.calls.create(&LogObjectName { term: self.lineage.term, from: end }.end_marker(), MARK)?;
        self.check_lineage()
    }

    /// Fails if this term's lineage is gone, as it is when the bucket was emptied.
    pub fn check_lineage(&self) -> RemoteResult<()> {
        self.check_object(&numbered(LINEAGES, self.lineage.term))
    }

    /// Fails if the object `name` is missing from the bucket, unless the bucket has a later owner, which may have
    /// deleted it.
    pub fn check_object(&self, name: &str) -> RemoteResult<()> {
        // Compare the object's first bytes as well as its name. If the bucket was reused or is an older copy, another
        // owner may have taken the same term there, and created objects with the same names.
        let own = self.created.lock().iter().find(|(created, _)| created == name).map(|(_, head)| head.clone());
        let found = self.calls.read(name, 0..own.as_ref().map_or(1, Vec::len) as u64)?;
        let is_there =
            found.is_some() && (own.is_none() || found == own) || !log::is_newest(&self.calls, self.lineage.term)?;
        if is_there { Ok(()) } else { Err(self.calls.lost(name)) }
    }

    /// Removes up to `OLD_LINEAGES_MAX` earlier lineages, newest first. Those that are kept as branches stay.
    pub fn remove_old_lineages(&self) -> RemoteResult<()> {
        self.calls.remove(&super::prune::old_lineages(&self.calls, self.lineage.term, &self.lineage, OLD_LINEAGES_MAX)?)
    }
}

/// The last log object for which `holds` is true. If `holds` is true for an object, it must be true for all earlier
/// objects. Returns `None` if the result lies below the horizon, because an earlier owner of the bucket may still be
/// deleting objects there.
pub fn last_common(
    log: &RemoteLog,
    holds: impl Fn(&LogObjectHeader) -> bool,
) -> RemoteResult<Option<Arc<LogObjectHeader>>> {
    let horizon = log.lineage.horizon;
    seeded_bug!(CutBelowHorizon: horizon = Lsn::NONE);
    match log.search(horizon, |object| !holds(object))? {
        None => Ok(log.head.clone()),
        Some(first) if first.name.from <= horizon => Ok(None),
        Some(first) => log.header_below(first.name.from).map(Some),
    }
}
