//! Appends an MTR to a fork. The first change to a page inherited from the parent is logged as a full image. Freeing an
//! inherited page sets its *mark*, which hides the parent's version.

use crate::base::lsn::{Lsn, PageId, format};
use crate::engine::format::patch::Patch;
use crate::engine::page::fork_base::{ForkBase, INHERITED};
use crate::engine::writer::append::content::{ChangeKind, MtrChange, MtrContent};
use crate::engine::writer::commit::Committer;
use crate::engine::writer::shared::WriterCore;
use crate::error::{ReadError, WriteError};
use bytes::Bytes;
use std::collections::{BTreeMap, BTreeSet};

/// The maximum overhead of a record, in bytes beyond its payload.
const RECORD_OVERHEAD_MAX: usize = 128;
/// A fork's first change to an inherited page is logged as a full image. If those images would make an MTR longer than
/// this, separate MTRs copy the inherited pages first.
const INLINE_MAX: usize = format::MTR_MAX as usize / 8 * 7;
/// The maximum bytes of inherited pages that one MTR of `copy_ahead` copies.
const COPIED_MAX: usize = 1 << 20;

/// The effect of a fork's MTR on a page that the fork inherits from its parent.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum FirstChange {
    /// The MTR only checks the page's version.
    Expected,
    Patched,
    Replaced,
    Freed,
}

type FirstChanges = BTreeMap<PageId, FirstChange>;

/// Appends a user's MTR, and returns its end.
pub(super) fn append(committer: &Committer, content: &MtrContent) -> Result<Lsn, WriteError> {
    committer.core.check_open()?;
    let base = committer.core.reads.needed_base()?.ok_or(ReadError::ParentGone)?;
    // Two MTRs must not both write a page's first record in the fork.
    let serialized = committer.first_writes.lock();
    let mut first = first_changes(&committer.core, &base, content)?;
    let marked = unmarked(&committer.core, &base, content)?;
    if first.is_empty() && marked.is_empty() {
        drop(serialized);
        return committer.append_admitted(content);
    }
    if logged_bytes(&committer.core, content, &first) > INLINE_MAX {
        copy_ahead(committer, &base, content, &first)?;
        first.retain(|_, change| *change != FirstChange::Patched);
    }
    let mut own = with_images(&committer.core, &base, content, &first)?;
    let marks = add_marks(&committer.core, &base, &marked, &mut own)?;
    let end = committer.append_admitted(&own)?;
    // When the MTR changes a page inherited from the parent, count that page as newly allocated in the fork. Freeing
    // the page later lowers the fork's page count, so the count must include it.
    let made = first.values().filter(|change| **change != FirstChange::Expected).count();
    committer.appender.count_made(made + marks);
    Ok(end)
}

fn has_record(core: &WriterCore, page: PageId) -> Result<bool, ReadError> {
    let check = || core.reads.pages.newest(page, || Lsn::MAX).map(|head| head.is_some());
    // Retry once: a checkpoint may have freed the page table node that the first lookup reached.
    check().or_else(|_| check())
}

/// The parent's pages that the MTR changes or expects, and that the fork has neither written nor freed.
fn first_changes(core: &WriterCore, base: &ForkBase, content: &MtrContent) -> Result<FirstChanges, WriteError> {
    let is_inherited = |page| -> Result<bool, ReadError> {
        let is_old = base.mark_of(page).is_some() && !has_record(core, page)?;
        Ok(is_old && base.shows(page, |marks| core.read_newest(marks))? && base.has(page)?)
    };
    let mut first = FirstChanges::new();
    for MtrChange { page, what, .. } in &content.changes {
        let before = first.get(page).copied();
        if base.marks().contains(&page.0) || before == Some(FirstChange::Freed) {
            return Err(WriteError::NoSuchPage(*page));
        }
        if before.is_some() || is_inherited(*page)? {
            let change = match what {
                ChangeKind::Free => FirstChange::Freed,
                ChangeKind::Patch { .. } => before.unwrap_or(FirstChange::Patched),
                _ => FirstChange::Replaced,
            };
            first.insert(*page, change);
        }
    }
    for (page, seen) in &content.expected {
        if first.contains_key(page) || is_inherited(*page)? {
            if *seen != INHERITED {
                return Err(WriteError::Conflict(*page));
            }
            first.entry(*page).or_insert(FirstChange::Expected);
        }
    }
    Ok(first)
}

