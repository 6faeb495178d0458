//! Reads the log in a bucket as of one moment. A missing object causes an error, and never makes the log appear
//! shorter.

mod bundled;
#[cfg(feature = "backup")]
mod search;

use crate::base::locks::Mutex;
use crate::base::lsn::{Lsn, format};
#[cfg(feature = "backup")]
use crate::engine::checkpoint::manifest::Manifest;
#[cfg(feature = "backup")]
use crate::engine::checkpoint::preamble;
use crate::engine::format::group;
use crate::engine::format::record;
#[cfg(feature = "backup")]
use crate::engine::format::record::RecordKind;
#[cfg(feature = "backup")]
use crate::engine::format::sealed;
use crate::engine::remote::bundle::{Bundle, BundleRange};
use crate::engine::remote::calls::{Calls, PAGE, next_page};
use crate::engine::remote::log_object::{BYTES_MAX, LogObject, LogObjectHeader};
use crate::engine::remote::objects::{
    self, LINEAGES, LOG_OBJECTS, Lineage, LogObjectName, MARK, OBJECT_MAX, Span, numbered,
};
#[cfg(feature = "backup")]
use crate::engine::remote::objects::{CLAIMS, CLOCK_STEPS};
use crate::engine::remote::{RemoteResult, terms};
use crate::error::RemoteError;
use crate::health::panics;
use std::collections::{BTreeMap, HashMap, VecDeque};
use std::sync::{Arc, OnceLock};

/// The size of the first read of a log object. It covers all of a small object, and the header of nearly every other.
const FIRST_READ: u64 = 48 << 10;
/// The maximum number of log objects, and of bytes, that are read ahead. Twice as much is cached.
const READ_AHEAD_OBJECTS_MAX: usize = 64;
const READ_AHEAD_BYTES_MAX: u64 = 24 << 20;
/// How much log is listed ahead of a sequential reader.
const LIST_AHEAD_BYTES: u64 = 64 << 20;
/// The maximum number of log objects whose names and headers are cached.
const NAMES_MAX: usize = 128 << 10;
const HEADERS_MAX: usize = 256;
/// How many times reading the newest lineage is tried. A new owner may remove the lineage between the listing and the
/// read.
const TRIES: usize = 8;
/// The maximum number of damaged log objects that a rescue skips.
const DAMAGED_MAX: usize = 1024;

/// The size of the first listing in a search for the newest object. Most buckets need no second listing. It is small,
/// because a bucket with versions scans deleted names until it has found this many.
const FIRST_LIST: usize = 4;
/// The maximum number of backward clock steps that a search by time considers. The newest ones are used.
#[cfg(feature = "backup")]
const CLOCK_STEPS_MAX: usize = 64;

type Fetch = Arc<OnceLock<RemoteResult<Arc<LogObject>>>>;

/// A log object found by a listing. No other log object begins between its start and `until`.
#[derive(Clone, Copy)]
struct ListedObject {
    name: LogObjectName,
    len: u64,
    until: Lsn,
}

pub struct RemoteLog {
    pub calls: Calls,
    pub lineage: Lineage,
    /// The ranges of log that the lineage inherits from earlier terms, followed by the range of its own term if that
    /// term has log objects.
    pub spans: Vec<Span>,
    /// The header of the newest log object.
    pub head: Option<Arc<LogObjectHeader>>,
    /// Set if readers use this log because a newer lineage does not yet have all the log that its volume started with.
    /// The value is the newer lineage's term (I80).
    #[cfg_attr(not(feature = "backup"), allow(dead_code, reason = "only a restore reads it"))]
    pub unfinished: Option<u64>,
    listed: Mutex<BTreeMap<Lsn, ListedObject>>,
    headers: Mutex<HashMap<LogObjectName, Arc<LogObjectHeader>>>,
    /// The log objects that were read most recently or are being read, with their lengths.
    objects: Mutex<VecDeque<(LogObjectName, u64, Fetch)>>,
    bundles: Mutex<HashMap<BundleRange, Arc<Bundle>>>,
}

