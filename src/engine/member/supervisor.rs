//! Changes a member's role: connects to the writer, follows the files if that fails, and opens the volume when the
//! writer is dead or silent. Claims decide which failover candidate wins (I8). Tiers and locks only reduce contention.

use crate::base::backoff::Backoff;
use crate::base::bugs::seeded_bug;
use crate::base::clock;
use crate::base::lsn::{Lsn, format};
use crate::base::time::{NEVER, time_of};
use crate::config::options::{Options, TIER_MAX};
use crate::engine::control::connection::{next_message, send_message};
use crate::engine::control::member_message::MemberMessage;
use crate::engine::disk::short_timeout::with_short_timeout;
use crate::engine::member::directories::{Directories, FoundWriter};
use crate::engine::member::link::WriterLink;
use crate::engine::member::silence::Silence;
use crate::engine::member::view_hold::ViewHold;
use crate::engine::member::{MemberRole, Membership};
use crate::engine::writer::lifecycle::locking::OpenMode;
use crate::engine::writer::lifecycle::open::OpenVolume;
use crate::error::{FollowError, OpenError};
use crate::health::condition_list::ConditionList;
use std::io::{self, ErrorKind};
use std::os::fd::AsFd;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

const MILLISECOND: Duration = Duration::from_millis(1);
const SECOND: Duration = Duration::from_secs(1);
const MINUTE: Duration = Duration::from_secs(60);
/// The delay per tier: each tier of failover candidates waits this much longer than the tier before it, and then takes
/// over.
const TIER_WAIT: Duration = Duration::from_millis(20);
/// The longest pause between two reads of the slots' files by a member.
const POLL_MAX: Duration = Duration::from_millis(100);
/// After a writer ends, other members delay their disk reads for this long, so that the failover candidate opens
/// faster.
const CANDIDATE_HEAD_START: Duration = Duration::from_millis(250);
/// How long an opener may take to create its control socket. Once both this time and `silent_after` have passed, a
/// failover candidate tries to replace the opener. The timeout doubles with each try, until the candidate connects to a
/// writer.
const OPENER_TIMEOUT: Duration = Duration::from_secs(2);
/// The opener of a synchronous volume gets this much extra time, because it waits for the bucket.
const BUCKET_TIMEOUT: Duration = Duration::from_secs(10);

/// The time of the next attempt, with exponential backoff.
struct Retry {
    at: Duration,
    pauses: Backoff,
}

impl Retry {
    fn at(at: Duration) -> Retry {
        Retry { at, pauses: Backoff::new(TIER_WAIT, Duration::MAX) }
    }

    /// The backoff for polling the slots' files, which has shorter pauses.
    fn poll() -> Retry {
        Retry { at: Duration::ZERO, pauses: Backoff::new(MILLISECOND, POLL_MAX) }
    }

    fn later(&mut self, now: Duration, pause_max: Duration) {
        self.pauses.set_limit(pause_max);
        self.at = now + self.pauses.advance();
    }
}

pub(super) struct Supervisor {
    directories: Directories,
    silence: Silence,
    /// The VDL when the member was last due to ping the writer. A higher VDL shows that the writer has made progress
    /// since.
    vdl: Lsn,
    /// The writers up to this epoch are ignored, because they are dead or timed out. They may still hold their locks.
    gone: u64,
    /// The highest claim and the writer's epoch, as of the member's last check of the directories. `refreshed` holds
    /// the same two values as of the member's last read of the superblocks.
    found: (u64, Option<u64>),
    refreshed: Option<(u64, Option<u64>)>,
    /// The last time that the highest claim or the writer's epoch (`found`) changed, or the writer showed a sign of
    /// life.
    found_at: Duration,
    /// The LSN that the member had reached when it last failed to get the writer's shared log tail.
    seen: Lsn,
    /// True once a writer of this volume was seen to have a control socket. From then on, a writer without a socket is
    /// assumed to be still opening the volume.
    has_seen_control_socket: bool,
    /// The volume handle from when this member was the writer. The handle is kept until the member has read the log up
    /// to its own last commit.
    unreached: Option<Arc<OpenVolume>>,
    opener_timeout: Duration,
    check: Retry,
    poll: Retry,
    refresh: Retry,
    /// The next attempt to become the writer, while this failover candidate wants to.
    attempt: Option<Retry>,
}

