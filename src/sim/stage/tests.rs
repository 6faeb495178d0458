//! Tests of [`Stage`]: it runs processes under all faults, repeats a seed, and passes failures on.

use super::*;
use crate::sim::faults::Fault;
use crate::sim::{is_long, runs};
use crate::{CommitId, PageId};
use std::future::Future;
use std::pin::pin;
use std::sync::atomic::Ordering;
use std::task::{Context, Poll, Waker};

/// Counts up in page 0, and checks that no acknowledged count is ever missing. Returns the last one.
fn count(stage: &Stage, awaits: bool) -> (Result<Report, Box<Failure>>, u64) {
    let (mut acknowledged, mut tried) = (0, 0);
    let result = stage.play(|volume| {
        let found = u64::from_le_bytes(volume.read(PageId::ROOT)?[..8].try_into()?);
        if found < acknowledged || found > tried {
            return Err(format!("{found} is not from {acknowledged} to {tried}").into());
        }
        // The state that a new process finds is durable.
        acknowledged = found;
        for next in found + 1..found + 30 {
            let mut mtr = volume.begin();
            mtr.patch(PageId::ROOT, 0, &next.to_le_bytes()).expect(&volume.read(PageId::ROOT)?);
            tried = next;
            let commit = mtr.commit()?;
            if awaits {
                block_on(commit)?
            } else {
                commit.wait()?
            }
            acknowledged = next;
        }
        Ok(())
    });
    (result, acknowledged)
}

/// An executor that polls again only after it was woken.
fn block_on<F: Future>(future: F) -> F::Output {
    struct Woken(std::sync::atomic::AtomicBool);
    impl std::task::Wake for Woken {
        fn wake(self: Arc<Self>) {
            self.0.store(true, Ordering::SeqCst);
        }
    }
    let mut future = pin!(future);
    let woken = Arc::new(Woken(true.into()));
    loop {
        assert!(woken.0.swap(false, Ordering::SeqCst), "the future did not wake its task");
        let waker = Waker::from(woken.clone());
        if let Poll::Ready(output) = future.as_mut().poll(&mut Context::from_waker(&waker)) {
            return output;
        }
    }
}

#[test]
fn an_append_is_written_once_it_is_sent() {
    let mut sent = 0;
    let result = Stage::new(3).play(|volume| {
        let second = |view: crate::View| Ok::<u8, crate::ReadError>(view.read(PageId::ROOT)?[1]);
        for value in 1..20 {
            let before = second(volume.view())?;
            let mut mtr = volume.begin();
            mtr.patch_ranges(PageId::ROOT, &[(1, &[value]), (9, &[value])]);
            let commit = mtr.append()?;
            assert_eq!((second(volume.newest())?, second(volume.view())?), (value, before));
            commit.send();
            commit.wait()?;
            assert_eq!(second(volume.view())?, value);
            sent += 1;
        }
        Ok(())
    });
    result.unwrap();
    assert!(sent >= 19, "{sent}");
}

#[test]
fn acknowledged_commits_survive_all_faults() {
    let (mut faults, mut processes) = ([0; Fault::COUNT], 0);
    for seed in 0..runs(60) {
        let (result, acknowledged) = count(&Stage::new(seed), seed % 2 == 0);
        let report = result.unwrap_or_else(|f| panic!("{f}"));
        assert!(acknowledged > 0);
        processes += report.counts[0].1;
        faults.iter_mut().zip(report.faults).for_each(|(all, (_, struck))| *all += struck);
    }
    assert!(processes > if is_long() { 300 } else { 0 }, "{processes} processes");
    let missing: Vec<Fault> = Fault::ALL.into_iter().filter(|f| faults[*f as usize] == 0).collect();
    assert!(missing.len() < 5 || !is_long(), "never struck: {missing:?}");
}

#[test]
fn the_same_seed_and_code_give_the_same_run() {
    let hash = |seed| count(&Stage::new(seed), false).0.map(|r| (r.hash, r.steps)).unwrap();
    assert_eq!(hash(3), hash(3));
    assert_ne!(hash(3), hash(4));
}

#[test]
fn a_failed_check_names_its_seed() {
    let mut processes = 0;
    let failure = Stage::new(11).play(|_| {
        processes += 1;
        if processes == 3 { Err("the third one".into()) } else { Ok(()) }
    });
    let failure = failure.unwrap_err();
    assert_eq!((failure.seed, failure.what.as_str()), (11, "the third one"));
    assert!(failure.to_string().starts_with("seed 11, step "));
    // An error of the volume that no fault explains is a failure, too.
    let failure = Stage::new(12).play(|volume| Ok(_ = volume.read(PageId(99))?)).unwrap_err();
    assert!(failure.what.contains("page 99 does not exist"), "{failure}");
}

#[test]
fn a_panic_is_passed_on() {
    let played = catch_unwind(|| Stage::new(1).play(|_| panic!("in the user's code")));
    assert_eq!(played.unwrap_err().downcast_ref(), Some(&"in the user's code"));
}

