//! The driver's replicas. Each has a thread of its own, so none of these calls waits.

use super::{ClusterDriver, DriverMessage};
use crate::cluster::decisions::{ClusterEvent, ReplicaLoad};
use crate::cluster::endpoint_control::ConnectionCounts;
use crate::cluster::error::ClusterError;
use crate::cluster::replica::{LiveReplica, ReplicaEvent, ReplicaOrder};
use crate::cluster::server::port::ReservedPort;
use crate::context::{note, warn};
use std::collections::BTreeMap;

pub struct KeptReplica {
    pub live: LiveReplica,
    _port: ReservedPort,
}

impl KeptReplica {
    pub fn port(&self) -> u16 {
        self.live.address().port()
    }
}

impl ClusterDriver {
    pub(super) fn start_replica(&mut self, number: u32) {
        let messages = self.messages.clone();
        // The driver is gone only while the process ends.
        let tell = move |event| _ = messages.send(DriverMessage::Replica(number, event));
        let start = || {
            let source = self.term.as_ref().and_then(|term| term.replica_source.as_ref());
            let source = source.ok_or_else(|| ClusterError::new("the writer does not run"))?;
            let reservation = ReservedPort::any(&self.config.isolation)?;
            let port = reservation.number;
            let order = ReplicaOrder { number: number.into(), port, readers_max: self.decisions.policy().readers.max };
            Ok::<_, ClusterError>(KeptReplica {
                live: LiveReplica::start(source, order, tell.clone())?,
                _port: reservation,
            })
        };
        match start() {
            Ok(replica) => _ = self.replicas.insert(number, replica),
            Err(e) => tell(ReplicaEvent::Ended(Some(e.into()))),
        }
    }

    pub(super) fn stop_replica(&self, number: u32) {
        let Some(replica) = self.replicas.get(&number) else { return };
        if replica.live.own_bytes() >= self.decisions.policy().reader_bytes {
            warn(format!(
                "replica {number} has written as much as reader-bytes allows, and is stopped with the sessions that it \
                 still has: raise that setting, or let sessions end sooner"
            ));
        }
        let has_sessions = self.status.replicas.iter().any(|last| last.number == number && last.connections > 0);
        if has_sessions && replica.live.lag().is_some_and(|lag| lag > self.decisions.policy().reader_lag) {
            warn(format!("replica {number} does not follow the writer, and is stopped with its sessions"));
        }
        replica.live.stop();
    }

    pub(super) fn hear_replica(&mut self, number: u32, event: ReplicaEvent) -> ClusterEvent {
        let ReplicaEvent::Ended(failure) = event else {
            note(format!("replica {number} is ready"));
            return ClusterEvent::ReplicaReady(number);
        };
        self.replicas.remove(&number);
        let is_refusal = failure.as_ref().is_some_and(|failure| failure.is_refusal);
        if let Some(failure) = failure {
            warn(format!("replica {number} has failed: {}", failure.message));
            self.status.replica_trouble = Some(failure.message);
        }
        ClusterEvent::ReplicaEnded { number, is_refusal }
    }

    pub(super) fn replica_loads(&self, counts: &ConnectionCounts) -> BTreeMap<u32, ReplicaLoad> {
        let misses_accounts = |at| self.config.endpoints().is_some_and(|access| access.logins.guard().is_missed_by(at));
        let load = |replica: &KeptReplica| ReplicaLoad {
            connections: counts.on(replica.port()),
            // With an unknown lag it gets no new connections, so nobody logs in there with a token that has ended.
            lag: replica.live.lag().filter(|_| !replica.live.replicated().is_some_and(misses_accounts)),
            own_bytes: replica.live.own_bytes(),
        };
        self.replicas.iter().map(|(number, replica)| (*number, load(replica))).collect()
    }
}
