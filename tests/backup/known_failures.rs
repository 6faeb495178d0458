//! Failures that are known from other backup tools. This table has a test for each, by its module and first words.
//!
//! | failure | test |
//! |---|---|
//! | lists make up the bill | `shipping::a_lone_commit_costs`, and all of `costs` |
//! | a gap shows only at a restore | `faulty_store::the_loss_of_any_object`, `faulty_store::a_drill_finds_a_loss` |
//! | retention deletes what a state needs | `shipping::old_states_are_deleted`, and all of `pruning` |
//! | two instances ship one volume | `owners::of_two_processes` |
//! | a writer sleeps through a clean-up, and then acknowledges what is lost | `a_writer_that_sleeps`, below |
//! | a paused machine goes on beside its successor | the same, and `standbys::a_promotion_fences` |
//! | a former owner deletes late | `pruning::a_prune_that_sleeps`, `pruning::a_request_of_a_prune` |
//! | a cloned machine ships into the same backup | `owners::an_old_image`, `owners::a_twin_with_the_same_epoch` |
//! | the limit for unshipped log is not kept | `shipping::log_is_kept_for_a_backup` |
//! | unshipped log fills the disk | `a_volume_at_its_limit` and `as_root::full_disks`, below |
//! | a rule of the bucket expires old objects | `a_rule_that_expires`, below |
//! | the store ignores conditions | `faulty_store::a_store_that_ignores_conditions` |
//! | the store throttles, or says "exists" of an upload that is under way | `owners::all_that_was_told` |
//! | the store refuses a create with status 304 | `test_status_304` in `tests/stores/test_s3.py` |

use super::tap::{Answer, Request, tap};
use super::*;
use quorate::{CloseError, Placement};
use std::sync::mpsc;

#[test]
fn a_writer_that_sleeps_through_a_prune_finds_the_name_of_its_piece_taken() {
    sleep_through_a_prune(false);
}

#[test]
fn a_writer_that_sleeps_through_a_prune_does_not_count_a_piece_whose_name_is_free_again() {
    sleep_through_a_prune(true);
}

/// With `frees_name`, the mark that has closed the sleeper's term is deleted, as by a prune of release 0.4.0.
fn sleep_through_a_prune(frees_name: bool) {
    let site = Site::new(60);
    let ((asleep, is_asleep), (wake, is_woken), (tell, answers)) = (mpsc::channel(), mpsc::channel(), mpsc::channel());
    let (armed, is_woken) = (Arc::new(Mutex::new(None::<mpsc::Sender<()>>)), Mutex::new(is_woken));
    let alarm = armed.clone();
    let bucket = tap(&site.store, move |request, store| {
        let Some(asleep) = alarm.lock().unwrap().take_if(|_| request.is_change()) else { return request.send(store) };
        asleep.send(()).unwrap();
        is_woken.lock().unwrap().recv_timeout(PATIENCE).unwrap();
        if let (true, Request::Create(name, _)) = (frees_name, &request) {
            Request::Remove(vec![name.clone()]).send(store)?;
        }
        request.send(store).inspect(|answer| tell.send(*answer == Answer::Created(true)).unwrap())
    });
    let options = site.options().idle_after(HOUR).backup(Backup::to(bucket).plain(true).rpo(HOUR));
    let sleeper = Volume::create(site.dir("a"), &options).unwrap();
    let shipped = write_shipped(&sleeper, 1);
    let lost = commit(&sleeper, 2);
    *armed.lock().unwrap() = Some(asleep);
    lost.wait_shipped(Duration::ZERO).unwrap_err();
    is_asleep.recv_timeout(PATIENCE).unwrap();

    // A restored copy takes over, and prunes.
    let heir = site.archive().restore(None, site.dir("b")).unwrap();
    assert!(heir.wait_repaired(PATIENCE));
    fill(&heir, 2, 0);
    heir.close().unwrap();
    site.ship("b", &site.backup().adopt(true)).unwrap();
    site.pass(2 * HOUR);
    site.ship("b", &site.backup().keep(HOUR)).unwrap();

    wake.send(()).unwrap();
    assert_eq!(answers.recv_timeout(PATIENCE).unwrap(), frees_name);
    until(|| sleeper.health().backup.is_some_and(|backup| backup.trouble.is_some() || backup.shipped > shipped));
    assert!(sleeper.health().backup.unwrap().shipped < lost.lsn());
    assert!(matches!(sleeper.close(), Err(CloseError::NotShipped(_))));
    assert_eq!(number(&site.archive().view(None).unwrap()), 1);
    site.archive().verify(true).unwrap();
}