/// The parts of a manifest that can be read without a key.
#[cfg(feature = "backup")]
pub struct ManifestOutline {
    pub manifest: Manifest,
    pub end: Lsn,
    pub keyring: Option<Vec<u8>>,
}

#[cfg(feature = "backup")]
impl ManifestOutline {
    /// Decodes the parts of the manifest in `record` that can be read without a key. `None` if the record is not a
    /// manifest.
    pub fn of(record: &record::Record<'_>) -> Option<ManifestOutline> {
        let plain = Some(sealed::without_key(record)).filter(|r| r.fields.kind == RecordKind::Manifest)?;
        let keyring = preamble::keyring(&plain.fields, plain.payload).map(<[u8]>::to_vec);
        Some(ManifestOutline {
            manifest: Manifest::of_record(&plain.fields, plain.payload)?,
            end: record.end(),
            keyring,
        })
    }
}

/// Calls `take` with the name and length of each object after `after`, and returns the first value that it yields. Any
/// number of unrelated names may come first.
pub fn first_listed<T>(
    calls: &Calls,
    prefix: &str,
    after: &str,
    mut take: impl FnMut(&str, u64) -> RemoteResult<Option<T>>,
) -> RemoteResult<Option<T>> {
    let mut limit = FIRST_LIST;
    let mut page = calls.list(prefix, after, limit)?;
    while let Some((last, _)) = page.last() {
        for (name, len) in &page {
            if let Some(found) = take(name, *len)? {
                return Ok(Some(found));
            }
        }
        if page.len() < limit.min(PAGE) {
            break;
        }
        limit = next_page(limit);
        page = calls.list(prefix, last, limit)?;
    }
    Ok(None)
}

/// The highest number among the objects under `prefix`, or 0.
pub fn highest(calls: &Calls, prefix: &str) -> RemoteResult<u64> {
    Ok(first_listed(calls, prefix, "", |name, _| Ok(objects::number_of(prefix, name)))?.unwrap_or(0))
}

/// The time of the last restore test that passed, or 0. Times well after `now` come from a wrong clock, and are
/// ignored.
#[cfg(feature = "backup")]
pub fn last_restore_test(calls: &Calls, now: u64) -> RemoteResult<u64> {
    /// The seconds by which the clocks of two machines may differ.
    const SKEW: u64 = 3600;
    let passed =
        |name: &str, _| Ok(objects::number_of(objects::RESTORE_TESTS, name).filter(|time| *time <= now + SKEW));
    Ok(first_listed(calls, objects::RESTORE_TESTS, "", passed)?.unwrap_or(0))
}

fn read_lineage(calls: &Calls, term: u64) -> RemoteResult<Option<Lineage>> {
    let name = numbered(LINEAGES, term);
    let Some(bytes) = calls.read(&name, 0..OBJECT_MAX)? else { return Ok(None) };
    if let Some(version) = Lineage::newer_format(&bytes) {
        return Err(RemoteError::NewerFormat { bucket: calls.name(), version });
    }
    let lineage = Lineage::decode(&bytes).map_err(|why| calls.damaged(&name, why))?;
    if lineage.term == term { Ok(Some(lineage)) } else { Err(calls.damaged(&name, "it belongs to another lineage")) }
}

/// The name of the newest object in a term's log: a log object, an end marker, or the mark by which a later owner has
/// closed the term.
pub fn newest_name(calls: &Calls, term: u64) -> RemoteResult<Option<LogObjectName>> {
    first_listed(
        calls,
        &LogObjectName::prefix(term),
        "",
        |text, _| Ok(LogObjectName::parse(text).map(|(name, _)| name)),
    )
}

