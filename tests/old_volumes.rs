//! Volumes that earlier releases wrote open whole, with every page, snapshot and past state, and can be written on.
//!
//! `tests/vectors/volumes/<release>/` has them as archives of sparse files, each with the facts that the test checks in
//! `expected.json`. `0.2.0-early` is the first form of format 2. The release itself has written the others, with the
//! generator in this file:
//!
//! ```text
//! QUORATE_VOLUMES_TO=tests/vectors/volumes/0.3.0 \
//!     cargo test --features cli --test integration old_volumes::generator::write -- --exact --ignored --nocapture
//! ```
//!
//! `tests/vectors/coded/` has volumes of format 3 with fragments, from the generator's `write_coded`. Without the
//! variable both generators write into a temporary directory. They always check what they wrote.

use crate::common;
use quorate::{Cold, Lsn, Options, PageId, ReadTxn, Store, Table, View, Volume};
use serde_json::Value;
use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

const WAIT: Duration = Duration::from_secs(60);
const PAGE: usize = 4096;

fn options() -> Options {
    Options::default().page_size(PAGE as u32).pg_size(64 << 20)
}

/// The checksum of each page.
type Pages = BTreeMap<u64, u32>;

fn pages(view: &View) -> Pages {
    let pages = view.pages().unwrap();
    pages.into_iter().map(|page| (page.0, crc32fast::hash(&view.read(page).unwrap()))).collect()
}

fn expected(pages: &Value) -> Pages {
    pages.as_object().unwrap().iter().map(|(page, crc)| (page.parse().unwrap(), crc.as_u64().unwrap() as u32)).collect()
}

/// Extracts an archive, and returns its facts.
fn extract(archive: &Path, to: &Path) -> Value {
    let done = Command::new("tar").arg("-xzf").arg(archive).arg("-C").arg(to).status().unwrap();
    assert!(done.success(), "tar cannot extract {}", archive.display());
    serde_json::from_slice(&fs::read(to.join("expected.json")).unwrap()).unwrap()
}

/// The directory into which a generator writes: the one that a variable names, or else a temporary one.
pub struct Archives {
    to: PathBuf,
    _temporary: tempfile::TempDir,
}

impl Archives {
    pub fn of(variable: &str) -> Archives {
        let temporary = common::dir();
        let to = std::env::var_os(variable).map_or_else(|| temporary.path().into(), PathBuf::from);
        fs::create_dir_all(&to).unwrap();
        Archives { to, _temporary: temporary }
    }

    /// Stores all that lies in `from`, and returns the archive's path.
    pub fn store(&self, name: &str, from: &Path) -> PathBuf {
        let archive = self.to.join(name);
        let mut tar = Command::new("tar");
        tar.args(["--sparse", "--owner=0", "--group=0", "-caf"]).arg(&archive).arg("-C").arg(from);
        tar.args(fs::read_dir(from).unwrap().map(|entry| entry.unwrap().file_name()));
        assert!(tar.status().unwrap().success());
        println!("{}: {} bytes", archive.display(), fs::metadata(&archive).unwrap().len());
        archive
    }
}

/// Extracts an archive, and checks its volume.
fn check_archive(archive: &Path, check: impl Fn(&Path, &Value)) {
    let dir = common::dir();
    check(dir.path(), &extract(archive, dir.path()));
}

/// Extracts one of the archives of every release, and checks all that can be done with the volume.
fn each(name: &str, check: impl Fn(&Path, &Value)) {
    let releases = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/vectors/volumes");
    let mut count = 0;
    for release in fs::read_dir(releases).unwrap().map(|release| release.unwrap().path()) {
        println!("{}", release.display());
        let archive = release.join(format!("{name}.tar.gz"));
        // The first release had no tables.
        if name == "tables" && release.ends_with("0.1.0") {
            continue;
        }
        check_archive(&archive, &check);
        count += 1;
    }
    assert!(count > 0);
}

