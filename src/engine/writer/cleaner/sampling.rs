//! Estimates how much of an extent is live, by samples of its records.

use super::extent::ranges_to_read;
use crate::base::lsn::PageId;
use crate::engine::cleaner::liveness::ExtentUsage;
use crate::engine::cleaner::relocation::Chain;
use crate::engine::format::record::RecordKind;
use crate::engine::page::log_reader::RecordBrief;
use crate::engine::quorum::epochs::EpochEntry;
use crate::engine::writer::cleaner::chains::chain;
use crate::engine::writer::shared::WriterCore;
use std::collections::HashSet;
use std::sync::atomic::{AtomicUsize, Ordering};

/// The maximum number of records that are looked up when a frame is sampled.
const LOOKUPS_PER_SAMPLE: usize = 24;

/// Calls `f` for all items on several threads, because most of the time is spent waiting for a disk. Each thread takes
/// the next free item, so that a slow read holds up only itself.
pub(super) fn in_parallel<T: Sync, R: Send>(readers: usize, items: &[T], f: impl Fn(&T) -> R + Sync) -> Vec<R> {
    if readers < 2 || items.len() < 2 {
        return items.iter().map(f).collect();
    }
    let next = AtomicUsize::new(0);
    let work = || {
        let mut done = Vec::new();
        loop {
            let i = next.fetch_add(1, Ordering::Relaxed);
            let Some(item) = items.get(i) else { return done };
            done.push((i, f(item)));
        }
    };
    let mut all = std::thread::scope(|scope| {
        let name = || std::thread::Builder::new().name("quorate-reclaim".into());
        // If a thread cannot be started, the others do its work, including the calling thread.
        let start = |_| name().spawn_scoped(scope, work).ok();
        let threads: Vec<_> = (1..readers.min(items.len())).filter_map(start).collect();
        let mut all = work();
        for thread in threads {
            all.extend(thread.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic)));
        }
        all
    });
    all.sort_unstable_by_key(|(i, _)| *i);
    all.into_iter().map(|(_, found)| found).collect()
}

pub(super) fn is_of_page(record: &RecordBrief) -> bool {
    matches!(record.fields.kind, RecordKind::Image | RecordKind::Delta)
}

/// Samples one frame of the extent. Returns the frame's size in bytes, the estimated number of live bytes, and the mean
/// length of a page image with its deltas.
pub(super) fn sample(core: &WriterCore, kept: &[EpochEntry], extent: ExtentUsage, draw: u64) -> Option<[u64; 3]> {
    let parts = ranges_to_read(kept, extent.run, core.geometry.group_alignment());
    let (from, to) = *parts.get((draw % parts.len().max(1) as u64) as usize)?;
    let part = core.reads.pages.reader.part(from, to).ok()?;
    let records = &part.records;
    // Count only page images and deltas as possibly live. Live page table nodes are few, and records that free a page
    // are never live.
    let all = records.iter().map(|record| record.len).sum::<u64>().max(1);
    let of_pages: Vec<&RecordBrief> = records.iter().filter(|record| is_of_page(record)).collect();
    let mut picked_bytes = 0;
    let mut live = 0;
    let stride = of_pages.len().div_ceil(LOOKUPS_PER_SAMPLE).max(1);
    let picked: Vec<&RecordBrief> =
        of_pages.iter().skip((draw >> 8) as usize % stride).step_by(stride).copied().collect();
    let find = |record: &&RecordBrief| chain(core, PageId(record.fields.page), extent.run, Some(&part)).ok().flatten();
    for (record, found) in picked.iter().zip(in_parallel(core.options.reclaim_readers, &picked, find)) {
        picked_bytes += record.len;
        let holds = |c: Chain| c.image == record.lsn || c.deltas.iter().any(|d| d.lsn == record.lsn);
        live += if found.is_some_and(|f| holds(f.chain)) { record.len } else { 0 };
    }
    let pages = of_pages.iter().map(|record| record.len).sum::<u64>();
    // A page's deltas become dead together with its image, so count their bytes as part of the image. That matters for
    // journal pages, whose data is all in deltas.
    let images = || of_pages.iter().filter(|record| record.fields.kind == RecordKind::Image);
    let with_image: HashSet<u64> = images().map(|record| record.fields.page).collect();
    let chains =
        of_pages.iter().filter(|record| with_image.contains(&record.fields.page)).map(|record| record.len).sum::<u64>();
    let image = chains / images().count().max(1) as u64;
    Some([all, (u128::from(pages) * u128::from(live) / u128::from(picked_bytes.max(1))) as u64, image])
}
