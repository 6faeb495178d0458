//! Verifies a volume without changing it: checks every record of every copy and the newest superblocks, and compares
//! the copies of each group byte for byte. It also lists the records of the log.
//!
//! The settled part of all epochs is compared, and addresses between epochs are ignored. A copy is `damaged` if other
//! bytes are in its place, and `missing` if nothing is. It `differs` if it verifies, but most other copies are
//! different. A write that a kill or a power cut left unfinished is reported as missing, not as damaged.

use crate::base::clock;
use crate::base::lsn::{Lsn, PageId, Slot, SlotSet, format};
use crate::engine::checkpoint::freed::FreedRanges;
use crate::engine::disk::{Fleet, SlotDir};
use crate::engine::format::file_name::FileName;
use crate::engine::format::group;
use crate::engine::format::record::{self, RecordKind};
use crate::engine::format::superblock::{self, Superblock};
use crate::engine::page::log_source::ReadFaults;
use crate::engine::quorum::WRITE_QUORUM;
use crate::engine::quorum::epochs::EpochEntry;
use crate::engine::recovery::recover::{Recovered, stranded_commits};
use crate::engine::recovery::walk::{BadCopy, ValidCopy, Walk};
use crate::engine::slot::read_around;
use crate::error::{ReadError, SlotFault, SlotFaults};
use crate::health::Gap;
use crate::health::verification::{Difference, DifferenceKind, LogKind, LogRecord, Verification};
use std::io;
use std::ops::ControlFlow;
use std::time::Duration;

/// Delay after which a bad copy is read again, because a running writer may be writing it just now.
const RECHECK_DELAY: Duration = Duration::from_millis(100);
/// The unit in which writes reach the disk atomically.
const SECTOR: usize = 512;

/// Verifies the newest superblocks, and the log up to `settled`.
pub fn verify<F: Fleet>(fleet: &F, recovered: &Recovered, settled: Lsn) -> Verification {
    let mut found = Verification { settled, ..Verification::default() };
    for slot in Slot::ALL {
        if let Some(what) = recovered.survey.fault_text(slot) {
            found.add(file_difference(slot, String::new(), DifferenceKind::Missing, what));
        }
    }
    let slots = recovered.survey.ours();
    // A bad copy can count as an unfinished write, rather than as damage, only if the last writer has not closed the
    // volume. On a standby or a restored volume it never does, because their slots are written differently.
    let is_unclosed = !recovered.clean && recovered.survey.upstream().is_none();
    verify_superblocks(fleet, slots, recovered.choice.decision.number, is_unclosed, &mut found);
    let mut walk = Walk::new(fleet, recovered);
    let mut comparison = GroupComparison {
        walk: &mut walk,
        slots,
        seed: recovered.survey.geometry.seed(),
        block: recovered.survey.geometry.group_alignment(),
        pg_size: recovered.survey.geometry.pg_size,
        may_wait: true,
        is_in_hole: false,
        reread: None,
        last_writes: if is_unclosed { last_writes(recovered) } else { Gap::NONE },
        torn: Vec::new(),
        lagging: SlotSet::NONE,
    };
    for entry in &recovered.kept() {
        let mut at = entry.begin;
        comparison.lagging = SlotSet::NONE;
        while at < entry.end.min(settled) {
            at = comparison.compare_group(*entry, at, &mut found);
        }
    }
    // The scan fails only for slots that cannot be read, and those are reported above.
    if let Ok(Some(first)) = stranded_commits(fleet, recovered) {
        clock::sleep(RECHECK_DELAY);
        let is_lasting = matches!(stranded_commits(fleet, recovered), Ok(Some(again)) if again.from == first.from);
        for slot in slots.iter().filter(|_| is_lasting) {
            let file = FileName::segment_of(first.from, recovered.survey.geometry.pg_size).0.to_string();
            let what = "no copy has this record, so the standby cannot read the commits after it".into();
            let missing = file_difference(slot, file, DifferenceKind::Missing, what);
            found.add(Difference { lsn: first.from, end: first.to, unfinished: true, ..missing });
        }
    }
    found
}