/// Reads all of the volume, writes on, closes it, and reads it again. `more` checks the rest, with the volume open for
/// writing.
fn is_whole(at: &Path, facts: &Value, more: impl Fn(&Volume)) {
    let (path, at, now) = (at, common::placement(at), expected(&facts["pages"]));
    let reader = Volume::open_read_only(at.clone(), &options()).unwrap();
    assert_eq!(pages(&reader.view_visible()), now, "read-only");
    let volume = Volume::open(at.clone(), &options()).unwrap();
    assert_eq!(pages(&volume.view()), now, "open for writing");
    assert!(formats(path).iter().all(|format| *format == 6), "an earlier release would open it");
    assert!(volume.wait_repaired(WAIT), "{:#?}", volume.health());
    let health = volume.health();
    assert_eq!((health.whole(), health.page_size, health.pg_size), (6, PAGE as u32, 64 << 20), "{health:#?}");
    more(&volume);
    assert_eq!(pages(&volume.view()), now);
    let mut mtr = volume.begin();
    let page = mtr.alloc().unwrap();
    assert!(!now.contains_key(&page.0), "page {page} exists already");
    mtr.put(page, vec![7; PAGE]).patch(PageId::ROOT, 4000, b"newer");
    mtr.commit().unwrap().wait().unwrap();
    let now = pages(&volume.view());
    volume.close().unwrap();
    let found = Volume::open_read_only(at.clone(), &options()).unwrap().verify();
    assert!(found.is_clean(), "{:?} {:?}", found.differences, found.unreadable);
    let volume = Volume::open(at, &options()).unwrap();
    assert_eq!(pages(&volume.view()), now, "opened again");
    more(&volume);
    volume.close().unwrap();
}

/// The two states share no file's name, so nothing shows which was put there last.
#[test]
#[ignore = "slow: .ci/tests runs it"]
fn an_old_archive_over_a_much_newer_state_is_refused() {
    let archive = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/vectors/volumes/0.5.0/closed.tar.gz");
    check_archive(&archive, |path, _| {
        let at = common::placement(path);
        // A takeover begins its epoch in a later segment.
        let first = Volume::open(at.clone(), &options()).unwrap();
        let second = Volume::take_over(at.clone(), &options()).unwrap();
        drop(first);
        let mut mtr = second.begin();
        mtr.patch(PageId::ROOT, 4000, b"newer");
        mtr.commit().unwrap().wait().unwrap();
        second.close().unwrap();
        extract(&archive, path);
        let refused = Volume::open(at, &options()).map(drop).unwrap_err().to_string();
        assert!(refused.contains("a copy was put over"), "{refused}");
    });
}

/// The format version of each superblock of the volume.
fn formats(at: &Path) -> Vec<u32> {
    let files = (0..6).flat_map(|slot| fs::read_dir(common::slot(at, slot)).unwrap()).map(|file| file.unwrap());
    let superblocks = files.filter(|file| file.file_name().to_str().unwrap().starts_with("epoch-"));
    let format = |file: fs::DirEntry| fs::read(file.path()).unwrap()[12..16].try_into().unwrap();
    let formats: Vec<u32> = superblocks.map(format).map(u32::from_le_bytes).collect();
    assert!(formats.len() >= 6);
    formats
}

#[test]
fn a_closed_volume_opens_whole() {
    each("closed", check_closed);
}

fn check_closed(at: &Path, facts: &Value) {
    let reader = Volume::open_read_only(common::placement(at), &options()).unwrap();
    assert!(reader.verify().is_clean());
    assert_eq!((reader.health().whole(), reader.epochs().len() as u64), (6, facts["epochs"].as_u64().unwrap()));
    is_whole(at, facts, |_| ());
}

#[test]
#[ignore = "slow: .ci/tests runs it"]
fn a_coded_volume_opens_whole_gets_the_same_fragments_again_and_goes_back_to_copies() {
    for cold in crate::cold::CODES {
        let archive = crate::tidy::root().join(format!("tests/vectors/coded/{cold}.tar.gz"));
        check_archive(&archive, |at, facts| check_coded(at, facts, cold));
    }
}

