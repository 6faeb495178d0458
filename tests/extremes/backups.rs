//! The calls of backups, standbys, tokens and the audit trail.

use super::{Extreme, row, sweep};
use crate::common::{PATIENCE, dir, patch};
use quorate::backup::{Archive, Audit, Authority, Backup, Bucket, Grant, Limits, Rights, Site, Usage};
use quorate::{Action, ErrorKind, Options, PageId, Secret, Volume};
use std::time::{Duration, SystemTime};

const SECOND: Duration = Duration::from_secs(1);

type Setter = fn(Backup, Duration) -> Backup;

fn commit_and_ship(volume: &Volume, x: Extreme) {
    let mut mtr = volume.begin();
    mtr.patch(PageId::ROOT, 0, b"shipped");
    let commit = mtr.commit().unwrap();
    assert!(commit.wait_shipped(x.duration).is_ok() || !x.is_long());
    commit.wait_shipped(Duration::MAX).unwrap();
}

#[test]
#[ignore = "slow: .ci/tests runs it"]
fn options_of_a_backup() {
    sweep(
        options_of_a_backup,
        Extreme::few,
        || (),
        |(), x| {
            let (temp, stored, time) = (dir(), dir(), x.duration);
            let bucket = Bucket::directory(stored.path()).unwrap();
            let mut backup = Backup::to(bucket.clone());
            let ranged: [(_, Setter, _, _); 2] = [
                ("Backup::rpo", Backup::rpo, "rpo", time >= SECOND),
                ("Backup::synchronous", Backup::synchronous, "lease", (SECOND..=3600 * SECOND).contains(&time)),
            ];
            for (call, set, name, is_allowed) in ranged {
                if !is_allowed {
                    row(call, || {
                        let wrong = set(backup.clone(), time);
                        let refused =
                            Volume::create(temp.path(), &Options::default().backup(wrong.clone())).unwrap_err();
                        assert!(
                            refused.kind() == ErrorKind::Invalid && refused.to_string().contains(name),
                            "{refused}"
                        );
                        let refused =
                            quorate::backup::ship(temp.path(), &wrong, &Options::default(), || true).unwrap_err();
                        assert!(refused.to_string().contains(name), "{refused}");
                    });
                } else if x.is_long() {
                    backup = set(backup, time);
                }
            }
            row("Backup::keep Backup::hold Backup::drill Backup::claim_wait", || {
                let options = Options::default().backup(backup.keep(time).hold(x.number).drill(time).claim_wait(time));
                for _ in 0..2 {
                    let volume = Volume::open_or_create(temp.path(), &options).unwrap();
                    commit_and_ship(&volume, x);
                    assert_eq!(volume.health().ended, None);
                    volume.close().unwrap();
                }
                let archive = Archive::open(bucket, &Options::default()).unwrap();
                archive.status().unwrap();
                assert!(archive.view(None).unwrap().read(PageId::ROOT).unwrap().starts_with(b"shipped"));
            });
        },
    );
}

#[test]
#[ignore = "slow: .ci/tests runs it"]
fn states_of_an_archive_and_waits_of_a_standby() {
    sweep(
        states_of_an_archive_and_waits_of_a_standby,
        Extreme::few,
        || (),
        |(), x| {
            let (temp, stored, options) = (dir(), dir(), Options::default());
            let bucket = Bucket::directory(stored.path()).unwrap();
            let volume = Volume::create(temp.path(), &options.clone().backup(Backup::to(bucket.clone()))).unwrap();
            commit_and_ship(&volume, x);
            volume.close().unwrap();
            let archive = Archive::open(bucket.clone(), &options).unwrap();
            row("Archive::find Archive::view Archive::restore Archive::restore_report", || {
                for at in x.points().map(Some) {
                    let exists = archive.find(at.clone()).is_ok();
                    assert_eq!(archive.view(at.clone()).is_ok(), exists);
                    assert_eq!(archive.restore(at.clone(), dir().path()).is_ok(), exists);
                    assert!(exists || archive.restore_report(at, dir().path()).is_err());
                }
            });
            row("Archive::open_branch", || {
                assert!(x.number <= 1 || Archive::open_branch(bucket.clone(), x.number, &options).is_err())
            });
            let polling = options.poll(x.duration.max(SECOND / 100), Duration::MAX);
            row("Site::set_tier Site::wait", || {
                let own = dir();
                let site = Site::start(own.path(), bucket.clone(), &polling).unwrap();
                site.set_tier(Some(x.u8()));
                site.set_tier(None);
                assert!(site.wait(x.duration, |_| true) && !site.wait(x.brief(), |_| false));
            });
            row("Standby::wait Standby::promote", || {
                let own = dir();
                let standby = Volume::follow(own.path(), bucket.clone(), &polling).unwrap();
                assert!(standby.wait(x.duration, |_| true) && !standby.wait(x.brief(), |_| false));
                if let Ok(promoted) = standby.promote(Some(x.lsn())) {
                    assert!(promoted.read(PageId::ROOT).unwrap().starts_with(b"shipped"));
                    patch(&promoted, PageId::ROOT, 0, b"promoted");
                }
            });
        },
    );
}

#[test]
fn tokens_and_the_audit_trail() {
    sweep(tokens_and_the_audit_trail, Extreme::all, dir, |temp, x| {
        let secret = Secret::new(&[7; 32]);
        let authority = || Authority::new(Default::default(), x.u32(), &secret).also(!x.u32(), &secret);
        row("Authority::new Authority::also", || {
            let mut grant = Grant::new("holder", Rights::READ);
            (grant.state, grant.pages) = (Some(x.lsn()), x.page()..PageId(u64::MAX));
            let token = authority().issue(&grant).unwrap();
            let granted = authority().check(&token.to_string(), Rights::READ).unwrap();
            assert!(granted.state.is_some() && granted.pages == grant.pages);
            grant.expires = x.time;
            let narrowed = authority().check(&token.narrow(&grant).unwrap().to_string(), Rights::READ);
            assert_eq!(narrowed.is_ok(), x.time > SystemTime::now());
            assert_eq!(authority().issue(&grant).is_ok(), x.time < SystemTime::now() + 24 * 3600 * SECOND);
        });
        row("Authority::limits Authority::charge", || {
            for limit in [0, 1, x.number] {
                let limited = authority().limits(Limits { bytes: Some(limit), ..Limits::default() });
                let waits = [(); 3].map(|()| limited.charge("holder", Usage::Bytes(x.number)));
                assert!(x.number > limit || waits[0].is_zero());
                assert!(x.number / 1000 <= limit || waits[2] > PATIENCE);
            }
        });
        row("Audit::record", || {
            let audit = Audit::open(temp.path().join("trail")).unwrap();
            let before = audit.verify(None).unwrap();
            audit.record(Action::TokenRefused, (x.number, x.lsn()), "holder", None).unwrap();
            assert_eq!(audit.verify(None).unwrap(), before + 1);
        });
    });
}
