//! Tells the standbys of a bucket that their primary has left it. Their promotion could no longer fence that primary.

use crate::bucket::Bucket;
use crate::engine::disk::limits::start_thread;
use crate::engine::format::backup_note::BackupNote;
use crate::engine::remote::calls::Calls;
use crate::engine::remote::home::Home;
use crate::engine::remote::log;
use crate::engine::remote::objects::Lineage;
use crate::engine::remote::site_table::{self, SiteRecord, Sites};
use crate::engine::shipping::error::BackupError;
use crate::engine::shipping::{BackupResult, gate};
use crate::error::{ErrorKind, OpenError, RemoteError};
use std::time::Duration;
use uuid::Uuid;

/// The longest wait for the former bucket.
const ANSWER_MAX: Duration = Duration::from_secs(3);

/// Makes requests to the bucket with the URL `former`. None if they fail or take too long.
///
/// A volume often changes its bucket because the former one is gone, so no failure stops it. To standbys that are not told,
/// their primary looks like one whose backup is not running.
fn try_briefly<T: Send + 'static>(
    former: &str,
    work: impl FnOnce(Bucket) -> BackupResult<T> + Send + 'static,
) -> Option<T> {
    let (former, (reply, answer)) = (Bucket::url(former).ok()?, crossbeam_channel::bounded(1));
    start_thread("quorate-leave", 1 << 20, Duration::ZERO, move || _ = reply.send(work(former))).ok()?;
    answer.recv_timeout(ANSWER_MAX).ok()?.ok()
}

/// Calls [`leave`] for the bucket with the URL `former`.
pub fn announce(former: &str, next: String, volume: Uuid, home: Home) {
    try_briefly(former, move |former| leave(&former, volume, &home, Some(&next)));
}

/// Whether a standby of the bucket in the note `former` has replaced the volume. A copy of its files was never the primary.
pub fn was_replaced(former: &BackupNote, volume: Uuid, home: Home) -> bool {
    let term = former.term;
    let ask = move |former| {
        let calls = Calls(former);
        let was_copied = |own: Lineage| own.geometry.volume == volume && home.is_copy_of(&own.home);
        let is_copy = || log::lineage_with_term(&calls, term).is_ok_and(was_copied);
        Ok(log::newest_lineage(&calls)?.is_some_and(|lineage| gate::is_replaced(&lineage, volume, term)) && !is_copy())
    };
    try_briefly(&former.bucket, ask).unwrap_or(false)
}

/// Forgets the primaries that have left a bucket, which now has one again. A damaged table shows none.
pub fn come_back(bucket: &Bucket) -> BackupResult<()> {
    let forget = |table: &mut Sites| {
        table.records.retain(|record| !record.has_left);
        Ok(())
    };
    change(bucket, forget).or_else(|e| if e.of_bucket().is_some_and(RemoteError::is_damage) { Ok(()) } else { Err(e) })
}

/// Records that the primary `volume` now ships its log to another bucket, or to none.
pub fn leave(bucket: &Bucket, volume: Uuid, home: &Home, next: Option<&str>) -> BackupResult<()> {
    // A copy of the primary's files has the same identity, but does not speak for it.
    let lineage = log::newest_lineage(&Calls(bucket.clone()))?;
    if lineage.as_ref().is_some_and(|lineage| home.is_copy_of(&lineage.home)) {
        return Ok(());
    }
    // A standby that follows only now and then has no record, so an empty table does not show that there is none.
    let has_moved = next.is_some() && lineage.is_some_and(|lineage| lineage.geometry.volume == volume);
    change(bucket, |table| {
        // The primary may not have reported yet.
        let has_space = (usize::from(!has_moved)..site_table::SITES_MAX).contains(&table.records.len());
        if has_space && table.of(volume).is_none() && !table.records.iter().any(|record| record.is_primary) {
            table.records.push(SiteRecord {
                volume,
                name: volume.to_string(),
                is_primary: true,
                ..SiteRecord::default()
            });
        }
        for record in table.records.iter_mut().filter(|record| record.volume == volume && record.is_primary) {
            record.has_left = true;
            record.error =
                Some(next.map_or("its backup was turned off".into(), |url| format!("its backup is now {url}")));
        }
        Ok(())
    })
}

impl Sites {
    /// Fails if the primary has gone on without this bucket.
    #[doc(hidden)]
    pub fn check_primary_stays(&self) -> Result<(), BackupError> {
        let Some(left) = self.records.iter().find(|record| record.is_primary && record.has_left) else { return Ok(()) };
        let why = format!(
            "the primary {} has left this bucket ({}), so this standby lacks its later commits and could not fence it: to \
             promote it anyway, first run `quorate forget VOLUME --site {}`",
            left.name,
            left.error.as_deref().unwrap_or_default(),
            left.volume
        );
        Err(OpenError::of_kind(ErrorKind::Invalid, why).into())
    }
}

/// Edits the table of sites, and tries again if another site has changed it meanwhile.
pub fn change<T>(bucket: &Bucket, edit: impl Fn(&mut Sites) -> BackupResult<T>) -> BackupResult<T> {
    let calls = Calls(bucket.clone());
    let mut table = Sites::list(&calls)?;
    for _ in 0..site_table::TRIES {
        let mut next = table.clone();
        let result = edit(&mut next)?;
        if next == table || (Sites { version: table.version + 1, ..next }).store(&calls)? {
            return Ok(result);
        }
        table.refresh(&calls)?;
    }
    Err(site_table::overtaken(&calls).into())
}
