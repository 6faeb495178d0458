//! Several processes and copies want one backup, and the store is slow, throttles and loses answers.

use super::tap::{Answer, Request};
use super::*;
use quorate::WriteError;
use quorate::sim::StoreFaults;
use std::sync::atomic::{AtomicBool, Ordering};

const FAULTS: StoreFaults =
    StoreFaults { refused: 8, unanswered: 8, late: 10, delay: Duration::from_millis(3), ignores_conditions: false };

#[test]
fn all_that_was_told_as_shipped_is_restored_and_followed_under_faults() {
    for seed in common::rounds(2, 40) {
        let (site, mut random) = (Site::new(seed), common::Random::stream(seed));
        site.store.set_faults(FAULTS);
        let options = site.options().backup(site.backup().claim_wait(SECOND));
        let mut volume = Volume::create(site.dir("a"), &options).unwrap();
        let mut told = vec![(write_shipped(&volume, 0), 0)];
        let follow = || Volume::follow(site.dir("far"), site.store.bucket(), &site.options()).unwrap();
        let mut standby = follow();
        for n in 1..25 {
            match random.below(8) {
                0 => volume = volume.close().map(|()| Volume::open(site.dir("a"), &options).unwrap()).unwrap(),
                // The old writer lives on, and so does its upload.
                1 => drop(std::mem::replace(&mut volume, Volume::take_over(site.dir("a"), &options).unwrap())),
                2 => standby = (drop(standby), follow()).1,
                3 => _ = fill(&volume, 1, n as u8),
                4 => write(&volume, 1000),
                _ => told.push((write_shipped(&volume, n), n)),
            }
        }
        let last = write_shipped(&volume, 99);
        assert!(
            standby.wait(PATIENCE, |health| health.lsn >= last && health.bytes_left == 0),
            "{:?}",
            standby.health()
        );
        assert_eq!(standby.health().dropped, None);
        assert_eq!(number(&Volume::open_read_only(site.dir("far"), &site.options()).unwrap().view()), 99);
        told.into_iter().for_each(|(lsn, n)| assert_eq!(site.number_at(lsn).unwrap(), n, "seed {seed}"));
        site.archive().verify(true).unwrap();
    }
}

#[test]
fn of_two_processes_that_back_up_one_volume_one_gives_way() {
    let (site, is_done) = (Site::new(30), AtomicBool::new(false));
    let volume = Volume::create(site.dir("a"), &site.options()).unwrap();
    site.store.set_faults(FAULTS);
    let ship = || {
        quorate::backup::ship(site.dir("a"), &site.backup().claim_wait(5 * SECOND), &site.options(), || {
            is_done.load(Ordering::SeqCst)
        })
    };
    let (mut results, last) = std::thread::scope(|scope| {
        let _done = common::Raise(&is_done);
        let (both, mut n) = ([scope.spawn(ship), scope.spawn(ship)], 0);
        until(|| {
            n += 1;
            write(&volume, n);
            both.iter().any(|one| one.is_finished())
        });
        commit(&volume, n).wait_shipped(PATIENCE).unwrap();
        is_done.store(true, Ordering::SeqCst);
        (both.map(|one| one.join().unwrap()), n)
    });
    results.sort_by_key(Result::is_ok);
    let [lost, won] = results;
    let lost = remote(lost);
    assert!(matches!(lost, RemoteError::Outbid { .. }) && won.is_ok(), "{lost:?} {won:?}");
    assert_eq!(number(&site.archive().view(None).unwrap()), last);
}

#[test]
fn a_process_that_is_overtaken_after_its_claim_gives_way() {
    let site = Site::new(29);
    let volume = site.create_without_backup("a");
    write(&volume, 7);
    volume.close().unwrap();
    let (at, rival, options) = (site.dir("a"), site.backup(), site.options());
    let slow = tap::tap(&site.store, move |request, store| {
        let answer = request.send(store)?;
        if matches!((&request, &answer), (Request::Create(name, _), Answer::Created(true)) if name.starts_with("claim/"))
        {
            quorate::backup::ship(at.clone(), &rival, &options, || true).unwrap();
        }
        Ok(answer)
    });
    let lost = remote(site.ship("a", &Backup::to(slow).plain(true)));
    assert!(matches!(lost, RemoteError::Outbid { term: 2, .. }), "{lost:?}");
    assert_eq!(number(&site.archive().view(None).unwrap()), 7);
}

