//! Members in processes of their own are killed, stopped, starved and forked.
//!
//! The writer counts in two pages, with its epoch beside the count. Each process tells what it acknowledges and sees. If
//! any of that were lost, a later writer would reach the same count in another epoch.

use super::MOST;
use crate::common::{self, Child, Random, let_time_pass, say, until};
use quorate::{Member, Options, PageId, Placement, ReadError, View, Volume, WriteError};
use rustix::process::Signal;
use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::time::{Duration, Instant};

const PAGES: [PageId; 2] = [PageId(0), PageId(1)];

fn count(view: &View) -> Result<(u64, u64), ReadError> {
    let [a, b] = PAGES.map(|page| view.read(page).map(|page| u128::from_le_bytes(page[..16].try_into().unwrap())));
    let (a, b) = (a?, b?);
    assert_eq!(a, b, "half an MTR");
    Ok(((a >> 64) as u64, a as u64))
}

fn count_up(member: &Member, volume: &Volume) -> Result<(), WriteError> {
    let (n, epoch, mut mtr) = (count(&volume.view())?.0 + 1, volume.sync().id().epoch, volume.begin());
    PAGES
        .iter()
        .for_each(|page| _ = mtr.put(*page, (u128::from(n) << 64 | u128::from(epoch)).to_le_bytes().repeat(1024)));
    match mtr.commit()?.wait() {
        Ok(()) => say(format!("acked {n} {epoch}")),
        Err(WriteError::Unknown { unknown, .. }) => {
            say(format!("{} {n} {epoch}", if member.outcome(unknown, MOST).unwrap() { "seen" } else { "lost" }));
        }
        Err(e) => panic!("{e}"),
    }
    Ok(())
}

/// Leaves a process that has all descriptors of this one for a second.
#[allow(unsafe_code)]
fn fork(member: &Member) {
    // SAFETY: the child takes no lock but the allocator's, which the C library resets, and ends without destructors.
    unsafe {
        if libc::fork() == 0 {
            if member.writer().is_ok() || !matches!(member.view().read(PageId::ROOT), Err(ReadError::Forked)) {
                libc::write(1, c"\nforked 0 0\n".as_ptr().cast(), 12);
            }
            libc::close(1);
            let_time_pass(Duration::from_secs(1));
            libc::_exit(0);
        }
    }
}

#[test]
fn child_main() {
    let Ok(at) = std::env::var("MEMBER_AT") else { return };
    let options = Options::default().checkpoint_bytes(1 << 20).cache_bytes(0);
    let options = match std::env::var("MEMBER_KIND").unwrap().parse().unwrap() {
        tier @ 0..3u8 => options.heir(tier / 2),
        _ => options.door(false),
    };
    let (member, mut last) = (Volume::join(Placement::new(at.split(',').collect::<Vec<_>>()), &options).unwrap(), 0);
    for turn in 1.. {
        match member.writer().map(|volume| count_up(&member, &volume)) {
            Err(_) | Ok(Ok(()) | Err(WriteError::Moved | WriteError::ReadOnly(_))) => (),
            Ok(Err(e)) => assert!(matches!(e, WriteError::Read(ReadError::ReadPointGone(_))), "{e}"),
        }
        match count(&member.view()) {
            Ok((n, _)) if n < last => panic!("back from {last} to {n}"),
            Ok((n, epoch)) if std::mem::replace(&mut last, n) < n => say(format!("seen {n} {epoch}")),
            // On a busy disk a fail-over may take longer than a view waits for it.
            Ok(_) | Err(ReadError::ReadPointGone(_) | ReadError::Unsettled(_)) => (),
            Err(e) => panic!("{e}"),
        }
        if turn % 150 == 0 {
            fork(&member);
        }
        let_time_pass(Duration::from_millis(5));
    }
}

/// Three heirs and a member that follows the files, and all that they have told.
pub struct Group {
    azs: [PathBuf; 3],
    children: Vec<Child>,
    epochs: BTreeMap<u64, u64>,
    lost: BTreeSet<(u64, u64)>,
    /// The highest count of each child.
    reached: [u64; 4],
    /// The newest acknowledged count, and its child.
    acked: (u64, usize),
}

impl Group {
    pub fn new(azs: [PathBuf; 3]) -> Group {
        let volume = Volume::create(azs.clone(), &Options::default()).unwrap();
        let mut mtr = volume.begin();
        assert_eq!(mtr.alloc().unwrap(), PAGES[1]);
        mtr.commit().unwrap().wait().unwrap();
        volume.close().unwrap();
        let (children, epochs, lost, reached, acked) = Default::default();
        let mut group = Group { azs, children, epochs, lost, reached, acked };
        group.children = (0..4).map(|i| group.start(i)).collect();
        group.await_commits();
        group
    }

    fn start(&self, i: usize) -> Child {
        let at = self.azs.each_ref().map(|az| az.to_str().unwrap()).join(",");
        Child::start(child_main, &[("MEMBER_AT", at), ("MEMBER_KIND", i.to_string())])
    }

    fn check(&mut self, child: usize, lines: Vec<String>) {
        for line in lines {
            let [word, n, epoch] = line.split(' ').collect::<Vec<_>>()[..] else { continue };
            let (Ok(n), Ok(epoch)) = (n.parse(), epoch.parse()) else { continue };
            if word == "lost" {
                self.lost.insert((n, epoch));
                continue;
            }
            assert!(word != "forked" && *self.epochs.entry(n).or_insert(epoch) == epoch, "{line}");
            self.reached[child] = self.reached[child].max(n);
            self.acked = self.acked.max(if word == "acked" { (n, child) } else { (0, 0) });
        }
    }

