//! Reads and changes a bucket's table of sites from any machine.

use super::{BackupError, Bucket};
use crate::base::secret::Secret;
use crate::engine::remote::calls::Calls;
use crate::engine::remote::home::Home;
use crate::engine::remote::log;
use crate::engine::remote::site_table::{SiteRecord, Sites};
use crate::engine::seal::cipher;
use crate::engine::seal::keyring::Keyring;
use crate::engine::shipping::departure::{self, change};
use crate::error::{ErrorKind, OpenError};
use crate::health::Health;
use crate::health::KeyUse;
use crate::volume::view::View;
use uuid::Uuid;

fn invalid(why: String) -> BackupError {
    OpenError::of_kind(ErrorKind::Invalid, why).into()
}

fn key_of_secrets(ring: &Keyring, number: u32) -> Option<Secret> {
    let data_key = ring.key_for(KeyUse { number, ..ring.list.newest })?;
    Some(cipher::derive(&data_key, ring.list.newest.log.as_bytes(), &[b"quorate site secrets"]))
}

impl Sites {
    /// Reads the newest reports.
    ///
    /// # Errors
    /// The bucket cannot be read.
    pub fn read(bucket: &Bucket) -> Result<Sites, BackupError> {
        Ok(Sites::list(&Calls(bucket.clone()))?)
    }

    /// Reads the reports that have come since. This is cheaper than [`read`](Sites::read), but can miss them after a long pause.
    #[doc(hidden)]
    pub fn update(&mut self, bucket: &Bucket) -> Result<(), BackupError> {
        Ok(self.refresh(&Calls(bucket.clone()))?)
    }

    /// The identity of the volume that has last begun to ship its log to the bucket, or was last promoted.
    #[doc(hidden)]
    pub fn owner(bucket: &Bucket) -> Result<Option<Uuid>, BackupError> {
        Ok(log::newest_lineage(&Calls(bucket.clone()))?.map(|lineage| lineage.geometry.volume))
    }

    /// Encrypts a text for the other sites, under the newest data key of the view's volume. None if it has no key.
    #[doc(hidden)]
    pub fn seal(view: &View, text: &str) -> Option<Vec<u8>> {
        let ring = view.state().reads().pages.reader.key_store.ring()?;
        let number = ring.list.newest.number;
        let wrapped = cipher::wrap(&key_of_secrets(&ring, number)?, &[], Secret::copy(text.as_bytes()));
        Some([&number.to_le_bytes(), &wrapped[..]].concat())
    }

    /// Stores the result of [`seal`](Sites::seal) in the bucket, unless this table has it or has no site.
    #[doc(hidden)]
    pub fn share_secrets(&self, bucket: &Bucket, sealed: &[u8]) -> Result<(), BackupError> {
        if self.records.is_empty() || self.secrets == sealed {
            return Ok(());
        }
        change(bucket, |table| {
            table.secrets = sealed.into();
            Ok(())
        })
    }

    /// The text that the primary has shared, if the keys of the view's volume decrypt it.
    #[doc(hidden)]
    pub fn secrets(&self, view: &View) -> Option<String> {
        let ring = view.state().reads().pages.reader.key_store.ring()?;
        let (number, wrapped) = self.secrets.split_first_chunk()?;
        let (text, tag) = wrapped.split_last_chunk()?;
        let mut text = text.to_vec();
        cipher::open(&key_of_secrets(&ring, u32::from_le_bytes(*number))?, &[0; 12], &[], &mut text, tag)?;
        String::from_utf8(text).ok()
    }

    /// The site with this name. Its host, the end of its path or its volume's identity will do, if no other site has the same.
    ///
    /// # Errors
    /// No site matches, or several do.
    pub fn find(&self, name: &str) -> Result<&SiteRecord, BackupError> {
        let matches = |record: &&SiteRecord| {
            let (host, path) = record.name.split_once(':').unwrap_or_default();
            record.name == name
                || host == name
                || std::path::Path::new(path).ends_with(name)
                || record.volume.to_string() == name
        };
        let describe = |record: &SiteRecord| format!("{} ({})", record.name, record.volume);
        let all = Vec::from_iter(self.records.iter().map(describe)).join(", ");
        match Vec::from_iter(self.records.iter().filter(matches))[..] {
            [record] if !name.is_empty() => Ok(record),
            _ if all.is_empty() => Err(invalid(format!("there is no site {name:?}: none has reported to the bucket"))),
            _ => Err(invalid(format!("{name:?} does not name exactly one site: choose one of {all}"))),
        }
    }

    /// Removes the record of a site that is gone for good, so that the others no longer miss it. A site that is still running
    /// reports again. Returns its full name.
    ///
    /// # Errors
    /// The errors of [`find`](Sites::find), or the bucket cannot be written.
    pub fn forget(bucket: &Bucket, name: &str) -> Result<String, BackupError> {
        change(bucket, |table| {
            let forgotten = table.find(name)?.clone();
            table.records.retain(|record| *record != forgotten);
            // A primary without standbys makes no reports.
            if table.records.iter().all(|record| record.is_primary && !record.has_left) {
                table.records.clear();
                table.secrets.clear();
            }
            Ok(forgotten.name)
        })
    }

    /// Pauses or resumes automatic failover at all sites. Switchovers and promotions still work.
    ///
    /// # Errors
    /// The bucket has no backup, or cannot be written.
    pub fn pause(bucket: &Bucket, is_paused: bool) -> Result<(), BackupError> {
        change(bucket, |table| {
            table.is_paused = is_paused;
            Ok(())
        })
    }

    /// Tells the standbys that the primary with the health `own` now ships its log to another bucket, or to none. Its backup to this bucket
    /// must have ended.
    #[doc(hidden)]
    pub fn leave(bucket: &Bucket, own: &Health, next: Option<&str>) -> Result<(), BackupError> {
        let home = match &own.azs[..] {
            [] => Home::default(),
            azs => Home::of(&azs.iter().map(|az| az.path.clone()).collect()),
        };
        departure::leave(bucket, own.volume, &home, next)
    }
}
