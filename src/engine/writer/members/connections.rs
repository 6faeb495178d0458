//! The connections of a writer's members, and the thread that answers them. The thread starts with the first member. It
//! touches no file, so a kill ends it at once, which signals the liveness futex in the shared log tail.

use crate::base::locks::Mutex;
use crate::base::lsn::Lsn;
use crate::config::options::ADDRESS_MAX;
use crate::engine::cleaner::holds::Hold;
use crate::engine::control::connection::{Packet, next_message, send, send_message};
use crate::engine::control::member_message::MemberMessage;
use crate::engine::disk::alarm::Alarm;
use crate::engine::disk::limits::start_thread;
use crate::engine::disk::work_end::WorkEnd;
use crate::engine::log::board::{BOARD_BYTES, Board};
use crate::engine::writer::member_holds::Members;
use crate::engine::writer::replication::Replication;
use crate::engine::writer::shared::WriterCore;
use crate::error::Stuck;
use crate::health::members::MemberInfo;
use crate::os::process::is_stopped;
use crate::os::shared_memory::{SharedMemory, while_alive};
use crate::os::socket::peer;
use std::io;
use std::os::fd::{AsFd, OwnedFd};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

/// How many of the newest epochs a new member is told of.
const EPOCHS_WELCOMED: usize = 64;
/// The most bytes that are kept of the cause that a stuck member sends.
const CAUSE_MAX: usize = 1000;
/// The maximum number of members that a writer serves. Further members read new commits from the slots' files instead.
const MEMBERS_MAX: usize = 15;
/// The maximum number of messages per second from one member. A member that sends more loses its connection.
const MESSAGES_MAX: u32 = 1000;

#[derive(Default)]
pub(crate) struct MemberServer(Mutex<MemberServerState>, OnceLock<WorkEnd>);

#[derive(Default)]
struct MemberServerState {
    /// The memory of the shared log tail, and the alarm that wakes the server's thread.
    running: Option<(OwnedFd, Arc<Alarm>)>,
    is_stopped: bool,
    connections: Vec<Arc<MemberConnection>>,
    admitted: u64,
    /// The process ids of failover candidates that have exited without notice. Each candidate that joins removes one
    /// entry.
    heirs_dead: Vec<u32>,
}

/// The components of the writer that the code serving its members can use.
#[derive(Clone)]
pub(crate) struct ServerPeers {
    pub core: Arc<WriterCore>,
    pub replication: Arc<Replication>,
    pub members: Arc<Members>,
}

/// The writer's connection to one member.
pub(crate) struct MemberConnection {
    number: u64,
    pub socket: OwnedFd,
    pub info: MemberInfo,
    pub reports: Mutex<MemberReports>,
}

#[derive(Default)]
pub(crate) struct MemberReports {
    seen: Lsn,
    pub stuck: Option<Stuck>,
    /// The member's last answer during a handover.
    pub answer: Option<MemberMessage>,
    /// The longest time for which a failover candidate may send no message. None once the candidate has announced that
    /// it is leaving.
    pause_max: Option<Duration>,
    /// When the member's last message arrived.
    at: Duration,
    /// The current second on the volume's clock, and the number of messages received in it.
    rate: (u64, u32),
}

impl MemberServer {
    /// Answers a member's hello message, and keeps the connection.
    pub fn admit(self: &Arc<Self>, peers: &ServerPeers, socket: &OwnedFd, hello: MemberMessage) -> io::Result<()> {
        let (volume, tier, address) = match hello {
            MemberMessage::Hello { volume, tier, address } if address.len() <= ADDRESS_MAX => (volume, tier, address),
            _ => return Err(io::Error::other("the member's first message is malformed")),
        };
        let mut state = self.0.lock();
        if volume != peers.core.geometry.volume || state.is_stopped {
            return Err(io::Error::other("it is not this volume's writer"));
        }
        if state.connections.len() >= MEMBERS_MAX {
            return Err(io::Error::other(format!("it already has {MEMBERS_MAX} members")));
        }
        let MemberServerState { running, connections, admitted, .. } = &mut *state;
        let (memory, alarm) = match running {
            Some(running) => running,
            none => none.insert(self.start(peers)?),
        };
        if let Some(ended) = peers.core.tickets.ended() {
            return Err(io::Error::other(ended.to_string()));
        }
        *admitted += 1;
        let info = MemberInfo { pid: peer(socket)?.pid, tier, address, bytes_behind: 0, seen: Lsn::NONE, stuck: None };
        let reports = Mutex::new(MemberReports::default());
        connections.push(Arc::new(MemberConnection { number: *admitted, socket: socket.try_clone()?, info, reports }));
        peers.members.set_hold(*admitted, Hold { redo: Lsn::NONE, reported_at: peers.core.clock.now() });
        alarm.ring();
        let history = peers.core.reads.pages.reader.history();
        let newest = history.entries().iter().rev().take(EPOCHS_WELCOMED).rev().copied().collect();
        send(socket, &Packet::Member(MemberMessage::Welcome(newest)), Some(memory.as_fd()))
    }

    fn start(self: &Arc<Self>, peers: &ServerPeers) -> io::Result<(OwnedFd, Arc<Alarm>)> {
        let (memory, file) = SharedMemory::create(BOARD_BYTES)?;
        let board = Arc::new(Board::over(memory));
        let alarm = Arc::new(Alarm::new()?);
        let own = (self.clone(), peers.clone(), board.clone(), alarm.clone());
        let (guard, end) = WorkEnd::new();
        let (starting, started) = crossbeam_channel::bounded::<()>(0);
        start_thread("quorate-members", 512 << 10, Duration::ZERO, move || {
            let (member_server, peers, board, alarm) = own;
            while_alive(board.liveness_futex(), || {
                drop(starting);
                guard.run(|| member_server.serve(&peers, &alarm));
            });
        })?;
        // No member may get the shared log tail before its liveness futex can show that this process was killed.
        let _disconnected = started.recv();
        self.1.get_or_init(|| end);
        peers.replication.board(|| board);
        Ok((file, alarm))
    }

