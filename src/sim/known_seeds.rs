//! Seeds with a known result. `tests/regression_seeds.rs` has those that once failed.

use crate::sim::{Mode, Simulation};

/// The hash of [`HASHED`] together. It changes whenever an event of these runs does. Then take the new one from the
/// failing test, if it is the same in a debug and in a release build.
const EXPECTED_HASH: u64 = 0xAE99_808C_4662_E8FE;

/// Short runs, within the promise and beyond.
const HASHED: [(u64, Mode); 4] = [(1, Mode::Atlas), (7, Mode::Atlas), (12, Mode::Atlas), (5, Mode::Beyond)];

#[test]
fn a_run_has_the_same_hash_in_every_build() {
    let hash = HASHED.iter().fold(0_u64, |all, (seed, mode)| {
        let report = Simulation::new(*seed).steps(150).mode(*mode).run().expect("no check fails");
        all.rotate_left(1) ^ report.hash
    });
    assert_eq!(hash, EXPECTED_HASH, "events have changed, or depend on the build: the hash is {hash:#018X}");
}

#[cfg(quorate_bugs)]
#[test]
fn the_first_run_notices_the_seeded_bugs_of_empty_commits() {
    use crate::base::bugs::{Bug, with};
    for bug in [Bug::EmptyUnfenced, Bug::EmptyByOldFence] {
        let failure = with(bug, || Simulation::new(0).run()).expect_err("the bug is noticed");
        assert!(failure.what.contains("I79"), "{bug:?}: {}", failure.what);
    }
}
