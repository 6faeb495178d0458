//! Opens a standby and its forks for writing. The root volume comes last, so that an interrupted promotion can be
//! repeated.
//!
//! If a fork cannot be promoted, its parent is promoted anyway. The parent keeps the state that the fork started from.
//! The fork's files and backup are kept too, so it can be promoted later.

use crate::base::lsn::Lsn;
use crate::base::states::HistoryBreak;
use crate::bucket::Bucket;
use crate::config::options::Options;
use crate::config::placement::Placement;
use crate::engine::format::superblock::Superblock;
use crate::engine::page::log_reader::LogReader;
use crate::engine::reader::open_without_parent;
use crate::engine::recovery::recover::{recover, stranded_commits};
use crate::engine::remote::calls::Calls;
use crate::engine::remote::log;
use crate::engine::shipping::commit_mode;
use crate::engine::shipping::error::BackupError;
use crate::engine::shipping::following::{Following, Promotion};
use crate::engine::shipping::forks::followers::{claim_family, fetch_all};
use crate::engine::shipping::forks::place::VolumeDirs;
use crate::engine::slot::fork_places;
use crate::engine::slot::placement::az_paths;
use crate::engine::slot::side::{stored_backup, stored_forks};
use crate::engine::slot::workers::start;
use crate::engine::writer::lifecycle::locking::OpenMode;
use crate::error::{ErrorKind, OpenError, ReadError};
use crate::health::Health;
use crate::health::condition::{Condition, ConditionKind};
use crate::health::event::Action;
use crate::volume::{Volume, shipping};
use std::collections::BTreeSet;
use uuid::Uuid;

pub fn open(at: &Placement, options: &Options, bucket: &str, kind: HistoryBreak) -> Result<Volume, OpenError> {
    let has_term = options.backup.as_ref().is_some_and(|backup| backup.promoted.is_some());
    let synchronous = Some(if has_term { commit_mode::PROMOTED } else { commit_mode::FORCED });
    let open = if has_term { shipping::open_in_mode } else { shipping::open };
    let opened = open(at, options, OpenMode { is_clone: true, synchronous, ..OpenMode::default() })?;
    opened.writer.record(Action::Promoted, bucket, None);
    let volume = Volume::from(opened);
    if !has_term {
        volume.record_break(kind);
    }
    Ok(volume)
}

/// How much of a standby's log a promotion reads first.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum LogCheck {
    /// Only the log since the last checkpoint. A failover must be quick.
    Newest,
    /// All of it, from the bucket where no copy has it.
    Whole,
    /// All of it, from the standby's own copies.
    WholeWithoutBucket,
}

/// Fails if the promotion would drop commits up to the state `fetched`, or leave some of them unreadable.
pub fn check_drops_nothing(
    standby: &VolumeDirs,
    options: &Options,
    check: LogCheck,
    fetched: Lsn,
) -> Result<(), OpenError> {
    if options.destroys {
        return Ok(());
    }
    let options = &options.clone().keys(None).caretaker(true);
    let workers = start(&standby.azs(options)?, options)?;
    let recovered = recover(&*workers)?;
    let end = recovered.log_end.end;
    let mut lost = stranded_commits(&*workers, &recovered)?.map(|gap| gap.from).or((end < fetched).then_some(end));
    let mut remedy = "let `quorate follow` fetch it, into empty directories if it is damaged";
    if lost.is_none() && check != LogCheck::Newest {
        let read = if check == LogCheck::Whole { LogReader::groups } else { LogReader::own_groups };
        lost = open_without_parent(&standby.placement(), options)?.first_unreadable(read);
        if check == LogCheck::Whole {
            remedy = "the bucket lacks it too, so upload it from the old primary with `quorate backup run --anew`";
        }
    }
    let Some(lost) = lost else { return Ok(()) };
    let why = format!(
        "the promotion has not started, because no copy has the standby's log at LSN {lost}, so it would drop the commits \
         that depend on that: {remedy}, or add --destroy (`Options::destroy`)"
    );
    Err(OpenError::of_kind(ErrorKind::Invalid, why))
}

/// Adds the way out if a standby cannot be opened because all copies of a record are lost.
pub fn explain_loss(at: &Placement, error: OpenError) -> OpenError {
    let (OpenError::Read(ReadError::Lost { lsn, .. }) | OpenError::Lost { lsn, .. }) = error else { return error };
    let own = az_paths(at).ok().and_then(|paths| VolumeDirs::at(paths).superblock());
    let Some(from) = own.filter(|own| !own.geometry.is_fork).and_then(|own| own.upstream).filter(|it| it.follows)
    else {
        return error;
    };
    let why = format!(
        "the standby has no good copy of the record at LSN {lsn}: reconnect a missing disk, or fetch it again with \
         `quorate follow VOLUME --from {} --once`",
        from.url
    );
    OpenError::of_kind(error.kind(), why)
}

