//! openraft's own suites, and the two promises of `append` that they do not check.

use openraft::storage::{IOFlushed, RaftLogStorage};
use openraft::testing::log::{ApplicationStoreBuilder, ApplicationSuite, StoreBuilder, Suite};
use openraft::testing::{blank_ent, log_id};
use openraft::type_config::TypeConfigExt;
use openraft::type_config::alias::EntryOf;
use openraft::{Entry, EntryPayload, RaftLogReader, StorageError};
use quorate::{Options, Store};
use quorate_raft_example::{LogStore, Set, State, StateMachine, Types};
use std::io;

/// Each request's key and value, and its response.
const REQUESTS: [(&str, &str, Option<&str>); 5] =
    [("a", "1", None), ("a", "2", Some("1")), ("b", "3", None), ("a", "4", Some("2")), ("b", "5", Some("3"))];

struct Builder;

impl StoreBuilder<Types, LogStore, StateMachine> for Builder {
    async fn build(&self) -> Result<((), LogStore, StateMachine), StorageError<Types>> {
        let store = Store::temporary().unwrap();
        Ok(((), LogStore(store.clone()), StateMachine(store)))
    }
}

impl ApplicationStoreBuilder<Types, LogStore, StateMachine> for Builder {
    type State = State;

    fn entries(&self) -> Vec<EntryOf<Types>> {
        let entry = |(index, (key, value, _)): (u64, (&str, &str, _))| Entry {
            log_id: log_id::<Types>(1, 1, index),
            payload: EntryPayload::Normal(Set { key: key.into(), value: value.into() }),
        };
        (0..).zip(REQUESTS).map(entry).collect()
    }

    fn expected_responses(&self) -> Vec<Option<String>> {
        REQUESTS.map(|(.., old)| old.map(String::from)).into()
    }

    fn expected_state(&self) -> State {
        State::from([("a".into(), "4".into()), ("b".into(), "5".into())])
    }

    async fn read_state(&self, machine: &mut StateMachine) -> io::Result<State> {
        Ok(machine.read().await?.snapshot)
    }
}

#[tokio::test]
async fn the_suites_of_openraft_pass() {
    Suite::test_all(Builder).await.unwrap();
    ApplicationSuite::test_all(&Builder).await.unwrap();
}

#[tokio::test]
async fn an_entry_is_readable_after_append_and_durable_at_its_callback() -> io::Result<()> {
    // It is on a disk, where a commit takes longer than a read.
    let dir = tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR"))?;
    let store = Store::open_or_create_async(dir.path(), &Options::default()).await?;
    let mut log = LogStore(store.clone());
    for index in 0..500 {
        let (sender, flushed) = Types::oneshot();
        log.append([blank_ent::<Types>(1, 1, index)], IOFlushed::signal(sender)).await?;
        assert_eq!(log.try_get_log_entries(index..).await?.len(), 1, "entry {index} is not readable");
        flushed.await.unwrap()?;
        let durable = store.read()?.table(quorate::Table::<u64, quorate::Json<EntryOf<Types>>>::new("raft.log"))?;
        assert!(durable.contains(index)?, "entry {index} is not durable");
    }
    store.close_async().await?;
    let mut log = LogStore(Store::open_async(dir.path(), &Options::default()).await?);
    assert_eq!(log.get_log_state().await?.last_log_id, Some(log_id::<Types>(1, 1, 499)));
    Ok(())
}
