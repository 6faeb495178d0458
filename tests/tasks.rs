//! Async programs: no future blocks its worker. Each runtime has one thread, so a future that blocked would stop all tasks.

use crate::common::{self, PATIENCE, let_tasks_run, until};
use quorate::{Options, Store, StoreError, Table};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::task::{Context, Poll, Waker};
use std::time::Duration;
use tokio::time::timeout;

#[path = "../examples/job_queue.rs"]
mod job_queue;

const USERS: Table<&str, &str> = Table::new("users");
const TICK: Duration = Duration::from_millis(2);

#[test]
fn the_example_of_a_job_queue_runs() {
    job_queue::main().unwrap();
}

#[tokio::test]
async fn futures_can_be_spawned_and_a_watch_can_be_cancelled() {
    let store = Store::temporary().unwrap();
    let mut watch = store.run(|store| store.watch(USERS)).await.unwrap();
    let watcher = tokio::spawn(async move {
        let mut names = Vec::new();
        while names.len() < 20 {
            tokio::select! {
                batch = watch.changed() => names.extend(batch.unwrap().into_iter().map(|c| c.key.value().to_string())),
                () = tokio::task::yield_now() => let_tasks_run(TICK).await,
            }
        }
        names
    });
    let names: Vec<_> = (10..30).map(|n| n.to_string()).collect();
    for name in names.clone() {
        let commit = tokio::spawn(store.run(move |store| store.insert(USERS, &*name, "user"))).await.unwrap().unwrap();
        tokio::spawn(commit).await.unwrap().unwrap();
    }
    assert_eq!(timeout(PATIENCE, watcher).await.unwrap().unwrap(), names);
}

#[tokio::test]
async fn a_panic_goes_on_in_the_task() {
    let store = Store::temporary().unwrap();
    let panicked = tokio::spawn(store.run::<()>(|_| std::panic::resume_unwind(Box::new(7)))).await;
    assert_eq!(panicked.unwrap_err().into_panic().downcast_ref(), Some(&7));
    assert!(matches!(store.run(|store| store.read()?.table(USERS).map(drop)).await, Err(StoreError::NoSuchTable(_))));
    assert!(
        store.volume().health().conditions.iter().all(|c| c.kind() != Some(quorate::ConditionKind::ThreadPanicked))
    );
}

#[tokio::test]
async fn sixteen_closures_run_at_a_time_and_one_that_is_dropped_before_its_turn_never_runs() {
    let store = Store::temporary().unwrap();
    let (open, gate) = crossbeam_channel::bounded::<()>(0);
    let begun = Arc::new(AtomicUsize::new(0));
    let start = |_| {
        let (gate, begun) = (gate.clone(), begun.clone());
        let mut future = Box::pin(store.run(move |_| {
            begun.fetch_add(1, Ordering::SeqCst);
            Ok(gate.recv_timeout(PATIENCE).is_err())
        }));
        assert!(future.as_mut().poll(&mut Context::from_waker(Waker::noop())).is_pending());
        future
    };
    let mut futures: Vec<_> = (0..20).map(start).collect();
    until(|| begun.load(Ordering::SeqCst) >= 16);
    futures.drain(16..19);
    drop(open);
    for future in futures {
        assert!(future.await.unwrap());
    }
    assert_eq!(begun.load(Ordering::SeqCst), 17);
}

#[tokio::test]
async fn closures_of_dropped_futures_keep_no_other_waiting_and_their_number_is_bounded() {
    let store = Store::temporary().unwrap();
    let (open, gate) = crossbeam_channel::bounded::<()>(0);
    let (begin, begun) = crossbeam_channel::unbounded();
    let start = || {
        let (gate, begin) = (gate.clone(), begin.clone());
        let mut future = Box::pin(store.run(move |_| Ok((begin.send(()), gate.recv_timeout(PATIENCE)))));
        match future.as_mut().poll(&mut Context::from_waker(Waker::noop())) {
            Poll::Ready(refused) => Err(refused.unwrap_err()),
            Poll::Pending => Ok(begun.recv_timeout(PATIENCE).map(|()| future).unwrap()),
        }
    };
    let lookup = || store.run(|store| store.get(USERS, "Ada").map(|found| found.is_some()));
    store.insert(USERS, "Ada", "user").unwrap().await.unwrap();

    // This call is queued while the others are still awaited.
    let awaited: Vec<_> = (0..16).map(|_| start().unwrap()).collect();
    let mut queued = Box::pin(lookup());
    assert!(queued.as_mut().poll(&mut Context::from_waker(Waker::noop())).is_pending());
    drop(awaited);
    assert!(timeout(PATIENCE / 2, queued).await.unwrap().unwrap());

    (16..1039).for_each(|_| drop(start().unwrap()));
    assert!(timeout(PATIENCE / 2, lookup()).await.unwrap().unwrap());
    drop(start().unwrap());
    assert!(matches!(start(), Err(StoreError::NoThread(_))));
    drop(open);
    let mut answer = lookup().await;
    for _ in 0..1000 {
        if answer.is_err() {
            let_tasks_run(10 * TICK).await;
            answer = lookup().await;
        }
    }
    assert!(answer.unwrap());
}

