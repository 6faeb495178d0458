//! Gives a volume and its forks up for a standby.

use crate::backup::outside::{azs_of, ship_up_to};
use crate::base::clock;
use crate::base::lsn::Lsn;
use crate::config::backup::Backup;
use crate::config::options::Options;
use crate::config::placement::Placement;
use crate::engine::format::backup_note::BackupNote;
use crate::engine::remote::calls::Calls;
use crate::engine::remote::lease::{Renewal, Renewer, Renewing};
use crate::engine::remote::log::{self, RemoteLog};
use crate::engine::shipping::Outcome;
use crate::engine::shipping::error::BackupError;
use crate::engine::shipping::forks::place::FamilyPlace;
use crate::engine::shipping::origin::{check_writer, tell_writer};
use crate::engine::slot::placement::Azs;
use crate::engine::slot::side::backup_files;
use crate::error::{ErrorKind, OpenError, RemoteError};
use crate::volume::Volume;
use crate::volume::requests::stop_server;
use std::collections::BTreeMap;
use std::time::Duration;
use uuid::Uuid;

/// A switch ships this often, because the volume's own backup may take the term from it.
const SHIPS_MAX: usize = 4;
/// It leaves the work to that backup until this has made no progress for so long.
const PROGRESS_MAX: Duration = Duration::from_secs(10);
/// A writer gives up on the stop of its database server before this time.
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

fn switch(at: &Placement, backup: &Backup, options: &Options, successor: Option<Uuid>) -> Outcome<Lsn> {
    let is_unfinished = || azs_of(at, options).is_ok_and(|azs| azs.backup.fence.is_some_and(|fence| fence.is_paused));
    // Shipping needs the key, so a missing one must be refused before the commits stop.
    let lease = Volume::open_read_only(at.clone(), &options.clone().caretaker(false))?.inner.health().synchronous;
    // It also ships what a synchronous writer has not acknowledged, because an upload of that may be under way.
    let options = &Options { sees_unshipped: lease.is_some(), ..options.clone() };
    let switch = Switch { at, backup, options, newly_fenced: Vec::new(), has_writer: false };
    switch
        .run(lease, successor)
        .map_err(|e| if is_unfinished() { BackupError::SwitchUnfinished(Box::new(e)) } else { e })
}

/// Ships while commits go on, also beside a running backup.
#[doc(hidden)]
pub fn ship_most(at: &Placement, backup: &Backup, options: &Options) -> Result<Lsn, BackupError> {
    Switch { at, backup, options, newly_fenced: Vec::new(), has_writer: false }.ship_most()
}

struct Switch<'a> {
    at: &'a Placement,
    backup: &'a Backup,
    options: &'a Options,
    newly_fenced: Vec<Azs>,
    /// A writer may have got the request to end.
    has_writer: bool,
}

