//! Reclaiming: which ranges may be punched, when, and what must be relocated before. An extent is one frame here.

use crate::base::lsn::{Lsn, Slot, format};
use crate::engine::checkpoint::freed::LogRange;
use crate::engine::format::file_name::FileName;
use crate::engine::writer::checkpoint::CleanedLog;
use crate::sim::scenario::{CallFate, Op, Passed, ScriptedWriter, Testbed, ensure, slot};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

/// Turns of the background work within which reclaiming is complete.
pub const TURNS: usize = 60;

/// Page 1, then three frames of versions of page 2: of the first frame only page 1 is live.
pub fn old_page_in_a_dead_frame() -> Passed<(Testbed, ScriptedWriter)> {
    let testbed = Testbed::reclaiming();
    let w = testbed.create()?;
    w.append(&[(1, 1)])?;
    w.land_on("ABCDEF")?;
    dead_frames(&w, 3)?;
    Ok((testbed, w))
}

/// Fills `frames` frames with versions of page 2, of which only the last one is live.
pub fn dead_frames(w: &ScriptedWriter, frames: u64) -> Passed {
    dead_frames_on(w, frames, "ABCDEF")
}

/// As `dead_frames`, while writes land on the slots in `lands`.
fn dead_frames_on(w: &ScriptedWriter, frames: u64, lands: &str) -> Passed {
    let end = w.shared.log_buffer.tail() + frames * format::FRAME;
    let mut byte = 0;
    while w.shared.log_buffer.tail() < end {
        byte = byte % 200 + 1;
        w.append(&[(2, byte); 40])?;
        w.land_on(lands)?;
    }
    Ok(())
}

/// Reclaims all that can be reclaimed, while writes land on the slots in `lands`, or until `enough` returns true.
pub fn reclaim(w: &ScriptedWriter, lands: &str, mut enough: impl FnMut() -> bool) -> Passed {
    w.checkpoint(lands)?;
    w.shared.ask_for_space();
    for _ in 0..TURNS {
        w.run_background(1100)?;
        w.land_on(lands)?;
        if enough() {
            return Ok(());
        }
    }
    Ok(())
}

/// The slot's segment still holds the log's first group.
pub fn has_first_frame(testbed: &Testbed, name: &str) -> bool {
    testbed.verifies(name, Lsn(4096), 1)
}

/// Returns a function that tells whether a worker has punched since.
fn punches(w: &ScriptedWriter) -> impl Fn() -> bool {
    let punched = Arc::new(AtomicBool::new(false));
    let seen = punched.clone();
    w.hook(move |c| {
        seen.fetch_or(c.op == Op::Punch, Ordering::Relaxed);
        CallFate::Proceed
    });
    move || punched.load(Ordering::Relaxed)
}

/// The live page is relocated, the frame is punched on all slots, and the page is still there, also for the next
/// opener.
pub fn a_dead_frame_is_punched() -> Passed {
    let (testbed, w) = old_page_in_a_dead_frame()?;
    reclaim(&w, "ABCDEF", || false)?;
    for name in ["A", "B", "C", "D", "E", "F"] {
        ensure(!has_first_frame(&testbed, name), &format!("G1: {name} keeps a dead frame"))?;
    }
    w.check_newest()?;
    w.kill();
    testbed.open("ABCDEF")?;
    Ok(())
}

/// None of the relocated records becomes durable, so the old ones must stay.
pub fn nothing_is_punched_before_a_manifest_frees_it() -> Passed {
    let testbed = Testbed::reclaiming();
    let w = testbed.create()?;
    w.append(&[(1, 1)])?;
    w.land_on("ABCDEF")?;
    dead_frames(&w, 1)?;
    w.checkpoint("ABCDEF")?;
    w.shared.ask_for_space();
    for _ in 0..TURNS {
        w.run_background(1100)?;
    }
    testbed.drop_writes(&w, "ABCDEF");
    w.kill();
    testbed.open("ABCDEF")?;
    Ok(())
}

/// Another writer opens the volume when the manifest is named, before the first writer has checked the fence.
pub fn an_overtaken_writer_punches_nothing() -> Passed {
    let (testbed, w) = old_page_in_a_dead_frame()?;
    w.checkpoint("ABCDEF")?;
    w.shared.ask_for_space();
    let punched = punches(&w);
    let manifest = || w.shared.replicator().copies().manifest().0;
    let before = manifest();
    let named = || manifest() > before && w.shared.replicator().superblocks().round() == Some(true);
    for _ in 0..TURNS {
        w.run_background(20)?;
        if named() {
            break;
        }
        w.land_on("ABCDEF")?;
    }
    ensure(named() && !punched(), "script: the manifest is not named, or the frame is already punched")?;
    testbed.open("ABCDEF")?;
    for _ in 0..TURNS {
        w.run_background(1100)?;
    }
    ensure(!punched(), "S6: an overtaken writer punches")?;
    ensure(w.shared.tickets.is_over(), "script: the old writer does not know of its successor")
}

