//! Within one writer: checksums, the log's ring, publishing, checkpoints and closing.

use crate::base::lsn::PageId;
use crate::engine::format::file_name::FileName;
use crate::engine::writer::lifecycle::close::Closing;
use crate::error::{CloseError, ReadError};
use crate::sim::scenario::{Passed, STALL_MAX, ScriptedWriter, Testbed, ensure};
use std::time::Duration;

/// x is on all slots, acknowledged. A byte of it is damaged on A, B and C.
pub fn a_record_with_a_wrong_checksum_does_not_count() -> Passed {
    let testbed = Testbed::new();
    let w = testbed.create()?;
    let x = w.append(&[(1, 1)])?;
    w.land_on("ABCDEF")?;
    w.kill();
    ["A", "B", "C"].iter().for_each(|name| testbed.corrupt_log(name, x.begin + 1000));
    testbed.open("ABCDEF").map(drop)
}

/// x and y are in one group on A to D, acknowledged. y is damaged on A. An opener that counted A's group as whole would
/// copy the damage.
pub fn a_group_with_a_bad_record_does_not_count() -> Passed {
    let testbed = Testbed::new();
    let w = testbed.create()?;
    w.append_open(&[(1, 1)])?;
    let y = w.append(&[(2, 2)])?;
    w.land_on("ABCD")?;
    ensure(w.acknowledged(y), "script: y is not acknowledged")?;
    w.kill();
    testbed.drop_writes(&w, "EF");
    testbed.corrupt_log("A", y.begin + 1000);
    testbed.open("ABEF").map(drop)
}

/// F's write of x hangs while the log goes once around the ring; then it lands.
pub fn a_frame_under_a_hung_write_is_not_reused() -> Passed {
    let testbed = Testbed::new();
    let w = testbed.create()?;
    let x = w.append(&[(1, 1)])?;
    w.hang("F");
    for i in 0..20 {
        w.append(&[(2, i); 240])?;
        w.land_on("ABCD")?;
    }
    w.unhang("F");
    w.land_without_completion("F");
    ensure(testbed.verifies("F", x.begin, 1), "W1: other bytes land at the address of x")?;
    w.take_completions()
}

/// x has its addresses and is not filled yet. y behind it is filled.
pub fn records_are_published_in_order() -> Passed {
    let testbed = Testbed::new();
    let w = testbed.create()?;
    let (unfilled, _) = w.reserve(&[(1, 1)])?;
    w.append(&[(2, 2)])?;
    w.land_on("ABCDEF")?;
    w.kill();
    drop(unfilled);
    testbed.open("ABCDEF").map(drop)
}

/// Does steps of a close until it ends or waits for the script.
fn step(w: &ScriptedWriter, closing: &mut Closing) -> Option<Result<(), CloseError>> {
    (0..10).find_map(|_| closing.step(&w.shared))
}

/// Whether a close has written its checkpoint and its log, and has released its unused space.
pub fn is_ready_for_the_clean_mark(w: &ScriptedWriter) -> bool {
    let has_checkpoint = w.shared.reads.pages.map().frozen.is_none();
    let mut replicator = w.shared.replicator();
    has_checkpoint && replicator.closing().is_clean() && !replicator.closing().gives_back_space()
}

/// F is unavailable and a write to it is still outstanding when the volume is closed.
pub fn the_clean_mark_waits_for_outstanding_writes() -> Passed {
    let testbed = Testbed::new();
    let w = testbed.create()?;
    w.append(&[(1, 1)])?;
    w.hang("F");
    w.make_unavailable("F")?;
    let mut closing = Closing::begin(&w.shared, Duration::from_secs(1));
    for _ in 0..20 {
        w.land_on("ABCDE")?;
        w.run_jobs()?;
        match step(&w, &mut closing) {
            None => (),
            Some(Ok(())) => return Err("W2: the clean mark is written while a write is outstanding".into()),
            Some(Err(e)) => return Err(format!("script: the close fails early: {e}")),
        }
    }
    w.tick(10_000)?;
    match step(&w, &mut closing) {
        Some(Err(CloseError::NotClean(_))) => (),
        other => return Err(format!("script: unexpected end of the close: {other:?}")),
    }
    w.kill();
    testbed.open("ABCDEF").map(drop)
}

/// While the clean mark is being written, an idle filler would follow it. It is in flight to A when the process ends,
/// and lands where the next epoch has an acknowledged z.
pub fn nothing_is_appended_behind_the_clean_mark() -> Passed {
    let testbed = Testbed::new();
    let w = testbed.create()?;
    w.append(&[(1, 1)])?;
    w.pause_workers("");
    let mut closing = Closing::begin(&w.shared, Duration::from_secs(1));
    for _ in 0..20 {
        w.land_on("ABCDEF")?;
        w.run_jobs()?;
        if step(&w, &mut closing).is_some() {
            return Err("script: the close ended early".into());
        }
        if is_ready_for_the_clean_mark(&w) {
            break;
        }
    }
    w.pause_workers("ABCDEF");
    ensure(step(&w, &mut closing).is_none(), "script: the close does not wait for the clean mark")?;
    let _ = w.shared.appender.append_filler();
    w.pause_workers("");
    w.run_jobs()?;
    ensure(matches!(step(&w, &mut closing), Some(Ok(()))), "script: the close is not clean")?;
    w.kill();
    testbed.drop_writes(&w, "BCDEF");
    let next = testbed.open("ABCDEF")?;
    let z = next.append(&[(3, 3)])?;
    next.land_on("ABCD")?;
    ensure(next.acknowledged(z), "script: z is not acknowledged")?;
    next.kill();
    testbed.land_late_writes(&w, "A");
    testbed.read_only("AEF").map(drop)
}

