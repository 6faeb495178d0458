//! Values whose pages are written before the commit that puts them into a tree.

use crate::error::WriteError;
use crate::store::error::StoreError;
use crate::store::tree::blocks::Blocks;
use crate::store::tree::edit::Edit;
use crate::volume::view::View;
use std::sync::Arc;

/// A value that is written ahead of its commit. If it is dropped before the commit, its pages are freed.
pub(crate) struct StagedValue {
    pub owner: Arc<dyn PageOwner>,
    pub blocks: Blocks,
    /// The state from which the value is read, if that is not the newest one.
    pub pinned: Option<StagedPagesView>,
}

impl StagedValue {
    /// A state that contains the value's pages.
    pub fn view(&self) -> StagedPagesView {
        self.pinned.clone().unwrap_or_else(|| self.owner.view())
    }
}

/// The newest state, taken to read staged pages.
#[derive(Clone)]
pub(crate) struct StagedPagesView {
    pub view: View,
    /// Why the state may lack the staged pages: a rewind has removed them, or the writer has ended before they were durable.
    pub loss: Option<Arc<WriteError>>,
}

/// Owns the staged pages of a long value until a commit puts the value into a tree.
pub(crate) trait PageOwner: Send + Sync {
    /// A state that contains the value's pages.
    fn view(&self) -> StagedPagesView;

    /// Ends the staging as part of `commit`: the value's pages then belong to the tree that refers to them.
    fn hand_over(&self, commit: &mut Edit) -> Result<(), StoreError>;
}

impl PartialEq for StagedValue {
    fn eq(&self, other: &StagedValue) -> bool {
        self.blocks == other.blocks
    }
}

impl Eq for StagedValue {}

impl std::fmt::Debug for StagedValue {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        self.blocks.fmt(f)
    }
}
