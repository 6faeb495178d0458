//! No call of a replaced writer does harm, however late it lands (the protocol's table of late calls). A real writer is
//! stopped just before a call. A successor takes over, commits and closes. Then the call runs.

mod pause;

use crate::common::{self, Child, PATIENCE, Random, say, until};
use pause::{Pause, STEP};
use quorate::{Cold, ConditionKind, Options, Page, PageId, ReadError, Slot, Volume};
use rustix::process::Signal;
use std::collections::BTreeMap;
use std::error::Error;
use std::path::{Path, PathBuf};
use std::time::Duration;

/// Each kind of call that a writer makes, with the kinds of files that it makes it on. A new entry needs a row in the
/// protocol's table.
const LISTED: [(&str, &[&str]); 8] = [
    ("write", &["segment", "superblock", "tail", "fragments", "metadata", "fork", "last"]),
    ("zero", &["segment"]),
    ("allocate", &["segment", "superblock", "tail", "fragments", "reserve", "fork"]),
    ("punch", &["segment", "fragments", "reserve", "fork"]),
    ("truncate", &["reserve", "lock", "fork"]),
    ("rename", &["slot", "metadata", "fork"]),
    ("unlink", &["segment", "superblock", "claim", "tail", "fragments", "lock", "metadata", "fork"]),
    ("create", &["segment", "superblock", "claim", "tail", "fragments", "reserve", "lock", "metadata", "slot", "fork"]),
];

const DIRECTORY: &str = "QUORATE_LATE_DIRECTORY";
const BEFORE: &str = "QUORATE_LATE_BEFORE";
const SKIP: &str = "QUORATE_LATE_SKIP";
const FALLOCATE: &str = "QUORATE_LATE_FALLOCATE";
const PAGE: usize = 16 << 10;
const OLD: u8 = 1;
const NEW: u8 = 2;

/// Each open after a crash skips to the next 64 MiB. After four crashes the first segment can be freed, and both writers
/// share the second one.
const CRASHES: usize = 4;

fn options() -> Options {
    Options::default().pg_size(192 << 20).cache_bytes(1 << 20).io_uring(false)
}

/// Each writer ships its log to a bucket of its own.
#[cfg_attr(not(feature = "backup"), allow(unused_variables))]
fn options_of(writer: u8, dir: &Path) -> Options {
    #[cfg(feature = "backup")]
    {
        let bucket = dir.join(format!("bucket-{writer}"));
        std::fs::create_dir_all(&bucket).unwrap();
        options().backup(quorate::backup::Backup::to(quorate::backup::Bucket::directory(bucket).unwrap()).plain(true))
    }
    #[cfg(not(feature = "backup"))]
    options()
}

fn image(page: PageId, writer: u8) -> Vec<u8> {
    (page.0 << 8 | u64::from(writer) | 1 << 63).to_le_bytes().repeat(PAGE / 8)
}

fn add_pages(volume: &Volume, writer: u8, count: usize) -> Result<Vec<PageId>, Box<dyn Error>> {
    let mut mtr = volume.begin();
    let pages = (0..count).map(|_| mtr.alloc()).collect::<Result<Vec<_>, _>>()?;
    for page in &pages {
        mtr.put(*page, image(*page, writer));
    }
    mtr.commit()?.wait()?;
    Ok(pages)
}

fn add_and_report(volume: &Volume, count: usize) -> Result<(), Box<dyn Error>> {
    add_pages(volume, OLD, count)?.iter().for_each(|page| say(format!("acked {}", page.0)));
    Ok(())
}

fn acknowledged(lines: &[String]) -> impl Iterator<Item = (PageId, u8)> {
    lines.iter().filter_map(|line| Some((PageId(line.strip_prefix("acked ")?.parse().unwrap()), OLD)))
}

/// Leaves dead log, and an end of the log that two slots lack.
#[test]
fn child_that_crashes() {
    let Ok(dir) = std::env::var(DIRECTORY) else { return };
    say("");
    let at = Path::new(&dir).join("volume");
    std::fs::create_dir_all(&at).unwrap();
    let volume = Volume::open_or_create(at, &options()).unwrap();
    add_and_report(&volume, 2).unwrap();
    for _ in 0..8 {
        let mut mtr = volume.begin();
        mtr.put(PageId::ROOT, image(PageId::ROOT, OLD));
        mtr.commit().unwrap().wait().unwrap();
    }
    volume.drill(&[Slot(0), Slot(2)], PATIENCE).unwrap();
    add_and_report(&volume, 1).unwrap();
    std::process::exit(0);
}

