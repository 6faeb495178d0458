//! `open_or_create` and `join_or_create`: where a new store appears, and where none must.

use crate::common::{
    Child, PATIENCE, Random, azs, bytes_below, dir, in_own_process, let_time_pass, make_azs, rounds, say,
};
use quorate::{AsPlacement, OpenError, Options, Placement, Store, StoreError, Table, Volume};
use std::fs;
use std::path::{Path, PathBuf};
use std::sync::Barrier;
use std::time::{Duration, Instant};

const USERS: Table<u64, &str> = Table::new("users");

fn open<How>(at: impl AsPlacement<How>) -> Result<Store, StoreError> {
    Store::open_or_create(at, &Options::default())
}

fn users(store: &Store) -> u64 {
    store.update(|txn| txn.table(USERS)?.len()).unwrap().0
}

/// Leaves a closed store with one user.
fn fill<How>(at: impl AsPlacement<How>, options: &Options) {
    let store = Store::open_or_create(at, options).unwrap();
    assert_eq!(users(&store), 0);
    store.insert(USERS, 7, "Ada").unwrap().wait().unwrap();
    store.close().unwrap();
}

/// The error of a call that has changed no file below `top`.
fn refusal(top: &Path, at: impl Into<Placement>, options: &Options) -> OpenError {
    let before = bytes_below(top);
    let error = Volume::open_or_create(at, options).unwrap_err();
    assert!(bytes_below(top) == before, "{error}: files were changed");
    error
}

fn slots(azs: &[PathBuf; 3]) -> [PathBuf; 6] {
    std::array::from_fn(|slot| azs[slot / 2].join(format!("slot-{slot}")))
}

fn empty(directory: &Path) {
    fs::remove_dir_all(directory).unwrap();
    fs::create_dir(directory).unwrap();
}

#[test]
fn three_directories_that_are_named_wrongly_get_no_new_store() {
    let top = dir();
    let three = make_azs(top.path());
    fill(three.clone(), &Options::default());
    let said = |at: &Path| refusal(top.path(), at, &Options::default()).to_string();
    let whole = three.each_ref().map(|az| az.to_str().unwrap());
    assert!(said(whole.join(",").as_ref()).contains(&format!("{whole:?}")));
    for list in ["a,b,c", "a, b, c", "a,b,c,d,e,f"].map(|list| top.path().join(list)) {
        assert!(said(&list).contains("as an array"), "{list:?}");
        assert!(Store::join_or_create(&list, &Options::default()).is_err() && !list.exists());
    }
    assert!(said(&three[1]).contains("the second of a volume's directories"));
    // Commas in a directory that exists are part of its name.
    fs::create_dir(top.path().join("x,y,z")).unwrap();
    fill(top.path().join("x,y,z/store"), &Options::default());
    fill(top.path().join("Doe, Jane"), &Options::default());
}

#[test]
fn the_first_call_creates_and_the_second_opens() {
    let (top, three) = (dir(), dir());
    fs::create_dir_all(top.path().join("disk/lost+found")).unwrap();
    let places =
        [top.path().join("new").into(), top.path().join("disk").into(), Placement::from(make_azs(three.path()))];
    for at in places {
        fill(at.clone(), &Options::default());
        assert_eq!(users(&open(at).unwrap()), 1);
    }
}

#[test]
fn a_relative_path_is_made() {
    if in_own_process(a_relative_path_is_made) {
        let top = dir();
        std::env::set_current_dir(top.path()).unwrap();
        fill("store", &Options::default());
        assert_eq!(users(&open(top.path().join("store")).unwrap()), 1);
    }
}

#[test]
fn a_wrong_place_is_refused_and_nothing_is_made() {
    let temp = dir();
    let (top, options) = (temp.path(), Options::default());
    let at = |name: &str| top.join(name);
    ["a", "b", "other"].iter().for_each(|name| fs::create_dir(at(name)).unwrap());
    fs::write(at("other/notes"), "mine").unwrap();
    std::os::unix::fs::symlink(at("gone"), at("link")).unwrap();
    let table: [(Placement, OpenError); 8] = [
        (at("disk/store").into(), OpenError::Missing(at("disk"))),
        (at("link").into(), OpenError::Missing(at("link"))),
        (["a", "b", "c"].map(at).into(), OpenError::Missing(at("c"))),
        (["x", "y", "z"].map(at).into(), OpenError::Missing(at("x"))),
        (at("other").into(), OpenError::NotEmpty(at("other"))),
        (["a", "b", "other"].map(at).into(), OpenError::NotEmpty(at("other"))),
        (at("other/notes").into(), OpenError::NotADirectory(at("other/notes"))),
        (at("other/notes/below").into(), OpenError::NotADirectory(at("other/notes/below"))),
    ];
    for (at, expected) in table {
        assert_eq!(Volume::open_or_create(at, &options).unwrap_err().to_string(), expected.to_string());
    }
    for count in [0, 4, 6] {
        let wrong = Volume::open_or_create(Placement::new((0..count).map(|n| at(&n.to_string()))), &options);
        assert!(matches!(wrong, Err(OpenError::Placement(_))), "{wrong:?}");
    }
    assert!(Volume::open_or_create("", &options).is_err());
    assert!(matches!(Volume::open_or_create(at("new"), &options.page_size(5)), Err(OpenError::Options(_))));
    let entries = |name: &str| fs::read_dir(at(name)).unwrap().count();
    assert_eq!([".", "a", "b", "other"].map(entries), [4, 0, 0, 1]);
}