/// The term of the newest log object, or 0.
pub fn shipped_term(calls: &Calls) -> RemoteResult<u64> {
    Ok(first_listed(calls, LOG_OBJECTS, "", |name, _| Ok(LogObjectName::parse(name)))?.map_or(0, |(name, _)| name.term))
}

/// Reads the lineage of `term`, or else the oldest later one. A lineage is removed only after a later one has inherited
/// its log.
pub fn lineage_with_term(calls: &Calls, term: u64) -> RemoteResult<Lineage> {
    if let Some(lineage) = read_lineage(calls, term)? {
        return Ok(lineage);
    }
    for _ in 0..TRIES {
        let mut oldest = None;
        first_listed(calls, LINEAGES, "", |name, _| {
            let found = objects::number_of(LINEAGES, name);
            if found.is_some_and(|found| found >= term) {
                oldest = found;
            }
            Ok(found.or(terms::pruned_in(name)).filter(|found| *found <= term))
        })?;
        if let Some(lineage) = read_lineage(calls, oldest.unwrap_or(term))? {
            return Ok(lineage);
        }
    }
    Err(calls.lost(&numbered(LINEAGES, term)))
}

/// The newest lineage, or `None` if the bucket has no backup.
pub fn newest_lineage(calls: &Calls) -> RemoteResult<Option<Lineage>> {
    // List the log objects before the lineages, because a term gets its lineage before its first log object.
    let shipped = shipped_term(calls)?;
    let mut term = 0;
    for _ in 0..TRIES {
        term = highest(calls, LINEAGES)?;
        if term < shipped || term == 0 {
            break;
        } else if let Some(lineage) = read_lineage(calls, term)? {
            return Ok(Some(lineage));
        }
    }
    if term.max(shipped) == 0 { Ok(None) } else { Err(calls.lost(&numbered(LINEAGES, term.max(shipped)))) }
}

/// The fence check: whether the term after `term` is still unclaimed.
#[cfg(feature = "backup")]
pub fn is_newest(calls: &Calls, term: u64) -> RemoteResult<bool> {
    Ok(calls.read(&numbered(CLAIMS, term + 1), 0..OBJECT_MAX)?.is_none())
}

impl RemoteLog {
    /// Opens the log that readers use. Normally this is the log of the newest lineage. But while that lineage still
    /// lacks log that its volume started with, readers use an earlier lineage instead (I80).
    pub fn open(calls: &Calls) -> RemoteResult<RemoteLog> {
        let lineage = newest_lineage(calls)?.ok_or(RemoteError::NoBackup { bucket: calls.name() })?;
        RemoteLog::of(calls, lineage)?.or_stand_in(|lineage| RemoteLog::of(calls, lineage))
    }

    /// The term of the earlier lineage that readers must use while this log's lineage still lacks log that its volume
    /// started with (I80). `None` if readers can use this log.
    pub fn stand_in(&self) -> Option<u64> {
        let (term, shared) = self.lineage.stand_in()?;
        self.head.as_ref().is_none_or(|head| head.position.complete <= shared).then_some(term)
    }

    /// Returns this log, unless its lineage still lacks log that its volume started with. In that case, calls `read` to
    /// open the earlier lineage that readers use meanwhile.
    pub fn or_stand_in(self, read: impl FnOnce(Lineage) -> RemoteResult<RemoteLog>) -> RemoteResult<RemoteLog> {
        let Some(term) = self.stand_in() else { return Ok(self) };
        let lineage = read_lineage(&self.calls, term)?.ok_or_else(|| self.calls.lost(&numbered(LINEAGES, term)))?;
        // Take the list of branches from the newer lineage, because the earlier lineage may still list branches that
        // have expired.
        let branches = self.lineage.branches.into_iter().filter(|(branch, _)| *branch != term).collect();
        Ok(RemoteLog { unfinished: Some(self.lineage.term), ..read(Lineage { branches, ..lineage })? })
    }

