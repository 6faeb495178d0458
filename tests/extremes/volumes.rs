//! The calls of volumes, readers and members, and the requests to a running writer.

use super::{Extreme, row, sweep};
use crate::common::{PATIENCE, dir, patch};
use quorate::{CommitId, Lsn, Options, PageId, Placement, Slot, View, Volume};
use std::ops::ControlFlow;
use std::time::Duration;

const PAGE: u64 = 16 << 10;

fn with_history() -> Options {
    Options::default().window(PATIENCE * 10, 1 << 30)
}

/// A past state can be read, or is refused.
fn is_a_state<E>(found: Result<View, E>) {
    if let Ok(view) = found {
        view.read(PageId::ROOT).unwrap();
    }
}

/// The volume still takes a commit.
fn goes_on(volume: &Volume) {
    patch(volume, PageId::ROOT, 0, b"goes on");
    assert!(volume.read(PageId::ROOT).unwrap().starts_with(b"goes on"));
}

#[test]
fn pages_and_offsets() {
    sweep(
        pages_and_offsets,
        Extreme::all,
        || Volume::temporary().unwrap(),
        |volume, x| {
            let (page, exists) = (x.page(), x.number == 0);
            row("Volume::read View::read Mtr::read View::prefetch View::start_prefetch View::is_cached", || {
                let view = volume.view();
                view.prefetch(&[page]);
                assert!(view.start_prefetch(&[page]) <= 1 && (exists || !view.is_cached(page)));
                assert_eq!(
                    [volume.read(page), view.read(page), volume.begin().read(page)].map(|read| read.is_ok()),
                    [exists; 3]
                );
            });
            row("Mtr::put Mtr::free Mtr::patch Mtr::patch_ranges", || {
                let commits = |change: &dyn Fn(&mut quorate::Mtr) -> &mut quorate::Mtr| {
                    let mut mtr = volume.begin();
                    change(&mut mtr);
                    mtr.commit().and_then(|commit| commit.wait()).is_ok()
                };
                assert_eq!(commits(&|mtr| mtr.put(page, vec![0; PAGE as usize])), exists);
                assert_eq!(commits(&|mtr| mtr.patch(page, 0, b"ab")), exists);
                assert!(!commits(&|mtr| mtr.free(page)));
                assert_eq!(commits(&|mtr| mtr.patch(PageId::ROOT, x.u32(), b"ab")), x.number <= PAGE - 2);
                assert_eq!(commits(&|mtr| mtr.patch_ranges(PageId::ROOT, &[(x.u32(), b"ab")])), x.number <= PAGE - 2);
            });
            row("Volume::outcome", || {
                let commit = volume.begin().commit().unwrap().id();
                let outcome = volume.outcome(CommitId { lsn: x.lsn(), ..commit });
                assert!(x.lsn() <= volume.view().lsn() || !matches!(outcome, Ok(true)));
                assert!(
                    x.number == commit.epoch
                        || !matches!(volume.outcome(CommitId { epoch: x.number, ..commit }), Ok(true))
                );
            });
            row("Volume::slot_path", || assert!(volume.slot_path(Slot(x.u8())).ends_with(format!("slot-{}", x.u8()))));
            goes_on(volume);
        },
    );
}

