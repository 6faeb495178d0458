//! An upload that begins anew, or cuts the log, counts only when it has caught up.

use super::tap::{Request, refused, tap};
use super::*;
use std::sync::atomic::{AtomicUsize, Ordering};

impl Site {
    /// One run of `backup` that is killed before the change of the bucket with this number.
    fn ship_until(&self, name: &str, backup: fn(Backup) -> Backup, changes: usize) -> Result<Lsn, BackupError> {
        let count = AtomicUsize::new(0);
        let bucket = tap(&self.store, move |request, store| {
            let own = usize::from(request.is_change());
            if count.fetch_add(own, Ordering::SeqCst) + own > changes { refused() } else { request.send(store) }
        });
        self.ship(name, &backup(Backup::to(bucket).plain(true)))
    }

    /// Adds more log than one piece takes to a closed volume, and then the number.
    fn grow(&self, name: &str, number: u64) {
        let volume = self.open(name, None);
        fill(&volume, 9, 0);
        write(&volume, number);
        volume.close().unwrap();
    }

    fn newest_number(&self) -> u64 {
        number(&self.archive().view(None).unwrap())
    }

    /// A closed volume `a` whose backup has the number 2, and its copy `image` from the time of the number 1.
    fn with_image(seed: u64) -> Site {
        let site = Site::new(seed);
        for number in [1, 2] {
            let volume = if number == 1 { site.create_without_backup("a") } else { site.open("a", None) };
            write(&volume, number);
            volume.close().unwrap();
            site.ship("a", &site.backup()).unwrap();
            if number == 1 {
                common::copy(&site.dir("a"), &site.dir("image"));
            }
        }
        site
    }
}

#[test]
fn a_kill_at_any_step_leaves_the_old_backup_or_the_whole_new_one() {
    let anew: fn(Backup) -> Backup = |backup| backup.anew(true);
    for (name, backup) in [("a", anew), ("image", |backup| backup.adopt(true))] {
        let site = Site::with_image(81);
        site.grow(name, 3);
        let put_back = site.save(name);
        let mut seen = Vec::new();
        for changes in 0.. {
            put_back();
            let result = site.ship_until(name, backup, changes);
            seen.push((site.newest_number(), site.archive().unfinished().is_some()));
            if result.is_ok() {
                break;
            }
        }
        assert!(seen.iter().filter(|state| **state == (2, true)).count() > 2, "{name}: {seen:?}");
        seen.dedup();
        assert_eq!(seen, [(2, false), (2, true), (3, false)], "{name}");
    }
}

/// The claim and its test, the mark of the term before, the line, its start object, and the first piece.
const FIRST_PIECE: usize = 6;

#[test]
fn the_old_backup_stays_until_the_right_volume_has_finished_the_new_one() {
    let site = Site::with_image(82);
    site.grow("a", 3);
    site.ship_until("a", |backup| backup.anew(true), FIRST_PIECE).unwrap_err();
    site.pass(3 * HOUR);
    // Neither a second try nor the end of `keep` gives the stand-in up.
    site.ship_until("a", |backup| backup.anew(true).keep(HOUR), FIRST_PIECE + 1).unwrap_err();
    // The directories stay, so the bucket takes the image for its owner.
    let put_back = |name| {
        common::bytes_below(&site.dir("a")).into_keys().for_each(|file| std::fs::remove_file(file).unwrap());
        common::copy(&site.dir(name), &site.dir("a"));
    };
    common::copy(&site.dir("a"), &site.dir("saved"));
    put_back("image");
    assert!(matches!(remote(site.ship("a", &site.backup())), RemoteError::Behind { .. }));
    put_back("saved");
    assert_eq!((site.newest_number(), site.archive().unfinished()), (2, Some(4)));
    site.archive().verify(true).unwrap();
    let restored = site.archive().restore(None, site.dir("b")).unwrap();
    assert!(restored.wait_repaired(PATIENCE) && number(&restored.view()) == 2);

    site.ship("a", &site.backup()).unwrap();
    let status = site.archive().status().unwrap();
    assert_eq!((site.newest_number(), site.archive().unfinished(), status.branches), (3, None, vec![2]));
    assert!(status.oldest.lsn < restored.view().lsn());
    site.pass(3 * HOUR);
    site.ship("a", &site.backup().keep(HOUR / 2)).unwrap();
    assert_eq!((site.newest_number(), site.archive().status().unwrap().branches), (3, vec![]));
}

