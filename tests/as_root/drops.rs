//! The drop of a program's last handle waits for the commits in flight.

use crate::common::{self, Mount, PATIENCE, let_time_pass};
use quorate::{Options, PageCommit, PageId, Store, Table, Volume};
use std::sync::Barrier;
use std::time::{Duration, Instant};

const TABLE: Table<u64, &[u8]> = Table::new("table");

/// Tells whether a commit is acknowledged by now.
type IsDurable = Box<dyn FnOnce() -> bool>;
/// Makes a commit, and drops the handles that it has captured.
type LastCommit = Box<dyn FnOnce() -> IsDurable + Send>;

fn patch(volume: &Volume) -> PageCommit {
    let mut mtr = volume.begin();
    mtr.patch(PageId::ROOT, 0, b"last");
    mtr.commit().unwrap()
}

/// Commits once, so that the next commit need not wait for space.
fn used(store: Store) -> Store {
    store.insert(TABLE, 0, &[0][..]).unwrap().wait().unwrap();
    store
}

fn insert(store: &Store) -> IsDurable {
    let commit = store.insert(TABLE, 1, &[1][..]).unwrap();
    Box::new(move || commit.wait_for(Duration::ZERO).is_ok())
}

fn last_patch(volume: &Volume) -> IsDurable {
    let commit = patch(volume);
    Box::new(move || commit.wait_for(Duration::ZERO).unwrap())
}

#[test]
#[ignore = "needs root: mounts a loop device"]
fn each_kind_of_handle_outlasts_a_pause_of_its_disks() {
    let dir = common::dir();
    let mut disk = Mount::new(dir.path(), "disk", 3000);
    let options = Options::default().stall_max(PATIENCE);
    let at = |name: &str| disk.path.join(name);
    let new_store = |name| used(Store::open_or_create(at(name), &options).unwrap());
    let new_volume = |name| {
        let volume = Volume::open_or_create(at(name), &options).unwrap();
        patch(&volume).wait().unwrap();
        volume
    };
    let (store, volume, asked, parent) =
        (new_store("store"), new_volume("volume"), new_volume("asked"), new_store("parent"));
    parent.create_fork("fork").unwrap();
    let fork = used(parent.open_fork("fork", &options).unwrap());
    let member = Store::join_or_create(at("member"), &options.clone().heir(0)).unwrap();
    used(member.wait_writer(PATIENCE).unwrap());
    let asker = Volume::open_read_only(at("asked"), &options).unwrap().running_writer().unwrap();
    let last_commits: [LastCommit; 5] = [
        Box::new(move || insert(&store)),
        Box::new(move || last_patch(&volume)),
        Box::new(move || insert(&fork)),
        Box::new(move || insert(&member.writer().unwrap())),
        Box::new(move || {
            // The request keeps the volume open beyond the drop.
            std::thread::spawn(move || asker.snapshot("requested"));
            let_time_pass(Duration::from_millis(500));
            last_patch(&asked)
        }),
    ];
    let started = Barrier::new(last_commits.len() + 1);
    disk.freeze();
    std::thread::scope(|scope| {
        let outcomes = last_commits.map(|commit| {
            scope.spawn(|| {
                started.wait();
                commit()()
            })
        });
        started.wait();
        let_time_pass(Duration::from_secs(4));
        disk.thaw();
        for (number, outcome) in outcomes.into_iter().enumerate() {
            assert!(outcome.join().unwrap(), "{number}");
        }
    });
}

#[test]
#[ignore = "needs root: mounts a loop device"]
fn a_drop_gives_up_after_the_stall_limit() {
    let dir = common::dir();
    let mut disk = Mount::new(dir.path(), "disk", 1000);
    let store = used(
        Store::open_or_create(disk.path.join("db"), &Options::default().stall_max(Duration::from_secs(2))).unwrap(),
    );
    disk.freeze();
    let (commit, begun) = (store.insert(TABLE, 1, &[1][..]).unwrap(), Instant::now());
    drop(store);
    let took = begun.elapsed();
    disk.thaw();
    assert!(took < common::AT_ONCE && commit.wait().is_err(), "{took:?}");
}
