//! Backups, restores and standbys through an object store. [The manual](crate::manual::backup) explains how they work.
//!
//! ```
//! use quorate::backup::{Archive, Backup, Bucket};
//! use quorate::{Options, Store, Table};
//! use std::time::Duration;
//!
//! const USERS: Table<u64, &str> = Table::new("users");
//!
//! # fn main() -> Result<(), Box<dyn std::error::Error>> {
//! # let [a, b, c] = [(); 3].map(|()| tempfile::tempdir_in(env!("CARGO_MANIFEST_DIR")).unwrap());
//! # let (disks, other_disks, url) = (a.path(), b.path(), format!("file://{}", c.path().display()));
//! let bucket = Bucket::url(&url)?; // such as s3://bucket/prefix
//! let store = Store::create(disks, &Options::default().backup(Backup::to(bucket.clone())))?;
//! let commit = store.insert(USERS, 7, "Ada")?;
//! commit.wait_shipped(Duration::from_secs(60))?; // without this, within 10 s
//! store.insert(USERS, 7, "a mistake")?.wait()?;
//! store.close()?;
//!
//! // On any machine:
//! let archive = Archive::open(bucket, &Options::default())?;
//! let restored = Store::over(archive.restore(Some(commit.lsn().into()), other_disks)?)?;
//! assert_eq!(restored.read()?.table(USERS)?.get(7)?.unwrap().value(), "Ada");
//! # Ok(restored.close()?) }
//! ```

mod archive;
mod branches;
mod check;
mod commit_mode;
mod ending;
mod findings;
mod forks;
mod member_backup;
mod quick_check;
mod restore;
mod sites;
mod switchover;
mod token;

pub use crate::bucket::{Bucket, ObjectStore};
pub use crate::config::audit::Audit;
pub use crate::config::backup::{Backup, FinalCheck, Late};
pub use crate::engine::remote::site_table::{SiteRecord, Sites};
pub use crate::engine::shipping::error::BackupError;
pub use crate::engine::shipping::restore_test::Drilled;
pub use crate::volume::sites::site::{Site, SiteHealth, SiteRole};
pub use crate::volume::sites::standby::{Standby, StandbyHealth};
pub use archive::Archive;
pub use check::{ArchiveStatus, Checked};
pub use commit_mode::{force_asynchronous, set_commit_mode};
pub use ending::{force_stop, stop};
#[cfg(feature = "cli")]
#[doc(hidden)]
pub use findings::record_difference;
pub use findings::{record_drill, record_verify};
pub use member_backup::ship;
pub use restore::Restored;
pub use switchover::{ship_most, switch_over, switch_over_to};
pub use token::{Authority, Grant, Limits, Rights, Token, TokenError, Usage};

use crate::base::clock;
use crate::bucket::stream;
use std::io;

/// Serves requests from a [`Bucket::stream`] until the stream ends.
///
/// With an `authority` the other side needs a token: one with [`Rights::READ`] to restore or follow, and with
/// [`Rights::WRITE`] to back up or promote. Traffic is charged to the token's subject. A token does not replace TLS.
///
/// # Errors
/// The stream failed, or the other side sent invalid frames.
pub fn serve(bucket: &Bucket, mut stream: impl io::Read + io::Write, authority: Option<&Authority>) -> io::Result<()> {
    stream::answer_all(&**bucket.store(), &mut stream, |token, request, bytes| {
        let Some(authority) = authority else { return Ok(()) };
        let rights = if matches!(request, stream::CREATE | stream::REMOVE) { Rights::WRITE } else { Rights::READ };
        // Require an unrestricted token, because a bucket has all pages of all states.
        let grant = authority.check_unrestricted(token, rights).map_err(|e| e.to_string())?;
        clock::sleep(authority.charge(&grant.subject, Usage::Bytes(bytes)));
        Ok(())
    })
}