/// Does everything that a writer can do, until it is replaced.
#[test]
fn child_that_is_paused() {
    let Ok(dir) = std::env::var(DIRECTORY).map(PathBuf::from) else { return };
    say("");
    let pause = Pause {
        volume: dir.join("volume").canonicalize().unwrap(),
        before: std::env::var(BEFORE).unwrap(),
        skip: std::env::var(SKIP).unwrap().parse().unwrap(),
        has_fallocate: std::env::var(FALLOCATE).unwrap() == "true",
    };
    let has_holes = pause.has_fallocate && !cfg!(quorate_posix);
    pause.install();
    let result = work(&dir, has_holes);
    say(format!("ended {:?}", result.map_err(|e| e.to_string())));
}

fn work(dir: &Path, has_holes: bool) -> Result<(), Box<dyn Error>> {
    let step = |name| *STEP.lock().unwrap() = name;
    let volume = Volume::open(dir.join("volume"), &options_of(OLD, dir))?;
    say("opened");
    volume.wait_repaired(PATIENCE);
    step("commit");
    (0..30).try_for_each(|_| add_and_report(&volume, 1))?;
    step("checkpoint");
    volume.snapshot("first")?;
    volume.delete_snapshot("first")?;
    if has_holes {
        for (name, form) in [("encode", Cold::ThreePlusThree), ("decode", Cold::Off)] {
            step(name);
            volume.set_cold(form)?;
            volume.wait_cold(PATIENCE)?;
        }
    }
    step("reclaim");
    volume.compact(PATIENCE);
    step("fork");
    volume.create_fork_without_backup("trial", None)?;
    step("reset");
    volume.reset_fork("trial", None)?;
    step("remove");
    volume.remove_fork("trial")?;
    step("replace");
    volume.replace(Slot(5), dir.join("new-disk"))?;
    volume.wait_repaired(PATIENCE);
    step("close");
    (0..3).try_for_each(|_| add_and_report(&volume, 32))?;
    Ok(volume.close()?)
}

/// A volume that has crashed, and its acknowledged pages.
struct Crashed {
    dir: tempfile::TempDir,
    pages: Vec<(PageId, u8)>,
}

#[derive(Clone, Copy, Debug)]
struct Case<'a> {
    /// The step, the kind of call and the kind of file.
    before: &'a str,
    skip: usize,
    has_fallocate: bool,
    /// If false, a user deletes the paused writer's lock files.
    has_lock_files: bool,
}

impl Case<'_> {
    fn before(before: &str) -> Case<'_> {
        Case { before, skip: 0, has_fallocate: true, has_lock_files: true }
    }

    fn without_fallocate(before: &str) -> Case<'_> {
        Case { has_fallocate: false, ..Case::before(before) }
    }
}

impl Crashed {
    fn new() -> Crashed {
        let dir = common::dir();
        let mut pages = Vec::new();
        for _ in 0..CRASHES {
            let child = Child::start(child_that_crashes, &[(DIRECTORY, dir.path().display().to_string())]);
            pages.extend(acknowledged(&child.join(PATIENCE)));
        }
        // The next backup ends this condition.
        let reader = Volume::open_read_only(dir.path().join("volume"), &options()).unwrap();
        reader.record_finding(ConditionKind::BackupStopped, Some("it was killed".into())).unwrap();
        Crashed { dir, pages }
    }

    /// Starts the old writer on a copy. Returns when it has stopped or ended, with its lines.
    fn start(&self, case: Case<'_>) -> (tempfile::TempDir, Child, Vec<String>) {
        let dir = common::dir();
        common::copy(&self.dir.path().join("volume"), &dir.path().join("volume"));
        let variables = [
            (DIRECTORY, dir.path().canonicalize().unwrap().display().to_string()),
            (BEFORE, case.before.into()),
            (SKIP, case.skip.to_string()),
            (FALLOCATE, case.has_fallocate.to_string()),
        ];
        let child = Child::start(child_that_is_paused, &variables);
        let mut lines = Vec::new();
        while lines.last().is_none_or(|line| line != "paused")
            && let Some(line) = child.line(PATIENCE)
        {
            lines.push(line);
        }
        (dir, child, lines)
    }

