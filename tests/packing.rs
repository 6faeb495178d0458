//! Which volumes pack their pages if no option says so.

use crate::common;
use quorate::{Options, PageId, Store, Volume};
use std::path::Path;
use std::process::Command;

const LEN: usize = 1 << 20;

/// Writes a file of text, and closes the store. Returns whether the file took less log than half of its length.
fn packs(store: Store) -> bool {
    let text = "pack".repeat(LEN / 4);
    store.wait_freed().unwrap();
    let before = store.volume().sync().lsn();
    let (_, commit) = store.update(|txn| txn.file("packing")?.replace(text.as_bytes())).unwrap();
    commit.wait().unwrap();
    assert!(std::io::read_to_string(store.read().unwrap().file("packing").unwrap()).unwrap() == text);
    store.close().unwrap();
    commit.lsn().0 - before.0 < LEN as u64 / 2
}

#[test]
fn a_store_packs_as_it_was_made_unless_the_option_is_set() {
    let default = Options::default;
    for (options, is_packed) in [(default(), true), (default().pack(true), true), (default().pack(false), false)] {
        let dir = common::dir();
        assert_eq!(packs(Store::create(dir.path(), &options).unwrap()), is_packed);
        assert_eq!(packs(Store::open(dir.path(), &default().pack(!is_packed)).unwrap()), !is_packed);
        assert_eq!(packs(Store::open(dir.path(), &default()).unwrap()), is_packed);
    }
}

#[test]
fn stores_of_earlier_releases_pack_only_when_asked() {
    for name in ["0.1.0/files", "0.2.0/files", "0.2.0/tables"] {
        let dir = common::dir();
        let archive = Path::new(env!("CARGO_MANIFEST_DIR")).join(format!("tests/vectors/volumes/{name}.tar.gz"));
        assert!(Command::new("tar").arg("-xzf").arg(archive).arg("-C").arg(dir.path()).status().unwrap().success());
        let open = |options| Store::open(common::placement(dir.path()), &options).unwrap();
        assert!(!packs(open(Options::default())), "{name}");
        assert!(packs(open(Options::default().pack(true))), "{name}");
        assert!(!packs(open(Options::default())), "{name}");
    }
}

#[test]
fn a_volume_of_pages_does_not_pack() {
    let volume = Volume::temporary().unwrap();
    let before = volume.sync().lsn();
    let mut mtr = volume.begin();
    mtr.put(PageId::ROOT, vec![1; volume.page_size()]);
    assert!(mtr.commit().unwrap().lsn().0 - before.0 > volume.page_size() as u64);
}

#[cfg(feature = "encrypt")]
#[test]
fn a_key_ends_the_default() {
    let key = || quorate::Keys::secret(quorate::Secret::new(&[1; 32]));
    let with_key = Options::default().keys(key());
    assert!(!packs(Store::temporary_with(&with_key).unwrap()));
    let dir = common::dir();
    let store = Store::create(dir.path(), &Options::default()).unwrap();
    store.volume().rekey(key()).unwrap();
    assert!(!packs(store));
    assert!(!packs(Store::open(dir.path(), &with_key).unwrap()));
}

#[cfg(feature = "cli")]
#[test]
fn the_first_command_that_writes_a_store_decides() {
    use crate::command::{ok, text};
    for flags in [&[][..], &["--no-pack"]] {
        let dir = common::dir();
        let volume = text(dir.path());
        ok(&["create", volume]);
        ok(&[&["put", volume, "table", "key", "value"], flags].concat());
        assert_eq!(packs(Store::open(dir.path(), &Options::default()).unwrap()), flags.is_empty());
    }
}
