//! Three sites that change their roles by themselves, under random faults.

use super::BackgroundCall;
use super::checker::{Checker, CommitNumbers};
use super::child_process::{record, seeds, simulate};
use super::machine::{HOUR, SiteMachine, end_writer, writer_of};
use super::network::{CLOSING_MARK, FaultEffect, Leg, Network, NetworkFault, RequestKind};
use crate::backup::{Site, set_commit_mode, switch_over};
use crate::engine::remote::objects::{CLAIMS, LINEAGES, LOG_OBJECTS, STARTS};
use crate::engine::remote::series::{RENEWALS, SITE_TABLES};
use crate::engine::slot::placement::Azs;
use crate::sim::random::Random;
use crate::sim::{SimulatedStore, StoreFaults, runs};
use crate::waits::{PATIENCE, holds_within, let_time_pass};
use crate::{Cold, ConditionKind, Member, Options, Volume};
use std::fmt::Display;
use std::time::{Duration, Instant};

const LEASE: Duration = Duration::from_secs(1);
const PAUSE: Duration = Duration::from_millis(100);
const STALL_MAX: Duration = Duration::from_secs(6);
/// The members of a machine.
const CANDIDATES: usize = 2;

struct RandomRun {
    checker: Checker,
    machines: [SiteMachine; 3],
    store: SimulatedStore,
    begun: Instant,
    /// The members ask for the mode, and so each has a site of its own. Otherwise a machine has one.
    are_members_sites: bool,
    faults: Vec<NetworkFault>,
    closed_networks: Vec<Network>,
    /// The operator's command. Its result tells whether it has succeeded.
    command: Option<BackgroundCall<bool>>,
    /// The commits that this command undoes, if it is a rewind. No commit begins meanwhile.
    undone: Option<CommitNumbers>,
}

impl RandomRun {
    fn new(seed: u64) -> RandomRun {
        let store = SimulatedStore::new(seed);
        let options = Options { merge_after: 3 * PAUSE, ..Options::default() }.stall_max(STALL_MAX).poll(PAUSE, PAUSE);
        let options = options.checkpoint_bytes(1 << 20).write_buffer_bytes(64 << 10).eager_reclaim(true);
        let options = options.window(HOUR, 2 << 20).cold(if seed % 3 == 2 { Cold::TwoPlusFour } else { Cold::Off });
        #[cfg(feature = "encrypt")]
        let options = options.keys((seed % 4 >= 2).then(|| crate::Keys::secret(crate::Secret::new(&[7; 32]))));
        let machines = SiteMachine::three(&store, &options);
        let first = &machines[0];
        let options = first.options().stall_max(PATIENCE).backup(first.backup_with(Some(LEASE)));
        Volume::create(first.path(), &options).unwrap().close().unwrap();
        RandomRun {
            checker: Checker::default(),
            machines,
            store,
            begun: Instant::now(),
            are_members_sites: seed % 2 == 1,
            faults: Vec::new(),
            closed_networks: Vec::new(),
            command: None,
            undone: None,
        }
    }

    fn trace(&self, event: impl Display) {
        let primary = self.primary().map(|(index, volume)| (self.machines[index].name, writer_of(&volume).epoch));
        let commits = self.checker.acknowledged().len();
        record((primary, commits));
        println!("{:.1?}, primary {primary:?}, {commits} commits: {event}", self.begun.elapsed());
    }

    fn primary(&self) -> Option<(usize, Volume)> {
        self.machines.iter().enumerate().find_map(|(index, machine)| Some((index, machine.primary()?)))
    }

    /// Starts the processes that a machine lacks.
    fn start(&mut self, index: usize) -> Result<(), Box<dyn std::error::Error>> {
        let machine = &mut self.machines[index];
        let options = machine.options().heir(0);
        if !self.are_members_sites && machine.site.is_none() {
            machine.site.insert(Site::start(machine.path(), machine.network.bucket(), &options)?).set_tier(Some(0));
        }
        while machine.members.len() < CANDIDATES {
            machine.members.push(match &machine.site {
                Some(site) => site.join(&options)?,
                None => Volume::join(machine.path(), &options.clone().backup(machine.backup_with(Some(LEASE))))?,
            });
        }
        Ok(())
    }

    fn order<T, E: Display>(&mut self, command: impl FnOnce() -> Result<T, E> + Send + 'static) {
        self.command =
            Some(BackgroundCall::start(|| command().inspect_err(|e| println!("the command fails: {e}")).is_ok()));
    }

    fn order_switch(&mut self, index: usize) {
        let machine = &self.machines[index];
        let path = machine.path();
        let backup = machine.backup();
        let options = machine.options().backup(None);
        self.order(move || switch_over(path, &backup, &options));
    }

