//! A member's connection to one writer: the socket, the shared log tail, and the threads that sleep on its futexes.

use crate::base::backoff::Backoff;
use crate::base::clock;
use crate::base::lsn::Lsn;
use crate::base::time::NEVER;
use crate::engine::cleaner::holds::HOLD_TIME;
use crate::engine::control::connection::{Packet, receive, send, send_message};
use crate::engine::control::control_socket;
use crate::engine::control::member_message::MemberMessage;
use crate::engine::disk::limits::{RESOURCE_TIMEOUT, start_thread};
use crate::engine::log::board::{BOARD_BYTES, Board};
use crate::engine::member::Membership;
use crate::engine::member::directories::FoundWriter;
use crate::engine::member::silence::DOUBLED_MAX;
use crate::engine::quorum::epochs::EpochHistory;
use crate::os::shared_memory::{SharedMemory, has_stopped, sleep_on, wake_all};
use std::io;
use std::os::fd::OwnedFd;
use std::sync::Arc;
use std::sync::atomic::Ordering::{Acquire, Relaxed, SeqCst};
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, fence};
use std::time::Duration;

/// The timeout for the writer's `Welcome` message.
const WELCOME_TIMEOUT: Duration = Duration::from_secs(1);
/// The pause between two batches in which a member applies the log. There is no pause while an async task waits for an
/// LSN.
const BATCH_PAUSE: Duration = Duration::from_millis(50);
/// The minimum time between two of the member's reports to the writer.
const REPORT_INTERVAL: Duration = Duration::from_millis(100);
/// How often a member that is stuck reports that to the writer.
const STUCK_REPORT_INTERVAL: Duration = Duration::from_millis(500);
/// How long a failover candidate pauses after failing to update its `SharedStructure`.
const STRUCTURE_RETRY_DELAY: Duration = Duration::from_secs(5);

/// How far a failover candidate has updated its `SharedStructure` (in-memory data derived from the pages), and the
/// earliest time of the next update.
#[derive(Default)]
struct FollowedStructure {
    seen: Lsn,
    next_at: Duration,
}

impl FollowedStructure {
    /// Updates the `SharedStructure` if that is due. Returns the time until a pending update is due.
    fn step(&mut self, m: &Membership, seen: Lsn) -> Duration {
        if self.seen == seen || m.is_failing() || m.structure_to_follow().is_none() {
            return NEVER;
        }
        let left = self.next_at.saturating_sub(m.now());
        if !left.is_zero() {
            return left;
        }
        let pause = if m.follow_structure() { BATCH_PAUSE } else { STRUCTURE_RETRY_DELAY };
        *self = FollowedStructure { seen, next_at: m.now() + pause };
        NEVER
    }
}

pub(super) struct WriterLink {
    pub epoch: u64,
    pub address: String,
    pub socket: OwnedFd,
    pub board: Arc<Board>,
    /// True if the member follows the log through this connection's shared log tail. Otherwise the connection serves
    /// only to tell the writer that the member is stuck.
    is_attached: AtomicBool,
    has_ended: AtomicBool,
    /// The number of this process's threads that sleep on the shared log tail's futexes, or are about to.
    sleepers: AtomicUsize,
}

impl WriterLink {
    pub fn connect(m: &Membership, writer: &FoundWriter) -> io::Result<(Arc<WriterLink>, EpochHistory)> {
        let mut connected = Err(io::ErrorKind::NotFound.into());
        for az in &writer.azs {
            connected = control_socket::connect(az, writer.epoch, WELCOME_TIMEOUT);
            if connected.is_ok() {
                break;
            }
        }
        let socket = connected?;
        let volume = m.follower.reads.pages.reader.volume();
        let address = m.options.address.clone();
        send(&socket, &Packet::Member(MemberMessage::Hello { volume, tier: m.options.tier, address }), None)?;
        let (epochs, memory) = match receive(&socket, true)? {
            (Packet::Member(MemberMessage::Welcome(epochs)), Some(memory)) => (epochs, memory),
            (Packet::Answer(Err(refusal)), _) => return Err(io::Error::other(refusal.message)),
            _ => return Err(io::ErrorKind::InvalidData.into()),
        };
        let history = EpochHistory::from_entries(epochs).map_err(|_| io::ErrorKind::InvalidData)?;
        let board = Arc::new(Board::over(SharedMemory::open(&memory, BOARD_BYTES)?));
        let epoch = history.last().epoch;
        let address = writer.address.clone();
        let link = WriterLink {
            epoch,
            address,
            socket,
            board,
            is_attached: false.into(),
            has_ended: false.into(),
            sleepers: 0.into(),
        };
        if m.options.tier.is_some() {
            let timeout_us = m.options.silent_after.max(DOUBLED_MAX).as_micros();
            send_message(&link.socket, &MemberMessage::Stays(timeout_us.try_into().unwrap_or(u64::MAX)));
        }
        Ok((Arc::new(link), history))
    }