#[test]
fn an_old_image_and_a_restored_copy_take_the_backup_only_when_told_to() {
    let site = Site::new(31);
    let volume = site.create("a");
    let common = write_shipped(&volume, 1);
    volume.close().unwrap();
    common::copy(&site.dir("a"), &site.dir("image"));
    let volume = site.open("a", site.backup());
    let cut = write_shipped(&volume, 2);
    site.archive().restore(None, site.dir("restored")).unwrap().close().unwrap();
    Volume::create(site.dir("other"), &site.options()).unwrap().close().unwrap();
    until(|| volume.health().backup.unwrap().bytes_left == 0);

    let claims = || site.store.with_objects(|all| all.keys().filter(|name| name.starts_with("claim/")).count());
    let before = claims();
    assert!(matches!(remote(site.ship("image", &site.backup())), RemoteError::Copied { .. }));
    assert!(matches!(remote(site.ship("restored", &site.backup())), RemoteError::Diverged { .. }));
    assert!(matches!(remote(site.ship("other", &site.backup().adopt(true))), RemoteError::OtherVolume { .. }));
    let image = site.open("image", None);
    fill(&image, 1, 0);
    write(&image, 3);
    image.close().unwrap();
    let image = site.open("image", site.backup());
    let refused = image.sync().wait_shipped(PATIENCE);
    assert!(matches!(refused, Err(WriteError::NotShipped(RemoteError::Copied { .. }))));
    drop(image);
    assert_eq!(claims(), before);

    let standby = Volume::follow(site.dir("far"), site.store.bucket(), &site.options()).unwrap();
    assert!(matches!(remote(site.ship("image", &site.backup().adopt(true))), RemoteError::InUse { .. }));
    volume.close().unwrap();
    let adopted = site.ship("image", &site.backup().adopt(true).claim_wait(SECOND)).unwrap();
    assert_eq!((site.number_at(common).unwrap(), number(&site.archive().view(None).unwrap())), (1, 3));
    let [term] = site.archive().status().unwrap().branches[..] else { panic!() };
    let branch = Archive::open_branch(site.store.bucket(), term, &site.options()).unwrap();
    assert_eq!(number(&branch.view(Some(cut.into())).unwrap()), 2);
    assert!(
        standby.wait(PATIENCE, |health| health.trouble.as_ref().is_some_and(|it| it.contains("does not continue")))
    );
    drop(standby);
    let standby = Volume::follow(site.dir("far"), site.store.bucket(), &site.options().destroy(true)).unwrap();
    assert!(
        standby.wait(PATIENCE, |health| health.lsn == adopted && health.dropped.is_some()),
        "{:?}",
        standby.health()
    );
    assert_eq!(number(&Volume::open_read_only(site.dir("far"), &site.options()).unwrap().view()), 3);
    let volume = site.open("a", site.backup());
    assert!(matches!(super::synchronous::begin_commit(&volume, 5), Err(WriteError::BackupRefused(_))));
    assert_eq!(number(&site.archive().view(None).unwrap()), 3);
}

#[test]
fn a_branch_is_kept_from_its_cut_and_not_from_its_last_commit() {
    let site = Site::new(39);
    site.create("a").close().unwrap();
    common::copy(&site.dir("a"), &site.dir("image"));
    let volume = site.open("a", site.backup());
    write_shipped(&volume, 1);
    volume.close().unwrap();
    site.pass(100 * SECOND);
    site.ship("image", &site.backup().adopt(true).claim_wait(SECOND).keep(60 * SECOND)).unwrap();
    let [term] = site.archive().status().unwrap().branches[..] else { panic!("the branch is gone") };
    assert_eq!(
        number(&Archive::open_branch(site.store.bucket(), term, &site.options()).unwrap().view(None).unwrap()),
        1
    );
}

