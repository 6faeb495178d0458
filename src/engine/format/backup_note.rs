//! The backup note, which records a backup's progress. It is stored in the metadata record, and sent to a running writer.

use crate::base::lsn::Lsn;
use crate::bucket::Bucket;
use crate::config::backup::{Backup, Late};
use crate::error::{RemoteError, Undecodable};
use crate::health::stored_cause::StoredCause;
use serde::{Deserialize, Serialize};
use std::time::Duration;

const TEXT_BYTES_MAX: usize = 4096;
const ERROR_CHARS_MAX: usize = 500;

#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct BackupNote {
    pub bucket: String,
    /// The newest term in which this volume owned the bucket.
    pub term: u64,
    /// The LSN at which the last uploaded log object ends.
    pub position: Lsn,
    /// The newest state that can be restored from the bucket.
    pub shipped: Lsn,
    /// The LSN at which the acknowledged commits end, if the bucket's lineage uses synchronous commit. Otherwise 0.
    pub acknowledged: Lsn,
    /// True if a volume with synchronous commit could not be opened. `error` holds the error.
    pub is_away: bool,
    /// The end of the newest gap in the backup's log. It is 0 if there is no gap, or if the states before the gap have
    /// expired. The value is used only for reporting.
    pub gap_below: Lsn,
    /// A number below 2^63 that the bucket also has, by which it knows the volume in new directories. 0 if there is none.
    pub token: u64,
    /// True if `bucket` looks like a URL, but names a store that a program has built itself.
    pub is_own_store: bool,
    pub rpo: Duration,
    pub hold: u64,
    pub late: Late,
    /// True if a standby has claimed the bucket for a promotion, so that commits wait. If `is_fenced` is set too, it
    /// means instead that a switchover has not yet shipped the whole log.
    pub is_paused: bool,
    /// The volume is fenced: a standby has replaced it.
    pub is_fenced: bool,
    /// True if the backup asks for a checkpoint, because a restore would be slow: too many small log objects follow the
    /// last manifest.
    pub wants_checkpoint: bool,
    /// When the note was written, in microseconds since 1970.
    pub written_us: u64,
    /// When a restore test last passed, in seconds since 1970.
    pub proved: u64,
    pub error: Option<StoredCause>,
    /// The buckets that the volume has left, and whose standbys do not know that yet. The newest is first.
    pub untold: Vec<FormerBucket>,
}

/// A bucket that a volume has left, and the last progress of its backup there.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct FormerBucket {
    pub bucket: String,
    pub term: u64,
    pub position: Lsn,
    pub shipped: Lsn,
    /// The volume has never used this bucket itself, and knows of it only from a lineage.
    pub is_inherited: bool,
}

impl FormerBucket {
    /// The contents of a bucket must not make this machine log in to a stranger's.
    #[cfg(feature = "backup")]
    pub fn open(&self) -> Result<Bucket, RemoteError> {
        Bucket::from_url(&self.bucket, self.is_inherited)
    }

    /// The note of the backup there.
    #[cfg(feature = "backup")]
    pub fn note(self) -> BackupNote {
        let FormerBucket { bucket, term, position, shipped, .. } = self;
        BackupNote { bucket, term, position, shipped, ..BackupNote::default() }
    }

    /// A line break and a line.
    pub fn encode(&self) -> String {
        let FormerBucket { bucket, term, position, shipped, is_inherited } = self;
        format!("\n{term} {} {} {is_inherited} {bucket}", position.0, shipped.0)
    }

    pub fn decode(line: &str) -> Option<FormerBucket> {
        let [term, position, shipped, is_inherited, bucket] = line.splitn(5, ' ').collect::<Vec<_>>()[..] else {
            return None;
        };
        let lsn = |word: &str| word.parse().ok().filter(|lsn| *lsn < crate::base::lsn::format::NUMBER_LIMIT).map(Lsn);
        let (term, position, shipped) = (term.parse().ok()?, lsn(position)?, lsn(shipped)?);
        Some(FormerBucket { bucket: bucket.into(), term, position, shipped, is_inherited: is_inherited.parse().ok()? })
    }
}

