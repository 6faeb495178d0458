//! The loop of a backup: it waits for log, ships it when the objective demands it, and takes a term when it has none.
//! Deleting and drills run beside it, so that they delay no piece.

mod fork_list;
mod free_space;
mod presence;
mod promotions;
mod synchronous;
mod term;

pub use term::first_line;

use crate::base::backoff::Backoff;
use crate::base::clock;
use crate::base::lsn::Lsn;
use crate::base::time::{NEVER, micros_of};
use crate::config::backup::Backup;
use crate::engine::checkpoint::freed::bytes_in;
use crate::engine::format::backup_note::BackupNote;
use crate::engine::remote::calls::{Calls, jittered};
use crate::engine::remote::objects::{CLOCK_STEPS, MARK, PieceName, numbered};
use crate::engine::remote::owner::Owner;
use crate::engine::remote::piece::{LOG_MAX, Position};
use crate::engine::shipping::cutter::{CutPiece, Cutter, Label};
use crate::engine::shipping::error::BackupError;
use crate::engine::shipping::forks::scheduler::Family;
use crate::engine::shipping::origin::{Order, Origin};
use crate::engine::shipping::{Outcome, drill, wall_seconds};
use crate::engine::slot::side::condition_files;
use crate::engine::snapshots::unshipped::next_stretch;
use crate::engine::writer::monitor::commit_mode::LinePlan;
use crate::error::RemoteError;
use crate::error::older_releases::NOT_DELETED;
use crate::health::condition::ConditionKind;
use crate::health::event::Event;
use crate::health::panics;
use std::sync::Arc;
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

const SECOND: Duration = Duration::from_secs(1);
/// The first and the longest pause after a failure.
const RETRY: (Duration, Duration) = (Duration::from_millis(100), Duration::from_secs(30));
/// After this many pieces without a manifest the writer is asked for a checkpoint. A restore reads them all.
const PIECES_MAX: u64 = 256;
/// Pieces that follow each other closely share a fence check, and wait this long for it at most.
const FENCE_CHECK_EVERY: Duration = SECOND;
/// A busy owner checks this often whether its line is still there.
const LINE_CHECK: Duration = Duration::from_secs(600);
/// An idle shipper checks this often whether the uploads of its forks have news for it.
const FORK_CHECK: Duration = Duration::from_millis(500);
/// A backup that is to end ships up to the log's end this often, to get a state that can be restored.
const LAST_PASSES: u32 = 8;

/// The name of the thread that deletes.
const DELETER: &str = "quorate-prune";

/// The result of a thread beside the shipper: for a drill, the state that it has read.
type Chore = (Option<Lsn>, Outcome<()>);

pub struct Shipper<'a> {
    origin: &'a dyn Origin,
    backup: Backup,
    calls: Calls,
    family: &'a Arc<Family>,
    forks: fork_list::KnownForks,
    note: BackupNote,
    /// The end of the bucket's log, once the bucket was read.
    position: Option<Position>,
    /// The end of the pieces behind `position`, which wait for a fence check, and the time when the first of them
    /// arrived.
    uncounted: Option<(Position, Instant)>,
    /// The newest piece of this term that has arrived, and the one that the next check for an older copy of the bucket reads.
    sent_piece: Option<PieceName>,
    counted_piece: Option<PieceName>,
    presence_checked: Instant,
    /// The result of `begin_check` before the first try to upload the newest piece.
    check: u64,
    owner: Option<Owner>,
    term: term::Rivals,
    promotions: promotions::PromotionWatch,
    cutter: Cutter,
    /// A piece whose upload has failed. It may have arrived, so no other one may take its name.
    pending: Option<CutPiece>,
    /// The backup's age at a moment of this process.
    age: (u64, Instant),
    /// The usual time of an upload.
    upload: Duration,
    /// The time of the last piece, until an end marker follows it.
    unmarked: Option<Instant>,
    line_checked: Instant,
    since_manifest: u64,
    /// No drill begins before this time, in seconds since 1970.
    next_drill: u64,
    chores: Vec<JoinHandle<Chore>>,
    /// The errors of the last deleting and of the last drill. An upload that succeeds does not end them.
    chore_troubles: [Option<String>; 2],
    /// This process has found the bucket in order once.
    was_attached: bool,
    /// The time of the last search for space that found none.
    space_sought: Option<Instant>,
    plan: LinePlan,
    pieces_in_term: u64,
    /// A turn has failed, and no fence check was clear since.
    is_failing: bool,
}

