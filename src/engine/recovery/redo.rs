//! Builds the page index of a recovered state: the manifest's page table, and a layer with the page changes since its
//! redo point.

use crate::base::lsn::Lsn;
use crate::engine::checkpoint::manifest::Manifest;
use crate::engine::format::record::RecordKind;
use crate::engine::page::cache::PageIndex;
use crate::engine::page::overlay::{Layer, PageVersion};
use crate::engine::recovery::recover::Recovered;
use crate::engine::recovery::scan::LoggedChange;
use std::sync::Arc;

/// The page index of the state that consists of the log below `at`. The index also keeps older page versions, so that
/// states from the LSN `from` onward can be read.
pub(crate) fn redo_map(recovered: &Recovered, at: Lsn, from: Lsn) -> PageIndex {
    let (state, changes) = recovered.at(at);
    index_of(&state.manifest, changes, from)
}

pub(crate) fn version_of(c: &LoggedChange) -> PageVersion {
    let base = if c.kind == RecordKind::Image { c.lsn } else { c.base };
    PageVersion { lsn: c.lsn, base, depth: c.depth, free: c.kind == RecordKind::Free }
}

/// A page index made of a manifest's page table and the changes since.
pub(crate) fn index_of(manifest: &Manifest, changes: &[LoggedChange], from: Lsn) -> PageIndex {
    let layer = Layer::new();
    for change in changes.iter().filter(|change| change.kind != RecordKind::Manifest) {
        layer.push(change.page, version_of(change), from, &[]);
    }
    PageIndex {
        current: Arc::new(layer),
        frozen: None,
        root: Arc::new(manifest.root.clone()),
        redo: manifest.redo,
        pages: manifest.pages,
        generation: 0,
        entry_cache: Arc::default(),
    }
}
