//! The plan of a round, as a pure function of its seed: the features that are on, and what happens to them.

use crate::dev::random::Xorshift;
use crate::input::engine::Engine;
use clap::ValueEnum;
use quorate::Cold;

/// The episodes of a round. Each round has a new volume, so this bounds the space and the ledger.
const EPISODES: usize = 8;
/// A list of fewer faults was asked for by name.
const FEW_FAULTS: usize = 8;

/// Something that happens to a volume, and lasts until the test ends it.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, ValueEnum)]
pub enum InjectedFault {
    KillWriter,
    KillMember,
    KillBackup,
    KillStandby,
    StopWriter,
    StopMember,
    StopBackup,
    StopStandby,
    DiskAway,
    DiskHangs,
    DiskWiped,
    DiskDamaged,
    DiskFull,
    AllDisksFull,
    BucketAway,
    BucketFull,
    ForeignFiles,
    ClockJump,
    KillServer,
    KillReplica,
}

/// Something that an operator does while faults last.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, ValueEnum)]
pub enum Operation {
    HandOver,
    Compact,
    Rewind,
    AddKey,
    ReplaceKey,
    Clone,
    Fork,
    ReadPast,
    ThreeSlots,
    Restore,
    BackupOnce,
    BackupAnew,
    Switch,
    Promote,
    Restart,
    Upgrade,
    Readers,
    Sleep,
    Recode,
    Reset,
    ShortRuns,
    Import,
    MajorUpgrade,
}