/// The member's thread.
pub(super) fn run(m: &Arc<Membership>) {
    m.thread.get_or_init(|| std::thread::current().id());
    m.or_give_up(|| supervise(m));
}

fn supervise(m: &Arc<Membership>) {
    let mut conditions = ConditionList::default();
    let mut hold = ViewHold::default();
    loop {
        let mut supervisor = m.supervisor.lock();
        if m.check_open().is_err() {
            supervisor.unreached = None;
            return m.set_role(MemberRole::Vacant(clock::now()));
        }
        let next = supervisor.step(m).min(hold.update(m));
        let events = supervisor.directories.events.clone();
        drop(supervisor);
        for event in conditions.update(m.conditions()) {
            m.options.deliver_among(event, &conditions.now());
        }
        let link = if let MemberRole::Linked(link) = m.role() { Some(link) } else { None };
        let watched =
            events.iter().filter_map(|events| events.descriptor()).chain(link.iter().map(|link| link.socket.as_fd()));
        m.alarm.sleep(watched, Some(next.saturating_sub(m.now())));
    }
}

impl Supervisor {
    pub fn new(options: &Options) -> Supervisor {
        Supervisor {
            directories: Directories::new(),
            silence: Silence::new(options.silent_after),
            vdl: Lsn::NONE,
            gone: 0,
            found: (0, None),
            refreshed: None,
            found_at: Duration::ZERO,
            seen: Lsn::NONE,
            has_seen_control_socket: false,
            unreached: None,
            opener_timeout: OPENER_TIMEOUT,
            check: Retry::at(Duration::ZERO),
            poll: Retry::poll(),
            refresh: Retry::at(Duration::ZERO),
            attempt: None,
        }
    }

    /// Runs one step of the member's thread for its current role. Returns the time at which the next step is due.
    pub fn step(&mut self, m: &Arc<Membership>) -> Duration {
        if self.directories.have_changed() {
            // Wait briefly before checking the directories, because an opener creates many files in a row.
            self.check = Retry::at(self.check.at.min(m.now() + 5 * MILLISECOND));
        }
        let next = match m.role() {
            MemberRole::Writer(volume) => return self.as_writer(m, &volume),
            MemberRole::Linked(link) => self.with_link(m, &link),
            MemberRole::Files(..) | MemberRole::Vacant(_) => self.without_link(m),
        };
        let is_stuck = m.stuck().is_some();
        if is_stuck {
            m.announce(Lsn::MAX);
        } else if self.attempt.as_ref().is_some_and(|attempt| attempt.at <= m.now()) {
            let overrules = if let MemberRole::Linked(link) = m.role() { link.epoch } else { self.gone };
            if self.promote(m, overrules, None).is_err() {
                self.attempt.get_or_insert(Retry::at(Duration::ZERO)).later(m.now() + jitter(), 5 * SECOND);
            }
            return Duration::ZERO;
        }
        let attempt = match &self.attempt {
            Some(attempt) if !is_stuck => attempt.at,
            _ => NEVER,
        };
        next.min(self.refresh_if_needed(m)).min(self.check.at).min(attempt)
    }

    /// The pause between two checks of the directories while nothing changes.
    fn idle_interval(&self) -> Duration {
        if self.directories.events.is_some() { MINUTE } else { SECOND }
    }

