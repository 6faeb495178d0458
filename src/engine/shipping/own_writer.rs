//! The backup of a writer in this process, and its threads: the shipper and the site reporter. A synchronous volume has
//! two more threads, which renew the lease and write the backup note.

use crate::base::bugs::seeded_bug;
use crate::base::clock;
use crate::base::locks::Mutex;
use crate::base::lsn::Lsn;
use crate::base::time::NEVER;
use crate::bucket::Bucket;
use crate::config::backup::Backup;
use crate::config::options::Options;
use crate::engine::format::backup_note::BackupNote;
use crate::engine::page::log_reader::LogReader;
use crate::engine::page::views::ReadPoint;
use crate::engine::remote::calls::Calls;
use crate::engine::remote::lease::Renewer;
use crate::engine::remote::site_table::{SiteRecord, Sites};
use crate::engine::shipping::BackupResult;
use crate::engine::shipping::error::BackupError;
use crate::engine::shipping::forks::scheduler::ship_family;
use crate::engine::shipping::lease_holder::LeaseHolder;
use crate::engine::shipping::origin::{Origin, POLL_INTERVAL, ShipperOrder};
use crate::engine::shipping::site_reporter::{
    FindingsFile, ReportedSite, SLOW_LINK, SiteReporter, primary_record, why_not_serving,
};
use crate::engine::shipping::site_watch::{self, SiteFindings};
use crate::engine::slot::placement::Azs;
use crate::engine::slot::side::{stored_backup, stored_conditions};
use crate::engine::writer::Writer;
use crate::engine::writer::lifecycle::open::OpenVolume;
use crate::engine::writer::monitor::commit_mode::CommitMode;
use crate::error::{OpenError, RemoteError};
use crate::health::condition::{Condition, ConditionKind};
use crate::health::event::Event;
use crate::health::panics;
use crate::health::roles::LeaseLoss;
use crossbeam_channel::{Receiver, Sender};
use std::cell::{Cell, RefCell};
use std::sync::Arc;
use std::thread::JoinHandle;
use std::time::Duration;
use uuid::Uuid;

/// The minimum time between two writes of the backup note in synchronous mode.
const NOTE_PAUSE: Duration = Duration::from_millis(50);
/// The longest wait for space in the log to append a padding record.
const SPACE_MAX: Duration = Duration::from_millis(200);

/// Starts the shipper's thread, which reports its result to the writer.
pub fn start(volume: &OpenVolume, backup: Backup) {
    let w = &volume.writer;
    let azs = volume.azs().cloned().unwrap_or_else(Azs::none);
    let note = BackupNote::of(&backup, w.backup.note().as_ref().or(azs.backup.note.as_deref()));
    w.backup.set(Some(note.clone()));
    let number = w.backup.shipper_begins();
    let files = Arc::new(NoteFiles { writer: w.clone(), azs, number, written: Mutex::default() });
    let bucket = backup.bucket.clone();
    let origin =
        OwnWriter { writer: w.clone(), files, bucket, threads: RefCell::default(), plan_seen: Cell::default() };
    let run = move || {
        let w = &origin.writer;
        // Clear the condition that an earlier backup has stopped, because this backup replaces it. Ignore a failure: if
        // the disks refuse writes, writing the backup note fails too.
        drop(stored_conditions::set(origin.azs(), ConditionKind::BackupStopped, None));
        let result = panics::caught(|| {
            let site = ReportedWriter { files: origin.files.clone(), findings: FindingsFile::default() };
            let reporter = SiteReporter::start(Calls(origin.bucket.clone()), site)?;
            let shipped = ship_family(&origin, &backup, note, Default::default())?;
            drop(reporter);
            if origin.files.are_own() {
                origin.offer_at_close();
                FindingsFile::default().set(origin.azs(), None);
            }
            BackupResult::Ok(shipped)
        });
        if !w.backup.is_shipper(number) {
            return;
        }
        if let Ok(Err(BackupError::Remote(e))) = &result {
            origin.stop_commits(e);
        }
        w.backup.shipper_ended(match result {
            Ok(Ok(_)) if !w.tickets.is_over() => Ok(()),
            Ok(Err(BackupError::Remote(e))) => Err(e),
            Ok(Err(e @ BackupError::Fork { .. })) => Err(w.backup.late(&e.to_string())),
            _ => Err(match w.tickets.ended() {
                Some(why) => w.backup.late(&format!("this writer has shut down and no longer ships log: {why}")),
                None => w.backup.late("the backup has stopped"),
            }),
        });
    };
    if let Err(e) = panics::spawn("quorate-backup", None, run) {
        w.backup.shipper_ended(Err(w.backup.late(&format!("its thread could not be started: {e}"))));
        w.replication.report(Event::BackupFailed);
    }
}

