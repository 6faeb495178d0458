//! The steps that a person takes on a bad day: buckets are emptied and reused, volumes are copied, and a drill runs
//! beside a live primary. The seed decides whether the primary is synchronous.

use super::checker::{Checker, Finding, report};
use super::machine::SiteMachine;
use crate::backup::{self, Archive, Backup, BackupError, StandbyHealth};
use crate::engine::remote::home::Home;
use crate::engine::remote::objects::{LINEAGES, LOG_OBJECTS, Lineage};
use crate::sim::SimulatedStore;
use crate::waits::{PATIENCE, let_time_pass, until};
use crate::{Lsn, Options, PageId, RemoteError, Volume};
use std::fs;
use std::path::Path;
use std::time::Duration;

const LEASE: Duration = Duration::from_secs(6);
const POLL: Duration = Duration::from_millis(250);
/// A standby notices any change of its bucket within this time.
const NOTICED: Duration = Duration::from_secs(30);

/// `a` begins as the primary, `b` as its standby, and `c` is empty.
struct BadDay {
    checker: Checker,
    a: SiteMachine,
    b: SiteMachine,
    c: SiteMachine,
    store: SimulatedStore,
    lease: Option<Duration>,
}

impl BadDay {
    fn open(&mut self) {
        let options = self.a.options().backup(self.a.backup_with(self.lease));
        self.a.volume = Some(Volume::open(self.a.path(), &options).unwrap());
    }

    fn close(&mut self) {
        self.a.store = None;
        self.a.volume.take().unwrap().close().unwrap();
    }

    /// Makes a commit at `a`, and waits until the bucket has it.
    fn commit(&mut self) -> Lsn {
        let (number, end) = self.checker.begin_commit(&mut self.a, &[7; 100_000]).unwrap();
        until(|| self.checker.is_decided(number));
        assert!(self.checker.acknowledged().contains(&number));
        self.a.last_writer().unwrap().sync().wait_shipped(PATIENCE).unwrap();
        end
    }

    fn commit_and_follow(&mut self) {
        let end = self.commit();
        self.expect_standby(Finding::Late, |health| health.lsn >= end && health.bytes_left == 0);
    }

    fn expect_standby(&self, finding: Finding, holds: impl Fn(&StandbyHealth) -> bool) {
        let standby = self.b.standby.as_ref().unwrap();
        if !standby.wait(NOTICED, holds) {
            report(finding, format!("{:?}", standby.health()));
        }
    }

    /// The standby is the last copy now.
    fn lose_the_rest(&mut self) {
        self.store.with_objects(|objects| objects.clear());
        self.b.standby = None;
        self.checker.check_last_copy(&self.b);
    }

    fn restore_to_c(&self) {
        let options = self.c.options().backup(None);
        let restored = Archive::open(self.c.network.bucket(), &options).unwrap().restore(None, self.c.path()).unwrap();
        assert!(restored.wait_repaired(PATIENCE));
        restored.close().unwrap();
    }

    fn upload_a_anew(&mut self) {
        backup::force_asynchronous(self.a.path(), &self.a.options().backup(None)).unwrap();
        ship(&self.a, self.a.backup().anew(true)).unwrap();
    }
}

fn ship(machine: &SiteMachine, backup: Backup) -> Result<Lsn, BackupError> {
    backup::ship(machine.path(), &backup, &machine.options(), || true)
}

fn copy(from: &Path, to: &Path) {
    for entry in fs::read_dir(from).unwrap().map(Result::unwrap) {
        let target = to.join(entry.file_name());
        if entry.path().is_dir() {
            fs::create_dir(&target).unwrap();
            copy(&entry.path(), &target);
        } else if entry.path().is_file() {
            fs::copy(entry.path(), target).unwrap();
        }
    }
}

fn play(story: fn(&mut BadDay)) {
    let store = SimulatedStore::new(0);
    let [a, b, c] = SiteMachine::three(&store, &Options::default().stall_max(PATIENCE).poll(POLL, POLL));
    let lease = getrandom::u64().unwrap().is_multiple_of(2).then_some(LEASE);
    let mut day = BadDay { checker: Checker::default(), a, b, c, store, lease };
    Volume::create(day.a.path(), &day.a.options()).unwrap().close().unwrap();
    day.open();
    day.commit();
    day.b.standby = Some(Volume::follow(day.b.path(), day.b.network.bucket(), &day.b.options()).unwrap());
    day.commit_and_follow();
    story(&mut day);
}

fn a_new_volume_reuses_the_bucket_of_a_running_standby(day: &mut BadDay) {
    day.a.kill();
    day.store.with_objects(|objects| objects.clear());
    Volume::create(day.c.path(), &day.c.options()).unwrap().close().unwrap();
    for _ in 0..8 {
        day.c.volume = Some(Volume::open(day.c.path(), &day.c.options()).unwrap());
        Checker::default().begin_commit(&mut day.c, &[9; 100_000]).unwrap();
        day.c.store = None;
        day.c.volume.take().unwrap().close().unwrap();
    }
    day.expect_standby(Finding::Admitted, |health| {
        health.trouble.as_ref().is_some_and(|it| it.contains("another volume"))
    });
    day.lose_the_rest();
}

