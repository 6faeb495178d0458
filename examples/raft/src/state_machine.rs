//! The state machine and its snapshot. A snapshot is one value, so the state must fit in memory and in one transaction.

use crate::Types;
use futures_util::{Stream, StreamExt};
use openraft::storage::{EntryResponder, RaftStateMachine};
use openraft::type_config::alias::{EntryOf, LogIdOf, SnapshotMetaOf, SnapshotOf, StoredMembershipOf};
use openraft::{EntryPayload, RaftSnapshotBuilder, StoredMembership};
use quorate::{Json, Store, StoreError, Table, WriteTxn};
use std::collections::BTreeMap;
use std::io;

/// All keys and their values.
pub type State = BTreeMap<String, String>;
/// The last entry that a state includes, and the cluster's members at that point.
type Position = SnapshotMetaOf<Types>;
type Snapshot = SnapshotOf<Types, State>;

const STATE: Table<&str, &str> = Table::new("state");
const APPLIED: Table<(), Json<Position>> = Table::new("raft.applied");
const SNAPSHOT: Table<(), (Json<Position>, Json<State>)> = Table::new("raft.snapshot");

/// The most entries that one transaction applies.
const BATCH_MAX: usize = 1000;

#[derive(Clone)]
pub struct StateMachine(pub Store);

impl StateMachine {
    /// The durable state.
    pub async fn read(&self) -> io::Result<Snapshot> {
        let read = |store: &Store| {
            let txn = store.read()?;
            let meta = txn.table_or_empty(APPLIED)?.get(())?.map(|applied| applied.value()).unwrap_or_default();
            let mut state = State::new();
            for entry in txn.table_or_empty(STATE)? {
                let (key, value) = entry?;
                state.insert(key.value().into(), value.value().into());
            }
            Ok(Snapshot { meta, snapshot: state })
        };
        Ok(self.0.run(read).await?)
    }
}

/// Applies entries, and returns their responses.
fn apply(txn: &WriteTxn, entries: &[EntryOf<Types>]) -> Result<Vec<Option<String>>, StoreError> {
    let mut state = txn.table(STATE)?;
    let mut applied = txn.table(APPLIED)?;
    let mut position = applied.get(())?.map(|applied| applied.value()).unwrap_or_default();
    let mut responses = Vec::new();
    for entry in entries {
        position.last_log_id = Some(entry.log_id);
        responses.push(match &entry.payload {
            EntryPayload::Blank => None,
            EntryPayload::Normal(set) => state.replace(&set.key, &set.value)?.map(|old| old.value().to_string()),
            EntryPayload::Membership(members) => {
                position.last_membership = StoredMembership::new(Some(entry.log_id), members.clone());
                None
            }
        });
    }
    applied.insert((), position)?;
    Ok(responses)
}

/// Stores a snapshot, unless a newer one was installed while it was built.
fn keep_snapshot(txn: &WriteTxn, snapshot: &(Position, State)) -> Result<(), StoreError> {
    let mut table = txn.table(SNAPSHOT)?;
    let stored = table.get(())?.and_then(|stored| stored.value().0.last_log_id);
    if stored > snapshot.0.last_log_id {
        return Ok(());
    }
    table.insert((), snapshot)
}

impl RaftSnapshotBuilder<Types> for StateMachine {
    type SnapshotData = State;

    async fn build_snapshot(&mut self) -> io::Result<Snapshot> {
        let built = self.read().await?;
        let snapshot = (built.meta.clone(), built.snapshot.clone());
        let ((), commit) = self.0.run(move |store| store.update(|txn| keep_snapshot(txn, &snapshot))).await?;
        commit.await?;
        Ok(built)
    }
}

impl RaftStateMachine<Types> for StateMachine {
    type SnapshotData = State;
    type SnapshotBuilder = StateMachine;

    async fn applied_state(&mut self) -> io::Result<(Option<LogIdOf<Types>>, StoredMembershipOf<Types>)> {
        let applied = self.0.run(|store| store.get(APPLIED, ())).await?;
        let position = applied.map(|applied| applied.value()).unwrap_or_default();
        Ok((position.last_log_id, position.last_membership))
    }

    async fn apply<S>(&mut self, entries: S) -> io::Result<()>
    where
        S: Stream<Item = io::Result<EntryResponder<Types>>> + Unpin + Send,
    {
        let mut batches = entries.ready_chunks(BATCH_MAX);
        while let Some(batch) = batches.next().await {
            let (entries, responders): (Vec<_>, Vec<_>) = batch.into_iter().collect::<io::Result<_>>()?;
            let (responses, commit) = self.0.run(move |store| store.update(|txn| apply(txn, &entries))).await?;
            // A client gets its response only when the change is durable.
            commit.await?;
            for (responder, response) in responders.into_iter().zip(responses) {
                if let Some(responder) = responder {
                    responder.send(response);
                }
            }
        }
        Ok(())
    }

    async fn get_snapshot_builder(&mut self) -> StateMachine {
        self.clone()
    }

    async fn install_snapshot(&mut self, position: &Position, state: State) -> io::Result<()> {
        let snapshot = (position.clone(), state);
        let install = move |txn: &WriteTxn| {
            let mut state = txn.table(STATE)?;
            state.clear()?;
            snapshot.1.iter().try_for_each(|(key, value)| state.insert(key, value))?;
            txn.table(APPLIED)?.insert((), &snapshot.0)?;
            keep_snapshot(txn, &snapshot)
        };
        let ((), commit) = self.0.run(move |store| store.update(install)).await?;
        Ok(commit.await?)
    }

    async fn get_current_snapshot(&mut self) -> io::Result<Option<Snapshot>> {
        let stored = self.0.run(|store| store.get(SNAPSHOT, ())).await?;
        Ok(stored.map(|stored| stored.value()).map(|(meta, snapshot)| Snapshot { meta, snapshot }))
    }
}
