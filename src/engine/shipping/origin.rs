//! The *origin* is the source of the log that is shipped: a writer in this process, or a member that follows another
//! process.

use crate::base::clock;
use crate::base::lsn::Lsn;
use crate::base::time::NEVER;
use crate::config::options::Options;
use crate::engine::control;
use crate::engine::control::reply::ProcessStatus;
use crate::engine::control::request::Request;
use crate::engine::format::backup_note::BackupNote;
use crate::engine::member::Membership;
use crate::engine::page::log_reader::LogReader;
use crate::engine::page::views::ReadPoint;
use crate::engine::remote::site_table::SiteRecord;
use crate::engine::shipping::BackupResult;
use crate::engine::shipping::error::BackupError;
use crate::engine::shipping::forks::place::VolumeDirs;
use crate::engine::shipping::site_reporter::{FindingsFile, ReportedSite, primary_record};
use crate::engine::shipping::site_watch::SiteFindings;
use crate::engine::slot::lock_files;
use crate::engine::slot::placement::Azs;
use crate::engine::slot::side::stored_backup;
use crate::engine::writer::monitor::commit_mode::CommitMode;
use crate::error::reason::Reason;
use crate::error::{ErrorKind, FollowError, OpenError, ReadError, StuckKind};
use crate::health::condition::{Condition, ConditionKind};
use crate::health::event::Event;
use crate::os::process::is_stopped;
use std::cell::RefCell;
use std::path::PathBuf;
use std::time::Duration;
use uuid::Uuid;

/// The longest wait for a writer's answer on its control socket.
const ANSWER_MAX: Duration = Duration::from_secs(2);
/// How often a waiting shipper checks whether it should finish.
pub(super) const POLL_INTERVAL: Duration = Duration::from_millis(250);

/// The longest wait until a member sees the commits that a writer has acknowledged.
const SEEN_MAX: Duration = Duration::from_secs(30);
/// The longest wait for proof that the newest commits are settled.
const PROVED_MAX: Duration = Duration::from_secs(1);
/// The cache size of a member that does nothing but upload the log to a bucket.
pub const MEMBER_CACHE: u64 = 8 << 20;

/// Tells a shipper whether to continue, to finish, or to end at once.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub enum ShipperOrder {
    #[default]
    Continue,
    /// Ship the remaining log, and then end.
    Finish,
    /// End at once, without shipping the remaining log.
    Quit,
}

pub trait Origin {
    fn reader(&self) -> &LogReader;
    fn options(&self) -> &Options;
    fn azs(&self) -> &Azs;
    /// The end of the last MTR that four slots have.
    fn durable(&self) -> BackupResult<Lsn>;
    fn view(&self) -> ReadPoint;
    /// The forks for which the volume now retains a state. The newest of these entries may not be durable yet.
    fn named_forks(&self) -> Vec<(Uuid, String)>;
    fn order(&self) -> ShipperOrder;
    /// The address up to which a caller is waiting for the log to be shipped.
    fn wanted(&self) -> Lsn;
    /// Waits for at most `timeout`, until the log grows beyond `above` or the `ShipperOrder` changes. It may return
    /// early.
    fn wait_for_log(&self, above: Lsn, timeout: Duration);
    /// Waits until a caller asks to ship log beyond `wanted`, or until the shipper's `ShipperOrder` differs from
    /// `order`. Waits for at most `timeout`, and may return early.
    fn wait_for_request(&self, wanted: Lsn, order: ShipperOrder, timeout: Duration);
    /// Tells the writer of the backup's progress. If `is_own`, the volume owns the backup, and the note is also written
    /// to its files.
    fn deliver_note(&self, note: &BackupNote, is_own: bool) -> BackupResult<()>;
    fn report(&self, event: Event);
    /// Whether a caller waits for the shipper's result. Such a caller gets errors instead of endless retries.
    fn is_awaited(&self) -> bool;
    /// How much longer a shipper that was told to finish may take.
    fn time_to_finish(&self) -> Duration {
        NEVER
    }
    /// Tells an open that waits for the bucket's verdict how much longer that takes. `None` ends the wait.
    fn expect_verdict(&self, _after: Option<Duration>) {}
    /// Whether a restored volume that has the bucket's newest state, at `_state`, may continue that backup without
    /// being told to adopt it. Only a program's own backup may, and not after a rewind.
    fn may_continue_from(&self, _state: Lsn) -> bool {
        false
    }
    /// The volume's last state, if a switchover has shipped all of its log since this backup began.
    fn switched_at(&self) -> Option<Lsn> {
        None
    }
    /// Appends padding if necessary, so that there will be log to ship. Returns false if nothing can be appended.
    fn append_filler(&self) -> bool {
        false
    }
    /// The state of synchronous commit. `None` unless the log comes from a writer in this process.
    fn commit_mode(&self) -> Option<&CommitMode> {
        None
    }
}