/// The range of log that the last writer may have left unfinished. Unless that writer closes the volume, the next
/// writer compares all slots' copies of this range (I33).
fn last_writes(recovered: &Recovered) -> Gap {
    let own = Gap { from: recovered.named.1.max(recovered.history.last().begin), to: Lsn::MAX };
    recovered.survey.newest_superblock().map_or(own, |newest| newest.unchecked.hull(own))
}

/// Whether `found` could be a torn write of `expected` into empty space: each sector is correct, zeros or absent.
fn is_part_of(found: &[u8], expected: &[u8]) -> bool {
    let mut sectors = found.chunks(SECTOR).zip(expected.chunks(SECTOR));
    sectors.all(|(found, right)| right.starts_with(found) || found.iter().all(|byte| *byte == 0))
}

/// Describes a problem that `verify` has found with a whole file, or with the whole slot if `file` is empty.
fn file_difference(slot: Slot, file: String, kind: DifferenceKind, what: String) -> Difference {
    Difference { slot, file, lsn: Lsn::NONE, end: Lsn::NONE, kind, page: None, what, unfinished: false }
}

/// Checks that each slot has the newest decision in both copies of its superblock, and that it has the matching claim.
fn verify_superblocks<F: Fleet>(fleet: &F, slots: SlotSet, number: u64, is_unclosed: bool, found: &mut Verification) {
    let check = move |slot: Slot, dir: &dyn SlotDir| {
        let wrong = superblock_faults(slot, dir, number, is_unclosed)?;
        if wrong.is_empty() {
            Ok(wrong)
        } else {
            clock::sleep(RECHECK_DELAY);
            superblock_faults(slot, dir, number, is_unclosed)
        }
    };
    for (slot, answer) in Slot::ALL.into_iter().zip(fleet.each(slots, check)) {
        match answer {
            Some(Ok(differences)) => {
                for difference in differences {
                    found.add(difference);
                }
            }
            Some(Err(e)) => {
                let file = FileName::Epoch(number).to_string();
                found.add(file_difference(slot, file, DifferenceKind::Missing, e.to_string()));
            }
            None => (),
        }
    }
}

/// Checks the decision and the claim of epoch `number` on one slot, and returns the faults.
fn superblock_faults(slot: Slot, dir: &dyn SlotDir, number: u64, is_unclosed: bool) -> io::Result<Vec<Difference>> {
    let mut wrong = Vec::new();
    let names = dir.list()?;
    let epoch = FileName::Epoch(number);
    let claim = FileName::Claim(number);
    // If a newer epoch has begun meanwhile, missing files of epoch `number` are not a fault: the newer writer removes
    // them.
    if names.iter().any(|n| matches!(n, FileName::Claim(n) | FileName::Epoch(n) if *n > number)) {
        return Ok(wrong);
    }
    let missing = |name: FileName, what: String, unfinished: bool| Difference {
        unfinished,
        ..file_difference(slot, name.to_string(), DifferenceKind::Missing, what)
    };
    // An opener writes its claim before its superblock. So a missing superblock can be an unfinished write only on a
    // slot that has the claim.
    let has_claim = names.contains(&claim);
    if !has_claim {
        wrong.push(missing(claim, "the slot has no claim for the newest epoch".into(), false));
    }
    if !names.contains(&epoch) {
        wrong.push(missing(epoch, "the slot has no superblock for the newest epoch".into(), is_unclosed && has_claim));
        return Ok(wrong);
    }
    let bytes = read_around::read_around(dir, epoch, 0, 2 * superblock::PLACE)?;
    let (first, second) = bytes.split_at(bytes.len().min(superblock::PLACE));
    for (copy, own, other) in [(1, first, second), (2, second, first)] {
        let Err(fault) = Superblock::decode(own) else { continue };
        let is_empty = own.iter().all(|byte| *byte == 0);
        if is_unclosed && (is_empty || Superblock::decode(other).is_ok() && is_part_of(own, other)) {
            wrong.push(missing(epoch, format!("copy {copy} of two: its write was not finished"), true));
        } else {
            wrong.push(file_difference(
                slot,
                epoch.to_string(),
                DifferenceKind::Damaged,
                format!("copy {copy} of two: {fault}"),
            ));
        }
    }
    Ok(wrong)
}

