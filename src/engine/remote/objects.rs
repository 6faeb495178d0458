//! The names of a bucket's objects, and the encoding of claims and lineages. The format page of the manual has the
//! layouts.
//!
//! Numbers in names have their bits inverted, because object stores list in ascending order only. The newest object
//! therefore comes first, and a listing that starts at an address first returns the log object that contains it.

use crate::base::lsn::{Lsn, format};
use crate::config::backup::lease_of;
use crate::engine::format::backup_note::FormerBucket;
use crate::engine::format::superblock::{Geometry, is_valid_geometry};
use crate::engine::remote::fork_list::{self, ListedFork};
use crate::engine::remote::home::Home;
#[cfg(feature = "backup")]
use crate::error::Undecodable;
use bytes::Buf;
#[cfg(feature = "backup")]
use bytes::BufMut;
use std::time::Duration;
use uuid::Uuid;

/// The default retention period for past states, in seconds.
#[cfg(feature = "backup")]
pub const KEEP: u64 = 7 * 24 * 3600;

#[cfg(feature = "backup")]
pub const CLAIMS: &str = "claim/";
/// The name prefix of start objects. Each term has one start object. The term's owner may add to the log only if it
/// creates that object before the owner of a later term creates it.
#[cfg(feature = "backup")]
pub const STARTS: &str = "start/";
pub const LINEAGES: &str = "line/";
pub const LOG_OBJECTS: &str = "log/";
pub const BUNDLES: &str = "bundle/";
#[cfg(feature = "backup")]
pub const RESTORE_TESTS: &str = "drill/";
#[cfg(feature = "backup")]
pub const CLOCK_STEPS: &str = "clock/";
/// A special value that a lineage stores in place of the time at which a branch was cut off. It marks that branch as
/// the *stand-in*: the log that readers use until the new lineage has enough log to be restorable (I80).
pub const STANDS_IN: u64 = format::NUMBER_LIMIT - 1;
/// The contents of a *mark*: an object in the bucket of which only the name matters.
pub const MARK: &[u8] = b"QUORMARK";
/// The maximum size of a claim or a lineage, in bytes.
pub const OBJECT_MAX: u64 = 8 << 20;
/// The version of all objects but lineages. Each use of a bucket begins with its newest lineage, which has the format version.
const VERSION: u32 = 1;
/// The first format versions whose lineages list forks, have a lease, and are closed by every successor (I73).
const WITH_FORKS: u32 = 2;
const WITH_LEASE: u32 = 3;
#[cfg(feature = "backup")]
const WITH_CLOSING: u32 = 4;
/// The first format version whose lineages have a `home` and a `check_period`.
pub const WITH_HOME: u32 = 6;

/// The name of a numbered object, such as a claim, a lineage, or the record of a restore test or of a backward jump of
/// the clock.
pub fn numbered(prefix: &str, number: u64) -> String {
    format!("{prefix}{:016x}", !number)
}

/// Parses the number in a name that `numbered` has made.
pub fn number_of(prefix: &str, name: &str) -> Option<u64> {
    let number = !u64::from_str_radix(name.strip_prefix(prefix)?, 16).ok()?;
    (number < format::NUMBER_LIMIT && numbered(prefix, number) == name).then_some(number)
}

/// The name of a log object: its term, and the address at which the previous log object ended.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct LogObjectName {
    pub term: u64,
    pub from: Lsn,
}

impl LogObjectName {
    pub fn prefix(term: u64) -> String {
        numbered(LOG_OBJECTS, term) + "/"
    }

    /// The name of the end marker which shows that the term's log has reached this address.
    #[cfg(feature = "backup")]
    pub fn end_marker(&self) -> String {
        format!("{self}.end")
    }

