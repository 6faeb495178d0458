//! A scratch fork's state is held as long as the fork lives, and nothing is left afterwards.

use super::{NOTES, PAGE, have_only, new_pages, new_volume, note, options, overwrite_and_compact};
use crate::common::{self, Child, PATIENCE, let_time_pass, say, until};
use quorate::{ErrorKind, PageId, Placement, ReadError, Store, Volume};
use std::path::{Path, PathBuf};
use std::time::Duration;

/// They take 8 MiB, so that reclaiming has something to do.
const PAGES: usize = 2048;

fn held(volume: &Volume) -> u64 {
    volume.health().history.held_by_snapshots
}

/// The unnamed files that this process has below a directory.
fn unnamed_files(below: &Path) -> Vec<PathBuf> {
    let open = std::fs::read_dir("/proc/self/fd").unwrap().map(|entry| entry.unwrap().path());
    let is_unnamed = |to: PathBuf| {
        to.starts_with(below) && ["/#", "/lock-quorate-"].iter().any(|name| to.to_string_lossy().contains(name))
    };
    open.filter(|fd| fd.read_link().is_ok_and(is_unnamed)).collect()
}

#[test]
fn a_fork_outlasts_the_limits_of_views_and_its_end_releases_its_state() {
    let (dir, _, parent) = new_volume(&options().view_max(Duration::from_millis(1), 1));
    let pages = new_pages(&parent, PAGES, 1);
    let fork = parent.scratch_fork(None, &options()).unwrap();
    assert_eq!((unnamed_files(dir.path()).len(), parent.forks().len(), parent.snapshots().len()), (6, 1, 0));
    overwrite_and_compact(&parent, &pages, 2);
    assert!(held(&parent) >= (PAGES * PAGE / 2) as u64 && have_only(&fork, &pages, 1));
    assert!(fork.health().space.allocated < 1 << 20, "nothing was copied");
    overwrite_and_compact(&fork, &pages[..512], 3);
    assert!(fork.health().space.allocated >= 512 * PAGE as u64 && have_only(&parent, &pages, 2));
    fork.close().unwrap();
    assert!(unnamed_files(dir.path()).is_empty() && parent.forks().is_empty());
    until(|| held(&parent) == 0);
}

#[test]
fn opening_a_fork_reads_no_pages_of_its_parent() {
    let (_dir, at, parent) = new_volume(&options());
    new_pages(&parent, 4 * PAGES, 1);
    parent.close().unwrap();
    let parent = Volume::open(at, &options().scrub_period(Duration::MAX)).unwrap();
    parent.pause_repair(true);
    let read = || parent.health().slots.iter().map(|slot| slot.bytes_read).sum::<u64>();
    let before = read();
    let forks: Vec<Volume> = (0..4).map(|_| parent.scratch_fork(None, &options()).unwrap()).collect();
    assert!(read() - before < (PAGES * PAGE) as u64, "{} bytes", read() - before);
    assert_eq!(forks[3].view().page_count().unwrap(), 4 * PAGES as u64 + 1);
}

#[test]
fn a_fork_in_the_writers_process_fails_once_its_parent_is_closed() {
    let (_dir, _, parent) = new_volume(&options());
    let pages = new_pages(&parent, 2, 1);
    let fork = parent.scratch_fork(None, &options()).unwrap();
    common::patch(&fork, pages[0], 0, &[1]);
    parent.close().unwrap();
    assert!(have_only(&fork, &pages[..1], 1));
    assert!(matches!(fork.read(pages[1]), Err(e @ ReadError::ParentGone) if e.kind() == ErrorKind::Reopen));
}