fn check_coded(at: &Path, facts: &Value, cold: Cold) {
    let reader = Volume::open_read_only(common::placement(at), &options()).unwrap();
    assert!(reader.verify().is_clean());
    assert_eq!((reader.health().whole(), reader.health().cold.present), (6, cold));
    let lost = [0, 2, 5].map(|slot| common::slot(at, slot).join("cold-00000000"));
    let stored = lost.each_ref().map(|path| fs::read(path).unwrap());
    lost.iter().for_each(|path| fs::remove_file(path).unwrap());
    let has_snapshot =
        |volume: &Volume| assert_eq!(pages(&volume.view_at("first").unwrap()), expected(&facts["first"]));
    is_whole(at, facts, has_snapshot);
    assert!(lost.map(|path| fs::read(path).unwrap()) == stored);
    let volume = Volume::open(common::placement(at), &options().cold(Cold::Off)).unwrap();
    assert!(volume.wait_cold(WAIT).unwrap());
    has_snapshot(&volume);
    volume.close().unwrap();
}

#[test]
#[ignore = "slow: .ci/tests runs it"]
fn a_killed_volume_opens_whole() {
    each("killed", check_killed);
}

fn check_killed(at: &Path, facts: &Value) {
    assert!(files(at, "tail-") > 0, "no slot has a tail file");
    is_whole(at, facts, |_| ());
}

#[test]
#[ignore = "slow: .ci/tests runs it"]
fn snapshots_and_past_states_can_be_restored() {
    each("history", check_history);
}

fn check_history(at: &Path, facts: &Value) {
    is_whole(at, facts, |volume| {
        let names: Vec<String> = volume.snapshots().into_iter().map(|snapshot| snapshot.name).collect();
        assert_eq!(names, ["first", "second"]);
        let now = volume.view();
        let before = pages(&now);
        for state in facts["past"].as_array().unwrap() {
            let want = expected(&state["pages"]);
            let view = match state["snapshot"].as_str() {
                Some(name) => volume.view_at(name).unwrap(),
                None => volume.view_at(Lsn(state["lsn"].as_u64().unwrap())).unwrap(),
            };
            assert_eq!(pages(&view), want, "{state}");
            let undo = volume.backtrack(&view).unwrap().undo;
            assert_eq!(pages(&volume.view()), want, "after a rewind to {state}");
            volume.backtrack(undo).unwrap();
            assert_eq!(pages(&volume.view()), before, "after its undo");
        }
    });
}

#[cfg(feature = "cli")]
#[test]
fn files_can_be_exported() {
    each("files", check_files);
}

#[cfg(feature = "cli")]
fn check_files(at: &Path, facts: &Value) {
    // A copy, because this writes into a page that belongs to the files.
    let copy = at.join("copy");
    common::azs(at).iter().for_each(|az| common::copy(az, &copy.join(az.file_name().unwrap())));
    is_whole(&copy, facts, |_| ());
    let volume = common::azs(at).map(|az| az.to_str().unwrap().to_string()).join(",");
    let ran = |args: &[&str]| {
        let output = Command::new(env!("CARGO_BIN_EXE_quorate")).args(args).output().unwrap();
        assert!(output.status.success(), "{args:?}: {output:?}");
        output.stdout
    };
    // Files move into tables when something is written. Before that, and in older states, they are read where they lie.
    let exported = |at: &[&str]| {
        for name in ["numbers", "small"] {
            let export = [&["export", &volume, name, "/dev/stdout"], at].concat();
            assert!(ran(&export) == file(name), "{name} has changed");
        }
    };
    exported(&[]);
    ran(&["snapshot", &volume, "before"]);
    ran(&["import", &volume, file!(), "--name", "new"]);
    let listed = String::from_utf8(ran(&["ls", &volume, "--json"])).unwrap();
    let names: Vec<Value> =
        listed.lines().map(|line| serde_json::from_str::<Value>(line).unwrap()["name"].clone()).collect();
    assert_eq!(names, ["new", "numbers", "small"]);
    exported(&[]);
    exported(&["--at", "before"]);
    assert_eq!(ran(&["ls", &volume, "--at", "before"]), b"         300000  numbers\n             13  small\n");
    let txn = quorate::ReadTxn::of(Volume::open_read_only(common::placement(at), &options()).unwrap().view()).unwrap();
    txn.verify().unwrap();
}