    pub fn is_attached(&self) -> bool {
        self.is_attached.load(SeqCst)
    }

    pub fn set_attached(&self) {
        self.is_attached.store(true, SeqCst);
    }

    /// Starts the threads that follow the log and detect the writer's exit. They run until [`WriterLink::end`].
    pub fn start(self: &Arc<Self>, m: &Arc<Membership>) -> io::Result<()> {
        let link = self.clone();
        let member = m.clone();
        start_thread("quorate-follow", 512 << 10, RESOURCE_TIMEOUT, move || {
            member.or_give_up(|| link.follow(&member))
        })?;
        let link = self.clone();
        let alarm = m.alarm.clone();
        start_thread("quorate-heart", 64 << 10, RESOURCE_TIMEOUT, move || {
            let liveness_futex = link.board.liveness_futex();
            loop {
                let seen = liveness_futex.load(Relaxed);
                if has_stopped(seen) || link.has_ended.load(SeqCst) {
                    break;
                }
                link.sleep_on(liveness_futex, seen, NEVER);
            }
            alarm.ring();
            // When the writer dies, the kernel wakes only one of the threads that sleep on this futex, so wake the
            // others.
            wake_all(liveness_futex);
        })?;
        Ok(())
    }

    pub fn is_writer_gone(&self) -> bool {
        has_stopped(self.board.liveness_futex().load(Relaxed))
    }

    pub fn bell(&self) -> u64 {
        let bell = self.board.bell().load(Relaxed);
        fence(Acquire);
        bell
    }

    /// Sleeps until the futex that changes with the VDL differs from `seen`, the connection to the writer ends, or
    /// `timeout` has passed.
    pub fn sleep(&self, seen: u64, timeout: Duration) {
        self.sleep_on(self.board.bell(), seen, timeout);
    }

    fn sleep_on(&self, word: &AtomicU64, seen: u64, timeout: Duration) {
        self.sleepers.fetch_add(1, SeqCst);
        if !self.has_ended.load(SeqCst) {
            sleep_on(word, seen, timeout);
        }
        self.sleepers.fetch_sub(1, SeqCst);
    }

    /// Ends the connection to the writer, and wakes all threads that sleep on its futexes. The wake-up is repeated,
    /// because a member cannot change the futexes, so a thread that is about to sleep would miss a single one.
    pub fn end(&self) {
        if !self.has_ended.swap(true, SeqCst) {
            send_message(&self.socket, &MemberMessage::Leaves);
        }
        let mut backoff = Backoff::new(Duration::from_micros(50), Duration::MAX);
        for _ in (0..16).take_while(|_| self.sleepers.load(SeqCst) > 0) {
            wake_all(self.board.bell());
            wake_all(self.board.liveness_futex());
            clock::sleep(backoff.advance());
        }
    }

    /// Keeps up with the log, and tells the writer which page tables this member still reads.
    fn follow(&self, m: &Membership) {
        let mut reported = None;
        let mut reported_at = clock::now();
        let mut last_bell = self.bell();
        let mut structure = FollowedStructure::default();
        while !self.has_ended.load(SeqCst) {
            let bell = self.bell();
            m.catch_up();
            let seen = m.follower.seen();
            m.wake_tasks(seen);
            m.follower.limit_views(m.now());
            let (redo, newest) = m.follower.hold();
            let stuck = m.stuck();
            let redo = if stuck.is_some() { Lsn::MAX } else { redo };
            let pause = |reported| {
                let is_up_to_date = reported == Some((redo, seen)) && seen >= self.board.vdl() && !m.is_failing();
                if is_up_to_date && redo == newest {
                    NEVER
                } else if is_up_to_date {
                    HOLD_TIME / 10
                } else if reported == Some((Lsn::MAX, seen)) {
                    STUCK_REPORT_INTERVAL
                } else {
                    REPORT_INTERVAL
                }
            };
            if reported.is_none() || clock::since(reported_at) >= pause(reported) {
                send_message(&self.socket, &MemberMessage::Hold { redo, seen, stuck });
                reported = Some((redo, seen));
                reported_at = clock::now();
            }
            let turn = m.progress.turn();
            let structure_due = structure.step(m, seen);
            if std::mem::replace(&mut last_bell, bell) != bell && m.tasks.lock().is_empty() {
                m.progress.wait(turn, BATCH_PAUSE);
            } else {
                self.sleep(bell, pause(reported).saturating_sub(clock::since(reported_at)).min(structure_due));
            }
        }
    }
}