/// A kill in the middle of an operation's command.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Jolt {
    Command,
    Writer,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum BackupPlace {
    Off,
    /// By `Options::backup`, or by the setting of `serve`.
    InWriter,
    /// By `quorate backup run`.
    Beside,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct RoundFeatures {
    pub encrypted: bool,
    pub packed: bool,
    pub staggered: bool,
    pub window: bool,
    /// The form that cold log gets before each episode.
    pub cold: Cold,
    /// Two heirs, in place of one program that opens the store.
    pub heirs: bool,
    pub reader: bool,
    pub sql: bool,
    /// The writer mounts its files, and queues the writes to them.
    pub mount: bool,
    pub shipping: BackupPlace,
    pub standby: bool,
    /// A named fork, and a fork of that, last for the whole round.
    pub forks: bool,
    /// The volume lies on file systems in memory, which the test can fill.
    pub small_disks: bool,
    /// The heirs are `serve` processes with this server.
    pub cluster: Option<Engine>,
    /// Their servers stop when no client is connected.
    pub sleeps: bool,
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Episode {
    pub faults: Vec<InjectedFault>,
    pub operation: Option<Operation>,
    pub jolt: Option<Jolt>,
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct RoundPlan {
    pub features: RoundFeatures,
    pub episodes: Vec<Episode>,
}

/// The faults and operations from which plans choose, and what this build and this process can do.
#[derive(Clone, Debug)]
pub struct Repertoire {
    pub faults: Vec<InjectedFault>,
    pub operations: Vec<Operation>,
    pub cluster: Option<Engine>,
    pub can_encrypt: bool,
    pub can_sql: bool,
    pub can_mount: bool,
    pub can_fuse: bool,
}

/// The name of a fault or an operation on the command line.
pub fn name_of(value: &impl ValueEnum) -> String {
    value.to_possible_value().map(|value| value.get_name().to_string()).unwrap_or_default()
}

impl InjectedFault {
    pub fn fits(self, features: &RoundFeatures) -> bool {
        use InjectedFault::*;
        match self {
            KillWriter | StopWriter | DiskAway | DiskWiped | DiskDamaged => true,
            ClockJump | DiskHangs => features.cluster.is_none(),
            KillServer | KillReplica => features.cluster.is_some(),
            KillMember | StopMember => features.heirs || features.reader,
            KillBackup | StopBackup => features.shipping == BackupPlace::Beside,
            KillStandby | StopStandby => features.standby,
            DiskFull | AllDisksFull => features.small_disks,
            BucketAway | ForeignFiles => features.shipping != BackupPlace::Off,
            BucketFull => features.shipping != BackupPlace::Off && features.small_disks,
        }
    }

    pub fn harms_a_disk(self) -> bool {
        self.group() == InjectedFault::DiskAway.group()
    }

    /// An episode has one fault of a group at most. Two lost disks are more than a volume promises to bear.
    fn group(self) -> u8 {
        use InjectedFault::*;
        match self {
            KillWriter | StopWriter | KillMember | StopMember | ClockJump | KillServer => 0,
            KillBackup | StopBackup => 1,
            KillStandby | StopStandby => 2,
            DiskAway | DiskHangs | DiskWiped | DiskDamaged | DiskFull | AllDisksFull => 3,
            BucketAway | BucketFull | ForeignFiles => 4,
            KillReplica => 5,
        }
    }
}

impl Operation {
    pub fn fits(self, features: &RoundFeatures) -> bool {
        use Operation::*;
        match self {
            Compact | Rewind | Clone | Fork => true,
            AddKey | ReplaceKey | ThreeSlots | ShortRuns => features.cluster.is_none(),
            Restart | Upgrade | Readers | Import => features.cluster.is_some(),
            MajorUpgrade => features.cluster == Some(Engine::Postgres),
            Recode => features.cold != Cold::Off,
            Reset => features.forks,
            Sleep => features.sleeps,
            HandOver => features.heirs,
            ReadPast => features.window && features.cluster.is_none(),
            Restore => features.shipping != BackupPlace::Off,
            BackupOnce | BackupAnew => features.shipping == BackupPlace::Beside,
            Switch | Promote => features.standby,
        }
    }
}

impl RoundFeatures {
    /// The features that every fault and operation of this kind of run fits.
    pub fn widest(cluster: Option<Engine>) -> RoundFeatures {
        let all = RoundFeatures {
            encrypted: true,
            packed: true,
            staggered: true,
            window: true,
            cold: Cold::TwoPlusFour,
            heirs: true,
            reader: true,
            sql: true,
            mount: true,
            shipping: BackupPlace::Beside,
            standby: true,
            forks: true,
            small_disks: true,
            cluster: None,
            sleeps: false,
        };
        cluster.map_or(all, |engine| all.in_cluster(engine, true))
    }

    /// `serve` has its own mount and backup, and its own defaults for compression and staggered writes.
    fn in_cluster(self, engine: Engine, sleeps: bool) -> RoundFeatures {
        RoundFeatures {
            packed: false,
            staggered: false,
            heirs: true,
            reader: false,
            sql: false,
            mount: false,
            shipping: if self.shipping == BackupPlace::Off { BackupPlace::Off } else { BackupPlace::InWriter },
            standby: false,
            forks: false,
            cluster: Some(engine),
            sleeps,
            ..self
        }
    }

    fn draw(random: &mut Xorshift, repertoire: &Repertoire) -> RoundFeatures {
        let shipping =
            [BackupPlace::Off, BackupPlace::InWriter, BackupPlace::Beside, BackupPlace::Beside][random.index(4)];
        let mut of_four = |chances: usize| random.index(4) < chances;
        let features = RoundFeatures {
            encrypted: of_four(2) && repertoire.can_encrypt,
            packed: of_four(2),
            staggered: of_four(2),
            window: of_four(2),
            cold: Cold::TwoPlusFour,
            heirs: of_four(3),
            reader: of_four(3),
            sql: of_four(3) && repertoire.can_sql,
            mount: repertoire.can_fuse,
            shipping,
            standby: of_four(3) && shipping != BackupPlace::Off,
            forks: true,
            small_disks: of_four(1) && repertoire.can_mount,
            cluster: None,
            sleeps: false,
        };
        repertoire.cluster.map_or(features, |engine| features.in_cluster(engine, of_four(2)))
    }

    pub fn names(&self) -> Vec<&'static str> {
        let all = [
            (self.cluster.is_some(), "cluster"),
            (self.encrypted, "encryption"),
            (self.packed, "compression"),
            (self.staggered, "staggered writes"),
            (self.window, "history window"),
            (self.cold == Cold::TwoPlusFour, "2+4 fragments"),
            (self.cold == Cold::ThreePlusThree, "3+3 fragments"),
            (self.heirs && self.cluster.is_none(), "heirs"),
            (self.reader, "reader"),
            (self.sql, "SQLite"),
            (self.mount, "mount"),
            (self.shipping == BackupPlace::InWriter, "backup in the writer"),
            (self.shipping == BackupPlace::Beside, "backup process"),
            (self.standby, "standby"),
            (self.forks, "named forks"),
            (self.small_disks, "small disks in memory"),
            (self.sleeps, "sleep"),
        ];
        all.into_iter().filter_map(|(is_on, name)| is_on.then_some(name)).collect()
    }
}

impl RoundPlan {
    pub fn draw(seed: u64, repertoire: &Repertoire) -> RoundPlan {
        let mut random = Xorshift::new(seed);
        let is_narrow = repertoire.faults.len() < FEW_FAULTS;
        let has_place = |features: &RoundFeatures| {
            let has_faults = !is_narrow || repertoire.faults.iter().all(|fault| fault.fits(features));
            has_faults
                && (repertoire.operations.len() > 3
                    || repertoire.operations.iter().all(|operation| operation.fits(features)))
        };
        // A few faults and operations that were asked for by name get the features that they need.
        let mut features = RoundFeatures::draw(&mut random, repertoire);
        for _ in 0..1000 {
            if !has_place(&features) {
                features = RoundFeatures::draw(&mut random, repertoire);
            }
        }
        // No fault and no operation needs the mount. It draws no number, so it changes nothing else of a plan.
        features.mount &= !seed.is_multiple_of(4);
        // Nor do the form of cold log and the forks draw one.
        features.cold = match seed % 7 {
            0 | 3 | 5 if has_place(&RoundFeatures { cold: Cold::Off, ..features }) => Cold::Off,
            2 | 6 => Cold::ThreePlusThree,
            _ => Cold::TwoPlusFour,
        };
        features.forks &= !seed.is_multiple_of(5) || !has_place(&RoundFeatures { forks: false, ..features });
        let mut faults: Vec<InjectedFault> = repertoire.faults.iter().copied().filter(|m| m.fits(&features)).collect();
        let operations: Vec<Operation> =
            repertoire.operations.iter().copied().filter(|operation| operation.fits(&features)).collect();
        let mut episodes = Vec::new();
        for _ in 0..EPISODES {
            let episode = Episode::draw(&mut random, &faults, &operations);
            // Each jump may age the history window, by a bounded time.
            if episode.faults.contains(&InjectedFault::ClockJump) {
                faults.retain(|fault| *fault != InjectedFault::ClockJump);
            }
            episodes.push(episode);
        }
        RoundPlan { features, episodes }
    }
}

impl Episode {
    fn draw(random: &mut Xorshift, faults: &[InjectedFault], operations: &[Operation]) -> Episode {
        let operation = operations.get(random.index(operations.len() + 1)).copied();
        let mut episode = Episode { faults: Vec::new(), operation, jolt: None };
        for _ in 0..=random.index(3) {
            let Some(fault) = faults.get(random.index(faults.len() + 1)) else { continue };
            let is_a_disk_too_many = operation == Some(Operation::ThreeSlots) && fault.harms_a_disk();
            if !is_a_disk_too_many && episode.faults.iter().all(|other| other.group() != fault.group()) {
                episode.faults.push(*fault);
            }
        }
        episode.jolt = [Jolt::Command, Jolt::Writer].get(random.index(4)).copied().filter(|_| operation.is_some());
        episode
    }

    pub fn describe(&self) -> String {
        let mut names: Vec<String> = self.faults.iter().map(name_of).collect();
        names.extend(self.operation.as_ref().map(name_of));
        names.extend(self.jolt.map(|jolt| match jolt {
            Jolt::Command => "a kill of its command".into(),
            Jolt::Writer => "a kill of the writer in it".into(),
        }));
        if names.is_empty() { "nothing".into() } else { names.join(", ") }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::BTreeSet;

    fn everything() -> Repertoire {
        let faults = InjectedFault::value_variants().to_vec();
        let operations = Operation::value_variants().to_vec();
        Repertoire {
            faults,
            operations,
            cluster: None,
            can_encrypt: true,
            can_sql: true,
            can_mount: true,
            can_fuse: true,
        }
    }

    #[test]
    fn each_fault_meets_each_operation_and_no_episode_loses_two_disks() {
        let mut pairs = BTreeSet::new();
        for seed in 0..5000 {
            let plan = RoundPlan::draw(seed, &everything());
            assert_eq!(plan, RoundPlan::draw(seed, &everything()));
            for Episode { faults, operation, .. } in &plan.episodes {
                assert!(faults.iter().all(|fault| fault.fits(&plan.features)));
                let disks = faults.iter().filter(|fault| fault.harms_a_disk()).count();
                assert!(disks + usize::from(*operation == Some(Operation::ThreeSlots)) <= 1);
                pairs.extend(operation.iter().flat_map(|operation| faults.iter().map(|fault| (*fault, *operation))));
            }
        }
        // Three slots are not combined with the six faults of disks.
        assert_eq!(pairs.len(), pairs_that_fit(None) - 6);
    }

    fn pairs_that_fit(cluster: Option<Engine>) -> usize {
        let widest = RoundFeatures::widest(cluster);
        let faults = InjectedFault::value_variants().iter().filter(|fault| fault.fits(&widest));
        faults.count() * Operation::value_variants().iter().filter(|operation| operation.fits(&widest)).count()
    }

    #[test]
    fn in_a_cluster_each_of_its_faults_meets_each_of_its_operations() {
        let repertoire = Repertoire { cluster: Some(Engine::Postgres), ..everything() };
        let episodes = (0..5000).flat_map(|seed| RoundPlan::draw(seed, &repertoire).episodes);
        let pairs =
            episodes.flat_map(|one| one.faults.into_iter().filter_map(move |fault| Some((fault, one.operation?))));
        assert_eq!(pairs.collect::<BTreeSet<_>>().len(), pairs_that_fit(repertoire.cluster));
        assert_eq!([None, repertoire.cluster].map(pairs_that_fit), [18 * 17, 14 * 13]);
    }

    #[test]
    fn the_three_seeds_of_ci_together_have_every_feature() {
        let names = |seed| RoundPlan::draw(seed, &everything()).features.names();
        let all: BTreeSet<_> = (0..200).flat_map(names).collect();
        assert!(all.contains("mount"));
        assert_eq!(all, [1, 10, 20].into_iter().flat_map(names).collect());
    }

    #[test]
    fn the_cluster_of_ci_has_a_key_a_backup_and_sleep() {
        let plan = RoundPlan::draw(11, &Repertoire { cluster: Some(Engine::Postgres), ..everything() });
        assert_eq!(
            plan.features.names(),
            ["cluster", "encryption", "history window", "2+4 fragments", "backup in the writer", "sleep"]
        );
    }

    #[test]
    fn named_faults_and_operations_get_their_features() {
        let asked =
            Repertoire { faults: vec![InjectedFault::BucketFull], operations: vec![Operation::Switch], ..everything() };
        for seed in 0..50 {
            let features = RoundPlan::draw(seed, &asked).features;
            assert!(features.standby && features.small_disks, "{features:?}");
        }
    }
}