#[test]
fn a_store_that_lacks_a_directory_is_opened() {
    let top = dir();
    let azs = make_azs(top.path());
    fill(azs.clone(), &Options::default());
    fs::remove_dir_all(&azs[0]).unwrap();
    assert_eq!(users(&open(azs.clone()).unwrap()), 1);
    assert!(!azs[0].exists());
    fs::create_dir(&azs[0]).unwrap();
    assert_eq!(users(&open(azs).unwrap()), 1);
}

#[test]
fn a_damaged_store_is_an_error_and_no_new_store() {
    fn files(azs: &[PathBuf; 3]) -> impl Iterator<Item = PathBuf> {
        slots(azs).into_iter().flat_map(|slot| fs::read_dir(slot).unwrap()).map(|file| file.unwrap().path())
    }
    fn remove(azs: &[PathBuf; 3], kinds: &[&str]) {
        let is_named = |file: &PathBuf| kinds.iter().any(|kind| file.to_str().unwrap().contains(kind));
        files(azs).filter(is_named).for_each(|file| fs::remove_file(file).unwrap());
    }
    let damages: [fn(&[PathBuf; 3]); 7] = [
        |azs| azs[1..].iter().for_each(|az| empty(az)),
        |azs| azs[..2].iter().for_each(|az| fs::remove_dir_all(az).unwrap()),
        |azs| {
            fs::remove_dir_all(&azs[0]).unwrap();
            fs::remove_dir_all(&slots(azs)[2]).unwrap();
            fs::write(&slots(azs)[2], "no directory").unwrap();
        },
        |azs| files(azs).for_each(|file| fs::write(file, "rotten").unwrap()),
        |azs| remove(azs, &["/epoch-", "/seg-"]),
        |azs| slots(azs).iter().for_each(|slot| empty(slot)),
        |azs| slots(azs).iter().for_each(|slot| fs::remove_dir_all(slot).unwrap()),
    ];
    for (number, damage) in damages.into_iter().enumerate() {
        let top = dir();
        let azs = make_azs(top.path());
        let store = open(azs.clone()).unwrap();
        let lock = fs::read(azs[2].join("lock-1")).unwrap();
        store.close().unwrap();
        // As a writer leaves it that is killed. Nothing else tells of a volume whose files are all gone.
        if number >= 5 {
            fs::write(azs[2].join("lock-1"), lock).unwrap();
        }
        damage(&azs);
        let error = refusal(top.path(), azs, &Options::default());
        assert!(matches!(error, OpenError::Quorum { .. }), "{number}: {error}");
    }
}

#[test]
fn a_store_whose_slots_were_moved_to_a_disk_that_is_gone_is_no_empty_place() {
    let (top, disk) = (dir(), dir());
    for (number, slot) in slots(&make_azs(top.path())).iter().enumerate() {
        std::os::unix::fs::symlink(disk.path().join(number.to_string()), slot).unwrap();
    }
    let error = open(azs(top.path())).unwrap_err();
    assert!(error.to_string().contains("a volume was here"), "{error}");
    assert_eq!(fs::read_dir(disk.path()).unwrap().count(), 0);
}

#[cfg(feature = "encrypt")]
fn with_key(byte: u8) -> Options {
    Options::default().keys(quorate::Keys::secret(quorate::Secret::new(&[byte; 32])))
}

#[test]
#[cfg(feature = "encrypt")]
fn keys_that_do_not_fit_change_nothing() {
    let (sealed, plain) = (dir(), dir());
    fill(sealed.path(), &with_key(1));
    fill(plain.path(), &Options::default());
    for (at, options) in [(&sealed, Options::default()), (&sealed, with_key(2)), (&plain, with_key(1))] {
        let error = refusal(at.path(), at.path(), &options);
        assert!(matches!(error, OpenError::Key(_)), "{error}");
    }
    assert_eq!(users(&Store::open_or_create(sealed.path(), &with_key(1)).unwrap()), 1);
}

