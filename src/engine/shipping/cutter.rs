//! Cuts a volume's log into log objects. Log that the volume has freed is left out. An object's `floor` then records
//! the address below which no state can be restored.

use crate::base::lsn::{Lsn, PageId, format};
use crate::engine::checkpoint::freed::FreedRanges;
use crate::engine::format::record::{Record, RecordKind};
use crate::engine::format::{group, sealed};
use crate::engine::page::log_reader::LogReader;
use crate::engine::quorum::epochs::{EpochEntry, EpochHistory};
use crate::engine::remote::log_object::{LogObjectBody, LogObjectHeader, Position};
use crate::engine::remote::objects::LogObjectName;
use crate::engine::shipping::BackupResult;
use crate::engine::snapshots::unshipped::next_range;
use crate::error::{ReadError, RemoteError, SlotFaults};

/// A log object that is ready to upload.
pub struct CutLogObject {
    pub header: LogObjectHeader,
    pub bytes: Vec<u8>,
    /// Whether the log object has unencrypted pages.
    pub has_plain_pages: bool,
    /// Whether the wall clock went back before one of its commits.
    pub has_clock_step: bool,
}

/// The properties of the groups that a log object has so far.
#[derive(Default)]
struct GroupFindings {
    has_plain_pages: bool,
    has_clock_step: bool,
}

#[derive(Default)]
pub struct Cutter {
    /// The address of a manifest, and the ranges of log that it lists as freed. Those ranges are not shipped.
    skip: (Lsn, FreedRanges),
    /// No new state is declared restorable until the log up to this address is shipped (I80).
    pub goal: Lsn,
}

/// The fields of a log object's header that do not come from its groups.
pub struct HeaderFields {
    pub term: u64,
    pub uploaded: u64,
    pub age: u64,
    pub audit: [u8; 32],
}

impl Cutter {
    /// Prepares to cut the log after `position` into log objects. If the bucket has no restorable state yet, the log
    /// objects leave out all log that has been freed so far.
    pub fn new(reader: &LogReader, position: &Position, goal: Lsn) -> Cutter {
        let is_seeding = position.end.is_none() || position.base < position.floor;
        Cutter { skip: if is_seeding { reader.newest_manifest() } else { Default::default() }, goal }
    }

    /// Builds the next log object after the position `before`. The object holds about `bytes_max` bytes of groups, all
    /// of which begin below `durable`. Returns `None` if there are no such groups.
    pub fn cut(
        &mut self,
        reader: &LogReader,
        before: &Position,
        durable: Lsn,
        bytes_max: u64,
        fields: &HeaderFields,
    ) -> BackupResult<Option<CutLogObject>> {
        let history = reader.history();
        let mut position = *before;
        let mut body = LogObjectBody::default();
        let mut found = GroupFindings::default();
        let mut at = before.end;
        while let Some(stretch) = next_range(&history, at, durable)
            && body.log_bytes < bytes_max
        {
            if let Some(freed) = self.skip.1.ranges().iter().find(|r| (r.from..r.to).contains(&stretch.begin)) {
                // A log object's `floor` is the address below which no state can be restored, and skipping freed log
                // raises it. So end the object here, to keep the states before the skipped range restorable.
                if position.floor < self.skip.0 && body.log_bytes > 0 {
                    break;
                }
                at = freed.to;
                position.floor = position.floor.max(self.skip.0);
                continue;
            }
            let frame_end = stretch.begin.floor(format::FRAME) + format::FRAME;
            let to = stretch.end.min(frame_end).min(stretch.begin + (bytes_max - body.log_bytes));
            let groups = match reader.groups(stretch.begin, to) {
                Ok(groups) => groups,
                Err(faults) => {
                    let newest = reader.newest_manifest();
                    if newest.1.holds(stretch.begin) {
                        self.skip = newest;
                        continue;
                    } else if body.log_bytes > 0 {
                        break;
                    }
                    return Err(
                        ReadError::Lost { page: PageId::ROOT, lsn: stretch.begin, slots: SlotFaults(faults) }.into()
                    );
                }
            };
            let end = history.at(stretch.begin).map_or(Lsn::MAX, |entry| entry.end);
            add(reader, &groups, EpochEntry { end, ..stretch }, &mut body, &mut position, &mut found);
            at = position.end;
        }
        let Some(last) = body.groups.last() else { return Ok(None) };
        if next_range(&history, position.end, self.goal).is_some() {
            position.complete = before.complete;
        }
        let history = epochs_of(&history, before.base, last.at);
        let name = LogObjectName { term: fields.term, from: before.end };
        let groups = body.groups.clone();
        // Without a key the commit's time is unreadable, so the upload's time is used instead.
        let stamp = if position.stamp == 0 { fields.uploaded } else { position.stamp };
        let position = Position { stamp, uploaded: fields.uploaded, age: fields.age, ..position };
        let header = LogObjectHeader { name, base_before: before.base, position, audit: fields.audit, history, groups };
        let bytes = body.encode(&header).map_err(RemoteError::from)?;
        let has_clock_step = found.has_clock_step || went_back(before.stamp, stamp);
        Ok(Some(CutLogObject { bytes, header, has_plain_pages: found.has_plain_pages, has_clock_step }))
    }
}

/// Whether the wall clock went back between two times in whole seconds.
fn went_back(earlier: u64, later: u64) -> bool {
    later + 1 < earlier
}

/// The part of the epoch history that covers the addresses `from` to `last`. The final epoch in the result has no end.
fn epochs_of(history: &EpochHistory, from: Lsn, last: Lsn) -> EpochHistory {
    let all = history.up_to(last + 1);
    EpochHistory::from_entries(all.since(from).to_vec()).unwrap_or(all)
}

/// Adds `groups`, which are already verified and start at the address `within.begin`, to the log object `body`.
fn add(
    reader: &LogReader,
    mut groups: &[u8],
    within: EpochEntry,
    body: &mut LogObjectBody,
    position: &mut Position,
    found: &mut GroupFindings,
) {
    let mut at = within.begin;
    loop {
        let mut last_commit = None;
        let each = |record| {
            let record: Record<'_> = record;
            found.has_plain_pages |= matches!(record.fields.kind, RecordKind::Image | RecordKind::Delta);
            // An epoch may end within a group. Records beyond that end are not part of the log.
            if record.cpl.is_some() && record.end() <= within.end {
                if sealed::without_key(&record).fields.kind == RecordKind::Manifest {
                    position.base = record.lsn;
                }
                position.state = record.end();
                if position.base >= position.floor {
                    position.complete = position.state;
                }
                last_commit = Some(record);
            }
        };
        let Ok(sum) = group::verify(groups, at, reader.geometry().seed(), each) else { break };
        let (own, rest) = groups.split_at(sum.header.len as usize);
        body.add(at, own);
        at = at + sum.header.len;
        groups = rest;
        if let Some(record) = last_commit {
            let stamp = reader.key_store.open(&record, |plain| plain.cpl.map_or(0, |cpl| cpl.wall_us));
            let stamp = stamp.unwrap_or(0) / 1_000_000;
            found.has_clock_step |= stamp > 0 && went_back(position.stamp, stamp);
            position.stamp = stamp;
        }
    }
    position.end = at;
}
