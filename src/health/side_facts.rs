//! Derives conditions from the settings and the named forks. It is pure, and the same for writers and readers.

use crate::health::Health;
use crate::health::condition::{Condition, ConditionKind};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// The end of the address with which `quorate serve` joins a volume.
#[doc(hidden)]
pub const SERVE_MARK: &str = " (quorate serve)";
/// The time that `quorate serve` gets to start its backup.
const BACKUP_START_MAX: Duration = Duration::from_secs(10);
/// The setting that is on from the start of `quorate serve` until it is stopped on purpose.
const SERVED: &str = "served";
/// The setting with the URL of the backup that `quorate serve` keeps.
const BACKUP: &str = "backup";
/// The setting with the names of those that have not followed a rewind of the database.
const STALE_PEERS: &str = "stale-peers";

/// The default is a volume without settings and forks.
#[derive(Default)]
pub(crate) struct SideFacts {
    pub settings: BTreeMap<String, String>,
    /// Why they cannot be read, although enough slots answer.
    pub settings_lost: Option<String>,
    /// The good slots on which they are missing or damaged.
    pub settings_lacking: usize,
    /// The named forks whose states the volume holds, although they have no files here.
    pub forks_missing: Vec<String>,
    /// If the writer is a `quorate serve`, the time for which it has had the volume with these settings.
    pub served_for: Option<Duration>,
}

fn with_action(kind: ConditionKind, cause: String, action: impl Into<String>) -> Condition {
    Condition { action: action.into(), ..Condition::new(kind, cause) }
}

/// The condition of named forks without files.
#[doc(hidden)]
pub fn of_missing_forks(names: &[String]) -> Option<Condition> {
    let (subject, name) = match names {
        [] => return None,
        [name] => (format!("the fork {name} has"), name.as_str()),
        _ => (format!("the forks {} have", names.join(", ")), "NAME"),
    };
    let cause = format!("{subject} no files: they are lost, or a restore or a standby skipped them");
    let action = format!(
        "save what you need from a restore of the backup; then `quorate fork VOLUME {name} --remove` releases the fork's \
         state, including on standbys that have its files"
    );
    Some(with_action(ConditionKind::SlotUnavailable, cause, action))
}

/// The condition of an encrypted volume whose forks cannot be listed without the key.
pub(crate) fn of_unknown_forks() -> Condition {
    let cause =
        "a lost fork would go unnoticed, because the volume has no list of its forks that can be read without the key";
    let action =
        "check with the key; to write the list, run `quorate scrub` once with the key, or let a standby catch up";
    with_action(ConditionKind::CheckIncomplete, cause.into(), action)
}

/// The condition of forks that another process has kept locked for as long as a check waits.
pub(crate) fn of_locked_forks(error: &crate::error::OpenError) -> Condition {
    let action = "no fork of the volume can be opened until that process goes on or ends";
    with_action(ConditionKind::CheckIncomplete, format!("the forks cannot be checked: {error}"), action)
}

/// The condition of a standby that has no files of forks that the backup includes.
pub(crate) fn of_unfetched_forks(names: &[String]) -> Option<Condition> {
    let subject = match names {
        [] => return None,
        [name] => format!("the fork {name}"),
        _ => format!("the forks {}", names.join(", ")),
    };
    let action = "`quorate follow` fetches a fork once it is in the bucket; if it does not arrive, check the primary";
    Some(with_action(ConditionKind::StandbyBehind, format!("the standby has no files of {subject}"), action))
}

/// The condition of a database's standbys and subscribers that a rewind has cut off.
#[doc(hidden)]
pub fn of_stale_peers(peers: &BTreeSet<String>) -> Option<Condition> {
    let names = Vec::from_iter(peers.iter().map(String::as_str)).join(", ");
    let cause = format!(
        "the database has a new history, so replication has stopped for these until they are recreated: {names}"
    );
    (!peers.is_empty()).then(|| Condition::new(ConditionKind::PeersStale, cause))
}

impl SideFacts {
    /// Whether any condition depends on [`SideFacts::served_for`].
    pub fn expects_serve(&self) -> bool {
        self.should_be_served() || self.settings.contains_key(BACKUP)
    }

    fn should_be_served(&self) -> bool {
        self.settings.get(SERVED).is_some_and(|value| value == "on")
    }

