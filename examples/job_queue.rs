//! A job queue with tokio: `cargo run --example job_queue`.
//!
//! A worker leases a job, and removes it when it is done. If the worker dies, the lease expires and another one takes the
//! job, so each job runs at least once. A worker without a job sleeps on a watch.

use quorate::{Store, StoreError, Table};
use std::time::{Duration, SystemTime};

/// The jobs, keyed by the time they become available and by their ID. A lease moves that time forward.
const QUEUE: Table<(SystemTime, u64), String> = Table::new("queue");
const RESULTS: Table<u64, String> = Table::new("results");
/// Make this longer than a job takes.
const LEASE: Duration = Duration::from_secs(1);

struct Job {
    lease_end: SystemTime,
    id: u64,
    text: String,
}

enum Next {
    Job(Job),
    /// No job can be taken for this long, unless the queue changes.
    Wait(Duration),
}

async fn push(store: &Store, id: u64, text: String) -> Result<(), StoreError> {
    let commit = store.run(move |store| store.insert(QUEUE, (SystemTime::now(), id), text)).await?;
    commit.await
}

/// Leases the first job that is due.
async fn take(store: &Store) -> Result<Next, StoreError> {
    let lease = |store: &Store| {
        store.update(|txn| {
            let mut queue = txn.table(QUEUE)?;
            let Some((key, text)) = queue.first()? else { return Ok(Next::Wait(Duration::MAX)) };
            let (due, id) = key.value();
            let now = SystemTime::now();
            if let Ok(left) = due.duration_since(now) {
                return Ok(Next::Wait(left));
            }
            let job = Job { lease_end: now + LEASE, id, text: text.value() };
            queue.remove((due, id))?;
            queue.insert((job.lease_end, id), &job.text)?;
            Ok(Next::Job(job))
        })
    };
    let (next, commit) = store.run(lease).await?;
    commit.await?;
    Ok(next)
}

/// Removes the job and stores its result, unless another worker has taken it over.
async fn finish(store: &Store, job: Job, result: String) -> Result<(), StoreError> {
    let finish = move |store: &Store| {
        store.update(|txn| match txn.table(QUEUE)?.take((job.lease_end, job.id))? {
            Some(_) => txn.table(RESULTS)?.insert(job.id, &result),
            None => Ok(()),
        })
    };
    let ((), commit) = store.run(finish).await?;
    commit.await
}

async fn work(store: Store) -> Result<(), StoreError> {
    // The watch is made before the first look at the queue, so no job can slip between the two.
    let mut watch = store.run(|store| store.watch(QUEUE)).await?;
    loop {
        match take(&store).await? {
            Next::Job(job) => {
                let result = job.text.to_uppercase();
                finish(&store, job, result).await?;
            }
            Next::Wait(most) => {
                if let Ok(changed) = tokio::time::timeout(most, watch.changed()).await {
                    changed?;
                }
            }
        }
    }
}

#[tokio::main]
pub(crate) async fn main() -> Result<(), Box<dyn std::error::Error>> {
    // A real program takes `Store::open_or_create`.
    let store = Store::temporary()?;
    let mut results = store.run(|store| store.watch(RESULTS)).await?;

    // This worker dies with its job.
    push(&store, 0, "job 0".into()).await?;
    while !matches!(take(&store).await?, Next::Job(_)) {}

    let mut workers = tokio::task::JoinSet::new();
    for _ in 0..3 {
        workers.spawn(work(store.clone()));
    }
    for id in 1..10 {
        push(&store, id, format!("job {id}")).await?;
    }

    let mut done = 0;
    while done < 10 {
        let batch = tokio::select! {
            batch = results.changed() => batch?,
            Some(ended) = workers.join_next() => return Ok(ended??),
        };
        for change in batch {
            let (id, result) = (change.key.value(), change.new.map(|new| new.value()));
            assert!(change.old.is_none(), "job {id} was finished twice");
            assert_eq!(result, Some(format!("JOB {id}")));
            println!("job {id} is done");
            done += 1;
        }
    }
    workers.shutdown().await;
    assert!(store.run(|store| store.read()?.table(QUEUE)?.is_empty()).await?);
    Ok(store.run(|store| store.clone().close()).await?)
}