    /// The start addresses of those log objects from `from` on in which the wall clock went back, newest first.
    #[cfg(feature = "backup")]
    pub fn clock_steps(&self, from: Lsn) -> RemoteResult<Vec<Lsn>> {
        let mut steps = Vec::new();
        first_listed(&self.calls, CLOCK_STEPS, "", |name, _| {
            let step = objects::number_of(CLOCK_STEPS, name).map(Lsn);
            steps.extend(step.filter(|step| from <= *step && *step < self.end()));
            Ok(step.filter(|step| *step <= from || steps.len() >= CLOCK_STEPS_MAX))
        })?;
        Ok(steps)
    }

    /// The log that `lineage` inherits from earlier terms. Its `head` field is not set.
    pub fn before_term(calls: &Calls, lineage: Lineage) -> RemoteLog {
        RemoteLog {
            calls: calls.clone(),
            spans: lineage.spans.clone(),
            lineage,
            head: None,
            unfinished: None,
            listed: Mutex::default(),
            headers: Mutex::default(),
            objects: Mutex::default(),
            bundles: Mutex::default(),
        }
    }

    /// Opens the lineage's log up to the last readable log object. Also returns the error if later log objects are
    /// unreadable.
    pub fn rescue(calls: &Calls, lineage: Lineage) -> RemoteResult<(RemoteLog, Option<RemoteError>)> {
        let verified = |log: RemoteLog| {
            if let Some(head) = &log.head {
                log.verified(head.name)?;
            }
            Ok(log)
        };
        let damage = match RemoteLog::of(calls, lineage.clone()).and_then(verified) {
            Err(e) if e.is_damage() => e,
            log => return Ok((log?, None)),
        };
        let first = lineage.first();
        let mut log = RemoteLog::before_term(calls, lineage);
        if let Some(newest) = newest_name(calls, first.term)?
            && newest.from >= first.from
        {
            log.spans.push(Span { term: first.term, from: first.from, to: newest.from + 1 });
        }
        for _ in 0..DAMAGED_MAX {
            let (None, Some(&span)) = (&log.head, log.spans.last()) else {
                return Ok((log, Some(damage)));
            };
            let last = log.locate(Lsn(span.to.0 - 1), span.to).map(|listed| listed.name);
            let from = last.as_ref().map_or(span.from, |name| name.from);
            log.head = match last.and_then(|name| log.verified(name)) {
                Err(e) if e.is_damage() => None,
                header => Some(header?),
            };
            let to = log.head.as_ref().map_or(from, |head| head.position.end);
            log.spans.pop();
            if to > span.from {
                log.spans.push(Span { to, ..span });
            }
            log.listed.get_mut().clear();
        }
        Err(damage)
    }

    pub fn of(calls: &Calls, lineage: Lineage) -> RemoteResult<RemoteLog> {
        let first = lineage.first();
        let mut log = RemoteLog::before_term(calls, lineage);
        let mut reached = first.from;
        let newest = first_listed(calls, &LogObjectName::prefix(first.term), "", |text, len| {
            let Some((name, is_end_marker)) = LogObjectName::parse(text) else { return Ok(None) };
            reached = reached.max(name.from);
            let is_mark = is_end_marker || len == MARK.len() as u64 && calls.read_required(text, 0..len)? == MARK;
            Ok((!is_mark && name.from >= first.from).then_some(name))
        })?;
        if let Some(name) = newest {
            log.head = Some(log.header(name)?);
        }
        let end = log.head.as_ref().map_or(first.from, |head| head.position.end);
        if end < reached {
            return Err(calls.lost(&LogObjectName { from: end, ..first }.to_string()));
        } else if end > first.from {
            log.spans.push(Span { term: first.term, from: first.from, to: end });
        } else if !end.is_none() {
            log.head = Some(log.header_at(Lsn(end.0 - 1))?);
        }
        Ok(log)
    }