#[test]
#[ignore = "slow: .ci/tests runs it"]
fn waits_and_slots_of_a_writer() {
    let fixture = || {
        let temp = dir();
        let volume = Volume::create(temp.path(), &Options::default()).unwrap();
        (Volume::open_read_only(temp.path(), &Options::default()).unwrap().running_writer().unwrap(), volume, temp)
    };
    sweep(waits_and_slots_of_a_writer, Extreme::few, fixture, |(writer, volume, _), x| {
        let in_time = |is_done: bool| assert!(is_done || !x.is_long());
        row("PageCommit::wait_for PageCommit::wait_shipped", || {
            let mut mtr = volume.begin();
            mtr.patch(PageId::ROOT, 0, b"ab");
            let commit = mtr.commit().unwrap();
            in_time(commit.wait_for(x.duration).unwrap());
            assert!(commit.wait_shipped(x.brief()).is_err());
        });
        row("Volume::drill RunningWriter::drill", || {
            for slot in [Slot(x.u8()), Slot(1)] {
                assert_eq!(volume.drill(&[slot], x.duration).is_ok(), slot.0 < 6);
                volume.drill(&[], Duration::ZERO).unwrap();
                assert!(volume.wait_repaired(PATIENCE));
                assert_eq!(writer.drill(&[slot], x.duration).is_ok(), slot.0 < 6);
                volume.drill(&[], Duration::ZERO).unwrap();
                assert!(volume.wait_repaired(PATIENCE));
            }
        });
        row("Volume::wait_repaired Volume::compact Volume::wait_cold Volume::reseal Volume::reseal_own", || {
            in_time(volume.wait_repaired(x.duration));
            in_time(volume.compact(x.duration));
            in_time(volume.wait_cold(x.duration).unwrap());
            in_time(volume.reseal(x.duration).unwrap_or(true));
            in_time(volume.reseal_own(x.duration).unwrap_or(true));
        });
        row("RunningWriter::wait_repaired RunningWriter::compact RunningWriter::wait_cold", || {
            let health = &mut volume.health();
            in_time(writer.wait_repaired(x.duration, health).unwrap());
            in_time(writer.compact(x.duration, health).unwrap());
            in_time(writer.wait_cold(x.duration, health).unwrap());
        });
        row("RunningWriter::reseal RunningWriter::reseal_own", || {
            in_time(writer.reseal(x.duration).unwrap_or(true));
            in_time(writer.reseal_own(x.duration).unwrap_or(true));
        });
        row("Volume::set_window RunningWriter::set_window", || {
            volume.set_window(x.duration, x.number).unwrap();
            goes_on(volume);
            writer.set_window(x.duration, x.number).unwrap();
            volume.snapshot("checkpoint").unwrap();
            volume.delete_snapshot("checkpoint").unwrap();
            assert_eq!(volume.health().ended, None);
            volume.set_window(Duration::ZERO, 0).unwrap();
        });
        row("Volume::hand_over RunningWriter::hand_over", || {
            assert!(volume.hand_over(x.duration).is_err() && writer.hand_over(Some(x.u32()), x.duration).is_err());
        });
        if x.number > 5 {
            row("Volume::replace", || assert!(volume.replace(Slot(x.u8()), dir().path()).is_err()));
        }
        goes_on(volume);
    });
}