    /// Parses the name of a log object or an end marker. The flag is true for an end marker.
    pub fn parse(text: &str) -> Option<(LogObjectName, bool)> {
        let plain = text.strip_suffix(".end");
        let (term, from) = plain.unwrap_or(text).rsplit_once('/')?;
        Some((LogObjectName { term: number_of(LOG_OBJECTS, term)?, from: Lsn(number_of("", from)?) }, plain.is_some()))
    }
}

impl std::fmt::Display for LogObjectName {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(&numbered(&LogObjectName::prefix(self.term), self.from.0))
    }
}

/// Prefixes the fields of an object with its magic, checksum and version.
#[cfg(feature = "backup")]
pub fn framed(magic: &[u8; 8], fields: &[u8]) -> Vec<u8> {
    framed_as(VERSION, magic, fields)
}

#[cfg(feature = "backup")]
fn framed_as(version: u32, magic: &[u8; 8], fields: &[u8]) -> Vec<u8> {
    let checked = [&version.to_le_bytes(), fields].concat();
    [magic, &crc32fast::hash(&checked).to_le_bytes()[..], &checked].concat()
}

/// Checks an object's magic, checksum and version, and returns its fields.
pub fn unframed<'a>(magic: &[u8; 8], bytes: &'a [u8]) -> Result<&'a [u8], &'static str> {
    let (version, fields) = versioned(magic, bytes)?;
    if version == VERSION { Ok(fields) } else { Err(UNKNOWN_VERSION) }
}

const UNKNOWN_VERSION: &str = "it has an unknown version";

/// Checks an object's magic and checksum, and returns its version and its fields.
fn versioned<'a>(magic: &[u8; 8], bytes: &'a [u8]) -> Result<(u32, &'a [u8]), &'static str> {
    let mut rest = bytes.strip_prefix(magic).filter(|rest| rest.len() >= 8).ok_or("it is not a backup object")?;
    if rest.get_u32_le() != crc32fast::hash(rest) {
        return Err("its checksum is wrong");
    }
    Ok((rest.get_u32_le(), rest))
}

/// Takes the next `N` numbers from `bytes`. Fails if one is missing, or is not below `NUMBER_LIMIT`.
pub fn take_numbers<const N: usize>(bytes: &mut &[u8]) -> Option<[u64; N]> {
    let mut all = bytes.split_off(..8 * N)?;
    Some([(); N].map(|()| all.get_u64_le())).filter(|all| all.iter().all(|number| *number < format::NUMBER_LIMIT))
}

#[cfg(feature = "backup")]
pub fn put_numbers(out: &mut Vec<u8>, all: &[u64]) {
    for number in all {
        out.put_u64_le(*number);
    }
}

pub fn uuid(bytes: &mut &[u8]) -> Option<Uuid> {
    Uuid::from_slice(bytes.split_off(..16)?).ok()
}

/// The reason for a claim.
#[cfg(feature = "backup")]
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum ClaimPurpose {
    Ship = 0,
    /// A standby is being promoted, so the previous owner must stop committing as well as uploading.
    Promote = 1,
    /// A one-time backup has claimed the term. The bucket's previous owner resumes shipping once that backup has ended.
    ShipOnce = 2,
    /// A volume that would replace the owner asks whether it is alive. An owner answers by claiming the next term at once.
    Ask = 3,
}

/// The object by which a process takes the next term.
#[cfg(feature = "backup")]
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Claim {
    /// A random value, so that no other process writes an object with the same bytes.
    pub token: Uuid,
    pub volume: Uuid,
    /// The newest epoch that the claiming process knows.
    pub epoch: u64,
    pub purpose: ClaimPurpose,
    /// The claiming process and its machine, for messages.
    pub by: String,
}

#[cfg(feature = "backup")]
impl Claim {
    const MAGIC: &[u8; 8] = b"QUORCLAM";

    /// A placeholder for a claim that cannot be read.
    pub fn unknown() -> Claim {
        let nobody = Uuid::nil();
        Claim {
            token: nobody,
            volume: nobody,
            epoch: u64::MAX,
            purpose: ClaimPurpose::Ship,
            by: "another process".into(),
        }
    }

    pub fn promotes(&self) -> bool {
        self.purpose == ClaimPurpose::Promote
    }

    pub fn encode(&self) -> Result<Vec<u8>, Undecodable> {
        let mut out = [self.token, self.volume].map(Uuid::into_bytes).concat();
        put_numbers(&mut out, &[self.epoch, self.purpose as u64]);
        out.put_slice(self.by.as_bytes());
        let bytes = framed(Claim::MAGIC, &out);
        Undecodable::unless(Claim::decode(&bytes).is_ok(), "a backup ownership claim")?;
        Ok(bytes)
    }

    pub fn decode(bytes: &[u8]) -> Result<Claim, &'static str> {
        let fields = |mut rest: &[u8]| {
            let token = uuid(&mut rest)?;
            let volume = uuid(&mut rest)?;
            let [epoch, purpose] = take_numbers(&mut rest)?;
            let by = str::from_utf8(rest).ok().filter(|by| by.len() < 256 && !by.contains(char::is_control))?;
            let purpose = *[ClaimPurpose::Ship, ClaimPurpose::Promote, ClaimPurpose::ShipOnce, ClaimPurpose::Ask]
                .get(purpose as usize)?;
            Some(Claim { token, volume, epoch, purpose, by: by.into() })
        };
        fields(unframed(Claim::MAGIC, bytes)?).ok_or("it is not an ownership claim")
    }
}