pub struct JoinedOrigin<'a> {
    member: &'a Membership,
    azs: Azs,
    order: &'a dyn Fn() -> ShipperOrder,
    /// The volume's directories, if it is a fork. A fork's directories may be removed, or be reused by another fork.
    fork: Option<&'a VolumeDirs>,
    /// The last backup note that this shipper has sent, and the epoch of the writer that has received it.
    told: RefCell<Option<(BackupNote, u64)>>,
}

/// Fails if a process writes the volume and does not answer.
pub fn check_writer(azs: &Azs) -> Result<(), String> {
    let Some(holder) = lock_files::holder(azs).0 else { return Ok(()) };
    let answers = |az: &PathBuf| control::ask::<ProcessStatus>(az, holder.epoch, &Request::Status, ANSWER_MAX).is_ok();
    if is_stopped(holder.pid) {
        Err(format!("{holder} is the volume's writer, but is stopped"))
    } else if azs.present().into_iter().flatten().any(answers) {
        Ok(())
    } else {
        Err(format!("{holder} is the volume's writer, but does not accept requests"))
    }
}

/// A primary whose log is shipped by a member. Its writer may be in another process.
pub struct ReportedVolume {
    pub azs: Azs,
    pub volume: Uuid,
    pub bucket: String,
    pub findings: FindingsFile,
}

impl ReportedVolume {
    fn conditions_of_writer(&self) -> Option<Vec<Condition>> {
        let holder = lock_files::holder(&self.azs).0?;
        if is_stopped(holder.pid) {
            return Some(vec![Condition::new(ConditionKind::WriterSilent, format!("{holder} is stopped"))]);
        }
        let ask =
            |az: &PathBuf| control::ask::<ProcessStatus>(az, holder.epoch, &Request::Status, ANSWER_MAX).ok()?.ok();
        Some(self.azs.present().into_iter().flatten().find_map(ask)?.conditions)
    }
}

impl ReportedSite for ReportedVolume {
    fn record(&mut self) -> Option<SiteRecord> {
        let note = stored_backup::read_note(&self.azs.paths).filter(|note| note.bucket == self.bucket)?;
        primary_record(&self.azs, self.volume, &note, &self.conditions_of_writer().unwrap_or_default())
    }

    fn publish(&mut self, findings: SiteFindings) {
        self.findings.set(&self.azs, findings.of_others);
    }

    fn lease(&self) -> Option<Duration> {
        None
    }

    fn is_primary(&self) -> bool {
        true
    }
}

/// Sends a backup note to the running writer, or `None` to end the backup. Returns the end of the writer's commits, or
/// `None` if the volume has no writer.
pub fn tell_writer(azs: &Azs, note: Option<&BackupNote>) -> Result<Option<Lsn>, OpenError> {
    ask_writer(azs, &Request::Backup { note: note.cloned() })
}

/// Sends a request about the backup to the running writer. Returns `None` if the volume has no writer.
pub fn ask_writer<R: serde::de::DeserializeOwned>(azs: &Azs, request: &Request) -> Result<Option<R>, OpenError> {
    let Some(holder) = lock_files::holder(azs).0 else { return Ok(None) };
    let mut answers = azs.present().into_iter().flatten().map(|az| control::ask(az, holder.epoch, request, ANSWER_MAX));
    let unanswered = || Err(Reason::new(ErrorKind::Unavailable, "it does not accept requests"));
    match answers.find_map(Result::ok).unwrap_or_else(unanswered) {
        Ok(reply) => Ok(Some(reply)),
        Err(Reason { kind, message, .. }) => {
            Err(OpenError::of_kind(kind, format!("{holder} is the volume's writer, but cannot be notified: {message}")))
        }
    }
}

impl<'a> JoinedOrigin<'a> {
    pub fn new(
        member: &'a Membership,
        azs: Azs,
        order: &'a dyn Fn() -> ShipperOrder,
        fork: Option<&'a VolumeDirs>,
    ) -> Self {
        JoinedOrigin { member, azs, order, fork, told: RefCell::default() }
    }