#[test]
#[cfg(feature = "backup")]
fn a_standby_stays_one_and_a_restore_is_opened() {
    use quorate::backup::{Archive, Backup, Bucket};
    let [origin, far, standby, restored] = [(); 4].map(|()| dir());
    let (bucket, options) = (Bucket::directory(far.path()).unwrap(), Options::default());
    fill(origin.path(), &options.clone().backup(Backup::to(bucket.clone())));
    drop(Volume::follow(standby.path(), bucket.clone(), &options).unwrap());
    let error = Volume::open_or_create(standby.path(), &options).unwrap_err();
    assert!(matches!(error, OpenError::Standby(_)), "{error}");
    Archive::open(bucket, &options).unwrap().restore(None, restored.path()).unwrap().close().unwrap();
    assert_eq!(users(&open(restored.path()).unwrap()), 1);
}

/// Calls `call` in four threads at once.
fn at_once<T: Send>(call: impl Fn() -> T + Sync) -> [T; 4] {
    let start = Barrier::new(4);
    let run = || {
        start.wait();
        call()
    };
    std::thread::scope(|scope| [(); 4].map(|()| scope.spawn(run)).map(|thread| thread.join().unwrap()))
}

#[test]
fn of_callers_at_once_one_gets_the_store() {
    for _ in rounds(3, 100) {
        let top = dir();
        let results = at_once(|| Volume::open_or_create(top.path().join("store"), &Options::default()));
        assert_eq!(results.iter().flatten().count(), 1, "{results:?}");
        for result in &results {
            match result {
                Ok(volume) => crate::common::patch(volume, quorate::PageId::ROOT, 0, b"mine"),
                Err(e) => assert!(matches!(e, OpenError::Locked { .. } | OpenError::Outbid { .. }), "{e}"),
            }
        }
    }
}

#[test]
fn members_that_begin_at_once_share_one_store() {
    for _ in rounds(2, 50) {
        let top = dir();
        let options = Options::default().heir(0).silent_after(PATIENCE);
        let members = at_once(|| Store::join_or_create(top.path().join("store"), &options).unwrap());
        let begun = Instant::now();
        let writer = loop {
            assert!(begun.elapsed() < PATIENCE, "no member becomes the writer");
            if let Some(writer) = members.iter().find_map(|member| member.wait_writer(Duration::from_millis(5)).ok()) {
                break writer;
            }
        };
        let commit = writer.insert(USERS, 7, "Ada").unwrap();
        commit.wait().unwrap();
        for member in &members {
            assert_eq!(member.read_at_least(commit.lsn(), PATIENCE).unwrap().table(USERS).unwrap().len().unwrap(), 1);
        }
    }
}

fn options_of_round(round: u64) -> Options {
    #[cfg(feature = "encrypt")]
    if round % 2 == 1 {
        return with_key(1);
    }
    Options::default().pack(round % 4 == 2)
}

#[test]
fn creating_child() {
    let (Ok(at), Ok(round)) = (std::env::var("OPENING_AT"), std::env::var("OPENING_ROUND")) else { return };
    say("\nbegins");
    let store = Store::open_or_create(at, &options_of_round(round.parse().unwrap())).unwrap();
    store.insert(USERS, 7, "Ada").unwrap().wait().unwrap();
    say("acknowledged");
    let_time_pass(PATIENCE);
}

#[test]
fn after_a_kill_at_any_moment_the_next_call_succeeds_and_keeps_what_was_acknowledged() {
    let mut random = Random::seeded();
    // The first two rounds run to their end, and measure how long that takes.
    let mut took = [None; 2];
    for round in rounds(8, 150) {
        let top = dir();
        let at = top.path().join("store");
        let variables = [("OPENING_AT", at.display().to_string()), ("OPENING_ROUND", round.to_string())];
        let child = Child::start(creating_child, &variables);
        child.until("begins", PATIENCE).unwrap();
        let begun = Instant::now();
        let took = &mut took[round as usize % 2];
        let said = child.until("acknowledged", took.map_or(PATIENCE, |most| Duration::from_micros(random.below(most))));
        took.get_or_insert(begun.elapsed().as_micros() as u64 + 1);
        let is_acknowledged = child.kill().into_iter().chain(said).any(|line| line == "acknowledged");
        let store =
            Store::open_or_create(&at, &options_of_round(round)).unwrap_or_else(|e| panic!("round {round}: {e}"));
        assert!(users(&store) >= u64::from(is_acknowledged), "round {round}");
    }
}

mod as_root {
    use super::*;
    use crate::common::{Mount, run};