    /// Adds the condition of a missing `quorate serve`, and leaves to that command what it clears by itself.
    /// `is_followed` means that the volume is a standby with a running process.
    pub fn account_for_serve(&self, conditions: &mut Vec<Condition>, is_followed: bool) {
        use ConditionKind::*;
        let is_own_backup = |it: &Condition| it.kind() == Some(BackupStopped) && self.settings.contains_key(BACKUP);
        if let Some(time) = self.served_for {
            return conditions.retain(|it| time >= BACKUP_START_MAX || !is_own_backup(it));
        }
        // These are critical too, and even a running `serve` is not the writer while they hold.
        let prevents_writer =
            |it: &Condition| matches!(it.kind(), Some(NoWriteQuorum | BucketAway | VolumeFenced | SwitchUnfinished));
        if !self.should_be_served() || is_followed || conditions.iter().any(prevents_writer) {
            return;
        }
        for condition in conditions.iter_mut() {
            if matches!(condition.kind(), Some(WriterDied | CopiesIncomplete | StandbyStopped))
                || is_own_backup(condition)
            {
                condition.action = "this clears once `quorate serve` is running".into();
            }
        }
        let cause = "no `quorate serve` is running the database, and the last one was not stopped on purpose";
        let action =
            "start `quorate serve`; if the database is meant to stay down, run `quorate settings VOLUME served=off`";
        conditions.push(with_action(ServerDown, cause.into(), action));
    }

    pub fn conditions(&self, health: &Health) -> Vec<Condition> {
        let mut found = Vec::new();
        if let Some(cause) = self.settings_lost.clone() {
            found.push(with_action(
                ConditionKind::CopiesDamaged,
                cause,
                "`quorate settings` works again once that is done",
            ));
        } else if self.settings_lacking > 0 {
            let cause = format!("the settings are missing or damaged on {} of six slots", self.settings_lacking);
            found.push(with_action(ConditionKind::CopiesDamaged, cause, "run `quorate repair`"));
        }
        let peers = self.settings.get(STALE_PEERS).into_iter().flat_map(|names| names.split(','));
        found.extend(of_stale_peers(&peers.map(|name| name.trim().into()).collect()));
        // A standby has no backup of its own.
        if health.upstream.as_ref().is_some_and(|upstream| upstream.follows) {
            found.extend(of_unfetched_forks(&self.forks_missing));
            return found;
        }
        let running = health.backup.as_ref().map(|backup| &backup.bucket);
        if let Some(url) = self.settings.get(BACKUP).filter(|url| running != Some(url)) {
            let cause = format!("the settings specify a backup to {url}, but it has not started");
            let action = "start `quorate serve` and check its output for errors, or remove the `backup` setting";
            found.push(with_action(ConditionKind::BackupStopped, cause, action));
        }
        found.extend(of_missing_forks(&self.forks_missing));
        found
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use ConditionKind::*;

    #[test]
    fn a_missing_serve_is_a_fault_and_a_starting_one_is_not() {
        // The setting; the seconds for which `serve` has run; whether a standby is followed; the conditions before and after.
        let table: [(_, _, _, &[_], &[_]); 10] = [
            ((SERVED, "on"), None, false, &[], &[ServerDown]),
            ((SERVED, "on"), None, false, &[WriterDied], &[WriterDied, ServerDown]),
            ((SERVED, "off"), None, false, &[], &[]),
            ((SERVED, "on"), Some(0), false, &[], &[]),
            ((SERVED, "on"), None, true, &[], &[]),
            ((SERVED, "on"), None, false, &[VolumeFenced], &[VolumeFenced]),
            ((SERVED, "on"), Some(0), false, &[BackupStopped], &[BackupStopped]),
            ((BACKUP, "url"), None, false, &[BackupStopped], &[BackupStopped]),
            ((BACKUP, "url"), Some(9), false, &[BackupStopped, BackupFailing], &[BackupFailing]),
            ((BACKUP, "url"), Some(10), false, &[BackupStopped], &[BackupStopped]),
        ];
        for (row, ((name, value), seconds, is_followed, before, after)) in table.into_iter().enumerate() {
            let settings = [(name.into(), value.into())].into();
            let facts = SideFacts { settings, served_for: seconds.map(Duration::from_secs), ..SideFacts::default() };
            let mut conditions = Vec::from_iter(before.iter().map(|kind| Condition::new(*kind, "")));
            facts.account_for_serve(&mut conditions, is_followed);
            assert_eq!(Vec::from_iter(conditions.iter().filter_map(Condition::kind)), after, "row {row}");
        }
    }
}