/// The address range in which the bucket's log consists of the log objects of one term.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Span {
    pub term: u64,
    pub from: Lsn,
    pub to: Lsn,
}

/// Returns the address in `spans` up to which `term` and earlier terms shipped the log. Above that address, a later
/// term may have shipped different log of the same epoch, if a machine was cloned.
pub fn end_of_term(spans: &[Span], term: u64) -> Lsn {
    spans.iter().rfind(|span| span.term <= term).map_or(Lsn::NONE, |span| span.to)
}

/// A lineage: the earlier log that a term builds on. A lineage has *caught up* once enough log is shipped to restore a
/// state from it. From then on, the newest lineage defines the bucket's log.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Lineage {
    pub term: u64,
    /// The volume's layout. Its `volume` field identifies the owner of the backup, because the primary and each standby
    /// have different identities.
    pub geometry: Geometry,
    /// The last term in which a standby was promoted, or 0.
    pub promoted: u64,
    /// The address of the oldest manifest from which states can be restored.
    pub horizon: Lsn,
    /// When a shipper last tried to move the horizon, in seconds since the backup began.
    pub pruned: u64,
    /// When the backup began, in seconds since 1970.
    pub begun: u64,
    /// The ranges of log from earlier terms, in order. This term's log objects follow the last range.
    pub spans: Vec<Span>,
    /// The branches that the bucket still keeps. A branch is an earlier lineage whose newest log a later lineage has
    /// abandoned. Each entry has the branch's term, and the time at which it was abandoned, in seconds since the backup
    /// began.
    pub branches: Vec<(u64, u64)>,
    /// The retention period for past states in seconds, if a user has set one.
    pub keep: Option<u64>,
    pub forks: Vec<ListedFork>,
    /// The lease period, if the lineage uses synchronous commit. The term's owner then acknowledges a commit only once
    /// the bucket has it.
    pub lease: Option<Duration>,
    /// Where the term's owner lives.
    pub home: Home,
    /// The longest time between two fence checks of any continuous backup that has used the bucket, in whole seconds.
    /// Zero if there were only one-time backups.
    pub check_period: Duration,
    /// The owner's former buckets whose standbys were not told yet. A successor takes that task over.
    pub untold: Vec<FormerBucket>,
    /// The format version in which the lineage is stored.
    pub format: u32,
}

impl Lineage {
    const MAGIC: &[u8; 8] = b"QUORLINE";

