use super::*;
use crate::base::lsn::Lsn;
use crate::config::options::Options;
use crate::error::ReadError;
use crate::store::Store;
use crate::store::api::read::ReadTxn;
use crate::volume::mtr::Mtr;
use std::ops::ControlFlow;
use std::time::Duration;

const SIZE: usize = 4096;
/// Moves write this much at once, so that there are many steps.
const STEP: usize = 64 << 10;

type Files = BTreeMap<String, Vec<u8>>;

fn bytes(len: usize, seed: u64) -> Vec<u8> {
    (0..len as u64).map(|i| (i / 7 * 31 + i / 4096 + seed) as u8).collect()
}

/// Puts a page with a mark, its second and third field, and what follows them.
fn put(mtr: &mut Mtr, page: PageId, mark: &[u8; 8], fields: [u64; 2], rest: &[u8]) {
    let mut image = vec![0; SIZE];
    image[..8].copy_from_slice(mark);
    fields.into_iter().enumerate().for_each(|(i, field)| set_number(&mut image, 8 + 8 * i, field));
    image[ITEMS_AT..ITEMS_AT + rest.len()].copy_from_slice(rest);
    mtr.put(page, image);
}

/// Stores contents with their index pages. Returns `top` and `newest`.
fn contents(volume: &Volume, contents: &[u8]) -> [u64; 2] {
    let (mut ids, mut level, mut newest) = (Vec::new(), 0, 0);
    for part in contents.chunks(256 * SIZE) {
        let mut mtr = volume.begin();
        for block in part.chunks(SIZE) {
            let mut image = block.to_vec();
            image.resize(SIZE, 0);
            ids.push(mtr.alloc().unwrap());
            mtr.put(*ids.last().unwrap(), image);
        }
        drop(mtr.commit().unwrap());
    }
    while level == 0 && !ids.is_empty() || ids.len() > 1 {
        let mut mtr = volume.begin();
        let index = ids.chunks(fanout(SIZE) as usize).map(|ids| {
            let page = mtr.alloc().unwrap();
            let ids: Vec<u8> = ids.iter().flat_map(|id| id.0.to_le_bytes()).collect();
            put(&mut mtr, page, INDEX, [newest, level], &ids);
            newest = page.0;
            page
        });
        ids = index.collect();
        level += 1;
        drop(mtr.commit().unwrap());
    }
    [ids.first().map_or(0, |top| top.0), newest]
}

/// Stores files as `quorate import` did before there were tables, with what a killed import, a removed file and a
/// killed bench have left.
fn store_old(volume: &Volume, files: &Files) {
    let mut root = vec![0; SIZE];
    let bench = BTreeMap::from([(BENCH_FILE.to_string(), bytes(20_000, 3))]);
    for (name, stored) in files.iter().chain(&bench) {
        let [top, newest] = contents(volume, stored);
        let mut entry = (name.len() as u16).to_le_bytes().to_vec();
        [stored.len() as u64, top, newest].iter().for_each(|field| entry.extend(field.to_le_bytes()));
        entry.extend(name.bytes());
        let chain = chain_of(name, SIZE);
        let mut mtr = volume.begin();
        let page = mtr.alloc().unwrap();
        put(&mut mtr, page, DIRECTORY, [number(&root, chain), (ITEMS_AT + entry.len()) as u64], &entry);
        set_number(&mut root, chain, page.0);
        drop(mtr.commit().unwrap());
    }
    root[..8].copy_from_slice(ROOT);
    set_number(&mut root, PENDING_AT, contents(volume, &bytes(30_000, 1))[1]);
    set_number(&mut root, GARBAGE_AT, contents(volume, &bytes(3_000_000, 2))[1]);
    let mut mtr = volume.begin();
    mtr.put(PageId::ROOT, root);
    mtr.commit().unwrap().wait().unwrap();
}

fn options() -> Options {
    Options::default().page_size(SIZE as u32).window(Duration::from_secs(3600), 1 << 30)
}

