//! The scenarios that are searched: which faults may come together, and how many of each.

use crate::explore::Bounds as Size;
use crate::explore::rules::MoveLimits;

pub struct Scenario {
    pub name: &'static str,
    pub bounds: MoveLimits,
    /// The number of states at which a small search stops.
    pub states: usize,
}

pub fn all(size: Size) -> Vec<Scenario> {
    let full = size == Size::Full;
    // The first number is for a small search, the second for a full one.
    let n = |small: u8, big: u8| if full { big } else { small };
    let b = MoveLimits { mtrs: n(1, 3).into(), opens: n(2, 3), reads: 1, kills: n(2, 4), ..MoveLimits::default() };
    let s = |name: &'static str, bounds: MoveLimits| Scenario { name, bounds, states: 200_000 };
    vec![
        s("plain", MoveLimits { mtrs: n(2, 4).into(), opens: n(2, 4), halves: true, ..b }),
        s("opens that die", MoveLimits { opens: n(3, 4), kills: n(3, 5), fails: n(0, 1), ..b }),
        s("late writes", MoveLimits { flight: true, opens: n(1, 3), ..b }),
        s("power cuts", MoveLimits { flight: true, kills: n(1, 2), cuts: n(1, 2), opens: n(1, 3), torn: full, ..b }),
        s("away and back", MoveLimits { leaves: n(1, 2), rejoins: n(1, 3), opens: n(1, 2), kills: 1, mtrs: 2, ..b }),
        s(
            "hung writes",
            MoveLimits { flight: true, leaves: 1, rejoins: 1, opens: 1, kills: 1, cuts: n(0, 1), fails: n(0, 1), ..b },
        ),
        s(
            "blank disks",
            MoveLimits { blanks: n(1, 2), hurt: n(1, 2).into(), rejoins: n(1, 2), opens: n(1, 3), kills: n(1, 3), ..b },
        ),
        s("stale disks", MoveLimits { stales: 1, hurt: 1, rejoins: 1, opens: n(1, 2), kills: n(1, 2), ..b }),
        s(
            "rot",
            MoveLimits { rots: n(1, 2), super_rots: 1, hurt: n(1, 2).into(), opens: n(1, 2), kills: n(1, 2), ..b },
        ),
        s("vanished files", MoveLimits { losses: n(1, 2), hurt: n(1, 2).into(), opens: 2, kills: n(2, 3), ..b }),
        s(
            "zombies",
            MoveLimits {
                zombies: true,
                split: true,
                opens: 1,
                kills: n(0, 1),
                reads: n(0, 1),
                mtrs: n(1, 2).into(),
                ..b
            },
        ),
        s(
            "zombies with late writes",
            MoveLimits { zombies: true, flight: true, opens: n(1, 2), kills: n(0, 1), cuts: n(0, 1), mtrs: 2, ..b },
        ),
        s(
            "zombies and blank disks",
            MoveLimits {
                zombies: true,
                blanks: n(1, 2),
                hurt: n(1, 2).into(),
                rejoins: 1,
                opens: 1,
                kills: n(0, 1),
                ..b
            },
        ),
        s(
            "openers that race",
            MoveLimits { zombies: true, opens: n(2, 3), kills: n(1, 2), reads: n(0, 1), mtrs: 1, ..b },
        ),
        s(
            "merging and tidying",
            MoveLimits {
                flight: true,
                cuts: 1,
                merges: n(1, 2),
                tidies: n(1, 2),
                opens: n(1, 2),
                kills: n(1, 2),
                super_rots: n(0, 1),
                hurt: n(0, 1).into(),
                ..b
            },
        ),
        s(
            "clean ends",
            MoveLimits { closes: n(1, 2), opens: 2, kills: 1, flight: full, leaves: 1, zombies: full, ..b },
        ),
        s(
            "zeroing and power cuts",
            MoveLimits {
                zeroings: n(1, 2),
                cuts: 1,
                merges: 1,
                opens: n(1, 2),
                kills: n(1, 2),
                reads: n(0, 1),
                flight: full,
                ..b
            },
        ),
        s(
            "zeroing and closes",
            MoveLimits {
                zeroings: n(1, 2),
                closes: 1,
                leaves: 1,
                rejoins: 1,
                opens: n(1, 2),
                kills: n(0, 1),
                reads: n(0, 1),
                ..b
            },
        ),
        s(
            "zeroing by zombies",
            MoveLimits {
                zeroings: n(1, 2),
                zombies: true,
                whole_phases: !full,
                repairs: n(1, 2),
                opens: 1,
                kills: n(0, 1),
                reads: 0,
                mtrs: n(1, 2).into(),
                ..b
            },
        ),
        s(
            "zeroing, older segments",
            MoveLimits {
                zeroings: n(1, 3),
                lockstep: true,
                stales: 1,
                only_segments: true,
                hurt: 1,
                repairs: n(1, 2),
                mtrs: n(4, 6).into(),
                closes: n(2, 3),
                kills: n(0, 2),
                reads: 0,
                ..b
            },
        ),
        s("copies put back", MoveLimits { copies: 1, restores: 1, mtrs: n(2, 4).into(), opens: n(2, 3), ..b }),
        s(
            "copies put back, lower numbers",
            MoveLimits { copies: 1, restores: n(1, 2), lower: true, mtrs: n(2, 4).into(), opens: n(2, 3), ..b },
        ),
        s(
            "past the promise",
            MoveLimits {
                mtrs: n(1, 2).into(),
                blanks: 2,
                hurt: 2,
                beyond: true,
                opens: 2,
                reads: n(0, 1),
                kills: 2,
                rejoins: n(0, 1),
                ..b
            },
        ),
    ]
}