struct NoteFiles {
    writer: Arc<Writer>,
    azs: Azs,
    /// The number that identifies this shipper among those that the writer has started.
    number: u64,
    /// The timestamp of the last backup note that was written. The lock is held while a note is written.
    written: Mutex<u64>,
}

impl NoteFiles {
    fn are_own(&self) -> bool {
        !self.writer.tickets.is_over() && self.writer.backup.is_shipper(self.number)
    }

    fn write(&self, note: &BackupNote) -> Result<(), OpenError> {
        let mut written = self.written.lock();
        // Make a fence check before writing the backup note. Readers use the newest note, so one written after a
        // successor's claim would override the successor's note.
        self.writer.replication.check_fence();
        // Do not write the backup note after a failover, when the files belong to the new writer, or for a temporary
        // volume, which has no files.
        if *written < note.written_us && self.are_own() && self.azs.present().iter().any(Option::is_some) {
            *written = note.written_us;
            stored_backup::write(&self.azs, note)?;
        }
        Ok(())
    }

    /// Writes the newest backup note after each wake-up, so that no commit waits for that write.
    fn keep_up(&self, woken: &Receiver<()>) {
        for note in woken.iter().filter_map(|()| self.writer.backup.note()) {
            // Ignore a failure: readers then rely on the log's records instead of the backup note, and the shipper
            // reports the error when it takes its next term.
            drop(self.write(&note));
            clock::sleep(NOTE_PAUSE);
        }
    }
}

/// The threads that write the backup note and renew the lease. Dropping this value ends them.
struct SynchronousThreads {
    lease: Duration,
    note: Sender<()>,
    renewal: Sender<()>,
    holder: JoinHandle<LeaseHolder>,
}

struct ReportedWriter {
    files: Arc<NoteFiles>,
    findings: FindingsFile,
}

impl ReportedSite for ReportedWriter {
    fn record(&mut self) -> Option<SiteRecord> {
        let w = &self.files.writer;
        let note = w.backup.note()?;
        if !self.files.are_own() {
            return None;
        }
        let mut record = primary_record(&self.files.azs, w.geometry.volume, &note, &w.conditions.last_found())?;
        if self.lease().is_some() && w.backup.mode().succession(|succession| succession.has_slow_link) {
            record.error.get_or_insert(SLOW_LINK.into());
        }
        Some(record)
    }

    fn publish(&mut self, findings: SiteFindings) {
        if self.files.are_own() {
            let w = &self.files.writer;
            let failure = why_not_serving(&w.conditions.last_found()).and_then(Condition::kind);
            w.backup.mode().succession(|succession| {
                let cause = failure.map(LeaseLoss::Failing).or(succession.has_slow_link.then_some(LeaseLoss::SlowLink));
                let keeps_role = failure == Some(ConditionKind::ServerDown) && succession.waits_for_server;
                seeded_bug!(RecoveryGivesWay: keeps_role = false);
                succession.relief = if keeps_role { None } else { findings.relief.zip(cause) };
            });
            self.findings.set(&self.files.azs, findings.of_others);
        }
    }

    fn lease(&self) -> Option<Duration> {
        self.files.writer.backup.mode().lease()
    }

    fn is_primary(&self) -> bool {
        true
    }
}

