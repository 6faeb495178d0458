//! Members that cannot follow the log: they refuse reads, tell the writer, and go on when the cause has gone.

use super::{MOST, linked, number, write};
use crate::common::{self, until};
use quorate::{FollowError, Lsn, Member, Options, PageId, ReadError, StuckKind, Volume};
use std::path::Path;

/// Waits until the member is stuck, and checks that each way to read fails.
pub fn check_stuck(member: &Member, kind: StuckKind) {
    let news = member.news(Lsn(1 << 60)).wait_for(MOST);
    assert_eq!(member.health().stuck.map(|stuck| stuck.kind), Some(kind), "{news:?}");
    let errors = [news.err(), member.view_at_least(Lsn(1), MOST).err(), member.view_fresh(MOST).err()];
    for error in errors {
        match error {
            Some(FollowError::Diverged { .. }) => assert_eq!(kind, StuckKind::Diverged),
            Some(FollowError::Read(ReadError::Stuck(stuck))) => assert_eq!(stuck.kind, kind),
            other => panic!("{other:?}"),
        }
    }
    assert!(matches!(member.view().read(PageId::ROOT), Err(ReadError::Stuck(_))) && member.view().pages().is_err());
    assert!(member.view_at(member.health().seen).is_err_and(|e| e.to_string().contains("stuck")));
}

#[cfg(feature = "encrypt")]
#[test]
fn a_member_that_is_locked_out_refuses_reads_until_its_key_file_has_a_present_key() {
    use quorate::{HandOverError, Keys, NotHere};
    for (door, is_plain) in [(true, false), (false, false), (true, true)] {
        let (dir, keys) = (common::dir(), common::dir());
        let [old, new] = ["old", "new"].map(|name| keys.path().join(name));
        let [old_key, new_key] = [&old, &new].map(|path| Keys::create_file(path).unwrap());
        let old_key = (!is_plain).then_some(old_key);
        let volume = Volume::create(dir.path(), &Options::default().keys(old_key.clone()).door(door)).unwrap();
        let member = Volume::join(dir.path(), &super::heir(0).keys(old_key)).unwrap();
        until(|| !door || member.health().via == quorate::Via::Board);
        let before = member.view_at_least(write(&volume, 1).unwrap(), MOST).unwrap();
        volume.rekey(new_key.clone()).unwrap();
        write(&volume, 2).unwrap();
        check_stuck(&member, StuckKind::LockedOut);
        assert_eq!((number(&before), number(&member.last_view())), (1, 1));

        // Each writer knows of the heir, and none is replaced by it.
        volume.close().unwrap();
        until(|| matches!(member.writer(), Err(NotHere::Vacant { .. })));
        let volume = Volume::open(dir.path(), &Options::default().keys(new_key).door(door)).unwrap();
        let last = write(&volume, 3).unwrap();
        if door {
            let asked = || volume_members(dir.path());
            until(|| asked().iter().any(|info| info.stuck.as_ref().is_some_and(|s| s.kind == StuckKind::LockedOut)));
            assert!(matches!(volume.hand_over(MOST), Err(HandOverError::NoHeir)));
        }
        if !is_plain {
            std::fs::rename(new, old).unwrap();
            until(|| member.health().stuck.is_none());
            assert_eq!(number(&member.view_at_least(last, MOST).unwrap()), 3);
            until(|| !door || volume.health().members.iter().any(|info| info.can_take_over() && info.seen >= last));
            volume.close().unwrap();
            write(&member.wait_writer(MOST).unwrap(), 4).unwrap();
        }
    }
}

#[cfg(feature = "encrypt")]
fn volume_members(at: &Path) -> Vec<quorate::MemberInfo> {
    let reader = Volume::open_read_only(at, &Options::default().caretaker(true)).unwrap();
    reader.running_writer().unwrap().members().unwrap()
}

#[cfg(feature = "encrypt")]
#[test]
fn a_replaced_writer_that_is_locked_out_does_not_show_its_own_last_state() {
    let (dir, key) = (common::dir(), |byte| quorate::Keys::secret(quorate::Secret::new(&[byte; 32])));
    let options = Options::default().keys(key(1));
    Volume::create(dir.path(), &options).unwrap().close().unwrap();
    let member = Volume::join(dir.path(), &options).unwrap();
    write(&member.promote().unwrap(), 1).unwrap();
    let volume = Volume::take_over(dir.path(), &options).unwrap();
    volume.rekey(key(2)).unwrap();
    write(&volume, 2).unwrap();
    check_stuck(&member, StuckKind::LockedOut);
    until(|| volume.health().members.iter().any(|info| info.stuck.is_some()));
}

#[test]
fn a_member_is_stuck_while_older_copies_stand_in_for_the_slots_and_diverges_when_they_are_written() {
    let (root, options) = (common::dir(), Options::default());
    let [at, older] = ["volume", "older"].map(|name| root.path().join(name));
    let swap = |a: &Path, b: &Path| {
        for az in std::fs::read_dir(a).unwrap().map(|entry| entry.unwrap().file_name()).collect::<Vec<_>>() {
            let flags = rustix::fs::RenameFlags::EXCHANGE;
            rustix::fs::renameat_with(rustix::fs::CWD, a.join(&az), rustix::fs::CWD, b.join(&az), flags).unwrap();
        }
    };
    std::fs::create_dir(&at).unwrap();
    Volume::create(at.as_path(), &options).unwrap().close().unwrap();
    assert!(std::process::Command::new("cp").arg("-a").args([&at, &older]).status().unwrap().success());
    let volume = Volume::open(at.as_path(), &options).unwrap();
    let member = linked(&at, &options);
    member.view_at_least(write(&volume, 1).unwrap(), MOST).unwrap();
    volume.close().unwrap();
    // The member watches the directories that it knows.
    let ring = |watched: &Path| std::fs::write(watched.join("az-0/ring"), "").unwrap();

    swap(&at, &older);
    ring(&older);
    check_stuck(&member, StuckKind::Unreadable);
    swap(&at, &older);
    until(|| member.health().stuck.is_none());
    assert_eq!(number(&member.view_fresh(MOST).unwrap()), 1);

    swap(&at, &older);
    let volume = Volume::open(at.as_path(), &options).unwrap();
    volume.close().unwrap();
    let volume = Volume::open(at.as_path(), &options).unwrap();
    ring(&older);
    until(|| {
        volume.health().members.iter().any(|info| info.stuck.as_ref().is_some_and(|s| s.kind == StuckKind::Diverged))
    });
    check_stuck(&member, StuckKind::Diverged);
    assert!(member.promote().is_err() && write(&volume, 2).is_ok());
}
