//! The table in which the sites of a bucket keep their records. Each version is an object of a [`series`], so a change
//! based on an outdated version fails and is retried. No commit depends on the table.

use crate::base::lsn::Lsn;
use crate::base::printable::printable;
use crate::engine::remote::calls::Calls;
use crate::engine::remote::objects::{self, OBJECT_MAX, framed, numbered, put_numbers, take_numbers, unframed};
use crate::engine::remote::series::{self, SITE_TABLES};
use crate::engine::remote::{RemoteResult, log};
use crate::error::RemoteError;
use uuid::Uuid;

/// The maximum number of sites that share one bucket.
pub const SITES_MAX: usize = 64;
/// The maximum number of characters in a site's name or error.
const TEXT_MAX: usize = 400;
/// The maximum number of attempts to change the table of sites. An attempt fails if another site stores the next
/// version first.
pub const TRIES: usize = 8;
/// If a process has missed more than this many versions of the table of sites, it lists the versions instead of reading
/// them one by one.
const READS_MAX: u64 = 4;

/// The sites that share a bucket, as they last reported there. See [the manual](crate::manual::sites).
#[derive(Clone, PartialEq, Eq, Debug, Default)]
#[non_exhaustive]
pub struct Sites {
    /// One record for each site. Empty until a standby has followed the bucket.
    pub records: Vec<SiteRecord>,
    /// Whether automatic failover is paused: no site takes over or steps down by itself.
    pub is_paused: bool,
    /// The primary's keys for TLS and tokens, encrypted under the volume's key. Empty if the primary has shared none.
    pub(crate) secrets: Vec<u8>,
    /// The number of the object that holds this version of the table of sites, or 0 if there is none.
    pub(crate) version: u64,
}

/// The last report that one of the [`Sites`] has written about itself to the bucket.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
#[non_exhaustive]
pub struct SiteRecord {
    /// The identity of the site's volume.
    pub volume: Uuid,
    /// The site's host and first directory, as `HOST:PATH`.
    pub name: String,
    /// Whether the site is the primary.
    pub is_primary: bool,
    /// The newest state that the site has fetched or shipped.
    pub lsn: Lsn,
    /// The site's failover priority. `None` if it takes over only on request.
    pub tier: Option<u8>,
    /// Why a primary cannot serve, or why a standby could not take over.
    pub error: Option<String>,
    /// The site is still catching up, or finding out whether it could take over.
    pub is_starting: bool,
    /// Another site has noticed that this site missed three updates of its own record in the table of sites.
    pub is_silent: bool,
    /// The site was the primary, and has stopped shipping its log to this bucket.
    pub has_left: bool,
    /// A standby's answer to a change that its primary's `quorate serve` has proposed.
    #[doc(hidden)]
    pub verdict: Option<String>,
    /// The site has failed to serve as the primary. The flag is cleared once some primary has served for long enough
    /// afterward.
    pub(crate) has_failed: bool,
    pub(crate) term: u64,
    /// The version of the table of sites in which the site last wrote this record.
    pub(crate) version: u64,
    /// A random value chosen by the reporting process. It distinguishes two machines with copies of one volume.
    pub(crate) process: Uuid,
}

impl SiteRecord {
    /// Whether the site is a standby that would take over by itself now.
    pub fn is_ready(&self) -> bool {
        self.why_not_ready().is_none()
    }

    /// Whether the site is a standby that keeps updating its record and has no error. It may still be starting, or need
    /// a manual promotion.
    #[doc(hidden)]
    pub fn is_running_standby(&self) -> bool {
        !self.is_primary && !self.is_silent && self.error.is_none()
    }

    #[doc(hidden)]
    pub fn why_not_ready(&self) -> Option<&str> {
        match &self.error {
            _ if self.is_primary => Some("it is the primary"),
            _ if self.is_silent => Some("it has stopped reporting"),
            Some(error) => Some(error),
            None if self.is_starting => Some("it is still starting"),
            None if self.tier.is_none() => Some("it takes over only by a promotion"),
            None => None,
        }
    }