#[test]
fn each_call_fails_after_a_kill() {
    let mut killed = 0;
    let result = Stage::new(5).play(|volume| {
        let view = volume.view();
        loop {
            let mut mtr = volume.begin();
            mtr.patch(PageId::ROOT, 0, b"again");
            let Err(e) = mtr.commit().and_then(|c| c.wait()) else {
                killed += 1;
                if killed > 200 {
                    return Ok(());
                } else {
                    continue;
                };
            };
            if e.to_string().contains("killed") {
                let steps = || volume.begin().alloc().is_err() && volume.read(PageId::ROOT).is_err();
                assert!(steps() && view.read(PageId::ROOT).is_err());
                assert!(volume.clone().close().is_err());
            }
            return Err(e.into());
        }
    });
    result.unwrap_or_else(|f| panic!("{f}"));
}

type Done<T> = Result<T, Box<dyn Error>>;

/// Writes a count to page 0 without waiting for the commit.
fn put(volume: &Volume, value: u64) -> Result<crate::PageCommit, crate::WriteError> {
    let mut mtr = volume.begin();
    mtr.patch(PageId::ROOT, 0, &value.to_le_bytes());
    mtr.commit()
}

fn value(page: &[u8]) -> Done<u64> {
    Ok(u64::from_le_bytes(page[..8].try_into()?))
}

/// An outcome that a reader reports is the one that the next writer finds, and a reader shows all acknowledged commits.
#[test]
fn readers_report_only_final_outcomes() {
    let (mut readers, mut answers) = (0, [0; 3]);
    for seed in 0..runs(40) {
        let (mut acknowledged, mut asked) = (0, Vec::<(CommitId, bool)>::new());
        let played = Stage::new(seed).play_beside(|volume, others| {
            for (commit, survived) in asked.drain(..) {
                assert_eq!(volume.outcome(commit)?, survived);
            }
            acknowledged = value(&volume.read(PageId::ROOT)?)?;
            for next in acknowledged + 1..acknowledged + 12 {
                let commit = put(&volume, next)?;
                let unknown = commit.id();
                if next % 3 == 0 {
                    commit.wait()?;
                    acknowledged = next;
                }
                let Ok(reader) = others.open_read_only() else { continue };
                readers += 1;
                let (view, all) = (reader.view(), reader.view_visible());
                assert!(reader.settled() <= reader.visible() && reader.health().io == "simulated");
                let outcome = reader.outcome(unknown);
                answers[outcome.map_or(2, usize::from)] += 1;
                if let Some(survived) = outcome {
                    asked.push((unknown, survived));
                    assert!(survived || acknowledged != next);
                }
                let visible = value(&all.read(PageId::ROOT)?)?;
                assert!(acknowledged <= visible && visible <= next, "{visible} is not from {acknowledged} to {next}");
                if outcome == Some(true) {
                    assert_eq!(value(&view.read(PageId::ROOT)?)?, next);
                }
            }
            Ok(())
        });
        played.unwrap_or_else(|f| panic!("{f}"));
    }
    let (many, some) = if is_long() { (500, 20) } else { (0, 0) };
    assert!(readers > many && answers[1] > some && answers[2] > some, "{readers} readers, {answers:?}");
}

/// Two writers take over at once, then a third one does. Only the youngest acknowledges commits.
#[test]
#[ignore = "slow: .ci/tests runs it"]
fn racing_openers_leave_one_writer() {
    let (mut both, mut one, mut none) = (0, 0, 0);
    for seed in 0..runs(60) {
        let mut tried = 0;
        let played = Stage::new(seed).play_beside(|first, others| {
            let begun = value(&first.read(PageId::ROOT)?)?;
            assert!(begun <= tried);
            tried = begun + 1;
            let early = put(&first, tried)?;
            let lost = early.id();
            let mut opened: Vec<Volume> = others.race().into_iter().flatten().collect();
            *[&mut none, &mut one, &mut both][opened.len()] += 1;
            opened.sort_by_key(|v| v.health().epoch);
            let Some(youngest) = opened.pop() else { return Ok(()) };
            let survived = youngest.outcome(lost)?;
            assert_eq!(value(&youngest.read(PageId::ROOT)?)?, begun + u64::from(survived));
            for overtaken in opened.iter().chain([&first]) {
                tried += 1;
                let late = put(overtaken, tried).and_then(|commit| commit.wait());
                assert!(late.is_err(), "an overtaken writer acknowledges a commit");
            }
            assert!(survived || early.wait().is_err());
            tried += 1;
            put(&youngest, tried)?.wait()?;
            let last = others.take_over()?;
            assert_eq!(value(&last.read(PageId::ROOT)?)?, tried);
            Ok(())
        });
        played.unwrap_or_else(|f| panic!("{f}"));
    }
    let some = if is_long() { 20 } else { 0 };
    let all = both > some && one > some && (none > 0 || !is_long());
    assert!(all, "{both} times both, {one} times one, {none} times none");
}