    /// Reads a log object, verifies all its groups, and returns its header.
    fn verified(&self, name: LogObjectName) -> RemoteResult<Arc<LogObjectHeader>> {
        let object = read_log_object(&self.calls, name)?;
        for group in &object.header.groups {
            self.verify(&object.header, group.at, &object.group(group), |_| ())?;
        }
        Ok(object.header.clone())
    }

    /// Fails if this is the backup of a fork, which cannot be used without its parent's backup.
    #[cfg(feature = "backup")]
    pub fn check_is_root(&self) -> RemoteResult<()> {
        let why =
            "is the backup of a fork: specify the backup of its parent volume, without `/forks/` and what follows";
        if self.lineage.geometry.is_fork {
            Err(RemoteError::Url(format!("{} {why}", self.calls.name())))
        } else {
            Ok(())
        }
    }

    /// The end of the log, where the next log object begins.
    pub fn end(&self) -> Lsn {
        self.spans.last().map_or(Lsn::NONE, |span| span.to)
    }

    /// The header of the log object that holds the newest complete state.
    #[cfg(feature = "backup")]
    pub fn newest_complete(&self) -> RemoteResult<Arc<LogObjectHeader>> {
        let head = self.head.as_ref().filter(|head| !head.position.complete.is_none());
        let head = head.ok_or(RemoteError::Seeding { bucket: self.calls.name() })?;
        if head.position.complete > head.name.from {
            Ok(head.clone())
        } else {
            self.header_below(head.position.complete)
        }
    }

    /// The range of the bucket's log that was shipped in the same term as the log object `name`. `None` if that object
    /// is not part of this log.
    pub fn span_of(&self, name: LogObjectName) -> Option<&Span> {
        let span = &self.spans[self.spans.binary_search_by_key(&name.term, |span| span.term).ok()?];
        (span.from..span.to).contains(&name.from).then_some(span)
    }

    /// Finds the last log object that begins at or below `at`. The same listing also covers the log objects up to
    /// `until`.
    fn locate(&self, at: Lsn, until: Lsn) -> RemoteResult<ListedObject> {
        let known =
            |listed: &BTreeMap<Lsn, ListedObject>| Some(*listed.range(..=at).next_back()?.1).filter(|l| at < l.until);
        if let Some(found) = known(&self.listed.lock()) {
            return Ok(found);
        }
        let span = self.spans.iter().find(|span| span.from <= at && at < span.to);
        let span = span.ok_or_else(|| self.calls.lost(&format!("with LSN {at}")))?;
        let until = until.clamp(at + 1, at + LIST_AHEAD_BYTES);
        // One listing of the bucket may cover many terms. For example, a backup that is run once an hour starts a new
        // term for each log object.
        let top = self.spans[..self.spans.partition_point(|span| span.from < until)].last().unwrap_or(span);
        let mut until = until.min(top.to);
        let after = LogObjectName { term: top.term, from: until }.to_string();
        let mut found = BTreeMap::new();
        let mut left = PAGE;
        terms::list(&self.calls, std::slice::from_ref(&(span.term..=top.term)), &after, |text, len| {
            if let Some((name, false)) = LogObjectName::parse(text)
                && let Some(own) = self.span_of(name)
            {
                let until = std::mem::replace(&mut until, name.from).min(own.to);
                found.insert(name.from, ListedObject { name, len, until });
            }
            // Cache the rest of the listed log objects too, since that costs no further request.
            left = left.saturating_sub(1);
            Ok(until > at || left > 0)
        })?;
        let own = known(&found);
        let mut listed = self.listed.lock();
        if listed.len() > NAMES_MAX {
            listed.clear();
        }
        for (from, new) in found {
            listed.entry(from).and_modify(|old| old.until = old.until.max(new.until)).or_insert(new);
        }
        own.ok_or_else(|| self.calls.lost(&LogObjectName { term: span.term, from: span.from }.to_string()))
    }