/// Compares the copies of the log, one group at a time.
struct GroupComparison<'w, 'a, F> {
    walk: &'w mut Walk<'a, F>,
    slots: SlotSet,
    seed: u32,
    block: u64,
    pg_size: u64,
    /// True until the verification has paused for a running writer to finish writing the last groups. It pauses only
    /// once.
    may_wait: bool,
    /// True if the previous group was missing from every slot, even on a second read.
    is_in_hole: bool,
    /// The last frame of an erasure-coded stripe that was read a second time: its address, and the slots whose bad
    /// copies caused that second read.
    reread: Option<(Lsn, SlotSet)>,
    /// The range of log in which the last writer's writes may be unfinished.
    last_writes: Gap,
    /// The slots whose latest groups in this epoch are invalid. For now, those groups count as unfinished writes rather
    /// than as damage.
    lagging: SlotSet,
    /// The torn writes: unfinished writes that reached their slot only in part.
    torn: Vec<(Slot, Lsn)>,
}

impl<F: Fleet> GroupComparison<'_, '_, F> {
    /// Compares the group at `at` on all slots. Returns where the next one begins.
    fn compare_group(&mut self, entry: EpochEntry, at: Lsn, found: &mut Verification) -> Lsn {
        let slots = self.walk.with_copies(at);
        found.bytes += self.walk.load(slots, at);
        let bad: SlotSet = slots.iter().filter(|s| self.walk.copy(*s, at, entry.epoch).is_err()).collect();
        found.bytes += self.walk.load_fragments(bad, at);
        let slots = self.walk.with_copies(at);
        let bad = bad.and(slots);
        // Read each frame of an erasure-coded stripe at most twice. That is enough, because a slot that replaces its
        // fragment by a full copy writes the entire copy first.
        let is_known = self.walk.fragments(at).is_some()
            && self.reread.replace((at.floor(format::FRAME), bad)) == Some((at.floor(format::FRAME), bad));
        // Do not read the frame a second time within a range of log that no slot has. Verification searches such a
        // range block by block, and would fetch a frame from every slot for each block.
        if bad.len() > 0 && !is_known && !(self.is_in_hole && bad == self.slots) {
            // A running writer may still be writing the log's last groups, so read the slots with bad copies again.
            if self.may_wait && entry.end == Lsn::MAX {
                self.may_wait = false;
                clock::sleep(RECHECK_DELAY);
            }
            for s in bad.iter() {
                self.walk.forget(s);
            }
        }
        found.bytes += self.walk.load(slots, at);
        let fragments = self.walk.fragments(at);
        let copies: Vec<_> = slots.iter().map(|s| (s, self.walk.copy(s, at, entry.epoch))).collect();
        let valid: Vec<&[u8]> = copies.iter().filter_map(|(_, c)| c.as_ref().ok()).map(|w| &*w.bytes).collect();
        // The version of the group's bytes that most of the valid copies agree on.
        let best = valid.iter().max_by_key(|a| valid.iter().filter(|b| *b == *a).count()).copied();
        let best = fragments.and_then(|fragments| fragments.group(at, entry.epoch)).or(best);
        let len = match best {
            Some(best) => best.len() as u64,
            None => copies.iter().find_map(|(_, c)| c.as_ref().err()?.len).unwrap_or(self.block),
        };
        let end = at + len;
        self.is_in_hole = best.is_none();
        if let Some(best) = best {
            found.groups += 1;
            let _ = group::verify(best, at, self.seed, |_| found.records += 1);
        }
        if let Some(fragments) = fragments
            && best.is_none()
        {
            for slot in fragments.intact.iter() {
                found.add(fragments.difference(slot, at, end));
            }
        }
        let is_last_write = valid.len() >= WRITE_QUORUM && (self.last_writes.from..self.last_writes.to).contains(&at);
        for (slot, copy) in &copies {
            if let Some(fragments) = fragments
                && copy.as_ref().is_err_and(|bad| !bad.damaged)
            {
                found.add(fragments.difference(*slot, at, end));
                continue;
            }
            // A writer writes each slot's segments in order, so a valid group there proves that the slot's earlier
            // writes had finished. A group in a tail file proves nothing of the kind, because an opener wrote it.
            if self.lagging.contains(*slot) && matches!(copy, Ok(ValidCopy { name: FileName::Segment(_), .. })) {
                self.lagging = self.lagging.without(*slot);
                let earlier = found.differences.iter_mut().filter(|d| d.slot == *slot && d.lsn >= entry.begin);
                for d in earlier {
                    mark_finished(d, self.torn.contains(&(d.slot, d.lsn)));
                }
            }
            let is_part = || self.walk.bytes_from(*slot, at).zip(best).is_some_and(|(own, best)| is_part_of(own, best));
            let unfinished = copy.is_err() && is_last_write && is_part();
            if unfinished {
                self.lagging.insert(*slot);
            }
            let (kind, name, from, what) = match copy {
                Ok(valid) if Some(&*valid.bytes) == best => continue,
                Ok(valid) => {
                    let same = valid.bytes.iter().zip(best.unwrap_or_default()).take_while(|(a, b)| a == b).count();
                    let what = "it is valid, but other slots have different bytes".to_string();
                    (DifferenceKind::Differs, valid.name, at + same as u64, what)
                }
                Err(BadCopy { damaged: true, .. }) if unfinished => {
                    self.torn.push((*slot, at));
                    let what = "only part of it was written there".to_string();
                    (DifferenceKind::Missing, FileName::segment_of(at, self.pg_size).0, at, what)
                }
                Err(BadCopy { damaged, at: from, what, .. }) => {
                    let kind = if *damaged { DifferenceKind::Damaged } else { DifferenceKind::Missing };
                    (kind, FileName::segment_of(at, self.pg_size).0, (*from).min(end), what.clone())
                }
            };
            // If the copy is present but wrong, the reported range begins at the record that holds the first wrong
            // byte.
            let mut lsn = from;
            let mut page = None;
            if kind != DifferenceKind::Missing
                && let Some(record) = best.and_then(|b| record_at(b, at, self.seed, from))
            {
                (lsn, page) = record;
            }
            found.add(Difference { slot: *slot, file: name.to_string(), lsn, end, kind, page, what, unfinished });
        }
        end
    }
}