    #[test]
    #[ignore = "needs root"]
    fn a_creation_on_a_full_disk_succeeds_once_there_is_space() {
        let top = dir();
        let disk = top.path().to_str().unwrap();
        for (round, kib) in (0..).zip([4, 16, 32, 48, 64, 96, 128, 192, 256, 1024, 2048]) {
            let options = options_of_round(round).allow_volatile(true).stall_max(Duration::from_secs(1));
            assert!(run("mount", &["-t", "tmpfs", "-o", &format!("size={kib}k"), "tmpfs", disk]));
            let first = Store::open_or_create(top.path().join("store"), &options).map(drop);
            let has_space = run("mount", &["-o", "remount,size=64m", disk]);
            let second = Store::open_or_create(top.path().join("store"), &options.stall_max(PATIENCE));
            let written = second.and_then(|store| store.insert(USERS, 7, "Ada")?.wait());
            assert!(run("umount", &["--lazy", disk]));
            assert!(first.is_err() && has_space && written.is_ok(), "{kib} KiB: {first:?}, then {written:?}");
        }
    }

    #[test]
    #[ignore = "needs root"]
    #[allow(unsafe_code, reason = "the standard library knows no namespaces")]
    fn a_disk_of_fstab_that_is_not_mounted_is_no_empty_one() {
        if !in_own_process(a_disk_of_fstab_that_is_not_mounted_is_no_empty_one) {
            return;
        }
        // SAFETY: it takes a number. Only this thread, and the threads and programs that it starts, see later mounts.
        assert_eq!(unsafe { libc::unshare(libc::CLONE_NEWNS) }, 0);
        assert!(run("mount", &["--make-rprivate", "/"]));
        let top = dir();
        let disk = Mount::new(top.path(), "disk", 64);
        assert!(run("mount", &["-t", "tmpfs", "tmpfs", "/etc"]));
        fs::write("/etc/fstab", format!("/dev/disk {} ext4 nofail 0 2\n", disk.path.display())).unwrap();
        let store = disk.path.join("store");
        fill(&store, &Options::default());
        assert!(disk.unmount());
        let [a, b, _] = make_azs(top.path());
        for at in [Placement::from(&store), Placement::from(&disk.path), [a, b, disk.path.clone()].into()] {
            let opened = Volume::open_or_create(at.clone(), &Options::default()).unwrap_err();
            let joined = Volume::join_or_create(at, &Options::default()).unwrap_err();
            for error in [opened, joined] {
                assert!(matches!(&error, OpenError::NotMounted { path, .. } if *path == disk.path), "{error}");
            }
            assert_eq!(fs::read_dir(&disk.path).unwrap().count(), 0);
        }
        assert!(disk.mount_again());
        assert_eq!(users(&open(store).unwrap()), 1);
    }

    #[test]
    #[ignore = "needs root"]
    #[allow(unsafe_code, reason = "the standard library cannot change the user")]
    fn a_place_without_permission_is_an_error() {
        use std::os::unix::fs::PermissionsExt;
        if !in_own_process(a_place_without_permission_is_an_error) {
            return;
        }
        let top = tempfile::tempdir_in("/var/tmp").unwrap();
        fs::set_permissions(top.path(), fs::Permissions::from_mode(0o755)).unwrap();
        fill(top.path().join("store"), &Options::default());
        fs::create_dir(top.path().join("empty")).unwrap();
        // SAFETY: it takes a number.
        let become_user = |user| assert_eq!(unsafe { libc::seteuid(user) }, 0);
        become_user(65534);
        let errors = ["store", "empty", "missing"].map(|name| open(top.path().join(name)).unwrap_err().to_string());
        let temporary = Store::temporary().map(|store| users(&store));
        become_user(0);
        assert!(errors.iter().all(|error| error.contains("ermission denied")), "{errors:?}");
        assert_eq!((temporary.unwrap(), users(&open(top.path().join("store")).unwrap())), (0, 1));
    }
}

#[test]
fn create_makes_a_single_missing_directory_but_none_for_a_list_of_paths() {
    let dir = dir();
    let at = dir.path().join("new");
    Store::create(&at, &Options::default()).unwrap().close().unwrap();
    Store::open(&at, &Options::default()).unwrap().close().unwrap();
    let list = dir.path().join("a,b,c");
    assert!(matches!(Volume::create(&list, &Options::default()), Err(OpenError::Placement(_))) && !list.exists());
}

#[test]
fn a_second_open_in_one_process_is_told_to_share_the_first_handle() {
    let dir = dir();
    let first = Store::create(dir.path(), &Options::default()).unwrap();
    let refusal = Store::open(dir.path(), &Options::default()).unwrap_err().to_string();
    assert!(refusal.starts_with("this process already has") && !refusal.contains("stop"), "{refusal}");
    first.close().unwrap();
}