    fn order_mode(&mut self, index: usize, lease: Option<Duration>) {
        let machine = &self.machines[index];
        let path = machine.path();
        let backup = machine.backup_with(lease);
        let options = machine.options().backup(None);
        self.order(move || set_commit_mode(path, &backup, &options));
    }

    fn order_rewind(&mut self, index: usize, volume: Volume) {
        let target = volume.view();
        let lsn = target.lsn();
        self.checker.begin_commit(&mut self.machines[index], &[]);
        self.undone = self.checker.rewind_is_ordered(&self.machines[index], target);
        if self.undone.is_some() {
            self.order(move || volume.backtrack(lsn));
        }
    }

    fn check(&mut self) {
        if let Some(has_succeeded) = self.command.take_if(|command| command.is_finished()).map(BackgroundCall::finish)
            && let Some(undone) = self.undone.take()
            && has_succeeded
        {
            self.checker.rewind_is_acknowledged(&undone);
        }
        self.checker.check(&self.machines);
    }

    /// Injects a random fault, or starts an operator's command. Returns a description of it.
    fn inject_fault(&mut self, random: &mut Random) -> String {
        let any = random.below(self.machines.len());
        let primary = self.primary();
        let aims_at_primary = !random.one_in(3);
        let index = match &primary {
            Some((index, _)) if aims_at_primary => *index,
            _ => any,
        };
        let machine = &mut self.machines[index];
        let name = machine.name;
        match (random.below(22), primary.filter(|_| self.command.is_none())) {
            (0 | 1, _) => {
                self.faults.push(machine.network.cut());
                format!("{name} is cut off")
            }
            (2..=6, _) => {
                let effect = random
                    .pick(&[FaultEffect::Hold, FaultEffect::Hold, FaultEffect::Fail, FaultEffect::Delay(LEASE / 4)])
                    .unwrap();
                let leg = random.pick(&[Leg::Request, Leg::Answer]).unwrap();
                let operation =
                    random.pick(&[RequestKind::Any, RequestKind::Any, RequestKind::Create, RequestKind::Read]).unwrap();
                let prefix = random
                    .pick(&["", CLAIMS, LINEAGES, STARTS, SITE_TABLES, CLOSING_MARK, LOG_OBJECTS, RENEWALS])
                    .unwrap();
                self.faults.push(machine.network.fault(effect, leg, operation, prefix));
                format!("{name} gets {effect:?} of {leg:?} for {operation:?} {prefix}")
            }
            (17 | 18, _) => {
                let prefix = random.pick(&["", CLAIMS]).unwrap();
                machine.network.cache_misses(Some(prefix));
                format!("{name} remembers missing names below {prefix:?}")
            }
            (19 | 20, Some((_, volume))) => {
                volume.report(ConditionKind::ServerDown, Some("it hangs".into()));
                // The next faults meet the offer.
                self.run_clients(STALL_MAX, random);
                "the primary's server hangs".into()
            }
            (21, Some(_)) => {
                let mut members = std::mem::take(&mut machine.members);
                members.sort_by_key(|member| member.writer().is_ok());
                self.order(move || members.into_iter().try_for_each(Member::leave));
                format!("{name} stops")
            }
            (7, _) => {
                self.store.set_faults(StoreFaults { refused: 10, unanswered: 10, late: 10, ..StoreFaults::default() });
                "the store has faults".into()
            }
            (8 | 9, _) => {
                self.closed_networks.push(machine.kill());
                format!("{name} is killed")
            }
            (10, _) => {
                if let Some(volume) = machine.last_writer() {
                    end_writer(&volume);
                }
                format!("the writer of {name} ends")
            }
            (11 | 16, Some((index, _))) => {
                self.order_switch(index);
                "a switch".into()
            }
            (12 | 13, Some((index, _))) => {
                let lease = random.pick(&[None, Some(LEASE), Some(2 * LEASE)]).unwrap();
                self.order_mode(index, lease);
                format!("the lease becomes {lease:?}")
            }
            (14, Some((index, volume))) => {
                self.order_rewind(index, volume);
                "a rewind".into()
            }
            (15, Some((_, volume))) => {
                self.order(move || volume.compact(LEASE).then_some(()).ok_or("log is left to clean"));
                "a compaction".into()
            }
            _ => "no command can run".into(),
        }
    }

    fn run_clients(&mut self, time: Duration, random: &mut Random) {
        let begun = Instant::now();
        while begun.elapsed() < time {
            for machine in &mut self.machines {
                match random.below(24) {
                    0 => self.checker.check_disks(machine),
                    1..=3 => self.checker.check_fresh_reads(machine, PAUSE / 2),
                    4..=7 => self.checker.begin_empty_commits(machine),
                    _ if self.undone.is_some() => (),
                    8 => _ = self.checker.begin_commit(machine, &random.bytes(200 << 10)),
                    _ => _ = self.checker.begin_commit(machine, &[]),
                }
            }
            let_time_pass(PAUSE);
            self.check();
        }
    }

