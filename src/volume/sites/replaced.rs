//! Finds out for a health check whether a standby was promoted while the primary was closed. It writes nothing.

use crate::bucket::Bucket;
use crate::engine::remote::calls::Calls;
use crate::engine::remote::log;
use crate::engine::remote::objects::Line;
use crate::engine::slot::fork_places;
use crate::engine::slot::placement::Azs;
use crate::engine::slot::side::condition_files;
use crate::health::condition::{Condition, ConditionKind, in_order};
use crate::health::{Health, panics};
use crate::volume::reader::Reader;
use crate::volume::{Volume, family};
use std::sync::{Arc, LazyLock};
use std::time::Duration;

/// The longest wait for a bucket. Its directory may be on a network file system that hangs.
const ANSWER_MAX: Duration = Duration::from_secs(3);
/// The most threads of one process that such buckets can block.
const THREADS_MAX: usize = 16;
/// Each of these threads holds a reference.
static THREADS: LazyLock<Arc<()>> = LazyLock::new(Arc::default);

impl Reader {
    /// Adds `volume_fenced` if the bucket shows a promotion that no running process would notice.
    pub(crate) fn add_replacement(&self, health: &mut Health) {
        let is_standby = health.upstream.as_ref().is_some_and(|upstream| upstream.follows);
        let (Some(azs), Some(backup)) = (self.inner.azs(), &mut health.backup) else { return };
        let is_closed_primary = health.holder.is_none() && !is_standby && azs.backup.fence.is_none();
        if !is_closed_primary || condition_files::is_backup_running(azs) {
            return;
        }
        if self.is_fork() {
            // A promotion replaces a volume together with the forks in its backup.
            let parent = health_of_parent(azs);
            backup.is_role_unknown =
                parent.as_ref().and_then(|parent| parent.backup.as_ref()).is_none_or(|backup| backup.is_role_unknown);
            let fenced = parent.and_then(|parent| parent.condition(ConditionKind::VolumeFenced).cloned());
            health.conditions = in_order(health.conditions.drain(..).chain(fenced));
            return;
        }
        let Some(note) = azs.backup.note.as_ref().filter(|note| note.term > 0) else { return };
        let own = self.inner.view().reads().pages.reader.geometry();
        let Some(line) = newest_line(&note.bucket).filter(|line| line.geometry.log == own.log) else {
            backup.is_role_unknown = true;
            return;
        };
        // The next backup run would fence the volume by the same rule.
        if line.geometry.volume != own.volume && line.promoted > note.term {
            let cause = format!(
                "a standby of {} was promoted, so any commits that this volume still accepts will be lost",
                note.bucket
            );
            let fenced = Condition::new(ConditionKind::VolumeFenced, cause);
            health.conditions = in_order(health.conditions.drain(..).chain([fenced]));
        }
    }
}

/// None if the parent cannot be opened, which another condition reports.
fn health_of_parent(azs: &Azs) -> Option<Health> {
    let parent = Volume::open_read_only(fork_places::parent_of(&azs.paths)?, &family::check_options(azs)).ok()?;
    let mut health = parent.health_of_log();
    parent.add_replacement(&mut health);
    Some(health)
}

/// None unless the bucket is a directory that can be read in time. Other stores would need credentials and the network.
fn newest_line(url: &str) -> Option<Line> {
    let counted = Arc::clone(&THREADS);
    if !url.starts_with("file://") || Arc::strong_count(&counted) > THREADS_MAX + 1 {
        return None;
    }
    let calls = Calls(Bucket::url(url).ok()?);
    let (sender, answer) = crossbeam_channel::bounded(1);
    let ask = move || {
        // The caller may have stopped waiting.
        drop(sender.send(log::newest_line(&calls)));
        drop(counted);
    };
    panics::spawn("quorate-bucket", None, ask).ok()?;
    answer.recv_timeout(ANSWER_MAX).ok()?.ok()?
}
