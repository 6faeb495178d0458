//! The health check for whether a standby was promoted while the primary was closed. The check writes nothing.

use crate::bucket::Bucket;
use crate::engine::remote::calls::Calls;
use crate::engine::remote::log;
use crate::engine::remote::objects::Lineage;
use crate::engine::shipping::gate::{self, Applicant, FoundBackup};
use crate::engine::slot::fork_places;
use crate::engine::slot::placement::Azs;
use crate::engine::slot::side::backup_lock::is_backup_running;
use crate::health::condition::{Condition, ConditionKind, in_order};
use crate::health::{Health, panics};
use crate::volume::reader::Reader;
use crate::volume::{Volume, family};
use std::sync::{Arc, LazyLock};
use std::time::Duration;

/// The longest wait for a bucket in a directory, which may be on a network file system that hangs.
const DIRECTORY_ANSWER_MAX: Duration = Duration::from_secs(3);
/// The longest wait for a bucket in an object store. The wait is shorter than the usual timeout of a health check or a
/// metrics scrape.
const NETWORK_ANSWER_MAX: Duration = Duration::from_secs(8);
/// The most threads in one process that unresponsive buckets can block.
const THREADS_MAX: usize = 16;
/// Counts the threads that are reading a bucket to check for a promoted standby. Each thread holds one reference.
static THREADS: LazyLock<Arc<()>> = LazyLock::new(Arc::default);

impl Reader {
    /// Like [`health`](Self::health), but checks any kind of bucket for a promoted standby. If that check fails, the
    /// result has a condition.
    #[doc(hidden)]
    pub fn health_with_bucket(&self) -> Health {
        let mut health = self.own_health();
        if let Err(why) = self.add_replacement(&mut health, true) {
            let cause = format!("no writer is running, and the bucket cannot be checked for a promoted standby: {why}");
            let action = "give the check access to the bucket, or start the writer or its backup".into();
            let unknown = Condition { action, ..Condition::new(ConditionKind::CheckIncomplete, cause) };
            health.conditions = in_order(health.conditions.drain(..).chain([unknown]));
        }
        self.add_relatives(&mut health);
        health
    }

    /// Adds the condition `volume_fenced` if the bucket shows that a standby was promoted, and no running process would
    /// notice that. If the bucket cannot be checked, sets `is_role_unknown` and returns the reason.
    pub(crate) fn add_replacement(&self, health: &mut Health, uses_network: bool) -> Result<(), String> {
        let fenced = self.find_replacement(health, uses_network);
        if let Some(backup) = &mut health.backup {
            backup.is_role_unknown = fenced.is_err();
        }
        if let Some(fenced) = fenced? {
            health.conditions = in_order(health.conditions.drain(..).chain([fenced]));
        }
        Ok(())
    }

    fn find_replacement(&self, health: &Health, uses_network: bool) -> Result<Option<Condition>, String> {
        let is_standby = health.upstream.as_ref().is_some_and(|upstream| upstream.follows);
        let Some(azs) = self.inner.azs() else { return Ok(None) };
        let is_closed_primary = health.holder.is_none() && !is_standby && azs.backup.fence.is_none();
        if health.backup.is_none() && azs.backup.ended.is_none() || !is_closed_primary || is_backup_running(azs) {
            return Ok(None);
        }
        if self.is_fork() {
            // A promotion replaces a volume together with the forks in its backup, so this fork counts as replaced if
            // its parent does.
            return Ok(health_of_parent(azs, uses_network)?.condition(ConditionKind::VolumeFenced).cloned());
        }
        let own = self.inner.view().reads().pages.reader.geometry();
        let check = |bucket: &String, term, is_inherited| {
            let is_admitted = |lineage: &Lineage| {
                gate::admit(bucket.clone(), &Applicant::reader(own), Some(&FoundBackup::of(lineage))).is_ok()
            };
            let lineage = newest_lineage(bucket, is_inherited, uses_network)?.filter(is_admitted);
            let lineage = lineage.ok_or_else(|| format!("{bucket} has no backup of this volume"))?;
            let cause = format!(
                "a standby of {bucket} was promoted, so any commits that this volume still accepts will be lost"
            );
            Ok(gate::is_replaced(&lineage, own.volume, term)
                .then(|| Condition::new(ConditionKind::VolumeFenced, cause)))
        };
        let mut untold = azs.backup.note.iter().chain(&azs.backup.ended).flat_map(|note| &note.untold);
        // A former bucket is often gone for good.
        let in_former =
            untold.find_map(|former| check(&former.bucket, former.term, former.is_inherited).ok().flatten());
        match azs.backup.note.as_ref().filter(|note| note.term > 0 && in_former.is_none()) {
            Some(note) => check(&note.bucket, note.term, false),
            None => Ok(in_former),
        }
    }
}

fn health_of_parent(azs: &Azs, uses_network: bool) -> Result<Health, String> {
    let at = fork_places::parent_of(&azs.paths).ok_or("the fork has no parent")?;
    let parent = Volume::open_read_only(at, &family::check_options(azs)).map_err(|e| e.to_string())?;
    let mut health = parent.health_of_log();
    parent.add_replacement(&mut health, uses_network)?;
    Ok(health)
}

fn newest_lineage(url: &str, is_inherited: bool, uses_network: bool) -> Result<Option<Lineage>, String> {
    let is_directory = url.starts_with("file://");
    let late = || format!("{url} has not answered in time");
    let counted = Arc::clone(&THREADS);
    if !is_directory && !uses_network {
        return Err(format!("{url} is not a directory"));
    } else if Arc::strong_count(&counted) > THREADS_MAX + 1 {
        return Err(late());
    }
    let calls = Calls(Bucket::from_url(url, is_inherited).map_err(|e| e.to_string())?);
    let (sender, answer) = crossbeam_channel::bounded(1);
    let ask = move || {
        // Ignore a failure to send the result, which only means that the caller has stopped waiting for it.
        drop(sender.send(log::newest_lineage(&calls).map_err(|e| e.to_string())));
        drop(counted);
    };
    panics::spawn("quorate-bucket", None, ask).map_err(|e| e.to_string())?;
    answer.recv_timeout(if is_directory { DIRECTORY_ANSWER_MAX } else { NETWORK_ANSWER_MAX }).map_err(|_| late())?
}