    fn as_writer(&mut self, m: &Membership, volume: &Arc<OpenVolume>) -> Duration {
        let w = &volume.writer;
        m.follower.reads.pages.move_cache(&w.reads.pages);
        if !w.tickets.is_over() {
            if self.check.at <= m.now() {
                let is_claimed = self.directories.check(m).0 > w.epoch;
                self.check.at = m.now() + if is_claimed { POLL_MAX } else { self.idle_interval() };
                if is_claimed {
                    w.replication.check_fence();
                }
            }
            return self.check.at;
        }
        volume.retire();
        m.follower.reads.inherit_structure(&w.reads);
        if m.note(m.follow_own(volume)) {
            m.end_failure();
        } else if m.stuck().is_some() {
            self.unreached = Some(volume.clone());
        } else {
            return m.now() + POLL_MAX;
        }
        self.gone = w.epoch;
        self.lose_writer(m);
        // This member has just stopped being the writer, so it lets all other failover candidates try to take over
        // first.
        self.attempt = m.options.tier.map(|_| attempt_of(m, TIER_MAX + 1));
        Duration::ZERO
    }

    fn with_link(&mut self, m: &Membership, link: &WriterLink) -> Duration {
        let is_connected = self.listen(m, link).is_ok();
        if !matches!(m.role(), MemberRole::Linked(_)) {
            return Duration::ZERO;
        }
        let mut is_claimed = false;
        if self.check.at <= m.now() && !link.is_writer_gone() {
            is_claimed = self.directories.check(m).0 > link.epoch;
            self.check.at = m.now() + self.idle_interval();
        }
        // A member that was stuck and has recovered also drops its connection, so that it reconnects and gets the
        // shared log tail.
        if link.is_writer_gone() || is_claimed || !is_connected || !link.is_attached() && !m.is_failing() {
            if link.is_writer_gone() {
                self.gone = link.epoch;
            }
            self.lose_writer(m);
            return Duration::ZERO;
        }
        let vdl = link.board.vdl();
        let bad = m.follower.reads.pages.reader.source.take_bad_copies();
        if let Some(lsn) = bad.into_iter().find(|lsn| is_on_all_slots(*lsn, vdl))
            && self.poll.at <= m.now()
        {
            send_message(&link.socket, &MemberMessage::BadCopy(lsn));
            self.poll.at = m.now() + 10 * MILLISECOND;
        }
        if m.options.tier.is_none() {
            return NEVER;
        }
        if self.silence.next_turn <= m.now() {
            let has_moved = std::mem::replace(&mut self.vdl, vdl) != vdl;
            self.silence.turn(m.now(), has_moved);
            if !has_moved {
                send_message(&link.socket, &MemberMessage::Ping);
            }
        }
        self.want_volume(m, self.silence.is_silent());
        self.silence.next_turn
    }

    /// Handles the messages that the writer has sent. Fails if the connection is broken.
    fn listen(&mut self, m: &Membership, link: &WriterLink) -> io::Result<()> {
        while let Some(message) = next_message(&link.socket)? {
            self.silence.heard();
            match message {
                MemberMessage::Ping => {
                    m.catch_up();
                    send_message(&link.socket, &MemberMessage::Pong);
                }
                MemberMessage::Take(_) if m.stuck().is_some() => {
                    send_message(&link.socket, &MemberMessage::Failed(m.health().trouble.unwrap_or_default()));
                }
                MemberMessage::Take(until) => match self.promote(m, link.epoch, Some(time_of(until))) {
                    Ok(volume) => send_message(&link.socket, &MemberMessage::Took(volume.writer.epoch)),
                    Err(e) => send_message(&link.socket, &MemberMessage::Failed(e.to_string())),
                },
                _ => (),
            }
        }
        Ok(())
    }

    /// Records that the volume has no writer, because the writer has ended or cannot be reached.
    fn lose_writer(&mut self, m: &Membership) {
        m.catch_up();
        m.set_role(MemberRole::Vacant(clock::now()));
        self.silence.replaced(m.now());
        self.check = Retry::at(Duration::ZERO);
        self.attempt = None;
        self.found_at = m.now();
        self.refresh = Retry::at(m.now() + CANDIDATE_HEAD_START);
    }

