//! The targets `journal` and `damaged_journal`: a store finds journals that the input has filled, reads them and merges
//! them. It is compared with a map. After damage to the journals' pages, and to the catalog's entries for journals and
//! trees, any result is right but a panic, an endless loop and a huge allocation.

use super::alone::Alone;
use super::{PAGE, options};
use crate::base::lsn::PageId;
use crate::engine::log::ring;
use crate::store::buffer::journal::{JournalBatch, JournalEnd, JournalEntry, JournalKind};
use crate::store::catalog::Catalog;
use crate::store::catalog::journals::{Journal, JournalSize};
use crate::store::catalog::page_list;
use crate::store::tree::Tree;
use crate::store::tree::edit::Edit;
use crate::store::tree::node::CellValue;
use crate::store::tree::pages::{PagesMut, ReadPages};
use crate::{Store, StoreError, Table};
use arbitrary::Unstructured;
use std::collections::BTreeMap;
use std::sync::LazyLock;

const TABLE: Table<&[u8], &[u8]> = Table::new("table");
const LIMITS: JournalSize = JournalSize { entries: 256, bytes: 256 << 10 };
const DAMAGES_MAX: usize = 8;
/// More entries than any input makes.
const ENTRIES_MAX: usize = 100_000;

type JournalModel = BTreeMap<Vec<u8>, Vec<u8>>;

/// A closed store with the table, and without journals. Each input gets a copy.
static LOADED: LazyLock<Alone> = LazyLock::new(|| {
    let alone = Alone::new(options().zero_ahead(false).pack(false));
    let store = Store::over(alone.open().0).unwrap();
    drop(store.load(TABLE, tree_entries().iter().map(|(key, value)| (&key[..], &value[..]))).unwrap());
    store.close().unwrap();
    alone
});

/// Entries for three leaves below a branch.
fn tree_entries() -> JournalModel {
    (0..=u8::MAX).step_by(27).map(|key| (vec![key], vec![key; 900])).collect()
}

/// Writes journals, and compares the store with the map before and after their merge.
pub fn journal(data: &[u8]) {
    let JournalStore { store, mut model, .. } = JournalStore::new(&mut Unstructured::new(data));
    forget_journals(&store);
    assert!(look(&store).unwrap() == model, "the journals have other entries");
    change_and_merge(&store).unwrap();
    model.extend([(vec![1], vec![1; PAGE]), (vec![2], vec![2])]);
    assert!(look(&store).unwrap() == model, "the merge has changed entries");
}

/// Writes journals, damages them, and uses the store.
pub fn damaged_journal(data: &[u8]) {
    let mut u = Unstructured::new(data);
    let JournalStore { store, catalog, table, journals, .. } = JournalStore::new(&mut u);
    for _ in 0..DAMAGES_MAX {
        let mut edit = edit(&store);
        // Earlier damage may be in the way.
        if !u.is_empty() && damage(&mut u, &mut edit, (catalog, table), &journals).is_some() {
            drop(edit.finish().commit().unwrap());
        }
    }
    forget_journals(&store);
    let _ = look(&store);
    let _ = change_and_merge(&store);
    let _ = look(&store);
}

/// A store in memory with one table, and with journals for it.
struct JournalStore {
    store: Store,
    catalog: Catalog,
    table: u32,
    journals: Vec<Journal>,
    model: JournalModel,
}

impl JournalStore {
    fn new(u: &mut Unstructured<'_>) -> JournalStore {
        // New memory would cost a page fault for each page of the log.
        ring::kept::begin();
        let (volume, _) = LOADED.copy().open();
        let store = Store::over(volume).unwrap();
        let mut model = tree_entries();
        let catalog = store.inner.catalog().unwrap();
        let table = catalog.table(&edit(&store), TABLE.name()).unwrap().unwrap().number;
        let mut buffered = BTreeMap::new();
        let mut journals = Vec::new();
        for _ in 0..u.int_in_range(1..=3).unwrap_or(1) {
            let mut edit = edit(&store);
            let journal = catalog.make_journal(&mut edit, store.volume().appended(), LIMITS).unwrap();
            drop(edit.finish().commit().unwrap());
            let mut mtr = store.volume().begin();
            JournalEnd::new(journal.list).write(&mut mtr, PAGE, &entries(u, table, &mut buffered)).unwrap();
            drop(mtr.commit().unwrap());
            journals.push(journal);
        }
        for (key, value) in buffered {
            drop(if let Some(value) = value { model.insert(key, value) } else { model.remove(&key) });
        }
        JournalStore { store, catalog, table, journals, model }
    }
}

fn edit(store: &Store) -> Edit {
    Edit::new(store.volume(), store.volume().begin())
}

/// The store then finds the journals as it would after a kill.
fn forget_journals(store: &Store) {
    store.volume().sync().wait().unwrap();
    store.inner.locks.lock_newest().journals = None;
}