#[test]
fn a_piece_whose_fence_check_found_a_claim_counts_only_with_the_next_line() {
    let (site, stage) = (Site::new(69), Arc::new(Mutex::new(0)));
    let now = stage.clone();
    let bucket = tap(&site.store, move |request, store| {
        let mut stage = now.lock().unwrap();
        match (*stage, &request) {
            (1, Request::Read(name, _)) if name.contains("claim") => {
                *stage = 2;
                Ok(Answer::Read(Some(b"a rival's claim".into())))
            }
            (2, Request::Create(name, _)) if name.contains("line") => super::tap::refused(),
            _ => request.send(store),
        }
    });
    let options = site.options().idle_after(HOUR).backup(Backup::to(bucket).plain(true).rpo(HOUR));
    let volume = Volume::create(site.dir("a"), &options).unwrap();
    write_shipped(&volume, 1);
    let second = commit(&volume, 2);
    *stage.lock().unwrap() = 1;
    second.wait_shipped(Duration::ZERO).unwrap_err();
    until(|| volume.health().backup.is_some_and(|backup| backup.trouble.is_some()));
    assert!(volume.health().backup.unwrap().shipped < second.lsn());
    *stage.lock().unwrap() = 3;
    second.wait_shipped(PATIENCE).unwrap();
    volume.close().unwrap();
}

#[test]
fn a_rule_that_expires_old_objects_is_found_whatever_its_age() {
    let (site, order) = (Site::new(61), Arc::new(Mutex::new(Vec::new())));
    let created = order.clone();
    let bucket = tap(&site.store, move |request, store| {
        if let Request::Create(name, _) = &request {
            created.lock().unwrap().push(name.clone());
        }
        request.send(store)
    });
    let volume = Volume::create(site.dir("a"), &site.options()).unwrap();
    for n in 1..=3 {
        write(&volume, n);
        site.ship("a", &Backup::to(bucket.clone()).plain(true)).unwrap();
    }
    site.archive().verify(false).unwrap();
    for name in order.lock().unwrap().iter() {
        site.store.with_objects(|all| all.remove(name));
        let open = || Archive::open(site.store.bucket(), &site.options());
        match remote(open().and_then(|archive| archive.verify(false))) {
            RemoteError::NoBackup { .. } => assert_eq!(site.bytes_stored(), 0),
            error => assert!(matches!(error, RemoteError::Lost { .. }), "{name}: {error}"),
        }
        assert!(open().and_then(|archive| Ok(archive.view(None)?.read(PageId::ROOT)?[0])).ok().is_none_or(|n| n == 3));
    }
}

/// No backup runs, and the volume has no space for all that `hold` allows. Commits go on, and the gap is told.
fn unshipped_log_gives_way(site: &Site, at: Placement, options: &Options) {
    const PAGES: u64 = 16;
    const LARGE: usize = 64 << 10;
    let options = options.clone().page_size(LARGE as u32).checkpoint_bytes(8 << 20).zero_ahead(false);
    let volume = Volume::create(at.clone(), &options).unwrap();
    let put = |round: u8| {
        let mut mtr = volume.begin();
        for page in 1..=PAGES {
            assert!(round > 1 || mtr.alloc().unwrap() == PageId(page));
            mtr.put(PageId(page), vec![round; LARGE]);
        }
        let commit = mtr.commit().unwrap();
        commit.wait().unwrap();
        commit.lsn()
    };
    let ship = || quorate::backup::ship(at.clone(), &site.backup(), &options, || true).unwrap();
    let first = put(1);
    assert!(ship() >= first);
    let unshipped = put(2);
    let has_given_way = || site.has_event(|event| matches!(event, Event::BackupHoldEnded { .. }));
    let full = (3..200).find(|round| (put(*round), has_given_way()).1).expect("the volume never became full");
    assert!(full > 16, "the log was held for {full} MiB only");
    // The event tells only that the log may be freed.
    let has_gap = || volume.health().space.given_back > 4 << 20;
    let freed = (full..240).find(|round| (put(*round), has_gap()).1).expect("no unshipped log was freed");
    (freed..freed + 8).for_each(|round| _ = put(round));
    put(255);
    volume.close().unwrap();

    ship();
    assert!(site.has_event(|event| matches!(event, Event::BackupGap { .. })));
    let archive = site.archive();
    for (at, round) in [(Some(first.into()), 1), (None, 255)] {
        assert!(archive.view(at).unwrap().read(PageId(PAGES)).unwrap()[..] == [round; LARGE]);
    }
    assert!(archive.status().unwrap().unbroken_from > unshipped);
    archive.verify(false).unwrap();
}

#[test]
fn a_volume_at_its_limit_frees_unshipped_log_and_tells_of_the_gap() {
    let site = Site::new(62);
    unshipped_log_gives_way(&site, site.dir("a").into(), &site.options().max_bytes(128 << 20));
}

mod as_root {
    use super::*;

    #[test]
    #[ignore = "needs root: mounts file systems"]
    fn full_disks_free_unshipped_log_and_tell_of_the_gap() {
        let site = Site::new(63);
        let disk = common::Mount::new(site.root.path(), "disk", 400);
        let at = disk.path.join("a");
        std::fs::create_dir(&at).unwrap();
        unshipped_log_gives_way(&site, at.into(), &site.options());
    }
}
