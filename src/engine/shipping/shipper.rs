//! The loop of a backup: it waits for log, takes a term if it has none, and uploads when the RPO demands it. The pure
//! modules `stage`, `pace` and `rivals` decide, and the other files make the requests. The parent module describes the
//! steps.

mod chores;
mod fork_list;
mod free_space;
mod pace;
mod presence;
mod promotions;
mod rivals;
mod stage;
mod synchronous;
mod term;

pub use term::first_line;

use crate::base::backoff::Backoff;
use crate::base::clock;
use crate::base::lsn::Lsn;
use crate::base::time::{NEVER, micros_of, wall_now};
use crate::config::backup::Backup;
use crate::engine::checkpoint::freed::bytes_in;
use crate::engine::format::backup_note::BackupNote;
use crate::engine::remote::calls::{Calls, jittered};
use crate::engine::remote::objects::{CLOCK_STEPS, MARK, numbered};
use crate::engine::remote::piece::{LOG_MAX, PieceHeader, Position};
use crate::engine::shipping::cutter::{Cutter, Label};
use crate::engine::shipping::error::BackupError;
use crate::engine::shipping::forks::scheduler::Family;
use crate::engine::shipping::origin::{Order, Origin};
use crate::engine::shipping::{Outcome, drill, wall_seconds};
use crate::engine::snapshots::unshipped::next_stretch;
use crate::engine::writer::monitor::commit_mode::LinePlan;
use crate::error::RemoteError;
use crate::health::event::Event;
use pace::{Pace, ShipperStep};
use stage::ShipperStage;
use std::sync::Arc;
use std::time::{Duration, Instant};

const SECOND: Duration = Duration::from_secs(1);
/// The first and the longest pause after a failure.
const RETRY_DELAY_MIN: Duration = Duration::from_millis(100);
const RETRY_DELAY_MAX: Duration = Duration::from_secs(30);
/// After this many log objects without a manifest, the writer is asked for a checkpoint, because a restore must read
/// them all.
const PIECES_MAX: u64 = 256;
/// Log objects in quick succession share a fence check, and wait at most this long for it.
const FENCE_CHECK_EVERY: Duration = SECOND;
/// How often a busy owner checks that its lineage is still in the bucket.
const LINE_CHECK: Duration = Duration::from_secs(600);
/// How often an idle shipper checks whether the uploads of its forks require a new lineage.
const FORK_CHECK: Duration = Duration::from_millis(500);
/// The maximum number of passes to the log's end that a finishing backup makes in order to get a restorable state.
const LAST_PASSES: u32 = 8;

pub struct Shipper<'a> {
    origin: &'a dyn Origin,
    backup: Backup,
    calls: Calls,
    family: &'a Arc<Family>,
    forks: fork_list::KnownForks,
    note: BackupNote,
    stage: ShipperStage,
    pace: Pace,
    chores: chores::Chores,
    rivals: rivals::Rivals,
    promotions: promotions::PromotionWatch,
    cutter: Cutter,
    /// The backup's age in seconds, and the instant at which it had that age.
    age: (u64, Instant),
    since_manifest: u64,
    /// Whether this shipper has ever attached to the bucket successfully.
    was_attached: bool,
    /// Whether a failure to write the backup note has already been reported.
    cannot_tell: bool,
    /// When a search for space in the bucket last found nothing to delete.
    space_sought: Option<Instant>,
    plan: LinePlan,
}

