//! A switchover: demotes a primary and its forks in favor of a standby, without losing commits.

use crate::backup::member_backup::{azs_of, ship_up_to};
use crate::base::clock;
use crate::base::lsn::Lsn;
use crate::config::backup::{Backup, FinalCheck};
use crate::config::options::Options;
use crate::config::placement::Placement;
use crate::engine::format::backup_note::BackupNote;
use crate::engine::remote::calls::Calls;
use crate::engine::remote::lease::{Renewal, Renewer, Renewing};
use crate::engine::remote::log::{self, RemoteLog};
use crate::engine::shipping::BackupResult;
use crate::engine::shipping::error::BackupError;
use crate::engine::shipping::forks::place::VolumeDirs;
use crate::engine::shipping::origin::{check_writer, tell_writer};
use crate::engine::slot::placement::Azs;
use crate::engine::slot::side::stored_backup;
use crate::error::{ErrorKind, OpenError, RemoteError};
use crate::volume::Volume;
use crate::volume::requests::stop_server;
use std::collections::BTreeMap;
use std::time::Duration;
use uuid::Uuid;

/// How often a switchover tries to ship, because the volume's own backup may take the term from it.
const SHIP_TRIES_MAX: usize = 4;
/// A switchover waits for the volume's own backup until that has made no progress for this long.
const PROGRESS_MAX: Duration = Duration::from_secs(10);
/// The longest wait for a writer to stop its database server. The writer itself gives up earlier.
const SERVER_STOP_MAX: Duration = Duration::from_secs(90);
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// Demotes a primary in favor of a standby without losing any commits. A running writer turns read-only, later opens for
/// writing are refused, and the rest of the log is shipped. The same happens to its named forks, except those without a
/// backup. Returns the last state, for [`Standby::promote`](super::Standby::promote). A [`Site`](super::Site) takes over
/// automatically. If none has after 20 s, a site that runs on this volume takes the role back, unless all running standbys
/// need a promotion.
///
/// To take it back by hand, let the volume [follow](crate::Volume::follow) the bucket, and promote it.
///
/// # Errors
/// [`BackupError::SwitchUnfinished`] if the volume does not accept commits, and the bucket may be missing the last ones. In
/// that case, call this again. Otherwise, the errors of [`ship`](super::ship), and the volume is unchanged.
pub fn switch_over(at: impl Into<Placement>, backup: &Backup, options: &Options) -> Result<Lsn, BackupError> {
    switch(&at.into(), backup, options, None)
}

/// The same as [`switch_over`], in favor of the site with this [name](super::Sites::find).
///
/// # Errors
/// That site is unknown or not ready, and the volume is unchanged. Otherwise, the errors of [`switch_over`].
pub fn switch_over_to(
    at: impl Into<Placement>,
    backup: &Backup,
    options: &Options,
    site: &str,
) -> Result<Lsn, BackupError> {
    let sites = super::Sites::read(&backup.bucket)?;
    let site = sites.find(site)?;
    if let Some(why) = site.why_not_ready() {
        let why = format!("the switchover has not started, because {} is not ready: {why}", site.name);
        return Err(OpenError::of_kind(ErrorKind::Unavailable, why).into());
    }
    switch(&at.into(), backup, options, Some(site.volume))
}

fn switch(at: &Placement, backup: &Backup, options: &Options, successor: Option<Uuid>) -> BackupResult<Lsn> {
    backup.out_of_range.check()?;
    let backup = &Backup { is_brief: true, ..backup.clone() };
    let is_unfinished = || azs_of(at, options).is_ok_and(|azs| azs.backup.fence.is_some_and(|fence| fence.is_paused));
    // Shipping needs the key, so a missing one must be refused before the commits stop.
    let lease = Volume::open_read_only(at.clone(), &options.clone().caretaker(false))?.inner.health().synchronous;
    // Also ship what a synchronous writer has not acknowledged, because its upload may be in progress.
    let options = &Options { sees_unshipped: lease.is_some(), ..options.clone() };
    let switch = Switchover { at, backup, options, newly_fenced: Vec::new(), has_writer: false };
    switch
        .run(lease, successor)
        .map_err(|e| if is_unfinished() { BackupError::SwitchUnfinished(Box::new(e)) } else { e })
}

