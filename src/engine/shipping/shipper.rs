//! The loop of a backup: it waits for log, takes a term if it has none, and uploads when the RPO demands it. The
//! modules `stage`, `pace` and `rivals` make the decisions and do no I/O, and the other files make the requests. The
//! parent module describes the steps.

mod asking;
mod bundler;
mod fork_list;
mod former_buckets;
mod free_space;
mod lost_objects;
mod maintenance;
mod pace;
mod presence;
mod promotions;
mod rivals;
mod stage;
mod synchronous;
mod term;

pub use term::first_lineage;

use crate::base::backoff::Backoff;
use crate::base::clock;
use crate::base::lsn::Lsn;
use crate::base::time::{NEVER, micros_of, wall_now};
use crate::config::backup::Backup;
use crate::engine::checkpoint::freed::bytes_in;
use crate::engine::format::backup_note::{BackupNote, FormerBucket};
use crate::engine::remote::calls::{Calls, jittered};
use crate::engine::remote::home::Home;
use crate::engine::remote::log_object::{LOG_MAX, LogObjectHeader, Position};
use crate::engine::remote::objects::{CLOCK_STEPS, MARK, numbered};
use crate::engine::shipping::cutter::{Cutter, HeaderFields};
use crate::engine::shipping::departure::FormerRequests;
use crate::engine::shipping::error::BackupError;
use crate::engine::shipping::forks::scheduler::FamilyBackup;
use crate::engine::shipping::origin::{Origin, ShipperOrder};
use crate::engine::shipping::{BackupResult, restore_test, wall_seconds};
use crate::engine::snapshots::unshipped::next_range;
use crate::engine::writer::monitor::commit_mode::LineagePlan;
use crate::error::RemoteError;
use crate::health::event::Event;
use pace::{ShipperStep, UploadPace};
use stage::ShipperStage;
use std::sync::Arc;
use std::time::{Duration, Instant};

const SECOND: Duration = Duration::from_secs(1);
/// The first and the longest pause after a failure.
const RETRY_DELAY_MIN: Duration = Duration::from_millis(100);
const RETRY_DELAY_MAX: Duration = Duration::from_secs(30);
/// After this many log objects without a manifest, the writer is asked for a checkpoint, because a restore must read
/// them all.
const OBJECTS_PER_CHECKPOINT_MAX: u64 = 256;
/// Log objects that are uploaded in quick succession share one fence check, and wait at most this long for it.
const FENCE_CHECK_EVERY: Duration = SECOND;
/// How often a busy shipper checks that its lineage is still in the bucket.
const LINEAGE_CHECK_EVERY: Duration = Duration::from_secs(600);
/// How often an idle shipper checks whether it must start a new lineage because of the uploads of the volume's forks.
const FORK_CHECK_EVERY: Duration = Duration::from_millis(500);
/// When a backup finishes, the shipper repeatedly uploads the log to its end, until the bucket has a restorable state.
/// This is the maximum number of those passes.
const FINAL_PASSES_MAX: u32 = 8;

pub struct Shipper<'a> {
    origin: &'a dyn Origin,
    backup: Backup,
    calls: Calls,
    family: &'a Arc<FamilyBackup>,
    forks: fork_list::KnownForks,
    note: BackupNote,
    stage: ShipperStage,
    pace: UploadPace,
    maintenance: maintenance::Maintenance,
    inventory: lost_objects::InventorySchedule,
    rivals: rivals::Rivals,
    promotions: promotions::PromotionWatch,
    cutter: Cutter,
    bundler: bundler::Bundler,
    /// The age of the backup in seconds, and the instant at which that age was measured.
    age: (u64, Instant),
    since_manifest: u64,
    /// Whether this shipper has ever attached to the bucket successfully.
    was_attached: bool,
    /// Whether the backup's owner, which this volume is to replace, has shown no sign of life.
    is_owner_silent: bool,
    home: Home,
    /// Tells the buckets in `note.untold`.
    former_requests: Option<FormerRequests>,
    /// The same list in the newest lineage, if there is one.
    listed_untold: Option<Vec<FormerBucket>>,
    /// Whether a failure to write the backup note has already been reported.
    has_reported_note_error: bool,
    /// When the shipper last tried to free space in the bucket and found nothing to delete.
    space_sought: Option<Instant>,
    plan: LineagePlan,
}

