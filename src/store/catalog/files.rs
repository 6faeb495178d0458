//! The store's own tables for files.
//!
//! `NAMES` maps a directory's number and a name to the number of a file or directory. `CONTENTS` maps a file's number
//! to its contents, which are stored as a value. A path consists of names separated by slashes, and a name can be any
//! text, so every string is a valid path and is returned unchanged.

use crate::store::catalog::{Catalog, Part, TableEntry};
use crate::store::error::StoreError;
use crate::store::tree::Stored;
use crate::store::tree::blocks::{Blocks, Detached};
use crate::store::tree::edit::Edit;
use crate::store::tree::node::CellValue;
use crate::store::tree::pages::ReadPages;
use crate::store::types::{Table, internal_key};

pub(crate) const NAMES: Table<'static, (u64, &str), u64> = Table::new("\0names");
pub(crate) const CONTENTS: Table<'static, u64, &[u8]> = Table::new("\0contents");

/// The number of the root directory.
pub(crate) const TOP: u64 = 0;

/// A file's contents as a block map. A new file has an empty inline value instead.
pub(crate) fn blocks_of(stored: Stored) -> Blocks {
    stored.blocks().unwrap_or(Blocks::EMPTY)
}

/// Returns the catalog entry of the table of file contents, and the block map of the file `number`.
pub(crate) fn contents_of(
    catalog: &Catalog,
    pages: &impl ReadPages,
    number: u64,
) -> Result<(TableEntry, Blocks), StoreError> {
    let table = catalog.table(pages, CONTENTS.name())?.ok_or(StoreError::FileIsGone)?;
    let stored = table.tree().get(pages, &internal_key::<u64>(&number))?.ok_or(StoreError::FileIsGone)?;
    Ok((table, blocks_of(stored)))
}

/// Changes the contents of a file in the newest state.
pub(crate) fn change(
    catalog: &Catalog,
    edit: &mut Edit,
    number: u64,
    change: impl FnOnce(&mut Edit, &mut Blocks) -> Result<Vec<Detached>, StoreError>,
) -> Result<(), StoreError> {
    let (table, mut blocks) = contents_of(catalog, edit, number)?;
    let before = blocks;
    for part in change(edit, &mut blocks)? {
        catalog.detach(edit, Part::Blocks { level: part.level, root: part.root })?;
    }
    if blocks != before {
        let key = internal_key::<u64>(&number);
        table.tree().insert(edit, &key, CellValue::Overflow { len: blocks.len, root: blocks.root })?;
        edit.written.add_key(table.number, &key);
    }
    Ok(())
}