    /// Whether a log object belongs to the bucket's log as soon as it is created, without a fence check (F13).
    #[cfg(feature = "backup")]
    pub fn has_final_uploads(&self) -> bool {
        self.lease.is_some() && self.format >= WITH_CLOSING
    }

    /// The format version of a stored lineage, if it is too new for this release.
    pub fn newer_format(bytes: &[u8]) -> Option<u32> {
        versioned(Lineage::MAGIC, bytes).ok().map(|(version, _)| version).filter(|version| *version > format::VERSION)
    }

    /// The bytes that identify the owner and its log, and their place in the stored lineage.
    #[cfg(feature = "backup")]
    pub fn identity(&self) -> (std::ops::Range<u64>, Vec<u8>) {
        (16..48, [self.geometry.volume, self.geometry.log].map(Uuid::into_bytes).concat())
    }

    /// The name of this term's first log object.
    pub fn first(&self) -> LogObjectName {
        LogObjectName { term: self.term, from: self.spans.last().map_or(Lsn::NONE, |span| span.to) }
    }

    /// Readers use an earlier lineage until this lineage has enough log to be restorable (I80). Returns the term of
    /// that earlier lineage, and the end of the log that the two share. `None` if there is no such earlier lineage.
    pub fn stand_in(&self) -> Option<(u64, Lsn)> {
        let (term, _) = self.branches.iter().find(|(_, age)| *age == STANDS_IN)?;
        Some((*term, end_of_term(&self.spans, *term)))
    }

    #[cfg(feature = "backup")]
    pub fn encode(&self) -> Result<Vec<u8>, Undecodable> {
        let g = &self.geometry;
        let (_, mut out) = self.identity();
        put_numbers(&mut out, &[g.page_size.into(), g.block_size.into(), g.pg_size]);
        put_numbers(&mut out, &[self.term, self.promoted, self.horizon.0, self.pruned, self.begun]);
        put_numbers(&mut out, &[self.spans.len() as u64, self.branches.len() as u64]);
        for span in &self.spans {
            put_numbers(&mut out, &[span.term, span.from.0, span.to.0]);
        }
        for (term, age) in &self.branches {
            put_numbers(&mut out, &[*term, *age]);
        }
        put_numbers(&mut out, &[g.is_fork.into()]);
        fork_list::encode(&self.forks, &mut out);
        put_numbers(&mut out, &[self.lease.map_or(0, |lease| lease.as_millis() as u64)]);
        self.home.encode(&mut out);
        let untold: String = self.untold.iter().map(FormerBucket::encode).collect();
        put_numbers(&mut out, &[self.check_period.as_secs(), untold.len() as u64]);
        out.extend(untold.bytes());
        put_numbers(&mut out, self.keep.as_slice());
        let bytes = framed_as(format::VERSION, Lineage::MAGIC, &out);
        Undecodable::unless(Lineage::decode(&bytes).is_ok(), "the lineage of a backup")?;
        Ok(bytes)
    }

