//! Counts requests and bytes. With `--nocapture` the tests print the figures of the manual's backup page.
//!
//! No clock decides here: the objective is an hour, and an upload begins when a commit asks for it.

use super::pruning::Aged;
use super::tap::{Answer, Request, refused, tap};
use super::*;
use quorate::sim::StoreCalls;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

const DAY: u64 = 24 * 3600;

impl Site {
    /// Also returns the count of the backup's fence checks.
    fn create_unhurried(&self, options: Options) -> (Volume, Arc<AtomicU64>) {
        let checks = Arc::new(AtomicU64::new(0));
        let count = checks.clone();
        let bucket = tap(&self.store, move |request, store| {
            let is_check = matches!(&request, Request::Read(name, _) if name.starts_with("claim/"));
            count.fetch_add(is_check.into(), Ordering::Relaxed);
            send_counted(request, store)
        });
        let backup = Backup::to(bucket).plain(true).rpo(HOUR);
        let volume = Volume::create(self.dir("a"), &options.idle_after(HOUR).backup(backup)).unwrap();
        write_shipped(&volume, 0);
        (volume, checks)
    }

    /// The calls that the store gets during `work`.
    fn count(&self, work: impl FnOnce()) -> StoreCalls {
        let before = self.store.calls();
        work();
        let after = self.store.calls();
        StoreCalls {
            creates: after.creates - before.creates,
            reads: after.reads - before.reads,
            lists: after.lists - before.lists,
            removes: after.removes - before.removes,
            bytes_in: after.bytes_in - before.bytes_in,
            bytes_out: after.bytes_out - before.bytes_out,
        }
    }

    fn pieces(&self) -> u64 {
        self.store.with_objects(|all| all.values().filter(|bytes| bytes.starts_with(b"QUORPIEC")).count() as u64)
    }

    /// Checks that `work` costs one create for each piece, its fence checks, short reads that check the
    /// piece before, and nothing else. Returns the number of pieces, of fence checks, and the bytes.
    fn uploads(&self, checks: &AtomicU64, work: impl FnOnce()) -> (u64, u64, u64) {
        checks.store(0, Ordering::Relaxed);
        let begun = Instant::now();
        let (before, calls) = (self.pieces(), self.count(work));
        let pieces = self.pieces() - before;
        // A pause of a second adds a check. One of ten seconds adds a witness, with two checks.
        let witnesses = calls.creates - pieces;
        let checks = checks.load(Ordering::Relaxed);
        let pauses = begun.elapsed().as_secs() + 1;
        assert!(calls.lists + calls.removes == 0 && witnesses <= 2, "{calls:?}");
        assert!(
            calls.reads <= 2 * checks + pauses + 2 * witnesses && calls.bytes_out <= 512 * (calls.reads - checks),
            "{calls:?}"
        );
        (pieces, checks, calls.bytes_in)
    }
}

#[test]
fn a_day_of_one_commit_a_second() {
    // The upload for an objective of 60 s begins after 59 s. A checkpoint follows each 256 uploads.
    for (rpo, commits, uploads, bytes_max) in [(1, 1, 300, 500), (60, 59, 4, 250)] {
        let site = Site::new(70);
        let (volume, checks) = site.create_unhurried(site.options().checkpoint_bytes(64 << 20));
        let (pieces, checks, bytes) = site.uploads(&checks, || {
            for _ in 0..uploads {
                (1..commits).for_each(|n| write(&volume, n));
                write_shipped(&volume, commits);
            }
        });
        let a_day = |count: u64| count * DAY / (uploads * commits);
        println!("rpo {rpo} s: {} writes, as many fence checks, and {} bytes a day", a_day(pieces), a_day(bytes));
        assert_eq!((pieces, checks), (uploads, uploads));
        assert!(a_day(bytes) < DAY * bytes_max);
    }
}

#[test]
fn a_day_of_48_megabytes_a_second() {
    let site = Site::new(71);
    let (volume, checks) = site.create_unhurried(site.options().checkpoint_bytes(16 << 20));
    let (mut log, begun) = (0, std::time::Instant::now());
    let (pieces, checks, bytes) = site.uploads(&checks, || {
        let begin = volume.view().lsn();
        fill(&volume, 28, 0);
        log = write_shipped(&volume, 1) - begin;
    });
    // Only the last piece is not full. A full one ends with the group that passes 8 MiB.
    assert_eq!(pieces, log.div_ceil(8 << 20));
    // One fence check a second, and the one that the last commit has asked for.
    assert!((1..=begun.elapsed().as_secs() + 1).contains(&checks), "{checks} fence checks in {:?}", begun.elapsed());
    assert!(bytes > 28 << 20 && bytes < log + log / 100, "{bytes} for {log}");
    let (writes, share) = ((48_000_000 * DAY).div_ceil(8 << 20), bytes as f64 / log as f64);
    println!("48 MB/s: {writes} writes and at most {DAY} fence checks a day, {share:.3} bytes for each byte of log");
}