struct OwnWriter {
    writer: Arc<Writer>,
    files: Arc<NoteFiles>,
    bucket: Bucket,
    threads: RefCell<Option<SynchronousThreads>>,
    /// The version of the requested lineage settings (`LineagePlan`) when the shipper last waited for log.
    plan_seen: Cell<u64>,
}

impl OwnWriter {
    /// Stops commits, because the shipper has ended with an error that no retry removes. The condition stays after the
    /// process has ended.
    fn stop_commits(&self, error: &RemoteError) {
        use RemoteError::{Fenced, Late, Outbid, Switching, Unavailable, Vanished};
        // After `Outbid` another process ships this volume. A fenced volume has stopped already, and the other errors
        // end only a shipper that was told to finish.
        if matches!(
            error,
            Outbid { .. } | Fenced { .. } | Switching { .. } | Unavailable { .. } | Vanished { .. } | Late { .. }
        ) || !self.files.are_own()
        {
            return;
        }
        self.writer.backup.refuse_commits(error.clone());
        let cause = format!("commits are not being backed up: {error}");
        // Write a backup note if the volume has none, because readers report a backup's conditions only if they find a
        // note. Never overwrite an existing note, which may belong to another bucket.
        if let Some(note) = self.writer.backup.note()
            && self.azs().backup.note.is_none()
        {
            // Ignore a failure to write the backup note or the condition: the writer still reports the backup's
            // error in its health, and when it is closed.
            drop(self.files.write(&note));
        }
        drop(stored_conditions::set(self.azs(), ConditionKind::BackupStopped, Some(cause.into())));
    }

    /// Offers the primary role to a standby that is ready, if that was requested. After an error the standbys wait for
    /// the lease to expire.
    fn offer_at_close(&self) {
        let is_asked = self.writer.backup.mode().succession(|succession| succession.offers_at_close);
        if !is_asked {
            return;
        }
        let Some(threads) = self.threads.borrow_mut().take() else { return };
        let Ok(table) = Sites::list(&Calls(self.bucket.hedged(threads.lease))) else { return };
        let Some(site) = site_watch::successor(&table, self.writer.geometry.volume) else { return };
        drop(threads.renewal);
        if let Ok(mut holder) = threads.holder.join() {
            holder.offer(site, LeaseLoss::Closing);
        }
    }

    /// Starts or ends the `SynchronousThreads` to match the commit mode.
    fn follow_mode(&self) -> Result<(), OpenError> {
        let lease = self.writer.backup.mode().lease();
        let mut threads = self.threads.borrow_mut();
        if threads.as_ref().is_some_and(|threads| Some(threads.lease) == lease) {
            return Ok(());
        }
        *threads = None;
        let Some(lease) = lease else { return Ok(()) };
        let (note, woken) = crossbeam_channel::bounded(1);
        let files = self.files.clone();
        panics::spawn("quorate-note", None, move || files.keep_up(&woken)).map_err(OpenError::no_thread)?;
        let (renewal, woken) = crossbeam_channel::bounded(1);
        let w = &self.writer;
        let holder = LeaseHolder {
            watch: w.backup.clone(),
            renewer: Renewer::new(Calls(self.bucket.hedged(lease))),
            lease,
            writer: (w.geometry.volume, w.epoch),
            address: w.options.address.clone(),
        };
        let holder = panics::spawn("quorate-lease", None, move || holder.run(&woken)).map_err(OpenError::no_thread)?;
        *threads = Some(SynchronousThreads { lease, note, renewal, holder });
        Ok(())
    }
}

impl Origin for OwnWriter {
    fn reader(&self) -> &LogReader {
        &self.writer.reads.pages.reader
    }

    fn options(&self) -> &Options {
        &self.writer.options
    }

    fn azs(&self) -> &Azs {
        &self.files.azs
    }

    fn durable(&self) -> BackupResult<Lsn> {
        Ok(self.writer.backup.mode().durable())
    }

    fn view(&self) -> ReadPoint {
        self.writer.view()
    }

    fn named_forks(&self) -> Vec<(Uuid, String)> {
        self.writer.timeline.retention().named_forks().collect()
    }