impl<'a> Shipper<'a> {
    pub fn new(origin: &'a dyn Origin, backup: &Backup, note: BackupNote, family: &'a Arc<Family>) -> Shipper<'a> {
        let now = clock::now();
        Shipper {
            origin,
            backup: backup.clone(),
            calls: Calls(backup.bucket.clone()),
            family,
            forks: Default::default(),
            note,
            stage: ShipperStage::Detached,
            pace: Pace::new(now, wall_now()),
            chores: Default::default(),
            rivals: Default::default(),
            promotions: promotions::PromotionWatch::new(),
            cutter: Cutter::default(),
            age: (0, now),
            since_manifest: 0,
            was_attached: false,
            cannot_tell: false,
            space_sought: None,
            plan: LinePlan::default(),
        }
    }

    /// Ships until the origin orders an end. Returns the newest state in the bucket.
    pub fn run(mut self) -> Outcome<Lsn> {
        let mut backoff = Backoff::new(RETRY_DELAY_MIN, self.backup.rpo.min(RETRY_DELAY_MAX));
        loop {
            let order = self.origin.order();
            if order == Order::Quit {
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
                Err(e) => {
                    self.failed(e, order)?;
                    self.pace.is_failing = true;
                    let pause = backoff.advance().min(self.lease().map_or(NEVER, |lease| lease / 12));
                    let until = clock::now() + jittered(pause);
                    while clock::now() < until && self.origin.order() == order {
                        self.origin.rest(Lsn::MAX, order, until - clock::now().min(until));
                    }
                }
            }
        }
    }

    /// Performs the next step, or waits for one. Returns true if the shipper has finished.
    fn turn(&mut self, order: Order) -> Outcome<bool> {
        self.read_plan();
        self.count_if_due()?;
        let attached = match self.stage.position() {
            Some(position) => position,
            None => self.attach()?,
        };
        self.follow_plan()?;
        let end = self.stage.position().unwrap_or(attached).end;
        // If a caller waits for the shipper to finish, let `finish` collect the results of pruning and restore tests,
        // so that the caller gets their errors.
        if order != Order::Finish || !self.origin.is_awaited() {
            self.reap(false)?;
        }
        let now = clock::now();
        // Read the requested LSN before the durable one. A request above the durable LSN would cause an upload that
        // cannot satisfy it.
        let wanted = self.origin.wanted();
        let durable = self.origin.durable()?;
        if order == Order::Finish {
            self.finish(durable)?;
            return Ok(true);
        }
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
            ShipperStep::ShipFullPieces => self.ship(durable, false)?,
            ShipperStep::Wait(time) => {
                let next_check = self.watch_promotions()?;
                self.origin.rest(wanted, order, time.min(next_check));
            }
        }
        Ok(false)
    }

    fn finish(&mut self, durable: Lsn) -> Outcome<()> {
        self.ship_rest(durable)?;
        self.list_forks()?;
        if !self.origin.reader().geometry().is_fork {
            self.family.finish(|| self.origin.order() == Order::Quit);
            self.list_forks()?;
        }
        self.write_end_marker()?;
        self.reap(self.origin.is_awaited())?;
        if self.origin.is_awaited() { self.read_back() } else { Ok(()) }
    }

    /// Does the work of an idle shipper, and waits for new log. All log was confirmed at the time `begun`.
    fn idle(&mut self, begun: Instant, durable: Lsn) -> Outcome<()> {
        self.confirm()?;
        self.list_forks()?;
        // Log that arrives during a slow check must be dated from before the check.
        self.pace.unshipped_since = Some(begun);
        let next_check = self.watch_promotions()?;
        if self.origin.durable()? != durable {
            return Ok(());
        }
        match self.pace.until_end_marker(clock::now(), self.backup.rpo) {
            Some(Duration::ZERO) => self.write_end_marker()?,
            left => {
                let left = left.unwrap_or(if self.chores.is_idle() { NEVER } else { SECOND }).min(next_check);
                let has_forks = self.forks.listed.iter().any(|fork| fork.is_carried());
                self.origin.wait_for_log(durable, if has_forks { left.min(FORK_CHECK) } else { left })
            }
        }
        self.pace.unshipped_since = Some(clock::now());
        Ok(())
    }

    fn write_end_marker(&mut self) -> Outcome<()> {
        if self.pace.unmarked.is_some()
            && let Some(term) = self.stage.term()
            && let Some(position) = self.stage.position()
        {
            self.check_piece(term.sent_piece)?;
            term.owner.write_end_marker(position.end)?;
        }
        self.pace.unmarked = None;
        Ok(())
    }

    /// Ships until the bucket has a complete state at or above `durable`. That needs log beyond `durable` if a new
    /// lineage has a later goal, or if the writer frees log meanwhile.
    fn ship_rest(&mut self, mut durable: Lsn) -> Outcome<()> {
        let wanted = durable;
        for _ in 0..LAST_PASSES {
            self.ship(durable, true)?;
            let history = self.origin.reader().history();
            let lacks = |p: Position| p.whole < p.state || next_stretch(&history, p.end, wanted).is_some();
            if !self.stage.position().is_some_and(lacks) || self.origin.order() == Order::Quit {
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
    fn ship(&mut self, durable: Lsn, all: bool) -> Outcome<()> {
        let period = self.backup.drill.as_secs();
        let mut view =
            if all && self.chores.is_test_due(wall_seconds(), period) { Some(self.origin.view()) } else { None };
        let mut durable = view.as_ref().map_or(durable, |view| view.lsn().max(durable));
        let history = self.origin.reader().history();
        let mut has_shipped = false;
        while let Some(before) = self.stage.sent()
            && next_stretch(&history, before.end, durable).is_some()
        {
            if self.origin.order() == Order::Quit || !all && bytes_in(history.entries(), before.end, durable) < LOG_MAX
            {
                return Ok(());
            }
            if self.stage.term().is_none_or(|term| term.pending.is_none() && self.is_time_to_prune(&term.owner.line)) {
                self.take_term()?;
                // A new lineage cannot be restored until it reaches its goal, so that log must not wait for the RPO.
                if self.cutter.goal > durable {
                    durable = self.cutter.goal;
                    if let Some(view) = &mut view {
                        // Take a new view for the restore test, because the old view's state may not be restorable from
                        // the new lineage.
                        *view = self.origin.view();
                        durable = durable.max(view.lsn());
                    }
                }
            } else if self.ship_piece(&before, durable)? {
                has_shipped = true;
            } else {
                break;
            }
        }
        if all {
            self.count()?;
        }
        if let Some(view) = view
            && has_shipped
            && self.stage.position().is_some_and(|p| p.whole == p.state)
        {
            let calls = self.calls.clone();
            let options = self.origin.options().clone();
            self.chores.next_test = wall_seconds() + period.min(3600);
            self.chores.start(Some(view.lsn()), move || drill::against(&calls, &view, &options).map(drop));
        }
        Ok(())
    }

    /// Cuts the next log object and makes it the pending one, unless one is already pending.
    fn cut_piece(&mut self, before: &Position, durable: Lsn) -> Outcome<()> {
        let Some(term) = self.stage.term().filter(|term| term.pending.is_none()) else { return Ok(()) };
        let check = self.begin_check();
        // An unreadable audit file is ignored, because the failure to write it has already been reported.
        let audit = self.origin.options().audit.as_ref().and_then(|audit| audit.newest().ok()).unwrap_or_default();
        let label = Label { term: term.owner.line.term, uploaded: wall_seconds(), age: self.age(), audit };
        let piece = self.cutter.cut(self.origin.reader(), before, durable, self.piece_max(), &label)?;
        if let Some(piece) = &piece {
            let Position { end, whole, .. } = piece.header.position;
            let has_caught_up = || next_stretch(&self.origin.reader().history(), end, self.cutter.goal).is_none();
            assert!(whole == before.whole || has_caught_up(), "I80: a lineage would count before it has caught up");
            let is_refused = piece.has_plain_pages && !self.backup.allows_plain();
            // If the first upload is refused for its unencrypted pages, retain no log for the backup. The user must
            // re-encrypt the volume, which could not free the retained log.
            self.note.hold = if is_refused && before.whole.is_none() { 0 } else { self.backup.hold };
            if is_refused {
                return Err(RemoteError::Plain { bucket: self.calls.name() }.into());
            }
        }
        if let ShipperStage::Shipping(term) = &mut self.stage {
            term.check = check;
            term.pending = piece;
        }
        Ok(())
    }

    /// Uploads the pending or next log object. Returns false if there was nothing to ship, or the upload must be
    /// repeated.
    fn ship_piece(&mut self, before: &Position, durable: Lsn) -> Outcome<bool> {
        let checks_beside = self.checks_beside_upload();
        if !checks_beside {
            self.check_before_upload()?;
        }
        let begun = clock::now();
        self.cut_piece(before, durable)?;
        let ShipperStage::Shipping(term) = &mut self.stage else { return Ok(false) };
        let Some(piece) = &term.pending else { return Ok(false) };
        let PieceHeader { name, position, .. } = piece.header;
        if position.stamp + 1 < before.stamp {
            term.owner.create(&numbered(CLOCK_STEPS, before.end.0), MARK)?;
        }
        let sent_piece = term.sent_piece;
        let earlier =
            if checks_beside { self.pace.pieces_to_check(begun, [term.checked_piece, sent_piece]) } else { Vec::new() };
        let create = || term.owner.create(&name.to_string(), &piece.bytes);
        if earlier.is_empty() {
            create()?;
        } else if presence::are_there_during(&term.owner, &earlier, create)? {
            term.checked_piece = Some(name);
            self.pace.presence_checked = begun;
        } else {
            // An earlier log object was not found. Check again to get the error. If this check passes, the next
            // iteration uploads the new log object again.
            for piece in earlier {
                self.check_piece(piece)?;
            }
            return Ok(false);
        }
        // The upload was slow, so the bucket may have been replaced between its retries.
        if checks_beside && clock::since(begun) > 2 * self.pace.upload + pace::PAUSE {
            self.check_piece(sent_piece)?;
        }
        let now = clock::now();
        self.pace.uploaded(now, now - begun);
        if let ShipperStage::Shipping(term) = &mut self.stage {
            term.arrived(now, name, position);
            if now - self.pace.line_checked > LINE_CHECK {
                term.owner.check_line()?;
                self.pace.line_checked = now;
            }
        }
        if position.floor > before.floor && !before.whole.is_none() {
            self.note.gap_below = position.floor;
            self.origin.report(Event::BackupGap { from: before.whole, to: position.floor });
        }
        self.since_manifest = if position.base > before.base { 0 } else { self.since_manifest + 1 };
        self.note.wants_checkpoint |= self.since_manifest % PIECES_MAX == PIECES_MAX - 1;
        self.count_if_due()?;
        Ok(true)
    }

    fn count_if_due(&mut self) -> Outcome<()> {
        let is_due = |(_, since)| clock::since(since) >= FENCE_CHECK_EVERY || self.lease().is_some();
        if self.stage.term().and_then(|term| term.unconfirmed).is_some_and(is_due) { self.count() } else { Ok(()) }
    }

    /// Confirms the log objects that have been uploaded (I74, F13), and tells the writer.
    fn count(&mut self) -> Outcome<()> {
        let Some(term) = self.stage.term().filter(|term| term.unconfirmed.is_some()) else { return Ok(()) };
        let now = clock::now();
        let wall = wall_now();
        let checks_fence = term.owner.needs_fence_check(self.trusts_lease() && !self.pace.may_be_resumed(now, wall));
        if checks_fence {
            term.owner.check_fence()?;
            self.promotions.checked = clock::now();
        }
        let mut checked_piece = term.checked_piece;
        if !self.checks_beside_upload() {
            self.check_piece(checked_piece)?;
            checked_piece = term.sent_piece;
        }
        let check = if term.pending.is_none() { term.check } else { 0 };
        if let ShipperStage::Shipping(term) = &mut self.stage {
            term.checked_piece = checked_piece;
            term.confirm(checks_fence);
        }
        self.acknowledge(check);
        self.pace.confirmed_at = (now, wall);
        self.pace.is_failing = false;
        self.note.trouble = self.chores.error();
        self.tell();
        Ok(())
    }

    fn age(&self) -> u64 {
        self.age.0 + clock::since(self.age.1).as_secs()
    }

    /// Sends the backup's status to the writer.
    fn tell(&mut self) {
        self.tell_as(self.stage.position().is_some() || self.note.is_fenced);
    }

    /// Sends the backup's status to the writer. If `is_own`, the backup note is also written to the volume's files.
    fn tell_as(&mut self, is_own: bool) {
        if let Some(position) = self.stage.position() {
            self.note.position = position.end;
            self.note.shipped = position.whole;
        }
        self.note.acknowledged = self.noted_acknowledged();
        self.note.told_us = micros_of(wall_now()).max(self.note.told_us + 1);
        if let Err(e) = self.origin.tell(&self.note, is_own)
            && !std::mem::replace(&mut self.cannot_tell, true)
        {
            // The shipped log is still in the bucket, but the next writer may not retain the unshipped log for the
            // backup.
            self.note.trouble = Some(format!("the backup status cannot be written: {e}"));
            drop(self.origin.tell(&self.note, false));
            self.origin.report(Event::BackupFailed);
        }
        self.note.wants_checkpoint = false;
    }

    /// Records an error. Returns `Ok` if the shipper should retry, and otherwise the error.
    fn failed(&mut self, error: BackupError, order: Order) -> Outcome<()> {
        use RemoteError::{Fenced, Outbid, Vanished};
        match &error {
            BackupError::Remote(Outbid { term, .. }) if !matches!(self.stage, ShipperStage::Replaced { .. }) => {
                self.rivals.outbid(*term);
                self.stage.drop_term();
                return Ok(());
            }
            // Keep rereading the bucket until its disk is back. The note keeps its position, so unshipped log is
            // retained.
            BackupError::Remote(Vanished { .. }) => self.stage = ShipperStage::Detached,
            // The bucket is an older copy, which has less log than was shipped.
            BackupError::Remote(Fenced { shipped, .. }) if *shipped < self.note.shipped => {
                self.note.shipped = *shipped;
                self.stage.give_up();
            }
            _ => (),
        }
        let goes_on = pace::tries_again(&error, order, self.origin.is_awaited(), self.was_attached);
        self.note.is_fenced = matches!(error, BackupError::Remote(Fenced { .. }));
        self.note.is_paused &= goes_on;
        // `BackupFailed` is an event about the bucket. It is omitted if a waiting caller gets an error with another
        // cause.
        let is_told = !goes_on && self.origin.is_awaited() && !matches!(error, BackupError::Remote(_));
        // Being fenced is not a bucket failure. The writer reports it, and a caller gets it as the error.
        if self.note.trouble.replace(error.to_string()) == self.chores.error() && !is_told && !self.note.is_fenced {
            self.origin.report(Event::BackupFailed);
        }
        if matches!(error, BackupError::Remote(Vanished { .. })) {
            self.tell_as(true)
        } else {
            self.tell()
        }
        if goes_on { Ok(()) } else { Err(error) }
    }
}