#[test]
#[ignore = "slow: .ci/tests runs it"]
fn past_states() {
    sweep(
        past_states,
        Extreme::few,
        || (),
        |(), x| {
            let (temp, options) = (dir(), Options::default());
            let volume = Volume::create(temp.path(), &with_history()).unwrap();
            goes_on(&volume);
            volume.create_fork("kept", None).unwrap();
            let member = Volume::join(temp.path(), &options).unwrap();
            let writer = Volume::open_read_only(temp.path(), &options).unwrap().running_writer().unwrap();
            for point in x.points() {
                let at = || Some(point.clone());
                row("Volume::find Volume::view_at Member::view_at", || {
                    assert!(volume.find(point.clone()).ok().is_none_or(|found| found.lsn <= volume.view().lsn()));
                    is_a_state(volume.view_at(point.clone()));
                    is_a_state(member.view_at(point.clone()));
                });
                let exists = volume.find(point.clone()).is_ok();
                row(
                    "Volume::scratch_fork Volume::create_fork Volume::create_fork_without_backup Volume::reset_fork",
                    || {
                        assert_eq!(volume.scratch_fork(at(), &options).is_ok(), exists);
                        assert_eq!(
                            volume.create_fork("new", at()).and_then(|_| volume.remove_fork("new")).is_ok(),
                            exists
                        );
                        assert_eq!(
                            volume
                                .create_fork_without_backup("new", at())
                                .and_then(|_| volume.remove_fork("new"))
                                .is_ok(),
                            exists
                        );
                        assert_eq!(volume.reset_fork("kept", at()).is_ok(), exists);
                    },
                );
                row("Volume::backtrack RunningWriter::backtrack RunningWriter::share_to", || {
                    let shared = writer.share_to(at(), &Placement::from(dir().path()));
                    assert!(exists || !matches!(shared, Ok(Some(_))));
                    assert_eq!(
                        [volume.backtrack(point.clone()).is_ok(), writer.backtrack(point.clone()).is_ok()],
                        [exists; 2]
                    );
                });
                goes_on(&volume);
            }
            drop(member);
            volume.close().unwrap();
            let reader = || Volume::open_read_only(temp.path(), &options).unwrap();
            for point in x.points() {
                let (at, exists) = (|| Some(point.clone()), reader().find(point.clone()).is_ok());
                row("Reader::find Reader::view_at Reader::scratch_fork", || {
                    is_a_state(reader().view_at(point.clone()));
                    assert_eq!(reader().scratch_fork(at(), &options).is_ok(), exists);
                });
                if !exists {
                    row("Reader::create_fork Reader::create_fork_without_backup Reader::reset_fork", || {
                        let reader = reader();
                        assert!(reader.create_fork("new", at(), &options).is_err());
                        assert!(reader.create_fork_without_backup("new", at(), &options).is_err());
                        assert!(reader.reset_fork("kept", at(), &options).is_err());
                    });
                }
            }
            row("Reader::log", || {
                let (reader, mut records) = (reader(), Vec::new());
                reader.log(x.lsn(), |record| {
                    records.push(record.unwrap().lsn);
                    ControlFlow::Continue(())
                });
                assert!(records.iter().skip(1).all(|lsn| *lsn > x.lsn()));
                assert!(records.is_empty() || x.lsn() < reader.visible());
            });
            row("Reader::outcome", || {
                let reader = reader();
                let outcome = reader.outcome(CommitId { lsn: x.lsn(), epoch: reader.health().epoch });
                assert!(x.lsn() <= reader.visible() || outcome != Some(true));
                assert_ne!(reader.outcome(CommitId { lsn: Lsn::MAX, epoch: x.number }), Some(true));
            });
            if x.number > 5 {
                row("Reader::replace Reader::replace_az", || {
                    assert!(reader().replace(Slot(x.u8()), dir().path()).is_err());
                    assert!(reader().replace_az(x.number as usize, dir().path()).is_err());
                });
            }
        },
    );
}

#[test]
#[ignore = "slow: .ci/tests runs it"]
fn waits_of_a_member() {
    sweep(
        waits_of_a_member,
        Extreme::few,
        || (),
        |(), x| {
            let in_time = |is_done: bool| assert!(is_done || !x.is_long());
            let temp = dir();
            let volume = Volume::create(temp.path(), &Options::default()).unwrap();
            let member = Volume::join(temp.path(), &Options::default().heir(0).silent_after(PATIENCE)).unwrap();
            let mut mtr = volume.begin();
            mtr.patch(PageId::ROOT, 0, b"ab");
            let commit = mtr.commit().unwrap();
            commit.wait().unwrap();
            row("Member::view_at_least Member::view_fresh", || {
                in_time(member.view_at_least(commit.lsn(), x.duration).is_ok());
                in_time(member.view_fresh(x.duration).is_ok());
                assert!(member.view_at_least(x.lsn(), x.brief()).ok().is_none_or(|view| view.lsn() >= x.lsn()));
            });
            row("Member::news News::wait_for", || {
                in_time(member.news(Lsn::NONE).wait_for(x.duration).is_ok());
                assert!(member.news(x.lsn()).wait_for(x.brief()).ok().is_none_or(|lsn| lsn > x.lsn()));
            });
            row("Member::outcome", || {
                in_time(matches!(member.outcome(commit.id(), x.duration), Ok(true)));
                let outcome = member.outcome(CommitId { lsn: x.lsn(), epoch: x.number }, x.brief());
                assert!(x.lsn() <= commit.lsn() || !matches!(outcome, Ok(true)));
            });
            row("Member::wait_writer", || {
                if volume.hand_over(x.duration).is_err() {
                    drop(volume.close());
                }
                in_time(member.wait_writer(x.duration).is_ok());
                goes_on(&member.wait_writer(PATIENCE).unwrap());
            });
        },
    );
}
