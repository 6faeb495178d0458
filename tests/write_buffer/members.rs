//! Members and heirs.

use super::*;
use quorate::StoreMember;

fn heir(at: &Path, write_buffer: u64) -> StoreMember {
    Store::join_or_create(at, &options(write_buffer).heir(0).silent_after(PATIENCE)).unwrap()
}

#[test]
fn a_member_sees_each_commit_across_merges_and_hand_overs() {
    let dir = common::dir();
    let first = heir(dir.path(), SMALL);
    first.wait_writer(PATIENCE).unwrap();
    let heirs = [first, heir(dir.path(), SMALL)];
    let reader = Store::join(dir.path(), &options(SMALL)).unwrap();
    let mut watches = [&heirs[0], &heirs[1], &reader].map(|member| (member.watch(NOTES).unwrap(), Notes::new()));
    for turn in 0..3 {
        let store = heirs[turn as usize % 2].wait_writer(PATIENCE).unwrap();
        if turn > 0 {
            store.make_runs_eagerly();
        }
        let last = turn * 30 + 30;
        for number in turn * 30 + 1..=last {
            let lsn = commit_all(&store, number..=number);
            let member = [&heirs[0], &heirs[1], &reader][number as usize % 3];
            assert_eq!(checked(&member.read_at_least(lsn, PATIENCE).unwrap()), number);
        }
        until(|| store.volume().hand_over(PATIENCE).is_ok());
        watches.iter_mut().for_each(|(watch, copy)| follow(watch, copy, last));
    }
    heirs[1].wait_writer(PATIENCE).unwrap().wait_freed().unwrap();
    assert_eq!(verified(&reader.read_fresh(PATIENCE).unwrap()), 90);
    watches.iter_mut().for_each(|(watch, _)| assert_no_change(watch));
}

#[test]
fn an_heir_that_never_reads_has_the_buffers_when_it_takes_over() {
    let dir = common::dir();
    let writer = Writer::start(dir.path(), LARGE);
    writer.reach(1);
    let heir = heir(dir.path(), LARGE);
    let reader = Store::join(dir.path(), &options(LARGE)).unwrap();
    let memory = |member: &StoreMember| member.member().health().memory_bytes;
    until(|| memory(&heir) > 3 << 19);
    assert!(memory(&reader) < 1 << 19);
    let durable = writer.kill_after(2);

    let volume = heir.member().wait_writer(PATIENCE).unwrap();
    let before = memory(&heir);
    let last = last_of(&heir.read().unwrap());
    assert!(last >= durable && memory(&heir) < before + (1 << 20), "{before} bytes, then {}", memory(&heir));
    commit_all(&Store::over(volume).unwrap(), last + 1..=last + 10);
    assert_eq!(verified(&heir.read().unwrap()), last + 10);
    assert_eq!(checked(&reader.read_fresh(PATIENCE).unwrap()), last + 10);
}

#[test]
fn members_and_readers_count_their_buffers() {
    let dir = common::dir();
    let volume = Volume::create(dir.path(), &options(LARGE)).unwrap();
    leave_journal(&volume);
    let reader = Volume::open_read_only(dir.path(), &options(LARGE)).unwrap();
    let member = Store::join(dir.path(), &options(LARGE)).unwrap();
    let memory = || [reader.health().memory_bytes, member.member().health().memory_bytes];
    assert!(memory().iter().all(|bytes| *bytes < 300 << 10), "{:?}", memory());
    checked(&ReadTxn::of(reader.view_visible()).unwrap());
    checked(&member.read_fresh(PATIENCE).unwrap());
    assert!(memory().iter().all(|bytes| *bytes > 300 << 10), "{:?}", memory());
    // An heir reads the journal when it joins.
    assert!(heir(dir.path(), LARGE).member().health().memory_bytes > 300 << 10);
}

#[test]
fn a_writer_that_leaves_lets_its_heir_merge() {
    // A pause of a second lets the merge begin.
    until(|| {
        let dir = common::dir();
        let first = heir(dir.path(), LARGE);
        let store = first.wait_writer(PATIENCE).unwrap();
        let second = heir(dir.path(), LARGE);
        until(|| store.volume().health().members.len() == 1);
        commit_all(&store, 1..=6);
        first.member().clone().leave().unwrap();
        let volume = second.member().wait_writer(PATIENCE).unwrap();
        let was_left = has_journal(volume.view());
        assert_eq!(verified(&second.read().unwrap()), 6);
        // Its first commit begins the merge.
        commit_all(&second.writer().unwrap(), 7..=7);
        until(|| !has_journal(volume.view()));
        assert_eq!(verified(&second.read().unwrap()), 7);
        was_left
    });
}

#[test]
fn a_rewind_into_a_journal_shows_on_the_writer_and_on_members() {
    let dir = common::dir();
    let options = options(LARGE).window(Duration::from_secs(3600), 1 << 30);
    let store = Store::create(dir.path(), &options).unwrap();
    let member = heir(dir.path(), LARGE);
    let mut watches = [store.watch(NOTES), member.watch(NOTES)].map(|watch| (watch.unwrap(), Notes::new()));
    let mut all_show = |last| {
        assert_eq!(verified(&store.read().unwrap()), last);
        assert_eq!(verified(&member.read_fresh(PATIENCE).unwrap()), last);
        watches.iter_mut().for_each(|(watch, copy)| follow(watch, copy, last));
    };
    let middle = commit_all(&store, 1..=5);
    commit_all(&store, 6..=12);
    all_show(12);
    let held = [store.read().unwrap(), member.read().unwrap()];
    let back = store.volume().backtrack(middle).unwrap();
    all_show(5);
    commit_all(&store, 6..=8);
    all_show(8);
    store.volume().backtrack(back.undo).unwrap();
    all_show(12);
    // Into a journal that was merged and freed.
    store.wait_freed().unwrap();
    store.volume().backtrack(middle).unwrap();
    all_show(5);
    commit_all(&store, 6..=6);
    store.wait_freed().unwrap();
    all_show(6);
    assert_eq!(held.each_ref().map(checked), [12, 12]);

    store.volume().backtrack(middle).unwrap();
    until(|| store.volume().hand_over(PATIENCE).is_ok());
    commit_all(&member.wait_writer(PATIENCE).unwrap(), 6..=9);
    assert_eq!(verified(&member.read().unwrap()), 9);
}