#[test]
fn a_day_of_a_standby() {
    let site = Site::new(72);
    site.create("a").close().unwrap();
    let standby = Volume::follow(site.dir("b"), site.counted_bucket(), &site.options().poll(HOUR, HOUR)).unwrap();
    assert!(standby.wait(PATIENCE, |health| health.level.is_some() && health.bytes_left == 0));
    let calls = site.count(|| {
        for _ in 0..120 {
            let level = standby.health().level;
            standby.wake();
            assert!(standby.wait(PATIENCE, |health| health.level != level));
        }
    });
    println!("a standby that polls each second: {} reads a day", calls.reads * DAY / 120);
    assert_eq!(calls, StoreCalls { reads: 124, lists: 2, bytes_out: 64, ..StoreCalls::default() });
}

#[test]
fn the_prune_of_a_day() {
    let all = Aged::new().requests();
    let count = |is_it: fn(&Request) -> bool| all.iter().filter(|request| is_it(request)).count();
    let (writes, removes) = (count(|r| matches!(r, Request::Create(..))), count(|r| matches!(r, Request::Remove(_))));
    let (reads, lists) = (count(|r| matches!(r, Request::Read(..))), count(|r| matches!(r, Request::List(..))));
    println!("a run that prunes: {writes} writes, {reads} reads, {lists} lists, {removes} deletes");
    assert_eq!((writes, removes), (6, 3));
    assert!(all.len() <= 60);
}

/// The requests and the bytes of a restore up to its first page, for a volume of this size with one commit behind its
/// last checkpoint.
fn first_page(mib: u64) -> (usize, usize) {
    let site = Site::new(73);
    let options = site.options().checkpoint_bytes(1 << 30).idle_after(HOUR);
    let volume = Volume::create(site.dir("a"), &options).unwrap();
    for _ in 0..mib {
        let mut mtr = volume.begin();
        for _ in 0..256 {
            let page = mtr.alloc().unwrap();
            mtr.put(page, vec![page.0 as u8; PAGE]);
        }
        mtr.commit().unwrap().wait().unwrap();
    }
    volume.close().unwrap();
    site.ship("a", &site.backup()).unwrap();
    // The newest pieces are alike at each size, and they do not have the page that is read.
    let volume = Volume::open(site.dir("a"), &options).unwrap();
    (0..=255).for_each(|round| common::patch(&volume, PageId(1), 0, &[round; PAGE]));
    volume.close().unwrap();
    let volume = Volume::open(site.dir("a"), &options).unwrap();
    write(&volume, 5);
    site.ship("a", &site.backup()).unwrap();

    let answers = Arc::new(Mutex::new(Vec::new()));
    let sizes = answers.clone();
    let bucket = tap(&site.store, move |request, store| {
        // Repair fetches the rest of the volume meanwhile, and reads ahead. The first page must not depend on that.
        if matches!(std::thread::current().name(), Some("quorate-fetch" | "quorate-ahead")) {
            return refused();
        }
        let answer = request.send(store)?;
        sizes.lock().unwrap().push(match &answer {
            Answer::Read(bytes) => bytes.as_ref().map_or(0, Vec::len),
            Answer::Listed(names) => names.iter().map(|(name, _)| name.len()).sum(),
            other => panic!("a restore has changed the bucket: {other:?}"),
        });
        assert!(!matches!(request, Request::List(_, _, 1001..)));
        Ok(answer)
    });
    let options = site.options().whole_max(Duration::ZERO);
    let restored = Archive::open(bucket, &options).unwrap().start_early(true).restore(None, site.dir("b")).unwrap();
    assert!(restored.read(PageId(mib * 256 - 1)).unwrap()[..] == [255; PAGE]);
    let answers = answers.lock().unwrap().clone();
    assert_eq!(number(&restored.view()), 5);
    (answers.len(), answers.iter().sum())
}

#[test]
fn the_first_page_of_a_restore_costs_no_more_in_a_larger_volume() {
    let costs = [1, 10, 60].map(|mib| (mib, first_page(mib)));
    for (mib, (requests, bytes)) in costs {
        println!("the first page of {mib} MiB: {requests} requests, {bytes} bytes");
    }
    // The smallest volume's page table has one level. The others have two, whose nodes have 2,048 entries at most.
    let [small, middle, large] = costs.map(|(_, cost)| cost);
    assert!(large.0 == middle.0 && large.0 <= small.0 + 3 && large.0 <= 20);
    assert!(large.1 < small.1 + (64 << 10));
}