    pub fn decode(bytes: &[u8]) -> Result<Lineage, &'static str> {
        let (version, fields) = versioned(Lineage::MAGIC, bytes)?;
        if !(1..=format::VERSION).contains(&version) {
            return Err(UNKNOWN_VERSION);
        }
        Lineage::of(version, fields).ok_or("it is not a lineage object")
    }

    fn of(version: u32, mut rest: &[u8]) -> Option<Lineage> {
        let volume = uuid(&mut rest)?;
        let log = uuid(&mut rest)?;
        let [page, block, pg_size] = take_numbers(&mut rest)?;
        let page_size = page.try_into().ok()?;
        let block_size = block.try_into().ok()?;
        let [term, promoted, horizon, pruned, begun, spans, branches] = take_numbers(&mut rest)?;
        let span = |[term, from, to]: [u64; 3]| Span { term, from: Lsn(from), to: Lsn(to) };
        let spans: Vec<Span> = (0..spans).map(|_| take_numbers(&mut rest).map(span)).collect::<Option<_>>()?;
        let branches = (0..branches).map(|_| take_numbers(&mut rest).map(<(u64, u64)>::from)).collect::<Option<_>>()?;
        let is_fork = version >= WITH_FORKS && take_numbers(&mut rest)? == [1];
        let forks = if version >= WITH_FORKS { fork_list::decode(&mut rest)? } else { Vec::new() };
        let geometry = Geometry { volume, log, page_size, block_size, pg_size, is_fork };
        let [millis] = if version >= WITH_LEASE { take_numbers(&mut rest)? } else { [0] };
        let lease = (millis > 0 || version == WITH_LEASE).then(|| lease_of(millis.into()));
        if lease.is_some_and(|lease| lease.as_millis() != millis.into()) {
            return None;
        }
        let home = if version >= WITH_HOME { Home::decode(&mut rest)? } else { Home::default() };
        let [check_period, len] = if version >= WITH_HOME { take_numbers(&mut rest)? } else { [0, 0] };
        let untold = str::from_utf8(rest.split_off(..usize::try_from(len).ok()?)?).ok()?;
        let untold = untold.split('\n').skip(1).map(FormerBucket::decode).collect::<Option<_>>()?;
        let keep = if rest.is_empty() { None } else { Some(take_numbers::<1>(&mut rest)?[0]) };
        let is_ordered = spans.is_sorted_by(|a, b| a.term < b.term && a.to <= b.from)
            && spans.iter().all(|span| span.from < span.to && span.term < term);
        let lineage = Lineage {
            term,
            geometry,
            promoted,
            horizon: Lsn(horizon),
            pruned,
            begun,
            spans,
            branches,
            keep,
            forks,
            lease,
            home,
            check_period: Duration::from_secs(check_period),
            untold,
            format: version,
        };
        (is_ordered && rest.is_empty() && is_valid_geometry(&geometry)).then_some(lineage)
    }
}

#[cfg(feature = "backup")]
#[cfg(test)]
mod tests {
    use super::*;
    use crate::engine::quorum::epochs::EpochHistory;
    use crate::engine::remote::log_object::{LogObjectBody, LogObjectHeader, Position};

    #[test]
    fn an_object_that_a_restore_would_refuse_gives_no_bytes() {
        let id = Uuid::nil();
        let claim = |by: &str| Claim { token: id, volume: id, epoch: 1, purpose: ClaimPurpose::Ship, by: by.into() };
        assert_eq!(["one line", "two\nlines"].map(|by| claim(by).encode().is_ok()), [true, false]);

        let geometry =
            Geometry { volume: id, log: id, page_size: 4096, block_size: 4096, pg_size: 1 << 30, is_fork: false };
        let lineage = |term| {
            let spans = vec![Span { term, from: Lsn(0), to: Lsn(4096) }];
            Lineage {
                lease: None,
                home: Home::default(),
                check_period: Duration::ZERO,
                untold: Vec::new(),
                format: format::VERSION,
                term: 2,
                geometry,
                promoted: 0,
                horizon: Lsn(0),
                pruned: 0,
                begun: 0,
                spans,
                branches: vec![],
                keep: None,
                forks: vec![],
            }
        };
        assert_eq!([1, 2].map(|term| lineage(term).encode().is_ok()), [true, false]);

        let mut body = LogObjectBody::default();
        body.add(Lsn(4096), &[1; 4096]);
        let header = |end| LogObjectHeader {
            name: LogObjectName { term: 1, from: Lsn::NONE },
            base_before: Lsn::NONE,
            position: Position { end: Lsn(end), ..Position::default() },
            audit: [0; 32],
            history: EpochHistory::first(Lsn(4096)),
            groups: body.groups.clone(),
        };
        assert_eq!([8192, 4096].map(|end| body.encode(&header(end)).is_ok()), [true, false]);
    }
}