#[test]
fn a_standby_copies_again_what_another_term_has_shipped_anew() {
    let site = Site::new(40);
    let volume = site.create("a");
    fill(&volume, 3, 0);
    volume.close().unwrap();
    let follow = || {
        let standby = Volume::follow(site.dir("b"), site.store.bucket(), &site.options()).unwrap();
        assert!(standby.wait(PATIENCE, |health| health.level.is_some() && health.bytes_left == 0));
    };
    follow();
    // The bytes stand for the log of a twin, which has the same epochs.
    for slot in 0..6 {
        let segment = site.dir("b").join(format!("az-{}/slot-{slot}/seg-00000000", slot / 2));
        let file = std::fs::File::options().write(true).open(segment).unwrap();
        std::os::unix::fs::FileExt::write_all_at(&file, &[0xAB; 600_000], 500_000).unwrap();
    }
    site.ship("a", &site.backup().anew(true)).unwrap();
    follow();
    site.store.with_objects(|objects| objects.clear());
    check_filled(&Volume::open_read_only(site.dir("b"), &site.options()).unwrap().view(), 3, 0);
}

#[test]
fn a_twin_with_the_same_epoch_is_told_apart_by_its_bytes() {
    let site = Site::new(32);
    let volume = Volume::create(site.dir("a"), &site.options().idle_after(3600 * SECOND)).unwrap();
    let lsn = commit(&volume, u64::from_le_bytes(*b"the twin")).lsn();
    site.ship("a", &site.backup()).unwrap();
    // The bucket as a twin would have left it: the same addresses, and another last group. Adding the polynomial of
    // CRC-32 keeps the checksums right.
    site.store.with_objects(|all| {
        let (_, piece) = all.iter_mut().find(|(name, bytes)| name.starts_with("log/") && bytes.len() > 8).unwrap();
        let at = piece.windows(8).rposition(|bytes| bytes == b"the twin").unwrap();
        piece[at..].iter_mut().zip([0x41, 0x06, 0x71, 0xDB, 0x01]).for_each(|(byte, bits)| *byte ^= bits);
    });
    write(&volume, 2);
    assert!(matches!(remote(site.ship("a", &site.backup())), RemoteError::Diverged { shipped, .. } if shipped == lsn));
}

#[test]
fn a_bucket_that_is_reused_under_the_same_names_is_noticed() {
    let [site, other] = [47, 48].map(Site::new);
    let [own, stranger] = [&site, &other].map(|site| site.create_lazy("a"));
    let [first, _] = [&own, &stranger].map(|volume| write_shipped(volume, 1));
    let standby = Volume::follow(site.dir("b"), site.store.bucket(), &site.options()).unwrap();
    assert!(standby.wait(PATIENCE, |health| health.level.is_some() && health.lsn >= first));
    site.store.with_objects(|all| *all = other.store.with_objects(|all| all.clone()));
    assert!(standby.wait(PATIENCE, |health| health.trouble.as_ref().is_some_and(|it| it.contains("another volume"))));
    // A running backup looks at its bucket before an upload only after such a pause.
    common::let_time_pass(SECOND);
    let refused = commit(&own, 2).wait_shipped(PATIENCE);
    assert!(matches!(refused, Err(WriteError::NotShipped(RemoteError::OtherVolume { .. }))), "{refused:?}");
    assert_eq!(number(&site.archive().view(None).unwrap()), 1);
}

#[test]
fn a_claim_whose_process_has_died_is_overruled_after_a_wait() {
    let site = Site::new(33);
    let volume = Volume::create(site.dir("a"), &site.options().backup(site.backup().claim_wait(SECOND))).unwrap();
    write_shipped(&volume, 1);
    site.store.with_objects(|all| all.insert(format!("claim/{:016x}", !2u64), b"half a claim".into()));
    let lsn = write_shipped(&volume, 2);
    assert_eq!((site.number_at(lsn).unwrap(), site.archive().status().unwrap().term), (2, 3));
}