/// A fence check for earlier ranges is under way when superblocks name the next manifest. It may have missed an opener
/// that came in between, so the new range waits for the next check.
pub fn a_range_freed_during_a_fence_check_waits_for_the_next() -> Passed {
    let (testbed, w) = old_page_in_a_dead_frame()?;
    reclaim(&w, "ABCDEF", || !has_first_frame(&testbed, "A"))?;
    dead_frames(&w, 3)?;
    let run = named_next(&w)?;
    let there = || (run.from.0..run.to.0).step_by(4096).any(|at| testbed.verifies("A", Lsn(at), 1));
    ensure(there(), "script: the range is already punched")?;
    Slot::ALL.into_iter().for_each(|slot| w.shared.replicator().punching().punch_all_again(slot));
    w.hold_fence_checks();
    w.run_background(1100)?;
    w.pause_workers("");
    for _ in 0..3 {
        w.run_background(20)?;
    }
    ensure(w.shared.replicator().space_facts().has_new_ranges_to_punch, "script: the manifest is not named")?;
    ensure(w.answer_fence_checks() == 1, "script: not exactly one fence check is under way")?;
    for _ in 0..3 {
        w.hold_fence_checks();
        w.tick(0)?;
    }
    ensure(there(), "S6: a range is punched after a fence check that began before its manifest was named")?;
    w.answer_fence_checks();
    reclaim(&w, "ABCDEF", || !there())?;
    ensure(!there(), "G1: the range is not punched after the next fence check")
}

/// Four superblocks name a manifest, but D's was written to a directory that has been replaced meanwhile. The second
/// time it is still in a worker's queue at that moment.
pub fn a_replaced_slot_does_not_count_as_naming_a_manifest() -> Passed {
    let testbed = Testbed::new();
    let w = testbed.create()?;
    w.append(&[(1, 1)])?;
    w.land_on("ABCDEF")?;
    let round = || w.shared.replicator().superblocks().round();
    for (first, then) in [("CEF", "EF"), ("CDEF", "EF")] {
        w.pause_workers(first);
        w.shared.replicator().superblocks().begin_round(None, None);
        w.run_jobs()?;
        ensure(round().is_none(), "script: the round ended with fewer than four slots")?;
        let now = w.shared.clock.now();
        ensure(
            w.shared.replicator().begin_replacement(slot("D"), now).is_ok(),
            "script: D cannot be taken out of the quorum",
        )?;
        w.pause_workers(then);
        w.run_jobs()?;
        ensure(round().is_none(), "S6: a manifest counts as named with three slots and a replaced one")?;
        w.pause_workers("");
        w.run_jobs()?;
        ensure(round() == Some(true), "script: the superblocks are not written")?;
        w.shared.replicator().end_replacement(slot("D"), now);
        w.tick(200)?;
        w.land_on("ABCDEF")?;
        ensure(w.is_live("D"), "script: D did not rejoin")?;
    }
    Ok(())
}

/// Returns a range that the next manifest frees. This manifest is in the log, and no superblock names it yet.
pub fn named_next(w: &ScriptedWriter) -> Passed<LogRange> {
    w.checkpoint("ABCDEF")?;
    w.shared.ask_for_space();
    let emptied = || w.shared.cleaner.state().ready(Lsn::MAX).first().copied();
    for _ in 0..TURNS {
        if emptied().is_some() {
            break;
        }
        w.run_background(20)?;
        w.land_on("ABCDEF")?;
    }
    let run = emptied().ok_or("script: no extent was emptied, or its manifest is already named")?;
    w.pause_workers("ABCDEF");
    for _ in 0..TURNS {
        w.run_background(20)?;
        w.land_on("ABCDEF")?;
    }
    ensure(w.shared.checkpointer.running().is_some(), "script: a checkpoint was named")?;
    Ok(run)
}

/// A view is open that reads from the frame.
pub fn nothing_that_a_view_reads_is_punched() -> Passed {
    let (_testbed, w) = old_page_in_a_dead_frame()?;
    let view = w.view();
    dead_frames(&w, 2)?;
    let punched = punches(&w);
    reclaim(&w, "ABCDEF", || false)?;
    w.drop_cache();
    w.check_view(&view)?;
    ensure(!punched(), "G2: a frame was punched under a view")?;
    drop(view);
    reclaim(&w, "ABCDEF", &punched)?;
    ensure(punched(), "G1: the frame is not punched after the view was dropped")
}