    pub fn header(&self, name: LogObjectName) -> RemoteResult<Arc<LogObjectHeader>> {
        if let Some(header) = self.headers.lock().get(&name) {
            return Ok(header.clone());
        }
        let text = name.to_string();
        let mut bytes = self.calls.read_required(&text, 0..FIRST_READ)?;
        if let Some(len) = LogObjectHeader::claimed_len(&bytes).filter(|len| *len > FIRST_READ) {
            bytes = self.calls.read_required(&text, 0..len)?;
        }
        let header = Arc::new(LogObjectHeader::decode(name, &bytes).map_err(|why| self.calls.damaged(&text, why))?);
        let mut headers = self.headers.lock();
        if headers.len() >= HEADERS_MAX {
            headers.clear();
        }
        headers.insert(name, header.clone());
        Ok(header)
    }

    /// Checks that the log object found for the address `at` really reaches that address. If it ends at or below `at`,
    /// the next log object is reported as lost.
    fn check_reaches(&self, header: &LogObjectHeader, at: Lsn) -> RemoteResult<()> {
        let next = LogObjectName { from: header.position.end, ..header.name };
        if at < next.from { Ok(()) } else { Err(self.calls.lost(&next.to_string())) }
    }

    /// Checks a log object's length in a listing against its header.
    #[cfg(feature = "backup")]
    pub fn check_length(&self, header: &LogObjectHeader, len: u64) -> RemoteResult<()> {
        if header.groups.last().is_none_or(|last| header.place_of(last).end != len) {
            return Err(self.calls.damaged(&header.name.to_string(), "its length is wrong"));
        }
        Ok(())
    }

    /// The header of the log object that contains the address `at`.
    pub fn header_at(&self, at: Lsn) -> RemoteResult<Arc<LogObjectHeader>> {
        self.header_on(at, at)
    }

    /// Like `header_at`, for a reader that will continue up to `until`.
    pub fn header_on(&self, at: Lsn, until: Lsn) -> RemoteResult<Arc<LogObjectHeader>> {
        let header = self.header(self.locate(at, until)?.name)?;
        self.check_reaches(&header, at)?;
        Ok(header)
    }

    /// Lists up to `limit` log objects from `at` up to `until` without reading them. Returns an address in each, and
    /// its length.
    #[cfg(feature = "backup")]
    pub fn list_objects(&self, at: Lsn, until: Lsn, limit: usize) -> RemoteResult<Vec<(Lsn, u64)>> {
        let mut listed = self.locate(at, until)?;
        let mut found = vec![(at, listed.len)];
        while found.len() < limit && listed.until < until {
            // Stop at a log object that cannot be listed. The error is reported when a caller needs that object.
            let Ok(next) = self.locate(listed.until, until) else { break };
            found.push((listed.until, next.len));
            listed = next;
        }
        Ok(found)
    }

    /// The header of the log object that contains the last byte below `end`.
    #[cfg(feature = "backup")]
    pub fn header_below(&self, end: Lsn) -> RemoteResult<Arc<LogObjectHeader>> {
        self.header_at(Lsn(end.0.saturating_sub(1)))
    }

    /// Reads the log object that contains the address `at`. Background threads read the following ones, up to `until`.
    #[cfg(feature = "backup")]
    pub fn object_at(&self, at: Lsn, until: Lsn) -> RemoteResult<Arc<LogObject>> {
        self.read_ahead(at, until, |_| None)
    }

    /// Like `object_at`, but takes a small log object from its bundle. It does not show that the object itself is intact.
    pub fn object_or_copy_at(&self, at: Lsn, until: Lsn) -> RemoteResult<Arc<LogObject>> {
        self.read_ahead(at, until, |listed| self.bundled(listed))
    }

