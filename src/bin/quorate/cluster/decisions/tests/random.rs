//! A model of the world that carries out the actions late, and meets faults at random. It checks each action.

use super::{ms, policy};
use crate::cluster::decisions::replicas::REPLICAS_MAX;
use crate::cluster::decisions::{ClusterAction, ClusterEvent, ClusterLoad, ClusterRoutes, Decisions, ReplicaLoad};
use crate::cluster::report::ServerState;
use crate::dev::random::Xorshift;
use std::collections::BTreeMap;
use std::time::Duration;

const SEEDS: u8 = 200;
const STEPS: usize = 500;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum ModelLife {
    Starting,
    Ready,
    Stopping,
}

struct ModelWorld {
    decisions: Decisions,
    random: Xorshift,
    now: Duration,
    load: ClusterLoad,
    routes: ClusterRoutes,
    is_writer: bool,
    /// The volume is taken, and whether its epoch lasts.
    taken: Option<bool>,
    server: Option<ModelLife>,
    replicas: BTreeMap<u32, ModelLife>,
    /// The end of a rewind or a release that is under way.
    job: Option<ClusterEvent>,
    owes_rewind: bool,
    has_exited: bool,
}

impl ModelWorld {
    fn below(&mut self, end: u64) -> u64 {
        self.random.index(end as usize) as u64
    }

    fn step(&mut self, event: ClusterEvent) {
        let before = self.routes.clone();
        for action in self.decisions.step(self.now, event, &self.load) {
            self.carry_out(&action, &before);
        }
        let ClusterRoutes { accepts, has_writer, replicas } = &self.routes;
        assert!(self.taken == Some(true) || !accepts && !has_writer && replicas.is_empty(), "only the writer serves");
        assert!(!has_writer || self.server == Some(ModelLife::Ready));
        assert!(replicas.iter().all(|number| self.replicas.get(number) == Some(&ModelLife::Ready)));
        assert!(self.replicas.len() <= REPLICAS_MAX);
        assert!(self.decisions.deadline().is_none_or(|deadline| deadline > self.now), "the driver would spin");
        if self.decisions.server_state() == ServerState::Asleep {
            assert!(self.load.connections == 0 && self.decisions.deadline().is_none() && self.is_quiet());
        }
    }

    fn is_quiet(&self) -> bool {
        self.server.is_none() && self.replicas.is_empty() && self.job.is_none()
    }

    fn carry_out(&mut self, action: &ClusterAction, before: &ClusterRoutes) {
        assert!(!self.has_exited);
        let may_work = self.taken == Some(true) && self.job.is_none();
        match *action {
            ClusterAction::Route(ref routes) => self.routes = routes.clone(),
            ClusterAction::Take => assert!(self.is_writer && self.taken.replace(true).is_none()),
            ClusterAction::Release => {
                assert!(self.taken.is_some() && self.is_quiet());
                self.job = Some(ClusterEvent::Released);
            }
            ClusterAction::Rewind => {
                assert!(may_work && self.is_quiet() && std::mem::take(&mut self.owes_rewind));
                self.job = Some(ClusterEvent::Rewound);
            }
            ClusterAction::StartServer => {
                assert!(may_work && !self.owes_rewind && self.server.replace(ModelLife::Starting).is_none());
            }
            ClusterAction::StopServer | ClusterAction::KillServer => {
                assert!(self.server.replace(ModelLife::Stopping).is_some());
            }
            ClusterAction::StartReplica(number) => {
                assert!(may_work && self.server == Some(ModelLife::Ready));
                assert!(self.replicas.values().all(|life| *life != ModelLife::Starting));
                assert!(self.replicas.insert(number, ModelLife::Starting).is_none());
            }
            ClusterAction::StopReplica(number) => {
                let load = self.load.replicas.get(&number).copied().unwrap_or_default();
                let is_drained = load.connections == 0 && !before.replicas.contains(&number);
                let is_over_bound = load.own_bytes >= self.decisions.policy().reader_bytes;
                assert!(is_drained || is_over_bound || self.server != Some(ModelLife::Ready), "a session is ended");
                assert!(self.replicas.insert(number, ModelLife::Stopping).is_some());
            }
            ClusterAction::ReportSilence(is_silent) => assert!(!is_silent || self.server.is_some()),
            ClusterAction::ReportSlowStart => assert_eq!(self.server, Some(ModelLife::Starting)),
            ClusterAction::ReportSlowStop => panic!("a server that is restarted is killed instead"),
            ClusterAction::AskIfReceiving => assert!(self.load.may_receive),
            ClusterAction::MoveReaders => assert!(self.load.readers_on_writer > 0),
            ClusterAction::FreeMemory => assert!(self.is_quiet()),
            ClusterAction::HandOver | ClusterAction::ReportFailure { .. } => assert!(self.server.is_none()),
            ClusterAction::Exit => {
                assert!(self.taken.is_none());
                self.has_exited = true;
            }
        }
    }