    #[track_caller]
    fn wait_until(&mut self, goal: &str, mut holds: impl FnMut(&mut RandomRun) -> bool) {
        let is_reached = holds_within(PATIENCE, || {
            let_time_pass(PAUSE);
            self.check();
            holds(self)
        });
        assert!(
            is_reached,
            "not reached: {goal}{}",
            String::from_iter(self.machines.iter().map(SiteMachine::describe))
        );
    }

    /// Ends all faults. Then a primary must take a commit, and all sites must show its state.
    fn recover(&mut self) {
        self.trace("the faults end");
        self.store.set_faults(StoreFaults::default());
        for fault in self.faults.drain(..) {
            fault.end();
        }
        for machine in &self.machines {
            machine.network.cache_misses(None);
        }
        for volume in self.machines.iter().filter_map(SiteMachine::last_writer) {
            volume.report(ConditionKind::ServerDown, None);
        }
        for network in self.closed_networks.drain(..) {
            network.deliver_late();
        }
        for index in 0..self.machines.len() {
            self.wait_until("a start", |run| run.start(index).inspect_err(|e| run.trace(e)).is_ok());
        }
        let mut last = None;
        self.wait_until("a commit", |run| {
            if run.command.is_some() || last.is_some_and(|number| !run.checker.is_decided(number)) {
                return false;
            } else if last.is_some_and(|number| run.checker.acknowledged().contains(&number)) {
                return true;
            } else if let Some((index, _)) = run.primary() {
                last = run.checker.begin_commit(&mut run.machines[index], &[]).map(|(number, _)| number);
            } else if let Some(index) = run.machines.iter().position(has_unfinished_switch) {
                // Its error has asked the operator for this.
                run.order_switch(index);
            }
            false
        });
        self.wait_until("one state at all sites", |run| {
            // Local commits are shipped only on request.
            if let Some((_, volume)) = run.primary() {
                drop(volume.sync().wait_shipped(PAUSE));
            }
            run.checker.do_all_agree(&run.machines)
        });
        self.trace("all sites agree");
    }
}

fn has_unfinished_switch(machine: &SiteMachine) -> bool {
    let azs = Azs::open(&machine.path().into(), false, false);
    azs.is_ok_and(|azs| azs.backup.fence.is_some_and(|fence| fence.is_switching()))
}

fn run(seed: u64, rounds: usize) {
    let mut random = Random::new(seed);
    let mut run = RandomRun::new(seed);
    run.recover();
    for _ in 0..rounds {
        for _ in 0..2 + random.below(3) {
            let event = run.inject_fault(&mut random);
            run.trace(event);
            let time = random.pick(&[Duration::ZERO, PAUSE, LEASE, 2 * LEASE]).unwrap();
            run.run_clients(time, &mut random);
        }
        run.recover();
    }
    for machine in &run.machines {
        run.checker.check_disks(machine);
    }
}

/// Ten tests share the seeds, because one test with all of them could exceed its time limit on a busy machine.
mod no_promise_breaks_under_random_faults {
    use super::{run, runs, seeds, simulate};

    macro_rules! test_parts {
        ($($name:ident: $part:literal,)*) => {
            const PARTS: u64 = [$($part),*].len() as u64;
            $(
                #[test]
                #[ignore = "slow: .ci/tests runs it"]
                fn $name() {
                    run_part($part);
                }
            )*
        };
    }

    test_parts! {
        part_0: 0, part_1: 1, part_2: 2, part_3: 3, part_4: 4,
        part_5: 5, part_6: 6, part_7: 7, part_8: 8, part_9: 9,
    }

    /// A seed belongs to the same part in any range of seeds, so the test in which it has failed also replays it.
    fn run_part(part: u64) {
        let own = seeds(runs(100)).filter(|seed| seed % PARTS == part);
        let failed = Vec::from_iter(own.filter(|seed| simulate(*seed, 2, run).is_err()));
        assert_eq!(failed, [0; 0]);
    }
}

#[test]
#[ignore = "slow: .ci/tests runs it"]
fn a_seed_gives_the_same_hash_twice() {
    let hashes = || Vec::from_iter(seeds(runs(8)).map(|seed| simulate(seed, 1, run).unwrap()));
    let first = hashes();
    println!("{first:x?}");
    assert_eq!(first, hashes());
    assert!(first.windows(2).all(|pair| pair[0] != pair[1]));
}