    /// Implements `object_at`. Log objects of which `copy_of` has a copy are not read.
    fn read_ahead(
        &self,
        at: Lsn,
        until: Lsn,
        copy_of: impl Fn(ListedObject) -> Option<Arc<LogObject>>,
    ) -> RemoteResult<Arc<LogObject>> {
        let own = self.locate(at, until)?;
        if let Some(copy) = copy_of(own) {
            return self.check_reaches(&copy.header, at).map(|()| copy);
        }
        let (fetch, _) = self.fetch_of(own);
        let mut next = own.until;
        let mut bytes = 0;
        for _ in 0..READ_AHEAD_OBJECTS_MAX {
            if next >= until.min(self.end()) || bytes >= READ_AHEAD_BYTES_MAX {
                break;
            }
            // Stop reading ahead at a log object that cannot be listed. The error is reported when a caller needs that
            // object.
            let Ok(listed) = self.locate(next, until) else { break };
            if copy_of(listed).is_some() {
                break;
            } else if let (ahead, true) = self.fetch_of(listed) {
                let calls = self.calls.clone();
                let read = move || drop(ahead.get_or_init(|| read_log_object(&calls, listed.name)).clone());
                // If no thread can be started to read the log object ahead, it is read when a caller needs it.
                drop(panics::spawn("quorate-ahead", None, read));
            }
            next = listed.until;
            bytes += listed.len;
        }
        let object = fetch.get_or_init(|| read_log_object(&self.calls, own.name)).clone();
        let object = object.inspect_err(|_| self.clear_object_cache())?;
        self.check_reaches(&object.header, at)?;
        Ok(object)
    }

    /// Reads the log object that contains the address `at`, and a batch of the following ones.
    #[cfg(feature = "backup")]
    pub fn objects_at(&self, mut at: Lsn) -> RemoteResult<Vec<Arc<LogObject>>> {
        let mut objects = Vec::new();
        let mut bytes = 0;
        while at < self.end() && objects.len() < READ_AHEAD_OBJECTS_MAX && bytes < READ_AHEAD_BYTES_MAX / 4 {
            let object = match self.object_at(at, Lsn::MAX) {
                // Return the log objects that were read so far. The next call starts with the one that has failed, and
                // reports the error.
                Err(_) if !objects.is_empty() => break,
                object => object?,
            };
            at = object.header.position.end;
            bytes += object.bytes.len() as u64;
            objects.push(object);
        }
        Ok(objects)
    }

    /// The cache entry for a log object, and whether this call has created the entry.
    fn fetch_of(&self, listed: ListedObject) -> (Fetch, bool) {
        let mut objects = self.objects.lock();
        if let Some((.., fetch)) = objects.iter().find(|(name, ..)| *name == listed.name) {
            return (fetch.clone(), false);
        }
        while objects.len() > 2 * READ_AHEAD_OBJECTS_MAX
            || objects.iter().map(|(_, len, _)| len).sum::<u64>() > 2 * READ_AHEAD_BYTES_MAX
        {
            objects.pop_front();
        }
        let fetch = Fetch::default();
        objects.push_back((listed.name, listed.len.min(BYTES_MAX), fetch.clone()));
        (fetch, true)
    }

    /// Empties the cache of log objects.
    pub fn clear_object_cache(&self) {
        self.objects.lock().clear();
        self.bundles.lock().clear();
    }

    /// The frame that contains `from`, with the groups that begin from `from` up to `to`, and zeros elsewhere.
    pub fn frame(&self, from: Lsn, to: Lsn, until: Lsn) -> RemoteResult<Vec<u8>> {
        let base = from.floor(format::FRAME);
        let mut at = from;
        let to = to.min(base + format::FRAME);
        let mut frame = vec![0; format::FRAME as usize];
        while at < to.min(self.end()) {
            let object = self.object_or_copy_at(at, until.max(to))?;
            for stored in object.header.groups.iter().filter(|group| (from..to).contains(&group.at)) {
                let place = &mut frame[(stored.at - base) as usize..];
                let bytes = object.stored(stored);
                place[..bytes.len()].copy_from_slice(bytes);
                self.verify(&object.header, stored.at, place, |_| ())?;
            }
            at = object.header.position.end;
        }
        Ok(frame)
    }