/// Ships most of the log without stopping commits. Another backup of the volume may be running.
#[doc(hidden)]
pub fn ship_most(at: &Placement, backup: &Backup, options: &Options) -> Result<Lsn, BackupError> {
    let backup = &Backup { is_brief: true, ..backup.clone() };
    Switchover { at, backup, options, newly_fenced: Vec::new(), has_writer: false }.ship_most()
}

struct Switchover<'a> {
    at: &'a Placement,
    backup: &'a Backup,
    options: &'a Options,
    newly_fenced: Vec<Azs>,
    /// Whether a writer may have received the request to stop its commits.
    has_writer: bool,
}

impl Switchover<'_> {
    fn run(mut self, lease: Option<Duration>, successor: Option<Uuid>) -> BackupResult<Lsn> {
        // Ship most of the log before stopping commits, so that a failing bucket does not stop the volume.
        let shipped = if lease.is_some() { self.check_bucket()? } else { self.ship_most()? };
        let azs = azs_of(self.at, self.options)?;
        let root = VolumeDirs::root(&azs);
        check_answers(&azs)?;
        for (_, fork) in root.forks_in_backup()? {
            fork.named(|| check_answers(&fork.azs(self.options)?))?;
        }
        // Stop the root's database server last, so that its downtime does not include waiting for the forks.
        for (_, fork) in root.forks_in_backup()? {
            fork.named(|| stop_server_of(&fork.azs(self.options)?))?;
        }
        stop_server_of(&azs)?;
        let fence = BackupNote { shipped, ..fence_of(&azs, self.backup) };
        let calls = Calls(self.backup.bucket.clone());
        let volume = root.superblock().map_or(Uuid::nil(), |own| own.geometry.volume);
        let renewal = Renewal { volume, term: fence.term, lease, address: String::new() };
        let renewing = Renewing::start(&calls, renewal);
        // Run two rounds: an open that began before the fence was written holds its lock by the second one.
        let switched = self.round(&root, &fence).and_then(|_| self.round(&root, &fence));
        match switched {
            Ok(shipped) => {
                for (id, fork) in root.forks_in_backup()? {
                    let azs = fork.azs(self.options)?;
                    fork.named(|| finish(&azs, self.fence_of_fork(&azs, id)))?;
                }
                drop(renewing);
                // This tells the standby sites to take over.
                if let Some(lineage) = log::newest_lineage(&calls)?.filter(|lineage| lineage.geometry.volume == volume)
                {
                    Renewer::new(calls).renew(&Renewal::offer(volume, lineage.term, successor))?;
                }
                finish(&azs, BackupNote { shipped, ..fence })?;
            }
            // A standby was promoted meanwhile.
            Err(BackupError::Remote(RemoteError::Fenced { .. })) => (),
            // Keep the fences if a writer has the request, because that writer stops whenever it reads the request.
            Err(_) if !self.has_writer => {
                for azs in self.newly_fenced.iter().rev() {
                    stored_backup::remove_fence(azs)?;
                }
            }
            Err(_) => (),
        }
        switched
    }

    /// Returns the newest state in the bucket of a synchronous volume.
    fn check_bucket(&self) -> BackupResult<Lsn> {
        let note = azs_of(self.at, self.options)?.backup.note;
        if let Some(note) = note.filter(|note| note.bucket != self.backup.bucket.name()) {
            let why = "so the switch must use that bucket".into();
            return Err(RemoteError::Synchronous { bucket: note.bucket.clone(), why }.into());
        }
        Ok(RemoteLog::open(&Calls(self.backup.bucket.clone()))?.newest_complete()?.position.complete)
    }

    fn ship(&self, lsn_min: Lsn, of_forks: BTreeMap<Uuid, Lsn>) -> BackupResult<Lsn> {
        // Commits may have stopped already, so wait for no check of the bucket.
        let backup = &self.backup.clone().drill(Duration::MAX).final_check(FinalCheck::Skip);
        let ship = || ship_up_to(self.at.clone(), backup, self.options, &|| true, lsn_min, of_forks.clone());
        for _ in 1..SHIP_TRIES_MAX {
            match ship() {
                // The next try finds nothing left, and so claims no term.
                Err(BackupError::Remote(RemoteError::Outbid { term, .. })) => {
                    _ = self.wait_for_backup(term, lsn_min)?
                }
                shipped => return shipped,
            }
        }
        ship()
    }

    /// Ships without stopping commits. If a running backup takes the term back, waits for that backup instead.
    fn ship_most(&self) -> BackupResult<Lsn> {
        let durable = Volume::open_read_only(self.at.clone(), self.options)?.settled();
        let backup = &self.backup.clone().final_check(FinalCheck::Skip);
        match ship_up_to(self.at.clone(), backup, self.options, &|| true, Lsn::NONE, BTreeMap::new()) {
            Err(BackupError::Remote(RemoteError::Outbid { term, .. })) => match self.wait_for_backup(term, durable)? {
                Some(shipped) => Ok(shipped),
                None => self.ship(Lsn::NONE, BTreeMap::new()),
            },
            shipped => shipped,
        }
    }

    /// Waits until another process has shipped this volume up to `lsn_min`, in `term` or a later one. Returns its
    /// newest state, or none if it makes no progress.
    fn wait_for_backup(&self, term: u64, lsn_min: Lsn) -> BackupResult<Option<Lsn>> {
        let mut position = Lsn::NONE;
        let mut moved_at = clock::now();
        while clock::since(moved_at) < PROGRESS_MAX {
            let note = azs_of(self.at, self.options)?.backup.note;
            if let Some(note) = note.filter(|note| note.bucket == self.backup.bucket.name() && note.term >= term) {
                if !note.shipped.is_none() && note.shipped >= lsn_min {
                    return Ok(Some(note.shipped));
                } else if std::mem::replace(&mut position, note.position) < note.position {
                    moved_at = clock::now();
                }
            }
            clock::sleep(POLL_INTERVAL);
        }
        Ok(None)
    }

    /// Stops all commits, and ships them.
    fn round(&mut self, root: &VolumeDirs, fence: &BackupNote) -> BackupResult<Lsn> {
        let end = self.stop_commits(root.azs(self.options)?, fence)?;
        let mut ends = BTreeMap::new();
        // Repeat until no new fork appears, because a fork can get forks of its own until it is fenced.
        loop {
            let forks = root.forks_in_backup()?;
            if forks.iter().all(|(id, _)| ends.contains_key(id)) {
                break;
            }
            for (id, fork) in forks {
                let azs = fork.azs(self.options)?;
                let fence = self.fence_of_fork(&azs, id);
                ends.insert(id, fork.named(|| self.stop_commits(azs, &fence))?);
            }
        }
        self.ship(end, ends)
    }

    /// Fences one volume, and tells its running writer to stop. Returns the end of that writer's commits.
    fn stop_commits(&mut self, azs: Azs, fence: &BackupNote) -> BackupResult<Lsn> {
        if azs.backup.fence.is_none() {
            self.newly_fenced.push(azs.clone());
        }
        if azs.backup.fence.as_ref().is_none_or(|old| !old.is_paused || old.bucket != fence.bucket) {
            stored_backup::write(&azs, fence)?;
        }
        let told = tell_writer(&azs, Some(fence));
        self.has_writer |= !matches!(told, Ok(None));
        Ok(told?.unwrap_or(Lsn::NONE))
    }

    fn fence_of_fork(&self, azs: &Azs, id: Uuid) -> BackupNote {
        fence_of(azs, &Backup { bucket: self.backup.bucket.of_fork(id), ..self.backup.clone() })
    }
}

fn fence_of(azs: &Azs, backup: &Backup) -> BackupNote {
    BackupNote { is_fenced: true, is_paused: true, ..BackupNote::of(backup, azs.backup.note.as_deref()) }
}

/// Fails if the volume's writer does not answer. It must then get no request to stop, which could not be withdrawn.
fn check_answers(azs: &Azs) -> BackupResult<()> {
    let advice = "resume or terminate it, then run the switchover again: this one has not started";
    check_writer(azs).map_err(|why| OpenError::of_kind(ErrorKind::Unavailable, format!("{why}; {advice}")).into())
}

fn stop_server_of(azs: &Azs) -> BackupResult<()> {
    let refused = |why| OpenError::of_kind(ErrorKind::Retry, format!("the switchover has not started: {why}")).into();
    stop_server::ask(azs, SERVER_STOP_MAX).map_err(refused)
}

fn finish(azs: &Azs, fence: BackupNote) -> BackupResult<()> {
    let finished = BackupNote { is_paused: false, ..fence };
    stored_backup::write(azs, &finished)?;
    // Ignore a failure: the writer has stopped anyway, and merely advises running the switchover again.
    drop(tell_writer(azs, Some(&finished)));
    Ok(())
}