/// The pages that the MTR frees and that must be marked as freed in the fork. Otherwise reads would return the parent's
/// version.
fn unmarked(core: &WriterCore, base: &ForkBase, content: &MtrContent) -> Result<BTreeSet<PageId>, ReadError> {
    let mut all = BTreeSet::new();
    for change in content.changes.iter().filter(|change| matches!(change.what, ChangeKind::Free)) {
        if base.shows(change.page, |marks| core.read_newest(marks))? {
            all.insert(change.page);
        }
    }
    Ok(all)
}

fn logged_bytes(core: &WriterCore, content: &MtrContent, first: &FirstChanges) -> usize {
    let others = content.changes.iter().filter(|change| !first.contains_key(&change.page));
    let with_image = first.values().filter(|change| matches!(change, FirstChange::Patched | FirstChange::Replaced));
    others.map(|change| change.what.payload().len() + RECORD_OVERHEAD_MAX).sum::<usize>()
        + with_image.count() * (core.geometry.page_size as usize + RECORD_OVERHEAD_MAX)
}

/// Creates an empty MTR with two properties of the MTR `like`: whether it may use the space set aside for queued
/// writes, and from when on a rewind makes it fail.
fn empty_like(like: &MtrContent) -> MtrContent {
    MtrContent { timeline: like.timeline, uses_set_aside: like.uses_set_aside, ..MtrContent::default() }
}

/// Copies the parent's pages that the MTR is about to patch into the fork. They keep their contents and their version.
fn copy_ahead(
    committer: &Committer,
    base: &ForkBase,
    content: &MtrContent,
    first: &FirstChanges,
) -> Result<(), WriteError> {
    let patched = first.iter().filter(|(_, change)| **change == FirstChange::Patched).map(|(page, _)| *page);
    for pages in patched.collect::<Vec<_>>().chunks(COPIED_MAX / committer.core.geometry.page_size as usize) {
        let mut copies = MtrContent { copies_inherited: true, ..empty_like(content) };
        for page in pages {
            let what = ChangeKind::Put(base.read(*page)?.into_bytes());
            copies.changes.push(MtrChange { page: *page, what, fresh: true });
        }
        committer.append_admitted(&copies)?;
        committer.appender.count_made(pages.len());
    }
    Ok(())
}

/// Rewrites the MTR so that each page inherited from the parent gets one full image in place of its changes.
fn with_images(
    core: &WriterCore,
    base: &ForkBase,
    content: &MtrContent,
    first: &FirstChanges,
) -> Result<MtrContent, ReadError> {
    let page_size = core.geometry.page_size as usize;
    let mut own = MtrContent {
        changes: content.changes.iter().filter(|change| !first.contains_key(&change.page)).cloned().collect(),
        expected: content.expected.iter().filter(|(page, _)| !first.contains_key(page)).copied().collect(),
        // A fork on a full disk must still accept removals. So an MTR that frees pages counts as freeing space, even if
        // they are the parent's pages and take no space in the fork.
        detaches: content.frees_space(page_size),
        unread: content.unread.clone(),
        reserve: content.reserve,
        never_folds: content.never_folds,
        hands_over_images: content.hands_over_images,
        ..empty_like(content)
    };
    for (page, change) in first {
        let before = match change {
            FirstChange::Expected | FirstChange::Freed => continue,
            FirstChange::Patched => base.read(*page)?.into_bytes(),
            FirstChange::Replaced => Bytes::from(vec![0; page_size]),
        };
        own.changes.push(MtrChange { page: *page, what: ChangeKind::Put(content.folded(*page, before)), fresh: true });
    }
    Ok(own)
}

/// Extends the MTR so that it marks these inherited pages as freed. The fork stores such marks in special pages.
/// Returns how many special pages this call creates.
fn add_marks(
    core: &WriterCore,
    base: &ForkBase,
    freed: &BTreeSet<PageId>,
    own: &mut MtrContent,
) -> Result<usize, ReadError> {
    let marks: Vec<(PageId, usize)> = freed.iter().filter_map(|page| base.mark_of(*page)).collect();
    let mut new = 0;
    for on_page in marks.chunk_by(|a, b| a.0 == b.0) {
        let page = on_page[0].0;
        if !has_record(core, page)? {
            own.changes.push(MtrChange { page, what: ChangeKind::Zero, fresh: true });
            new += 1;
        }
        for run in on_page.chunk_by(|a, b| a.1 + 1 == b.1) {
            let patch = Patch::one(run[0].1 as u32, &vec![1; run.len()]);
            own.changes.push(MtrChange { page, what: ChangeKind::Patch { patch, after: None }, fresh: false });
        }
    }
    Ok(new)
}