#[test]
fn child_with_a_scratch_fork() {
    let Some(at) = std::env::var_os("FORKED_VOLUME") else { return };
    let reader = Volume::open_read_only(common::placement(at.as_ref()), &options()).unwrap();
    let fork = reader.scratch_fork(None, &options()).unwrap();
    drop(reader);
    let pages = &fork.view().pages().unwrap()[1..];
    for _ in 0..PATIENCE.as_secs() * 10 {
        common::patch(&fork, PageId::ROOT, 0, b"child");
        say(if have_only(&fork, pages, 1) { "right" } else { "wrong" });
        let_time_pass(Duration::from_millis(100));
    }
}

#[test]
#[ignore = "slow: .ci/tests runs it"]
fn a_killed_process_leaves_no_file_and_no_hold_with_or_without_a_writer() {
    for has_writer in [true, false] {
        let (dir, at, parent) = new_volume(&options());
        let pages = new_pages(&parent, PAGES, 1);
        let parent = if has_writer { Some(parent) } else { parent.close().map(|()| None).unwrap() };
        let child = Child::start(child_with_a_scratch_fork, &[("FORKED_VOLUME", dir.path().display().to_string())]);
        child.until("right", PATIENCE).unwrap();
        let parent = parent.unwrap_or_else(|| Volume::open(at, &options()).unwrap());
        overwrite_and_compact(&parent, &pages, 2);
        assert!(held(&parent) > 0 && parent.forks().len() == 1);
        assert!(child.pending().iter().all(|line| line == "right"));
        (0..2).for_each(|_| assert_eq!(child.line(PATIENCE).unwrap(), "right"));
        child.kill();
        assert!(parent.forks().is_empty() && parent.compact(PATIENCE) && held(&parent) == 0);
        assert_eq!(parent.read(PageId::ROOT).unwrap()[0], 0);
        parent.close().unwrap();
        for az in common::azs(dir.path()) {
            let names: Vec<_> = az.read_dir().unwrap().map(|entry| entry.unwrap().file_name()).collect();
            let is_own = |name: &str| name.starts_with("slot-") || name.starts_with("lock-");
            assert!(names.iter().all(|name| is_own(name.to_str().unwrap())), "{names:?}");
        }
    }
}

#[test]
fn tests_take_fresh_forks_side_by_side_without_a_writer() {
    let (_dir, at, parent) = new_volume(&options());
    let parent = Store::over(parent).unwrap();
    parent.insert(NOTES, 1, "fixture").unwrap().wait().unwrap();
    parent.close().unwrap();
    let one_test = |at: Placement| {
        let fork = Volume::open_read_only(at, &options()).unwrap().scratch_fork(None, &options()).unwrap();
        assert_eq!(fork.why_unheld(), None);
        let fork = Store::over(fork).unwrap();
        assert_eq!(note(&fork, 1).unwrap(), "fixture");
        fork.insert(NOTES, 1, "changed").unwrap().wait().unwrap();
    };
    std::thread::scope(|scope| (0..4).for_each(|_| drop(scope.spawn(|| (0..2).for_each(|_| one_test(at.clone()))))));
}

#[test]
fn a_state_that_the_writer_cannot_hold_is_never_read_wrongly() {
    let (_dir, at, parent) = new_volume(&options().door(false));
    let pages = new_pages(&parent, PAGES, 1);
    let fork = Volume::open_read_only(at, &options()).unwrap().scratch_fork(None, &options()).unwrap();
    assert!(fork.why_unheld().unwrap().contains("does not accept requests") && have_only(&fork, &pages[..1], 1));
    overwrite_and_compact(&parent, &pages, 2);
    let mut gone = 0;
    for page in pages.iter().step_by(64) {
        match fork.read(*page) {
            Err(ReadError::ParentGone) => gone += 1,
            read => assert!(read.unwrap()[..] == [1; PAGE]),
        }
    }
    // On Linux the reader's own locks keep the state.
    assert_eq!(gone == 0, cfg!(all(target_os = "linux", not(quorate_posix))));
}