/// Makes a commit to the tree and one to a journal, and merges, whatever the steps before have met.
fn change_and_merge(store: &Store) -> Result<(), StoreError> {
    let direct = store.insert(TABLE, &[1][..], &[1; PAGE][..]).map(drop);
    let small = store.insert(TABLE, &[2][..], &[2][..]).map(drop);
    let merged = store.wait_freed();
    direct.and(small).and(merged)
}

/// The entries of a journal. `buffered` has the keys whose values the journals tell.
fn entries(u: &mut Unstructured<'_>, table: u32, buffered: &mut BTreeMap<Vec<u8>, Option<Vec<u8>>>) -> JournalBatch {
    let mut batch = JournalBatch::default();
    for _ in 0..u.int_in_range(0..=40).unwrap_or(0) {
        let [kind, key, other]: [u8; 3] = u.arbitrary().unwrap_or_default();
        let (kind, value) = match kind % 8 {
            0 => (JournalKind::Remove, Vec::new()),
            1 => (JournalKind::Hide, Vec::new()),
            2 => (JournalKind::HideRange, vec![key.saturating_add(other)]),
            _ => (JournalKind::Insert, vec![kind; 3 * usize::from(other)]),
        };
        let entry = JournalEntry { kind, table, key: &[key], value: &value };
        batch.push(entry);
        match kind {
            JournalKind::Insert | JournalKind::Remove => {
                drop(buffered.insert(vec![key], entry.written().map(<[u8]>::to_vec)));
            }
            JournalKind::Hide => drop(buffered.remove(entry.key)),
            JournalKind::HideRange => buffered.retain(|key, _| !(entry.key..=entry.value).contains(&&key[..])),
        }
    }
    batch
}

/// Mostly a small number, such as the id of a page that exists.
fn number(u: &mut Unstructured<'_>) -> Option<u64> {
    if u.arbitrary().ok()? { u.int_in_range(0..=31).ok() } else { u.arbitrary().ok() }
}

/// Makes one change. Returns none if it cannot.
fn damage(
    u: &mut Unstructured<'_>,
    edit: &mut Edit,
    (catalog, table): (Catalog, u32),
    journals: &[Journal],
) -> Option<()> {
    let journal = *u.choose(journals).ok()?;
    match u.int_in_range(0..=7).ok()? {
        0 => {
            let at = 8 * u.int_in_range(0..=7).ok()?;
            edit.edit(journal.list).ok()?[at..at + 8].copy_from_slice(&number(u)?.to_le_bytes());
        }
        1 => {
            let limits = JournalSize { entries: number(u)? as u32 >> 8, bytes: number(u)? as u32 >> 1 };
            catalog.set_journal(edit, &Journal { limits, ..journal }).ok()?;
        }
        2 => {
            let place = if u.arbitrary().ok()? { journal.number } else { number(u)? };
            catalog.set_journal(edit, &Journal { number: place, list: PageId(number(u)?), ..journal }).ok()?;
        }
        3 => {
            let old = catalog.tree_entry(edit, table).ok()??;
            let tree = if u.arbitrary().ok()? { old.tree } else { Tree { root: PageId(number(u)?) } };
            catalog.set_tree_entry(edit, table, old.recounted(tree, number(u)?)).ok()?;
        }
        4 => {
            // Any bytes as an entry of one of the two kinds.
            let [kind, key, value]: [u8; 3] = u.arbitrary().ok()?;
            let key = [&[4 + kind % 2], u.bytes(usize::from(key % 10)).ok()?].concat();
            catalog.tree().insert(edit, &key, CellValue::Inline(u.bytes(usize::from(value % 24)).ok()?)).ok()?;
        }
        _ => {
            let (_, pages) = page_list::listed(&edit.read(journal.list).ok()?);
            let page = *u.choose(&pages).ok()?;
            let at = u.int_in_range(0..=PAGE - 1).ok()? % if u.arbitrary().ok()? { 16 } else { PAGE };
            edit.edit(page).ok()?[at] = u.arbitrary().ok()?;
        }
    }
    Some(())
}

/// Reads the table in each way, whatever the other ways have met.
fn look(store: &Store) -> Result<JournalModel, StoreError> {
    store.volume().sync().wait()?;
    let txn = store.read()?;
    let verified = txn.verify();
    let table = txn.table(TABLE)?;
    let len = table.len();
    let one = table.get(&[27][..]);
    let from_behind = table.iter().rev().map_while(Result::ok).take(ENTRIES_MAX).count();
    assert!(from_behind < ENTRIES_MAX, "a range ends");
    let mut found = JournalModel::new();
    for (count, entry) in table.iter().enumerate() {
        assert!(count < ENTRIES_MAX, "a range ends");
        let (key, value) = entry?;
        found.insert(key.value().to_vec(), value.value().to_vec());
    }
    verified?;
    let agrees = one?.map(|value| value.value().to_vec()).as_ref() == found.get(&[27][..])
        && [len? as usize, from_behind] == [found.len(); 2];
    if agrees { Ok(found) } else { Err(StoreError::Other("two ways to read a table disagree".into())) }
}
