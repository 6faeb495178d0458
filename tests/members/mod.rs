//! Members: following, fail-over and hand-over. Here they share a process, and in `processes` each has its own.

pub mod processes;
#[cfg(feature = "sqlite")]
mod sqlite;
pub mod stuck;

use crate::common::{self, until};
use quorate::{
    FollowError, HandOverError, Lsn, Member, NotHere, Options, PageId, Slot, Store, Table, Via, View, Volume,
    WriteError,
};
use std::sync::Arc;
use std::task::{Context, Poll, Wake, Waker};
use std::time::Duration;

/// Only a test that fails waits this long.
pub const MOST: Duration = Duration::from_secs(120);

/// An heir that a busy machine does not make take over.
pub fn heir(tier: u8) -> Options {
    Options::default().heir(tier).silent_after(MOST).address(format!("tier\n{tier} ü"))
}

fn write(volume: &Volume, n: u64) -> Result<Lsn, WriteError> {
    let mut mtr = volume.begin();
    mtr.patch(PageId::ROOT, 0, &n.to_le_bytes());
    mtr.commit().and_then(|commit| commit.wait().map(|()| commit.lsn()))
}

fn number(view: &View) -> u64 {
    u64::from_le_bytes(view.read(PageId::ROOT).unwrap()[..8].try_into().unwrap())
}

fn linked(at: &std::path::Path, options: &Options) -> Member {
    let member = Volume::join(at, options).unwrap();
    until(|| member.health().via == Via::Board);
    member
}

#[test]
fn a_member_follows_commits_rewinds_and_new_writers_with_a_board_and_without() {
    for door in [true, false] {
        let (dir, options) = (common::dir(), Options::default().door(door).address("there"));
        Volume::create(dir.path(), &options).unwrap().close().unwrap();
        let member = Volume::join(dir.path(), &Options::default()).unwrap();
        let first = member.view();
        for n in [10, 20] {
            until(|| matches!(member.writer(), Err(NotHere::Vacant { .. })));
            let volume = Volume::open(dir.path(), &options).unwrap();
            assert_eq!(number(&member.view_at_least(write(&volume, n).unwrap(), MOST).unwrap()), n);
            until(|| matches!(member.writer(), Err(NotHere::Elsewhere { address, .. }) if address == "there"));
            until(|| (member.health().via == Via::Board) == door);
            // The member has seen the commit, so without a board the newest record is a filler.
            member.view_at_least(volume.view().lsn(), MOST).unwrap();
            volume.snapshot(&format!("at {n}")).unwrap();
            write(&volume, n + 1).unwrap();
            match member.view_fresh(MOST) {
                Ok(view) => assert_eq!((number(&view), door), (n + 1, true)),
                Err(e) => assert!(matches!(e, FollowError::NoBoard) && !door && member.health().trouble.is_some()),
            }
            volume.backtrack("at 10").unwrap();
            assert_eq!(number(&member.view_at_least(volume.view().lsn(), MOST).unwrap()), 10);
            assert_eq!(number(&member.view_at(format!("at {n}").as_str()).unwrap()), n);
            let last = write(&volume, n + 2).unwrap();
            volume.close().unwrap();
            assert_eq!(number(&member.view_at_least(last, MOST).unwrap()), n + 2);
        }
        assert_eq!((number(&first), member.snapshots().len()), (0, 2));
        assert!(matches!(member.view_at_least(Lsn(1 << 60), Duration::from_millis(5)), Err(FollowError::Late { .. })));
    }
}