/// Records that a bad copy is not an unfinished write after all. Call this when valid log follows the copy on its slot.
/// A copy that looked like a torn write is now reported as damaged.
fn mark_finished(difference: &mut Difference, looked_torn: bool) {
    difference.unfinished = false;
    if looked_torn {
        difference.kind = DifferenceKind::Damaged;
        difference.what = "part of it is zeros".into();
    }
}

/// The address and the page of the record that holds `lsn`, in a valid group.
fn record_at(group: &[u8], at: Lsn, seed: u32, lsn: Lsn) -> Option<(Lsn, Option<PageId>)> {
    let mut found = None;
    let each = |r: record::Record<'_>| {
        if r.lsn <= lsn && lsn < r.end() {
            let is_page = matches!(r.fields.kind, RecordKind::Image | RecordKind::Delta | RecordKind::Free);
            found = Some((r.lsn, is_page.then_some(PageId(r.fields.page))));
        }
    };
    group::verify(group, at, seed, each).ok()?;
    found
}

/// Calls `each` with the records from `from` to `to`, in order, until `each` breaks. A range without a good copy yields
/// one error, and the iteration continues after it.
pub fn each_record<F: Fleet>(
    fleet: &F,
    recovered: &Recovered,
    from: Lsn,
    to: Lsn,
    each: &mut impl FnMut(Result<LogRecord, ReadError>) -> ControlFlow<()>,
) -> ControlFlow<()> {
    let geometry = recovered.survey.geometry;
    let slots = recovered.survey.ours();
    let mut walk = Walk::new(fleet, recovered);
    for entry in &recovered.kept() {
        // No group crosses the end of a frame, so reading can start with any frame.
        let mut at = entry.begin.max(from.floor(format::FRAME));
        let end = entry.end.min(to);
        let mut is_reported = false;
        while at < end {
            let group = match any_copy(&mut walk, slots, at, entry.epoch) {
                Ok(group) => group,
                Err(faults) => {
                    if !std::mem::replace(&mut is_reported, true) {
                        each(Err(ReadError::Lost { page: PageId::ROOT, lsn: at, slots: SlotFaults(faults) }))?;
                    }
                    at = at + geometry.group_alignment();
                    continue;
                }
            };
            let mut flow = ControlFlow::Continue(());
            let in_range = |r: record::Record<'_>| {
                if flow.is_continue() && r.end() > from && r.lsn < end {
                    flow = each(Ok(recovered.survey.key_store.open(&r, log_record).unwrap_or_else(|_| log_record(&r))));
                }
            };
            let _ = group::verify(&group, at, geometry.seed(), in_range);
            flow?;
            at = at + group.len() as u64;
            is_reported = false;
        }
    }
    ControlFlow::Continue(())
}

