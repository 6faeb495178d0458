//! Caches a long value in one piece instead of its pages, so that it takes its own length, and later reads copy nothing.
//!
//! The piece is found by the newest record of the value's root page. That is right because a value in a user's table never
//! changes without getting new pages. A file does, so it is never cached in this way.

use crate::base::lsn::PageId;
use crate::store::buffer::snapshot::{TxnSnapshot, fetch};
use crate::store::buffer::stored_table::StoredTable;
use crate::store::error::StoreError;
use crate::store::tree::Stored;
use crate::store::tree::blocks::Blocks;
use crate::store::tree::pages::ReadPages;
use bytes::Bytes;

/// The bytes of a value that was read from `table`, or from a transaction's changes to it.
#[inline]
pub(crate) fn value_bytes(pages: &TxnSnapshot, table: Option<StoredTable>, value: Stored) -> Result<Bytes, StoreError> {
    match value {
        Stored::Inline(bytes) => Ok(bytes),
        Stored::Overflow { len, root } if table.is_some_and(|table| table.is_buffered) => {
            read_joined(pages, Blocks { len, root })
        }
        other => fetch(pages, other),
    }
}

fn read_joined(pages: &TxnSnapshot, value: Blocks) -> Result<Bytes, StoreError> {
    let state = pages.view.state();
    let cache = &state.reads().pages;
    // A value that a fork has inherited has no record of its own, and one of zeros may have no page.
    let may_join = value.root != PageId::ROOT && value.len <= cache.joined_max();
    let Some(head) = may_join.then(|| state.head(value.root)).flatten() else { return value.read_all(pages) };
    state.check_not_revoked()?;
    if let Some(bytes) = cache.joined(head.lsn) {
        return Ok(bytes);
    }
    let bytes = value.read_all(pages)?;
    let bytes = if bytes.len() < pages.page_size() { Bytes::copy_from_slice(&bytes) } else { bytes };
    let blocks = value.ids(pages, 0..value.len.div_ceil(pages.page_size() as u64))?;
    for page in blocks.into_iter().filter(|page| *page != PageId::ROOT).chain([value.root]) {
        state.head(page).inspect(|head| cache.evict(head.lsn));
    }
    cache.keep_joined(head.lsn, bytes.clone());
    Ok(bytes)
}

#[cfg(test)]
mod tests {
    use crate::{Options, Store, Table};

    const BLOBS: Table<u32, &[u8]> = Table::new("blobs");

    fn value(key: u32, len: usize) -> Vec<u8> {
        (0..len as u32).map(|at| crc32fast::hash(&(at ^ key << 20).to_le_bytes()) as u8).collect()
    }

    #[test]
    fn a_value_takes_its_own_length_and_is_lent_until_it_is_removed() {
        let dir = tempfile::tempdir_in(env!("CARGO_MANIFEST_DIR")).unwrap();
        let store = Store::create(dir.path(), &Options::default()).unwrap();
        let lens = [5000, 40_000].into_iter().cycle().take(100);
        let values = Vec::from_iter((0..).zip(lens).map(|(key, len)| (key, value(key, len))));
        values.iter().for_each(|(key, value)| drop(store.insert(BLOBS, key, &value[..]).unwrap()));
        store.close().unwrap();
        let store = Store::open(dir.path(), &Options::default()).unwrap();
        let cached = || store.volume().view().state().reads().pages.cached_bytes();
        for (entry, (key, value)) in store.range(BLOBS, ..).unwrap().zip(&values) {
            let (first, again) = (entry.unwrap().1, store.get(BLOBS, key).unwrap().unwrap());
            assert!(first.value() == value && std::ptr::eq(first.value(), again.value()), "{key}");
        }
        assert!((2_250_000..2_400_000).contains(&cached()), "{}", cached());
        store.update(|txn| txn.remove_table("blobs")).unwrap().1.wait().unwrap();
        store.wait_freed().unwrap();
        assert!(cached() < 2_250_000 / 2, "{}", cached());
    }

    #[test]
    fn each_state_has_its_own_value_although_pages_are_used_again() {
        let store = Store::temporary().unwrap();
        let check = |txn: &crate::ReadTxn, version| {
            assert!(txn.table(BLOBS).unwrap().get(1).unwrap().unwrap().value() == value(version, 40_000), "{version}");
        };
        let mut states = Vec::new();
        for version in 0..8 {
            store.insert(BLOBS, 1, &value(version, 40_000)[..]).unwrap().wait().unwrap();
            store.wait_freed().unwrap();
            store.volume().snapshot(&format!("v{version}")).unwrap();
            states.push(store.read().unwrap());
            (0..).zip(&states).for_each(|(version, txn)| check(txn, version));
        }
        store.volume().backtrack("v3").unwrap();
        check(&store.read().unwrap(), 3);
    }
}
