//! Tells the standbys of a bucket that their primary has left it. Their promotion could no longer fence that primary.
//!
//! A volume often changes its bucket because the former one is away, so that does not stop it. The backup note keeps the
//! former bucket instead, and so does the new bucket's lineage, for a successor. Each shipper tries it until it has
//! answered. If a standby was promoted there meanwhile, the volume is fenced then, as it would be had it stayed with that
//! bucket.

use crate::base::backoff::Backoff;
use crate::base::clock;
use crate::bucket::Bucket;
use crate::engine::disk::limits::start_thread;
use crate::engine::format::backup_note::FormerBucket;
use crate::engine::format::superblock::Geometry;
use crate::engine::remote::calls::Calls;
use crate::engine::remote::home::Home;
use crate::engine::remote::log;
use crate::engine::remote::objects::Lineage;
use crate::engine::remote::site_table::{self, SiteRecord, Sites};
use crate::engine::shipping::error::BackupError;
use crate::engine::shipping::{BackupResult, gate};
use crate::error::{ErrorKind, OpenError, RemoteError};
use crossbeam_channel::{Receiver, RecvTimeoutError, Sender};
use std::time::{Duration, Instant};
use uuid::Uuid;

/// The longest wait for former buckets that are tried again later.
pub const ANSWER_MAX: Duration = Duration::from_secs(3);
/// The pauses between the tries of a former bucket.
const RETRIES: Backoff = Backoff::new(Duration::from_secs(1), Duration::from_secs(60));

/// A volume that has left some buckets.
#[derive(Clone)]
pub struct Departure {
    pub geometry: Geometry,
    pub home: Home,
    /// The bucket to which it ships now, if any.
    pub next: Option<String>,
    /// A former bucket that the program has passed, because it may have no URL.
    pub own_store: Option<Bucket>,
}

/// The answer of a former bucket.
#[derive(Clone, Copy, PartialEq)]
pub enum FormerState {
    /// No standby there will be promoted unasked.
    Told,
    /// A standby there has replaced the volume.
    Replaced,
}

/// Requests to former buckets, each on a thread of its own. They are repeated until this is dropped.
pub struct FormerRequests {
    answers: Receiver<(FormerBucket, FormerState)>,
    /// The name of each bucket whose first try has failed, and the error.
    failures: Receiver<(String, BackupError)>,
    /// Is disconnected once each bucket was tried.
    tried: Receiver<()>,
    deadline: Instant,
    _stop: Sender<()>,
}

impl FormerRequests {
    /// The answers that have arrived since the last call. With `waits`, the first tries get a moment to end.
    pub fn answers(&self, waits: bool) -> Vec<(FormerBucket, FormerState)> {
        if waits {
            _ = self.tried.recv_timeout(self.deadline.saturating_duration_since(clock::now()));
        }
        self.answers.try_iter().collect()
    }

    /// The error of the first try of a bucket, if that has ended. Discards the errors of other buckets.
    pub fn failure_of(&self, former: &FormerBucket) -> Option<BackupError> {
        self.failures.try_iter().find(|(bucket, _)| *bucket == former.bucket).map(|(_, error)| error)
    }
}

impl Departure {
    /// Tells the standbys of the `former` buckets. The first tries are awaited for at most `timeout`.
    pub fn announce(&self, former: &[FormerBucket], timeout: Duration) -> FormerRequests {
        self.ask(former, timeout, Departure::tell)
    }

    /// The first of the `former` buckets that shows at once that a standby has replaced the volume. Changes no bucket.
    pub fn replaced_in(&self, former: &[FormerBucket]) -> Option<FormerBucket> {
        let answers = self.ask(former, ANSWER_MAX, |own, calls, term| Ok(own.state(calls, term)?.0)).answers(true);
        answers.into_iter().find(|(_, state)| *state == FormerState::Replaced).map(|(former, _)| former)
    }

    pub fn open(&self, former: &FormerBucket) -> Result<Bucket, RemoteError> {
        self.own_store.clone().filter(|own| own.name() == former.bucket).map_or_else(|| former.open(), Ok)
    }

    fn ask(
        &self,
        former: &[FormerBucket],
        timeout: Duration,
        request: fn(&Departure, &Calls, u64) -> BackupResult<FormerState>,
    ) -> FormerRequests {
        let ((reply, answers), (trying, tried)) = (crossbeam_channel::unbounded(), crossbeam_channel::bounded(0));
        let (failed, failures) = crossbeam_channel::unbounded();
        let (_stop, stopped) = crossbeam_channel::bounded::<()>(0);
        for former in former.iter().cloned() {
            let (own, reply, stopped, mut trying) =
                (self.clone(), reply.clone(), stopped.clone(), Some((trying.clone(), failed.clone())));
            let work = move || {
                let (Ok(bucket), mut pauses) = (own.open(&former), RETRIES) else { return };
                loop {
                    // The caller may have stopped waiting, so no send needs to succeed.
                    match (request(&own, &Calls(bucket.clone()), former.term), trying.take()) {
                        (Ok(state), _trying) => return drop(reply.send((former, state))),
                        (Err(error), Some((_trying, failed))) => drop(failed.send((former.bucket.clone(), error))),
                        (Err(_), None) => (),
                    }
                    if stopped.recv_timeout(pauses.advance()) != Err(RecvTimeoutError::Timeout) {
                        return;
                    }
                }
            };
            // A bucket without an answer stays in the note, whatever the cause, and the next shipper tries it again.
            drop(start_thread("quorate-leave", 1 << 20, Duration::ZERO, work));
        }
        FormerRequests { answers, failures, tried, deadline: clock::now() + timeout, _stop }
    }

    /// The state of a bucket in which the volume has last owned `term`, once it is told, and its newest lineage.
    fn state(&self, calls: &Calls, term: u64) -> BackupResult<(FormerState, Lineage)> {
        // The directory may be the mount point of a disk that is away. Another backup or an older copy may stand in for it too.
        let is_own = |lineage: &Lineage| lineage.geometry.log == self.geometry.log && lineage.term >= term;
        let lineage =
            log::newest_lineage(calls)?.filter(is_own).ok_or_else(|| RemoteError::NoBackup { bucket: calls.name() })?;
        // A copy of the volume's files was never the primary.
        let was_copied = |own: Lineage| own.geometry.volume == self.geometry.volume && self.home.is_copy_of(&own.home);
        let is_replaced = gate::is_replaced(&lineage, self.geometry.volume, term)
            && !log::lineage_with_term(calls, term).is_ok_and(was_copied);
        Ok((if is_replaced { FormerState::Replaced } else { FormerState::Told }, lineage))
    }

    fn tell(&self, calls: &Calls, term: u64) -> BackupResult<FormerState> {
        let (state, lineage) = self.state(calls, term)?;
        let owner = lineage.geometry.volume;
        let home = match lineage.term {
            _ if owner == self.geometry.volume => &self.home,
            // The owner is the volume's predecessor.
            newest if newest == term => &lineage.home,
            _ => return Ok(state),
        };
        leave(&calls.0, owner, home, self.next.as_deref())?;
        // A promotion that has missed the mark has claimed a term by now. The next try sees how it has ended.
        match log::is_newest(calls, lineage.term)? {
            true => Ok(FormerState::Told),
            false => Err(site_table::overtaken(calls).into()),
        }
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
    let has_moved = lineage.is_some_and(|lineage| lineage.geometry.volume == volume);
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
             promote it anyway, first run `quorate forget VOLUME --site {}`, or call `Sites::forget`",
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