    /// Calls `ship` once the member has reached `lsn_min`. Fails if commits that may have been acknowledged are still
    /// unsettled, and so were not shipped.
    pub fn ship_settled(&self, lsn_min: Lsn, ship: impl FnOnce() -> BackupResult<Lsn>) -> BackupResult<Lsn> {
        self.member.wait_until(lsn_min, SEEN_MAX)?;
        // If the last commits are unsettled, wait briefly, because a running writer soon proves that they are durable.
        // Commits that are still unsettled after the upload cause an error.
        if let Some(unsettled) = self.member.unsettled() {
            drop(self.member.wait_until(unsettled.visible, PROVED_MAX));
        }
        let shipped = ship()?;
        match self.member.unsettled() {
            Some(unsettled) => Err(BackupError::Unsettled(unsettled)),
            None => Ok(shipped),
        }
    }

    /// Calls `work`, unless the volume is a fork that has been removed or reset.
    fn if_here<T>(&self, work: impl FnOnce() -> T) -> BackupResult<Option<T>> {
        let Some(place) = self.fork else { return Ok(Some(work())) };
        let Some(_locks) = place.hold(self.reader().geometry().log)? else { return Ok(None) };
        Ok(Some(work()))
    }

    /// Sends the last backup note to a new writer. That writer may have missed the note, if it read the volume's files
    /// just before the note was written.
    fn tell_new_writer(&self) {
        let epoch = self.member.follower.history().last().epoch;
        if let Some((note, told)) = self.told.borrow_mut().as_mut()
            && *told != epoch
            && matches!(self.if_here(|| tell_writer(&self.azs, Some(note))), Ok(Some(Ok(_))))
        {
            *told = epoch;
        }
    }
}

impl Origin for JoinedOrigin<'_> {
    fn reader(&self) -> &LogReader {
        &self.member.follower.reads.pages.reader
    }

    fn options(&self) -> &Options {
        &self.member.options
    }

    fn azs(&self) -> &Azs {
        &self.azs
    }

    fn durable(&self) -> BackupResult<Lsn> {
        if self.order() == ShipperOrder::Finish {
            // Read the log to its end, because another writer may have opened and closed the volume since the member
            // last read it.
            self.member.read_to_end();
        }
        // Call `reached` so that the member applies the shared log tail. If the call fails, the member may not be at
        // the log's end yet. So wait until the error has cleared or has become persistent.
        let _: Result<_, FollowError> = self.member.reached(Lsn::MAX);
        self.member.await_outcome_of_error(NEVER);
        self.member.reached(Lsn::MAX).map_err(|e| match e {
            // The member cannot read the log. Report that as a read error, because the shipper retries after those.
            FollowError::Read(ReadError::Stuck(stuck)) if stuck.kind == StuckKind::Unreadable => {
                BackupError::Read(ReadError::Stuck(stuck))
            }
            other => other.into(),
        })?;
        Ok(self.member.follower.seen())
    }

    fn view(&self) -> ReadPoint {
        self.member.view().0
    }

    fn named_forks(&self) -> Vec<(Uuid, String)> {
        // `with_state_finder` fails only after the member has left the volume.
        self.member.follower.with_state_finder(|finder| Ok(finder.past.named_forks().collect())).unwrap_or_default()
    }

    fn order(&self) -> ShipperOrder {
        (self.order)()
    }

    fn wanted(&self) -> Lsn {
        Lsn::NONE
    }

    fn wait_for_log(&self, above: Lsn, timeout: Duration) {
        // Ignore an error in waiting for new log. The next call of `durable` reports it.
        let _: Result<_, FollowError> =
            self.member.wait(timeout.min(2 * POLL_INTERVAL), || self.member.reached(above + 1));
        self.tell_new_writer();
    }

    fn wait_for_request(&self, _: Lsn, _: ShipperOrder, timeout: Duration) {
        clock::sleep(timeout.min(POLL_INTERVAL));
    }

    fn deliver_note(&self, note: &BackupNote, is_own: bool) -> BackupResult<()> {
        if is_own {
            let written = self.if_here(|| stored_backup::write(&self.azs, note));
            *self.told.borrow_mut() = Some((note.clone(), 0));
            self.tell_new_writer();
            written?.transpose()?;
        }
        Ok(())
    }

    fn report(&self, event: Event) {
        if !matches!(self.if_here(|| ()), Ok(None)) {
            self.member.options.deliver(event);
        }
    }

    fn is_awaited(&self) -> bool {
        true
    }

    fn switched_at(&self) -> Option<Lsn> {
        let options = self.options();
        let now = Azs::open(&self.azs.paths.clone().into(), options.allow_volatile, options.allow_remote).ok()?;
        let fence = now.backup.fence.filter(|fence| !fence.is_paused && self.azs.backup.fence.is_none())?;
        (self.fork.is_none() && !self.reader().has_log(fence.shipped, self.member.follower.seen()))
            .then_some(fence.shipped)
    }
}