impl BackupNote {
    /// The note for a backup that is starting. It continues from `last` if that note is for the same bucket.
    pub fn of(backup: &Backup, last: Option<&BackupNote>) -> BackupNote {
        let bucket = backup.bucket.name().to_string();
        let mut next = last.filter(|last| last.bucket == bucket).cloned().unwrap_or_default();
        next.is_own_store = Bucket::is_url(&bucket) && backup.bucket.own_url().is_empty();
        next.bucket = bucket;
        last.into_iter().for_each(|last| next.replace(last));
        let rpo = backup.rpo;
        let hold = backup.hold;
        let late = backup.late;
        BackupNote { rpo, hold, late, is_paused: false, is_fenced: false, is_away: false, error: None, ..next }
    }

    /// Takes the place of the note `last`, whose buckets are former ones from now on.
    pub fn replace(&mut self, last: &BackupNote) {
        let BackupNote { term, position, shipped, .. } = *last;
        // A volume that has never owned a bucket has no standbys there.
        let own = (term > 0 && !last.bucket.is_empty()).then(|| FormerBucket {
            bucket: last.bucket.clone(),
            term,
            position,
            shipped,
            is_inherited: false,
        });
        let older = std::mem::take(&mut self.untold);
        for former in own.into_iter().chain(last.untold.iter().cloned()).chain(older) {
            // A volume that returns to a bucket before it has answered must find its backup there.
            if former.bucket == self.bucket && self.term == 0 {
                (self.term, self.position, self.shipped) = (former.term, former.position, former.shipped);
            }
            self.add_untold(former);
        }
    }

    pub fn add_untold(&mut self, former: FormerBucket) {
        if former.bucket != self.bucket && self.untold.iter().all(|known| known.bucket != former.bucket) {
            self.untold.push(former);
        }
    }

    /// True if the volume is fenced for a switchover that has not yet shipped the whole log.
    pub fn is_switching(&self) -> bool {
        self.is_fenced && self.is_paused
    }

    pub fn fenced(&self) -> RemoteError {
        if self.is_switching() {
            RemoteError::Switching { bucket: self.bucket.clone() }
        } else {
            RemoteError::Fenced { bucket: self.bucket.clone(), shipped: self.shipped }
        }
    }

    /// Encodes the note as lines: the numbers, the bucket, the last error, and as many former buckets as fit. The token is left out.
    pub fn encode(&self) -> String {
        let flags = [self.late == Late::Hold, self.is_paused, self.is_fenced, self.wants_checkpoint].map(u64::from);
        let rpo = self.rpo.as_millis() as u64;
        let numbers = [self.term, self.position.0, self.shipped.0, rpo, self.hold, self.written_us, self.proved];
        let later = [self.acknowledged.0, self.is_away.into(), self.gap_below.0, self.is_own_store.into()];
        let numbers: Vec<String> = numbers.iter().chain(&flags).chain(&later).map(u64::to_string).collect();
        let error = self.error.as_ref().map(StoredCause::encode).unwrap_or_default();
        let error = error.chars().filter(|c| !c.is_control());
        let error: String = error.take(ERROR_CHARS_MAX).collect();
        let mut text = format!("{}\n{}\n{error}", numbers.join(" "), self.bucket);
        for line in self.untold.iter().map(FormerBucket::encode) {
            text.extend((text.len() + line.len() <= TEXT_BYTES_MAX).then_some(line));
        }
        text
    }