fn some_files() -> Files {
    let mut files: Files = (0..200).map(|i| (format!("many/{}/{i}", i % 7), bytes(i * 40, i as u64))).collect();
    for (i, len) in [0, 1, SIZE, SIZE + 1, 509 * SIZE, 509 * SIZE + 1, 1030 * SIZE + 5].into_iter().enumerate() {
        files.insert(format!("/länge//{len}/"), bytes(len, i as u64));
    }
    files.insert("many".into(), b"a file and a directory".to_vec());
    files
}

/// Checks that a state has these files, and no page that nothing leads to. Returns whether they were moved.
fn check(txn: &ReadTxn, files: &Files) -> bool {
    let listed: Vec<_> = txn.files().unwrap().into_iter().map(|file| (file.path, file.len)).collect();
    assert!(listed.into_iter().eq(files.iter().map(|(path, bytes)| (path.clone(), bytes.len() as u64))));
    txn.verify().unwrap();
    root(txn.snapshot()).unwrap().is_none()
}

fn check_contents(txn: &ReadTxn, files: &Files) {
    for (path, bytes) in files {
        let mut read = Vec::new();
        std::io::Read::read_to_end(&mut txn.file(path).unwrap(), &mut read).unwrap();
        assert!(read == *bytes, "{path}");
    }
    assert!(matches!(txn.file("none"), Err(StoreError::NoSuchFile(_))));
}

/// The states after all commits from an address on.
fn states(dir: &std::path::Path, from: Lsn) -> Vec<Lsn> {
    let mut ends = Vec::new();
    let reader = Volume::open_read_only(dir, &options()).unwrap();
    reader.log(from, |record: Result<_, ReadError>| {
        let record: crate::LogRecord = record.unwrap();
        ends.extend(record.cpl.map(|_| Lsn(record.lsn.0 + record.len)));
        ControlFlow::Continue(())
    });
    ends
}

#[test]
fn files_move_whole_or_not_at_all_and_no_page_is_lost() {
    let dir = tempfile::tempdir_in(env!("CARGO_MANIFEST_DIR")).unwrap();
    let volume = Volume::create(dir.path(), &options()).unwrap();
    let files = some_files();
    store_old(&volume, &files);
    let old = ReadTxn::of(volume.view()).unwrap();
    assert!(!check(&old, &files) && old.tables().unwrap().is_empty());
    check_contents(&old, &files);
    let (from, many) = (volume.view().lsn(), volume.view().pages().unwrap().len());
    let store = Store::unopened(volume);
    migrate(store.volume(), STEP).unwrap();
    store.volume().sync().wait().unwrap();
    let moved = store.read().unwrap();
    assert!(check(&moved, &files));
    check_contents(&moved, &files);
    store.wait_freed().unwrap();
    assert!(check(&store.read().unwrap(), &files));
    assert!(store.volume().view().pages().unwrap().len() < many, "contents were copied");

    // A process that is killed leaves one of these states.
    let ends: Vec<Lsn> = states(dir.path(), from).into_iter().filter(|end| *end > from).collect();
    let moved_after = ends.iter().filter(|end| check(&store.read_at(**end).unwrap(), &files)).count();
    assert!(ends.len() - moved_after > 10 && moved_after > 1, "{moved_after} of {}", ends.len());
    // The next one goes on.
    for end in ends[..ends.len() - moved_after].iter().step_by(20) {
        store.volume().backtrack(*end).unwrap();
        assert!(!check(&store.read().unwrap(), &files));
        store.file("new").unwrap().write_at(0, b"new").unwrap().wait().unwrap();
        store.wait_freed().unwrap();
        store.update(|txn| txn.remove_file("new")).unwrap().1.wait().unwrap();
        assert!(check(&store.read().unwrap(), &files));
        check_contents(&store.read().unwrap(), &files);
    }
    store.close().unwrap();
}