#[test]
fn news_wakes_a_task_in_each_role_and_when_the_member_leaves() {
    struct Sender(std::sync::mpsc::Sender<()>);
    impl Wake for Sender {
        fn wake(self: Arc<Self>) {
            let _ = self.0.send(());
        }
    }
    let (dir, options) = (common::dir(), Options::default().idle_after(MOST));
    let volume = Volume::create(dir.path(), &options).unwrap();
    let member = linked(dir.path(), &options);
    let awaited = |cause: &dyn Fn()| {
        let ((send, woken), mut news) = (std::sync::mpsc::channel(), Box::pin(member.news(member.view().lsn())));
        let waker = Waker::from(Arc::new(Sender(send)));
        assert!(news.as_mut().poll(&mut Context::from_waker(&waker)).is_pending());
        cause();
        loop {
            woken.recv_timeout(MOST / 4).unwrap();
            if let Poll::Ready(result) = news.as_mut().poll(&mut Context::from_waker(&waker)) {
                return result;
            }
        }
    };
    assert_eq!(awaited(&|| _ = write(&volume, 1).unwrap()).unwrap(), volume.view().lsn());
    let news = member.news(member.view().lsn());
    assert!(matches!(member.news(Lsn::MAX).wait_for(Duration::from_millis(1)), Err(FollowError::Late { .. })));
    std::thread::scope(|scope| {
        scope.spawn(|| write(&volume, 1).unwrap());
        let seen = news.wait().unwrap();
        assert!(member.view().lsn() >= seen);
    });
    until(|| member.view().lsn() == volume.view().lsn());
    let own = member.promote().unwrap();
    assert_eq!(awaited(&|| _ = write(&own, 2).unwrap()).unwrap(), own.view().lsn());
    let Err(WriteError::Unknown { unknown, .. }) = write(&volume, 3) else { panic!("the old writer goes on") };
    assert!(!member.outcome(unknown, MOST).unwrap());
    drop(volume);
    assert!(matches!(awaited(&|| drop(member.clone().leave())), Err(FollowError::Closed)));
}

#[test]
fn a_hand_over_leaves_no_commit_unknown_and_can_be_reversed() {
    let dir = common::dir();
    let mut volume = Volume::create(dir.path(), &Options::default()).unwrap();
    assert!(matches!(volume.hand_over(MOST), Err(HandOverError::NoHeir)));
    let heirs = [linked(dir.path(), &heir(0)), linked(dir.path(), &heir(7))];
    for (round, heir) in heirs.iter().cycle().take(4).enumerate() {
        until(|| heir.health().via == Via::Board && heir.health().epoch == volume.health().epoch);
        let (kept, from) = (volume.view(), number(&volume.view()));
        let (epoch, (refused, error)) = std::thread::scope(|scope| {
            let client = scope.spawn(|| (from + 1..).find_map(|n| Some((n, write(&volume, n).err()?))).unwrap());
            until(|| number(&heir.view()) > from + 5);
            let epoch = volume.hand_over(MOST).inspect_err(|_| drop(volume.clone().close()));
            (epoch.unwrap(), client.join().unwrap())
        });
        assert!(matches!(error, WriteError::Moved), "{round}: {error}");
        volume = heir.writer().unwrap();
        assert_eq!((volume.health().epoch, number(&heir.view()), number(&kept)), (epoch, refused - 1, from));
    }
    until(|| matches!(heirs[0].writer(), Err(NotHere::Elsewhere { address, .. }) if address == "tier\n7 ü"));
}

#[test]
fn the_sixteenth_member_follows_the_files_until_a_connection_is_free() {
    let dir = common::dir();
    let volume = Volume::create(dir.path(), &Options::default()).unwrap();
    let mut members: Vec<_> = (0..15).map(|_| linked(dir.path(), &Options::default())).collect();
    let last = Volume::join(dir.path(), &Options::default()).unwrap();
    until(|| last.health().trouble.is_some_and(|why| why.contains("15 members")));
    let lsn = write(&volume, 7).unwrap();
    assert!(members.iter().chain([&last]).all(|member| number(&member.view_at_least(lsn, MOST).unwrap()) == 7));
    members.clear();
    until(|| last.health().via == Via::Board && volume.health().members.len() == 1);
    for wrong in [heir(16), heir(0).address("x".repeat(201)), heir(0).file_mode(0o666)] {
        assert!(matches!(Volume::join(dir.path(), &wrong), Err(quorate::OpenError::Options(_))));
    }
}