/// Makes the forks of a standby writable, except for the forks in `skipped`. A fork may never have reached this
/// standby. The volume still retains the state that such a fork started from, because the former primary may still have
/// the fork.
pub fn open_forks(
    parent: &VolumeDirs,
    options: &Options,
    kind: HistoryBreak,
    check: LogCheck,
    skipped: &BTreeSet<Uuid>,
) -> Result<(), OpenError> {
    let mut reader = open_without_parent(&parent.placement(), options)?;
    // A key is needed to read which forks the parent retains a state for. Without the key, every fork would appear to
    // have been removed.
    if !parent.forks()?.is_empty() {
        reader.key_store().check_key()?;
    }
    reader.show_visible();
    let held: Vec<_> = reader.past().named_forks().collect();
    drop(reader);
    let options = &Options { upstream: options.upstream.clone(), window: None, on_event: None, ..options.of_fork() };
    for fork in parent.forks()? {
        let Some(own) = fork.superblock().filter(|own| !skipped.contains(&own.geometry.log)) else { continue };
        let is_usable = !own.unfinished && held.iter().any(|(id, _)| *id == own.geometry.log);
        // Ignore errors: the fork then stays a standby or is unreadable, and a condition reports either case.
        if is_usable {
            drop(open_fork(&fork, own.is_standby(), options, kind, check, skipped));
        } else if own.is_standby() {
            drop(fork.delete(options));
        }
    }
    let azs = parent.azs(options)?;
    let present = fork_places::names(&azs)?;
    stored_forks::write_left_out(
        &azs,
        held.iter().filter(|(_, name)| !present.contains(name)).map(|(id, _)| *id).collect(),
    )
}

fn open_fork(
    fork: &VolumeDirs,
    is_standby: bool,
    options: &Options,
    kind: HistoryBreak,
    check: LogCheck,
    skipped: &BTreeSet<Uuid>,
) -> Result<(), OpenError> {
    if !is_standby {
        // This fork is not a standby: it has stayed on this machine since the volume was last the primary. So to make
        // it writable, it is enough to remove the file that marks it as fenced.
        for inner in &fork.forks()? {
            open_fork(inner, false, options, kind, check, skipped)?;
        }
        return stored_backup::remove_fence(&fork.azs(options)?);
    }
    check_drops_nothing(fork, options, check, Lsn::NONE)?;
    open_forks(fork, options, kind, check, skipped)?;
    let volume = open(&fork.placement(), options, "", kind)?;
    // An error of the close is ignored, because the open has already made the fork writable.
    drop(volume.close());
    Ok(())
}

/// The fork at `at`, if a promotion has skipped it: it is still a standby although its parent is not. It may be too
/// incomplete to be opened.
fn find_skipped(at: &Placement) -> Option<(VolumeDirs, Superblock)> {
    let fork = VolumeDirs::at(az_paths(at).ok()?);
    if fork.parent()?.superblock()?.is_standby() {
        return None;
    }
    fork.superblock().filter(Superblock::is_standby).map(|own| (fork, own))
}

/// The condition of a fork that a promotion has skipped.
pub fn condition_of_skipped(at: &Placement) -> Option<Condition> {
    let cause = "the fork could not be promoted with its parent, so it takes no commits and may lack some";
    let action = "`quorate promote VOLUME` tries again, or with --force takes what has arrived; remove a fork that is not needed";
    find_skipped(at)
        .map(|_| Condition { action: action.into(), ..Condition::new(ConditionKind::StandbyStopped, cause) })
}

/// If a promotion has skipped this fork, adds a condition that says so. It replaces the conditions for a stopped
/// standby and a late backup, because their advice would not help.
pub fn add_condition(at: &Placement, health: &mut Health) {
    if health.upstream.is_some()
        && let Some(skipped) = condition_of_skipped(at)
    {
        health.conditions.retain(|condition| {
            !matches!(condition.kind(), Some(ConditionKind::StandbyStopped | ConditionKind::BackupLate))
        });
        health.conditions.push(skipped);
    }
}

impl Volume {
    /// Promotes a fork that was skipped when its parent was promoted. Returns false if there is no such fork at `at`.
    /// If `alone` is true, the bucket is not contacted. [`Options::upstream`] may name the root's bucket.
    #[doc(hidden)]
    pub fn promote_fork(at: &Placement, alone: bool, options: &Options) -> Result<bool, BackupError> {
        let Some((fork, own)) = find_skipped(at) else { return Ok(false) };
        let invalid = |why| Err(OpenError::of_kind(ErrorKind::Invalid, why).into());
        let root = std::iter::successors(fork.parent(), VolumeDirs::parent).last().unwrap_or_else(|| fork.clone());
        // Open the root volume first, so that a wrong key fails before a term is claimed.
        let root = Volume::open_read_only(root.placement(), options)?.inner.geometry();
        let mut skipped = BTreeSet::new();
        if !alone {
            let url = own.upstream.as_ref().and_then(|from| from.url.rsplit_once("/forks/")).map_or("", |(url, _)| url);
            let bucket = match &options.upstream {
                Some(bucket) => bucket.clone(),
                None => Bucket::url(url)?,
            };
            if log::RemoteLog::open(&Calls(bucket.clone()))?.lineage.geometry.volume != root.volume {
                return invalid("the fork's parent no longer owns the backup in this bucket");
            }
            let calls = Calls(bucket.of_fork(own.geometry.log));
            let mut following = Following::start_fork(at, &calls, options, own.geometry.volume)?;
            skipped = claim_family(&mut following, Promotion::OF_FORK, |_| Ok(()))?;
            fetch_all(&mut following)?;
        }
        if fork.superblock().is_none_or(|own| own.unfinished) {
            return invalid("no complete state of the fork has arrived: repair its backup, or reset or remove it");
        }
        let options = Options { upstream: options.upstream.clone(), ..options.of_fork() };
        let check = if alone { LogCheck::WholeWithoutBucket } else { LogCheck::Whole };
        open_fork(&fork, true, &options, HistoryBreak::Promotion, check, &skipped)?;
        Ok(true)
    }
}
