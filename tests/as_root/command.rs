//! The command, run by root for other users, beside containers, and on disks of its own.

use crate::command::{command, ok, run, text};
use crate::common::{self, Child, Mount, until};
use std::os::unix::fs::{MetadataExt, chown};
use std::process::{Command, Stdio};

#[test]
#[ignore = "needs root: makes files for another user"]
fn a_directory_that_root_makes_belongs_to_the_owner_of_the_one_above() {
    let dir = common::dir();
    chown(dir.path(), Some(64001), Some(64002)).unwrap();
    let [volume, clone] = ["volume", "clone"].map(|name| dir.path().join(name));
    ok(&["create", text(&volume)]);
    ok(&["clone", text(&volume), text(&clone)]);
    for made in [volume.join("az-1"), volume, clone.join("az-2/slot-4"), clone] {
        let made = std::fs::metadata(made).unwrap();
        assert_eq!((made.uid(), made.gid()), (64001, 64002));
    }
}

#[test]
#[ignore = "needs root: makes a namespace for processes"]
fn a_program_in_another_container_does_what_the_command_asks() {
    let dir = common::dir();
    let v = text(dir.path());
    ok(&["create", v]);
    // It is the writer for as long as its input stays open.
    let import = command(&["import", v, "-", "--name", "file"]);
    let (input, _open) = std::io::pipe().unwrap();
    let mut unshare = Command::new("unshare");
    unshare
        .args(["--pid", "--fork", "--kill-child"])
        .arg(import.get_program())
        .args(import.get_args())
        .stdin(input)
        .stdout(Stdio::null());
    let mut container = Child::spawn(&mut unshare);
    until(|| {
        assert!(!container.has_ended());
        ok(&["info", v]).contains("writer        a process in another container")
    });
    ok(&["snapshot", v, "from outside"]);
    container.kill();
    assert!(ok(&["snapshots", v]).contains("from outside"));
}

#[cfg(feature = "mount")]
#[test]
#[ignore = "needs root: mounts file systems"]
fn a_stopped_server_without_space_to_start_fails_the_check() {
    let dir = common::dir();
    let disk = Mount::new(dir.path(), "disk", 400);
    let paths = ["db", "record", "ballast"].map(|name| disk.path.join(name));
    let [v, record, ballast] = paths.each_ref().map(|path| text(path));
    ok(&["create", v]);
    std::fs::write(record, "id \n").unwrap();
    ok(&["import", v, record, "--name", "postgres/quorate.paths"]);
    ok(&["info", v, "--check"]);
    let space = rustix::fs::statvfs(v).unwrap();
    let bytes = space.f_bavail * space.f_frsize - (16 << 20);
    assert!(Command::new("fallocate").args(["-l", &bytes.to_string(), ballast]).status().unwrap().success());
    let check = run(&["info", v, "--check"]);
    assert!(check.code == 2 && check.out.contains("[mount_full"), "{}", check.out);
    assert!(ok(&["metrics", v]).contains("quorate_condition{name=\"mount_full\"} 1"));
    // The same space is enough for a volume without a server.
    ok(&["rm", v, "postgres/quorate.paths"]);
    assert!(!run(&["info", v, "--check"]).out.contains("[mount_"));
}

/// Makes a directory on each disk, and returns the three as a volume's argument.
fn directories(disks: &[Mount; 3], name: &str) -> String {
    let azs = disks.each_ref().map(|disk| disk.path.join(name));
    azs.iter().for_each(|az| std::fs::create_dir(az).unwrap());
    azs.each_ref().map(|az| text(az)).join(",")
}

#[test]
#[ignore = "needs root: mounts file systems"]
fn the_production_template_takes_fragments_and_the_disks_hold_what_create_says() {
    for (flags, form) in [(&[][..], "2+4"), (&["--cold", "off"], "off")] {
        let dir = common::dir();
        let disks = ["a", "b", "c"].map(|name| Mount::new(dir.path(), name, 200));
        let v = directories(&disks, "db");
        let created = ok(&[&["create", &v, "--template", "production", "--json"], flags].concat());
        let created: serde_json::Value = serde_json::from_str(&created).unwrap();
        assert_eq!(created["cold"], form);
        let said = created["capacity_bytes"].as_u64().unwrap() >> 20;
        let at = disks.each_ref().map(|disk| disk.path.join("db"));
        let volume = quorate::Volume::open(at, &Default::default()).unwrap();
        let held = (0..1000).take_while(|_| crate::cold::add_pages(&volume).is_ok()).count() as u64 / 2;
        // Nothing is overwritten here, so the space for dead log is filled, too.
        assert!((said * 135 / 100..said * 5 / 2).contains(&held), "{form}: {held} MiB, and {said} MiB were said");
        volume.close().unwrap();
    }
}

#[test]
#[ignore = "needs root: mounts file systems"]
fn without_holes_the_template_keeps_copies_and_a_named_form_makes_no_volume() {
    let dir = common::dir();
    let disks = ["a", "b", "c"].map(|name| Mount::ramfs(dir.path(), name));
    let three = directories(&disks, "db");
    let single = disks[0].path.join("single");
    for v in [&three, text(&single)] {
        let ran = run(&["create", v, "--allow-volatile", "--cold", "2+4"]);
        assert!(
            ran.code != 0 && ran.err.contains("does not support sparse files") && ran.err.contains("--cold off"),
            "{}",
            ran.err
        );
    }
    ok(&["create", text(&single), "--allow-volatile", "--cold", "off"]);
    let ran = run(&["create", &three, "--allow-volatile", "--template", "production"]);
    assert!(ran.code == 0 && ran.err.contains("keeps six full copies"), "{}", ran.err);
}

#[test]
#[ignore = "needs root: mounts file systems"]
fn a_clone_that_fills_one_of_its_disks_warns() {
    let [dir, origin, roomy] = [(); 3].map(|()| common::dir());
    let volume = quorate::Volume::create(origin.path(), &Default::default()).unwrap();
    for _ in 0..64 {
        crate::cold::add_pages(&volume).unwrap();
    }
    volume.close().unwrap();
    let disks = [("a", 200), ("b", 200), ("c", 48)].map(|(name, mib)| Mount::new(dir.path(), name, mib));
    let ran = run(&["clone", text(origin.path()), &directories(&disks, "db")]);
    assert!(ran.code == 3 && ran.err.contains("of the clone's 6 copies are complete"), "{}", ran.err);
    let ran = run(&["clone", text(origin.path()), text(roomy.path())]);
    assert!(ran.code == 0 && !ran.err.contains("copies are complete"), "{}", ran.err);
}