    fn encode(&self, out: &mut Vec<u8>) {
        let flags =
            [self.is_primary, self.is_starting, self.is_silent, self.has_left, self.has_failed, self.verdict.is_some()];
        let flags = flags.into_iter().rev().fold(0, |bits, flag| bits << 1 | u64::from(flag));
        out.extend([self.volume, self.process].map(Uuid::into_bytes).concat());
        put_numbers(
            out,
            &[self.version, self.term, self.lsn.0, self.tier.map_or(0, |tier| u64::from(tier) + 1), flags],
        );
        for text in [&self.name, self.error.as_deref().unwrap_or_default()].into_iter().chain(self.verdict.as_deref()) {
            let text = String::from_iter(text.chars().take(TEXT_MAX));
            put_numbers(out, &[text.len() as u64]);
            out.extend(text.bytes());
        }
    }

    fn decode(rest: &mut &[u8]) -> Option<SiteRecord> {
        let volume = objects::uuid(rest)?;
        let process = objects::uuid(rest)?;
        let [version, term, lsn, tier, flags] = take_numbers(rest)?;
        let [is_primary, is_starting, is_silent, has_left, has_failed, has_verdict] =
            std::array::from_fn(|bit| flags >> bit & 1 == 1);
        let mut text = || {
            let [len] = take_numbers(rest)?;
            str::from_utf8(rest.split_off(..len.try_into().ok()?)?).ok().map(printable)
        };
        let name = text()?;
        let error = Some(text()?).filter(|error| !error.is_empty());
        let verdict = if has_verdict { Some(text()?) } else { None };
        let tier = u8::try_from(tier).ok()?.checked_sub(1);
        let lsn = Lsn(lsn);
        Some(SiteRecord {
            volume,
            name,
            is_primary,
            lsn,
            tier,
            error,
            is_starting,
            is_silent,
            has_left,
            verdict,
            has_failed,
            term,
            version,
            process,
        })
    }
}

impl Sites {
    const MAGIC: &[u8; 8] = b"QUORSITE";

    pub(crate) fn encode(&self) -> Vec<u8> {
        let mut out = Vec::new();
        put_numbers(&mut out, &[self.is_paused.into(), self.records.len() as u64]);
        for record in &self.records {
            record.encode(&mut out);
        }
        if !self.secrets.is_empty() {
            put_numbers(&mut out, &[self.secrets.len() as u64]);
            out.extend(&self.secrets);
        }
        framed(Sites::MAGIC, &out)
    }

    pub(crate) fn decode(version: u64, bytes: &[u8]) -> Option<Sites> {
        let mut rest = unframed(Sites::MAGIC, bytes).ok()?;
        let [is_paused, count] = take_numbers(&mut rest).filter(|[_, count]| *count <= SITES_MAX as u64)?;
        let records = (0..count).map(|_| SiteRecord::decode(&mut rest)).collect::<Option<_>>()?;
        let [len] = if rest.is_empty() { [0] } else { take_numbers(&mut rest)? };
        let secrets = rest.get(..len.try_into().ok()?)?.to_vec();
        Some(Sites { records, is_paused: is_paused == 1, secrets, version })
    }

    pub(crate) fn of(&self, volume: Uuid) -> Option<&SiteRecord> {
        self.records.iter().find(|record| record.volume == volume)
    }

    /// Reads the newest version of the table of sites. If that is damaged, the contents of the last good version are
    /// used.
    pub(crate) fn list(calls: &Calls) -> RemoteResult<Sites> {
        let newest = log::highest(calls, SITE_TABLES)?;
        for version in (1..=newest).rev().take(TRIES) {
            if let Some(table) =
                Sites::decode(newest, &calls.read_required(&numbered(SITE_TABLES, version), 0..OBJECT_MAX)?)
            {
                return Ok(table);
            }
        }
        Ok(Sites { version: newest, ..Sites::default() })
    }