    fn listen(&mut self) -> &Group {
        for i in 0..4 {
            self.check(i, self.children[i].pending());
            assert!(!self.children[i].has_ended(), "child {i} has ended");
        }
        self
    }

    pub fn await_commits(&mut self) {
        let before = self.listen().acked.0;
        until(|| self.listen().acked.0 > before + 3);
    }

    pub fn await_all(&mut self) {
        let before = self.listen().acked.0;
        until(|| self.listen().reached.iter().all(|n| *n > before));
    }

    /// Kills a child, or else the writer. Another one starts in its place. `meanwhile` gets a wait for commits, and runs
    /// before the old one is reaped.
    pub fn kill(&mut self, child: Option<usize>, meanwhile: impl FnOnce(&mut dyn FnMut())) {
        let i = child.unwrap_or(self.listen().acked.1);
        let new = self.start(i);
        let old = std::mem::replace(&mut self.children[i], new);
        old.signal(Signal::KILL);
        meanwhile(&mut || self.await_commits());
        self.check(i, old.kill());
    }

    fn strike(&mut self, random: &mut Random) {
        let (writer, any) = (self.listen().acked.1, random.below(4) as usize);
        let pause = |children: &[Child], millis| {
            children.iter().for_each(|child| child.signal(Signal::STOP));
            let_time_pass(Duration::from_millis(millis));
            children.iter().for_each(|child| child.signal(Signal::CONT));
        };
        match random.below(10) {
            0..3 => self.kill(None, |_| ()),
            3 => {
                // The second one may be opening the volume.
                self.kill(None, |_| let_time_pass(Duration::from_millis(random.below(60))));
                self.kill(Some(any), |_| ());
            }
            4 => self.kill(Some(any), |_| ()),
            5 | 6 => pause(&self.children[writer..=writer], 200 + random.below(600)),
            7 => (0..4).for_each(|_| pause(&self.children[any..=any], random.below(100))),
            8 => pause(&self.children, 400),
            _ => {
                // It may fail, because heirs may be about to connect.
                let writer = Volume::open_read_only(self.azs.clone(), &Options::default()).unwrap().running_writer();
                writer.map(|writer| writer.hand_over(None, MOST));
            }
        }
        self.await_commits();
    }

    pub fn finish(mut self) {
        self.await_all();
        std::mem::take(&mut self.children).into_iter().enumerate().for_each(|(i, child)| self.check(i, child.kill()));
        let volume = Volume::take_over(self.azs.clone(), &Options::default()).unwrap();
        assert!(count(&volume.view()).unwrap() >= self.epochs.last_key_value().map(|(n, e)| (*n, *e)).unwrap());
        assert!(self.lost.iter().all(|(n, epoch)| self.epochs.get(n) != Some(epoch)));
        let writers = self.epochs.values().collect::<BTreeSet<_>>().len();
        println!("{} commits of {writers} writers; {} were told as lost", self.epochs.len(), self.lost.len());
    }
}

#[test]
#[ignore = "slow: .ci/tests runs it"]
fn nothing_acknowledged_or_seen_is_lost_in_fail_overs() {
    let (dir, mut random) = (common::dir(), Random::seeded());
    let mut group = Group::new(common::make_azs(dir.path()));
    common::rounds(20, 200).for_each(|_| group.strike(&mut random));
    group.finish();
}

#[test]
fn a_stopped_writer_is_replaced_and_then_follows() {
    let dir = common::dir();
    let mut group = Group::new(common::make_azs(dir.path()));
    let writer = || Volume::open_read_only(common::placement(dir.path()), &Options::default()).ok()?.running_writer();
    until(|| writer().is_some_and(|writer| writer.members().is_ok_and(|members| members.len() == 2)));
    let (stopped, begun) = (group.listen().acked.1, Instant::now());
    group.children[stopped].signal(Signal::STOP);
    until(|| group.listen().acked.1 != stopped);
    println!("replaced after {:?}", begun.elapsed());
    group.children[stopped].signal(Signal::CONT);
    group.finish();
}

#[test]
fn members_that_join_beside_a_stopped_writer_wait_for_the_heir_among_them() {
    let dir = common::dir();
    let volume = Volume::create(dir.path(), &Options::default()).unwrap();
    let mut mtr = volume.begin();
    assert_eq!(mtr.alloc().unwrap(), PAGES[1]);
    mtr.commit().unwrap().wait().unwrap();
    volume.close().unwrap();
    let closed = Volume::join(dir.path(), &Options::default()).unwrap();
    assert_eq!(count(&closed.view_fresh(MOST).unwrap()).unwrap().0, 0);

    let at = dir.path().to_str().unwrap();
    let writer = Child::start(child_main, &[("MEMBER_AT", at.into()), ("MEMBER_KIND", "0".into())]);
    until(|| count(&closed.view()).is_ok_and(|(n, _)| n > 0));
    writer.signal(Signal::STOP);
    let acknowledged = count(&closed.view()).unwrap().0;
    let reader = Volume::join(dir.path(), &Options::default()).unwrap();
    let heir = Volume::join(dir.path(), &Options::default().heir(0)).unwrap();
    for member in [&reader, &heir] {
        assert!(count(&member.view_fresh(MOST).unwrap()).unwrap().0 >= acknowledged);
    }
    count_up(&heir, &heir.wait_writer(MOST).unwrap()).unwrap();
    writer.kill();
}