fn an_older_restore_adopts_the_backup(day: &mut BadDay) {
    day.restore_to_c();
    day.commit_and_follow();
    day.a.kill();
    ship(&day.c, day.c.backup().adopt(true)).unwrap();
    let_time_pass(NOTICED);
    day.lose_the_rest();
}

fn a_drill_adopts_the_backup_of_a_live_primary(day: &mut BadDay) {
    day.restore_to_c();
    for anew in [false, true] {
        let adopted = ship(&day.c, day.c.backup().adopt(true).anew(anew));
        if !matches!(adopted, Err(BackupError::Remote(RemoteError::InUse { .. }))) {
            report(Finding::Admitted, format!("{adopted:?}"));
        }
        day.commit_and_follow();
    }
}

fn a_copy_is_started_while_the_primary_is_closed(day: &mut BadDay) {
    day.close();
    copy(&day.a.path(), &day.c.path());
    let shipped = Volume::open(day.c.path(), &day.c.options()).map(|copy| {
        let mut mtr = copy.begin();
        mtr.patch(PageId::ROOT, 100, &[1]);
        mtr.commit()?.wait_shipped(PATIENCE)
    });
    if !format!("{shipped:?}").contains("Copied") {
        report(Finding::Admitted, format!("{shipped:?}"));
    }
    // The primary stays itself under another name.
    fs::rename("a", "moved").unwrap();
    day.a.name = "moved";
    day.open();
    day.commit_and_follow();
}

/// Makes `machine` look to the bucket like a copy of the owner's disks on other devices.
fn make_twin(day: &BadDay, machine: &SiteMachine) {
    let home = Home::of(&crate::Placement::new([machine.path()]).azs());
    day.store.with_objects(|objects| {
        let (_, newest) = objects.iter_mut().find(|(name, _)| name.starts_with(LINEAGES)).unwrap();
        let mut lineage = Lineage::decode(newest).unwrap();
        lineage.home.paths.clone_from(&home.paths);
        lineage.home.devices = if lineage.home.inodes == home.inodes { [0; 3] } else { lineage.home.devices };
        (lineage.home.inodes[0], lineage.home.devices[0]) = (home.inodes[0], home.devices[0] + 1);
        *newest = lineage.encode().unwrap();
    });
}

fn a_twin_starts_beside_the_primary_and_the_primary_reboots(day: &mut BadDay) {
    copy(&day.a.path(), &day.c.path());
    for _ in 0..2 {
        make_twin(day, &day.c);
        let twin = Volume::open(day.c.path(), &day.c.options().backup(day.c.backup_with(day.lease)));
        let shipped = twin.map(|twin| {
            let mut mtr = twin.begin();
            mtr.patch(PageId::ROOT, 100, &[1]);
            mtr.commit()?.wait_shipped(PATIENCE)
        });
        if !["InUse", "Copied", "Behind", "Diverged"].iter().any(|it| format!("{shipped:?}").contains(it)) {
            report(Finding::Admitted, format!("{shipped:?}"));
        }
        // The twin is behind from now on.
        day.commit_and_follow();
        day.close();
        make_twin(day, &day.a);
        day.open();
        day.commit_and_follow();
    }
}

fn the_bucket_is_emptied_and_filled_again(day: &mut BadDay) {
    for _ in 0..40 {
        day.close();
        day.open();
        day.commit();
    }
    day.commit_and_follow();
    day.close();
    day.store.with_objects(|objects| objects.retain(|name, _| name.starts_with("lease/")));
    day.upload_a_anew();
    day.lease = None;
    day.open();
    day.commit_and_follow();
    Archive::open(day.store.bucket(), &day.a.options()).unwrap().verify(true).unwrap();
    day.close();
    day.lease = Some(LEASE);
    day.open();
    day.commit_and_follow();
}

fn a_new_upload_is_damaged_before_the_standby_has_it(day: &mut BadDay) {
    day.close();
    let cut = day.b.network.cut();
    day.store.with_objects(|objects| objects.clear());
    day.upload_a_anew();
    day.store.with_objects(|objects| {
        let log = objects.iter_mut().filter(|(name, _)| name.starts_with(LOG_OBJECTS));
        let largest = log.map(|(_, bytes)| bytes).max_by_key(|bytes| bytes.len()).unwrap();
        let middle = largest.len() / 2;
        largest[middle] ^= 1;
    });
    cut.end();
    day.expect_standby(Finding::Late, |health| health.trouble.as_ref().is_some_and(|it| it.contains("is damaged")));
    day.lose_the_rest();
}

super::test_schedules! {
    a_new_volume_reuses_the_bucket_of_a_running_standby: ReopenedWithoutGate => Admitted,
    an_older_restore_adopts_the_backup: StandbyDiscards => Discarded,
    a_drill_adopts_the_backup_of_a_live_primary: LiveOwnerIgnored => Admitted,
    a_copy_is_started_while_the_primary_is_closed: CopyUnnoticed => Admitted,
    a_twin_starts_beside_the_primary_and_the_primary_reboots: LiveOwnerIgnored => Admitted,
    the_bucket_is_emptied_and_filled_again: TermsStartAgain => Late,
    a_new_upload_is_damaged_before_the_standby_has_it: OldStateGivenUpEarly => Discarded,
}