#[cfg(feature = "encrypt")]
#[test]
fn forks_of_an_encrypted_volume_show_nothing_on_a_disk() {
    use quorate::{HistoryError, KeyError, Keys, OpenError, Secret};
    const SECRET: &str = "the combination of the safe";
    let key = |byte| Keys::secret(Secret::new(&[byte; 32]));
    let is_shown = |files: Vec<Vec<u8>>| files.concat().windows(SECRET.len()).any(|text| text == SECRET.as_bytes());
    // The plain volume shows that the search finds the text.
    for keys in [None, Some(key(1))] {
        let keyed = options().keys(keys.clone());
        let (dir, at, volume) = new_volume(&keyed);
        let parent = Store::over(volume.clone()).unwrap();
        parent.insert(NOTES, 1, "parent").unwrap().wait().unwrap();
        let scratch = parent.scratch_fork(&options()).unwrap();
        volume.create_fork("named", None).unwrap();
        let named = Store::open(at.fork("named").unwrap(), &keyed).unwrap();
        [&scratch, &named].iter().for_each(|fork| fork.insert(NOTES, 2, SECRET).unwrap().wait().unwrap());
        assert!(matches!(named.volume().rekey(key(2)), Err(HistoryError::Key(KeyError::Limit(_)))));
        named.close().unwrap();
        assert_eq!(is_shown(common::bytes_below(dir.path()).into_values().collect()), keys.is_none());
        let unnamed = unnamed_files(dir.path()).iter().map(|file| std::fs::read(file).unwrap()).collect();
        assert_eq!(is_shown(unnamed), keys.is_none());
        if keys.is_some() {
            assert!(matches!(Volume::open(at.fork("named").unwrap(), &options()), Err(OpenError::Key(_))));
        }
        volume.remove_fork("named").unwrap();
        let stale = Volume::open_read_only(at.clone(), &keyed).unwrap();
        volume.rekey(key(2)).unwrap();
        let refused = stale.create_fork("late", None, &options().keys(key(2)));
        assert!(matches!(refused, Err(quorate::ForkError::KeysChanged)), "{refused:?}");
        assert!(volume.forks().len() == 1 && !at.fork("late").unwrap().paths()[0].exists());
        assert!(volume.compact(PATIENCE));
        assert_eq!([1, 2].map(|key| note(&scratch, key).unwrap()), ["parent", SECRET]);
    }
}

mod as_root {
    use super::*;
    use crate::common::Mount;

    #[test]
    #[ignore = "needs root: mounts file systems"]
    fn a_fork_that_fills_the_disk_is_refused_and_leaves_space_to_its_parent() {
        let dir = common::dir();
        let disk = Mount::new(dir.path(), "disk", 128);
        let parent = Store::create(common::make_azs(&disk.path), &options()).unwrap();
        parent.insert(NOTES, 1, "parent").unwrap().wait().unwrap();
        let fill = || {
            let fork = parent.scratch_fork(&options().pack(false)).unwrap();
            let store = |n| fork.replace_file(&format!("{n}"), &vec![7; 1 << 20][..])?.1.wait();
            let (count, refusal): (_, quorate::StoreError) = (0..128).find_map(|n| Some((n, store(n).err()?))).unwrap();
            assert_eq!((refusal.kind(), note(&fork, 1).unwrap()), (ErrorKind::Full, "parent".into()), "{refusal}");
            parent.insert(NOTES, 2, "room").unwrap().wait().unwrap();
            fork.volume().clone().close().unwrap();
            count
        };
        assert!(fill() > 4 && fill() > 4, "the space comes back");
        disk.fill();
        assert_eq!(parent.volume().create_fork("named", None).unwrap_err().kind(), ErrorKind::Full);
        assert!(parent.volume().forks().is_empty());
        disk.remove_filler();
        parent.volume().create_fork("named", None).unwrap();
        disk.fill();
        // Directories take the blocks that the filler could not.
        (0..10_000).find(|n| std::fs::create_dir(disk.path.join(format!("other-{n}"))).is_err()).unwrap();
        parent.remove_fork("named").unwrap();
        assert!(parent.volume().forks().is_empty());
    }
}
