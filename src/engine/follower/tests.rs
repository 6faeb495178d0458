//! A hold covers each view, also one that is made while the page table changes.

use super::*;
use crate::engine::recovery::recover::recover;
use crate::engine::slot::placement::Azs;
use crate::engine::slot::workers::start;
use crate::{PageId, Volume};

fn with_follower(test: impl FnOnce(&Volume, &Follower)) {
    let (dir, options) = (tempfile::tempdir_in(env!("CARGO_MANIFEST_DIR")).unwrap(), Options::default());
    let volume = Volume::create(dir.path(), &options).unwrap();
    let workers = start(&Azs::open(&dir.path().into(), false, false).unwrap(), &options).unwrap();
    test(&volume, &Follower::new(&*workers, &recover(&*workers).unwrap(), &options).unwrap());
}

#[test]
fn a_hold_is_raised_only_when_the_newer_page_table_is_shown() {
    with_follower(|volume, follower| {
        let old = follower.hold();
        let mut mtr = volume.begin();
        mtr.patch(PageId::ROOT, 0, b"x");
        mtr.commit().unwrap().wait().unwrap();
        volume.snapshot("a checkpoint").unwrap();
        let health = volume.health();
        // The follower is on its way to the checkpoint, and new views still get the old page table.
        follower.replay.lock().skip_to(health.redo);
        assert!(old.0 < health.redo && follower.hold() == old);
        follower.reach(health.vdl, Duration::ZERO).unwrap();
        assert_eq!(follower.hold(), (health.redo, health.redo));
    });
}

#[test]
fn the_page_table_stays_until_a_new_view_is_registered() {
    with_follower(|_, follower| {
        let (handles, has_locked) = (Arc::strong_count(&follower.reads), std::sync::Barrier::new(2));
        std::thread::scope(|scope| {
            // This thread holds the view up just before it is registered. By then the view has a handle of `reads`.
            let stays = scope.spawn(|| {
                let _views = follower.reads.views.lock();
                has_locked.wait();
                crate::waits::until(|| Arc::strong_count(&follower.reads) != handles);
                follower.shown.is_locked()
            });
            has_locked.wait();
            let _view = follower.view(Duration::ZERO);
            assert!(stays.join().unwrap());
        });
    });
}

crate::base::bugs::noticed! {
    HoldBeforeChange by a_hold_is_raised_only_when_the_newer_page_table_is_shown
    ViewInTwoSteps by the_page_table_stays_until_a_new_view_is_registered
}
