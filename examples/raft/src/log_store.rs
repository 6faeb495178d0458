//! The log and the vote. Reads do not wait for the disks, because openraft reads an entry as soon as `append` has returned.

use crate::Types;
use openraft::RaftLogReader;
use openraft::storage::{IOFlushed, LogState, RaftLogStorage};
use openraft::type_config::alias::{EntryOf, LogIdOf, VoteOf};
use quorate::{Json, Store, StoreError, Table};
use std::io;
use std::ops::RangeBounds;

const LOG: Table<u64, Json<EntryOf<Types>>> = Table::new("raft.log");
const VOTE: Table<(), Json<VoteOf<Types>>> = Table::new("raft.vote");
const PURGED: Table<(), Json<LogIdOf<Types>>> = Table::new("raft.purged");

#[derive(Clone)]
pub struct LogStore(pub Store);

impl RaftLogReader<Types> for LogStore {
    async fn try_get_log_entries<R: RangeBounds<u64>>(&mut self, range: R) -> io::Result<Vec<EntryOf<Types>>> {
        let bounds = (range.start_bound().cloned(), range.end_bound().cloned());
        let read = move |store: &Store| store.no_wait().range(LOG, bounds)?.map(|entry| Ok(entry?.1.value())).collect();
        Ok(self.0.run(read).await?)
    }

    async fn read_vote(&mut self) -> io::Result<Option<VoteOf<Types>>> {
        let vote = self.0.run(|store| store.no_wait().get(VOTE, ())).await?;
        Ok(vote.map(|vote| vote.value()))
    }
}

impl RaftLogStorage<Types> for LogStore {
    type LogReader = LogStore;

    async fn get_log_reader(&mut self) -> LogStore {
        self.clone()
    }

    async fn get_log_state(&mut self) -> io::Result<LogState<Types>> {
        let read = |store: &Store| {
            let txn = store.no_wait().read()?;
            let purged = txn.table_or_empty(PURGED)?.get(())?.map(|id| id.value());
            let last = txn.table_or_empty(LOG)?.last()?.map(|(_, entry)| entry.value().log_id);
            Ok(LogState { last_purged_log_id: purged, last_log_id: last.or(purged) })
        };
        Ok(self.0.run(read).await?)
    }

    async fn save_vote(&mut self, vote: &VoteOf<Types>) -> io::Result<()> {
        let vote = *vote;
        let commit = self.0.run(move |store| store.insert(VOTE, (), vote)).await?;
        Ok(commit.await?)
    }

    async fn append<I>(&mut self, entries: I, callback: IOFlushed<Types>) -> io::Result<()>
    where
        I: IntoIterator<Item = EntryOf<Types>> + Send,
    {
        let entries = Vec::from_iter(entries);
        let write = move |store: &Store| {
            store.update(|txn| {
                let mut log = txn.table(LOG)?;
                entries.iter().try_for_each(|entry| log.insert(entry.log_id.index, entry))
            })
        };
        let ((), commit) = self.0.run(write).await?;
        tokio::spawn(async { callback.io_completed(commit.await.map_err(io::Error::from)) });
        Ok(())
    }

    async fn truncate_after(&mut self, last: Option<LogIdOf<Types>>) -> io::Result<()> {
        let first_removed = last.map_or(0, |last| last.index + 1);
        let write = move |store: &Store| store.update(|txn| txn.table(LOG)?.remove_range(first_removed..));
        let ((), commit) = self.0.run(write).await?;
        Ok(commit.await?)
    }

    async fn purge(&mut self, last: LogIdOf<Types>) -> io::Result<()> {
        // If a crash takes this back, openraft purges again.
        let write = move |store: &Store| -> Result<(), StoreError> {
            store.no_wait().update(|txn| {
                txn.table(PURGED)?.insert((), last)?;
                txn.table(LOG)?.remove_range(..=last.index)
            })
        };
        Ok(self.0.run(write).await?)
    }
}
