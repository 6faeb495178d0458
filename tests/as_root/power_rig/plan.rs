//! The workload and the options that a seed stands for.

use crate::common::Random;
use quorate::{Cold, Options};

pub const CLIENTS_MAX: usize = 4;
pub const SEGMENT: u64 = 64 << 20;
pub const STRIPE: u64 = 8 << 20;

/// All clients take each step together.
#[derive(Clone, Copy, Debug)]
pub enum Step {
    Small(u64),
    /// Small commits of the first client, one at a time.
    Lone(u64),
    /// One commit in eight is large.
    Mixed(u64),
    /// Large commits up to shortly before the segment's end, so that the next step crosses it.
    FillSegment,
    /// Milliseconds, for the work of an idle volume.
    Pause(u64),
    Compact,
    Reopen,
    /// Large commits beyond the first stripe.
    FillStripe,
    Recode(Cold),
}
use Step::{Compact, FillSegment, FillStripe, Lone, Mixed, Pause, Recode, Reopen, Small};

/// Each run begins so.
pub const FIRST: &[Step] = &[Lone(200), Pause(250), Lone(100)];
/// After a cut, and in the short form of the tests.
pub const BRIEF: &[Step] = &[Small(30), Pause(250), Mixed(16), Reopen, Small(20)];
/// After the last commit the first stripe is coded, goes back, and is coded again.
pub const SWAPS: &[Step] = &[FillStripe, Reopen, Recode(Cold::ThreePlusThree), Recode(Cold::TwoPlusFour)];
const LONE: &[Step] =
    &[Small(50), Pause(1200), Small(1500), Pause(1000), Small(800), Reopen, Small(50), Pause(50), Small(50)];
const BUSY: &[Step] = &[Small(100), Pause(400), Mixed(100), Reopen, Small(100), Pause(250), Mixed(50)];
#[rustfmt::skip]
const ROLLING: &[Step] = &[
    FillSegment, Pause(300), Small(300), Compact, Pause(300),
    FillSegment, Small(300), Compact, Reopen, Small(50),
    FillSegment, Pause(600), Small(400),
];

#[derive(Clone, Copy, Debug)]
pub struct Plan {
    pub name: &'static str,
    pub steps: &'static [Step],
    pub clients: usize,
    /// Transactions on tables, in place of changes to pages.
    pub tables: bool,
    /// Three, or one for all six slots.
    pub disks: usize,
    /// Commits that a client makes before it waits.
    pub in_flight: u64,
    pub small_blocks: bool,
    stagger: bool,
    pack: bool,
    key: bool,
    io_uring: bool,
    zero_ahead: bool,
}

impl Plan {
    /// Any ten seeds in a row have each workload twice, and each option on and off.
    pub fn of(seed: u64) -> Plan {
        let (name, steps, clients, tables) = [
            ("lone commits", LONE, 1, false),
            ("a bank of four threads", BUSY, CLIENTS_MAX, true),
            ("pages of four threads", BUSY, CLIENTS_MAX, false),
            ("rolling segments", ROLLING, 1, false),
            ("a bank of one thread", BUSY, 1, true),
        ][(seed % 5) as usize];
        Plan {
            name,
            steps,
            clients,
            tables,
            disks: if seed % 3 == 2 { 1 } else { 3 },
            in_flight: if clients > 1 && Random::new(seed).below(2) == 0 { 4 } else { 1 },
            small_blocks: seed % 2 == 1 || std::env::var_os("QUORATE_SMALL_BLOCKS").is_some(),
            stagger: seed % 4 == 1,
            pack: seed % 7 >= 4,
            key: cfg!(feature = "encrypt") && seed % 8 >= 6,
            io_uring: seed % 9 != 3,
            zero_ahead: seed % 9 != 7,
        }
    }

    /// Whether the slots of one ext4 share flushes, where the kernel allows io_uring.
    pub fn shares_flushes(&self) -> bool {
        self.zero_ahead && self.io_uring
    }

    pub fn options(&self) -> Options {
        let options = Options::default().pg_size(SEGMENT).checkpoint_bytes(2 << 20).write_buffer_bytes(64 << 10);
        #[cfg(feature = "encrypt")]
        let options = options.keys(self.key.then(|| quorate::Keys::secret(quorate::Secret::new(&[7; 32]))));
        let options = options.small_blocks(self.small_blocks);
        options.stagger(self.stagger).pack(self.pack).io_uring(self.io_uring).zero_ahead(self.zero_ahead)
    }
}

impl std::fmt::Display for Plan {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let traits = [
            (self.disks == 1, "one disk"),
            (self.in_flight > 1, "several in flight"),
            (self.small_blocks, "small blocks"),
            (self.stagger, "staggered"),
            (self.pack, "packed"),
            (self.key, "a key"),
            (!self.io_uring, "no io_uring"),
            (!self.zero_ahead, "no zeroing"),
        ];
        f.write_str(self.name)?;
        traits.iter().filter(|(is_on, _)| *is_on).try_for_each(|(_, name)| write!(f, ", {name}"))
    }
}
