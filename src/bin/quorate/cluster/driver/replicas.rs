//! The running replicas. Each has a thread of its own, so none of these calls waits.

use super::DriverMessage;
use crate::cluster::config::ClusterConfig;
use crate::cluster::decisions::{ClusterEvent, ClusterPolicy, ReplicaLoad};
use crate::cluster::endpoint_control::ConnectionCounts;
use crate::cluster::error::ClusterError;
use crate::cluster::replica::{LiveReplica, ReplicaEvent, ReplicaOrder, ReplicaOrigin};
use crate::cluster::report::ClusterStatus;
use crate::cluster::server::port::ReservedPort;
use crate::context::{note, warn};
use crossbeam_channel::Sender;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Instant;

struct KeptReplica {
    live: LiveReplica,
    _port: ReservedPort,
}

impl KeptReplica {
    fn port(&self) -> u16 {
        self.live.address().port()
    }
}

/// The replicas by their numbers. Dropping them waits for their end.
#[derive(Default)]
pub struct KeptReplicas(BTreeMap<u32, KeptReplica>);

impl Drop for KeptReplicas {
    fn drop(&mut self) {
        self.0.values().for_each(|replica| replica.live.stop());
    }
}

impl KeptReplicas {
    pub fn ports(&self, numbers: &[u32]) -> Vec<u16> {
        numbers.iter().filter_map(|number| self.0.get(number)).map(KeptReplica::port).collect()
    }

    pub fn pid(&self, number: u32) -> Option<u32> {
        self.0.get(&number)?.live.pid()
    }

    pub fn reload(&self) {
        self.0.values().for_each(|replica| replica.live.reload());
    }

    pub fn start(
        &mut self,
        number: u32,
        source: Option<&Arc<impl ReplicaOrigin>>,
        config: &ClusterConfig,
        policy: &ClusterPolicy,
        messages: &Sender<DriverMessage>,
    ) {
        let messages = messages.clone();
        // The driver is gone only while the process ends.
        let tell = move |event| _ = messages.send(DriverMessage::Replica(number, event));
        let start = || {
            let source = source.ok_or_else(|| ClusterError::new("the writer is not running"))?;
            let reservation = ReservedPort::any(&config.isolation)?;
            let port = reservation.number;
            let order = ReplicaOrder { number: number.into(), port, readers_max: policy.readers.max };
            Ok::<_, ClusterError>(KeptReplica {
                live: LiveReplica::start(source, order, tell.clone())?,
                _port: reservation,
            })
        };
        match start() {
            Ok(replica) => _ = self.0.insert(number, replica),
            Err(e) => tell(ReplicaEvent::Ended(Some(e.into()))),
        }
    }

    pub fn stop(&self, number: u32, policy: &ClusterPolicy, status: &ClusterStatus) {
        let Some(replica) = self.0.get(&number) else { return };
        if replica.live.own_bytes() >= policy.reader_bytes {
            warn(format!(
                "replica {number} reached the reader-bytes limit, so it is being stopped and its sessions closed: \
                 raise that setting, or use shorter sessions"
            ));
        }
        let has_sessions = status.replicas.iter().any(|last| last.number == number && last.connections > 0);
        if has_sessions && replica.live.lag().is_some_and(|lag| lag > policy.reader_lag) {
            warn(format!(
                "replica {number} is not following the writer, so it is being stopped and its sessions closed"
            ));
        }
        replica.live.stop();
    }

    pub fn hear(&mut self, number: u32, event: ReplicaEvent, status: &mut ClusterStatus) -> ClusterEvent {
        let ReplicaEvent::Ended(failure) = event else {
            note(format!("replica {number} is ready"));
            return ClusterEvent::ReplicaReady(number);
        };
        self.0.remove(&number);
        let is_refusal = failure.as_ref().is_some_and(|failure| failure.is_refusal);
        if let Some(failure) = failure {
            warn(format!("replica {number} has failed: {}", failure.message));
            status.replica_problem = Some(failure.message);
        }
        ClusterEvent::ReplicaEnded { number, is_refusal }
    }

    /// `misses_accounts` tells whether the accounts have changed after a moment.
    pub fn loads(
        &self,
        counts: &ConnectionCounts,
        misses_accounts: impl Fn(Instant) -> bool + Copy,
    ) -> BTreeMap<u32, ReplicaLoad> {
        let load = |replica: &KeptReplica| ReplicaLoad {
            connections: counts.on(replica.port()),
            // With an unknown lag it gets no new connections, so nobody logs in there with a token that has ended.
            lag: replica.live.lag().filter(|_| !replica.live.replicated().is_some_and(misses_accounts)),
            own_bytes: replica.live.own_bytes(),
        };
        self.0.iter().map(|(number, replica)| (*number, load(replica))).collect()
    }
}