    /// The calls of a writer that is never paused, and how often it makes each. All must be in [`LISTED`].
    fn calls(&self, has_fallocate: bool) -> BTreeMap<String, usize> {
        let (_dir, _child, lines) = self.start(Case { has_fallocate, ..Case::before("nothing") });
        assert!(lines.contains(&"ended Ok(())".into()), "{:#?}", &lines[lines.len().saturating_sub(20)..]);
        let mut calls = BTreeMap::new();
        for call in lines.iter().filter_map(|line| line.strip_prefix("call ")) {
            let [_, kind, file] = call.split(' ').collect::<Vec<_>>()[..] else { panic!("{call}") };
            assert!(LISTED.iter().any(|(known, files)| *known == kind && files.contains(&file)), "not listed: {call}");
            *calls.entry(call.to_string()).or_default() += 1;
        }
        calls
    }

    /// Runs a case. False if the writer ended without making the call.
    fn run(&self, case: Case<'_>) -> bool {
        let (dir, old, mut lines) = self.start(case);
        if lines.last().is_none_or(|line| line != "paused") {
            return false;
        }
        until(|| std::fs::read_to_string(format!("/proc/{}/stat", old.id())).unwrap().contains(") T "));
        let at = dir.path().join("volume");
        if !case.has_lock_files {
            files_named(&at, "lock-").into_iter().for_each(|file| std::fs::remove_file(file).unwrap());
        }
        let successor = Successor::run(dir.path(), case);
        old.signal(Signal::CONT);
        let late = old.join(PATIENCE);
        // A process that was paused before its claim is not replaced yet. It may become the next writer, with its own backup.
        let is_next_writer = late.contains(&"opened".into()) && acknowledged(&late).next().is_some();
        if !is_next_writer {
            Successor::check_side_files(&at);
        }
        lines.extend(late);
        let pages = self.pages.iter().copied().chain(acknowledged(&lines));
        successor.check(dir.path(), pages.collect(), case);
        true
    }