    /// Finishes something that is under way, or lets time pass.
    fn work(&mut self) {
        let busy_replica =
            self.replicas.iter().map(|(n, life)| (*n, *life)).find(|(_, life)| *life != ModelLife::Ready);
        let event = match (self.below(4), self.job, self.server, busy_replica) {
            (0, Some(job), ..) => {
                self.job = None;
                if job == ClusterEvent::Released {
                    self.taken = None;
                    self.owes_rewind = false;
                }
                job
            }
            (1, _, Some(ModelLife::Starting), _) => {
                self.server = Some(ModelLife::Ready);
                ClusterEvent::ServerReady
            }
            (1, _, Some(ModelLife::Stopping), _) => return self.end_server(),
            (2, .., Some((number, ModelLife::Starting))) => {
                self.replicas.insert(number, ModelLife::Ready);
                self.load.replicas.insert(number, ReplicaLoad { lag: Some(ms(1)), ..ReplicaLoad::default() });
                ClusterEvent::ReplicaReady(number)
            }
            (2, .., Some((number, _))) => return self.end_replica(number),
            _ => {
                let pause = ms(self.below(3000));
                self.now = self.decisions.deadline().map_or(self.now + pause, |at| at.min(self.now + pause));
                ClusterEvent::Poll
            }
        };
        self.step(event);
    }

    fn end_server(&mut self) {
        if self.server.take().is_some() {
            self.step(ClusterEvent::ServerEnded);
        }
    }

    fn end_replica(&mut self, number: u32) {
        self.replicas.remove(&number);
        self.load.replicas.remove(&number);
        let is_refusal = self.below(9) == 0;
        self.step(ClusterEvent::ReplicaEnded { number, is_refusal });
    }

    fn change_role(&mut self, is_writer: bool) {
        self.is_writer = is_writer;
        self.taken = self.taken.map(|_| false);
        self.step(if is_writer { ClusterEvent::Promoted } else { ClusterEvent::Demoted });
    }

    fn disturb(&mut self) {
        let place = self.below(self.replicas.len().max(1) as u64) as usize;
        let replica = self.replicas.keys().nth(place).copied();
        let takes_change = self.decisions.stays_writer() && !self.owes_rewind && self.job.is_none();
        let event = match (self.below(16), replica) {
            (0, _) => return self.change_role(!self.is_writer),
            (1 | 2, _) if !self.is_writer => return self.change_role(true),
            (1, _) => return self.end_server(),
            (2, Some(number)) => return self.end_replica(number),
            (3, _) if takes_change => ClusterEvent::Restart,
            (4, _) if takes_change => {
                self.owes_rewind = true;
                ClusterEvent::Rewind
            }
            (5, _) => ClusterEvent::Reloaded,
            (6, _) => {
                let min = self.below(3) as usize;
                let max = min + self.below(4) as usize;
                ClusterEvent::Policy(policy(min, max, Some(self.below(8000)).filter(|time| *time < 4000)))
            }
            (7..=11, Some(number)) if self.replicas[&number] == ModelLife::Ready => {
                let connections = self.below(3) as usize;
                let load = ReplicaLoad { connections, lag: Some(ms(self.below(1500))), own_bytes: self.below(105) };
                self.load.replicas.insert(number, load);
                ClusterEvent::Poll
            }
            _ => {
                self.load.on_reader_endpoint = (self.below(2) * self.below(60)) as usize;
                self.load.connections = self.load.on_reader_endpoint + self.below(3) as usize / 2;
                self.load.admitted += self.below(2);
                ClusterEvent::Poll
            }
        };
        self.step(event);
    }

    fn lived(seed: u8) -> ModelWorld {
        let mut world = ModelWorld {
            decisions: Decisions::new(policy(1, 3, Some(2000))),
            random: Xorshift::new(seed.into()),
            now: Duration::ZERO,
            load: ClusterLoad::default(),
            routes: ClusterRoutes::default(),
            is_writer: false,
            taken: None,
            server: None,
            replicas: BTreeMap::new(),
            job: None,
            owes_rewind: false,
            has_exited: false,
        };
        world.change_role(false);
        for _ in 0..STEPS {
            if world.below(4) == 0 { world.disturb() } else { world.work() }
        }
        world
    }

    fn work_until(&mut self, is_done: impl Fn(&ModelWorld) -> bool) {
        for _ in 0..4 * STEPS {
            if is_done(self) {
                return;
            }
            self.work();
        }
        panic!("it is stuck: {:#?}", self.decisions);
    }
}

#[test]
fn when_the_faults_end_the_writer_and_all_replicas_serve() {
    for seed in 0..SEEDS {
        println!("seed {seed}");
        let mut world = ModelWorld::lived(seed);
        if !world.is_writer {
            world.change_role(true);
        }
        world.load.connections = 1;
        world
            .load
            .replicas
            .values_mut()
            .for_each(|load| *load = ReplicaLoad { lag: Some(ms(1)), ..Default::default() });
        world.step(ClusterEvent::Policy(policy(2, 2, Some(2000))));
        let has_replicas = |w: &ModelWorld| w.routes.replicas.len() == 2 && !w.decisions.lacks_replicas();
        world.work_until(|w| w.routes.has_writer && w.replicas.len() == 2 && has_replicas(w));
        assert!(world.routes.accepts && !world.owes_rewind);
    }
}

#[test]
fn a_stop_at_any_moment_ends_with_nothing_left() {
    for seed in 0..SEEDS {
        println!("seed {seed}");
        let mut world = ModelWorld::lived(seed);
        world.step(ClusterEvent::Stop);
        world.work_until(|world| world.has_exited);
        assert!(world.is_quiet());
    }
}