#[test]
fn a_members_view_of_tables_outlives_reclaiming_and_the_writer() {
    const T: Table<u64, &[u8]> = Table::new("t");
    let dir = common::dir();
    let store = Store::create(dir.path(), &Options::default().pack(false).checkpoint_bytes(4 << 20)).unwrap();
    let fill = |byte| store.insert(T, 1, &vec![byte; 4 << 20][..]).unwrap().wait().unwrap();
    fill(1);
    let member = Store::join(dir.path(), &heir(0)).unwrap();
    until(|| member.member().health().via == Via::Board);
    assert!(matches!(member.writer(), Err(quorate::StoreError::NotHere(_))));
    let old = member.read_fresh(MOST).unwrap();
    (2..20).for_each(fill);
    assert!(store.volume().compact(MOST));
    let byte = |txn: &quorate::ReadTxn| txn.table(T).unwrap().get(1).unwrap().unwrap().value()[3 << 20];
    assert!(store.volume().health().space.pinned > 0 && byte(&old) == 1);
    drop(old);
    until(|| store.volume().health().space.pinned == 0);
    let last = member.read_fresh(MOST).unwrap();
    drop(store);
    member.wait_writer(MOST).unwrap().remove(T, 1).unwrap().wait().unwrap();
    assert!(byte(&last) == 19 && member.read().unwrap().table(T).unwrap().get(1).unwrap().is_none());
}

#[cfg(feature = "encrypt")]
#[test]
fn a_member_follows_a_change_of_keys_only_with_a_key_that_still_counts() {
    let (dir, key) = (common::dir(), |byte| quorate::Keys::secret(quorate::Secret::new(&[byte; 32])));
    let options = Options::default().keys(key(1));
    let volume = Volume::create(dir.path(), &options).unwrap();
    assert!(matches!(Volume::join(dir.path(), &Options::default()), Err(quorate::OpenError::Key(_))));
    let members = [linked(dir.path(), &options), linked(dir.path(), &options)];
    volume.rekey(key(1)).unwrap();
    assert_eq!(number(&members[0].view_at_least(write(&volume, 1).unwrap(), MOST).unwrap()), 1);
    let volume = members[1].promote().unwrap();
    volume.rekey(key(2)).unwrap();
    write(&volume, 2).unwrap();
    until(|| members[0].view().read(PageId::ROOT).is_err_and(|e| e.to_string().contains("key")));
}

#[test]
fn a_member_goes_on_after_all_disks_were_replaced() {
    let (dir, options) = (common::dir(), Options::default().door(false));
    let volume = Volume::create(common::make_azs(dir.path()), &options).unwrap();
    let member = Volume::join(common::placement(dir.path()), &options).unwrap();
    for slot in 0..6 {
        volume.replace(Slot(slot), dir.path().join(format!("new-{slot}"))).unwrap();
        until(|| volume.wait_repaired(MOST) && volume.health().whole() == 6);
    }
    assert_eq!(number(&member.view_at_least(write(&volume, 5).unwrap(), MOST).unwrap()), 5);
}

#[test]
fn a_drill_leaves_four_slots_and_ends_by_itself() {
    let dir = common::dir();
    let volume = Volume::create(dir.path(), &Options::default()).unwrap();
    assert!(volume.drill(&[0, 1, 2].map(Slot), MOST).is_err() && volume.drill(&[Slot(9)], MOST).is_err());
    volume.drill(&[2, 3].map(Slot), MOST).unwrap();
    write(&volume, 1).unwrap();
    assert!(volume.health().slots[2..4].iter().all(|slot| slot.away.is_some()));
    until(|| volume.health().whole() == 4);
    volume.drill(&[], Duration::ZERO).unwrap();
    until(|| volume.health().whole() == 6);
    volume.drill(&[Slot(0)], Duration::from_millis(50)).unwrap();
    until(|| volume.health().whole() == 6);
}