const NUMBERS: Table<'_, u64, &str> = Table::new("numbers");
type MixedKey = (&'static str, Option<i32>, [u8; 3]);
const MIXED: Table<'_, MixedKey, (f64, bool)> = Table::new("mixed");
const LONG: Table<'_, &str, &[u8]> = Table::new("long");

/// The text beside a number.
fn text(number: u64, version: u64) -> String {
    format!("{number} in version {version}").repeat(1 + number as usize % 4)
}

/// The keys of the table `mixed`, in their order.
const KEYS: [MixedKey; 4] =
    [("", None, [0; 3]), ("a", None, [1, 2, 3]), ("a", Some(-7), [0; 3]), ("b", Some(7), [255; 3])];

/// Reads the state after version 1 or 2 of the generator's transactions.
fn has_tables(read: &ReadTxn, version: u64) {
    read.verify().unwrap();
    let names: Vec<_> = read.tables().unwrap().into_iter().map(|table| table.name).collect();
    assert_eq!(names, ["long", "mixed", "numbers"]);
    let numbers = read.table(NUMBERS).unwrap();
    let numbers: Vec<_> = numbers.iter().map(|entry| entry.unwrap()).collect();
    let numbers: Vec<_> = numbers.iter().map(|(number, text)| (number.value(), text.value().to_string())).collect();
    // The second version removes a range, and writes every seventh text anew.
    let of = |number: u64| if version == 2 && number.is_multiple_of(7) { 2 } else { 1 };
    let left = (0..3000).filter(|number| version == 1 || !(1000..2000).contains(number));
    assert_eq!(numbers, left.map(|number| (number, text(number, of(number)))).collect::<Vec<_>>());
    let mixed: Vec<_> = read.table(MIXED).unwrap().iter().map(|entry| entry.unwrap()).collect();
    let mixed: Vec<_> = mixed.iter().map(|(key, value)| (key.value(), value.value())).collect();
    assert_eq!(mixed, KEYS.map(|key| (key, (-0.5, key.1.is_some()))));
    let long = read.table(LONG).unwrap();
    assert_eq!(long.get("value").unwrap().unwrap().value(), vec![version as u8; 50_000 * version as usize]);
    let mut content = vec![0; 10];
    assert_eq!(read.file("directory/file").unwrap().read_at(99_995, &mut content).unwrap(), 10);
    assert_eq!(content, [0, 0, 0, 0, 0, version as u8, version as u8, version as u8, version as u8, version as u8]);
}

#[test]
fn tables_can_be_read_and_changed() {
    each("tables", check_tables);
}

fn check_tables(at: &Path, _: &Value) {
    has_tables(&ReadTxn::of(Volume::open_read_only(common::placement(at), &options()).unwrap().view()).unwrap(), 2);
    let store = Store::open(common::placement(at), &options()).unwrap();
    has_tables(&store.read().unwrap(), 2);
    has_tables(&store.read_at("one").unwrap(), 1);
    store.insert(NUMBERS, 1500, "new").unwrap().wait().unwrap();
    store.wait_freed().unwrap();
    assert_eq!(store.read().unwrap().table(NUMBERS).unwrap().get(1500).unwrap().unwrap().value(), "new");
    store.remove(NUMBERS, 1500).unwrap().wait().unwrap();
    has_tables(&store.read().unwrap(), 2);
    store.close().unwrap();
}

/// The files that the generator has imported.
#[cfg(feature = "cli")]
fn file(name: &str) -> Vec<u8> {
    match name {
        "small" => b"a small file\n".to_vec(),
        // A number for each 1,000 bytes, so that the archive stays small.
        _ => (0..300_000).map(|at| (at / 1000) as u8).collect(),
    }
}

/// How many files in the slots have names that begin with `begins`.
fn files(at: &Path, begins: &str) -> usize {
    let is_one = |path: &PathBuf| path.file_name().unwrap().to_str().unwrap().starts_with(begins);
    common::bytes_below(at).keys().filter(|path| is_one(path)).count()
}

/// Writes the archives, with the release that runs it.
#[cfg(feature = "cli")]
mod generator {
    use super::{Archives, KEYS, LONG, MIXED, NUMBERS, PAGE, WAIT, file, files, options, pages, text};
    use super::{check_archive, check_closed, check_coded, check_files, check_history, check_killed, check_tables};
    use crate::common::{self, Child, say};
    use quorate::{Options, Store, Volume};
    use serde_json::{Value, json};
    use std::fs;
    use std::path::Path;
    use std::process::Command;
    use std::time::Duration;

    const AT: &str = "QUORATE_VOLUMES_AT";

    /// Puts, patches and frees pages, in `count` commits.
    fn write_some(volume: &Volume, count: u64) {
        for n in 0..count {
            let all = volume.view().pages().unwrap();
            let mut mtr = volume.begin();
            let page = mtr.alloc().unwrap();
            mtr.put(page, vec![(page.0 * 7 + n) as u8; PAGE]);
            let some = all[(n * 5) as usize % all.len()];
            let (at, id) = ((n * 8) as u32 % 4000, page.0.to_le_bytes());
            mtr.patch(some, at, &id).patch_ranges(some, &[(at + 2, &id[..3]), (at + 20, &id)]);
            if n % 3 == 2 && all[1] != some {
                mtr.free(all[1]);
            }
            mtr.commit().unwrap().wait().unwrap();
        }
    }

    /// Writes until it is killed, and never repairs.
    #[test]
    fn child_main() {
        let Ok(at) = std::env::var(AT) else { return };
        say("");
        let volume = Volume::open(common::placement(Path::new(&at)), &options()).unwrap();
        volume.pause_repair(true);
        say("open");
        loop {
            write_some(&volume, 1);
            say("acknowledged");
        }
    }

    /// Creates a volume below `at` with three AZs.
    fn create(at: &Path, options: &Options) -> Volume {
        fs::create_dir(at).unwrap();
        common::make_azs(at);
        Volume::create(common::placement(at), options).unwrap()
    }

    /// Stores a volume with its facts, and checks the archive. Its pages are read from a copy, because an open changes files.
    fn archive(at: &Path, mut facts: Value, check: impl Fn(&Path, &Value)) {
        let copy = at.with_extension("copy");
        common::copy(at, &copy);
        let volume = Volume::open(common::placement(&copy), &options()).unwrap();
        facts["pages"] = json!(pages(&volume.view()));
        volume.close().unwrap();
        fs::write(at.join("expected.json"), facts.to_string()).unwrap();
        let to = Archives::of("QUORATE_VOLUMES_TO");
        let name = format!("{}.tar.gz", at.file_name().unwrap().to_str().unwrap());
        check_archive(&to.store(&name, at), check);
    }

    #[test]
    #[ignore = "writes the archives with fragments: see the module's first lines"]
    fn write_coded() {
        let dir = common::dir();
        for cold in crate::cold::CODES {
            let at = dir.path().join(cold.to_string());
            let volume = create(&at, &options().cold(cold));
            write_some(&volume, 30);
            volume.snapshot("first").unwrap();
            let first = pages(&volume.view());
            volume.close().unwrap();
            // After a kill the log goes on in another extent, so a stripe is complete with little in it.
            let child = Child::start(child_main, &[(AT, at.to_str().unwrap().into())]);
            (0..10).for_each(|_| drop(child.until("acknowledged", WAIT).unwrap()));
            drop(child.kill());
            let volume = Volume::open(common::placement(&at), &options()).unwrap();
            write_some(&volume, 5);
            assert!(volume.wait_repaired(WAIT) && volume.wait_cold(WAIT).unwrap());
            assert!(volume.health().cold.fragment_bytes > 0);
            volume.close().unwrap();
            archive(&at, json!({ "first": first }), |at, facts| check_coded(at, facts, cold));
        }
    }

    #[test]
    #[ignore = "writes the archives of a release: see the module's first lines"]
    fn write() {
        let dir = common::dir();

        let at = dir.path().join("closed");
        create(&at, &options()).close().unwrap();
        for epoch in 0..4 {
            let volume = Volume::open(common::placement(&at), &options()).unwrap();
            write_some(&volume, 15);
            // One epoch ends without a close.
            if epoch != 2 {
                volume.close().unwrap();
            }
        }
        std::thread::sleep(Duration::from_millis(200));
        let epochs = Volume::open_read_only(common::placement(&at), &options()).unwrap().epochs().len();
        archive(&at, json!({ "epochs": epochs }), check_closed);

        // An AZ misses some log, comes back, and the writer is killed before anything is repaired or merged.
        let at = dir.path().join("killed");
        create(&at, &options()).close().unwrap();
        let (az, aside) = (common::azs(&at)[2].clone(), dir.path().join("aside"));
        for round in 0.. {
            assert!(round < 50, "no kill leaves a tail file");
            fs::rename(&az, &aside).unwrap();
            let child = Child::start(child_main, &[(AT, at.to_str().unwrap().into())]);
            (0..10).for_each(|_| drop(child.until("acknowledged", WAIT).unwrap()));
            drop(child.kill());
            fs::rename(&aside, &az).unwrap();
            let child = Child::start(child_main, &[(AT, at.to_str().unwrap().into())]);
            child.until("acknowledged", WAIT).unwrap();
            drop(child.kill());
            if files(&at, "tail-") > 0 {
                break;
            }
        }
        archive(&at, json!({}), check_killed);

        let at = dir.path().join("history");
        let years = Duration::from_secs(100 * 365 * 86_400);
        let volume = create(&at, &options().window(years, 1 << 30));
        let mut past = Vec::new();
        let mut state = |volume: &Volume, snapshot: Option<&str>| {
            let view = volume.view();
            past.push(json!({ "lsn": view.lsn().0, "snapshot": snapshot, "pages": pages(&view) }));
        };
        write_some(&volume, 10);
        volume.snapshot("first").unwrap();
        state(&volume, Some("first"));
        write_some(&volume, 10);
        state(&volume, None);
        write_some(&volume, 10);
        volume.backtrack("first").unwrap();
        write_some(&volume, 5);
        state(&volume, None);
        volume.close().unwrap();
        let volume = Volume::open(common::placement(&at), &options()).unwrap();
        write_some(&volume, 5);
        volume.snapshot("second").unwrap();
        state(&volume, Some("second"));
        write_some(&volume, 5);
        volume.close().unwrap();
        archive(&at, json!({ "past": past }), check_history);

        let at = dir.path().join("files");
        create(&at, &options()).close().unwrap();
        let volume = common::azs(&at).map(|az| az.to_str().unwrap().to_string()).join(",");
        for name in ["small", "numbers"] {
            let path = dir.path().join(name);
            fs::write(&path, file(name)).unwrap();
            let mut command = Command::new(env!("CARGO_BIN_EXE_quorate"));
            assert!(command.args(["import", &volume, path.to_str().unwrap()]).status().unwrap().success());
        }
        archive(&at, json!({}), check_files);

        // The pages of the removed range and of the replaced values are not all free when it is dropped.
        let at = dir.path().join("tables");
        let store = Store::over(create(&at, &options())).unwrap();
        for version in 1..=2 {
            let change = store.update(|txn| {
                let mut numbers = txn.table(NUMBERS)?;
                if version == 2 {
                    numbers.remove_range(1000..2000)?;
                }
                let changed =
                    (0..3000).filter(|number| version == 1 || number % 7 == 0 && !(1000..2000).contains(number));
                changed.into_iter().try_for_each(|number| numbers.insert(number, &*text(number, version)))?;
                let mut mixed = txn.table(MIXED)?;
                KEYS.iter().try_for_each(|key| mixed.insert(key, (-0.5, key.1.is_some())))?;
                txn.table(LONG)?.insert("value", &vec![version as u8; 50_000 * version as usize][..])?;
                txn.file("directory/file")?.write_at(100_000, &[version as u8; 1000])
            });
            change.unwrap().1.wait().unwrap();
            if version == 1 {
                store.volume().snapshot("one").unwrap();
            }
        }
        drop(store);
        archive(&at, json!({}), check_tables);
    }
}