/// F's writes are late, and the ring still holds them. The others punch the frame; then F's writes land there.
pub fn a_slow_slot_punches_after_its_late_writes() -> Passed {
    let testbed = Testbed::reclaiming();
    let w = testbed.create()?;
    w.append(&[(1, 1)])?;
    w.land_on("ABCDEF")?;
    dead_frames_on(&w, 3, "ABCDE")?;
    reclaim(&w, "ABCDE", || false)?;
    let empty = |name: &str| testbed.log(name, Lsn(4096), format::FRAME - 4096).iter().all(|b| *b == 0);
    ensure(empty("A") && w.is_live("F"), "script: nothing is punched, or F is unavailable")?;
    for _ in 0..TURNS {
        w.run_background(1100)?;
        w.land_on("ABCDEF")?;
    }
    ensure(empty("F"), "G1: F keeps late writes in a freed range")?;
    w.check_newest()
}

/// The page's image lies in the dead frame, and a delta of it in another one.
pub fn a_page_is_relocated_with_its_whole_chain() -> Passed {
    let (testbed, w) = old_page_in_a_dead_frame()?;
    w.patch(1, 7, 9)?;
    w.land_on("ABCDEF")?;
    dead_frames(&w, 2)?;
    reclaim(&w, "ABCDEF", || false)?;
    ensure(!has_first_frame(&testbed, "A"), "script: nothing is punched")?;
    w.drop_cache();
    w.check_newest()
}

/// The cache is dropped after the relocation, so the page can be found through the page table only.
pub fn the_page_table_learns_of_relocated_pages() -> Passed {
    let (testbed, w) = old_page_in_a_dead_frame()?;
    reclaim(&w, "ABCDEF", || false)?;
    ensure(!has_first_frame(&testbed, "A"), "script: nothing is punched")?;
    w.drop_cache();
    w.check_newest()
}

/// A leaf of the page table lies in a frame that is freed.
pub fn nodes_of_the_page_table_are_relocated() -> Passed {
    let testbed = Testbed::reclaiming();
    let w = testbed.create()?;
    // Pages of a leaf that no later checkpoint writes.
    let pages: Vec<(u64, u8)> = (5000..5240).map(|page| (page, page as u8)).collect();
    for pages in pages.chunks(40) {
        w.append(pages)?;
        w.land_on("ABCDEF")?;
    }
    // Pages of another leaf fill the frame, so that it stays live. The leaf itself lies in the next frame.
    let others: Vec<(u64, u8)> = (90_000..90_020).map(|page| (page, page as u8)).collect();
    w.append(&others)?;
    w.land_on("ABCDEF")?;
    ensure(w.shared.log_buffer.tail() > Lsn(format::FRAME), "script: the frame is not full")?;
    dead_frames(&w, 1)?;
    w.checkpoint("ABCDEF")?;
    dead_frames(&w, 3)?;
    let punched = punches(&w);
    reclaim(&w, "ABCDEF", || false)?;
    ensure(punched(), "script: nothing is punched")?;
    w.drop_cache();
    w.check_newest()?;
    w.kill();
    testbed.open("ABCDEF")?;
    Ok(())
}

/// F's worker is stuck while the others punch a frame and delete a protection group's file. The writer dies, and the
/// next one reaches F.
pub fn a_slot_that_was_unavailable_punches_later() -> Passed {
    let (testbed, w) = old_page_in_a_dead_frame()?;
    w.kill();
    // The second epoch begins in another protection group, so the first one is free once x is relocated.
    let w = testbed.open("ABCDEF")?;
    w.append(&[(2, 3)])?;
    w.land_on("ABCDEF")?;
    w.run_background(1000)?;
    w.pause_workers("F");
    reclaim(&w, "ABCDEF", || false)?;
    ensure(!testbed.has("A", FileName::Segment(0)), "script: A still has the protection group's file")?;
    ensure(testbed.has("F", FileName::Segment(0)), "script: F has deleted the file")?;
    w.kill();
    let w = testbed.open("ABCDEF")?;
    for _ in 0..TURNS {
        w.run_background(1100)?;
        w.land_on("ABCDEF")?;
    }
    ensure(!testbed.has("F", FileName::Segment(0)), "G1: F keeps the file of a protection group that was freed")
}

