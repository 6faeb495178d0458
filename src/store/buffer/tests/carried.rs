//! Lengths and gaps that are carried from state to state, against maps.

use super::*;

#[derive(Clone, Debug)]
enum Step {
    Call(TableCall),
    Merge,
    /// Reads the state that is this many steps old.
    ReadOlder(usize),
    Snapshot,
    Rewind,
}

fn step() -> impl Strategy<Value = Step> {
    let end = prop_oneof![Just(RangeEnd::Front), Just(RangeEnd::Back)];
    let insert = |len| (0..KEYS, 1..3_u32).prop_map(move |(from, count)| TableCall::Insert { from, count, len });
    prop_oneof![
        20 => insert(20).prop_map(Step::Call),
        3 => insert(5000).prop_map(Step::Call),
        20 => (end, 1..9_u32).prop_map(|(end, count)| Step::Call(TableCall::Pop { end, count })),
        8 => (0..KEYS, 1..30_u32).prop_map(|(from, count)| Step::Call(TableCall::Remove { from, count })),
        3 => call().prop_map(Step::Call),
        4 => Just(Step::Merge),
        8 => (1..6_usize).prop_map(Step::ReadOlder),
        1 => Just(Step::Snapshot),
        1 => Just(Step::Rewind),
    ]
}

fn check_ends(txn: &ReadTxn, model: &TreeCursor) {
    let table = txn.table(TABLE).unwrap();
    assert!(table.keys().map(|key| key.unwrap().value()).eq(model.keys().copied()));
    assert!(table.keys().rev().map(|key| key.unwrap().value()).eq(model.keys().rev().copied()));
    check(txn, model);
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(4))]
    #[test]
    #[ignore = "slow: .ci/tests runs it"]
    fn each_state_has_its_own_length_and_gaps(steps in prop::collection::vec(step(), 100..200), with_runs: bool) {
        let store = Store::temporary_with(&options()).unwrap();
        if with_runs {
            store.make_runs_eagerly();
        }
        let mut model: TreeCursor = (0..KEYS).filter(|key| key % 5 > 0).map(|key| (key, vec![7; 100])).collect();
        store.load(TABLE, model.iter().map(|(key, value)| (key, &value[..]))).unwrap().wait().unwrap();
        let (mut states, mut kept) = (Vec::new(), None);
        for (stamp, step) in steps.into_iter().enumerate() {
            match step {
                Step::Call(call) => {
                    let txn = store.write().unwrap();
                    apply(&mut txn.table(TABLE).unwrap(), &mut model, &call, stamp as u8).unwrap();
                    drop(txn.commit().unwrap());
                }
                Step::Merge => drop(store.inner.merger.merge_some(store.volume().appended()).unwrap()),
                Step::ReadOlder(age) => states.iter().nth_back(age).into_iter().for_each(|(txn, model)| check_ends(txn, model)),
                Step::Snapshot => {
                    store.sync().wait().unwrap();
                    store.volume().snapshot(&format!("s{stamp}")).unwrap();
                    kept = Some((format!("s{stamp}"), model.clone()));
                }
                Step::Rewind => {
                    let Some((name, then)) = kept.take() else { continue };
                    store.volume().backtrack(&name[..]).unwrap();
                    (model, states) = (then, Vec::new());
                }
            }
            states.push((store.no_wait().read().unwrap(), model.clone()));
            if stamp % 4 > 0 {
                check_ends(&states[states.len() - 1].0, &model);
            }
        }
    }
}

#[test]
fn a_rewind_past_a_direct_commit_ends_what_readers_have_found() {
    let store = Store::temporary_with(&options()).unwrap();
    let model = TreeCursor::from([(0, vec![0]), (1, vec![0])]);
    (0..2).for_each(|key| store.insert(TABLE, key, &[0][..]).unwrap().wait().unwrap());
    let _held = store.inner.merger.hold();
    store.insert(TABLE, 1, &[0][..]).unwrap().wait().unwrap();
    store.volume().snapshot("kept").unwrap();
    store.insert(TABLE, 2, &[0; 5000][..]).unwrap().wait().unwrap();
    assert_eq!(store.read().unwrap().table(TABLE).unwrap().len().unwrap(), 3);
    store.volume().backtrack("kept").unwrap();
    check_ends(&store.read().unwrap(), &model);
}

#[test]
fn a_queue_and_its_length_cost_readers_too_little_to_end_the_journal() {
    let store = Store::temporary().unwrap();
    store.load(TABLE, (0..100).map(|key| (key, &[0][..]))).unwrap().wait().unwrap();
    let (db, _held) = (store.no_wait(), store.inner.merger.hold());
    for key in 100..2000 {
        db.insert(TABLE, key, &[0][..]).unwrap();
        assert_eq!(db.update(|txn| txn.table(TABLE)?.pop_first()).unwrap().unwrap().0.value(), key - 100);
        assert_eq!(db.read().unwrap().table(TABLE).unwrap().len().unwrap(), 100);
    }
    let layers = db.read().unwrap().snapshot().layers().unwrap().unwrap();
    let [layer] = &layers.0[..] else { panic!("a journal was closed") };
    assert!(layer.buffer.wasted.load(std::sync::atomic::Ordering::Relaxed) < 100);
}