    /// Runs the cases side by side, because each waits ten seconds for late writes.
    fn run_all(&self, cases: &[Case<'_>]) -> Vec<bool> {
        std::thread::scope(|scope| {
            let start = |case| {
                let thread = std::thread::Builder::new().name(format!("{case:?}"));
                thread.spawn_scoped(scope, move || self.run(case)).unwrap()
            };
            let threads: Vec<_> = cases.iter().copied().map(start).collect();
            threads.into_iter().map(|thread| thread.join().unwrap()).collect()
        })
    }

    fn must_pause(&self, cases: &[Case<'_>]) {
        for (case, has_paused) in cases.iter().zip(self.run_all(cases)) {
            assert!(has_paused, "the call was not made: {case:?}");
        }
    }
}

/// The files in the AZs whose names begin with `prefix`.
fn files_named(at: &Path, prefix: &str) -> Vec<PathBuf> {
    let entries = (0..3).flat_map(|az| at.join(format!("az-{az}")).read_dir().unwrap().map(Result::unwrap));
    entries.filter(|entry| entry.file_name().to_string_lossy().starts_with(prefix)).map(|entry| entry.path()).collect()
}

/// Everything that the successor was promised.
struct Successor {
    pages: Vec<PageId>,
    /// The pages of its fork. None if the paused writer has kept it from creating one.
    fork: Option<Vec<PageId>>,
}

impl Successor {
    fn run(dir: &Path, case: Case<'_>) -> Successor {
        let at = dir.join("volume");
        let volume = Volume::take_over(&at, &options_of(NEW, dir)).unwrap();
        let pages = (0..3).flat_map(|_| add_pages(&volume, NEW, 16).unwrap()).collect();
        let step = case.before.split(' ').next().unwrap();
        if ["encode", "decode"].contains(&step) {
            // The successor undoes the change of form. Without lock files it begins after ten seconds, if nothing stops it.
            volume.set_cold(if step == "encode" { Cold::Off } else { Cold::TwoPlusFour }).unwrap();
            volume.wait_cold(Duration::from_secs(if case.has_lock_files { 1 } else { 15 })).unwrap();
        }
        let has_fork = ["fork", "reset", "remove"].contains(&step) && Successor::create_fork_again(&volume);
        let fork = has_fork.then(|| {
            let fork = volume.open_fork("trial", &options()).unwrap();
            let pages = add_pages(&fork, NEW, 4).unwrap();
            fork.close().unwrap();
            pages
        });
        volume.close().unwrap();
        let reader = Volume::open_read_only(&at, &options()).unwrap();
        reader.record_finding(ConditionKind::BackupStopped, Some("it was stopped".into())).unwrap();
        Successor { pages, fork }
    }

    fn create_fork_again(volume: &Volume) -> bool {
        let exists = volume.forks().iter().any(|fork| fork.name.as_deref() == Some("trial"));
        (!exists || volume.remove_fork("trial").is_ok()) && volume.create_fork_without_backup("trial", None).is_ok()
    }

    fn check_side_files(at: &Path) {
        let reader = Volume::open_read_only(at, &options()).unwrap();
        if cfg!(feature = "backup") {
            let bucket = reader.health().backup.unwrap().bucket;
            assert!(bucket.ends_with(&format!("bucket-{NEW}")), "the backup note names {bucket}");
        }
        assert!(common::metadata::holders(at, "condition-backup_stopped") >= 5);
    }

    fn check(&self, dir: &Path, mut pages: Vec<(PageId, u8)>, case: Case<'_>) {
        fn check_pages(pages: &[(PageId, u8)], read: impl Fn(PageId) -> Result<Page, ReadError>) {
            for (page, writer) in pages {
                assert!(read(*page).unwrap()[..] == image(*page, *writer), "page {page} of writer {writer}");
            }
        }
        let at = dir.join("volume");
        pages.extend(self.pages.iter().map(|page| (*page, NEW)));
        let reader = Volume::open_read_only(&at, &options()).unwrap();
        check_pages(&pages, |page| reader.view().read(page));
        drop(reader);

        // Without a scrub, repair fills only the gaps that are listed. So no copy may have been damaged unnoticed.
        let volume = Volume::open(&at, &options()).unwrap();
        assert!(volume.wait_repaired(PATIENCE), "{:?}", volume.health());
        if let Some(own) = &self.fork {
            let fork = volume.open_fork("trial", &options()).unwrap();
            check_pages(&own.iter().map(|page| (*page, NEW)).collect::<Vec<_>>(), |page| fork.read(page));
            check_pages(&pages, |page| fork.read(page));
            fork.close().unwrap();
        }
        volume.close().unwrap();
        let verification = Volume::open_read_only(&at, &options()).unwrap().verify();
        assert!(verification.is_clean(), "{case:?}: {verification:?}");
    }
}

#[test]
#[cfg_attr(not(quorate_posix), ignore = "slow: .ci/tests runs it")]
fn a_late_call_of_each_destructive_kind_is_harmless() {
    let crashed = Crashed::new();
    crashed.calls(true);
    let mut calls =
        vec!["commit write segment", "checkpoint write superblock", "reclaim unlink segment", "remove unlink fork"];
    if !cfg!(quorate_posix) {
        calls.extend(["open allocate segment", "commit zero segment", "reclaim punch segment"]);
    }
    if cfg!(feature = "backup") {
        calls.extend(["close write metadata", "open write metadata"]);
    }
    crashed.must_pause(&calls.into_iter().map(Case::before).collect::<Vec<_>>());
}

#[test]
#[ignore = "slow: .ci/tests runs it"]
fn without_fallocate_no_file_of_the_log_is_truncated() {
    let crashed = Crashed::new();
    crashed.calls(false);
    crashed.must_pause(&["open write segment", "reclaim unlink segment"].map(Case::without_fallocate));
}

#[test]
#[ignore = "slow: .ci/tests runs it"]
fn late_calls_are_harmless_without_lock_files() {
    let calls = ["commit zero segment", "encode punch segment", "decode punch fragments", "decode unlink fragments"];
    Crashed::new().must_pause(&calls.map(|before| Case { has_lock_files: false, ..Case::before(before) }));
}

/// Pauses before one call of each description, chosen at random.
#[test]
#[cfg_attr(not(quorate_posix), ignore = "slow: .ci/tests runs it")]
fn every_late_call_is_harmless() {
    let crashed = Crashed::new();
    let mut random = Random::seeded();
    for has_fallocate in [true, false].into_iter().take(if cfg!(quorate_posix) { 1 } else { 2 }) {
        let calls = crashed.calls(has_fallocate);
        let case = |(before, count): (_, &usize)| Case {
            skip: random.below(*count as u64) as usize,
            has_fallocate,
            ..Case::before(String::as_str(before))
        };
        let cases: Vec<Case<'_>> = calls.iter().map(case).collect();
        let paused = cases.chunks(10).flat_map(|some| crashed.run_all(some)).filter(|has_paused| *has_paused).count();
        // The number of calls in a step depends on the timing of background threads.
        assert!(2 * paused > cases.len(), "only {paused} of {} calls were made", cases.len());
    }
}
