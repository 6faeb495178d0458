//! The profile of a simulated run: how often each kind of step is taken, and which special cases the run covers. Runs
//! with different profiles find more than equal runs do (Groce et al., "Swarm Testing", ISSTA 2012).

use crate::sim::faults::Fault;
use crate::sim::random::Random;

/// The profile of one run.
pub struct Profile {
    steps: [(StepKind, usize); 17],
    total: usize,
    /// A second opener may open between two calls of the first.
    pub races: bool,
    /// The kind of damage that this run injects most.
    pub favourite_damage: Option<usize>,
    /// One MTR in 40 spans several groups. Runs without them get more of everything else.
    pub large: bool,
    /// A scrub gets the time to end before anything else happens.
    pub undisturbed_scrubs: bool,
    /// Space is reclaimed. Some MTRs rewrite many pages, so that frame after frame holds nothing live.
    pub reclaims: bool,
    /// Checkpoints write runs instead of leaves.
    pub runs: bool,
    /// Writers live longer, so that they also reclaim space of their own epoch.
    pub long_writers: bool,
    /// One MTR in four is large: the log runs through its ring several times.
    pub large_log: bool,
    /// The log begins just below [`EXTENT_EDGE`](crate::sim::run::EXTENT_EDGE), and large MTRs cross it.
    pub extent_edge: bool,
    /// The log begins at one of [`HIGH_ADDRESSES`](crate::sim::run::HIGH_ADDRESSES).
    pub high_addresses: bool,
    /// Snapshots are taken, and the volume is rewound to them and to other states.
    pub rewinds: bool,
    /// Pages are packed.
    pub packs: bool,
    /// Two slots get small groups later than the others.
    pub staggers: bool,
    /// The volume has blocks of 512 bytes.
    pub small_blocks: bool,
    /// Clients also make commits that change nothing.
    pub commits_nothing: bool,
    /// Writers encrypt the volume, change its keys, and reseal it.
    pub seals: bool,
    /// Writers keep cold log in fragments.
    pub codes: bool,
    /// A member follows the writers, and is the witness of openers.
    pub follows: bool,
    /// In [`Mode::Beyond`](crate::sim::Mode::Beyond): all slots lose the newest decision at once.
    pub loses_decisions: bool,
}

/// The kinds of steps of a run.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum StepKind {
    Disks,
    Job,
    Reserve,
    Publish,
    Time,
    Read,
    TakeView,
    ReadView,
    SlotCondition,
    Kill,
    PowerCut,
    Close,
    ReadOnly,
    TakeOver,
    Damage,
    Scrub,
    Open,
}

/// Weights of the steps in half of all runs.
const USUAL: [(StepKind, usize); 17] = [
    (StepKind::Disks, 300),
    (StepKind::Job, 120),
    (StepKind::Reserve, 200),
    (StepKind::Publish, 140),
    (StepKind::Time, 70),
    (StepKind::Read, 60),
    (StepKind::TakeView, 20),
    (StepKind::ReadView, 20),
    (StepKind::SlotCondition, 15),
    (StepKind::Kill, 7),
    (StepKind::PowerCut, 4),
    (StepKind::Close, 5),
    (StepKind::ReadOnly, 10),
    (StepKind::TakeOver, 5),
    (StepKind::Damage, 7),
    (StepKind::Scrub, 6),
    (StepKind::Open, 17),
];

impl Profile {
    /// Draws a profile. Half of all runs have the usual weights.
    pub fn new(random: &mut Random) -> Profile {
        let mut steps = USUAL;
        let unusual = random.one_in(2);
        if unusual {
            for (step, weight) in &mut steps {
                let factors = match step {
                    StepKind::Disks | StepKind::Job | StepKind::Reserve | StepKind::Publish => [1, 1, 1, 2],
                    StepKind::Open => [1, 1, 2, 4],
                    _ => [0, 1, 1, 6],
                };
                *weight *= factors[random.below(4)];
            }
        }
        let reclaims = random.one_in(12);
        let long_writers = reclaims && random.one_in(2);
        if long_writers {
            for (step, weight) in &mut steps {
                match step {
                    StepKind::Reserve | StepKind::Publish => *weight *= 2,
                    StepKind::Time => *weight *= 3,
                    StepKind::Kill | StepKind::PowerCut | StepKind::TakeOver | StepKind::Close => {
                        *weight = weight.div_ceil(4)
                    }
                    _ => (),
                }
            }
        }
        let total = steps.iter().map(|s| s.1).sum();
        let favourite_damage = (unusual && random.one_in(2)).then(|| random.below(9));
        let (races, large, undisturbed_scrubs) = (random.one_in(2), !unusual || random.one_in(2), random.one_in(6));
        let rare = random.below(1000);
        let runs = random.one_in(2);
        Profile {
            steps,
            total,
            races,
            favourite_damage,
            large,
            undisturbed_scrubs,
            reclaims,
            runs,
            long_writers,
            large_log: rare == 0,
            extent_edge: (1..=8).contains(&rare),
            high_addresses: (29..=58).contains(&rare),
            rewinds: false,
            packs: false,
            staggers: false,
            small_blocks: false,
            commits_nothing: false,
            seals: false,
            codes: false,
            follows: false,
            loses_decisions: (9..=28).contains(&rare),
        }
    }

    pub fn block_size(&self) -> u32 {
        if self.small_blocks { 512 } else { 4096 }
    }

    pub fn next(&self, random: &mut Random) -> StepKind {
        let mut left = random.below(self.total);
        for (step, weight) in self.steps {
            if left < weight {
                return step;
            }
            left -= weight;
        }
        StepKind::Disks
    }
}

/// By which factor each fault strikes more often than usual in a run; 0 is never. Faults behind [`Fault::ClockAhead`] have
/// generators of their own.
pub fn rates(random: &mut Random) -> [usize; Fault::COUNT] {
    let unusual = random.one_in(2);
    std::array::from_fn(|i| if unusual && i <= Fault::ClockAhead as usize { [0, 1, 1, 8][random.below(4)] } else { 1 })
}