#[test]
fn standbys_follow_and_take_over_the_old_backup_meanwhile() {
    let site = Site::with_image(83);
    let options = site.options().stall_max(SECOND);
    let follow = |name| Volume::follow(site.dir(name), site.store.bucket(), &options).unwrap();
    let early = follow("early");
    site.grow("image", 3);
    site.ship_until("image", |backup| backup.adopt(true), FIRST_PIECE).unwrap_err();
    assert!(early.wait(PATIENCE, |health| health.trouble.is_some()));
    assert_eq!(early.health().dropped, None);
    drop(follow("late"));
    for name in ["early", "late"] {
        assert_eq!(number(&Volume::open_read_only(site.dir(name), &site.options()).unwrap().view()), 2);
    }
    drop(early);
    let standby = Volume::follow(site.dir("early"), site.store.bucket(), &site.options()).unwrap();
    assert_eq!(number(&standby.promote(None).unwrap().view()), 2);
    assert_eq!((site.newest_number(), site.archive().unfinished()), (2, None));
}

#[test]
fn a_first_upload_that_was_killed_has_no_state() {
    let site = Site::new(84);
    Volume::create(site.dir("a"), &site.options()).unwrap().close().unwrap();
    site.grow("a", 3);
    site.ship_until("a", |backup| backup, FIRST_PIECE - 1).unwrap_err();
    assert!(site.bytes_stored() > 1 << 20);
    assert!(matches!(remote(Archive::open(site.store.bucket(), &site.options())), RemoteError::Seeding { .. }));
    site.ship("a", &site.backup()).unwrap();
    assert_eq!(site.newest_number(), 3);
}

/// One run of `backup` beside a writer. `meanwhile` runs once, before the first request that `is_it` accepts.
fn ship_beside(
    site: &Site,
    backup: fn(Backup) -> Backup,
    is_it: fn(&Request) -> bool,
    meanwhile: impl FnOnce() + Send + 'static,
) -> Result<Lsn, BackupError> {
    let meanwhile = Mutex::new(Some(meanwhile));
    let bucket = tap(&site.store, move |request, store| {
        let work = meanwhile.lock().unwrap().take_if(|_| is_it(&request));
        work.into_iter().for_each(|work| work());
        request.send(store)
    });
    site.ship("a", &backup(Backup::to(bucket).plain(true)))
}

#[test]
fn a_first_run_beside_commits_ends_with_a_state() {
    let site = Site::new(186);
    let volume = Arc::new(Volume::create(site.dir("a"), &site.options()).unwrap());
    write(&volume, 1);
    let writer = volume.clone();
    let is_claim = |request: &Request| matches!(request, Request::Create(name, _) if name.contains("claim"));
    let shipped =
        ship_beside(&site, |backup| backup, is_claim, move || (2..=3).for_each(|n| write(&writer, n))).unwrap();
    assert!(site.number_at(shipped).unwrap() >= 2);
}

#[test]
fn a_run_ends_with_a_new_state_although_the_writer_frees_the_log_under_it() {
    let site = Site::new(187);
    let options = site.options().view_max(PATIENCE, 0);
    let volume = Arc::new(Volume::create(site.dir("a"), &options).unwrap());
    let unheld = |backup: Backup| backup.hold(0);
    fill(&volume, 4, 0);
    site.ship("a", &unheld(site.backup())).unwrap();
    (1..=4).for_each(|round| _ = fill(&volume, 4, round));
    let before = commit(&volume, 1).lsn();
    let writer = volume.clone();
    let is_piece = |request: &Request| matches!(request, Request::Create(_, bytes) if bytes.starts_with(b"QUORPIEC"));
    let free = move || {
        (5..=24).for_each(|round| _ = fill(&writer, 4, round));
        assert!(writer.compact(PATIENCE));
    };
    let shipped = ship_beside(&site, unheld, is_piece, free).unwrap();
    assert!(shipped >= before, "{shipped} < {before}");
    assert_eq!(site.newest_number(), 1);
}
