//! Conditions that outlive the process that found them. Each is an entry of the metadata record, with the cause as its text.

use super::backup_lock::{self, BackupProcess};
use super::record::{Assurance, MetadataSlots};
use crate::base::time::{micros_of, wall_now};
use crate::engine::format::metadata::{CONDITION, Metadata};
use crate::engine::slot::forks::places::parent_of;
use crate::engine::slot::placement::Azs;
use crate::error::OpenError;
use crate::health::condition::{Condition, ConditionKind, TEXT_CHARS_MAX};
use crate::health::stored_cause::StoredCause;
use std::io;
use std::time::{Duration, UNIX_EPOCH};

/// The conditions of a backup that are stored. They are cleared when the backup ends.
pub(crate) const KEPT: [ConditionKind; 4] = [
    ConditionKind::BackupStopped,
    ConditionKind::DrillFailed,
    ConditionKind::VerifyFailed,
    ConditionKind::SiteNotReady,
];

/// The conditions of the log that are stored. Only the writer records and ends them.
pub(crate) const OF_DAMAGE: [ConditionKind; 2] = [ConditionKind::NoGoodCopy, ConditionKind::CopiesDiffer];

/// The conditions that `quorate verify` and the start of a server record.
pub(crate) const FINDINGS: [ConditionKind; 3] =
    [ConditionKind::CopiesDamaged, ConditionKind::TablesDamaged, ConditionKind::IndexesOutdated];

pub(super) fn name_of(kind: ConditionKind) -> String {
    format!("{CONDITION}{}", kind.name())
}

fn recorded(record: &Metadata, kind: ConditionKind) -> Option<Condition> {
    let name = name_of(kind);
    let text = record.text(&name)?.strip_suffix('\n')?;
    // A backup records `backup_stopped` in advance, so the version does not show when its process died.
    let now = micros_of(wall_now());
    let since = if kind == ConditionKind::BackupStopped { now } else { record.version(&name).min(now) };
    let cause = StoredCause::decode(if text.is_empty() { kind.meaning() } else { text });
    Some(Condition::of_stored(kind, UNIX_EPOCH + Duration::from_micros(since), cause))
}

/// The conditions of a backup that are in effect. A fork is verified and restored with its root volume, so it shares
/// that volume's failed verification.
pub(crate) fn read(azs: &Azs) -> Vec<Condition> {
    let kind = ConditionKind::VerifyFailed;
    let mut conditions = read_of(azs, KEPT);
    if let Some(paths) = std::iter::successors(parent_of(&azs.paths), parent_of).last()
        && conditions.iter().all(|condition| condition.kind() != Some(kind))
    {
        for of_root in read_of(&Azs { paths, ..azs.clone() }, [kind]) {
            conditions.push(Condition::at(kind, of_root.since, format!("in the root volume, {}", of_root.cause)));
        }
    }
    conditions
}

/// A fenced volume runs no backup, so it reports only a failed verification: a standby may still need the lost objects,
/// and only this volume can upload them again.
pub(crate) fn read_when_fenced(azs: &Azs) -> Vec<Condition> {
    read_of(azs, [ConditionKind::VerifyFailed])
}

/// The conditions among `kinds` that are in effect.
pub(crate) fn read_of<const N: usize>(azs: &Azs, kinds: [ConditionKind; N]) -> Vec<Condition> {
    let read = || MetadataSlots::of(azs).read_briefly().current;
    let record = read();
    let in_effect = |kind| {
        let condition = recorded(&record, kind)?;
        if kind != ConditionKind::BackupStopped {
            return Some(condition);
        }
        match backup_lock::process(azs) {
            Some(BackupProcess::Running) => None,
            Some(BackupProcess::Suspended(pid)) => {
                Some(Condition::new(kind, format!("process {pid} runs the backup, but is stopped")))
            }
            // The backup may have ended in order since the record was read.
            None => (read().version(&name_of(kind)) == record.version(&name_of(kind))).then_some(condition),
        }
    };
    kinds.into_iter().filter_map(in_effect).collect()
}

/// Records the condition durably, or ends it if there is no `cause`.
pub(crate) fn set(azs: &Azs, kind: ConditionKind, cause: Option<StoredCause>) -> Result<(), OpenError> {
    let slots = MetadataSlots::of(azs);
    let Some(cause) = cause else {
        return Ok(slots.read_briefly().write([(name_of(kind), Vec::new())], Assurance::Report)?);
    };
    let copies = slots.for_any_writer().read_briefly();
    let write = |text: String| copies.write([(name_of(kind), (text + "\n").into())], Assurance::Report);
    Ok(match write(cause.encode().chars().take(TEXT_CHARS_MAX).collect()) {
        // On a full disk the name alone reports the condition.
        Err(e) if e.source.kind() == io::ErrorKind::StorageFull => write(String::new()),
        written => written,
    }?)
}