    pub fn decode(text: &str) -> Option<BackupNote> {
        let [numbers, bucket, error, ref untold @ ..] = text.split('\n').collect::<Vec<_>>()[..] else { return None };
        let numbers: Vec<u64> = numbers.split(' ').map(|word| word.parse().ok()).collect::<Option<_>>()?;
        let [term, position, shipped, rpo, hold, written_us, proved, late, paused, fenced, checkpoint, ref rest @ ..] =
            numbers[..]
        else {
            return None;
        };
        let [acknowledged, away] = rest.first_chunk().copied().unwrap_or_default();
        if position.max(shipped).max(acknowledged) >= crate::base::lsn::format::NUMBER_LIMIT {
            return None;
        }
        Some(BackupNote {
            bucket: bucket.into(),
            term,
            position: Lsn(position),
            shipped: Lsn(shipped),
            acknowledged: Lsn(acknowledged),
            is_away: away == 1,
            gap_below: rest.get(2).copied().map_or(Lsn::NONE, Lsn),
            token: 0,
            is_own_store: rest.get(3) == Some(&1),
            rpo: Duration::from_millis(rpo).min(crate::base::time::NEVER),
            hold,
            late: if late == 1 { Late::Hold } else { Late::Tell },
            is_paused: paused == 1,
            is_fenced: fenced == 1,
            wants_checkpoint: checkpoint == 1,
            written_us,
            proved,
            error: (!error.is_empty()).then(|| StoredCause::decode(error)),
            untold: untold.iter().copied().map(FormerBucket::decode).collect::<Option<_>>()?,
        })
    }

    /// The note as an entry of the metadata record: the token, and then the text.
    pub fn to_entry(&self) -> Result<Vec<u8>, Undecodable> {
        let text = self.encode();
        Undecodable::unless(
            text.len() <= TEXT_BYTES_MAX && BackupNote::decode(&text).is_some(),
            "a backup status record",
        )?;
        Ok([&self.token.to_le_bytes(), text.as_bytes()].concat())
    }

    pub fn of_entry(bytes: &[u8]) -> Option<BackupNote> {
        let (token, text) = bytes.split_first_chunk()?;
        let token = u64::from_le_bytes(*token) & (u64::MAX >> 1);
        Some(BackupNote { token, ..BackupNote::decode(str::from_utf8(text).ok()?)? })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_note_returns_from_its_entry() {
        let (bucket, error) = ("ä".repeat(512), Some("𝄞".repeat(ERROR_CHARS_MAX).into()));
        let note = BackupNote { bucket, error, hold: u64::MAX, late: Late::Hold, token: 7, ..BackupNote::default() };
        assert_eq!(BackupNote::of_entry(&note.to_entry().unwrap()), Some(note));
    }

    #[test]
    fn a_note_keeps_the_buckets_that_it_has_left_as_long_as_they_fit() {
        let mut note = BackupNote::default();
        let mut move_to = |bucket: &str, term| {
            let last =
                std::mem::replace(&mut note, BackupNote { bucket: bucket.into(), term, ..BackupNote::default() });
            note.replace(&last);
            note = BackupNote::of_entry(&note.to_entry().unwrap()).unwrap();
            Vec::from_iter(note.untold.iter().map(|former| format!("{} {}", former.bucket, former.term)))
        };
        let table =
            [("a b", 1, ""), ("c", 0, "a b 1"), ("d", 2, "a b 1"), ("e", 3, "d 2,a b 1"), ("a b", 4, "e 3,d 2")];
        for (bucket, term, untold) in table {
            assert_eq!(move_to(bucket, term).join(","), untold);
        }
        let kept = (0..100).map(|n| move_to(&format!("{n:500}"), 5)).last().unwrap();
        assert!(kept[0].ends_with(" 98 5") && kept.len() < 20);
    }

    #[test]
    fn the_name_of_any_bucket_fits_into_a_note() {
        for name in ["two\nlines".to_string(), "s3://two\nlines".to_string(), "€".repeat(TEXT_BYTES_MAX)] {
            assert!(BackupNote { bucket: name.clone(), ..BackupNote::default() }.to_entry().is_err());
            let bucket = Bucket::stream(&name, "", || std::fs::File::open("/dev/null"));
            let note = BackupNote::of(&Backup::to(bucket), None);
            assert_eq!(BackupNote::of_entry(&note.to_entry().unwrap()), Some(note));
        }
    }
}