    fn order(&self) -> ShipperOrder {
        let is_own = self.files.are_own();
        let is_closing = self.writer.backup.is_closing();
        if !is_own {
            ShipperOrder::Quit
        } else if is_closing {
            ShipperOrder::Finish
        } else {
            ShipperOrder::Continue
        }
    }

    fn wanted(&self) -> Lsn {
        self.writer.backup.wanted()
    }

    fn wait_for_log(&self, above: Lsn, timeout: Duration) {
        let turn = self.writer.progress.turn();
        let mode = self.writer.backup.mode();
        let plan = mode.plan().number;
        // Wake the shipper if a read is waiting for proof that this volume is still the primary. Do not wake it for
        // that once the lease is lost, because only an upload of new log can then give the proof.
        let must_confirm =
            mode.wants_confirmation() && self.writer.appender.appended() <= above && !mode.has_lost_lease();
        let has_work =
            self.plan_seen.replace(plan) != plan || must_confirm || mode.is_in_doubt() || mode.durable() > above;
        if !has_work && self.order() == ShipperOrder::Continue {
            self.writer.progress.wait(turn, timeout.min(NEVER));
        }
    }

    fn wait_for_request(&self, wanted: Lsn, order: ShipperOrder, timeout: Duration) {
        let turn = self.writer.backup.bell().turn();
        if self.wanted() <= wanted && self.order() == order {
            self.writer.backup.bell().wait(turn, timeout.min(POLL_INTERVAL));
        }
    }

    fn deliver_note(&self, note: &BackupNote, is_own: bool) -> BackupResult<()> {
        let watch = &self.writer.backup;
        if !watch.is_shipper(self.files.number) {
            return Ok(());
        }
        let started = self.follow_mode();
        let threads = self.threads.borrow();
        let before = watch.note();
        let facts = |note: &BackupNote| (note.term, note.is_fenced, note.acknowledged.is_none(), note.error.clone());
        let is_news = before.as_ref().map(facts) != Some(facts(note));
        let is_deferred = threads.is_some() && !is_news && !watch.is_closing();
        let written = if is_own && !is_deferred { self.files.write(note) } else { Ok(()) };
        // If this shipper has lost its term, keep the new owner's backup note if that shows more progress.
        let is_ahead = |other: &BackupNote| !is_own && other.bucket == note.bucket && other.position > note.position;
        watch.set(Some(before.filter(is_ahead).unwrap_or_else(|| note.clone())));
        // `try_send` may fail, because a full channel already holds a wake-up.
        if let Some(threads) = &*threads {
            if is_deferred && is_own {
                _ = threads.note.try_send(());
            }
            let lacks_lease = watch.mode().lease_left().is_none_or(|left| left.is_zero());
            if lacks_lease && note.error.is_none() {
                _ = threads.renewal.try_send(());
            }
        }
        started?;
        Ok(written?)
    }

    fn append_filler(&self) -> bool {
        let w = &self.writer;
        if w.appender.appended() > w.tickets.vdl() {
            return true;
        }
        let append = || Ok(w.appender.append_padding(0));
        w.check_open().is_ok()
            && !w.key_store().is_locked()
            && w.checkpointer.wait(w.clock.now() + SPACE_MAX, append).is_ok()
    }

    fn commit_mode(&self) -> Option<&CommitMode> {
        Some(self.writer.backup.mode())
    }

    fn report(&self, event: Event) {
        self.writer.replication.report(event);
    }

    fn is_awaited(&self) -> bool {
        false
    }

    fn expect_verdict(&self, after: Option<Duration>) {
        self.writer.backup.expect_verdict(after);
    }

    fn may_continue_from(&self, state: Lsn) -> bool {
        self.writer.timeline.retention().last_rewind() < state
    }

    fn time_to_finish(&self) -> Duration {
        let has_successor = self.writer.backup.mode().succession(|succession| succession.offers_at_close);
        if has_successor { Duration::ZERO } else { self.writer.backup.time_to_finish() }
    }
}
