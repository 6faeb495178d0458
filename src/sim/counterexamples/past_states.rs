//! Past states: what retains them, going back to them, and what a crash leaves of both. An extent is one frame here.

use crate::base::time::time_of;
use crate::engine::writer::checkpoint::rewind::Rewind;
use crate::error::OpenError;
use crate::sim::counterexamples::reclaiming::{
    TURNS, dead_frames, has_first_frame, named_next, old_page_in_a_dead_frame, reclaim,
};
use crate::sim::scenario::{CallFate, Opening, Passed, ScriptedWriter, Testbed, ensure};
use crate::volume::history::Point;

/// Page 1 holds x at the snapshot "x", and y afterwards.
fn x_then_y(testbed: &Testbed) -> Passed<ScriptedWriter> {
    let w = testbed.create()?;
    w.append(&[(1, 1)])?;
    w.land_on("ABCDEF")?;
    w.snapshot("x")?;
    w.append(&[(1, 2)])?;
    w.land_on("ABCDEF")?;
    Ok(w)
}

/// Everything else in the frame of x is dead, and only the snapshot needs x.
pub fn a_snapshot_keeps_its_page_table() -> Passed {
    let testbed = Testbed::reclaiming();
    let w = x_then_y(&testbed)?;
    dead_frames(&w, 3)?;
    reclaim(&w, "ABCDEF", || false)?;
    w.drop_cache();
    w.check_state(&Point::from("x"))?;
    w.check_newest()?;
    w.kill();
    testbed.open("ABCDEF")?.check_state(&Point::from("x"))
}

/// The frame of x was emptied while y was the newest state. A rewind makes x the newest state again, and the snapshot
/// is deleted, so nothing but the newest state needs the frame.
pub fn an_old_extent_may_hold_the_newest_state() -> Passed {
    let testbed = Testbed::reclaiming();
    let w = x_then_y(&testbed)?;
    dead_frames(&w, 3)?;
    reclaim(&w, "ABCDEF", || false)?;
    w.rewind(&Point::from("x"))?;
    w.delete_snapshot("x")?;
    w.checkpoint("ABCDEF")?;
    // Reclaiming may relocate x, and must not punch its frame before that.
    for _ in 0..20 {
        w.run_background(20)?;
        w.land_on("ABCDEF")?;
        w.drop_cache();
        w.check_newest()?;
    }
    w.kill();
    testbed.open("ABCDEF")?;
    Ok(())
}

/// The writer dies before a superblock names the manifest of its rewind to x.
pub fn an_opener_replays_a_rewind() -> Passed {
    let testbed = Testbed::new();
    let w = x_then_y(&testbed)?;
    w.allocate_ahead(1 << 20)?;
    w.rewind_unnamed(&Point::from("x"))?;
    w.append(&[(3, 7)])?;
    w.land_on("ABCDEF")?;
    w.kill();
    testbed.open("ABCDEF")?;
    Ok(())
}

/// The writer dies before a superblock names the manifest of its rewind, and the next one closes at once.
pub fn a_clean_close_names_the_rewind_in_the_log() -> Passed {
    let testbed = Testbed::new();
    let w = x_then_y(&testbed)?;
    w.allocate_ahead(1 << 20)?;
    w.rewind_unnamed(&Point::from("x"))?;
    w.kill();
    testbed.open("ABCDEF")?.close("ABCDEF")?;
    testbed.open("ABCDEF")?;
    Ok(())
}

/// A rewind is in the log and no superblock names it yet. The next rewind begins and is given up; then the volume is
/// closed.
pub fn giving_up_a_rewind_keeps_the_one_before() -> Passed {
    let testbed = Testbed::new();
    let w = x_then_y(&testbed)?;
    w.allocate_ahead(1 << 20)?;
    w.rewind_before_superblocks(&Point::from("x"))?;
    ensure(w.shared.checkpointer.running().is_some(), "script: the rewind's manifest is already named")?;
    let view = w.shared.view();
    let lsn = view.lsn();
    let next = Rewind::begin(&w.shared.checkpointer, view, lsn).map_err(|e| format!("script: {e}"))?;
    ensure(next.give_up(&w.shared.checkpointer), "script: the rewind was not given up")?;
    w.pause_workers("");
    w.close("ABCDEF")?;
    testbed.open("ABCDEF")?;
    Ok(())
}

/// The writer dies before a superblock names the manifest that has the snapshot "y". The next opener sees the snapshot,
/// so every later one must see it, too.
pub fn a_snapshot_survives_before_a_superblock_names_it() -> Passed {
    let testbed = Testbed::new();
    let w = x_then_y(&testbed)?;
    w.allocate_ahead(1 << 20)?;
    w.snapshot_unnamed("y")?;
    w.kill();
    let next = testbed.open("ABCDEF")?;
    next.check_state(&Point::from("y"))?;
    next.check_state(&Point::from("x"))?;
    next.checkpoint("ABCDEF")?;
    next.kill();
    testbed.open("ABCDEF")?.check_state(&Point::from("y"))
}

