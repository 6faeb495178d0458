//! Moves pages of a tree to new ids, so that they can be staged ahead of their commit.

use crate::base::lsn::PageId;
use crate::store::error::StoreError;
use crate::store::tree::diff::key_below;
use crate::store::tree::merge::LeafPath;
use crate::store::tree::pages::PagesMut;
use crate::store::tree::{Tree, blocks, node, open};
use std::collections::BTreeSet;

impl Tree {
    /// Moves the `changed` pages of this tree to new ids, along with all their ancestors except the root. Pages in
    /// `new` stay.
    pub fn relocate(
        &self,
        pages: &mut impl PagesMut,
        changed: &[PageId],
        new: &BTreeSet<PageId>,
    ) -> Result<(), StoreError> {
        let table = open(&pages.read(self.root)?, self.root, None)?.place().table;
        // These pages need no new id: the root, and the pages that were already moved. A moved page is
        // listed under both its old and its new id.
        let mut moved = BTreeSet::from([self.root]);
        for changed in changed {
            if moved.contains(changed) {
                continue;
            }
            // Find the page by one of its keys. A file block may look like a tree page, but no key leads to it.
            let Some(key) = key_below(pages, *changed, table)? else { continue };
            let LeafPath { steps: path, leaf, .. } = self.path_to(pages, &key)?;
            let below = path.iter().skip(1).map(|step| step.branch).chain([leaf]);
            // Skip the page if it is not on this tree's path to its key: it may belong to another tree of the same
            // table.
            if !below.clone().any(|page| page == *changed) {
                continue;
            }
            let mut parent = self.root;
            for (step, page) in path.iter().zip(below) {
                let mut now = page;
                if !moved.contains(&page) && !new.contains(&page) {
                    now = blocks::moved(pages, page)?;
                    node::set_child(pages.edit(parent)?, step.child, now).map_err(|damage| damage.at(parent))?;
                    moved.extend([page, now]);
                }
                if page == *changed {
                    break;
                }
                parent = now;
            }
        }
        Ok(())
    }
}