impl Switch<'_> {
    fn run(mut self, lease: Option<Duration>, successor: Option<Uuid>) -> Outcome<Lsn> {
        // Most of the log goes while commits go on, and a bucket that does not work stops nothing.
        let shipped = if lease.is_some() { self.check_bucket()? } else { self.ship_most()? };
        let azs = azs_of(self.at, self.options)?;
        let root = FamilyPlace::root(&azs);
        check_answers(&azs)?;
        for (_, fork) in root.carried_forks()? {
            fork.named(|| check_answers(&fork.azs(self.options)?))?;
        }
        // The volume's own server comes last, so that no fork keeps it stopped.
        for (_, fork) in root.carried_forks()? {
            fork.named(|| stop_server_of(&fork.azs(self.options)?))?;
        }
        stop_server_of(&azs)?;
        let fence = BackupNote { shipped, ..fence_of(&azs, self.backup) };
        let calls = Calls(self.backup.bucket.clone());
        let volume = root.superblock().map_or(Uuid::nil(), |own| own.geometry.volume);
        let renewal = Renewal { volume, term: fence.term, lease, address: String::new() };
        let renewing = Renewing::start(&calls, renewal);
        // An open that began before the fence was there has its lock by the second round.
        let switched = self.round(&root, &fence).and_then(|_| self.round(&root, &fence));
        match switched {
            Ok(shipped) => {
                for (id, fork) in root.carried_forks()? {
                    let azs = fork.azs(self.options)?;
                    fork.named(|| finish(&azs, self.fence_of_fork(&azs, id)))?;
                }
                drop(renewing);
                // This tells the standby sites to take over.
                if let Some(line) = log::newest_line(&calls)?.filter(|line| line.geometry.volume == volume) {
                    Renewer::new(calls).renew(&Renewal::offer(volume, line.term, successor))?;
                }
                finish(&azs, BackupNote { shipped, ..fence })?;
            }
            // A standby was promoted meanwhile.
            Err(BackupError::Remote(RemoteError::Fenced { .. })) => (),
            // The fences stay with a writer that has the request, because that one ends whenever it reads it.
            Err(_) if !self.has_writer => self.newly_fenced.iter().rev().try_for_each(backup_files::remove_fence)?,
            Err(_) => (),
        }
        switched
    }

    /// Returns the newest state in the bucket of a synchronous volume.
    fn check_bucket(&self) -> Outcome<Lsn> {
        let note = azs_of(self.at, self.options)?.backup.note;
        if let Some(note) = note.filter(|note| note.bucket != self.backup.bucket.name()) {
            let why = "so the switch must use that bucket".into();
            return Err(RemoteError::Synchronous { bucket: note.bucket.clone(), why }.into());
        }
        Ok(RemoteLog::open(&Calls(self.backup.bucket.clone()))?.newest_whole()?.position.whole)
    }

    fn ship(&self, least: Lsn, of_forks: BTreeMap<Uuid, Lsn>) -> Outcome<Lsn> {
        let ship = || ship_up_to(self.at.clone(), self.backup, self.options, &|| true, least, of_forks.clone());
        for _ in 1..SHIPS_MAX {
            match ship() {
                // The next try finds nothing left, and so claims no term.
                Err(BackupError::Remote(RemoteError::Outbid { term, .. })) => _ = self.wait_for_backup(term, least)?,
                shipped => return shipped,
            }
        }
        ship()
    }

    /// Ships while commits go on. A running backup that takes the term back does that as well.
    fn ship_most(&self) -> Outcome<Lsn> {
        let durable = Volume::open_read_only(self.at.clone(), self.options)?.settled();
        match ship_up_to(self.at.clone(), self.backup, self.options, &|| true, Lsn::NONE, BTreeMap::new()) {
            Err(BackupError::Remote(RemoteError::Outbid { term, .. })) => {
                self.wait_for_backup(term, durable)?.map_or_else(|| self.ship(Lsn::NONE, BTreeMap::new()), Ok)
            }
            shipped => shipped,
        }
    }

    /// Waits until another process has shipped this volume up to `least`, in `term` or a later one. Returns its newest state,
    /// or none if it makes no progress.
    fn wait_for_backup(&self, term: u64, least: Lsn) -> Outcome<Option<Lsn>> {
        let mut position = Lsn::NONE;
        let mut moved_at = clock::now();
        while clock::since(moved_at) < PROGRESS_MAX {
            let note = azs_of(self.at, self.options)?.backup.note;
            if let Some(note) = note.filter(|note| note.bucket == self.backup.bucket.name() && note.term >= term) {
                if !note.shipped.is_none() && note.shipped >= least {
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
    fn round(&mut self, root: &FamilyPlace, fence: &BackupNote) -> Outcome<Lsn> {
        let end = self.stop_commits(root.azs(self.options)?, fence)?;
        let mut ends = BTreeMap::new();
        // A fork can get forks until it is fenced.
        while let Some(forks) =
            Some(root.carried_forks()?).filter(|all| all.iter().any(|(id, _)| !ends.contains_key(id)))
        {
            for (id, fork) in forks {
                let azs = fork.azs(self.options)?;
                let fence = self.fence_of_fork(&azs, id);
                ends.insert(id, fork.named(|| self.stop_commits(azs, &fence))?);
            }
        }
        self.ship(end, ends)
    }

    /// Returns the end of the running writer's commits.
    fn stop_commits(&mut self, azs: Azs, fence: &BackupNote) -> Outcome<Lsn> {
        if azs.backup.fence.is_none() {
            self.newly_fenced.push(azs.clone());
        }
        if azs.backup.fence.as_ref().is_none_or(|old| !old.is_paused || old.bucket != fence.bucket) {
            backup_files::write(&azs, fence)?;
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

/// A request cannot be taken back, so a writer that does not answer gets none.
fn check_answers(azs: &Azs) -> Outcome<()> {
    let advice = "resume or terminate it, then run the switchover again: this one has not started";
    check_writer(azs).map_err(|why| OpenError::of_kind(ErrorKind::Unavailable, format!("{why}; {advice}")).into())
}

fn stop_server_of(azs: &Azs) -> Outcome<()> {
    let refused = |why| OpenError::of_kind(ErrorKind::Retry, format!("the switchover has not started: {why}")).into();
    stop_server::ask(azs, SERVER_STOP_MAX).map_err(refused)
}

fn finish(azs: &Azs, fence: BackupNote) -> Outcome<()> {
    let finished = BackupNote { is_paused: false, ..fence };
    backup_files::write(azs, &finished)?;
    // A writer that misses this has ended all the same, and only advises one more switch.
    drop(tell_writer(azs, Some(&finished)));
    Ok(())
}