    /// Like `list`, for a process that has read the table of sites before. A bucket in a directory looks empty while
    /// its disk is unavailable. This function returns an error in that case, rather than an empty table of sites.
    pub(crate) fn list_again(&self, calls: &Calls) -> RemoteResult<Sites> {
        let listed = Sites::list(calls)?;
        if listed.version > 0 || self.version == 0 {
            return Ok(listed);
        }
        if log::highest(calls, objects::LINEAGES)? == 0 {
            return Err(calls.unavailable("list", "the table of sites", &std::io::ErrorKind::NotFound.into()));
        }
        // List the table of sites again, because the bucket's disk may have come back between the two requests.
        Sites::list(calls)
    }

    /// Updates the table of sites to the newest version, usually with one request.
    pub(crate) fn refresh(&mut self, calls: &Calls) -> RemoteResult<()> {
        for version in self.version + 1..=self.version + READS_MAX {
            let Some(bytes) = calls.read(&numbered(SITE_TABLES, version), 0..OBJECT_MAX)? else { return Ok(()) };
            *self = Sites::decode(version, &bytes).unwrap_or_else(|| Sites { version, ..self.clone() });
        }
        *self = self.list_again(calls)?;
        Ok(())
    }

    /// Stores this table of sites under its `version`, which must be the next one. Returns false if another site was
    /// faster.
    pub(crate) fn store(&self, calls: &Calls) -> RemoteResult<bool> {
        // Check that the previous version of the table of sites still exists, or else that the bucket has a backup.
        // This avoids writing into an empty mount point, or reusing the number of a deleted version.
        if self.version > 1 {
            calls.read_required(&numbered(SITE_TABLES, self.version - 1), 0..1)?;
        } else if log::highest(calls, objects::LINEAGES)? == 0 {
            return Err(RemoteError::NoBackup { bucket: calls.name() });
        } else if log::highest(calls, SITE_TABLES)? > 1 {
            // This process found no table of sites earlier, but the bucket has later versions of that table. So the
            // bucket must have been unavailable at that time. Storing version 1 now would give the sites two separate
            // tables.
            return Err(calls.lost(&numbered(SITE_TABLES, 1)));
        }
        series::add(calls, SITE_TABLES, self.version, &self.encode())
    }
}

/// The error for a site that could not change the table of sites, because another site stored the next version first in
/// all [`TRIES`] attempts.
pub fn overtaken(calls: &Calls) -> RemoteError {
    calls.unavailable("update", "the table of sites", &std::io::Error::other("other sites keep changing it"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[cfg(feature = "sim")]
    #[test]
    fn a_bucket_that_was_away_gets_no_second_series() {
        let calls = Calls(crate::sim::SimulatedStore::new(1).bucket());
        let known = Sites { version: 70, is_paused: true, ..Sites::default() };
        assert!(known.list_again(&calls).is_err());
        calls.create(&numbered(objects::LINEAGES, 1), objects::MARK).unwrap();
        calls.create(&numbered(SITE_TABLES, 70), &known.encode()).unwrap();
        assert!(matches!(Sites { version: 1, ..Sites::default() }.store(&calls), Err(RemoteError::Lost { .. })));
        assert_eq!(Sites::default().list_again(&calls).unwrap(), known);
    }

    #[test]
    fn a_table_is_read_as_it_was_written_and_no_part_of_it_is() {
        let first =
            SiteRecord { name: "a:/db".into(), is_primary: true, has_failed: true, term: 3, ..SiteRecord::default() };
        let second = SiteRecord {
            tier: Some(0),
            verdict: Some("7 passed".into()),
            error: Some("voll: ö".into()),
            is_silent: true,
            ..SiteRecord::default()
        };
        let table = Sites { records: vec![first, second], is_paused: true, secrets: Vec::new(), version: 9 };
        let bytes = table.encode();
        let with_secrets = Sites { secrets: vec![7; 40], ..table.clone() };
        assert_eq!(Sites::decode(9, &with_secrets.encode()), Some(with_secrets));
        assert_eq!(Sites::decode(9, &bytes), Some(table));
        assert!((16..bytes.len()).all(|end| Sites::decode(9, &framed(Sites::MAGIC, &bytes[16..end])).is_none()));
    }
}
