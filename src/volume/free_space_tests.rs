//! Tests how much dead log the cleaner leaves on disks with free space. Small units let a little data show it.

use crate::random::Random;
use crate::{Options, Volume};

const PAGE: usize = 16 << 10;
const LIVE: u64 = 32 << 20;

/// Overwrites random pages, and returns the log that was kept then, and after `compact`.
fn kept_log(options: Options) -> [u64; 2] {
    let dir = tempfile::tempdir_in(env!("CARGO_MANIFEST_DIR")).unwrap();
    let options = Options { reclaim_unit: 1 << 20, ..options.checkpoint_bytes(1 << 20) };
    let volume = Volume::create(dir.path(), &options).unwrap();
    let mut mtr = volume.begin();
    let pages: Vec<_> = (0..LIVE as usize / PAGE).map(|_| mtr.alloc().unwrap()).collect();
    mtr.commit().unwrap().wait().unwrap();
    let mut random = Random::seeded();
    let again = (0..pages.len() * 3 / 4).map(|_| pages[random.index(pages.len())]);
    for some in pages.iter().copied().chain(again).collect::<Vec<_>>().chunks(32) {
        let mut mtr = volume.begin();
        for page in some {
            mtr.put(*page, vec![7; PAGE]);
        }
        mtr.commit().unwrap().wait().unwrap();
    }
    let kept = || volume.health().space.allocated;
    crate::waits::until(|| !options.eager_reclaim || kept() < LIVE / 2 * 3);
    let before = kept();
    assert!(volume.compact(std::time::Duration::from_secs(120)));
    [before, kept()]
}

#[test]
#[ignore = "slow: .ci/tests runs it"]
fn dead_log_gathers_on_disks_with_space_unless_reclaiming_is_eager() {
    for is_eager in [false, true] {
        let [busy, compacted] = kept_log(Options::default().eager_reclaim(is_eager));
        assert!((is_eager || busy > LIVE / 5 * 8) && compacted < LIVE / 10 * 13, "{is_eager}: {busy}, {compacted}");
    }
}