/// The group of `epoch` at `at`, from the first slot that has it, or from fragments.
fn any_copy<F: Fleet>(walk: &mut Walk<'_, F>, slots: SlotSet, at: Lsn, epoch: u64) -> Result<Vec<u8>, ReadFaults> {
    let decoded = |walk: &Walk<'_, F>| walk.fragments(at)?.group(at, epoch).map(<[u8]>::to_vec);
    let mut faults = ReadFaults::new();
    for slot in slots.iter() {
        if let Some(group) = decoded(walk) {
            return Ok(group);
        }
        walk.load(SlotSet::NONE.with(slot), at);
        match walk.copy(slot, at, epoch) {
            Ok(copy) => return Ok(copy.bytes.into_owned()),
            Err(bad) if bad.damaged => faults.push((slot, SlotFault::Damaged(bad.what))),
            Err(_) => faults.push((slot, SlotFault::NoCopy)),
        }
        walk.load_fragments(SlotSet::NONE.with(slot), at);
    }
    decoded(walk).ok_or(faults)
}

/// Removes the reported differences that lie in freed log. A running writer may have freed that log during the
/// verification.
pub(crate) fn drop_freed(found: &mut Verification, freed: &FreedRanges) {
    found.differences.retain_mut(|d| {
        let left = freed.trimmed(d.lsn, d.end);
        if let Some((from, to)) = left {
            d.lsn = from;
            d.end = to;
        }
        d.lsn.is_none() || left.is_some()
    });
}

fn log_record(r: &record::Record<'_>) -> LogRecord {
    let kind = match r.fields.kind {
        RecordKind::Image => LogKind::Image,
        RecordKind::Delta => LogKind::Delta,
        RecordKind::Free => LogKind::Free,
        RecordKind::Filler => LogKind::Filler,
        RecordKind::Table => LogKind::Table,
        RecordKind::Manifest => LogKind::Manifest,
        RecordKind::Sealed => LogKind::Sealed,
    };
    let is_page = matches!(kind, LogKind::Image | LogKind::Delta | LogKind::Free);
    LogRecord {
        lsn: r.lsn,
        len: r.len,
        epoch: r.epoch,
        kind,
        page: is_page.then_some(PageId(r.fields.page)),
        offset: r.fields.offset,
        payload: r.payload.len(),
        prev: r.fields.prev,
        base: r.fields.base,
        depth: r.fields.depth,
        cpl: r.cpl.map(|c| (c.wall_us, c.vdl)),
    }
}