    /// Schedules an attempt to become the writer if `wants` is set, and otherwise cancels the attempt.
    fn want_volume(&mut self, m: &Membership, wants: bool) {
        match m.options.tier {
            Some(tier) if wants => {
                self.attempt.get_or_insert_with(|| attempt_of(m, tier));
            }
            _ => self.attempt = None,
        }
    }

    fn without_link(&mut self, m: &Arc<Membership>) -> Duration {
        if self.check.at <= m.now() {
            self.find_writer(m);
        }
        match m.role() {
            MemberRole::Linked(_) => return Duration::ZERO,
            MemberRole::Files(epoch, _) if epoch == m.follower.history().last().epoch && !m.is_failing() => (),
            _ => return NEVER,
        }
        if self.poll.at <= m.now() {
            let before = m.follower.seen();
            m.note(m.follower.read_files());
            m.follower.limit_views(m.now());
            if m.follower.seen() > before {
                self.poll = Retry::poll();
                m.announce(m.follower.seen());
            }
            self.poll.later(m.now(), POLL_MAX);
        }
        self.poll.at
    }

    fn find_writer(&mut self, m: &Arc<Membership>) {
        let (claim, writer) = self.directories.check(m);
        // Never treat the process that runs a standby as dead. No failover replaces that process, and its epochs may be
        // lower than the epochs of a former primary.
        if m.follower.is_of_standby() {
            self.gone = 0;
        }
        let writer = writer.filter(|writer| writer.epoch > self.gone);
        let found = (claim, writer.as_ref().map(|writer| writer.epoch));
        if std::mem::replace(&mut self.found, found) != found {
            self.found_at = m.now();
        }
        self.check.later(m.now(), if writer.is_some() { SECOND } else { self.idle_interval() });
        self.want_volume(m, writer.is_none());
        let Some(writer) = writer else {
            if let MemberRole::Files(..) = m.role() {
                m.set_role(MemberRole::Vacant(clock::now()));
            }
            return;
        };
        let Err(e) = self.link(m, &writer, claim) else { return };
        self.without_board(m, writer.epoch, claim, &e);
        if !matches!(m.role(), MemberRole::Files(epoch, address) if epoch == writer.epoch && address == writer.address)
        {
            m.set_role(MemberRole::Files(writer.epoch, writer.address));
        }
        // Log that was freed or damaged before this member read it looks like the end of the log. Detect that case from
        // the newest manifest.
        if self.check.pauses.last() == SECOND {
            let (manifest, freed) = m.follower.reads.pages.reader.newest_manifest();
            let freed_to = freed.ranges().last().map_or(Lsn::NONE, |range| range.to);
            if freed_to > m.follower.seen() || manifest > m.follower.seen() && self.seen == m.follower.seen() {
                self.refreshed = None;
            }
        }
        self.seen = m.follower.seen();
    }