impl<'a> Shipper<'a> {
    pub fn new(
        origin: &'a dyn Origin,
        backup: &Backup,
        note: BackupNote,
        family: &'a Arc<FamilyBackup>,
    ) -> Shipper<'a> {
        let now = clock::now();
        let is_fork = origin.reader().geometry().is_fork;
        let home = if is_fork { Home::default() } else { Home::of(&origin.azs().paths) };
        Shipper {
            origin,
            backup: backup.clone(),
            calls: Calls(backup.bucket.clone()),
            family,
            forks: Default::default(),
            note: BackupNote { token: home.token, untold: if is_fork { Vec::new() } else { note.untold }, ..note },
            stage: ShipperStage::Detached,
            pace: UploadPace::new(now, wall_now()),
            maintenance: Default::default(),
            inventory: lost_objects::InventorySchedule::new(origin, now, backup.drill),
            rivals: Default::default(),
            promotions: promotions::PromotionWatch::new(),
            cutter: Cutter::default(),
            bundler: Default::default(),
            age: (0, now),
            since_manifest: 0,
            was_attached: false,
            // The root volume has decided for its forks.
            is_owner_silent: is_fork && backup.adopt,
            home,
            former_requests: None,
            listed_untold: None,
            has_reported_note_error: false,
            space_sought: None,
            plan: LineagePlan::default(),
        }
    }

    /// Ships until the shipper is told to end. Returns the newest state in the bucket.
    pub fn run(mut self) -> BackupResult<Lsn> {
        let mut backoff = Backoff::new(RETRY_DELAY_MIN, self.backup.rpo.min(RETRY_DELAY_MAX));
        loop {
            let order = self.origin.order();
            if order == ShipperOrder::Quit {
                return Ok(self.note.shipped);
            }
            let turned = match self.turn(order) {
                Err(BackupError::Remote(full)) if full.is_full() => match self.free_space() {
                    Ok(true) => Ok(false),
                    Ok(false) => Err(full.into()),
                    Err(e) => Err(e),
                },
                turned => turned,
            };
            match turned {
                Ok(true) => return Ok(self.note.shipped),
                Ok(false) => backoff.reset(),
                Err(BackupError::Remote(RemoteError::Fenced { .. } | RemoteError::Outbid { .. }))
                    if let Some(end) = self.origin.switched_at() =>
                {
                    return Ok(end);
                }
                Err(BackupError::Remote(RemoteError::InUse { .. })) if self.origin.order() == ShipperOrder::Quit => (),
                Err(e) => {
                    self.failed(e, order)?;
                    self.origin.expect_verdict(None);
                    self.pace.is_failing = true;
                    let pause = backoff.advance().min(self.lease().map_or(NEVER, |lease| lease / 12));
                    let until = clock::now() + jittered(pause);
                    while clock::now() < until && self.origin.order() == order {
                        self.origin.wait_for_request(Lsn::MAX, order, until - clock::now().min(until));
                    }
                }
            }
        }
    }

    /// Performs the next step, or waits for one. Returns true if the shipper has finished.
    fn turn(&mut self, order: ShipperOrder) -> BackupResult<bool> {
        self.read_plan();
        self.confirm_uploads_if_due()?;
        let attached = match self.stage.position() {
            Some(position) => position,
            None => self.attach()?,
        };
        self.follow_plan()?;
        self.hear_former_buckets(order == ShipperOrder::Finish)?;
        self.list_former_buckets()?;
        let end = self.stage.position().unwrap_or(attached).end;
        // If a caller is waiting for the shipper to end, let `finish` collect the results of deletions and restore
        // tests, so that the caller gets their errors.
        if order != ShipperOrder::Finish || !self.origin.is_awaited() {
            self.collect_maintenance(false)?;
        }
        let now = clock::now();
        // First read the LSN that callers want shipped, and only then the durable LSN. In the other order the wanted
        // LSN could exceed the durable LSN, and would trigger an upload that cannot reach it.
        let wanted = self.origin.wanted();
        let durable = self.origin.durable()?;
        if order == ShipperOrder::Finish {
            self.finish(durable)?;
            return Ok(true);
        }
        self.look_for_lost_objects();
        let sent = self.stage.sent().map_or(end, |sent| sent.end);
        let bytes = bytes_in(self.origin.reader().history().entries(), sent, durable);
        let backlog = (bytes > 0 || sent > end).then_some(bytes);
        let is_awaited = backlog.is_some() && (wanted > end || self.must_own().is_some() || self.do_forks_wait());
        match self.pace.step(now, self.backup.rpo, backlog, is_awaited) {
            ShipperStep::Idle => self.idle(now, durable)?,
            ShipperStep::ShipAll => {
                self.ship(durable, true)?;
                self.list_forks()?;
                self.pace.unshipped_since = Some(now);
            }
            ShipperStep::ShipFullObjects => self.ship(durable, false)?,
            ShipperStep::Wait(time) => {
                let next_check = self.watch_promotions()?;
                self.origin.wait_for_request(wanted, order, time.min(next_check));
            }
        }
        Ok(false)
    }

    fn finish(&mut self, durable: Lsn) -> BackupResult<()> {
        self.ship_rest(durable)?;
        self.list_forks()?;
        if !self.origin.reader().geometry().is_fork {
            self.family.finish(|| self.origin.order() == ShipperOrder::Quit);
            self.list_forks()?;
        }
        self.write_end_marker()?;
        self.bundler.finish();
        self.collect_maintenance(self.origin.is_awaited())?;
        if self.origin.is_awaited() {
            self.read_back()?;
        }
        self.finish_looking_for_lost_objects()
    }

    /// Does the work of an idle shipper, and waits for new log. All log was known to be in the bucket at the time
    /// `begun`.
    fn idle(&mut self, begun: Instant, durable: Lsn) -> BackupResult<()> {
        self.check_while_idle()?;
        self.list_forks()?;
        // Checking the bucket for a promoted standby may be slow, and log may be written meanwhile. Count that log as
        // unshipped since the time `begun`, so that its upload is not late.
        self.pace.unshipped_since = Some(begun);
        let next_check = self.watch_promotions()?.min(self.inventory.wait_max(clock::now()));
        if self.origin.durable()? != durable {
            return Ok(());
        }
        match self.pace.until_end_marker(clock::now(), self.backup.rpo) {
            Some(Duration::ZERO) => self.write_end_marker()?,
            left => {
                let left = left.unwrap_or(if self.maintenance.is_idle() { NEVER } else { SECOND }).min(next_check);
                let has_forks = self.forks.listed.iter().any(|fork| fork.needs_backup());
                self.origin.wait_for_log(durable, if has_forks { left.min(FORK_CHECK_EVERY) } else { left })
            }
        }
        self.pace.unshipped_since = Some(clock::now());
        Ok(())
    }

    fn write_end_marker(&mut self) -> BackupResult<()> {
        if self.pace.unmarked.is_some()
            && let Some(term) = self.stage.term()
            && let Some(position) = self.stage.position()
        {
            self.check_log_object(term.sent_object)?;
            term.owner.write_end_marker(position.end)?;
        }
        self.pace.unmarked = None;
        Ok(())
    }

    /// Ships log until the bucket can restore a state at or above `durable`. The shipper may have to upload log beyond
    /// `durable`: a new lineage may need more log before it is restorable, or the writer may free log meanwhile.
    fn ship_rest(&mut self, mut durable: Lsn) -> BackupResult<()> {
        let wanted = durable;
        for _ in 0..FINAL_PASSES_MAX {
            self.ship(durable, true)?;
            let history = self.origin.reader().history();
            let lacks = |p: Position| p.complete < p.state || next_range(&history, p.end, wanted).is_some();
            if !self.stage.position().is_some_and(lacks) || self.origin.order() == ShipperOrder::Quit {
                return Ok(());
            }
            durable = self.origin.durable()?;
        }
        let why =
            "the writer frees log faster than it is shipped; let the backup retain more log, or run it again".into();
        Err(RemoteError::Late { bucket: self.calls.name(), shipped: self.note.shipped, why }.into())
    }

    /// Ships the log below `durable`. Unless `all` is set, a remainder that does not fill a log object is left for
    /// later.
    fn ship(&mut self, durable: Lsn, all: bool) -> BackupResult<()> {
        let period = self.backup.drill.as_secs();
        let mut view =
            if all && self.maintenance.is_test_due(wall_seconds(), period) { Some(self.origin.view()) } else { None };
        let mut durable = view.as_ref().map_or(durable, |view| view.lsn().max(durable));
        let history = self.origin.reader().history();
        let mut has_shipped = false;
        while let Some(before) = self.stage.sent()
            && next_range(&history, before.end, durable).is_some()
        {
            if self.origin.order() == ShipperOrder::Quit
                || !all && bytes_in(history.entries(), before.end, durable) < LOG_MAX
            {
                return Ok(());
            }
            if self.stage.term().is_none_or(|term| term.pending.is_none() && self.is_time_to_prune(&term.owner.lineage))
            {
                self.take_term()?;
                // Nothing can be restored from a new lineage until the log up to `goal` is shipped, so ship that log
                // now instead of waiting for the RPO.
                if self.cutter.goal > durable {
                    durable = self.cutter.goal;
                    if let Some(view) = &mut view {
                        // Take a new view for the restore test, because the old view's state may not be restorable from
                        // the new lineage.
                        *view = self.origin.view();
                        durable = durable.max(view.lsn());
                    }
                }
            } else if self.ship_log_object(&before, durable)? {
                has_shipped = true;
            } else {
                break;
            }
        }
        if all {
            self.confirm_uploads()?;
        }
        if let Some(view) = view
            && has_shipped
            && self.stage.position().is_some_and(|p| p.complete == p.state)
        {
            let calls = self.calls.clone();
            let options = self.origin.options().clone();
            self.maintenance.next_test = wall_seconds() + period.min(3600);
            self.maintenance
                .start(Some(view.lsn()), move || restore_test::compare_with(&calls, &view, &options).map(drop));
        }
        Ok(())
    }

    /// The owner of a key expects every upload to be encrypted, wherever it goes.
    fn allows_plain(&self) -> bool {
        if self.origin.reader().key_store.list().is_some() { self.backup.plain } else { self.backup.allows_plain() }
    }

    /// Builds the next log object and makes it the one to upload, unless one is already waiting to be uploaded.
    fn cut_log_object(&mut self, before: &Position, durable: Lsn) -> BackupResult<()> {
        let Some(term) = self.stage.term().filter(|term| term.pending.is_none()) else { return Ok(()) };
        let check = self.begin_check();
        // An unreadable audit file is ignored, because the failure to write it has already been reported.
        let audit = self.origin.options().audit.as_ref().and_then(|audit| audit.newest().ok()).unwrap_or_default();
        let fields = HeaderFields { term: term.owner.lineage.term, uploaded: wall_seconds(), age: self.age(), audit };
        let object = self.cutter.cut(self.origin.reader(), before, durable, self.object_bytes_max(), &fields)?;
        if let Some(object) = &object {
            let Position { end, complete, .. } = object.header.position;
            let has_caught_up = || next_range(&self.origin.reader().history(), end, self.cutter.goal).is_none();
            assert!(
                complete == before.complete || has_caught_up(),
                "I80: a lineage would count before it has caught up"
            );
            let is_refused = object.has_plain_pages && !self.allows_plain();
            // Retain no log for a backup that refuses it, so that a reseal can free the unencrypted pages.
            self.note.hold = if is_refused { 0 } else { self.backup.hold };
            if is_refused {
                return Err(RemoteError::Plain { bucket: self.calls.name() }.into());
            }
        }
        if let ShipperStage::Shipping(term) = &mut self.stage {
            term.check = check;
            term.pending = object;
        }
        Ok(())
    }

    /// Uploads the pending or next log object. Returns false if there was nothing to ship, or the upload must be
    /// repeated.
    fn ship_log_object(&mut self, before: &Position, durable: Lsn) -> BackupResult<bool> {
        let checks_during_upload = self.checks_during_upload();
        if !checks_during_upload {
            self.check_before_upload()?;
        }
        let begun = clock::now();
        self.cut_log_object(before, durable)?;
        let ShipperStage::Shipping(term) = &mut self.stage else { return Ok(false) };
        let Some(object) = &term.pending else { return Ok(false) };
        let LogObjectHeader { name, position, .. } = object.header;
        if object.has_clock_step {
            term.owner.create(&numbered(CLOCK_STEPS, before.end.0), MARK)?;
        }
        let sent_object = term.sent_object;
        let earlier = if checks_during_upload {
            self.pace.objects_to_check(begun, [term.checked_object, sent_object])
        } else {
            Vec::new()
        };
        let create = || term.owner.create(&name.to_string(), &object.bytes);
        if earlier.is_empty() {
            create()?;
        } else if presence::check_presence_during(&term.owner, &earlier, create)? {
            term.checked_object = Some(name);
            self.pace.presence_checked = begun;
        } else {
            // The check that ran during the upload did not find one of the earlier log objects. Look for that object
            // again to get the error. If it is found this time, the shipper's next iteration repeats the upload.
            for object in earlier {
                self.check_log_object(object)?;
            }
            return Ok(false);
        }
        // After a slow upload, check again that the bucket has the previous log object, because the bucket may have
        // been replaced between the upload's retries.
        if checks_during_upload && clock::since(begun) > 2 * self.pace.upload + pace::PAUSE {
            self.check_log_object(sent_object)?;
        }
        let now = clock::now();
        self.pace.uploaded(now, now - begun);
        if let ShipperStage::Shipping(term) = &mut self.stage {
            term.pending.iter().for_each(|object| self.bundler.uploaded(&term.owner, object));
            term.arrived(now, name, position);
            if now - self.pace.lineage_checked > LINEAGE_CHECK_EVERY {
                term.owner.check_lineage()?;
                self.pace.lineage_checked = now;
            }
        }
        if position.floor > before.floor && !before.complete.is_none() {
            self.note.gap_below = position.floor;
            self.origin.report(Event::BackupGap { from: before.complete, to: position.floor });
        }
        self.since_manifest = if position.base > before.base { 0 } else { self.since_manifest + 1 };
        self.note.wants_checkpoint |=
            self.since_manifest % OBJECTS_PER_CHECKPOINT_MAX == OBJECTS_PER_CHECKPOINT_MAX - 1;
        self.confirm_uploads_if_due()?;
        Ok(true)
    }

    fn confirm_uploads_if_due(&mut self) -> BackupResult<()> {
        let is_due = |(_, since)| clock::since(since) >= FENCE_CHECK_EVERY || self.lease().is_some();
        if self.stage.term().and_then(|term| term.unconfirmed).is_some_and(is_due) {
            self.confirm_uploads()
        } else {
            Ok(())
        }
    }

    /// Makes sure that the uploaded log objects are part of the bucket's log, with a fence check if necessary (I74,
    /// F13), and tells the writer.
    fn confirm_uploads(&mut self) -> BackupResult<()> {
        let Some(term) = self.stage.term().filter(|term| term.unconfirmed.is_some()) else { return Ok(()) };
        let now = clock::now();
        let wall = wall_now();
        let checks_fence = term.owner.needs_fence_check(self.trusts_lease() && !self.pace.may_be_resumed(now, wall));
        if checks_fence {
            term.owner.check_fence()?;
            self.promotions.checked = clock::now();
        }
        let mut checked_object = term.checked_object;
        if !self.checks_during_upload() {
            self.check_log_object(checked_object)?;
            checked_object = term.sent_object;
        }
        let check = if term.pending.is_none() { term.check } else { 0 };
        if let ShipperStage::Shipping(term) = &mut self.stage {
            term.checked_object = checked_object;
            term.confirm(checks_fence);
        }
        self.acknowledge(check);
        self.pace.confirmed_at = (now, wall);
        self.pace.is_failing = false;
        self.note.error = self.maintenance.error();
        self.send_note();
        Ok(())
    }

    fn age(&self) -> u64 {
        self.age.0 + clock::since(self.age.1).as_secs()
    }

    /// Sends the backup's status to the writer.
    fn send_note(&mut self) {
        self.send_note_as(self.stage.position().is_some() || self.note.is_fenced);
    }

    /// Sends the backup's status to the writer. If `is_own`, the backup note is also written to the volume's files.
    fn send_note_as(&mut self, is_own: bool) {
        if let Some(position) = self.stage.position() {
            self.note.position = position.end;
            self.note.shipped = position.complete;
        }
        self.note.acknowledged = self.noted_acknowledged();
        self.note.written_us = micros_of(wall_now()).max(self.note.written_us + 1);
        if is_own {
            self.leave_other_bucket();
        }
        if let Err(e) = self.origin.deliver_note(&self.note, is_own)
            && !std::mem::replace(&mut self.has_reported_note_error, true)
        {
            // The backup note could not be written. The shipped log is still in the bucket, but the next writer may not
            // retain the unshipped log for the backup.
            self.note.error = Some(format!("the backup status cannot be written: {e}").into());
            drop(self.origin.deliver_note(&self.note, false));
            self.origin.report(Event::BackupFailed);
        }
        self.note.wants_checkpoint = false;
    }

    /// Records an error. Returns `Ok` if the shipper should retry, and otherwise the error.
    fn failed(&mut self, error: BackupError, order: ShipperOrder) -> BackupResult<()> {
        use RemoteError::{Fenced, Outbid, Vanished};
        match &error {
            BackupError::Remote(Outbid { term, .. }) if !matches!(self.stage, ShipperStage::Replaced { .. }) => {
                self.rivals.outbid(*term);
                self.stage.drop_term();
                return Ok(());
            }
            // The bucket's contents have disappeared, so keep rereading the bucket until its disk is back. The backup
            // note still records how far the log was shipped, so the volume retains the unshipped log.
            BackupError::Remote(Vanished { .. }) => self.stage = ShipperStage::Detached,
            // The bucket was replaced by an older copy of itself, which lacks some of the log that was shipped.
            BackupError::Remote(Fenced { shipped, .. }) if *shipped < self.note.shipped => {
                self.note.shipped = *shipped;
                self.stage.give_up();
            }
            _ => (),
        }
        let continues = pace::should_retry(&error, order, self.origin.is_awaited(), self.was_attached);
        self.note.is_fenced = matches!(error, BackupError::Remote(Fenced { .. }));
        self.note.is_paused &= continues;
        // The event `BackupFailed` is meant for problems with the bucket. Omit it if the error has another cause and is
        // returned to a waiting caller.
        let caller_gets_error = !continues && self.origin.is_awaited() && !matches!(error, BackupError::Remote(_));
        // Do not send `BackupFailed` if the volume was fenced, which is no failure of the bucket. The writer reports
        // the fencing, and a caller that waits for the shipper gets it as an error.
        if self.note.error.replace(error.to_string().into()) == self.maintenance.error()
            && !caller_gets_error
            && !self.note.is_fenced
        {
            self.origin.report(Event::BackupFailed);
        }
        if matches!(error, BackupError::Remote(Vanished { .. })) {
            self.send_note_as(true)
        } else {
            self.send_note()
        }
        if continues { Ok(()) } else { Err(error) }
    }
}