    /// Verifies a group of a log object, and calls `each` with its records.
    pub fn verify<'a>(
        &self,
        header: &LogObjectHeader,
        at: Lsn,
        bytes: &'a [u8],
        each: impl FnMut(record::Record<'a>),
    ) -> RemoteResult<()> {
        let damaged = |why: String| self.calls.damaged(&header.name.to_string(), format!("at LSN {at}, {why}"));
        let sum =
            group::verify(bytes, at, self.lineage.geometry.seed(), each).map_err(|e| damaged(e.fault.to_string()))?;
        if header.history.holds(sum.header.epoch, at) { Ok(()) } else { Err(damaged("the epoch is wrong".into())) }
    }

    /// Reads up to `len` bytes from `lsn`, stopping at the end of its group. `None` if no group of the log contains
    /// `lsn`.
    pub fn bytes_at(&self, lsn: Lsn, len: u64) -> RemoteResult<Option<Vec<u8>>> {
        if lsn >= self.end() {
            return Ok(None);
        }
        let header = self.header_at(lsn)?;
        let Some(group) = header.group_at(lsn) else { return Ok(None) };
        let place = header.place_of(&group);
        let len = len.min(group.end() - lsn);
        let begin = (place.start + (lsn - group.at)).min(place.end);
        let range = begin..(begin + len).min(place.end);
        let kept = self.objects.lock().iter().find(|kept| kept.0 == header.name).and_then(|kept| kept.2.get().cloned());
        let mut bytes = match kept {
            Some(Ok(object)) if object.header == header => {
                object.bytes[range.start as usize..range.end as usize].to_vec()
            }
            _ if range.is_empty() => Vec::new(),
            _ => self.calls.read_required(&header.name.to_string(), range)?,
        };
        bytes.resize(len as usize, 0);
        Ok(Some(bytes))
    }

    /// The bytes of the record at `lsn`, verified. `hint` is its probable length.
    pub fn record(&self, lsn: Lsn, hint: usize) -> RemoteResult<Option<Vec<u8>>> {
        let Some(mut bytes) = self.bytes_at(lsn, hint.max(record::HEADER) as u64)? else { return Ok(None) };
        if let Some(len) = record::claimed_len(&bytes).filter(|len| *len > bytes.len() as u64) {
            bytes = self.bytes_at(lsn, len)?.unwrap_or_default();
        }
        match record::decode(&bytes, lsn, self.lineage.geometry.seed()) {
            Ok(_) => Ok(Some(bytes)),
            Err(fault) => Err(self.damaged_at(lsn, fault)),
        }
    }

    fn damaged_at(&self, lsn: Lsn, why: impl std::fmt::Display) -> RemoteError {
        match self.locate(lsn, lsn) {
            Ok(listed) => self.calls.damaged(&listed.name.to_string(), format!("at LSN {lsn}, {why}")),
            Err(e) => e,
        }
    }

    /// The parts of the manifest at `lsn` that can be read without a key, or `None` for the address 0.
    #[cfg(feature = "backup")]
    pub fn outline(&self, lsn: Lsn) -> RemoteResult<Option<ManifestOutline>> {
        if lsn.is_none() {
            return Ok(None);
        }
        let bytes = self.record(lsn, 16 << 10)?.unwrap_or_default();
        let outline =
            record::decode(&bytes, lsn, self.lineage.geometry.seed()).ok().as_ref().and_then(ManifestOutline::of);
        outline.map(Some).ok_or_else(|| self.damaged_at(lsn, "there is no manifest"))
    }
}

fn read_log_object(calls: &Calls, name: LogObjectName) -> RemoteResult<Arc<LogObject>> {
    let text = name.to_string();
    LogObject::decode(name, calls.read_required(&text, 0..BYTES_MAX)?)
        .map(Arc::new)
        .map_err(|why| calls.damaged(&text, why))
}