    /// Handles a writer that provides no shared log tail, because it hangs or is still opening. After a timeout, a
    /// failover candidate treats that writer as gone.
    fn without_board(&mut self, m: &Membership, epoch: u64, claim: u64, error: &io::Error) {
        let last = m.follower.history().last();
        let seen = m.follower.seen();
        let is_unresponsive = error.kind() == ErrorKind::WouldBlock;
        self.has_seen_control_socket |= is_unresponsive;
        let has_no_socket = matches!(error.kind(), ErrorKind::NotFound | ErrorKind::ConnectionRefused);
        // A control socket that is busy with a long request does not answer either, so progress in the log also shows
        // that the writer is alive.
        if !has_no_socket && (!is_unresponsive || seen != self.seen) {
            self.found_at = m.now();
        }
        // Decide whether a writer without a control socket has finished opening the volume. Normally it has finished
        // once it has written log. But if no writer has had a socket yet, sockets may not work here. Then it is enough
        // that the writer has recorded its epoch history.
        let has_opened = has_no_socket && last.epoch == claim && (seen > last.begin || !self.has_seen_control_socket);
        let is_overdue = |timeout| m.now() > self.found_at + timeout;
        let mut status = m.status.lock();
        status.expects_board = is_unresponsive || has_no_socket && !(has_opened && is_overdue(OPENER_TIMEOUT));
        status.error = Some(if is_unresponsive {
            "the writer is not sharing its log tail: it is not responding".into()
        } else {
            format!("the writer is not sharing its log tail: {error}")
        });
        drop(status);
        m.progress.moved();
        let for_bucket = if m.follower.is_synchronous() { BUCKET_TIMEOUT } else { Duration::ZERO };
        let may_overrule = !has_opened && m.options.tier.is_some() && !m.follower.is_of_standby();
        if may_overrule && is_overdue(self.opener_timeout.max(m.options.silent_after) + for_bucket) {
            self.gone = epoch;
            self.opener_timeout = (self.opener_timeout * 2).min(MINUTE);
            self.check = Retry::at(Duration::ZERO);
        }
    }

    fn link(&mut self, m: &Arc<Membership>, writer: &FoundWriter, claim: u64) -> io::Result<()> {
        if writer.epoch < claim {
            return Err(io::Error::new(ErrorKind::NotFound, "another process has claimed the volume"));
        }
        if !writer.has_control_socket || !m.options.door {
            return Err(io::Error::other("its control socket is off (`Options::door`), or it runs another release"));
        }
        let (link, history) = WriterLink::connect(m, writer)?;
        let attach = || m.follower.attach(history.clone(), Some(link.board.clone()));
        // A member that cannot follow the log does not use the shared log tail. It keeps its connection anyway, so that
        // the writer knows that the member is stuck.
        if m.stuck().is_none() {
            let attached = match attach() {
                Ok(false) => m.refresh().and_then(|()| attach()),
                other => other,
            };
            match attached {
                Ok(true) => link.set_attached(),
                failed => _ = m.note(failed.map(drop)),
            }
        }
        if !link.is_attached() && m.stuck().is_none() {
            link.end();
            return Err(io::Error::other("its history does not match the copies on disk"));
        }
        if let Err(e) = link.start(m) {
            link.end();
            return Err(e);
        }
        self.opener_timeout = OPENER_TIMEOUT;
        self.refresh = Retry::at(Duration::ZERO);
        self.has_seen_control_socket = true;
        self.silence.heard();
        settle(m, MemberRole::Linked(link));
        Ok(())
    }

    /// Reads the superblocks if the member fails to follow the log, or may have missed the end of an epoch.
    fn refresh_if_needed(&mut self, m: &Membership) -> Duration {
        let is_needed = match m.role() {
            MemberRole::Writer(_) => return NEVER,
            MemberRole::Linked(_) => false,
            _ if m.is_unread_after_kill() => true,
            _ => self.refreshed != Some(self.found) || self.found.1 > Some(m.follower.history().last().epoch),
        };
        if !is_needed && !m.is_failing() || m.check_not_diverged().is_err() {
            self.refresh.pauses.reset();
            return NEVER;
        }
        if self.refresh.at <= m.now() {
            let was_stuck = m.stuck().is_some();
            let was_standby = m.follower.is_of_standby();
            let killed = m.killed_epoch();
            if m.note(self.follow_again(m)) {
                self.refreshed = Some(self.found);
                m.status.lock().read_after_kill = killed;
                m.end_failure();
            }
            if m.follower.is_of_standby() != was_standby {
                self.check = Retry::at(Duration::ZERO);
            }
            let is_stuck = m.stuck().is_some();
            m.announce(if is_stuck { Lsn::MAX } else { m.follower.seen() });
            self.refresh.later(m.now(), 2 * SECOND);
            if was_stuck && !is_stuck {
                return Duration::ZERO;
            }
        }
        self.refresh.at
    }

