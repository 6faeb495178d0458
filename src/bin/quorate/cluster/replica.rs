//! A live replica: a second server on a scratch fork of the writer's newest state, which follows the writer by the
//! server's own replication. It is never repaired or restarted, because a new fork is cheaper and surely right.
//!
//! At a standby site the fork is one of the standby, and the log is copied from there.

mod binary_log;
mod followed;
mod hot_standby;
mod lag;
mod life;
mod recipe;
mod replication_source;
mod wal_cursor;
mod wal_feed;

pub use followed::FollowedVolume;
pub use life::ReplicaOrigin;
pub use recipe::ReplicaFailure;
pub use replication_source::ReplicaSource;
pub use wal_feed::{WAL_ARGUMENT, run_wal_helper};

use crate::cluster::error::ClusterError;
use crate::cluster::server::kinds::Engine;
use crate::cluster::server::launch::Launch;
use crate::cluster::server::recovery_log;
use crate::context::warn;
use crossbeam_channel::Sender;
use life::ReplicaShared;
use std::ffi::OsString;
use std::net::{Ipv4Addr, SocketAddr};
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

/// The defaults that the writer needs for up to `readers_max` replicas.
pub fn writer_options(engine: Engine, of_user: &[OsString], readers_max: usize) -> Vec<String> {
    match engine {
        Engine::Postgres => hot_standby::WRITER_OPTIONS.map(String::from).into(),
        // The binary log costs each commit a second flush.
        Engine::Mariadb if readers_max > 0 => recovery_log::options(of_user),
        // MySQL has one by default.
        Engine::Mariadb | Engine::Mysql => Vec::new(),
    }
}

/// Writes those of these defaults into the server's files that a standby on another machine needs, too.
pub fn record_writer_options(launch: &Launch, data: &std::path::Path) {
    if launch.kind.engine == Engine::Postgres
        && let Err(e) = life::run_script(launch, data, hot_standby::RECORD_SENDERS)
    {
        warn(format!("an external replica created from a base backup will need max_wal_senders=40: {e}"));
    }
}

/// The replica that is wanted.
#[derive(Clone, Copy)]
pub struct ReplicaOrder {
    /// Its name in messages.
    pub number: u64,
    /// On 127.0.0.1.
    pub port: u16,
    /// The most replicas with which it shares the memory, itself included.
    pub readers_max: usize,
}

pub enum ReplicaEvent {
    /// It is consistent, takes connections, and has caught up with the writer once.
    Ready,
    /// The last event. Its server, mount and fork are gone. There is no failure if it was asked to stop.
    Ended(Option<ReplicaFailure>),
}

/// Dropping it stops it, and waits for its end. No other call waits.
pub struct LiveReplica {
    port: u16,
    state: Arc<ReplicaShared>,
    wake: Sender<()>,
    thread: Option<JoinHandle<()>>,
}

impl LiveReplica {
    /// Starts it on a thread of its own, which calls `on_event`. The writer must be ready.
    pub fn start(
        source: &Arc<impl ReplicaOrigin>,
        order: ReplicaOrder,
        on_event: impl Fn(ReplicaEvent) + Send + 'static,
    ) -> Result<LiveReplica, ClusterError> {
        let state = Arc::new(ReplicaShared::default());
        let (wake, woken) = crossbeam_channel::bounded(1);
        let (source, own) = (source.clone(), state.clone());
        let run = move || {
            let live = || life::live(&*source, order, &own, &woken, &|| on_event(ReplicaEvent::Ready));
            let lived = catch_unwind(AssertUnwindSafe(live));
            let lived =
                lived.unwrap_or_else(|_| Err(ClusterError::new("its thread has panicked: please report this").into()));
            on_event(ReplicaEvent::Ended(lived.err().filter(|_| !own.is_stopped())));
        };
        let thread = std::thread::Builder::new().name(format!("replica-{}", order.number)).spawn(run);
        let thread = thread.map_err(|e| ClusterError::new(format!("cannot start a replica thread: {e}")))?;
        Ok(LiveReplica { port: order.port, state, wake, thread: Some(thread) })
    }

    pub fn address(&self) -> SocketAddr {
        (Ipv4Addr::LOCALHOST, self.port).into()
    }

    /// Of its server, once that has started.
    pub fn pid(&self) -> Option<u32> {
        Some(self.state.pid.load(Ordering::Relaxed)).filter(|pid| *pid != 0)
    }

    /// How far it is behind the writer. It grows with the clock while that cannot be measured. None until it is ready.
    pub fn lag(&self) -> Option<Duration> {
        self.state.lag.lock().at(Instant::now())
    }

    /// It has all commits up to this moment.
    pub fn replicated(&self) -> Option<Instant> {
        self.state.lag.lock().replicated()
    }

    /// The bytes that its own writes take in one copy.
    pub fn own_bytes(&self) -> u64 {
        self.state.own_bytes.load(Ordering::Relaxed)
    }

    /// Makes its server read its settings again. The files among them are those of its fork.
    pub fn reload(&self) {
        self.state.must_reload.store(true, Ordering::Relaxed);
        self.wake();
    }

    /// Ends it and its sessions, at any moment of its life.
    pub fn stop(&self) {
        self.state.must_stop.store(true, Ordering::Relaxed);
        self.wake();
    }

    fn wake(&self) {
        // It fails if the thread is woken already, or has ended.
        _ = self.wake.try_send(());
    }
}

impl Drop for LiveReplica {
    fn drop(&mut self) {
        self.stop();
        if self.thread.take().is_some_and(|thread| thread.join().is_err()) {
            warn("a replica thread has panicked: please report this");
        }
    }
}