    fn serve(&self, peers: &ServerPeers, alarm: &Alarm) {
        while !self.0.lock().is_stopped {
            alarm.sleep(self.connections().iter().map(|connection| connection.socket.as_fd()), None);
            for connection in self.connections().iter().filter(|connection| connection.listen(self, peers).is_err()) {
                let has_died = connection.reports.lock().pause_max.is_some();
                let mut state = self.0.lock();
                state.connections.retain(|other| other.number != connection.number);
                // The list of dead failover candidates has at most `MEMBERS_MAX` entries: each was once a member, and
                // each candidate that joins removes one entry.
                if has_died {
                    state.heirs_dead.push(connection.info.pid);
                }
                drop(state);
                peers.members.remove_hold(connection.number);
                connection.reports.lock().answer.get_or_insert(MemberMessage::Failed("it has left".into()));
                peers.core.background.wake();
            }
        }
    }

    pub fn connections(&self) -> Vec<Arc<MemberConnection>> {
        self.0.lock().connections.clone()
    }

    /// Whether a member would take over now.
    pub fn has_heir(&self) -> bool {
        self.connections()
            .iter()
            .any(|connection| connection.info.tier.is_some() && connection.reports.lock().stuck.is_none())
    }

    pub fn members(&self, vdl: Lsn) -> Vec<MemberInfo> {
        let info = |connection: &Arc<MemberConnection>| {
            let reports = connection.reports.lock();
            let bytes_behind = if reports.seen.is_none() { 0 } else { vdl.0.saturating_sub(reports.seen.0) };
            MemberInfo { bytes_behind, seen: reports.seen, stuck: reports.stuck.clone(), ..connection.info.clone() }
        };
        self.connections().iter().map(info).collect()
    }

    /// The process ids of members that are stopped, and of failover candidates that have been silent for too long.
    pub fn silent(&self, now: Duration) -> Vec<u32> {
        let is_overdue =
            |reports: &MemberReports| reports.pause_max.is_some_and(|timeout| now.saturating_sub(reports.at) > timeout);
        let is_silent = |connection: &Arc<MemberConnection>| {
            is_stopped(connection.info.pid) || is_overdue(&connection.reports.lock())
        };
        self.connections().into_iter().filter(is_silent).map(|connection| connection.info.pid).collect()
    }

    pub fn heirs_dead(&self) -> Vec<u32> {
        self.0.lock().heirs_dead.clone()
    }

    /// Returns a handle that signals when the thread that serves members has ended, if there is such a thread. The disk
    /// with the socket cannot be unmounted while that thread holds a connection.
    pub fn end(&self) -> Option<WorkEnd> {
        self.1.get().cloned()
    }

    pub fn stop(&self) {
        let before = std::mem::replace(
            &mut *self.0.lock(),
            MemberServerState { is_stopped: true, ..MemberServerState::default() },
        );
        if let Some((_, alarm)) = before.running {
            alarm.ring();
        }
    }
}

impl MemberConnection {
    /// Handles the messages that have arrived.
    fn listen(&self, member_server: &MemberServer, peers: &ServerPeers) -> io::Result<()> {
        while let Some(message) = next_message(&self.socket)? {
            let (mut reports, now) = (self.reports.lock(), peers.core.clock.now());
            reports.rate = (now.as_secs(), if reports.rate.0 == now.as_secs() { reports.rate.1 + 1 } else { 1 });
            reports.at = now;
            match message {
                _ if reports.rate.1 > MESSAGES_MAX => return Err(io::ErrorKind::QuotaExceeded.into()),
                MemberMessage::Hold { redo, seen, stuck } => {
                    reports.seen = seen;
                    if reports.stuck.is_some() != stuck.is_some() {
                        // The background thread reports the changed condition.
                        peers.core.background.wake();
                    }
                    reports.stuck = stuck.map(|mut stuck| {
                        stuck.cause.truncate(stuck.cause.floor_char_boundary(CAUSE_MAX));
                        stuck
                    });
                    peers.members.set_hold(self.number, Hold { redo, reported_at: now });
                }
                MemberMessage::BadCopy(lsn) if lsn < peers.core.tickets.vdl() => {
                    peers.replication.lock().repair().report_bad_copy(lsn);
                    peers.core.background.wake_now();
                }
                MemberMessage::Ping => {
                    // Take the replicator's lock first, so that a writer whose replicator hangs does not answer.
                    drop(peers.replication.lock());
                    send_message(&self.socket, &MemberMessage::Pong);
                }
                MemberMessage::Stays(micros) => {
                    reports.pause_max = Some(Duration::from_micros(micros));
                    drop(reports);
                    if member_server.0.lock().heirs_dead.pop().is_some() {
                        peers.core.background.wake();
                    }
                }
                MemberMessage::Leaves => reports.pause_max = None,
                MemberMessage::Pong | MemberMessage::Took(_) | MemberMessage::Failed(_) => {
                    reports.answer = Some(message);
                    peers.core.progress.moved();
                }
                _ => return Err(io::ErrorKind::InvalidData.into()),
            }
        }
        Ok(())
    }
}