    /// Reads the superblocks, and then all the log that is known to be there.
    fn follow_again(&mut self, m: &Membership) -> Result<(), FollowError> {
        if let Some(volume) = &self.unreached {
            m.follow_own(volume)?;
        }
        self.unreached = None;
        m.refresh()?;
        match (m.role(), m.follower.board_vdl()) {
            (_, Some(vdl)) => m.follower.reach(vdl, NEVER),
            (MemberRole::Files(epoch, _), _) if epoch == m.follower.history().last().epoch => m.follower.read_files(),
            _ => Ok(()),
        }
    }

    /// Opens the volume for writing. If a shared log tail proves the VDL (I71), the first try waits only briefly for
    /// slow disks.
    pub fn promote(
        &mut self,
        m: &Membership,
        overrules: u64,
        claim_by: Option<SystemTime>,
    ) -> Result<Arc<OpenVolume>, OpenError> {
        if let MemberRole::Writer(ended) = m.role() {
            ended.retire();
        }
        seeded_bug!(LockAwaited: overrules = 0);
        let mode = OpenMode { overrules, claim_by, heir: Some((&m.follower, &m.azs)), ..OpenMode::default() };
        let inherit = |opened: &OpenVolume| opened.writer.reads.inherit_structure(&m.follower.reads);
        let open = || (m.promotion.open)(&m.at, &m.options, mode).inspect(inherit).map(m.promotion.publish);
        seeded_bug!(ShortTimeoutOnce: return with_short_timeout(open));
        let first_attempt = if m.follower.board_vdl().is_some() { Some(with_short_timeout(open)) } else { None };
        let opened = match first_attempt {
            Some(result @ (Ok(_) | Err(OpenError::Locked { .. } | OpenError::Outbid { .. }))) => result,
            _ => open(),
        };
        if let Err(e) = &opened {
            m.status.lock().error = Some(format!("it cannot become the writer: {e}"));
        }
        self.write(m, opened?)
    }

    /// Makes the member the writer of a volume that this process has opened.
    pub fn write(&mut self, m: &Membership, volume: Arc<OpenVolume>) -> Result<Arc<OpenVolume>, OpenError> {
        // The member must never go back to a state older than one that it has shown.
        let attached = m.follower.attach(volume.writer.reads.pages.reader.history(), None).map(drop);
        let kind = attached.as_ref().err().map(FollowError::kind);
        m.note(attached);
        if let Some(kind) = kind {
            return Err(OpenError::of_kind(kind, "the log ends before a state that this member has already read"));
        }
        m.end_failure();
        self.unreached = None;
        self.has_seen_control_socket = true;
        let alarm = m.alarm.clone();
        volume.writer.members.on_end(move || alarm.ring());
        self.silence.replaced(m.now());
        self.attempt = None;
        settle(m, MemberRole::Writer(volume.clone()));
        Ok(volume)
    }
}

/// Whether every slot should have the record at `lsn` by now. A slot may lag by the size of the writer's log buffer.
pub(super) fn is_on_all_slots(lsn: Lsn, vdl: Lsn) -> bool {
    seeded_bug!(LagReported: return true);
    lsn + 2 * format::LAL < vdl
}

/// Sets the member's role, and clears its last error. In the new role, the member must have a shared log tail or need
/// none.
fn settle(m: &Membership, role: MemberRole) {
    let mut status = m.status.lock();
    status.expects_board = true;
    status.error = None;
    drop(status);
    m.set_role(role);
}

fn attempt_of(m: &Membership, tier: u8) -> Retry {
    Retry::at(m.now() + TIER_WAIT * tier.into())
}

/// A random delay of up to 10 ms, so that two failover candidates do not collide again.
fn jitter() -> Duration {
    Duration::from_micros(getrandom::u64().unwrap_or(0) % 10_000)
}