/// A manifest that frees a frame is in the log, and its writer dies before a superblock names it. The next opener goes
/// on from this manifest but punches nothing by it, because a later opener may read the older one again.
pub fn an_opener_frees_nothing_by_an_unnamed_manifest() -> Passed {
    let (testbed, w) = old_page_in_a_dead_frame()?;
    named_next(&w)?;
    w.kill();
    let next = testbed.open("ABCDEF")?;
    let gone = || !has_first_frame(&testbed, "A");
    let (manifest, before) =
        (|| next.shared.replicator().copies().manifest(), next.shared.replicator().copies().manifest());
    for _ in 0..TURNS {
        ensure(!gone() || manifest() > before, "S6: punched before a superblock names its manifest")?;
        next.run_background(1100)?;
        next.land_on("ABCDEF")?;
    }
    next.snapshot("y")?;
    reclaim(&next, "ABCDEF", gone)?;
    ensure(gone(), "G1: the frame is not punched after a manifest was named")?;
    next.check_state(&Point::from("y"))?;
    next.kill();
    testbed.open("ABCDEF")?.check_state(&Point::from("y"))
}

/// A clone has begun. Before its segments are shared, its origin would punch a frame that the clone's manifest leads
/// to.
pub fn nothing_is_punched_while_a_clone_shares_segments() -> Passed {
    let (testbed, w) = old_page_in_a_dead_frame()?;
    w.checkpoint("ABCDEF")?;
    let beginning = w.shared.beginning(uuid::Uuid::nil(), w.view().0.lsn()).ok_or("script: no slot is complete")?;
    ensure(beginning.superblocks.len() == 6, "script: some slots are not complete")?;
    reclaim(&w, "ABCDEF", || false)?;
    w.kill();
    testbed.become_clone(&beginning.superblocks)?;
    drop(beginning);
    testbed.open("ABCDEF")?;
    Ok(())
}

/// A clone of the newest state begins before that state is durable. The segments that it would share end before it.
pub fn a_clone_by_reflink_waits_until_its_state_is_durable() -> Passed {
    let testbed = Testbed::new();
    let w = testbed.create()?;
    w.append(&[(1, 1)])?;
    w.land_on("ABCDEF")?;
    w.append(&[(1, 2)])?;
    let (view, _) = w.newest_view();
    let map = view.layers().ok_or("script: the view is gone")?;
    let is_in = || w.shared.is_in(&w.shared.beginning_now(uuid::Uuid::nil()), &map, view.lsn());
    ensure(!is_in(), "S1: the clone lacks the log of its state")?;
    w.land_on("ABCDEF")?;
    ensure(is_in(), "script: the state is still not durable")
}

/// Three commits with time between them. The time after the second one must give the second one.
pub fn a_point_in_time_means_the_last_commit_before_it() -> Passed {
    let testbed = Testbed::new();
    let w = testbed.create()?;
    w.append(&[(1, 1)])?;
    w.land_on("ABCDEF")?;
    w.tick(50)?;
    let y = w.append(&[(1, 2)])?;
    w.land_on("ABCDEF")?;
    w.tick(50)?;
    let then = time_of(w.shared.clock.wall_us());
    w.tick(50)?;
    w.append(&[(1, 3)])?;
    w.land_on("ABCDEF")?;
    let found = w.shared.views.find(|finder| finder.at_time(then)).map_err(|e| format!("S1: {e}"))?;
    ensure(found.moment.lsn == y.end, &format!("S1: found the state at {}, expected {}", found.moment.lsn, y.end))
}

/// The volume goes back to x, and the frames of x and y die. The state before the rewind, y, can still be restored.
pub fn a_rewind_can_be_undone() -> Passed {
    let testbed = Testbed::reclaiming();
    let w = x_then_y(&testbed)?;
    let undo = w.rewind(&Point::from("x"))?;
    w.append(&[(1, 3)])?;
    w.land_on("ABCDEF")?;
    dead_frames(&w, 3)?;
    reclaim(&w, "ABCDEF", || false)?;
    w.drop_cache();
    w.check_state(&Point::Lsn(undo))?;
    w.rewind(&Point::Lsn(undo))?;
    w.check_newest()?;
    w.kill();
    testbed.open("ABCDEF")?;
    Ok(())
}

/// The process that makes a clone dies, first before the clone is whole, then after its last step, which two slots
/// missed.
pub fn an_unfinished_clone_is_no_volume() -> Passed {
    let refused = |opening| match opening {
        Opening::Refused(OpenError::UnfinishedClone(_)) => Ok(()),
        Opening::Refused(e) => Err(format!("A1: an unfinished clone is refused for another reason: {e}")),
        _ => Err("S1: a clone without all of its pages passes for a volume".to_string()),
    };
    let testbed = Testbed::new();
    let w = testbed.create_clone()?;
    w.append(&[(1, 1)])?;
    w.land_on("ABCDEF")?;
    w.kill();
    refused(testbed.open_with("ABCDEF", |_| CallFate::Proceed)?)?;

    let testbed = Testbed::new();
    let w = testbed.create_clone()?;
    w.append(&[(1, 1)])?;
    w.land_on("ABCDEF")?;
    w.shared.replicator().superblocks().finish_clone();
    w.checkpoint("ABCD")?;
    w.kill();
    testbed.open("CDEF")?;
    Ok(())
}