/// Writes and waits while nothing can become durable. `mend` ends that, and only a worker that is
/// not blocked comes to it.
async fn write_while_stalled(store: &Store, mend: impl FnOnce()) {
    const BLOBS: Table<u64, &[u8]> = Table::new("blobs");
    let mut watch = store.run(|store| store.watch(USERS)).await.unwrap();
    let watcher = tokio::spawn(async move { watch.changed().await.map(|batch| batch.changes.len()) });
    let insert = store.run(|store| store.insert(USERS, "Ada", "user"));
    let commit = tokio::spawn(async { insert.await?.await });
    let sync = tokio::spawn(store.volume().sync());
    let blocked = tokio::spawn(store.run(|store| store.insert(BLOBS, 0, &vec![7; 200_000][..])?.wait()));
    for _ in 0..50 {
        let_tasks_run(TICK).await;
    }
    assert!(!commit.is_finished() && !blocked.is_finished() && !watcher.is_finished());
    mend();
    commit.await.unwrap().unwrap();
    sync.await.unwrap().unwrap();
    blocked.await.unwrap().unwrap();
    assert_eq!(watcher.await.unwrap().unwrap(), 1);
}

#[tokio::test]
async fn other_tasks_go_on_while_disks_are_away() {
    let dir = common::dir();
    let azs = common::make_azs(dir.path());
    let store = Store::create(common::placement(dir.path()), &Options::default().stall_max(PATIENCE)).unwrap();
    azs[1..].iter().for_each(|az| std::fs::rename(az, az.with_extension("away")).unwrap());
    until(|| store.volume().health().slots.iter().filter(|slot| slot.away.is_some()).count() >= 4);
    write_while_stalled(&store, || {
        azs[1..].iter().for_each(|az| std::fs::rename(az.with_extension("away"), az).unwrap())
    })
    .await;
}

#[tokio::test]
async fn a_member_has_futures_too() {
    let dir = common::dir();
    let store = Store::create(dir.path(), &Options::default()).unwrap();
    let member = Store::join(dir.path(), &Options::default()).unwrap();
    let commit = store.run(|store| store.insert(USERS, "Ada", "user")).await.unwrap();
    let news = tokio::spawn(member.member().news(quorate::Lsn(commit.lsn().0 - 1)));
    commit.await.unwrap();
    timeout(PATIENCE, news).await.unwrap().unwrap().unwrap();
    assert!(member.run(|member| member.read()?.table(USERS)?.contains("Ada")).await.unwrap());
}

mod as_root {
    use super::*;

    #[tokio::test]
    #[ignore = "needs root: mounts file systems"]
    async fn other_tasks_go_on_while_all_disks_hang() {
        let dir = common::dir();
        let mut disks: Vec<_> = (0..3).map(|n| common::Mount::new(dir.path(), &format!("disk-{n}"), 64)).collect();
        let azs: Vec<_> = disks.iter().map(|disk| disk.path.join("az")).collect();
        azs.iter().for_each(|az| std::fs::create_dir(az).unwrap());
        let store = Store::create(quorate::Placement::new(azs), &Options::default().stall_max(PATIENCE)).unwrap();
        disks.iter_mut().for_each(common::Mount::freeze);
        write_while_stalled(&store, || disks.iter_mut().for_each(common::Mount::thaw)).await;
        disks.iter_mut().for_each(common::Mount::freeze);
        let closed = tokio::spawn(store.close_async());
        for _ in 0..50 {
            let_tasks_run(TICK).await;
        }
        assert!(!closed.is_finished());
        disks.iter_mut().for_each(common::Mount::thaw);
        closed.await.unwrap().unwrap();
    }
}