/// A checkpoint's manifest is appended and on no slot when the writer is killed.
pub fn superblocks_name_no_manifest_above_vdl() -> Passed {
    let testbed = Testbed::new();
    let w = testbed.create()?;
    w.append(&[(1, 1)])?;
    w.land_on("ABCDEF")?;
    w.checkpoint("")?;
    w.kill();
    testbed.drop_writes(&w, "ABCDEF");
    testbed.open("ABCDEF").map(drop)
}

/// A page changes twice under a view. Then the writer is overtaken, while the page's last change is not durable.
pub fn page_versions_stay_while_a_view_or_vdl_needs_them() -> Passed {
    let testbed = Testbed::new();
    let w = testbed.create()?;
    w.append(&[(1, 1)])?;
    w.land_on("ABCDEF")?;
    let view = w.view();
    w.append(&[(1, 2)])?;
    w.land_on("ABCDEF")?;
    w.append(&[(1, 3)])?;
    w.check_view(&view)?;
    w.check_view(&w.view())?;
    testbed.open("ABCDEF")?;
    w.land_on("ABCDEF")?;
    w.shared.replication.notify();
    w.check_view(&w.view())
}

/// A view shows 2, which is appended and on no slot, and does not change when 3 is appended. The writer is overtaken
/// before 2 is durable: a later recovery may drop it, so the view ends.
pub fn a_view_of_the_newest_state_ends_with_the_volume() -> Passed {
    let testbed = Testbed::new();
    let w = testbed.create()?;
    w.append(&[(1, 1)])?;
    w.land_on("ABCDEF")?;
    let durable = w.newest_view();
    w.append(&[(1, 2)])?;
    let newest = w.newest_view();
    ensure(newest.0.lsn() > w.view().0.lsn(), "script: the newest state is durable already")?;
    w.append(&[(1, 3)])?;
    w.check_view(&newest)?;
    testbed.open("ABCDEF")?;
    w.land_on("ABCDEF")?;
    w.shared.replication.notify();
    let gone = matches!(newest.0.read(PageId(1)), Err(ReadError::ReadPointGone(lsn)) if lsn == newest.0.lsn());
    ensure(gone, "S1: a view shows what a later recovery may drop")?;
    w.check_view(&durable)?;
    w.check_view(&w.newest_view())
}

/// A checkpoint begins while a group is open. A scan can begin only at the start of a group.
pub fn the_redo_point_is_the_start_of_a_group() -> Passed {
    let testbed = Testbed::new();
    let w = testbed.create()?;
    w.append_open(&[(1, 1)])?;
    w.checkpoint("ABCDEF")?;
    ensure(!w.shared.replicator().copies().manifest().0.is_none(), "script: there is no checkpoint")?;
    w.append(&[(2, 2)])?;
    w.land_on("ABCDEF")?;
    w.kill();
    testbed.open("ABCDEF").map(drop)
}

/// x is in flight while the process is stopped for longer than a stall may last. Then it goes on, and x lands. Only
/// time during which the process ran counts.
pub fn a_stopped_process_does_not_count_as_stalled() -> Passed {
    let testbed = Testbed::new();
    let w = testbed.create()?;
    let x = w.append(&[(1, 1)])?;
    w.tick(1)?;
    let stall_ms = STALL_MAX.as_millis() as u64;
    w.tick(2 * stall_ms)?;
    w.land_on("ABCD")?;
    ensure(w.acknowledged(x), "L2: x is not acknowledged although the process was only stopped")?;
    let y = w.append(&[(2, 2)])?;
    for _ in 0..20 {
        w.tick(stall_ms / 16)?;
    }
    w.land_on("ABCD")?;
    ensure(!w.acknowledged(y), "script: a real stall is not noticed")
}

/// While a writer of epoch 2 works, an image of F from epoch 1 is put in F's place. Removing old superblocks would take
/// its only one.
pub fn an_old_image_keeps_its_only_superblock() -> Passed {
    let testbed = Testbed::new();
    let first = testbed.create()?;
    first.append(&[(1, 1)])?;
    first.land_on("ABCDEF")?;
    first.kill();
    let image = testbed.copy_files("F");
    let w = testbed.open("ABCDEF")?;
    w.append(&[(2, 2)])?;
    w.land_on("ABCDEF")?;
    testbed.replace_files("F", image);
    w.shared.replicator().superblocks().remove_old_epochs(2);
    w.run_jobs()?;
    ensure(testbed.has("F", FileName::Epoch(1)), "A1: the only superblock of F was removed")
}

/// Two threads publish their records, the later one first. `sync` must wait for the higher end.
pub fn sync_waits_for_the_highest_end() -> Passed {
    let testbed = Testbed::new();
    let w = testbed.create()?;
    let (x, _) = w.reserve(&[(1, 1)])?;
    let (y, made) = w.reserve(&[(2, 2)])?;
    w.shared.finish(y);
    w.shared.finish(x);
    ensure(w.shared.appended() == made.end, "S1: sync covers less than was appended")
}

/// A record is reserved and its group is sealed, but it is not filled. It would land where the next epoch begins.
pub fn the_clean_mark_waits_for_reserved_records() -> Passed {
    let testbed = Testbed::new();
    let w = testbed.create()?;
    w.append(&[(1, 1)])?;
    w.land_on("ABCDEF")?;
    let (x, _) = w.reserve(&[(2, 2)])?;
    w.shared.log_buffer.close_group();
    w.shared.poll();
    ensure(
        !w.shared.replicator().closing().is_clean(),
        "W2: the log counts as clean although a reserved record is not filled",
    )?;
    w.shared.finish(x);
    w.shared.poll();
    w.land_on("ABCDEF")?;
    ensure(w.shared.replicator().closing().is_clean(), "script: the log does not become clean")
}