#[test]
fn a_backup_goes_on_after_one_that_ran_once_beside_it() {
    let site = Site::new(41);
    let volume = Volume::create(site.dir("a"), &site.options().backup(site.backup().rpo(4 * SECOND))).unwrap();
    write_shipped(&volume, 1);
    // The run takes a term only if it finds log that is not shipped.
    until(|| {
        write(&volume, 2);
        site.ship("a", &site.backup()).is_ok() && site.archive().status().unwrap().term > 1
    });
    write(&volume, 3);
    volume.close().unwrap();
    assert_eq!(number(&site.archive().view(None).unwrap()), 3);
}

#[test]
fn a_close_tells_of_commits_that_nobody_has_shipped() {
    let (site, is_done) = (Site::new(42), AtomicBool::new(false));
    let volume = Volume::create(site.dir("a"), &site.options().backup(site.backup().rpo(3600 * SECOND))).unwrap();
    write_shipped(&volume, 1);
    write(&volume, 2);
    std::thread::scope(|scope| {
        let _done = common::Raise(&is_done);
        let is_done = || is_done.load(Ordering::SeqCst);
        let site = &site;
        scope.spawn(move || quorate::backup::ship(site.dir("a"), &site.backup(), &site.options(), is_done).unwrap());
        until(|| site.archive().status().unwrap().term > 1);
    });
    write(&volume, 3);
    assert!(matches!(volume.close(), Err(quorate::CloseError::NotShipped(RemoteError::Outbid { .. }))));
}

#[test]
fn a_later_run_keeps_states_as_long_as_the_last_one_did() {
    let site = Site::new(43);
    let volume = Volume::create(site.dir("a"), &site.options()).unwrap();
    let ship = |round, backup: Backup| {
        let lsn = fill(&volume, 3, round);
        site.ship("a", &backup).unwrap();
        lsn
    };
    let first = ship(0, site.backup().keep(SECOND));
    // This run has nothing to ship.
    site.ship("a", &site.backup().keep(3600 * SECOND)).unwrap();
    (1..3).for_each(|round| _ = ship(round, site.backup()));
    site.pass(3 * SECOND);
    ship(3, site.backup());
    check_filled(&site.archive().view(Some(first.into())).unwrap(), 3, 0);
    let later = ship(4, site.backup().keep(SECOND));
    (5..7).for_each(|round| _ = ship(round, site.backup()));
    site.pass(3 * SECOND);
    ship(7, site.backup());
    assert!(site.archive().status().unwrap().oldest.lsn > later);
}

#[test]
fn a_volume_that_has_shipped_to_another_bucket_meanwhile_is_fenced_all_the_same() {
    let site = Site::new(44);
    site.create("a").close().unwrap();
    quorate::backup::force_stop(site.dir("a"), &site.options()).unwrap();
    site.ship("a", &Backup::to(quorate::backup::Bucket::directory(site.dir("usb")).unwrap())).unwrap();
    Volume::follow(site.dir("b"), site.store.bucket(), &site.options())
        .unwrap()
        .promote(None)
        .unwrap()
        .close()
        .unwrap();
    assert!(matches!(remote(site.ship("a", &site.backup())), RemoteError::Fenced { .. }));
    assert!(Volume::open(site.dir("a"), &site.options()).is_err());
}

#[test]
fn a_standby_tells_of_a_claim_whose_process_has_died() {
    let site = Site::new(45);
    site.create("a").close().unwrap();
    site.store.with_objects(|all| all.insert(format!("claim/{:016x}", !2u64), b"half a claim".into()));
    let standby = Volume::follow(site.dir("b"), site.store.bucket(), &site.options().stall_max(SECOND)).unwrap();
    assert!(standby.wait(PATIENCE, |health| health.trouble.as_ref().is_some_and(|t| t.contains("has not started"))));
}
