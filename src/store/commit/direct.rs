//! Commits that change trees and files in place, as one mini-transaction (MTR) if they fit.

use crate::error::WriteError;
use crate::lsn::{Lsn, PageId};
use crate::store::Inner;
use crate::store::catalogue::Catalogue;
use crate::store::commit::conflicts::WrittenKeys;
use crate::store::draft::Draft;
use crate::store::edit::{Edit, of_commit};
use crate::store::error::StoreError;
use crate::store::free::free_at_once;
use crate::store::node::Node;
use crate::store::pages::ReadPages;
use crate::store::tree::Tree;
use crate::volume::commit::Commit;
use crate::volume::mtr::Mtr;
use std::collections::BTreeMap;
use std::sync::Arc;

/// The trees that a commit has changed, by their tables' numbers.
pub(crate) type ChangedTrees = BTreeMap<u32, Tree>;

/// Fails if one of these pages has another version by now, or the volume was rewound.
pub(crate) fn check_versions(mtr: &Mtr, seen: &BTreeMap<PageId, Lsn>) -> Result<(), StoreError> {
    let mut mtr = mtr.again();
    seen.iter().for_each(|(page, lsn)| mtr.expect_version(*page, *lsn));
    mtr.commit().map(drop).map_err(of_commit)
}

impl Inner {
    /// Commits the changes that `apply` makes, if the pages in `seen` still have these versions. `apply` is called again if
    /// the changes do not fit one MTR or a full volume, and `append` with each MTR that is tried. The caller holds the lock of
    /// the trees.
    ///
    /// It also returns the keys of files whose entries have changed.
    pub(super) fn commit_direct(
        self: &Arc<Inner>,
        (catalogue, mtr): (Catalogue, &Mtr),
        seen: &BTreeMap<PageId, Lsn>,
        mut apply: impl FnMut(&mut Edit) -> Result<ChangedTrees, StoreError>,
        mut append: impl FnMut(Mtr) -> Result<Commit, WriteError>,
    ) -> Result<(Commit, WrittenKeys), StoreError> {
        let mut finish = |mut edit: Edit| {
            let must_free = edit.must_free;
            let written = std::mem::take(&mut edit.written);
            let mut mtr = edit.finish();
            if must_free {
                mtr.detaches();
            }
            seen.iter().for_each(|(page, lsn)| mtr.expect_version(*page, *lsn));
            let commit = append(mtr)?;
            if must_free {
                self.free_soon();
            }
            Ok((commit, written))
        };
        let mut edit = Edit::new(&self.volume, mtr.again());
        if let Err(e) = apply(&mut edit) {
            // A page that the transaction has read may have changed, and then that is the reason.
            check_versions(mtr, seen)?;
            return Err(e);
        }
        let must_free = edit.must_free;
        match finish(edit) {
            Err(WriteError::MtrTooLarge { .. }) => (),
            Err(WriteError::OutOfSpace { .. } | WriteError::VolumeFull { .. }) if must_free => {
                let mut edit = Edit::new(&self.volume, mtr.again());
                apply(&mut edit)?;
                free_at_once(&catalogue, &mut edit)?;
                let (commit, written) = finish(edit).map_err(of_commit)?;
                self.freeing.has_freed_at_once(commit.lsn());
                return Ok((commit, written));
            }
            result => return result.map_err(of_commit),
        }
        let mut draft = Draft::begin(self, catalogue, mtr.again())?;
        let mut edit = Edit::ahead(&self.volume, mtr.again());
        let trees = apply(&mut edit)?;
        let (new, old) = edit.new_and_changed();
        let mut changed = BTreeMap::<u32, Vec<PageId>>::new();
        for page in old {
            let number = Node::open(&edit.read(page)?).map(|node| node.place().table);
            number.into_iter().for_each(|number| changed.entry(number).or_default().push(page));
        }
        for (number, tree) in trees {
            let Some(changed) = changed.remove(&number) else { continue };
            tree.relocate(&mut edit, &changed, new.clone())?;
        }
        draft.end(&mut edit)?;
        draft.write(&mut edit)?;
        finish(edit).map_err(of_commit)
    }
}
