//! Commands that read, on a volume of which only two slots are left.

use super::{fails, ok, run, text};
use crate::common;
use std::fs;
use std::os::unix::fs::FileExt;

#[test]
fn files_are_exported_from_two_slots_and_losses_are_named() {
    let dir = common::dir();
    let at = super::files::volume(dir.path());
    let v = text(&at);
    let [a, b, out] = ["a", "b", "out"].map(|name| dir.path().join(name));
    let lost = 7;
    let page = |n: u64| (n << 32 | 0xABCD).to_le_bytes().repeat(4096 / 8);
    fs::write(&a, (0..20).flat_map(page).collect::<Vec<u8>>()).unwrap();
    fs::write(&b, b"another file").unwrap();
    ok(&["import", v, text(&a), text(&b), "--no-pack"]);
    for s in [0, 2, 3, 5] {
        fs::remove_dir_all(at.join(format!("az-{}/slot-{s}", s / 2))).unwrap();
    }
    for s in [1, 4] {
        let path = at.join(format!("az-{}/slot-{s}/seg-00000000", s / 2));
        let (bytes, file) = (fs::read(&path).unwrap(), fs::File::options().write(true).open(&path).unwrap());
        let places = bytes.windows(4096).enumerate().filter(|(_, w)| **w == page(lost)[..]).map(|(i, _)| i);
        places.for_each(|i| file.write_all_at(&[0xFF], i as u64).unwrap());
    }
    assert_eq!(run(&["ls", v]).code, 1, "two slots are too few without --rescue");
    let listed = run(&["--rescue", "ls", v]);
    assert_eq!((listed.code, listed.out.lines().count()), (0, 2), "{}", listed.err);
    assert!(listed.err.contains("slot 1 and 4 alone"), "{}", listed.err);
    assert!(run(&["info", v, "--rescue"]).out.contains("reading only slot 1 and 4"));
    assert_eq!(run(&["export", v, "b", text(&out), "--rescue"]).code, 0);
    assert_eq!(fs::read(&out).unwrap(), b"another file");
    let exported = run(&["export", v, "a", text(&out), "--rescue"]);
    assert_eq!(exported.code, 1, "{}", exported.err);
    assert!(exported.err.contains("1 part missing from every reachable copy"), "{}", exported.err);
    assert!(exported.err.contains("zeros in place of 4.0 KiB of its 80.0 KiB"), "{}", exported.err);
    let (got, mut want) = (fs::read(&out).unwrap(), fs::read(&a).unwrap());
    want[4096 * lost as usize..][..4096].fill(0);
    assert!(got == want, "all pages but the lost one are there");
    fails(&["rm", v, "a", "--rescue"], 2, &["--rescue", "export"]);
}
