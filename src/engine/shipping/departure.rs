//! Tells the standbys of a bucket that their primary has left it. Their promotion could no longer fence that primary.

use crate::bucket::Bucket;
use crate::engine::disk::limits::start_thread;
use crate::engine::remote::calls::Calls;
use crate::engine::remote::home::Home;
use crate::engine::remote::log;
use crate::engine::remote::site_table::{self, SiteRecord, Sites};
use crate::engine::shipping::BackupResult;
use crate::engine::shipping::error::BackupError;
use crate::error::{ErrorKind, OpenError, RemoteError};
use std::time::Duration;
use uuid::Uuid;

/// The longest wait for the former bucket.
const ANSWER_MAX: Duration = Duration::from_secs(3);

/// Calls [`leave`] for the bucket with the URL `former`, and waits briefly for it.
///
/// A volume often changes its bucket because the former one is gone, so no failure stops it. To standbys that are not told,
/// their primary looks like one whose backup is not running.
pub fn announce(former: &str, next: String, volume: Uuid, home: Home) {
    let Ok(former) = Bucket::url(former) else { return };
    let (running, ended) = crossbeam_channel::bounded::<()>(0);
    let tell = move || {
        let _running = running;
        drop(leave(&former, volume, &home, Some(&next)));
    };
    if start_thread("quorate-leave", 1 << 20, Duration::ZERO, tell).is_ok() {
        let _ = ended.recv_timeout(ANSWER_MAX);
    }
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