/// The age of the oldest commit at which an upload begins.
fn due_after(rpo: Duration, upload: Duration) -> Duration {
    rpo.saturating_sub((2 * upload).max(SECOND.min(rpo / 2))).max(rpo / 4)
}

impl<'a> Shipper<'a> {
    pub fn new(origin: &'a dyn Origin, backup: &Backup, note: BackupNote, family: &'a Arc<Family>) -> Shipper<'a> {
        Shipper {
            origin,
            backup: backup.clone(),
            calls: Calls(backup.bucket.clone()),
            family,
            forks: Default::default(),
            note,
            position: None,
            uncounted: None,
            sent_piece: None,
            counted_piece: None,
            presence_checked: clock::now(),
            check: 0,
            owner: None,
            term: term::Rivals::default(),
            promotions: promotions::PromotionWatch::new(),
            cutter: Cutter::default(),
            pending: None,
            age: (0, clock::now()),
            upload: Duration::ZERO,
            unmarked: None,
            line_checked: clock::now(),
            since_manifest: 0,
            next_drill: u64::MAX,
            chores: Vec::new(),
            chore_troubles: Default::default(),
            was_attached: false,
            space_sought: None,
            plan: LinePlan::default(),
            pieces_in_term: 0,
            is_failing: false,
        }
    }

    /// Ships until the origin says otherwise. Returns the newest state in the bucket.
    pub fn run(mut self) -> Outcome<Lsn> {
        let mut backoff = Backoff::new(RETRY.0, self.backup.rpo.min(RETRY.1));
        let mut since = None;
        loop {
            let order = self.origin.order();
            if order == Order::Quit {
                return Ok(self.note.shipped);
            }
            let turned = match self.turn(order, &mut since) {
                Err(BackupError::Remote(full)) if full.is_full() => {
                    self.free_space().and_then(|has_space| if has_space { Ok(false) } else { Err(full.into()) })
                }
                turned => turned,
            };
            match turned {
                Ok(true) => return Ok(self.note.shipped),
                Ok(false) => backoff.reset(),
                Err(e) => {
                    self.failed(e, order)?;
                    self.is_failing = true;
                    let pause = backoff.advance().min(self.lease().map_or(NEVER, |lease| lease / 12));
                    let until = clock::now() + jittered(pause);
                    while clock::now() < until && self.origin.order() == order {
                        self.origin.rest(Lsn::MAX, order, until - clock::now().min(until));
                    }
                }
            }
        }
    }

    /// Does the next thing, or waits for it. `since` is when log was first seen that is not shipped; none if that is
    /// not known. True if the shipper has finished.
    fn turn(&mut self, order: Order, since: &mut Option<Instant>) -> Outcome<bool> {
        self.read_plan();
        self.count_if_due()?;
        let attached = self.position.map_or_else(|| self.attach(), Ok)?;
        self.follow_plan()?;
        let end = self.position.unwrap_or(attached).end;
        // A caller who waits for the end hears of a failed chore, however early that has ended.
        if order != Order::Finish || !self.origin.is_awaited() {
            self.reap(false)?;
        }
        // The wish is read first. A wish for log above `durable` would cost an upload that does not fulfil it.
        let (now, wanted, durable) = (clock::now(), self.origin.wanted(), self.origin.durable()?);
        let sent = self.sent().map_or(end, |sent| sent.end);
        let bytes = bytes_in(self.origin.reader().history().entries(), sent, durable);
        let left =
            since.map_or(Duration::ZERO, |since| due_after(self.backup.rpo, self.upload).saturating_sub(now - since));
        if order == Order::Finish {
            self.ship_rest(durable)?;
            self.list_forks()?;
            if !self.origin.reader().geometry().is_fork {
                self.family.finish(|| self.origin.order() == Order::Quit);
                self.list_forks()?;
            }
            self.write_end_marker()?;
            self.reap(self.origin.is_awaited())?;
            if self.origin.is_awaited() {
                self.read_back()?;
            }
            return Ok(true);
        } else if bytes == 0 && self.uncounted.is_none() {
            self.confirm()?;
            self.list_forks()?;
            // Log that comes during a slow check is older than its end.
            *since = Some(now);
            let next_check = self.watch_promotions()?;
            if self.origin.durable()? == durable {
                self.idle(durable, next_check)?;
                *since = Some(clock::now());
            }
        } else if left.is_zero() || wanted > end || self.must_own().is_some() || self.do_forks_wait() {
            self.ship(durable, true)?;
            self.list_forks()?;
            *since = Some(now);
        } else if bytes >= LOG_MAX {
            self.ship(durable, false)?;
        } else {
            let next_check = self.watch_promotions()?;
            self.origin.rest(wanted, order, left.min(next_check).min(SECOND / 10));
        }
        Ok(false)
    }

    fn idle(&mut self, durable: Lsn, next_check: Duration) -> Outcome<()> {
        let quiet = self.backup.rpo.clamp(2 * SECOND, 10 * SECOND);
        match self.unmarked.map(|since| quiet.saturating_sub(clock::since(since))) {
            Some(Duration::ZERO) => self.write_end_marker()?,
            left => {
                let left = left.unwrap_or(if self.chores.is_empty() { NEVER } else { SECOND }).min(next_check);
                let has_forks = self.forks.listed.iter().any(|fork| fork.is_carried());
                self.origin.wait_for_log(durable, if has_forks { left.min(FORK_CHECK) } else { left })
            }
        }
        Ok(())
    }

    fn write_end_marker(&mut self) -> Outcome<()> {
        if let (Some(_), Some(owner), Some(position)) = (self.unmarked, &self.owner, self.position) {
            self.check_piece(self.sent_piece)?;
            owner.write_end_marker(position.end)?;
        }
        self.unmarked = None;
        Ok(())
    }

    /// Ships until the bucket has a state at or above `durable`. That takes more log than lies below `durable` if a new
    /// line has a later goal, or if the writer frees log meanwhile.
    fn ship_rest(&mut self, mut durable: Lsn) -> Outcome<()> {
        let wanted = durable;
        for _ in 0..LAST_PASSES {
            self.ship(durable, true)?;
            let history = self.origin.reader().history();
            let lacks = |p: Position| p.whole < p.state || next_stretch(&history, p.end, wanted).is_some();
            if !self.position.is_some_and(lacks) || self.origin.order() == Order::Quit {
                return Ok(());
            }
            durable = self.origin.durable()?;
        }
        let why =
            "the writer frees log faster than it is shipped; let the backup retain more log, or run it again".into();
        Err(RemoteError::Late { bucket: self.calls.name(), shipped: self.note.shipped, why }.into())
    }

    /// Ships the log below `durable`. Without `all` a rest that fills no piece waits for its time.
    fn ship(&mut self, durable: Lsn, all: bool) -> Outcome<()> {
        let mut view = (all && self.chores.is_empty() && self.is_time_to_drill()).then(|| self.origin.view());
        let mut durable = view.as_ref().map_or(durable, |view| view.lsn().max(durable));
        let (history, mut has_shipped) = (self.origin.reader().history(), false);
        while let Some(before) = self.sent().filter(|before| next_stretch(&history, before.end, durable).is_some()) {
            if self.origin.order() == Order::Quit || !all && bytes_in(history.entries(), before.end, durable) < LOG_MAX
            {
                return Ok(());
            }
            if self.owner.as_ref().is_none_or(|owner| self.pending.is_none() && self.is_time_to_prune(&owner.line)) {
                self.take_term()?;
                // A new line cannot be restored until it reaches its goal, so that log must not wait for the RPO.
                if self.cutter.goal > durable {
                    // The line may lack the earlier view's state.
                    view = view.map(|_| self.origin.view());
                    durable = view.iter().map(|view| view.lsn()).fold(self.cutter.goal, Lsn::max);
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
        if let Some(view) = view.filter(|_| has_shipped && self.position.is_some_and(|p| p.whole == p.state)) {
            let (calls, options) = (self.calls.clone(), self.origin.options().clone());
            self.next_drill = wall_seconds() + self.backup.drill.as_secs().min(3600);
            self.beside("quorate-drill", move || (Some(view.lsn()), drill::against(&calls, &view, &options).map(drop)));
        }
        Ok(())
    }

    fn is_time_to_drill(&self) -> bool {
        // A time that lies further ahead than the period comes from a wrong clock.
        let now = wall_seconds();
        !(now + 1..now + self.backup.drill.as_secs() + 24 * 3600).contains(&self.next_drill)
    }

    /// False if there was nothing to ship.
    fn ship_piece(&mut self, before: &Position, durable: Lsn) -> Outcome<bool> {
        let checks_beside = self.checks_beside_upload();
        if !checks_beside {
            self.check_before_upload()?;
        }
        if self.pending.is_none() {
            self.check = self.begin_check();
        }
        let earlier = if checks_beside { self.pieces_to_check() } else { Vec::new() };
        let (Some(owner), begun) = (&self.owner, clock::now()) else { return Ok(false) };
        // An audit file that cannot be read has been reported when it could not be written.
        let audit = self.origin.options().audit.as_ref().and_then(|audit| audit.newest().ok()).unwrap_or_default();
        let label = Label { term: owner.line.term, uploaded: wall_seconds(), age: self.age(), audit };
        let most = self.piece_max();
        let cut = || self.cutter.cut(self.origin.reader(), before, durable, most, &label);
        let Some(piece) = self.pending.take().map_or_else(cut, |piece| Ok(Some(piece)))? else { return Ok(false) };
        let is_refused = piece.has_plain_pages && !self.backup.allows_plain();
        // Only a reseal lets such a first upload go on, and a reseal cannot free log that is held.
        self.note.hold = if is_refused && before.whole.is_none() { 0 } else { self.backup.hold };
        if is_refused {
            return Err(RemoteError::Plain { bucket: self.calls.name() }.into());
        }
        let piece = self.pending.insert(piece);
        if piece.header.position.stamp + 1 < before.stamp {
            owner.create(&numbered(CLOCK_STEPS, before.end.0), MARK)?;
        }
        let create = || owner.create(&piece.header.name.to_string(), &piece.bytes);
        let name = piece.header.name;
        if earlier.is_empty() {
            create()?;
        } else if presence::are_there_during(owner, &earlier, create)? {
            self.counted_piece = Some(name);
            self.presence_checked = begun;
        } else {
            // This fails with the cause, or the next turn sends the piece again.
            return earlier.into_iter().try_for_each(|piece| self.check_piece(piece)).map(|()| false);
        }
        let position = piece.header.position;
        // The store may have been replaced while the upload was being repeated.
        if checks_beside && clock::since(begun) > 2 * self.upload + presence::PAUSE {
            self.check_piece(self.sent_piece)?;
        }
        self.pieces_in_term += 1;
        self.sent_piece = Some(name);
        let first_at = self.uncounted.map_or_else(clock::now, |(_, at)| at);
        (self.pending, self.uncounted, self.unmarked) = (None, Some((position, first_at)), Some(clock::now()));
        self.upload = clock::since(begun).max((self.upload * 7 + clock::since(begun)) / 8);
        if clock::since(self.line_checked) > LINE_CHECK {
            owner.check_line()?;
            self.line_checked = clock::now();
        }
        if position.floor > before.floor && !before.whole.is_none() {
            self.note.gap_below = position.floor;
            self.origin.report(Event::BackupGap { from: before.whole, to: position.floor });
        }
        self.since_manifest = if position.base > before.base { 0 } else { self.since_manifest + 1 };
        self.note.wants_checkpoint |= self.since_manifest % PIECES_MAX == PIECES_MAX - 1;
        self.count_if_due().map(|()| true)
    }

    /// The end of all pieces that have arrived, whether they count or not.
    fn sent(&self) -> Option<Position> {
        self.uncounted.map(|(position, _)| position).or(self.position)
    }

    fn count_if_due(&mut self) -> Outcome<()> {
        if self.uncounted.is_some_and(|(_, since)| clock::since(since) >= FENCE_CHECK_EVERY || self.lease().is_some()) {
            self.count()
        } else {
            Ok(())
        }
    }

    /// Confirms the pieces that have arrived, and tells the writer.
    fn count(&mut self) -> Outcome<()> {
        let (Some(owner), Some((position, _))) = (&self.owner, self.uncounted) else { return Ok(()) };
        if owner.needs_fence_check(self.trusts_lease()) {
            owner.check_fence()?;
            self.promotions.checked = clock::now();
        }
        if !self.checks_beside_upload() {
            self.check_piece(self.counted_piece)?;
            self.counted_piece = self.sent_piece;
        }
        (self.position, self.uncounted) = (Some(position), None);
        self.acknowledge(if self.pending.is_none() { self.check } else { 0 });
        self.is_failing = false;
        self.note.trouble = self.chore_trouble();
        self.tell();
        Ok(())
    }

    /// Forgets the term. The next one finds the pieces that did not count, or ships their log again.
    fn drop_term(&mut self) {
        (self.owner, self.pending, self.uncounted) = (None, None, None);
        (self.sent_piece, self.counted_piece) = (None, None);
        self.pieces_in_term = 0;
    }

    fn chore_trouble(&self) -> Option<String> {
        self.chore_troubles.iter().flatten().last().cloned()
    }

    fn age(&self) -> u64 {
        self.age.0 + clock::since(self.age.1).as_secs()
    }

    /// Tells the writer how things stand.
    fn tell(&mut self) {
        self.tell_as(self.position.is_some() || self.note.is_fenced);
    }

    /// With `is_own` the note goes to the volume's files.
    fn tell_as(&mut self, is_own: bool) {
        if let Some(position) = self.position {
            (self.note.position, self.note.shipped) = (position.end, position.whole);
        }
        self.note.acknowledged = self.noted_acknowledged();
        self.note.told_us = micros_of(crate::base::time::wall_now()).max(self.note.told_us + 1);
        if let Err(e) = self.origin.tell(&self.note, is_own)
            && !std::mem::replace(&mut self.term.cannot_tell, true)
        {
            // The log is in the bucket all the same, but the next writer may not keep the rest for it.
            self.note.trouble = Some(format!("the backup status cannot be written: {e}"));
            drop(self.origin.tell(&self.note, false));
            self.origin.report(Event::BackupFailed);
        }
        self.note.wants_checkpoint = false;
    }

    /// Decides whether the shipper goes on after an error.
    fn failed(&mut self, error: BackupError, order: Order) -> Outcome<()> {
        use RemoteError::{Fenced, Outbid, Plain, Unavailable, Vanished};
        let is_patient = !self.origin.is_awaited() || order == Order::GoOn && self.was_attached;
        let goes_on = match &error {
            BackupError::Remote(Outbid { term, .. }) if !self.term.has_lost => {
                self.term.outbid(*term);
                self.drop_term();
                return Ok(());
            }
            BackupError::Remote(Unavailable { .. }) | BackupError::Read(_) => is_patient,
            BackupError::Remote(Plain { .. }) => !self.origin.is_awaited() && order == Order::GoOn,
            BackupError::Remote(Vanished { .. }) => {
                // The bucket is read again until its disk is back. The note keeps its position, so the log is held.
                self.drop_term();
                self.position = None;
                order == Order::GoOn && (self.was_attached || !self.origin.is_awaited())
            }
            _ => false,
        };
        // An older copy of the bucket has less than was shipped.
        if let BackupError::Remote(Fenced { shipped, .. }) = &error
            && *shipped < self.note.shipped
        {
            (self.note.shipped, self.position) = (*shipped, None);
        }
        // The files are the winner's.
        self.position = self.position.filter(|_| !self.term.has_lost);
        (self.note.is_fenced, self.note.is_paused) =
            (matches!(error, BackupError::Remote(Fenced { .. })), self.note.is_paused && goes_on);
        // The event speaks of the bucket. A caller that gets another error learns the cause from that.
        let is_told = !goes_on && self.origin.is_awaited() && !matches!(error, BackupError::Remote(_));
        // A fence is not a bucket failure. The writer reports it, and a caller gets it as the error.
        if self.note.trouble.replace(error.to_string()) == self.chore_trouble() && !is_told && !self.note.is_fenced {
            self.origin.report(Event::BackupFailed);
        }
        if matches!(error, BackupError::Remote(Vanished { .. })) {
            self.tell_as(true)
        } else {
            self.tell()
        }
        if goes_on { Ok(()) } else { Err(error) }
    }

    fn beside(&mut self, name: &str, work: impl FnOnce() -> Chore + Send + 'static) {
        // Without a thread the work is left to the next time that it is due.
        self.chores.extend(panics::spawn(name, None, work));
    }

    /// Takes the results of the threads that have ended, or with `all` waits for every one.
    fn reap(&mut self, all: bool) -> Outcome<()> {
        let ended: Vec<_> = self.chores.extract_if(.., |chore| all || chore.is_finished()).collect();
        self.take_results(ended, all)
    }

    /// Waits for the threads that delete. False if there is none.
    fn wait_for_deleting(&mut self) -> Outcome<bool> {
        let ended: Vec<_> = self.chores.extract_if(.., |chore| chore.thread().name() == Some(DELETER)).collect();
        let has_waited = !ended.is_empty();
        self.take_results(ended, false).map(|()| has_waited)
    }

    /// Notes how a deleting has ended. A store that refuses it stops no upload.
    fn deleted(&mut self, refusal: Option<RemoteError>) {
        let before = std::mem::replace(&mut self.chore_troubles[0], refusal.map(|e| format!("{NOT_DELETED}{e}")));
        if self.note.trouble.is_none() || self.note.trouble == before {
            self.note.trouble = self.chore_trouble();
        }
        if before.is_none() && self.chore_troubles[0].is_some() {
            self.origin.report(Event::BackupNotDeleted);
        }
    }

    /// Waits for threads. With `fails` the error of one is returned.
    fn take_results(&mut self, ended: Vec<JoinHandle<Chore>>, fails: bool) -> Outcome<()> {
        // A panic is a condition already.
        for (drilled, result) in ended.into_iter().filter_map(|chore| chore.join().ok()) {
            if let (None, Err(BackupError::Remote(e @ RemoteError::Unavailable { .. }))) = (drilled, &result) {
                self.deleted(Some(e.clone()));
                self.tell();
                continue;
            } else if let Some(lsn) = drilled {
                let failure = result.as_ref().err().map(|e| format!("the drill failed: {e}"));
                // Where this fails the note cannot be written either, and `tell` reports that.
                drop(condition_files::set(self.origin.azs(), ConditionKind::DrillFailed, failure));
                self.origin.report(Event::BackupDrilled { lsn, passed: result.is_ok() });
            }
            self.chore_troubles[usize::from(drilled.is_some())] = result.as_ref().err().map(BackupError::to_string);
            match result {
                Ok(()) if drilled.is_some() => {
                    self.note.trouble = self.chore_trouble();
                    self.note.proved = wall_seconds();
                    self.next_drill = self.note.proved + self.backup.drill.as_secs();
                }
                Ok(()) => continue,
                Err(e) if fails => return Err(e),
                Err(e) => {
                    self.note.trouble = Some(e.to_string());
                    self.origin.report(Event::BackupFailed);
                }
            }
            self.tell();
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_upload_begins_early_enough_for_the_objective() {
        let ms = Duration::from_millis;
        for (rpo, upload, due) in
            [(1000, 10, 500), (1000, 300, 400), (1000, 900, 250), (10_000, 50, 9000), (60_000, 2000, 56_000)]
        {
            assert_eq!(due_after(ms(rpo), ms(upload)), ms(due));
        }
    }
}