/// F has lost its disk, and with it the file of the protection group that is being written.
pub fn a_lost_segment_is_allocated_before_it_is_written() -> Passed {
    let testbed = Testbed::new();
    let w = testbed.create()?;
    w.append(&[(1, 1)])?;
    w.land_on("ABCDEF")?;
    testbed.blank("F");
    w.make_unavailable("F")?;
    let (allocated, early) = (Arc::new(AtomicBool::new(false)), Arc::new(AtomicBool::new(false)));
    let (has, writes) = (allocated.clone(), early.clone());
    w.hook(move |c| {
        if c.slot == slot("F") && matches!(c.name, Some(FileName::Segment(_))) {
            has.fetch_or(c.op == Op::Allocate, Ordering::Relaxed);
            writes.fetch_or(c.op == Op::Write && !has.load(Ordering::Relaxed), Ordering::Relaxed);
        }
        CallFate::Proceed
    });
    w.tick(200)?;
    ensure(w.is_live("F"), "script: F did not rejoin")?;
    w.append(&[(1, 2)])?;
    w.run_jobs()?;
    ensure(
        w.in_flight("F").is_none() || allocated.load(Ordering::Relaxed),
        "G2: F is written where no space is allocated",
    )?;
    w.land_on("ABCDEF")?;
    w.run_background(1000)?;
    ensure(allocated.load(Ordering::Relaxed), "G2: F never gets space for the segment")?;
    ensure(!early.load(Ordering::Relaxed), "G2: F is repaired where no space is allocated")
}

/// A sample of a frame finds nothing live although a live page is there.
pub fn a_sample_never_decides_that_an_extent_is_dead() -> Passed {
    let (testbed, w) = old_page_in_a_dead_frame()?;
    reclaim(&w, "ABCDEF", || false)?;
    ensure(!has_first_frame(&testbed, "A"), "script: nothing is punched")?;
    w.drop_cache();
    w.check_newest()
}

/// The page changes after reclaiming has read it and before the relocated version is appended.
pub fn a_commit_wins_over_a_relocation() -> Passed {
    let (_testbed, w) = old_page_in_a_dead_frame()?;
    w.checkpoint("ABCDEF")?;
    w.shared.ask_for_space();
    let mut moves = false;
    for turn in 1..TURNS {
        moves = w.shared.cleaner.single_step().is_ok_and(|moves| moves);
        if moves {
            break;
        }
        // Dead frames are freed first, and wait for a checkpoint.
        if turn % 8 == 0 {
            w.checkpoint("ABCDEF")?;
        }
    }
    ensure(moves, "script: no page was relocated")?;
    w.append(&[(1, 99)])?;
    w.land_on("ABCDEF")?;
    reclaim(&w, "ABCDEF", || false)?;
    w.drop_cache();
    w.check_newest()
}

/// The log grows by a frame for each sample that is taken. Extents are chosen by the samples that exist.
pub fn a_log_that_grows_faster_than_it_is_sampled_is_reclaimed() -> Passed {
    let (_testbed, w) = old_page_in_a_dead_frame()?;
    for turn in 1..TURNS {
        dead_frames(&w, 1)?;
        if turn % 8 == 0 {
            w.checkpoint("ABCDEF")?;
        }
        w.shared.cleaner.single_step().map_err(|e| format!("script: {e}"))?;
        if w.shared.space().pinned > 0 {
            return Ok(());
        }
    }
    Err(format!("L2: no extent is cleaned: {:?}", w.shared.space()))
}

/// Three quarters of each frame are dead, and a snapshot keeps all frames.
#[test]
fn pages_that_a_snapshot_keeps_are_relocated_only_on_disks_with_room() -> Passed {
    for (free, has_room) in [(200 << 20, false), (1 << 40, true)] {
        let testbed = Testbed::reclaiming();
        let w = testbed.create()?;
        let mut page = 2;
        while w.shared.log_buffer.tail() < Lsn(8 * format::FRAME) {
            page += 1;
            w.append(&[(page, 1), (2, 1), (2, 2), (2, 3)])?;
            w.land_on("ABCDEF")?;
        }
        w.report_free(free);
        w.snapshot("monday")?;
        reclaim(&w, "ABCDEF", || false)?;
        let space = w.shared.space();
        assert_eq!(space.moved > 0, has_room, "{space:?}");
        assert!(space.pinned > 4 * format::FRAME, "{space:?}");
        w.delete_snapshot("monday")?;
        for _ in 0..TURNS {
            w.run_background(1100)?;
            w.land_on("ABCDEF")?;
        }
        assert!(w.shared.space().given_back > 4 * format::FRAME, "{:?}", w.shared.space());
        w.check_newest()?;
    }
    Ok(())
}
