//! The command `cold`: on a closed volume without its key, and beside a writer.

use crate::command::{ok, run, text};
use crate::common;
use quorate::{Cold, Options, Volume};

#[cfg(feature = "encrypt")]
#[test]
fn an_encrypted_volume_is_coded_repaired_and_verified_without_its_key() {
    let dir = common::dir();
    let paths = ["volume", "key", "file", "out"].map(|name| dir.path().join(name));
    let [v, key, file, out] = paths.each_ref().map(|path| text(path));
    ok(&["key", "new", key]);
    std::fs::write(file, b"seventeen letters".repeat(1 << 20)).unwrap();
    ok(&["create", v, "--key", key]);
    ok(&["import", v, file, "--key", key]);
    assert!(ok(&["cold", v, "2+4"]).contains("2+4 fragments"));
    assert!(ok(&["info", v]).contains("2+4; on all slots 48."));
    std::fs::remove_dir_all(crate::cold::slot(&paths[0], 3)).unwrap();
    ok(&["repair", v, "--wait"]);
    ok(&["verify", v]);
    ok(&["log", v]);
    ok(&["export", v, "file", out, "--key", key]);
    assert!(std::fs::read(out).unwrap() == std::fs::read(file).unwrap());
}

#[test]
fn a_running_writer_is_asked() {
    let dir = common::dir();
    let v = text(dir.path());
    ok(&["create", v, "--cold", "3+3"]);
    let volume = Volume::open(dir.path(), &Options::default()).unwrap();
    assert_eq!(volume.health().cold.wanted, Cold::ThreePlusThree);
    (0..18).for_each(|_| drop(crate::cold::add_pages(&volume).unwrap()));
    for (form, mib) in [("2+4", 24), ("off", 0)] {
        ok(&["cold", v, form]);
        assert_eq!(volume.health().cold.fragment_bytes >> 20, mib);
    }
    assert!(run(&["cold", v, "4+2"]).err.contains("write 2+4, 3+3 or off"));
    volume.close().unwrap();
}
